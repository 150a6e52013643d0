"""Nodes that have lost synced data, as an operator meets them."""

import contextlib
import re
import shutil
import signal
import subprocess

from support.cluster import Cluster
from support.deployment import info
from support.harness import check, contains, equal, run, scenario
from support.resp import encode
from support.server import Server, eventually

VALUE = b"the acknowledged value"


def segments(node):
    return sorted(node.data.glob("wal-*"))


def remove_newest_segment(node):
    segments(node)[-1].unlink()


def remove_all_segments(node):
    for segment in segments(node):
        segment.unlink()


def zero_last_records(node):
    segment = segments(node)[-1]
    contents = segment.read_bytes()
    kept = contents.index(VALUE)
    segment.write_bytes(contents[:kept] + bytes(len(contents) - kept))


LOSSES = (remove_newest_segment, remove_all_segments, zero_last_records)


def roles(cluster):
    """The leader and the two followers."""
    cluster.wait_until_equal()
    leader = cluster.leader_of("0")
    return leader, *(node for node in cluster.nodes if node is not leader)


def write_without(lagging, leader, follower):
    """Acknowledges a write that only `leader` and `follower` have, and kills all three."""
    lagging.kill()
    eventually(lambda: leader.call("SET", "k", VALUE) == "OK", "the write is not acknowledged")
    leader.kill()
    follower.kill()


@scenario(only_marline=True, seconds=240, counts_writes=True)
def write_survives_a_follower_that_has_lost_synced_records_and_starts_first(_server):
    for lose in LOSSES:
        with Cluster() as cluster:
            leader, follower, lagging = roles(cluster)
            # A second segment, so that the log is not empty without the newest one.
            follower.kill()
            follower.start()
            write_without(lagging, leader, follower)
            lose(follower)
            contains(run(follower.binary, "check", follower.data, fails=True), "although the manifest shows")
            lagging.start()
            follower.launch()
            eventually(lambda node=follower: "waiting for the repair" in node.log_text(), "it does not wait", 30)
            equal(cluster.leaders(), {}, "leaders without the write")
            leader.start()
            cluster.wait_until_fully_replicated()
            cluster.wait_until_equal()
            equal(follower.call("GET", "k"), VALUE, f"the value after {lose.__name__}")


@scenario(only_marline=True)
def standalone_node_that_has_lost_synced_records_names_the_remedies(_server):
    for lose in LOSSES:
        with Server(data="data") as node:
            node.kill()
            node.start()
            equal(node.call("SET", "k", VALUE), "OK")
            node.kill()
            lose(node)
            contains(run(node.binary, "check", node.data, fails=True), "although the manifest shows")
            refused = subprocess.run(node.command(), capture_output=True, text=True, timeout=60, check=False)
            equal(refused.returncode, 74, "exit code")
            contains(refused.stderr, f"To start without the lost writes, remove {node.data}/manifest")
            (node.data / "manifest").unlink()
            node.start()
            equal(node.call("GET", "k"), None)


@scenario(only_marline=True)
def replica_with_another_committed_log_reports_it_and_repairs_itself(_server):
    with Cluster() as cluster:
        leader, follower, lagging = roles(cluster)
        follower.kill()
        copy = shutil.copytree(follower.data, follower.home / "copy")
        follower.start()
        lagging.kill()
        for number in range(20):
            eventually(lambda number=number: leader.call("SET", "k", number) == "OK", "a write is not acknowledged")
        write_without(lagging, leader, follower)
        shutil.rmtree(follower.data)
        copy.rename(follower.data)
        follower.start()
        lagging.start()
        eventually(lambda: lagging.call("SET", "other", "v") == "OK", "no leader is elected", 30)
        leader.start()
        cluster.wait_until_equal()
        contains(leader.log_text(), "differs from that of leader")
        equal(leader.call("MGET", "k", "other"), [None, b"v"])


def with_a_deposed_leader(cluster):
    """Leaves two of five nodes: a former leader with the longest log, and a follower with 1,000 acknowledged keys."""
    deposed, *others = roles(cluster)
    with contextlib.ExitStack() as clients:
        # A long value takes an entry for each 256 KiB. Receiving it may take longer than a leader lasts alone.
        client, request = (
            clients.enter_context(deposed.connect()),
            encode(["SET", "never-acknowledged", bytes(32 << 20)]),
        )
        client.send(request[:-1])
        eventually(lambda: int(info(deposed, "stats")["total_net_input_bytes"]) > 32 << 20, "the value is not read", 30)
        for node in others:
            node.process.send_signal(signal.SIGSTOP)
        client.send(request[-1:])
        eventually(
            lambda: int(info(deposed, "persistence")["marline_log_bytes"]) > 32 << 20,
            "the leader does not log the value",
            30,
        )
        eventually(lambda: deposed.shards(timeout=60)["0"]["role"] != "leader", "the leader does not step down", 30)
        for node in cluster.nodes:
            node.kill()
    for node in others:
        node.start()
    keys = [word for number in range(1000) for word in (f"key:{number}", "v")]
    eventually(lambda: others[0].call("MSET", *keys) == "OK", "no leader is elected", 30)
    cluster.wait_until_equal()
    for node in others:
        node.kill()
    best = others[0]
    # While it is alone, it recommends its own directory.
    advice = f"run: marline recover {deposed.data}"
    earlier = deposed.log_text().count(advice)
    deposed.start()
    eventually(lambda: deposed.log_text().count(advice) > earlier, "the lone node gives no advice", 30)
    best.start()
    return deposed, best


@scenario(only_marline=True, seconds=240)
def tools_name_the_node_with_the_latest_term_if_two_of_five_remain(_server):
    with Cluster(["--replicas", "5"], places=(("127.0.0.1", ()),) * 5) as cluster:
        deposed, best = with_a_deposed_leader(cluster)
        longer, later = (node.shards(timeout=60)["0"] for node in (deposed, best))
        check(int(longer["index"]) > int(later["index"]), f"{longer} is not longer than {later}")
        check(int(longer["last_term"]) < int(later["last_term"]), f"{longer} is not earlier than {later}")
        eventually(lambda: f"marline doctor -h {deposed.address}" in deposed.log_text(), "the log gives no advice", 30)
        report = run(deposed.binary, "doctor", deposed.address, fails=True)
        contains(report, f"at {best.address}, which has the latest entries")
        contains(report, f"run: marline recover {best.data}\n")

        eventually(
            lambda: deposed.shards(timeout=60)["0"]["term"] == best.shards(timeout=60)["0"]["term"],
            "the terms differ",
            30,
        )
        equal(deposed.terminate(), 0, "exit code")
        refused = subprocess.run([deposed.binary, "recover", deposed.data], capture_output=True, text=True, check=False)
        equal(refused.returncode, 1, "exit code")
        contains(refused.stderr, f"at {best.address} has later entries of shard")
        copies = [shutil.copytree(deposed.data, deposed.home / name) for name in ("forced", "alone")]
        contains(run(deposed.binary, "recover", copies[0], "--force"), "recovered 1 keys")

        equal(best.terminate(), 0, "exit code")
        alone = subprocess.run([deposed.binary, "recover", copies[1]], capture_output=True, text=True, check=True)
        contains(alone.stderr, f"but its last entry here is of term {longer['last_term']}")
        for node, line in ((deposed, longer), (best, later)):
            last = re.search(r"last entry of shard 0: term (\d+), index (\d+)", run(node.binary, "check", node.data))
            equal(last.groups(), (line["last_term"], line["index"]), "the last entry")
        contains(run(deposed.binary, "recover", deposed.data, best.data), f"shard 0: taken from {best.data}")
        deposed.start()
        equal(deposed.call("DBSIZE"), 1000)
        equal(deposed.call("EXISTS", "never-acknowledged"), 0)
