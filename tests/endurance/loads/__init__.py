"""The ordinary clients. Each module of this package has one subclass of `Load`, which the run finds by itself."""

import importlib
import pkgutil
import random
import threading
import time


class Load:
    """A client of the balancer with a thread of its own. A check fails by raising, usually through `client.expect`.

    A step that fails may or may not have written, so a load forgets what it knows of a key before it writes that."""

    # The time from the start of one step to that of the next.
    seconds = 0.1
    # The prefix of its keys, if the seed may choose to spread them.
    spreadable = None

    def __init__(self, site, plan):
        self.site, self.plan, self.name = site, plan, type(self).__module__.rpartition(".")[2]
        self.rng, self.client = random.Random(f"{plan.seed} {self.name}"), site.client("app")
        self.login, self.stopped = self.client.login, threading.Event()
        # The steps that have begun, and those that have succeeded.
        self.attempts = self.steps = 0
        self.thread = threading.Thread(target=self.work, daemon=True)

    def prepare(self):
        """Writes the first data, before any load takes a step."""

    def step(self):
        """Sends some commands, and checks their replies."""
        raise NotImplementedError

    def log_in(self, login):
        """Logs in with a new password."""
        self.client.log_in(login)

    def finish(self):
        """Completes its work after the last step."""

    def verify(self, client):
        """Checks its data without changing them: on the site at the end, and on a node with the last backup."""

    def close(self):
        """Ends its programs, also if the run is interrupted."""

    def work(self):
        journal, due = self.site.journal, time.monotonic()
        while not self.stopped.wait(max(0, due - time.monotonic())):
            # A load that was held up catches up on one second at most.
            due = max(due, time.monotonic() - 1) + self.seconds
            self.attempts += 1
            with journal.checking(self.name):
                if (login := self.site.logins["app"]) != self.login:
                    self.log_in(login)
                    self.login = login
                self.step()
                self.steps += 1
        with journal.checking(self.name):
            if not journal.is_closed:
                self.finish()


def all_loads():
    """The classes of all loads, by the names of their modules."""
    for module in pkgutil.iter_modules(__path__):
        importlib.import_module(f"{__name__}.{module.name}")
    return dict(sorted((load.__module__.rpartition(".")[2], load) for load in Load.__subclasses__()))
