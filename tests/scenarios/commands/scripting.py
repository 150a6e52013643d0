"""Lua scripts: EVAL and its relatives, and the libraries that are built on them."""

import threading

import redis
from limits import RateLimitItemPerMinute
from limits.storage import RedisStorage
from limits.strategies import FixedWindowRateLimiter, MovingWindowRateLimiter

from support.balancer import Balancer
from support.cluster import Cluster
from support.harness import check, contains, equal, scenario
from support.resp import ErrorReply

COMPARE_AND_DELETE = "if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('DEL', KEYS[1]) end return 0"


@scenario(quick=True)
def a_script_changes_keys_or_nothing(server):
    """Its commands see the changes before them. What it did before an error stays, as in Redis."""
    with server.connect() as client:

        def run(text, *keys_and_arguments, keys=0):
            return client.call("EVAL", text, keys, *keys_and_arguments)

        equal(client.call("MSET", "lock", "mine", "n", 5), "OK")
        equal([run(COMPARE_AND_DELETE, "lock", value, keys=1) for value in ("other", "mine", "mine")], [0, 1, 0])
        equal(
            run(
                "redis.call('INCRBY', KEYS[1], 2) redis.call('APPEND', KEYS[1], 'x') return redis.call('GET', KEYS[1])",
                "n",
                keys=1,
            ),
            b"7x",
        )
        equal(
            run(
                "redis.call('DEL', 'n') redis.call('MSET', 'a', 1, 'b', 2) redis.call('RENAME', 'a', 'c') "
                "return {redis.call('DBSIZE'), redis.call('EXISTS', 'a', 'b', 'c'), redis.call('KEYS', 'c')}"
            ),
            [2, 2, [b"c"]],
        )
        equal(run("redis.call('SELECT', 4) redis.call('SET', 'k', 'v') return redis.call('DBSIZE')"), 1)
        equal([client.call("EXISTS", "k"), client.call("DBSIZE")], [0, 2])
        contains(str(run("redis.call('SET', 'early', 1) error('late')")), "ERR user_script:1: late")
        equal(client.call("GET", "early"), b"1")
        equal(run("redis.call('FLUSHALL') redis.call('SET', 'k', 1) return redis.call('DBSIZE')"), 1)
        equal(client.call("KEYS", "*"), [b"k"])


@scenario(quick=True)
def transactions_may_contain_scripts(server):
    with server.connect() as client:
        hash = client.call("SCRIPT", "LOAD", "return redis.call('INCRBY', KEYS[1], ARGV[1])")
        commands = (
            ["MULTI"],
            ["SET", "n", 1],
            ["EVALSHA", hash, 1, "n", 5],
            ["GET", "n"],
            ["EVALSHA", "0" * 40, 0],
            ["EVAL", "return redis.call('GET', 'n')", 0],
            ["EXEC"],
        )
        *results, unknown, last = list(client.pipeline(commands))[-1]
        equal([results, last], [["OK", 6, b"6"], b"6"])
        check(str(unknown).startswith("NOSCRIPT"), unknown)


@scenario(quick=True)
def scripts_are_known_by_their_hash(server):
    with server.connect() as client, server.connect() as other:
        hash = client.call("SCRIPT", "LOAD", "return ARGV[1]")
        equal(other.call("EVALSHA", hash.upper(), 0, "x"), b"x")
        equal(other.call("SCRIPT", "EXISTS", hash, "0" * 40), [1, 0])
        equal(other.call("SCRIPT", "FLUSH"), "OK")
        check(str(client.call("EVALSHA", hash, 0, "x")).startswith("NOSCRIPT"), "the script is still known")
        subscriber = server.connect()
        subscriber.call("SUBSCRIBE", "news")
        client.call("EVAL", "return redis.call('PUBLISH', 'news', 'hello')", 0)
        equal(subscriber.read_reply(), [b"message", b"news", b"hello"])
        subscriber.close()


@scenario(only_marline=True, options=("--script-time-limit", 300), quick=True)
def a_script_has_the_rights_of_its_user(server):
    """And one that runs for too long is stopped."""
    with server.connect() as admin, server.connect() as client:
        equal(admin.call("ACL", "SETUSER", "part", "on", ">pw", "+eval", "+get", "+set", "~own:*"), "OK")
        equal(client.call("AUTH", "part", "pw"), "OK")
        equal(client.call("EVAL", "return redis.call('SET', 'own:k', 1)", 0), "OK")
        for text, reason in (
            ("return redis.call('SET', 'k', 1)", "No permissions to access a key"),
            ("return redis.call('DEL', 'own:k')", "User part has no permissions to run the 'del' command"),
        ):
            contains(str(client.call("EVAL", text, 0)), f"ERR ACL failure in script: {reason}")
        contains(str(client.call("EVAL", "redis.call('SET', 'own:k', 2) while true do end", 0)), "ran too long")
        equal(admin.call("GET", "own:k"), b"1", "a stopped script changes nothing")


def use_libraries(port):
    """A lock of redis-py, a script object, and the rate limiter behind Flask-Limiter."""
    client = redis.Redis(port=port)
    with client.lock("lock", timeout=30) as lock:
        check(not client.lock("lock", timeout=30, blocking=False).acquire(), "the lock was taken twice")
        check(lock.extend(30), "the lock was not extended")
    check(not client.exists("lock"), "the lock was not released")
    add = client.register_script("return redis.call('INCRBY', KEYS[1], ARGV[1])")
    equal([add(keys=["sum"], args=[4]) for _ in range(3)], [4, 8, 12])
    with client.pipeline() as transaction:
        transaction.incr("sum")
        add(keys=["sum"], args=[7], client=transaction)
        equal(transaction.execute(), [13, 20])
    storage = RedisStorage(f"redis://127.0.0.1:{port}")
    for limiter in (FixedWindowRateLimiter(storage), MovingWindowRateLimiter(storage))[:1]:
        equal([limiter.hit(RateLimitItemPerMinute(3), "user") for _ in range(5)], [True] * 3 + [False] * 2)


@scenario(only_marline=True, quick=True)
def libraries_with_scripts_run_on_a_node_and_on_a_cluster(server):
    use_libraries(server.port)
    with Cluster() as cluster, Balancer(cluster.nodes) as balancer:
        use_libraries(balancer.port)


@scenario(only_marline=True)
def scripts_are_atomic_on_every_node_of_a_cluster(_server):
    """Clients of all nodes increment a counter by GET and SET, while its leader is killed."""
    text = "redis.call('SET', KEYS[1], (redis.call('GET', KEYS[1]) or 0) + 1) return redis.call('GET', KEYS[1])"
    for shards in (1, 4):
        with Cluster(shards=shards) as cluster:
            hash = cluster.nodes[0].call("SCRIPT", "LOAD", text)
            seen = []

            def count(node):
                with node.connect() as client:
                    for _ in range(200):
                        seen.append(int(client.call("EVALSHA", hash, 1, "n")))

            threads = [threading.Thread(target=count, args=[node]) for node in cluster.nodes * 2]
            [thread.start() for thread in threads]
            [thread.join() for thread in threads]
            equal(sorted(seen), list(range(1, 1201)), "the counter")
            for node in cluster.nodes:
                equal(node.call("EVAL", "return redis.error_reply('UNKNOWN job')", 1, "n"), "UNKNOWN job")
            cluster.busiest_leader().kill()
            node = cluster.running()[0]
            reply = node.call("EVAL", text, 1, "n")
            equal(reply, b"1201", "after a leader was killed")
            equal(node.call("EVAL", "return 1", 2, "a", "b"), 1)
            equal(node.call("EVAL", "return redis.call('MGET', 'a', 'b', 'c', 'n')", 0), [None, None, None, b"1201"])


@scenario(only_marline=True, quick=True)
def replicas_have_the_changes_of_scripts(_server):
    with Cluster() as cluster, cluster.nodes[0].connect() as client:
        text = "for i = 1, 100 do redis.call('SET', 'k' .. i, math.random()) end redis.call('SELECT', 1) redis.call('SET', 'k', 1)"
        equal([client.call("EVAL", text, 0) for _ in range(20)], [None] * 20)
        check(not isinstance(client.call("EVAL", "return redis.call('TIME')", 0), ErrorReply), "TIME")
        cluster.wait_until_equal()


@scenario(quick=True)
def scripts_receive_and_return_the_types_of_resp3(server):
    server.call("SADD", "s", "m")
    server.call("ZADD", "z", 2, "m")
    for text, expected in {
        "redis.call('SMEMBERS', 's').set.m": 1,
        "redis.call('SMEMBERS', 's')": [b"m"],
        "redis.call('ZSCORE', 'z', 'm').double": 2,
        "{double = 3}": b"3",
        "string.rep(0, 3)": b"000",
    }.items():
        equal(server.call("EVAL", f"redis.setresp(3) return {text}", 0), expected, text)


@scenario(quick=True)
def a_script_can_check_the_rights_of_its_user(server):
    equal(server.call("ACL", "SETUSER", "app", "on", ">secret", "~a*", "+eval", "+get"), "OK")
    with server.connect() as client:
        client.call("AUTH", "app", "secret")
        *replies, unknown = [
            client.call("EVAL", "return redis.acl_check_cmd(unpack(ARGV))", 0, *command.split())
            for command in ("GET a", "GET b", "DEL a", "NOTHING")
        ]
    equal(replies, [1, None, None])
    contains(str(unknown), "Invalid command passed to redis.acl_check_cmd()")


@scenario(only_marline=True)
def a_script_with_few_but_slow_instructions_is_stopped(_server):
    """By the number of their instructions, these would run for hours."""
    with Cluster(options=("--script-time-limit", 700)) as cluster:
        node = cluster.busiest_leader()
        node.call("SETRANGE", "long", 8 << 20, "x")
        for step in ("redis.call('BITCOUNT', 'long')", "text:upper()"):
            text = f"local text = string.rep('x', 100000) redis.call('SET', 'k', 1) while true do {step} end"
            contains(str(node.call("EVAL", text, 0)), "ran too long")
        equal(node.call("EXISTS", "k"), 0)
