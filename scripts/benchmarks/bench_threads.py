"""A node with and without an I/O thread, beside Redis 8.8 and Valkey 9.1. Each has a log that is synced every second.

    plain    GET and SET of 50 clients, P=1: commands a second, and the CPU time of the main thread and of all threads
    tls      the same with TLS
    latency  the median latency of one client

With two cores, the load takes the time that a second thread would need: compare the CPU time of the main thread.
"""

import argparse
import functools
import pathlib
import subprocess
import time

from bench_applications import add_peers_option, peers
from benchmark import Benchmark, load_command, main, redis_benchmark_command, run_load, running

# isort: split
from support.cluster import encrypt
from support.server import Server, eventually

KEYS, VALUE_BYTES, WARM_UP_COMMANDS = 100_000, 32, 3_000


def add_options(parser: argparse.ArgumentParser) -> None:
    add_peers_option(parser)
    parser.add_argument("--threads", type=int, default=2, help="io-threads (%(default)s)")
    parser.set_defaults(rounds=5, seconds=1)


def all_servers(benchmark: Benchmark, has_tls: bool) -> dict[str, Server]:
    """Servers that are not started."""
    servers = {}
    for threads in (1, benchmark.options.threads):
        node, others = Server(options=["--sync", "1s"], data="data"), peers(benchmark, "1s")
        if has_tls:
            encrypt(node)
            for peer in others.values():
                share_certificate(node, peer)
        for name, server in {**others, "Marline": node}.items():
            server.options += ["--io-threads", str(threads)]
            servers[f"{name}, io-threads {threads}"] = server
    return servers


def share_certificate(node: Server, peer: Server) -> None:
    folder = pathlib.Path(str(node.authority)).parent
    peer.tls, peer.authority = node.tls, node.authority
    peer.options += ["--tls-port", str(peer.port), "--port", "0", "--tls-auth-clients", "no"]
    peer.options += ["--tls-cert-file", f"{folder}/127.0.0.1.pem", "--tls-key-file", f"{folder}/127.0.0.1-key.pem"]


def main_thread_ns(server: Server) -> int:
    assert server.process
    return int(pathlib.Path(f"/proc/{server.process.pid}/schedstat").read_text().split()[0])


def by_thread(benchmark: Benchmark, server: Server, command: str) -> list[float]:
    """Commands a second, and nanoseconds of CPU time for one: of the main thread, and of all. Without handshakes."""

    def counters() -> list[float]:
        count = int(connection.call("INFO", "stats").split(b"total_commands_processed:")[1].split()[0])
        return [count, time.monotonic(), main_thread_ns(server), server.cpu_ns()]

    words = redis_benchmark_command(server, 10**8, 1, ["-t", command, "-r", str(KEYS), "-d", str(VALUE_BYTES)])
    with server.connect() as connection, subprocess.Popen(words, stdout=subprocess.DEVNULL) as load:
        try:
            first = counters()[0]
            eventually(lambda: counters()[0] > first + WARM_UP_COMMANDS, "the load does not begin")
            before = counters()
            time.sleep(benchmark.options.seconds)
            count, seconds, own, total = (new - old for new, old in zip(counters(), before, strict=True))
        finally:
            load.kill()
    return [count / seconds, own / count, total / count]


def throughput(benchmark: Benchmark, has_tls: bool = False) -> None:
    with running(all_servers(benchmark, has_tls)) as servers:
        for command in ("SET", "GET"):
            functions = {
                name: functools.partial(by_thread, benchmark, server, command) for name, server in servers.items()
            }
            for name, figures in benchmark.alternate(functions).items():
                columns = zip(("per second", "main thread, ns", "all threads, ns"), figures, strict=True)
                cells = {"server": name} | {column: f"{figure:,.0f}" for column, figure in columns}
                benchmark.table_row(command + " with TLS" * has_tls, cells)


def latency(benchmark: Benchmark) -> None:
    def median(server: Server) -> list[float]:
        seconds = benchmark.options.seconds
        return [run_load(load_command([server.port], 1, 1, 100, KEYS, VALUE_BYTES, seconds), seconds)["p50_us"]]

    with running(all_servers(benchmark, has_tls=False)) as servers:
        functions = {name: functools.partial(median, server) for name, server in servers.items()}
        for name, (micros,) in benchmark.alternate(functions).items():
            benchmark.table_row("GET of one client", {"server": name, "p50, µs": f"{micros:.0f}"})


if __name__ == "__main__":
    cases = {"plain": throughput, "tls": functools.partial(throughput, has_tls=True), "latency": latency}
    main("scripts/bench threads", __doc__, cases, add_options=add_options)
