"""Queries for which DataFusion alone is wrong, or fails without need; beside DuckDB, on one node and on three."""

import re

from support.harness import check, equal, scenario
from support.sql import sql_cluster
from support.sql_cases import Error, result

ROWS = """id,g,x,f,name,zip,d,ts
1,10,5,0.1,Ann,05,2025-01-01,2025-01-01 10:00:00
2,10,4,0.2,,5,2025-01-20,2025-03-01 10:00:00
3,20,0,0,Bob,07,2025-02-10,2025-01-01 11:00:00
4,10,10,0,Bob,020,2025-02-12,2025-01-20 09:30:00
5,20,10,5000,Cy,5,2025-02-12,2025-01-20 23:00:00
"""
START = "timestamp '2025-01-01 00:00:00'"
SLIDING = "OVER (ORDER BY id ROWS 1 PRECEDING)"
TIMES = [
    f"SELECT id FROM T WHERE ts - {START} > interval '1 day' ORDER BY id",
    f"SELECT id FROM T WHERE ts - {START} BETWEEN interval '11 hours' AND interval '1 month' ORDER BY id",
    f"SELECT id FROM T WHERE least(ts - {START}, interval '20 days') = interval '480 hours' ORDER BY id",
    "SELECT interval '25 hours' > interval '1 day' a, interval '1 month' > interval '40 days' b",
    "SELECT id FROM T ORDER BY CASE WHEN id = 1 THEN interval '1 day' ELSE interval '25 hours' END, id",
    f"SELECT extract(day FROM ts - {START}) a, extract(hour FROM ts - {START}) b FROM T ORDER BY id",
    f"SELECT extract(minute FROM ts - {START}) a, extract(epoch FROM ts - {START}) b FROM T ORDER BY id",
    "SELECT strftime(d + interval '1 day' - interval '1 second', '%Y-%m-%d %H:%M:%S') FROM T ORDER BY id",
    "SELECT id FROM T WHERE ts BETWEEN d AND interval '12 hours' + d",
    "SELECT strftime(d + (x || ' days')::INTERVAL, '%Y-%m-%d') FROM T ORDER BY id",
    "SELECT count(*) OVER (ORDER BY d RANGE BETWEEN 7 PRECEDING AND CURRENT ROW) FROM T ORDER BY id",
    "SELECT count(*) OVER (ORDER BY d RANGE BETWEEN interval 30 day PRECEDING AND CURRENT ROW) FROM T ORDER BY id",
    "SELECT id FROM T WHERE ts > timestamp '2025-01-01 10:30' AND ts + interval '1 hour' < '2025-01-20 11:00' "
    "ORDER BY 1",
    "SELECT strftime(ts + least(interval '1 month', interval '40 days', NULL), '%m-%d') FROM T ORDER BY id"
    " ### SELECT strftime(ts + interval '1 month', '%m-%d') FROM T ORDER BY id",
    *(
        f"SELECT strftime({START} + {call}, '%m-%d %H') v FROM (SELECT id, CASE id WHEN 1 THEN interval '1 month' "
        f"WHEN 2 THEN interval '25 hours' WHEN 3 THEN interval '1 day' END i FROM T) {rest}"
        for call, rest in [
            ("max(i)", ""),
            ("min(i)", ""),
            ("min(i)", "GROUP BY id > 1 ORDER BY 1"),
            (f"max(i) {SLIDING}", "ORDER BY id"),
        ]
    ),
    f"SELECT extract(day FROM ts - {START} + interval '20 hours') FROM T ORDER BY id",
    "SELECT strftime(d + '36 hours'::INTERVAL, '%m-%d %H') FROM T ORDER BY id",
    "SELECT count(*) OVER (ORDER BY ts RANGE 0 PRECEDING) FROM T ### SELECT 1 FROM T",
    "SELECT count(*) OVER (ORDER BY d RANGE BETWEEN interval '2 days' PRECEDING AND interval '12 hours' PRECEDING) "
    "FROM T ORDER BY id",
    "SELECT to_char(d, 'YYYY-MM') FROM T ORDER BY id ### SELECT strftime(d, '%Y-%m') FROM T ORDER BY id",
    f"SELECT strftime(value, '%d %H') FROM generate_series(date '2025-01-01' + interval '12 hours', {START} + "
    "interval '2 days', interval '1 day') ### VALUES ('01 12'), ('02 12')",
    *(
        text.format("(SELECT CASE WHEN id < 3 THEN interval '24 hours' ELSE interval '1 day' END i FROM T)")
        for text in (
            "SELECT count(*) FROM {} GROUP BY i",
            "SELECT count(*) FROM (SELECT DISTINCT i FROM {})",
            "SELECT count(DISTINCT i) FROM {}",
            "SELECT count(*) OVER (PARTITION BY i) FROM {}",
        )
    ),
    "SELECT id FROM T WHERE ts::TIME < '09:45:00'",
    "SELECT id FROM T WHERE d - date '2025-01-01' > 30 ORDER BY id",
]
SUBQUERIES = [
    "SELECT sum(x) FROM T WHERE x >= (SELECT x FROM T WHERE id = 1)",
    "SELECT count(*) FROM T WHERE x >= (SELECT x FROM T WHERE id = 9)",
    "SELECT (SELECT b.name FROM T b WHERE b.id = a.x) FROM T a ORDER BY id",
    "SELECT (SELECT b.id FROM T b WHERE b.x = a.id) n FROM T a ORDER BY id",
    "SELECT (SELECT count(*) FROM T b WHERE b.ts::DATE = a.d) FROM T a ORDER BY id",
    "SELECT (SELECT count(*) FROM T b WHERE b.zip::INT = a.id) FROM T a ORDER BY id",
    "SELECT (SELECT count(*) FROM T b WHERE b.zip = a.id) FROM T a ORDER BY id",
    "SELECT (SELECT max(b.id) FROM T b WHERE lower(b.name) = lower(a.name) AND b.x > 0) FROM T a ORDER BY id",
    "SELECT a.id, s.n FROM T a, LATERAL (SELECT count(*) n FROM T b WHERE b.ts::DATE = a.d) s ORDER BY 1",
    "SELECT a.id, s.g FROM T a, LATERAL (SELECT DISTINCT g FROM T b WHERE b.ts::DATE = a.d) s ORDER BY 1, 2",
    "SELECT a.id, s.i FROM T a, LATERAL (SELECT DISTINCT id i FROM T b WHERE b.id = a.x AND a.g > 1) s ORDER BY 1",
    "SELECT a.id, s.id i FROM T a, LATERAL (SELECT DISTINCT id FROM T b WHERE b.id < a.id) s ORDER BY 1, 2",
    "SELECT id FROM T a WHERE EXISTS (SELECT 1 FROM (SELECT * FROM T b WHERE b.id + 1 = a.id) q) ORDER BY 1",
    "SELECT (SELECT max(g) FROM (SELECT id::INT k, g FROM T) p WHERE p.k = a.x GROUP BY p.k) FROM T a ORDER BY id",
    "WITH p(lo, hi, label) AS (VALUES (1, 3, 'a')) SELECT (SELECT label FROM p WHERE a.id BETWEEN lo AND hi) "
    "FROM T a ORDER BY id",
]
GROUPS = [
    "SELECT id FROM (SELECT id, x FROM T ORDER BY id LIMIT 2 OFFSET 2) ORDER BY id, x",
    "SELECT g, round(corr(id + 1e9, x + 1e9), 4) FROM T GROUP BY g ORDER BY g",
    "SELECT count(x ORDER BY name) FROM T",
    "SELECT count(*) FROM T GROUP BY ts, ts::DATE",
    "SELECT g, id, sum(x) FROM T WHERE g = 10 GROUP BY ROLLUP (g, id) ORDER BY g, id",
    "SELECT rank() OVER (PARTITION BY g ORDER BY sum(x)) FROM T WHERE g = 10 GROUP BY ROLLUP (g, id) ORDER BY g, id",
    "SELECT g, x, count(*), grouping(g) n FROM T WHERE g = x GROUP BY CUBE (g, x) ORDER BY x, g",
    "SELECT 'x' k, g, sum(x) FROM T GROUP BY ROLLUP (k, g) ORDER BY k DESC, g",
    "SELECT g, sum(x) x FROM T GROUP BY g ORDER BY sum(x)",
    "SELECT g, max(id) id FROM T GROUP BY g HAVING min(id) < 9 ORDER BY -min(id)",
    "SELECT min(x::VARCHAR) a, max(x::VARCHAR) b FROM T",
    "SELECT min(x::BOOLEAN) FROM T WHERE id > 0",
    "SELECT b.g, count(*) FROM T a JOIN T b USING (g) GROUP BY g ORDER BY 1"
    " ### SELECT g, count(*) FROM T a JOIN T b USING (g) GROUP BY g ORDER BY 1",
    "SELECT max(t) FROM (SELECT x::VARCHAR t FROM T)",
]
OUTER_JOINS = [
    text.format(f"T a {kind} JOIN {other}")
    for kind in ("LEFT", "FULL")
    for other in (
        "(SELECT id, 1 k FROM T WHERE id IN (2, 4)) b ON a.id = b.id",
        "(SELECT id, g k FROM T WHERE g = 10) b ON a.id = b.id",
        "(SELECT id, g k FROM T WHERE g = 20) b ON abs(a.id - b.id) < 1",
    )
    for text in (
        "SELECT a.id, k FROM {} ORDER BY k, 1",
        "SELECT rank() OVER (PARTITION BY k ORDER BY a.id) FROM {} ORDER BY a.id",
        "SELECT k, count(*) FROM {} GROUP BY k ORDER BY 2",
    )
]
NUMBERS = [
    *(
        f"SELECT round({name}(v, id * id) {SLIDING}, 6) FROM (SELECT id, CASE id WHEN 1 THEN 1e18 ELSE f END v FROM T) "
        "ORDER BY id DESC LIMIT 1"
        for name in ("corr", "covar_samp", "covar_pop", "regr_slope", "regr_intercept", "regr_r2", "regr_sxy")
    ),
    "SELECT -rank() OVER (ORDER BY g) FROM T ORDER BY id",
    "SELECT strftime(d - (row_number() OVER (ORDER BY id) - 1), '%m-%d') FROM T ORDER BY id"
    " ### SELECT strftime(d - (id - 1)::INT, '%m-%d') FROM T ORDER BY id",
    "SELECT sum(v) OVER (ORDER BY id DESC) > 0 a, sum(v) OVER (ORDER BY id) < 2.5 b "
    "FROM (SELECT id, CASE WHEN id = 5 THEN 1e20 ELSE 1.0 END v FROM T) ORDER BY id",
    "SELECT count(*) FROM T WHERE g / (x + 1) = 7" + "".join(f" OR id = {it}" for it in range(3, 300)),
    "WITH RECURSIVE n AS (SELECT row_number() OVER (ORDER BY id) i, x FROM T), r AS (SELECT i, x FROM n WHERE i = 1 "
    "UNION ALL SELECT n.i, n.x + r.x FROM r JOIN n ON n.i = r.i + 1) SELECT * FROM r ORDER BY i",
    f"SELECT id FROM (SELECT id, sum(f) {SLIDING} s FROM T) WHERE s = 0",
    f"SELECT round(avg(f) {SLIDING}, 6) a, round(var_pop(x) {SLIDING}, 6) b FROM T ORDER BY id",
    f"SELECT round(stddev(CASE WHEN id = 1 THEN 5000.1 WHEN id < 4 THEN 4000.3 END) {SLIDING}, 6) FROM T ORDER BY id",
    f"SELECT round(sum(7.0 / x) {SLIDING}, 6) FROM T ORDER BY id DESC LIMIT 1",
    "SELECT round(sum(f) FILTER (WHERE g = 10) OVER (ORDER BY id ROWS BETWEEN 1 FOLLOWING AND UNBOUNDED FOLLOWING), 6) "
    "FROM T ORDER BY id",
    "SELECT lag(x, 1, 0.5) OVER (ORDER BY id) FROM T ORDER BY id"
    " ### SELECT lag(x::DOUBLE, 1, 0.5) OVER (ORDER BY id) FROM T",
    "SELECT id FROM T WHERE x <> 0 AND 10 / x > 1 AND id % x < 9 ORDER BY id",
    "SELECT id FROM T WHERE x = 0 OR 10 / x > 1 ORDER BY id",
    "SELECT id FROM (SELECT id, 10 / x q FROM T WHERE x > 0) WHERE q > 1 ORDER BY id",
]
TEXTS = [
    "SELECT id FROM T WHERE NOT (name ~ '.*')",
    r"SELECT regexp_replace('a 5', '(\d)', '$\1') a, regexp_replace('5 USD', 'USD', '$US') b",
    "SELECT regexp_replace('ab', '(a)(?P<n>b)', '$2$1$$$n') ### SELECT 'ba$b'",
    "SELECT id a, id::VARCHAR, id::DOUBLE b FROM T ORDER BY 1",
    "SELECT regexp_replace('cost', 'cost', '$' || x) a, regexp_like(name, '.' || '*') b FROM T ORDER BY id"
    " ### SELECT '$' || x, name = name FROM T ORDER BY id",
    "SELECT g, max(id) id FROM (SELECT * FROM T) GROUP BY g HAVING min(id) < 2",
    "SELECT regexp_replace('cost', 'cost', '$5.00')",
    "SELECT x::VARCHAR FROM T ORDER BY id, x",
    "SELECT id::VARCHAR a, id b, count(*) FROM T GROUP BY 1, 2 ORDER BY 2",
    "SELECT 'all' k, count(*) FROM T WHERE x > 99 GROUP BY 1",
    "SELECT 'all' k, g, count(*) FROM T GROUP BY 1, 2 ORDER BY 2",
    "SELECT DISTINCT g::VARCHAR FROM T ORDER BY g::VARCHAR",
]
REFUSED = {
    "SELECT sum(x) FROM T WHERE x >= (SELECT x FROM T WHERE g = 10)": "has several rows",
    "SELECT x + (SELECT 1 UNION ALL SELECT 2) FROM T": "has several rows",
    "SELECT (SELECT b.id FROM T b WHERE b.g = a.g) FROM T a": "has several rows",
    "SELECT * FROM T a, LATERAL (SELECT DISTINCT g FROM T b WHERE b.id < a.id) s": "only with =",
    "SELECT * FROM T a, LATERAL (SELECT g FROM T b WHERE b.id = a.x ORDER BY g LIMIT 1) s": "write it as a join",
    "SELECT id FROM T a ORDER BY (SELECT count(*) FROM T b WHERE b.g = a.g)": "reference to its outer query",
    "SELECT (SELECT count(*) FROM T b WHERE b.id < a.id) FROM T a": "reference to its outer query",
    "SELECT a.id FROM T a, (SELECT * FROM T b WHERE b.g = a.g) s": "only with LATERAL",
    "SELECT d + (x || ' hours')::INTERVAL FROM T": "cast it to TIMESTAMP",
    "SELECT count(*) OVER (ORDER BY ts RANGE 7 PRECEDING) FROM T": "needs a unit",
    "WITH RECURSIVE r(d) AS (SELECT date '2025-01-01' UNION ALL SELECT d + interval '36 hours' FROM r "
    "WHERE d < '2025-01-04') SELECT * FROM r": "in the recursive term",
    "SELECT (SELECT count(*) FROM (SELECT * FROM T b WHERE b.ts::DATE = a.d) q) FROM T a": "write it as a join",
    "SELECT extract(millisecond FROM ts - d) FROM T": "use epoch",
}


def compare(home, nodes):
    import duckdb  # scripts/test collects this module without having it

    (home / "t.csv").write_text(ROWS)
    wrong = []
    with (
        sql_cluster(home, nodes=nodes, shards=nodes) as cluster,
        duckdb.connect() as duck,
    ):
        duck.execute("SET integer_division = true; SET default_null_order = 'nulls_last_on_asc_first_on_desc'")
        duck.execute(f"CREATE TABLE T AS FROM '{home}/t.csv'; COPY T TO '{home}/t.parquet'")
        header, *lines = (it.split(",") for it in ROWS.splitlines())
        for cells in lines:
            pairs = (it for pair in zip(header, cells, strict=True) for it in pair)
            cluster.nodes[0].call("HSET", f"t:{cells[0]}", *pairs)
        for source in ("'t.csv'", "'t.parquet'", "'hash:t:*'"):
            for text in [
                *TIMES,
                *SUBQUERIES,
                *GROUPS,
                *OUTER_JOINS,
                *NUMBERS,
                *TEXTS,
                *REFUSED,
            ]:
                # A query for DuckDB may follow.
                query, _, other = text.partition(" ### ")
                found = result(cluster.nodes[0], re.sub(r"\bT\b", source, query))
                if query in REFUSED:
                    expected = REFUSED[query]
                    is_right = isinstance(found, Error) and expected in found
                else:
                    expected = list(map(list, duck.execute(other or query).fetchall()))
                    is_right = found == expected
                wrong += [f"{query} on {source}: {found}, expected {expected}"] * (not is_right)
        # The cast keeps the name of its operand, also where another operand has to be converted.
        query = "SELECT k::VARCHAR, abs(zip) FROM (SELECT x k, zip FROM 't.csv' WHERE id IN (1, 4)) ORDER BY k"
        equal(result(cluster.nodes[0], query), [["10", 20], ["5", 5]])
    check(not wrong, "\n".join(wrong))


@scenario(only_marline=True, seconds=240)
def corrected_queries_agree_with_duckdb(tmp_path):
    compare(tmp_path, nodes=1)


@scenario(only_marline=True, seconds=400)
def corrected_queries_on_three_nodes_agree_with_duckdb(tmp_path):
    compare(tmp_path, nodes=3)
