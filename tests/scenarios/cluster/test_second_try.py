"""Which failed tests get a second try, and what the run reports."""

import sys

import pytest

from support.harness import run
from support.server import ROOT

pytestmark = pytest.mark.core

HEAD = """
import os, pathlib, signal, pytest
from support import cluster
from support.server import Server

def is_first_try(name):
    tries = pathlib.Path(__file__).with_name(name)
    with tries.open("a") as file:
        file.write("x")
    return tries.read_text() == "x"

def test_good():
    assert is_first_try("good")
"""
UNLUCKY = """
@pytest.mark.parametrize("number", range({count}))
def test_unlucky(number):
    assert not is_first_try(str(number)), "bad luck"
"""


def output_of(folder, tests, *options, fails):
    path = folder / "test_sample.py"
    path.write_text(HEAD + tests)
    settings = "-c", ROOT / "tests/pytest.ini", f"--rootdir={folder}", "--numprocesses=0", "--second-try", *options
    return run(sys.executable, "-P", "-m", "pytest", *settings, path, fails=fails).splitlines()


@pytest.mark.parametrize("workers", [0, 2])
def test_failure_by_chance_passes_and_is_named_with_its_first_error(tmp_path, workers):
    lines = output_of(tmp_path, UNLUCKY.format(count=1), f"--numprocesses={workers}", fails=False)
    assert lines[-2].startswith("-- passed only on the second try: test_sample.py::test_unlucky[0]: ")
    assert "bad luck" in lines[-2]
    assert lines[-1] == "2 passed, 0 failed"
    assert (tmp_path / "good").read_text() == "x"


def test_second_failure_fails_the_run(tmp_path):
    lines = output_of(tmp_path, "def test_bad(): assert is_first_try('bad') is None", fails=True)
    assert lines[-1] == "1 passed, 1 failed"
    assert (tmp_path / "bad").read_text() == "xx"


def test_six_failures_get_no_second_try(tmp_path):
    lines = output_of(tmp_path, UNLUCKY.format(count=6), fails=True)
    assert lines[-2:] == ["-- no second try: more than 5 tests have failed", "1 passed, 6 failed"]


def test_incomplete_run_gets_no_second_try(tmp_path):
    lines = output_of(tmp_path, UNLUCKY.format(count=2), "--exitfirst", fails=True)
    assert lines[-2:] == ["-- no second try: the run is incomplete", "1 passed, 1 failed"]


COUNTS_WRITES = """
@pytest.mark.counts_writes
def test_fault():
    assert not is_first_try("fault")
"""
NODE_DIES = """
def test_fault(node):
    node.process.send_signal(signal.SIGABRT)
    node.process.wait()
    assert not is_first_try("fault")
"""
NODE_PANICS = """
def test_fault(node):
    with (node.home / "log").open("a") as log:
        log.write("marline panicked at src/main.rs:1:1")
    assert not is_first_try("fault")
"""
REPLICAS_DIFFER = """
def test_fault(node, monkeypatch):
    is_first_try("fault")
    monkeypatch.setenv("MARLINE_TIMED", "1")
    monkeypatch.setattr(cluster, "EQUAL_SECONDS", 0)
    replicas = cluster.Cluster()
    for replica in replicas.nodes:
        replica.shards = lambda *_, digest=replica.number, **__: {"0": {"applied": 1, "digest": digest}}
    replicas.running = lambda: replicas.nodes
    try:
        replicas.wait_until_equal()
    finally:
        replicas.close()
"""
NODE = """
@pytest.fixture
def node():
    with Server() as server:
        yield server
"""


@pytest.mark.parametrize(
    ("test", "reason"),
    [
        (COUNTS_WRITES, "it counts lost, repeated or reordered writes"),
        (NODE_DIES, "has exited with code -6"),
        (NODE_PANICS, "has panicked"),
        (REPLICAS_DIFFER, "replicas differ"),
    ],
    ids=["counts_writes", "node_dies", "node_panics", "replicas_differ"],
)
def test_fault_of_the_product_gets_no_second_try(tmp_path, test, reason):
    lines = output_of(tmp_path, NODE + test, "--numprocesses=1", fails=True)
    assert lines[-2].startswith("-- no second try for test_sample.py::test_fault: ")
    assert lines[-2].endswith(reason)
    assert lines[-1] == "1 passed, 1 failed"
    assert (tmp_path / "fault").read_text() == "x"
