"""A unit that is undone and runs again appears once in MONITOR, the statistics and the slow log."""

import contextlib
import random
import re

from support import caps, moves
from support.cluster import Cluster
from support.deployment import expect, info, pipeline, transaction
from support.harness import check, contains, equal, scenario
from support.resp import encode
from support.server import Server, eventually

MEBIBYTE = 1 << 20
DOCUMENTS = 60_000
CREATE = "FT.CREATE docs PREFIX 1 d: SCHEMA n NUMERIC t TEXT"
COUNT = "FT.SEARCH docs * LIMIT 0 0 TIMEOUT 100000"


def counts(node, command):
    """The calls of a command, and how many of them have failed or were rejected."""
    fields = dict(it.split("=") for it in info(node, "commandstats")[f"cmdstat_{command}"].split(","))
    return int(fields["calls"]), int(fields["failed_calls"]) + int(fields["rejected_calls"])


def waits(node, reason):
    """The number of the waits for a reason that have ended."""
    return int(re.search(r"count=(\d+)", info(node, "waits")[f"marline_wait_{reason}"])[1])


@contextlib.contextmanager
def shown_once(node, *commands):
    """Checks that a node reports exactly these commands for the block, apart from the bounds of transactions."""
    ignored = {"multi", "exec", "config", "slowlog", "echo", "info"}
    with node.connect() as monitor:
        expect(monitor, ("CONFIG SET slowlog-log-slower-than 0", "OK"), ("MONITOR", "OK"))
        equal([node.call("CONFIG", "RESETSTAT"), node.call("SLOWLOG", "RESET")], ["OK", "OK"])
        yield
        equal(node.call("ECHO", "end"), b"end")
        shown = []
        while '"end"' not in (line := monitor.read_reply()):
            shown.append(re.search(r'\] "([^"]+)"', line)[1].lower())
    equal([it for it in shown if it not in ignored], list(commands), "commands in MONITOR")
    logged = [entry[3][0].decode().lower() for entry in node.call("SLOWLOG", "GET", -1)]
    for command in set(commands):
        equal(counts(node, command), (commands.count(command), 0), f"calls and errors of {command}")
        equal(logged.count(command), commands.count(command), f"entries of {command} in the slow log")
    equal(info(node, "errorstats"), {})


def fill_with_documents(client):
    for start in range(0, DOCUMENTS, 2000):
        texts = {it: " ".join(f"w{it * at % 99_991}" for at in range(1, 20)) for it in range(start, start + 2000)}
        equal(set(pipeline(client, *(("HSET", f"d:{it}", "n", it, "t", text) for it, text in texts.items()))), {2})


@scenario(only_marline=True, seconds=300)
def a_script_that_waits_for_an_index_appears_once():
    script = "redis.call('INCR', 'n') redis.call('GET', 'n') return redis.call(unpack(ARGV))"
    with Server() as node, node.connect(120) as client:
        fill_with_documents(client)
        with shown_once(node, "ft.create", "eval", "incr", "get", "ft.search"):
            equal(pipeline(client, CREATE, ("EVAL", script, 0, *COUNT.split())), ["OK", [DOCUMENTS]])
        equal(waits(node, "index"), 1)
        equal(info(node, "stats")["keyspace_hits"], "1")
        equal(node.call("GET", "n"), b"1")


@scenario(only_marline=True, seconds=300)
def a_query_that_waits_for_its_index_shows_that():
    with Server() as node, node.connect(120) as client:
        fill_with_documents(client)
        expect(client, (CREATE, "OK"))
        client.send(encode(COUNT.split()))
        eventually(lambda: b" wait=index " in node.call("CLIENT", "LIST"), "the query does not show its index")
        equal(client.read_reply(), [DOCUMENTS])
        contains(info(node, "waits")["marline_wait_index"], "waiting=0,count=1,")


@scenario(only_marline=True, quick=True)
def a_script_that_waits_for_cold_values_appears_once():
    values = [random.Random(it).randbytes(50_000) for it in range(500)]
    script = "redis.call('INCR', 'n') return {redis.call('GET', 'k0'), redis.call('GET', 'k1')}"
    with Server(data="data", options=["--maxmemory", "8mb", "--tiering-size", "1gb"]) as node, node.connect() as client:
        for number, value in enumerate(values):
            equal(client.call("SET", f"k{number}", value), "OK")
        # A start keeps the first values of the log on the disk.
        node.kill()
        node.start()
        with shown_once(node, "eval", "incr", "get", "get"):
            equal(node.call("EVAL", script, 0), values[:2])
        equal(waits(node, "disk"), 1)
        equal(info(node)["marline_cold_blocking_reads"], "0")
        equal(node.call("GET", "n"), b"1")


@scenario(only_marline=True, seconds=300)
def writes_that_wait_for_memory_appear_once():
    options = ["--maxmemory", "1gb", "--maxmemory-policy", "allkeys-lru"]
    with Server(options=options, prefix=caps.ulimit("data", 512)) as node, node.connect(60) as client:

        def fill(prefix):
            for start in range(0, 4500, 100):
                commands = (("SETRANGE", f"{prefix}{it}", 100_000, "x") for it in range(start, start + 100))
                equal(set(pipeline(client, *commands)), {100_001})

        write, length = ("SETRANGE", "long", 60 * MEBIBYTE, "x"), 60 * MEBIBYTE + 1
        fill("first")
        with shown_once(node, "setrange"):
            equal(client.call(*write), length)
        check(waits(node, "memory") > 0, "the command has not waited")
        equal(client.call("DEL", "long"), 1)
        fill("second")
        with shown_once(node, "incr", "setrange"):
            equal(transaction(client, "INCR n", write), [1, length])
        check(waits(node, "memory") > 0, "the transaction has not waited")


@scenario(only_marline=True, seconds=120)
def a_script_that_borrows_undeclared_keys_counts_its_commands_once():
    script = "for at = 1, 20 do redis.call('INCR', 'k:' .. at .. ':' .. redis.call('INCRBY', 'k:' .. at, 1)) end"
    with Cluster() as cluster:
        moves.move(cluster.nodes[0], "RESHARD", 4)
        moves.move(cluster.nodes[0], "SPREAD", "k:", "FORCE")
        equal(cluster.nodes[0].call("EVAL", script, 1, "other"), None)
        executing = [it for it in cluster.nodes if "cmdstat_incrby" in info(it, "commandstats")]
        equal([(counts(it, "incrby"), counts(it, "incr")) for it in executing], [((20, 0), (20, 0))])
        check(int(info(executing[0])["marline_loan_reruns"]) > 0, "the script has run only once")
