"""A cluster of Marline nodes on this machine, whose processes outlive this one.

scripts/cluster, scripts/optimise and scripts/screenshot use it. It imports nothing from tests/support, because the
image is built without that package. Tests and benchmarks have their own cluster there.

The file `members` in the cluster's directory has a line for each node that there has been: its address, and how it
became a member (`bootstrap`, `join`), or `left`. The number of the line is the number of the node. A node's directory
contains its data, its log and the pid of its process. The file `secret` contains the cluster secret. A secured cluster
also has `certificates`, `users` and `password`, that of the user `admin`.
"""

import contextlib
import os
import pathlib
import secrets
import shutil
import signal
import socket
import ssl
import subprocess
import sys
import threading
import time

from node_client import HOST, ErrorReply, Timeout, call, eventually, fields, wait_while

ROOT = pathlib.Path(__file__).resolve().parents[2]
# The ports of the balancer, relative to that of node 1; those for HTTP, relative to those for commands.
BALANCER_OFFSET, HTTP_OFFSET = 999, 100
NODES, NODES_MAX = 3, 64
# On SIGTERM, a node waits up to 10 s for clients to read their replies.
STOP_SECONDS = 20
READY_SECONDS = 60
ELECTION_SECONDS = 10
# For catching up, and for moving replicas after a node has joined or before it leaves.
MOVE_SECONDS = 600
LOG_LINES = 5
# Cargo finds a build up to date within this time. A longer wait is explained.
SILENT_BUILD_SECONDS = 3


class Failure(Exception):
    """The operation has failed. The text gives the reason."""


def colour(code, text):
    if not sys.stdout.isatty() or os.environ.get("NO_COLOR"):
        return text
    return f"\033[{code}m{text}\033[0m"


def green(text):
    return colour(32, text)


def red(text):
    return colour(31, text)


def binary():
    """The binary in MARLINE_BIN, or the release build, which is brought up to date."""
    if os.environ.get("MARLINE_BIN"):
        return os.path.abspath(os.environ["MARLINE_BIN"])
    built = pathlib.Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")) / "release/marline"
    if not shutil.which("cargo"):
        if built.exists():
            return str(built)
        raise Failure("there is no release build and no cargo: install Rust, or set MARLINE_BIN to a binary")
    text = "building the release binary, which takes up to 11 minutes on two cores; MARLINE_BIN=PATH uses another one"
    notice = threading.Timer(SILENT_BUILD_SECONDS, print, [text])
    notice.start()
    try:
        if subprocess.run(["cargo", "build", "--release", "--quiet"], cwd=ROOT).returncode != 0:
            raise Failure("the build has failed")
    finally:
        notice.cancel()
    return str(built)


def count_of(count, noun):
    return f"{count} {noun}{'' if count == 1 else 's'}"


def is_free(port):
    with socket.socket() as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind((HOST, port))
        except OSError:
            return False
        return True


class Status:
    """REPL STATUS of a node: {shard: {field: value}}, or the reason why there is none."""

    def __init__(self, port, access):
        self.shards, self.error = {}, None
        try:
            lines = map(fields, call(port, "REPL", "STATUS", timeout=2, **access).splitlines())
            self.shards = {line["shard"]: line for line in lines}
        except OSError as error:
            self.error = f"does not answer ({error})"
        except ErrorReply as error:
            self.error = str(error)

    def led(self):
        return [line for line in self.shards.values() if line["role"] == "leader"]

    def lags(self):
        """(node, shard, log entries) of each follower of the shards led here."""
        for line in self.led():
            for field, entries in line.items():
                if field.startswith("lag-"):
                    yield int(field[4:]), line["shard"], int(entries.removesuffix("(away)"))


def leader_problem(statuses):
    """Which shards have no leader, as text; None if all have one."""
    shards = {shard for status in statuses for shard in status.shards}
    if not shards:
        return next((status.error for status in statuses if status.error), "the cluster is being bootstrapped")
    missing = shards - {line["shard"] for status in statuses for line in status.led()}
    names = sorted(missing, key=lambda shard: (shard == "meta", shard.zfill(6)))
    return f"no leader: shard {', '.join(names)}" if names else None


class Daemon:
    """A process that outlives this one. `home` contains its log and its pid; `mark` is a part of its command line."""

    def __init__(self, home, mark):
        self.home, self.mark, self.log, self.pid_file = home, mark, home / "log", home / "pid"

    def pid(self):
        """The pid of its process, None if it does not run. Another process with the same pid does not count."""
        try:
            pid = int(self.pid_file.read_text())
        except (OSError, ValueError):
            return None
        return pid if self.mark in command_line(pid) else None

    def spawn(self, command):
        self.home.mkdir(parents=True, exist_ok=True)
        own = ("MARLINE_BIND", "MARLINE_PORT", "MARLINE_DATA", "MARLINE_CLUSTER", "MARLINE_JOIN",
               "MARLINE_CLUSTER_SECRET_FILE", "MARLINE_USERS", "MARLINE_TLS_CA", "MARLINE_TLS_CERT", "MARLINE_TLS_KEY")
        environment = {name: value for name, value in os.environ.items() if name not in own}
        with open(self.log, "ab") as log:
            process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log,
                                       start_new_session=True, env=environment, cwd=self.home)
        self.pid_file.write_text(f"{process.pid}\n")
        # A new process has no command line for a moment.
        eventually(lambda: self.pid() or process.poll() is not None, f"{self} does not start")

    def signal(self, number):
        pid = self.pid()
        if pid:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, number)

    def wait_until_ended(self):
        eventually(lambda: self.pid() is None, f"{self} does not end: pid {self.pid()}", STOP_SECONDS)
        self.pid_file.unlink(missing_ok=True)

    def kill(self):
        self.signal(signal.SIGKILL)
        self.wait_until_ended()

    def check_running(self):
        if not self.pid():
            lines = self.log.read_text(errors="replace").splitlines()[-LOG_LINES:]
            raise Failure(f"{self} has exited; its log ({self.log}) ends:" + "".join(f"\n  {line}" for line in lines))


class Node(Daemon):
    def __init__(self, home, number, address, access):
        super().__init__(home / f"node-{number}", str(home / f"node-{number}" / "data"))
        self.number, self.address, self.access = number, address, access
        self.port, self.data = int(address.rpartition(":")[2]), self.home / "data"

    def __str__(self):
        return f"node {self.number} ({self.address})"

    def command(self, program, membership):
        return [program, "--bind", HOST, "--port", str(self.port), "--data", str(self.data), *membership]

    def launch(self, program, membership):
        self.spawn(self.command(program, membership))

    def status(self):
        return Status(self.port, self.access)

    def call(self, *command):
        try:
            return call(self.port, *command, timeout=READY_SECONDS, **self.access)
        except ErrorReply as error:
            raise Failure(f"{self} rejects {' '.join(command)}: {error}") from None
        except OSError as error:
            raise Failure(f"{self} does not answer: {error}") from None


class Balancer(Daemon):
    """marline balance: one address for all nodes."""

    def __init__(self, home, port):
        super().__init__(home / "balancer", f"balance --port {port}")
        self.port = port

    def __str__(self):
        return f"the balancer ({HOST}:{self.port})"

    def launch(self, program, nodes, options):
        """Starts it unless its ports are used, by the balancer of another cluster, for example."""
        if not is_free(self.port) or not is_free(self.port + HTTP_OFFSET):
            print(f"no balancer: port {self.port} or {self.port + HTTP_OFFSET} is in use")
            return
        self.spawn([program, "balance", "--port", str(self.port), "--http-port", str(self.port + HTTP_OFFSET), "--nodes",
                    ",".join(node.address for node in nodes), *options])
        eventually(lambda: not self.pid() or not is_free(self.port), f"{self} does not start")
        self.check_running()


def write_private(path, text):
    """Writes a new file that only its owner can read."""
    with open(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "w") as file:
        file.write(f"{text}\n")


def command_line(pid):
    """The command line of a process; empty if there is none or it has ended."""
    if os.path.isdir("/proc/self"):
        try:
            return pathlib.Path(f"/proc/{pid}/cmdline").read_bytes().replace(b"\0", b" ").decode(errors="replace")
        except OSError:
            return ""
    return subprocess.run(["ps", "-ww", "-o", "command=", "-p", str(pid)], capture_output=True, text=True).stdout


def terminate(nodes):
    for node in nodes:
        node.signal(signal.SIGTERM)
    for node in nodes:
        try:
            node.wait_until_ended()
        except Timeout:
            print(f"{node} ignores SIGTERM: kill -9")
            node.kill()


class Cluster:
    def __init__(self, home, port):
        self.home, self.port, self.file, self.secret = home, port, home / "members", home / "secret"
        self.certificates, self.users, self.password = home / "certificates", home / "users", home / "password"
        self.members = [line.split() for line in self.file.read_text().splitlines()] if self.file.exists() else []
        self.balancer = Balancer(home, port + BALANCER_OFFSET)
        if self.members and self.members[0][0] != f"{HOST}:{port}":
            first = self.members[0][0]
            raise Failure(f"the cluster in {home} begins at {first}, not at port {port}: set MARLINE_CLUSTER_PORT="
                          f"{first.rpartition(':')[2]}, or another MARLINE_CLUSTER_DIR")

    @property
    def nodes(self):
        access = self.access()
        return [Node(self.home, number, address, access) for number, (address, origin) in enumerate(self.members, 1)
                if origin != "left"]

    def running(self):
        return [node for node in self.nodes if node.pid()]

    def node(self, number):
        self.check_exists()
        for node in self.nodes:
            if node.number == number:
                return node
        raise Failure(f"there is no node {number}, only {', '.join(str(node.number) for node in self.nodes)}")

    def leader(self):
        """The node that leads shard 0. Waits for an election to end."""
        self.check_exists()
        found = []

        def problem():
            found[:] = [node for node in self.running() if any(line["shard"] == "0" for line in node.status().led())]
            return None if len(found) == 1 else "shard 0 has no leader: scripts/cluster start starts the stopped nodes"
        wait_while(problem, ELECTION_SECONDS, interval=0.1)
        return found[0]

    def check_exists(self):
        if not self.members:
            raise Failure(f"there is no cluster in {self.home}: create it with scripts/cluster start")

    def check_ports(self, nodes):
        for node in nodes:
            if not node.pid() and not is_free(node.port):
                raise Failure(f"port {node.port} of node {node.number} is used by another program: set "
                              f"MARLINE_CLUSTER_PORT, or stop what `ss -ltnp sport = :{node.port}` lists")

    def save(self):
        self.home.mkdir(parents=True, exist_ok=True)
        self.file.write_text("".join(f"{address} {origin}\n" for address, origin in self.members))

    def add_member(self, origin):
        self.members.append([f"{HOST}:{self.port + len(self.members)}", origin])

    def access(self):
        """What connections to the nodes need: certificate authority and password if the cluster is secured."""
        if not self.password.exists():
            return {}
        tls = ssl.create_default_context(cafile=self.certificates / "ca.pem")
        return {"tls": tls, "login": ("admin", self.password.read_text().strip())}

    def create_secrets(self, program, is_secured):
        """Creates the cluster secret, and for a secured cluster the certificates and the administrator."""
        self.home.mkdir(parents=True, exist_ok=True)
        self.remove_secrets()
        write_private(self.secret, secrets.token_hex(32))
        if is_secured:
            done = subprocess.run([program, "tls", "init", str(self.certificates), "--nodes", HOST], capture_output=True, text=True)
            if done.returncode != 0:
                raise Failure(f"cannot create certificates: {done.stderr.strip()}")
            password = secrets.token_hex(32)
            write_private(self.users, f"user default off\nuser admin on >{password} ~* &* +@all")
            write_private(self.password, password)

    def remove_secrets(self):
        shutil.rmtree(self.certificates, ignore_errors=True)
        for file in (self.secret, self.users, self.password):
            file.unlink(missing_ok=True)

    def membership(self, node):
        """The options that make a node a member."""
        # A cluster that was created without a secret gets one when all of its nodes are started.
        secret = ["--cluster-secret-file", str(self.secret)] if self.secret.exists() else []
        if self.password.exists():
            files = {"--users": self.users, "--tls-ca": self.certificates / "ca.pem",
                     "--tls-cert": self.certificates / f"{HOST}.pem", "--tls-key": self.certificates / f"{HOST}-key.pem"}
            secret += [str(word) for option in files.items() for word in option]
        bootstrap = [address for address, origin in self.members if origin == "bootstrap"]
        if self.members[node.number - 1][1] == "bootstrap":
            return ["--cluster", ",".join(bootstrap), *secret]
        return ["--join", next(other.address for other in self.nodes if other.number != node.number), *secret]

    def start(self, count=0, is_secured=False):
        """Creates a cluster, or starts the nodes that do not run."""
        if self.members and is_secured and not self.password.exists():
            raise Failure(f"the cluster in {self.home} is not secured: scripts/cluster stop --wipe removes it")
        if self.members and count and count != len(self.nodes):
            raise Failure(f"the cluster in {self.home} has {count_of(len(self.nodes), 'node')}, not {count}: "
                          "scripts/cluster stop --wipe removes it")
        if not self.members:
            for _ in range(count or NODES):
                self.add_member("bootstrap")
        stopped = [node for node in self.nodes if not node.pid()]
        self.check_ports(stopped)
        program = binary()
        if not self.file.exists():
            self.create_secrets(program, is_secured)
        elif not self.secret.exists() and len(stopped) == len(self.nodes):
            write_private(self.secret, secrets.token_hex(32))
        self.save()
        try:
            for node in stopped:
                node.launch(program, self.membership(node))
            self.wait_until_ready()
            if not self.balancer.pid():
                self.balancer.launch(program, self.nodes, self.balancer_options())
        except BaseException:
            terminate(stopped)
            raise
        print(f"{green('up')}: {', '.join(node.address for node in self.nodes)}; data and logs in {self.home}")
        if self.balancer.pid():
            scheme = "https" if self.password.exists() else "http"
            port = self.balancer.port
            print(f"all nodes behind one address: {HOST}:{port}; their state: {scheme}://{HOST}:{port + HTTP_OFFSET}/")
        if self.password.exists():
            print(f"connect with: {program} cli -p {self.port} --tls-ca {self.certificates / 'ca.pem'} --user admin "
                  f"--password-file {self.password}")

    def balancer_options(self):
        if not self.password.exists():
            return []
        files = {"--tls-ca": self.certificates / "ca.pem", "--tls-cert": self.certificates / f"{HOST}.pem",
                 "--tls-key": self.certificates / f"{HOST}-key.pem", "--password-file": self.password}
        return ["--user", "admin", *(str(word) for option in files.items() for word in option)]

    def wait_until_ready(self):
        """Waits until every shard has a leader."""
        def problem():
            for node in self.nodes:
                node.check_running()
            return leader_problem([node.status() for node in self.nodes])
        wait_while(problem, READY_SECONDS, interval=0.1)

    def stop(self, wipe=False):
        running = self.running()
        terminate([self.balancer])
        terminate(self.nodes)
        print(f"stopped: {', '.join(node.address for node in running)}" if running else "no node runs")
        if wipe and self.members:
            for node in self.nodes:
                shutil.rmtree(node.home, ignore_errors=True)
            shutil.rmtree(self.balancer.home, ignore_errors=True)
            self.file.unlink()
            self.remove_secrets()
            # The directory stays if it contains other files.
            with contextlib.suppress(OSError):
                self.home.rmdir()
            print(f"removed the data in {self.home}")

    def kill(self, node):
        pid = node.pid()
        node.kill()
        print(f"killed {node}, pid {pid}" if pid else f"{node} does not run")

    def restart(self, node):
        """Restarts a node and waits until it has caught up."""
        self.check_ports([node])
        program = binary()
        terminate([node])
        start = time.monotonic()
        node.launch(program, self.membership(node))
        self.wait_until_caught_up(node)
        print(f"{node} is {green('up')} and has caught up: {time.monotonic() - start:.1f} s")

    def wait_until_caught_up(self, node, report=lambda text: None):
        """Waits until a node has applied what the leaders had committed when it first answered."""
        def leader_missing():
            node.check_running()
            return node.status().error or leader_problem([other.status() for other in self.running()])
        wait_while(leader_missing, READY_SECONDS, interval=0.05)
        commits = {line["shard"]: int(line["commit"]) for other in self.running() for line in other.status().led()}

        def entries_missing():
            node.check_running()
            status = node.status()
            entries = sum(max(0, commits.get(shard, 0) - int(line["applied"])) for shard, line in status.shards.items())
            report(f"{entries} entries behind")
            return f"{node} is {entries} entries behind" if entries or not status.shards else None
        wait_while(entries_missing, MOVE_SECONDS, interval=0.05)

    def add(self):
        """Starts another node, which joins, and waits until it has its share of replicas."""
        self.check_exists()
        if len(self.members) == NODES_MAX:
            raise Failure(f"there have been {NODES_MAX} nodes, which is the limit")
        self.wait_until_ready()
        self.add_member("join")
        node = self.nodes[-1]
        self.check_ports([node])
        program = binary()
        self.save()
        node.launch(program, self.membership(node))
        self.wait_until_balanced(node)
        print(f"{node} is {green('up')} and holds {count_of(len(node.status().shards), 'replica')}")

    def wait_until_balanced(self, node):
        """Waits until no replica is moved, and the nodes hold the same number of replicas, or one more."""
        reported = []

        def problem():
            node.check_running()
            statuses = [other.status() for other in self.nodes]
            replicas = [sum(shard != "meta" for shard in status.shards) for status in statuses]
            if reported[-1:] != replicas[-1:]:
                reported.append(replicas[-1])
                print(f"  {count_of(replicas[-1], 'replica')}")
            is_moving = any(line["role"] == "learner" for status in statuses for line in status.shards.values())
            if max(replicas) - min(replicas) > 1 or is_moving:
                return f"{node} runs, but the replicas are not balanced: the nodes hold {replicas}"
            return leader_problem(statuses)
        wait_while(problem, MOVE_SECONDS, interval=0.2)

    def remove(self, node):
        """Removes a node from the cluster, running or not, and deletes its data."""
        other = next((other for other in self.running() if other.number != node.number), None)
        if not other:
            raise Failure(f"{node} cannot leave: no other node runs")

        def name():
            """The name of the node in the cluster, None if it is no member."""
            for line in other.call("CLUSTER", "NODES").splitlines():
                name, address = line.split()[:2]
                if address.partition("@")[0] == node.address:
                    return name
            return None
        if name():
            other.call("CLUSTER", "FORGET", name())
        eventually(lambda: not name(), f"{node} is leaving, but is still a member", MOVE_SECONDS, interval=0.2)
        terminate([node])
        self.members[node.number - 1][1] = "left"
        self.save()
        shutil.rmtree(node.home, ignore_errors=True)
        print(f"{node} has left, and its data are removed")

    def print_status(self):
        """Prints a table of the nodes; returns whether every shard has a leader."""
        self.check_exists()
        statuses = {node.number: node.status() for node in self.running()}
        lags = {}
        for status in statuses.values():
            for number, shard, entries in status.lags():
                lags[number] = max(lags.get(number, (0, "")), (entries, shard))
        rows = [("node", "address", "pid", "state", "leads", "replicas", "keys", "largest lag")]
        rows += [table_row(node, statuses.get(node.number), lags.get(node.number)) for node in self.nodes]
        widths = [max(len(str(row[column])) for row in rows) for column in range(len(rows[0]))]
        for row in rows:
            line = "  ".join(str(cell).ljust(width) for cell, width in zip(row, widths)).rstrip()
            for state, painted in (("up", green("up")), ("down", red("down")), ("starting", red("starting"))):
                if row[3] == state:
                    line = line.replace(f"  {state}", f"  {painted}", 1)
            print(line)
        answering = [status for status in statuses.values() if not status.error]
        problem = leader_problem(answering) if answering else "no node answers"
        print(f"\n{red(problem) if problem else green('every shard has a leader')}")
        return not problem


def table_row(node, status, lag):
    """The cells of `print_status`; `lag`: (entries, shard) of the node's replica that is furthest behind."""
    cells = node.number, node.address, node.pid() or "-"
    entries, shard = lag or (0, "")
    shown_lag = f"{entries} (shard {shard})" if entries else "0" if status else "-"
    if not status:
        return *cells, "down", "-", "-", "-", shown_lag
    if status.error:
        return *cells, "starting", "-", "-", "-", status.error
    keys = sum(int(line["keys"]) for shard, line in status.shards.items() if shard != "meta")
    return *cells, "up", len(status.led()), len(status.shards), keys, shown_lag
