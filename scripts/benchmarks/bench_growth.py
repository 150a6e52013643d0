"""A cluster grows from three nodes to six, and its cache is spread over them.

    move       memory of the fullest node before and after; the rate of the move; GET on every node meanwhile
    capacity   keys that fit under the same maxmemory
    queues     jobs that BullMQ, Sidekiq and Celery run beside the cache: before, during and after a move
    cpu        CPU time of a SET with 16 shards, beside one shard: of three nodes, and of the busiest of five

These cases print their goals, and take their sizes from --scale:

    misses     misses of a Zipf load at maxmemory with each policy, beside the first of --peers with as many keys
    tag        BullMQ with a {tag} during SPREAD "", RESHARD and GATHER; its longest pause
    large-key  the longest wait for other keys while a key of 1 GB moves; needs 8 GB of memory
    large-tag  the same while a tag with a million keys moves
    pipeline   one connection with 50 scripts, MGET, MSET, DEL or transactions in flight, before and after a spread
    units      CPU time of small transactions and scripts that use a large key, or a command on all keys
    loop       a script that takes jobs from a large sorted set, one by one, and adds them to a list in another shard
    hot-keys   fifty clients that transfer between the same two keys, in one shard and in two
    busiest    CPU time of the busiest thread with six and twelve nodes: a cluster client, the balancer, Valkey Cluster
    balancer   CPU time of the balancer with one loop and four, and of the nodes behind it, beside twemproxy

Every sync is replaced by a sleep of 2 ms. All nodes and their clients share all cores.
"""

import argparse
import concurrent.futures
import functools
import subprocess
import time

import growth_balancer
import growth_busiest
import growth_eviction
import growth_moves
import growth_units
from bench_applications import LIBRARIES, add_peers_option
from benchmark import Benchmark, load_command, load_result, main
from growth import VALUE_BYTES, double, fill, move, new_cluster
from support.cluster import Cluster, Node
from support.deployment import info
from support.harness import equal, run
from support.resp import ErrorReply

MEGA = 1e6
# The time in which a node returns freed memory to the system, and drops the log of the move.
SETTLING_SECONDS = 15


def fullest(cluster: Cluster) -> list[float]:
    """The most megabytes that a node uses, has resident, and has ever had resident."""
    time.sleep(SETTLING_SECONDS)
    sizes = [(int(info(it, "memory")["used_memory"]), it.memory(), it.memory("VmHWM")) for it in cluster.nodes]
    return [max(column) / MEGA for column in zip(*sizes, strict=True)]


def moves(benchmark: Benchmark) -> None:
    for keys in benchmark.options.sizes:
        with new_cluster() as cluster:
            fill(cluster, keys)
            before = fullest(cluster)
            double(cluster)
            gets = load_command(cluster.ports, 60, 1, 100, keys, VALUE_BYTES, 3600, 1000, ["-e"])
            with subprocess.Popen(gets, stdout=subprocess.PIPE, text=True) as load:
                try:
                    seconds = move(cluster.nodes[0], "SPREAD", "key:", "FORCE")
                finally:
                    load.terminate()
                _, _, _, p99_us, _, longest_us, _, errors = load_result(load, 0).values()
            equal(cluster.nodes[0].call("DBSIZE"), keys)
            for name, old, new in zip(("used", "resident", "peak"), before, fullest(cluster), strict=True):
                benchmark.row(f"{keys:,} keys: {name}", f"{old:,.0f} MB", f"{new:,.0f} MB", f"{new / old:.2f}x")
            waits = f"GET: p99 {p99_us / 1000:.0f} ms, longest {longest_us / 1000:.0f} ms, {errors:.0f} errors"
            benchmark.row(f"{keys:,} keys: move", "", f"{keys * (16 + VALUE_BYTES) / seconds / MEGA:.1f} MB/s", waits)


def fill_up(node: Node) -> int:
    """Writes keys until the first one is rejected. Returns how many there are."""
    with node.connect() as connection:
        for first in range(connection.call("DBSIZE"), 10**9, 500):
            sets = [("SET", f"key:{number:012}", "v" * VALUE_BYTES) for number in range(first, first + 500)]
            if any(isinstance(reply, ErrorReply) for reply in list(connection.pipeline(sets))):
                break
        return int(connection.call("DBSIZE"))


def capacity(benchmark: Benchmark) -> None:
    options = ["--maxmemory", "64mb"]
    with new_cluster(options=options) as cluster:
        before = fill_up(cluster.nodes[0])
        double(cluster, options)
        move(cluster.nodes[0], "SPREAD", "key:")
        after = fill_up(cluster.nodes[0])
        benchmark.row("keys under 64 MiB: three nodes, six", f"{before:,}", f"{after:,}", f"{after / before:.2f}x")


def queues(benchmark: Benchmark) -> None:
    with new_cluster() as cluster, concurrent.futures.ThreadPoolExecutor() as pool:
        fill(cluster, benchmark.options.sizes[0])
        leader = cluster.busiest_leader()

        def rates() -> list[float]:
            return [library.measure(leader, 2, keeps_keys=True)[1] for library in LIBRARIES.values()]

        before = rates()
        double(cluster)
        during = pool.submit(rates)
        move(leader, "SPREAD", "key:", "FORCE")
        while not during.done():
            move(leader, "GATHER", "key:")
            move(leader, "SPREAD", "key:", "FORCE")
        time.sleep(SETTLING_SECONDS)
        for phase, figures in (("during", during.result()), ("after", rates())):
            for name, old, new in zip(LIBRARIES, before, figures, strict=True):
                benchmark.row(f"{name}: {phase}", f"{old:,.0f}/s", f"{new:,.0f}/s", f"{new / old:.2f}x")


def set_cost(cluster: Cluster, pipeline: int) -> list[float]:
    """CPU microseconds of a SET that its client sends to the leader of its shard: of all nodes, and of the busiest."""
    port, requests = cluster.busiest_leader().port, 15_000 * min(pipeline, 8)
    options = ["-p", port, "-c", 50, "-P", pipeline, "-n", requests, "-r", 100_000, "-q", "-t", "set"]
    before = [node.cpu_ns() for node in cluster.nodes]
    run("redis-benchmark", *options, *["--cluster"] * (cluster.shards > 1), timeout=300)
    used = [(node.cpu_ns() - old) / requests / 1000 for node, old in zip(cluster.nodes, before, strict=True)]
    return [sum(used), max(used)]


def cpu(benchmark: Benchmark) -> None:
    for nodes, column, name in ((3, 0, "all of three nodes"), (5, 1, "the busiest of five")):
        with new_cluster(nodes) as one, new_cluster(nodes, 16) as many:
            for pipeline in (1, 16):
                functions = {it.shards: functools.partial(set_cost, it, pipeline) for it in (one, many)}
                old, new = (it[column] for it in benchmark.alternate(functions).values())
                benchmark.row(f"{name}, P={pipeline}", f"{old:.1f} µs", f"{new:.1f} µs", f"{new / old:.2f}x")


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--sizes", nargs="+", type=int, default=[2_000_000, 200_000], help="keys (2000000 200000)")
    parser.add_argument("--connections", type=int, default=96, help="of the cases busiest and balancer (96)")
    parser.add_argument("--scale", type=float, default=1, help="factor for the sizes of the cases with goals (1)")
    add_peers_option(parser)
    parser.set_defaults(rounds=3)


if __name__ == "__main__":
    parts = {
        "move": moves,
        "capacity": capacity,
        "queues": queues,
        "cpu": cpu,
        "misses": growth_eviction.zipf_misses,
        "tag": growth_moves.tagged_queue,
        "large-key": growth_moves.large_key,
        "large-tag": growth_moves.large_tag,
        "pipeline": growth_units.pipelines,
        "units": growth_units.small_units,
        "loop": growth_units.dependent_calls,
        "hot-keys": growth_units.hot_keys,
        "busiest": growth_busiest.busiest,
        "balancer": growth_balancer.balancer,
    }
    main("scripts/bench growth", __doc__, parts, peer="before", add_options=add_options)
