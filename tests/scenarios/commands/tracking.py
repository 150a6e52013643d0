"""Client-side caching: CLIENT TRACKING, and that no client keeps a value that has changed."""

import contextlib
import random
import select
import threading
import time

import redis
from redis.cache import CacheConfig

from support.balancer import Balancer
from support.cluster import Cluster
from support.harness import check, contains, equal, scenario
from support.resp import ErrorReply, Incomplete, Push, encode, parse
from support.server import eventually, is_redis, wait_while

# Silence this long shows that there is no further message.
SILENCE_SECONDS = 0.15


@contextlib.contextmanager
def tracking(server, *options):
    """A connection with RESP3 and CLIENT TRACKING."""
    with server.connect() as client:
        client.call("HELLO", 3)
        equal(client.call("CLIENT", "TRACKING", "ON", *options), "OK")
        yield client


def read_messages(client, seconds=SILENCE_SECONDS):
    """What a client gets without a request, until it is silent."""
    messages = []
    while client.buffer or select.select([client.socket], [], [], seconds)[0]:
        messages.append(client.read_reply())
    return messages


def expect_messages(client, expected, what="messages"):
    """Waits for these messages, however long they take; no other one may follow."""
    equal([client.read_reply() for _ in expected] + read_messages(client, 0.05), expected, what)


def messages_before_ping(client):
    """The messages about all writes that a single node has acknowledged."""
    client.send(encode(["PING"]))
    return list(iter(client.read_reply, "PONG"))


def invalidated(*keys):
    return Push([b"invalidate", [key.encode() for key in keys]])


ALL = Push([b"invalidate", None])


def error(client, *command):
    reply = client.call(*command)
    check(isinstance(reply, ErrorReply), f"{command}: {reply}")
    return str(reply)


def info(client, *names):
    lines = dict(line.split(":", 1) for line in client.call("INFO").decode().splitlines() if ":" in line)
    return [int(lines[f"tracking_{name}"]) for name in names]


@scenario(quick=True)
def a_client_hears_once_that_a_key_has_changed(server):
    """Whatever changes it, also its own commands, in every database."""
    with tracking(server) as client, server.connect() as other:
        text, elements = ["SET", "k", 1, "EX", 100], ["RPUSH", "k", "b", "a"]
        for value, change in (
                (text, ["SET", "k", 1]), (text, ["INCR", "k"]), (text, ["EXPIRE", "k", 50]), (text, ["PERSIST", "k"]),
                (text, ["RENAME", "k", "new"]), (text, ["COPY", "new", "k", "REPLACE"]), (text, ["DEL", "k"]),
                (text, ["EVAL", "return redis.call('SET', KEYS[1], 5)", 1, "k"]), (text, ["MOVE", "k", 3]),
                (elements, ["LPUSH", "k", "a"]), (elements, ["RPOPLPUSH", "k", "k"]), (elements, ["SORT", "k", "ALPHA", "STORE", "k"])):
            list(other.pipeline([["DEL", "k"], value]))
            client.call("EXISTS", "k")
            check(not isinstance(other.call(*change), ErrorReply), change)
            expect_messages(client, [invalidated("k")], change)
            other.call("DEL", "k")
            expect_messages(client, [], change)
        other.call("SET", "k", 1)
        equal([client.call("MGET", "a", "b"), client.call("SET", "b", 1)], [[None, None], "OK"])
        expect_messages(client, [invalidated("b")])
        other.call("SELECT", 3)
        other.call("SET", "a", 1)
        expect_messages(client, [invalidated("a")])
        equal([client.call("GET", "k"), other.call("SET", "k", 3)], [b"1", "OK"])
        expect_messages(client, [invalidated("k")], "no database has keys of its own")


@scenario(quick=True)
def expired_and_evicted_keys_and_flushed_databases_are_invalidated(server):
    with tracking(server) as client, server.connect() as other:
        other.call("SET", "k", 1, "PX", 3000)
        equal(client.call("GET", "k"), b"1")
        expect_messages(client, [invalidated("k")])
        for command in ("FLUSHDB", "FLUSHALL"):
            client.call("GET", "k")
            equal(other.call(command), "OK")
            expect_messages(client, [ALL])
            equal(client.call(command), "OK")
            expect_messages(client, [ALL])
        if not is_redis():
            # Redis forgets it, so that caches keep wrong values.
            equal(other.call("SWAPDB", 0, 1), "OK")
            expect_messages(client, [ALL])
        equal(info(other, "total_keys", "total_items"), [0, 0])
        other.call("SET", "k", "v" * 100)
        client.call("GET", "k")
        other.call("CONFIG", "SET", "maxmemory-policy", "allkeys-lru")
        other.call("CONFIG", "SET", "maxmemory", 1)
        other.call("GET", "k")
        other.call("SET", "more", 1)
        expect_messages(client, [invalidated("k")])
        other.call("CONFIG", "SET", "maxmemory", 0)


@scenario(quick=True)
def tracking_that_a_transaction_enables_covers_its_later_reads(server):
    with server.connect() as client, server.connect() as other:
        client.call("HELLO", 3)
        commands = [["MULTI"], ["GET", "before"], ["CLIENT", "TRACKING", "ON"], ["GET", "after"], ["EXEC"]]
        equal(list(client.pipeline(commands))[-1], [None, "OK", None])
        other.call("MSET", "before", 1, "after", 1)
        expect_messages(client, [invalidated("after")])


@scenario(quick=True)
def messages_follow_the_reply_of_a_transaction_or_script(server):
    with tracking(server) as client, server.connect() as other:
        equal(list(client.pipeline([["MULTI"], ["GET", "k"], ["SET", "k", 1], ["GET", "other"], ["EXEC"]]))[-1], [None, "OK", None])
        expect_messages(client, [invalidated("k")])
        equal([other.call("SET", "other", 1)], ["OK"])
        expect_messages(client, [invalidated("other")])
        # The keys that a script reads count, whether it declares them or not.
        for script, own, others in (("return redis.call('GET', KEYS[1])", [], [invalidated("k")]),
                                    ("return redis.call('SET', KEYS[1], 2)", [], []),
                                    ("redis.call('GET', KEYS[1]) return redis.call('SET', KEYS[1], 2)", [invalidated("k")], []),
                                    ("return redis.call('EXISTS', 'a')", [], [])):
            client.call("EVAL", script, 1, "k")
            expect_messages(client, own, script)
            other.call("SET", "k", 3)
            expect_messages(client, others, script)
        other.call("SET", "a", 3)
        expect_messages(client, [invalidated("a")])
        client.call("EVAL_RO", "return redis.call('GET', KEYS[1])", 1, "k")
        equal([other.call("SET", "k", 3)], ["OK"])
        expect_messages(client, [invalidated("k")])


@scenario(quick=True)
def clients_choose_keys_with_optin_and_optout(server):
    with tracking(server, "OPTIN") as client, server.connect() as other:
        def is_tracked(*commands):
            replies = list(client.pipeline(commands))
            check(not isinstance(replies[-1], ErrorReply), replies)
            other.call("SET", "k", 1)
            messages = messages_before_ping(client)
            check(messages in ([], [invalidated("k")]), messages)
            return bool(messages)

        get, yes, no = ["GET", "k"], ["CLIENT", "CACHING", "YES"], ["CLIENT", "CACHING", "NO"]
        equal([is_tracked(get), is_tracked(yes, get), is_tracked(get)], [False, True, False])
        equal([is_tracked(yes, ["PING"], get), is_tracked(yes, ["CLIENT", "ID"], get), is_tracked(yes, ["GET"], get)],
              [False, True, False])
        equal(is_tracked(yes, ["MULTI"], ["PING"], get, ["EXEC"]), True)
        equal([is_tracked(["MULTI"], yes, get, ["EXEC"]), is_tracked(["MULTI"], get, yes, ["EXEC"]), is_tracked(get)],
              [True, False, False])
        contains(error(client, *no), "CLIENT CACHING NO is only valid when tracking is enabled in OPTOUT mode.")
        equal([client.call("CLIENT", "TRACKING", "OFF"), client.call("CLIENT", "TRACKING", "ON", "OPTOUT")], ["OK", "OK"])
        equal([is_tracked(get), is_tracked(no, get), is_tracked(get)], [True, False, True])


@scenario(quick=True)
def with_bcast_a_client_hears_of_all_keys_with_its_prefixes(server):
    with tracking(server, "BCAST", "PREFIX", "b", "PREFIX", "a") as client, tracking(server, "BCAST") as all_keys, \
            server.connect() as other:
        other.call("MSET", "b2", 1, "b1", 1, "a", 1, "c", 1)
        expect_messages(client, [invalidated("a"), invalidated("b1", "b2")])
        expect_messages(all_keys, [invalidated("a", "b1", "b2", "c")])
        equal([client.call("SET", "b1", 1)], ["OK"])
        expect_messages(client, [invalidated("b1")])
        equal(info(other, "clients", "total_prefixes", "total_keys"), [2, 3, 0])
        flags, redirect, prefixes = client.call("CLIENT", "TRACKINGINFO")
        equal([flags, redirect, prefixes], [(b"flags", [b"on", b"bcast"]), (b"redirect", 0), (b"prefixes", [b"a", b"b"])])
        equal([client.call("CLIENT", "TRACKING", "OFF"), info(other, "clients", "total_prefixes")], ["OK", [1, 1]])


@scenario(quick=True)
def with_noloop_a_client_does_not_hear_of_its_own_changes(server):
    with tracking(server, "NOLOOP") as client, tracking(server, "NOLOOP", "BCAST") as broadcast, server.connect() as other:
        equal([client.call("GET", "k"), client.call("SET", "k", 1), read_messages(client)], [None, "OK", []])
        equal([client.call("GET", "k"), other.call("SET", "k", 2)], [b"1", "OK"])
        expect_messages(client, [invalidated("k")])
        expect_messages(broadcast, [invalidated("k"), invalidated("k")])
        equal([broadcast.call("SET", "k", 1), read_messages(broadcast)], ["OK", []])


@scenario(quick=True)
def messages_can_be_redirected_to_a_subscriber(server):
    """For RESP2; if that client is gone, one with RESP3 is informed."""
    def message(key):
        return [b"message", b"__redis__:invalidate", key]

    with server.connect() as client, server.connect() as subscriber, server.connect() as other:
        target = subscriber.call("CLIENT", "ID")
        equal(client.call("CLIENT", "TRACKING", "ON", "REDIRECT", target), "OK")
        equal(client.call("CLIENT", "GETREDIR"), target)
        contains(client.call("CLIENT", "INFO").decode(), f" redir={target} ")
        equal([client.call("GET", "k"), other.call("SET", "k", 1), read_messages(subscriber)], [None, "OK", []])
        equal(subscriber.call("SUBSCRIBE", "__redis__:invalidate")[0], b"subscribe")
        equal([client.call("GET", "k"), other.call("SET", "k", 1)], [b"1", "OK"])
        expect_messages(subscriber, [message([b"k"])])
        other.call("FLUSHALL")
        expect_messages(subscriber, [message(None)])
        client.call("HELLO", 3)
        client.call("GET", "k")
        subscriber.close()
        eventually(lambda: f"id={target} " not in other.call("CLIENT", "LIST").decode(), "the connection is not closed")
        other.call("SET", "k", 1)
        expect_messages(client, [Push([b"tracking-redir-broken", target])])
        contains(client.call("CLIENT", "INFO").decode(), " flags=tR ")
        equal(client.call("CLIENT", "TRACKINGINFO")[0], (b"flags", [b"on", b"broken_redirect"]))


@scenario(quick=True)
def the_number_of_tracked_keys_is_limited(server):
    """A client removes what the server forgets."""
    with tracking(server) as client, server.connect() as other:
        equal(other.call("CONFIG", "GET", "tracking-table-max-keys"), [b"tracking-table-max-keys", b"1000000"])
        equal(other.call("CONFIG", "SET", "tracking-table-max-keys", 2), "OK")
        names = {b"%d" % number for number in range(10)}
        client.send(b"".join(encode(["GET", name]) for name in names))
        eventually(lambda: other.call("PING") and info(other, "total_keys", "total_items") == [2, 2], "too many keys")
        messages = [message for message in messages_before_ping(client) if message is not None]
        gone = {key for _, keys in messages for key in keys}
        equal([len(messages), len(gone), gone <= names], [8, 8, True])
        for name in names - gone:
            other.call("SET", name, 1)
        equal({keys[0] for _, keys in messages_before_ping(client)}, names - gone)


@scenario(quick=True)
def tracking_ends_with_reset_and_pauses_with_resp2(server):
    with tracking(server) as client, server.connect() as other:
        def messages():
            client.call("GET", "k")
            other.call("SET", "k", 1)
            return messages_before_ping(client)

        equal(messages(), [invalidated("k")])
        client.call("HELLO", 2)
        equal(messages(), [])
        client.call("HELLO", 3)
        equal(messages(), [invalidated("k")])
        equal(client.call("RESET"), "RESET")
        client.call("HELLO", 3)
        equal([messages(), client.call("CLIENT", "GETREDIR"), info(other, "clients")], [[], -1, [0]])


@scenario(only_marline=True, quick=True)
def a_client_gets_no_names_of_keys_that_it_may_not_read(server):
    with server.connect() as client, server.connect() as other:
        rules = "on", ">secret", "+@all", "~own:*", "%W~written:*"
        equal(other.call("ACL", "SETUSER", "ann", *rules), "OK")
        client.call("HELLO", 3, "AUTH", "ann", "secret")
        equal(client.call("CLIENT", "TRACKING", "ON", "BCAST"), "OK")
        other.call("MSET", "own:a", 1, "written:a", 1, "other", 1)
        expect_messages(client, [invalidated("own:a")])


@scenario(quick=True)
def redis_py_uses_its_cache(server):
    with redis.Redis(port=server.port, protocol=3, cache_config=CacheConfig()) as client, server.connect() as other:
        client.set("k", "1")

        def gets():
            return int(other.call("INFO", "COMMANDSTATS").decode().split("cmdstat_get:calls=")[1].split(",")[0])

        equal([client.get("k") for _ in range(5)], [b"1"] * 5)
        equal(gets(), 1)
        other.call("SET", "k", 2)
        eventually(lambda: client.get("k") == b"2", "the cache keeps the former value")
        equal([client.get("k") for _ in range(5)] + [gets()], [b"2"] * 5 + [2])


class CachingClient:
    """Reads random keys of a node, and keeps the values until a message invalidates them."""

    def __init__(self, node, options=(), is_redirected=False, is_readonly=False):
        self.node, self.options = node, options
        self.is_redirected, self.is_readonly = is_redirected, is_readonly
        self.connection = self.subscriber = None
        self.cache, self.requested, self.hits = {}, [], 0

    def connect(self):
        """A cache ends with its connection."""
        self.close()
        self.connection = self.node.connect(timeout=15)
        commands = [["CLIENT", "TRACKING", "ON", *self.options]]
        if self.is_redirected:
            self.subscriber = self.node.connect(timeout=15)
            commands[0] += ["REDIRECT", self.subscriber.call("CLIENT", "ID")]
            self.subscriber.call("SUBSCRIBE", "__redis__:invalidate")
        else:
            commands.insert(0, ["HELLO", 3])
        if self.is_readonly:
            commands.insert(0, ["READONLY"])
        for command in commands:
            reply = self.connection.call(*command)
            if isinstance(reply, ErrorReply):
                raise ConnectionError(reply)

    def close(self):
        for connection in (self.connection, self.subscriber):
            if connection:
                connection.close()
        self.connection = self.subscriber = None
        self.cache, self.requested = {}, []

    def on_reply(self, reply):
        if isinstance(reply, Push):
            return self.invalidate(reply[1])
        for key, value in zip(self.requested.pop(0), reply):
            self.cache[key] = value

    def invalidate(self, keys):
        if keys is None:
            self.cache.clear()
        for key in keys or ():
            self.cache.pop(key.decode(), None)

    def receive(self, seconds):
        """Processes what has arrived, after at most so many seconds."""
        sockets = [it.socket for it in (self.connection, self.subscriber) if it]
        ready = select.select(sockets, [], [], seconds)[0]
        messages = []
        if self.subscriber and self.subscriber.socket in ready:
            self.subscriber.receive()
            messages = take_replies(self.subscriber)
        # Replies that were sent before a message to the other connection have arrived as well.
        while select.select([self.connection.socket], [], [], 0)[0]:
            self.connection.receive()
        for reply in take_replies(self.connection):
            if isinstance(reply, ErrorReply):
                raise ConnectionError(reply)
            self.on_reply(reply)
        for message in messages:
            self.invalidate(message[2])
        return bool(ready)

    def step(self, keys):
        """Requests a few keys that are not cached, without waiting for the replies to earlier requests."""
        if self.connection is None:
            self.connect()
        wanted = random.sample(keys, random.randint(1, 3))
        missing = [key for key in wanted if key not in self.cache]
        self.hits += len(wanted) - len(missing)
        if missing and len(self.requested) < 10:
            self.requested.append(missing)
            self.connection.send(encode(["MGET", *missing]))
        self.receive(0.002)


def take_replies(connection):
    replies = []
    while connection.buffer:
        try:
            value, after = parse(connection.buffer)
        except Incomplete:
            break
        connection.buffer = connection.buffer[after:]
        replies.append(value)
    return replies


def write_random_keys(nodes, keys, is_over):
    """Changes keys in many ways, until `is_over` is set."""
    connection = None
    while not is_over.is_set():
        try:
            connection = connection or random.choice(nodes).connect(timeout=15)
            key, value = random.choice(keys), random.randrange(10**9)
            command = random.choice([
                ["SET", key, value], ["SET", key, value], ["SET", key, value, "PX", random.randint(1, 300)], ["DEL", key],
                ["MSET", *(word for name in random.sample(keys, 3) for word in (name, value))],
                ["EVAL", "return redis.call('SET', KEYS[1], ARGV[1])", 1, key, value]])
            connection.call(*command)
            time.sleep(random.choice([0, 0, 0.001, 0.01]))
        except (OSError, ValueError):
            connection = connection and connection.close()
            time.sleep(0.05)


@scenario(only_marline=True, seconds=240)
def no_cache_keeps_a_value_that_has_changed(_server):
    """Clients of all nodes cache what they read, while others write and nodes are killed."""
    keys = [f"key{number}" for number in range(60)]
    with Cluster(shards=4) as cluster:
        clients = [CachingClient(node, **options) for node in cluster.nodes for options in (
            {}, {}, {"options": ["BCAST"]}, {"is_redirected": True}, {"is_readonly": True}, {"options": ["NOLOOP"]})]
        writing, reading = threading.Event(), threading.Event()
        problems = []

        def read(client):
            while not reading.is_set():
                try:
                    client.step(keys)
                except (OSError, ValueError):
                    client.close()
                    time.sleep(0.05)
                except Exception as problem:
                    problems.append(problem)
                    raise

        threads = [threading.Thread(target=write_random_keys, args=(cluster.nodes, keys, writing)) for _ in range(4)]
        threads += [threading.Thread(target=read, args=(client,)) for client in clients]
        for thread in threads:
            thread.start()
        try:
            for victim in (cluster.busiest_leader(), cluster.nodes[0]):
                time.sleep(4)
                victim.kill()
                time.sleep(3)
                victim.start()
                cluster.wait_until_ready()
            time.sleep(2)
            writing.set()
            # Clients go on reading: after the last write they cache everything.
            time.sleep(1)
        finally:
            writing.set()
            reading.set()
            for thread in threads:
                thread.join()
        equal(problems, [])

        def problem():
            with cluster.nodes[0].connect() as connection:
                stored = dict(zip(keys, connection.call("MGET", *keys)))
            for client in clients:
                while client.connection and client.receive(0.01):
                    pass
                wrong = {key: (value, stored[key]) for key, value in client.cache.items() if value != stored[key]}
                if wrong:
                    return f"a client of {client.node} with {client.options} has (cached, stored): {wrong}"
            return None

        wait_while(problem, seconds=5)
        cached, hits = sum(len(client.cache) for client in clients), sum(client.hits for client in clients)
        check(cached > len(keys) and hits > 1000, f"{cached} cached keys, {hits} hits")
        return f"{hits} reads from caches, {cached} cached keys at the end"


@scenario(only_marline=True)
def every_node_of_a_cluster_sends_the_messages(_server):
    """Wherever the key is led; with NOLOOP, those about own changes are left out."""
    with Cluster(shards=3) as cluster:
        for node in cluster.nodes:
            with tracking(node) as client, tracking(node, "NOLOOP") as writer, node.connect() as other:
                # The other nodes learn of the first client, and empty its cache.
                read_messages(client, 1)
                read_messages(writer)
                for key in ("a", "b", "c", "d"):
                    equal([client.call("GET", key), writer.call("GET", key)], [None, None])
                    for command in (["SET", key, 1], ["EVAL", "return redis.call('SET', KEYS[1], 2)", 1, key]):
                        writer.call(*command)
                        expect_messages(client, [invalidated(key)], command)
                        expect_messages(writer, [], command)
                        client.call("GET", key)
                    other.call("DEL", key)
                    expect_messages(client, [invalidated(key)])
                    equal(read_messages(writer) in ([], [invalidated(key)]), True)


@scenario(only_marline=True)
def the_balancer_invalidates_the_caches_of_a_lost_node(_server):
    """It does not redirect messages."""
    with Cluster() as cluster, Balancer(cluster.nodes) as balancer:
        with tracking(balancer) as client, balancer.connect() as other:
            client.call("GET", "k")
            read_messages(client)
            client.call("GET", "k")
            other.call("SET", "k", 1)
            expect_messages(client, [invalidated("k")])
            text = "REDIRECT is not supported through the balancer"
            for number in range(1, 9):
                contains(error(other, "CLIENT", "TRACKING", "ON", "REDIRECT", number), text)
                contains(error(other, *f"CLIENT TRACKING ON BCAST PREFIX prefix REDIRECT {number}".split()), text)
                other.close()
                other = balancer.connect()
            [node] = [node for node in cluster.nodes if info(node, "clients") == [1]]
            node.kill()
            equal(client.read_reply(), [b"invalidate", None])
