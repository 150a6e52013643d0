"""Clients that do not read their results, or ask for much."""

import contextlib

from support.deployment import has_reply
from support.harness import equal, scenario
from support.resp import encode
from support.server import eventually
from support.sql import ask, engines, rows, sql_cluster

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


@scenario(only_marline=True, seconds=200)
def unread_results_fit_the_least_memory_of_an_engine(tmp_path):
    options = ["--sql-memory", "64mb"]
    with sql_cluster(tmp_path, nodes=1, shards=1, options=options) as cluster, contextlib.ExitStack() as stack:
        node, before = cluster.nodes[0], engines(cluster)
        readers = [stack.enter_context(node.connect(timeout=100)) for _ in range(6)]
        for it in readers:
            it.send(encode(["SQL", LONG]))
        eventually(lambda: all(map(has_reply, readers)), "a query has not begun", 100)
        equal([len(it.read_reply()) for it in readers], [ROWS + 1] * len(readers))
        equal(engines(cluster), before)


@scenario(only_marline=True, seconds=200)
def endless_queries_of_one_user_leave_a_slot_to_others(tmp_path):
    with sql_cluster(tmp_path, nodes=1, shards=1) as cluster, contextlib.ExitStack() as stack:
        node = cluster.nodes[0]
        equal(node.call("ACL", "SETUSER", "analyst", "on", ">secret", "+sql"), "OK")
        for _ in range(8):
            client = stack.enter_context(node.connect())
            equal(client.call("AUTH", "analyst", "secret"), "OK")
            client.send(encode(["SQL", "SELECT sum(value % 7) FROM range(1000000000000000)"]))
        eventually(lambda: node.call("CLIENT", "LIST").count(b"cmd=sql ") == 8, "a query has not arrived")
        equal(rows(ask(node, "SELECT 'next'")), [["next"]])


@scenario(only_marline=True, seconds=200)
def a_timeout_within_a_result_closes_its_connection(tmp_path):
    with sql_cluster(tmp_path, nodes=1, shards=1, options=["--sql-timeout", "5"]) as cluster:
        node = cluster.nodes[0]
        with node.connect() as reader:
            reader.send(encode(["SQL", LONG]))
            eventually(lambda: has_reply(reader), "the query has not begun", 60)
            eventually(lambda: b"cmd=sql " not in node.call("CLIENT", "LIST"), "the client waits for ever", 30)
        equal(rows(ask(node, "SELECT 'next'")), [["next"]])
