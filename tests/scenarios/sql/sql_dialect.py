"""The queries of analysts in both dialects and in several time zones, beside PostgreSQL and DuckDB."""

import datetime as dt
import decimal
import json
import math
import zoneinfo

from support.analyst_queries import FURTHER, QUERIES, TABLES
from support.harness import check, contains, equal, scenario
from support.postgres import beside_postgresql, connect
from support.sql import ask, fails, rows, sql_cluster

# Parts of the queries that Marline refuses in PostgreSQL's dialect, each with a part of its error.
REFUSED = {
    "ORDER BY day LIMIT 1": "reference to its outer query",
    "NULLS LAST LIMIT 1": "reference to its outer query",
    "sum(CASE WHEN EXISTS": "not supported in this place",
    "(customer_id, day) IN": "must have one column",
    "OVERLAPS": "not implemented",
    "to_number": "Invalid function",
    "ARRAY(SELECT": "Invalid function",
    "jsonb_path_exists": "Invalid function",
    "to_jsonb(o)": "there is no column o",
    "ORDER BY age + 1": "ambiguous",
    "->'score' BETWEEN": "cannot compare jsonb",
    "greatest('9'::jsonb": "cannot compare jsonb",
}

# Operators and casts for which DataFusion has another result. Each list of values is selected by itself.
MEANINGS = r"""
(1, null) IS NULL, (1, null) IS NOT NULL, (null, null) IS NULL, (null, null) IS NOT NULL, (1, 'a') IS NOT NULL;
ROW(null) IS NULL, ROW(1, null) IS NOT NULL, ((null, null)) IS NULL, (null, (null, null)) IS NULL;
id, (city, age) IS NULL, (city, age) IS NOT NULL, NOT (city, age) IS NULL FROM customers ORDER BY id;
id, pair IS NULL, pair IS NOT NULL FROM (SELECT id, (city, age) AS pair FROM customers) t ORDER BY id;
c.id, pair IS NULL, pair IS NOT NULL FROM customers c
  LEFT JOIN (SELECT id, (id, 1) AS pair FROM customers WHERE id < 3) t ON c.id = t.id ORDER BY 1;
(city, age) IS NOT NULL, age IS NULL, count(*) FROM customers GROUP BY (city, age) IS NOT NULL, 2 ORDER BY 1, 2;
city, max(age) IS NULL FROM customers GROUP BY city HAVING city IS NOT NULL ORDER BY max(age) IS NULL, 1;
(1, null) = (1, null), (1, null) = (2, null), (1, null) <> (1, null), (1, null) <> (2, null), ROW(1, 'a') = (1, 'a');
(1, null) IN ((1, null)), (1, null) NOT IN ((1, 2), (3, 4)), (1, null) NOT IN ((2, 2)), (1, 2) IN ((1, null), (1, 2));
(null, 1) < (2, 0), (1, null) < (2, 0), (3, null) < (2, 0), (1, null) <= (1, 0), (1, 2) >= (1, 2), (1, 2) > (1, 2);
(1, null) BETWEEN (0, 0) AND (1, 5), (2, 1) NOT BETWEEN (1, 9) AND (2, 0), ROW(1) < ROW(2), (1 < 2, 1) = (true, 1);
id FROM customers WHERE (city, age) NOT IN (('Oslo', 1), ('Oslo', 2)) ORDER BY id;
id, (age, id) > (30, 2), NOT (age, city) = (age, city) FROM customers ORDER BY id;
a.id, b.id FROM customers a JOIN customers b ON (a.city, a.age) = (b.city, b.age) ORDER BY 1, 2;
(oid, null) IS NULL, (oid, null) IS NOT NULL, (oid, 1) IS NOT NULL, (oid, null) = (oid, null), (1, oid) IN ((1, 23))
  FROM pg_catalog.pg_type WHERE typname = 'int4';
typname isnull, null isnull, typname AS isnull FROM pg_catalog.pg_type WHERE typname = 'int4' AND NOT oid isnull;
1 isnull, null ISNULL, 1 notnull, null NOTNULL, 1 + null isnull, 1 = 2 notnull, NOT 1 isnull, (1, null) notnull;
id, age AS isnull, city "notnull" FROM customers WHERE age isnull OR city notnull AND id > 3 ORDER BY id;
1 | 2 & 4, 4 | 1 << 1, 1 << 2 & 4, 6 & 3 << 1, 8 | 4 >> 2, 1 | 2 + 4, 1 | 2 = 3, 1 << 31, 1::bigint << 31;
id, id | 2 & 6, age & 12 >> 2 FROM customers ORDER BY id;
false = 1 IN (2), false = 2 BETWEEN 3 AND 4, 'a' LIKE 'b' = false, true = 'a' ~ 'a', 'a' ~ 'a' || 'b';
'\x00ff'::bytea, '\x00 FF'::bytea, 'a\\b\001é'::bytea, ''::bytea, BYTEA '\x41', null::bytea, 'ab'::bytea::text;
encode('\x00ff'::bytea, 'hex'), encode('\x01fe', 'hex'), encode('ab'::bytea, 'base64'), encode(null::bytea, 'hex');
n, encode(repeat('a', n::int)::bytea, 'base64') FROM generate_series(0, 120) n ORDER BY n;
convert_from(decode(encode(repeat('é', 99)::bytea, 'base64'), 'base64'), 'UTF8'), convert_from('\x41', 'utf-8');
decode('00ff', 'hex') = '\x00ff', 'a'::bytea IN ('\x61', 'b'), length('é'::bytea), concat('a'::bytea);
'a'::bytea || '\x00', 'a'::bytea || 'b'::bytea, 'a'::text || 'b'::bytea;
to_jsonb('a'::bytea), coalesce(null::bytea, '\x00');
name::bytea, encode(name::bytea, 'base64') FROM customers ORDER BY id;
'abc'::char, CAST('bcd' AS character), CHAR 'cde', 'def'::bpchar, 'äbc'::char(2), 'abc'::varchar(2), 12::char;
'abc'::character varying(2), 'abc'::varchar, 'a bc'::varchar(2), 'a bc'::char(2) || 'x', 'a  '::char(3) = 'a';
'{abc,null}'::varchar(2)[], ARRAY['abc']::char[], ARRAY['abc']::varchar[];
name::char::text, count(*) FROM customers GROUP BY name::char ORDER BY 1;
to_hex(-1), to_hex(-1::bigint), to_hex(255), to_hex(-2147483648), to_hex(-2147483649), to_hex(-1 & -2);
to_hex(-age), to_hex(-id) FROM customers ORDER BY id;
to_hex(-(1)), to_hex(n), to_hex(m) FROM (VALUES (-2)) v(n), (SELECT -3 AS m) t;
""".lstrip().split(";\n")[:-1]


def outcome(client, query):
    """The rows of a query, or its error as a text."""
    try:
        return client.execute(query).fetchall()
    except Exception as error:  # noqa: BLE001 - the errors of psycopg and DuckDB
        return str(error)


def is_equal(found, expected):
    """Whether two values mean the same, whatever their types. Numbers agree in twelve digits, intervals in 1 µs."""
    if isinstance(found, str) and isinstance(expected, list | dict):
        found = json.loads(found) if found[:1] in "[{" else found
    if isinstance(found, list | tuple) and isinstance(expected, list | tuple):
        return len(found) == len(expected) and all(map(is_equal, found, expected))
    if all(isinstance(it, int | float | decimal.Decimal) for it in (found, expected)):
        return math.isclose(found, expected, rel_tol=1e-12, abs_tol=1e-15)
    if all(isinstance(it, dt.timedelta) for it in (found, expected)):
        return abs(found - expected) <= dt.timedelta(microseconds=1)
    return found == expected


def instants(value, zone="UTC"):
    """A value in which dates and times without a zone are times in this one."""
    if isinstance(value, list | tuple):
        return [instants(it, zone) for it in value]
    if isinstance(value, dt.date) and not getattr(value, "tzinfo", None):
        return dt.datetime.fromisoformat(value.isoformat()).replace(tzinfo=zoneinfo.ZoneInfo(zone))
    return value


def compare(client, reference, queries):
    wrong = []
    for query in queries:
        expected, found = reference.execute(query).fetchall(), outcome(client, query)
        errors = [error for part, error in REFUSED.items() if part in query]
        if not (errors[0] in found if errors else is_equal(found, expected)):
            pairs = zip(found, expected, strict=False) if isinstance(found, list) else ()
            wrong.append(f"{query}\n  {next((it for it in pairs if not is_equal(*it)), str(found)[:300])}")
    check(not wrong, "\n".join(wrong))


def right_in_duckdb(reference):
    import duckdb  # scripts/test collects this module without having it

    with duckdb.connect() as duck:
        duck.execute("SET TimeZone = 'UTC'")
        for name, (declaration, values) in TABLES.items():
            duck.execute(f"CREATE TABLE {name} (key TEXT, {declaration.replace('JSONB', 'JSON')})")
            insert = f"INSERT INTO {name} VALUES (?{', ?' * len(values[0])})"
            duck.executemany(insert, [(f"{name}:{it[0]}", *it) for it in values])
        pairs = ((outcome(duck, it), reference.execute(it).fetchall()) for it in QUERIES)
        return sum(is_equal(instants(found), instants(expected)) for found, expected in pairs)


@scenario(only_marline=True, seconds=400)
def the_dialect_of_postgresql_has_its_results_more_often_than_duckdb(tmp_path):
    with beside_postgresql(tmp_path) as (node, peer), connect(node) as client:
        with connect(peer, dbname="0") as reference:
            compare(client, reference, QUERIES + FURTHER)
            right, in_duckdb = (
                sum(all(it not in query for it in REFUSED) for query in QUERIES),
                right_in_duckdb(reference),
            )
        print(f"of {len(QUERIES)} queries, {right} are right; in DuckDB {in_duckdb}")
        check(right > in_duckdb, f"{right} right queries, and {in_duckdb} in DuckDB")


@scenario(only_marline=True, seconds=120)
def rows_bits_bytes_and_characters_have_the_meanings_of_postgresql_only_in_its_dialect(tmp_path):
    with beside_postgresql(tmp_path) as (node, peer), connect(node) as client:
        with connect(peer, dbname="0") as reference:
            compare(client, reference, [f"SELECT {it}" for it in MEANINGS])
        for value, error in {
            r"'\x0'::bytea": "not valid for the type bytea",
            r"'\x+1'::bytea": "not valid for the type bytea",
            r"'\400'::bytea": "not valid for the type bytea",
            r"'a\b'::bytea": "not valid for the type bytea",
            r"ARRAY['\x00']::bytea[]": "cast each element",
            r"convert_from('\xff', 'UTF8')": "invalid utf-8",
            r"'ab'::bytea LIKE '\x6162'": "in LIKE expression",
            "string_agg('a'::bytea, ',')": "use encode",
            "(" * 12 + "true" + ", 1) < (true, 1)" * 12: "more than 500 expressions",
            "(1, 2) IN ((1, 2), (1, 2, 3))": "a row of 2 fields cannot be compared with one of 3",
            "convert_from('a', 'LATIN1')": "only the encoding UTF8",
        }.items():
            contains(outcome(client, f"SELECT {value}"), error)
        parameters = client.execute("SELECT encode(%s, 'base64'), %s::bytea", [b"\\x", b"\\x00"])
        equal(parameters.fetchall(), [("XHg=", b"\\x00")])
        client.execute("SET sql_dialect = datafusion")
        values = r"(1, null) IS NOT NULL, 1 isnull, 1 | 2 & 4, encode('\x'::bytea, 'base64'), 'abc'::char, to_hex(-1)"
        equal(outcome(client, f"SELECT {values}"), [(True, 1, 1, "XHg", "abc", "f" * 16)])


@scenario(only_marline=True, seconds=600)
def three_nodes_have_the_results_of_postgresql_in_the_time_zone_of_the_session(tmp_path):
    options = {"options": "-c TimeZone=America/New_York"}
    with (
        beside_postgresql(tmp_path, nodes=3) as (node, peer),
        connect(node, **options) as client,
        connect(peer, dbname="0", options="-c TimeZone=America/New_York") as reference,
    ):
        compare(client, reference, QUERIES + FURTHER)


@scenario(only_marline=True, seconds=400)
def the_dialect_of_datafusion_gives_a_notice_where_it_differs_from_postgresql(tmp_path):
    check_notices(tmp_path, "UTC")


@scenario(only_marline=True, seconds=400)
def the_dialect_of_datafusion_gives_a_notice_where_it_differs_in_another_time_zone(tmp_path):
    check_notices(tmp_path, "America/New_York")


def check_notices(home, zone):
    options = f"-c TimeZone={zone}"
    with beside_postgresql(home) as (node, peer), connect(node, options=options) as client:
        client.execute("SET sql_dialect = datafusion")
        notices, silent = [], []
        client.add_notice_handler(lambda it: notices.append(it.message_primary))
        equal(client.execute("SELECT (19.99 * 100)::int, 3 ^ 2").fetchall(), [(1998, 1)])
        contains(" ".join(notices), "^ is the exclusive or")
        contains(" ".join(notices), "a cast to an integer truncates")
        with connect(peer, dbname="0", options=options) as reference:
            for query in QUERIES + FURTHER:
                notices.clear()
                found, expected = outcome(client, query), reference.execute(query).fetchall()
                if isinstance(found, list) and not notices and not is_equal(*instants([found, expected], zone)):
                    silent.append(f"{query}\n  {str(found)[:150]}\n  {str(expected)[:150]}")
        check(not silent, "\n".join(silent))
        notices.clear()
        client.execute("SELECT status, count(*), sum(total) FROM orders WHERE weight > 1.5 GROUP BY 1")
        equal(notices, [])


@scenario(only_marline=True, seconds=120, quick=True)
def times_with_a_zone_are_converted_and_the_dialect_is_a_setting_of_the_cluster(tmp_path):
    with sql_cluster(tmp_path, nodes=1, shards=1) as cluster:
        node, tokyo = cluster.nodes[0], "AT TIME ZONE 'Asia/Tokyo'"
        for value, expected in {
            f"TIMESTAMPTZ '2026-01-01 12:00+00' {tokyo}": "2026-01-01T21:00:00",
            f"to_timestamp(0) {tokyo}": "1970-01-01T09:00:00",
            f"extract(epoch FROM (now() {tokyo}) - (now() AT TIME ZONE 'UTC'))::INT": "32400",
            f"TIMESTAMP '2026-01-01 10:00' {tokyo}": "2026-01-01T10:00:00+09:00",
            "to_char(to_timestamp(60) - to_timestamp(0), 'iso8601')": "PT60S",
            "'[5, 6]'::jsonb ->> '1'": "6",
            "to_timestamp(0)": "1970-01-01T00:00:00",
            "[to_timestamp(0)]": "[1970-01-01T00:00:00]",
            "TRY_CAST(to_timestamp(0) AS VARCHAR)": "1970-01-01T00:00:00",
            "to_timestamp(0)::VARCHAR || to_timestamp(1)": "1970-01-01T00:00:001970-01-01T00:00:01",
        }.items():
            equal(str(rows(ask(node, f"SELECT {value}"))[0][0]), expected, value)
        equal(ask(node, f"SELECT to_timestamp(0) {tokyo}")[0], [b"to_timestamp(Int64(0))"])
        days = ", ".join(f"TIMESTAMP '2026-03-{it} 02:30' AT TIME ZONE 'Europe/Berlin'" for it in (27, 31))
        year = "TIMESTAMP '2026-01-01' - TIMESTAMP '2025-01-01'"
        for query, expected in {
            f"SELECT count(value) FROM generate_series({days}, INTERVAL '1 day')": 4,
            f"SELECT count(value) FROM range({days}, '1 day')": 4,
            f"SELECT cardinality(range({days}, INTERVAL '2 days'))": 2,
            f"SELECT cardinality(range({days}, INTERVAL '4 days'))": 1,
            f"SELECT cardinality(generate_series({days}, INTERVAL '4 days'))": 2,
            f"SELECT extract(epoch FROM avg({year}))::INT FROM range(999)": 31536000,
        }.items():
            equal(rows(ask(node, query)), [[expected]], query)
        window = "SELECT count(*) OVER (ORDER BY t {} RANGE INTERVAL '1 day' PRECEDING) FROM (VALUES ({})) v(t)"
        for order, day in [("ASC", "03-30"), ("ASC", "10-26"), ("DESC", "03-28")]:
            time = f"TIMESTAMP '2026-{day} 02:30' AT TIME ZONE 'Europe/Berlin'"
            fails(node, window.format(order, time), "the clocks of Europe/Berlin are changed")
            equal(rows(ask(node, window.format(order, time.replace("02:30", "03:30")))), [[1]])
        fails(node, f"SELECT sum({year}) FROM range(999)", "out of range")
        fails(node, "SELECT now() AT TIME ZONE 'Mars'", "there is no time zone")
        fails(node, "SELECT " + "mode(" * 20 + "1" + ")" * 20, "after its functions are expanded")
        fails(node, "SELECT * FROM LATERAL unnest([1], [2])", "takes one list")
        query = "AS CSV SELECT (19.99 * 100)::int AS a, 3 ^ 2 AS b"
        equal(ask(node, query), b"a,b\n1998,1\n")
        equal(node.call("CONFIG", "SET", "sql-dialect", "postgresql"), "OK")
        equal(ask(node, query), b"a,b\n1999,9.0\n")
        equal(rows(ask(node, "SELECT count(*) FROM generate_series('2026-01-01', '2026-01-03', '1 day')")), [[3]])
        node.call("HSET", "event:1", "at", "2026-01-01T13:00:00+01:00")
        equal(rows(ask(node, f"SELECT (at {tokyo})::TEXT FROM 'hash:event:*'")), [["2026-01-01 21:00:00"]])
