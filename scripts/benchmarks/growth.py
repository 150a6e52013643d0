"""What the cases of `scripts/bench growth` share: clusters with syncs of 2 ms, their keys and moves, and the goals."""

import time
from collections.abc import Sequence

from bench_applications import sleeping_sync
from benchmark import Benchmark
from support.cluster import Cluster, Node
from support.harness import equal
from support.server import eventually

VALUE_BYTES, BATCH = 200, 5_000
FILL = "for i = ARGV[1], ARGV[2] do redis.call('SET', string.format('key:%012d', i), ARGV[3]) end"


def new_cluster(nodes: int = 3, shards: int = 1, options: Sequence[str] = ()) -> Cluster:
    return Cluster(options, [("127.0.0.1", ["env", f"LD_PRELOAD={sleeping_sync(2)}"])] * nodes, shards)


def fill(cluster: Cluster, keys: int) -> None:
    for first in range(0, keys, BATCH):
        equal(cluster.nodes[0].call("EVAL", FILL, 0, first, min(first + BATCH, keys) - 1, "v" * VALUE_BYTES), None)


def double(cluster: Cluster, options: Sequence[str] = ()) -> None:
    """Lets three further nodes join."""
    first = cluster.nodes[0]
    for number in (4, 5, 6):
        cluster.nodes.append(Node(number, ["--join", first.address, *options], prefix=first.prefix))
        cluster.nodes[-1].start()
    eventually(lambda: first.call("INFO", "NODES").count(b"used_memory=") == 6, "the nodes do not join", 60)


def move(node: Node, *words: object) -> float:
    """Runs a move. Returns the seconds from its first keys to its end."""
    equal(node.call("CLUSTER", *words), "OK")
    eventually(lambda: b"marline_moves_pending:0" in node.call("CLUSTER", "INFO") or has_begun(node), "no step", 60)
    start = time.monotonic()
    eventually(lambda: b"marline_moves_pending:0" in node.call("CLUSTER", "INFO"), "the move does not end", 3600)
    return time.monotonic() - start


def has_begun(node: Node) -> bool:
    return any(int(it["keys"]) for shard, it in node.shards().items() if shard not in ("0", "meta"))


def scaled(benchmark: Benchmark, size: int) -> int:
    """A number of keys or elements, after --scale and --quick."""
    return max(1, round(size * float(benchmark.options.scale) / (10 if benchmark.options.quick else 1)))
