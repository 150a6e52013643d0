"""Runs every command of docs/production.md unchanged and in order, while an application writes through the balancer."""

import concurrent.futures
import contextlib
import json
import re
import ssl
import threading
import urllib.parse
import urllib.request

from support.deployment import Error
from support.harness import check, contains, equal, scenario
from support.named_hosts import PORT, current_hosts
from support.programs import succeeds
from support.server import ROOT, Connection, Server, eventually, wait_while
from support.systems import systems
from support.tools import run_import

WRITERS = 4
VALUE = b"a value that no file may reveal: "
FIRST_MEMBERS, LAST_MEMBERS = ("node-1", "node-2", "node-3"), ("node-1", "node-3", "node-4")


class Operator:
    """Follows the page on the machine `admin`, and examines the cluster from there."""

    def __init__(self, machine):
        self.machine, self.files = machine, machine.path("/etc/marline-admin")
        self.sections = (ROOT / "docs/production.md").read_text().split("\n## ")[1:]

    def follow(self, title):
        """Runs the code blocks of the next section, which must have this title."""
        heading, _, text = self.sections.pop(0).partition("\n")
        equal(heading, title, "the next section")
        for block in re.findall(r"^```\w*\n(.*?)^```", text, re.DOTALL | re.MULTILINE):
            print(f"{title}:\n{self.machine.run(block)}")

    def login(self, user):
        return user, (self.files / f"{user}.password").read_text().strip()

    def connect(self, host):
        tls = ssl.create_default_context(cafile=self.files / "ca.pem")
        return Connection(PORT, 60, host, tls, self.login("admin"))

    def call(self, host, *command):
        with self.connect(host) as client:
            return client.call(*command)

    def certificate(self, host):
        with self.connect(host) as client:
            return client.socket.getpeercert(binary_form=True)

    def check_members(self, hosts):
        members = re.findall(r"^node \d+ \w+ (\S+):8001", self.call("node-1", "CLUSTER", "MAP").decode(), re.MULTILINE)
        equal(sorted(members), list(hosts), "members")
        wait_for_series("up == 1", "instance", {f"{host}:8101" for host in hosts})

    def wait_for_backups(self, count):
        folder = self.machine.path("/var/lib/marline-backup")
        eventually(lambda: len(list(folder.glob("*.backup"))) == count, f"there are not {count} backups")
        return sorted(folder.glob("*.backup"))


def wait_for_series(query, label, expected):
    """Waits until the results of a query to Prometheus have exactly these values of a label."""

    def problem():
        url = f"http://admin:9090/api/v1/query?query={urllib.parse.quote(query)}"
        with contextlib.suppress(OSError), urllib.request.urlopen(url, timeout=20) as response:
            found = [it["metric"] for it in json.load(response)["data"]["result"]]
            return None if {it[label] for it in found} == expected else f"{query}: {found}, expected {expected}"
        return "Prometheus does not answer"

    wait_while(problem, 30, interval=0.5)


class Application:
    """Clients of the balancer that never reconnect. Each write appends to a new key, so a repeated one shows."""

    def __init__(self, login):
        self.login, self.counts, self.done = login, [0] * WRITERS, threading.Event()
        self.pool = concurrent.futures.ThreadPoolExecutor(WRITERS)

    def connect(self):
        return Connection(9000, 60, login=self.login)

    def write(self, writer):
        with self.connect() as client:
            while not self.done.wait(0.005):
                key = b"%d:%d" % (writer, self.counts[writer])
                equal(client.call("APPEND", key, VALUE + key), len(VALUE + key))
                self.counts[writer] += 1

    def acknowledged(self):
        """Waits for further writes of each client, and returns the keys of all acknowledged ones."""
        goals = [count + 20 for count in self.counts]

        def has_progressed():
            for writer in self.writers:
                if writer.done():
                    writer.result()
            return all(count >= goal for count, goal in zip(self.counts, goals, strict=True))

        eventually(has_progressed, "a client makes no progress")
        return self.keys()

    def keys(self):
        return [b"%d:%d" % (writer, number) for writer, count in enumerate(self.counts) for number in range(count)]

    def __enter__(self):
        eventually(lambda: succeeds(lambda: self.connect().close(), OSError), "the balancer accepts no login")
        self.writers = [self.pool.submit(self.write, writer) for writer in range(WRITERS)]
        return self

    def __exit__(self, *_):
        self.done.set()
        self.pool.shutdown()
        for writer in self.writers:
            writer.result()


def check_keys(target, keys):
    with target.connect() as client:
        values = client.call("MGET", *keys)
    equal([key for key, value in zip(keys, values, strict=True) if value != VALUE + key], [], "lost or repeated writes")


def change_machines(operator, application, nodes, boot):
    # The loss of the leader is the harder case.
    equal(operator.call("node-1", "FAILOVER", "TO", "node-3", PORT), "OK")
    nodes["node-3"].kill_services()
    wait_for_series('ALERTS{alertname="MarlineNodeDown"}', "instance", {"node-3:8101"})
    nodes |= {name: boot(name) for name in ("node-3", "node-4")}
    for title, members in (
        ("Replace a machine", FIRST_MEMBERS),
        ("Add a machine", (*FIRST_MEMBERS, "node-4")),
        ("Remove a machine", LAST_MEMBERS),
    ):
        operator.follow(title)
        operator.check_members(members)
        check_keys(application, application.acknowledged())


def rotate_keys(operator, nodes):
    keyrings = [nodes[host].path("/var/lib/marline-keys/node.keys") for host in LAST_MEMBERS]
    before = {file: file.read_text() for file in keyrings}
    operator.follow("Rotate encryption keys")
    equal([file for file in keyrings if file.read_text() == before[file]], [], "unchanged keyrings")


def renew_certificates(operator):
    before = {operator.certificate(host) for host in LAST_MEMBERS}
    operator.follow("Renew certificates")
    eventually(lambda: before.isdisjoint(map(operator.certificate, LAST_MEMBERS)), "an old certificate", interval=0.5)


def undo_flushall(operator, application):
    with application.connect() as client:
        equal(client.call("FLUSHALL"), Error("NOPERM"))
        equal(client.call("SET", "changed", "before"), "OK")
        equal(operator.call("node-4", "FLUSHALL"), "OK")
        equal(client.call("SET", "changed", "after", "GET"), None)
        application.acknowledged()
        operator.follow("Undo a FLUSHALL")
        equal(client.call("GET", "changed"), b"after")


def add_capacity(operator, application, boot):
    added = ("node-5", "node-6")
    for name in added:
        boot(name)
    operator.follow("Add capacity")
    operator.check_members((*LAST_MEMBERS, *added))
    check_keys(application, application.acknowledged())
    for host in added:
        contains(operator.call(host, "INFO", "KEYSPACE"), b"db0:keys=")


def check_backups(operator, contents):
    """The operator's keyring alone opens each backup, which has all writes from before its start."""
    for number, (file, keys) in enumerate(zip(operator.wait_for_backups(2), contents, strict=True), 1):
        contains(operator.machine.run(f"marline backup --verify {file}"), f"key {number}")
        with Server() as server:
            run_import(server, file, fails=True)
            run_import(server, file, "--encryption-keys", operator.files / "backup.keys")
            check_keys(server, keys)


@scenario(only_marline=True, seconds=300, counts_writes=True)
def the_production_walk_through_loses_no_acknowledged_write():
    with systems(current_hosts()) as boot:
        nodes, operator = {name: boot(name) for name in FIRST_MEMBERS}, Operator(boot("admin"))
        boot("app-1", is_hub=True)
        for title in ("Create secrets and users", "Start the nodes", "Start the balancer"):
            operator.follow(title)
        log = nodes["node-1"].path("/var/log/marline.out").read_text()
        hint = re.search(r"try: (marline cli .*)", log)[1].replace("FILE", "/etc/marline/ca.pem")
        contains(nodes["node-1"].run(f"{hint} ping || true"), "NOAUTH")
        with Application(operator.login("app")) as application:
            backed_up = [application.acknowledged()]
            operator.follow("Schedule backups")
            operator.wait_for_backups(1)
            operator.follow("Monitor with Prometheus")
            operator.check_members(FIRST_MEMBERS)
            wait_for_series("marline_backup_age_seconds < 600", "job", {"marline"})
            operator.follow("Check the cluster")
            change_machines(operator, application, nodes, boot)
            backed_up.append(application.acknowledged())
            rotate_keys(operator, nodes)
            check_backups(operator, backed_up)
            renew_certificates(operator)
            undo_flushall(operator, application)
            add_capacity(operator, application, boot)
            equal(operator.sections, [], "sections that were not followed")
            for host in LAST_MEMBERS:
                operator.machine.run(f"marline doctor --user admin {host}:{PORT}")
            wait_for_series("up == 0 or marline_health > 0", "instance", set())
            # Only machines that have joined later remain.
            nodes["node-1"].kill_services()
            application.acknowledged()
        check_keys(application, application.keys())
        files = [file for file in nodes["node-1"].path("/var/lib/marline").rglob("*") if file.is_file()]
        check(files and not any(VALUE in file.read_bytes() for file in files), "the files are not encrypted")
        return f"{sum(application.counts)} acknowledged writes"
