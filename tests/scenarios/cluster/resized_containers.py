"""The memory limit of a cgroup changes while a node or the balancer runs in it."""

import contextlib
import json
import pathlib
import random
import socket
import types

from support.balancer import Balancer
from support.caps import MEBIBYTE, resizable_container
from support.deployment import OOM, info
from support.harness import check, equal, scenario
from support.server import Server, eventually
from support.sql import ask, engine, engines, rows

VALUE = random.Random(1).randbytes(MEBIBYTE)
DERIVED = ["client-query-buffer-limit", "client-output-limit", "maxmemory-clients", "sql-memory"]


def change_limit(node, resize, mebibytes):
    resize(mebibytes)
    expected = str(mebibytes * MEBIBYTE)
    eventually(lambda: info(node, "memory")["marline_memory_available"] == expected, "the node has its former limit")


def fill(client):
    """Writes until the node refuses. Returns the MiB that it holds."""
    while (reply := client.call("SET", client.call("DBSIZE"), VALUE)) == "OK":
        pass
    equal(reply, OOM)
    return client.call("DBSIZE")


def derived(node):
    return [int(node.call("CONFIG", "GET", name)[1]) // MEBIBYTE for name in DERIVED]


@scenario(only_marline=True, loopback="one node in a cgroup")
def a_node_follows_a_lowered_and_a_raised_limit():
    with resizable_container(800) as (prefix, resize), Server(prefix=prefix) as node, node.connect() as client:
        equal(derived(node), [100, 100, 200, 200])
        change_limit(node, resize, 200)
        equal(derived(node), [25, 25, 50, 64])
        check(80 < (held := fill(client)) < 150, f"{held} MiB are accepted")
        equal(node.call("CONFIG", "SET", "maxmemory-clients", "70mb"), "OK")
        change_limit(node, resize, 400)
        equal(derived(node), [50, 50, 70, 100])
        check(230 < (held := fill(client)) < 336, f"{held} MiB are accepted")


@scenario(only_marline=True, loopback="one node in a cgroup")
def an_open_connection_gets_longer_replies_after_the_limit_was_raised():
    with resizable_container(100) as (prefix, resize), Server(prefix=prefix) as node, node.connect() as client:
        equal(client.call("SET", "k", VALUE), "OK")
        change_limit(node, resize, 800)
        equal(client.call("MGET", *["k"] * 40), [VALUE] * 40)


@scenario(only_marline=True, loopback="one node in a cgroup", sql=True)
def the_sql_engine_follows_the_limit():
    def memory():
        with contextlib.suppress(OSError, StopIteration):
            [pid] = engines(types.SimpleNamespace(nodes=[node]))
            variables = pathlib.Path(f"/proc/{pid}/environ").read_text().split("\0")
            text = next(it for it in variables if it.startswith("MARLINE_SQL="))
            configuration = json.loads(text.partition("=")[2])
            return [configuration[name] // MEBIBYTE for name in ("memory", "memory_with_node")]
        return None

    options = ["--sql-engine", str(engine())]
    with resizable_container(2000) as (prefix, resize), Server(prefix=prefix, options=options) as node:
        for mebibytes, expected in ((2000, [500, 1800]), (1000, [250, 900]), (3000, [750, 2700])):
            change_limit(node, resize, mebibytes)
            eventually(lambda it=expected: memory() == it, f"the engine has no limits for {mebibytes} MiB")
            equal(rows(ask(node, "SELECT 1")), [[1]])


@scenario(only_marline=True, loopback="one balancer in a cgroup")
def the_balancer_follows_a_lowered_and_a_raised_limit(server):
    def status():
        """The first status for a body of 40 MiB."""
        with socket.create_connection(("127.0.0.1", balancer.port + 100), timeout=20) as client:
            headers = f"Host: localhost\r\nExpect: 100-continue\r\nContent-Length: {40 * MEBIBYTE}"
            client.sendall(f"PUT /v1/kv/k HTTP/1.1\r\n{headers}\r\n\r\n".encode())
            return int(client.recv(1 << 16).split()[1])

    with resizable_container(800) as (prefix, resize):
        balancer = Balancer([server])
        balancer.command[:0] = prefix
        with balancer:
            for mebibytes, expected in ((800, 100), (200, 413), (400, 100)):
                resize(mebibytes)
                eventually(lambda it=expected: status() == it, f"the status with {mebibytes} MiB is not {expected}")
