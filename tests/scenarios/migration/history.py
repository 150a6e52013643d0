"""`keep-history`, `marline history` and `marline restore --until`."""

import contextlib
import itertools
import os
import re
import shutil
import signal
import subprocess
import tempfile
import threading
import time

from support.cluster import Cluster
from support.deployment import info
from support.harness import check, contains, equal, run, scenario
from support.server import Server, eventually, marline_binary

KEEP = ["--keep-history", "1h"]


def refusal(*args, code=1):
    done = subprocess.run([marline_binary(), *map(str, args)], capture_output=True, text=True, check=False)
    equal(done.returncode, code, done.stdout + done.stderr)
    return done.stderr


def warnings(until, *directories):
    with tempfile.TemporaryDirectory() as data:
        return refusal("restore", *directories, "--until", until, "--data", data, code=0)


def moment(node):
    """A time after all writes so far and before all later ones."""
    time.sleep(0.02)
    seconds, microseconds = map(int, node.call("TIME"))
    time.sleep(0.02)
    return f"{seconds}.{microseconds:06}"


def times_of(command, *args):
    return re.findall(f"^(\\S+Z) {command}", run(marline_binary(), "history", *args), re.MULTILINE)


@contextlib.contextmanager
def restored(until, *args, options=()):
    with tempfile.TemporaryDirectory() as data:
        run(marline_binary(), "restore", *options, *args, "--until", until, "--data", data)
        run(marline_binary(), "check", *options, data)
        with Server(data=data, options=options) as node:
            yield node


def fill_log(node, mebibytes=20):
    """Writes more than a segment, and lets a snapshot replace it."""
    with node.connect() as client:
        equal({client.call("SET", "filler", "x" * (1 << 20)) for _ in range(mebibytes)}, {"OK"})
        equal(client.call("SAVE"), "OK")


def history_files(node):
    return sorted(it.name for it in node.data.glob("history.*"))


@scenario(only_marline=True, quick=True)
def a_flush_in_a_pipeline_is_undone_with_every_write_before_it():
    with Server(data="data", options=["--shards", 4]) as node, node.connect() as client:
        before = [("SET", number, "old") for number in range(50)]
        list(client.pipeline([*before, ("FLUSHALL",), ("SET", 0, "new"), ("SET", "later", 1)]))
        [at] = times_of("FLUSHALL", node.data)
        with restored(at, node.data) as past:
            equal([past.call("DBSIZE"), past.call("GET", 0), past.call("INCR", "n")], [50, b"old", 1])
            past.terminate()
            run(node.binary, "import", "--no-overwrite", node.address, past.data)
        equal(client.call("MGET", 0, 49, "later"), [b"new", b"old", b"1"])


@scenario(only_marline=True)
def a_transaction_or_script_that_flushes_is_left_out_whole():
    script = ("EVAL", "redis.call('MSET', 'a', 2, 'b', 2) redis.call('FLUSHDB')", 0)
    for unit in ([("MULTI",), ("SET", "a", 2), ("FLUSHDB",), ("EXEC",)], [script]):
        with Server(data="data", options=["--shards", 4]) as node, node.connect() as client:
            client.call("MSET", "a", 1, "b", 1)
            list(client.pipeline(unit))
            with restored(*times_of("FLUSHDB in database 0", node.data), node.data) as past:
                equal(past.call("MGET", "a", "b"), [b"1", b"1"])


@scenario(only_marline=True)
def every_moment_is_restored_across_snapshots_restarts_and_key_rotations(tmp_path):
    keys = ["--encryption-keys", tmp_path / "keys"]
    with Server(data="data", options=keys) as node:
        equal(node.call("CONFIG", "SET", "keep-history", "1h"), "OK")
        moments = []
        for number in range(3):
            node.call("RPUSH", "list", number)
            moments.append(moment(node))
            node.call("KEY", "ROTATE")
            fill_log(node)
            node.kill()
            node.start()
        eventually(lambda: int(info(node)["marline_history_bytes"]) > 0, "INFO lacks the history")
        for length, until in enumerate(moments, 1):
            with restored(until, node.data, options=keys) as past:
                equal(past.call("LLEN", "list"), length)
        contains(refusal("history", node.data), "--encryption-keys")


@scenario(only_marline=True)
def a_time_that_the_files_do_not_reach_is_refused_with_the_earliest_one(tmp_path):
    with Server(data="data", options=KEEP) as node:
        node.call("SET", "a", 1)
        until = moment(node)
        fill_log(node)
        eventually(lambda: history_files(node), "no file is kept")
        node.call("CONFIG", "SET", "keep-history", "1s")
        eventually(lambda: not history_files(node), "the history does not expire")
        message = refusal("restore", node.data, "--until", until, "--data", tmp_path / "new")
        check(not (tmp_path / "new").exists(), "a directory was created")
        with restored(re.search(r"since (\S+)", message)[1], node.data) as past:
            equal(past.call("DBSIZE"), 2)
        contains(refusal("restore", node.data, "--until", "1s", "--data", node.data, "--force"), "another directory")
        contains(refusal("restore", node.data, "--data", tmp_path, code=2), "--until TIME")


@scenario(only_marline=True)
def deleted_keys_are_listed_as_text_and_restored():
    with Server(data="data") as node:
        node.call("MSET", "user:\n\x1b", 1, "other", 2)
        moment(node)
        node.call("UNLINK", "user:\n\x1b", "other", "absent")
        equal(len(times_of("DEL of 2 keys", node.data)), 1)
        [at] = times_of(re.escape(r'DEL of 1 key in database 0: "user:\n\x1b"'), node.data, "--pattern", "user:*")
        with restored(at, node.data) as past:
            equal(past.call("DBSIZE"), 2)


@scenario(only_marline=True)
def a_full_disk_shortens_the_history_and_rejects_no_write(tmp_path):
    run("mount", "-t", "tmpfs", "-o", "size=200m", "marline-test", tmp_path)
    try:
        with Server(data=tmp_path / "data", options=KEEP) as node:
            moments = []
            for _ in range(15):
                node.call("INCR", "round")
                moments.append(moment(node))
                fill_log(node)
            contains(node.process_log(), "the history gets shorter")
            with restored(moments[-2], node.data) as past:
                equal(past.call("GET", "round"), b"14")
            contains(refusal("restore", node.data, "--until", moments[0], "--data", node.home / "new"), "do not have")
    finally:
        run("umount", tmp_path)


@scenario(only_marline=True)
def members_under_load_together_restore_exactly_what_a_flush_has_deleted(tmp_path):
    keyrings = [tmp_path / f"{number}.keys" for number in range(3)]
    keys = [word for it in keyrings for word in ("--encryption-keys", it)]
    written, done = [], threading.Event()

    def write(node):
        with node.connect() as client:
            for number in itertools.takewhile(lambda _: not done.is_set(), itertools.count()):
                written.append(client.call("SET", number, 1))

    options = [*KEEP, "--replicas", 2, "--snapshot-interval", 1]
    with Cluster(options, shards=8, keyrings=keyrings) as cluster:
        first, directories = cluster.nodes[0], [node.data for node in cluster.nodes]
        writer = threading.Thread(target=write, args=[first])
        writer.start()
        try:
            eventually(lambda: history_files(first), "no snapshot is replaced")
            equal(cluster.nodes[1].call("FLUSHALL"), "OK")
            [at] = times_of("FLUSHALL", *directories, *keys)
            contains(refusal("restore", first.data, *keys, "--until", at, "--data", tmp_path / "new"), "also name the")
            with restored(at, *directories, *keys[2:], options=keys[:2]) as past:
                deleted = past.call("KEYS", "*")
        finally:
            done.set()
            writer.join()
        equal(set(written), {"OK"})
        equal(sorted(map(int, deleted + first.call("KEYS", "*"))), list(range(len(written))))


@scenario(only_marline=True)
def a_backup_that_fills_another_file_system_leaves_the_history_and_rejects_no_write(tmp_path):
    (tmp_path / "backups").mkdir()
    run("mount", "-t", "tmpfs", "-o", "size=64k", "marline-test", tmp_path / "backups")
    try:
        with Server(data=tmp_path, options=KEEP) as node:
            node.call("SET", "incompressible", os.urandom(1 << 20))
            until = moment(node)
            fill_log(node)
            eventually(lambda: history_files(node), "no file is kept")
            contains(refusal("backup", node.address, node.home / "backup"), "saving failed")
            equal(node.call("SET", "later", 1), "OK")
            with restored(until, node.data) as past:
                equal(past.call("KEYS", "*"), [b"incompressible"])
    finally:
        run("umount", tmp_path / "backups")


@scenario(only_marline=True, alone=True)
def uncommitted_writes_of_a_deposed_leader_are_reported_and_yield_to_a_later_term():
    with Cluster(KEEP) as cluster:
        deposed = cluster.leader_of("0")
        others = [node for node in cluster.nodes if node is not deposed]
        equal(deposed.call("SET", "k", "committed"), "OK")
        before = moment(deposed)
        with deposed.connect() as client:
            for node in others:
                node.process.send_signal(signal.SIGSTOP)
                os.waitpid(node.process.pid, os.WUNTRACED)
            client.send(b"DEL k\r\n")
            eventually(lambda: times_of("DEL", deposed.data), "the write is not in the log")
            for node in (deposed, *others):
                node.kill()
        until = f"{time.time():.3f}"
        [at] = times_of("DEL", deposed.data)
        contains(refusal("restore", deposed.data, "--until", until, "--data", deposed.home / "new"), "--incomplete")
        unconfirmed = f"shards [0], from {at} on, are restored but not known to be committed"
        contains(warnings(until, deposed.data, "--incomplete"), unconfirmed)
        equal(warnings(before, deposed.data), "")
        for node in others:
            node.launch()
        successor = cluster.leader_of("0")
        equal(successor.call("SET", "later", 1), "OK")
        equal(warnings(until, successor.data, deposed.data), "")
        with restored(until, successor.data, deposed.data) as past:
            equal(past.call("MGET", "k", "later"), [b"committed", None])


@scenario(only_marline=True, alone=True)
def a_member_that_may_lag_is_restored_only_with_another_one_or_as_incomplete(tmp_path):
    with Cluster(KEEP) as cluster:
        leader = cluster.leader_of("0")
        lagging = next(node for node in cluster.nodes if node is not leader)
        equal(leader.call("SET", "k", "old"), "OK")
        cluster.wait_until_caught_up()
        lagging.kill()
        equal(leader.call("SET", "k", "new"), "OK")
        until = moment(leader)
        for directories in ([lagging.data], [lagging.data, lagging.data]):
            message = refusal("restore", *directories, "--until", until, "--data", tmp_path / "new")
            contains(message, "has no write to the shards [0]")
        with restored(until, lagging.data, "--incomplete") as past:
            equal(past.call("GET", "k"), b"old")
        with restored(until, lagging.data, leader.data) as past:
            equal(past.call("GET", "k"), b"new")


@scenario(only_marline=True)
def writes_that_share_the_log_entry_of_a_flush_are_counted_in_a_warning():
    with Server(data="data", options=["--shards", 4]) as node, node.connect() as client:
        list(client.pipeline([("SET", "a", 1), ("FLUSHALL",)]))
        equal(warnings(*times_of("FLUSHALL", node.data), node.data), "")
        before = [("SET", number, 1) for number in range(20)]
        list(client.pipeline([*before, ("MULTI",), ("SET", "a", 2), ("FLUSHDB",), ("EXEC",)]))
        [at] = times_of("FLUSHDB", node.data)
        with restored(at, node.data) as past:
            contains(warnings(at, node.data), f"is left out with {21 - past.call('DBSIZE')} write")


@scenario(only_marline=True)
def a_future_time_a_wrong_directory_and_a_dump_of_redis_are_named(tmp_path):
    with Server(data="data") as node:
        node.call("SET", "a", 1)
        equal(warnings(moment(node), node.data), "")
        future = refusal("restore", node.data, "--until", "2999-01-01T00:00Z", "--data", tmp_path / "future")
        contains(future, "2999-01-01T00:00:00.000Z is in the future")
        with restored("0s", node.data) as latest:
            equal(latest.call("GET", "a"), b"1")
        contains(refusal("history", node.home), "is not the data directory of a node")
        run(node.binary, "export", node.address, tmp_path / "dump.rdb")
        contains(refusal("restore", tmp_path / "dump.rdb", "--data", tmp_path / "new"), "use marline import")


@contextlib.contextmanager
def small_disk(path, mebibytes):
    run("mount", "-t", "tmpfs", "-o", f"size={mebibytes}m", "marline-test", path)
    try:
        yield
    finally:
        run("umount", path)


def fill_disk(path):
    with contextlib.suppress(OSError), open(path, "ab", buffering=0) as file:
        while True:
            file.write(bytes(1 << 20))


@scenario(only_marline=True)
def a_history_that_fills_its_disk_leaves_space_to_undo_a_flush_and_is_reported(tmp_path):
    with small_disk(tmp_path, 400), Server(data=tmp_path / "data", options=KEEP) as node:
        equal({node.call("SET", number, os.urandom(1 << 20)) for number in range(30)}, {"OK"})
        equal(int(info(node)["marline_history_shortfall_seconds"]), 0)
        for _ in range(6):
            fill_log(node)
        equal(node.call("FLUSHALL"), "OK")
        for _ in range(4):
            fill_log(node)
        eventually(lambda: shutil.disk_usage(tmp_path).free > 64 << 20, "the history leaves no space")
        [at] = times_of("FLUSHALL", node.data)
        contains(run(node.binary, "restore", node.data, "--until", at, "--data", tmp_path / "before"), "31 keys")
        eventually(lambda: "health: the history of the node is" in node.process_log(), "the log has no warning")
        node.kill()
        node.start()
        eventually(lambda: "shorter than keep-history" in info(node, "nodes")["marline_verdict"], "no warning")
        metrics = run("curl", "-sS", f"http://127.0.0.1:{node.port + 100}/metrics")
        shortfall = float(re.search(r"^marline_history_shortfall_seconds (.*)", metrics, re.MULTILINE)[1])
        check(3000 < shortfall <= 3600, f"the shortfall is {shortfall} s")
        node.call("CONFIG", "SET", "keep-history", "1s")
        eventually(lambda: "keep-history" not in info(node, "nodes")["marline_verdict"], "the warning stays")


@scenario(only_marline=True)
def files_of_the_history_that_are_linked_or_open_are_not_removed_in_vain(tmp_path):
    with small_disk(tmp_path, 400), Server(data=tmp_path / "data", options=KEEP) as node:
        for _ in range(10):
            fill_log(node)
        # Afterwards no further file enters the history.
        node.terminate()
        kept = [node.data / name for name in history_files(node)]
        for file in kept:
            os.link(file, tmp_path / file.name)
        node.start()
        fill_disk(tmp_path / "other")
        with node.connect() as client:
            eventually(lambda: client.call("SET", "filler", "x" * (1 << 20)) != "OK", "the disk does not fill")
        check(all(it.exists() for it in kept), "linked files were removed")
        with contextlib.ExitStack() as readers:
            for file in kept:
                readers.enter_context(file.open("rb"))
                (tmp_path / file.name).unlink()
            eventually(lambda: node.call("SET", "filler", "x" * (1 << 20)) == "OK", "writes are still rejected")
            check(kept[-1].exists(), "all open files were removed")
