"""The balancer sends the simple commands of busy clients to the leaders of their keys, on shared connections."""

import contextlib
import itertools
import pathlib
import re
import threading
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


def shared(cluster):
    lines = cluster.nodes[0].call("CLIENT", "LIST").decode().splitlines()
    return [line.split()[0].removeprefix("id=") for line in lines if " cmd=repl|share " in line]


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
        equal((len(connections(cluster, "app")), len(shared(cluster))), (1, 3))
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
def a_client_is_killed_by_its_own_connection_but_not_by_a_shared_one_or_by_itself(_server):
    with balanced() as (cluster, balancer):
        counter = Counter(balancer, "CLIENT SETNAME app")
        for number in range(3):
            counter.become_direct(cluster)
            eventually(lambda: counter.count() or len(shared(cluster)) == 3, "a connection is not opened again", 30)
            equal(cluster.nodes[0].call("CLIENT", "KILL", "ID", shared(cluster)[number]), 1)
            counter.count(3)
        equal(cluster.nodes[0].call("CLIENT", "KILL", "ID", *connections(cluster, "app")), 1)
        eventually(lambda: is_closed(counter.client), "the client is not killed")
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
def shared_connections_yield_to_the_limits_of_the_nodes(_server):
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
                eventually(lambda: counter.count() or not shared(cluster), f"{name} is ignored")
                counter.count(5)
                equal(shared(cluster), [], f"connections with {name}")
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
            return not shared(cluster)

        eventually(have_returned, "shared connections stay")
        before = metric(balancer, "direct_requests_total")
        for _ in range(5):
            check(have_returned(), "a shared connection was opened")
        equal(metric(balancer, "direct_requests_total"), before)
        denied = sum(int(info(it, "stats")["acl_access_denied_auth"]) for it in cluster.nodes)
        check(denied <= 1, f"{denied} logins were tried")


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


@scenario(**BALANCED)
def pipelined_reads_of_several_loops_are_not_forwarded_and_long_replies_keep_their_place(_server):
    with balanced(balancer=["--loops", 4]) as (cluster, balancer), contextlib.ExitStack() as stack:
        clients = [stack.enter_context(balancer.connect()) for _ in range(8)]
        for key in KEYS:
            equal(clients[0].call("SET", key, key), "OK")
        reads, values = [("GET", key) for key in KEYS * 10], [key.encode() for key in KEYS * 10]

        def are_direct():
            before = forwarded(cluster)
            for client in clients:
                equal(list(client.pipeline(reads)), values)
            return forwarded(cluster) == before

        eventually(are_direct, "reads are still forwarded", 30)
        equal(len(shared(cluster)), 4 * 3)
        eventually(lambda: metric(balancer, "clients") >= len(clients), "the metrics are those of one loop")
        equal(clients[1].call("SETRANGE", "long", 99_999, "x"), 100_000)
        for client in clients:
            replies = list(client.pipeline([*reads, ("GET", "long"), *reads]))
            equal(replies, [*values, bytes(99_999) + b"x", *values])


class Pipeliner(Counter):
    """A client that increments all keys twice in one pipeline."""

    def count(self, rounds=1):
        for _ in range(rounds):
            expected = [value for value in itertools.islice(self.values, 2) for _ in KEYS]
            equal(list(self.client.pipeline([("INCR", key) for key in KEYS * 2])), expected)

    def become_direct(self, cluster):
        self.count(64)
        super().become_direct(cluster)


@scenario(**BALANCED, counts_writes=True)
def pipelined_writes_are_not_forwarded_and_run_once_if_a_node_declines_them_or_is_killed(_server):
    with balanced() as (cluster, balancer):
        counter = Pipeliner(balancer)
        for node in cluster.nodes:
            counter.become_direct(cluster)
            with node.connect() as monitor:
                equal(monitor.call("MONITOR"), "OK")
                counter.count(3)
        equal(metric(balancer, "repeated_requests_total"), 0)
        for node in cluster.nodes:
            counter.become_direct(cluster)
            killer = threading.Timer(0.05, node.kill)
            killer.start()
            while killer.is_alive():
                counter.count()
            counter.count(3)
            node.start()
            eventually(node.is_ready, "the node is not ready", 30)


@scenario(**BALANCED, counts_writes=True)
def each_write_of_a_shared_pipeline_has_its_own_error(_server):
    with balanced() as (cluster, balancer):
        first = cluster.nodes[0]
        equal(first.call("ACL", "SETUSER", "app", "on", ">a-long-password", "~key:*", "+@all"), "OK")
        equal(first.call("RPUSH", "key:list", "x"), 1)
        counter = Pipeliner(balancer, "AUTH app a-long-password")
        for command, error in (
            (("SET", "secret", 1), "NOPERM"),
            (("INCR", "key:list"), "WRONGTYPE"),
            (("SET", "key:new", 1, "EX", 0), "invalid expire time"),
        ):
            counter.become_direct(cluster)
            increments, value = [("INCR", key) for key in KEYS], next(counter.values)
            replies = list(counter.client.pipeline([*increments[:5], command, *increments[5:]]))
            contains(replies.pop(5), error)
            equal(replies, [value] * len(KEYS))
        counter.become_direct(cluster)
        equal(first.call("CONFIG", "SET", "maxmemory", 1), "OK")
        replies = list(counter.client.pipeline([it for key in KEYS for it in (("INCR", key), ("DEL", key))]))
        equal([str(it).split()[0] for it in replies], ["OOM", "1"] * len(KEYS))


@scenario(**BALANCED)
def loops_share_their_scripts_and_end_together(_server):
    with balanced(balancer=["--loops", 3]) as (cluster, balancer), contextlib.ExitStack() as stack:
        check(len(list(pathlib.Path(f"/proc/{balancer.process.pid}/task").iterdir())) > 3, "a loop has no thread")
        clients = [stack.enter_context(balancer.connect()) for _ in range(3)]
        sha = clients[0].call("SCRIPT", "LOAD", "return redis.call('INCR', KEYS[1])")
        for node in cluster.nodes:
            node.kill()
            node.start()
            eventually(balancer.knows_leaders, "the balancer does not know the leaders", 30)
        equal([it.call("EVALSHA", sha, 1, "runs") for it in clients], [1, 2, 3])
        balancer.process.terminate()
        equal(balancer.process.wait(10), 0)
        check(all(is_closed(it) for it in clients), "a client is still connected")


@scenario(**BALANCED)
def the_slow_log_and_a_monitor_show_the_client_of_a_shared_command(_server):
    with balanced() as (cluster, balancer):
        counter = Counter(balancer, "CLIENT SETNAME app")
        counter.become_direct(cluster)
        for node in cluster.nodes:
            equal(node.call("CONFIG", "SET", "slowlog-log-slower-than", 0), "OK")
        counter.become_direct(cluster)
        entries = [it for node in cluster.nodes for it in node.call("SLOWLOG", "GET", 10) if it[3][0] == b"INCR"]
        equal({it[5] for it in entries}, {b"app"})
        with cluster.leader_of(cluster.shard_of(KEYS[0])).connect() as monitor:
            equal(monitor.call("MONITOR"), "OK")
            counter.count()
            eventually(lambda: f'"INCR" "{KEYS[0]}"' in monitor.read_reply(), "the command is not shown", 10, 0)


@scenario(**BALANCED)
def a_balancer_shares_its_connection_to_a_standalone_node_and_causes_no_errors_there(server):
    with Balancer([server]) as balancer:
        counter = Counter(balancer)
        eventually(lambda: counter.count() or metric(balancer, "direct_requests_total"), "no command is shared")
        before = info(server, "errorstats")
        time.sleep(1)
        equal(info(server, "errorstats"), before)


@scenario(**BALANCED)
def a_restricted_user_gets_only_its_own_keys_and_commands_on_a_shared_connection(_server):
    with balanced() as (cluster, balancer):
        first = cluster.nodes[0]
        equal(first.call("SET", "secret", "text"), "OK")
        equal(first.call("ACL", "SETUSER", "app", "on", ">a-long-password", "~key:*", "+incr", "+get"), "OK")
        counter = Counter(balancer, "AUTH app a-long-password")
        for denied in (("GET", "secret"), ("DEL", KEYS[0]), ("STRLEN", KEYS[0])):
            counter.become_direct(cluster)
            contains(counter.client.call(*denied), "NOPERM")
        counter.become_direct(cluster)
        equal(first.call("ACL", "SETUSER", "app", "-incr"), "OK")
        for key in KEYS:
            contains(counter.client.call("INCR", key), "NOPERM")
