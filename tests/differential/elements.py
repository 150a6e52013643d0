"""Random commands on lists, sets, sorted sets and hashes."""

FIELDS = [b"f%d" % number for number in range(12)] + [b"", b"10", b"-3", b"007", b"a" * 64, b"b" * 65, b"\r\n"]
SCORES = (0, 1, 1, 2, 2, 3, 5, 10, -1, -7, b"1.5", b"2.25", b"0.1", b"-0.5", b"1e10", b"3e20", b"1e-7", b"inf", b"-inf", b"+inf",
          b"0x10", b"-0X1.8p1")
NOT_SCORES = (b"nan", b"", b"x", b"1 ", b" 1", b"1e999", b"(1", b"0x", b"0x1p1024")
# Their order is that of a hash table, or they choose at random.
UNORDERED = {b"SMEMBERS", b"SINTER", b"SUNION", b"SDIFF", b"HGETALL", b"HKEYS", b"HVALS", b"HSCAN", b"SSCAN", b"ZSCAN", b"SPOP"}
RANDOM = {b"SRANDMEMBER", b"HRANDFIELD", b"ZRANDMEMBER"}


class CollectionCommands:
    """Needs `r`, `value` and `key` of Commands."""

    def named(self, letter):
        """A key that most often has this type."""
        return self.key() if self.r.random() < 0.04 else letter + b"%d" % self.r.randrange(4)

    def field(self):
        return self.r.choice(FIELDS) if self.r.random() < 0.95 else self.value()

    def fields(self, most=4):
        return [self.field() for _ in range(self.r.choice((1, 1, 1, 2, most)))]

    def score(self):
        return self.r.choice(SCORES if self.r.random() < 0.97 else NOT_SCORES)

    def position(self):
        return self.r.choice((0, 1, 2, 3, 5, 100, -1, -2, -3, -100, -1, 0, b"x" if self.r.random() < 0.3 else 0))

    def count(self):
        return self.r.choice((1, 2, 3, 0, 100, -1, b"x") if self.r.random() < 0.2 else (1, 2, 3, 100))

    def hash(self):
        r, key, field = self.r, self.named(b"h"), self.field()
        pairs = [word for name in self.fields(8) for word in (name, self.value())]
        return r.choice((
            [b"HSET", key, *pairs], [b"HSET", key, *pairs], [b"HSET", key, *pairs], [b"HMSET", key, *pairs],
            [b"HSETNX", key, field, self.value()], [b"HGET", key, field], [b"HGET", key, field],
            [b"HMGET", key, *self.fields()], [b"HGETALL", key], [b"HKEYS", key], [b"HVALS", key], [b"HLEN", key],
            [b"HEXISTS", key, field], [b"HSTRLEN", key, field], [b"HDEL", key, *self.fields()],
            [b"HINCRBY", key, field, self.integer()], [b"HINCRBY", key, b"n", self.r.randrange(-5, 50)],
            [b"HINCRBYFLOAT", key, r.choice((b"n", field)), r.choice((b"1.5", b"-0.1", b"3", b"x", b"1e3", b"inf"))],
            [b"HRANDFIELD", key], [b"HRANDFIELD", key, r.choice((0, 1, -3, 100, b"x"))],
            [b"HRANDFIELD", key, 2, r.choice((b"WITHVALUES", b"WITHSCORES"))],
            [b"HSCAN", key, 0, b"COUNT", 10_000], [b"HSCAN", key, 0, b"MATCH", b"f?", b"COUNT", 10_000]))

    def set_type(self):
        r, key, other = self.r, self.named(b"s"), self.named(b"s")
        keys = [self.named(b"s") for _ in range(r.choice((1, 2, 2, 3)))]
        members = r.choice((self.fields(8), [r.randrange(20) for _ in range(r.randrange(1, 9))]))
        return r.choice((
            [b"SADD", key, *members], [b"SADD", key, *members], [b"SADD", key, *members], [b"SREM", key, *members],
            [b"SISMEMBER", key, members[0]], [b"SMISMEMBER", key, *members], [b"SCARD", key], [b"SMEMBERS", key],
            [b"SPOP", key, 1000], [b"SPOP", key, r.choice((0, -1, b"x"))], [b"SRANDMEMBER", key],
            [b"SRANDMEMBER", key, r.choice((0, 2, -4, 100))], [b"SMOVE", key, other, members[0]],
            [r.choice((b"SINTER", b"SUNION", b"SDIFF")), *keys], [r.choice((b"SINTER", b"SUNION", b"SDIFF")), *keys],
            [r.choice((b"SINTERSTORE", b"SUNIONSTORE", b"SDIFFSTORE")), other, *keys],
            [b"SINTERCARD", len(keys), *keys, *r.choice(([], [b"LIMIT", 1], [b"LIMIT", 0], [b"LIMIT", -1], [b"X"]))],
            [b"SINTERCARD", r.choice((0, 9, b"x")), *keys],
            [b"SSCAN", key, 0, b"COUNT", 10_000], [b"SSCAN", key, 0, b"COUNT", 0]))

    def score_range(self):
        r = self.r
        bound = lambda: r.choice((b"-inf", b"+inf", b"inf", 0, 1, 2, b"(1", b"(2", b"1.5", 10, b"(", b"x")  # noqa: E731
                                 if r.random() < 0.2 else (b"-inf", b"+inf", 0, 1, 2, 3, b"(1", b"(2", -1, 5))
        return [bound(), bound()]

    def lex_range(self):
        r = self.r
        bound = lambda: r.choice((b"-", b"+", b"[f3", b"(f3", b"[f7", b"(f1", b"[", b"x", b""))  # noqa: E731
        return [bound(), bound()]

    def page(self):
        return self.r.choice(([], [], [b"LIMIT", 1, 2], [b"LIMIT", 0, -1], [b"LIMIT", -1, 2], [b"LIMIT", 1], [b"limit", 0, 0]))

    def sorted_set(self):
        # Members of y0 to y3 all have the same score: others have no order by name.
        r, key, member = self.r, self.named(b"z").replace(b"y", b"z"), self.field()
        with_scores = r.choice(([], [b"WITHSCORES"]))
        pairs = [word for name in self.fields(8) for word in (self.score(), name)]
        options = r.choice(([], [], [], [], [b"NX"], [b"XX"], [b"GT"], [b"LT"], [b"CH"], [b"XX", b"GT", b"CH"], [b"INCR"],
                            [b"NX", b"GT"], [b"NX", b"XX"], [b"GT", b"INCR"]))
        keys = [self.named(r.choice((b"z", b"z", b"s"))) for _ in range(r.choice((1, 2, 2, 3)))]
        extras = r.choice(([], [], [b"WEIGHTS", *[r.choice((1, 2, b"0.5", -1)) for _ in keys]], [b"AGGREGATE", r.choice((b"MIN", b"max", b"SUM", b"x"))],
                           [b"WEIGHTS", 1]))
        same = lambda name: [name, self.named(b"y"), *self.lex_range()]  # noqa: E731
        return r.choice((
            [b"ZADD", key, *options, *pairs], [b"ZADD", key, *options, *pairs], [b"ZADD", key, *pairs], [b"ZADD", key, *pairs],
            [b"ZADD", self.named(b"y"), *[word for name in self.fields(8) for word in (0, name)]],
            [b"ZADD", self.named(b"y"), *[word for name in self.fields(8) for word in (0, name)]],
            [b"ZINCRBY", key, self.score(), member], [b"ZREM", key, *self.fields()], [b"ZSCORE", key, member],
            [b"ZMSCORE", key, *self.fields()], [b"ZCARD", key], [b"ZCOUNT", key, *self.score_range()],
            [r.choice((b"ZRANK", b"ZREVRANK")), key, member], [b"ZRANGE", key, self.position(), self.position(), *with_scores],
            [b"ZREVRANGE", key, self.position(), self.position(), *with_scores],
            [b"ZRANGE", key, self.position(), self.position(), b"REV", *with_scores],
            [b"ZRANGE", key, *self.score_range(), b"BYSCORE", *r.choice(([], [b"REV"])), *self.page(), *with_scores],
            [r.choice((b"ZRANGEBYSCORE", b"ZREVRANGEBYSCORE")), key, *self.score_range(), *with_scores, *self.page()],
            same(b"ZLEXCOUNT"), same(b"ZRANGEBYLEX") + self.page(), same(b"ZREVRANGEBYLEX"), same(b"ZREMRANGEBYLEX"),
            same(b"ZRANGE") + [b"BYLEX"] + self.page() + with_scores,
            [b"ZREMRANGEBYRANK", key, self.position(), self.position()], [b"ZREMRANGEBYSCORE", key, *self.score_range()],
            [r.choice((b"ZPOPMIN", b"ZPOPMAX")), key], [r.choice((b"ZPOPMIN", b"ZPOPMAX")), key, self.count()],
            [b"ZMPOP", len(keys), *keys, r.choice((b"MIN", b"MAX", b"x")), *r.choice(([], [b"COUNT", self.count()]))],
            [b"ZRANGESTORE", self.named(b"z"), key, self.position(), self.position(), *r.choice(([], [b"REV"], [b"WITHSCORES"]))],
            [b"ZRANGESTORE", self.named(b"z"), key, *self.score_range(), b"BYSCORE", *self.page()],
            [r.choice((b"ZUNION", b"ZINTER", b"ZDIFF")), len(keys), *keys, *extras, *with_scores],
            [r.choice((b"ZUNION", b"ZINTER", b"ZDIFF")), len(keys), *keys, *with_scores],
            [r.choice((b"ZUNIONSTORE", b"ZINTERSTORE", b"ZDIFFSTORE")), self.named(b"z"), len(keys), *keys, *extras],
            [b"ZINTERCARD", len(keys), *keys, *r.choice(([], [b"LIMIT", 1]))], [b"ZUNION", r.choice((0, b"x", 9)), *keys],
            [b"ZRANDMEMBER", key], [b"ZRANDMEMBER", key, r.choice((2, -3)), *with_scores], [b"ZSCAN", key, 0, b"COUNT", 10_000]))

    def list(self):
        r, key = self.r, self.named(b"l")
        elements = [r.choice((b"a", b"b", b"c", 1, 2)) if r.random() < 0.7 else self.value() for _ in range(r.choice((1, 1, 2, 6)))]
        end = lambda: r.choice((b"LEFT", b"RIGHT", b"left", b"right", b"RIGHT", b"x" if r.random() < 0.2 else b"LEFT"))  # noqa: E731
        keys = [self.named(b"l") for _ in range(r.choice((1, 2, 3)))]
        return r.choice((
            [r.choice((b"LPUSH", b"RPUSH")), key, *elements], [r.choice((b"LPUSH", b"RPUSH")), key, *elements],
            [r.choice((b"LPUSH", b"RPUSH")), key, *elements], [r.choice((b"LPUSHX", b"RPUSHX")), key, *elements],
            [r.choice((b"LPOP", b"RPOP")), key], [r.choice((b"LPOP", b"RPOP")), key, self.count()], [b"LLEN", key],
            [b"LINDEX", key, self.position()], [b"LRANGE", key, self.position(), self.position()], [b"LRANGE", key, 0, -1],
            [b"LSET", key, self.position(), elements[0]], [b"LINSERT", key, r.choice((b"BEFORE", b"AFTER", b"x")), elements[0], b"new"],
            [b"LREM", key, r.choice((0, 1, -1, 2, -2, b"x")), elements[0]], [b"LTRIM", key, self.position(), self.position()],
            [b"LPOS", key, elements[0], *r.choice(([], [b"RANK", r.choice((1, -1, 2, 0))], [b"COUNT", r.choice((0, 1, 2, -1))],
                                                   [b"RANK", -1, b"COUNT", 2, b"MAXLEN", 3], [b"MAXLEN", 2], [b"RANK"]))],
            [b"LMOVE", key, r.choice((key, self.named(b"l"))), end(), end()], [b"RPOPLPUSH", key, r.choice((key, self.named(b"l")))],
            [b"LMPOP", len(keys), *keys, end(), *r.choice(([], [b"COUNT", self.count()]))]))

    def stream(self):
        r, key, group, consumer = self.r, self.named(b"x"), r_choice(self.r, b"g1", b"g1", b"g2"), r_choice(self.r, b"c1", b"c2")
        ident = lambda: r_choice(r, 1, 2, 3, 4, 5, b"1-1", b"2-0", b"3-5", b"7-1", 0, 9, 12, *((b"x", b"1-x", b"0-0", b"-1") if r.random() < 0.2 else ()))  # noqa: E731
        new = r_choice(r, r.randrange(1, 15), r.randrange(1, 15), b"%d-*" % r.randrange(1, 15), b"%d-%d" % (r.randrange(15), r.randrange(4)))
        pairs = [word for name in self.fields(3) for word in (name, self.value())]
        trim = r_choice(r, [], [], [], [b"MAXLEN", r.randrange(6)], [b"MAXLEN", b"=", 3], [b"MINID", ident()],
                        [b"MAXLEN", 3, b"LIMIT", 2], [b"MAXLEN", -1], [b"NOMKSTREAM"])
        ends = lambda: r_choice(r, b"-", b"+", b"(2", b"(3-1", 1, 3, 5, b"4-2", b"(x", b"(0-0")  # noqa: E731
        count = r_choice(r, [], [], [b"COUNT", r.randrange(4)], [b"COUNT", b"x"], [b"COUNT"])
        more = r_choice(r, [], [], [self.named(b"x")])
        names = [key, *more]
        after = lambda *choice: [r_choice(r, *choice) for _ in names]  # noqa: E731
        return r.choice((
            [b"XADD", key, *trim, new, *pairs], [b"XADD", key, new, *pairs], [b"XADD", key, new, *pairs], [b"XADD", key, new, *pairs],
            [b"XADD", key, new, b"odd"], [b"XLEN", key], [b"XRANGE", key, b"-", b"+", *count], [b"XRANGE", key, ends(), ends(), *count],
            [b"XREVRANGE", key, ends(), ends(), *count], [b"XDEL", key, ident(), ident()], [b"XTRIM", key, *trim],
            [b"XREAD", *count, b"STREAMS", *names, *after(0, 1, 3, b"$", b"2-1")], [b"XREAD", b"STREAMS", key], [b"XREAD", b"STREAMS", key, b">"],
            [b"XGROUP", b"CREATE", key, group, r_choice(r, 0, b"$", 2), *r_choice(r, [], [b"MKSTREAM"], [b"MKSTREAM"])],
            [b"XGROUP", b"CREATE", key, group, r_choice(r, 0, b"$", 2), *r_choice(r, [], [b"MKSTREAM"], [b"ENTRIESREAD", 2])],
            [b"XGROUP", b"SETID", key, group, r_choice(r, 0, b"$", 4)], [b"XGROUP", b"DESTROY", key, group] if r.random() < 0.3 else [b"XLEN", key],
            [b"XGROUP", b"CREATECONSUMER", key, group, consumer], [b"XGROUP", b"DELCONSUMER", key, group, consumer],
            [b"XREADGROUP", b"GROUP", group, consumer, *count, b"STREAMS", *names, *after(b">", b">", b">", 0, 3)],
            [b"XREADGROUP", b"GROUP", group, consumer, *count, b"STREAMS", *names, *after(b">")],
            [b"XREADGROUP", b"GROUP", group, consumer, b"NOACK", b"STREAMS", key, r_choice(r, b">", b"$", b"x")],
            [b"XACK", key, group, r.randrange(1, 14), b"%d-%d" % (r.randrange(14), r.randrange(3))], [b"XPENDING", key, group],
            [b"XCLAIM", key, group, consumer, 0, ident(), ident(), *r_choice(r, [], [b"JUSTID"], [b"FORCE"], [b"RETRYCOUNT", 5], [b"LASTID", 6], [b"X"])],
            [b"XAUTOCLAIM", key, group, consumer, 0, r_choice(r, 0, 3, b"-", b"(2"), *count, *r_choice(r, [], [b"JUSTID"])],
            [b"XINFO", b"GROUPS", key], [b"XSETID", key, r_choice(r, 14, 20, 1), *r_choice(r, [], [], [b"ENTRIESADDED", 30, b"MAXDELETEDID", b"3-0"])]))

    def any_type(self):
        """A command on any key, of whatever type it is."""
        r, key = self.r, self.named(r_letter(self.r))
        return r.choice(([b"TYPE", key], [b"OBJECT", b"ENCODING", key], [b"RENAME", key, self.named(r_letter(r))],
                         [b"COPY", key, self.named(r_letter(r)), b"REPLACE"], [b"DEL", key], [b"EXISTS", key], [b"GET", key],
                         [b"SET", key, b"1", b"GET"], [b"MGET", key, b"k1"], [b"APPEND", key, b"x"], [b"TTL", key],
                         [b"EXPIRE", key, self.seconds()], [b"BITOP", b"NOT", b"k1", key], [b"LCS", key, b"k1"]))


def r_letter(source):
    return source.choice((b"h", b"s", b"z", b"l", b"x"))


def r_choice(source, *options):
    return source.choice(options)
