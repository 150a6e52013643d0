"""Which slices are due, and in which order."""

import enum
import functools
import subprocess
from dataclasses import dataclass

from .results import Result
from .slices import ROOT, Slice

AGE_COMMITS_MAX = 150
COMMIT_DIGITS = 12


def git(*arguments: str) -> str:
    """The output of git in the checkout."""
    return subprocess.run(["git", *arguments], cwd=ROOT, stdout=subprocess.PIPE, text=True, check=True).stdout


class Reason(enum.IntEnum):
    """Why a slice runs, the most urgent first."""

    FAILED = enum.auto()
    OVERDUE = enum.auto()
    CHANGED = enum.auto()
    # A new seed may find something without a change.
    FRESH_SEED = enum.auto()
    NONE = enum.auto()


@dataclass(frozen=True)
class Standing:
    """A slice and its last result, as seen from one commit."""

    slice: Slice
    result: Result | None
    reason: Reason
    # The commits since the result. None: more than the limit, or there is no result in the history of this commit.
    age: int | None

    @property
    def seconds(self) -> float:
        """How long it probably takes. A failed run may have ended early, or have waited for a timeout."""
        return self.result.seconds if self.result and self.result.has_passed else self.slice.minutes * 60

    def next_seed(self) -> int | None:
        """The seed of its next run. A failed one stays until it passes."""
        if self.slice.next_seed is None:
            return None
        if self.result and not self.result.has_passed and self.result.seed is not None:
            return self.result.seed
        return self.slice.next_seed(self.result.seed if self.result else None)

    def describe(self) -> str:
        if self.result is None:
            return "has never run"
        if not self.result.has_passed:
            seed = "" if self.result.seed is None else f" with the seed {self.result.seed}"
            return f"has failed on {self.result.commit}{seed}: {self.result.failures}"
        if self.age is None:
            return f"has passed on {self.result.commit}, which is not among the last {AGE_COMMITS_MAX} commits"
        changes = "; its paths have changed" if self.reason == Reason.CHANGED else ""
        return f"has passed {self.age} commits ago{changes}"


@functools.cache
def changed_paths(since: str, commit: str) -> list[str]:
    return git("diff", "--name-only", "--no-renames", "-z", since, commit).split("\0")


def standings(slices: list[Slice], results: dict[str, Result], commit: str) -> list[Standing]:
    """The slices by their reasons; within each, the oldest result first."""
    history = git("rev-list", f"--max-count={AGE_COMMITS_MAX + 1}", commit).split()
    ages = {it[:COMMIT_DIGITS]: age for age, it in enumerate(history)}

    def standing(slice: Slice) -> Standing:
        result = results.get(slice.name)
        age = ages.get(result.commit) if result else None
        if result and not result.has_passed:
            reason = Reason.FAILED
        elif result is None or age is None:
            reason = Reason.OVERDUE
        elif any(path.startswith(slice.guards) for path in changed_paths(result.commit, commit)):
            reason = Reason.CHANGED
        else:
            reason = Reason.FRESH_SEED if slice.next_seed else Reason.NONE
        return Standing(slice=slice, result=result, reason=reason, age=age)

    def urgency(it: Standing) -> tuple[Reason, str, int]:
        return it.reason, it.result.date if it.result else "", -(it.age or 0)

    return sorted(map(standing, slices), key=urgency)
