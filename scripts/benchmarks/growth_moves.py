"""The cases of `scripts/bench growth` that measure clients while tags and large keys move."""

import contextlib
import os
import subprocess
import time
from collections.abc import Callable, Iterator

from benchmark import Benchmark, goal_row, load_command, load_result
from growth import BATCH, VALUE_BYTES, double, fill, move, new_cluster, scaled
from support.cluster import Cluster, Node
from support.disk import written_to_files
from support.harness import PROGRAMS, check, equal
from support.moves import report
from support.server import eventually

# The keys that make a move last, and those whose latency is measured beside a large key or tag.
CACHE_KEYS, OTHER_KEYS = 500_000, 20_000
KEPT_JOBS, TAG_KEYS = 10_000, 1_000_000
ELEMENTS, ELEMENT_BYTES = 1_000_000, 1000
RATE_RATIO_MIN, PAUSE_MS_MAX = 0.6, 1000
KEY_WAIT_MS_MAX, TAG_WAIT_MS_MAX = 200, 100
FILL_HASH = "for i = ARGV[1], ARGV[2] do redis.call('HSET', KEYS[1], i, string.rep('v', ARGV[3])) end"
FILL_TAG = "for i = ARGV[1], ARGV[2] do redis.call('SET', KEYS[1] .. i, string.rep('v', ARGV[3])) end"


@contextlib.contextmanager
def bullmq(node: Node, kept_jobs: int) -> Iterator[Callable[[], list[float]]]:
    """Runs jobs. The function returns jobs per second, the longest pause in ms and the errors, since its last call."""
    command = ["node", str(PROGRAMS / "node/bullmq_pauses.mjs"), str(node.port), str(kept_jobs)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdin and process.stdout
        requests, replies = process.stdin, process.stdout

        def figures() -> list[float]:
            os.write(requests.fileno(), b"\n")
            line = replies.readline()
            check(line, "BullMQ has exited")
            return [float(it) for it in line.split()]

        try:
            yield figures
        finally:
            process.kill()


def stayed(node: Node) -> str:
    """A remark if keys have not followed their prefix."""
    names = [it["prefix"] for it in report(node, "RANGES") if it["placement"] not in ("main", "spread")]
    return f"; not moved: {', '.join(names[:3])}" if names else ""


def tagged_queue(benchmark: Benchmark) -> None:
    with new_cluster() as cluster:
        fill(cluster, scaled(benchmark, CACHE_KEYS))
        double(cluster)
        leader = cluster.leader_of("0")
        with bullmq(leader, scaled(benchmark, KEPT_JOBS)) as figures:
            # The first two intervals are the start and the warm-up.
            figures()
            for _ in range(2):
                time.sleep(benchmark.options.seconds)
                before = figures()[0]
            for words in (("SPREAD", "", "FORCE"), ("RESHARD", "24"), ("GATHER", "")):
                figures()
                move(leader, *words)
                rate, pause_ms, errors = figures()
                remark = stayed(leader)
                goal_row(
                    benchmark,
                    f"BullMQ with a tag during {words[0]}; its longest pause",
                    f"{rate / before:.2f}x of {before:,.0f}/s; {pause_ms:,.0f} ms; {errors:.0f} errors{remark}",
                    f"{RATE_RATIO_MIN}x; {PAUSE_MS_MAX:,} ms",
                    rate >= RATE_RATIO_MIN * before and pause_ms <= PAUSE_MS_MAX and not errors and not remark,
                )


def written_by(cluster: Cluster) -> list[int]:
    """The bytes that each node has written to files, once no snapshot is running."""
    time.sleep(1)
    for node in cluster.nodes:
        wait_for_snapshots(node)
    return [written_to_files(node.process.pid) for node in cluster.nodes if node.process]


def wait_for_snapshots(node: Node) -> None:
    eventually(lambda: b"rdb_bgsave_in_progress:0" in node.call("INFO", "persistence"), "a snapshot does not end", 300)


def spread_beside_load(benchmark: Benchmark, cluster: Cluster, what: str, wait_ms_max: int) -> None:
    """Spreads all keys, while clients of every node read and write small ones. Adds the row of their longest wait."""
    keys = scaled(benchmark, OTHER_KEYS)
    fill(cluster, keys)
    double(cluster)
    node, count = cluster.nodes[0], cluster.nodes[0].call("DBSIZE")
    before = written_by(cluster)
    command = load_command(cluster.ports, 60, 1, 90, keys, VALUE_BYTES, 3600, 1000, ["-e"])
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as load:
        try:
            time.sleep(1)
            seconds = move(node, "SPREAD", "", "FORCE")
        finally:
            load.terminate()
        result = load_result(load, 0)
    equal(node.call("DBSIZE"), count, "keys after the move")
    most = max(now - then for now, then in zip(written_by(cluster), before, strict=True))
    benchmark.row(f"{what} moves: the most that a node writes, with its last snapshots", "", f"{most / 1e6:,.0f} MB")
    wait_ms, errors, remark = result["max_us"] / 1000, result["errors"], stayed(node)
    goal_row(
        benchmark,
        f"{what} moves: the longest wait for other keys",
        f"{wait_ms:,.0f} ms in {seconds:.0f} s; {errors:.0f} errors{remark}",
        f"{wait_ms_max} ms",
        wait_ms <= wait_ms_max and not errors and not remark,
    )


def fill_by_script(node: Node, script: str, key: str, count: int, value_bytes: int) -> None:
    for first in range(0, count, BATCH):
        equal(node.call("EVAL", script, 1, key, first, min(first + BATCH, count) - 1, value_bytes), None)


def large_key(benchmark: Benchmark) -> None:
    fields = scaled(benchmark, ELEMENTS)
    with new_cluster() as cluster:
        fill_by_script(cluster.nodes[0], FILL_HASH, "large", fields, ELEMENT_BYTES)
        spread_beside_load(benchmark, cluster, f"a hash of {fields * ELEMENT_BYTES / 1e6:,.0f} MB", KEY_WAIT_MS_MAX)
        equal(cluster.nodes[0].call("HLEN", "large"), fields, "fields after the move")


def large_tag(benchmark: Benchmark) -> None:
    keys = scaled(benchmark, TAG_KEYS)
    with new_cluster() as cluster:
        fill_by_script(cluster.nodes[0], FILL_TAG, "{large}", keys, VALUE_BYTES)
        spread_beside_load(benchmark, cluster, f"a tag with {keys:,} keys", TAG_WAIT_MS_MAX)
