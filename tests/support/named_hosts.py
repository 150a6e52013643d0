"""Nodes as operators run them: on hosts with names, with `--bind 0.0.0.0`, TLS, a password and a cluster secret."""

import contextlib
import pathlib
import shlex
import ssl
import subprocess
import tempfile

from support.harness import run
from support.hosts import Network, address
from support.server import Connection, marline_binary, patience

PASSWORD = "a-password-for-this-test"
PORT = 8001


class Site:
    """Machines with the numbers from 1, which share a name server. It must run in the hub of `support.hosts`."""

    def __init__(self, home, network):
        self.home, self.places, self.names, self.processes = home, network.places(), {}, {}
        for name, text in (("password", PASSWORD), ("secret", "0123456789abcdef" * 4)):
            (home / name).write_text(text)
            (home / name).chmod(0o600)

    def name(self, machine, name):
        """Lets a name lead to a machine."""
        self.names[name] = machine
        (self.home / "hosts").write_text("".join(f"{address(at)} {it}\n" for it, at in self.names.items()))

    def with_names(self, *command):
        script = f"mount --bind {self.home}/hosts /etc/hosts && exec {shlex.join(map(str, command))} 2>&1"
        return ["unshare", "--mount", "sh", "-c", script]

    def start(self, machine, name, *options, bind="0.0.0.0"):
        """Starts a node with a certificate for this name."""
        tls = self.home / "tls"
        if not (tls / f"{name}.pem").exists():
            run(marline_binary(), "tls", "init", tls, "--nodes", name)
        files = f"--tls-cert tls/{name}.pem --tls-key tls/{name}-key.pem --tls-ca tls/ca.pem --password-file password"
        common = f"--bind {bind} --data data-{machine} --cluster-secret-file secret --slow-disk-time 0 {files}"
        command = [*self.places[machine - 1][1], *self.with_names(marline_binary(), *common.split(), *options)]
        with open(self.home / f"log-{machine}", "ab") as log:
            self.processes[machine] = subprocess.Popen(command, cwd=self.home, stdin=subprocess.DEVNULL, stdout=log)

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
        return run(*self.with_names(*command), cwd=self.home, timeout=100, fails=fails)


@contextlib.contextmanager
def site(machines):
    with tempfile.TemporaryDirectory() as home, Network(machines) as network:
        it = Site(pathlib.Path(home), network)
        try:
            yield it
        except BaseException:
            print(*(f"machine {machine}:\n{it.log(machine)[-3000:]}" for machine in it.processes), sep="\n")
            raise
        finally:
            for machine in list(it.processes):
                it.kill(machine)
