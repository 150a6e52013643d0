"""CLUSTER SLOT-STATS and CLUSTERSCAN, and the flag `no-cluster` of scripts."""

import binascii
import collections
import contextlib

from support.cluster import Cluster
from support.deployment import Deployment, Error, expect, pipeline, script, transaction, words
from support.harness import check, equal, scenario
from support.moves import KEYS, PREFIX, fill, move
from support.server import REDIS, REDIS_8, Server, eventually, free_port

STATS = "CLUSTER SLOT-STATS "
NO_CLUSTER = script("#!lua flags=no-cluster\nreturn 1")


def slot_of(key):
    return binascii.crc_hqx(key.encode(), 0) % 16384


@contextlib.contextmanager
def redis_cluster():
    """A connection to the only node of a Redis Cluster."""
    options = ["--cluster-enabled", "yes", "--cluster-port", free_port()]
    with Server(REDIS, environment=REDIS_8, options=options) as server, server.connect() as client:
        client.call("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
        eventually(lambda: b"cluster_state:ok" in client.call("CLUSTER", "INFO"), "Redis Cluster is down")
        yield client


@scenario(only_marline=True)
def slot_statistics_equal_those_of_redis(server):
    equal(server.call(*words(STATS + "SLOTSRANGE 0 1")), Error("cluster support disabled"))
    queries = (
        "SLOTSRANGE 15494 15496;slotsrange 0 16383;ORDERBY key-count;ORDERBY KEY-COUNT ASC LIMIT 2;x y;SLOTSRANGE 1;"
        "ORDERBY key-count LIMIT 3 DESC;SLOTSRANGE 2 1;SLOTSRANGE x 1;SLOTSRANGE 1 16384;SLOTSRANGE 1 2 3;ORDERBY x;"
        "ORDERBY cpu-usec;ORDERBY key-count LIMIT 0;ORDERBY key-count LIMIT;ORDERBY key-count ASC ASC;"
        "ORDERBY key-count LIMIT 1 LIMIT 1;ORDERBY key-count x;ORDERBY network-bytes-in;ORDERBY network-bytes-out"
    )
    commands = ["SET a 1", "SET {a}b 22", "RPUSH b x y", "GET a", "LRANGE b 0 -1", "PING"]
    commands += [STATS + query for query in queries.split(";")]
    with Deployment(True) as nodes, redis_cluster() as redis:
        client = nodes.connect(nodes.leader)
        for metrics in ("no", "net", "x"):
            for command in (f"CONFIG SET cluster-slot-stats-enabled {metrics}", "CONFIG RESETSTAT", *commands):
                equal(client.call(*words(command)), redis.call(*words(command)), command)

        nodes.configure("cluster-slot-stats-enabled", "yes")
        nodes.front.call("EVAL", "for i = 1, 100000 do end return redis.call('GET', KEYS[1])", 1, "b{a}")
        for metric in (b"cpu-usec", b"memory-bytes"):
            [[slot, values]] = client.call(*words(STATS + "ORDERBY"), metric, "LIMIT", 1)
            check(slot == slot_of("a") and values[values.index(metric) + 1] > 0, (slot, values))
        # A follower reports the keys of its replica.
        nodes.cluster.wait_until_equal()
        equal(nodes.front.call(*words(STATS + "ORDERBY key-count LIMIT 1"))[0][1][:2], [b"key-count", 2])
        equal(nodes.front.call(*NO_CLUSTER), 1)


@scenario(only_marline=True)
def slot_statistics_count_spread_keys():
    with Cluster() as cluster:
        fill(cluster.nodes[0])
        move(cluster.nodes[0], "SPREAD", PREFIX)
        expected = collections.Counter(slot_of(key.decode()) for key in KEYS)

        def counts():
            total = collections.Counter()
            for node in {node for shard, node in cluster.leaders().items() if shard != "meta"}:
                for slot, [_, keys] in node.call(*words(STATS + "SLOTSRANGE 0 16383")):
                    total[slot] += keys
            return total

        eventually(lambda: counts() == expected, "the counts are wrong")


def cluster_scan(client, *options):
    cursor, keys = None, []
    while cursor != b"0":
        cursor, part = client.call("CLUSTERSCAN", cursor or 0, "COUNT", 5000, *options)
        keys += part
    return sorted(key.decode() for key in keys)


@scenario(only_marline=True)
def each_slot_of_several_shards_is_counted_and_scanned_once(_server):
    keys = [f"k{number}" for number in range(36_000)]
    counts = collections.Counter(map(slot_of, keys))
    with Cluster(shards=3) as cluster, cluster.nodes[0].connect() as client:
        pipeline(client, *(["SET", key, 1] for key in keys))
        everything = words(STATS + "SLOTSRANGE 0 16383")

        def is_complete(ask):
            rows = [row for node in set(cluster.leaders().values()) for row in ask(node)]
            return sorted(rows) == [[slot, [b"key-count", counts[slot]]] for slot in range(16384)]

        def in_transaction(node):
            with node.connect() as connection:
                return transaction(connection, everything)[0]

        # Leaders may still move to their preferred nodes.
        eventually(lambda: is_complete(lambda node: node.call(*everything)), "the counts are wrong")
        eventually(lambda: is_complete(in_transaction), "the counts in a transaction are wrong")
        equal(
            len(client.call(*script("return redis.call(unpack(ARGV))", *words(STATS + "ORDERBY key-count LIMIT 16")))),
            16,
        )

        equal(cluster_scan(client), sorted(keys))
        for slot in (min(counts), slot_of("k1"), slot_of("k2"), max(counts)):
            equal(cluster_scan(client, "SLOT", slot), sorted(key for key in keys if slot_of(key) == slot))
        equal(cluster_scan(client, "MATCH", "k1", "TYPE", "string", "SLOT", slot_of("k1")), ["k1"])
        expect(
            client,
            ("CLUSTERSCAN 0 SLOT 16384", Error("out of range slot")),
            ("CLUSTERSCAN 0 SLOT 1 SLOT 1", Error("only be specified once")),
            ("SCAN 0 SLOT 1", Error("syntax error")),
            (NO_CLUSTER, 1),
            ("ACL SETUSER app on nopass ~app:* +@all -scan", "OK"),
            ("AUTH app x", "OK"),
            ("CLUSTERSCAN 0", Error("NOPERM")),
        )
