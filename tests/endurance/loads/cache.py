"""A cache that keeps the nodes at `maxmemory`. The sizes of its values drift, and some keys stay popular for long.

A read may miss, unless its key was written a moment ago. A hit has the value that was written.
"""

import collections
import itertools
import time

from endurance.client import expect
from endurance.loads import Load
from endurance.sizes import TURNOVER_SECONDS

MEDIAN_BYTES_MIN, MEDIAN_BYTES_MAX = 1500, 9000
# The popular keys take this part of `maxmemory`, and each is read once in this time.
POPULAR_SHARE, POPULAR_SECONDS = 0.1, 8
RECENT_KEYS, HEAD_BYTES = 20_000, 16

Entry = collections.namedtuple("Entry", "key offset length")


class Cache(Load):
    spreadable = "cache:"

    def prepare(self):
        self.noise, self.numbers = self.rng.randbytes(1 << 20), itertools.count()
        self.recent, self.popular = collections.deque(maxlen=RECENT_KEYS), collections.deque()
        self.popular_bytes, self.turn = 0, 0
        # The run begins with full nodes.
        sizes = self.site.sizes
        for _ in range(150 + 167 * sizes.tiering // sizes.maxmemory):
            with self.site.journal.checking(self.name):
                self.write(sizes.share(0.006))

    def value(self, entry):
        return self.noise[entry.offset : entry.offset + entry.length]

    def median(self):
        """Rises, and falls back once in the time of a quiet phase, so that both phases see the same sizes."""
        progress = self.site.journal.now() / self.plan.quiet_seconds % 1
        return MEDIAN_BYTES_MIN * (MEDIAN_BYTES_MAX / MEDIAN_BYTES_MIN) ** progress

    def write(self, total):
        entries, median = [], self.median()
        while total > 0:
            length = int(median * self.rng.lognormvariate(0, 0.15))
            entries.append(Entry(f"cache:{next(self.numbers)}", self.rng.randrange(len(self.noise) // 2), length))
            total -= length
        self.client.pipeline([("SET", it.key, self.value(it), "EX", 3600) for it in entries])
        self.recent += entries
        for entry in entries:
            if self.rng.random() < POPULAR_SHARE:
                self.popular.append(entry)
                self.popular_bytes += entry.length
        while self.popular_bytes > self.site.sizes.share(POPULAR_SHARE):
            self.popular_bytes -= self.popular.popleft().length
        return entries

    def step(self):
        start = time.monotonic()
        latest = self.write(self.site.sizes.share(self.seconds / TURNOVER_SECONDS))[-1]
        value = self.client.call("GET", latest.key)
        if value is not None or time.monotonic() - start < 1:
            expect(value, self.value(latest), f"{latest.key}, which was just written")
        self.read(self.client, self.rng.choices(self.recent, k=3))
        count = int(len(self.popular) * self.seconds / POPULAR_SECONDS)
        entries = [self.popular[(self.turn + at) % len(self.popular)] for at in range(count)]
        self.turn += count
        heads = self.client.pipeline([("GETRANGE", it.key, 0, HEAD_BYTES - 1) for it in entries])
        for entry, head in zip(entries, heads, strict=True):
            if head:
                expect(head, self.value(entry)[:HEAD_BYTES], entry.key)

    def read(self, client, entries):
        """Returns the number of hits."""
        values = client.pipeline([("GET", it.key) for it in entries])
        hits = [(entry, value) for entry, value in zip(entries, values, strict=True) if value is not None]
        for entry, value in hits:
            expect(value, self.value(entry), entry.key)
        return len(hits)

    def verify(self, client):
        expect(self.read(client, list(self.recent)[-500:]) > 250, True, "most of the latest keys exist")
