"""The sizes of a node, by the table "Capacity planning" of docs/operations.md. Change them only with that table."""

import dataclasses

from support.caps import MEBIBYTE

# The cache writes as much as `maxmemory` in this time. The other loads together write less than a fifth of that.
TURNOVER_SECONDS, OTHER_WRITES = 45, 0.2
HISTORY_SECONDS = 20
SNAPSHOT_LOG_MEBIBYTES = 32
# The run limits the memory with `ulimit -d`.
STACK_MEBIBYTES = 64


@dataclasses.dataclass
class Sizes:
    """All in MiB. The cache fills a node, so `maxmemory` stands for the length of keys and values."""

    maxmemory: int
    tiering: int = 0

    @property
    def memory(self):
        """The limit applies to each process, so the SQL engine has its `sql-memory` in addition."""
        return self.maxmemory + max(self.maxmemory // 3, 128) + STACK_MEBIBYTES

    @property
    def container(self):
        """A cgroup also has the SQL engine, whose `sql-memory` is a quarter of it. Unused stacks do not count."""
        return (self.memory - STACK_MEBIBYTES) * 4 // 3

    @property
    def disk(self):
        data = self.maxmemory
        writes = data * (1 + OTHER_WRITES) * HISTORY_SECONDS / TURNOVER_SECONDS
        node, backup, history = 3 * data + 2 * SNAPSHOT_LOG_MEBIBYTES + 256e6 / MEBIBYTE, data, 2 * writes + data
        # By docs/tiering.md: the value files, a backup, a new copy, and the files that the history keeps.
        cold = (1.7 + 3) * self.tiering + 2 * data if self.tiering else 0
        return round(node + backup + history + cold)

    def share(self, fraction):
        """That part of `maxmemory`, in bytes."""
        return int(self.maxmemory * MEBIBYTE * fraction)
