"""Nodes as operators run them: on hosts with names, with `--bind 0.0.0.0`, TLS and a cluster secret.

tests/conftest.py runs the scenarios of tests/scenarios/cluster within `named_hosts()`. Each node of a `Cluster` then
gets a host of its own. A scenario that starts its nodes with other options uses a `Site`.
"""

import contextlib
import os
import pathlib
import ssl
import subprocess
import tempfile
import unittest.mock

from support.harness import Skip, run
from support.hosts import Network, address, private_namespaces
from support.server import Connection, marline_binary, patience

PASSWORD = "a-password-for-this-test"
PORT = 8001


class Hosts:
    """Machines with the numbers from 1, which share their /etc/hosts and a certificate authority with the test."""

    # The hosts of the running scenario; None if it runs on loopback addresses.
    current = None

    def __init__(self, home, network):
        self.home, self.network, self.names = home, network, {}
        self.authority = str(home / "tls/ca.pem")
        for name, text in (("password", PASSWORD), ("secret", "0123456789abcdef" * 4)):
            (home / name).write_text(text)
            (home / name).chmod(0o600)
        self.write_names()
        run("mount", "--bind", home / "hosts", "/etc/hosts")
        # Without a name server, the look-up of an unknown name fails at once.
        run("mount", "--bind", "/dev/null", "/etc/resolv.conf")

    def write_names(self):
        lines = ["127.0.0.1 localhost", *(f"{address(machine)} {name}" for name, machine in self.names.items())]
        # The file is not emptied first, because nodes read it at any time.
        with open(os.open(self.home / "hosts", os.O_WRONLY | os.O_CREAT, 0o644), "w") as file:
            file.write("\n".join(lines) + "\n")
            file.truncate()

    def name(self, machine, name):
        """Lets a name lead to a machine."""
        self.names[name] = machine
        self.write_names()

    def prefix(self, machine):
        """The command prefix that runs a program on a machine, which is created if necessary."""
        self.network.grow(machine)
        return self.network.places()[machine - 1][1]

    def credentials(self, name):
        """The options with the cluster secret and a certificate for this name."""
        stem = self.home / "tls" / name
        if not os.path.exists(f"{stem}.pem"):
            run(marline_binary(), "tls", "init", stem.parent, "--nodes", name)
        tls = ["--tls-cert", f"{stem}.pem", "--tls-key", f"{stem}-key.pem", "--tls-ca", self.authority]
        return [*tls, "--cluster-secret-file", str(self.home / "secret")]

    def place(self, server, machine):
        """Moves a server that is not running to the host `node-MACHINE`. From then on, Marline's tools use TLS."""
        server.host, server.bind = f"node-{machine}", "0.0.0.0"
        self.name(machine, server.host)
        server.prefix = [*self.prefix(machine), *server.prefix]
        server.host_options = [*self.credentials(server.host), "--insecure", "--http-port", str(server.port + 100)]
        server.authority = os.environ["MARLINE_TLS_CA"] = self.authority
        server.tls = ssl.create_default_context(cafile=self.authority)


@contextlib.contextmanager
def named_hosts():
    """Makes the calling thread the hub of `Hosts.current`. This needs root."""
    environment = unittest.mock.patch.dict(os.environ)
    with tempfile.TemporaryDirectory() as home, environment, private_namespaces(), Network(0) as network:
        Hosts.current = Hosts(pathlib.Path(home), network)
        try:
            yield
        finally:
            Hosts.current = None


def current_hosts():
    """The hosts of a scenario that cannot run on loopback addresses."""
    if not Hosts.current:
        raise Skip("named hosts need root, and are not used with --loopback")
    return Hosts.current


class Site:
    """Nodes with a password, on machines whose names the scenario assigns."""

    def __init__(self, hosts):
        self.hosts, self.home, self.name, self.processes = hosts, hosts.home, hosts.name, {}

    def start(self, machine, name, *options, bind="0.0.0.0"):
        """Starts a node with a certificate for this name."""
        common = f"--bind {bind} --data data-{machine} --password-file password --slow-disk-time 0".split()
        command = [*self.hosts.prefix(machine), marline_binary(), *common, *self.hosts.credentials(name), *options]
        with open(self.home / f"log-{machine}", "ab") as log:
            streams = {"stdin": subprocess.DEVNULL, "stdout": log, "stderr": log}
            self.processes[machine] = subprocess.Popen(command, cwd=self.home, **streams)

    def kill(self, machine):
        process = self.processes.pop(machine)
        process.kill()
        process.wait()

    def log(self, machine):
        return (self.home / f"log-{machine}").read_text()

    def connect(self, machine):
        tls = ssl.create_default_context(cafile=self.home / "tls/ca.pem")
        tls.check_hostname = False
        return Connection(PORT, patience(30), address(machine), tls, [PASSWORD])

    def call(self, machine, *command):
        """The reply; None if there is no connection."""
        with contextlib.suppress(OSError), self.connect(machine) as client:
            return client.call(*command)
        return None

    def tool(self, tool, *arguments, fails=False):
        command = [marline_binary(), tool, "--tls-ca", "tls/ca.pem", "--password-file", "password", *arguments]
        return run("sh", "-c", 'exec "$@" 2>&1', "-", *command, cwd=self.home, timeout=100, fails=fails)


@contextlib.contextmanager
def site():
    it = Site(current_hosts())
    try:
        yield it
    except BaseException:
        print(*(f"machine {machine}:\n{it.log(machine)[-3000:]}" for machine in it.processes), sep="\n")
        raise
    finally:
        for machine in list(it.processes):
            it.kill(machine)
