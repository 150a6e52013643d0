"""Generates test cases: steps that start with an empty keyspace, all derived from one seed.

A step is plain data, so that a failing case can be repeated without some of its parts:

  Batch(connection, [Command(inline, args) ...])   sent at once; the replies are compared
  Sleep(seconds)                                   longer than the short expiries
  Scan(options)                                    a complete SCAN; the sets of keys are compared
  Blocked(waiters, writes)                         commands that wait on connections of their own, and what ends them
  Monitored(commands)                              a batch; the lines of MONITOR are compared as well
  Notified(commands)                               a batch; its keyspace notifications are compared as well
  Counted(commands)                                one at a time; hits, misses and the events `keymiss` are compared as well
  Tracked(mode, reads, writes)                     a client with a cache reads, another one writes; the messages are compared
  RawBytes(data)                                   sent on a new connection; compared until the server closes it
"""

import random
from typing import NamedTuple

import edges
from commands import KEYS, Commands, key_with_past_expiry
from differences import TOLERANCES
from documented import Documented
from lua import SCRIPTS
from streams import FUTURE_ID

BATCH = 50
STEPS = 40
SHORT_SLEEP = 0.08

# Marline rejects these in a transaction, or some of their subcommands.
NOT_IN_MULTI = {b"AUTH", b"HELLO", b"RESET", b"ACL", b"FUNCTION", b"CLIENT"}


class Command(NamedTuple):
    inline: bool
    args: tuple


class Batch(NamedTuple):
    connection: str
    commands: list


class Sleep(NamedTuple):
    seconds: float


class Scan(NamedTuple):
    options: tuple


class Blocked(NamedTuple):
    waiters: list
    writes: list


class Monitored(NamedTuple):
    commands: list


class Notified(NamedTuple):
    commands: list


class Counted(NamedTuple):
    commands: list


class Tracked(NamedTuple):
    mode: str
    reads: list
    writes: list


class RawBytes(NamedTuple):
    data: bytes


def invalidates_alike(args):
    """Whether both servers send the same messages to caches for a command; see docs/reference/redis-compatibility.md."""
    return not key_with_past_expiry(args) and not {b"SWAPDB", b"XSETID", b"XGROUP"} & set(map(bytes.upper, args))


class Case:
    """Test case `number` of a seed."""

    def __init__(self, seed, number, grammar):
        self.r = random.Random(f"{seed}:{number}")
        self.source = Commands(self.r, grammar)

    def kinds(self):
        """Functions that return steps, with their weights."""
        return [(60, self.plain), (12, self.transactions), (8, self.watched), (6, self.pubsub),
                (5, self.notifications), (4, self.short_lived), (4, self.scan), (5, self.malformed), (3, self.tracking),
                (8, self.groups), (3, self.producers), (6, self.blocked), (2, self.lua), (2, self.invalidations),
                (2, self.monitored), (1, self.silent), (1, self.paused), (1, self.login), (2, self.statistics),
                (2, self.integer_sets), (4, self.numbers), (4, self.lookups), (4, self.caches)]

    def steps(self):
        kinds = self.kinds()
        weights = [weight for weight, _ in kinds]
        steps = []
        for _ in range(STEPS):
            steps += self.r.choices([maker for _, maker in kinds], weights)[0]()
        return steps

    def command(self, *args):
        return Command(self.r.random() < 0.25, tuple(a if isinstance(a, bytes) else str(a).encode() for a in args))

    def some(self, count, is_allowed=lambda args: True):
        """At least `count` random commands."""
        commands = []
        while len(commands) < count:
            args = self.source.next()
            if not is_allowed(args):
                continue
            commands.append(self.command(*args))
            key = key_with_past_expiry(args)
            if key is not None:
                commands.append(self.command(b"EXISTS", key))
        return commands

    def plain(self):
        return [Batch("a", self.some(BATCH))]

    def is_queueable(self, args):
        return args[0].upper() not in NOT_IN_MULTI

    def transactions(self):
        r, commands = self.r, []
        while len(commands) < BATCH:
            commands += self.some(r.randrange(0, 4))
            commands.append(self.command(r.choice((b"MULTI", b"multi"))))
            commands += self.some(r.randrange(0, 8), self.is_queueable)
            if r.random() < 0.1:
                args = r.choice(((b"MULTI",), (b"WATCH", b"k1"), (b"MULTI", b"x"), (b"WATCH",)))
                commands.append(self.command(*args))
            commands.append(self.command(r.choice((b"EXEC", b"EXEC", b"EXEC", b"exec", b"DISCARD"))))
        return [Batch("a", commands)]

    def tracking(self):
        """On a connection with RESP2, which gets no messages between the replies."""
        return [Batch("tracking", [self.command(*self.source.tracking()) for _ in range(BATCH)])]

    def commands(self, lines):
        return [self.command(*(line.split() if isinstance(line, str) else line)) for line in lines]

    def groups(self):
        return [Batch("a", self.commands([("DEL", "x0"), *(self.source.group(b"x0") for _ in range(2 * BATCH))]))]

    def producers(self):
        start = [("DEL", "i"), ("XADD", "i", FUTURE_ID, "f", "v"), *[("XIDMPRECORD", "i", "p1", 0, FUTURE_ID)] * 2]
        return [Batch("a", self.commands([*start, *(self.source.producer(b"i") for _ in range(BATCH)), ("DEL", "i")]))]

    def integer_sets(self):
        """Small sets of integers are sorted. A script returns them, because other replies are compared in any order."""
        fill = [("SADD", key, *(self.r.randrange(-20, 120) for _ in range(40))) for key in ("i1", "i2")]
        reads = ("SMEMBERS i1", "SSCAN i1 0", "SRANDMEMBER i1 100", "SINTER i1 i2", "SUNION i1 i2", "SDIFF i1 i2")
        scripts = [("EVAL", "return redis.call(unpack(ARGV))", 0, *line.split()) for line in reads]
        return [Batch("a", self.commands(["DEL i1 i2", *fill, *scripts, "DEL i1 i2"]))]

    def lua(self):
        scripts = [("EVAL", text, 0) for text in self.r.sample(SCRIPTS, 20)]
        return [Batch("lua", self.commands([("HELLO", self.r.choice((2, 3))), *scripts]))]

    def numbers(self):
        return [Batch("lua", self.commands([("EVAL", edges.script(self.r), 0) for _ in range(BATCH)]))]

    def lookups(self):
        """A script may hide the error of its command."""
        is_plain = lambda args: self.is_queueable(args) and not args[0].upper().startswith((b"EVAL", b"FCALL"))  # noqa: E731
        return [Counted(self.some(10, is_plain) + self.commands([self.source.group(b"x0") for _ in range(2)]))]

    def caches(self):
        """Reads by commands, scripts and transactions. A script declares another key than it reads."""
        r, reads, keys = self.r, [], []
        mode = r.choice(("", "", "OPTIN", "OPTOUT", "BCAST PREFIX k"))
        for _ in range(r.randrange(1, 6)):
            one, other, declared = self.source.key(), self.source.key(), self.source.key()
            keys += [one, other, declared]
            read = r.choice((("TYPE", one), ("EXISTS", one, other), ("MGET", one, other), ("SINTERCARD", 2, one, other), ("PING",)))
            script = (r.choice(("EVAL", "EVAL_RO")), "return redis.pcall(unpack(ARGV))", 1, declared, *read)
            if mode.startswith("OPT") and r.random() < 0.5:
                reads.append("CLIENT CACHING YES" if mode == "OPTIN" else "CLIENT CACHING NO")
            reads += r.choice(([read], [script], [script], ["MULTI", script, "EXEC"], ["MULTI", read, "EXEC"]))
        is_exact = lambda args: self.is_queueable(args) and invalidates_alike(args)  # noqa: E731
        writes = self.some(5, is_exact) + self.commands([("SET", key, 1) for key in keys if r.random() < 0.5])
        return [Tracked(mode, self.commands(reads), writes)]

    def blocked(self):
        """Clients that wait, random writes to their keys, and then writes that end every wait."""
        r, keys = self.r, ("bl0", "bl1", "bz", "bx", "bto")
        waiters = [r.choice((
            "BLPOP bl0 bl1 0", "BRPOP bl1 0", "BLMOVE bl0 bto LEFT RIGHT 0", "BRPOPLPUSH bl0 bl1 0", "BLMPOP 0 1 bl1 RIGHT COUNT 2",
            "BZPOPMIN bz 0", "BZMPOP 0 1 bz MAX COUNT 2", "XREAD BLOCK 0 STREAMS bx $", "XREAD BLOCK 0 STREAMS bx +",
            "XREAD COUNT 1 BLOCK 0 STREAMS bx 2", f"XREADGROUP GROUP g c{nth} COUNT 1 BLOCK 0 STREAMS bx >"))
            for nth in range(r.randrange(1, 5))]
        writes = [line for _ in range(r.randrange(5)) for line in r.choice((
            ["RPUSH bl0 a"], ["LPUSH bl1 a b c"], ["ZADD bz 1 a 2 b"], [f"XADD bx {r.randrange(1, 5)} f v"], ["SET bto v"],
            ["SET bx v", "DEL bx"], ["DEL bx"], ["XGROUP DESTROY bx g"], ["XGROUP SETID bx g 0"], ["SET bl0 v", "DEL bl0"],
            ["RPUSH bto a", "RENAME bto bl1"], ["MULTI", "RPUSH bl0 a", "DEL bl0", "EXEC"], ["XINFO CONSUMERS bx g"],
            [("EVAL", "redis.call('ZADD', KEYS[1], 3, 'c') return redis.call('ZCARD', KEYS[1])", 1, "bz")]))]
        end = ["DEL bl0 bl1 bto", "RPUSH bl0 1 2 3 4 5 6 7 8", "RPUSH bl1 1 2 3 4 5 6 7 8", "ZADD bz 1 c 2 d 3 e 4 f 5 g 6 h 7 i 8 j",
               "XADD bx 9 f v", "LRANGE bl1 0 -1", "LRANGE bto 0 -1", "ZCARD bz", "XPENDING bx g", "DEL bx"]
        start = ["SELECT 0", ("DEL", *keys), "XGROUP CREATE bx g $ MKSTREAM"]
        return [Batch("a", self.commands(start)), Blocked(self.commands(waiters), self.commands(writes + end))]

    def invalidations(self):
        """The messages to a client that has read the first key of each command of another client."""
        steps = [Batch("cache", self.commands(["HELLO 3", "CLIENT TRACKING ON"]))]
        for write in self.some(8, lambda args: len(args) > 2 and invalidates_alike(args)):
            steps += [Batch("cache", self.commands([("TYPE", write.args[1])])), Batch("b", [write]), Batch("cache", [])]
        return [*steps, Batch("cache", self.commands(["CLIENT TRACKING OFF"]))]

    def monitored(self):
        is_shown = lambda args: self.is_queueable(args) and args[0].upper() not in (b"EXEC", b"DISCARD")  # noqa: E731
        commands = self.some(10, is_shown) + self.commands(["MULTI", "INCR n1", "GET n1", "EXEC"])
        return [Monitored(commands)]

    def silent(self):
        """Push messages are sent in spite of CLIENT REPLY."""
        lines = ["HELLO 3", "CLIENT REPLY OFF", "INCR n1", "SUBSCRIBE quiet", "UNSUBSCRIBE", "CLIENT REPLY ON",
                 "CLIENT REPLY SKIP", "PSUBSCRIBE q*", "PUNSUBSCRIBE", "CLIENT REPLY SKIP", "NOSUCH", "GET n1"]
        return [Batch("silent", self.commands(lines))]

    def login(self):
        return [Batch("a", self.commands([self.r.choice(("AUTH nosuch wrong", "HELLO 3 AUTH nosuch wrong"))]))]

    def paused(self):
        """Reads continue, and a write follows the end of the pause."""
        reads = ["CLIENT PAUSE 600000 WRITE", "GET paused", "EVAL_RO return(1) 0"]
        return [Batch("a", self.commands(["SELECT 0", "SET paused 1", *reads])),
                Blocked(self.commands(["INCR paused"]), self.commands(["GET paused", "CLIENT UNPAUSE"])),
                Batch("a", self.commands(["GETDEL paused"]))]

    def statistics(self):
        """The numbers of calls and of errors."""
        makers = self.source.get_like, self.source.counter, self.source.list, self.source.group
        commands = self.commands([self.r.choice(makers)() for _ in range(20)] + ["GET", "NOSUCH"])
        return [Batch("a", self.commands(["CONFIG RESETSTAT"]) + commands + self.commands(["INFO commandstats errorstats"]))]

    def watched(self):
        r = self.r
        keys = [self.source.key() for _ in range(r.choice((1, 1, 2, 3)))]
        watch = [self.command(b"WATCH", *keys)] + self.some(r.randrange(0, 4), self.is_queueable)
        if r.random() < 0.1:
            watch.append(self.command(b"UNWATCH"))
        changes = self.some(r.randrange(0, 4))
        if r.random() < 0.5:
            changes.append(self.command(*r.choice((
                (b"SET", keys[0], b"x"), (b"DEL", keys[0]), (b"APPEND", keys[0], b""), (b"EXPIRE", keys[0], b"5000"),
                (b"PERSIST", keys[0]), (b"SETBIT", keys[0], b"3", b"0"), (b"FLUSHALL",), (b"GET", keys[0]),
                (b"RENAME", keys[0], b"k9"), (b"SETRANGE", keys[0], b"0", b"")))))
        queued = self.some(r.randrange(0, 5), self.is_queueable)
        transaction = [self.command(b"MULTI"), *queued, self.command(b"EXEC")]
        return [Batch("a", watch), Batch("b", changes), Batch("a", transaction)]

    def pubsub(self):
        r = self.r
        # One pattern only: Redis sends a message to several matching patterns in no fixed order.
        pattern = r.choice((b"c*", b"c?", b"[cd]1"))
        protocol = self.command(b"HELLO", r.choice((b"2", b"3")))
        start = [self.command(*args) for args in r.sample((
            (b"SUBSCRIBE", b"c1"), (b"SUBSCRIBE", b"c2"), (b"SUBSCRIBE", b"c1", b"c1"), (b"PSUBSCRIBE", pattern),
            (b"PSUBSCRIBE", pattern, pattern), (b"PING",), (b"PING", b"x"), (b"GET", b"k1"),
            (b"SUBSCRIBE",), (b"UNSUBSCRIBE", b"never"), (b"SSUBSCRIBE", b"c1"), (b"SSUBSCRIBE", b"c1", b"c2"), (b"SUNSUBSCRIBE", b"c1"), (b"MULTI",), (b"NOSUCH",), (b"SET", b"k1")),
            r.randrange(2, 9))]
        sent = [self.command(r.choice((b"PUBLISH", b"PUBLISH", b"SPUBLISH")), r.choice((b"c1", b"c2", b"d1", b"other")), self.source.value())
                for _ in range(r.randrange(1, 10))]
        sent += [self.command(*args) for args in (
            (b"PUBSUB", b"NUMSUB", b"c1", b"c2", b"none"), (b"PUBSUB", b"NUMPAT"), (b"PUBSUB", b"CHANNELS", b"c1"),
            (b"PUBSUB", b"CHANNELS", b"none*"), (b"PUBSUB", b"NOSUCH"), (b"PUBSUB", b"NUMSUB"),
            (b"PUBSUB", b"SHARDNUMSUB", b"c1", b"c2"), (b"PUBSUB", b"SHARDCHANNELS", b"?1"), (b"PUBSUB", b"SHARDNUMSUB"))]
        end = [self.command(*args) for args in (
            (b"UNSUBSCRIBE", b"c2"), (b"UNSUBSCRIBE", b"c2"), (b"PUNSUBSCRIBE", b"nothing*", pattern),
            (b"SUNSUBSCRIBE", b"c2"), (b"SUNSUBSCRIBE",), (b"UNSUBSCRIBE",), (b"PUNSUBSCRIBE",), (b"GET", b"k1"), (b"RESET",), (b"GET", b"k1"))]
        return [Batch("s", [protocol]), Batch("s", start), Batch("b", sent), Batch("s", end)]

    def notifications(self):
        """The keyspace notifications of a batch, a transaction and scripts. Those of XREADGROUP on several streams have
        another order, and a key of MSETEX with a time in the past is removed at any moment."""
        is_in_order = lambda args: b"STREAMS" not in args[:-3] and not (  # noqa: E731
            b"MSETEX" in map(bytes.upper, args) and key_with_past_expiry(args))
        is_part = lambda args: is_in_order(args) and self.is_queueable(args)  # noqa: E731
        hashes = [self.source.hash() for _ in range(3)]
        scripts = [("EVAL", "redis.pcall(unpack(ARGV))", 0, *args) for args in hashes]
        transaction = [self.command("MULTI"), *self.some(5, is_part), self.command("EXEC")]
        return [Notified(self.some(BATCH, is_in_order) + transaction + self.commands(scripts))]

    def short_lived(self):
        r = self.r
        keys = r.sample(KEYS, r.randrange(1, 8))
        short = []
        for key in keys:
            life = r.randrange(1, 20)
            short += [self.command(*args) for args in r.choice((
                ((b"SET", key, self.source.value(), b"PX", life),), ((b"PSETEX", key, life, b"x"),),
                ((b"SET", key, b"1"), (b"PEXPIRE", key, life)), ((b"SET", key, b"1"), (b"GETEX", key, b"PX", life)),
                ((b"SETRANGE", key, b"0", b"x"), (b"PEXPIRE", key, life))))]
        names = (b"GET", b"EXISTS", b"TYPE", b"TTL", b"INCR", b"STRLEN", b"PERSIST", b"GETDEL")
        after = [self.command(r.choice(names), key) for key in keys]
        return [Batch("a", self.some(10) + short), Sleep(SHORT_SLEEP), Batch("a", after + self.some(10))]

    def scan(self):
        r = self.r
        options = r.choice(((), (b"COUNT", b"1"), (b"COUNT", b"1000"), (b"MATCH", b"k*"), (b"MATCH", b"k?"),
                            (b"MATCH", b"*[0-4]", b"COUNT", b"3"), (b"TYPE", b"string"), (b"TYPE", b"list"),
                            (b"MATCH", b"", b"COUNT", b"5"), (b"MATCH", b"k1", b"TYPE", b"STRING")))
        return [Scan(options)]

    def malformed(self):
        r = self.r
        pieces = (b"PING\r\n", b"PING\n", b"\r\n", b"\n", b"*1\r\n$4\r\nPING\r\n", b"*0\r\n", b"*-1\r\n", b"*-7\r\n",
                  b"*x\r\n", b"*\r\n", b"*1\r\n$-1\r\n", b"*1\r\n$x\r\n", b"*1\r\n:4\r\n", b"*1\r\nPING\r\n",
                  b"*1\r\n$536870913\r\n", b"*99999999999\r\n", b'GET "a\r\n', b"GET 'a' 'b\r\n", b'GET "a"b\r\n',
                  b"GET \"\\x4\"\r\n", b"get 'it\\'s'\r\n", b"  PING  \r\n", b"\tPING\r\n", b"PING\r\r\n",
                  b"ECHO \"\\n\"\r\n", b"ECHO a\0b\r\n", b"*2\r\n$4\r\nECHO\r\n$0\r\n\r\n",
                  b"*1\r\n$4\r\nPINGxxPING\r\n", b"QUIT\r\n",
                  b"*1\n$4\nPING\n", b"POST /\r\n", b"Host: x\r\n", b"ECHO ''\r\n", b"$4\r\n", b"+OK\r\n", b":1\r\n")
        return [RawBytes(b"".join(r.choice(pieces) for _ in range(r.randrange(1, 7))))]


class DistantCase(Case):
    """For a follower or the balancer: commands on keys, whose replies do not depend on the node."""

    def kinds(self):
        return [(50, self.plain), (12, self.transactions), (8, self.watched), (4, self.scan), (8, self.groups),
                (3, self.producers), (8, self.blocked), (3, self.lua), (6, self.notifications), (3, self.numbers),
                (3, self.lookups), (3, self.caches)]

    def some(self, count, is_allowed=lambda args: True):
        is_on_keys = lambda args: args[0].upper() not in (b"CLIENT", b"HELLO", b"ACL", b"AUTH", b"FUNCTION", b"RESET")  # noqa: E731
        # Times are compared on a single node only: a cluster may take longer than their tolerance.
        is_timeless = lambda args: args[0].upper() not in TOLERANCES  # noqa: E731
        return super().some(count, lambda args: is_on_keys(args) and is_timeless(args) and is_allowed(args))


class ValkeyCase(Case):
    """The commands to which Valkey has added options. Where the peers differ otherwise, Marline follows Redis."""

    def __init__(self, seed, number, grammar):
        super().__init__(seed, number, grammar)
        r, source = self.r, self.source
        names = ["set", "delifeq", "msetex", "bitcount", "zscan", "geosearch", "geosearchstore", "hsetex"]
        source.documented = Documented(source, grammar, names)
        fill = lambda: r.choice(([b"ZADD", b"z1", r.randrange(40) / 4, source.field()], [b"GEOADD", b"g1", *source.new_places()],  # noqa: E731
                                 [b"HGETALL", source.named(b"h")], [b"GET", source.key()], [b"DEL", b"h1"]))
        source.makers, source.weights, source.damage = [source.any_option, fill], [3, 1], lambda command: command

    def kinds(self):
        return [(1, self.plain)]
