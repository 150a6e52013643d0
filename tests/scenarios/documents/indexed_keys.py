"""Indexes follow the keys of a node. The crate `indexes` tests their queries."""

import json
import random
import signal
import time

from support import moves
from support.balancer import Balancer
from support.cluster import Cluster
from support.copying import tool
from support.deployment import Error, expect, has_reply, pipeline, script, transaction
from support.harness import check, equal, scenario
from support.resp import encode
from support.server import Server, eventually

HASHES = "FT.CREATE h PREFIX 1 k: SCHEMA n NUMERIC t TEXT"
DOCUMENTS = "FT.CREATE j ON JSON PREFIX 1 k: SCHEMA $.n AS n NUMERIC"
COUNT = "FT.SEARCH h * LIMIT 0 0"
NO_INDEX = Error("Unknown index name")
QUERIES = [("FT.SEARCH", index, "@n:[0 inf]", "RETURN", 1, "n", "LIMIT", 0, 999) for index in "hj"]
DIRECT = """
local all = {}
for _, key in ipairs(redis.call('KEYS', 'k:*')) do
    local read = ({hash = 'HGET', ['ReJSON-RL'] = 'JSON.GET'})[redis.call('TYPE', key).ok]
    local n = read and redis.call(read, key, 'n')
    if n then all[#all + 1] = {key, n} end
end
return all"""


def found(replies):
    return sorted([key, row[1]] for it in replies for key, row in zip(it[1::2], it[2::2], strict=True))


def fill(client, count):
    client.call(*script("for n = 1, ARGV[1] do redis.call('HSET', 'k:' .. n, 'n', n, 't', 'w' .. n) end", count))


def change(rng):
    key, other = (f"{rng.choice('kkkx')}:{rng.randrange(12)}" for _ in range(2))
    n, padding = rng.randrange(99), "p" * rng.choice([1, 999, 40_000])
    return rng.choice(
        [("HSET", key, "n", n, "pad", padding), ("JSON.SET", key, "$", json.dumps({"n": n, "pad": padding}))] * 4
        + [("HSET", key, "n", n), ("HINCRBY", key, "n", 1), ("HDEL", key, "n"), ("JSON.NUMINCRBY", key, "n", 1)]
        + [("DEL", key), ("SET", key, n), ("RENAME", key, other), ("COPY", key, other, "REPLACE"), ("MOVE", key, 1)]
        + [("PEXPIRE", key, 1), ("HPEXPIRE", key, 1, "FIELDS", 1, rng.choice(["n", "pad"]))]
    )


def compare_after_writes(rng, writer, reader):
    pipeline(writer, *[change(rng) for _ in range(rng.choice([1, 30]))])
    *_, direct, hashes, documents = transaction(writer, change(rng), change(rng), script(DIRECT), *QUERIES)
    equal(found([hashes, documents]), sorted(direct))
    time.sleep(0.005)
    equal(found(pipeline(reader, *QUERIES)), sorted(reader.call(*script(DIRECT))))
    return len(direct)


@scenario()
def queries_agree_with_the_keys_after_any_write(deployment):
    rng, matches = random.Random(1), 0
    expect(deployment.front, (HASHES, "OK"), (DOCUMENTS, "OK"))
    for _ in range(3):
        writer, reader = deployment.connect(), deployment.connect(deployment.leader)
        matches += sum(compare_after_writes(rng, writer, reader) for _ in range(100))
        equal(deployment.leader.call("SAVE"), "OK")
        deployment.restart()
    check(matches > 1000, f"only {matches} matches")


@scenario()
def a_pipelined_query_sees_the_writes_before_it_and_none_after(deployment):
    fill(deployment.front, 5000)
    commands = [it for number in range(1, 51) for it in (COUNT, f"DEL k:{number}")]
    replies = pipeline(deployment.connect(), HASHES, *commands)
    equal(replies[1::2], [[5000 - it] for it in range(50)])
    with Balancer(deployment.nodes) as balancer, balancer.connect() as client:
        equal(pipeline(client, "FT.ALTER h SCHEMA ADD u TAG", COUNT, "DEL k:99", COUNT), ["OK", [4950], 1, [4949]])


@scenario()
def other_clients_see_only_committed_keys_and_definitions(deployment):
    writer, reader = deployment.connect(), deployment.connect(deployment.leader)
    for command, after in [("DEL k:1", [1]), *[(it, NO_INDEX) for it in ("FLUSHDB", "SWAPDB 0 1", "FT.DROP h")]]:
        pipeline(writer, "FLUSHALL", HASHES, "HSET k:1 n 1", "HSET k:2 n 2")
        deployment.delay_syncs(600)
        writer.send(encode(command.split()))
        check(not has_reply(writer, 0.1), "the syncs are not delayed")
        expect(reader, (COUNT, [2]))
        deployment.delay_syncs(0)
        writer.read_reply()
        expect(reader, (COUNT, after))
    expect(reader, ("DBSIZE", 0))


@scenario()
def a_failover_keeps_the_indexes_and_ends_the_cursors():
    with Cluster() as cluster:
        leader = cluster.busiest_leader()
        front = next(it for it in cluster.nodes if it is not leader)
        expect(front, (HASHES, "OK"), ("FT.ALIASADD alias h", "OK"))
        fill(front, 3)
        rows, cursor = leader.call("FT.AGGREGATE", "h", "*", "LOAD", 1, "n", "WITHCURSOR", "COUNT", 1)
        equal(rows, [3, [b"n", b"1"]])
        expect(front, (f"FT.CURSOR READ h {cursor}", [[3, [b"n", b"2"]], cursor]))
        leader.kill()
        expect(front, ("FT.SEARCH alias w2 NOCONTENT", [1, b"k:2"]), (f"FT.CURSOR READ h {cursor}", Error("not found")))


@scenario()
def a_leader_without_a_majority_undoes_its_definitions():
    with Cluster() as cluster:
        leader = cluster.busiest_leader()
        followers = [it for it in cluster.nodes if it is not leader]
        expect(leader, (HASHES, "OK"), ("HSET k:1 n 1", 1))
        with leader.connect() as client:
            for node in followers:
                node.process.send_signal(signal.SIGSTOP)
            equal(transaction(client, "FT.DROPINDEX h DD", DOCUMENTS), Error("UNKNOWN"))
        leader.process.send_signal(signal.SIGSTOP)
        for node in followers:
            node.kill()
            node.launch()
        eventually(lambda: followers[0].answers() and followers[0].call("SET", "a", 1) == "OK", "no leader", 30)
        leader.process.send_signal(signal.SIGCONT)
        cluster.wait_until_ready()
        eventually(lambda: cluster.busiest_leader() is leader, "the preferred replica does not lead", 30)
        expect(leader, ("FT._LIST", [b"h"]), (COUNT, [1]))


@scenario()
def a_backup_has_the_definitions_of_all_databases_and_shards(tmp_path):
    with Server(data="data", options=["--shards", "4"]) as node, node.connect() as client:
        expect(client, ("SELECT 2", "OK"))
        fill(client, 99)
        equal(transaction(client, HASHES, COUNT, "SWAPDB 2 3", COUNT), ["OK", [99], "OK", NO_INDEX])
        tool("backup", node.address, tmp_path / "backup")
    tool("restore", tmp_path / "backup", "--data", tmp_path / "data")
    with Server(data=tmp_path / "data") as node, node.connect() as client:
        expect(client, (COUNT, NO_INDEX), ("SELECT 3", "OK"), (COUNT, [99]))


@scenario()
def a_long_query_stalls_no_other_client_and_times_out(deployment):
    client = deployment.connect()
    fill(client, 20_000)
    expect(client, (HASHES, "OK"), (f"{COUNT} TIMEOUT 1", Error("Timeout")), (COUNT, [20_000]))
    query = ["FT.SEARCH", "h", "|".join(["%%%w12345%%%"] * 9000), "TIMEOUT", 3000]
    terms = deployment.terms()
    equal([transaction(client, query), deployment.terms()], [[Error("Timeout")], terms])
    client.send(encode(query))
    check(not has_reply(client, 0.5), "the query is short")
    expect(deployment.connect(), ("DEL k:1", 1), (COUNT, [19_999]))
    check(not has_reply(client), "the others have waited")
    equal(client.read_reply(), Error("Timeout"))


@scenario()
def a_user_finds_and_deletes_no_key_without_the_permission(deployment):
    expect(
        deployment.connect(),
        (HASHES, "OK"),
        ("HSET k:1 n 1", 1),
        ("ACL SETUSER some on nopass ~k:2* +@all", "OK"),
        ("ACL SETUSER reader on nopass %R~* +@search", "OK"),
        ("AUTH some any", "OK"),
        (COUNT, Error("NOPERM")),
        (script("return redis.call('FT.SEARCH', 'h', '*')"), Error("No permissions")),
        ("AUTH reader any", "OK"),
        ("FT.DROPINDEX h DD", Error("NOPERM")),
        (COUNT, [1]),
    )


@scenario()
def queries_agree_with_spread_keys_after_any_write():
    rng = random.Random(1)
    with Cluster() as cluster, cluster.nodes[0].connect() as writer, cluster.nodes[1].connect() as reader:
        expect(writer, (HASHES, "OK"))
        moves.move(cluster.nodes[0], "SPREAD", "k:", "FORCE")
        expect(writer, (DOCUMENTS, "OK"))
        matches = sum(compare_after_writes(rng, writer, reader) for _ in range(100))
        check(matches > 300, f"only {matches} matches")


@scenario(alone=True)
def a_node_answers_its_queries_before_it_stops():
    slow = "FT.AGGREGATE h * LOAD 1 n" + " APPLY timefmt(@n) AS x" * 200 + " GROUPBY 1 @x TIMEOUT 1000"
    with Server() as node, node.connect() as client:
        fill(client, 20_000)
        expect(client, (HASHES, "OK"), (COUNT, [20_000]))
        client.send(encode(slow.split()))
        eventually(lambda: b"queries_processed:2" in node.call("INFO", "search"), "the query has not begun")
        equal(node.terminate(), 0)
        check("SEARCH_TIMEOUT" in str(client.read_reply()), "the query has ended too early")


@scenario()
def a_hybrid_query_gives_each_of_its_lists_a_cursor(deployment):
    client, query = deployment.connect(), "FT.HYBRID i SEARCH x VSIM @v $v PARAMS 2 v 0 WITHCURSOR COUNT 1"
    create = "FT.CREATE i SCHEMA t TEXT v VECTOR FLAT 6 TYPE UINT8 DIM 1 DISTANCE_METRIC L2"
    expect(client, (create, "OK"), ("HSET a t x v 1", 2), ("HSET b t y v 0", 2))
    reply = client.call(*query.split())
    equal(reply[::2], ["SEARCH", "VSIM", "warnings"])
    loading = client.call(*query.split(), "LOAD", 1, "@t")
    expect(
        client,
        (f"FT.CURSOR READ i {reply[3]}", [[2, [b"__key", b"b", b"__score", b"1"]], reply[3]]),
        (f"FT.CURSOR READ i {reply[3]}", [[2, [b"__key", b"a", b"__score", b"0.5"]], 0]),
        (f"FT.CURSOR DEL i {reply[1]}", "OK"),
        (f"FT.CURSOR READ i {loading[1]}", [[1, [b"t", b"x"]], 0]),
        (f"{query} LIMIT 0 1", Error("other steps than LOAD")),
    )
