"""Backups on a schedule and through pipes, and the keys that encrypt them."""

import concurrent.futures
import contextlib
import datetime
import os
import select
import signal
import socket
import socketserver
import struct
import subprocess
import threading
import time

from support.cluster import Cluster
from support.deployment import info
from support.harness import check, contains, equal, run, scenario
from support.server import Server, eventually, marline_binary, patience


def tool(*args, code=0, stdin=b""):
    done = subprocess.run([marline_binary(), *map(str, args)], input=stdin, capture_output=True, check=False)
    equal(done.returncode, code, done.stderr.decode())
    return done.stderr.decode() if code else done.stdout


@scenario(only_marline=True)
def a_schedule_outlasts_its_node_and_keeps_the_newest_backups_and_all_other_files(tmp_path):
    old = [tmp_path / f"marline-2020010{day}T000000Z.backup" for day in (1, 2, 3)]
    others = [tmp_path / name for name in ("marline-notes.backup", "marline-29990101T000000Z.backup")]
    for path in old + others:
        path.touch()
    with Server(data="data", options=["--backup-max-age", "3s"]) as node:
        node.call("SET", "a", 1)
        contains(info(node, "nodes")["marline_verdict"], "there is no backup yet")
        node.kill()
        command = [node.binary, "backup", "--every", "1s", "--keep", "2", node.address, tmp_path]
        with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as schedule:
            try:
                check(any("trying again" in line for line in schedule.stderr), "the schedule has ended")
                check(all(it.exists() for it in old), "a failure has removed a backup")
                node.start()
                eventually(lambda: not any(it.exists() for it in old), "old backups stay")
                eventually(lambda: info(node, "nodes")["marline_verdict"].startswith("Healthy"), "still no backup")
            finally:
                schedule.terminate()
        tool("backup", "--keep", 1, node.address, tmp_path)
        [mark, kept] = sorted(set(tmp_path.iterdir()) ^ set(others))
        equal(mark.name, f".{kept.name}.{node.call('CLUSTER', 'ID').decode()}")
        contains(run(node.binary, "backup", "--verify", kept), "1 keys")
        node.kill()
        node.start()
        eventually(lambda: "the latest backup is" in info(node, "nodes")["marline_verdict"], "the age is forgotten")
        contains(run("curl", "-sS", f"http://127.0.0.1:{node.port + 100}/metrics"), "\nmarline_backup_age_seconds ")


@scenario(only_marline=True, quick=True)
def backups_and_dumps_pass_through_pipes_and_a_truncated_one_writes_nothing(tmp_path):
    with Server(data="data") as node:
        node.call("SET", "a", "1")
        backup = tool("backup", node.address, "-")
        contains(tool("backup", "--verify", "-", stdin=backup).decode(), "1 keys")
        contains(tool("restore", "-", "--data", tmp_path, stdin=backup).decode(), "1 keys")
        for data in (backup, tool("export", node.address, "-"), tool("export", "-", "-", stdin=backup)):
            node.call("FLUSHALL")
            contains(tool("import", node.address, "-", stdin=data[:-5], code=1), "stdin")
            equal(node.call("DBSIZE"), 0)
            tool("import", node.address, "/dev/stdin", stdin=data)
            equal(node.call("GET", "a"), b"1")


@scenario(only_marline=True)
def one_command_rotates_all_members_and_one_keyring_opens_all_backups(tmp_path):
    keyrings, own = [tmp_path / f"{number}.keys" for number in range(3)], tmp_path / "backup.keys"
    backups = [tmp_path / "first", tmp_path / "second"]
    tool("keys", "add", own)
    with Cluster(["--backup-keys", own], shards=6, keyrings=keyrings) as cluster:
        first, second, third = cluster.nodes
        equal({first.call("SET", number, "secret") for number in range(30)}, {"OK"})
        for key, backup in enumerate(backups, 1):
            contains(tool("backup", "--encryption-keys", own, second.address, backup).decode(), "30 keys")
            contains(tool("backup", "--verify", backup).decode(), f"with key {key}")
            equal(tool("keys", "rotate", second.address).count(f"key {key + 1}".encode()), 3)
            tool("keys", "add", own)
        check(all("marline_backup_age_seconds" in info(node) for node in cluster.nodes), "a member lacks the age")
        contains(
            tool("backup", "--encryption-keys", keyrings[0], first.address, tmp_path / "no", code=1), "does not open"
        )
        check(not (tmp_path / "no").exists(), "a backup without its key was stored")
        own.chmod(0o644)
        message = tool("backup", first.address, tmp_path / "no", code=1)
        check("chmod 600" in message and "no leader" not in message, message)
        own.chmod(0o600)
        first.kill()
        contains(tool("keys", "rotate", third.address, code=1), f"not rotated: {first.address};")
        equal([it.read_text().splitlines()[-1][0] for it in keyrings], ["3", "4", "4"])
    for backup in backups:
        with Server() as node:
            tool("import", "--encryption-keys", own, node.address, backup)
            equal(node.call("DBSIZE"), 30)
            check("marline_backup_age_seconds" not in info(node), "the age of another cluster's backup was imported")


@scenario(only_marline=True)
def members_that_share_a_keyring_read_their_data_after_a_rotation(tmp_path):
    tool("keys", "add", tmp_path / "keys")
    with Cluster(keyrings=[tmp_path / "keys"] * 3) as cluster:
        output = tool("keys", "rotate", cluster.nodes[0].address).decode()
        equal(cluster.nodes[0].call("SET", "a", 1), "OK")
        cluster.wait_until_caught_up()
        for node in cluster.nodes:
            node.kill()
            tool("check", "--encryption-keys", tmp_path / "keys", node.data)
        equal([output.count(f"key {key},") for key in (2, 3, 4)], [1, 1, 1])


@scenario(only_marline=True)
def simultaneous_rotations_of_a_shared_keyring_keep_every_key(tmp_path):
    tool("keys", "add", tmp_path / "keys")
    with Cluster(keyrings=[tmp_path / "keys"] * 3) as cluster, concurrent.futures.ThreadPoolExecutor(3) as pool:
        ids = pool.map(lambda node: int(node.call("KEY", "ROTATE")), cluster.nodes * 10)
        equal(sorted(ids), list(range(2, 32)))
        for node in cluster.nodes:
            node.kill()
            tool("check", "--encryption-keys", tmp_path / "keys", node.data)


@scenario(only_marline=True, quick=True)
def a_rotation_keeps_an_added_key_and_rejects_another_keyring(tmp_path):
    keyring, other = tmp_path / "keys", tmp_path / "other"
    with Server(data="data", options=["--encryption-keys", keyring]) as node:
        tool("keys", "add", keyring)
        before = keyring.read_text()
        equal(node.call("KEY", "ROTATE"), b"3")
        contains(keyring.read_text(), before)
        tool("keys", "add", other)
        before = other.read_text()
        other.replace(keyring)
        contains(tool("keys", "rotate", node.address, code=1), "it lacks key 3 of this node")
        equal(keyring.read_text(), before)


@contextlib.contextmanager
def relay(node, action, trigger=b"BACKUP"):
    """Yields an address of the node. Calls `action` before the first `trigger` reaches the node."""
    actions = [action]

    class Handler(socketserver.BaseRequestHandler):
        def handle(self):
            with contextlib.suppress(OSError), socket.create_connection((node.host, node.port)) as upstream:
                peers = {upstream: self.request, self.request: upstream}
                while data := (ready := select.select(list(peers), [], [])[0][0]).recv(1 << 16):
                    if trigger in data and actions:
                        actions.pop()()
                    peers[ready].sendall(data)

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever).start()
        try:
            yield f"127.0.0.1:{server.server_address[1]}"
        finally:
            server.shutdown()


@contextlib.contextmanager
def running_schedule(log, *args):
    with log.open("w") as output:
        process = subprocess.Popen([marline_binary(), "backup", *args], stdout=output, stderr=output)
    try:
        yield
    finally:
        process.kill()
        process.wait(patience(10))


@scenario(only_marline=True)
def a_schedule_tries_again_if_its_node_freezes_during_a_backup(tmp_path):
    with (
        Server(data="data") as node,
        relay(node, lambda: node.process.send_signal(signal.SIGSTOP)) as address,
        running_schedule(tmp_path / "log", "--every", "1s", "--timeout", "2", address, tmp_path),
    ):
        try:
            eventually(lambda: "trying again" in (tmp_path / "log").read_text(), "the schedule still waits")
        finally:
            node.process.send_signal(signal.SIGCONT)
        contains((tmp_path / "log").read_text(), "may still have its copy")
        eventually(lambda: list(tmp_path.glob("marline-*.backup")), "there is no backup")


@scenario(only_marline=True)
def a_backup_may_take_longer_than_the_timeout_while_its_node_replies(tmp_path):
    with Server(data="data") as node, relay(node, lambda: time.sleep(9)) as address:
        node.call("SET", "a", 1)
        contains(tool("backup", "--timeout", 3, address, tmp_path / "backup").decode(), "1 key")


@scenario(only_marline=True)
def a_backup_skips_a_frozen_node_at_the_beginning_of_its_list(tmp_path):
    with Cluster() as cluster:
        frozen = cluster.leader_of("0")
        other = next(node for node in cluster.nodes if node is not frozen)
        equal(frozen.call("SET", "a", 1), "OK")
        frozen.process.send_signal(signal.SIGSTOP)
        output = tool("backup", "--timeout", 3, "-h", f"{frozen.address},{other.address}", tmp_path / "backup")
        contains(output.decode(), "1 key")
        contains(str(info(other)), "marline_backup_age_seconds")


@scenario(only_marline=True)
def a_restarted_schedule_prints_when_the_next_backup_is_due(server, tmp_path):
    now, log = datetime.datetime.now(datetime.UTC), tmp_path / "log"
    (tmp_path / f"marline-{now:%Y%m%dT%H%M%SZ}.backup").touch()
    with running_schedule(log, "--every", "6h", server.address, tmp_path):
        eventually(log.read_text, "nothing is printed")
    equal(log.read_text(), f"the next backup is due at {now + datetime.timedelta(hours=6):%FT%TZ}\n")


@scenario(only_marline=True)
def a_tool_that_is_ended_by_a_signal_leaves_no_copy_for_long(tmp_path):
    def interrupt(number):
        """Sends the signal when the tool has stored the first piece."""
        is_reading, is_sent = threading.Event(), threading.Event()
        with (
            relay(node, lambda: is_reading.set() or is_sent.wait(), b"$7\r\n1048576\r\n$7") as address,
            subprocess.Popen([node.binary, "backup", address, tmp_path / "backup"]) as process,
        ):
            try:
                check(is_reading.wait(patience(10)), "the tool does not read")
                equal(len(node.call("BACKUP", "LIST")), 4, "names and sizes of the copies")
                process.send_signal(number)
                process.wait(patience(10))
            finally:
                is_sent.set()

    with Server(data="data") as node:
        node.call("SET", "a", os.urandom(2 << 20))
        equal(node.call("BACKUP", "fetched-by-hand"), "OK")
        for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP, signal.SIGKILL):
            interrupt(number)
            eventually(lambda: os.listdir(node.data / "backups") == ["fetched-by-hand"], f"a copy after {number!r}")
        equal(len(os.listdir(tmp_path)), 1, "incomplete files of the tool")
        tool("backup", node.address, tmp_path / "backup")
        equal(os.listdir(tmp_path), ["backup"])


@scenario(only_marline=True)
def the_copy_of_a_tool_ends_with_a_reset_during_its_creation_and_with_the_node():
    name = "fetched-1-00000000000000aa"
    with Server(data="data") as node:
        node.call("SET", "a", os.urandom(20 << 20))
        with node.connect() as client:
            client.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            client.send(f"BACKUP {name}\r\n".encode())
            eventually(lambda: os.listdir(node.data / "backups"), "the backup does not begin", interval=0.001)
        eventually(lambda: f"backup {name}: removed" in node.process_log(), "the copy stays")
        with node.connect() as client:
            equal([client.call("BACKUP", it) for it in (name, "monday")], ["OK", "OK"])
            node.kill()
        node.start()
        equal(os.listdir(node.data / "backups"), ["monday"])
