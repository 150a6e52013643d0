"""The longest time for which a server answers no client while a single large collection is built, saved and removed.

    list hash set zset stream    one node, beside other servers
    replica                      a cluster of three nodes: one of them lost its data, and receives each collection again

A client sends PING and GET of another key in turn. The figure is its longest wait for a reply in milliseconds, without the
time in which the client or the server was ready to run but another process had the processor. The baseline is what the same
client measures while nothing else happens.

Marline keeps a log (--sync 1s); the other servers write nothing but what BGSAVE saves.
"""

import argparse
import contextlib
import functools
import multiprocessing
import os
import pathlib
import shutil
import signal
import sys
import time

from benchmark import LOAD_CORE, NONE, SERVER_CORE, environment, interrupt, running
from support.cluster import Cluster
from support.harness import check
from support.server import REDIS, Server, eventually

# Elements per command, and commands whose replies are pending.
ELEMENTS, COMMANDS = 100, 10
# An operation continues in the background after its reply: freeing memory, for example.
AFTER_SECONDS = 2
TYPES = ("list", "hash", "set", "zset", "stream")
OPERATIONS = {"DEL": ("DEL", "large"), "UNLINK": ("UNLINK", "large"), "expiry": ("PEXPIRE", "large", "1"),
              "overwritten by SET": ("SET", "large", "x")}


def waited_ns(pid):
    """Nanoseconds for which the main thread of a process was ready to run, but did not."""
    return int(pathlib.Path(f"/proc/{pid}/task/{pid}/schedstat").read_bytes().split()[1])


def probe(server, begun, stopped, result):
    """Puts the longest wait in milliseconds into `result`."""
    longest = 0
    with server.connect(120) as connection:
        connection.call("SET", "small", "x")
        begun.set()
        while not stopped.is_set():
            for command in (b"PING\r\n", b"GET small\r\n"):
                ready, start = waited_ns(server.process.pid) + waited_ns(os.getpid()), time.perf_counter_ns()
                connection.send(command)
                connection.read_reply()
                took = time.perf_counter_ns() - start
                if took > longest:
                    took -= waited_ns(server.process.pid) + waited_ns(os.getpid()) - ready
                    longest = max(longest, took)
            time.sleep(0.0002)
    result.value = longest / 1e6


@contextlib.contextmanager
def probing(server):
    """Measures during the block; then the value of the result is the longest wait in milliseconds."""
    begun, stopped, result = multiprocessing.Event(), multiprocessing.Event(), multiprocessing.Value("d", 0)
    process = multiprocessing.Process(target=probe, args=(server, begun, stopped, result))
    process.start()
    check(begun.wait(30), "the server does not answer")
    try:
        yield result
    finally:
        stopped.set()
        process.join()
    check(process.exitcode == 0, "the measuring client has failed")


@functools.cache
def template(kind):
    """One command in RESP with places for the numbers of its elements, and how often each number occurs."""
    verb, element, elements = {
        "list": ("RPUSH", ["member:%09d"], ELEMENTS), "set": ("SADD", ["member:%09d"], ELEMENTS),
        "hash": ("HSET", ["field:%09d", "value:%09d"], ELEMENTS), "zset": ("ZADD", ["%09d", "member:%09d"], ELEMENTS),
        "stream": ("XADD", ["1-%09d", "field", "value:%09d"], 1)}[kind]
    words = [verb, "large", *element * elements]
    text = "".join(f"${len(word % 0 if '%' in word else word)}\r\n{word}\r\n" for word in words)
    return f"*{len(words)}\r\n{text}".encode(), elements, len(element) if kind != "stream" else 2


def build(server, kind, count):
    """Adds the elements in short pipelines."""
    command, elements, places = template(kind)
    commands = COMMANDS * ELEMENTS // elements
    with server.connect(120) as connection:
        for first in range(1, count + 1, ELEMENTS * COMMANDS):
            numbers = range(first, first + ELEMENTS * COMMANDS)
            # The scores of a sorted set are in another order than its members.
            firsts = [number * 7919 % count for number in numbers] if kind == "zset" else numbers
            words = numbers if places == 1 else [word for pair in zip(firsts, numbers) for word in pair]
            connection.send(command * commands % tuple(words))
            for _ in range(commands):
                connection.read_reply()


def build_apart(server, kind, count):
    """In another process, because this one measures."""
    process = multiprocessing.Process(target=build, args=(server, kind, count))
    process.start()
    process.join()
    check(process.exitcode == 0, f"the {kind} was not built")


def save(server):
    check(not str(server.call("BGSAVE")).startswith("ERR"), "BGSAVE has failed")
    time.sleep(0.1)
    eventually(lambda: b"rdb_bgsave_in_progress:0" in server.call("INFO", "PERSISTENCE", timeout=120), "BGSAVE does not end", 300, 0.1)


def measure_type(server, kind, count, is_marline):
    """{operation: longest wait}"""
    results = {}
    with probing(server) as result:
        time.sleep(AFTER_SECONDS * 2)
    results["baseline"] = result.value
    for operation, command in OPERATIONS.items():
        if operation == "DEL" or is_marline:
            with probing(server) as result:
                build_apart(server, kind, count)
            results["built"] = max(results.get("built", 0), result.value)
        else:
            # In Marline, copies share their memory.
            server.call("COPY", "copy", "large", timeout=120)
        if operation == "DEL":
            with probing(server) as result:
                save(server)
            results["BGSAVE"] = result.value
            if not is_marline:
                server.call("COPY", "large", "copy", timeout=120)
        with probing(server) as result:
            server.call(*command, timeout=120)
            time.sleep(AFTER_SECONDS)
        results[operation] = result.value
        server.call("DEL", "large", timeout=120)
    return results


def measure_replica(kind, count):
    """The same for the leader that sends a collection, and the node that receives it."""
    with Cluster(options=["--sync", "1s"]) as cluster:
        leader = cluster.busiest_leader()
        with probing(leader) as result:
            time.sleep(AFTER_SECONDS * 2)
        results = {"baseline": result.value}
        build_apart(leader, kind, count)
        follower = next(node for node in cluster.nodes if node is not cluster.busiest_leader())
        leader = cluster.busiest_leader()
        follower.kill()
        shutil.rmtree(follower.data)
        with probing(leader) as sent:
            follower.start()
            with probing(follower) as received:
                cluster.wait_until_fully_replicated()
                cluster.wait_until_caught_up()
        check(follower.shards()["0"]["keys"] == leader.shards()["0"]["keys"], "the replica is not complete")
        return {**results, "leader": sent.value, "new replica": received.value}


def print_table(title, columns):
    """`columns`: {server: {operation: milliseconds}}"""
    rows = list(dict.fromkeys(operation for results in columns.values() for operation in results))
    print(f"\n| {title} | {' | '.join(columns)} |\n|{'---|' * (len(columns) + 1)}")
    for row in rows:
        cells = [f"{results[row]:.1f} ms" if row in results else NONE for results in columns.values()]
        print(f"| {row} | {' | '.join(cells)} |", flush=True)


def main():
    parser = argparse.ArgumentParser(prog="scripts/bench stalls", description=__doc__,
                                     formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("cases", nargs="*", choices=[*TYPES, "replica", []], metavar="CASE", help="without one, all cases run")
    parser.add_argument("--elements", type=int, default=10_000_000, help="elements of each collection (10,000,000)")
    parser.add_argument("--peers", nargs="*", default=["redis-server"], metavar="PROGRAM", help="other servers (redis-server)")
    options = parser.parse_args()
    signal.signal(signal.SIGINT, interrupt)
    signal.signal(signal.SIGTERM, interrupt)
    os.sched_setaffinity(0, {int(LOAD_CORE)})
    print("\n".join([" ".join(["scripts/bench stalls", *sys.argv[1:]]), *environment(options.peers)]), flush=True)
    count = options.elements // (ELEMENTS * COMMANDS) * ELEMENTS * COMMANDS
    for kind in [kind for kind in TYPES if not options.cases or kind in options.cases]:
        columns = {}
        for program in [*options.peers, None]:
            server = Server(REDIS if program else None, ["--sync", "off" if program else "1s"], data="data",
                            prefix=["taskset", "-c", SERVER_CORE], environment={"REDIS_SERVER": program or ""})
            with running({"": server}):
                columns[program or "Marline"] = measure_type(server, kind, count, not program)
        print_table(f"{kind} of {count:,}", columns)
    if not options.cases or "replica" in options.cases:
        os.sched_setaffinity(0, range(os.cpu_count()))
        print_table(f"{count:,} elements sent to a new replica", {kind: measure_replica(kind, count) for kind in TYPES})


if __name__ == "__main__":
    main()
