"""scripts/cluster start --secure. tests/scenarios/cluster/production.py tests the secure set-up of the manual."""

import os
import subprocess

from support.harness import check, equal, scenario
from support.server import LOCAL_CLUSTER_OFFSETS, ROOT, eventually, free_port, marline_binary


@scenario(only_marline=True)
def scripts_cluster_starts_a_secured_cluster(tmp_path):
    """Its other commands work as well."""
    port = free_port(LOCAL_CLUSTER_OFFSETS)
    environment = {**os.environ, "MARLINE_CLUSTER_PORT": str(port), "MARLINE_CLUSTER_DIR": str(tmp_path / "cluster"),
                   "MARLINE_BIN": marline_binary()}

    def attempt(*words):
        return subprocess.run([ROOT / "scripts/cluster", *words], env=environment, timeout=60, text=True, stdout=subprocess.PIPE,
                              stderr=subprocess.STDOUT)

    def cluster(*words):
        done = attempt(*words)
        equal(done.returncode, 0, f"scripts/cluster {' '.join(words)}: {done.stdout}")
        return done.stdout
    try:
        line = cluster("start", "3", "--secure").partition("connect with: ")[2].strip()
        for command, reply in (("set k v", "OK\n"), ("get k", "v")):
            equal(subprocess.run(f"{line} {command}", shell=True, capture_output=True, text=True).stdout, reply)
        cluster("kill", "1")
        cluster("restart", "1")

        # A shard has no leader for a moment while its leadership returns to the restarted node.
        def is_healthy():
            status = attempt("status")
            return status.returncode == 0 and "every shard has a leader" in status.stdout
        eventually(is_healthy, "a shard has no leader")
        cluster("stop")
        # As in a cluster of an earlier release.
        (tmp_path / "cluster/secret").unlink()
        cluster("start")
        check((tmp_path / "cluster/secret").exists(), "the cluster has no secret")
    finally:
        cluster("stop", "--wipe")
