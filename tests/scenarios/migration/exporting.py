"""`marline export` and `redis-cli --rdb`: RDB files that the peers load, and servers that are kept up to date."""

import contextlib
import os
import pty
import random
import shutil
import signal
import subprocess
import termios

from support.balancer import Balancer
from support.cluster import Cluster
from support.copying import (
    CAUGHT_UP,
    HOUR_MS,
    LIBRARY,
    Tool,
    Tunnel,
    Writer,
    compare,
    content,
    pairs,
    peer,
    tool,
    url,
    wait_for_short_expiries,
    write,
)
from support.deployment import Error, expect, pipeline
from support.harness import check, contains, equal, run, scenario
from support.server import PEERS, REDIS_8, VALKEY, Server, patience

# scripts/soak copy raises it.
FAULTS = int(os.environ.get("MARLINE_COPY_FAULTS", "4"))
DEBIAN = {}


def fill(node, has_new_formats):
    with node.connect() as connection:
        write(connection, random, 600, has_new_formats)
        pipeline(connection, ("RPUSH", "long", *range(20_000)), ("SET", b"\xff \r\n", b"\0"), ("SET", "", ""))
        if has_new_formats:
            pipeline(connection, "HSET fields a 1 b 2", f"HPEXPIRE fields {HOUR_MS} FIELDS 1 a")
    wait_for_short_expiries()


def load(path, source, *environments):
    """Starts each peer from the file, and compares it with the source."""
    for environment in environments:
        server = peer(environment)
        shutil.copy(path, server.home / "dump.rdb")
        with server:
            compare(server, source)


@scenario(only_marline=True, seconds=240)
def peers_load_the_export_of_a_cluster_and_of_a_backup():
    with Cluster(shards=3) as cluster:
        node = cluster.nodes[0]
        fill(node, has_new_formats=False)
        contains(tool("export", node.address, node.home / "all.rdb"), "failed: 0, skipped: 0")
        load(node.home / "all.rdb", node, DEBIAN, REDIS_8, VALKEY)
        equal([path.name for path in node.home.glob("all.*")], ["all.rdb"], "files")
        equal((node.home / "all.rdb").stat().st_mode & 0o777, 0o600, "mode")
        contains(tool("export", node.address, node.home / "all.rdb", code=1), "already exists")
        fill(node, has_new_formats=True)
        backup = node.home / "backup"
        tool("backup", node.address, backup)
        contains(tool("export", backup, node.home / "redis.rdb"), "--format valkey")
        load(node.home / "redis.rdb", node, REDIS_8)
        tool("export", "--format", "valkey", "--allow-loss", backup, node.home / "valkey.rdb")
        load(node.home / "valkey.rdb", node, VALKEY)
        with peer(VALKEY) as target:
            contains(tool("export", "--verify", "--allow-loss", backup, url(target)), "different: 0")
            compare(target, node)
        backup.write_bytes(backup.read_bytes()[:-9])
        tool("export", backup, node.home / "damaged.rdb", code=1)
        equal(list(node.home.glob("damaged*")), [], "files")


@scenario(only_marline=True, seconds=240)
def redis_cli_saves_an_rdb_file(deployment):
    """Also through the balancer. Replicas are rejected, because no commands follow the file."""
    node = deployment.front
    fill(node, has_new_formats=False)
    if deployment.cluster:
        deployment.cluster.wait_until_equal()
    path = node.home / "cli.rdb"
    run("redis-cli", "-p", node.port, "--rdb", path)
    load(path, node, DEBIAN, VALKEY)
    with Balancer(deployment.nodes) as balancer:
        run(PEERS / "valkey-server-9.1/bin/valkey-cli", "-p", balancer.port, "--rdb", path)
    load(path, node, VALKEY)
    fill(node, has_new_formats=True)
    if deployment.cluster:
        deployment.cluster.wait_until_equal()
    run(PEERS / "redis-server-8.8/bin/redis-cli", "-p", node.port, "--rdb", path)
    load(path, node, REDIS_8)
    refused = Error("marline export --follow")
    expect(deployment.connect(), ("SYNC", refused), ("REPLCONF listening-port 1", refused))


@scenario(only_marline=True, quick=True)
def sync_is_a_snapshot_and_ends_with_its_client(server):
    """The client reads slowly while keys change. Another one that leaves early does not block the next one."""
    values = {f"key:{number}": random.randbytes(100_000) for number in range(200)}
    with server.connect() as marline, server.connect() as slow:
        for key, value in values.items():
            marline.call("SET", key, value)
        expected = content(server)
        with server.connect() as leaving:
            expect(leaving, ("REPLCONF rdb-only 1", "OK"))
            leaving.send(b"SYNC\r\n")
            contains(leaving.read_line(), "$EOF:")
        expect(slow, ("REPLCONF rdb-only 1", "OK"))
        slow.send(b"SYNC\r\n")
        mark = slow.read_line().strip().removeprefix("$EOF:").encode()
        expect(marline, (("DEL", *list(values)[:100]), 100), ("SET later 1", "OK"), ("FLUSHALL", "OK"))
        while not slow.buffer.endswith(mark):
            slow.receive()
        (server.home / "slow.rdb").write_bytes(slow.read_bytes(len(slow.buffer)))
        expect(slow, ("PING", "PONG"))
    tool("import", server.address, server.home / "slow.rdb")
    check(content(server) == expected, "the file is not the state at SYNC")


IDEMPOTENT = (
    *("XADD s 1 a 1", "XADD s 2 a 2", "XGROUP CREATE s g 0", "XREADGROUP GROUP g c STREAMS s >"),
    *("XNACK s g FAIL IDS 1 1-0", "XCFGSET s IDMP-DURATION 5000 IDMP-MAXSIZE 7", "XADD s IDMP p m * a 3"),
)


def check_idempotent(server):
    """Fails unless the server has the state that IDEMPOTENT has created."""
    with server.connect() as client:
        info = pairs(client.call("XINFO", "STREAM", "s"))
        equal([info[b"idmp-duration"], info[b"idmp-maxsize"], info[b"iids-tracked"]], [5000, 7, 1])
        expect(client, ("XADD s IDMP p m * a 3", info[b"last-generated-id"]), ("XLEN s", 3))
        equal([it[1:3] for it in client.call("XPENDING", "s", "g", "-", "+", 1)], [[b"", -1]], "released entry")
        equal(len(client.call("XINFO", "CONSUMERS", "s", "g")), 1, "consumers")


@scenario(only_marline=True, quick=True)
def idempotent_producers_and_released_entries_move_to_redis_and_back(tmp_path):
    with Server(data=tmp_path / "data") as server:
        move_idempotent(server)


def move_idempotent(server):
    with server.connect() as client:
        pipeline(client, *IDEMPOTENT)
    contains(tool("export", server.address, server.home / "dump.rdb"), "Redis 8.8 and later")
    loaded = peer(REDIS_8)
    shutil.copy(server.home / "dump.rdb", loaded.home)
    with loaded:
        check_idempotent(loaded)
    lost = "skipped 1: the idempotent producers"
    contains(tool("export", "--format", "redis7", server.address, server.home / "old.rdb", code=1), lost)
    load(server.home / "old.rdb", server, DEBIAN)
    with peer(DEBIAN) as old:
        contains(tool("export", server.address, url(old), code=1), lost)
        contains(tool("export", "--verify", "--replace", "--allow-loss", server.address, url(old)), "different: 0")
    with peer(REDIS_8) as redis, redis.connect() as source:
        tool("export", server.address, url(redis))
        check_idempotent(redis)
        with Tool("import", "--follow", "--replace", server.address, url(redis)) as running:
            running.wait_for()
            check_idempotent(server)
            # Redis sends repeated messages to its replicas too.
            pipeline(source, "DEL s", *IDEMPOTENT, IDEMPOTENT[-1], *["XADD t IDMPAUTO p * a 1 b 2"] * 2)
            running.interrupt()
        check_idempotent(server)
        equal(
            server.call("XADD", "t", "IDMPAUTO", "p", "*", "b", 2, "a", 1), source.call("XRANGE", "t", "-", "+")[0][0]
        )
        compare(server, redis)


def export_with_faults(targets, skipped=None):
    """Random writes, while the link breaks and the leader of the source or the export is killed."""
    with Cluster(shards=2) as cluster, Tunnel(targets[0]) as tunnel:
        hosts = ",".join(node.address for node in cluster.nodes)
        arguments = ("--follow", "--replace", "--verify", "-h", hosts, url(tunnel, *targets[1:]))
        with Tool("export", *arguments) as running:

            def kill_leader():
                leader = cluster.busiest_leader()
                leader.kill()
                writer.wait_for_writes(100)
                leader.start()

            def lose_reply():
                tunnel.lose_reply_to = b"RESTORE"

            faults = [running.restart, tunnel.restart, kill_leader, lose_reply]
            with Writer(cluster.nodes) as writer:
                for fault in (faults + random.choices(faults, k=FAULTS))[:FAULTS]:
                    running.wait_for()
                    writer.wait_for_writes(100)
                    fault()
                writer.wait_for_writes(100)
            running.wait_for()
            output = running.interrupt(code=1 if skipped else 0)
            contains(output, "different: 0")
            contains(output, skipped or "skipped: 0")
        cluster.wait_until_ready()
        compare(targets[0], cluster.nodes[0])


@scenario(only_marline=True, seconds=200 + 30 * FAULTS, counts_writes=True)
def random_writes_are_exported_to_redis_despite_faults():
    with peer(REDIS_8) as target:
        export_with_faults([target])


@scenario(only_marline=True, seconds=200 + 30 * FAULTS, counts_writes=True)
def random_writes_are_exported_to_valkey_despite_faults():
    with peer(VALKEY) as target:
        # Valkey lacks the idempotent producers of the random streams.
        export_with_faults([target], "skipped 1: the idempotent producers")


@scenario(only_marline=True, seconds=240, options=("--shards", 2))
def export_follows_into_a_cluster_with_other_shards(server):
    """Ctrl-C waits for the writes before it, also while the leader of the target is replaced."""
    with Cluster(shards=5) as cluster, Tool("export", "--follow", server.address, url(*cluster.nodes)) as running:
        with Writer([server]) as writer:
            running.wait_for()
            writer.wait_for_writes()
        running.process.send_signal(signal.SIGSTOP)
        cluster.nodes[0].kill()
        with server.connect() as connection:
            pipeline(connection, "SWAPDB 0 1", "RPUSH last 1")
        running.process.send_signal(signal.SIGCONT)
        running.interrupt()
        compare(cluster.nodes[1], server)


@scenario(only_marline=True)
def export_fills_a_target_again_that_restarts_without_data(server):
    with peer(REDIS_8) as target, server.connect() as marline:
        pipeline(marline, "SET before 1", ("FUNCTION", "LOAD", LIBRARY.format(1, 1)))
        with Tool("export", "--follow", server.address, url(target)) as running:
            running.wait_for()
            target.kill()
            target.start()
            running.interrupt()
        compare(target, server)


@scenario(only_marline=True, quick=True)
def export_changes_a_used_target_only_with_replace_and_fails_on_errors(server):
    with peer(DEBIAN) as target, target.connect() as redis, server.connect() as marline:
        pipeline(marline, "SET key new")
        pipeline(redis, "SET key old", "SELECT 4", "SET other 1")
        contains(tool("export", server.address, url(target), code=1), "--replace")
        equal(target.call("GET", "key"), b"old")
        contains(tool("export", "--replace", server.address, url(server), code=1), "the source itself")
        tool("export", "--replace", server.address, url(target))
        compare(target, server)
        # Redis 7.0 has no fields that expire.
        pipeline(marline, "HSET fields a 1", "HEXPIRE fields 1000 FIELDS 1 a")
        contains(tool("export", "--replace", server.address, url(target), code=1), '"fields": ERR')
        password = server.home / "password"
        password.write_text("secret\n")
        pipeline(marline, "DEL fields")
        expect(redis, ("ACL SETUSER copier on >secret ~* +@all", "OK"), ("ACL SETUSER default off", "OK"))
        contains(tool("export", "--replace", server.address, url(target), code=1), "NOAUTH")
        tool(
            "export",
            "--replace",
            "--target-password-file",
            password,
            server.address,
            f"redis://copier@{target.address}",
        )


@scenario(only_marline=True, seconds=400)
def collections_above_the_limit_of_a_request_are_copied_in_parts():
    """From a backup, also if a reply is lost; and between servers, where the largest ones are read in pages."""
    limit = ("--proto-max-bulk-len", "1mb")
    with Server(data="data") as source, source.connect() as marline, contextlib.ExitStack() as stack:
        for number in range(560):
            name, text = f"{number}", f"{number}".ljust(16_000, "x")
            commands = [("RPUSH", "list", text), ("SADD", "}{set", text), ("ZADD", "zset", number / 7, text)]
            pipeline(marline, *commands, ("HSET", "hash", name, text), ("XADD", "stream", f"{number + 1}-0", "f", text))
        expect(marline, ("ZADD zset -inf low", 1), ("EXPIRE list 9000", 1), ("HEXPIRE hash 9000 FIELDS 1 7", [1]))
        pipeline(marline, "XGROUP CREATE stream g 0", "XREADGROUP GROUP g c COUNT 3 STREAMS stream >")
        expect(marline, ("XDEL stream 2-0 560-0", 2))
        tool("backup", source.address, source.home / "backup")
        target = stack.enter_context(Server(options=(*limit, "--shards", 4)))
        tunnel = stack.enter_context(Tunnel(target))
        tunnel.lose_reply_to = b"RPUSH"
        contains(tool("import", tunnel.address, source.home / "backup"), "imported: 5, ")
        equal(tunnel.lose_reply_to, None)
        contains(tool("import", "--no-overwrite", target.address, source.home / "backup"), "existing: 5, ")
        expected = content(source)
        check(content(target) == expected, "the import differs")
        for environment in (REDIS_8, VALKEY):
            with peer(environment, *limit) as target:
                tool("export", source.address, url(target))
                check(content(target) == expected, "the export differs")


@scenario(only_marline=True, quick=True)
def cli_selects_a_database_and_lists_keys(server):
    """-n, -u and --scan, as redis-cli has them."""
    with server.connect() as marline:
        pipeline(marline, "SELECT 2", *(f"SET user:{number} 1" for number in range(50)), "SET other 2")
        expect(marline, ("ACL SETUSER app on >p@ss ~* +@all", "OK"))
    equal(tool("cli", "-p", server.port, "-n", 2, "get", "other"), "2")
    equal(tool("cli", "-u", f"{url(server)}/2", "dbsize"), "51\n")
    contains(tool("cli", "-u", f"redis://app:p%40ss@{server.address}", "acl", "whoami"), "\napp\n")
    listed = tool("cli", "-p", server.port, "-n", 2, "--scan", "--pattern", "user:*", "--count", 7)
    expected = run("redis-cli", "-p", server.port, "-n", 2, "--scan", "--pattern", "user:*")
    equal(sorted(listed.splitlines()), sorted(expected.splitlines()))
    equal(len(listed.splitlines()), 50)
    equal(tool("cli", "-p", server.port, "--scan"), "")


@scenario(only_marline=True)
def import_and_export_show_their_progress_on_a_terminal(server):
    with peer(REDIS_8) as redis:
        equal(redis.call("SET", "key", 1), "OK")
        for name, text in (("import", b"0 bytes behind"), ("export", b"1 key written")):
            ours, terminal = pty.openpty()
            termios.tcsetwinsize(terminal, (24, 200))
            command = [server.binary, name, "--follow", "--replace", server.address, url(redis)]
            environment, shown = {**os.environ, "TERM": "xterm"}, bytearray()
            with subprocess.Popen(command, stdout=terminal, stderr=terminal, env=environment) as running:
                os.close(terminal)
                try:
                    while text not in shown or CAUGHT_UP.encode() not in shown:
                        shown += os.read(ours, 4096)
                    running.send_signal(signal.SIGINT)
                    equal(running.wait(patience(30)), 0, "exit code")
                finally:
                    running.kill()
                    os.close(ours)
