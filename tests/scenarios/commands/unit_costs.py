"""The log and the time that a command needs do not depend on the size of its key, and many short scripts do not keep a
leader from its heartbeats."""

import random
import time

from support.deployment import expect, info, pipeline, script, transaction
from support.harness import check, check_time, equal, scenario

# A record with one short operation, and the heartbeats' entries meanwhile.
LOG_BYTES_MAX = 2000
ELEMENTS = 20_000


def log_bytes(deployment):
    return int(info(deployment.leader, "persistence")["marline_log_bytes"])


@scenario(only_marline=True)
def rename_move_and_copy_log_no_values(deployment):
    client, text = deployment.connect(), random.randbytes(2_000_000)
    elements = [random.randbytes(20) for _ in range(ELEMENTS)]
    pairs = [word for number, element in enumerate(elements) for word in (number, element)]
    values = {
        "string": (("SET", "string", text), lambda key: client.call("GET", key) == text),
        "list": (("RPUSH", "list", *elements), lambda key: client.call("LRANGE", key, -100, -1) == elements[-100:]),
        "set": (("SADD", "set", *elements), lambda key: client.call("SCARD", key) == ELEMENTS),
        "hash": (("HSET", "hash", *pairs), lambda key: client.call("HGET", key, 7) == elements[7]),
        "zset": (("ZADD", "zset", *pairs), lambda key: client.call("ZRANK", key, elements[-1]) == ELEMENTS - 1),
    }
    for key, (create, _) in values.items():
        pipeline(client, create, f"EXPIRE {key} 10000")
        for commands, reply in (
            ([f"RENAME {key} a"], "OK"),
            (["RENAMENX a b"], 1),
            (["MULTI", "RENAME b c", "EXEC"], ["OK"]),
            ([script("return redis.call('RENAME', 'c', ARGV[1])", key)], "OK"),
            ([f"COPY {key} {key}:copy DB 1"], 1),
            ([f"MOVE {key} 1"], 1),
        ):
            before = log_bytes(deployment)
            equal(pipeline(client, *commands)[-1], reply, str(commands))
            logged = log_bytes(deployment) - before
            check(0 < logged < LOG_BYTES_MAX, f"{commands} of a {key} has added {logged} bytes to the log")
    deployment.restart()
    client = deployment.connect()
    expect(client, ("DBSIZE", 0), ("SELECT 1", "OK"), ("DBSIZE", 2 * len(values)))
    for key, (_, is_intact) in values.items():
        for name in (key, f"{key}:copy"):
            check(is_intact(name), f"{name} has another value after the restart")
            check(0 < client.call("TTL", name) <= 10000, f"{name} has lost its expiry")
    equal(transaction(client, "LPOP list:copy", "LLEN list"), [elements[0], ELEMENTS], "a copy is independent")


@scenario()
def small_changes_of_a_60_mb_string_take_constant_time(deployment):
    client, size, figures = deployment.connect(), 60_000_000, []
    expect(client, (f"SETRANGE bits {size - 1} x", size))
    set_bits = "for i = 1, 7 do redis.call('SETBIT', 'bits', i * 60000000 + ARGV[1], 1) end return 1"
    for name, commands, reply in (
        ("a script with 7 SETBITs", [script(set_bits, number) for number in range(20)], 1),
        ("RENAME", ["RENAME bits other", "RENAME other bits"] * 3, "OK"),
    ):
        start = time.monotonic()
        expect(client, *((command, reply) for command in commands))
        seconds = (time.monotonic() - start) / len(commands)
        check_time(seconds < 0.02, f"{name} takes {seconds:.3f} s")
        figures.append(f"{name}: {1000 * seconds:.1f} ms")
    expect(client, ("BITCOUNT bits 7500000 7500010", 20), ("GETBIT bits 420000019", 1), ("DEL bits", 1))
    return ", ".join(figures)


@scenario(alone=True)
def pipeline_of_1000_short_scripts_causes_no_election(deployment):
    """Together they take several election timeouts."""
    client, terms = deployment.connect(), deployment.terms()
    equal(pipeline(client, *[script("for i = 1, 1e6 do end return 1")] * 1000), [1] * 1000)
    expect(client, ("INCR n", 1))
    equal(deployment.terms(), terms, "terms")
