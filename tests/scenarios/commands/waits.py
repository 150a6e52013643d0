"""Requests that wait or take long: an operator sees why, and short ones pass long ones."""

import json
import re

from support.cluster import Cluster
from support.deployment import has_reply
from support.harness import check, contains, equal, scenario
from support.http import Client
from support.resp import encode
from support.server import Server, eventually


def waits(node, reason):
    """The numbers of a reason in INFO."""
    line = re.search(rf"marline_wait_{reason}:(.*)\r", node.call("INFO", "WAITS").decode())[1]
    return {name: int(value) for name, value in (it.split("=") for it in line.split(","))}


def slow_commands(node):
    return [entry[3][0].decode() for entry in reversed(node.call("SLOWLOG", "GET", -1))]


@scenario(only_marline=True)
def a_paused_write_shows_its_reason_until_it_runs_or_its_client_leaves():
    with Server() as node, node.connect() as writer, node.connect() as leaver:
        equal(node.call("CLIENT", "PAUSE", 600_000, "WRITE"), "OK")
        for client in (writer, leaver):
            client.send(encode(["SET", "k", "v"]))
        eventually(lambda: waits(node, "pause")["waiting"] == 2, "the writes do not wait")
        equal(len(re.findall(rb" wait=pause wait-ms=\d+\n", node.call("CLIENT", "LIST"))), 2)
        contains(Client(node).send("GET", "/metrics")[1].decode(), 'marline_waiting_requests{reason="pause"} 2')
        line = next(it for it in node.call("CLIENT", "LIST").splitlines()[::-1] if b" wait=" in it)
        equal(node.call("CLIENT", "KILL", "ID", line.split()[0].removeprefix(b"id=")), 1)
        eventually(lambda: waits(node, "pause")["waiting"] == 1, "the wait outlasts its client")
        equal(node.call("CLIENT", "UNPAUSE"), "OK")
        equal(writer.read_reply(), "OK")
        found = waits(node, "pause")
        equal((found["waiting"], found["count"], found["usec"] > 0), (0, 2, True))
        check(b" wait=" not in node.call("CLIENT", "LIST"), "a client still waits")
        equal(node.call("CONFIG", "RESETSTAT"), "OK")
        equal(waits(node, "pause"), {"waiting": 0, "count": 0, "usec": 0})


@scenario(only_marline=True)
def a_write_waits_on_the_node_of_its_client_for_a_pause_of_the_leader():
    with Cluster(shards=1) as cluster:
        leader = cluster.busiest_leader()
        follower = next(it for it in cluster.nodes if it is not leader)
        with follower.connect() as writer:
            equal(writer.call("SET", "k", 0), "OK")
            equal(leader.call("CLIENT", "PAUSE", 600_000, "WRITE"), "OK")
            writer.send(encode(["INCR", "k"]))
            eventually(lambda: waits(follower, "pause")["waiting"] == 1, "the write does not wait")
            equal(leader.call("CLIENT", "UNPAUSE"), "OK")
            equal(writer.read_reply(), 1)
        equal(waits(follower, "pause")["waiting"], 0)


@scenario(only_marline=True, seconds=200)
def short_tasks_pass_long_ones_and_each_is_in_the_slow_log_once():
    document = json.dumps([{"n": number} for number in range(20_000)])
    with Server(options=["--slowlog-log-slower-than", "-1"]) as node, node.connect(timeout=150) as slow:
        equal(node.call("MSET", "a", "ab" * 5000, "b", "ba" * 5000, "c", "ab" * 400, "d", "ba" * 400), "OK")
        equal(node.call("JSON.SET", "doc", "$", document), "OK")
        slow.send(encode(["LCS", "a", "b", "LEN"]) * 8)
        eventually(lambda: b"marline_tasks:0" not in node.call("INFO", "WAITS"), "no task has begun")
        contains(node.call("CLIENT", "LIST").decode(), " wait=task ")
        equal(node.call("LCS", "c", "d", "LEN"), 799)
        equal(json.loads(node.call("JSON.GET", "doc", "$[?(@.n == 7)]")), [{"n": 7}])
        check(b"marline_tasks:0" not in node.call("INFO", "WAITS"), "the short tasks have waited for the long ones")
        equal([slow.read_reply() for _ in range(8)], [9999] * 8)
        check(not has_reply(slow), "a task has two replies")
        node.call("EVAL", "for at = 1, 100000 do redis.call('SET', 'k' .. at, 1) end", 0)
        equal(node.call("CONFIG", "SET", "slowlog-log-slower-than", 500), "OK")
        node.call("SLOWLOG", "RESET")
        equal([node.call("LCS", "a", "b", "LEN"), len(node.call("KEYS", "k*"))], [9999, 100_000])
        node.call("JSON.GET", "doc", "$..*")
        equal([it for it in slow_commands(node) if it not in ("CONFIG", "SLOWLOG")], ["LCS", "KEYS", "JSON.GET"])
        # The run that writes the reply of a task may be slow by itself.
        equal(node.call("CONFIG", "SET", "slowlog-log-slower-than", 0), "OK")
        node.call("SLOWLOG", "RESET")
        node.call("JSON.GET", "doc", "$..*")
        equal(slow_commands(node).count("JSON.GET"), 1)


@scenario(only_marline=True)
def the_tasks_of_a_client_end_with_it():
    with Server() as node:
        equal(node.call("MSET", "a", "ab" * 5000, "b", "ba" * 5000), "OK")
        with node.connect() as client:
            client.send(encode(["LCS", "a", "b", "LEN"]) * 500)
            eventually(lambda: b"marline_tasks:0" not in node.call("INFO", "WAITS"), "no task has begun")
            client.reset()
        eventually(lambda: b"marline_tasks:0" in node.call("INFO", "WAITS"), "the tasks remain")
        equal(node.call("LCS", "a", "b", "LEN"), 9999)
