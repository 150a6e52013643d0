"""Long statements, as programs generate them."""

import concurrent.futures

from support.harness import equal, scenario
from support.postgres import beside_postgresql, connect, is_refused
from support.resp import encode
from support.sql import ask, engines, fails, rows, sql_cluster

NUMBERS = "FROM generate_series(1, 3) AS numbers(n)"
IN_STEPS = "compute it in steps"


def chain(separator, term, count):
    return separator.join(term.format(at=at, next=at + 1) for at in range(count))


def nested_queries(query, count):
    steps = chain(", ", f"c{{next}} AS ({query} FROM c{{at}})", count)
    return f"WITH c0 AS (SELECT n {NUMBERS}), {steps} SELECT n FROM c{count} ORDER BY n"


# Each depends on the order of its steps, or on the type of each one.
EXPRESSIONS = [
    chain(" + ", "n", 400),
    chain(" - ", "n * {at}", 1200),
    "1e16::float8 + " + chain(" + ", "n::float8 / 3", 400) + " - 1e16::float8",
    "n::bigint + " + chain(" + ", "2000000000", 400),
    chain(" + ", "n * 0.25", 200) + " + 0.5::float8 + " + chain(" - ", "1.5", 200),
    chain(" + ", "n", 200) + " + NULL + " + chain(" + ", "n", 200),
    chain(" + ", "n", 200) + " + '7' + " + chain(" + ", "n", 200),
    "n::float8 * " + chain(" * ", "1.001::float8", 400),
    "'' || " + chain(" || ", "n || '{at},'", 400),
    chain(" || ", "jsonb_build_object('k{at}', n)", 40),
    '\'{"a":1,"k7":2}\'::jsonb - ' + chain(" - ", "'k{at}'", 40),
    "DATE '2026-01-31' + " + chain(" + ", "INTERVAL '1 month'", 60),
    chain(" OR ", "n * 1000 = {at}", 2000),
    chain(" AND ", "n * 1000 <> {at}", 2000),
    chain(" OR ", "nullif(n, {at}) < 0", 400),
    "coalesce(" * 30 + "nullif(n, 2)" + chain("", ", nullif({at}, 0))", 30),
    chain("", "coalesce(nullif(n, {at}), ", 30) + "7" + ")" * 30,
    "n * 1000 / " + chain(" / ", "1", 300),
]


@scenario(only_marline=True, seconds=300)
def long_chains_have_the_values_and_types_of_postgresql(tmp_path):
    with (
        beside_postgresql(tmp_path) as (node, peer),
        connect(node) as own,
        connect(peer, dbname="0") as other,
    ):
        numbers = "FROM (VALUES (1), (2), (3)) AS numbers(n)"
        queries = [f"SELECT {it} {numbers} ORDER BY n" for it in EXPRESSIONS]
        queries.append(f"SELECT {chain(' + ', 'sum(n + {at})', 400)} {numbers}")
        queries.append(f"SELECT n {numbers} WHERE {chain(' + ', 'n', 400)} > 400 ORDER BY 1")
        queries.append(f"SELECT {chain(' + ', 'n', 30)} + 1 {numbers} GROUP BY {chain(' + ', 'n', 30)} ORDER BY 1")
        for query in queries:
            results = [it.execute(query) for it in (own, other)]
            found, expected = ((it.description[0].name, it.description[0].type_code, it.fetchall()) for it in results)
            equal(found, expected, query[:60])
        with_parameters = f"SELECT n + {chain(' + ', '%s', 40)} {numbers} ORDER BY n"
        equal(own.execute(with_parameters, ["1"] * 40).fetchall(), [(41,), (42,), (43,)])
        overflowing = f"SELECT {chain(' + ', 'n', 100)} + 2147483647 - 2147483647 + {chain(' + ', 'n', 9)} {numbers}"
        for client in (own, other):
            is_refused("22003", client.execute, overflowing)


@scenario(only_marline=True, seconds=300)
def a_long_sum_keeps_its_name_and_runs_beside_the_keys(tmp_path):
    with sql_cluster(tmp_path) as cluster:
        node = cluster.nodes[0]
        for number in range(30):
            node.call("HSET", f"item:{number}", "n", number, "code", f"0{number}")
        total, text = chain(" + ", "n", 1000), chain(" || ", "code", 100)
        found = rows(ask(node, f"SELECT sum({total}), max(length({text})) FROM 'hash:item:*'"))
        equal(found, [[1000 * sum(range(30)), 300]])
        equal(ask(node, f"SELECT {total} {NUMBERS}")[0], [chain(" + ", "numbers.n", 1000).encode()])


@scenario(only_marline=True, seconds=400)
def no_statement_ends_the_engine_by_its_depth(tmp_path):
    window = "SELECT sum(n) OVER (ORDER BY n ROWS 0 PRECEDING) AS n"
    allowed = {
        f"SELECT n{'::bigint' * 400} {NUMBERS}": [[1], [2], [3]],
        f"SELECT count(*) FROM ({chain(' UNION ', 'SELECT {at}', 900)})": [[900]],
        nested_queries("SELECT n + 1 AS n", 300): [[301], [302], [303]],
        nested_queries(window, 150): [[1], [2], [3]],
        f"SELECT n {NUMBERS} WHERE {chain(' OR ', 'n * 1000 < {at}', 3000)} ORDER BY n": [[1], [2]],
        f"SELECT n {NUMBERS} WHERE {chain(' AND ', 'n * 2000 <> {at}', 3000)} ORDER BY n": [[2], [3]],
    }
    refused = [
        *(f"SELECT {chain(it, 'n', 20_000)} {NUMBERS}" for it in (" + ", " OR ", " / ", " IS DISTINCT FROM ")),
        *(f"SELECT n{it * 20_000} {NUMBERS}" for it in ("::bigint", " IS NULL", " -> 1")),
        f"SELECT DATE '2026-01-01' + {chain(' + ', '1', 2000)}",
        chain(" UNION ALL ", "SELECT 1", 2000),
        f"SELECT {'coalesce(abs(' * 20}n{'), 0)' * 20} {NUMBERS}",
        nested_queries("SELECT n", 400),
        nested_queries("SELECT n" + " / 1" * 200 + " AS n", 10),
    ]
    with sql_cluster(tmp_path, nodes=1, shards=1, has_postgres=True) as cluster, connect(cluster.nodes[0]) as session:
        node, before = cluster.nodes[0], engines(cluster)

        def answer(query):
            with node.connect(timeout=200) as client:
                return rows(client.call("SQL", query))

        with concurrent.futures.ThreadPoolExecutor(len(allowed)) as pool:
            equal(list(pool.map(answer, allowed)), list(allowed.values()))
        for query in refused:
            fails(node, query, IN_STEPS)
        is_refused("54001", session.execute, refused[0])
        is_refused("54001", session.execute, f"SELECT 1 FROM pg_class WHERE {chain(' OR ', 'oid = {at}', 20_000)}")
        is_refused("54001", session.execute, f"SELECT {chain(' / ', 'oid', 25_000)} FROM pg_class")
        types = f"SELECT typname FROM pg_type WHERE {chain(' OR ', 'oid = -{at}', 3000)} OR oid = 16"
        equal(session.execute(types).fetchall(), [("bool",)])
        equal(engines(cluster), before)


@scenario(only_marline=True, seconds=300)
def long_statements_wait_for_memory_or_are_refused(tmp_path):
    with sql_cluster(tmp_path, nodes=1, shards=1, options=["--sql-memory", "64mb"]) as cluster:
        node, before = cluster.nodes[0], engines(cluster)
        queries = [f"SELECT {chain(' + ', 'n', 5000)} AS total {NUMBERS} ORDER BY n"] * 4
        with concurrent.futures.ThreadPoolExecutor(len(queries)) as pool:
            for reply in pool.map(lambda it: node.call("SQL", it, timeout=200), queries):
                equal(rows(reply), [[5000], [10_000], [15_000]])
        with node.connect(timeout=200) as unread:
            wide = "repeat('x', 1000) FROM generate_series(1, 200000) AS numbers(n)"
            unread.send(encode(["SQL", f"SELECT {chain(' + ', 'n', 5000)}, {wide}"]))
            equal(rows(node.call("SQL", queries[0], timeout=200)), [[5000], [10_000], [15_000]])
        fails(node, f"SELECT {chain(' + ', 'n', 900)} {NUMBERS} ORDER BY nosuch", "nosuch")
        fails(node, f"SELECT {chain(' OR ', 'n = {at}', 10_000)} {NUMBERS}", "needs more than sql-memory")
        equal(engines(cluster), before)
