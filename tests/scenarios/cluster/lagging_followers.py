"""A follower that has missed more than its leader keeps in memory."""

from support.cluster import Cluster
from support.deployment import info, pipeline
from support.harness import check, equal, scenario

VALUE_BYTES = 100_000
KEYS = 1_000


def write(node, count, byte):
    with node.connect(60) as client:
        for first in range(0, count, 20):
            commands = (("SET", f"k{it % KEYS}", byte * VALUE_BYTES) for it in range(first, first + 20))
            equal(set(pipeline(client, *commands)), {"OK"})


def fed_bytes_after_missing(cluster, count, byte):
    """The bytes that a follower gets from the leader's files after it has missed so many values."""
    former = cluster.busiest_leader()
    leader, away = (it for it in cluster.nodes if it is not former)
    away.kill()
    # A new leader keeps no memory for a follower that it has never seen.
    equal(leader.call("CLUSTER", "FAILOVER"), "OK")
    before = int(info(leader)["marline_backlog_sent_bytes"])
    write(leader, count, byte)
    away.start()
    cluster.wait_until_caught_up()
    cluster.wait_until_equal()
    return int(info(leader)["marline_backlog_sent_bytes"]) - before


@scenario(only_marline=True, seconds=300)
def a_follower_gets_the_log_from_disk_unless_a_snapshot_is_shorter():
    with Cluster() as cluster:
        write(cluster.nodes[0], KEYS, b"a")
        cluster.wait_until_caught_up()
        fed = fed_bytes_after_missing(cluster, 400, b"b")
        check(20_000_000 < fed < 40_000_000, f"{fed} of 40 MB came from the disk")
        check(all("sending a snapshot" not in it.log_text() for it in cluster.nodes), "a snapshot was sent")
        equal(fed_bytes_after_missing(cluster, KEYS, b"c"), 0)
        check(any("sending a snapshot" in it.log_text() for it in cluster.nodes), "no snapshot was sent")
