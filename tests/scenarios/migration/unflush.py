"""`marline unflush`, and the forms of BACKUP that it uses."""

import itertools
import os
import signal

from support import moves
from support.cluster import Cluster
from support.copying import tool
from support.deployment import Deployment, Error, info
from support.harness import check, contains, equal, run, scenario
from support.server import Server, eventually

KEEP = ["--keep-history", "1h"]


def times(node):
    return [line.split()[0] for line in tool("unflush", "--list", node.address).splitlines()]


def has_no_copies(nodes):
    return all(node.call("BACKUP", "LIST") == [] for node in nodes)


@scenario(only_marline=True, quick=True)
def flushed_keys_return_with_their_types_and_expiry_and_later_values_stay():
    with Server(data="data", options=["--shards", 4]) as node, node.connect() as client:
        before = [("SET", number, "old") for number in range(50)]
        before += [("RPUSH", "list", 1, 2), ("SET", "brief", 1, "EX", 1000), ("COPY", "list", "list", "DB", 3)]
        list(client.pipeline([*before, ("FLUSHALL",), ("SET", 0, "new"), ("SET", "later", 1)]))
        contains(tool("unflush", node.address), "undoing the FLUSHALL of 20")
        equal(client.call("MGET", 0, 49, "later"), [b"new", b"old", b"1"])
        equal([client.call("DBSIZE"), 900 < client.call("TTL", "brief") <= 1000], [53, True])
        equal(list(client.pipeline([("SELECT", 3), ("LRANGE", "list", 0, -1)])), ["OK", [b"1", b"2"]])
        check(has_no_copies([node]), "a copy stays on the node")


@scenario(only_marline=True, quick=True)
def flushdb_is_undone_in_its_database_only_and_a_time_selects_an_earlier_flush():
    with Server(data="data") as node, node.connect() as client:
        contains(tool("unflush", node.address, code=1), "no FLUSHALL or FLUSHDB")
        list(client.pipeline([("MSET", "deleted", 1, "kept", 1), ("SELECT", 2), ("SET", "a", 1), ("FLUSHDB",)]))
        eventually(lambda: times(node), "the flush is not listed")
        list(client.pipeline([("SET", "b", 1), ("FLUSHDB",), ("SWAPDB", 5, 6)]))
        equal(node.call("DEL", "deleted"), 1)
        first, _ = times(node)
        contains(tool("unflush", node.address), f"1 earlier command:\n  {first} FLUSHDB in database 2")
        equal([client.call("KEYS", "*"), node.call("KEYS", "*")], [[b"b"], [b"kept"]])
        contains(tool("unflush", "--at", "2020-01-01T00:00Z", node.address, code=1), first)
        contains(tool("unflush", "--at", "yesterday", node.address, code=2), "--at: 'yesterday'")
        tool("unflush", "--at", first, node.address)
        equal(sorted(client.call("KEYS", "*")), [b"a", b"b"])


@scenario(only_marline=True, quick=True)
def a_flush_is_not_undone_after_a_swap_of_its_database_without_an_option():
    for flush in ("FLUSHDB", "FLUSHALL"):
        with Server(data="data", options=["--shards", 2]) as node, node.connect() as client:
            list(client.pipeline([("SWAPDB", 0, 1), ("SET", "old", 1), (flush,), ("SWAPDB", 0, 0)]))
            tool("unflush", node.address)
            list(client.pipeline([("DEL", "old"), ("SELECT", 1), ("SET", "other", 1), ("SWAPDB", 1, 0)]))
            contains(tool("unflush", node.address, code=1), "a SWAPDB has followed")
            equal(node.call("KEYS", "*"), [b"other"])
            tool("unflush", "--ignore-swaps", node.address)
            equal(sorted(node.call("KEYS", "*")), [b"old", b"other"])


@scenario(only_marline=True, quick=True)
def wrong_states_and_missing_permissions_are_refused():
    with Server(data="data") as node, Server() as in_memory:
        node.call("SET", "a", 1)
        equal(node.call("BACKUP", "x", "AT", 0, 10**9), Error("do not have that state"))
        equal(node.call("BACKUP", "x", "AT", 1, 1), Error("no such shard"))
        equal([node.call("BACKUP", "x", "AT", *it) for it in ([0], [0, "a"], [0, -1])], [Error("usage")] * 3)
        equal(node.call("BACKUP", "../x", "AT", 0, 1), Error("a backup's name"))
        equal([node.call("BACKUP", "x"), node.call("BACKUP", "x", "AT", 0, 1)], ["OK", Error("exists")])
        contains(tool("unflush", in_memory.address, code=1), "--data none")
        node.call("ACL", "SETUSER", "default", "-backup")
        contains(tool("unflush", node.address, code=1), "NOPERM")


@scenario(only_marline=True)
def a_flush_that_the_files_no_longer_reach_changes_nothing():
    with Server(data="data") as node:
        node.call("SET", "a", 1)
        for _ in range(20):
            node.call("SET", "filler", "x" * (1 << 20))
        equal([node.call("FLUSHALL"), node.call("SAVE")], ["OK", "OK"])
        eventually(lambda: b"restorable=0" in node.call("BACKUP", "LIST", "FLUSHES"), "the first segment stays")
        contains(tool("unflush", node.address, code=1), "import a backup with --no-overwrite")
        equal(node.call("DBSIZE"), 0)


@scenario(only_marline=True, counts_writes=True, seconds=240)
def a_grown_cluster_under_load_gets_back_exactly_the_flushed_keys_while_a_node_is_down(tmp_path):
    """Each node has a keyring of its own, and no node has all shards. Each transaction writes to two shards."""
    keyrings, backup_keys = [tmp_path / f"{number}.keys" for number in range(5)], tmp_path / "backup.keys"
    tool("keys", "add", backup_keys)
    options = [*KEEP, "--snapshot-interval", 1, "--backup-keys", backup_keys]
    with Cluster(options, places=[("127.0.0.1", ())] * 5, keyrings=keyrings) as cluster:
        node, numbers = cluster.nodes[0], itertools.count()
        moves.fill(node)
        moves.move(node, "SPREAD", "", "FORCE")
        tool("cli", "-h", node.address, "--cluster", "--wait", 50)

        def write(_):
            number = next(numbers)
            equal(node.call("MSET", f"a{number}", 1, f"b{number}", 1), "OK")

        with moves.repeating(write):
            eventually(lambda: node.call("EXISTS", "a20"), "no write")
            equal(cluster.nodes[1].call("FLUSHALL"), "OK")
            equal({it.call("SAVE") for it in cluster.nodes}, {"OK"})
        cluster.nodes[3].kill()
        contains(tool("unflush", node.address, code=1), "--encryption-keys")
        equal(node.call("EXISTS", "a0"), 0)
        contains(tool("unflush", "--encryption-keys", backup_keys, node.address), cluster.nodes[3].address)
        moves.check_keys(node)
        equal(node.call("DBSIZE"), len(moves.KEYS) + 2 * next(numbers))
        eventually(lambda: has_no_copies(cluster.running()), "a copy stays on a node")


@scenario(only_marline=True, counts_writes=True, seconds=240)
def flushes_before_and_during_a_move_are_undone_after_it():
    with Cluster(KEEP) as cluster:
        node = cluster.nodes[0]
        equal([node.call("SET", "early", 1), node.call("FLUSHALL")], ["OK", "OK"])
        moves.fill(node)
        moves.hold(node)
        equal(node.call("FLUSHALL"), "OK")
        moves.set_rate(node, 0)
        moves.wait_for_moves(node)
        moves.move(node, "RESHARD", 24)
        tool("unflush", node.address)
        moves.check_keys(node)
        equal(node.call("GET", "early"), None)
        tool("unflush", "--at", times(node)[0], node.address)
        equal([node.call("GET", "early"), node.call("DBSIZE")], [b"1", len(moves.KEYS) + 1])


@scenario(only_marline=True, alone=True)
def a_flush_that_was_never_committed_is_not_listed():
    with Cluster(KEEP) as cluster:
        deposed = cluster.leader_of("0")
        others = [node for node in cluster.nodes if node is not deposed]
        equal(deposed.call("SET", "k", 1), "OK")
        with deposed.connect() as client:
            for node in others:
                node.process.send_signal(signal.SIGSTOP)
                os.waitpid(node.process.pid, os.WUNTRACED)
            client.send(b"FLUSHALL\r\n")
            eventually(lambda: "FLUSHALL" in tool("history", deposed.data), "the flush is not in the log")
            equal(deposed.call("BACKUP", "LIST", "FLUSHES"), b"")
            for node in cluster.nodes:
                node.kill()


@scenario(only_marline=True, quick=True)
def flushes_of_one_transaction_are_undone_together():
    with Server(data="data") as node, node.connect() as client:
        list(client.pipeline([("SET", "a", 1), ("SELECT", 1), ("SET", "b", 1)]))
        list(client.pipeline([("MULTI",), ("FLUSHDB",), ("SELECT", 0), ("FLUSHDB",), ("EXEC",), ("SELECT", 1)]))
        tool("unflush", node.address)
        equal([node.call("KEYS", "*"), client.call("KEYS", "*")], [[b"a"], [b"b"]])


@scenario(only_marline=True, quick=True)
def a_stream_that_a_consumer_has_created_again_is_replaced_unless_it_has_had_an_entry():
    with Server(data="data", options=["--shards", 4]) as node:
        for key in ("unused", "used", "drained"):
            node.call("XADD", key, "1-1", "task", "old")
            node.call("XGROUP", "CREATE", key, "workers", 0)
        node.call("FLUSHALL")
        node.call("XGROUP", "CREATE", "unused", "workers", 0, "MKSTREAM")
        node.call("XADD", "used", "2-2", "task", "new")
        node.call("XADD", "drained", "MAXLEN", 0, "2-2", "task", "new")
        output = tool("unflush", node.address)
        contains(output, 'kept the later value of "used"')
        contains(output, "restored: 1, expired: 0, existing: 2, failed: 0")
        delivered = node.call("XREADGROUP", "GROUP", "workers", "one", "STREAMS", "unused", ">")
        equal(delivered, [[b"unused", [[b"1-1", [b"task", b"old"]]]]])
        equal([node.call("XLEN", "drained"), node.call("XRANGE", "used", "-", "+")[0][0]], [0, b"2-2"])
        equal(node.call("DBSIZE"), 3)


@scenario(only_marline=True, counts_writes=True)
def the_earlier_keys_in_the_memory_of_a_node_cause_no_eviction():
    options = [*KEEP, "--maxmemory", "64mb", "--maxmemory-policy", "allkeys-lru"]
    with Server(data="data", options=options) as node, node.connect() as client:
        equal(set(client.pipeline([("SET", number, "x" * 1000) for number in range(45_000)])), {"OK"})
        list(client.pipeline([("SELECT", 1), ("SET", "a", 1), ("FLUSHDB",)]))
        with moves.repeating(lambda number: equal(node.call("SET", "live", number), "OK")):
            tool("unflush", node.address)
        equal([client.call("GET", "a"), node.call("DBSIZE"), info(node)["evicted_keys"]], [b"1", 45_001, "0"])


@scenario(only_marline=True, counts_writes=True)
def a_copy_that_does_not_fit_the_disk_leaves_the_history(tmp_path):
    run("mount", "-t", "tmpfs", "-o", "size=400m", "marline-test", tmp_path)
    try:
        with Server(data=tmp_path / "data", options=KEEP) as node:
            equal({node.call("SET", number, os.urandom(1 << 20)) for number in range(40)}, {"OK"})
            equal([node.call(it) for it in ("SAVE", "FLUSHALL", "SAVE")], ["OK"] * 3)
            free = os.statvfs(tmp_path)
            run("fallocate", "-l", free.f_bavail * free.f_frsize - (25 << 20), tmp_path / "filler")
            contains(tool("unflush", node.address, code=1), "the disk lacks the space")
            (tmp_path / "filler").unlink()
            tool("unflush", node.address)
            equal(node.call("DBSIZE"), 40)
    finally:
        run("umount", tmp_path)


@scenario(only_marline=True, quick=True)
def a_user_without_info_gets_back_the_idempotent_producers_of_a_stream():
    with Server(data="data") as node:
        add = ("XADD", "events", "IDMP", "producer", 1, "*", "a", "b")
        first = node.call(*add)
        equal([node.call("FLUSHALL"), node.call("ACL", "SETUSER", "default", "-info")], ["OK", "OK"])
        tool("unflush", "--allow-loss", node.address)
        equal([node.call(*add), node.call("XLEN", "events")], [first, 1])


@scenario(only_marline=True, seconds=60)
def a_flush_is_undone_that_not_all_shards_have_logged_yet():
    with Deployment(is_cluster=True) as deployment:
        node = deployment.front
        moves.fill(node)
        moves.move(node, "SPREAD", moves.PREFIX, "FORCE")
        deployment.delay_syncs(200)
        equal(node.call("FLUSHALL"), "OK")
        tool("unflush", node.address)
        moves.check_keys(node)
