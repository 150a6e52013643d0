"""Three nodes beside Redis 8.8 and Valkey 9.1 with two replicas each. All servers sync every write.

    commands   INCR, a script and pops, all on one key; 50 connections, P=1
    waitaof    the same, and the clients of the peers send WAITAOF 1 1 0 with each command
    queues     jobs that BullMQ, Sidekiq and Celery add, and then run

Marline replies when two nodes have a write on disk. The peers reply when the primary has it, so a failover can lose it.
With WAITAOF, their clients also wait for the disk of a replica, without a further round trip.
A sleep of --sync-ms replaces each sync. Each ratio compares Marline with the better peer: above 1, Marline is better.
"""

import contextlib
import functools
from collections.abc import Iterator, Sequence

from bench_applications import (
    COMMANDS,
    FOLLOWER,
    THREE_NODES,
    Command,
    Library,
    Load,
    add_options,
    add_queues,
    add_row,
    peer_programs,
    sync_prefix,
    with_three_nodes,
)
from bench_peers import redis_with_replicas
from benchmark import CONNECTIONS, Benchmark, load_command, main, run_load

# isort: split
from support.harness import equal
from support.resp import encode
from support.server import REDIS, Server

WAITAOF = ("WAITAOF", 1, 1, 0)
# A measurement ends early if it exceeds this rate, before its list or stream is empty.
RATE_MAX = 50_000


def wait_for_replicas(primary: Server) -> None:
    """Returns when the replicas of a peer have synced all writes, so that they take no time of the next measurement."""
    if primary.binary != REDIS:
        return
    with primary.connect(120) as connection:
        connection.call("SET", "probe", 1)
        equal(connection.call("WAITAOF", 1, 2, 100_000), [1, 2], "servers that have synced")


@contextlib.contextmanager
def all_servers(benchmark: Benchmark, sync_ms: float) -> Iterator[dict[str, Server]]:
    """The primary of each peer, and the leader of three nodes."""
    with contextlib.ExitStack() as stack:
        primaries = {}
        for name, program in peer_programs(benchmark.options).items():
            peer = redis_with_replicas("always", prefix=sync_prefix(sync_ms), environment={"REDIS_SERVER": program})
            primaries[name] = stack.enter_context(peer)
            wait_for_replicas(primaries[name])
        servers = stack.enter_context(with_three_nodes(primaries, sync_ms))
        del servers[FOLLOWER]
        yield servers


def rate(server: Server, load: Load, waits: Sequence[Command], seconds: float) -> list[float]:
    """Requests per second. Each consists of the command of the load, and of `waits`."""
    request, count, path = [load.arguments, *waits], int(RATE_MAX * seconds), server.home / "request"
    path.write_bytes(b"".join(map(encode, request)))
    if load.prepare:
        load.prepare(server, count + CONNECTIONS)
    wait_for_replicas(server)
    options = ["-r", str(path), "-n", str(count * len(request))]
    command = load_command([server.port], CONNECTIONS, len(request), 0, 1, 0, seconds, options=options)
    result = run_load(command, seconds)
    wait_for_replicas(server)
    return [result["rate"] / len(request)]


def commands(benchmark: Benchmark, waits: Sequence[Command] = ()) -> None:
    for sync_ms in benchmark.options.sync_ms:
        title = f"Commands per second, syncs of {sync_ms:g} ms" + (", the peers with `WAITAOF`" if waits else "")
        with all_servers(benchmark, sync_ms) as servers:
            for name, load in COMMANDS.items():
                functions = {
                    it: functools.partial(
                        rate, one, load, () if it == THREE_NODES else waits, benchmark.options.seconds
                    )
                    for it, one in servers.items()
                }
                add_row(benchmark, title, name, benchmark.alternate(functions), "{:,.0f}".format)


def waitaof(benchmark: Benchmark) -> None:
    commands(benchmark, [WAITAOF])


def job_rates(library: Library, server: Server, seconds: float) -> tuple[float, float]:
    rates = library.measure(server, seconds)
    wait_for_replicas(server)
    return rates


def queues(benchmark: Benchmark) -> None:
    for sync_ms in benchmark.options.sync_ms:
        with all_servers(benchmark, sync_ms) as servers:
            add_queues(benchmark, f"Jobs per second, syncs of {sync_ms:g} ms", servers, job_rates)


if __name__ == "__main__":
    parts = {"commands": commands, "waitaof": waitaof, "queues": queues}
    main("scripts/bench replicas", __doc__, parts, add_options=add_options)
