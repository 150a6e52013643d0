"""Instructions outside of the kernel, beside Redis 8.8 and Valkey 9.1.

    table         the cases of scripts/bench commands, on keys of 10 elements and of --keys; in memory, P=16
    batch         what a batch of GET or SET costs, and what each command in it adds
    replication   one client's successive synced writes on three nodes: instructions and system calls; no peers

A figure is the median of --rounds samples, which leaves out those with a timer. A case of more than a million
instructions runs with P=1. A sample of `replication` lasts --seconds, and includes the heartbeats of that time.
The timers of the peers are paused.
A ratio is the count of the better peer divided by Marline's: above 1, Marline is better.

    scripts/bench instructions table --only '^LMOVE' --no-peers --keep profiles
"""

import argparse
import collections
import contextlib
import dataclasses
import itertools
import re
import shutil
import statistics
import subprocess
import time
from collections.abc import Iterable, Iterator, Sequence

import callgrind
from bench_applications import send
from bench_commands import LAST, PIPELINE, SMALL, pipelines_of, selected, words_of
from benchmark import Benchmark, key, main
from callgrind import MARLINE, Callgrind, all_programs, cells, ratio, save, single_server, under_callgrind
from command_cases import PLAIN, SIZED, fill_commands

# isort: split
from support.cluster import Cluster
from support.harness import check, equal
from support.resp import ErrorReply, encode
from support.server import Connection, Server, eventually

SLOW_INSTRUCTIONS = 1_000_000
VALUE = "v" * 32
SYNCS = {"in memory": None, "`1s`": "1s", "`always`": "always"}


def add_options(parser: argparse.ArgumentParser) -> None:
    callgrind.add_options(parser)
    parser.add_argument("--only", default="", metavar="REGEX", help="table: only cases whose commands or type match")
    parser.set_defaults(rounds=5, seconds=1)


@contextlib.contextmanager
def profiled(benchmark: Benchmark, counter: Callgrind, name: str) -> Iterator[None]:
    """With --keep, saves the profile of the block."""
    if benchmark.options.keep:
        counter.dump()
    yield
    if benchmark.options.keep:
        save(counter.dump(), benchmark.options.keep, name)


def count(counter: Callgrind, connection: Connection, requests: Iterable[bytes], replies: int) -> float:
    """The median instructions of the requests, each of which has so many replies."""
    counts = [counter.instructions()]
    for request in requests:
        connection.send(request)
        equal(read_errors(connection, replies), [], "errors")
        counts.append(counter.instructions())
    return statistics.median(after - before for before, after in itertools.pairwise(counts))


def read_errors(connection: Connection, replies: int) -> list[object]:
    return [it for it in (connection.read_reply() for _ in range(replies)) if isinstance(it, ErrorReply)]


@dataclasses.dataclass
class Case:
    """A case of command_cases.py at one size, with the instructions of one run on each server."""

    text: str
    size: int
    # The length of the pipeline, which the first server decides for all.
    depth: int = 0
    counts: dict[str, float] = dataclasses.field(default_factory=dict)

    def requests(self, depth: int, dump: bytes, number: int) -> list[bytes]:
        pipelines = itertools.cycle(pipelines_of(self.text, self.size, depth, dump, b""))
        return [it.removesuffix(LAST) for it in itertools.islice(pipelines, number)]

    def measure(self, benchmark: Benchmark, counter: Callgrind, name: str) -> None:
        """A peer that lacks a command gets no count."""
        replies = len(words_of(self.text))
        with counter.server.connect() as connection:
            dump = connection.call("DUMP", "hash") if "{dump}" in self.text else b""
            first, second = self.requests(1, dump, 2)
            connection.send(first)
            if errors := read_errors(connection, replies):
                check(name != MARLINE, f"{self.text}: {errors}")
                return
            is_slow = count(counter, connection, [second], replies) > SLOW_INSTRUCTIONS
            self.depth = self.depth or (1 if is_slow else PIPELINE)
            requests = self.requests(self.depth, dump, benchmark.options.rounds)
            with profiled(benchmark, counter, f"{name}-{self.size}-{self.text}"):
                self.counts[name] = count(counter, connection, requests, replies * self.depth) / self.depth


def table(benchmark: Benchmark) -> None:
    sized, plain, programs = selected(benchmark, SIZED), selected(benchmark, PLAIN), all_programs(benchmark.options)
    check(sized + plain, "no case matches --only")
    by_size = {max(benchmark.options.keys, SMALL): sized} | {SMALL: sized + plain}
    cases = [Case(text, size) for size, texts in by_size.items() for _, text in texts]
    for name, program in programs.items():
        for size, group in itertools.groupby(cases, lambda it: it.size):
            print(f"  {name}, {size:,} elements", flush=True)
            with under_callgrind([single_server(program)]) as (counter,):
                with counter.uncounted():
                    send(counter.server, list(fill_commands(size)))
                for case in group:
                    case.measure(benchmark, counter, name)
    cases.sort(key=lambda it: ratio(it.counts) or 0)
    rows = [[f"`{it.text}`", f"{it.size:,}", str(it.depth), *cells(it.counts, programs)] for it in cases]
    ratios = [best for it in cases if (best := ratio(it.counts))]
    mean = f"; geometric mean {statistics.geometric_mean(ratios):.2f}" if ratios else ""
    benchmark.tables[f"Instructions of {len(cases)} cases{mean}"] = [["case", "size", "P", *programs, "ratio"], *rows]


def batch(benchmark: Benchmark) -> None:
    """The counts of two lengths of a pipeline give a line. Its value for no command is the cost of the batch."""
    programs, rounds = all_programs(benchmark.options), benchmark.options.rounds
    results = collections.defaultdict[str, dict[str, float]](dict)
    for (place, sync), (name, program) in itertools.product(SYNCS.items(), programs.items()):
        with under_callgrind([single_server(program, sync)]) as (counter,), counter.server.connect() as connection:
            for verb, *rest in (("SET", VALUE), ("GET",)):
                commands = [encode((verb, key(number), *rest)) for number in range(PIPELINE)]
                # The first pipelines create the keys and the buffers.
                count(counter, connection, [b"".join(commands)] * 3, PIPELINE)
                many = count(counter, connection, [b"".join(commands)] * rounds, PIPELINE)
                with profiled(benchmark, counter, f"{name}-lone-{verb}-{place}"):
                    one = count(counter, connection, commands[:1] * rounds, 1)
                each = (many - one) / (PIPELINE - 1)
                results[f"`{verb}`, {place}: the batch"][name] = one - each
                results[f"`{verb}`, {place}: each command"][name] = each
    rows = [[load, *cells(counts, programs)] for load, counts in results.items()]
    benchmark.tables["Instructions of a batch"] = [["load", *programs, "ratio"], *rows]


def write_successively(leader: Server, seconds: float) -> int:
    """Returns the number of writes."""
    number, end = 0, time.monotonic() + seconds
    with leader.connect() as connection:
        while not number or time.monotonic() < end:
            equal(connection.call("SET", key(0), VALUE), "OK")
            number += 1
    return number


def replicated_instructions(benchmark: Benchmark) -> list[float]:
    """The instructions of a write on the leader, and on both followers."""
    cluster = Cluster()
    with under_callgrind(cluster.nodes) as counters, contextlib.ExitStack() as stack:
        cluster.wait_until_ready()
        eventually(cluster.has_preferred_leaders, "the leader will change", callgrind.TIMEOUT_SECONDS)
        leader = cluster.leader_of("0")
        counters.sort(key=lambda it: it.server is not leader)
        write_successively(leader, benchmark.options.seconds)

        def sample() -> list[float]:
            before = [it.instructions() for it in counters]
            writes = write_successively(leader, benchmark.options.seconds)
            own, *others = [(it.instructions() - old) / writes for it, old in zip(counters, before, strict=True)]
            return [own, sum(others)]

        for counter, role in zip(counters, ("leader", "follower"), strict=False):
            stack.enter_context(profiled(benchmark, counter, role))
        medians: list[float] = benchmark.alternate({MARLINE: sample})[MARLINE]
        check(cluster.leader_of("0") is leader, "the leader has changed")
        return medians


@contextlib.contextmanager
def traced(servers: Sequence[Server]) -> Iterator[dict[str, int]]:
    """Yields a map that afterwards has the numbers of the servers' system calls, by name and as `total`."""
    calls, output = dict[str, int](), servers[0].home / "strace"
    processes = [f"--attach={it.process.pid}" for it in servers if it.process]
    command = ["strace", "--follow-forks", "--summary-only", "--summary-columns=calls,name", f"--output={output}"]
    with subprocess.Popen([*command, *processes], stderr=subprocess.PIPE, text=True) as strace:
        try:
            assert strace.stderr
            for _ in servers:
                check(" attached" in (line := strace.stderr.readline()), f"strace has failed: {line}")
            yield calls
        finally:
            strace.terminate()
            strace.communicate()
    calls |= {name: int(number) for number, name in re.findall(r"^ *(\d+) (\w+)$", output.read_text(), re.MULTILINE)}


def replication(benchmark: Benchmark) -> None:
    def add(name: str, own: float, others: float, digits: int) -> None:
        figures = {"leader": own, "both followers": others, "sum": own + others}
        row = {column: f"{figure:,.{digits}f}" for column, figure in figures.items()}
        benchmark.table_row("One of a client's successive writes on three nodes", {"what": name, **row})

    check(shutil.which("strace"), "strace is missing: install the package strace")
    on_leader, on_followers = replicated_instructions(benchmark)
    add("instructions", on_leader, on_followers, 0)
    with Cluster() as cluster:
        leader = cluster.leader_of("0")
        with traced([leader]) as own, traced([it for it in cluster.nodes if it is not leader]) as others:
            writes = write_successively(leader, benchmark.options.rounds * benchmark.options.seconds)
        check(cluster.leader_of("0") is leader, "the leader has changed")
    for name, number in (collections.Counter(own) + collections.Counter(others)).most_common():
        if number >= writes / 10:
            label = "system calls" if name == "total" else f"`{name}`"
            add(label, own.get(name, 0) / writes, others.get(name, 0) / writes, 1)


if __name__ == "__main__":
    parts = {"table": table, "batch": batch, "replication": replication}
    main("scripts/bench instructions", __doc__, parts, keys=200_000, add_options=add_options)
