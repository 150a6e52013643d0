"""Crashes a node and breaks its disk: no acknowledged write may be lost."""

import pytest

from faults.crash import canary, faults, selftest
from faults.crash.cycles import Statistics, kill_cycles, power_cycles
from support.cold import require_spills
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


@pytest.fixture
def _spills(monkeypatch):
    faults.require_marline()
    require_spills()
    monkeypatch.setenv("BUGGIFY", "HotBytes=1,ColdValue=1,ValueFile=200000")


@pytest.mark.usefixtures("_spills")
@pytest.mark.parametrize("cycles", [kill_cycles, power_cycles])
@pytest.mark.parametrize("encrypted", [False, True], ids=["plain", "encrypted"])
def test_crash_loses_no_cold_value(options, cycles, encrypted):
    total = Statistics()
    with Node(encrypted=encrypted, faulty=cycles is power_cycles) as node:
        cycles(options.cycles, options.seed, total, node)
        assert any(node.data.glob("values-*"))
    print(total)


@pytest.mark.usefixtures("_spills")
@pytest.mark.parametrize("call", ["fail_sync", "fail_write"])
def test_failing_disk_loses_no_cold_value(options, call):
    print(faults.fail_under_load(options, call))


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
