"""Commands, transactions, scripts and applications whose keys are in several shards."""

import concurrent.futures
import sys

from support.balancer import Balancer
from support.cluster import Cluster
from support.commands import rows
from support.copying import Tool
from support.deployment import info
from support.harness import PROGRAMS, check, contains, equal, run, scenario
from support.programs import APPS
from support.server import Server, eventually

# Of different shards, none of which is the first.
KEYS = ["a", "b", "c", "d"]


def sharded():
    return Cluster(shards=16)


@scenario(only_marline=True, quick=True)
def no_command_is_rejected_for_the_shards_of_its_keys(_server):
    """Each command with several keys, and each shape of its arguments, has the reply of a standalone node."""
    shapes = [
        [*before, *KEYS[:count], *after]
        for count in (2, 3)
        for before in ([], [count], ["d", count], [0.01, count], ["AND"])
        for after in ([], [0.01], ["LEFT"], ["MIN"], ["LEFT", "LEFT"], [0, -1])
    ]
    with sharded() as cluster, Server() as single, cluster.nodes[1].connect() as client, single.connect() as other:
        equal(len({cluster.shard_of(key) for key in KEYS}), len(KEYS))
        table = rows(client.call("COMMAND"))
        names = [
            name
            for name, _, first, last, _, flags in table
            if (first != last or "movablekeys" in flags) and {"write", "readonly"} & {*flags}
        ]
        check(len(names) > 40, f"only {names}")
        for name in sorted(set(names) - {"migrate"}):
            commands = [(name, *shape) for shape in shapes]
            unit = [
                ("MULTI",),
                ("FLUSHALL",),
                *(it for it in commands if isinstance(other.call("COMMAND", "GETKEYS", *it), list)),
                ("EXEC",),
            ]
            equal(list(client.pipeline(unit)), list(other.pipeline(unit)), name)
            for command in unit[2:-1][:2]:
                equal(client.call(*command), other.call(*command), command)
        check(
            sum(int(info(node)["marline_loan_units"]) for node in cluster.nodes) > len(names), "few units have borrowed"
        )


@scenario(only_marline=True)
def migrate_sends_the_keys_of_all_shards(_server):
    with sharded() as cluster, Server() as target, cluster.nodes[0].connect() as client:
        migrate = "MIGRATE", target.host, target.port, "", 0, 5000, "REPLACE", "KEYS", *KEYS
        replies = client.pipeline([migrate, ("MSET", "a", 1, "c", 3), migrate, ("EXISTS", *KEYS)])
        equal(list(replies), ["NOKEY", "OK", "OK", 0])
        equal(target.call("MGET", *KEYS), [b"1", None, b"3", None])


@scenario(only_marline=True)
def migrate_waits_for_the_end_of_a_loan(_server):
    with sharded() as cluster, Server() as target, concurrent.futures.ThreadPoolExecutor() as pool:
        node = cluster.nodes[0]
        equal([node.call("SET", "a", 1), target.call("CLIENT", "PAUSE", 60_000, "WRITE")], ["OK"] * 2)
        reply = pool.submit(node.call, "MIGRATE", target.host, target.port, "a", 0, 30_000)
        eventually(lambda: b"cmdstat_select" in target.call("INFO", "commandstats"), "MIGRATE does not connect")
        node.call("BACKUP", "CUT", "BEGIN")
        equal([target.call("CLIENT", "UNPAUSE"), reply.result(), node.call("EXISTS", "a")], ["OK", "OK", 0])


@scenario(only_marline=True)
def windows_do_not_borrow_their_long_input(_server):
    with sharded() as cluster:
        node = cluster.nodes[0]
        for number in range(1, 67):
            node.call("XADD", "a", f"{number}-1", "line", "x" * (1 << 20))
        work = "work", "-p", node.port, "count", "--stream", "a", "--window", "1s", "--into", "b", "--", "wc", "-l"
        with Tool(*work):
            eventually(lambda: node.call("XLEN", "b") == 1, "the window has no result", 30)
            eventually(lambda: b"66-1" in node.call("XINFO", "GROUPS", "a")[0], "the group has not advanced")
        equal(node.call("XRANGE", "b", "-", "+")[0][1], [b"window", b"0", b"line", b"66"])


@scenario(only_marline=True)
def a_function_never_takes_a_key_of_another_shard_for_absent(_server):
    code = "#!lua name=l\nlocal kept redis.register_function('f', function() "
    code += "kept = kept or redis.call('GET', 'c') or 'none' return kept end)"
    with sharded() as cluster, cluster.nodes[0].connect() as client:
        commands = [("FUNCTION", "LOAD", code), ("SET", "c", 3), ("FCALL", "f", 2, "a", "b")]
        equal(list(client.pipeline(commands)), [b"l", "OK", b"3"])


@scenario(only_marline=True)
def only_values_that_a_unit_reads_count_for_the_size_of_a_loan(_server):
    with sharded() as cluster, cluster.nodes[0].connect() as client:
        equal(client.call("SETRANGE", "a", 65 << 20, "x"), (65 << 20) + 1)
        contains(str(client.call("RENAME", "a", "b")), "64 MiB")
        unit = [("WATCH", "a"), ("MULTI",), ("DEL", "a"), ("INCR", "b"), ("EXEC",)]
        equal(list(client.pipeline(unit))[-1], [1, 1])
        for start in range(0, 1_000_000, 100_000):
            client.call("RPUSH", "a", *range(start, start + 100_000))
        equal(client.call("LMOVE", "a", "c", "RIGHT", "LEFT"), b"999999")
        equal(client.call("LLEN", "a"), 999_999)


@scenario(only_marline=True, counts_writes=True)
def a_worker_pops_no_job_before_its_data_exist(_server):
    jobs = range(6000)
    with sharded() as cluster, Balancer(cluster.nodes) as balancer, concurrent.futures.ThreadPoolExecutor() as pool:

        def produce(entrance, numbers):
            with entrance.connect() as client:
                list(client.pipeline([it for n in numbers for it in (("SET", f"job:{n}", n), ("LPUSH", "queue", n))]))

        producers, done = pool.map(produce, (balancer, cluster.nodes[0]), (jobs[::2], jobs[1::2])), []
        with cluster.nodes[1].connect() as worker:
            while len(done) < len(jobs):
                _, popped = worker.call("BLMPOP", 20, 1, "queue", "LEFT", "COUNT", 100)
                equal(worker.call("MGET", *(b"job:" + it for it in popped)), popped)
                done += map(int, popped)
        list(producers)
        equal(sorted(done), list(jobs))


@scenario(only_marline=True, counts_writes=True, alone=True)
def a_thousand_clients_take_turns_on_two_keys(_server):
    script = "return redis.call('INCR', KEYS[1]) + redis.call('INCR', 'b')"
    with sharded() as cluster:
        clients = [cluster.nodes[number % 3].connect() for number in range(1000)]
        for number, client in enumerate(clients):
            client.send(f'EVAL "{script}" {["2 a b", "1 a"][number % 2]}\r\n'.encode())
        replies = [client.read_reply() for client in clients]
        for client in clients:
            client.close()
        equal(set(replies) ^ set(range(2, 2001, 2)), set())


@scenario(only_marline=True, seconds=300)
def applications_work_with_their_default_names(_server):
    with sharded() as cluster, Balancer(cluster.nodes) as balancer:
        for program in ("django_site.py", "task_queues.py"):
            run(sys.executable, APPS / program, balancer.port)
        for program in ("node/bullmq.mjs", "node/web.mjs"):
            run("node", PROGRAMS / program, balancer.port)
        run("php", APPS / "laravel.php", balancer.port)
