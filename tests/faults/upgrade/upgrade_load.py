"""Clients that write numbers in every way that Marline offers, and check afterwards that each is stored once."""

import collections
import threading
import time

from support.resp import ErrorReply

PUSH_TWICE = "redis.call('rpush', KEYS[1], ARGV[1]) return redis.call('rpush', KEYS[2], ARGV[1])"
LIBRARY = (
    "#!lua name=upgrade\nredis.register_function('push', function(k, a) return redis.call('rpush', k[1], a[1]) end)"
)
# The errors that a restart may cause. Any other is a failure.
TRANSIENT = ("UNKNOWN", "CLUSTERDOWN", "TRYAGAIN", "LOADING", "EXECABORT", "ERR the node is stopping")
# `#` stands for the number, `@` for the key: the writes, and a function that reads all numbers.
KINDS = {
    "string": ([["APPEND", "@", "# "]], lambda call, key: call("GET", key).split()),
    "expiry": ([["SET", "@#", "v", "EX", "86400"]], lambda call, key: suffixes(call, key)),
    "hash": ([["HSET", "@", "#", "v"]], lambda call, key: call("HKEYS", key)),
    "field-expiry": ([["HSETEX", "@", "EX", "86400", "FIELDS", "1", "#", "v"]], lambda call, key: call("HKEYS", key)),
    "list": ([["RPUSH", "@", "#"]], lambda call, key: elements(call, key)),
    "set": ([["SADD", "@", "#"]], lambda call, key: call("SMEMBERS", key)),
    "zset": ([["ZADD", "@", "#", "#"]], lambda call, key: call("ZRANGE", key, 0, -1)),
    "geo": ([["GEOADD", "@", "13.4", "52.5", "#"]], lambda call, key: call("ZRANGE", key, 0, -1)),
    "stream": (
        [["XADD", "@", "*", "n", "#"], ["XREADGROUP", "GROUP", "g", "c", "STREAMS", "@", ">"]],
        lambda call, key: [fields[1] for _, fields in call("XRANGE", key, "-", "+")],
    ),
    "script": ([["EVAL", PUSH_TWICE, "2", "@", "@copy", "#"]], lambda call, key: twins(call, key)),
    "function": ([["FCALL", "push", "1", "@", "#"]], lambda call, key: elements(call, key)),
    # Only the digests compare the results of PFADD, SETBIT and SPOP.
    "multi": (
        [
            ["MULTI"],
            ["RPUSH", "@", "#"],
            ["PFADD", "@hll", "#"],
            ["SETBIT", "@bits", "#", "1"],
            ["SADD", "@random", "a#", "b#"],
            ["SPOP", "@random"],
            ["RPUSH", "@copy", "#"],
            ["EXEC"],
        ],
        lambda call, key: twins(call, key),
    ),
    "blmove": ([["RPUSH", "@", "#"]], lambda call, key: elements(call, key) + elements(call, key + "moved")),
    "blpop": ([["RPUSH", "@", "#"]], lambda call, key: elements(call, key)),
}
CONSUMERS = {"blmove": ["BLMOVE", "@", "@moved", "LEFT", "RIGHT", "1"], "blpop": ["BLPOP", "@", "1"]}


def elements(call, key):
    return call("LRANGE", key, 0, -1)


def suffixes(call, prefix):
    return [key[len(prefix) :] for key in call("KEYS", prefix + "*")]


def twins(call, key):
    stored = elements(call, key)
    assert stored == elements(call, key + "copy"), f"{key}: a write was applied in part"
    return stored


class Client(threading.Thread):
    """Repeats commands on one node, with a new number each time."""

    def __init__(self, node, key, commands):
        super().__init__(daemon=True)
        self.node, self.key, self.commands = node, key, commands
        self.acknowledged, self.unknown, self.errors = {}, set(), []
        self.is_stopping = False

    def run(self):
        while not self.is_stopping:
            try:
                with self.node.connect() as connection:
                    while not self.is_stopping and self.attempt(connection):
                        time.sleep(0.01)
            except OSError:
                pass
            time.sleep(0.1)

    def attempt(self, connection):
        number = len(self.acknowledged) + len(self.unknown)
        self.unknown.add(number)
        for command in self.commands:
            reply = connection.call(*(word.replace("@", self.key).replace("#", str(number)) for word in command))
            errors = [it for it in (reply if isinstance(reply, list) else [reply]) if isinstance(it, ErrorReply)]
            if errors:
                self.errors += [error for error in errors if not error.startswith(TRANSIENT)]
                return False
        self.unknown.remove(number)
        if reply is not None:
            self.acknowledged[number] = reply
        return True


class Load:
    """A client of every kind on every node. The consumer of a queue is on another node than its producer."""

    def __init__(self, nodes):
        assert nodes[0].call("FUNCTION", "LOAD", LIBRARY) == b"upgrade"
        self.writers, self.consumers = [], {}
        for index, node in enumerate(nodes):
            assert node.call("XGROUP", "CREATE", f"{{stream-{index}}}", "g", 0, "MKSTREAM") == "OK"
            for kind, (commands, _) in KINDS.items():
                key = f"{{{kind}-{index}}}"
                self.writers.append((kind, Client(node, key, commands)))
                if kind in CONSUMERS:
                    self.consumers[key] = Client(nodes[index - 1], key, [CONSUMERS[kind]])
        self.clients = [writer for _, writer in self.writers] + list(self.consumers.values())

    def __enter__(self):
        for client in self.clients:
            client.start()
        return self

    def __exit__(self, *_):
        for client in self.clients:
            client.is_stopping = True
        for client in self.clients:
            client.join()

    def advance(self, count):
        """Waits until every client has `count` more acknowledgements."""
        deadline = time.monotonic() + 60 + count
        for client, target in [(client, len(client.acknowledged) + count) for client in self.clients]:
            while len(client.acknowledged) < target and not client.errors:
                assert time.monotonic() < deadline, f"{client.key} makes no progress on {client.node}"
                time.sleep(0.05)
            assert not client.errors, f"{client.key} on {client.node}: {client.errors[0]}"

    def verify(self, node):
        """Checks that every acknowledged number is stored or was popped, and none twice."""
        for kind, writer in self.writers:
            found, may_lack = KINDS[kind][1](node.call, writer.key), 0
            if kind == "blpop":
                consumer = self.consumers[writer.key]
                found += [element for _, element in consumer.acknowledged.values()]
                # A pop whose reply was lost with the connection may have removed an element.
                may_lack = len(consumer.unknown)
            counts = collections.Counter(map(int, found))
            lost = writer.acknowledged.keys() - counts.keys()
            assert len(lost) <= may_lack, f"{writer.key}: acknowledged writes are lost: {sorted(lost)}"
            assert max(counts.values()) == 1, f"{writer.key}: applied twice: {counts.most_common(3)}"
            assert counts.keys() <= writer.acknowledged.keys() | writer.unknown, f"{writer.key}: never written"
