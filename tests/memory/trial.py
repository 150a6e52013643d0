"""What a seed draws for a case: the budget, the data, the form and the place."""

import dataclasses
import random

from endurance.sizes import Sizes
from memory.cases import Case
from memory.forms import forms_of, row_of
from support.caps import MEBIBYTE

MAXMEMORY_MIB = (32, 100, 320)
PLACES = ("standalone", "replay", "replay", "followers", "followers", "balancer")
# Values that can go cold whole: at most 16 MiB and 10,000 elements.
COLD_VALUE_BYTES = (50_000, 500_000, 9_000_000)
COLD_ELEMENTS = (10, 300, 9_000)
# What the case touches: parts of `maxmemory` if that is hot, and otherwise parts of the budget.
HOT_SHARES = (0.09, 0.6, 0.9)
COLD_SHARES = (0.12, 0.35, 1.2)
# These bound the time of a trial.
KEYS_MAX, ELEMENTS_MAX = 10_000, 200_000


@dataclasses.dataclass(frozen=True)
class Trial:
    """One run of a case, on processes of its own."""

    seed: int
    case: Case
    may_write: bool
    maxmemory_mib: int
    # "large": one or three values. "hot": many, which only the node of the client has in memory. "cold": many.
    shape: str
    keys: int
    value_bytes: int
    elements: int
    form: str
    # How often in a row the case runs on each key.
    repeats: int
    place: str
    has_tools: bool
    # Whether a snapshot precedes the case. Otherwise the log has the values that were written last.
    has_snapshot: bool
    # Whether the limits are set by CONFIG SET instead of options. A restore then takes them from the backup.
    has_stored_limits: bool
    # Whether one follower is down during the case, and catches up afterwards.
    has_absent_follower: bool

    @property
    def budget_mib(self):
        """The memory that the manual gives a node. The balancer and the tools get the same."""
        return Sizes(self.maxmemory_mib).memory

    def __str__(self):
        return (
            f"`{self.case.line}`, {self.repeats} x on {self.keys} {self.shape} values of {self.value_bytes} bytes "
            f"(elements: {self.elements}); form: {self.form}; place: {self.place}{' and tools' * self.has_tools}; "
            f"maxmemory {self.maxmemory_mib} MiB{' by CONFIG SET' * self.has_stored_limits}"
            f"{'; after SAVE' * self.has_snapshot}{'; a follower catches up' * self.has_absent_follower}"
        )


def draw(seed, case, table):
    """The trial depends on no other case. `table`: the result of `forms.command_table`."""
    rng = random.Random(f"{seed} {case.name}")
    maxmemory_mib = rng.choice(MAXMEMORY_MIB)
    shape = rng.choice(("large", "hot", "cold", "cold"))
    if shape == "cold":
        total_bytes = rng.choice(COLD_SHARES) * Sizes(maxmemory_mib).memory * MEBIBYTE
    else:
        total_bytes = rng.choice(HOT_SHARES) * maxmemory_mib * MEBIBYTE
    # Some failures need a size that only just fits, so a third of the trials lies between the shares.
    total_bytes *= min(1, random.Random(f"{seed} {case.name} size").uniform(0.3, 2.4))

    if shape == "large":
        keys = rng.choice((1, 3))
        value_bytes = int(total_bytes / keys)
        elements = rng.choice((ELEMENTS_MAX // 10, ELEMENTS_MAX))
    else:
        value_bytes = rng.choice(COLD_VALUE_BYTES)
        keys = min(max(1, int(total_bytes / value_bytes)), KEYS_MAX)
        elements = rng.choice(COLD_ELEMENTS)

    form = rng.choice(forms_of(case, table))
    repeats = rng.choice((1, 2))
    place = rng.choice(PLACES)
    return Trial(
        seed,
        case,
        any("readonly" not in row_of(words, table).flags for words in case.commands),
        maxmemory_mib,
        shape,
        keys,
        value_bytes,
        elements=min(elements, ELEMENTS_MAX // keys),
        form=form,
        repeats=repeats,
        place=place,
        has_tools=rng.random() < 0.2,
        has_snapshot=rng.random() < 0.6,
        has_stored_limits=rng.random() < 0.3,
        has_absent_follower=rng.random() < 0.5 and place == "followers",
    )
