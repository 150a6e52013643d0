"""The parameters and fields of a request, and the limits on its body."""

import json
import socket
from types import SimpleNamespace

from support.balancer import Balancer
from support.deployment import info
from support.harness import check, contains, equal, scenario
from support.http import Client, basic
from support.server import eventually


def head(server, length, *headers):
    """A connection that has sent the head of a PUT."""
    client = socket.create_connection((server.host, server.port + 100), timeout=20)
    framing = f"Content-Length: {length}" if length else "Transfer-Encoding: chunked"
    client.sendall("\r\n".join(["PUT /v1/kv/k HTTP/1.1", "Host: localhost", framing, *headers, "", ""]).encode())
    return client


def status(client):
    return int(client.recv(1 << 16).split()[1])


@scenario(only_marline=True, quick=True)
def an_expiry_is_obeyed_or_rejected_under_any_name(server):
    client = Client(server)
    for query, fields, expected in [
        ("ttl=600", {}, 600),
        ("EX=600", {}, 600),
        ("", {"TTL": 600}, 600),
        ("", {"expire": 600, "ttl": None}, 600),
        ("ttl=600", {"ttl": 600}, 600),
        ("_text=1", {"_example": 1, "ttl": None}, -1),
        ("text=1", {"example": 1, "expired": False, "expires_at": None}, -2),
        ("ttl=600", {"ttl": 5}, -2),
        ("ttl=600&ttl=5", {}, -2),
        ("px=600", {}, -2),
        ("", {"ttl": 0}, -2),
        ("expire=1h", {}, -2),
        ("ex=0&expires=never&px=", {}, -2),
        ("", {"ttl": 600, "expires_at": "tomorrow", "expire": True}, -2),
        ("", {"expires_in": 600}, -2),
        ("", {"ttlMs": 600}, -2),
        ("", {"ex": 0, "expire": False, "expires_at": ""}, -2),
    ]:
        requests = [("POST", "/v1/k", json.dumps({"value": "x", **fields}))] + [("PUT", "/v1/kv/k", "x")] * (not fields)
        for method, path, body in requests:
            server.call("DEL", "k")
            code, ttl = client.send(method, f"{path}?{query}", body)[0], server.call("TTL", "k")
            equal((code == 400, 600 if ttl > 500 else ttl), (expected == -2, expected), f"{method} {query} {fields}")
    equal(
        [client.send("PUT", f"/v1/kv/k?{it}", "x")[0] for it in ("ttl=", "ttl=0", "ttl=9&ttl_unit=s")], [400, 400, 400]
    )
    equal([client.send("POST", "/v1/k?ttl=", '{"value": 1}')[0], server.call("TTL", "k")], [400, -2])


@scenario(only_marline=True, quick=True)
def tagged_maps_differ_from_errors_and_binary_strings(server):
    client = Client(server)
    server.call("HSET", "a", "error", "none")
    server.call("HSET", "b", "base64", b"\xff")
    commands = ["HGETALL a", "MULTI", "HGETALL b", "HGETALL missing", "EXEC"]
    queued = ["OK", "QUEUED", "QUEUED"]
    binary = {"base64": "/w=="}
    objects = [{"error": "none"}, *queued, [{"base64": binary}, {}]]
    tagged = [{"map": [["error", "none"]]}, *queued, [{"map": [["base64", binary]]}, {"map": []}]]
    for query, expected in (("", objects), ("maps=objects", objects), ("maps=tagged", tagged)):
        equal(client.json("POST", f"/v1/commands?{query}", commands), (200, expected), query)
    equal(client.json("POST", "/v1/commands?maps=pairs", commands)[0], 400)


# Each request, and the parameters that it honours beside `readonly`.
REQUESTS = [
    ("GET", "/v1/kv/lock", None, "db"),
    ("HEAD", "/v1/kv/lock", None, "db"),
    ("PUT", "/v1/kv/lock", "1", "db ttl type"),
    ("PATCH", "/v1/kv/doc", '{"a": 1}', "db"),
    ("DELETE", "/v1/kv/lock", None, "db"),
    ("GET", "/v1/lock", None, "db"),
    ("POST", "/v1/lock", '{"value": 1}', "db ttl type"),
    ("DELETE", "/v1/lock", None, "db"),
    ("GET", "/v1/keys", None, "db prefix cursor limit"),
    ("POST", "/v1/commands", '["DEL lock"]', "db maps"),
    ("POST", "/v1/watch", '["DEL lock"]', "db every maps"),
    ("GET", "/v1/cluster", None, ""),
    ("GET", "/v1/nodes", None, ""),
]
VALUES = {
    "db": "0",
    "ttl": "5",
    "type": "string",
    "prefix": "a",
    "cursor": "0",
    "limit": "1",
    "every": "1",
    "maps": "tagged",
}


def check_refusals(server, client):
    equal(server.call("SET", "lock", "held"), "OK")
    for method, path, body, known in REQUESTS:
        unknown = ["nx", "ifeq=x", "database=2", "pattern=a*", "%6Ex=1", "_=1&NX", "=1"]
        unknown += [f"{name}={value}" for name, value in VALUES.items() if name not in known.split()]
        repeated = [f"{name}={VALUES[name]}&{name.upper()}={VALUES[name]}" for name in known.split()]
        for queries, reason in (
            (unknown, b"unknown parameter"),
            ([*repeated, "readonly=false&readonly=true"], b"repeated"),
        ):
            for query in queries:
                status, text, _ = client.send(method, f"{path}?{query}", body)
                equal((status, reason in text or method == "HEAD"), (400, True), f"{method} {path}?{query}")
    for method, path, body, reason in (
        ("POST", "/v1/lock", '{"value": 1, "nx": true}', "unknown field 'nx'"),
        ("POST", "/v1/lock", '{"value": 1, "db": 2}', "unknown field 'db'"),
        ("POST", "/v1/lock", '{"value": 1, "value": 2}', "'value' is repeated"),
        ("POST", "/v1/lock", '{"value": 1, "ttl": 5, "\\u0074tl": null}', "'ttl' is repeated"),
        ("POST", "/v1/lock", '{"key": "other", "value": 1}', "'key' differs"),
        ("POST", "/v1/lock", '{"value": 1,}', "the body must be"),
        ("POST", "/v1/lock", '{"value": 1} {"nx": true}', "the body must be"),
        ("POST", "/v1/lock?type=hash", '{"value": 1}', "'type' must be"),
        ("PUT", "/v1/kv/lock?type=hash", "1", "'type' must be"),
        ("DELETE", "/v1/lock", '{"ifeq": "mine"}', "unknown field 'ifeq'"),
        ("DELETE", "/v1/kv/lock", "ifeq=mine", "accepts no body"),
        ("GET", "/v1/keys", '{"prefix": "a"}', "unknown field 'prefix'"),
        ("GET", "/v1/keys?prefix=%", None, "malformed"),
    ):
        status, text, _ = client.send(method, path, body)
        equal(status, 400, f"{method} {path} {body}")
        contains(text.decode(), reason)
    equal([server.call("GET", "lock"), server.call("TTL", "lock"), server.call("DBSIZE")], [b"held", -1, 1])


@scenario(only_marline=True, quick=True)
def unknown_unused_and_repeated_parameters_and_fields_are_refused(server):
    check_refusals(server, Client(server))
    with Balancer([server]) as balancer:
        for port in (balancer.port, balancer.port - 100):
            check_refusals(server, Client(SimpleNamespace(host=server.host, port=port)))


@scenario(only_marline=True, quick=True)
def names_that_begin_with_an_underscore_and_parameters_of_probes_are_ignored(server):
    client = Client(server)
    equal(client.json("POST", "/v1/a%20b+?_=1&_=2&&%5Fx", {"_id": [{}], "key": "a b+", "value": "1"})[0], 200)
    equal(client.json("GET", "/v1/keys?prefix=a+b%2B&_t=5", {"_id": 1})[1]["keys"], ["a b+"])
    equal(client.json("DELETE", "/v1/a%20b+?", {})[0], 200)
    for path in ("/healthz", "/readyz", "/metrics", "/openapi.json", "/page/page.js"):
        equal(client.send("GET", f"{path}?v=1&v=2")[0], 200, path)


@scenario(only_marline=True, quick=True)
def a_star_in_any_line_of_if_none_match_keeps_a_lock(server):
    equal(server.call("SET", "k", "owner"), "OK")
    for first in ("*", '"other"'):
        with head(server, 1, f"If-None-Match: {first}", "If-None-Match: *") as client:
            client.sendall(b"x")
            equal(status(client), 412, first)
    equal(server.call("GET", "k"), b"owner")


@scenario(only_marline=True, quick=True)
def a_request_selects_its_database(server):
    client = Client(server)
    equal(client.send("PUT", "/v1/kv/k?db=2", "two", If_None_Match="*")[0], 204)
    equal(client.json("GET", "/v1/k?db=2"), (200, {"key": "k", "value": "two"}))
    equal(client.json("GET", "/v1/keys?db=2")[1]["keys"], ["k"])
    equal(client.json("POST", "/v1/commands?db=2&readonly=true", [["GET", "k"]]), (200, ["two"]))
    equal([client.send("DELETE", f"/v1/kv/k?db={db}")[0] for db in (0, 16, "x", -1, "2&db=1")], [404, *[400] * 4])
    equal([client.send("GET", f"/v1/kv/k{query}")[0] for query in ("", "?db=", "?db=00")], [404, 400, 404])
    equal(server.call("ACL", "SETUSER", "app", "on", ">secret", "~*", "+@all", "-select"), "OK")
    limited = Client(server, basic("app", "secret"))
    equal([limited.send("PUT", f"/v1/kv/k?db={db}", "x")[0] for db in (2, 0)], [403, 204])
    equal(client.send("GET", "/v1/kv/k?db=2")[1], b"two")


@scenario(only_marline=True, quick=True)
def a_long_body_is_read_only_with_valid_credentials(server):
    equal(server.call("ACL", "SETUSER", "app", "on", ">secret", "~*", "+@all"), "OK")
    right, wrong = (f"Authorization: {basic('app', word)}" for word in ("secret", "wrong"))
    with server.connect() as admin:
        equal(admin.call("ACL", "SETUSER", "default", ">other"), "OK")
        for headers in ([], [wrong], [wrong, "Expect: 100-continue"]):
            with head(server, 400 << 20, *headers) as client:
                equal(status(client), 401)
        with head(server, None) as client:
            client.sendall(b"10000000\r\n")
            equal(status(client), 401)
        with head(server, 3 << 20, right, "Expect: 100-continue") as client:
            equal(status(client), 100)
            client.sendall(bytes(3 << 20))
            equal(status(client), 204)
        with Balancer([server]) as balancer:
            for target in (server, SimpleNamespace(host=server.host, port=balancer.port)):
                equal(Client(target).send("PUT", "/v1/kv/k", bytes(30 << 20))[0], 401)
                equal(Client(target, basic("app", "secret")).send("PUT", "/v1/kv/k", bytes(2 << 20))[0], 204)
        client = Client(server, basic("app", "secret"))
        equal([client.send("PUT", "/v1/kv/k", bytes(size << 20))[0] for size in (4, 5)], [204, 204])
        equal(admin.call("STRLEN", "k"), 5 << 20)
        equal(admin.call("ACL", "SETUSER", "default", "nopass"), "OK")


@scenario(only_marline=True, quick=True)
def a_body_is_limited_like_the_input_of_other_clients(server):
    equal(server.call("CONFIG", "SET", "client-query-buffer-limit", "10mb", "maxmemory-clients", "6mb"), "OK")
    with head(server, 11 << 20) as client:
        equal(status(client), 413)
    with head(server, 9 << 20) as one, head(server, 9 << 20) as other:
        one.sendall(bytes(4 << 20))
        eventually(lambda: int(info(server)["mem_clients_normal"]) > 4 << 20, "the body is not counted")
        other.sendall(bytes(3 << 20))
        eventually(lambda: info(server)["evicted_clients"] == "1", "no client is evicted")
        other.sendall(bytes(1 << 20))


@scenario(only_marline=True, quick=True)
def the_balancer_lists_its_nodes_under_all_names_or_those_of_http_hosts(server):
    def get(path, host):
        with socket.create_connection(("127.0.0.1", balancer.port), timeout=20) as client:
            client.sendall(f"GET {path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n".encode())
            return b"".join(iter(lambda: client.recv(1 << 16), b"")).decode()

    with Balancer([server], ["--http-hosts", "store.example"]) as balancer:
        for path, host in (("/", "localhost"), ("/", "Store.example:9000"), ("/health", "other.example")):
            contains(get(path, host), server.address)
        refused = get("/", "other.example")
        check(refused.startswith("HTTP/1.1 421 ") and server.address not in refused, refused)
        contains(get("/metrics", "other.example"), "HTTP/1.1 200 ")
    with Balancer([server]) as balancer:
        contains(get("/", "other.example"), server.address)
