"""Three nodes of Marline, compared with three members of etcd and with a redis-server that has two replicas.

    writes      linearizable SET, 256 connections, P=1 and 16, --sync always; etcd: /v3/kv/put
    reads       linearizable GET, likewise; etcd: /v3/kv/range
    replicated  SET, 50 connections, P=16, --sync 1s; Redis with asynchronous replication, and WAIT 1 after each batch
    forwarding  SET and GET, 50 connections, P=16, --sync 1s: keys of two nodes sent to them, and to the third node
    balancer    SET and GET, 50 connections, P=1 and 16, --sync 1s: to the leader, through marline balance, and haproxy
    kill        longest time between two acknowledged writes when the leader is killed and restarted
    pause       the same when the leader is stopped with SIGSTOP for 5 s
    elections   changes of the term without a fault: SET, 256 connections, P=16, --sync always
    join        errors and duration when a fourth node joins while 20 connections read and write (50 % each)
    idle        CPU time of each node of a cluster without clients

Keys are random among 100,000 (join: --keys), values have 100 bytes. All servers and the load share all cores.
Connections are distributed evenly over Marline's nodes. etcd is used through all members or through its leader alone,
whichever is faster in a trial. Its load comes from wrk, with 258 connections, because redis-benchmark and load.c do not
speak HTTP.

kill and pause: one client writes to another node, with a pause of 2 ms after each reply, and counts errors.
"""

import collections
import contextlib
import pathlib
import shutil
import signal
import statistics
import subprocess
import tempfile
import threading
import time

from bench_peers import Etcd, MarlineCluster, redis_with_replicas
from benchmark import CONNECTIONS, LOAD_BUSY, NONE, key, load_command, load_result, main, run_load
from support.resp import ErrorReply
from support.server import eventually, free_ports, marline_binary

KEYS, VALUE_BYTES = 100_000, 100
# For the benchmarks that need leaders on all nodes; the others use clusters with one shard.
SHARDS = 16
PIPELINE, ETCD_CONNECTIONS = 16, 256
JOIN_CONNECTIONS, JOIN_GET_PERCENT, JOIN_SECONDS = 20, 50, 600
PAUSE_SECONDS, IDLE_SECONDS, REST_SECONDS = 5, 20, 5
WRITE_INTERVAL = 0.002
# The writer is observed for this long after a fault, and until it had no gap of half of the calm time.
WATCH_SECONDS, CALM_SECONDS, RECOVERY_SECONDS = 3, 1, 60


def measure(benchmark, targets, connections, pipeline, get_percent, options=()):
    """(commands per second, p99 in microseconds, CPU of the load)"""
    seconds = benchmark.options.seconds
    command = load_command(targets, connections, pipeline, get_percent, KEYS, VALUE_BYTES, seconds, options=options)
    load = run_load(command, seconds)
    return load["rate"], load["p99_us"], load["cpu"]


def describe(rate, p99_us, cpu=0):
    limit = ", limited by the load" if cpu > LOAD_BUSY else ""
    return f"{rate:,.0f}/s, p99 {p99_us / 1000:,.1f} ms{limit}"


def compare_with_etcd(benchmark, command, operation, get_percent):
    missing = [program for program in ("etcd", "wrk") if not shutil.which(program)]
    if missing:
        print(f"  SKIPPED: {' and '.join(missing)} not installed; scripts/install peers installs them", flush=True)
        return
    with Etcd(KEYS, VALUE_BYTES, ETCD_CONNECTIONS) as etcd, MarlineCluster("always") as cluster:
        if get_percent:
            etcd.fill()
            cluster.fill(KEYS, VALUE_BYTES)
        through, ports = etcd.fastest_ports(operation, benchmark.options.seconds / 2)
        functions = {"etcd": lambda: etcd.run_wrk(operation, ports, benchmark.options.seconds)}
        for pipeline in (1, PIPELINE):
            functions[pipeline] = lambda pipeline=pipeline: measure(
                benchmark, cluster.ports, ETCD_CONNECTIONS, pipeline, get_percent)
        medians = benchmark.alternate(functions)
    peer = medians.pop("etcd")
    for pipeline, marline in medians.items():
        benchmark.row(f"{command}, always, {ETCD_CONNECTIONS} connections, P={pipeline}",
                      f"etcd, {through}: {describe(*peer)}", describe(*marline), f"{marline[0] / peer[0]:.1f}x")


def writes(benchmark):
    compare_with_etcd(benchmark, "SET", "put", 0)


def reads(benchmark):
    compare_with_etcd(benchmark, "GET", "range", 100)


def replicated(benchmark):
    with redis_with_replicas() as primary, MarlineCluster("1s") as cluster:
        medians = benchmark.alternate({
            "asynchronous": lambda: measure(benchmark, [primary.port], CONNECTIONS, PIPELINE, 0),
            "WAIT 1": lambda: measure(benchmark, [primary.port], CONNECTIONS, PIPELINE, 0, ["-w", "1"]),
            "Marline": lambda: measure(benchmark, cluster.ports, CONNECTIONS, PIPELINE, 0)})
    marline = medians.pop("Marline")
    for replication, peer in medians.items():
        benchmark.row(f"SET, 1s, {CONNECTIONS} connections, P={PIPELINE}, three copies",
                      f"Redis, {replication}: {describe(*peer)}", describe(*marline), f"{marline[0] / peer[0]:.2f}x")


def forwarding(benchmark):
    with MarlineCluster("1s", SHARDS) as cluster:
        cluster.fill(KEYS, VALUE_BYTES)
        through, *leaders = cluster.nodes
        keys = cluster.keys_by_leader(KEYS)
        direct = [f"{node.port}@{write_numbers(node, keys[node])}" for node in leaders]
        numbers = [number for node in leaders for number in keys[node]]
        forwarded = [f"{through.port}@{write_numbers(through, numbers)}"]
        for command, get_percent in (("SET", 0), ("GET", 100)):
            medians = benchmark.alternate({
                name: lambda targets=targets: measure(benchmark, targets, CONNECTIONS, PIPELINE, get_percent)
                for name, targets in (("direct", direct), ("forwarded", forwarded))})
            benchmark.row(f"{command}, 1s, {CONNECTIONS} connections, P={PIPELINE}, forwarded by the third node",
                          f"sent to the leaders: {describe(*medians['direct'])}", describe(*medians["forwarded"]),
                          f"{medians['forwarded'][0] / medians['direct'][0]:.2f}x")
        if cluster.keys_by_leader(KEYS) != keys:
            print("  WARNING: leaders have changed during the measurement", flush=True)


def balancer(benchmark):
    if not shutil.which("haproxy"):
        print("  SKIPPED: haproxy not installed; scripts/install peers installs it", flush=True)
        return
    with MarlineCluster("1s") as cluster, contextlib.ExitStack() as stack:
        cluster.fill(KEYS, VALUE_BYTES)
        leader = cluster.leaders()["0"].port
        own, http, peer = free_ports(3)
        servers = "".join(f"  server n{port} 127.0.0.1:{port} {'' if port == leader else 'backup'}\n" for port in cluster.ports)
        configuration = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory()), "haproxy.cfg")
        configuration.write_text(f"""defaults
  mode tcp
  timeout connect 1s
  timeout client 60s
  timeout server 60s
listen marline
  bind 127.0.0.1:{peer}
{servers}""")
        nodes = ",".join(f"127.0.0.1:{port}" for port in cluster.ports)
        for command in ([marline_binary(), "balance", "--nodes", nodes, "--port", own, "--http-port", http],
                        ["haproxy", "-f", configuration]):
            process = subprocess.Popen(list(map(str, command)), stderr=subprocess.DEVNULL)
            stack.callback(process.wait)
            stack.callback(process.terminate)
        time.sleep(2)
        for command, get_percent in (("SET", 0), ("GET", 100)):
            for pipeline in (1, PIPELINE):
                def run(port, pipeline=pipeline, get_percent=get_percent):
                    seconds = benchmark.options.seconds
                    load = run_load(load_command([port], CONNECTIONS, pipeline, get_percent, KEYS, VALUE_BYTES, seconds), seconds)
                    return load["rate"], load["p50_us"]
                medians = benchmark.alternate({"direct": lambda: run(leader), "haproxy": lambda: run(peer), "Marline": lambda: run(own)})
                (rate, p50), other, marline = medians["direct"], medians["haproxy"], medians["Marline"]
                benchmark.row(f"{command}, 1s, {CONNECTIONS} connections, P={pipeline}, through a balancer",
                              f"direct: {rate:,.0f}/s, median {p50:,.0f} us; haproxy: {other[0]:,.0f}/s, {other[1]:,.0f} us",
                              f"{marline[0]:,.0f}/s, {marline[1]:,.0f} us",
                              f"{marline[0] / rate:.2f}x direct, median {marline[1] / p50:.2f}x; {marline[0] / other[0]:.2f}x haproxy")


def write_numbers(node, numbers):
    """Writes the numbers of keys into a file for load.c."""
    path = node.home / "keys"
    path.write_text("\n".join(map(str, numbers)))
    return path


# Faults.

def kill(benchmark):
    def kill_and_restart(victim):
        victim.kill()
        return victim.launch
    measure_gaps(benchmark, "kill -9 of the leader", kill_and_restart)


def pause(benchmark):
    def stop_and_continue(victim):
        victim.process.send_signal(signal.SIGSTOP)
        time.sleep(PAUSE_SECONDS)
        victim.process.send_signal(signal.SIGCONT)
        return lambda: None
    measure_gaps(benchmark, f"SIGSTOP of the leader for {PAUSE_SECONDS} s", stop_and_continue)


def measure_gaps(benchmark, name, inject):
    """Injects faults into the leader while a client writes a key through another node. `inject(leader)` returns a
    function that repairs it."""
    gaps, errors = [], collections.Counter()
    with MarlineCluster("always") as cluster:
        set_election_timeout(benchmark, cluster)
        while (number := len(gaps)) < benchmark.options.faults:
            # A node that has returned takes its leadership back.
            time.sleep(2)
            leader = cluster.leader_of("0")
            other = cluster.nodes[(leader.number + number % 2) % 3]
            with Writer(other, key(number)) as writer:
                time.sleep(0.5)
                if cluster.leader_of("0") is not leader:
                    continue
                start = time.monotonic()
                repair = inject(leader)
                gaps.append(writer.longest_gap(start))
            errors += writer.errors
            print(f"  {number + 1}: {gaps[-1] * 1000:,.0f} ms{describe_errors(writer.errors)}", flush=True)
            repair()
            cluster.wait_until_ready()
    benchmark.row(f"time without acknowledged writes after {name}, {len(gaps)} times", NONE,
                  f"median {statistics.median(gaps):.2f} s, p99 {sorted(gaps)[(len(gaps) * 99 - 1) // 100]:.2f} s, "
                  f"longest {max(gaps):.2f} s{describe_errors(errors)}")


def set_election_timeout(benchmark, cluster):
    reply = cluster.nodes[0].call("CONFIG", "SET", "election-timeout", benchmark.options.election_timeout)
    assert reply == "OK", reply


def elections(benchmark):
    with MarlineCluster("always") as cluster:
        set_election_timeout(benchmark, cluster)
        before = int(cluster.nodes[0].shards()["0"]["term"])
        rates = [measure(benchmark, cluster.ports, ETCD_CONNECTIONS, PIPELINE, 0)[0] for _ in range(benchmark.options.rounds)]
        count = int(cluster.nodes[0].shards()["0"]["term"]) - before
    benchmark.row(f"elections under full load, timeout {benchmark.options.election_timeout} ms", NONE,
                  f"{count} in {len(rates) * benchmark.options.seconds:g} s at {statistics.median(rates):,.0f} SET/s")


def describe_errors(errors):
    return "".join(f", {count} {name}" for name, count in sorted(errors.items()))


class Writer(threading.Thread):
    """A client that writes to one key for the time of a `with` block, and records when each write was acknowledged."""

    def __init__(self, node, name):
        super().__init__(daemon=True)
        self.node, self.command = node, ("SET", name, b"v" * VALUE_BYTES)
        self.acknowledged, self.errors, self.stopping = [], collections.Counter(), False

    def run(self):
        connection = None
        while not self.stopping:
            try:
                connection = connection or self.node.connect()
                reply = connection.call(*self.command)
                if isinstance(reply, ErrorReply):
                    self.errors[reply.split()[0]] += 1
                else:
                    self.acknowledged.append(time.monotonic())
            except OSError as error:
                self.errors[type(error).__name__] += 1
                connection = None
            time.sleep(WRITE_INTERVAL)

    def longest_gap(self, start):
        """The longest time between two acknowledged writes, from the last one before `start` until they continue."""
        time.sleep(WATCH_SECONDS)
        eventually(self.is_calm, f"writes do not continue{describe_errors(self.errors)}", RECOVERY_SECONDS)
        times = [at for at in self.acknowledged if at <= start][-1:] + [at for at in self.acknowledged if at > start]
        return longest_interval(times)

    def is_calm(self):
        """Whether writes were acknowledged regularly in the last second."""
        now = time.monotonic()
        recent = [at for at in list(self.acknowledged) if at > now - CALM_SECONDS]
        return longest_interval([now - CALM_SECONDS, *recent, now]) < CALM_SECONDS / 2

    def __enter__(self):
        self.start()
        eventually(lambda: self.acknowledged, "the first write is not acknowledged", 30)
        return self

    def __exit__(self, *_):
        self.stopping = True
        self.join(timeout=5)


def longest_interval(times):
    return max(later - earlier for earlier, later in zip(times, times[1:]))


# Membership and idle nodes.

def join(benchmark):
    keys = benchmark.options.keys
    with MarlineCluster("always", SHARDS) as cluster:
        cluster.fill(keys, VALUE_BYTES)
        process = subprocess.Popen(
            load_command(cluster.ports, JOIN_CONNECTIONS, 1, JOIN_GET_PERCENT, keys, VALUE_BYTES, JOIN_SECONDS,
                         options=["-e"]),
            stdout=subprocess.PIPE, text=True)
        try:
            time.sleep(2)
            replicas_seconds, leaders_seconds = measure_join(cluster)
            time.sleep(2)
        finally:
            process.terminate()
        load = load_result(process, 0)
    benchmark.row(f"a 4th node joins, {keys:,} keys, {JOIN_CONNECTIONS} connections", NONE,
                  f"{load['errors']:,.0f} errors in {load['commands']:,.0f} commands ({load['rate']:,.0f}/s, longest "
                  f"{load['max_us'] / 1000:,.0f} ms); has its replicas after {replicas_seconds:.1f} s, leads its share "
                  f"of shards after {leaders_seconds:.1f} s")


def measure_join(cluster):
    """Starts a fourth node; returns the seconds until it is a voter of its share of replicas, and until it leads its
    share of shards."""
    share, start = SHARDS * 3 // 4, time.monotonic()
    node = cluster.join()

    def has_replicas():
        node.check_not_exited()
        return sum(line["role"] != "learner" for shard, line in node.shards().items() if shard != "meta") >= share

    eventually(has_replicas, f"the 4th node does not have {share} of {3 * SHARDS} replicas", JOIN_SECONDS / 2)
    replicas_seconds = time.monotonic() - start
    eventually(lambda: cluster.led_shards()[node] >= SHARDS // 4,
               f"the 4th node does not lead {SHARDS // 4} of {SHARDS} shards", JOIN_SECONDS / 4)
    return replicas_seconds, time.monotonic() - start


def idle(benchmark):
    with MarlineCluster("always") as cluster:
        cluster.fill(KEYS, VALUE_BYTES)
        time.sleep(REST_SECONDS)
        before = [node.cpu_ns() for node in cluster.nodes]
        time.sleep(IDLE_SECONDS)
        percents = [(node.cpu_ns() - cpu) / IDLE_SECONDS / 1e7 for node, cpu in zip(cluster.nodes, before)]
    benchmark.row(f"CPU per node, idle, {KEYS:,} keys, {IDLE_SECONDS} s", NONE,
                  ", ".join(f"{percent:.2f} %" for percent in percents))


def add_options(parser):
    parser.add_argument("--faults", type=int, default=20, help="number of faults in kill and pause (20)")
    parser.add_argument("--election-timeout", type=int, default=1000, metavar="MS", help="in kill, pause and elections (1000)")


if __name__ == "__main__":
    main("scripts/bench cluster", __doc__, {
        "writes": writes, "reads": reads, "replicated": replicated, "forwarding": forwarding, "balancer": balancer, "kill": kill,
        "pause": pause, "elections": elections, "join": join, "idle": idle}, peer="peer", keys=1_000_000,
        programs=("etcd", "haproxy", "redis-server", "wrk"), add_options=add_options)
