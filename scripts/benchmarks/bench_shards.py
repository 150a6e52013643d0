"""Three nodes with 16 shards: commands across shards, beside the same work within one shard.

    across   MSET of 8 keys beside SET, one client; transfers among 100,000 accounts or two, 50 clients; a queue
    caching  latency of GET on its leader with CLIENT TRACKING, beside that without; one client
    within   CPU time of commands that borrow nothing, beside the binary of --earlier; 50 clients, P=16

Every sync is replaced by a sleep of 2 ms. All nodes and redis-benchmark share all cores; clients use the first node.
"""

import argparse
import csv
import functools
import statistics
import time

from bench_applications import sleeping_sync
from benchmark import Benchmark, main
from support.cluster import Cluster
from support.harness import equal, run
from support.resp import Push
from support.server import marline_binary

KEY = "key:__rand_int__"
TRANSFER = "EVAL", "redis.call('DECR', KEYS[1]) return redis.call('INCR', KEYS[2])", "2"
QUEUE = (
    "EVAL",
    "redis.call('LPUSH', KEYS[1], 1) redis.call('RPOPLPUSH', KEYS[1], KEYS[2]) redis.call('LPOP', KEYS[2])",
    "2",
)


def new_cluster(binary: str) -> Cluster:
    cluster = Cluster(places=[("127.0.0.1", ["env", f"LD_PRELOAD={sleeping_sync(2)}"])] * 3, shards=16)
    for node in cluster.nodes:
        node.binary = binary
    return cluster


def measure(cluster: Cluster, clients: int, pipeline: int, requests: int, command: list[str]) -> list[float]:
    """Commands per second, the median and the longest latency in milliseconds, and CPU nanoseconds per command."""
    before = sum(node.cpu_ns() for node in cluster.nodes)
    options = "-p", cluster.ports[0], "-c", clients, "-P", pipeline, "-n", requests, "-r", 100_000, "--csv"
    *_, row = csv.DictReader(run("redis-benchmark", *options, *command, timeout=300).splitlines())
    cpu = (sum(node.cpu_ns() for node in cluster.nodes) - before) / requests
    return [float(row["rps"]), float(row["p50_latency_ms"]), float(row["max_latency_ms"]), cpu]


def across(benchmark: Benchmark) -> None:
    with new_cluster(marline_binary()) as cluster:
        keys = list({cluster.shard_of(f"k{number}"): f"k{number}" for number in range(100)}.values())[:8]
        loads = {
            "MSET of 8 keys, beside SET": (
                1,
                300,
                ["SET", KEY, "1"],
                ["MSET", *(it for key in keys for it in (key, "1"))],
            ),
            "the same, other keys each time": (
                1,
                300,
                ["SET", KEY, "1"],
                ["MSET", *(it for key in keys for it in (f"{{{key}}}{KEY}", "1"))],
            ),
            "transfers among 100,000": (50, 15_000, [*TRANSFER, "{a}" + KEY, "{a}" + KEY], [*TRANSFER, KEY, KEY]),
            "transfers between two keys": (50, 500, [*TRANSFER, "{a}a", "{a}b"], [*TRANSFER, "a", "b"]),
            "a queue of two lists": (50, 500, [*QUEUE, "{c}c", "{c}d"], [*QUEUE, "c", "d"]),
        }
        for name, (clients, requests, *commands) in loads.items():
            functions = [functools.partial(measure, cluster, clients, 1, requests, it) for it in commands]
            one, several = benchmark.alternate(dict(enumerate(functions))).values()
            texts = [f"{it[0]:,.0f}/s, median {it[1]:.1f} ms, longest {it[2]:.0f} ms" for it in (one, several)]
            benchmark.row(name, texts[0], texts[1], f"{several[0] / one[0]:.2f}x, latency {several[1] / one[1]:.2f}x")


def caching(benchmark: Benchmark) -> None:
    def latency(cluster: Cluster, tracking: str) -> list[float]:
        with cluster.leader_of(str(cluster.shard_of("k"))).connect() as client:
            client.call("HELLO", 3)
            equal(client.call("CLIENT", "TRACKING", tracking), "OK")
            times = []
            for _ in range(2000):
                start = time.perf_counter()
                reply = client.call("GET", "k")
                while isinstance(reply, Push):
                    reply = client.read_reply()
                times.append(time.perf_counter() - start)
        return [1e6 * statistics.median(times)]

    with new_cluster(marline_binary()) as cluster:
        functions = {it: functools.partial(latency, cluster, it) for it in ("OFF", "ON")}
        (plain,), (tracked,) = benchmark.alternate(functions).values()
        benchmark.row("GET with a cache", f"{plain:.0f} µs", f"{tracked:.0f} µs", f"latency {tracked / plain:.2f}x")


def within(benchmark: Benchmark) -> None:
    if not benchmark.options.earlier:
        print("  skipped: --earlier names no binary")
        return
    script = ["EVAL", "return redis.call('INCR', KEYS[1])", "1", KEY]
    with new_cluster(benchmark.options.earlier) as earlier, new_cluster(marline_binary()) as cluster:
        for command in (["SET", KEY, "1"], ["GET", KEY], script, ["MGET", *[KEY] * 4], ["DEL", *[KEY] * 4]):
            functions = [functools.partial(measure, it, 50, 16, 160_000, command) for it in (earlier, cluster)]
            old, new = benchmark.alternate(dict(enumerate(functions))).values()
            texts = [f"{it[0]:,.0f}/s, CPU {it[3]:,.0f} ns" for it in (old, new)]
            benchmark.row(command[0], texts[0], texts[1], f"{new[0] / old[0]:.2f}x, CPU {old[3] / new[3]:.2f}x")


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--earlier", metavar="BINARY", help="another release of Marline")


if __name__ == "__main__":
    main(
        "scripts/bench shards",
        __doc__,
        {"across": across, "caching": caching, "within": within},
        peer="beside",
        add_options=add_options,
    )
