"""KEYS runs in steps, and still returns the keys of one moment."""

import collections

from support import moves
from support.cluster import Cluster
from support.harness import check, equal, scenario
from support.server import Server

FILLERS, TOKENS, ROUNDS = 90_000, 20, 12


def fill(node, db=0):
    """Stores enough keys for several steps in each of three shards."""
    with node.connect() as client:
        equal(client.call("SELECT", db), "OK")
        for first in range(0, FILLERS, 5000):
            pairs = (word for number in range(first, first + 5000) for word in (f"k:f{number}", ""))
            equal(client.call("MSET", *pairs), "OK")


def check_keys(reader, writer):
    """Each renamed key is there once. Of two keys that replace each other by SET and DEL, at least one is there."""
    with writer.connect() as renamer, writer.connect() as replacer, reader.connect() as client:
        for token in range(TOKENS):
            equal(renamer.call("SET", f"k:renamed:{token}:0", ""), "OK")
        equal(replacer.call("SET", "k:replaced:0:0", ""), "OK")

        def rename(number):
            commands = [("RENAME", f"k:renamed:{it}:{number}", f"k:renamed:{it}:{number + 1}") for it in range(TOKENS)]
            equal(list(renamer.pipeline(commands)), ["OK"] * TOKENS)

        def replace(number):
            equal(replacer.call("SET", f"k:replaced:0:{number + 1}", ""), "OK")
            equal(replacer.call("DEL", f"k:replaced:0:{number}"), 1)

        seen = set()
        with moves.repeating(rename, replace):
            for _ in range(ROUNDS):
                keys = client.call("KEYS", "k:re*")
                check(isinstance(keys, list), f"KEYS returns {keys}")
                seen.update(keys)
                counts = collections.Counter(key.rsplit(b":", 1)[0].decode() for key in keys)
                check(counts.pop("k:replaced:0", 0) in (1, 2), f"the replaced key in {keys}")
                equal(dict(counts), {f"k:renamed:{it}": 1 for it in range(TOKENS)}, "the renamed keys")
                _, _, [count] = client.pipeline([("MULTI",), ("DBSIZE",), ("EXEC",)])
                check(count - FILLERS - TOKENS in (1, 2), f"DBSIZE in MULTI counts {count} keys")
        check(len(seen) > 2 * TOKENS, "no key was renamed meanwhile")
        keys = client.call("KEYS", "*")
        equal([len(keys), len(set(keys))], [FILLERS + TOKENS + 1] * 2)


@scenario(only_marline=True, seconds=120)
def keys_finds_each_renamed_key_once(deployment):
    fill(deployment.front)
    check_keys(deployment.front, deployment.leader)


@scenario(only_marline=True, seconds=120)
def keys_finds_each_renamed_key_once_in_the_shards_of_one_node():
    with Server(options=["--shards", 3]) as node:
        fill(node)
        check_keys(node, node)


@scenario(only_marline=True, seconds=180)
def keys_finds_each_renamed_key_once_across_shards():
    with Cluster(shards=3) as cluster:
        fill(cluster.nodes[0])
        check_keys(*cluster.nodes[1:])


@scenario(only_marline=True, seconds=240)
def keys_finds_each_renamed_key_once_while_keys_move():
    with Cluster(shards=1) as cluster:
        fill(cluster.nodes[0])
        moves.request(cluster.nodes[0], "SPREAD", "k:", "FORCE")
        check_keys(*cluster.nodes[1:])


@scenario(only_marline=True, seconds=120)
def keys_returns_one_of_two_databases_that_are_being_swapped():
    with Server() as node, node.connect() as swapper, node.connect() as client:
        fill(node)
        equal([swapper.call("SELECT", 1), swapper.call("SET", "other", "")], ["OK", "OK"])
        with moves.repeating(lambda _: equal(swapper.call("SWAPDB", 0, 1), "OK")):
            for _ in range(ROUNDS):
                count = len(client.call("KEYS", "*"))
                check(count in (1, FILLERS), f"{count} keys")


@scenario(only_marline=True, seconds=120)
def keys_never_returns_an_expired_key_beside_its_successor():
    with Server() as node, node.connect() as holder, node.connect() as client:
        fill(node)
        successor = "if redis.call('EXISTS', 'lease:' .. ARGV[1]) == 1 then return 0 end "
        successor += "redis.call('SET', 'lease:' .. ARGV[1] + 1, '', 'PX', 10) return 1"
        latest = [0]

        def renew(_):
            latest[0] += holder.call("EVAL", successor, 0, latest[0])

        with moves.repeating(renew):
            for _ in range(5 * ROUNDS):
                keys = client.call("KEYS", "lease:*")
                check(len(keys) <= 1, f"two leases at once: {keys}")
