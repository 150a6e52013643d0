"""The commands that create a secured cluster: those of docs/security.md, and scripts/cluster start --secure."""

import os
import re
import signal
import subprocess

from support.harness import check, contains, equal, scenario
from support.server import LOCAL_CLUSTER_OFFSETS, ROOT, eventually, free_port, marline_binary

# On one machine, the nodes have addresses of their own in place of names.
HOSTS = {f"node-{number}": f"127.0.77.{number}" for number in (1, 2, 3)}
SCP = """#!/usr/bin/env bash
# scp FILE... HOST: copies to the directory that stands for the host.
host="${@: -1}"
mkdir -p "machines/${host%:}" && cp "${@:1:$#-1}" "machines/${host%:}"
"""


def documented_commands(port):
    """The blocks of commands, for these hosts and this port."""
    page = (ROOT / "docs/security.md").read_text()
    section = re.search(r"^## Three machines\n(.*?)^## ", page, re.DOTALL | re.MULTILINE)[1]
    for name, host in HOSTS.items():
        section = section.replace(name, host)
    return re.findall(r"```sh\n(.*?)```", section.replace("8001", str(port)), re.DOTALL)


def write_program(path, text):
    path.parent.mkdir(exist_ok=True)
    path.write_text(text)
    path.chmod(0o755)


@scenario(only_marline=True)
def documented_commands_secure_three_machines(tmp_path):
    """At most eight commands. The doctor finds nothing, and no client or node gets in without a secret."""
    port = free_port()
    create, start, use = documented_commands(port)
    lines = (create + start.replace("\\\n", "") + use).splitlines()
    check(len(lines) <= 8, f"{len(lines)} commands")
    programs = tmp_path / "programs"
    write_program(programs / "marline", f'#!/bin/sh\nexec {marline_binary()} "$@"\n')
    write_program(programs / "scp", SCP)
    write_program(programs / "hostname", '#!/bin/sh\nbasename "$PWD"\n')
    environment = {**os.environ, "PATH": f"{programs}:{os.environ['PATH']}", "MARLINE_PORT": str(port)}

    def run(text, **options):
        done = subprocess.run(["bash", "-ec", text], cwd=tmp_path, env=environment, timeout=30, text=True,
                              stdout=subprocess.PIPE, stderr=subprocess.STDOUT, **options)
        return done.returncode, done.stdout
    equal(run(create)[0], 0, "exit code of the first commands")
    nodes = []
    try:
        for host in HOSTS.values():
            with open(tmp_path / f"log-{host}", "wb") as log:
                nodes.append(subprocess.Popen(["bash", "-c", f"exec {start.replace('0.0.0.0', host)}"], env=environment, stdout=log,
                                              stderr=log, cwd=tmp_path / "machines" / host, stdin=subprocess.DEVNULL))
        doctor, cli = use.splitlines()
        eventually(lambda: run(cli) == (0, "OK\n"), "the cluster does not start", 20, interval=0.2)
        # Until all nodes are connected, it reports some as unreachable.
        eventually(lambda: run(doctor)[0] == 0, f"the doctor finds: {run(doctor)[1]}", 20, interval=0.2)
        contains(run(doctor)[1], "0 dangers, 0 warnings")
        contains(run(cli.replace("--user admin --password-file keys/password", ""))[1], "NOAUTH")
        contains(run(cli.replace("--tls-ca keys/ca.pem", ""))[1], "TLS")
    finally:
        for node in nodes:
            node.send_signal(signal.SIGKILL)
            node.wait()


@scenario(only_marline=True)
def scripts_cluster_starts_a_secured_cluster(tmp_path):
    """Its other commands work as well."""
    port = free_port(LOCAL_CLUSTER_OFFSETS)
    environment = {**os.environ, "MARLINE_CLUSTER_PORT": str(port), "MARLINE_CLUSTER_DIR": str(tmp_path / "cluster"),
                   "MARLINE_BIN": marline_binary()}

    def attempt(*words):
        return subprocess.run([ROOT / "scripts/cluster", *words], env=environment, timeout=60, text=True, stdout=subprocess.PIPE,
                              stderr=subprocess.STDOUT)

    def cluster(*words):
        done = attempt(*words)
        equal(done.returncode, 0, f"scripts/cluster {' '.join(words)}: {done.stdout}")
        return done.stdout
    try:
        line = cluster("start", "3", "--secure").partition("connect with: ")[2].strip()
        for command, reply in (("set k v", "OK\n"), ("get k", "v")):
            equal(subprocess.run(f"{line} {command}", shell=True, capture_output=True, text=True).stdout, reply)
        cluster("kill", "1")
        cluster("restart", "1")

        # A shard has no leader for a moment while its leadership returns to the restarted node.
        def is_healthy():
            status = attempt("status")
            return status.returncode == 0 and "every shard has a leader" in status.stdout
        eventually(is_healthy, "a shard has no leader")
        cluster("stop")
        # As in a cluster of an earlier release.
        (tmp_path / "cluster/secret").unlink()
        cluster("start")
        check((tmp_path / "cluster/secret").exists(), "the cluster has no secret")
    finally:
        cluster("stop", "--wipe")
