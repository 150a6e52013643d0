"""Values that are on disk only reach every reader. A build for tests spills all of them at once."""

import random
import shutil
import time

from support.cold import require_spills
from support.copying import compare, content, tool, wait_for_short_expiries, write
from support.deployment import info, pipeline
from support.harness import check, contains, equal, run, scenario
from support.server import ALL_COLD, PEERS, REDIS, REDIS_8, Server, eventually
from support.sql import ask, engine, rows

SPILLS = {"BUGGIFY": "HotBytes=1,ColdValue=1,ValueFile=2000000,Chunk=4000"}
KEYS = 500


def value(number):
    return random.Random(number).randbytes(500).hex().encode()


def spilling(*options, environment=SPILLS):
    """A standalone node that spills all values."""
    require_spills()
    return Server(data="data", options=["--shards", 2, *options], environment=environment)


def are_cold(node):
    with node.connect() as client:
        whole = max(pipeline(client, *(("MEMORY", "USAGE", f"cold:{it}") for it in range(KEYS))))
        return whole < 100 and client.call("MEMORY", "USAGE", "stream") < 100 * KEYS


def fill(node):
    """Writes values of all types, and waits until a snapshot has their stubs."""
    with node.connect() as client:
        write(client, random.Random(1), 600)
        client.call("SELECT", 0)
        pipeline(client, *(("SET", f"cold:{it}", value(it)) for it in range(KEYS)))
        pipeline(client, ("RPUSH", "list", *range(5_000)), ("HSET", "hash", *range(2_000)))
        for db in (1, 0):
            client.call("SELECT", db)
            pipeline(client, *(("XADD", "stream", f"{it + 1}-1", "f", value(it)) for it in range(KEYS)))
            pipeline(client, ("XGROUP", "CREATE", "stream", "g", 0), ("PEXPIREAT", "stream", 1 << 42))
            client.call("XREADGROUP", "GROUP", "g", "c", "COUNT", 100, "STREAMS", "stream", ">")
    wait_for_short_expiries()
    eventually(lambda: are_cold(node), "values stay in memory", 20)
    equal(node.call("SAVE"), "OK")


def value_files(node):
    return sorted(it.name for it in node.data.glob("values-*"))


@scenario(only_marline=True)
def a_dump_a_backup_and_an_import_of_the_directory_have_all_values(tmp_path):
    with spilling() as node:
        fill(node)
        run(PEERS / "redis-server-8.8/bin/redis-cli", "-p", node.port, "--rdb", tmp_path / "dump.rdb")
        equal(node.call("BACKUP", "all"), "OK")
        check(are_cold(node), "a copy has loaded values")
        with Server(REDIS, ["--dir", tmp_path], environment=REDIS_8) as redis:
            node.kill()
            tool("check", node.data)
            shutil.copytree(node.data, tmp_path / "copy")
            node.start()
            compare(redis, node)
            for source in (node.data / "backups" / "all", tmp_path / "copy"):
                with Server() as target:
                    tool("import", target.address, source)
                    compare(target, redis)


@scenario(only_marline=True)
def sql_reads_cold_values():
    with spilling("--sql-engine", engine()) as node:
        fill(node)
        eventually(lambda: isinstance(node.call("SQL", "SELECT 1"), list), "no engine", 30)
        found = rows(ask(node, "SELECT key, value FROM keys WHERE key LIKE 'cold:%'"))
        equal(dict(found), {f"cold:{it}": value(it).decode() for it in range(KEYS)})
        equal(rows(ask(node, "SELECT type FROM keys WHERE key = 'list'")), [["list"]])
        found = rows(ask(node, "SELECT * FROM lists WHERE key = 'list' ORDER BY 2"))
        equal(found, [["list", it, str(it)] for it in range(5_000)])
        equal(rows(ask(node, "SELECT count(*) FROM streams WHERE key = 'stream'")), [[KEYS]])
        check(are_cold(node), "a query has loaded values")


@scenario(only_marline=True)
def the_history_has_the_values_that_compaction_has_removed(tmp_path):
    with spilling("--keep-history", "1h") as node:
        fill(node)
        expected = content(node)
        # The history then begins with a snapshot that has stubs.
        for _ in range(2):
            with node.connect() as client:
                equal({client.call("SET", "filler", "x" * (1 << 20)) for _ in range(20)}, {"OK"})
                pipeline(client, ("DEL", "filler"), ("SAVE",))
        time.sleep(0.05)
        until = f"{time.time():.3f}"
        time.sleep(0.05)
        equal([node.call("FLUSHALL"), node.call("SAVE")], ["OK", "OK"])
        eventually(lambda: not value_files(node), "dead values stay", 20)
        tool("restore", node.data, "--until", until, "--data", tmp_path / "earlier")
        with Server(data=tmp_path / "earlier") as earlier:
            equal(content(earlier), expected)
        tool("unflush", node.address)
        equal(content(node), expected)


@scenario(only_marline=True)
def a_new_key_replaces_all_value_files_and_the_tools_handle_a_damaged_one(tmp_path):
    keys = ["--encryption-keys", tmp_path / "keys"]
    with spilling(*keys) as node:
        fill(node)
        former = set(value_files(node))
        node.call("KEY", "ROTATE")
        eventually(lambda: not former & set(value_files(node)), "files keep the former key", 20)
        equal(node.call("GET", "cold:7"), value(7))
        node.terminate()
        tool("check", *keys, node.data)
        path = max(node.data.glob("values-*"), key=lambda it: it.stat().st_size)
        damaged = bytearray(path.read_bytes())
        check(value(8) not in damaged, "a value is not encrypted")
        damaged[len(damaged) // 2] ^= 1
        path.write_bytes(damaged)
        contains(tool("check", *keys, node.data, code=1), path.name)
        report = tool("recover", "--drop-damaged", *keys, node.data)
        tool("check", *keys, node.data)
        node.start()
        for number in range(KEYS):
            equal(node.call("GET", f"cold:{number}"), None if f"cold:{number} " in report else value(number))


@scenario(only_marline=True)
def with_cold_turns_each_command_reads_its_value_from_the_disk():
    with spilling(environment={"BUGGIFY": ALL_COLD}) as node, node.connect() as client:
        for number in range(20):
            equal([client.call("HSET", "hash", number, number), client.call("HLEN", "hash")], [1, number + 1])
        eventually(lambda: int(info(node)["marline_cold_reads"]) >= 20, "values stay in memory")
