"""SQL on a cluster with more nodes than replicas, where no node has all shards."""

from support.harness import equal, scenario
from support.server import eventually
from support.sql import ask, engines, rows, sql_cluster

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
