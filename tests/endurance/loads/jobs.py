"""A queue of BullMQ, with the producer and the worker of jobs.mjs. Each job that was enqueued runs exactly once."""

import contextlib
import pathlib
import re

from endurance.client import expect
from endurance.faults import Failure
from endurance.loads import Load
from support.harness import PROGRAMS
from support.programs import worker
from support.server import eventually


class Jobs(Load):
    seconds = 0.5

    def __init__(self, site, plan):
        super().__init__(site, plan)
        self.stack, self.orders, self.log = contextlib.ExitStack(), site.home / "jobs.login", site.home / "jobs.log"
        # The time of each job's last execution, and the time and the kind of each error.
        self.enqueued, self.executed, self.errors, self.user = set(), {}, [], None

    def prepare(self):
        self.order(" ".join(self.login))
        program = ("node", pathlib.Path(__file__).with_suffix(".mjs"), PROGRAMS / "node", self.site.port, self.orders)
        self.stack.enter_context(worker(*program, log=self.log))
        self.position = 0

    def order(self, text):
        draft = self.orders.with_suffix(".new")
        draft.write_text(text)
        draft.replace(self.orders)

    def read_events(self):
        with open(self.log, "rb") as log:
            log.seek(self.position)
            text = log.read()
        text = text[: text.rfind(b"\n") + 1]
        self.position += len(text)
        for line in text.decode().splitlines():
            event, _, rest = line.partition(" ")
            if event == "enqueued":
                self.enqueued.add(int(rest))
            elif event == "executed":
                self.note_execution(int(rest))
            elif event == "login":
                self.user = rest
            elif event == "disconnect":
                self.note_error("disconnect", "ioredis connects again")
            elif event == "error":
                code = re.search(r"\b[A-Z]{3,}\b", rest)
                self.note_error(f"error {code[0]}" if code else "error", rest)

    def note_error(self, kind, text):
        now = self.site.journal.now()
        self.errors.append((now, f"{kind}: {text}"))
        self.site.journal.record(self.name, kind, text, now - 2 * self.seconds)

    def note_execution(self, number):
        """BullMQ repeats a job whose completion has failed, so the fault names the first error since its last run."""
        if (former := self.executed.get(number)) is not None:
            cause = next((text for time, text in self.errors if time >= former), "no error")
            self.site.journal.record(self.name, "repeated job", f"job {number}, after {cause}", former)
        self.executed[number] = self.site.journal.now()

    def step(self):
        before = len(self.executed)
        eventually(lambda: self.read_events() or len(self.executed) > before, "no job is executed", interval=0.2)

    def log_in(self, login):
        self.order(" ".join(login))
        eventually(lambda: self.read_events() or self.user == " ".join(login), "BullMQ has not logged in again")

    def finish(self):
        self.order("")
        with contextlib.suppress(AssertionError):
            eventually(lambda: self.read_events() or self.user == "" and self.enqueued <= set(self.executed), "")
        self.close()
        if lost := sorted(self.enqueued - set(self.executed)):
            raise Failure("lost jobs", f"{len(lost)}, such as {lost[:10]}")

    def verify(self, client):
        expect(
            int(client.call("GET", "bull:mail:id") or 0) >= len(self.enqueued), True, "the counter of jobs is complete"
        )
        expect(client.call("LLEN", "bull:mail:wait"), 0, "waiting jobs")

    def close(self):
        self.stack.close()
