"""Files get the format of a module type at its first use, so that a release without it reports a newer version."""

import pytest

from support import moves
from support.cluster import Cluster
from support.copying import tool
from support.deployment import expect, transaction
from support.server import Server, eventually

USES = {
    "JSON.SET k $ [1]": 8,
    "FT.CREATE i SCHEMA t TAG": 8,
    "BF.RESERVE k 0.1 9": 9,
    "CF.RESERVE k 9": 9,
    "CMS.INITBYDIM k 9 2": 9,
    "TOPK.RESERVE k 2": 9,
    "TDIGEST.CREATE k": 9,
}


def format_of(path):
    with open(path, "rb") as file:
        return file.read(12)[10]


def log_format(node):
    return format_of(max(node.data.glob("wal-" + "?" * 16)))


def as_restore(command):
    with Server() as node:
        expect(node, (command, "OK"))
        return ("RESTORE", "k", 0, node.call("DUMP", "k"))


@pytest.mark.parametrize(
    ("command", "is_restored"),
    [*((it, False) for it in USES), ("JSON.SET k $ [1]", True), ("BF.RESERVE k 0.1 9", True)],
)
def test_every_file_has_the_format_after_the_first_use(command, is_restored, tmp_path):
    expected = USES[command]
    command = as_restore(command) if is_restored else command
    with Server(options=["--keep-history", "1h"], data="data") as node:
        expect(node, ("SET other v", "OK"))
        assert log_format(node) == 3
        # Only the log has it.
        assert transaction(node.connect(), command, "FLUSHALL") == ["OK", "OK"]
        assert log_format(node) == expected
        expect(node, (command, "OK"), ("SAVE", "OK"))
        tool("backup", node.address, tmp_path / "backup")
        expect(node, ("FLUSHALL", "OK"))
        flushed = tool("unflush", "--list", node.address).split()[-2]
        tool("restore", node.data, "--until", flushed, "--data", tmp_path / "earlier")
        tool("restore", tmp_path / "backup", "--data", tmp_path / "restored")
        for directory in (node.data, tmp_path / "earlier", tmp_path / "restored"):
            assert {format_of(it) for it in directory.glob("snapshot-*")} == {expected}
        node.kill()
        node.data = tmp_path / "restored"
        node.start()
        tool("backup", node.address, tmp_path / "second")
        assert {log_format(node), format_of(tmp_path / "backup"), format_of(tmp_path / "second")} == {expected}


@pytest.mark.parametrize("command", ["JSON.SET k $ [1]", "BF.RESERVE k 0.1 9"])
def test_a_received_snapshot_and_a_recovered_directory_have_the_format(command):
    with Cluster(places=[("127.0.0.1", ())] * 2) as cluster:
        expect(cluster.nodes[0], (command, "OK"))
        node = moves.join(cluster)
        eventually(node.key_count, "no snapshot", 60)
        assert {format_of(it) for it in node.data.glob("snapshot-0000-" + "?" * 16)} == {USES[command]}
        for each in cluster.nodes:
            each.kill()
        tool("recover", cluster.nodes[0].data)
        assert log_format(cluster.nodes[0]) == USES[command]


def test_a_connection_of_a_balancer_gets_only_the_commands_that_it_has_announced():
    with Server() as node:
        for version, is_known in [(24, False), (25, True)]:
            with node.connect() as client:
                client.call("REPL", "COMMANDS", version)
                client.call("REPL", "GUARD", f"{version}:1")
                reply = client.call("JSON.SET", "k", "$", "[1]")
                assert reply == "OK" if is_known else "upgrade the balancer first" in str(reply)
