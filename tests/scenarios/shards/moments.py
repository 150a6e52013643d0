"""Backups, queries, exports and restored states have each transaction across shards completely, or not at all."""

import concurrent.futures
import contextlib
import random
import signal
import threading
import time

from support.cluster import Cluster
from support.copying import Tool, compare, peer, url
from support.harness import check, equal, run, scenario
from support.server import REDIS_8, Server, eventually, marline_binary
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
def queries_starve_neither_a_backup_nor_a_snapshot(tmp_path):
    with (
        sql_cluster(tmp_path, shards=2) as cluster,
        transfers(cluster.nodes),
        concurrent.futures.ThreadPoolExecutor(3) as pool,
    ):
        stopped = threading.Event()

        def query(node):
            while not stopped.is_set():
                equal(int(rows(ask(node, SUM))[0][1]), 0)

        clients, first = pool.map(query, cluster.nodes), cluster.nodes[0]
        try:
            saved = first.call("LASTSAVE")
            time.sleep(2)
            run(marline_binary(), "backup", "-p", first.port, tmp_path / "backup")
            first.call("BGSAVE")
            eventually(lambda: first.call("LASTSAVE") > saved, "there is no snapshot", 45)
        finally:
            stopped.set()
        list(clients)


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


def check_export(nodes, target, fault=lambda: None):
    def watch():
        states = set()
        while len(states) < 4:
            check_balanced(target)
            states.add(tuple(target.call("MGET", *ACCOUNTS)))
            time.sleep(0.01)

    with contextlib.ExitStack() as stack:
        with transfers(nodes):
            running = stack.enter_context(Tool("export", "--follow", "--replace", nodes[0].address, url(target)))
            running.wait_for()
            watch()
            fault()
            watch()
            # All keys are copied again.
            equal([nodes[0].call("COPY", ACCOUNTS[0], "copy", "DB", 1), nodes[0].call("SWAPDB", 1, 2)], [1, "OK"])
            watch()
        check("warning" not in running.interrupt(), running.output())
    compare(target, nodes[0])


@scenario(only_marline=True, counts_writes=True, seconds=240)
def the_target_of_an_export_shows_one_moment():
    with peer(REDIS_8) as target:
        for shards in (1, 16):
            with Server(options=["--shards", str(shards)]) as node:
                check_export([node], target, lambda: target.call("CLIENT", "KILL", "TYPE", "normal"))
            with Cluster(shards=shards) as cluster:
                check_export(cluster.nodes[1:], target, cluster.nodes[0].kill)


@scenario(only_marline=True)
def an_export_without_transactions_warns_and_loses_nothing(server):
    for rule, size in (("-multi", 1), ("-exec", 1), ("+@all", 40 << 20)):
        with peer(REDIS_8) as target, Tool("export", "--follow", server.address, url(target)) as running:
            running.wait_for()
            equal(target.call("ACL", "SETUSER", "default", rule), "OK")
            equal(server.call("MSET", "a", rule, "b", ""), "OK")
            equal(server.call("SETRANGE", "b", size, "v"), size + 1)
            equal(server.call("COPY", "a", "a", "DB", 3, "REPLACE"), 1)
            equal(running.interrupt().count("may show a part of a transaction"), 1)
            compare(target, server)
