"""The cases of `scripts/bench growth` that measure commands, transactions and scripts on spread keys."""

import dataclasses
import functools
import itertools
import time
from collections.abc import Callable, Sequence

from benchmark import Benchmark, goal_row, key, load_command, run_load
from growth import BATCH, VALUE_BYTES, double, fill, move, new_cluster, scaled
from support.cluster import Cluster, Node
from support.deployment import info
from support.harness import check, equal
from support.resp import ErrorReply, encode

Commands = Sequence[Sequence[object]]

IN_FLIGHT, PIPELINE_KEYS = 50, 100_000
HOT_CLIENTS, HOT_GOAL = 50, 0.2
MEMBERS, ALL_KEYS, REPETITIONS, CPU_MS_MAX = 300_000, 200_000, 50, 5
VALUE = "v" * VALUE_BYTES
RATE_LIMITER = """
local key, ms = KEYS[1], ARGV[1]
if redis.call('INCR', key) == 1 then redis.call('PEXPIRE', key, ms) end
return 1"""
LOOP_MEMBERS, LOOP_JOBS = 3_500_000, (500, 2_000, 8_000, 32_000)
MOVE_JOBS = """
for i = 1, ARGV[1] do
    local job = redis.call('ZRANGE', KEYS[1], 0, 0)[1]
    redis.call('ZREM', KEYS[1], job)
    redis.call('RPUSH', KEYS[2], job)
end"""
FILL_SORTED_SET = "for i = ARGV[1], ARGV[2] do redis.call('ZADD', KEYS[1], i, 'member:' .. i) end"


@dataclasses.dataclass
class Unit:
    """`commands` returns the commands for two keys. `goal` is the least ratio of the rates after and before a spread.
    A unit that `deletes` its keys uses each of them once."""

    commands: Callable[[str, str], Commands]
    reply: str
    goal: float
    deletes: bool = False


UNITS = {
    "a script on one key": Unit(lambda a, _: [("EVAL", RATE_LIMITER, 1, f"limit:{a}", 3_600_000)], ":1\r\n", 0.6),
    "MGET of 2": Unit(lambda a, b: [("MGET", a, b)], "*2\r\n" + f"${VALUE_BYTES}\r\n{VALUE}\r\n" * 2, 0.3),
    "MSET of 2": Unit(lambda a, b: [("MSET", a, VALUE, b, VALUE)], "+OK\r\n", 0.25),
    "a transaction with two reads": Unit(
        lambda a, b: [("MULTI",), ("GET", a), ("GET", b), ("EXEC",)],
        "+OK\r\n+QUEUED\r\n+QUEUED\r\n*2\r\n" + f"${VALUE_BYTES}\r\n{VALUE}\r\n" * 2,
        0.25,
    ),
    "a transaction with two writes": Unit(
        lambda a, b: [("MULTI",), ("SET", a, VALUE), ("SET", b, VALUE), ("EXEC",)],
        "+OK\r\n+QUEUED\r\n+QUEUED\r\n*2\r\n+OK\r\n+OK\r\n",
        0.2,
    ),
    "DEL of 2": Unit(lambda a, b: [("DEL", a, b)], ":2\r\n", 0.2, deletes=True),
}


def pipelined_rate(benchmark: Benchmark, cluster: Cluster, unit: Unit) -> list[float]:
    """Units per second on one connection, which sends a unit for each reply."""
    keys = max(2 * IN_FLIGHT, scaled(benchmark, PIPELINE_KEYS))
    requests = [b"".join(map(encode, unit.commands(key(it), key(it + 1)))) for it in range(0, keys - 1, 2)]
    supply, reply = iter(requests) if unit.deletes else itertools.cycle(requests), unit.reply.encode()
    with cluster.leader_of("0").connect() as connection:
        start, pending, done = time.monotonic(), 0, 0
        while True:
            is_over = time.monotonic() - start > benchmark.options.seconds / 2
            following = [] if is_over else list(itertools.islice(supply, IN_FLIGHT - pending))
            connection.send(b"".join(following))
            pending += len(following)
            if not pending:
                break
            connection.receive()
            count = len(connection.buffer) // len(reply)
            equal(connection.read_bytes(count * len(reply)), reply * count)
            pending, done = pending - count, done + count
        rate = done / (time.monotonic() - start)
        for first in range(0, 2 * done if unit.deletes else 0, BATCH):
            pairs = [it for number in range(first, min(first + BATCH, keys)) for it in (key(number), VALUE)]
            equal(connection.call("MSET", *pairs), "OK")
    return [rate]


def pipelines(benchmark: Benchmark) -> None:
    with new_cluster() as cluster:
        fill(cluster, max(2 * IN_FLIGHT, scaled(benchmark, PIPELINE_KEYS)))
        double(cluster)
        functions = {name: functools.partial(pipelined_rate, benchmark, cluster, it) for name, it in UNITS.items()}
        before = benchmark.alternate(functions)
        move(cluster.nodes[0], "SPREAD", "", "FORCE")
        cluster.wait_until_caught_up()
        for name, (new,) in benchmark.alternate(functions).items():
            (old,), goal = before[name], UNITS[name].goal
            measured = f"{new / old:.2f}x of {old:,.0f}/s"
            goal_row(benchmark, f"{IN_FLIGHT} in flight: {name}", measured, f"{goal}x", new >= goal * old)


def transfer_rate(benchmark: Benchmark, cluster: Cluster, source: str, target: str) -> list[float]:
    """Transfers per second, of clients that each wait for their reply."""
    commands = [("MULTI",), ("DECR", source), ("INCR", target), ("EXEC",)]
    leader, seconds = cluster.leader_of("0"), benchmark.options.seconds
    path = leader.home / "transfer"
    path.write_bytes(b"".join(map(encode, commands)))
    load = load_command([leader.port], HOT_CLIENTS, len(commands), 0, 1, 1, seconds, options=["-r", path])
    _, rate, *_ = run_load(load, seconds).values()
    equal(sum(map(int, leader.call("MGET", source, target))), 0)
    return [rate / len(commands)]


def hot_keys(benchmark: Benchmark) -> None:
    with new_cluster() as cluster:
        fill(cluster, BATCH)
        double(cluster)
        functions = {"transfers": functools.partial(transfer_rate, benchmark, cluster, "scores", "user")}
        (old,) = benchmark.alternate(functions)["transfers"]
        move(cluster.nodes[0], "SPREAD", "", "FORCE")
        cluster.wait_until_caught_up()
        (new,) = benchmark.alternate(functions)["transfers"]
        check(int(info(cluster.leader_of("0"), "stats")["marline_loan_units"]) > 0, "the keys are in one shard")
    measured = f"{new / old:.2f}x of {old:,.0f}/s"
    goal_row(benchmark, "transfers between two hot keys", measured, f"{HOT_GOAL}x", new >= HOT_GOAL * old)


def cpu_row(benchmark: Benchmark, cluster: Cluster, what: str, commands: Commands) -> None:
    """Adds the CPU time that all nodes together need for a unit, including their idle work meanwhile."""
    with cluster.leader_of("0").connect() as connection:
        start, before, count = time.monotonic(), sum(it.cpu_ns() for it in cluster.nodes), 0
        while count < REPETITIONS and time.monotonic() - start < benchmark.options.seconds:
            *_, reply = connection.pipeline(commands)
            for part in reply if isinstance(reply, list) else [reply]:
                if isinstance(part, ErrorReply):
                    return goal_row(benchmark, what, part, f"{CPU_MS_MAX} ms", False)
            count += 1
        cpu_ms = (sum(it.cpu_ns() for it in cluster.nodes) - before) / count / 1e6
    goal_row(benchmark, what, f"{cpu_ms:,.1f} ms of CPU time", f"{CPU_MS_MAX} ms", cpu_ms <= CPU_MS_MAX)


def fill_sorted_set(node: Node, name: str, members: int) -> None:
    for first in range(0, members, BATCH):
        equal(node.call("EVAL", FILL_SORTED_SET, 1, name, first, min(first + BATCH, members) - 1), None)


def small_units(benchmark: Benchmark) -> None:
    # The slots of the two keys are far apart, so they are in different shards.
    score, field = ("ZSCORE", "scores", "member:0"), ("HGET", "user", "name")
    both = "return {redis.call('ZSCORE', KEYS[1], 'member:0'), redis.call('HGET', KEYS[2], 'name')}"
    for factor in (1, 10):
        members, keys = scaled(benchmark, factor * MEMBERS), scaled(benchmark, factor * ALL_KEYS)
        units: dict[str, Commands] = {
            f"MULTI, ZSCORE in {members:,} members, HGET": [("MULTI",), score, field, ("EXEC",)],
            f"a script with ZSCORE in {members:,} members and HGET": [("EVAL", both, 2, "scores", "user")],
            f"a script with SCAN among {keys:,} keys": [("EVAL", "return redis.call('SCAN', 0, 'COUNT', 10)", 0)],
            f"MULTI, DBSIZE of {keys:,} keys, HGET": [("MULTI",), ("DBSIZE",), field, ("EXEC",)],
        }
        with new_cluster() as cluster:
            node = cluster.nodes[0]
            fill(cluster, keys)
            double(cluster)
            move(node, "SPREAD", "", "FORCE")
            fill_sorted_set(node, "scores", members)
            equal(node.call("HSET", "user", "name", "value"), 1)
            cluster.wait_until_caught_up()
            for what, commands in units.items():
                cpu_row(benchmark, cluster, what, commands)


def loop_seconds(node: Node, jobs: int) -> str:
    """The time of a script that moves jobs from a large sorted set to a list, or its error."""
    before, start = node.call("LLEN", "user"), time.monotonic()
    reply = node.call("EVAL", MOVE_JOBS, 2, "scores", "user", jobs, timeout=60)
    seconds = time.monotonic() - start
    if isinstance(reply, ErrorReply):
        return str(reply)
    equal(node.call("LLEN", "user"), before + jobs)
    return f"{seconds:.2f} s"


def dependent_calls(benchmark: Benchmark) -> None:
    with new_cluster() as cluster:
        node, members = cluster.nodes[0], max(2 * sum(LOOP_JOBS), scaled(benchmark, LOOP_MEMBERS))
        double(cluster)
        fill_sorted_set(node, "scores", members)
        before = [loop_seconds(node, jobs) for jobs in LOOP_JOBS]
        move(node, "SPREAD", "", "FORCE")
        cluster.wait_until_caught_up()
        for jobs, old in zip(LOOP_JOBS, before, strict=True):
            benchmark.row(f"a script moves {jobs:,} of {members:,} jobs to a list", old, loop_seconds(node, jobs))
        check(int(info(cluster.leader_of("0"), "stats")["marline_loan_units"]) > 0, "the keys are in one shard")
