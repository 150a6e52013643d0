"""The warnings of CLUSTER PREFIXES and `marline spread`: what would be slow after a spread, besides writes."""

import hashlib
import importlib.resources
import time

from redis.lock import Lock

from support import moves
from support.cluster import Cluster
from support.copying import tool
from support.harness import check, contains, equal, scenario
from support.moves import KEYS, PREFIX, fill
from support.resp import ErrorReply
from support.server import eventually

PROVED = "local key, ms = KEYS[1], ARGV[1] return redis.call('PEXPIRE', key, ms)"
UNPROVED = "return redis.call(ARGV[1], KEYS[1])"
UNDECLARED = "return redis.call('GET', KEYS[1] .. ':more')"


def row(node, prefix=PREFIX):
    """The row of CLUSTER PREFIXES for one prefix."""
    (fields,) = node.call("CLUSTER", "PREFIXES", prefix)
    return dict(zip(map(bytes.decode, fields[::2]), fields[1::2], strict=True))


def warnings(node, prefix=PREFIX):
    return [it.decode() for it in row(node, prefix)["warnings"]]


def name(script):
    return f"evalsha {hashlib.sha1(script.encode()).hexdigest()}"


def using(client, commands):
    """Repeats the commands for a key, with another key each time. None may fail."""

    def use(number):
        replies = client.pipeline(commands(KEYS[number % len(KEYS)]))
        equal([it for it in replies if isinstance(it, ErrorReply)], [], "errors")

    return moves.repeating(use)


def wait_for_warnings(node, *beginnings):
    def are_complete():
        texts = warnings(node)
        return all(any(text.startswith(it) for text in texts) for it in beginnings)

    eventually(are_complete, f"the warnings lack one of {beginnings}", interval=0.1)
    equal(len(warnings(node)), len(beginnings), "number of warnings")


@scenario(only_marline=True)
def commands_on_one_shard_and_proved_scripts_cause_no_warning():
    def commands(key):
        return [("GET", key), ("EVAL", PROVED, 1, key, 600_000), ("MGET", key, b"{%s}:more" % key)]

    with Cluster() as cluster, cluster.nodes[1].connect() as client:
        node = cluster.nodes[2]
        moves.fill_a_share(node)
        with using(client, commands):
            eventually(lambda: row(node)["reads_per_second"] >= 20, "the reads are not counted", interval=0.1)
            found = row(node)
        fields = ("keys", "advice", "crossing_reads_percent", "warnings")
        equal([found[it] for it in fields], [len(KEYS), b"spread", 0, []])
        equal(row(node, "cache:19")["keys"], 111)
        contains(node.call("CLUSTER", "PREFIXES", "a", "b"), "ERR syntax error")


@scenario(only_marline=True)
def the_scripts_of_a_lock_and_of_rate_limiters_are_proved():
    files = importlib.resources.files("limits") / "resources/redis/lua_scripts"
    limiters = ("incr_expire", "moving_window", "acquire_moving_window", "sliding_window", "acquire_sliding_window")
    scripts = [Lock.LUA_RELEASE_SCRIPT, Lock.LUA_EXTEND_SCRIPT, Lock.LUA_REACQUIRE_SCRIPT, UNPROVED]
    scripts += [(files / f"{it}.lua").read_text() for it in limiters]
    with Cluster() as cluster:
        node = cluster.leader_of("0")
        for script in scripts * 5:
            node.call("EVAL", script, 2, f"{{cache:{name(script)}}}a", f"{{cache:{name(script)}}}b", 1, 1, 1, 1)
            # Only the first units of a tick are all sampled.
            time.sleep(0.06)
        wait_for_warnings(node, f"{name(UNPROVED)} may use undeclared keys")


@scenario(only_marline=True)
def reads_across_shards_change_the_advice_and_refuse_no_move():
    warning = "100 % of its reads would cross shards, such as mget"
    with Cluster() as cluster, cluster.nodes[1].connect() as client:
        node = cluster.nodes[2]
        moves.fill_a_share(node)
        with using(client, lambda key: [("MGET", key, *KEYS[:5])]):
            wait_for_warnings(node, warning)
            eventually(lambda: row(node)["advice"] == b"keep", "the advice is to spread", interval=0.1)
            equal(row(node)["crossing_reads_percent"], 100)
            contains(tool("spread", node.address), f"If you spread 'cache:': {warning}.\n")
            equal(warnings(node, "other:"), [])
            output = tool("spread", node.address, PREFIX)
        contains(output, warning)
        contains(output, "'cache:' is spread")
        equal(warnings(node), [])


@scenario(only_marline=True)
def scripts_and_commands_on_all_keys_are_named():
    def commands(key):
        scripts = [("EVAL", UNPROVED, 1, key, "GET"), ("EVAL", UNDECLARED, 1, key)]
        scan = ("EVAL", "return redis.call('SCAN', 0)", 0)
        return [*scripts, scan, ("MULTI",), ("DBSIZE",), ("EXEC",), ("KEYS", "none")]

    with Cluster() as cluster, cluster.nodes[1].connect() as client:
        fill(cluster.nodes[0])
        with using(client, commands):
            wait_for_warnings(
                cluster.nodes[2],
                f"{name(UNPROVED)} may use undeclared keys",
                f"{name(UNDECLARED)} may use undeclared keys",
                f"{name(UNDECLARED)} would run again for undeclared keys",
                *(f"{it} would wait for all shards" for it in ("scan in a script", "dbsize in a transaction", "keys")),
            )


@scenario(only_marline=True)
def a_queue_with_a_tag_is_not_taken_for_slow():
    with Cluster() as cluster, cluster.nodes[1].connect() as client:
        node = cluster.nodes[2]
        moves.fill_a_share(node)
        with using(client, lambda _: [("EVAL", UNDECLARED, 1, "{cache:queue}")]):
            wait_for_warnings(node, f"{name(UNDECLARED)} may use undeclared keys")
            equal(row(node)["advice"], b"spread")


@scenario(only_marline=True)
def large_keys_and_tags_are_named_although_the_census_is_a_sample():
    small = "for i = 1, 40000 do redis.call('SET', 'other:' .. i, '') end"
    tagged = "for i = 1, 400 do redis.call('SET', '{cache:tag}' .. i, string.rep('x', 100000)) end"
    with Cluster(["--replicas", 1]) as cluster, cluster.nodes[1].connect() as client:
        node = cluster.nodes[2]
        for script in (small, tagged):
            equal(node.call("EVAL", script, 0), None)
        equal(node.call("SETRANGE", "cache:huge", 20 << 20, "x"), (20 << 20) + 1)
        with using(client, lambda key: [("MULTI",), ("STRLEN", "cache:huge"), ("GET", key), ("EXEC",)]):
            wait_for_warnings(
                node,
                "100 % of its reads would cross shards, such as exec",
                'exec would use the key "cache:huge" of 2',
                'the key or tag "cache:huge" has about 2',
                'the key or tag "cache:tag" has about ',
            )
        size = int(next(it for it in warnings(node) if "cache:tag" in it).split("about ")[1].split()[0])
        check(20 < size < 60, f"{size} MiB for a tag of 38 MiB")
