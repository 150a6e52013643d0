"""One node with ten times more data than `maxmemory`, beside Kvrocks with a block cache of that size; with goals.

    hot      CPU time of GET and SET on keys that fit the memory, also beside a node that has all values in memory
    cold     GET of any key, while the page cache is emptied; beside random reads of the disk
    slow     p99 of a hot GET beside cold reads that take 10 ms
    start    bytes that a restart reads
    writes   bytes written for each byte while all keys are replaced three times, and the space afterwards
    stream   old entries of a stream with all the data, read in order while the page cache is emptied
    replica  the rate at which a new node gets the data; Kvrocks has no such measure
    flush    space two minutes after FLUSHALL; must be the last case

The values are 1,000 random bytes. Neither server syncs each write. Figures of Kvrocks are in parentheses.
"""

import argparse
import concurrent.futures
import contextlib
import functools
import mmap
import os
import pathlib
import random
import shutil
import socket
import subprocess
import tempfile
import threading
import time
from collections.abc import Callable, Iterable, Iterator

from bench_limits import BATCH, MARLINE, MEBIBYTE, send
from benchmark import CONNECTIONS, Benchmark, goal_row, key, load_command, load_result, main, run_load, running

# isort: split
from support.cluster import Cluster
from support.harness import compile_c
from support.server import PEERS, Server, eventually

KVROCKS = PEERS / "kvrocks-2.14/bin/kvrocks"
VALUE_BYTES, DATA_FACTOR, TURNOVERS = 1000, 10, 3
BLOCK_BYTES, DISK_THREADS = 4096, 16
SEQUENTIAL_RATE_MAX = 200e6
# Preloaded: each read at an offset takes 10 ms more while the file `slow` is in the working directory.
SLOW_READS = """
#define _GNU_SOURCE
#include <sys/syscall.h>
#include <unistd.h>
ssize_t pread64(int fd, void *to, size_t bytes, off64_t offset) {
    if (access("slow", F_OK) == 0) usleep(10000);
    return syscall(SYS_pread64, fd, to, bytes, offset);
}
"""


class Kvrocks(Server):
    def command(self, port: int | None = None, bind: str | None = None) -> list[str]:
        return [self.binary, "--port", str(port or self.port), "--dir", str(self.data), *self.options]


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.set_defaults(rounds=3)


def data_bytes(benchmark: Benchmark) -> int:
    return int(benchmark.options.keys) * VALUE_BYTES


def memory_bytes(benchmark: Benchmark) -> int:
    return data_bytes(benchmark) // DATA_FACTOR


def hot_keys(benchmark: Benchmark) -> int:
    return int(benchmark.options.keys) // DATA_FACTOR // 10


def write(server: Server, numbers: Iterable[int]) -> None:
    rng, batch = random.Random(1), []
    with server.connect(120) as client:
        for number in numbers:
            batch.append(("SET", key(number), rng.randbytes(VALUE_BYTES)))
            if len(batch) == BATCH:
                send(client, batch)
                batch.clear()
        send(client, batch)


def counted(server: Server, field: str) -> int:
    """A number of bytes from /proc/PID/io."""
    assert server.process
    lines = pathlib.Path(f"/proc/{server.process.pid}/io").read_text().splitlines()
    return int(dict(line.split(": ") for line in lines)[field])


def settle(server: Server) -> None:
    """Waits until snapshots and compactions have ended."""
    before = -MEBIBYTE
    while (now := counted(server, "wchar")) >= before + MEBIBYTE:
        before = now
        time.sleep(3)


def limits(benchmark: Benchmark) -> list[object]:
    return ["--sync", "1s", "--maxmemory", memory_bytes(benchmark), "--tiering-size", 2 * data_bytes(benchmark)]


def both(benchmark: Benchmark) -> dict[str, Server]:
    """Marline, and then Kvrocks."""
    cache = ["--rocksdb.block_cache_size", memory_bytes(benchmark) // MEBIBYTE, "--workers", os.cpu_count()]
    return {MARLINE: Server(options=limits(benchmark), data="data"), "Kvrocks": Kvrocks(KVROCKS, cache, "data")}


@functools.cache
def filled(benchmark: Benchmark) -> dict[str, Server]:
    servers = both(benchmark)
    benchmark.shared.enter_context(running(servers))
    for server in servers.values():
        server.start_seconds = 300
        write(server, range(benchmark.options.keys))
        settle(server)
    return servers


def row(benchmark: Benchmark, what: str, figures: Iterable[float], form: str, most: float | None) -> None:
    """`figures`: of Marline and of Kvrocks. `most`: the goal, if there is one."""
    own, of_peer = figures
    goal = "-" if most is None else f"{most:{form}}"
    goal_row(benchmark, what, f"{own:{form}} ({of_peer:{form}})", goal, most is None or own <= most)


def check_memory(benchmark: Benchmark, when: str, servers: dict[str, Server] | None = None) -> None:
    limit = memory_bytes(benchmark)
    peaks = (it.memory("VmHWM") / MEBIBYTE for it in (servers or filled(benchmark)).values())
    row(benchmark, f"peak memory {when}, MiB", peaks, ",.0f", (limit + max(limit / 3, 128 * MEBIBYTE)) / MEBIBYTE)


def measure(benchmark: Benchmark, server: Server, keys: int, get_percent: int, pipeline: int) -> list[float]:
    """Commands per second; CPU nanoseconds, and bytes from the disk, for each command."""
    cpu, read, seconds = server.cpu_ns(), counted(server, "read_bytes"), benchmark.options.seconds
    done = run_load(
        load_command([server.port], CONNECTIONS, pipeline, get_percent, keys, VALUE_BYTES, seconds), seconds
    )
    costs = (server.cpu_ns() - cpu, counted(server, "read_bytes") - read)
    return [done["rate"], *(it / done["commands"] for it in costs)]


def in_turn(benchmark: Benchmark, servers: Iterable[Server], run: Callable[[Server], list[float]]) -> list[list[float]]:
    """For each figure of `run`, its medians on the servers."""
    medians = benchmark.alternate({at: functools.partial(run, it) for at, it in enumerate(servers)})
    return [list(it) for it in zip(*medians.values(), strict=True)]


def hot(benchmark: Benchmark) -> None:
    plain, keys = Server(options=["--sync", "1s"], data="data"), hot_keys(benchmark)
    with running({"without tiering": plain}):
        servers = [*filled(benchmark).values(), plain]
        # The hot values lie between others, as they do after spills. Side by side, they would need fewer pages.
        write(plain, random.Random(1).sample(range(benchmark.options.keys), benchmark.options.keys))
        for server in servers:
            write(server, range(keys))
            settle(server)
        for name, percent in (("GET", 100), ("SET", 0)):
            run = functools.partial(measure, benchmark, keys=keys, get_percent=percent, pipeline=16)
            *cpu, of_plain = in_turn(benchmark, servers, run)[1]
            row(benchmark, f"hot {name}: CPU ns; {of_plain:,.0f} without tiering", cpu, ",.0f", 1.1 * of_plain)


def files(server: Server) -> list[pathlib.Path]:
    return [pathlib.Path(parent, name) for parent, _, names in os.walk(server.data) for name in names]


@contextlib.contextmanager
def uncached(servers: Iterable[Server]) -> Iterator[None]:
    """Keeps removing the files of the servers from the page cache."""
    has_ended = threading.Event()

    def drop() -> None:
        while not has_ended.wait(0.1):
            for path in (path for it in servers for path in files(it)):
                with contextlib.suppress(FileNotFoundError), open(path, "rb") as file:
                    os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)

    os.sync()
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        dropping = pool.submit(drop)
        try:
            yield
        finally:
            has_ended.set()
        dropping.result()


def random_reads(paths: list[pathlib.Path], seconds: float) -> float:
    """Blocks per second that several threads read past the page cache."""
    end = time.monotonic() + seconds

    def read(seed: int) -> int:
        rng, block, count = random.Random(seed), mmap.mmap(-1, BLOCK_BYTES), 0
        while time.monotonic() < end:
            file, blocks = rng.choice(opened)
            os.preadv(file, [block], rng.randrange(blocks) * BLOCK_BYTES)
            count += 1
        return count

    opened = [(os.open(it, os.O_RDONLY | os.O_DIRECT), it.stat().st_size // BLOCK_BYTES + 1) for it in paths]
    with concurrent.futures.ThreadPoolExecutor(DISK_THREADS) as pool:
        count = sum(pool.map(read, range(DISK_THREADS)))
    for file, _ in opened:
        os.close(file)
    return count / seconds


def cold(benchmark: Benchmark) -> None:
    servers = filled(benchmark)
    for server in servers.values():
        settle(server)
    values = [it for it in files(servers[MARLINE]) if it.name.startswith("values-")]
    of_disk = random_reads(values, benchmark.options.seconds)
    run = functools.partial(measure, benchmark, keys=benchmark.options.keys, get_percent=100, pipeline=1)
    with uncached(servers.values()):
        (rate, peer_rate), cpu, read = in_turn(benchmark, servers.values(), run)
    goal = min(0.7 * of_disk, 100_000)
    what = f"cold GET per second; the disk has {of_disk:,.0f}"
    goal_row(benchmark, what, f"{rate:,.0f} ({peer_rate:,.0f})", f"{goal:,.0f}", rate >= goal)
    row(benchmark, "cold GET: CPU ns", cpu, ",.0f", cpu[1] / 2)
    row(benchmark, "cold GET: bytes from the disk", read, ",.0f", None)
    row(benchmark, "cold GET from the page cache: CPU ns", in_turn(benchmark, servers.values(), run)[1], ",.0f", None)
    check_memory(benchmark, "after writes and cold reads")


def restart(server: Server, environment: dict[str, str]) -> None:
    settle(server)
    server.terminate()
    server.environment = environment
    server.start()


def slow(benchmark: Benchmark) -> None:
    source, seconds = pathlib.Path(tempfile.gettempdir(), "slow_reads.c"), benchmark.options.seconds
    source.write_text(SLOW_READS)
    servers, library = filled(benchmark).values(), compile_c(source, "-O2", "-shared", "-fPIC")

    def added_ms(server: Server) -> list[float]:
        hot_reads = load_command([server.port], 4, 1, 100, 100, VALUE_BYTES, seconds, rate=1000)
        cold_reads = load_command([server.port], CONNECTIONS, 1, 100, benchmark.options.keys, VALUE_BYTES, seconds)
        alone = run_load(hot_reads, seconds)["p99_us"]
        (server.home / "slow").touch()
        with subprocess.Popen(cold_reads, stdout=subprocess.PIPE, text=True) as process:
            beside = run_load(hot_reads, seconds)["p99_us"]
            load_result(process, seconds)
        (server.home / "slow").unlink()
        return [(beside - alone) / 1000]

    for server in servers:
        restart(server, {"LD_PRELOAD": str(library)})
    row(benchmark, "p99 of hot GET: ms more beside slow reads", in_turn(benchmark, servers, added_ms)[0], ".1f", 1)
    for server in servers:
        restart(server, {})


def start(benchmark: Benchmark) -> None:
    servers = filled(benchmark).values()
    for server in servers:
        restart(server, {})
    shares = (counted(it, "rchar") / data_bytes(benchmark) for it in servers)
    row(benchmark, "bytes read by a start, of the data", shares, ".2f", 1 / 3)
    check_memory(benchmark, "of a start")


def space(benchmark: Benchmark) -> Iterator[float]:
    """The length of the files of each server, of the data."""
    for server in filled(benchmark).values():
        settle(server)
        yield sum(it.stat().st_size for it in files(server)) / data_bytes(benchmark)


def writes(benchmark: Benchmark) -> None:
    keys, factors = benchmark.options.keys, []
    for server in filled(benchmark).values():
        rng, totals = random.Random(1), []
        # The first round brings the share of dead values to its lasting level.
        for count in (keys, TURNOVERS * keys):
            write(server, (rng.randrange(keys) for _ in range(count)))
            settle(server)
            totals.append(counted(server, "wchar"))
        factors.append((totals[1] - totals[0]) / (TURNOVERS * data_bytes(benchmark)))
    row(benchmark, "bytes written for each byte", factors, ".2f", 4.5)
    row(benchmark, "space, of the data", space(benchmark), ".2f", 2.2)
    check_memory(benchmark, "after the turnovers")


def sequential_goal(server: Server) -> tuple[float, float]:
    """The bytes per second that one thread reads of the value files past the page cache, and the goal for that."""
    block, count, begun = mmap.mmap(-1, MEBIBYTE), 0, time.monotonic()
    for path in (it for it in files(server) if it.name.startswith("values-")):
        with open(os.open(path, os.O_RDONLY | os.O_DIRECT), "rb", buffering=0) as file:
            while (read := file.readinto(block)) == MEBIBYTE:
                count += read
    rate = count / (time.monotonic() - begun)
    return rate, min(rate / 2, SEQUENTIAL_RATE_MAX)


def read_stream(server: Server, entries: int) -> list[float]:
    """Bytes of values per second. The replies are not parsed: that would take longer than the server does."""
    end, buffer, begun = b"+PONG\r\n", bytearray(4 * MEBIBYTE), time.monotonic()
    with socket.create_connection(("127.0.0.1", server.port)) as connection:
        for first in range(1, entries + 1, BATCH):
            connection.sendall(b"XRANGE stream %d + COUNT %d\r\nPING\r\n" % (first, BATCH))
            tail, received = b"", 0
            while not tail.endswith(end):
                count = connection.recv_into(buffer)
                assert count, "the server has closed the connection"
                tail, received = tail[-len(end) :] + buffer[max(count - len(end), 0) : count], received + count
            assert received > min(BATCH, entries + 1 - first) * VALUE_BYTES, "entries are missing"
    return [entries * VALUE_BYTES / (time.monotonic() - begun)]


def stream(benchmark: Benchmark) -> None:
    servers, entries, rng = both(benchmark), benchmark.options.keys, random.Random(1)
    with running(servers):
        for server in servers.values():
            with server.connect(120) as client:
                for first in range(1, entries + 1, BATCH):
                    numbers = range(first, min(first + BATCH, entries + 1))
                    send(client, [("XADD", "stream", f"{it}-1", "f", rng.randbytes(VALUE_BYTES)) for it in numbers])
            settle(server)
        of_disk, goal = sequential_goal(servers[MARLINE])
        with uncached(servers.values()):
            rate, peer_rate = in_turn(benchmark, servers.values(), functools.partial(read_stream, entries=entries))[0]
        what = f"old stream entries, MB/s; the disk has {of_disk / 1e6:,.0f}"
        goal_row(benchmark, what, f"{rate / 1e6:,.0f} ({peer_rate / 1e6:,.0f})", f"{goal / 1e6:,.0f}", rate >= goal)
        check_memory(benchmark, "with that stream", servers)


def moment(has_happened: Callable[[], bool]) -> float:
    eventually(has_happened, "the new node does not get its replica", 3600)
    return time.monotonic()


def replica(benchmark: Benchmark) -> None:
    with Cluster(limits(benchmark)) as cluster:
        leader = cluster.leader_of("0")
        new = next(it for it in cluster.nodes if it is not leader)
        new.kill()
        shutil.rmtree(new.data)
        write(leader, range(benchmark.options.keys))
        settle(leader)
        _, goal = sequential_goal(leader)
        with uncached([leader]):
            new.start()
            begun = moment(lambda: "shard 0: receiving a snapshot" in new.process_log())
            installed = moment(lambda: "shard 0: installed a snapshot" in new.process_log())
            loaded = moment(lambda: new.key_count() == benchmark.options.keys)
    for what, end in (("acknowledges writes", installed), ("has loaded its keys", loaded)):
        rate = data_bytes(benchmark) / (end - begun)
        goal_row(benchmark, f"a new replica {what}, MB/s", f"{rate / 1e6:,.0f}", f"{goal / 1e6:,.0f}", rate >= goal)


def flush(benchmark: Benchmark) -> None:
    for server in filled(benchmark).values():
        with server.connect(120) as client:
            send(client, [("FLUSHALL",)])
    time.sleep(120)
    row(benchmark, "space two minutes after FLUSHALL, of the data", space(benchmark), ".2f", 0.4)


if __name__ == "__main__":
    cases = {it.__name__: it for it in (hot, cold, slow, start, writes, stream, replica, flush)}
    main("scripts/bench tiering", __doc__, cases, keys=1_000_000, programs=[str(KVROCKS)], add_options=add_options)
