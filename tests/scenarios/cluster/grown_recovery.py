"""`recover` and `restore` for a cluster whose keys do not fit the memory of any node or tool."""

import contextlib
import itertools
import re
import shutil
import subprocess
import time

from support import moves
from support.caps import MEBIBYTE, containers, ulimit
from support.cluster import Cluster
from support.copying import LIBRARY, Tool, tool
from support.harness import check, contains, equal, scenario
from support.server import Server, eventually, marline_binary, patience

LIMIT_MEBIBYTES = 300
# By default, the allocator keeps address space that it does not use.
LIMITED = ("env", "_RJEM_MALLOC_CONF=retain:false,narenas:1", *ulimit("data", LIMIT_MEBIBYTES))
VALUE_BYTES = MEBIBYTE // 8
# 320 MiB, of which a fifth stays in `main`.
KEYS = [b"%s:%d" % (b"cache" if number % 5 else b"cache:own", number) for number in range(2560)]
BATCHES = [KEYS[at : at + 64] for at in range(0, len(KEYS), 64)]
EXPIRY_MS = 4_000_000_000_000


def limited(*arguments, code=0):
    """Runs a tool with less memory than the keys take, and returns its output."""
    with Tool(*arguments, prefix=LIMITED) as running:
        equal(running.process.wait(patience(300)), code, "exit code")
        return running.output()


@contextlib.contextmanager
def six_nodes(tmp_path, name):
    """Encrypted nodes, each with its own keyring. Yields the cluster and the keyring of its backups."""
    shared = tmp_path / "backup.keys"
    if not shared.exists():
        tool("keys", "add", shared)
    keyrings = [tmp_path / f"{name}{number}.keys" for number in range(6)]
    options = ["--backup-keys", shared, "--keep-history", "1h"]
    with containers(6, LIMIT_MEBIBYTES) as places, Cluster(options, places, keyrings=keyrings) as cluster:
        for node, keyring in zip(cluster.nodes, keyrings, strict=True):
            node.keyring = keyring
        yield cluster, shared


def placements(node):
    """The numbers of the nodes of each shard; None while a replica moves."""
    text = node.call("CLUSTER", "MAP").decode()
    lines = re.findall(r"^shard \d+ (.*)", text, re.MULTILINE)
    return None if ">" in "".join(lines) else [{int(it.split(".")[0]) for it in line.split()} for line in lines]


def number_of(node):
    return int(re.search(rb"node (\d+) %s" % node.call("CLUSTER", "MYID"), node.call("CLUSTER", "MAP"))[1])


def wait_for_replicas(node):
    limited("cli", "-h", node.address, "--cluster", "--wait", 280)
    eventually(lambda: {len(it) for it in placements(node) or []} == {3}, "shards lack replicas", 240, 0.5)


def fill(node):
    """Spreads a prefix, and writes the keys and one of everything else that a backup has."""
    moves.move(node, "SPREAD", "cache:", "FORCE")
    moves.move(node, "GATHER", "cache:own:")
    with node.connect() as client:
        for at, keys in enumerate(BATCHES):
            equal(set(client.pipeline([("SET", key, key.ljust(VALUE_BYTES)) for key in keys])), {"OK"})
            if at == len(BATCHES) // 10:
                eventually(
                    lambda: re.search(rb"growth 1 16 [34]", client.call("CLUSTER", "MAP")), "main has no weight", 30
                )
        equal(client.call("FUNCTION", "LOAD", LIBRARY.format(1, 7)), b"lib1")
        equal(client.call("ACL", "SETUSER", "app", "on", ">secret", "~*", "+get"), "OK")
        equal(client.call("SELECT", 3), "OK")
        equal(client.call("SET", "cache:expiring", 1, "PXAT", EXPIRY_MS), "OK")
        equal(client.call("XADD", "cache:stream", "1-1", "field", "value"), b"1-1")
        equal(client.call("XGROUP", "CREATE", "cache:stream", "group", 0), "OK")
        equal(len(client.call("XREADGROUP", "GROUP", "group", "worker", "STREAMS", "cache:stream", ">")), 1)
    wait_for_replicas(node)


def check_all(node):
    with node.connect() as client:
        for keys in BATCHES:
            values = zip(keys, client.pipeline([("GET", key) for key in keys]), strict=True)
            equal([key for key, value in values if value != key.ljust(VALUE_BYTES)], [], "wrong values")
        equal(client.call("DBSIZE"), len(KEYS))
        equal(client.call("FCALL", "f1", 0), 7)
        contains(client.call("ACL", "USERS"), b"app")
        equal(client.call("SELECT", 3), "OK")
        equal(client.call("PEXPIRETIME", "cache:expiring"), EXPIRY_MS)
        equal(client.call("XPENDING", "cache:stream", "group"), [1, b"1-1", b"1-1", [[b"worker", b"1"]]])
    ranges = {it["prefix"]: it["placement"] for it in moves.report(node, "RANGES")}
    equal(ranges, {"": "main", "cache:": "spread", "cache:own:": "main"})


def report(node, file, *options, prefix=()):
    """Appends the report of a stopped node to a file."""
    with open(file, "ab") as out:
        command = [*prefix, marline_binary(), "recover", "--report", node.data, *options]
        subprocess.run(command, stdout=out, check=True, timeout=patience(120))


@scenario(only_marline=True, counts_writes=True, seconds=600)
def half_of_the_nodes_are_recovered_in_place_without_the_memory_for_all_keys(tmp_path):
    with six_nodes(tmp_path, "node") as (cluster, shared):
        fill(cluster.nodes[0])
        shards, numbers = placements(cluster.nodes[0]), {node: number_of(node) for node in cluster.nodes}

        def is_recoverable(nodes):
            held = [len(it & {numbers[node] for node in nodes}) for it in shards]
            return held[0] == 1 and min(held) > 0

        kept = next(it for it in itertools.combinations(cluster.nodes, 3) if is_recoverable(it))
        lost, first = [node for node in cluster.nodes if node not in kept], kept[0]
        for node in lost:
            node.kill()

        def advises():
            with Tool("doctor", first.address) as doctor:
                doctor.process.wait(patience(60))
                return "marline recover --report" in doctor.output()

        eventually(advises, "doctor does not advise a recovery in place", 60, 1)
        for node in kept:
            node.kill()
        keyrings = [word for node in kept for word in ("--encryption-keys", node.keyring)]
        with Tool("recover", *[node.data for node in kept], *keyrings, prefix=LIMITED) as alone:
            check(alone.process.wait(patience(120)) != 0, "all keys fit the memory of one node")
        reports, keys = tmp_path / "reports", ("--backup-keys", shared)
        for node in kept:
            report(node, reports, "--encryption-keys", node.keyring, *keys, prefix=LIMITED)
        check(b"cache:" not in reports.read_bytes(), "a report is not encrypted")
        contains(tool("recover", "--plan", reports, code=1), "--backup-keys")
        plan = limited("recover", "--plan", reports, *keys)
        contains(plan, "shard 0: has lost its majority, and may lack writes after 20")
        contains(plan, f"--apply on 3 nodes recovers about {len(KEYS) + 2} keys")
        for node in kept:
            limited("recover", "--apply", node.data, reports, "--encryption-keys", node.keyring, *keys)
            limited("check", node.data, "--encryption-keys", node.keyring)
        for node in kept:
            node.launch()
        for node in kept:
            eventually(node.is_ready, f"{node} is not ready", 120)
        check_all(first)
        eventually(lambda: any("gets no further replicas" in it.log_text() for it in kept), "replicas are added", 60)
        equal(first.call("MSET", "cache:1", b"cache:1".ljust(VALUE_BYTES), "later", 1), "OK")
        equal(first.call("DEL", "later"), 1)
        lost[0].launch()
        eventually(lambda: "removed from the cluster" in lost[0].log_text(), "a lost node is not fenced", 120)
        lost[0].kill()
        for node in lost:
            shutil.rmtree(node.data)
            node.launch()
        eventually(lambda: all(node.is_ready(unreachable=0) for node in lost), "the new nodes do not join", 120)
        wait_for_replicas(first)
        check_all(lost[0])


@scenario(only_marline=True, counts_writes=True, seconds=600)
def a_backup_and_an_earlier_state_fill_a_cluster_that_is_larger_than_any_process(tmp_path):
    backup, earlier = tmp_path / "backup", tmp_path / "earlier"
    with six_nodes(tmp_path, "old") as (cluster, shared):
        node, keys = cluster.nodes[0], ("--encryption-keys", shared)
        fill(node)
        limited("backup", node.address, backup, *keys)
        limited("export", backup, tmp_path / "dump.rdb", *keys)
        shards, numbers = placements(node), {it: number_of(it) for it in cluster.nodes}
        subsets = (it for count in range(2, 5) for it in itertools.combinations(cluster.nodes, count))
        needed = next(it for it in subsets if all(shard & {numbers[node] for node in it} for shard in shards))
        moment = time.time()
        eventually(lambda: time.time() > moment + 0.01, "the clock stands still")
        equal(node.call("FLUSHALL"), "OK")
        # The flush proves that a replica lacks no earlier write.
        cluster.wait_until_caught_up()
        for node in cluster.nodes:
            node.kill()
        keyrings = [word for node in needed for word in ("--encryption-keys", node.keyring)]
        directories = [node.data for node in needed]
        output = limited("restore", *directories, "--until", f"{moment:.3f}", "--data", earlier, *keys, *keyrings)
        contains(output, f"restored 16 shards: {len(KEYS) + 2} keys")
    with six_nodes(tmp_path, "new") as (cluster, _):
        node = cluster.nodes[1]
        equal(node.call("SET", "other", 1), "OK")
        contains(tool("restore", backup, "--into", node.address, *keys, code=1), "has keys: --force")
        output = limited("restore", backup, "--into", node.address, "--force", *keys)
        # The function library counts too.
        contains(output, f"restored: {len(KEYS) + 3}, expired: 0, existing: 0, failed: 0")
        check_all(node)
        equal(node.call("DEL", *KEYS[:20]), 20)
        contains(limited("import", "--no-overwrite", node.address, earlier, *keys), "imported: 20,")
        check_all(node)


@scenario(only_marline=True, counts_writes=True, loopback="a standalone node without TLS")
def a_restore_into_a_node_or_cluster_keeps_the_spread_of_a_backup_from_a_move(tmp_path):
    backup = tmp_path / "backup"
    with Cluster() as cluster:
        moves.fill(cluster.nodes[0])
        moves.hold(cluster.nodes[0])
        tool("backup", cluster.nodes[0].address, backup)
    with Cluster(shards=4) as cluster, Server() as alone:
        node = cluster.nodes[0]
        for target in (node, alone):
            tool("restore", backup, "--into", target.address)
            moves.check_keys(target)
        ranges = {it["prefix"]: it["placement"] for it in moves.report(node, "RANGES")}
        equal((ranges, len(moves.keys_by_shard(cluster))), ({"": "main", "cache:": "spread"}, 16))
        equal(node.call("ACL", "SETUSER", "loader", "on", ">secret", "~*", "+@all", "-cluster|spread"), "OK")
        (tmp_path / "password").write_text("secret")
        login = "--user", "loader", "--password-file", tmp_path / "password"
        contains(tool("restore", backup, "--into", node.address, "--force", *login, code=1), "nothing was changed")
        moves.check_keys(node)
        for arguments, text in (
            (("--into", node.address, "--data", tmp_path / "data"), "--data cannot be combined"),
            (("--data", tmp_path / "data", "--tls"), "--tls requires --into"),
            (("--into", "nowhere"), "is not HOST:PORT"),
        ):
            contains(tool("restore", backup, *arguments, code=2), text)


@scenario(only_marline=True, counts_writes=True, seconds=240)
def a_recovery_in_place_names_what_is_lost_and_saves_the_keys_of_a_move(tmp_path):
    """Each shard has one replica. The node with `main` is behind a move, and another node is lost."""
    with Cluster(["--replicas", 1]) as cluster:
        main = cluster.leader_of("0")
        other, lost = (node for node in cluster.nodes if node is not main)
        moves.fill(main)
        main.kill()
        before = shutil.copytree(main.data, tmp_path / "before")
        main.start()
        cluster.wait_until_ready()
        moves.move(main, "SPREAD", moves.PREFIX, "FORCE")
        tool("cli", "-h", main.address, "--cluster", "--wait", 50)
        main.kill()
        other.kill()
        shutil.rmtree(main.data)
        shutil.copytree(before, main.data)
        reports = tmp_path / "reports"
        for node in (main, other):
            report(node, reports)
        equal(subprocess.run(main.command(), capture_output=True, check=False).returncode, 74, "a reported node")
        contains(tool("recover", "--plan", reports, "--incomplete", code=1), "is running, but has no report")
        lost.kill()
        contains(tool("recover", "--apply", main.data, reports, code=1), "--incomplete continues without their keys")
        contains(tool("recover", "--cancel", main.data), "cancelled")
        plan = tool("recover", "--plan", reports, "--incomplete")
        for text in ("has no report, and is removed", "has no replica left", "an earlier step of a move"):
            contains(plan, text)
        for contents in (b"", b"text\n", reports.read_bytes()[:-1], (main.data / "map").read_bytes()):
            (tmp_path / "wrong").write_bytes(contents)
            contains(tool("recover", "--apply", main.data, tmp_path / "wrong", code=1), "wrong")
        for arguments in (["--incomplete"], ["--apply"], ["--report", "--cancel"], ["--cancel", "--force"]):
            tool("recover", main.data, *arguments, code=2)
        outputs = [tool("recover", "--apply", node.data, reports, "--incomplete") for node in (main, other, main)]
        equal(outputs[0], outputs[2], "the output of a repetition")
        for node in (main, other):
            node.launch()
        eventually(main.is_ready, "the recovered node is not ready", 30)
        check(0 < main.call("DBSIZE") < len(moves.KEYS), "no key or every key is in its shard")
        tool(*re.search(r"marline (import .*)", outputs[0])[1].split())
        moves.check_keys(main)


def recover_in_place(kept, reports, *options):
    """Recovers and starts stopped nodes, and runs the printed imports. Returns the plan."""
    for node in kept:
        report(node, reports)
    plan = tool("recover", "--plan", reports, *options)
    output = "".join(tool("recover", "--apply", node.data, reports, *options) for node in kept)
    for node in kept:
        node.launch()
    eventually(lambda: all(it.is_ready() for it in kept), "the recovered nodes are not ready", 60)
    for command in re.findall(r"marline (import .*)", output):
        tool(*command.split())
    return plan


def spread_over(cluster):
    """Spreads the prefix of `moves`. Returns the nodes of each shard."""
    first = cluster.nodes[0]
    moves.move(first, "SPREAD", moves.PREFIX, "FORCE")
    return nodes_of_shards(cluster)


def nodes_of_shards(cluster):
    wait_for_replicas(cluster.nodes[0])
    numbered = {number_of(node): node for node in cluster.nodes}
    return [{numbered[number] for number in it} for it in placements(cluster.nodes[0])]


@scenario(only_marline=True, counts_writes=True, seconds=240)
def a_list_stays_whole_if_its_only_remaining_replica_has_failed_during_the_copy(tmp_path):
    elements = [b"%d" % number + bytes(300) for number in range(12_000)]
    with containers(5, LIMIT_MEBIBYTES) as places, Cluster((), places) as cluster:
        shards, first = spread_over(cluster), cluster.nodes[0]
        keys = (f"list:{number}" for number in range(1000))
        # The 15 added shards divide the slots.
        targets = ((key, shards[1 + first.call("CLUSTER", "KEYSLOT", key) * 15 // 16384]) for key in keys)
        key, target = next(it for it in targets if 0 < len(it[1] & shards[0]) < 3)
        failed, other = min(target & shards[0], key=number_of), min(shards[0] - target, key=number_of)
        equal(other.call("RPUSH", key, *elements), len(elements))
        moves.set_rate(other, 200_000)
        before = int(re.search(rb"used_memory_dataset:(\d+)", failed.call("INFO", "memory"))[1])
        moves.request(other, "SPREAD", "list:", "FORCE")

        def has_a_part():
            return int(re.search(rb"used_memory_dataset:(\d+)", failed.call("INFO", "memory"))[1]) > before + MEBIBYTE

        eventually(has_a_part, "the list is not copied", 60)
        failed.kill()
        moves.finish(other)
        for node in cluster.running():
            node.kill()
        recover_in_place([it for it in cluster.nodes if it is failed or it not in target], tmp_path / "reports")
        equal(other.call("LLEN", key), len(elements))
        check(other.call("LRANGE", key, 0, -1) == elements, "the list has other elements")


@scenario(only_marline=True, counts_writes=True, seconds=240)
def indexes_users_and_functions_outlast_all_replicas_of_main(tmp_path):
    with containers(5, LIMIT_MEBIBYTES) as places, Cluster((), places) as cluster:
        lost = spread_over(cluster)[0]
        kept = [it for it in cluster.nodes if it not in lost]
        with kept[0].connect() as client:
            equal(client.call("FUNCTION", "LOAD", LIBRARY.format(1, 7)), b"lib1")
            equal(client.call("ACL", "SETUSER", "app", "on", ">secret", "~*", "+get"), "OK")
            for words in ("SELECT 3", "FT.CREATE docs SCHEMA n TAG", "FT.ALIASADD alias docs"):
                equal(client.call(*words.split()), "OK")
            equal(set(client.pipeline([("HSET", key, "n", 1) for key in moves.KEYS])), {1})
        for node in cluster.nodes:
            node.kill()
        plan = recover_in_place(kept, tmp_path / "reports", "--incomplete")
        with kept[0].connect() as client:
            equal(client.call("FCALL", "f1", 0), 7)
            contains(client.call("ACL", "USERS"), b"app")
            equal(client.call("SELECT", 3), "OK")
            check(client.call("DBSIZE") > 0, "no key remains")
            equal(client.call("FT.SEARCH", "alias", "@n:{1}", "LIMIT", 0, 0), [client.call("DBSIZE")])
        contains(plan, 'shard 0 gets these indexes and aliases from other shards: "alias", "docs"')


@scenario(only_marline=True, counts_writes=True, seconds=240)
def lost_keys_come_from_the_later_of_a_backup_and_a_replica_and_deleted_ones_stay_deleted(tmp_path):
    """A node with `main` fails before a move. A shard without a replica on that node is lost."""
    reports, keys = tmp_path / "reports", [b"late:%d" % number for number in range(500)]
    with containers(6, LIMIT_MEBIBYTES) as places, Cluster((), places) as cluster:
        shards = spread_over(cluster)
        lost = next(it for it in shards if len(shards[0] - it) > 1)
        failed, other, *_ = sorted(shards[0] - lost, key=number_of)

        def write(value):
            equal(other.call("MSET", "job", 1, *itertools.chain(*((key, value) for key in keys))), "OK")
            tool("backup", other.address, tmp_path / value)

        equal(other.call("FUNCTION", "LOAD", LIBRARY.format(1, 7)), b"lib1")
        write("first")
        equal(other.call("FUNCTION", "LOAD", "REPLACE", LIBRARY.format(1, 8)), b"lib1")
        write("second")
        wait_for_replicas(other)
        failed.kill()
        moves.move(other, "SPREAD", "late:", "FORCE")
        write("third")
        equal(other.call("DEL", "job"), 1)
        local_read = [("READONLY",), ("GET", "job")]
        with other.connect() as client:
            eventually(lambda: list(client.pipeline(local_read))[1] is None, "the replica lacks the deletion")
        for node in cluster.running():
            node.kill()
        kept = [it for it in cluster.nodes if it not in lost]
        report(failed, tmp_path / "one")
        contains(recover_in_place(kept, reports, "--incomplete"), "are taken from earlier logs")
        refusal = tool("import", "--lost-keys", tmp_path / "one", other.address, tmp_path / "first", code=1)
        contains(refusal, "was not recovered with these reports")
        for node in kept:
            contains(node.call("CLUSTER", "ID", "DETAILS"), b"replaces")
        for backup, values in (("first", {b"second", b"third"}), ("third", {b"third"})):
            tool("import", "--lost-keys", reports, other.address, tmp_path / backup)
            equal(set(other.call("MGET", *keys)), values, f"values after the {backup} backup")
            tool("export", tmp_path / backup, tmp_path / f"{backup}.rdb")
            tool("import", "--lost-keys", reports, other.address, tmp_path / f"{backup}.rdb")
            equal(other.call("FCALL", "f1", 0), 8)
        equal(other.call("EXISTS", "job"), 0)
        contains(tool("import", "--lost-keys", tmp_path / "first", other.address, reports, code=1), "is not the output")
        contains(tool("import", "--lost-keys", reports, "--replace", other.address, reports, code=2), "deletes all")
