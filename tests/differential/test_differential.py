"""Comparisons with redis-server. run.py has a process of its own."""

import re
import runpy
import sys

import pytest

from support.harness import run
from support.server import REDIS, REDIS_8, ROOT, VALKEY, Server


def compare(*options, timeout=300):
    print(run(sys.executable, ROOT / "tests/differential/run.py", *options, timeout=timeout))


def test_simulated_bugs_are_found(seed):
    compare("--seed", seed, "--self-test")


def test_node_in_memory_replies_as_redis(seed):
    compare("--seed", seed, "--commands", 50_000)


def test_durable_node_replies_as_redis(seed):
    compare("--seed", seed + 1, "--commands", 20_000, "--durable")


def test_balancer_before_a_node_replies_as_redis(seed):
    compare("--seed", seed, "--commands", 20_000, "--balanced")


@pytest.mark.parametrize("path", ["follower", "balancer"])
def test_cluster_replies_as_redis(seed, path):
    compare("--seed", seed + 2, "--commands", 6_000, "--through", path)


@pytest.mark.parametrize("path", ["follower", "balancer"])
def test_sixteen_shards_reply_as_one_redis(seed, path):
    compare("--seed", seed + 4, "--commands", 20_000, "--through", path, "--shards", 16)


@pytest.mark.parametrize("layout", [["--shards", 16], ["--spread"]], ids=["shards", "spread"])
def test_remote_keys_reply_as_one_redis(seed, layout):
    compare("--seed", seed + 5, "--commands", 20_000, "--through", "follower", "--remote", *layout)


@pytest.mark.parametrize("layout", [[], ["--shards", 16, "--remote"]], ids=["one", "shards"])
def test_cold_values_reply_as_redis(seed, layout):
    compare("--seed", seed + 6, "--commands", 20_000, "--through", "balancer", "--cold", *layout)


@pytest.mark.timeout(3600)
@pytest.mark.parametrize("path", ["node", "follower", "balancer"])
def test_a_million_commands_reply_as_redis(seed, path):
    compare("--seed", seed + 3, "--commands", 1_000_000, *([] if path == "node" else ["--through", path]), timeout=1200)


def test_additions_of_valkey_reply_as_there(seed):
    compare("--seed", seed, "--commands", 6_000, "--valkey")


def test_store_has_the_replies_and_events_of_redis(seed):
    """Runs the Rust test that `cargo test` ignores because it needs a redis-server."""
    cargo = "cargo test --locked --workspace --test lower -- --ignored store::redis::"
    with Server(REDIS) as redis:
        output = run("env", f"MARLINE_REDIS={redis.address}", f"MARLINE_SEED={seed}", *cargo.split(), timeout=600)
    assert "ok. 1 passed" in output


# Commands of the peers that Marline does not have; see docs/reference/redis-compatibility.md.
ABSENT = re.compile(r"ar[a-z]+|v[a-z]+|pfdebug|pfselftest")


@pytest.mark.parametrize("peer", [REDIS_8, VALKEY], ids=["redis", "valkey"])
def test_every_command_and_option_on_keys_is_in_the_command_table(peer):
    documented = runpy.run_path(str(ROOT / "tests/differential/documented.py"))
    with Server(REDIS, environment=peer) as other, Server() as marline:
        theirs, ours = documented["grammar"](other), documented["grammar"](marline)
    missing = []
    for name, (group, arguments) in theirs.items():
        if group in documented["LETTERS"] and not ABSENT.fullmatch(name):
            syntax = " ".join(it["name"] for it in ours[name][1]) if name in ours else None
            words = {*re.findall(r"[^][<>|\s]+", (syntax or "").replace("unit", "M KM FT MI"))}
            missing += [name] if syntax is None else [(name, it) for it in documented["tokens"](arguments) - words]
    assert missing == []
