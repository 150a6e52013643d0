"""Instructions that a server executes for the recorded commands of applications, beside Redis 8.8 and Valkey 9.1.

    bullmq, sidekiq, celery, rq   a job is added to a queue, and later run
    django                        a job is a page view that uses Django's cache
    limits                        a job is a request that two rate limits of the library `limits` check

Each library runs once against Redis 8.8, and its trace is cached. The trace is replayed twice on each server, which
runs under callgrind with a log that is synced every second. One request is in flight at a time. The replies and the
final number of keys must match the recording. Scripts are loaded and long-lived connections opened before counting.

Per command: the first replay sends each command alone, without MULTI, EXEC and WATCH. For a sample of each frequent
command, the counters are read before it is sent, and again when all threads sleep. The figure is the median, which
leaves out samples with a timer, but also occasional work such as growing a table.

Per job: the second replay sends pipelines and transactions as recorded, and is counted as a whole, until after the next
sync. The instructions that the idle server executes in the same time are subtracted, because valgrind's slowdown
would inflate the share of timers. The timers of the peers cost too much to be subtracted precisely, so they are paused
with DEBUG PAUSE-CRON. This favours the peers slightly; their logs are still synced.

The counts cover all threads in user space. They exclude the kernel, and so the cost of system calls.
A ratio is the count of the better peer divided by Marline's: above 1, Marline is better.
--keep saves the profiles of the second replay:

    scripts/bench traces bullmq --no-peers --keep profiles
    callgrind_annotate profiles/bullmq-Marline.callgrind
"""

import argparse
import collections
import contextlib
import dataclasses
import math
import pathlib
import pickle
import random
import re
import signal
import statistics
import sys
import time
from collections.abc import Iterator, Mapping, Sequence

from bench_applications import LIBRARIES, Library, send
from benchmark import environment, interrupt, print_table
from callgrind import Callgrind, add_options, all_programs, cells, save, single_server, under_callgrind
from trace_recorder import Request, Trace, Words, record, sha1, verb

# isort: split
from support.harness import check, clip, equal
from support.resp import ErrorReply
from support.server import PEERS as PEERS_DIRECTORY
from support.server import Connection, Server

TRACED = (sys.executable, "traced.py")
RQ_WORKER = ("sh", "-c", 'exec "$0" -m rq.cli worker --url "$REDIS_URL"', sys.executable)
APPLICATIONS = {
    **{name.split(",")[0].lower(): library for name, library in LIBRARIES.items()},
    "rq": Library((*TRACED, "rq"), RQ_WORKER, "rq:queue:default"),
    "django": Library((*TRACED, "django"), (), ""),
    "limits": Library((*TRACED, "limits"), (), ""),
}
CACHE = PEERS_DIRECTORY.parent / "traces"
HANDSHAKE = {b"HELLO", b"CLIENT", b"SELECT", b"PING", b"INFO"}
TRANSACTION = {b"MULTI", b"EXEC", b"WATCH", b"UNWATCH"}
# The replies to these commands depend on the server or the time, so only errors are compared.
# HINCRBYFLOAT is among them because valgrind rounds `long double` to 64 bits.
VOLATILE = {b"HELLO", b"CLIENT", b"INFO", b"TIME", b"TTL", b"PTTL", b"XADD", b"HINCRBYFLOAT"}
SAMPLES, CALLS_PER_JOB_MIN = 51, 0.1
SYNC_SECONDS, IDLE_SECONDS = 1.2, 3


def results(commands: Sequence[Words], replies: Sequence[object]) -> Iterator[tuple[Words, object]]:
    """Each command with its reply, which in a transaction is an element of the reply to EXEC."""
    queued = []
    for command, reply in zip(commands, replies, strict=True):
        if reply == "QUEUED":
            queued.append(command)
        elif verb(command) == b"EXEC" and isinstance(reply, list):
            yield from zip(queued, reply, strict=True)
            queued = []
        else:
            yield command, reply


def comparable(reply: object) -> str:
    """A reply without the text of errors and the order of elements, which differs for hashes and sets."""
    if isinstance(reply, list | tuple):
        return f"[{', '.join(sorted(map(comparable, reply)))}]"
    return "error" if isinstance(reply, ErrorReply) else repr(reply)


@dataclasses.dataclass
class Player:
    """Sends each request on the connection of its client, and compares the replies with the recording."""

    server: Server
    connections: dict[int, Connection] = dataclasses.field(default_factory=dict)

    def connection(self, client: int) -> Connection:
        if client not in self.connections:
            self.connections[client] = self.server.connect()
        return self.connections[client]

    def play(self, request: Request) -> None:
        connection = self.connection(request.client)
        if not request.commands:
            connection.close()
            return
        actual = results(request.commands, list(connection.pipeline(request.commands)))
        for (command, reply), (_, recorded) in zip(actual, results(request.commands, request.replies), strict=True):
            if verb(command) not in VOLATILE or isinstance(reply, ErrorReply):
                is_same = reply == recorded or comparable(reply) == comparable(recorded)
                check(is_same, f"{clip(command)} returned {clip(reply)}, but in the recording {clip(recorded)}")


@contextlib.contextmanager
def replaying(server: Server, trace: Trace) -> Iterator[tuple[Player, list[Request]]]:
    """Empties the server, loads the scripts and sets up the long-lived connections; yields the remaining requests."""
    send(server, [("FLUSHALL", "SYNC"), *(("SCRIPT", "LOAD", script) for script in trace.scripts.values())])
    player, remaining = Player(server), []
    counted_clients = {request.client for request in trace.requests if not request.commands}
    for request in trace.requests:
        if request.client not in counted_clients:
            player.connection(request.client)
            if all(verb(command) in HANDSHAKE for command in request.commands):
                player.play(request)
                continue
            counted_clients.add(request.client)
        remaining.append(request)
    yield player, remaining
    equal(server.call("DBSIZE"), trace.keys, "keys after the replay")
    for connection in player.connections.values():
        connection.close()


def single_commands(requests: Sequence[Request]) -> Iterator[Request]:
    for request in requests:
        if not request.commands:
            yield request
        for command, reply in results(request.commands, request.replies):
            if verb(command) not in TRANSACTION:
                yield Request(request.client, [command], [reply])


def label(command: Words, trace: Trace) -> str:
    """The name of a command. A script is identified by its SHA-1 and its first words."""
    words = [verb(command)]
    if verb(command) in (b"EVAL", b"EVALSHA"):
        script = trace.scripts.get(command[1], command[1])
        words += [sha1(script)[:6], *re.findall(rb"\w+", script)[:6]]
    elif verb(command) == b"CLIENT":
        words.append(command[1].upper())
    return b" ".join(words).decode()


def count_commands(callgrind: Callgrind, trace: Trace) -> dict[str, tuple[int, float]]:
    """{label: (number of calls, median of the instructions)}"""
    positions, samples = collections.defaultdict(list), collections.defaultdict(list)
    with replaying(callgrind.server, trace) as (player, requests):
        requests = list(single_commands(requests))
        for position, request in enumerate(requests):
            for command in request.commands:
                positions[label(command, trace)].append(position)
        # Evenly spaced samples could all hit the same step of a job.
        sampled = {
            position: name
            for name, calls in positions.items()
            if len(calls) >= CALLS_PER_JOB_MIN * trace.jobs
            for position in random.Random(0).sample(calls, min(SAMPLES, len(calls)))
        }
        for position, request in enumerate(requests):
            if position in sampled:
                player.connection(request.client)
                before = callgrind.instructions()
                player.play(request)
                samples[sampled[position]].append(callgrind.instructions() - before)
            else:
                player.play(request)
    return {name: (len(positions[name]), statistics.median(counts)) for name, counts in samples.items()}


def count_all(callgrind: Callgrind, trace: Trace) -> tuple[int, float, bytes]:
    """(instructions of a whole replay, instructions of the idle server in the same time, profile)"""
    with replaying(callgrind.server, trace) as (player, requests):
        time.sleep(SYNC_SECONDS)
        idle = []
        for _ in range(IDLE_SECONDS):
            before = callgrind.instructions()
            time.sleep(1)
            idle.append(callgrind.instructions() - before)
        callgrind.dump()
        before, start = callgrind.instructions(), time.monotonic()
        for request in requests:
            player.play(request)
        # Most idle work is done once a second, so only whole seconds are comparable.
        elapsed = time.monotonic() - start
        seconds = math.ceil(elapsed + SYNC_SECONDS)
        time.sleep(seconds - elapsed)
        return callgrind.instructions() - before, seconds * statistics.median(idle), callgrind.dump()


def measure(name: str, trace: Trace, programs: Mapping[str, str], keep: pathlib.Path | None) -> list[list[str]]:
    """The row of the trace, followed by the rows of its commands."""
    per_job, per_command = {}, collections.defaultdict[tuple[str, int], dict[str, float]](dict)
    for server, program in programs.items():
        print(f"  {server}: ", end="", flush=True)
        with under_callgrind([single_server(program, "1s")]) as (callgrind,):
            commands = count_commands(callgrind, trace)
            total, idle, profile = count_all(callgrind, trace)
        print(f"{total:,} instructions, including {idle / total:.1%} idle work", flush=True)
        per_job[server] = (total - idle) / trace.jobs
        for command, (calls, instructions) in commands.items():
            per_command[command, calls][server] = instructions
        if keep:
            save(profile, keep, f"{name}-{server}")
    rows = [
        [name, it, f"{calls / trace.jobs:.1f}", *cells(counts, programs)] for (it, calls), counts in per_command.items()
    ]
    return [[name, str(trace.jobs), *cells(per_job, programs)], *sorted(rows)]


def load_trace(name: str, options: argparse.Namespace) -> Trace:
    path = CACHE / f"{name}-{options.jobs}.pickle"
    if options.record or not path.exists():
        print(f"  recording {path}", flush=True)
        CACHE.mkdir(parents=True, exist_ok=True)
        path.write_bytes(pickle.dumps(record(APPLICATIONS[name], options.jobs)))
    trace: Trace = pickle.loads(path.read_bytes())
    return trace


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="scripts/bench traces", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("traces", nargs="*", choices=[*APPLICATIONS, []], metavar="TRACE", help="without one, all run")
    parser.add_argument("--jobs", type=int, default=200, help="jobs in a trace (%(default)s)")
    parser.add_argument("--record", action="store_true", help="replace the cached traces, as after a library's update")
    add_options(parser)
    options = parser.parse_args()
    if options.jobs < 1:
        parser.error("--jobs must be at least 1")
    return options


def main(options: argparse.Namespace) -> None:
    programs = all_programs(options)
    print(" ".join(["scripts/bench traces", *sys.argv[1:]]), *environment([*options.peers, "valgrind"]), sep="\n")
    tables = []
    for name in options.traces or APPLICATIONS:
        print(f"{name}:", flush=True)
        tables.append(measure(name, load_trace(name, options), programs, options.keep))
    print("\n### Instructions per job")
    print_table(["trace", "jobs", *programs, "ratio"], *(rows[0] for rows in tables))
    print("\n### Instructions per command")
    print_table(["trace", "command", "calls per job", *programs, "ratio"], *(it for rows in tables for it in rows[1:]))


if __name__ == "__main__":
    signal.signal(signal.SIGINT, interrupt)
    signal.signal(signal.SIGTERM, interrupt)
    try:
        main(parse_options())
    except KeyboardInterrupt:
        sys.exit("interrupted")
