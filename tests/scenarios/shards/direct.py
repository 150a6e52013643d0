"""The balancer sends the single commands of busy clients to the leaders of their keys."""

import contextlib
import itertools
import re
import time

from support.balancer import Balancer
from support.cluster import Cluster
from support.deployment import expect, info
from support.harness import check, contains, equal, scenario
from support.server import eventually

KEYS = [f"key:{number}" for number in range(30)]
BALANCED = {"only_marline": True, "loopback": "the metrics of the balancer are read without TLS"}


@contextlib.contextmanager
def balanced(*options, balancer=()):
    with Cluster(options, shards=6) as cluster, Balancer(cluster.nodes, balancer) as entrance:
        eventually(entrance.knows_leaders, "the balancer does not know the leaders")
        yield cluster, entrance


def metric(balancer, name):
    return int(re.search(rf"^marline_balancer_{name} (\d+)", balancer.get("/metrics")[1], re.MULTILINE)[1])


def forwarded(cluster):
    return sum(int(info(it, "stats")["marline_forwarded_commands"]) for it in cluster.running())


class Counter:
    """A client that increments all keys, one after the other."""

    def __init__(self, balancer, *commands):
        self.client, self.values = balancer.connect(), itertools.count(1)
        expect(self.client, *[(it, "OK") for it in commands])

    def count(self, rounds=1):
        for value in itertools.islice(self.values, rounds):
            equal([self.client.call("INCR", key) for key in KEYS], [value] * len(KEYS))

    def become_direct(self, cluster):
        def is_direct():
            before = forwarded(cluster)
            self.count()
            return forwarded(cluster) == before

        eventually(is_direct, "commands are still forwarded", 30)


def connections(cluster, name):
    lines = cluster.nodes[0].call("CLIENT", "LIST").decode().splitlines()
    return [line.split()[0].removeprefix("id=") for line in lines if f" name={name} " in line]


def is_closed(client):
    try:
        client.call("PING")
    except ConnectionError:
        return True
    return False


@scenario(**BALANCED, counts_writes=True)
def single_commands_are_not_forwarded_and_keep_the_settings_of_their_client(_server):
    with balanced() as (cluster, balancer):
        equal(cluster.nodes[0].call("ACL", "SETUSER", "reader", "on", ">secret", "~*", "+@read"), "OK")
        counter = Counter(balancer, "CLIENT SETNAME app", "SELECT 3")
        counter.become_direct(cluster)
        equal(len(connections(cluster, "app")), 3)
        check(metric(balancer, "direct_requests_total") > 0, "no request is counted")
        client, value = counter.client, next(counter.values)
        replies = list(client.pipeline([("MULTI",), *[("INCR", key) for key in KEYS], ("EXEC",)]))
        equal(replies[-1], [value] * len(KEYS))
        counter.count()
        expect(client, ("SELECT 4", "OK"))
        counter.values = itertools.count(1)
        counter.become_direct(cluster)
        expect(client, ("AUTH reader secret", "OK"))
        for key in KEYS * 5:
            contains(client.call("INCR", key), "NOPERM")
        client.reset()
        eventually(lambda: not connections(cluster, "app"), "connections of a client that has left stay")
        equal(metric(balancer, "repeated_requests_total"), 0)


@scenario(**BALANCED)
def a_client_is_killed_by_each_of_its_connections_but_not_by_itself(_server):
    with balanced() as (cluster, balancer):
        for number in range(3):
            counter = Counter(balancer, f"CLIENT SETNAME app{number}", f"SELECT {number}")
            counter.become_direct(cluster)
            equal(cluster.nodes[0].call("CLIENT", "KILL", "ID", connections(cluster, f"app{number}")[number]), 1)
            eventually(lambda client=counter.client: is_closed(client), "the client is not killed")
            eventually(lambda name=f"app{number}": not connections(cluster, name), "its connections stay")
        counter = Counter(balancer, "SELECT 5")
        counter.become_direct(cluster)
        counter.client.call("CLIENT", "KILL", "TYPE", "normal")
        counter.count(3)


@scenario(**BALANCED, counts_writes=True)
def a_client_that_connected_before_a_password_was_required_keeps_working(_server):
    with balanced() as (cluster, balancer):
        counter, admin = Counter(balancer), cluster.nodes[0].connect()
        counter.count()
        equal(admin.call("ACL", "SETUSER", "default", ">a-long-password"), "OK")
        counter.count(60)


@scenario(**BALANCED, counts_writes=True)
def direct_connections_yield_to_the_limits_of_the_nodes(_server):
    with balanced() as (cluster, balancer):
        counter = Counter(balancer, "CLIENT SETNAME app")
        for name, limited, former in (
            ("maxclients", 12, 10_000),
            ("timeout", 59, 0),
            ("maxclients-per-address", 100, 0),
        ):
            counter.become_direct(cluster)
            for node in cluster.nodes:
                equal(node.call("CONFIG", "SET", name, limited), "OK")
            with contextlib.ExitStack() as stack:
                for node in cluster.nodes * 5:
                    equal(stack.enter_context(node.connect()).call("PING"), "PONG")
                eventually(lambda: counter.count() or len(connections(cluster, "app")) == 1, f"{name} is ignored")
                counter.count(5)
                equal(len(connections(cluster, "app")), 1, f"connections with {name}")
            for node in cluster.nodes:
                equal(node.call("CONFIG", "SET", name, former), "OK")


@scenario(**BALANCED)
def a_client_keeps_one_connection_with_the_option_or_with_client_ack_leader(_server):
    for options, commands in ((["--one-connection"], []), ([], ["CLIENT ACK LEADER"])):
        with balanced(balancer=options) as (_, balancer):
            Counter(balancer, *commands).count(20)
            equal(metric(balancer, "direct_requests_total"), 0)


@scenario(**BALANCED)
def the_first_wait_of_a_client_covers_a_write_that_has_taken_another_connection(_server):
    with Cluster(places=[("127.0.0.1", ())] * 4, shards=8) as cluster:
        lost = cluster.nodes[3]
        degraded = set(lost.shards())
        lost.kill()
        eventually(lambda: all(it.is_ready(unreachable=1) for it in cluster.running()), "a shard has no leader", 30)
        whole = next(key for key in KEYS if cluster.shard_of(key) not in degraded)
        with Balancer(cluster.running()) as balancer:
            by_leader = {cluster.leader_of(cluster.shard_of(it)): it for it in KEYS if cluster.shard_of(it) in degraded}
            for database, key in enumerate(by_leader.values()):
                counter = Counter(balancer, f"SELECT {database}")
                counter.become_direct(cluster)
                equal(list(counter.client.pipeline([("SET", whole, 1)] * 2)), ["OK"] * 2)
                expect(counter.client, (f"SET {key} 1", "OK"), ("WAIT 2 200", 1))


@scenario(**BALANCED, counts_writes=True)
def clients_with_a_removed_password_return_to_one_connection_after_one_failed_login(_server):
    with balanced() as (cluster, balancer):
        first = cluster.nodes[0]
        equal(first.call("ACL", "SETUSER", "app", "on", ">former-password", "~*", "+@all"), "OK")
        login = "AUTH app former-password"
        counters = [Counter(balancer, login, "CLIENT SETNAME app", f"SELECT {it}") for it in range(3)]
        for counter in counters:
            counter.become_direct(cluster)
        equal(first.call("ACL", "SETUSER", "app", "resetpass", ">current-password"), "OK")

        def have_returned():
            for counter in counters:
                counter.count(2)
            return len(connections(cluster, "app")) == len(counters)

        eventually(have_returned, "direct connections stay")
        before = metric(balancer, "direct_requests_total")
        for _ in range(5):
            check(have_returned(), "a direct connection was opened")
        check(metric(balancer, "direct_requests_total") <= before + 1, "several logins were tried")


@scenario(**BALANCED, counts_writes=True)
def a_client_that_reads_late_keeps_its_connection_after_a_failed_request(_server):
    """The node lets the MSET wait until the balancer has the error, which is behind many unread replies."""
    with balanced() as (cluster, balancer), balancer.connect() as client, cluster.nodes[0].connect() as subscriber:
        value = b"v" * (1 << 20)
        equal(subscriber.call("SUBSCRIBE", "news"), [b"subscribe", b"news", 1])
        equal(client.call("SET", "long", value), "OK")
        commands = [("GET", "long")] * 3 + [("EVALSHA", "0" * 40, 1, "a"), ("MSET", "a", 1, "b", 1)]
        replies = client.pipeline([*commands, *[("SET", "long", value)] * 20, ("PUBLISH", "news", "text")])
        time.sleep(5)
        replies = list(replies)
        contains(replies.pop(3), "NOSCRIPT")
        equal(replies, [value] * 3 + ["OK"] * 21 + [1])
        equal(metric(balancer, "repeated_requests_total"), 0)
