"""A plugin of pytest: no other test of the same run runs beside one with the mark `alone`.

The workers share a lock, which such a test takes exclusively. The wait for it does not count towards a time limit.
"""

import fcntl
import pathlib

import pytest


def is_alone(item):
    return item.get_closest_marker("alone") is not None


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_protocol(item):
    if not hasattr(item.config, "workerinput"):
        return (yield)
    # The temporary directory of each worker is in that of the run.
    with open(pathlib.Path(item.config.option.basetemp).with_name("alone.lock"), "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX if is_alone(item) else fcntl.LOCK_SH)
        try:
            return (yield)
        finally:
            # A forked process may still have the file.
            fcntl.flock(lock, fcntl.LOCK_UN)
