"""Watches the processes of a trial: their memory, their ends, and the replies to another client.

`ulimit -d` makes the kernel compare each allocation with the budget, and a process that exceeds it aborts. The peak
in a message is the highest sample of what that limit counts, so it is a lower bound. INFO cannot replace this: it has
the peak only at the ends of turns, and neither the balancer nor a tool has it.
"""

import contextlib
import dataclasses
import pathlib
import re
import subprocess
import threading
from collections.abc import Callable

from support.caps import MEBIBYTE

SAMPLE_SECONDS, REQUEST_SECONDS = 0.005, 0.1
FAILED_ALLOCATION = re.compile(r"memory allocation of \d+ bytes failed")
LOG_CHARS = 3000


@dataclasses.dataclass(frozen=True)
class Failure:
    # "fill", "command", "replay", or the name of a tool.
    stage: str
    # "node", "follower", "balancer" or "tool". A node is the one that executes the commands of the clients.
    process: str
    # "aborts" for lack of memory, "exits" for another reason, or "stalls".
    symptom: str
    peak_bytes: int
    details: str

    def describe(self, trial):
        return (
            f"the {self.process} {self.symptom} in the stage `{self.stage}`, with a sampled peak of "
            f"{self.peak_bytes // MEBIBYTE} MiB and a budget of {trial.budget_mib} MiB: {trial}\n"
            "repeat it: scripts/scenarios -n0 tests/memory -k trial --runxfail "
            f"--seed {trial.seed} --case {trial.case.name}\n"
            f"{self.details[-LOG_CHARS:]}"
        )


@dataclasses.dataclass
class Watched:
    """A process with a budget."""

    role: str
    process: subprocess.Popen
    # Returns its output, once it has ended.
    log: Callable
    peak_bytes: int = 0
    is_expected_to_run: bool = True

    def sample(self):
        with contextlib.suppress(OSError):
            status = pathlib.Path(f"/proc/{self.process.pid}/status").read_text()
            if self.process.returncode is None and (found := re.search(r"VmData:\s*(\d+)", status)):
                self.peak_bytes = max(self.peak_bytes, int(found[1]) * 1024)

    def failure(self, stage):
        """The end of this process as a failure."""
        log = self.log()
        if failed := FAILED_ALLOCATION.search(log):
            return Failure(stage, self.role, "aborts", self.peak_bytes, log[failed.start() :][:LOG_CHARS])
        return Failure(stage, self.role, "exits", self.peak_bytes, f"{log}\nexit code {self.process.returncode}")


@contextlib.contextmanager
def repeating(action, seconds):
    """Calls `action` on another thread, until the block ends or it raises. Its error is then raised here."""
    has_ended, errors = threading.Event(), []

    def repeat():
        try:
            action()
            while not has_ended.wait(seconds):
                action()
        except Exception as error:
            errors.append(error)

    thread = threading.Thread(target=repeat)
    thread.start()
    try:
        yield
    finally:
        has_ended.set()
        thread.join()
    if errors:
        raise errors[0]


@contextlib.contextmanager
def other_client(connect):
    """A client that must keep its connection and get replies during the block, and after it. An error is a reply."""
    with connect() as client:
        with repeating(lambda: client.call("EXISTS", "few"), REQUEST_SECONDS):
            yield
        client.call("SET", "last", 1)
