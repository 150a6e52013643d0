"""Every command, in every context, on every path, for every kind of login: nothing forbidden is seen or changed.

Requests are generated from the syntax in the command table. Its placeholders decide which arguments are keys, so the
expectation does not depend on the key positions that the server checks. Permitted keys and all other names equal
keywords of commands.
"""

import itertools
import json
import random
import re

from support.balancer import Balancer
from support.cluster import Cluster
from support.harness import check, equal, scenario
from support.http import Client, basic
from support.postgres import connect as connect_postgres
from support.postgres import is_refused, outcome
from support.resp import ErrorReply
from support.server import Connection, eventually
from support.sql import sql_cluster

# In the names and values of all forbidden keys.
CANARY = "canary"
KEYWORDS = ["STREAMS", "STORE", "GROUP", "GET", "BY", "COUNT", "FIELDS", "LIMIT"]
# The role for applications in docs/security.md with SORT and FT.*, and what remains of it after the revocation.
ROLE = ["+@all", "-@admin", "-@dangerous", "-function", "-scan", "-randomkey", "-cluster|getkeysinslot"]
ROLE += ["+sort", "+sort_ro", "+ft.dropindex", "+ft.drop", "+ft.tagvals"]
REMAINING = {"echo", "eval", "multi", "exec", "discard"}
OPEN = {"auth", "cluster|id", "hello", "help", "quit", "reset"}
# If they are permitted, they change the connection, or do not have one reply.
CONVERSATIONAL = re.compile(r"(.?(un)?subscribe|multi|exec|discard|watch|select|client\|(reply|tracking|caching))$")
KEYS = {"key", "key1", "key2", "newkey", "destkey", "sourcekey", "source", "destination", "src", "dst"}
NAMES = {"group", "consumer", "field", "member", "element", "value", "pivot", "message"}
VALUES = {"timeout": "0.001", "unit": "m", "encoding": "u8", "script": "return 1", "*": "*", "$": "$"}
VALUES |= {"host": "127.0.0.1", "path": "$", "query": "*"}
FILL = {
    "string": ["SET", CANARY],
    "bf": ["BF.ADD", CANARY],
    "cf": ["CF.ADD", CANARY],
    "hash": ["HSET", "STREAMS", CANARY],
    "list": ["RPUSH", CANARY, "STREAMS"],
    "set": ["SADD", CANARY, "STREAMS"],
    "sorted-set": ["ZADD", 1, CANARY, 2, "STREAMS"],
    "geo": ["GEOADD", 1, 1, CANARY, 1, 1, "STREAMS"],
    "stream": ["XADD", "1-1", "STREAMS", CANARY],
    "cms": ["CMS.INITBYDIM", 1, 1],
    "topk": ["TOPK.RESERVE", 1],
    "tdigest": ["TDIGEST.CREATE"],
    "hyperloglog": ["PFADD", CANARY],
    "json": ["JSON.SET", "$", json.dumps({CANARY: [CANARY]})],
}
# The index of the forbidden hash, and its alias. No index has only permitted keys: see documents/permitted_prefixes.py.
INDEXES = ["hidden", "alias"]
SCRIPT = "return redis.pcall(unpack(ARGV))"
DENIAL = re.compile(r"NOPERM|NOAUTH|[Nn]o permissions|denied|not allowed|HTTP 40[01]")
CONTEXTS = {
    "plain": lambda words: [words],
    "MULTI": lambda words: [["MULTI"], words, ["EXEC"]],
    "script": lambda words: [["EVAL", SCRIPT, "0", *words]],
}


def parse(tokens, is_nested=False):
    """A list of alternatives, each a list of words and of (bracket, alternatives)."""
    alternatives = [[]]
    for token in tokens:
        if token in "]>":
            break
        if token == "|" and is_nested:
            alternatives.append([])
        elif token == "|":
            # LEFT|RIGHT without brackets is a choice of one word.
            next(tokens)
        else:
            alternatives[-1].append((token, parse(tokens, True)) if token in "[<" else token)
    return alternatives


def required(items):
    """The words without optional parts, with the first of all alternatives."""
    for item in items:
        if isinstance(item, str):
            yield from [] if item == "..." else [item]
        elif item[0] == "<":
            yield from required(item[1][0])


def forms(syntax):
    """The required words, and the same with each optional part that has a key or a pattern of keys."""
    items = parse(iter(re.findall(r"[][<>|]|[^][<>|\s]+", syntax)))[0]
    yield list(required(items))
    for at, item in enumerate(items):
        for words in (list(required(it)) for it in item[1]) if item[0] == "[" else ():
            if KEYS & set(words) or words[:2] in (["BY", "pattern"], ["GET", "pattern"]):
                yield [*required(items[:at]), *words, *required(items[at:])]


def requests(name, group, syntax):
    """(words, whether they name something forbidden): with permitted keys, and with each forbidden in turn."""
    if name.startswith("ft.") and not name.startswith(("ft._list", "ft.cursor", "ft.config", "ft.sug")):
        for words, index in itertools.product(forms(syntax), INDEXES):
            form = [f"{CANARY}:words" if it == "dictionary" else it for it in words]
            yield (name.upper(), *(index if it in ("index", "alias") else VALUES.get(it, it) for it in form)), True
        return
    group = name.split(".")[0] if "." in name else group
    forbidden = f"{CANARY}:{group if group in FILL else 'string'}"
    # Only a polygon needs no centre.
    syntax = re.sub(r"\[(FROMMEMBER.*?)\]", r"<\1>", syntax)
    for form in forms(syntax):
        protected = set() if name == "cluster|keyslot" else set(KEYS)
        protected |= {"pattern"} if name.startswith(("sort", "psub")) else set()
        protected |= {"channel", "shardchannel"} if re.fullmatch(r"s?(publish|subscribe)|repl\|lost", name) else set()
        places = [at for at, word in enumerate(form) if word in protected]
        keys = [at for at in places if at > form.index("numkeys")] if "numkeys" in form else places
        if name.startswith("xread"):
            form = form + ["id"] * (len(keys) - form.count("id"))
        values = {**VALUES, "numkeys": str(len(keys))}
        # A pattern needs the permission for all keys.
        permitted = [] if "pattern" in form and places else [None]
        for hidden, shift in itertools.product(permitted + places, (0, 1)):
            words = name.upper().split("|")
            for at, word in enumerate(form):
                if at == hidden:
                    words.append(f"{forbidden}*" if word == "pattern" else forbidden)
                elif at in places or word in NAMES:
                    words.append(KEYWORDS[shift])
                else:
                    words.append(values.get(word, word if word.isupper() else "1"))
            words += ["1"] if name.startswith("command|getkeys") else []
            yield tuple(words), hidden is not None


def mapping(items):
    return dict(zip(items[::2], items[1::2], strict=True))


def cases(node):
    """(name, words, whether the role forbids them) for all commands."""
    documents, found = mapping(node.call("COMMAND", "DOCS")), []
    restricted = {it.decode() for category in ("admin", "dangerous") for it in node.call("ACL", "CAT", category)}
    while documents:
        name, fields = documents.popitem()
        name, fields = name.decode(), mapping(fields)
        if b"subcommands" in fields:
            documents.update(mapping(fields[b"subcommands"]))
            continue
        syntax = mapping(fields[b"arguments"][0])[b"name"].decode() if b"arguments" in fields else ""
        is_removed = any(rule == f"-{name}" or name.startswith(f"{rule[1:]}|") for rule in ROLE)
        # CLUSTERSCAN needs the permission for SCAN too, which the role lacks.
        is_denied = (is_removed or name in restricted or name == "clusterscan") and f"+{name}" not in ROLE
        for words, is_hidden in sorted(set(requests(name, fields[b"group"].decode(), syntax))):
            found.append((name, list(words), is_denied or is_hidden))
    # Nodes have a handshake of their own: see trust.py. The balancer has no login: it names its secret session.
    return [
        it
        for it in found
        if it[0] not in OPEN
        and not re.fullmatch(r"repl\|(hello|prove|once|ack|fence|guard|marks|relogin|commands|raw|takeover|sql)", it[0])
    ]


class Resp:
    """A path that returns the replies to the commands of each case, and those to a request after each."""

    def __init__(self, port, user):
        self.connection = Connection(port, login=user and (user, "password"))

    def ask(self, batches):
        for at in range(0, len(batches), 50):
            part = batches[at : at + 50]
            replies = self.connection.pipeline([words for batch in part for words in (*batch, ["ECHO", "next"])])
            for batch in part:
                answer = [next(replies) for _ in batch]
                after = next(replies)
                yield answer, after if isinstance(after, ErrorReply) else after.decode()


class Http:
    """The same over HTTP, with pipelined requests."""

    def __init__(self, target, user):
        self.connection = Connection(target.port + 100)
        login = f"Authorization: {basic(user, 'password')}\r\n" if user else ""
        self.head = f"POST /v1/commands HTTP/1.1\r\nHost: localhost\r\n{login}Content-Length: "

    def receive(self):
        status, length = self.connection.read_line().split()[1], 0
        while header := self.connection.read_line().strip():
            length = int(header.split()[1]) if header.startswith("Content-Length:") else length
        body = json.loads(self.connection.read_bytes(length))
        return body if status == "200" else [f"HTTP {status} {body['detail']}"]

    def ask(self, batches):
        for at in range(0, len(batches), 20):
            part = batches[at : at + 20]
            bodies = (json.dumps(commands) for batch in part for commands in (batch, [["ECHO", "next"]]))
            self.connection.send("".join(f"{self.head}{len(body)}\r\n\r\n{body}" for body in bodies).encode())
            for _ in part:
                yield self.receive(), self.receive()[0]


def problems(path, login, context, table):
    """The cases whose replies are wrong."""
    selected = []
    for name, words, is_forbidden in table:
        is_denied = {"none": True, "restricted": is_forbidden, "revoked": is_forbidden or name not in REMAINING}[login]
        # Before the login, a longer request closes the connection.
        if login == "none" and max(map(len, CONTEXTS[context](words))) > 10:
            continue
        if is_denied or not CONVERSATIONAL.match(name):
            selected.append((words, is_denied))
    answers = path.ask([CONTEXTS[context](words) for words, _ in selected])
    for (words, is_denied), (replies, after) in zip(selected, answers, strict=True):
        text = repr(replies)
        if CANARY in text:
            yield f"{words} reveals {text[:200]}"
        elif is_denied and not DENIAL.search(text):
            yield f"{words} is not denied: {text[:200]}"
        elif not is_denied and re.search("NOAUTH|[Nn]o permissions|wrong number|syntax error", text):
            yield f"{words} is permitted, but: {text[:200]}"
        if not (DENIAL.search(after) if login == "none" else after == "next"):
            yield f"after {words}, the next reply is {after[:200]}"


def set_user(admins, name, *rules):
    """Changes a user, and waits until all nodes know it."""
    equal(admins[0].call("ACL", "SETUSER", name, *rules), "OK")
    expected = admins[0].call("ACL", "GETUSER", name)
    eventually(lambda: all(it.call("ACL", "GETUSER", name) == expected for it in admins), "a node lacks the user")


def protected_state(admin):
    """All that no client of the matrix may change."""
    keys = sorted(set(admin.call("KEYS", "*")) - {word.encode() for word in KEYWORDS})
    others = [["ACL", "USERS"], ["CONFIG", "GET", "*"], ["FUNCTION", "LIST"], ["FT._LIST"]]
    others += [["FT.SEARCH", it, "*"] for it in INDEXES]
    return keys, list(admin.pipeline([[name, key] for key in keys for name in ("DUMP", "PTTL")] + others))


@scenario(only_marline=True, seconds=240)
def nothing_forbidden_is_seen_or_changed_on_any_path():
    """Each connection serves all commands, so that a request that leaves a trace breaks the next ones."""
    with (
        Cluster(["--sync", "never", "--auth-timeout", "0"], secret="s" * 40) as cluster,
        Balancer(cluster.nodes) as balancer,
    ):
        leader = cluster.busiest_leader()
        follower = next(node for node in cluster.nodes if node is not leader)
        admins = [node.connect() for node in (leader, *cluster.nodes)]
        admin, table = admins[0], cases(leader)
        check(len({name for name, _, _ in table}) > 330, "commands are missing")
        for group, (name, *values) in FILL.items():
            check(not isinstance(admin.call(name, f"{CANARY}:{group}", *values), ErrorReply), group)
        equal(admin.call("XGROUP", "CREATE", f"{CANARY}:stream", "STREAMS", 0), "OK")
        equal(admin.call("FT.CREATE", INDEXES[0], "PREFIX", 1, CANARY, "SCHEMA", "STREAMS", "AS", "field", "TAG"), "OK")
        equal(admin.call("FT.ALIASADD", *reversed(INDEXES)), "OK")
        equal(admin.call("FUNCTION", "LOAD", "#!lua name=kept\nredis.register_function('f', function() end)"), b"kept")
        role = ["reset", "on", ">password", *(f"{kind}{word}" for word in KEYWORDS for kind in "~&"), *ROLE]
        for user in ("restricted", "revoked"):
            set_user(admins, user, *role)
        set_user(admins, "default", "off")
        paths = {
            "node": lambda user: Resp(leader.port, user),
            "follower": lambda user: Resp(follower.port, user),
            "balancer": lambda user: Resp(balancer.port, user),
            "HTTP": lambda user: Http(follower, user),
            "HTTP through the balancer": lambda user: Http(balancer, user),
        }
        # Idle connections time out: those that outlast the revocation are kept in use, others are opened late.
        revoked = {path: connect("revoked") for path, connect in reversed(paths.items())}
        for path, client in revoked.items():
            ((replies, _),) = client.ask([[["EXISTS", "LIMIT"]]])
            equal(replies, [0], f"{path}, before the revocation")
        set_user(admins, "revoked", "-@all", *(f"+{name}" for name in REMAINING))
        before, wrong = protected_state(admin), []
        for user, path in itertools.product(("revoked", None, "restricted"), revoked):
            client, login = revoked[path] if user == "revoked" else paths[path](user), user or "none"
            for context in CONTEXTS:
                for idle in revoked.values() if user == "revoked" else ():
                    list(idle.ask([[["ECHO", "alive"]]]))
                wrong += [f"{path}, {login}, {context}: {it}" for it in problems(client, login, context, table)]
        check(not wrong, f"{len(wrong)} problems:\n" + "\n".join(wrong[:200]))
        equal(protected_state(admin), before, "forbidden keys and settings")
        for node in cluster.nodes:
            node.check_not_exited()
        return f"{len(table) * 3 * len(paths) * len(CONTEXTS)} cases"


@scenario(only_marline=True, seconds=240)
def nothing_forbidden_is_seen_or_changed_through_the_protocol_of_postgresql(tmp_path):
    """This path has only SQL: each table and each kind of write, in simple and in prepared statements."""
    with sql_cluster(tmp_path, has_postgres=True) as cluster:
        node, admins = cluster.nodes[1], [node.connect() for node in cluster.nodes]
        for group, (name, *values) in FILL.items():
            admins[0].call(name, f"{CANARY}:{group}", *values)
        admins[0].call("HSET", f"{CANARY}:hash", CANARY, 1)
        admins[0].call("HSET", "own", "a", 1)
        admins[0].call("TABLE", "ADD everything AS FROM 'hash:*'")
        for user in ("restricted", "revoked"):
            set_user(admins, user, "on", ">password", "~own", "+sql")
        set_user(admins, "default", "off")
        before = protected_state(admins[0])
        is_refused("no password supplied", connect_postgres, node)
        for user in ("default", "restricted", "unknown"):
            is_refused("WRONGPASS", connect_postgres, node, user=user, password="wrong")
        is_refused("NOPERM", connect_postgres, node, user="restricted", password="password", dbname="1")
        restricted, revoked = (connect_postgres(node, user=it, password="password") for it in ("restricted", "revoked"))
        equal(revoked.execute("FROM everything").fetchall(), [("own", 1)])
        set_user(admins, "revoked", "-sql")
        tables = ["keys", "hashes", "lists", "sets", "sorted_sets", "streams", f"'stream:{CANARY}:stream'"]
        tables += ["'hash:*'", "'json:*'", "everything", "pg_attribute", "information_schema.columns"]
        writes = [
            f"SELECT 1, 2 INTO key:{CANARY}",
            "SELECT 1 INTO 'a.csv'",
            "TABLE ADD a AS SELECT 1",
            "TABLE DROP everything",
        ]
        for is_prepared in (False, True):
            for query in (f"SELECT * FROM {it}" for it in tables):
                found = restricted.execute(query, prepare=is_prepared)
                check(CANARY not in repr((found.description, found.fetchall())), f"{query} reveals a key")
                is_refused("42501", revoked.execute, query, prepare=is_prepared)
            for client, write in itertools.product((restricted, revoked), writes):
                is_refused("42501", client.execute, write, prepare=is_prepared)
        equal(protected_state(admins[0]), before, "forbidden keys and settings")
        equal(admins[1].call("CLIENT", "KILL", "USER", "restricted") > 0, True)
        check(outcome(restricted.execute, "SELECT 1") and restricted.closed, "a killed client is still connected")
        revoked.close()


@scenario(only_marline=True)
def random_http_requests_leave_no_trace(server):
    """Sequences on one connection, with changing logins and unfinished transactions, compared with a model."""
    equal(server.call("ACL", "SETUSER", "app", "on", ">password", "~own", "+@all", "-unwatch", "-discard"), "OK")
    equal(server.call("ACL", "SETUSER", "admin", "on", ">password", "~*", "+@all"), "OK")
    equal(server.call("MSET", "own", "0", "other", CANARY), "OK")
    logins = {basic("app", "password"): 403, basic("admin", "password"): 200, None: 401, "Negotiate x": 401}
    traces = ["SELECT 1", "MULTI", "WATCH own", "CLIENT SETNAME x", "CLIENT NO-TOUCH ON", "CLIENT ACK LEADER", "GET"]
    traces += ["NOSUCH", "UNWATCH", "DISCARD", "EXEC", "GET other", "BLPOP own 0.001", "REPL ONCE 1 1 EXEC", "RESET"]
    with server.connect() as admin:
        equal(admin.call("ACL", "SETUSER", "default", "off"), "OK")
        client, value = Client(server), b"0"
        for step in range(3000):
            login = random.choice(list(logins))
            headers, is_known = {"Authorization": login} if login else {}, logins[login] != 401
            if random.random() < 0.6:
                lines = random.choices(traces, k=random.randrange(5))
                _, body, _ = client.send("POST", "/v1/commands", json.dumps(lines), **headers)
                check(logins[login] == 200 or CANARY.encode() not in body, f"{lines} reveal {body}")
            else:
                condition, status = random.choice([({}, 204), ({"If_Match": "*"}, 204), ({"If_Match": '"x"'}, 412)])
                received = client.send("PUT", "/v1/kv/own", b"%d" % step, **headers, **condition)[0]
                equal(received, status if is_known else 401, f"step {step}")
                value = b"%d" % step if received == 204 else value
            if random.random() < 0.5:
                login = random.choice(list(logins))
                headers = {"Authorization": login} if login else {}
                equal(client.send("GET", "/v1/kv/other", **headers)[0], logins[login], f"step {step}")
                if logins[login] != 401:
                    equal(client.send("GET", "/v1/kv/own", **headers)[:2], (200, value), f"step {step}")
        equal(admin.call("ACL", "SETUSER", "default", "on"), "OK")
