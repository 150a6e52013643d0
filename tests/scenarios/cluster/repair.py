"""A member with damaged files, and a cluster that has lost its majority, as an operator meets them."""

import contextlib
import re
import shutil

from support.cluster import Cluster
from support.copying import tool
from support.deployment import expect
from support.harness import contains, equal, run, scenario
from support.resp import ErrorReply
from support.server import eventually


@scenario(only_marline=True)
def member_with_a_damaged_log_is_repaired_without_an_operator(_server):
    with Cluster() as cluster:
        damaged = cluster.busiest_leader()
        with damaged.connect() as client:
            expect(client, *((f"SET key:{number} value-{number}", "OK") for number in range(20)))
        damaged.kill()
        (segment,) = (path for path in damaged.data.glob("wal-*") if b"value-3" in path.read_bytes())
        contents = segment.read_bytes().replace(b"value-3", b"value-2")
        segment.write_bytes(contents)
        damaged.start()
        cluster.wait_until_fully_replicated()
        cluster.wait_until_equal()
        equal(damaged.call("GET", "key:3"), b"value-3")
        equal((damaged.data / f"damaged.{segment.name}").read_bytes() == contents, True, "whether the file was kept")
        equal(damaged.terminate(), 0, "exit code")
        run(damaged.binary, "check", damaged.data)


@scenario(only_marline=True)
def doctor_and_log_name_the_command_that_recovers_from_a_lost_majority(_server):
    with Cluster() as cluster:
        survivor, *lost = cluster.nodes
        equal(survivor.call("SET", "k", "v"), "OK")
        cluster.wait_until_equal()
        for node in lost:
            node.kill()
            shutil.rmtree(node.data)
        eventually(lambda: "marline recover" in survivor.log_text(), "the log names no command")
        report = run(survivor.binary, "doctor", survivor.address, fails=True)
        command = re.search(r"run: marline (recover .*)", report)[1]
        contains(survivor.log_text(), command)
        run(survivor.binary, *command.split(), fails=True)
        equal(survivor.terminate(), 0, "exit code")
        contains(run(survivor.binary, *command.split()), "recovered 1 keys")
        survivor.start()
        equal(survivor.call("APPEND", "k", "w"), 2)
        for node in lost:
            node.start()
        cluster.wait_until_fully_replicated()
        eventually(lambda: b" > " not in survivor.call("CLUSTER", "MAP"), "the members are still changing")
        cluster.wait_until_equal()
        survivor.kill()
        equal(lost[0].call("GET", "k"), b"vw")


@scenario(only_marline=True)
def log_advises_no_command_while_a_member_is_replaced_automatically(_server):
    with Cluster() as cluster:
        observer, absent, wiped = cluster.nodes
        # Without a majority, the replacement stays pending.
        for node in (observer, absent, wiped):
            node.kill()
        shutil.rmtree(wiped.data)
        wiped.start()
        observer.start()
        line = f"at {wiped.address} cannot be reached: a new node answers there, which replaces the member"
        eventually(lambda: f"at {wiped.address} cannot be reached" in observer.log_text(), "no line in the log")
        contains(observer.log_text(), line)
        absent.start()
        cluster.wait_until_fully_replicated()
        for node in cluster.nodes:
            equal("CLUSTER FORGET" in node.log_text(), False, f"whether {node} advises CLUSTER FORGET")


@scenario(only_marline=True, seconds=120)
def recover_changes_nothing_beside_a_running_member_that_it_cannot_compare(_server):
    with Cluster() as cluster:
        survivor, running, lost = cluster.nodes
        equal(survivor.call("SET", "k", "v"), "OK")
        cluster.wait_until_equal()
        equal(survivor.terminate(), 0, "exit code")
        eventually(lambda: running.call("SET", "later", "v") == "OK", "the other members accept no write", 30)
        equal(running.call("ACL", "SETUSER", "default", "-cluster|map"), "OK")
        lost.kill()
        refused = tool("recover", survivor.data, code=1)
        contains(refused, f"at {running.address} is running and may have later entries, but cannot be compared")
        contains(refused, "nothing was changed")
        contains(run(survivor.binary, "recover", survivor.data, "--force"), "recovered 1 keys")


@scenario(only_marline=True, seconds=120)
def recover_succeeds_beside_empty_nodes_at_the_addresses_of_lost_members(_server):
    with Cluster() as cluster:
        survivor, *lost = cluster.nodes
        equal(survivor.call("SET", "k", "v"), "OK")
        cluster.wait_until_equal()
        for node in lost:
            node.kill()
            shutil.rmtree(node.data)
        # One waits for its cluster, as a pod of the chart does. The other has been started without options.
        lost[1].options = []
        for node in lost:
            node.launch()
        for node in lost:

            def refuses_commands(node=node):
                with contextlib.suppress(OSError):
                    return isinstance(node.call("GET", "k"), ErrorReply)

            eventually(refuses_commands, "an empty node accepts commands", 30)
        equal(survivor.terminate(), 0, "exit code")
        contains(tool("recover", survivor.data), "recovered 1 keys")
