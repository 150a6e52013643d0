"""PostgreSQL's protocol with psql, psycopg, pandas and JDBC."""

import concurrent.futures
import datetime as dt
import decimal
import ipaddress
import pathlib
import signal
import socket
import subprocess

from support.cluster import encrypt, write_secret
from support.harness import check, contains, equal, run, scenario
from support.hosts import private_namespaces
from support.postgres import connect, is_refused, outcome
from support.server import Server, eventually, free_port, marline_binary
from support.sql import ask, engine, sql_cluster

ENDLESS = "SELECT sum(a.value % 7 * b.value) FROM range(3000000) a, range(3000000) b"
VALUES = [
    None,
    True,
    -7,
    2**62,
    10**30,
    2.5,
    float("-inf"),
    "é ' \\' '' $1 -- INTO key:x; ",
    "",
    b"\0\xff",
    decimal.Decimal("-12345.060"),
    decimal.Decimal("0.00001"),
    dt.date(1969, 3, 25),
    dt.time(9, 30, 0, 5),
    dt.datetime.fromisoformat("9999-03-25 10:00:00.25"),
    dt.datetime.fromisoformat("2026-03-25 10:00+02:00"),
    dt.timedelta(days=-2, seconds=5, microseconds=7),
]


def add_users(node):
    for number, (city, age) in enumerate([("Oslo", 9), ("Oslo", 18), ("Rome", 27)]):
        node.call("HSET", f"user:{number}", "city", city, "age", age, "born", f"{2026 - age}-03-25")
    ask(node, "TABLE ADD users 'hash:user:*'")
    ask(node, "TABLE ADD adults AS SELECT city FROM users WHERE age >= 18")


def psql(node, command):
    return ["psql", "-XAt", "-h", node.host, "-p", str(node.postgres_port), "-U", "default", "-c", command]


@scenario(only_marline=True, seconds=120)
def pandas_reads_a_grouped_query_over_hashes_on_three_nodes(tmp_path):
    import pandas  # scripts/test collects this module without having it

    with sql_cluster(tmp_path, has_postgres=True) as cluster:
        add_users(cluster.nodes[0])
        query = (
            "SELECT city, avg(age) AS age, count(*) AS n FROM 'hash:user:*' WHERE age > %(age)s GROUP BY 1 ORDER BY 1"
        )
        for node in cluster.nodes:
            address = f"postgresql+psycopg://default@{node.host}:{node.postgres_port}/0"
            frame = pandas.read_sql(query, address, params={"age": 5})
            equal(frame.to_dict("list"), {"city": ["Oslo", "Rome"], "age": [13.5, 27], "n": [2, 1]})
            equal([str(it) for it in frame.dtypes[1:]], ["float64", "int64"])


@scenario(only_marline=True, seconds=120, quick=True)
def parameters_and_results_keep_their_types_as_text_and_binary(tmp_path):
    with sql_cluster(tmp_path, nodes=1, shards=1, has_postgres=True) as cluster, connect(cluster.nodes[0]) as client:
        for place, is_binary in (("%t", True), ("%b", False)):
            found = client.execute(f"SELECT {', '.join([place] * len(VALUES))}", VALUES, binary=is_binary).fetchone()
            equal(list(found), VALUES)
            others = client.execute("SELECT [1, NULL], {a: 'b'}, -2::SMALLINT, -3::INT, 0.5::REAL", binary=is_binary)
            equal(others.fetchone(), ([1, None], {"a": "b"}, -2, -3, 0.5))
        equal(
            client.execute("SELECT E'\\'', '$1', 1-%s, %s", [-1, " INTO key:x "]).fetchone(),
            ("'", "$1", 2, " INTO key:x "),
        )
        equal(client.execute("SELECT * FROM range(30000) LIMIT %s", [20000]).fetchall(), [(it,) for it in range(20000)])


@scenario(only_marline=True, seconds=120)
def parameters_without_a_type_get_that_of_their_place_or_stay_text(tmp_path):
    (tmp_path / "people.csv").write_text("zip,age,born\n01234,9,25.03.2017\n80331,70,26.03.1956\n99999,80,27.03.1946\n")
    people = f"'{tmp_path}/people.csv'"
    with sql_cluster(tmp_path, nodes=1, shards=1, has_postgres=True) as cluster, connect(cluster.nodes[0]) as client:
        # psycopg names no type for a string.
        for expected, query, *values in [
            (70, "SELECT max(CASE WHEN age > 70 THEN %s ELSE age END) FROM @", "8"),
            (70, "SELECT age FROM @ ORDER BY age LIMIT %s OFFSET %s", "1", "1"),
            (13.5, "SELECT min(age * %s) FROM @", "1.5"),
            (9, "SELECT min(age) FROM (SELECT age FROM @ UNION ALL SELECT %s)", "10"),
            (2, "SELECT count(*) FROM @ WHERE age = ANY(%s)", ["9", "70"]),
            (70, "SELECT lag(age, %s, %s) OVER (ORDER BY age) FROM @ ORDER BY age DESC", "1", "0"),
            (1, "SELECT count(*) FROM @ WHERE born + %s > '2017-03-26'", "2 days"),
            (2017, "SELECT max(date_part(%s, born)) FROM @ WHERE age * %s > 0", "year", "2"),
            (9, "SELECT age FROM @ WHERE zip = %s", "01234"),
            (0, "SELECT count(*) FROM @ WHERE zip = %s", "1234"),
            (9, "SELECT age FROM @ WHERE zip = ANY(%s)", ["01234", "1"]),
            (9, "SELECT age FROM @ WHERE born = %s", "25.03.2017"),
            (9, "SELECT age FROM @ WHERE born = %s", "2017-03-25 +01"),
            (0, "SELECT count(*) FROM @ WHERE age = %s", "n/a"),
            (True, "SELECT to_timestamp(0) = %s", "1970-01-01 02:00:00+02"),
            (True, "SELECT TIMESTAMP '1970-01-01 02:00:00' = %s", "1970-01-01 02:00:00+02"),
            (False, "SELECT 1.51::DECIMAL(10, 2) = ANY(%s)", "{1.505,7}"),
            (True, "SELECT 1.51::DECIMAL(10, 2) = ANY(%s)", "{1.505,1.51}"),
            ("007", "SELECT %s", "007"),
            (3, "SELECT count(*) FROM %s LIMIT %s", people[1:-1], "1"),
        ]:
            equal(client.execute(query.replace("@", people), values).fetchone(), (expected,), query)
        written = client.execute(f"SELECT zip, age * %s AS n INTO %s FROM {people}", [2, "twice.csv"])
        equal(written.rowcount, 3)
        greatest = f"SELECT max(CASE WHEN age > 70 THEN %s ELSE age END) AS n INTO %s FROM {people} LIMIT %s"
        for name, is_prepared in [("it's.csv", False), ("prepared.csv", True)]:
            equal(client.execute(greatest, ["8", name, "1"], prepare=is_prepared).rowcount, 1)
            equal(next(tmp_path.rglob(name)).read_text(), "n\n70\n", name)
        client.pgconn.prepare(b"into", b"SELECT 2 * $1 AS n INTO $2")
        described = client.pgconn.describe_prepared(b"into")
        equal([described.param_type(it) for it in range(described.nparams)], [23, 25])
        is_refused("cannot have a parameter", client.execute, "SELECT 1 AS id, 2 AS n INTO key:%s", ["a:"])


@scenario(only_marline=True, seconds=120)
def the_type_of_a_parameter_changes_with_that_of_its_column(tmp_path):
    with sql_cluster(tmp_path, nodes=1, shards=1, has_postgres=True) as cluster, connect(cluster.nodes[0]) as client:
        for stored, expected in [("9", 10), ("8", 10), ("+large", "010"), ("9", 10)]:
            cluster.nodes[0].call("HSET", "item:1", "size", stored)
            found = client.execute("SELECT greatest(size, %s) FROM 'hash:item:*'", ["010"], prepare=False)
            equal(found.fetchone(), (expected,), stored)


@scenario(only_marline=True, seconds=120, quick=True)
def the_port_computes_like_postgresql_and_the_command_like_datafusion(tmp_path):
    query = "SELECT (0.29 * 100)::int AS cents, 3 ^ 2 AS square, 0.1 + 0.2 = 0.3 AS is_exact"
    with sql_cluster(tmp_path, nodes=1, shards=1, has_postgres=True) as cluster, connect(cluster.nodes[0]) as client:
        equal(client.execute(query).fetchone(), (29, 9, True))
        equal(client.execute(query, prepare=True, binary=True).fetchone(), (29, 9, True))
        equal(ask(cluster.nodes[0], f"AS CSV {query}"), b"cents,square,is_exact\n28,1,false\n")


@scenario(only_marline=True, seconds=120, quick=True)
def a_login_fails_if_its_database_or_its_time_zone_is_unknown(tmp_path, monkeypatch):
    with sql_cluster(tmp_path, nodes=1, shards=1, has_postgres=True) as cluster:
        node = cluster.nodes[0]
        with node.connect() as admin:
            for number in (0, 1):
                admin.call("SELECT", number)
                admin.call("SET", "place", number)
            equal(admin.call("ACL", "SETUSER", "analyst", "on", ">password", "~*", "+sql", "+select"), "OK")
        login = {"user": "analyst", "password": "password"}
        for name, expected in {"0": "0", "1": "1", "analyst": "0", "postgres": "0", "marline": "0"}.items():
            with connect(node, dbname=name, **login) as client:
                equal(client.execute("SELECT value FROM keys").fetchall(), [(expected,)], name)
        for name in ("db1", "default", "1.0", "1 ", "9" * 30):
            is_refused(f'database "{name}" does not exist', connect, node, dbname=name, **login)
        is_refused("WRONGPASS", connect, node, dbname="db1", user="analyst", password="wrong")
        monkeypatch.setenv("PGTZ", "Mars/Olympus")
        is_refused("Mars/Olympus", connect, node)
        with connect(node, options="-c TimeZone=Asia/Tokyo") as client:
            equal(client.execute("SHOW TIME ZONE").fetchone(), ("Asia/Tokyo",))


@scenario(only_marline=True, seconds=120)
def a_session_chooses_its_dialect_and_its_notices(tmp_path):
    with sql_cluster(tmp_path, nodes=1, shards=1, has_postgres=True) as cluster:
        node, notices = cluster.nodes[0], []
        with connect(node, options="-c sql-dialect=datafusion") as client:
            equal(client.execute("SELECT 3 ^ 2").fetchone(), (1,))
        with connect(node) as client:
            client.add_notice_handler(lambda it: notices.append(it.severity))
            for command, dialect, result, expected in [
                ("RESET ALL", "postgresql", 9, []),
                ("SET sql_dialect = datafusion", "datafusion", 1, ["NOTICE"]),
                ("SET client_min_messages = warning", "datafusion", 1, []),
                ('RESET ALL; SET "sql-dialect" = datafusion', "datafusion", 1, ["NOTICE"]),
                ("SET sql_dialect TO DEFAULT", "postgresql", 9, []),
            ]:
                notices.clear()
                client.execute(command)
                equal((client.execute("SELECT 3 ^ 2").fetchone(), notices), ((result,), expected), command)
                equal(client.execute("SHOW sql_dialect").fetchone(), (dialect,), command)
            equal(node.call("CONFIG", "SET", "sql-dialect", "datafusion"), "OK")
            contains([it[:2] for it in client.execute("SHOW ALL")], ("sql_dialect", "postgresql"))
            is_refused("22023", client.execute, "SET sql_dialect = mysql")
            client.execute("SET SESSION CHARACTERISTICS AS TRANSACTION READ ONLY")
            is_refused("25006", client.execute, "SELECT 1 AS id, 2 AS n INTO key:a:")


@scenario(only_marline=True, seconds=120)
def a_session_continues_after_errors_and_writes_only_outside_of_transactions(tmp_path):
    with sql_cluster(tmp_path, nodes=1, shards=1, has_postgres=True) as cluster:
        node, write = cluster.nodes[0], "SELECT 1 AS id, 2 AS n INTO key:a:"
        with socket.create_connection((node.host, node.postgres_port)) as stranger:
            stranger.sendall(b"GET / HTTP/1.1\r\n\r\n")
            contains(stranger.recv(1000).decode(errors="replace"), "expects PostgreSQL's protocol")
        is_refused("out of range", connect, node, dbname="999")
        with connect(node, dbname="1") as client:
            for part, *query in [
                ("42P01", "FROM nothing"),
                ("42703", "SELECT a + %s", [1]),
                ("Unterminated", "SELECT 1; SELECT 'a"),
                ("always 'ISO, MDY'", "SET DateStyle = German"),
                ("with public", "SET search_path = other"),
                ("42601", "SELECT 1 +"),
                ("22012", "SELECT 1 / 0"),
                ("42P07", "CREATE VIEW twice AS SELECT 1; CREATE VIEW twice AS SELECT 2"),
                ("42P02", "SELECT $1"),
                ("no setting work_mem", "SET work_mem = 1"),
                ("READ COMMITTED", "BEGIN ISOLATION LEVEL SERIALIZABLE"),
                ("not supported", "SELECT %s", [ipaddress.ip_address("127.0.0.1")]),
                ("AS cannot", "AS CSV SELECT 1"),
            ]:
                is_refused(part, client.execute, *query)
            with client.transaction():
                is_refused("use autocommit", client.execute, write)
            equal(client.execute(write).rowcount, 1)
            client.execute("TABLE ADD a 'hash:a:*'; SET application_name = 'Report' -- note")
            equal(client.execute("SHOW application_name").fetchall(), [("Report",)])
            contains(
                str(client.execute("EXPLAIN SELECT * FROM hashes WHERE key = %s", ["a:1"]).fetchall()), "prefix 'a:1'"
            )
            with concurrent.futures.ThreadPoolExecutor() as pool:
                running = pool.submit(outcome, client.execute, ENDLESS)
                eventually(lambda: client.cancel() or running.done(), "the query is not cancelled", 30)
            contains(running.result(), "57014")
            equal(client.execute("FROM a").fetchall(), [("a:1", 2)])
            equal(node.call("EXISTS", "a:1"), 0, "the key in database 0")


@scenario(only_marline=True, seconds=120)
def statement_timeout_cancels_queries_until_it_is_reset(tmp_path):
    with (
        sql_cluster(tmp_path, nodes=1, shards=1, has_postgres=True) as cluster,
        connect(cluster.nodes[0], options="-c statement_timeout=1h") as client,
    ):
        client.execute("SET statement_timeout = 200")
        is_refused("57014 the query took longer than statement_timeout", client.execute, ENDLESS)
        is_refused("22023", client.execute, "SET statement_timeout = 'soon'")
        for commands, expected in {
            "RESET @": "1h",
            "BEGIN; SET @ = '2h'; SET LOCAL @ = '3h'": "3h",
            "COMMIT": "2h",
            "BEGIN; SET @ = 0; ROLLBACK": "2h",
            "DISCARD ALL": "1h",
        }.items():
            client.execute(commands.replace("@", "statement_timeout"))
            equal(client.execute("SHOW statement_timeout").fetchall(), [(expected,)], commands)


@scenario(only_marline=True, seconds=120)
def psql_lists_tables_and_columns_and_cancels_a_query(tmp_path):
    with sql_cluster(tmp_path, nodes=1, shards=1, has_postgres=True) as cluster:
        node = cluster.nodes[0]
        add_users(node)
        for command, expected in {
            "SELECT 1; SELECT max(born), true FROM public.users;": "1\n2017-03-25|t",
            "SELECT current_user": "default",
            "SELECT INTERVAL '14 months -2 days 90 minutes', INTERVAL '0'": "1 year 2 mons -2 days +01:30:00|00:00:00",
            "WITH t AS (SELECT * FROM information_schema.tables) SELECT max(table_name) FROM t": "users",
            r"\dt u*": "public|users|table|default",
            r"\dv": "public|adults|view|default",
            r"\dn": "public|default",
            r"\d users": "key|text|||\nage|bigint|||\nborn|date|||\ncity|text|||",
            r"\d adults": "city|text|||",
            "SELECT table_name, data_type FROM information_schema.columns WHERE column_name = 'age'": "users|bigint",
        }.items():
            equal(run(*psql(node, command)).strip(), expected, command)
        eventually(lambda: b"cmd=sql" not in node.call("CLIENT", "LIST"), "an earlier client is still connected")
        with subprocess.Popen(psql(node, ENDLESS), stderr=subprocess.PIPE, text=True) as process:
            eventually(lambda: b"cmd=sql" in node.call("CLIENT", "LIST"), "the query has not begun")
            process.send_signal(signal.SIGINT)
            contains(process.stderr.read(), "cancelled the query")


@scenario(only_marline=True, seconds=120)
def jdbc_lists_prepares_fetches_and_cancels(tmp_path):
    with sql_cluster(tmp_path, nodes=1, shards=1, has_postgres=True) as cluster:
        node, program = cluster.nodes[0], pathlib.Path(__file__).with_name("apps") / "Jdbc.java"
        add_users(node)
        address = f"jdbc:postgresql://{node.host}:{node.postgres_port}/0?user=default"
        printed = run(
            "java", "-Duser.timezone=Asia/Tokyo", "-cp", "/usr/share/java/postgresql.jar", program, address, ENDLESS
        )
        catalog = [
            "pg_catalog",
            "public",
            "users|TABLE",
            "adults|VIEW",
            "key|text",
            "age|int8",
            "born|date",
            "city|text",
        ]
        equal(printed.split(), [*catalog, "date", *["18|2008-03-25|-12345.060"] * 7, "57014", "9", "18", "27", "true"])


def standalone(*options):
    port = free_port()
    server = Server(options=["--sql-engine", engine(), "--postgres-port", port, *options], data="data")
    server.postgres_port = port
    return server


@scenario(only_marline=True, seconds=120)
def the_port_has_the_certificate_and_the_tls_policy_of_the_node():
    server = standalone("--tls-auth-clients", "yes", "--tls-min-version", "1.3")
    authority = pathlib.Path(encrypt(server))
    own = {
        "sslcert": authority.with_name(f"{server.host}.pem"),
        "sslkey": authority.with_name(f"{server.host}-key.pem"),
    }
    server.tls.load_cert_chain(*own.values())
    secure = {"sslmode": "verify-full", "sslrootcert": authority}
    with server:
        ask(server, "SELECT 1")
        with connect(server, **secure, **own) as client:
            equal(client.execute("SELECT 1").fetchall(), [(1,)])
        is_refused("requires TLS", connect, server, sslmode="disable")
        check(outcome(connect, server, **secure), "a client without a certificate is accepted")
        is_refused("protocol version", connect, server, **secure, **own, ssl_max_protocol_version="TLSv1.2")
        renewed = server.home / "renewed"
        run(marline_binary(), "tls", "init", renewed, "--nodes", server.host)
        files = ["tls-cert", str(renewed / own["sslcert"].name), "tls-key", str(renewed / own["sslkey"].name)]
        equal(server.call("CONFIG", "SET", *files), "OK")
        server.tls.load_verify_locations(renewed / "ca.pem")
        secure["sslrootcert"] = renewed / "ca.pem"
        eventually(lambda: not outcome(connect, server, **secure, **own), "the certificate is not renewed")


@scenario(only_marline=True, seconds=120)
def the_node_refuses_other_machines_while_it_is_open_and_counts_the_clients():
    remote = "10.77.0.1"
    with private_namespaces():
        run("ip", "link", "set", "lo", "up")
        run("ip", "address", "add", remote, "dev", "lo")
        server = standalone("--maxclients", "2")
        server.bind = "0.0.0.0"
        server.options += ["--cluster-secret-file", write_secret(server, "s" * 40)]
        with server, server.connect() as admin:
            admin.call("ACL", "SETUSER", "default", ">first password")
            admin.call("SQL", "SELECT 1")
            with connect(server, host=remote, password="first password"):
                contains(admin.call("CLIENT", "LIST").decode(), f" addr={remote}:")
                is_refused("max number of clients", connect, server, password="first password")
            equal(admin.call("ACL", "SETUSER", "default", "nopass"), "OK")
            eventually(lambda: "DENIED" in outcome(connect, server, host=remote), "an open node accepts other machines")


@scenario(only_marline=True)
def a_node_does_not_start_if_it_cannot_offer_the_port():
    with socket.create_server(("127.0.0.1", 0)) as taken:
        options = ["--data", "none", "--port", str(free_port()), "--postgres-port", str(taken.getsockname()[1])]
        missing = "postgres-port needs the program marline-sql beside marline: scripts/install sql builds it, and "
        for program, part in (("none", missing + "scripts/install sql-trial"), (engine(), "see --postgres-port")):
            done = subprocess.run(
                [marline_binary(), *options, "--sql-engine", program], capture_output=True, text=True, check=False
            )
            equal(done.returncode, 1)
            contains(done.stderr, part)
