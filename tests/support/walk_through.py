"""The cluster of docs/production.md on the machines of `support.systems`: its operator and its application."""

import concurrent.futures
import contextlib
import json
import re
import ssl
import threading
import urllib.parse
import urllib.request

from support.harness import equal
from support.named_hosts import PORT
from support.programs import succeeds
from support.server import ROOT, Connection, eventually, wait_while

WRITERS = 4
VALUE = b"a value that no file may reveal: "
FIRST_MEMBERS = ("node-1", "node-2", "node-3")


def blocks(page, title):
    """The code blocks of the section of a page that has this title."""
    (section,) = re.findall(rf"^#+ {title}\n(.*?)(?=^## |\Z)", (ROOT / page).read_text(), re.DOTALL | re.MULTILINE)
    return re.findall(r"^ *```sh\n(.*?)^ *```", section, re.DOTALL | re.MULTILINE)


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
        self.done.clear()
        self.pool = concurrent.futures.ThreadPoolExecutor(WRITERS)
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


def start_cluster(boot):
    """Follows the page up to the balancer. Returns the operator, and the machines of the nodes by name."""
    nodes, operator = {name: boot(name) for name in FIRST_MEMBERS}, Operator(boot("admin"))
    boot("app-1", is_hub=True)
    for title in ("Create secrets and users", "Start the nodes", "Start the balancer"):
        operator.follow(title)
    return operator, nodes
