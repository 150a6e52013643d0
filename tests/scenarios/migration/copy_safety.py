"""`marline import` and `marline export` destroy no data by a wrong address, and do not exit with 0 if data is lost."""

import gzip
import os
import shutil
import signal

from support.cluster import Cluster
from support.copying import LIBRARY, Tool, Tunnel, compare, content, peer, redis_cluster, sentinel, tool, url
from support.deployment import info, pipeline
from support.harness import check, contains, equal, scenario
from support.server import REDIS_8, VALKEY, Connection, Server, eventually, free_port

DEBIAN = {}
# The tests themselves may run under nohup.
DEFAULT_HANGUP = ("env", "--default-signal=HUP")


def send(server, *commands):
    with server.connect() as client:
        return pipeline(client, *commands)


def fill(server, count=20, size=1, *expiry):
    replies = send(server, *(("SET", f"key:{number}", "v" * size, *expiry) for number in range(count)))
    equal(set(replies), {"OK"})


def follow(target, source, *options):
    return Tool("import", "--follow", *options, target.address, url(source))


def replicate(master, replica):
    equal(replica.call("REPLICAOF", "127.0.0.1", master.port), "OK")
    wait_for_master(replica)


def wait_for_master(replica):
    eventually(lambda: info(replica).get("master_link_status") == "up", "the replica has no master", 30)


@scenario(only_marline=True, quick=True)
def replace_deletes_nothing_after_a_wrong_address(server):
    hosted = peer(REDIS_8, "--rename-command", "PSYNC", "", "--rename-command", "SYNC", "")
    with peer(REDIS_8) as redis, peer(VALKEY) as empty, hosted, Server() as new:
        for full in (server, redis, hosted):
            fill(full)
        equal([empty.call("SAVE"), hosted.call("SAVE")], ["OK", "OK"])
        before = content(server)
        for arguments, reason in (
            (("import", server.address, url(server)), "the source itself"),
            (("import", "--force", redis.address, url(redis)), "the source itself"),
            (("import", redis.address, url(server)), "is not Marline"),
            (("import", "--force", redis.address, url(server)), "only redis-cli --rdb"),
            (("import", redis.address, hosted.home / "dump.rdb"), "is not Marline"),
            (("import", server.address, url(hosted)), "does not support replication"),
            (("import", server.address, url(empty)), "the source has no keys"),
            (("import", server.address, empty.home / "dump.rdb"), "the source has no keys"),
            (("export", new.address, url(redis)), "the source has no keys"),
            (("export", empty.home / "dump.rdb", url(redis)), "the source has no keys"),
            (("export", redis.address, url(server)), "REPL STATUS"),
        ):
            contains(tool(arguments[0], "--replace", *arguments[1:], code=1), reason)
            equal([content(server), content(redis)], [before, before], f"keys after {arguments}")
        tool("export", "--replace", "--force", new.address, url(redis))
        equal(redis.call("DBSIZE"), 0)
        tool("import", redis.address, hosted.home / "dump.rdb")
        tool("import", "--force", redis.address, hosted.home / "dump.rdb")
        tool("import", "--replace", "--force", server.address, url(empty))
        equal([content(server), content(redis)], [{}, before])


@scenario(only_marline=True)
def follow_after_a_rehearsal_requires_replace(server):
    """Also after an import that was killed, with another spelling of the address."""
    with peer(REDIS_8) as source, source.connect() as redis:
        pipeline(redis, "RPUSH q job1 job2", "SET lock old", "SET kept 1")
        check("warning" not in tool("import", server.address, url(source)), "a warning about an empty target")
        pipeline(redis, "LPOP q 2", "DEL lock")
        contains(tool("import", server.address, url(source)), "Those that the source does not have remain")
        with follow(server, source) as running:
            running.wait_for()
            pipeline(redis, "RPUSH q job", "LPOP q")
            contains(running.finish(1), 'RPUSH of the source was not applied: it affects the key "q"')
        equal(server.call("LRANGE", "q", 0, -1), [b"job1", b"job2"])
        equal(send(server, "SELECT 15", f"DEL marline:unfinished-import:{source.address}"), ["OK", 1])
        with follow(server, source, "--force") as running:
            running.wait_for()
            equal(server.call("LLEN", "q"), 2)
            pipeline(redis, "SELECT 1", "SET other 1", "FLUSHDB", "SELECT 0")
            running.wait_for("the source has executed FLUSHDB")
        contains(tool("import", server.address, f"redis://localhost:{source.port}", code=1), "has not ended")
        with follow(server, source, "--replace") as running:
            running.wait_for()
            pipeline(redis, "RPUSH q job3", "SET lock new NX")
            running.interrupt()
        compare(server, source)


@scenario(only_marline=True)
def follow_into_a_target_with_keys_keeps_those_that_the_source_lacks(server):
    with peer(REDIS_8) as source:
        send(server, "MSET own 1 later old session old", "RPUSH both old")
        send(source, "RPUSH both a")
        with follow(server, source, "--overwrite") as running:
            running.wait_for()
            send(source, "RPUSH both b", "SET later 1", "INCR later", "SET session new EX 1000")
            send(source, "SELECT 1", "INCR own", "SWAPDB 1 2", "SELECT 2", "FLUSHDB")
            contains(running.interrupt(), "Those that the source does not have remain")
        equal(send(server, "MGET own later session", "LRANGE both 0 -1"), [[b"1", b"2", b"new"], [b"a", b"b"]])
        equal(server.call("DEL", "own"), 1)
        compare(server, source)


@scenario(only_marline=True)
def follow_applies_a_write_to_a_key_that_the_target_no_longer_has(server):
    with peer(REDIS_8) as source:
        send(server, "SET counter 7")
        with follow(server, source) as running:
            running.wait_for()
            send(server, "EXPIRE counter 0")
            send(source, "SET a 1", "INCR counter")
            running.interrupt()
        equal(server.call("MGET", "a", "counter"), [b"1", b"1"])


@scenario(only_marline=True)
def follow_fails_before_a_write_that_affects_keys_of_the_target_alone(server):
    with peer(REDIS_8) as source:
        for write in ("FLUSHDB", "FLUSHALL", "SWAPDB 1 0", "INCR own", "SET own 2 NX", "RENAMENX k own"):
            send(server, "FLUSHALL", "SET own 1")
            send(source, "FLUSHALL", "SET k v")
            with follow(server, source) as running:
                running.wait_for()
                send(source, write)
                contains(running.finish(1), f"{write.split()[0]} of the source was not applied")
            equal(server.call("MGET", "own", "k"), [b"1", b"v"], write)


@scenario(only_marline=True, quick=True)
def replace_and_verify_cover_function_libraries(server):
    with peer(REDIS_8) as source:
        fill(source)
        equal(server.call("FUNCTION", "LOAD", LIBRARY.format(1, 1)), b"lib1")
        contains(tool("import", "--verify", server.address, url(source), code=1), "only the target has this function")
        equal(source.call("FUNCTION", "LOAD", LIBRARY.format(1, 2).replace("lib1", "new")), b"new")
        eventually(lambda: source.call("SAVE") == "OK", "the snapshot for the import does not end")
        for origin in (url(source), source.home / "dump.rdb"):
            send(server, "FUNCTION FLUSH", ("FUNCTION", "LOAD", LIBRARY.format(1, 1)))
            contains(tool("import", "--replace", "--verify", server.address, origin), "different: 0")
            compare(server, source)


def is_promoted(replica):
    try:
        return info(replica)["role"] == "master"
    except ConnectionError:  # Sentinel disconnects the clients of the replica that it promotes.
        return False


@scenario(only_marline=True)
def import_fails_after_a_failover_by_sentinel(server):
    """The sentinel ends before it reconfigures the former master. A replica that dies may be the master too."""
    with peer(REDIS_8) as master, peer(REDIS_8) as replica:
        fill(master)
        replicate(master, replica)
        with follow(server, master, "--verify") as running:
            running.wait_for()
            with sentinel(master) as port, Connection(port) as asked:
                eventually(lambda: asked.call("SENTINEL", "FAILOVER", "mymaster") == "OK", "there is no failover", 30)
                eventually(lambda: is_promoted(replica), "the replica is not promoted", 30)
            equal([replica.call("SET", "after", 1), info(master)["role"]], ["OK", "master"])
            contains(running.interrupt(1), f"{replica.address} has replaced {master.address} as the master")
        for options, code, text in (((), 1, "may be the master now"), (("--allow-loss",), 0, "warning: a replica has")):
            replicate(master, replica)
            with follow(server, master, "--replace", *options) as running:
                running.wait_for()
                replica.kill()
                eventually(lambda: info(master)["connected_slaves"] == "1", "the replica is still connected")
                contains(running.interrupt(code), text)
            replica.start()


@scenario(only_marline=True)
def import_fails_if_a_replica_can_replace_its_stopped_source(server):
    with peer(VALKEY) as replica:
        for options, code in (((), 1), (("--allow-loss",), 0)):
            with peer(VALKEY) as master:
                fill(master)
                replicate(master, replica)
                with follow(server, master, "--replace", *options) as running:
                    running.wait_for()
                    equal(master.terminate(), 0)
                    contains(running.finish(code), f"its replica {replica.address} may become the master")
            equal(replica.call("REPLICAOF", "NO", "ONE"), "OK")


@scenario(only_marline=True, seconds=240)
def import_of_a_cluster_fails_if_one_master_is_restarted_or_has_a_replica(server):
    """It succeeds if the whole cluster stops."""

    def write_to_both(running, first, second):
        running.wait_for()
        for master, key in ((first, "{b}"), (second, "{a}")):
            eventually(lambda it=master, key=key: it.call("SET", key, 1) == "OK", "the cluster is down", 30)

    with redis_cluster() as (first, second):
        with follow(server, second, "--source-cluster") as running:
            write_to_both(running, first, second)
            equal(first.terminate(), 0)
            running.wait_for("the source has stopped")
            first.start()
            contains(running.finish(1), f"{first.address} has started again")
        bus = free_port()
        with peer(REDIS_8, "--cluster-enabled", "yes", "--cluster-port", bus) as replica:
            equal(first.call("CLUSTER", "MEET", "127.0.0.1", replica.port, bus), "OK")
            name = first.call("CLUSTER", "MYID")
            eventually(lambda: replica.call("CLUSTER", "REPLICATE", name) == "OK", "the master is unknown", 30)
            wait_for_master(replica)
            with follow(server, second, "--source-cluster", "--replace") as running:
                write_to_both(running, first, second)
                equal(first.terminate(), 0)
                contains(running.finish(1), f"its replica {replica.address} may become the master")
    with redis_cluster() as (first, second):
        equal(first.call("SET", "{b}", 0), "OK")
        equal(server.call("FUNCTION", "LOAD", LIBRARY.format(1, 1)), b"lib1")
        with follow(server, second, "--source-cluster", "--replace") as running:
            write_to_both(running, first, second)
            equal([first.terminate(), second.terminate()], [0, 0])
            running.finish()
        equal(content(server), {(0, key): (b"1", -1) for key in (b"{a}", b"{b}")})


@scenario(only_marline=True, quick=True)
def export_fails_if_a_replica_replaces_its_target(server):
    fill(server)
    with peer(REDIS_8) as master, peer(REDIS_8) as replica:
        replicate(master, replica)
        with Tool("export", "--follow", server.address, url(master)) as running:
            running.wait_for()
            equal(replica.call("REPLICAOF", "NO", "ONE"), "OK")
            contains(running.interrupt(1), f"{replica.address} has replaced {master.address} as the master")
        with Tool("export", "--follow", "--replace", server.address, url(master)) as running:
            running.wait_for()
            equal(master.call("REPLICAOF", "127.0.0.1", replica.port), "OK")
            contains(running.finish(1), "has become a replica")


@scenario(only_marline=True, seconds=240)
def export_keeps_its_target_if_the_source_loses_its_data():
    """An empty directory, also if it has more entries by the time the export sees it, and an older copy."""
    with Server(data="data") as source, peer(REDIS_8) as target:
        older = source.home / "older"
        for is_older in (True, False):
            fill(source, 5)
            equal(source.terminate(), 0)
            shutil.copytree(source.data, older, dirs_exist_ok=True)
            source.start()
            with Tool("export", "--follow", "--replace", source.address, url(target)) as running:
                running.wait_for()
                source.kill()
                source.start()
                for number in range(5):
                    equal(source.call("SET", f"later:{number}", 1), "OK")
                    compare(target, source)
                # After a flush of the target, the next message follows a confirmed position.
                equal(target.call("FLUSHALL"), "OK")
                running.wait_for_again()
                expected = content(target)
                running.process.send_signal(signal.SIGSTOP)
                source.kill()
                shutil.rmtree(source.data)
                if is_older:
                    older.rename(source.data)
                source.start()
                for _ in range(0 if is_older else 50):
                    source.call("INCR", "new")
                running.process.send_signal(signal.SIGCONT)
                contains(running.finish(1), "has restarted and has lost data")
            equal(content(target), expected)


@scenario(only_marline=True, quick=True)
def export_copies_all_keys_again_after_a_flush_of_its_target(server):
    """Its summary counts each key once."""
    fill(server)
    with peer(VALKEY) as target, Tool("export", "--follow", server.address, url(target)) as running:
        running.wait_for()
        equal(target.call("FLUSHDB"), "OK")
        running.wait_for_again()
        send(server, "SET key:1 new", "DEL key:2 key:3")
        contains(running.interrupt(), "copied after changes: 1, deleted: 2\nexported: 20, ")
        compare(target, server)


@scenario(only_marline=True, seconds=240)
def evictions_in_the_target_fail_a_copy(server):
    """On a node, on any node of a cluster, and on Redis."""
    with peer(REDIS_8) as redis, Cluster() as cluster:
        fill(redis, 120, 100_000, "EX", 9000)
        equal(redis.call("SAVE"), "OK")
        for target in (server, cluster.nodes[1]):
            limit = int(info(target)["used_memory"]) + 8_000_000
            equal(target.call("CONFIG", "SET", "maxmemory", limit, "maxmemory-policy", "volatile-lru"), "OK")
            contains(tool("import", target.address, redis.home / "dump.rdb", code=1), "has evicted keys")
        output = tool("import", "--follow", "--replace", server.address, url(redis), code=1)
        check("has evicted keys" in output and "has all data" not in output, output)
        contains(tool("import", "--replace", "--allow-loss", server.address, url(redis)), "warning: the target has evi")
        equal(server.call("CONFIG", "SET", "maxmemory", 0), "OK")
        tool("import", "--replace", server.address, url(redis))
    with peer(REDIS_8, "--maxmemory", "8mb", "--maxmemory-policy", "allkeys-lru") as target:
        contains(tool("export", server.address, url(target), code=1), "has evicted keys")
        contains(tool("export", "--replace", "--allow-loss", server.address, url(target)), "warning: the target has")


@scenario(only_marline=True)
def import_continues_after_a_restart_of_its_target_only_with_sync_always():
    with peer(REDIS_8) as source:
        fill(source)
        for when, code in (("always", 0), ("1s", 1)):
            with Server(options=("--sync", when), data="data") as target, follow(target, source) as running:
                running.wait_for()
                equal(target.terminate(), 0)
                target.start()
                equal("without sync always" in running.interrupt(code), bool(code))


@scenario(only_marline=True)
def a_terminated_import_restores_the_expiries(server):
    """Under nohup, SIGHUP has no effect."""
    with peer(REDIS_8) as source:
        fill(source, 3, 1, "EX", 9000)
        for number in (signal.SIGTERM, signal.SIGHUP):
            with Tool("import", "--follow", "--replace", server.address, url(source), prefix=DEFAULT_HANGUP) as running:
                running.wait_for()
                running.process.send_signal(number)
                contains(running.finish(1), "terminated by a signal")
            equal(server.call("PEXPIRETIME", "key:1"), source.call("PEXPIRETIME", "key:1"))
        with Tool("import", "--follow", "--replace", server.address, url(source), prefix=["nohup"]) as running:
            running.wait_for()
            running.process.send_signal(signal.SIGHUP)
            equal(source.call("SET", "after", 1), "OK")
            running.interrupt()
        compare(server, source)


@scenario(only_marline=True, quick=True)
def users_with_few_permissions_can_copy(server):
    """Those that the manual lists for an export, and a user that may only write."""
    reads = "+@read +select +function|dump +cluster|map +repl|status +repl|tail +sentinel|myid"
    send(server, f"ACL SETUSER out on >secret ~* {reads}", "ACL SETUSER in on >secret ~* +@write")
    fill(server)
    (server.home / "password").write_text("secret")
    login = ("--password-file", server.home / "password", server.address)
    with peer(REDIS_8) as redis:
        contains(tool("export", "--replace", "--verify", "--user", "out", *login, url(redis)), "different: 0")
        equal(server.call("FLUSHALL"), "OK")
        replace = ("import", "--replace", "--user", "in", *login, url(redis))
        equal(server.call("FUNCTION", "LOAD", LIBRARY.format(1, 1)), b"lib1")
        contains(tool(*replace, code=1), "without the permission +info (--allow-loss accepts this)")
        equal(server.call("DBSIZE"), 0)
        contains(tool(*replace, "--allow-loss"), "without the permission +info")
        compare(server, redis)
        equal(server.call("FUNCTION", "LIST"), [])
        equal(server.call("ACL", "SETUSER", "in", "+info", "-function"), "OK")
        for options in ([], ["--follow"]):
            contains(tool(replace[0], *options, *replace[1:], code=1), "the target keeps its function libraries")
            compare(server, redis)


@scenario(only_marline=True)
def ctrl_c_ends_a_verification(server):
    with peer(REDIS_8) as source:
        fill(source)
        with Tunnel(source) as tunnel, follow(server, tunnel, "--verify") as running:
            running.wait_for()
            tunnel.on_request = b"SCAN", lambda: running.process.send_signal(signal.SIGINT)
            contains(running.interrupt(1), "the verification was interrupted")
        compare(server, source)


@scenario(only_marline=True, quick=True)
def an_append_only_file_is_refused_with_advice(server):
    for environment in (DEBIAN, VALKEY):
        with peer(environment) as source, source.connect() as redis:
            equal(pipeline(redis, "SET a 1", "CONFIG SET appendonly yes"), ["OK", "OK"])
            eventually(lambda: info(source)["aof_rewrite_in_progress"] == "0", "the rewrite does not end")
            pipeline(redis, "SET b 2", "DEL a")
            directory = source.home / "appendonlydir"
            (base,) = directory.glob("*.base.rdb")
            renamed = shutil.copy(base, source.home / "copy")
            for path in (directory, renamed, *directory.iterdir()):
                contains(tool("import", server.address, path, code=1), "run SAVE there")
            equal(server.call("DBSIZE"), 0)
            tool("import", "--incomplete", server.address, base)
            equal(server.call("GETDEL", "a"), b"1")


@scenario(only_marline=True, seconds=240, quick=True)
def producers_of_a_large_stream_are_exported(server):
    """In one command and in parts. A target without producers causes the exit code 1."""
    message = ("XADD", "s", "IDMP", "producer", "message", "*", "a", "b")
    with server.connect() as marline:
        pipeline(marline, "XADD s 1 a b", "XCFGSET s IDMP-DURATION 9000")
        first = marline.call(*message)
        pipeline(marline, *[("XADD", "s", "*", "f", "v" * 100_000)] * 90)
    for options in ((), ("--proto-max-bulk-len", "1mb")):
        with peer(REDIS_8, *options) as target:
            contains(tool("export", "--verify", server.address, url(target)), "different: 0")
            equal([target.call(*message), target.call("XLEN", "s")], [first, 92])
    with peer(VALKEY) as target:
        contains(tool("export", server.address, url(target), code=1), "skipped 1: the idempotent producers")


@scenario(only_marline=True, options=("--client-output-limit", "4mb"))
def producers_that_the_source_cannot_dump_are_a_loss(server):
    send(server, "XADD s 1 a b", "XCFGSET s IDMP-DURATION 9000", "XADD s IDMP producer message * a b")
    send(server, *(("XADD", "s", "*", "f", os.urandom(1000)) for _ in range(12_000)))
    lost = 'the messages of the idempotent producers of the stream "s"'
    with Server() as target:
        contains(tool("export", server.address, url(target), code=1), f"skipped 1: {lost}")
        contains(tool("export", "--replace", "--allow-loss", server.address, url(target)), f"left out: {lost}")
        equal(target.call("XLEN", "s"), 12_002)


@scenario(only_marline=True)
def suggestions_that_redis_cannot_load_are_a_loss_in_a_file(tmp_path):
    with Server(data="data") as server:
        equal(send(server, "FT.SUGADD plain word 1", ("FT.SUGADD", "long", "w" * 300, 1)), [1, 1])
        lost = 'some suggestions of "long"'
        output = tool("export", server.address, tmp_path / "first.rdb", code=1)
        contains(output, f"skipped 1: {lost}")
        check('"plain"' not in output, output)
        contains(tool("export", "--allow-loss", server.address, tmp_path / "second.rdb"), f"left out: {lost}")


@scenario(only_marline=True, quick=True)
def limits_of_a_format_and_other_defaults_of_streams_are_reported():
    with Server(data="data") as server:
        report_limits(server)


def report_limits(server):
    send(server, "HSET h a 1", "HEXPIRE h 1000 FIELDS 1 a", "XADD s IDMP p m * a b")
    notes = ("Redis 7.4 and later", "Redis 8.8 and later", "skipped 1: the idempotent producers")
    for name, expected in (("redis", notes[:2]), ("redis7", notes[::2]), ("valkey", notes[2:])):
        output = tool("export", "--format", name, server.address, server.home / name, code=int(name != "redis"))
        equal(tuple(note for note in notes if note in output), expected, name)
    with peer(REDIS_8, "--stream-idmp-duration", 3600) as source:
        fill(source)
        before = content(server)
        with follow(server, source, "--replace") as running:
            contains(running.finish(1), "CONFIG SET stream-idmp-duration 3600")
        equal(content(server), before)
        contains(tool("import", "--replace", server.address, url(source)), "the source has stream-idmp-duration 3600")
        with follow(server, source, "--replace", "--allow-loss") as running:
            running.wait_for()
            contains(running.interrupt(), "the source has stream-idmp-duration 3600")


@scenario(only_marline=True, quick=True)
def export_deletes_no_library_of_the_target_without_replace(server):
    fill(server)
    equal(server.call("FUNCTION", "LOAD", LIBRARY.format(1, 1)), b"lib1")
    with peer(REDIS_8) as redis:
        for own in (LIBRARY.format(2, 2), LIBRARY.format(1, 2)):
            send(redis, ("FUNCTION", "FLUSH"), ("FUNCTION", "LOAD", own))
            before = redis.call("FUNCTION", "DUMP")
            contains(tool("export", server.address, url(redis), code=1), own.splitlines()[0])
            equal([redis.call("DBSIZE"), redis.call("FUNCTION", "DUMP")], [0, before])
        tool("export", "--replace", server.address, url(redis))
        equal(redis.call("FCALL", "f1", 0), 1)
        equal(redis.call("FLUSHALL"), "OK")
        tool("export", server.address, url(redis))


@scenario(only_marline=True, quick=True)
def import_names_the_compression_of_a_dump(server, tmp_path):
    (tmp_path / "dump.rdb.gz").write_bytes(gzip.compress(b"REDIS0011\xff" + bytes(8)))
    contains(tool("import", server.address, tmp_path / "dump.rdb.gz", code=1), "is compressed with gzip")
