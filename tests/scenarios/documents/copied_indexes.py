"""`marline import`, `export`, `restore` and `unflush` carry documents, indexes and aliases."""

import contextlib
import subprocess

from support import moves
from support.cluster import Cluster
from support.copying import Tool, Tunnel, peer, tool, url
from support.deployment import Error, expect, pipeline
from support.dumps import document, dump, master, state
from support.harness import check, contains, equal, scenario
from support.server import REDIS_8, Server, eventually, marline_binary

# The flags of an index without options, and a field and its words.
PLAIN, NUMBER, SCHEMA = 0x73, ["n", 1, "$.n", 2, 0, -1], "SCHEMA $.n AS n NUMERIC"
RULE = "ON JSON PREFIX 1 k: SCORE 1 LANGUAGE english"
DEFINED = {
    0: [f"FT.CREATE j ON JSON {SCHEMA}", 'FT.ALTER j SCHEMA ADD $["é"] AS sortable TAG', "FT.ALIASADD a j"],
    3: ["FT.CREATE j PREFIX 1 SKIPINITIALSCAN KEEPDOCS TOKENIZER UNICODE SCHEMA t TEXT", "FT.SYNUPDATE j g boy child"],
}


def index(name, field=NUMBER, flags=PLAIN, end=(0, 0)):
    """The parts of an index in version 24 or later. `end`: those after its rule."""
    return [name, flags, 1, *field, "JSON", 1, "k:", 0, 0, 0, 0, 1.0, 0, 0, *end]


def definitions(node):
    with node.connect() as client:
        replies = {db: pipeline(client, f"SELECT {db}", "FT._DEFINITIONS")[1] for db in (0, 3)}
    return {db: [b" ".join(words).decode() for words in commands] for db, commands in replies.items() if commands}


def fill(node):
    with node.connect() as client:
        for db, commands in DEFINED.items():
            expect(client, *((it, "OK") for it in (f"SELECT {db}", *commands, 'JSON.SET k:1 $ {"n":1}')))


def check_and_flush(node):
    equal(definitions(node), DEFINED)
    expect(node, ("FT.SEARCH a * NOCONTENT", [1, b"k:1"]), ("FLUSHALL", "OK"))


def import_dump(node, items, *options, code=0):
    (node.home / "dump.rdb").write_bytes(dump(*items))
    return tool("import", *options, node.address, node.home / "dump.rdb", code=code)


@scenario(quick=True)
def documents_of_each_dump_version_are_imported_verified_and_indexed(server):
    items = [state("ft_index0", 26, 1, *index("j", end=(0, 1, "a"))), document("k:2", 2, b'{"n": 2}', 0)]
    items += [document("k:3", 3, b'{"n":3}'), document("k:4", 4, b"\xa1\x61n\x04")]
    contains(import_dump(server, items, "--verify"), "indexes created: 1\nimported: 3,")
    expect(server, ("FT.SEARCH a * NOCONTENT SORTBY n DESC", [3, b"k:4", b"k:3", b"k:2"]))
    with Tunnel(server) as tunnel:
        tunnel.on_request = b"DUMP", lambda: server.call("JSON.SET", "k:4", "n", 5)
        output = tool("import", "--overwrite", "--verify", tunnel.address, server.home / "dump.rdb", code=1)
        contains(output, "different: 1")


@scenario()
def all_options_are_converted_from_each_version_of_redisearch(server):
    for version in range(23, 28):
        is_old = version < 25
        graph = [1024, 8, 50, 20] if is_old else [8, 50, 20, 0.5] + [1] * (version == 27)
        fields = {
            "t TEXT WEIGHT 2.5 NOSTEM WITHSUFFIXTRIE INDEXEMPTY SORTABLE UNF": ["t", 0, 1, 0x163, 0, 0, 2.5],
            "x AS g TAG CASESENSITIVE SEPARATOR ; INDEXMISSING": ["g", 1, "x", 8, 0x200, -1, 7, b";"],
            "p GEO NOINDEX": ["p", 0, 4, 4, -1],
            "f VECTOR FLAT 6 TYPE FLOAT64 DIM 2 DISTANCE_METRIC IP": ["f", 0, 16, 0, -1, 16, 0, 1, 2, 1, 0]
            + [1024, 1024] * is_old,
            f"h VECTOR HNSW {14 - 2 * is_old} TYPE FLOAT16 DIM 3 DISTANCE_METRIC COSINE M 8 EF_CONSTRUCTION 50 "
            f"EF_RUNTIME 20{' EPSILON 0.5' * (not is_old)}": ["h", 0, 16, 0, -1, 6, 2, 1, 0, 3, 3, 2, 0, *graph],
        }
        if not is_old:
            words = "COMPRESSION LVQ4x8 TRAINING_THRESHOLD 2048 GRAPH_MAX_DEGREE 40 CONSTRUCTION_WINDOW_SIZE 99"
            parts = ["s", 0, 16, 0, -1, 4, 2, 3, 2048, 0, 1, 0, 0, 0x804, 40, 99, 0, 0, 0.0]
            fields[f"s VECTOR SVS-VAMANA 14 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2 {words}"] = parts
        rule = ["HASH", 2, "a:", "b:", 1, "@n>1", 1, "l", 1, "s", 1, "p", 0.5, 9] + [1] * (version > 23)
        parts = [1, "i", 0xAA, len(fields), *(it for own in fields.values() for it in own), *rule, 1, b"der", 0, 0]
        import_dump(server, [state("ft_index0", version, *parts)], "--replace")
        expected = (
            "FT.CREATE i ON HASH PREFIX 2 a: b: FILTER @n>1 LANGUAGE_FIELD l SCORE_FIELD s PAYLOAD_FIELD p SCORE 0.5 "
            f"LANGUAGE german {'INDEXALL ENABLE ' * (version > 23)}NOOFFSETS NOHL NOFREQS MAXTEXTFIELDS "
            f"STOPWORDS 1 der SCHEMA {' '.join(fields)}"
        )
        equal(definitions(server), {0: [expected]})


@scenario()
def an_import_names_the_indexes_that_it_loses_or_keeps(server):
    shapes = index("shapes", ["$.s", 0, 32, 0, -1, 1])
    synonyms = index("j", flags=PLAIN | 0x100, end=(1, "boy", 1, "group", 0, 0))
    items = [state("ft_index0", 24, 2, *shapes, *synonyms), document("k:1", 3, b"1")]
    output = import_dump(server, items, code=1)
    for text in ('skipped 1: index "shapes"', "SCHEMA $.s GEOSHAPE SPHERICAL", "--allow-loss", "imported: 1,"):
        contains(output, text)
    equal(definitions(server), {0: [f"FT.CREATE j {RULE} {SCHEMA}", "FT.SYNUPDATE j group boy"]})
    contains(import_dump(server, items, "--allow-loss"), 'left out: index "shapes"')
    expect(server, ("FT.CREATE shapes SCHEMA t TAG", "OK"))
    contains(import_dump(server, items), 'kept the target\'s index "shapes"')
    contains(definitions(server)[0], "FT.CREATE shapes SCHEMA t TAG")
    import_dump(server, [state("ft_index0", 21, 0)])
    whole = index("x")
    for version, count, parts in ((22, 1, whole), (28, 1, whole), (24, 1 << 60, whole), (24, 1, [*whole, 0])):
        unknown = state("ft_index0", version, count, *parts)
        contains(import_dump(server, [unknown], code=1), f'index "x" and {count - 1} more')
    for item in (unknown, state("Vk-Search", 1, b"opaque")):
        with master(dump(item), indexes=["x", "y"]) as source:
            contains(tool("import", server.address, source, code=1), 'skipped 1: index "y"')


@scenario(quick=True)
def an_import_fails_if_it_leaves_out_the_state_of_a_module(server):
    items = [state("other-mod", 1, b"opaque"), document("k:1", 3, b"1")]
    contains(import_dump(server, items, code=1), "skipped 1: the state of the module other-mod")
    contains(import_dump(server, items, "--allow-loss"), "left out: the state of the module other-mod")
    expect(server, ("JSON.GET k:1", b"1"))


@scenario(quick=True)
def an_import_succeeds_if_the_state_of_a_module_is_empty(server):
    with master(dump(state("other-mod", 1, 0), document("k:1", 3, b"1"))) as source:
        tool("import", server.address, source)
    expect(server, ("JSON.GET k:1", b"1"))


class WithoutTokenizer(Tunnel):
    """Makes a node refuse the option TOKENIZER as Redis does."""

    def forward(self, source, target, is_request, _is_cut):
        known, unknown = b"TOKENIZER", b"TOKENIZE_"
        with contextlib.suppress(OSError):
            while data := source.recv(1 << 16):
                target.sendall(data.replace(known, unknown) if is_request else data.replace(unknown, known))


@scenario()
def an_export_fails_if_its_target_lacks_an_option_of_an_index(server):
    expect(server, ("FT.CREATE h TOKENIZER UNICODE SCHEMA t TEXT", "OK"), ("HSET k t a", 1))
    with Server() as target, WithoutTokenizer(target) as tunnel:
        contains(tool("export", server.address, url(tunnel), code=1), 'skipped 1: TOKENIZER of index "h"')
        equal(definitions(target), {0: ["FT.CREATE h SCHEMA t TEXT"]})
        contains(tool("export", "--replace", "--allow-loss", server.address, url(tunnel)), "left out: TOKENIZER")


@scenario()
def an_import_follows_definitions_also_if_their_replies_are_lost(server):
    snapshot = dump(state("ft_index0", 24, 1, *index("old")), document("k:1", 3, b'{"n":0}'))
    create, alter, _ = DEFINED[0]
    commands = ["FT.CREATE j SCHEMA t TAG", create.replace("FT.CREATE", "_FT._CREATEIFNX"), "MULTI", "DEL k:2"]
    commands += ["FT._DROPINDEXIFX old _FORCEKEEPDOCS", "EXEC", alter.replace("FT.ALTER", "_FT._ALTERIFNX")]
    commands += ["_FT._ALIASADDIFNX b j", "ft.aliasupdate a j", "_FT._ALIASDELIFX b", "JSON.NUMINCRBY k:1 $.n 1"]
    for lost in (b"FT.CREATE", b"FT.ALTER", b"FT.DROPINDEX", b"FT.ALIASDEL"):
        with master(snapshot, commands) as source, Tunnel(server) as tunnel:
            tunnel.lose_reply_to = lost
            with Tool("import", "--follow", tunnel.address, source) as running:
                running.wait_for()
                contains(running.interrupt(), "indexes created: 1")
            equal(tunnel.lose_reply_to, None)
        equal(definitions(server), {0: DEFINED[0]})
        expect(server, ("JSON.GET k:1 n", b"1"), ("FLUSHALL", "OK"))


@scenario()
def an_imported_index_that_has_skipped_its_scan_deletes_no_keys(server):
    snapshot = dump(state("ft_index0", 24, 1, *index("old", flags=PLAIN | 0x1000)), document("k:1", 3, b'{"n":0}'))
    commands = [f"_FT._CREATEIFNX new ON JSON skipinitialscan {SCHEMA}"]
    commands += ["_FT._ALTERIFNX new SKIPINITIALSCAN SCHEMA ADD $.t TEXT", "FT.SYNUPDATE new g SKIPINITIALSCAN a b"]
    with master(snapshot, commands) as source, Tool("import", "--follow", server.address, source) as running:
        running.wait_for()
        running.interrupt()
    followed = [
        f"FT.CREATE new ON JSON KEEPDOCS {SCHEMA}",
        "FT.ALTER new SCHEMA ADD $.t TEXT",
        "FT.SYNUPDATE new g a b",
    ]
    equal(definitions(server), {0: [*followed, f"FT.CREATE old {RULE} KEEPDOCS {SCHEMA}"]})
    expect(server, *((f"FT.DROPINDEX {it} DD", Error("deletes no keys")) for it in ("old", "new")), ("EXISTS k:1", 1))


def copy_in_every_way(source, target, folder):
    tool("backup", source.address, folder / "backup")
    tool("restore", folder / "backup", "--data", folder / "restored")
    for arguments in (
        ("import", target.address, folder / "backup"),
        ("import", target.address, folder / "restored"),
        ("restore", folder / "backup", "--into", target.address),
        ("export", source.address, url(target)),
    ):
        contains(tool(*arguments), "indexes created: 2")
        check_and_flush(target)
    output = tool("export", source.address, folder / "dump.rdb")
    contains(output, "dump.rdb.indexes")
    contains(output, "Redis has no TOKENIZER")
    contains(output, "Redis has no KEEPDOCS")
    tool("import", target.address, folder / "dump.rdb")
    commands = (folder / "dump.rdb.indexes").read_bytes()
    subprocess.run([marline_binary(), "cli", "-p", str(target.port)], input=commands, check=True)
    check_and_flush(target)
    check_and_flush(source)
    tool("unflush", source.address)
    equal(definitions(source), DEFINED)


@scenario()
def every_copy_of_a_node_has_its_indexes(server, tmp_path):
    with Server(options=["--shards", 2], data="data") as source:
        fill(source)
        copy_in_every_way(source, server, tmp_path)
        source.terminate()
        tool("import", server.address, source.data)
        check_and_flush(server)
        source.start()
        pipeline(source.connect(), "FLUSHDB", "SELECT 3", "FT.DROPINDEX j")
        tool("unflush", source.address)
        equal(definitions(source), {0: DEFINED[0]})


@scenario(seconds=90)
def every_copy_of_a_spread_cluster_has_its_indexes(server, tmp_path):
    with Cluster() as cluster:
        fill(cluster.nodes[0])
        moves.move(cluster.nodes[0], "SPREAD", "k:", "FORCE")
        copy_in_every_way(cluster.nodes[0], server, tmp_path)


@scenario()
def an_export_follows_definitions_and_restores_them_after_a_flush_of_the_target(server):
    with Server(data="data") as source:
        fill(source)
        expect(server, ("FT.CREATE j SCHEMA other TAG", "OK"))
        with Tool("export", "--follow", "--replace", "--verify", source.address, url(server)) as running:
            running.wait_for()
            check_and_flush(server)
            running.wait_for_again()
            equal(definitions(server), DEFINED)
            changes = ["ft.create h SCHEMA t TAG", "FT.ALIASUPDATE a h", "FT.ALTER h SCHEMA ADD u TAG"]
            for change in (*changes, "FT.ALIASDEL a", "SWAPDB 0 3", "FT.DROPINDEX j", "FLUSHALL"):
                expect(source, (change, "OK"))
                eventually(lambda: definitions(server) == definitions(source), f"{change} does not arrive", 30)
            expect(source, ("FT.CREATE last KEEPDOCS SCHEMA t TAG", "OK"))
            running.interrupt()
        equal(definitions(server), {0: ["FT.CREATE last KEEPDOCS SCHEMA t TAG"]})


@scenario()
def an_export_to_a_server_without_search_names_the_index(server):
    expect(server, ("FT.CREATE h SCHEMA t TAG", "OK"), ("HSET k t a", 1))
    with peer(REDIS_8) as target:
        contains(tool("export", server.address, url(target), code=1), 'skipped 1: index "h"')
        check(target.call("EXISTS", "k"), "the key is missing")
        contains(tool("export", "--replace", "--allow-loss", server.address, url(target)), 'left out: index "h"')
        with Tool("export", "--follow", "--replace", server.address, url(target)) as running:
            running.wait_for()
            expect(target, ("FLUSHALL", "OK"))
            running.wait_for_again()
            expect(server, ("SET last 1", "OK"))
            contains(running.interrupt(code=1), 'skipped 1: index "h"')
        expect(target, ("EXISTS k last", 2))


@scenario()
def an_export_that_may_not_read_definitions_fails_unless_there_are_none(server):
    expect(server, ("SET k v", "OK"), ("ACL SETUSER default -ft._definitions", "OK"))
    with Server() as target:
        check("index" not in tool("export", server.address, url(target)), "a warning without an index")
        expect(server, ("FT.CREATE h SCHEMA t TAG", "OK"), ("FT.SEARCH h *", [0]))
        contains(tool("export", "--replace", server.address, url(target), code=1), "all search indexes: NOPERM")
        expect(server, ("ACL SETUSER default -info", "OK"))
        contains(tool("export", "--replace", server.address, url(target), code=1), "if the source has any: NOPERM")


@scenario()
def followed_definitions_delete_neither_keys_nor_other_indexes_of_the_target(server):
    own, created = "FT.CREATE own SCHEMA t TAG", "FT.CREATE a SCHEMA t TAG"
    expect(server, (own, "OK"), ("FT.ALIASADD a own", "OK"), ("HSET k t x", 1))
    with master(dump(), [created, "FT._DROPINDEXIFX a DD"]) as source:
        contains(tool("import", "--follow", server.address, source, code=1), "without naming the deleted documents")
    equal((definitions(server), server.call("EXISTS", "k")), ({0: [created, own]}, 1))


@scenario()
def an_import_has_the_dictionaries_and_follows_their_words_and_synonyms(server):
    words = [3, "old", 1.0, "x" * 300, 1.0, "kept", 1.0]
    snapshot = dump(state("ft_index0", 24, 1, *index("j")), state("scdtype00", 1, 1, "d", *words))
    commands = ["FT.DICTADD d new", "FT.DICTDEL d old", "FT.SYNUPDATE j g a b"]
    follow = ("import", "--follow", "--allow-loss", server.address)
    with master(snapshot, commands) as source, Tool(*follow, source) as running:
        running.wait_for()
        contains(running.interrupt(), "left out: dictionary")
    expect(server, ("FT.DICTDUMP d", [b"kept", b"new"]), ("FT.SYNDUMP j", [b"a", [b"g"], b"b", [b"g"]]))
    expect(server, ("FT.SUGADD s word 1 PAYLOAD p", 1))
    with Server() as target:
        tool("export", "--verify", server.address, url(target))
        equal(definitions(target), definitions(server))
        expect(target, ("FT.SUGGET s w WITHPAYLOADS", [b"word", b"p"]))
        expect(target, ("FLUSHALL", "OK"), ("FT.DICTADD d own", 1))
        with Tool("export", "--follow", server.address, url(target)) as running:
            running.wait_for()
            expect(server, ("FT.DICTDEL d kept", 1))
            eventually(lambda: target.call("FT.DICTDUMP", "d") == [b"new", b"own"], "the words differ", 30)
            running.interrupt()
