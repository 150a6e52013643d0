"""Random commands to which two correct servers give the same replies.

Replies must not depend on timing. Relative expiries are long, and random, so that no two are equal by accident; short
ones are set at the end of a batch and read after a sleep that is much longer. differences.py compares replies whose
order or value varies.
"""

import re

from counters import CounterCommands
from documented import Documented
from elements import RANDOM, UNORDERED, CollectionCommands
from functions import FunctionCommands
from places import GeoCommands
from sorting import NOT_FOR_C, SortCommands, has_order
from streams import IDLE_MS, StreamCommands, has_times

# Limits of encodings: empty, embedded strings (44), bits, pages.
LENGTHS = (0, 1, 2, 7, 8, 9, 15, 16, 43, 44, 45, 63, 64, 65, 127, 128, 511, 512, 513, 4095, 4096)
INTEGERS = (0, 1, -1, 2, 7, 8, 10, 63, 64, 99, 127, 128, 255, 256, 9999, 10000, 2**31 - 1, 2**31, -2**31, 2**32,
            2**53, 2**62, 2**63 - 1, -2**63, -2**63 + 1)
USERS = (b"u1", b"u2", b"u3")
NOT_INTEGERS = (b"", b" 1", b"1 ", b"+1", b"01", b"-0", b"0x10", b"1.0", b"1e3", b"abc", b"9223372036854775808",
                b"-9223372036854775809", b"99999999999999999999", b"-", b"--1", b"1\0")
FLOATS = (b"0", b"0.1", b"-0.1", b"1.5", b"3.0e3", b"5.0e-3", b"1e17", b"-1e17", b"0.00000000000000001", b"10.50",
          b"123456789.123456789", b"1e-20", b"3.14159265358979323846", b"1e300", b"-1e300", b".5", b"5.", b"1E2", b"-0",
          b"0.30000000000000004", b"1e18", b"9007199254740993")
NOT_FLOATS = (b"abc", b"", b"nan", b"1.0.0", b"1 ", b" 1", b"inf", b"-inf", b"1e", b"0x1p3", b"1e5000")
FAR_SECONDS = 10_000_000
KEYS = [b"k%d" % n for n in range(24)] + [b"n%d" % n for n in range(6)] + [b"{tag}a", b"{tag}b", b"", b"\xff\x00\r\n",
                                                                        b"with space", b"K1"]

VARYING = {b"KEYS", b"RANDOMKEY", b"SCAN", b"INFO", b"TIME", b"MEMORY", b"CLIENT", b"COMMAND", b"OBJECT", b"TTL", b"PTTL",
           b"EXPIRETIME", b"PEXPIRETIME", b"HTTL", b"HPTTL", b"HEXPIRETIME", b"HPEXPIRETIME"} | UNORDERED | RANDOM

# Only one of the servers rejects some forms of these. `differences.INTENDED` needs that error, which a script may hide.
FAILING_OTHERWISE = {b"BITCOUNT", b"XACK", b"XACKDEL", b"XDELEX", b"XPENDING"}
ACL_RULES = (b"~k*", b"~n1", b"%R~k1*", b"%W~n*", b"%RW~{tag}a", b"~*", b"resetkeys", b"allkeys", b"+@read", b"-@write",
             b"+@string", b"-@fast", b"+@bitmap", b"-@keyspace", b"+get", b"-get", b"+set", b"-mset", b"-@connection",
             b"+client|getname", b"-client|setname", b"+client", b"-command", b"&c1", b"&*", b"resetchannels",
             b"+publish", b">pw", b"<pw", b"nopass", b"resetpass", b"on", b"off", b"(+get ~n*)", b"(~k* +@all -@read)",
             b"clearselectors", b"nosuch", b"+nosuch", b"%X~a", b"#1", b"(+get", b"+get)", b"+@nosuch", b"~a b")


class Commands(CollectionCommands, CounterCommands, FunctionCommands, GeoCommands, SortCommands, StreamCommands):
    """A source of commands; all randomness comes from `source`. `grammar`: that of the peer, see documented.py."""

    redirects = 1  # the weight of CLIENT TRACKING REDIRECT, which the balancer refuses

    def __init__(self, source, grammar):
        self.r = source
        self.documented = Documented(self, grammar)
        self.kinds = [
            (16, self.set), (8, self.get_like), (6, self.counter), (5, self.range), (4, self.many), (6, self.bits),
            (4, self.bitfield), (7, self.keyspace), (7, self.expire), (5, self.ttl), (3, self.get_changing),
            (2, self.lcs), (3, self.object), (3, self.connection), (3, self.unknown), (4, self.wrong_arity),
            (1, self.flush), (2, self.counting), (1, self.varying), (1, self.publish),
            (3, self.access), (5, self.script), (3, self.function), (14, self.hash), (14, self.list), (14, self.set_type), (22, self.sorted_set), (26, self.stream),
            (5, self.any_type), (12, self.geo), (6, self.hyperloglog), (16, self.sort),
            (30, self.group), (8, self.conditional), (6, self.bounded), (50, self.any_option),
        ]
        self.weights = [weight for weight, _ in self.kinds]
        self.makers = [maker for _, maker in self.kinds]

    def next(self):
        """One command; sometimes its arguments are damaged or its name is in lower or mixed case."""
        r = self.r
        command = [arg if isinstance(arg, bytes) else str(arg).encode()
                   for arg in r.choices(self.makers, self.weights)[0]()]
        if r.random() < 0.04:
            command = self.damage(command)
        roll = r.random()
        if roll < 0.15:
            command[0] = command[0].lower()
        elif roll < 0.2:
            command[0] = bytes(r.choice((b, b ^ 32)) if 65 <= b <= 90 or 97 <= b <= 122 else b for b in command[0])
        return command

    def damage(self, command):
        """Adds, removes, repeats or replaces an argument."""
        r = self.r
        command = list(command)
        at = r.randrange(1, len(command)) if len(command) > 1 else 0
        kind = r.randrange(4)
        if at == 0 or kind == 0:
            command.append(r.choice((b"x", b"1", b"EX", b"NX", b"")))
        elif kind == 1:
            del command[at]
        elif kind == 2:
            command.insert(at, command[at])
        else:
            command[at] = r.choice(NOT_INTEGERS)
        is_of_valkey = command[0] == b"HSETEX" and {b"NX", b"XX"} & set(map(bytes.upper, command))
        return command if safe(command) and not is_of_valkey else [b"PING"]

    # Arguments

    def key(self):
        return self.r.choice(KEYS)

    def value(self):
        r = self.r
        roll = r.random()
        if roll < 0.3:
            return str(r.choice(INTEGERS)).encode()
        if roll < 0.36:
            return r.choice(NOT_INTEGERS)
        if roll < 0.44:
            return r.choice(FLOATS)
        if roll < 0.7:
            return r.choice((b"a", b"hello", b"ohmytext", b"mynewtext", b"foobar", b"\xff\xf0\x00"))
        length = r.choice(LENGTHS)
        return r.choice((b"x", b"ab", b"\x00\xff", b"\r\n"))[:1] * length if r.random() < 0.5 else r.randbytes(length)

    def integer(self):
        r = self.r
        roll = r.random()
        if roll < 0.6:
            return r.randrange(-20, 20)
        if roll < 0.9:
            return r.choice(INTEGERS)
        return r.choice(NOT_INTEGERS)

    def offset(self):
        """A position in a string: usually inside, sometimes far outside, rarely no integer."""
        r = self.r
        roll = r.random()
        if roll < 0.75:
            return r.randrange(-20, 60)
        if roll < 0.9:
            return r.choice((0, -1, 511, 512, 4096, -4096, 2**31, -2**31, 2**63 - 1, -2**63))
        return r.choice(NOT_INTEGERS)

    def bit_offset(self):
        r = self.r
        roll = r.random()
        if roll < 0.85:
            return r.randrange(0, 300)
        if roll < 0.93:
            return r.choice((4095, 32768, 2**32, 2**33, -1, 2**63 - 1))
        return r.choice(NOT_INTEGERS)

    def seconds(self):
        return self.r.randrange(1000, FAR_SECONDS)

    def expiry(self):
        """An expiry option of SET and GETEX: far in the future, past, or invalid."""
        r = self.r
        roll = r.random()
        if roll < 0.3:
            return [b"EX", self.seconds()]
        if roll < 0.5:
            return [b"PX", self.seconds() * 1000 + r.randrange(1000)]
        if roll < 0.65:
            return [b"EXAT", 4_000_000_000 + r.randrange(10**8)]
        if roll < 0.8:
            return [b"PXAT", 4_000_000_000_000 + r.randrange(10**11)]
        return [r.choice((b"EX", b"PX", b"EXAT", b"PXAT")),
                r.choice((b"0", b"-1", b"abc", b"", b"9223372036854775807", b"9223372036854775", b"1.5"))]

    # Kinds of commands

    def set(self):
        r = self.r
        roll = r.random()
        if roll < 0.4:
            return [b"SET", self.key(), self.value()]
        if roll < 0.85:
            options = []
            if r.random() < 0.5:
                options.append(self.expiry())
            if r.random() < 0.2:
                options.append([b"KEEPTTL"])
            if r.random() < 0.4:
                options.append([r.choice((b"NX", b"XX", b"nx", b"xX"))])
            if r.random() < 0.3:
                options.append([b"GET"])
            if r.random() < 0.08:
                options.append([r.choice((b"NX", b"XX", b"PX", b"EX", b"FOO", b"PERSIST"))])
            r.shuffle(options)
            return [b"SET", self.key(), self.value()] + [word for option in options for word in option]
        if roll < 0.9:
            return [b"SETNX", self.key(), self.value()]
        name = r.choice((b"SETEX", b"PSETEX"))
        seconds = self.seconds() * (1000 if name == b"PSETEX" else 1)
        return [name, self.key(), r.choice((seconds, seconds, seconds, 0, -1, b"x", 2**63 - 1)), self.value()]

    def any_option(self):
        command = self.documented.command()
        return command if safe(command) else [b"PING"]

    def digest(self):
        """That of `hello`, another one, or an invalid one."""
        return self.r.choice((b"9555e8555c62dcfd", b"9555E8555C62DCFD", b"0123456789abcdef", b"x" * 16))

    def conditional(self):
        r, key = self.r, self.r.choice(KEYS[:3])
        condition = r.choice(([r.choice((b"IFEQ", b"IFNE")), r.choice((b"hello", b"a"))], [r.choice((b"IFDEQ", b"ifdne")), self.digest()]))
        options = r.choice(([], [], [b"GET"], [b"KEEPTTL"], self.expiry(), condition, [b"IFEQ", b"a"]))
        pairs = [word for name in r.sample(KEYS[:4], 2) for word in (name, b"hello")]
        return r.choice(([b"SET", key, r.choice((b"hello", b"a")), *condition, *options], [b"DELEX", key, *condition],
                         [b"DIGEST", self.key()], [b"MSETEX", 2, *pairs, *options, *r.choice(([], [b"XX"], [b"NX"]))]))

    def bounded(self):
        r, is_float = self.r, self.r.random() < 0.4
        number = lambda: r.choice(FLOATS + NOT_FLOATS[-5:]) if is_float else self.integer()  # noqa: E731
        options = [[b"LBOUND", number()], [b"UBOUND", number()], [b"SATURATE"], self.expiry(), [r.choice((b"ENX", b"PERSIST"))]]
        chosen = [word for option in r.sample(options, r.randrange(4)) for word in option]
        return [b"INCREX", r.choice(KEYS[24:30]), b"BYFLOAT" if is_float else b"BYINT", number(), *chosen]

    def get_like(self):
        return [self.r.choice((b"GET", b"GET", b"GET", b"STRLEN", b"TYPE")), self.key()]

    def get_changing(self):
        r = self.r
        name = r.choice((b"GETSET", b"GETDEL", b"GETEX"))
        if name == b"GETSET":
            return [name, self.key(), self.value()]
        if name == b"GETDEL":
            return [name, self.key()]
        return [name, self.key()] + r.choice(([], [b"PERSIST"], self.expiry(), self.expiry() + [b"PERSIST"],
                                              [b"KEEPTTL"]))

    def counter(self):
        r = self.r
        roll = r.random()
        key = r.choice(KEYS[24:30]) if r.random() < 0.7 else self.key()
        if roll < 0.4:
            return [r.choice((b"INCR", b"DECR")), key]
        if roll < 0.7:
            return [r.choice((b"INCRBY", b"DECRBY")), key, self.integer()]
        return [b"INCRBYFLOAT", key, r.choice(FLOATS if r.random() < 0.85 else NOT_FLOATS)]

    def range(self):
        r = self.r
        roll = r.random()
        if roll < 0.3:
            return [b"APPEND", self.key(), self.value()]
        if roll < 0.55:
            at = r.choice((0, 1, 5, 43, 44, 511, 512, 4000, -1, 536870912, 2**31, b"x", 2**63 - 1))
            return [b"SETRANGE", self.key(), at, r.choice((b"", b"x", b"hello", b"\0\xff"))]
        return [r.choice((b"GETRANGE", b"GETRANGE", b"SUBSTR")), self.key(), self.offset(), self.offset()]

    def many(self):
        r = self.r
        roll = r.random()
        count = r.randrange(1, 6)
        if roll < 0.4:
            return [b"MGET"] + [self.key() for _ in range(count)]
        name = b"MSET" if roll < 0.75 else b"MSETNX"
        return [name] + [word for _ in range(count) for word in (self.key(), self.value())] + \
            ([self.key()] if r.random() < 0.05 else [])

    def bits(self):
        r = self.r
        name = r.choice((b"SETBIT", b"SETBIT", b"GETBIT", b"BITCOUNT", b"BITCOUNT", b"BITPOS", b"BITPOS", b"BITOP"))
        if name == b"SETBIT":
            at = self.bit_offset()
            if isinstance(at, int) and 10**6 < at < 2**32:
                at = 77
            return [name, self.key(), at, r.choice((0, 1, 0, 1, 1, 2, b"x"))]
        if name == b"GETBIT":
            return [name, self.key(), self.bit_offset()]
        if name == b"BITOP":
            how = r.choice((b"AND", b"OR", b"XOR", b"NOT", b"DIFF", b"DIFF1", b"ANDOR", b"ONE", b"and", b"NAND"))
            return [name, how, self.key()] + [self.key() for _ in range(r.choice((1, 1, 2, 3)))]
        span = r.choice(([], [self.offset()], [self.offset(), self.offset()],
                         [self.offset(), self.offset(), r.choice((b"BIT", b"BYTE", b"bit", b"NIBBLE"))]))
        if name == b"BITPOS":
            return [name, self.key(), r.choice((0, 1, 0, 1, 2, b"x"))] + span
        return [name, self.key()] + span

    def bitfield(self):
        r = self.r
        readonly = r.random() < 0.25
        words = []
        for _ in range(r.randrange(0, 5)):
            kind = r.choice(("i%d", "u%d")) % r.choice((1, 2, 4, 5, 7, 8, 9, 13, 16, 31, 32, 33, 62, 63, 64))
            if r.random() < 0.04:
                kind = r.choice(("i0", "u65", "i65", "x8", "i", "8", "i8x", ""))
            at = r.choice((r.randrange(0, 100), "#%d" % r.randrange(0, 12), r.randrange(0, 4000), -1, "#", "x", "#-1")
                          if r.random() < 0.2 else (r.randrange(0, 100), "#%d" % r.randrange(0, 12)))
            if readonly and r.random() < 0.9 or r.random() < 0.3:
                words += [b"GET", kind, at]
            elif r.random() < 0.5:
                words += [b"SET", kind, at, self.integer()]
            elif r.random() < 0.6:
                words += [b"INCRBY", kind, at, self.integer()]
            else:
                words += [b"OVERFLOW", r.choice((b"WRAP", b"SAT", b"FAIL", b"fail", b"NONE")),
                          b"INCRBY", kind, at, self.integer()]
        return [b"BITFIELD_RO" if readonly else b"BITFIELD", self.key()] + words

    def keyspace(self):
        r = self.r
        roll = r.random()
        if roll < 0.5:
            return [r.choice((b"DEL", b"UNLINK", b"EXISTS", b"TOUCH", b"EXISTS"))] + \
                [self.key() for _ in range(r.choice((1, 1, 1, 2, 3)))]
        if roll < 0.7:
            return [r.choice((b"RENAME", b"RENAMENX")), self.key(), self.key()]
        if roll < 0.85:
            return [b"COPY", self.key(), self.key()] + r.choice(([], [b"REPLACE"], [b"DB", self.db()], [b"DB", b"x"],
                                                                 [b"DB", self.db(), b"REPLACE"], [b"FOO"]))
        if roll < 0.93:
            return [b"MOVE", self.key(), self.db()]
        return [b"PERSIST", self.key()]

    def db(self):
        return self.r.choice((0, 0, 0, 1, 1, 2, 15, 16, -1))

    def counting(self):
        r = self.r
        return r.choice(([b"DBSIZE"], [b"RANDOMKEY"], [b"KEYS", b"*"], [b"KEYS", b"k?"], [b"KEYS", b"k[1-3]*"],
                         [b"KEYS", b"[^k]*"], [b"KEYS", b"\\k1"], [b"KEYS", b""], [b"KEYS", b"K1"], [b"KEYS", b"*1*"],
                         [b"SCAN", b"x"], [b"SCAN", b"0", b"COUNT", b"0"], [b"SCAN", b"0", b"FOO"],
                         [b"SCAN", b"0", b"COUNT", b"x"], [b"SCAN", b"0", b"MATCH"]))

    def expire(self):
        r = self.r
        name = r.choice((b"EXPIRE", b"PEXPIRE", b"EXPIREAT", b"PEXPIREAT"))
        roll = r.random()
        if roll < 0.8:
            amount = {b"EXPIRE": self.seconds, b"PEXPIRE": lambda: self.seconds() * 1000 + r.randrange(1000),
                      b"EXPIREAT": lambda: 4_000_000_000 + r.randrange(10**8),
                      b"PEXPIREAT": lambda: 4_000_000_000_000 + r.randrange(10**11)}[name]()
        elif roll < 0.9:
            amount = r.choice((0, 1, -1, -1000)) if name.endswith(b"AT") else r.choice((0, -1, -100_000))
        else:
            amount = r.choice(NOT_INTEGERS + (2**63 - 1, -2**63, 9223372036854775))
        options = r.choice(([], [], [], [b"NX"], [b"XX"], [b"GT"], [b"LT"], [b"gt"], [b"NX", b"XX"], [b"GT", b"LT"],
                            [b"XX", b"GT"], [b"FOO"], [b"NX", b"GT"]))
        return [name, self.key(), amount] + options

    def ttl(self):
        return [self.r.choice((b"TTL", b"PTTL", b"EXPIRETIME", b"PEXPIRETIME")), self.key()]

    def lcs(self):
        r = self.r
        return [b"LCS", self.key(), self.key()] + r.choice(([], [b"LEN"], [b"IDX"], [b"IDX", b"MINMATCHLEN", b"2"],
                                                            [b"IDX", b"WITHMATCHLEN"], [b"LEN", b"IDX"], [b"FOO"],
                                                            [b"IDX", b"MINMATCHLEN", b"x"]))

    def object(self):
        r = self.r
        return r.choice(([b"OBJECT", b"ENCODING", self.key()], [b"OBJECT", b"encoding", self.key()],
                         [b"OBJECT", b"REFCOUNT", self.key()], [b"OBJECT", b"FREQ", self.key()],
                         [b"OBJECT", b"NOSUCH", self.key()], [b"OBJECT", b"ENCODING"]))

    def connection(self):
        r = self.r
        return r.choice((
            [b"PING"], [b"PING", self.value()], [b"ECHO", self.value()], [b"SELECT", b"0"], [b"SELECT", b"0"], [b"SELECT", b"x"],
            [b"SELECT", self.db()], [b"SWAPDB", self.db(), self.db()], [b"CLIENT", b"SETNAME", b"name%d" % r.randrange(9)], [b"CLIENT", b"GETNAME"],
            [b"CLIENT", b"SETNAME", b"with space"], [b"CLIENT", b"SETNAME", b""], [b"CLIENT", b"NOSUCH"],
            [b"HELLO", b"2"], [b"HELLO", b"3"], [b"HELLO"], [b"HELLO", b"4"], [b"HELLO", b"3", b"SETNAME", b"x"],
            [b"HELLO", b"2", b"FOO"], [b"HELLO", b"3", b"AUTH", b"default", b"wrong"],
            [b"COMMAND", b"GETKEYS", b"SET", b"a", b"1"], [b"COMMAND", b"GETKEYS", b"MSET", b"a", b"1", b"b", b"2"],
            [b"COMMAND", b"GETKEYS", b"BITOP", b"AND", b"d", b"a", b"b"], [b"COMMAND", b"GETKEYS", b"PING"],
            [b"COMMAND", b"GETKEYS", b"NOSUCH", b"a"], [b"COMMAND", b"GETKEYS", b"GET"],
            [b"UNWATCH"], [b"DISCARD"], [b"EXEC"], [b"RESET", b"x"], [b"AUTH", b"x"],
        ))

    def tracking(self):
        """Client-side caching, and commands that end the exception of CLIENT CACHING."""
        r = self.r
        if r.random() < 0.4:
            return r.choice(([b"CLIENT", b"CACHING", r.choice((b"YES", b"no", b"x"))], [b"CLIENT", b"TRACKINGINFO"],
                             [b"CLIENT", b"GETREDIR"], [b"PING"], [b"GET", b"a"], [b"GET"], [b"RESET"]))
        options = [], [b"BCAST"], [b"OPTIN"], [b"OPTOUT"], [b"noloop"], [b"REDIRECT", r.choice((b"0", b"-1", b"x", b"999999"))], \
            [b"REDIRECT"], [b"x"]
        # Redis sends two replies if a prefix overlaps with another one than the first.
        prefixes = [word for _ in range(r.choice((0, 0, 0, 1, 2))) for word in (b"PREFIX", r.choice((b"", b"a", b"ab", b"b", b"c\0d")))]
        chosen = r.choices(options, (8, 4, 3, 3, 2, self.redirects, self.redirects, 1), k=r.randrange(4))
        words = [b"CLIENT", b"TRACKING", r.choice((b"ON", b"ON", b"on", b"OFF", b"x"))] + sum(chosen, [])
        return words + ([b"BCAST"] if prefixes and r.random() < 0.8 else []) + prefixes

    def unknown(self):
        r = self.r
        name = r.choice((b"NOSUCH", b"GTE", b"", b"set2", b"x" * 140, b"a\r\nb", b"\xff", b"GET "))
        return [name] + [r.choice((b"a", b"b c", b"y" * 100, b"\r\n", b"")) for _ in range(r.randrange(0, 4))]

    def wrong_arity(self):
        r = self.r
        name = r.choice((b"GET", b"SET", b"SETNX", b"SETEX", b"GETSET", b"GETDEL", b"GETEX", b"MGET", b"MSET",
                         b"APPEND", b"STRLEN", b"SETRANGE", b"GETRANGE", b"INCR", b"INCRBY", b"INCRBYFLOAT", b"LCS",
                         b"SETBIT", b"GETBIT", b"BITCOUNT", b"BITPOS", b"BITOP", b"BITFIELD", b"DEL", b"EXISTS",
                         b"TYPE", b"RENAME", b"COPY", b"KEYS", b"EXPIRE", b"TTL", b"PERSIST", b"WATCH", b"PUBLISH",
                         b"ECHO", b"SELECT", b"OBJECT", b"CLIENT", b"SUBSTR", b"MSETNX", b"DBSIZE", b"RANDOMKEY",
                         b"TOUCH", b"UNLINK", b"HSET", b"HGET", b"HGETALL", b"LPUSH", b"LPOP", b"LRANGE", b"LMOVE", b"SADD",
                         b"SPOP", b"SMOVE", b"SINTERCARD", b"ZADD", b"ZRANGE", b"ZPOPMIN", b"ZUNIONSTORE", b"ZMPOP"))
        command = [name] + [b"a"] * r.choice((0, 0, 1, 2, 3, 6))
        return command if safe(command) else [b"GET"]

    def flush(self):
        r = self.r
        if r.random() < 0.8:
            return [b"DBSIZE"]
        return r.choice(([b"FLUSHALL"], [b"FLUSHDB"], [b"FLUSHALL", b"SYNC"], [b"FLUSHDB", b"async"],
                         [b"FLUSHALL", b"x"]))

    def varying(self):
        return self.r.choice(([b"INFO"], [b"INFO", b"nosuch"], [b"TIME"], [b"MEMORY", b"USAGE", self.key()],
                              [b"OBJECT", b"IDLETIME", self.key()], [b"CLIENT", b"ID"], [b"COMMAND", b"COUNT"]))

    def access(self):
        """Users, and what they would be allowed to do. No connection uses them: batches end with a PING."""
        r = self.r
        user = r.choice(USERS)
        if r.random() < 0.4:
            rules = [r.choice(ACL_RULES) for _ in range(r.randrange(0, 6))]
            command = [b"ACL", b"SETUSER", user, r.choice((b"reset", b"on", b"+@all"))] + rules
            return command if safe(command) else [b"ACL", b"WHOAMI"]
        if r.random() < 0.1:
            return r.choice(([b"ACL", b"DELUSER", user], [b"ACL", b"DELUSER", b"default"], [b"ACL", b"WHOAMI"],
                             [b"ACL", b"CAT", b"nosuch"], [b"ACL", b"CAT"],
                             [b"ACL", b"GETUSER", b"nosuch"], [b"ACL", b"GENPASS", b"x"], [b"ACL", b"NOSUCH"]))
        kind = r.choice((self.set, self.get_like, self.counter, self.range, self.many, self.bits, self.bitfield,
                         self.keyspace, self.expire, self.ttl, self.get_changing, self.connection, self.publish))
        return [b"ACL", b"DRYRUN", user] + kind()

    def script(self):
        """A command in a script or function, directly or through redis.pcall, and what it leaves."""
        r = self.r
        kind = r.choice((self.set, self.get_like, self.counter, self.range, self.many, self.bits, self.keyspace,
                         self.expire, self.get_changing, self.flush, self.unknown, self.wrong_arity, self.hash, self.list,
                         self.set_type, self.sorted_set, self.stream, self.geo, self.hyperloglog, self.sort, self.group,
                         self.conditional, self.bounded, self.any_option))
        command = [arg if isinstance(arg, bytes) else str(arg).encode() for arg in kind()]
        if not safe(command) or varies(command):
            command = [b"PING"]
        if r.random() < 0.3:
            return self.call([1, self.key()] + command)
        if command[0][:1] in b"zZ":
            return [b"EVAL", b"return redis.call(unpack(ARGV))", 1, self.key()] + command
        is_raised = r.random() < 0.5 or command[0].upper() in FAILING_OTHERWISE
        call = b"redis.call(unpack(ARGV))" if is_raised else b"redis.pcall(unpack(ARGV))"
        text = r.choice((b"return %s", b"local a = %s return {a, redis.call('GET', KEYS[1])}",
                         b"redis.call('SET', KEYS[1], 'x') return %s", b"return {pcall(function() return %s end)}",
                         b"return type(%s)", b"local a = %s return type(a) == 'string' and #a or cjson.encode({type(a) ~= 'table' and a})")) % call
        return [b"EVAL", text, 1, self.key()] + command

    def publish(self):
        return [self.r.choice((b"PUBLISH", b"SPUBLISH")), self.r.choice((b"unheard", b"", b"c1")), self.value()]


def varies(command):
    """Whether correct replies may differ, so that they cannot be compared within the reply of a script."""
    words = [word.upper() for word in command]
    return words[0] in VARYING or has_times(words)


def safe(command):
    """Whether a damaged command still gets exactly one reply and leaves the connection and the comparison intact: no
    relative expiry so short that the replies depend on timing."""
    name = command[0].upper()
    if name in (b"SUBSCRIBE", b"PSUBSCRIBE", b"SSUBSCRIBE", b"MONITOR", b"QUIT", b"SHUTDOWN", b"WATCH", b"MULTI"):
        return False
    if name == b"ACL":
        # Redis accepts more names of users, and its errors quote a rule up to a NUL byte. It ignores a selector without
        # an end if another one follows.
        is_changed = len(command) > 2 and command[1].upper() == b"SETUSER"
        unclosed = [word for word in command if word.startswith(b"(") and not word.endswith(b")")]
        return not is_changed or command[2] in USERS and b"\0" not in b"".join(command) and len(unclosed) < 2
    if name == b"XACK" and any(not re.fullmatch(rb"\d+(-\d+)?", word) for word in command[3:]):
        return False  # Redis looks for the group first
    if (name[:1] == b"Z" or name[:3] == b"GEO") and not NOT_FOR_C.isdisjoint(command) or name[:1] == b"X" and any(b"\0" in word for word in command):
        return False  # Marline reads no hexadecimal numbers, and no strings of C
    if len(command) > 1 and not has_order(command):
        return False
    if name.startswith(b"GEORADIUSBYMEMBER"):
        return False  # Redis ignores the radius if the key does not exist
    if name.endswith(b"SCAN") and len(command) > 2 and command[2] != b"0":
        return False  # nor negative cursors
    if name == b"XREADGROUP" and b"CLAIM" in command and (b"COUNT" in command or b"%d" % IDLE_MS not in command):
        return False  # the result would depend on the milliseconds of the deliveries
    if name in (b"XCLAIM", b"XAUTOCLAIM", b"XPENDING") and not all(word in (b"0", b"%d" % IDLE_MS) for word in idle_times(command)):
        return False
    if name in (b"HEXPIRE", b"HPEXPIRE") and len(command) > 2 and is_short(command[2]):
        return False
    if name == b"SET" and any(word.upper().startswith(b"IF") for word in command[3:]) and {b"NX", b"XX"} & set(command):
        return False  # Redis accepts NX after IFEQ, but not before
    if name == b"SET" and any(word.upper() in (b"IFDEQ", b"IFDNE") and len(after) != 16 for word, after in zip(command, command[1:])):
        return False  # with GET, Redis sends two replies
    if name.endswith(b"SCAN") and name != b"SCAN" and b"10000" not in command and b"0" not in command[3:]:
        return False  # the first part of a large collection is any
    if name in (b"AUTH", b"HELLO") and (b"AUTH" in command[1:] or name == b"AUTH" and len(command) > 2):
        return False  # in a pipeline, Redis sends no reply to a failed login
    if name == b"SPOP":
        return len(command) == 3 and command[2] == b"1000"
    if name in (b"EXPIRE", b"PEXPIRE", b"SETEX", b"PSETEX"):
        return not (len(command) > 2 and is_short(command[2]))
    for at, word in enumerate(command):
        if word.upper() in (b"EX", b"PX") and at + 1 < len(command) and is_short(command[at + 1]):
            return False
    return name not in (b"INFO", b"SCAN", b"COMMAND")


def idle_times(command):
    """The least idle time among the arguments of XCLAIM, XAUTOCLAIM or XPENDING."""
    return command[4:5] if command[0].upper() != b"XPENDING" or command[3:4] == [b"IDLE"] else []


def is_short(word):
    return word.isdigit() and 0 < int(word) < 1000 * 1000


def key_with_past_expiry(command):
    """The key of a command that may set a past expiry, else None. Redis removes such a key when it is next read, so it
    has to be read at once for DBSIZE to be the same."""
    words = [word.upper() for word in command]
    return command[1] if len(command) > 2 and (b"EXAT" in words or b"PXAT" in words or b"EXPIRE" in words[0]) else None
