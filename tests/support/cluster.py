"""Marline clusters on this machine, for tests and benchmarks.

The nodes are children of the test, with reserved ports and temporary directories, and a node that exits by itself fails
the test. scripts/lib/local_cluster.py is the cluster for users, whose nodes outlive the command that starts them.
"""

import binascii
import contextlib
import shutil
import ssl
import subprocess

from support import incidents
from support.named_hosts import Hosts
from support.resp import ErrorReply
from support.server import LOG_CHARS, Connection, Server, Timeout, free_ports, wait_while

START_SECONDS = 20
SETTLE_SECONDS = 10
CATCH_UP_SECONDS = 60
EQUAL_SECONDS = 30


class Unavailable(Exception):
    """The node does not answer, or has no replicas yet."""


def query_shards(port, command="STATUS", timeout=2, host="127.0.0.1", tls=None, login=None):
    """REPL STATUS or REPL DIGEST of a node as {shard: {field: value}}."""
    try:
        with Connection(port, timeout, host, tls, login) as connection:
            reply = connection.call("REPL", command)
    except (OSError, ValueError) as error:
        raise Unavailable(f"does not answer ({error})") from None
    if isinstance(reply, ErrorReply):
        raise Unavailable(str(reply))
    lines = [dict(word.split("=", 1) for word in line.decode().split()) for line in reply]
    return {line["shard"]: line for line in lines}


class Node(Server):
    """A member of a cluster."""

    # A write waits 10 s for a leader, and a forwarded command 30 s for its reply.
    reply_seconds = 40

    def __init__(self, number, options, **server):
        # The machine's disk stalls at times, which would move the leaders. An option overrides the variable.
        environment = {"RUST_BACKTRACE": "1", "MARLINE_SLOW_DISK_TIME": "0"}
        super().__init__(options=options, data="data", environment=environment, **server)
        self.number = number

    def __str__(self):
        return f"node {self.number}"

    def check_not_exited(self):
        """Fails if the process has ended without having been killed or terminated by the test."""
        if self.process and self.process.poll() is not None:
            code = self.process.returncode
            self.kill()
            raise AssertionError(f"{self} exited by itself with code {code}; its log ends:\n{self.log_text()}")

    def shards(self, command="STATUS", timeout=2):
        """As `query_shards`, but empty if the node is unavailable."""
        try:
            return query_shards(self.port, command, timeout, self.host, self.tls)
        except Unavailable:
            return {}

    def key_count(self):
        """The number of keys that the node has applied, unlike DBSIZE, which counts those of the whole cluster."""
        return sum(int(line["keys"]) for shard, line in self.shards().items() if shard != "meta")

    def is_ready(self, unreachable=None):
        """Whether the node knows a leader of every shard and, if given, counts so many unreachable nodes."""
        try:
            info = self.call("CLUSTER", "INFO", timeout=2)
        except OSError:
            return False
        if isinstance(info, ErrorReply) or b"cluster_state:ok\r\n" not in info:
            return False
        return unreachable is None or b"marline_nodes_unreachable:%d\r\n" % unreachable in info


def write_secret(node, *secrets, mode=0o600):
    """Writes the file with the cluster secrets of a node, and returns its path."""
    path = node.home / "secret"
    path.write_text("".join(f"{secret}\n" for secret in secrets))
    path.chmod(mode)
    return str(path)


def encrypt(*servers):
    """Gives servers that are not running certificates of a new authority. Returns the file of the authority."""
    directory = servers[0].home / "certificates"
    hosts = ",".join({server.host for server in servers})
    subprocess.run([servers[0].binary, "tls", "init", directory, "--nodes", hosts], check=True, stdout=subprocess.DEVNULL)
    for server in servers:
        server.authority = str(directory / "ca.pem")
        server.tls = ssl.create_default_context(cafile=server.authority)
        for option, name in (("cert", f"{server.host}.pem"), ("key", f"{server.host}-key.pem"), ("ca", "ca.pem")):
            server.options += [f"--tls-{option}", str(directory / name)]
    return servers[0].authority


def placed(server, machine):
    """Returns the server, which is moved to the host `node-MACHINE` if the scenario runs on named hosts."""
    if Hosts.current:
        Hosts.current.place(server, machine)
    return server


class Cluster:
    """Nodes that bootstrap a cluster together; use it with `with`. `places`: (host, command prefix) of each node.
    `keyrings`: the file with the keys of each node. `secret`: the cluster secret; nodes on several hosts need one.
    Within `named_hosts()`, the hosts are node-1, node-2 and so on, with TLS and a secret."""

    def __init__(self, options=(), places=(("127.0.0.1", ()),) * 3, shards=1, keyrings=(), secret=None):
        self.shards = shards
        self.nodes = [placed(Node(number, [], host=host, port=port, prefix=prefix), number)
                      for number, ((host, prefix), port) in enumerate(zip(places, free_ports(len(places))), 1)]
        members = ",".join(node.address for node in self.nodes)
        for node in self.nodes:
            node.options += map(str, ["--cluster", members, "--shards", shards, *options])
        if secret:
            for node in self.nodes:
                node.options += ["--cluster-secret-file", write_secret(node, secret)]
        for node, keyring in zip(self.nodes, keyrings):
            node.options += ["--encryption-keys", str(keyring)]

    def __enter__(self):
        try:
            for node in self.nodes:
                node.launch()
            self.wait_until_ready()
            # A node whose disk is slow does not get the leadership back.
            with contextlib.suppress(Timeout):
                wait_while(lambda: None if self.has_preferred_leaders() else "a leader will change", SETTLE_SECONDS)
        except BaseException:
            self.close()
            raise
        return self

    def __exit__(self, error, *_):
        if error is None:
            return self.close()
        for node in self.nodes:
            node.kill()
        print(f"    kept: {' '.join(str(node.home) for node in self.nodes)}", flush=True)

    def close(self):
        for node in self.nodes:
            node.kill()
        for node in self.nodes:
            shutil.rmtree(node.home, ignore_errors=True)

    @property
    def ports(self):
        return [node.port for node in self.nodes]

    def running(self):
        return [node for node in self.nodes if node.process]

    def wait_until_ready(self):
        """Waits until every node reaches all others and knows a leader of every shard, and the meta shard has one."""
        def problem():
            for node in self.nodes:
                node.check_not_exited()
                if not node.is_ready(unreachable=0):
                    return f"{node} is not ready"
            return None if "meta" in self.leaders() else "the meta shard has no leader"
        try:
            wait_while(problem, START_SECONDS)
        except Timeout as timeout:
            logs = "\n".join(f"{node}: {node.log_text()[-LOG_CHARS // 3:]}" for node in self.nodes)
            raise Timeout(f"{timeout}\n{logs}") from None

    def has_preferred_leaders(self):
        """Whether all nodes know the preferred replicas as leaders. Other ones would hand over during a scenario."""
        lines = [line.split() for line in self.nodes[0].call("CLUSTER", "MAP").decode().splitlines()]
        preferred = {words[1]: words[2].split(".")[0] for words in lines if words[:1] == ["shard"] and words[1].isdigit()}
        replicas = [item for node in self.nodes for item in node.shards().items() if item[0] in preferred]
        return bool(replicas) and all(line["leader"] == preferred[shard] for shard, line in replicas)

    def shard_of(self, key):
        """The shard of a key, by Redis Cluster's slots: CRC16 (XMODEM) of the key or of its {tag}."""
        tag, closed, _ = key.partition("{")[2].partition("}")
        slot = binascii.crc_hqx((tag if tag and closed else key).encode(), 0) % 16384
        return str(slot * self.shards // 16384)

    def leaders(self):
        """{shard: its leader}; if two nodes claim a shard, the one with the later term."""
        claims = [(int(line["term"]), shard, node) for node in self.running()
                  for shard, line in node.shards().items() if line["role"] == "leader"]
        return {shard: node for _, shard, node in sorted(claims, key=lambda claim: claim[0])}

    def leader_of(self, shard):
        """The leader of a shard, as soon as it has one."""
        leaders = {}
        wait_while(lambda: leaders.update(self.leaders()) or (None if shard in leaders else f"shard {shard} has no leader"),
                   START_SECONDS)
        return leaders[shard]

    def busiest_leader(self):
        """The leader of the shard with the most log entries."""
        claims = []

        def problem():
            claims.extend((int(line["index"]), node.number, node) for node in self.running()
                          for shard, line in node.shards().items() if line["role"] == "leader" and shard != "meta")
            return None if claims else "no shard has a leader"
        wait_while(problem, START_SECONDS)
        return max(claims)[2]

    def wait_until_caught_up(self):
        """Waits until every shard has a leader and every running node has applied what that leader had committed."""
        def problem():
            commits = {}
            for node in self.running():
                node.check_not_exited()
                lines = node.shards()
                if not lines:
                    return f"{node} has no replica or does not answer"
                commits.update({shard: int(line["commit"]) for shard, line in lines.items()
                                if line["role"] == "leader"})
            # A second query: entries that clients have added since the first need not be applied.
            for node in self.running():
                for shard, line in node.shards().items():
                    if shard not in commits:
                        return f"shard {shard} has no leader"
                    if int(line["applied"]) < commits[shard]:
                        return f"{node} has applied shard {shard} to {line['applied']}, not {commits[shard]}"
            return None
        wait_while(problem, CATCH_UP_SECONDS, interval=0.1)

    def wait_until_fully_replicated(self):
        """Waits until every node is a voter of every shard."""
        def problem():
            lines = [node.shards() for node in self.running()]
            for shard in sorted(set().union(*lines)):
                roles = [held[shard]["role"] if shard in held else "no replica" for held in lines]
                if set(roles) - {"leader", "follower"} or "leader" not in roles:
                    return f"roles of the nodes in shard {shard}: {', '.join(roles)}"
            return None if all(lines) else "a node has no replica or does not answer"
        wait_while(problem, CATCH_UP_SECONDS, interval=0.1)

    def wait_until_equal(self):
        """Waits, without load, until all replicas of a shard have applied the same entries and hold the same keys."""
        def problem():
            digests = {node.number: node.shards("DIGEST", timeout=10) for node in self.running()}
            for shard in sorted(set().union(*digests.values())):
                replicas = {number: (lines[shard]["applied"], lines[shard]["digest"])
                            for number, lines in digests.items() if shard in lines}
                if len(set(replicas.values())) > 1 or len(replicas) < len(digests):
                    return f"shard {shard} differs; (applied, digest) by node: {replicas}"
            return None
        try:
            wait_while(problem, EQUAL_SECONDS, interval=0.1)
        except Timeout:
            incidents.seen.append("replicas differ")
            raise
