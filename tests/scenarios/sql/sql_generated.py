"""Generated queries beside DuckDB, over the same rows in each format; and pairs of queries that must agree."""

import itertools
import json
import random
import re

from support.harness import check, equal, scenario
from support.sql import sql_cluster
from support.sql_cases import Error, result
from support.sql_generator import COLUMNS, COMPARISONS, Generator

FIELDS = ", ".join(f"(value->>'{name}')::{kind} AS {name}" for name, kind in COLUMNS.items())
SOURCES = ["'@.csv'", "'@-local.csv'", "'@.json'", "'@.parquet'", f"(SELECT {FIELDS} FROM keys WHERE key LIKE '@:%')"]
SOURCES += ["'hash:@-hash:*'", "'json:@:*'"]
# Texts that are ordered by their values, with several spellings of some.
ORDERED = [
    ["005", "5", "020", "-3", "100", "9007199254740993", "9007199254740992"],
    ["9.50", "9.5", "10", "-0.25", "1e2"],
    ["1,5", "1,50", "10,25", "2"],
    ["9:30", "09:30", "1:00 PM", "10:15"],
    ["2026-01-01T01:00:00+02:00", "2025-12-31T23:00:00Z", "2025-12-31T23:30:00.5Z"],
]


def store(duck, node, home, name, rows):
    duck.execute(f"CREATE TABLE {name} ({', '.join(map(' '.join, COLUMNS.items()))})")
    duck.executemany(f"INSERT INTO {name} VALUES (?, ?, ?, ?, ?)", rows)
    for ending in ("csv", "json", "parquet"):
        duck.execute(f"COPY {name} TO '{home / name}.{ending}'")
    local = "coalesce(a::VARCHAR, 'NA') AS a, strftime(d, '%m/%d/%Y') AS d"
    duck.execute(f"COPY (SELECT * REPLACE ({local}) FROM {name}) TO '{home / name}-local.csv' (DELIMITER ';')")
    for row in rows:
        fields = dict(zip(COLUMNS, row, strict=True))
        node.call("SET", f"{name}:{row[0]}", json.dumps(fields))
        node.call(
            "HSET", f"{name}-hash:{row[0]}", *(it for pair in fields.items() if pair[1] is not None for it in pair)
        )


def unordered(rows):
    return rows if isinstance(rows, Error) else sorted(map(list, rows), key=str)


def compare_with_duckdb(home, seed, count, nodes):
    import duckdb  # scripts/test collects this module without having it

    draw, wrong = Generator(seed), []
    with sql_cluster(home, nodes=nodes, shards=nodes) as cluster, duckdb.connect(config={"threads": 1}) as duck:
        node = cluster.nodes[0]
        duck.execute("PRAGMA disable_optimizer")
        for name, length in (("t", 12), ("u", 7)):
            store(duck, node, home, name, draw.rows(length))
        for _ in range(count):
            query = draw.query()
            expected = unordered(duck.execute(query.format(t="t", u="u")).fetchall())
            query = query.format(**{it: draw.choice(SOURCES).replace("@", it) for it in "tu"})
            if (found := unordered(result(node, query))) != expected:
                wrong.append(f"{query}\n    {found}\n    expected {expected}")
    check(not wrong, f"{len(wrong)} of {count} with --seed {seed}:\n" + "\n".join(sorted(wrong, key=len)[:10]))


@scenario(only_marline=True, seconds=120, quick=True)
def some_generated_queries_agree_with_duckdb(tmp_path, seed):
    compare_with_duckdb(tmp_path, seed, 15, nodes=1)


@scenario(only_marline=True, seconds=400)
def many_generated_queries_agree_with_duckdb(tmp_path, seed):
    compare_with_duckdb(tmp_path, seed + 1, 400, nodes=1)


@scenario(only_marline=True, seconds=400)
def generated_queries_on_three_nodes_agree_with_duckdb(tmp_path, seed):
    compare_with_duckdb(tmp_path, seed + 2, 100, nodes=3)


JOINED = [
    "SELECT id, x, y FROM {}",
    "SELECT id, x, y FROM (SELECT * FROM {})",
    "SELECT id, x, y FROM (SELECT * FROM {} WHERE l.id IS NULL OR r.id IS NULL)",
    "SELECT l.id, r.id FROM {}",
    "SELECT id, r.id AS other FROM {}",
    "SELECT r.* FROM {}",
    "SELECT id, count(*) FROM {} GROUP BY id HAVING id > 1",
    "SELECT x, y FROM (SELECT * FROM {}) WHERE id > 2",
    "SELECT DISTINCT id FROM {} ORDER BY id DESC NULLS LAST LIMIT 1",
    "SELECT coalesce(l.id, r.id) AS id FROM {} ORDER BY id LIMIT 3",
    "SELECT x, y FROM {} WHERE id > 2",
    "SELECT id, x FROM {} WHERE id IS NULL OR id < 3",
    "SELECT k FROM (VALUES (7, 1), (8, 2), (9, 3)) o(id, k) WHERE k IN (SELECT id FROM {})",
    "SELECT k FROM (VALUES (1, 1), (8, 2), (9, 3)) o(id, k) WHERE EXISTS (SELECT 1 FROM {} WHERE id = k)",
    "SELECT k, (SELECT max(id) FROM {}) FROM (VALUES (7, 1)) o(id, k)",
    "SELECT k, (SELECT x FROM {} ORDER BY id NULLS LAST LIMIT 1) FROM (VALUES (7, 1)) o(id, k)",
    "SELECT x AS id FROM {} ORDER BY id NULLS LAST LIMIT 1",
    "SELECT x, y, z FROM {} FULL JOIN (SELECT 3 AS id, 'z' AS z) third USING (id)",
    "SELECT id, x, y, z FROM (SELECT * FROM {} FULL JOIN (SELECT 4 AS id, 'z' AS z) third USING (id))",
]


@scenario(only_marline=True, seconds=400)
def the_common_column_of_a_join_has_the_value_of_either_side(tmp_path):
    import duckdb

    (tmp_path / "x.csv").write_text("id,x\n1,a\n2,b\n,c\n")
    (tmp_path / "y.csv").write_text("id,y\n2,d\n3,e\n3,g\n")
    left, right, wrong = f"'{tmp_path}/x.csv' l", f"'{tmp_path}/y.csv' r", []
    joins = [f"{left} {it} JOIN {right} USING (id)" for it in ("LEFT", "RIGHT", "FULL", "INNER")]
    joins.append(f"{left} NATURAL FULL JOIN {right}")
    with sql_cluster(tmp_path, nodes=1, shards=1) as cluster, duckdb.connect() as duck:
        texts = [text.format(join) for text in JOINED for join in joins]
        texts += [f"SELECT x, y, z FROM {it} JOIN (SELECT 3 AS k, 'z' AS z) third ON k = id" for it in joins[:-1]]
        for text, alias in itertools.product(texts, ("a", "s")):
            query = re.sub(r"\bl\b", alias, text)
            found, expected = unordered(result(cluster.nodes[0], query)), unordered(duck.execute(query).fetchall())
            wrong += [f"{query}: {found}, expected {expected}"] * (found != expected)
        check(not wrong, "\n".join(wrong))
        for text in ("id FROM {} WHERE", "* FROM {} ORDER BY", "DISTINCT ON (y) * FROM {} WHERE"):
            refused = result(cluster.nodes[0], f"SELECT {text.format(joins[2])} l.id IS NULL")
            check("write coalesce(l.id, r.id)" in str(refused), refused)
        for text in (
            f"SELECT x FROM {joins[2]} JOIN (SELECT 2 AS id) third ON true WHERE id > 1",
            f"SELECT * FROM (SELECT 7 AS id) o WHERE EXISTS (SELECT 1 FROM {left}, {right} WHERE id = 7)",
        ):
            refused = result(cluster.nodes[0], text)
            check("Ambiguous reference" in str(refused), refused)


def equivalent_queries(draw, texts):
    bound, other, compare = f"'{draw.choice(texts)}'", f"'{draw.choice(texts)}'", draw.choice(COMPARISONS)
    return [
        ("SELECT max(c) FROM F", "SELECT c FROM F ORDER BY c DESC LIMIT 1"),
        ("SELECT min(c) FROM F", "SELECT DISTINCT c FROM F a WHERE NOT EXISTS (SELECT 1 FROM F b WHERE b.c < a.c)"),
        ("SELECT * FROM F", " UNION ALL ".join(f"SELECT * FROM F WHERE c {it} {bound}" for it in "<=>")),
        ("SELECT * FROM F", f"SELECT * FROM F WHERE c LIKE '%' OR c {compare} {bound}"),
        (
            f"SELECT * FROM F WHERE c BETWEEN {bound} AND {other}",
            f"SELECT * FROM F WHERE NOT (c < {bound} OR {other} < c)",
        ),
        (f"SELECT * FROM F WHERE c IN ({bound}, {other})", f"SELECT * FROM F WHERE c = {bound} OR c = {other}"),
        (
            f"SELECT * FROM F WHERE c {compare} {bound}",
            f"WITH w(m, e) AS (FROM F) SELECT * FROM w WHERE e {compare} {bound}",
        ),
        ("SELECT a.n, b.n FROM F a JOIN F b USING (c)", "SELECT a.n, b.n FROM F a, F b WHERE a.c BETWEEN b.c AND b.c"),
        (
            "SELECT n, rank() OVER (ORDER BY c) FROM F",
            "SELECT a.n, count(b.n) + 1 FROM F a LEFT JOIN F b ON b.c < a.c GROUP BY a.n",
        ),
        ("SELECT count(DISTINCT c) FROM F", "SELECT max(r) FROM (SELECT dense_rank() OVER (ORDER BY c) AS r FROM F)"),
    ]


@scenario(only_marline=True, seconds=120)
def generated_pairs_of_equivalent_queries_agree(tmp_path, seed):
    draw = random.Random(seed)
    with sql_cluster(tmp_path, nodes=1, shards=1) as cluster:
        for number, texts in enumerate(ORDERED):
            objects = [{"n": at, "c": it} for at, it in enumerate(draw.choices(texts, k=12))]
            (tmp_path / f"{number}.json").write_text(json.dumps(objects))
            for pair in equivalent_queries(draw, texts):
                one, other = (result(cluster.nodes[0], re.sub(r"\bF\b", f"'{number}.json'", it)) for it in pair)
                check(not isinstance(one, Error), f"{pair[0]}: {one}")
                equal(unordered(other), unordered(one), f"{pair} over {objects}")
