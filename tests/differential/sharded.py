"""Cases for a cluster with several shards, within the limits that docs/reference/limits.md states."""

from cases import Batch, Blocked, DistantCase, Notified
from fields import DistantFieldCase

AWAITED = b"bl0", b"bl1", b"bto"
# Keys that never exist, of enough shards that a unit with them borrows its other keys.
ANCHORS = [f"anchor{number}" for number in range(8)]


class Sharded:
    def kinds(self):
        """Runs that lack a key count as hits and misses too."""
        return [(weight, maker) for weight, maker in super().kinds() if maker != self.lookups]

    def blocked(self):
        """Only clients that wait within one shard are served before the next command."""

        def tagged(commands):
            return [it._replace(args=tuple(b"{b}" * (arg in AWAITED) + arg for arg in it.args)) for it in commands]

        start, blocked = super().blocked()
        return [Batch(start.connection, tagged(start.commands)), Blocked(*map(tagged, blocked))]


class ShardedCase(Sharded, DistantCase):
    pass


class ShardedFieldCase(Sharded, DistantFieldCase):
    pass


class Borrowing:
    """Sends most commands in transactions across shards. With a low threshold, their keys are remote."""

    def across(self, maker):
        def wrapped(commands):
            result, left = [], list(commands)
            while left:
                count = self.r.randrange(1, 8)
                chunk, left = left[:count], left[count:]
                if all(self.is_queueable(it.args) and it.args[0].upper() not in (b"MULTI", b"EXEC") for it in chunk):
                    chunk = [self.command("MULTI"), *chunk, self.command("EXISTS", *ANCHORS), self.command("EXEC")]
                result += chunk
            return result

        def steps():
            return [
                it._replace(commands=wrapped(it.commands)) if isinstance(it, Batch | Notified) else it for it in maker()
            ]

        return steps

    def kinds(self):
        kept = (self.transactions, self.watched, self.blocked, self.scan, self.caches)
        return [(weight, maker if maker in kept else self.across(maker)) for weight, maker in super().kinds()]


class RemoteCase(Borrowing, ShardedCase):
    pass


class RemoteFieldCase(Borrowing, ShardedFieldCase):
    pass
