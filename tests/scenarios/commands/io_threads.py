"""What is particular to `io-threads`. `scripts/verify threads` runs the other scenarios with them."""

import contextlib
import pathlib
import signal
import time

from support.balancer import Balancer
from support.cluster import Cluster
from support.harness import check, contains, equal, scenario
from support.resp import encode
from support.server import Connection, Server, eventually

THREADS = ["--io-threads", 4]


def io_threads(process):
    """The CPU time of each."""
    tasks = pathlib.Path(f"/proc/{process.pid}/task").iterdir()
    times = {(task / "comm").read_text().strip(): (task / "schedstat").read_text().split()[0] for task in tasks}
    return {name: nanos for name, nanos in times.items() if name.startswith("io-")}


def threaded(connection):
    """The second request is read by a thread."""
    equal([connection.call("PING") for _ in range(2)], ["PONG"] * 2)
    return connection


@scenario(only_marline=True, options=["--io-threads", 1], quick=True)
def threads_take_over_open_connections_and_sleep_while_idle(server):
    with contextlib.ExitStack() as stack:
        clients = [threaded(stack.enter_context(server.connect())) for _ in range(6)]
        equal(io_threads(server.process), {})
        equal(server.call("CONFIG", "SET", "io-threads", 3), "OK")
        equal([threaded(client).call("INCR", "n") for client in clients], [1, 2, 3, 4, 5, 6])
        equal(sorted(io_threads(server.process)), ["io-1", "io-2"])
        contains(server.call("INFO", "server"), b"io_threads_active:1")
        equal({client.call("CLIENT", "INFO").split()[-1] for client in clients}, {b"io-thread=1", b"io-thread=2"})

        def is_idle():
            before = io_threads(server.process)
            time.sleep(0.3)
            return io_threads(server.process) == before

        eventually(is_idle, "a thread runs without requests")


@scenario(only_marline=True, quick=True)
def a_file_of_redis_and_the_balancer_have_the_option():
    server = Server(options=["--config", "redis.conf"])
    (server.home / "redis.conf").write_text("io-threads 2\nio-threads-do-reads yes\n")
    with server, Balancer([server], threads=2) as balancer, Connection(balancer.port) as client:
        value = bytes(range(256)) * 20_000
        equal(threaded(client).call("SET", "k", value), "OK")
        check(client.call("GET", "k") == value, "the value has changed")
        check("io-1" in io_threads(server.process), "the node has no thread")
        equal(list(io_threads(balancer.process)), ["io-1"])


@scenario(only_marline=True, options=THREADS, quick=True)
def a_blocked_client_that_has_left_gets_no_element(server):
    leave_and_push(server)
    with Balancer([server], ["--loops", 1], threads=4) as balancer:
        leave_and_push(balancer)


@scenario(only_marline=True, options=THREADS)
def an_element_returns_that_a_client_of_another_loop_has_left_behind(server):
    """The loops find the hang-up and the push at the same moment, so either may reach the node first."""
    with Balancer([server], ["--loops", 2], threads=4) as balancer, threaded(balancer.connect()) as producer:
        for number in range(300):
            with threaded(balancer.connect()) as worker:
                worker.send(encode(("BLPOP", "jobs", 0)))
                eventually(lambda: b"blocked_clients:1" in producer.call("INFO", "clients"), "not blocked", interval=0)
                balancer.process.send_signal(signal.SIGSTOP)
            try:
                producer.send(encode(("RPUSH", "jobs", number)))
            finally:
                balancer.process.send_signal(signal.SIGCONT)
            equal(producer.read_reply(), 1)
            equal(producer.call("BLPOP", "jobs", 10), [b"jobs", b"%d" % number])
        equal(producer.call("BLPOP", "jobs", 0.5), None, "a further element")


def leave_and_push(server):
    with threaded(server.connect()) as producer:
        for number in range(300):
            with threaded(server.connect()) as worker:
                worker.send(encode(("BLPOP", "jobs", 0)))
                eventually(lambda: b"blocked_clients:1" in producer.call("INFO", "clients"), "not blocked", interval=0)
            equal(producer.call("RPUSH", "jobs", number), 1)
            equal(producer.call("LPOP", "jobs"), b"%d" % number)


@scenario(only_marline=True, options=THREADS, quick=True)
def the_last_write_of_a_closed_connection_precedes_a_later_one(server):
    with threaded(server.connect()) as reader:
        for number in range(300):
            with threaded(server.connect()) as writer:
                writer.send(encode(("SET", "k", number)))
            equal(reader.call("GETDEL", "k"), b"%d" % number)


@scenario(only_marline=True, options=THREADS, quick=True)
def clients_that_do_not_read_leave_room_for_others(server):
    value = b"v" * 8_000_000
    equal(server.call("SET", "k", value), "OK")
    with contextlib.ExitStack() as stack:
        slow = [threaded(stack.enter_context(server.connect())) for _ in range(50)]
        for client in slow:
            client.send(encode(("GET", "k")))
        other = threaded(stack.enter_context(server.connect()))
        check(other.call("ECHO", value) == value, "the reply has changed")
        check(slow[0].read_reply() == slow[-1].read_reply() == value, "a late reply has changed")


@scenario(only_marline=True)
def a_cluster_with_threads_serves_clients_of_every_node():
    with Cluster(THREADS) as cluster, contextlib.ExitStack() as stack:
        clients = [threaded(stack.enter_context(node.connect())) for node in cluster.nodes]
        equal([client.call("INCR", "n") for client in clients * 50], list(range(1, 151)))


@scenario(only_marline=True)
def threads_and_clients_leave_descriptors_for_files():
    server = Server(options=["--io-threads", 200], data="data")
    server.prefix = ["prlimit", "--nofile=1024:1024"]
    with server, server.connect() as admin, contextlib.ExitStack() as stack:
        while (reply := stack.enter_context(server.connect()).call("PING")) == "PONG":
            pass
        contains(str(reply), "max number of clients")
        equal([admin.call("SET", "k", "v"), admin.call("SAVE"), admin.call("SET", "k", "w")], ["OK"] * 3)
