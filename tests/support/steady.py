"""Programs that use a client library with its defaults, one command after the other, and check each reply."""

import contextlib
import pathlib
import sys

from support.harness import PROGRAMS, equal
from support.programs import APPS, worker
from support.server import eventually

LIBRARIES = ("redis-py", "ioredis", "node-redis")


class Steady:
    """A program for `running`. `kind`: it "writes", "reads", or is "idle" and writes only in `make_progress`."""

    def __init__(self, library, mode, ports, kind="writes", pause_ms=40):
        self.name, self.is_idle = f"{library}-{mode}-{kind}-{ports[0]}", kind == "idle"
        self.program = ["node", PROGRAMS / "node/steady.mjs", library]
        if library == "redis-py":
            self.program = [sys.executable, APPS / "steady.py"]
        self.before, self.after = [mode, ",".join(map(str, ports))], [pause_ms, *["read"] * (kind == "reads")]
        self.file = pathlib.Path()

    def start(self, directory):
        self.file = directory / self.name
        return worker(*self.program, *self.before, self.file, *self.after, log=self.file.with_suffix(".log"))

    def count(self):
        return self.file.stat().st_size // len("done\n") if self.file.exists() else 0

    def errors(self):
        return self.file.with_suffix(".log").read_text()


def make_progress(programs, commands=20):
    """Waits until each program has got so many further replies. None may have had an error."""
    goals = [it.count() + commands for it in programs]
    for it in programs:
        it.file.with_suffix(".idle").unlink(missing_ok=True)
    for it, goal in zip(programs, goals, strict=True):
        eventually(lambda it=it, goal=goal: it.count() >= goal or it.errors(), f"{it.name} makes no progress", 60)
        equal(it.errors(), "", f"the errors of {it.name}")
        if it.is_idle:
            it.file.with_suffix(".idle").touch()


@contextlib.contextmanager
def running(directory, programs):
    """Runs the programs until the block ends. They must work before and after it."""
    with contextlib.ExitStack() as stack:
        for it in programs:
            stack.enter_context(it.start(directory))
        make_progress(programs)
        yield programs
        make_progress(programs)
