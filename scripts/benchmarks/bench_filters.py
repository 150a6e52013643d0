"""Bloom filters beside sets. The results are compared with goals.

    commands   CPU time of BF.ADD and BF.EXISTS, beside SADD and SISMEMBER: on many small keys, and on a large one

A ratio is the measured cost divided by that of the comparison: below 1 is better.
"""

import argparse
import statistics

from bench_search import HOT_KEYS, PIPELINE, RANDOM, ratio_row
from benchmark import Benchmark, main, run_redis_benchmark

# isort: split
from support.harness import equal
from support.server import Server

GOAL = 1.3
# The capacity of a filter of 100 MB.
LARGE = 75_000_000


def costs(names: tuple[str, str], key: str, items: int, requests: int) -> list[float]:
    """The nanoseconds of each command, on a new node."""
    with Server() as server:
        if names[0] == "BF.ADD" and RANDOM not in key:
            equal(server.call("BF.RESERVE", key, 0.01, LARGE), "OK")
        results = []
        for name in names:
            before = server.cpu_ns()
            run_redis_benchmark(server, requests, PIPELINE, ["-r", str(items), name, key, f"item:{RANDOM}"])
            results.append((server.cpu_ns() - before) / requests)
        return results


def commands(benchmark: Benchmark) -> None:
    requests, pairs = benchmark.options.keys, (("BF.ADD", "BF.EXISTS"), ("SADD", "SISMEMBER"))
    for what, key, items in (("1,000 default filters", f"key:{RANDOM}", HOT_KEYS), ("100 MB", "key", requests)):
        rounds = [[costs(it, key, items, requests) for it in pairs] for _ in range(benchmark.options.rounds)]
        for at, (name, other) in enumerate(zip(*pairs, strict=True)):
            measured, beside = (statistics.median(it[side][at] for it in rounds) for side in (0, 1))
            ratio_row(benchmark, f"CPU time of `{name}` on {what}, against `{other}`", measured, beside, "ns", GOAL)


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.set_defaults(rounds=3)


if __name__ == "__main__":
    main("scripts/bench filters", __doc__, {"commands": commands}, keys=400_000, programs=(), add_options=add_options)
