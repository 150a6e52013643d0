"""The plan for the disk: the bytes that a node writes, the space that it takes, and a disk that is small or full."""

import contextlib
import itertools
import pathlib
import random
import time

from support.caps import ulimit
from support.cluster import Cluster
from support.deployment import NOSPACE, expect, info, pipeline
from support.disk import written_to_files
from support.harness import check, equal, run, scenario
from support.moves import move
from support.server import Server, eventually

MEBIBYTE = 1 << 20
VALUE_BYTES, BATCH_KEYS = 64 << 10, 16


@contextlib.contextmanager
def small_disk(path, mebibytes):
    run("mount", "-t", "tmpfs", "-o", f"size={mebibytes}m", "marline-test", path)
    try:
        yield path / "data"
    finally:
        run("umount", path)


def write(client, mebibyte):
    """Writes the keys of one mebibyte, whose values cannot be compressed. Returns the replies."""
    numbers = range(mebibyte * BATCH_KEYS, (mebibyte + 1) * BATCH_KEYS)
    return pipeline(client, *(("SET", f"k{it}", random.randbytes(VALUE_BYTES)) for it in numbers))


def write_all(client, mebibytes, times=1):
    for _ in range(times):
        for mebibyte in range(mebibytes):
            equal(set(write(client, mebibyte)), {"OK"})


def wait_for_snapshots(node):
    eventually(lambda: info(node, "persistence")["rdb_bgsave_in_progress"] == "0", "a snapshot is running", 60)


def written_bytes(node):
    lines = pathlib.Path(f"/proc/{node.process.pid}/io").read_text().splitlines()
    return int(dict(line.split(": ") for line in lines)["wchar"])


def mebibytes_of(node, pattern="*"):
    total = 0
    for file in node.data.glob(pattern):
        with contextlib.suppress(FileNotFoundError):
            total += file.stat().st_size
    return total / MEBIBYTE


@scenario(only_marline=True, seconds=400)
def a_byte_is_written_about_twice_on_any_number_of_shards():
    for shards in (1, 16):
        options = ["--shards", shards, "--snapshot-log-size", "16mb", "--sync", "never"]
        with Server(data="data", options=options) as node, node.connect() as client:
            write_all(client, 128, times=4)
            wait_for_snapshots(node)
            before = written_bytes(node)
            write_all(client, 128, times=6)
            wait_for_snapshots(node)
            ratio = (written_bytes(node) - before) / (6 * 128 * MEBIBYTE)
            check(ratio < 2.3, f"{shards} shards: {ratio:.2f} bytes for each byte")


@scenario(only_marline=True, seconds=400)
def a_moved_byte_is_logged_twice_and_saved_once():
    mebibytes = 96
    with Cluster(["--snapshot-log-size", "16mb", "--sync", "never"]) as cluster:
        first = cluster.nodes[0]
        with first.connect() as client:
            for field in range(mebibytes * BATCH_KEYS):
                equal(client.call("HSET", "large", field, random.randbytes(VALUE_BYTES)), 1)
        cluster.wait_until_equal()
        for node in cluster.nodes:
            equal(node.call("SAVE", timeout=60), "OK")
        before = [written_to_files(node.process.pid) for node in cluster.nodes]
        move(first, "SPREAD", "", "FORCE")
        equal(first.call("HLEN", "large"), mebibytes * BATCH_KEYS)
        time.sleep(1)
        for node, earlier in zip(cluster.nodes, before, strict=True):
            wait_for_snapshots(node)
            ratio = (written_to_files(node.process.pid) - earlier) / (mebibytes * MEBIBYTE)
            check(2 < ratio < 3.5, f"{node}: {ratio:.2f} bytes for each byte")
            # The segments are removed by another thread, after the snapshot has ended.
            eventually(lambda node=node: mebibytes_of(node, "wal-*") < 64, f"{node} keeps the log of the move", 10)


@scenario(only_marline=True, seconds=200)
def a_restart_begins_no_snapshot_while_the_log_is_shorter_than_the_snapshots():
    with Server(data="data", options=["--snapshot-log-size", "16mb"]) as node:
        with node.connect() as client:
            write_all(client, 128)
            expect(client, ("SAVE", "OK"))
            write_all(client, 20)
        snapshots = sorted(node.data.glob("snapshot-*"))
        node.kill()
        node.start()
        expect(node, ("BLPOP none 1", None))
        wait_for_snapshots(node)
        equal(sorted(node.data.glob("snapshot-*")), snapshots)


@scenario(only_marline=True, seconds=400)
def a_full_disk_with_uneven_shards_accepts_writes_after_half_of_the_keys_are_deleted(tmp_path):
    options = ["--shards", 4, "--snapshot-log-size", "32mb"]
    with small_disk(tmp_path, 600) as data, Server(data=data, options=options) as node, node.connect() as client:
        names, refusals = [], 0
        # A disk that was full only for the log recovers by itself.
        while refusals < 25:
            # Nearly all keys are in one shard, and a small shard is saved after it.
            name = f"small{len(names)}" if len(names) % 50 == 0 else f"{{b}}{len(names)}"
            if client.call("SET", name, random.randbytes(VALUE_BYTES)) == NOSPACE:
                refusals += 1
                time.sleep(0.2)
            else:
                names.append(name)
                refusals = 0
        equal(set(pipeline(client, *(("DEL", it) for it in names[::2]))), {1})
        eventually(lambda: client.call("SET", "later", 1) == "OK", "the disk stays full", 60, 0.2)
        equal(client.call("DBSIZE"), len(names[1::2]) + 1)


@scenario(only_marline=True, seconds=400)
def a_disk_of_the_size_in_the_manual_never_rejects_a_write(tmp_path):
    """The keys take more than twice the rest of the formula, so a log as long as they are does not fit."""
    keys, log = 600, 16
    options = ["--shards", 1, "--snapshot-log-size", f"{log}mb"]
    with small_disk(tmp_path, 3 * keys + 2 * log + 244) as data, Server(data=data, options=options) as node:
        with node.connect() as client:
            for mebibyte in itertools.islice(itertools.cycle(range(keys)), 3 * keys):
                equal(set(write(client, mebibyte)), {"OK"})
                # A client that writes faster than snapshots are written fills any disk.
                if mebibyte % 32 == 0:
                    wait_for_snapshots(node)
        check("disk full" not in node.process_log(), "the disk was full")


@scenario(only_marline=True, seconds=400)
def deleted_keys_return_their_space_and_flushed_ones_stay_in_the_files():
    with Server(data="data", options=["--snapshot-log-size", "16mb"]) as node, Server(data="data") as flushed:
        for it in (flushed, node):
            with it.connect() as client:
                write_all(client, 200)
                expect(client, ("SAVE", "OK"))
        expect(flushed, ("FLUSHALL", "OK"))
        flushed.kill()
        flushed.start()
        with node.connect() as client:
            pipeline(client, *(f"DEL k{it}" for it in range(20 * BATCH_KEYS, 200 * BATCH_KEYS)))
        eventually(lambda: mebibytes_of(node) < 20 + 32 + 4 * 16, "the space is not returned", 90, 0.5)
        check(mebibytes_of(flushed, "snapshot-*") > 100, "the flush cannot be undone")


@scenario(only_marline=True, seconds=400)
def keys_that_expire_on_an_idle_node_return_their_space():
    with Server(data="data") as node, node.connect() as client:
        write_all(client, 100)
        equal(set(pipeline(client, *(f"EXPIRE k{it} 15" for it in range(100 * BATCH_KEYS)))), {1})
        expect(client, ("SAVE", "OK"))
        check(mebibytes_of(node, "snapshot-*") > 90, "the keys have expired before their snapshot")
        eventually(lambda: mebibytes_of(node, "snapshot-*") < 1, "the space is not returned", 120, 0.5)


@scenario(only_marline=True, seconds=400)
def deleting_a_field_of_each_cold_hash_cures_a_full_disk(tmp_path):
    options = ["--maxmemory", "32mb", "--tiering-size", "10gb"]

    def add_hash(number):
        return client.call("HSET", number, *(word for field in "abcd" for word in (field, random.randbytes(25_000))))

    with (
        small_disk(tmp_path, 600) as data,
        Server(data=data, options=options, prefix=ulimit("data", 224)) as node,
        node.connect(timeout=120) as client,
    ):
        # A snapshot frees the space of the log, so the first errors pass.
        count = failures = 0
        while failures < 4:
            if add_hash(count) == 4:
                count += 1
                failures = 0
            else:
                failures += 1
                time.sleep(1)
        for first in range(0, count, 100):
            equal(set(pipeline(client, *(("HDEL", it, "a") for it in range(count)[first : first + 100]))), {1})
        for number in range(count, count + 100):
            eventually(lambda number=number: add_hash(number) == 4, "the disk stays full", 60)
