"""scripts/cluster demo: kills the leader while a client writes, and restarts it.

It runs in a directory and on ports of its own, prints every command as it could be typed, and removes everything at the
end.
"""

import pathlib
import shutil
import subprocess
import sys
import tempfile
import time

from local_cluster import (
    NODES, READY_SECONDS, ROOT, Cluster, Failure, binary, colour, green, is_free, leader_problem)
from node_client import eventually, fields

# The first port is one of 8001, 8011, ...
PORTS = range(8001, 8100, 10)
KEYS = 2000
PAUSE_SECONDS = 1.2


def explain(text):
    print(f"\n{text}")
    if sys.stdout.isatty():
        time.sleep(PAUSE_SECONDS)


def run_shell(line):
    """Prints a line, runs it in Bash and prints its output; returns (output, seconds)."""
    print(colour(1, f"$ {line}"))
    start = time.monotonic()
    done = subprocess.run(["bash", "-c", line], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, cwd=ROOT,
                          stdin=subprocess.DEVNULL)
    seconds = time.monotonic() - start
    if done.stdout.strip():
        print(done.stdout.rstrip())
    if done.returncode != 0:
        raise Failure(f"the demo has failed: exit code {done.returncode}")
    return done.stdout, seconds


def relative(path):
    """A path as it is typed in the root of the repository."""
    path = pathlib.Path(path)
    return str(path.relative_to(ROOT)) if path.is_relative_to(ROOT) else str(path)


def run(port=None):
    """`port`: the port of node 1; without one, the first range of free ports is used."""
    candidates = [port] if port else PORTS
    first = next((first for first in candidates if all(map(is_free, range(first, first + NODES)))), None)
    if not first:
        raise Failure(f"no {NODES} consecutive ports are free: set MARLINE_CLUSTER_PORT to another first port")
    home = pathlib.Path(tempfile.mkdtemp(prefix="marline-demo-"))
    cluster = Cluster(home, first)
    try:
        play(cluster, binary())
    finally:
        cluster.stop(wipe=True)


def play(cluster, program):
    client = "redis-cli" if shutil.which("redis-cli") else f"{relative(program)} cli"

    def call(node, command):
        return run_shell(f"{client} -p {node.port} {command}")

    explain(f"A cluster of {NODES} nodes:")
    print(colour(1, "$ scripts/cluster start"))
    cluster.start(NODES)
    first, second, third = cluster.nodes

    explain("Write through node 1, read through node 2:")
    call(first, "set greeting hello")
    call(second, "get greeting")
    if has_openbsd_netcat():
        run_shell(f"printf 'HELLO LINE\\nGET greeting\\n' | nc -N 127.0.0.1 {third.port}")

    explain("Which node is the leader?")
    wait_until_stable(cluster)
    output, _ = call(first, "repl status | grep -w shard=0")
    leader = cluster.node(int(output.split("leader=")[1].split()[0]))
    others = [node for node in cluster.nodes if node.number != leader.number]

    explain(f"Node {leader.number}. Kill it:")
    run_shell(f"kill -9 {leader.pid()}")
    leader.wait_until_ended()
    explain("Another node accepts the next write, which waits for the new leader:")
    _, seconds = call(others[0], "set greeting 'hello again'")
    print(green(f"The write took {seconds:.1f} s."))
    explain(f"{KEYS} more writes without node {leader.number}:")
    run_shell(f"seq {KEYS} | sed 's/.*/set key:& value:&/' | {client} -p {others[1].port} | sort | uniq -c")
    call(others[0], "get key:1000")

    explain(f"Restart node {leader.number}, which catches up:")
    print(colour(1, f"$ {' '.join(leader.command(relative(program), cluster.membership(leader)))} &"))
    leader.launch(program, cluster.membership(leader))
    start = time.monotonic()
    cluster.wait_until_caught_up(leader, lambda text: print(f"  {time.monotonic() - start:4.1f} s: {text}"))
    call(leader, "get greeting")

    if cluster.balancer.pid():
        explain("Read through the balancer, and kill the leader again:")
        wait_until_stable(cluster)
        pid = next(node.pid() for node in cluster.nodes if "0" in {line["shard"] for line in node.status().led()})
        output, _ = run_shell(f"(sleep 0.5; kill -9 {pid}) & {client} -p {cluster.balancer.port} -r 1000 -i 0.002 get greeting | "
                              "sort | uniq -c; wait")
        if output.split(maxsplit=1) != ["1000", "hello again\n"]:
            raise Failure("a read has failed")
        print(green("No read has failed."))
        stopped = next(node for node in cluster.nodes if not node.pid())
        stopped.wait_until_ended()
        stopped.launch(program, cluster.membership(stopped))
        cluster.wait_until_caught_up(stopped)

    explain("All replicas hold the same data:")
    wait_until_stable(cluster)
    # `applied` may grow between the calls: not every log entry changes data.
    digests = {fields(call(node, "repl digest | grep -w shard=0")[0])["digest"] for node in cluster.nodes}
    if len(digests) > 1:
        raise Failure("the replicas differ")
    print(green("They are equal."))


def has_openbsd_netcat():
    """Whether nc has -N, which closes the connection after the input."""
    if not shutil.which("nc"):
        return False
    done = subprocess.run(["nc", "-h"], capture_output=True, text=True)
    return "OpenBSD" in done.stdout + done.stderr


def wait_until_stable(cluster):
    """Waits until all replicas have applied the same entries. A new leader adds an entry."""
    def is_stable():
        statuses = [node.status() for node in cluster.nodes]
        applied = [{shard: line["applied"] for shard, line in status.shards.items()} for status in statuses]
        return not leader_problem(statuses) and all(entries == applied[0] for entries in applied)
    eventually(is_stable, "the replicas have not applied the same entries", READY_SECONDS)
