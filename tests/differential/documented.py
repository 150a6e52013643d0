"""Random commands from the grammar in a peer's COMMAND DOCS, so that every documented option is sent."""

from support.resp import as_bytes

# The first letter of the keys of each group of commands.
LETTERS = {"string": b"k", "bitmap": b"k", "generic": b"k", "list": b"l", "set": b"s", "sorted-set": b"z", "hash": b"h"}
LETTERS |= {"stream": b"x", "geo": b"g", "hyperloglog": b"p"}
# These wait, choose at random, or have arguments and replies that only one server knows. Other steps cover most.
OMITTED = {"spop", "scan", "dump", "restore", "restore-asking", "migrate", "wait", "waitaof", "pfdebug", "pfselftest"}
OMITTED |= {"blpop", "brpop", "brpoplpush", "blmove", "blmpop", "bzpopmin", "bzpopmax", "bzmpop"}
OMITTED |= {"xidmprecord"}
OMITTED_OPTIONS = {"BLOCK", "*", "~"}
COUNTS = {"numkeys", "numfields", "numids", "num-vertices"}
FAR_SECONDS = 4_000_000_000


def mapping(items):
    return {name.decode(): value for name, value in zip(items[::2], items[1::2], strict=True)}


def argument(items):
    fields = mapping(items)
    return {
        "name": fields["name"].decode(),
        "type": fields["type"].decode(),
        "token": fields.get("token", b"").decode(),
        "flags": set(fields.get("flags", ())),
        "arguments": [argument(it) for it in fields.get("arguments", ())],
    }


def grammar(server):
    """(group, arguments) of each command and subcommand by its name."""
    documents, found = mapping(server.call("COMMAND", "DOCS")), {}
    while documents:
        name, fields = documents.popitem()
        fields = mapping(fields)
        documents |= mapping(fields.get("subcommands", []))
        found[name.lower()] = (fields["group"].decode(), [argument(it) for it in fields.get("arguments", ())])
    return dict(sorted(found.items()))


def tokens(arguments):
    """All keywords among arguments."""
    return {token for it in arguments for token in (it["token"].upper(), *tokens(it["arguments"])) if token}


class Documented:
    """Makes commands of `names` with the values of `source`, a Commands."""

    def __init__(self, source, commands, names=None):
        self.source, self.r, self.commands = source, source.r, commands
        is_wanted = lambda name: commands[name][0] in LETTERS and name not in OMITTED and "help" not in name  # noqa: E731
        self.names = names or [name for name in commands if is_wanted(name)]

    def command(self):
        name = self.r.choice(self.names)
        group, arguments = self.commands[name]
        self.name, self.letter, self.count = name, LETTERS[group], self.r.choice((1, 1, 2, 3))
        if name.startswith("geosearch"):
            self.count += 2
        if name.startswith("z") and "lex" in name:
            self.letter = b"y"
        return [as_bytes(word) for word in (*name.upper().split("|"), *self.words(arguments))]

    def words(self, arguments):
        for it in arguments:
            if it["token"] in OMITTED_OPTIONS or ("optional" in it["flags"] and self.r.random() < 0.6):
                continue
            for nth in range(self.count if "multiple" in it["flags"] else 1):
                if it["token"] and (nth == 0 or "multiple_token" in it["flags"]):
                    yield it["token"]
                if it["type"] == "oneof":
                    choices = [choice for choice in it["arguments"] if choice["token"] not in OMITTED_OPTIONS]
                    yield from self.words([self.r.choice(choices)])
                elif it["type"] == "block":
                    yield from self.words(it["arguments"])
                elif it["type"] != "pure-token":
                    yield self.value(it["name"].lower(), it["type"])

    def value(self, name, kind):
        r, source = self.r, self.source
        if name in COUNTS:
            return self.count
        if kind == "key":
            return source.key() if self.letter == b"k" else self.letter + b"%d" % r.randrange(4)
        if kind == "unix-time":
            return (FAR_SECONDS + r.randrange(10**6)) * (1000 if "milli" in name else 1)
        if name in ("seconds", "milliseconds", "ms"):
            return source.seconds() * (1 if name == "seconds" else 1000)
        if name in ("longitude", "latitude"):
            return round(r.uniform(-80, 80), 4)
        if name in ("radius", "width", "height"):
            return r.randrange(1, 9000)
        if name in ("min", "max") and "lex" in self.name:
            return source.lex_range()[0]
        if name in ("count", "cursor") and self.name.endswith("scan"):
            return 10_000 if name == "count" else 0
        if self.letter == b"x" and (word := source.stream_word(name)) is not None:
            return word
        if "digest" in name:
            return source.digest()
        if kind in ("integer", "double") or name in ("min", "max", "start", "stop", "lowerbound", "upperbound"):
            return r.choice((0, 1, 1, 2, 3, 7, -1, *((b"1.5",) if kind == "double" else ())))
        if name == "encoding":
            return r.choice((b"u4", b"i9"))
        if "member" in name and self.letter == b"g":
            return b"m%d" % r.randrange(30)
        return source.field() if "field" in name or "member" in name else r.choice((b"a", b"hello", b"1"))
