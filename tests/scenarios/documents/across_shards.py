"""Shards, moves and failovers do not show in the replies of queries. The reference is a standalone node."""

import base64
import contextlib
import itertools
import json
import random
import shutil
import signal
import struct
import subprocess

from support import http, moves
from support.balancer import balanced_cluster
from support.cluster import Cluster
from support.copying import tool
from support.deployment import Error, expect, pipeline, script, transaction, words
from support.harness import check, equal, scenario
from support.resp import ErrorReply, encode
from support.server import Server, eventually, marline_binary

DOCUMENTS = 200
WORDS = ["red", "green", "blue", "apple", "apples", "whale", "swim", "swimming", "frog", "jumps"]
FIELDS = {
    "n": "NUMERIC",
    "size": "NUMERIC SORTABLE",
    "tag": "TAG INDEXMISSING",
    "text": "TEXT",
    "place": "GEO",
    "v": "VECTOR FLAT 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2",
}
HASHES = "FT.CREATE h PREFIX 1 k: SCHEMA " + " ".join(f"{name} {kind}" for name, kind in FIELDS.items())
JSON = "FT.CREATE j ON JSON PREFIX 1 k: SCHEMA " + " ".join(f"$.{it} AS {it} {kind}" for it, kind in FIELDS.items())
COUNT = "FT.SEARCH h * LIMIT 0 0"
NO_INDEX = Error("Unknown index name")
VECTOR = ("PARAMS", 2, "v", struct.pack("<2f", 3.5, 4))
SEARCHES = [
    ("*", ""),
    ("*", "LIMIT 0 0"),
    ("*", "NOCONTENT LIMIT 190 50"),
    ("absent", ""),
    ("red|whale", "WITHSCORES NOCONTENT LIMIT 7 20"),
    ("swim* -frog ~@tag:{t1}", "WITHSCORES RETURN 1 text"),
    ('"red apple"|%whole%|only7', "WITHSCORES SCORER TFIDF NOCONTENT"),
    ("apple", "WITHSCORES SCORER BM25STD.NORM NOCONTENT"),
    ("@tag:{t1|t2} @n:[20 (150]", "SORTBY size DESC WITHSORTKEYS RETURN 1 n LIMIT 3 30"),
    ("ismissing(@tag)|@place:[5 5 200 km]", "SORTBY tag NOCONTENT LIMIT 0 99"),
    ("swím appl*", "IGNOREACCENTS EXPANDER SBSTEM WITHSCORES NOCONTENT"),
    ("swim apple", "RETURN 1 text HIGHLIGHT SUMMARIZE LEN 2 LIMIT 0 30"),
    ("*", "INKEYS 4 k:h1 k:h2 k:j1 k:j2"),
    ("*=>[KNN 15 @v $v AS d]", "SORTBY d RETURN 1 d LIMIT 2 99"),
    ("green=>[KNN 12 @v $v]", "SORTBY n WITHSCORES RETURN 1 n"),
    ("@v:[VECTOR_RANGE 5 $v]=>{$YIELD_DISTANCE_AS: d}", "SORTBY d RETURN 1 d"),
]
AGGREGATIONS = [
    ("*", "LOAD 2 @__key @n LIMIT 5 20"),
    ("*", "GROUPBY 1 @tag REDUCE COUNT 0 REDUCE AVG 1 @n REDUCE QUANTILE 2 @n 0.5 REDUCE COUNT_DISTINCT 1 @size"),
    ("red", "GROUPBY 1 @size REDUCE TOLIST 1 @n REDUCE FIRST_VALUE 4 @text BY @n DESC"),
    ("*", "LOAD 1 @n APPLY @n%7 AS rest FILTER @rest>2 GROUPBY 1 @rest REDUCE SUM 1 @n AS sum SORTBY 2 @sum DESC"),
    ("blue", "ADDSCORES LOAD 1 @__key SORTBY 2 @__score DESC MAX 15"),
    ("*=>[KNN 20 @v $v AS d]", "GROUPBY 0 REDUCE COUNT 0 REDUCE MAX 1 @d"),
]
FUSIONS = ["", "KNN 2 K 5 FILTER @n:[0,99] COMBINE LINEAR 4 ALPHA 0.5 BETA 0.5", "RANGE 2 RADIUS 9 LOAD 1 @n"]
# The other fields of FT.INFO depend on the segments.
INFO_FIELDS = ("index_name", "index_definition", "attributes", "num_docs", "hash_indexing_failures", "indexing")


def queries(index):
    return [
        *(("FT.SEARCH", index, text, *rest.split(), *VECTOR, "DIALECT", 2) for text, rest in SEARCHES),
        *(("FT.AGGREGATE", index, text, *rest.split(), *VECTOR, "DIALECT", 2) for text, rest in AGGREGATIONS),
        *(("FT.HYBRID", index, "SEARCH", "frog", "VSIM", "@v", "$v", *rest.split(), *VECTOR) for rest in FUSIONS),
        ("FT.TAGVALS", index, "tag"),
        ("FT.SPELLCHECK", index, "aple frog only"),
        ("FT.EXPLAIN", index, "apples -@n:[1 5]"),
        ("FT.INFO", index),
        ("FT._LIST",),
    ]


def succeed(target, *commands):
    """Returns the replies of a pipeline, in which no command may fail."""
    with target.connect() as client:
        replies = pipeline(client, *commands)
    equal([it for it in zip(commands, replies, strict=True) if isinstance(it[1], ErrorReply)], [], "errors")
    return replies


def fill(target):
    """Stores each document as a hash and as JSON. Many tie, some keys have a tag, and some cannot be indexed."""
    rng, commands = random.Random(1), [("HSET", f"k:invalid{n}", "n", "word") for n in range(5)]
    for n in range(DOCUMENTS):
        text, vector = " ".join(rng.choices(WORDS, k=rng.randint(1, 9))), [rng.randrange(9), rng.randrange(9)]
        fields = {"n": n, "size": rng.randrange(9), "text": f"{text} only{n}", "place": f"{n % 10},{n % 11}"}
        fields |= {"tag": f"t{n % 30}"} if n % 13 else {}
        name = n if n % 10 else f"{{user}}{n}"
        commands.append(("HSET", f"k:h{name}", *itertools.chain(*fields.items()), "v", struct.pack("<2f", *vector)))
        commands.append(("JSON.SET", f"k:j{name}", "$", json.dumps({**fields, "v": vector})))
    succeed(target, *commands)


@contextlib.contextmanager
def reference():
    with Server() as node:
        fill(node)
        succeed(node, HASHES, JSON, *queries("h"), *queries("j"))
        yield node


def check_replicas(cluster):
    """A query repairs a shard that lacks a definition, which only a recovery may cause."""
    cluster.wait_until_equal()
    lines = [line for node in cluster.nodes for line in (node.home / "log").read_text().splitlines()]
    equal([line for line in lines if "lack the index" in line], [], "repairs")


@contextlib.contextmanager
def spread_cluster():
    """The keys with a tag stay in `main`."""
    with balanced_cluster() as (cluster, balancer):
        moves.move(cluster.nodes[0], "SPREAD", "k:", "FORCE")
        succeed(balancer, HASHES, JSON)
        fill(balancer)
        check(len(moves.keys_by_shard(cluster)) >= 16, "the keys are not spread")
        yield cluster, balancer
        check_replicas(cluster)


def in_a_pipeline(target, commands):
    return succeed(target, *commands)


def in_resp3(target, commands):
    return succeed(target, "HELLO 3", *commands)[1:]


def in_a_transaction(target, commands):
    return succeed(target, "MULTI", *commands, "EXEC")[-1]


def in_scripts(target, commands):
    return succeed(target, *(script("return redis.call(unpack(ARGV))", *it) for it in commands))


def over_http(target, commands):
    def argument(it):
        return {"base64": base64.b64encode(it).decode()} if isinstance(it, bytes) else str(it)

    status, replies = http.Client(target).json("POST", "/v1/commands", [list(map(argument, it)) for it in commands])
    equal(status, 200, replies)
    return replies


def comparable(command, reply):
    """The reply without times and sizes."""
    if command[0] not in ("FT.HYBRID", "FT.INFO") or isinstance(reply, ErrorReply):
        return reply
    if isinstance(reply, list) and not isinstance(reply[0], tuple):
        reply = zip(reply[::2], reply[1::2], strict=True)
    fields = {name.decode() if isinstance(name, bytes) else name: value for name, value in dict(reply).items()}
    return [fields[it] for it in (INFO_FIELDS if command[0] == "FT.INFO" else ("total_results", "results"))]


def compare(single, *targets, send=in_a_pipeline, commands=None):
    commands = commands or queries("h") + queries("j")
    expected = send(single, commands)
    for target in targets:
        for command, reply, other in zip(commands, send(target, commands), expected, strict=True):
            equal(comparable(command, reply), comparable(command, other), f"{command} {send.__name__}")


def check_each_once(target, index="h", send=in_a_pipeline):
    (reply,) = send(target, [words(f"FT.SEARCH {index} * RETURN 1 n SORTBY n LIMIT 0 999")])
    check(isinstance(reply, list), reply)
    equal([reply[0], *(int(row[1]) for row in reply[2::2])], [DOCUMENTS, *range(DOCUMENTS)], "total and documents")


def rename(target, number):
    """Gives ten hashes other names, and then their own again."""
    pairs = [(f"k:h{n}", f"k:renamed{number}:{n}") for n in range(1, 100, 10)]
    succeed(target, *(("RENAME", old, new) for old, new in pairs), *(("RENAME", new, old) for old, new in pairs))


@scenario(only_marline=True)
def each_node_the_balancer_and_http_reply_like_a_single_node():
    with reference() as single, spread_cluster() as (cluster, balancer):
        for send in (in_a_pipeline, in_resp3, over_http):
            compare(single, *cluster.nodes, balancer, send=send)
        for command in ("FT.SEARCH no *", "FT.SEARCH h (", "FT.TAGVALS h n", "FT.AGGREGATE h * APPLY @no AS a", HASHES):
            error = single.call(*words(command))
            equal(error, Error())
            for target in (*cluster.nodes, balancer):
                with target.connect() as client:
                    expect(client, (command, error))


@scenario(only_marline=True)
def transactions_and_scripts_find_their_own_writes_in_all_shards():
    steps = """
        local counts = {}
        for n = 1, 9 do
            redis.call('HSET', 'k:new' .. n, 'n', -1)
            counts[n] = redis.call('FT.SEARCH', 'h', '@n:[-1 -1]', 'LIMIT', 0, 0)[1]
        end
        local found = redis.call('FT.SEARCH', 'h', '@n:[-1 -1]', 'NOCONTENT')
        return {counts, redis.call('DEL', unpack(found, 2)), redis.call('FT.SEARCH', 'h', '@n:[-1 -1]')}"""
    with reference() as single, spread_cluster() as (cluster, balancer):
        for n, target in enumerate((*cluster.nodes, balancer), 1):
            writes = f"DEL k:h{n} k:j{n}", f"HSET k:h1{n} text frog tag new{n}", f"RENAME k:j2{n} k:moved{n}"
            commands = [*map(words, (COUNT, *writes)), *queries("hj"[n % 2])]
            compare(single, target, send=in_a_transaction, commands=commands)
            compare(single, target, send=in_scripts, commands=queries("hj"[n % 2]))
            equal(succeed(target, script(steps)), [[list(range(1, 10)), 9, [0]]])
            own = HASHES.replace(" h ", " own "), "FT.SEARCH own red WITHSCORES NOCONTENT", "FT.DROPINDEX own"
            compare(single, target, send=in_a_transaction, commands=list(map(words, own)))
        compare(single, balancer)


@scenario(only_marline=True)
def a_cursor_continues_on_any_connection():
    def pages(*targets):
        ((page, cursor),), read = succeed(targets[0], query), []
        for target in itertools.cycle(reversed(targets)):
            read.append(page)
            if not cursor:
                return read
            ((page, cursor),) = succeed(target, f"FT.CURSOR READ h {cursor}")

    query = "FT.AGGREGATE h * LOAD 2 @__key @n WITHCURSOR COUNT 17"
    with reference() as single, spread_cluster() as (cluster, balancer):
        targets, expected = [*cluster.nodes, balancer], pages(single)
        equal(sum(len(page) - 1 for page in expected), DOCUMENTS)
        for first, other in itertools.permutations(targets, 2):
            equal(pages(first, other), expected)
            ((_, cursor),) = succeed(first, query)
            equal(succeed(other, f"FT.CURSOR DEL h {cursor}"), ["OK"])
            with first.connect() as client:
                expect(client, (f"FT.CURSOR READ h {cursor}", Error("Cursor not found")))


@scenario(only_marline=True)
def a_script_that_runs_again_leaves_no_cursor_of_its_earlier_runs():
    """Each search undoes a run. All runs together open more than the 1,024 cursors that a node may have."""
    steps = """
        local cursors = {}
        for n = 1, 100 do
            cursors[n] = redis.call('FT.AGGREGATE', 'h', '@n:[0 2]', 'LOAD', 1, '@n', 'WITHCURSOR', 'COUNT', 1)[2]
        end
        for n = 1, 2 do redis.call('FT.SEARCH', 'h', 'only' .. n) end
        return cursors"""
    with spread_cluster() as (_, balancer):
        for _ in range(6):
            (cursors,) = succeed(balancer, script(steps))
            equal(succeed(balancer, *(f"FT.CURSOR DEL h {it}" for it in cursors)), ["OK"] * 100)


@scenario(only_marline=True, counts_writes=True)
def a_query_finds_all_earlier_writes_and_no_later_one_of_its_pipeline():
    with spread_cluster() as (cluster, balancer):
        targets, keys = [*cluster.nodes, balancer], [f"k:new{n}" for n in range(20)]
        for target in targets:
            commands = [it for key in keys for it in (("HSET", key, "n", 1), COUNT)]
            counts = succeed(target, *commands, "RENAME k:new0 outside", COUNT, ("DEL", *keys), COUNT)[1::2]
            equal(counts, [[DOCUMENTS + it] for it in (*range(1, 21), 19, 0)])
        for n, (writer, reader) in enumerate(itertools.permutations(targets, 2), 1):
            succeed(writer, f"HSET k:new{n} n 1")
            equal(succeed(reader, COUNT), [[DOCUMENTS + 2 * n - 1]])
            succeed(writer, f"COPY k:new{n} k:copy{n}")
            equal(succeed(reader, COUNT), [[DOCUMENTS + 2 * n]])


@scenario(only_marline=True, counts_writes=True)
def renames_and_transactions_across_shards_are_seen_whole():
    def transfer(number):
        in_a_transaction(balancer, [f"HINCRBY k:h{2 + number % 8} size 1", f"HINCRBY k:h{12 + number % 7} size -1"])

    total = "FT.AGGREGATE h * GROUPBY 0 REDUCE SUM 1 @size"
    with spread_cluster() as (cluster, balancer):
        expected = succeed(balancer, total)
        with moves.repeating(lambda number: rename(cluster.nodes[number % 3], number), transfer):
            for number, target in enumerate([*cluster.nodes, balancer] * 25):
                check_each_once(target, send=in_a_pipeline if number % 9 else in_a_transaction)
                equal(succeed(target, total), expected)


@scenario(only_marline=True, counts_writes=True, seconds=240)
def each_key_is_found_once_during_moves():
    with reference() as single, balanced_cluster() as (cluster, balancer):
        node = cluster.nodes[0]
        fill(node)
        succeed(node, HASHES, JSON)
        moves.set_rate(node, 20_000)
        with moves.repeating(
            lambda number: check_each_once(cluster.nodes[number % 3], "hj"[number % 2]),
            lambda number: check_each_once(balancer, send=in_a_pipeline if number % 9 else in_scripts),
            lambda number: rename(balancer, number),
        ):
            for move in (("SPREAD", ""), ("RESHARD", 20), ("GATHER", "")):
                moves.move(node, *move, "FORCE")
        compare(single, balancer)
        check_replicas(cluster)


@scenario(only_marline=True)
def indexes_are_defined_before_during_and_after_a_spread():
    def define(*commands):
        equal(succeed(balancer, *commands), succeed(single, *commands))

    with Server() as single, balanced_cluster() as (cluster, balancer):
        node = cluster.nodes[0]
        fill(single)
        fill(node)
        define(HASHES, "FT.ALIASADD alias h", "FT.CREATE dropped SCHEMA n TAG", "SELECT 1", HASHES, "HSET k:1 n 1")
        moves.hold(node, "SPREAD", "k:", "FORCE", size=30)
        define(JSON, "FT.DROPINDEX dropped", "FT.ALTER h SCHEMA ADD size AS label TAG")
        compare(single, *cluster.nodes)
        compare(single, balancer, send=in_a_transaction)
        moves.finish(node)
        define(HASHES.replace(" h ", " late "))
        commands = queries("alias") + queries("j") + queries("late")
        commands += map(words, ("FT.TAGVALS h label", "SELECT 1", "FT.SEARCH h *"))
        compare(single, balancer, commands=commands)
        # The shards that the first move retires are in use again after the second.
        moves.move(node, "RESHARD", 4)
        define("FT.DROPINDEX late", JSON.replace(" j ", " late "), "FT.ALIASUPDATE alias j")
        moves.move(node, "RESHARD", 20)
        compare(single, balancer, commands=commands)
        check_replicas(cluster)


@scenario(only_marline=True)
def swaps_flushes_and_drops_reach_all_shards():
    with spread_cluster() as (cluster, balancer):
        for target in (*cluster.nodes, balancer):
            with target.connect() as client:
                replies = pipeline(client, COUNT, "SWAPDB 0 1", COUNT, "SELECT 1", COUNT, "SELECT 0")
                equal(replies, [[DOCUMENTS], "OK", NO_INDEX, "OK", [DOCUMENTS], "OK"])
                equal(transaction(client, COUNT, "SWAPDB 0 1", COUNT), [NO_INDEX, "OK", [DOCUMENTS]])
                expect(client, ("FT.DROPINDEX h", "OK"), (COUNT, NO_INDEX), (HASHES, "OK"), (COUNT, [DOCUMENTS]))
                replies = pipeline(client, "FT.DROPINDEX j DD", "KEYS k:j*", JSON, "FT.SEARCH j *", COUNT)
                equal(replies, ["OK", [], "OK", [0], [DOCUMENTS]])
                equal(pipeline(client, "FLUSHDB", COUNT, "FT._LIST"), ["OK", NO_INDEX, []])
                equal(pipeline(client, HASHES, JSON, COUNT), ["OK", "OK", [0]])
            fill(target)


@scenario(only_marline=True, counts_writes=True, seconds=240)
def clients_of_the_balancer_notice_no_failover():
    def write_and_count(number):
        replies = pipeline(client, f"JSON.SET k:new{number} $ {{}}", "FT.SEARCH j * LIMIT 0 0")
        equal(replies, ["OK", [DOCUMENTS + number + 1]])

    with spread_cluster() as (cluster, balancer), balancer.connect(120) as client:
        actions = write_and_count, lambda _: check_each_once(balancer), lambda number: rename(balancer, number)
        with moves.repeating(*actions):
            for node in cluster.nodes * 2:
                node.kill()
                check_each_once(balancer)
                check_each_once(balancer, send=in_a_transaction)
                node.start()
                cluster.wait_until_ready()
                check_each_once(node)


@scenario(only_marline=True, counts_writes=True, seconds=240)
def a_paused_node_causes_no_partial_or_stale_reply():
    with spread_cluster() as (cluster, balancer):
        for n, node in enumerate(cluster.nodes, 1):
            with node.connect() as client:
                node.process.send_signal(signal.SIGSTOP)
                check_each_once(balancer, "j")
                succeed(balancer, *(f"HSET k:new{n}:{it} n 1" for it in range(50)))
                client.send(encode(words(COUNT)))
                node.process.send_signal(signal.SIGCONT)
                equal(client.read_reply(), [DOCUMENTS + 50 * n])
            cluster.wait_until_ready()


@scenario(only_marline=True, seconds=240)
def indexes_survive_a_restart_and_a_backup(tmp_path):
    with reference() as single:
        with spread_cluster() as (cluster, balancer):
            tool("backup", cluster.nodes[0].address, tmp_path / "backup")
            for node in cluster.nodes:
                node.kill()
            for node in cluster.nodes:
                node.launch()
            cluster.wait_until_ready()
            eventually(balancer.knows_leaders, "the balancer does not know the leaders")
            compare(single, balancer)
        tool("restore", tmp_path / "backup", "--data", tmp_path / "data")
        with Server(data=tmp_path / "data") as node:
            compare(single, node)
            expect(node, ("FT.DROPINDEX h", "OK"), (COUNT, NO_INDEX), (HASHES, "OK"), (COUNT, [DOCUMENTS]))
        with Cluster() as cluster:
            tool("restore", tmp_path / "backup", "--into", cluster.nodes[0].address)
            compare(single, cluster.nodes[1])


@scenario(only_marline=True, seconds=240)
def each_of_a_thousand_clients_finds_its_own_write():
    with spread_cluster() as (cluster, balancer), contextlib.ExitStack() as stack:
        clients = [stack.enter_context(it.connect(300)) for it in [*cluster.nodes, balancer] * 250]
        for n, client in enumerate(clients):
            query = words(f"FT.SEARCH h client{n} NOCONTENT TIMEOUT 300000")
            client.send(encode(("HSET", f"k:client{n}", "text", f"client{n}")) + encode(query))
        for n, client in enumerate(clients):
            equal([client.read_reply(), client.read_reply()], [1, [1, b"k:client%d" % n]])
        equal(succeed(balancer, COUNT), [[DOCUMENTS + len(clients)]])


@scenario(seconds=60)
def a_function_reads_its_hits_without_repeating_its_query():
    library = """#!lua name=hits
        redis.register_function('sum', function()
            local hits, sum = redis.call('FT.SEARCH', 'h', '@n:[0 19]', 'NOCONTENT', 'LIMIT', 0, 20), 0
            for at = 2, #hits do sum = sum + redis.call('HGET', hits[at], 'n') end
            return sum
        end)"""
    with spread_cluster() as (_, balancer), balancer.connect() as client:
        expect(client, (("FUNCTION", "LOAD", library), b"hits"), ("FCALL sum 0", 190))


@scenario(seconds=60)
def queries_overtake_paused_writes():
    with spread_cluster() as (cluster, _), contextlib.ExitStack() as stack:
        for node in cluster.nodes:
            equal(node.call("CLIENT", "PAUSE", 600_000, "WRITE"), "OK")
            for number in range(16):
                stack.enter_context(node.connect()).send(encode(["SET", f"k:paused{number}", 1]))
        for node in cluster.nodes:
            check_each_once(node)
        for node in cluster.nodes:
            equal(node.call("CLIENT", "UNPAUSE"), "OK")


@scenario(seconds=60)
def shards_that_are_recovered_from_before_an_index_get_it(tmp_path):
    with Cluster(["--replicas", "1"], shards=3) as cluster:
        main = cluster.leader_of("0")
        others = [it for it in cluster.nodes if it is not main]
        fill(main)
        succeed(main, "FT.CREATE j SCHEMA other TAG")
        earlier = []
        for node in others:
            node.kill()
            earlier.append(shutil.copytree(node.data, tmp_path / str(node.number)))
            node.launch()
        cluster.wait_until_ready()
        succeed(main, "FT.DROPINDEX j", HASHES, JSON)
        # The next entry of `main` empties its outbox, which would repeat the definitions.
        succeed(main, COUNT, "SET b 1", "FT.ALIASADD alias h")
        for node in cluster.nodes:
            node.kill()
        tool("recover", main.data, *earlier)
        main.start()
        eventually(main.is_ready, "the recovered node is not ready")
        for index in "hj":
            equal(main.call("FT.SEARCH", index, "@n:[0 inf]", "LIMIT", 0, 0), [DOCUMENTS])
            check(f'lack the index "{index}"' in main.log_text(), "the shards had the definition")


@scenario(seconds=60)
def queries_are_in_the_slow_log_and_undone_runs_count_no_error():
    with spread_cluster() as (cluster, balancer):
        for node in cluster.nodes:
            succeed(node, "CONFIG SET slowlog-log-slower-than 1", "CONFIG SET slowlog-max-len 9999", "CONFIG RESETSTAT")
        succeed(balancer, "FT.TAGVALS h tag")
        logged = [it[3] for node in cluster.nodes for it in node.call("SLOWLOG", "GET", -1)]
        equal(logged.count([b"FT.TAGVALS", b"h", b"tag"]), 1)
        succeed(balancer, "MULTI", "FT.SEARCH h red", "EXEC")
        for node in cluster.nodes:
            check(b"total_error_replies:0" in node.call("INFO", "stats"), f"{node} has counted an error")


@scenario(seconds=60)
def a_query_on_prefixes_with_tags_needs_only_their_shards():
    # The tags `b`, `c` and `a` are in the shards 0, 1 and 2.
    with Cluster(["--replicas", "1"], shards=3) as cluster:
        main = cluster.leader_of("0")
        indexes = {"one": "1 k{c}", "two": "2 k{b} k{c}:", "open": "2 k{b} k{a"}
        succeed(main, *(f"FT.CREATE {name} PREFIX {it} SCHEMA t TEXT" for name, it in indexes.items()))
        succeed(main, *(f"HSET k{{{it}}}:1 t word" for it in "abc"))
        expect(main, ("FT.SEARCH open word NOCONTENT", [2, b"k{a}:1", b"k{b}:1"]))
        cluster.leader_of("2").kill()
        expect(main, ("FT.SEARCH one word NOCONTENT", [1, b"k{c}:1"]))
        expect(main, ("FT.SEARCH two word NOCONTENT", [2, b"k{b}:1", b"k{c}:1"]))
        expect(main, ("FT.SEARCH open word TIMEOUT 300", Error("Timeout")))


@scenario(counts_writes=True, seconds=120)
def the_keys_of_a_tag_are_found_while_it_moves():
    with Cluster() as cluster:
        node, tags = cluster.nodes[0], "abcd"
        succeed(node, *(f"FT.CREATE {it} PREFIX 1 {{{it}}} SCHEMA n TAG" for it in tags))
        succeed(node, *(f"HSET {{{it}}}{n} n 1" for it in tags for n in range(30)))
        counts = [f"FT.SEARCH {it} * LIMIT 0 0" for it in tags]
        with moves.repeating(*[lambda n: equal(succeed(cluster.nodes[n % 3], counts[n % 4]), [[30]])] * 3):
            for move in (("SPREAD", ""), ("RESHARD", 20), ("GATHER", ""), ("SPREAD", "")):
                moves.move(node, *move, "FORCE")
                equal(succeed(node, *counts), [[30]] * 4)


@scenario(seconds=120)
def indexes_survive_a_recovery_in_place(tmp_path):
    with reference() as single, Cluster(shards=3) as cluster:
        kept, reports = cluster.nodes[:2], tmp_path / "reports"
        fill(kept[0])
        succeed(kept[0], HASHES, JSON)
        cluster.wait_until_equal()
        for node in cluster.nodes:
            node.kill()
        for node in kept:
            with reports.open("a") as file:
                subprocess.run([marline_binary(), "recover", "--report", node.data], stdout=file, check=True)
        tool("recover", "--plan", reports)
        for node in kept:
            tool("recover", "--apply", node.data, reports)
        for node in kept:
            node.launch()
        eventually(lambda: all(it.is_ready() for it in kept), "the recovered nodes are not ready")
        compare(single, *kept)
