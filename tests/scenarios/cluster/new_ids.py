"""A cluster gets a new id: programs never return to one that a recovery has replaced, and follow only `--data none`."""

import contextlib
import json
import subprocess

from support.balancer import Balancer
from support.cluster import Cluster
from support.copying import Tool, tool, url
from support.harness import check, contains, equal, scenario
from support.jobs import Worker, addresses
from support.server import Server, eventually, free_port, marline_binary

PORTS = "the programs are given no certificate"


def id_of(node):
    return node.call("CLUSTER", "ID").decode()


def health(balancer):
    return json.loads(balancer.get("/health")[1])


def kill(nodes):
    for node in nodes:
        node.kill()


def start(nodes):
    for node in nodes:
        node.launch()
    eventually(lambda: all(it.is_ready() for it in nodes), "the nodes are not ready", 60)


def recover_alone(node):
    tool("recover", node.data, "--force")


def recover_in_place(*nodes):
    reports = nodes[0].home / "reports"
    parts = [subprocess.check_output([marline_binary(), "recover", "--report", it.data]) for it in nodes]
    reports.write_bytes(b"".join(parts))
    for node in nodes:
        tool("recover", "--apply", node.data, reports)


def check_refusal(clients, former_member):
    for client in clients:
        client.send(b"SET lost 1\r\n")
    for client in clients:
        contains(str(client.read_reply()), "CLUSTERDOWN")
    equal(former_member.call("EXISTS", "lost"), 0)


def return_after(*recoveries):
    with Cluster() as cluster, contextlib.ExitStack() as stack:
        *lost, survivor = cluster.nodes
        former = id_of(survivor)
        balancers = [stack.enter_context(Balancer(cluster.nodes, it)) for it in ([], ["--cluster-id", former])]
        worker = stack.enter_context(Worker(cluster.nodes, "copy", "cat"))
        cluster.wait_until_caught_up()
        kill(cluster.nodes)
        for recover in recoveries:
            recover(survivor)
        start([survivor])
        reason = f"a recovery has replaced cluster {former} by cluster {id_of(survivor)}"
        eventually(lambda: all(health(it)["foreign"] for it in balancers), "the recovered node is not refused")
        eventually(lambda: f"refusing {survivor.address}" in worker.text(), "the worker does not find it", 60)
        survivor.kill()
        start(lost)
        check_refusal([it.connect() for it in balancers], lost[0])
        for balancer in balancers:
            contains(health(balancer)["verdict"], f"Failing: {reason}")
            equal(balancer.get("/readyz")[0], 503)
        eventually(lambda: reason in worker.text(), "the worker does not refuse the former members", 60)


@scenario(only_marline=True, loopback=PORTS, counts_writes=True, seconds=240)
def programs_that_have_seen_a_recovery_never_return_to_the_former_members(_server):
    return_after(recover_alone)
    return_after(recover_in_place)
    return_after(recover_alone, recover_in_place, recover_alone)


@scenario(only_marline=True, loopback=PORTS, counts_writes=True, seconds=120)
def one_recovered_node_outweighs_a_majority_of_former_members(_server):
    with Cluster() as cluster, Balancer(cluster.nodes) as running:
        *lost, survivor = cluster.nodes
        former = id_of(survivor)
        cluster.wait_until_caught_up()
        kill(cluster.nodes)
        recover_alone(survivor)
        start(lost)
        client = running.connect()
        equal(client.call("DBSIZE"), 0)
        start([survivor])
        eventually(lambda: health(running)["foreign"], "the recovered node is not found")
        check_refusal([client], lost[0])
        with Balancer(cluster.nodes) as balancer:
            equal(balancer.connect().call("INCR", "n"), 1)
        tool("cli", *addresses(*cluster.nodes), "INCR", "n")
        output = tool("cli", *addresses(*cluster.nodes), "--cluster-id", former, "INCR", "n", code=1)
        contains(output, f"a recovery has replaced cluster {former}")
        with Balancer(cluster.nodes, ["--cluster-id", former]) as pinned:
            contains(health(pinned)["verdict"], "Failing: a recovery has replaced")
        equal([survivor.call("GET", "n"), lost[0].call("GET", "n")], [b"2", None])


@scenario(only_marline=True, loopback=PORTS, seconds=120)
def every_recovered_node_reports_the_former_id_also_without_a_replica_of_meta(_server):
    with Cluster(places=[("127.0.0.1", ())] * 7) as cluster:
        former, kept = id_of(cluster.nodes[0]), cluster.nodes[1:]
        kill(cluster.nodes)
        recover_in_place(*kept)
        start(kept)
        check(any("meta" not in it.shards() for it in kept), "all nodes have the meta shard")
        for node in kept:
            equal(node.call("CLUSTER", "ID", "DETAILS").decode(), f"id {id_of(node)}\ndata disk\nreplaces {former}\n")


def in_memory():
    cluster = Cluster()
    for node in cluster.nodes:
        node.data = "none"
    return cluster


@scenario(only_marline=True, loopback=PORTS, seconds=180)
def balancers_and_workers_follow_restarts_without_data_but_exports_do_not(tmp_path):
    (tmp_path / "task").write_text("text\n")
    with in_memory() as cluster, Server() as copy, contextlib.ExitStack() as stack:
        first = cluster.nodes[0]
        balancers = [stack.enter_context(Balancer(it)) for it in (cluster.nodes, [first])]
        pinned = stack.enter_context(Balancer(cluster.nodes, ["--cluster-id", id_of(first)]))
        stack.enter_context(Worker(cluster.nodes, "upper", "tr", "a-z", "A-Z"))
        clients, checking = [it.connect() for it in balancers], balancers[0].connect()
        equal(id_of(checking), id_of(first))
        equal(first.call("SET", "kept", 1), "OK")
        stack.enter_context(Tool("export", *addresses(*cluster.nodes), "--follow", url(copy))).wait_for()
        for _ in range(2):
            kill(cluster.nodes)
            start(cluster.nodes)
            equal([it.call("INCR", "n") for it in clients], [1, 2])
            equal({health(it)["cluster_id"] for it in balancers}, {id_of(first)})
            contains(tool("map", *addresses(first), "upper", "--input", tmp_path / "task"), "TEXT")
        equal(checking.read_to_end(), b"", "a client that relies on the former id")
        check_refusal([pinned.connect()], first)
        equal(copy.call("MGET", "kept", "n"), [b"1", None])


@scenario(only_marline=True, loopback=PORTS, seconds=120)
def a_stranger_without_data_at_one_address_is_refused(_server):
    with in_memory() as cluster, Balancer(cluster.nodes) as of_all, Balancer(cluster.nodes[:1]) as of_one:
        first = cluster.nodes[0]
        eventually(of_one.knows_leaders, "the balancer does not know the members")
        with Worker(cluster.nodes, "copy", "cat") as worker:
            kill(cluster.nodes)
            with Server(port=first.port, options=["--cluster", first.address]) as stranger:
                check_refusal([of_all.connect(), of_one.connect()], stranger)
                eventually(lambda: f"refusing {first.address}" in worker.text(), "the worker reports no refusal", 60)
                equal(stranger.call("DBSIZE"), 0)


@scenario(only_marline=True, loopback=PORTS, seconds=120)
def a_restart_is_not_followed_if_either_cluster_has_disks(_server):
    with in_memory() as cluster:
        for has_disks in (True, False):
            with Balancer(cluster.nodes) as balancer:
                kill(cluster.nodes)
                for node in cluster.nodes:
                    node.data = node.home / "data" if has_disks else "none"
                start(cluster.nodes)
                check_refusal([balancer.connect()], cluster.nodes[0])


@scenario(only_marline=True, loopback=PORTS)
def a_tool_names_the_remedy_if_only_a_standalone_node_of_three_addresses_runs(server):
    down = [f"127.0.0.1:{free_port()}" for _ in range(2)]
    for at in range(3):
        hosts = ",".join([*down[:at], server.address, *down[at:]])
        output = tool("cli", "-h", hosts, "PING", code=4)
        contains(output, "only a standalone node is ready")
        contains(output, "--cluster-id any")
        check("Is a node running" not in output, output)
        contains(tool("cli", "-h", hosts, "--cluster-id", "any", "PING"), "PONG")
