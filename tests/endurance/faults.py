"""What went wrong in a run, and what the operator and the neighbour were doing at that time."""

import contextlib
import dataclasses
import subprocess
import threading
import time
import traceback

# So many occurrences of a fault are printed when they happen. The report counts all.
PRINTED_MAX = 2
TEXT_CHARS_MAX = 700


class Failure(Exception):
    """A check has failed. `kind` is a few words without figures, such as "error OOM" or "wrong reply".

    `since`: the time from which it may have happened, if that is before the start of the check.
    """

    def __init__(self, kind, text, since=None):
        super().__init__(f"{kind}: {text}")
        self.kind, self.text, self.since = kind, text, since


@dataclasses.dataclass
class Activity:
    name: str
    start: float
    end: float | None = None


@dataclasses.dataclass
class Fault:
    """`source`: the check that has failed. `during`: the activities between the start of the check and its failure."""

    source: str
    kind: str
    text: str
    seconds: float
    during: list

    @property
    def name(self):
        return f"{self.source}: {self.kind}"

    def __str__(self):
        during = f" during {', '.join(self.during)}" if self.during else ""
        return f"at {self.seconds:.0f} s{during}: {self.text}"


class Journal:
    """Collects checks, activities and faults from all threads. Its times are seconds since the start of the run."""

    def __init__(self, explain):
        """`explain` returns the name of the expected fault that a Fault belongs to, or None."""
        self.start, self.explain, self.lock = time.monotonic(), explain, threading.Lock()
        self.checks, self.activities, self.expected, self.unexpected = set(), [], {}, {}
        self.is_closed = False

    def now(self):
        return time.monotonic() - self.start

    def note(self, text):
        print(f"{self.now():6.0f} s  {text}\n", end="", flush=True)

    def begin(self, name):
        self.note(name)
        self.activities.append(activity := Activity(name, self.now()))
        return activity

    @contextlib.contextmanager
    def activity(self, name):
        activity = self.begin(name)
        try:
            yield activity
        finally:
            activity.end = self.now()

    def record(self, source, kind, text, since=None):
        if self.is_closed:
            return
        now = self.now()
        during = [it.name for it in self.activities if it.end is None or it.end >= (now if since is None else since)]
        fault = Fault(source, kind, " ".join(text.split())[:TEXT_CHARS_MAX], now, list(dict.fromkeys(during)))
        expected = self.explain(fault)
        with self.lock:
            self.checks.add(source)
            faults = self.expected.setdefault(expected, []) if expected else self.unexpected.setdefault(fault.name, [])
            faults.append(fault)
            if len(faults) <= PRINTED_MAX:
                self.note(f"  {f'expected ({expected})' if expected else 'UNEXPECTED'} {fault.name} {fault}")

    @contextlib.contextmanager
    def checking(self, source):
        """Records an exception of the block as a fault of `source`, and goes on."""
        since = self.now()
        with self.lock:
            self.checks.add(source)
        try:
            yield
        except Failure as failure:
            self.record(source, failure.kind, failure.text, failure.since or since)
        except (AssertionError, subprocess.TimeoutExpired) as error:
            self.record(source, "check failed", str(error), since)
        except Exception as error:
            self.record(source, type(error).__name__, traceback.format_exc()[-TEXT_CHARS_MAX:], since)

    def totals(self):
        """The number of checks without an unexpected fault, and the number of different unexpected faults."""
        return len(self.checks - {faults[0].source for faults in self.unexpected.values()}), len(self.unexpected)
