"""CPU time of every command in memory, beside Redis 8.8 and Valkey 9.1. The worst ratio is printed first.

    table    each command on keys of 10 elements, of a tenth of --keys, and of --keys; scripts; P=16
    values   SET and GET of values from 32 bytes to 1 MB
    pubsub   PUBLISH to 1,000 subscribers

A ratio is the CPU time of the better peer divided by Marline's: above 1, Marline is better. Commands that take more
than a millisecond, and long values, run with P=1. A case is flagged if ten times the size costs Marline more than
twice the factor that it costs the better peer. A command without a case in command_cases.py is an error.
The rounds are short, so that all servers are measured at the same speed of a shared machine.

    scripts/bench commands table --only 'ZADD|LMOVE'
"""

import argparse
import contextlib
import dataclasses
import functools
import itertools
import os
import pathlib
import random
import re
import shlex
import statistics
import sys
import time
from collections.abc import Iterator, Mapping, Sequence

from bench_applications import ONE_NODE, add_peers_option, peers, send
from benchmark import CONNECTIONS, LOAD_CORE, SERVER_CORE, Benchmark, main, running
from command_cases import JSON, PLAIN, SIZED, UNMEASURED, VALUE_BYTES, Command, fill_commands, lines, member
from ratio_chart import chart

# isort: split
from support.harness import check
from support.resp import ErrorReply, encode
from support.server import Connection, Server

SMALL, PIPELINE, SUBSCRIBERS = 10, 16, 1000
# Different pipelines of a case, which are sent in turn.
PIPELINES = 256
SLOW_SECONDS, LONG_BYTES, GROWTH_MAX = 0.001, 10_000, 2
# A case has fewer connections if one pipeline of each would take longer.
TURN_SECONDS = 0.04
# Ends each pipeline, so that its replies need not be parsed.
LAST, LAST_REPLY = encode(("ECHO", "end-of-pipeline")), b"end-of-pipeline\r\n"


@dataclasses.dataclass
class Result:
    """Nanoseconds of CPU time for one run of a case, by server."""

    group: str
    case: str
    size: str
    times: Mapping[str, float]
    note: str = ""

    @property
    def best(self) -> float:
        return min(nanos for name, nanos in self.times.items() if name != ONE_NODE)

    @property
    def ratio(self) -> float:
        return self.best / self.times[ONE_NODE]


RESULTS: list[Result] = []
# Commands without a case.
MISSING: list[str] = []


def add_options(parser: argparse.ArgumentParser) -> None:
    add_peers_option(parser)
    parser.add_argument("--only", default="", metavar="REGEX", help="only cases whose commands or type match")
    parser.add_argument("--chart", type=pathlib.Path, metavar="FILE", help="also draw all ratios, as SVG")
    parser.set_defaults(rounds=5, seconds=0.01)


@contextlib.contextmanager
def all_servers(benchmark: Benchmark) -> Iterator[dict[str, Server]]:
    os.sched_setaffinity(0, {int(LOAD_CORE)})
    prefix = ["taskset", "-c", SERVER_CORE]
    with running({**peers(benchmark, prefix=prefix), ONE_NODE: Server(prefix=prefix)}) as servers:
        yield servers


def is_selected(benchmark: Benchmark, text: str) -> bool:
    return re.search(benchmark.options.only, text, re.IGNORECASE) is not None


@functools.cache
def words_of(case: str) -> list[list[str]]:
    return [shlex.split(command) for command in case.split(" ; ")]


def commands_of(case: str, size: int, fixed: Mapping[str, object], rng: random.Random) -> list[Command]:
    """One run of a case. `fixed`: the values of placeholders that are whole arguments."""
    number = rng.randrange(size)
    fields = {"m": member(number), "k": f"key:{number:012}", "i": number, "j": rng.randrange(size), "size": size}
    fields |= {"id": f"{number + 1}-0", "c": f"name:{rng.getrandbits(60)}"}
    return [[fixed[word] if word in fixed else word.format(**fields) for word in words] for words in words_of(case)]


def read_to_end(connection: Connection) -> None:
    tail = b""
    while not tail.endswith(LAST_REPLY):
        received = connection.socket.recv(1 << 16)
        check(received, "a server has closed the connection")
        tail = tail[-len(LAST_REPLY) :] + received[-len(LAST_REPLY) :]


def run_pipelines(
    server: Server, connections: Sequence[Connection], pipelines: Iterator[bytes], depth: int, seconds: float
) -> list[float]:
    """Nanoseconds of CPU time for each of the `depth` runs in a pipeline."""
    count, cpu, end = 0, server.cpu_ns(), time.monotonic() + seconds
    while not count or time.monotonic() < end:
        for connection in connections:
            connection.send(next(pipelines))
        for connection in connections:
            read_to_end(connection)
        count += len(connections)
    return [(server.cpu_ns() - cpu) / (count * depth)]


@functools.lru_cache(maxsize=1)
def pipelines_of(case: str, size: int, depth: int, dump: bytes, value: bytes) -> list[bytes]:
    rng, pipelines = random.Random(1), list[bytes]()
    fixed = {"{dump}": dump, "{json}": JSON, "{value}": value}
    while len(pipelines) < min(PIPELINES, size) and all(len(it) <= LONG_BYTES * PIPELINE for it in pipelines[:1]):
        runs = [commands_of(case, size, fixed, rng) for _ in range(depth)]
        pipelines.append(b"".join(encode(command) for run in runs for command in run) + LAST)
    return pipelines


def try_once(server: Server, commands: Sequence[Command]) -> tuple[list[object], float]:
    """The errors of one run, and its seconds of CPU time."""
    with server.connect(120) as connection:
        connection.call("PING")
        cpu = server.cpu_ns()
        connection.send(b"".join(map(encode, commands)))
        replies = [connection.read_reply() for _ in commands]
        return [reply for reply in replies if isinstance(reply, ErrorReply)], (server.cpu_ns() - cpu) / 1e9


def measure(
    benchmark: Benchmark, servers: Mapping[str, Server], case: str, size: int, value: bytes = b""
) -> dict[str, float]:
    """CPU time by server. A peer that lacks a command is left out."""
    dumps, trials = {}, {}
    for name, server in servers.items():
        dumps[name] = server.call("DUMP", "hash") if "{dump}" in case else b""
        fixed = {"{dump}": dumps[name], "{json}": JSON, "{value}": value}
        errors, seconds = try_once(server, commands_of(case, size, fixed, random.Random(0)))
        check(not errors or name != ONE_NODE, f"{case}: {errors}")
        if not errors:
            trials[name] = seconds
    check(len(trials) > 1, f"no peer can run {case}")
    slowest = max(trials.values())
    depth = 1 if slowest > SLOW_SECONDS or len(value) > LONG_BYTES else PIPELINE
    count = int(TURN_SECONDS / max(depth * slowest, TURN_SECONDS / CONNECTIONS)) if depth > 1 else 1
    with contextlib.ExitStack() as stack:
        functions = {}
        for name in trials:
            connections = [stack.enter_context(servers[name].connect(120)) for _ in range(count)]
            for connection in connections:
                connection.call("PING")
            pipelines = itertools.cycle(pipelines_of(case, size, depth, dumps[name], value))
            arguments = (servers[name], connections, pipelines, depth, benchmark.options.seconds)
            functions[name] = functools.partial(run_pipelines, *arguments)
        return {name: nanos for name, (nanos,) in benchmark.alternate(functions).items()}


def add(result: Result) -> None:
    RESULTS.append(result)
    print(f"  {result.ratio:5.2f}x  {result.case} ({result.size}) {result.note}", flush=True)


def commands_without_case(server: Server) -> list[str]:
    cases = [case for text in (*SIZED.values(), *PLAIN.values()) for case in lines(text)]
    words = [words for case in cases for words in words_of(case.lower())]
    known = {name for command in words for name in (command[0], "|".join(command[:2]))}
    exempt = {name for names in UNMEASURED.values() for name in names.split()}
    names = [name.decode() for name in server.call("COMMAND", "LIST")]
    is_exempt = {
        name: name in exempt or re.split("[|.]", name)[0] in exempt or name.endswith("|help") for name in names
    }
    return sorted(name for name in names if name not in known and not is_exempt[name])


def selected(benchmark: Benchmark, texts: Mapping[str, str]) -> list[tuple[str, str]]:
    """(group, case) for each case that --only matches."""
    cases = [(group, case) for group, text in texts.items() for case in lines(text)]
    return [(group, case) for group, case in cases if is_selected(benchmark, f"{case} {group}")]


def table(benchmark: Benchmark) -> None:
    sized, plain = selected(benchmark, SIZED), selected(benchmark, PLAIN)
    large, before = max(benchmark.options.keys // 10, SMALL), dict[str, Result]()
    with all_servers(benchmark) as servers:
        MISSING.extend(commands_without_case(servers[ONE_NODE]))
        for size, cases in ((SMALL, sized + plain), (large, sized), (10 * large, sized)):
            for server in servers.values() if cases else ():
                send(server, [("FLUSHALL",), *fill_commands(size)])
            for group, case in cases:
                result = Result(group, case, f"{size:,}", measure(benchmark, servers, case, size))
                if size > large:
                    own, best = result.times[ONE_NODE] / before[case].times[ONE_NODE], result.best / before[case].best
                    if own > GROWTH_MAX * max(best, 1):
                        result.note = f"grows {own:.1f}-fold, the peer {best:.1f}-fold"
                before[case] = result
                add(result)


def values(benchmark: Benchmark) -> None:
    with all_servers(benchmark) as servers:
        for length in VALUE_BYTES:
            for case in ("SET {k} {value}", "GET {k}"):
                if is_selected(benchmark, case):
                    for server in servers.values():
                        send(server, [("SET", f"key:{number:012}", b"v" * length) for number in range(SMALL)])
                    times = measure(benchmark, servers, case, SMALL, b"v" * length)
                    add(Result("lengths of values", case, f"{length:,} bytes", times))


def publish(server: Server, seconds: float) -> list[float]:
    """Nanoseconds of CPU time for a message to all subscribers."""
    message = ("news", "v" * 32)
    request, pushed = encode(("PUBLISH", *message)) * PIPELINE + LAST, encode(("message", *message)) * PIPELINE
    with contextlib.ExitStack() as stack, server.connect(120) as publisher:
        subscribers = [stack.enter_context(server.connect(120)) for _ in range(SUBSCRIBERS)]
        for subscriber in subscribers:
            subscriber.call("SUBSCRIBE", "news")
        count, cpu, end = 0, server.cpu_ns(), time.monotonic() + seconds
        while not count or time.monotonic() < end:
            publisher.send(request)
            read_to_end(publisher)
            check(all(it.read_bytes(len(pushed)) == pushed for it in subscribers), "a message is missing")
            count += PIPELINE
        return [(server.cpu_ns() - cpu) / count]


def pubsub(benchmark: Benchmark) -> None:
    if is_selected(benchmark, "PUBLISH"):
        with all_servers(benchmark) as servers:
            functions = {it: functools.partial(publish, one, benchmark.options.seconds) for it, one in servers.items()}
            times = {name: nanos for name, (nanos,) in benchmark.alternate(functions).items()}
            add(Result("others", "PUBLISH", f"{SUBSCRIBERS:,} subscribers", times))


def print_results() -> None:
    check(RESULTS, "no case matches --only")
    names = list(dict.fromkeys(name for result in RESULTS for name in result.times))
    rows = [["case", "size", *names, "ratio", "note"], ["---"] * (len(names) + 4)]
    for result in sorted(RESULTS, key=lambda result: result.ratio):
        times = [f"{result.times[name]:,.0f}" if name in result.times else "-" for name in names]
        rows.append([f"`{result.case}`", result.size, *times, f"{result.ratio:.2f}", result.note])
    print("\n### Nanoseconds of CPU time\n")
    print("\n".join("| " + " | ".join(row) + " |" for row in rows))
    ratios = [result.ratio for result in RESULTS]
    mean, below = statistics.geometric_mean(ratios), sum(ratio < 0.9 for ratio in ratios)
    print(f"\n{len(ratios)} cases; geometric mean {mean:.2f}, worst {min(ratios):.2f}; {below} below 0.9")


if __name__ == "__main__":
    parts = {"table": table, "values": values, "pubsub": pubsub}
    options = main("scripts/bench commands", __doc__, parts, keys=200_000, add_options=add_options)
    print_results()
    if options.chart:
        groups = {it.group: [other.ratio for other in RESULTS if other.group == it.group] for it in RESULTS}
        options.chart.write_text(chart("CPU time of the better peer, divided by Marline's", groups))
    if MISSING:
        sys.exit(f"commands without a case in scripts/benchmarks/command_cases.py: {' '.join(MISSING)}")
