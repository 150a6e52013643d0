"""What the death of the leader costs each client library, in each of its modes, with its default settings.

All of them increment a counter every 10 ms on three nodes. The leader is killed, and started again when all have
continued, or after --patience. Prints the median and the longest time without a successful command, and the errors.
"""

import argparse
import contextlib
import pathlib
import statistics
import tempfile
import time

import benchmark  # noqa: F401 (finds the modules of the tests)
from support.balancer import balanced_cluster
from support.counters import counting, wait_for_counters
from support.server import eventually


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--faults", type=int, default=10, help="number of deaths (default: 10)")
    parser.add_argument(
        "--patience", type=float, default=10, help="seconds that a leader is dead at most (default: 10)"
    )
    options = parser.parse_args()
    with contextlib.ExitStack() as stack:
        directory = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory()))
        cluster, balancer = stack.enter_context(balanced_cluster())
        counters = stack.enter_context(counting(cluster, balancer, directory))
        costs: dict[str, list[tuple[int, float]]] = {str(it): [] for it in counters}
        for _ in range(options.faults):
            leader, since = cluster.busiest_leader(), time.time()
            leader.kill()
            while time.time() < since + options.patience and not all(
                any(value for _, value in it.results(since + 1.5)) for it in counters
            ):
                time.sleep(0.5)
            leader.start()
            wait_for_counters(counters)
            for it in counters:
                costs[str(it)].append(it.cost(since))
            eventually(cluster.has_preferred_leaders, "the leadership does not return")
            wait_for_counters(counters)
    for name, all_costs in costs.items():
        errors, seconds = zip(*all_costs, strict=True)
        median = statistics.median(seconds)
        print(
            f"{name:24} median {median:5.1f} s   longest {max(seconds):5.1f} s   {statistics.median(errors):g} errors"
        )


if __name__ == "__main__":
    main()
