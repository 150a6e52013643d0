"""Machines are added, replaced and removed, on hosts with names and with TLS, while a client counts."""

import concurrent.futures
import contextlib
import os
import re
import subprocess
import threading

from support.cluster import Cluster, Node, write_secret
from support.copying import tool
from support.deployment import info
from support.harness import check, contains, equal, run, scenario
from support.hosts import address
from support.named_hosts import site
from support.server import Connection, eventually, free_ports, marline_binary

LIST = ("--cluster", "node-1:8001,node-2:8001,node-3:8001")
JOIN = ("--join", "node-1:8001")


@contextlib.contextmanager
def counting(client):
    """Each reply must be the next number."""
    done = threading.Event()

    def count():
        number = 0
        while not done.wait(0.002):
            number += 1
            equal(client.call("INCR", "counter"), number)

    with client, concurrent.futures.ThreadPoolExecutor() as pool:
        result = pool.submit(count)
        try:
            yield
        finally:
            done.set()
        result.result()


def wait_for_members(it, *numbers):
    """Waits until these hosts are the members, and have their replicas."""
    expected = [f"node-{number}:8001" for number in numbers]

    def has_members():
        return sorted(re.findall(r"node \d+ \w{40} (\S+?:8001)", str(it.call(1, "CLUSTER", "MAP")))) == expected

    eventually(has_members, f"the members are not {expected}", 30, interval=0.2)
    it.tool("cli", "-h", "node-1:8001", "--cluster", "--wait", "60")


@scenario(only_marline=True, seconds=240, counts_writes=True)
def named_machines_are_replaced_added_and_removed():
    with site() as it:
        for number in (1, 2, 3):
            it.name(number, f"node-{number}")
            it.start(number, f"node-{number}", *LIST)
        wait_for_members(it, 1, 2, 3)
        with counting(it.connect(1)):
            for old, new, options in ((3, 4, LIST), (4, 5, JOIN)):
                it.kill(old)
                eventually(lambda: b"has been down" in it.call(1, "INFO", "NODES"), "the loss is not noticed")
                contains(it.tool("leave", "node-2:8001", fails=True), "is needed for a majority")
                it.name(new, "node-3")
                it.start(new, "node-3", *options)
                wait_for_members(it, 1, 2, 3)
            it.name(6, "node-4")
            it.start(6, "node-4", *JOIN)
            wait_for_members(it, 1, 2, 3, 4)
            it.tool("leave", "node-2:8001")
            wait_for_members(it, 1, 3, 4)
        count = it.call(1, "GET", "counter")
        it.kill(1)
        equal(it.call(6, "GET", "counter"), count)


@scenario(only_marline=True, seconds=240, counts_writes=True)
def a_named_node_grows_and_refuses_nodes_that_it_cannot_reach():
    with site() as it:
        it.name(1, "node-1")
        it.start(1, "node-1")
        eventually(lambda: it.call(1, "PING") == "PONG", "the node does not start")
        with counting(it.connect(1)):
            it.start(2, "node-2", *JOIN)
            it.start(3, "node-3", *JOIN, bind=address(3))
            eventually(lambda: "cannot reach this node: start it with --announce" in it.log(2), "no remedy", 30)
            eventually(lambda: "start it with --announce node-3:8001" in it.log(3), "no remedy")
            wait_for_members(it, 1)
            it.kill(3)
            for number in (2, 3):
                it.name(number, f"node-{number}")
            it.start(3, "node-3", *JOIN, "--announce", "node-3:8001", bind=address(3))
            wait_for_members(it, 1, 2, 3)
        count = it.call(1, "GET", "counter")
        it.kill(1)
        equal(it.call(2, "GET", "counter"), count)
        it.start(1, "node-1")
        wait_for_members(it, 1, 2, 3)


@scenario(only_marline=True, quick=True)
def a_node_with_defaults_is_joined_and_keeps_its_clients_and_its_mode():
    with Node(1, []) as first, first.connect() as subscriber, first.connect() as worker:
        subscriber.call("SUBSCRIBE", "news")
        waiting = worker.pipeline([["BLPOP", "jobs", 0]])
        first.call("FUNCTION", "LOAD", "#!lua name=l\nredis.register_function('f', function() return 7 end)")
        with counting(first.connect()), first.connect() as writer:
            copies = writer.pipeline([["WAIT", 1, 0]])
            second = Node(2, ["--join", first.address])
            second.launch()
            try:
                eventually(lambda: second.shards().get("0", {}).get("role") == "follower", "no replica", 30)
                equal([info(node)["redis_mode"] for node in (first, second)], ["standalone"] * 2)
                equal([second.call("FCALL", "f", 0), second.call("RPUSH", "jobs", "a")], [7, 1])
                equal([next(waiting), next(copies)], [[b"jobs", b"a"], 0])
                second.call("PUBLISH", "news", "hello")
                equal(subscriber.read_reply(), [b"message", b"news", b"hello"])
                run(second.binary, "leave", second.address)
            finally:
                second.close()
        first.terminate()
        first.options = [*first.options, "--password-file", write_secret(first, "a-password")]
        first.launch()
        stranger = Node(3, ["--join", first.address])
        stranger.launch()
        try:
            eventually(lambda: "admits no new node" in stranger.log_text(), "a node joins without a secret")
        finally:
            stranger.close()
        with Connection(first.port) as client:
            equal(client.call("AUTH", "a-password"), "OK")


@scenario(only_marline=True)
def the_tool_waits_until_each_zone_has_a_replica():
    with contextlib.ExitStack() as stack:
        nodes = []
        for number, zone in enumerate("aabc", 1):
            join = ["--join", nodes[0].address] if nodes else []
            nodes.append(stack.enter_context(Node(number, ["--zone", zone, *join])))
            if join:
                eventually(lambda: nodes[-1].address in str(nodes[0].call("CLUSTER", "MAP")), "no member", 30)
                run(nodes[0].binary, "cli", "-h", nodes[0].address, "--cluster", "--wait", "60")
        text = nodes[0].call("CLUSTER", "MAP").decode()
        equal(sorted(re.findall(r'availability-zone@\w+ "(\w)"', text)), list("aabc"))
        check(re.search(r"shard 0 [^>\n]*4\.", text), text)


@scenario(only_marline=True, loopback="it sets the secret itself")
def the_tool_waits_for_a_member_that_answers_but_is_cut_off():
    with Cluster(secret="a" * 40) as cluster:
        first, _, last = cluster.nodes
        wait = ("cli", "-h", first.address, "--cluster", "--wait")
        for secret, seconds, code, text in (("b", 8, 1, "has no contact with the leader"), ("a", 60, 0, "up")):
            last.terminate()
            write_secret(last, secret * 40)
            last.launch()
            eventually(last.answers, "the node does not start")
            contains(tool(*wait, seconds, code=code), text)
        for rule, text in (("-repl|status", "REPL STATUS failed"), ("-cluster|map", first.address)):
            equal(first.call("ACL", "SETUSER", "default", rule), "OK")
            contains(tool(*wait[:-1], code=1), f"{text}: NOPERM")


@scenario(only_marline=True)
def nodes_and_the_balancer_start_with_the_variables_of_tutorials(tmp_path):
    *ports, balancer = free_ports(4)
    urls = [f"http://localhost:{port}" for port in ports]
    common = {"CLUSTER_NODES": ",".join(urls), "REPLICATION_FACTOR": "2"}
    programs = [([], {**common, "CURRENT_NODE_URL": url, "NODE_NAME": f"n{at}"}) for at, url in enumerate(urls)]
    programs.append((["balance", "--http-port", "0"], {"DATABASE_NODES": ",".join(urls), "LB_PORT": str(balancer)}))

    def call(*command):
        with contextlib.suppress(OSError), Connection(balancer) as client:
            return client.call(*command)

    with contextlib.ExitStack() as stack, open(tmp_path / "log", "ab") as log:
        for words, variables in programs:
            process = subprocess.Popen([marline_binary(), *words], env=os.environ | variables, cwd=tmp_path, stderr=log)
            stack.enter_context(process)
            stack.callback(process.kill)
        eventually(lambda: call("SET", "a", "1") == "OK", "no cluster", 30)
        equal(call("CONFIG", "GET", "replicas"), [b"replicas", b"2"])
    for line in ("NODE_NAME: taken as --data marline-data-n1", f"LB_PORT: taken as --port {balancer}"):
        contains((tmp_path / "log").read_text(), line)


@scenario(only_marline=True, quick=True)
def help_and_version_are_commands_and_info_has_the_commit(server):
    equal(run(server.binary, "help"), run(server.binary, "--help"))
    equal(run(server.binary, "help", "backup"), run(server.binary, "backup", "--help"))
    fields = info(server)
    equal(run(server.binary, "version").strip(), f"marline {fields['marline_version']} ({fields['marline_commit']})")
    check(re.fullmatch("[0-9a-f]{8}|unknown", fields["marline_commit"]), fields["marline_commit"])
