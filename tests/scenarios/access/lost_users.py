"""A node that has lost the file with its users does not start without them."""

import contextlib
import os
import shutil

from support.cluster import Cluster
from support.copying import tool
from support.deployment import Error, expect
from support.harness import check, contains, equal, run, scenario
from support.resp import ErrorReply
from support.server import ROOT, Connection, Server, eventually
from support.tools import run_binary

MISSING = "missing, although the identity shows that it has existed"


def failed_start(node):
    """What a node logs that exits without a change of its directory."""
    before = sorted(it.name for it in node.data.iterdir())
    code, log = run_binary(node, node.command())
    equal([code, sorted(it.name for it in node.data.iterdir())], [74, before])
    return log


def read(node):
    """GET with the password, or None if the node does not accept that yet."""
    with contextlib.suppress(OSError), Connection(node.port, 60, login=["password"]) as client:
        return client.call("GET", "k")
    return None


@scenario(only_marline=True, quick=True)
def a_missing_or_empty_catalog_fails_the_start_until_it_is_dropped():
    with Server(data="data") as node:
        expect(node, ("SET k v", "OK"), ("CONFIG SET requirepass password", "OK"))
        node.kill()
        catalog = node.data / "catalog"
        saved = catalog.read_bytes()
        catalog.write_bytes(b"")
        contains(failed_start(node), "marline recover --drop-catalog")
        catalog.unlink()
        contains(failed_start(node), MISSING)
        contains(run(node.binary, "check", node.data, fails=True), MISSING)
        catalog.write_bytes(saved)
        node.launch()
        eventually(lambda: read(node) == b"v", "the node does not start with its catalog")
        equal(node.call("GET", "k"), Error("NOAUTH"))
        node.kill()
        catalog.unlink()
        contains(run(node.binary, "recover", "--drop-catalog", node.data), "dropped the catalog")
        node.start()
        equal(node.call("GET", "k"), b"v")


@scenario(only_marline=True, quick=True)
def a_restored_directory_requires_its_catalog():
    with Server(data="data") as node:
        expect(node, ("BACKUP one", "OK"))
        node.terminate()
        restored = node.home / "restored"
        backup = node.data / "backups/one"
        run(node.binary, "restore", backup, "--data", restored)
        node.data = restored
        (restored / "catalog").unlink()
        contains(failed_start(node), MISSING)
        refused = tool("restore", backup, "--data", restored, "--force", code=1)
        contains(refused, "restore into an empty directory")
        check("--force" not in refused, refused)
        contains(failed_start(node), MISSING)


@scenario(only_marline=True, seconds=60)
def a_directory_of_an_earlier_release_requires_its_users_from_its_first_start_on():
    for release, name in (("1480b58", "users"), ("604173a", "catalog")):
        node = Server(data="data")
        try:
            golden = ROOT / "tests/golden/releases" / release
            shutil.copytree(golden / "single", node.data)
            # The repository has the files without the zeros at their ends.
            for path, size in map(str.split, (golden / "sizes.txt").read_text().splitlines()):
                if path.startswith("single/wal-"):
                    os.truncate(node.data / path.removeprefix("single/"), int(size))
            node.start()
            equal(node.terminate(), 0)
            (node.data / name).unlink()
            contains(failed_start(node), f"{name} at byte 0: {MISSING}")
        finally:
            node.close()


@scenario(only_marline=True, seconds=120)
def a_member_without_its_map_serves_no_client_without_the_password():
    places = (("127.0.0.1", ()),) * 4
    with Cluster(places=places, shards=4) as cluster:
        with_meta = next(it for it in cluster.nodes if "meta" in it.shards())
        without_meta = next(it for it in cluster.nodes if "meta" not in it.shards())
        expect(with_meta, ("SET k v", "OK"), ("CONFIG SET requirepass password", "OK"))
        for node in (with_meta, without_meta):
            node.terminate()
            (node.data / "map").unlink()
            node.options = []
            contains(
                run_binary(node, [node.binary, "recover", "--drop-catalog", str(node.data)])[1], "member of a cluster"
            )
            if node is without_meta:
                contains(run_binary(node, node.command())[1], "its file map is missing")
                node.options = ["--join", with_meta.address]
            node.launch()

            def has_returned(node=node):
                with contextlib.suppress(OSError):
                    reply = node.call("CONFIG", "GET", "port")
                    check(isinstance(reply, ErrorReply), f"a client without a password gets {reply}")
                return read(node) == b"v"

            eventually(has_returned, f"{node} does not return", 30, interval=0.001)


@scenario(only_marline=True, seconds=60)
def the_keys_of_a_member_without_its_map_can_be_imported():
    with Cluster() as cluster, Server() as target:
        node = cluster.leader_of("0")
        expect(node, ("SET k v", "OK"), ("CONFIG SET timeout 600", "OK"))
        for member in cluster.nodes:
            member.terminate()
        (node.data / "map").unlink()
        contains(tool("import", target.address, node.data, code=1), "--incomplete")
        contains(tool("import", "--incomplete", target.address, node.data), "has lost its file map")
        expect(target, ("GET k", b"v"), ("CONFIG GET timeout", [b"timeout", b"0"]))
