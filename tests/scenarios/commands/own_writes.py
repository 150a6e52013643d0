"""A client with a cache also writes: the changes of other clients must still invalidate what it has read."""

import contextlib
import itertools

from support.balancer import balanced_cluster
from support.deployment import has_reply, info
from support.harness import check, equal, scenario
from support.resp import ErrorReply, Push, encode
from support.server import REDIS, REDIS_8, Server, eventually

SCRIPT = "redis.call('SET', KEYS[1], 1) return redis.call('GET', KEYS[1])"
CROSSING_SCRIPT = "redis.call('MSET', KEYS[1], 1, KEYS[2], 1) return redis.call('GET', KEYS[1])"
MODES = ["", "OPTIN", "OPTOUT", "BCAST"]
NUMBERS = itertools.count()


def units(key, far):
    """Requests that write a key and then read it. `far` may belong to another shard."""
    write, read = ["SET", key, 1], ["GET", key]
    return [
        [["MULTI"], write, read, ["EXEC"]],
        [["MULTI"], read, write, ["SET", far, 1], ["MGET", far, key], ["EXEC"]],
        [["MULTI"], write, ["EVAL_RO", "return redis.call('GET', KEYS[1])", 1, key], ["EXEC"]],
        [["EVAL", SCRIPT, 1, key]],
        [["EVAL", CROSSING_SCRIPT, 2, key, far]],
        [write, read],
        [read, write, write, read],
    ]


class Cache:
    """A connection with CLIENT TRACKING, which records the keys of its invalidation messages; None stands for all."""

    def __init__(self, stack, target, options, is_redirected=False):
        self.client = self.receiver = stack.enter_context(target.connect())
        self.is_opt_in, self.invalidated = "OPTIN" in options, []
        self.client.call("HELLO", 3)
        if is_redirected:
            self.receiver = stack.enter_context(target.connect())
            self.receiver.call("HELLO", 3)
            options += f" REDIRECT {self.receiver.call('CLIENT', 'ID')}"
        equal(self.run([f"CLIENT TRACKING ON {options}".split()]), ["OK"])

    def run(self, commands):
        """Sends a pipeline and returns its replies. Messages before the last reply are dropped."""
        if self.is_opt_in and commands[0][0] != "CLIENT":
            is_opted = [commands[0][0] != "MULTI" or it[0] == "MULTI" for it in commands]
            pairs = zip(commands, is_opted, strict=True)
            commands = [it for command, has in pairs for it in [["CLIENT", "CACHING", "YES"]] * has + [command]]
        self.client.send(b"".join(map(encode, commands)))
        replies, self.invalidated = [], []
        while len(replies) < len(commands):
            if not isinstance(reply := self.client.read_reply(), Push):
                check(not isinstance(reply, ErrorReply), reply)
                replies.append(reply)
        return replies

    def keys(self):
        """The keys of all messages so far."""
        while has_reply(self.receiver):
            self.invalidated += self.receiver.read_reply()[1] or [None]
        return self.invalidated

    def wait_for(self, key, what):
        eventually(lambda: {key.encode(), None} & set(self.keys()), f"no invalidation of {key} after {what}")

    def settle(self, other):
        """Returns when the leaders report to its node, which they begin by emptying its cache."""
        for number in range(20):
            key = f"settle{number}"

            def is_reported(key=key):
                self.run([["GET", key]])
                other.call("INCR", key)
                self.wait_for(key, "a read")
                return None not in self.invalidated

            eventually(is_reported, "the cache is emptied all the time")


def check_invalidations(target, other, redirections=(False, True), setup=None):
    with contextlib.ExitStack() as outer:
        Cache(outer, target, "").settle(other)
        for mode, loop, is_redirected in itertools.product(MODES, ("NOLOOP", ""), redirections):
            with contextlib.ExitStack() as stack:
                cache = Cache(stack, target, f"{mode} {loop}", is_redirected)
                if setup:
                    cache.run([setup])
                for at in range(len(units("", ""))):
                    key, far = f"key{next(NUMBERS)}", f"far{next(NUMBERS)}"
                    unit = units(key, far)[at]
                    cache.run(unit)
                    equal(other.call("SET", key, 2), "OK")
                    cache.wait_for(key, f"{unit} with '{mode} {loop}'")


@scenario(only_marline=True)
def a_key_that_is_read_after_an_own_write_is_invalidated(deployment):
    check_invalidations(deployment.front, deployment.connect(deployment.leader))
    if deployment.cluster:
        check_invalidations(deployment.leader, deployment.connect(), setup=["CLIENT", "ACK", "LEADER"])


@scenario(only_marline=True)
def redis_invalidates_a_key_that_is_read_after_an_own_write(_server):
    with Server(REDIS, environment=REDIS_8) as redis, redis.connect() as other:
        check_invalidations(redis, other)


@scenario(only_marline=True, seconds=240)
def such_a_key_is_invalidated_across_shards_and_through_the_balancer(_server):
    with balanced_cluster(shards=3) as (cluster, balancer), cluster.nodes[0].connect() as other:
        for target in (*cluster.nodes, balancer):
            check_invalidations(target, other, redirections=[False])


@scenario(quick=True)
def with_noloop_an_own_write_ends_the_tracking_of_a_key_until_it_is_read(server):
    with contextlib.ExitStack() as stack:
        cache = Cache(stack, server, "NOLOOP")
        cache.run([["MGET", "k", "last"]])
        cache.run([["SET", "k", 1]])
        server.call("MSET", "k", 2, "last", 2)
        cache.wait_for("last", "a read")
        equal(cache.keys(), [b"last"])


@scenario(only_marline=True)
def with_noloop_an_own_write_hides_no_change_of_the_same_batch(deployment):
    """The other client and the one with the cache write different fields while the leader waits for its disk."""
    other = deployment.connect(deployment.leader)
    with contextlib.ExitStack() as stack:
        Cache(stack, deployment.front, "").settle(other)
        deployment.delay_syncs(100)
        for mode in ("", "BCAST") * 3:
            cache, key = Cache(stack, deployment.front, f"NOLOOP {mode}"), f"hash{next(NUMBERS)}"
            cache.run([["HGET", key, "theirs"]])
            other.send(encode(["SET", "busy", 1]))
            count = info(deployment.leader, "commandstats").get("cmdstat_hset")
            other.send(encode(["HSET", key, "theirs", 1]))
            eventually(lambda it=count: info(deployment.leader, "commandstats").get("cmdstat_hset") != it, "no HSET")
            cache.client.send(encode(["HSET", key, "own", 1]))
            messages = list(iter(cache.client.read_reply, 1))
            cache.invalidated += [key for _, keys in messages for key in keys]
            cache.wait_for(key, "two writes")
            equal([other.read_reply(), other.read_reply()], ["OK", 1])


@scenario(only_marline=True)
def with_noloop_a_field_that_expires_at_an_own_write_is_invalidated(server):
    with contextlib.ExitStack() as stack:
        cache = Cache(stack, server, "NOLOOP")
        # A write removes the expired fields of a small hash, usually before the removal in the background.
        for key in "abcde":
            server.call("HSET", key, "short", 1, "long", 1)
            server.call("HPEXPIRE", key, 200, "FIELDS", 1, "short")
            if cache.run([["HGET", key, "short"]]) == [None]:
                continue
            while key.encode() not in cache.invalidated:
                is_expired = server.call("HEXISTS", key, "short") == 0
                cache.client.send(encode(["HSET", key, "long", 2]) + encode(["HGET", key, "long"]))
                messages = [it for it in iter(cache.client.read_reply, b"2") if isinstance(it, Push)]
                cache.invalidated += [name for _, names in messages for name in names]
                if is_expired:
                    cache.wait_for(key, "the expiry of a field")
