"""Kills a node under load, or cuts its power, again and again: no acknowledged write may be lost."""

import random
import time

from faults.crash.load import Load, read_database
from faults.crash.model import Model
from support.harness import check
from support.server import eventually

# Fewer acknowledged writes per cycle are too few for a test.
WRITES_MIN = 100
SNAPSHOTS = [("SAVE",), ("BGSAVE",), ("BGSAVE",)]
ROTATIONS = [("KEY", "ROTATE")]
PROBLEMS_SHOWN = 6


class Statistics:
    def __init__(self):
        self.cycles = self.acknowledged = self.unknown = self.reads = self.admin_commands = self.lost = 0
        self.killed_loading = self.restarts = self.keys = self.power_failures = self.writes_lost = self.names_lost = 0
        self.start = time.monotonic()

    def add(self, load, model):
        """Adds a load whose node was killed."""
        load.join()
        self.cycles += 1
        self.acknowledged += sum(writer.acknowledged for writer in load.writers)
        self.unknown += len(model.unacknowledged())
        self.reads += load.reader.reads
        self.admin_commands += load.administrator.done if load.administrator else 0

    def __str__(self):
        text = (f"{self.cycles} cycles, {self.acknowledged:,} writes acknowledged, {self.unknown:,} unknown, "
                f"{self.reads:,} reads, {self.keys:,} keys compared, "
                f"{self.admin_commands} snapshots and key rotations, "
                f"{self.restarts} starts interrupted ({self.killed_loading} while loading)")
        if self.power_failures:
            text += (f", {self.power_failures} power failures discarded {self.writes_lost:,} unsynced writes and "
                     f"{self.names_lost:,} directory changes")
        return f"{text}, lost={self.lost}, {time.monotonic() - self.start:.0f} s"


def check_database(node, model, statistics):
    """Compares all keys with the model, and continues from there."""
    database = read_database(node, model)
    statistics.keys += len(database)
    problems = model.problems(database)
    statistics.lost += sum(problem.lost for problem in problems)
    lines = [f"{problem.kind} {problem.key}: {problem.text}" for problem in problems[:PROBLEMS_SHOWN]]
    check(not problems, f"cycle {statistics.cycles}, {len(problems)} problems, lost={statistics.lost}\n"
          + "\n".join(lines))
    model.reset(database)


def start_with_interruptions(node, rng, statistics):
    """Starts the node. One time in four it is killed while it starts, at most three times."""
    for _ in range(3):
        if rng.random() >= 0.25:
            break
        node.launch()
        time.sleep(rng.uniform(0, 0.08))
        if rng.random() < 0.5:
            statistics.killed_loading += "LOADING" in str(node.first_reply())
        code = node.process.poll()
        check(code in (None, 0), f"the node did not start: exit code {code}\n{node.log_text()}")
        node.kill()
        statistics.restarts += 1
    node.start()


def load_and_kill(node, model, rng, statistics):
    commands = SNAPSHOTS + (ROTATIONS if node.keyring else [])
    load = Load(node, model, rng.random(), commands)
    time.sleep(rng.uniform(0.05, 0.9))
    eventually(lambda: sum(writer.acknowledged for writer in load.writers) >= WRITES_MIN
               or not all(writer.is_alive() for writer in load.writers), "too few writes are acknowledged")
    code = node.process.poll()
    check(code is None, f"the node exited by itself with code {code}\n{node.log_text()}")
    node.kill()
    statistics.add(load, model)


def check_writes(statistics, cycles):
    """Fails if there were too few writes for a test."""
    check(statistics.acknowledged >= cycles * WRITES_MIN,
          f"only {statistics.acknowledged} writes were acknowledged in {cycles} cycles")
    check(cycles < 10 or statistics.unknown, "no node was killed during a write")


def kill_cycles(cycles, seed, statistics, node):
    """kill -9 at random moments, and SIGTERM at the end."""
    rng, model = random.Random(seed), Model()
    for cycle in range(cycles):
        start_with_interruptions(node, rng, statistics)
        check_database(node, model, statistics)
        load_and_kill(node, model, rng, statistics)
        if cycle % 10 == 9:
            node.check_data()
            print(f"    {statistics}", flush=True)
    node.start()
    check_database(node, model, statistics)
    code = node.terminate()
    check(code == 0, f"exit code {code} after SIGTERM")
    node.check_data()
    node.start()
    check_database(node, model, statistics)
    check_writes(statistics, cycles)


def lose_power(node, rng, statistics):
    loss = node.disk.lose_power(rng)
    statistics.power_failures += 1
    statistics.writes_lost += loss.writes_lost
    statistics.names_lost += loss.names_lost
    check(node.disk.syncs or node.sync != "always", "the faulty disk saw no sync: the node does not use it")
    node.disk.begin_journal()


def power_cycles(cycles, seed, statistics, node):
    """Kills the node and discards a random part of what was not synced, as a power failure does; sometimes again while
    the node starts."""
    rng, model = random.Random(seed), Model()
    node.disk.begin_journal()
    for _ in range(cycles):
        start_with_interruptions(node, rng, statistics)
        check_database(node, model, statistics)
        node.disk.slow_sync_ms = rng.choice([0, 3, 15])
        load_and_kill(node, model, rng, statistics)
        node.disk.slow_sync_ms = 0
        lose_power(node, rng, statistics)
        while rng.random() < 0.3:
            node.launch()
            time.sleep(rng.uniform(0, 0.15))
            node.kill()
            lose_power(node, rng, statistics)
    node.start()
    check_database(node, model, statistics)
    check_writes(statistics, cycles)
