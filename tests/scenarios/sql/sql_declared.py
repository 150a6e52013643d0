"""Tables of keys with declared columns, and CREATE and DROP."""

from support.harness import contains, equal, scenario
from support.postgres import connect
from support.sql import ask, fails, sql_cluster
from support.sql_cases import result


@scenario(only_marline=True, seconds=120, quick=True)
def declared_columns_do_not_depend_on_the_keys_that_exist(tmp_path):
    with sql_cluster(tmp_path, nodes=1, shards=1) as cluster:
        node = cluster.nodes[0]
        ask(node, "TABLE ADD jobs 'hash:job:*' (n BIGINT, failure TEXT, startedAt TIMESTAMPTZ)")
        equal(result(node, "SELECT count(*), count(failure), sum(n) FROM jobs"), [[0, 0, None]])
        node.call("HSET", "job:1", "n", "7", "startedAt", "2026-01-01 13:00+01:00", "other", "x")
        node.call("HSET", "job:2", "other", "y", "n", "")
        equal(
            result(node, "SELECT key, n / 2, failure, startedat FROM jobs ORDER BY key"),
            [["job:1", 3, None, "2026-01-01T12:00:00"], ["job:2", None, None, None]],
        )
        node.call("HSET", "job:3", "n", "0.5")
        fails(node, "SELECT n / 2 FROM jobs", "the key job:3 has '0.5' in its field n, which is declared as BIGINT")
        equal(result(node, "SELECT count(*) FROM jobs"), [[3]])


@scenario(only_marline=True, seconds=240)
def declared_fields_of_json_are_converted_or_reported_with_their_key(tmp_path):
    with sql_cluster(tmp_path) as cluster:
        node, other = cluster.nodes[:2]
        columns = "key TEXT, id INT NOT NULL, price NUMERIC(6,2), tags TEXT[], extra JSONB, born DATE, code VARCHAR(2)"
        ask(node, f"CREATE TABLE users ({columns}, token UUID, share REAL) LOCATION 'json:user:*'")
        node.call("SET", "user:1", '{"id": 1, "price": "1.005", "tags": ["a", 2], "extra": {"b": 1, "a": "x"}}')
        node.call("JSON.SET", "user:2", "$", '{"id": "2", "born": "1990-03-25", "extra": "text", "price": null}')
        node.call("SET", "users", "no object")
        equal(
            result(other, "SELECT id, price, tags, extra, extra->>'a', born FROM users ORDER BY id"),
            [[1, 1.01, ["a", "2"], '{"a": "x", "b": 1}', "x", None], [2, None, None, '"text"', None, "1990-03-25"]],
        )
        token = "A0EEBC99-9c0b-4ef8-bb6d-6bb9bd380a11"
        node.call("SET", "user:3", f'{{"token": "{token}", "share": " -Infinity"}}')
        equal(result(other, "SELECT token FROM users WHERE share < 0"), [[token]])
        for value, column, error in [
            ("{}", "id", "has no value in its field id, which is declared as NOT NULL"),
            ('{"id": 3000000000}', "id", "has '3000000000' in its field id"),
            ('{"price": 12345}', "price", "has '12345' in its field price"),
            ('{"tags": 1}', "tags", "has '1' in its field tags"),
            ('{"born": "soon"}', "born", "has 'soon' in its field born"),
            ('{"code": "abc"}', "code", "has 'abc' in its field code"),
            ('{"token": "x"}', "token", "has 'x' in its field token"),
            ('{"share": "1e50"}', "share", "has '1e50' in its field share"),
            ("[1]", "born", "has no object of JSON"),
        ]:
            node.call("SET", "user:3", value)
            fails(other, f"SELECT {column} FROM users", f"the key user:3 {error}")


@scenario(only_marline=True, seconds=120)
def create_and_drop_check_their_definitions_and_permissions(tmp_path):
    (tmp_path / "a.csv").write_text("n\n1\n")
    with sql_cluster(tmp_path, nodes=1, shards=1) as cluster:
        node = cluster.nodes[0]
        node.call("HSET", "a:1", "n", "1")
        node.call("HSET", "b:1", "n", "secret")
        for statement in (
            "CREATE TABLE public.Counts (n INT) LOCATION 'hash:?:*';",
            "CREATE TABLE IF NOT EXISTS counts (m INT) LOCATION 'hash:c:*'",
            "create external table files location 'a.csv'",
            "CREATE VIEW total AS SELECT 1 AS n",
            "CREATE OR REPLACE VIEW total AS SELECT sum(n) AS n FROM files",
            "DROP TABLE IF EXISTS missing",
        ):
            ask(node, statement)
        definitions = b"counts 'hash:?:*' (n INT)\nfiles 'a.csv'\ntotal AS SELECT sum(n) AS n FROM files\n"
        for statement, error in {
            "CREATE TABLE counts (n INT) LOCATION 'hash:a:*'": "exists already",
            "CREATE TABLE t (n INT)": "usage: CREATE",
            "CREATE TABLE t AS SELECT 1": "usage: CREATE",
            "CREATE TABLE keys LOCATION 'hash:a:*'": "built-in table",
            "CREATE OR REPLACE TABLE counts (n WHOLE) LOCATION 'hash:a:*'": "WHOLE",
            "CREATE TABLE t (n INT DEFAULT 1) LOCATION 'hash:a:*'": "cannot have DEFAULT 1",
            "CREATE TABLE t (n INT PRIMARY KEY) LOCATION 'hash:a:*'": "cannot have PRIMARY KEY",
            "CREATE TABLE t (n INT, N TEXT) LOCATION 'hash:a:*'": "declared twice",
            "CREATE TABLE t (key INT) LOCATION 'hash:a:*'": "so it is text",
            "DROP TABLE counts, files": "usage: DROP",
            "DROP VIEW counts": "use DROP TABLE",
            'CREATE OR REPLACE VIEW "total\n--" AS nonsense': "only letters",
            "DROP VIEW missing": "there is no table missing",
        }.items():
            fails(node, statement, error)
        node.call("ACL", "SETUSER", "analyst", "on", ">password", "~a:*", "+sql", "+@read")
        with node.connect() as client:
            client.call("AUTH", "analyst", "password")
            equal(client.call("SQL", "AS CSV SELECT * FROM counts"), b"key,n\na:1,1\n")
            for statement in ("DROP TABLE counts", "CREATE VIEW own AS SELECT 1"):
                contains(str(client.call("SQL", statement)), "NOPERM")
        equal(node.call("TABLE", "LIST"), definitions)
        equal(result(node, "FROM total"), [[1]])
        ask(node, "DROP VIEW total")
        fails(node, "FROM total", "there is no table total")


@scenario(only_marline=True, seconds=120, quick=True)
def a_view_has_the_dialect_of_its_author_for_every_reader(tmp_path):
    (tmp_path / "a.csv").write_text("N,price,at\n3,0.5,2026-01-02T10:00:00Z\n2,2.7,2026-01-01T10:00:00Z\n")
    columns = "n, n ^ 2 AS power, price::INT AS whole, 0.1 + 0.2 = 0.3 AS exact, 1 | 2 & 4 AS bits"
    query = f"SELECT {columns} FROM 'a.csv' ORDER BY at"
    of_command = [[2, 0, 2, False, 1], [3, 1, 0, False, 1]]
    of_port = [[2, 4, 3, True, 0], [3, 9, 0, True, 0]]
    with sql_cluster(tmp_path, nodes=1, shards=1, has_postgres=True) as cluster, connect(cluster.nodes[0]) as client:
        node = cluster.nodes[0]

        def both_read(text, expected):
            equal(result(node, text), expected, text)
            equal([list(row) for row in client.execute(text)], expected, text)

        ask(node, f"CREATE VIEW commanded AS {query}")
        client.execute(f"CREATE VIEW ported AS {query}")
        both_read("SELECT * FROM commanded", of_command)
        both_read("SELECT * FROM ported", of_port)

        client.execute("CREATE VIEW mixed AS SELECT power ^ 3 AS cubed, count(*) FROM commanded GROUP BY power")
        ask(node, "CREATE VIEW outermost AS SELECT cubed::INT ^ 3 AS flipped, count FROM mixed")
        both_read("WITH own AS (SELECT * FROM outermost) SELECT * FROM own ORDER BY 1", [[2, 1], [3, 1]])
        both_read("SELECT a.power, b.power FROM commanded a JOIN ported b USING (n) WHERE n = 3", [[1, 9]])
        # The query around a view keeps its own dialect.
        equal(result(node, "SELECT n ^ 2 FROM ported"), [[0], [1]])
        equal(client.execute("SELECT n ^ %s FROM commanded", [2]).fetchall(), [(4,), (9,)])

        # The time of this key is 08:00 in UTC.
        node.call("HSET", "u:1", "at", "2026-01-01T10:00:00+02:00")
        node.call("JSON.SET", "j:1", "$", '{"at": "2026-01-01T10:00:00+02:00"}')
        for table in ("'hash:u:*'", "'json:j:*'"):
            tests = "at > '2026-01-01 09:00+02' AS later, at < '2026-01-01 11:00+02' AS earlier"
            hour = "extract(hour FROM at AT TIME ZONE 'Europe/Berlin')::INT AS hour"
            client.execute(f"CREATE OR REPLACE VIEW zoned AS SELECT {tests}, {hour} FROM {table}")
            both_read("SELECT * FROM zoned", [[True, True, 9]])
            ask(node, f"CREATE OR REPLACE VIEW zoned AS SELECT at, {tests} FROM {table}")
            both_read("SELECT later, earlier FROM zoned WHERE at > '2026-01-01 09:00+02'", [[True, True]])

        definition = f"AS /* dialect postgresql */ {query}"
        contains(node.call("TABLE", "LIST").decode(), f"ported {definition}\n")
        equal(client.execute("SELECT definition FROM pg_views WHERE viewname = 'ported'").fetchall(), [(query,)])
        ask(node, f"TABLE ADD copied {definition}")
        both_read("SELECT * FROM copied", of_port)
        node.call("CONFIG", "SET", "sql-dialect", "postgresql")
        both_read("SELECT * FROM commanded", of_port)
