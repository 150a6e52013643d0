"""A node at its limits, beside Redis 8.8 with activedefrag; with goals.

    cache    resident memory and misses of a cache whose values grow from 1 to 6 kB in ten turnovers
    deleted  resident memory a minute after nine tenths of the keys are deleted
    job      memory of a job hash of 1 kB
    disk     bytes written for each byte, on 1 and on 16 shards
    queries  p99 of a small query beside eight slow ones
    turns    the longest turn of the event loop during background work on four times that size, in all shapes

--mebibytes is the maxmemory of the cache, and the size of the other data. Resident memory excludes that of the empty
server.
"""

import argparse
import contextlib
import pathlib
import random
import time
from collections.abc import Callable, Iterable, Iterator, Sequence

from bench_applications import add_peers_option, peers
from benchmark import Benchmark, goal_row, main, running

# isort: split
from support.deployment import info
from support.harness import equal
from support.resp import ErrorReply, encode
from support.server import Connection, Server, eventually

Command = tuple[object, ...]
MEBIBYTE, BATCH, TURNOVERS = 1 << 20, 200, 10
MARLINE = "Marline"
NOISE = random.Random(1).randbytes(MEBIBYTE)
WRITES: dict[str, Callable[[str, bytes], Command]] = {
    "strings": lambda key, value: ("SET", key, value),
    "hashes": lambda key, value: ("HSET", key, "name", "job", "data", value, "attempts", 0),
    "indexed documents": lambda key, value: ("HSET", key, "name", "job", "data", value, "attempts", 0),
}
INDEX = ("FT.CREATE", "docs", "SCHEMA", "name", "TAG", "attempts", "NUMERIC")


def add_options(parser: argparse.ArgumentParser) -> None:
    add_peers_option(parser)
    parser.add_argument("--mebibytes", type=int, default=1024, help="size of the data (%(default)s)")
    parser.set_defaults(rounds=1)


def each_server(benchmark: Benchmark) -> Iterator[tuple[str, Server, Connection]]:
    """The first peer, and then Marline, in memory."""
    peer = next(iter(peers(benchmark).items()))
    for name, server in (peer, (MARLINE, Server())):
        with running({name: server}), server.connect(120) as client:
            if (reply := client.call("CONFIG", "SET", "activedefrag", "yes")) != "OK":
                print(f"  {name} does not defragment: {reply}", flush=True)
            yield name, server, client


def send(client: Connection, commands: Iterable[Command]) -> list[object]:
    """The replies, of which none may be an error."""
    all_commands, replies = list(commands), []
    for start in range(0, len(all_commands), BATCH):
        replies += client.pipeline(all_commands[start : start + BATCH])
    equal([it for it in replies if isinstance(it, ErrorReply)][:1], [], "errors")
    return replies


def write(client: Connection, shape: str, numbers: Sequence[int], length: int) -> None:
    for start in range(0, len(numbers), BATCH):
        send(client, (WRITES[shape](f"k{it}", NOISE[:length]) for it in numbers[start : start + BATCH]))


def turn_over(client: Connection, shape: str, limit: int) -> tuple[float, int]:
    """Reads keys of a skewed choice, and writes the missing ones. Returns the share of misses, and the errors."""
    rng, written, reads, misses, errors = random.Random(1), 0, 0, 0, 0
    while written < TURNOVERS * limit:
        median = 1000 + 5000 * written // (TURNOVERS * limit)
        numbers = [int(limit / 100 * rng.random() ** 4) for _ in range(BATCH)]
        found = send(client, (("TOUCH", f"k{it}") for it in numbers))
        missing = [it for it, count in zip(numbers, found, strict=True) if not count]
        lengths = [rng.randrange(median * 3 // 4, median * 5 // 4) for _ in missing]
        written += sum(lengths)
        commands = [WRITES[shape](f"k{it}", NOISE[:length]) for it, length in zip(missing, lengths, strict=True)]
        errors += sum(isinstance(it, ErrorReply) for it in client.pipeline(commands))
        reads, misses = reads + len(numbers), misses + len(missing)
    return misses / reads, errors


def cache(benchmark: Benchmark) -> None:
    limit = benchmark.options.mebibytes * MEBIBYTE
    for shape in WRITES:
        resident, misses, errors = {}, {}, {}
        for name, server, client in each_server(benchmark):
            empty = server.memory()
            send(client, [("CONFIG", "SET", "maxmemory", limit, "maxmemory-policy", "allkeys-lru")])
            if shape == "indexed documents" and client.call(*INDEX) != "OK":
                print(f"  {name} has no index", flush=True)
            misses[name], errors[name] = turn_over(client, shape, limit)
            resident[name] = (server.memory() - empty) / limit
        of_peer, own = resident.values()
        goal_row(
            benchmark, f"cache of {shape}: resident, of maxmemory", f"{own:.2f} ({of_peer:.2f})", "1.2", own <= 1.2
        )
        ratio = misses[MARLINE] / next(iter(misses.values()))
        goal_row(benchmark, f"cache of {shape}: misses, of the peer's", f"{ratio:.2f}", "1.1", ratio <= 1.1)
        peer_errors, own_errors = errors.values()
        goal_row(benchmark, f"cache of {shape}: errors", f"{own_errors} ({peer_errors})", "0", own_errors == 0)


def deleted(benchmark: Benchmark) -> None:
    count, ratios = benchmark.options.mebibytes * MEBIBYTE // 1200, []
    for _, server, client in each_server(benchmark):
        empty = server.memory()
        write(client, "strings", range(count), 1200)
        send(client, (("DEL", f"k{it}") for it in random.Random(1).sample(range(count), count - count // 10)))
        time.sleep(6 if benchmark.options.quick else 60)
        ratios.append((server.memory() - empty) / (count // 10 * 1200))
    of_peer, own = ratios
    goal_row(benchmark, "resident after a deletion, of the values", f"{own:.2f} ({of_peer:.2f})", "1.5", own <= 1.5)


def finished_job(number: int) -> Command:
    """With the fields of BullMQ, and from 800 to 1,200 bytes."""
    times = (word for name in ("timestamp", "processedOn", "finishedOn") for word in (name, 1_800_000_000_000 + number))
    fields = ("name", "mail", "opts", '{"attempts":3}', "delay", 0, "priority", 0, "atm", 1, "returnvalue", "null")
    return ("HSET", f"k{number}", "data", NOISE[: 650 + number % 400], *fields, *times)


def job(benchmark: Benchmark) -> None:
    count = 100_000
    shapes: dict[str, Callable[[int], Command]] = {
        "a finished job of about 1 kB": finished_job,
        "a hash with a value of 1,000 bytes": lambda it: WRITES["hashes"](f"k{it}", NOISE[:1000]),
    }
    for name, command in shapes.items():
        sizes = []
        for _, server, client in each_server(benchmark):
            empty = server.memory()
            send(client, [*map(command, range(count)), ("MEMORY", "PURGE")])
            sizes.append((server.memory() - empty) / count)
        of_peer, own = sizes
        goal_row(benchmark, f"bytes of {name}", f"{own:.0f} ({of_peer:.0f})", "the peer's", own <= of_peer)


def written_bytes(server: Server) -> int:
    eventually(lambda: info(server, "persistence")["rdb_bgsave_in_progress"] == "0", "a snapshot does not end", 300)
    assert server.process
    lines = pathlib.Path(f"/proc/{server.process.pid}/io").read_text().splitlines()
    return int(dict(line.split(": ") for line in lines)["wchar"])


def disk(benchmark: Benchmark) -> None:
    length = 16 << 10
    count, rng = benchmark.options.mebibytes * MEBIBYTE // length, random.Random(1)
    for shards in (1, 16):
        server = Server(options=["--shards", shards, "--sync", "1s"], data="data")
        with running({MARLINE: server}), server.connect(120) as client:
            totals = []
            for _ in range(TURNOVERS + 1):
                for start in range(0, count, BATCH):
                    numbers = range(start, min(count, start + BATCH))
                    send(client, (("SET", f"k{it}", rng.randbytes(length)) for it in numbers))
                totals.append(written_bytes(server))
        # The first rounds create the files.
        ratio = (totals[-1] - totals[2]) / ((TURNOVERS - 2) * count * length)
        goal_row(benchmark, f"bytes written for each byte, {shards} shards", f"{ratio:.2f}", "2.3", ratio <= 2.3)


def queries(benchmark: Benchmark) -> None:
    steps = ["APPLY", "strlen(upper(lower(@text)))", "AS", "length"] * 250
    slow = ("FT.AGGREGATE", "texts", "*", "LOAD", 1, "@text", *steps, "GROUPBY", 1, "@length", "TIMEOUT", 300_000)
    server = Server()
    with running({MARLINE: server}), server.connect() as client, contextlib.ExitStack() as stack:
        send(client, [("FT.CREATE", "texts", "SCHEMA", "number", "NUMERIC")])
        send(client, (("HSET", f"k{it}", "number", it, "text", "Éé" * 2000) for it in range(20_000)))
        small, times = ("FT.SEARCH", "texts", "@number:[7 7]", "NOCONTENT"), []
        send(client, [small])
        for _ in range(8):
            stack.enter_context(server.connect()).send(encode(slow))
        end = time.monotonic() + benchmark.options.seconds
        while (start := time.monotonic()) < end:
            equal(client.call(*small), [1, b"k7"])
            times.append(1000 * (time.monotonic() - start))
            time.sleep(0.005)
    p99 = sorted(times)[len(times) * 99 // 100]
    goal_row(benchmark, "p99 of a small query beside eight slow ones", f"{p99:.1f} ms", "50 ms", p99 <= 50)


# Each shape takes about so many bytes for a number.
SHAPES: dict[str, tuple[int, Callable[[int], Command]]] = {
    "short strings": (200, lambda it: ("SET", f"short:{it}", NOISE[:150], "EX", 86_400)),
    "long strings": (4000, lambda it: ("SET", f"long:{it}", NOISE[:4000])),
    "hashes": (1200, lambda it: WRITES["hashes"](f"job:{it}", NOISE[:1000])),
    "documents": (1200, lambda it: ("JSON.SET", f"json:{it}", "$", f'{{"n":{it},"text":"{"x" * 1000}"}}')),
    "one hash": (550, lambda it: ("HSET", "hash", it, NOISE[:500])),
    "one list": (500, lambda it: ("RPUSH", "list", NOISE[:500])),
    "one set": (550, lambda it: ("SADD", "set", b"%d%s" % (it, NOISE[:500]))),
    "one sorted set": (1100, lambda it: ("ZADD", "zset", it, b"%d%s" % (it, NOISE[:500]))),
    "one stream": (520, lambda it: ("XADD", "stream", "*", "data", NOISE[:500])),
}


def turns(benchmark: Benchmark) -> None:
    share = 4 * benchmark.options.mebibytes * MEBIBYTE // (len(SHAPES) + 1)
    server = Server(options=["--sync", "1s"], data="data")
    with running({MARLINE: server}), server.connect(600) as client:

        def measure(name: str, *commands: Command) -> None:
            written_bytes(server)
            send(client, [("CONFIG", "RESETSTAT"), *commands])
            time.sleep(3 if benchmark.options.quick else 15)
            written_bytes(server)
            longest = int(info(server, "stats")["marline_loop_turn_us_max"]) / 1000
            goal_row(benchmark, f"longest turn: {name}", f"{longest:.1f} ms", "10 ms", longest <= 10)

        for size, command in SHAPES.values():
            send(client, map(command, range(share // size)))
        send(client, (("APPEND", "string", NOISE) for _ in range(min(share, 400_000_000) // MEBIBYTE)))
        measure("snapshot", ("BGSAVE",))
        measure("backup", ("BACKUP", "all"))
        send(client, (("DEL", f"long:{it}") for it in range(share // 4000) if it % 10))
        measure("defragmentation")
        at_ms = int(1000 * time.time()) + share // 10_000 + 2000
        send(client, (("PEXPIREAT", f"short:{it}", at_ms) for it in range(share // 200)))
        written_bytes(server)
        time.sleep(max(0, at_ms / 1000 - time.time() - 1))
        measure("expiry at one time")
        measure("deletion of large keys", ("DEL", "hash", "list", "string"))
        measure("eviction of half", ("CONFIG", "SET", "maxmemory-policy", "allkeys-lru", "maxmemory", 3 * share))
        measure("FLUSHALL", ("FLUSHALL",))


if __name__ == "__main__":
    cases = {"cache": cache, "deleted": deleted, "job": job, "disk": disk, "queries": queries, "turns": turns}
    main("scripts/bench limits", __doc__, cases, add_options=add_options)
