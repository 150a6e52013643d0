"""`marline standby`: it outlasts outages, shows its lag, never wipes a good standby, and ends with a promotion."""

import contextlib
import shutil
import signal
import threading

from support import moves
from support.balancer import Balancer
from support.cluster import Cluster
from support.copying import LIBRARY, Tool, Tunnel, Writer, compare, connect_as_tool, content, tool, url
from support.deployment import info
from support.harness import check, contains, equal, scenario
from support.monitoring import scrape
from support.server import Server, eventually
from support.standby import (
    copy_once,
    durable,
    restart_all,
    revert,
    revert_and_hide_it,
    save,
    save_while_running,
    service,
    wait_for_copy,
    wait_for_finding,
)

KEYS = [f"key:{number}" for number in range(3000)]
FENCE_KEY = "marline:standby:fence"
FIVE = [("127.0.0.1", ())] * 5


def replacing(node):
    return f"--replace={node.call('CLUSTER', 'ID').decode()}"


def fill(node, value, keys=KEYS):
    with node.connect() as client:
        equal(set(client.pipeline([("SET", key, value) for key in keys])), {"OK"})


def phase(node):
    return info(node, "replication").get("marline_standby_phase")


def spread_prefixes(node):
    return {it["prefix"]: it["placement"] for it in moves.report(node, "RANGES")}


@scenario(only_marline=True, seconds=120)
def the_service_outlasts_its_timeout_on_both_sides():
    with durable() as source, durable() as target, service([source], [target], "--timeout", 2) as running:
        fill(source, "v")
        running.wait_for()
        for node in (source, target):
            node.kill()
            running_for = len(running.output())
            eventually(lambda at=running_for: "Starting again" in running.output()[at:], "no attempt ends", 30)
            node.start()
            wait_for_copy(source, target, f"after {node.port}")
        wait_for_finding(target, 0, "s behind")
        compare(target, source)


@scenario(only_marline=True, seconds=120)
def both_clusters_show_the_lag_of_a_dead_service():
    with durable() as source, durable() as target:
        with service([source], [target], "--max-lag", 10) as running:
            running.wait_for()
            for node in (source, target):
                wait_for_finding(node, 0, "s behind")
                contains(tool("doctor", node.address, code=1), "s behind")
        for node in (source, target):
            wait_for_finding(node, 1, "s behind")
            samples = scrape(node, None)
            check(samples["marline_standby_lag_seconds"] > 10, "the lag does not grow")
            equal(samples['marline_health{kind="standby"}'], 1)
        for node in (source, target):
            node.kill()
            node.start()
        wait_for_finding(target, 1, "does not report")
        wait_for_finding(source, 1, "has not reported")
        equal(source.call("REPL", "STANDBY", "FORGET", target.call("CLUSTER", "ID")), "OK")
        check("standby" not in tool("doctor", source.address, code=1), "the source still lists its standby")


@scenario(only_marline=True, seconds=120)
def a_source_with_another_id_changes_nothing_until_a_reset():
    with Cluster() as source, durable() as target:
        fill(source.nodes[0], "v")
        with service(source.nodes, [target], replacing(target), "--force") as running:
            running.wait_for()
            before = content(target)
            for node in source.nodes:
                node.kill()
                shutil.rmtree(node.data)
            for node in source.nodes:
                node.launch()
            source.wait_until_ready()
            fill(source.nodes[0], "other", KEYS[:5])
            wait_for_finding(target, 2, "the source has another cluster id")
            running.restart()
            running.wait_for("stays unchanged")
            contains(tool("doctor", target.address, code=2), "--promote")
        equal(content(target), before)
        tool("standby", "--reset", target.address)
        contains(tool("standby", source.nodes[0].address, url(target), code=1), "has keys")
        with service(source.nodes, [target], replacing(target)) as running:
            running.wait_for()
            compare(target, source.nodes[0])


@scenario(only_marline=True)
def a_source_without_a_directory_is_refused_after_its_restart():
    with Server() as source, durable() as target, service([source], [target]) as running:
        running.wait_for()
        wait_for_copy(source, target, "kept")
        source.kill()
        source.start()
        wait_for_finding(target, 2, "another cluster id")
        equal(target.call("GET", "last"), b"kept")


def recover(cluster):
    for node in cluster.nodes:
        node.kill()
    first = cluster.nodes[0]
    tool("recover", first.data)
    first.start()
    eventually(first.is_ready, "the recovered node is not ready", 30)


@scenario(only_marline=True, seconds=180)
def recovered_clusters_are_refused_and_stay_promoted():
    for side in ("source", "standby", "promoted"):
        with Cluster() as cluster, durable() as node:
            source, target = (cluster.nodes[0], node) if side == "source" else (node, cluster.nodes[0])
            fill(source, "v", KEYS[:5])
            copy_once([source], target)
            if side == "promoted":
                tool("standby", "--promote", "--drill", target.address)
            recover(cluster)
            equal(source.call("DEL", KEYS[0]), 1)
            with service([source], [target], replacing(target)) as running:
                running.wait_for("was promoted" if side == "promoted" else f"the {side} has another cluster id")
            equal(target.call("DBSIZE"), 5)


def add_entries(node, count):
    with node.connect() as client:
        for _ in range(count):
            client.call("INCR", "entries")


@scenario(only_marline=True, seconds=120)
def a_cluster_with_a_shorter_log_stays_refused_when_that_has_grown():
    with Cluster() as source, durable() as target, service(source.nodes, [target]) as running:
        first = source.nodes[0]
        running.wait_for()
        restart_all(source.nodes, save)
        add_entries(first, 30)
        wait_for_copy(first, target, "kept")
        before = content(target)
        restart_all(source.nodes, revert)
        wait_for_finding(target, 2, "shorter or rewritten log")
        add_entries(first, 100)
        running.restart()
        running.wait_for("stays unchanged")
        equal(content(target), before)


@scenario(only_marline=True, seconds=120)
def a_log_that_was_rewritten_while_the_service_was_down_is_refused():
    """The reverted node leads in the stored term, or in a later one."""
    for has_same_term in (True, False):
        with durable() as source, durable() as target:
            add_entries(source, 1)
            if has_same_term:
                restart_all([source], save)
            else:
                save(source)
            add_entries(source, 30)
            copy_once([source], target)
            restart_all([source], revert)
            add_entries(source, 100)
            with service([source], [target], replacing(target)):
                wait_for_finding(target, 2, "shorter or rewritten log")
            equal(target.call("GET", "entries"), b"31")


@scenario(only_marline=True, seconds=120)
def a_rewritten_log_is_refused_after_a_further_election():
    with durable() as single, Cluster() as cluster:
        for nodes in ([single], cluster.nodes):
            with durable() as target:
                copy_once(nodes, target)
                restart_all(nodes, save)
                add_entries(nodes[0], 30)
                copy_once(nodes, target)
                restart_all(nodes, revert)
                add_entries(nodes[0], 100)
                restart_all(nodes, lambda _: None)
                with service(nodes, [target]):
                    wait_for_finding(target, 2, "shorter or rewritten log")
                equal(target.call("GET", "entries"), b"30")


def check_revert_is_refused(nodes, command, has_arrived, is_killed):
    """The snapshot lacks only `command`. The service is paused or killed as soon as the standby has that."""
    with durable() as target, service(nodes, [target]) as running:
        running.wait_for()
        wait_for_copy(nodes[0], target, "in the snapshot")
        save_while_running(nodes)
        nodes[0].call(*command)
        eventually(lambda: has_arrived(target), "the standby lacks the write", 60, 0.005)
        running.process.send_signal(signal.SIGSTOP)
        before = content(target)
        revert_and_hide_it(nodes)
        if is_killed:
            running.restart()
        else:
            running.process.send_signal(signal.SIGCONT)
        eventually(lambda: "stays unchanged" in running.output() or not has_arrived(target), "no refusal", 60, 0.2)
        check(content(target) == before, "the standby has changed")
        wait_for_finding(target, 2, "shorter or rewritten log")


def check_lost_key_is_noticed(nodes, is_killed):
    check_revert_is_refused(nodes, ("SET", "kept", 1), lambda it: it.call("EXISTS", "kept"), is_killed)


@scenario(only_marline=True, seconds=180, counts_writes=True)
def a_paused_service_refuses_a_node_that_lacks_only_the_last_write():
    with durable() as source:
        check_lost_key_is_noticed([source], is_killed=False)


@scenario(only_marline=True, seconds=180, counts_writes=True)
def the_next_service_refuses_a_cluster_whose_one_shard_lacks_only_the_last_write():
    with Cluster(shards=3) as source:
        check_lost_key_is_noticed(source.nodes, is_killed=True)


@scenario(only_marline=True, seconds=180, counts_writes=True)
def a_source_that_lacks_only_the_last_function_library_is_refused():
    with durable() as source:
        command = ("FUNCTION", "LOAD", LIBRARY.format(1, 1))
        check_revert_is_refused([source], command, lambda it: it.call("FUNCTION", "LIST"), is_killed=True)


@scenario(only_marline=True, seconds=180)
def the_marks_outlast_compaction_restarts_and_elections():
    with durable("--shards", 3) as single, Cluster(shards=3) as cluster:
        for nodes in ([single], cluster.nodes):
            with durable() as target:
                fill(nodes[0], "old")
                copy_once(nodes, target)
                for value in ("new", "newer"):
                    fill(nodes[0], value)
                    for node in nodes:
                        equal(node.call("SAVE"), "OK")
                    restart_all(nodes, lambda _: None)
                copy_once(nodes, target)
                compare(target, nodes[0])


@scenario(only_marline=True, seconds=120)
def a_source_that_refuses_to_check_its_mark_is_not_copied():
    with durable() as source, durable() as target, service([source], [target]) as running:
        running.wait_for()
        equal(source.call("ACL", "SETUSER", "default", "-repl|standby"), "OK")
        source.call("SET", "unmarked", 1)
        wait_for_finding(target, 1, "REPL STANDBY MARK")
        equal(target.call("DBSIZE"), 0)
        equal(source.call("ACL", "SETUSER", "default", "+repl|standby"), "OK")
        wait_for_copy(source, target, "permitted")


@scenario(only_marline=True, seconds=180)
def a_source_with_full_disks_is_copied(deployment):
    equal(deployment.front.call("SET", "deleted", 1), "OK")
    equal(deployment.front.call("FUNCTION", "LOAD", LIBRARY.format(1, 1)), b"lib1")
    deployment.fill_disks()
    with durable() as target, service(deployment.nodes, [target]) as running:
        running.wait_for()
        equal(deployment.front.call("DEL", "deleted"), 1)
        eventually(lambda: not target.call("EXISTS", "deleted"), "the deletion is not copied", 30)
        equal(target.call("DBSIZE"), deployment.front.call("DBSIZE"))
        equal(len(target.call("FUNCTION", "LIST")), 1)
    deployment.free_disks()


@scenario(only_marline=True, seconds=120)
def a_forgotten_replace_spares_the_restored_site(tmp_path):
    with durable() as source, durable() as target:
        option = replacing(target)
        fill(source, "v", KEYS[:5])
        copy_once([source], target)
        tool("standby", "--promote", target.address)
        target.call("SET", "own", 1)
        tool("backup", target.address, tmp_path / "backup")
        target.kill()
        shutil.rmtree(target.data)
        tool("restore", tmp_path / "backup", "--data", target.data)
        target.start()
        contains(tool("standby", option, source.address, url(target), code=1), "nothing was changed")
        contains(tool("standby", "--replace", source.address, url(target), code=2), "the id of the target")
        equal(target.call("GET", "own"), b"1")


@scenario(only_marline=True)
def a_cluster_that_is_no_standby_cannot_be_promoted():
    with durable() as node:
        for options in ((), ("--force",)):
            output = tool("standby", "--promote", *options, node.address, code=1)
            check("check the address" in output and "--force" not in output, output)
        equal(phase(node), None)


def lose_source_half_way(source, target, *options):
    """Kills the source when the service reads a key of its database 1, and so has read all of database 0."""
    source.call("SET", "half-way", 1)
    equal(source.call("MOVE", "half-way", 1), 1)
    with Tunnel(source) as tunnel:
        tunnel.on_request = (b"half-way", source.kill)
        with service([tunnel], [target], "--timeout", 5, *options) as running:
            eventually(lambda: not source.is_running, "the service does not copy", 60)
            eventually(lambda: "Starting again" in running.output(), "the attempt does not end", 60)


@scenario(only_marline=True, seconds=180)
def a_source_that_is_lost_during_a_large_resynchronisation_leaves_the_former_state():
    with durable() as source, durable() as target:
        fill(source, "old")
        copy_once([source], target)
        before = content(target)
        source.call("DEL", *KEYS[:100])
        fill(source, "n" * 14_000, KEYS[100:])
        lose_source_half_way(source, target)
        check(content(target) == before, "the standby has changed")
        equal(phase(target), "following")
        source.start()
        copy_once([source], target)
        compare(target, source)
        equal(phase(target), "following")


@scenario(only_marline=True, seconds=120)
def differences_above_the_buffer_delete_last_and_are_promoted_only_by_force():
    with durable() as source, durable() as target:
        fill(source, "old")
        copy_once([source], target)
        source.call("MOVE", KEYS[0], 2)
        fill(source, "n" * 1000, KEYS[1:])
        lose_source_half_way(source, target, "--buffer", 1)
        equal(target.call("EXISTS", *KEYS), len(KEYS))
        wait_for_finding(target, 1, "different moments")
        contains(tool("standby", "--promote", target.address, code=1), "--force")
        tool("standby", "--promote", "--force", target.address)


@scenario(only_marline=True, seconds=120)
def a_restart_of_the_service_writes_only_the_differences():
    with durable() as source, durable() as target:
        fill(source, "v")
        source.call("SADD", "set", *KEYS)
        source.call("HSET", "hash", *KEYS)
        source.call("ZADD", "sorted", *(word for key in KEYS for word in (1, key)))
        source.call("XADD", "stream", "*", "a", 1)
        source.call("XGROUP", "CREATE", "stream", "group", 0)
        source.call("XREADGROUP", "GROUP", "group", "worker", "STREAMS", "stream", ">")
        for name in ("kept", "dropped"):
            equal(source.call("FT.CREATE", name, "SCHEMA", "title", "TEXT"), "OK")
        copy_once([source], target)
        source.call("EXPIRE", KEYS[0], 9999)
        source.call("DEL", KEYS[1])
        source.call("FT.DROPINDEX", "dropped")
        target.call("CONFIG", "RESETSTAT")
        copy_once([source], target)
        counts = {name.lower(): it.split(",")[0] for name, it in info(target, "commandstats").items()}
        # One SET is that of the fence.
        equal([counts.get(f"cmdstat_{it}") for it in ("set", "restore", "ft.create")], ["calls=2", None, None])
        equal(target.call("FT._LIST"), source.call("FT._LIST"))
        compare(target, source)


@scenario(only_marline=True, seconds=120)
def a_full_standby_warns_and_catches_up_with_more_memory():
    with durable() as source, durable() as target, service([source], [target]) as running:
        fill(source, "v" * 1000)
        running.wait_for()
        wait_for_copy(source, target, "first")
        equal(target.call("CONFIG", "SET", "maxmemory", "1mb"), "OK")
        source.call("RENAME", KEYS[0], "renamed")
        wait_for_finding(target, 1, "OOM")
        equal((phase(target), target.call("EXISTS", *KEYS)), ("following", len(KEYS)))
        equal(target.call("CONFIG", "SET", "maxmemory", 0), "OK")
        wait_for_finding(target, 0, "s behind")
        compare(target, source)


def exhaust_memory(node):
    equal(node.call("CONFIG", "SET", "maxmemory", "1mb"), "OK")
    with connect_as_tool(node) as client:
        eventually(lambda: "OOM" in str(client.call("SET", "absent", 1, "XX")), "the node accepts writes")


@scenario(only_marline=True, seconds=180)
def a_full_standby_accepts_a_transaction_that_frees_memory():
    with durable() as single, Cluster(shards=3) as cluster:
        for target in (single, cluster.nodes[2]):
            with durable() as source:
                fill(source, "v" * 1000)
                copy_once([source], target)
                exhaust_memory(target)
                source.call("DEL", *KEYS[10:])
                source.call("SET", "small", 1, "EX", 9999)
                source.call("RPUSH", "list", 1)
                source.call("MOVE", "list", 1)
                copy_once([source], target)
                equal(phase(target), "following")
                compare(target, source)


@scenario(only_marline=True, seconds=120)
def a_standby_that_has_evicted_keys_is_promoted_only_by_force():
    with durable() as source, durable() as target:
        fill(source, "v" * 1000)
        with service([source], [target]) as running:
            running.wait_for()
            equal(source.call("CONFIG", "SET", "maxmemory-policy", "allkeys-lru"), "OK")
            equal(target.call("CONFIG", "SET", "maxmemory-policy", "allkeys-lru", "maxmemory", "2mb"), "OK")
            wait_for_finding(target, 1, "evicted keys")
            equal(phase(target), "mixed")
            running.interrupt()
        contains(tool("standby", "--promote", target.address, code=1), "The last problem")
        contains(tool("standby", "--promote", "--force", target.address), "The last problem")


@scenario(only_marline=True, seconds=120)
def the_promotion_of_a_full_standby_aborts_transactions():
    with durable() as source, Cluster() as cluster:
        target = cluster.nodes[2]
        fill(source, "v" * 1000)
        copy_once([source], target)
        exhaust_memory(target)
        with connect_as_tool(target) as client:
            replies = client.pipeline([("WATCH", FENCE_KEY), ("MULTI",), ("UNLINK", KEYS[0])])
            equal(list(replies), ["OK", "OK", "QUEUED"])
            tool("standby", "--promote", "--drill", target.address)
            client.call("EXEC")
        equal(target.call("DBSIZE"), len(KEYS))


@scenario(only_marline=True, seconds=120)
def the_fence_key_aborts_writes_of_the_first_copy():
    def before_exec():
        counts.append(target.call("DBSIZE"))
        if len(counts) == 1:
            with connect_as_tool(target) as client:
                client.call("SET", FENCE_KEY, "")
                client.call("DEL", FENCE_KEY)

    counts = []
    with durable() as source, durable() as target, Tunnel(target) as tunnel:
        fill(source, "v", KEYS[:5])
        tunnel.on_request = (b"EXEC", before_exec)
        copy_once([source], tunnel)
        equal(counts[:2], [0, 0])
        compare(target, source)


@contextlib.contextmanager
def delayed_transaction(source, tunnel):
    """The EXEC that copies the value `stale` stays in the network until the end of the block."""
    has_arrived, is_released = threading.Event(), threading.Event()
    tunnel.on_request = (b"EXEC", lambda: (has_arrived.set(), is_released.wait(120)))
    source.call("SET", "last", "stale")
    check(has_arrived.wait(30), "the service sends no transaction")
    try:
        yield
    finally:
        is_released.set()


@scenario(only_marline=True, seconds=180, counts_writes=True)
def a_promotion_fences_a_paused_service_and_outlasts_restarts():
    """The service writes to a follower, or through a balancer."""
    for is_balanced in (False, True):
        with durable() as source, Cluster() as target, Balancer(target.nodes) as balancer:
            first = target.nodes[0]
            entrance = balancer if is_balanced else target.nodes[2]
            with Tunnel(entrance) as tunnel, service([source], [tunnel], replacing(first)) as running:
                running.wait_for()
                wait_for_copy(source, first, "first")
                with delayed_transaction(source, tunnel):
                    running.process.send_signal(signal.SIGSTOP)
                    contains(tool("standby", "--promote", "--drill", url(*target.nodes)), "may lack writes")
                    equal(first.call("SET", "last", "own"), "OK")
                running.process.send_signal(signal.SIGCONT)
                contains(running.finish(), "was promoted")
                restart_all(target.nodes, lambda _: None)
                running.restart()
                contains(running.finish(), "was promoted")
            equal(content(first), {(0, b"last"): (b"own", -1)})


@scenario(only_marline=True, seconds=120, counts_writes=True)
def a_second_service_waits_and_fences_the_first_when_it_takes_over():
    with durable() as source, durable() as target, Tunnel(target) as tunnel, service([source], [tunnel]) as first:
        first.wait_for()
        with service([source], [target]) as second:
            second.wait_for("another service keeps")
            with delayed_transaction(source, tunnel):
                first.process.send_signal(signal.SIGSTOP)
                wait_for_copy(source, target, "later")
            first.process.send_signal(signal.SIGCONT)
            first.wait_for("another service keeps")
            equal(target.call("GET", "last"), b"later")
            second.interrupt()
        wait_for_copy(source, target, "again")


@scenario(only_marline=True)
def the_sites_change_their_roles_only_after_a_promotion():
    with durable() as one, durable() as other:
        contains(tool("standby", one.address, url(one), code=1), "the source itself")
        with service([one], [other]) as running:
            running.wait_for()
            fill(one, "v")
            wait_for_finding(one, 0, "s behind")
            contains(tool("standby", replacing(one), other.address, url(one), code=1), "swap the addresses")
            contains(tool("standby", "--promote", one.address, code=1), "is no standby")
            one.call("SET", "last", "before")
            contains(tool("standby", "--promote", other.address), "has all writes")
            running.finish()
        equal(other.call("GET", "last"), b"before")
        with service([other], [one], replacing(one)) as running:
            running.wait_for()
            wait_for_copy(other, one, "back")
            equal(tool("doctor", one.address, code=1).count(" behind"), 1)


@scenario(only_marline=True, seconds=120)
def both_nodes_may_grow_into_clusters():
    with durable() as source, durable() as target, service([source], [target]) as running:
        running.wait_for()
        with contextlib.ExitStack() as stack:
            for node in (source, target):
                wait_for_copy(source, target, f"before {node.port}")
                stack.enter_context(durable("--join", node.address))
                eventually(lambda it=node: len(it.call("CLUSTER", "ID")) == 16, "the node does not grow", 30)
                wait_for_copy(source, target, f"after {node.port}")
            running.interrupt()
            running.restart()
            wait_for_copy(source, target, "restarted")


@scenario(only_marline=True, seconds=300)
def a_spread_standby_follows_later_spreads_and_failures_on_both_sides():
    with Cluster(places=FIVE) as source, Cluster(places=FIVE) as target:
        one, other = source.nodes[-1], target.nodes[-1]
        moves.fill(one)
        moves.move(one, "RESHARD", 5)
        moves.move(one, "SPREAD", moves.PREFIX, "FORCE")
        with service(source.nodes, target.nodes) as running:
            running.wait_for()
            equal(moves.keys_by_shard(target), moves.keys_by_shard(source))
            moves.move(one, "SPREAD", "s", "FORCE")
            eventually(lambda: spread_prefixes(other).get("s") == "spread", "the spread is not copied", 60, 0.5)
            with Writer(source.nodes[1:]) as writer:
                for cluster in (source, target):
                    writer.wait_for_writes(100)
                    cluster.nodes[0].kill()
                writer.wait_for_writes(100)
            wait_for_copy(one, other, "end")
            wait_for_finding(one, 0, "s behind")
            tool("standby", "--promote", url(*target.nodes))
            running.finish()
        compare(other, one)


@scenario(only_marline=True, seconds=180)
def an_export_copies_the_layout_or_warns_and_keeps_its_timeout():
    with Cluster() as source, Cluster() as target:
        one, other = source.nodes[0], target.nodes[0]
        moves.fill(one)
        for words in (("RESHARD", 4), ("SPREAD", moves.PREFIX, "FORCE"), ("GATHER", "cache:1")):
            moves.move(one, *words)
        equal(other.call("ACL", "SETUSER", "plain", "on", ">secret", "~*", "+@all", "-@admin"), "OK")
        with Tool("export", "--follow", one.address, f"redis://plain:secret@{other.address}") as export:
            export.wait_for()
            contains(export.interrupt(), "cannot copy the layout")
        other.call("FLUSHALL")
        with Tool("export", "--follow", "--timeout", 5, one.address, url(other)) as export:
            export.wait_for()
            equal(spread_prefixes(other), spread_prefixes(one))
            equal(moves.keys_by_shard(target), moves.keys_by_shard(source))
            for node in source.nodes:
                node.kill()
            export.finish(4)


@scenario(only_marline=True, seconds=300)
def the_documented_permissions_copy_a_huge_key_of_a_spread_prefix(tmp_path):
    password = tmp_path / "password"
    password.write_text("secret")
    reading = "+@read +select +function|dump +cluster|map +repl|status +repl|tail +sentinel|myid +backup"
    with Cluster(places=FIVE[:1]) as source, Cluster(places=FIVE[:1]) as target:
        one, other = source.nodes[0], target.nodes[0]
        for node, rules in (
            (one, f"~* {reading} +cluster|ranges +repl|standby +acl|list +config|get"),
            (other, "~* +@all -@admin +repl|standby +cluster +client +config +acl"),
        ):
            equal(node.call("ACL", "SETUSER", "copy", "on", ">secret", *rules.split()), "OK")
        moves.move(one, "RESHARD", 3)
        moves.move(one, "SPREAD", moves.PREFIX, "FORCE")
        for _ in range(70):
            one.call("RPUSH", "cache:huge", *["x" * 65536] * 16)
        logins = ["--user", "copy", "--password-file", password, "--target-password-file", password]
        with Tool("standby", *logins, one.address, f"redis://copy@{other.address}") as running:
            running.wait_for()
            wait_for_copy(one, other, "end")
            wait_for_finding(one, 0, "s behind")
            check("warning" not in running.interrupt(), "the service warns")
        equal(other.call("LLEN", "cache:huge"), 70 * 16)
        equal(moves.keys_by_shard(target), moves.keys_by_shard(source))


@scenario(only_marline=True, seconds=120)
def a_source_that_permits_no_cut_gives_a_whole_standby_when_it_is_idle():
    with Cluster(places=FIVE[:1], shards=2) as source, durable() as target:
        one = source.nodes[0]
        equal(one.call("ACL", "SETUSER", "default", "-backup"), "OK")
        fill(one, "v")
        with service([one], [target]) as running:
            running.wait_for()
            wait_for_copy(one, target, "end")
            contains(tool("standby", "--promote", target.address), "has all writes")


@scenario(only_marline=True, seconds=120)
def other_tools_write_to_a_standby_only_after_its_promotion(tmp_path):
    backup, rows = tmp_path / "other.backup", tmp_path / "rows.csv"
    rows.write_text("id,name\n1,Anna\n")
    with durable() as source, durable() as target, durable() as other:
        fill(source, "v", KEYS[:5])
        copy_once([source], target)
        before = content(target)
        fill(other, "other", KEYS[:1])
        tool("backup", other.address, backup)
        commands = [
            ("export", "--replace", other.address, url(target)),
            ("export", "--replace", "--force", backup, url(target)),
            ("import", target.address, backup),
            ("import", "--replace", "--force", target.address, url(other)),
            ("load", rows, "-h", target.address, "--prefix", "row:", "--replace"),
            ("restore", "--force", "--into", target.address, backup),
        ]
        for command in commands:
            contains(tool(*command, code=1), "marline standby --promote")
            equal(content(target), before, f"the keys after {command}")
        tool("standby", "--promote", target.address)
        tool(*commands[-1])
        compare(target, other)
