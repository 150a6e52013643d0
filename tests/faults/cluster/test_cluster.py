"""Clusters of three real nodes under load while nodes are killed, paused, restarted and partitioned."""

import pytest

from faults.cluster import scenarios

pytestmark = pytest.mark.counts_writes

CORE = (scenarios.killed_leader_rejoins_without_losing_writes, scenarios.rolling_restart_loses_no_write)


@pytest.mark.parametrize("shards", [1, 16])
@pytest.mark.parametrize(
    "scenario", [pytest.param(it, marks=[pytest.mark.core] if it in CORE else []) for it in scenarios.ALL]
)
def test_cluster(scenario, shards, seed):
    print(scenario(seed, shards))
