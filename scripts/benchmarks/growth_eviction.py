"""The case of `scripts/bench growth` that measures the misses of a full cache, beside one Redis."""

import itertools
import random
import time
from collections.abc import Sequence

from bench_applications import peers
from benchmark import Benchmark, goal_row, key, running
from growth import move, new_cluster, scaled
from support.cluster import Cluster
from support.deployment import info
from support.harness import equal
from support.server import Connection, Server

ORDERS = ("lru", "lfu", "lrm", "random")
POLICIES = [*(f"allkeys-{it}" for it in ORDERS), *(f"volatile-{it}" for it in (*ORDERS, "ttl"))]
CACHED_KEYS, VALUE = 20_000, "v" * 4000
# The load asks for so many times as many keys as fit. Those of the first ranks are in `main`; the others are spread.
KEYS_FACTOR, UNSPREAD_PART, ZIPF_EXPONENT = 10, 0.1, 0.9
# Requests for each key that fits: until the measurement begins, and within it.
WARMING_REQUESTS, MEASURED_REQUESTS = 8, 10
# Idle times are counted in seconds, so a second has at most so many requests for each key that fits.
REQUESTS_PER_SECOND = 1
BATCH, RATIO_MAX = 100, 1.1


def misses(connection: Connection, requests: Sequence[tuple[str, int]]) -> int:
    """Reads keys, and writes the missing ones with their times to live. Returns their number."""
    lengths = connection.pipeline([("STRLEN", name) for name, _ in requests])
    missing = {name: seconds for (name, seconds), length in zip(requests, lengths, strict=True) if length == 0}
    replies = connection.pipeline([("SET", name, VALUE, "EX", seconds) for name, seconds in missing.items()])
    equal(set(replies) - {"OK"}, set())
    return len(missing)


def match_size(redis: Connection, keys: int) -> None:
    """Sets the limit at which Redis holds so many keys."""
    own, memory = redis.call("DBSIZE"), info(redis, "memory")
    limit = int(memory["used_memory"]) + (keys - own) * int(memory["used_memory_dataset"]) // max(own, 1)
    equal(redis.call("CONFIG", "SET", "maxmemory", limit), "OK")


def measure(cluster: Cluster, redis: Server, policy: str, cached: int) -> tuple[list[int], list[int]]:
    """Sends the same load to both. Returns their misses, and the keys that they hold in the end."""
    generator, ranks = random.Random(1), range(KEYS_FACTOR * cached)
    weights = list(itertools.accumulate((rank + 1) ** -ZIPF_EXPONENT for rank in ranks))
    names = [f"hot:{rank}" if rank < UNSPREAD_PART * cached else key(rank) for rank in ranks]
    totals = [0, 0]
    with cluster.nodes[0].connect() as ours, redis.connect() as theirs:
        equal(theirs.call("CONFIG", "SET", "maxmemory", 0), "OK")
        for connection in (ours, theirs):
            equal(set(connection.pipeline([("FLUSHALL",), ("CONFIG", "SET", "maxmemory-policy", policy)])), {"OK"})
        start = time.monotonic()
        for sent in range(0, (WARMING_REQUESTS + MEASURED_REQUESTS) * cached, BATCH):
            time.sleep(max(0, start + sent / cached / REQUESTS_PER_SECOND - time.monotonic()))
            chosen = generator.choices(names, cum_weights=weights, k=BATCH)
            requests = [(name, generator.randrange(3600, 7200)) for name in chosen]
            for nth, connection in enumerate((ours, theirs)):
                totals[nth] += misses(connection, requests) * (sent >= WARMING_REQUESTS * cached)
            if sent >= cached:
                match_size(theirs, ours.call("DBSIZE"))
        return totals, [ours.call("DBSIZE"), theirs.call("DBSIZE")]


def zipf_misses(benchmark: Benchmark) -> None:
    cached = scaled(benchmark, CACHED_KEYS)
    name, redis = next(iter(peers(benchmark).items()))
    with running({name: redis}):
        for nodes in (3, 6):
            with new_cluster(nodes) as cluster:
                move(cluster.nodes[0], "SPREAD", "key:", "FORCE")
                # Buffers take up to a quarter.
                limit = cached * len(VALUE) * 4 // nodes
                equal(cluster.nodes[0].call("CONFIG", "SET", "maxmemory", limit), "OK")
                for policy in POLICIES:
                    (ours, theirs), sizes = measure(cluster, redis, policy, cached)
                    figures = f"{ours / theirs:.2f}x ({ours:,} and {theirs:,}; {sizes[0]:,} and {sizes[1]:,} keys)"
                    what = f"misses of {nodes} nodes against {name}: {policy}"
                    goal_row(benchmark, what, figures, f"at most {RATIO_MAX}x", ours <= RATIO_MAX * theirs)
