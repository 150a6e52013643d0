"""An address of a node is reused by another cluster or a standalone node: no program may follow it."""

import contextlib
import json
import select
import shutil
import socket
import subprocess
import threading
import urllib.error
import urllib.request

from support.balancer import Balancer
from support.cluster import Cluster, Node
from support.copying import Tool, tool, url
from support.harness import check, contains, equal, run, scenario
from support.jobs import Worker, addresses
from support.server import Server, eventually, free_port, marline_binary
from support.tools import secret_file

REUSED = "other servers take the ports of nodes"


def id_of(node):
    return node.call("CLUSTER", "ID").decode()


def health(balancer):
    return json.loads(balancer.get("/health")[1])


def foreign(balancer):
    """The reasons of the refused addresses."""
    return {it["address"]: it["reason"] for it in health(balancer)["foreign"]}


def put(balancer, key):
    """The status of a write over HTTP."""
    request = urllib.request.Request(f"http://127.0.0.1:{balancer.port + 100}/v1/kv/{key}", b"1", method="PUT")
    try:
        with urllib.request.urlopen(request, timeout=60) as response:
            return response.status
    except urllib.error.HTTPError as error:
        return error.code


def write(balancer, count):
    """Writes twice so many keys, on connections of their own."""
    for number in range(count):
        with balancer.connect() as client:
            equal(client.call("SET", f"command:{number}", 1), "OK")
        check(put(balancer, f"http:{number}") < 300, "a write over HTTP has failed")


@contextlib.contextmanager
def stranger(port, kind):
    """One other key at this port, in a `standalone` node or a `cluster` of two. An empty node would refuse commands."""
    with Server(data="data") as first, contextlib.ExitStack() as stack:
        equal(first.call("SET", "own", 1), "OK")
        first.terminate()
        first.port = port
        first.start()
        if kind == "cluster":
            stack.enter_context(Node(2, ["--join", first.address]))
            eventually(lambda: str(first.call("CLUSTER", "NODES")).count("connected") == 2, "it does not grow", 30)
        yield first


@scenario(only_marline=True, quick=True)
def the_id_needs_no_login_and_lasts_as_long_as_the_data(server):
    equal(id_of(server), "00000000", "the id of a node without a directory")
    with Server(data="data") as node:
        first = id_of(node)
        equal(node.call("ACL", "SETUSER", "default", "resetpass", ">secret"), "OK")
        contains(str(node.call("PING")), "NOAUTH")
        node.kill()
        node.launch()
        eventually(lambda: answers_with(node, first), "the id has changed")
        node.kill()
        shutil.rmtree(node.data)
        node.start()
        check(id_of(node) != first and len(first) == 8, f"{first} outlasts its directory")


def answers_with(node, expected):
    with contextlib.suppress(OSError):
        return node.call("CLUSTER", "ID") == expected.encode()
    return False


@scenario(only_marline=True, loopback=REUSED, counts_writes=True, seconds=240)
def the_balancer_does_not_follow_a_reused_address(_server):
    for end in ("leaves", "fails"):
        for kind in ("standalone", "cluster"):
            reuse_address(end, kind)


def reuse_address(end, kind):
    with Cluster() as cluster, Balancer(cluster.nodes) as balancer:
        eventually(balancer.knows_leaders, "the balancer does not know the leaders")
        first, second, _ = cluster.nodes
        idle = [balancer.connect() for _ in range(6)]
        if end == "leaves":
            run(marline_binary(), "leave", first.address)
            # It still runs, with its last map.
            write(balancer, 10)
        first.kill()
        with stranger(first.port, kind) as other:
            before = other.call("INFO", "COMMANDSTATS")
            write(balancer, 50)
            equal([client.call("INCR", "n") for client in idle], [1, 2, 3, 4, 5, 6])
            equal([other.call("DBSIZE"), second.call("DBSIZE")], [1, 101], "keys of the stranger and the cluster")
            check(b"repl|fence" not in before + other.call("INFO", "COMMANDSTATS"), "it has got the session")
            reason = f"leads to {'standalone node' if kind == 'standalone' else kind} {id_of(other)}, "
            reason += f"not to cluster {id_of(second)}"
            eventually(lambda: reason in foreign(balancer).get(first.address, ""), "the health lacks the refusal")
            state = health(balancer)
            equal(state["cluster_id"], id_of(second))
            check({it["address"] for it in state["nodes"]} <= {it.address for it in cluster.nodes}, state)
            contains(balancer.get("/metrics")[1], f'marline_balancer_foreign_address{{node="{first.address}"}} 1')
            line = next(line for line in balancer.process.stderr if reason in line)
            contains(line, f"refusing {first.address}")
        if end == "fails":
            first.start()
            eventually(lambda: all(it["is_answering"] for it in health(balancer)["nodes"]), "it stays refused", 30)
            equal(foreign(balancer), {})


class Switch(contextlib.ExitStack):
    """The ports of a node on 127.0.0.2. New connections go to `node`; the open ones stay where they are."""

    def __init__(self, node):
        super().__init__()
        self.node, self.address = node, f"127.0.0.2:{node.port}"
        for offset in (0, 100):
            listener = self.enter_context(socket.create_server(("127.0.0.2", node.port + offset)))
            self.callback(listener.shutdown, socket.SHUT_RDWR)
            threading.Thread(target=self.accept, args=(listener, offset), daemon=True).start()

    def accept(self, listener, offset):
        with contextlib.suppress(OSError):
            while True:
                threading.Thread(target=self.relay, args=(listener.accept()[0], offset), daemon=True).start()

    def relay(self, one, offset):
        address = ("127.0.0.1", self.node.port + offset)
        with contextlib.suppress(OSError), one, socket.create_connection(address) as other:
            while data := (ready := select.select([one, other], [], [])[0][0]).recv(1 << 16):
                (other if ready is one else one).sendall(data)


@scenario(only_marline=True, loopback=REUSED, counts_writes=True)
def the_balancer_checks_each_connection_while_its_watch_reaches_the_right_node(_server):
    with (
        Server(data="data") as node,
        Server(data="data") as other,
        Switch(node) as switch,
        Balancer([switch]) as balancer,
    ):
        switch.node = other
        client, line_client, statuses = balancer.connect(), balancer.connect(), []
        client.send(b"SET command 1\r\n")
        line_client.send(b"HELLO LINE\r\nSET line 1\r\n")
        http = threading.Thread(target=lambda: statuses.append(put(balancer, "http")))
        http.start()
        eventually(lambda: foreign(balancer), "no connection is refused")
        eventually(lambda: other.call("INFO", "COMMANDSTATS").count(b"cluster|id:calls=") == 1, "it is not asked")
        switch.node = node
        equal(client.read_reply(), "OK")
        http.join()
        eventually(lambda: node.call("DBSIZE") == 3, f"a write is missing; the status is {statuses}")
        switch.node = other
        # The kept connection for HTTP still leads to the node; other credentials need a new one.
        equal(balancer.get("/v1/kv/http", Authorization="Basic ZGVmYXVsdDp4")[0], 503)
        equal(other.call("DBSIZE"), 0)


@scenario(only_marline=True, loopback=REUSED)
def a_balancer_keeps_a_node_that_restarts_or_grows(server):
    with Balancer([server]) as balancer:
        server.kill()
        server.start()
        write(balancer, 1)
    with Server(data="data") as node, Balancer([node]) as balancer:
        alone = id_of(node)
        node.kill()
        node.start()
        write(balancer, 1)
        with Node(2, ["--join", node.address]) as second:
            eventually(
                lambda: answers_with(second, health(balancer)["cluster_id"]), "the id stays that of the node", 30
            )
            equal((id_of(second)[:8], len(id_of(second))), (alone, 16))
            eventually(lambda: b"lag-2=0" in b"".join(node.call("REPL", "STATUS")), "it does not catch up", 30)
            run(marline_binary(), "leave", node.address)
            node.kill()
            write(balancer, 2)
            equal(second.call("DBSIZE"), 4)


@scenario(only_marline=True, loopback=REUSED)
def a_replaced_cluster_needs_a_restart_of_the_balancer_or_the_option_any(_server):
    with Server(data="data") as node, Balancer([node]) as strict, Balancer([node], ["--cluster-id", "any"]) as lax:
        former = id_of(node)
        node.kill()
        shutil.rmtree(node.data)
        node.start()
        eventually(lambda: foreign(strict), "the empty node is not refused")
        equal(strict.get("/readyz")[0], 503)
        contains(health(strict)["verdict"], f"standalone node {id_of(node)}, not to standalone node {former}")
        contains(str(strict.connect().call("SET", "a", 1)), "CLUSTERDOWN")
        equal(node.call("DBSIZE"), 0)
        write(lax, 1)
        with Balancer([node]) as restarted:
            write(restarted, 2)
        equal(node.call("DBSIZE"), 4)


@scenario(only_marline=True, loopback=REUSED)
def addresses_of_several_clusters_need_a_majority_or_the_id(_server):
    with Cluster() as cluster, Server(data="data") as other:
        first, second, _ = cluster.nodes
        with Balancer([other, first, second]) as balancer:
            write(balancer, 1)
        with Balancer([other, first], ["--cluster-id", id_of(first)]) as balancer:
            write(balancer, 2)
        with Balancer([other, first]) as balancer:
            equal(balancer.get("/health")[0], 503)
            for part in ("different clusters", id_of(other), id_of(first), "--cluster-id"):
                contains(health(balancer)["verdict"], part)
        output = tool("cli", *addresses(other, first, second), "SET", "majority", 1)
        contains(output, f"refusing {other.address}: the address leads to standalone node {id_of(other)}")
        tool("cli", *addresses(other, first), "--cluster-id", id_of(first), "SET", "named", 1)
        dump = other.home / "dump.rdb"
        tool("export", *addresses(other, first, second), dump)
        for name, *arguments in (["cli", "SET", "a", 1], ["import", dump], ["doctor"], ["spread", "a:"], ["leave"]):
            code = 3 if name == "doctor" else 1
            if name != "leave":
                contains(tool(name, *addresses(other, first), *arguments, code=code), "different clusters")
            output = tool(name, *addresses(other), "--cluster-id", id_of(first), *arguments, code=code)
            contains(output, f"not to cluster {id_of(first)}")
        equal([other.call("DBSIZE"), first.call("DBSIZE")], [0, 6])
        for arguments in (["cli", "PING"], ["balance", "--nodes", first.address]):
            contains(tool(arguments[0], "--cluster-id", "1", *arguments[1:], code=2), "--cluster-id needs")


@scenario(only_marline=True, loopback=REUSED)
def an_empty_node_that_waits_for_its_cluster_is_passed_over(_server):
    waiting = Node(4, ["--join", f"127.0.0.1:{free_port()}"])
    with Cluster() as cluster, contextlib.closing(waiting):
        waiting.launch()
        eventually(lambda: "joining the cluster" in waiting.process_log(), "it does not start")
        contains(str(waiting.call("CLUSTER", "ID")), "CLUSTERDOWN this node is joining")
        tool("cli", *addresses(waiting, cluster.nodes[0]), "SET", "a", 1)
        with Balancer([waiting, cluster.nodes[0]]) as balancer:
            write(balancer, 1)
        equal(cluster.nodes[0].call("DBSIZE"), 3)


@scenario(only_marline=True, loopback=REUSED, counts_writes=True)
def workers_and_copying_tools_do_not_follow_a_reused_address(_server):
    """They have a restricted user, and the first address of each becomes that of a standalone node."""
    with Cluster() as cluster, Server(data="data") as source, Server() as copy, contextlib.ExitStack() as stack:
        first, second, third = cluster.nodes
        equal(second.call("ACL", "SETUSER", "app", "on", ">secret", "~*", "&*", "+@all", "-@admin", "-cluster"), "OK")
        login = ["--user", "app", "--password-file", secret_file(source, "password", "secret\n")]
        worker = stack.enter_context(Worker(cluster.nodes, "upper", "tr", "a-z", "A-Z", options=login))
        feed = [marline_binary(), "feed", *addresses(*cluster.nodes), *map(str, login), "lines"]
        feed = stack.enter_context(subprocess.Popen(feed, stdin=subprocess.PIPE, bufsize=0))
        stack.callback(feed.kill)
        exporting = stack.enter_context(Tool("export", *addresses(*cluster.nodes), "--follow", url(copy)))
        exporting.wait_for()
        feed.stdin.write(b"before\n")
        eventually(lambda: second.call("XLEN", "lines") == 1, "the first line is missing")
        first.kill()
        with stranger(first.port, "standalone") as other:
            equal(other.call("ACL", "SETUSER", "app", "on", ">secret", "~*", "+@all"), "OK")
            # All connections end, so that each program tries the first address.
            for _ in range(3):
                for node in (second, third):
                    node.call("CLIENT", "KILL", "USER", "app")
                feed.stdin.write(b"after\n")
            eventually(lambda: second.call("XLEN", "lines") == 4, "lines are missing", 60)
            task = source.home / "task"
            task.write_text("text\n")
            contains(tool("map", *addresses(*cluster.nodes), *login, "upper", "--input", task), "TEXT")
            eventually(lambda: copy.call("XLEN", "lines") == 4, "the export has not continued", 60)
            second.kill()
            third.kill()
            eventually(lambda: f"refusing {first.address}" in worker.text(), "the worker reports no refusal", 60)
            contains(worker.text(), f"leads to standalone node {id_of(other)}, not to cluster")
            equal(other.call("KEYS", "*"), [b"own"])
            check(b"cmdstat_auth" not in other.call("INFO", "COMMANDSTATS"), "it has got the password")


@scenario(only_marline=True, loopback=REUSED)
def an_export_fills_an_emptied_target_again_but_not_one_with_other_keys(server):
    equal(server.call("SET", "a", 1), "OK")
    with Server(data="data") as target, Server(data="data") as other:
        equal(other.call("SET", "other", 1), "OK")
        other.kill()
        with Tool("export", *addresses(server), "--follow", "--replace", url(target)) as exporting:
            exporting.wait_for()
            target.kill()
            shutil.rmtree(target.data)
            target.start()
            exporting.wait_for_again()
            equal(target.call("GET", "a"), b"1")
            target.kill()
            other.port = target.port
            other.start()
            contains(exporting.finish(1), f"leads to standalone node {id_of(other)}")
            equal(other.call("KEYS", "*"), [b"other"])


@scenario(only_marline=True, loopback=REUSED)
def an_export_does_not_fill_a_cluster_that_has_the_address_of_its_standalone_target(server):
    """A member without replicas looks empty, like this cluster."""
    equal(server.call("SET", "a", 1), "OK")
    with (
        Server(data="data") as target,
        Tool("export", *addresses(server), "--follow", "--replace", url(target)) as exporting,
    ):
        exporting.wait_for()
        target.kill()
        with Server(data="data", options=["--cluster", target.address], port=target.port) as member:
            equal(server.call("SET", "b", 1), "OK")
            contains(exporting.finish(1), f"leads to cluster {id_of(member)}")
            equal(member.call("DBSIZE"), 0)
