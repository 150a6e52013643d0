"""`marline import redis://…`: from a running redis-server, with and without the writes after the snapshot."""

import contextlib
import random
import re
import signal
import socket
import subprocess
import tempfile
import threading
import time

from support.harness import check, contains, equal, scenario
from support.server import REDIS, Connection, Server, eventually, marline_binary, patience

READS = {"string": ["GET"], "list": ["LRANGE", 0, -1], "set": ["SMEMBERS"], "hash": ["HGETALL"],
         "zset": ["ZRANGE", 0, -1, "WITHSCORES"], "stream": ["XRANGE", "-", "+"]}
LOG = "import.log"


def start_import(server, source, *options):
    """Starts an import in the background; its output goes to a file."""
    address = source if isinstance(source, str) else f"redis://127.0.0.1:{source.port}"
    with open(server.home / LOG, "wb") as log:
        return subprocess.Popen([marline_binary(), "import", "-p", str(server.port), *map(str, options), address],
                                stdin=subprocess.DEVNULL, stdout=log, stderr=subprocess.STDOUT)


def output(server):
    return (server.home / LOG).read_text()


def run_import(server, source, *options, code=0):
    """Runs an import to its end; returns its output."""
    process = start_import(server, source, *options)
    equal(process.wait(patience(60)), code, f"exit code; the output is {output(server)!r}")
    return output(server)


@contextlib.contextmanager
def following(server, source, *options):
    """An import that follows its source until the end of the block, and then has to succeed."""
    process = start_import(server, source, "--follow", *options)
    try:
        yield process
        if process.poll() is None:
            process.send_signal(signal.SIGINT)
        equal(process.wait(patience(60)), 0, f"exit code; the output is {output(server)!r}")
    finally:
        process.kill()
        process.wait()


def wait_for(server, text):
    eventually(lambda: text in output(server), f"the import does not print {text!r}: {output(server)!r}", 30)


def content(connection):
    """{(database, key): (type, value, expiry)} of all keys."""
    found = {}
    for db in range(4):
        equal(connection.call("SELECT", db), "OK")
        keys = connection.call("KEYS", "*")
        kinds = connection.pipeline([["TYPE", key] for key in keys])
        keys = [(key, kind) for key, kind in zip(keys, list(kinds)) if kind != "none"]
        values = list(connection.pipeline([[READS[kind][0], key, *READS[kind][1:]] for key, kind in keys]))
        times = list(connection.pipeline([["PEXPIRETIME", key] for key, _ in keys]))
        for (key, kind), value, expires_ms in zip(keys, values, times):
            if kind in ("set", "hash"):
                width = 1 if kind == "set" else 2
                value = sorted(value[at:at + width] for at in range(0, len(value or []), width))
            # -2: the key has expired meanwhile.
            if expires_ms != -2:
                found[db, key] = (kind, value, expires_ms)
    return found


def compare(server, source):
    """Fails unless both have the same keys."""
    with source.connect() as redis, server.connect() as marline:
        found = content(redis), content(marline)
    # A key may have expired after the first server was read.
    now_ms = time.time() * 1000
    expected, actual = ({name: value for name, value in keys.items() if not 0 < value[2] <= now_ms} for keys in found)
    equal({name: value for name, value in expected.items() if name not in actual}, {}, "missing keys")
    equal({name: value for name, value in actual.items() if name not in expected}, {}, "additional keys")
    for name, value in expected.items():
        equal(actual[name], value, f"key {name}")


def write(connection, rng, rounds):
    """Random writes of all types in several databases."""
    for _ in range(rounds):
        key = f"{rng.choice('abcdef')}{rng.randrange(40)}"
        soon = int(time.time() * 1000) + rng.choice((300, 5_000, 200_000_000))
        at, kind = rng.randrange(1000), key[0]
        changes = {
            "a": [["SET", key, at, "PXAT", soon], ["INCR", key], ["APPEND", key, "1"], ["GETEX", key, "PERSIST"]],
            "b": [["RPUSH", key, at, "x"], ["LPOP", key], ["LMOVE", key, "b0", "LEFT", "RIGHT"], ["LTRIM", key, 0, 20]],
            "c": [["SADD", key, at, at + 1], ["SPOP", key], ["SUNIONSTORE", key, "c1", "c2"]],
            "d": [["HSET", key, at % 9, at], ["HINCRBYFLOAT", key, "f", "1.5"], ["HDEL", key, at % 9]],
            "e": [["ZADD", key, at, at % 30], ["ZINCRBY", key, 1.25, "m"], ["ZPOPMIN", key]],
            "f": [["XADD", key, "MAXLEN", 20, "*", "field", at], ["XTRIM", key, "MAXLEN", 5]],
        }[kind]
        shared = [["DEL", key], ["PEXPIREAT", key, soon], ["EXPIRE", key, 100], ["PERSIST", key],
                  ["RENAME", key, f"{kind}{at % 40}"], ["COPY", key, f"{kind}{at % 40}", "REPLACE"]]
        command = rng.choice(changes if rng.random() < 0.8 else shared)
        if rng.random() < 0.1:
            connection.call("SELECT", rng.randrange(3))
        if rng.random() < 0.1:
            list(connection.pipeline([["MULTI"], command, ["INCR", "total"], ["EXEC"]]))
        elif rng.random() < 0.1:
            connection.call("EVAL", "redis.pcall(unpack(ARGV)) return redis.call('INCR', 'scripts')", 0, *command)
        else:
            connection.call(*command)


@contextlib.contextmanager
def writer(source, seed):
    """Writes to the source until the end of the block."""
    stop, errors = threading.Event(), []

    def work():
        try:
            with source.connect() as connection:
                rng = random.Random(seed)
                while not stop.is_set():
                    write(connection, rng, 10)
                    time.sleep(0.01)
        except Exception as error:
            errors.append(error)

    thread = threading.Thread(target=work)
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join()
    equal(errors, [], "errors of the writer")


def fill(source, seed=1, keys=2000):
    with source.connect() as redis:
        write(redis, random.Random(seed), 3000)
        redis.call("SELECT", 0)
        for reply in redis.pipeline([["SET", f"key:{number}", "v" * (number % 500)] for number in range(keys)]):
            equal(reply, "OK")


def configure(server, **settings):
    for name, value in settings.items():
        equal(server.call("CONFIG", "SET", name.replace("_", "-"), value), "OK")


@scenario(only_marline=True, quick=True)
def import_from_a_running_server_copies_all_types_and_databases(server):
    """Both forms of the transfer: from a file of known length, and without a disk."""
    with Server(REDIS) as source:
        fill(source)
        for diskless in ("no", "yes"):
            configure(source, repl_diskless_sync=diskless, repl_diskless_sync_delay=1)
            equal(server.call("FLUSHALL"), "OK")
            contains(run_import(server, source), "failed: 0, skipped: 0")
            # Keys that expired during the import may be left.
            eventually(lambda: server.call("DBSIZE") == source.call("DBSIZE"), "the number of keys differs")
            compare(server, source)


@scenario(only_marline=True)
def import_follows_the_writes_of_its_source(server):
    """An application that writes during and after the snapshot loses nothing."""
    with Server(REDIS) as source:
        fill(source)
        for seed, diskless in enumerate(("yes", "no")):
            configure(source, repl_diskless_sync=diskless, repl_diskless_sync_delay=1)
            equal(server.call("FLUSHALL"), "OK")
            with following(server, source):
                with writer(source, seed):
                    wait_for(server, "the target has all data")
                    time.sleep(1)
                # The import ends after the last write, even if it has not arrived yet.
            contains(output(server), "failed: 0, skipped: 0")
            compare(server, source)


@scenario(only_marline=True)
def import_keeps_keys_that_are_extended_while_it_is_late(server):
    """Their first expiry has passed when the commands that extend it arrive."""
    with Server(REDIS) as source, source.connect() as redis:
        configure(source, repl_diskless_sync="no")
        for name in ("session", "written", "expired"):
            equal(redis.call("SET", name, "x", "PX", 10_000), "OK")
        process = start_import(server, source, "--follow")
        wait_for(server, "imported: 3")
        process.send_signal(signal.SIGSTOP)
        commands = [["PEXPIRE", "session", 1600], ["SET", "written", "y", "PX", 1600], ["SET", "last", "z", "PX", 1600],
                    ["EXPIRE", "session", 1000], ["EXPIRE", "written", 1000]]
        equal(list(redis.pipeline(commands)), [1, "OK", "OK", 1, 1])
        eventually(lambda: redis.call("EXISTS", "expired", "last") == 0, "the keys do not expire", 20)
        process.send_signal(signal.SIGCONT)
        process.send_signal(signal.SIGINT)
        equal(process.wait(patience(30)), 0, "exit code")
        compare(server, source)
        equal(server.call("MGET", "session", "written", "expired"), [b"x", b"y", None])


@scenario(only_marline=True)
def import_continues_after_a_lost_connection(server):
    """The source still has the missing commands in its backlog."""
    with Server(REDIS) as source:
        configure(source, repl_diskless_sync="no")
        fill(source)
        with following(server, source), writer(source, 3):
            wait_for(server, "the target has all data")
            for _ in range(3):
                equal(source.call("CLIENT", "KILL", "TYPE", "replica"), 1)
                eventually(lambda: b"state=online" in source.call("INFO", "replication"), "the import does not connect again")
                time.sleep(0.5)
        contains(output(server), "continuing after a lost connection")
        compare(server, source)


@scenario(only_marline=True)
def import_explains_the_output_buffer_limit_of_its_source(server):
    """The source disconnects the import when that reads too slowly, and does not keep the commands."""
    with Server(REDIS) as source, source.connect() as redis:
        configure(source, repl_diskless_sync="no", repl_backlog_size="16kb",
                  client_output_buffer_limit="replica 1mb 1mb 0")
        process = start_import(server, source, "--follow")
        wait_for(server, "the target has all data")
        process.send_signal(signal.SIGSTOP)
        for number in range(40):
            equal(redis.call("SET", f"big:{number}", bytes(1_000_000)), "OK")
        eventually(lambda: b"connected_slaves:0" in redis.call("INFO", "replication"), "the import is still connected")
        process.send_signal(signal.SIGCONT)
        equal(process.wait(patience(30)), 1, "exit code")
        contains(output(server), 'CONFIG SET client-output-buffer-limit "replica 0 0 0"')


@scenario(only_marline=True)
def import_ends_when_its_source_is_shut_down(server):
    """SHUTDOWN waits until the import has everything."""
    with Server(REDIS) as source, source.connect() as redis:
        configure(source, repl_diskless_sync="no")
        process = start_import(server, source, "--follow")
        wait_for(server, "the target has all data")
        for reply in redis.pipeline([["RPUSH", "list", number] for number in range(20000)]):
            check(reply > 0, "the reply to RPUSH")
        redis.send(b"SHUTDOWN NOSAVE\r\n")
        equal(process.wait(patience(30)), 0, f"exit code; the output is {output(server)!r}")
        contains(output(server), "the source has stopped")
        equal(server.call("LLEN", "list"), 20000)


@scenario(only_marline=True)
def import_fails_if_its_source_is_killed_during_the_snapshot(server):
    with Server(REDIS) as source:
        fill(source)
        configure(source, repl_diskless_sync="yes", repl_diskless_sync_delay=0, rdb_key_save_delay=1000)
        process = start_import(server, source)
        eventually(lambda: server.call("DBSIZE") > 0, "no key arrives", 30)
        source.kill()
        equal(process.wait(patience(30)), 1, "exit code")
        contains(output(server), "The import is incomplete")


@scenario(only_marline=True, quick=True)
def import_reports_commands_that_the_target_rejects(server):
    """One message for each command, their number, and exit code 1."""
    with Server(REDIS) as source, source.connect() as redis:
        configure(source, repl_diskless_sync="no")
        process = start_import(server, source, "--follow")
        wait_for(server, "the target has all data")
        equal(server.call("SET", "key", "a string"), "OK")
        for number in range(3):
            redis.call("RPUSH", "key", number)
        equal(redis.call("SET", "other", 1), "OK")
        process.send_signal(signal.SIGINT)
        equal(process.wait(patience(30)), 1, "exit code")
        text = output(server)
        equal(text.count('RPUSH "key": WRONGTYPE'), 1, "messages")
        contains(text, "failed 3: RPUSH\ncommands executed: ")
        equal(server.call("GET", "other"), b"1")


@scenario(only_marline=True, quick=True)
def import_authenticates_at_its_source(server):
    """With the password in a file or in the address, which no message repeats."""
    with Server(REDIS) as source, tempfile.NamedTemporaryFile("w") as file:
        file.write("se:cret\n")
        file.flush()
        equal(source.call("SET", "key", 1), "OK")
        rights = ["+ping", "+replconf", "+psync", "+info"]
        equal(source.call("ACL", "SETUSER", "copier", "on", ">se:cret", *rights), "OK")
        equal(source.call("ACL", "SETUSER", "weak", "on", ">se:cret", "+ping"), "OK")
        configure(source, repl_diskless_sync="no", requirepass="se:cret")
        address = f"127.0.0.1:{source.port}"
        contains(run_import(server, f"redis://{address}", code=1), "--source-password-file")
        contains(run_import(server, f"redis://:wrong@{address}", code=1), "WRONGPASS")
        contains(run_import(server, f"redis://weak:se:cret@{address}", code=1), "+psync")
        for url, options in ((f"redis://{address}", ["--source-password-file", file.name]),
                             (f"redis://copier@{address}", ["--source-password-file", file.name]),
                             (f"redis://copier:se%3Acret@{address}", [])):
            text = run_import(server, url, *options)
            contains(text, "imported: 1,")
            check("cret" not in text, "the password is in the output")


@scenario(only_marline=True, quick=True)
def import_reads_from_a_replica(server):
    """Its stream continues in the database that its master has selected."""
    with Server(REDIS) as master, Server(REDIS) as source, master.connect() as redis:
        configure(master, repl_diskless_sync="no")
        configure(source, repl_diskless_sync="no")
        equal(source.call("REPLICAOF", "127.0.0.1", 1), "OK")
        text = run_import(server, source, code=1)
        check(re.search("NOMASTERLINK|MASTERDOWN", text) and "It is a replica without" in text, text)
        equal(source.call("REPLICAOF", "127.0.0.1", master.port), "OK")
        eventually(lambda: b"master_link_status:up" in source.call("INFO", "replication"), "the replica is not ready", 30)
        equal([redis.call("SELECT", 2), redis.call("SET", "before", 1)], ["OK", "OK"])
        eventually(lambda: b"db2:" in source.call("INFO", "keyspace"), "the write is not replicated")
        process = start_import(server, source, "--follow")
        wait_for(server, "the target has all data")
        equal(redis.call("SET", "after", 2), "OK")
        eventually(lambda: b"keys=2" in source.call("INFO", "keyspace"), "the write is not replicated")
        process.send_signal(signal.SIGINT)
        equal(process.wait(patience(30)), 0, f"exit code; the output is {output(server)!r}")
        compare(server, source)


class OldServer(threading.Thread):
    """Answers one connection after the other as a server that has no PSYNC, or with an error."""

    def __init__(self, replies):
        super().__init__(daemon=True)
        self.replies, self.listener = replies, socket.create_server(("127.0.0.1", 0))
        self.port = self.listener.getsockname()[1]

    def run(self):
        while True:
            self.answer()

    def answer(self):
        client = Connection.__new__(Connection)
        client.socket, client.buffer = self.listener.accept()[0], bytearray()
        with client:
            while True:
                try:
                    name = client.read_reply()[0].upper()
                except (OSError, ValueError):
                    return
                client.send(self.replies.get(name, b"-ERR unknown command\r\n"))


@scenario(only_marline=True, quick=True)
def import_reads_from_servers_without_partial_resynchronization(server):
    """Servers before 2.8 know only SYNC. Empty lines precede the snapshot."""
    with Server(REDIS) as redis:
        equal([redis.call("SET", "old", "value"), redis.call("SAVE")], ["OK", "OK"])
        dump = (redis.home / "dump.rdb").read_bytes()
    source = OldServer({b"PING": b"+PONG\r\n", b"SYNC": b"\n\n$%d\r\n%b" % (len(dump), dump)})
    source.start()
    contains(run_import(server, f"redis://127.0.0.1:{source.port}"), "imported: 1,")
    equal(server.call("GET", "old"), b"value")
    for replies, message in (({b"PING": b"-LOADING Redis is loading the dataset in memory\r\n"}, "when it is ready"),
                             ({b"PING": b"+PONG\r\n"}, "does not support replication")):
        source = OldServer(replies)
        source.start()
        contains(run_import(server, f"redis://127.0.0.1:{source.port}", code=1), message)
