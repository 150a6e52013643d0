"""Real clients of PostgreSQL get the same results from Marline as from PostgreSQL.

Their programs are in apps/, and run in the environments of `scripts/install frameworks`.
"""

import pathlib
import subprocess

from support.frameworks import installed
from support.harness import check, contains, equal, run, scenario
from support.postgres import beside_postgresql, connect, is_refused

APPS = pathlib.Path(__file__).with_name("apps")
NOTES = r"""SELECT id, name, city, born, active, CASE WHEN id = 1 THEN E'a\tb\\c\n"d",|' WHEN id = 2 THEN '' END AS note
FROM customers ORDER BY id""".replace("\n", " ")
COPIES = [
    rf"\copy ({NOTES}) to stdout",
    rf"\copy ({NOTES}) to stdout csv header",
    rf"\copy ({NOTES}) to stdout with delimiter as '|' null as 'none'",
    rf"\copy ({NOTES}) to stdout with csv quote as '''' escape '\' force quote id, city",
    rf"\copy ({NOTES}) to stdout (format csv, force_quote *, delimiter ';', header false, encoding 'UTF8')",
    rf"\copy ({NOTES}) to stdout (format text, header)",
    r"\copy (SELECT id FROM orders WHERE id < 0) to stdout csv header",
]
MOTIONS = (
    "FETCH 3; FETCH 0; FETCH PRIOR; FETCH BACKWARD 5; FETCH NEXT; MOVE 200; FETCH RELATIVE -70; FETCH BACKWARD 4; "
    "FETCH LAST; FETCH 2; FETCH PRIOR; FETCH ABSOLUTE -3; FETCH ALL; MOVE BACKWARD ALL; FETCH ABSOLUTE 129; "
    "FETCH -2; FETCH ABSOLUTE 999; FETCH BACKWARD ALL; FETCH FIRST; MOVE FORWARD ALL"
)


def same_lines(actual, expected, what):
    check(expected.strip(), f"{what}: PostgreSQL's output is empty")
    for number, pair in enumerate(zip(actual.splitlines(), expected.splitlines(), strict=False), 1):
        check(pair[0] == pair[1], f"{what}, line {number}:\n{pair[0]}\nexpected:\n{pair[1]}")
    equal(actual, expected, what)


def compare(home, *programs):
    """Runs each program with the port of Marline and with that of PostgreSQL."""
    with beside_postgresql(home) as servers:
        for program in programs:
            same_lines(*(run(*program, it.postgres_port, timeout=150) for it in servers), " ".join(map(str, program)))


def python(client):
    return [installed("analysts") / "bin/python", APPS / "clients.py", client]


def psql(server, *commands):
    address = ["-h", server.host, "-p", str(server.postgres_port), "-U", "default", "-d", "0"]
    return ["psql", "-XAt", "-v", "ON_ERROR_STOP=1", *address, *(f"--command={it}" for it in commands)]


@scenario(only_marline=True, seconds=200)
def asyncpg_sends_typed_parameters_through_a_pool(tmp_path):
    compare(tmp_path, python("asyncpg"))


@scenario(only_marline=True, seconds=200)
def psycopg_sends_lists_and_reads_named_cursors(tmp_path):
    compare(tmp_path, python("psycopg"))


@scenario(only_marline=True, seconds=200)
def adbc_reads_arrow_tables(tmp_path):
    compare(tmp_path, python("adbc"))


@scenario(only_marline=True, seconds=200)
def connectorx_reads_data_frames_with_each_protocol(tmp_path):
    compare(tmp_path, python("connectorx"))


@scenario(only_marline=True, seconds=200)
def node_postgres_sends_parameters_without_types(tmp_path):
    modules = f"NODE_PATH={installed('node_modules')}"
    compare(tmp_path, ["env", modules, "TZ=America/New_York", "node", APPS / "with_node.cjs"])


@scenario(only_marline=True, seconds=300)
def jdbc_finds_the_rows_whose_times_it_has_read_in_berlin_and_new_york(tmp_path):
    java = ["-cp", "/usr/share/java/postgresql.jar", APPS / "Times.java"]
    programs = [["java", f"-Duser.timezone={it}", *java] for it in ("Europe/Berlin", "America/New_York")]
    in_datafusion = [["java", "-Ddialect=datafusion", *it[1:]] for it in programs]
    compare(tmp_path, *programs, *in_datafusion)


@scenario(only_marline=True, seconds=200)
def psql_copies_results_in_each_format(tmp_path):
    with beside_postgresql(tmp_path) as servers:
        for command in COPIES:
            same_lines(*(run(*psql(it, command)) for it in servers), command)
        for command in (r"\copy public.items to stdout", r"\copy items (product, id) to stdout csv"):
            equal(*(sorted(run(*psql(it, command)).splitlines()) for it in servers), command)
        for query in (NOTES, "SELECT 1 WHERE false"):
            command = rf"\copy ({query}) to stdout binary"
            equal(*(subprocess.check_output(psql(it, command)) for it in servers), command)
        with connect(servers[0]) as client:
            for part, statement in [
                ("0A000 COPY can only", "COPY items FROM STDIN"),
                ("0A000 COPY can only", "COPY items TO 'items.csv'"),
                ("only reads", "COPY (SELECT 1 AS id, 2 AS n INTO key:a:) TO STDOUT"),
                ("need the format csv", "COPY items TO STDOUT (QUOTE '+')"),
                ("no option freeze", "COPY items TO STDOUT (FREEZE)"),
                ("42703", "COPY items TO STDOUT CSV FORCE QUOTE nothing"),
                ("42P01", "COPY nothing TO STDOUT"),
            ]:
                is_refused(part, client.execute, statement)


@scenario(only_marline=True, seconds=200)
def cursors_scroll_and_end_with_their_transaction(tmp_path):
    query = "SELECT a.id, b.id AS other FROM orders a, items b WHERE b.id < 8 ORDER BY 1, 2"
    commands = ["BEGIN", f"DECLARE c SCROLL CURSOR FOR {query}", *(f"{it} FROM c" for it in MOTIONS.split("; "))]
    with beside_postgresql(tmp_path) as servers:
        same_lines(*(run(*psql(it, *commands, "CLOSE c", "COMMIT")) for it in servers), "motions")
        for server in servers:
            with connect(server, dbname="0") as client:
                is_refused("25P01", client.execute, f"DECLARE c CURSOR FOR {query}")
                client.execute(f"BEGIN; DECLARE c CURSOR FOR {query}; COMMIT")
                client.execute(f"BEGIN; DECLARE lost CURSOR WITH HOLD FOR {query}; ROLLBACK")
                client.execute(f"BEGIN; DECLARE held BINARY CURSOR WITH HOLD FOR {query}; COMMIT; BEGIN; ROLLBACK")
                equal(client.execute("FETCH held").pgresult.get_value(0, 0), (1).to_bytes(8))
                is_refused("42P03", client.execute, f"DECLARE held CURSOR WITH HOLD FOR {query}")
                for statement in ("FETCH c", "FETCH lost", "CLOSE ALL; CLOSE held"):
                    is_refused("34000", client.execute, statement)


@scenario(only_marline=True, seconds=200)
def the_time_zone_of_a_session_follows_its_transactions(tmp_path):
    def observe(client, command):
        client.execute(command)
        placed = client.execute("SELECT placed FROM orders WHERE id = 22").pgresult.get_value(0, 0)
        return client.info.parameter_status("TimeZone"), client.execute("SHOW TIME ZONE").fetchone(), placed

    options = {"dbname": "0", "options": "-c TimeZone=Asia/Kolkata"}
    with (
        beside_postgresql(tmp_path) as (node, peer),
        connect(node, **options) as client,
        connect(peer, **options) as reference,
    ):
        for command in [
            "SET SESSION CHARACTERISTICS AS TRANSACTION READ ONLY; SET ROLE NONE; SET DateStyle = ISO, MDY",
            "SET TIME ZONE 'europe/berlin'",
            "BEGIN; SET timezone TO 'UTC+3'; SAVEPOINT a; SET TIME ZONE -7",
            "ROLLBACK TO a",
            "ROLLBACK",
            "BEGIN; SET TIME ZONE INTERVAL '-03:30' HOUR TO MINUTE; SET LOCAL TIME ZONE 'Asia/Tokyo'",
            "COMMIT",
            "RESET ALL",
        ]:
            equal(observe(client, command), observe(reference, command), command)
        is_refused("22023", client.execute, "SET TIME ZONE 'Mars/Olympus'")


@scenario(only_marline=True, seconds=200)
def postgres_fdw_reads_foreign_tables(tmp_path):
    queries = [
        "SELECT * FROM @.orders WHERE placed >= '2026-07-01' AND status IN ('paid', 'new') ORDER BY id",
        "SELECT status, count(*), sum(total) FROM @.orders GROUP BY 1 ORDER BY 1",
        "SELECT c.name, o.id FROM @.customers c JOIN @.orders o ON o.customer_id = c.id ORDER BY 2 LIMIT 5",
        "SELECT o.id, i.id FROM @.orders o, @.items i ORDER BY 1, 2",
        "SELECT id, (SELECT max(total) FROM @.orders o WHERE o.customer_id = c.id) FROM public.customers c ORDER BY 1",
    ]
    with beside_postgresql(tmp_path) as (node, peer), connect(peer, dbname="0") as client:
        client.execute(f"""
            CREATE EXTENSION postgres_fdw;
            CREATE SERVER marline FOREIGN DATA WRAPPER postgres_fdw
                OPTIONS (host '{node.host}', port '{node.postgres_port}', dbname '0');
            CREATE USER MAPPING FOR CURRENT_USER SERVER marline OPTIONS (user 'default');
            CREATE SCHEMA live;
            IMPORT FOREIGN SCHEMA public LIMIT TO (customers, orders, items) FROM SERVER marline INTO live""")
        for query in queries:
            equal(*(client.execute(query.replace("@", it)).fetchall() for it in ("live", "public")), query)
        with connect(node) as other, connect(node, application_name="postgres_fdw") as wrapper:
            warnings = []
            wrapper.add_notice_handler(lambda it: warnings.append(f"{it.severity} {it.message_primary}"))
            wrapper.execute("START TRANSACTION ISOLATION LEVEL REPEATABLE READ; COMMIT")
            contains(warnings[0], "WARNING this transaction of postgres_fdw is READ COMMITTED")
            is_refused("0A000", wrapper.execute, "BEGIN ISOLATION LEVEL SERIALIZABLE")
            is_refused("0A000", other.execute, "BEGIN ISOLATION LEVEL REPEATABLE READ")


@scenario(only_marline=True, seconds=200)
def in_the_dialect_of_datafusion_asyncpg_passes_numbers_and_still_strings(tmp_path):
    with beside_postgresql(tmp_path) as (node, _):
        found = run(*python("asyncpg_strings"), node.postgres_port)
        equal(found.splitlines(), ["6 6", "[2, 4] [2, 4]", "70 70", "[22] [3, 6, 10]", "[1, 2]"])


@scenario(only_marline=True, seconds=200)
def detected_times_with_an_offset_are_shown_in_the_zone_of_the_session(tmp_path):
    with beside_postgresql(tmp_path) as (node, _):
        query = "SELECT placed, extract(hour FROM placed) FROM 'hash:orders:*' WHERE id = 1"
        equal(run(*psql(node, query)), "2026-01-01 00:00:13+00|0\n")
        equal(run(*psql(node, "SET sql_dialect = datafusion", query)), "SET\n2026-01-01 00:00:13|0\n")
        equal(run(*psql(node, "SET TIME ZONE 'Europe/Berlin'", query)), "SET\n2026-01-01 01:00:13+01|1\n")
