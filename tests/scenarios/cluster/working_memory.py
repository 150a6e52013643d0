"""What a command takes while it runs, and what loading takes, stays within a real limit on the memory."""

import itertools
import pathlib
import time

from support.caps import container, ulimit
from support.copying import peer
from support.deployment import OOM, expect, info, pipeline, script, transaction
from support.harness import check, equal, scenario
from support.resp import ErrorReply
from support.server import REDIS_8, Server, eventually

OPTIONS = ["--sync", "never"]
VALUE = bytes(range(250)) * 16


def batch(command, words, number):
    """A command with the words of a thousand elements."""
    elements = map(words, range(1000 * number, 1000 * number + 1000))
    return (*command.split(), *itertools.chain.from_iterable(elements))


def fill(client, write, count=10):
    """Writes until a write is refused. Returns the number of writes that were sent before its pipeline."""
    for first in itertools.count(0, count):
        errors = [it for it in pipeline(client, *map(write, range(first, first + count))) if isinstance(it, ErrorReply)]
        if errors:
            equal(errors, [OOM] * len(errors))
            return first
    raise AssertionError


def fill_with_strings(client):
    return fill(client, lambda number: ("SET", number, VALUE), 100)


def refuse_on_a_full_node(writes, commands, then):
    with (
        container(128) as prefix,
        Server(prefix=prefix, data="data", options=OPTIONS) as node,
        node.connect() as client,
    ):
        for write in writes:
            check(not isinstance(client.call(*write), ErrorReply), "the key does not fit")
        fill_with_strings(client)
        for command in map(str.split, commands):
            expect(client, (command, OOM))
            equal(transaction(client, ("DEL", 0), command), OOM)
            expect(client, (script("redis.call('DEL', '0') return redis.pcall(unpack(ARGV))", *command), OOM))
        expect(client, ("EXISTS 0", 1))
        then(client)


@scenario(only_marline=True, seconds=200)
def a_full_node_refuses_commands_on_a_set_that_need_too_much_memory():
    def then(client):
        cursor, members = client.call("SSCAN", "a", 0, "COUNT", 10_000_000)
        check(cursor != b"0" and len(members) >= 1000, f"the scan returns {len(members)} members")
        expect(client, ("SINTERCARD 1 a LIMIT 5", 5), ("SCARD a", 900_000))
        equal(len(client.call("SPOP", "a", 1000)), 1000)

    writes = (batch("SADD a", lambda it: [b"%020d" % it], number) for number in range(900))
    commands = ["SUNION a a", "SDIFF a b", "SINTER a a", "SORT_RO a ALPHA LIMIT 0 1", "DUMP a", "SPOP a 800000"]
    refuse_on_a_full_node(writes, commands, then)


@scenario(only_marline=True, seconds=200)
def a_full_node_removes_a_sorted_set_in_parts_or_whole():
    def then(client):
        expect(client, ("ZREMRANGEBYRANK a 0 999", 1000), ("ZREMRANGEBYSCORE a -inf inf", 399_000))

    writes = (batch("ZADD a", lambda it: [it, b"%020d" % it], number) for number in range(400))
    commands = ["ZUNION 2 a a", "ZPOPMIN a 390000", "ZMPOP 1 a MAX COUNT 390000", "ZREMRANGEBYSCORE a 1 inf"]
    refuse_on_a_full_node(writes, commands, then)


@scenario(only_marline=True, seconds=200)
def a_full_node_refuses_to_list_its_keys_and_to_compare_long_strings():
    writes = [batch("MSET", lambda it: [b"%0100d" % it, 1], number) for number in range(400)]
    writes += [("SET", "a", VALUE), ("SET", "b", VALUE)]
    refuse_on_a_full_node(writes, ["KEYS *", "LCS a b"], lambda client: expect(client, ("KEYS a", [b"a"])))


@scenario(only_marline=True, seconds=200)
def a_full_node_deletes_its_keys_in_parts():
    with (
        container(128) as prefix,
        Server(prefix=prefix, data="data", options=OPTIONS) as node,
        node.connect() as client,
    ):
        keys = range(fill_with_strings(client))
        expect(client, (("DEL", *keys), OOM))
        equal(transaction(client, *[("DEL", key) for key in keys]), OOM)
        equal(sum(client.call("DEL", *keys[at : at + 64]) for at in keys[::64]), len(keys))


@scenario(only_marline=True, seconds=200)
def a_result_that_does_not_fit_is_not_stored():
    with (
        container(128) as prefix,
        Server(prefix=prefix, data="data", options=OPTIONS) as node,
        node.connect() as client,
    ):
        for number in range(700):
            client.call(*batch("ZADD a", lambda it: [it, b"%020d" % it], number))
        commands = ["SORT a ALPHA STORE b", "ZRANGESTORE b a 0 -1", "ZUNIONSTORE b 2 a a"]
        expect(client, *[(command, OOM) for command in commands], ("EXISTS b", 0), ("ZRANGESTORE b a 0 9999", 10_000))


@scenario(only_marline=True, quick=True)
def a_transaction_that_lacks_memory_is_undone_in_every_format():
    with container(128) as prefix, Server(prefix=prefix) as node:
        for name in ("2", "3", "LINE", "JSON"):
            with node.connect() as client:
                client.send(f"HELLO {name}\nMULTI\nSET x 1\nSETRANGE a 400000000 a\nSET y 1\nEXEC\nQUIT\n".encode())
                check(b"OOM" in client.read_to_end(), f"no error in format {name}")
            equal(node.call("EXISTS", "x", "y"), 0)
        with node.connect() as client:
            text = "OOM the node would exceed the memory of its process: nothing was changed"
            equal(transaction(client, ("SET", "x", 1), ("EXPIRE", "x", 1, text))[0], "OK")


@scenario(only_marline=True, seconds=200)
def a_full_node_removes_long_elements_and_can_undo_that():
    with (
        container(128) as prefix,
        Server(prefix=prefix, data="data", options=OPTIONS) as node,
        node.connect() as client,
    ):
        values = [b"%04d" % number * 50_000 for number in range(150)]
        for number, value in enumerate(values):
            expect(client, (("HSET", "hash", number, value), 1), (("RPUSH", "list", value), number + 1))
        fill_with_strings(client)
        removals = [("HDEL", "hash", *range(140)), ("LTRIM", "list", 140, -1)]
        equal(transaction(client, *removals, ("LCS", 0, 1)), OOM)
        for number, value in enumerate(values):
            check(client.call("HGET", "hash", number) == client.call("LINDEX", "list", number) == value, "not undone")
        equal([*pipeline(client, *removals), client.call("LLEN", "list")], [140, "OK", 10])


@scenario(only_marline=True, seconds=300)
def a_full_node_starts_again_within_the_same_limit():
    for command, words in [("MSET", lambda it: [it, 1]), ("SADD a", lambda it: [it]), ("HSET a", lambda it: [it, 1])]:
        with container(128) as prefix, Server(prefix=prefix, data="data", options=OPTIONS) as node:
            with node.connect() as client:
                fill(client, lambda number, it=(command, words): batch(*it, number))
                expect(client, ("SAVE", "OK"))
                count = client.call("DBSIZE")
            node.kill()
            node.start()
            equal(node.call("DBSIZE"), count)


@scenario(only_marline=True, seconds=200)
def restore_refuses_short_payloads_whose_values_exceed_the_memory():
    with peer(REDIS_8) as redis, redis.connect() as source:
        expect(source, ("SETRANGE string 300000000 x", 300_000_001), ("SETRANGE fitting 5000000 x", 5_000_001))
        for _ in range(3):
            source.call("EVAL", "for i = 1, 1000 do redis.call('RPUSH', 'list', string.rep('x', 100000)) end", 0)
        source.call("EVAL", "for i = 1, 3000000 do redis.call('RPUSH', 'numbers', 1, 1, 1, 1) end", 0)
        expect(source, ("CONFIG SET stream-node-max-bytes 0 stream-node-max-entries 0", "OK"))
        source.call("EVAL", "for i = 1, 3000 do redis.call('XADD', 'stream', '*', string.rep('f', 100000), 1) end", 0)
        payloads = {key: source.call("DUMP", key) for key in ("string", "list", "numbers", "stream")}
        fitting = source.call("DUMP", "fitting")
    with Server() as other:
        equal(other.call("JSON.SET", "document", "$", f"[{'1,' * 2_400_000}null]"), "OK")
        payloads["document"] = other.call("DUMP", "document")
    with Server(prefix=ulimit("data", 224), data="data", options=OPTIONS) as node, node.connect() as client:
        for key, payload in payloads.items():
            check(len(payload) < 5_000_000, f"the payload of {key} has {len(payload)} bytes")
            expect(client, (("RESTORE", key, 0, payload), OOM))
        expect(client, (("RESTORE", "fitting", 0, fitting), "OK"), ("DBSIZE", 1))


def mappings_of(node):
    return pathlib.Path(f"/proc/{node.process.pid}/maps").read_bytes().count(b"\n")


@scenario(only_marline=True, seconds=300)
def deleting_every_second_value_under_ulimit_leaves_mappings_for_threads():
    count, value = 170_000, b"x" * 4_000
    limit = int(pathlib.Path("/proc/sys/vm/max_map_count").read_text())

    def apply(client, command, numbers):
        for first in range(0, len(numbers), 1000):
            replies = pipeline(client, *map(command, numbers[first : first + 1000]))
            equal([it for it in replies if isinstance(it, ErrorReply)], [])

    with Server(prefix=ulimit("data", 1024), options=["--activedefrag", "no"]) as node, node.connect() as client:
        apply(client, lambda it: ("SET", it, value), range(count))
        apply(client, lambda it: ("DEL", it), range(0, count, 2))
        expect(client, ("MEMORY PURGE", "OK"))
        # The allocator returns free pages within ten seconds.
        time.sleep(12)
        check(mappings_of(node) < limit * 7 // 8, f"the node has {mappings_of(node)} of {limit} mappings")
        apply(client, lambda it: ("SET", it, value), range(0, count, 2))
        apply(client, lambda it: ("DEL", it), [*range(0, count, 2), *range(1, count, 2)])
        eventually(lambda: int(info(node)["used_memory_rss"]) < 200 << 20, "the memory is not returned", 40)
