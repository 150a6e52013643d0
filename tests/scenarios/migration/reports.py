"""The work and the exit code of a tool do not depend on whether its report can be printed."""

import contextlib
import os
import subprocess

from support.cluster import Cluster
from support.deployment import info
from support.harness import check, contains, equal, scenario
from support.server import Server, marline_binary

BREAKAGES = ("pipe", "full", "closed")


def tool(breakage, *args, code=0, descriptors=(1, 2)):
    """Runs a tool whose stdout and stderr are a pipe without a reader, a full device, or closed. Returns stderr."""
    reader, writer = os.pipe()
    os.close(reader)
    target = {"pipe": "&0", "full": "/dev/full", "closed": "&-"}[breakage]
    script = f'exec "$@" {" ".join(f"{it}>{target}" for it in descriptors)} < /dev/null'
    with contextlib.closing(open(writer, "wb")) as pipe:
        command = ["sh", "-c", script, "-", marline_binary(), *map(str, args)]
        done = subprocess.run(command, stdin=pipe, stderr=subprocess.PIPE, text=True, check=False)
    equal(done.returncode, code, f"exit code of {args[0]} with the output {breakage}: {done.stderr}")
    return done.stderr


@scenario(only_marline=True)
def data_are_saved_pruned_and_copied_without_a_report(tmp_path):
    with Server(data="data") as node:
        equal([node.call("SET", "a", 1), node.call("ACL", "SETUSER", "app", "on")], ["OK", "OK"])
        equal(node.call("CONFIG", "SET", "maxmemory", "1gb"), "OK")
        for breakage in BREAKAGES:
            tool(breakage, "backup", "--keep", 1, node.address, tmp_path / "all")
            [backup] = tmp_path.glob("all/marline-*")
            tool(breakage, "backup", "--verify", backup)
            tool(breakage, "restore", backup, "--data", tmp_path / breakage)
            tool(breakage, "check", tmp_path / breakage)
            tool(breakage, "export", tmp_path / breakage, tmp_path / f"{breakage}.rdb")
            tool(breakage, "keys", "add", tmp_path / "keys")
            with Server() as imported, Server() as exported:
                tool(breakage, "import", "--verify", imported.address, backup)
                tool(breakage, "export", "--verify", node.address, f"redis://{exported.address}")
                equal([imported.call("GET", "a"), exported.call("GET", "a")], [b"1", b"1"])
                contains(imported.call("ACL", "USERS"), b"app")
        contains(tool("full", "backup", node.address, tmp_path / "single", descriptors=[1]), "1 key")


@scenario(only_marline=True)
def a_result_that_cannot_be_written_is_a_failure_and_no_backup():
    with Server(data="data") as node:
        node.call("SET", "a", 1)
        for breakage in BREAKAGES:
            for name in ("backup", "export"):
                contains(tool(breakage, name, node.address, "-", code=1, descriptors=[1]), "stdout")
        for arguments in (["history", node.data], ["cli", "-p", node.port, "get", "a"]):
            contains(tool("full", *arguments, code=1, descriptors=[1]), "cannot write to stdout")
        check("marline_backup_age_seconds" not in info(node), "the health counts a backup")


@scenario(only_marline=True)
def a_cluster_is_changed_without_a_report(tmp_path):
    keyrings = [tmp_path / f"{number}.keys" for number in range(3)]
    with Cluster(keyrings=keyrings) as cluster:
        first, second, third = cluster.nodes
        equal(first.call("SET", "a", 1), "OK")
        tool("full", "keys", "rotate", first.address)
        equal([it.read_text().splitlines()[-1][0] for it in keyrings], ["2"] * 3)
        tool("pipe", "spread", first.address, "a")
        tool("full", "gather", first.address, "a")
        tool("pipe", "leave", third.address)
        cluster.nodes.remove(third)
        third.__exit__(None, None, None)
        for node in (first, second):
            node.kill()
        tool("full", "recover", first.data, "--encryption-keys", keyrings[0])
        first.start()
        equal(first.call("GET", "a"), b"1")
        first.kill()
