"""Clients that do not read their results."""

import contextlib

from support.deployment import has_reply
from support.harness import equal, scenario
from support.resp import encode
from support.server import eventually
from support.sql import ask, rows, sql_cluster

ROWS = 20_000
LONG = f"SELECT n, repeat('x', 1000) FROM generate_series(1, {ROWS}) AS numbers(n)"


@scenario(only_marline=True, seconds=200)
def other_queries_go_on_and_each_result_stays_whole(tmp_path):
    with sql_cluster(tmp_path, nodes=1, shards=1) as cluster, contextlib.ExitStack() as stack:
        node = cluster.nodes[0]
        readers = [stack.enter_context(node.connect(timeout=100)) for _ in range(4)]
        for it in readers:
            it.send(encode(["SQL", LONG]))
        eventually(lambda: all(map(has_reply, readers)), "a query has not begun", 60)
        equal(rows(ask(node, "SELECT 'next'")), [["next"]])
        for it in readers:
            equal(sorted(int(row[0]) for row in it.read_reply()[1:]), list(range(1, ROWS + 1)))
