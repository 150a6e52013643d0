"""Cases for a cluster with several shards, within the limits that protocol.md states."""

from cases import Batch, Blocked, DistantCase
from fields import DistantFieldCase

AWAITED = b"bl0", b"bl1", b"bto"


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
