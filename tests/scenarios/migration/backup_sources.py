"""`marline backup` saves and prunes only the cluster that a directory belongs to."""

import os
import re
import shutil
import subprocess

from support.cluster import Cluster
from support.harness import check, contains, equal, run, scenario
from support.server import Server, eventually, free_port, marline_binary, patience


def backup(*args, code=0):
    """Returns stdout and stderr."""
    command = [marline_binary(), "backup", *map(str, args)]
    done = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False)
    equal(done.returncode, code, done.stdout)
    return done.stdout


def backups(directory):
    return sorted(directory.glob("marline-*.backup"))


def key_counts(directory, *options):
    return [int(re.search(r": (\d+) keys", backup("--verify", it, *options))[1]) for it in backups(directory)]


def cluster_id(node):
    return node.call("CLUSTER", "ID").decode()


def lose_disk(node):
    """Starts the node again with an empty directory."""
    node.kill()
    shutil.rmtree(node.data)
    node.start()


def remove_marks(directory):
    """Leaves what an earlier release has written."""
    for mark in directory.glob(".marline-*"):
        mark.unlink()


@scenario(only_marline=True)
def a_first_host_that_runs_standalone_is_skipped_and_refused_if_no_member_remains(tmp_path):
    keys, directory = tmp_path / "keys", tmp_path / "backups"
    run(marline_binary(), "keys", "add", keys)
    with Cluster(["--backup-keys", keys], shards=3) as cluster:
        first, second, third = cluster.nodes
        hosts = ["-h", ",".join(it.address for it in cluster.nodes)]
        equal(first.call("SET", "a", 1), "OK")
        for _ in range(2):
            backup(*hosts, "--keep", 2, directory)
        own_id, first.options = cluster_id(first), []
        lose_disk(first)
        equal(second.call("SET", "b", 1), "OK")
        foreign = f"{first.address}: the address leads to standalone node {cluster_id(first)}, not to cluster {own_id}"
        contains(backup(*hosts, "--keep", 2, directory), f"warning: {foreign}; using {second.address} instead")
        equal(key_counts(directory, "--encryption-keys", keys), [1, 2])
        contains(backup(*hosts, tmp_path / "single"), "3 shards")
        second.kill()
        third.kill()
        before = sorted(os.listdir(directory))
        for arguments in (["--keep", 1, directory], ["--cluster-id", own_id, "-"]):
            message = backup(*hosts, *arguments, code=1)
            contains(message, foreign)
            contains(message, "--cluster-id")
        equal(sorted(os.listdir(directory)), before)


@scenario(only_marline=True)
def a_new_node_is_accepted_by_its_id_and_the_backups_of_the_former_one_stay(tmp_path):
    (tmp_path / "password").write_text("secret")
    login, directory = ["--user", "backup", "--password-file", tmp_path / "password"], tmp_path / "backups"
    with Server(data="data") as node:
        arguments = [*login, "--keep", 2, node.address, directory]
        equal([node.call("ACL", "SETUSER", "backup", "on", ">secret", "+backup"), node.call("SET", "a", 1)], ["OK"] * 2)
        for _ in range(2):
            backup(*arguments)
        former = cluster_id(node)
        lose_disk(node)
        equal(node.call("ACL", "SETUSER", "backup", "on", ">secret", "+backup"), "OK")
        contains(backup(*arguments, code=1), f"not to standalone node {former}")
        backup("--cluster-id", former, *arguments, code=1)
        contains(backup("--cluster-id", cluster_id(node), *arguments), "kept 2 backups of another")
        for _ in range(2):
            backup(*arguments)
        equal(key_counts(directory), [1, 1, 0, 0])
        equal(len(os.listdir(directory)), 8, "backups and their marks")


@scenario(only_marline=True)
def a_running_schedule_refuses_a_reused_address_even_if_its_backups_are_moved_away(tmp_path):
    log, directory = tmp_path / "log", tmp_path / "backups"
    with Server(data="data") as node, log.open("w") as output:
        command = [node.binary, "backup", "--every", "1s", "--keep", "2", node.address, directory]
        schedule = subprocess.Popen(command, stdout=output, stderr=output)
        try:
            eventually(lambda: "removed" in log.read_text(), "no backup is removed")
            lose_disk(node)
            eventually(lambda: "Nothing was saved" in log.read_text(), "the new node is not refused")
            check(len(backups(directory)) >= 2, "backups were removed")
            for file in directory.iterdir():
                file.unlink()
            refusals = log.read_text().count("Nothing was saved")
            eventually(lambda: log.read_text().count("Nothing was saved") > refusals + 1, "the node is accepted")
            equal(backups(directory), [])
            backup("--cluster-id", cluster_id(node), "--keep", 2, node.address, directory)
            eventually(lambda: len(backups(directory)) > 1, "the schedule does not continue")
        finally:
            schedule.kill()
            schedule.wait(patience(10))


@scenario(only_marline=True)
def backups_of_an_earlier_release_are_pruned_only_for_the_node_that_knows_of_them(tmp_path):
    with Server(data="data") as node, Server(data="data") as empty:
        node.call("SET", "a", 1)
        for _ in range(2):
            backup("--keep", 2, node.address, tmp_path)
        remove_marks(tmp_path)
        old = backups(tmp_path)
        contains(backup("--keep", 1, empty.address, tmp_path, code=1), f"The new id is {cluster_id(empty)}")
        equal(backups(tmp_path), old)
        for _ in range(2):
            backup("--keep", 2, node.address, tmp_path)
        equal([it.exists() for it in old], [False, False])
        remove_marks(tmp_path)
        backup("--cluster-id", cluster_id(empty), "--keep", 1, empty.address, tmp_path)
        backup("--keep", 1, empty.address, tmp_path)
        equal(key_counts(tmp_path), [1, 1, 0])


@scenario(only_marline=True)
def backups_of_an_earlier_release_are_kept_if_the_source_cannot_show_that_they_are_its_own(tmp_path):
    """One cluster has made a later backup elsewhere; the user of the other one may not run INFO."""
    for name, prepare in {
        "later": lambda node: backup(node.address, tmp_path / "single"),
        "hidden": lambda node: node.call("ACL", "SETUSER", "default", "-info"),
    }.items():
        with Server(data="data") as node, Cluster(places=[("127.0.0.1", ())]) as foreign:
            folder = tmp_path / name
            folder.mkdir()
            backup(node.address, old := folder / "marline-20200101T000000Z.backup")
            prepare(foreign.nodes[0])
            for _ in range(2):
                contains(backup("--keep", 1, foreign.nodes[0].address, folder), "kept 1 backup of another")
            equal([old.exists(), len(backups(folder))], [True, 2])


@scenario(only_marline=True)
def backups_of_an_earlier_release_cause_a_warning_without_info_until_they_are_claimed(tmp_path):
    (tmp_path / "password").write_text("secret")
    directory = tmp_path / "backups"
    directory.mkdir()
    with Server(data="data") as node:
        rules = ["+backup", "+cluster|map", "+cluster|myid", "+repl|status"]
        equal(node.call("ACL", "SETUSER", "backup", "on", ">secret", *rules), "OK")
        arguments = ["--user", "backup", "--password-file", tmp_path / "password", "--keep", 4, node.address, directory]
        foreign, *old = (directory / f"marline-2020010{day}T000000Z.backup" for day in (1, 2, 3))
        for path in old:
            backup(node.address, path)
        for _ in range(2):
            output = backup(*arguments)
            contains(output, "warning: --keep never removes 2 backups")
            contains(output, "once with --claim-unmarked")
        shutil.copy(old[0], foreign)
        (directory / f".{foreign.name}.00c0ffee00c0ffee").touch()
        for options, remaining in ((["--claim-unmarked"], [foreign, old[1]]), ([], [foreign])):
            check("warning" not in backup(*options, *arguments), "the warning stays")
            equal([it for it in (foreign, *old) if it.exists()], remaining)
        contains(backup("--claim-unmarked", node.address, tmp_path / "single", code=2), "requires --keep")


@scenario(only_marline=True)
def hosts_of_two_clusters_are_refused_and_a_node_that_waits_to_join_is_skipped(tmp_path):
    joining = Server(data="data", options=["--join", f"127.0.0.1:{free_port()}"])
    with Server(data="data") as one, Server(data="data") as other, joining:
        one.call("SET", "a", 1)
        contains(backup("-h", f"{other.address},{one.address}", tmp_path / "file", code=1), "different clusters")
        contains(backup(joining.address, tmp_path / "file", code=1), "no cluster map yet")
        equal(os.listdir(tmp_path), [])
        backup("--keep", 1, one.address, tmp_path)
        output = backup("--keep", 1, "-h", f"{joining.address},{other.address},{one.address}", tmp_path)
        equal(output.count(f"using {one.address} instead"), 2, output)
        equal(key_counts(tmp_path), [1])


@scenario(only_marline=True)
def another_cluster_at_the_address_of_a_member_contributes_no_shard(tmp_path):
    with Cluster(shards=3) as cluster:
        first, second, _ = cluster.nodes
        equal({second.call("SET", number, 1) for number in range(30)}, {"OK"})
        # At the address of a member, a cluster that starts without keys would refuse the write.
        port, first.port = first.port, free_port()
        first.options = ["--cluster", first.address, "--shards", "3", "--replicas", "1"]
        lose_disk(first)
        eventually(lambda: first.call("SET", "foreign", 1) == "OK", "the other cluster does not start")
        equal(first.call("SAVE"), "OK")
        first.terminate()
        first.port = port
        first.start()
        eventually(lambda: first.call("SET", "foreign", 2) == "OK", "the other cluster does not move")
        contains(backup(second.address, tmp_path / "file"), "3 shards, 30 keys")
        check("backup fetched" not in first.process_log(), "the other cluster has made a backup")


@scenario(only_marline=True)
def the_backups_of_a_standalone_node_continue_when_it_grows_into_a_cluster(tmp_path):
    with Server(data="data") as node:
        node.call("SET", "a", 1)
        backup("--keep", 1, node.address, tmp_path)
        with Server(data="data", options=["--join", node.address]) as joined:
            eventually(lambda: joined.call("SET", "b", 1) == "OK", "the node does not join")
            backup("--keep", 1, joined.address, tmp_path)
        equal(key_counts(tmp_path), [2])


@scenario(only_marline=True)
def a_lower_keep_makes_room_on_a_full_volume(tmp_path):
    run("mount", "-t", "tmpfs", "-o", "size=3500k", "marline-test", tmp_path)
    try:
        with Server(data="data") as node:
            node.call("SET", "a", os.urandom(1 << 20))
            for _ in range(3):
                backup("--keep", 3, node.address, tmp_path)
            old = backups(tmp_path)
            contains(backup("--keep", 3, node.address, tmp_path, code=1), "lower --keep")
            equal(backups(tmp_path), old)
            backup("--keep", 2, node.address, tmp_path)
            equal(([it.exists() for it in old], key_counts(tmp_path)), ([False, False, True], [1, 1]))
    finally:
        run("umount", tmp_path)
