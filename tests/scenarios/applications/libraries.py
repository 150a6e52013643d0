"""The client libraries redis-py, ioredis and node-redis; the scenarios of the last two are in node/."""

import threading
import time

import redis

from support.harness import PROGRAMS, check, check_time, equal, run, scenario
from support.libraries import clients


def text(reply):
    """redis-py returns some names as str or as bytes, depending on the protocol."""
    return reply.decode() if isinstance(reply, bytes) else reply


def run_in_threads(count, function):
    threads = [threading.Thread(target=function) for _ in range(count)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()


@scenario(quick=True)
def redis_py_strings(server):
    """Strings, counters, ranges, expiry options, MGET and MSET."""
    for r in clients(server):
        equal(r.set("k", "v"), True)
        equal(r.get("k"), b"v")
        equal(r.get("none"), None)
        equal(r.set("k", "w", nx=True), None)
        equal(r.set("k", "w", xx=True, get=True), b"v")
        equal(r.incrby("n", 5), 5)
        equal(r.incrbyfloat("f", 0.1), 0.1)
        equal(r.append("k", "xyz"), 4)
        equal(r.getrange("k", 1, 2), b"xy")
        equal(r.setrange("k", 6, "!"), 7)
        equal(r.get("k"), b"wxyz\0\0!")
        equal(r.mset({"a": 1, "b": 2}), True)
        equal(r.mget("a", "none", "b"), [b"1", None, b"2"])
        equal(r.set("t", "x", ex=100), True)
        check(40 <= r.ttl("t") <= 100, "TTL")
        equal(r.getex("t", persist=True), b"x")
        equal(r.ttl("t"), -1)
        equal(r.getdel("t"), b"x")
        equal(r.exists("a", "b", "t"), 2)
        equal(r.lcs("a", "b"), b"")
        equal(r.type("a"), b"string")
        equal(r.delete("a", "b"), 2)
        equal(r.set("bytes", bytes(range(256))), True)
        equal(r.get("bytes"), bytes(range(256)))


@scenario(quick=True)
def redis_py_bits(server):
    """SETBIT, GETBIT, BITCOUNT, BITPOS, BITOP and the BITFIELD builder."""
    for r in clients(server):
        equal(r.setbit("b", 7, 1), 0)
        equal(r.getbit("b", 7), 1)
        equal(r.bitcount("b"), 1)
        equal(r.bitpos("b", 1), 7)
        equal(r.bitop("NOT", "inverse", "b"), 1)
        equal(r.get("inverse"), b"\xfe")
        field = r.bitfield("counters", default_overflow="SAT")
        equal(field.set("u8", 0, 250).incrby("u8", 0, 10).get("u4", 0).execute(), [0, 255, 15])


@scenario(quick=True)
def redis_py_pipelines(server):
    """A pipeline of 10,000 commands, and one in MULTI that contains an error."""
    for r in clients(server):
        pipe = r.pipeline(transaction=False)
        for number in range(5000):
            pipe.set(f"k{number}", number)
            pipe.get(f"k{number}")
        equal(pipe.execute(), [x for n in range(5000) for x in (True, str(n).encode())])
        pipe = r.pipeline(transaction=True)
        pipe.set("word", "x").incr("word").incr("n")
        replies = pipe.execute(raise_on_error=False)
        equal([replies[0], replies[2]], [True, 1])
        check(isinstance(replies[1], redis.ResponseError), replies)


@scenario(quick=True, counts_writes=True)
def redis_py_watch_detects_concurrent_changes(server):
    """Four threads increment a counter 100 times each, in optimistic transactions."""
    for r in clients(server):
        r.set("sum", 0)

        def increment(pipe):
            value = int(pipe.get("sum"))
            pipe.multi()
            pipe.set("sum", value + 1)
        run_in_threads(4, lambda: [r.transaction(increment, "sum") for _ in range(100)])
        equal(r.get("sum"), b"400")
        with r.pipeline() as pipe:
            pipe.watch("sum")
            r.set("sum", "changed")
            pipe.multi()
            pipe.set("sum", "lost")
            try:
                pipe.execute()
                raise AssertionError("EXEC succeeded although the key had changed")
            except redis.WatchError:
                pass
        equal(r.get("sum"), b"changed")


@scenario(quick=True)
def redis_py_pubsub_delivers_messages_in_order(server):
    """SUBSCRIBE, PSUBSCRIBE, PUBSUB and unsubscribing."""
    for r in clients(server):
        p = r.pubsub()
        p.subscribe("news")
        p.psubscribe("n*")
        equal([p.get_message(timeout=60)["type"] for _ in range(2)], ["subscribe", "psubscribe"])
        equal(r.pubsub_channels(), [b"news"])
        equal(r.pubsub_numsub("news", "none"), [(b"news", 1), (b"none", 0)])
        equal(r.pubsub_numpat(), 1)
        for number in range(1000):
            equal(r.publish("news", number), 2)
        got = []
        while len(got) < 2000:
            message = p.get_message(timeout=60)
            check(message, f"only {len(got)} messages were received")
            got.append((message["type"], int(message["data"])))
        equal([n for kind, n in got if kind == "message"], list(range(1000)))
        equal([n for kind, n in got if kind == "pmessage"], list(range(1000)))
        p.unsubscribe()
        p.punsubscribe()
        equal([p.get_message(timeout=60)["type"] for _ in range(2)], ["unsubscribe", "punsubscribe"])
        equal(r.publish("news", "unheard"), 0)
        p.close()


@scenario(quick=True)
def redis_py_receives_messages_of_shard_channels(server):
    for protocol in (2, 3):
        with redis.Redis(port=server.port, protocol=protocol) as r, r.pubsub() as p:
            p.subscribe("news")
            p.ssubscribe("news", "other")
            equal([p.get_message(timeout=60)["type"] for _ in range(3)], ["subscribe", "ssubscribe", "ssubscribe"])
            equal([sorted(r.pubsub_shardchannels()), r.pubsub_shardchannels("n*")], [[b"news", b"other"], [b"news"]])
            equal(r.pubsub_shardnumsub("news", "none"), [(b"news", 1), (b"none", 0)])
            equal([r.spublish("news", "a"), r.publish("news", "b"), r.publish("other", "c")], [1, 1, 0])
            messages = [p.get_message(timeout=60), p.get_message(timeout=60)]
            equal([(it["type"], it["channel"], it["data"]) for it in messages], [("smessage", b"news", b"a"), ("message", b"news", b"b")])
            check({("1", "0", "2")} < {(it["sub"], it["psub"], it["ssub"]) for it in r.client_list()}, "CLIENT LIST")
            equal(r.eval("return redis.call('SPUBLISH', 'news', 'd')", 0) in (0, 1), True)
            equal(p.get_message(timeout=60)["data"], b"d")
            p.sunsubscribe()
            equal([p.get_message(timeout=60)["type"] for _ in range(2)], ["sunsubscribe"] * 2)
            equal(r.pubsub_shardchannels(), [])


@scenario()
def redis_py_scan_finds_every_key_while_others_change(server):
    for r in clients(server):
        r.mset({f"key:{n}": n for n in range(5000)})
        found = []
        for number, key in enumerate(r.scan_iter(count=50)):
            found.append(key)
            if number % 10 == 0:
                r.set(f"other:{number}", "x")
                r.delete(f"other:{number - 50}")
        equal({key for key in found if key.startswith(b"key:")}, {b"key:%d" % n for n in range(5000)})
        equal(len(list(r.scan_iter(match="key:12??"))), 100)
        equal(r.dbsize(), len(r.keys("*")))


@scenario(quick=True)
def redis_py_client_commands(server):
    """CLIENT SETNAME, GETNAME, ID, LIST, INFO and KILL."""
    for r in clients(server, client_name="lookout"):
        equal(text(r.client_getname()), "lookout")
        with redis.Redis(port=server.port, protocol=2, single_connection_client=True) as other:
            client_id = other.client_id()
            check(client_id > 0, "id")
            names = [c["name"] for c in r.client_list()]
            check("lookout" in names, names)
            equal(r.client_info()["name"], "lookout")
            equal(r.client_kill_filter(_id=client_id), 1)


@scenario()
def redis_py_client_pause_delays_commands_until_unpause(server):
    """In WRITE mode it delays writes only."""
    for r in clients(server):
        other = redis.Redis(port=server.port, protocol=2, socket_timeout=20)
        other.set("k", "before")
        start = time.monotonic()
        r.client_pause(600, all=False)
        equal(other.get("k"), b"before")
        check_time(time.monotonic() - start < 0.3, "a read was delayed although only writes are paused")
        other.set("k", "after")
        check(time.monotonic() - start > 0.4, "a write was not delayed until the pause ended")
        check_time(time.monotonic() - start < 3, "the pause ended late")
        start = time.monotonic()
        r.client_pause(400)
        equal(other.get("k"), b"after")
        check(time.monotonic() - start > 0.3, "a read was not delayed although all commands are paused")
        check_time(time.monotonic() - start < 3, "the pause ended late")
        r.client_pause(3_600_000, all=False)
        equal(other.get("k"), b"after", "a read while writes are paused")
        r.client_unpause()
        start = time.monotonic()
        other.set("k", "again")
        check_time(time.monotonic() - start < 1, "UNPAUSE did not end the pause")
        other.close()


@scenario(quick=True)
def redis_py_server_commands(server):
    """INFO, CONFIG, TIME, COMMAND, OBJECT, MEMORY USAGE, SLOWLOG, ECHO and WAIT."""
    for r in clients(server):
        info = r.info()
        check(info["redis_version"].startswith("8."), info["redis_version"])
        equal(info["loading"], 0)
        equal(info["role"], "master")
        equal(r.config_get("maxmemory"), {"maxmemory": "0"})
        before = int(time.time())
        seconds, micros = r.time()
        check(before - 1 <= seconds <= time.time() + 1 and 0 <= micros < 1_000_000, "TIME")
        check(r.command_count() > 60, "COMMAND COUNT")
        check("get" in {name.lower() for name in map(str, r.command())}, "COMMAND")
        equal([text(key) for key in r.command_getkeys("MSET", "a", 1, "b", 2)], ["a", "b"])
        r.set("k", "12345")
        equal(r.object("encoding", "k"), b"int")
        check(r.memory_usage("k") > 0, "MEMORY USAGE")
        check(isinstance(r.slowlog_get(), list), "SLOWLOG GET")
        check(isinstance(r.slowlog_len(), int), "SLOWLOG LEN")
        equal(r.config_resetstat(), True)
        equal(r.echo("x"), b"x")
        equal(r.wait(0, 10), 0)


@scenario(counts_writes=True)
def redis_py_counter_is_exact_with_many_threads(server):
    """Twenty threads, each with its own connection, increment a counter 500 times."""
    for r in clients(server):
        run_in_threads(20, lambda: [r.incr("n") for _ in range(500)])
        equal(r.get("n"), b"10000")


def run_node(server, library, part):
    run("node", PROGRAMS / f"node/{library}.mjs", server.port, part, timeout=60)


@scenario(quick=True)
def ioredis_commands(server):
    """Strings, buffers, counters and errors, after HELLO 3 and INFO until loading:0."""
    run_node(server, "ioredis", "commands")


@scenario(quick=True)
def ioredis_pipelines(server):
    """Pipelines, automatic pipelining and MULTI."""
    run_node(server, "ioredis", "pipelines")


@scenario(quick=True)
def ioredis_subscribe(server):
    run_node(server, "ioredis", "subscribe")


@scenario(quick=True)
def ioredis_scan(server):
    run_node(server, "ioredis", "scan")


@scenario(quick=True)
def node_redis_commands(server):
    """Strings, buffers, counters and errors."""
    run_node(server, "node-redis", "commands")


@scenario(quick=True)
def node_redis_pipelines(server):
    """Automatic pipelining, MULTI and WATCH."""
    run_node(server, "node-redis", "pipelines")


@scenario()
def node_redis_subscribe(server):
    run_node(server, "node-redis", "subscribe")


@scenario(quick=True)
def node_redis_scan(server):
    run_node(server, "node-redis", "scan")
