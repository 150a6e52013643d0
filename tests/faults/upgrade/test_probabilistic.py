"""Filters and sketches beside the nodes, balancers and tools of 0.8.0, the last release without them.

MARLINE_OLD_BIN names another binary of that release.
"""

import os
import subprocess

import pytest

from faults.upgrade import release
from faults.upgrade.formats import NEWER, check_newer, format_of, log_format, restart
from support import moves
from support.balancer import Balancer
from support.cluster import Cluster
from support.copying import tool
from support.deployment import Error, expect, pipeline, script, transaction
from support.server import Server, StartError, eventually, marline_binary

OLD_BINARY = os.path.abspath(os.environ.get("MARLINE_OLD_BIN") or release.binary("2693065e"))
CREATE = ["BF.RESERVE k 0.1 9", "CF.RESERVE k 9", "CMS.INITBYDIM k 9 2", "TOPK.RESERVE k 2", "TDIGEST.CREATE k"]
USER = "ACL SETUSER app on nopass ~* +@bloom -bf.add +cf.exists"


@pytest.fixture(scope="module")
def restores():
    with Server() as node, node.connect() as client:
        return [("RESTORE", "k", 0, pipeline(client, it, "DUMP k", "DEL k")[1]) for it in CREATE]


def test_documents_and_failed_writes_leave_the_files_readable(tmp_path):
    with Server(data="data") as node:
        expect(node, ("JSON.SET k $ 1", "OK"), ("FT.CREATE i SCHEMA t TAG", "OK"), (USER, "OK"), ("BF.EXISTS x a", 0))
        expect(node, *((it, Error()) for it in CREATE), ("CF.DEL x a", Error()), ("SAVE", "OK"), ("INCR n", 1))
        tool("backup", node.address, tmp_path / "backup")
        subprocess.run([OLD_BINARY, "backup", "--verify", tmp_path / "backup"], check=True)
        restart(node, OLD_BINARY)
        expect(node, ("JSON.GET k", b"1"), ("GET n", b"1"), ("AUTH app any", "OK"))


@pytest.mark.parametrize("use", range(len(CREATE) + 1))
def test_every_file_is_newer_after_the_first_use(use, restores, tmp_path):
    command = [*CREATE, *restores][use]
    with Server(data="data") as node:
        # Only the log has it.
        assert transaction(node.connect(), command, "JSON.SET j $ 1", "FLUSHALL") == ["OK"] * 3
        with pytest.raises(StartError, match=NEWER):
            restart(node, OLD_BINARY)
        restart(node, marline_binary())
        expect(node, (command, "OK"), ("SAVE", "OK"))
        tool("backup", node.address, tmp_path / "backup")
        check_newer(OLD_BINARY, "backup", "--verify", tmp_path / "backup")
        tool("restore", tmp_path / "backup", "--data", tmp_path / "restored")
        for directory in (node.data, tmp_path / "restored"):
            assert {format_of(it) for it in directory.glob("snapshot-*")} == {9}
        node.data = tmp_path / "restored"
        restart(node, marline_binary())
        assert log_format(node) == 9


@pytest.mark.parametrize("shards", [1, 4])
def test_a_cluster_refuses_them_until_its_last_node_is_upgraded(shards, restores):
    cluster = Cluster(shards=shards)
    new, _, old = cluster.nodes
    old.binary = OLD_BINARY
    with cluster:
        eventually(lambda: new.call("JSON.SET", "j", "$", 1) == "OK", "documents are refused")
        if shards == 1 and cluster.leader_of("0") is old:
            expect(old, (f"FAILOVER TO {new.host} {new.port}", "OK"))
        eventually(lambda: any(cluster.leader_of(str(it)) is not old for it in range(shards)), "no new leader")
        for command in (*map(str.split, CREATE), *restores):
            expect(new, (command, Error("upgrade all nodes first")))
            assert transaction(new.connect(), command) == Error("EXECABORT")
            # The old node forwards scripts and RESTORE.
            for key in "abcd":
                words = (command[0], key, *command[2:])
                expect(old, (words, Error()), (("EVAL", "return redis.call(unpack(ARGV))", 1, key, *words), Error()))
            expect(new, (script("return redis.call(unpack(ARGV))", *command), Error()))
        expect(new, ("KEYS *", [b"j"]), (USER, "OK"))
        restart(old, marline_binary())
        eventually(lambda: all(it.call("BF.CARD", "a") == 0 for it in cluster.nodes), "still refused", 60)
        assert max(map(log_format, cluster.nodes)) == 8
        # It misses the first use, and returns with the earlier release.
        old.kill()
        eventually(lambda: transaction(new.connect(), "BF.ADD a x", "CF.ADD d x") in ([0, 1], [1, 1]), "no write", 60)
        assert list(map(log_format, cluster.nodes[:2])) == [9, 9]
        old.binary = OLD_BINARY
        old.launch()
        eventually(lambda: "upgraded to version 30" in old.process_log(), "it is not refused", 60)
        restart(old, marline_binary())
        cluster.wait_until_equal()
        assert log_format(old) == 9
        expect(old.connect(), ("AUTH app any", "OK"), ("CF.EXISTS d x", 1), ("BF.ADD a y", Error("NOPERM")))


def test_a_received_snapshot_is_newer():
    with Cluster(places=[("127.0.0.1", ())] * 2) as cluster:
        expect(cluster.nodes[0], (CREATE[0], "OK"))
        node = moves.join(cluster)
        eventually(node.key_count, "no snapshot", 60)
        assert {format_of(it) for it in node.data.glob("snapshot-0000-" + "?" * 16)} == {9}


def test_a_node_refuses_them_from_an_earlier_balancer():
    with Server() as node:
        balancer = Balancer([node])
        balancer.command[0] = OLD_BINARY
        with balancer, balancer.connect() as client:
            expect(client, ("JSON.SET j $ 1", "OK"), *((it, Error("upgrade the balancer first")) for it in CREATE))
        with Balancer([node]) as balancer:
            expect(balancer.connect(), (CREATE[0], "OK"))
