"""Commands and scripts that take seconds or much memory."""

import signal

from support.balancer import Balancer
from support.cluster import Cluster, encrypt
from support.deployment import Error, expect, pipeline, script
from support.harness import check, contains, equal, scenario
from support.resp import ErrorReply, encode
from support.server import Server, eventually, patience

ENDLESS = "redis.call('SET', 'k', 'changed') while true do end"
LIBRARY = f"#!lua name=long\nredis.register_function('endless', function() {ENDLESS} end)"
BUSY = "BUSY Redis is busy running a script. You can only call {} KILL or SHUTDOWN NOSAVE."
KILLED = "ERR Script killed by user with SCRIPT KILL..."
NOT_BUSY = "NOTBUSY No scripts in execution right now."


def wait_until_busy(server):
    eventually(lambda: str(server.call("PING")).startswith("BUSY"), "the node does not return BUSY")


def terms(cluster):
    """The terms of the data shard on all nodes."""
    return [node.shards(timeout=60)["0"]["term"] for node in cluster.nodes]


def roles(cluster):
    """The leader of the data shard and a follower, once all nodes are known to send keep-alives."""
    cluster.wait_until_fully_replicated()
    eventually(
        lambda: all(b"version 30" in node.call("CLUSTER", "MAP") for node in cluster.nodes),
        "the map has an old version",
    )
    leader = cluster.leader_of("0")
    return leader, next(node for node in cluster.nodes if node is not leader)


def is_reported_busy(node):
    return b"is_busy=1" in node.call("INFO", "NODES")


@scenario(only_marline=True, quick=True)
def a_reply_that_exceeds_the_available_memory_is_refused():
    limit = 700 << 20
    with (
        Server(prefix=("bash", "-c", f'ulimit -v {limit >> 10} && exec "$@"', "-")) as server,
        server.connect() as client,
    ):
        equal(client.call("CONFIG", "GET", "client-output-limit")[1], b"%d" % (limit // 8))
        equal(client.call("SADD", "s", "x" * 1000), 1)
        equal(client.call("SADD", "tiny", "x"), 1)
        for key, count in (("s", 1_000_000), ("s", 400_000), ("tiny", 50_000_000)):
            check(
                isinstance(client.call("SRANDMEMBER", key, -count), ErrorReply),
                f"{count} members of {key} were returned",
            )
        equal(client.call("SRANDMEMBER", "s", -2), [b"x" * 1000] * 2)


@scenario(only_marline=True, options=("--lua-time-limit", 20), quick=True)
def a_long_script_makes_others_busy_and_can_be_killed(server):
    equal(server.call("CONFIG", "GET", "busy-reply-threshold")[1], b"20")
    equal(server.call("FUNCTION", "LOAD", LIBRARY), b"long")
    equal(server.call("ACL", "SETUSER", "operator", "on", ">secret", "+@all"), "OK")
    equal(server.call("SET", "k", "before"), "OK")
    for command, kind, other in (
        (("EVAL", ENDLESS, 0), "SCRIPT", "FUNCTION"),
        (("FCALL", "endless", 0), "FUNCTION", "SCRIPT"),
    ):
        with server.connect() as runner, server.connect() as client:
            runner.send(encode(command) + encode(["GET", "k"]))
            wait_until_busy(server)
            for refused in (
                ("GET", "k"),
                ("SET", "k", 1),
                ("EVAL", "return 1", 0),
                ("WATCH", "k"),
                ("SHUTDOWN",),
                (other, "KILL"),
            ):
                equal(client.call(*refused), BUSY.format(kind))
            replies = list(client.pipeline([("UNWATCH",), ("MULTI",), ("GET", "k"), ("EXEC",)]))
            equal(replies[:3], ["OK", "OK", BUSY.format(kind)])
            contains(replies[3], "EXECABORT")
            _, running, _, engines = client.call("FUNCTION", "STATS")
            equal(engines[1], [b"libraries_count", 1, b"functions_count", 1])
            equal(running and running[1], b"endless" if kind == "FUNCTION" else None)
            contains(client.call("AUTH", "operator", kind), "WRONGPASS")
            equal(client.call("AUTH", "operator", "secret"), "OK")
            equal(client.call(kind, "KILL"), "OK")
            equal([runner.read_reply(), runner.read_reply()], [KILLED, b"before"])
            equal(client.call(kind, "KILL"), NOT_BUSY)


@scenario(only_marline=True)
def clients_wait_for_a_script_until_it_is_stopped_and_undone(server):
    equal(server.call("CONFIG", "SET", "lua-time-limit", 0, "script-time-limit", 500), "OK")
    with server.connect() as runner, server.connect() as client:
        runner.send(encode(["EVAL", ENDLESS, 0]))
        for _ in range(100):
            equal(client.call("GET", "k"), None)
        contains(runner.read_reply(), "ran too long")
        equal(client.call("GET", "k"), None)


@scenario(only_marline=True, quick=True)
def shutdown_nosave_ends_a_long_script():
    with Server(options=("--busy-reply-threshold", 20), data="data") as server, server.connect() as runner:
        equal(runner.call("SET", "k", "before"), "OK")
        runner.send(encode(["EVAL", ENDLESS, 0]))
        wait_until_busy(server)
        with server.connect() as client:
            client.send(encode(["SHUTDOWN", "NOSAVE"]))
            equal(runner.read_reply(), KILLED)
        runner.close()
        equal(server.process.wait(patience(60)), 0, "exit code")
        server.start()
        equal(server.call("GET", "k"), b"before")


@scenario(only_marline=True, alone=True)
def a_forwarded_script_can_be_killed_on_every_node():
    cluster = Cluster(options=("--busy-reply-threshold", 2500))
    encrypt(*cluster.nodes)
    with cluster:
        leader, follower = roles(cluster)
        before = terms(cluster)
        for killer in cluster.nodes:
            with follower.connect() as runner:
                runner.send(encode(["EVAL", ENDLESS, 0]))
                wait_until_busy(leader)
                eventually(lambda killer=killer: killer.call("SCRIPT", "KILL") == "OK", "the script is not known")
                equal([runner.read_reply(), runner.call("GET", "k")], [KILLED, None])
        equal(terms(cluster), before, "terms")
        cluster.wait_until_equal()


@scenario(only_marline=True, seconds=300, alone=True)
def long_commands_and_scripts_cause_no_election():
    fill = "for i = 1, ARGV[2] do redis.call('SADD', KEYS[1], ARGV[1] .. i) end"
    delete = """local cursor, count = '0', 0
        repeat
          local page = redis.call('SCAN', cursor, 'MATCH', 'job:*', 'COUNT', 1000)
          cursor = page[1]
          for _, key in ipairs(page[2]) do count = count + redis.call('DEL', key) end
        until cursor == '0'
        return count"""
    with Cluster(options=("--script-time-limit", 119_000)) as cluster:
        leader, follower = roles(cluster)
        before = terms(cluster)
        with leader.connect(120) as direct, follower.connect(120) as forwarded:
            equal(direct.call("EVAL", fill, 1, "a", "a", 1_000_000), None)
            equal(forwarded.call("EVAL", fill, 1, "b", "b", 1_000_000), None)
            equal(direct.call("SUNIONSTORE", "c", "a", "b"), 2_000_000)
            equal(forwarded.call("EVAL", "for i = 1, 400000 do redis.call('SET', 'job:' .. i, i) end", 0), None)
            equal(forwarded.call("EVAL", delete, 0), 400_000)
            for client in (direct, forwarded):
                equal(list(client.pipeline([("EVAL", "for i = 1, 1e6 do end return 1", 0)] * 400)), [1] * 400)
        equal(terms(cluster), before, "terms")


@scenario(only_marline=True)
def a_busy_leader_is_replaced_if_it_stops_or_exceeds_the_limit():
    for options, fault in (((), signal.SIGSTOP), (("--keepalive-limit", 1000), None)):
        with Cluster(options=options) as cluster:
            leader, follower = roles(cluster)
            with leader.connect() as runner:
                runner.send(encode(["EVAL", ENDLESS, 0]))
                eventually(lambda follower=follower: is_reported_busy(follower), "the leader is not busy")
                if fault:
                    leader.process.send_signal(fault)
                others = [node for node in cluster.nodes if node is not leader]
                eventually(
                    lambda others=others: any(node.shards(timeout=60)["0"]["role"] == "leader" for node in others),
                    "no election",
                )
                equal(follower.call("GET", "k"), None)


@scenario(only_marline=True, alone=True)
def the_balancer_waits_for_a_busy_node():
    with Cluster(options=("--busy-reply-threshold", 4500)) as cluster:
        leader, _ = roles(cluster)
        with Balancer(cluster.nodes) as balancer, balancer.connect() as runner, balancer.connect() as client:
            eventually(balancer.knows_leaders, "the balancer does not know the leader")
            runner.send(encode(["EVAL", ENDLESS, 1, "k"]))
            wait_until_busy(leader)
            check(balancer.knows_leaders(), "the balancer has forgotten the leader")
            equal(client.call("SCRIPT", "KILL"), "OK")
            equal(runner.read_reply(), KILLED)


@scenario(only_marline=True)
def expiry_counts_from_its_own_command_after_a_slow_script(deployment):
    client = deployment.connect(deployment.leader)
    expect(client, (script("return 1"), 1))
    slow = script("for i = 1, 2e7 do end")
    before, _, _, expires = pipeline(client, "TIME", slow, "SET lock me PX 100000", "PEXPIRETIME lock")
    took_us = max(entry[2] for entry in deployment.leader.call("SLOWLOG", "GET"))
    before_ms = int(before[0]) * 1000 + int(before[1]) // 1000
    check(expires - 100_000 >= before_ms + took_us // 1000 - 10, "the expiry counts from before the script")


@scenario(only_marline=True, quick=True)
def script_that_exhausts_the_memory_of_lua_is_undone(deployment):
    greedy = "local t, s = {}, ('x'):rep(2 ^ 24) for i = 1, 20 do t[i] = s .. i end"
    text = f"local job = redis.call('LPOP', 'todo') {greedy} return redis.call('RPUSH', 'doing', job)"
    expect(deployment.connect(), ("RPUSH todo j", 1), (script(text), Error("OOM the script")), ("LLEN todo", 1))
