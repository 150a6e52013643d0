"""SQL through the balancer, while the node of the client goes."""

import contextlib
import os
import signal

from support.balancer import Balancer, has_sessions
from support.deployment import Error
from support.harness import contains, equal, scenario
from support.resp import encode
from support.server import eventually
from support.sql import engines, rows, sql_cluster

QUERY = "SELECT value FROM keys WHERE key = 'n'"
STORING = "SELECT key, value FROM keys WHERE key = 'n' INTO key:copy:"


@contextlib.contextmanager
def balanced(home):
    with sql_cluster(home, shards=1) as cluster:
        eventually(lambda: all(map(has_sessions, cluster.nodes)), "the nodes have no sessions")
        with Balancer(cluster.nodes) as balancer:
            eventually(balancer.knows_leaders, "the balancer does not know the leaders")
            yield cluster, balancer


def has_query(node):
    lines = node.call("CLIENT", "LIST").decode().splitlines()
    return any(f"laddr={node.address} " in line and "cmd=sql " in line for line in lines)


@contextlib.contextmanager
def lost_during(cluster, client, requests, end):
    """Sends requests that begin with a query, and ends their node while its engine has not answered."""
    frozen = engines(cluster)
    for pid in frozen:
        os.kill(pid, signal.SIGSTOP)
    try:
        client.send(requests)
        eventually(lambda: any(map(has_query, cluster.nodes)), "no node has the query")
        node = next(filter(has_query, cluster.nodes))
        own = frozen[cluster.nodes.index(node)]
        for pid in set(frozen) - {own}:
            os.kill(pid, signal.SIGCONT)
        getattr(node, end)()
    finally:
        for pid in frozen:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGCONT)
    yield
    node.launch()
    cluster.wait_until_ready()
    eventually(cluster.has_preferred_leaders, "the leadership has not returned", 30)
    eventually(lambda: all(engines(cluster)), "a node has no engine", 30)


@scenario(only_marline=True, seconds=240)
def query_is_repeated_on_another_node_and_does_not_see_later_writes(tmp_path):
    with balanced(tmp_path) as (cluster, balancer):
        for end in ("kill", "terminate"):
            with balancer.connect() as client:
                equal(client.call("SET", "n", 1), "OK")
                requests = [("SQL", QUERY), ("INCR", "n"), ("TABLE", "LIST"), ("SQL", QUERY), ("INCR", "n")]
                with lost_during(cluster, client, b"".join(map(encode, requests)), end):
                    before, first, tables, between, second = (client.read_reply() for _ in requests)
                    equal([rows(before), first, rows(between), second], [[["1"]], 2, [["2"]], 3], end)
                    equal(tables, client.call("TABLE", "LIST"))


@scenario(only_marline=True, seconds=240)
def typed_query_is_repeated_on_another_node(tmp_path):
    with balanced(tmp_path) as (cluster, balancer), balancer.connect() as client:
        client.send(b"HELLO LINE\nSET n 1\n")
        client.read_line(), client.read_line()
        with lost_during(cluster, client, f"SQL AS CSV {QUERY}\nINCR n\n".encode(), "kill"):
            client.shutdown_write()
            equal(client.read_to_end().split(), [b"value", b"1", b"2"])


@scenario(only_marline=True, seconds=240)
def query_that_stores_its_result_is_not_repeated(tmp_path):
    with balanced(tmp_path) as (cluster, balancer):
        with balancer.connect() as client:
            equal(client.call("SET", "n", 1), "OK")
            with lost_during(cluster, client, encode(("SQL", STORING)), "kill"):
                equal(client.read_reply(), Error("UNKNOWN the connection is being closed"))
                equal(client.read_to_end(), b"")
        with balancer.connect() as client:
            client.send(b"HELLO LINE\n")
            client.read_line()
            with lost_during(cluster, client, f"SQL {STORING}\n".encode(), "kill"):
                contains(str(client.read_line()), "UNKNOWN")
        with balancer.connect() as client:
            equal(client.call("KEYS", "copy:*"), [])
            client.call("SQL", STORING)
            equal(client.call("KEYS", "copy:*"), [b"copy:n"])
