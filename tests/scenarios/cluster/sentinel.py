"""Clients with their settings for Redis Sentinel, while nodes die."""

import contextlib
import shutil
import sys

import kombu
import pytest
import redis

from support.cluster import Cluster
from support.deployment import Error, expect
from support.harness import PROGRAMS, Skip, check, equal, run, scenario
from support.libraries import tls_arguments
from support.programs import celery_tasks, succeeds, worker
from support.server import REDIS, Server, eventually, patience

# Operations that a client must complete before and after each failure.
STEP = 10


def ports(cluster):
    return ",".join(map(str, cluster.ports))


def master(node, name="mymaster"):
    reply = node.call("SENTINEL", "GET-MASTER-ADDR-BY-NAME", name)
    return reply and f"{reply[0].decode()}:{reply[1].decode()}"


def fields(reply):
    return {name.decode(): value.decode() for name, value in zip(reply[::2], reply[1::2], strict=True)}


def numbers(path):
    return {line.split()[0] for line in path.read_text().splitlines()} if path.exists() else set()


def lose_two_masters(cluster, progress):
    """Kills the master, starts it again, and kills the master of that time. `progress` counts what a client has
    completed, which must grow before and after each kill."""

    def wait_for_progress(when):
        goal = progress() + STEP
        eventually(lambda: progress() >= goal, f"the client makes no progress {when}", 40)

    for _ in range(2):
        wait_for_progress("with all nodes")
        victim = cluster.busiest_leader()
        victim.kill()
        wait_for_progress(f"after the death of {victim}")
        victim.start()
        cluster.wait_until_ready()
        equal(victim.call("SENTINEL", "FAILOVER", "mymaster"), "OK")


@scenario(only_marline=True)
def every_node_names_the_leader_and_announces_the_next_one(_server):
    with Cluster(["--sentinel-name", "cache,jobs"]) as cluster:
        old = cluster.busiest_leader()
        asked, other = (node for node in cluster.nodes if node is not old)
        for node in cluster.nodes:
            eventually(lambda node=node: master(node, "jobs") == old.address, f"{node} names another master")
        equal(master(asked), None, "master of an unknown name")
        equal(asked.call("SENTINEL", "REPLICAS", "mymaster"), Error("No such master with that name"))
        masters = [fields(reply) for reply in asked.call("SENTINEL", "MASTERS")]
        equal(
            [(it["name"], it["flags"], it["num-other-sentinels"], it["quorum"]) for it in masters],
            [("cache", "master", "2", "2"), ("jobs", "master", "2", "2")],
        )

        def listed(subcommand):
            replies = map(fields, asked.call("SENTINEL", subcommand, "jobs"))
            return {int(it["port"]): it["flags"] for it in replies}

        equal(listed("REPLICAS"), {asked.port: "slave", other.port: "slave"})
        equal(listed("SENTINELS"), {old.port: "sentinel", other.port: "sentinel"})

        with asked.connect() as subscriber, asked.connect() as application:
            subscriber.call("SUBSCRIBE", "+switch-master")
            application.call("PSUBSCRIBE", "*")
            old.kill()
            messages = [subscriber.read_reply()[2].decode() for _ in range(2)]
            new = cluster.busiest_leader()
            equal(messages, [f"{name} {old.host} {old.port} {new.host} {new.port}" for name in ("cache", "jobs")])
            equal(application.call("PING"), [b"pong", b""], "next message for the pattern *")
        equal(master(asked, "jobs"), new.address)
        equal(listed("SLAVES")[old.port], "s_down,slave,disconnected")
        check(asked.call("SENTINEL", "CKQUORUM", "jobs").startswith("OK 2 usable"), "no quorum")

        other.kill()
        eventually(lambda: master(asked, "jobs") is None, "a node without a majority names a master")
        equal(fields(asked.call("SENTINEL", "MASTER", "jobs"))["flags"], "s_down,o_down,master")
        equal(asked.call("SENTINEL", "CKQUORUM", "jobs"), Error("NOQUORUM 1 usable"))


@scenario(only_marline=True, quick=True)
def standalone_node_answers_with_the_fields_of_a_real_sentinel(server, tmp_path):
    if not shutil.which("redis-server"):
        raise Skip("there is no redis-server")
    real, config = Server(REDIS), tmp_path / "sentinel.conf"
    config.write_text(f"bind 127.0.0.1\nport {real.port}\nsentinel monitor mymaster 127.0.0.1 {server.port} 1\n")
    with contextlib.closing(real), worker("redis-server", config, "--sentinel"):
        eventually(real.answers, "Sentinel does not start")
        for protocol in (2, 3):
            with real.connect() as theirs, server.connect() as ours:
                for connection in (theirs, ours):
                    connection.call("HELLO", protocol)
                for command in (
                    "GET-MASTER-ADDR-BY-NAME mymaster",
                    "GET-MASTER-ADDR-BY-NAME other",
                    "MASTER other",
                    "REPLICAS mymaster",
                    "SENTINELS mymaster",
                    "CKQUORUM mymaster",
                ):
                    expect(ours, (f"SENTINEL {command}", theirs.call("SENTINEL", *command.split())))
        eventually(lambda: fields(real.call("SENTINEL", "MASTER", "mymaster"))["flags"] == "master", "no master")
        theirs, ours = (fields(it.call("SENTINEL", "MASTER", "mymaster")) for it in (real, server))
        del ours["runid"]
        equal(ours, {name: theirs[name] for name in ours})
    equal(server.call("FAILOVER"), Error("FAILOVER requires connected replicas"))


@scenario(only_marline=True, quick=True)
def sentinel_auth_no_opens_discovery_and_nothing_else(server):
    with server.connect() as admin:
        expect(admin, ("ACL SETUSER default >secret", "OK"))
        sentinel = redis.Sentinel([(server.host, server.port)], sentinel_kwargs={"retry": None}, password="secret")
        with pytest.raises(redis.sentinel.MasterNotFoundError):
            sentinel.discover_master("mymaster")
        expect(admin, ("AUTH secret", "OK"), ("CONFIG SET sentinel-auth no", "OK"))
        equal(sentinel.master_for("mymaster").incr("n"), 1)
    for command in (
        "GET n",
        "INFO",
        "MULTI",
        "SENTINEL FAILOVER mymaster",
        "SUBSCRIBE +switch-master news",
        "PSUBSCRIBE * news*",
    ):
        with server.connect() as stranger:
            stranger.call("HELLO", 3)
            expect(stranger, (command, Error("NOAUTH")))
    equal(server.call("SUBSCRIBE", "+switch-master"), [b"subscribe", b"+switch-master", 1])


@scenario(only_marline=True)
def auth_timeout_spares_the_clients_of_sentinel_auth_no(server):
    """A connection that has sent nothing is closed. go-redis subscribes to two channels."""
    with server.connect() as admin:
        expect(admin, ("CONFIG SET sentinel-auth no auth-timeout 10", "OK"), ("ACL SETUSER default >secret", "OK"))
    with server.connect() as subscriber, server.connect() as asking:
        equal(subscriber.call("SUBSCRIBE", "+switch-master", "+replica-reconf-done")[2], 1)
        equal(subscriber.read_reply(), [b"subscribe", b"+replica-reconf-done", 2])
        address = asking.call("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster")
        with server.connect() as silent:
            equal(silent.read_reply(), Error("auth-timeout"))
        expect(asking, ("SENTINEL GET-MASTER-ADDR-BY-NAME mymaster", address), ("SUBSCRIBE +4912345", Error("NOAUTH")))
        expect(subscriber, ("UNSUBSCRIBE +switch-master", [b"unsubscribe", b"+switch-master", 1]))


@scenario(only_marline=True)
def redis_py_follows_the_master(_server):
    with Cluster() as cluster:
        options = {"socket_timeout": patience(5), **tls_arguments(cluster.nodes[0])}
        sentinel = redis.Sentinel([(it.host, it.port) for it in cluster.nodes], sentinel_kwargs=options, **options)
        client, replica, added = sentinel.master_for("mymaster"), sentinel.slave_for("mymaster"), []

        def progress():
            number = len(added)
            if succeeds(lambda: client.sadd("numbers", number), redis.ConnectionError):
                added.append(number)
            return len(added)

        lose_two_masters(cluster, progress)
        equal(replica.scard("numbers"), len(added))


@scenario(only_marline=True, quick=True)
def clients_that_require_a_replica_connect_with_sentinel_roles(_server):
    with Cluster(["--sentinel-roles=yes"]) as cluster:
        leader = cluster.busiest_leader()
        for node in (node for node in cluster.nodes if node is not leader):
            expected = [b"slave", leader.host.encode(), leader.port, b"connected"]
            eventually(lambda node=node, it=expected: node.call("ROLE")[:4] == it, f"{node} is no replica")
        equal(leader.call("ROLE")[0], b"master")
        equal(run("node", PROGRAMS / "node/sentinel_roles.mjs", ports(cluster)).split(), ["ioredis", "slave"])
        equal(run("ruby", PROGRAMS / "apps/sentinel_roles.rb", ports(cluster)).split(), ["redis-rb", "slave"])


def node_client_follows_the_master(library, acknowledged):
    with Cluster() as cluster:
        with worker("node", PROGRAMS / "node/sentinel.mjs", library, ports(cluster), acknowledged):
            lose_two_masters(cluster, lambda: len(numbers(acknowledged)))
        stored = {member.decode() for member in cluster.nodes[0].call("SMEMBERS", "numbers")}
        equal(numbers(acknowledged) - stored, set(), "lost numbers")


@scenario(only_marline=True, loopback="the client program takes only ports")
def ioredis_follows_the_master(tmp_path):
    node_client_follows_the_master("ioredis", tmp_path / "acknowledged")


@scenario(only_marline=True, loopback="the client program takes only ports")
def node_redis_follows_the_master(tmp_path):
    node_client_follows_the_master("node-redis", tmp_path / "acknowledged")


@scenario(only_marline=True, loopback="the client program takes only ports")
def sidekiq_follows_the_master(tmp_path):
    """Sidekiq removes a job with BRPOP, so one that a dying node was delivering is lost, as with Redis."""
    executed, enqueued = tmp_path / "executed", tmp_path / "enqueued"
    with Cluster() as cluster:
        settings = {"SENTINEL_PORTS": ports(cluster)}
        with worker("sidekiq", "-r", "./sidekiq_appends.rb", "-c", 1, **settings):
            with worker("ruby", "sidekiq_appends.rb", executed, enqueued, **settings):
                lose_two_masters(cluster, lambda: len(numbers(executed) & numbers(enqueued)))
            eventually(lambda: len(numbers(enqueued) - numbers(executed)) <= 2, "jobs are missing", 40)


@scenario(only_marline=True, loopback="the client program takes only ports")
def celery_follows_the_master(tmp_path):
    executed, enqueued = tmp_path / "executed", []
    with Cluster() as cluster:
        app = celery_tasks.create_app(*cluster.ports, master_name="mymaster")

        def progress():
            number, is_due = len(enqueued), len(enqueued) < len(numbers(executed)) + STEP
            if is_due and succeeds(
                lambda: celery_tasks.append.delay(str(executed), number), kombu.exceptions.OperationalError
            ):
                enqueued.append(str(number))
            return len(numbers(executed))

        with app, worker(sys.executable, "celery_tasks.py", ports(cluster), "worker", "mymaster"):
            lose_two_masters(cluster, progress)
            equal(celery_tasks.add.delay(1, 2).get(timeout=patience(20)), 3, "result from the backend")
