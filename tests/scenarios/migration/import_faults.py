"""`marline import --follow` from Redis 8.8, Valkey 9.1 and a Redis Cluster, with faults: it is right, or it fails."""

import contextlib
import os
import random
import signal

from support.cluster import Cluster
from support.copying import (
    HOUR_MS,
    LIBRARY,
    Tool,
    Tunnel,
    Writer,
    compare,
    peer,
    random_write,
    redis_cluster,
    tool,
    url,
    wait_for_short_expiries,
)
from support.deployment import expect, pipeline
from support.harness import check, contains, equal, run, scenario
from support.server import REDIS_8, VALKEY, eventually

# scripts/soak copy raises it.
FAULTS = int(os.environ.get("MARLINE_COPY_FAULTS", "5"))


def follow(target, source, *options):
    return Tool("import", "--follow", *options, target.address, url(source))


def import_with_faults(environment):
    """Random writes, while links break and the leader of the target or the import is killed."""
    with Cluster() as cluster, peer(environment) as source, contextlib.ExitStack() as stack:
        link, *tunnels = (stack.enter_context(Tunnel(server)) for server in (source, *cluster.nodes))
        hosts = ",".join(tunnel.address for tunnel in tunnels)
        running = stack.enter_context(Tool("import", "--follow", "--replace", "--verify", "-h", hosts, url(link)))

        def kill_leader():
            leader = cluster.busiest_leader()
            leader.kill()
            writer.wait_for_writes()
            leader.start()

        def lose_reply():
            for tunnel in tunnels:
                tunnel.lose_reply_to = b"RPUSH"

        def break_target_links():
            for tunnel in tunnels:
                tunnel.restart()

        faults = [running.restart, link.restart, kill_leader, lose_reply, break_target_links]
        with Writer([source]) as writer:
            for fault in (faults + random.choices(faults, k=FAULTS))[:FAULTS]:
                running.wait_for()
                writer.wait_for_writes()
                fault()
            writer.wait_for_writes()
        for tunnel in tunnels:
            tunnel.lose_reply_to = None
        cluster.wait_until_ready()
        equal(source.call("SET", "last", 1), "OK")
        eventually(lambda: cluster.nodes[0].call("GET", "last") == b"1", "the last write does not arrive", 60)
        running.wait_for()
        contains(running.interrupt(), "different: 0")
        compare(cluster.nodes[0], source)


@scenario(only_marline=True, seconds=200 + 20 * FAULTS, counts_writes=True)
def random_writes_of_redis_are_imported_despite_faults():
    import_with_faults(REDIS_8)


@scenario(only_marline=True, seconds=200 + 20 * FAULTS, counts_writes=True)
def random_writes_of_valkey_are_imported_despite_faults():
    import_with_faults(VALKEY)


@scenario(only_marline=True)
def import_waits_for_a_tunnel_and_fails_if_it_stays_away(server):
    """A refused connection does not mean that the source has stopped."""
    with peer(REDIS_8) as source, Tunnel(source) as tunnel:
        with follow(server, tunnel) as running:
            running.wait_for()
            tunnel.__exit__()
            equal(source.call("INCR", "counter"), 1)
            running.wait_for("connecting again")
            running.process.send_signal(signal.SIGINT)
            tunnel.restart()
            running.finish()
        equal(server.call("GET", "counter"), b"1")
        with follow(server, tunnel, "--replace", "--timeout", 3) as running:
            running.wait_for()
            tunnel.__exit__()
            contains(running.finish(4), "Its last writes may be missing")


@scenario(only_marline=True)
def expiries_that_change_while_the_import_is_late_are_exact(server):
    """Conditions compare postponed times with each other, and fields outlive their first expiry."""
    for environment in (REDIS_8, VALKEY):
        with peer(environment) as source, source.connect() as redis:
            pipeline(redis, "SET less 1 EX 900000", "SET more 1 EX 80000", "HSET h a 1 b 2 c 3 d 4 e 5")
            expect(redis, ("HEXPIRE h 1000 FIELDS 1 a", [1]), ("HEXPIRE h 900000 FIELDS 1 b", [1]))
            with follow(server, source, "--replace") as running:
                running.wait_for()
                running.process.send_signal(signal.SIGSTOP)
                changes = ["EXPIRE less 80000 LT", "EXPIRE more 90000 GT", "HEXPIRE h 2000 GT FIELDS 2 a b"]
                changes += ["HPEXPIRE h 100 FIELDS 2 c d", "HSETEX h PX 100 FIELDS 1 e 6"]
                pipeline(redis, "MULTI", *changes, f"HPEXPIRE h {HOUR_MS} FIELDS 2 c e", "EXEC")
                eventually(lambda: redis.call("HLEN", "h") == 4, "the field does not expire")
                running.process.send_signal(signal.SIGCONT)
                running.interrupt()
            equal(sorted(server.call("HKEYS", "h")), [b"a", b"b", b"c", b"e"])
            compare(server, source)


@scenario(only_marline=True, counts_writes=True)
def a_write_whose_reply_is_lost_takes_effect_once(server):
    """Its keys are copied again, and those that have received their elements meanwhile."""
    with peer(REDIS_8) as source, source.connect() as redis, Tunnel(server) as tunnel:
        with follow(tunnel, source) as running:
            running.wait_for()
            tunnel.lose_reply_to = b"RPUSH"
            pipeline(redis, "RPUSH a 1 2 3", "INCR n", "EXPIRE n 1000")
            eventually(lambda: not tunnel.lose_reply_to, "the write does not arrive")
            pipeline(redis, "LMOVE a b LEFT LEFT", "MOVE b 2", "INCR n")
            contains(running.interrupt(), "keys copied again after missing replies")
        compare(server, source)
        equal(source.call("ACL", "SETUSER", "default", "-dump"), "OK")
        with follow(tunnel, source, "--replace") as running:
            running.wait_for()
            tunnel.lose_reply_to = b"INCR"
            redis.call("INCR", "n")
            contains(running.finish(1), "NOPERM")


@scenario(only_marline=True)
def an_import_that_was_killed_continues_only_with_replace(server):
    """Otherwise the target would keep a key that the source has deleted meanwhile."""
    with peer(REDIS_8) as source, source.connect() as redis:
        pipeline(redis, "SET deleted 1", "SET kept 1 EX 1000")
        with follow(server, source) as running:
            running.wait_for()
        redis.call("DEL", "deleted")
        for options in (["--follow"], []):
            contains(tool("import", *options, server.address, url(source), code=1), "--replace")
        with follow(server, source, "--replace") as running:
            running.wait_for()
            running.interrupt()
        compare(server, source)


@scenario(only_marline=True)
def import_fails_if_its_target_restarts_without_data(server):
    with peer(REDIS_8) as source:
        equal(source.call("SET", "before", 1), "OK")
        with follow(server, source) as running:
            running.wait_for()
            server.kill()
            server.start()
            equal(source.call("SET", "after", 1), "OK")
            contains(running.interrupt(1), "the target has lost keys")


@scenario(only_marline=True, quick=True)
def verify_names_each_key_that_differs(server):
    with peer(VALKEY) as source, source.connect() as redis, server.connect() as marline:
        pipeline(redis, "RPUSH value a", "SET missing 1", "SET expiry 1", "SET same 1")
        with follow(server, source, "--verify") as running:
            running.wait_for()
            pipeline(marline, "RPUSH value b", "DEL missing", "EXPIRE expiry 1000", "SELECT 3", "SET extra 1")
            output = running.interrupt(1)
        for line in ('"value": the values', '"missing": the target lacks', '"expiry": the expiry', '3, key "extra"'):
            contains(output, line)
        contains(output, "verified: 5, different: 4")
        equal(source.call("SAVE"), "OK")
        output = tool("import", "--replace", "--verify", server.address, source.home / "dump.rdb")
        contains(output, "verified: 4, different: 0")
        compare(server, source)


@scenario(only_marline=True, quick=True)
def empty_collections_in_a_dump_are_left_out(server):
    """Old versions of Redis have written them, and later ones load such a file."""
    dump = server.home / "empty.rdb"
    dump.write_bytes(b"REDIS0009\x01\x01l\x00\x02\x01s\x00\x04\x01h\x00\x05\x01z\x00\x00\x01k\x01v\xff" + bytes(8))
    contains(tool("import", server.address, dump), "imported: 1, expired: 0, existing: 0, failed: 0, skipped: 0")
    equal(server.call("KEYS", "*"), [b"k"])


@scenario(only_marline=True)
def each_master_of_a_redis_cluster_changes_only_its_slots(server):
    """Whichever master is named. Moving a slot fails the import."""
    with redis_cluster() as (first, second), first.connect() as one, second.connect() as other:

        def write():
            for connection, prefix in ((one, "{b}"), (other, "{a}")):
                list(connection.pipeline([random_write(random, prefix=prefix) for _ in range(300)]))
                connection.call("FUNCTION", "LOAD", LIBRARY.format(1, 1))

        def write_and_flush():
            write()
            expect(one, ("FLUSHALL", "OK"), ("SET {b}after 1", "OK"))
            wait_for_short_expiries()

        write()
        with follow(server, first, "--source-cluster", "--verify") as running:
            running.wait_for()
            write_and_flush()
            equal(running.interrupt().count("different: 0"), 2, "verified masters")
        compare(server, first, second)
        check(server.call("DBSIZE") > 10, "FLUSHALL of one master has removed the keys of the other")
        with follow(server, second, "--replace") as running:
            running.wait_for()
            write_and_flush()
            running.interrupt()
        compare(server, first, second)
        with follow(server, first, "--source-cluster", "--replace") as running:
            running.wait_for()
            ids = [master.call("CLUSTER", "MYID").decode() for master in (first, second)]
            slots = ["--cluster-from", ids[0], "--cluster-to", ids[1], "--cluster-slots", 1, "--cluster-yes"]
            run("redis-cli", "--cluster", "reshard", first.address, *slots)
            contains(running.interrupt(1), "slots of the source cluster are moving")
