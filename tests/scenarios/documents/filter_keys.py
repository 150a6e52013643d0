"""Bloom and cuckoo filters. tests/rust/store/filters.rs tests undo and replay."""

import json
import pathlib
import struct

from support import moves
from support.balancer import Balancer
from support.cluster import Cluster
from support.copying import Tool, tool, url
from support.deployment import Error, expect, info, pipeline, script, transaction
from support.dumps import document, dump, master, module_key, saved, state
from support.harness import check, contains, equal, scenario
from support.http import Client
from support.server import Server, eventually
from support.sql import ask, rows, sql_cluster

GOLDEN = pathlib.Path(__file__).parents[2] / "golden"
TOO_LARGE, NO_FIT = Error("at most 500 MiB"), Error("OOM", "would not fit")
KINDS = ("BF", "CF")


def recorded(name):
    """Cases on the key `k`, with the replies and the dumps of Redis 8.8."""
    return json.loads((GOLDEN / f"redis-8.8-{name}.json").read_text())


def check_replies(client, steps, key="k"):
    for command, reply in steps:
        name, _, *rest = command.split()
        equal(json.loads(json.dumps(client.call(name, key, *rest), default=bytes.decode)), reply, command)


def chunks(client, kind, key):
    position = 0
    while (chunk := client.call(f"{kind}.SCANDUMP", key, position))[0]:
        position = chunk[0]
        yield chunk


def header(client, kind):
    """The first chunk of a filter with the default options."""
    return pipeline(client, f"{kind}.ADD h a", f"{kind}.SCANDUMP h 0", "DEL h")[1][1]


def patched(data, at, layout, *values):
    packed = struct.pack("<" + layout, *values)
    return data[:at] + packed + data[at + len(packed) :]


@scenario(quick=True)
def filters_have_the_replies_chunks_and_dumps_of_redis(server):
    with server.connect() as client:
        for case in recorded("filters"):
            kind, theirs = case["reads"][0][0][:2], [[at, bytes.fromhex(it)] for at, it in case["chunks"]]
            pipeline(client, "FLUSHALL", ("HELLO", case["protocol"]))
            if "header" in case:
                expect(client, (("BF.LOADCHUNK", "k", 1, bytes.fromhex(case["header"])), "OK"))
            check_replies(client, case["writes"])
            expect(client, *(((f"{kind}.LOADCHUNK", "loaded", *it), "OK") for it in theirs))
            for key, payload in (("theirs", bytes.fromhex(case["dump"])), ("ours", client.call("DUMP", "k"))):
                equal(client.call("RESTORE", key, 0, payload), "OK")
            for key in ("k", "loaded", "theirs", "ours"):
                check_replies(client, case["reads"], key)
                equal(list(chunks(client, kind, key)), theirs, key)


@scenario()
def filters_find_all_items_and_keep_their_error_rates(server):
    items, others = range(20_000), range(-100_000, 0)
    for create, rate in (
        ("BF.RESERVE k 0.01 20000 NONSCALING", 0.01),
        ("BF.RESERVE k 0.001 20000 NONSCALING", 0.001),
        ("BF.RESERVE k 0.01 1000", 0.01),
        ("CF.RESERVE k 32768 BUCKETSIZE 2 EXPANSION 0", 4 / 255),
        ("CF.RESERVE k 32768 BUCKETSIZE 4 EXPANSION 0", 8 / 255),
    ):
        expect(server, ("FLUSHALL", "OK"), (create, "OK"))
        server.call(f"{create[:2]}.INSERT", "k", "ITEMS", *items)
        equal(set(server.call(f"{create[:2]}.MEXISTS", "k", *items)), {1}, create)
        found, expected = sum(server.call(f"{create[:2]}.MEXISTS", "k", *others)), rate * len(others)
        check(expected / 2 < found < expected + 3 * expected**0.5, f"{create}: {found} false positives")


@scenario()
def invalid_chunks_and_settings_and_other_types_change_nothing(server):
    client = server.connect()
    bloom, cuckoo = (header(client, it) for it in KINDS)
    edits = [(0, "Q", 9), (8, "I", 2), (12, "I", 16), (20, "QQ", 0, 0), (28, "Q", 9999), (44, "d", float("nan"))]
    edits += [(52, "dI", 0, 0), (52, "dI", 1e9, 693147181), (72, "B", 11), (72, "B", 200)]
    for data in (b"", bloom[:-1], bloom + b"x", *(patched(bloom, *it) for it in edits)):
        expect(client, (("BF.LOADCHUNK", "k", 1, data), Error("bad data")))
    for edit in ((8, "Q", 3), (24, "Q", 0), (24, "Q", 2**63), (32, "H", 0), (32, "H", 256), (34, "H", 0), (36, "H", 3)):
        expect(client, (("CF.LOADCHUNK", "k", 1, patched(cuckoo, *edit)), Error("Couldn't create")))
    expect(client, ("DBSIZE", 0), ("BF.ADD BF a", 1), ("CF.ADD CF a", 1), ("SET s 1", "OK"))
    before = client.call("REPL", "DIGEST")
    for kind, other in (KINDS, KINDS[::-1]):
        for at in (-(2**63), 0, 1, 2, 1026, 2000, 2**63 - 1):
            expect(client, ((f"{kind}.LOADCHUNK", kind, at, "ab"), Error()))
        for key in (other, "s"):
            expect(client, (f"{kind}.EXISTS {key} a", 0), (f"{kind}.ADD {key} a", Error("WRONGTYPE")))
    expect(client, ("CF.DEL s a", Error("Not found")), ("BF.ADD BF a", 0), ("CF.ADDNX CF a", 0))
    equal(client.call("REPL", "DIGEST"), before)
    for name, value in (("bf-error-rate", "0.01"), ("cf-max-expansions", "32")):
        expect(client, (f"CONFIG SET {name} {value}1", Error(name, "fixed")), (f"CONFIG SET {name} {value}", "OK"))
        equal(client.call("CONFIG", "GET", name), [name.encode(), value.encode()])


@scenario()
def sizes_beyond_the_limit_or_maxmemory_are_refused_before_any_allocation(deployment):
    client = deployment.connect()
    bloom, cuckoo = (header(client, it) for it in KINDS)
    payload = pipeline(client, "CF.RESERVE k 8000000", "DUMP k", "DEL k")[1]
    before = deployment.leader.memory()
    for size, error in ((1 << 29, TOO_LARGE), (1 << 27, NO_FIT)):
        deployment.configure("maxmemory", "100mb" if error is NO_FIT else "0")
        slots = size // 32768
        expect(client, ("FLUSHALL", "OK"), (f"BF.RESERVE b 1e-9 {slots // 4} EXPANSION 32768", "OK"))
        expect(client, (("BF.MADD", "b", *range(slots // 4)), [1] * (slots // 4)))
        expect(client, (f"CF.RESERVE c {slots} EXPANSION 32768", "OK"), ("CF.INSERT c ITEMS a a a a", [1] * 4))
        for command in (
            ("BF.RESERVE", "k", 0.01, size),
            ("CF.RESERVE", "k", size),
            *((f"{it}.INSERT", "k", "CAPACITY", size, "ITEMS", "a") for it in KINDS),
            ("BF.LOADCHUNK", "k", 1, patched(bloom, 20, "QQ", size, 8 * size)),
            ("CF.LOADCHUNK", "k", 1, patched(cuckoo, 8, "Q", size // 2)),
            ("BF.ADD", "b", "a"),
            ("CF.ADD", "c", "a"),
        ):
            expect(client, (command, error), (script("return redis.call(unpack(ARGV))", *command), error))
            equal(transaction(client, command), [error])
        expect(client, ("EXISTS k", 0), ("BF.ADD b 1", 0), ("CF.ADD c b", 1), ("BF.INFO b FILTERS", [1]))
    # A compressed string that states its length.
    packed = b"\x07" + saved("MBbloomCF", 4)[:-1] + b"\x05\xc3\x01\x80\x40\0\0\0\0\0"
    expect(client, (("RESTORE", "k", 0, packed + payload[-10:]), TOO_LARGE))
    check(deployment.leader.memory() < before + (64 << 20), "memory was allocated")
    expect(client, ("BF.RESERVE large 0.01 71000000", "OK"), (("RESTORE", "k", 0, payload), Error("OOM")))


@scenario()
def additions_to_large_filters_log_little_and_outlast_a_snapshot():
    with Server(data="data") as node, node.connect() as client:
        before = int(info(node)["marline_log_bytes"])
        expect(client, ("BF.RESERVE BF 0.01 75000000", "OK"), ("CF.RESERVE CF 30000000", "OK"))
        additions = [(f"{kind}.ADD", kind, it) for it in range(1000) for kind in KINDS]
        equal(set(pipeline(client, *additions[:1000])), {1})
        check(int(info(node)["marline_log_bytes"]) - before < 100_000, "the log has more than the commands")
        equal(set(pipeline(client, "BGSAVE", *additions[1000:])[1:]), {1})
        for chunk in chunks(client, "CF", "CF"):
            equal((len(chunk[1]) <= 16 << 20, client.call("CF.LOADCHUNK", "copy", *chunk)), (True, "OK"))
        node.kill()
        node.start()
        for kind, key in (("BF", "BF"), ("CF", "CF"), ("CF", "copy")):
            equal(node.call(f"{kind}.MEXISTS", key, *range(1001)), [1] * 1000 + [0])


@scenario()
def deletions_continue_a_long_compaction_also_after_a_restart(deployment):
    client = deployment.connect()
    client.call("CF.INSERT", "k", "CAPACITY", 200_000, "ITEMS", *"aaaaa", *range(1000))
    expect(client, ("EXPIRE k 9999", 1), ("CF.DEL k a", 1), ("CF.COMPACT k", "OK"))
    contains(client.call("CF.DEBUG", "k").decode(), "filters:2")
    deployment.restart()
    client = deployment.connect()
    equal(set(pipeline(client, *(("CF.DEL", "k", it) for it in range(200)))), {1})
    contains(client.call("CF.DEBUG", "k").decode(), "filters:1")
    expect(client, (("CF.MEXISTS", "k", *range(200, 1000)), [1] * 800), ("CF.COUNT k a", 4), ("PERSIST k", 1))
    check(client.call("MEMORY", "USAGE", "k") < 300_000, "the memory of the second sub-filter is kept")


@scenario(seconds=240)
def filters_move_while_they_grow_are_borrowed_and_outlast_their_leader(server):
    """The small Bloom filter takes some new items for known ones, so a standalone node supplies the replies."""
    with Cluster() as cluster, Balancer(cluster.nodes) as balancer, balancer.connect() as client:
        alone = server.connect()
        keys, added = {f"f:{kind}{size}": kind for kind in KINDS for size in (8, 2_000_000)}, []
        for key, kind in keys.items():
            reserve = (f"{kind}.RESERVE", key, *[1e-9] * (kind == "BF"), key[4:], "EXPANSION", 2)
            equal([client.call(*reserve), alone.call(*reserve)], ["OK", "OK"])

        def add(item):
            added.append(item)
            commands = [(f"{kind}.ADD", key, item) for key, kind in keys.items()]
            replies = transaction(client, *commands)
            equal((replies, replies[1:]), (transaction(alone, *commands), [1] * 3), f"the replies for {item}")

        with moves.repeating(add):
            moves.move(cluster.nodes[0], "SPREAD", "f:", "FORCE")
        check(len(moves.keys_by_shard(cluster)) > 1, "no key has moved")
        add("borrowed")
        cluster.wait_until_equal()
        cluster.busiest_leader().kill()
        add("repeated")
        for key, kind in keys.items():
            expect(client, (("RENAME", key, "k"), "OK"), ((f"{kind}.MEXISTS", "k", *added), [1] * len(added)))
            equal(client.call(f"{kind}.INFO", "k"), alone.call(f"{kind}.INFO", key))


@scenario()
def filters_are_watched_listed_restricted_and_served_over_http(server):
    client = server.connect()
    for item, result in (("a", None), ("a", ["PONG"]), ("b", None)):
        expect(client, ("WATCH k", "OK"))
        server.call("BF.ADD", "k", item)
        equal(transaction(client, "PING"), result)
    equal([it[1] for it in client.call("MODULE", "LIST")], [b"ReJSON", b"bf", b"search"])
    contains(str(client.call("INFO", "modules")), "name=bf,")
    contains(str(client.call("HELP", "@cuckoo")), "CF.ADDNX")
    contains(Client(server).send("POST", "/v1/commands", b'["BF.MEXISTS k a z"]')[1].decode(), "[true,false]")
    equal(Client(server).send("GET", "/v1/kv/k")[0], 409)
    expect(client, ("CF.ADD c a", 1), ("SCAN 0 TYPE MBbloom--", [b"0", [b"k"]]), ("TYPE c", "MBbloomCF"))
    expect(client, ("ACL SETUSER app on nopass %R~* +@cuckoo", "OK"), ("AUTH app any", "OK"), ("CF.COUNT c a", 1))
    expect(client, *((it, Error("NOPERM")) for it in ("CF.COMPACT c", "CF.DEL c a", "BF.CARD k")))


@scenario(sql=True)
def sql_lists_filters_with_their_types(tmp_path):
    with sql_cluster(tmp_path) as cluster:
        expect(cluster.nodes[0], ("BF.ADD b a", 1), ("CF.ADD c a", 1))
        found = rows(ask(cluster.nodes[0], "SELECT key, type, value FROM keys ORDER BY key"))
        equal(found, [["b", "MBbloom--", None], ["c", "MBbloomCF", None]])


@scenario()
def an_import_follows_filters_and_names_what_it_cannot_copy(server):
    commands = ["BF.MADD b x y", "CF.ADD c x", "CF.ADD c x", "CF.DEL c x", "CF.COMPACT c", "CF.LOADCHUNK l 1 header"]
    snapshot = dump(module_key("valkey", saved("bloomfltr", 1, 1, b"bits")))
    with master(snapshot, commands) as source, Tool("import", "--follow", server.address, source) as running:
        running.wait_for("were left out")
        output = running.interrupt(code=1)
    contains(output, "module bloomfltr")
    contains(output, "only the first chunk")
    expect(server, ("BF.CARD b", 2), ("CF.COUNT c x", 1), ("EXISTS l valkey", 0))


@scenario()
def a_data_set_of_redis_8_is_imported_queried_backed_up_restored_and_exported(deployment, tmp_path):
    cases = {f"p:{at}": it for at, it in enumerate(recorded("filters") + recorded("sketches"))}
    index = ["i", 0x73, 1, "n", 1, "$.n", 2, 0, -1, "JSON", 1, "k:", 0, 0, 0, 0, 1.0, 0, 0, 0, 0]
    items = [state("ft_index0", 26, 1, *index), document("k:1", 3, b'{"n":3}'), document("k:2", 4, b"\xa1\x61n\x04")]
    items += [module_key(key, bytes.fromhex(it["dump"])[1:-10]) for key, it in cases.items()]
    (tmp_path / "redis.rdb").write_bytes(dump(*items))

    def query(node):
        with node.connect() as client:
            equal(client.call("FT.SEARCH", "i", "@n:[4 9]"), [1, b"k:2", [b"$", b'{"n":4}']])
            for key, case in cases.items():
                client.call("HELLO", case.get("protocol", 2))
                check_replies(client, case["reads"], key)

    tool("import", "--verify", deployment.front.address, tmp_path / "redis.rdb")
    query(deployment.front)
    tool("backup", deployment.front.address, tmp_path / "backup")
    tool("restore", tmp_path / "backup", "--data", tmp_path / "restored")
    with Server(data=tmp_path / "restored") as restored, Server() as target:
        query(restored)
        tool("export", "--verify", restored.address, url(target))
        query(target)
        contains(tool("export", restored.address, tmp_path / "dump.rdb"), "Valkey does not load")
        equal(target.call("DEL", *cases, "k:1", "k:2"), len(cases) + 2)
        tool("import", "--verify", target.address, tmp_path / "dump.rdb")
        query(target)


@scenario()
def an_import_fails_for_items_that_only_the_target_refuses(server):
    in_both = ["BF.INSERT n CAPACITY 1 NONSCALING ITEMS a b c", "BF.ADD n z"]
    items = " ".join(map(str, range(1300)))
    too_many = ["CF.RESERVE c 4", f"CF.INSERT c ITEMS {items}"]
    for commands, code in ((too_many, 1), (in_both, 0)):
        with (
            master(dump(), [*commands, "SET done 1"]) as source,
            Tool("import", "--follow", server.address, source) as running,
        ):
            eventually(lambda: server.call("EXISTS", "done"), "the import does not follow")
            running.wait_for(*["were left out"] * code)
            equal("no room for some items" in running.interrupt(code=code), bool(code))
        expect(server, ("FLUSHALL", "OK"))


@scenario()
def a_transaction_exceeds_maxmemory_by_at_most_one_filter():
    with Server(options=["--maxmemory", "50mb", "--maxmemory-policy", "allkeys-lru"]) as node, node.connect() as client:
        equal(transaction(client, *(f"CF.RESERVE {it} 30000000" for it in "abcd")), ["OK", "OK", NO_FIT, NO_FIT])


@scenario()
def a_filter_must_fit_beside_keys_that_cannot_be_evicted():
    with Server(options=["--maxmemory", "50mb", "--maxmemory-policy", "volatile-lru"]) as node:
        expect(node, ("CF.RESERVE a 30000000", "OK"), ("CF.RESERVE b 30000000", NO_FIT))
        expect(node, ("EXPIRE a 999", 1), ("CF.RESERVE b 30000000", "OK"))


@scenario()
def a_transaction_across_shards_expands_no_filter_beyond_maxmemory():
    with Cluster(["--maxmemory", "20mb"], shards=4) as cluster, cluster.nodes[0].connect() as client:
        expect(client, ("CF.RESERVE a 100000 EXPANSION 1024", "OK"))
        equal(transaction(client, "SET b 1", *["CF.ADD a x"] * 5), Error("OOM"))
        expect(client, ("EXISTS b", 0), ("CF.COUNT a x", 0))
        equal(transaction(client, "SET b 1", *["CF.ADD a x"] * 4), ["OK", 1, 1, 1, 1])
