"""Exit code 0 of `marline import` and `marline export` means that all data arrived, and that none was overwritten."""

import pathlib
import shutil
import signal

import pytest

from support.copying import LIBRARY, Tool, Tunnel, compare, content, peer, redis_cluster, tool, url
from support.deployment import pipeline
from support.harness import check, contains, equal, scenario
from support.resp import ErrorReply
from support.server import REDIS_8, VALKEY, Server, eventually

GOLDEN = pathlib.Path(__file__).parents[2] / "golden"
DEBIAN = {}
# Around these sizes of an entry, a listpack changes the encoding of a string or the width of its trailing length.
LENGTHS = [length for size in (63, 127, 4095, 16_383, 2_097_151) for length in range(size - 8, size + 3)]
CONFLICT = "--overwrite replaces such values, and --no-overwrite keeps them"
HOUR_MS = 3_600_000


@pytest.fixture
def durable_node():
    with Server(data="data") as node:
        yield node


def send(server, *commands):
    with server.connect() as client:
        return pipeline(client, *commands)


def fill_streams(server, lengths=LENGTHS):
    for length in lengths:
        for number, fields in enumerate((("text", "x" * length, "amount", 300), ("f" * length, 1, "amount", 7)), 1):
            equal(server.call("XADD", f"stream:{length}", f"{number}-0", *fields), f"{number}-0".encode())


def check_streams(server, expected, lengths=LENGTHS):
    for key in (f"stream:{it}" for it in lengths):
        for read in (("XRANGE", key, "-", "+"), ("XREVRANGE", key, "+", "-")):
            check(server.call(*read) == expected.call(*read), f"{read} differs")


@scenario(only_marline=True, seconds=300)
def stream_values_of_each_length_are_imported_and_exported():
    for environment in (DEBIAN, REDIS_8, VALKEY):
        with peer(environment) as source, Server() as node, peer(environment) as target:
            fill_streams(source)
            contains(tool("import", "--verify", node.address, url(source)), "different: 0")
            check_streams(node, source)
            contains(tool("export", "--verify", node.address, url(target)), "different: 0")
            check_streams(target, source)


@scenario(only_marline=True, seconds=120)
def no_server_misreads_a_file_or_payload_with_a_stream_value_of_16378_bytes(durable_node, tmp_path):
    server = durable_node
    lengths = [16_377, 16_378, 16_379]
    fill_streams(server, lengths)
    for environment, name, note in ((REDIS_8, "redis", "Redis 8.8 and later load"), (DEBIAN, "redis7", "misread")):
        dump = tmp_path / f"{name}.rdb"
        contains(tool("export", "--format", name, server.address, dump), note)
        with peer(environment, "--dir", tmp_path, "--dbfilename", dump.name) as redis:
            check_streams(redis, server, lengths)
    payload = server.call("DUMP", "stream:16378")
    for environment in (DEBIAN, REDIS_8, VALKEY):
        with peer(environment) as redis:
            reply = redis.call("RESTORE", "stream:16378", 0, payload)
            equal(isinstance(reply, ErrorReply), environment != REDIS_8, "whether the payload is refused")
            check_streams(redis, server, [16_378] if reply == "OK" else [])


@scenario(only_marline=True)
def verify_compares_what_commands_return(server):
    """The payload of the source is right, but its connection returns the elements of another key."""
    with peer(REDIS_8, "--rename-command", "GET", "", "--rename-command", "ECHO", "GET") as source:
        equal(source.call("SET", "key", "value"), "OK")
        contains(tool("import", "--verify", server.address, url(source), code=1), "the values differ")


@scenario(only_marline=True)
def a_dump_of_redis_8_12_is_imported_and_each_key_without_a_meaning_is_named(server):
    output = tool("import", server.address, GOLDEN / "redis-8.12.rdb", code=1)
    for key in ("huge", "few:expiring", "many:expiring"):
        contains(output, f'"{key}": left out')
    contains(output, "the protection of keys from eviction")
    replies = send(server, "HGETALL short", "BITCOUNT bits", "STRLEN bits", "SCARD many", "GET blessed", "DBSIZE")
    equal(replies, [[b"a", b"1", b"b", b"two"], 1 + 9_900 * 8 + 3, 20_001, 200, b"v", 6])


@scenario(only_marline=True)
def a_short_payload_of_a_long_bitmap_is_refused_above_maxmemory():
    def bitmap(length):
        return b"\x21\x80" + length.to_bytes(4, "big") + b"\x08" + bytes(8) + b"\x11\x00" + bytes(8)

    with Server(options=["--maxmemory", "64mb"]) as node:
        contains(str(node.call("RESTORE", "long", 0, bitmap(500 << 20))), "OOM")
        equal([node.call("RESTORE", "short", 0, bitmap(1000)), node.call("GET", "short")], ["OK", bytes(1000)])


@scenario(only_marline=True, seconds=120)
def a_file_overwrites_no_later_write_without_an_option(durable_node, tmp_path):
    server = durable_node
    backup = tmp_path / "monday.backup"
    send(server, "SET a 1", "SET b 1 EX 9000", "RPUSH list x", "SELECT 3", "SADD set x", "XADD stream 1-0 f v")
    server.call("FUNCTION", "LOAD", LIBRARY.format(1, 1))
    tool("backup", server.address, backup)
    saved = content(server)
    contains(tool("import", server.address, backup), "failed: 0")
    later_writes = [
        ["SET a 2"],
        ["PERSIST b"],
        ["RPUSH list y"],
        ["DEL list", "SET list x"],
        ["SELECT 3", "SADD set y"],
    ]
    later_writes += [["SELECT 3", "XGROUP CREATE stream g 0"], [("FUNCTION", "LOAD", "REPLACE", LIBRARY.format(1, 2))]]
    for writes in later_writes:
        send(server, "DEL a", *writes)
        before = content(server)
        for options in ((), ("--force",)):
            output = tool("import", *options, server.address, backup, code=1)
            contains(output, f"{CONFLICT}\nNothing was changed.")
            equal(content(server), before, f"the keys after {writes}")
        tool("import", "--overwrite", server.address, backup)
        equal(content(server), saved)


@scenario(only_marline=True)
def a_backup_overwrites_no_table_without_an_option(durable_node, tmp_path):
    def define(pattern):
        equal(durable_node.call("FUNCTION", "LOAD", "REPLACE", f"#!sql name=sales\n'{pattern}'"), b"sales")
        return durable_node.call("REPL", "STANDBY", "TABLES")

    saved = define("monday.csv")
    tool("backup", durable_node.address, tmp_path / "backup")
    tool("import", durable_node.address, tmp_path / "backup")
    later = define("tuesday.csv")
    contains(tool("import", durable_node.address, tmp_path / "backup", code=1), CONFLICT)
    equal(durable_node.call("REPL", "STANDBY", "TABLES"), later)
    tool("import", "--overwrite", durable_node.address, tmp_path / "backup")
    equal(durable_node.call("REPL", "STANDBY", "TABLES"), saved)


@scenario(only_marline=True)
def a_write_between_the_check_of_a_file_and_its_copy_is_kept(server, tmp_path):
    with peer(REDIS_8) as source, Tunnel(server) as tunnel:
        send(source, "SET contested old", "SAVE")
        dump = shutil.copy(source.home / "dump.rdb", tmp_path)
        tunnel.on_request = (b"\r\nSET\r\n", lambda: server.call("SET", "contested", "later"))
        contains(tool("import", tunnel.address, dump, code=1), CONFLICT)
        equal(server.call("DEL", "contested"), 1)
        tunnel.on_request = (b"contested", lambda: server.call("SET", "contested", "later"))
        for _ in ("first attempt", "repetition"):
            contains(tool("import", tunnel.address, url(source), code=1), CONFLICT)
    equal(server.call("GET", "contested"), b"later")


@scenario(only_marline=True, seconds=120)
def a_running_server_overwrites_only_the_keys_of_its_interrupted_import(server):
    with peer(
        REDIS_8, "--enable-debug-command", "yes", "--rdb-key-save-delay", 200, "--rdbcompression", "no"
    ) as source:
        equal(source.call("DEBUG", "POPULATE", 20_000, "key", 1000), "OK")
        with Tool("import", server.address, url(source)):
            eventually(lambda: server.call("DBSIZE") > 0, "no key arrives", 60)
        check(server.call("DBSIZE") < 20_000, "the import was not interrupted")
        changed = server.call("RANDOMKEY")
        send(source, "CONFIG SET rdb-key-save-delay 0", ("SET", changed, "second"))
        tool("import", server.address, url(source))
        compare(server, source)
        equal(source.call("SET", changed, "third"), "OK")
        for options in ((), ("--follow",)):
            contains(tool("import", *options, server.address, url(source), code=1), CONFLICT)
            equal(server.call("GET", changed), b"second")
        tool("import", "--overwrite", server.address, url(source))
        compare(server, source)


@scenario(only_marline=True)
def follow_postpones_the_expiry_of_keys_that_the_target_has_already(server):
    with peer(REDIS_8) as source:
        send(source, "SET session 1 EX 3600")
        tool("import", server.address, url(source))
        equal(server.call("SET", "own", 1), "OK")
        with Tool("import", "--follow", server.address, url(source)) as running:
            running.wait_for()
            check(server.call("PTTL", "session") > HOUR_MS, "the target lets the key expire by itself")
            equal(source.call("SET", "own", 2), "OK")
            contains(running.finish(1), CONFLICT)
    equal([server.call("GET", "own"), 0 < server.call("PTTL", "session") <= HOUR_MS], [b"1", True])


@scenario(only_marline=True)
def doctor_finds_a_killed_import_and_finish_sets_its_expiries(server):
    def findings():
        with Tool("doctor", server.address) as doctor:
            doctor.process.wait(60)
            return doctor.output()

    with peer(REDIS_8) as source:
        send(source, "SET session 1 EX 3600", "HSETEX hash EX 3600 FIELDS 1 field 1")
        expected = content(source)
        with Tool("import", "--follow", server.address, url(source)) as running:
            running.wait_for()
            check("has not ended" not in findings(), "a running import is reported")
            contains(tool("import", "--finish", server.address, code=1), "still running")
            running.process.send_signal(signal.SIGKILL)
        eventually(lambda: "marline import --finish" in findings(), "doctor is silent")
        equal(source.call("SAVE"), "OK")
        dump = source.home / "dump.rdb"
        contains(tool("import", server.address, dump, code=1), "has not ended")
        contains(tool("import", "--force", server.address, dump, code=1), CONFLICT)
        contains(tool("export", "--replace", server.address, url(source), code=1), "1,115 years late")
    contains(tool("import", "--finish", server.address), "exact expiries")
    equal(content(server), expected)
    check("has not ended" not in findings(), "the finding stays")


@scenario(only_marline=True, seconds=120)
def one_import_copies_all_masters_and_a_second_one_is_refused(server):
    with redis_cluster() as (first, second):
        equal([first.call("SET", "{b}n", 1), second.call("SET", "{a}n", 1)], ["OK", "OK"])
        tool("import", server.address, url(first))
        compare(server, first, second)
        with Tool("import", "--follow", "--replace", server.address, url(first)) as running:
            running.wait_for()
            for options in (("--follow", "--replace"), ("--follow", "--force"), ("--replace",), ("--force",)):
                output = tool("import", *options, server.address, f"redis://localhost:{second.port}", code=1)
                contains(output, "another import follows")
            equal([first.call("INCR", "{b}n"), second.call("INCR", "{a}n")], [2, 2])
            running.interrupt()
        compare(server, first, second)


@scenario(only_marline=True)
def a_second_follower_of_a_server_that_had_no_replica_is_refused(server):
    with peer(REDIS_8) as source:
        equal(source.call("SET", "n", 0), "OK")
        with Tool("import", "--follow", server.address, url(source)) as running:
            running.wait_for()
            output = tool("import", "--follow", "--replace", server.address, url(source), code=1)
            contains(output, "another import follows")
            equal(source.call("INCR", "n"), 1)
            running.interrupt()
    equal(server.call("GET", "n"), b"1")


@scenario(only_marline=True)
def follow_replaces_no_library_that_only_the_target_has(server):
    equal(server.call("FUNCTION", "LOAD", LIBRARY.format(1, 1).replace("name=lib1", 'NAME="lib1"')), b"lib1")
    with peer(REDIS_8) as source, Tool("import", "--follow", server.address, url(source)) as running:
        running.wait_for()
        equal(source.call("FUNCTION", "LOAD", LIBRARY.format(1, 2)), b"lib1")
        contains(running.finish(1), CONFLICT)
    equal(server.call("FCALL", "f1", 0), 1)
