"""Backups, queries and restored states have each transaction across shards completely, or not at all."""

import concurrent.futures
import contextlib
import random
import signal
import threading
import time

from support.cluster import Cluster
from support.harness import check, equal, run, scenario
from support.server import Server, eventually, marline_binary
from support.sql import ask, engine, rows, sql_cluster

ACCOUNTS = [f"account:{number}" for number in range(200)]
SUM = "SELECT count(*), sum(value::BIGINT) FROM keys"


@contextlib.contextmanager
def transfers(nodes):
    """Clients move amounts between accounts whose sum is 0, until the block ends or their node is killed."""
    stopped = threading.Event()

    def transfer(number):
        rng = random.Random(number)
        with contextlib.suppress(OSError), nodes[number % len(nodes)].connect() as client:
            while not stopped.is_set():
                (one, other), amount = rng.sample(ACCOUNTS, 2), rng.randrange(1, 1000)
                list(client.pipeline([("MULTI",), ("DECRBY", one, amount), ("INCRBY", other, amount), ("EXEC",)]))

    equal(nodes[0].call("MSET", *(word for key in ACCOUNTS for word in (key, 0))), "OK")
    with concurrent.futures.ThreadPoolExecutor(6) as pool:
        clients = pool.map(transfer, range(6))
        try:
            eventually(lambda: nodes[0].call("GET", ACCOUNTS[0]) != b"0", "there is no transfer")
            yield
        finally:
            stopped.set()
        list(clients)


def check_balanced(node):
    balances = [int(it) for it in node.call("MGET", *ACCOUNTS)]
    check(any(balances), "there was no transfer")
    equal(sum(balances), 0, "the sum of the accounts")


def check_restored(data, *source):
    run(marline_binary(), "restore", *source, "--data", data)
    with Server(data=str(data)) as node:
        check_balanced(node)


@scenario(only_marline=True, counts_writes=True)
def backups_show_one_moment(tmp_path):
    """Two run at a time, beside the snapshots of the nodes."""
    with Cluster(["--snapshot-interval", 1], shards=16) as cluster:

        def back_up(number):
            run(marline_binary(), "backup", "-p", cluster.ports[number % 3], tmp_path / f"backup{number}")

        with transfers(cluster.nodes), concurrent.futures.ThreadPoolExecutor(2) as pool:
            list(pool.map(back_up, range(6)))
        equal({node.call("CLIENT", "PAUSE", 60_000, "WRITE") for node in cluster.nodes}, {"OK"})
        back_up(6)
        equal([node.call("BACKUP", "LIST") for node in cluster.nodes], [[]] * 3)
    for number in range(7):
        check_restored(tmp_path / f"data{number}", tmp_path / f"backup{number}")


def check_queries(nodes):
    with transfers(nodes), concurrent.futures.ThreadPoolExecutor(3) as pool:
        for reply in pool.map(lambda number: ask(nodes[number % len(nodes)], SUM), range(24)):
            equal([[int(cell) for cell in row] for row in rows(reply)], [[len(ACCOUNTS), 0]])


@scenario(only_marline=True, counts_writes=True)
def queries_see_one_moment(tmp_path):
    with sql_cluster(tmp_path, shards=16, options=["--snapshot-interval", 1]) as cluster:
        check_queries(cluster.nodes)
        cluster.nodes[2].kill()
        equal(len(rows(ask(cluster.nodes[0], "SELECT a.key FROM keys a JOIN keys b USING (key)"))), len(ACCOUNTS))
    with Server(options=["--shards", "16", "--sql-engine", str(engine())]) as node:
        check_queries([node])


@scenario(only_marline=True, counts_writes=True)
def earlier_states_and_recovered_directories_have_whole_units(tmp_path):
    with Cluster(["--keep-history", "1h"], shards=16) as cluster:
        first, directories = cluster.nodes[0], [node.data for node in cluster.nodes]
        with transfers(cluster.nodes):
            begun = time.time()
            time.sleep(1)
            for node in cluster.nodes:
                node.process.send_signal(signal.SIGSTOP)
            for node in cluster.nodes:
                node.kill()
        for number in range(1, 9):
            check_restored(tmp_path / f"data{number}", *directories, "--until", f"{begun + number / 10:.3f}")
        run(marline_binary(), "recover", *directories)
        first.start()
        eventually(first.is_ready, "the recovered node is not ready")
        check_balanced(first)
        with transfers([first]):
            first.kill()
        with Server() as target:
            run(marline_binary(), "import", "--incomplete", "-p", target.port, first.data)
            check_balanced(target)
