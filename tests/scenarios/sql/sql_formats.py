"""The same rows in each format have PostgreSQL's results: outside UTC, on one node and on three."""

import contextlib
import datetime as dt
import decimal
import itertools
import json
import re

from support.harness import check, equal, scenario
from support.postgres import connect, real_postgresql
from support.sql import ask, sql_cluster
from support.sql_cases import check_cases, late

KEYS = ["'hash:row:*'", "'json:document:*'"]
FILES = ["'rows.csv'", "'rows.json'", "'rows.parquet'"]
BERLIN, NEW_YORK = "Europe/Berlin", "America/New_York"
# Around midnight, and before the clocks are changed in either zone. All have whole seconds.
PLACED = [
    "2025-12-31T23:30:00Z",
    "2026-01-01T03:00:01Z",
    "2026-01-01T01:00:00+02:00",
    "2026-03-07T02:30:00-05:00",
    "2026-03-28T01:30:00Z",
    "2026-10-25T00:30:00Z",
    None,
]
LOCAL = "2026-01-01T00:15:0{}"

# T is a table of the rows, K one of keys, and P the Parquet file.
ZONES = [
    "SELECT count(*) FROM T WHERE placed > now() - INTERVAL '1 hour'",
    "SELECT id FROM T WHERE now() - placed BETWEEN INTERVAL '0 hours' AND INTERVAL '1 hour'",
    "SELECT id FROM T WHERE placed >= '2026-01-01 00:30' AND placed < '2026-03-28 02:00+01'",
    "SELECT id FROM T WHERE placed < TIMESTAMP '2026-01-01 00:15'",
    "SELECT id FROM T WHERE seen < TIMESTAMPTZ '2026-01-01 00:15:03+01'",
    "SELECT id, placed < '2026-01-01' AS a, placed < DATE '2026-01-01' AS b, placed < seen AS c FROM T",
    "SELECT id FROM T WHERE placed IN ('2026-01-01 00:30', '2025-12-31 18:00', '2026-03-28T01:30:00Z')",
    "SELECT placed::DATE AS a, placed::TIMESTAMP AS b, placed::TIME AS c, placed::TIMESTAMPTZ AS d FROM T",
    "SELECT extract(hour FROM placed), date_part('day', placed), to_char(placed, 'YYYY-MM-DD HH24:MI') FROM T",
    "SELECT date_trunc('day', placed), count(*) FROM T GROUP BY date_trunc('day', placed)",
    "SELECT date_trunc('day', placed)::TIMESTAMP AS placed, count(*) FROM T GROUP BY 1 ORDER BY 1",
    "SELECT placed AT TIME ZONE 'Asia/Tokyo' AS a, (placed + INTERVAL '1 hour') AT TIME ZONE 'UTC' AS b FROM T",
    "SELECT placed + INTERVAL '1 day', placed - INTERVAL '1 month', placed - seen FROM T",
    "SELECT date_bin(INTERVAL '1 day', placed, TIMESTAMPTZ '2020-01-01') FROM T",
    "SELECT coalesce(placed, TIMESTAMPTZ '2020-01-01') AS a, greatest(placed, TIMESTAMP '2026-01-01') AS b FROM T",
    "SELECT coalesce(placed, '2026-01-01 10:00')::TIMESTAMPTZ AS a, seen::TIME, (placed - seen) / 4 FROM T",
    "SELECT t::TIMESTAMPTZ FROM (SELECT placed AS t FROM T UNION ALL SELECT seen FROM T) u",
    "SELECT greatest(placed, seen)::TIMESTAMPTZ AS a, least(placed, '2026-01-01 00:15')::TIMESTAMPTZ AS b FROM T",
    "SELECT greatest(placed, '2025-12-31 20:00')::TIMESTAMPTZ FROM T",
    "SELECT max(CASE WHEN id = 0 THEN placed ELSE seen END)::TIMESTAMPTZ FROM T",
    "SELECT id, rank() OVER (ORDER BY coalesce(placed, '2026-01-01 00:15')) FROM T",
    "SELECT a.id, b.id FROM T a JOIN T b ON coalesce(a.placed, '2026-01-01 00:15') < b.placed",
    "SELECT max(t)::TIMESTAMPTZ FROM (SELECT placed AS t FROM T WHERE id = 0 UNION ALL SELECT seen FROM T) u",
    "SELECT placed::DATE AS placed, count(*) FROM T GROUP BY placed::DATE",
    "SELECT min(placed)::TIMESTAMP, max(placed) - min(placed), extract(hour FROM min(placed)) FROM T",
    "SELECT (SELECT min(placed) FROM T)::TIMESTAMP",
    "WITH w AS (SELECT lag(placed) OVER (ORDER BY id) AS t FROM T) SELECT t::DATE FROM w",
    "SELECT id, count(*) OVER (ORDER BY placed RANGE INTERVAL '2 hours' PRECEDING) FROM T",
    "SELECT a.id, b.id FROM T a JOIN P b ON a.placed = b.placed",
    "SELECT a.id, b.id FROM T a JOIN P b USING (placed)",
    "SELECT id FROM T WHERE placed IN (SELECT placed FROM P WHERE id < 4)",
    "SELECT placed FROM T UNION SELECT placed FROM P",
    "SELECT t::TIMESTAMP FROM (SELECT placed AS t FROM T UNION ALL SELECT placed FROM P) u",
    "SELECT placed FROM T UNION ALL SELECT TIMESTAMP '2026-01-01 10:00'",
    "SELECT count(*) FROM (SELECT placed FROM T EXCEPT SELECT placed FROM P WHERE id > 2) u",
]
# Each also runs with `seen` for `placed`.
FRACTIONS = [
    "SELECT placed + INTERVAL '250 milliseconds' AS a, placed - INTERVAL '1 microsecond' AS b, "
    "INTERVAL '1.5 seconds' + placed AS c, placed + id * INTERVAL '0.1 seconds' AS d, "
    "placed + INTERVAL '1 second' / 4 AS e, placed + (TIMESTAMP '2020-01-01 00:00:00.5' - TIMESTAMP '2020-01-01') "
    "AS f FROM T",
    "SELECT id FROM T WHERE placed + INTERVAL '250 milliseconds' > placed",
    "SELECT id FROM T WHERE placed >= '2026-01-01 00:15:01.25' AND placed <> '2026-01-01 03:00:01.25'",
    "SELECT date_bin(INTERVAL '700 milliseconds', placed, TIMESTAMP '2020-01-01') FROM T",
    "SELECT coalesce(placed + INTERVAL '1 hour', '2026-01-01 10:00:00.25') AS a, "
    "coalesce(placed, TIMESTAMP '2026-01-01 10:00:00.25') AS b FROM T",
    "SELECT lag(placed, 1, TIMESTAMP '2026-01-01 10:00:00.25') OVER (ORDER BY id) FROM T",
    "SELECT id, count(*) OVER (ORDER BY placed RANGE INTERVAL '500 milliseconds' PRECEDING) FROM T",
    "SELECT avg(b.placed - a.placed) FROM T a, T b WHERE a.id = 0 AND b.id < 2",
]
# T has two rows, which start at START and last 60 and 120 seconds. Each query has one result.
START = 1767261600
CASTS = {
    "SELECT avg(ended - t)::BIGINT FROM T": 90,
    "SELECT TRY_CAST(avg(ended - t) AS INT) FROM T": 90,
    "SELECT max(ended - t)::BIGINT FROM T": 120,
    "SELECT avg(ended - t)::VARCHAR FROM T": "0 days 0 hours 1 mins 30 secs",
    "SELECT avg(ended + (n - 1) * INTERVAL '1 second' - t)::DOUBLE FROM T": 90.5,
    "SELECT avg(ended + (n - 1) * INTERVAL '1 second' - t)::VARCHAR FROM T": "0 days 0 hours 1 mins 30.500000 secs",
    "SELECT (avg(ended - t) OVER ())::BIGINT FROM T LIMIT 1": 90,
    "SELECT (SELECT avg(ended - t) FROM T)::BIGINT": 90,
    "SELECT (max(ended - t) - avg(ended - t))::BIGINT FROM T": 30,
    "SELECT greatest(min(ended - t), avg(ended - t))::BIGINT FROM T": 90,
    "SELECT mean::BIGINT FROM means": 90,
    "SELECT min(d)::BIGINT FROM (SELECT max(ended - t) AS d FROM T UNION ALL SELECT mean FROM means)": 90,
    "SELECT (t + mean)::BIGINT FROM T, means WHERE n = 1": START + 90,
    "SELECT min(t + CASE WHEN n = 1 THEN INTERVAL '1 day' ELSE INTERVAL '2 days' END)::BIGINT FROM T": START + 86400,
    "WITH w AS (SELECT t + INTERVAL '1 minute' / n AS u FROM T) SELECT min(u)::BIGINT FROM w": START + 30,
    "SELECT min(t + INTERVAL '0.25 seconds')::DECIMAL(20, 2) FROM T": START + 0.25,
    "SELECT min(t + INTERVAL '0.25 seconds')::TIMESTAMP(3)::BIGINT % 1000 FROM T": 250,
}
# Queries with one integer. If they leave the choice of rows open, it is a constant.
BRANCHES = [
    "SELECT id FROM T",
    "SELECT -1 FROM T LIMIT 3",
    "SELECT -1 FROM T WHERE id > 1 LIMIT 3",
    "SELECT -1 FROM T OFFSET 2",
    "SELECT id FROM T ORDER BY id DESC LIMIT 3 OFFSET 1",
    "SELECT count(*) FROM T",
    "SELECT sum(id) FROM T",
    "SELECT count(DISTINCT kind) FROM T",
    "SELECT DISTINCT kind FROM T",
    "SELECT count(*) FROM T GROUP BY ROLLUP (kind)",
    "SELECT count(*) OVER () FROM T",
    "SELECT sum(id) OVER (PARTITION BY kind ORDER BY id) FROM T",
    "SELECT b.id FROM T a FULL JOIN T b ON a.kind = b.id",
    "SELECT count(*) FROM T a JOIN T b USING (kind)",
    "SELECT a.id FROM T a LEFT JOIN K b ON a.id < b.kind",
    "SELECT -1 FROM (SELECT id FROM T LIMIT 3) a JOIN K b USING (id)",
    "SELECT id FROM T WHERE id NOT IN (SELECT kind FROM K)",
    "SELECT id FROM T WHERE id > (SELECT avg(id) FROM T)",
    "SELECT id FROM T EXCEPT SELECT kind FROM K",
    "SELECT id FROM T JOIN (VALUES (1), (2)) v (kind) USING (kind) UNION ALL VALUES (7)",
]
SHAPES = [
    *(f"SELECT id FROM K UNION ALL ({it})" for it in BRANCHES),
    *(f"SELECT x, count(*) FROM (({it}) UNION ALL SELECT id FROM K) u (x) GROUP BY x" for it in BRANCHES[1::2]),
    *(f"SELECT x, id FROM ({it}) u (x) LEFT JOIN K k ON x = id" for it in BRANCHES[::2]),
]


def store(node, postgres, home):
    import duckdb  # scripts/test collects this module without having it

    recent = [f"{dt.datetime.now(dt.UTC) - dt.timedelta(minutes=it):%FT%TZ}" for it in (5, 10, 100, 200)]
    rows = [
        {"id": at, "kind": at % 3, "placed": it, "seen": it and LOCAL.format(at % 10)}
        for at, it in enumerate(PLACED + recent)
    ]
    cells = [["" if it is None else str(it) for it in row.values()] for row in rows]
    (home / "rows.csv").write_text("".join(f"{','.join(it)}\n" for it in [rows[0], *cells]))
    (home / "rows.json").write_text("".join(f"{json.dumps(it)}\n" for it in rows))
    table = "CREATE TABLE everything (id BIGINT, kind BIGINT, placed TIMESTAMPTZ, seen {})"
    postgres.execute(table.format("TIMESTAMP"))
    with duckdb.connect() as duck:
        duck.execute(table.format("TIMESTAMP_MS"))
        for row, texts in zip(rows, cells, strict=True):
            duck.execute("INSERT INTO everything VALUES (?, ?, ?, ?)", list(row.values()))
            postgres.execute("INSERT INTO everything VALUES (%s, %s, %s, %s)", list(row.values()))
            equal(node.call("HSET", f"row:{row['id']}", *itertools.chain(*zip(row, texts, strict=True))), len(row))
            node.call("JSON.SET", f"document:{row['id']}", "$", json.dumps(row))
        duck.execute(f"COPY everything TO '{home}/rows.parquet'")


@contextlib.contextmanager
def sessions(home, nodes):
    """A client of Marline and one of PostgreSQL."""
    with (
        sql_cluster(home, nodes, nodes, has_postgres=True) as cluster,
        real_postgresql() as peer,
        connect(cluster.nodes[0]) as marline,
        connect(peer, dbname="0") as postgres,
    ):
        store(cluster.nodes[0], postgres, home)
        yield marline, postgres


def result(client, query, zone):
    """The sorted rows as texts, or the error. In UTC, a detected time has no zone."""
    import psycopg

    def text(value):
        if isinstance(value, dt.datetime) and zone == "UTC":
            value = value.replace(tzinfo=None)
        return str(float(value) if isinstance(value, int | decimal.Decimal) else value)

    try:
        return sorted(tuple(map(text, row)) for row in client.execute(query).fetchall())
    except psycopg.Error as error:
        return str(error)


def differences(clients, queries, zone, dialect):
    marline, postgres = clients
    marline.execute(f"SET sql_dialect = {dialect}")
    for client in clients:
        client.execute(f"SET TIME ZONE '{zone}'")
    for query, keys in zip(queries, itertools.cycle(KEYS)):
        expected = result(postgres, re.sub(r"\b[TKP]\b", "everything", query), zone)
        check(isinstance(expected, list), f"{query}: {expected}")
        for table in KEYS + FILES:
            text = re.sub(r"\b([TKP])\b", r"{\1}", query).format(T=table, K=keys, P=FILES[-1])
            if dialect == "datafusion" and "json" in table:
                # There a text that is cast to TIMESTAMP is in UTC.
                text = re.sub(r"(placed|min\(placed\)( FROM \S+\))?)(?=::TIMESTAMP\b)", r"\1::TIMESTAMPTZ", text)
            if (found := result(marline, text, zone)) != expected:
                yield f"{zone}, {dialect}: {text}\n    {found}\n    expected {expected}"


def compare(home, nodes, *runs):
    with sessions(home, nodes) as clients:
        wrong = [it for run in runs for it in differences(clients, *run)]
    check(not wrong, f"{len(wrong)} differences:\n" + "\n".join(wrong))


def compare_times(home, nodes):
    fractions = FRACTIONS + [it.replace("placed", "seen") for it in FRACTIONS]
    compare(
        home,
        nodes,
        (ZONES + fractions, BERLIN, "datafusion"),
        (ZONES + fractions, NEW_YORK, "postgresql"),
        (fractions, "UTC", "datafusion"),
        (FRACTIONS, "UTC", "postgresql"),
    )


@scenario(only_marline=True, seconds=400)
def times_are_equal_in_all_formats_on_one_node(tmp_path):
    compare_times(tmp_path, 1)


@scenario(only_marline=True, seconds=400)
def times_are_equal_in_all_formats_on_three_nodes(tmp_path):
    compare_times(tmp_path, 3)


@scenario(only_marline=True, seconds=400)
def unions_and_joins_are_equal_in_all_formats_on_one_node(tmp_path):
    compare(tmp_path, 1, (SHAPES, BERLIN, "datafusion"))


@scenario(only_marline=True, seconds=400)
def unions_and_joins_are_equal_in_all_formats_on_three_nodes(tmp_path):
    compare(tmp_path, 3, (SHAPES, BERLIN, "datafusion"))


@scenario(only_marline=True, seconds=400)
def a_small_file_of_several_row_groups_is_limited_and_grouped_once_on_three_nodes(tmp_path):
    import duckdb

    tables = {"T": f"'{tmp_path}/groups.parquet'", "K": "numbers"}
    with sql_cluster(tmp_path, has_postgres=True) as cluster, duckdb.connect() as duck:
        node = cluster.nodes[0]
        rows = "SELECT range AS id, range % 1000 AS kind FROM range({})"
        duck.execute(f"COPY ({rows.format(3 * 2048)}) TO {tables['T']} (ROW_GROUP_SIZE 2048)")
        duck.execute(f"CREATE VIEW numbers AS {rows.format(12)}")
        for number in range(12):
            node.call("SET", f"number:{number}", number)
        ask(node, "CREATE VIEW numbers AS SELECT value::BIGINT AS id, value::BIGINT AS kind FROM keys")
        queries = [re.sub(r"\b[TK]\b", lambda it: tables[it[0]], query) for query in SHAPES]
        with connect(node) as client:
            wrong = [it for it in queries if result(client, it, "UTC") != result(duck, it, "UTC")]
    check(not wrong, "\n".join(wrong))


@scenario(only_marline=True, seconds=120)
def an_offset_counts_in_any_row_form_and_field(tmp_path):
    import duckdb

    utc, local = "2026-01-01T10:00:00Z", "2026-01-01T08:00:00"
    files = [
        ("second.csv", f"t\n{local}\n{utc}\n"),
        ("second.json", json.dumps([{"t": local}, {"t": utc}])),
        ("dotted.csv", "t\n01.01.2026 12:00 +02:00\n"),
        ("mail.csv", 't\n"Thu, 01 Jan 2026 10:00:00 GMT"\n'),
        late("late.csv", "t,p\n", f"{local},P\n", f"{utc},P\n", {})[:2],
        late("late.json", "", json.dumps({"t": local, "p": "P"}) + "\n", json.dumps({"t": utc}), {})[:2],
    ]
    tables = [f"'{name}'" for name, _ in files]
    files += [("nested.json", json.dumps({"e": {"t": utc}, "l": [utc]})), ("log.csv", "t\n01/Jan/2026:05:00 -0500\n")]
    for name, contents in files:
        (tmp_path / name).write_text(contents)
    duckdb.sql(f"SELECT {{'t': t}} e, [t] l FROM (SELECT TIMESTAMPTZ '{utc}' t)").write_parquet(
        f"{tmp_path}/nested.parquet"
    )
    tables += [f"(SELECT {it} AS t FROM 'nested.{end}')" for it in ("e.t", "unnest(l)") for end in ("json", "parquet")]
    tables += ["read_csv('log.csv', timestampformat='%d/%b/%Y:%H:%M %z')", "(SELECT time AS t FROM 'stream:events')"]
    with sql_cluster(tmp_path, 1, 1, has_postgres=True) as cluster, connect(cluster.nodes[0]) as client:
        cluster.nodes[0].call("XADD", "events", int(dt.datetime.fromisoformat(utc).timestamp()) * 1000, "a", "b")
        for name, query in (("detected", "t FROM 'second.csv'"), ("cast", "t::TIMESTAMPTZ AS t FROM 'second.json'")):
            tables.append(f"'{name}.parquet'")
            equal(ask(cluster.nodes[0], f"SELECT {query} INTO {tables[-1]}"), 2)
            equal(ask(cluster.nodes[0], f"SELECT max(t) FROM {tables[-1]}")[1], [b"2026-01-01T10:00:00"])
        client.execute(f"SET TIME ZONE '{BERLIN}'")
        for dialect in ("postgresql", "datafusion"):
            client.execute(f"SET sql_dialect = {dialect}")
            query = "SELECT to_char(t, 'HH24'), t::TIME FROM {} WHERE t = TIMESTAMPTZ '{}'"
            found = {it: result(client, query.format(it, utc), BERLIN) for it in tables}
            equal(found, {it: [("11", "11:00:00")] for it in tables}, dialect)
            query = "SELECT t, left(t, 13), TRY_CAST(t AS TIME) AS c FROM 'second.json' WHERE t LIKE '%Z'"
            equal(result(client, query, BERLIN), [(utc, utc[:13], "11:00:00")], dialect)


@scenario(only_marline=True, seconds=120)
def whole_seconds_keep_their_type_and_their_form(tmp_path):
    whole = "t + INTERVAL '1 hour' + n * INTERVAL '1 day'"
    queries = {
        f"SELECT t, {whole} AS u, arrow_typeof({whole}) FROM F": [
            ["2026-01-01T10:00:00", "2026-01-03T11:00:00", "Timestamp(s)"]
        ],
        "SELECT t + INTERVAL '250 milliseconds' AS a, t + n * INTERVAL '0.5 seconds' AS b FROM F": [
            ["2026-01-01T10:00:00.250", "2026-01-01T10:00:01"]
        ],
    }
    with sql_cluster(tmp_path, 1, 1) as cluster:
        check_cases(cluster.nodes[0], tmp_path, [("whole.csv", "t,n\n2026-01-01T10:00:00Z,2\n", queries)])
        equal(ask(cluster.nodes[0], "SELECT avg(t - t) FROM 'whole.csv'")[0], [b"avg(t - t)"])


@scenario(only_marline=True, seconds=120)
def casts_of_computed_times_count_the_unit_of_their_columns(tmp_path):
    rows = [{"n": n, "t": "2026-01-01T10:00:00Z", "ended": f"2026-01-01T10:0{n}:00Z"} for n in (1, 2)]
    (tmp_path / "spans.json").write_text(json.dumps(rows))
    (tmp_path / "spans.csv").write_text("n,t,ended\n" + "".join("{n},{t},{ended}\n".format(**it) for it in rows))
    with sql_cluster(tmp_path, 1, 1, has_postgres=True) as cluster, connect(cluster.nodes[0]) as client:
        client.execute("SET sql_dialect = datafusion")
        for table, zone in [("'spans.csv'", "UTC"), ("'spans.json'", BERLIN)]:
            client.execute(f"SET TIME ZONE '{zone}'")
            client.execute(f"CREATE OR REPLACE VIEW means AS SELECT avg(ended - t) AS mean FROM {table}")
            found = {it: client.execute(re.sub(r"\bT\b", table, it)).fetchone()[0] for it in CASTS}
            equal(found, CASTS)
        query = "SELECT t::TIMESTAMP AT TIME ZONE 'UTC', TRY_CAST(t AS TIMESTAMP) AS u FROM 'spans.json' LIMIT 1"
        equal(result(client, query, BERLIN), [("2026-01-01 11:00:00+01:00", "2026-01-01 10:00:00")])


@scenario(only_marline=True, seconds=120)
def a_recursive_query_keeps_the_fractions_of_detected_times(tmp_path):
    (tmp_path / "seconds.csv").write_text("n,t,u\n1,2026-01-01 10:00:00,2026-01-01 10:01:00\n")
    (tmp_path / "millis.csv").write_text("n,t,u\n1,2026-01-01 10:00:00.125,2026-01-01 10:01:00.125\n")
    later = "t + INTERVAL '1 minute' / n"
    # The first part, t and u in the second part, and the seconds that two rounds add to t.
    cases = [
        ("n, t, u FROM T", f"{later}, u", 90),
        ("* FROM T", f"{later} AS later, t", 90),
        ("n, t, u FROM T", "t + CASE WHEN n = 1 THEN INTERVAL '1 minute' ELSE INTERVAL '0.5 seconds' END, u", 60.5),
        ("* FROM T", "t - INTERVAL '1 millisecond' / n, u", -0.0015),
        (f"n, {later}, u FROM T", "u AS later, u", 60),
        ("n, t, avg(u - t) FROM T GROUP BY n, t", "t + u, u", 120),
        ("n, t, 0.5 FROM T", f"{later}, u / 2", 90),
    ]
    form = "WITH RECURSIVE r(n, t, u) AS (SELECT {} UNION ALL SELECT n + 1, {} FROM r WHERE n < 3) SELECT {} FROM r"
    form += " WHERE n = 3"
    with sql_cluster(tmp_path, 1, 1, has_postgres=True) as cluster, connect(cluster.nodes[0]) as client:
        found, expected = {}, {}
        for dialect in ["postgresql", "datafusion"]:
            client.execute(f"SET sql_dialect = {dialect}")
            for table, fraction in [("'seconds.csv'", 0), ("'millis.csv'", 0.125)]:
                for first, second, seconds in cases:
                    query = re.sub(r"\bT\b", table, form.format(first, second, "t"))
                    time = dt.datetime(2026, 1, 1, 10) + dt.timedelta(seconds=fraction + seconds)
                    found[dialect, query], expected[dialect, query] = result(client, query, "UTC"), [(str(time),)]
        equal({case: rows for case, rows in found.items() if rows != expected[case]}, {})
        query = form.format("n, t, 0 FROM 'seconds.csv'", f"{later}, t::BIGINT", "t::BIGINT, u")
        equal(client.execute(query).fetchall(), [(START + 90, START + 60)])
