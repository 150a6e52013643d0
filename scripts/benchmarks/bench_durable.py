"""The cost of durability, compared with redis-server 7 and its append-only file on the same file system.

    set-always        SET, 50 connections, P=1; --sync always and appendfsync always
    mixed-always      the same with 90 % GET
    pipelined-always  the same with SET, 200 connections and P=16
    set-1s            SET, P=1 and 16; --sync 1s and appendfsync everysec
    snapshot          p99.9 latency and peak memory during BGSAVE, compared with before it
    start             from exec to the first key read; from a snapshot and from an RDB file
    encrypted         SET, P=16, --sync 1s; encrypted data, compared with Marline's own unencrypted data

The server runs on core 0 and the load on core 1, except that snapshot and start may use all cores. Keys are random
among 1 M. Redis runs with save "" and auto-aof-rewrite-percentage 0.
"""

import os
import pathlib
import statistics
import subprocess
import time

from benchmark import (
    CONNECTIONS,
    LOAD_BUSY,
    LOAD_CORE,
    SERVER_CORE,
    fill,
    key,
    load_command,
    load_result,
    main,
    run_load,
    running,
)
from support.harness import check
from support.node import Node
from support.server import REDIS, eventually

ALL_CORES = f"0-{os.cpu_count() - 1}"
GET_PERCENT, VALUE_BYTES = 90, 32
RANDOM_KEYS = 1_000_000
SNAPSHOT_RATE = 10_000
SNAPSHOT_SECONDS = START_SECONDS = 600


def server(benchmark, binary=None, sync="always", cores=SERVER_CORE, encrypted=False):
    """A server that is not started; with --slow-sync, on a faulty disk."""
    node = Node(binary, sync, encrypted, faulty=bool(benchmark.options.slow_sync), prefix=["taskset", "-c", cores])
    if node.disk:
        node.disk.slow_sync_ms = benchmark.options.slow_sync
    node.start_seconds = START_SECONDS
    return node


def servers(benchmark, sync, **more):
    return {"Redis": server(benchmark, REDIS, sync, **more), "Marline": server(benchmark, None, sync, **more)}


def compare_sets(benchmark, load, both, pipeline, connections=CONNECTIONS):
    """Adds a row for SET."""
    measure = benchmark.redis_benchmark(both, "SET", pipeline, "-r", str(RANDOM_KEYS), connections=connections)
    benchmark.compare(f"{load}, {connections} connections, P={pipeline}", both, measure)


def set_always(benchmark):
    with running(servers(benchmark, "always")) as both:
        compare_sets(benchmark, "SET, always", both, 1)


def pipelined_always(benchmark):
    with running(servers(benchmark, "always")) as both:
        compare_sets(benchmark, "SET, always", both, 16, connections=200)


def set_1s(benchmark):
    with running(servers(benchmark, "1s")) as both:
        for pipeline in (1, 16):
            compare_sets(benchmark, "SET, 1s", both, pipeline)


def encrypted(benchmark):
    with running({"plain": server(benchmark, sync="1s"),
                  "encrypted": server(benchmark, sync="1s", encrypted=True)}) as both:
        compare_sets(benchmark, "SET, 1s, encrypted Marline and unencrypted (left)", both, 16)


def mixed_command(one, seconds, keys, rate=0):
    """The command for a load of 90 % GET."""
    return ["taskset", "-c", LOAD_CORE,
            *load_command([one.port], CONNECTIONS, 1, GET_PERCENT, keys, VALUE_BYTES, seconds, rate)]


def mixed_always(benchmark):
    keys, seconds = min(RANDOM_KEYS, benchmark.options.keys), benchmark.options.seconds
    with running(servers(benchmark, "always")) as both:
        def measure(one):
            load = run_load(mixed_command(one, seconds, keys), seconds)
            return load["rate"], load["p999_us"], load["cpu"]
        for one in both.values():
            fill(one, keys)
        medians = benchmark.alternate({name: lambda one=one: measure(one) for name, one in both.items()})
    cells = [f"{rate:,.0f}/s, p99.9 {p999:,.0f} us{', limited by the load' if cpu > LOAD_BUSY else ''}"
             for rate, p999, cpu in medians.values()]
    benchmark.row(f"{GET_PERCENT} % GET, always, {CONNECTIONS} connections, P=1", *cells,
                  f"{medians['Marline'][0] / medians['Redis'][0]:.2f}x")


def snapshot(benchmark):
    medians, keys = {}, benchmark.options.keys
    for name, one in servers(benchmark, "1s", cores=ALL_CORES).items():
        with running({name: one}):
            fill(one, keys)
            rounds = [measure_snapshot(benchmark, one) for _ in range(benchmark.options.rounds)]
        medians[name] = [statistics.median(column) for column in zip(*rounds)]
    benchmark.row(f"p99.9 before and during BGSAVE of {keys:,} keys, {SNAPSHOT_RATE:,}/s",
                  *[f"{before:,.0f} us, {during:,.0f} us: {during / before:.2f}x, {seconds:.1f} s"
                    for before, during, seconds, _ in medians.values()])
    benchmark.row(f"peak memory during BGSAVE of {keys:,} keys, relative to before (Redis: without its child process)",
                  *[f"{memory:.2f}x" for *_, memory in medians.values()])


def measure_snapshot(benchmark, one):
    """(p99.9 before BGSAVE, p99.9 during it, its seconds, peak memory relative to the memory before)"""
    keys, seconds = benchmark.options.keys, max(5, benchmark.options.seconds)
    with one.connect(120) as connection:
        def wait_until_saved():
            eventually(lambda: b"rdb_bgsave_in_progress:0" in connection.call("INFO", "persistence"),
                       "the snapshot is not finished", SNAPSHOT_SECONDS, interval=0.01)
        wait_until_saved()
        before = run_load(mixed_command(one, seconds, keys, SNAPSHOT_RATE), seconds)["p999_us"]
        memory = one.memory()
        pathlib.Path(f"/proc/{one.process.pid}/clear_refs").write_text("5")  # resets the peak
        load = subprocess.Popen(mixed_command(one, SNAPSHOT_SECONDS, keys, SNAPSHOT_RATE), stdout=subprocess.PIPE,
                                text=True)
        try:
            start = time.monotonic()
            connection.call("BGSAVE")
            wait_until_saved()
            duration = time.monotonic() - start
        finally:
            load.terminate()
        return before, load_result(load, 0)["p999_us"], duration, one.memory("VmHWM") / memory


def start(benchmark):
    # Redis loads an RDB file if its append-only file is off.
    both = {"Redis": server(benchmark, REDIS, "off", ALL_CORES), "Marline": server(benchmark, cores=ALL_CORES)}
    try:
        for one in both.values():
            one.start()
            fill(one, benchmark.options.keys)
            check(one.call("SAVE", timeout=START_SECONDS) == "OK", "SAVE has failed")
            one.terminate()
            for path in one.data.rglob("*"):
                if path.is_file():
                    subprocess.run(["cat", path], stdout=subprocess.DEVNULL, check=True)  # into the page cache
        medians = benchmark.alternate({name: lambda one=one: (start_seconds(one),) for name, one in both.items()})
    finally:
        for one in both.values():
            one.close()
    redis, marline = medians["Redis"][0], medians["Marline"][0]
    benchmark.row(f"start with {benchmark.options.keys:,} keys", f"{redis:.2f} s", f"{marline:.2f} s",
                  f"{marline / redis:.2f}x")


def start_seconds(one):
    began = time.monotonic()
    one.start()
    check(isinstance(one.call("GET", key(0)), bytes), "the first key is missing")
    seconds = time.monotonic() - began
    one.terminate()
    return seconds


def add_options(parser):
    parser.add_argument("--slow-sync", type=int, default=0, metavar="MS",
                        help="add this time to every sync of both servers, to simulate a slower disk")


if __name__ == "__main__":
    main("scripts/bench durable", __doc__, {
        "set-always": set_always, "mixed-always": mixed_always, "pipelined-always": pipelined_always, "set-1s": set_1s,
        "snapshot": snapshot, "start": start, "encrypted": encrypted}, add_options=add_options)
