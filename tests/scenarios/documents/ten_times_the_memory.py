"""Finished jobs, a stream and an agent's checkpoints that take ten times `maxmemory` together.

SOAK_MAXMEMORY_MIB sets the scale; `scripts/soak tiering` uses 256.
"""

import concurrent.futures
import hashlib
import os
import random
import shutil
import tempfile
import time

from support.balancer import balanced_cluster
from support.copying import tool
from support.deployment import info, pipeline
from support.frameworks import python
from support.harness import PROGRAMS, check, equal, run, scenario
from support.server import ROOT, Server, eventually

MEBIBYTE = 1 << 20
MAXMEMORY_MIB = int(os.environ.get("SOAK_MAXMEMORY_MIB", "64"))
# At 256 MiB: 1 GB of jobs, 1.25 GB of entries, and 0.25 GB of checkpoints.
JOBS, ENTRIES, CONVERSATIONS = (it * MAXMEMORY_MIB // 256 for it in (1_000_000, 1_250_000, 2_200))
OPTIONS = ["--maxmemory", f"{MAXMEMORY_MIB}mb", "--tiering-size", f"{20 * MAXMEMORY_MIB}mb"]
SECONDS = 20 * MAXMEMORY_MIB
KILLS, BATCH = 20, 500


def text(name):
    return hashlib.shake_256(name.encode()).hexdigest(500).encode()


def batches(count):
    return (range(at, min(at + BATCH, count)) for at in range(0, count, BATCH))


def run_jobs(port):
    run(
        "node",
        ROOT / "tests/scenarios/documents/apps/finished_jobs.mjs",
        PROGRAMS / "node",
        port,
        JOBS,
        timeout=SECONDS,
    )


def run_agent(port, action):
    with tempfile.TemporaryDirectory() as home:
        program = *python("langgraph_history.py"), action, CONVERSATIONS
        run(*program, f"redis://127.0.0.1:{port}", cwd=home, timeout=SECONDS)


def write_stream(balancer, jobs):
    """Keeps pace with the jobs, so that all kills hit both."""
    with balancer.connect(timeout=120) as client:
        for numbers in batches(ENTRIES):
            while (
                not jobs.done() and numbers[0] * JOBS > (client.call("ZCARD", "bull:done:completed") + BATCH) * ENTRIES
            ):
                time.sleep(0.05)
            writes = (("XADD", "events", f"{it + 1}-1", "body", text(f"entry {it}")) for it in numbers)
            equal(pipeline(client, *writes), [f"{it + 1}-1".encode() for it in numbers])


def check_all(node):
    with node.connect(timeout=120) as client:
        equal([client.call("ZCARD", "bull:done:completed"), client.call("XLEN", "events")], [JOBS, ENTRIES])
        for numbers in batches(JOBS):
            reads = (("HMGET", f"bull:done:j{it}", "data", "returnvalue") for it in numbers)
            expected = [[b'"%b"' % text(f"job {it}"), b"%d" % it] for it in numbers]
            equal(pipeline(client, *reads), expected, f"jobs from {numbers[0]}")
        for numbers in batches(ENTRIES):
            expected = [[b"%d-1" % (it + 1), [b"body", text(f"entry {it}")]] for it in numbers]
            equal(client.call("XRANGE", "events", numbers[0] + 1, "+", "COUNT", BATCH), expected)
    run_agent(node.port, "verify")


def peak_mib(node):
    """Checks the memory in docs/operations.md."""
    peak = int(info(node)["used_memory_rss_peak"]) >> 20
    check(peak < MAXMEMORY_MIB + max(MAXMEMORY_MIB / 3, 128), f"{node} has taken {peak} MiB")
    return peak


def load_while_nodes_are_killed(cluster, balancer):
    """Returns the peak memory of each process that was killed."""
    rng, peaks = random.Random(1), []
    with concurrent.futures.ThreadPoolExecutor(3) as pool, balancer.connect(timeout=120) as client:
        jobs = pool.submit(run_jobs, balancer.port)
        loads = [jobs, pool.submit(write_stream, balancer, jobs), pool.submit(run_agent, balancer.port, "write")]
        for kill in range(1, KILLS + 1):
            while client.call("XLEN", "events") < ENTRIES * kill // (KILLS + 1):
                for ended in concurrent.futures.wait(loads, 0.2).done:
                    ended.result()
            node = cluster.leader_of("0") if kill % 2 else rng.choice(cluster.nodes)
            peaks.append(peak_mib(node))
            node.kill()
            node.start()
            eventually(node.is_ready, f"{node} does not return", 120)
        for load in loads:
            load.result()
    return peaks


@scenario(only_marline=True, seconds=SECONDS, counts_writes=True, loopback="the restored node stands alone")
def jobs_a_stream_and_checkpoints_survive_kills_a_replacement_and_a_restore(tmp_path):
    with balanced_cluster(options=OPTIONS) as (cluster, balancer):
        peaks = load_while_nodes_are_killed(cluster, balancer)
        other, replaced = cluster.nodes[1:]
        cold = int(info(other)["marline_cold_bytes"])
        check(cold > 9 * MAXMEMORY_MIB * MEBIBYTE, f"only {cold >> 20} MiB are cold")
        tool("backup", other.address, tmp_path / "backup")
        replaced.kill()
        shutil.rmtree(replaced.data)
        replaced.start()
        eventually(lambda: replaced.call("CLUSTER", "FAILOVER", timeout=60) == "OK", "the new node does not lead", 600)
        check_all(replaced)
        peaks += map(peak_mib, cluster.nodes)
    tool("restore", tmp_path / "backup", "--data", tmp_path / "restored")
    (tmp_path / "backup").unlink()
    restored = Server(data=tmp_path / "restored", options=OPTIONS)
    restored.start_seconds = 300
    with restored:
        check_all(restored)
        peaks.append(peak_mib(restored))
    shutil.rmtree(tmp_path / "restored")
    return f"{cold >> 20} MiB are cold; peak RSS of {max(peaks)} MiB"
