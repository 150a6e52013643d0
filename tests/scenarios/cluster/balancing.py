"""marline balance: one address for a cluster, while its nodes fail."""

import contextlib
import os
import pathlib
import signal
import socket
import ssl
import tempfile
import threading
import time

import redis

from support.balancer import Balancer
from support.cluster import Cluster, encrypt
from support.harness import check, check_time, contains, equal, run, scenario
from support.server import Connection, Server, eventually, patience


def calls(node, command):
    """How often a node has executed a command."""
    info = node.call("INFO", "COMMANDSTATS").decode()
    lines = [line for line in info.splitlines() if line.startswith(f"cmdstat_{command}:calls=")]
    return int(lines[0].split("=")[1].split(",")[0]) if lines else 0


@scenario(only_marline=True)
def balancer_is_like_a_node(_server):
    """Pipelines, transactions, subscriptions, netcat, large values, errors, and HTTP."""
    with Cluster() as cluster, Balancer(cluster.nodes) as balancer:
        client = redis.Redis(port=balancer.port, socket_timeout=60)
        with client.pipeline(transaction=False) as pipeline:
            for number in range(20_000):
                pipeline.set(f"k{number}", number).get(f"k{number}")
            equal(pipeline.execute()[1::2], [b"%d" % number for number in range(20_000)])
        with client.pipeline() as transaction:
            equal(transaction.incr("n").incr("n").execute(), [1, 2])
        value = "x" * 100_000_000
        client.set("large", value)
        equal(len(client.get("large")), len(value))
        with client.pubsub() as pubsub:
            pubsub.subscribe("news")
            equal(pubsub.get_message(timeout=10)["type"], "subscribe")
            eventually(lambda: client.publish("news", "x") == 1, "there is no subscriber")
            equal(pubsub.get_message(timeout=10)["data"], b"x")
        text = run("nc", "-N", "127.0.0.1", balancer.port, input="".join(f"SET a {number}\r\n" for number in range(10_000)) + "GET a\r\n")
        equal(text.splitlines()[-2:], ["$4", "9999"])
        equal(text.count("+OK"), 10_000)
        contains(run("nc", "-N", "127.0.0.1", balancer.port, input="HELLO LINE\nGET a\nquit\n"), "9999")
        contains(run("nc", "-N", "127.0.0.1", balancer.port, input='"a\n'), "unbalanced quotes")
        for _ in range(20):
            equal(balancer.get("/v1/kv/a"), (200, "9999"))
        equal(balancer.get("/v1/kv/missing")[0], 404)
        requests = "GET /v1/kv/a HTTP/1.1\r\nHost: localhost\r\n\r\nGET /healthz HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n"
        text = run("nc", "-N", "127.0.0.1", balancer.port + 100, input=requests)
        check(text.index("9999") < text.index('"status":"ok"'), f"pipelined requests are answered in another order:\n{text}")
        contains(balancer.get("/metrics")[1], "marline_balancer_requests_total")


@scenario(only_marline=True)
def each_client_has_a_connection_of_its_own(_server):
    """Each gets its own replies, settings and rights; a client that does not read its replies delays no other one."""
    with Cluster() as cluster, Balancer(cluster.nodes) as balancer:
        eventually(balancer.knows_leaders, "the balancer does not know the leaders")
        clients = [Connection(balancer.port) for _ in range(100)]
        for round in range(20):
            for number, client in enumerate(clients):
                client.send(b"SET k%d %d\r\n" % (number, round) if round % 2 else b"GET k%d\r\n" % number)
            for number, client in enumerate(clients):
                expected = "OK" if round % 2 else (b"%d" % (round - 1) if round else None)
                equal(client.read_reply(), expected)
        equal(len({client.call("CLIENT", "ID") for client in clients}), 100)
        clients[0].call("HELLO", "3")
        equal(clients[0].call("GET", "missing"), None)
        equal(clients[1].call("GET", "missing"), None)
        clients[2].call("SET", "long", "x" * 30_000_000)
        clients[3].send(b"GET long\r\n")
        begun = time.monotonic()
        for _ in range(200):
            equal(clients[4].call("GET", "k4"), b"19")
        check_time(time.monotonic() - begun < 5, "a client that does not read delays others")
        equal(len(clients[3].read_reply()), 30_000_000)
        for client in clients:
            client.close()


@scenario(only_marline=True, alone=True)
def a_thousand_clients_get_their_encrypted_connections_at_once(_server):
    """Their handshakes with the nodes take longer than a connection attempt may."""
    with Cluster() as cluster, Balancer(cluster.nodes) as balancer, contextlib.ExitStack() as stack:
        eventually(balancer.knows_leaders, "the balancer does not know the leaders")
        clients = [stack.enter_context(balancer.connect(60)) for _ in range(1000)]
        for first in (1, 1001):
            if first > 1:
                cluster.busiest_leader().kill()
            for client in clients:
                client.send(b"INCR n\r\n")
            equal({client.read_reply() for client in clients} ^ set(range(first, first + 1000)), set())


@scenario(only_marline=True)
def commands_go_to_their_leaders_and_reads_to_replicas(_server):
    """No node forwards an HTTP request, nor with one shard a command. After READONLY, other replicas answer reads."""
    for shards in (1, 6):
        use_leaders_and_replicas(shards)


def use_leaders_and_replicas(shards):
    with Cluster(shards=shards) as cluster, Balancer(cluster.nodes) as balancer:
        eventually(balancer.knows_leaders, "the balancer does not know the leaders")

        def forwarded():
            return [node.call("INFO", "STATS").decode().split("marline_forwarded_commands:")[1].split()[0] for node in cluster.nodes]

        def nothing_is_forwarded():
            before = forwarded()
            with Connection(balancer.port) as connection:
                for number in range(300):
                    equal(connection.call("SET", f"k{number}", "1"), "OK")
            before = before if shards == 1 else forwarded()
            for number in range(30):
                equal(balancer.get(f"/v1/kv/k{number}")[0], 200)
            return forwarded() == before
        # The leaderships of a new cluster may still be distributed.
        eventually(nothing_is_forwarded, "commands are forwarded", interval=1)
        before = [calls(node, "get") for node in cluster.nodes]
        for _ in range(6):
            with Connection(balancer.port) as connection:
                connection.call("READONLY")
                equal(connection.call("GET", "k1"), b"1")
        served = [calls(node, "get") - old for node, old in zip(cluster.nodes, before)]
        check(sum(count > 0 for count in served) > 1, f"only one replica serves reads: {served}")


@scenario(only_marline=True, loopback="it sets up TLS itself")
def balancer_encrypts_and_authenticates(_server):
    """Clients speak TLS or not, independently of the nodes. Without its own user, the balancer still works."""
    with contextlib.ExitStack() as stack:
        home = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory()))
        (home / "users").write_text("user default off\nuser app on >secret ~* +@all\nuser balancer on >other +info +cluster|slots\n")
        (home / "password").write_text("other\n")
        for file in home.iterdir():
            file.chmod(0o600)
        cluster = Cluster(options=["--users", home / "users"], secret="s" * 40)
        authority = encrypt(*cluster.nodes)
        for node in cluster.nodes:
            node.login = ("app", "secret")
        stack.callback(cluster.close)
        for node in cluster.nodes:
            node.launch()
        certificates = pathlib.Path(authority).parent
        encrypted = ["--tls-cert", certificates / "127.0.0.1.pem", "--tls-key", certificates / "127.0.0.1-key.pem"]
        login = ["--user", "balancer", "--password-file", home / "password"]
        with Balancer(cluster.nodes, ["--tls-ca", authority, *login]) as balancer:
            with Connection(balancer.port, login=("app", "secret")) as connection:
                eventually(lambda: connection.call("SET", "a", "1") == "OK", "the cluster does not answer", 20)
            eventually(balancer.knows_leaders, "the balancer does not know the leaders")
            with Connection(balancer.port) as connection:
                contains(str(connection.call("GET", "a")), "NOAUTH")
                contains(str(connection.call("AUTH", "app", "wrong")), "WRONGPASS")
                contains(str(connection.call("GET", "a")), "NOAUTH")
                equal(connection.call("AUTH", "app", "secret"), "OK")
                equal(connection.call("GET", "a"), b"1")
            equal(balancer.get("/v1/kv/a")[0], 401)
            equal(balancer.get("/v1/kv/a", Authorization="Basic YXBwOnNlY3JldA=="), (200, "1"))
        with Balancer(cluster.nodes, ["--tls-ca", authority, *encrypted], tls=cluster.nodes[0].tls) as balancer:
            client = redis.Redis(port=balancer.port, username="app", password="secret", ssl=True, ssl_ca_certs=authority)
            equal(client.get("a"), b"1")
            text = run("nc", "-N", "127.0.0.1", balancer.port, input="GET a\r\n")
            contains(text, "requires TLS")


@scenario(only_marline=True, loopback="it sets up TLS itself")
def balancer_takes_its_options_for_tls_from_variables():
    with contextlib.ExitStack() as stack:
        node = Server()
        authority = encrypt(node)
        stack.enter_context(node)
        certificate, key = (str(node.home / "certificates" / it) for it in ("127.0.0.1.pem", "127.0.0.1-key.pem"))
        variables = {"MARLINE_TLS_CA": authority, "MARLINE_TLS_CERT": certificate, "MARLINE_TLS_KEY": key}
        variables["MARLINE_TLS_AUTH_CLIENTS"] = "yes"
        known = ssl.create_default_context(cafile=authority)
        known.load_cert_chain(certificate, key)
        with Balancer([node], tls=known, variables=variables) as balancer, balancer.connect() as client:
            equal(client.call("SET", "a", "1"), "OK")
            contains(run("nc", "-N", "127.0.0.1", balancer.port, input="GET a\r\n"), "requires TLS")
            balancer.tls = node.tls
            check(not balancer.answers(), "a client without a certificate is accepted")
        options = ["--tls-auth-clients", "no"]
        with Balancer([node], options, tls=node.tls, variables=variables) as balancer, balancer.connect() as client:
            equal(client.call("GET", "a"), b"1")


@scenario(only_marline=True)
def reads_through_the_balancer_survive_a_killed_leader(_server):
    """So do writes. Without nodes there is an error, until they return."""
    with Cluster() as cluster, Balancer(cluster.nodes) as balancer, contextlib.ExitStack() as stack:
        redis.Redis(port=balancer.port).set("a", "1")
        stopped, failures, reads, written = threading.Event(), [], [], [0] * 4
        stack.callback(stopped.set)

        def read(length):
            with Connection(balancer.port) as connection:
                while not stopped.is_set():
                    replies = list(connection.pipeline([["GET", "a"]] * length))
                    reads.append(length)
                    if replies != [b"1"] * length:
                        failures.append(replies)

        def read_over_http():
            while not stopped.is_set():
                response = balancer.get("/v1/kv/a")
                reads.append(1)
                if response != (200, "1"):
                    failures.append(response)

        def write(thread):
            with Connection(balancer.port) as connection:
                while not stopped.is_set():
                    reply = connection.call("INCR", f"w{thread}")
                    written[thread] += 1
                    if reply != written[thread]:
                        failures.append(reply)
        threads = [threading.Thread(target=read, args=(length,)) for length in (1, 1, 8, 8)]
        threads += [threading.Thread(target=write, args=(number,)) for number in range(4)]
        threads.append(threading.Thread(target=read_over_http))
        for thread in threads:
            thread.start()
        for _ in range(2):
            time.sleep(1)
            leader = cluster.busiest_leader()
            leader.kill()
            time.sleep(3)
            leader.start()
            cluster.wait_until_caught_up()
        # The process of a leader stands still, but its connections exist.
        leader = cluster.busiest_leader()
        leader.process.send_signal(signal.SIGSTOP)
        before = len(reads)
        eventually(lambda: len(reads) > before + 1000, "reads wait for a node that stands still", 10)
        leader.process.send_signal(signal.SIGCONT)
        stopped.set()
        for thread in threads:
            thread.join(30)
            check(not thread.is_alive(), "a client still waits")
        equal(failures, [], "failed reads")
        cluster.wait_until_caught_up()
        client = redis.Redis(port=balancer.port)
        equal([int(client.get(f"w{thread}")) for thread in range(4)], written, "counters")
        for node in cluster.nodes:
            node.kill()
        with Connection(balancer.port) as connection:
            contains(str(connection.call("GET", "a")), "CLUSTERDOWN")
            equal(balancer.get("/health")[0], 503)
            equal(balancer.get("/v1/kv/a")[0], 503)
            for node in cluster.nodes:
                node.launch()
            eventually(lambda: connection.call("GET", "a") in (None, b"1"), "the balancer does not recover", 30)
            eventually(lambda: balancer.get("/health")[0] == 200, "the balancer still reports a failure", 30)
        return f"{sum(reads)} reads, {sum(written)} writes"


@scenario(only_marline=True, counts_writes=True)
def requests_that_were_given_up_while_a_node_stood_still_are_not_executed(_server):
    """The client, which resets the connection, may have repeated them at another node. Without a standstill they count."""
    with Cluster() as cluster:
        node = cluster.busiest_leader()

        def value_after(key, standstill):
            connection = node.connect()
            connection.call("PING")
            node.process.send_signal(signal.SIGSTOP)
            os.waitpid(node.process.pid, os.WUNTRACED)
            connection.send(f"SET {key} 1\r\n".encode())
            connection.reset()
            time.sleep(standstill)
            node.process.send_signal(signal.SIGCONT)
            time.sleep(0.5)
            return node.call("GET", key)
        # A node that is stopped within a turn takes that for a long turn; a busy machine can also stop it for long.
        check(any(value_after(f"a{attempt}", 0) == b"1" for attempt in range(4)), "the write is not executed")
        check(any(value_after(f"b{attempt}", 2) is None for attempt in range(4)), "the late write is executed")


@scenario(only_marline=True)
def a_stopping_balancer_lets_clients_get_their_replies(_server):
    """It accepts no new ones."""
    with Cluster() as cluster, Balancer(cluster.nodes) as balancer:
        with Connection(balancer.port) as connection:
            connection.send(b"INCR n\r\n" * 200_000)
            connection.receive()
            os.kill(balancer.process.pid, signal.SIGTERM)
            replies = connection.read_to_end().splitlines()
            executed = int(cluster.nodes[0].call("GET", "n"))
            equal(replies[:executed], [b":%d" % (it + 1) for it in range(executed)], "replies of executed commands")
            equal([it.split()[0] for it in replies[executed:]], [b"-TRYAGAIN"] * (200_000 - executed), "the others")
        equal(balancer.process.wait(patience(20)), 0)
        with contextlib.suppress(ConnectionRefusedError), socket.create_connection(("127.0.0.1", balancer.port)):
            check(False, "a stopped balancer accepts clients")
