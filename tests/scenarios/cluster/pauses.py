"""CLIENT PAUSE and UNPAUSE hold for the clients of all nodes, whichever node has received them."""

import contextlib
import time

from support import moves
from support.balancer import Balancer
from support.cluster import Cluster
from support.deployment import Deployment, expect, has_reply
from support.harness import check, equal, scenario
from support.resp import encode
from support.server import eventually

PAUSE = "CLIENT", "PAUSE", 600_000, "WRITE"


def held_write(stack, node, key="n"):
    """A client whose INCR has no reply."""
    client = stack.enter_context(node.connect())
    client.send(encode(["INCR", key]))
    check(not has_reply(client, 0.3), "a write is answered during the pause")
    return client


@scenario(only_marline=True, seconds=60)
def a_pause_on_a_follower_holds_back_the_writes_of_all_nodes():
    for shards in (1, 3):
        with Cluster(shards=shards) as cluster, contextlib.ExitStack() as stack:
            follower = next(it for it in cluster.nodes if it is not cluster.leader_of("0"))
            expect(follower, ("SET n 0", "OK"), (PAUSE, "OK"))
            writers = [held_write(stack, node) for node in cluster.nodes]
            for node in cluster.nodes:
                expect(node, ("GET n", b"0"), ("KEYS *", [b"n"]))
            other = next(it for it in cluster.nodes if it is not follower)
            equal(other.call("CLIENT", "UNPAUSE"), "OK")
            equal(sorted(writer.read_reply() for writer in writers), [1, 2, 3])


@scenario(only_marline=True, seconds=60)
def a_pause_of_all_commands_ends_on_all_nodes_by_its_time():
    with Deployment(True) as deployment:
        clients = [deployment.connect(node) for node in deployment.nodes]
        began = time.monotonic()
        expect(deployment.front, ("CLIENT PAUSE 1500", "OK"))
        for client in clients:
            client.send(encode(["PING"]))
        answered = [has_reply(client, 0.1) for client in clients]
        check(not any(answered) or time.monotonic() > began + 1.5, f"answered during the pause: {answered}")
        equal([client.read_reply() for client in clients], ["PONG"] * 3)


@scenario(only_marline=True, seconds=120, counts_writes=True)
def no_key_changes_after_the_reply_and_no_write_on_its_way_is_lost():
    for shards in (1, 3):
        with Cluster(shards=shards) as cluster, contextlib.ExitStack() as stack:

            def counter(node):
                client, key = stack.enter_context(node.connect(120)), f"n{node.number}"

                def count(number):
                    equal(list(client.pipeline([("INCR", key)] * 50))[-1], 50 * (number + 1))

                return count

            with moves.repeating(*map(counter, cluster.nodes)):
                for node in cluster.nodes * 2:
                    time.sleep(0.1)
                    equal(node.call(*PAUSE), "OK")
                    try:
                        before = node.call("MGET", "n1", "n2", "n3")
                        time.sleep(1.2)
                        for reader in cluster.nodes:
                            expect(reader, ("MGET n1 n2 n3", before), (PAUSE, "OK"))
                    finally:
                        equal(node.call("CLIENT", "UNPAUSE"), "OK")


@scenario(only_marline=True, seconds=120)
def a_pause_outlasts_a_failover_and_reaches_a_node_that_restarts():
    with Deployment(True) as deployment, contextlib.ExitStack() as stack:
        former = deployment.leader
        expect(former, ("SET n 0", "OK"), (PAUSE, "OK"))
        former.kill()
        leader = deployment.cluster.leader_of("0")
        writers = [held_write(stack, leader)]
        former.start()
        deployment.cluster.wait_until_ready()
        eventually(deployment.cluster.has_preferred_leaders, "the former leader does not return", 60)
        writers.append(held_write(stack, former))
        expect(former, ("GET n", b"0"), ("CLIENT UNPAUSE", "OK"))
        equal(sorted(writer.read_reply() for writer in writers), [1, 2])
        # A node that has missed both commands learns of no pause.
        leader.kill()
        leader.start()
        deployment.cluster.wait_until_ready()
        equal(leader.call("INCR", "n"), 3)


@scenario(only_marline=True, seconds=120, loopback="it sets the secret itself")
def a_node_that_restarts_during_a_pause_of_all_commands_proves_its_secret_and_ends_the_pause():
    with Cluster(secret="a" * 40) as cluster, cluster.nodes[0].connect() as reader:
        restarted = cluster.nodes[2]
        expect(reader, ("SET n 0", "OK"), ("CLIENT PAUSE 600000 ALL", "OK"))
        reader.send(encode(["GET", "n"]))
        check(not has_reply(reader, 0.3), "a read is answered during the pause")
        restarted.kill()
        restarted.launch()

        def unpauses():
            with contextlib.suppress(OSError):
                return restarted.call("CLIENT", "UNPAUSE") == "OK"
            return False

        eventually(unpauses, "the node does not start", 60)
        check(has_reply(reader, 30), "the end of the pause does not reach the other nodes")
        equal(reader.read_reply(), b"0")


@scenario(only_marline=True, seconds=90)
def a_pause_through_the_balancer_holds_and_ends_after_a_failover():
    with Deployment(True) as deployment, Balancer(deployment.nodes) as balancer, contextlib.ExitStack() as stack:
        eventually(balancer.knows_leaders, "the balancer knows no leader")
        admin = stack.enter_context(balancer.connect())
        expect(admin, ("SET n 0", "OK"), (PAUSE, "OK"))
        writers = [held_write(stack, balancer), held_write(stack, deployment.front)]
        deployment.leader.kill()
        deployment.cluster.leader_of("0")
        expect(admin, ("GET n", b"0"))
        equal([has_reply(writer, 0.3) for writer in writers], [False, False], "replies during the pause")
        expect(admin, ("CLIENT UNPAUSE", "OK"))
        equal(sorted(writer.read_reply() for writer in writers), [1, 2])
