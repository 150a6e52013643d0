"""Random commands on consumer groups, and the parts of replies about streams that depend on timing."""

# Pending entries are either idle for much longer than this, by XCLAIM IDLE and XNACK, or much less.
IDLE_MS = 500_000
TOLERANCE_MS = 100_000
# After this id, the ids that XADD generates do not depend on the clock.
FUTURE_ID = b"99999999999999-0"
REFERENCES = ([], [b"KEEPREF"], [b"DELREF"], [b"ACKED"], [b"acked"])
TIMES = {b"idle", b"inactive", b"seen-time", b"active-time"}


class StreamCommands:
    """Needs `r` and `named` of CollectionCommands."""

    def stream_word(self, name):
        """A value for the argument of this name in COMMAND DOCS, or None if streams have no special one."""
        r = self.r
        choices = {
            "group": (b"g1", b"g1", b"g2"),
            "consumer": (b"c1", b"c2"),
            "min-idle-time": (IDLE_MS,),
            "start": (b"-", 0, 3),
            "end": (b"+", 9),
        }
        is_id = name.endswith("id") and name not in ("pid", "iid")
        return r.randrange(1, 14) if is_id else r.choice(choices.get(name, (None,)))

    def group(self, key=None):
        """A command on few entries, groups and consumers, so that it often finds pending entries."""
        r, key = self.r, key or b"x%d" % self.r.randrange(2)
        group, consumer = self.stream_word("group"), self.stream_word("consumer")
        ids = [r.randrange(1, 14) for _ in range(r.choice((1, 2, 6)))]
        counted, references = [b"IDS", len(ids), *ids], r.choice(REFERENCES)
        read = [b"XREADGROUP", b"GROUP", group, consumer]
        trim = r.choice(([b"MAXLEN", r.randrange(8)], [b"MINID", ids[0]]))
        claim = r.choice(([], [b"FORCE"], [b"JUSTID"], [b"IDLE", 2 * IDLE_MS], [b"TIME", 5], [b"RETRYCOUNT", -1]))
        release = r.choice(([], [], [b"FORCE"], [b"RETRYCOUNT", 4], [b"FORCE", b"RETRYCOUNT", 0]))
        return r.choice(
            (
                *[[b"XADD", key, b"%d-0" % r.randrange(1, 14), b"f", b"v"]] * 3,
                [b"XADD", key, *references, *trim, b"13-*", b"f", b"v"],
                [b"XGROUP", b"CREATE", key, group, 0, b"MKSTREAM"],
                [
                    b"XGROUP",
                    b"SETID",
                    key,
                    group,
                    r.choice((*[ids[0]] * 8, b"-", b"+")),
                    *r.choice(([], [b"ENTRIESREAD", r.randrange(9)])),
                ],
                [*read, b"COUNT", r.randrange(1, 4), b"STREAMS", key, b">"],
                [*read, b"STREAMS", key, r.choice((b">", 0, ids[0]))],
                [*read, b"CLAIM", IDLE_MS, *r.choice(([], [b"NOACK"])), b"STREAMS", key, r.choice((b">", b">", 0))],
                [b"XREAD", b"STREAMS", key, b"+"],
                [b"XCLAIM", key, group, consumer, r.choice((0, IDLE_MS)), *ids, *claim],
                [b"XAUTOCLAIM", key, group, consumer, r.choice((0, IDLE_MS)), 0, b"COUNT", r.randrange(1, 4)],
                [b"XNACK", key, group, r.choice((b"SILENT", b"FAIL", b"fatal")), *counted, *release],
                [b"XACKDEL", key, group, *references, *counted],
                [b"XDELEX", key, *references, b"IDS", 1, ids[0]],
                [b"XTRIM", key, *trim, *references],
                [b"XPENDING", key, group, *r.choice(([], [b"IDLE", IDLE_MS])), b"-", b"+", 9],
                [b"XPENDING", key, group, *r.choice(([], [ids[0], b"+", 2, consumer]))],
                [b"XINFO", b"STREAM", key, *r.choice(([], [b"FULL"], [b"FULL", b"COUNT", 2]))],
                [b"XINFO", b"GROUPS", key],
                [b"XINFO", b"CONSUMERS", key, group],
            )
        )

    def producer(self, key):
        """A command on a stream with FUTURE_ID and short entries, which Redis keeps in one node."""
        r = self.r
        name, limit = r.choice((b"p1", b"p2")), r.choice(([], [b"LIMIT", r.choice((0, 1, 1000))]))
        fields = r.choice(([b"a", 1, b"b", 2], [b"b", 2, b"a", 1], [b"a", r.randrange(3)]))
        trim = [b"MAXLEN", b"~", r.choice((0, 2)), *limit, *r.choice(REFERENCES)]
        return r.choice(
            (
                *[[b"XADD", key, b"IDMP", name, r.randrange(5), b"*", *fields]] * 3,
                [b"XADD", key, b"IDMPAUTO", name, b"*", *fields],
                [b"XADD", key, *trim, b"*", *fields],
                [b"XTRIM", key, *trim],
                [b"XCFGSET", key, b"IDMP-MAXSIZE", r.choice((2, 2, 3))],
                [b"XINFO", b"STREAM", key],
            )
        )


class Time(int):
    """Milliseconds that equal any nearby ones, unless either is -1."""

    def __eq__(self, other):
        return isinstance(other, int) and (self < 0) == (other < 0) and abs(self - other) < TOLERANCE_MS

    __hash__ = None


def has_times(words):
    """Whether the reply to a command has times. `words` are in upper case."""
    return words[0] in (b"XINFO", b"XPENDING") or (words[0] == b"XREADGROUP" and b"CLAIM" in words)


def timeless(name, reply):
    """Such a reply with objects of Time. Entries that were claimed are sorted: their times decide the order."""
    if not isinstance(reply, list | tuple):
        return reply
    items = [timeless(name, item) for item in reply]
    is_entry = len(items) in (3, 4) and isinstance(items[0], bytes) and isinstance(items[-1], int)
    if is_entry and isinstance(items[-2], int):
        items[-2] = Time(items[-2])
    for at, item in enumerate(items[:-1]):
        if isinstance(item, bytes) and item in TIMES and isinstance(items[at + 1], int):
            items[at + 1] = Time(items[at + 1])
        elif item in (b"radix-tree-keys", b"radix-tree-nodes"):
            items[at + 1] = None
    is_claimed = name == b"XREADGROUP" and all(isinstance(item, list) and len(item) == 4 for item in items)
    return sorted(items, key=lambda entry: entry[0]) if is_claimed else items
