"""The tools before, during and after a move of keys between shards."""

import shutil
import time

from support import jobs, moves
from support.cluster import Cluster
from support.copying import Tool, compare, tool, url
from support.harness import check, contains, equal, run, scenario
from support.moves import KEYS, PREFIX, check_keys, counting, fill, finish, hold, move
from support.server import Server, eventually, marline_binary
from support.sql import ask, rows, sql_cluster


def check_restored(data, *source):
    """The restored node has all keys, changes them, restarts and makes a backup. Returns the output of the restore."""
    output = tool("restore", *source, "--data", data)
    with Server(data=str(data)) as node:
        check_keys(node)
        fill(node, 10)
        tool("backup", node.address, node.home / "backup")
        node.kill()
        node.start()
        check_keys(node, 10)
    tool("check", data)
    return output


def moment():
    """A time after all earlier writes, and before all later ones."""
    at = time.time() + 0.01
    eventually(lambda: time.time() > at + 0.01, "the clock stands still")
    return f"{at:.3f}"


def check_recovered(node):
    """The node has all keys, and can move them."""
    node.start()
    eventually(node.is_ready, "the recovered node is not ready")
    check_keys(node)
    moves.set_rate(node, 0)
    move(node, "RESHARD", 4)
    check_keys(node)
    node.kill()
    tool("check", node.data)


@scenario(only_marline=True, counts_writes=True, seconds=240)
def backups_have_each_key_once_while_shards_are_added(tmp_path):
    with Cluster() as cluster:
        node, folder = cluster.nodes[1], tmp_path / "backups"
        fill(node)
        moves.set_rate(node, 150_000)

        def back_up(number):
            contains(tool("backup", node.address, tmp_path / f"backup{number}"), f" {len(KEYS)} keys")

        with Tool("backup", "--every", "1s", node.address, folder) as scheduled, moves.repeating(back_up):
            scheduled.wait_for("1 shard")
            move(node, "SPREAD", PREFIX)
            move(node, "RESHARD", 24)
            scheduled.wait_for("24 shards")
            check("trying again" not in scheduled.interrupt(), scheduled.output())
    for file in sorted(folder.glob("*.backup")):
        contains(tool("backup", "--verify", file), f": {len(KEYS)} keys")
        check_restored(tmp_path / file.stem, file)
    tool("restore", file, "--data", tmp_path / "last")
    equal({it.read_bytes()[10] for it in (tmp_path / "last").glob("snapshot-*")}, {7}, "formats of the snapshots")


@scenario(only_marline=True, counts_writes=True)
def backups_without_a_cut_split_no_step(tmp_path):
    with Cluster(places=[("127.0.0.1", ())]) as cluster:
        node = cluster.nodes[0]
        folder = node.data / "backups"
        fill(node, 10_000)
        move(node, "SPREAD", PREFIX)
        equal(node.call("BACKUP", "early", 0), "OK")
        with moves.repeating(lambda number: move(node, ("GATHER", "SPREAD")[number % 2], PREFIX)):
            for number in range(30):
                equal(node.call("BACKUP", f"all{number}"), "OK")
                contains(tool("backup", "--verify", folder / f"all{number}"), f"16 shards: {len(KEYS)} keys")
        equal(node.call("BACKUP", "late", *range(1, 16)), "OK")
        (tmp_path / "joined").write_bytes((folder / "early").read_bytes() + (folder / "late").read_bytes())
        contains(tool("backup", "--verify", tmp_path / "joined", code=1), "keys have moved")


@scenario(only_marline=True, counts_writes=True)
def any_time_of_a_move_is_restored(tmp_path):
    with Cluster(["--keep-history", "1h"]) as cluster:
        first, _, third = cluster.nodes
        fill(first)
        before = moment()
        # Its directory keeps one shard.
        third.kill()
        hold(first)
        equal(first.call("SAVE"), "OK")
        middle = moment()
        finish(first)
        after = moment()
        equal(first.call("DEL", KEYS[7]), 1)
        cluster.wait_until_caught_up()
        sources = (third.data, first.data)
        lines = tool("history", *sources).splitlines()[1:]
        equal([it.split(" ", 1)[1] for it in lines], ['DEL of 1 key in database 0: "cache:7"'])
        contains(check_restored(tmp_path / "before", *sources, "--until", before), "restored 1 shard:")
        for begin, end in ((float(before), float(middle)), (float(middle), float(after))):
            for until in (f"{begin + (end - begin) * part / 6:.3f}" for part in range(1, 7)):
                output = check_restored(tmp_path / until, *sources, "--until", until)
                check("earlier step" not in output, output)


@scenario(only_marline=True, counts_writes=True)
def directories_of_a_move_are_checked_imported_and_recovered():
    with Cluster() as cluster, Server() as target:
        first, second, third = cluster.nodes
        fill(first)
        third.kill()
        hold(first)
        moves.set_rate(first, 40_000)
        first.kill()
        second.kill()
        tool("check", first.data)
        # The directory that is recovered has never seen the further shards.
        contains(tool("recover", third.data, first.data, second.data), f"recovered {len(KEYS)} keys")
        tool("import", "--incomplete", target.address, third.data)
        check_keys(target)
        check_recovered(third)


@scenario(only_marline=True, counts_writes=True, seconds=240)
def logs_that_end_at_different_steps_get_one_layout(tmp_path):
    """Each shard has one replica. The directory of the node with shard 0 is older than the others, or newer."""
    with Cluster(["--replicas", 1]) as cluster:
        main = cluster.leader_of("0")
        nodes = sorted(cluster.nodes, key=lambda it: it is not main)

        def copy(name):
            for node in nodes:
                node.kill()
            return [shutil.copytree(node.data, tmp_path / f"{name}{node.number}") for node in nodes]

        fill(main)
        hold(main)
        tool("cli", "-h", main.address, "--cluster", "--wait", 60)
        old = copy("old")
        for node in nodes:
            node.launch()
        cluster.wait_until_ready()
        finish(main)
        check_keys(main)
        new = copy("new")
        warning = "end at an earlier step of a move"
        contains(check_restored(tmp_path / "restored", old[0], *new[1:], "--until", moment()), warning)
        tool("restore", new[1], "--incomplete", "--until", moment(), "--data", tmp_path / "part")
        contains(tool("recover", main.data, *old[1:]), warning)
        main.start()
        eventually(main.is_ready, "the recovered node is not ready")
        with Server(data=str(tmp_path / "part")) as part:
            for node in (main, part):
                listed = node.call("KEYS", "*")
                check(0 < len(listed) < len(KEYS), f"{len(listed)} keys")
                equal([it.strip() for it in node.call("MGET", *listed)], listed)
                fill(node)
                check_keys(node)
        main.kill()
        shutil.rmtree(main.data)
        shutil.copytree(old[0], main.data)
        contains(tool("recover", main.data, *new[1:]), warning)
        check_recovered(main)


@scenario(only_marline=True, counts_writes=True, seconds=240)
def an_export_follows_keys_into_added_shards(server):
    with Cluster() as cluster:
        node = cluster.nodes[1]
        fill(node)
        with Tool("export", "--follow", "--verify", node.address, url(server)) as export:
            export.wait_for()
            with counting(node):
                hold(node)
                finish(node)
                move(node, "RESHARD", 20)
            equal(node.call("DEL", *KEYS[:100]), 100)
            export.interrupt()
        compare(server, node)


@scenario(only_marline=True, seconds=240)
def keys_are_copied_listed_and_processed_during_a_move(server, tmp_path):
    with Cluster() as cluster, jobs.Worker(cluster.nodes, "cat", "cat"):
        node, lines = cluster.nodes[1], "".join(f"{number}\n" for number in range(500))
        fill(node)
        hold(node, "SPREAD", "", "FORCE")
        moves.set_rate(node, 3000)
        listed = tool("cli", "-h", node.address, "--scan", "--pattern", "cache:*", "--count", 100)
        equal(sorted(listed.encode().split()), sorted(KEYS))
        tool("export", node.address, tmp_path / "dump.rdb")
        tool("export", node.address, url(server))
        check_keys(server)
        fill(node, 150)
        contains(tool("import", node.address, tmp_path / "dump.rdb", code=1), "Nothing was changed")
        tool("import", "--overwrite", node.address, tmp_path / "dump.rdb")
        check_keys(node)
        run(marline_binary(), "feed", "-h", node.address, "lines", input=lines)
        equal(node.call("XLEN", "lines"), 500)
        job = jobs.start([node], "cat", "--input", "keys:cache:19", "--split", 5)
        moves.advance(node, 60)
        finish(node)
        equal(set(jobs.finish(job)[0].encode().split()), {key for key in KEYS if key.startswith(b"cache:19")})
        keyspace = b"db0:keys=%d,"
        eventually(lambda: keyspace % node.call("DBSIZE") in node.call("INFO", "KEYSPACE"), "INFO has other keys")


@scenario(only_marline=True, counts_writes=True, seconds=240)
def queries_see_each_key_once_during_a_move(tmp_path):
    with sql_cluster(tmp_path, shards=1) as cluster:
        node = cluster.nodes[1]
        fill(node)

        def query(_):
            equal(rows(ask(node, "SELECT count(*), count(DISTINCT key) FROM keys")), [[len(KEYS)] * 2])

        with moves.repeating(query):
            hold(node)
            finish(node)
            move(node, "GATHER", PREFIX)
