"""The case of `scripts/bench growth` that compares the balancer with twemproxy, in front of the same six nodes."""

import contextlib
import functools
import string
import subprocess
import zlib
from collections.abc import Iterator

from benchmark import Benchmark, goal_row, key, load_command, run_load
from growth import VALUE_BYTES, scaled
from growth_busiest import KEYS, LOADS, REPLICAS, Cost, balancing, cost, keys_by_master, spread_cluster
from support.cluster import Cluster
from support.harness import check
from support.server import Connection, eventually, free_port

NODES, LOOPS = 6, 4
TWEMPROXY, UNSHARED, ONE_LOOP, FOUR_LOOPS = "twemproxy", "--one-connection", "the balancer", f"--loops {LOOPS}"
BALANCERS = {UNSHARED: ["--one-connection"], ONE_LOOP: [], FOUR_LOOPS: ["--loops", str(LOOPS)]}
# The most CPU time of the busiest of six nodes, against the leader of one shard whose clients have a connection each.
NODE_GOALS = {("GET", 1): 0.1, ("GET", 16): 0.25, ("SET", 1): 0.6, ("SET", 16): 0.6}
PROXY_GOAL, LOOPS_GOAL, FORWARDED_GOAL, LATENCY_GOAL = 1.0, 0.35, 0.05, 1.1

# A process, and its port for clients.
Proxy = tuple[subprocess.Popen[str], int]


def answers(port: int) -> bool:
    with contextlib.suppress(OSError), Connection(port) as connection:
        return bool(connection.call("PING") == "PONG")
    return False


@contextlib.contextmanager
def twemproxy(cluster: Cluster, ports: list[int]) -> Iterator[Proxy]:
    """It sends a key to the port whose position is the remainder of the key's CRC-32. It sorts servers by name."""
    port, path = free_port(), cluster.nodes[0].home / "nutcracker.yml"
    servers = "".join(f"  - 127.0.0.1:{it}:1 {name}\n" for it, name in zip(ports, string.ascii_lowercase, strict=False))
    settings = f"  listen: 127.0.0.1:{port}\n  redis: true\n  hash: crc32a\n  distribution: modula\n"
    path.write_text(f"marline:\n{settings}  servers:\n{servers}")
    command = ["/usr/sbin/nutcracker", "-c", str(path), "-a", "127.0.0.1", "-s", str(free_port()), "-v", "3"]
    with subprocess.Popen(command, text=True) as process:
        try:
            eventually(lambda: answers(port), "twemproxy does not answer")
            yield process, port
        finally:
            process.terminate()


def measure(
    benchmark: Benchmark, cluster: Cluster, proxies: dict[str, Proxy], keys: str
) -> dict[tuple[str, str, int], Cost]:
    """The costs by proxy, command and pipeline. `keys`: nothing, or @ and a file of the keys."""
    functions = {}
    for command, pipeline in LOADS:
        for name, (process, port) in proxies.items():
            targets = [(f"{port}{keys}", benchmark.options.connections)]
            arguments = benchmark, cluster.nodes, process, targets, command, pipeline
            functions[name, command, pipeline] = functools.partial(cost, *arguments)
    return {load: Cost(*figures) for load, figures in benchmark.alternate(functions).items()}


def latency(benchmark: Benchmark, port: int, get_percent: int) -> list[float]:
    """The median microseconds of a command of one client."""
    seconds, keys = benchmark.options.seconds, scaled(benchmark, KEYS)
    _, _, median_us, *_ = run_load(
        load_command([port], 1, 1, get_percent, keys, VALUE_BYTES, seconds), seconds
    ).values()
    return [median_us]


def ratio_row(benchmark: Benchmark, what: str, ratio: float, goal: float) -> None:
    goal_row(benchmark, what, f"{ratio:.2f}", str(goal), ratio <= goal)


def lone_client(benchmark: Benchmark, shards: str, proxies: dict[str, Proxy]) -> None:
    for command, percent in (("GET", 100), ("SET", 0)):
        functions = {it: functools.partial(latency, benchmark, proxies[it][1], percent) for it in (UNSHARED, ONE_LOOP)}
        (old,), (new,) = benchmark.alternate(functions).values()
        ratio_row(benchmark, f"latency of a lone {command}, {shards}, against {old:.0f} µs", new / old, LATENCY_GOAL)


@contextlib.contextmanager
def balancers(cluster: Cluster) -> Iterator[dict[str, Proxy]]:
    with contextlib.ExitStack() as stack:
        started = {name: stack.enter_context(balancing(cluster, options)) for name, options in BALANCERS.items()}
        yield {name: (it.process, it.port) for name, it in started.items()}


def balancer(benchmark: Benchmark) -> None:
    with spread_cluster(benchmark, REPLICAS) as cluster, balancers(cluster) as proxies:
        one = measure(benchmark, cluster, {it: proxies[it] for it in (UNSHARED, ONE_LOOP)}, "")
        lone_client(benchmark, "one shard", proxies)
    with spread_cluster(benchmark, NODES) as cluster, balancers(cluster) as proxies:
        numbers, path = keys_by_master(benchmark, cluster.nodes[0]), cluster.nodes[0].home / "common-keys"
        by_position = enumerate(numbers.values())
        common = [it for at, own in by_position for it in own if zlib.crc32(key(it).encode()) % NODES == at]
        path.write_text("".join(f"{number}\n" for number in common))
        with twemproxy(cluster, list(numbers)) as peer:
            six = measure(benchmark, cluster, {TWEMPROXY: peer, **proxies}, f"@{path}")
        lone_client(benchmark, "six nodes", proxies)
    for nodes, costs in (("one shard", one), ("six nodes", six)):
        for (name, command, pipeline), it in costs.items():
            cells = {"load": f"{command}, P={pipeline}, {nodes}", "proxy": name, "busiest node": f"{it.node:.2f} µs"}
            cells |= {"proxy, all threads": f"{it.proxy:.2f} µs", "its busiest": f"{it.proxy_thread:.2f} µs"}
            benchmark.table_row("CPU time for a command", cells | {"forwarded": f"{it.forwarded:.0%}"})
    for load in LOADS:
        peer_cost, own, of_loops = (six[name, *load] for name in (TWEMPROXY, ONE_LOOP, FOUR_LOOPS))
        check(peer_cost.forwarded < 0.01, "twemproxy has not sent the keys to their leaders")
        what = f"{load[0]}, P={load[1]}"
        ratio_row(benchmark, f"busiest of six nodes: {what}", own.node / one[UNSHARED, *load].node, NODE_GOALS[load])
        if load[0] == "GET":
            ratio_row(benchmark, f"CPU time against twemproxy: {what}", own.proxy / peer_cost.proxy, PROXY_GOAL)
            ratio_row(benchmark, f"busiest of four loops: {what}", of_loops.proxy_thread / own.proxy_thread, LOOPS_GOAL)
            ratio_row(benchmark, f"forwarded: {what}", own.forwarded, FORWARDED_GOAL)
