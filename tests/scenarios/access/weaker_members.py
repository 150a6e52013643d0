"""A new member must not lack the password, the encryption or the client certificates of the member that admits it."""

import contextlib
import shutil

from support.cluster import Cluster, Node, encrypt, write_secret
from support.deployment import Error
from support.harness import check, equal, scenario
from support.server import Connection, eventually, free_port
from support.tools import secret_file

SECRET = "a-cluster-secret-of-32-characters"
KEYS = ["--encryption-keys", "keys"]
NO_PASSWORD = "start the new node with the same --password-file or --users"
NO_KEYS = "start the new node with --encryption-keys"
NO_CLIENT_CERTIFICATES = "start the new node with --tls-auth-clients yes"


def call(node, *command):
    """The reply to a command with the password, or None if the node does not accept that yet."""
    with contextlib.suppress(OSError), Connection(node.port, 60, login=["secret"]) as client:
        return client.call(*command)
    return None


def password(node):
    return ["--password-file", secret_file(node, "password", "secret\n")]


def new_node(stack, number, *options):
    """A node with the cluster secret, which is not started yet."""
    node = Node(number, options)
    stack.callback(node.close)
    node.options += ["--cluster-secret-file", write_secret(node, SECRET)]
    return node


def wait_for_log(node, text):
    eventually(lambda: text in node.process_log(), f"the log of {node} lacks '{text}'", 30)


def start_again_empty(node, *options):
    node.kill()
    shutil.rmtree(node.data)
    node.options += options
    node.launch()


@scenario(only_marline=True, seconds=90)
def a_node_joins_a_standalone_one_only_with_its_password_and_encryption():
    with contextlib.ExitStack() as stack:
        first = new_node(stack, 1, *KEYS)
        first.options += password(first)
        first.launch()
        eventually(lambda: call(first, "SET", "k", "v") == "OK", "the node does not start", 30)
        second = new_node(stack, 2, "--join", first.address)
        second.launch()
        wait_for_log(second, NO_PASSWORD)
        equal(second.call("GET", "k"), Error("CLUSTERDOWN"))
        start_again_empty(second, *password(second))
        wait_for_log(second, NO_KEYS)
        check("becomes a cluster" not in first.process_log(), "a refused node has changed the standalone one")
        start_again_empty(second, *KEYS)
        eventually(lambda: call(second, "GET", "k") == b"v", "the node does not join", 30)


@scenario(only_marline=True, seconds=90)
def nodes_create_a_cluster_only_if_all_or_none_encrypt():
    cluster = Cluster(keyrings=["keys", "keys"])
    try:
        for node in cluster.nodes:
            node.launch()
        plain = cluster.nodes[2]
        wait_for_log(plain, NO_KEYS)
        equal(plain.call("SET", "k", "v"), Error("CLUSTERDOWN"))
        start_again_empty(plain, *KEYS)
        cluster.wait_until_ready()
    finally:
        cluster.close()


@scenario(only_marline=True, seconds=90)
def cluster_meet_adds_only_a_node_that_encrypts():
    with Cluster(KEYS, secret=SECRET) as cluster, contextlib.ExitStack() as stack:
        member = cluster.nodes[0]
        equal(member.call("SET", "k", "v"), "OK")
        new = new_node(stack, 4, "--join", f"127.0.0.1:{free_port()}")
        new.launch()
        equal(member.call("CLUSTER", "MEET", new.host, new.port), "OK")
        wait_for_log(member, NO_KEYS)
        equal(new.call("GET", "k"), Error("CLUSTERDOWN"))
        check(new.address not in member.call("CLUSTER", "MAP").decode(), "the node is a member")
        start_again_empty(new, *KEYS)
        eventually(new.is_ready, "the node does not join", 30)
        equal(new.call("GET", "k"), b"v")


@scenario(only_marline=True, seconds=60)
def a_node_that_accepts_clients_without_a_certificate_is_refused():
    with contextlib.ExitStack() as stack:
        first = new_node(stack, 1, "--tls-auth-clients", "yes")
        second = new_node(stack, 2, "--join", first.address)
        encrypt(first, second)
        first.launch()
        second.launch()
        wait_for_log(second, NO_CLIENT_CERTIFICATES)
        start_again_empty(second, "--tls-auth-clients", "yes")
        wait_for_log(first, "becomes a cluster")


@scenario(only_marline=True, seconds=180)
def members_get_and_lose_a_password_node_by_node():
    with Cluster(secret=SECRET) as cluster, contextlib.ExitStack() as stack:
        equal(cluster.nodes[0].call("SET", "k", "v"), "OK")
        for node in cluster.nodes:
            node.terminate()
            node.options += password(node)
            node.launch()
            eventually(lambda it=node: call(it, "GET", "k") == b"v", f"{node} does not return", 30)
        new = new_node(stack, 4, "--join", cluster.nodes[-1].address)
        new.launch()
        wait_for_log(new, NO_PASSWORD)
        for node in cluster.nodes:
            equal(new.call("GET", "k"), Error("CLUSTERDOWN"))
            node.terminate()
            del node.options[-2:]
            node.launch()
            eventually(node.is_ready, f"{node} does not return", 30)
            eventually(lambda it=node: it.call("GET", "k") == b"v", f"{node} does not answer", 30)
        eventually(lambda: new.call("GET", "k") == b"v", "the node does not join", 30)
