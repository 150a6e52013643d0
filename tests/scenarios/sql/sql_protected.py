"""Files that no query may read or create, and temporary files that only the engine can read."""

import contextlib
import gzip
import os
import pathlib
import secrets
import shutil
import signal

from support.harness import check, contains, equal, run, scenario
from support.postgres import connect, is_refused
from support.resp import ErrorReply, encode
from support.server import Server, eventually, free_port
from support.sql import ask, engine, fails, rows, sql_cluster

CANARY = "canary-5f0c"
PROTECTED = "SQL has no access to data directories, backups, and files with secrets or configuration"
SUSPECT = "seems to be a file with secrets"


def node_in_its_directory(*options):
    """A node that may read all of its own directory, and the table there."""
    port = free_port()
    server = Server(options=["--sql-engine", engine(), "--postgres-port", port, *options], data="data")
    server.postgres_port = port
    (server.home / "visits.csv").write_text("page\n/about\n")
    return server


def write(path, text, mode=0o600):
    path.parent.mkdir(exist_ok=True)
    path.write_text(f"{text}\n")
    path.chmod(mode)


class Analyst:
    """Runs commands as a user who may only query one key."""

    def __init__(self, server, admin):
        equal(admin.call("ACL", "SETUSER", "analyst", "on", ">analyst-password", "~own", "+sql"), "OK")
        self.server = server

    def call(self, *words):
        with self.server.connect() as client:
            equal(client.call("AUTH", "analyst", "analyst-password"), "OK")
            return client.call(*words)


@scenario(only_marline=True, seconds=240)
def a_restricted_user_reads_no_file_of_the_node_under_any_name():
    # With the names of tables, only the configuration shows that these files have secrets.
    files = {
        "password-file": ("password.csv", f"{CANARY}-password"),
        "users": ("users.csv", f"user other on >{CANARY}-other"),
        "token-keys": ("tokens.csv", f"1 HS256 {CANARY} {secrets.token_hex(32)}"),
        "cluster-secret-file": ("cluster.csv", CANARY * 4),
    }
    server = node_in_its_directory("--config", "config.csv", "--sql-directories", ".")
    home = server.home
    for name, text in files.values():
        write(home / name, text)
    settings = "".join(f"{option} {name}\n" for option, (name, _) in files.items())
    write(home / "config.csv", f"{settings}include conf.d/*\n# {CANARY}", 0o644)
    write(home / "conf.d/first.csv", f"# {CANARY}", 0o644)
    server.answers = lambda: "NOAUTH" in str(reply_or_none(server, "PING"))
    with server, server.connect() as admin:
        equal(admin.call("AUTH", f"{CANARY}-password"), "OK")
        eventually(lambda: admin.call("PING") == "PONG", "the node does not load its data")
        equal(admin.call("SET", "private", CANARY * 1000), "OK")
        analyst = Analyst(server, admin)
        segment = min((home / "data").glob("wal-*"))
        write(home / "data/notes.csv", CANARY, 0o644)
        write(home / "conf.d/later.csv", f"# {CANARY}", 0o644)
        (home / "links").mkdir()
        (home / "links/symbolic.csv").symlink_to("../password.csv")
        (home / "links/directory").symlink_to("../data")
        os.link(home / "password.csv", home / "links/hard.csv")
        os.link(segment, home / "links/segment.csv")
        for pattern in [
            *(name for name, _ in files.values()),
            "config.csv",
            "conf.d/first.csv",
            "conf.d/later.csv",
            f"{home}/password.csv",
            "./passw?rd.*",
            f"data/{segment.name}",
            "data/notes.csv",
            "data/*",
            "data/",
            "d*/**/*",
            "links/symbolic.csv",
            "links/hard.csv",
            "links/segment.csv",
            "links/directory/notes.csv",
            "links/",
        ]:
            for source in (f"'{pattern}'", f"read_lines('{pattern}')", f"read_parquet(['{pattern}'])"):
                fails(analyst, f"SELECT * FROM {source}", PROTECTED)
        for pattern in ("*.csv", "**/*.csv", "./"):
            equal(rows(ask_as(analyst, f"SELECT * FROM '{pattern}'")), [["/about"]], pattern)
        fails(admin, "CREATE TABLE leak LOCATION 'password.csv'", PROTECTED)
        with connect(server, user="analyst", password="analyst-password") as session:
            is_refused("42501", session.execute, "DESCRIBE 'password.csv'")

        # A file stays protected when it is replaced, and becomes so when the configuration includes it.
        write(home / "new", f"{CANARY}-password")
        (home / "new").replace(home / "password.csv")
        fails(analyst, "SELECT * FROM 'password.csv'", PROTECTED)
        write(home / "added.csv", "maxclients 77", 0o644)
        write(home / "config.csv", f"{settings}include added.csv", 0o644)
        server.process.send_signal(signal.SIGHUP)
        eventually(lambda: PROTECTED in str(analyst.call("SQL", "FROM 'added.csv'")), "a new include is readable")


@scenario(only_marline=True, seconds=240)
def the_log_of_a_node_and_its_copies_are_not_read():
    for log_format in ("text", "json"):
        with node_in_its_directory("--sql-directories", ".", "--log-format", log_format) as server:
            log = server.home / "log"
            eventually(lambda log=log: "listens on" in log.read_text(), "the node has not logged its start")
            shutil.copy(log, server.home / "other.log")
            (server.home / "other.log.1.gz").write_bytes(gzip.compress(log.read_bytes()))
            write(server.home / "web.log", "the server listens on port 80", 0o644)
            # After a rotation, only the inode shows that this is the log.
            write(log, CANARY, 0o644)
            os.link(log, server.home / "linked.log")
            for name in ("log.1", "log-20260101", "log2", "log.csv"):
                write(server.home / name, CANARY, 0o644)
            (server.home / "log.2.gz").write_bytes(gzip.compress(CANARY.encode()))
            for name in ("log", "linked.log", "log.1", "log-20260101", "log.2.gz"):
                fails(server, f"SELECT * FROM read_lines('{name}')", PROTECTED)
            for name in ("log2", "log.csv"):
                equal(rows(ask(server, f"SELECT * FROM read_lines('{name}')")), [[CANARY]], name)
            # Such a file may be data that quotes the line, so a pattern must not leave it out silently.
            for name in ("other.log", "other.log.1.gz", "*.log"):
                fails(server, f"SELECT * FROM read_lines('{name}')", SUSPECT)
            (server.home / "other.log").unlink()
            equal(rows(ask(server, "SELECT * FROM '*.log'")), [["the server listens on port 80"]], log_format)


def reply_or_none(server, *words):
    with contextlib.suppress(OSError, ValueError):
        return server.call(*words, timeout=2)
    return None


def ask_as(analyst, text):
    reply = analyst.call("SQL", text)
    check(not isinstance(reply, ErrorReply), f"{text}: {reply}")
    return reply


@scenario(only_marline=True, seconds=240)
def backups_and_the_data_and_secrets_of_other_nodes_are_not_read(tmp_path):
    with sql_cluster(tmp_path, nodes=1, shards=1) as cluster:
        node = cluster.nodes[0]
        equal(node.call("SET", "private", " ".join(secrets.token_hex(32) for _ in range(200))), "OK")
        run(node.binary, "backup", node.address, tmp_path / "backup.csv")
        run(node.binary, "export", node.address, tmp_path / "dump.rdb")
        run(node.binary, "tls", "init", tmp_path / "tls", "--nodes", node.host)
        (tmp_path / "backup.gz").write_bytes(gzip.compress((tmp_path / "backup.csv").read_bytes()))
        (tmp_path / "appendonly.aof").write_bytes(encode(["SELECT", "0"]) + encode(["SET", "private", CANARY]))
        with Server(options=["--encryption-keys", tmp_path / "keyring.csv"], data="data") as other:
            equal(other.terminate(), 0)
            shutil.move(other.data, tmp_path / "other")
        write(tmp_path / "other/notes.csv", CANARY, 0o644)
        write(tmp_path / ".marline-a1B2c3.tmp", CANARY, 0o644)
        stored = ["backup.csv", "backup.gz", "dump.rdb", "appendonly.aof", "keyring.csv", "other/", "other/notes.csv"]
        for name in [*stored, ".marline-a1B2c3.tmp"]:
            fails(node, f"SELECT * FROM read_lines('{name}')", PROTECTED)

        write(tmp_path / "texts/password", CANARY)
        write(tmp_path / "redis.conf", f"port 6379\nrequirepass {CANARY}", 0o644)
        write(tmp_path / "users.acl.old", f"user app on >{CANARY} ~* +@all", 0o644)
        write(tmp_path / "key.pem", (tmp_path / f"tls/{node.host}-key.pem").read_text(), 0o644)
        write(tmp_path / "texts/notes", "user ann has logged in", 0o644)
        # A pattern fails too: such a file may have rows that belong to the result.
        for name in ("texts/password", "redis.conf", "users.acl.old", "key.pem", "tls/", "texts/*", "texts/"):
            fails(node, f"SELECT * FROM read_lines('{name}')", SUSPECT)

        write(tmp_path / "texts/private.csv", "MARLINE,name\n1,user ann >bob")
        write(tmp_path / "access.log.1", "first")
        for name, expected in {
            "texts/notes": ["user ann has logged in"],
            "texts/": [1, "user ann >bob"],
            "access.log*": ["first"],
        }.items():
            equal(rows(ask(node, f"SELECT * FROM '{name}'")), [expected], name)


@scenario(only_marline=True, seconds=240)
def into_creates_no_file_among_the_data_or_the_configuration():
    for directory in ("data", "link", "data/backups", "conf.d"):
        server = node_in_its_directory("--config", "config", "--sql-output", directory)
        write(server.home / "config", "include conf.d/*.csv")
        (server.home / "conf.d").mkdir()
        (server.home / "link").symlink_to("data")
        with server:
            (server.home / "data/backups").mkdir(exist_ok=True)
            fails(server, "SELECT 'user intruder on nopass +@all' AS \"#\" INTO 'users.csv'", PROTECTED)
            equal(list(server.home.rglob("users.csv")), [], directory)


@scenario(only_marline=True, seconds=120)
def a_directory_within_the_data_directory_may_be_named_for_tables():
    with node_in_its_directory("--sql-directories", ".,data/tables", "--sql-output", "data/tables") as server:
        (server.home / "data/tables").mkdir()
        equal(ask(server, "SELECT * FROM 'visits.csv' INTO 'copy.csv'"), 1)
        equal(rows(ask(server, "SELECT * FROM 'copy.csv'")), [["/about"]])
        fails(server, "SELECT * FROM 'data/identity'", PROTECTED)


def temporary_bytes(server):
    """The contents of all files in the engine's directory, also of those without a name."""
    tasks = pathlib.Path(f"/proc/{server.process.pid}/task").iterdir()
    [pid] = [pid for task in tasks for pid in (task / "children").read_text().split()]
    contents = []
    for descriptor in pathlib.Path(f"/proc/{pid}/fd").iterdir():
        with contextlib.suppress(FileNotFoundError):
            if descriptor.readlink().is_relative_to(server.data / "sql"):
                contents.append(descriptor.read_bytes())
    return b"".join(contents)


def check_encrypted(server, what):
    eventually(lambda: len(temporary_bytes(server)) > 2 << 20, f"{what}: nothing is on the disk", 100, interval=0.5)
    check(CANARY.encode() not in temporary_bytes(server), f"{what}: a temporary file has plain text")


def read_lines(client, count):
    """The rows of a result in CSV after HELLO LINE, without their header."""
    with client.socket.makefile() as stream:
        while stream.readline() != "n,text\n":
            pass
        lines = []
        while len(lines) < count:
            line = stream.readline().rstrip()
            # An empty line ends the result, and the error of a failed query follows it.
            if not line:
                raise AssertionError(f"the result ends after {len(lines)} rows: {stream.readline()}")
            lines.append(line)
        return lines


@scenario(only_marline=True, seconds=400)
def results_sorts_and_scans_of_keys_leave_no_plain_text_on_the_disk():
    padding = CANARY * 100
    numbers = f"SELECT value AS n, '{padding}' || value AS text FROM range({{}})"
    with node_in_its_directory("--encryption-keys", "keyring", "--sql-memory", "256mb") as server:
        ask(server, "SELECT 'the engine runs'")
        with server.connect(timeout=200) as client:
            client.send(encode(["SQL", numbers.format(30_000)]))
            check_encrypted(server, "a result")
            equal(sorted(rows(client.read_reply())), [[it, f"{padding}{it}"] for it in range(30_000)])

        with connect(server) as session:
            session.execute(f"DECLARE c SCROLL CURSOR WITH HOLD FOR {numbers.format(5000)} ORDER BY n")
            check_encrypted(server, "a cursor")
            for position in (5000, 1, 2500, 2499, 129):
                found = session.execute(f"FETCH ABSOLUTE {position} FROM c").fetchall()
                equal(found, [(position - 1, f"{padding}{position - 1}")])
        eventually(lambda: not temporary_bytes(server), "the file of a closed cursor remains")

        # A query pauses while its client does not read, so its files stay open.
        with server.connect(timeout=200) as client:
            count = 200_000
            client.send(f"HELLO LINE\nSQL AS CSV {numbers.format(count)} ORDER BY n DESC\n".encode())
            check_encrypted(server, "a sort")
            check(read_lines(client, count) == [f"{it},{padding}{it}" for it in reversed(range(count))], "sorted rows")
        eventually(lambda: not temporary_bytes(server), "the files of a sort remain")

        with server.connect(timeout=200) as client:
            count = 600
            for number in range(count):
                equal(client.call("SET", number, f"{padding * 100}{number}"), "OK")
            twice = "SELECT key AS n, value AS text FROM keys UNION ALL SELECT key, key FROM keys"
            client.send(f"HELLO LINE\nSQL AS CSV {twice}\n".encode())
            check_encrypted(server, "a scan")
            expected = [f"{it},{prefix}{it}" for it in range(count) for prefix in ("", padding * 100)]
            check(sorted(read_lines(client, 2 * count)) == sorted(expected), "the rows of the keys")


@scenario(only_marline=True, seconds=400)
def a_sort_fails_if_its_files_exceed_ten_times_the_memory_and_frees_them():
    wide = (
        "SELECT count(text) FROM (SELECT repeat('x', 200) || value AS text FROM range({}) ORDER BY value DESC OFFSET 1)"
    )
    with node_in_its_directory("--sql-memory", "128mb") as server, server.connect(timeout=300) as client:
        contains(str(client.call("SQL", wide.format(8_000_000))), "temporary files exceed their limit of 1280 MiB")
        equal(rows(client.call("SQL", wide.format(1_000_000))), [[999_999]])
