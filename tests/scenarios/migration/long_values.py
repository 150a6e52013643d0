"""Values above 2 MiB pass through the tools in parts, from a backup or a directory."""

import json

from support.caps import ulimit
from support.copying import Tool, Tunnel, content, peer, tool, url
from support.deployment import pipeline
from support.harness import check, contains, equal, scenario
from support.resp import ErrorReply
from support.server import REDIS_8, VALKEY, Server

TOOL_MIB = 56
ELEMENT_BYTES = 16_000


def element(number):
    return f"{number} ".ljust(ELEMENT_BYTES, "x")


def write(client, *commands):
    equal([it for it in pipeline(client, *commands) if isinstance(it, ErrorReply)], [])


def fill_list_and_stream(client, length):
    for number in range(length):
        write(client, ("RPUSH", "list", element(number)), ("XADD", "stream", f"{number + 1}-0", "f", element(number)))
    write(client, "XGROUP CREATE stream g 0", "XREADGROUP GROUP g c COUNT 3 STREAMS stream >")
    write(client, f"XDEL stream 2-0 {length}-0", "EXPIRE list 9000")


def limited_tool(*arguments):
    with Tool(*arguments, prefix=ulimit("data", TOOL_MIB)) as running:
        return running.finish()


@scenario(only_marline=True, seconds=300)
def a_list_and_a_stream_above_the_memory_of_the_tools_are_restored_and_exported(tmp_path):
    backup = tmp_path / "backup"
    with Server(data="data") as source, source.connect() as client:
        fill_list_and_stream(client, 3_800)
        expected = content(source)
        limited_tool("backup", source.address, backup)
        limited_tool("export", source.address, tmp_path / "dump.rdb")
    with peer(REDIS_8, "--dir", tmp_path) as redis:
        check(content(redis) == expected, "the export differs")
    with Server() as target:
        limited_tool("restore", backup, "--into", target.address)
        check(content(target) == expected, "the restore differs")
        # The import compares the stream, which exists, and writes the list.
        equal(target.call("DEL", "list"), 1)
        contains(limited_tool("import", "--verify", target.address, backup), "verified: 2, different: 0")
        check(content(target) == expected, "the import differs")


@scenario(only_marline=True, seconds=300)
def long_values_of_each_type_are_copied_and_compared_in_parts(tmp_path):
    backup, length = tmp_path / "backup", 200
    with Server(data="data") as source, source.connect() as client:
        fill_list_and_stream(client, length)
        for number in range(length):
            text = element(number)
            write(client, ("APPEND", "string", text), ("SADD", "set", text), ("ZADD", "zset", number / 7, text))
            write(client, ("HSET", "hash", number, text), ("HSET", "expiring", number, text))
        write(client, "HEXPIRE expiring 9000 FIELDS 1 7", "HEXPIRE expiring 8000 FIELDS 1 100", "SET short 1")
        expected = content(source)
        tool("backup", source.address, backup)
        source.terminate()
        for environment, stored, dialect in ((REDIS_8, source.data, "redis"), (VALKEY, backup, "valkey")):
            (tmp_path / dialect).mkdir()
            tool("export", "--format", dialect, stored, tmp_path / dialect / "dump.rdb")
            with peer(environment, "--dir", tmp_path / dialect) as server:
                check(content(server) == expected, f"the file for {dialect} differs")
    with peer(REDIS_8) as redis:
        contains(tool("export", "--verify", backup, url(redis)), "verified: 8, different: 0")
        check(content(redis) == expected, "the export differs")

    with Server() as target, target.connect() as client, Tunnel(target) as tunnel:
        tunnel.lose_reply_to = b"RPUSH"
        contains(tool("import", "--verify", tunnel.address, backup), "verified: 8, different: 0")
        equal(tunnel.lose_reply_to, None)
        check(content(target) == expected, "the import differs")

        # Each key in turn differs, and is then deleted. An import that fails its check changes nothing.
        for key, change in (
            ("list", "RPUSH list more"),
            ("string", "SETRANGE string 2000000 y"),
            ("set", ("SREM", "set", element(9))),
            ("zset", ("ZADD", "zset", -1, element(9))),
            ("hash", "HSET hash 9 other"),
            ("expiring", "HPERSIST expiring FIELDS 1 100"),
            ("stream", "XACK stream g 1-0"),
        ):
            write(client, change)
            contains(tool("import", target.address, backup, code=1), f'the key "{key}" in database 0 with another')
            write(client, ("DEL", key))


@scenario(only_marline=True, seconds=300)
def a_value_whose_temporary_key_vanishes_between_its_parts_is_not_published(tmp_path):
    """A cache may evict that key."""
    for write_part in (("APPEND", "long"), ("RPUSH", "long")):
        backup = tmp_path / write_part[0]
        with Server(data="data") as source, source.connect() as client:
            write(client, *((*write_part, element(number)) for number in range(3_000)))
            tool("backup", source.address, backup)
        with Server() as target, target.connect() as client, Tool("import", target.address, backup) as running:
            while not (names := client.call("KEYS", "marline:part:*")):
                check(running.process.poll() is None, "the import has ended too early")
            equal(client.call("DEL", *names), 1)
            running.process.wait()
            contains(running.output(), "has evicted it")
            equal(client.call("DBSIZE"), 0)


def write_module_values(client, filter_capacity):
    """Each value has more than 2 MiB. The names and strings of the document need escapes."""
    write(client, f"BF.RESERVE bloom 0.02 {filter_capacity}", "CF.RESERVE cuckoo 3000000", "CF.RESERVE unused 3000000")
    write(client, "BF.RESERVE grown 0.0001 20000 EXPANSION 40", "CMS.INITBYDIM cms 300000 2", "CMS.INCRBY cms a 7")
    write(client, "TOPK.RESERVE top 3 300000 1 0.9", "TOPK.ADD top a b a", "CF.ADD cuckoo a", "EXPIRE cuckoo 9000")
    write(client, *((command, key, *range(30_000)) for command, key in (("BF.MADD", "bloom"), ("BF.MADD", "grown"))))
    write(client, *(("FT.SUGADD", "words", f"w{it}", it / 7 + 1, "PAYLOAD", element(it)) for it in range(200)))
    write(client, ("FT.SUGADD", "words", "without a payload", 1))
    members = {f"m{it}": [None, it / 7, -it, {"": True}] for it in range(20_000)}
    document = {'"\\\n]ü': [1, members, 'ü"\\\n' * 300_000, [], list(range(100_000)), None], "": {}, "last": 2.0}
    write(client, ("JSON.SET", "document", "$", json.dumps(document)), ("JSON.SET", "text", "$", f'"{"€" * 900_000}"'))


def dumps(server):
    return {key: (server.call("DUMP", key), server.call("PEXPIRETIME", key)) for key in server.call("KEYS", "*")}


@scenario(only_marline=True, seconds=300)
def long_values_of_modules_are_copied_and_compared(tmp_path):
    backup, file = tmp_path / "backup", tmp_path / "dump.rdb"
    with Server(data="data") as source, source.connect() as client:
        write_module_values(client, 3_000_000)
        expected = dumps(source)
        tool("backup", source.address, backup)
        source.terminate()
        tool("export", source.data, file)
    with Server() as target:
        tool("import", target.address, file)
        check(dumps(target) == expected, "the export differs")

    with Server() as target, target.connect() as client:
        contains(tool("import", "--verify", target.address, backup), "verified: 9, different: 0")
        check(dumps(target) == expected, "the import differs")
        contains(str(client.call("INFO", "commandstats")), "cmdstat_restore:calls=2,")
        for key, change in (
            ("bloom", "BF.ADD bloom new"),
            ("cuckoo", ("CF.LOADCHUNK", "cuckoo", 2_000_000, "x")),
            ("unused", "CF.ADD unused a"),
            ("cms", "CMS.INCRBY cms a 1"),
            ("words", "FT.SUGADD words w7 1"),
            ("document", "JSON.SET document $.last 3"),
            ("text", "SET text 1"),
        ):
            write(client, change)
            contains(tool("import", target.address, backup, code=1), f'the key "{key}" in database 0 with another')
            write(client, ("DEL", key))


@scenario(only_marline=True, seconds=300)
def a_filter_above_the_longest_request_is_imported_and_such_a_sketch_is_named(tmp_path):
    backup = tmp_path / "backup"
    with Server(data="data") as source, source.connect() as client:
        write(client, "BF.RESERVE bloom 0.02 12000000", "BF.ADD bloom a", "CMS.INITBYDIM cms 3000000 1", "SET short 1")
        expected = dumps(source)
        limited_tool("backup", source.address, backup)
    limited_tool("export", backup, tmp_path / "dump.rdb")
    with Server(options=["--client-query-buffer-limit", "4mb"]) as target:
        with Tool("import", target.address, backup, prefix=ulimit("data", TOOL_MIB)) as running:
            equal(running.process.wait(), 1)
            contains(running.output(), '"cms": it has to be sent whole, and a request of 11 MiB exceeds')
        del expected[b"cms"]
        check(dumps(target) == expected, "the import differs")
