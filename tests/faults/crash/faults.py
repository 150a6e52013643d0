"""Disks that fail, are full, or are slow. Each scenario gets the options of tests/conftest.py."""

import contextlib
import os
import pathlib
import random
import select
import statistics
import subprocess
import tempfile
import time

from faults.crash.cycles import Statistics, check_database
from faults.crash.load import Load
from faults.crash.model import Model
from support.harness import Skip, check, check_time, contains, equal
from support.node import Node
from support.resp import ErrorReply
from support.server import StartError, eventually, free_port, is_redis

EXIT_DISK = 74
FILL_BYTES = 100_000
# More than a node can store until the disk is full, its ballast included.
FILL_BYTES_MAX = 2 << 30
TMPFS_SIZE = "512m"
SLOW_MS = 2000
TRIALS = 4


def require_marline():
    if is_redis():
        raise Skip("only for Marline")


def fail_under_load(options, field):
    """The Nth call fails under load: the node logs the reason and exits with 74. All acknowledged writes are there
    afterwards, although the data that the failed call covered never reaches the disk."""
    rng, total, model = random.Random(options.seed), Statistics(), Model()
    with Node(encrypted=options.encrypted, faulty=True) as node:
        node.disk.begin_journal()
        for _ in range(TRIALS):
            node.start()
            check_database(node, model, total)
            load = Load(node, model, rng.random())
            time.sleep(rng.uniform(0.1, 0.4))
            setattr(node.disk, field, rng.randint(1, 20))
            code, log = node.exit_code(), node.log_text()
            total.add(load, model)
            check(code != 0 if node.is_redis else code == EXIT_DISK, f"exit code {code}\n{log}")
            check(node.is_redis or "Input/output error" in log or "os error 5" in log, f"no reason in the log: {log}")
            node.disk.lose_power(rng)
            node.disk.begin_journal()
        equal(node.disk.faults, TRIALS, "injected faults")
        node.start()
        check_database(node, model, total)
    return str(total)


def failed_sync_stops_the_node_and_loses_no_write(options):
    return fail_under_load(options, "fail_sync")


def failed_write_stops_the_node_and_loses_no_write(options):
    if is_redis():
        raise Skip("redis-server repeats a failed write")
    return fail_under_load(options, "fail_write")


# No space.

def fill_disk(connection, seed):
    """Sets keys until one is rejected; returns the names of the others."""
    rng, names = random.Random(seed), []
    for number in range(FILL_BYTES_MAX // FILL_BYTES):
        reply = connection.call("SET", f"fill:{number}", rng.randbytes(FILL_BYTES))
        if isinstance(reply, ErrorReply):
            check(reply.startswith("NOSPACE"), f"reply on a full disk: {reply}")
            return names
        equal(reply, "OK")
        names.append(f"fill:{number}")
    raise AssertionError(f"the disk is full, but {FILL_BYTES_MAX >> 20} MiB were written")


def wait_until_writable(client):
    return eventually(lambda: client.call("SET", "space", "free") == "OK", "writes are still rejected")


def check_full_disk(node, seed, fill, free):
    """On a full disk, writes are rejected while reads and deletions succeed. Writes succeed again when there is space.
    After a restart, acknowledged writes are there and rejected ones are not."""
    with node.connect() as one, node.connect() as other:
        for number in range(200):
            equal(one.call("SET", f"small:{number}", f"value {number}"), "OK")
        fill()
        names = fill_disk(one, seed)
        for command in (("SET", "rejected", "x" * 1000), ("MSET", "rejected", "1", "rejected2", "2"),
                        ("INCR", "rejected"), ("APPEND", "small:0", "rejected")):
            reply = other.call(*command)
            check(isinstance(reply, ErrorReply) and reply.startswith("NOSPACE"), f"{command[0]}: {reply!r}")
        for number in range(200):
            equal(other.call("GET", f"small:{number}"), b"value %d" % number)
        for number in range(100, 150):
            equal(other.call("DEL", f"small:{number}"), 1, "DEL on a full disk")
        free()
        waited = wait_until_writable(other)
    node.kill()
    node.start()
    with node.connect() as one:
        for number in range(200):
            value = None if 100 <= number < 150 else b"value %d" % number
            equal(one.call("GET", f"small:{number}"), value, f"small:{number} after the restart")
        for name in names:
            equal(one.call("STRLEN", name), FILL_BYTES, f"{name} after the restart")
        equal(one.call("EXISTS", "rejected", "rejected2", f"fill:{len(names)}"), 0, "rejected writes that exist")
        equal(one.call("GET", "space"), b"free")
    check_time(waited < 5, f"writes were rejected for {waited:.1f} s after there was space")
    return f"{len(names) * FILL_BYTES >> 20} MiB stored, writes succeed {waited:.1f} s after there is space"


def full_disk_rejects_writes_until_there_is_space(options):
    require_marline()
    with Node(encrypted=options.encrypted, faulty=True) as node:
        node.start()

        def fill():
            node.disk.free_bytes, node.disk.limited = 0, 1

        def free():
            check(node.disk.rejected, "the faulty disk rejected nothing: the node does not use it")
            node.disk.limited = 0

        return check_full_disk(node, options.seed, fill, free)


def node_killed_on_a_full_disk_keeps_its_data(options):
    """It starts on the full disk and serves reads, or it exits and logs that the disk is full."""
    require_marline()
    with Node(encrypted=options.encrypted, faulty=True) as node:
        node.start()
        equal(node.call("SET", "small", "value"), "OK")
        node.disk.free_bytes, node.disk.limited = 0, 1
        with node.connect() as connection:
            names = fill_disk(connection, options.seed)
        node.kill()
        try:
            node.start()
            result = "started on the full disk"
        except StartError as error:
            check("disk is full" in str(error), f"no reason in the log: {error}")
            result = "DID NOT START until there was space"
            node.disk.limited = 0
            node.start()
        equal(node.call("GET", "small"), b"value")
        equal(node.call("EXISTS", "small", *names), 1 + len(names))
        node.disk.limited = 0
        with node.connect() as connection:
            wait_until_writable(connection)
        return result


@contextlib.contextmanager
def small_file_system():
    if os.getuid() != 0:
        raise Skip("mounting a small file system needs root")
    with tempfile.TemporaryDirectory(prefix="marline-tmpfs-") as directory:
        done = subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={TMPFS_SIZE}", "marline-test", directory],
                              capture_output=True)
        if done.returncode != 0:
            raise Skip(f"cannot mount a tmpfs: {done.stderr.decode().strip()}")
        try:
            yield pathlib.Path(directory)
        finally:
            subprocess.run(["umount", directory], check=True)


def full_file_system_rejects_writes_until_there_is_space(options):
    """As on the faulty disk, but on a real tmpfs."""
    require_marline()
    with small_file_system() as directory, Node(encrypted=options.encrypted, data=directory / "data") as node:
        node.start()
        filler = directory / "filler"

        def fill():
            with open(filler, "wb", buffering=0) as file, contextlib.suppress(OSError):
                while file.write(bytes(1 << 16)):
                    pass

        return check_full_disk(node, options.seed, fill, filler.unlink)


# A slow disk.

def check_reads_during_sync(node):
    """While a SET waits for a sync of two seconds, GET returns the old value at once."""
    with node.connect() as writer, node.connect() as reader:
        equal(writer.call("CONFIG", "SET", "latency-monitor-threshold", "100"), "OK")
        equal(writer.call("SET", "k", "old"), "OK")
        node.disk.slow_sync_ms = SLOW_MS
        start = time.monotonic()
        writer.send(b"SET k new\r\n")
        latencies, values = [], []
        while not select.select([writer.socket], [], [], 0.05)[0]:
            sent = time.monotonic()
            values.append(reader.call("GET", "k"))
            latencies.append(time.monotonic() - sent)
            is_synced = time.monotonic() - start > SLOW_MS / 1000
            check(values[-1] == b"old" or is_synced, f"GET returns a value that is not durable: {values[-1]}")
        equal(writer.read_reply(), "OK")
        seconds = time.monotonic() - start
        node.disk.slow_sync_ms = 0
        check(seconds > 0.9 * SLOW_MS / 1000, f"SET was acknowledged after {seconds:.2f} s, before it was synced")
        # The first GET may overtake the SET.
        check(values.count(b"old") > 1, "GETs waited for the disk")
        median, longest = statistics.median(latencies), max(latencies)
        check_time(median < 0.1 and longest < 1,
                   f"GETs waited for the disk: {median * 1000:.0f} ms, at most {longest:.2f} s")
        equal(reader.call("GET", "k"), b"new")
        events = reader.call("LATENCY", "LATEST")
        names = [event[0].decode() for event in events if event[3] >= SLOW_MS // 2]
        check(names, f"LATENCY LATEST does not report the slow sync: {events}")
        return (f"{len(latencies)} GETs, at most {longest * 1000:.1f} ms, SET {seconds:.2f} s; "
                f"LATENCY: {', '.join(names)}")


def slow_sync_does_not_delay_reads(options):
    with Node(encrypted=options.encrypted, faulty=True) as node:
        node.start()
        return check_reads_during_sync(node)


# The data directory.

def second_process_on_the_same_directory_is_rejected(options):
    require_marline()
    with Node(encrypted=options.encrypted) as node:
        node.start()
        equal(node.call("SET", "k", "v"), "OK")
        code, output = node.tool(*node.command(free_port())[1:])
        equal(code, 1, "exit code of the second process")
        contains(output, "another process uses")
        equal(node.call("GET", "k"), b"v")


ALL = [failed_sync_stops_the_node_and_loses_no_write, failed_write_stops_the_node_and_loses_no_write,
       full_disk_rejects_writes_until_there_is_space, node_killed_on_a_full_disk_keeps_its_data,
       full_file_system_rejects_writes_until_there_is_space, slow_sync_does_not_delay_reads,
       second_process_on_the_same_directory_is_rejected]
