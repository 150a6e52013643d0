"""Backups are piped through rclone to an S3 server and back."""

import contextlib
import json
import random

from support.cluster import Cluster
from support.harness import Skip, check, contains, equal, run, scenario
from support.hosts import Network, private_namespaces
from support.programs import succeeds, worker
from support.server import PEERS, Server, eventually, marline_binary

RCLONE, WEED = PEERS / "rclone-1.73/bin/rclone", PEERS / "seaweedfs-4.18/bin/weed"
REMOTE = """
[store]
type = s3
provider = SeaweedFS
endpoint = http://127.0.0.1:8333
env_auth = false
access_key_id = test
secret_access_key = a-secret-for-this-test
"""
IDENTITY = {
    "name": "test",
    "credentials": [{"accessKey": "test", "secretKey": "a-secret-for-this-test"}],
    "actions": ["Admin", "Read", "List", "Write"],
}
OBJECT = "store:backups/monday.backup"


@contextlib.contextmanager
def object_store(home):
    """Runs SeaweedFS with the bucket `store:backups`, in a network that has only loopback and so all ports free.
    Yields a function that runs a line of Bash."""
    if not RCLONE.exists() or not WEED.exists():
        raise Skip("scripts/install s3 installs rclone and SeaweedFS")
    (home / "rclone.conf").write_text(REMOTE)
    (home / "s3.json").write_text(json.dumps({"identities": [IDENTITY]}))
    (home / "marline").symlink_to(marline_binary())
    (home / "store").mkdir()
    variables = [f"HOME={home}", f"PATH={home}:{RCLONE.parent}:/usr/bin", f"RCLONE_CONFIG={home}/rclone.conf"]
    clean = ["env", "-i", f"--chdir={home}", *variables]
    options = "-dir=store -ip=127.0.0.1 -master.telemetry=false -master.volumeSizeLimitMB=64 -volume.max=32"
    options += " -volume.minFreeSpace=0 -s3 -s3.config=s3.json"
    # SeaweedFS leaves sockets with fixed names in /tmp.
    server = f"mount --bind {home} /tmp && cd /tmp && exec {WEED} server {options}"

    def shell(line, fails=False):
        return run(*clean, "bash", "-o", "pipefail", "-c", line, fails=fails)

    with private_namespaces(), Network(0), worker(*clean, "unshare", "--mount", "sh", "-c", server):
        create = "rclone mkdir --retries 1 --low-level-retries 1 store:backups"
        eventually(lambda: succeeds(lambda: shell(create), AssertionError), "SeaweedFS does not start", 40, interval=1)
        yield shell


def check_keys(node, keys):
    equal(node.call("DBSIZE"), len(keys))
    check(node.call("MGET", *keys) == list(keys.values()), "the values differ")


def back_up_and_restore(shell, home, keyring=None):
    # Enough for an upload in three parts.
    keys = {f"key:{number}": random.randbytes(12_000) for number in range(1000)}
    with Cluster(["--backup-keys", keyring] if keyring else [], shards=3) as cluster:
        with cluster.nodes[0].connect() as client:
            equal(set(client.pipeline([("SET", *pair) for pair in keys.items()])), {"OK"})
        shell(f"marline backup {cluster.nodes[1].address} - | rclone rcat {OBJECT}")
    shell(f"rclone cat {OBJECT} > copy")
    equal(keys["key:0"][:32] in (home / "copy").read_bytes(), not keyring, "whether the object contains a value")

    options = ["--encryption-keys", str(keyring)] if keyring else []
    restored = home / ("encrypted" if keyring else "plain")
    with Server() as target:
        tools = ("backup --verify -", f"import {target.address} -", f"restore - --data {restored}")
        commands = [" ".join(["marline", tool, *options]) for tool in tools]
        for command in commands:
            shell(f"rclone cat --count 9000000 {OBJECT} | {command}", fails=True)
        equal(target.call("DBSIZE"), 0, "keys after the import of a truncated download")
        verified, *_ = [shell(f"rclone cat {OBJECT} | {command}") for command in commands]
        contains(verified, "\nok\n")
        check_keys(target, keys)
    with Server(options=["--shards", 3, *options], data=restored) as node:
        check_keys(node, keys)


@scenario(only_marline=True, seconds=200)
def a_backup_returns_from_an_object_store_and_a_truncated_one_is_rejected(tmp_path):
    with object_store(tmp_path) as shell:
        back_up_and_restore(shell, tmp_path)
        shell("marline keys add backup.keys")
        back_up_and_restore(shell, tmp_path, tmp_path / "backup.keys")
