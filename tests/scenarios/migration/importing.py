"""`marline import`: RDB files written by redis-server, redis-cli and Valkey."""

import random
import time

from support.harness import check, contains, equal, run, scenario, shell
from support.server import REDIS, Server, eventually
from support.tools import GOLDEN, run_import

SUMMARY = "imported: {}, expired: {}, existing: {}, failed: 0, skipped: {}\n"


def fill_strings(redis, now_ms):
    """Sets strings in every encoding of RDB, a third of them with an expiry; returns {key: value}."""
    rng = random.Random(1)
    strings = {b"empty": b"", b"": b"no name", b"text": b"hello", b"binary \0\r\n\xff": bytes(range(256)),
               b"packed": b"abcdefgh" * 20_000, b"zeros": bytes(1_000_000), b"noise": rng.randbytes(70_000),
               b"12345": b"a number as a name", b"k" * 100: b"x" * 100}
    for bits in (7, 8, 15, 16, 31, 32, 63):
        for number in (2**bits - 1, 2**bits, -2**bits, -2**bits - 1):
            strings[b"int%d" % number] = b"%d" % number
    for number in range(5000):
        strings[b"key:%d" % number] = b"value %d " % number * (number % 12)
    for name, value in strings.items():
        equal(redis.call("SET", name, value), "OK")
    for at, name in enumerate(strings):
        if at % 3 == 0:
            equal(redis.call("PEXPIREAT", name, now_ms + 3_600_000 + at * 1001), 1)
    equal(redis.call("PFADD", "visitors", *range(1000)), 1)
    strings[b"visitors"] = redis.call("GET", "visitors")
    return strings


def check_strings(server, redis, strings):
    with server.connect() as marline:
        equal(marline.call("DBSIZE"), len(strings), "keys")
        for name, value in strings.items():
            equal(marline.call("GET", name), value, f"value of {name!r}")
            equal(marline.call("PEXPIRETIME", name), redis.call("PEXPIRETIME", name), f"expiry of {name!r}")


@scenario(only_marline=True, quick=True)
def import_restores_strings_and_functions(server):
    """RDB files with and without compression and with the metadata of LRU and LFU eviction."""
    with Server(REDIS) as source, source.connect() as redis:
        strings = fill_strings(redis, int(time.time() * 1000))
        redis.call("FUNCTION", "LOAD", "#!lua name=mine\nredis.register_function('f', function() return 1 end)")
        equal([redis.call("SELECT", 3), redis.call("SET", "text", "of another database"), redis.call("SELECT", 0)][1], "OK")
        for settings in ({}, {"rdbcompression": "no", "maxmemory-policy": "allkeys-lfu"},
                         {"rdbcompression": "yes", "maxmemory-policy": "allkeys-lru"}):
            for name, value in settings.items():
                equal(redis.call("CONFIG", "SET", name, value), "OK")
            equal(redis.call("SAVE"), "OK")
            equal(server.call("FLUSHALL"), "OK")
            summary = run_import(server, source.home / "dump.rdb")
            equal(summary, SUMMARY.format(len(strings) + 2, 0, 0, 0), "summary")
            equal(server.call("FCALL", "f", 0), 1)
            check_strings(server, redis, strings)


@scenario(only_marline=True)
def import_skips_expired_keys_and_keeps_or_overwrites_existing_ones(server):
    with Server(REDIS) as source, source.connect() as redis, server.connect() as marline:
        for name in ("a", "b"):
            equal(redis.call("SET", name, "of the dump"), "OK")
        equal(redis.call("SET", "short", "x", "PX", 5000), "OK")
        equal(redis.call("SAVE"), "OK")
        eventually(lambda: redis.call("EXISTS", "short") == 0, "the key does not expire")
        dump = source.home / "dump.rdb"
        equal(marline.call("SET", "a", "own"), "OK")
        equal(run_import(server, dump, "--no-overwrite"), SUMMARY.format(1, 1, 1, 0))
        equal(marline.call("MGET", "a", "b", "short"), [b"own", b"of the dump", None])
        equal(run_import(server, dump, "--overwrite"), SUMMARY.format(2, 1, 0, 0))
        equal(marline.call("MGET", "a", "b", "short"), [b"of the dump", b"of the dump", None])


@scenario(only_marline=True)
def import_reads_the_output_of_redis_cli(server):
    """`redis-cli --rdb -` appends the mark that ends a dump for a replica, unlike `redis-cli --rdb FILE`."""
    with Server(REDIS) as source, source.connect() as redis:
        strings = fill_strings(redis, int(time.time() * 1000))
        dump = server.home / "replica.rdb"
        shell(f"redis-cli -p {source.port} --rdb - > {dump}")
        contains(run_import(server, dump), f"imported: {len(strings)}, ")
        check_strings(server, redis, strings)
        run("redis-cli", "-p", source.port, "--rdb", dump)
        contains(run_import(server, dump), f"imported: {len(strings)}, ")


@scenario(only_marline=True, quick=True)
def import_reads_dumps_of_valkey(server):
    """The recorded dump of Valkey 9 has two strings, one of them with an expiry, values of other types, and a hash with an expiring field."""
    equal(run_import(server, GOLDEN / "valkey-9.rdb"), SUMMARY.format(8, 0, 0, 0))
    with server.connect() as marline:
        equal(marline.call("MGET", "a", "b"), [b"1", b"2"])
        equal(marline.call("PEXPIRETIME", "b"), 4_000_000_000_000)


@scenario(only_marline=True, quick=True)
def import_of_a_damaged_file_sets_no_key(server):
    """Truncated, changed, or followed by other bytes."""
    with Server(REDIS) as source, source.connect() as redis, server.connect() as marline:
        for number in range(2000):
            redis.call("SET", f"key:{number}", f"value {number}")
        equal(redis.call("SAVE"), "OK")
        dump = source.home / "dump.rdb"
        intact = dump.read_bytes()
        changed = bytearray(intact)
        changed[len(intact) // 2] ^= 1
        damaged = server.home / "damaged.rdb"
        for content in (intact[:-100], changed, intact + b"*1"):
            damaged.write_bytes(content)
            equal(run_import(server, damaged, fails=True), "", "output")
            equal(marline.call("DBSIZE"), 0, "keys")
        contains(run_import(server, dump), "imported: 2000,")
        check(marline.call("GET", "key:1999") == b"value 1999", "the intact file was not imported")
