"""The gateway and the balancer against RFC 9110 and RFC 9112."""

from balancing import Balancer
from harness import check, contains, equal, scenario
from http_gateway import Client, exchange

HOST = b"Host: localhost\r\n"


@scenario(only_marline=True)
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


@scenario(only_marline=True)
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
