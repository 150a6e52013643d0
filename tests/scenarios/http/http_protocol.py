"""The gateway and the balancer against RFC 9110 and RFC 9112, and HTTP on their main ports."""

import json

from support.balancer import Balancer
from support.harness import check, contains, equal, run, scenario
from support.http import Client, exchange
from support.server import Connection, Server

HOST = b"Host: localhost\r\n"


@scenario(only_marline=True, quick=True)
def conditions_are_evaluated_as_rfc_9110_demands(server):
    """Strong and weak comparison, the order of the conditions, and missing keys."""
    client = Client(server)
    tag = client.send("PUT", "/v1/kv/k", b"1")[2]["ETag"]
    for method, key, conditions, status in [
        ("PUT", "k", {"If_Match": f"W/{tag}"}, 412),
        ("GET", "k", {"If_Match": f"W/{tag}"}, 412),
        ("GET", "k", {"If_None_Match": f"W/{tag}"}, 304),
        ("GET", "k", {"If_Match": tag, "If_None_Match": tag}, 304),
        ("GET", "k", {"If_Match": '"other"', "If_None_Match": tag}, 412),
        ("PUT", "k", {"If_Match": tag, "If_None_Match": tag}, 412),
        ("PUT", "k", {"If_Match": f'"other", {tag}'}, 204),
        ("PUT", "none", {"If_Match": "*"}, 412),
        ("GET", "none", {"If_Match": "*"}, 404),
        ("DELETE", "none", {"If_Match": tag}, 404),
    ]:
        received = client.send(method, f"/v1/kv/{key}", b"1" if method == "PUT" else None, **conditions)[0]
        equal(received, status, f"{method} {key} {conditions}")
    headers = client.send("GET", "/v1/kv/k", If_None_Match=tag)[2]
    equal((headers["ETag"], headers["Cache-Control"]), (tag, "no-cache"))
    lines = b'If-None-Match: "other"\r\nIf-None-Match: %s\r\n' % tag.encode()
    contains(exchange(server, b"GET /v1/kv/k HTTP/1.1\r\n" + HOST + lines + b"\r\n"), b"HTTP/1.1 304 ")


@scenario(only_marline=True, quick=True)
def messages_are_framed_as_rfc_9112_demands(server):
    """At a node and through the balancer."""
    equal(server.call("SET", "k", "v"), "OK")
    get, put = b"GET /v1/kv/k HTTP/1.1\r\n", b"PUT /v1/kv/k HTTP/1.1\r\n" + HOST
    chunked = put + b"Transfer-Encoding: chunked\r\n\r\n"
    with Balancer([server]) as balancer:
        balancer.host = server.host
        for target in (server, balancer):
            for request, status in [
                (get + HOST + b"User-Agent: caf\xe9\r\n\r\n", 200),
                (get + b"Host: a b\r\n\r\n", 400),
                (b"GET http://other.example/v1/kv/k HTTP/1.1\r\n" + HOST + b"\r\n", 421),
                (b"GET HTTP://localhost/v1/kv/k HTTP/1.1\r\nHost: other.example\r\n\r\n", 200),
                (b"OPTIONS * HTTP/1.1\r\n" + HOST + b"\r\n", 204),
                (put + b"Transfer-Encoding: chunked\xc2\xa0\r\n\r\n0\r\n\r\n", 400),
                (put + b"Content-Length: \xc2\xa01\r\n\r\nx", 400),
                (chunked + b"\r\n\r\n", 400),
                (chunked + b"0\r\n\n\r\n", 400),
            ]:
                equal(exchange(target, request)[:12], b"HTTP/1.1 %d" % status, request)
            for path in (b"/v1/kv/k", b"/healthz"):
                old = b"GET %s HTTP/1.0\r\n" % path
                responses = exchange(target, old + b"Connection: keep-alive\r\n\r\n" + (old + b"\r\n") * 2)
                _, first, second = responses.split(b"HTTP/1.1 200")
                contains(first, b"Connection: keep-alive\r\n")
                contains(second, b"Connection: close\r\n")
            closing = get + HOST + b"Connection: close\r\nConnection: other\r\n\r\n"
            check(exchange(target, closing * 2).count(b"HTTP/1.1 200") == 1, "the connection stays open")
    equal(server.call("GET", "k"), b"v")


def first_bytes(port, request):
    with Connection(port) as client:
        client.send(request)
        return client.read_bytes(12)


@scenario(only_marline=True, quick=True)
def the_main_port_answers_http(server):
    """With the checks of the gateway, and without changing what commands do."""
    with Balancer([server]) as balancer:
        for port in (server.port, balancer.port):
            url, value = f"localhost:{port}", f"value of {port}"
            body = ["-H", "Content-Type: application/json", "-d", json.dumps({"value": value})]
            equal(json.loads(run("curl", "-sSf", "-X", "POST", f"{url}/v1/my_key", *body)), {"ok": True})
            equal(run("curl", "-sSf", f"{url}/v1/kv/my_key", f"{url}/v1/kv/my_key"), value * 2)
            contains(run("curl", "-sSf", "-H", "Accept: text/html", url), "<!doctype html>")
            contains(run("curl", "-sSf", url), "Healthy")
            for header, status in ((b"Host: other.example\r\n", 421), (HOST + b"Origin: http://other\r\n", 403)):
                equal(first_bytes(port, b"DELETE /v1/my_key HTTP/1.1\r\n%s\r\n" % header), b"HTTP/1.1 %d" % status)
            for path in ("health", "healthz", "livez", "readyz"):
                run("curl", "-sSf", "-H", "Host: other.example", f"{url}/{path}", f"localhost:{port + 100}/{path}")
            with Connection(port) as client, Connection(port) as other:
                client.send(b"GET /v1/my_key\r\nGET /v1/my_key HTTP/1.1\r\n" + HOST + b"\r\n")
                equal(client.read_to_end(), b"$-1\r\n-ERR Protocol error: this port does not speak HTTP\r\n")
                equal(other.call("GET", "my_key"), value.encode())
    state = json.loads(run("curl", "-sSf", server.address))
    equal((state["tcp_port"], state["db0"]["keys"]), (server.port, 1))
    with server.connect() as admin:
        equal(admin.call("ACL", "SETUSER", "default", "off"), "OK")
        equal(first_bytes(server.port, b"GET / HTTP/1.1\r\n" + HOST + b"\r\n"), b"HTTP/1.1 401")
        equal(admin.call("ACL", "SETUSER", "default", "on"), "OK")


@scenario(only_marline=True, quick=True)
def http_on_the_main_port_follows_the_options(server):
    """A balancer without it does not hand HTTP to the main port of a node either."""
    for options, expected in [
        (["--http-on-main-port", "no"], b"-ERR Protoco"),
        (["--http-port", "0"], b"-ERR Protoco"),
        (["--http-port", "0", "--http-on-main-port", "yes"], b"HTTP/1.1 404"),
    ]:
        request = b"GET /v1/k HTTP/1.1\r\n" + HOST + b"\r\n"
        with Server(options=options) as node:
            equal(first_bytes(node.port, request), expected, options)
        balancer = Balancer([server], options)
        if "--http-port" in options:
            del balancer.command[6:8]
        with balancer:
            equal(first_bytes(balancer.port, request), expected, options)


@scenario(only_marline=True, options=("--announce", "db1:8001"), quick=True)
def a_standalone_node_answers_to_its_announced_name(server):
    equal(server.call("SET", "k", "v"), "OK")
    for host, status in ((b"db1", 200), (b"db2", 421)):
        contains(exchange(server, b"GET /v1/kv/k HTTP/1.1\r\nHost: %s\r\n\r\n" % host), b"HTTP/1.1 %d " % status)
