"""Latency is what the client waits. The tests assert only lower bounds, which a busy machine cannot break."""

import os
import re
import signal
import time

from support.cluster import Cluster
from support.harness import check, equal, scenario
from support.http import Client
from support.server import eventually

HELD_SECONDS = 0.4


def slow(node, name, seconds=0.25):
    """(those that took longer than `seconds`, all) of a histogram in /metrics."""
    text = Client(node).send("GET", "/metrics")[1].decode()
    pattern = rf'^marline_{name}_seconds_bucket{{le="(.*)"}} (\d+)$'
    buckets = [(float(bound), int(count)) for bound, count in re.findall(pattern, text, re.MULTILINE)]
    check(buckets, f"there is no histogram {name}")
    return buckets[-1][1] - max(count for bound, count in buckets if bound <= seconds), buckets[-1][1]


def requests(client):
    """The number of requests with a latency, before this one."""
    return int(re.search(rb"marline_request_latency:count=(\d+)", client.call("INFO", "LATENCY"))[1])


@scenario(only_marline=True)
def a_write_that_waits_for_its_replicas_has_their_latency():
    """In the histograms of requests and commits, and in the samples of the page."""
    with Cluster() as cluster:
        leader = cluster.busiest_leader()
        followers = [node for node in cluster.nodes if node is not leader]
        with leader.connect() as client:
            equal(client.call("SET", "k", 0), "OK")
            before = {name: slow(leader, name) for name in ("request", "commit", "sync")}
            for node in followers:
                node.process.send_signal(signal.SIGSTOP)
                os.waitpid(node.process.pid, os.WUNTRACED)
            replies = client.pipeline([["SET", "k", number] for number in range(5)])
            eventually(lambda: b"marline_pending_commands:5" in leader.call("INFO"), "the writes are not pending")
            time.sleep(HELD_SECONDS)
            for node in followers:
                node.process.send_signal(signal.SIGCONT)
            equal(list(replies), ["OK"] * 5)
        check(slow(leader, "request")[0] >= before["request"][0] + 5, "the requests count as fast")
        check(slow(leader, "commit")[0] > before["commit"][0], "the commit counts as fast")
        check(slow(leader, "sync")[1] > before["sync"][1], "no sync is counted")

        def has_slow_sample():
            return any(int(us) > 250_000 for us in re.findall(rb"p999_us=(\d+)", leader.call("INFO", "HISTORY")))

        eventually(has_slow_sample, "no sample has the latency")


@scenario(only_marline=True, quick=True)
def each_request_has_one_latency_unless_it_blocks(server):
    """A paused request has that of its pause."""
    with server.connect() as client:
        before = requests(client)
        list(client.pipeline([["SET", "k", 1], ["GET", "k"], ["PING"], ["NOSUCH"], ["INCR", "k"]] * 100))
        list(client.pipeline([["SET", "k", 1], ["BLPOP", "none", 0.05], ["DEBUG", "SLEEP", 0.01]]))
        equal(requests(client) - before, 1 + 500 + 1)
        before = slow(server, "request")[0]
        equal(list(client.pipeline([["CLIENT", "PAUSE", 1000, "WRITE"], ["SET", "k", 2]])), ["OK", "OK"])
        check(slow(server, "request")[0] > before, "the paused write counts as fast")
