"""What an operator does while the application runs, by the steps of the manual. Each function is a check."""

import secrets
import time

from endurance.client import expect
from endurance.loads import transfers
from support.harness import check, run
from support.server import Server, eventually, marline_binary

BULK_SHARE, BULK_VALUE_BYTES, BATCH = 0.15, 400, 500
# A rolling restart may delay a backup for so long.
BACKUP_DELAY_SECONDS = 60


def rolling_restart(site, plan, loads):
    for node in site.nodes:
        restart(site, node)


def restart(site, node):
    site.stop(node)
    site.launch(node)
    node.wait_until_ready()
    site.wait_until_settled()


def kill(site, plan, loads):
    node = plan.rng.choice(site.nodes)
    site.stop(node, is_graceful=False)
    # The balancer waits ten seconds for a node, and a single one needs that time to start.
    time.sleep(plan.rng.uniform(0, 5) if len(site.nodes) > 1 else 0)
    site.launch(node)
    node.wait_until_ready()
    site.wait_until_settled()


def join_and_leave(site, plan, loads):
    """A standalone node thereby becomes a cluster of one."""
    node = site.new_node()
    node.options += ["--join", site.nodes[0].address]
    site.launch(node)
    try:
        site.tool("cli", "-h", node.address, "--cluster", "--wait", 120)
        site.tool("leave", node.address)
    except BaseException:
        site.nodes.append(node)
        raise
    site.stop(node)
    site.remove(node)
    site.wait_until_settled()


def spread(site, plan, loads):
    for prefix in [transfers.PREFIX, *plan.spread]:
        site.spreading = prefix
        # All transfers cross shards, which the tool would advise against.
        site.tool("spread", *["--force"] * (prefix == transfers.PREFIX), site.nodes[0].address, prefix)
    site.spreading = None
    site.wait_until_settled()


def mass_deletion(site, plan, loads):
    """Imports many keys that cannot be evicted. One pipeline then lists them for the record, and deletes them."""
    keys = [b"bulk:%d" % number for number in range(site.sizes.share(BULK_SHARE) // BULK_VALUE_BYTES)]
    batches = [keys[first : first + BATCH] for first in range(0, len(keys), BATCH)]
    deletions = [("UNLINK", *batch) for batch in batches]
    with site.client("admin", stall_seconds=60) as client:
        try:
            for batch in batches:
                site.insist(client, [("SET", key, plan.rng.randbytes(BULK_VALUE_BYTES)) for key in batch])
            listed, *counts = client.pipeline([("KEYS", "bulk:*"), *deletions])
        except Exception:
            client.pipeline(deletions)
            raise
        expect(sum(counts), len(keys), "deleted keys")
        expect(client.call("KEYS", "bulk:*"), [], "keys after their deletion")
        expect(len(set(listed)), len(keys), "keys that KEYS has listed before their deletion")


def new_password(site, plan, loads):
    (user, old), new = site.logins["app"], secrets.token_hex(16)
    with site.admin() as admin:
        admin.call("ACL", "SETUSER", user, f">{new}")
        site.logins["app"] = login = user, new
        eventually(lambda: all(load.login == login for load in loads), "a client has not logged in again", 30)
        admin.call("ACL", "SETUSER", user, f"<{old}")


def restore_drill(site, plan, loads):
    """Adds a last backup to the scheduled ones when the loads have stopped. A new node must have all their data."""
    site.backup_service.kill()
    # The service tries again after a failure, so only the age of its last backup shows that.
    age = time.time() - max((it.stat().st_mtime for it in site.backups.glob("*.backup")), default=0)
    check(age < 2 * site.backup_seconds + BACKUP_DELAY_SECONDS, f"the last scheduled backup is {age:.0f} s old")
    keys = ["--encryption-keys", site.backup_keys]
    run(*site.limited(marline_binary()), "backup", "--verify", max(site.backups.glob("*.backup")), *keys)
    run(*site.limited(marline_binary()), *site.backup_arguments())
    node = Server(options=["--users", site.home / "users", *keys], data="data")
    try:
        run(*site.limited(marline_binary()), "restore", max(site.backups.glob("*.backup")), "--data", node.data, *keys)
        node.launch()
        run(*site.limited(marline_binary()), "cli", "-p", node.port, *site.access("admin")[2:], "--wait", 120, "PING")
        with site.client("app", stall_seconds=60) as client:
            client.port = node.port
            for load in loads:
                with site.journal.checking(f"restored {load.name}"):
                    load.verify(client)
    finally:
        node.kill()
        node.close()
