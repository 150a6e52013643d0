"""Jobs for the workers of Celery and RQ."""

import os
import pathlib
import signal
import time


def add(a, b):
    return a + b


def fail():
    raise ValueError("this job fails")


def append(path, number):
    """Appends the number and the time to a file."""
    with open(path, "a") as file:
        file.write(f"{number} {time.time()}\n")


def finished(path):
    """The numbers of the jobs that `record` has run."""
    return {int(line) for line in pathlib.Path(path).read_text().split()}


def record(path, number, victim=None):
    """Appends the number to a file. The first run then kills the process `victim`, if given."""
    is_repeated = number in finished(path)
    with open(path, "a") as file:
        file.write(f"{number}\n")
    if victim and not is_repeated:
        os.kill(victim, signal.SIGKILL)
