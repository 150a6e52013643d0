"""`tiering-size` on real nodes: more data than `maxmemory`, through kills, transfers, backups and imports."""

import random
import shutil
import subprocess

from support.cluster import Cluster
from support.copying import tool
from support.deployment import info, pipeline, transaction
from support.harness import PROGRAMS, check, contains, equal, run, scenario
from support.monitoring import scrape
from support.server import PEERS, REDIS, REDIS_8, Server, eventually, marline_binary

MEBIBYTE = 1 << 20
BATCH = 500


def options(maxmemory_mib):
    return ["--maxmemory", f"{maxmemory_mib}mb", "--tiering-size", "1gb"]


def value(number):
    return random.Random(number).randbytes(500).hex().encode()


def write(number):
    """A string, or the hash of a finished job."""
    return ("SET", f"key:{number}", value(number)) if number % 2 else ("HSET", f"key:{number}", "data", value(number))


def read(number):
    return ("GET", f"key:{number}") if number % 2 else ("HGET", f"key:{number}", "data")


def batches(count, start=0):
    return (range(at, min(at + BATCH, count)) for at in range(start, count, BATCH))


def fill(node, count, start=0):
    with node.connect() as client:
        for numbers in batches(count, start):
            equal({str(it) for it in pipeline(client, *map(write, numbers))} - {"OK", "1", "0"}, set())


def check_all(node, count):
    with node.connect() as client:
        for numbers in batches(count):
            equal(pipeline(client, *map(read, numbers)), [value(it) for it in numbers], f"values from {numbers[0]}")


def number(node, field):
    return int(info(node)[field])


def check_peak(node, maxmemory_mib):
    """The memory in docs/operations.md."""
    peak, allowed = number(node, "used_memory_rss_peak"), (maxmemory_mib + 128) * MEBIBYTE
    check(peak < allowed, f"the process has taken {peak >> 20} MiB")


@scenario(only_marline=True, quick=True)
def tiering_needs_maxmemory_and_a_data_directory(tmp_path):
    for flags, reason in (
        (["--data", tmp_path], "requires maxmemory"),
        (["--data", "none", "--maxmemory", "1gb"], "requires a data directory"),
    ):
        result = subprocess.run(
            [marline_binary(), "--check-config", "--tiering-size", "1gb", *flags],
            capture_output=True,
            text=True,
            check=False,
        )
        check(result.returncode != 0, "the options are accepted")
        contains(result.stdout + result.stderr, reason)
    with Server(data="data") as node:
        contains(str(node.call("CONFIG", "SET", "tiering-size", "1gb")), "requires maxmemory")
        equal(node.call("CONFIG", "SET", "tiering-size", "1tib", "maxmemory", "64mb"), "OK")
        equal(number(node, "marline_tiering_size"), 1 << 40)
        contains(str(node.call("CONFIG", "SET", "maxmemory", 0)), "requires maxmemory")


@scenario(only_marline=True, quick=True)
def a_node_holds_more_than_maxmemory_and_reports_it():
    count = 30_000
    with Server(data="data", options=options(12)) as node:
        fill(node, count)
        check(number(node, "used_memory_dataset") < 12 * MEBIBYTE, "the keys exceed maxmemory")
        check(number(node, "marline_cold_bytes") > 18 * MEBIBYTE, "too few values are cold")
        node.kill()
        node.start()
        check(number(node, "used_memory_dataset") < 14 * MEBIBYTE, "the start has exceeded maxmemory")
        check_all(node, count)
        with node.connect() as client:
            equal(transaction(client, read(1), ("APPEND", "key:3", "!"), read(2)), [value(1), 1001, value(2)])
        check(number(node, "marline_cold_reads") > count / 2, "reads are not counted")
        metrics = scrape(node, None)
        equal(metrics["marline_tiering_size_bytes"], 1 << 30)
        check(18 * MEBIBYTE < metrics["marline_cold_bytes"] < 32 * MEBIBYTE, "the metrics lack the cold values")
        contains(info(node)["marline_wait_disk"], "waiting=0")
        check("memory" not in info(node)["marline_verdict"], "the health warns of memory that spills free")
        equal(node.call("CONFIG", "SET", "tiering-size", "18mb", "maxmemory", "8mb"), "OK")
        eventually(lambda: "raise tiering-size" in node.process_log(), "the advice omits tiering-size")


@scenario(only_marline=True, quick=True)
def a_command_may_read_more_cold_bytes_than_maxmemory():
    keys = [f"key:{it}" for it in range(200)]
    with Server(data="data", options=options(12)) as node, node.connect() as client:
        for key in keys:
            equal(client.call("SET", key, random.Random(key).randbytes(100_000)), "OK")
        equal(client.call("BITOP", "OR", "all", *keys), 100_000)
        equal(transaction(client, *(("GETRANGE", it, 5, 1) for it in keys), ("SET", "a", 1)), [b""] * 200 + ["OK"])


@scenario(only_marline=True, quick=True)
def requests_that_wait_cause_no_oom_and_leave_the_hot_values_in_memory():
    with Server(data="data", options=options(16)) as node, node.connect() as client:
        fill(node, 20_000)
        queued = [("MULTI",), *(("SET", "queued", b"x" * 100_000) for _ in range(160))]
        equal(set(pipeline(client, *queued)), {"OK", "QUEUED"})
        fill(node, 30_000, 20_000)
        check(number(node, "used_memory_dataset") > 8 * MEBIBYTE, "the request has displaced the hot values")
        equal(client.call("EXEC"), ["OK"] * 160)


@scenario(only_marline=True, quick=True)
def doctor_estimates_what_tiering_would_save():
    with Server(data="data", options=["--maxmemory", "32mb"]) as node:
        fill(node, 20_000)
        saved = number(node, "marline_spillable_bytes")
        check(19_000_000 < saved < 22_000_000, f"{saved} bytes")
        report = subprocess.run(
            [marline_binary(), "doctor", "-p", str(node.port)], capture_output=True, text=True, check=False
        ).stdout
        contains(report, f"tiering could move about {saved >> 20} of the")
        equal(list(node.data.glob("values-*")), [])


@scenario(only_marline=True, seconds=600, loopback="the restored node stands alone")
def a_cluster_holds_ten_times_its_memory_through_kills_a_new_replica_and_a_restore(tmp_path):
    maxmemory, count, rng = 32, 335_000, random.Random(1)
    with Cluster(options(maxmemory)) as cluster:
        for start in range(0, count, count // 5):
            fill(cluster.nodes[0], start + count // 5, start)
            node = rng.choice(cluster.nodes)
            check_peak(node, maxmemory)
            node.kill()
            node.start()
            cluster.wait_until_ready()
        node = cluster.nodes[2]
        equal(cluster.nodes[0].call("SAVE"), "OK")
        node.kill()
        for path in node.data.glob("snapshot-0000-*"):
            path.write_bytes(b"")
        for path in node.data.glob("values-*"):
            path.unlink()
        node.start()
        eventually(lambda: number(node, "marline_cold_keys") > count * 0.9, "the new replica lacks keys", 120)
        cluster.wait_until_fully_replicated()
        equal(node.call("CLUSTER", "FAILOVER"), "OK")
        check_all(node, count)
        tool("backup", node.address, tmp_path / "backup")
        for node in cluster.nodes:
            check_peak(node, maxmemory)
    tool("restore", tmp_path / "backup", "--data", tmp_path / "restored")
    with Server(data=tmp_path / "restored", options=options(maxmemory)) as restored:
        check_all(restored, count)
        check_peak(restored, maxmemory)
    shutil.rmtree(tmp_path / "restored")


@scenario(only_marline=True, seconds=300)
def an_rdb_file_of_ten_times_the_memory_is_exported_and_imported(tmp_path):
    maxmemory, count = 24, 250_000
    with Server(data="data", options=options(maxmemory)) as source:
        fill(source, count)
        run(PEERS / "redis-server-8.8/bin/redis-cli", "-p", source.port, "--rdb", tmp_path / "dump.rdb")
        check_peak(source, maxmemory)
    with Server(data="data", options=options(maxmemory)) as target:
        tool("import", target.address, tmp_path / "dump.rdb")
        check_all(target, count)
        check_peak(target, maxmemory)


@scenario(only_marline=True, seconds=300)
def a_stream_and_a_list_of_ten_times_the_memory_reach_redis_and_return_in_an_rdb_file(tmp_path):
    maxmemory, count = 24, 125_000

    def check_both(node):
        with node.connect() as client:
            for numbers in batches(count):
                equal(client.call("LRANGE", "list", numbers[0], numbers[-1]), [value(it) for it in numbers])
                entries = [[b"%d-1" % (it + 1), [b"f", value(it)]] for it in numbers]
                equal(client.call("XRANGE", "stream", numbers[0] + 1, "+", "COUNT", BATCH), entries)
            equal(client.call("XPENDING", "stream", "g"), [3, b"1-1", b"3-1", [[b"c", b"3"]]])

    with Server(data="data", options=options(maxmemory)) as source, source.connect() as client:
        for numbers in batches(count):
            equal(client.call("RPUSH", "list", *map(value, numbers)), numbers[-1] + 1)
            pipeline(client, *(("XADD", "stream", f"{it + 1}-1", "f", value(it)) for it in numbers))
        equal(client.call("XGROUP", "CREATE", "stream", "g", 0), "OK")
        client.call("XREADGROUP", "GROUP", "g", "c", "COUNT", 3, "STREAMS", "stream", ">")
        run(PEERS / "redis-server-8.8/bin/redis-cli", "-p", source.port, "--rdb", tmp_path / "dump.rdb")
        check_peak(source, maxmemory)
    with Server(REDIS, ["--dir", tmp_path], environment=REDIS_8) as redis:
        eventually(lambda: redis.call("LLEN", "list") == count, "Redis does not load the file", 60)
        check_both(redis)
    with Server(data="data", options=options(maxmemory)) as target:
        tool("import", target.address, tmp_path / "dump.rdb")
        check_both(target)
        check_peak(target, maxmemory)


@scenario(only_marline=True, seconds=300)
def other_clients_wait_for_no_read_while_bullmq_lists_promotes_and_cleans_cold_jobs():
    jobs = 3_000
    with Server(data="data", options=options(16)) as node:
        for round_number, step in enumerate(["add", "list", "promote", "clean"]):
            reads = number(node, "marline_cold_reads")
            run("node", PROGRAMS / "node/bullmq_cold.mjs", node.port, step, jobs)
            # Later values displace the jobs.
            fill(node, 40_000 * (round_number + 1), start=40_000 * round_number)
            equal(number(node, "marline_cold_blocking_reads"), 0, f"blocking reads of {step}")
            check(step == "add" or number(node, "marline_cold_reads") - reads > jobs / 2, f"{step} reads hot jobs")
