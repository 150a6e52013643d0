"""The nodes of scenarios that must give the same results on a standalone node and through a follower of three nodes."""

import contextlib
import random
import select
import ssl

from support.cluster import Cluster
from support.disk import FaultyDisk
from support.harness import check, clip, equal
from support.resp import ErrorReply, encode
from support.server import Server, eventually, is_redis

FILL_BYTES, FILL_KEYS_MAX = 250_000, 1000


class Error:
    """Equals every error reply that contains all of the given texts."""

    def __init__(self, *parts):
        self.parts = parts

    def __eq__(self, reply):
        return isinstance(reply, ErrorReply) and all(part in reply for part in self.parts)

    def __repr__(self):
        return f"an error with {self.parts}"


OOM, NOSPACE = Error("OOM "), Error("NOSPACE")


def words(command):
    """The arguments of a command, which is a sequence, or a text with spaces between them."""
    return command.split() if isinstance(command, str) else command


def script(text, *arguments):
    """EVAL without declared keys."""
    return ("EVAL", text, 0, *arguments)


def expect(client, *steps):
    """Sends the commands of (command, reply) pairs one at a time, and compares the replies."""
    for command, reply in steps:
        equal(client.call(*words(command)), reply, clip(command))


def pipeline(client, *commands):
    """Sends the commands at once; returns their replies."""
    return list(client.pipeline([words(command) for command in commands]))


def transaction(client, *commands):
    """The reply of EXEC."""
    return pipeline(client, "MULTI", *commands, "EXEC")[-1]


def receives_over_tls(client, seconds):
    """Whether data or the end of the connection arrives in time. Session tickets also make the socket readable."""
    timeout = client.socket.gettimeout()
    client.socket.settimeout(seconds)
    try:
        with contextlib.suppress(ConnectionResetError):
            client.receive()
        return True
    except (TimeoutError, ssl.SSLWantReadError):
        return False
    finally:
        client.socket.settimeout(timeout)


def has_reply(client, seconds=0):
    """Whether a reply has begun to arrive, or does so within the time."""
    if isinstance(client.socket, ssl.SSLSocket) and not client.buffer:
        return receives_over_tls(client, seconds)
    poller = select.poll()
    poller.register(client.socket, select.POLLIN)
    return bool(client.buffer or poller.poll(1000 * seconds))


def info(node, section="all"):
    """The fields of INFO, from a node or a connection."""
    lines = node.call("INFO", section).decode().splitlines()
    return dict(line.split(":", 1) for line in lines if ":" in line)


class Deployment:
    """Nodes with data directories on faulty disks. Clients connect to `front`; `leader` executes their commands. On a
    standalone node, both are that node. Use it with `with`, which also closes the connections of `connect`."""

    def __init__(self, is_cluster, options=(), prefix=(), shards=1):
        self.cluster = Cluster(options, places=[("127.0.0.1", prefix)] * 3, shards=shards) if is_cluster else None
        self.nodes = self.cluster.nodes if is_cluster else [Server(options=options, data="data", prefix=prefix)]
        self.disks = [FaultyDisk(node.data, node.home / "faults") for node in self.nodes]
        if not is_redis():
            for node, disk in zip(self.nodes, self.disks, strict=True):
                node.environment.update(disk.environment())
                # Syncs that a busy machine delays would slow down every step.
                disk.ignore_syncs = 3
        self.leader = self.front = self.nodes[0]
        self.cleanup = contextlib.ExitStack()

    def __enter__(self):
        try:
            self.restart()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_):
        self.cleanup.close()
        for node in self.nodes:
            node.kill()
            node.close()

    def restart(self):
        """Kills all nodes and starts them again. `leader` and `front` may be other nodes afterwards."""
        for node in self.nodes:
            node.kill()
        for node in self.nodes:
            node.launch()
        if self.cluster:
            self.cluster.wait_until_ready()
            eventually(self.cluster.has_preferred_leaders, "the preferred replica does not lead", 30)
            self.leader = self.cluster.busiest_leader()
            self.front = next(node for node in self.nodes if node is not self.leader)
        else:
            self.front.wait_until_ready()

    def connect(self, node=None):
        return self.cleanup.enter_context((node or self.front).connect())

    def configure(self, name, value):
        """CONFIG SET on every node."""
        for node in self.nodes:
            equal(node.call("CONFIG", "SET", name, value), "OK", f"CONFIG SET {name}")

    def terms(self):
        """The term of the data shard on each node of a cluster."""
        return [node.shards(timeout=60)["0"]["term"] for node in self.nodes if self.cluster]

    def blocked_clients(self):
        return int(info(self.front, "clients")["blocked_clients"])

    def wait_until_blocked(self, count):
        """Waits until so many clients are blocked. The read reaches the leader after their commands."""
        eventually(lambda: self.blocked_clients() == count, f"the number of blocked clients is not {count}")
        equal(self.front.call("EXISTS", "absent"), 0)

    def block(self, command):
        """Returns a new client that is blocked in the command, after all earlier ones."""
        count, client = self.blocked_clients(), self.connect()
        client.send(encode(words(command)))
        self.wait_until_blocked(count + 1)
        return client

    def wait_for_ballast(self):
        """Waits until every node has allocated its reserve, so that all have the same space on full disks."""
        for ballast in (disk.directory / "ballast" for disk in self.disks):
            eventually(lambda it=ballast: it.exists() and it.stat().st_size >= 16 << 20, "there is no ballast", 30)

    def fill_disks(self):
        """Leaves no free space on any disk, and uses up the log until a write is rejected."""
        self.wait_for_ballast()
        for disk in self.disks:
            disk.free_bytes, disk.limited = 0, 1
        client = self.connect()
        for number in range(FILL_KEYS_MAX):
            if (reply := client.call("SET", f"fill:{number}", random.randbytes(FILL_BYTES))) != "OK":
                return equal(reply, NOSPACE, "SET on a full disk")
        raise AssertionError("the disks are full, but no write is rejected")

    def free_disks(self):
        for disk in self.disks:
            disk.limited = 0
        eventually(lambda: self.front.call("SET", "space", "free") == "OK", "writes are still rejected")

    def delay_syncs(self, milliseconds):
        for disk in self.disks:
            disk.slow_sync_ms, disk.ignore_syncs = milliseconds, 0

    def check_health(self):
        """Every node must answer, and all replicas must have the same data."""
        for node in self.nodes:
            check(node.is_running, f"the node at {node.address} has exited")
            equal(node.call("PING"), "PONG")
        if self.cluster:
            self.cluster.wait_until_equal()

    def print_logs(self):
        for node in self.nodes:
            print(f"the log of {node.address}{' (leader)' * (node is self.leader)} ends:\n{node.log_text()[-1000:]}")
