"""The resolution of TIME, and of the other replies that have microseconds."""

import itertools

from support.deployment import info, pipeline, script, transaction
from support.harness import check, equal, scenario

ADMIT = """
if redis.call('ZCARD', KEYS[1]) >= 100 then return 0 end
local now = redis.call('TIME')
redis.call('ZADD', KEYS[1], now[1], now[1] .. ':' .. now[2])
return 1
"""
WORK = "for _ = 1, 200000 do end"


def micros(reply):
    return int(reply[0]) * 1_000_000 + int(reply[1])


@scenario(quick=True)
def pipelined_scripts_that_name_requests_by_time_admit_exactly_the_limit(deployment):
    client = deployment.connect()
    library = f"#!lua name=limits\nredis.register_function('admit', function(KEYS) {ADMIT} end)"
    equal(client.call("FUNCTION", "LOAD", library), b"limits")
    for call in (["EVAL", ADMIT, 1, "by script"], ["FCALL", "admit", 1, "by function"]):
        equal(sum(pipeline(client, *[call] * 1000)), 100, call[-1])


@scenario(quick=True)
def time_rises_through_a_long_pipeline_of_scripts_that_write(deployment):
    call = ["EVAL", "redis.call('INCR', KEYS[1]) return redis.call('TIME')", 1, "counter"]
    times = [micros(reply) for reply in pipeline(deployment.connect(), *[call] * 2000)]
    equal([pair for pair in itertools.pairwise(times) if pair[0] >= pair[1]], [], "times that do not rise")


@scenario(quick=True)
def time_advances_between_pipelined_units(deployment):
    """Twenty writes take more than a microsecond, and usually much less than a millisecond."""
    client = deployment.connect(deployment.leader)
    writes = ["INCR counter"] * 20
    alone = pipeline(client, *["TIME", *writes] * 50)[::21]
    queued = pipeline(deployment.connect(), *["MULTI", "TIME", *writes, "EXEC"] * 50)[22::23]
    for times in ([micros(reply) for reply in alone], [micros(reply[0]) for reply in queued]):
        equal(len(set(times)), 50, "different times")
    local = pipeline(deployment.connect(), *["TIME", *["PING"] * 200] * 50)[::201]
    equal(len({micros(reply) for reply in local}), 50, "different times between commands without keys")


@scenario(only_marline=True, quick=True)
def time_stands_still_within_a_unit(deployment):
    """As in Redis 8.8."""
    client = deployment.connect()
    first, last = client.call(*script(f"local first = redis.call('TIME') {WORK} return {{first, redis.call('TIME')}}"))
    equal(first, last)
    first, _, inner, last = transaction(client, "TIME", script(WORK), script("return redis.call('TIME')"), "TIME")
    equal([inner, last], [first, first])


@scenario(quick=True)
def monitor_and_info_have_microseconds(server):
    with server.connect() as monitor, server.connect() as client:
        monitor.call("MONITOR")
        times = [int(info(client, "server")["server_time_usec"]) for _ in range(20)]
        check(any(time % 1000 for time in times), f"server_time_usec has whole milliseconds: {times}")
        lines = [monitor.read_reply() for _ in times]
        check(any(not line.split()[0].endswith("000") for line in lines), f"MONITOR has whole milliseconds: {lines}")
