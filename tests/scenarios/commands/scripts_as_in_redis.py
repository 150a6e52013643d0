"""What scripts and caches rely on besides replies: tracked keys, the cache of scripts, numbers, hits and misses."""

import hashlib

from support.deployment import Error, expect, has_reply, info, pipeline, script, transaction
from support.harness import equal, scenario
from support.resp import Push
from support.server import eventually


def messages(cache):
    """The keys that are invalidated before the leader answers a read; None: all."""
    cache.send(b"TYPE absent\r\n")
    keys = []
    while isinstance(reply := cache.read_reply(), Push):
        keys += reply[1] or [None]
    return keys


@scenario(quick=True)
def a_cache_gets_the_keys_that_a_script_has_read(deployment):
    writer, read = deployment.connect(), "return redis.call('GET', ARGV[1])"
    writer.call("FUNCTION", "LOAD", "#!lua name=l\nredis.register_function('f', function(_, ARGV) " + read + " end)")
    for node in {deployment.front, deployment.leader}:
        cache = deployment.connect(node)
        cache.call("HELLO", 3)
        cache.call("CLIENT", "TRACKING", "ON", "OPTIN")
        # In a cluster, the cache is emptied when the other nodes learn of it.
        while has_reply(cache, 0.5):
            cache.read_reply()
        for commands in (
            [("EVAL", read, 1, "declared", "k")],
            [("EVAL_RO", read, 1, "declared", "k")],
            [("FCALL", "f", 1, "declared", "k")],
            ["MULTI", ("EVAL", read, 1, "declared", "k"), "EXEC"],
        ):
            for choice, expected in ([], []), (["CLIENT CACHING YES"], [b"k"]):
                pipeline(cache, *choice, *commands)
                expect(writer, ("MSET declared 1 k 1", "OK"))
                equal([key for key in messages(cache) if key], expected, commands)


@scenario(only_marline=True, quick=True)
def the_least_recently_used_script_is_forgotten(deployment):
    client, text = deployment.connect(), "return 'used'"
    call = ("EVALSHA", hashlib.sha1(text.encode()).hexdigest(), 0)
    expect(client, (script(text), b"used"), (script("return 'unused'"), b"unused"))
    for first in range(0, 900, 300):
        pipeline(client, *(script(f"return {number}") for number in range(first, first + 300)))
        expect(client, (call, b"used"))
    expect(client, (("EVALSHA", hashlib.sha1(b"return 'unused'").hexdigest(), 0), Error("NOSCRIPT")))
    equal(transaction(client, call, *(script(f"return -{number}") for number in range(600)))[0], b"used")


@scenario(quick=True)
def numbers_of_scripts_are_converted_as_in_c(server):
    for expression, reply in (
        ("bit.tobit(2^53+2)", 1),
        ("bit.tohex(1e19)", b"60913d00"),
        ("2^63", -(2**63)),
        ("redis.call('ECHO', 2^62+1024)", b"4611686018427389000"),
        ("struct.pack('>L', 2^64)", bytes(8)),
    ):
        expect(server, (script(f"return {expression}"), reply))


@scenario(only_marline=True, quick=True)
def commands_on_several_keys_count_and_report_their_misses(deployment):
    client, subscriber = deployment.connect(), deployment.connect()
    expect(client, ("CONFIG SET notify-keyspace-events Em", "OK"))
    subscriber.call("SUBSCRIBE", "__keyevent@0__:keymiss")
    eventually(lambda: client.call("GET", "first") or has_reply(subscriber, 0.01), "there is no event")
    before = int(info(deployment.leader)["keyspace_misses"])
    pipeline(client, "SUNION a", "ZINTER 1 b", "SORT_RO c", "XREAD STREAMS d 0", "COPY e to", "BITOP OR to f", "GET g")
    missed = iter(lambda: subscriber.read_reply()[2], b"g")
    equal([key for key in missed if key != b"first"], [b"a", b"b", b"c", b"d", b"d", b"e", b"f"])
    equal(int(info(deployment.leader)["keyspace_misses"]) - before, 8)
