"""How `INFO EVENTS`, and so the page, reports changes of leaders."""

import re
import signal

from support.cluster import Cluster
from support.harness import equal, scenario
from support.server import eventually


def events(node):
    return re.findall(r"event\d+_text:(.*)\r", node.call("INFO", "EVENTS").decode())


def wait_for_event(node, pattern):
    def find():
        return [it for it in events(node) if re.fullmatch(pattern, it)]

    try:
        eventually(find, f"no event is like {pattern}", 30)
    finally:
        print(events(node))


def settled_leader(cluster):
    """The leader of shard 0, after each node has noted it in its view, which happens once a second."""
    leader = cluster.leader_of("0")

    def seconds():
        return [len(node.call("INFO", "HISTORY").splitlines()) for node in cluster.running()]

    before = seconds()
    eventually(lambda: all(now > then + 1 for now, then in zip(seconds(), before, strict=True)), "no second passes")
    return leader


@scenario(only_marline=True, alone=True)
def a_killed_leader_is_a_failover_and_its_return_is_not():
    with Cluster() as cluster:
        old = settled_leader(cluster)
        old.kill()
        new = cluster.leader_of("0")
        failover = f"failover: {new.address} has taken over as the leader from {old.address}, which stopped answering"
        for node in cluster.running():
            wait_for_event(node, failover)
        wait_for_event(new, f".*{old.address} has been down.*")
        old.launch()
        wait_for_event(new, f"{old.address} is back")
        wait_for_event(new, f"leader change: {old.address} has taken over as the leader from {new.address}")
        equal([it for it in events(new) if it.startswith("failover")], [failover])


@scenario(only_marline=True, alone=True)
def a_stopped_leader_is_a_planned_handover_and_its_later_crash_a_failover():
    with Cluster() as cluster:
        old = settled_leader(cluster)
        equal(old.terminate(), 0, "exit code")
        new = cluster.leader_of("0")
        others = cluster.running()
        for node in others:
            wait_for_event(node, f"planned handover: {new.address} has taken over as the leader from {old.address}")
            equal([it for it in events(node) if it.startswith("failover")], [])
        levels = re.findall(r"level=(\d)\s+\w+:planned handover", new.call("INFO", "EVENTS").decode())
        equal(levels, ["0"])
        old.launch()
        for node in others:
            wait_for_event(node, f"leader change: {old.address} has taken over as the leader from {new.address}")
        old.kill()
        for node in others:
            wait_for_event(node, rf"failover: \S+ has taken over as the leader from {old.address}, .*")


@scenario(only_marline=True, alone=True, seconds=240)
def a_rolling_restart_has_no_failover():
    # With five nodes, each has shards without a replica of its own.
    with Cluster(shards=6, places=(("127.0.0.1", ()),) * 5) as cluster:
        for old in cluster.nodes[:3]:
            eventually(cluster.has_preferred_leaders, "the leaders are not balanced", 60)
            settled_leader(cluster)
            equal(old.terminate(), 0, "exit code")
            settled_leader(cluster)
            for node in cluster.running():
                wait_for_event(node, f"planned handover: .* from .*{old.address}.*")
                equal([it for it in events(node) if it.startswith("failover")], [])
            old.start()
            cluster.wait_until_ready()


@scenario(only_marline=True, alone=True)
def a_frozen_leader_is_a_failover():
    with Cluster() as cluster:
        old = settled_leader(cluster)
        old.process.send_signal(signal.SIGSTOP)
        for node in cluster.nodes:
            if node is not old:
                wait_for_event(node, rf"failover: \S+ has taken over as the leader from {old.address}, .*")


@scenario(only_marline=True, alone=True)
def a_failover_of_several_shards_names_their_number():
    with Cluster(shards=6) as cluster:
        old = settled_leader(cluster)
        node = next(it for it in cluster.nodes if it is not old)
        old.kill()

        def taken():
            return re.findall(rf"failover: .* taken over (\d) shards? from {old.address}", "\n".join(events(node)))

        eventually(lambda: sum(map(int, taken())) >= 2, "the failover of two shards is not reported", 30)
