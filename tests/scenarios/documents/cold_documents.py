"""Indexed documents that take several times `maxmemory`, with `tiering-size`."""

import random
import tempfile

from support.cluster import Cluster
from support.deployment import info, pipeline
from support.frameworks import python
from support.harness import check, equal, run, scenario
from support.server import Server, eventually

MEBIBYTE = 1 << 20
BATCH = 200
TAGS = 100


def options(maxmemory_mib):
    return ["--maxmemory", f"{maxmemory_mib}mb", "--tiering-size", "2gb"]


def number(node, field):
    return int(info(node)[field])


def check_memory(node, maxmemory_mib):
    """The memory in docs/operations.md, and no read on the reactor."""
    peak = number(node, "used_memory_rss_peak")
    check(peak < (maxmemory_mib + 128) * MEBIBYTE, f"the process has taken {peak >> 20} MiB")
    eventually(lambda: number(node, "used_memory") < maxmemory_mib * MEBIBYTE * 5 / 4, "the values are not freed")
    equal(number(node, "marline_cold_blocking_reads"), 0, "blocking reads")
    return peak >> 20


def body(at):
    return random.Random(at).randbytes(2_000).hex().encode()


def check_queries(node, count):
    with node.connect(timeout=120) as client:
        for tag in random.Random(count).sample(range(TAGS), 3):
            query = f"@t:{{t{tag}}}", "SORTBY", "n", "RETURN", 1, "body", "LIMIT", 0, count, "TIMEOUT", 0
            reply = client.call("FT.SEARCH", "i", *query)
            equal(reply[2::2], [[b"body", body(it)] for it in range(tag, count, TAGS)], f"documents of t{tag}")
        steps = "LOAD", 1, "body", "APPLY", "strlen(@body)", "AS", "len", "GROUPBY", 0, "REDUCE", "SUM", 1, "@len"
        reply = client.call("FT.AGGREGATE", "i", "*", "TIMEOUT", 0, *steps)
        equal(int(reply[1][1]), count * len(body(0)), "bytes of all documents")


@scenario(only_marline=True, seconds=300)
def a_cluster_indexes_and_searches_seven_times_its_memory_through_a_kill_and_a_drop():
    maxmemory, count = 32, 60_000
    with Cluster(options(maxmemory)) as cluster:
        first, second, third = cluster.nodes
        with first.connect() as client:
            for start in range(0, count, BATCH):
                if start == count // 2:
                    equal(client.call("FT.CREATE", "i", "SCHEMA", "n", "NUMERIC", "t", "TAG"), "OK")
                numbers = range(start, start + BATCH)
                writes = (("HSET", f"doc:{it}", "n", it, "t", f"t{it % TAGS}", "body", body(it)) for it in numbers)
                equal(pipeline(client, *writes), [3] * BATCH)
        check_queries(second, count)
        peaks = [check_memory(node, maxmemory) for node in cluster.nodes]
        third.kill()
        third.start()
        cluster.wait_until_ready()
        # A node leads only once it has built its index.
        eventually(lambda: third.call("CLUSTER", "FAILOVER") == "OK", "the restarted node does not lead", 120)
        check_queries(third, count)
        check(number(third, "marline_cold_keys") > count * 0.85, "the start or the queries have loaded documents")
        equal(third.call("FT.DROPINDEX", "i", "DD", timeout=120), "OK")
        equal(third.call("DBSIZE"), 0)
        peaks.append(check_memory(third, maxmemory))
        return f"peak RSS of {max(peaks)} MiB"


@scenario(only_marline=True, seconds=600)
def langgraph_keeps_checkpoints_of_four_times_maxmemory_through_a_restart():
    maxmemory, conversations = 24, 800
    with Server(data="data", options=options(maxmemory)) as node, tempfile.TemporaryDirectory() as home:

        def run_agent(action):
            program = *python("langgraph_history.py"), action, conversations
            run(*program, f"redis://127.0.0.1:{node.port}", cwd=home, timeout=900)

        run_agent("write")
        cold = number(node, "marline_cold_bytes")
        check(cold > 3 * maxmemory * MEBIBYTE, f"only {cold >> 20} MiB are cold")
        peaks = [check_memory(node, maxmemory)]
        node.kill()
        node.start()
        run_agent("verify")
        peaks.append(check_memory(node, maxmemory))
        resident = number(node, "marline_resident_bytes")
        whole = number(node, "used_memory_dataset") + number(node, "marline_cold_bytes")
        check(resident < whole * 0.15, f"{resident} of {whole} bytes stay in memory")
        return f"{resident >> 20} of {whole >> 20} MiB stay in memory; peak RSS of {max(peaks)} MiB"
