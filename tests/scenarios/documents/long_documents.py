"""Long documents on a node with little memory: each is indexed, refused, or named by the error of every query."""

import json
import random
import re
import resource

from support import caps, moves
from support.cluster import Cluster
from support.deployment import Error, expect, pipeline, script, transaction
from support.harness import check, contains, equal, scenario
from support.server import Server, eventually

CREATE = "FT.CREATE texts PREFIX 1 d: SCHEMA t TEXT g TAG"
REFUSED = Error("OOM an index lacks the memory for the words")
LEFT_OUT = Error("OOM the index lacks the memory for 'd:long'")
SMALL = ("HSET d:small t needle", 1)


def distinct_words(megabytes, separator=" "):
    """Words of five letters, each of which a stemmer shortens."""
    letters = "bcdfghjklmnpqrtvwxz0123456789aeiouy"
    count, base = int(megabytes * 1e6) // 6, len(letters)
    pairs = [one + other for one in letters for other in letters]
    return separator.join(f"{pairs[it % base**2]}{pairs[it // base**2 % base**2]}s" for it in range(count))


def prose(megabytes):
    rng = random.Random(1)
    words = ["the", "of", *(f"word{it:x}ing" for it in range(30_000))]
    return " ".join(rng.choices(words, [1 / (rank + 1) for rank in range(len(words))], k=int(megabytes * 1e6) // 9))


def found(node, query, *options):
    reply = node.call("FT.SEARCH", "texts", query, "NOCONTENT", "TIMEOUT", 200_000, "DIALECT", 2, *options, timeout=240)
    return sorted(reply[1:]) if isinstance(reply, list) else reply


def index_errors(node):
    fields = node.call("FT.INFO", "texts", timeout=240)
    return fields[fields.index("Index Errors") + 1][1::2]


def limited(mebibytes):
    """The command prefix for a limit that the test may raise."""
    return "prlimit", f"--data={mebibytes << 20}:"


@scenario(only_marline=True, seconds=400)
def a_long_text_that_fits_is_indexed_in_pieces_also_after_a_restart():
    with Server(data="data", prefix=caps.ulimit("data", 256)) as node:
        expect(node, (CREATE, "OK"), SMALL)
        equal(node.call("HSET", "d:long", "t", f"first {prose(16)} very last"), 1)
        for _ in range(2):
            equal([found(node, it) for it in ("needle", "first", '"very last"')], [[b"d:small"], *[[b"d:long"]] * 2])
            node.kill()
            node.start()


@scenario(only_marline=True, seconds=300)
def every_write_of_a_document_whose_words_do_not_fit_is_refused():
    words, tags = distinct_words(8), distinct_words(15, ",")
    with Server(prefix=caps.ulimit("data", 256)) as node, node.connect() as client:
        expect(client, (CREATE, "OK"), ("FT.CREATE json ON JSON PREFIX 1 d: SCHEMA $[*] AS t TEXT", "OK"), SMALL)
        equal(client.call("HSET", "outside", "t", words), 1)
        expect(client, ("JSON.SET document $ []", "OK"))
        for count, start in enumerate(range(0, len(words), 500_000), 1):
            equal(client.call("JSON.ARRAPPEND", "document", "$", json.dumps(words[start : start + 500_000])), [count])
        for command in (
            ("HSET", "d:long", "t", words),
            ("HSET", "d:small", "g", tags),
            ("HSETNX", "d:long", "t", words),
            ("RENAME", "outside", "d:long"),
            ("COPY", "outside", "d:long"),
            ("RESTORE", "d:long", 0, client.call("DUMP", "outside")),
            ("RENAME", "document", "d:long"),
            script("redis.call('SET', 'other', 1) redis.call('HSET', 'd:long', 't', ARGV[1])", words),
        ):
            equal(client.call(*command), REFUSED, command[0])
        equal(transaction(client, "SET other 1", ("HSET", "d:long", "t", words)), REFUSED)
        writing = script("redis.call('HSET', 'd:long', 't', ARGV[1])", words)
        equal(transaction(client, "DEL outside", writing), REFUSED)
        equal(sorted(client.call("KEYS", "*")), [b"d:small", b"document", b"outside"])
        expect(client, ("HGETALL d:small", [b"t", b"needle"]), ("DEL outside document", 2))
        equal(client.call("HSET", "d:long", "t", "needle", "unindexed", words), 2)
        equal(found(node, "needle"), [b"d:long", b"d:small"])


@scenario(only_marline=True, seconds=300)
def a_transaction_of_many_long_documents_that_fit_is_not_refused():
    text = "needle " + " ".join(f"word{it % 100}" for it in range(45_000))
    with Server(prefix=caps.ulimit("data", 256)) as node, node.connect() as client:
        expect(client, (CREATE, "OK"))
        equal(transaction(client, *(("HSET", f"d:{it}", "t", text) for it in range(40))), [1] * 40)
        expect(client, ("FT.SEARCH texts needle LIMIT 0 0", [40]))


@scenario(only_marline=True, seconds=400)
def a_stored_document_that_does_not_fit_is_named_and_indexed_when_there_is_memory():
    with Server(data="data", prefix=limited(256)) as node:
        equal(node.call("HSET", "d:long", "t", f"{distinct_words(10)} needle"), 1)
        expect(node, SMALL, (CREATE, "OK"))
        for is_restarted in (False, True):
            equal(found(node, "needle"), LEFT_OUT)
            equal(found(node, "needle", "ALLOWPARTIAL"), [b"d:small"])
            count, error, key = index_errors(node)
            equal([count, error[:3], key], [1, b"OOM", b"d:long"])
            eventually(lambda: 'such as "d:long" in "texts"' in node.process_log(), "the health names no key")
            contains(str(node.call("INFO", "NODES")), "kind=unindexed")
            expect(
                node, ("EXPIRE d:long 9000", 1), ("HSET d:long n 1", REFUSED), ("HSET d:small n 1", 1 - is_restarted)
            )
            if not is_restarted:
                node.kill()
                node.start()
        resource.prlimit(node.process.pid, resource.RLIMIT_DATA, (1 << 30, resource.RLIM_INFINITY))
        eventually(lambda: found(node, "needle") == [b"d:long", b"d:small"], "the document is left out", 200, 0.5)
        equal(index_errors(node)[0], 0)
        eventually(lambda: re.search("no longer the case: .* long documents", node.process_log()), "the finding stays")


@scenario(only_marline=True, seconds=400)
def all_queries_fail_until_a_document_that_does_not_fit_is_changed_or_gone():
    # Each of these fields has all numbers of the document, and the build takes 128 bytes for each.
    numbers = " ".join(f"$.n AS n{it} NUMERIC" for it in range(20))
    create = f"FT.CREATE texts ON JSON PREFIX 1 d: SCHEMA $.t AS t TEXT $.g AS g TAG {numbers}"
    queries = ("FT.SEARCH texts * LIMIT 0 0", "FT.AGGREGATE texts *", "FT.TAGVALS texts g", "FT.SPELLCHECK texts x")
    with Server(prefix=limited(256)) as node, node.connect() as client:
        equal(
            node.call("JSON.SET", "outside", "$", json.dumps({"n": list(range(100_000, 220_000))}), timeout=240), "OK"
        )
        expect(client, ('JSON.SET d:small $ {"t":"needle"}', "OK"))
        for remedy in ("JSON.SET d:long $ {}", "DEL d:long", "PEXPIRE d:long 1", "FT.DROPINDEX texts DD"):
            expect(client, ("COPY outside d:long REPLACE", 1), (create, "OK"))
            equal(found(node, "needle"), LEFT_OUT)
            expect(client, *((it, LEFT_OUT) for it in queries))
            equal(transaction(client, queries[0], f"{queries[0]} ALLOWPARTIAL"), [LEFT_OUT, [1]])
            expect(client, (script("return redis.call('FT.SEARCH', 'texts', '*')"), LEFT_OUT))
            check(node.call(*remedy.split(), timeout=240) in ("OK", 1), remedy)
            if not remedy.endswith("DD"):
                eventually(lambda: client.call("PTTL", "d:long") < 0, "the key does not expire")
                equal(found(node, "needle"), [b"d:small"], remedy)
                expect(client, ("FT.DROPINDEX texts", "OK"))
        expect(client, ("KEYS *", [b"outside"]))


@scenario(only_marline=True, seconds=120)
def an_accepted_document_beyond_a_limit_is_an_invalid_value_and_fails_no_query(server):
    nested = "[" * 100 + "1" + "]" * 100
    by_path = "ON JSON PREFIX 1 d: SCHEMA $..*..*..*..*..* AS n NUMERIC"
    by_filter = "ON JSON PREFIX 1 d: FILTER !exists(@n) SCHEMA $..*..*..*..*..* AS n NUMERIC"
    by_fields = "PREFIX 1 d: SCHEMA " + " ".join(f"g AS g{it} TAG" for it in range(400))
    small_json = ("JSON.SET", "d:small", "$", "1")
    for definition, small, costly in (
        (by_path, small_json, ("JSON.SET", "d:costly", "$", nested)),
        (by_path, small_json, ("JSON.SET", "d:costly", "$", f'[{nested},"{"x" * 300_000}"]')),
        (by_filter, small_json, ("JSON.SET", "d:costly", "$", nested)),
        (by_fields, ("HSET", "d:small", "g", "x"), ("HSET", "d:costly", "g", "x" * 200_000)),
    ):
        expect(server, ("FLUSHALL", "OK"), (f"FT.CREATE texts {definition}", "OK"))
        for command in (small, costly):
            check(server.call(*command, timeout=60) in ("OK", 1), definition[:60])
        equal(found(server, "*"), [b"d:small"], definition[:60])
        count, error, key = index_errors(server)
        equal([count, key], [1, b"d:costly"])
        contains(error.decode(), "too costly for the index")
        expect(server, ("FT.DROPINDEX texts DD", "OK"), ("KEYS *", [b"d:costly"]))


def check_oversized(node):
    """An index takes at most 64 MiB from one document. This one has nine fields with the same 8 MiB."""
    text, named = "x" * (8 << 20), Error("SEARCH_LIMIT_OVER The values of 'd:long'")
    schema = " ".join(f"t AS t{it} TEXT" for it in range(9))
    equal(node.call("HSET", "d:long", "t", text, timeout=120), 1)
    expect(node, SMALL, (f"FT.CREATE texts PREFIX 1 d: SCHEMA {schema}", "OK"))
    equal(found(node, "needle"), named)
    equal(found(node, "needle", "ALLOWPARTIAL"), [b"d:small"])
    equal(index_errors(node)[2], b"d:long")
    equal(node.call("HSET", "d:other", "t", text, timeout=120), Error("exceed a limit of an index"))
    expect(node, ("EXISTS d:other", 0), ("DEL d:long", 1))
    equal(found(node, "needle"), [b"d:small"])


def check_drop_with_oversized(node, short_documents):
    """The index has the nine fields of `check_oversized`."""
    schema = " ".join(f"t AS t{it} TEXT" for it in range(9))
    equal(node.call("HSET", "d:long", "t", "x" * (8 << 20), timeout=120), 1)
    with node.connect() as client:
        expect(client, *((f"HSET d:{it} t needle", 1) for it in range(short_documents)))
        expect(
            client, ("HSET d:invalid n word", 1), (f"FT.CREATE texts PREFIX 1 d: SCHEMA {schema} g TAG n NUMERIC", "OK")
        )
        contains(str(found(node, "needle")), "ALLOWPARTIAL")
        # Neither command has that option, and the transaction deletes nothing.
        for error in (client.call("FT.TAGVALS", "texts", "g"), *transaction(client, "FT.DROPINDEX texts DD")):
            contains(str(error), "The values of 'd:long' exceed a limit")
            check("ALLOWPARTIAL" not in str(error), error)
        expect(client, ("DBSIZE", short_documents + 2))
        equal(node.call("FT.DROPINDEX", "texts", "DD", timeout=120), "OK")
        expect(client, ("KEYS *", [b"d:invalid"]), ("FT._LIST", []), ("DEL d:invalid", 1))
    # The index does not know yet that it omits the document: during its first scan, and during its first build.
    create, drop = f"FT.CREATE texts PREFIX 1 d: SCHEMA {schema}", "FT.DROPINDEX texts DD"
    for is_pipelined in (True, False):
        equal(node.call("HSET", "d:long", "t", "x" * (8 << 20), timeout=120), 1)
        with node.connect(120) as client:
            if is_pipelined:
                equal(pipeline(client, create, drop), ["OK", "OK"])
            else:
                expect(client, (create, "OK"), (drop, "OK"))
            expect(client, ("KEYS *", []), ("FT._LIST", []))


@scenario(only_marline=True, seconds=300)
def a_document_beyond_the_limit_of_values_is_refused_or_named(server):
    check_oversized(server)


@scenario(only_marline=True, seconds=300)
def dropping_an_index_deletes_a_document_beyond_the_limit_of_values(server):
    for short_documents in (1, 1000):
        check_drop_with_oversized(server, short_documents)


@scenario(only_marline=True, seconds=120)
def dropping_an_index_ends_beside_writers_of_long_documents(server):
    expect(server, (CREATE, "OK"))

    def write(number):
        equal(type(server.call("HSET", f"d:{number % 5}", "t", f"{number} " + "x" * 300_000)), int)

    with moves.repeating(write, write, write):
        eventually(lambda: server.call("DBSIZE") == 5, "the writers have not begun")
        equal(server.call("FT.DROPINDEX", "texts", "DD", timeout=60), "OK")


@scenario(only_marline=True, seconds=400)
def dropping_an_index_deletes_a_document_beyond_the_limit_of_values_in_any_shard():
    with Cluster() as cluster:
        moves.move(cluster.nodes[0], "SPREAD", "d:", "FORCE")
        for short_documents in (1, 1500):
            check_drop_with_oversized(cluster.nodes[1], short_documents)


@scenario(only_marline=True, seconds=400)
def a_document_beyond_the_limit_of_values_is_refused_or_named_in_any_shard():
    with Cluster() as cluster:
        moves.move(cluster.nodes[0], "SPREAD", "d:", "FORCE")
        check_oversized(cluster.nodes[1])


@scenario(only_marline=True, seconds=400)
def three_nodes_index_distinct_words_that_fit_and_refuse_more():
    with Cluster(places=[("127.0.0.1", caps.ulimit("data", 384))] * 3) as cluster:
        node = cluster.nodes[0]
        expect(node, (CREATE, "OK"), SMALL)
        equal(node.call("HSET", "d:long", "t", distinct_words(15), timeout=120), REFUSED)
        equal(node.call("HSET", "d:long", "t", f"{distinct_words(3)} needle", timeout=120), 1)
        equal(found(node, "needle"), [b"d:long", b"d:small"])
        for it in cluster.nodes:
            eventually(
                lambda it=it: b"search_total_num_docs_in_indexes:2" in it.call("INFO", "all"), "no index", 120, 0.5
            )
            check(b"kind=unindexed" not in it.call("INFO", "NODES"), "a replica has left the document out")
