"""Records the requests of an application and the replies of Redis 8.8, for bench_traces.py.

A proxy forwards one request at a time, so a replay in the same order gets the same replies. All jobs of a queue are
added before its workers start. Blocking pops that find no element are not recorded.
"""

import contextlib
import dataclasses
import hashlib
import itertools
import select
import socket
import socketserver
import threading
import time
from collections.abc import Callable, Iterator
from typing import Any

from bench_applications import Library

# isort: split
from support.harness import run
from support.programs import APPS, worker
from support.resp import Incomplete, encode, parse
from support.server import REDIS, REDIS_8, Connection, Server, eventually

Words = list[bytes]

BLOCKING = {b"BLPOP", b"BRPOP", b"BLMOVE", b"BRPOPLPUSH", b"BZPOPMIN"}
# A pipeline ends when the client has sent nothing for this long. Some clients write each command separately.
PIPELINE_GAP_SECONDS = 0.002
# The workers have finished when the queue is empty and they have sent nothing for this long.
QUIET_SECONDS = 2
RECORD_SECONDS_MAX = 600


@dataclasses.dataclass
class Request:
    """A command or a pipeline, with its replies. A request without commands closes the connection."""

    client: int
    commands: list[Words]
    replies: list[Any]


@dataclasses.dataclass
class Trace:
    """Requests in the order of their execution. `scripts`: sources by SHA-1. `keys`: the number of keys at the end."""

    jobs: int
    requests: list[Request] = dataclasses.field(default_factory=list)
    scripts: dict[bytes, bytes] = dataclasses.field(default_factory=dict)
    keys: int = 0

    def add(self, request: Request) -> None:
        """Appends a request as it is sent once the server has cached all scripts."""
        kept = Request(request.client, [], [])
        for command, reply in zip(request.commands, request.replies, strict=True):
            if [word.upper() for word in command[:2]] == [b"SCRIPT", b"LOAD"]:
                self.scripts[reply] = command[2]
            elif not str(reply).startswith("NOSCRIPT"):
                # ioredis loads a script by sending its first call as EVAL.
                if verb(command) == b"EVAL" and (digest := sha1(command[1])) not in self.scripts:
                    self.scripts[digest] = command[1]
                    command = [b"EVALSHA", digest, *command[2:]]
                kept.commands.append(command)
                kept.replies.append(reply)
        if kept.commands or not request.commands:
            self.requests.append(kept)


def verb(command: Words) -> bytes:
    return command[0].upper()


def sha1(script: bytes) -> bytes:
    return hashlib.sha1(script).hexdigest().encode()


def read_pipeline(client: socket.socket) -> list[Words]:
    """The next commands, with whole transactions; an empty list if the client has closed the connection."""
    data, commands = b"", list[Words]()
    while received := client.recv(1 << 20):
        data += received
        with contextlib.suppress(Incomplete):
            while data:
                command, end = parse(data)
                commands.append(command)
                data = data[end:]
        verbs = [verb(command) for command in commands]
        is_complete = not data and verbs.count(b"MULTI") == verbs.count(b"EXEC")
        if is_complete and not select.select([client], [], [], PIPELINE_GAP_SECONDS)[0]:
            break
    return commands


def read_raw_reply(connection: Connection) -> bytes:
    return bytes(connection.read_bytes(parse(connection.buffer, 0, connection.receive)[1]))


class Proxy(socketserver.ThreadingTCPServer):
    """Forwards requests to `redis` and adds them to `trace`, until `is_full` returns true or `stopped` is set."""

    daemon_threads, request_queue_size = True, 128
    client_numbers = itertools.count()

    def __init__(self, redis: Server, trace: Trace, is_full: Callable[[], bool]) -> None:
        super().__init__(("127.0.0.1", 0), socketserver.BaseRequestHandler)
        self.redis, self.trace, self.is_full = redis, trace, is_full
        self.url = f"redis://127.0.0.1:{self.server_address[1]}/0"
        self.lock, self.stopped, self.last_request = threading.Lock(), threading.Event(), time.monotonic()

    def finish_request(self, client: Any, _address: object) -> None:
        number = next(self.client_numbers)
        with contextlib.suppress(ConnectionError), self.redis.connect() as upstream:
            while True:
                commands = read_pipeline(client)
                while (replies := self.forward(number, commands, upstream)) is None:
                    time.sleep(QUIET_SECONDS / 4)
                if not replies:
                    return
                client.sendall(replies)

    def forward(self, number: int, commands: list[Words], upstream: Connection) -> bytes | None:
        """The replies; None if a blocking pop has to be retried, because it must not wait while it holds the lock."""
        with self.lock:
            if self.stopped.is_set():
                return b""
            upstream.send(b"".join(encode([*it[:-1], b"0.001"] if verb(it) in BLOCKING else it) for it in commands))
            raw = [read_raw_reply(upstream) for _ in commands]
            replies = [parse(reply)[0] for reply in raw]
            if replies == [None] and verb(commands[0]) in BLOCKING:
                return None
            self.trace.add(Request(number, commands, replies))
            self.last_request = time.monotonic()
            if self.is_full():
                self.stopped.set()
            return b"".join(raw)


@contextlib.contextmanager
def recording(redis: Server, trace: Trace, is_full: Callable[[], bool] = lambda: False) -> Iterator[Proxy]:
    with Proxy(redis, trace, is_full) as proxy:
        threading.Thread(target=proxy.serve_forever, daemon=True).start()
        try:
            yield proxy
        finally:
            proxy.stopped.set()
            proxy.shutdown()


def record_queue(redis: Server, library: Library, trace: Trace) -> None:
    def backlog() -> int:
        return int(redis.call("LLEN", library.backlog))

    # The producer's argument is a number of jobs or of seconds. Either is enough to fill the queue.
    with (
        recording(redis, trace, lambda: backlog() >= trace.jobs) as proxy,
        worker(*library.producer, trace.jobs, REDIS_URL=proxy.url),
    ):
        eventually(proxy.stopped.is_set, "the producer has not added all jobs", RECORD_SECONDS_MAX)
    # The last pipeline may have added several jobs.
    trace.jobs = backlog()
    with recording(redis, trace) as proxy, worker(*library.consumer, REDIS_URL=proxy.url):

        def is_finished() -> bool:
            return time.monotonic() > proxy.last_request + QUIET_SECONDS and not backlog()

        eventually(is_finished, "the workers have not run all jobs", RECORD_SECONDS_MAX, 0.1)
        proxy.stopped.set()


def record(library: Library, jobs: int) -> Trace:
    """Runs at least `jobs` jobs. If the library has no consumer, its producer runs them and exits."""
    trace = Trace(jobs)
    # Redis checks the timeouts of blocking commands `hz` times a second.
    with Server(REDIS, ["--hz", 500], environment=REDIS_8) as redis:
        if library.consumer:
            record_queue(redis, library, trace)
        else:
            with recording(redis, trace) as proxy:
                run("env", f"REDIS_URL={proxy.url}", *library.producer, jobs, cwd=APPS, timeout=RECORD_SECONDS_MAX)
        trace.keys = redis.call("DBSIZE")
    while not trace.requests[-1].commands:
        trace.requests.pop()
    return trace
