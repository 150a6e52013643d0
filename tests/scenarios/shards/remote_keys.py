"""Transactions and scripts across shards that use a little of a key above the size limit of a loan."""

from support.cluster import Cluster
from support.deployment import has_reply, info
from support.harness import check, contains, equal, scenario
from support.server import eventually

# Above the 64 MiB that one shard lends.
LENGTH = 65 << 20


def lent_bytes(cluster):
    return sum(int(info(node, "stats")["marline_loan_bytes"]) for node in cluster.nodes)


@scenario(only_marline=True)
def keys_above_the_limit_of_a_loan_work_in_small_units(_server):
    with Cluster(shards=16) as cluster, cluster.nodes[0].connect() as client:
        equal(client.call("SETRANGE", "a", LENGTH - 1, "x"), LENGTH)
        for number in range(65):
            client.call("RPUSH", "c", *[b"%d" % number + b"." * (64 << 10)] * 16)
        client.call("RPUSH", "c", "last")
        unit = [
            ("MULTI",),
            ("SETRANGE", "a", 3, "y"),
            ("GETRANGE", "a", -1, -1),
            ("RPOPLPUSH", "c", "d"),
            ("LLEN", "c"),
        ]
        equal(list(client.pipeline([*unit, ("EXEC",)]))[-1], [LENGTH, b"x", b"last", 1040])
        script = "return redis.call('RPUSH', 'c', redis.call('GETRANGE', 'a', 3, 3))"
        equal(client.call("EVAL", script, 0), 1041)
        equal(client.call("BRPOP", "b", "c", 0), [b"c", b"y"])
        check(lent_bytes(cluster) < 2000, "a large key was copied")
        whole = [("MULTI",), ("INCR", "b"), ("LPOP", "c"), ("GET", "a"), ("EXEC",)]
        contains(str(list(client.pipeline(whole))[-1]), "64 MiB")
        eventually(lambda: client.call("LLEN", "c") == 1040, "a rejected unit has had an effect")
        equal(client.call("EXISTS", "b"), 0)


def read_until_cached(cache):
    """Reads the key `a` until no new leader empties the cache meanwhile."""

    def is_undisturbed():
        first = reply = cache.call("HGET", "a", 0)
        while reply != b"1":
            reply = cache.read_reply()
        return first == reply and not has_reply(cache, 0.5)

    eventually(is_undisturbed, "the cache is emptied again and again", 30)


@scenario(only_marline=True)
def a_user_and_a_cache_see_a_large_key_as_any_other(_server):
    with Cluster(shards=16) as cluster, cluster.nodes[0].connect() as client, cluster.nodes[1].connect() as cache:
        client.call("HSET", "a", *range(20_000))
        equal(client.call("ACL", "SETUSER", "u", "on", "nopass", "+@all", "%R~a", "~b"), "OK")
        cache.call("HELLO", 3)
        equal(cache.call("CLIENT", "TRACKING", "ON"), "OK")
        read_until_cached(cache)
        script = "redis.call('INCR', 'b') return redis.call(unpack(ARGV))"
        equal(client.call("EVAL", script, 1, "b", "HINCRBY", "a", 0, 1), 2)
        equal(list(cache.read_reply()), [b"invalidate", [b"a"]])
        equal(client.call("AUTH", "u", "any"), "OK")
        contains(str(client.call("EVAL", script, 1, "b", "HDEL", "a", 0)), "ACL failure")
        equal(client.call("EVAL", script, 1, "b", "HGET", "a", 0), b"2")
        check(lent_bytes(cluster) < 2000, "a large key was copied")
