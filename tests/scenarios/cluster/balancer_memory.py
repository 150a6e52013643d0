"""With the memory that the Helm chart gives it, the balancer slows clients down, and neither aborts nor disconnects."""

import concurrent.futures
import contextlib
import http.client
import pathlib
import random
import re
import select
import signal
import socket
import statistics
import time

from support.balancer import Balancer
from support.caps import MEBIBYTE, container, ulimit
from support.cluster import Cluster, encrypt
from support.deployment import Deployment
from support.harness import check, check_time, contains, equal, run, scenario
from support.lossy import LossyRelay
from support.resp import encode
from support.server import Connection, Server, eventually, patience

CAPPED = {"only_marline": True, "seconds": 300, "loopback": "the balancer has a limit of its own"}
CHART_MEBIBYTES = 512


@contextlib.contextmanager
def capped(nodes, *options, mebibytes=CHART_MEBIBYTES, tls=None, prefix=None):
    """A balancer under `ulimit -d` or after `prefix`, which must outlast the block. Prints its resident peak."""
    balancer = Balancer(nodes, options, tls=tls)
    balancer.command[:0] = prefix or ulimit("data", mebibytes)
    with balancer:
        try:
            yield balancer
        finally:
            status = pathlib.Path(f"/proc/{balancer.process.pid}/status").read_text()
            peak = re.search(r"VmHWM:\s*(\d+)", status)
            print(f"peak: {int(peak[1]) >> 10} of {mebibytes} MiB" if peak else "the balancer has ended")
        check(balancer.answers(), "the balancer has ended")


@contextlib.contextmanager
def connected(balancer, count):
    with contextlib.ExitStack() as stack:
        yield [stack.enter_context(balancer.connect(patience(60))) for _ in range(count)]


def each(function, clients):
    """Calls the function for all clients at the same time, and returns the results."""
    with concurrent.futures.ThreadPoolExecutor(len(clients)) as pool:
        return list(pool.map(function, clients))


def stored(node, size):
    """Stores a value of this size under the key `long`, and returns it."""
    value = random.randbytes(size)
    equal(node.call("SET", "long", value), "OK")
    return value


def metric(balancer, name):
    return int(re.search(rf"^marline_balancer_{name} (\d+)", balancer.get("/metrics")[1], re.MULTILINE)[1])


def direct_requests(balancer):
    return metric(balancer, "direct_requests_total")


def start_sharing(balancer, clients):
    """Returns when a read of each client has taken a shared connection."""

    def all_share():
        for client in clients:
            list(client.pipeline([("GET", "short")] * 70))
        before = direct_requests(balancer)
        for client in clients:
            client.call("GET", "short")
        return direct_requests(balancer) == before + len(clients)

    eventually(all_share, "the clients do not share", 30)


def expect_values(client, value, count):
    for number in range(count):
        check(client.read_reply() == value, f"reply {number} has another value")


@scenario(**CAPPED)
def many_clients_read_one_long_value(server):
    for count, size, options in ((60, 9 * MEBIBYTE, ()), (24, 30 * MEBIBYTE, ("--loops", 4)), (600, MEBIBYTE, ())):
        value = stored(server, size)
        with capped([server], *options) as balancer, connected(balancer, count) as clients:
            for client in clients:
                client.send(encode(["GET", "long"]))
            # The last client is served while all others do not read.
            time.sleep(2)
            for client in reversed(clients):
                expect_values(client, value, 1)


@scenario(**CAPPED)
def many_clients_read_one_long_value_with_tls(_server):
    node = Server()
    authority = encrypt(node)
    files = pathlib.Path(authority).parent
    options = ["--tls-ca", authority, "--tls-cert", files / "127.0.0.1.pem", "--tls-key", files / "127.0.0.1-key.pem"]
    with node, capped([node], *options, "--io-threads", 2, tls=node.tls) as balancer:
        value = stored(node, 9 * MEBIBYTE)
        with connected(balancer, 60) as clients:
            equal(each(lambda it: it.call("GET", "long") == value, clients), [True] * 60)


@scenario(**CAPPED)
def many_subscribers_get_long_messages(server):
    messages = [random.randbytes(9 * MEBIBYTE), b"short", random.randbytes(MEBIBYTE)]
    with capped([server]) as balancer, connected(balancer, 60) as clients:
        for client in clients:
            client.call("SUBSCRIBE", "news")
        for message in messages:
            equal(server.call("PUBLISH", "news", message), 60)
        time.sleep(2)
        for client in clients:
            check([client.read_reply()[2] for _ in messages] == messages, "the messages differ")


@scenario(**CAPPED, counts_writes=True)
def mass_insertions_are_slowed_down(server, tmp_path):
    """The node stands still at first, so the senders are faster on any machine."""
    count = 30_000
    batch = [("INCR", "n"), ("SET", "k", "x" * 1_000), ("EXISTS", "k")]
    commands = tmp_path / "commands"
    commands.write_bytes(b"".join(map(encode, batch)) * count)

    def insert(port):
        return run("sh", "-c", f"redis-cli -p {port} --pipe --pipe-timeout 0 < {commands}", timeout=240)

    with capped([server], "--loops", 2) as balancer, concurrent.futures.ThreadPoolExecutor(24) as pool:
        equal(server.call("CLIENT", "PAUSE", 3000, "WRITE"), "OK")
        for result in pool.map(insert, [balancer.port] * 24):
            contains(result, f"errors: 0, replies: {len(batch) * count}")
    equal(server.call("GET", "n"), b"%d" % (24 * count))


@scenario(**CAPPED, counts_writes=True)
def hundreds_of_pipelines_wait_for_a_paused_node(server):
    count = 3_000
    with capped([server], mebibytes=128) as balancer, connected(balancer, 400) as clients:
        equal(server.call("CLIENT", "PAUSE", 4000, "WRITE"), "OK")
        for number, client in enumerate(clients):
            client.send(encode(["INCR", number]) * count)
        expected = b"".join(b":%d\r\n" % it for it in range(1, count + 1))
        for client in clients:
            check(client.read_bytes(len(expected)) == expected, "the replies differ")


@scenario(**CAPPED)
def commands_with_many_keys_leave_no_memory_behind(server):
    request = encode(["EXISTS", *(f"key:{number}" for number in range(300_000))])

    def call(client):
        client.send(request)
        return client.read_reply()

    with capped([server]) as balancer, connected(balancer, 96) as clients:
        equal([call(client) for client in clients[:48]], [0] * 48)
        equal(each(call, clients[48:]), [0] * 48)


@scenario(**CAPPED, counts_writes=True)
def long_writes_wait_for_each_other(server):
    for count, size, options in ((60, 9 * MEBIBYTE, ()), (10, 60 * MEBIBYTE, ("--loops", 4))):
        request = encode(["SET", "long", bytes(size)]) + encode(["INCR", size])

        def write(client, request=request):
            client.send(request)
            return client.read_reply(), client.read_reply()

        with capped([server], *options) as balancer, connected(balancer, count) as clients:
            equal(sorted(each(write, clients)), [("OK", number + 1) for number in range(count)])


@scenario(**CAPPED)
def long_writes_and_replies_fit_into_a_container(server):
    """There the allocator has an arena for each loop, and keeps its address space."""
    value = random.randbytes(40 * MEBIBYTE)

    def write_and_read(client):
        return client.call("SET", "long", value), client.call("GET", "long") == value

    with (
        container(CHART_MEBIBYTES) as prefix,
        capped([server], "--loops", 4, prefix=prefix) as balancer,
        connected(balancer, 16) as clients,
    ):
        equal(each(write_and_read, clients), [("OK", True)] * 16)


@scenario(**CAPPED, counts_writes=True)
def writes_that_wait_for_room_run_once_and_in_order_if_the_leader_is_killed(_server):
    count, filler = 400, bytes(100_000)

    def write(numbered):
        number, client = numbered
        request = encode(["INCR", number]) + encode(["SET", "long", filler])
        for _ in range(count):
            client.send(request)
        return [client.read_reply() for _ in range(2 * count)][::2]

    with (
        concurrent.futures.ThreadPoolExecutor() as pool,
        Cluster() as cluster,
        capped(cluster.nodes, mebibytes=64) as balancer,
        connected(balancer, 9) as (watcher, *clients),
    ):
        results = pool.submit(each, write, list(enumerate(clients)))
        eventually(lambda: int(watcher.call("GET", 0) or 0) > 20, "nothing is written", 60)
        cluster.busiest_leader().kill()
        equal(results.result(), [list(range(1, count + 1))] * 8)


@scenario(**CAPPED)
def as_a_last_resort_some_of_very_many_clients_that_do_not_read_are_disconnected(server):
    value = stored(server, 8 * MEBIBYTE)
    with capped([server], mebibytes=128) as balancer, connected(balancer, 800) as clients:
        for client in clients:
            client.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 16)
            client.send(encode(["GET", "long"]))

        def has_settled():
            """While the buffers of the kernel fill, a client that reads looks like the others."""
            before = metric(balancer, "clients")
            time.sleep(3)
            return metric(balancer, "clients") == before < len(clients)

        eventually(has_settled, "all clients are kept, or the disconnects do not end", 60)
        with balancer.connect() as other:
            check(other.call("GET", "long") == value, "the value differs")


@scenario(**CAPPED)
def long_writes_over_http_wait_for_each_other(server):
    body = bytes(9 * MEBIBYTE)

    def put(port):
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=patience(60))) as client:
            client.request("PUT", "/v1/kv/long", body)
            return client.getresponse().status < 300

    with capped([server]) as balancer:
        equal(each(put, [balancer.port + 100] * 60), [True] * 60)
    equal(server.call("STRLEN", "long"), len(body))


@scenario(**CAPPED, counts_writes=True)
def long_transactions_wait_for_each_other(server):
    commands = [("MULTI",), *[("SET", "k", bytes(10_000))] * 2_000, ("INCR", "n"), ("EXEC",)]
    request = b"".join(map(encode, commands))

    def execute(client):
        client.send(request)
        return [client.read_reply() for _ in commands][-1][-1]

    with capped([server]) as balancer, connected(balancer, 30) as clients:
        equal(sorted(each(execute, clients)), list(range(1, 31)))


@scenario(**CAPPED)
def clients_that_read_only_after_their_whole_pipeline_are_served(server):
    value = bytes(10_000)
    request = encode(["ECHO", value]) * 3_000

    def echo(client):
        client.send(request)
        expect_values(client, value, 3_000)

    with capped([server]) as balancer, connected(balancer, 20) as clients:
        each(echo, clients)


@scenario(**CAPPED)
def clients_that_stop_amid_a_request_do_not_keep_others_waiting(server):
    request = encode(["SET", "long", bytes(60 * MEBIBYTE)])
    with capped([server]) as balancer, connected(balancer, 7) as (other, *stopped):
        for client in stopped:
            client.send(request[:100_000])
        time.sleep(0.5)
        for client in (other, *stopped):
            client.send(request if client is other else request[100_000:])
            equal(client.read_reply(), "OK")


@scenario(**CAPPED)
def as_a_last_resort_a_client_that_never_reads_is_disconnected(server):
    request = encode(["ECHO", bytes(10_000)]) * 100
    with capped([server], mebibytes=128) as balancer, connected(balancer, 2) as (flooder, other):
        with contextlib.suppress(ConnectionError):
            for _ in range(1_000):
                flooder.send(request)
            raise AssertionError("the balancer has read a gigabyte")
        equal(other.call("SET", "long", bytes(10 * MEBIBYTE)), "OK")


@scenario(**CAPPED, counts_writes=True)
def a_balancer_that_stops_amid_mass_insertions_reports_each_executed_write(server):
    request = encode(["INCR", "n"]) * 10_000

    def insert(client):
        """Returns the number of executed writes. The errors for the others may be cut off."""
        executed, is_sending, rest = 0, True, b""
        client.socket.setblocking(False)
        with contextlib.suppress(ConnectionError):
            while True:
                readable, writable, _ = select.select([client.socket], [client.socket] * is_sending, [], 60)
                if readable:
                    client.receive()
                    executed += client.buffer.count(b":") - client.buffer.count(b"closed:")
                    is_sending &= b"-" not in client.buffer
                    client.buffer.clear()
                elif writable:
                    rest = (rest or request)[client.socket.send(rest or request) :]
        return executed

    balancer = Balancer([server])
    balancer.command[:0] = ulimit("data", CHART_MEBIBYTES)
    with concurrent.futures.ThreadPoolExecutor(24) as pool, balancer, connected(balancer, 24) as clients:
        results = pool.map(insert, clients)
        eventually(lambda: int(server.call("GET", "n") or 0) > 100_000, "nothing is inserted", 60)
        balancer.process.send_signal(signal.SIGTERM)
        equal(balancer.process.wait(patience(60)), 0)
        check(sum(results) >= int(server.call("GET", "n")), "replies are missing")


@scenario(**CAPPED)
def slow_readers_that_have_shared_connections_are_served(server):
    value = stored(server, 30_000)
    with capped([server]) as balancer, connected(balancer, 50) as clients:
        for client in clients:
            client.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 16)
            start_sharing(balancer, [client])
            client.send(encode(["GET", "long"]) * 1_000)
            time.sleep(0.05)
        for client in clients:
            expect_values(client, value, 1_000)


@scenario(**CAPPED, alone=True)
def a_short_read_does_not_wait_behind_the_long_replies_of_others(server):
    stored(server, 30_000)

    def latency(*options):
        """The median seconds of a read beside pipelines, and the part of their reads that is shared."""
        with capped([server], *options) as balancer, concurrent.futures.ThreadPoolExecutor() as pool:
            load = pool.submit(
                run, "redis-benchmark", "-p", balancer.port, "-c", 20, "-P", 100, "-n", 100_000, "GET", "long"
            )
            times = []
            with balancer.connect() as client:
                while not load.done():
                    begun = time.monotonic()
                    client.call("GET", "short")
                    times.append(time.monotonic() - begun)
            load.result()
            return statistics.median(times), max(0, direct_requests(balancer) - len(times)) / 100_000

    own, _ = latency("--one-connection")
    shared, part = latency()
    figures = f"{shared * 1000:.1f} ms with sharing, {own * 1000:.1f} ms without"
    check(part < 0.1, f"{part:.0%} of the pipelined long replies have used shared connections: {figures}")
    check_time(shared < 3 * own, figures)
    return figures


@scenario(**CAPPED)
def slow_readers_outlast_a_rolling_restart(_server):
    loads = {"short": (30_000, 10_000), "long": (MEBIBYTE, 300), "longest": (20 * MEBIBYTE, 5)}
    values = {key: random.randbytes(size) for key, (size, _) in loads.items()}
    with Cluster() as cluster, capped(cluster.nodes) as balancer, connected(balancer, 3) as clients:
        readers = dict(zip(loads, clients, strict=True))
        for key, client in readers.items():
            equal(client.call("SET", key, values[key]), "OK")
            client.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 18)
        for key, client in readers.items():
            client.send(encode(["GET", key]) * loads[key][1])
        for node in cluster.nodes:
            time.sleep(1)
            node.terminate()
            node.start()
            cluster.wait_until_ready()
            for key, client in readers.items():
                expect_values(client, values[key], 1)
        for key, client in readers.items():
            expect_values(client, values[key], loads[key][1] - 3)


@scenario(**CAPPED, counts_writes=True)
def clients_continue_if_the_packets_of_their_shared_connection_are_dropped(server):
    with LossyRelay(server) as relay, Balancer([relay]) as balancer:
        writers = [Connection(balancer.port, patience(5)) for _ in range(3)]
        reader = Connection(balancer.port, patience(5))
        count = 0
        for direction in ("drops_requests", "drops_replies"):
            start_sharing(balancer, [*writers, reader])
            for _ in range(70):
                count += 1
                equal([it.call("INCR", number) for number, it in enumerate(writers)], [count] * 3)
            start_sharing(balancer, [reader])
            setattr(relay.shared()[-1], direction, True)
            for number, writer in enumerate(writers):
                writer.send(encode(["INCR", number]))
            equal(reader.call("GET", "short"), None)
            count += 1
            equal([it.read_reply() for it in writers], [count] * 3)
        equal(server.call("MGET", 0, 1, 2), [b"%d" % count] * 3)


@scenario(**CAPPED, alone=True)
def a_shared_connection_stays_open_during_a_slow_commit(_server):
    with (
        Deployment(True, ["--slow-disk-time", 0]) as nodes,
        Balancer(nodes.nodes) as balancer,
        balancer.connect() as client,
    ):
        start_sharing(balancer, [client])
        equal([client.call("INCR", "n") for _ in range(70)][-1], 70)
        before = direct_requests(balancer)
        client.call("PING")
        nodes.delay_syncs(3000)
        equal(client.call("INCR", "n"), 71)
        nodes.delay_syncs(0)
        equal((direct_requests(balancer) - before, metric(balancer, "repeated_requests_total")), (1, 0))
