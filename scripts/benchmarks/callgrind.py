"""Servers under callgrind, whose counters of instructions are read while they run."""

import argparse
import contextlib
import dataclasses
import os
import pathlib
import re
import shlex
import shutil
import socket
import time
from collections.abc import Iterable, Iterator, Mapping, Sequence

from bench_applications import add_peers_option, peer_programs, send
from benchmark import ROOT, running

# isort: split
from support.harness import check, compile_c
from support.server import REDIS, Server, eventually, marline_binary

MARLINE = "Marline"
REHASH_SECONDS, TIMEOUT_SECONDS = 2, 300


@dataclasses.dataclass
class Callgrind:
    """A server under callgrind, and the connection to its thread of callgrind_control.c."""

    server: Server
    control: socket.socket

    def is_asleep(self) -> bool:
        assert self.server.process
        threads = pathlib.Path(f"/proc/{self.server.process.pid}/task").glob("*/stat")
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            return all(thread.read_text().rpartition(") ")[2][0] == "S" for thread in threads)
        return False

    def execute(self, action: bytes) -> None:
        """Waits until all threads sleep, and then executes the action."""
        # A single pass can miss a thread that another one wakes meanwhile.
        eventually(lambda: self.is_asleep() and self.is_asleep(), "the server stays busy", TIMEOUT_SECONDS, 0.0002)
        self.control.sendall(action)
        check(self.control.recv(1), "the server has exited")

    def instructions(self) -> int:
        """The sum of the counters of all threads. Reading them is much faster than a dump."""
        with open(self.server.home / "log", "rb") as log:
            log.seek(0, os.SEEK_END)
            self.execute(b"s")
            counters = re.findall(rb"^events-\d+: (\d+)", log.read(), re.MULTILINE)
        check(counters, "callgrind has not printed its counters")
        return sum(map(int, counters))

    def dump(self) -> bytes:
        """The profile since the previous dump."""
        self.execute(b"d")
        (path,) = self.server.home.glob("callgrind.*")
        # A call that began before the previous dump has the count 0, which callgrind_annotate misreads as self cost.
        profile: bytes = path.read_bytes().replace(b"\ncalls=0 ", b"\ncalls=1 ")
        path.unlink()
        return profile

    @contextlib.contextmanager
    def uncounted(self) -> Iterator[None]:
        """The server runs several times faster meanwhile. Afterwards it gets the time to finish its rehashing."""
        self.execute(b"0")
        self.pause_cron(False)
        yield
        time.sleep(REHASH_SECONDS)
        self.pause_cron(True)
        self.execute(b"1")

    def pause_cron(self, is_paused: bool) -> None:
        """The timers of a peer cost too much to be subtracted precisely."""
        if self.server.binary == REDIS:
            send(self.server, [("DEBUG", "PAUSE-CRON", int(is_paused))])


@contextlib.contextmanager
def under_callgrind(servers: Sequence[Server]) -> Iterator[list[Callgrind]]:
    """Starts the servers together; ends and removes them afterwards."""
    check(shutil.which("valgrind"), "valgrind is missing: install the package valgrind")
    sources = [ROOT / "scripts/benchmarks" / name for name in ("callgrind_control.c", "callgrind_clock.c")]
    library = compile_c(*sources, "-O2", "-shared", "-fPIC", "-pthread")
    with contextlib.ExitStack() as stack:
        listeners = {server: stack.enter_context(socket.create_server(("127.0.0.1", 0))) for server in servers}
        for server, listener in listeners.items():
            listener.settimeout(TIMEOUT_SECONDS)
            wrap(server, ["env", f"LD_PRELOAD={library}", f"CONTROL_PORT={listener.getsockname()[1]}"])
        stack.enter_context(running(dict(enumerate(servers))))
        started = [Callgrind(server, stack.enter_context(it.accept()[0])) for server, it in listeners.items()]
        for callgrind in started:
            callgrind.control.settimeout(TIMEOUT_SECONDS)
            callgrind.pause_cron(True)
        yield started


def wrap(server: Server, prefix: Sequence[str]) -> None:
    """Changes the command of a server, so that it starts under callgrind."""
    command = [*prefix, "valgrind", "--vgdb=no", "--tool=callgrind", f"--callgrind-out-file={server.home}/callgrind"]
    server.start_seconds = server.reply_seconds = TIMEOUT_SECONDS
    # A command that is translated for the first time would enter the slow log.
    server.options += ["--slowlog-log-slower-than", "10000000"]
    if server.binary == REDIS:
        # As the server's prefix, valgrind would measure the shell of redis-wrapper.
        launcher = server.home / "launcher"
        launcher.write_text(f'#!/bin/sh\nexec {shlex.join([*command, server.environment["REDIS_SERVER"]])} "$@"\n')
        launcher.chmod(0o755)
        server.environment = {"REDIS_SERVER": str(launcher)}
        server.options += ["--enable-debug-command", "local"]
    else:
        server.prefix = command


def single_server(program: str, sync: str | None = None) -> Server:
    """A server that is not started; without `sync`, in memory."""
    options, data = (["--sync", sync], "data") if sync else ([], None)
    if program == marline_binary():
        return Server(program, options, data)
    return Server(REDIS, options, data, environment={"REDIS_SERVER": program})


def add_options(parser: argparse.ArgumentParser) -> None:
    add_peers_option(parser)
    parser.add_argument("--no-peers", dest="peers", action="store_const", const=[], help="measure only Marline")
    parser.add_argument("--keep", type=pathlib.Path, metavar="DIRECTORY", help="save profiles for callgrind_annotate")


def all_programs(options: argparse.Namespace) -> dict[str, str]:
    """The program of each server, by its name."""
    return {**peer_programs(options), MARLINE: marline_binary()}


def save(profile: bytes, directory: pathlib.Path, name: str) -> None:
    directory.mkdir(parents=True, exist_ok=True)
    (directory / (re.sub(r"[^\w.]+", "-", name)[:200] + ".callgrind")).write_bytes(profile)


def ratio(counts: Mapping[str, float]) -> float | None:
    """The count of the better peer, divided by Marline's; None without a peer."""
    return min((count / counts[MARLINE] for server, count in counts.items() if server != MARLINE), default=None)


def cells(counts: Mapping[str, float], servers: Iterable[str]) -> list[str]:
    """The count of each server, and the ratio."""
    best = ratio(counts)
    return [*(f"{counts[it]:,.0f}" if it in counts else "-" for it in servers), "-" if best is None else f"{best:.2f}"]
