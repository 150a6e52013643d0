"""The case of `scripts/bench growth` that measures the CPU time of the busiest node, beside Valkey Cluster.

Two cores cannot show the rate of twelve nodes. But a cluster is saturated when its busiest node is, so the CPU time of
that node for a command of the whole cluster stands for it.
"""

import binascii
import bisect
import collections
import contextlib
import functools
import subprocess
from collections.abc import Iterator, Sequence

from bench_applications import sleeping_sync
from benchmark import Benchmark, goal_row, key, load_command, load_result, running
from growth import VALUE_BYTES, fill, move, new_cluster, scaled
from support.balancer import Balancer
from support.harness import equal
from support.server import REDIS, VALKEY, Server, eventually, free_port

KEYS, REPLICAS, SLOTS = 100_000, 3, 16384
PIPELINES = (1, 16)
GET_PERCENT = {"GET": 100, "SET": 0}
CLUSTER_CLIENT, BALANCER, VALKEY_CLUSTER = "a cluster client", "the balancer", "Valkey Cluster"
# The most CPU time of the busiest of six nodes, against the leader of one shard.
GOALS = {(CLUSTER_CLIENT, "GET"): 0.25, (CLUSTER_CLIENT, "SET"): 0.55, (BALANCER, "GET"): 0.4, (BALANCER, "SET"): 0.7}
# The same of twelve nodes, against six.
DOUBLING_GOAL = 0.6

# The entrances of a load for load.c, each with its connections.
Targets = list[tuple[str, int]]
# CPU microseconds by entrance, number of nodes, command and pipeline.
Costs = dict[tuple[str, int, str, int], float]


def masters(benchmark: Benchmark, node: Server) -> Targets:
    """Each master with a file of its keys. Its share of the connections is that of the keys."""
    keys, connections = scaled(benchmark, KEYS), benchmark.options.connections
    ranges = sorted((row[0], row[2][1]) for row in node.call("CLUSTER", "SLOTS"))
    firsts, numbers = [first for first, _ in ranges], collections.defaultdict(list)
    for number in range(keys):
        slot = binascii.crc_hqx(key(number).encode(), 0) % SLOTS
        numbers[ranges[bisect.bisect(firsts, slot) - 1][1]].append(number)
    targets = []
    for port, own in numbers.items():
        path = node.home / f"keys-{port}"
        path.write_text("".join(f"{number}\n" for number in own))
        targets.append((f"{port}@{path}", max(1, round(connections * len(own) / keys))))
    return targets


def cost(benchmark: Benchmark, nodes: Sequence[Server], targets: Targets, command: str, pipeline: int) -> list[float]:
    """CPU microseconds of the busiest node for each command of a load."""
    seconds, keys = benchmark.options.seconds, scaled(benchmark, KEYS)
    before = [node.cpu_ns() for node in nodes]
    with contextlib.ExitStack() as stack:
        loads = []
        for target, connections in targets:
            words = load_command([target], connections, pipeline, GET_PERCENT[command], keys, VALUE_BYTES, seconds)
            loads.append(stack.enter_context(subprocess.Popen(words, stdout=subprocess.PIPE, text=True)))
        commands = sum(load_result(it, seconds)["commands"] for it in loads)
    return [max(node.cpu_ns() - old for node, old in zip(nodes, before, strict=True)) / commands / 1000]


def measure(benchmark: Benchmark, entrance: str, nodes: Sequence[Server], targets: Targets) -> Costs:
    """The writes come first, so that the reads find keys."""
    loads = [(command, pipeline) for command in ("SET", "GET") for pipeline in PIPELINES]
    functions = {it: functools.partial(cost, benchmark, nodes, targets, *it) for it in loads}
    results = benchmark.alternate(functions)
    return {(entrance, len(nodes), command, depth): results[command, depth][0] for command, depth in loads}


def marline(benchmark: Benchmark, count: int) -> Costs:
    """Three nodes keep their one shard. More are spread."""
    keys = scaled(benchmark, KEYS)
    with new_cluster(count, options=["--cluster-masters", "all"]) as cluster:
        first = cluster.nodes[0]
        fill(cluster, keys)
        if count > REPLICAS:
            move(first, "SPREAD", "", "FORCE")
            eventually(lambda: len(masters(benchmark, first)) == count, "a node leads no shard", 120, 0.5)
            eventually(cluster.has_preferred_leaders, "a leader will change", 120, 0.5)
        costs = measure(benchmark, CLUSTER_CLIENT, cluster.nodes, masters(benchmark, first))
        with Balancer(cluster.nodes) as balancer:
            eventually(balancer.knows_leaders, "the balancer does not know the leaders")
            targets = [(str(balancer.port), benchmark.options.connections)]
            return costs | measure(benchmark, BALANCER, cluster.nodes, targets)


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
        for command in GET_PERCENT:
            for pipeline in PIPELINES:
                one, six, twelve = (costs[entrance, count, command, pipeline] for count in (REPLICAS, 6, 12))
                load = f"{command}, P={pipeline}, {entrance}"
                cells = {"one shard": f"{one:.2f} µs", "six nodes": f"{six:.2f} µs", "twelve": f"{twelve:.2f} µs"}
                ratios = {"six to one": f"{six / one:.2f}", "twelve to six": f"{twelve / six:.2f}"}
                benchmark.table_row("CPU time of the busiest node", {"load": load} | cells | ratios)
                if goal := GOALS.get((entrance, command)):
                    goal_row(benchmark, f"busiest of six: {load}", f"{six / one:.2f}", str(goal), six / one <= goal)
                    is_met = twelve / six <= DOUBLING_GOAL
                    goal_row(benchmark, f"busiest of twelve: {load}", f"{twelve / six:.2f}", str(DOUBLING_GOAL), is_met)
