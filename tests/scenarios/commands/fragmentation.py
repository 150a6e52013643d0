"""A node at the hard limit of its memory: a cache goes on, and the memory of deleted values is used again."""

import contextlib
import json
import random

from support import caps
from support.cluster import Cluster
from support.deployment import OOM, Error, expect, info, pipeline, script, transaction
from support.harness import check, contains, equal, scenario
from support.resp import encode
from support.server import Server, wait_while

MEBIBYTE = 1 << 20
SHAPES = {
    "strings": lambda key, value: ("SET", key, value),
    "hashes": lambda key, value: ("HSET", key, "name", "job", "data", value, "attempts", 0),
    "lists": lambda key, value: ("RPUSH", key, value[: len(value) // 2], value[len(value) // 2 :]),
}


def value_of(number, length):
    return (b"%d," % number * length)[:length]


def errors_of(client, commands):
    commands, errors = list(commands), []
    for start in range(0, len(commands), 200):
        errors += [it for it in pipeline(client, *commands[start : start + 200]) if it == Error("")]
    return errors


def write(client, shape, name, megabytes, length):
    """Writes keys with so many megabytes of values. Returns their number, and fails at an error."""
    count = int(megabytes * 1e6) // length
    for start in range(0, count, 2000):
        numbers = range(start, min(count, start + 2000))
        errors = errors_of(client, (SHAPES[shape](f"{name}:{it}", value_of(it, length)) for it in numbers))
        equal(errors[:1], [], f"errors at {start} of {count} values of {length} bytes")
    return count


def delete_nine_tenths(client, name, count):
    kept = set(random.Random(1).sample(range(count), count // 10))
    equal(errors_of(client, (("DEL", f"{name}:{it}") for it in range(count) if it not in kept)), [])
    return sorted(kept)


def field(node, name):
    return int(info(node, "memory")[name])


def wait_for_memory(node, most, shape):
    def problem():
        return (
            f"{shape}: {node.memory() >> 20} MiB are resident, not {int(most) >> 20}" if node.memory() > most else None
        )

    wait_while(problem, 60, 0.5)


def drift(client, shape, megabytes):
    """Fills a cache, and then writes longer and longer values while a fifth of the first ones is read."""
    count = write(client, shape, "first", megabytes, 1_200)
    for length in (2_400, 4_000, 6_000):
        equal(errors_of(client, (("TOUCH", f"first:{it}") for it in range(0, count, 5))), [])
        write(client, shape, length, megabytes * 0.7, length)


@scenario(only_marline=True, seconds=400)
def a_cache_of_the_size_in_the_manual_takes_values_of_drifting_lengths():
    options = ["--maxmemory", "128mb", "--maxmemory-policy", "allkeys-lru"]
    for shape in SHAPES:
        with Server(options=options, prefix=caps.ulimit("data", 256)) as node, node.connect() as client:
            most = node.memory() + 1.2 * 128 * MEBIBYTE
            drift(client, shape, 130)
            check(field(node, "used_memory_dataset") > 90 * MEBIBYTE, f"too many {shape} were evicted")
            wait_for_memory(node, most, shape)


@scenario(only_marline=True, seconds=400)
def the_hard_limit_evicts_keys_on_every_replica_if_maxmemory_is_too_high():
    options = ["--maxmemory", "1gb", "--maxmemory-policy", "allkeys-lru"]
    with Cluster(options, places=[("127.0.0.1", caps.ulimit("data", 256))] * 3) as cluster:
        node = cluster.nodes[0]
        with node.connect() as client:
            drift(client, "strings", 200)
            long = b"x" * MEBIBYTE
            for number in range(30):
                equal(transaction(client, ("SET", f"a{number}", long), ("SET", f"b{number}", long)), ["OK"] * 2)
                expect(client, (script(f"return redis.call('SET', 'c{number}', ARGV[1])", long), "OK"))
        for it in cluster.nodes:
            check(90 * MEBIBYTE < field(it, "used_memory_dataset") < 192 * MEBIBYTE, "the size of the cache")


@scenario(only_marline=True, seconds=400)
def a_cache_at_its_hard_limit_evicts_for_a_long_write_unless_that_cannot_fit():
    options = ["--maxmemory", "1gb", "--maxmemory-policy", "allkeys-lru", "--client-query-buffer-limit", "200mb"]
    for count in (1, 3):
        with Cluster(options, places=[("127.0.0.1", caps.ulimit("data", 768))] * count, shards=1) as cluster:
            node, long = cluster.nodes[-1], b"x" * (20 * MEBIBYTE)
            with node.connect() as client:
                write(client, "strings", "first", 700, 10_000)
                equal(client.call("SET", "long", long), "OK")
                write(client, "strings", "second", 200, 10_000)
                equal(transaction(client, ("SET", "other", long), ("STRLEN", "other")), ["OK", len(long)])
                write(client, "strings", "third", 200, 10_000)
                keys = client.call("DBSIZE")
                with contextlib.suppress(ConnectionError):
                    equal(client.call("SET", "longer", long * 6), Error("OOM"))
                equal(node.call("EXISTS", "longer"), 0)
                check(node.call("DBSIZE") > keys * 0.7, "keys were evicted in vain")


@scenario(only_marline=True, seconds=300)
def a_full_cache_makes_room_for_the_further_copies_of_a_script_and_a_transaction():
    options = ["--maxmemory", "1gb", "--maxmemory-policy", "allkeys-lru"]
    with Server(options=options, prefix=caps.ulimit("data", 384)) as node, node.connect() as client:
        write(client, "strings", "first", 330, 10_000)
        equal(client.call("EVAL", "return redis.call('SET', KEYS[1], ARGV[1])", 1, "long", bytes(12 * MEBIBYTE)), "OK")
        write(client, "strings", "second", 150, 10_000)
        equal(transaction(client, *(("SET", f"part:{it}", bytes(3 * MEBIBYTE)) for it in range(4))), ["OK"] * 4)


def large_writes():
    """Short requests that need more memory than a full cache has left, with their replies."""
    end, document = 60 * MEBIBYTE, json.dumps([{"number": it, "text": "x" * 80} for it in range(25_000)])
    counted = ["INCR {a}count", ("SETRANGE", "{a}part", end, "x")]
    setting = "return {redis.call('INCR', KEYS[1]), redis.call('SETBIT', KEYS[2], ARGV[1], 1)}"
    return [
        ([("SETRANGE", "string", end, "x")], end + 1),
        ([("JSON.SET", "document", "$", document)], "OK"),
        ([("HSET", "text", "words", " ".join(f"w{it * 7919:x}" for it in range(300_000)))], 1),
        (["BF.RESERVE filter 0.001 35000000"], "OK"),
        (["MULTI", *counted, "EXEC"], [1, end + 1]),
        ([("EVAL", setting, 2, "{a}runs", "{a}bits", 8 * end)], [1, 0]),
    ]


@scenario(only_marline=True, seconds=600)
def a_full_cache_evicts_for_the_memory_that_a_short_write_needs():
    options = ["--maxmemory", "1gb", "--maxmemory-policy", "allkeys-lru"]
    for count, shards in ((1, 1), (3, 1), (3, 4)):
        places = [("127.0.0.1", caps.ulimit("data", 512))] * count
        with Cluster(options, places=places, shards=shards) as cluster, cluster.nodes[-1].connect(60) as client:
            expect(client, ("FT.CREATE texts PREFIX 1 text SCHEMA words TEXT", "OK"))
            write(client, "strings", "first", 300, 5_000)
            for number, (commands, reply) in enumerate(large_writes()):
                write(client, "strings", number, 150, 5_000)
                *_, last, pong = pipeline(client, *commands, "PING")
                equal([last, pong], [reply, "PONG"], f"write {number} on {count} nodes with {shards} shards")
                client.call("DEL", "string", "document", "text", "filter", "{a}part", "{a}bits")
            for node in cluster.nodes:
                equal(info(node, "errorstats").get("errorstat_OOM"), None)
            write(client, "strings", "last", 150, 5_000)
            keys = client.call("DBSIZE")
            expect(client, (("SETRANGE", "string", 400 * MEBIBYTE, "x"), OOM))
            check(client.call("DBSIZE") > keys * 0.9, "keys were evicted in vain")
            equal(info(cluster.nodes[-1], "errorstats")["errorstat_OOM"], "count=1")


@scenario(only_marline=True, seconds=300)
def a_transaction_that_has_changed_the_node_does_not_run_again_after_a_lack_of_memory():
    options = ["--maxmemory", "1gb", "--maxmemory-policy", "allkeys-lru"]
    with Server(options=options, prefix=caps.ulimit("data", 512)) as node, node.connect() as client:
        write(client, "strings", "first", 450, 10_000)
        counting = ("EVALSHA", client.call("SCRIPT", "LOAD", "return redis.call('INCR', 'n')"), 0)
        equal(transaction(client, counting, "SCRIPT FLUSH", ("SETRANGE", "long", 60 * MEBIBYTE, "x")), OOM)
        expect(client, ("EXISTS n long", 0))


@scenario(only_marline=True, seconds=300)
def large_writes_leave_half_of_the_keys_with_an_expiry():
    options = ["--maxmemory", "256mb", "--maxmemory-policy", "volatile-lru"]
    with Server(options=options, prefix=caps.ulimit("data", 384)) as node, node.connect() as client:
        write(client, "strings", "lasting", 160, 10_000)
        equal(errors_of(client, (("SET", f"short:{it}", bytes(10_000), "EX", 1000) for it in range(12_000))), [])
        expiring, accepted = client.call("DBSIZE") - 16_000, 0
        for kilobytes in range(1000, 6000, 250):
            accepted += client.call("JSON.SET", "long", "$", json.dumps("x" * 1000 * kilobytes)) == "OK"
        left = client.call("DBSIZE") - 16_000
        check(accepted > 2 and 0.4 * expiring < left < 0.9 * expiring, f"{accepted} writes left {left} of {expiring}")


@scenario(only_marline=True, seconds=300)
def the_copies_of_a_backup_cause_no_evictions():
    options = ["--maxmemory", "128mb", "--maxmemory-policy", "allkeys-lru", "--shards", 16]
    with Server(options=options, data="data") as node, node.connect() as client, node.connect() as other:
        write(client, "strings", "first", 150, 10_000)
        keys = client.call("DBSIZE")
        other.send(encode(["BACKUP", "all"]))
        for number in range(3):
            write(client, "strings", f"later{number}", 10, 10_000)
            check(client.call("DBSIZE") > 0.8 * keys, f"of {keys} keys, {client.call('DBSIZE')} are left")
        check(other.read_reply() != Error(""), "the backup has failed")


@scenario(only_marline=True, seconds=300)
def a_cache_evicts_no_keys_for_clients_that_do_not_read():
    options = ["--maxmemory", "1gb", "--maxmemory-policy", "allkeys-lru"]
    with Server(options=options, prefix=caps.ulimit("data", 384)) as node, contextlib.ExitStack() as stack:
        client = stack.enter_context(node.connect())
        write(client, "strings", "first", 330, 10_000)
        keys, subscriber = client.call("DBSIZE"), stack.enter_context(node.connect())
        subscriber.call("SUBSCRIBE", "news")
        for _ in range(400):
            equal(client.call("PUBLISH", "news", bytes(60_000)) in (0, 1), True)
        expect(client, ("BLPOP none 2", None), ("SET later 1", "OK"))
        check(client.call("DBSIZE") > keys - 500, f"of {keys} keys, {client.call('DBSIZE')} are left")


@scenario(only_marline=True, seconds=300)
def a_long_request_evicts_no_key_for_a_reader_or_if_too_few_keys_expire():
    for policy, user in (("volatile-lru", "default"), ("allkeys-lru", "reader")):
        options = ["--maxmemory", "1gb", "--maxmemory-policy", policy]
        with Server(options=options, prefix=caps.ulimit("data", 384)) as node, node.connect() as client:
            expect(client, ("ACL SETUSER reader on nopass ~* +@read", "OK"))
            write(client, "strings", "lasting", 230, 10_000)
            pipeline(client, *(("SET", f"short:{it}", "x" * 1000, "EX", 1000) for it in range(100)))
            keys = client.call("DBSIZE")
            client.call("AUTH", user, "any")
            with contextlib.suppress(ConnectionError):
                check(client.call("SET", "long", b"x" * (40 * MEBIBYTE)) != "OK", "the value has fitted")
            equal(node.call("DBSIZE"), keys, f"the keys with {policy}")


@scenario(only_marline=True, seconds=300)
def the_hard_limit_evicts_no_key_without_maxmemory_or_without_an_expiry():
    for options in (["allkeys-lru"], ["volatile-lru", "--maxmemory", "1gb"]):
        limited = Server(options=["--maxmemory-policy", *options], prefix=caps.ulimit("data", 256))
        with limited as node, node.connect() as client:
            errors = errors_of(client, (("SET", f"k{it}", b"x" * 10_000) for it in range(25_000)))
            equal(errors[:1], [Error("OOM the node would exceed")])
            equal(client.call("DBSIZE"), 25_000 - len(errors))
            check(field(node, "marline_memory_left") < 4 * MEBIBYTE, "writes were refused early")


@scenario(only_marline=True, seconds=400)
def the_memory_of_deleted_values_takes_longer_ones():
    """Near the hard limit, values are moved even without `activedefrag`."""
    for shape in SHAPES:
        limited = Server(options=["--activedefrag", "no"], prefix=caps.ulimit("data", 256))
        with limited as node, node.connect() as client:
            for length in (1_200, 2_400, 4_800):
                delete_nine_tenths(client, length, write(client, shape, length, 100, length))


@scenario(only_marline=True, seconds=300)
def deleted_values_return_their_memory_unless_activedefrag_is_off():
    with Server(options=["--activedefrag", "no"]) as node, node.connect() as client:
        empty = node.memory()
        kept = delete_nine_tenths(client, "s", write(client, "strings", "s", 100, 1_200))
        delete_nine_tenths(client, "h", write(client, "hashes", "h", 100, 1_000))
        expect(client, ("MEMORY PURGE", "OK"))
        data = field(node, "used_memory_dataset")
        check(node.memory() - empty > 3 * data and field(node, "active_defrag_hits") == 0, "values were moved")
        expect(client, ("CONFIG SET activedefrag yes", "OK"))
        wait_for_memory(node, empty + 1.5 * data, "strings and hashes")
        equal(field(node, "used_memory_dataset"), data)
        equal(pipeline(client, *(f"GET s:{it}" for it in kept)), [value_of(it, 1_200) for it in kept])


@scenario(only_marline=True, seconds=300)
def a_cache_of_hashes_keeps_its_maxmemory():
    options = ["--maxmemory", "48mb", "--maxmemory-policy", "allkeys-lru"]
    for length in (70, 200, 1_000):
        with Server(options=options) as node, node.connect() as client:
            write(client, "hashes", "h", 60 * length / (length + 200), length)
            equal(client.call("DBSIZE") < 60e6 // (length + 200), True, "keys were evicted")
            used = field(node, "used_memory")
            check(used < 1.03 * 48 * MEBIBYTE, f"values of {length} bytes take {used / MEBIBYTE:.1f} MiB")


@scenario(only_marline=True, seconds=200)
def a_client_that_does_not_read_gives_way_to_writes_and_only_to_them():
    with Server(prefix=caps.ulimit("data", 256)) as node, node.connect() as client, node.connect() as subscriber:
        subscriber.call("SUBSCRIBE", "news")
        count = 0
        while client.call("SET", count, bytes(50_000)) == "OK":
            count += 1
        equal(errors_of(client, (("DEL", it) for it in range(count - 100, count))), [])
        equal({client.call("PUBLISH", "news", bytes(30_000)) for _ in range(700)}, {1})
        expect(client, ("BLPOP none 2", None), ("PUBLISH news last", 1))
        expect(client, ("SET later 1", "OK"), ("PUBLISH news none", 0))
        contains(node.process_log(), "it does not read, and writes wait")
