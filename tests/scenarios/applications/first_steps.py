"""Runs the sessions and shell commands of the README and of docs/netcat.md, unchanged and in order.

Each scenario has a network of its own, so that the printed ports are free. Nothing is built: `cargo run --release`
starts the binary under test, which is also `target/release/marline`.
"""

import contextlib
import json
import os
import pathlib
import re
import tempfile

from support.harness import check, contains, equal, run, scenario
from support.hosts import private_namespaces
from support.server import ROOT, marline_binary
from support.terminal import Terminal, code_blocks

CARGO = '#!/bin/sh\n[ "$*" = "run --release" ] || exit 2\nexec target/release/marline\n'


@contextlib.contextmanager
def two_terminals():
    """Two shells in a directory that looks like a checkout after its build."""
    with tempfile.TemporaryDirectory() as directory, private_namespaces():
        run("ip", "link", "set", "lo", "up")
        home = pathlib.Path(directory)
        for folder in ("target/release", "bin"):
            (home / folder).mkdir(parents=True)
        (home / "target/release/marline").symlink_to(marline_binary())
        (home / "scripts").symlink_to(ROOT / "scripts")
        (home / "bin/cargo").write_text(CARGO)
        (home / "bin/cargo").chmod(0o755)
        environment = {name: value for name, value in os.environ.items() if not name.startswith("MARLINE_")}
        environment |= {
            "PATH": f"{home}/bin:{os.environ['PATH']}",
            "MARLINE_BIN": str(home / "target/release/marline"),
            "MARLINE_CLUSTER_DIR": str(home / "marline-cluster"),
        }
        try:
            with Terminal(home, environment) as first, Terminal(home, environment) as second:
                yield first, second
        finally:
            run("env", f"MARLINE_CLUSTER_DIR={home}/marline-cluster", ROOT / "scripts/cluster", "stop")


def connect(terminal, client):
    terminal.start(client)
    if client.startswith("telnet"):
        terminal.wait_for("Escape character")


def term(terminal):
    (status,) = terminal.run("target/release/marline cli -p 9000 repl status | grep -w shard=0")
    return int(re.search(r" term=(\d+)", status)[1])


def readme():
    """Its blocks. A further one fails here, until a scenario runs it."""
    install, session, watch, kill, search = code_blocks("README.md")
    return install, session, watch, kill, search


@scenario(only_marline=True, quick=True)
def readme_session_works_in_netcat_and_telnet():
    install, session, *_ = readme()
    start, test = install.commands()
    equal(test.split("#")[0].strip(), "scripts/test", "the command that is not run here")
    clients = re.findall(r"`((?:nc|telnet) [^`]*)`", (ROOT / "README.md").read_text())
    equal(len(clients), 2, "clients that the README names")
    for client in clients:
        with two_terminals() as (first, second):
            first.start(start)
            first.wait_for("ready: ")
            connect(second, client)
            second.converse(session)
            first.interrupt(codes=(0,))


@scenario(only_marline=True)
def readme_replicates_a_write_kills_the_leader_and_searches_a_file():
    *_, watch, kill, search = readme()
    start, tail = watch.commands()
    (page,) = re.findall(r"<(http://.*?)>", (ROOT / "README.md").read_text())
    with two_terminals() as (first, second):
        first.run(start)
        first.start(tail)
        equal(first.line(), "+OK")
        former_term = term(second)
        _, written, (killed,), read, _ = second.follow(kill)
        equal((written, read), (["OK"], ["hello"]))
        check(re.fullmatch(r"\+shard=0 index=\d+ .* SET greeting hello", line := first.line()), line)
        contains(killed, "killed node")
        check(term(second) > former_term, "no leader was killed")
        contains("".join(second.run(f"curl -fsS -H 'Accept: text/html' {page}")), "<title>")
        _, _, (count, key, _, document), _ = second.follow(search)
        equal((count, key, json.loads(document)), ("1", "movie:1", {"id": 1, "title": "The Matrix"}))
        second.run("test ! -e marline-cluster")


@scenario(only_marline=True)
def the_cluster_script_explains_a_long_build_of_an_outdated_binary():
    with two_terminals() as (first, _):
        first.run("unset MARLINE_BIN; export CARGO_TARGET_DIR=$PWD/target")
        first.run("printf '#!/bin/sh\\nexec sleep 600\\n' > bin/cargo")
        first.start("scripts/cluster start 1")
        first.wait_for("building the release binary")
        first.interrupt(codes=(130,))


@scenario(only_marline=True)
def netcat_guide_works_as_printed():
    clients, session, *scripts, start, failover = code_blocks("docs/netcat.md")
    for client in clients.commands():
        with two_terminals() as (first, second):
            first.start("target/release/marline")
            first.wait_for("ready: ")
            connect(second, client)
            second.converse(session)
    with two_terminals() as (first, second):
        for terminal in (first, second):
            terminal.run('export PATH="$PWD/target/release:$PATH"')
        first.start("marline")
        first.wait_for("ready: ")
        for block in scripts:
            second.follow(block)
        first.interrupt(codes=(0,))
        equal(second.follow(start)[-1][-1], "PONG")
        second.follow(failover)
