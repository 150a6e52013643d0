"""`marline spread` and `marline gather`, the advice that leads to them, and `marline demo grow`."""

import re

from support import moves
from support.cluster import Cluster
from support.copying import Tool, tool
from support.harness import check, contains, equal, scenario
from support.moves import PREFIX, check_keys, fill
from support.server import eventually, patience


@scenario(only_marline=True)
def an_idle_node_leads_to_the_command_that_fills_it():
    with Cluster() as cluster:
        first = cluster.nodes[0]
        moves.fill_a_share(first)
        contains(tool("spread", first.address), "only with more than 3 nodes")
        fourth = moves.join(cluster)
        eventually(lambda: "give it keys with marline spread" in fourth.process_log(), "the log has no advice")
        tls = f" --tls-ca {first.authority}" if first.tls else ""
        command = f"marline spread -h {first.address}{tls} 'cache:'"
        with Tool("doctor", first.address) as doctor:
            doctor.wait_for(f"fix: {command}")
        advice = tool("spread", first.address)
        check(re.search(r"'cache:' +main +2000 .* spread: ", advice), advice)
        contains(advice, f"Next: {command}")
        contains(tool("spread", "-h", first.address, PREFIX), "'cache:' is spread: 2000 keys")
        eventually(lambda: fourth.key_count() and b"kind=idle" not in first.call("INFO", "NODES"), "a node is idle")
        contains(tool("gather", first.address, PREFIX), "'cache:' is in one shard")
        eventually(lambda: b"kind=idle" in first.call("INFO", "NODES"), "empty shards count as keys")
        check_keys(fourth)


@scenario(only_marline=True)
def a_tiny_part_of_the_memory_is_not_worth_spreading():
    with Cluster(["--maxmemory", "1gb"]) as cluster:
        first = cluster.nodes[0]
        fill(first, 1500)
        moves.join(cluster)
        advice = tool("spread", first.address)
        check(re.search(r"'cache:' +main +2000 .* keep: it takes little memory", advice), advice)
        contains(advice, "No further prefix is worth spreading")
        with Tool("doctor", first.address) as doctor:
            doctor.process.wait(patience(60))
            report = doctor.output()
        check("is idle" in report and "worth spreading" not in report, report)
        equal(first.call("CONFIG", "SET", "maxmemory", "100mb"), "OK")
        contains(tool("spread", first.address), "Next: marline spread")


@scenario(only_marline=True)
def the_health_names_reshard_if_shards_are_too_few():
    with Cluster(["--replicas", 1], shards=2) as cluster:
        node = cluster.leader_of("0")
        command = rb"marline cli -h [^;]* cluster reshard 16"
        check(re.search(b"give it keys with " + command, node.call("INFO", "NODES")), "no advice for idle nodes")
        fill(node, 4000)
        equal(node.call("CONFIG", "SET", "maxmemory", "1mb"), "OK")
        check(re.search(b"add nodes and run " + command, node.call("INFO", "NODES")), "no advice for the memory")


@scenario(only_marline=True)
def spread_reports_progress_a_reversal_and_survives_its_node():
    with Cluster() as cluster:
        first, second, _ = cluster.nodes
        fill(first)
        moves.set_rate(first, 10_000)
        with Tool("spread", first.address, PREFIX) as spread:
            spread.wait_for(" left")
            moves.set_rate(first, 1)
            contains(spread.interrupt(4), "The move continues")
            spread.restart()
            spread.wait_for("'cache:' is moving")
            moves.request(second, "GATHER", PREFIX)
            moves.finish(second)
            contains(spread.finish(1), "another command has reversed the move")
            moves.set_rate(first, 1)
            spread.restart()
            spread.wait_for("'cache:' is moving")
            first.kill()
            moves.finish(second)
            contains(spread.finish(), "'cache:' is spread")
        check_keys(second)


@scenario(only_marline=True)
def a_prefix_whose_writes_would_cross_needs_force(server):
    contains(tool("spread", server.address, PREFIX, code=1), "is not in a cluster")
    contains(tool("spread", "--force", server.address, code=2), "--force requires a PREFIX")
    contains(tool("gather", server.address, code=2), "expected a PREFIX")
    with Cluster() as cluster, cluster.nodes[0].connect() as client:
        node = cluster.nodes[1]
        with moves.repeating(lambda number: equal(client.call("MSET", "job:id", number, f"job:{number}", 1), "OK")):
            eventually(lambda: "would" in tool("spread", node.address).partition("keep:")[2], "there is no objection")
            contains(tool("spread", node.address, "job:", code=1), "add --force")
            tool("spread", "--force", node.address, "job:")
            eventually(lambda: [it["prefix"] for it in moves.report(node, "CROSSINGS")] == ["job:"], "nothing crosses")


def limit_memory(cluster, mib):
    """Sets `maxmemory`, and waits until all nodes have reported it to each other."""
    equal(cluster.nodes[0].call("CONFIG", "SET", "maxmemory", mib << 20), "OK")
    field, count = b"memory_limit=%d" % (mib << 20), len(cluster.nodes)
    eventually(lambda: all(it.call("INFO", "NODES").count(field) == count for it in cluster.nodes), "no report")


@scenario(only_marline=True)
def a_node_does_not_leave_if_its_keys_would_not_fit():
    with Cluster(["--replicas", 1]) as cluster:
        first, _, third = cluster.nodes
        fill(first, 30_000)
        moves.move(first, "SPREAD", PREFIX)
        limit_memory(cluster, 28)
        contains(third.call("CLUSTER", "LEAVE"), "would not fit node")
        limit_memory(cluster, 200)
        contains(tool("leave", third.address), "has left")
        check_keys(first, 30_000)


@scenario(only_marline=True)
def a_move_that_would_evict_many_keys_is_refused():
    with Cluster(["--replicas", 1, "--maxmemory-policy", "allkeys-lru"], shards=3) as cluster:
        node = cluster.nodes[0]
        fill(node, 30_000)
        limit_memory(cluster, 45)
        moves.move(node, "GATHER", "cache:19")
        for words in (("GATHER", PREFIX), ("RESHARD", 1)):
            contains(node.call("CLUSTER", *words), "OOM the move would not fit")
        check_keys(node, 30_000)


@scenario(only_marline=True, counts_writes=True, seconds=240)
def demo_grow_spreads_the_memory_and_leaves_nothing(tmp_path):
    with Tool("demo", "grow", prefix=("env", f"TMPDIR={tmp_path}")) as demo:
        try:
            demo.wait_for("Ctrl-C")
        finally:
            text = demo.interrupt()
    contains(text, "no error, no loss, no repeat")
    check(re.search(r" \d\d %: node 5 is killed", text), text)
    memory = [int(it) for it in re.findall(r"node \d +(\d+) MiB", text)]
    equal(len(memory), 1 + 3 + 6 + 6, "lines with memory")
    check(all(0.3 * memory[0] < it < 0.7 * memory[0] for it in memory[-6:]), text)
    equal(list(tmp_path.glob("marline-demo-*")), [], "files")
    return text
