"""Requests that only read neither evict keys nor cause `OOM` for other clients."""

import concurrent.futures
import socket

from support.deployment import info, pipeline
from support.harness import check, equal, scenario
from support.http import Client
from support.resp import encode
from support.server import eventually

LIMIT = 32 << 20
VALUE = "x" * 10_000
KEYS = [f"key:{number}" for number in range(LIMIT // len(VALUE))]
LRU = ("--maxmemory-policy", "allkeys-lru")


def fill(client, share):
    """Writes values until the node uses this share of `maxmemory`, or all keys are written."""
    for first in range(0, len(KEYS), 20):
        if int(info(client, "memory")["used_memory"]) < share * LIMIT:
            equal(set(pipeline(client, *(("SET", key, VALUE) for key in KEYS[first : first + 20]))), {"OK"})


def read_over_http(node):
    status, replies = Client(node).json("POST", "/v1/commands", [["GET", key] for key in KEYS[:1500]])
    equal((status, len(replies)), (200, 1500))


def stalled_reader(node):
    """A connection that has asked for 20 MB, and does not read them."""
    reader = socket.create_connection((node.host, node.port))
    reader.sendall(encode(["MGET", *KEYS[1000:2000] * 2]))
    eventually(lambda: int(info(node, "memory")["mem_clients_normal"]) > LIMIT / 4, "the reply is not kept")
    return reader


@scenario(only_marline=True, options=("--maxmemory", LIMIT, *LRU), seconds=120)
def reads_evict_no_key_of_a_full_cache(deployment):
    client = deployment.connect()
    fill(client, 2)
    check(int(info(deployment.leader, "stats")["evicted_keys"]) > 0, "the cache is not full")
    before = client.call("DBSIZE")
    read_over_http(deployment.front)
    with stalled_reader(deployment.front):
        read_over_http(deployment.leader)
        after = client.call("DBSIZE")
    # The evictions for the last writes may still have been on their way.
    check(after >= 0.99 * before, f"{after} of {before} keys are left")


@scenario(only_marline=True, options=("--maxmemory", LIMIT), seconds=120)
def reads_cause_no_oom_for_a_writer(deployment):
    client = deployment.connect()
    fill(client, 0.87)
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        reading = pool.submit(read_over_http, deployment.front)
        while not reading.done():
            equal(client.call("SET", "other", "x"), "OK")
        reading.result()
    # These writes are longer than the free memory, so the reply would count if its client were not known.
    with stalled_reader(deployment.front):
        for _ in range(800):
            equal(client.call("SET", "other", VALUE), "OK")
