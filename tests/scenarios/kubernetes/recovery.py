"""The procedures of docs/reference/kubernetes.md for lost data, on spread clusters of more than three nodes."""

import pathlib
import re
import shutil

from support.chart import (
    KEYS,
    UPGRADE,
    ZONES,
    admin,
    blocks,
    count_values,
    install_spread,
    members,
    start_pods,
    stop_pods,
    wait_for_pods,
    write_keys,
)
from support.harness import check, contains, equal, run, scenario
from support.kubernetes import kubernetes

RECOVER = "scripts/packaging/helm/recover"
IN_BACKUP_POD = "kubectl exec deploy/marline-backup --"


def placements(cluster):
    """The pods of each shard."""
    text = admin(cluster, "cli cluster map")
    pods = dict(re.findall(r"^node (\d+) \w+ ([\w-]+)\.", text, re.MULTILINE))
    lines = re.findall(r"^shard \d+ (.*)", text, re.MULTILINE)
    return [{pods[it] for it in re.findall(r"(\d+)\.", line)} for line in lines]


def volume(cluster, pod):
    return cluster.kubelet.latest(pod).volume("data")


def refused(cluster, commands, reason):
    """As in an interactive shell, a failure does not end the commands. No claim or data directory may be gone."""

    def stored():
        claims = [it["metadata"] for it in cluster.api.get("persistentvolumeclaims")["items"]]
        maps = cluster.kubelet.home.glob("volume-*/node/map")
        return {*maps, *(it["uid"] for it in claims if "deletionTimestamp" not in it)}

    before = stored()
    contains(cluster.shell(f"set +e +o pipefail\n{commands}", fails=True), reason)
    equal(before - stored(), set(), "deleted data")


def check_pinned(cluster):
    option = f"--cluster-id\0{admin(cluster, 'cli cluster id').strip()}"
    balancer, shell = (cluster.kubelet.latest(f"marline-{it}").process.pid for it in ("balancer", "backup"))
    for pid in (balancer, run("pgrep", "-P", shell).strip()):
        contains(pathlib.Path(f"/proc/{pid}/cmdline").read_text(), option)


def store_backup(cluster):
    cluster.wait(lambda: "marline_backup_age_seconds" in admin(cluster, "cli info"), "there is no first backup")
    cluster.shell(f"{IN_BACKUP_POD} marline backup --keep 28 /backups")


def former_directories(cluster):
    return len(list(cluster.kubelet.home.glob("volume-*/former-*/map")))


@scenario(only_marline=True, seconds=900, counts_writes=True)
def five_nodes_keep_all_keys_when_two_are_lost_and_return_later():
    plan, apply = blocks("A lost majority")
    with kubernetes(ZONES) as cluster:
        install_spread(cluster, 5)
        before, shards = members(cluster), placements(cluster)
        refused(cluster, plan, "every shard has a leader")
        refused(cluster, apply, "there is no plan")
        refused(cluster, f"{RECOVER} finish", "neither recovered nor restored")
        other = max(next(it for it in shards if "marline-1" in it) - {"marline-1"})
        stop_pods(cluster, [other])
        cluster.shell("until kubectl exec marline-1 -- marline cli --cluster; do sleep 1; done")
        refused(cluster, *blocks("A lost volume"), "nothing was deleted")
        stop_pods(cluster, ["marline-1"])
        refused(cluster, *blocks("A lost volume"), "nothing was deleted")
        cluster.shell("while kubectl exec marline-0 -- marline cli --cluster; do sleep 1; done")
        refused(cluster, f"{plan.strip()} --timeout 40", "does not start")
        refused(cluster, apply, "there is no plan")

        lost = f"--lost marline-1,{other}"
        cluster.shell(f"{plan.strip()} {lost} && {RECOVER} cancel {lost} --namespace shop --release marline")
        start_pods(cluster, 5)
        equal(members(cluster), before, "members after the cancellation")

        stop_pods(cluster, ["marline-1", other])
        contains(cluster.shell(f"{plan.strip()} {lost}"), "has lost its majority")
        refused(cluster, f"{RECOVER} finish", "the recovery is incomplete")
        refused(cluster, *blocks("Removing former data"), "nothing was deleted")
        # The lost members are the majority of a shard, and return before the survivors start.
        cluster.kubelet.held.clear()
        for pod in ("marline-1", other):
            cluster.shell(f"until kubectl exec -c prepare {pod} -- test -e /users/waiting; do sleep 1; done")
        equal(cluster.addresses("marline"), [], "balancers")
        cluster.shell(apply)
        equal(count_values(cluster), {b"first": len(KEYS)})
        wait_for_pods(cluster, 5)
        equal({f"marline-{at}" for at, it in members(cluster).items() if it != before[at]}, {"marline-1", other})
        equal(former_directories(cluster), 2, "former directories")
        cluster.shell(*blocks("Removing former data"))
        equal(former_directories(cluster), 0, "former directories")

        write_keys(cluster, "second")
        cluster.shell(*blocks("A lost volume"))
        cluster.shell(f"{UPGRADE} --set balancer.cpu=300m,backup.keep=9 && helm rollback marline 1 --wait")
        equal(count_values(cluster), {b"second": len(KEYS)})
        check_pinned(cluster)


@scenario(only_marline=True, seconds=900, counts_writes=True)
def a_lost_shard_returns_from_the_backup_and_the_others_keep_later_writes():
    with kubernetes(ZONES) as cluster:
        install_spread(cluster, 6)
        admin(cluster, "cli set job 1")
        store_backup(cluster)
        admin(cluster, "cli del job")
        write_keys(cluster, "second")
        wait_for_pods(cluster, 6)
        shards = placements(cluster)
        lost = next(it for it in shards[1:] if it not in (shards[0], {"marline-0", "marline-1", "marline-2"}))
        status = admin(cluster, "cli repl status", min(lost).removeprefix("marline-"))
        sizes = re.findall(r"shard=(\d+) .* keys=(\d+)", status)
        missing = sum(int(keys) for shard, keys in sizes if shards[int(shard)] == lost)
        stop_pods(cluster, lost)
        for pod in lost:
            shutil.rmtree(volume(cluster, pod) / "node")
        cluster.kubelet.held.clear()
        plan, apply = blocks("A lost majority")
        refused(cluster, plan, "have no replica left")
        refused(cluster, apply, "there is no plan")
        for commands in blocks("A lost shard"):
            cluster.shell(commands)
        equal(count_values(cluster), {b"first": missing, b"second": len(KEYS) - missing})
        equal(admin(cluster, "cli exists job").strip(), "0", "a key that an intact shard has deleted")
        wait_for_pods(cluster, 6)
        equal({len(it) for it in placements(cluster)}, {3}, "numbers of replicas")
        check_pinned(cluster)


@scenario(only_marline=True, seconds=900, counts_writes=True)
def the_keys_that_a_survivor_has_from_before_a_move_are_imported(tmp_path):
    """Each shard has one replica. The volume with `main` is behind a move, and another one is lost."""
    values = "nodes.count=4,nodes.options.replicas=1,balancer.count=0,backup.enabled=false"
    with kubernetes(ZONES) as cluster:
        cluster.shell(blocks("Installation")[0].replace("--wait", f"--set {values} --wait", 1))
        write_keys(cluster, "first")
        ((main,),) = placements(cluster)
        directory = volume(cluster, main) / "node"
        stop_pods(cluster, [main])
        run("cp", "-a", directory, tmp_path / "before")
        start_pods(cluster, 4)
        admin(cluster, "spread cache:")
        wait_for_pods(cluster, 4)
        stop_pods(cluster, [f"marline-{it}" for it in range(4)])
        shutil.rmtree(directory)
        run("cp", "-a", tmp_path / "before", directory)
        # As on a machine that is cut off, the deletion of this pod does not complete.
        cluster.shell(
            """until kubectl patch pod marline-1 -p '{"metadata":{"finalizers":["a.b/c"]}}'; do sleep 1; done"""
        )
        refused(cluster, f"{RECOVER} plan --timeout 5", "may still be running")
        cluster.api.call("PATCH", "pods/marline-1", {"metadata": {"finalizers": None}})
        lost = "marline-2" if main == "marline-3" else "marline-3"
        cluster.kubelet.held = {lost}
        cluster.shell(f"{RECOVER} plan --incomplete --lost {lost}")
        contains(cluster.shell(blocks("A lost majority")[1]), "strays-")
        equal(count_values(cluster), {b"first": len(KEYS)})
        equal(list(directory.glob("backups/strays-*")), [], "files with strays")


@scenario(only_marline=True, seconds=900, counts_writes=True)
def the_first_three_pods_join_the_survivors_after_losing_their_volumes():
    lost = ["marline-0", "marline-1", "marline-2"]
    with kubernetes(ZONES) as cluster:
        install_spread(cluster, 5)
        store_backup(cluster)
        stop_pods(cluster, lost)
        for pod in lost:
            shutil.rmtree(volume(cluster, pod) / "node")
        cluster.kubelet.held.clear()
        cluster.shell("until kubectl exec marline-0 -- marline cli --cluster; do sleep 1; done")
        plan, apply = blocks("A lost shard")
        refused(cluster, plan, "name them with --lost")
        refused(cluster, f"{RECOVER} replace marline-4", "belong to different clusters")
        stop_pods(cluster, ["marline-4"])
        refused(cluster, f"{RECOVER} replace marline-4", "may have other data")
        cluster.kubelet.held.clear()
        cluster.shell(f"{plan.strip()} --lost {','.join(lost)}")
        cluster.shell(apply)
        wait_for_pods(cluster, 5)
        equal(len(members(cluster)), 5, "members")
        equal(count_values(cluster), {b"first": len(KEYS)})


@scenario(only_marline=True, seconds=900, counts_writes=True)
def a_restore_verifies_the_backup_first_and_keeps_the_spread_and_the_former_data():
    (restore,) = blocks("Restoring a backup")
    damaged = "/backups/marline-29990101T000000Z.backup"
    with kubernetes(ZONES) as cluster:
        install_spread(cluster, 5)
        store_backup(cluster)
        write_keys(cluster, "second")
        shards, lost = len(placements(cluster)), volume(cluster, "marline-4").name
        policy = {"spec": {"persistentVolumeReclaimPolicy": "Delete"}}
        cluster.api.call("PATCH", f"/api/v1/persistentvolumes/{lost}", policy)
        cluster.shell(f"{IN_BACKUP_POD} sh -c 'head -c -9 $(ls /backups/*.backup | tail -n 1) > {damaged}'")
        refused(cluster, restore, "there is no intact backup")
        equal(count_values(cluster), {b"second": len(KEYS)})
        cluster.shell(f"{IN_BACKUP_POD} rm {damaged}")

        cluster.shell(restore.replace("restore", "restore --lost marline-4"))
        equal(count_values(cluster), {b"first": len(KEYS)})
        wait_for_pods(cluster, 5)
        equal(len(placements(cluster)), shards, "shards")
        equal(len(set.union(*placements(cluster))), 5, "nodes with replicas")
        equal(former_directories(cluster), 4, "former directories")
        check(volume(cluster, "marline-4").name != lost, "the lost pod has its former volume")
        equal(cluster.api.get(f"/api/v1/persistentvolumes/{lost}")["spec"]["persistentVolumeReclaimPolicy"], "Retain")
        check_pinned(cluster)
