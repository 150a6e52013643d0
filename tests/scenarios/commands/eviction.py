"""`maxmemory`: writes that are rejected, keys that are evicted, and what clients and replicas see of it."""

from support.cluster import Cluster
from support.harness import check, contains, equal, scenario
from support.resp import ErrorReply
from support.server import eventually, is_redis

MEBIBYTE = 1 << 20
VALUE = "x" * 1000


def info(connection, field):
    lines = connection.call("INFO").decode().splitlines()
    return next(line.partition(":")[2] for line in lines if line.startswith(f"{field}:"))


def limit(connection, policy, more=MEBIBYTE):
    """Lets the server use so much more memory than now. No key is evicted for memory that is not that of keys."""
    equal(connection.call("CONFIG", "SET", "maxmemory-policy", policy), "OK")
    used = int(info(connection, "used_memory" if policy == "noeviction" or is_redis() else "used_memory_dataset"))
    equal(connection.call("CONFIG", "SET", "maxmemory", used + more), "OK")


def fill(connection, name, count, *options):
    """Sets `count` keys; returns the errors."""
    replies = connection.pipeline([["SET", f"{name}{number}", VALUE, *options] for number in range(count)])
    return [reply for reply in replies if isinstance(reply, ErrorReply)]


def fill_until_evicted(connection, keys):
    """Sets new keys until so many are evicted, and few more: the rarer the old keys get, the more often a sample of
    five has none of them. How many keys fit depends on the buffers of the server, which a long pipeline enlarges."""
    goal = int(info(connection, "evicted_keys")) + keys
    for batch in range(250):
        if int(info(connection, "evicted_keys")) >= goal:
            return
        equal(fill(connection, f"new{batch}:", 50), [])
    raise AssertionError(f"fewer than {keys} keys are evicted")


def count(connection, name, number):
    return connection.call("EXISTS", *(f"{name}{at}" for at in range(number)))


@scenario(core=True)
def writes_beyond_maxmemory_are_rejected(server):
    with server.connect() as connection:
        connection.call("RPUSH", "l", "a", "b")
        connection.call("SET", "n", 1)
        limit(connection, "noeviction")
        check(fill(connection, "k", 3000), "nothing was rejected")
        connection.call("CONFIG", "SET", "maxmemory", 1)
        error = "OOM command not allowed when used memory > 'maxmemory'"
        for command in (["SET", "n", 2], ["LPUSH", "l", "c"], ["EVAL", "return redis.call('SET', KEYS[1], 2)", 1, "n"]):
            contains(str(connection.call(*command)), error)
        for command, reply in ((["GET", "n"], b"1"), (["LPOP", "l"], b"a"), (["LMPOP", 1, "l", "LEFT"], [b"l", [b"b"]]),
                               (["RENAME", "n", "m"], "OK"), (["EXPIRE", "m", 100], 1), (["DEL", "m"], 1)):
            equal(connection.call(*command), reply, str(command))
        connection.call("CONFIG", "SET", "maxmemory", 0)
        equal(connection.call("SET", "n", 2), "OK")


@scenario(core=True)
def keys_that_are_used_are_evicted_last(server):
    for policy, pause in (("allkeys-lru", 1.1), ("allkeys-lfu", 0)):
        with server.connect() as connection:
            connection.call("FLUSHALL")
            limit(connection, policy, 9 * MEBIBYTE // 2)
            equal(fill(connection, "cold", 1500) + fill(connection, "hot", 500), [])
            # Access times have a resolution of one second.
            connection.call("BLPOP", "none", pause or 0.01)
            for _ in range(20):
                list(connection.pipeline([["GET", f"hot{number}"] for number in range(500)]))
            fill_until_evicted(connection, 700)
            hot, cold = count(connection, "hot", 500), count(connection, "cold", 1500)
            check(hot > 450 and cold < 1400, f"{policy}: {hot} of 500 used keys are left, {cold} of 1500 others")
            connection.call("CONFIG", "SET", "maxmemory", 0)


@scenario(only_marline=True, core=True)
def lrm_evicts_keys_that_are_only_read_before_modified_ones(server):
    with server.connect() as connection:
        limit(connection, "allkeys-lrm", 9 * MEBIBYTE // 2)
        equal(fill(connection, "read", 1500) + fill(connection, "written", 250) + fill(connection, "expiring", 250), [])
        # Modification times have a resolution of one second.
        connection.call("BLPOP", "none", 1.1)
        list(connection.pipeline([["SETRANGE", f"written{number}", 0, "y"] for number in range(250)]))
        list(connection.pipeline([["EXPIRE", f"expiring{number}", 5000] for number in range(250)]))
        list(connection.pipeline([[name, f"read{number}"] for number in range(1500) for name in ("GET", "TOUCH")]))
        check(connection.call("OBJECT", "IDLETIME", "read1499") > 0, "a read counts as a modification")
        fill_until_evicted(connection, 700)
        left = [count(connection, "written", 250), count(connection, "expiring", 250), count(connection, "read", 1500)]
        check(min(left[:2]) > 225 and left[2] < 1400, f"{left} of 250, 250 and 1500 keys are left")


@scenario(core=True)
def volatile_policies_evict_only_keys_with_an_expiry(server):
    for policy in ("volatile-lru", "volatile-lrm", "volatile-lfu", "volatile-random", "volatile-ttl"):
        with server.connect() as connection:
            connection.call("FLUSHALL")
            limit(connection, policy, 3 * MEBIBYTE)
            equal(fill(connection, "persistent", 500) + fill(connection, "soon", 500, "EX", 1000), [])
            equal(fill(connection, "late", 3000, "EX", 5000), [])
            equal(count(connection, "persistent", 500), 500, policy)
            if policy == "volatile-ttl":
                left = count(connection, "soon", 500)
                check(left < 150, f"{left} of 500 keys that expire first are left")
            contains(str(fill(connection, "more", 5000)), "OOM")
            equal(count(connection, "persistent", 500), 500, policy)
            connection.call("CONFIG", "SET", "maxmemory", 0)


@scenario(core=True)
def frequencies_are_counted_with_an_lfu_policy_only(server):
    with server.connect() as connection:
        connection.call("SET", "k", 1)
        contains(str(connection.call("OBJECT", "FREQ", "k")), "LFU maxmemory policy is not selected")
        equal(connection.call("CONFIG", "SET", "maxmemory-policy", "volatile-lfu"), "OK")
        contains(str(connection.call("OBJECT", "IDLETIME", "k")), "idle time not tracked")
        connection.call("SET", "new", VALUE)
        equal(connection.call("OBJECT", "FREQ", "new"), 5)
        list(connection.pipeline([["GET", "new"]] * 300))
        check(5 < connection.call("OBJECT", "FREQ", "new") < 40, "the counter")
        contains(str(connection.call("CONFIG", "SET", "maxmemory-policy", "lru")), "ERR")


@scenario(core=True)
def evicted_keys_are_reported(server):
    with server.connect() as connection, server.connect() as listener, server.connect() as watching:
        connection.call("CONFIG", "SET", "notify-keyspace-events", "Ee")
        connection.call("SET", "k0", VALUE)
        equal([watching.call("WATCH", "k0"), watching.call("MULTI"), watching.call("PING")], ["OK", "OK", "QUEUED"])
        listener.call("SUBSCRIBE", "__keyevent@0__:evicted")
        limit(connection, "allkeys-random")
        equal(fill(connection, "k", 3000), [])
        equal(listener.read_reply()[:2], [b"message", b"__keyevent@0__:evicted"])
        equal(connection.call("CONFIG", "SET", "maxmemory", 1), "OK")
        eventually(lambda: connection.call("DBSIZE") == 0, "all keys are evicted")
        equal(watching.call("EXEC"), None)


@scenario(only_marline=True, core=True)
def all_replicas_evict_the_same_keys(_server):
    """Also after the leader was killed."""
    with Cluster(shards=4, options=("--maxmemory", "5mb", "--maxmemory-policy", "allkeys-lru")) as cluster:
        for round in range(2):
            with cluster.nodes[round].connect(timeout=40) as connection:
                equal(fill(connection, f"round{round}:", 10_000), [])
                check(connection.call("DBSIZE") < 6000, "few keys were evicted")
            cluster.wait_until_equal()
            if not round:
                cluster.nodes[0].kill()
                cluster.nodes[0].launch()
                cluster.wait_until_ready()
