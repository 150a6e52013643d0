"""`marline import` creates the indexes of valkey-search, and those of a cluster."""

from support.copying import Tool, tool
from support.deployment import expect
from support.dumps import document, dump, master, state
from support.harness import contains, equal, scenario
from support.resp import as_bytes, encode

VALKEY = state("Vk-Search", 1, b"opaque")


def reply(value):
    if isinstance(value, list):
        return b"*%d\r\n" % len(value) + b"".join(map(reply, value))
    return (b":%s\r\n" if isinstance(value, int) else b"+%s\r\n") % as_bytes(value)


def described(fields, *more, prefix="k:"):
    """The reply of valkey-search to FT.INFO. Each field has its name, and then the words after `type`."""
    rule = ["key_type", "JSON", "prefixes", [prefix], "default_score", "1", "score_field", ""]
    attributes = [["identifier", f"$.{name}", "attribute", name, "type", *rest] for name, *rest in fields]
    return {b"FT.INFO": reply(["index_name", "j", "index_definition", rule, "attributes", attributes, *more])}


def definitions(node):
    return [b" ".join(words).decode() for words in node.call("FT._DEFINITIONS")]


@scenario()
def the_fields_of_each_version_of_valkey_search_are_converted(server):
    space, graph = ["distance_metric", "L2", "data_type", "FLOAT32"], ["ef_construction", 50, "ef_runtime", 20]
    vector = "TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2"
    hnsw, nested = (
        f"VECTOR HNSW 12 {vector} M 8 EF_CONSTRUCTION 50 EF_RUNTIME 20",
        ["dimensions", 2, *space, "algorithm"],
    )
    fields = [
        (["type", "NUMERIC", "size", "1"], "NUMERIC"),
        (["a", "TAG", "SEPARATOR", ";", "CASESENSITIVE", "size", "0"], "TAG SEPARATOR ; CASESENSITIVE"),
        (["b", "TAG", "SEPARATOR", ",", "CASESENSITIVE", "0", "size", "0"], "TAG SEPARATOR ,"),
        (["t", "TEXT", "WITH_SUFFIX_TRIE", "1", "NO_STEM", "1", "WEIGHT", "2"], "TEXT WEIGHT 2 NOSTEM WITHSUFFIXTRIE"),
        (["f", "VECTOR", "index", [*nested, ["name", "FLAT", "block_size", 9]]], f"VECTOR FLAT 6 {vector}"),
        (["g", "VECTOR", "index", [*nested, ["name", "HNSW", "m", 8, *graph]]], hnsw),
        (["h", "VECTOR", "algorithm", "HNSW", "dim", 2, *space, "M", 8, *graph], hnsw),
    ]
    text = ["punctuation", ".", "stop_words", ["a"], "with_offsets", "0", "min_stem_size", 4, "language", "english"]
    snapshot = dump(document("k:1", 3, b'{"a":"x;Y"}'), VALKEY)
    with master(snapshot, indexes=["j"], more=described([it[0] for it in fields], *text, prefix="")) as source:
        contains(tool("import", server.address, source, code=1), 'skipped 1: PUNCTUATION of index "j"')
    rule = "ON JSON PREFIX 1  SCORE 1 LANGUAGE english NOOFFSETS STOPWORDS 1 a"
    schema = " ".join(f"$.{field[0]} AS {field[0]} {words}" for field, words in fields)
    equal(definitions(server), [f"FT.CREATE j {rule} SCHEMA {schema}"])
    expect(server, ("FT.SEARCH j @a:{Y} NOCONTENT", [1, b"k:1"]))


@scenario()
def an_index_of_valkey_search_without_a_usable_description_is_named(server):
    for more, reason in (
        ({b"FT.INFO": b"-NOPERM no\r\n"}, ": FT.INFO: NOPERM"),
        ({b"FT.INFO": reply(["index_name"])}, ", in an unknown format"),
        (described([["v", "VECTOR"]]), ", in an unknown format"),
        (described([["v", "NEW"]]), "\n"),
    ):
        with master(dump(VALKEY), indexes=["j"], more=more) as source:
            contains(tool("import", server.address, source, code=1), f'skipped 1: index "j"{reason}')
            contains(tool("import", "--allow-loss", server.address, source), f'left out: index "j"{reason}')
    equal(definitions(server), [])


@scenario()
def indexes_are_imported_only_into_a_target_with_their_default_dialect(server):
    snapshot, fields = dump(document("k:1", 3, b'{"n":1}'), VALKEY), described([["n", "NUMERIC"]])
    valkey, remedy = "valkey_version:9.1.0\r\n", "CONFIG SET search-default-dialect 2"
    # This server replies so for each setting.
    configured = fields | {b"CONFIG": encode(["search-default-dialect", "2"])}
    for more, more_info in ((fields, valkey), (configured, "")):
        with master(snapshot, indexes=["j"], more=more, more_info=more_info) as source:
            contains(tool("import", server.address, source, code=1), remedy)
            equal(server.call("DBSIZE"), 0)
            contains(tool("import", "--allow-loss", server.address, source), remedy)
            expect(server, ("FLUSHALL", "OK"), (remedy, "OK"))
            contains(tool("import", server.address, source), "indexes created: 1")
            expect(server, ("FLUSHALL", "OK"), ("CONFIG SET search-default-dialect 1", "OK"))
        with master(dump(), more=more, more_info=more_info) as source:
            tool("import", server.address, source)


@scenario(seconds=90)
def an_index_that_each_master_of_a_cluster_sends_is_created_once(server):
    parts = ["j", 0x73, 1, "n", 1, "$.n", 2, 0, -1, "JSON", 1, "k:", 0, 0, 0, 0, 1.0, 0, 0, 0, 1, "a"]
    later = ["FT.CREATE later ON JSON SCHEMA $.m AS m TAG", "FT.ALTER later SCHEMA ADD $.n AS n NUMERIC"]
    for index, name in ((state("ft_index0", 24, 1, *parts), "a"), (VALKEY, "j")):
        replies = [described([["n", "NUMERIC"]]) for _ in range(2)]
        with (
            master(dump(document("k:{b}", 3, b'{"n":1}'), index), later, ["j"], replies[0]) as first,
            master(dump(document("k:{a}", 3, b'{"n":2}'), index), later, ["j"], replies[1]) as second,
        ):
            for own, more in zip((first, second), replies, strict=True):
                lines = [
                    f"{slots} {url.split('/')[2]}@1 {'myself,' * (url == own)}master - 0 0 1 connected {slots}"
                    for url, slots in ((first, "0-8191"), (second, "8192-16383"))
                ]
                more[b"CLUSTER"] = encode(["\n".join(lines)]).removeprefix(b"*1\r\n")
            query, found = "@n:[1,2] NOCONTENT SORTBY n", [2, b"k:{b}", b"k:{a}"]
            equal(tool("import", "--source-cluster", server.address, first).count("indexes created: 1"), 1)
            expect(server, (f"FT.SEARCH {name} {query}", found))
            with Tool("import", "--source-cluster", "--replace", "--follow", server.address, first) as running:
                running.wait_for()
                running.interrupt()
        expect(server, (f"FT.SEARCH {name} {query}", found), (f"FT.SEARCH later {query}", found), ("FLUSHALL", "OK"))
