"""Runs `marline map` again and again on a cluster of three nodes while workers and leaders are killed. Every result must arrive
exactly once, in the order of the input."""

import argparse
import contextlib
import pathlib
import random
import signal
import sys
import time

sys.path.insert(1, str(pathlib.Path(__file__).resolve().parents[2]))

from support.cluster import Cluster  # noqa: E402
from support.jobs import Worker, directory, finish, start  # noqa: E402
from support.server import Server  # noqa: E402

WORKERS, FILES = 3, 40
PROGRAM = ["sh", "-c", "sleep 0.2; cat; echo $MARLINE_TASK"]


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--kills", type=int, default=100, help="how often a worker or a leader is killed (100)")
    parser.add_argument("--seed", type=int, default=time.time_ns() % 10**9, help="seed of the times between kills; printed first")
    options = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    print(f"seed {options.seed}", flush=True)
    rng, kills, jobs, lost, doubled, longest = random.Random(options.seed), 0, 0, 0, 0, 0
    files = {f"{number:03}": f"{number}\n" * 100 for number in range(FILES)}
    expected = [f"{content}{number}\n" for number, content in enumerate(files.values())]
    # A busy disk delays a node that starts.
    Server.start_seconds = 100
    with Cluster() as cluster, directory(files) as path, contextlib.ExitStack() as stack:
        workers = [stack.enter_context(Worker(cluster.nodes, "slow", *PROGRAM)) for _ in range(WORKERS)]
        while kills < options.kills:
            begun, process = time.monotonic(), start(cluster.nodes, "slow", "--input", path)
            while process.poll() is None and kills < options.kills:
                time.sleep(rng.uniform(0.2, 3))
                kills += 1
                if rng.random() < 0.5:
                    leader = cluster.busiest_leader()
                    leader.kill()
                    time.sleep(rng.uniform(0, 1))
                    leader.start()
                    cluster.wait_until_caught_up()
                else:
                    number = rng.randrange(WORKERS)
                    workers[number].send(signal.SIGKILL)
                    workers[number] = stack.enter_context(Worker(cluster.nodes, "slow", *PROGRAM))
            output, _ = finish(process, timeout=300)
            jobs, longest = jobs + 1, max(longest, time.monotonic() - begun)
            counts = [output.count(f"{number}\n" * 100) for number in range(FILES)]
            lost, doubled = lost + counts.count(0), doubled + sum(count > 1 for count in counts)
            print(f"{kills} kills, {jobs} jobs of {FILES} tasks, longest {longest:.0f} s: {lost} results lost, {doubled} doubled", flush=True)
            if output != "".join(expected):
                print(f"the output differs from the expected one:\n{output[:2000]}")
                return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
