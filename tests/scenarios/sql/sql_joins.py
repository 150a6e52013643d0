"""Joins of Parquet files, whose scans drop rows without a partner, have the results of the same rows in CSV."""

import itertools
import random

from support.harness import check, equal, scenario
from support.sql import ask, rows, sql_cluster, typed

KINDS = ("JOIN", "LEFT JOIN", "RIGHT JOIN", "FULL JOIN")
# Tables with the columns id and k. A to D are files; the ids of D begin at 1000.
SIDES = (
    "B",
    "(SELECT k AS id, id AS k FROM B)",
    "(SELECT id + 1 AS id, k FROM B)",
    "(SELECT id, count(*) AS k FROM B GROUP BY id)",
    "(SELECT k AS id, max(id) AS k FROM B GROUP BY ROLLUP (k))",
    "(SELECT id, k FROM B ORDER BY k, id LIMIT 200)",
    "(SELECT id, rank() OVER (ORDER BY id) AS k FROM B)",
    "(SELECT id, k FROM B UNION ALL SELECT k, id FROM C)",
    "(SELECT y.id, x.k FROM B x JOIN C y ON x.id = y.k)",
)
QUERIES = [
    *(f"SELECT a.id, b.id, b.k FROM A a JOIN {side} b ON a.k = b.id" for side in SIDES),
    *(
        f"SELECT a.k, b.id, c.id FROM B b {one} C c ON b.k = c.k {other} A a ON a.id = {key}"
        for one, other, key in itertools.product(KINDS, KINDS[:2], ("b.id", "c.id"))
    ),
    *(
        f"SELECT b.id, b.k FROM B b JOIN C c ON b.k = c.id WHERE {condition}"
        for condition in (
            "b.id IN (SELECT id FROM A)",
            "c.k NOT IN (SELECT id FROM A WHERE id IS NOT NULL)",
            "NOT EXISTS (SELECT 1 FROM A a WHERE a.id = b.id AND a.k <> c.k)",
            "b.id < (SELECT avg(id) FROM B x WHERE x.k = c.id)",
        )
    ),
    *(
        f"SELECT b.id FROM A a JOIN (SELECT id FROM B x WHERE EXISTS (SELECT 1 FROM {other} c WHERE c.k = x.id AND "
        "c.id <> x.k)) b ON a.k = b.id"
        for other in "CD"
    ),
    "SELECT g.x, g.n FROM A a JOIN (SELECT v::BOOLEAN::BIGINT AS x, count(*) AS n FROM (SELECT id AS v FROM D) "
    "GROUP BY 1) g ON a.k % 2 = g.x",
    "SELECT d.id, b.id, b.k FROM D d JOIN B b ON d.k = b.k JOIN A a ON a.k = b.id",
    "SELECT d.id, b.id, b.k FROM B b JOIN D d ON d.k = b.k JOIN A a ON a.k + 1000 = d.id",
    "SELECT id FROM A INTERSECT SELECT id FROM B",
    "SELECT a.k, b.k FROM A a JOIN B b ON a.id IS NOT DISTINCT FROM b.id",
    "SELECT a.id, b.k FROM A a JOIN B b ON a.id = b.id AND a.k % 2 = b.k % 2",
    "WITH RECURSIVE r AS (SELECT id, 0 AS n FROM A UNION ALL SELECT b.k, n + 1 FROM r JOIN B b ON r.id = b.id "
    "WHERE n < 2) SELECT id, n FROM r",
]


@scenario(only_marline=True, seconds=240)
def joins_of_parquet_have_the_results_of_csv(tmp_path):
    draw = random.Random(1)
    with sql_cluster(tmp_path, nodes=1, shards=1) as cluster:
        node = cluster.nodes[0]
        for name, count, first in (("a", 12, 0), ("b", 900, 0), ("c", 150, 0), ("d", 300, 1000)):
            cells = [(first + draw.randrange(200) if at % 11 else "", draw.randrange(200)) for at in range(count)]
            (tmp_path / f"{name}.csv").write_text("id,k\n" + "".join(f"{one},{other}\n" for one, other in cells))
            equal(ask(node, f"SELECT * FROM '{name}.csv' INTO '{name}.parquet'"), count)

        def of_files(query, kind):
            words = (
                f"'{it[0].lower()}.{kind}'{it[1:]}" if it.rstrip(")") in tuple("ABCD") else it for it in query.split()
            )
            return " ".join(words)

        for query in QUERIES:
            found, expected = (sorted(map(str, rows(ask(node, of_files(query, it))))) for it in ("parquet", "csv"))
            check(expected, f"{query} has no rows")
            equal(found, expected, query)
        plan = typed(node, f"SQL EXPLAIN {of_files(QUERIES[0], 'parquet')}")
        check("FilterExec: DynamicFilter" in plan, f"no row is dropped early: {plan}")
