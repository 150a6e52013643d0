"""Measures the processes during a run, and compares the two quiet phases."""

import contextlib
import dataclasses
import os
import pathlib
import statistics
import threading

from endurance.faults import Failure
from support.caps import MEBIBYTE
from support.disk import written_to_files

SAMPLE_SECONDS = 1
DIFFERENCE_MAX = 0.2
# The series, with their units. The figure of a phase is the median of a level, and the rate of a counter.
LEVELS = {
    "memory of the nodes": "MiB",
    "used_memory of the nodes": "MiB",
    "memory of the SQL engines": "MiB",
    "memory of the balancer": "MiB",
    "disk space": "MiB",
    "descriptors": "",
}
WRITTEN, CPU, COMMANDS = "bytes written", "CPU time of the nodes", "commands of the loads"
PAYLOAD = "values that the loads write"
COUNTERS = {WRITTEN: "MiB/s", PAYLOAD: "MiB/s", CPU: "ms/s", COMMANDS: "1/s"}
UNITS = LEVELS | COUNTERS
# Ratios do not depend on whether the loads have kept their pace.
AMPLIFICATION, COST = "bytes written for each byte", "CPU time for each command"
RATIOS = {AMPLIFICATION: "", COST: "µs"}


def field(path, name):
    """The number after `name:` in a file of /proc."""
    return int(pathlib.Path(path).read_text().partition(f"{name}:")[2].split()[0])


def resident(pid):
    """Without the pages of the program: all processes share them, and each new kind of request adds some for good."""
    return field(f"/proc/{pid}/status", "RssAnon") / 1024


def counters(pid):
    written = written_to_files(pid)
    user, system = pathlib.Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[11:13]
    return {WRITTEN: written / MEBIBYTE, CPU: (int(user) + int(system)) * 1000 / os.sysconf("SC_CLK_TCK")}


@dataclasses.dataclass
class Sample:
    """`values`: the levels, and what the counters have added in the `length` seconds since the previous sample."""

    seconds: float
    length: float
    values: dict

    def value(self, name):
        return self.values[name] / (self.length if name in COUNTERS else 1)


@dataclasses.dataclass
class Phase:
    """`figures`: the medians and rates of the series. `commands`: (calls, microseconds) of each command."""

    figures: dict
    commands: dict


class Series:
    """Takes samples on a thread of its own, within `with`."""

    def __init__(self, site, loads):
        self.site, self.loads, self.samples, self.stopped = site, loads, [], threading.Event()
        self.previous, self.time = {}, site.journal.now()

    def __enter__(self):
        threading.Thread(target=self.work, daemon=True).start()
        return self

    def __exit__(self, *_):
        self.stopped.set()

    def work(self):
        while not self.stopped.wait(SAMPLE_SECONDS):
            with self.site.journal.checking("measurements"):
                self.sample()

    def sample(self):
        values, balancer = dict.fromkeys(UNITS, 0), self.site.balancer.process.pid
        totals = {it: {COMMANDS: it.client.commands, PAYLOAD: it.client.payload / MEBIBYTE} for it in self.loads}
        # A process may end at any moment.
        ended = contextlib.suppress(OSError, IndexError)
        for node in list(self.site.nodes):
            with ended:
                values["disk space"] += self.site.disk_bytes(node) / MEBIBYTE
                pid = node.pid()
                totals[pid] = counters(pid)
                values["memory of the nodes"] += resident(pid)
                values["used_memory of the nodes"] += int(node.info("memory").get("used_memory", 0)) / MEBIBYTE
                values["descriptors"] += len(os.listdir(f"/proc/{pid}/fd"))
                values["memory of the SQL engines"] += resident(node.engine)
                values["descriptors"] += len(os.listdir(f"/proc/{node.engine}/fd"))
        with ended:
            values["memory of the balancer"] = resident(balancer)
            values["descriptors"] += len(os.listdir(f"/proc/{balancer}/fd"))
        for source, counts in totals.items():
            for name, count in counts.items():
                values[name] += count - self.previous.get(source, counts)[name]
        now = self.site.journal.now()
        self.samples.append(Sample(now, now - self.time, values))
        self.previous, self.time = totals, now

    def command_statistics(self):
        """{(process, command): (calls, microseconds)}"""
        result = {}
        for node in self.site.nodes:
            for name, text in node.info("commandstats").items():
                numbers = dict(it.split("=") for it in text.split(","))
                result[node.pid(), name.removeprefix("cmdstat_")] = int(numbers["calls"]), int(numbers["usec"])
        return result

    def measure(self, seconds):
        """Waits for that time, and returns its Phase."""
        first, before = len(self.samples), self.command_statistics()
        self.stopped.wait(seconds)
        samples, commands = self.samples[first:], {}
        for (pid, name), (calls, micros) in self.command_statistics().items():
            (old_calls, old_micros), total = before.get((pid, name), (0, 0)), commands.get(name, (0, 0))
            commands[name] = total[0] + calls - old_calls, total[1] + micros - old_micros
        figures = {name: statistics.median(it.values[name] for it in samples) for name in LEVELS}
        # Each round of snapshots raises the disk space for a while, so its median jumps between two levels.
        figures["disk space"] = statistics.fmean(it.values["disk space"] for it in samples)
        length = sum(it.length for it in samples)
        figures |= {name: sum(it.values[name] for it in samples) / length for name in COUNTERS}
        figures[AMPLIFICATION] = figures[WRITTEN] / max(figures[PAYLOAD], 1e-6)
        figures[COST] = 1000 * figures[CPU] / max(figures[COMMANDS], 1e-6)
        return Phase(figures, commands)


def compare(journal, early, late):
    for name in [*LEVELS, AMPLIFICATION]:
        with journal.checking(name):
            before, after = early.figures[name], late.figures[name]
            if abs(after - before) > DIFFERENCE_MAX * before:
                kind = "has grown" if after > before else "has shrunk"
                raise Failure(kind, f"from {before:.1f} to {after:.1f} {LEVELS.get(name, '')}")


def table(early, late):
    """The lines of a table in Markdown."""
    rows = [(name, unit, early.figures[name], late.figures[name]) for name, unit in (UNITS | RATIOS).items()]
    for name in sorted(early.commands.keys() & late.commands.keys()):
        counts = early.commands[name], late.commands[name]
        if all(calls >= 5 for calls, _ in counts) and not name.startswith(("repl", "cluster")):
            rows.append((f"execution of {name.upper()}", "µs", *(micros / calls for calls, micros in counts)))
    lines = [f"| {'series':32} | unit  |     early |      late | change |", "|---|---|---:|---:|---:|"]
    for name, unit, before, after in rows:
        change = f"{after / before - 1:+.0%}" if before else ""
        lines.append(f"| {name:32} | {unit:5} | {before:9.1f} | {after:9.1f} | {change:>6} |")
    return lines
