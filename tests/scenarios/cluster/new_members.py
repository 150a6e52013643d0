"""Clients with their default options learn of new members and masters, and plain clients never get MOVED."""

import contextlib

from support import moves
from support.balancer import Balancer
from support.cluster import Cluster, Node
from support.deployment import Error, expect, has_reply, info
from support.harness import check, equal, run, scenario
from support.programs import worker
from support.server import eventually, marline_binary
from support.steady import LIBRARIES, Steady, make_progress, running

PORTS_ONLY = "the client programs take only ports"
ALL_NOTICES = "--cluster-notices=all"


def add(cluster):
    node = Node(max(it.number for it in cluster.nodes) + 1, ("--join", cluster.nodes[-1].address))
    cluster.nodes.append(node)
    node.start()
    cluster.wait_until_ready()
    return node


def remove(cluster, node):
    """The node is killed as soon as it has left."""
    run(marline_binary(), "leave", node.address, timeout=180)
    cluster.nodes.remove(node)
    node.kill()
    node.close()


def leader_last(cluster):
    leader = cluster.leader_of("0")
    return sorted(cluster.nodes, key=lambda node: node is leader)


def replace_all(cluster, directory, old, programs):
    """Plain clients of the first new node run beside the programs, on the same host."""
    with running(directory, programs), contextlib.ExitStack() as stack:
        for node in old:
            new = add(cluster)
            if node is old[0]:
                plain = [Steady(it, "plain", [new.port]) for it in LIBRARIES]
                programs = [*programs, *stack.enter_context(running(directory, plain))]
            remove(cluster, node)
            make_progress(programs, 60)
        for node in cluster.nodes:
            check("errorstat_MOVED" not in info(node, "errorstats"), f"{node} has sent MOVED")


def cluster_clients(cluster, kinds=("writes", "reads", "idle")):
    return [Steady(library, "cluster", cluster.ports, kind) for library in LIBRARIES for kind in kinds]


@scenario(only_marline=True, seconds=240, loopback=PORTS_ONLY)
def cluster_clients_get_no_error_while_the_followers_and_then_the_leader_are_replaced(tmp_path):
    with Cluster() as cluster:
        replace_all(cluster, tmp_path, leader_last(cluster), cluster_clients(cluster))


@scenario(only_marline=True, seconds=240, loopback=PORTS_ONLY)
def cluster_clients_get_no_error_while_the_leader_and_then_the_followers_are_replaced(tmp_path):
    with Cluster() as cluster:
        replace_all(cluster, tmp_path, leader_last(cluster)[::-1], cluster_clients(cluster))


@scenario(only_marline=True, seconds=240, loopback=PORTS_ONLY)
def ioredis_gets_no_error_if_its_former_master_is_replaced_last(tmp_path):
    with Cluster() as cluster:
        first, program = cluster.leader_of("0"), Steady("ioredis", "cluster", cluster.ports)
        with running(tmp_path, [program]):
            equal(first.call("FAILOVER"), "OK")
            eventually(lambda: cluster.leader_of("0") is not first, "the leader stays")
            for node in sorted(cluster.nodes, key=lambda it: it is first):
                add(cluster)
                remove(cluster, node)
                make_progress([program], 60)


@scenario(only_marline=True, seconds=300, loopback=PORTS_ONLY)
def cluster_clients_get_no_error_while_all_of_several_masters_are_replaced(tmp_path):
    with Cluster(["--cluster-masters", "all"]) as cluster:
        moves.move(cluster.nodes[0], "RESHARD", 7)
        moves.move(cluster.nodes[0], "SPREAD", "")
        replace_all(cluster, tmp_path, list(cluster.nodes), cluster_clients(cluster))


@scenario(only_marline=True, seconds=240, loopback=PORTS_ONLY)
def clients_of_sentinel_and_of_the_balancer_continue_when_all_nodes_are_replaced(tmp_path):
    with Cluster() as cluster, Balancer(cluster.nodes) as balancer:
        programs = [Steady(it, "sentinel", cluster.ports) for it in ("ioredis", "node-redis")]
        programs += [Steady(it, "plain", [balancer.port]) for it in LIBRARIES]
        replace_all(cluster, tmp_path, leader_last(cluster), programs)


def as_ioredis(node):
    client = node.connect()
    expect(client, ("CLIENT SETINFO LIB-NAME ioredis", "OK"))
    return client


def is_closed(client):
    """Sends a write, which must not run if the connection is closed instead."""
    client.send(b"INCR count\r\n")
    try:
        check(isinstance(client.read_reply(), int), "the write has failed")
    except OSError:
        return True
    return False


@scenario(only_marline=True, loopback="the notices contain addresses")
def a_leaving_node_notifies_redirects_or_closes_only_the_connections_that_expect_it(_server):
    with Cluster(["--cluster-redirects", "jedis"]) as cluster:
        leader, other = cluster.leader_of("0"), add(cluster)
        tool, listener, silent, named = (leader.connect() for _ in range(4))
        for client in (tool, listener, silent):
            client.call("HELLO", 3)
            client.call("CLUSTER", "SLOTS")
        expect(listener, ("CLIENT MAINT_NOTIFICATIONS ON moving-endpoint-type internal-ip", "OK"))
        expect(silent, ("CLIENT MAINT_NOTIFICATIONS ON", "OK"), ("CLIENT MAINT_NOTIFICATIONS OFF", "OK"))
        expect(named, ("CLIENT SETINFO LIB-NAME jedis", "OK"))
        ioredis, watching = as_ioredis(leader), as_ioredis(leader)
        expect(watching, ("WATCH k", "OK"))
        logged_in, changing = as_ioredis(leader), as_ioredis(leader)
        expect(logged_in, ("AUTH default any", "OK"))
        equal(leader.call("CLUSTER", "LEAVE"), "OK")

        kind, _, [[source, target, slots]] = listener.read_reply()
        equal([kind, source, slots], [b"SMIGRATED", leader.address.encode(), b"0-16383"])
        check(target.decode() in (it.address for it in cluster.nodes if it is not leader), target)
        equal(named.call("GET", "foo"), Error("MOVED 12182 "))
        check(leader.port not in [it[1] for it in tool.call("CLUSTER", "SLOTS")[0][2:]], "the node is still listed")
        check(not has_reply(silent), "a notice that was not requested")
        expect(ioredis, ("PING", "PONG"))

        with as_ioredis(other) as refresher:
            refresher.call("CLUSTER", "SLOTS")
        writes = []
        eventually(lambda: is_closed(ioredis) or writes.append(1), "ioredis keeps its connection")
        equal(int(other.call("GET", "count") or 0), len(writes), "executed writes")
        expect(watching, ("PING", "PONG"))
        expect(logged_in, ("PING", "PONG"))
        equal([changing.call("readonly"), changing.call("readwrite")], ["OK", "OK"])
        check(is_closed(changing), "ioredis keeps its connection after a change of its role")


@scenario(only_marline=True, seconds=240, loopback=PORTS_ONLY)
def redis_py_and_node_redis_need_only_the_push_messages(tmp_path):
    with Cluster(["--cluster-notices=push"]) as cluster:
        programs = [Steady(it, "cluster", cluster.ports) for it in LIBRARIES if it != "ioredis"]
        replace_all(cluster, tmp_path, leader_last(cluster), programs)


@scenario(only_marline=True)
def with_only_push_messages_a_leaving_node_keeps_the_connections_of_ioredis(_server):
    with Cluster(["--cluster-notices=push", "--cluster-redirects", "jedis"]) as cluster:
        leader = cluster.leader_of("0")
        ioredis, named = as_ioredis(leader), leader.connect()
        with as_ioredis(leader) as refresher:
            refresher.call("CLUSTER", "SLOTS")
        expect(named, ("CLIENT SETINFO LIB-NAME jedis", "OK"))
        equal(leader.call("CLUSTER", "LEAVE"), "OK")
        eventually(lambda: named.call("GET", "foo") == Error("MOVED"), "the node does not depart")
        expect(ioredis, ("PING", "PONG"))


@scenario(only_marline=True)
def with_cluster_notices_off_a_leaving_node_sends_none(_server):
    with Cluster(["--cluster-notices=no", "--cluster-redirects", "jedis"]) as cluster:
        leader = cluster.leader_of("0")
        listener, named = leader.connect(), leader.connect()
        listener.call("HELLO", 3)
        expect(listener, ("CLIENT MAINT_NOTIFICATIONS ON", "OK"))
        expect(named, ("CLIENT SETINFO LIB-NAME jedis", "OK"))
        equal(leader.call("CLUSTER", "LEAVE"), "OK")
        eventually(lambda: named.call("GET", "foo") == Error("MOVED"), "the node does not depart")
        expect(listener, ("PING", "PONG"))


@scenario(only_marline=True)
def maintenance_notifications_need_resp3_and_valid_arguments(server):
    client = server.connect()
    expect(client, ("CLIENT MAINT_NOTIFICATIONS ON", Error("need RESP3")), ("CLIENT MAINT_NOTIFICATIONS OFF", "OK"))
    client.call("HELLO", 3)
    for words in ("MAYBE", "ON moving-endpoint-type", "ON moving-endpoint-type far", "ON other none"):
        expect(client, (f"CLIENT MAINT_NOTIFICATIONS {words}", Error("syntax error")))
    expect(client, ("CLIENT MAINT_NOTIFICATIONS ON moving-endpoint-type none", "OK"))


@scenario(only_marline=True)
def ioredis_reads_from_the_leader_at_first_when_it_turns_to_a_replica(_server):
    """While it reads the slots, it sends the commands for its master to any node, after READONLY."""
    with Cluster([ALL_NOTICES]) as cluster:
        follower = leader_last(cluster)[0]
        cluster.wait_until_caught_up()
        with as_ioredis(follower) as refresher:
            refresher.call("CLUSTER", "SLOTS")

        def is_forwarded(client):
            before = info(follower, "stats")["marline_forwarded_commands"]
            expect(client, ("READONLY", "OK"), ("GET k", None))
            return info(follower, "stats")["marline_forwarded_commands"] != before

        eventually(lambda: is_forwarded(as_ioredis(follower)), "the first read may be stale")
        check(not is_forwarded(follower.connect()), "the read of another library is forwarded")
        client = as_ioredis(follower)
        eventually(lambda: not is_forwarded(client), "a connection in steady use gets no stale reads")


@scenario(only_marline=True, seconds=240, counts_writes=True, loopback="the program is given no certificate")
def a_program_with_the_client_library_outlives_the_nodes_that_it_was_given(tmp_path):
    path, lines = tmp_path / "log", []
    path.touch()
    with Cluster() as cluster, worker(marline_binary(), "feed", "log", "--file", path, "-h", cluster.nodes[0].address):

        def requests():
            counts = (info(it, "commandstats").get("cmdstat_cluster|nodes", "calls=0") for it in cluster.nodes)
            return sum(int(it.split(",")[0].removeprefix("calls=")) for it in counts)

        def append():
            lines.append(b"%d" % len(lines))
            with path.open("ab") as file:
                file.write(lines[-1] + b"\n")
            eventually(lambda: cluster.nodes[-1].call("XLEN", "log") == len(lines), "a line is missing", 40)

        for node in list(cluster.nodes):
            add(cluster)
            before = requests()
            eventually(lambda it=before: append() or requests() > it, "the members are not requested", 20, 0.2)
            remove(cluster, node)
            append()
        equal([fields[1] for _, fields in cluster.nodes[0].call("XRANGE", "log", "-", "+")], lines)
