"""SQL over files and keys, on one node and on a cluster. Skipped where marline-sql is not built (scripts/install sql)."""

import collections
import csv
import functools
import gzip
import io
import json
import os
import pathlib
import random
import re
import signal
import ssl
import threading
import time

from support.harness import check, check_time, contains, equal, run, scenario
from support.resp import ErrorReply, encode
from support.server import eventually
from support.sql import ask, engines, fails, rows, sql_cluster, typed

DAYS = [f"2026-01-{day:02}" for day in range(1, 11)]


def write_visits(home, seed=1):
    """Three CSV files with visits. Returns how many there are each day."""
    draw, counts = random.Random(seed), collections.Counter()
    for part in range(3):
        with open(home / f"visits-{part}.csv", "w", newline="") as file:
            writer = csv.writer(file)
            writer.writerow(["day", "page", "ms"])
            for _ in range(20_000):
                day = draw.choice(DAYS)
                counts[day] += 1
                writer.writerow([day, draw.choice(["/", "/about", 'a "quoted" page']), draw.randrange(1000)])
    return counts


@scenario(only_marline=True, seconds=240)
def files_and_keys_of_a_cluster_are_queried_from_any_node(tmp_path):
    home = tmp_path / "files"
    home.mkdir()
    counts = write_visits(home)
    by_day = "SELECT day, count(*) AS visits FROM 'visits-*.csv' GROUP BY day ORDER BY day"
    expected = [[day, counts[day]] for day in DAYS]
    with sql_cluster(home) as cluster:
        for node in cluster.nodes:
            equal(rows(ask(node, by_day)), expected, str(node))
        check_formats(cluster.nodes[0], by_day, expected)
        check_tables(cluster, by_day, expected)
        check_keys(cluster)
        check_files(cluster.nodes[1], home)
        check_into(cluster, home, by_day, expected)
        check_lost_engine(cluster, by_day, expected)


def check_formats(node, by_day, expected):
    """The format is that of the connection, unless the query contains AS."""
    lines = typed(
        node, f"SQL {by_day} LIMIT 2", f"SQL AS CSV {by_day} LIMIT 1", f"SQL AS JSON {by_day} LIMIT 1", "PING"
    )
    day, visits = expected[0]
    equal(
        lines.split("\n\n")[0].splitlines()[1:],
        [
            "day        | visits",
            "-----------+-------",
            *(f"{day} |   {visits}" for day, visits in expected[:2]),
            "(2 rows)",
        ],
        "table",
    )
    contains(lines, f"\n\nday,visits\n{day},{visits}\n\n")
    contains(lines, f'\n\n{{"day":"{day}","visits":{visits}}}\n\nPONG\n')
    text = run("nc", "-N", node.host, node.port, input=f"HELLO JSON\nSQL {by_day}\n").splitlines()[-1]
    equal([list(row.values()) for row in json.loads(text)], expected, "JSON")
    equal(ask(node, f"AS CSV {by_day} LIMIT 1"), f"day,visits\n{day},{visits}\n".encode(), "CSV")
    contains(typed(node, f"SQL EXPLAIN {by_day}"), "AggregateExec")


def check_tables(cluster, by_day, expected):
    """A table that one node defines exists on all, also after it was defined again."""
    one, other, _ = cluster.nodes
    contains(typed(one, "TABLE ADD visits 'visits-*.csv' (day VARCHAR, page VARCHAR, ms DOUBLE)"), "Float64")
    equal(rows(ask(other, by_day.replace("'visits-*.csv'", "visits"))), expected, "table")
    contains(typed(other, "TABLE LIST"), "visits 'visits-*.csv' (day VARCHAR")
    contains(typed(other, "TABLE SCHEMA visits"), "ms")
    contains(typed(one, "TABLE ADD broken no-quotes"), "-ERR a table is defined by 'files'")
    equal(typed(other, "TABLE DROP visits").strip(), "OK")
    fails(one, "SELECT * FROM visits", "there is no table visits")


def check_keys(cluster):
    """Every type, and only keys that the user may read."""
    node, other, _ = cluster.nodes
    with node.connect() as client:
        person = [json.dumps({"age": number % 50, "city": f"c{number % 4}"}) for number in range(2000)]
        for reply in client.pipeline([("SET", f"user:{number}", text) for number, text in enumerate(person)]):
            equal(reply, "OK")
        client.call("SET", "other", "x", "EX", "10000")
        client.call("HSET", "h", "f", "v", "g", "\n")
        client.call("RPUSH", "l", *map(str, range(3000)))
        client.call("SADD", "s", "m")
        client.call("ZADD", "z", "1.5", "m")
        client.call("XADD", "x", "1700000000000-1", "line", 'a "b"')
    by_city = (
        "SELECT value->>'city' AS city, count(*) AS n, avg(CAST(value->>'age' AS INT)) AS age FROM keys "
        "WHERE key LIKE 'user:%' GROUP BY 1 ORDER BY 1"
    )
    equal([row[:2] for row in rows(ask(other, by_city))], [[f"c{number}", 500] for number in range(4)], "cities")
    equal(
        rows(ask(other, "SELECT type, count(*) FROM keys GROUP BY 1 ORDER BY 1")),
        [["hash", 1], ["list", 1], ["set", 1], ["stream", 1], ["string", 2001], ["zset", 1]],
        "types",
    )
    equal(rows(ask(other, "SELECT ttl BETWEEN 9000 AND 10000 FROM keys WHERE key = 'other'", 3)), [[True]], "ttl")
    equal(rows(ask(other, "SELECT field, value FROM hashes ORDER BY 1")), [["f", "v"], ["g", "\n"]], "hash")
    equal(
        rows(ask(other, "SELECT count(*), max(position), sum(CAST(value AS INT)) FROM lists")),
        [[3000, 2999, sum(range(3000))]],
        "list",
    )
    equal(rows(ask(other, "SELECT key, member FROM sets")), [["s", "m"]], "set")
    equal(rows(ask(other, "SELECT member, score FROM sorted_sets", 3)), [["m", 1.5]], "sorted set")
    equal(
        rows(ask(other, "SELECT id, time, value->>'line' FROM 'stream:x'")),
        [["1700000000000-1", "2023-11-14T22:13:20", 'a "b"']],
        "stream",
    )
    equal(node.call("ACL", "SETUSER", "app", "on", ">secret", "~user:1*", "+sql", "+table", "+hset"), "OK")
    with other.connect() as client:
        equal(client.call("AUTH", "app", "secret"), "OK")
        equal(rows(client.call("SQL", "SELECT count(*) FROM keys")), [[1111]], "keys of a user")
        reply = client.call("SQL", "INTO key:other: SELECT 1 AS a, 2 AS b")
        contains(str(reply), "NOPERM")
        contains(str(client.call("TABLE", "ADD t 'visits-*.csv'")), "NOPERM")


@scenario(only_marline=True, seconds=240)
def engines_use_renewed_certificates_without_a_restart(tmp_path):
    def served(node):
        return ssl.get_server_certificate((node.host, node.port + 200)).split()

    with sql_cluster(tmp_path, is_encrypted=True) as cluster:
        node, before = cluster.nodes[0], engines(cluster)
        list(node.connect().pipeline([("SET", number, "v") for number in range(300)]))
        equal(rows(ask(node, "SELECT count(*) FROM keys")), [[300]])
        # Another authority: the engines must also trust it.
        directory = pathlib.Path(node.authority).parent
        for path in directory.iterdir():
            path.unlink()
        run(node.binary, "tls", "init", directory, "--nodes", node.host)
        renewed = (directory / f"{node.host}.pem").read_text().split()
        eventually(lambda: all(served(it) == renewed for it in cluster.nodes), "an engine has the old certificate")
        node.tls = ssl.create_default_context(cafile=node.authority)
        equal(rows(ask(node, "SELECT count(*) FROM keys")), [[300]])
        equal(engines(cluster), before, "processes")


@scenario(only_marline=True, seconds=240, quick=True)
def only_users_who_may_write_create_files(tmp_path):
    with sql_cluster(tmp_path, nodes=1, shards=1) as cluster:
        for user, rules, may_write in (("reader", ["+@read"], False), ("writer", ["(+set ~own:*)"], True)):
            equal(cluster.nodes[0].call("ACL", "SETUSER", user, "on", "nopass", "~*", "+sql", *rules), "OK")
            with cluster.nodes[0].connect() as client:
                equal(client.call("AUTH", user, "x"), "OK")
                reply = client.call("SQL", f"SELECT 1 AS a INTO '{user}.csv'")
                equal(
                    [str(reply).startswith("NOPERM"), (tmp_path / f"{user}.csv").exists()], [not may_write, may_write]
                )


def check_files(node, home):
    """Other formats, and errors that name the file."""
    (home / "numbers.json").write_text('{"n": 1}\n{"n": 2, "s": "x"}\n')
    equal(rows(ask(node, "SELECT sum(n), max(s) FROM 'numbers.json'")), [[3, "x"]], "JSON")
    with gzip.open(home / "access.log.gz", "wt") as file:
        file.write("GET / 200\nGET /x 404\n")
    equal(rows(ask(node, "SELECT count(*) FROM 'access.log.gz' WHERE line LIKE '%404'")), [[1]], "compressed lines")
    # Long enough that several nodes read it.
    with open(home / "long.log", "w") as file:
        file.writelines(f"{number} {'x' * 9990}\n" for number in range(60_000))
    contains(typed(node, "SQL EXPLAIN SELECT count(*) FROM 'long.log'"), "DistributedExec")
    equal(
        rows(ask(node, "SELECT count(*), max(CAST(split_part(line, ' ', 1) AS INT)) FROM 'long.log'")),
        [[60_000, 59_999]],
        "a long file",
    )
    (home / "long.log").unlink()
    text = io.StringIO()
    csv.writer(text).writerows([["a", "b"], *([number, f"two\nlines {number}"] for number in range(50_000))])
    (home / "breaks.csv").write_text(text.getvalue())
    equal(rows(ask(node, "SELECT count(*), sum(a) FROM 'breaks.csv'")), [[50_000, sum(range(50_000))]], "line breaks")
    (home / "bad.csv").write_text("a,b\n" + "1,2\n" * 2000 + "1,2,3\n")
    fails(node, "SELECT sum(a) FROM 'bad.csv'", "line 2002")
    (home / "cut.csv.gz").write_bytes(gzip.compress(b"a\n" + b"1\n" * 100_000)[:-200])
    check(isinstance(node.call("SQL", "SELECT count(*) FROM 'cut.csv.gz'"), ErrorReply), "a file that is cut off")
    (home / "columns-1.csv").write_text("a,b\n1,2\n")
    (home / "columns-2.csv").write_text("b,a\n1,2\n")
    equal(rows(ask(node, "SELECT * FROM 'columns-*.csv' ORDER BY a")), [[1, 2], [2, 1]], "columns by name")
    (home / "columns-3.csv").write_text("c,d\n1,2\n")
    fails(node, "SELECT * FROM 'columns-*.csv'", "has other columns")
    fails(node, "SELECT * FROM 'nothing.csv'", "no file matches 'nothing.csv'")
    fails(node, "SELECT * FROM '/etc/passwd'", "/etc/passwd is in no directory of --sql-directories")
    os.symlink("/etc/passwd", home / "link.txt")
    fails(node, "SELECT * FROM 'link.txt'", "is in no directory")
    fails(node, "CREATE EXTERNAL TABLE t STORED AS CSV LOCATION '/etc/passwd'", "usage: CREATE")
    fails(node, "CREATE TABLE t LOCATION '/etc/passwd'", "is in no directory")
    fails(node, "COPY (SELECT 1) TO '/tmp/x.csv'", "DML not supported")
    fails(node, "SELEC 1", "SELEC")


def check_into(cluster, home, by_day, expected):
    node = cluster.nodes[2]
    equal(node.call("SQL", f"INTO 'by-day.csv' {by_day}"), len(expected))
    equal((home / "by-day.csv").read_text().splitlines()[1:], [f"{day},{visits}" for day, visits in expected])
    fails(node, "INTO 'by-day.csv' SELECT 1", "exists")
    fails(node, "INTO '../x.csv' SELECT 1", "a name without a directory")
    equal(node.call("SQL", f"INTO key:day: {by_day}"), len(expected))
    equal(cluster.nodes[0].call("HGET", f"day:{expected[3][0]}", "visits"), str(expected[3][1]).encode())


def check_lost_engine(cluster, by_day, expected):
    """An engine that is killed during queries costs time, and no answer."""
    lost = engines(cluster)[1]
    threading.Timer(0.2, os.kill, (lost, signal.SIGKILL)).start()
    end = time.monotonic() + 3
    while time.monotonic() < end:
        equal(rows(ask(cluster.nodes[0], by_day)), expected, "after an engine was lost")
        equal(rows(ask(cluster.nodes[2], "SELECT count(*) FROM keys WHERE key LIKE 'user:%'")), [[2000]], "keys")
    eventually(lambda: engines(cluster)[1] not in (None, lost), "the engine is not started again")


@scenario(only_marline=True, seconds=120, quick=True)
def queries_are_answered_after_an_idle_engine_is_replaced(tmp_path):
    def waiting():
        clients = [it.split() for it in node.call("CLIENT", "LIST").splitlines()]
        return {it[0] for it in clients if b"flags=bU" in it}

    slots = 4 + 2  # the last two are for users without a running query
    with sql_cluster(tmp_path, nodes=1, shards=1) as cluster:
        node = cluster.nodes[0]
        eventually(lambda: len(waiting()) == slots, "the engine does not wait for six queries")
        lost = waiting()
        os.kill(engines(cluster)[0], signal.SIGKILL)
        eventually(lambda: len(waiting() - lost) == slots, "the next engine does not wait for queries", 60)
        equal(waiting() & lost, set(), "connections of the lost engine")
        for number in range(slots + 1):
            equal(rows(ask(node, f"SELECT {number}")), [[number]])


@scenario(only_marline=True, options=("--sql-engine", "none"), quick=True)
def without_an_engine_sql_names_what_is_missing(server):
    contains(str(server.call("SQL", "SELECT 1")), "scripts/install sql builds it")
    contains(str(server.call("SQL", "SELECT 1")), "scripts/install sql-trial")
    equal(server.call("PING"), "PONG")


@scenario(only_marline=True, seconds=120)
def a_query_sees_all_keys_of_a_shard_at_one_moment(tmp_path):
    """Amounts are moved between accounts all the time. Their sum never changes."""
    with sql_cluster(tmp_path, shards=1) as cluster:
        node, accounts = cluster.nodes[0], 20_000
        with node.connect() as client:
            client.call("MSET", *(word for number in range(accounts) for word in (f"account:{number}", "100")))
        done = threading.Event()

        def move():
            draw = random.Random(2)
            with node.connect() as client:
                while not done.is_set():
                    one, other = draw.sample(range(accounts), 2)
                    client.call("MULTI")
                    client.call("DECRBY", f"account:{one}", "7")
                    client.call("INCRBY", f"account:{other}", "7")
                    client.call("EXEC")

        thread = threading.Thread(target=move)
        thread.start()
        try:
            for number in range(12):
                total = rows(ask(cluster.nodes[number % 3], "SELECT count(*), sum(CAST(value AS BIGINT)) FROM keys"))
                equal(total, [[accounts, accounts * 100]], "sum")
        finally:
            done.set()
            thread.join()


@scenario(only_marline=True, seconds=180)
def all_tables_of_a_query_see_a_shard_at_the_same_moment(tmp_path):
    """A string and a hash are incremented together all the time."""
    queries = [
        "SELECT value FROM keys WHERE key = 'n:string' UNION ALL SELECT value FROM hashes WHERE key LIKE 'n:%'",
        "SELECT a.value, b.value FROM keys a, keys b WHERE a.key = 'n:string' AND b.key = 'n:string'",
        "SELECT value FROM keys WHERE key = 'n:string' AND value NOT IN (SELECT value FROM hashes)",
    ]
    for nodes in (1, 3):
        with sql_cluster(tmp_path, nodes=nodes, shards=1) as cluster:
            done = threading.Event()

            def increment(node=cluster.nodes[0], done=done):
                commands = [("MULTI",), ("INCR", "n:string"), ("HINCRBY", "n:hash", "n", 1), ("EXEC",)]
                with node.connect() as client:
                    while not done.is_set():
                        list(client.pipeline(commands))

            thread = threading.Thread(target=increment)
            thread.start()
            try:
                eventually(lambda node=cluster.nodes[0]: node.call("EXISTS", "n:string"), "no increment")
                for node in cluster.nodes * (3 // nodes):
                    for query in queries[:2]:
                        one, other = (cell for row in rows(ask(node, query)) for cell in row)
                        equal(one, other, query)
                    equal(rows(ask(node, queries[2])), [], queries[2])
            finally:
                done.set()
                thread.join()


def shares_read(cluster):
    """For each node, the indices of the log at which it has read a share of the keys."""
    logs = [(node.home / "log").read_text() for node in cluster.nodes]
    return [re.findall(r"SQL reads share \d of 3 at index (\d+)", log) for log in logs]


@scenario(only_marline=True, seconds=240)
def the_replicas_of_one_shard_share_a_scan_at_one_index(tmp_path):
    """Without one of them, the leader reads alone."""
    count = 10_000
    queries = {
        "SELECT count(*), count(DISTINCT key), sum(value::INT) FROM keys WHERE key LIKE 'k%'": [
            [count, count, sum(range(count))]
        ],
        "SELECT count(*) FROM keys JOIN sets ON keys.key = member": [[10]],
        "SELECT count(*) FROM keys WHERE key LIKE 'k1%' AND key NOT IN (SELECT member FROM sets)": [[1110]],
        "SELECT count(*) FROM (SELECT key FROM keys LIMIT 7)": [[7]],
    }
    total = next(iter(queries))
    prefix = ("setsid", "env", "MARLINE_LOG=info,marline::server::commands::sql=debug")
    with sql_cluster(tmp_path, shards=1, prefix=prefix) as cluster:
        leader = cluster.busiest_leader()
        leader.call("MSET", *(word for number in range(count) for word in (f"k{number}", number)))
        leader.call("SADD", "s", *(f"k{number}" for number in range(10)))
        leader.call("ACL", "SETUSER", "app", "on", ">secret", "~k1*", "+sql")

        def is_shared(client, query, expected):
            before = shares_read(cluster)
            equal(rows(client.call("SQL", query)), expected, query)
            new = [after[len(earlier) :] for earlier, after in zip(before, shares_read(cluster))]
            return len(new[0]) > 0 and new[0] == new[1] == new[2]

        for node, (query, expected) in zip(cluster.nodes * 2, queries.items()):
            with node.connect() as client:
                eventually(functools.partial(is_shared, client, query, expected), f"not shared: {query}", 60)
        with leader.connect() as client:
            for number in range(3):
                equal(client.call("SET", "last", number), "OK")
                equal(rows(client.call("SQL", "SELECT value FROM keys WHERE key = 'last'")), [[str(number)]])
            equal(client.call("AUTH", "app", "secret"), "OK")
            eventually(lambda: is_shared(client, "SELECT count(*) FROM keys", [[1111]]), "not shared for a user", 60)
        leader = cluster.busiest_leader()
        follower = next(node for node in cluster.nodes if node is not leader)
        follower.process.send_signal(signal.SIGSTOP)
        try:
            equal(leader.call("INCR", "last"), 3)
            equal(rows(ask(leader, total)), queries[total], "beside a follower that lags")
        finally:
            follower.process.send_signal(signal.SIGCONT)
        follower.kill()
        equal(rows(ask(leader, total)), queries[total], "without a follower")


def cpu_seconds(pid):
    fields = pathlib.Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


@scenario(only_marline=True, seconds=240)
def the_engine_gets_a_part_of_a_cpu_that_a_busy_process_wants(tmp_path):
    """Both are in one session and on one CPU. The engine's weight is a tenth; with SCHED_IDLE it would be 0.3 %."""
    (tmp_path / "a.csv").write_text("x\n1\n2\n3\n")
    # The loop begins stopped, is no child of the node, and ends with it.
    loop = 'echo $$ > "$0/busy"; kill -STOP $$; while kill -0 "$1"; do :; done'
    start = f"(sh -c '{loop}' {tmp_path} $$ &); exec \"$@\""
    prefix = ("setsid", "taskset", "-c", str(min(os.sched_getaffinity(0))), "sh", "-c", start, "sh")
    with sql_cluster(tmp_path, nodes=1, shards=1, prefix=prefix) as cluster:
        node, (own,) = cluster.nodes[0], engines(cluster)
        busy = int((tmp_path / "busy").read_text())
        try:
            os.kill(busy, signal.SIGCONT)
            begun = time.monotonic()
            equal(rows(ask(node, "SELECT count(*) FROM 'a.csv'")), [[3]])
            check_time(time.monotonic() - begun < 3, "the count of three rows took 3 s")
            with node.connect() as client:
                client.send(encode(["SQL", "SELECT sum(value % 7) FROM range(1000000000000)"]))
                before = cpu_seconds(own), cpu_seconds(busy)
                eventually(lambda: cpu_seconds(busy) > before[1] + 2, "the other process is not busy", 120)
                part = (cpu_seconds(own) - before[0]) / (cpu_seconds(busy) - before[1])
            check(part > 0.03, f"the engine got {part:.1%} of the CPU time of the other process")
        finally:
            os.kill(busy, signal.SIGKILL)


@scenario(only_marline=True, seconds=120)
def a_query_ends_when_its_client_leaves(tmp_path):
    """A client that reads slowly delays no other one."""
    with sql_cluster(tmp_path, nodes=1, shards=1) as cluster:
        node = cluster.nodes[0]
        with node.connect() as client:
            client.send(b"HELLO LINE\nSQL SELECT a.value, b.value FROM range(100000) a, range(100000) b\n")
            equal(rows(ask(node, "SELECT 1")), [[1]], "another client")
        endless = "SELECT count(*) FROM range(3000000) a, range(3000000) b WHERE a.value < b.value"
        for _ in range(5):
            with node.connect() as client:
                client.send(f"HELLO LINE\nSQL {endless}\n".encode())
                time.sleep(0.1)
            with node.connect() as client:
                client.send(encode(["SQL", endless]))
                time.sleep(0.1)
        equal(rows(ask(node, "SELECT 2")), [[2]], "after clients have left")
        with node.connect() as client:
            client.send(encode(["SQL", "INTO key:left: SELECT 1 AS a, sum(value % 7) AS b FROM range(500000000)"]))
            time.sleep(0.2)
        time.sleep(5)
        equal(node.call("EXISTS", "left:1"), 0, "keys that a cancelled query has written")


@scenario(only_marline=True, seconds=240)
def into_key_replaces_whole_hashes_or_stores_nothing(tmp_path):
    with sql_cluster(tmp_path) as cluster:
        node = cluster.nodes[1]
        equal(ask(node, "SELECT value, 1 AS old, 2 AS n FROM range(1200) INTO key:n:"), 1200)
        equal(ask(node, "SELECT value, value AS n FROM range(1200) INTO key:n:"), 1200)
        for number in (0, 700, 1199):
            equal(node.call("HGETALL", f"n:{number}"), [b"n", b"%d" % number])
        late = "FROM range(20000) ORDER BY value INTO key:m:"
        fails(node, f"SELECT value % 19999 AS id, value {late}", "id is '0' in several rows")
        fails(node, f"SELECT nullif(value, 19999) AS id, value {late}", "id is NULL")
        equal(node.call("RPUSH", "m:900", "kept"), 1)
        fails(node, f"SELECT value AS id, value {late}", "WRONGTYPE")
        equal([node.call("KEYS", "m:*"), node.call("LRANGE", "m:900", 0, -1)], [[b"m:900"], [b"kept"]])
        for command in ("hlen", "multi", "del", "hset", "exec"):
            equal(node.call("ACL", "SETUSER", "app", "on", ">secret", "~*", "+@all", f"-{command}"), "OK")
            with node.connect() as client:
                equal(client.call("AUTH", "app", "secret"), "OK")
                contains(str(client.call("SQL", "SELECT 7 AS id, 1 AS new INTO key:n:")), f"'{command}'")
            equal(node.call("HGETALL", "n:7"), [b"n", b"7"], command)
            equal(rows(ask(node, "SELECT 2")), [[2]], command)


@scenario(only_marline=True, seconds=120)
def malformed_rows_are_counted_and_reported_with_file_and_line(tmp_path):
    """Also in a part of a file that begins in its middle."""
    row = "1," + "x" * 97 + "\n"
    cases = {
        "long.csv": (
            "a,b\n" + row * 400_000 + "1,2,3\n" + row + "one,2\n",
            "2 malformed rows, in lines 400002, 400004",
        ),
        "early.csv": ("a,b\r\n1\r\n\r\n1,2\r\n3\r\n", "2 malformed rows, in lines 2, 5"),
        "breaks.csv.gz": ("a,b\n" + '1,"x\ny"\n' * 2000 + "z,2\n", "1 malformed row, in line 4002"),
        "quote.csv": ('a,b\n1,5" disk\n2,"open\n3,x\n', "1 malformed row, in line 3: a quote is not closed"),
        "late.json": ('{"a": 1}\n' * 2000 + '{"a": \n{"a": 2}\nnothing\n', "2 malformed rows, in lines 2001, 2003"),
        "early.json": ('{"a": 1}\n{a}\n', "1 malformed row, in line 2"),
        "many.csv": ("a,b\n" + "1\n" * 5000, "at least 1000 malformed rows, in lines 2, 3, 4"),
    }
    with sql_cluster(tmp_path) as cluster:
        for name, (text, error) in cases.items():
            (tmp_path / name).write_bytes(gzip.compress(text.encode()) if name.endswith(".gz") else text.encode())
            # Without a declared type, a text would make the column one of texts.
            table = f"read_csv('{name}', types={{'a': 'INT'}})" if name.startswith(("long", "breaks")) else f"'{name}'"
            fails(cluster.nodes[0], f"SELECT sum(a) FROM {table}", f"{name}: {error}")
        for name in ("broken.log.gz", "broken.parquet"):
            (tmp_path / name).write_text("neither compressed nor in columns")
            fails(cluster.nodes[0], f"SELECT count(*) FROM '{name}'", f"{name}: ")


@scenario(only_marline=True, seconds=120)
def no_line_or_value_of_a_file_is_dropped(tmp_path):
    """Empty lines, any bytes, columns that begin late, and rotated logs, which all nodes read."""
    home, draw = tmp_path, random.Random(3)
    (home / "odd.log").write_bytes(b"a\n\n\x01\x02\xff\r\nlast")
    (home / "late.csv").write_text("\ufeffa,b\n" + "1,\n" * 2000 + "2,x\n")
    lines = "".join(f"{draw.randbytes(50).hex()}\n" for _ in range(50_000)).encode()
    (home / "web.log").write_bytes(lines * 3)
    for number in range(1, 6):
        (home / f"web.log.{number}.gz").write_bytes(gzip.compress(lines, 1))
    with sql_cluster(home) as cluster:
        node = cluster.nodes[0]
        fails(node, "SELECT * FROM 'odd.log'", "in line 3")
        found = rows(ask(node, "SELECT * FROM read_lines('odd.log', encoding='utf-8')"))
        equal(found, [["a"], [""], ["\x01\x02\ufffd"], ["last"]], "lines")
        equal(rows(ask(node, "SELECT sum(a), max(b) FROM 'late.csv'")), [[2002, "x"]], "a late value")
        query = "SELECT count(*), count(DISTINCT line) FROM 'web.log*'"
        equal(rows(ask(node, query)), [[400_000, 50_000]], "rotated logs")
        contains(typed(node, f"SQL EXPLAIN {query}"), "DistributedExec")


@scenario(only_marline=True, seconds=120)
def a_file_that_is_replaced_during_a_query_is_an_error(tmp_path):
    """The new file is longer, as one that has only grown."""
    path, text = tmp_path / "big.log", ("x" * 999 + "\n") * 100_000
    path.write_text(text)
    with sql_cluster(tmp_path, nodes=1, shards=1) as cluster, cluster.nodes[0].connect() as client:
        client.send(b"HELLO LINE\nSQL SELECT * FROM 'big.log'\nQUIT\n")
        client.read_bytes(10_000)
        path.write_text("first\n" + text)
        contains(client.socket.makefile("rb").read()[-300:].decode(), "big.log: the file has changed during the query")


@scenario(only_marline=True, seconds=180)
def keys_are_complete_in_every_kind_of_plan(tmp_path):
    """Unions, subqueries, and plans that run in one task, through nodes that lead the keys and through others."""
    (tmp_path / "names.csv.gz").write_bytes(gzip.compress(b"name\nk1\nk2\nnone\n"))
    counts = {
        "(SELECT key FROM keys UNION ALL SELECT key FROM sets)": 110,
        "(SELECT key FROM keys UNION ALL SELECT 'x')": 101,
        "(SELECT key FROM keys UNION ALL SELECT name FROM 'names.csv.gz')": 103,
        "keys JOIN 'names.csv.gz' ON key = name": 2,
        "keys WHERE key LIKE 'k%' AND key NOT IN (SELECT member FROM sets)": 89,
        "keys WHERE key > (SELECT max(member) FROM sets)": 10,
        "keys a JOIN keys b ON a.key = 'k' || b.value": 99,
        "keys FULL JOIN range(3) r ON length(key) < r.value": 102,
        "keys, range(3)": 300,
        "keys WHERE key LIKE 'nothing%'": 0,
        "(SELECT row_number() OVER (ORDER BY key) AS n FROM keys) WHERE n > 90": 10,
        "(WITH RECURSIVE r AS (SELECT 0 AS n UNION ALL SELECT n + 1 FROM r JOIN sets ON member = 'k' || n) "
        "SELECT * FROM r)": 11,
    }
    for shards in (1, 3):
        with sql_cluster(tmp_path, shards=shards) as cluster:
            with cluster.nodes[0].connect() as client:
                list(client.pipeline([("SET", f"k{number}", number) for number in range(99)]))
                client.call("SADD", "s", *(f"k{number}" for number in range(10)))
            for node in cluster.nodes:
                for source, count in counts.items():
                    equal(rows(ask(node, f"SELECT count(*) FROM {source}")), [[count]], f"{shards} shards, {source}")


@scenario(only_marline=True, seconds=120, quick=True)
def errors_of_queries_reveal_no_files_of_other_directories(tmp_path):
    home = tmp_path / "files"
    home.mkdir()
    (tmp_path / "secret-name").touch()
    with sql_cluster(home, nodes=1, shards=1) as cluster:
        for pattern in (f"{tmp_path}/s*", f"{tmp_path}/absent", "../s*", "../absent", ".*/s*", ".?/absent"):
            reply = cluster.nodes[0].call("SQL", f"SELECT * FROM '{pattern}'")
            equal(str(reply), f"ERR {pattern} is in no directory of --sql-directories")


@scenario(only_marline=True, seconds=120, quick=True)
def results_and_definitions_are_kept_exactly(tmp_path):
    with sql_cluster(tmp_path, nodes=1, shards=1) as cluster:
        node = cluster.nodes[0]
        equal(rows(ask(node, "SELECT NULL, 18446744073709551615")), [[None, "18446744073709551615"]])
        contains(typed(node, "SQL SELECT repeat('x', 70000) AS a, 1 AS b"), "x" * 70_000 + " | 1")
        queries = ["SELECT * FROM range(20000)", "SELECT * FROM range(0)", "AS CSV SELECT * FROM range(20000)"]
        text = run("nc", "-N", node.host, node.port, input="HELLO JSON\n" + "".join(f"SQL {it}\n" for it in queries))
        equal(
            [json.loads(line) for line in text.splitlines()[1:]],
            [
                [{"value": number} for number in range(20_000)],
                [],
                "".join(f"{it}\n" for it in ("value", *range(20_000))),
            ],
        )
        equal(ask(node, "SELECT value, ' into x' AS s FROM range(5) INTO 'a b.parquet';"), 5)
        equal(ask(node, "SELECT * into key:n: FROM 'a b.parquet'"), 5)
        equal(node.call("HGET", "n:4", "s"), b" into x")
        fails(node, "SELECT NULL AS a, 1 INTO key:n:", "a is NULL")
        fails(node, "SELECT 1 INTO a", "INTO must be followed")
        fails(node, "AS XML SELECT 1", "AS must be followed")
        fails(node, "AS CSV", "a query is missing")
        contains(typed(node, "TABLE ADD Numbers 'a b.parquet'"), "Int64")
        contains(typed(node, "TABLE ADD numbers 'mistyped.csv'"), "no file matches")
        contains(typed(node, "TABLE ADD keys 'a b.parquet'"), "built-in table")
        equal(rows(ask(node, "SELECT sum(value) FROM Numbers")), [[10]], "the first definition")


@scenario(only_marline=True, seconds=120)
def a_join_that_exceeds_the_memory_uses_the_disk(tmp_path):
    side = "(SELECT value * 7919 % 2000003 AS n, lpad(CAST(value AS VARCHAR), 120, 'x') AS text FROM range(2000003))"
    with sql_cluster(tmp_path, nodes=1, shards=1, options=("--sql-memory", "256mb")) as cluster:
        query = f"SELECT count(*), sum(length(a.text || b.text)) FROM {side} a JOIN {side} b USING (n)"
        equal(rows(ask(cluster.nodes[0], query)), [[2_000_003, 240 * 2_000_003]])


@scenario(only_marline=True, seconds=120, alone=True)
def a_query_that_takes_too_much_memory_ends_alone(tmp_path):
    """Functions allocate without a limit, so the engine exits."""
    with sql_cluster(tmp_path, nodes=1, shards=1, options=("--sql-memory", "128mb")) as cluster:
        node = cluster.nodes[0]
        with node.connect() as client:
            client.send(encode(["SQL", "SELECT sum(value % 2) FROM range(300000000)"]))
            fails(node, "SELECT max(repeat('x' || value, 30000)) FROM range(100000)", "the SQL engine has ended")
            equal(rows(client.read_reply()), [[150_000_000]], "the other query")
        contains(node.log_text(), "a query needs more than sql-memory")


@scenario(only_marline=True, seconds=120)
def an_idle_engine_does_not_keep_the_buffers_of_past_queries(tmp_path):
    """They would count for sql-memory. Each batch of this result takes 16 MB."""
    with sql_cluster(tmp_path, nodes=1, shards=1) as cluster:
        status = pathlib.Path(f"/proc/{engines(cluster)[0]}/status")

        def mebibytes():
            return int(re.search(r"RssAnon:\s+(\d+)", status.read_text())[1]) >> 10

        before = mebibytes()
        for _ in range(3):
            equal(len(ask(cluster.nodes[0], "SELECT value, repeat('x', 2000) FROM range(20000)")), 20_001)
        eventually(lambda: mebibytes() < before + 16, "the engine keeps its memory")


@scenario(only_marline=True, seconds=120)
def a_query_that_takes_too_long_ends_alone(tmp_path):
    with sql_cluster(tmp_path, nodes=1, shards=1, options=("--sql-timeout", "2")) as cluster:
        node, before = cluster.nodes[0], engines(cluster)
        fails(node, "SELECT sum(a.value % 7 * b.value) FROM range(3000000) a, range(3000000) b", "sql-timeout")
        equal(rows(ask(node, "SELECT 1")), [[1]])
        equal(engines(cluster), before, "the process of the engine")


@scenario(only_marline=True, seconds=180)
def queries_survive_an_engine_that_hangs_and_a_killed_leader(tmp_path):
    with sql_cluster(tmp_path, shards=1) as cluster:
        leader = cluster.busiest_leader()
        other = next(node for node in cluster.nodes if node is not leader)
        equal(other.call("SET", "k", "v"), "OK")
        equal(rows(ask(other, "SELECT key FROM keys")), [["k"]])
        os.kill(engines(cluster)[leader.number - 1], signal.SIGSTOP)
        equal(rows(ask(other, "SELECT key FROM keys")), [["k"]], "beside an engine that hangs")
        eventually(lambda: "without a heartbeat" in leader.log_text(), "the engine was not replaced", 30)
        leader.kill()
        equal(rows(ask(other, "SELECT key FROM keys")), [["k"]], "after the leader was killed")
