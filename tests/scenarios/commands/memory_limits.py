"""`maxmemory` holds under pipelines, and keys are evicted only for memory that eviction can free."""

import concurrent.futures

from support.deployment import OOM, expect, info, pipeline, script
from support.harness import check, equal, scenario
from support.server import Server, eventually, is_redis

MEBIBYTE = 1 << 20
SMALL_MACHINE = ("prlimit", f"--as={700 * MEBIBYTE}")
LRU = ("--maxmemory-policy", "allkeys-lru")
KEYS = 1000


@scenario(options=("--maxmemory", "100mb"), prefix=SMALL_MACHINE, quick=True)
def only_the_first_of_twelve_large_bitmaps_is_created(deployment):
    days = [f"day{number}" for number in range(12)]
    replies = pipeline(deployment.connect(), *(f"SETBIT {day} 840000000 1" for day in days))
    equal(replies, [0] + [OOM] * 11)
    deployment.restart()
    expect(deployment.connect(), ("KEYS *", [b"day0"]), ("GETBIT day0 840000000", 1), ("DEL day0", 1))


@scenario(options=("--maxmemory", "20mb"), quick=True)
def pipelined_commands_that_allocate_much_stop_at_maxmemory(deployment):
    client, size = deployment.connect(), 25_000_000
    for command, reply in (
        (lambda key: ("SETRANGE", key, size - 1, "x"), size),
        (lambda key: ("BITFIELD", key, "SET", "u8", 8 * size, 1), [0]),
        (lambda key: script(f"return redis.call('SETRANGE', ARGV[1], {size - 1}, 'x')", key), size),
    ):
        equal(pipeline(client, *map(command, range(6))), [reply] + [OOM] * 5, f"replies to {command(0)}")
        expect(client, ("DEL 0 1 2 3 4 5", 1))
        eventually(lambda: client.call("SET", "k", "v") == "OK", "writes are still rejected")


def counted_memory(connection):
    """The bytes that count towards `maxmemory`. Only Redis includes its log in `used_memory`."""
    fields = info(connection, "memory")
    return int(fields["used_memory"]) - (int(fields["mem_not_counted_for_evict"]) if is_redis() else 0)


def overfill(deployment, limit):
    """Pipelines SETs of three times the limit, while the memory of each node must stay within 5 % of it. Returns the
    replies, and checks that at least half of the limit holds values."""
    client, value = deployment.connect(), "x" * 8000
    observers = [deployment.connect(node) for node in deployment.nodes]
    commands = [("SET", f"key:{number}", value) for number in range(3 * limit // len(value))]
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        replies, samples = pool.submit(pipeline, client, *commands), []
        while concurrent.futures.wait([replies], 0.01).not_done:
            samples.append(list(map(counted_memory, observers)))
    samples.append(list(map(counted_memory, observers)))
    for node, peak in zip(deployment.nodes, map(max, zip(*samples, strict=True)), strict=True):
        role = {deployment.front: "the client's follower", deployment.leader: "the leader"}.get(node, "a follower")
        check(peak <= 1.05 * limit, f"used_memory of {role} has reached {peak / limit:.1%} of maxmemory")
    stored = client.call("DBSIZE") * len(value)
    check(limit / 2 < stored < limit, f"the values take {stored / limit:.0%} of maxmemory")
    return replies.result()


@scenario(options=("--maxmemory", "32mb", *LRU))
def pipelined_sets_with_eviction_stay_within_5_percent_of_maxmemory(deployment):
    equal(set(overfill(deployment, 32 * MEBIBYTE)), {"OK"})


@scenario(options=("--maxmemory", "32mb", *LRU))
def entries_that_wait_for_the_slow_disk_of_a_follower_do_not_count_as_its_memory(deployment):
    for node, disk in zip(deployment.nodes, deployment.disks, strict=True):
        if node not in (deployment.leader, deployment.front):
            disk.slow_sync_ms, disk.ignore_syncs = 200, 0
    equal(set(overfill(deployment, 32 * MEBIBYTE)), {"OK"})


@scenario(options=("--maxmemory", "32mb"))
def pipelined_sets_without_eviction_stay_within_5_percent_of_maxmemory(deployment):
    replies = overfill(deployment, 32 * MEBIBYTE)
    equal([reply for reply in replies if reply not in ("OK", OOM)], [], "other replies than OK and OOM")
    equal(deployment.front.call("DBSIZE"), replies.count("OK"), "keys")


def set_small_keys(client):
    equal(set(pipeline(client, *(("SET", f"small:{number}", "x" * 100) for number in range(KEYS)))), {"OK"})


def check_nothing_is_evicted(deployment, client):
    """The writes give the node occasions to evict."""
    for number in range(20):
        expect(client, (f"SET last {number}", "OK"))
    equal(client.call("EXISTS", *(f"small:{number}" for number in range(KEYS))), KEYS, "keys that are left")
    equal(info(deployment.leader, "stats")["evicted_keys"], "0", "evicted_keys")


@scenario(options=("--maxmemory", "50mb", *LRU), quick=True)
def memory_of_a_script_evicts_no_key(deployment):
    client = deployment.connect()
    set_small_keys(client)
    expect(client, (("EVAL_RO", "local all = {} for i = 1, 600000 do all[i] = {i} end return #all", 0), 600_000))
    check_nothing_is_evicted(deployment, client)


@scenario(options=("--maxmemory", "5mb", *LRU), quick=True)
def buffers_of_the_node_evict_no_key_at_a_small_maxmemory(deployment):
    client = deployment.connect()
    set_small_keys(client)
    for _ in range(10):
        equal(set(pipeline(client, *[("SET", "hot", "x" * 1000)] * 1000)), {"OK"})
    check_nothing_is_evicted(deployment, client)


@scenario(options=("--maxmemory", "64mb", *LRU))
def log_for_a_stopped_follower_evicts_no_key(deployment):
    """Large and tiny values are written in turn, each in a log entry of its own."""
    client, value = deployment.connect(), "x" * 50_000
    set_small_keys(client)
    stopped = [node for node in deployment.nodes if node not in (deployment.leader, deployment.front)]
    for node in stopped:
        node.kill()
    for disk in deployment.disks:
        disk.ignore_syncs = 1
    for _ in range(1500):
        expect(client, (("SET", "large", value), "OK"), ("SET tiny x", "OK"))
    check_nothing_is_evicted(deployment, client)
    for node in stopped:
        node.start()


@scenario(only_marline=True)
def an_idle_node_returns_the_memory_of_deleted_keys(_server):
    keys, value = [f"key:{number}" for number in range(100_000)], "x" * 1000
    with Server() as flushed, Server() as deleted:
        for node, removal in ((flushed, ("FLUSHALL",)), (deleted, ("DEL", *keys))):
            client = node.connect()
            for at in range(100):
                client.call("MSET", *(word for key in keys[at::100] for word in (key, value)))
            check(node.memory() > 100 * MEBIBYTE, "the keys take less memory than their values")
            client.call(*removal)
        for node in (flushed, deleted):
            eventually(lambda node=node: node.memory() < 50 * MEBIBYTE, "the memory is not returned", 120, 0.5)
