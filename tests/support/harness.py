"""Assertions and a runner for commands: for every test program written in Python.

A scenario is a test of servers as their clients see them, and fails by raising. If it has the parameter `server`, it
gets a new one; afterwards tests/conftest.py checks that this server still answers other clients. If it has the
parameter `deployment`, it runs twice: on a standalone node, and through a follower of three nodes.
"""

import atexit
import dataclasses
import functools
import os
import pathlib
import shutil
import subprocess
import tempfile
import unittest

from support.server import ROOT, is_timed, patience

# Only the tests of SQL start its engine.
os.environ.setdefault("MARLINE_SQL_ENGINE", "none")
# The programs of clients that scenarios run.
PROGRAMS = ROOT / "tests/scenarios/applications"


class Skip(unittest.SkipTest):
    """The test cannot run here; the text is the reason."""


@dataclasses.dataclass
class Scenario:
    only_marline: bool
    options: tuple
    # Whether the server has to answer afterwards.
    survives: bool
    seconds: int
    prefix: tuple
    marks: list


def scenario(only_marline=False, options=(), survives=True, seconds=120, prefix=(), **marks):
    """Marks a scenario; `options` are the server's. `prefix`: the command that starts each node of a `deployment`.
    `marks`: those of tests/pytest.ini, such as `quick=True`."""
    def register(function):
        function.scenario = Scenario(only_marline, options, survives, seconds, prefix, [it for it in marks if marks[it]])
        return function
    return register


def equal(actual, expected, what="reply"):
    if actual != expected:
        raise AssertionError(f"{what}: {clip(actual)}, expected {clip(expected)}")


def check(condition, message):
    if not condition:
        raise AssertionError(message)


def check_time(condition, message):
    """Checks a time bound, which holds only on an idle machine: with --timed."""
    check(condition or not is_timed(), message)


def contains(text, part):
    if part not in text:
        raise AssertionError(f"{clip(part)} is not in {clip(text)}")


def clip(value, limit=600):
    text = repr(value)
    return text if len(text) < limit else f"{text[:limit - 200]} ... {text[-150:]}"


def run(*command, input=None, timeout=60, fails=False, cwd=ROOT):
    """Runs a program and returns its standard output. It must exit with 0, or with another code if `fails`."""
    if isinstance(input, str):
        input = input.encode()
    done = subprocess.run(
        [str(part) for part in command], timeout=patience(timeout), cwd=cwd, capture_output=True,
        **({"stdin": subprocess.DEVNULL} if input is None else {"input": input}))
    out = done.stdout.decode(errors="replace")
    if (done.returncode != 0) != fails:
        raise AssertionError(
            f"{' '.join(map(str, command))[:200]}: exit code {done.returncode}\n"
            f"{out[-1500:]}\n{done.stderr.decode(errors='replace')[-1500:]}")
    return out


def shell(line, timeout=120):
    """Runs a line of Bash, in which a failure anywhere in a pipeline counts."""
    return run("bash", "-o", "pipefail", "-c", line, timeout=timeout)


@functools.cache
def compile_c(source, *options):
    """Compiles a C file, once; returns the path of the result, which is removed when this process ends."""
    if not shutil.which("cc"):
        raise Skip("there is no C compiler (cc)")
    directory = tempfile.mkdtemp(prefix="marline-cc-")
    atexit.register(shutil.rmtree, directory, ignore_errors=True)
    output = f"{directory}/{pathlib.Path(source).stem}"
    subprocess.run(["cc", "-Wall", "-o", output, source, *options], check=True)
    return output
