"""Requests lose no data and keep their order, whatever their kind and whichever node receives them."""

import contextlib
import http.client
import signal
from concurrent.futures import ThreadPoolExecutor

from support.balancer import balanced_cluster
from support.cluster import Cluster
from support.deployment import OOM, Error, expect, info, pipeline, transaction
from support.harness import check, equal, scenario
from support.resp import Push, encode
from support.server import eventually

TAKE_JOB = "local id = redis.call('LPOP', KEYS[1]) return redis.%s('GET', 'job:' .. id)"


@scenario(quick=True, counts_writes=True)
def reads_after_watch_are_current_after_readonly(deployment):
    def increment(client):
        client.call("READONLY")
        commits = 0
        for _ in range(150):
            value = int(pipeline(client, "WATCH k", "GET k")[1])
            commits += transaction(client, ("SET", "k", value + 1)) == ["OK"]
        return commits

    expect(deployment.connect(), ("SET k 0", "OK"))
    with ThreadPoolExecutor(4) as pool:
        commits = sum(pool.map(increment, [deployment.connect() for _ in range(4)]))
    expect(deployment.connect(), ("GET k", b"%d" % commits))


@scenario(only_marline=True, quick=True, counts_writes=True)
def script_that_meets_a_key_of_another_shard_has_one_effect():
    with Cluster(shards=16) as cluster:
        for node in cluster.nodes:
            with node.connect() as client:
                for call in ("call", "pcall"):
                    command = ("EVAL", TAKE_JOB % call, 1, "{q}jobs")
                    for number in range(20):
                        pipeline(client, "DEL {q}jobs {q}n", f"RPUSH {{q}}jobs {number}", f"SET job:{number} data")
                        equal(transaction(client, "INCR {q}n", command), [1, b"data"])
                        pipeline(client, f"RPUSH {{q}}jobs {number} last")
                        expect(client, (command, b"data"), ("LRANGE {q}jobs 0 -1", [b"last"]), ("GET {q}n", b"1"))


@scenario(only_marline=True, quick=True)
def client_that_closes_its_side_gets_the_element_of_a_blocking_command(deployment):
    for hello, replies in (
        (b"", b"*2\r\n$1\r\nq\r\n$3\r\njob\r\n:0\r\n"),
        (b"HELLO JSON\n", b'["q","job"]\n0\n'),
        (b"HELLO LINE\n", b"*2 q job\n0\n"),
    ):
        for _ in range(10):
            expect(deployment.connect(), ("RPUSH q job", 1))
            client = deployment.connect()
            client.send(hello + b"BLPOP q 1\nLLEN q\n")
            client.shutdown_write()
            equal(client.read_to_end()[-len(replies) :], replies)


@scenario(only_marline=True, quick=True)
def client_that_closes_its_side_gets_the_replies_before_a_command_that_would_wait(deployment):
    client = deployment.connect()
    client.send(b"SET a 1\nINCR a\nBLPOP q 0\nINCR a\n")
    client.shutdown_write()
    equal(client.read_to_end(), b"+OK\r\n:2\r\n")
    expect(deployment.connect(), ("RPUSH q job", 1), ("LLEN q", 1), ("GET a", b"2"))


@scenario(only_marline=True, counts_writes=True)
def element_of_a_client_that_has_left_is_put_back_in_every_format(deployment):
    producer, element = deployment.connect(deployment.leader), b"\xff" * 100_000
    for hello in (b"HELLO JSON\n", b"HELLO LINE\n", b"HELLO 3\n"):
        client = deployment.connect()
        client.send(hello + b"BLPOP q 0\n")
        deployment.wait_until_blocked(1)
        deployment.delay_syncs(900)
        producer.send(encode(["RPUSH", "q", element]))
        # The push and the pop are executed, and wait for their commit.
        eventually(lambda: info(deployment.leader)["total_blocking_keys"] == "0", "the client is not served")
        client.reset()
        equal(producer.read_reply(), 1)
        deployment.delay_syncs(0)
        eventually(lambda: producer.call("LRANGE", "q", 0, -1) == [element], "the element is lost")
        expect(producer, ("DEL q", 1))


def caching_client(deployment):
    client = deployment.connect()
    client.call("HELLO", 3)
    expect(client, ("CLIENT TRACKING ON", "OK"))
    return client


def messages_before(client, reply):
    """The keys that are invalidated before the next reply, which must be this one. `None` stands for all."""
    keys = []
    while isinstance(received := client.read_reply(), Push):
        keys += received[1] or [None]
    equal(received, reply)
    return keys


@scenario(quick=True)
def invalidation_precedes_the_reply_that_depends_on_its_write(deployment):
    client, writer = caching_client(deployment), deployment.connect(deployment.leader)
    for price in range(30):
        expect(writer, (("SET", "price", price), "OK"))
        client.send(encode(["GET", "price"]))
        messages_before(client, b"%d" % price)
        client.send(encode(["BLPOP", "jobs", 0]))
        deployment.wait_until_blocked(1)
        pipeline(writer, "SET price changed", "RPUSH jobs bill")
        keys = messages_before(client, [b"jobs", b"bill"])
        check(b"price" in keys or None in keys, f"the job has arrived after {keys}")


@scenario(quick=True)
def woken_command_is_checked_and_counted_like_any_other(deployment):
    client, leader = deployment.connect(), deployment.leader
    expect(client, ("SET target text", "OK"))
    blocked = deployment.block("BLMOVE q target LEFT LEFT 0")
    expect(client, ("RPUSH q job", 1))
    equal(blocked.read_reply(), Error("WRONGTYPE"))
    for node in (deployment.front, leader):
        stats = dict(field.split("=") for field in info(node)["cmdstat_blmove"].split(","))
        equal((stats["calls"], stats["failed_calls"]), ("1", "1"))
        equal(info(node)["errorstat_WRONGTYPE"], "count=1")
    blocked = deployment.block("BLMOVE next moved LEFT LEFT 0")
    deployment.configure("maxmemory", 1)
    expect(client, ("RENAME q next", "OK"))
    equal(blocked.read_reply(), OOM)
    expect(client, ("LRANGE next 0 -1", [b"job"]))


def http_put(balancer, value):
    connection = http.client.HTTPConnection("127.0.0.1", balancer.port + 100, timeout=60)
    with contextlib.closing(connection):
        connection.request("PUT", "/v1/kv/k", value)
        return connection.getresponse().status


@scenario(only_marline=True, seconds=240, counts_writes=True)
def write_of_a_client_that_the_balancer_has_given_up_does_not_arrive_late():
    with balanced_cluster() as (cluster, balancer):
        relayed = [(opening, b"SET k old\n") for opening in (b"HELLO LINE\nCLIENT REPLY ON\n", b"CLIENT REPLY ON\n")]
        for opening, write in (*relayed, (b"SET k 0\n", b"SET k old\nQUIT\n"), (None, None)):
            cluster.wait_until_ready()
            eventually(cluster.has_preferred_leaders, "the leadership has not returned", 30)
            leader = cluster.busiest_leader()
            eventually(lambda leader=leader: gets_clients(balancer, leader), "the balancer does not use the leader")
            with balancer.connect() as client:
                if opening:
                    client.send(opening)
                    for _ in opening.splitlines():
                        client.read_line()
                else:
                    check(http_put(balancer, "first") < 300, "PUT has failed")
                leader.process.send_signal(signal.SIGSTOP)
                if opening:
                    client.send(write)
                    client.read_to_end()
                else:
                    check(http_put(balancer, "old") in (200, 204, 500), "PUT has an unexpected status")
            with balancer.connect() as client:
                expect(client, ("SET k new", "OK"))
                leader.process.send_signal(signal.SIGCONT)
                cluster.wait_until_equal()
                # This write follows those that the node had in its sockets.
                equal(leader.call("SET", "other", 1), "OK")
                expect(client, ("GET k", b"new"))


def gets_clients(balancer, node):
    """The balancer may know the slots of a leader before it knows that this is ready, and use a follower until then."""
    with balancer.connect() as client:
        return client.call("CLUSTER", "MYID") == node.call("CLUSTER", "MYID")
