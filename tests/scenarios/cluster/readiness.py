"""`/readyz` of the nodes and of the balancer."""

import concurrent.futures
import http.client
import re
import shutil
import threading

from support import moves
from support.balancer import Balancer, has_sessions
from support.cluster import Cluster
from support.harness import contains, equal, run, scenario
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


def placements(node):
    """The addresses of the voters of each shard."""
    text = node.call("CLUSTER", "MAP").decode()
    addresses = dict(re.findall(r"^node (\d+) \w+ (\S+)", text, re.MULTILINE))
    lines = re.findall(r"^shard (\d+) ([\d. ]+)", text, re.MULTILINE)
    return {shard: {addresses[it] for it in re.findall(r"(\d+)\.", voters)} for shard, voters in lines}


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


@scenario(only_marline=True, seconds=240, counts_writes=True)
def queues_keep_their_nodes_and_balancer_while_a_spread_cache_has_no_majority():
    with Cluster() as cluster:
        first = cluster.nodes[0]
        for _ in range(2):
            moves.join(cluster)
        moves.fill(first)
        moves.move(first, "SPREAD", moves.PREFIX, "FORCE")
        run(first.binary, "cli", "-h", first.address, "--cluster", "--wait", 120, timeout=150)
        eventually(lambda: all(map(has_sessions, cluster.nodes)), "the nodes have no sessions")
        wait_until_ready(*cluster.nodes)
        voters = placements(first)
        pairs = [(one, other) for one in cluster.nodes for other in cluster.nodes if one is not other]
        stopped = {pair: [it for it in voters if {pair[0].address, pair[1].address} <= voters[it]] for pair in pairs}
        down = next(pair for pair in pairs if stopped[pair] and "0" not in stopped[pair])
        up = [node for node in cluster.nodes if node not in down]
        done = threading.Event()

        def produce(balancer):
            count = 0
            with balancer.connect() as client:
                while not done.wait(0.005):
                    count += 1
                    equal(client.call("RPUSH", "queue", count), count)
                    equal([balancer.get("/readyz")[0], *(probe(node)[0] for node in up)], [200] * 4, "readiness")

        with Balancer(cluster.nodes) as balancer, concurrent.futures.ThreadPoolExecutor() as pool:
            eventually(balancer.knows_leaders, "the balancer does not know the leaders")
            producer = pool.submit(produce, balancer)
            try:
                for node in down:
                    node.kill()
                eventually(lambda: balancer.get("/health")[0] == 503, "the failure is not reported", 30)
                with balancer.connect(60) as client:
                    replies = (str(client.call("SET", key, "new")) for key in moves.KEYS)
                    contains(next(it for it in replies if it != "OK"), "CLUSTERDOWN")
                    equal(client.call("LINDEX", "queue", 0), b"1")
                # A balancer that starts now has to agree on its session first.
                with Balancer(cluster.nodes) as second, second.connect() as client:
                    eventually(lambda: second.get("/readyz")[0] == 200, "the second balancer is not ready")
                    equal(client.call("RPUSH", "other", "job"), 1)
                    equal(client.call("BLPOP", "other", 0), [b"other", b"job"])
            finally:
                done.set()
            producer.result()
            for node in up[:2]:
                node.kill()
            eventually(lambda: balancer.get("/readyz")[0] == 503, "the balancer is ready without any shard", 30)
            contains(probe(up[2])[1], "no shard has a leader")


@scenario(only_marline=True)
def a_balancer_is_not_ready_before_a_node_is():
    cluster = Cluster()
    try:
        cluster.nodes[0].launch()
        with Balancer(cluster.nodes) as balancer:
            equal(balancer.get("/readyz")[0], 503)
            for node in cluster.nodes[1:]:
                node.launch()
            eventually(lambda: balancer.get("/readyz")[0] == 200, "the balancer is not ready", 30)
    finally:
        cluster.close()
