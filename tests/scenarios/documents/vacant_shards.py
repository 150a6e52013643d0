"""A query asks only the shards that may have documents of its index, and FT.ALTER does not stop it."""

import contextlib
import signal

from support import moves
from support.balancer import balanced_cluster
from support.deployment import expect, pipeline, script, transaction
from support.harness import check, equal, scenario
from support.server import Server, eventually

CREATE = "FT.CREATE i PREFIX 1 doc: SCHEMA n NUMERIC"
COUNT = "FT.SEARCH i * LIMIT 0 0"


@contextlib.contextmanager
def unrelated_spread():
    with balanced_cluster() as (cluster, balancer), balancer.connect(60) as client:
        expect(client, (CREATE, "OK"), ("HSET doc:1 n 1", 1))
        moves.move(cluster.nodes[0], "SPREAD", "cache:", "FORCE")
        expect(client, (COUNT, [1]))
        yield cluster, client


@scenario(only_marline=True, seconds=180)
def a_query_finds_the_first_document_of_a_shard_however_it_arrives():
    ways = [
        lambda key, _: [f"HSET {key} n 1"],
        lambda key, _: [f"HSETEX {key} NX FIELDS 1 n 1"],
        lambda key, near: [f"HSET {near} n 1", f"RENAME {near} {key}"],
        lambda key, _: ["HSET far n 1", f"RENAME far {key}"],
        lambda key, near: [f"HSET {near} n 1", f"COPY {near} {key}"],
        lambda key, _: ["SELECT 1", f"HSET {key} n 1", f"MOVE {key} 0", "SELECT 0"],
        lambda key, _: ["MULTI", f"HINCRBY {key} n 1", "EXEC"],
        lambda key, _: [("EVAL", "return redis.call('HSET', KEYS[1], 'n', 1)", 1, key)],
        lambda key, _: [script("return redis.call('HSETNX', ARGV[1], 'n', 1)", key)],
        lambda key, _: [("RESTORE", key, 0, client.call("DUMP", "doc:1"))],
    ]
    with unrelated_spread() as (cluster, client):
        for number, way in enumerate(ways * 3):
            # A new index has new records.
            expect(client, ("FT.DROPINDEX i", "OK"), (CREATE, "OK"), (COUNT, [1]), (COUNT, [1]))
            key = f"doc:{{cache:{number}}}"
            equal(pipeline(client, *way(key, f"near{{cache:{number}}}"), COUNT)[-1], [2], key)
            equal([it.call(*COUNT.split()) for it in cluster.nodes], [[2]] * 3, key)
            equal(transaction(client, COUNT, f"DEL {key}", COUNT), [[2], 1, [1]])
        expect(client, ("FT.DROPINDEX i", "OK"), (CREATE, "OK"), (COUNT, [1]), (COUNT, [1]))
        expect(client, (("HSET", "doc:{cache:1}", "n", 1, "blob", bytes(66 << 20)), 2), (COUNT, [2]))
        cluster.wait_until_equal()


@scenario(only_marline=True, seconds=180)
def records_survive_failovers_and_end_with_a_move():
    with unrelated_spread() as (cluster, client):
        for number, node in enumerate(cluster.nodes):
            node.kill()
            expect(client, (f"HSET doc:{{cache:{number}}} n 1", 1), (COUNT, [2 + number]))
            node.start()
            cluster.wait_until_ready()
        pipeline(client, *(f"HSET doc:{{later:{it}}} n 1" for it in range(50)))
        for words in (("SPREAD", "later:"), ("SPREAD", "doc:"), ("GATHER", "doc:"), ("RESHARD", 5)):
            moves.move(cluster.nodes[0], *words, "FORCE")
            expect(client, (COUNT, [54]), (COUNT, [54]))
        cluster.wait_until_equal()


@scenario(only_marline=True, seconds=180)
def a_query_does_not_wait_for_the_leader_of_a_vacant_shard():
    with unrelated_spread() as (cluster, client):
        expect(client, ("SET barrier 1", "OK"))
        leader = next(it for it in cluster.nodes if it.shards()["0"]["role"] == "leader")
        other = next(it for it in cluster.nodes if it is not leader)
        check(any(it["role"] == "leader" for it in other.shards().values()), "it leads no shard")
        other.process.send_signal(signal.SIGSTOP)
        try:
            expect(leader, (f"{COUNT} TIMEOUT 400", [1]))
        finally:
            other.process.send_signal(signal.SIGCONT)


@scenario(only_marline=True, seconds=180)
def queries_of_the_former_fields_go_on_during_an_alter():
    def is_building():
        reply = client.call("FT.INFO", "i")
        return reply[reply.index("indexing") + 1] != 0

    count = 100_000
    with Server() as node, node.connect(60) as client:
        for first in range(0, count, 5000):
            pipeline(client, *(f"HSET doc:{it} n {it} t w{it}" for it in range(first, first + 5000)))
        expect(client, (CREATE, "OK"), (COUNT, [count]), ("FT.ALTER i SCHEMA ADD t TEXT", "OK"))
        expect(client, ("DEL doc:0", 1), ("HSET doc:1 n -1", 0))
        expect(client, ("FT.SEARCH i @n<1 NOCONTENT DIALECT 2", [1, b"doc:1"]))
        check(is_building(), "the query has waited for the new field")
        expect(client, ("FT.SEARCH i w7 NOCONTENT", [1, b"doc:7"]), ("FT.SEARCH i @t:w0", [0]))
        eventually(lambda: not is_building(), "the build does not end")


@scenario(only_marline=True, seconds=120)
def a_returned_document_counts_as_used():
    with unrelated_spread() as (cluster, client):
        keys = ["doc:2", *(f"doc:{{cache:{it}}}" for it in range(9))]
        expect(client, ("CONFIG SET maxmemory-policy allkeys-lru", "OK"), *((f"HSET {it} n 2", 1) for it in keys))
        eventually(lambda: all(client.call("OBJECT", "IDLETIME", it) >= 3 for it in keys), "no key is idle")
        equal(client.call("FT.SEARCH", "i", "@n:[2 2]")[0], len(keys))
        eventually(lambda: all(client.call("OBJECT", "IDLETIME", it) < 3 for it in keys), "a key is still idle")
        check(client.call("OBJECT", "IDLETIME", "doc:1") >= 3, "another document is used")
        cluster.wait_until_equal()
