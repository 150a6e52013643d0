"""The processes of a run, set up as in docs/production.md: nodes, a balancer and scheduled backups.

Each node has a limit on its memory and a file system of its own. The balancer and the tools have the same limit. It is
`ulimit -d`, because a cgroup would also count the files of a tmpfs. A watchdog records each process that ends by
itself, and starts it again.

With containers, each node has a cgroup instead, and its files are in an ordinary directory without a limit. The
allocator then keeps its address space, and the kernel ends a node whose resident memory exceeds the limit.
"""

import contextlib
import os
import pathlib
import secrets
import shutil
import signal
import ssl
import subprocess
import threading
import time

from endurance.client import Client
from endurance.faults import Failure
from endurance.sizes import HISTORY_SECONDS, SNAPSHOT_LOG_MEBIBYTES
from support.balancer import Balancer
from support.caps import MEBIBYTE, resizable_container, ulimit
from support.cluster import Node, Unavailable, query_shards, write_secret
from support.harness import run
from support.resp import ErrorReply
from support.server import Connection, eventually, free_port, marline_binary
from support.sql import engine

USERS = {
    "admin": "~* &* +@all",
    "backup": "+backup +info +cluster|map +cluster|myid +repl|status",
    "monitor": "+ping +info +cluster|slots",
}
# These are created by ACL SETUSER, so that their passwords can change without a file.
TENANTS = {
    "app": "~* &* +@all -@admin -@dangerous +info +sql",
    "neighbour": "~neighbour:* &neighbour:* +@all -@admin -@dangerous +sql +ft.dropindex",
}
WAIT_SECONDS = 120
BALANCER_LOOPS = 4
# A node that ends twice within this time gets more memory, so that the run can go on.
CRASH_LOOP_SECONDS, EMERGENCY_FACTOR = 60, 8
# After a node has ended and is ready again, its clients may take this long to notice both.
AFTERMATH_SECONDS = 5
# So often a request that the run needs is tried, once a second.
TRIES_MAX = 30


class Member(Node):
    """A node with users. `is_watched`: it is meant to run, so the watchdog starts it again if it ends.

    `limit`: its memory in MiB, which `factor` multiplies after repeated crashes."""

    def __init__(self, number, login, limit):
        super().__init__(number, [])
        self.limit, self.factor = limit, 1
        self.login, self.postgres_port = login, free_port()
        self.is_watched, self.ended_at, self.outage, self.engine = False, None, None, None
        self.data = self.home / "disk/data"

    def connect(self, timeout=None):
        return Connection(self.port, timeout or self.reply_seconds, self.host, self.tls, self.login)

    def shards(self, command="STATUS", timeout=5):
        try:
            return query_shards(self.port, command, timeout, self.host, self.tls, self.login)
        except Unavailable:
            return {}

    def info(self, section="everything"):
        """The fields of INFO; none if the node does not answer."""
        with contextlib.suppress(OSError):
            if not isinstance(reply := self.call("INFO", section, timeout=5), ErrorReply):
                return dict(line.split(":", 1) for line in reply.decode().splitlines() if ":" in line)
        return {}

    def limit_bytes(self):
        return self.limit * self.factor * MEBIBYTE

    def pid(self):
        process = self.process
        return process.pid if process and process.poll() is None else None

    def engine_pid(self):
        with contextlib.suppress(OSError):
            for children in pathlib.Path(f"/proc/{self.pid()}/task").glob("*/children"):
                for pid in children.read_text().split():
                    return int(pid)
        return None


class Service:
    """The balancer or the backup service. Its output goes to a file, because a long run would fill a pipe."""

    def __init__(self, name, command, home):
        self.name, self.command, self.log = name, list(map(str, command)), home / f"{name}.log"
        self.process, self.is_watched = None, False

    def launch(self):
        with open(self.log, "ab") as log:
            self.process = subprocess.Popen(self.command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        self.is_watched = True

    def kill(self):
        self.is_watched = False
        if self.process:
            self.process.kill()
            self.process.wait()


class Site:
    """Use it with `with`, and then call `start`. `home` gets the secrets, the backups and all logs."""

    def __init__(self, home, sizes, journal, backup_seconds, has_containers):
        self.home, self.sizes, self.journal, self.backup_seconds = home, sizes, journal, backup_seconds
        self.logins = {user: (user, secrets.token_hex(16)) for user in [*USERS, *TENANTS]}
        self.nodes, self.created, self.services = [], [], []
        self.has_containers, self.containers = has_containers, contextlib.ExitStack()
        self.authority, self.backup_keys, self.backups = home / "tls/ca.pem", home / "backup.keys", home / "backups"
        # The watchdog holds the lock while it starts a process, so that none is started after the end.
        self.lock, self.closed = threading.RLock(), threading.Event()
        self.secret, self.engine = secrets.token_hex(16), engine()
        # `spreading`: the prefix whose keys are being moved.
        self.port = self.balancer = self.backup_service = self.spreading = None

    def __enter__(self):
        return self

    def start(self, count):
        run(marline_binary(), "tls", "init", self.home / "tls", "--nodes", "127.0.0.1")
        run(marline_binary(), "keys", "add", self.backup_keys)
        lines = [f"user {user} on >{self.logins[user][1]} {rules}\n" for user, rules in USERS.items()]
        self.write_private("users", "".join(["user default off\n", *lines]))
        for user in USERS:
            self.write_private(f"{user}.password", self.logins[user][1])
        self.nodes = [self.new_node() for _ in range(count)]
        for node in self.nodes:
            node.options += ["--cluster", self.addresses()] * (count > 1)
            self.launch(node)
        threading.Thread(target=self.watch, daemon=True).start()
        self.wait_until_settled()
        with self.admin() as admin:
            for user, rules in TENANTS.items():
                admin.call("ACL", "SETUSER", user, "on", f">{self.logins[user][1]}", *rules.split())
        balancer = Balancer(self.nodes, [*self.access("monitor"), "--loops", BALANCER_LOOPS])
        self.port, self.balancer = balancer.port, self.start_service("balancer", balancer.command)
        eventually(balancer.answers, "the balancer does not answer")
        command = [marline_binary(), *self.backup_arguments(), "--every", f"{self.backup_seconds}s"]
        self.backup_service = self.start_service("backup", command)

    def write_private(self, name, text):
        (self.home / name).touch(0o600)
        (self.home / name).write_text(text)

    def limited(self, *command):
        """A command with the memory of a node."""
        return [*ulimit("data", self.sizes.memory), *command]

    def start_service(self, name, command):
        self.services.append(service := Service(name, self.limited(*command), self.home))
        service.launch()
        return service

    def new_node(self):
        """A node that is neither running nor a member."""
        self.created.append(node := Member(len(self.created) + 1, self.logins["admin"], self.sizes.memory))
        node.data.parent.mkdir()
        if self.has_containers:
            node.prefix, node.resize = self.containers.enter_context(resizable_container(self.sizes.container))
        else:
            run("mount", "-t", "tmpfs", "-o", f"size={self.sizes.disk}m", "marline-endurance", node.data.parent)
        node.tls = ssl.create_default_context(cafile=self.authority)
        options = {
            "maxmemory": f"{self.sizes.maxmemory}mb",
            "tiering-size": f"{self.sizes.tiering}mb",
            "maxmemory-policy": "volatile-lru",
            "snapshot-log-size": f"{SNAPSHOT_LOG_MEBIBYTES}mb",
            "keep-history": f"{HISTORY_SECONDS}s",
            "cluster-secret-file": write_secret(node, self.secret),
            "users": self.home / "users",
            "tls-ca": self.authority,
            "tls-cert": self.home / "tls/127.0.0.1.pem",
            "tls-key": self.home / "tls/127.0.0.1-key.pem",
            "encryption-keys": node.home / "node.keys",
            "backup-keys": self.backup_keys,
            "sql-engine": self.engine,
            "sql-timeout": 10,
            "postgres-port": node.postgres_port,
        }
        node.options = [word for name, value in options.items() for word in (f"--{name}", str(value))]
        return node

    def launch(self, node, memory_factor=1):
        with self.lock:
            node.factor = memory_factor
            if self.has_containers:
                node.resize(self.sizes.container * memory_factor)
            else:
                node.prefix = ("prlimit", f"--data={node.limit_bytes()}")
            node.launch()
            node.is_watched, node.engine = True, None
            if self.nodes == [node] and node.outage is None:
                node.outage = self.journal.begin("start of the only node")

    def stop(self, node, is_graceful=True):
        with self.lock:
            node.is_watched = False
        if not is_graceful:
            node.kill()
        elif (code := node.terminate()) != 0:
            self.journal.record("processes", "no clean stop", f"{node}: exit code {code}: {node.log_text()[-400:]}")

    def disk_bytes(self, node):
        """Only a file system of its own also shows the files of a node that have no name."""
        if self.has_containers:
            return sum(it.stat().st_size for it in node.data.rglob("*"))
        return shutil.disk_usage(node.data.parent).used

    def addresses(self):
        return ",".join(node.address for node in self.nodes)

    def access(self, user):
        return ["--tls-ca", self.authority, "--user", user, "--password-file", self.home / f"{user}.password"]

    def backup_arguments(self):
        options = ["--keep", 2, "--encryption-keys", self.backup_keys, *self.access("backup")]
        return ["backup", "-h", self.addresses(), *options, self.backups]

    def tool(self, name, *arguments):
        """Runs a tool of the operator, which must succeed."""
        return run(*self.limited(marline_binary()), name, *self.access("admin"), *arguments, timeout=WAIT_SECONDS)

    def client(self, user, **options):
        """A client of the balancer."""
        return Client(self.port, self.logins[user], **options)

    def insist(self, client, commands):
        """Repeats commands without which an activity would check nothing. Each failure is a fault of its own."""
        for _ in range(TRIES_MAX):
            with self.journal.checking("preparation"):
                return client.pipeline(commands)
            time.sleep(1)
        raise Failure("no preparation", f"{commands[0][0]} has failed {TRIES_MAX} times")

    def admin(self):
        """A client of the first node."""
        return Client(self.nodes[0].port, self.logins["admin"], self.nodes[0].tls)

    def wait_until_settled(self):
        """Waits as the manual does before the next node may be stopped."""
        self.tool("cli", "-h", self.addresses(), "--wait", WAIT_SECONDS, "PING")
        if not any({"--cluster", "--join"} & set(node.options) for node in self.created):
            return
        self.tool("cli", "-h", self.addresses(), "--cluster", "--wait", WAIT_SECONDS)

    def leadership(self, of_all_shards=False):
        """A value that changes when the leader of shard 0, or of any shard, changes or restarts."""
        shards = [(node, *it) for node in list(self.nodes) if node.is_watched for it in node.shards().items()]
        lines = [(node, line) for node, shard, line in shards if of_all_shards or shard == "0"]
        return [(node.pid(), line["term"]) for node, line in lines if line.get("role") == "leader"]

    def running(self):
        """The process ids of the nodes that are not being stopped."""
        return {node.pid() for node in list(self.nodes) if node.is_watched}

    def watch(self):
        while not self.closed.wait(0.2):
            with self.journal.checking("processes"):
                for node in list(self.created):
                    self.watch_node(node)
                    self.watch_outage(node)
                for service in list(self.services):
                    self.watch_service(service)

    def watch_node(self, node):
        with self.lock:
            if not node.is_watched:
                return
            engine_pid = node.engine_pid()
            if (code := node.process.poll()) is None:
                former, node.engine = node.engine, engine_pid
                if former not in (None, engine_pid):
                    self.report_engine(node)
                return
            self.journal.record("processes", "node ended", f"{node}: exit code {code}: {last_words(node)}")
            node.outage = node.outage or self.journal.begin("outage of a node")
            is_loop = node.ended_at and time.monotonic() - node.ended_at < CRASH_LOOP_SECONDS
            node.ended_at = time.monotonic()
            self.launch(node, EMERGENCY_FACTOR if is_loop else 1)

    def report_engine(self, node):
        # An engine also ends with its node, which is then the fault.
        time.sleep(0.2)
        if node.pid():
            lines = [line for line in node.process_log().splitlines() if "audit:" not in line]
            self.journal.record("processes", "SQL engine ended", f"{node}: {' '.join(lines[-5:])[-600:]}")

    def watch_outage(self, node):
        if node.outage and (not node.is_watched or node.answers()):
            node.outage.end, node.outage = self.journal.now() + AFTERMATH_SECONDS, None

    def watch_service(self, service):
        with self.lock:
            if service.is_watched and (code := service.process.poll()) is not None:
                service.launch()
                raise Failure(f"{service.name} ended", f"exit code {code}: {service.log.read_text()[-400:]}")

    def __exit__(self, *_):
        self.closed.set()
        with self.lock:
            for service in self.services:
                service.kill()
            for node in self.created:
                self.remove(node)
        self.containers.close()

    def remove(self, node):
        """Ends a node and its engine, keeps its log, and removes its file system."""
        with self.lock:
            node.is_watched = False
        if not node.home.exists():
            return
        if pid := node.engine_pid():
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        node.kill()
        with contextlib.suppress(FileNotFoundError):
            shutil.copy(node.home / "log", self.home / f"node-{node.number}.log")
        if not self.has_containers:
            subprocess.run(["umount", "--lazy", node.data.parent], check=False)
        shutil.rmtree(node.home, ignore_errors=True)


def last_words(node):
    """The lines of a node's log that explain its end."""
    lines = node.process_log().splitlines()
    first = next((at for at, line in enumerate(lines) if "panicked at" in line or "memory allocation" in line), -4)
    return " ".join(lines[first:][:4])
