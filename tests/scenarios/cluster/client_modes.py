"""What libraries need in their modes for Redis Cluster and Sentinel. Those that cannot be installed are replayed."""

import signal

from support.balancer import balanced_cluster
from support.cluster import Cluster
from support.counters import counting, wait_for_counters
from support.deployment import Error, expect, has_reply, pipeline
from support.harness import PROGRAMS, check, equal, scenario
from support.programs import worker
from support.server import eventually


def fields(reply):
    return dict(zip(reply[::2], reply[1::2], strict=True))


def lines(path):
    return len(path.read_text().splitlines()) if path.exists() else 0


def wait_for_progress(path):
    goal = lines(path) + 10
    eventually(lambda: lines(path) >= goal, "the client makes no progress", 20)


@scenario(only_marline=True)
def each_node_has_one_role_in_the_slots_and_shards_of_libraries(_server):
    """rueidis keeps one entry of CLUSTER SHARDS for each master; node-redis rejects a master that is a replica."""
    with Cluster(shards=16) as cluster:
        node = cluster.nodes[0]
        shards = [fields(entry) for entry in node.call("CLUSTER", "SHARDS")]
        ports = [fields(member)[b"port"] for shard in shards for member in shard[b"nodes"]]
        equal(sorted(ports), sorted(cluster.ports))
        bounds = [bound for shard in shards for bound in shard[b"slots"]]
        equal(sum(bounds[1::2]) - sum(bounds[::2]) + len(bounds) // 2, 16384)
        ranges = node.call("CLUSTER", "SLOTS")
        equal({it[2][1] for it in ranges} & {replica[1] for it in ranges for replica in it[3:]}, set())


@scenario(only_marline=True)
def rueidis_sees_one_server_where_the_mode_is_standalone(_server):
    with balanced_cluster() as (cluster, balancer):
        for front, library, is_cluster in (
            (balancer, "rueidis", False),
            (balancer, "valkey", False),
            (balancer, "valkey-py", True),
            (cluster.nodes[0], "rueidis", True),
        ):
            client = front.connect()
            client.call("CLIENT", "SETINFO", "LIB-NAME", library)
            for reply in pipeline(client, "CLUSTER SHARDS", "CLUSTER SLOTS"):
                check(isinstance(reply, list) if is_cluster else reply == Error("cluster support disabled"), reply)


@scenario(only_marline=True)
def a_node_that_stops_redirects_only_the_named_clients(_server):
    with Cluster(["--cluster-redirects", "go-redis, jobs"]) as cluster:
        node = cluster.busiest_leader()
        named, ordinary = node.connect(), node.connect()
        expect(named, ("CLIENT SETINFO LIB-NAME go-redis(,go1.25)", "OK"), ("SET foo 1", "OK"))
        node.process.terminate()
        eventually(lambda: named.call("GET", "foo") != b"1", "there is no redirection")
        reply, slots = pipeline(named, "INCR foo", "CLUSTER SLOTS")
        expect(ordinary, ("INCR foo", 2))
        master = slots[0][2]
        check(master[1] != node.port, "the node is still the master")
        equal(reply, Error(f"MOVED 12182 {cluster.nodes[cluster.ports.index(master[1])].address}"))
        node.terminate()
        node.start()


@scenario(only_marline=True, seconds=240, loopback="the client program takes only ports")
def clients_in_cluster_mode_get_no_error_in_a_rolling_restart(tmp_path):
    with Cluster(["--cluster-redirects", "*"], shards=6) as cluster:
        program, ports = PROGRAMS / "node/cluster_restart.mjs", ",".join(map(str, cluster.ports))
        files = {name: (tmp_path / name, tmp_path / f"{name}.log") for name in ("ioredis", "node-redis")}
        first, second = (worker("node", program, name, ports, it, log=log) for name, (it, log) in files.items())
        with first, second:
            for node in [*cluster.nodes, None]:
                for progress, _ in files.values():
                    wait_for_progress(progress)
                if node:
                    node.terminate()
                    node.start()
                    cluster.wait_until_ready()
        equal([log.read_text() for _, log in files.values()], ["", ""], "errors")


@scenario(only_marline=True, seconds=240, loopback="the client program takes only ports")
def every_library_continues_in_every_mode_after_the_death_of_the_leader(tmp_path):
    with balanced_cluster() as (cluster, balancer), counting(cluster, balancer, tmp_path) as counters:
        eventually(cluster.has_preferred_leaders, "the leadership has not returned", 30)
        leader = cluster.busiest_leader()
        leader.kill()
        wait_for_counters(counters)
        for counter in counters:
            values = [value for _, value in counter.results()]
            counted = [value for value in values if value]
            check(counted == sorted(set(counted)), f"{counter}: an acknowledged write is lost")
            # GLIDE has a timeout of 250 ms.
            if counter.mode in ("balancer", "follower") and counter.library != "GLIDE":
                equal(values, list(range(1, len(values) + 1)), str(counter))


@scenario(only_marline=True)
def lettuce_gets_the_events_of_a_failover_for_its_pattern(_server):
    with Cluster() as cluster:
        old = cluster.busiest_leader()
        survivor = next(node for node in cluster.nodes if node is not old)
        opening = ("CLIENT SETINFO LIB-NAME Lettuce", "OK"), ("PSUBSCRIBE *", [b"psubscribe", b"*", 1])
        lettuce = survivor.connect()
        expect(lettuce, *opening)
        old.kill()
        events = {}
        while not {b"+switch-master", b"+slave", b"+sdown"} <= events.keys():
            events.update([lettuce.read_reply()[2:]])
        check(f" {old.port}".encode() in events[b"+sdown"], events)
        old.start()
        # Otherwise the next stop is no event.
        eventually(lambda: "is reachable again" in survivor.log_text(), "the survivor does not reach the node")
        # The pattern also matches the messages of applications, which the crash may have lost.
        lettuce.read_to_end()
        lettuce = survivor.connect()
        expect(lettuce, *opening)
        equal(old.terminate(), 0)
        eventually(lambda: lettuce.read_reply()[2] == b"+sdown", "the node is not reported as down")
        old.start()
        eventually(lambda: lettuce.read_reply()[2] == b"-sdown", "the node is not reported as back")


@scenario(only_marline=True, quick=True)
def a_pattern_without_a_login_gets_no_message_of_applications(server):
    admin = server.connect()
    expect(admin, ("CONFIG SET sentinel-auth no notify-keyspace-events KEA", "OK"), ("ACL SETUSER default >x", "OK"))
    stranger = server.connect()
    expect(stranger, ("PSUBSCRIBE *", [b"psubscribe", b"*", 1]))
    expect(admin, ("PUBLISH news secret", 0), ("SET k v", "OK"), ("ACL SETUSER default nopass", "OK"))
    expect(stranger, ("PING", [b"pong", b""]))


@scenario(only_marline=True, loopback="the client program takes only ports")
def node_redis_leaves_a_master_that_stands_still(tmp_path):
    acknowledged = tmp_path / "acknowledged"
    with Cluster() as cluster:
        master = cluster.busiest_leader()
        ports = ",".join(str(node.port) for node in sorted(cluster.nodes, key=lambda node: node is master))
        with worker("node", PROGRAMS / "node/sentinel.mjs", "node-redis", ports, acknowledged):
            wait_for_progress(acknowledged)
            master.process.send_signal(signal.SIGSTOP)
            try:
                wait_for_progress(acknowledged)
            finally:
                master.process.send_signal(signal.SIGCONT)


@scenario(only_marline=True)
def pipelined_messages_are_sent_without_waiting_for_each_other(_server):
    """Each would wait half a second for the node that stands still, until that counts as lost."""
    with Cluster(["--election-timeout", 5000]) as cluster:
        near, far, stopped = cluster.nodes
        subscriber, publisher = far.connect(), near.connect()
        subscriber.call("SUBSCRIBE", "c")
        stopped.process.send_signal(signal.SIGSTOP)
        try:
            publisher.send(b"".join(b"PUBLISH c %d\r\n" % number for number in range(100)))
            equal(publisher.read_reply(), 1)
            subscriber.receive()
            check(b"$1\r\n5\r\n" in subscriber.buffer, "a message waits for the reply to an earlier one")
            equal([int(subscriber.read_reply()[2]) for _ in range(100)], list(range(100)))
        finally:
            stopped.process.send_signal(signal.SIGCONT)
        equal([publisher.read_reply() for _ in range(99)], [1] * 99)
        check(not has_reply(subscriber), "a message is repeated")
