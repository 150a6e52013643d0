"""PostgreSQL's catalogs: real clients list tables and columns, and get what they get from PostgreSQL."""

import contextlib
import ctypes
import difflib
import os
import pathlib
import re
import select
import shlex

from support import catalog_queries
from support.frameworks import installed
from support.harness import check, contains, equal, run, scenario
from support.postgres import beside_postgresql, connect, is_refused
from support.server import ROOT
from support.sql import ask, sql_cluster

APPS = pathlib.Path(__file__).with_name("apps")


def same(ours, theirs):
    check(theirs.strip(), "PostgreSQL's output is empty")
    check(ours == theirs, "\n".join(difflib.unified_diff(theirs.splitlines(), ours.splitlines(), n=0, lineterm="")))


def psql(server, command):
    address = f"host={server.host} port={server.postgres_port} user=default dbname=0 gssencmode=disable"
    return run("psql", "-XAt", address, "-c", command)


def result(client, query, *parameters):
    cursor = client.execute(query, parameters or None)
    return [it.name for it in cursor.description], cursor.fetchall()


@contextlib.contextmanager
def opened(path):
    """Yields a function that returns whether a process has opened a file since then."""
    libc, in_open = ctypes.CDLL(None), 0x20
    with open(libc.inotify_init(), "rb") as events:
        check(libc.inotify_add_watch(events.fileno(), os.fsencode(path), in_open) >= 0, "inotify failed")
        yield lambda: bool(select.select([events], [], [], 0)[0])


def firsts(client, query):
    return [row[0] for row in client.execute(query)]


@scenario(only_marline=True, seconds=180)
def psql_describes_tables_and_views_as_postgresql_does(tmp_path):
    with beside_postgresql(tmp_path) as (node, peer):
        declaration = "id INTEGER NOT NULL, price NUMERIC(6, 1), tags JSONB, small SMALLINT, share REAL"
        psql(node, f"CREATE TABLE offers ({declaration}) LOCATION 'hash:offer:*'")
        psql(peer, f"CREATE TABLE offers (key TEXT, {declaration})")
        for command in (
            r"\d+ offers",
            r"\d orders",
            r"\d+ customers",
            r"\d+ public.orders",
            r"\d paid",
            r"\dt public.*ers",
            r"\dv",
        ):
            same(psql(node, command), psql(peer, command))
        for command, expected in {
            r"\l": "0|default|UTF8|C.UTF-8|C.UTF-8||libc|\n",
            r"\l+": "|libc|||pg_default|\n",
            r"\d": "public|paid|view|default\n",
            r"\d+": "public|paid|view|default|permanent|||\n",
            r"\dt+": "public|orders|table|default|permanent|||\n",
            r"\dn+": "public|default||\n",
            r"\du": "default||{}\n",
            r"\dp orders": "public|orders|table|default=r/default||\n",
            r"\sv paid": "SELECT id, total FROM orders WHERE status = 'paid'",
            r"\d+ paid": "total|numeric(10,2)||||main|\n",
        }.items():
            contains(psql(node, command), expected)
        for command in (r"\df", r"\di", r"\ds", r"\dT", r"\dx", r"\dm"):
            equal(psql(node, command), "", command)


@scenario(only_marline=True, seconds=240)
def queries_of_bi_tools_have_the_results_of_postgresql(tmp_path):
    queries = [*catalog_queries.GRAFANA, *catalog_queries.METABASE, *catalog_queries.DBEAVER, *catalog_queries.OTHERS]
    with (
        beside_postgresql(tmp_path, nodes=2) as (node, peer),
        connect(node) as ours,
        connect(peer, dbname="0") as theirs,
    ):
        for dialect in ("postgresql", "datafusion"):
            ours.execute(f"SET sql_dialect = {dialect}")
            for query in queries:
                equal(result(ours, query), result(theirs, query), query)
        ours.execute("SET sql_dialect = postgresql")
        query = "SELECT (19.99 * 100)::int AS cents, 3 ^ 2 AS square, '2026-01-01'::timestamptz::text AS t FROM pg_user"
        equal(result(ours, f"{query} LIMIT 1"), result(theirs, f"{query} LIMIT 1"))


@scenario(only_marline=True, seconds=120)
def the_steps_in_the_guide_give_a_reader_the_data_of_a_chart(tmp_path):
    guide = (ROOT / "docs/reference/bi-tools.md").read_text()
    with sql_cluster(tmp_path, nodes=1, shards=1, has_postgres=True) as cluster:
        node = cluster.nodes[0]
        for command in re.findall(r"redis-cli (.*)", guide):
            check(node.call(*shlex.split(command)) in (3, "OK"), command)
        psql(node, re.search(r'-c "(.*)"', guide)[1])
        with connect(node, user="dashboard", password="dashboard-password") as client:
            rows = client.execute(re.search(r"SELECT date_trunc.*", guide)[0]).fetchall()
            equal(
                [f"{day} {revenue}" for day, revenue in rows],
                ["2026-03-01 00:00:00+00:00 19.99", "2026-03-02 00:00:00+00:00 250.00"],
            )
            is_refused("NOPERM", client.execute, "DROP TABLE orders")


@scenario(only_marline=True, seconds=120)
def system_functions_neither_hide_columns_nor_show_ids(tmp_path):
    with sql_cluster(tmp_path, nodes=1, shards=1, has_postgres=True) as cluster, connect(cluster.nodes[0]) as client:
        cluster.nodes[0].call("HSET", "step:1", "current_schema", "shop")
        for query, expected in {
            "SELECT current_schema FROM 'hash:step:*'": ("shop",),
            "SELECT (ARRAY['a', current_user, 'b'])[2] FROM 'hash:step:*'": ("default",),
            "SELECT current_setting('TimeZone'), current_setting('sql_dialect')": ("UTC", "postgresql"),
            "SELECT concat(oid::regclass, '!') FROM pg_class WHERE relname = 'keys'": ("keys!",),
        }.items():
            equal(client.execute(query).fetchall(), [expected], query)


@scenario(only_marline=True, seconds=180)
def jdbc_metadata_is_that_of_postgresql(tmp_path):
    java = ["java", "-Duser.timezone=Europe/Berlin", "-cp", "/usr/share/java/postgresql.jar", APPS / "Metadata.java"]
    with beside_postgresql(tmp_path) as servers:
        same(*(run(*java, it.postgres_port, timeout=120) for it in servers))


@scenario(only_marline=True, seconds=240)
def python_drivers_read_types_and_columns_as_from_postgresql(tmp_path):
    program = [installed("analysts") / "bin/python", APPS / "catalogs.py"]
    with beside_postgresql(tmp_path) as servers:
        same(*(run(*program, it.postgres_port, timeout=120) for it in servers))


@scenario(only_marline=True, seconds=600)
def superset_lists_tables_and_computes_a_chart_with_a_time_filter(tmp_path):
    program = ["env", "-i", "HOME=.", installed("superset") / "bin/python", APPS / "with_superset.py"]
    with beside_postgresql(tmp_path) as servers:
        (home := tmp_path / "superset").mkdir()
        printed = run(*program, *(it.postgres_port for it in servers), cwd=home, timeout=500)
        same(*re.findall(r"^BEGIN$(.*?)^END$", printed, re.MULTILINE | re.DOTALL))


@scenario(only_marline=True, seconds=180)
def postgres_fdw_imports_the_columns_of_tables(tmp_path):
    columns = """SELECT table_name, column_name, data_type, numeric_precision, numeric_scale, is_nullable
        FROM information_schema.columns WHERE table_schema = %s ORDER BY table_name, ordinal_position"""
    with beside_postgresql(tmp_path) as (node, peer), connect(peer, dbname="0") as client:
        client.execute(f"""
            CREATE EXTENSION postgres_fdw; CREATE SCHEMA live;
            CREATE SERVER node FOREIGN DATA WRAPPER postgres_fdw
                OPTIONS (host '{node.host}', port '{node.postgres_port}', dbname '0', gssencmode 'disable');
            CREATE USER MAPPING FOR CURRENT_USER SERVER node OPTIONS (user 'default');
            IMPORT FOREIGN SCHEMA public LIMIT TO (customers, items, orders, paid) FROM SERVER node INTO live""")
        equal(result(client, columns, "live"), result(client, columns, "public"))


@scenario(only_marline=True, seconds=120)
def the_catalog_shows_a_restricted_user_only_what_describe_shows(tmp_path):
    with sql_cluster(tmp_path, nodes=1, shards=1, has_postgres=True) as cluster:
        node = cluster.nodes[0]
        node.call("HSET", "staff:open:1", "name", "Ann")
        node.call("HSET", "staff:secret:1", "name", "Bob", "salary", "90000")
        ask(node, "TABLE ADD staff AS SELECT * FROM 'hash:staff:*'")
        ask(node, "TABLE ADD board AS SELECT * FROM 'hash:staff:secret:*'")
        for user, rules in {"analyst": "%R~staff:open:* +sql", "secretary": "~* +get"}.items():
            equal(node.call("ACL", "SETUSER", user, "on", ">a-long-password", *rules.split()), "OK")
        columns = "SELECT attname FROM pg_attribute WHERE attrelid = 'staff'::regclass ORDER BY attnum"
        with connect(node) as admin, connect(node, user="analyst", password="a-long-password") as analyst:
            equal(firsts(admin, columns), ["key", "name", "salary"])
            equal(firsts(analyst, columns), firsts(analyst, "DESCRIBE staff"))
            equal(firsts(analyst, columns), ["key", "name"])
            equal(firsts(analyst, "SELECT rolname FROM pg_roles"), ["analyst"])
            equal(sorted(firsts(analyst, "SELECT relname FROM pg_class")), sorted(firsts(analyst, "SHOW TABLES")))
            equal(firsts(analyst, "SELECT has_table_privilege('secretary', 'staff', 'select')"), [None])
            equal(firsts(analyst, "SELECT n_live_tup FROM pg_stat_user_tables WHERE relname = 'keys'"), [None])
            definitions = ROOT / "sql/src/postgres/catalog"
            text = "".join((definitions / it).read_text() for it in ("views.sql", "empty.sql"))
            names = re.findall(r"\n\n(\w+) ", text)
            check(len(names) > 50, f"too few catalogs: {names}")
            for name in names:
                schema = "pg_catalog" if name.startswith("pg_") else "information_schema"
                rows = str(analyst.execute(f"SELECT * FROM {schema}.{name}").fetchall())
                check(not re.search("salary|secretary|90000|Bob", rows), f"{name}: {rows}")
            is_refused("no table", analyst.execute, "SELECT * FROM pg_catalog.marline_tables")
        with connect(node, user="secretary", password="a-long-password") as secretary:
            is_refused("NOPERM", secretary.execute, columns)


@scenario(only_marline=True, seconds=120)
def listing_the_columns_of_one_table_opens_no_file_of_another(tmp_path):
    files = {name: tmp_path / f"{name}.csv" for name in ("near", "far", "lost")}
    with sql_cluster(tmp_path, nodes=1, shards=1, has_postgres=True) as cluster, connect(cluster.nodes[0]) as client:
        node = cluster.nodes[0]
        ids = set()
        for name, path in files.items():
            path.write_text("id,city\n1,Oslo\n")
            ask(node, f"TABLE ADD {name} '{path}'")
            ids.update(firsts(client, "SELECT 'near'::regclass::oid"))
        equal(len(ids), 1, "ids of a table while others are added")
        files["lost"].unlink()
        with opened(files["far"]) as was_opened:
            contains(psql(node, r"\d+ near"), "city|text")
            equal(
                firsts(client, "SELECT column_name FROM information_schema.columns WHERE table_name = 'near'"),
                ["id", "city"],
            )
            check(not was_opened(), "the file of another table was opened")
            equal(
                firsts(client, "SELECT table_name FROM information_schema.columns WHERE column_name = 'city'"),
                ["far", "near"],
            )
            check(was_opened(), "the file was not opened")


@scenario(only_marline=True, seconds=120)
def invalid_and_endless_queries_of_the_catalog_end_with_an_error(tmp_path):
    with sql_cluster(tmp_path, nodes=1, shards=1, has_postgres=True) as cluster, connect(cluster.nodes[0]) as client:
        endless = "SELECT 1 FROM pg_proc a, pg_proc b, pg_proc c WHERE EXISTS (SELECT 1 FROM pg_proc d, pg_proc e {})"
        for query, part in {
            "SELECT * FROM pg_missing": "no table pg_missing",
            "SELECT missing FROM pg_class": "no column missing",
            "SELECT oid FROM pg_class, pg_type": "ambiguous",
            "SELECT missing(oid) FROM pg_class": "missing",
            "SELECT (SELECT oid FROM pg_type)": "several rows",
            "SELECT relname, count(*) FROM pg_class": "GROUP BY",
            "SELECT 1 FROM pg_class WHERE oid = 'one'": "not valid for the type oid",
            "SELECT current_setting('missing')": "no setting missing",
            "SELECT set_config('TimeZone', 'Asia/Tokyo', false)": "use SET",
            "SELECT 1 FROM pg_class, generate_series(1, 9000000000000)": "sql-memory",
        }.items():
            is_refused(part, client.execute, query)
        client.execute("SET statement_timeout = '300ms'")
        is_refused("statement_timeout", client.execute, endless.format("WHERE a.oid + d.oid + e.oid = c.oid"))
        client.execute("RESET statement_timeout")
        equal(firsts(client, "SELECT nspname FROM pg_namespace WHERE oid = 2200"), ["public"])
