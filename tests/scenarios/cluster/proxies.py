"""Clients behind a balancer: nodes see their addresses and their current permissions.

Remote clients have addresses of their own on the loopback device of a network namespace, which needs root.
"""

import os
import socket
import subprocess
import sys

from support.balancer import Balancer
from support.cluster import encrypt
from support.harness import Skip, check, contains, equal, run, scenario
from support.programs import worker
from support.server import ROOT, Connection, Server, eventually, free_port

FIRST, SECOND, NODE = "192.0.2.1", "192.0.2.2", "192.0.2.9"


def in_namespace(function):
    """Runs a function of this module in a new network namespace."""
    if subprocess.run(["unshare", "-n", "true"], capture_output=True).returncode != 0:
        raise Skip("network namespaces need root")
    addresses = "".join(f"ip address add {ip}/32 dev lo; " for ip in (FIRST, SECOND, NODE))
    program = f"from scenarios.cluster import proxies; proxies.{function.__name__}()"
    line = f'ip link set lo up; {addresses} PYTHONPATH={ROOT}/tests exec "$0" -B -c "$1"'
    run("unshare", "-n", "sh", "-ec", line, sys.executable, program)


class Remote(Connection):
    """A connection from this address."""

    def __init__(self, source, port, host="127.0.0.1"):
        self.socket = socket.create_connection((host, port), timeout=30, source_address=(source, 0))
        self.buffer = bytearray()


def call(source, port, *command, host="127.0.0.1"):
    with Remote(source, port, host) as client:
        return str(client.call(*command))


def status(source, port, *options):
    url = f"http://127.0.0.1:{port}/v1/kv/k"
    return int(run("curl", "-s", "-o", os.devnull, "-w", "%{http_code}", "--interface", source, *options, url))


def check_balancer_beside_a_node():
    with Server(options=["--auth-max-failures", "1"]) as node, Balancer([node]) as balancer:
        port, local = balancer.port, "127.0.0.1"
        for command in (["GET", "k"], ["MULTI"], ["PROXY", "UNKNOWN"]):
            contains(call(FIRST, port, *command), "DENIED")
        equal([status(FIRST, port), status(FIRST, port + 100), status(local, port + 100)], [403, 403, 404])
        equal(call(local, port, "SET", "k", "v"), "OK")
        with node.connect() as admin:
            equal(admin.call("ACL", "SETUSER", "default", "resetpass", ">secret"), "OK")
            # Each failure doubles the time to wait, so that it soon exceeds the time between two attempts.
            check(any("too many" in call(FIRST, port, "AUTH", "wrong") for _ in range(20)), "no limit for AUTH")
            check(any(status(FIRST, port + 100, "-u", ":wrong") == 429 for _ in range(20)), "no limit for HTTP")
            for source in (SECOND, local):
                with Remote(source, port) as client:
                    equal(client.call("AUTH", "secret"), "OK")
                    equal(client.call("GET", "k"), b"v")
                    contains(client.call("CLIENT", "INFO").decode(), f" addr={source}:")
            contains(node.log_text(), f"failed authentication user=default address={FIRST}:")
            with Remote(SECOND, port) as first:
                equal(first.call("AUTH", "secret"), "OK")
                equal(admin.call("CONFIG", "SET", "maxclients-per-address", "1"), "OK")
                contains(call(SECOND, port, "MULTI"), "per address")


def check_trust_in_headers():
    def seen(source, node, named):
        with Remote(source, node.port, NODE) as client:
            client.send(f"PROXY TCP4 {named} {NODE} 1 2\r\n".encode())
            return client.call("CLIENT", "INFO").split()[1].decode().partition(":")[0]

    with Server(host=NODE, options=["--insecure", "--trusted-proxies", FIRST]) as node:
        equal(seen(FIRST, node, "192.0.2.77"), "addr=192.0.2.77")
        equal(seen(FIRST, node, "127.0.0.1"), f"addr={FIRST}")
        equal(seen(SECOND, node, "192.0.2.77"), f"addr={SECOND}")
        contains(call(FIRST, node.port, "GET", "/", "HTTP/1.1", host=NODE), "does not speak HTTP")
        run("curl", "-sS", f"{NODE}:{node.port}/healthz", fails=True)


def check_haproxy():
    node = Server(host=NODE, options=["--insecure", "--trusted-proxies", f"192.0.2.2/31,{NODE}"])
    node.options += ["--http-port", str(node.port + 100)]
    encrypt(node)
    _, certificate, _, key, _, authority = node.options[-6:]
    options = ["--tls-cert", certificate, "--tls-key", key, "--tls-ca", authority, "--bind", NODE]
    balancer = Balancer([node], [*options, "--trusted-proxies", "192.0.2.2/31"], node.tls, NODE)
    # The port behind HAProxy, its own address, its header, and the address that the node sees.
    routes = {
        free_port(): (target, source, header, FIRST if source == SECOND else source)
        for target in (node.port, balancer.port, node.port + 100, balancer.port + 100)
        for source in (SECOND, "192.0.2.5")
        for header in ("send-proxy", "send-proxy-v2 proxy-v2-options crc32c")
    }
    run("ip", "address", "add", "192.0.2.5/32", "dev", "lo")
    lines = ["defaults", " mode tcp", " timeout connect 60s", " timeout client 60s", " timeout server 60s"]
    for port, (target, source, header, _) in routes.items():
        lines += [f"listen l{port}", f" bind {NODE}:{port}", f" server s {NODE}:{target} source {source} {header}"]
    (node.home / "haproxy.cfg").write_text("\n".join(["global", " maxconn 100", *lines, ""]))
    with node, balancer, worker("/usr/sbin/haproxy", "-f", node.home / "haproxy.cfg"):
        eventually(lambda: all(f":{port} " in run("ss", "-ltn") for port in routes), "HAProxy does not listen")
        for port, (target, _, _, seen) in routes.items():
            if target in (node.port, balancer.port):
                with Remote(FIRST, port, NODE) as client:
                    client.socket = node.tls.wrap_socket(client.socket, server_hostname=NODE)
                    reply = client.call("CLIENT", "INFO").decode()
            else:
                curl = ("curl", "-sS", "--cacert", authority, "--interface", FIRST, "-d", '["CLIENT INFO"]')
                reply = run(*curl, f"https://{NODE}:{port}/v1/commands")
            contains(reply, f" addr={seen}:")


@scenario(only_marline=True)
def haproxy_names_its_clients_before_tls_to_nodes_and_balancers():
    """With both versions of its header, on both ports, if its address is in a trusted network."""
    in_namespace(check_haproxy)


@scenario(only_marline=True)
def remote_clients_of_a_balancer_are_not_local():
    """An open node refuses them, and failed logins and connections are limited by their own addresses."""
    in_namespace(check_balancer_beside_a_node)


@scenario(only_marline=True, quick=True)
def only_trusted_proxies_name_their_clients():
    """And no proxy names a local one. The main port of such a node answers no HTTP by default."""
    in_namespace(check_trust_in_headers)


@scenario(only_marline=True)
def a_client_whose_login_cannot_be_repeated_is_disconnected(_server):
    """It must not continue as the default user."""
    with Server(data="data") as server, Balancer([server]) as balancer, balancer.connect() as client:
        equal(server.call("ACL", "SETUSER", "app", "on", ">password", "~app:*", "+@all"), "OK")
        equal(server.call("SET", "other", "hidden"), "OK")
        equal(client.call("AUTH", "app", "password"), "OK")
        equal(server.call("ACL", "SETUSER", "app", "resetpass", ">changed"), "OK")
        server.kill()
        server.start()
        client.send(b"GET other\r\n")
        client.shutdown_write()
        equal(client.read_to_end(), b"")


@scenario(only_marline=True, quick=True)
def no_request_runs_behind_a_login_that_has_failed(server):
    equal(server.call("ACL", "SETUSER", "app", "on", ">password", "~*", "+@read"), "OK")
    with Balancer([server]) as balancer, balancer.connect() as client:
        equal(client.call("AUTH", "app", "password"), "OK")
        equal(server.call("ACL", "DELUSER", "app"), 1)
        client.send(b"MULTI\r\nSET k v\r\nEXEC\r\n")
        equal(client.read_to_end(), b"")
    equal(server.call("EXISTS", "k"), 0)


@scenario(only_marline=True, quick=True)
def settings_before_a_login_are_repeated_before_it(server):
    equal(server.call("ACL", "SETUSER", "app", "on", ">password", "~*", "+@read", "+@write"), "OK")
    with Balancer([server]) as balancer, balancer.connect() as client:
        for command in (["SELECT", 1], ["AUTH", "app", "password"], ["SET", "k", "v"]):
            equal(client.call(*command), "OK")
    contains(server.call("INFO", "keyspace").decode(), "db1:keys=1")


@scenario(only_marline=True, quick=True, counts_writes=True)
def a_blocked_client_that_has_left_takes_no_element_on_any_path(server):
    def wait_until_blocked(count):
        eventually(lambda: f"blocked_clients:{count}" in server.call("INFO").decode(), f"not {count} blocked clients")

    command = "BLMPOP 0 1 q LEFT"
    body = f'["{command}"]'
    post = f"POST /v1/commands HTTP/1.1\r\nHost: localhost\r\nContent-Length: {len(body)}\r\n\r\n{body}"
    with Balancer([server]) as balancer:
        for port, request in (
            (balancer.port, f"{command}\r\n"),
            (server.port + 100, post),
            (balancer.port + 100, post),
        ):
            with Connection(port) as client:
                client.send(request.encode())
                wait_until_blocked(1)
            wait_until_blocked(0)
    equal(server.call("ACL", "SETUSER", "worker", "on", ">password", "~*", "+@all"), "OK")
    with server.connect() as client:
        equal(client.call("AUTH", "worker", "password"), "OK")
        client.send(f"{command}\r\n".encode())
        wait_until_blocked(1)
        equal(server.call("ACL", "DELUSER", "worker"), 1)
        equal([server.call("RPUSH", "q", "job"), server.call("LLEN", "q")], [1, 1])
