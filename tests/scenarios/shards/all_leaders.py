"""After a spread, the commands of cluster clients and of the balancer's clients are divided among all nodes."""

import contextlib
import itertools
import json
import subprocess
import time

from support import moves
from support.balancer import Balancer
from support.cluster import Cluster, Node
from support.deployment import expect, has_reply, info
from support.harness import check, contains, equal, scenario
from support.server import eventually, marline_binary, wait_while
from support.steady import LIBRARIES, Steady, make_progress, running

PORTS_ONLY = "the client programs take only ports"


def grow(cluster, count):
    for _ in range(count):
        moves.join(cluster)


def settle(cluster):
    """Waits until all replicas and leaders are where they stay."""
    first = cluster.nodes[0]
    command = [marline_binary(), "cli", "-h", first.address, "--cluster"]
    eventually(
        lambda: b"no replicas to move" in subprocess.run(command, capture_output=True).stdout, "moving", 180, 0.5
    )
    eventually(cluster.has_preferred_leaders, "a leader will change", 60, 0.2)


def counts(cluster, field):
    return [int(info(it, "stats")[field]) for it in cluster.nodes]


@contextlib.contextmanager
def increase(cluster, field):
    """Yields a list that gets the increase of a field of INFO on each node during the block."""
    before, result = counts(cluster, field), []
    yield result
    result += [new - old for old, new in zip(before, counts(cluster, field), strict=True)]


def masters(node):
    return {it[2][1] for it in node.call("CLUSTER", "SLOTS")}


@scenario(only_marline=True, seconds=300, loopback=PORTS_ONLY)
def running_cluster_clients_reach_each_leader_directly_after_the_setting(tmp_path):
    with Cluster(["--cluster-notices=all"]) as cluster:
        first = cluster.nodes[0]
        with running(tmp_path, [Steady(it, "cluster", cluster.ports, pause_ms=10) for it in LIBRARIES]) as programs:
            grow(cluster, 3)
            eventually(lambda: moves.report_is_available(first), "the cluster cannot move keys")
            done = subprocess.run([marline_binary(), "spread", first.address, "", "--force"], capture_output=True)
            contains(done.stderr.decode(), "CONFIG SET cluster-masters all")
            settle(cluster)
            equal([len(masters(it)) for it in cluster.nodes], [1] * 6, "masters by default")
            equal(first.call("CONFIG", "SET", "cluster-masters", "all"), "OK")
            views = lambda: {repr([row[:3] for row in it.call("CLUSTER", "SLOTS")]) for it in cluster.nodes}  # noqa: E731
            eventually(lambda: len(views()) == 1, "the nodes show different masters")
            equal(masters(first), set(cluster.ports))

            def problem():
                with increase(cluster, "marline_forwarded_commands") as forwarded:
                    make_progress(programs)
                return f"forwarded commands by node: {forwarded}" if any(forwarded) else None

            wait_while(problem, 30)
            # No entry is logged in `main`, apart from its time stamps.
            main = cluster.leader_of("0")
            index = int(main.shards()["0"]["index"])
            make_progress(programs, 100)
            check(int(main.shards()["0"]["index"]) - index < 20, "writes to spread keys are logged in main")

        lines = [line for node in cluster.nodes for shard, line in node.shards().items() if shard not in ("0", "meta")]
        equal(len(lines), 45, "replicas of spread keys")
        for node in cluster.nodes:
            roles = [line["role"] for shard, line in node.shards().items() if shard not in ("0", "meta")]
            check(len(roles) in (7, 8) and roles.count("leader") in (2, 3), f"{node}: {roles}")
        moves.move(first, "GATHER", "")
        equal(len(masters(first)), 1, "masters without spread keys")


def times_of_notices(listeners, master):
    """When the first two listeners get a notice that names a master."""
    times = {}

    def has_all():
        for client in listeners:
            if has_reply(client, 0.01) and master.address.encode() in (it[1] for it in client.read_reply()[2]):
                times.setdefault(client, time.monotonic())
        return len(times) >= 2

    eventually(has_all, "fewer than two nodes send a notice", 60, 0)
    return sorted(times.values())[:2]


@scenario(only_marline=True, seconds=120, alone=True, loopback="the notices contain addresses")
def one_node_announces_a_further_master_before_the_others(_server):
    """node-redis must have connected to that master before a second notice names it."""
    with Cluster(["--cluster-notices=all"]) as cluster:
        first, _, third = cluster.nodes
        moves.move(first, "SPREAD", "", "FORCE")
        settle(cluster)
        listeners = [it.connect() for it in cluster.nodes]
        for client in listeners:
            client.call("HELLO", 3)
            expect(client, ("CLIENT MAINT_NOTIFICATIONS ON moving-endpoint-type internal-ip", "OK"))
        equal(first.call("CONFIG", "SET", "cluster-masters", "all"), "OK")
        earlier, later = times_of_notices(listeners, third)
        check(later - earlier > 0.5, f"after the setting, the notices are {later - earlier:.2f} s apart")
        # The notices are read while the node joins.
        joining = Node(4, ("--join", first.address))
        cluster.nodes.append(joining)
        joining.launch()
        earlier, later = times_of_notices(listeners, joining)
        check(later - earlier > 0.5, f"after a join, the notices are {later - earlier:.2f} s apart")


def nodes_by_name(cluster):
    """{name of a client: its node}. CLIENT LIST has the clients of all nodes."""
    lines = cluster.nodes[0].call("CLIENT", "LIST").decode().splitlines()
    clients = [dict(word.split("=", 1) for word in line.split()) for line in lines]
    ports = {it["name"]: int(it["laddr"].rpartition(":")[2]) for it in clients if it["name"]}
    return {name: cluster.nodes[cluster.ports.index(port)] for name, port in ports.items()}


def counter(balancer, name, prefix):
    """An action for `moves.repeating`: a transaction and single writes in database 3, on one connection."""
    client = balancer.connect()
    expect(client, (f"CLIENT SETNAME {name}", "OK"), ("SELECT 3", "OK"))
    keys = [f"{prefix}{name}:{number}" for number in range(10)]

    def count(number):
        commands = [("MULTI",), ("INCR", keys[0]), ("EXEC",), *[("INCR", key) for key in keys[1:]], ("GET", keys[1])]
        value = number + 1
        equal(list(client.pipeline(commands)), ["OK", "QUEUED", [value], *[value] * 9, b"%d" % value])

    return count


@scenario(only_marline=True, seconds=300, counts_writes=True, loopback="nodes are identified by their ports")
def open_connections_of_the_balancer_are_divided_after_a_spread_and_a_join(_server):
    with Cluster() as cluster, Balancer(cluster.nodes) as balancer:
        first = cluster.nodes[0]
        actions = [counter(balancer, f"cache{number}", "c:") for number in range(8)]

        def problem():
            nodes = nodes_by_name(cluster)
            used = {node for name, node in nodes.items() if name != "worker"}
            is_placed = used == set(cluster.nodes) and nodes.get("worker") is cluster.leader_of("0")
            return None if is_placed else f"nodes of the clients: { ({name: it.number for name, it in nodes.items()}) }"

        with moves.repeating(*actions, counter(balancer, "worker", "queue:")):
            # A client that has connected before the balancer knew the leader moves with its next command.
            eventually(
                lambda: set(nodes_by_name(cluster).values()) == {cluster.leader_of("0")}, "a client stays on a follower"
            )
            moves.move(first, "RESHARD", 9)
            moves.move(first, "SPREAD", "c:", "FORCE")
            wait_while(problem, 60, 0.5)
            grow(cluster, 1)
            wait_while(problem, 120, 0.5)
        contains(balancer.get("/metrics")[1], "marline_balancer_repeated_requests_total 0\n")


@scenario(only_marline=True, loopback="the balancer is asked without TLS")
def the_balancer_sends_each_http_request_to_the_leader_of_its_spread_key(_server):
    with Cluster() as cluster, Balancer(cluster.nodes) as balancer:
        keys = [f"{prefix}:{number}" for prefix in ("c", "other") for number in range(20)]
        for key in keys:
            equal(cluster.nodes[0].call("SET", key, "v"), "OK")
        moves.move(cluster.nodes[0], "SPREAD", "c:", "FORCE")
        settle(cluster)

        def problem():
            with (
                increase(cluster, "marline_forwarded_commands") as forwarded,
                increase(cluster, "keyspace_hits") as hits,
            ):
                equal({balancer.get(f"/v1/kv/{key}") for key in keys}, {(200, "v")})
            return None if all(hits) and not any(forwarded) else f"hits {hits}, forwarded {forwarded}"

        wait_while(problem, 20)
        equal(sum(it["slots"] for it in json.loads(balancer.get("/health")[1])["nodes"]), 16384)


@scenario(only_marline=True, seconds=120)
def a_client_of_the_balancer_keeps_its_connection_if_its_next_node_rejects_its_password(_server):
    with Cluster() as cluster, Balancer(cluster.nodes) as balancer:
        first = cluster.nodes[0]
        equal(first.call("ACL", "SETUSER", "app", "on", ">former-password", "~*", "+@all"), "OK")
        client = balancer.connect()
        expect(client, ("AUTH app former-password", "OK"), ("SET count 0", "OK"))
        equal(first.call("ACL", "SETUSER", "app", "resetpass", ">current-password"), "OK")
        moves.move(first, "RESHARD", 7)
        moves.move(first, "SPREAD", "")
        tags = itertools.count()

        def was_rejected():
            key, began = f"key:{next(tags)}", time.monotonic()
            for value in itertools.takewhile(lambda _: time.monotonic() < began + 1, itertools.count(1)):
                equal(client.call("INCR", key), value)
            return any(it.call("ACL", "LOG") for it in cluster.nodes)

        eventually(was_rejected, "the client is not moved", 60)
        expect(client, ("INCR count", 1), ("ACL WHOAMI", b"app"))
