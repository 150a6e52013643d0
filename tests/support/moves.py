"""Moves of keys between shards: keys to move, clients that use them, and a move that stops in its middle."""

import concurrent.futures
import contextlib
import re
import threading

from support.cluster import Node, placed
from support.harness import check, equal
from support.resp import ErrorReply
from support.server import eventually

PREFIX = "cache:"
KEYS = [b"cache:%d" % number for number in range(2000)]
VALUE_BYTES = 200
COUNTERS = [b"cache:counter:%d" % number for number in range(40)]


def fill(node, size=VALUE_BYTES):
    with node.connect() as client:
        equal(set(client.pipeline([("SET", key, key.ljust(size)) for key in KEYS])), {"OK"})


def fill_a_share(node):
    """As `fill`, with so little memory that the keys are worth spreading."""
    fill(node)
    equal(node.call("CONFIG", "SET", "maxmemory", "40mb"), "OK")


def check_keys(node, size=VALUE_BYTES):
    """Each key of `fill` has its value, and exists once."""
    with node.connect() as client:
        values = client.pipeline([("GET", key) for key in KEYS])
        equal([(key, it) for key, it in zip(KEYS, values, strict=True) if it != key.ljust(size)], [], "wrong values")
        equal(sorted(client.call("KEYS", "cache:[0-9]*")), sorted(KEYS), "listed keys")


def report(node, name):
    """The rows of CLUSTER RANGES, PREFIXES or CROSSINGS; none while a shard has no leader."""
    reply = node.call("CLUSTER", name)
    if isinstance(reply, ErrorReply):
        check(reply.startswith(("CLUSTERDOWN", "TRYAGAIN")), reply)
        return []
    rows = [[it.decode() if isinstance(it, bytes) else it for it in row] for row in reply]
    return [dict(zip(row[::2], row[1::2], strict=True)) for row in rows]


def running(node):
    """The range that is moving or paused; empty if there is none."""
    return next((it for it in report(node, "RANGES") if it["state"] in ("moving", "paused")), {})


def pending(node):
    return int(re.search(rb"marline_moves_pending:(\d+)", node.call("CLUSTER", "INFO"))[1])


def set_rate(node, rate):
    equal(node.call("CONFIG", "SET", "move-rate", rate), "OK")


def request(node, *words):
    """Requests a move, as soon as the members have agreed on their version."""
    eventually(lambda: report_is_available(node), "the cluster cannot move keys")
    equal(node.call("CLUSTER", *words), "OK")


def report_is_available(node):
    return not isinstance(node.call("CLUSTER", "RANGES"), ErrorReply)


def advance(node, percent, size=VALUE_BYTES):
    """Lets the move run slowly up to a percent, and then stops it by a rate of one byte a second."""
    set_rate(node, len(KEYS) * size // 10)
    eventually(lambda: running(node).get("progress", 0) >= percent, "the move makes no progress", interval=0.05)
    set_rate(node, 1)


def hold(node, *words, size=VALUE_BYTES):
    """Requests a move of the keys of `fill`, by default their spread, and stops it after about a third."""
    set_rate(node, 1)
    request(node, *(words or ("SPREAD", PREFIX, "FORCE")))
    advance(node, 30, size)


def wait_for_moves(node):
    eventually(lambda: pending(node) == 0, "a move is still pending", 40)


def finish(node):
    """Completes a move that was stopped."""
    check(pending(node), "the move has ended early")
    set_rate(node, 0)
    wait_for_moves(node)


def move(node, *words):
    request(node, *words)
    wait_for_moves(node)


def keys_by_shard(cluster):
    """The shards that have keys, with their numbers."""
    lines = [it for node in cluster.running() for it in node.shards().values() if it["role"] == "leader"]
    return {int(it["shard"]): int(it["keys"]) for it in lines if it["shard"] != "meta" and it["keys"] != "0"}


def join(cluster, *options):
    """Adds a node, which ends with the cluster."""
    number = len(cluster.nodes) + 1
    node = placed(Node(number, ("--join", cluster.nodes[0].address, *options)), number)
    cluster.nodes.append(node)
    node.start()
    cluster.wait_until_ready()
    return node


@contextlib.contextmanager
def repeating(*actions):
    """Repeats each action in a thread, with the number of its run, until the block ends, and then once more."""
    stopped = threading.Event()

    def repeat(action):
        number = 0
        while not stopped.wait(0.005):
            action(number)
            number += 1
        action(number)

    with concurrent.futures.ThreadPoolExecutor(len(actions)) as pool:
        results = pool.map(repeat, actions)
        try:
            yield
        finally:
            stopped.set()
        list(results)


@contextlib.contextmanager
def counting(target):
    """One connection increments moving keys until the block ends. No write may fail, be lost or be repeated."""
    with target.connect() as client:

        def count(number):
            equal(list(client.pipeline([("INCR", key) for key in COUNTERS])), [number + 1] * len(COUNTERS))

        with repeating(count):
            yield
