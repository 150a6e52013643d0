"""Pipelines that the balancer repeats soon after their keys have moved."""

import signal
import time

from support.balancer import balanced_cluster
from support.harness import equal, scenario
from support.moves import move
from support.server import eventually

KEYS = [f"c:{number}" for number in range(40)]


@scenario(only_marline=True, counts_writes=True)
def a_crash_after_a_reshard_rejects_no_pipelined_write(_server):
    with balanced_cluster() as (cluster, balancer):
        for words in (("RESHARD", 4), ("SPREAD", "c:"), ("RESHARD", 9)):
            move(cluster.nodes[0], *words)
        eventually(cluster.has_preferred_leaders, "the leaders are not balanced", 60)
        clients = [balancer.connect() for _ in range(12)]
        for database, client in enumerate(clients):
            equal(client.call("SELECT", database), "OK")
        lost = cluster.busiest_leader()
        paused = next(node for node in cluster.nodes if node is not lost)
        for node in (lost, paused):
            node.process.send_signal(signal.SIGSTOP)
        try:
            pending = [client.pipeline([("INCR", key) for key in KEYS * 2]) for client in clients]
            time.sleep(0.4)
            lost.kill()
        finally:
            paused.process.send_signal(signal.SIGCONT)
        for replies in pending:
            equal(list(replies), [1] * len(KEYS) + [2] * len(KEYS))
