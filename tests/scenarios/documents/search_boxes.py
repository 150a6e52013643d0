"""Suggestions, synonyms, dictionaries and the default dialect: durable, permitted, and equal on all shards."""

import json
import random
import re
import sys

import glide_sync as glide
import redis
from redis.commands.search.query import Query
from redis.commands.search.suggestion import Suggestion

from support import caps, moves
from support.balancer import balanced_cluster
from support.cluster import Cluster
from support.deployment import OOM, Error, expect, pipeline, script, transaction
from support.harness import check, contains, equal, run, scenario
from support.loading import load
from support.server import ROOT, Server, eventually
from support.terminal import code_blocks

WRITES = [
    ("FT.CREATE i PREFIX 1 k: TOKENIZER UNICODE SCHEMA t TEXT", "OK"),
    *((f"HSET k:{it} t «Été»{it}’sun", 1) for it in range(20)),
    ("FT.SYNUPDATE i g summer été", "OK"),
    ("FT.DICTADD k:d sunny suns", 2),
    ("FT.DICTDEL k:d suns none", 1),
    ("FT.SUGADD k:s Summer 1 PAYLOAD p", 1),
    ("FT.SUGADD k:s sun 1", 2),
    ("FT.SUGADD k:s Summer 4 INCR", 2),
]
READS = [
    (("FT.SEARCH", "i", "summer 7", "HIGHLIGHT"), [1, b"k:7", [b"t", "«<b>Été</b>»<b>7</b>’sun".encode()]]),
    ("FT.SYNDUMP i", [b"summer", [b"g"], "été".encode(), [b"g"]]),
    ("FT.SPELLCHECK i sunn TERMS INCLUDE k:d", [["TERM", b"sunn", [[b"1", b"sun"], [b"0", b"sunny"]]]]),
    ("FT.SPELLCHECK i sunny TERMS EXCLUDE k:d", []),
    ("FT.DICTDUMP k:d", [b"sunny"]),
    ("FT.SUGGET k:s SU WITHPAYLOADS", [b"Summer", b"p", b"sun", None]),
    ("FT.SUGGET k:s somm FUZZY", [b"Summer"]),
    ("FT.SUGLEN k:s", 2),
]


def check_reads(client):
    expect(client, *READS)
    commands, replies = zip(*READS, strict=True)
    equal(transaction(client, *commands), list(replies))
    equal(client.call(*script("return redis.call(unpack(ARGV))", *commands[0])), replies[0])


@scenario(only_marline=True, quick=True)
def a_node_keeps_them_in_its_log_and_its_snapshots():
    with Server(data="data") as node:
        expect(node, *WRITES)
        for command in ("PING", "SAVE"):
            node.call(command)
            node.kill()
            node.start()
            with node.connect() as client:
                check_reads(client)
        expect(node, ("FLUSHDB", "OK"), ("FT.DICTDUMP k:d", []), ("FT.SUGGET k:s s", []))


@scenario(only_marline=True, seconds=180)
def they_are_the_same_after_a_spread_and_each_failover():
    with balanced_cluster() as (cluster, balancer), balancer.connect(60) as client:
        expect(client, *WRITES)
        moves.move(cluster.nodes[0], "SPREAD", "k:", "FORCE")
        for node in cluster.nodes:
            node.kill()
            check_reads(client)
            node.start()
            cluster.wait_until_ready()
        expect(client, ("FT.SYNUPDATE i h sun star", "OK"), ("FT.SEARCH i star LIMIT 0 0", [20]))
        results, profile = client.call("FT.PROFILE", "i", "SEARCH", "QUERY", "sun", "LIMIT", 0, 0)
        equal(results, [20])
        contains(repr(profile), "'Results processed', 20")
        cluster.wait_until_equal()


@scenario(only_marline=True)
def a_user_needs_the_keys_of_the_index_and_the_name_of_the_dictionary(server):
    expect(server, *WRITES, ("FT.DICTADD secret word", 1))
    with server.connect() as client:
        expect(client, ("ACL SETUSER own on nopass ~k:* +@search +auth", "OK"))
        expect(client, ("ACL SETUSER other on nopass ~x:* +@search +auth", "OK"), ("AUTH own any", "OK"), *READS)
        secret = ["FT.DICTDUMP secret", "FT.DICTADD secret a", "FT.SPELLCHECK i wor TERMS INCLUDE secret"]
        expect(client, *((it, Error("NOPERM")) for it in (*secret, "FT.CONFIG SET DEFAULT_DIALECT 2")))
        further = ["FT.SYNUPDATE i g a", "FT.EXPLAIN i a", "FT.PROFILE i SEARCH QUERY *", "FT.DICTDEL k:d sunny"]
        expect(client, ("AUTH other any", "OK"), *((it, Error("NOPERM")) for it in further + [it[0] for it in READS]))


@scenario(only_marline=True)
def bad_input_changes_nothing(server):
    expect(server, *WRITES)
    for command in (
        "FT.SUGADD k:s a nan",
        "FT.SUGADD k:s a 1 PAYLOAD",
        ("FT.SUGADD", "k:s", "a" * 1025, 1),
        ("FT.SUGADD", "k:s", b"\xff", 1),
        "FT.SUGADD k:1 a 1",
        "FT.SUGGET k:s a MAX 0",
        "FT.SYNUPDATE none g a",
        ("FT.SYNUPDATE", "i", "g", "new", "a" * 257),
        ("FT.DICTADD", "k:d", "new", "a" * 257),
        "FT.SPELLCHECK i a DISTANCE 5",
        "FT.SPELLCHECK i b TERMS INCLUDE none",
        "FT.SEARCH i sun HIGHLIGHT TAGS a",
        "FT.CREATE j TOKENIZER other SCHEMA t TEXT",
        "FT.CONFIG SET DEFAULT_DIALECT 5",
        "FT.CONFIG SET MINPREFIX 2",
    ):
        expect(server, (command, Error()))
    expect(server, *READS)


@scenario(only_marline=True)
def long_marks_of_many_texts_in_one_document_get_an_error():
    with Server(prefix=caps.ulimit("data", 512)) as node:
        document = json.dumps({"t": ["puma"] * 10_000})
        expect(node, ("FT.CREATE j ON JSON SCHEMA $.t AS t TEXT", "OK"), (("JSON.SET", "d", "$", document), "OK"))
        for style in (("HIGHLIGHT", "TAGS", "<" * 400_000, ">"), ("SUMMARIZE", "SEPARATOR", "." * 400_000)):
            expect(node, (("FT.SEARCH", "j", "puma", "RETURN", 1, "t", *style), OOM))
        equal(node.call("FT.SEARCH", "j", "puma", "RETURN", 1, "t", "HIGHLIGHT")[2][1].count(b"<b>puma</b>"), 10_000)


@scenario(only_marline=True, seconds=240)
def synonyms_and_words_that_the_replicas_cannot_hold_are_refused():
    words = [f"w{it}" for it in range(1_000_000)]
    with Cluster(places=[("127.0.0.1", caps.ulimit("data", 256))] * 3, shards=16) as cluster:
        with cluster.nodes[0].connect(60) as client:
            expect(client, ("FT.CREATE i SCHEMA t TEXT", "OK"), ("HSET k t w1", 1))
            expect(client, (("FT.SYNUPDATE", "i", "g", *words[:100_000]), OOM), ("FT.SYNDUMP i", []))
            expect(client, (("FT.SYNUPDATE", "i", "g", *words[:5000]), "OK"))
            equal(transaction(client, "FT.SEARCH i w2 NOCONTENT"), [[1, b"k"]])
            changed = ["FT.SYNUPDATE i h w1 other", "FT.SEARCH i other NOCONTENT"]
            equal(transaction(client, *changed), ["OK", [1, b"k"]])
            expect(client, *((("SET", f"value:{it}", bytes(500_000)), "OK") for it in range(130)))
            # Two of the nodes have to forward it.
            for node in cluster.nodes:
                equal(node.call("FT.DICTADD", "d", *words, timeout=60), OOM)
            expect(client, (("FT.DICTADD", "d", *words[:50_000]), 50_000))
        cluster.wait_until_equal()


@scenario(only_marline=True, seconds=120)
def the_default_dialect_holds_on_all_nodes():
    query = ("FT.SEARCH", "i", "-@deleted:{y} @tenant:{p}", "LIMIT", 0, 0)
    with balanced_cluster() as (cluster, balancer), balancer.connect() as client:
        moves.move(cluster.nodes[0], "SPREAD", "k:", "FORCE")
        expect(client, ("FT.CREATE i SCHEMA deleted TAG tenant TAG", "OK"))
        pipeline(client, *(f"HSET k:{it} tenant {'pq'[it % 2]}" for it in range(40)))
        expect(client, (query, [40]), ("FT.CONFIG SET DEFAULT_DIALECT 2", "OK"), ((*query, "DIALECT", 1), [40]))
        equal(transaction(client, query), [[20]])
        for node in cluster.nodes:
            expect(node, (query, [20]), ("FT.CONFIG GET default_*", [["DEFAULT_DIALECT", b"2"]]))
        expect(client, ("CONFIG SET search-default-dialect 1", "OK"))
        eventually(lambda: client.call(*query) == [40], "the setting has no effect")


@scenario(only_marline=True)
def redis_py_reads_the_replies(server):
    expect(server, *WRITES)
    with redis.Redis(port=server.port, protocol=2, decode_responses=True) as client:
        index = client.ft("i")
        equal(index.sugadd("k:s", Suggestion("sunset", 9, "late")), 3)
        equal([it.payload for it in index.sugget("k:s", "suns", with_scores=True, with_payloads=True)], ["late"])
        equal(index.spellcheck("sunn"), {"sunn": [{"score": "1", "suggestion": "sun"}]})
        equal(index.syndump(), {"summer": ["g"], "été": ["g"]})
        equal(index.search(Query("7").highlight(tags="[]").summarize()).docs[0].t, "Été»[7]’sun... ")
        equal(index.profile(Query("7"))[0].total, 1)
        contains(index.explain("sun"), "UNION {")


@scenario(only_marline=True)
def glide_searches_in_resp2(server):
    def connect(protocol):
        addresses = [glide.NodeAddress("127.0.0.1", server.port)]
        return glide.GlideClient.create(
            glide.GlideClientConfiguration(addresses, protocol=protocol, request_timeout=10_000)
        )

    expect(server, *WRITES)
    client = connect(glide.ProtocolVersion.RESP2)
    try:
        equal(glide.ft.search(client, "i", "7", None), [1, {b"k:7": {b"t": "«Été»7’sun".encode()}}])
        equal(glide.ft.info(client, "i")[b"index_name"], b"i")
        equal(glide.ft.list(client), [b"i"])
    finally:
        client.close()


@scenario(only_marline=True, quick=True)
def the_guide_builds_a_search_box_from_a_loaded_file(server):
    table, _ = code_blocks("docs/loading.md")
    load(
        server,
        table.text + "0,,1990\n4,<i>Matrix</i> & sons,2002\n5,It,2017\n6,Zürich by the Sea,2015\n",
        "--prefix",
        "movie:",
        "--key",
        "id",
        "--index",
        "movies",
    )
    guide = (ROOT / "docs/documents.md").read_text().split("## A search box")[1]
    program = re.search(r"```python\n(.*?)```", guide, re.DOTALL)[1].replace("8001", str(server.port))
    for typed, output in {
        "AMÉ": "['Amélie']\n<b>Amélie</b>",
        "ocean's el": '["Ocean\'s Eleven"]\n<b>Ocean</b>&#x27;<b>s</b> <b>Eleven</b>',
        "sons) mat": "[]\n&lt;i&gt;<b>Matrix</b>&lt;/i&gt; &amp; <b>sons</b>",
        "It": "['It', 'The Matrix']\n<b>It</b>",
        "zurich by th": "['Zürich by the Sea']\n<b>Zürich</b> <b>by</b> <b>the</b> Sea",
    }.items():
        equal(run(sys.executable, "-c", program, typed).strip(), output)


def typed_query(text, words="prefix"):
    return (f"@title:($q=>{{$words: {words}}})", "PARAMS", 2, "q", text, "DIALECT", 2)


def found(client, *query):
    """The ids of the matches in the index `i`."""
    keys = client.call("FT.SEARCH", "i", *query, "NOCONTENT", "LIMIT", 0, 100)[1:]
    return sorted(int(key.split(b":")[1]) for key in keys)


def shown(client, *query):
    """The titles of the matches, with brackets around the marks."""
    reply = client.call("FT.SEARCH", "i", *query, "RETURN", 1, "title", "HIGHLIGHT", "TAGS", "[", "]")
    return sorted(title.decode() for _, title in reply[2::2])


def index_titles(client, *titles):
    expect(client, ("FT.CREATE i TOKENIZER UNICODE STOPWORDS 0 SCHEMA title TEXT", "OK"))
    expect(client, *((("HSET", f"k:{number}", "title", title), 1) for number, title in enumerate(titles)))


@scenario(only_marline=True, quick=True)
def a_loaded_title_is_found_after_each_typed_letter(server):
    titles = ["It", "To Be or Not to Be", "The Lord of the Rings", "Into the Wild", "Their Finest", "As It Is"]
    titles += ["Ocean's Eleven", "Die Straße", "Amélie", "北京的夏天", "รักแห่งสยาม", "流浪地球2"]
    rows = "".join(f"{number},{title}\n" for number, title in enumerate(titles))
    load(server, "id,title\n" + rows, "--prefix", "k:", "--key", "id", "--index", "i")
    with server.connect() as client:
        for number, title in enumerate(titles):
            for text in (title[:end] for end in range(1, len(title) + 1)):
                for options in ((), ("IGNOREACCENTS",)):
                    check(number in found(client, *typed_query(text), *options), f"{text} does not find {title}")


@scenario(only_marline=True, quick=True)
def accents_count_unless_the_query_ignores_them(server):
    index_titles(server, "Zürich", "Zurich", "Zug", "Łódź", "Two cafés", "Œuvre", "Ελλάδα", "ไม้", "ไม่", "Zürichsee")
    for query, exact, ignoring in [
        ("zurich", [1], [0, 1]),
        ("ZÜRICH", [0], [0, 1]),
        ("zur*", [1], [0, 1, 9]),
        ("*urich", [1], [0, 1]),
        ("%lods%", [], [3]),
        ("lodz", [], [3]),
        ("cafe", [], [4]),
        ('"two cafes"', [], [4]),
        ("o*", [], [5]),
        ("ελλαδα", [], [6]),
        ("ไม้", [7], [7]),
    ]:
        equal([found(server, query), found(server, query, "IGNOREACCENTS")], [exact, ignoring], query)
    equal(shown(server, "cafe | lodz", "IGNOREACCENTS"), ["Two [cafés]", "[Łódź]"])


@scenario(only_marline=True, quick=True)
def words_and_prefixes_without_accents_find_what_a_scan_finds(server):
    draw, plain = random.Random(1), str.maketrans({"ä": "a", "é": "e", "æ": "ae", "ø": "o"})
    words = ["".join(draw.choices("aäeéæoøz", k=draw.randint(1, 4))) for _ in range(100)]
    with server.connect() as client:
        index_titles(client, *words)
        for word in words:
            for star, matches in (("", str.__eq__), ("*", str.startswith)):
                expected = [at for at, it in enumerate(words) if matches(it.translate(plain), word.translate(plain))]
                equal(found(client, word + star, "IGNOREACCENTS", "VERBATIM"), expected, word + star)


@scenario(only_marline=True, quick=True)
def a_chinese_or_thai_word_matches_only_its_letters_in_a_row(server):
    index_titles(server, "北京在北方", "东京以北", "ไปตลาด", "ตาลด")
    for words in ("all", "any", "prefix"):
        for text, expected in (("北京", [0]), ("北 京", [0, 1]), ("ตลาด", [2])):
            equal(found(server, *typed_query(text, words)), expected, f"{words} of {text}")
    equal(shown(server, *typed_query("北京")), ["[北][京]在北方"])
    equal(shown(server, "北京"), ["[北][京]在北方"])


@scenario(only_marline=True, quick=True)
def the_excerpt_of_a_phrase_query_has_the_phrase(server):
    filler = "word " * 30
    index_titles(server, f"tea is not green. {filler}" * 4 + f"green tea {filler}")
    expect(server, (("HSET", "k:1", "title", "green x x x x x x x green tea"), 1))
    excerpts = shown(server, '"green tea"', "SUMMARIZE", "FRAGS", 1, "LEN", 2)
    equal(excerpts, ["[green] x x x x x x x [green] [tea]... ", "word [green] [tea] word... "])


@scenario(only_marline=True, quick=True)
def an_expander_chooses_between_synonyms_and_stems(server):
    index_titles(server, "boy", "child", "boys")
    expect(server, ("FT.SYNUPDATE i g boy child", "OK"))
    for name, expected in (("SYNONYM", [0, 1]), ("SBSTEM", [0, 2]), ("DEFAULT", [0, 1, 2])):
        equal(found(server, "boy", "EXPANDER", name), expected, name)
    expect(server, *((f"FT.SEARCH i boy EXPANDER {name}", Error()) for name in ("PHONETIC", "other")))
