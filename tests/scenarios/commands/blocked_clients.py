"""Blocked clients are served directly after the command, transaction or script that made their key ready."""

import concurrent.futures
import contextlib
import time

from support.deployment import Error, expect, has_reply, pipeline, script
from support.harness import check_time, equal, scenario
from support.resp import encode
from support.server import eventually

WAITERS = 1000


def entries(*ids):
    """The reply of XREAD or XREADGROUP with these entries of the stream `s`."""
    return [[b"s", [[id.encode(), [b"f", b"v"]] for id in ids]]]


@scenario(quick=True)
def blocked_client_is_served_before_the_next_command_of_a_pipeline(deployment):
    client = deployment.connect()
    expect(client, ("XGROUP CREATE s g $ MKSTREAM", "OK"))
    for command, commands, replies, served in (
        ("BLPOP q 0", ("RPUSH q x", "LLEN q", "DEL q"), [1, 0, 0], [b"q", b"x"]),
        ("BRPOP other q 0", ("RPUSH q x y", "LPOP q", "LPOP q"), [2, b"x", None], [b"q", b"y"]),
        ("BLMPOP 0 1 q LEFT COUNT 2", ("RPUSH q x y z", "LLEN q", "DEL q"), [3, 1, 1], [b"q", [b"x", b"y"]]),
        ("BLMOVE q to LEFT LEFT 0", ("RPUSH q x", "LLEN q", "LPOP to"), [1, 0, b"x"], b"x"),
        ("BLPOP q 0", ("RPUSH q x", "FLUSHDB", "XGROUP CREATE s g $ MKSTREAM"), [1, "OK", "OK"], [b"q", b"x"]),
        ("BZPOPMIN z 0", ("ZADD z 2 b", "ZADD z 1 a", "ZCARD z", "DEL z"), [1, 1, 1, 1], [b"z", b"b", b"2"]),
        ("XREAD BLOCK 0 STREAMS s $", ("XADD s 1-1 f v", "XTRIM s MAXLEN 0"), [b"1-1", 1], entries("1-1")),
        (
            "XREADGROUP GROUP g c BLOCK 0 STREAMS s >",
            ("XADD s 2-1 f v", "XACK s g 2-1", "XTRIM s MAXLEN 0"),
            [b"2-1", 1, 1],
            entries("2-1"),
        ),
    ):
        blocked = deployment.block(command)
        equal(pipeline(client, *commands), replies, f"{commands} during {command}")
        equal(blocked.read_reply(), served, command)


@scenario(quick=True)
def every_command_that_creates_a_key_serves_its_blocked_client(deployment):
    client = deployment.connect()
    expect(client, ("RPUSH source x", 1))
    dump = client.call("DUMP", "source")
    for commands in (
        ["RENAME source q"],
        ["COPY source q"],
        ["LMOVE source q LEFT LEFT"],
        ["SORT source ALPHA STORE q"],
        [("RESTORE", "q", 0, dump)],
        ["SELECT 1", "RPUSH q x", "MOVE q 0", "SELECT 0"],
        ["SELECT 1", "RPUSH q x", "SELECT 0", "SWAPDB 0 1"],
    ):
        pipeline(client, "DEL source", "RPUSH source x")
        blocked = deployment.block("BLPOP q 0")
        equal(pipeline(client, *commands, "DEL q")[-1], 0, f"DEL after {commands}")
        equal(blocked.read_reply(), [b"q", b"x"], f"BLPOP after {commands}")
    blocked = deployment.block("BZPOPMAX z 0")
    equal(pipeline(client, "ZADD scores 1 a", "ZUNIONSTORE z 1 scores", "DEL z"), [1, 1, 0])
    equal(blocked.read_reply(), [b"z", b"a", b"1"])


@scenario(quick=True)
def blocked_client_is_served_after_a_whole_transaction_or_script(deployment):
    client = deployment.connect()

    def as_transaction(*commands):
        return ["MULTI", *commands, "EXEC"]

    def as_script(*commands):
        return [script("return {" + ", ".join(f"redis.call{tuple(command.split())}" for command in commands) + "}")]

    for unit in (as_transaction, as_script):
        blocked = deployment.block("BLPOP q 0")
        equal(pipeline(client, *unit("RPUSH q gone", "LPOP q"))[-1], [1, b"gone"], unit.__name__)
        replies = pipeline(client, *unit("LPUSH q a", "LPUSH q b", "LLEN q"), "LRANGE q 0 -1", "DEL q")
        equal(replies[-3:], [[1, 2, 2], [b"a"], 1], unit.__name__)
        equal(blocked.read_reply(), [b"q", b"b"], unit.__name__)
        blocked = deployment.block("BLPOP first second 0")
        equal(pipeline(client, *unit("RPUSH first x", "RPUSH second y"), "DEL first second")[-1], 1, unit.__name__)
        equal(blocked.read_reply(), [b"first", b"x"], unit.__name__)
        blocked = deployment.block("XREAD BLOCK 0 STREAMS s $")
        equal(pipeline(client, *unit("XADD s 1-1 f v", "XADD s 1-2 f v"), "DEL s")[-1], 1, unit.__name__)
        equal(blocked.read_reply(), entries("1-1", "1-2"), unit.__name__)
    blocked = deployment.block("BLPOP q 0")
    equal(pipeline(client, script("redis.call('RPUSH', 'q', 'x') error('late')"), "DEL q"), [Error("late"), 0])
    equal(blocked.read_reply(), [b"q", b"x"], "BLPOP after a script that has failed")


@scenario(quick=True)
def blocked_clients_are_served_in_order_and_in_chains(deployment):
    client = deployment.connect()
    expect(client, ("XGROUP CREATE s g $ MKSTREAM", "OK"), ("SET text x", "OK"))
    for commands, writes, served in (
        (
            ("BLPOP q 0", "BRPOP q 0", "BLMOVE q to LEFT LEFT 0"),
            ("RPUSH q a b c",),
            [[b"q", b"a"], [b"q", b"c"], b"b"],
        ),
        (
            ("BZPOPMIN z 0", "BZPOPMAX z 0", "BZPOPMIN z 0"),
            ("ZADD z 1 a 2 b 3 c",),
            [[b"z", b"a", b"1"], [b"z", b"c", b"3"], [b"z", b"b", b"2"]],
        ),
        (
            [f"XREADGROUP GROUP g {name} BLOCK 0 STREAMS s >" for name in "abc"],
            [f"XADD s 1-{number} f v" for number in (1, 2, 3)],
            [entries("1-1"), entries("1-2"), entries("1-3")],
        ),
        # Each client makes the key of the previous one ready.
        (
            ("BLPOP third 0", "BLMOVE second third LEFT LEFT 0", "BLMOVE q second LEFT LEFT 0"),
            ("RPUSH q x",),
            [[b"third", b"x"], b"x", b"x"],
        ),
        # A client whose command fails leaves the element to the next one.
        (("BLMOVE q text LEFT LEFT 0", "BLPOP q 0"), ("RPUSH q x",), [Error("WRONGTYPE"), [b"q", b"x"]]),
    ):
        blocked = [deployment.block(command) for command in commands]
        equal(pipeline(client, *writes, "DEL q z second third")[-1], 0, f"keys that are left after {writes}")
        equal([one.read_reply() for one in blocked], served, str(commands))


@scenario(counts_writes=True)
def timeouts_lose_no_element(deployment):
    """The timeouts are shorter than a sync, so that many expire while a served client waits for its reply."""
    producer, elements, is_produced = deployment.connect(), [b"%d" % number for number in range(60)], False
    deployment.delay_syncs(10)

    def consume(client, command):
        received = []
        while not is_produced:
            if reply := client.call(*command.split()):
                received.append(reply[1] if isinstance(reply, list) else reply)
        return received

    commands = ["BLPOP q 0.005", "BRPOP q 0.002", "BLMOVE q moved LEFT RIGHT 0.005"] * 2
    with concurrent.futures.ThreadPoolExecutor(len(commands)) as pool:
        consumers = [pool.submit(consume, deployment.connect(), command) for command in commands]
        try:
            for element in elements:
                producer.call("RPUSH", "q", element)
        finally:
            is_produced = True
    received = [consumer.result() for consumer in consumers]
    equal(sorted(sum(received, producer.call("LRANGE", "q", 0, -1)), key=int), elements, "received and left elements")
    equal(sorted(producer.call("LRANGE", "moved", 0, -1)), sorted(received[2] + received[5]), "moved elements")


@scenario(quick=True, counts_writes=True)
def client_that_has_left_takes_no_element(deployment):
    client = deployment.connect()
    expect(client, ("XGROUP CREATE s g $ MKSTREAM", "OK"))
    for command, write, served in (
        ("BLPOP q 0", "RPUSH q x", [b"q", b"x"]),
        ("BLMOVE q to LEFT LEFT 0", "RPUSH q x", b"x"),
        ("BZPOPMIN z 0", "ZADD z 1 x", [b"z", b"x", b"1"]),
        ("XREADGROUP GROUP g c BLOCK 0 STREAMS s >", "XADD s 1-1 f v", entries("1-1")),
    ):
        closed, reset, remaining = (deployment.block(command) for _ in range(3))
        closed.close()
        reset.reset()
        deployment.wait_until_blocked(1)
        pipeline(client, write)
        equal(remaining.read_reply(), served, command)
    expect(client, ("BLPOP q 0.01", None), ("RPUSH q x", 1), ("LLEN q", 1), ("LLEN to", 1))


@scenario(counts_writes=True)
def client_that_has_left_after_a_slow_pipeline_takes_no_element(deployment):
    client, leaving = deployment.connect(), deployment.connect()
    leaving.send(encode(script("for i = 1, 3e6 do end return 1")) * 3 + encode(["BLPOP", "q", 0]))
    equal([leaving.read_reply() for _ in range(3)], [1, 1, 1])
    deployment.wait_until_blocked(1)
    leaving.close()
    deployment.wait_until_blocked(0)
    expect(client, ("RPUSH q x", 1), ("LLEN q", 1))


@scenario(quick=True)
def slow_pipeline_may_be_sent_whole_before_its_replies_are_read(deployment):
    client, value = deployment.connect(), b"x" * 100_000
    slow = encode(script("for i = 1, 3e6 do end return 1"))
    client.send((slow + encode(["ECHO", value]) * 100) * 4)
    equal([client.read_reply() for _ in range(404)], ([1] + [value] * 100) * 4)


def block_many(deployment, commands):
    clients = [deployment.connect() for _ in commands]
    for client, command in zip(clients, commands, strict=True):
        client.send(encode(command.split()))
    deployment.wait_until_blocked(len(clients))
    return clients


@scenario(counts_writes=True, alone=True)
def each_write_serves_one_of_1000_blocked_clients(deployment):
    client, terms, figures = deployment.connect(), deployment.terms(), []
    expect(client, ("XGROUP CREATE s g $ MKSTREAM", "OK"))
    for command, write, served in (
        ("BRPOP q 0", "LPUSH q {}", lambda number: [b"q", b"%d" % number]),
        ("XREADGROUP GROUP g c{} BLOCK 0 STREAMS s >", "XADD s 1-{} f v", lambda number: entries(f"1-{number}")),
    ):
        blocked = block_many(deployment, [command.format(number) for number in range(WAITERS)])
        start = time.monotonic()
        for number in range(10):
            pipeline(client, write.format(number))
        seconds = (time.monotonic() - start) / 10
        check_time(seconds < 0.05, f"{write} takes {seconds:.3f} s with {WAITERS} blocked clients")
        figures.append(f"{write.split()[0]} {1000 * seconds:.1f} ms")
        eventually(lambda clients=blocked: sum(map(has_reply, clients)) == 10, "ten writes have not served ten clients")
        pipeline(client, *(write.format(number) for number in range(10, WAITERS)))
        equal(sorted(one.read_reply() for one in blocked), sorted(map(served, range(WAITERS))), command)
        for one in blocked:
            one.close()
    equal(deployment.terms(), terms, "terms")
    return ", ".join(figures)


@scenario(quick=True)
def one_entry_serves_1000_readers_before_it_is_trimmed(deployment):
    blocked = block_many(deployment, ["XREAD BLOCK 0 STREAMS s $"] * WAITERS)
    equal(pipeline(deployment.connect(), "XADD s 1-1 f v", "XTRIM s MAXLEN 0"), [b"1-1", 1])
    equal([one.read_reply() for one in blocked], [entries("1-1")] * WAITERS)


@scenario(quick=True)
def blocked_client_gets_the_first_of_its_keys_that_one_transaction_fills(deployment):
    client = deployment.connect()
    for command, served in (("BLPOP q r 0", [b"q", b"2"]), ("BLMPOP 0 2 q r LEFT", [b"q", [b"2"]])):
        blocked = deployment.block(command)
        pipeline(client, "MULTI", "RPUSH r 1", "RPUSH q 2", "EXEC")
        equal(blocked.read_reply(), served, command)
        expect(client, ("DEL r", 1))


@scenario(only_marline=True, quick=True)
def blocked_client_gets_no_element_after_its_permission_is_revoked(deployment):
    client, blocked = deployment.connect(), deployment.connect()
    expect(client, ("ACL SETUSER u on >p ~q +@all", "OK"))
    expect(blocked, ("AUTH u p", "OK"))
    blocked.send(b"BLPOP q 0\r\n")
    deployment.wait_until_blocked(1)
    expect(client, ("ACL SETUSER u resetkeys ~other", "OK"))
    with contextlib.suppress(ConnectionResetError):
        equal(blocked.read_to_end(), b"")
    deployment.wait_until_blocked(0)
    expect(client, ("RPUSH q secret", 1), ("LLEN q", 1))


@scenario(counts_writes=True)
def blocked_client_that_leaves_after_long_input_takes_no_element(deployment):
    client, blocked = deployment.connect(), deployment.connect()
    blocked.send(encode(["BLMPOP", 0, 1, "q", "LEFT"]) + encode(["SET", "r", "x" * 300_000]))
    deployment.wait_until_blocked(1)
    blocked.close()
    deployment.wait_until_blocked(0)
    expect(client, ("RPUSH q j", 1), ("LLEN q", 1))


@scenario(only_marline=True, quick=True)
def blocking_commands_do_not_wait_in_a_script(deployment):
    client = deployment.connect()
    for command in ("BLPOP q 0", "BRPOP q 0", "BZPOPMIN z 0", "BRPOPLPUSH q r 0", "BLMOVE q r LEFT LEFT 0"):
        expect(client, (script("return redis.call(unpack(ARGV))", *command.split()), None))
    text = "redis.call('RPUSH', 'q', 'x') return {redis.call('BLPOP', 'q', 0), redis.call('WAIT', 1, 0)}"
    expect(client, (script(text), [[b"q", b"x"], 0]))
