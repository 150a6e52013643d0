"""Network partitions between real nodes, made with Linux network namespaces.

    node 1 ──┐
    node 2 ──┼── hub: runs the test, forwards packets between the nodes
    node 3 ──┘

Each node runs in a namespace with one link to the hub. A partition is a routing rule of the hub that drops the packets
from one node to another. The hub itself always reaches every node. This needs root, and no firewall. Namespaces have no
names, so they disappear with the processes in them.
"""

import contextlib
import ctypes
import os
import pathlib
import subprocess
import sys

from support.harness import Skip
from support.server import eventually

# Set in the process that runs in the hub's namespace.
HUB = "MARLINE_TEST_HUB"
CLONE_FS, CLONE_NEWNS, CLONE_NEWNET = 0x200, 0x2_0000, 0x4000_0000


def address(number):
    return f"10.77.{number}.1"


def run(*command):
    done = subprocess.run(command, capture_output=True, text=True)
    if done.returncode != 0:
        raise Skip(f"{' '.join(command)}: {(done.stdout + done.stderr).strip()}")


def run_in_hub(scenario, seed, shards):
    """Runs a scenario in a process with a network namespace of its own; returns the figures it prints."""
    return run_program_in_hub(f"from faults.cluster import scenarios; print(scenarios.{scenario}({seed}, {shards}))")


def run_program_in_hub(program):
    """The same for the text of a Python program."""
    if os.geteuid() != 0:
        raise Skip("network namespaces need root")
    run("unshare", "-n", "true")
    done = subprocess.run(["unshare", "-n", sys.executable, "-c", program],
                          env={**os.environ, HUB: "1", "PYTHONPATH": os.pathsep.join(sys.path)},
                          stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    if done.returncode != 0:
        raise AssertionError(done.stdout)
    return done.stdout.strip()


def system_call(name, *arguments):
    """Calls a function of the C library: `os` has unshare and setns only since Python 3.12."""
    if getattr(ctypes.CDLL(None, use_errno=True), name)(*arguments) != 0:
        raise OSError(ctypes.get_errno(), f"{name}: {os.strerror(ctypes.get_errno())}")


@contextlib.contextmanager
def private_namespaces():
    """Gives the calling thread, and the threads and processes that it starts, their own network and mounts."""
    directory = os.getcwd()
    with open("/proc/thread-self/ns/net") as network, open("/proc/thread-self/ns/mnt") as mounts:
        try:
            system_call("unshare", CLONE_NEWNET | CLONE_NEWNS)
        except PermissionError as error:
            raise Skip(f"cannot create namespaces: {error}") from None
        try:
            run("mount", "--make-rprivate", "/")
            yield
        finally:
            # A thread cannot change its mounts while it shares its working directory with other threads.
            system_call("unshare", CLONE_FS)
            system_call("setns", mounts.fileno(), CLONE_NEWNS)
            system_call("setns", network.fileno(), CLONE_NEWNET)
            os.chdir(directory)


class Network:
    """The namespaces of `count` nodes, linked to the one of this process; use it with `with`."""

    def __init__(self, count):
        self.numbers, self.holders, self.rules = range(1, count + 1), [], []

    def __enter__(self):
        try:
            pathlib.Path("/proc/sys/net/ipv4/ip_forward").write_text("1")
        except OSError as error:
            raise Skip(f"the hub cannot forward packets: {error}") from None
        try:
            run("ip", "link", "set", "lo", "up")
            for number in self.numbers:
                self.add_namespace(number)
        except BaseException:
            self.__exit__()
            raise
        return self

    def grow(self, count):
        """Adds namespaces until there are at least `count`."""
        for number in range(len(self.holders) + 1, count + 1):
            self.add_namespace(number)
            self.numbers = range(1, number + 1)

    def add_namespace(self, number):
        # A namespace exists as long as a process runs in it. This one ends with the test at the latest.
        holder = subprocess.Popen(["unshare", "-n", "cat"], stdin=subprocess.PIPE)
        self.holders.append(holder)
        pid, own = str(holder.pid), os.readlink("/proc/thread-self/ns/net")
        eventually(lambda: os.readlink(f"/proc/{pid}/ns/net") != own, "unshare creates no namespace", 5)
        inside, hub = ("nsenter", "-t", pid, "-n"), f"10.77.{number}.254"
        run("ip", "link", "add", f"node{number}", "type", "veth", "peer", "name", "hub", "netns", pid)
        run("ip", "addr", "add", f"{hub}/24", "dev", f"node{number}")
        run("ip", "link", "set", f"node{number}", "up")
        run(*inside, "ip", "addr", "add", f"{address(number)}/24", "dev", "hub")
        run(*inside, "ip", "link", "set", "hub", "up")
        run(*inside, "ip", "link", "set", "lo", "up")
        run(*inside, "ip", "route", "add", "default", "via", hub)

    def places(self):
        """(host, command prefix) of each node, for `Cluster`."""
        return [(address(number), ("nsenter", "-t", str(holder.pid), "-n"))
                for number, holder in zip(self.numbers, self.holders)]

    def drop(self, source, target):
        """Drops all packets from `source` to `target`; the other direction still works."""
        rule = ("from", address(source), "to", address(target), "blackhole")
        run("ip", "rule", "add", *rule)
        self.rules.append(rule)

    def drop_outgoing(self, number):
        for other in self.numbers:
            if other != number:
                self.drop(number, other)

    def isolate(self, number):
        self.drop_outgoing(number)
        for other in self.numbers:
            if other != number:
                self.drop(other, number)

    def heal(self):
        while self.rules:
            run("ip", "rule", "del", *self.rules.pop())

    def __exit__(self, *_):
        for holder in self.holders:
            holder.kill()
            holder.communicate()
