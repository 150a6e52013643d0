"""Settings of Redis that change data, permissions or replies, and replies that libraries rely on, beside Redis 8.8."""

import grp
import os
import random
import time

from support.cluster import encrypt
from support.copying import peer, tool, url
from support.deployment import Error, expect, info, pipeline, script, words
from support.harness import check, contains, equal, scenario
from support.server import REDIS_8, Server, eventually


def same(ours, theirs, *commands):
    for command in commands:
        expect(ours, (command, theirs.call(*words(command))))


def fields(reply):
    return dict(zip(reply[::2], reply[1::2], strict=True))


@scenario(only_marline=True, quick=True)
def new_streams_get_the_configured_limits_for_producers(deployment):
    client = deployment.connect()
    expect(client, ("XADD old 1-1 a b", b"1-1"), ("CONFIG SET stream-idmp-maxsize 500 stream-idmp-duration 900", "OK"))
    batch = [f"XADD s IDMP p m{number} * a b" for number in range(300)]
    equal(pipeline(client, *batch), pipeline(client, *batch), "the ids of a repeated batch")
    pipeline(client, "XGROUP CREATE grouped g $ MKSTREAM", "XADD auto IDMPAUTO p * a b", "XADD auto IDMPAUTO p * a b")
    deployment.restart()
    client = deployment.connect()
    streams = [fields(client.call("XINFO", "STREAM", key)) for key in ("s", "grouped", "auto", "old")]
    found = [(it[b"length"], it[b"idmp-maxsize"], it[b"idmp-duration"], it[b"iids-added"]) for it in streams]
    equal(found, [(300, 500, 900, 300), (0, 500, 900, 0), (1, 500, 900, 1), (1, 100, 100, 0)])


@scenario(only_marline=True, quick=True)
def approximate_trimming_keeps_as_many_entries_as_redis(server, seed):
    rng = random.Random(seed)
    with peer(REDIS_8) as redis, server.connect() as ours, redis.connect() as theirs:
        for entries, size, width in ((100, 4096, 5), (100, 4096, 150), (7, 0, 5), (0, 1000, 60)):
            same(ours, theirs, "FLUSHALL", f"CONFIG SET stream-node-max-entries {entries} stream-node-max-bytes {size}")
            for number in range(1, 500):
                value = rng.choice(["x" * rng.randrange(width), rng.randrange(10 ** rng.randrange(1, 12))])
                trim = ["MAXLEN", "~", 20] if number < 250 else []
                same(ours, theirs, ["XADD", "s", *trim, number * 37, rng.choice("aab"), value], "XLEN s")
            same(ours, theirs, "XTRIM s MAXLEN ~ 5 LIMIT 120", "XTRIM s MINID ~ 17000", "XTRIM s MAXLEN ~ 0")


@scenario(only_marline=True, quick=True)
def approximate_trimming_follows_a_stream_that_was_replaced(server):
    with peer(REDIS_8) as redis, server.connect() as ours, redis.connect() as theirs:
        for width, entries in ((5, 100), (5000, 100), (5, 100), (5, 9)):
            same(ours, theirs, "DEL s", f"CONFIG SET stream-node-max-entries {entries}")
            same(ours, theirs, *(["XADD", "s", number, "a", "x" * width] for number in range(1, 51)))
            same(ours, theirs, "XTRIM s MAXLEN ~ 40", "XLEN s")


@scenario(only_marline=True, quick=True)
def config_get_returns_what_config_set_accepts(server):
    with peer(REDIS_8) as redis, server.connect() as ours, redis.connect() as theirs:
        for name, value in (
            ("repl-backlog-size", "2mb"),
            ("hz", 20),
            ("lazyfree-lazy-expire", "YES"),
            ("slave-priority", 5),
            ("loglevel", "warning"),
            ("acllog-max-len", 3),
            ("latency-tracking-info-percentiles", "10 99.99"),
        ):
            same(ours, theirs, ("CONFIG", "GET", name), ("CONFIG", "SET", name, value), ("CONFIG", "GET", name))
        name = "client-output-buffer-limit"
        same(
            ours,
            theirs,
            *(("CONFIG", "SET", name, it) for it in ("pubsub 1mb 0 0", "replica 0 0 0")),
            f"CONFIG GET {name}",
        )
        expect(ours, ("CONFIG SET masterauth x", "OK"), ("CONFIG GET masterauth", [b"masterauth", b""]))
        expect(ours, ("CONFIG SET locale-collate C", "OK"))
        eventually(lambda: "compare the bytes of strings" in server.log_text(), "there is no warning")
        contains(info(ours)["latency_percentiles_usec_config|get"], ",p99.99=")


@scenario(only_marline=True, quick=True)
def settings_for_users_and_logs_are_obeyed(server):
    with peer(REDIS_8) as redis, server.connect() as ours, redis.connect() as theirs:
        same(ours, theirs, "CONFIG SET acl-pubsub-default allchannels", "ACL SETUSER a on nopass +@all (+get ~x)")
        same(ours, theirs, "ACL SETUSER b resetchannels", "ACL SETUSER b +publish", "ACL SETUSER c reset +publish")
        same(ours, theirs, *(f"ACL DRYRUN {name} PUBLISH c m" for name in "abc"))
        same(ours, theirs, "ACL SETUSER d +@array -arset +vadd -vsim")
        same(ours, theirs, "CONFIG SET acllog-max-len 2", *(f"AUTH {name} wrong" for name in "xyz"))
        equal(len(ours.call("ACL", "LOG")), 2)
        same(ours, theirs, "CONFIG SET slowlog-entry-max-argc 2 slowlog-entry-max-string-len 3")
        same(ours, theirs, "CONFIG SET slowlog-log-slower-than 0", "MSET a b c d")
        equal(ours.call("SLOWLOG", "GET", 1)[0][3], theirs.call("SLOWLOG", "GET", 1)[0][3])
        expect(ours, ("CONFIG SET enable-debug-command no", "OK"), ("DEBUG SLEEP 0", Error("not allowed")))
        expect(ours, ("CONFIG SET availability-zone north latency-tracking no", "OK"))
        equal([info(ours)["availability_zone"], info(ours, "latencystats")], ["north", {}])


@scenario(only_marline=True, quick=True)
def a_file_of_redis_has_quotes_in_rules_and_the_group_of_its_socket(tmp_path):
    config, socket = tmp_path / "redis.conf", tmp_path / "socket"
    group = grp.getgrgid(1 if os.geteuid() == 0 else os.getegid())
    config.write_text(
        f'user app on >"se\\x63ret" ~"app:*" +@all\nacl-pubsub-default allchannels\n'
        f"unixsocket {socket}\nunixsocketgroup {group.gr_name}\n"
    )
    with Server(options=["--config", config]) as node:
        expect(node.connect(), ("AUTH app secret", "OK"), ("GET app:1", None), ("PUBLISH c m", 0))
        equal(socket.stat().st_gid, group.gr_gid)


@scenario(only_marline=True, quick=True)
def restore_keeps_the_use_of_a_key(server):
    client = server.connect()
    payload = pipeline(client, "SET k v", "DUMP k")[1]
    expect(client, (("RESTORE", "idle", 0, payload, "IDLETIME", 5000), "OK"))
    check(5000 <= client.call("OBJECT", "IDLETIME", "idle") < 5100, "the idle time is dropped")
    expect(client, ("CONFIG SET maxmemory-policy allkeys-lfu lfu-decay-time 0", "OK"))
    expect(client, (("RESTORE", "used", 0, payload, "FREQ", 77), "OK"), ("OBJECT FREQ used", 77))
    expect(client, (("RESTORE", "both", 0, payload, "FREQ", 1, "IDLETIME", 1), Error("syntax")))


@scenario(quick=True)
def a_message_to_its_publisher_follows_the_reply(deployment):
    client = deployment.connect()
    pipeline(client, "HELLO 3", "SUBSCRIBE c")
    client.send(b"PUBLISH c m\r\n")
    equal([client.read_reply(), list(client.read_reply())], [1, [b"message", b"c", b"m"]])


@scenario(quick=True)
def tracking_reports_a_target_that_has_quit(server):
    client, target = server.connect(), server.connect()
    number = target.call("CLIENT", "ID")
    pipeline(client, "HELLO 3", f"CLIENT TRACKING ON REDIRECT {number}", "GET k")
    expect(target, ("QUIT", "OK"))
    server.call("SET", "k", "v")
    equal(list(client.read_reply()), [b"tracking-redir-broken", number])


@scenario(only_marline=True, quick=True)
def scripts_may_pass_other_values_than_strings(server):
    with peer(REDIS_8) as redis, server.connect() as ours, redis.connect() as theirs:
        for text in (
            "return {redis.sha1hex(false), redis.sha1hex({}), redis.sha1hex(1.5)}",
            "redis.log(redis.LOG_DEBUG, false, 'a', nil) return 1",
            "return {type(rawget(_G, 'redis')), type(rawget(_G, 'none')), type(rawget(redis, 'call'))}",
        ):
            same(ours, theirs, script(text))
        expect(ours, (script("rawget(_G, 'redis').call = nil"), Error("readonly")))


@scenario(only_marline=True, quick=True)
def commands_of_absent_families_say_so(server):
    for command, family in (
        ("ts.add", "time series"),
        ("VADD", "vector"),
    ):
        equal(server.call(command, "k"), Error("unknown command", f"Marline has no {family}"))


@scenario(only_marline=True, quick=True)
def migrate_from_a_node_with_tls_reaches_targets_with_and_without(_server):
    source, encrypted = Server(), Server()
    encrypt(source, encrypted)
    with source, encrypted, peer(REDIS_8) as plain, source.connect() as client:
        for mode, target, reply in (
            ("auto", plain, "OK"),
            ("auto", encrypted, "OK"),
            ("no", plain, "OK"),
            ("yes", plain, Error("IOERR")),
        ):
            expect(client, (f"CONFIG SET tls-cluster {mode}", "OK"), (f"SET k {mode}", "OK"))
            expect(client, (f"MIGRATE 127.0.0.1 {target.port} k 0 3000 REPLACE", reply))
            equal((target if reply == "OK" else client).call("GET", "k"), mode.encode())


@scenario(only_marline=True)
def an_import_keeps_both_times_of_consumers_and_names_what_it_leaves(_server):
    def consumers(node):
        group = fields(fields(node.call("XINFO", "STREAM", "s", "FULL"))[b"groups"][0])
        return [(it[b"seen-time"], it[b"active-time"]) for it in map(fields, group[b"consumers"])]

    with peer(REDIS_8) as redis, Server(data="data") as first, Server() as second, redis.connect() as client:
        pipeline(client, "XADD s 1 a b", "XGROUP CREATE s g 0", "XREADGROUP GROUP g busy STREAMS s >")
        time.sleep(0.01)
        pipeline(client, *(f"XREADGROUP GROUP g {name} STREAMS s >" for name in ("busy", "idle")))
        pipeline(client, "ACL SETUSER app", "CONFIG SET notify-keyspace-events Ex")
        output = tool("import", url(redis), "-p", first.port)
        for text in ("the users app are not imported", "notify-keyspace-events xE"):
            contains(output, text)
        first.terminate()
        tool("import", first.data, "-p", second.port)
        eventually(lambda: consumers(second) == consumers(redis), "the times differ")


@scenario(only_marline=True, quick=True)
def a_command_uses_a_key_that_it_does_not_change(server):
    cases = {
        "SET k v": ("BITOP NOT to k", "COPY k to", "SET k w NX", "SET k w IFEQ x", "LCS k k", "PERSIST k", "EXISTS k"),
        "SADD k 1": ("SADD k 1", "SREM k 2", "SINTER k", "SUNIONSTORE to k", "SORT k STORE to", "TYPE k"),
        "ZADD k 1 a": ("ZADD k NX 2 a", "ZUNIONSTORE to 1 k", "ZRANGESTORE to k 0 1"),
        "PFADD k a": ("PFADD k a", "PFMERGE to k", "PFCOUNT k k"),
        "XADD k 1 a b": ("XREAD STREAMS k 1",),
    }

    def is_used(client, create, command):
        *_, payload = pipeline(client, "FLUSHALL", create, "DUMP k")
        restore = ("RESTORE", "k", 0, payload, "REPLACE", "IDLETIME", 5000)
        return [client.call(*words(it)) for it in (restore, command, "OBJECT IDLETIME k")][-1] < 4000

    with peer(REDIS_8) as redis, server.connect() as ours, redis.connect() as theirs:
        for mode in ("OFF", "ON"):
            same(ours, theirs, f"CLIENT NO-TOUCH {mode}")
            for create, commands in cases.items():
                equal(*([it for it in commands if is_used(client, create, it)] for client in (ours, theirs)), mode)
