"""Which nodes a cluster lets in: the cluster secret, and what others can do without it."""

import hashlib
import hmac
import re
import signal

from support.cluster import Cluster, write_secret
from support.harness import check, contains, equal, scenario
from support.resp import ErrorReply, encode, split
from support.server import Connection, Server, eventually, free_port
from support.tools import run_binary

# The version of the protocol between nodes.
VERSION = "11"
OLD, NEW = "an old secret, long enough for a test", "a new secret, long enough for a test"
# The log has the reason why a node is refused within this time.
REPORT_SECONDS = 5


def members(node):
    """(name, address) of all members."""
    lines = node.call("CLUSTER", "NODES").decode().splitlines()
    return [(name, address.partition("@")[0]) for name, address in (line.split()[:2] for line in lines)]


def hello(node, nonce="0" * 64):
    """REPL HELLO as another member would send it: names and the id of the cluster are no secrets."""
    cluster = re.search(r"cluster (\w+)", node.call("CLUSTER", "MAP").decode())[1]
    name, address = next(member for member in members(node) if member[1] != node.address)
    return ["REPL", "HELLO", VERSION, cluster, name, "0" * 40 + "/30", address, node.address, "1000", nonce]


def prove(secret, role, transcript):
    """The proof, as docs/internals/node-protocol.md describes it."""
    message = bytes([role]) + b"".join(len(word).to_bytes(8, "big") + word.encode() for word in transcript)
    return hmac.new(secret.encode(), message, hashlib.sha256).hexdigest()


@scenario(only_marline=True, core=True)
def a_stranger_is_refused_under_the_name_of_a_member(_server):
    """It can send no command between nodes. With the secret, the same handshake succeeds, but no replay of it."""
    with Cluster(secret=OLD) as cluster:
        node = cluster.nodes[0]
        greeting = hello(node)
        forbidden = ["REPL", "FORWARD", ""]
        with node.connect() as stranger:
            check(stranger.call(*greeting).startswith(f"{VERSION} "), "the reply to REPL HELLO")
            check(str(stranger.call(*forbidden)).startswith("NOPERM"), "a command between nodes before the proof")
            contains(str(stranger.call("REPL", "PROVE", "0" * 64)), "cluster secret rejected")
            equal(stranger.read_to_end(), b"", "the rest")
        with node.connect() as member:
            transcript = greeting[2:] + member.call(*greeting).split(" ")
            proof = prove(OLD, 1, transcript)
            equal(member.call("REPL", "PROVE", proof), prove(OLD, 2, transcript), "the proof of the node")
            equal(member.call(*forbidden), b"", "the reply to a ping")
        with node.connect() as replay:
            replay.call(*greeting)
            contains(str(replay.call("REPL", "PROVE", proof)), "cluster secret rejected")
        eventually(lambda: node.is_ready(unreachable=0), "the cluster is disturbed")


def verbs(node):
    """The commands between nodes, each with enough arguments."""
    for name, arity, flags, *_ in next(row for row in node.call("COMMAND") if row[0] == b"repl")[9]:
        if "skip_slowlog" in flags:
            words = name.decode().upper().split("|")
            yield words + {"SETUSER": ["evil", "on", "nopass", "+@all"]}.get(words[1], ["1"] * (abs(arity) - 2))


@scenario(only_marline=True, core=True)
def no_command_between_nodes_runs_without_the_secret(_server):
    """For strangers, for an administrator, in the middle of a handshake, after a recorded one, and in MULTI."""
    with Cluster(secret=OLD) as cluster:
        node = cluster.nodes[0]
        greeting, state = hello(node), [node.call("CLUSTER", "MAP"), node.call("ACL", "LIST")]
        equal(node.call("ACL", "SETUSER", "root", "on", ">pw", "~*", "&*", "+@all"), "OK")
        equal(node.call("ACL", "DELUSER", "root"), 1)
        with node.connect() as member:
            recorded = prove(OLD, 1, greeting[2:] + member.call(*greeting).split(" "))
            equal(str(member.call("REPL", "PROVE", recorded)).startswith("ERR"), False, "the handshake succeeds")
        count = 0
        for verb in verbs(node):
            for before in (
                [],
                [["HELLO", "3"]],
                [greeting],
                [greeting, greeting],
                [greeting, ["REPL", "PROVE", recorded]],
                [["REPL", "PROVE", recorded]],
                [["MULTI"]],
            ):
                if verb[1] == "HELLO":
                    continue
                with node.connect() as stranger:
                    stranger.send(b"".join(map(encode, [*before, verb, ["REPL", "FORWARD", ""]])))
                    stranger.shutdown_write()
                    *_, last = replies = split(stranger.read_to_end())
                    check(last.startswith(b"-"), f"{verb} after {before}: {replies}")
                    count += 1
        check(count > 100, "too few commands")
        # The epoch of the map has changed with the user above.
        changed = [re.sub(rb"epoch \d+", b"", text) for text in (state[0], node.call("CLUSTER", "MAP"))]
        equal(changed[0], changed[1], "the map")
        equal(node.call("ACL", "LIST"), state[1], "users")
        eventually(lambda: node.is_ready(unreachable=0), "the cluster is disturbed")


@scenario(only_marline=True, core=True)
def a_node_with_another_secret_is_refused(_server):
    """Both logs have the reason within five seconds, once."""
    with Cluster(secret=OLD) as cluster:
        first = cluster.nodes[0]
        with Server(options=("--join", first.address), data="data") as other:
            reason = f"no link to {first.address}: cluster secret required: start all nodes with the same"
            eventually(lambda: reason in other.log_text(), "the reason is not in the log", REPORT_SECONDS)
            other.terminate()
            other.options += ["--cluster-secret-file", write_secret(other, NEW)]
            other.start()
            reason = "cluster secret rejected: start all nodes with the same --cluster-secret-file"
            for node, line in (
                (other, f"no link to {first.address}: {reason}"),
                (first, f"refused the node at {other.address} with the error: {reason}"),
            ):
                eventually(lambda: line in node.log_text(), f"not in the log: {line}", REPORT_SECONDS)
            check(isinstance(other.call("GET", "k"), ErrorReply), "the node has joined")
            equal(len(members(first)), 3, "members")
            equal(
                first.log_text().count(f"refused the node at {other.address} with the error: {reason}"),
                1,
                "lines in the log",
            )
            # SIGHUP reads the file again.
            write_secret(other, OLD)
            other.process.send_signal(signal.SIGHUP)
            eventually(lambda: len(members(first)) == 4, "the node does not join", 20)


@scenario(only_marline=True, counts_writes=True, core=True)
def the_secret_is_replaced_without_failed_commands(_server):
    """In the steps that docs/reference/security.md describes, while a client writes through each node."""
    with Cluster(secret=OLD) as cluster:
        clients, count = [node.connect() for node in cluster.nodes], 0
        for secrets in ((OLD, NEW), (NEW, OLD), (NEW,)):
            for node in cluster.nodes:
                write_secret(node, *secrets)
                node.process.send_signal(signal.SIGHUP)
                reports = f"cluster secrets: ClusterSecrets({len(secrets)})"
                for _ in range(100):
                    for client in clients:
                        count += 1
                        equal(client.call("INCR", "counter"), count)
                eventually(lambda: reports in node.log_text(), "the file is not read again")
        for client in clients:
            client.close()
        cluster.nodes[2].terminate()
        cluster.nodes[2].start()
        cluster.wait_until_ready()


@scenario(only_marline=True, core=True)
def an_unsafe_secret_file_is_rejected(server):
    for mode, secret, reason in (
        (0o644, OLD, "run: chmod 600"),
        (0o600, "short", "at least 32 characters"),
        (0o600, "", "contains no cluster secret"),
    ):
        path = write_secret(server, secret, mode=mode)
        _, output = run_binary(server, [*server.command(port=free_port()), "--cluster-secret-file", path])
        contains(output, reason)
        check(secret not in output or not secret, "the error contains the secret")
    _, output = run_binary(server, [server.binary, "--cluster", "10.1.1.1:8001", "--check-config"])
    contains(output, "--cluster-secret-file")


def use_peer_port(node):
    """Sets the port for other nodes, which `free_port` has found, too."""
    if "--peer-port" in node.options:
        at = node.options.index("--peer-port")
        del node.options[at : at + 2]
    node.options += ["--peer-port", str(node.port + 100)]


def with_ports(nodes, offset=100):
    """The addresses as CLUSTER NODES shows them."""
    return [f"{node.address}@{node.port + offset}" for node in nodes]


def knows(node, addresses):
    lines = node.call("CLUSTER", "NODES").decode().splitlines()
    return {line.split()[1] for line in lines} == set(addresses)


@scenario(only_marline=True, core=True)
def nodes_can_have_a_port_of_their_own(_server):
    """They bootstrap, join, and find a member at its new ports. Clients and nodes are refused on each other's port."""
    cluster = Cluster(secret=OLD)
    first, _, third = nodes = cluster.nodes
    for node in nodes:
        use_peer_port(node)
        node.options[node.options.index("--cluster") + 1] = ",".join(with_ports(nodes))
    joining = Server(data="data")
    use_peer_port(joining)
    joining.options += ["--join", with_ports(nodes)[0], "--cluster-secret-file", write_secret(joining, OLD)]
    with cluster:
        with first.connect() as client:
            contains(
                str(client.call(*hello(first))), f"port {first.port} is for clients: start all nodes with --peer-port"
            )
        with Connection(first.port + 100) as client:
            contains(str(client.call("PING")), "DENIED this port is for the other nodes")
        with joining:
            nodes = [*nodes, joining]
            eventually(lambda: knows(first, with_ports(nodes)), "the node does not join", 20)
            third.terminate()
            third.port = free_port()
            use_peer_port(third)
            third.start()
            for node in nodes:
                eventually(lambda: knows(node, with_ports(nodes)), f"{node.address} does not know the new address", 20)
                check(node.call("INCR", "counter") > 0, "a write")


@scenario(only_marline=True, core=True)
def a_running_cluster_moves_to_peer_ports(_server):
    """One node after the other is restarted; the others continue."""
    with Cluster(secret=OLD) as cluster:
        for count, node in enumerate(cluster.nodes, 1):
            node.terminate()
            use_peer_port(node)
            node.start()
            cluster.wait_until_ready()
            addresses = with_ports(cluster.nodes[:count]) + with_ports(cluster.nodes[count:], 0)
            for other in cluster.nodes:
                equal(other.call("SET", "k", count), "OK")
                eventually(lambda: knows(other, addresses), f"{other} does not know the new address", 20)
