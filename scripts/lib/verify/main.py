"""Runs the tests that .ci/run leaves out, in slices, and records the last result of each in tests/verified.txt.

The slices run on a clone of HEAD, so the checkout stays free. A run goes on after a failure, and repeats no test.
Without --minutes, a checkout with uncommitted changes is tested itself, and nothing is recorded.
"""

import argparse
import contextlib
import datetime
import fcntl
import math
import os
import signal
import sys
import time
from dataclasses import dataclass, field
from pathlib import Path
from typing import NoReturn

from . import results
from .results import Result
from .schedule import AGE_COMMITS_MAX, COMMIT_DIGITS, Reason, Standing, git, standings
from .slices import PREREQUISITES, ROOT, SLICES, Slice
from .tree import Tree, update_clone

# A command that takes longer hangs. The tests have shorter limits of their own.
COMMAND_SECONDS_MAX = 2 * 3600
FAILURES_RECORDED_MAX = 3
LOG_LINES_SHOWN = 20


@dataclass
class Run:
    """One call of scripts/verify."""

    tree: Tree
    # None: the tree is the checkout, with changes.
    commit: str | None
    deadline: float
    # Whether each prerequisite that was tried is there.
    prerequisites: dict[str, bool] = field(default_factory=dict)
    results: dict[str, Result] = field(default_factory=dict)

    def seconds_left(self) -> float:
        return self.deadline - time.monotonic()

    def prepare(self, slice: Slice) -> bool:
        """Makes the prerequisites. Returns False if the time ends before that."""
        for name in slice.needs:
            if name not in self.prerequisites:
                print(f"   preparing {name}", flush=True)
                # On a new machine, some builds take most of a run. Without an exception, their slices would never run.
                seconds = self.seconds_left() if self.results else math.inf
                is_there = self.tree.run(f"prepare-{name}", PREREQUISITES[name], min(seconds, COMMAND_SECONDS_MAX))
                if is_there is None and self.results and self.seconds_left() <= 0:
                    return False
                self.prerequisites[name] = bool(is_there)
            if not self.prerequisites[name]:
                break
        return True

    def attempt(self, standing: Standing) -> None:
        """Runs a slice and records its result, if it fits into the remaining time."""
        slice, seed = standing.slice, standing.next_seed()
        if standing.seconds > self.seconds_left():
            return
        print(f"== {slice.name} {standing.describe()}", flush=True)
        if not self.prepare(slice) or (self.results and standing.seconds > self.seconds_left()):
            print(f"-- {slice.name}: no time is left", flush=True)
            return
        begun = time.monotonic()
        if missing := next((it for it in slice.needs if not self.prerequisites[it]), None):
            log, failures = f"prepare-{missing}", [f"the prerequisite {missing}"]
        else:
            log, failures = slice.name, self.failures_of(slice, seed)
        others = len(failures) - FAILURES_RECORDED_MAX
        result = Result(
            has_passed=not failures,
            commit=(self.commit or "")[:COMMIT_DIGITS],
            date=datetime.datetime.now(datetime.UTC).date().isoformat(),
            seconds=round(time.monotonic() - begun),
            seed=seed,
            failures=", ".join(failures[:FAILURES_RECORDED_MAX]) + (f" and {others} more" if others > 0 else ""),
        )
        self.results[slice.name] = result
        if self.commit:
            results.record(slice.name, result)
        if failures:
            print(*self.tree.log(log).read_text(errors="replace").splitlines()[-LOG_LINES_SHOWN:], sep="\n")
            print(f"   the whole output: {self.tree.log(log)}")
        print(f"-- {slice.name}: {'FAILED' if failures else 'ok'} ({result.seconds} s)", flush=True)

    def failures_of(self, slice: Slice, seed: int | None) -> list[str]:
        """Runs the command of a slice. Returns what has failed."""
        has_passed = self.tree.run(slice.name, slice.command, COMMAND_SECONDS_MAX, seed)
        if has_passed:
            return []
        return self.tree.failed_tests(slice.name) or ["its time limit" if has_passed is None else "its command"]

    def print_table(self) -> None:
        print()
        for name, result in self.results.items():
            outcome = "ok" if result.has_passed else f"FAILED: {result.failures}"
            print(f"{name:<18} {result.seconds:>5} s  {outcome}")
        passed = sum(it.has_passed for it in self.results.values())
        print(f"{passed} passed, {len(self.results) - passed} failed", flush=True)


def home() -> Path:
    """The directory with the clone and the logs."""
    return Path(os.environ["CACHE"]) / "verify"


def print_status(due: list[Standing]) -> int:
    """Returns the exit code."""
    wanting = [it for it in due if it.reason <= Reason.OVERDUE]
    for standing in wanting:
        print(f"{standing.slice.name:<18} {standing.describe()}")
        if standing.reason == Reason.FAILED and (log := home() / "logs" / f"{standing.slice.name}.log").exists():
            print(f"   the output of its last run on this machine: {log}")
    print(f"{len(due) - len(wanting)} of {len(due)} slices have passed within the last {AGE_COMMITS_MAX} commits")
    if wanting:
        print(f"the others take about {math.ceil(sum(it.seconds for it in wanting) / 60)} minutes")
    return 1 if wanting else 0


def interrupt(number: int, _frame: object) -> NoReturn:
    sys.exit(128 + number)


def run_slices(due: list[Standing], commit: str, minutes: float | None) -> int:
    """Returns the exit code."""
    deadline = time.monotonic() + (minutes or math.inf) * 60
    home().mkdir(parents=True, exist_ok=True)
    # Also if the run was started in the background, where its children would ignore Ctrl-C.
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, interrupt)
    with (home() / "lock").open("w") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            print("scripts/verify is running already: wait for its end, or interrupt it", file=sys.stderr)
            return 2
        if minutes is None and git("status", "--porcelain", "--", ".", f":!{results.PATH.relative_to(ROOT)}"):
            print("testing the checkout; nothing is recorded, because it has uncommitted changes")
            run = Run(Tree(ROOT, home() / "logs"), None, deadline)
        else:
            print(f"testing {commit[:COMMIT_DIGITS]} in {home() / 'clone'}")
            update_clone(home() / "clone", commit)
            run = Run(Tree(home() / "clone", home() / "logs"), commit, deadline)
        try:
            for standing in due:
                run.attempt(standing)
            if not run.results:
                print("no slice that is due fits into this time")
        finally:
            run.print_table()
    return 0 if all(it.has_passed for it in run.results.values()) else 1


def positive(text: str) -> float:
    with contextlib.suppress(ValueError):
        if 0 < float(text) < math.inf:
            return float(text)
    raise argparse.ArgumentTypeError(f"'{text}' is not a number above 0")


def is_in(slice: Slice, name: str) -> bool:
    return slice.name == name or slice.name.startswith(f"{name}-")


def main() -> int:
    """Returns 1 if a slice has failed or, with --status, is overdue; 2 if the call is invalid."""
    parser = argparse.ArgumentParser(prog="scripts/verify", description=__doc__)
    parser.add_argument("names", nargs="*", metavar="NAME", help="slices, or parts such as cluster or fuzz (all)")
    mode = parser.add_mutually_exclusive_group()
    mode.add_argument(
        "--minutes", type=positive, help="what fits: failed slices, then overdue ones, then those with changed paths"
    )
    mode.add_argument("--status", action="store_true", help="list the slices that have failed or are overdue")
    mode.add_argument("--list", action="store_true", help="list all slices, the most urgent first")
    options = parser.parse_intermixed_args()
    if unknown := [name for name in options.names if not any(is_in(it, name) for it in SLICES)]:
        parser.error(f"unknown part: {', '.join(unknown)}; --list has the slices")
    slices = [it for it in SLICES if not options.names or any(is_in(it, name) for name in options.names)]
    commit = git("rev-parse", "HEAD").strip()
    try:
        due = standings(slices, results.read(), commit)
    except results.DamagedFile as error:
        parser.error(str(error))
    if options.status:
        return print_status(due)
    if options.list:
        for standing in due:
            print(f"{standing.slice.name:<18} {standing.seconds / 60:4.1f} min  {standing.describe()}")
        return 0
    if options.minutes and git("status", "--porcelain", "--", "scripts/lib/verify"):
        parser.error("commit the changes in scripts/lib/verify: the results would name a commit that lacks them")
    if options.minutes and not options.names:
        due = [it for it in due if it.reason != Reason.NONE]
    return run_slices(due, commit, options.minutes)


if __name__ == "__main__":
    sys.exit(main())
