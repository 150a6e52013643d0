"""What all benchmarks share: options, servers that take turns, loads, and the table of results.

The servers under comparison run at the same time and are measured in turn (A B A B ...); the table shows medians. So a
slow minute of the machine affects both.
"""

import argparse
import contextlib
import os
import pathlib
import shutil
import signal
import statistics
import subprocess
import sys
import tempfile
import time

ROOT = pathlib.Path(__file__).resolve().parents[2]
sys.path.insert(1, str(ROOT / "tests"))

from support.harness import check, compile_c  # noqa: E402
from support.server import marline_binary  # noqa: E402

# With two cores or more: one for the server, one for the load.
SERVER_CORE, LOAD_CORE = "0", "1"
CONNECTIONS = 50
FILL_CHUNK, FILL_CHUNKS_PENDING = 1000, 4
SYNCS_MEASURED = 50
# A load that uses more of its core than this may be the limit itself.
LOAD_BUSY = 0.9
LOAD_FIELDS = ["commands", "rate", "p50_us", "p99_us", "p999_us", "max_us", "cpu", "errors"]
NONE = "-"


class Benchmark:
    """Measures cases and collects the rows of the table."""

    def __init__(self, options):
        self.options, self.rows = options, []
        # Tables with other columns: {title: rows}. The first row is the head.
        self.tables = {}
        # Ends the servers that several cases share.
        self.shared = contextlib.ExitStack()

    def row(self, load, peer, marline, ratio=NONE):
        self.rows.append([load, peer, marline, ratio])
        print("  " + " | ".join(self.rows[-1]), flush=True)

    def table_row(self, title, cells):
        """Adds {column: text} to the table with this title."""
        self.tables.setdefault(title, [list(cells)]).append(list(cells.values()))
        print("  " + " | ".join(cells.values()), flush=True)

    def alternate(self, functions, rounds=None):
        """Calls all functions in turn, by default `--rounds` times; returns {name: median of each number they return}."""
        results = {name: [] for name in functions}
        for _ in range(rounds or self.options.rounds):
            for name, function in functions.items():
                results[name].append(function())
        return {name: [statistics.median(column) for column in zip(*rows)] for name, rows in results.items()}

    def compare(self, load, servers, measure):
        """Adds a row. `measure(server)` returns (commands per second, CPU nanoseconds of the server per command).
        The last server is compared with the one of the others that takes the least CPU time."""
        medians = self.alternate({name: lambda server=server: measure(server) for name, server in servers.items()})
        _, (marline_rate, marline_cpu) = medians.popitem()
        name, (rate, cpu) = min(medians.items(), key=lambda item: item[1][1])
        if len(medians) > 1:
            load += f" ({name})"
        self.row(load, f"{rate:,.0f}/s, CPU {cpu:,.0f} ns", f"{marline_rate:,.0f}/s, CPU {marline_cpu:,.0f} ns",
                 f"{marline_rate / rate:.2f}x, CPU {cpu / marline_cpu:.2f}x")

    def redis_benchmark(self, servers, command, pipeline, *arguments, connections=CONNECTIONS):
        """A function for `compare`, which runs redis-benchmark for about `--seconds`. `command`: the name of one of its tests,
        or a command with its arguments."""
        test = ["-t", command.lower()] if isinstance(command, str) else []
        words = [] if test else list(command)

        def measure(server, requests):
            return run_redis_benchmark(server, requests, pipeline, [*test, *arguments, *words], connections)

        # The first run warms up, and shows how many requests are needed.
        few = 5000 * pipeline
        fastest = max(measure(server, few)[0] for server in servers.values())
        requests = max(few, int(fastest * self.options.seconds) // 1000 * 1000)
        return lambda server: measure(server, requests)


def goal_row(benchmark: Benchmark, what: str, measured: str, goal: str, is_met: bool) -> None:
    """Adds a row to the table of goals."""
    benchmark.table_row("Goals", {"what": what, "measured": measured, "goal": goal, "met": "yes" if is_met else "NO"})


def redis_benchmark_command(server, requests, pipeline, arguments, connections=CONNECTIONS):
    tls = ["--tls", "--cacert", server.authority] if server.tls else []
    return ["taskset", "-c", LOAD_CORE, "redis-benchmark", "-p", str(server.port), "-c", str(connections), "-q", "--csv",
            "-n", str(requests), "-P", str(pipeline), *tls, *arguments]


def run_redis_benchmark(server, requests, pipeline, arguments, connections=CONNECTIONS):
    """(commands per second, CPU nanoseconds of the server per command)"""
    cpu = server.cpu_ns()
    command = redis_benchmark_command(server, requests, pipeline, arguments, connections)
    done = subprocess.run(command, capture_output=True, text=True, timeout=300)
    check(done.returncode == 0, f"redis-benchmark {' '.join(arguments)}: {done.stderr}")
    # The first column is the command, whose quotes are not escaped. Six latencies follow the rate.
    rate = float(done.stdout.split('","')[-7])
    return rate, (server.cpu_ns() - cpu) / requests


@contextlib.contextmanager
def running(servers):
    """Starts {name: server} together; ends and removes them afterwards."""
    try:
        for server in servers.values():
            server.launch()
        for server in servers.values():
            server.wait_until_ready()
        yield servers
    finally:
        for server in servers.values():
            server.kill()
            server.close()


def key(number):
    """The names of keys, as in load.c."""
    return "key:%012d" % number


def fill(server, count, value_bytes=32):
    """Sets `count` keys, pipelined on one connection; returns the keys per second."""
    command = b"*3\r\n$3\r\nSET\r\n$16\r\nkey:%%012d\r\n$%d\r\n%%0%dd\r\n" % (value_bytes, value_bytes)
    start = time.monotonic()
    with server.connect(60) as connection:
        pending = []
        for first in range(0, count, FILL_CHUNK):
            numbers = range(first, min(first + FILL_CHUNK, count))
            connection.send(b"".join([command % (number, number) for number in numbers]))
            pending.append(b"+OK\r\n" * len(numbers))
            while pending and (len(pending) > FILL_CHUNKS_PENDING or numbers.stop == count):
                replies = pending.pop(0)
                check(connection.read_bytes(len(replies)) == replies, "a key was not stored")
    return count / (time.monotonic() - start)


def load_command(ports, connections, pipeline, get_percent, keys, value_bytes, seconds, rate=0, options=()):
    """The command that runs load.c, which describes the arguments."""
    numbers = [connections, pipeline, get_percent, keys, value_bytes, seconds, rate]
    return [compile_c(ROOT / "scripts/benchmarks/load.c", "-O2"), *options, ",".join(map(str, ports)), *map(str, numbers)]


def load_result(process, seconds):
    """Waits for load.c; returns its figures by LOAD_FIELDS."""
    output, _ = process.communicate(timeout=seconds + 60)
    check(process.returncode == 0, "the load has failed")
    return dict(zip(LOAD_FIELDS, map(float, output.split())))


def run_load(command, seconds):
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        return load_result(process, seconds)


def sync_ms():
    """The median time of an fdatasync after a small append, in the directory of the data."""
    times = []
    with tempfile.TemporaryFile(buffering=0) as file:
        for _ in range(SYNCS_MEASURED):
            file.write(b"x" * 300)
            start = time.monotonic()
            os.fdatasync(file.fileno())
            times.append(time.monotonic() - start)
    return 1000 * statistics.median(times)


def environment(programs):
    """Describes the machine and the versions of the programs."""
    file_system = subprocess.check_output(["stat", "-f", "-c", "%T", tempfile.gettempdir()], text=True)
    lines = [f"{os.cpu_count()} cores; {file_system.strip()}, fdatasync {sync_ms():.1f} ms"]
    for program in [marline_binary(), *programs]:
        if program == "redis-server":
            program = os.environ.get("REDIS_SERVER") or program
        if shutil.which(program):
            done = subprocess.run([program, "--version"], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
            lines.append((done.stdout.splitlines() or [program])[0])
    return lines


def print_table(head, *rows):
    print()
    for row in [head, ["---"] * len(head), *rows]:
        print("| " + " | ".join(row) + " |")


def interrupt(*_):
    """Interrupts once. Further signals are ignored, so that all servers are ended."""
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    signal.signal(signal.SIGTERM, signal.SIG_IGN)
    raise KeyboardInterrupt


def main(program, description, cases, peer="Redis", keys=10_000_000, programs=("redis-server",), add_options=None):
    """Runs the chosen cases, prints their table, returns the options. `keys`: default of --keys; `programs`: peers."""
    parser = argparse.ArgumentParser(prog=program, description=description,
                                     formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("cases", nargs="*", choices=[*cases, []], metavar="CASE", help="without one, all cases run")
    parser.add_argument("--rounds", type=int, default=5, help="measurements of each server (%(default)s)")
    parser.add_argument("--seconds", type=float, default=5, help="approximate length of a measurement (%(default)s)")
    parser.add_argument("--keys", type=int, default=keys, help=f"keys in cases with a large data set ({keys:,})")
    parser.add_argument("--quick", action="store_true", help="one round of at most 1 s and a tenth of the keys, for a trial")
    parser.add_argument("--directory", help="parent directory of all data (default: the system's temporary directory)")
    if add_options:
        add_options(parser)
    options = parser.parse_args()
    if options.quick:
        options.rounds, options.seconds, options.keys = 1, min(1, options.seconds), options.keys // 10
    signal.signal(signal.SIGINT, interrupt)
    signal.signal(signal.SIGTERM, interrupt)
    benchmark = Benchmark(options)
    try:
        with tempfile.TemporaryDirectory(prefix="marline-bench-", dir=options.directory) as directory, benchmark.shared:
            tempfile.tempdir = directory
            lines = [" ".join([program, *sys.argv[1:]]),
                     f"{options.rounds} rounds of {options.seconds:g} s, medians",
                     *environment(getattr(options, "peers", programs))]
            print("\n".join(lines), flush=True)
            for name in options.cases or cases:
                print(f"{name}:", flush=True)
                cases[name](benchmark)
    except KeyboardInterrupt:
        sys.exit("interrupted")
    print("\n" + "\n".join(lines))
    if benchmark.rows:
        print_table(["load", peer, "Marline", "ratio"], *benchmark.rows)
    for title, rows in benchmark.tables.items():
        print(f"\n### {title}")
        print_table(*rows)
    return options
