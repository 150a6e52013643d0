"""Crashes a node and breaks its disk: no acknowledged write may be lost."""

import pytest

from faults.crash import canary, faults, selftest
from faults.crash.cycles import Statistics, kill_cycles, power_cycles
from support.node import Node

pytestmark = pytest.mark.counts_writes


@pytest.fixture
def options(request):
    return request.config.option


@pytest.mark.parametrize("encrypted", [False, True], ids=["plain", "encrypted"])
def test_killed_node_loses_no_acknowledged_write(options, encrypted):
    total = Statistics()
    with Node(sync=options.sync, encrypted=encrypted) as node:
        kill_cycles(options.cycles, options.seed, total, node)
    print(total)


@pytest.mark.core
@pytest.mark.parametrize("encrypted", [False, True], ids=["plain", "encrypted"])
def test_power_failure_loses_no_acknowledged_write(options, encrypted):
    if options.sync != "always":
        pytest.skip(f"with --sync {options.sync} a power failure may lose writes")
    total = Statistics()
    with Node(encrypted=encrypted, faulty=True) as node:
        power_cycles(max(5, options.cycles // 5), options.seed, total, node)
    print(total)


@pytest.mark.parametrize(
    "scenario",
    [
        pytest.param(it, marks=[pytest.mark.alone] if it is faults.slow_sync_does_not_delay_reads else [])
        for it in (*faults.ALL, canary.encrypted_files_contain_no_plaintext)
    ],
)
def test_disk(options, scenario):
    print(scenario(options))


@pytest.mark.parametrize("scenario", selftest.ALL)
def test_checker(options, scenario):
    print(scenario(options))
