"""How long real nodes need to recover from faults, in seconds.

    partition   a node is isolated for --seconds: from the end until every node accepts writes and reaches all others
    pause       a node without data is stopped (SIGSTOP) for 25 s while it receives a snapshot: until it has caught up
    full        the disk of the leader is full: from the first to the last refused write
    slow        each sync of the leader takes 3 s more: from the first to the last write that takes over 1 s
    join        a fourth node joins a cluster with one key: until it has its share of the replicas
    space       the disk of a single node is full, and 75 % of its keys are deleted: until it accepts writes

Needs root, because the partition is made with network namespaces.
"""

import argparse
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import time

import benchmark  # noqa: F401 (finds the modules of the tests)
from support import hosts
from support.cluster import Cluster, Node
from support.disk import FaultyDisk
from support.resp import ErrorReply
from support.server import Server, eventually, marline_binary, wait_while

GOALS = {"partition": 3, "pause": 10, "full": 5, "slow": 10, "join": 4, "space": 5}
PAUSE_SECONDS, SLOW_MS, FAST_SECONDS = 25, 3000, 1
# Enough to fill the space that a node has reserved.
FULL_VALUE_BYTES = 200_000
PAUSE_KEYS, PAUSE_VALUE_BYTES = 400_000, 1_000
SPACE_BYTES, SPACE_VALUE_BYTES = 400 << 20, 10_000
OBSERVED_SECONDS, PATIENCE_SECONDS, INTERVAL = 15, 90, 0.01


def seconds_until(condition, problem):
    start = time.monotonic()
    wait_while(lambda: None if condition() else problem, PATIENCE_SECONDS, interval=INTERVAL)
    return time.monotonic() - start


def accepts_write(node, timeout=2, value="v"):
    try:
        return node.call("SET", "probe", value, timeout=timeout) == "OK"
    except OSError:
        return False


def fill(node, keys, value_bytes, limit=None):
    """Writes keys until `keys` are written or one is refused; returns their number."""
    value, chunk = "v" * value_bytes, 500
    with node.connect() as connection:
        for first in range(0, keys, chunk):
            replies = list(connection.pipeline([("SET", f"key:{n}", value) for n in range(first, first + chunk)]))
            accepted = sum(reply == "OK" for reply in replies)
            if accepted < chunk:
                return first + accepted
    return keys


def cluster_with_disks():
    """A cluster whose disks can be made slow or full, and the disk of each node."""
    cluster = Cluster(["--slow-disk-time", 1000])
    disks = {node: FaultyDisk(node.data, tempfile.mkdtemp(dir=node.home)) for node in cluster.nodes}
    for node, disk in disks.items():
        node.environment.update(disk.environment())
    return cluster, disks


def measure_partition(options):
    with hosts.Network(3) as network, Cluster(["--insecure"], network.places(), secret="recovery" * 4) as cluster:
        network.isolate(cluster.busiest_leader().number)
        time.sleep(options.seconds)
        network.heal()
        return seconds_until(
            lambda: all(accepts_write(node) and node.is_ready(unreachable=0) for node in cluster.nodes),
            "the cluster has not recovered")


def measure_pause(_options):
    with Cluster() as cluster:
        leader = cluster.busiest_leader()
        fill(leader, PAUSE_KEYS, PAUSE_VALUE_BYTES)
        follower = next(node for node in cluster.nodes if node is not leader)
        follower.kill()
        shutil.rmtree(follower.data)
        follower.launch()
        eventually(lambda: list(follower.data.glob("*snapshot-0000*")), "no snapshot arrives", 60)
        follower.process.send_signal(signal.SIGSTOP)
        time.sleep(PAUSE_SECONDS)
        follower.process.send_signal(signal.SIGCONT)
        return seconds_until(lambda: follower.key_count() >= PAUSE_KEYS, "the snapshot is not complete")


class Writer(threading.Thread):
    """Writes one key after another; `results` has the time and the duration of each write and whether it succeeded."""

    def __init__(self, node, value_bytes):
        super().__init__(daemon=True)
        self.node, self.value, self.results, self.is_ended = node, "v" * value_bytes, [], False

    def run(self):
        while not self.is_ended:
            start = time.monotonic()
            is_accepted = accepts_write(self.node, 30, self.value)
            end = time.monotonic()
            self.results.append((end, end - start, is_accepted))
            time.sleep(INTERVAL)


def measure_disk(break_disk, is_bad, value_bytes=1):
    """Seconds from the first to the last bad write after a fault of the leader's disk."""
    cluster, disks = cluster_with_disks()
    with cluster:
        leader = cluster.busiest_leader()
        writer = Writer(next(node for node in cluster.nodes if node is not leader), value_bytes)
        writer.start()
        time.sleep(1)
        start = time.monotonic()
        break_disk(disks[leader])
        time.sleep(OBSERVED_SECONDS)
        writer.is_ended = True
        writer.join()
        bad = [(end, duration) for end, duration, is_accepted in writer.results
               if end > start and is_bad(duration, is_accepted)]
        return bad[-1][0] - bad[0][0] + bad[0][1] if bad else 0


def measure_full(_options):
    def fill_disk(disk):
        disk.free_bytes, disk.limited = 0, 1
    return measure_disk(fill_disk, lambda _, is_accepted: not is_accepted, FULL_VALUE_BYTES)


def measure_slow(_options):
    def slow_down(disk):
        disk.slow_sync_ms = SLOW_MS
    return measure_disk(slow_down, lambda duration, is_accepted: duration > FAST_SECONDS or not is_accepted)


def has_share(node):
    """Whether all replicas are where they belong, as `marline cli --cluster` says."""
    command = [marline_binary(), "cli", "--cluster", "-p", str(node.port)]
    return "no replicas to move" in subprocess.run(command, capture_output=True, text=True).stdout


def measure_join(options):
    with Cluster(shards=options.shards) as cluster:
        first = cluster.nodes[0]
        first.call("SET", "key", "value")
        fourth = Node(4, ["--join", first.address])
        start = time.monotonic()
        try:
            fourth.launch()
            seconds_until(lambda: has_share(fourth), "the node has no share of the replicas")
            return time.monotonic() - start
        finally:
            fourth.close()


def measure_space(_options):
    server = Server(data="data")
    disk = FaultyDisk(server.data, tempfile.mkdtemp(dir=server.home))
    server.environment = disk.environment()
    disk.free_bytes, disk.limited = SPACE_BYTES, 1
    with server:
        written = fill(server, SPACE_BYTES, SPACE_VALUE_BYTES)
        with server.connect() as connection:
            keys = [f"key:{n}" for n in range(written) if n % 4]
            for first in range(0, len(keys), 1000):
                reply = connection.call("DEL", *keys[first:first + 1000])
                if isinstance(reply, ErrorReply):
                    raise AssertionError(f"DEL on a full disk: {reply}")
        return seconds_until(lambda: accepts_write(server), "writes are still refused")


def main():
    measures = {name: globals()[f"measure_{name}"] for name in GOALS}
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("cases", nargs="*", metavar="CASE", help="without one, all run")
    parser.add_argument("--seconds", type=float, default=60, help="duration of the partition (default: 60)")
    parser.add_argument("--shards", type=int, default=1, help="shards of the cluster that a node joins (default: 1)")
    options = parser.parse_args()
    if unknown := set(options.cases) - set(measures):
        parser.error(f"unknown case: {', '.join(sorted(unknown))}")
    if hosts.HUB not in os.environ:
        os.environ[hosts.HUB] = "1"
        os.execvp("unshare", ["unshare", "-n", sys.executable, *sys.argv])
    hosts.run("ip", "link", "set", "lo", "up")
    for name in options.cases or measures:
        print(f"{name:10} {measures[name](options):6.1f} s   goal {GOALS[name]} s", flush=True)


if __name__ == "__main__":
    main()
