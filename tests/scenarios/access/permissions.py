"""Permissions that do not follow from a command's name alone: categories, keys named like options, tokens, the log."""

import shutil

from support.cluster import Cluster
from support.commands import rows
from support.harness import Skip, check, contains, equal, run, scenario
from support.jobs import Worker, finish, start
from support.resp import encode, split
from support.server import REDIS, Connection, Server, eventually
from support.tools import secret_file


def log_in(server, rules):
    """Returns a connection of a user with these rules."""
    equal(server.call("ACL", "SETUSER", "app", "reset", "on", "nopass", *rules.split()), "OK")
    connection = server.connect()
    equal(connection.call("AUTH", "app", "any"), "OK")
    return connection


def is_denied(connection, line):
    return "NOPERM" in str(connection.call(*line.split()))


@scenario(only_marline=True, quick=True)
def names_that_equal_options_hide_no_key(server):
    """Groups, consumers and keys that are called STREAMS, GROUP or STORE."""
    for line, keys in {
        "XREADGROUP GROUP g streams streams other >": "other",
        "XREADGROUP GROUP streams streams COUNT 1 STREAMS a b > >": "a b",
        "XREADGROUP NOACK GROUP group group STREAMS streams >": "streams",
        "XREADGROUP GROUP a b GROUP streams c STREAMS other >": "other",
        "XREAD STREAMS group streams 0 0": "group streams",
        "GEORADIUS k 0 0 1 m STORE store ASC": "k store",
        "GEORADIUSBYMEMBER store store 1 m STOREDIST other": "store other",
        "SORT store BY store STORE other": "store other",
    }.items():
        equal((line, server.call("COMMAND", "GETKEYS", *line.split())), (line, keys.encode().split()))
    with log_in(server, "~stream* +@all") as app:
        check(is_denied(app, "XREADGROUP GROUP g streams streams other >"), "another stream can be read")
        check(not is_denied(app, "XREADGROUP GROUP streams c STREAMS stream1 >"), "its own stream is denied")


@scenario(only_marline=True, quick=True)
def acl_categories_have_the_members_of_redis(server):
    """For all commands that both servers have."""
    with log_in(server, "~* +@all -@blocking") as app:
        check(is_denied(app, "BLPOP k 0.01"), "-@blocking allows BLPOP")
        check(not is_denied(app, "LPOP k"), "-@blocking forbids LPOP")
    if not shutil.which("redis-server"):
        raise Skip("redis-server is not installed")
    with Server(REDIS) as redis:
        ours, theirs = ({row[0].encode() for row in rows(it.call("COMMAND"))} for it in (server, redis))
        differences = {
            (category, name)
            for category in redis.call("ACL", "CAT")
            for name in set(server.call("ACL", "CAT", category)) ^ set(redis.call("ACL", "CAT", category))
            if name in ours & theirs
        }
    equal(sorted(differences), [])


@scenario(only_marline=True, quick=True)
def a_token_for_some_keys_allows_no_data_command_without_keys(server):
    """Every such command of the command table, FUNCTION LOAD and FUNCTION FLUSH among them."""
    secret = secret_file(server, "keys", "id HS256 issuer a-secret-with-more-than-32-characters\n")
    server.options += ["--token-keys", secret]
    server.terminate()
    server.start()
    lines = [
        " ".join((name.split("|") + ["1"] * abs(arity))[: abs(arity)])
        for name, arity, first, _, _, flags in rows(server.call("COMMAND"))
        if not first and "movablekeys" not in flags and {"write", "readonly"} & set(flags)
    ]
    contains(lines, "function flush")
    # The permission for a command on an index follows from its prefixes. This one has all keys.
    equal(server.call("FT.CREATE", "1", "SCHEMA", "n", "NUMERIC"), "OK")
    equal([server.call("HSET", key, "n", 1) for key in "ab"], [1, 1])
    with log_in(server, "~* +@all") as app:
        _, cursor = app.call("FT.AGGREGATE", "1", "*", "WITHCURSOR", "COUNT", 1)
    lines = [f"ft.cursor read 1 {cursor}" if line.startswith("ft.cursor") else line for line in lines]
    for scope, allowed in (("write:app:1", []), ("readwrite:app:*", []), ("all", lines)):
        token = run(server.binary, "token", "--user", "app", "--scope", scope, "--ttl", "1h", "--key-file", secret)
        with log_in(server, "~* +@all") as app:
            equal(app.call("AUTH", token.strip()), "OK")
            equal([line for line in lines if not is_denied(app, line)], allowed)


@scenario(only_marline=True, quick=True)
def the_log_needs_more_than_the_permission_for_info(server):
    """INFO LOG contains the audit log."""
    for rules in ("+info +multi", "+@all -@admin", "+info|server +multi"):
        with log_in(server, rules) as app:
            check(b"# Log" not in app.call("INFO", "SERVER", "EVERYTHING"), "INFO EVERYTHING has the log")
            for line in ("INFO LOG", "INFO server log"):
                check(is_denied(app, line), f"{rules} allows {line}")
            equal(app.call("MULTI"), "OK")
            check(is_denied(app, "INFO LOG"), f"{rules} allows INFO LOG in a transaction")
    for rules in ("+info +acl|log", "+info +info|log", "+info|log"):
        with log_in(server, rules) as app:
            contains(app.call("INFO", "LOG"), b"# Log")


@scenario(only_marline=True, quick=True)
def weak_tables_are_returned_as_whole_replies(server):
    """The garbage collector empties them while they are encoded. The next reply must not become a part of this one."""
    script = """
        local strong, weak = {}, setmetatable({}, {__mode = 'kv'})
        for i = 1, 2000 do strong[i] = {i} weak[strong[i]] = strong[i] end
        -- After a large allocation, the collector takes a step at every opportunity.
        local large = string.rep('x', 2 ^ ARGV[2]) .. 'y'
        return {[ARGV[1]] = weak}"""
    with server.connect() as client:
        for kind in ("map", "set"):
            for power in range(16, 25):
                client.send(encode(["EVAL", script, 0, kind, power]) + b"ECHO end\r\n")
                while not client.buffer.endswith(b"$3\r\nend\r\n"):
                    client.receive()
                equal(len(split(client.buffer)), 2, "replies")
                client.buffer.clear()


@scenario(only_marline=True)
def jobs_read_keys_with_the_permissions_of_the_submitter(server):
    """The worker may read everything. A task that names keys, stored by hand, reveals nothing either."""
    lines = {f"own:{number:04}": "x" * 50 for number in range(2000)}
    equal(server.call("MSET", "secret:1", "hidden", *(word for pair in lines.items() for word in pair)), "OK")
    log_in(server, "~marline:* ~own:* +@all -@admin").close()
    login = ["--user", "app", "--password-file", secret_file(server, "password", "any\n")]
    with Worker([server], "cat", "cat"):
        output, messages = finish(start([server], "cat", "--input", "keys:secret:", *login), code=1)
        equal(output, "")
        contains(messages, "NOPERM")
        # More tasks than may wait at a time.
        output, _ = finish(start([server], "cat", "--input", "keys:own:", "--split", "1kb", *login))
        equal(output, "".join(f"{key}\t{value}\n" for key, value in lines.items()))

    def result_of_stored_task(job, *options):
        task = ["job", job, "task", 0, "input", encode(["keys", "secret:1"])]
        server.call("HSET", f"marline:job:{{cat}}:{job}", "state", "running", "tasks", 1, "planned", 1)
        server.call("XADD", "marline:tasks:{cat}", "*", *task)
        with Worker([server], "cat", "cat", options=options):
            return str(server.call("XREAD", "BLOCK", 20_000, "STREAMS", f"marline:results:{{cat}}:{job}", 0))

    contains(result_of_stored_task("cat-first"), "only with --read-keys")
    contains(result_of_stored_task("cat-second", "--read-keys"), "hidden")


@scenario(only_marline=True, quick=True)
def a_job_cannot_read_the_password_of_its_worker(server):
    log_in(server, "~* +@all").close()
    password = secret_file(server, "password", "any\n")
    (link := server.home / "link").hardlink_to(password)
    with Worker([server], "cat", "cat", options=["--user", "app", "--password-file", password]):
        output, messages = finish(start([server], "cat", "--input", link), code=1)
    equal(output, "")
    contains(messages, "credentials of the worker")


@scenario(only_marline=True, quick=True)
def the_id_of_another_user_reveals_no_reply():
    """REPL ONCE returns a kept reply only to the user that has sent the first attempt, on any node."""
    with Cluster() as cluster:
        first, second = cluster.nodes[:2]
        equal(first.call("ACL", "SETUSER", "owner", "on", "nopass", "~*", "+@all", "-@admin"), "OK")
        equal(first.call("RPUSH", "other", "hidden", "next"), 2)
        with log_in(first, "~own +@all -@admin") as app:
            for node, attempt in ((first, 1), (second, 2)):
                eventually(lambda node=node: node.call("AUTH", "owner", "any") == "OK", "a node lacks the user")
                with Connection(node.port, login=("owner", "any")) as owner:
                    equal(owner.call("REPL", "ONCE", attempt, 7, "BLPOP", "other", 0), [b"other", b"hidden"])
            equal(app.call("REPL", "ONCE", 2, 7, "BLPOP", "own", 0.01), None)
            replies = app.pipeline([["MULTI"], ["SET", "own", 1], ["REPL", "ONCE", 2, 7, "EXEC"]])
            equal(list(replies), ["OK", "QUEUED", ["OK"]])


@scenario(only_marline=True, quick=True)
def a_denied_command_is_not_available_under_another_name(server):
    for rules, command in (
        ("+config", "CONFIG SET requirepass mine"),
        ("~app:* +@all -backup -repl -acl -config", "SYNC"),
    ):
        with log_in(server, rules) as client:
            contains(str(client.call(*command.split())), "NOPERM")
    with log_in(server, "+config +acl|setuser") as client:
        equal(client.call("CONFIG", "SET", "requirepass", ""), "OK")
