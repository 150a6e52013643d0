"""The procedures of the manual: their commands are executed on this machine, with other names and ports."""

import os
import random
import re
import signal
import subprocess
import threading
import time

from support.balancer import Balancer
from support.cluster import Cluster, Node, placed
from support.harness import check, check_time, contains, equal, run, scenario
from support.server import ROOT, Connection, eventually, free_port, marline_binary, patience


def commands(title):
    """The lines of the first block of commands below a title, without comments."""
    document = (ROOT / "docs/cluster.md").read_text() + (ROOT / "docs/backup.md").read_text()
    block = re.search(rf"^## {title}\n.*?```sh\n(.*?)```", document, re.DOTALL | re.MULTILINE)[1]
    return [re.sub(r"\s+# .*", "", line) for line in block.splitlines()]


def shell(line, cwd=None):
    """Runs a line, and returns its output."""
    programs = os.path.dirname(marline_binary())
    return run("env", f"PATH={programs}:{os.environ['PATH']}", "bash", "-ec", line, timeout=100, cwd=cwd or ROOT)


class Load:
    """Clients that count their errors until the end of a `with` block."""

    def __init__(self, port):
        self.port, self.errors, self.longest, self.count, self.is_stopping = port, [], 0, 0, False
        self.threads = [threading.Thread(target=self.run, args=(number,)) for number in range(4)]

    def run(self, number):
        with Connection(self.port) as connection:
            value = 0
            while not self.is_stopping:
                begun = time.monotonic()
                replies = list(connection.pipeline([["SET", f"k{number}", str(value)], ["GET", f"k{number}"]]))
                self.longest, self.count = max(self.longest, time.monotonic() - begun), self.count + 1
                if replies != ["OK", b"%d" % value]:
                    self.errors.append(replies)
                value += 1

    def __enter__(self):
        for thread in self.threads:
            thread.start()
        return self

    def __exit__(self, *_):
        self.is_stopping = True
        for thread in self.threads:
            thread.join(30)


@scenario(only_marline=True, seconds=200)
def rolling_upgrade_without_an_error(_server):
    """Each node hands its shards over before it stops. Clients of a balancer notice nothing."""
    install, restart, wait = commands("Upgrading")
    check("apt install" in install and "systemctl restart" in restart, "the commands have changed")
    with Cluster() as cluster, Balancer(cluster.nodes) as balancer:
        eventually(balancer.knows_leaders, "the balancer does not know the leaders")
        with Load(balancer.port) as load:
            for node in cluster.nodes:
                # systemctl restart: SIGTERM, and a new process.
                node.process.send_signal(signal.SIGTERM)
                equal(node.process.wait(patience(20)), 0)
                node.launch()
                contains(shell(wait.replace("node-1:8001", node.address)), "every shard has a leader")
        equal(load.errors, [], "errors of clients")
        check_time(load.longest < 1, f"a command took {load.longest:.1f} s")
        return f"{load.count} commands, at most {load.longest * 1000:.0f} ms"


@scenario(only_marline=True, seconds=200)
def a_lost_machine_is_replaced(_server):
    """By one with the same name and an empty directory, and by one with another name."""
    join, forget, wait = commands("Replacing a machine")
    with Cluster() as cluster:
        first, second, third = cluster.nodes
        for number in range(100):
            equal(first.call("SET", f"k{number}", "v" * number), "OK")
        third.kill()
        run("rm", "-r", third.data)
        third.launch()
        shell(wait.replace("node-1:8001", first.address))
        equal(third.key_count(), 100)
        second.kill()
        options = join.split("cluster-secret ")[1].replace("node-1:8001", first.address).split()
        cluster.nodes[1] = fourth = placed(Node(4, options), 4)
        fourth.launch()
        shell(forget.replace("-h node-1", f"-h {first.address}").replace("node-3:8001", second.address))
        shell(wait.replace("node-1:8001", first.address))
        eventually(lambda: fourth.key_count() == 100, "the new node lacks keys", 30)
        check(second.address not in first.call("CLUSTER", "NODES").decode(), "the lost member is still listed")


@scenario(only_marline=True, quick=True)
def restore_drill(server):
    """The backup has all keys, and nothing of the drill is left."""
    port = free_port()
    server.terminate()
    server.data = server.home / "data"
    server.start()
    for number in range(100):
        server.call("SET", f"k{number}", "v")
    run(marline_binary(), "backup", server.address, "monday.backup", cwd=server.home)
    text = shell("\n".join(commands("Restore drill")).replace("9001", str(port)), cwd=server.home)
    equal(text.splitlines()[-1], "100")
    check(not (server.home / "drill").exists(), "the directory of the drill is left")


@scenario(only_marline=True)
def memory_and_disk_are_as_planned(server):
    """With values that cannot be compressed, while all keys are overwritten."""
    document = (ROOT / "docs/operations.md").read_text()
    contains(document, "plus 40 bytes for each key. Values above 512 bytes take up to a quarter more")
    contains(document, "three times the length of keys and values, plus twice `--snapshot-log-size`, plus 256 MB")
    server.terminate()
    server.data, server.options = server.home / "data", ["--snapshot-log-size", "32mb"]
    server.start()
    empty, count, length, peak, is_done = server.memory(), 100_000, 1000, [0], []

    def sizes():
        for file in os.scandir(server.data):
            try:
                yield file.stat().st_blocks * 512
            except FileNotFoundError:
                continue

    def observe():
        while not is_done:
            peak[0] = max(peak[0], sum(sizes()))
            time.sleep(0.02)
    observer = threading.Thread(target=observe)
    observer.start()
    with server.connect() as connection:
        for _ in range(3):
            for start in range(0, count, 1000):
                commands = [["SET", f"key:{number:012}", random.randbytes(length)] for number in range(start, start + 1000)]
                equal(set(connection.pipeline(commands)), {"OK"})
    is_done.append(True)
    observer.join()
    data = count * (length + 16)
    memory = server.memory() - empty
    check(memory < 1.25 * (data + 40 * count) + 32e6, f"{memory / 1e6:.0f} MB of memory for {data / 1e6:.0f} MB")
    check(peak[0] < 3 * data + 2 * (32 << 20) + 256e6, f"{peak[0] / 1e6:.0f} MB on disk for {data / 1e6:.0f} MB")
    return f"{memory / 1e6:.0f} MB of memory, {peak[0] / 1e6:.0f} MB on disk for {data / 1e6:.0f} MB"
