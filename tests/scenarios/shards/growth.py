"""Applications on a full cache notice nothing while their cluster grows, is spread, and gets other machines."""

import contextlib
import re
import sys
import time

from support import moves
from support.balancer import balanced_cluster
from support.cluster import Node
from support.copying import tool
from support.deployment import info
from support.harness import PROGRAMS, equal, scenario
from support.programs import celery_tasks, worker
from support.server import eventually

OPTIONS = ["--maxmemory", "32mb", "--maxmemory-policy", "volatile-lru"]
COLD_BYTES = 10_000
# The rounds that each application completes between two changes of the cluster.
ROUNDS = 5


class Applications:
    """The clients, which know only the balancer. Their programs report to files in `home`."""

    def __init__(self, home):
        self.home, self.gate, self.tasks = home, home / "gate", 0
        (home / "tasks").touch()

    @contextlib.contextmanager
    def running(self, port):
        with (
            worker("node", PROGRAMS / "node/growth.mjs", port, self.gate, log=self.home / "node"),
            worker(sys.executable, "django_growth.py", port, self.gate, log=self.home / "django"),
            worker(sys.executable, "celery_tasks.py", port, "worker", log=self.home / "celery"),
            celery_tasks.create_app(port) as app,
        ):
            with moves.repeating(lambda number: self.send_tasks(app, number)):
                yield
            self.gate.touch()
            eventually(lambda: len(self.reported("done")) == 2, "the applications do not end", 60, 0.2)
            eventually(lambda: len(self.executed_tasks()) >= self.tasks, "tasks of Celery are missing", 60, 0.2)

    def send_tasks(self, app, number):
        """Sends a task that records its number, and one with a result."""
        app.tasks["append"].delay(str(self.home / "tasks"), number)
        self.tasks += 1
        result = app.tasks["add"].delay(number, 1)
        eventually(result.ready, "a task of Celery has no result", 60, 0.05)
        equal(result.result, number + 1, "result of a task")
        time.sleep(0.1)

    def reported(self, word):
        """The rest of each line that begins with a word."""
        text = "".join((self.home / it).read_text() for it in ("node", "django"))
        return re.findall(rf"^{word} ?(.*)\n", text, re.MULTILINE)

    def executed_tasks(self):
        return [int(it.split()[0]) for it in (self.home / "tasks").read_text().splitlines()]

    def check_no_errors(self, when):
        warnings = re.findall(r".*(?:WARNING|ERROR|CRITICAL)/.*", (self.home / "celery").read_text())
        equal(self.reported("error") + warnings, [], f"errors {when}")

    def check_progress(self, when):
        """Each application goes on, and none has had an error."""

        def rounds():
            self.check_no_errors(when)
            return [len(self.executed_tasks()), *(len(self.reported(it)) for it in ("executed", "limited", "served"))]

        goals = [it + ROUNDS for it in rounds()]
        eventually(
            lambda: all(now >= goal for now, goal in zip(rounds(), goals, strict=True)),
            f"an application has stopped {when}",
            60,
            0.2,
        )


def evicted(cluster):
    return sum(int(info(it, "stats")["evicted_keys"]) for it in cluster.running())


def fill_up(cluster, balancer):
    """Writes keys that are never read, until some are evicted."""
    before = evicted(cluster)
    with balancer.connect() as client:
        for first in range(0, 20_000, 100):
            sets = [("SET", f"cold:{before}:{it}", "x" * COLD_BYTES, "EX", 3600) for it in range(first, first + 100)]
            equal(set(client.pipeline(sets)), {"OK"})
            if evicted(cluster) > before:
                return
    raise AssertionError("no key is evicted")


def join(cluster):
    node = Node(len(cluster.nodes) + 1, ["--join", cluster.running()[-1].address, *OPTIONS])
    cluster.nodes.append(node)
    node.start()
    eventually(node.is_ready, f"{node} does not join", 60)


@scenario(only_marline=True, counts_writes=True, alone=True, seconds=400)
def applications_on_a_full_cache_notice_no_growth_and_no_replacement(tmp_path):
    applications = Applications(tmp_path)
    with balanced_cluster(options=OPTIONS) as (cluster, balancer):
        fill_up(cluster, balancer)
        with applications.running(balancer.port):
            applications.check_progress("on three nodes")
            for _ in range(3):
                join(cluster)
            applications.check_progress("on six nodes")
            tool("spread", "--force", cluster.nodes[0].address, "")
            applications.check_progress("after the spread")
            eventually(lambda: all(it.key_count() for it in cluster.nodes), "a node has no keys", 60, 0.5)
            fill_up(cluster, balancer)
            for node in cluster.running():
                join(cluster)
                tool("leave", node.address)
                node.terminate()
                applications.check_progress(f"after the replacement of {node}")
            fill_up(cluster, balancer)
            applications.check_progress("on the new nodes")
        applications.check_no_errors("at the end")
        equal([it.number for it in cluster.running()], list(range(7, 13)), "remaining nodes")
        jobs = [sorted(map(int, applications.reported(it))) for it in ("executed", "enqueued")]
        equal(*jobs, "executed jobs of BullMQ")
        equal(sorted(applications.executed_tasks()), list(range(applications.tasks)), "executed tasks of Celery")
