"""Client libraries in each of their modes, which increment counters on one cluster."""

import contextlib
import sys
import time

from support.harness import PROGRAMS
from support.programs import APPS, worker
from support.server import eventually

MODES = ("balancer", "follower", "cluster", "sentinel")
LIBRARIES = {"redis-py": MODES, "ioredis": MODES, "node-redis": MODES, "GLIDE": MODES[:3]}


class Counter:
    def __init__(self, library, mode, path):
        self.library, self.mode, self.path = library, mode, path

    def __str__(self):
        return f"{self.library} ({self.mode})"

    def results(self, since=0):
        """(time, value) of each command; the value of one that has failed is None."""
        rows = [line.split(" ", 2) for line in self.path.read_text().split("\n")[:-1] if line[:1].isdigit()]
        return [(float(at), int(it) if it.isdigit() else None) for at, it, *_ in rows if float(at) >= since]

    def cost(self, since):
        """The number of errors after a time, and the seconds without a successful command."""
        results = self.results(since)
        times = [since, *(at for at, value in results if value)]
        return len(results) + 1 - len(times), max(b - a for a, b in zip(times, times[1:], strict=False))


def wait_for_counters(counters):
    now = time.time()
    for counter in counters:
        eventually(lambda it=counter: sum(bool(value) for _, value in it.results(now)) >= 10, f"{counter} is stuck")


@contextlib.contextmanager
def counting(cluster, balancer, directory):
    """Yields a running Counter for each library and mode. The leader is the last node in their lists."""
    eventually(cluster.has_preferred_leaders, "the leadership has not returned", 30)
    leader = cluster.busiest_leader()
    ports = ",".join(str(node.port) for node in sorted(cluster.nodes, key=lambda node: node is leader))
    counters = [Counter(it, mode, directory / f"{it}-{mode}") for it, modes in LIBRARIES.items() for mode in modes]
    with contextlib.ExitStack() as stack:
        for it in counters:
            is_python = it.library in ("redis-py", "GLIDE")
            program = (sys.executable, APPS / "counter.py") if is_python else ("node", PROGRAMS / "node/counter.mjs")
            mode = "plain" if it.mode in MODES[:2] else it.mode
            target = balancer.port if it.mode == "balancer" else ports
            stack.enter_context(worker(*program, it.library, mode, target, log=it.path))
        wait_for_counters(counters)
        yield counters
