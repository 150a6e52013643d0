"""Comparisons with redis-server. run.py has a process of its own: its modules have the same names as others."""

import os
import sys

import pytest

from harness import run
from server import REDIS, ROOT, Server


def compare(*options):
    print(run(sys.executable, ROOT / "tests/differential/run.py", *options, timeout=300))


def test_simulated_bugs_are_found(seed):
    compare("--seed", seed, "--self-test")


def test_node_in_memory_replies_as_redis(seed):
    compare("--seed", seed, "--commands", 50_000)


def test_durable_node_replies_as_redis(seed):
    compare("--seed", seed + 1, "--commands", 20_000, "--durable")


@pytest.mark.newer_redis
def test_hash_fields_expire_as_in_redis(seed):
    compare("--seed", seed, "--redis", os.environ["REDIS_SERVER"])


def test_store_has_the_replies_and_events_of_redis(seed):
    """Runs the Rust test that `cargo test` ignores because it needs a redis-server."""
    cargo = "cargo test --locked --workspace --test main -- --ignored store_redis::"
    with Server(REDIS) as redis:
        output = run("env", f"MARLINE_REDIS={redis.address}", f"MARLINE_SEED={seed}", *cargo.split(), timeout=600)
    assert "ok. 1 passed" in output
