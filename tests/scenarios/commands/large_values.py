"""Values of many megabytes: they are in memory once, and the commands of other clients do not wait for them."""

import select

from support.cluster import Cluster
from support.harness import check, contains, equal, scenario
from support.resp import encode
from support.server import eventually

MIB = 1 << 20


def wait_for_unread_replies(client, count):
    """Waits until this number of clients has not read the reply to GET."""
    def unread():
        lines = client.call("CLIENT", "LIST").decode().splitlines()
        return sum("cmd=get " in line and " oll=1 " in line for line in lines)
    eventually(lambda: unread() >= count, "the replies were not written")


@scenario()
def a_large_value_is_in_memory_once_however_many_clients_read_it(server):
    """The replies that 20 clients do not read take no memory of their own; they hold the value as it was."""
    value = bytes(range(256)) * (32 * MIB // 256)
    with server.connect() as client:
        equal(client.call("SET", "a", value), "OK")
        equal(client.call("GETRANGE", "a", 256, 511), value[:256])
        before = server.memory()
        readers = [server.connect() for _ in range(20)]
        for reader in readers:
            reader.send(encode(["GET", "a"]))
        wait_for_unread_replies(client, len(readers))
        growth = server.memory() - before
        check(growth < 4 * len(value), f"20 unread replies of 32 MiB take {growth >> 20} MiB")
        # The readers keep the old value. An APPEND copies it once.
        equal(client.call("APPEND", "a", "x"), len(value) + 1)
        equal(client.call("SET", "a", "new"), "OK")
        for reader in readers:
            check(reader.read_reply() == value, "the value has changed while it was read")
            equal(reader.call("GET", "a"), b"new")
            reader.close()


def call_while_others_are_served(server, *command):
    """The reply to `command`, during which another client must get at least one reply. The command is repeated if it
    has finished before that: this process may not have run meanwhile."""
    for _ in range(20):
        with server.connect() as client, server.connect() as other:
            number = client.call("CLIENT", "ID")
            client.send(encode(command))
            while f" cmd={command[0].lower()} " not in other.call("CLIENT", "LIST", "ID", number).decode():
                pass
            has_reply = select.select([client.socket], [], [], 0)[0]
            reply = client.read_reply()
            if not has_reply:
                return reply
    raise AssertionError(f"{command[0]} was finished before another client got a reply")


@scenario(only_marline=True)
def long_commands_do_not_stop_other_clients(server):
    """LCS computes on another thread, KEYS searches in slices. BITOP is a write, and runs at once."""
    with server.connect() as client:
        ones, pattern = b"\xff" * (64 * MIB), bytes(range(256)) * (64 * MIB // 256)
        equal(client.call("SET", "ones", ones), "OK")
        equal(client.call("SET", "pattern", pattern), "OK")
        equal(client.call("BITOP", "XOR", "result", "ones", "pattern", "missing"), len(ones))
        equal(client.call("GETRANGE", "result", 256, 511), bytes(range(255, -1, -1)))
        equal(client.call("STRLEN", "result"), len(ones))

        equal(client.call("MSET", "a", "ab" * 4_000, "b", "ba" * 4_000), "OK")
        equal(call_while_others_are_served(server, "LCS", "a", "b", "LEN"), 7_999)

        equal(client.call("FLUSHALL"), "OK")
        for start in range(0, 200_000, 10_000):
            equal(client.call("MSET", *(word for key in range(start, start + 10_000) for word in (key, "v"))), "OK")
        keys = call_while_others_are_served(server, "KEYS", "*7*")
        equal(sorted(keys), sorted(b"%d" % key for key in range(200_000) if "7" in str(key)))


@scenario(only_marline=True, quick=True)
def a_pipeline_keeps_its_order_around_long_commands(server):
    """The replies to LCS, KEYS and BITOP arrive in their places, and BITOP sees the writes before it only."""
    with server.connect() as client:
        commands = [("SET", "a", "ab" * 1_000), ("SET", "b", "ba" * 1_000), ("LCS", "a", "b", "LEN"), ("SET", "a", ""),
                    ("GET", "a"), ("KEYS", "b*"), ("SET", "x", b"\xf0" * 2 * MIB), ("BITOP", "NOT", "y", "x"),
                    ("SET", "x", "z"), ("GETRANGE", "y", 0, 1), ("LCS", "a", "b", "LEN"), ("DEL", "x", "y")]
        replies = ["OK", "OK", 1_999, "OK", b"", [b"b"], "OK", 2 * MIB, "OK", b"\x0f\x0f", 0, 2]
        for _ in range(5):
            equal(list(client.pipeline(commands)), replies)


@scenario(only_marline=True)
def no_node_builds_a_reply_that_repeats_a_value_without_limit(_server):
    """Each command asks for 1 GiB: of the leader, and with HGETEX also of the followers and of a recovery."""
    with Cluster(options=("--client-output-limit", "8mb")) as cluster:
        leader = cluster.busiest_leader()
        follower = next(node for node in cluster.nodes if node is not leader)
        equal([leader.call("HSET", "h", "f", "x" * MIB), leader.call("SADD", "s", "x" * MIB)], [1, 1])
        fields = ["f"] * 1024
        write = ["HGETEX", "h", "EX", 1000, "FIELDS", len(fields), *fields]
        with follower.connect() as client:
            for commands in ([["HMGET", "h", *fields]], [write], [["MULTI"], write, ["EXEC"]]):
                contains(str(list(client.pipeline(commands))[-1]), "its reply is too long")
            contains(str(client.call("SORT", "s", "ALPHA", *["GET", "#"] * 1024, "STORE", "l")), "too large")
        follower.kill()
        follower.start()
        cluster.wait_until_equal()
        for node in cluster.nodes:
            check(node.memory("VmHWM") < 256 * MIB, f"{node} has used {node.memory('VmHWM') // MIB} MiB")


@scenario(only_marline=True, quick=True)
def a_script_gets_an_error_for_a_reply_above_its_memory(server):
    server.call("SETRANGE", "k", 8 * MIB, "x")
    contains(str(server.call("EVAL", "return redis.call('MGET', unpack(KEYS))", 100, *["k"] * 100)), "reply is too long")
