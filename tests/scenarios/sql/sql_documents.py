"""Hashes and values of JSON as tables, views, and the functions of DuckDB."""

import json

from support import moves
from support.harness import contains, equal, scenario
from support.server import eventually
from support.sql import ask, fails, rows, sql_cluster
from support.sql_cases import Error, check_cases, result

USERS = [
    {"city": "Oslo", "age": 9, "zip": "02134", "Born": "3/25/2017"},
    {"city": "Oslo", "age": 18, "zip": "950", "key": "k"},
    {"city": "Rome", "age": 27, "score": 2.5},
    {"city": "Rome", "age": "NA"},
]


def add_users(node):
    for number, user in enumerate(USERS):
        node.call("HSET", f"hash:{number}", *(str(it) for pair in user.items() for it in pair))
        node.call("SET", f"json:{number}", json.dumps(user))


@scenario(only_marline=True, seconds=120, quick=True)
def fields_of_hashes_and_json_are_typed_columns(tmp_path):
    with sql_cluster(tmp_path) as cluster:
        node = cluster.nodes[0]
        add_users(node)
        for kind in ("hash", "json"):
            for query, expected in {
                "SELECT city, avg(age) FROM '@*' GROUP BY city ORDER BY city": [["Oslo", 13.5], ["Rome", 27]],
                "SELECT max(age), max(zip), sum(zip), max(key_1), count(*) FROM '@*'": [[27, "02134", 3084, "k", 4]],
                "SELECT * FROM '@*' WHERE born LIKE '3/%'": [
                    [f"{kind}:0", "2017-03-25", 9, "Oslo", None, None, "02134"]
                ],
                "SELECT sum(age) FROM '@[^1-2]'": [[9]],
                "SELECT count(*) FROM '@??'": [[0]],
            }.items():
                equal(result(node, query.replace("@", f"{kind}:{kind}:")), expected, query)
        equal(result(node, "SELECT max(value) FROM hashes WHERE field = 'zip'"), [["950"]])


@scenario(only_marline=True, seconds=120)
def tables_of_keys_reveal_only_permitted_fields_and_name_bad_values(tmp_path):
    with sql_cluster(tmp_path, nodes=1, shards=1) as cluster:
        node = cluster.nodes[0]
        add_users(node)
        node.call("ACL", "SETUSER", "reader", "on", ">password", "+sql", "~hash:2")
        described = rows(ask(node, "DESCRIBE 'hash:*'", 2, "AUTH", "reader", "password"))
        equal([it[:2] for it in described], [["key", "Utf8"], ["age", "Int64"], ["city", "Utf8"], ["score", "Float64"]])
        node.call(
            "SET", "order", '{"value":1e3,"ok":true,"items":[{"n":2}],"to":{"zip":"007"},"id":12345678901234567890}'
        )
        equal(
            result(node, "FROM 'json:order'"), [["order", 12345678901234567890, [{"n": 2}], True, {"zip": "007"}, 1000]]
        )
        node.call("SET", "json:next", "5")
        fails(node, "FROM 'json:json:*'", "the key 'json:next' has no object of JSON")
        node.call("HSET", "hash:4", "age", "old", "city", "")
        fails(node, "SELECT avg(age) FROM 'hash:hash:*'", "the column age is text: it has 'old'")
        equal(result(node, "SELECT count(city) FROM 'hash:hash:*'"), [[4]])
        node.call("HSET", "wide", *range(4002))
        fails(node, "FROM 'hash:wide'", "more than 2000 different fields")


@scenario(only_marline=True, seconds=240)
def replicas_share_the_scan_of_many_hashes(tmp_path):
    with sql_cluster(tmp_path, shards=1) as cluster:
        node, query = cluster.nodes[0], "SELECT count(*), max(n) FROM 'hash:n:*'"
        ask(node, "SELECT value, value AS n FROM range(12000) INTO key:n:")
        equal(result(node, query), [[12000, 11999]])
        contains(ask(node, f"EXPLAIN {query}").decode(), "prefix 'n:', a share of")


@scenario(only_marline=True, seconds=400)
def tables_of_keys_are_complete_on_every_node_while_keys_move(tmp_path):
    with sql_cluster(tmp_path, shards=1) as cluster:
        first, count = cluster.nodes[0], 200
        moves.fill(first)
        documents = [("HSET", f"cache:hash:{it}", "n", it) for it in range(count)]
        documents += [("SET", f"cache:json:{it}", json.dumps({"n": it})) for it in range(count)]
        with first.connect() as client:
            client.pipeline([*documents, ("HSET", "cache:hash:7", "rare", "1.5")])
        query = "SELECT count(*), sum(n), sum(rare) FROM 'hash:cache:*' JOIN 'json:cache:json:*' USING (n)"

        def check_nodes():
            for node in cluster.nodes:
                equal(result(node, query), [[count, sum(range(count)), 1.5]])

        check_nodes()
        for words in (("SPREAD", moves.PREFIX, "FORCE"), ("RESHARD", 20), ("GATHER", moves.PREFIX)):
            moves.set_rate(first, 1)
            moves.request(first, *words)
            check_nodes()
            moves.set_rate(first, "100kb")
            eventually(lambda: check_nodes() or not moves.pending(first), "the move does not end", 100)
            check_nodes()


@scenario(only_marline=True, seconds=120)
def a_pattern_selects_the_same_keys_as_the_command_keys(tmp_path):
    with sql_cluster(tmp_path, nodes=1, shards=1) as cluster:
        node = cluster.nodes[0]
        for key in ("a_b:1", "a_b:2", "a_b:-", "a_b:]", "a%b:1", "a\\b:1"):
            node.call("SET", key, '{"age":9}')
        node.call("MSET", "a_b:1:note", '{"age":"old"}', "axb:1", '{"age":"old"}')
        for pattern in ("a_b:?", "a%*", "a_b:[2-1]", "a_b:[1", "a_b:[^]", "a_b:[--1]", r"a_b:[\]]", r"a\\b*"):
            expected = [[it.decode()] for it in sorted(node.call("KEYS", pattern))]
            equal(result(node, f"SELECT key FROM 'json:{pattern}' WHERE age > 5 ORDER BY 1"), expected, pattern)
        equal(result(node, "FROM 'json:a_b:[]'"), [])
        contains(ask(node, "EXPLAIN FROM 'json:a_b:*'").decode(), "prefix 'a_b:'")


@scenario(only_marline=True, seconds=240)
def views_are_stored_like_tables(tmp_path):
    (tmp_path / "towns.txt").write_text("city;land\nOslo;NO\n")
    with sql_cluster(tmp_path) as cluster:
        node, other = cluster.nodes[:2]
        add_users(node)
        ask(node, "TABLE ADD users 'hash:hash:*'")
        ask(node, "TABLE ADD north AS SELECT zip, age FROM users JOIN read_csv('towns.txt') USING (city) -- note")
        ask(node, "TABLE ADD adults AS SELECT * FROM north WHERE age >= 18")
        eventually(lambda: result(other, "FROM public.adults") == [["950", 18]], "another node lacks the view")
        equal(result(node, "WITH users AS (SELECT 1) SELECT max(n.zip) FROM north n, adults, users"), [["02134"]])
        equal(result(node, "WITH north AS (SELECT 1) FROM north"), [[1]])
        equal(result(node, "WITH north AS (SELECT max(age) FROM north) FROM north, adults"), [[18, "950", 18]])
        equal(result(node, "SELECT age FROM north WHERE age IN (WITH north AS (SELECT 9) FROM north)"), [[9]])
        ask(node, "TABLE ADD oldest AS FROM users ORDER BY age DESC")
        equal(result(node, "SELECT age FROM oldest"), [[None], [27], [18], [9]])
        equal(result(node, "SELECT key FROM oldest WHERE age > 0 LIMIT 2"), [["hash:2"], ["hash:1"]])
        ask(node, "TABLE ADD one AS SELECT 1 AS n UNION SELECT 2 ORDER BY n LIMIT 1")
        equal(result(node, "WITH RECURSIVE r AS (SELECT n FROM one) FROM r"), [[1]])
        fails(node, "TABLE ADD north AS FROM adults", "reads itself")
        fails(node, "TABLE ADD north AS SELECT nothing FROM users", "there is no column nothing")
        fails(node, "TABLE ADD north AS DROP TABLE users", "must be a query")
        fails(node, "TABLE ADD keys AS SELECT 1", "built-in")
        fails(node, "TABLE ADD users 'hash:*' (age INT DEFAULT 1)", "cannot have DEFAULT")
        node.call("HSET", "hash:0", "age", "19")
        equal(result(node, "SELECT count(*) FROM adults"), [[2]])
        ask(node, "TABLE DROP north")
        fails(node, "FROM adults", "there is no table north")


UNITS = ["year", "quarter", "month", "week", "days", "hour", "minute", "second", "millisecond", "microsecond"]
TIMES = {
    "25.03.26": "%d.%m.%y",
    "Mar 2026": "%b %Y",
    "3 PM": "%I %p",
    "2026-01-01 01:02:03.5+0200": "%Y-%m-%d %H:%M:%S.%f%z",
}
CALLS = [
    "strftime(t, '%d/%m/%Y %H:%M:%S.%f %g %%f'), strftime('%a %b %j', d)",
    ", ".join(f"date_diff('{it}', t, d)" for it in UNITS),
    ", ".join(f"strftime(strptime('{text}', '{form}'), '%Y-%m-%d %H:%M:%S.%g')" for text, form in TIMES.items()),
    "md5(s), regexp_extract(s, '[0-9]+'), regexp_extract(s, '(.)-(x)?', 1)",
    "arg_max(s, n), arg_min(s, t), arg_max(n, s) FILTER (WHERE n < 10), count_if(n > 9)",
    "count_if(n > 9) OVER (ORDER BY n)",
]


@scenario(only_marline=True, seconds=120, quick=True)
def common_functions_agree_with_duckdb(tmp_path):
    import duckdb  # scripts/test collects this module without having it

    path = tmp_path / "a.csv"
    path.write_text("n,s,t,d\n9,é-12,2025-12-31 23:59:59.25,2026-01-05\n10,b,2026-07-01 10:00:00,2026-03-25\n11,,,\n")
    queries = {
        "SELECT arg_max(d, c), count_if(paid), min(strptime(d, '%m/%d/%Y')) FROM F": [
            ["2026-03-25", 1, "2026-01-02T00:00:00"]
        ],
        "SELECT strptime(c, '%Y-%m') FROM F": Error("'020' does not have the format '%Y-%m'"),
        "SELECT strftime(d, '%Q') FROM F": Error("the format '%Q' is invalid"),
        "SELECT date_diff('age', d, d) FROM F": Error("'age' is not a unit"),
        "SELECT regexp_extract(c, '0', 1) FROM F": Error("has no group 1"),
        "SELECT arg_max(c) FROM F": Error("usage: arg_max(value, order)"),
    }
    with sql_cluster(tmp_path, nodes=1, shards=1) as cluster, duckdb.connect() as duck:
        duck.execute("SET TimeZone = 'UTC'")
        for query in (f"SELECT {it} FROM '{path}' ORDER BY 1" for it in CALLS):
            equal(result(cluster.nodes[0], query), list(map(list, duck.execute(query).fetchall())), query)
        check_cases(cluster.nodes[0], tmp_path, [("b.csv", "c,d,paid\n020,3/25/2026,yes\n5,1/2/2026,no\n", queries)])
