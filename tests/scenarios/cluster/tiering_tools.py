"""The tools on a data directory with tiering, in less memory than the values in its log."""

import random
import re
import shutil

from support.caps import ulimit
from support.cluster import Cluster
from support.copying import Tool, tool
from support.deployment import pipeline, transaction
from support.harness import check, contains, equal, scenario
from support.server import Server, eventually

OPTIONS = ["--maxmemory", "16mb", "--tiering-size", "1gb", "--sync", "never"]
TOOL_MIB = 120
KEYS, VALUE_BYTES = 400, 400_000


def value(number):
    return random.Random(number).randbytes(VALUE_BYTES)


def fill(node):
    """The last entry of the log is short, and changes each value."""
    with node.connect(timeout=120) as client:
        for number in range(KEYS):
            equal(client.call("SET", number, value(number)), "OK")
        equal(client.call("SAVE"), "OK")
        transaction(client, *(("APPEND", number, "!") for number in range(KEYS)))


def check_values(node, numbers):
    with node.connect(timeout=120) as client:
        equal(client.call("DBSIZE"), len(numbers))
        for number in numbers:
            check(pipeline(client, ("GET", number)) == [value(number) + b"!"], f"the value {number} differs")


def limited_tool(*arguments):
    with Tool(*arguments, prefix=ulimit("data", TOOL_MIB)) as running:
        return running.finish()


def names(directory):
    return sorted(it.name for it in directory.iterdir())


@scenario(only_marline=True, seconds=300)
def check_export_and_import_read_the_same_keys_in_little_memory_and_leave_no_file(tmp_path):
    with Server(data="data", options=OPTIONS) as node:
        fill(node)
        node.kill()
        before = names(node.data)
        digests = [re.findall(r"\d+ keys, digest \w+", run("check", node.data)) for run in (tool, limited_tool)]
        check(digests[0], "check prints no digest")
        equal(digests[1], digests[0])
        limited_tool("export", node.data, tmp_path / "dump.rdb")
        for source in (node.data, tmp_path / "dump.rdb"):
            with Server() as target:
                limited_tool("import", target.address, source)
                check_values(target, range(KEYS))
        equal(names(node.data), before)


@scenario(only_marline=True, seconds=300)
def drop_damaged_keeps_the_values_that_it_has_spilled():
    with Server(data="data", options=OPTIONS) as node:
        fill(node)
        node.kill()
        # The first file has values of the snapshot.
        first = min(node.data.glob("values-*"))
        content = bytearray(first.read_bytes())
        content[VALUE_BYTES // 2] ^= 1
        first.write_bytes(content)
        [lost] = re.findall(r"dropping key (\d+) ", limited_tool("recover", "--drop-damaged", node.data))
        node.start()
        check_values(node, [it for it in range(KEYS) if it != int(lost)])


@scenario(only_marline=True, seconds=300)
def a_recovery_takes_the_spilled_values_of_a_later_member(tmp_path):
    with Cluster(OPTIONS) as cluster:
        leader = cluster.leader_of("0")
        behind, other = (it for it in cluster.nodes if it is not leader)
        behind.kill()
        fill(leader)
        leader.kill()
        other.kill()
        later = shutil.copytree(leader.data, tmp_path / "later")
        contains(limited_tool("recover", behind.data, later), f"{KEYS} keys")
        shutil.rmtree(later)
        behind.start()
        eventually(lambda: behind.call("DBSIZE") == KEYS, "the recovered node has no leader")
        check_values(behind, range(KEYS))
