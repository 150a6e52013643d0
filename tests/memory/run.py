"""Runs one trial: starts its processes, fills them, sends the case, and then starts again or runs the tools."""

import contextlib
import subprocess
import time

from memory import data
from memory.forms import send_case
from memory.watch import SAMPLE_SECONDS, Failure, Watched, other_client, repeating
from support.balancer import Balancer
from support.caps import MEBIBYTE, ulimit
from support.cluster import Cluster
from support.resp import encode
from support.server import Server, StartError, Timeout, eventually, marline_binary, patience

TIERING_SIZE = "10gb"
# The longest wait for a reply, a start or a tool on an idle machine.
WAIT_SECONDS = 40
# How long a process may take to end after it has closed its connections.
EXIT_SECONDS = 5


class Run:
    """The processes of a trial, and its failures. Use it with `with`."""

    def __init__(self, trial, table):
        self.trial, self.table = trial, table
        self.limit = ulimit("data", trial.budget_mib)
        self.options = ["--sync", "never"]
        if not trial.has_stored_limits:
            self.options += ["--maxmemory", f"{trial.maxmemory_mib}mb", "--tiering-size", TIERING_SIZE]
        self.watched, self.failures, self.stack = [], [], contextlib.ExitStack()
        self.cluster = self.node = self.front = None

    def __enter__(self):
        self.stack.enter_context(repeating(lambda: [it.sample() for it in self.watched], SAMPLE_SECONDS))
        return self

    def __exit__(self, *_):
        self.stack.close()

    def watch(self, role, process, log):
        self.watched.append(Watched(role, process, log))
        return self.watched[-1]

    def new_node(self):
        node = Server(options=self.options, data="data", prefix=self.limit)
        node.start_seconds = WAIT_SECONDS
        self.stack.callback(node.close)
        self.stack.callback(node.kill)
        return node

    def start(self, node, role="node"):
        node.launch()
        self.watch(role, node.process, node.process_log)
        node.wait_until_ready()

    def kill_nodes(self):
        for watched in self.watched:
            watched.is_expected_to_run = False
        for node in self.cluster.nodes if self.cluster else [self.node]:
            node.kill()

    def connect(self):
        return self.front.connect(patience(WAIT_SECONDS))

    def stage(self, name, action):
        """Runs a part of the trial and records its failures. Returns whether it has had none."""
        begun, before, problem, remark = time.monotonic(), len(self.failures), None, None
        try:
            remark = action()
        except (OSError, StartError, Timeout, subprocess.TimeoutExpired, AssertionError) as error:
            problem = error
        running = [it for it in self.watched if it.is_expected_to_run]
        deadline = time.monotonic() + (EXIT_SECONDS if problem else 0)
        while not (ended := [it for it in running if it.process.poll() is not None]) and time.monotonic() < deadline:
            time.sleep(SAMPLE_SECONDS)
        for watched in ended:
            watched.is_expected_to_run = False
            self.failures.append(watched.failure(name))
        peak = max((it.peak_bytes for it in self.watched), default=0)
        if problem and not ended:
            # Another assertion is a fault of this test.
            if type(problem) is AssertionError:
                raise problem
            self.failures.append(Failure(name, "node", "stalls", peak, f"{self.node.log_text()}\n{problem!r}"))
        print(f"{name}: {time.monotonic() - begun:.1f} s, peak so far {peak // MEBIBYTE} MiB; {remark or ''}")
        return len(self.failures) == before

    def deploy(self):
        if self.trial.place == "followers":
            self.cluster = self.stack.enter_context(Cluster(self.options, [("127.0.0.1", self.limit)] * 3))
            self.node = self.cluster.leader_of("0")
            for node in self.cluster.nodes:
                self.watch("node" if node is self.node else "follower", node.process, node.process_log)
        else:
            self.node = self.new_node()
            self.start(self.node)
        if self.trial.has_stored_limits:
            limits = ["maxmemory", f"{self.trial.maxmemory_mib}mb", "tiering-size", TIERING_SIZE]
            eventually(lambda: self.node.call("CONFIG", "SET", *limits) == "OK", "CONFIG SET fails")
        self.front = self.node
        if self.trial.place == "balancer":
            self.front = balancer = Balancer([self.node])
            balancer.command[:0] = self.limit
            self.stack.enter_context(balancer)
            self.watch("balancer", balancer.process, balancer.process.stderr.read)

    def fill(self):
        with self.node.connect(patience(WAIT_SECONDS)) as client:
            writer = data.Writer(client)
            data.write_keys(writer, self.trial)
            data.write_filler(writer, self.trial)
            if self.cluster:
                self.cluster.wait_until_caught_up()
            if self.trial.has_snapshot:
                # A start then begins with other hot values than those that the case has found.
                writer.add(encode(["SAVE"]))
                writer.flush()
            if self.trial.shape != "cold":
                data.warm_up(writer, self.trial)
        return f"{writer.refused} commands refused"

    def stop_follower(self):
        follower = next(it for it in self.cluster.nodes if it is not self.node)
        next(it for it in self.watched if it.process is follower.process).is_expected_to_run = False
        follower.kill()
        return follower

    def command(self):
        absent = self.stop_follower() if self.trial.has_absent_follower else None
        with other_client(self.connect):
            errors = send_case(self.connect, self.trial, self.table, self.node.call("DUMP", "hash"))
        if absent:
            absent.start_seconds = WAIT_SECONDS
            self.start(absent, "follower")
        if self.cluster:
            self.cluster.wait_until_caught_up()
        return f"errors: {sorted(errors)[:3]}"

    def replay(self):
        self.kill_nodes()
        self.start(self.node)

    def tool(self, *arguments):
        log = self.node.home / f"{arguments[0]}.log"
        with log.open("w") as output:
            command = [*self.limit, marline_binary(), *map(str, arguments)]
            process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=output, stderr=output)
        watched = self.watch("tool", process, log.read_text)
        watched.is_expected_to_run = False
        try:
            if process.wait(patience(WAIT_SECONDS)):
                self.failures.append(watched.failure(arguments[0]))
        finally:
            process.kill()
            process.wait()

    def restore(self, backup):
        target = self.new_node()
        self.start(target)
        self.tool("import", target.address, backup)

    def tools(self):
        """Each tool runs even if another has failed, so that a known failure hides no new one."""
        backup, dump, directory = self.node.home / "backup", self.node.home / "dump.rdb", self.node.data
        has_backup = self.stage("backup", lambda: self.tool("backup", self.node.address, backup))
        self.kill_nodes()
        self.stage("check", lambda: self.tool("check", directory))
        self.stage("export", lambda: self.tool("export", "--incomplete", "--allow-loss", directory, dump))
        past = ["restore", directory, "--until", "0s", "--incomplete", "--data", self.node.home / "past"]
        self.stage("restore", lambda: self.tool(*past))
        recovery = ["recover", directory] if self.cluster else ["recover", "--drop-damaged", directory]
        self.stage("recover", lambda: self.tool(*recovery))
        if has_backup:
            self.stage("import", lambda: self.restore(backup))


def run(trial, table):
    """Returns the failures of a trial."""
    print(f"{trial}; budget {trial.budget_mib} MiB")
    with Run(trial, table) as it:
        it.deploy()
        has_passed = it.stage("fill", it.fill) and it.stage("command", it.command)
        if has_passed and trial.place == "replay":
            has_passed = it.stage("replay", it.replay)
        if has_passed and trial.has_tools:
            it.tools()
        return it.failures
