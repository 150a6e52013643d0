"""A trimmed stream with a consumer group, which gets each entry once and in order.

With tiering, its older entries are in cold chunks.
"""

import collections

from endurance.client import expect
from endurance.loads import Load

KEY, LENGTH, BATCH = "events", 2000, 10


class Stream(Load):
    def prepare(self):
        self.client.call("XGROUP", "CREATE", KEY, "readers", "$", "MKSTREAM")
        self.last, self.is_in_step = None, True
        # One entry of each of the last steps; `None` if it has failed. Trimming has removed none of them.
        self.kept = collections.deque(maxlen=LENGTH // BATCH // 2)

    def step(self):
        if not self.is_in_step:
            self.client.call("XGROUP", "SETID", KEY, "readers", "$")
        self.is_in_step, self.last = False, None
        bodies = [self.rng.randbytes(self.rng.randrange(50, 400)) for _ in range(BATCH)]
        self.kept.append(None)
        ids = self.client.pipeline([("XADD", KEY, "MAXLEN", "~", LENGTH, "*", "body", it) for it in bodies])
        entries = [[id, [b"body", body]] for id, body in zip(ids, bodies, strict=True)]
        reply = self.client.call("XREADGROUP", "GROUP", "readers", "one", "BLOCK", 1000, "STREAMS", KEY, ">")
        expect(reply, [[KEY.encode(), entries]], "the new entries")
        expect(self.client.call("XACK", KEY, "readers", *ids), BATCH, "acknowledged entries")
        self.is_in_step, self.last = True, entries[-1]
        self.kept[-1] = entries[0]
        if older := self.rng.choice(self.kept):
            expect(self.client.call("XRANGE", KEY, older[0], older[0]), [older], "an older entry")

    def verify(self, client):
        expect(0 < client.call("XLEN", KEY) <= LENGTH + 100, True, "the stream is trimmed")
        if self.last:
            expect(client.call("XREVRANGE", KEY, "+", "-", "COUNT", 1), [self.last], "the last entry")
