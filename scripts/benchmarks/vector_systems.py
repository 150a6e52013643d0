"""The systems that `scripts/bench vectors` compares. Their graphs have the same parameters."""

import contextlib
import importlib
import itertools
import json
import pathlib
import struct
import tempfile
import time
from collections.abc import Iterator, Sequence
from typing import Any, Protocol

from benchmark import Benchmark
from vector_data import NEIGHBOURS, Matrix

# isort: split
from support.deployment import info
from support.harness import check, equal, run
from support.live_data import postgresql
from support.resp import ErrorReply
from support.server import REDIS, REDIS_8, ROOT, Server, eventually

faiss, psycopg = map(importlib.import_module, ("faiss", "psycopg"))

Command = Sequence[object]
M, BUILD_SECONDS, PIPELINE = 16, 7200, 500
# Each of so many tags is on every hundredth key.
TAGS = 100
# faiss ranks so many times the wanted neighbours again, with exact distances.
REFINED = 1.5


class System(Protocol):
    def build(self, vectors: Matrix, effort: int) -> float:
        """Stores the vectors, and builds their graph. Returns the CPU nanoseconds of the build."""

    def search(self, queries: Matrix, effort: int) -> list[list[int]]:
        """The numbers of the neighbours of each query. `effort` is the length of the list of candidates."""

    def cpu_ns(self) -> int:
        """The CPU time so far, without that of clients."""


def send(server: Server, commands: Iterator[Command]) -> None:
    """Sends writes in pipelines, without keeping all of them in memory."""
    with server.connect(BUILD_SECONDS) as connection:
        while some := list(itertools.islice(commands, PIPELINE)):
            equal([it for it in connection.pipeline(some) if isinstance(it, ErrorReply)][:1], [], "errors")


def ask(server: Server, commands: Sequence[Command], clients: int) -> list[Any]:
    """The replies to the commands. Each client has one request pending."""
    with contextlib.ExitStack() as stack:
        connections = [stack.enter_context(server.connect(BUILD_SECONDS)) for _ in range(clients)]
        replies: list[Any] = []
        for first in range(0, len(commands), clients):
            pairs = zip(connections, commands[first : first + clients], strict=False)
            replies.extend(map(next, [connection.pipeline([it]) for connection, it in pairs]))
    equal([it for it in replies if not isinstance(it, list)][:1], [], "errors")
    return replies


class Marline:
    def __init__(self, server: Server, clients: int, on: str = "HASH") -> None:
        self.server, self.clients, self.on = server, clients, on

    def store(self, vectors: Matrix, numbers: Sequence[int] = ()) -> None:
        def command(number: int) -> Command:
            if self.on == "HASH":
                return "HSET", f"v:{number}", "v", vectors[number].tobytes(), "tag", number % TAGS
            return "JSON.SET", f"v:{number}", "$", json.dumps({"v": vectors[number].tolist()})

        send(self.server, map(command, numbers or range(len(vectors))))

    def create(self, dimensions: int, algorithm: str, *options: object) -> None:
        fields = "tag TAG v" if self.on == "HASH" else "$.v AS v"
        head = f"FT.CREATE index ON {self.on} PREFIX 1 v: SCHEMA {fields} VECTOR {algorithm} {6 + len(options)}"
        equal(self.server.call(*f"{head} TYPE FLOAT32 DIM {dimensions} DISTANCE_METRIC COSINE".split(), *options), "OK")
        self.wait_for_scan()

    def create_graph(self, dimensions: int, effort: int) -> None:
        self.create(dimensions, "HNSW", "M", M, "EF_CONSTRUCTION", effort)

    def wait_for_scan(self) -> None:
        ask(self.server, [("FT.SEARCH", "index", "*", "LIMIT", 0, 0, "TIMEOUT", 1000 * BUILD_SECONDS)], 1)

    def wait_for_graph(self, *other_fields: str) -> None:
        def is_ready() -> bool:
            figures = info(self.server)
            waiting = (
                figures[it] for it in ("marline_search_vectors_waiting", "marline_search_backlog", *other_fields)
            )
            return figures["marline_search_vectors"] != "0" and set(waiting) == {"0"}

        self.wait_for_scan()
        # The node samples these figures.
        time.sleep(1.1)
        eventually(is_ready, "the graph is not ready", BUILD_SECONDS, 0.2)

    def build(self, vectors: Matrix, effort: int) -> float:
        self.store(vectors)
        start = self.cpu_ns()
        self.create_graph(vectors.shape[1], effort)
        self.wait_for_graph()
        return self.cpu_ns() - start

    def search(self, queries: Matrix, effort: int, among: str = "*") -> list[list[int]]:
        option = f" EF_RUNTIME {effort}" if effort else ""
        head = "FT.SEARCH", "index", f"{among}=>[KNN {NEIGHBOURS} @v $q{option}]", "NOCONTENT", "DIALECT", 2
        replies = ask(self.server, [(*head, "PARAMS", 2, "q", it.tobytes()) for it in queries], self.clients)
        return [[int(key[2:]) for key in reply[1:]] for reply in replies]

    def cpu_ns(self) -> int:
        return int(self.server.cpu_ns())


class Faiss:
    """HNSW with 8-bit codes and exact ranking, in this process and on one thread."""

    def __init__(self, *_: object) -> None:
        faiss.omp_set_num_threads(1)

    def build(self, vectors: Matrix, effort: int) -> float:
        start = self.cpu_ns()
        self.graph = faiss.IndexHNSWSQ(vectors.shape[1], faiss.ScalarQuantizer.QT_8bit, M, faiss.METRIC_INNER_PRODUCT)
        self.index = faiss.IndexRefineFlat(self.graph)
        self.graph.hnsw.efConstruction, self.index.k_factor = effort, REFINED
        self.index.train(vectors)
        self.index.add(vectors)
        return self.cpu_ns() - start

    def search(self, queries: Matrix, effort: int) -> list[list[int]]:
        self.graph.hnsw.efSearch = effort
        return list(self.index.search(queries, NEIGHBOURS)[1].tolist())

    def cpu_ns(self) -> int:
        return time.thread_time_ns()


class VectorSet:
    """Redis's vector sets, with their default of 8-bit codes. The build includes the commands that add the vectors."""

    def __init__(self, stack: contextlib.ExitStack, benchmark: Benchmark) -> None:
        self.server = stack.enter_context(Server(REDIS, environment=REDIS_8))
        self.clients = benchmark.options.clients

    def build(self, vectors: Matrix, effort: int) -> float:
        start = self.cpu_ns()
        options = "EF", effort, "M", M
        send(self.server, (("VADD", "set", "FP32", it.tobytes(), at, *options) for at, it in enumerate(vectors)))
        return self.cpu_ns() - start

    def search(self, queries: Matrix, effort: int) -> list[list[int]]:
        # NOTHREAD saves the start of a thread for each query.
        options = "COUNT", NEIGHBOURS, "EF", effort, "NOTHREAD"
        replies = ask(self.server, [("VSIM", "set", "FP32", it.tobytes(), *options) for it in queries], self.clients)
        return [list(map(int, it)) for it in replies]

    def cpu_ns(self) -> int:
        return int(self.server.cpu_ns())


class Pgvector:
    """One connection with a prepared statement and binary parameters. All pages are in the shared buffers."""

    def __init__(self, stack: contextlib.ExitStack, _: Benchmark) -> None:
        # The server may run as another user, who cannot read the cache of this one.
        home = pathlib.Path(tempfile.gettempdir())
        home.chmod(0o711)
        run("env", f"MARLINE_PEERS={home}", ROOT / "scripts/install", "pgvector", timeout=BUILD_SECONDS)
        settings = "shared_buffers=2GB maintenance_work_mem=2GB max_parallel_maintenance_workers=0 enable_seqscan=off"
        server = stack.enter_context(postgresql(home / "pgvector-0.8/bin", [*settings.split(), "jit=off"]))
        address = {"host": server["PGHOST"], "user": server["PGUSER"], "dbname": server["PGDATABASE"]}
        self.client = stack.enter_context(psycopg.connect(**address, autocommit=True))

    @staticmethod
    def binary(vector: Matrix) -> bytes:
        return struct.pack(">HH", len(vector), 0) + bytes(vector.astype(">f4").tobytes())

    def build(self, vectors: Matrix, effort: int) -> float:
        execute = self.client.execute
        execute("CREATE EXTENSION vector")
        execute(f"CREATE UNLOGGED TABLE items (id int, v vector({vectors.shape[1]}) STORAGE PLAIN)")
        with self.client.cursor().copy("COPY items FROM STDIN (FORMAT BINARY)") as copy:
            copy.set_types(["int4", "bytea"])
            for number, vector in enumerate(vectors):
                copy.write_row((number, self.binary(vector)))
        start = self.cpu_ns()
        execute(f"CREATE INDEX ON items USING hnsw (v vector_ip_ops) WITH (m = {M}, ef_construction = {effort})")
        execute(f"PREPARE nearest (vector) AS SELECT id FROM items ORDER BY v <#> $1 LIMIT {NEIGHBOURS}")
        return self.cpu_ns() - start

    def search(self, queries: Matrix, effort: int) -> list[list[int]]:
        self.client.execute(f"SET hnsw.ef_search = {effort}")
        results = [self.client.pgconn.exec_prepared(b"nearest", [self.binary(it)], [1]) for it in queries]
        check(results[0].ntuples, results[0].error_message)
        return [[int(it.get_value(row, 0)) for row in range(it.ntuples)] for it in results]

    def cpu_ns(self) -> int:
        return int(pathlib.Path(f"/proc/{self.client.info.backend_pid}/schedstat").read_text().split()[0])
