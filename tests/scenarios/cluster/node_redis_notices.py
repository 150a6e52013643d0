"""Programs of node-redis without an error listener survive changes of the masters, and lose no message."""

import contextlib
import random
import time

from support import moves
from support.cluster import Cluster
from support.deployment import expect, has_reply
from support.harness import PROGRAMS, equal, run, scenario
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
