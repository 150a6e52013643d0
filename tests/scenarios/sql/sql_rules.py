"""The four rules of docs/sql.md, and the queries that DataFusion alone would answer wrongly."""

from support.harness import equal, scenario
from support.sql import ask, rows, sql_cluster
from support.sql_cases import AS_TEXT, TOTALS, Error, check_cases, late, result

TYPES = [
    (
        "marks.csv",
        "t\n4\nNA\n20\n",
        {
            "SELECT count(t), max(t::VARCHAR), max(t) FROM F": [[2, "4", 20]],
            "SELECT sum(100 / nullif(t, 0)), sum(nullif(t, 'NA')) FROM F": [[30, 24]],
            "SELECT t FROM F WHERE t = 'NA' OR t LIKE '2%' ORDER BY t": [[20], [None]],
            "SELECT coalesce(nullif(t, 'NA'), 'none') FROM F ORDER BY t": [["4"], ["20"], ["none"]],
            "SELECT count(*) FROM F WHERE t IN (4, 'NA')": [[2]],
            "SELECT count(*) FROM F a WHERE EXISTS (SELECT 1 FROM F b WHERE a.t = 'NA' OR b.t < a.t)": [[2]],
            "SELECT EXISTS (SELECT 1 FROM F)": [[True]],
        },
    ),
    (
        "zips.csv",
        "zip,paid,none\n02134,yes,\n99501,no,\n",
        {
            "SELECT zip FROM F WHERE zip / 1000 < 99": [["02134"]],
            "SELECT min(zip), sum(zip), avg(zip), min(-zip), sum(none) FROM F": [
                ["02134", 101635, 50817.5, -99501, None]
            ],
            "SELECT median(zip), max(round(zip)), max(floor(zip)), min(abs(zip)) FROM F": [
                [50817.5, 99501, 99501, 2134]
            ],
            "SELECT CASE WHEN paid THEN zip ELSE 0 END FROM F ORDER BY zip": [["02134"], ["0"]],
            "SELECT sum(CASE WHEN paid THEN 0 ELSE zip END) FROM F": [[99501]],
            "SELECT zip, paid FROM F WHERE NOT paid": [["99501", "no"]],
            "SELECT count(*) FILTER (WHERE paid), bool_and(paid), max(paid) FROM F": [[1, False, "yes"]],
            "SELECT zip % 2, sum(zip) FROM F GROUP BY ROLLUP (zip % 2) ORDER BY 2": [
                [0, 2134],
                [1, 99501],
                [None, 101635],
            ],
            "SELECT sum(zip) OVER (ORDER BY zip RANGE 5 PRECEDING) FROM F ORDER BY 1": [[2134], [99501]],
            "SELECT sum(zip) FROM F UNION ALL SELECT 1 ORDER BY 1": [[1], [101635]],
            "SELECT (SELECT count(*) FROM F WHERE zip = n) FROM (SELECT 2134 AS n) o": [[1]],
            "WITH RECURSIVE r AS (SELECT min(zip + 1) AS n FROM F UNION ALL SELECT n + 1 FROM r WHERE n < 2136) "
            "SELECT max(n) FROM r": [[2136]],
        },
    ),
    (
        "days.csv",
        "day,n\n3/25/2026,1\n,2\n",
        {
            "SELECT day FROM F WHERE day::VARCHAR LIKE '2026-%' AND day LIKE '3/%'": [["2026-03-25"]],
            "SELECT coalesce(day, '2025-01-01') FROM F ORDER BY n": [["2026-03-25"], ["2025-01-01"]],
            "SELECT left(day, 1) AS m FROM F WHERE n = 1 GROUP BY ROLLUP (day) ORDER BY m": [["3"], [None]],
            "SELECT grouping(left(day, 1)) FROM F GROUP BY ROLLUP (left(day, 1)) ORDER BY 1": [[0], [0], [1]],
            "SELECT substr(day, n, 4), length(day), day || '!' FROM F WHERE n = 1": [["3/25", 9, "3/25/2026!"]],
        },
    ),
    (
        "prices.csv",
        "n;price\na;3,50\n",
        {
            f"SELECT price, replace(price, ',', '.') FROM {it}": [[3.5, "3.50"]]
            for it in (
                "F",
                "F GROUP BY price",
                "(SELECT DISTINCT * FROM F)",
                "(FROM F UNION FROM F)",
                "(SELECT DISTINCT ON (n) * FROM F)",
                "(SELECT *, rank() OVER (ORDER BY n) FROM F LIMIT 5)",
                "(SELECT b.* FROM F a LEFT JOIN F b ON a.price LIKE '%0')",
                "(SELECT coalesce(nullif(price, 'NA'), 0) AS price FROM F)",
                "(FROM F INTERSECT ALL FROM F)",
            )
        },
    ),
    (
        "nested.json",
        '{"o":{"d":"3/25/2026"},"l":[{"d":"12/31/2025","n":"9"},{"n":"10"}]}',
        {
            "SELECT o.d FROM F WHERE o.d LIKE '3/%' AND l[1]['d'] LIKE '12/%'": [["2026-03-25"]],
            "SELECT max(r.n), sum(r.n), max(left(r.d, 2)) FROM (SELECT unnest(l) AS r FROM F)": [["10", 19, "12"]],
        },
    ),
    (
        "words.csv",
        "n,day,note,ok\n1,3/25/2026,late,TRUE\n2,12/31/2026,,FALSE\n3,NA,open,\n",
        {
            "SELECT day FROM F UNION SELECT note FROM F ORDER BY 1": [
                [it] for it in ("12/31/2026", "3/25/2026", "late", "open", None)
            ],
            "SELECT count(note) FROM (SELECT note FROM F UNION ALL SELECT day FROM F UNION ALL SELECT ok FROM F)": [
                [6]
            ],
            "SELECT day FROM F UNION ALL SELECT 'Total' ORDER BY 1": [["3/25/2026"], ["12/31/2026"], ["Total"], [None]],
            "SELECT coalesce(day, note) FROM F ORDER BY n": [["3/25/2026"], ["12/31/2026"], ["open"]],
            "SELECT CASE WHEN ok THEN day ELSE 'never' END FROM F ORDER BY 1": [["3/25/2026"], ["never"], ["never"]],
            "SELECT coalesce(max(day), 'never') FROM F WHERE n = 3": [["never"]],
            "SELECT n FROM F WHERE ok = 'true' AND ok = 't'": [[1]],
            "SELECT n FROM F WHERE ok <> 'true' AND NOT coalesce(ok, 'false')": [[2]],
        },
    ),
    (
        "seconds.csv",
        "t\n2026-03-25 10:00:00\n",
        {
            f"SELECT t < {it} AS earlier, t = {it} AS same FROM F": [[True, False]]
            for it in ("'2026-03-25 10:00:00.5'", "TIMESTAMP '2026-03-25 10:00:00.5'")
        },
    ),
    ("points.csv", "x\n2.25\n", {}),
    (
        "lists.csv",
        'x\n"1,5"\n"10,5"\n',
        {
            "SELECT max(x), sum(x), sum(coalesce(x, 0)), min(x::DOUBLE) FROM F": [["10,5", 12, 12, 1.5]],
            "SELECT sum(x) FROM (FROM F UNION ALL FROM 'points.csv')": [[14.25]],
        },
    ),
    ("parts/month=01/a.csv", "x\n1\n", {"SELECT month, month + 1 FROM F": [["01", 2]]}),
    ("latency.csv", 'lat\n"1,250"\n', {"SELECT sum(lat) FROM F": Error("decimal_separator")}),
    ("wires.csv", "section\n0.75\n1.5\n", {"SELECT max(section) FROM F": [[1.5]]}),
]
ORDERS = [
    (
        "codes.csv",
        "c\n005\n5\n020\n",
        {
            "SELECT count(*) FROM F WHERE c < '5' OR c = '5' OR c > '5'": [[3]],
            "SELECT min(c), max(c), max(c::VARCHAR), max(trim(c)), count(DISTINCT c) FROM F": [
                ["005", "020", "5", "5", 3]
            ],
            "SELECT c, max(c) OVER (), greatest(c, '6') FROM F ORDER BY c DESC": [
                ["020", "020", "020"],
                ["5", "020", "6"],
                ["005", "020", "6"],
            ],
            "SELECT count(*) FROM F a JOIN F b ON a.c <= b.c AND a.c >= b.c": [[3]],
            "SELECT c FROM F WHERE c = (SELECT max(c) FROM F)": [["020"]],
            "SELECT c FROM F WHERE c >= ALL (SELECT c FROM F)": [["020"]],
            "SELECT DISTINCT ON (c) c FROM F ORDER BY c": [["005"], ["5"], ["020"]],
            "SELECT string_agg(c, ' ' ORDER BY c) FROM F": [["005 5 020"]],
            "SELECT string_agg(DISTINCT c, ' ' ORDER BY c), array_agg(DISTINCT c ORDER BY c) FROM F": [
                ["005 5 020", ["005", "5", "020"]]
            ],
            "SELECT count(*) FROM F WHERE c = 5": [[2]],
            "SELECT max(c), grouping(c) FROM F GROUP BY ROLLUP (c) ORDER BY 2 DESC LIMIT 1": [["020", 1]],
        },
    )
]
LATE = [
    late("late-day.csv", "d,p\n", "01/02/2026,P\n", "13/01/2026,\n", {"SELECT d FROM F LIMIT 1": [["2026-02-01"]]}),
    late("late-code.csv", "c,p\n", "05,P\n", "100,\n", {"SELECT count(*) FROM F WHERE c > '9'": [[1]]}),
    late("late-price.csv", "c,p\n", "$9,P\n", "$10,\n", {"SELECT max(c) FROM F": AS_TEXT}),
    late("late-mark.csv", "x,p\n", "1,P\n", "NA,\n", {"SELECT count(*), count(x) FROM F WHERE x = 'NA'": [[1, 0]]}),
]
ROWS = [
    *(
        (f"rows-{number}.csv", text, {"SELECT count(*) FROM F": [[3]]})
        for number, text in enumerate(
            [
                "Name:,Town:\nAda,Oslo\nBob,Rome\nCy,Bonn\n",
                "# name,town\nAda,Oslo\nBob,Rome\nCy,Bonn\n",
                "name,size\n,L\nBob,38\nCy,40\n",
                "animal,n\nCat,1\nDog,1\nPossum,2\n",
                "firm,rank,sales\nShell,1,90\nBP,2,80\nTotal,3,70\n",
            ]
        )
    ),
    ("word.csv", "Ada,unknown,3\nBob,4,5\nCy,6,7\n", {"SELECT count(*) FROM F": Error("header=false")}),
    ("totals.csv", "n,x\na,1\nb,2\nTotal,3\nSource: ONS\n", {"FROM F LIMIT 1": [["a", 1]], "FROM F": TOTALS}),
]
NOT_COMPUTED = Error("a subquery that refers to its outer query cannot have")
SORTED = "SELECT * FROM (VALUES (0), (1), (2) ORDER BY 1 LIMIT 3) s(x)"
INNER = "FROM 'inner.csv' i WHERE i.g = o.g"
CORRECTIONS = [
    (
        "inner.csv",
        "v,g\n1,1\n,1\n3,2\n",
        {
            "SELECT count(*) FROM F WHERE v NOT IN (1, 2) OR v NOT IN (3, 4)": [[2]],
            "SELECT count(*) FROM F WHERE v IN (1, 2) AND v NOT IN (3, NULL)": [[0]],
            "SELECT count(*) FROM F WHERE v IN (1, 2) AND v IN (g, 4)": [[1]],
            "SELECT count(*) FROM (SELECT * FROM F WHERE v IN (1, 2, 5, 6)) WHERE v IN (g, 4, 7, 8)": [[1]],
            "SELECT count(*) FROM (SELECT * FROM F WHERE v IN (1, 2, 5, 6)) WHERE v NOT IN (NULL::INT, 4, 7, 8)": [[0]],
            "SELECT count(*) FROM F WHERE v IN (1, 2) AND v IN (4, (SELECT min(g) FROM F))": [[1]],
            "SELECT count(v IN (1, 2) AND v IN (3, 4)) FROM F": [[2]],
            "SELECT count(b.v) FROM F a LEFT JOIN F b ON a.v = b.v AND b.v NOT IN (SELECT g FROM F)": [[1]],
            "SELECT count(b.g) FROM F a LEFT JOIN F b ON a.g = b.g AND b.g NOT IN (SELECT v FROM F)": [[0]],
        },
    ),
    (
        "outer.csv",
        "id,g\n1,1\n2,1\n4,2\n5,1\n6,3\n",
        {
            **{
                f"SELECT id FROM F o WHERE {condition} ORDER BY id": ids
                if ids is NOT_COMPUTED
                else [[it] for it in ids]
                for condition, ids in {
                    "id = 1 OR id NOT IN (SELECT v FROM 'inner.csv')": [1],
                    "id > 1 AND id NOT IN (SELECT v FROM 'inner.csv')": [],
                    "7 NOT IN (SELECT v FROM 'inner.csv')": [],
                    f"id NOT IN (SELECT v {INNER})": [4, 6],
                    f"(id IN (SELECT v {INNER})) IS NULL": [2, 5],
                    f"EXISTS (SELECT count(*) {INNER})": [1, 2, 4, 5, 6],
                    f"EXISTS (SELECT 1 {INNER} HAVING count(*) < 2)": [4, 6],
                    f"id > (SELECT min(v) {INNER} HAVING count(*) < 2)": [4],
                    f"0 IN (SELECT count(*) {INNER})": [6],
                    f"EXISTS (SELECT 1 {INNER} LIMIT 1)": [1, 2, 4, 5],
                    f"EXISTS (SELECT 1 {INNER} GROUP BY ROLLUP (v))": NOT_COMPUTED,
                    f"EXISTS (SELECT 1 {INNER} OFFSET 1)": NOT_COMPUTED,
                    f"(SELECT max(n) FROM (SELECT row_number() OVER () AS n {INNER})) = 1": NOT_COMPUTED,
                }.items()
            },
            "SELECT o.id FROM F o LEFT JOIN 'inner.csv' i ON i.v = o.id WHERE nullif(i.g, 0) = o.g": [[1]],
            "SELECT o.id FROM 'inner.csv' i RIGHT JOIN F o ON i.v = o.id WHERE nullif(i.g, 0) = o.g": [[1]],
            "SELECT id, g FROM F INTERSECT ALL SELECT * FROM (SELECT coalesce(g, 0) AS x, id AS y FROM F o "
            f"WHERE id NOT IN (SELECT v + 1 {INNER} AND v > 0)) WHERE x = y": [[1, 1]],
            "SELECT g FROM F EXCEPT ALL SELECT g FROM 'inner.csv' ORDER BY 1": [[1], [3]],
            "SELECT g FROM F INTERSECT ALL SELECT g FROM 'inner.csv' ORDER BY 1": [[1], [1], [2]],
            f"SELECT DISTINCT x FROM ({SORTED} UNION ALL {SORTED} UNION ALL {SORTED}) ORDER BY x LIMIT 3": [
                [0],
                [1],
                [2],
            ],
        },
    ),
]


@scenario(only_marline=True, seconds=240, quick=True)
def types_orders_and_rows_do_not_depend_on_the_query(tmp_path):
    with sql_cluster(tmp_path, nodes=1, shards=1) as cluster:
        node = cluster.nodes[0]
        check_cases(node, tmp_path, TYPES + ORDERS + ROWS)
        described = rows(ask(node, "DESCRIBE SELECT c AS d, trim(c), c + 1 FROM 'codes.csv'"))
        equal([(it[1], it[3]) for it in described], [("Utf8", "ordered as numbers"), ("Utf8", ""), ("Int64", "")])
        equal([it[:2] for it in rows(ask(node, "DESCRIBE 'totals.csv'"))], [["n", "Utf8"], ["x", "Int64"]])
        equal(ask(node, "SELECT sum(c), max(c) FROM 'codes.csv'")[0], [b"sum(c)", b"max(c)"])
        ask(node, "SELECT * FROM (VALUES (NULL, NULL), (1, 'a\n,\nb'), (NULL, NULL)) INTO 'nulls.csv'")
        equal(result(node, "FROM 'nulls.csv'"), [[None, None], [1, "a\n,\nb"], [None, None]])


@scenario(only_marline=True, seconds=240)
def the_rules_hold_for_rows_after_the_sample(tmp_path):
    with sql_cluster(tmp_path, nodes=1, shards=1) as cluster:
        check_cases(cluster.nodes[0], tmp_path, LATE)


@scenario(only_marline=True, seconds=240, quick=True)
def subqueries_and_set_operations_are_right_or_refused(tmp_path):
    with sql_cluster(tmp_path, nodes=1, shards=1) as cluster:
        check_cases(cluster.nodes[0], tmp_path, CORRECTIONS)
        ask(cluster.nodes[0], "FROM (VALUES (2, 3), (11, 3)) v(a, b) INTO 'bounds.parquet'")
        casts = "l.a::VARCHAR::BIGINT <= l.b::VARCHAR::BIGINT"
        query = f"SELECT r.a FROM 'bounds.parquet' l LEFT JOIN 'bounds.parquet' r ON l.a < r.a WHERE {casts}"
        equal(result(cluster.nodes[0], query), [[11]])


@scenario(only_marline=True, seconds=240)
def rows_with_equal_columns_are_numbered_on_three_nodes(tmp_path):
    with sql_cluster(tmp_path) as cluster:
        for key in "abc":
            cluster.nodes[0].call("SET", key, "1")
        twice = "SELECT n AS x, n AS y FROM (SELECT value::INT AS n FROM keys)"
        equal(result(cluster.nodes[0], f"{twice} EXCEPT ALL SELECT 1::INT AS x, 1::INT AS y"), [[1, 1], [1, 1]])
        equal(result(cluster.nodes[0], f"SELECT count(*) OVER (PARTITION BY x, y) FROM ({twice})"), [[3]] * 3)


@scenario(only_marline=True, seconds=120)
def no_clause_is_ignored_or_misread(tmp_path):
    conditions = {
        "x SIMILAR TO 'a'": [1],
        "x SIMILAR TO 'a%'": [1, 2, 4],
        "x SIMILAR TO 'c|a_'": [2, 3, 4],
        "x SIMILAR TO 'a.'": [4],
        "x NOT SIMILAR TO '[[:alpha:]%]+'": [4],
        "(g, id) < (2, 5)": [1, 3, 4],
        "((g, id)) < (2, 5)": [1, 3, 4],
        "(g, id) <> (1, 2)": [1, 3, 4],
        "(g, id) = (g, id)": [1, 3, 4],
        "(g, id) >= (1, 3)": [3, 4],
        "NOT ((g, id) > (1, 1))": [1],
        "g IS DISTINCT FROM 0 + 1 AND id > 2": [4],
        "(g = 1) IS NOT DISTINCT FROM false OR id = 2": [2, 4],
    }
    refused = ["* FROM F TABLESAMPLE (1 ROWS)", "* FROM F PREWHERE id = 1", "* ILIKE 'i%' FROM F"]
    refused += ["g FROM F GROUP BY g WITH ROLLUP", "x SIMILAR TO x FROM F", "id FROM F CONNECT BY g = id"]
    refused += ["id FROM F WHERE (g, id) NOT BETWEEN (1, 1) AND (2, 5)"]
    refused += ["sum(id) OVER (w ORDER BY id) FROM F WINDOW w AS (PARTITION BY g)"]
    refused += ["sum(id) OVER v FROM F WINDOW w AS (PARTITION BY g), v AS (w ORDER BY id)"]
    cases = {f"SELECT id FROM F WHERE {text} ORDER BY 1": [[it] for it in ids] for text, ids in conditions.items()}
    cases |= {f"SELECT {text}": Error("is not supported: use") for text in refused}
    with sql_cluster(tmp_path, nodes=1, shards=1) as cluster:
        check_cases(cluster.nodes[0], tmp_path, [("clauses.csv", "id,g,x\n1,1,a\n2,,ab\n3,1,c\n4,2,a.\n", cases)])
