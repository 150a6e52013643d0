"""The commands of Redis 8 and Valkey that tests/differential cannot compare: they wait, or involve other servers."""

import select
import socket

import redis

from support.balancer import Balancer
from support.deployment import Deployment, Error, expect, has_reply, info, pipeline, script, transaction
from support.harness import PROGRAMS, check, equal, run, scenario
from support.resp import encode
from support.server import REDIS, REDIS_8, VALKEY, Server, eventually, free_port

LOOPBACK = "127.0.0.1"


@scenario(quick=True)
def cursors_of_large_collections_fit_a_double(server):
    names = [b"%d" % number for number in range(1000, 3000)]
    pairs = [word for name in names for word in (name, name)]
    with server.connect() as client:
        pipeline(client, ["SADD", "S", *names], ["HSET", "H", *pairs], ["ZADD", "Z", *pairs])
        for key, options in (("S", []), ("H", ["NOVALUES"]), ("Z", ["NOSCORES"])):
            cursor, found = None, []
            while cursor != 0:
                cursor, part = client.call(f"{key}SCAN", key, cursor or 0, *options)
                cursor, found = int(float(cursor)), found + part
            equal(sorted(found), names, f"{key}SCAN")
    for program, path in (("node", "node/cursors.mjs"), ("php", "apps/cursors.php")):
        equal(run(program, PROGRAMS / path, server.port).split(), ["2000"] * 3, path)


@scenario(only_marline=True)
def writes_that_set_repl_excludes_survive_a_restart_as_in_redis(deployment):
    source = "redis.set_repl(redis.REPL_NONE) return redis.call('INCR', KEYS[1])"
    with Server(REDIS, environment=REDIS_8) as redis:
        expect(redis.connect(), (["EVAL", source, 1, "n"], 1), ("SAVE", "OK"))
        redis.kill()
        redis.start()
        equal(redis.call("GET", "n"), b"1")
    expect(deployment.connect(), (["EVAL", source, 1, "n"], 1))
    deployment.restart()
    expect(deployment.connect(), ("GET n", b"1"))


@scenario(only_marline=True, quick=True)
def denials_have_the_words_of_redis(server):
    with Server(REDIS, environment=REDIS_8) as redis, redis.connect() as theirs, server.connect() as ours:
        denied = [["SET", "a", 1], ["GET", "b"], ["PUBLISH", "b", 1]]
        commands = [["ACL", "SETUSER", "u", "on", "nopass", "+get", "+eval", "+publish", "~a", "&a"]]
        commands += [*(["ACL", "DRYRUN", "u", *it] for it in denied), ["AUTH", "u", "x"], *denied]
        for command in commands + [["EVAL", "return redis.call(unpack(ARGV))", 0, *it] for it in denied]:
            equal(ours.call(*command), theirs.call(*command), command)


@scenario(seconds=120, quick=True)
def a_command_may_have_more_than_a_million_arguments(deployment):
    client = deployment.connect()
    expect(client, (["RPUSH", "k", "a"], 1), (["LREM", "k", 0, "b"], 0))
    client.send(b"*1100002\r\n$5\r\nSDIFF\r\n$1\r\nk\r\n" + b"$0\r\n\r\n" * 1_100_000)
    equal(client.read_reply(), Error("WRONGTYPE"))


@scenario(quick=True)
def a_blocked_consumer_is_created_and_claims_idle_entries(deployment):
    client = deployment.connect()
    pipeline(client, "XADD s 1 f v", "XGROUP CREATE s g 0", "XREADGROUP GROUP g lost STREAMS s >")
    waiter = deployment.block("XREADGROUP GROUP g new BLOCK 0 CLAIM 600000 STREAMS s >")
    eventually(lambda: len(client.call("XINFO", "CONSUMERS", "s", "g")) == 2, "the consumer is not created")
    check(not has_reply(waiter), "an entry was claimed before its time")
    expect(client, ("XCLAIM s g lost 0 1 IDLE 599800 JUSTID", [b"1-0"]))
    [[_, [[entry, _, idle_ms, deliveries]]]] = waiter.read_reply()
    equal((entry, idle_ms >= 600_000, deliveries), (b"1-0", True, 1))
    waiter = deployment.block("XREADGROUP GROUP g third BLOCK 0 CLAIM 600000 STREAMS s >")
    expect(client, ("XNACK s g FAIL IDS 1 1", 1))
    equal(waiter.read_reply()[0][1][0][3], 2, "deliveries")
    expect(client, ("XPENDING s g", [1, b"1-0", b"1-0", [[b"third", b"1"]]]))


@scenario(only_marline=True, counts_writes=True)
def new_writes_survive_a_restart_from_the_log_and_from_a_snapshot(deployment):
    writes = "XADD s 1 f v,XADD s 2 f v,XADD s 3 f v,XADD s 99999999999999-0 f v,XGROUP CREATE s g 0"
    writes += ",XCFGSET s IDMP-MAXSIZE 5,XREADGROUP GROUP g c STREAMS s >,XREADGROUP GROUP g c STREAMS s 0"
    writes += ",XNACK s g FATAL IDS 1 1,XACKDEL s g IDS 1 2,XDELEX s DELREF IDS 1 3,XADD s IDMP p m * f v"
    writes += ",INCREX n BYINT 9 UBOUND 5 SATURATE EXAT 4000000000,MSETEX 2 a 1 b 2 NX,SET a 3 IFEQ 1,DELIFEQ b 2"
    reads = ("XINFO STREAM s FULL", "XPENDING s g", "MGET n a b", "EXPIRETIME n")
    pipeline(deployment.connect(), *writes.split(","))
    before = pipeline(deployment.connect(), *reads)
    equal(before[1:], [[2, b"1-0", b"99999999999999-0", [[b"c", b"1"]]], [b"5", b"3", None], 4_000_000_000])
    for _ in ("log", "snapshot"):
        deployment.restart()
        equal(pipeline(deployment.connect(), *reads), before)
        equal([node.call("SAVE") for node in deployment.nodes], ["OK"] * len(deployment.nodes))
    expect(deployment.connect(), ("XADD s IDMP p m * f v", b"99999999999999-1"))


@scenario(only_marline=True, quick=True)
def waitaof_counts_the_synced_copies(deployment):
    client, others = deployment.connect(), len(deployment.nodes) - 1
    expect(client, ("SET k v", "OK"), (f"WAITAOF 1 {others} 0", [1, others]), ("WAITAOF 1 5 20", [1, others]))
    expect(client, ("WAITAOF 2 0 0", Error("between 0 and 1")), ("WAITAOF 0 0 -1", Error("negative")))
    equal(transaction(client, "SET k v", "WAITAOF 1 0 0"), ["OK", [0, 0]])
    equal(transaction(client, "WAITAOF 1 0 0"), [[1, 0]])
    expect(client, (script("return redis.call('WAITAOF', 1, 0, 0)"), [1, 0]))


@scenario(only_marline=True, quick=True)
def waitaof_syncs_a_log_that_is_never_synced_otherwise(server):
    equal(server.call("WAITAOF", 0, 0, 0), [0, 0])
    equal(server.call("WAITAOF", 1, 0, 0), Error("appendonly is disabled"))
    with Server(data="data", options=["--sync", "never"]) as node, node.connect() as client:

        def syncs():
            return [value for name, value in info(client, "latency").items() if "sync" in name]

        expect(client, ("SET k v", "OK"))
        before = syncs()
        expect(client, ("WAITAOF 1 0 0", [1, 0]))
        check(syncs() != before, "the log was not synced")


@scenario(only_marline=True, quick=True)
def migrate_moves_keys_to_redis_and_back(deployment):
    client = deployment.connect()
    with Server(REDIS, environment=REDIS_8) as other, other.connect() as peer:
        expect(peer, ("CONFIG SET requirepass secret", "OK"), ("SELECT 3", "OK"), ("SET taken theirs", "OK"))
        migrate = ["MIGRATE", LOOPBACK, other.port, "", 3, 60_000, "AUTH", "secret"]
        writes = ["SET k v EX 5000", "RPUSH l a b", "SET taken ours", ["SET", "long", "x" * 5_000_000]]
        replies = pipeline(client, *writes, [*migrate, "KEYS", "k", "l", "absent", "long"], "EXISTS k l long")
        equal(replies[-2:], ["OK", 0])
        expect(peer, ("LRANGE l 0 -1", [b"a", b"b"]), ("STRLEN long", 5_000_000))
        check(4000 < peer.call("TTL", "k") <= 5000, "the expiry is lost")
        expect(
            client,
            ([*migrate, "KEYS", "absent"], "NOKEY"),
            ([*migrate[:-1], "wrong", "KEYS", "taken"], Error("replied with error: WRONGPASS")),
            ([*migrate, "KEYS", "taken"], Error("replied with error: BUSYKEY")),
            ([*migrate, "COPY", "REPLACE", "KEYS", "taken"], "OK"),
            (["MIGRATE", LOOPBACK, free_port(), "taken", 0, 60_000], Error("IOERR", "connecting")),
            (script("return redis.pcall(unpack(ARGV))", *migrate, "KEYS", "taken"), Error("not allowed")),
            ("GET taken", b"ours"),
        )
        expect(peer, ("GET taken", b"ours"), (["MIGRATE", LOOPBACK, deployment.front.port, "l", 0, 60_000], "OK"))
        expect(client, ("LRANGE l 0 -1", [b"a", b"b"]))


@scenario(only_marline=True, quick=True)
def migrate_keeps_a_key_that_changes_or_is_not_accepted(deployment):
    client, other = deployment.connect(), deployment.connect()
    expect(client, ("MSET k 1 same 1", "OK"))
    deployment.configure("slowlog-log-slower-than", 0)
    with socket.create_server((LOOPBACK, 0)) as listener:
        migrate = ["MIGRATE", *listener.getsockname(), "", 0]
        client.send(encode([*migrate, 60_000, "AUTH2", "user", "secret", "KEYS", "k", "same"]))
        with listener.accept()[0] as target:
            expect(other, ("INCR k", 2))
            target.sendall(b"+OK\r\n" * 4)
            equal(client.read_reply(), Error("has changed during MIGRATE"))
        expect(client, ([*migrate, 50, "KEYS", "k"], Error("IOERR")), ("MGET k same", [b"2", None]))
    check(all("secret" not in str(node.call("SLOWLOG", "GET", -1)) for node in deployment.nodes), "a password is shown")


@scenario(only_marline=True, counts_writes=True)
def migrate_is_not_repeated_after_the_loss_of_its_leader(_server):
    for through_balancer in (False, True):
        with (
            Deployment(True) as nodes,
            Balancer(nodes.nodes) as balancer,
            socket.create_server((LOOPBACK, 0)) as listener,
        ):
            client = nodes.connect(balancer if through_balancer else None)
            expect(client, ("SET k 1", "OK"))
            client.send(encode(["MIGRATE", *listener.getsockname(), "k", 0, 600_000, "REPLACE"]))
            with listener.accept()[0]:
                nodes.leader.kill()
                equal(client.read_reply(), Error("UNKNOWN a node was lost during MIGRATE"))
            equal(select.select([listener], [], [], 0)[0], [], "further connections to the target")
            expect(client, ("GET k", b"1"))


def rare_cases(server):
    """The replies to rare commands and options, and the state of clients."""
    commands = (
        "SET k b;SET k b IFEQ b XX;SET k c IFEQ b NX GET;SET k d IFNE z NX;SET n b IFNE c XX;SET n b IFNE c NX;"
        "SET k b XX IFEQ b;SET k b IFEQ b XX NX;MGET k n;SET k x PXAT 1 NX;SET k x PXAT 1 GET;SET n x IFEQ b EXAT 1;"
        "DBSIZE;MULTI;MONITOR;EXEC;XADD s 1 a b;XGROUP CREATE s g $;XGROUP SETID s g -;XINFO GROUPS s;"
        "XGROUP SETID s g +;XINFO GROUPS s;ACL SETUSER u on nopass +@all -@blocking ~u*;"
        "AUTH u x;GET k;GET n;BLPOP u 0;AUTH nobody x;WATCH u1 u2"
    )
    with server.connect() as client, server.connect() as blocked, server.connect() as subscriber:
        replies = [client.call(*command.split()) for command in commands.split(";")]
        replies.append(client.call("ACL", "DRYRUN", "u", "GET", "a\0b"))
        subscriber.call("SUBSCRIBE", "c")
        blocked.send(encode(["BLPOP", "a", "b", "c", 0]))
        eventually(lambda: info(server)["blocked_clients"] == "1", "the client is not blocked")
        names = (
            "acl_access_denied_",
            "pubsub_clients",
            "watching_clients",
            "total_watched_keys",
            "total_blocking_keys",
        )
        fields = {name: value for name, value in info(server).items() if name.startswith(names)}
        for name in ("total_blocking_keys_on_nokey", "acl_access_denied_tls_cert"):
            fields.pop(name, None)
        rows = client.call("COMMAND", "INFO", "wait", "eval", "eval_ro", "fcall_ro")
        flags = [{*row[2]} & {"blocking", "readonly", "no_mandatory_keys"} for row in rows]
        return [*replies, fields, flags, b" watch=2 " in client.call("CLIENT", "INFO")]


@scenario(only_marline=True, quick=True)
def rare_options_and_counters_equal_those_of_redis(server):
    with Server(REDIS, environment=REDIS_8) as other:
        for ours, theirs in zip(rare_cases(server), rare_cases(other), strict=True):
            equal(ours, theirs)


@scenario(only_marline=True, quick=True)
def client_list_selects_by_capability(server):
    with server.connect() as client, server.connect() as other:
        expect(client, ("CLIENT CAPA redirect", "OK"), ("CLIENT SETNAME w", "OK"))
        check(b" name=w " in other.call("CLIENT", "LIST", "CAPA", "r"), "CAPA does not select the client")
        check(b" name=w " not in other.call("CLIENT", "LIST", "NOT-CAPA", "r"), "NOT-CAPA selects the client")


@scenario(only_marline=True, quick=True)
def hexadecimal_scores_are_logged_in_decimal(deployment):
    client, tail = deployment.connect(), deployment.connect(deployment.leader)
    tail.call("REPL", "TAIL")
    expect(
        client, ("ZADD z 0x1.8p1 a 1 b -0XA c", 3), ("ZINCRBY z 0x.8 b", b"1.5"), ("ZADD z 0x1p1024 d", Error("float"))
    )
    while "ZADD" not in (line := str(tail.read_reply())):
        pass
    check("ZADD z 3 a 1 b" in line, line)
    deployment.restart()
    expect(deployment.connect(), ("ZRANGE z -0x10 (0x3 BYSCORE WITHSCORES", [b"c", b"-10", b"b", b"1.5"]))


@scenario(only_marline=True, quick=True)
def scripts_use_the_server_object_as_in_valkey(server):
    text = "server.call('SET', KEYS[1], 1) return {server == redis, server.pcall('INCR', KEYS[1])}"
    library = "#!lua name=l\nserver.register_function('f', function(keys) return server.call('GET', keys[1]) end)"
    with Server(REDIS, environment=VALKEY) as valkey:
        for node in (valkey, server):
            with node.connect() as client:
                expect(client, (["EVAL", text, 1, "k"], [1, 2]), (["FUNCTION", "LOAD", library], b"l"))
                expect(client, ("FCALL f 1 k", b"2"), ("SCRIPT SHOW x", Error("NOSCRIPT")))
                equal(client.call("SCRIPT", "SHOW", client.call("SCRIPT", "LOAD", text)), text.encode())


@scenario(quick=True)
def redis_py_reads_latency_percentiles(server):
    with redis.Redis(port=server.port) as client:
        client.set("k", 1)
        percentiles = client.info("latencystats")["latency_percentiles_usec_set"]
        check(0 < percentiles["p50"] <= percentiles["p99"] <= percentiles["p99.9"], percentiles)


@scenario(only_marline=True, quick=True)
def requests_that_only_redis_rejects_keep_working(server):
    expect(
        server.connect(),
        (("SCAN", ""), [b"0", []]),
        (("EVAL", "return {cmsgpack.pack(), (struct.unpack('b', 'a', 0))}", 0), [b"", 97]),
        ("ACL SETUSER u on nopass +@all -@blocking", "OK"),
        ("ACL DRYRUN u WAIT 0 0", "OK"),
    )
