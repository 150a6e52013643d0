"""A library must learn of an unknown outcome or a gap, or it counts a write twice and keeps a stale cache."""

import concurrent.futures
import signal

import pytest
import redis

from support.balancer import Balancer, balanced_cluster
from support.deployment import pipeline
from support.harness import contains, equal, scenario
from support.resp import encode
from support.server import eventually, patience

LOOPBACK = "redis-py connects without TLS"


def increment(entrance, key, count):
    """Sends INCR with redis-py's default retries, alone or in a pipeline, and expects UNKNOWN."""
    client = redis.Redis(port=entrance.port, socket_timeout=120)
    client.ping()
    commands = client.pipeline(transaction=False)
    for _ in range(count):
        commands.incr(key).ping()

    def run():
        with pytest.raises(redis.ResponseError, match="UNKNOWN"):
            _ = commands.execute() if count > 1 else client.incr(key)

    return run


@scenario(only_marline=True, counts_writes=True, seconds=120, loopback=LOOPBACK)
def redis_py_does_not_repeat_a_write_while_both_followers_stall(_server):
    with balanced_cluster(shards=1) as (cluster, balancer):
        leader = cluster.busiest_leader()
        followers = [node for node in cluster.nodes if node is not leader]
        cases = {f"n{it.port}:{count}": (it, count) for it in (leader, balancer) for count in (1, 100)}
        runs = [increment(entrance, key, count) for key, (entrance, count) in cases.items()]
        for node in followers:
            node.process.send_signal(signal.SIGSTOP)
        try:
            with concurrent.futures.ThreadPoolExecutor(len(runs)) as pool:
                list(pool.map(lambda run: run(), runs))
        finally:
            for node in followers:
                node.process.send_signal(signal.SIGCONT)
        eventually(lambda: leader.call("SET", "k", "v") == "OK", "the cluster does not recover", 60)
        # After UNKNOWN, each INCR may have been executed, but none twice.
        equal([key for key, (_, count) in cases.items() if int(leader.call("GET", key) or 0) > count], [])


@scenario(only_marline=True, counts_writes=True, seconds=60, loopback=LOOPBACK)
def redis_py_does_not_repeat_the_answered_write_of_a_pipeline_whose_read_is_pending(_server):
    with balanced_cluster(shards=1) as (cluster, balancer), concurrent.futures.ThreadPoolExecutor() as pool:
        leader = cluster.busiest_leader()
        equal(leader.call("ACL", "SETUSER", "app", "on", ">secret", "~*", "+@all"), "OK")
        for entrance in (leader, balancer):
            key = f"n{entrance.port}"
            client = redis.Redis(port=entrance.port, username="app", password="secret", socket_timeout=30)
            # WAIT asks for more replicas than there are.
            commands = client.pipeline(transaction=False).incr(key).wait(9, 5_000).get(key)
            replies = pool.submit(commands.execute)
            eventually(lambda: b"cmd=wait" in leader.call("CLIENT", "LIST"), "the pipeline does not wait")
            leader.call("CLIENT", "KILL", "USER", "app")
            with pytest.raises(redis.ResponseError, match="the connection is being closed"):
                replies.result()
            equal(leader.call("GET", key), b"1")


@scenario(only_marline=True, counts_writes=True, seconds=60, loopback=LOOPBACK)
def redis_py_does_not_repeat_a_write_whose_pipeline_waits_for_the_node(server):
    with concurrent.futures.ThreadPoolExecutor() as pool:
        for waiting in (["WAIT", 1, 0], ["DEBUG", "SLEEP", 20]):
            name = waiting[0].lower()
            client = redis.Redis(port=server.port, socket_timeout=30)
            commands = client.pipeline(transaction=False).incr(name).execute_command(*waiting).incr(name)
            replies = pool.submit(commands.execute, raise_on_error=False)
            eventually(lambda name=name: f"cmd={name}".encode() in server.call("CLIENT", "LIST"), "it does not wait")
            server.call("CLIENT", "KILL", "TYPE", "NORMAL")
            equal([str(it).split()[0] for it in replies.result(20)[:2]], ["1", "UNKNOWN"], name)
            contains(str(replies.result()[2]), "the command was not executed")
            equal(server.call("GET", name), b"1")


@scenario(only_marline=True, counts_writes=True)
def a_stopping_balancer_answers_the_rest_of_a_pipeline_that_has_written(server):
    request = encode(["INCR", "n"])
    with Balancer([server]) as balancer, balancer.connect() as client, balancer.connect() as idle:
        equal(idle.call("PING"), "PONG")
        client.send(request * 1_000 + request[:5])
        eventually(lambda: server.call("GET", "n") == b"1000", "the first piece is not executed")
        balancer.process.terminate()
        equal(idle.read_to_end(), b"")
        client.send(request[5:] + request * 99)
        equal([client.read_reply() for _ in range(1_000)], list(range(1, 1_001)))
        not_executed = b"-TRYAGAIN the connection is being closed: the command was not executed\r\n"
        equal(client.read_to_end(), not_executed * 100)
        equal(balancer.process.wait(patience(20)), 0)
    equal(server.call("GET", "n"), b"1000")


@scenario(only_marline=True, seconds=120, alone=True)
def a_subscriber_of_the_balancer_gets_each_message_once_while_its_node_stops(_server):
    with balanced_cluster(shards=1) as (cluster, balancer), balancer.connect() as subscriber:
        equal(subscriber.call("SUBSCRIBE", "news"), [b"subscribe", b"news", 1])
        node = next(it for it in cluster.nodes if b"pubsub_channels:1" in it.call("INFO", "stats"))
        publisher = next(it for it in cluster.nodes if it is not node).connect()
        node.process.terminate()
        count = 0
        while node.process.poll() is None:
            pipeline(publisher, *[("PUBLISH", "news", "same")] * 10)
            count += 10
        equal(publisher.call("PUBLISH", "news", "last"), 1)
        equal([subscriber.read_reply()[2] for _ in range(count + 1)], [b"same"] * count + [b"last"])
