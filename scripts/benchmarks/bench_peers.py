"""The clusters that scripts/bench cluster compares: Marline, etcd, and redis-server with replicas."""

import base64
import collections
import contextlib
import json
import os
import subprocess
import urllib.request

from benchmark import ROOT, fill, key, running
from support.cluster import Cluster, Node
from support.harness import check
from support.server import REDIS, Server, Timeout, eventually

WRK_THREADS = 3
READY_SECONDS, BALANCE_SECONDS = 60, 40
# etcd accepts 128 operations in one transaction.
TRANSACTION_PUTS = 100


class MarlineCluster(Cluster):
    """Three nodes, ready when each leads its share of the shards."""

    def __init__(self, sync, shards=1):
        super().__init__(["--sync", sync], shards=shards)
        self.sync = sync

    def wait_until_ready(self):
        super().wait_until_ready()
        self.wait_until_balanced()

    def __exit__(self, *_):
        for node in self.nodes:
            if "panicked" in (node.home / "log").read_text(errors="replace"):
                print(f"  WARNING: {node} has panicked:\n{node.log_text()}", flush=True)
        self.close()

    def led_shards(self):
        """{node: number of shards that it leads}"""
        leaders = collections.Counter(node for shard, node in self.leaders().items() if shard != "meta")
        return {node: leaders[node] for node in self.nodes}

    def wait_until_balanced(self):
        def is_balanced():
            counts = self.led_shards().values()
            return sum(counts) == self.shards and max(counts) - min(counts) <= 1
        try:
            eventually(is_balanced, "leadership is not balanced", BALANCE_SECONDS, interval=0.2)
        except Timeout as timeout:
            print(f"  WARNING: {timeout}; shards led by each node: {list(self.led_shards().values())}", flush=True)

    def join(self):
        """Launches another node, which joins the cluster."""
        node = Node(len(self.nodes) + 1, ["--join", self.nodes[0].address, "--sync", self.sync])
        self.nodes.append(node)
        node.launch()
        return node

    def keys_by_leader(self, count):
        """{node: the numbers of the keys that it leads}"""
        leaders, numbers = self.leaders(), collections.defaultdict(list)
        for number in range(count):
            numbers[leaders[self.shard_of(key(number))]].append(number)
        return numbers

    def fill(self, count, value_bytes):
        """Sets `count` keys and waits until every node has applied them."""
        fill(self.nodes[0], count, value_bytes)
        eventually(lambda: all(node.key_count() == count for node in self.nodes),
                   f"a node does not have all {count} keys", READY_SECONDS)


@contextlib.contextmanager
def redis_with_replicas(sync="1s", **server):
    """The primary of two replicas, all with an append-only file. `server`: further arguments of each Server."""
    with running({number: Server(REDIS, ["--sync", sync], data="data", **server) for number in range(3)}) as servers:
        primary, *replicas = servers.values()
        for replica in replicas:
            replica.call("REPLICAOF", "127.0.0.1", primary.port)
        eventually(lambda: primary.call("INFO", "replication").count(b"state=online") == len(replicas),
                   "the replicas are not online", READY_SECONDS)
        yield primary


class EtcdServer(Server):
    """One member, which uses the next 100th port for the other members."""

    start_seconds = READY_SECONDS

    def __init__(self, number):
        super().__init__("etcd", data="data")
        self.name, self.members = f"e{number}", ""

    @property
    def peer_url(self):
        return f"http://127.0.0.1:{self.port + 100}"

    def command(self, *_):
        url = f"http://127.0.0.1:{self.port}"
        return [self.binary, "--name", self.name, "--data-dir", str(self.data), "--logger", "zap",
                "--listen-client-urls", url, "--advertise-client-urls", url,
                "--listen-peer-urls", self.peer_url, "--initial-advertise-peer-urls", self.peer_url,
                "--initial-cluster", self.members, "--initial-cluster-state", "new"]

    def post(self, path, body):
        """The reply of the JSON gateway."""
        request = urllib.request.Request(f"http://127.0.0.1:{self.port}{path}", json.dumps(body).encode())
        with urllib.request.urlopen(request, timeout=20) as reply:
            return json.load(reply)

    def answers(self):
        try:
            return self.post("/v3/maintenance/status", {}).get("leader", "0") != "0"
        except OSError:
            return False

    def is_leader(self):
        status = self.post("/v3/maintenance/status", {})
        return status["leader"] == status["header"]["member_id"]


class Etcd:
    """Three members with default settings: a write is synced by two of them before it is acknowledged."""

    def __init__(self, keys, value_bytes, connections):
        self.keys, self.value_bytes, self.connections = keys, value_bytes, connections
        self.servers = [EtcdServer(number) for number in range(3)]
        for server in self.servers:
            server.members = ",".join(f"{member.name}={member.peer_url}" for member in self.servers)
        self.running = running({server.name: server for server in self.servers})

    def __enter__(self):
        self.running.__enter__()
        return self

    def __exit__(self, *error):
        return self.running.__exit__(*error)

    def leader(self):
        return next(server for server in self.servers if server.is_leader())

    def fill(self):
        def encoded(text):
            return base64.b64encode(text.encode()).decode()
        value, leader = encoded("v" * self.value_bytes), self.leader()
        for first in range(0, self.keys, TRANSACTION_PUTS):
            numbers = range(first, min(first + TRANSACTION_PUTS, self.keys))
            puts = [{"requestPut": {"key": encoded(key(number)), "value": value}} for number in numbers]
            leader.post("/v3/kv/txn", {"success": puts})
        reply = leader.post("/v3/kv/range", {"key": encoded("key:"), "range_end": encoded("key;"), "count_only": True})
        check(int(reply["count"]) == self.keys, "a key is missing in etcd")

    def fastest_ports(self, operation, seconds):
        """("all members" or "leader", its ports): whichever handles more requests in a trial."""
        candidates = {"all members": [server.port for server in self.servers], "leader": [self.leader().port]}
        rates = {name: self.run_wrk(operation, ports, seconds)[0] for name, ports in candidates.items()}
        print("  etcd: " + ", ".join(f"{rate:,.0f}/s through {name}" for name, rate in rates.items()), flush=True)
        fastest = max(rates, key=rates.get)
        return fastest, candidates[fastest]

    def run_wrk(self, operation, ports, seconds):
        """(requests per second, p99 in microseconds) of "put" or "range"."""
        environment = {**os.environ, "ETCD_PORTS": ",".join(map(str, ports)), "KEYS": str(self.keys),
                       "VALUE_BYTES": str(self.value_bytes)}
        connections = -(-self.connections // WRK_THREADS) * WRK_THREADS
        output = subprocess.run(
            ["wrk", "-t", str(WRK_THREADS), "-c", str(connections), "-d", f"{max(1, round(seconds))}s",
             "--timeout", "10s", "-s", ROOT / "scripts/benchmarks/etcd.lua", f"http://127.0.0.1:{ports[0]}", "--", operation],
            env=environment, capture_output=True, text=True, timeout=seconds + 60, check=True).stdout
        line = next(line for line in output.splitlines() if line.startswith("etcd "))
        requests, micros, p99, errors = map(int, line.split()[1:])
        check(requests and not errors, f"etcd: {requests} requests, {errors} errors\n{output}")
        return requests / micros * 1e6, p99
