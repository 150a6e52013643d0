"""Upgrades three nodes one by one under load: no acknowledged write may be lost, and the replicas must be equal.

MARLINE_BIN names the new binary. MARLINE_OLD_BIN names the old one; without it, release 1480b58 is built from git.
"""

import os
import pathlib
import sys

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[2]))

from faults.upgrade import release
from faults.upgrade.upgrade_load import Load
from support.cluster import Cluster
from support.server import marline_binary

OLD_RELEASE = "1480b58"
# Acknowledged writes of each client between two restarts.
WRITES = 50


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


def upgrade(old, shards, order, is_killed):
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
        cluster.wait_until_equal()
        for node in nodes:
            load.verify(node)
    acknowledged = sum(len(client.acknowledged) for client in load.clients)
    stop = "kill -9" if is_killed else "SIGTERM"
    print(f"ok: --shards {shards}, {stop}: {acknowledged} acknowledged writes, none lost, equal digests", flush=True)


def main():
    if sys.argv[1:]:
        sys.exit(__doc__)
    old = os.path.abspath(os.environ.get("MARLINE_OLD_BIN") or release.build(OLD_RELEASE))
    # With one shard, the two orders make a new node lead old ones, and the reverse.
    upgrade(old, shards=1, order=[0, 1, 2], is_killed=False)
    upgrade(old, shards=1, order=[2, 1, 0], is_killed=True)
    upgrade(old, shards=4, order=[1, 2, 0], is_killed=False)


if __name__ == "__main__":
    main()
