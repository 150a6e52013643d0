"""Latency of GET while a server saves, evicts or expires all of its keys, beside Redis 8.8 and Valkey 9.1.

50 connections read random keys at 10,000 commands per second. A measurement ends with the work, or after --seconds.
Marline keeps a log (--sync 1s); the other servers write only what BGSAVE saves. All processes may use all cores.
"""

import argparse
import collections
import statistics
import subprocess
import time
from collections.abc import Callable

from bench_applications import ONE_NODE, add_peers_option, add_row, peers
from benchmark import CONNECTIONS, FILL_CHUNK, Benchmark, fill, load_command, load_result, main, running

# isort: split
from support.deployment import info
from support.harness import check, equal
from support.server import Connection, Server, eventually

GETS_PER_SECOND, VALUE_BYTES = 10_000, 32
EXPIRE = (
    "for i = ARGV[1], ARGV[2] do redis.call('PEXPIREAT', string.format('key:%012d', i), ARGV[3]) end "
    "return redis.status_reply('OK')"
)
# How long a server may take to set the expiry of a key.
EXPIRE_SECONDS = 6e-6


def add_options(parser: argparse.ArgumentParser) -> None:
    add_peers_option(parser)
    parser.set_defaults(rounds=1)


def during(benchmark: Benchmark, server: Server, begin: Callable[[], object], is_over: Callable[[], bool]) -> float:
    """The p99.9 of GET in milliseconds."""
    keys, seconds = benchmark.options.keys, benchmark.options.seconds
    command = load_command([server.port], CONNECTIONS, 1, 100, keys, VALUE_BYTES, 600, GETS_PER_SECOND)
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as load:
        try:
            time.sleep(0.1)
            end = time.monotonic() + seconds
            begin()
            while time.monotonic() < end and not is_over():
                time.sleep(0.1)
        finally:
            load.terminate()
        return float(load_result(load, 0)["p999_us"]) / 1000


def expire_soon(connection: Connection, keys: int) -> float:
    """Gives all keys the same expiry, and returns it as a Unix time."""
    due = time.time() + 1 + keys * EXPIRE_SECONDS
    for first in range(0, keys, FILL_CHUNK):
        equal(connection.call("EVAL", EXPIRE, 0, first, min(first + FILL_CHUNK, keys) - 1, int(due * 1000)), "OK")
    check(time.time() < due, "keys expire before all have their expiry")
    return due


def measure(benchmark: Benchmark, server: Server) -> dict[str, float]:
    keys = benchmark.options.keys
    fill(server, keys)
    with server.connect(120) as connection:

        def is_saved() -> bool:
            return bool(info(connection, "persistence")["rdb_bgsave_in_progress"] == "0")

        def limit_memory(part: float) -> None:
            limit = int(part * int(info(connection, "memory")["used_memory"]))
            equal(connection.call("CONFIG", "SET", "maxmemory-policy", "allkeys-lru", "maxmemory", limit), "OK")

        eventually(is_saved, "a snapshot does not end", 120, 0.1)
        figures = {"nothing": during(benchmark, server, lambda: None, lambda: False)}
        figures["`BGSAVE`"] = during(benchmark, server, lambda: connection.call("BGSAVE"), is_saved)
        eventually(is_saved, "BGSAVE does not end", 120, 0.1)
        figures["eviction, after `maxmemory` is halved"] = during(
            benchmark, server, lambda: limit_memory(0.5), lambda: connection.call("DBSIZE") < 0.55 * keys
        )
        limit_memory(0)
        fill(server, keys)
        time.sleep(max(0, expire_soon(connection, keys) - time.time() - 0.1))
        figures["expiry of all keys at one time"] = during(
            benchmark, server, lambda: None, lambda: connection.call("DBSIZE") < 0.01 * keys
        )
    return figures


def latency(benchmark: Benchmark) -> None:
    rounds = collections.defaultdict(list)
    for _ in range(benchmark.options.rounds):
        servers = {**peers(benchmark, "off"), ONE_NODE: Server(options=["--sync", "1s"], data="data")}
        for name, server in servers.items():
            with running({name: server}):
                rounds[name].append(measure(benchmark, server))
    title = f"p99.9 of `GET` in ms, {benchmark.options.keys:,} keys"
    for work in rounds[ONE_NODE][0]:
        medians = {name: [statistics.median(it[work] for it in figures)] for name, figures in rounds.items()}
        add_row(benchmark, title, work, medians, "{:.1f}".format, True)


if __name__ == "__main__":
    main("scripts/bench background", __doc__, {"latency": latency}, add_options=add_options)
