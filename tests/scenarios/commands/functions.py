"""Libraries of functions: FUNCTION and FCALL."""

import redis

from support.cluster import Cluster
from support.harness import check, contains, equal, run, scenario
from support.resp import ErrorReply
from support.server import REDIS, Server, marline_binary
from support.tools import run_import

COUNTERS = """#!lua name=counters
local calls = 0
local function add(keys, args)
    calls = calls + 1
    return redis.call('INCRBY', keys[1], args[1] or 1)
end
redis.register_function('add', add)
redis.register_function{function_name = 'value', callback = function(keys) return redis.call('GET', keys[1]) end,
                        flags = {'no-writes', 'allow-stale'}, description = 'Returns a counter.'}
redis.register_function('calls', function() return calls end)
redis.register_function{function_name = 'cheat', callback = function(keys) return redis.call('DEL', keys[1]) end,
                        flags = {'no-writes'}}
redis.register_function('fail', function() error('failed') end)
redis.register_function('echo', function(keys, args) return {keys, args} end)
redis.register_function('global', function() return KEYS end)
"""
ONE = "#!lua name={0}\nredis.register_function('{1}', function() return '{0}' end)"
# The code after the first line, and the error after "Error registering functions: ERR ".
REGISTER = "redis.register_function"
INVALID_CODE = [
    ("x = 1", "user_function:2: Attempt to modify a readonly table"),
    ("\nlocal x = y", "user_function:3: Script attempted to access nonexistent global variable 'y'"),
    ("redis.call('PING')", "user_function:2: Script attempted to access nonexistent global variable 'call'"),
    ("string.rep('x', 2)", "user_function:2: Script attempted to access nonexistent global variable 'string'"),
    (f"{REGISTER}()", "wrong number of arguments to redis.register_function"),
    (f"{REGISTER}('f')", "calling redis.register_function with a single argument is only applicable to Lua table "
                         "(representing named arguments)."),
    (f"{REGISTER}({{}}, redis.log)", "first argument to redis.register_function must be a string"),
    (f"{REGISTER}('f', 1)", "second argument to redis.register_function must be a function"),
    (f"{REGISTER}{{function_name = 'f'}}", "redis.register_function must get a callback argument"),
    (f"{REGISTER}{{callback = redis.log}}", "redis.register_function must get a function name argument"),
    (f"{REGISTER}{{[{{}}] = 1}}", "named argument key given to redis.register_function is not a string"),
    (f"{REGISTER}{{name = 'f'}}", "unknown argument given to redis.register_function"),
    (f"{REGISTER}{{flags = 'no-writes'}}", "flags argument to redis.register_function must be a table representing "
                                           "function flags"),
    (f"{REGISTER}{{flags = {{'fast'}}}}", "unknown flag given"),
    (f"{REGISTER}('f-g', redis.log)", "Library names can only contain letters, numbers, or underscores(_) and must be at "
                                      "least one character long"),
    (f"{REGISTER}('f', redis.log) {REGISTER}('f', redis.log)", "Function already exists in the library"),
    ("while true do end", "FUNCTION LOAD timeout"),
]
INVALID_LIBRARIES = [
    ("return 1", "Missing library metadata"),
    ("#!lua name=x", "Invalid library metadata"),
    ("#!lua\n", "Library name was not given"),
    ("#!lua name=a name=b\n", "Invalid metadata value, name argument was given multiple times"),
    ("#!lua engine=lua\n", "Invalid metadata value given: engine=lua"),
    ("#!js name=a\n", "Engine 'js' not found"),
    ("#!lua name=a-b\n", "Library names can only contain letters, numbers, or underscores(_) and must be at least one "
                         "character long"),
    ("#!lua name=a\nreturn 1", "No functions registered"),
    ("#!lua name=a\n\nfoo bar", "Error compiling function: user_function:3: '=' expected near 'bar'"),
]


@scenario(quick=True)
def functions_are_called_like_scripts(server):
    with server.connect() as client:
        equal(client.call("FUNCTION", "LOAD", COUNTERS), b"counters")
        equal([client.call("FCALL", "add", 1, "n", 5), client.call("fcall", "ADD", 1, "n")], [5, 6])
        equal([client.call(command, "value", 1, "n") for command in ("FCALL", "FCALL_RO")], [b"6", b"6"])
        equal(client.call("FCALL", "calls", 0), 2, "the local variables of a library last")
        equal(client.call("FCALL", "echo", 2, "a", "b", "c"), [[b"a", b"b"], [b"c"]])
        for command, error in (
                (["FCALL", "global", 1, "a"], "ERR user_function:15: Script attempted to access nonexistent global "
                                              "variable 'KEYS' script: global, on @user_function:15."),
                (["FCALL", "fail", 0], "ERR user_function:13: failed script: fail, on @user_function:13."),
                (["FCALL", "cheat", 1, "n"], "ERR Write commands are not allowed from read-only scripts. script: cheat, "
                                             "on @user_function:11."),
                (["FCALL_RO", "add", 1, "n"], "ERR Can not execute a script with write flag using *_ro command."),
                (["FCALL", "absent", "x"], "ERR Function not found"),
                (["FCALL", "add", "x"], "ERR Bad number of keys provided"),
                (["FCALL", "add", -1], "ERR Number of keys can't be negative"),
                (["FCALL", "add", 2, "n"], "ERR Number of keys can't be greater than number of args"),
                (["EVAL_RO", "#!lua\nreturn 1", 0], "ERR Can not execute a script with write flag using *_ro command.")):
            equal(client.call(*command), error, command)
        *_, results = client.pipeline([["MULTI"], ["FCALL", "add", 1, "n"], ["GET", "n"], ["EXEC"]])
        equal(results, [7, b"7"])


@scenario(quick=True)
def libraries_are_listed_replaced_and_deleted(server):
    with server.connect() as client:
        def call(*args):
            return client.call("FUNCTION", *args)
        equal([call("LOAD", ONE.format("first", "f")), call("LOAD", ONE.format("second", "g"))], [b"first", b"second"])
        equal(call("LOAD", ONE.format("first", "f")), "ERR Library 'first' already exists")
        equal(call("LOAD", ONE.format("third", "F")), "ERR Function F already exists")
        equal(call("LOAD", "REPLACE", ONE.format("first", "G")), "ERR Function G already exists")
        equal(call("LOAD", "REPLACE", ONE.format("first", "h")), b"first")
        equal([client.call("FCALL", name, 0) for name in "fgh"], ["ERR Function not found", b"second", b"first"])
        equal(call("LIST", "WITHCODE", "LIBRARYNAME", "FIR*"), [
            [b"library_name", b"first", b"engine", b"LUA", b"functions",
             [[b"name", b"h", b"description", None, b"flags", []]], b"library_code", ONE.format("first", "h").encode()]])
        equal(call("STATS"), [b"running_script", None, b"engines", [b"LUA", [b"libraries_count", 2, b"functions_count", 2]]])
        equal([call("DELETE", "first"), call("DELETE", "first")], ["OK", "ERR Library not found"])
        equal([call("KILL"), call("FLUSH", "NOW"), call("FLUSH", "ASYNC"), call("LIST")],
              ["NOTBUSY No scripts in execution right now.", "ERR FUNCTION FLUSH only supports SYNC|ASYNC option", "OK", []])


@scenario(quick=True)
def invalid_libraries_are_rejected(server):
    with server.connect() as client:
        for code, error in INVALID_LIBRARIES:
            equal(client.call("FUNCTION", "LOAD", code), f"ERR {error}", code)
        for code, error in INVALID_CODE:
            reply = client.call("FUNCTION", "LOAD", f"#!lua name=a\n{code}")
            equal(reply, f"ERR Error registering functions: ERR {error}", code)
        equal(client.call("FUNCTION", "LOAD", "NEW", "x"), "ERR Unknown option given: NEW")
        equal(client.call("FUNCTION", "LIST"), [])


@scenario(quick=True)
def dumped_libraries_are_restored(server):
    """Also in redis-server, and its libraries here."""
    with server.connect() as client, Server(REDIS) as other, other.connect() as redis:
        for source, target in ((client, redis), (redis, client)):
            equal(source.call("FUNCTION", "FLUSH"), "OK")
            equal(source.call("FUNCTION", "LOAD", COUNTERS), b"counters")
            equal(source.call("FUNCTION", "LOAD", ONE.format("first", "f")), b"first")
            dump = source.call("FUNCTION", "DUMP")
            equal(target.call("FUNCTION", "FLUSH"), "OK")
            equal(target.call("FUNCTION", "LOAD", ONE.format("first", "old")), b"first")

            def restore(*policy, payload=dump, target=target):
                return target.call("FUNCTION", "RESTORE", payload, *policy)
            equal([restore(), restore("append"), restore("REPLACE")], ["ERR Library first already exists"] * 2 + ["OK"])
            equal(target.call("FCALL", "f", 0), b"first")
            equal(target.call("FUNCTION", "LOAD", ONE.format("third", "g")), b"third")
            equal([restore("FLUSH"), target.call("FCALL", "g", 0)], ["OK", "ERR Function not found"])
            equal(restore("NEVER"), "ERR Wrong restore policy given, value should be either FLUSH, APPEND or REPLACE.")
            equal(restore(payload=dump[:-1]), "ERR DUMP payload version or checksum are wrong")
            equal(target.call("SET", "k", "v"), "OK")
            equal(restore(payload=target.call("DUMP", "k")), "ERR given type is not a function")


@scenario(only_marline=True, quick=True)
def functions_survive_restarts_backups_and_imports(server):
    """A backup, a data directory and an RDB file are imported."""
    with Server(data="data") as node, Server(REDIS) as source:
        equal(node.call("FUNCTION", "LOAD", COUNTERS), b"counters")
        equal(node.call("FCALL", "add", 1, "n", 3), 3)
        node.kill()
        node.start()
        equal(node.call("FCALL_RO", "value", 1, "n"), b"3")
        backup = server.home / "saved"
        run(marline_binary(), "backup", "-p", node.port, backup)
        node.kill()
        equal(source.call("FUNCTION", "LOAD", COUNTERS), b"counters")
        equal([source.call("SET", "n", 3), source.call("SAVE")], ["OK", "OK"])
        for path in (backup, node.home / "data", source.home / "dump.rdb"):
            equal([server.call("FUNCTION", "FLUSH"), server.call("FLUSHALL")], ["OK", "OK"])
            contains(run_import(server, path), "imported: 2, ")
            equal(server.call("FCALL", "add", 1, "n"), 4, path)
            contains(run_import(server, path, "--no-overwrite"), "existing: 2, ")


@scenario(only_marline=True, quick=True)
def a_function_has_the_rights_of_its_caller(server):
    with server.connect() as admin, server.connect() as client:
        equal(admin.call("FUNCTION", "LOAD", COUNTERS), b"counters")
        equal(admin.call("ACL", "SETUSER", "part", "on", ">pw", "+fcall", "+incrby", "~own:*"), "OK")
        equal(client.call("AUTH", "part", "pw"), "OK")
        equal(client.call("FCALL", "add", 1, "own:n"), 1)
        check(str(client.call("FCALL", "add", 1, "n")).startswith("NOPERM"), "a key of others")
        contains(str(client.call("FCALL", "value", 1, "own:n")), "has no permissions to run the 'get' command")
        check(str(client.call("FUNCTION", "FLUSH")).startswith("NOPERM"), "FUNCTION FLUSH")


@scenario(only_marline=True)
def every_node_of_a_cluster_has_the_functions(_server):
    """Each is loaded through one node and called through all at once; a node that was away has them, too."""
    with Cluster(shards=4) as cluster:
        first, second, third = cluster.nodes
        clients = [redis.Redis(port=node.port) for node in cluster.nodes]

        def load(number):
            loader = clients[number % len(clients)]
            equal(loader.function_load(ONE.format("last", f"f{number}"), replace=True), b"last")
            equal([client.fcall(f"f{number}", 1, f"k{key}") for client in clients for key in range(8)], [b"last"] * 24)
        equal(clients[0].function_load(COUNTERS), b"counters")
        for number in range(12):
            load(number)
        contains(str(second.call("FUNCTION", "LOAD", COUNTERS)), "already exists")
        equal([client.fcall("add", 1, "n") for client in clients * 2], list(range(1, 7)))
        *_, results = third.connect().pipeline([["MULTI"], ["FCALL", "add", 1, "n"], ["FCALL", "no", 1, "n"], ["EXEC"]])
        equal(results, [7, ErrorReply("ERR Function not found")])
        third.kill()
        equal(clients[0].function_load(ONE.format("meanwhile", "m")), b"meanwhile")
        third.launch()
        cluster.wait_until_ready()
        equal([node.call("FCALL", "m", 1, "k") for node in cluster.nodes], [b"meanwhile"] * 3)
        [node.kill() for node in cluster.nodes]
        [node.launch() for node in cluster.nodes]
        cluster.wait_until_ready()
        equal([node.call("FCALL", "add", 1, "n") for node in cluster.nodes], [8, 9, 10])
        backup = first.home / "saved"
        run(marline_binary(), "backup", "-p", second.port, backup)
        equal(first.call("FUNCTION", "FLUSH"), "OK")
        equal([node.call("FCALL", "add", 1, "n") for node in cluster.nodes], ["ERR Function not found"] * 3)
        contains(run_import(second, backup), "imported: 4, ")
        equal([node.call("FCALL", "add", 1, "n") for node in cluster.nodes], [11, 12, 13])
