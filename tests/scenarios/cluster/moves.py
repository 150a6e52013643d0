"""CLUSTER SPREAD, GATHER and RESHARD as applications see them, also with failures and at the limits."""

import contextlib
import itertools
import random
import re
import time

from redis.cluster import RedisCluster

from support import moves
from support.balancer import balanced_cluster
from support.cluster import Cluster
from support.copying import content, random_write, tool, wait_for_short_expiries
from support.disk import FaultyDisk
from support.harness import check, contains, equal, scenario
from support.http import Client
from support.libraries import tls_arguments
from support.moves import KEYS, PREFIX, check_keys, counting, fill, finish, hold, keys_by_shard, move
from support.resp import ErrorReply, encode
from support.server import eventually

LARGE_BYTES = 10_000


def info(node, field):
    return int(re.search(rf"\n{field}:(\d+)", node.call("INFO").decode())[1])


def wait_for_shards(cluster, expected):
    eventually(lambda: set(keys_by_shard(cluster)) == set(expected), f"the keys are not in the shards {expected}")


@scenario(only_marline=True, quick=True)
def a_prefix_is_spread_and_gathered():
    with Cluster() as cluster:
        first, second, _ = cluster.nodes
        fill(first)
        equal(first.call("RPUSH", "queue", "job"), 1)
        move(second, "SPREAD", PREFIX)
        wait_for_shards(cluster, range(16))
        ranges = [(it["prefix"], it["placement"], it["keys"]) for it in moves.report(second, "RANGES")]
        equal(ranges, [("", "main", 1), (PREFIX, "spread", len(KEYS))])
        check_keys(second)
        move(second, "GATHER", PREFIX)
        wait_for_shards(cluster, [0])
        check_keys(first)


@scenario(only_marline=True)
def moves_keep_all_types_databases_and_expiries():
    with Cluster() as cluster, cluster.nodes[1].connect() as client:
        node, rng = cluster.nodes[1], random.Random(1)
        fill(node)
        for db in (0, 3, 15):
            writes = [random_write(rng, prefix=PREFIX) for _ in range(800)]
            list(client.pipeline([("SELECT", db), *writes, ("SADD", "cache:large", *range(20_000))]))
        wait_for_short_expiries()
        expected = content(node)
        hold(node)
        equal(content(node), expected)
        short = [f"cache:short:{number}" for number in range(100)]
        equal(set(client.pipeline([("SET", key, 1, "PX", 1500) for key in short])), {"OK"})
        finish(node)
        eventually(lambda: sum(keys_by_shard(cluster).values()) == len(expected), "expired keys remain")
        equal(content(node), expected)
        cluster.wait_until_equal()


@scenario(only_marline=True)
def blocked_clients_watches_and_scans_follow_their_keys():
    with Cluster() as cluster, contextlib.ExitStack() as stack:
        node, found, cursor = cluster.nodes[1], [], 0
        watcher, unmoved, *blocked = (stack.enter_context(cluster.nodes[it % 3].connect()) for it in range(14))
        fill(node)
        for number, client in enumerate(blocked):
            client.send(encode(["BLPOP", f"cache:list:{number}", *["queue"] * (number % 2), 0]))
        equal([watcher.call("WATCH", *KEYS[:20]), unmoved.call("WATCH", "other")], ["OK", "OK"])
        for stage in (lambda: hold(node), lambda: moves.advance(node, 50), lambda: finish(node)):
            cursor, keys = node.call("SCAN", cursor, "COUNT", 200)
            found += keys
            stage()
        while cursor != b"0":
            cursor, keys = node.call("SCAN", cursor, "COUNT", 200)
            found += keys
        equal(sorted(found), sorted(KEYS), "scanned keys")
        for number, client in enumerate(blocked):
            equal(node.call("RPUSH", f"cache:list:{number}", "job"), 1)
            equal(client.read_reply(), [b"cache:list:%d" % number, b"job"])
        transaction = [("MULTI",), ("INCR", "other"), ("EXEC",)]
        equal([list(it.pipeline(transaction))[-1] for it in (watcher, unmoved)], [None, [1]])
        equal(watcher.call("WATCH", *KEYS[:20]), "OK")
        equal(list(watcher.pipeline(transaction))[-1], [2])


def track(cache, keys):
    """Reads keys, and returns whether they stay cached. A cache is emptied until all nodes know that it exists."""
    cache.send(b"".join(map(encode, [*(("GET", key) for key in keys), ("PING",)])))
    return len(list(iter(cache.read_reply, "PONG"))) == len(keys)


@scenario(only_marline=True, alone=True)
def only_writes_notify_and_invalidate_during_a_move():
    with Cluster() as cluster, cluster.nodes[1].connect() as subscriber, cluster.nodes[2].connect() as cache:
        node = cluster.nodes[0]
        fill(node)
        equal(node.call("CONFIG", "SET", "notify-keyspace-events", "EA"), "OK")
        subscriber.call("PSUBSCRIBE", "__keyevent@0__:*")
        list(cache.pipeline([("HELLO", 3), ("CLIENT", "TRACKING", "ON")]))
        # The first election of each new shard empties the caches.
        hold(node)
        eventually(cluster.has_preferred_leaders, "a leader will change")
        eventually(lambda: track(cache, KEYS[:60]) and track(cache, KEYS[:60]), "the keys are not tracked")
        for stage, keys in ((lambda it: moves.advance(it, 60), KEYS[:30]), (finish, KEYS[30:60])):
            stage(node)
            for key in keys:
                equal(node.call("SET", key, "new"), "OK")
                equal(subscriber.read_reply()[2:], [b"__keyevent@0__:set", key])
                equal(cache.read_reply(), [b"invalidate", [key]])


@scenario(only_marline=True)
def a_new_leader_reports_no_moved_key_as_deleted_or_restored():
    with Cluster() as cluster, cluster.nodes[1].connect() as subscriber:
        node = cluster.nodes[0]
        fill(node)
        equal(node.call("CONFIG", "SET", "notify-keyspace-events", "EA"), "OK")
        subscriber.call("PSUBSCRIBE", "__keyevent@0__:*")
        moves.set_rate(node, len(KEYS) * moves.VALUE_BYTES // 10)
        moves.request(node, "SPREAD", PREFIX, "FORCE")
        # A successor often applies the last step of the former leader only after its election.
        for successor in itertools.cycle(cluster.nodes):
            if not moves.pending(node):
                break
            successor.call("CLUSTER", "FAILOVER")
            time.sleep(0.2)
        check_keys(node)
        subscriber.send(encode(("PING",)))
        equal(subscriber.read_reply(), [b"pong", b""])


@scenario(only_marline=True, counts_writes=True)
def the_balancer_http_and_cluster_clients_notice_no_move():
    for shards in (1, 3):
        with balanced_cluster(shards=shards) as (cluster, balancer):
            node = cluster.nodes[1]
            fill(node)
            web, library = Client(node), RedisCluster(node.host, node.port, **tls_arguments(node))

            def use(number, web=web, library=library):
                key = f"cache:web:{number % 50}"
                equal(library.incr(key), number // 50 + 1)
                equal(web.send("GET", f"/v1/kv/{key}")[:2], (200, b"%d" % (number // 50 + 1)))

            with library, counting(balancer), moves.repeating(use):
                hold(node, *(("RESHARD", 8) if shards > 1 else ()))
                library.nodes_manager.initialize()
                finish(node)
            check_keys(balancer)
            equal(len(node.call("CLUSTER", "SLOTS")) == 1, shards == 1, "whether one master has all slots")


@scenario(only_marline=True)
def a_restricted_user_neither_moves_keys_nor_gains_any():
    with Cluster() as cluster, cluster.nodes[1].connect() as client:
        node = cluster.nodes[0]
        fill(node)
        equal(node.call("ACL", "SETUSER", "app", "on", ">secret", "~cache:1*", "+@all", "-@admin"), "OK")
        equal(client.call("AUTH", "app", "secret"), "OK")
        for stage in (hold, finish):
            stage(node)
            for words in ("SPREAD a", "GATHER a", "RESHARD 4", "RANGES", "PREFIXES", "CROSSINGS"):
                contains(client.call("CLUSTER", *words.split()), "NOPERM")
            equal([it.strip() for it in client.call("MGET", *KEYS[100:200])], KEYS[100:200])
            for key in KEYS[20:40]:
                contains(client.call("MGET", KEYS[1], key), "NOPERM")
                reply = client.call("EVAL", "return redis.call('GET', ARGV[1])", 1, KEYS[1], key)
                check(isinstance(reply, ErrorReply) and "permission" in reply, reply)


@scenario(only_marline=True, counts_writes=True)
def a_move_continues_after_failovers_and_a_restart_of_all_nodes():
    with Cluster() as cluster:
        first, second, third = cluster.nodes
        fill(first)
        with counting(third):
            hold(third)
            moves.set_rate(third, 4000)
            equal(third.call("FAILOVER", "TO", second.host, second.port), "OK")
            equal(set(cluster.leaders().values()), {second})
            equal(first.call("SAVE"), "OK")
            second.kill()
            reached = moves.running(third).get("progress", 30)
            eventually(lambda: moves.running(third).get("progress", 0) > reached + 1, "the move has stopped")
            moves.set_rate(third, 1)
        counters = third.call("MGET", *moves.COUNTERS)
        for node in cluster.nodes:
            node.kill()
        for node in cluster.nodes:
            node.launch()
        cluster.wait_until_ready()
        check_keys(second)
        finish(second)
        check_keys(first)
        equal(first.call("MGET", *moves.COUNTERS), counters)
        cluster.wait_until_equal()


@scenario(only_marline=True, counts_writes=True)
def a_cluster_with_shards_is_resharded_and_gathered():
    with Cluster(shards=4) as cluster:
        node = cluster.nodes[1]
        fill(node)
        with counting(node):
            for words, shards in ((("RESHARD", 7), 7), (("RESHARD", 2), 2), (("GATHER", ""), 1), (("SPREAD", ""), 2)):
                move(node, *words)
                wait_for_shards(cluster, range(shards))
                check_keys(node)
        contains(tool("cli", "-h", node.address, "--cluster"), " 2 shards")
        node.kill()
        node.start()
        check_keys(node)


@scenario(only_marline=True)
def a_key_above_16_mib_moves_and_is_usable():
    with Cluster() as cluster:
        node = cluster.nodes[0]
        fill(node)
        equal(node.call("SETRANGE", "cache:huge", 17 << 20, "x"), (17 << 20) + 1)
        contains(tool("spread", node.address, PREFIX), "'cache:' is spread")
        check(0 not in keys_by_shard(cluster), "a key has stayed")
        equal(cluster.nodes[1].call("APPEND", "cache:huge", "y"), (17 << 20) + 2)
        check_keys(node)


@scenario(only_marline=True, counts_writes=True, seconds=240)
def a_later_node_takes_its_share_and_hands_it_over():
    with Cluster() as cluster:
        first = cluster.nodes[0]
        fill(first)
        move(first, "SPREAD", PREFIX)
        with counting(first):
            fourth = moves.join(cluster)
            eventually(lambda: fourth.key_count() > 0.6 * len(KEYS), "the new node lacks its share", 60)
            eventually(lambda: all(it.key_count() < len(KEYS) for it in cluster.nodes), "a node has all keys", 60)
            hold(first, "GATHER", PREFIX)
            contains(tool("leave", cluster.nodes[1].address), "has left")
            cluster.nodes[1].kill()
            finish(first)
        check_keys(fourth)


@scenario(only_marline=True)
def keys_are_evicted_during_a_move():
    with Cluster(["--maxmemory-policy", "allkeys-lru"]) as cluster, cluster.nodes[0].connect() as client:
        node = cluster.nodes[0]
        fill(node, LARGE_BYTES)
        hold(node, size=LARGE_BYTES)
        equal(node.call("CONFIG", "SET", "maxmemory", "16mb"), "OK")
        with moves.repeating(lambda number: equal(client.call("SET", f"cache:new:{number}", "x" * LARGE_BYTES), "OK")):
            eventually(lambda: info(node, "evicted_keys") > 0, "no key is evicted")
            finish(node)
        eventually(lambda: 500 < node.call("DBSIZE") < (16 << 20) / LARGE_BYTES, "the keys do not fit maxmemory")
        kept = [(key, it) for key, it in zip(KEYS, node.call("MGET", *KEYS), strict=True) if it]
        check(kept and all(it.strip() == key for key, it in kept), "the remaining keys differ")
        cluster.wait_until_equal()


def check_pause(node, reason):
    """The move pauses when it may run, and the reports name the reason."""
    moves.set_rate(node, 0)
    eventually(lambda: reason in moves.running(node).get("reason", ""), "the move does not pause")
    eventually(lambda: b"kind=move" in node.call("INFO", "NODES"), "the pause is no finding")
    contains(tool("spread", node.address), reason)
    contains(Client(node).send("GET", "/metrics")[1], b"\nmarline_moves_pending 1")


@scenario(only_marline=True)
def a_move_is_refused_or_pauses_at_maxmemory():
    with Cluster(["--replicas", 1], shards=3) as cluster:
        node = cluster.nodes[1]

        def limit(mib):
            equal(node.call("CONFIG", "SET", "maxmemory", mib << 20), "OK")

        fill(node, LARGE_BYTES)
        limit(17)
        contains(tool("gather", node.address, PREFIX, code=1), "OOM the move would not fit")
        equal(moves.pending(node), 0)
        limit(0)
        hold(node, "GATHER", PREFIX, size=LARGE_BYTES)
        limit(17)
        check_pause(node, "lacks the memory")
        contains(tool("gather", "--wait", 0.1, node.address, PREFIX, code=1), "lacks the memory")
        check_keys(node, LARGE_BYTES)
        limit(0)
        wait_for_shards(cluster, [0])
        check_keys(node, LARGE_BYTES)
        eventually(lambda: b"kind=move" not in node.call("INFO", "NODES"), "the finding remains")


@scenario(only_marline=True)
def a_move_pauses_on_full_disks():
    cluster = Cluster()
    disks = [FaultyDisk(node.data, node.home / "faults") for node in cluster.nodes]
    for node, disk in zip(cluster.nodes, disks, strict=True):
        node.environment.update(disk.environment())
    with cluster:
        node, filler = cluster.nodes[0], random.Random(1).randbytes(1 << 20)
        fill(node)
        hold(node)
        moves.set_rate(node, 2000)
        for disk in disks:
            ballast = disk.directory / "ballast"
            eventually(lambda it=ballast: it.exists() and it.stat().st_size >= 16 << 20, "there is no ballast")
            disk.free_bytes, disk.limited = 0, 1
        replies = (node.call("SET", f"filler:{number}", filler) for number in range(500))
        contains(next(it for it in replies if it != "OK"), "NOSPACE")
        eventually(lambda: "is full" in moves.running(node).get("reason", ""), "the move does not pause")
        check_keys(node)
        for disk in disks:
            disk.limited = 0
        eventually(lambda: moves.running(node).get("state") == "moving", "the move does not continue")
        finish(node)
        check_keys(node)
        cluster.wait_until_equal()
