"""Encrypted connections: clients, clusters, and what happens if something does not fit."""

import pathlib
import resource
import signal
import socket
import ssl
import time

from support.balancer import Balancer
from support.cluster import Cluster, encrypt
from support.harness import PROGRAMS, check, contains, equal, run, scenario
from support.libraries import clients
from support.server import Connection, Server, eventually, free_port
from support.tools import run_binary

SECRET = "a secret, long enough for a test"


def restart_encrypted(server):
    """Starts the server again, with certificates. Returns the file of their authority."""
    server.terminate()
    authority = encrypt(server)
    server.start()
    return authority


@scenario(only_marline=True)
def encrypted_clients(server):
    """redis-cli, redis-py, ioredis, node-redis and all tools of Marline."""
    server.data = server.home / "data"
    authority = restart_encrypted(server)
    equal(run("redis-cli", "--tls", "--cacert", authority, "-p", server.port, "set", "k", "v").strip(), "OK")
    for client in clients(server, ssl=True, ssl_ca_certs=authority):
        with client.pipeline() as pipeline:
            for number in range(1000):
                pipeline.set(f"k{number}", "x" * number)
            equal(pipeline.execute(), [True] * 1000)
        value = "v" * 5_000_000
        equal(client.set("large", value), True)
        equal(client.strlen("large"), len(value))
        check(client.get("large") == value.encode(), "a large value has changed")
    for library in ("ioredis", "node-redis"):
        run("node", PROGRAMS / f"node/{library}.mjs", server.port, "pipelines", authority)
    cli = [server.binary, "cli", "-p", server.port, "--tls-ca", authority]
    equal(run(*cli, "set", "a", "1").strip(), "OK")
    equal(run(*cli, input="incr a\nget a\n").split(), ["2", "2"])
    # The replies are longer than all buffers: the tool must read while it sends.
    equal(run(*cli, "-x", "set", "b", input="b" * 100_000).strip(), "OK")
    contains(run(*cli, "--pipe", input="get b\r\n" * 2000), "errors: 0, replies: 2000")
    backup = server.home / "backup"
    run(server.binary, "backup", "--tls-ca", authority, server.address, backup)
    run(*cli, "flushall")
    run(server.binary, "import", "--tls-ca", authority, server.address, backup)
    equal(run(*cli, "get", "a").strip(), "2")


@scenario(only_marline=True)
def complete_requests_run_if_the_client_ends_without_close_notify(server):
    """Python's sockets end that way."""
    server.data = server.home / "data"
    authority = pathlib.Path(restart_encrypted(server))
    options = ["--tls-ca", authority, "--tls-cert", authority.with_name("127.0.0.1.pem")]
    options += ["--tls-key", authority.with_name("127.0.0.1-key.pem")]
    for threads in (1, 3):
        equal(server.call("CONFIG", "SET", "io-threads", threads), "OK")
        with Balancer([server], options, tls=server.tls, threads=threads) as balancer:
            for entrance in (server, balancer):
                with entrance.connect() as client:
                    equal(client.call("SET", "n", 0), "OK")
                    client.send(b"INCR n\r\n" * 10_000 + b"DEL n")
                    socket.socket.shutdown(client.socket, socket.SHUT_WR)
                    equal([client.read_reply() for _ in range(10_000)][-1], 10_000)
                    contains(client.read_to_end(), b"-ERR")
                equal(server.call("GET", "n"), b"10000")


@scenario(only_marline=True, quick=True)
def connections_that_do_not_fit_get_a_reason(server):
    """Plain text on the encrypted port, TLS on the other one, another authority, an expired certificate."""
    context = ssl.create_default_context()
    with socket.create_connection((server.host, server.port)) as plain:
        try:
            context.wrap_socket(plain, server_hostname=server.host)
            raise AssertionError("TLS on a port without TLS")
        except (ssl.SSLError, OSError):
            pass
    cli = [server.binary, "cli", "-p", str(server.port)]
    contains(run_binary(server, [*cli, "--tls", "ping"])[1], "the other side does not use TLS")
    authority = restart_encrypted(server)
    with Connection(server.port) as plain:
        contains(str(plain.call("SET", "k", "v")), "this port requires TLS")
        equal(plain.read_to_end(), b"", "the rest")
    eventually(lambda: "the other side does not use TLS" in server.log_text(), "the log lacks the reason")
    equal(server.call("GET", "k"), None)
    contains(run_binary(server, [*cli, "ping"])[1], "this port requires TLS")
    other = server.home / "other"
    run(server.binary, "tls", "init", other, "--nodes", "127.0.0.1")
    contains(run_binary(server, [*cli, "--tls-ca", str(other / "ca.pem"), "ping"])[1], "not issued by a trusted authority")
    contains(run_binary(server, [*cli, "--tls-ca", authority, "-h", "127.0.0.2", "ping"])[1], "127.0.0.2")
    # An expired certificate.
    folder = pathlib.Path(authority).parent
    key, request, expired = (str(server.home / name) for name in ("key.pem", "request.pem", "expired.pem"))
    run("openssl", "req", "-new", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-subj", "/CN=x",
        "-addext", "subjectAltName=IP:127.0.0.1", "-keyout", key, "-out", request)
    run("openssl", "x509", "-req", "-in", request, "-CA", authority, "-CAkey", folder / "ca-key.pem",
        "-copy_extensions", "copy", "-days", "0", "-out", expired)
    command = [server.binary, "--port", str(free_port()), "--data", "none", "--tls-cert", expired, "--tls-key", key,
               "--tls-ca", authority]
    # It is valid until the end of this second.
    end = time.time() + 1
    eventually(lambda: time.time() > end, "the clock stands still")
    contains(run_binary(server, command)[1], "the certificate has expired")
    pathlib.Path(key).chmod(0o644)
    contains(run_binary(server, command)[1], "run: chmod 600")


@scenario(only_marline=True)
def certificates_are_replaced_without_failed_commands(_server):
    """In a cluster, while a client writes through each node. Nodes with the new certificates accept each other."""
    cluster = Cluster(secret=SECRET)
    authority = pathlib.Path(encrypt(*cluster.nodes))
    with cluster:
        connections, count = [node.connect() for node in cluster.nodes], 0
        before = authority.with_name("127.0.0.1.pem").read_text()
        for name in ("127.0.0.1.pem", "127.0.0.1-key.pem"):
            authority.with_name(name).unlink()
        run(cluster.nodes[0].binary, "tls", "init", authority.parent, "--nodes", "127.0.0.1")
        check(authority.with_name("127.0.0.1.pem").read_text() != before, "the certificate is the old one")
        for node in cluster.nodes:
            node.process.send_signal(signal.SIGHUP)
            for _ in range(100):
                for connection in connections:
                    count += 1
                    equal(connection.call("INCR", "counter"), count)
            eventually(lambda: "using the certificate" in node.log_text(), "the files are not read again")
            der = ssl.get_server_certificate((node.host, node.port))
            check(der.split() == authority.with_name("127.0.0.1.pem").read_text().split(), "an old certificate")
        for connection in connections:
            connection.close()
        cluster.nodes[2].terminate()
        cluster.nodes[2].start()
        cluster.wait_until_ready()
        equal(cluster.nodes[2].call("GET", "counter"), str(count).encode())


@scenario(only_marline=True)
def plain_http_on_an_encrypted_port_gets_status_400(server):
    authority = restart_encrypted(server)
    contains(server.process_log(), f"listening on https://127.0.0.1:{server.port + 100}")
    files = pathlib.Path(authority).parent
    options = ["--tls-ca", authority, "--tls-cert", files / "127.0.0.1.pem", "--tls-key", files / "127.0.0.1-key.pem"]
    with Balancer([server], options, tls=server.tls) as balancer:
        for port in (server.port, balancer.port):
            response = run("curl", "-sS", "-w", "%{http_code}", f"http://127.0.0.1:{port + 100}/metrics")
            equal(response, "this port requires TLS: use https://\n400")


@scenario(only_marline=True, quick=True)
def a_node_with_encrypted_files_dumps_no_core(server):
    def dumps(node):
        kinds_of_memory = pathlib.Path(f"/proc/{node.process.pid}/coredump_filter").read_text()
        return resource.prlimit(node.process.pid, resource.RLIMIT_CORE), int(kinds_of_memory, 16)

    with Server(data="data", options=["--encryption-keys", server.home / "node.keys"]) as encrypted:
        equal(dumps(encrypted), ((0, 0), 0))
    check(dumps(server)[1] != 0, "a node without encryption dumps no memory")
