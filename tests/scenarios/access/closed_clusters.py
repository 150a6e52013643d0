"""A cluster without a secret admits only its members once its default user has a password or lacks a permission."""

import contextlib
import socket

from support.cluster import Cluster, Node
from support.deployment import Error, expect
from support.harness import check, equal, scenario
from support.server import Connection, eventually

REFUSAL = "admits no new node without a cluster secret"
STRANGER = "1" * 40
ADMIN = ("admin", "secret")


def call(node, *command):
    """The reply to a command of the administrator, or None if the node does not answer yet."""
    with contextlib.suppress(OSError), Connection(node.port, 60, login=ADMIN) as client:
        return client.call(*command)
    return None


def close(cluster, *command):
    """Stores a key, and restricts the default user with a command."""
    setup = ("ACL SETUSER admin on >secret ~* &* +@all", "OK"), ("SET k v", "OK"), (command, "OK")
    expect(cluster.nodes[0], *setup)


def hello(node, name, cluster_id="-"):
    return "REPL", "HELLO", 11, cluster_id, name, f"{'2' * 40}/30", "127.0.0.1:1", node.address, 0


def check_refusal_of_joining(cluster):
    stranger = Node(4, ["--join", cluster.nodes[0].address])
    stranger.launch()
    try:
        eventually(lambda: REFUSAL in stranger.process_log(), "the node is not refused")
        equal([stranger.call("GET", "k"), stranger.key_count()], [Error("CLUSTERDOWN"), 0])
    finally:
        stranger.close()
    equal(len(call(cluster.nodes[0], "CLUSTER", "NODES").splitlines()), 3, "members")


@scenario(only_marline=True, seconds=90)
def no_node_joins_after_the_default_user_is_restricted():
    for command in (
        "CONFIG SET requirepass password",
        "ACL SETUSER default off",
        "ACL SETUSER default resetkeys ~public:*",
    ):
        with Cluster() as cluster:
            close(cluster, *command.split())
            check_refusal_of_joining(cluster)


@scenario(only_marline=True, seconds=60)
def a_process_with_the_name_of_a_member_runs_no_command_of_nodes():
    with Cluster() as cluster, cluster.nodes[0].connect() as early:
        node = cluster.nodes[0]
        member = cluster.nodes[1].call("CLUSTER", "MYID").decode()
        early.call(*hello(node, STRANGER))
        equal(early.call("REPL", "FORWARD", ""), b"")
        close(cluster, "CONFIG", "SET", "requirepass", "password")
        equal(early.read_to_end(), b"", "a link from before the password")
        for name in (STRANGER, member):
            with node.connect() as client:
                client.call(*hello(node, name))
                for command in (("FORWARD", ""), ("MAP", "x"), ("JOIN", name, "127.0.0.1:1")):
                    equal(client.call("REPL", *command), Error("only nodes may send"))
                equal(client.call("REPL", "PROVE", "0" * 64), Error(REFUSAL))


@scenario(only_marline=True, seconds=60)
def members_send_nothing_to_a_process_at_the_address_of_a_stopped_one():
    with Cluster() as cluster:
        stopped = cluster.nodes[2]
        name = stopped.call("CLUSTER", "MYID").decode()
        close(cluster, "CONFIG", "SET", "requirepass", "password")
        stopped.kill()
        with socket.create_server(("127.0.0.1", stopped.port)) as listener:
            listener.settimeout(60)
            with listener.accept()[0] as link, link.makefile("rb") as lines:
                link.settimeout(60)
                cluster_id = lines.readline().split()[3].decode()
                link.sendall(f"+11 {cluster_id} {name} {'2' * 40}/30 {stopped.address}\r\n".encode())
                with contextlib.suppress(ConnectionResetError):
                    equal(lines.read(), b"", "what follows a reply without a proof")


@scenario(only_marline=True, seconds=120)
def members_return_after_a_password_even_if_they_have_missed_it():
    with Cluster() as cluster:
        away = cluster.nodes[2]
        away.kill()
        close(cluster, "CONFIG", "SET", "requirepass", "password")
        away.launch()
        eventually(lambda: call(away, "GET", "k") == b"v", "the member does not return", 30)
        equal(away.call("GET", "k"), Error("NOAUTH"))
        for node in cluster.nodes:
            node.kill()
        for node in cluster.nodes:
            node.launch()
        for node in cluster.nodes:
            eventually(lambda it=node: call(it, "GET", "k") == b"v", f"{node} does not return", 30)
        check_refusal_of_joining(cluster)


@scenario(only_marline=True, seconds=120)
def a_member_with_a_damaged_map_is_repaired_after_a_password():
    with Cluster() as cluster:
        close(cluster, "CONFIG", "SET", "requirepass", "password")
        node = cluster.nodes[2]
        node.terminate()
        (node.data / "map").write_bytes(b"")
        node.launch()
        eventually(lambda: call(node, "GET", "k") == b"v", "the member is not repaired", 60)
        check("admitted as a new member" in node.process_log(), "there was no repair")


@scenario(only_marline=True, seconds=60)
def a_node_joins_when_the_password_is_removed():
    with Cluster() as cluster:
        close(cluster, "CONFIG", "SET", "requirepass", "password")
        node = Node(4, ["--join", cluster.nodes[0].address])
        cluster.nodes.append(node)
        node.launch()
        eventually(lambda: REFUSAL in node.process_log(), "the node is not refused")
        equal(call(cluster.nodes[0], "CONFIG", "SET", "requirepass", ""), "OK")
        eventually(lambda: node.call("GET", "k") == b"v", "the node does not join", 30)
