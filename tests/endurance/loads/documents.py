"""Indexed documents with a text, a tag, a number and a vector. They are rewritten, and queried in several ways."""

import random
import struct

from endurance.client import expect, pairs
from endurance.loads import Load

INDEX, PREFIX, COMPLETIONS = "docs", "doc:", "completions"
SHARE, ATTACHMENT_BYTES, TENANTS, DIMENSIONS = 0.15, 2000, 100, 16
SCHEMA = f"""body TEXT tenant TAG number NUMERIC SORTABLE vector VECTOR HNSW 10 TYPE FLOAT32 DIM {DIMENSIONS}
    DISTANCE_METRIC L2 M 8 EF_CONSTRUCTION 40"""
REWRITES = 4


def document_count(sizes):
    return sizes.share(SHARE) // ATTACHMENT_BYTES


def document(number, version):
    """The fields of a document. One word of its text is in no other document or version."""
    rng = random.Random(number << 32 | version)
    words = [f"w{int(5000 * rng.random() ** 3)}" for _ in range(20)]
    return {
        b"number": b"%d" % number,
        b"version": b"%d" % version,
        b"tenant": b"t%d" % (number % TENANTS),
        b"body": " ".join([*words, f"n{number}v{version}"]).encode(),
        b"vector": struct.pack(f"<{DIMENSIONS}f", *(rng.random() for _ in range(DIMENSIONS))),
        b"attachment": rng.randbytes(ATTACHMENT_BYTES),
    }


def key(number):
    return f"{PREFIX}{number}".encode()


class Documents(Load):
    seconds, spreadable = 0.2, PREFIX

    def prepare(self):
        self.count, self.versions, self.version = document_count(self.site.sizes), {}, 0
        self.client.call("FT.CREATE", INDEX, "PREFIX", 1, PREFIX, "SCHEMA", *SCHEMA.split())
        self.client.call("FT.SYNUPDATE", INDEX, "common", "w0", "commonest")
        for first in range(0, self.count, 100):
            self.write(range(first, min(first + 100, self.count)))

    def write(self, numbers):
        self.version += 1
        commands = []
        for number in numbers:
            self.versions.pop(number, None)
            commands.append(
                ("HSET", key(number), *(it for pair in document(number, self.version).items() for it in pair))
            )
        self.client.pipeline(commands)
        self.versions |= dict.fromkeys(numbers, self.version)

    def step(self):
        numbers = self.rng.sample(range(self.count), REWRITES)
        self.write(numbers)
        queries = [self.find_word, self.find_tenant, self.find_nearest, self.read_page, self.count_in_transaction]
        self.rng.choices([*queries, self.use_box], [20, 20, 20, 2, 1, 5])[0](self.client, numbers[0])

    def use_box(self, client, number):
        """A user types the word of a document, and gets a completion and a highlighted match."""
        word = f"n{number}v{self.versions[number]}"
        commands = [("FT.SUGADD", COMPLETIONS, word, 1), ("FT.SUGGET", COMPLETIONS, word[:-1])]
        typed = ("$q=>{$words:all} ~commonest", "PARAMS", 2, "q", f"{word.upper()}!", "DIALECT", 2)
        commands += [("FT.SUGDEL", COMPLETIONS, word), ("FT.SEARCH", INDEX, *typed, "RETURN", 1, "body", "HIGHLIGHT")]
        _, completions, _, (_, _, (_, body)) = client.pipeline(commands)
        words = document(number, self.versions[number])[b"body"].decode().split()
        marked = " ".join(f"<b>{it}</b>" if it in (word, "w0") else it for it in words)
        expect((word.encode() in completions, body.decode()), (True, marked), f"the box with {word}")

    def find_word(self, client, number):
        version = self.versions[number]
        total, *rows = client.call("FT.SEARCH", INDEX, f"n{number}v{version}")
        found = total, rows[::2], [pairs(it) for it in rows[1::2]]
        expect(found, (1, [key(number)], [document(number, version)]), f"the word of document {number}")

    def tenant_query(self, number):
        """A query, and its reply."""
        numbers = range(number % TENANTS, self.count, TENANTS)
        query = ("FT.SEARCH", INDEX, f"@tenant:{{t{number % TENANTS}}}", "NOCONTENT", "SORTBY", "number")
        return query, [len(numbers), *map(key, numbers[:10])]

    def find_tenant(self, client, number):
        query, reply = self.tenant_query(number)
        expect(client.call(*query), reply, query[2])

    def count_in_transaction(self, client, number):
        """As a pipeline of redis-py does by default."""
        queries, replies = zip(*(self.tenant_query(number + at) for at in range(3)), strict=True)
        expect(client.transaction(queries), list(replies), "queries in a transaction")

    def find_nearest(self, client, number):
        """The filter is selective, so the result is exact."""
        vector = document(number, self.versions[number])[b"vector"]
        query = f"(@tenant:{{t{number % TENANTS}}})=>[KNN 1 @vector $v]"
        reply = client.call("FT.SEARCH", INDEX, query, "NOCONTENT", "PARAMS", 2, "v", vector, "DIALECT", 2)
        expect(reply, [1, key(number)], f"the nearest neighbour of document {number}")

    def read_page(self, client, number):
        total, *rows = client.call("FT.SEARCH", INDEX, "*", "SORTBY", "number", "LIMIT", number, 10)
        expected = [key(it) for it in range(number, min(number + 10, self.count))]
        expect((total, rows[::2]), (self.count, expected), f"the page at {number}")

    def verify(self, client):
        for number in self.rng.sample(sorted(self.versions), 20):
            for query in (self.find_word, self.find_tenant, self.find_nearest):
                query(client, number)
