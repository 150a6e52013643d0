"""marline load beside marline cli --pipe, which gets the same keys as finished commands in RESP."""

import functools
import json
import pathlib
import subprocess
import tempfile
import time
from collections.abc import Iterator

from benchmark import Benchmark, main
from support.harness import equal
from support.resp import encode
from support.server import Server, marline_binary

GENRES = ["drama", "comedy", "science fiction", "documentary"]


def rows(count: int) -> Iterator[dict[str, object]]:
    for number in range(count):
        yield {
            "id": number,
            "title": f"The story of number {number * 7919}",
            "genre": GENRES[number % 4],
            "year": 1900 + number % 126,
            "rating": number % 100 / 10,
            "released": f"2020-{number % 12 + 1:02}-15",
        }


def write_files(directory: pathlib.Path, count: int) -> None:
    """The same rows as CSV, JSON lines and commands."""
    with (
        open(directory / "rows.csv", "w") as table,
        open(directory / "rows.jsonl", "w") as lines,
        open(directory / "json.resp", "wb") as documents,
        open(directory / "hash.resp", "wb") as hashes,
    ):
        table.write(",".join(next(rows(1))) + "\n")
        for row in rows(count):
            key, text = f"movie:{row['id']}", json.dumps(row, separators=(",", ":"))
            table.write(",".join(map(str, row.values())) + "\n")
            lines.write(text + "\n")
            documents.write(encode(["JSON.SET", key, "$", text]))
            hashes.write(encode(["HSET", key, *(str(word) for pair in row.items() for word in pair)]))


def rate(count: int, arguments: list[str], stdin: pathlib.Path | str) -> list[float]:
    """Rows per second into a new node with a data directory."""
    with Server(data="data") as server, open(stdin, "rb") as file:
        start = time.monotonic()
        subprocess.run(
            [marline_binary(), *arguments, "-p", str(server.port)], stdin=file, stdout=subprocess.DEVNULL, check=True
        )
        seconds = time.monotonic() - start
        equal(server.call("DBSIZE"), count)
    return [count / seconds]


def files(benchmark: Benchmark) -> None:
    """The goal is half the rate of --pipe."""
    count = benchmark.options.keys
    with tempfile.TemporaryDirectory() as name:
        directory = pathlib.Path(name)
        write_files(directory, count)
        for title, file, key_type in [
            ("CSV to documents", "rows.csv", "json"),
            ("JSON lines to documents", "rows.jsonl", "json"),
            ("CSV to hashes", "rows.csv", "hash"),
        ]:
            load = ["load", str(directory / file), "--prefix", "movie:", "--key", "id", "--type", key_type]
            (pipe,), (own,) = benchmark.alternate(
                {
                    "pipe": functools.partial(rate, count, ["cli", "--pipe"], directory / f"{key_type}.resp"),
                    "load": functools.partial(rate, count, load, "/dev/null"),
                }
            ).values()
            benchmark.row(title, f"{pipe:,.0f} rows/s", f"{own:,.0f} rows/s", f"{own / pipe:.2f}x")


if __name__ == "__main__":
    main("scripts/bench load", __doc__, {"files": files}, "--pipe", keys=1_000_000, programs=())
