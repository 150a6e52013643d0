"""A frozen node or balancer of the target wakes up with writes that a tool has sent again through another one."""

import contextlib
import re
import signal
import threading

from support.balancer import Balancer, balanced_cluster
from support.cluster import Cluster
from support.copying import Tool, Tunnel, connect_as_tool, peer, tool, url
from support.deployment import Error
from support.harness import check, equal, scenario
from support.server import REDIS_8, Server, eventually


@contextlib.contextmanager
def target():
    """Yields the leader of a cluster, a tunnel to a follower, and the other follower."""
    with Cluster() as cluster:
        leader = cluster.leader_of("0")
        follower, other = (it for it in cluster.nodes if it is not leader)
        with Tunnel(follower) as tunnel:
            yield leader, tunnel, other


@contextlib.contextmanager
def balanced_target():
    """As `target`, with two balancers in place of the followers."""
    with (
        balanced_cluster() as (cluster, first),
        Balancer(cluster.nodes) as second,
        Tunnel(first) as tunnel,
        Tunnel(second) as other,
    ):
        yield cluster.leader_of("0"), tunnel, other


@contextlib.contextmanager
def frozen_at(tunnel, request):
    """The node of the tunnel gets this request, but reads it only after the block. The tool loses its connection."""
    node, is_frozen = tunnel.server, threading.Event()

    def freeze():
        tunnel.on_request = None
        node.process.send_signal(signal.SIGSTOP)
        threading.Timer(0.2, tunnel.__exit__).start()
        is_frozen.set()

    tunnel.on_request = (request, freeze)
    try:
        yield
        check(is_frozen.is_set(), "the tool has not sent the request")
    finally:
        node.process.send_signal(signal.SIGCONT)
    # The node forwards this write after the late ones.
    with connect_as_tool(node) as client:
        eventually(lambda: client.call("DEL", "absent") == 0, "the node does not continue", 30)


def wait_for(node, value, *command):
    eventually(lambda: node.call(*command) == value, f"{command} does not return {value}", 60)


def check_later_value_stays(*arguments, target=target):
    with (
        Server(data="data") as source,
        target() as (leader, tunnel, other),
        Tool(*arguments, source.address, url(tunnel, other)) as running,
    ):
        running.wait_for()
        with frozen_at(tunnel, b"EXEC"):
            for value in (b"earlier", b"later"):
                source.call("SET", "k", value)
                wait_for(leader, value, "GET", "k")
        equal(leader.call("GET", "k"), b"later")


@scenario(only_marline=True, seconds=120, counts_writes=True)
def a_late_transaction_does_not_revert_a_key_of_a_standby():
    check_later_value_stays("standby")


@scenario(only_marline=True, seconds=120, counts_writes=True)
def a_late_transaction_does_not_revert_a_key_of_an_export():
    check_later_value_stays("export", "--follow")


@scenario(only_marline=True, seconds=120, counts_writes=True)
def a_late_transaction_of_a_balancer_does_not_revert_a_key():
    for arguments in (["standby"], ["export", "--follow"]):
        check_later_value_stays(*arguments, target=balanced_target)


def check_command_runs_once(target):
    with (
        peer(REDIS_8) as source,
        target() as (leader, tunnel, other),
        Tool("import", "--follow", "-h", f"{tunnel.address},{other.address}", url(source)) as running,
    ):
        running.wait_for()
        with frozen_at(tunnel, b"RPUSH"):
            source.call("RPUSH", "jobs", "once")
            wait_for(leader, [b"once"], "LRANGE", "jobs", 0, -1)
        equal(leader.call("LRANGE", "jobs", 0, -1), [b"once"])


@scenario(only_marline=True, seconds=120, counts_writes=True)
def a_late_command_of_an_import_is_not_executed_twice():
    for each in (target, balanced_target):
        check_command_runs_once(each)


def check_write_of_the_application_stays(target, backup, arguments):
    """`arguments` returns the command line that writes the backup to some addresses."""
    with Server(data="data") as source, target() as (leader, tunnel, other):
        source.call("SET", "k", "imported")
        tool("backup", source.address, backup)
        with frozen_at(tunnel, b"imported"):
            tool(*arguments(f"{tunnel.address},{other.address}"), backup)
            equal(leader.call("SET", "k", "own", "GET"), b"imported")
        equal(leader.call("GET", "k"), b"own")


@scenario(only_marline=True, seconds=120, counts_writes=True)
def a_late_key_of_a_backup_does_not_overwrite_a_write_of_the_application(tmp_path):
    for each in (target, balanced_target):
        check_write_of_the_application_stays(each, tmp_path / each.__name__, lambda it: ("import", "-h", it))


@scenario(only_marline=True, seconds=120, counts_writes=True)
def a_late_key_of_a_restore_through_a_balancer_does_not_overwrite_a_write_of_the_application(tmp_path):
    check_write_of_the_application_stays(balanced_target, tmp_path / "backup", lambda it: ("restore", "--into", it))


def record_of(node):
    return dict(re.findall(r"(\w+)=(\w+)", node.call("REPL", "STANDBY", "GET")[0].decode()))


def fence_services(node):
    """The fence of a promotion without its record, as for a service whose node has not learned of the promotion."""
    record = record_of(node)
    count, numbers = (int(record["claims"]) + 1) << 32, bytearray([1])
    with connect_as_tool(node) as client:
        client.call("REPL", "GUARD", f"{record['session']}:{count + 1}")
        while count >= 0x80:
            numbers.append(count & 0x7F | 0x80)
            count >>= 7
        equal(client.call("REPL", "FENCE", record["session"], bytes([*numbers, count])), 0)
        equal(client.call("SET", "huge", "own"), "OK")


@scenario(only_marline=True, seconds=120, counts_writes=True)
def the_fence_of_a_promotion_rejects_a_collection_in_pieces_behind_a_balancer():
    def before_rename():
        tunnel.on_request = None
        running.process.send_signal(signal.SIGSTOP)
        fence_services(node)
        is_fenced.set()

    def has_renamed():
        return any(b" cmd=rename " in it.call("CLIENT", "LIST") for it in cluster.nodes)

    is_fenced = threading.Event()
    with Server(data="data") as source, balanced_cluster(shards=3) as (cluster, balancer), Tunnel(balancer) as tunnel:
        node = cluster.nodes[0]
        for _ in range(35):
            source.call("RPUSH", "huge", *["x" * 65536] * 16)
        tunnel.on_request = (b"RENAME", before_rename)
        with Tool("standby", source.address, url(tunnel)) as running:
            check(is_fenced.wait(60), "the service renames no key")
            eventually(has_renamed, "no node gets the late command", 30)
            for each in cluster.nodes:
                with connect_as_tool(each) as client:
                    equal(client.call("APPEND", "huge", ""), len("own"))


@scenario(only_marline=True, seconds=120, counts_writes=True)
def a_promotion_fences_writes_outside_of_transactions_in_every_shard():
    """A connection with the number of the service's stands for one whose node has not learned of the promotion."""
    keys = [f"key:{number}" for number in range(20)]
    with Server(data="data") as source, Cluster(shards=4) as cluster:
        with Tool("standby", source.address, url(*cluster.nodes)) as running:
            running.wait_for()
            running.interrupt()
        fields = record_of(cluster.nodes[0])
        tool("standby", "--promote", "--drill", cluster.nodes[0].address)
        for node in cluster.nodes:
            for key in keys:
                with node.connect() as client:
                    client.call("REPL", "GUARD", f"{fields['session']}:{(int(fields['claims']) << 32) + 1}")
                    equal(client.call("SET", key, "late"), Error("it was not executed"))
        equal(cluster.nodes[0].call("DBSIZE"), 0)
