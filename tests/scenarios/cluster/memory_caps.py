"""Nodes under a real limit on their memory refuse or wait, and never die."""

import concurrent.futures
import contextlib
import pathlib
import random
import re
import ssl
import threading

from support.balancer import Balancer
from support.caps import MEBIBYTE, container, containers, ulimit
from support.cluster import Cluster
from support.deployment import OOM, Error, expect, has_reply, info, pipeline, script, transaction
from support.harness import check, equal, run, scenario
from support.http import Client
from support.resp import ErrorReply
from support.server import REDIS, REDIS_8, ROOT, Server, eventually
from support.sql import ask, rows, sql_cluster

NOISE = random.Random(1).randbytes(32 * MEBIBYTE)
# Writes with the worst cases of the allocator: lengths just above its size classes, and strings that grow.
LOADS = {
    "4200": lambda number: ("SET", number, NOISE[:4200]),
    "16500": lambda number: ("SET", number, NOISE[:16_500]),
    "fields": lambda number: ("HSET", number % 7, number, NOISE[:4200]),
    "append": lambda number: ("APPEND", number % 4, NOISE[:100_000]),
}


def fill(client, load, mebibytes):
    """Writes until a write is refused, or so much was sent. Returns the bytes that were accepted."""
    size = len(load(0)[-1])
    count, accepted = 1 + MEBIBYTE // size, 0
    for first in range(0, mebibytes * MEBIBYTE // size, count):
        replies = pipeline(client, *map(load, range(first, first + count)))
        errors = [reply for reply in replies if isinstance(reply, ErrorReply)]
        accepted += (count - len(errors)) * size
        if errors:
            equal(errors, [OOM] * len(errors))
            break
    return accepted


def fill_and_empty(prefix, least_mebibytes):
    with Server(prefix=prefix, data="data", options=["--sync", "never"]) as node, node.connect() as client:
        for name, load in LOADS.items():
            accepted = fill(client, load, 400) // MEBIBYTE
            check(least_mebibytes <= accepted < 399, f"{accepted} MiB of {name} are accepted")
            expect(client, ("EXISTS 0", 1), ("SAVE", "OK"), ("FLUSHALL", "OK"))
            eventually(lambda: int(info(node, "memory")["used_memory_rss"]) < 100 * MEBIBYTE, "no memory is free")


@scenario(only_marline=True, quick=True)
def a_node_and_a_balancer_get_no_transparent_huge_pages(server):
    with Balancer([server]) as balancer:
        for process in (server.process, balancer.process):
            status = pathlib.Path(f"/proc/{process.pid}/status").read_text()
            equal(re.findall(r"THP_enabled:\s*(\d)", status), ["0"])


@scenario(only_marline=True, seconds=200)
def a_node_in_a_container_refuses_writes_before_it_is_killed():
    with container(400) as prefix:
        fill_and_empty(prefix, 180)


@scenario(only_marline=True, seconds=200)
def a_node_under_ulimit_refuses_writes_before_an_allocation_fails():
    for kind in ("as", "data"):
        fill_and_empty(ulimit(kind, 400), 100)


@scenario(only_marline=True)
def a_full_node_saves_long_strings_that_follow_each_other():
    options = ["--sync", "never"]
    with Server(prefix=ulimit("data", 400), data="data", options=options) as node, node.connect() as client:
        length = 70 * MEBIBYTE + 100
        expect(client, *((("SETRANGE", key, length - 1, "x"), length) for key in "ab"), ("SELECT 1", "OK"))
        check(fill(client, LOADS["16500"], 400) < 200 * MEBIBYTE, "the node is not full")
        expect(client, ("SAVE", "OK"))


@scenario(only_marline=True)
def maxmemory_takes_no_more_resident_memory_than_in_redis():
    """Without the pages of the programs, which differ by how they were built."""
    options = ["--maxmemory", "192mb"]
    for name in ("4200", "16500"):
        resident = []
        for node in (Server(options=options), Server(REDIS, options, environment=REDIS_8)):
            with node, node.connect() as client:
                check(fill(client, LOADS[name], 400) > 140 * MEBIBYTE, "too little is accepted")
                resident.append(node.memory("RssAnon"))
        check(resident[0] <= 1.02 * resident[1], f"values of {name} bytes: {resident} bytes")


@scenario(only_marline=True)
def a_full_node_refuses_long_requests_replies_and_scripts_and_goes_on():
    greedy = "local all = {} for i = 1, 200 do all[i] = ('x'):rep(2 ^ 20) .. i end"
    with container(256) as prefix, Server(prefix=prefix, data="data") as node, node.connect() as client:
        expect(client, (("SET", "long", NOISE[: 30 * MEBIBYTE]), "OK"), (("SADD", "set", NOISE[:1000]), 1))
        fill(client, LOADS["4200"], 256)
        expect(client, (script(greedy), OOM), (("ECHO", NOISE[: 12 * MEBIBYTE]), OOM))
        equal(len(client.call("GET", "long")), 30 * MEBIBYTE)
        equal(Client(node).send("PUT", "/v1/kv/k", NOISE[: 24 * MEBIBYTE])[0], 400)
        readers = [node.connect() for _ in range(30)]
        for reader in readers:
            reader.send(b"SRANDMEMBER set -8000\r\n")
        for request in (("ECHO", NOISE[: 30 * MEBIBYTE]), ("EXISTS", *[""] * 4_000_000)):
            with contextlib.suppress(ConnectionError):
                equal(node.call(*request), OOM)
        expect(client, ("SAVE", "OK"), ("DEL long", 1), (script("return 1"), 1))
        for reader in readers:
            reader.close()
        eventually(lambda: client.call("SET", "k", "v") == "OK", "writes are still refused")


@scenario(only_marline=True)
def a_pop_is_undone_if_the_node_has_no_memory_for_its_reply():
    with container(256) as prefix, Server(prefix=prefix, data="data") as node, node.connect() as client:
        fill(client, lambda _: ("RPUSH", "jobs", NOISE[:20_000]), 256)
        count, pop = client.call("LLEN", "jobs"), ("LPOP", "jobs", 1400)
        expect(client, (pop, OOM), (script("return #redis.call(unpack(ARGV))", *pop), OOM))
        equal([transaction(client, pop), client.call("LLEN", "jobs")], [OOM, count])
        equal(len(client.call("LPOP", "jobs", 100)), 100)


@scenario(only_marline=True, seconds=200)
def keys_that_change_during_a_snapshot_do_not_exhaust_the_memory():
    """A client that reads nothing keeps its snapshot open."""
    changes = [
        (5 * MEBIBYTE, lambda number: ("DEL", number), False),
        (5 * MEBIBYTE, lambda number: ("SETBIT", number, 7, 1), True),
        (40_000, lambda number: ("EXPIRE", number, 1000), True),
    ]
    for size, change, may_fail in changes:
        with container(256) as prefix, Server(prefix=prefix, data="data") as node, node.connect() as client:
            count = fill(client, lambda number, size=size: ("SET", number, NOISE[:size]), 150) // size
            expect(client, ("SAVE", "OK"))
            with node.connect() as reader:
                reader.send(b"SYNC\r\n")
                eventually(lambda reader=reader: has_reply(reader), "SYNC does not begin")
                replies = pipeline(client, *map(change, range(count)))
                check(all(it in (0, 1) or may_fail and it == OOM for it in replies), f"{replies}")
                check(may_fail or "during SYNC" not in node.log_text(), "a deletion has ended the snapshot")
            eventually(lambda client=client: client.call("SAVE") == "OK", "no later snapshot succeeds")


@scenario(only_marline=True, seconds=200)
def a_follower_holds_one_copy_of_its_data_while_it_receives_a_snapshot():
    with containers(3, 330) as places, Cluster(["--sync", "never"], places) as cluster:
        leader = cluster.busiest_leader()
        follower, client = next(node for node in cluster.nodes if node is not leader), leader.connect()
        equal(fill(client, lambda number: ("SET", number, NOISE[:4000]), 153) // MEBIBYTE, 153)
        cluster.wait_until_caught_up()
        usual = follower.memory("VmHWM")
        follower.terminate()
        fill(client, lambda number: ("SET", number, NOISE[1:4001]), 153)
        follower.start()
        cluster.wait_until_equal()
        check("installed a snapshot" in follower.log_text(), "the follower has needed no snapshot")
        peak = follower.memory("VmHWM")
        check(peak < usual + 32 * MEBIBYTE, f"{peak // MEBIBYTE} MiB instead of {usual // MEBIBYTE}")


@scenario(only_marline=True)
def the_logs_of_all_shards_have_one_budget():
    with Cluster(["--maxmemory", "100mb", "--sync", "never"], shards=64) as cluster:
        load = lambda number: ("SET", number % 200, NOISE[:10_000])  # noqa: E731
        check(fill(cluster.nodes[0].connect(), load, 300) >= 300 * MEBIBYTE, "a write is refused")
        cluster.wait_until_equal()
        restarted = cluster.nodes[0]
        restarted.terminate()
        restarted.start()
        cluster.wait_until_ready()
        for node in cluster.nodes:
            check(node.memory("RssAnon") < 100 * MEBIBYTE, f"{node} has {node.memory('RssAnon')} bytes")


@contextlib.contextmanager
def cluster_with_a_small_follower():
    """Yields the cluster, its leader, the other large node, and the follower with 128 MiB."""
    with container(128) as prefix:
        places = [("127.0.0.1", it) for it in ((), (), prefix)]
        with Cluster(["--sync", "never"], places) as cluster:
            *large, small = cluster.nodes
            if cluster.busiest_leader() is small:
                equal(small.call("FAILOVER", "TO", large[0].host, large[0].port), "OK")
                eventually(lambda: cluster.busiest_leader() is large[0], "the small node still leads")
            large.sort(key=lambda node: node is not cluster.busiest_leader())
            yield cluster, *large, small


@scenario(only_marline=True, seconds=200)
def a_follower_with_less_memory_falls_behind_and_catches_up():
    with cluster_with_a_small_follower() as (cluster, leader, _, small):
        check(fill(leader.connect(), LOADS["16500"], 200) >= 200 * MEBIBYTE, "a write is refused")
        equal([small.call("PING"), leader.call("FLUSHALL")], ["PONG", "OK"])
        cluster.wait_until_equal()


@scenario(only_marline=True, seconds=200)
def a_follower_refuses_a_snapshot_that_is_small_only_in_its_file():
    members = [part for number in range(20_000) for part in (0, number)]
    with cluster_with_a_small_follower() as (cluster, leader, _, small), leader.connect() as client:
        expect(client, (("ZADD", "original", *members), 20_000))
        for number in range(200):
            expect(client, (("COPY", "original", number), 1))
            if number == 40:
                cluster.wait_until_caught_up()
                small.terminate()
        fill(client, lambda _: ("SET", "k", NOISE[:100_000]), 400)
        small.start()
        eventually(lambda: "does not fit" in small.log_text(), "the snapshot is not refused", 20)
        equal([small.call("PING"), client.call("FLUSHALL")], ["PONG", "OK"])
        cluster.wait_until_equal()


@scenario(only_marline=True, seconds=200)
def a_full_follower_that_the_majority_needs_accepts_deletes():
    with cluster_with_a_small_follower() as (cluster, leader, other, small), leader.connect() as client:
        other.kill()
        check(fill(client, LOADS["16500"], 200) < 128 * MEBIBYTE, "no write is refused")
        expect(client, ("DEL 0", 1), ("FLUSHALL", "OK"))
        eventually(lambda: client.call("SET", "k", "v") == "OK", "writes are still refused")
        small.check_not_exited()
        other.start()
        cluster.wait_until_equal()


class Storm:
    """Clients that write values of all sizes on both ports of all nodes, and check what they read back."""

    def __init__(self, cluster, seed):
        self.cluster, self.seed, self.is_over = cluster, seed, threading.Event()
        # Of accepted and of refused writes.
        self.counts = [0, 0]

    def run(self, number):
        draw = random.Random(self.seed + number)
        while not self.is_over.is_set():
            node, key = draw.choice(self.cluster.nodes), f"{number}:{draw.randrange(150)}"
            value = NOISE[number : number + int(2 ** draw.uniform(0, 24.8))]
            # With TLS, Python reports a broken pipe as SSLEOFError.
            with contextlib.suppress(ConnectionError, ssl.SSLEOFError):
                self.write(node, key, value, draw.randrange(6))

    def write(self, node, key, value, way):
        if way == 0:
            is_accepted = Client(node).send("PUT", f"/v1/kv/{key}", value)[0] < 300
        else:
            with node.connect() as client:
                commands = [("SET", key, value), ("APPEND", key, value), ("RPUSH", f"list:{key}", value)]
                commands += [("DEL", key, f"{{{key}}}"), ("DEL", f"list:{key}")]
                is_accepted = not isinstance(client.call(*commands[way - 1]), ErrorReply)
                if way == 1 and is_accepted:
                    check(client.call("GET", key) in (value, Error("")), f"{key} has another value")
        self.counts[0 if is_accepted else 1] += 1

    def wait_for(self, clients, accepted):
        goal = self.counts[0] + accepted
        eventually(lambda: self.counts[0] >= goal or any(it.done() for it in clients), "no progress", 60)


@scenario(only_marline=True, seconds=400)
def three_small_nodes_survive_large_requests_an_absence_and_a_backup(request, tmp_path):
    with containers(3, 256) as places, Cluster(places=places, shards=2) as cluster:
        storm, leader = Storm(cluster, request.config.option.seed), cluster.busiest_leader()
        with concurrent.futures.ThreadPoolExecutor(4) as pool:
            clients = [pool.submit(storm.run, number) for number in range(4)]
            try:
                storm.wait_for(clients, 300)
                absent = next(node for node in cluster.nodes if node is not leader)
                absent.check_not_exited()
                absent.kill()
                storm.wait_for(clients, 300)
                absent.start()
                storm.wait_for(clients, 300)
                cluster.wait_until_ready()
                run(leader.binary, "backup", leader.address, tmp_path / "backup", timeout=120)
                storm.wait_for(clients, 100)
            finally:
                storm.is_over.set()
        for node in cluster.nodes:
            node.check_not_exited()
        for client in clients:
            client.result()
        check(storm.counts[1] > 0, "no write was refused")
        cluster.wait_until_equal()
        return f"accepted and refused writes: {storm.counts}"


@scenario(only_marline=True, seconds=400)
def the_numbers_of_the_kubernetes_manifest_hold_with_catch_up_backup_and_sql(tmp_path):
    manifest = (ROOT / "scripts/packaging/kubernetes.yaml").read_text()
    limit = int(re.search(r"limits: \{memory: (\d+)Gi", manifest)[1]) * 1024
    maxmemory = re.search(r"MARLINE_MAXMEMORY, value: (\d+)mb", manifest)[1]
    options = ["--maxmemory", f"{maxmemory}mb", "--maxmemory-policy", "allkeys-lru"]
    with containers(3, limit) as places, sql_cluster(tmp_path, shards=1, options=options, places=places) as cluster:
        leader = cluster.busiest_leader()
        absent = next(node for node in cluster.nodes if node is not leader)

        def write(name, mebibytes):
            load = lambda number: ("SET", f"{name}:{number}", NOISE[:16_500])  # noqa: E731
            check(fill(leader.connect(), load, mebibytes) >= mebibytes * MEBIBYTE, f"{name}: a write is refused")

        write("first", int(maxmemory))
        absent.terminate()
        # Less than half of the keys would come from the log on disk.
        write("absent", 500)
        absent.start()
        with concurrent.futures.ThreadPoolExecutor(2) as pool:
            backup = pool.submit(run, leader.binary, "backup", leader.address, tmp_path / "backup", timeout=200)
            load = pool.submit(write, "again", 100)
            backup.result()
            query = "SELECT count(DISTINCT key) FROM keys"
            check(int(rows(ask(leader, query))[0][0]) > 20_000, "keys are missing")
            load.result()
        cluster.wait_until_equal()
        check("installed a snapshot" in (absent.home / "log").read_text(), "the follower has needed no snapshot")
