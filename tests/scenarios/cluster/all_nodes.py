"""PUBSUB and CLIENT over all nodes, the filters of CLIENT LIST and KILL, and the mode that clients see."""

import contextlib
import signal

from redis.cluster import RedisCluster

from support.balancer import Balancer
from support.cluster import Cluster
from support.deployment import Error, expect, info, pipeline, script, transaction
from support.harness import PROGRAMS, check, contains, equal, run, scenario
from support.libraries import tls_arguments
from support.server import eventually


def soon(client, command, reply):
    """Waits for a reply: a node that is slow to answer is left out."""
    words = command.split() if isinstance(command, str) else command
    eventually(lambda: client.call(*words) == reply, f"{command} does not return {reply}", 30)


def listed(client, *filters):
    """The fields of each line of CLIENT LIST."""
    lines = client.call("CLIENT", "LIST", *filters).decode().removeprefix("txt:").splitlines()
    return [dict(field.split("=", 1) for field in line.split()) for line in lines]


def names(client, filters):
    return sorted(it["name"] for it in listed(client, *filters.split()) if it["name"])


def wait_until_closed(*clients):
    """Fails with the timeout of a connection that stays open."""
    for client in clients:
        with contextlib.suppress(ConnectionError):
            equal(client.read_to_end(), b"")


@scenario(only_marline=True, quick=True)
def subscribers_of_all_nodes_are_counted(deployment):
    count, subscribers = len(deployment.nodes), [deployment.connect(node) for node in deployment.nodes]
    for number, subscriber in enumerate(subscribers):
        pipeline(subscriber, "SUBSCRIBE news", f"SUBSCRIBE own{number}", "PSUBSCRIBE n*", "SSUBSCRIBE part")
    client = deployment.connect()
    replies = {
        "PUBSUB NUMSUB news none own0": [b"news", count, b"none", 0, b"own0", 1],
        "PUBSUB CHANNELS": [b"news", *(b"own%d" % number for number in range(count))],
        "PUBSUB CHANNELS n*": [b"news"],
        "PUBSUB NUMPAT": 1,
        "PUBSUB SHARDCHANNELS": [b"part"],
        "PUBSUB SHARDNUMSUB part": [b"part", count],
        "PUBLISH news x": 2 * count,
        "SPUBLISH part x": count,
    }
    for command, reply in replies.items():
        soon(client, command, reply)
        soon(client, script("return redis.call(unpack(ARGV))", *command.split()), reply)
    eventually(lambda: transaction(client, *replies) == list(replies.values()), "MULTI counts other subscribers")
    for subscriber in subscribers:
        subscriber.close()
    soon(client, script("return redis.call('PUBLISH', 'news', 'x')"), 0)
    soon(client, "PUBSUB CHANNELS", [])


@scenario(only_marline=True, quick=True)
def clients_of_all_nodes_are_listed_unblocked_and_killed(deployment):
    admin, clients = deployment.connect(), [deployment.connect(node) for node in deployment.nodes]
    ids = [client.call("CLIENT", "ID") for client in clients]
    check(len(set(ids)) == len(ids) and max(ids) < 2**53, f"ids: {ids}")
    for client in clients:
        expect(client, ("CLIENT SETNAME worker", "OK"))
        client.send(b"BLPOP jobs 0\r\n")
    eventually(
        lambda: sorted(int(it["id"]) for it in listed(admin, "FLAGS", "b")) == sorted(ids), "not all are blocked"
    )
    for client, number in zip(clients, ids, strict=True):
        admin.call("CLIENT", "UNBLOCK", number, "ERROR")
        equal(client.read_reply(), Error("UNBLOCKED"))
    expect(admin, (f"CLIENT UNBLOCK {ids[0]}", 0), ("CLIENT KILL 127.0.0.1:1", Error("No such client")))
    admin.call("HELLO", 3)
    eventually(lambda: names(admin, "NAME worker") == ["worker"] * len(ids), "CLIENT LIST lacks a client")
    equal(str(transaction(admin, "CLIENT LIST NAME worker")).count("name=worker"), 1, "clients listed in MULTI")
    equal(transaction(admin, "CLIENT KILL NAME worker"), [1])
    wait_until_closed(*clients)
    eventually(lambda: not listed(admin, "NAME", "worker"), "a client is still listed")
    links = len(deployment.nodes) ** 2 if deployment.cluster else 0
    eventually(lambda: [it["flags"] for it in listed(admin, "TYPE", "replica")] == ["S"] * links, "links")
    last = deployment.connect(deployment.leader)
    last.call("PING")
    check(admin.call("CLIENT", "KILL", "USER", "default", "SKIPME", "no") >= 1, "the own client is not counted")
    wait_until_closed(last, admin)


@scenario(only_marline=True, quick=True)
def client_ids_are_unique_after_restarts_without_cluster_options(_server):
    with Cluster() as cluster:
        for node in cluster.nodes:
            node.terminate()
            node.options = []
        for node in cluster.nodes:
            node.launch()
        cluster.wait_until_ready()
        ids = sorted(node.call("CLIENT", "ID") for node in cluster.nodes)
        check(min(ids[1] - ids[0], ids[2] - ids[1]) > 100_000, f"ids: {ids}")


@scenario(only_marline=True)
def a_stopped_node_is_left_out(_server):
    with Cluster() as cluster, contextlib.ExitStack() as stack:
        for node in cluster.nodes:
            pipeline(stack.enter_context(node.connect()), "CLIENT SETNAME reader", "SUBSCRIBE news")
        client = stack.enter_context(cluster.nodes[0].connect())
        cluster.nodes[2].process.send_signal(signal.SIGSTOP)
        soon(client, "PUBSUB NUMSUB news", [b"news", 2])
        eventually(lambda: names(client, "TYPE pubsub") == ["reader"] * 2, "CLIENT LIST")
        expect(client, ("CLIENT KILL ID 1", 0), ("CLIENT UNBLOCK 1", 0))
        soon(client, script("return redis.call('PUBLISH', 'news', 'x')"), 2)
        cluster.nodes[2].process.send_signal(signal.SIGCONT)
        soon(client, "PUBSUB NUMSUB news", [b"news", 3])
        soon(client, script("return redis.call('PUBLISH', 'news', 'x')"), 3)
        expect(client, ("CONFIG SET redis-mode cluster", "OK"), ("PUBSUB NUMSUB news", [b"news", 1]))


@scenario(only_marline=True, loopback="the client program takes only ports")
def socket_io_and_bullmq_find_their_peers_on_all_nodes(_server):
    with Cluster() as cluster:
        run("node", PROGRAMS / "node/all_nodes.mjs", *cluster.ports)


@scenario(only_marline=True, quick=True)
def filters_select_clients(server):
    """The replies are those of Valkey 9.1, and of Redis 8.8 where it has the filter."""
    with server.connect() as a, server.connect() as b, server.connect() as c:
        pipeline(a, "CLIENT SETNAME a", "ACL SETUSER app on nopass &* +@all", "CLIENT SETINFO LIB-NAME lib")
        pipeline(b, "CLIENT SETNAME b", "AUTH app x", "SELECT 2", "CLIENT SETINFO LIB-VER 1.0", "MULTI")
        pipeline(c, "CLIENT SETNAME c", "SUBSCRIBE news")
        (of_b,), (of_c,) = listed(a, "NAME", "b"), listed(a, "NAME", "c")
        for filters, expected in {
            f"ID {of_b['id']} {of_c['id']}": "bc",
            f"ADDR {of_b['addr']}": "b",
            f"LADDR {server.address}": "abc",
            "IP 127.0.0.1": "abc",
            "IP 127.0.0": "",
            "TYPE normal": "ab",
            "TYPE primary": "",
            "USER app": "b",
            "NAME c": "c",
            "LIB-NAME lib": "a",
            "LIB-VER 1.0": "b",
            "DB 2": "b",
            "FLAGS x": "b",
            "FLAGS Px": "",
            "CAPA r": "",
        }.items():
            equal(names(a, filters), list(expected), filters)
            equal(names(a, f"not-{filters}"), sorted(set("abc") - set(expected)), f"NOT-{filters}")
        equal(names(a, f"ID {of_b['id']} ID {of_c['id']} DB 2 DB 0 SKIPME yes"), ["c"])
        equal(names(a, "MAXAGE 100000"), [])
        eventually(lambda: names(a, "IDLE 1 MAXAGE 1") == ["b", "c"], "the idle clients are not listed")
        for filters, error in {
            "FOO x": "syntax error",
            "NOT-IDLE 1": "syntax error",
            "DB 0 NAME": "syntax error",
            "SKIPME x": "syntax error",
            "NOT-TYPE x": "Unknown client type 'x'",
            "NOT-USER x": "No such user 'x'",
            "MAXAGE x": "maxage is not an integer or out of range",
            "IDLE 0": "idle should be greater than 0",
            "NOT-DB 16": "NOT-DB number should be between 0 and 15",
            "DB x": "DB is not an integer or out of range",
            "FLAGS z": "Unknown flags found in the provided filter: z",
            "NOT-CAPA z": "Unknown capa found in the NOT-CAPA filter: z",
        }.items():
            expect(a, (f"CLIENT LIST {filters}", f"ERR {error}"), (f"CLIENT KILL {filters}", f"ERR {error}"))
        expect(
            a,
            ("CLIENT LIST ID 0", b""),
            ("CLIENT LIST ID 77 x", "ERR Invalid client ID"),
            ("CLIENT KILL ID 77 0", "ERR client-id should be greater than 0"),
            ("CLIENT KILL NAME a", 0),
            ("CLIENT KILL TYPE pubsub MAXAGE 1", 1),
            (f"CLIENT KILL {of_b['addr']}", "OK"),
        )
        wait_until_closed(b, c)


def mode(target):
    """What INFO and HELLO report, and whether StackExchange.Redis gets the nodes of a cluster."""
    with target.connect() as plain, target.connect() as client:
        reported, hello = info(plain, "server")["redis_mode"], client.call("HELLO")
        equal(hello[hello.index(b"mode") + 1].decode(), reported)
        contains(client.call("CLUSTER", "NODES").decode(), "myself")
        client.call("CLIENT", "SETINFO", "LIB-NAME", "SE.Redis")
        equal(client.call("CLUSTER", "NODES") == Error("cluster support disabled"), reported == "standalone")
    with RedisCluster(target.host, target.port, **tls_arguments(target)) as cluster_client:
        equal(cluster_client.set("k", "v"), True)
    return reported


@scenario(only_marline=True, loopback="one client connects to the plain balancer and to the nodes")
def clients_see_a_standalone_server_through_the_balancer_or_by_an_option(_server):
    for shards, balanced in ((1, "standalone"), (2, "cluster")):
        with Cluster(shards=shards) as cluster, Balancer(cluster.nodes) as balancer:
            eventually(balancer.knows_leaders, "the balancer does not know the leaders")
            equal([mode(cluster.nodes[1]), mode(balancer)], ["cluster", balanced])
            for value in ("standalone", "cluster"):
                equal(cluster.nodes[0].call("CONFIG", "SET", "redis-mode", value), "OK")
                for node in cluster.nodes:
                    with node.connect() as client:
                        soon(client, "CONFIG GET redis-mode", [b"redis-mode", value.encode()])
                equal([mode(cluster.nodes[1]), mode(balancer)], [value, value])
