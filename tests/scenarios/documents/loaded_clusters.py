"""marline load through lost replies, failovers, the balancer, shards and full disks."""

import contextlib
import select
import socket
import subprocess
import threading
import types

from support.balancer import balanced_cluster
from support.cluster import Cluster
from support.harness import check, contains, equal, scenario
from support.loading import command, documents, hashes, load, numbered
from support.moves import move
from support.server import eventually, patience

ROWS = 100_000
BY_ID = ("--prefix", "m:", "--key", "id")


@contextlib.contextmanager
def losing_replies(server, mark):
    """A proxy for a server. It closes its first connection in place of passing on a reply that has `mark`."""

    def serve(listener):
        is_first = True
        with contextlib.suppress(OSError):
            while True:
                with listener.accept()[0] as client, socket.create_connection((server.host, server.port)) as node:
                    while data := (source := select.select([client, node], [], [])[0][0]).recv(1 << 16):
                        if is_first and source is node and mark in data:
                            proxy.has_lost = True
                            break
                        (client if source is node else node).sendall(data)
                is_first = False

    with socket.create_server(("127.0.0.1", 0)) as listener:
        proxy = types.SimpleNamespace(
            host="127.0.0.1", port=listener.getsockname()[1], home=server.home, has_lost=False
        )
        threading.Thread(target=serve, args=[listener], daemon=True).start()
        yield proxy
        listener.shutdown(socket.SHUT_RDWR)
    check(proxy.has_lost, "no reply was lost")


@scenario(only_marline=True, quick=True)
def a_repeated_batch_reports_only_the_keys_of_others(server):
    for key_type, mark, read in [("json", b"+OK\r\n+OK\r\n", documents), ("hash", b":1\r\n:1\r\n", hashes)]:
        server.call("FLUSHALL")
        load(server, "id,name\n7,other\n", *BY_ID, "--type", key_type)
        with losing_replies(server, mark) as proxy:
            result = load(proxy, numbered(3000), *BY_ID, "--type", key_type, code=1)
        equal(result.lines(), {9: "m:7 exists"})
        contains(result.out, "Stored 2999 ")
        stored = read(server, "m:")
        equal([len(stored), stored["7"]["name"], stored["8"]["name"]], [3000, "other", "row 8"])


def load_and_kill_the_leader(cluster, entrance, word, *options):
    """Kills the leader when it has a tenth of the rows, and checks all keys afterwards."""
    leader = cluster.busiest_leader()
    survivor = next(node for node in cluster.nodes if node is not leader)
    path = survivor.home / "rows.csv"
    path.write_text(numbered(ROWS, word))
    is_hash = "hash" in options

    def has(number):
        key = f"m:{number}"
        return word.encode() in ((leader.call("HGET", key, "name") if is_hash else leader.call("JSON.GET", key)) or b"")

    with subprocess.Popen(
        command(entrance, path, *BY_ID, *options), stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True
    ) as process:
        try:
            eventually(lambda: has(ROWS // 10), "the load has not begun", 60, interval=0.002)
            check(process.poll() is None, "the load has ended before the failover")
            leader.kill()
            out, errors = process.communicate(timeout=patience(150))
        finally:
            process.kill()
    equal([process.returncode, errors], [0, ""], "exit code and stderr")
    contains(out, f"Stored {ROWS} ")
    names = {key: it["name"] for key, it in (hashes if is_hash else documents)(survivor, "m:").items()}
    check(
        names == {str(number): f"{word} {number}" for number in range(ROWS)}, f"{len(names)} keys differ from the file"
    )
    return survivor


@scenario(only_marline=True, counts_writes=True, seconds=300)
def a_load_continues_when_its_only_address_is_a_killed_leader(_server):
    with Cluster() as cluster:
        survivor = load_and_kill_the_leader(cluster, cluster.busiest_leader(), "row", "--index", "rows")
        equal(survivor.call("FT.SEARCH", "rows", "row", "LIMIT", 0, 0), [ROWS])


@scenario(only_marline=True, counts_writes=True, seconds=300)
def hashes_are_replaced_through_a_follower_and_a_failover(_server):
    with Cluster() as cluster:
        follower = next(node for node in cluster.nodes if node is not cluster.busiest_leader())
        load(follower, numbered(ROWS, "old"), *BY_ID, "--type", "hash")
        load_and_kill_the_leader(cluster, follower, "new", "--type", "hash", "--replace")


@scenario(only_marline=True, counts_writes=True, seconds=300)
def a_spread_prefix_is_loaded_through_the_balancer_and_a_failover(_server):
    with balanced_cluster() as (cluster, balancer):
        move(cluster.nodes[0], "SPREAD", "m:")
        load_and_kill_the_leader(cluster, balancer, "row")


@scenario(only_marline=True)
def a_full_disk_stops_a_load(deployment):
    deployment.fill_disks()
    errors = load(deployment.front, numbered(20_000, "x" * 200), *BY_ID, code=1).errors
    check("NOSPACE" in errors and len(errors.splitlines()) == 2, errors[:500])
    deployment.free_disks()
    load(deployment.front, numbered(20_000), *BY_ID, "--replace")
    equal(len(documents(deployment.front, "m:")), 20_000)
