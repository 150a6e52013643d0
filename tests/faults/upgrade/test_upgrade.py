"""Upgrades three nodes one by one under load: no acknowledged write may be lost, and the replicas must be equal.

MARLINE_OLD_BIN names an old binary instead of that of the last release.
"""

import os
import subprocess

import pytest

from faults.upgrade import release
from faults.upgrade.upgrade_load import Load
from support.cluster import Cluster
from support.server import eventually, marline_binary

OLD_BINARY = os.environ.get("MARLINE_OLD_BIN")
# Acknowledged writes of each client between two restarts.
WRITES = 50


def number_of(binary):
    return subprocess.check_output([binary, "--version"], text=True).split()[1]


def restart(cluster, load, node, binary, is_killed):
    node.check_not_exited()
    if is_killed:
        node.kill()
    else:
        assert node.terminate() == 0, f"{node} did not stop:\n{node.log_text()}"
    node.binary = binary
    node.start()
    cluster.wait_until_ready()
    cluster.wait_until_caught_up()
    load.advance(WRITES)


@pytest.mark.counts_writes
# With one shard, the two orders make a new node lead old ones, and the reverse.
@pytest.mark.parametrize(
    ("shards", "order", "is_killed"),
    [(1, [0, 1, 2], False), (1, [2, 1, 0], True), (16, [1, 2, 0], False)],
    ids=["stopped", "killed", "16-shards"],
)
def test_upgrade(shards, order, is_killed):
    old = os.path.abspath(OLD_BINARY) if OLD_BINARY else release.binary(release.LAST)
    assert os.path.exists(old), f"{old} does not exist; scripts/install releases builds the last release"
    cluster = Cluster(shards=shards)
    nodes = [cluster.nodes[index] for index in order]
    for node in nodes:
        node.binary = old
    with cluster:
        with Load(cluster.nodes) as load:
            load.advance(WRITES)
            for node in nodes:
                restart(cluster, load, node, marline_binary(), is_killed)
                if node is nodes[1]:
                    # The last old node replays what the new ones have logged.
                    restart(cluster, load, nodes[2], old, is_killed=True)
                    # The last release has the same number until the next one is named.
                    if not OLD_BINARY and number_of(old) != number_of(marline_binary()):
                        eventually(lambda: b"kind=versions" in nodes[0].call("INFO", "NODES"), "no finding")
            for node in nodes:
                eventually(lambda node=node: node.call("MSET", "a", 1, "b", 2) == "OK", "no units across shards")
                assert node.call("EVAL", "return redis.call('INCRBY', KEYS[1], redis.call('GET', 'b'))", 1, "a") == 3
            restart(cluster, load, nodes[0], marline_binary(), is_killed=True)
            assert nodes[1].call("CLUSTER", *(["SPREAD", "", "FORCE"] if shards == 1 else ["GATHER", ""])) == "OK"
            eventually(lambda: b"moves_pending:0" in nodes[1].call("CLUSTER", "INFO"), "the move does not end", 60)
            load.advance(WRITES)
        cluster.wait_until_equal()
        for node in nodes:
            load.verify(node)
    print(f"{sum(len(client.acknowledged) for client in load.clients)} acknowledged writes")
