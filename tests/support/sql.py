"""Clusters with the SQL engine, and queries to them."""

import contextlib
import os
import pathlib

from support.cluster import Cluster, encrypt
from support.harness import Skip, check, contains, run
from support.resp import ErrorReply
from support.server import eventually, free_port, is_timed, marline_binary


def engine():
    """The engine in SQL_ENGINE, or the one beside the binary under test."""
    path = pathlib.Path(os.environ.get("SQL_ENGINE") or pathlib.Path(marline_binary()).with_name("marline-sql"))
    if not path.exists():
        raise Skip(f"{path} is not built: scripts/install sql")
    return path


@contextlib.contextmanager
def sql_cluster(home, nodes=3, shards=3, options=(), prefix=None, places=None, is_encrypted=False, has_postgres=False):
    """A cluster whose nodes have an engine, which may read `home`."""
    options = ["--sql-engine", engine(), "--sql-directories", home, "--sql-output", home, *options]
    # An engine has a low priority. In a session of its own it gets a full share of a busy machine
    # (autogroup in sched(7)).
    prefix = prefix or (() if is_timed() else ("setsid",))
    places = [(host, (*own, *prefix)) for host, own in places or [("127.0.0.1", ())] * nodes]
    cluster = Cluster(options, places=places, shards=shards)
    for node in cluster.nodes if has_postgres else ():
        node.postgres_port = free_port()
        node.options += ["--postgres-port", str(node.postgres_port)]
    if is_encrypted:
        encrypt(*cluster.nodes)
    with cluster:
        for node in cluster.nodes:
            eventually(lambda node=node: not isinstance(node.call("SQL", "SELECT 1"), ErrorReply), "no engine", 30)
        yield cluster


def ask(node, text, *hello):
    """The reply to a query."""
    with node.connect() as client:
        if hello:
            client.call("HELLO", *hello)
        reply = client.call("SQL", text)
    check(not isinstance(reply, ErrorReply), f"{text}: {reply}")
    return reply


def fails(node, text, part):
    reply = node.call("SQL", text)
    check(isinstance(reply, ErrorReply), f"{text}: {reply}")
    contains(str(reply), part)


def typed(node, *lines):
    """What a person at netcat reads after HELLO LINE."""
    text = "".join(f"{line}\n" for line in ("HELLO LINE", *lines))
    return run("nc", "-N", node.host, node.port, input=text).split("\n", 1)[1]


def rows(reply):
    """The rows after the names of the columns, as texts."""
    return [[cell.decode() if isinstance(cell, bytes) else cell for cell in row] for row in reply[1:]]


def engines(cluster):
    """The processes of the engines, by node."""

    def child(node):
        path = f"/proc/{node.process.pid}/task"
        children = [pathlib.Path(path, task, "children").read_text().split() for task in os.listdir(path)]
        return next((int(pid) for pids in children for pid in pids), None)

    return [child(node) for node in cluster.nodes]
