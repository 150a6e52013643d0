"""Every command with the rights of several users. What each may do is decided by redis-server, with the same users."""

import shutil

from support.commands import rows
from support.harness import Skip, check, equal, scenario
from support.resp import ErrorReply
from support.server import REDIS, Server

# Rules for both servers. `r:` keys can be read, `w:` keys written.
USERS = {
    "nothing": ["on"],
    "reader": ["on", "%R~r:*", "&r:*", "+@read", "+@connection", "-@dangerous"],
    "writer": ["on", "%W~w:*", "%R~r:*", "&w:*", "+@all", "-@admin"],
    "parts": ["on", "~w:*", "+@string", "-set", "+client|list", "+config|get", "+acl|whoami", "+select|1",
              "(%R~r:* +@all -@fast)", "(&r:* +@pubsub)"],
    "owner": ["on", "~r:*", "~w:*", "+@all", "-@write", "+@bitmap", "-cluster"],
    "admin": ["on", "~*", "&*", "+@all"],
}
ALL_USERS = [None, *USERS]
# Commands that redis-server 7.0 does not have, and the one of Redis that needs the same rights. A number stands
# for the argument at that position.
SIMILAR = {
    "backup": ["SAVE"], "cas": ["GETSET", "KEY", "1"], "client|ack": ["CLIENT", "ID"], "client|no-touch": ["CLIENT", "ID"],
    "client|setinfo": ["CLIENT", "ID"], "cluster|leave": ["CLUSTER", "FORGET", "1"], "cluster|map": ["CLUSTER", "NODES"],
    "debug|help": ["DEBUG", "SLEEP", "0"], "debug|object": ["DEBUG", "OBJECT", "1"], "debug|sleep": ["DEBUG", "SLEEP", "0"], "key|help": ["MEMORY", "HELP"],
    "key|rotate": ["BGREWRITEAOF"], "key|status": ["SAVE"], "repl|digest": ["SAVE"], "repl|help": ["MEMORY", "HELP"],
    "repl|ack": ["SAVE"], "repl|fence": ["SAVE"], "repl|guard": ["SAVE"], "repl|marks": ["SAVE"], "repl|raw": ["SAVE"],
    "repl|commands": ["SAVE"], "repl|standby": ["SAVE"], "repl|relogin": ["SAVE"], "repl|takeover": ["SAVE"],
    "repl|once": ["MEMORY", "HELP"], "repl|script": ["MEMORY", "HELP"], "repl|share": ["MEMORY", "HELP"],
    "repl|lost": ["MEMORY", "HELP"], "repl|status": ["SAVE"], "repl|tail": ["SAVE"],
    **{f"sentinel|{name}": ["MEMORY", "HELP"] for name in (
        "ckquorum", "get-master-addr-by-name", "help", "master", "masters", "myid", "replicas", "sentinels", "slaves")},
    "sentinel|failover": ["FAILOVER"],
    **dict.fromkeys(("xackdel", "xcfgset", "xdelex", "xidmprecord", "xnack"), ["XDEL", "KEY", "1"]),
    **dict.fromkeys(("delifeq", "increx"), ["GETDEL", "KEY"]), "digest": ["GET", "KEY"], "msetex": ["MSET", "w:1", "1"],
    "delex": ["APPEND", "KEY", "1"], "script|show": ["SCRIPT", "EXISTS", "1"], "waitaof": ["WAIT", "0", "0"],
    **{f"commandlog|{name}": ["SLOWLOG", "LEN"] for name in ("get", "len", "reset")},
    **{f"hotkeys|{name}": ["SLOWLOG", "LEN"] for name in ("get", "reset", "start", "stop")},
    **dict.fromkeys(("commandlog|help", "hotkeys|help"), ["MEMORY", "HELP"]),
    **dict.fromkeys(("client|capa", "client|import-source", "client|maint_notifications"), ["CLIENT", "ID"]),
    "clusterscan": ["SCAN", "0"], "cluster|slot-stats": ["CLUSTER", "SLOTS"],
    **{f"cluster|{name}": ["CLUSTER", "FORGET", "1"] for name in (
        "crossings", "gather", "prefixes", "ranges", "reshard", "spread")},
    "sql": ["INFO"], "table": ["INFO"],
    **dict.fromkeys(("hexpire", "hpexpire", "hexpireat", "hpexpireat", "hpersist", "hsetex"), ["HDEL", "KEY", "f"]),
    **dict.fromkeys(("httl", "hpttl", "hexpiretime", "hpexpiretime"), ["HGET", "KEY", "f"]),
    **dict.fromkeys(("hgetex", "hgetdel"), ["HINCRBY", "KEY", "f", "1"]),
    **{f"json.{name}": ["LINDEX", "KEY", "1"] for name in (
        "arrindex", "arrlen", "get", "objkeys", "objlen", "resp", "strlen", "type")},
    **{f"json.{name}": ["LSET", "KEY", "1", "1"] for name in (
        "arrappend", "arrinsert", "arrtrim", "clear", "del", "forget", "merge", "set", "strappend")},
    **{f"json.{name}": ["BLPOP", "KEY", "1"] for name in ("arrpop", "numincrby", "nummultby", "numpowby", "toggle")},
    **{f"{kind}.{name}": ["HGET", "KEY", "f"] for kind in ("bf", "cf") for name in (
        "debug", "exists", "info", "mexists", "scandump")},
    **{f"{kind}.{name}": ["LSET", "KEY", "1", "1"] for kind in ("bf", "cf") for name in (
        "add", "insert", "loadchunk", "reserve")},
    **dict.fromkeys(("bf.madd", "cf.addnx", "cf.compact", "cf.insertnx"), ["LSET", "KEY", "1", "1"]),
    "bf.card": ["HGET", "KEY", "f"], "cf.count": ["HGET", "KEY", "f"], "cf.del": ["HDEL", "KEY", "f"],
    "json.mget": ["SUNION", 1, 2], "json.mset": ["DEL", 1, 4],
    "json.debug|memory": ["LINDEX", 2, "1"], "json.debug|help": ["MEMORY", "HELP"],
    **{f"ft.{name}": ["SCAN", "0"] for name in (
        "_definitions", "_list", "aggregate", "cursor", "explain", "explaincli", "hybrid", "info", "profile", "search",
        "spellcheck", "syndump")},
    **{f"ft.{name}": ["FUNCTION", "FLUSH"] for name in (
        "aliasadd", "aliasdel", "aliasupdate", "alter", "create", "synupdate")},
    **dict.fromkeys(("ft.dictadd", "ft.dictdel"), ["LSET", 1, "1", "1"]), "ft.dictdump": ["LINDEX", 1, "1"],
    **dict.fromkeys(("ft.config|get", "ft.config|help"), ["MEMORY", "HELP"]), "ft.config|set": ["SAVE"],
    "ft.sugadd": ["BLPOP", "KEY", "1"], "ft.sugdel": ["LSET", "KEY", "1", "1"],
    "ft.sugget": ["LINDEX", "KEY", "1"], "ft.suglen": ["LLEN", "KEY"],
    "ft.drop": ["FLUSHDB"], "ft.dropindex": ["FLUSHDB"], "ft.tagvals": ["KEYS", "1"],
    **dict.fromkeys(("cms.initbydim", "cms.initbyprob", "topk.reserve", "tdigest.create"), ["HDEL", "KEY", "f"]),
    **dict.fromkeys(("cms.incrby", "topk.add", "topk.incrby"), ["BLPOP", "KEY", "1"]),
    **dict.fromkeys(("cms.merge", "tdigest.merge"), ["ZUNIONSTORE", 1, 2, 3]),
    **dict.fromkeys(("cms.query", "topk.count", "topk.list", "topk.query"), ["LINDEX", "KEY", "1"]),
    **dict.fromkeys(("cms.info", "topk.info"), ["HGET", "KEY", "f"]),
    **{f"tdigest.{name}": ["HGET", "KEY", "f"] for name in (
        "byrank", "byrevrank", "cdf", "info", "max", "min", "quantile", "rank", "revrank")},
    "tdigest.add": ["LSET", "KEY", "1", "1"], "tdigest.reset": ["HDEL", "KEY", "f"],
    "tdigest.trimmed_mean": ["LINDEX", "KEY", "1"],
}
# Arguments for commands that would otherwise change the test's own conditions.
HARMLESS = {
    "acl|deluser": ["unknown"], "acl|setuser": ["other"], "acl|load": [], "client|kill": ["1"], "client|pause": ["x"],
    "client|reply": ["ON"], "config|set": ["x", "x"], "debug|sleep": ["0"], "shutdown": ["x"], "wait": ["0", "0"],
    "command|getkeys": ["GET", "k"], "command|getkeysandflags": ["GET", "k"],
    "migrate": ["127.0.0.1", "no port", "w:1", "0", "1"], "msetex": ["1", "w:1", "1"], "waitaof": ["0", "0", "0"],
}
# These are answered without a login.
OPEN = {"auth", "cluster|id", "hello", "help", "quit", "reset"}
ONLY_NODES = "NOPERM only nodes may send this command"


def requests(name, arity, first, last, step):
    """The command with keys and channels that different users may use."""
    words = name.upper().split("|")
    if name in HARMLESS:
        yield words + HARMLESS[name]
        return
    count = max(abs(arity), len(words))
    if last < 0:
        count += step
    positions = range(first, (count + last if last < 0 else last) + 1, step) if first else []
    is_channel = name in ("publish", "subscribe", "psubscribe")
    for names in (("r:1", "r:1"), ("w:1", "w:1"), ("r:1", "w:1"), ("w:1", "r:1"), ("x", "x")):
        args = words + ["1"] * (count - len(words))
        for nth, at in enumerate([1] if is_channel else positions):
            args[at] = names[min(nth, 1)]
        yield args
        # SET and BITFIELD need other rights with these options.
        if name == "set":
            yield args + ["GET"]
        if name == "bitfield":
            yield args[:2] + ["GET", "u8", "0"]
            yield args[:2] + ["SET", "u8", "0", "1"]
        if not positions and not is_channel:
            return


def decision(reply):
    """What an error says about rights, in the words of both ACL DRYRUN and the command itself."""
    text = reply.decode(errors="replace") if isinstance(reply, bytes) else str(reply)
    if "NOAUTH Authentication required" in text:
        return "no login"
    if "no permissions to" not in text.lower():
        return "only nodes" if text.startswith(ONLY_NODES) else "allowed"
    return next(kind for kind, part in (("command", "to run the"), ("channel", "channel"), ("key", "key")) if part in text)


@scenario(only_marline=True)
def every_command_needs_the_rights_that_redis_demands(server):
    """On a connection with no login, and as each user: alone, after a write that is not yet answered, and in MULTI."""
    if not shutil.which("redis-server"):
        raise Skip("there is no redis-server")
    with Server(REDIS) as redis, redis.connect() as judge, server.connect() as admin:
        for name, rules in USERS.items():
            for connection in (judge, admin):
                equal(connection.call("ACL", "SETUSER", name, "reset", ">pw", *rules), "OK")
        known = {name.decode() for name in judge.call("COMMAND", "LIST")}
        table = list(rows(admin.call("COMMAND")))
        equal(admin.call("ACL", "SETUSER", "default", "off"), "OK")
        wrong, count = [], 0
        for name, *positions, flags in table:
            is_internal = "skip_slowlog" in flags and name.startswith("repl|")
            for args in requests(name, *positions):
                for user in ALL_USERS:
                    expected = "only nodes" if is_internal else expect(judge, known, user, name, args)
                    for actual in decisions(server, user, args):
                        count += 1
                        if actual != expected and not (name in ("repl|hello", "repl|prove", "repl|ack", "repl|fence", "repl|guard", "repl|marks", "repl|raw", "repl|commands", "repl|relogin", "repl|takeover") and actual == "allowed"):
                            wrong.append(f"{user}: {' '.join(args)}: {actual}, but {expected}")
        equal(admin.call("ACL", "SETUSER", "default", "on"), "OK")
        check(not wrong, f"{len(wrong)} of {count} decisions are wrong:\n" + "\n".join(wrong[:600]))


def expect(judge, known, user, name, args):
    if user is None:
        return "allowed" if name in OPEN else "no login"
    if name in ("help", "cluster|id"):
        return "allowed"
    check(name in known or name in SIMILAR, f"{name} is not in Redis: add it to SIMILAR")
    if name not in known:
        args = [args[1] if word == "KEY" else args[word] if isinstance(word, int) else word for word in SIMILAR[name]]
    return decision(judge.call("ACL", "DRYRUN", user, *args))


def decisions(server, user, args):
    """The decisions about a command in several situations, each on a new connection."""
    login = [["AUTH", user, "pw"]] if user else []
    for before in ([], [["SETRANGE", "w:1", "0", "x"]], [["MULTI"]]):
        with server.connect() as client:
            replies = list(client.pipeline([*login, *before]))
            if before and isinstance(replies[-1], ErrorReply):
                continue
        with server.connect() as client:
            *_, reply = client.pipeline([*login, *before, args])
            # The name of a dictionary is checked when the command runs.
            if reply == "QUEUED" and args[0].startswith("FT.DICT"):
                [reply] = client.call("EXEC")
            # Some commands fail in MULTI for everyone.
            if "not allowed inside a transaction" not in str(reply):
                yield decision(reply)
