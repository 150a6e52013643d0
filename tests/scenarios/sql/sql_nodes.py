"""SQL on a cluster with more nodes than replicas, where no node has all shards."""

import subprocess

from support.harness import contains, equal, scenario
from support.server import eventually, marline_binary
from support.sql import ask, engine, engines, rows, sql_cluster

QUERY = "SELECT count(*), sum(value::int) FROM keys"
KEYS = 200


@scenario(only_marline=True, seconds=240)
def a_node_finds_the_leaders_of_shards_that_it_has_sent_no_command(tmp_path):
    with sql_cluster(tmp_path, nodes=5, shards=16, options=["--sql-timeout", "10"]) as cluster:
        with cluster.nodes[0].connect() as client:
            for number in range(KEYS):
                client.call("SET", f"n:{number}", 2)
        for stopped in cluster.nodes[:2]:
            for node in cluster.nodes:
                equal(rows(ask(node, QUERY)), [[KEYS, 2 * KEYS]], f"the result of {node}")
            stopped.terminate()
            for node in cluster.running():
                equal(rows(ask(node, QUERY)), [[KEYS, 2 * KEYS]], f"the result of {node} without {stopped}")
            stopped.launch()
            cluster.wait_until_ready()
            eventually(lambda: all(engines(cluster)), "a node has no engine", 30)


def late_engine(home):
    """A program that becomes the engine unless the file `hold` exists, and ends if the file `broken` does."""
    program = home / "late-engine"
    wait = f"while [ -e {home}/hold ]; do echo; sleep 0.05; done"
    program.write_text(f"#!/bin/sh\n[ ! -e {home}/broken ] || exit 1\n{wait}\nexec {engine()}\n")
    program.chmod(0o755)
    return program


def is_ready(node):
    return b"marline_ready:1" in node.call("INFO", "server")


def led_shards(node):
    return [shard for shard, line in node.shards().items() if line.get("role") == "leader"]


@scenario(only_marline=True, seconds=240)
def a_restarted_node_is_ready_and_leads_only_when_its_engine_runs(tmp_path):
    with sql_cluster(tmp_path, nodes=3, shards=3) as cluster:
        cluster.nodes[0].call("MSET", "a", 1, "b", 2)
        node = cluster.nodes[1]
        eventually(lambda: led_shards(node), "the node leads no shard", 30)
        node.options[node.options.index("--sql-engine") + 1] = late_engine(tmp_path)
        (tmp_path / "hold").touch()
        node.terminate()
        node.launch()
        node.wait_until_ready()
        waiting = ["cli", "-h", cluster.nodes[0].address, "--cluster", "--wait", "4"]
        result = subprocess.run([marline_binary(), *waiting], capture_output=True, text=True, check=False)
        contains(result.stdout + result.stderr, "starts its SQL engine")
        equal((is_ready(node), led_shards(node)), (False, []), "readiness and shards without an engine")
        equal(rows(ask(cluster.nodes[0], QUERY)), [[2, 3]], "the result meanwhile")
        (tmp_path / "hold").unlink()
        eventually(lambda: is_ready(node) and led_shards(node), "the node is not ready, or leads no shard", 30)
        for fault in ("broken", "hold"):
            (tmp_path / fault).touch()
            node.terminate()
            node.launch()
            node.wait_until_ready()
            eventually(lambda: is_ready(node) and led_shards(node), f"the engine keeps the node out: {fault}", 30)
            (tmp_path / fault).unlink()
