"""Random commands on hashes whose fields expire."""

from cases import BATCH, SHORT_SLEEP, Batch, Case, DistantCase, Sleep
from commands import Commands

FAR_MS = 3_000_000_000_000
CONDITIONS = ([], [], [], [b"NX"], [b"XX"], [b"GT"], [b"LT"], [b"NX", b"XX"], [b"nx", b"NX"], [b"X"])


class FieldCommands(Commands):
    """A source of these commands."""

    def __init__(self, source, grammar):
        super().__init__(source, grammar)
        self.makers = [self.hash, self.expire_fields, self.read_times, self.with_options, self.generic]
        self.weights = [5, 5, 3, 6, 1]

    def hash(self):
        command = super().hash()
        # Redis 8 has other limits, and its HRANDFIELD another order of checks.
        return command if command[0] != b"HRANDFIELD" else [b"HLEN", command[1]]

    def generic(self):
        key, other = self.named(b"h"), self.named(b"h")
        return self.r.choice((
            [b"DEL", key], [b"EXISTS", key], [b"TYPE", key], [b"RENAME", key, other], [b"COPY", key, other, b"REPLACE"],
            [b"SET", self.key(), b"1"], [b"PERSIST", key], [b"EXPIRE", key, self.seconds()]))

    def block(self, with_values=False):
        """FIELDS, a number that is most often correct, and fields."""
        r, fields = self.r, self.fields(8)
        count = len(fields) if r.random() < 0.95 else r.choice((0, -1, 1, 2, 5, 2**31, 2**63, b"x", b""))
        words = [word for field in fields for word in (field, self.value())] if with_values else fields
        return [b"FIELDS" if r.random() < 0.98 else b"FIELD", count, *words]

    def time(self):
        """The name of an option, and a time in the far future, in the past, or an invalid one."""
        r, roll = self.r, self.r.random()
        if roll < 0.1:
            return r.choice((b"EX", b"PX", b"EXAT", b"PXAT")), r.choice((-1, 2**46, 2**62, 2**63 - 1, b"x", b"", b"1.5"))
        if roll < 0.25:
            return r.choice(((b"EX", 0), (b"PX", 0), (b"EXAT", 1), (b"PXAT", 1)))
        return r.choice(((b"EX", self.seconds()), (b"PX", self.seconds() * 1000), (b"EXAT", FAR_MS // 1000 + r.randrange(9)),
                         (b"PXAT", FAR_MS + r.randrange(9))))

    def expire_fields(self):
        option, time = self.time()
        name = {b"EX": b"HEXPIRE", b"PX": b"HPEXPIRE", b"EXAT": b"HEXPIREAT", b"PXAT": b"HPEXPIREAT"}[option]
        condition = self.r.choice(CONDITIONS)
        parts = [condition, self.block()] if self.r.random() < 0.8 else [self.block(), condition]
        return [name, self.named(b"h"), time, *parts[0], *parts[1]]

    def read_times(self):
        names = (b"HTTL", b"HPTTL", b"HEXPIRETIME", b"HPEXPIRETIME", b"HPEXPIRETIME", b"HPERSIST", b"HGETDEL")
        return [self.r.choice(names), self.named(b"h"), *self.block()]

    def with_options(self):
        r, is_set = self.r, self.r.random() < 0.6
        options = []
        if r.random() < 0.6:
            options.append(list(self.time()) if r.random() < 0.7 else [b"KEEPTTL" if is_set else b"PERSIST"])
        if r.random() < 0.3:
            options.append([r.choice((b"FNX", b"FXX"))])
        if r.random() < 0.03:
            options.append(r.choice(([b"KEEPTTL"], [b"PERSIST"], [b"EX"], [b"x"], [b"FXX"])))
        options.append(self.block(is_set))
        if r.random() < 0.2:
            r.shuffle(options)
        return [b"HSETEX" if is_set else b"HGETEX", self.named(b"h"), *(word for option in options for word in option)]


class FieldCase(Case):
    """A test case of these commands."""

    def __init__(self, seed, number, grammar):
        super().__init__(seed, number, grammar)
        self.source = FieldCommands(self.r, grammar)

    def kinds(self):
        return [(60, self.plain), (10, self.transactions), (8, self.watched), (6, self.notifications), (10, self.short_lived)]

    def short_lived(self):
        """Fields that expire before the next batch, which reads what does not depend on their removal."""
        r, short = self.r, []
        for _ in range(r.randrange(1, 12)):
            key, field, life = b"h%d" % r.randrange(4), self.source.field(), r.randrange(1, 20)
            short += [self.command(*args) for args in r.choice((
                ((b"HSETEX", key, b"PX", life, b"FIELDS", 1, field, b"1"),), ((b"HPEXPIRE", key, life, b"FIELDS", 1, field),),
                ((b"HGETEX", key, b"PX", life, b"FIELDS", 1, field),)))]
        names = (b"HGETALL", b"HKEYS", b"HVALS")
        after = [self.command(r.choice(names), b"h%d" % number) for number in range(4)]
        after += [self.command(*args) for _ in range(10) for args in [r.choice((
            (b"HGET", b"h1", self.source.field()), (b"HMGET", b"h2", *self.source.fields()),
            (b"HINCRBY", b"h3", b"n", 1), (b"HSETNX", b"h3", self.source.field(), b"x"),
            (b"HPEXPIRETIME", b"h0", b"FIELDS", 1, self.source.field())))]]
        # HLEN counts expired fields in Redis until they are removed, so the case goes on without them.
        end = [self.command(b"FLUSHALL")]
        return [Batch("a", self.some(BATCH) + short), Sleep(SHORT_SLEEP), Batch("a", after + end)]


class DistantFieldCase(DistantCase):
    """The same commands for a follower or the balancer."""

    def __init__(self, seed, number, grammar):
        super().__init__(seed, number, grammar)
        self.source = FieldCommands(self.r, grammar)

    def kinds(self):
        return [(2, self.plain), (1, self.notifications)]
