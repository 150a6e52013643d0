"""Graphs of vectors and their files: restarts, failovers, damage, encryption, and a lack of memory or space."""

import functools
import math
import random
import re
import struct

from support import moves
from support.balancer import balanced_cluster
from support.cluster import Cluster
from support.deployment import OOM, Error, expect, info, pipeline, script, transaction
from support.harness import check, contains, equal, run, scenario
from support.monitoring import scrape
from support.server import Server, eventually

DIMENSIONS, COUNT, NEIGHBOURS = 8, 600, 5
FIELD = f"v VECTOR HNSW 10 TYPE FLOAT32 DIM {DIMENSIONS} DISTANCE_METRIC L2 M 8 EF_CONSTRUCTION 30"
CREATE = f"FT.CREATE points PREFIX 1 p: SCHEMA {FIELD}"
LOADED, REJECTED = "loaded the graphs of", "its vector graphs are built again"


@functools.cache
def point(number):
    draws = random.Random(number)
    return [draws.random() for _ in range(DIMENSIONS)]


def packed(values):
    return struct.pack(f"<{len(values)}f", *values)


def put(number):
    return "HSET", f"p:{number}", "v", packed(point(number))


def fill(node, numbers=range(COUNT), before=(CREATE,)):
    with node.connect() as client:
        equal(set(pipeline(client, *before, *map(put, numbers))) - {"OK", 1}, set())


def nearest(values, count=1):
    """A query that walks the graph, however small that is."""
    query = f"*=>[KNN {count} @v $q EF_RUNTIME 40 HYBRID_POLICY BATCHES]"
    return "FT.SEARCH", "points", query, "NOCONTENT", "LIMIT", 0, count, "PARAMS", 2, "q", packed(values), "DIALECT", 2


def check_recall(client, numbers=range(COUNT)):
    hits, queries = 0, [point(f"query {it}") for it in range(20)]
    for query in queries:
        found = {int(key[2:]) for key in client.call(*nearest(query, NEIGHBOURS))[1:]}
        equal(len(found.intersection(numbers)), NEIGHBOURS, "different keys that exist")
        hits += len(found & {it for _, it in sorted((math.dist(query, point(it)), it) for it in numbers)[:NEIGHBOURS]})
    check(hits >= 0.95 * NEIGHBOURS * len(queries), f"the queries have found only {hits} true neighbours")


def wait_for(node, **figures):
    fields = {f"marline_search_{name}": str(value) for name, value in figures.items()}
    eventually(lambda: fields.items() <= info(node).items(), f"INFO lacks {figures}", 60, 0.1)


def files(node):
    return sorted(node.data.glob("graph-*[0-9a-f]"))


def wait_until_saved(node, count=COUNT):
    wait_for(node, vectors=count, vectors_waiting=0, backlog=0, scans=0)
    eventually(lambda: files(node), "there is no file", 30)
    wait_for(node, graphs_unsaved=0)
    return files(node)[0]


def wait_for_log(node, text):
    eventually(lambda: text in node.process_log(), f"the log lacks: {text}")


def check_loaded(node, count=COUNT):
    """A file may lack the last hundredth of the changes."""
    wait_for_log(node, LOADED)
    loaded = int(re.findall(rf"{LOADED} (\d+)", node.process_log())[-1])
    check(0.99 * count <= loaded <= count, f"the file has {loaded} of {count} vectors")


def restart(node):
    node.kill()
    node.start()


@scenario(only_marline=True, seconds=120)
def a_vector_is_found_at_once_also_in_transactions_and_scripts(deployment):
    client, other = deployment.connect(), deployment.connect(deployment.leader)
    fill(deployment.front)
    wait_until_saved(deployment.leader)
    text = "redis.call(unpack(ARGV, 1, 4)) return redis.call(unpack(ARGV, 5))"
    for number in range(COUNT, COUNT + 30):
        query, key = nearest(point(number)), f"p:{number}".encode()
        match number % 3:
            case 0:
                expect(client, (put(number), 1))
            case 1:
                equal(transaction(client, put(number), query), [1, [1, key]])
            case 2:
                expect(client, (script(text, *put(number), *query), [1, key]))
        expect(other, (query, [1, key]))
        _, (count, found) = transaction(client, ("DEL", key), query)
        check(count == 1 and found != key, "a transaction finds the key that it has deleted")
    check_recall(client)


@scenario(only_marline=True, seconds=120)
def a_graph_of_existing_keys_survives_a_kill_on_every_replica(deployment):
    fill(deployment.front, before=())
    expect(deployment.front, (CREATE, "OK"))
    for node in deployment.nodes:
        wait_until_saved(node)
    deployment.restart()
    for node in deployment.nodes:
        check_loaded(node)
        wait_until_saved(node)
        check(scrape(node, None)["marline_search_graph_bytes"] > COUNT * DIMENSIONS, "the graph takes no memory")
    check_recall(deployment.connect())


@scenario(only_marline=True, seconds=120)
def small_changes_are_saved_with_a_snapshot_and_at_a_stop_and_a_start_changes_nothing():
    with Server(data="data") as node:
        fill(node)
        before = wait_until_saved(node).read_bytes()
        expect(node, (put(COUNT), 1), ("SAVE", "OK"))
        file = wait_until_saved(node, COUNT + 1)
        expect(node, ("SAVE", "OK"))
        eventually(lambda: file.read_bytes() != before, "a snapshot does not save the graph")
        expect(node, (put(COUNT + 1), 1))
        wait_until_saved(node, COUNT + 2)
        equal(node.terminate(), 0)
        written = file.stat().st_mtime_ns
        node.start()
        wait_for_log(node, f"{LOADED} {COUNT + 2} ")
        expect(node, ("FT.ALTER points SCHEMA ADD colour TAG", "OK"))
        check_recall(node, range(COUNT + 2))
        wait_until_saved(node, COUNT + 2)
        equal(node.terminate(), 0)
        equal(file.stat().st_mtime_ns, written, "the time of the file")


@scenario(only_marline=True, seconds=240)
def a_missing_damaged_stale_or_foreign_file_loses_nothing():
    with Server(data="data") as node:
        fill(node, before=[CREATE.replace("L2", "IP")])
        foreign = wait_until_saved(node).read_bytes()
        expect(node, ("FT.DROPINDEX points", "OK"))
        eventually(lambda: not files(node), "the file of a dropped index remains")
        wait_for(node, vectors=0)
        expect(node, (CREATE, "OK"))
        file, numbers = wait_until_saved(node), range(COUNT // 2, COUNT + COUNT // 2)
        stale = file.read_bytes()
        fill(node, range(COUNT, numbers.stop), [f"DEL p:{it}" for it in range(numbers.start)])
        flipped = stale[:999] + bytes([stale[999] ^ 1]) + stale[1000:]
        for contents in (stale, None, b"", stale[:-1], flipped, foreign, (node.data / "identity").read_bytes()):
            node.kill()
            file.unlink()
            if contents is not None:
                file.write_bytes(contents)
                contains(run(node.binary, "check", node.data), "vector graphs")
            node.start()
            check_recall(node, numbers)
            wait_until_saved(node)
            equal(REJECTED in node.process_log(), contents not in (stale, None))
            check_recall(node, numbers)
        restart(node)
        check_loaded(node)


@scenario(only_marline=True, seconds=120)
def files_follow_swapdb_and_end_with_their_index():
    with Server(data="data") as node:
        fill(node)
        file = wait_until_saved(node)
        saved = file.read_bytes()
        expect(node, ("SWAPDB 0 3", "OK"))
        eventually(lambda: [it.name[:13] for it in files(node)] == ["graph-0000-03"], "the file keeps its name")
        expect(node, ("SWAPDB 0 3", "OK"))
        restart(node)
        check_loaded(node)
        check_recall(node)
        expect(node, ("FLUSHDB", "OK"))
        eventually(lambda: not files(node), "the file of a flushed database remains")
        node.kill()
        for name in (file.name, f"{file.name}.tmp", file.name.replace("-0000-", "-0007-")):
            (node.data / name).write_bytes(saved)
        node.start()
        eventually(lambda: not any(node.data.glob("graph-*")), "files without an index remain")


@scenario(only_marline=True, seconds=120)
def files_have_the_active_key_and_a_plain_one_is_replaced():
    with Server(data="data") as plain, Server(data="data", options=["--encryption-keys", "keys"]) as node:
        fill(plain)
        fill(node)
        file, plaintext = wait_until_saved(node), wait_until_saved(plain).read_bytes()
        equal([b"graphs" in it for it in (plaintext, file.read_bytes())], [True, False])
        expect(node, ("KEY ROTATE", b"2"))
        eventually(lambda: file.read_bytes()[12] == 2, "the file keeps the retired key")
        restart(node)
        check_loaded(node)
        node.kill()
        file.write_bytes(plaintext)
        node.start()
        wait_for_log(node, "it is not encrypted")
        equal(wait_until_saved(node).read_bytes()[12], 2)
        check_recall(node)


@scenario(only_marline=True, seconds=120)
def a_backup_has_no_graph_and_its_restore_builds_one(tmp_path):
    with Server(data="data") as node, Server() as other:
        fill(node)
        wait_until_saved(node)
        run(node.binary, "backup", node.address, tmp_path / "backup")
        node.kill()
        run(node.binary, "import", other.address, node.data)
        wait_for(other, vectors=COUNT, vectors_waiting=0, graphs_unsaved=0)
        check_recall(other)
        run(node.binary, "restore", "--force", tmp_path / "backup", "--data", node.data)
        equal(files(node), [])
        node.start()
        wait_until_saved(node)
        check_recall(node)


@scenario(only_marline=True, seconds=180)
def a_graph_outlasts_a_failover_and_a_snapshot_from_the_leader():
    with balanced_cluster() as (cluster, balancer), balancer.connect() as client:
        fill(balancer)
        for node in cluster.nodes:
            wait_until_saved(node)
        former = cluster.leader_of("0")
        former.kill()
        equal(info(cluster.leader_of("0"))["marline_search_vectors_waiting"], "0")
        check_recall(client)
        expect(client, ("SET missed 1", "OK"))
        # After a restart, these have no log entry from before their snapshots.
        for node in cluster.running():
            cluster.wait_until_caught_up()
            expect(node, ("SAVE", "OK"))
            restart(node)
        former.start()
        eventually(lambda: LOADED in former.process_log().partition("0: installed a snapshot")[2], "no graph is loaded")
        cluster.wait_until_equal()
        wait_until_saved(former)
        check_loaded(former)
        check_recall(client)


@scenario(only_marline=True, seconds=240)
def no_key_is_found_twice_while_vectors_are_spread():
    numbers = range(10 * COUNT)
    with Cluster() as cluster:
        node = cluster.nodes[0]
        fill(node, numbers)
        wait_until_saved(node, len(numbers))
        moves.request(node, "SPREAD", "", "FORCE")
        while b"marline_moves_pending:0" not in node.call("CLUSTER", "INFO"):
            check_recall(node, numbers)
        moves.wait_for_moves(node)
        wait_until_saved(node, len(numbers))
        eventually(lambda: len(files(node)) > 1, "the new shards have no graphs")
        check_recall(node, numbers)
        equal(sorted(int(key[2:]) for key in node.call(*nearest(point(0), 9999))[1:]), list(numbers))


@scenario(only_marline=True, seconds=180)
def a_graph_counts_for_maxmemory_and_shrinks_with_evictions(server):
    def used():
        return int(info(server)["used_memory_dataset"])

    numbers = range(10 * COUNT)
    fill(server, numbers, ())
    before = used()
    expect(server, (CREATE, "OK"))
    wait_for(server, vectors=len(numbers), vectors_waiting=0)
    check(used() - before > int(info(server)["marline_search_graph_bytes"]), "the graph does not count as data")
    limit = used() * 3 // 4
    expect(server, (f"CONFIG SET maxmemory {limit}", "OK"), (put(len(numbers)), OOM))
    check_recall(server, numbers)
    expect(server, ("CONFIG SET maxmemory-policy allkeys-random", "OK"))
    eventually(lambda: used() <= limit, "no keys are evicted")
    eventually(lambda: int(info(server)["marline_search_vectors"]) == server.call("DBSIZE"), "evicted vectors remain")
    expect(server, ("CONFIG SET maxmemory 0", "OK"))
    left = [int(key[2:]) for key in server.call("KEYS", "*")]
    check(len(left) > len(numbers) / 2, f"only {len(left)} keys are left")
    check_recall(server, left)


@scenario(only_marline=True, seconds=180)
def files_give_way_on_a_full_disk_and_return(deployment):
    fill(deployment.front)
    for node in deployment.nodes:
        wait_until_saved(node)
    deployment.fill_disks()
    eventually(lambda: not files(deployment.leader), "the cache keeps its space")
    wait_for(deployment.leader, graphs_unsaved=1)
    check_recall(deployment.connect())
    deployment.free_disks()
    for node in deployment.nodes:
        wait_until_saved(node)


@scenario(only_marline=True, seconds=120)
def a_file_that_cannot_be_written_is_skipped():
    with Server(data="data") as node:
        fill(node)
        obstacle = wait_until_saved(node).with_suffix(".tmp")
        obstacle.mkdir()
        fill(node, range(COUNT, 2 * COUNT), ())
        wait_for_log(node, "cannot save vector graphs")
        equal(len(files(node)), 1, "former files")
        expect(node, ("SAVE", "OK"))
        check_recall(node, range(2 * COUNT))
        obstacle.rmdir()
        wait_until_saved(node, 2 * COUNT)
        restart(node)
        check_loaded(node, 2 * COUNT)


@scenario(only_marline=True, seconds=120)
def bad_vectors_do_not_harm_the_graph():
    bad = [[], [0.5] * (DIMENSIONS + 1), *([it] * DIMENSIONS for it in (math.nan, math.inf, -math.inf, 3e38))]
    with Server(data="data") as node:
        fill(node, before=[CREATE, *(("HSET", f"p:{-1 - at}", "v", packed(it)) for at, it in enumerate(bad))])
        expect(node, (nearest(bad[1]), Error("size")))
        for _ in range(2):
            eventually(lambda: int(info(node)["marline_search_vectors"]) >= COUNT, "the vectors are not indexed")
            wait_for(node, vectors_waiting=0, backlog=0)
            check(int(info(node)["search_errors_indexing_failures"]) >= 2, "wrong dimensions are not reported")
            for values in bad[2:]:
                node.call(*nearest(values))
            check_recall(node)
            equal(node.terminate(), 0)
            node.start()
            wait_for_log(node, LOADED)
