"""Session hashes with a time to live. A session that has been idle may be evicted, but only as a whole."""

import time

from endurance.client import expect, pairs
from endurance.loads import Load

SESSIONS, VISITS = 2000, 5
# A session that was used within this time is among the hottest keys.
HOT_SECONDS = 2


class Sessions(Load):
    spreadable = "session:"

    def prepare(self):
        self.known = {}

    def step(self):
        # A few users are very active, and most are not.
        for key in {f"session:{int(SESSIONS * self.rng.random() ** 3)}" for _ in range(VISITS)}:
            self.visit(key)

    def visit(self, key):
        fields, used = self.known.pop(key, (None, 0))
        stored = pairs(self.client.call("HGETALL", key))
        if fields and (stored or time.monotonic() - used < HOT_SECONDS):
            expect(stored, fields, key)
        if self.rng.random() < 0.05:
            self.client.call("DEL", key)
            return
        fields = {
            b"visits": b"%d" % (int(stored.get(b"visits", 0)) + 1),
            b"token": self.rng.randbytes(16).hex().encode(),
            b"cart": self.rng.randbytes(self.rng.randrange(20, 900)),
        }
        start, words = time.monotonic(), [word for pair in fields.items() for word in pair]
        self.client.transaction([("HSET", key, *words), ("EXPIRE", key, 1800)])
        self.known[key] = fields, start

    def verify(self, client):
        stored = dict(zip(self.known, client.pipeline([("HGETALL", key) for key in self.known]), strict=True))
        expect(any(stored.values()), True, "some sessions exist")
        for key, items in stored.items():
            if items:
                expect(pairs(items), self.known[key][0], key)
