"""Directories in which an earlier release has split a tag, or has stopped in the middle of a move.

MARLINE_OLD_BIN names another old binary than 0.4.0.
"""

import os

import pytest

from faults.upgrade import release
from support import moves
from support.cluster import Cluster
from support.server import eventually, marline_binary

OLD_BINARY = os.path.abspath(os.environ.get("MARLINE_OLD_BIN") or release.binary("cb5b69d"))
TAGGED = [f"{{cache:q}}{number}" for number in range(200)]
LIST, ELEMENTS = "{cache:q}wait", 70


@pytest.mark.counts_writes
@pytest.mark.parametrize("is_finished", [True, False], ids=["split", "moving"])
def test_move_of_an_earlier_release_ends_with_whole_tags(is_finished):
    assert os.path.exists(OLD_BINARY), f"{OLD_BINARY} does not exist; scripts/install releases builds it"
    cluster = Cluster()
    for node in cluster.nodes:
        node.binary = OLD_BINARY
    with cluster:
        node = cluster.nodes[0]
        moves.fill(node)
        assert node.call("MSET", *[it for key in TAGGED for it in (key, key)]) == "OK"
        for number in range(ELEMENTS):
            assert node.call("RPUSH", LIST, bytes([number]) * (1 << 20)) == number + 1
        moves.hold(node)
        if is_finished:
            moves.finish(node)
            assert [it["prefix"] for it in moves.report(node, "RANGES") if it["placement"] == "pinned"] == [LIST]
        for each in cluster.nodes:
            each.kill()
        for each in cluster.nodes:
            each.binary = marline_binary()
            each.launch()
        cluster.wait_until_ready()
        moves.set_rate(node, 0)

        def has_ended():
            rows = moves.report(node, "RANGES")
            return rows and all(it["placement"] != "pinned" for it in rows) and moves.pending(node) == 0

        eventually(has_ended, "a key is still pinned, or the move does not end", 120)
        assert 0 not in moves.keys_by_shard(cluster)
        for number in range(ELEMENTS):
            assert node.call("LMOVE", LIST, "{cache:q}active", "LEFT", "LEFT") == bytes([number]) * (1 << 20)
        assert list(node.call("MGET", *TAGGED)) == [key.encode() for key in TAGGED]
        moves.check_keys(node)
        cluster.wait_until_equal()
