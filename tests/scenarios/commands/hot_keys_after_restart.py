"""The file `usage`: a node knows after a restart which keys are hot."""

import time

from support.deployment import pipeline
from support.harness import check, contains, equal, run, scenario
from support.server import Server, eventually

KEYS = 200


def usages(node, field, name):
    with node.connect() as client:
        return sorted(pipeline(client, *(("OBJECT", field, f"{name}{it}") for it in range(KEYS))))


def use(node, pause):
    """Writes hot and cold keys, of which a snapshot has half, and reads the hot ones after `pause` seconds."""
    with node.connect() as client:
        for half in (0, 1):
            sets = [("SET", f"{name}{it}", 1) for name in ("hot", "cold") for it in range(half, KEYS, 2)]
            equal(set(pipeline(client, *sets)), {"OK"})
            if half == 0:
                equal(client.call("SAVE"), "OK")
        time.sleep(pause)
        pipeline(client, *(("GET", f"hot{it}") for it in range(KEYS) for _ in range(20)))


def restart(node):
    equal(node.terminate(), 0, "exit code")
    node.start()


@scenario(only_marline=True)
def idle_times_outlast_a_restart_with_encryption():
    with Server(data="data", options=["--maxmemory-policy", "allkeys-lru", "--encryption-keys", "keys"]) as node:
        use(node, 3.1)
        equal(node.call("SAVE"), "OK")
        restart(node)
        hot, cold = usages(node, "IDLETIME", "hot"), usages(node, "IDLETIME", "cold")
        check(hot[-1] + 2 <= cold[KEYS // 2], f"idle times of hot keys: {hot}, of cold ones: {cold}")
        check(b"usage" not in (node.data / "usage").read_bytes(), "the file is not encrypted")


@scenario(only_marline=True)
def frequencies_outlast_a_restart_and_are_those_of_new_keys_without_the_file():
    options = ["--maxmemory-policy", "allkeys-lfu", "--lfu-log-factor", 0, "--lfu-decay-time", 0]
    with Server(data="data", options=options) as node:
        use(node, 0)
        restart(node)
        equal(usages(node, "FREQ", "hot"), [25] * KEYS)
        equal(usages(node, "FREQ", "cold")[KEYS // 2], 5)
        node.kill()
        (node.data / "usage").unlink()
        node.start()
        equal(usages(node, "FREQ", "hot") + usages(node, "FREQ", "cold"), [5] * 2 * KEYS)


@scenario(only_marline=True)
def a_file_that_is_damaged_or_for_another_policy_is_removed():
    with Server(data="data", options=["--maxmemory-policy", "allkeys-lru"]) as node:
        use(node, 0)
        equal(node.terminate(), 0, "exit code")
        file = node.data / "usage"
        saved = file.read_bytes()
        file.write_bytes(saved[:-200])
        contains(run(node.binary, "check", node.data), "which keys are hot")
        node.start()
        contains(node.process_log(), "cannot use the cache usage")
        equal([node.call("DBSIZE"), file.exists()], [2 * KEYS, False])
        for policy in ("allkeys-lfu", "noeviction"):
            node.kill()
            file.write_bytes(saved)
            node.options = ["--maxmemory-policy", policy]
            node.start()
            equal([node.call("DBSIZE"), file.exists()], [2 * KEYS, False], policy)


@scenario(only_marline=True)
def the_file_follows_a_new_encryption_key_and_ends_with_its_policy():
    with Server(data="data", options=["--maxmemory-policy", "allkeys-lru", "--encryption-keys", "keys"]) as node:
        use(node, 0)
        restart(node)
        file = node.data / "usage"
        saved = file.read_bytes()
        node.call("KEY", "ROTATE")
        eventually(lambda: file.read_bytes() != saved, "the file keeps the old key")
        equal(node.call("CONFIG", "SET", "maxmemory-policy", "noeviction"), "OK")
        eventually(lambda: not file.exists(), "the file stays")


@scenario(only_marline=True)
def keys_that_were_written_just_before_a_snapshot_stay_hot_after_a_crash():
    with Server(data="data", options=["--maxmemory-policy", "allkeys-lru"]) as node:
        use(node, 0)
        time.sleep(4.1)
        restart(node)
        saved = (node.data / "usage").read_bytes()
        with node.connect() as client:
            pipeline(client, *(("SET", f"hot{it}", 2) for it in range(KEYS)), "SAVE")
        eventually(lambda: (node.data / "usage").read_bytes() != saved, "the snapshot has no summary", 10)
        node.kill()
        node.start()
        hot, cold = usages(node, "IDLETIME", "hot"), usages(node, "IDLETIME", "cold")
        check(hot[-1] + 2 <= cold[KEYS // 2], f"idle times of hot keys: {hot}, of cold ones: {cold}")
