"""Tests of the crash tests: they must find injected losses, and must not report correct servers."""

import os
import pathlib
import tempfile

from faults.crash.cycles import Statistics, kill_cycles, power_cycles
from faults.crash.faults import check_reads_during_sync, require_marline
from faults.crash.model import MISSING, Model, Write
from support.disk import HEADER, FaultyDisk
from support.harness import check, equal
from support.node import Node
from support.server import REDIS, StartError

# Values of FaultyDisk.ignore_syncs.
FILES, DIRECTORY = 1, 2


def failure_of(test):
    """The message of a test that must fail."""
    try:
        test()
    except (AssertionError, StartError) as error:
        return str(error)
    raise AssertionError("the test has found nothing")


def check_loss_is_found(cycles, options, **node):
    total = Statistics()
    with Node(REDIS, **node) as redis:
        message = failure_of(lambda: cycles(5, options.seed, total, redis))
    check(total.lost > 0, f"no loss was found, but: {message}")
    return f"found: lost={total.lost} in {total.cycles} cycles"


def kill_cycles_find_a_server_without_persistence(options):
    return check_loss_is_found(kill_cycles, options, sync="off")


def power_cycles_find_a_server_that_syncs_every_second(options):
    return check_loss_is_found(power_cycles, options, sync="1s", faulty=True)


def power_cycles_accept_a_server_that_syncs_every_write(options):
    total = Statistics()
    with Node(REDIS, faulty=True) as redis:
        power_cycles(5, options.seed, total, redis)
    return str(total)


def check_ignored_syncs_are_found(options, what):
    """Syncs of the node under test do nothing after its first start: it loses writes, or does not start."""
    require_marline()
    with Node(faulty=True) as node:
        node.start()
        node.kill()
        node.disk.ignore_syncs = what
        return "found: " + failure_of(lambda: power_cycles(20, options.seed, Statistics(), node)).splitlines()[0]


def power_cycles_find_ignored_file_syncs(options):
    return check_ignored_syncs_are_found(options, FILES)


def power_cycles_find_ignored_directory_syncs(options):
    return check_ignored_syncs_are_found(options, DIRECTORY)


def reads_that_wait_for_a_sync_are_found(_options):
    with Node(REDIS, faulty=True) as redis:
        redis.start()
        return "found: " + failure_of(lambda: check_reads_during_sync(redis))


def sample():
    """A model with acknowledged and unacknowledged writes, and the state after the acknowledged ones."""
    model = Model()
    a, b, c, receipt = (model.key(name) for name in ("a", "b", "c", "receipt"))
    model.account("x"), model.account("y")
    counter = model.counter("n")
    acknowledged = [Write("SET a", [(a, (b"1", None))]),
                    Write("MSET a b", [(a, (b"2", None)), (b, (b"2", None))]),
                    Write("SET c", [(c, (b"1", 77))]),
                    Write("SET c", [(c, (b"2", 77))]),
                    Write("transfer", [(receipt, (b"r1", None))], [("x", -5), ("y", 5)]),
                    Write("INCR n", counter=counter)]
    for write in acknowledged:
        write.acknowledge()
    counter.replies.append(1)
    unknown = [Write("MSET a b", [(a, (b"3", None)), (b, (b"3", None))]),
               Write("RENAME c d", [(model.key("d"), (b"2", 77)), (c, MISSING)]),
               Write("transfer", [(receipt, (b"r2", None))], [("x", -7), ("y", 7)]),
               Write("INCR n", counter=counter)]
    model.writes = acknowledged + unknown
    state = {"a": (b"2", None), "b": (b"2", None), "c": (b"2", 77), "receipt": (b"r1", None),
             "x": (b"-5", None), "y": (b"5", None), "n": (b"1", None)}
    return model, state


def model_finds_every_kind_of_problem(_options):
    valid = [{}, {"a": b"3", "b": b"3"}, {"c": None, "d": (b"2", 77)}, {"receipt": b"r2", "x": b"-12", "y": b"12"},
             {"n": b"2"}]
    invalid = [("lost", {"a": b"1"}), ("lost", {"a": None}), ("lost", {"c": (b"1", 77)}),
               ("never written", {"a": b"9"}), ("never written", {"c": (b"2", None)}),
               ("partial", {"a": b"3"}), ("partial", {"b": b"3"}), ("partial", {"c": None}),
               ("partial", {"d": (b"2", 77)}), ("partial", {"receipt": b"r2"}), ("partial", {"x": b"-12", "y": b"12"}),
               ("partial", {"x": b"-12"}), ("phantom", {"z": b"1"}), ("lost", {"n": None}), ("duplicate", {"n": b"3"}),
               ("lost", {"receipt": None, "x": b"0", "y": b"0"})]
    for kind, change in [(None, change) for change in valid] + invalid:
        model, state = sample()
        for name, value in change.items():
            state[name] = value if isinstance(value, tuple) else (value, None)
        state = {name: value for name, value in state.items() if value[0] is not None}
        equal({problem.kind for problem in model.problems(state)}, {kind} if kind else set(), f"problems of {change}")
    model, state = sample()
    model.keys["a"].read(b"3", 0)
    equal({problem.kind for problem in model.problems(state)}, {"lost"}, "problems after a read was undone")
    check(not model.keys["a"].read(b"1", model.keys["a"].oldest), "a stale read was not found")
    return f"{len(invalid) + 2} problems found, {len(valid)} valid states accepted"


def journal_of_the_faulty_disk_survives_a_kill(_options):
    """A kill leaves a part of a record, or a changed name without one: later records can still be read."""
    with tempfile.TemporaryDirectory(prefix="marline-disk-") as place:
        data = pathlib.Path(place) / "data"
        data.mkdir()
        for name in ("kept", "renamed", "removed"):
            (data / name).write_bytes(b"old")
        disk = FaultyDisk(data, f"{place}/faults")
        disk.begin_journal()
        inode = disk.names["kept"]

        def record_write(old, new, length):
            with open(disk.control / "journal", "ab") as journal:
                journal.write(HEADER.pack(b"W", inode, 0, 3, len(old), length) + old + new)

        record_write(b"", b"part", 1000)
        os.rename(data / "renamed", data / "new name")
        os.unlink(data / "removed")
        (data / "created").write_bytes(b"")
        disk.complete_journal()
        (data / "kept").write_bytes(b"new")
        record_write(b"old", b"new", 3)
        writes, name_changes, _ = disk.unsynced()
        equal({inode: [write.new for write in pending] for inode, pending in writes.items()}, {inode: [b"new"]},
              "writes after a part of a record")
        equal(sorted((change.kind, change.old, change.new) for change in name_changes),
              [("C", b"created", b""), ("R", b"renamed", b"new name"), ("U", b"removed", b"")],
              "changes without a record")
        disk.complete_journal()
        equal(len(disk.unsynced()[1]), 3, "changes of names after a second repair")


ALL = [model_finds_every_kind_of_problem, journal_of_the_faulty_disk_survives_a_kill,
       kill_cycles_find_a_server_without_persistence, power_cycles_find_a_server_that_syncs_every_second,
       power_cycles_accept_a_server_that_syncs_every_write, power_cycles_find_ignored_file_syncs,
       power_cycles_find_ignored_directory_syncs, reads_that_wait_for_a_sync_are_found]
