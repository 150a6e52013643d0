"""`/readyz` of the nodes."""

import http.client
import shutil

from support import moves
from support.cluster import Cluster
from support.harness import equal, scenario
from support.server import eventually


def probe(node):
    """The status and the body of `/readyz`; status 0 without a connection."""
    connection = http.client.HTTPConnection(node.host, node.port + 100, timeout=10)
    if node.tls:
        connection = http.client.HTTPSConnection(node.host, node.port + 100, timeout=10, context=node.tls)
    try:
        connection.request("GET", "/readyz")
        response = connection.getresponse()
        return response.status, response.read().decode()
    except OSError:
        return 0, ""
    finally:
        connection.close()


def wait_until_ready(*nodes):
    eventually(lambda: all(probe(node)[0] == 200 for node in nodes), "a node is not ready", 60)


@scenario(only_marline=True, seconds=240, counts_writes=True)
def each_node_may_lose_its_volume_as_soon_as_the_previous_one_is_ready():
    with Cluster(shards=4) as cluster:
        moves.fill(cluster.nodes[0])
        for count, node in enumerate(cluster.nodes, 1):
            wait_until_ready(*cluster.nodes)
            node.kill()
            shutil.rmtree(node.data)
            equal(cluster.nodes[count % 3].call("INCR", "counter"), count)
            node.launch()
        wait_until_ready(*cluster.nodes)
        moves.check_keys(cluster.nodes[2])
