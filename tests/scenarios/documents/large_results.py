"""Cursors and late pages whose rows do not fit into the memory of a query."""

import contextlib

from support import caps, moves
from support.cluster import Cluster
from support.deployment import Error, expect, info, pipeline
from support.harness import check, equal, scenario
from support.server import Server, eventually

COUNT = 20_000
CREATE = "FT.CREATE docs PREFIX 1 d: SCHEMA n NUMERIC SORTABLE"
CAP = caps.ulimit("data", 384)


def body(number, version=0):
    return b"%d.%d " % (number, version) + b"x" * 2000


def fill(client, numbers=range(COUNT), version=0):
    for start in range(0, len(numbers), 500):
        writes = (("HSET", f"d:{it}", "n", it, "body", body(it, version)) for it in numbers[start : start + 500])
        equal(set(pipeline(client, *writes)) - {0, 2}, set())


@contextlib.contextmanager
def one_node():
    with Server(options=["--maxmemory", "200mb"], prefix=CAP) as node:
        yield [node]


@contextlib.contextmanager
def spread_nodes():
    with Cluster(["--maxmemory", "200mb"], places=[("127.0.0.1", CAP)] * 3) as cluster:
        moves.move(cluster.nodes[0], "RESHARD", 4)
        moves.move(cluster.nodes[0], "SPREAD", "d:", "FORCE")
        yield cluster.nodes


def begin(client, *steps):
    """The total, the first rows and the cursor."""
    reply = client.call("FT.AGGREGATE", "docs", "*", *steps)
    check(isinstance(reply, list), reply)
    (total, *rows), cursor = reply
    return total, rows, cursor


def rest(client, cursor):
    rows = []
    while cursor:
        reply = client.call("FT.CURSOR", "READ", "docs", cursor)
        check(isinstance(reply, list), reply)
        (_, *page), cursor = reply
        rows += page
    return rows


def bodies(rows):
    return [dict(zip(row[::2], row[1::2], strict=True))[b"body"] for row in rows]


def check_cursors(nodes):
    with nodes[-1].connect(60) as client, nodes[-1].connect(60) as other:
        expect(client, (CREATE, "OK"))
        fill(client)
        total, rows, cursor = begin(client, "LOAD", "*", "WITHCURSOR", "COUNT", 500)
        equal([total, len(rows)], [COUNT, 500])
        fill(other, range(0, COUNT, 40), version=1)
        expect(other, ("DEL d:9999", 1), ("HSET d:new n 1 body new", 2))
        equal(bodies(rows + rest(other, cursor)), [body(it) for it in sorted(range(COUNT), key=str)])
        expect(other, ("DEL d:new", 1), (f"FT.CURSOR READ docs {cursor}", Error("Cursor not found")))
        fill(other)
        # A page of this size does not fit either, so the reads return fewer rows.
        steps = ["LOAD", 1, "@body", "FILTER", "@n >= 100", "SORTBY", 2, "@n", "DESC", "MAX", COUNT]
        total, rows, cursor = begin(client, *steps, "WITHCURSOR", "COUNT", COUNT)
        equal(total, COUNT - 100)
        equal(bodies(rows + rest(client, cursor)), [body(it) for it in range(COUNT - 1, 99, -1)])
        *_, cursor = begin(client, "LOAD", "*", "WITHCURSOR", "COUNT", 1)
        expect(client, (f"FT.CURSOR DEL docs {cursor}", "OK"), (f"FT.CURSOR DEL docs {cursor}", Error("not exist")))
        failing = ["LOAD", "*", "LIMIT", 0, COUNT, "APPLY", "@body + 1", "AS", "x", "WITHCURSOR"]
        equal(client.call("FT.AGGREGATE", "docs", "*", *failing), Error(""))
        eventually(lambda: all(info(it, "search")["search_global_total_user"] == "0" for it in nodes), "one is left")
        grouped = "FT.AGGREGATE docs * LOAD 1 @body GROUPBY 1 @body WITHCURSOR"
        expect(client, (grouped, Error("OOM")))


@scenario(only_marline=True, seconds=300)
def a_cursor_reads_a_large_index_as_it_was_at_its_start():
    with one_node() as nodes:
        check_cursors(nodes)


@scenario(only_marline=True, seconds=400)
def a_cursor_reads_a_large_index_of_several_shards():
    with spread_nodes() as nodes:
        check_cursors(nodes)


@scenario(only_marline=True, seconds=400)
def a_cursor_ends_if_its_view_keeps_too_many_replaced_documents():
    for start in (one_node, spread_nodes):
        with start() as nodes, nodes[-1].connect(60) as client:
            expect(client, (CREATE, "OK"))
            fill(client)
            *_, cursor = begin(client, "LOAD", "*", "WITHCURSOR", "COUNT", 1)
            equal({it.call("CONFIG", "SET", "maxmemory-clients", "4mb") for it in nodes}, {"OK"})
            fill(client, version=1)
            read = ("FT.CURSOR", "READ", "docs", cursor)
            eventually(lambda it=client, read=read: it.call(*read) == Error("Cursor not found"), "it is kept", 30)


@scenario(only_marline=True, seconds=300)
def a_late_page_across_shards_needs_only_its_own_content():
    with spread_nodes() as nodes, nodes[-1].connect(60) as client:
        expect(client, (CREATE, "OK"))
        fill(client)
        for order, numbers in (("ASC", range(15_000, 15_010)), ("DESC", range(4999, 4989, -1))):
            reply = client.call("FT.SEARCH", "docs", "*", "SORTBY", "n", order, "LIMIT", 15_000, 10)
            check(isinstance(reply, list), reply)
            equal([reply[0], reply[1::2]], [COUNT, [b"d:%d" % it for it in numbers]])
            equal(bodies(reply[2::2]), [body(it) for it in numbers])


@scenario(only_marline=True, seconds=200)
def a_client_that_does_not_read_gives_way_to_queries():
    with Server(prefix=caps.ulimit("data", 256)) as node, node.connect(60) as client, node.connect() as subscriber:
        expect(client, (CREATE, "OK"))
        fill(client, range(1000))
        query = ("FT.SEARCH", "docs", "*", "SORTBY", "n", "LIMIT", 0, 500)
        reply = client.call(*query)
        subscriber.call("SUBSCRIBE", "news")
        count = 0
        while client.call("SET", count, bytes(50_000)) == "OK":
            count += 1
        equal(client.call("DEL", *range(count - 100, count)), 100)
        equal({client.call("PUBLISH", "news", bytes(30_000)) for _ in range(900)}, {1})
        check(client.call(*query) == reply, "the query has lacked memory")
        expect(client, ("PUBLISH news none", 0))
