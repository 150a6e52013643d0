"""Clusters of three nodes with redis-py, ioredis, node-redis and redis-cli -c, one node being killed; WAIT and
READONLY; `marline cli --cluster` and `marline leave`."""

import json
import re
import time

import redis
from redis.cluster import ClusterNode, LoadBalancingStrategy, RedisCluster

from support.balancer import Balancer
from support.cluster import Cluster, Node, placed
from support.harness import PROGRAMS, check, check_time, contains, equal, run, scenario
from support.libraries import tls_arguments
from support.resp import ErrorReply, encode
from support.server import Server, eventually, free_port, marline_binary, patience

KEYS = 400
# With one shard a cluster has one master, with 16 every node is one.
SHARDS = (1, 16)


def cluster_client(cluster, **more):
    seed = cluster.nodes[0]
    return RedisCluster(startup_nodes=[ClusterNode(seed.host, seed.port)], socket_timeout=15, **tls_arguments(seed), **more)


def set_keys(node, sign=1):
    with node.connect() as client:
        for n in range(KEYS):
            equal(client.call("SET", f"k{n}", sign * n), "OK")


@scenario(only_marline=True)
def redis_py_cluster_survives_a_killed_node(_server):
    """Single keys, pipelines, and commands with several keys of one hash tag."""
    for shards in SHARDS:
        redis_py_cluster(shards)


def redis_py_cluster(shards):
    with Cluster(shards=shards) as cluster:
        for strategy in (None, LoadBalancingStrategy.ROUND_ROBIN):
            client = cluster_client(cluster, load_balancing_strategy=strategy)
            equal({node.port for node in client.get_nodes()}, set(cluster.ports), "nodes")
            for n in range(KEYS):
                equal(client.set(f"k{n}", n), True)
            if not strategy:
                for n in range(KEYS):
                    equal(client.get(f"k{n}"), b"%d" % n)
            pipeline = client.pipeline()
            for n in range(KEYS):
                pipeline.set(f"p{n}", n).incr(f"p{n}")
            equal(pipeline.execute()[-1], KEYS, "last reply of a pipeline")
            equal(client.mset({"{tag}a": 1, "{tag}b": 2}), True)
            eventually(lambda: client.mget("{tag}a", "{tag}b", "{tag}c") == [b"1", b"2", None], "MGET of one tag")
        client.rpush("{tag}list", 1, 2)
        client.zadd("{tag}set", {"a": 1})
        client.xadd("{tag}stream", {"a": 1}, id="1-1")
        equal(client.lmpop(2, "{tag}none", "{tag}list", direction="LEFT"), [b"{tag}list", [b"1"]])
        # This client reads from replicas, which may lag.
        entries = [[b"{tag}stream", [(b"1-1", {b"a": b"1"})]]]
        eventually(lambda: client.zunion(["{tag}set", "{tag}none"]) == [b"a"], "ZUNION of one tag")
        eventually(lambda: client.xread({"{tag}stream": 0}) == entries, "XREAD")
        equal(client.blpop(["{tag}list"], 1), (b"{tag}list", b"2"))
        client.close()
        client = cluster_client(cluster)
        cluster.nodes[1].kill()
        for n in range(KEYS):
            equal(client.get(f"k{n}"), b"%d" % n, f"k{n} after a node was killed")
            equal(client.set(f"k{n}", -n), True)
        equal(client.get("p7"), b"8")


@scenario(only_marline=True)
def shard_channels_reach_subscribers_on_every_node(_server):
    """With a cluster client, which sends SSUBSCRIBE and SPUBLISH to the node of the slot, with a client of one node, and through a balancer."""
    for shards in SHARDS:
        with Cluster(shards=shards) as cluster, Balancer(cluster.nodes) as balancer:
            client = cluster_client(cluster)
            plain = [redis.Redis(it.host, it.port, **tls_arguments(it)) for it in (*cluster.nodes, balancer)]
            channels = [f"channel {number}" for number in range(10)]
            subscribers = [it.pubsub() for it in plain]
            for subscriber in subscribers:
                subscriber.ssubscribe(*channels)
                equal([subscriber.get_message(timeout=10)["type"] for _ in channels], ["ssubscribe"] * len(channels))
            routed = client.pubsub()
            for channel in channels:
                routed.ssubscribe(channel)
            eventually(lambda: all(it.spublish(channel, "first") == 5 for it in plain for channel in channels), "a subscriber is missing")
            for channel in channels:
                equal([it.spublish(channel, "x") for it in (client, *plain)], [5] * 5)
            expected = sorted([channel.encode() for channel in channels] * 5)
            for subscriber in subscribers:
                messages = (it for it in subscriber.listen() if it["data"] != b"first")
                equal(sorted(next(messages)["channel"] for _ in expected), expected)
            found = []
            deadline = time.monotonic() + patience(20)
            while len(found) < 50 and time.monotonic() < deadline:
                message = routed.get_sharded_message(ignore_subscribe_messages=True, timeout=0.01)
                found += [message["channel"]] if message and message["data"] == b"x" else []
            equal(sorted(found), expected, "messages of the cluster client")
            with plain[1].pipeline() as transaction:
                transaction.set("k", 1).spublish(channels[0], "y")
                equal(transaction.execute()[0], True)
            equal(subscribers[2].get_message(timeout=10)["data"], b"y")
            for subscriber in subscribers:
                subscriber.close()


def run_node_cluster(library):
    """Runs node/cluster.mjs, which kills the third node while it writes."""
    for shards in SHARDS:
        with Cluster(shards=shards) as cluster:
            pid = cluster.nodes[2].process.pid
            run("node", PROGRAMS / "node/cluster.mjs", library, pid, shards, *cluster.ports, timeout=60)
            cluster.nodes[2].process.wait()


@scenario(only_marline=True, loopback="the client program takes only ports")
def ioredis_cluster_survives_a_killed_node(_server):
    run_node_cluster("ioredis")


@scenario(only_marline=True, loopback="the client program takes only ports")
def node_redis_cluster_survives_a_killed_node(_server):
    run_node_cluster("redis")


@scenario(only_marline=True)
def redis_cli_cluster_mode_survives_a_killed_node(_server):
    """redis-cli -c reads and writes keys of every shard; --cluster check and --cluster info report no error."""
    for shards in SHARDS:
        redis_cli_cluster(shards)


def redis_cli_cluster(shards):
    with Cluster(shards=shards) as cluster:
        first, second, third = cluster.nodes
        cli = ["redis-cli", *(["--tls", "--cacert", first.authority] if first.tls else [])]
        sets = "".join(f"SET k{n} v{n}\n" for n in range(100))
        gets = "".join(f"GET k{n}\n" for n in range(100))
        values = "".join(f"v{n}\n" for n in range(100))
        equal(run(*cli, "-c", "-h", first.host, "-p", first.port, input=sets), "OK\n" * 100)
        equal(run(*cli, "-c", "-h", second.host, "-p", second.port, input=gets), values)
        address = third.address
        output = run(*cli, "--cluster", "check", address)
        contains(output, "[OK] All nodes agree about slots configuration.")
        contains(output, "[OK] All 16384 slots covered.")
        # It adds up what every master returns, and every master counts the keys of the whole cluster.
        counted = re.search(r"\[OK\] (\d+) keys in (\d+) masters", run(*cli, "--cluster", "info", address))
        keys, masters = map(int, counted.groups())
        equal(keys, 100 * masters, "keys of all masters")
        check(shards > 1 or masters == 1, f"{masters} masters of one shard")
        cluster.nodes[0].kill()
        eventually(lambda: cluster.nodes[1].is_ready() and cluster.nodes[2].is_ready(), "no new leaders")
        contains(run(*cli, "--cluster", "check", address), "[OK] All 16384 slots covered.")
        equal(run(*cli, "-c", "-h", second.host, "-p", second.port, input=gets), values)


@scenario(only_marline=True, quick=True)
def cluster_with_one_shard_is_one_redis(_server):
    """redis-py without support for clusters: commands and transactions on any keys, through every node."""
    with Cluster() as cluster:
        for port in cluster.ports:
            with redis.Redis(port=port) as client:
                equal(client.mset({f"k{n}": n for n in range(KEYS)}), True)
                equal(client.pipeline().set("a", 1).rename("a", "b").bitop("OR", "c", "b", "k1").execute(), [True, True, 1])
                equal(client.transaction(lambda pipe: pipe.multi() or pipe.incr("k1").incr("k2"), "k1", "k2"), [2, 3])
                equal(len(list(client.scan_iter())), KEYS + 2, "keys found by SCAN")
                equal(client.dbsize(), KEYS + 2)
                equal(client.flushall(), True)


def check_unblock(client, node):
    """CLIENT UNBLOCK ends a WAIT, and the next command runs."""
    number = client.call("CLIENT", "ID")
    for reason, expected in (("TIMEOUT", "1"), ("ERROR", "UNBLOCKED client unblocked via CLIENT UNBLOCK")):
        client.send(encode(["WAIT", 2, 0]) + encode(["PING"]))
        eventually(lambda: node.call("CLIENT", "UNBLOCK", number, reason) == 1, "the client does not wait")
        equal(str(client.read_reply()), expected)
        equal(client.read_reply(), "PONG")
        equal(node.call("CLIENT", "UNBLOCK", number), 0)


@scenario(only_marline=True)
def wait_and_readonly_without_replicas(_server):
    """WAIT counts the replicas that hold a write. Without a majority, READONLY clients still read; others do not."""
    with Cluster() as cluster:
        leader = cluster.leader_of(cluster.shard_of("k"))
        follower, victim = [node for node in cluster.nodes if node is not leader]
        with leader.connect() as direct, follower.connect() as forwarded:
            for client in (direct, forwarded):
                equal(client.call("SET", "k", "v"), "OK")
                equal(client.call("WAIT", 2, 60_000), 2, "replicas that hold the write")
            slot = direct.call("CLUSTER", "KEYSLOT", "k")
            equal(direct.call("CLUSTER", "COUNTKEYSINSLOT", slot), 1)
            equal(forwarded.call("CLUSTER", "GETKEYSINSLOT", slot, 10), [b"k"])
            victim.kill()
            for client in (direct, forwarded):
                eventually(lambda: client.call("SET", "k", "w") == "OK", "no write succeeds")
                start = time.monotonic()
                equal(client.call("WAIT", 2, 300), 1, "replicas that hold the write")
                check(time.monotonic() - start > 0.25, "the wait ended before its timeout")
                check_time(time.monotonic() - start < 2, "the wait ended long after its timeout")
                check_unblock(client, leader if client is direct else follower)
            leader.kill()
            equal(forwarded.call("READONLY"), "OK")
            equal(forwarded.call("GET", "k"), b"w", "a stale read")
            eventually(lambda: b"cluster_state:fail" in forwarded.call("CLUSTER", "INFO"), "the lost leader is not noticed")
            equal(forwarded.call("RESET"), "RESET")
            forwarded.socket.settimeout(1)
            try:
                check(isinstance(forwarded.call("GET", "k"), ErrorReply), "a read that may be stale was answered")
            except TimeoutError:
                pass


def cluster_table(node, fails=False):
    """The output of `marline cli --cluster`: the cells of each row without the head, and the summary."""
    text = run(marline_binary(), "cli", "--cluster", "-h", node.host, "-p", node.port, fails=fails)
    *rows, empty, summary = text.splitlines()
    equal(empty, "")
    return [[cell.strip() for cell in row.split("  ") if cell.strip()] for row in rows[1:]], summary


@scenario(only_marline=True)
def cli_cluster_shows_unreachable_nodes(_server):
    """`marline cli --cluster` has a row for each node, and fails while a shard has no leader."""
    with Cluster() as cluster:
        leader = cluster.leader_of("0")
        first, second = [node for node in cluster.nodes if node is not leader]
        set_keys(first)
        rows, summary = cluster_table(second)
        equal([row[2:4] for row in rows], [[node.address, "up"] for node in cluster.nodes], "nodes")
        contains(summary, f"1 shard, {KEYS} keys: every shard has a leader; no replicas to move")
        # No leader is elected while the second node is down, too.
        second.kill()
        leader.kill()
        contains(cluster_table(first, fails=True)[1], "no leader")
        second.start()
        eventually(lambda: first.is_ready() and "meta" in cluster.leaders(), "no new leaders")
        # A read waits until the new leader has applied its log.
        equal(first.call("DBSIZE"), KEYS)
        table = json.loads(run(marline_binary(), "cli", "--cluster", "--json", "-h", first.host, "-p", first.port))
        equal(sorted(node["state"] for node in table["nodes"]), ["unreachable", "up", "up"], "states")
        equal(sum(node["leads"] or 0 for node in table["nodes"]), 2, "shards with a leader")
        equal((table["ok"], table["leaderless"], table["keys"]), (True, [], KEYS), "totals")
        second.kill()
        eventually(lambda: not first.is_ready(), "the lost majority is not noticed")
        rows, _ = cluster_table(first, fails=True)
        equal([row[3] for row in rows].count("unreachable"), 2, "nodes that do not answer")


@scenario(only_marline=True)
def leave_keeps_all_keys(_server):
    """A fourth node joins. It and one of the first three leave by `marline leave`, and are stopped. The last node
    cannot leave."""
    with Cluster(shards=3) as cluster:
        first, second, third = cluster.nodes
        set_keys(first)
        with placed(Node(4, ("--join", first.address)), 4) as fourth:
            eventually(lambda: len(cluster_table(first)[0]) == 4, "the node has not joined")
            eventually(fourth.is_ready, "the node has not received the cluster map")
            eventually(lambda: "no replicas to move" in cluster_table(fourth)[1], "the replicas are not balanced", 60)
            for node in (fourth, third):
                output = run(marline_binary(), "leave", node.address, timeout=60)
                contains(output, f"({node.address}) has left: its process may be stopped")
                run(marline_binary(), "leave", node.address, fails=True)
                node.terminate()
        equal([row[3] for row in cluster_table(second)[0]], ["up", "up"], "nodes")
        with second.connect() as client:
            for n in range(KEYS):
                equal(client.call("GET", f"k{n}"), b"%d" % n)
        set_keys(second, sign=-1)
        contains(run(marline_binary(), "leave", "-h", second.host, "-p", second.port, timeout=60), "has left")
        run(marline_binary(), "leave", "-h", first.host, "-p", first.port, fails=True)
        equal(first.call("DBSIZE"), KEYS)


@scenario(only_marline=True)
def a_node_of_another_cluster_is_named_in_the_log(_server):
    """At the address of a member, and in the --cluster list of a new node."""
    with Cluster() as cluster:
        first, _, victim = cluster.nodes
        victim.kill()
        with placed(Server(port=victim.port, options=["--cluster", victim.address]), 3) as foreign:
            eventually(lambda: f"{foreign.address}: a node of another cluster" in first.log_text().replace(" cannot be reached", ""),
                       "no line in the log")
            eventually(lambda: re.search(rb"unreachable_nodes:\d\r", first.call("INFO", "cluster")), "all are reachable")
            eventually(lambda: b"without_majority:0\r" in first.call("INFO", "cluster"), "a shard has no majority")
            port = free_port()
            members = f"{first.host}:{port},{first.host}:{free_port()},{foreign.address}"
            with placed(Server(port=port, options=["--cluster", members]), 1) as new:
                text = f"waiting: no link to {first.host}:.*; the node at {foreign.address} is in the cluster [0-9a-f]{{16}}"
                eventually(lambda: re.search(text, new.log_text()), "no line in the log", seconds=5)


@scenario(only_marline=True)
def a_value_of_100_mb_delays_no_leader(_server):
    """Through the leader and through a follower, while another client reads and writes."""
    value = b"v" * (100 << 20)
    with Cluster() as cluster:
        leader = cluster.leader_of("0")
        follower = next(node for node in cluster.nodes if node is not leader)
        for node in (leader, follower):
            with node.connect() as writer, follower.connect() as other:
                writer.send(encode(("SET", "long", value)))
                for n in range(20):
                    equal(other.call("INCR", f"during-{node.number}"), n + 1)
                equal(writer.read_reply(), "OK", f"SET through {node}")
            equal(follower.call("STRLEN", "long"), len(value))
