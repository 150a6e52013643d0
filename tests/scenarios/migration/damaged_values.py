"""Real processes whose value files are damaged: exit codes, the tools, and the restart for a repair."""

import contextlib
import random

from support.cluster import Cluster
from support.cold import require_spills
from support.copying import tool
from support.deployment import pipeline
from support.harness import check, contains, equal, scenario
from support.server import Server, eventually
from support.sql import ask, engine, fails, rows

SPILLS = {"BUGGIFY": "HotBytes=1"}
KEYS = 40


def value(number):
    """A value that has a block of its own."""
    return random.Random(number).randbytes(5000)


def files_with(node, number):
    with contextlib.suppress(FileNotFoundError):
        return [it for it in node.data.glob("values-*[0-9a-f]") if value(number)[400:420] in it.read_bytes()]
    return []


def fill(*nodes):
    """Writes the keys, and waits until the snapshots of the last node have their stubs."""
    with nodes[0].connect() as client:
        pipeline(client, *(("SET", f"key{it}", value(it)) for it in range(KEYS)))
    eventually(lambda: all(files_with(nodes[-1], it) for it in range(KEYS)), "values stay in memory", 20, 0.2)
    equal(nodes[-1].call("SAVE"), "OK")


def damage(node, number):
    """Flips a bit of the value of a key."""
    for path in files_with(node, number):
        with path.open("r+b") as file:
            file.seek(file.read().index(value(number)[400:420]))
            file.write(bytes([value(number)[400] ^ 1]))


def exit_log(node):
    """Waits until the node has exited with code 74, and returns its log."""
    equal(node.process.wait(20), 74)
    node.process = None
    return node.process_log()


@scenario(only_marline=True)
def a_standalone_node_exits_with_74_until_its_damaged_keys_are_dropped():
    require_spills()
    with Server(data="data", options=["--shards", 1], environment=SPILLS) as node:
        fill(node)
        node.terminate()
        damage(node, 7)
        node.start()
        with contextlib.suppress(OSError, ValueError):
            node.call("REPL", "DIGEST")
        log = exit_log(node)
        check("cannot read a value" in log and "panicked" not in log, log)
        node.launch()
        contains(exit_log(node), f"marline recover --drop-damaged {node.data}")
        contains(tool("check", node.data, code=1), "damaged key key7 in database 0")
        contains(tool("recover", "--drop-damaged", node.data), "dropped 1 key")
        tool("check", node.data)
        node.start()
        for number in range(KEYS):
            equal(node.call("GET", f"key{number}"), None if number == 7 else value(number))


@scenario(only_marline=True, seconds=40, loopback="the node is given its own environment")
def a_member_restarts_by_itself_and_is_repaired_when_its_scrub_finds_damage():
    require_spills()
    cluster = Cluster()
    node = cluster.nodes[2]
    node.environment.update(SPILLS)
    with cluster:
        fill(cluster.nodes[0], node)
        node.terminate()
        damage(node, 7)
        node.environment["BUGGIFY"] += ",ScrubPeriod=1000"
        node.launch()
        eventually(lambda: "the repair is complete" in node.process_log(), "no repair", 60, 0.2)
        contains(node.process_log(), "restarting, to replace the damaged value files")
        check(node.is_running, "the process has ended")
        equal(list(node.data.glob("damaged.values-*")), [])
        cluster.wait_until_fully_replicated()
        cluster.wait_until_equal()


@scenario(only_marline=True, seconds=40, loopback="the node is given its own environment")
def a_follower_restarts_by_itself_and_is_repaired_when_a_write_needs_a_damaged_value():
    require_spills()
    cluster = Cluster()
    leader, _, node = cluster.nodes
    node.environment.update(SPILLS)
    with cluster:
        equal(leader.call("CLUSTER", "FAILOVER"), "OK")
        fill(leader, node)
        damage(node, 7)
        equal(leader.call("APPEND", "key7", "!"), 5001)
        eventually(lambda: "the repair is complete" in node.process_log(), "no repair", 60, 0.2)
        contains(node.process_log(), "cannot read a value")
        check(node.is_running, "the process has ended")
        cluster.wait_until_fully_replicated()
        cluster.wait_until_equal()


@scenario(only_marline=True)
def a_query_reads_only_the_cold_values_of_its_keys():
    require_spills()
    with Server(data="data", options=["--shards", 1, "--sql-engine", engine()], environment=SPILLS) as node:
        equal(node.call("HSET", "account:1", "balance", 7, "note", "x" * 5000), 2)
        fill(node)
        # A running node may still have the value in memory, or copy it to another file.
        node.terminate()
        damage(node, 7)
        node.start()
        eventually(lambda: isinstance(node.call("SQL", "SELECT 1"), list), "no engine", 30)
        equal(rows(ask(node, "SELECT count(*), sum(balance) FROM 'hash:account:*'")), [[1, 7]])
        equal(rows(ask(node, "SELECT key FROM keys WHERE key LIKE 'absent%'")), [])
        fails(node, "SELECT max(length(value)) FROM keys", "cannot read the values on its disk")
