"""Runs jobs of Celery, Sidekiq and BullMQ on a cluster of three nodes whose leader is killed again and again.

Each library has a producer and workers, which never stop. A job appends its number to a file. Every job whose enqueue call has
succeeded must be executed. Prints how many were lost, and how many were executed more than once.

With --shards, there are five nodes, of which any is killed. All libraries use the balancer and their default names, RQ,
Dramatiq and Django take part, and no job may be executed twice.

With MARLINE_BIN=tests/support/redis-wrapper, a redis-server that syncs every write is killed and started again.
"""

import argparse
import collections
import contextlib
import functools
import pathlib
import random
import signal
import sys
import tempfile
import threading
import time

sys.path.insert(1, str(pathlib.Path(__file__).resolve().parents[2]))

import kombu  # noqa: E402
import redis  # noqa: E402

from support.balancer import Balancer  # noqa: E402
from support.cluster import Cluster  # noqa: E402
from support.harness import PROGRAMS  # noqa: E402
from support.programs import celery_tasks, worker  # noqa: E402
from support.server import Server, eventually, is_redis  # noqa: E402

WORKERS = 2
# Without another executed job for this time, the missing ones are lost.
QUIET_SECONDS = 30


class Jobs:
    """The files in which a library records its jobs."""

    def __init__(self, home, library):
        self.enqueued, self.executed = home / f"{library}.enqueued", home / f"{library}.executed"
        # The output of the producer, and of the workers.
        self.producer_log, self.worker_log = home / f"{library}.producer.log", home / f"{library}.worker.log"
        self.enqueued.touch()
        self.executed.touch()

    def runs(self):
        """(number, time) of each execution."""
        lines = map(str.split, self.executed.read_text().splitlines())
        return [(int(number), float(time)) for number, time in lines]

    def missing(self):
        return sorted(set(map(int, self.enqueued.read_text().split())) - {number for number, _ in self.runs()})

    def row(self):
        runs = self.runs()
        counts, times = collections.Counter(number for number, _ in runs), sorted(time for _, time in runs)
        longest = max((after - before for before, after in zip(times, times[1:])), default=0)
        return [len(self.enqueued.read_text().split()), len(counts), len(self.missing()),
                sum(count > 1 for count in counts.values()), f"{longest:.1f} s"]


@contextlib.contextmanager
def celery(ports, jobs):
    """With several ports, it connects to the next one if a node is lost."""
    stopped = threading.Event()

    def produce():
        number = 0
        with open(jobs.enqueued, "a", buffering=1) as file, celery_tasks.create_app(*ports) as app:
            while not stopped.wait(0.02):
                # After a lost connection, kombu also raises AttributeError.
                with contextlib.suppress(kombu.exceptions.OperationalError, redis.RedisError, AttributeError):
                    app.tasks["append"].delay(str(jobs.executed), number)
                    file.write(f"{number}\n")
                number += 1
    with contextlib.ExitStack() as stack:
        for number in range(WORKERS):
            stack.enter_context(worker(sys.executable, "celery_tasks.py", ",".join(map(str, ports)), f"worker{number}",
                                       log=f"{jobs.worker_log}{number}"))
        producer = threading.Thread(target=produce)
        producer.start()

        def stop():
            stopped.set()
            producer.join()
        stack.callback(stop)
        yield stop


@contextlib.contextmanager
def sidekiq(ports, jobs):
    url = f"redis://127.0.0.1:{ports[0]}/2"
    with worker("sidekiq", "-r", "./sidekiq_appends.rb", "-c", WORKERS, "-q", "even", "-q", "default", log=jobs.worker_log, REDIS_URL=url), contextlib.ExitStack() as stack:
        stack.enter_context(worker("ruby", "sidekiq_appends.rb", jobs.executed, jobs.enqueued, log=jobs.producer_log, REDIS_URL=url, EVEN_QUEUE="even"))
        yield stack.close


@contextlib.contextmanager
def bullmq(ports, jobs):
    """With several ports, it is a client of the cluster."""
    command = ["node", PROGRAMS / "node/bullmq_appends.mjs", ",".join(map(str, ports)), jobs.executed]
    with worker(*command, log=jobs.worker_log), contextlib.ExitStack() as stack:
        stack.enter_context(worker(*command, jobs.enqueued, log=jobs.producer_log))
        yield stack.close


@contextlib.contextmanager
def python_queue(name, ports, jobs):
    command = [sys.executable, "django_appends.py" if name == "Django" else "queue_appends.py", name, ports[0], jobs.executed]
    with worker(*command, log=jobs.worker_log), contextlib.ExitStack() as stack:
        stack.enter_context(worker(*command, jobs.enqueued, log=jobs.producer_log))
        yield stack.close


# Each with whether it connects to the nodes themselves, in place of the balancer.
LIBRARIES = {"Celery": (celery, False), "Sidekiq": (sidekiq, False), "BullMQ": (bullmq, True)}
# Not part of a run without names: a job is lost if the killed node was about to deliver it, as with Redis.
OTHERS = {"Celery-without-balancer": (celery, True)}
OTHERS |= {name: (functools.partial(python_queue, name), False) for name in ("RQ", "Dramatiq", "Django")}


@contextlib.contextmanager
def servers(shards, rng):
    """The ports of all nodes, that of the balancer, and a function that kills and restarts the leader."""
    if is_redis():
        with Server(data="data") as server:
            def restart(seconds):
                server.kill()
                time.sleep(seconds)
                server.start()
            yield [server.port], server.port, restart
        return
    places = [("127.0.0.1", ())] * (3 if shards == 1 else 5)
    with Cluster(places=places, shards=shards) as cluster, Balancer(cluster.nodes) as balancer:
        eventually(balancer.knows_leaders, "the balancer does not know the leaders")

        def restart(seconds):
            leader = cluster.busiest_leader() if shards == 1 or rng.random() < 0.5 else rng.choice(cluster.nodes)
            leader.kill()
            time.sleep(seconds)
            leader.start()
            cluster.wait_until_caught_up()
        yield cluster.ports if shards == 1 else [balancer.port], balancer.port, restart


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("libraries", nargs="*", choices=[*LIBRARIES, *OTHERS, []], metavar="LIBRARY", help="without one, all at once")
    parser.add_argument("--kills", type=int, default=100, help="how often a leader is killed (100)")
    parser.add_argument("--seed", type=int, default=time.time_ns() % 10**9, help="seed of the times between kills; printed first")
    parser.add_argument("--shards", type=int, default=1, help="number of shards (1)")
    options = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    print(f"seed {options.seed}", flush=True)
    rng, home = random.Random(options.seed), pathlib.Path(tempfile.mkdtemp(prefix="marline-jobs-"))
    all_jobs = {library: Jobs(home, library) for library in options.libraries or [*LIBRARIES, *["RQ", "Dramatiq", "Django"] * (options.shards > 1)]}
    with servers(options.shards, rng) as (ports, balancer, restart), contextlib.ExitStack() as stack:
        producers = []
        for library, jobs in all_jobs.items():
            run, is_direct = (LIBRARIES | OTHERS)[library]
            producers.append(stack.enter_context(run(ports if is_direct else [balancer], jobs)))
        for library, jobs in all_jobs.items():
            eventually(jobs.runs, f"{library} runs no job", 60)
        for _ in range(options.kills):
            time.sleep(rng.uniform(1, 2))
            restart(rng.uniform(0, 1.5))
        for stop in producers:
            stop()
        since, counts = time.monotonic(), None
        while any(jobs.missing() for jobs in all_jobs.values()) and time.monotonic() - since < QUIET_SECONDS:
            if counts != (counts := [len(jobs.runs()) for jobs in all_jobs.values()]):
                since = time.monotonic()
            time.sleep(0.5)
        rows = [[library, *jobs.row()] for library, jobs in all_jobs.items()]
    columns = ["library", "enqueued", "executed", "lost", "repeated", "longest time without a job"]
    for row in [columns, ["---"] * len(columns), *rows]:
        print(f"| {' | '.join(map(str, row))} |")
    lost = {library: missing for library, jobs in all_jobs.items() if (missing := jobs.missing())}
    for library, numbers in lost.items():
        print(f"lost jobs of {library}: {numbers}")
    has_failed = lost or options.shards > 1 and any(row[4] for row in rows)
    if has_failed:
        print(f"the files with the numbers of all jobs, and the output of the programs, are in {home}")
    return 1 if has_failed else 0


if __name__ == "__main__":
    sys.exit(main())
