"""The standby of a source that is upgraded from 0.10.0, whose shards cannot store marks.

MARLINE_OLD_BIN names another such binary.
"""

import os

from faults.upgrade import release
from faults.upgrade.formats import restart
from support.cluster import Cluster
from support.copying import compare
from support.server import marline_binary
from support.standby import UNMARKED, durable, service, stored_marks, wait_for_copy, wait_for_finding, wait_for_marks

OLD_BINARY = os.path.abspath(os.environ.get("MARLINE_OLD_BIN") or release.binary("04fa9beb"))


def test_a_source_is_copied_during_its_upgrade_and_gets_marks_after_it():
    source = Cluster(shards=3)
    for node in source.nodes:
        node.binary = OLD_BINARY
    with source, durable() as target, service(source.nodes, [target]) as running:
        running.wait_for()
        for number, node in enumerate(source.nodes):
            wait_for_copy(node, target, f"before node {number}")
            wait_for_finding(target, 1, UNMARKED)
            wait_for_finding(target, 1, "upgrade all its nodes")
            # With a mark, a shard could not be copied from the leaders that are not upgraded yet.
            assert stored_marks(target)[1] == [0, 0, 0]
            restart(node, marline_binary())
            source.wait_until_ready()
            source.wait_until_caught_up()
        wait_for_marks(target)
        wait_for_copy(source.nodes[0], target, "upgraded")
        compare(target, source.nodes[0])
