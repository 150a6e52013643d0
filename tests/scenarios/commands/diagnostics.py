"""The commands with which operators of Redis 8 and Valkey examine and stop a server."""

from support.cluster import Cluster
from support.copying import pairs
from support.deployment import Error, expect, has_reply, pipeline
from support.harness import check, equal, scenario
from support.resp import ErrorReply
from support.server import REDIS, REDIS_8, VALKEY, Server, eventually

LARGE = b"v" * (2 << 20)


def large_commands(client):
    """The size and the name of each entry in the logs of large requests and replies."""
    logs = (client.call("COMMANDLOG", "GET", -1, name) for name in ("large-request", "LARGE-REPLY"))
    return [[(entry[2], entry[3][0]) for entry in log] for log in logs]


@scenario(only_marline=True, quick=True)
def commandlog_has_the_large_commands_that_valkey_logs(server):
    with Server(REDIS, environment=VALKEY) as valkey, valkey.connect() as theirs, server.connect() as ours:
        for client in (theirs, ours):
            for command in (("SET", "k", LARGE), ("GET", "k"), ("STRLEN", "k"), ("EVAL", "return #ARGV[1]", 0, LARGE)):
                client.call(*command)
        equal(large_commands(ours), large_commands(theirs))
        equal([len(log) for log in large_commands(ours)], [2, 1])
        for command in (
            "COMMANDLOG LEN large-reply",
            "COMMANDLOG RESET large-reply",
            "COMMANDLOG LEN large-reply",
            "COMMANDLOG LEN other",
            "COMMANDLOG GET -2 slow",
            "CONFIG SET commandlog-request-larger-than -1 commandlog-reply-larger-than 100",
            "CONFIG SET commandlog-large-reply-max-len 1",
            "GETRANGE k 0 200",
            "GETRANGE k 0 300",
            "CLIENT CAPA redirect other",
            "CLIENT IMPORT-SOURCE OFF",
            "SCRIPT DEBUG NO",
            "SCRIPT DEBUG maybe",
            "BGSAVE CANCEL",
        ):
            expect(ours, (command, theirs.call(*command.split())))
        for client in (theirs, ours):
            client.call("SET", "k", LARGE)
        equal(large_commands(ours), large_commands(theirs))
        expect(ours, ("CONFIG SET slowlog-log-slower-than 0", "OK"), ("SLOWLOG RESET", "OK"))
        equal(ours.call("COMMANDLOG", "GET", 1, "slow")[0][3], [b"SLOWLOG", b"RESET"])


@scenario(only_marline=True, quick=True)
def absent_debugging_aids_name_the_reason(server):
    with server.connect() as client:
        expect(
            client,
            ("SCRIPT DEBUG YES", Error("no debugger")),
            ("PFSELFTEST", Error("debugging aid")),
            ("CLIENT IMPORT-SOURCE ON", Error("marline import")),
        )
        check(b"Redis ver. 8." in client.call("LOLWUT", "VERSION", 5), "no version")


def hot_keys(client):
    return pairs(client.call("HOTKEYS", "GET")[0])


@scenario(only_marline=True, quick=True)
def hotkeys_has_the_fields_and_bytes_of_redis(server):
    with Server(REDIS, environment=REDIS_8) as redis, redis.connect() as theirs, server.connect() as ours:
        starts = ["3 CPU NET x", "1 x", "1 CPU COUNT 65", "1 CPU DURATION 0", "1 CPU SAMPLE 0", "1 CPU SLOTS 1 1"]
        starts = [f"HOTKEYS START METRICS {it}" for it in (*starts, "2 NET CPU COUNT 2", "1 CPU")]
        work = ["SET hot 1", *["GET hot"] * 9, "MGET hot warm", "GET warm", "GET cold"]
        for command in ("HOTKEYS GET", "HOTKEYS STOP", *starts, "HOTKEYS RESET", *work, "HOTKEYS STOP", "GET hot"):
            reply = theirs.call(*command.split())
            equal(ours.call(*command.split()), reply, command)
            check(not isinstance(reply, ErrorReply) or command.startswith("HOTKEYS"), reply)
        expected, actual = hot_keys(theirs), hot_keys(ours)
        equal(list(actual), list(expected), "fields")
        for name in (b"tracking-active", b"sample-ratio", b"selected-slots", b"by-net-bytes"):
            equal(actual[name], expected[name], name)
        equal(len(actual[b"by-cpu-time-us"]), 4)
        expect(ours, ("HOTKEYS RESET", "OK"), ("HOTKEYS GET", None), ("HOTKEYS START METRICS 1 NET DURATION 1", "OK"))
        eventually(lambda: hot_keys(ours)[b"tracking-active"] == 0, "the measurement does not stop")
        equal(hot_keys(ours)[b"collection-duration-ms"], 1000)


@scenario(only_marline=True, quick=True)
def the_leader_reports_the_commands_that_a_follower_forwards(_server):
    with Cluster() as cluster:
        leader = cluster.busiest_leader()
        follower = next(node for node in cluster.nodes if node is not leader)
        slot = leader.call("CLUSTER", "KEYSLOT", "k")
        with leader.connect() as admin, follower.connect() as client:
            expect(admin, (f"HOTKEYS START METRICS 1 NET SLOTS 1 {slot}", "OK"))
            pipeline(client, ("SET", "k", LARGE), "SET other 1", "MULTI", ("SET", "{k}queued", LARGE[1:]), "EXEC")
            client.call("EVAL", "return 1", 1, "{k}script", LARGE[1000:])
            found = hot_keys(admin)
            equal(found[b"selected-slots"], [[slot]])
            equal(set(found[b"by-net-bytes"][::2]), {b"k", b"{k}queued", b"{k}script"})
            equal(len(large_commands(admin)[0]), 3, "large requests")


@scenario(only_marline=True)
def every_node_reports_overwritten_keys(deployment):
    deployment.configure("notify-keyspace-events", "Koc")
    writer, subscribers = deployment.connect(), [deployment.connect(node) for node in deployment.nodes]
    for subscriber in subscribers:
        subscriber.call("SUBSCRIBE", "__keyspace@0__:k", "__keyspace@0__:ready")
        subscriber.read_reply()
        eventually(lambda it=subscriber: writer.call("SET", "ready", 1) and has_reply(it, 0.05), "no events arrive")
    pipeline(writer, "SET k 1", "INCR k", "SADD s 1", "RENAME s k", "SET k 1")
    for subscriber in subscribers:
        messages = (it[2] for it in iter(subscriber.read_reply, None) if it[1].endswith(b":k"))
        equal([next(messages) for _ in range(4)], [b"overwritten", b"type_changed"] * 2)


@scenario(only_marline=True)
def shutdown_safe_stops_a_node_only_if_a_majority_remains(_server):
    with Cluster() as cluster:
        leader = cluster.busiest_leader()
        with leader.connect() as client:
            client.send(b"SHUTDOWN SAFE FAILOVER\r\n")
            eventually(lambda: leader.process.poll() == 0, "the node does not stop")
        other = next(node for node in cluster.nodes if node is not leader)
        eventually(lambda: other.call("SENTINEL", "CKQUORUM", "mymaster").startswith("OK 2"), "the loss is unnoticed")
        equal(other.call("SHUTDOWN", "SAFE"), Error("has no majority without this node"))
        equal(other.call("SET", "k", 1), "OK")
        with other.connect() as client:
            client.send(b"SHUTDOWN SAFE FORCE\r\n")
            eventually(lambda: other.process.poll() is not None, "FORCE does not stop the node")


@scenario(only_marline=True, quick=True)
def memory_purge_returns_flushed_memory_before_its_reply(server):
    fill = "for at = 1, 100000 do redis.call('RPUSH', 'list' .. at % 10, ARGV[1]) end"
    with server.connect() as client:
        before = server.memory("RssAnon")
        client.call("EVAL", fill, 0, "v" * 1000)
        grown = server.memory("RssAnon") - before
        check(grown > 90_000_000, f"the lists take {grown} bytes")
        client.send(b"FLUSHALL\r\nMEMORY PURGE\r\n")
        equal([client.read_reply(), client.read_reply()], ["OK", "OK"])
        kept = server.memory("RssAnon") - before
        check(kept < 15_000_000, f"{kept} of {grown} bytes are still resident")
        equal(client.call("EVAL", "return redis.call('MEMORY', 'PURGE')", 0), "OK")
