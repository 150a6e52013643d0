"""What a node would do for a client's own connection, it does through the balancer."""

import contextlib
import time

from support.balancer import Balancer, balanced_cluster, has_sessions
from support.cluster import Cluster
from support.deployment import Deployment, Error, expect, has_reply, info, pipeline, script
from support.harness import check, equal, scenario
from support.server import Server, eventually


@scenario(only_marline=True)
def wait_counts_the_copies_of_a_write_that_took_another_connection(_server):
    for shards in (1, 4):
        with balanced_cluster(shards=shards) as (cluster, balancer):
            expect(balancer.connect(), ("SET w 1", "OK"), ("WAIT 2 0", 2), ("WAITAOF 1 2 0", [1, 2]))
            leader = cluster.busiest_leader()
            next(node for node in cluster.nodes if node is not leader).kill()
            keys = range(20)
            for wait, copies in (("WAIT 2 100", 1), ("WAITAOF 1 2 100", [1, 1])):
                expect(balancer.connect(), *((f"SET {key} 1", "OK") for key in keys), (wait, copies))


@scenario(only_marline=True, quick=True, counts_writes=True)
def a_repeated_transaction_without_keys_publishes_once(_server):
    with Cluster() as cluster:
        eventually(lambda: all(map(has_sessions, cluster.nodes)), "the nodes have no sessions")
        subscriber = cluster.nodes[0].connect()
        subscriber.call("SUBSCRIBE", "c")
        eventually(lambda: all(node.call("PUBSUB", "NUMSUB", "c")[1] for node in cluster.nodes), "no subscriber")
        for attempt, node in zip((1, 2, 2), cluster.nodes, strict=True):
            replies = pipeline(node.connect(), "MULTI", "PUBLISH c first", f"REPL ONCE {attempt} 5:1 EXEC")
            check(isinstance(replies[-1], list), f"replies: {replies}")
        for node in cluster.nodes:
            node.call("PUBLISH", "c", "next")
        equal([subscriber.read_reply()[2] for _ in range(4)], [b"first"] + [b"next"] * 3)


@scenario(only_marline=True, quick=True, counts_writes=True)
def a_repeated_transaction_gets_its_reply_above_maxmemory(_server):
    with Server(options=["--maxmemory", "5mb"]) as node:
        for attempt in (1, 2):
            client = node.connect()
            client.send(b"PROXY UNKNOWN\r\n")
            commands = ("MULTI", "INCR n", "SETRANGE big 8000000 x", f"REPL ONCE {attempt} 5:1 EXEC")
            equal(pipeline(client, *commands), ["OK", "QUEUED", "QUEUED", [1, 8_000_001]])
        expect(client, ("MULTI", "OK"), ("INCR n", "QUEUED"), ("EXEC", Error("EXECABORT")), ("GET n", b"1"))


@scenario(only_marline=True, quick=True)
def client_kill_disconnects_a_client_of_the_balancer(_server):
    with Server() as node, Balancer([node]) as balancer:
        subscriber, worker = balancer.connect(), balancer.connect()
        subscriber.call("SUBSCRIBE", "c")
        expect(worker, ("CLIENT SETNAME worker", "OK"))
        worker.send(b"BLPOP q 0\r\n")
        eventually(lambda: info(node)["blocked_clients"] == "1", "the client does not wait")
        expect(node.connect(), ("CLIENT KILL TYPE pubsub", 1), ("CLIENT KILL NAME worker FLAGS b", 1), ("RPUSH q x", 1))
        equal([subscriber.read_to_end(), worker.read_to_end()], [b"", b""])
        equal(node.call("LLEN", "q"), 1)


@scenario(only_marline=True)
def client_kill_disconnects_a_slow_reader_and_its_own_sender(_server):
    with Server() as node, Balancer([node]) as single, balanced_cluster() as (_, clustered):
        for balancer in (single, clustered):
            reader, admin = balancer.connect(), balancer.connect()
            admin.call("SET", "v", "x" * 2**20)
            reader.call("CLIENT", "SETNAME", "reader")
            reader.send(b"GET v\r\nINCR n\r\n" * 200)
            eventually(lambda admin=admin: admin.call("GET", "n"), "the pipeline does not run")
            time.sleep(1)
            equal(admin.call("CLIENT", "KILL", "NAME", "reader"), 1)
            reader.read_to_end()
            check(int(admin.call("GET", "n")) < 200, "the pipeline has continued")
            equal(admin.call("CLIENT", "KILL", "ID", admin.call("CLIENT", "ID"), "SKIPME", "no"), 1)
            equal(admin.read_to_end(), b"")


@scenario(only_marline=True)
def a_write_waits_at_a_balancer_that_starts_before_its_cluster(_server):
    cluster = Cluster()
    with contextlib.closing(cluster):
        cluster.nodes[0].launch()
        with Balancer(cluster.nodes) as balancer:
            client = balancer.connect()
            client.send(b"INCR n\r\nINCR n\r\n")
            check(not has_reply(client, 0.5), "the write was refused")
            for node in cluster.nodes[1:]:
                node.launch()
            equal([client.read_reply(), client.read_reply()], [1, 2])


@scenario(only_marline=True, quick=True)
def the_slow_log_hides_the_session_of_a_balancer(server):
    expect(server.connect(), ("CONFIG SET slowlog-log-slower-than 0", "OK"), (("REPL", "ACK", 4711, ""), 1))
    logged = [entry[3] for entry in server.call("SLOWLOG", "GET")]
    check([b"REPL", b"ACK", b"(redacted)", b""] in logged, f"logged: {logged}")


@scenario(only_marline=True)
def a_node_that_stops_refuses_a_script_before_it_begins(_server):
    """Otherwise the reply with that error is kept, and the balancer gets it from every later node."""
    deployment = Deployment(is_cluster=False)
    with contextlib.closing(deployment.leader) as node:
        node.start()
        writer, client = node.connect(), node.connect()
        deployment.delay_syncs(20_000)
        writer.send(b"SET k v\r\n")
        eventually(lambda: "cmdstat_set" in info(node), "the write has not begun")
        node.process.terminate()
        eventually(lambda: "stopping: " in node.log_text(), "the node does not stop")
        # It refuses writes from the end of that turn on.
        expect(client, ("PING", "PONG"))
        expect(client, (script("redis.pcall('INCR', 'n') return 1"), Error("ERR the node is stopping")))


@scenario(only_marline=True, alone=True)
def a_paused_node_keeps_its_clients_and_their_watches(_server):
    with Deployment(True) as cluster, Balancer(cluster.nodes) as balancer, balancer.connect() as client:
        expect(client, ("WATCH w", "OK"))
        before, terms = client.call("CLIENT", "ID"), cluster.terms()
        expect(client, ("CLIENT PAUSE 2000", "OK"), ("CLIENT ID", before))
        equal(pipeline(client, "MULTI", "SET w 1", "EXEC")[-1], ["OK"])
        equal(cluster.terms(), terms, "the terms after the pause")
