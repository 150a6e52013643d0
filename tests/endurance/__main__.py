"""Runs all loads on full nodes, with an operator and a bad neighbour. See docs/internals/endurance.md."""

import argparse
import contextlib
import dataclasses
import os
import pathlib
import random
import shutil
import signal
import sys
import tempfile
import time

from endurance import chart, expected, neighbour, routine, series
from endurance.faults import Journal
from endurance.loads import all_loads
from endurance.site import Site
from endurance.sizes import TURNOVER_SECONDS, Sizes
from support.harness import PROGRAMS, Skip, check
from support.server import ROOT, marline_binary

# The parts of the time: each quiet phase, and the end of the routine and of the disturbances.
QUIET_SHARE, ROUTINE_END, DISTURBANCES_END = 0.15, 0.28, 0.78
# The pause after each activity, in which its late effects still count as its own.
PAUSE_SECONDS = 2
CACHE_AGE_SECONDS = 4
FULL_SHARE = 0.9
ROUTINE = [routine.rolling_restart, routine.join_and_leave, routine.spread, routine.kill]
DISTURBANCES = [*neighbour.ACTS, routine.mass_deletion, routine.new_password]


@dataclasses.dataclass
class Plan:
    """What the seed and the options have chosen."""

    seed: int
    seconds: float
    nodes: int
    spread: list
    rng: random.Random

    @property
    def quiet_seconds(self):
        return self.seconds * QUIET_SHARE


def title(action):
    return action.__name__.replace("_", " ")


class Run:
    def __init__(self, site, plan, only):
        self.site, self.plan, self.only, self.journal = site, plan, only, site.journal
        self.loads, self.series, self.phases, self.is_complete = [], None, [], False

    def perform(self, action):
        if self.only and action.__name__ not in self.only:
            return
        with self.journal.activity(title(action)):
            with self.journal.checking(title(action)):
                if action in neighbour.ACTS:
                    with self.site.client("neighbour", stall_seconds=60) as client:
                        action(self.site, client, self.plan.rng)
                else:
                    action(self.site, self.plan, self.loads)
            time.sleep(PAUSE_SECONDS)
            self.restore_limits()

    def restore_limits(self):
        """Restarts the nodes that the watchdog has given more memory after repeated crashes."""
        for node in [it for it in self.site.nodes if it.factor > 1]:
            with self.journal.activity("rolling restart"), self.journal.checking("rolling restart"):
                routine.restart(self.site, node)

    def repeat(self, actions, share):
        """Performs further actions while the longest one would end before that share of the time."""
        names, end = set(map(title, actions)), self.plan.seconds * share
        lengths = [it.end - it.start for it in self.journal.activities if it.name in names and it.end]
        while lengths and self.journal.now() + max(lengths) < end:
            self.perform(self.plan.rng.choice(actions))

    def be_quiet(self, name):
        with self.journal.activity(name):
            self.phases.append(self.series.measure(self.plan.quiet_seconds))

    def start(self, stack):
        with self.journal.activity("setup"):
            self.site.start(self.plan.nodes)
            self.loads = [load(self.site, self.plan) for load in all_loads().values()]
            self.series = stack.enter_context(series.Series(self.site, self.loads))
            for load in self.loads:
                stack.callback(load.close)
                stack.callback(load.stopped.set)
            # The cache comes last, because it fills the memory that is left.
            for load in sorted(self.loads, key=lambda load: load.name == "cache"):
                load.prepare()
            # Idle times have whole seconds, as in Redis: until the cache has aged, no key is hotter than its keys.
            time.sleep(CACHE_AGE_SECONDS)
        for load in self.loads:
            load.thread.start()

    def endure(self):
        """No node is restarted between the quiet phases, because that would hide a leak."""
        for action in ROUTINE:
            self.perform(action)
        self.repeat([routine.rolling_restart, routine.kill], ROUTINE_END)
        self.be_quiet("early quiet phase")
        for action in self.plan.rng.sample(DISTURBANCES, len(DISTURBANCES)):
            self.perform(action)
        self.repeat(DISTURBANCES, DISTURBANCES_END)
        self.be_quiet("late quiet phase")
        if self.plan.quiet_seconds >= TURNOVER_SECONDS:
            series.compare(self.journal, *self.phases)
        with self.journal.checking("full nodes"):
            check(any(int(it.info("stats").get("evicted_keys", 0)) for it in self.site.nodes), "no key was evicted")
            # The sizes of the manual must let a node use its `maxmemory`. Five nodes are not equally full.
            fullest = max(int(it.info("memory").get("used_memory", 0)) for it in self.site.nodes)
            check(fullest > self.site.sizes.share(FULL_SHARE), f"the fullest node has only {fullest >> 20} MiB")
        # The nodes must load what they have stored, and the balancer must restore the new logins.
        self.perform(routine.rolling_restart)

    def finish(self):
        with self.journal.activity("last checks"):
            for load in self.loads:
                load.stopped.set()
            for load in self.loads:
                load.thread.join(120)
                with self.journal.checking(load.name), self.site.client("app") as client:
                    check(not load.thread.is_alive(), "the load hangs")
                    # Expected faults must not leave a load without its checks.
                    check(load.steps > load.attempts / 2, f"only {load.steps} of {load.attempts} steps have succeeded")
                    load.verify(client)
            with self.journal.checking("restore drill"):
                routine.restore_drill(self.site, self.plan, self.loads)
        self.is_complete = True


def report(run, heading, directory):
    journal = run.journal
    lines = ["", *series.table(*run.phases), ""] if len(run.phases) == 2 else [""]
    for name, it in expected.EXPECTED.items():
        faults = journal.expected.get(name)
        lines.append(f"expected ({len(faults)}): {name}. {it.description}" if faults else f"not seen: {name}")
    for name, faults in journal.unexpected.items():
        lines.append(f"FAILED {name} (count: {len(faults)}), first {faults[0]}")
    directory.mkdir(parents=True, exist_ok=True)
    (directory / "chart.svg").write_text(chart.draw(heading, run.series.samples if run.series else [], journal))
    start = time.strftime("%H:%M:%S", time.gmtime(time.time() - journal.now()))
    origin = f"{' '.join(['scripts/soak endurance', *sys.argv[1:]])}, with {marline_binary()}, from {start} UTC"
    (directory / "report.md").write_text("\n".join([heading, origin, *lines, ""]))
    faults = [(it, name) for group in (journal.expected, journal.unexpected) for name in group for it in group[name]]
    faults.sort(key=lambda pair: pair[0].seconds)
    (directory / "faults.log").write_text(
        "".join(f"[{name}] {it}\n" if name == it.name else f"[{name}] {it.name} {it}\n" for it, name in faults)
    )
    for log in run.site.home.glob("*.log"):
        shutil.copy(log, directory)
    print(*lines, f"the chart and the logs are in {directory}", sep="\n")
    print("{} passed, {} failed".format(*journal.totals()))


def parse_options():
    parser = argparse.ArgumentParser(prog="scripts/soak endurance", description=__doc__)
    add, names = parser.add_argument, [it.__name__ for it in ROUTINE + DISTURBANCES]
    add("--minutes", type=float, default=10, help="length of the run; each activity takes place at least once (10)")
    add("--seed", type=int, default=random.randrange(10**9), help="chooses the nodes, what is spread, and the loads")
    add("--nodes", type=int, choices=(1, 3, 5), help="number of nodes, instead of the seed's")
    add("--maxmemory", type=int, default=128, metavar="MIB", help="all other sizes follow from it (128)")
    add("--tiering", type=int, default=0, metavar="MIB", help="tiering-size, which the cache fills too (0)")
    add("--containers", action="store_true", help="limit each node by a cgroup instead of ulimit -d")
    add("--only", nargs="+", choices=names, metavar="ACTIVITY", help=f"only these of: {', '.join(names)}")
    add("--output", type=pathlib.Path, metavar="DIRECTORY", help="for the chart and the logs (target/endurance/SEED)")
    options = parser.parse_args()
    if options.minutes < 0.5 or options.maxmemory < 32:
        parser.error("a run needs at least half a minute, and a maxmemory of 32 MiB")
    if os.geteuid() != 0:
        parser.error("the run mounts file systems: start it as root, or with unshare --map-root-user --mount")
    return options


def interrupt(number, _):
    ignore_signals()
    sys.exit(128 + number)


def ignore_signals():
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda *_: None)


def check_programs():
    if not os.access(marline_binary(), os.X_OK):
        raise Skip(f"{marline_binary()} is no program")
    if not (PROGRAMS / "node/node_modules/bullmq").exists():
        raise Skip("BullMQ is not installed: scripts/install")


def main():
    options = parse_options()
    rng, sizes = random.Random(options.seed), Sizes(options.maxmemory, options.tiering)
    nodes = rng.choice([1, 3, 5])
    spread = [load.spreadable for load in all_loads().values() if load.spreadable and rng.random() < 0.5]
    plan = Plan(options.seed, options.minutes * 60, options.nodes or nodes, spread, rng)
    heading = (
        f"seed {plan.seed}, {options.minutes:g} minutes, nodes: {plan.nodes}, each with maxmemory {sizes.maxmemory} "
        f"MiB, tiering-size {sizes.tiering} MiB, memory {sizes.memory} MiB, disk {sizes.disk} MiB; "
        f"spread prefixes: {' '.join(['account:', *spread])}"
    )
    print(heading, flush=True)
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, interrupt)
    journal, exit_code = Journal(expected.explain), 0
    with tempfile.TemporaryDirectory(prefix="marline-endurance-") as home:
        try:
            check_programs()
            # Each quiet phase then has the writes of one backup.
            site = Site(pathlib.Path(home), sizes, journal, round(plan.quiet_seconds), options.containers)
            run = Run(site, plan, options.only)
        except Skip as reason:
            sys.exit(f"FAILED setup: {reason}\n0 passed, 1 failed")
        with run.site, contextlib.ExitStack() as stack:
            try:
                with journal.checking("run"):
                    run.start(stack)
                    run.endure()
                    run.finish()
                if not run.is_complete:
                    journal.record("run", "incomplete", "a fault has ended the run early")
            except SystemExit as interruption:
                exit_code = interruption.code
                journal.record("run", "incomplete", "it was interrupted")
            finally:
                ignore_signals()
                journal.is_closed = True
        report(run, heading, options.output or ROOT / f"target/endurance/{plan.seed}")
    return exit_code or int(bool(journal.unexpected))


if __name__ == "__main__":
    sys.exit(main())
