"""JSON and search beside the nodes, balancers and tools of 0.7.0, the last release without them.

MARLINE_OLD_BIN names another binary of that release.
"""

import os
import subprocess

import pytest

from faults.upgrade import release
from faults.upgrade.formats import NEWER, check_newer, format_of, log_format, restart
from support import http, moves
from support.balancer import Balancer
from support.cluster import Cluster, Node
from support.copying import tool
from support.deployment import Error, expect, script, transaction
from support.server import Server, StartError, eventually, marline_binary

OLD_BINARY = os.path.abspath(os.environ.get("MARLINE_OLD_BIN") or release.binary("46a1e976"))
REFUSED = Error("upgrade all nodes first")
SET, CREATE = "JSON.SET k $ [1]", "FT.CREATE i SCHEMA t TAG"
USER = "ACL SETUSER app on nopass ~* +@json -json.del +@search -ft.dropindex -json.debug|memory"


@pytest.fixture(scope="module")
def payload():
    with Server() as node:
        expect(node, (SET, "OK"))
        return node.call("DUMP", "k")


def test_unused_features_leave_the_files_readable(tmp_path):
    with Server(data="data") as node:
        expect(node, ("SET k v", "OK"), (USER, "OK"), (SET, Error("WRONGTYPE")), ("JSON.DEL x", 0), ("FT._LIST", []))
        expect(node, ("FT.CREATE i SCHEMA t x", Error()), ("JSON.SET x $ [", Error()), ("SAVE", "OK"), ("INCR n", 1))
        tool("backup", node.address, tmp_path / "backup")
        tool("restore", tmp_path / "backup", "--data", tmp_path / "restored")
        subprocess.run([OLD_BINARY, "backup", "--verify", tmp_path / "backup"], check=True)
        for directory in (node.data, tmp_path / "restored"):
            node.data = directory
            restart(node, OLD_BINARY)
            expect(node, ("MGET k n", [b"v", b"1"]), ("AUTH app any", "OK"))


@pytest.mark.parametrize("use", ["set", "create", "restore"])
def test_every_file_is_newer_after_the_first_use(use, payload, tmp_path):
    command = {"set": SET, "create": CREATE, "restore": ("RESTORE", "k", 0, payload)}[use]
    with Server(options=["--keep-history", "1h"], data="data") as node:
        # Only the log has it.
        assert transaction(node.connect(), command, "FLUSHALL") == ["OK", "OK"]
        with pytest.raises(StartError, match=NEWER):
            restart(node, OLD_BINARY)
        restart(node, marline_binary())
        expect(node, (command, "OK"), ("SAVE", "OK"))
        tool("backup", node.address, tmp_path / "backup")
        check_newer(OLD_BINARY, "backup", "--verify", tmp_path / "backup")
        expect(node, ("FLUSHALL", "OK"))
        check_newer(OLD_BINARY, "unflush", node.address)
        flushed = tool("unflush", "--list", node.address).split()[-2]
        tool("restore", node.data, "--until", flushed, "--data", tmp_path / "earlier")
        tool("restore", tmp_path / "backup", "--data", tmp_path / "restored")
        for directory in (node.data, tmp_path / "earlier", tmp_path / "restored"):
            assert {format_of(it) for it in directory.glob("snapshot-*")} == {8}
        node.data = tmp_path / "restored"
        restart(node, marline_binary())
        tool("backup", node.address, tmp_path / "second")
        assert (log_format(node), format_of(tmp_path / "second")) == (8, 8)


def check_refusals(old, new, payload):
    restore = ("RESTORE", "k", 0, payload)
    for command in (SET.split(), CREATE.split(), ("JSON.MSET", "a", "$", 1, "b", "$", 1), ("FT._LIST",), restore):
        expect(new, (command, REFUSED))
        assert transaction(new.connect(), command) == Error("EXECABORT")
        for node in (old, new):
            expect(node, (script("return redis.call(unpack(ARGV))", *command), Error()))
    # The old node forwards these.
    for key in "abcdefgh":
        expect(old, (("RESTORE", key, 0, payload), Error()))
    assert transaction(old.connect(), restore) == [Error()]
    assert b"upgrade all nodes" in http.Client(new).send("PUT", "/v1/kv/hash?type=json", b"1")[1]
    assert http.Client(new).send("GET", "/v1/kv/hash")[:2] == http.Client(old).send("GET", "/v1/kv/hash")[:2]
    with Server() as source:
        expect(source, (SET, "OK"), (f"MIGRATE {new.host} {new.port} k 0 30000", REFUSED), ("EXISTS k", 1))
    expect(new, ("KEYS *", [b"hash"]))


@pytest.mark.parametrize("shards", [1, 4])
def test_a_cluster_refuses_them_until_its_last_node_is_upgraded(shards, payload):
    cluster = Cluster(shards=shards)
    new, _, old = cluster.nodes
    old.binary = OLD_BINARY
    with cluster:
        expect(new, ("HSET hash t a", 1), (USER, "OK"))
        if shards == 1 and cluster.leader_of("0") is old:
            expect(old, (f"FAILOVER TO {new.host} {new.port}", "OK"))
        eventually(lambda: any(cluster.leader_of(str(it)) is not old for it in range(shards)), "no new leader")
        check_refusals(old, new, payload)
        restart(old, marline_binary())
        eventually(lambda: all(it.call("JSON.GET", "a") is None for it in cluster.nodes), "still refused", 60)
        assert max(map(log_format, cluster.nodes)) < 8
        # It misses the first use, and returns with the earlier release.
        old.kill()
        eventually(lambda: new.call("JSON.MSET", "a", "$", 1, "d", "$", 2) == "OK", "no write", 60)
        assert list(map(log_format, cluster.nodes[:2])) == [8, 8]
        joining = Node(4, ("--join", new.address))
        try:
            for node in (old, joining):
                node.binary = OLD_BINARY
                node.launch()
                eventually(lambda it=node: "upgraded to version 30" in it.process_log(), "it is not refused", 60)
        finally:
            joining.close()
        assert log_format(old) < 8
        restart(old, marline_binary())
        cluster.wait_until_equal()
        assert log_format(old) == 8
        expect(old.connect(), ("AUTH app any", "OK"), ("JSON.GET d", b"2"), ("JSON.DEL d", Error("NOPERM")))


def test_a_received_snapshot_and_a_recovered_directory_are_newer():
    with Cluster(places=[("127.0.0.1", ())] * 2) as cluster:
        expect(cluster.nodes[0], (SET, "OK"))
        node = moves.join(cluster)
        eventually(node.key_count, "no snapshot", 60)
        assert {format_of(it) for it in node.data.glob("snapshot-0000-" + "?" * 16)} == {8}
        for each in cluster.nodes:
            each.kill()
        tool("recover", cluster.nodes[0].data)
        assert log_format(cluster.nodes[0]) == 8


def test_a_node_refuses_them_from_an_earlier_balancer():
    refused = Error("upgrade the balancer first")
    with Server() as node:
        balancer = Balancer([node])
        balancer.command[0] = OLD_BINARY
        with balancer, balancer.connect() as client:
            expect(client, ("REPL COMMANDS 21", Error()), (SET, refused), (CREATE, refused), ("JSON.GET k", refused))
            assert transaction(client, "INCR n", SET) == Error("EXECABORT")
            # A script has a number.
            expect(client, ("INCR n", 1), (script("return redis.call(unpack(ARGV))", *SET.split()), "OK"))
        with Balancer([node]) as balancer:
            expect(balancer.connect(), (SET, "OK"), (CREATE, "OK"))
    with Server(OLD_BINARY) as node, Balancer([node]) as balancer:
        expect(balancer.connect(), ("INCR n", 1), (SET, Error()))
