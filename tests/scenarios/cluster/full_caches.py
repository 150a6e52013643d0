"""A cache at `maxmemory` whose keys are spread: the coldest keys go, whichever node leads them."""

import itertools
import time

from support import moves
from support.cluster import Cluster
from support.harness import check, equal, scenario
from support.resp import ErrorReply
from support.server import eventually

SESSIONS = [f"session:{number}" for number in range(300)]
VALUE = "x" * 4000
LIMIT_BYTES = 16 << 20
ROUND_KEYS = 50


def info(node, field):
    lines = node.call("INFO").decode().splitlines()
    return int(next(line.partition(":")[2] for line in lines if line.startswith(f"{field}:")))


def churn(cluster, rounds):
    """Writes cold keys and reads all sessions in each round. Returns the new keys and the sessions that were missed."""
    vanished, missed = 0, 0
    with cluster.nodes[0].connect() as client:
        equal(set(client.pipeline([("SET", key, "user", "EX", 9000) for key in SESSIONS])), {"OK"})
        numbers = itertools.count()
        for _ in range(rounds):
            keys = [f"cache:{next(numbers)}" for _ in range(ROUND_KEYS)]
            equal(set(client.pipeline([("SET", key, VALUE, "EX", 3000) for key in keys])), {"OK"})
            vanished += list(client.pipeline([("EXISTS", key) for key in keys])).count(0)
            missed += list(client.pipeline([("GET", key) for key in SESSIONS])).count(None)
            # Idle times are counted in seconds, so the cache must take several to turn over.
            time.sleep(0.08)
    return vanished, missed


def check_hot_keys_stay(nodes, policy):
    with Cluster(["--maxmemory-policy", policy], places=(("127.0.0.1", ()),) * nodes) as cluster:
        moves.move(cluster.nodes[0], "SPREAD", moves.PREFIX, "FORCE")
        limit = LIMIT_BYTES * 3 // nodes
        equal(cluster.nodes[0].call("CONFIG", "SET", "maxmemory", limit), "OK")
        equal(churn(cluster, 150), (0, 0), "vanished and missed keys")
        eventually(lambda: all(info(it, "used_memory_dataset") <= limit for it in cluster.nodes), "a node is too full")
        keys = cluster.nodes[0].call("DBSIZE")
        check(LIMIT_BYTES / 2 < keys * len(VALUE) < LIMIT_BYTES, f"{keys} keys are left")


@scenario(only_marline=True)
def hot_keys_stay_in_a_full_cache_on_three_nodes():
    check_hot_keys_stay(3, "allkeys-lru")


@scenario(only_marline=True)
def hot_keys_stay_in_a_full_cache_on_six_nodes():
    check_hot_keys_stay(6, "volatile-lru")


def with_small_follower(policy):
    """A cluster of one shard, whose last node has a `maxmemory` of its own."""
    cluster = Cluster(["--maxmemory-policy", policy])
    cluster.nodes[2].options += ["--maxmemory", str(LIMIT_BYTES // 4)]
    return cluster


@scenario(only_marline=True)
def the_leader_evicts_for_a_follower_with_less_memory():
    with with_small_follower("allkeys-lfu") as cluster, cluster.nodes[0].connect() as client:
        equal(set(client.pipeline([("SET", key, VALUE) for key in moves.KEYS])), {"OK"})
        cluster.wait_until_caught_up()
        eventually(
            lambda: info(cluster.nodes[2], "used_memory_dataset") <= LIMIT_BYTES // 4, "the follower is too full"
        )
        check(client.call("DBSIZE") > 500, "too many keys were evicted")
        cluster.wait_until_equal()


@scenario(only_marline=True)
def the_leader_rejects_writes_for_a_follower_with_less_memory():
    with with_small_follower("noeviction") as cluster, cluster.nodes[0].connect() as client:
        list(client.pipeline([("SET", key, VALUE) for key in moves.KEYS]))
        eventually(lambda: isinstance(client.call("SET", "more", 1), ErrorReply), "the limit is not enforced")
        check(client.call("SET", "more", 1).startswith("OOM"), "the error is not OOM")
        eventually(lambda: b"is out of memory" in client.call("INFO", "NODES"), "the health does not name the node")
        equal(list(client.pipeline([("FLUSHALL",), ("SET", "more", 1)])), ["OK", "OK"])


def is_rejected(client):
    return str(client.call("SET", "more", 1)).startswith("OOM")


@scenario(only_marline=True)
def a_higher_maxmemory_on_the_leader_ends_the_rejections_for_a_follower():
    with with_small_follower("noeviction") as cluster, cluster.nodes[0].connect() as client:
        list(client.pipeline([("SET", key, VALUE) for key in moves.KEYS]))
        eventually(lambda: is_rejected(client), "the limit is not enforced")
        equal(client.call("CONFIG", "SET", "maxmemory", "1gb"), "OK")
        for number in range(20):
            equal(client.call("SET", number, VALUE), "OK")
            time.sleep(0.05)


@scenario(only_marline=True)
def expiring_keys_that_keep_arriving_do_not_hide_a_full_follower():
    with (
        with_small_follower("volatile-lru") as cluster,
        cluster.nodes[0].connect() as client,
        cluster.nodes[0].connect() as other,
        moves.repeating(lambda number: other.call("SET", f"lock:{number}", 1, "EX", 9000)),
    ):
        list(client.pipeline([("SET", key, VALUE) for key in moves.KEYS]))
        eventually(lambda: is_rejected(client), "the limit is not enforced")


@scenario(only_marline=True)
def a_new_node_with_little_memory_does_not_shrink_the_cache():
    with Cluster(["--maxmemory-policy", "allkeys-lru"], shards=4) as cluster:
        first = cluster.nodes[0]
        equal(first.call("CONFIG", "SET", "maxmemory", 4 * LIMIT_BYTES), "OK")
        moves.fill(first, len(VALUE))
        moves.join(cluster, "--maxmemory", "2mb")
        eventually(
            lambda: any("gets no further replicas" in it.process_log() for it in cluster.nodes),
            "the node is not spared",
        )
        moves.check_keys(first, len(VALUE))
