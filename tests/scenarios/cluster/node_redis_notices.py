"""Programs of node-redis without an error listener survive changes of the masters, and lose no message."""

import contextlib
import random
import time

from support import moves
from support.cluster import Cluster
from support.deployment import expect, has_reply
from support.harness import PROGRAMS, check, equal, run, scenario
from support.server import eventually, marline_binary
from support.steady import Steady, make_progress, running

PORTS_ONLY = "the client programs take only ports"
# A node may delay its notice for four seconds.
NOTICE_SECONDS = 5
ALL_NOTICES = ("--cluster-notices=all",)


def program(cluster, kind):
    it = Steady("node-redis", kind, cluster.ports)
    it.program, it.after = ["node", PROGRAMS / "node/notices.mjs"], []
    return it


def outlast_notices(programs):
    time.sleep(NOTICE_SECONDS)
    make_progress(programs)


def fail_over(node, *command):
    eventually(lambda: node.call(*command) == "OK", f"{command} fails", 60, 0.5)


@contextlib.contextmanager
def several_masters(options=ALL_NOTICES):
    with Cluster(["--cluster-masters", "all", *options]) as cluster:
        moves.move(cluster.nodes[0], "RESHARD", 4)
        moves.move(cluster.nodes[0], "SPREAD", "")
        yield cluster


def change_masters(directory, kind, options=ALL_NOTICES):
    with several_masters(options) as cluster:
        first, second, _ = cluster.nodes
        fail_over(first, "CLUSTER", "FAILOVER")
        with running(directory, [program(cluster, kind)]) as programs:
            for command in ("FAILOVER BALANCE", "CLUSTER FAILOVER", "FAILOVER BALANCE", "FAILOVER", "FAILOVER BALANCE"):
                fail_over(second, *command.split())
                outlast_notices(programs)


@scenario(only_marline=True, seconds=180, loopback=PORTS_ONLY)
def node_redis_with_its_defaults_survives_changes_of_the_masters(tmp_path):
    change_masters(tmp_path, "default")


@scenario(only_marline=True, seconds=180, loopback=PORTS_ONLY)
def node_redis_survives_failovers_that_overtake_their_notices_and_then_a_departure(tmp_path):
    choose = random.Random(1).choice
    with several_masters() as cluster, running(tmp_path, [program(cluster, "default")]) as programs:
        for _ in range(40):
            choose(cluster.nodes).call(*choose(["FAILOVER BALANCE", "CLUSTER FAILOVER", "FAILOVER"]).split())
            time.sleep(choose([0, 0.5, 1, 2]))
            make_progress(programs, 2)
        first, second, third = cluster.nodes
        fail_over(first, "CLUSTER", "FAILOVER")
        run(marline_binary(), "leave", third.address, timeout=180)
        fail_over(second, "CLUSTER", "FAILOVER")
        outlast_notices(programs)


@scenario(only_marline=True, seconds=180, loopback=PORTS_ONLY)
def node_redis_with_replicas_survives_changes_of_the_masters(tmp_path):
    change_masters(tmp_path, "replicas")


@scenario(only_marline=True, seconds=180, loopback=PORTS_ONLY)
def a_sharded_subscriber_loses_no_message_in_changes_of_the_masters(tmp_path):
    change_masters(tmp_path, "subscriber")


@scenario(only_marline=True, seconds=180, loopback=PORTS_ONLY)
def a_former_sharded_subscriber_survives_changes_of_the_masters(tmp_path):
    change_masters(tmp_path, "unsubscribed")


@scenario(only_marline=True, seconds=180, loopback=PORTS_ONLY)
def node_redis_with_replicas_survives_while_its_only_master_leaves(tmp_path):
    with Cluster() as cluster, running(tmp_path, [program(cluster, "replicas")]) as programs:
        leader = cluster.leader_of("0")
        run(marline_binary(), "leave", leader.address, timeout=180)
        outlast_notices(programs)


@scenario(only_marline=True, seconds=180, loopback=PORTS_ONLY)
def by_default_node_redis_with_unconnected_replicas_survives_changes_of_the_masters(tmp_path):
    change_masters(tmp_path, "lazy", options=())


@scenario(only_marline=True, seconds=120)
def by_default_only_other_libraries_get_a_notice_of_new_masters(_server):
    with several_masters(options=()) as cluster:
        first = cluster.nodes[0]
        fail_over(first, "CLUSTER", "FAILOVER")
        other, named, unnamed = (first.connect() for _ in range(3))
        expect(other, ("CLIENT SETINFO LIB-NAME go-redis", "OK"))
        expect(named, ("CLIENT SETINFO LIB-NAME node-redis", "OK"))
        for client in (other, named, unnamed):
            client.call("HELLO", 3)
            expect(client, ("CLIENT MAINT_NOTIFICATIONS ON moving-endpoint-type external-ip", "OK"))
        time.sleep(NOTICE_SECONDS)
        fail_over(first, "FAILOVER", "BALANCE")
        equal(other.read_reply()[0], b"SMIGRATED")
        equal([has_reply(named, NOTICE_SECONDS), has_reply(unnamed)], [False, False])


def restart_each(cluster, programs):
    for node in cluster.nodes:
        node.terminate()
        node.start()
        cluster.wait_until_ready()
        outlast_notices(programs)


@scenario(only_marline=True, seconds=240, loopback=PORTS_ONLY)
def by_default_node_redis_survives_rolling_restarts_with_outdated_slots(tmp_path):
    with several_masters(options=()) as cluster, running(tmp_path, [program(cluster, "default")]) as programs:
        fail_over(cluster.nodes[1], "CLUSTER", "FAILOVER")
        restart_each(cluster, programs)
        moves.move(cluster.nodes[0], "GATHER", "")
        restart_each(cluster, programs)


@contextlib.contextmanager
def with_two_unknown_members(directory, kinds):
    """Five masters, and programs that know only the first three."""
    with several_masters(options=()) as cluster:
        moves.move(cluster.nodes[0], "RESHARD", 7)
        programs = [program(cluster, kind) for kind in kinds]
        with running(directory, programs):
            moves.join(cluster)
            moves.join(cluster)
            eventually(cluster.has_preferred_leaders, "a leader will change", 60, 0.2)
            yield cluster, programs
            outlast_notices(programs)


@scenario(only_marline=True, seconds=240, loopback=PORTS_ONLY)
def node_redis_and_its_sharded_subscribers_survive_two_masters_that_leave_at_once(tmp_path):
    with with_two_unknown_members(tmp_path, ["busy", "busy-subscriber", "default"]) as (cluster, _):
        leaving = cluster.nodes[1:3]
        clients = [it.connect() for it in leaving]
        for client in clients:
            client.send(b"CLUSTER LEAVE\r\n")
        equal([it.read_reply() for it in clients], ["OK", "OK"])
        members = lambda: len(cluster.nodes[0].call("CLUSTER", "NODES").splitlines())  # noqa: E731
        eventually(lambda: members() == 3, "the nodes do not leave", 180, 0.2)
        for node in leaving:
            cluster.nodes.remove(node)
            node.close()


@scenario(only_marline=True, seconds=240, alone=True, loopback=PORTS_ONLY)
def node_redis_survives_two_masters_that_stop_at_once_and_then_the_third(tmp_path):
    with with_two_unknown_members(tmp_path, ["busy", "default"]) as (cluster, programs):
        stopping = cluster.nodes[1:3]
        for node in stopping:
            node.process.terminate()
        for node in stopping:
            equal(node.process.wait(30), 0)
            node.kill()
        # A shard with replicas on both nodes has no majority, so its commands wait for this restart.
        stopping[0].start()
        stopping[1].start()
        cluster.wait_until_ready()
        outlast_notices(programs)
        cluster.nodes[0].terminate()
        cluster.nodes[0].start()
        cluster.wait_until_ready()


@scenario(only_marline=True, seconds=240, loopback=PORTS_ONLY)
def node_redis_with_unconnected_replicas_follows_redirects_while_its_master_stops_and_leaves(tmp_path):
    with (
        Cluster(["--cluster-redirects", "node-redis"]) as cluster,
        running(tmp_path, [program(cluster, "lazy")]) as programs,
    ):
        restart_each(cluster, programs)
        run(marline_binary(), "leave", cluster.leader_of("0").address, timeout=180)
        outlast_notices(programs)


def as_node_redis(node):
    client = node.connect()
    client.call("HELLO", 3)
    expect(client, ("CLIENT SETINFO LIB-NAME node-redis", "OK"))
    expect(client, ("CLIENT MAINT_NOTIFICATIONS ON moving-endpoint-type external-ip", "OK"))
    return client


@scenario(only_marline=True, seconds=60, loopback="the notices contain addresses")
def with_redirects_a_silent_node_redis_gets_the_notice_and_then_no_redirect(_server):
    with Cluster(["--cluster-redirects", "node-redis"]) as cluster:
        leader = cluster.leader_of("0")
        silent = as_node_redis(leader)
        leader.process.terminate()
        equal(silent.read_reply()[0], b"SMIGRATED")
        expect(silent, ("INCR count", 1))
        leader.terminate()
        leader.start()


@scenario(only_marline=True, seconds=60, loopback="the notices contain addresses")
def node_redis_that_always_has_a_blocking_command_gets_the_notice_of_a_departure(_server):
    with Cluster() as cluster:
        leader = cluster.leader_of("0")
        consumer = as_node_redis(leader)
        equal(leader.call("CLUSTER", "LEAVE"), "OK")
        replies = (consumer.call("BLPOP", "jobs", 0.3) for _ in range(50))
        equal(next(filter(None, replies), [None])[0], b"SMIGRATED")


@scenario(only_marline=True, seconds=180, loopback="the notices contain addresses")
def a_former_sharded_subscriber_gets_no_notice_long_after_a_restart_of_its_node(_server):
    with Cluster() as cluster:
        node = cluster.nodes[0]
        with as_node_redis(node):
            with as_node_redis(node) as subscriber:
                subscriber.call("SSUBSCRIBE", "news")
                subscriber.call("SUNSUBSCRIBE", "news")
            time.sleep(2)
            node.terminate()
        node.start()
        client = as_node_redis(node)
        # A report of such a program holds for a minute.
        time.sleep(65)
        equal(node.call("CLUSTER", "LEAVE"), "OK")
        check(not has_reply(client, NOTICE_SECONDS), "the client has got a notice")
