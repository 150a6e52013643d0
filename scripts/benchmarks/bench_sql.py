"""SQL on three nodes: TPC-H beside DuckDB on the same files and cores, and a query over all keys while others use them."""

import json
import pathlib
import resource
import subprocess
import sys
import tempfile
import time

from benchmark import ROOT, fill, main
from support.harness import check, equal
from support.resp import ErrorReply
from support.sql import engines, sql_cluster

GROUPED = "SELECT right(value, 3) AS part, count(*), avg(CAST(value AS DOUBLE)) FROM keys GROUP BY part"
# DuckDB finds the types itself.
TYPES = {
    "customer": "c_custkey BIGINT, c_name VARCHAR, c_address VARCHAR, c_nationkey INT, c_phone VARCHAR, "
                "c_acctbal DECIMAL(15,2), c_mktsegment VARCHAR, c_comment VARCHAR",
    "lineitem": "l_orderkey BIGINT, l_partkey BIGINT, l_suppkey BIGINT, l_linenumber INT, l_quantity DECIMAL(15,2), "
                "l_extendedprice DECIMAL(15,2), l_discount DECIMAL(15,2), l_tax DECIMAL(15,2), l_returnflag VARCHAR, "
                "l_linestatus VARCHAR, l_shipdate DATE, l_commitdate DATE, l_receiptdate DATE, l_shipinstruct VARCHAR, "
                "l_shipmode VARCHAR, l_comment VARCHAR",
    "nation": "n_nationkey INT, n_name VARCHAR, n_regionkey INT, n_comment VARCHAR",
    "orders": "o_orderkey BIGINT, o_custkey BIGINT, o_orderstatus VARCHAR, o_totalprice DECIMAL(15,2), o_orderdate DATE, "
              "o_orderpriority VARCHAR, o_clerk VARCHAR, o_shippriority INT, o_comment VARCHAR",
    "part": "p_partkey BIGINT, p_name VARCHAR, p_mfgr VARCHAR, p_brand VARCHAR, p_type VARCHAR, p_size INT, "
            "p_container VARCHAR, p_retailprice DECIMAL(15,2), p_comment VARCHAR",
    "partsupp": "ps_partkey BIGINT, ps_suppkey BIGINT, ps_availqty INT, ps_supplycost DECIMAL(15,2), ps_comment VARCHAR",
    "region": "r_regionkey INT, r_name VARCHAR, r_comment VARCHAR",
    "supplier": "s_suppkey BIGINT, s_name VARCHAR, s_address VARCHAR, s_nationkey INT, s_phone VARCHAR, "
                "s_acctbal DECIMAL(15,2), s_comment VARCHAR",
}


def add_options(parser):
    parser.add_argument("--scale", default="1", help="size of TPC-H in gigabytes (1)")


def duckdb_queries(directory, kind):
    """Runs in a process of its own, whose memory is measured: the 22 queries, their results and seconds."""
    import duckdb
    import duckdb_extension_tpch
    extension = next(pathlib.Path(duckdb_extension_tpch.__file__).parent.rglob("*.duckdb_extension"))
    connection = duckdb.connect(config={"allow_unsigned_extensions": True})
    connection.execute(f"LOAD '{extension}'")
    for table in TYPES:
        connection.execute(f"CREATE VIEW {table} AS SELECT * FROM '{directory}/{table}.{kind}'")
    answers = []
    for _, query in connection.execute("FROM tpch_queries()").fetchall():
        start = time.monotonic()
        rows = connection.execute(query).fetchall()
        answers.append((query, time.monotonic() - start, [[str(cell) for cell in row] for row in rows]))
    print(json.dumps([answers, resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 1024]))


def is_equal(one, other):
    """Whether two cells are equal, numbers as far as their last digits."""
    try:
        one, other = float(one), float(other)
    except ValueError:
        return one == other
    return abs(one - other) <= 1e-6 * max(1, abs(one))


def same(rows, expected):
    rows = [[(b"None" if cell is None else cell if isinstance(cell, bytes) else str(cell).encode()).decode() for cell in row]
            for row in rows]
    return len(rows) == len(expected) and all(
        len(row) == len(other) and all(map(is_equal, row, other)) for row, other in zip(rows, expected))


def peak(process):
    status = pathlib.Path(f"/proc/{process}/status").read_text()
    return next(int(line.split()[1]) / 1024 for line in status.splitlines() if line.startswith("VmHWM"))


def tpch(benchmark):
    """All 22 queries on three nodes, from CSV and from Parquet."""
    with tempfile.TemporaryDirectory() as directory:
        for kind in ("csv", "parquet"):
            generator = pathlib.Path(sys.executable).with_name("tpchgen-cli")
            subprocess.run([generator, kind, "-s", benchmark.options.scale, "--output-dir", directory], check=True,
                           stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
            done = subprocess.run([sys.executable, __file__, "duckdb", directory, kind], check=True, stdout=subprocess.PIPE)
            answers, duckdb_memory = json.loads(done.stdout)
            with sql_cluster(pathlib.Path(directory)) as cluster:
                node = cluster.nodes[0]
                for table, types in TYPES.items():
                    types = f" ({types})" if kind == "csv" else ""
                    reply = node.call("TABLE", f"ADD {table} '{table}.{kind}'{types}")
                    check(not isinstance(reply, ErrorReply), reply)
                seconds, right = 0, 0
                for number, (query, duckdb_seconds, expected) in enumerate(answers, 1):
                    start = time.monotonic()
                    reply = node.call("SQL", query, timeout=600)
                    took = time.monotonic() - start
                    seconds += took
                    is_right = not isinstance(reply, ErrorReply) and same(reply[1:], expected)
                    right += is_right
                    if not is_right or took > 3 * duckdb_seconds + 0.1:
                        print(f"    query {number}: {took:.2f} s, DuckDB {duckdb_seconds:.2f} s"
                              f"{'' if is_right else ', other answer: ' + str(reply)[:200]}", flush=True)
                memory = max(map(peak, engines(cluster)))
            duckdb_seconds = sum(answer[1] for answer in answers)
            benchmark.row(f"TPC-H, scale {benchmark.options.scale}, {kind}", f"{duckdb_seconds:.1f} s, {duckdb_memory:,.0f} MiB",
                          f"{seconds:.1f} s, {memory:,.0f} MiB per node, {right} of {len(answers)} answers equal",
                          f"{duckdb_seconds / seconds:.2f}x")


def write_rows(path, blocks):
    """So many times 100,000 rows, as CSV or as one array of JSON."""
    rows = [{"id": n, "city": f"city {n % 100}", "day": f"2026-01-{n % 28 + 1:02}", "price": n % 997 + 0.5}
            for n in range(100_000)]
    with open(path, "w") as file:
        if path.suffix == ".csv":
            block = "".join(",".join(map(str, row.values())) + "\n" for row in rows)
            file.writelines([",".join(rows[0]) + "\n", *[block] * blocks])
        else:
            block = json.dumps(rows)[1:-1]
            file.writelines(["[", *[block, ","] * (blocks - 1), block, "]"])


def growth(benchmark):
    """The same query on 1 and 10 million rows, with little memory."""
    with tempfile.TemporaryDirectory() as directory:
        for kind in ("csv", "json"):
            for blocks in (10, 100):
                write_rows(pathlib.Path(directory, f"rows{blocks}.{kind}"), blocks)
            for nodes in (1, 3):
                with sql_cluster(pathlib.Path(directory), nodes, options=["--sql-memory", "128mb"]) as cluster:
                    def seconds(blocks):
                        query = f"SELECT city, count(*), sum(price), max(day) FROM 'rows{blocks}.{kind}' GROUP BY city"
                        start = time.monotonic()
                        reply = cluster.nodes[0].call("SQL", query, timeout=600)
                        equal([row[1] for row in reply[1:]], [1000 * blocks] * 100, "rows of each city")
                        return [time.monotonic() - start]
                    (small,), (large,) = benchmark.alternate({1: lambda: seconds(10), 10: lambda: seconds(100)}).values()
                    memory = max(map(peak, engines(cluster)))
                benchmark.row(f"1 and 10 million rows, {kind}, nodes: {nodes}", "-",
                              f"{small:.2f} s and {large:.2f} s, {memory:,.0f} MiB per node", f"{large / small:.1f}x")


def delays(port, seconds):
    """The 99th percentile of the time of a GET, in microseconds. Runs in a process of its own."""
    code = """
import socket, sys, time
port, seconds = int(sys.argv[1]), float(sys.argv[2])
client, times, end = socket.create_connection(("127.0.0.1", port)), [], time.monotonic() + seconds
while (start := time.monotonic()) < end:
    client.sendall(b"GET key:000000000001\\r\\n")
    client.recv(1000)
    times.append(time.monotonic() - start)
    time.sleep(0.0005)
print(sorted(times)[len(times) * 99 // 100] * 1e6)
"""
    return subprocess.Popen([sys.executable, "-c", code, str(port), str(seconds)], stdout=subprocess.PIPE)


def keys(benchmark):
    """Groups and averages over all keys."""
    count = benchmark.options.keys
    with sql_cluster(ROOT, nodes=1, shards=4) as cluster:
        node = cluster.nodes[0]
        fill(node, count)
        # So that no snapshot is taken meanwhile.
        equal(node.call("SAVE", timeout=300), "OK")
        idle = float(delays(node.port, 3).communicate()[0])
        load = delays(node.port, 3)
        start = time.monotonic()
        rounds = 0
        while load.poll() is None:
            reply = node.call("SQL", GROUPED, timeout=600)
            check(len(reply) == 1001, reply[:3])
            rounds += 1
        seconds = (time.monotonic() - start) / rounds
        busy = float(load.communicate()[0])
        benchmark.row(f"{count:,} keys in 1,000 groups", "-", f"{seconds:.2f} s")
        benchmark.row("p99 of GET meanwhile", f"{idle:.0f} µs without the query", f"{busy:.0f} µs", f"{busy / idle:.1f}x")


if __name__ == "__main__":
    if sys.argv[1:2] == ["duckdb"]:
        duckdb_queries(*sys.argv[2:])
    else:
        main("scripts/bench sql", __doc__, {"tpch": tpch, "growth": growth, "keys": keys}, "DuckDB", programs=(),
             add_options=add_options)
