"""The first node of a grown cluster returns without its data, and with the options of its first start."""

import contextlib
import shutil
import urllib.error
import urllib.request

from support.cluster import Node, write_secret
from support.copying import tool
from support.harness import contains, equal, scenario
from support.server import eventually
from support.tools import secret_file

PORTS = "a node changes its options"
NO_MEMBER = "CLUSTERDOWN this node is not the member"


def wait_for_members(node, count):
    def is_settled():
        lines = str(node.call("CLUSTER", "MAP")).split("\\n")
        return any(it.startswith("shard 0 ") and it.count(".") == count and ">" not in it for it in lines)

    eventually(is_settled, f"there are not {count} replicas", 60)
    tool("cli", "-h", node.address, "--cluster", "--wait", 60)


@contextlib.contextmanager
def grown(is_cluster=False, has_secret=False):
    """Three nodes with the key `a`. `is_cluster`: the first one has begun as a cluster of one."""
    nodes = first, *others = [Node(number, []) for number in (1, 2, 3)]
    if is_cluster:
        first.options += ["--cluster", first.address]
    for node in others:
        node.options += ["--join", first.address]
    with contextlib.ExitStack() as stack:
        for node in nodes:
            if has_secret:
                node.options += ["--cluster-secret-file", write_secret(node, "0a" * 32)]
            stack.enter_context(node)
        wait_for_members(first, 3)
        equal(first.call("SET", "a", 1), "OK")
        yield nodes


def lose_disk(node):
    node.kill()
    shutil.rmtree(node.data)
    node.start()


def put(node):
    request = urllib.request.Request(f"http://127.0.0.1:{node.port + 100}/v1/kv/a", b"2", method="PUT")
    try:
        with urllib.request.urlopen(request, timeout=60) as response:
            return response.status
    except urllib.error.HTTPError as error:
        return error.code


def wait_for_refusal(node):
    eventually(lambda: NO_MEMBER in str(node.call("GET", "a")), "the empty node serves reads", 30)


@scenario(only_marline=True, loopback=PORTS, counts_writes=True, seconds=180)
def the_first_node_refuses_commands_after_losing_its_disk_until_it_joins():
    for is_cluster, has_secret in ((False, False), (False, True), (True, True)):
        with grown(is_cluster, has_secret) as (first, second, _):
            lose_disk(first)
            wait_for_refusal(first)
            for command in (["SET", "a", 2], ["DEL", "a"], ["DBSIZE"], ["EVAL", "return 1", 0], ["SUBSCRIBE", "news"]):
                contains(str(first.call(*command)), NO_MEMBER)
            for command in (["BACKUP", "empty"], ["SYNC"], ["FUNCTION", "DUMP"], ["SQL", "SELECT 1"]):
                contains(str(first.call(*command)), NO_MEMBER)
            for name, file in (("backup", first.home / "empty.bak"), ("export", first.home / "empty.rdb")):
                contains(str(tool(name, first.address, file, code=1)), "this node is not the member")
                equal(file.exists(), False, f"{file} exists")
            contains(first.call("INFO").decode(), "marline_ready:0")
            contains(first.call("INFO", "NODES").decode(), "Failing: this node is not the member")
            equal(put(first), 503, "status of a write over HTTP")
            if is_cluster:
                # The script `recover` of the chart finds such a cluster with this command.
                tool("cli", "-h", first.address, "--cluster")
            contains(tool("doctor", "-h", first.address, code=2), "DANGER   this node is not the member")
            equal(second.call("INCR", "a"), 2)

            address = str(first.call("GET", "a")).rpartition("--join ")[2].rstrip("')")
            first.options = [*first.options[2 * is_cluster :], "--join", address]
            lose_disk(first)
            eventually(lambda: first.call("GET", "a") == b"2", "it does not join", 60)


@scenario(only_marline=True, loopback=PORTS)
def a_node_that_joins_the_empty_first_node_creates_no_second_cluster():
    with grown() as (first, _, _):
        lose_disk(first)
        wait_for_refusal(first)
        with Node(4, ["--join", first.address]) as new:
            eventually(lambda: "has lost the data of a member" in new.process_log(), "it is not refused", 30)
            contains(str(new.call("SET", "a", 2)), "CLUSTERDOWN this node is joining")


@scenario(only_marline=True, loopback=PORTS, counts_writes=True)
def keys_that_were_written_before_the_members_call_can_be_imported():
    with grown() as (first, second, third):
        second.kill()
        third.kill()
        lose_disk(first)
        equal(first.call("SET", "b", 1), "OK")
        second.start()
        third.start()
        eventually(lambda: b"marline_ready:0" in first.call("INFO"), "the members do not call", 30)
        contains(str(first.call("INCR", "b")), NO_MEMBER)
        equal(first.call("GET", "b"), b"1")
        first.terminate()
        tool("import", "--no-overwrite", second.address, first.data)
        equal(second.call("MGET", "a", "b"), [b"1", b"1"])


@scenario(only_marline=True, loopback=PORTS)
def an_address_of_join_that_no_member_has_is_free_for_another_server():
    with grown() as (first, second, third), Node(4, ["--join", first.address]) as fourth:
        eventually(lambda: fourth.call("GET", "a") == b"1", "the fourth node does not join", 60)
        tool("leave", first.address)
        lose_disk(first)
        # While a member is missing, the others look for it at the address of --join.
        third.kill()
        eventually(lambda: "belongs to no cluster" in first.process_log(), "no member calls", 30)
        equal([first.call("INCR", "a"), second.call("INCR", "a")], [1, 2])


@scenario(only_marline=True, loopback=PORTS)
def members_without_a_secret_do_not_stop_a_node_with_a_password():
    with grown() as (first, second, _):
        first.kill()
        shutil.rmtree(first.data)
        first.options = ["--password-file", secret_file(first, "password", "secret\n")]
        first.launch()
        eventually(lambda: "keys loaded" in first.process_log(), "it does not start", 30)
        with first.connect() as member:
            hello = ["REPL", "HELLO", 11, second.call("CLUSTER", "ID"), "a" * 40, "run/30", second.address]
            contains(str(member.call(*hello, first.address, 1)), "belongs to no cluster")
        with first.connect() as client:
            equal([client.call("AUTH", "secret"), client.call("INCR", "a")], ["OK", 1])
