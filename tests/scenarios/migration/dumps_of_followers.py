"""`redis-cli --rdb` at a follower saves every acknowledged write, and one moment of all shards."""

import signal

from support import moves
from support.cluster import Cluster
from support.deployment import Deployment, Error, pipeline
from support.harness import equal, run, scenario
from support.server import Server
from support.tools import run_import

ACCOUNTS = [f"account:{number}" for number in range(20)]


def saved_values(node, *keys):
    """The values of keys in a dump of this node."""
    path = node.home / "dump.rdb"
    run("redis-cli", "-p", node.port, "--rdb", path)
    with Server() as target:
        run_import(target, path)
        return target.call("MGET", *keys)


@scenario(only_marline=True, seconds=90)
def a_follower_with_a_slow_disk_saves_the_latest_write():
    with Deployment(True) as deployment:
        follower = deployment.front
        disk = deployment.disks[deployment.nodes.index(follower)]
        disk.slow_sync_ms, disk.ignore_syncs = 500, 0
        for number in range(3):
            equal(deployment.leader.call("SET", "k", number), "OK")
            equal(saved_values(follower, "k"), [b"%d" % number])


@scenario(only_marline=True, seconds=90)
def a_follower_without_a_leader_saves_nothing():
    with Deployment(True) as deployment:
        client = deployment.connect()
        equal(client.call("REPLCONF", "RDB-ONLY", 1), "OK")
        for node in deployment.nodes:
            if node is not deployment.front:
                node.process.send_signal(signal.SIGSTOP)
        equal(client.call("SYNC"), Error())


@scenario(only_marline=True, seconds=120)
def a_dump_has_each_transaction_across_shards_completely():
    with Cluster(shards=3) as cluster, cluster.nodes[0].connect() as writer:
        equal(writer.call("MSET", *(word for key in ACCOUNTS for word in (key, 0))), "OK")
        acknowledged = [0]

        def increment(number):
            replies = pipeline(writer, "MULTI", *(("INCR", key) for key in ACCOUNTS), "EXEC")
            equal(replies[-1], [number + 1] * len(ACCOUNTS))
            acknowledged[0] = number + 1

        with moves.repeating(increment):
            for node in cluster.nodes * 3:
                before = acknowledged[0]
                values = {int(value) for value in saved_values(node, *ACCOUNTS)}
                equal([len(values), min(values) >= before], [1, True], f"{values} after {before} transactions")
