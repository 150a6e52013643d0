"""Vector search, beside faiss, Redis's vector sets and pgvector. The results are compared with goals.

    queries    CPU time of a query at recall 0.97, and of building the graph
    memory     memory of vectors in hashes, with their index
    filter     recall with a filter that keeps 1 %
    churn      recall after every vector was replaced twice
    scan       CPU time of an exact search, beside faiss's
    json       memory of a tenth of --keys in JSON documents
    real       as queries, with the embeddings of --sentences by all-MiniLM-L6-v2
    restart    ten times --keys vectors of 256 floats: the time from loaded keys to full speed, after kill -9
    election   the same from an election, on three nodes

The first four cases share one graph of --keys vectors, and the last two another.
A ratio is Marline's speed divided by that of the comparison: above 1 is better.
"""

import argparse
import bisect
import contextlib
import functools
import shutil
import statistics
import time
from collections.abc import Callable

from benchmark import Benchmark, goal_row, main
from vector_data import NEIGHBOURS, QUERIES, Matrix, embeddings, nearest, synthetic
from vector_systems import BUILD_SECONDS, TAGS, Faiss, Marline, Pgvector, System, VectorSet, faiss

# isort: split
from support.cluster import Cluster
from support.deployment import info
from support.harness import check, equal
from support.server import PEERS, Server, eventually

RECALL, EFFORT_MAX, SCANS = 0.97, 1000, 20
# Each peer, with the goal for queries.
OTHERS: dict[str, tuple[Callable[[contextlib.ExitStack, Benchmark], System], float]] = {
    "faiss": (Faiss, 1),
    "redis": (VectorSet, 2),
    "pgvector": (Pgvector, 2),
}
LARGE_DIMENSIONS, LARGE_EFFORT = 256, 100
# Queries run at full speed if the median latency of so many is at most so many times the earlier one.
PROBES, SLOWDOWN = 9, 1.5


def recall(found: list[list[int]], truth: list[set[int]]) -> float:
    return statistics.fmean(len(true & set(it)) / NEIGHBOURS for it, true in zip(found, truth, strict=True))


class Tuned:
    """A system with its graph, and the least effort with which it reaches the recall. The last rows are queries."""

    def __init__(self, benchmark: Benchmark, name: str, system: System, rows: Matrix) -> None:
        self.system, self.rows, self.vectors, self.queries = system, rows, rows[:-QUERIES], rows[-QUERIES:]
        self.build_ns = system.build(self.vectors, benchmark.options.construction)
        truth = nearest(self.vectors, self.queries)
        recall_at = functools.cache(lambda effort: recall(system.search(self.queries, effort), truth))
        high = NEIGHBOURS
        while recall_at(high) < RECALL and high < EFFORT_MAX:
            high = min(2 * high, EFFORT_MAX)
        self.effort = bisect.bisect_left(range(high), RECALL, max(NEIGHBOURS, high // 2), key=recall_at)
        self.recall = recall_at(self.effort)
        cells = {
            "system": name,
            "build": f"{self.build_ns / 1e9:.1f} s",
            "candidates": str(self.effort),
            "recall": f"{self.recall:.3f}",
            "query": f"{self.cost()[0]:,.0f} µs",
        }
        benchmark.table_row(f"CPU time with {len(self.vectors):,} vectors of {rows.shape[1]} floats", cells)

    def cost(self) -> list[float]:
        return cost(self.system, lambda: self.system.search(self.queries, self.effort))


def cost(system: System, search: Callable[[], list[list[int]]]) -> list[float]:
    """The CPU microseconds of one of the queries."""
    start, count = system.cpu_ns(), len(search())
    return [(system.cpu_ns() - start) / 1e3 / count]


def speed_row(benchmark: Benchmark, what: str, measured: float, beside: float, unit: str, goal: float) -> None:
    text = f"{measured:,.1f} against {beside:,.1f} {unit}: {beside / measured:.2f} x"
    goal_row(benchmark, what, text, f"{goal:g} x", beside >= goal * measured)


@functools.cache
def shared(benchmark: Benchmark) -> tuple[Marline, Tuned]:
    options = benchmark.options
    check(options.keys >= TAGS * NEIGHBOURS, f"--keys must be at least {TAGS * NEIGHBOURS}")
    marline = Marline(benchmark.shared.enter_context(Server()), options.clients)
    return marline, Tuned(benchmark, "Marline", marline, synthetic(options.keys + QUERIES, options.dimensions))


def compare(benchmark: Benchmark, marline: Marline, own: Tuned, data: str) -> None:
    for name in benchmark.options.beside:
        with contextlib.ExitStack() as stack:
            start, goal = OTHERS[name]
            peer = Tuned(benchmark, name, start(stack, benchmark), own.rows)
            (measured,), (beside,) = benchmark.alternate({it: it.cost for it in (own, peer)}).values()
        what = f"{data}: queries beside {name}, at recall {own.recall:.3f} and {peer.recall:.3f}"
        speed_row(benchmark, what, measured, beside, "µs", goal)
        if name == "faiss":
            speed_row(benchmark, f"{data}: the build beside faiss", own.build_ns / 1e9, peer.build_ns / 1e9, "s", 1)
            (empty,) = cost(marline, functools.partial(marline.search, own.queries, own.effort, "@tag:{none}"))
            cells = {"vectors": data, "Marline without a match": f"{empty:.0f} µs", "faiss": f"{beside:.0f} µs"}
            benchmark.table_row("CPU time of a query that needs no walk, beside faiss's whole query", cells)


def queries(benchmark: Benchmark) -> None:
    compare(benchmark, *shared(benchmark), "synthetic")


def real(benchmark: Benchmark) -> None:
    rows = embeddings(benchmark.options.sentences + QUERIES, PEERS)
    with Server() as server:
        marline = Marline(server, benchmark.options.clients)
        compare(benchmark, marline, Tuned(benchmark, "Marline", marline, rows), "embeddings")


def memory_of(server: Server, vectors: Matrix) -> tuple[float, str]:
    """The resident memory above that of an empty node, divided by the bytes of the vectors; and a text with it."""
    with Server() as empty:
        resident = (server.memory() - empty.memory()) / vectors.nbytes
    counted = int(info(server, "memory")["used_memory_dataset"]) / vectors.nbytes
    return resident, f"{resident:.2f} x resident, {counted:.2f} x in `used_memory_dataset`"


def memory(benchmark: Benchmark) -> None:
    marline, own = shared(benchmark)
    ratio, text = memory_of(marline.server, own.vectors)
    goal_row(benchmark, "memory of hashes, against their vectors", text, "1.4 x", ratio <= 1.4)


def json_memory(benchmark: Benchmark) -> None:
    vectors = synthetic(benchmark.options.keys // 10, benchmark.options.dimensions)
    with Server() as server:
        Marline(server, 1, "JSON").build(vectors, benchmark.options.construction)
        benchmark.table_row("JSON documents", {"memory, against their vectors": memory_of(server, vectors)[1]})


def recall_row(benchmark: Benchmark, what: str, among: str, step: int, goal: float) -> None:
    marline, own = shared(benchmark)
    search = functools.partial(marline.search, own.queries, own.effort, among)
    found = recall(search(), nearest(own.vectors, own.queries, step))
    goal_row(benchmark, f"recall {what}", f"{found:.3f}, {cost(marline, search)[0]:,.0f} µs", str(goal), found >= goal)


def filtered(benchmark: Benchmark) -> None:
    recall_row(benchmark, "with a filter that keeps 1 %", "@tag:{0}", TAGS, RECALL)


def churn(benchmark: Benchmark) -> None:
    marline, own = shared(benchmark)
    for seed in (2, 3):
        own.vectors[:] = synthetic(len(own.vectors), benchmark.options.dimensions, seed)
        # In parts, so that the graph always has most of its nodes.
        for tenths in range(10):
            marline.store(own.vectors, range(tenths, len(own.vectors), 10))
            marline.wait_for_graph()
    recall_row(benchmark, "after every vector was replaced twice", "*", 1, 0.95)


def scan(benchmark: Benchmark) -> None:
    options = benchmark.options
    vectors, some = synthetic(options.keys, options.dimensions), synthetic(SCANS, options.dimensions, 2)
    flat = faiss.IndexFlatIP(options.dimensions)
    flat.add(vectors)
    with Server() as server:
        marline = Marline(server, 1)
        marline.store(vectors)
        marline.create(options.dimensions, "FLAT")
        check(recall(marline.search(some, 0), nearest(vectors, some)) > 0.99, "the scan is not exact")
        loads = {
            "Marline": lambda: cost(marline, lambda: marline.search(some, 0)),
            "faiss": lambda: cost(Faiss(), lambda: [flat.search(it[None], NEIGHBOURS)[1] for it in some]),
        }
        (measured,), (beside,) = benchmark.alternate(loads).values()
    speed_row(benchmark, "an exact scan beside faiss", measured / 1000, beside / 1000, "ms", 0.9)


@functools.cache
def probes() -> Matrix:
    return synthetic(PROBES, LARGE_DIMENSIONS, 2)


def latency(server: Server) -> float:
    """The median seconds of some queries."""
    times = []
    for query in probes():
        start = time.monotonic()
        equal(len(Marline(server, 1).search([query], LARGE_EFFORT)[0]), NEIGHBOURS)
        times.append(time.monotonic() - start)
    return statistics.median(times)


def full_speed_row(benchmark: Benchmark, what: str, server: Server, before: float, goal: float) -> None:
    start = time.monotonic()
    Marline(server, 1).wait_for_scan()
    eventually(lambda: latency(server) <= SLOWDOWN * before, "queries stay slow", BUILD_SECONDS, 0.2)
    seconds = time.monotonic() - start
    what = f"{10 * benchmark.options.keys:,} vectors: queries of {1000 * before:.1f} ms {what}"
    goal_row(benchmark, what, f"{seconds:.1f} s", f"{goal} s", seconds <= goal)


@functools.cache
def large(benchmark: Benchmark) -> tuple[Server, Matrix, float]:
    """A killed node whose graph is in its file, its vectors, and the latency of its queries."""
    vectors = synthetic(10 * benchmark.options.keys, LARGE_DIMENSIONS)
    server = benchmark.shared.enter_context(Server(options=["--sync", "1s"], data="data"))
    seconds = Marline(server, 1).build(vectors, benchmark.options.construction) / 1e9
    Marline(server, 1).wait_for_graph("marline_search_graphs_unsaved")
    size = sum(it.stat().st_size for it in server.home.glob("data/graph-*"))
    print(f"  the build took {seconds:.0f} s of CPU time; its file has {size / 1e6:.0f} MB", flush=True)
    before = latency(server)
    server.kill()
    return server, vectors, before


def restart(benchmark: Benchmark) -> None:
    server, _, before = large(benchmark)
    server.start_seconds = BUILD_SECONDS
    server.start()
    full_speed_row(benchmark, "after the keys are loaded", server, before, 20)
    server.kill()


def election(benchmark: Benchmark) -> None:
    source, vectors, _ = large(benchmark)
    with Cluster(["--sync", "1s"]) as cluster:
        marline = Marline(cluster.leader_of("0"), 1)
        marline.store(vectors)
        marline.create_graph(LARGE_DIMENSIONS, benchmark.options.construction)
        cluster.wait_until_caught_up()
        # The copied file saves three builds.
        for node in cluster.nodes:
            node.terminate()
            for file in source.home.glob("data/graph-*"):
                shutil.copy(file, node.data)
        for node in cluster.nodes:
            node.start_seconds = BUILD_SECONDS
            node.start()
        cluster.wait_until_ready()
        for node in cluster.nodes:
            Marline(node, 1).wait_for_graph()
        leader = cluster.leader_of("0")
        before = latency(leader)
        leader.kill()
        full_speed_row(benchmark, "after an election", cluster.leader_of("0"), before, 1)


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--beside", nargs="*", choices=OTHERS, default=list(OTHERS), help="the peers (all)")
    parser.add_argument("--dimensions", type=int, default=768, help="floats of a synthetic vector (%(default)s)")
    parser.add_argument("--sentences", type=int, default=20_000, help="vectors of the case real (%(default)s)")
    parser.add_argument("--construction", type=int, default=200, help="EF_CONSTRUCTION of all graphs (%(default)s)")
    parser.add_argument("--clients", type=int, default=16, help="connections to Marline and Redis (%(default)s)")
    parser.set_defaults(rounds=3)


if __name__ == "__main__":
    cases = {"queries": queries, "memory": memory, "filter": filtered, "churn": churn, "scan": scan}
    cases |= {"json": json_memory, "real": real, "restart": restart, "election": election}
    main("scripts/bench vectors", __doc__, cases, keys=100_000, programs=(), add_options=add_options)
