"""Values of all types after restarts, in backups, on new replicas, and moved between Marline and Redis."""

import shutil
import threading
import time

from support.cluster import Cluster
from support.harness import check, equal, run, scenario
from support.resp import ErrorReply
from support.server import REDIS, Server, eventually, marline_binary

FEW, MANY = 5, 3000


def fill(connection, count):
    """Sets keys of every type with `count` elements each; returns the number of keys."""
    numbers = range(count)
    commands = [
        ["SET", f"string:{count}", "text " * count], ["SET", f"integer:{count}", count],
        ["RPUSH", f"list:{count}", *numbers, "x" * 100], ["SADD", f"integers:{count}", *numbers],
        ["SADD", f"set:{count}", *(f"member {number}" for number in numbers)],
        ["HSET", f"hash:{count}", *(word for number in numbers for word in (f"field {number}", number))],
        ["ZADD", f"zset:{count}", "inf", "last", *(word for number in numbers for word in (number / 2, f"m{number}"))],
        ["PEXPIRE", f"hash:{count}", 3_600_000],
    ]
    stream = f"stream:{count}"
    commands += [["XADD", stream, f"{number + 1}-1", "number", number, *(["odd", "yes"] if number % 2 else [])]
                 for number in numbers]
    commands += [["XDEL", stream, "2-1"], ["XGROUP", "CREATE", stream, "group", "0"],
                 ["XREADGROUP", "GROUP", "group", "one", "COUNT", 2, "STREAMS", stream, ">"],
                 ["XREADGROUP", "GROUP", "group", "two", "COUNT", 1, "STREAMS", stream, ">"], ["XACK", stream, "group", "1-1"]]
    for reply in connection.pipeline(commands):
        check(not isinstance(reply, Exception), str(reply))
    return 8


def content(connection, key):
    """The type of a value, and all that it contains."""
    kind = connection.call("TYPE", key)
    if kind == "stream":
        groups = connection.call("XINFO", "GROUPS", key)
        pending = connection.call("XPENDING", key, "group", "-", "+", 100) if groups else []
        return kind, connection.call("XRANGE", key, "-", "+"), groups, [(id, name) for id, name, _, _ in pending]
    value = connection.call(*{
        "none": ("EXISTS", key), "string": ("GET", key), "list": ("LRANGE", key, 0, -1), "set": ("SMEMBERS", key),
        "hash": ("HGETALL", key), "zset": ("ZRANGE", key, 0, -1, "WITHSCORES")}[kind])
    if kind == "hash":
        value = dict(zip(value[::2], value[1::2]))
    return kind, sorted(value) if kind == "set" else value, connection.call("PEXPIRETIME", key)


@scenario(only_marline=True, core=True)
def a_reply_that_no_memory_can_hold_is_refused(server):
    with server.connect() as connection:
        equal((connection.call("SADD", "s", "a"), connection.call("HSET", "h", "a", "b")), (1, 1))
        equal(connection.call("SRANDMEMBER", "s", -3), [b"a"] * 3)
        for command in (["SRANDMEMBER", "s", -(2**62)], ["HRANDFIELD", "h", -(2**62), "WITHVALUES"]):
            check("out of range" in str(connection.call(*command)), "the reply")


@scenario(core=True)
def a_stream_that_is_read_twice_by_one_command_continues(server):
    with server.connect() as connection:
        for number in (1, 2, 3):
            connection.call("XADD", "s", f"{number}-0", "a", number)
        connection.call("XGROUP", "CREATE", "s", "g", "0")
        for expected in ([[b"1-0"], [b"2-0"]], [[b"3-0"]], None):
            reply = connection.call("XREADGROUP", "GROUP", "g", "c", "COUNT", 1, "STREAMS", "s", "s", ">", ">")
            equal(reply and [[id for id, _ in entries] for _, entries in reply], expected)


def contents(connection):
    """All keys of a database with their contents."""
    return {key: content(connection, key) for key in connection.call("KEYS", "*")}


@scenario(only_marline=True, counts_writes=True, core=True)
def values_of_all_types_survive_restarts_snapshots_and_copies(_server):
    """From the log, from a snapshot, and from a snapshot with a log after it."""
    with Server(options=["--shards", 3], data="data") as server:
        with server.connect() as connection:
            count = fill(connection, FEW) + fill(connection, MANY)
            expected = contents(connection)
            equal(len(expected), count)
            for key, value in expected.items():
                for command in (["COPY", key, "copy"], ["RENAME", "copy", "renamed"], ["MOVE", "renamed", 1]):
                    connection.call(*command)
                connection.call("SELECT", 1)
                equal(content(connection, "renamed"), value, f"copy of {key}")
                connection.call("DEL", "renamed")
                connection.call("SELECT", 0)
        for is_saved in (False, True, False):
            with server.connect() as connection:
                if is_saved:
                    equal(connection.call("SAVE"), "OK")
                connection.call("RPUSH", f"list:{MANY}", "after the snapshot")
                connection.call("HDEL", f"hash:{MANY}", "field 7")
                connection.call("ZINCRBY", f"zset:{MANY}", 5000, "m3")
                connection.call("XTRIM", f"stream:{MANY}", "MAXLEN", 2000)
                expected = contents(connection)
            server.kill()
            server.start()
            with server.connect() as connection:
                equal(contents(connection), expected)


@scenario(only_marline=True, quick=True)
def values_of_all_types_move_between_marline_and_redis(server):
    """By DUMP and RESTORE, and with `marline import`."""
    with Server(REDIS) as other, other.connect() as redis, server.connect() as marline:
        for connection in (redis, marline):
            fill(connection, FEW)
            fill(connection, MANY)
        expected = contents(redis)
        for source in (redis, marline):
            for key in expected:
                payload = source.call("DUMP", key)
                for target in (redis, marline):
                    equal(target.call("RESTORE", "restored", 0, payload, "REPLACE"), "OK")
                    equal(content(target, "restored")[:2], expected[key][:2], key)
        redis.call("DEL", "restored")
        equal(redis.call("SAVE"), "OK")
        equal(marline.call("FLUSHALL"), "OK")
        dump = other.home / "dump.rdb"
        summary = f"imported: {{}}, expired: 0, existing: {{}}, failed: 0, skipped: 0\n"
        imported = run(marline_binary(), "import", "-p", server.port, dump)
        equal(imported, summary.format(len(expected), 0))
        equal(contents(marline), expected)
        marline.call("DEL", f"set:{FEW}")
        imported = run(marline_binary(), "import", "-p", server.port, "--no-overwrite", dump)
        equal(imported, summary.format(1, len(expected) - 1))
        equal(contents(marline), expected)


@scenario(only_marline=True, core=True)
def values_of_all_types_are_restored_from_backups_and_directories(server):
    with Server(options=["--shards", 3], data="data") as source:
        with source.connect() as connection:
            fill(connection, FEW)
            fill(connection, MANY)
            expected = contents(connection)
        backup = source.home / "backup"
        run(marline_binary(), "backup", f"127.0.0.1:{source.port}", backup)
        run(marline_binary(), "backup", "--verify", backup)
        source.terminate()
        with server.connect() as connection:
            for path in (backup, source.data):
                equal(connection.call("FLUSHALL"), "OK")
                run(marline_binary(), "import", "-p", server.port, path)
                equal(contents(connection), expected)


@scenario(only_marline=True, core=True)
def a_replica_that_has_lost_its_data_receives_values_of_all_types(_server):
    with Cluster(shards=2) as cluster:
        node = cluster.nodes[0]
        with cluster.nodes[1].connect() as connection:
            fill(connection, FEW)
            fill(connection, MANY)
            node.kill()
            shutil.rmtree(node.data)
            equal(connection.call("SAVE"), "OK")
            expected = contents(connection)
        start = time.monotonic()
        node.start()
        with node.connect() as connection:
            equal(connection.call("READONLY"), "OK")
            eventually(lambda: node.key_count() == len(expected), "the replica does not catch up", 30)
            equal(contents(connection), expected)
        cluster.wait_until_equal()
        return f"after {time.monotonic() - start:.1f} s"


NOT_NUMBERS = ErrorReply("ERR One or more scores can't be converted into double")


@scenario(core=True)
def sort_compares_what_its_patterns_name(server):
    """Numbers and texts, of strings and of fields; in MULTI and in Lua."""
    with server.connect() as client:
        client.call("RPUSH", "l", 3, 1, 10, 2)
        client.call("SADD", "s", "b", "a", "c")
        client.call("ZADD", "z", 1, "9", 2, "5", 3, "7")
        client.call("MSET", "w_3", "10", "w_1", "9", "w_2", "x", "t_3", "b", "t_1", "b", "t_10", "a")
        client.call("HSET", "h_1", "f", "7", "g", "one")
        for command, expected in (
            ("SORT l", "1 2 3 10"), ("SORT l ALPHA DESC", "3 2 10 1"), ("SORT l LIMIT 1 2", "2 3"), ("SORT l LIMIT 9 2", ""),
            ("SORT l BY nosort DESC LIMIT 0 2", "2 10"), ("SORT z BY nosort DESC", "7 5 9"), ("SORT z", "5 7 9"),
            ("SORT l BY t_* ALPHA", "2 10 3 1"), ("SORT l BY h_*->f", "10 2 3 1"), ("SORT s ALPHA DESC", "c b a"),
            ("SORT l GET # GET h_*->g GET w_*", "1 one 9 2 None x 3 None 10 10 None None"),
        ):
            reply = client.call(*command.split())
            equal(" ".join(value.decode() if value else str(value) for value in reply), expected, command)
        equal(sorted(client.call("SORT", "s", "BY", "nosort")), [b"a", b"b", b"c"])
        equal([client.call("SORT", "l", "BY", "w_*"), client.call("SORT", "s")], [NOT_NUMBERS] * 2)
        equal(client.call("SORT_RO", "l", "STORE", "d"), ErrorReply("ERR syntax error"))
        pipeline = [["SET", "w_2", 1], ["SORT", "l", "BY", "w_*", "STORE", "d"], ["LRANGE", "d", 0, -1], ["MULTI"], ["DEL", "w_2", "w_1"],
                    ["SORT", "l", "BY", "w_*", "GET", "w_*", "STORE", "d"], ["LRANGE", "d", 0, -1], ["EXEC"]]
        replies = list(client.pipeline(pipeline))
        equal(replies[1:3], [4, [b"10", b"2", b"1", b"3"]])
        equal(replies[-1], [2, 4, [b"", b"", b"", b"10"]])
        script = "redis.call('SET', 'w_1', 99) redis.call('SORT', 'l', 'BY', 'w_*', 'STORE', 'd') return redis.call('SORT', 'd', 'BY', 'w_*', 'DESC')"
        equal(client.call("EVAL", script, 0), [b"1", b"3", b"2", b"10"])
        equal([client.call("SORT", "none", "STORE", "d"), client.call("EXISTS", "d")], [0, 0])


@scenario(only_marline=True, core=True)
def sort_stores_the_values_of_one_moment(_server):
    """While a transaction changes two keys that a pattern names, and each write waits for the disk."""
    with Server(data="data") as server, server.connect() as client, server.connect() as writer:
        client.call("RPUSH", "l", "a", "b")
        client.call("MSET", "w_a", 0, "w_b", 0)

        def write():
            for number in range(1, 300):
                writer.pipeline([["MULTI"], ["SET", "w_a", number], ["SET", "w_b", -number], ["EXEC"]])

        thread = threading.Thread(target=write)
        thread.start()
        count = 0
        while thread.is_alive():
            # The key of the result belongs to neither slot. The transaction must see the same values.
            stored, *_, read = client.pipeline([["SORT", "l", "BY", "nosort", "GET", "w_*", "STORE", "d"], ["MULTI"], ["LRANGE", "d", 0, -1],
                                               ["MGET", "w_a", "w_b"], ["EXEC"]])
            (a, b), now = read
            equal((stored, int(a) + int(b)), (2, 0), "the sum")
            check(int(now[0]) >= int(a), "SORT has read what was written later")
            count += 1
        thread.join()
        return f"{count} times"


@scenario(only_marline=True, core=True)
def sort_uses_keys_of_one_shard(_server):
    for shards in (1, 16):
        with Cluster(shards=shards) as cluster:
            for node in cluster.nodes:
                with node.connect() as client:
                    client.call("DEL", "{t}l")
                    equal(client.call("RPUSH", "{t}l", 1, 2), 2)
                    equal(client.call("MSET", "{t}w_1", 2, "{t}w_2", 1), "OK")
                    tagged = ["SORT", "{t}l", "BY", "{t}w_*", "GET", "#", "GET", "{t}w_*"]
                    equal(client.call(*tagged), [b"2", b"1", b"1", b"2"])
                    equal(client.call(*tagged, "STORE", "{t}d"), 4)
                    equal(client.call("EVAL", "return redis.call(unpack(ARGV))", 1, "{t}l", *tagged), [b"2", b"1", b"1", b"2"])
                    equal(client.call("SORT_RO", "{t}l", "DESC"), [b"2", b"1"])
                    replies = list(client.pipeline([["SORT", "{t}l", "GET", "w_*"], ["SORT", "{t}l", "GET", "w_*", "STORE", "{t}d"], ["MULTI"], tagged,
                                                    ["SORT", "{t}l", "BY", "{t}w_*", "STORE", "{t}d"], ["EXEC"]]))
                    equal(replies[-1], [[b"2", b"1", b"1", b"2"], 2])
                    equal(replies[:2], [[None, None], 2])
