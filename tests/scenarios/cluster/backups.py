"""`marline backup`, `marline import` of backups and data directories, and `marline check`."""

import contextlib
import os
import pathlib
import random
import re
import shutil
import subprocess
import tempfile
import threading
import time

from support.cluster import Cluster
from support.harness import check, contains, equal, run, scenario
from support.server import ROOT, Connection, Server, StartError, eventually, free_port, free_ports, marline_binary

COUNTERS = 50


@contextlib.contextmanager
def temporary_directory():
    with tempfile.TemporaryDirectory(prefix="marline-backups-") as path:
        yield pathlib.Path(path)


def tool(*args, **more):
    return run(marline_binary(), *args, **more)


def encryption(keys):
    """The option for a file of keys; nothing without one."""
    return ["--encryption-keys", keys] if keys else []


def node(directory, keys=None, options=()):
    return Server(options=["--shards", 5, *encryption(keys), *options], data=directory)


def set_all(connection, commands):
    for reply in connection.pipeline(commands):
        equal(reply, "OK")


def fill(connection):
    """Sets keys of all sizes, a third of them with an expiry; returns {key: (value, expiry in ms or -1)}."""
    rng, now_ms = random.Random(3), int(time.time() * 1000)
    keys = {}
    for number in range(3000):
        value = b"value %d " % number * (number % 15)
        keys[b"key:%d" % number] = (value, now_ms + 3_600_000 + number if number % 3 == 0 else -1)
    keys[b"binary \0\r\n\xff"] = (bytes(range(256)), -1)
    keys[b""] = (b"no name", -1)
    keys[b"canary"] = (rng.randbytes(100), -1)
    keys[b"large"] = (rng.randbytes(9_000_000), -1)
    set_all(connection, [["SET", name, value] + (["PXAT", at_ms] if at_ms > 0 else [])
                         for name, (value, at_ms) in keys.items()])
    equal(connection.call("SET", "soon", "gone", "PX", 1), "OK")
    return keys


def check_keys(connection, keys):
    """The node holds exactly these keys, values and expiries."""
    equal(connection.call("EXISTS", "soon"), 0, "the expired key")
    equal(connection.call("DBSIZE"), len(keys), "number of keys")
    names = list(keys)
    for command, field in (("GET", 0), ("PEXPIRETIME", 1)):
        for begin in range(0, len(names), 1000):
            some = names[begin:begin + 1000]
            for name, reply in zip(some, connection.pipeline([[command, name] for name in some])):
                equal(reply, keys[name][field], f"{command} {name!r}")


@scenario(only_marline=True, core=True)
def keys_and_expiries_survive_backup_and_import(_server):
    """From a backup and from a data directory, into nodes with other numbers of shards; encrypted and not."""
    for is_encrypted in (False, True):
        with temporary_directory() as files:
            keyring = files / "keys" if is_encrypted else None
            file, option = files / "backup", encryption(keyring)
            # The root of a volume is a data directory, too.
            (files / "old/lost+found").mkdir(parents=True)
            with node(files / "old", keyring) as old, old.connect() as client:
                keys = fill(client)
                output = tool("backup", old.address, file)
                contains(output, f"{file}: {file.stat().st_size} bytes, 5 shards, ")
                contains(output, "encrypted with key 1" if is_encrypted else " keys, ")
                equal(list(files.glob("old/backups/*")), [], "backups left at the node")
                tool("backup", old.address, file, fails=True)
                tool("check", files / "old", *option, fails=True)
                tool("import", old.address, files / "old", *option, fails=True)
                equal(client.call("SET", "later", "than the backup"), "OK")
            contains(tool("backup", "--verify", file, *option), "\nok\n")
            equal(keys[b"canary"][0] in file.read_bytes(), not is_encrypted, "whether the file contains a value")
            contains(tool("check", files / "old", *option), "\nok\n")
            for source, more, shards in ((file, {}, 3), (files / "old", {b"later": (b"than the backup", -1)}, 7)):
                with Server(options=["--shards", shards]) as new, new.connect() as client:
                    if is_encrypted:
                        tool("import", new.address, source, fails=True)
                        equal(client.call("DBSIZE"), 0, "keys after an import without a keyring")
                    for _ in range(2):
                        contains(tool("import", new.address, source, *option), f"imported: {len(keys | more)}, ")
                        check_keys(client, keys | more)


@scenario(only_marline=True, counts_writes=True, core=True)
def backup_under_load_is_consistent(_server):
    """While clients transfer amounts between accounts of all shards in MULTI/EXEC, the accounts in every backup add up
    to the same sum, and contain all transfers that were acknowledged before the backup began."""
    accounts = [f"account:{number}" for number in range(20)]
    stop = threading.Event()
    failures = []

    def transfer(source, seed):
        rng = random.Random(seed)
        try:
            with source.connect() as client:
                while not stop.is_set():
                    (payer, payee), amount = rng.sample(accounts, 2), rng.randrange(1, 100)
                    *_, result = client.pipeline([["MULTI"], ["DECRBY", payer, amount], ["INCRBY", payee, amount],
                                                  ["INCR", "transfers"], ["EXEC"]])
                    check(len(result) == 3, f"EXEC: {result}")
        except Exception as error:
            failures.append(error)

    with temporary_directory() as files:
        with node(files / "data", options=["--sync", "1s"]) as source, source.connect() as client:
            set_all(client, [["SET", account, 1000] for account in accounts])
            set_all(client, [["SET", b"padding:%d" % number, b"x" * 1000] for number in range(30_000)])
            writers = [threading.Thread(target=transfer, args=(source, seed)) for seed in range(3)]
            for writer in writers:
                writer.start()
            before = []
            try:
                for number in range(3):
                    before.append(int(client.call("GET", "transfers") or 0))
                    tool("backup", source.address, files / f"backup{number}")
            finally:
                stop.set()
                for writer in writers:
                    writer.join()
            equal(failures, [])
            after = int(client.call("GET", "transfers"))
        for number in range(3):
            with Server() as restored, restored.connect() as client:
                tool("import", restored.address, files / f"backup{number}")
                equal(sum(map(int, client.call("MGET", *accounts))), 1000 * len(accounts), "sum of all accounts")
                transfers = int(client.call("GET", "transfers"))
                check(before[number] <= transfers <= after,
                      f"{transfers} transfers, expected {before[number]} to {after}")
                equal(client.call("DBSIZE"), 30_000 + len(accounts) + 1, "keys")
        check(before[2] > before[0], f"no transfers between the backups: {before}")


@scenario(only_marline=True, core=True)
def damaged_snapshot_is_reported_and_not_loaded(_server):
    """`marline check` reports the file and the offset of a flipped bit, and a node does not start from it. A new
    node gets the keys of the backup."""
    with temporary_directory() as files:
        data, file = files / "data", files / "backup"
        with node(data) as source, source.connect() as client:
            keys = fill(client)
            equal(client.call("SAVE"), "OK")
            tool("backup", source.address, file)
        contains(tool("check", "--verbose", data), "\nok\n")
        snapshot = sorted(data.glob("snapshot-*"))[2]
        content = bytearray(snapshot.read_bytes())
        content[len(content) // 2] ^= 4
        snapshot.write_bytes(content)
        output = tool("check", data, fails=True)
        contains(output, f"{snapshot.name} at byte ")
        contains(output, "identity ")
        try:
            with node(data):
                raise AssertionError("the node started from damaged data")
        except StartError as error:
            contains(str(error), f"{snapshot.name} at byte ")
        with node(files / "new") as restored, restored.connect() as client:
            tool("import", restored.address, file)
            check_keys(client, keys)


@scenario(only_marline=True, core=True)
def failed_backup_leaves_no_file(server):
    """No node at the address, a node without a data directory, and a path that does not exist."""
    with temporary_directory() as files:
        tool("backup", f"127.0.0.1:{free_port()}", files / "backup", fails=True)
        tool("backup", server.address, files / "backup", fails=True)
        tool("backup", server.address, files / "no/such/backup", fails=True)
        tool("check", files, fails=True)
        equal([path.name for path in files.iterdir() if path.name != "LOCK"], [], "files")


class Writer(threading.Thread):
    """Increments counters through one node, until it is stopped or an error is returned."""

    def __init__(self, node, name):
        super().__init__(daemon=True)
        self.node, self.name_, self.acknowledged, self.is_stopped = node, name, [0] * COUNTERS, False

    def run(self):
        with contextlib.suppress(OSError), self.node.connect() as client:
            while not self.is_stopped:
                for number, reply in enumerate(client.pipeline(
                        [["INCR", f"{self.name_}:{number}"] for number in range(COUNTERS)])):
                    if not isinstance(reply, int):
                        return
                    self.acknowledged[number] = reply

    def stop(self):
        self.is_stopped = True
        self.join()


def check_counters(client, name, least, most):
    """Each counter is between the values that were acknowledged before and after the backup."""
    values = [int(value or 0) for value in client.pipeline(
        [["GET", f"{name}:{number}"] for number in range(COUNTERS)])]
    for number, value in enumerate(values):
        check(least[number] <= value <= most[number] + 1,
              f"{name}:{number} is {value}, expected {least[number]} to {most[number]}")


@scenario(only_marline=True, seconds=300)
def lost_cluster_is_restored_into_a_new_one(_server):
    """A cluster of five nodes, of which none has all shards, is backed up under load and lost. A cluster of three with
    another number of shards gets its keys. Each node encrypts with a keyring of its own."""
    for is_encrypted in (False, True):
        with temporary_directory() as files:
            keyrings = [files / f"keys{number}" for number in range(5)] if is_encrypted else []
            options = [option for keyring in keyrings for option in encryption(keyring)]
            with Cluster(shards=16, places=(("127.0.0.1", ()),) * 5, keyrings=keyrings) as old:
                with old.nodes[0].connect() as client:
                    keys = fill(client)
                writer = Writer(old.nodes[1], "counter")
                writer.start()
                eventually(lambda: writer.acknowledged[-1] > 20, "the load does not start", 30)
                least = list(writer.acknowledged)
                contains(tool("backup", old.nodes[4].address, files / "backup"), " 16 shards, ")
                most = list(writer.acknowledged)
                writer.stop()
                for member in old.nodes:
                    equal(list(member.home.glob("data/backups/*")), [], "backups left at the node")
                    member.terminate()
                    contains(tool("check", member.home / "data", *options[:2]), "\nok\n") if not is_encrypted else None
            contains(tool("backup", "--verify", files / "backup"), "16 shards")
            contains(tool("backup", "--verify", files / "backup", *options), "\nok\n")
            with Cluster(shards=3) as new:
                if is_encrypted:
                    tool("import", new.nodes[0].address, files / "backup", *options[:2], fails=True)
                tool("import", new.nodes[0].address, files / "backup", *options)
                with new.nodes[2].connect() as client:
                    check_counters(client, "counter", least, most)
                    equal(client.call("DEL", *(f"counter:{number}" for number in range(COUNTERS))), COUNTERS)
                    check_keys(client, keys)


@scenario(only_marline=True, seconds=200, core=True)
def backup_without_a_quorum_names_the_shard(_server):
    """Two of three nodes are lost. The third has no leader, so there is no backup; its directory can be imported."""
    with temporary_directory() as files, Cluster(shards=1) as cluster:
        survivor, *lost = cluster.nodes
        with survivor.connect() as client:
            keys = fill(client)
        for member in lost:
            member.kill()
        result = subprocess.run([marline_binary(), "backup", survivor.address, files / "backup"], capture_output=True,
                                text=True, timeout=60)
        equal(result.returncode, 1, "exit code")
        contains(result.stderr, "no leader that can save them: 0\n")
        contains(result.stderr, f"{lost[0].address}: cannot connect")
        equal([path.name for path in files.iterdir() if path.name != "LOCK"], [], "files")
        survivor.terminate()
        contains(tool("check", survivor.home / "data"), "\nok\n")
        with Server() as new, new.connect() as client:
            tool("import", new.address, survivor.home / "data", fails=True)
            tool("import", "--incomplete", new.address, survivor.home / "data")
            check_keys(client, keys)


@scenario(only_marline=True, seconds=200, counts_writes=True, core=True)
def import_continues_while_leaders_change(_server):
    """The leader is killed while a data directory is imported into a running cluster, which keeps its other keys."""
    with temporary_directory() as files:
        with node(files / "old") as old, old.connect() as client:
            keys = fill(client)
            set_all(client, [["SET", b"more:%d" % number, b"%d" % number] for number in range(50_000)])
        keys |= {b"more:%d" % number: (b"%d" % number, -1) for number in range(50_000)}
        with Cluster(shards=1) as cluster:
            leader = cluster.leader_of("0")
            other = next(member for member in cluster.nodes if member is not leader)
            with other.connect() as client:
                equal(client.call("SET", "key:1", "overwritten"), "OK")
                equal(client.call("SET", "own", "kept"), "OK")
                importing = subprocess.Popen([marline_binary(), "import", "--overwrite", other.address, files / "old"],
                                             stdout=subprocess.PIPE, text=True)
                eventually(lambda: client.call("DBSIZE") > 5000, "the import does not start", 60, 0.001)
                leader.kill()
                output, _ = importing.communicate(timeout=150)
                contains(output, "failed: 0, skipped: 0")
                equal(importing.returncode, 0, "exit code")
                equal(client.call("GETDEL", "own"), b"kept")
                check_keys(client, keys)


class Operator:
    """Types commands of docs/backup.md and docs/cluster.md, with other ports."""

    def __init__(self, files):
        self.files, self.ports, self.processes = files, free_ports(3), []
        self.document = (ROOT / "docs/backup.md").read_text() + (ROOT / "docs/cluster.md").read_text()

    def parse(self, line):
        contains(self.document, line)
        for number, port in enumerate(self.ports, 1):
            line = line.replace(f"800{number}", str(port))
        return line.split()[1:]

    def run(self, line):
        return run(marline_binary(), *self.parse(line), cwd=self.files, timeout=120)

    def start(self, line, *options, directory="."):
        environment = {**os.environ, "MARLINE_PORT": str(self.ports[0])}
        command = [marline_binary(), *self.parse(line), *options]
        self.processes.append(subprocess.Popen(command, cwd=self.files / directory, env=environment,
                                               stderr=subprocess.DEVNULL))

    def start_cluster(self, *options, directory="."):
        lines = re.findall(r"^marline --port \d+ --data data-\d --cluster .*$", self.document, re.MULTILINE)
        equal(len(lines), 3, "lines that create a cluster")
        for line in lines:
            self.start(line, *options, directory=directory)

    def connect(self):
        """A connection to the first node, when it accepts writes."""
        def is_ready():
            with contextlib.suppress(OSError), Connection(self.ports[0], 5) as client:
                return client.call("DEL", "no such key") == 0
            return False
        eventually(is_ready, "the node does not accept writes", 60)
        return Connection(self.ports[0], 40)

    def close(self):
        while self.processes:
            self.processes[-1].kill()
            self.processes.pop().wait()


@scenario(only_marline=True, seconds=400, loopback="the manual's commands use 127.0.0.1")
def documented_commands_restore_lost_data(_server):
    """A node that is lost, then moves into a cluster; a cluster that is lost, with and without a backup."""
    backup, restore = "marline backup 127.0.0.1:8001 monday.backup", "marline import 127.0.0.1:8001 monday.backup"
    with temporary_directory() as files, contextlib.closing(Operator(files)) as operator:
        operator.start("marline --data new-data")
        with operator.connect() as client:
            keys = fill(client)
            contains(operator.run(backup), " keys, ")
            contains(operator.run("marline backup --verify monday.backup"), "\nok\n")
            set_all(client, [["SET", "later", "write"]])
            equal(client.call("DEL", "key:1", "key:2"), 2)
            operator.run("marline import --no-overwrite 127.0.0.1:8001 monday.backup")
            check_keys(client, keys | {b"later": (b"write", -1)})
        operator.close()
        shutil.rmtree(files / "new-data")
        operator.start("marline --data new-data")
        with operator.connect() as client:
            operator.run(restore)
            check_keys(client, keys)
        operator.close()
        (files / "new-data").rename(files / "marline-data")
        refused = subprocess.run([marline_binary(), "--join", "127.0.0.1:1"], cwd=files, capture_output=True, text=True)
        contains(refused.stderr, "copy the keys: marline import 127.0.0.1:8001 marline-data\n")
        operator.start_cluster()
        with operator.connect() as client:
            operator.run("marline import 127.0.0.1:8001 marline-data")
            check_keys(client, keys)
        (files / "monday.backup").unlink()
        operator.run(backup)
        operator.close()
        for number in (1, 2, 3):
            shutil.rmtree(files / f"data-{number}")
        operator.start_cluster("--shards", "4")
        with operator.connect() as client:
            operator.run(restore)
            check_keys(client, keys)
        operator.close()
        (files / "new").mkdir()
        operator.start_cluster(directory="new")
        with operator.connect() as client:
            operator.run("marline import --incomplete 127.0.0.1:8001 data-1")
            check_keys(client, keys)
