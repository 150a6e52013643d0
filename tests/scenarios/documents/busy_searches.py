"""Queries beside slow queries, and in transactions and scripts while their index is being built."""

import contextlib
import time

from support import caps, moves
from support.cluster import Cluster
from support.deployment import Error, expect, has_reply, info, pipeline, transaction
from support.harness import check, equal, scenario
from support.resp import encode
from support.server import Server

DOCUMENTS = 60_000
CREATE = "FT.CREATE docs PREFIX 1 d: SCHEMA n NUMERIC t TEXT"
COUNT = "FT.SEARCH docs * LIMIT 0 0"
STEPS = ["APPLY", "strlen(upper(lower(@t)))", "AS", "length"] * 250
SLOW = ["FT.AGGREGATE", "docs", "*", "LOAD", 1, "@t", *STEPS, "GROUPBY", 1, "@length", "TIMEOUT", 200_000]


def fill(client, count, text):
    for start in range(0, count, 2000):
        commands = (("HSET", f"d:{it}", "n", it, "t", text(it)) for it in range(start, start + 2000))
        equal(set(pipeline(client, *commands)), {2})


def words(number):
    return " ".join(f"w{number * it % 99_991}" for it in range(1, 20))


def check_short_query_beside_slow_ones(node):
    with node.connect() as client, contextlib.ExitStack() as stack:
        expect(client, (CREATE, "OK"), ("FT.CREATE one PREFIX 1 one: SCHEMA n NUMERIC", "OK"), ("HSET one:1 n 1", 1))
        fill(client, 4000, lambda _: "Éé" * 2000)
        expect(client, (COUNT, [4000]))
        slow = [stack.enter_context(node.connect()) for _ in range(12)]
        for it in slow:
            it.send(encode(SLOW))
        for _ in range(20):
            expect(client, ("FT.SEARCH one * NOCONTENT", [1, b"one:1"]))
        check(not any(has_reply(it) for it in slow), "the short queries have waited for a slow one")


@scenario(only_marline=True, seconds=200)
def a_short_query_does_not_wait_for_slow_ones(server):
    check_short_query_beside_slow_ones(server)


@scenario(only_marline=True, seconds=200)
def a_short_query_across_shards_does_not_wait_for_slow_ones():
    with Cluster() as cluster:
        moves.move(cluster.nodes[0], "RESHARD", 4)
        moves.move(cluster.nodes[0], "SPREAD", "d:", "FORCE")
        check_short_query_beside_slow_ones(cluster.nodes[1])


@scenario(only_marline=True, seconds=200)
def slow_queries_that_begin_again_have_the_right_reply():
    with Server() as node, node.connect() as client, contextlib.ExitStack() as stack:
        expect(client, (CREATE, "OK"))
        fill(client, 2000, lambda it: "Éé" * (it % 2 + 1))
        slow = [stack.enter_context(node.connect(timeout=150)) for _ in range(10)]
        for it in slow:
            it.send(encode(SLOW))
        equal([it.read_reply() for it in slow], [[2, [b"length", b"4"], [b"length", b"8"]]] * len(slow))


@scenario(only_marline=True, seconds=200)
def a_long_result_across_shards_is_whole_beside_slow_queries():
    with Cluster(places=[("127.0.0.1", caps.ulimit("data", 256))] * 3) as cluster, contextlib.ExitStack() as stack:
        node = cluster.nodes[0]
        moves.move(node, "RESHARD", 4)
        moves.move(node, "SPREAD", "d:", "FORCE")
        client = stack.enter_context(node.connect())
        expect(client, (CREATE, "OK"))
        fill(client, 4000, lambda _: "Éé" * 1000)
        expect(client, (COUNT, [4000]))
        for _ in range(8):
            stack.enter_context(node.connect()).send(encode([*SLOW[:-1], 3000]))
        expect(client, ("BLPOP none 0.5", None))
        # Each shard sends 800 kB, which is more than a further query gets at first.
        reply = client.call("FT.SEARCH", "docs", "*", "SORTBY", "n", "LIMIT", 0, 200)
        check(isinstance(reply, list), reply)
        equal(reply[1::2], [b"d:%d" % number for number in range(200)])


@scenario(only_marline=True, seconds=300)
def the_longest_queries_do_not_end_a_full_node_with_many_shards():
    query = "|".join(f"w{it}" for it in range(49_000))
    places = [("127.0.0.1", caps.ulimit("data", 256))]
    with Cluster(places=places, shards=16) as cluster, contextlib.ExitStack() as stack:
        node = cluster.nodes[0]
        client, *others = (stack.enter_context(node.connect(200)) for _ in range(4))
        expect(client, (CREATE, "OK"), ("HSET d:1 t w7", 1))
        for it in others:
            it.send(encode(["FT.SEARCH", "docs", query, "NOCONTENT", "TIMEOUT", 200_000]))
        equal([it.read_reply() for it in others], [[1, b"d:1"]] * len(others))
        number = 0
        while client.call("SET", f"k{number}", bytes(200_000)) == "OK":
            number += 1
        for it in others:
            it.send(encode(["FT.SEARCH", "docs", query, "NOCONTENT", "TIMEOUT", 200_000]))
        for it in others:
            reply = it.read_reply()
            check(reply in ([1, b"d:1"], Error("OOM")), reply)
        expect(client, (COUNT, [1]))


def check_waiting_units(client, other, prefix=""):
    """`prefix`: of the keys that the units use besides the documents."""
    fill(client, DOCUMENTS, words)
    count = "redis.call('FT.SEARCH', 'docs', '*', 'LIMIT', 0, 0)"
    keys = runs_key, later_key = f"{prefix}runs", f"{prefix}later"
    counting = ("EVAL", f"return {{redis.call('INCR', KEYS[1]), redis.call('GET', KEYS[2]), {count}}}", 2, *keys)
    units = [("MULTI", f"INCR {runs_key}", f"GET {later_key}", *[COUNT] * 10, "EXEC"), (counting,)]
    for runs, unit in enumerate([*units, ("MULTI", counting, "EXEC")], 1):
        expect(client, (CREATE, "OK"))
        client.send(b"".join(encode(it.split() if isinstance(it, str) else it) for it in unit))
        # A unit that builds an index of its own has begun by then, and delays this write.
        time.sleep(0.05)
        equal(other.call("SET", later_key, runs), "OK")
        reply = [client.read_reply() for _ in unit][-1]
        reply = reply if len(reply) > 1 else reply[0]
        equal(reply, [runs, b"%d" % runs, *[[DOCUMENTS]] * (len(reply) - 2)])
        expect(client, ("FT.DROPINDEX docs", "OK"))
    equal(transaction(client, CREATE, f"{COUNT} TIMEOUT 200000"), ["OK", [DOCUMENTS]])
    expect(client, ("FT.DROPINDEX docs DD", "OK"))


@scenario(only_marline=True, seconds=300)
def a_transaction_does_not_index_the_keys_that_the_scan_has_left_to_a_build(server):
    def microseconds(command):
        return int(info(server)[f"cmdstat_{command}"].split(",")[1].removeprefix("usec="))

    with server.connect(200) as client:
        fill(client, 30_000, words)
        equal(transaction(client, CREATE, f"{COUNT} TIMEOUT 200000"), ["OK", [30_000]])
        own_build = microseconds("exec")
        script = "for _ = 1, 5 do redis.call('FT.SEARCH', 'docs', '*', 'LIMIT', 0, 0) end return 1"
        for queries in ([COUNT] * 5, [("EVAL", script, 0)]):
            expect(client, ("FT.DROPINDEX docs", "OK"), (CREATE, "OK"), ("CONFIG RESETSTAT", "OK"))
            check(transaction(client, *queries) in ([[30_000]] * 5, [1]), "a query has failed")
            check(microseconds("exec") < own_build / 2, f"{microseconds('exec')} µs; a build takes {own_build}")


@scenario(only_marline=True)
def a_unit_does_not_wait_for_a_ready_index_that_it_has_swapped(deployment):
    client = deployment.connect()
    expect(client, (CREATE, "OK"), ("HSET d:1 n 1", 1), (COUNT, [1]))
    equal(transaction(client, "SWAPDB 0 1", "SELECT 1", COUNT), ["OK", "OK", [1]])
    expect(client, ("SELECT 0", "OK"), (CREATE, "OK"), (COUNT, [0]))
    script = "redis.call('SWAPDB', 0, 1) return redis.call('FT.SEARCH', 'docs', '*', 'LIMIT', 0, 0)"
    equal([client.call("EVAL", script, 0) for _ in range(2)], [[1], [0]])


# Builds have a low priority. Beside other scenarios, one can outlast the 30 s that a follower waits for a reply.
@scenario(only_marline=True, seconds=300, alone=True)
def units_wait_for_their_index_while_other_clients_go_on(deployment):
    check_waiting_units(deployment.connect(), deployment.connect())


@scenario(only_marline=True, seconds=300)
def a_transaction_that_has_changed_its_connection_does_not_run_again_for_an_index(server):
    with server.connect(120) as client:
        fill(client, DOCUMENTS, words)
        count = ("EVAL", "return redis.call('FT.SEARCH', 'docs', '*', 'LIMIT', 0, 0, 'TIMEOUT', 100000)", 0)
        expect(client, (CREATE, "OK"))
        equal(transaction(client, "CLIENT GETNAME", "CLIENT SETNAME name", count), [None, "OK", [DOCUMENTS]])


@scenario(only_marline=True, seconds=400, alone=True)
def units_wait_for_an_index_of_several_shards():
    with Cluster() as cluster, cluster.nodes[1].connect(60) as client, cluster.nodes[2].connect(60) as other:
        moves.move(cluster.nodes[0], "RESHARD", 4)
        moves.move(cluster.nodes[0], "SPREAD", "d:", "FORCE")
        for prefix in ("", "{a}", "{b}"):
            check_waiting_units(client, other, prefix)


@scenario(seconds=120)
def a_long_keys_does_not_see_the_later_writes_of_its_pipeline(deployment):
    client = deployment.connect()
    for start in range(0, DOCUMENTS, 2000):
        equal(client.call("MSET", *(word for it in range(start, start + 2000) for word in (f"k{it}", 1))), "OK")
    keys, *others = pipeline(client, "KEYS k*", "SET key 1", "FLUSHDB", "KEYS *")
    equal([len(keys), b"key" in keys, others], [DOCUMENTS, False, ["OK", "OK", []]])
