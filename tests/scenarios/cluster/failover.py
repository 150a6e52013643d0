"""A failover is a pause: clients of a surviving node and of the balancer get no error, and everything runs once."""

import concurrent.futures
import contextlib
import itertools
import signal
import socket
import threading
import time

from support.balancer import Balancer, balanced_cluster, has_sessions
from support.cluster import Cluster
from support.deployment import Deployment, Error, expect, has_reply, info
from support.harness import check, check_time, contains, equal, scenario
from support.named_hosts import current_hosts
from support.resp import ErrorReply, Push, encode
from support.server import Server, eventually

TAGS = itertools.count()
LONG = b"x" * 300_000
SLOW_DISKS = ("--slow-disk-time", 1000)
SCRIPT = "redis.call('PUBLISH', KEYS[1], 'x') return redis.call('INCR', KEYS[1])"


def count(client, key, number):
    equal(client.call("INCR", key), number)


def pipeline_with_reads(client, key, number):
    """A repeated read or a write without an effect must not see the writes after it."""
    commands = [("STRLEN", key), ("SETNX", key + "!", "a"), ("DEL", key + "!"), ("SETNX", key + "!", "b")]
    replies = list(client.pipeline([*commands, ("APPEND", key, "x"), ("STRLEN", key)]))
    equal(replies, [number - 1, int(number == 1), 1, 1, number, number])


def transaction_with_a_long_reply(client, key, number):
    if number == 1:
        client.call("SET", key + "!", LONG)
    replies = list(client.pipeline([("MULTI",), ("INCR", key), ("GETEX", key + "!", "PERSIST"), ("EXEC",)]))
    check(replies[-1] == [number, LONG], f"reply {number}: {str(replies)[:200]}")


def typed_transaction(client, key, number):
    expect(client, ("MULTI", "OK"), (f"INCR {key}", "QUEUED"), (f"GET {key}", "QUEUED"))
    equal(client.call("EXEC"), [number, b"%d" % number])


def watched_transaction(client, key, number):
    """EXEC may return nil, and has had no effect then."""
    while True:
        expect(client, (f"WATCH {key}", "OK"), (f"STRLEN {key}", number - 1))
        replies = list(client.pipeline([("MULTI",), ("APPEND", key, "x"), ("EXEC",)]))
        if replies[-1] is not None:
            return equal(replies[-1], [number])


def script(client, key, number):
    equal(client.call("EVAL", SCRIPT, 1, key), number)
    equal(client.call("EVAL_RO", "return redis.call('GET', KEYS[1])", 1, key), b"%d" % number)


def produce(client, key, number):
    check(client.call("RPUSH", key + "list", number) > 0, "RPUSH")
    equal(client.call("XADD", key + "stream", f"{number}-0", "a", "b"), b"%d-0" % number)
    time.sleep(0.01)


def pop(client, key, number):
    name = key.replace("pop", "produce") + "list"
    equal(client.call("BLPOP", name, 0), [name.encode(), b"%d" % number])


def read_group(client, key, number):
    name = key.replace("read_group", "produce") + "stream"
    if number == 1:
        equal(client.call("XGROUP", "CREATE", name, "g", 0, "MKSTREAM"), "OK")
    reply = client.call("XREADGROUP", "GROUP", "g", "c", "COUNT", 1, "BLOCK", 0, "STREAMS", name, ">")
    equal(reply, [[name.encode(), [[b"%d-0" % number, [b"a", b"b"]]]]])


KINDS = (count, pipeline_with_reads, transaction_with_a_long_reply, typed_transaction, watched_transaction, script)
KINDS += (produce, pop, read_group)


class Load:
    """A client of every kind for each server. Each checks its replies, and ends at its first failure."""

    def __init__(self, servers):
        self.counts, self.failures, self.longest, self.is_running = {}, [], 0, True
        self.clients = [
            (kind, f"{{{tag}}}{kind.__name__}", server.connect(60))
            for server, tag in zip(servers, TAGS, strict=False)
            for kind in KINDS
        ]
        self.threads = [threading.Thread(target=self.run, args=client, daemon=True) for client in self.clients]

    def run(self, kind, key, client):
        try:
            while self.is_running:
                begun = time.monotonic()
                kind(client, key, self.counts.get(key, 0) + 1)
                self.counts[key] = self.counts.get(key, 0) + 1
                self.longest = max(self.longest, time.monotonic() - begun)
        except (AssertionError, OSError, TypeError) as error:
            if self.is_running:
                self.failures.append(f"{key}: {error!r}")

    def wait_for_progress(self):
        before = dict(self.counts)

        def has_progressed():
            equal(self.failures, [], "failures")
            return all(self.counts.get(key, 0) > before.get(key, 0) + 2 for _, key, _ in self.clients)

        eventually(has_progressed, "a client makes no progress", 30)

    def __enter__(self):
        for thread in self.threads:
            thread.start()
        return self

    def __exit__(self, *_):
        self.is_running = False
        for _, _, client in self.clients:
            with contextlib.suppress(OSError):
                client.socket.shutdown(socket.SHUT_RDWR)
        for thread, (_, _, client) in zip(self.threads, self.clients, strict=True):
            thread.join()
            client.close()


@contextlib.contextmanager
def standstill(node):
    node.process.send_signal(signal.SIGSTOP)
    try:
        yield
    finally:
        node.process.send_signal(signal.SIGCONT)


def fail_leader(cluster, balancer, fault, network=None):
    """Runs all kinds of clients through one fault. Returns the longest time of a request."""
    leader = cluster.busiest_leader()
    survivor = next(node for node in cluster.nodes if node is not leader)
    with Load([survivor, balancer]) as load:
        load.wait_for_progress()
        if fault == "stop":
            with standstill(leader):
                load.wait_for_progress()
        elif fault == "partition":
            network.isolate(leader.number)
            load.wait_for_progress()
            network.heal()
        else:
            leader.kill() if fault == "kill" else leader.terminate()
            load.wait_for_progress()
            leader.start()
        # What the former leader still has must have no effect.
        load.wait_for_progress()
        load.wait_for_progress()
    cluster.wait_until_caught_up()
    return load.longest


@scenario(only_marline=True, seconds=1200, counts_writes=True, alone=True)
def clients_of_every_kind_notice_only_a_pause(request):
    """The leader is killed, stopped and restarted: once each for every 25 of --cycles."""
    with balanced_cluster() as (cluster, balancer):
        faults = ["kill", "stop", "restart"] * max(1, request.config.option.cycles // 25)
        pauses = [(fault, round(fail_leader(cluster, balancer, fault), 2)) for fault in faults]
        cluster.wait_until_equal()
        return f"longest pauses in seconds: {pauses}"


@scenario(only_marline=True, seconds=240, counts_writes=True)
def a_leader_that_stops_without_a_successor_causes_only_a_pause(_server):
    """Followers whose disks were slow recently are not given the leadership."""
    with Deployment(is_cluster=True, options=SLOW_DISKS) as deployment:
        eventually(lambda: all(map(has_sessions, deployment.nodes)), "the nodes have no sessions")
        for slow_ms in (1800, 20):
            for node, disk in zip(deployment.nodes, deployment.disks, strict=True):
                disk.ignore_syncs, disk.slow_sync_ms = 0, 50 if node is deployment.leader else slow_ms
            equal(deployment.front.call("SET", "k", slow_ms), "OK")
        with Load([deployment.front]) as load:
            load.wait_for_progress()
            deployment.leader.terminate()
            load.wait_for_progress()


@scenario(only_marline=True, seconds=120, alone=True)
def leaders_do_not_return_to_a_disk_that_was_slow_while_the_cluster_formed(_server):
    """The other nodes hear of it before they have a map."""
    deployment = Deployment(is_cluster=True, options=SLOW_DISKS, shards=3)
    with contextlib.ExitStack() as cleanup:
        cleanup.push(deployment)
        deployment.delay_syncs(1200)
        for node in deployment.nodes:
            node.launch()
        eventually(lambda: any("bootstrapped" in it.log_text() for it in deployment.nodes), "no first node", 60)
        others = [it for it in deployment.nodes if "bootstrapped" not in it.log_text()]
        for node, disk in zip(deployment.nodes, deployment.disks, strict=True):
            if node in others:
                disk.ignore_syncs, disk.slow_sync_ms = 3, 0
        eventually(lambda: all("this is node" in it.log_text() for it in others), "no cluster", 60)
        deployment.delay_syncs(0)
        deployment.cluster.wait_until_ready()
        time.sleep(3)
        returns = sum(it.log_text().count("transferring the leadership") for it in others)
        check(returns <= 3, f"the leadership has returned {returns} times")


@scenario(only_marline=True, seconds=120, alone=True)
def a_slow_disk_loses_the_leadership_only_after_its_limit(_server):
    with Deployment(is_cluster=True) as deployment:
        leader, terms = deployment.leader, deployment.terms()
        disk = deployment.disks[deployment.nodes.index(leader)]
        disk.ignore_syncs, disk.slow_sync_ms = 0, 1500
        equal(leader.call("SET", "k", "first"), "OK")
        equal(leader.call("SET", "k", "second"), "OK")
        equal(deployment.terms(), terms, "terms without a limit")
        equal(leader.call("CONFIG", "SET", "slow-disk-time", 300), "OK")

        def has_moved():
            equal(leader.call("SET", "k", "later"), "OK")
            return deployment.cluster.busiest_leader() is not leader

        eventually(has_moved, "the slow node still leads", 60)


@scenario(only_marline=True, seconds=1200, counts_writes=True)
def clients_of_every_kind_notice_a_partition_as_a_pause(request):
    """The leader is cut off from the other nodes, but not from the balancer: once for every 25 of --cycles."""
    count = max(1, request.config.option.cycles // 25)
    network = current_hosts().network
    with balanced_cluster() as (cluster, balancer):
        pauses = [round(fail_leader(cluster, balancer, "partition", network), 2) for _ in range(count)]
        cluster.wait_until_equal()
    return f"longest pauses in seconds: {pauses}"


@scenario(only_marline=True, seconds=1200, counts_writes=True, alone=True)
def clients_of_every_kind_notice_a_rolling_restart_as_a_short_pause(request):
    """All nodes are restarted behind the balancer: once for every 100 of --cycles.

    If other tests starve the nodes so that none answers for ten seconds, the balancer closes clients, as it should.
    """
    with balanced_cluster() as (cluster, balancer), Load([balancer]) as load:
        for node in cluster.nodes * max(1, request.config.option.cycles // 100):
            load.wait_for_progress()
            node.terminate()
            node.start()
            cluster.wait_until_ready()
        load.wait_for_progress()
    check_time(load.longest <= 0.3, f"a pause of {load.longest:.2f} s")
    return f"longest pause: {load.longest:.2f} s"


@scenario(only_marline=True, counts_writes=True)
def xread_from_the_last_entry_misses_nothing_in_a_failover(_server):
    with balanced_cluster() as (cluster, balancer):
        leader = cluster.busiest_leader()
        others = [node for node in cluster.nodes if node is not leader]
        readers = [others[0].connect(), others[1].connect(), balancer.connect()]
        leader.call("XADD", "s", "1-0", "a", "b")
        for reader in readers:
            reader.send(encode(["XREAD", "BLOCK", 0, "STREAMS", "s", "$"]))
        eventually(lambda: int(info(leader)["marline_sessions"]) == 3, "the readers do not wait")
        leader.call("SET", "committed", 1)
        with standstill(balancer), standstill(leader):
            equal(others[0].call("XADD", "s", "2-0", "a", "b"), b"2-0")
        for reader in readers:
            equal(reader.read_reply(), [[b"s", [[b"2-0", [b"a", b"b"]]]]])


@scenario(only_marline=True, quick=True, counts_writes=True)
def a_repeated_request_gets_its_first_reply_after_snapshots_and_restarts(deployment):
    """Only its own user gets it. After its acknowledgement it is still not executed again."""
    front = deployment.connect()
    eventually(lambda: has_sessions(deployment.front), "the node has no sessions")
    transaction = (("MULTI", "OK"), ("INCR b", "QUEUED"))
    expect(front, ("REPL ONCE 1 5:1 INCR a", 1), *transaction, ("REPL ONCE 1 77 EXEC", [1]))
    for node in deployment.nodes:
        eventually(lambda node=node: info(node)["marline_sessions"] == "2", "a replica lacks the sessions")
        equal(node.call("SAVE"), "OK")
    deployment.restart()
    front = deployment.connect()
    eventually(lambda: has_sessions(deployment.front), "the node has no sessions")
    expect(front, ("REPL ONCE 2 5:1 INCR a", 1), *transaction, ("REPL ONCE 2 77 EXEC", [1]))
    expect(front, ("REPL ONCE 2 5:2 INCR a", 2), ("ACL SETUSER u on >p ~* +@all", "OK"))
    expect(deployment.connect(), ("AUTH u p", "OK"), ("REPL ONCE 2 5:1 INCR a", Error("UNKNOWN")))
    for node in deployment.nodes:
        equal(node.call("REPL", "ACK", 5, b"\x01\x02"), 1)
    expect(front, ("REPL ONCE 1 5:1 INCR a", Error("UNKNOWN")), ("MGET a b", [b"2", b"1"]))


@scenario(only_marline=True, quick=True, counts_writes=True)
def a_late_first_attempt_neither_takes_nor_returns_an_element(deployment):
    """The first attempts come from a node that has stood still, after the balancer has repeated them elsewhere."""
    eventually(lambda: has_sessions(deployment.front), "the node has no sessions")
    repeated, late, other = deployment.connect(deployment.leader), deployment.connect(), deployment.connect()
    for attempt, client, blocked in ((2, repeated, 1), (1, late, 2)):
        client.send(b"REPL ONCE %d 5:1 BLPOP q 0\r\n" % attempt)
        eventually(
            lambda blocked=blocked: sum(int(info(node)["blocked_clients"]) for node in deployment.nodes) == blocked,
            "an attempt does not wait",
        )
    equal(other.call("RPUSH", "q", "a", "b"), 2)
    equal([repeated.read_reply(), late.read_reply()], [[b"q", b"a"]] * 2)
    late.send(b"REPL ONCE 1 5:1 BLPOP q 0\r\n")
    late.close()
    expect(repeated, ("REPL ONCE 2 5:2 SETNX q x", 0), ("LRANGE q 0 -1", [b"b"]), ("DEL q", 1))
    expect(other, ("REPL ONCE 1 5:2 SETNX q x", 0), ("EXISTS q", 0))


@scenario(only_marline=True, counts_writes=True)
def an_attempt_whose_connection_ends_does_not_decide_for_the_next_one(deployment):
    """The balancer leaves a node that stops just after it has sent the command."""
    eventually(lambda: has_sessions(deployment.front), "the node has no sessions")
    first = deployment.connect()
    with standstill(deployment.front):
        first.send(b"REPL ONCE 1 5:1 BLPOP q 0\r\n")
        first.shutdown_write()
    first.read_to_end()
    expect(deployment.connect(deployment.leader), ("RPUSH q x", 1), ("REPL ONCE 2 5:1 BLPOP q 0", [b"q", b"x"]))


@scenario(only_marline=True, quick=True)
def acknowledged_replies_are_freed_on_all_replicas(_server):
    with balanced_cluster() as (cluster, balancer):
        follower = next(node for node in cluster.nodes if node is not cluster.busiest_leader())
        follower.call("SET", "long", LONG)
        for client in (follower.connect(), balancer.connect()):
            for _ in range(20):
                equal(len(client.call("GETEX", "long", "PERSIST")), len(LONG))
        for node in cluster.nodes:
            eventually(lambda node=node: int(info(node)["marline_session_bytes"]) < len(LONG), "replies are kept")


def cache_key(client):
    """Reads a key after the messages with which a node begins to track."""
    while has_reply(client, 0.5):
        client.read_reply()
    reply = client.call("GET", "c")
    while isinstance(reply, Push):
        reply = client.read_reply()


@scenario(only_marline=True)
def the_balancer_restores_the_state_of_a_client_on_the_next_node(_server):
    with balanced_cluster() as (cluster, balancer):
        leader = cluster.busiest_leader()
        survivor = next(node for node in cluster.nodes if node is not leader)
        leader.call("ACL", "SETUSER", "u", "on", ">p", "~*", "&*", "+@all")
        eventually(lambda: all(b"u" in node.call("ACL", "USERS") for node in cluster.nodes), "a node lacks the user")
        writer, greeter, listener, pushed, cache = (balancer.connect() for _ in range(5))
        expect(writer, ("AUTH u p", "OK"), ("SELECT 1", "OK"), ("AUTH u p", "OK"), ("CLIENT SETNAME w", "OK"))
        expect(writer, ("MULTI", "OK"), ("SELECT 2", "QUEUED"), ("DISCARD", "OK"), ("WATCH k", "OK"))
        greeter.call("HELLO", 2, "AUTH", "u", "p")
        for client in (greeter, pushed, cache):
            client.call("HELLO", 3)
        equal(listener.call("SUBSCRIBE", "a"), [b"subscribe", b"a", 1])
        equal(pushed.call("PSUBSCRIBE", "a*"), [b"psubscribe", b"a*", 1])
        equal(cache.call("CLIENT", "TRACKING", "ON"), "OK")
        cache_key(cache)
        leader.kill()
        expect(writer, ("MULTI", "OK"), ("SET k w", "QUEUED"), ("EXEC", None), ("SET k v", "OK"))
        expect(writer, ("CLIENT GETNAME", b"w"))
        expect(survivor.connect(), ("GET k", None), ("SELECT 1", "OK"), ("GET k", b"v"))
        equal(greeter.call("ACL", "WHOAMI"), b"u")
        equal([listener.read_to_end(), pushed.read_to_end()], [b"", b""], "subscribers with a gap")
        equal([cache.read_reply(), cache.read_reply()], [[b"invalidate", None]] * 2)
        cache_key(cache)
        survivor.call("SET", "c", 1)
        equal(cache.read_reply()[0], b"invalidate")


@scenario(only_marline=True)
def a_node_without_a_quorum_releases_its_waiting_clients_and_caches(_server):
    with Cluster() as cluster:
        node = next(node for node in cluster.nodes if node is not cluster.busiest_leader())
        others = [other for other in cluster.nodes if other is not node]
        blocked, subscriber, cache, stale = (node.connect() for _ in range(4))
        subscriber.call("SUBSCRIBE", "a")
        cache.call("HELLO", 3)
        expect(cache, ("CLIENT TRACKING ON", "OK"))
        expect(stale, ("SET k v", "OK"), ("READONLY", "OK"))
        eventually(lambda: stale.call("GET", "k") == b"v", "the replica lacks the key")
        blocked.send(b"BLPOP q 0\r\n")
        eventually(lambda: info(node)["blocked_clients"] == "1", "the client does not wait")
        cache_key(cache)
        with standstill(others[0]), standstill(others[1]):
            equal(cache.read_reply(), [b"invalidate", None])
            equal([blocked.read_to_end(), subscriber.read_to_end()], [b"", b""])
            equal(info(node)["marline_ready"], "0")
            equal(stale.call("GET", "k"), b"v")


@scenario(only_marline=True)
def readonly_on_a_restarted_replica_returns_what_was_written_meanwhile(_server):
    with Cluster() as cluster:
        leader = cluster.busiest_leader()
        node = next(node for node in cluster.nodes if node is not leader)
        node.kill()
        with leader.connect() as client:
            list(client.pipeline([("SET", f"k{number}", LONG) for number in range(100)]))
        node.launch()

        def first_answer():
            with contextlib.suppress(OSError), node.connect() as client:
                reply = list(client.pipeline([("READONLY",), ("EXISTS", "k99")]))[-1]
                if not isinstance(reply, ErrorReply):
                    equal(reply, 1)
                    return True
            return False

        eventually(first_answer, "the node does not answer", 30, interval=0.001)


@scenario(only_marline=True, counts_writes=True)
def the_restart_of_a_standalone_node_behind_the_balancer_is_a_pause(_server):
    """Its clients get neither LOADING nor the error of a node that stops."""
    with Server(data="data") as node, Balancer([node]) as balancer:
        eventually(lambda: "cmdstat_repl|ack" in info(node), "the balancer has not asked for sessions")
        with Load([balancer]) as load:
            for stop in (node.terminate, node.kill):
                load.wait_for_progress()
                stop()
                node.start()
            load.wait_for_progress()
        contains(balancer.get("/metrics")[1], "marline_balancer_repeated")


@scenario(only_marline=True, alone=True)
def a_read_over_http_gets_status_503_after_two_processes_have_ended_with_it(_server):
    with Server(data="data") as node, Balancer([node]) as balancer, concurrent.futures.ThreadPoolExecutor() as pool:
        equal(node.call("CLIENT", "PAUSE", 60_000), "OK")
        response = pool.submit(balancer.get, "/v1/kv/a")
        for _ in range(2):
            # With NODES, INFO is not paused.
            eventually(lambda: b"blocked_clients:1" in node.call("INFO", "CLIENTS", "NODES"), "the read does not wait")
            # The balancer asks for the id of the process four times a second.
            time.sleep(1)
            with standstill(balancer):
                node.kill()
                node.start()
                equal(node.call("CLIENT", "PAUSE", 60_000), "OK")
        status, text = response.result()
        equal(status, 503)
        contains(text, "not executed")
