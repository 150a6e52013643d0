"""Tags and keys that are too large for one step of a move, with the real limits."""

import re

from support import moves
from support.cluster import Cluster
from support.copying import tool
from support.harness import check, contains, equal, scenario
from support.moves import keys_by_shard, move
from support.server import Server, eventually

JOBS = 30_000
FILL = """for i = ARGV[1], ARGV[2] do
    redis.call('HSET', KEYS[1] .. ':' .. i, 'data', i)
    redis.call('LPUSH', KEYS[1], string.format('%099d', i))
end"""


def fill_queue(node):
    """The list `{q}wait` with 3 MB, and a hash for each of its jobs."""
    for first in range(0, JOBS, 5000):
        equal(node.call("EVAL", FILL, 1, "{q}wait", first, first + 4999), None)


def wait_for_copy(node):
    """Lets a slow move run until the target has a part of the tag."""
    moves.set_rate(node, "200kb")
    moves.request(node, "SPREAD", "", "FORCE")
    eventually(lambda: "in pieces" in moves.running(node).get("reason", ""), "the tag is not copied", 60)
    before = dataset_bytes(node)
    eventually(lambda: dataset_bytes(node) > before + 200_000, "the copy does not grow", 60)


def dataset_bytes(node):
    return sum(map(int, re.findall(rb"keys=\d+,memory=(\d+)", node.call("INFO", "Replicas"))))


@scenario(only_marline=True, counts_writes=True, seconds=240)
def a_queue_with_a_long_list_and_many_keys_is_usable_in_every_move():
    with Cluster() as cluster:
        node = cluster.nodes[0]
        fill_queue(node)
        equal(node.call("SETRANGE", "{q}text", 70 << 20, "x"), (70 << 20) + 1)
        with cluster.nodes[1].connect() as client:

            def work(number):
                job = client.call("LMOVE", "{q}wait", "{q}active", "RIGHT", "LEFT")
                equal(int(job), number % JOBS)
                equal(client.call("LMOVE", "{q}active", "{q}wait", "LEFT", "LEFT"), job)
                equal(client.call("DBSIZE"), JOBS + 2)

            with moves.repeating(work):
                for words in (("SPREAD", "", "FORCE"), ("RESHARD", 2), ("GATHER", "")):
                    moves.request(node, *words)
                    eventually(lambda: moves.pending(node) == 0, "a move is still pending", 120)
                    equal({it["placement"] for it in moves.report(node, "RANGES")} - {"main", "spread"}, set())
        eventually(lambda: keys_by_shard(cluster) == {0: JOBS + 2}, "the keys are not in shard 0")
        equal(node.call("GETRANGE", "{q}text", -1, -1), b"x")
        cluster.wait_until_equal()


@scenario(only_marline=True, counts_writes=True, seconds=240)
def a_copy_is_in_no_backup_and_survives_snapshots_and_restarts(tmp_path):
    with Cluster() as cluster:
        node = cluster.nodes[0]
        fill_queue(node)
        wait_for_copy(node)
        contains(tool("backup", node.address, tmp_path / "backup"), f" {JOBS + 1} keys")
        for each in cluster.nodes:
            equal(each.call("SAVE"), "OK")
            each.kill()
            tool("check", each.data)
            each.start()
            cluster.wait_until_ready()
        moves.finish(node)
        equal((node.call("DBSIZE"), node.call("LLEN", "{q}wait")), (JOBS + 1, JOBS))
        check(0 not in keys_by_shard(cluster), "the tag has not moved")
        cluster.wait_until_equal()
    tool("restore", tmp_path / "backup", "--data", tmp_path / "restored")
    with Server(data=str(tmp_path / "restored")) as restored:
        equal((restored.call("DBSIZE"), restored.call("LLEN", "{q}wait")), (JOBS + 1, JOBS))


@scenario(only_marline=True, counts_writes=True, seconds=240)
def a_tag_that_changes_too_fast_stays_and_the_tool_fails_until_it_is_forced():
    with Cluster() as cluster:
        node = cluster.nodes[0]
        equal(node.call("SETRANGE", "{q}text", 3 << 20, "x"), (3 << 20) + 1)
        move(node, "RESHARD", 3)
        moves.set_rate(node, "100kb")
        with node.connect() as client:

            def write(number):
                equal(client.call("SET", "{q}text", bytes([number % 256]) * (3 << 20)), "OK")

            with moves.repeating(write):
                contains(
                    tool("spread", node.address, "q", code=1), "'q': the keys with this name or tag stay in shard 0"
                )
                equal(keys_by_shard(cluster), {0: 1})
                eventually(lambda: b"kind=move" in node.call("INFO", "NODES"), "the health has no finding")
                contains(tool("spread", node.address, "q", "--force"), "'q' is spread")
        check(0 not in keys_by_shard(cluster), "the tag has not moved")
        eventually(lambda: b"kind=move" not in node.call("INFO", "NODES"), "the finding stays")
