"""An application moves from Redis with Sentinel to three nodes and back, with the commands of docs/migration.md."""

import contextlib
import re
import subprocess

from support.cluster import Cluster
from support.copying import Tool, peer, sentinel
from support.harness import PROGRAMS, check, contains, equal, run, scenario
from support.server import REDIS_8, ROOT, eventually, patience


def documented(title, ports):
    """The words of each command below a title, with other ports."""
    section = re.search(rf"^## {title}\n(.*?)^## ", (ROOT / "docs/migration.md").read_text(), re.DOTALL | re.MULTILINE)
    lines = re.findall(r"^ *((?:marline|redis-cli) .*)$", section[1], re.MULTILINE)
    return [re.sub(r"\b\d{4,5}\b", lambda port: str(ports[int(port[0])]), line).split() for line in lines]


@contextlib.contextmanager
def process(*command, **options):
    with subprocess.Popen(list(map(str, command)), stdin=subprocess.DEVNULL, **options) as running:
        try:
            yield running
        finally:
            running.kill()


class Application:
    """The BullMQ application, whose only setting is the addresses of the sentinels."""

    def __init__(self, home):
        self.home = home
        for name in ("enqueued", "executed"):
            (home / name).touch()

    def jobs(self, name):
        return sorted((self.home / name).read_text().split())

    @contextlib.contextmanager
    def running(self, sentinels, *options):
        with process("node", PROGRAMS / "node/bullmq_sentinel.mjs", sentinels, self.home, *options) as running:
            self.wait_for_jobs()
            yield
            running.terminate()
            equal(running.wait(patience(30)), 0, "exit code of the application")

    def wait_for_jobs(self):
        goal = len(self.jobs("executed")) + 5
        eventually(lambda: len(self.jobs("executed")) >= goal, "the application executes no jobs", 60)

    def move(self, sentinels, command):
        """Copies while the application runs, then stops both."""
        with contextlib.ExitStack() as stack:
            with self.running(sentinels):
                copy = stack.enter_context(Tool(*command[1:]))
                copy.wait_for()
                self.wait_for_jobs()
            contains(copy.interrupt(), "different: 0")
        check(len(self.jobs("enqueued")) > len(self.jobs("executed")), "no job waits during the move")


@scenario(only_marline=True, seconds=400)
def bullmq_moves_from_redis_with_sentinel_to_three_nodes_and_back():
    """Only addresses change, and every job runs exactly once."""
    with peer(REDIS_8) as master, peer(REDIS_8) as replica, Cluster() as cluster, contextlib.ExitStack() as stack:
        equal(replica.call("REPLICAOF", "127.0.0.1", master.port), "OK")
        port = stack.enter_context(sentinel(master))
        ports = {26379: port, 6379: master.port, **dict(zip((8001, 8002, 8003), cluster.ports, strict=True))}
        find_master, move_in = documented("From Redis with Sentinel", ports)
        (move_back,) = documented("Back to Redis", ports)
        application, nodes = Application(master.home), ",".join(node.address for node in cluster.nodes)

        with application.running(f"127.0.0.1:{port}"):
            equal(run(*find_master).split(), ["127.0.0.1", str(master.port)])
        application.move(f"127.0.0.1:{port}", move_in)
        last_id = master.call("GET", "bull:orders:id")
        with application.running(nodes):
            equal(master.call("GET", "bull:orders:id"), last_id, "the last job that Redis has")
        application.move(nodes, move_back)
        with application.running(f"127.0.0.1:{port}", "drain"):
            eventually(lambda: set(application.jobs("enqueued")) <= set(application.jobs("executed")), "jobs are lost")
        equal(application.jobs("executed"), application.jobs("enqueued"), "executed jobs")
        equal(len(set(application.jobs("enqueued"))), int(master.call("GET", "bull:orders:id")), "ids of jobs")
