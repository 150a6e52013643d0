"""Distant nodes, disks that stall or are full, and steps that cannot be interrupted."""

import random
import time

from support.cluster import Cluster, encrypt
from support.deployment import NOSPACE, Deployment, Error, expect, script
from support.distance import distant_cluster
from support.harness import PROGRAMS, check, check_time, equal, scenario
from support.programs import worker
from support.resp import encode
from support.server import eventually


@scenario(only_marline=True, seconds=240, alone=True, loopback="the relays listen on loopback")
def bullmq_runs_on_nodes_that_are_300_ms_apart(tmp_path):
    added, done, log = tmp_path / "added", tmp_path / "done", tmp_path / "log"
    with distant_cluster(300) as cluster:
        leader = cluster.busiest_leader()
        follower = next(node for node in cluster.nodes if node is not leader)
        started = time.monotonic()
        expect(follower.connect(), ("SET k v", "OK"), ("GET k", b"v"))
        check(time.monotonic() - started > 0.85, "the nodes are nearer than intended")
        with worker("node", PROGRAMS / "node/bullmq_flows.mjs", follower.port, added, done, log=log):
            eventually(lambda: done.exists() and len(done.read_text().split()) >= 3, "no flow is completed", 60)
        equal(log.read_text(), "", "errors")


@scenario(only_marline=True, alone=True)
def a_disk_that_has_stalled_before_takes_over_from_one_that_hangs():
    with Deployment(True, ["--slow-disk-time", 1000]) as deployment:
        client = deployment.connect()
        deployment.delay_syncs(2500)
        expect(client, ("INCR n", 1))
        deployment.delay_syncs(0)
        for disk in deployment.disks:
            disk.ignore_syncs = 3
        time.sleep(2)
        leader = deployment.cluster.leader_of("0")
        client = deployment.connect(next(node for node in deployment.nodes if node is not leader))
        hanging = deployment.disks[deployment.nodes.index(leader)]
        hanging.slow_sync_ms, hanging.ignore_syncs = 100_000, 0
        started = time.monotonic()
        client.send(encode(["INCR", "n"]))
        eventually(lambda: deployment.cluster.leader_of("0") is not leader, "no other node leads")
        check("transferring the leadership" in leader.log_text(), leader.log_text())
        check("giving up the leadership" not in leader.log_text(), "the leader has waited for its timeout")
        check_time(time.monotonic() - started < 4, "the transfer is late")
        expect(deployment.connect(deployment.cluster.leader_of("0")), ("SET k v", "OK"))


@scenario(only_marline=True)
def logins_do_not_wait_for_a_disk_that_hangs():
    with Deployment(False) as deployment:
        admin = deployment.connect()
        expect(admin, ("ACL SETUSER app on >secret +@all", "OK"))
        deployment.restart()
        admin = deployment.connect()
        expect(admin, ("SET k v", "OK"))
        deployment.delay_syncs(200_000)
        expect(admin, ("BGSAVE", "Background saving started"))
        time.sleep(2)
        expect(deployment.connect(), ("AUTH app secret", "OK"))


def followers_disks(deployment):
    return [
        disk for node, disk in zip(deployment.nodes, deployment.disks, strict=True) if node is not deployment.leader
    ]


@scenario(only_marline=True)
def writes_are_refused_while_the_disks_of_the_followers_are_full():
    with Deployment(True) as deployment:
        client = deployment.connect()
        for disk in followers_disks(deployment):
            disk.free_bytes, disk.limited = 0, 1
        replies = (client.call("SET", number, random.randbytes(250_000)) for number in range(1000))
        equal(next(reply for reply in replies if reply != "OK"), NOSPACE)
        expect(client, (script("return redis.call('SET', 'k', 'v')"), NOSPACE), ("STRLEN 0", 250_000), ("DEL 0", 1))
        deployment.free_disks()
        deployment.check_health()


@scenario(only_marline=True)
def a_write_that_no_follower_can_store_gets_an_error():
    """The followers notice their full disks by this write, or just before it."""
    with Deployment(True, ["--unknown-outcome", "error"]) as deployment:
        deployment.wait_for_ballast()
        for disk in followers_disks(deployment):
            disk.free_bytes, disk.limited = 0, 1
            (disk.directory / "ballast").unlink()
        started = time.monotonic()
        reply = deployment.leader.call("SET", "long", random.randbytes(40_000_000), timeout=60)
        check(reply in (NOSPACE, Error("UNKNOWN")), f"the reply is {reply}")
        check_time(time.monotonic() - started < 35, "the error is late")
        deployment.free_disks()
        deployment.check_health()


@scenario(only_marline=True)
def a_write_gets_an_error_while_the_disks_of_all_followers_hang():
    with Deployment(True, ["--unknown-outcome", "error"]) as deployment:
        equal(deployment.leader.call("SET", "k", "old"), "OK")
        for disk in followers_disks(deployment):
            disk.slow_sync_ms, disk.ignore_syncs = 100_000, 0
        started = time.monotonic()
        equal(deployment.leader.call("SET", "k", "new", timeout=60), Error("UNKNOWN"))
        check_time(time.monotonic() - started < 35, "the error is late")
        check("giving up the leadership" in deployment.leader.log_text(), deployment.leader.log_text())


@scenario(only_marline=True, seconds=300, alone=True, loopback="it runs with and without TLS")
def a_step_of_a_script_that_takes_seconds_causes_no_election():
    sort = "local all = {} for i = 1, 1000000 do all[i] = 'k' .. i * 7919 % 1000003 end table.sort(all) return #all"
    for is_encrypted in (False, True):
        cluster = Cluster(["--script-time-limit", 119_000])
        if is_encrypted:
            encrypt(*cluster.nodes)
        with cluster:
            eventually(lambda cluster=cluster: b"version 30" in cluster.nodes[0].call("CLUSTER", "MAP"), "no map")
            leader = cluster.busiest_leader()
            follower = next(node for node in cluster.nodes if node is not leader)
            term = follower.shards(timeout=60)["0"]["term"]
            equal(follower.call(*script(sort), timeout=200), 1_000_000)
            equal([follower.call("SET", "k", "v"), follower.shards(timeout=60)["0"]["term"]], ["OK", term])
