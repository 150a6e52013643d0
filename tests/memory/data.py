"""The keys of a trial.

A key of a case, such as `hash`, becomes `hash:000000` and so on. Each has the ten elements of the benchmarks' key,
and further ones as ballast. Strings of their own then fill `maxmemory`, and displace these values to the disk.
"""

import dataclasses
import re
from collections.abc import Callable

from memory.cases import command_cases
from support.caps import MEBIBYTE
from support.harness import check
from support.resp import ErrorReply, encode

BASE_ELEMENTS = 10
BATCH_BYTES, BATCH_ELEMENTS = MEBIBYTE, 1000
FILLER_BYTES = 256 << 10
# Commands are encoded once with these in place of the numbers of the key and of the batch.
KEY_NUMBER, BATCH_NUMBER = "@@@@@@", "######"
# The errors with which a node or the balancer may refuse or delay a valid request.
REFUSAL = re.compile("OOM|BUSY|CLUSTERDOWN|TRYAGAIN|UNCERTAIN|TIMEOUT|ERR a JSON document has at most")


@dataclasses.dataclass(frozen=True)
class Type:
    """The commands for one key of the cases. `{key}` is its name, and `{bytes}` the size to write or reserve."""

    # Creates the key; by default as a copy of the benchmarks' key.
    create: str = "COPY {base} {key}"
    # Reads the value, but returns little.
    read: str | None = None
    # Returns the commands that add these elements to a key.
    add: Callable | None = None
    # The bytes in memory for each byte that is written or reserved.
    expansion: int = 1
    bytes_max: int = 512 * MEBIBYTE


def adds(name, before=()):
    """The `add` of a command that takes many elements, each after these arguments."""
    return lambda key, elements: [[name, key, *(word for it in elements for word in (*before, it))]]


def add_fields(key, elements):
    return [["HSET", key, "tag", "word", *(word for it in elements for word in (it[:20], it))]]


def add_entries(key, elements):
    return [["XADD", key, "11-*", "field", it] for it in elements]


def add_json(key, elements):
    return [["JSON.ARRAPPEND", key, "$.ballast", *(f'"{it}"' for it in elements)]]


def add_suggestions(key, elements):
    return [["FT.SUGADD", key, it[:20], 1, "PAYLOAD", it] for it in elements]


TYPES = {
    "string": Type("SETRANGE {key} {bytes} x", "GETBIT {key} 0"),
    "bits": Type("SETRANGE {key} {bytes} x", "GETBIT {key} 0"),
    "list": Type(read="LINDEX {key} 0", add=adds("RPUSH")),
    "set": Type(read="SISMEMBER {key} x", add=adds("SADD")),
    "hash": Type(read="HGET {key} x", add=add_fields),
    "zset": Type(read="ZSCORE {key} x", add=adds("ZADD", before=[5]), expansion=2),
    "lex": Type(read="ZSCORE {key} x", add=adds("ZADD", before=[0]), expansion=2),
    "geo": Type(read="ZSCORE {key} x", add=adds("GEOADD", before=[2, 2]), expansion=2),
    "stream": Type(read="XRANGE {key} 1 1", add=add_entries),
    "events": Type(read="XRANGE {key} 1 1", add=add_entries),
    "json": Type(read="JSON.TYPE {key} $.id", add=add_json, bytes_max=60 * MEBIBYTE),
    "words": Type("FT.SUGADD {key} word 1", "FT.SUGGET {key} x", add_suggestions),
    "bloom": Type("BF.RESERVE {key} 0.02 {bytes}", "BF.EXISTS {key} x"),
    "cuckoo": Type("CF.RESERVE {key} {bytes}", "CF.EXISTS {key} x", expansion=2),
    "sketch": Type("CMS.INITBYDIM {key} {bytes} 1", "CMS.QUERY {key} x", expansion=4),
    "top": Type("TOPK.RESERVE {key} 10 {bytes} 1 0.9", "TOPK.QUERY {key} x", expansion=8),
    # The values of these types are always short.
    "hll": Type(),
    "digest": Type("TDIGEST.CREATE {key}"),
}
# The keys that cases write their results to.
DESTINATIONS = ("copy", "other", "merged")
INDEX = ["FT.CREATE", "index", "PREFIX", 1, "hash:", "SCHEMA", "tag", "TAG"]


def type_of(word):
    """The name in TYPES if this word of a case is such a key."""
    return "string" if word == "{k}" else word if word in TYPES else None


def types_of(case):
    """The types of the keys that a case reaches: by name, by a pattern, or by the index. By default strings."""
    words = [word for command in case.commands for word in command]
    found = {"hash" if word == "index" else type_of(word.split(":")[0]) for word in words}
    return sorted(found - {None}) or ["string"]


def key_name(name, number):
    return f"{name}:{number:06}"


def command(template, name, key, size):
    return template.format(base=name, key=key, bytes=size).split()


class Writer:
    """Sends commands in batches, and counts those that the node refuses."""

    def __init__(self, client):
        self.client, self.refused = client, 0
        self.requests, self.replies, self.bytes = [], 0, 0

    def add(self, request, replies=1, size=0):
        """`size`: the bytes of values that the request creates or reads."""
        self.requests.append(request)
        self.replies += replies
        self.bytes += max(size, len(request))
        if self.bytes >= 2 * BATCH_BYTES or self.replies >= BATCH_ELEMENTS:
            self.flush()

    def flush(self):
        self.client.send(b"".join(self.requests))
        for _ in range(self.replies):
            if isinstance(reply := self.client.read_reply(), ErrorReply):
                # A command may fail because the creation of its key was refused.
                check(self.refused or REFUSAL.match(reply), f"a command that prepares the keys returns {reply}")
                self.refused += 1
        self.requests, self.replies, self.bytes = [], 0, 0


def write_values(writer, trial, name, value_bytes):
    kind, key = TYPES[name], f"{name}:{KEY_NUMBER}"
    size = min(value_bytes // kind.expansion, kind.bytes_max)
    create = encode(command(kind.create, name, key, size))
    element_bytes = min(size // trial.elements, BATCH_BYTES) or 1
    per_batch = min(BATCH_BYTES // element_bytes, BATCH_ELEMENTS, trial.elements)
    elements = [f"~{KEY_NUMBER}{BATCH_NUMBER}{it:04}".ljust(element_bytes, "x") for it in range(per_batch)]
    commands = kind.add(key, elements) if kind.add else []
    batch = b"".join(map(encode, commands))
    batches = round(size / element_bytes / per_batch) if commands else 0
    for number in range(trial.keys):
        writer.add(create.replace(KEY_NUMBER.encode(), b"%06d" % number), size=0 if commands else value_bytes)
        own = batch.replace(KEY_NUMBER.encode(), b"%06d" % number)
        for at in range(batches):
            writer.add(own.replace(BATCH_NUMBER.encode(), b"%06d" % at), len(commands))


def write_keys(writer, trial):
    """Creates the keys of the case. If it has several types, they share the bytes."""
    base = [*command_cases.fill_commands(BASE_ELEMENTS)]
    base += [["JSON.SET", "json", "$", command_cases.JSON], ["JSON.SET", "json", "$.ballast", "[]"]]
    base += [["RPUSH", "numbers", *(f"{it:06}" for it in range(trial.keys))]]
    base += [INDEX] if "index" in trial.case.line.split() else []
    for words in base:
        writer.add(encode(words))
    names = types_of(trial.case)
    for name in names:
        write_values(writer, trial, name, trial.value_bytes // len(names))
    writer.flush()


def write_filler(writer, trial):
    """Writes half as much again as `maxmemory`, because a spill takes not only the oldest values."""
    for number in range(3 * trial.maxmemory_mib * MEBIBYTE // 2 // FILLER_BYTES):
        writer.add(encode(["SETRANGE", f"filler:{number}", FILLER_BYTES - 1, "x"]), size=FILLER_BYTES)
    writer.flush()


def warm_up(writer, trial):
    """Reads each value twice, which loads it. Neither the log nor the followers learn of that."""
    for name in types_of(trial.case):
        for number in range(trial.keys if TYPES[name].read else 0):
            read = encode(command(TYPES[name].read, name, key_name(name, number), 0))
            writer.add(2 * read, replies=2, size=trial.value_bytes)
    writer.flush()
