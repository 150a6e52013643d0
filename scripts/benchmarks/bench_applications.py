"""What job queues, locks and rate limits ask of a server: one node and three nodes beside Redis 8.8 and Valkey 9.1.

    commands   INCR, a script and pops, all on one key; 50 connections, P=1
    queues     jobs that BullMQ, Sidekiq and Celery add, and then run
    latency    GET of another key and of the written key, while 50 connections write one key on the same node
    pauses     latency of SET from 50 connections that pause between their requests: 2,000 a second in all
    cpu        CPU time of LMOVE, and of scripts with one write to a collection of 200,000; in memory, P=16
    waiters    time from a write until it has served one of 1,000 or 3,000 blocked clients; without syncs

In the first four cases, every write is synced before its reply (--sync always, appendfsync always). A preloaded
library replaces each sync of every server by a sleep of --sync-ms, so that the disk of the machine has no influence.
Clients of three nodes connect to the leader, or in marked columns to a follower. The servers share all cores with
the load, except in the case cpu. Each ratio compares Marline with the better peer: above 1, Marline is better.
"""

import argparse
import contextlib
import dataclasses
import functools
import os
import pathlib
import selectors
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Mapping, Sequence

from benchmark import (
    CONNECTIONS,
    SERVER_CORE,
    Benchmark,
    key,
    load_command,
    main,
    redis_benchmark_command,
    run_load,
    run_redis_benchmark,
    running,
)

# isort: split
from support.cluster import Cluster
from support.deployment import info, pipeline
from support.harness import PROGRAMS, check, compile_c, equal, run
from support.programs import APPS, worker
from support.resp import ErrorReply, encode
from support.server import REDIS, Server, eventually

Command = Sequence[object]

PEERS = {"Redis 8.8": "redis-server-8.8/bin/redis-server", "Valkey 9.1": "valkey-server-9.1/bin/valkey-server"}
ONE_NODE, THREE_NODES, FOLLOWER = "one node", "three nodes", "through a follower"
ELEMENTS, ELEMENTS_PER_COMMAND, PIPELINE = 200_000, 1000, 16
GETS_PER_SECOND = 500
# Lengths of a measurement, as multiples of --seconds.
QUEUE_LENGTH, LATENCY_LENGTH = 3, 2
SLEEPING_SYNC = """
#include <time.h>
int fsync(int fd) {
    struct timespec left = {NANOS / 1000000000, NANOS % 1000000000};
    while (nanosleep(&left, &left) != 0) {}
    return 0;
}
int fdatasync(int fd) { return fsync(fd); }
"""


def add_peers_option(parser: argparse.ArgumentParser) -> None:
    installed = [os.path.join(os.environ.get("MARLINE_PEERS", ""), path) for path in PEERS.values()]
    parser.add_argument("--peers", nargs="+", default=installed, metavar="PROGRAM", help=f"({', '.join(PEERS)})")


def add_options(parser: argparse.ArgumentParser) -> None:
    add_peers_option(parser)
    parser.add_argument("--sync-ms", nargs="+", type=float, default=[0.2, 2], metavar="MS", help="syncs take (0.2 2)")
    parser.set_defaults(rounds=3, seconds=0.5)


def peer_programs(options: argparse.Namespace) -> dict[str, str]:
    """The programs of --peers, by the names of their servers."""
    for it in options.peers:
        check(shutil.which(it), f"{it} is missing: run scripts/install peers-redis, or name others with --peers")
    return {next((name for name, path in PEERS.items() if it.endswith(path)), it): it for it in options.peers}


def peers(benchmark: Benchmark, sync: str | None = None, prefix: Sequence[str] = ()) -> dict[str, Server]:
    """Servers that are not started; without `sync`, in memory."""
    options, data = (["--sync", sync], "data") if sync else ([], None)
    programs = peer_programs(benchmark.options).items()
    return {name: Server(REDIS, options, data, prefix, environment={"REDIS_SERVER": it}) for name, it in programs}


@functools.cache
def sleeping_sync(milliseconds: float) -> str:
    """The path of a library that replaces fsync and fdatasync by a sleep."""
    source = pathlib.Path(tempfile.gettempdir(), "sleeping_sync.c")
    source.write_text(SLEEPING_SYNC)
    return str(compile_c(source, "-O2", "-shared", "-fPIC", f"-DNANOS={round(milliseconds * 1e6)}L"))


def sync_prefix(sync_ms: float | None) -> list[str]:
    """The start of the command of a server whose syncs take this long."""
    return ["env", f"LD_PRELOAD={sleeping_sync(sync_ms)}"] if sync_ms else []


@contextlib.contextmanager
def all_servers(benchmark: Benchmark, sync_ms: float | None) -> Iterator[dict[str, Server]]:
    """Starts the peers, one node and three nodes; without `sync_ms`, they do not sync."""
    options, prefix = ["--sync", "always" if sync_ms else "never"], sync_prefix(sync_ms)
    singles = peers(benchmark, "always" if sync_ms else None, prefix)
    singles[ONE_NODE] = Server(options=options, data="data" if sync_ms else None, prefix=prefix)
    with running(singles), with_three_nodes(singles, sync_ms) as servers:
        yield servers


@contextlib.contextmanager
def with_three_nodes(others: Mapping[str, Server], sync_ms: float | None) -> Iterator[dict[str, Server]]:
    """Starts three nodes beside running servers, and checks that all wait for their syncs."""
    options = ["--sync", "always" if sync_ms else "never"]
    with Cluster(options, places=[("127.0.0.1", sync_prefix(sync_ms))] * 3) as cluster:
        leader = cluster.busiest_leader()
        follower = next(node for node in cluster.nodes if node is not leader)
        servers = {**others, THREE_NODES: leader, FOLLOWER: follower}
        for name, server in servers.items():
            start = time.monotonic()
            equal(server.call("SET", "probe", 1), "OK")
            check(1000 * (time.monotonic() - start) >= (sync_ms or 0), f"{name} does not wait for the sync")
        term = leader.shards()["0"]["term"]
        yield servers
        if leader.shards(timeout=60)["0"]["term"] != term:
            print("  WARNING: the three nodes have had an election during the measurement", flush=True)


def add_row(
    benchmark: Benchmark,
    title: str,
    load: str,
    figures: Mapping[str, Sequence[float]],
    describe: Callable[..., str],
    is_time: bool = False,
) -> None:
    """Adds the figures of each server. The ratios compare the first figure, which is a rate or a time."""
    own = (ONE_NODE, THREE_NODES, FOLLOWER)
    speeds = {name: 1 / first if is_time else first for name, (first, *_) in figures.items()}
    best = max(speed for name, speed in speeds.items() if name not in own)
    cells = {"load": load}
    for name, numbers in figures.items():
        cells[name] = describe(*numbers) + (f" (**{speeds[name] / best:.2f}x**)" if name in own else "")
    benchmark.table_row(title, cells)


def send(server: Server, commands: Sequence[Command]) -> None:
    """Sends commands in pipelines; none may fail."""
    with server.connect(120) as connection:
        for first in range(0, len(commands), 500):
            replies = pipeline(connection, *commands[first : first + 500])
            equal([reply for reply in replies if isinstance(reply, ErrorReply)], [], "errors")


def chunks(count: int) -> list[range]:
    return [range(first, min(first + ELEMENTS_PER_COMMAND, count)) for first in range(0, count, ELEMENTS_PER_COMMAND)]


def fill_list(server: Server, count: int) -> None:
    send(server, [("DEL", "todo", "doing"), *(("RPUSH", "todo", *["job"] * len(chunk)) for chunk in chunks(count))])


def fill_stream(server: Server, count: int) -> None:
    """Keeps the entries of earlier rounds; a new group reads them again."""
    text = "for i = 1, ARGV[1] do redis.call('XADD', KEYS[1], '*', 'job', i) end"
    missing = count - server.call("XLEN", "stream")
    send(server, [("EVAL", text, 1, "stream", len(chunk)) for chunk in chunks(missing)])
    send(server, [("XGROUP", "DESTROY", "stream", "workers"), ("XGROUP", "CREATE", "stream", "workers", 0)])


@dataclasses.dataclass
class Load:
    """Arguments of redis-benchmark, and a function that creates the elements for a number of commands."""

    arguments: Sequence[str]
    prepare: Callable[[Server, int], None] | None = None

    def measure(self, benchmark: Benchmark, servers: Mapping[str, Server], depth: int) -> dict[str, list[float]]:
        """{name: [commands per second, CPU nanoseconds per command]}. Each server gets as many commands as it handles
        in --seconds, which a short first run estimates. `depth`: the length of the pipeline."""
        batch = CONNECTIONS * depth

        def once(server: Server, requests: int) -> tuple[float, float]:
            if self.prepare:
                self.prepare(server, requests + batch)
            rate, cpu_ns = run_redis_benchmark(server, requests, depth, self.arguments)
            return rate, cpu_ns

        functions = {}
        for name, server in servers.items():
            batches = int(once(server, 10 * batch)[0] * benchmark.options.seconds / batch)
            functions[name] = functools.partial(once, server, max(batches, 2) * batch)
        return dict(benchmark.alternate(functions))


RATE_LIMIT = "local n = redis.call('INCR', KEYS[1]) redis.call('PEXPIRE', KEYS[1], 60000) return n"
INCR, SCRIPT = Load(["INCR", key(0)]), Load(["EVAL", RATE_LIMIT, "1", key(0)])
LMOVE = Load(["LMOVE", "todo", "doing", "LEFT", "RIGHT"], fill_list)
XREADGROUP = Load(
    ["XREADGROUP", "GROUP", "workers", "one", "COUNT", "1", "BLOCK", "0", "STREAMS", "stream", ">"], fill_stream
)
COMMANDS = {
    "`INCR` of one key": INCR,
    "a script with `INCR` and `PEXPIRE` of one key": SCRIPT,
    "`BRPOP` of a full list": Load(["BRPOP", "todo", "0"], fill_list),
    "`LMOVE` of a full list": LMOVE,
    "`XREADGROUP` of a full stream": XREADGROUP,
}


def commands(benchmark: Benchmark) -> None:
    for sync_ms in benchmark.options.sync_ms:
        title = f"Commands per second, {CONNECTIONS} connections, P=1, syncs of {sync_ms:g} ms"
        with all_servers(benchmark, sync_ms) as servers:
            for name, load in COMMANDS.items():
                add_row(benchmark, title, name, load.measure(benchmark, servers, 1), lambda rate, _: f"{rate:,.0f}")


@dataclasses.dataclass
class Library:
    """`producer` adds jobs for the seconds in its last argument, and prints their rate. `consumer` runs jobs until it
    is ended. Both find the server in REDIS_URL. `backlog` is the list of waiting jobs."""

    producer: Command
    consumer: Command
    backlog: str

    def measure(self, server: Server, seconds: float, keeps_keys: bool = False) -> tuple[float, float]:
        """(jobs added per second, jobs run per second)"""
        url = f"redis://127.0.0.1:{server.port}/0"
        send(server, [("DEL", self.backlog) if keeps_keys else ("FLUSHALL",)])
        added = float(run("env", f"REDIS_URL={url}", *self.producer, seconds, cwd=APPS).split()[-1])
        with server.connect() as connection:
            total = connection.call("LLEN", self.backlog)
            with worker(*self.consumer, REDIS_URL=url):
                # The consumer takes its first jobs all at once, while it still starts.
                warm = total - min(total // 5, 200)
                eventually(lambda: connection.call("LLEN", self.backlog) < warm, "no jobs are run", 60, 0.005)
                first = left = connection.call("LLEN", self.backlog)
                start = time.monotonic()
                while left and time.monotonic() < start + seconds:
                    time.sleep(0.01)
                    left = connection.call("LLEN", self.backlog)
                check(left < first, "too few jobs for a measurement: raise --seconds")
                return added, (first - left) / (time.monotonic() - start)


BULLMQ, CELERY = ("node", PROGRAMS / "node/bullmq_rate.mjs"), (sys.executable, "celery_rate.py")
SIDEKIQ = ("sidekiq", "-r", "./sidekiq_rate.rb", "-c", CONNECTIONS)
LIBRARIES = {
    "BullMQ, concurrency 50": Library(BULLMQ, BULLMQ, "bull:rate:wait"),
    "Sidekiq, 50 threads": Library(("ruby", "sidekiq_rate.rb"), SIDEKIQ, "queue:default"),
    "Celery, 8 processes": Library(CELERY, CELERY, "celery"),
}


def add_queues(
    benchmark: Benchmark,
    title: str,
    servers: Mapping[str, Server],
    measure: Callable[[Library, Server, float], tuple[float, float]] = Library.measure,
) -> None:
    """The programs need a second to start, so there are fewer and longer rounds."""
    seconds, rounds = QUEUE_LENGTH * benchmark.options.seconds, max(1, benchmark.options.rounds // QUEUE_LENGTH)
    for name, library in LIBRARIES.items():
        functions = {it: functools.partial(measure, library, server, seconds) for it, server in servers.items()}
        medians = benchmark.alternate(functions, rounds)
        for column, phase in enumerate(("added", "run")):
            rates = {it: [figures[column]] for it, figures in medians.items()}
            add_row(benchmark, title, f"{name}: {phase}", rates, "{:,.0f}".format)


def queues(benchmark: Benchmark) -> None:
    for sync_ms in benchmark.options.sync_ms:
        with all_servers(benchmark, sync_ms) as servers:
            del servers[FOLLOWER]
            add_queues(benchmark, f"Jobs per second, syncs of {sync_ms:g} ms", servers)


def get_latencies(server: Server, hot: Load, seconds: float) -> list[float]:
    """p50 and p99 in milliseconds of GET of another key, and then of the key that `hot` writes."""
    send(server, [("DEL", key(0)), ("SET", key(1), 1)])
    figures = []
    with subprocess.Popen(redis_benchmark_command(server, 10**9, 1, hot.arguments), stdout=subprocess.DEVNULL) as load:
        try:
            eventually(lambda: int(server.call("GET", key(0)) or 0) > CONNECTIONS, "the load does not start", 30, 0.005)
            for number in (1, 0):
                numbers = server.home / "numbers"
                numbers.write_text(f"{number}\n")
                gets = load_command([f"{server.port}@{numbers}"], 200, 1, 100, 1, 1, seconds, GETS_PER_SECOND)
                result = run_load(gets, seconds)
                check(result["commands"], f"no GET was answered within {seconds} s")
                figures += [result["p50_us"] / 1000, result["p99_us"] / 1000]
            check(load.poll() is None, "the load has ended early")
        finally:
            load.kill()
    return figures


def latency(benchmark: Benchmark) -> None:
    seconds, rounds = LATENCY_LENGTH * benchmark.options.seconds, max(1, benchmark.options.rounds // LATENCY_LENGTH)
    for sync_ms in benchmark.options.sync_ms:
        title = f"Latency of `GET` in ms, p50 / p99, syncs of {sync_ms:g} ms"
        with all_servers(benchmark, sync_ms) as servers:
            for name, hot in (("`INCR`", INCR), ("scripts", SCRIPT)):
                functions = {it: functools.partial(get_latencies, one, hot, seconds) for it, one in servers.items()}
                medians = benchmark.alternate(functions, rounds)
                for first, read in ((0, "another key"), (2, "the written key")):
                    times = {it: figures[first : first + 2] for it, figures in medians.items()}
                    add_row(benchmark, title, f"{read} during hot {name}", times, "{:.2f} / {:.2f}".format, True)


def pauses(benchmark: Benchmark) -> None:
    def median(server: Server) -> list[float]:
        seconds = benchmark.options.seconds
        return [run_load(load_command([server.port], 50, 1, 0, 100_000, 32, seconds, 2_000), seconds)["p50_us"] / 1000]

    for sync_ms in benchmark.options.sync_ms:
        with all_servers(benchmark, sync_ms) as servers:
            times = benchmark.alternate({name: functools.partial(median, it) for name, it in servers.items()})
            add_row(
                benchmark, "Median latency of `SET` in ms", f"syncs of {sync_ms:g} ms", times, "{:.2f}".format, True
            )


def cpu(benchmark: Benchmark) -> None:
    prefix, loads = ["taskset", "-c", SERVER_CORE], {"`LMOVE`": LMOVE}
    with running({**peers(benchmark, prefix=prefix), ONE_NODE: Server(prefix=prefix)}) as servers:
        # Each command writes to an element that exists.
        for command, element, call in (
            ("HSET", lambda number: (key(number), 0), "ARGV[1], ARGV[2]"),
            ("ZADD", lambda number: (number, key(number)), "ARGV[2], ARGV[1]"),
        ):
            fills = [(command, command, *(word for n in chunk for word in element(n))) for chunk in chunks(ELEMENTS)]
            for server in servers.values():
                send(server, fills)
            text = f"return redis.call('{command}', KEYS[1], {call})"
            arguments = ["-r", str(ELEMENTS), "EVAL", text, "1", command, "key:__rand_int__", "__rand_int__"]
            loads[f"a script with one `{command}` of {ELEMENTS:,} elements"] = Load(arguments)
        for name, load in loads.items():
            times = {it: [cpu_ns] for it, (_, cpu_ns) in load.measure(benchmark, servers, PIPELINE).items()}
            add_row(
                benchmark, f"CPU time per command in ns, in memory, P={PIPELINE}", name, times, "{:,.0f}".format, True
            )


def serve_one(server: Server, blocking: Sequence[Command], write: Command, seconds: float) -> list[float]:
    """The median milliseconds from a write until its reply, that of a blocked client, and that of a further read. The
    read waits for work that the write has caused for the other clients. The served client blocks again."""
    send(server, [("FLUSHALL",), ("XGROUP", "CREATE", "stream", "workers", "$", "MKSTREAM")])
    times: list[float] = []
    with contextlib.ExitStack() as stack, selectors.DefaultSelector() as selector, server.connect() as writer:

        def wait_until_blocked(count: int) -> None:
            eventually(lambda: int(info(writer, "clients")["blocked_clients"]) == count, "clients do not block", 60)
            writer.call("EXISTS", "todo", "stream")

        wait_until_blocked(0)
        for command in blocking:
            client = stack.enter_context(server.connect())
            client.send(encode(command))
            selector.register(client.socket, selectors.EVENT_READ, (client, command))
        wait_until_blocked(len(blocking))
        end = time.monotonic() + seconds
        while len(times) < 3 or time.monotonic() < end:
            start = time.monotonic()
            writer.call(*write)
            served = selector.select(60)
            equal(len(served), 1, "served clients")
            client, command = served[0][0].data
            check(isinstance(client.read_reply(), list), f"{command} has failed")
            writer.call("EXISTS", "todo", "stream")
            times.append(time.monotonic() - start)
            client.send(encode(command))
            writer.call("EXISTS", "todo", "stream")
    return [1000 * statistics.median(times)]


def waiters(benchmark: Benchmark) -> None:
    consumers = [("XREADGROUP", "GROUP", "workers", n, "BLOCK", 0, "STREAMS", "stream", ">") for n in range(1000)]
    cases: dict[str, tuple[Sequence[Command], Command]] = {
        "`XADD` with 1,000 consumers in `XREADGROUP`": (consumers, ("XADD", "stream", "*", "job", 1)),
        "`LPUSH` with 3,000 clients in `BRPOP`": ([("BRPOP", "todo", 0)] * 3000, ("LPUSH", "todo", "job")),
    }
    with all_servers(benchmark, None) as servers:
        for name, (blocking, write) in cases.items():
            seconds = benchmark.options.seconds
            functions = {it: functools.partial(serve_one, one, blocking, write, seconds) for it, one in servers.items()}
            # Each figure is a median already.
            times = benchmark.alternate(functions, rounds=1)
            add_row(benchmark, "Time of one job in ms, without syncs", name, times, "{:,.2f}".format, True)


if __name__ == "__main__":
    parts = {part.__name__: part for part in (commands, queues, latency, pauses, cpu, waiters)}
    main("scripts/bench applications", __doc__, parts, add_options=add_options)
