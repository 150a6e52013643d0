"""The case of `scripts/bench growth` that measures the CPU time of the busiest thread, beside Valkey Cluster.

Two cores cannot show the rate of twelve nodes. But a cluster is saturated when the busiest thread of its nodes and its
balancer is, so the CPU time of that thread for a command of the whole cluster stands for it.
"""

import binascii
import bisect
import collections
import contextlib
import functools
import pathlib
import subprocess
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from bench_applications import sleeping_sync
from benchmark import Benchmark, goal_row, key, load_command, load_result, running
from growth import VALUE_BYTES, fill, move, new_cluster, scaled
from support.balancer import Balancer
from support.cluster import Cluster
from support.deployment import info
from support.harness import equal
from support.server import REDIS, VALKEY, Server, eventually, free_port

KEYS, REPLICAS, SLOTS = 100_000, 3, 16384
GET_PERCENT = {"GET": 100, "SET": 0}
# Commands and pipelines. The writes come first, so that the reads find keys.
LOADS = [(command, pipeline) for command in ("SET", "GET") for pipeline in (1, 16)]
CLUSTER_CLIENT, BALANCER, VALKEY_CLUSTER = "a cluster client", "the balancer", "Valkey Cluster"
# The most CPU time of the busiest thread with six nodes, against one shard.
GOALS = {(CLUSTER_CLIENT, "GET"): 0.25, (CLUSTER_CLIENT, "SET"): 0.55, (BALANCER, "GET"): 0.4, (BALANCER, "SET"): 0.7}
# The same of twelve nodes, against six.
DOUBLING_GOAL = 0.6

# The entrances of a load for load.c, each with its connections.
Targets = list[tuple[str, int]]
# CPU microseconds of the busiest thread by entrance, number of nodes, command and pipeline.
Costs = dict[tuple[str, int, str, int], float]


class Cost(NamedTuple):
    """CPU microseconds for a command: of the busiest thread of all nodes, of the proxy, and of its busiest thread.
    `forwarded` is the share of the commands that a node has sent to another one."""

    node: float
    proxy: float
    proxy_thread: float
    forwarded: float


def keys_by_master(benchmark: Benchmark, node: Server) -> dict[int, list[int]]:
    """The numbers of the keys, by the port of their master."""
    ranges = sorted((row[0], row[2][1]) for row in node.call("CLUSTER", "SLOTS"))
    firsts, numbers = [first for first, _ in ranges], collections.defaultdict(list)
    for number in range(scaled(benchmark, KEYS)):
        slot = binascii.crc_hqx(key(number).encode(), 0) % SLOTS
        numbers[ranges[bisect.bisect(firsts, slot) - 1][1]].append(number)
    return numbers


def masters(benchmark: Benchmark, node: Server) -> Targets:
    """Each master with a file of its keys. Its share of the connections is that of the keys."""
    keys, connections = scaled(benchmark, KEYS), benchmark.options.connections
    targets = []
    for port, own in keys_by_master(benchmark, node).items():
        path = node.home / f"keys-{port}"
        path.write_text("".join(f"{number}\n" for number in own))
        targets.append((f"{port}@{path}", max(1, round(connections * len(own) / keys))))
    return targets


def thread_ns(pids: Sequence[int]) -> collections.Counter[str]:
    """The CPU nanoseconds of the threads of these processes, by id."""
    times: collections.Counter[str] = collections.Counter()
    for pid in pids:
        for task in pathlib.Path(f"/proc/{pid}/task").iterdir():
            with contextlib.suppress(FileNotFoundError, ProcessLookupError):
                times[task.name] = int((task / "schedstat").read_text().split()[0])
    return times


def forwarded(nodes: Sequence[Server]) -> int:
    return sum(int(info(it, "stats").get("marline_forwarded_commands", 0)) for it in nodes)


def cost(
    benchmark: Benchmark,
    nodes: Sequence[Server],
    proxy: subprocess.Popen[str] | None,
    targets: Targets,
    command: str,
    pipeline: int,
) -> Cost:
    seconds, keys = benchmark.options.seconds, scaled(benchmark, KEYS)
    groups = [it.process.pid for it in nodes if it.process], [proxy.pid] if proxy else []
    forwarded_before, before = forwarded(nodes), [thread_ns(it) for it in groups]
    with contextlib.ExitStack() as stack:
        loads = []
        for target, connections in targets:
            words = load_command([target], connections, pipeline, GET_PERCENT[command], keys, VALUE_BYTES, seconds)
            loads.append(stack.enter_context(subprocess.Popen(words, stdout=subprocess.PIPE, text=True)))
        commands = sum(load_result(it, seconds)["commands"] for it in loads)
    used = [(thread_ns(it) - old).values() for it, old in zip(groups, before, strict=True)]
    of_nodes, of_proxy = ([ns / commands / 1000 for ns in it] for it in used)
    return Cost(
        max(of_nodes), sum(of_proxy), max(of_proxy, default=0), (forwarded(nodes) - forwarded_before) / commands
    )


def measure(
    benchmark: Benchmark, entrance: str, nodes: Sequence[Server], targets: Targets, proxy: Balancer | None = None
) -> Costs:
    process = proxy.process if proxy else None
    functions = {it: functools.partial(cost, benchmark, nodes, process, targets, *it) for it in LOADS}
    costs = {load: Cost(*figures) for load, figures in benchmark.alternate(functions).items()}
    return {(entrance, len(nodes), name, depth): max(it.node, it.proxy_thread) for (name, depth), it in costs.items()}


@contextlib.contextmanager
def spread_cluster(benchmark: Benchmark, count: int) -> Iterator[Cluster]:
    """Three nodes keep their one shard. More are spread."""
    with new_cluster(count, options=["--cluster-masters", "all"]) as cluster:
        first = cluster.nodes[0]
        fill(cluster, scaled(benchmark, KEYS))
        if count > REPLICAS:
            move(first, "SPREAD", "", "FORCE")
            eventually(lambda: len(keys_by_master(benchmark, first)) == count, "a node leads no shard", 120, 0.5)
            eventually(cluster.has_preferred_leaders, "a leader will change", 120, 0.5)
        yield cluster


@contextlib.contextmanager
def balancing(cluster: Cluster, options: Sequence[str]) -> Iterator[Balancer]:
    with Balancer(cluster.nodes, options) as balancer:
        eventually(balancer.knows_leaders, "the balancer does not know the leaders")
        yield balancer


def marline(benchmark: Benchmark, count: int) -> Costs:
    """The balancer grows with the cluster: it has two loops for every three nodes."""
    with spread_cluster(benchmark, count) as cluster:
        costs = measure(benchmark, CLUSTER_CLIENT, cluster.nodes, masters(benchmark, cluster.nodes[0]))
        with balancing(cluster, ["--loops", str(2 * count // REPLICAS)]) as balancer:
            targets = [(str(balancer.port), benchmark.options.connections)]
            return costs | measure(benchmark, BALANCER, cluster.nodes, targets, balancer)


@contextlib.contextmanager
def valkey_cluster(count: int) -> Iterator[list[Server]]:
    """So many processes that sync each write. Every third one is a master, and the next two are its replicas."""
    bus, prefix = [free_port() for _ in range(count)], ["env", f"LD_PRELOAD={sleeping_sync(2)}"]
    options = ["--cluster-enabled", "yes", "--appendonly", "yes", "--appendfsync", "always"]
    options += ["--repl-diskless-sync-delay", "0"]
    nodes = [Server(REDIS, [*options, "--cluster-port", port], prefix=prefix, environment=VALKEY) for port in bus]
    with running(dict(enumerate(nodes))):
        for at in range(0, count, REPLICAS):
            slots = SLOTS * at // count, SLOTS * (at + REPLICAS) // count - 1
            equal(nodes[at].call("CLUSTER", "ADDSLOTSRANGE", *slots), "OK")
        for node in nodes[1:]:
            equal(node.call("CLUSTER", "MEET", "127.0.0.1", nodes[0].port, bus[0]), "OK")
        for at, node in enumerate(nodes):
            if at % REPLICAS:
                follow(node, nodes[at - at % REPLICAS])
        eventually(lambda: all(b"cluster_state:ok" in it.call("CLUSTER", "INFO") for it in nodes), "no cluster", 60)
        yield nodes


def follow(replica: Server, master: Server) -> None:
    name = master.call("CLUSTER", "MYID")
    eventually(lambda: replica.call("CLUSTER", "REPLICATE", name) == "OK", "the master is unknown", 60, 0.2)
    eventually(lambda: b"master_link_status:up" in replica.call("INFO", "REPLICATION"), "no replication", 60, 0.2)


def busiest(benchmark: Benchmark) -> None:
    costs: Costs = {}
    for count in (REPLICAS, 6, 12):
        costs |= marline(benchmark, count)
        with valkey_cluster(count) as nodes:
            costs |= measure(benchmark, VALKEY_CLUSTER, nodes, masters(benchmark, nodes[0]))
    for entrance in (CLUSTER_CLIENT, BALANCER, VALKEY_CLUSTER):
        for command, pipeline in sorted(LOADS):
            one, six, twelve = (costs[entrance, count, command, pipeline] for count in (REPLICAS, 6, 12))
            load = f"{command}, P={pipeline}, {entrance}"
            cells = {"one shard": f"{one:.2f} µs", "six nodes": f"{six:.2f} µs", "twelve": f"{twelve:.2f} µs"}
            ratios = {"six to one": f"{six / one:.2f}", "twelve to six": f"{twelve / six:.2f}"}
            benchmark.table_row("CPU time of the busiest thread", {"load": load} | cells | ratios)
            if goal := GOALS.get((entrance, command)):
                goal_row(benchmark, f"busiest of six: {load}", f"{six / one:.2f}", str(goal), six / one <= goal)
                is_met = twelve / six <= DOUBLING_GOAL
                goal_row(benchmark, f"busiest of twelve: {load}", f"{twelve / six:.2f}", str(DOUBLING_GOAL), is_met)
