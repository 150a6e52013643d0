"""The expiry of hash fields, as since Redis 7.4. The scenarios also run against that version:

    REDIS_SERVER=PATH MARLINE_BIN=tests/support/redis-wrapper scripts/scenarios -k field_expiry
"""

import shutil
import time

from support.cluster import Cluster
from support.harness import Skip, equal, run, scenario
from support.server import REDIS, REDIS_8, Server, eventually, marline_binary
from support.tools import GOLDEN, run_import

FAR_MS = 4_000_000_000_000
MANY = 3000


def connect(server):
    """A connection, if the server has these commands."""
    connection = server.connect()
    if "unknown command" in str(connection.call("HTTL", "h", "FIELDS", 1, "a")):
        connection.close()
        raise Skip("this version of Redis has no field expiry")
    return connection


def fill(connection):
    """A small and a large hash, in which every third field expires in the far future; returns what they contain."""
    contents = {}
    for key, count in ((b"small", 6), (b"large", MANY)):
        options = [["PXAT", FAR_MS + number] if number % 3 == 0 else [] for number in range(count)]
        commands = [["HSETEX", key, *option, "FIELDS", 1, f"f{number}", number] for number, option in enumerate(options)]
        equal(list(connection.pipeline(commands)), [1] * count)
        contents[key] = content(connection, key)
    equal(contents[b"large"][1][:4], [FAR_MS, -1, -1, FAR_MS + 3], "the times")
    return contents


def content(connection, key):
    """The values of all fields in the order of their numbers, and when they expire."""
    names = [f"f{number}" for number in range(connection.call("HLEN", key))]
    return connection.call("HMGET", key, *names), connection.call("HPEXPIRETIME", key, "FIELDS", len(names), *names)


@scenario()
def fields_expire(server):
    with connect(server) as connection:
        call = connection.call
        equal(call("HSET", "h", "a", 1, "b", 2, "c", 3), 3)
        *_, replies = connection.pipeline([["MULTI"], ["HPEXPIRE", "h", 60, "FIELDS", 2, "a", "b"], ["HSET", "h", "b", 5],
                                           ["HTTL", "h", "FIELDS", 3, "a", "b", "x"], ["EXEC"]])
        equal(replies, [[1, 1], 0, [1, -1, -2]])
        time.sleep(0.1)
        equal(call("HMGET", "h", "a", "b", "c"), [None, b"5", b"3"])
        equal(call("HEXISTS", "h", "a"), 0)
        equal(sorted(call("HKEYS", "h")), [b"b", b"c"])
        equal(call("HINCRBY", "h", "a", 7), 7)
        equal(call("HPEXPIRE", "h", 1, "FIELDS", 3, "a", "b", "c"), [1, 1, 1])
        eventually(lambda: call("EXISTS", "h") == 0, "the hash disappears with its last field")


@scenario(quick=True)
def expired_fields_are_removed_and_notified(server):
    with connect(server) as connection, server.connect() as listener:
        connection.call("CONFIG", "SET", "notify-keyspace-events", "Kh")
        listener.call("SUBSCRIBE", "__keyspace@0__:h")
        names = [f"f{number}" for number in range(MANY)]
        connection.call("HSET", "h", "last", 1, *(word for name in names for word in (name, "x" * 100)))
        full = connection.call("MEMORY", "USAGE", "h")
        connection.call("HPEXPIRE", "h", 1, "FIELDS", len(names), *names)
        eventually(lambda: connection.call("MEMORY", "USAGE", "h") < full / 5, "the fields are removed")
        equal(connection.call("HGETALL", "h"), [b"last", b"1"])
        events = [listener.read_reply()[2] for _ in range(3)]
        equal(events, [b"hset", b"hexpire", b"hexpired"], "events")


@scenario()
def a_transaction_fails_if_a_field_of_a_watched_hash_expires(server):
    with connect(server) as connection:
        def watch(life_ms):
            """Whether the watch has begun before the field expired."""
            *_, exists = connection.pipeline([["UNWATCH"], ["HSET", "h", "a", "v", "b", "v"],
                                              ["HPEXPIRE", "h", life_ms, "FIELDS", 1, "a"], ["WATCH", "h"], ["HEXISTS", "h", "a"]])
            return exists
        for life_ms, expected in ((100, None), (1_000_000, [b"v"])):
            eventually(lambda: watch(life_ms), "the field expires at once")
            time.sleep(0.15)
            connection.call("MULTI")
            connection.call("HGET", "h", "b")
            equal(connection.call("EXEC"), expected)


@scenario(only_marline=True, quick=True)
def field_expiry_survives_restarts_copies_and_serialization(_server):
    with Server(data="data") as durable:
        with connect(durable) as connection:
            contents = fill(connection)
        for save in (False, True):
            if save:
                with durable.connect() as connection:
                    connection.call("SAVE")
            durable.kill()
            durable.start()
            with durable.connect() as connection:
                for key, expected in contents.items():
                    equal(content(connection, key), expected, key)
        with durable.connect() as connection:
            for key, expected in contents.items():
                connection.call("COPY", key, "copy")
                equal(content(connection, "copy"), expected)
                connection.call("RENAME", "copy", "other")
                connection.call("RESTORE", "restored", 0, connection.call("DUMP", "other"))
                equal(content(connection, "restored"), expected)
                connection.call("DEL", "other", "restored")


@scenario(only_marline=True)
def field_expiry_survives_backups_and_the_loss_of_a_replica(server):
    with Cluster(shards=2) as cluster:
        node = cluster.nodes[0]
        with cluster.nodes[1].connect() as connection:
            expected = fill(connection)
            node.kill()
            shutil.rmtree(node.data)
            equal(connection.call("SAVE"), "OK")
        backup = server.home / "backup"
        run(marline_binary(), "backup", cluster.nodes[1].address, backup)
        run_import(server, backup)
        node.start()
        with node.connect() as replica, server.connect() as restored:
            equal(replica.call("READONLY"), "OK")
            eventually(lambda: node.key_count() == len(expected), "the replica does not catch up", 30)
            for connection in (replica, restored):
                equal({key: content(connection, key) for key in expected}, expected)
        cluster.wait_until_equal()


@scenario(only_marline=True, quick=True)
def expiring_fields_move_between_marline_and_redis(server):
    """By DUMP and RESTORE."""
    with Server(REDIS, environment=REDIS_8) as other, connect(other) as redis, server.connect() as marline:
        expected = fill(marline)
        for key in expected:
            for source, target in ((marline, redis), (redis, marline)):
                equal(target.call("RESTORE", key, 0, source.call("DUMP", key), "REPLACE"), "OK")
                equal(content(target, key), expected[key])


@scenario(only_marline=True, quick=True)
def import_reads_dumps_of_redis_8(server):
    """The recorded dump has values of all types, hashes with fields that expire, an array and a vector set."""
    summary = run_import(server, GOLDEN / "redis-8.rdb", fails=True)
    equal(summary, "skipped 1: array\nskipped 1: module vectorset\n"
          "imported: 10, expired: 0, existing: 0, failed: 0, skipped: 2\n")
    with server.connect() as connection:
        for key, count in ((b"small", 6), (b"large", 200)):
            times = [FAR_MS + number if number % 3 == 0 else -1 for number in range(count)]
            equal(content(connection, key), ([b"%d" % number for number in range(count)], times))
        equal(connection.call("XPENDING", "stream", "group")[0], 3, "pending entries")
        equal(connection.call("XLEN", "messages"), 2, "entries with ids of messages")
