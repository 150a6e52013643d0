"""Links between named hosts whose names have led to the wrong machines for a while."""

import os

from support.cluster import Cluster
from support.harness import check, equal, run, scenario
from support.named_hosts import current_hosts
from support.server import eventually


def check_links_after_stale_names(cluster):
    hosts, (first, second, third) = current_hosts(), cluster.nodes
    with cluster:
        first.kill()
        hosts.name(3, "node-2")
        hosts.name(2, "node-3")
        first.launch()
        eventually(lambda: first.is_ready(unreachable=0), "the first node has no links", 30)
        hosts.name(2, "node-2")
        hosts.name(3, "node-3")
        second.kill()
        second.launch()
        cluster.wait_until_ready()
        for node in cluster.nodes:
            name = node.call("CLUSTER", "MYID").decode()
            check(f"{name} {node.address}" in first.call("CLUSTER", "MAP").decode(), f"{node} has another address")
        third.kill()
        equal(first.call("SET", "k", "v"), "OK")


def hosts_with_one_port():
    """A cluster on named hosts whose nodes have the same port, as they have in production."""
    current_hosts()
    cluster = Cluster()
    for node in cluster.nodes:
        node.port = cluster.nodes[0].port
    for node in cluster.nodes:
        node.options[node.options.index("--cluster") + 1] = ",".join(it.address for it in cluster.nodes)
        node.host_options[node.host_options.index("--http-port") + 1] = str(node.port + 100)
    return cluster


@scenario(only_marline=True)
def links_heal_after_swapped_names_with_one_certificate_for_all_hosts():
    cluster = hosts_with_one_port()
    home = current_hosts().home / "tls"
    names = ",".join(f"DNS:{node.host}" for node in cluster.nodes)
    subject = ["-key", home / "node-1-key.pem", "-subj", "/CN=node", "-addext", f"subjectAltName={names}"]
    authority = ["-CA", home / "ca.pem", "-CAkey", home / "ca-key.pem"]
    run("openssl", "req", "-x509", "-config", "/dev/null", *subject, *authority, "-out", home / "all.pem")
    for node in cluster.nodes:
        for option, name in (("--tls-cert", "all.pem"), ("--tls-key", "node-1-key.pem")):
            node.host_options[node.host_options.index(option) + 1] = str(home / name)
    check_links_after_stale_names(cluster)


@scenario(only_marline=True)
def links_heal_after_swapped_names_without_tls():
    cluster = hosts_with_one_port()
    del os.environ["MARLINE_TLS_CA"]
    for node in cluster.nodes:
        node.host_options, node.tls = node.host_options[node.host_options.index("--cluster-secret-file") :], None
    check_links_after_stale_names(cluster)
