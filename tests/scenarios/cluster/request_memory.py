"""Requests that need far more memory than their length do not end a node that has the manual's memory."""

import concurrent.futures
import contextlib
import http.client
import json
import random
import socket
import struct
import time

from support.caps import ulimit
from support.cluster import Cluster
from support.deployment import OOM, expect, info, pipeline, script
from support.harness import check, contains, equal, scenario
from support.resp import ErrorReply, encode
from support.server import Server, eventually

OPTIONS = ["--sync", "never", "--maxmemory", "32mb", "--tiering-size", "10gb"]
LONG_TABLE = "local s = string.rep('x', 1e6) local t = {} for i = 1, 300 do t[i] = s end "


@contextlib.contextmanager
def small_node():
    """Yields a node and a function that connects to it. The node must accept a write after these clients have left."""
    with Server(prefix=ulimit("data", 224), data="data", options=OPTIONS) as node:
        with contextlib.ExitStack() as clients:
            yield node, lambda: clients.enter_context(node.connect(timeout=60))
        eventually(lambda: node.call("SET", "last", 1) == "OK", "the node rejects writes", 20)


def clients_after(connect, count, *commands):
    clients = [connect() for _ in range(count)]
    for client in clients:
        pipeline(client, *commands)
    return clients


def attempt(client, *commands):
    """The last reply, or None if the client is disconnected."""
    with contextlib.suppress(OSError, EOFError):
        return pipeline(client, *commands)[-1]
    return None


def fill_list(client, length):
    for first in range(0, length, 50_000):
        equal(client.call("RPUSH", "list", *range(first, first + 50_000)), first + 50_000)


@scenario(only_marline=True, seconds=200)
def a_long_message_reaches_more_subscribers_than_the_memory_has_copies():
    with small_node() as (_, connect):
        subscribers = clients_after(connect, 300, "SUBSCRIBE c")
        for message in (b"x" * 1_000_000, b"y" * 60_000):
            equal(connect().call("PUBLISH", "c", message), 300)
            for it in subscribers:
                check(it.read_reply() == [b"message", b"c", message], "a message differs")


@scenario(only_marline=True, seconds=200)
def subscribers_that_do_not_read_are_closed_before_the_memory_is_used_up():
    with small_node() as (node, connect):
        clients_after(connect, 300, "SUBSCRIBE c")
        for number in range(40):
            connect().call("PSUBSCRIBE", f"[p{number}]")
        publisher = connect()
        equal(publisher.call("PUBLISH", "p", b"x" * 8_000_000), 40)
        check(10 < int(info(node)["evicted_clients"]) < 40, "all subscribers stay, or none")
        message = b"x" * 60_000
        equal(publisher.call(*script("for i = 1, 300 do redis.call('PUBLISH', 'c', ARGV[1]) end", message)), None)
        check(int(info(node)["evicted_clients"]) > 100, "the subscribers stay connected")


@scenario(only_marline=True, seconds=200)
def monitors_share_a_long_line_and_get_a_shortened_one_without_the_memory():
    with small_node() as (_, connect):
        monitors = clients_after(connect, 100, "MONITOR")
        client = connect()
        equal(client.call("SET", "k", random.Random(1).randbytes(16 << 20)), "OK")
        equal(client.call("SET", "k", b"\x01" * 900_000), "OK")
        for it in monitors:
            contains(it.read_reply(), "more bytes)")
            check(it.read_reply().endswith("\\x01" * 900_000 + '"'), "a line differs")


@scenario(only_marline=True, seconds=200)
def tracking_forgets_keys_beyond_its_share_of_the_memory():
    with small_node() as (node, connect):
        (reader,) = clients_after(connect, 1, "CLIENT TRACKING ON")
        for first in range(0, 900_000, 1000):
            equal(reader.call("MGET", *(b"%0150d" % it for it in range(first, first + 1000))), [None] * 1000)
        check(50_000 < int(info(node)["tracking_total_keys"]) < 120_000, "the table has another size")
        equal(reader.call("MGET", *range(1_500_000)), OOM)
        clients_after(connect, 300, "HELLO 3", "CLIENT TRACKING ON BCAST")
        equal(connect().call("MSET", *(word for it in range(15_000) for word in (b"%040d" % it, 1))), "OK")


@scenario(only_marline=True, seconds=200)
def a_transaction_of_short_commands_runs_or_is_refused_whole():
    with small_node() as (_, connect):
        client = connect()
        for count, expected in ((50_000, b"50000"), (500_000, None)):
            client.call("MULTI")
            for _ in range(count // 10_000):
                pipeline(client, *[f"INCR {count}"] * 10_000)
            client.call("EXEC")
            equal(client.call("GET", count), expected)


@scenario(only_marline=True, seconds=200)
def commands_with_too_many_keys_are_refused():
    with small_node() as (_, connect):
        client = connect()
        equal(client.call("BLPOP", *range(300_000), 1), OOM)
        equal(client.call("WATCH", *range(700_000)), OOM)
        equal(client.call("SUBSCRIBE", *range(1_000_000)), OOM)
        equal(client.call("SUNION", *["a"] * 2_200_000), OOM)
        for first in range(0, 300_000, 1000):
            (last := connect()).send(encode(["BLPOP", *range(first, first + 1000), 0]))
        equal(last.read_reply(), OOM)


@scenario(only_marline=True, seconds=200)
def a_script_is_undone_if_its_requests_or_replies_exceed_the_memory():
    with small_node() as (_, connect):
        client = connect()
        fill_list(client, 2_500_000)
        expect(client, (("SET", "long", "x" * 1_000_000), "OK"))
        for text in (
            "return #redis.call('LRANGE', 'list', 0, -1)",
            "local t = {} for i = 1, 2000 do t[i] = 'long' end return #redis.call('MGET', unpack(t))",
            LONG_TABLE + "return #cmsgpack.pack(t)",
            LONG_TABLE + "return #struct.pack(string.rep('s', 300), unpack(t))",
            LONG_TABLE + "return pcall(redis.call, 'RPUSH', 'other', unpack(t))",
        ):
            expect(client, (script(f"redis.call('SET', 'undone', 1) {text}"), OOM), ("EXISTS undone", 0))
        expect(client, (script("return #redis.call('LRANGE', 'list', 1, 200000)"), 200_000))


@scenario(only_marline=True, seconds=200)
def scripts_and_libraries_are_forgotten_or_refused_beyond_the_memory():
    with small_node() as (_, connect):
        client = connect()
        for number in range(500):
            equal(client.call("EVAL", f"return #'{number:03}{'x' * 300_000}'", 0), 300_003)
        replies = (client.call("SCRIPT", "LOAD", f"return '{it}{'x' * 50_000}'") for it in range(5000))
        equal(next(it for it in replies if isinstance(it, ErrorReply)), OOM)
        expect(client, ("SCRIPT FLUSH", "OK"), (script("return 1"), 1))
        library = "#!lua name=a\nlocal s = 'x' for i = 1, 28 do s = s .. s end"
        contains(str(client.call("FUNCTION", "LOAD", library)), "not enough memory")
        # One byte and its repetitions in LZF, without a checksum.
        packed = b"\0a" + b"\xe0\xff\0" * 1_000_000
        lengths = struct.pack(">BIBI", 0x80, len(packed), 0x80, 264_000_001)
        equal(client.call("FUNCTION", "RESTORE", b"\xf5\xc3" + lengths + packed + b"\x0f\0" + bytes(8)), OOM)


@scenario(only_marline=True, seconds=200)
def replies_end_at_their_limit_whatever_their_values_are():
    numbers = "local a, b = {}, {} for i = 1, 2000 do a[i] = 2^62 b[i] = a end return b"
    errors = "local a, text = {}, string.rep('x', 1e5) for i = 1, 3000 do a[i] = {err = text} end return a"
    with small_node() as (node, connect):
        client = connect()
        fill_list(client, 100_000)
        expect(client, (("SET", "escaped", b"\x01" * 14_000_000), "OK"))
        for commands in (
            [("COMMAND", "INFO", *["client"] * 100_000)],
            [("XREADGROUP", "GROUP", b"\xff" * 24_000_000, "c", "STREAMS", "s", ">")],
            [script(numbers)],
            [script(errors)],
            ["MULTI", *["LRANGE list 0 -1"] * 600, "EXEC"],
        ):
            reply = attempt(connect(), *commands)
            check(reply is None or isinstance(reply, ErrorReply), "the reply is sent")
        for name in ("JSON", "LINE"):
            with socket.create_connection(("127.0.0.1", node.port), 60) as raw:
                raw.sendall(f"HELLO {name}\nGET escaped\nQUIT\n".encode())
                check(len(raw.makefile("rb").read()) < 10_000, "the reply is sent")


@scenario(only_marline=True, seconds=200)
def http_refuses_replies_that_it_cannot_convert():
    def status(node, *command):
        body = json.dumps([command])
        connection = http.client.HTTPConnection("127.0.0.1", node.port, timeout=60)
        with contextlib.closing(connection), contextlib.suppress(OSError):
            connection.request("POST", "/v1/commands", body, {"Content-Type": "application/json"})
            return connection.getresponse().status
        return None

    with small_node() as (node, connect):
        client = connect()
        fill_list(client, 2_000_000)
        equal(status(node, "LRANGE", "list", "0", "100000"), 200)
        equal(status(node, "LRANGE", "list", "0", "-1"), None)
        expect(client, ("DEL list", 1), (("SET", "escaped", b"\x01" * 14_000_000), "OK"))
        equal(status(node, "GET", "escaped"), 500)


@scenario(only_marline=True, seconds=200)
def long_names_and_expensive_password_hashes_are_refused():
    with small_node() as (_, connect):
        client = connect()
        expect(client, (("CLIENT", "SETNAME", "x" * 1024), "OK"))
        for command in ("CLIENT SETNAME", "CLIENT SETINFO LIB-NAME", "HELLO 2 SETNAME"):
            contains(str(client.call(*command.split(), "x" * 1025)), "at most 1024 bytes")
        expensive = "#$argon2id$v=19$m=262144,t=1,p=1$c29tZXNhbHRzb21lc2FsdA$" + "A" * 43
        expect(client, (("ACL", "SETUSER", "user", "on", expensive), "OK"))
        equal(client.call("AUTH", "user", "password"), OOM)


@scenario(only_marline=True, seconds=200)
def an_entry_reaches_more_waiting_readers_than_the_memory_has_copies():
    value = b"x" * 500_000
    with small_node() as (node, connect), concurrent.futures.ThreadPoolExecutor(600) as threads:
        replies = [threads.submit(connect().call, "XREAD", "BLOCK", 0, "STREAMS", "s", "$") for _ in range(600)]
        eventually(lambda: info(node)["blocked_clients"] == "600", "the readers do not wait", 20)
        equal(connect().call("XADD", "s", "1-1", "f", value), b"1-1")
        check(all(it.result() == [[b"s", [[b"1-1", [b"f", value]]]]] for it in replies), "a reply differs")


@scenario(only_marline=True, seconds=200)
def xreadgroup_is_refused_if_its_pending_entries_exceed_the_memory():
    with small_node() as (_, connect):
        client, read = connect(), ("XREADGROUP", "GROUP", "g", "c" * 500)
        for _ in range(20):
            pipeline(client, *["XADD s * a 1"] * 10_000)
        expect(client, ("XGROUP CREATE s g 0", "OK"), ((*read, "STREAMS", "s", ">"), OOM))
        equal(client.call("XPENDING", "s", "g")[0], 0)
        equal(len(client.call(*read, "COUNT", 5000, "STREAMS", "s", ">")[0][1]), 5000)


@scenario(only_marline=True, seconds=200)
def claims_and_deletions_of_too_many_pending_entries_are_refused():
    old, new = "a" * 60, "b" * 60
    with small_node() as (_, connect):
        client = connect()
        expect(client, ("XGROUP CREATE s order-processors 0 MKSTREAM", "OK"))
        for _ in range(10):
            pipeline(client, *["XADD s * a 1"] * 10_000, f"XREADGROUP GROUP order-processors {old} STREAMS s >")
        equal(client.call("XPENDING", "s", "order-processors")[0], 100_000)
        longer = new * 4
        expect(client, (f"XAUTOCLAIM s order-processors {longer} 0 0 COUNT 1000000 JUSTID", OOM))
        expect(client, (f"XREADGROUP GROUP order-processors {longer} CLAIM 0 STREAMS s >", OOM))
        equal(len(client.call(*f"XAUTOCLAIM s order-processors {new} 0 0 COUNT 5000 JUSTID".split())[1]), 5000)
        expect(client, (f"XGROUP DELCONSUMER s order-processors {new}", 5000))


@scenario(only_marline=True, seconds=200)
def an_element_passes_through_more_blocked_clients_than_the_memory_has_copies():
    value = b"x" * 900_000
    with small_node() as (node, connect), concurrent.futures.ThreadPoolExecutor(300) as threads:
        replies = [threads.submit(connect().call, "BLMOVE", "q", "q", "LEFT", "RIGHT", 0) for _ in range(300)]
        eventually(lambda: info(node)["blocked_clients"] == "300", "the clients do not wait", 20)
        equal(connect().call("RPUSH", "q", value), 1)
        check(all(it.result() == value for it in replies), "a reply differs")
        equal(node.call("LLEN", "q"), 1)


@scenario(only_marline=True, seconds=200)
def incomplete_requests_and_long_keys_of_many_clients_do_not_end_a_node():
    def blocking(number):
        return encode(["BLPOP", *(f"{number} {it}".ljust(60_000) for it in range(10)), 0])

    for count, request in (
        (4000, lambda _: encode(["SET", "k", "x" * 30_000])[:20_000]),
        (1500, lambda _: b"*100000\r\n" + b"$0\r\n\r\n" * 10_000),
        (200, blocking),
    ):
        with small_node() as (node, connect):
            for number in range(count):
                with contextlib.suppress(OSError):
                    connect().send(request(number))
            # Blocked clients are examined at each tick.
            time.sleep(0.5)
            equal(node.call("PING"), "PONG")


@scenario(only_marline=True, seconds=200)
def followers_survive_many_long_replies_and_the_messages_of_a_script():
    with Cluster(OPTIONS, [("127.0.0.1", ulimit("data", 224))] * 3) as cluster, contextlib.ExitStack() as stack:
        leader = cluster.leader_of("0")
        follower = next(it for it in cluster.nodes if it is not leader)
        value = b"x" * 5_000_000
        equal(leader.call("SET", "a", value), "OK")
        readers = [stack.enter_context(follower.connect(timeout=60)) for _ in range(50)]
        with concurrent.futures.ThreadPoolExecutor(len(readers)) as threads:
            replies = list(threads.map(lambda it: attempt(it, "GET a"), readers))
        check(value in replies and all(it in (value, None) for it in replies), "a reply differs")

        for node in cluster.nodes:
            stack.enter_context(node.connect()).call("SUBSCRIBE", "c")
        publishing = "redis.call('DEL', 'a') local s = string.rep('x', 1e5) for i = 1, 700 do "
        publishing += "redis.pcall('PUBLISH', 'c', s) end"
        equal(leader.call(*script(publishing)), OOM)
        equal([it.call("EXISTS", "a") for it in cluster.nodes], [1] * 3)
