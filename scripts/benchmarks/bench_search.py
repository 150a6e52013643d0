"""JSON documents and search, beside tantivy. The results are compared with goals.

    json           memory of documents of 1 kB; CPU time of JSON.GET and JSON.SET, beside HGET and SET
    change         CPU time and log bytes of a change in a document of 10 MB, beside one of 1 kB
    index          --keys documents: queries beside tantivy; the same with a tenth; latency of GET meanwhile
    instructions   SET and HSET outside of an index, beside a node without one and the binary of --earlier
    shards         a tenth of --keys on three nodes: queries on 16 shards, beside one
    orders         the same: a page after 9,000 rows; SORTBY a text and a tag, beside a number
    unrelated      the same on one shard: a tag query after another prefix is spread, beside one without that spread
    restarts       --keys documents on three nodes: the queries that fail during a rolling restart

A ratio is the measured cost divided by that of the comparison: below 1 is better.
"""

import argparse
import functools
import json
import os
import subprocess
import time
from collections.abc import Callable, Sequence

from bench_applications import Command, send
from bench_instructions import count
from benchmark import CONNECTIONS, Benchmark, fill, goal_row, key, load_command, load_result, main
from callgrind import under_callgrind
from growth import new_cluster
from search_corpus import CREATE, QUERIES, SELECTIVE, Query, Tantivy, check_equivalent, documents, result_of, tantivy

# isort: split
from support.balancer import balanced_cluster
from support.cluster import Cluster
from support.deployment import info
from support.harness import check, equal, run
from support.moves import move, repeating
from support.resp import ErrorReply, encode
from support.server import Server, eventually, marline_binary

PIPELINE, HOT_KEYS, CHANGES, KEYS_MIN = 16, 1000, 1000, 2000
GETS_PER_SECOND, VALUE_BYTES, QUERY_CLIENTS = 10_000, 32, 4
BUILD_SECONDS = 300
# A node is idle if it uses less than this part of a core for so long.
IDLE_LOAD, IDLE_SECONDS = 0.1, 0.3
# Growth counts as linear if ten times the documents cost at most so many times more.
LINEAR = 12
RANDOM = "__rand_int__"
RECORD = {f"field_{number:02}": f"value {number} ".ljust(62, "v") if number % 2 else 1e6 + 0.25 for number in range(20)}


def minified(value: object) -> str:
    return json.dumps(value, separators=(",", ":"))


def order(items: int) -> str:
    """A nested document with 100 bytes for each item."""
    item = {"name": "n" * 21, "price": 19.99, "available": True, "tags": ["red", "large"]}
    return minified({"items": [{"id": 1_000_000 + number, **item} for number in range(items)]})


def ratio_row(benchmark: Benchmark, what: str, measured: float, beside: float, unit: str, goal: float) -> None:
    text = f"{measured:,.0f} against {beside:,.0f} {unit}: {measured / beside:.3f} x"
    goal_row(benchmark, what, text, f"{goal:g} x", measured <= goal * beside)


def dataset_bytes(server: Server) -> int:
    return int(info(server, "memory")["used_memory_dataset"])


def compare_commands(benchmark: Benchmark, server: Server, what: str, goal: float, *commands: Sequence[str]) -> None:
    """Adds a row with the CPU time of the first command against the second."""
    loads = [benchmark.redis_benchmark({"": server}, it, PIPELINE, "-r", str(HOT_KEYS)) for it in commands]
    (_, measured), (_, beside) = benchmark.alternate({it: functools.partial(it, server) for it in loads}).values()
    ratio_row(benchmark, f"CPU time of {what}", measured, beside, "ns", goal)


def json_commands(benchmark: Benchmark) -> None:
    keys, name = max(HOT_KEYS, benchmark.options.keys // 10), f"key:{RANDOM}"
    pairs = [str(it) for pair in RECORD.items() for it in pair]
    for shape, text, path in (("flat", minified(RECORD), "$.field_11"), ("nested", order(10), "$.items[5].name")):
        with Server() as server:
            before = dataset_bytes(server)
            send(server, [("JSON.SET", key(number), "$", text) for number in range(keys)])
            size = (dataset_bytes(server) - before) / keys
            ratio_row(benchmark, f"memory of a {shape} document, against its text", size, len(text), "bytes", 1.2)
            send(server, [("HSET", f"h{key(number)}", *pairs) for number in range(HOT_KEYS)])
            equal(len(json.loads(server.call("JSON.GET", key(0), path))), 1, f"values at {path}")
            reads = ("JSON.GET", name, path), ("HGET", f"h{name}", "field_11")
            compare_commands(benchmark, server, f"`JSON.GET {path}`, against `HGET`", 1.5, *reads)
            writes = ("JSON.SET", name, "$", text), ("SET", f"s{name}", text)
            compare_commands(benchmark, server, f"`JSON.SET` of a {shape} document, against `SET`", 3, *writes)


def change(benchmark: Benchmark) -> None:
    def log_bytes() -> int:
        eventually(lambda: info(server)["marline_log_queued_bytes"] == "0", "the log is not written")
        return int(info(server)["marline_log_bytes"])

    what, commands, logged = "a change in 10 MB, against 1 kB", [], []
    with Server(options=["--sync", "1s"], data="data") as server:
        for name, items in (("large", 100_000), ("small", 10)):
            equal(server.call("JSON.SET", name, "$", order(items)), "OK")
            command, before = ("JSON.SET", name, f"$.items[{items // 2}].name"), log_bytes()
            for number in range(CHANGES):
                equal(server.call(*command, f'"{number:012}"'), "OK")
            logged.append((log_bytes() - before) / CHANGES)
            commands.append((*command, f'"{RANDOM}"'))
        compare_commands(benchmark, server, what, 3, *commands)
    ratio_row(benchmark, f"log of {what}", logged[0], logged[1], "bytes", 3)


def store(server: Server, keys: int) -> None:
    send(server, [("JSON.SET", f"doc:{number}", "$", text) for number, text in enumerate(documents(keys))])


def create_index(server: Server, keys: int) -> None:
    """Returns when a query finds all documents."""
    equal(server.call(*CREATE.split()), "OK")
    query = "FT.SEARCH", "index", "*", "LIMIT", 0, 0, "TIMEOUT", 1000 * BUILD_SECONDS
    equal(server.call(*query, timeout=BUILD_SECONDS), [keys])


def wait_for_merges(server: Server) -> None:
    def is_idle() -> bool:
        before = server.cpu_ns()
        time.sleep(IDLE_SECONDS)
        return bool(server.cpu_ns() - before < IDLE_LOAD * IDLE_SECONDS * 1e9)

    eventually(is_idle, "the node stays busy", BUILD_SECONDS)


def build(server: Server, keys: int) -> tuple[float, float, float]:
    """Stores documents and indexes them. Returns the seconds, CPU milliseconds and resident kB of the second step."""
    store(server, keys)
    start, cpu, memory = time.monotonic(), server.cpu_ns(), server.memory()
    create_index(server, keys)
    wait_for_merges(server)
    return time.monotonic() - start - IDLE_SECONDS, (server.cpu_ns() - cpu) / 1e6, (server.memory() - memory) / 1e3


def cost(
    benchmark: Benchmark, queries: list[Query], search: Callable[[Query], object], cpu_ns: Callable[[], int]
) -> list[float]:
    """Repeats all queries for --seconds. Returns the mean CPU time and latency of one, in microseconds."""
    start, cpu, done = time.monotonic(), cpu_ns(), 0
    while not done or time.monotonic() - start < benchmark.options.seconds:
        done += len([search(query) for query in queries])
    return [(cpu_ns() - cpu) / 1e3 / done, (time.monotonic() - start) * 1e6 / done]


def cost_on(benchmark: Benchmark, queries: list[Query], nodes: Sequence[Server]) -> list[float]:
    """As `cost`, for a client of the first node, with the CPU time of all nodes."""
    with nodes[0].connect() as client:
        return cost(
            benchmark, queries, lambda it: result_of(client.call(*it.command())), lambda: sum(map(Server.cpu_ns, nodes))
        )


def beside_tantivy(benchmark: Benchmark, server: Server, build_ms: float) -> None:
    keys, start = benchmark.options.keys, time.process_time()
    peer = Tantivy(documents(keys))
    title = f"CPU time with {keys:,} documents, beside {tantivy.__version__}"
    benchmark.tables[title] = rows = [
        ["what", "Marline", "tantivy", "tantivy without a total"],
        ["the build", f"{build_ms / 1000:.1f} s", f"{time.process_time() - start:.1f} s", "-"],
    ]
    for kind, queries in QUERIES.items():
        for query in queries:
            check_equivalent(query, result_of(server.call(*query.command())), peer.search(query))
        loads = [functools.partial(cost_on, benchmark, queries, [server])]
        for search in (peer.search, functools.partial(peer.search, counts=False)):
            loads.append(functools.partial(cost, benchmark, queries, search, time.process_time_ns))
        times = [cpu for cpu, _ in benchmark.alternate(dict(enumerate(loads))).values()]
        rows.append([kind, *(f"{it:,.0f} µs" for it in times)])
        ratio_row(benchmark, f"CPU time against tantivy: {kind}", times[0], times[1], "µs", 1.5)


def latency(benchmark: Benchmark, server: Server, build_seconds: float) -> None:
    def during(what: str, seconds: float, work: Callable[[], None] = lambda: None) -> None:
        """Measures until the work is done and the seconds have passed."""
        command = load_command([server.port], CONNECTIONS, 1, 100, HOT_KEYS, VALUE_BYTES, 3600, GETS_PER_SECOND)
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as load:
            try:
                time.sleep(0.1)
                end = time.monotonic() + seconds
                work()
                time.sleep(max(0, end - time.monotonic()))
            finally:
                load.terminate()
            result = load_result(load, 0)
        text = f"{result['p99_us'] / 1000:.1f} ms; the longest {result['max_us'] / 1000:.0f} ms"
        goal_row(benchmark, f"p99 of `GET` {what}", text, "5 ms", result["p99_us"] <= 5000)

    seconds = 3 * benchmark.options.rounds * benchmark.options.seconds
    commands = [query.command() for queries in QUERIES.values() for query in queries]
    fill(server, HOT_KEYS)
    during("without other work", seconds)
    with repeating(*[lambda _: send(server, commands)] * QUERY_CLIENTS):
        during(f"during the queries of {QUERY_CLIENTS} clients", seconds)
    equal(server.call("FT.DROPINDEX", "index"), "OK")
    during("while the index is built", build_seconds, lambda: create_index(server, benchmark.options.keys))


def tenth(benchmark: Benchmark) -> int:
    check(benchmark.options.keys >= KEYS_MIN, f"--keys must be at least {KEYS_MIN}, or ten times that with --quick")
    return int(benchmark.options.keys) // 10


def index(benchmark: Benchmark) -> None:
    with Server() as server, Server() as small:
        _, small_cpu, small_memory = build(small, tenth(benchmark))
        seconds, cpu, memory = build(server, benchmark.options.keys)
        beside_tantivy(benchmark, server, cpu)
        what = "ten times the documents"
        ratio_row(benchmark, f"{what}: memory of the index", memory, small_memory, "kB", LINEAR)
        ratio_row(benchmark, f"{what}: CPU time of the build", cpu, small_cpu, "ms", LINEAR)
        loads = {it: functools.partial(cost_on, benchmark, QUERIES[SELECTIVE], [it]) for it in (server, small)}
        (measured, _), (beside, _) = benchmark.alternate(loads).values()
        ratio_row(benchmark, f"{what}: CPU time of {SELECTIVE}", measured, beside, "µs", 2)
        latency(benchmark, server, seconds)


def write_instructions(binary: str | None, is_durable: bool, setup: Sequence[Command] = ()) -> dict[str, float]:
    """The instructions of a SET and an HSET that change existing keys."""
    server, counts = Server(binary, data="data" if is_durable else None), {}
    with under_callgrind([server]) as (counter,), server.connect() as client:
        send(server, setup)
        for verb, *field in (("SET",), ("HSET", "field")):
            requests = [
                b"".join(encode((verb, verb + key(it), *field, letter * VALUE_BYTES)) for it in range(PIPELINE))
                for letter in "ab" * 15
            ]
            counts[verb] = count(counter, client, requests, PIPELINE) / PIPELINE
    return counts


def instructions(benchmark: Benchmark) -> None:
    setup = ["FT.CREATE index PREFIX 1 doc: SCHEMA field TEXT", "HSET doc:1 field word", "FT.SEARCH index word"]
    for place, is_durable in (("in memory", False), ("on disk", True)):
        plain = write_instructions(None, is_durable)
        indexed = write_instructions(None, is_durable, [it.split() for it in setup])
        pairs = {"an index of another prefix, against none": (indexed, plain)}
        if benchmark.options.earlier:
            earlier = write_instructions(benchmark.options.earlier, is_durable)
            pairs["no index, against the earlier binary"] = plain, earlier
        for what, (measured, beside) in pairs.items():
            for verb in measured:
                ratio_row(
                    benchmark, f"`{verb}` {place} with {what}", measured[verb], beside[verb], "instructions", 1.01
                )


def prepare(cluster: Cluster, keys: int) -> None:
    """Stores and indexes documents. The leader of shard 0 becomes the first node."""
    store(cluster.nodes[0], keys)
    create_index(cluster.nodes[0], keys)
    for node in cluster.nodes:
        wait_for_merges(node)
    leader = cluster.leader_of("0")
    cluster.nodes.remove(leader)
    cluster.nodes.insert(0, leader)


def unrelated(benchmark: Benchmark) -> None:
    with new_cluster() as one, new_cluster() as spread:
        move(spread.nodes[0], "SPREAD", "cache:", "FORCE")
        for cluster in (one, spread):
            prepare(cluster, tenth(benchmark))
        loads = {it: functools.partial(cost_on, benchmark, QUERIES[SELECTIVE], it.nodes) for it in (spread, one)}
        (measured, _), (beside, _) = benchmark.alternate(loads).values()
        ratio_row(benchmark, f"after an unrelated spread: {SELECTIVE}", measured, beside, "µs", 1.3)


def shards(benchmark: Benchmark) -> None:
    keys = tenth(benchmark)
    with new_cluster() as one, new_cluster(shards=16) as many:
        for cluster in (one, many):
            prepare(cluster, keys)
        for kind, queries in QUERIES.items():
            for query in queries:
                check_equivalent(query, *(result_of(it.nodes[0].call(*query.command())) for it in (many, one)))
            loads = {it: functools.partial(cost_on, benchmark, queries, it.nodes) for it in (many, one)}
            cells = {"query": kind}
            for name, new, old in zip(("CPU time", "latency"), *benchmark.alternate(loads).values(), strict=True):
                cells[name] = f"{new:,.0f} against {old:,.0f} µs: {new / old:.2f} x"
                if (kind, name) == (SELECTIVE, "CPU time"):
                    ratio_row(benchmark, f"16 shards against one: {kind}", new, old, "µs", 6)
            benchmark.table_row(f"16 shards against one, {keys:,} documents on three nodes", cells)


def command_cost(benchmark: Benchmark, command: Command, nodes: Sequence[Server]) -> list[float]:
    """The CPU time of all nodes for a command, and its latency."""
    with nodes[0].connect() as client:
        query = Query("", "")
        return cost(benchmark, [query], lambda _: client.call(*command), lambda: sum(map(Server.cpu_ns, nodes)))


def orders(benchmark: Benchmark) -> None:
    keys = tenth(benchmark)
    create = "FT.CREATE orders PREFIX 1 o: SCHEMA n NUMERIC SORTABLE t TEXT SORTABLE g TAG SORTABLE"
    fields = (("n", it * 7919 % keys, "t", f"Title {it * 7919 % keys}", "g", f"g{it % 20}") for it in range(keys))
    writes: list[Command] = [("HSET", f"o:{number}", *it) for number, it in enumerate(fields)]

    def compare(what: str, goal: float, *runs: tuple[Command, Sequence[Server]]) -> None:
        loads = {at: functools.partial(command_cost, benchmark, *it) for at, it in enumerate(runs)}
        (measured, _), (beside, _) = benchmark.alternate(loads).values()
        ratio_row(benchmark, what, measured, beside, "µs", goal)

    with new_cluster() as one, new_cluster(shards=16) as many:
        for cluster in (one, many):
            send(cluster.nodes[0], [*writes, create.split(), ("FT.SEARCH", "orders", "*", "TIMEOUT", 0)])
            for node in cluster.nodes:
                wait_for_merges(node)
        page = ("FT.SEARCH", "orders", "*", "SORTBY", "n", "LIMIT", min(9000, keys // 2), 10)
        equal(many.nodes[0].call(*page), one.nodes[0].call(*page))
        compare("a late page on 16 shards, against one", 5, (page, many.nodes), (page, one.nodes))
        for kind, field in (("text", "t"), ("tag", "g")):
            runs = ((("FT.SEARCH", "orders", "*", "SORTBY", it), one.nodes) for it in (field, "n"))
            compare(f"`SORTBY` a {kind}, against a number", 3, *runs)


def restarts(benchmark: Benchmark) -> None:
    keys, query = benchmark.options.keys, QUERIES[SELECTIVE][0].command()
    with balanced_cluster() as (cluster, balancer), balancer.connect(BUILD_SECONDS) as client:
        prepare(cluster, keys)
        expected, replies, latencies = client.call(*query), [], []

        def search(_: int) -> None:
            start = time.monotonic()
            replies.append(client.call(*query))
            latencies.append(time.monotonic() - start)

        start = time.monotonic()
        with repeating(search):
            for node in cluster.nodes:
                node.terminate()
                node.launch()
                run(marline_binary(), "cli", "-h", node.address, "--cluster", "--wait", BUILD_SECONDS, timeout=600)
        failed = sum(isinstance(it, ErrorReply) for it in replies)
        equal(replies.count(expected), len(replies) - failed, "right replies")
        text = f"{failed:,} of {len(replies):,} in {time.monotonic() - start:.0f} s; the longest {max(latencies):.2f} s"
        goal_row(benchmark, f"failed queries in a rolling restart, {keys:,} documents", text, "none", not failed)


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--earlier", type=os.path.abspath, metavar="BINARY", help="another release of Marline")
    parser.set_defaults(rounds=3, seconds=0.5)


if __name__ == "__main__":
    cases = {"json": json_commands, "change": change, "index": index, "instructions": instructions, "shards": shards}
    cases |= {"orders": orders, "unrelated": unrelated, "restarts": restarts}
    main("scripts/bench search", __doc__, cases, keys=1_000_000, programs=(), add_options=add_options)
