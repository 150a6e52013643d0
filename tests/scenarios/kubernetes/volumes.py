"""What the chart's init container does with the volume of a pod. It runs on this machine, beside real nodes."""

import pathlib
import re

from support.cluster import Cluster
from support.copying import tool
from support.harness import contains, equal, run, scenario
from support.kubernetes import CHART
from support.server import eventually, free_ports


def prepare(node, first_nodes):
    """Runs the script with the node's home as the root of its mounts."""
    for name in ("secrets", "users"):
        (node.home / name).mkdir(exist_ok=True)
    for user in ("admin", "app", "backup", "monitor"):
        (node.home / f"secrets/{user}-password").write_text("secret")
    script = (CHART / "files/prepare.sh").read_text()
    script = re.sub(r"(?<=[ \"])/(data|secrets|users|recovery)\b", rf"{node.home}/\1", script)
    variables = {
        "PATH": f"{pathlib.Path(node.binary).parent}:/usr/bin:/bin",
        "APP_RULES": "+@all",
        "FIRST_NODES": ",".join(it.address for it in first_nodes),
        "MARLINE_HOST": node.host,
        "MARLINE_DATA": node.data,
    }
    return run("env", *(f"{name}={value}" for name, value in variables.items()), "sh", "-c", script)


def pods(count):
    cluster = Cluster(places=[("127.0.0.1", ())] * count)
    for node in cluster.nodes:
        (node.home / "data").mkdir()
        node.data = node.home / "data/node"
    return cluster


def directories(node):
    return sorted(it.name.partition("-")[0] for it in node.data.parent.iterdir())


@scenario(only_marline=True, counts_writes=True)
def volumes_that_start_in_pods_with_other_names_keep_their_members_and_keys():
    with pods(5) as cluster:
        nodes = cluster.nodes
        equal(nodes[0].call("SET", "k", "v"), "OK")
        names = [node.call("CLUSTER", "MYID") for node in nodes]
        for node in nodes:
            node.kill()
        for node, port in zip(nodes, free_ports(len(nodes)), strict=True):
            node.host, node.port = "127.0.0.2", port
        for node in nodes:
            node.options = ["--cluster", ",".join(it.address for it in nodes[:3])]
            # The pods that run already still have the former addresses in their maps.
            equal(prepare(node, nodes[:3]), "", "output")
            equal(directories(node), ["node"], "directories")
            node.start()
        for node in nodes:
            eventually(lambda node=node: node.call("GET", "k") == b"v", f"{node} does not serve the key", 60)
        equal([node.call("CLUSTER", "MYID") for node in nodes], names, "members")


@scenario(only_marline=True)
def the_directory_of_a_removed_member_is_renamed_and_a_new_node_joins():
    with pods(4) as cluster:
        first, *_, last = cluster.nodes
        equal(first.call("SET", "k", "v"), "OK")
        name = last.call("CLUSTER", "MYID")
        last.terminate()
        files = {it.name: it.read_bytes() for it in last.data.iterdir() if it.name in ("identity", "map")}
        equal(first.call("CLUSTER", "FORGET", name), "OK")
        eventually(lambda: name not in first.call("CLUSTER", "MAP"), "it stays a member", 60)
        contains(prepare(last, cluster.nodes[:3]), "has left its cluster")
        last.start()
        eventually(lambda: last.call("GET", "k") == b"v", "no new node joins", 60)
        tool("cli", "-h", first.address, "--cluster", "--wait", 60)
        last.terminate()
        equal(prepare(last, cluster.nodes[:3]), "", "output")
        equal(directories(last), ["former", "node"], "directories")
        (former,) = last.data.parent.glob("former-*")
        equal({it: (former / it).read_bytes() for it in files}, files, "former files")
