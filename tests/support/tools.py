"""Runs Marline's binary as a tool, and makes the files that it reads."""

import subprocess

from support.harness import check, run
from support.server import ROOT, marline_binary

GOLDEN = ROOT / "tests/golden"


def run_binary(server, command):
    """Runs the server's binary once more, which must fail; returns (exit code, output)."""
    done = subprocess.run(
        command,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        timeout=20,
        cwd=server.home,
        stdin=subprocess.DEVNULL,
        text=True,
    )
    check(done.returncode != 0, f"{' '.join(command)}: exit code 0")
    return done.returncode, done.stdout


def secret_file(server, name, text):
    """A file in the server's directory that only its owner can read."""
    path = server.home / name
    path.write_text(text)
    path.chmod(0o600)
    return str(path)


def run_import(server, dump, *options, **more):
    return run(marline_binary(), "import", "-p", server.port, *options, dump, **more)
