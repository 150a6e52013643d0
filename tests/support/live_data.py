"""`marline feed`, stream workers, and the programs that they read from."""

import contextlib
import os
import pathlib
import shutil
import signal
import subprocess
import tempfile
import time

from support.harness import Skip, equal
from support.server import eventually, marline_binary, patience


class Tool:
    """`marline` with these arguments, connected to the nodes. Its messages are printed if the block fails."""

    def __init__(self, nodes, *args, **options):
        nodes = nodes if isinstance(nodes, list) else [nodes]
        hosts = ",".join(node.address for node in nodes)
        self.log = nodes[0].home / f"{args[0]}.{time.monotonic_ns()}.log"
        with open(self.log, "wb") as log:
            self.process = subprocess.Popen(
                [marline_binary(), args[0], "-h", hosts, *map(str, args[1:])],
                stderr=log,
                start_new_session=True,
                **{"stdin": subprocess.DEVNULL, "stdout": subprocess.DEVNULL, **options},
            )

    @property
    def messages(self):
        return self.log.read_text(errors="replace")

    def kill(self):
        self.process.kill()
        self.process.wait()

    def stop(self):
        """SIGTERM; the tool has to succeed."""
        self.process.send_signal(signal.SIGTERM)
        equal(self.process.wait(patience(20)), 0, "exit code")

    def __enter__(self):
        return self

    def __exit__(self, kind, *_):
        self.kill()
        if kind:
            print(f"the log of {self.process.args} ends:\n{self.messages[-3000:]}", flush=True)


def entries(server, stream):
    """The entries of a stream, without their ids."""
    reply = server.call("XRANGE", stream, "-", "+")
    return [dict(zip(fields[::2], fields[1::2], strict=True)) for _, fields in reply]


def lines(server, stream):
    return [entry[b"line"] for entry in entries(server, stream)]


def shell(server, line, **environment):
    """Starts a line of the documentation in the directory of the server. Its programs use the server."""
    path = f"{os.path.dirname(marline_binary())}:{os.environ['PATH']}"
    environment = {**os.environ, "PATH": path, "MARLINE_PORT": str(server.port), **environment}
    return running_processes("bash", "-c", line, cwd=server.home, env=environment, stderr=subprocess.DEVNULL)


@contextlib.contextmanager
def running_processes(*command, **options):
    """Runs a command, and kills it and the processes that it has started at the end of the block."""
    process = subprocess.Popen(command, stdin=subprocess.DEVNULL, start_new_session=True, **options)
    try:
        yield process
    finally:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()


@contextlib.contextmanager
def postgresql(directory=None, settings=(), port=None):
    """Runs a PostgreSQL server with an empty database, with `port` on loopback. Yields the environment of clients."""
    programs = [directory] if directory else sorted(pathlib.Path("/usr/lib/postgresql").glob("*/bin"))
    if not programs:
        raise Skip("PostgreSQL is not installed")
    # PostgreSQL does not run as root.
    user = ["setpriv", "--reuid", "postgres", "--regid", "postgres", "--clear-groups"] if os.geteuid() == 0 else []
    with tempfile.TemporaryDirectory(prefix="marline-pg-") as home:
        if user:
            shutil.chown(home, "postgres")
        data = f"{home}/data"
        subprocess.run(
            [*user, programs[-1] / "initdb", "--no-sync", "--auth", "trust", "--username", "test", data],
            check=True,
            stdout=subprocess.DEVNULL,
            cwd=home,
        )
        server = [
            *user,
            programs[-1] / "postgres",
            "-D",
            data,
            "-k",
            home,
            "-c",
            "listen_addresses=",
            "-c",
            "fsync=off",
            *(f"--{it}" for it in settings),
        ]
        environment = {"PGHOST": home, "PGUSER": "test", "PGDATABASE": "postgres"}
        if port:
            server += ["--listen_addresses=127.0.0.1", f"--port={port}"]
            environment["PGPORT"] = str(port)
        with running_processes(*server, cwd=home, stderr=subprocess.DEVNULL):

            def answers():
                return (
                    subprocess.run([programs[-1] / "pg_isready", "-q"], env={**os.environ, **environment}).returncode
                    == 0
                )

            eventually(answers, "PostgreSQL does not answer", 30)
            yield environment
