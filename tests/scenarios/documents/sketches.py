"""Count-min sketches, top-k sketches and t-digests. tests/rust/store/sketches.rs tests undo, replay and bad dumps."""

import bisect
import collections
import json
import pathlib
import random

from support import moves
from support.balancer import Balancer
from support.cluster import Cluster
from support.copying import tool
from support.deployment import OOM, Error, expect, pipeline, script, transaction
from support.harness import check, equal, scenario
from support.http import Client
from support.server import Server, eventually

GOLDEN = pathlib.Path(__file__).parents[2] / "golden/redis-8.8-sketches.json"
# Within the entry, and so large that a loan does not copy it.
SIZES = (5, 40_000)
CREATE = ["CMS.INITBYDIM s:c{0} {0} 7", "TOPK.RESERVE s:t{0} 3 {0} 4 0.9", "TDIGEST.CREATE s:d{0} COMPRESSION {0}"]
READ = ["CMS.QUERY s:c{0} 1 2", "TOPK.LIST s:t{0} WITHCOUNT", "TDIGEST.QUANTILE s:d{0} 0 0.3 1"]


def sized(templates):
    return [it.format(size) for size in SIZES for it in templates]


def changes(seed, count=2000):
    numbers = " ".join(map(str, random.Random(seed).choices(range(50), k=count)))
    return sized([f"{start}{{0}} {numbers}" for start in ("CMS.INCRBY s:c", "TOPK.INCRBY s:t", "TDIGEST.ADD s:d")])


def fill(client):
    equal(set(pipeline(client, *sized(CREATE))), {"OK"})
    return pipeline(client, *changes(0))


def estimates(node):
    with node.connect() as client:
        replies = pipeline(client, *sized(READ))
    check(all(isinstance(it, list) and it for it in replies), f"{replies}")
    return replies


def skewed():
    """50,000 items with Zipf's distribution."""
    return random.Random(1).choices(range(5000), [1 / (it + 1) for it in range(5000)], k=50_000)


@scenario(quick=True)
def sketches_give_the_replies_of_redis_and_load_its_dumps(server):
    def text(reply):
        return json.loads(json.dumps(reply, default=bytes.decode))

    with server.connect() as client:
        for case in json.loads(GOLDEN.read_text()):
            client.call("FLUSHALL")
            for command, reply in case["writes"] + case["reads"]:
                equal(text(client.call(*command.split())), reply, command)
            for payload in (client.call("DUMP", "k"), bytes.fromhex(case["dump"])):
                equal(client.call("RESTORE", "k", 0, payload, "REPLACE"), "OK")
                for command, reply in case["reads"]:
                    equal(text(client.call(*command.split())), reply, command)


@scenario()
def a_count_is_never_too_low_and_rarely_beyond_its_error(server):
    counts = collections.Counter(skewed())
    equal(server.call("CMS.INITBYPROB", "k", 0.001, 0.01), "OK")
    server.call("CMS.INCRBY", "k", *[word for pair in counts.items() for word in pair])
    errors = [it - counts[item] for item, it in enumerate(server.call("CMS.QUERY", "k", *range(10_000)))]
    equal(min(errors), 0)
    check(sum(it > 0.001 * counts.total() for it in errors) <= 0.01 * len(errors), "too many large errors")


@scenario()
def top_k_finds_the_frequent_items_and_their_counts(server):
    items = skewed()
    counts = collections.Counter(items)
    equal(server.call("TOPK.RESERVE", "k", 50, 400, 5, 0.9), "OK")
    server.call("TOPK.ADD", "k", *items)
    reply = server.call("TOPK.LIST", "k", "WITHCOUNT")
    found = dict(zip(map(int, reply[::2]), reply[1::2], strict=True))
    check(sum(item in found for item, _ in counts.most_common(50)) >= 48, f"{found}")
    check(all(0.95 * counts[item] <= it <= counts[item] for item, it in found.items()), f"{found}")


@scenario()
def one_increment_decays_a_bucket_as_much_as_single_items(server):
    # A count c takes 1 / decay^c occurrences to fall by one, on average.
    expected = sum(0.999**-it for it in range(1, 3001))
    for key, command in enumerate([["TOPK.INCRBY", 0, "b", 30_000], ["TOPK.ADD", 1, *"b" * 30_000]]):
        expect(server, (f"TOPK.RESERVE {key} 1 1 1 0.999", "OK"), (f"TOPK.INCRBY {key} a 3000", [None]))
        server.call(*command)
        lost = 30_000 - server.call("TOPK.COUNT", key, "b")[0]
        check(abs(lost / expected - 1) < 0.08, f"{command[0]} has needed {lost} occurrences, not {expected}")


@scenario()
def quantiles_are_within_their_error_also_after_a_merge(server):
    rng, bounds = random.Random(1), {0.001: 0.0005, 0.01: 0.003, 0.5: 0.02, 0.99: 0.003, 0.999: 0.0005}
    for draw in (rng.random, rng.gauss, lambda: rng.lognormvariate(0, 1)):
        values = [draw() for _ in range(40_000)]
        server.call("FLUSHALL")
        for key, part in {"whole": values, "a": values[::2], "b": values[1::2]}.items():
            expect(server, (f"TDIGEST.CREATE {key}", "OK"), (("TDIGEST.ADD", key, *part), "OK"))
        expect(server, ("TDIGEST.MERGE merged 2 a b", "OK"))
        values.sort()
        for key in ("whole", "merged"):
            for quantile, value in zip(bounds, server.call("TDIGEST.QUANTILE", key, *bounds), strict=True):
                error = abs(bisect.bisect(values, float(value)) / len(values) - quantile)
                check(error <= bounds[quantile], f"{key} has an error of {error} at {quantile}")


@scenario()
def extreme_values_and_binary_items_outlast_a_dump(server):
    expect(
        server,
        ("TOPK.RESERVE t 3 99 3 1", "OK"),
        (("TOPK.INCRBY", "t", "", 2, b"a\0b", 1, "c", -1, "d", 1), [None, None, *[Error("increment")] * 2]),
        ("TDIGEST.CREATE d COMPRESSION 1", "OK"),
        (("TDIGEST.ADD", "d", *[1e308, -1e308] * 999), "OK"),
    )
    for key in "td":
        equal(server.call("RESTORE", key, 0, server.call("DUMP", key), "REPLACE"), "OK")
    expect(server, ("TOPK.LIST t", [b"", b"a\0b"]), (("TOPK.QUERY", "t", "", "a", b"a\0b"), [1, 0, 1]))
    values = [*server.call("TDIGEST.QUANTILE", "d", 0, 0.2, 0.5, 1), server.call("TDIGEST.TRIMMED_MEAN", "d", 0, 1)]
    check(all(abs(float(it)) <= 1e308 for it in values), f"{values}")
    with server.connect() as client:
        equal(pipeline(client, *["TDIGEST.MERGE d 1 d"] * 50)[-1], Error("overflow"))


@scenario()
def expelled_items_free_their_memory(server):
    with server.connect() as client:
        equal(client.call("TOPK.RESERVE", "k", 2, 999, 3, 1), "OK")
        items = [b"%01000d" % it for it in range(300)]
        replies = pipeline(client, *[("TOPK.INCRBY", "k", it, 10 * at + 10) for at, it in enumerate(items)])
        check(sum(it != [None] for it in replies) > 250, "few items were expelled")
        check(client.call("MEMORY", "USAGE", "k") < 60_000, "expelled items are kept")


@scenario()
def sizes_and_work_beyond_the_limits_change_nothing(deployment):
    client = deployment.connect()
    expect(
        client,
        ("CMS.INITBYDIM k 4294967297 1", Error("500 MiB")),
        ("CMS.INITBYPROB k 1e-300 0.5", Error("500 MiB")),
        ("CMS.INITBYDIM k 1 10001", Error("depth")),
        ("TOPK.RESERVE k 1000001", Error("at most")),
        ("TOPK.RESERVE k 1 4294967295 10000 1", Error("500 MiB")),
        ("TDIGEST.CREATE k COMPRESSION 100001", Error("at most")),
        ("CMS.INITBYDIM c 100 10000", "OK"),
        ("TOPK.RESERVE t 1 1 10000 0.9", "OK"),
        (("CMS.INCRBY", "c", "a", 1, "b" * 200_000, 1), Error("too much work")),
        (("TOPK.ADD", "t", "a", "b" * 200_000), Error("too much work")),
        (("CMS.MERGE", "c", 999, *"c" * 999), Error("too much work")),
        ("CMS.QUERY c a", [0]),
        ("TOPK.LIST t", []),
    )
    deployment.configure("maxmemory", 100 << 20)
    for command in ("CMS.INITBYDIM k 10000000 5", "CMS.INITBYPROB k 1e-7 0.1", "TOPK.RESERVE k 1 5000000 5 0.9"):
        expect(
            client, (command, Error("OOM")), (script("return redis.call(unpack(ARGV))", *command.split()), Error("OOM"))
        )
    deployment.configure("maxmemory", 1)
    expect(client, ("CMS.MERGE c 1 c", OOM), ("TDIGEST.CREATE k", OOM), ("CMS.QUERY c a", [0]), ("EXISTS k", 0))


@scenario()
def sketches_continue_alike_after_a_restart(deployment):
    with Server() as model, model.connect() as reference:
        equal(fill(deployment.connect()), fill(reference))
        equal({node.call("SAVE") for node in deployment.nodes}, {"OK"})
        commands = [*changes(1), *sized(["CMS.MERGE s:c{0} 1 s:c{0} WEIGHTS 2", "TDIGEST.MERGE s:d{0} 1 s:d5"])]
        equal(transaction(deployment.connect(), *commands), pipeline(reference, *commands))
        # The model has no such read.
        estimates(deployment.front)
        deployment.restart()
        with Balancer(deployment.nodes) as balancer, balancer.connect() as client:
            equal(pipeline(client, *commands), pipeline(reference, *commands))
            equal(estimates(balancer), estimates(model))


@scenario(seconds=240)
def sketches_move_while_they_change_and_are_borrowed():
    with Cluster() as cluster, cluster.nodes[0].connect() as client, Server() as model, model.connect() as reference:
        equal(fill(client), fill(reference))

        def change(number):
            equal(pipeline(client, *changes(number, 4)), pipeline(reference, *changes(number, 4)))

        with moves.repeating(change):
            moves.move(cluster.nodes[0], "SPREAD", "s:", "FORCE")
            check(len(moves.keys_by_shard(cluster)) > 1, "no key has moved")
        commands = ["SET main 1", *changes(1), *sized(READ)]
        equal(transaction(client, *commands), pipeline(reference, *commands))
        equal(estimates(cluster.nodes[1]), estimates(model))
        cluster.wait_until_equal()


def check_merges(client, create, add, merge, count):
    """Merges the keys a, b and c. `count` returns the number of observations in a key."""
    pipeline(client, "FLUSHALL", "SET text 1", *[it.format(key) for key in "abc" for it in (create, add)])
    one = count("a")
    # A t-digest keeps its own observations without this option.
    end = " OVERRIDE" * merge.startswith("TDIGEST")
    expect(client, ("EXPIRE a 9999", 1), (f"{merge} a 3 a b c{end}", "OK"), ("PERSIST a", int(not end)))
    equal(transaction(client, add.format("c"), f"{merge} b 2 a c{end}", add.format("b"))[1], "OK")
    expect(
        client,
        (script("return redis.call(unpack(ARGV))", *f"{merge} c 2 b b{end}".split()), "OK"),
        (f"{merge} a 2 b text", Error("WRONGTYPE")),
        (f"{merge} text 1 b", Error("WRONGTYPE")),
    )
    equal([count(key) / one for key in "abc"], [3, 6, 12])
    expect(client, ("PEXPIRE c 1", 1))
    eventually(lambda: client.call("EXISTS", "c") == 0, "the source does not expire")
    expect(client, (f"{merge} a 2 b c", Error("does not exist")))
    equal(count("a"), 3 * one)


@scenario(seconds=180)
def merges_read_sources_in_other_shards():
    with Cluster(shards=4) as cluster, cluster.nodes[0].connect() as client:
        equal(len({cluster.shard_of(key) for key in "abc"}), 3)
        for size in SIZES:
            commands = (f"CMS.INITBYDIM {{}} {size} 7", "CMS.INCRBY {} x 1", "CMS.MERGE")
            check_merges(client, *commands, lambda key: client.call("CMS.QUERY", key, "x")[0])
            commands = (f"TDIGEST.CREATE {{}} COMPRESSION {size}", "TDIGEST.ADD {}" + " 1" * 2000, "TDIGEST.MERGE")
            check_merges(client, *commands, lambda key: client.call("TDIGEST.RANK", key, 2)[0])
        cluster.wait_until_equal()


@scenario()
def a_merge_needs_to_read_its_sources_and_changes_only_its_destination(server):
    for create, merge in (("CMS.INITBYDIM {} 5 5", "CMS.MERGE"), ("TDIGEST.CREATE {}", "TDIGEST.MERGE")):
        with server.connect() as client:
            pipeline(client, "FLUSHALL", *map(create.format, "abc"))
            for key, reply in (("a", None), ("b", ["PONG"])):
                expect(client, (f"WATCH {key}", "OK"), (f"{merge} a 1 b", "OK"))
                equal(transaction(client, "PING"), reply)
            expect(
                client,
                ("ACL SETUSER merger on nopass ~a %R~b %W~c +@cms +@tdigest", "OK"),
                ("AUTH merger any", "OK"),
                (f"{merge} a 2 a b", "OK"),
                (f"{merge} a 2 b c", Error("NOPERM")),
                (f"{merge} b 1 a", Error("NOPERM")),
                ("TOPK.LIST a", Error("NOPERM")),
            )


@scenario()
def backups_exports_and_imports_keep_sketches(tmp_path):
    with Server(data="data") as node, node.connect() as client, Server() as target:
        fill(client)
        expected = estimates(node)
        tool("backup", node.address, tmp_path / "backup")
        tool("export", node.address, tmp_path / "dump.rdb")
        tool("export", "--verify", node.address, f"redis://{target.address}")
        equal(estimates(target), expected)
    for file in ("backup", "dump.rdb"):
        with Server() as target:
            tool("import", "-p", target.port, tmp_path / file)
            equal(estimates(target), expected)


@scenario()
def http_returns_estimates_as_json(server):
    commands = ["TDIGEST.CREATE d", "TDIGEST.MIN d", "TDIGEST.ADD d 1.5", "TDIGEST.QUANTILE d 0.5"]
    commands += ["TOPK.RESERVE t 1", "TOPK.QUERY t a", "TOPK.INFO t"]
    body = Client(server).send("POST", "/v1/commands", json.dumps([it.split() for it in commands]))[1]
    equal(json.loads(body), ["OK", "nan", "OK", [1.5], "OK", [False], {"k": 1, "width": 8, "depth": 7, "decay": 0.9}])
