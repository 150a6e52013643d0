"""HTTP: keys, conditions, users and monitoring, malformed requests, and clusters."""

import json
import re
import socket
import subprocess
import threading
import time
from urllib.parse import quote

from support.cluster import Cluster, encrypt
from support.harness import check, contains, equal, run, scenario
from support.http import Client, basic, exchange
from support.server import ROOT, Server, eventually, free_port
from support.tools import secret_file


def path_of(key):
    return f"/v1/kv/{quote(key, safe='')}"


@scenario(only_marline=True, quick=True)
def keys_over_http(server):
    """Any bytes in keys and values, conditions, expiry, JSON, and lists of keys and commands."""
    client = Client(server)
    for key in (b"a/b", b"\0\xff ?#%&", b"k" * 65_536, "ключ".encode()):
        value = key[::-1] + b"\r\n\r\n"
        status, _, headers = client.send("PUT", path_of(key), value)
        equal(status, 204)
        status, body, again = client.send("GET", path_of(key))
        equal((status, body, again["ETag"]), (200, value, headers["ETag"]))
        equal(client.send("GET", path_of(key), If_None_Match=headers["ETag"])[0], 304)
        status, body, head = client.send("HEAD", path_of(key))
        equal((status, body, head["Content-Length"]), (200, b"", str(len(value))))
        equal(client.send("DELETE", path_of(key), If_Match='"other"')[0], 412)
        equal([client.send("DELETE", path_of(key))[0] for _ in "ab"], [204, 404])
    equal(client.send("PUT", "/v1/kv/t?ttl=100", b"")[0], 204)
    check(0 < server.call("TTL", "t") <= 100, "the key does not expire")
    equal(client.send("PUT", "/v1/kv/t?ttl=x", b"")[0], 400)
    equal([client.send("PUT", "/v1/kv/new", b"1", If_None_Match="*")[0] for _ in "ab"], [204, 412])
    equal(client.json("POST", "/v1/user:1", {"value": "Zoë", "ttl": 500}), (200, {"ok": True}))
    equal(client.json("GET", "/v1/user:1"), (200, {"key": "user:1", "value": "Zoë"}))
    equal(client.json("POST", "/v1/user:1", {"valu": 1})[0], 400)
    commands = [["MSET", "p:1", 1, "p*2", 2], ["INCR", "p:1"], ["GET", "none"], ["GET"], ["MULTI"], ["GET", "p:1"], ["EXEC"]]
    status, replies = client.json("POST", "/v1/commands", commands)
    contains(replies.pop(3)["error"], "wrong number of arguments")
    equal((status, replies), (200, ["OK", 2, None, "OK", "QUEUED", ["2"]]))
    equal(client.json("GET", "/v1/keys?prefix=p*")[1], {"keys": ["p*2"], "cursor": None})
    equal(client.json("POST", "/v1/commands", ['SET line "a\\x20b"', ["GET", "line"]]), (200, ["OK", "a b"]))
    for command in ('GET "a', " ", 1, {}):
        equal(client.json("POST", "/v1/commands", [command])[0], 400)
    # A transaction ends with its request.
    equal(client.json("POST", "/v1/commands", [["MULTI"], ["SET", "p:1", "x"]]), (200, ["OK", "QUEUED"]))
    equal(client.json("GET", "/v1/p:1")[1]["value"], "2")


@scenario(only_marline=True, quick=True)
def large_values_over_http(server):
    """A client that waits for `100 Continue`, chunks, and a value beyond the limit."""
    (server.home / "value").write_bytes(b"0123456789" * 2_000_000)
    url = f"http://{server.host}:{server.port + 100}/v1/kv/large"
    for options in ([], ["-H", "Transfer-Encoding: chunked"]):
        run("curl", "-sSf", "-T", server.home / "value", *options, url)
        run("curl", "-sSf", "-o", server.home / "copy", url)
        check((server.home / "copy").read_bytes() == (server.home / "value").read_bytes(), "the value has changed")
        server.call("DEL", "large")
    server.call("CONFIG", "SET", "proto-max-bulk-len", "1mb")
    done = subprocess.run(["curl", "-s", "-T", server.home / "value", url, "-w", "%{http_code}"], capture_output=True, text=True)
    contains(done.stdout, "413")


@scenario(only_marline=True, quick=True)
def documented_http_requests(server):
    """The commands of the guides and their output."""
    page = "".join((ROOT / "docs" / name).read_text() for name in ("http.md", "documents.md"))
    page = page.replace(":8101", f":{server.port + 100}")
    commands = "".join(re.findall(r"```console\n(.*?)```", page, re.DOTALL)).split("$ ")[1:]
    check(len(commands) > 8, f"{len(commands)} commands")
    for command in commands:
        line, _, output = command.partition("\n")
        equal(run("sh", "-c", line.replace("curl", "curl -sS", 1)).strip(), output.strip(), line)


@scenario(only_marline=True, quick=True)
def malformed_http_requests_get_a_status(server):
    """And the next request of another client is answered. All requests before the malformed one are."""
    host = b"Host: localhost\r\n"
    good = b"GET /healthz HTTP/1.1\r\n" + host + b"\r\n"
    equal(exchange(server, good * 1000).count(b"HTTP/1.1 200 OK"), 1000, "responses to pipelined requests")
    for request, status in [
        (b"POST /v1/a HTTP/1.1\r\n" + host + b"Content-Length: 5\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n", 400),
        (b"GET / HTTP/1.1\r\n" + host + b"a: " + b"x" * 300_000 + b"\r\n\r\n", 431),
        (b"GET /v1/kv/%zz HTTP/1.1\r\n" + host + b"\r\n", 400),
        (b"GET /nothing HTTP/1.1\r\n" + host + b"\r\n", 404),
        (b"PATCH /v1/a HTTP/1.1\r\n" + host + b"\r\n", 405),
        (b"PATCH /v1/kv/a HTTP/1.1\r\n" + host + b"\r\n", 415),
        (b"GET / HTTP/1.1\r\nHost: other.example\r\n\r\n", 421),
        (b"POST /v1/a HTTP/1.1\r\nOrigin: http://other.example\r\n" + host + b"Content-Length: 0\r\n\r\n", 403),
        (b"POST /v1/commands HTTP/1.1\r\n" + host + b"Content-Length: 2\r\n\r\n[1", 400),
        (b'POST /v1/commands HTTP/1.1\r\n' + host + b'Content-Length: 14\r\n\r\n[["MONITOR"]]  ', 400),
        (b"SET a b\r\n\r\n", 505),
        (b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03\n\n", 400),
    ]:
        answer = exchange(server, good + request)
        first, _, rest = answer.partition(b'{"status":"ok"}\n')
        check(first.startswith(b"HTTP/1.1 200 "), f"{answer[:300]!r}")
        check(rest.startswith(b"HTTP/1.1 %d " % status), f"{request[:60]!r}: {rest[:300]!r}")
        equal(Client(server).send("GET", "/healthz")[0], 200)
    equal(server.call("GET", "a"), None)


@scenario(only_marline=True, quick=True)
def a_wrong_method_gets_the_allowed_ones_in_the_body(server):
    """Unlike the header `Allow`, curl shows the body by default."""
    status, problem = Client(server).json("PUT", "/v1/a", {})
    equal((status, problem["detail"]), (405, "this path allows only GET, HEAD, POST, DELETE"))


@scenario(only_marline=True, quick=True)
def users_have_the_same_rights_over_http(server):
    """Basic authentication and tokens; one connection with several users, as proxies have."""
    secret = secret_file(server, "keys", "id HS256 issuer a-secret-with-more-than-32-characters\n")
    server.options += ["--token-keys", secret]
    server.terminate()
    server.start()
    for user in ("app on >app-password ~app:* +@all -@dangerous", "monitoring on >m-password +info", "admin on >a ~* &* +@all"):
        equal(server.call("ACL", "SETUSER", *user.split()), "OK")
    with server.connect() as admin:
        equal(admin.call("AUTH", "admin", "a"), "OK")
        equal(admin.call("ACL", "SETUSER", "default", "off"), "OK")
        client, app = Client(server), basic("app", "app-password")
        status, _, headers = client.send("GET", "/v1/kv/app:1")
        equal(status, 401)
        contains(headers["WWW-Authenticate"], "Basic")
        equal(client.send("PUT", "/v1/kv/app:1", b"x" * 100_000)[0], 401)
        equal(client.send("GET", "/healthz")[0], 200)
        equal(client.send("PUT", "/v1/kv/app:1", b"1", Authorization=app)[0], 204)
        equal(client.send("PUT", "/v1/kv/other", b"1", Authorization=app)[0], 403)
        equal(client.send("GET", "/metrics", Authorization=app)[0], 403)
        status, text, _ = client.send("GET", "/metrics", Authorization=basic("monitoring", "m-password"))
        equal(status, 200)
        contains(text.decode(), "\nredis_commands_total{cmd=\"set\"}")
        equal(client.send("GET", "/v1/kv/app:1", Authorization=basic("monitoring", "m-password"))[0], 403)
        # The connection has forgotten the last user.
        equal(client.send("GET", "/v1/kv/app:1")[0], 401)
        equal(client.send("GET", "/v1/kv/app:1", Authorization=basic("app", "wrong"))[0], 401)
        equal(client.send("GET", "/v1/kv/app:1", Authorization="Digest x")[0], 401)
        token = run(server.binary, "token", "--user", "app", "--scope", "read:app:*", "--ttl", "1h", "--key-file", secret).strip()
        equal(client.send("GET", "/v1/kv/app:1", Authorization=f"Bearer {token}")[:2], (200, b"1"))
        equal(client.send("PUT", "/v1/kv/app:1", b"2", Authorization=f"Bearer {token}")[0], 403)
        equal(admin.call("ACL", "SETUSER", "default", "on"), "OK")


@scenario(only_marline=True, quick=True)
def http_over_tls(server):
    """curl with the certificate of the authority."""
    server.terminate()
    authority = encrypt(server)
    server.start()
    url = f"https://{server.host}:{server.port + 100}/v1/kv/a"
    run("curl", "-sSf", "--cacert", authority, "-X", "PUT", "-d", "1", url)
    equal(run("curl", "-sSf", "--cacert", authority, url), "1")


@scenario(only_marline=True)
def http_on_a_cluster(_server):
    """Concurrent changes with conditions lose nothing, and a node without a majority is not ready."""
    with Cluster() as cluster:
        cluster.wait_until_ready()
        equal(Client(cluster.nodes[0]).send("PUT", "/v1/kv/n", b"0")[0], 204)

        def increment(node, failures):
            client = Client(node)
            for _ in range(10):
                while True:
                    status, value, headers = client.send("GET", "/v1/kv/n")
                    status = client.send("PUT", "/v1/kv/n", b"%d" % (int(value) + 1), If_Match=headers["ETag"])[0]
                    if status == 204:
                        break
                    if status != 412:
                        failures.append(status)
        failures = []
        threads = [threading.Thread(target=increment, args=(node, failures)) for node in cluster.nodes * 2]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
        equal(failures, [], "unexpected responses")
        equal(Client(cluster.nodes[1]).send("GET", "/v1/kv/n")[1], b"60")
        status, nodes = Client(cluster.nodes[0]).json("GET", "/v1/nodes")
        equal((status, [node["is_reachable"] for node in nodes]), (200, [True] * 3))
        equal(Client(cluster.nodes[0]).json("GET", "/v1/cluster")[1]["cluster_state"], "ok")
        equal(Client(cluster.nodes[2]).send("GET", "/readyz")[0], 200)
        for node in cluster.nodes[:2]:
            node.kill()
        eventually(lambda: Client(cluster.nodes[2]).send("GET", "/readyz")[0] == 503, "the node is still ready", 20)
        equal(Client(cluster.nodes[2]).send("GET", "/healthz")[0], 200)
        equal(Client(cluster.nodes[2]).send("PUT", "/v1/kv/n", b"0")[0], 503)


@scenario(only_marline=True, seconds=240)
def responses_are_as_described(seed):
    """Generated requests, valid and invalid, get the responses of /openapi.json."""
    with Cluster() as cluster:
        # Any key may have another version than a generated request demands. The last path has no end.
        run(ROOT / ".venv/bin/schemathesis", "run", f"http://127.0.0.1:{cluster.ports[0] + 100}/openapi.json", "--seed", seed,
            "--exclude-checks", "positive_data_acceptance", "--exclude-path", "/v1/watch", "--max-examples", 100,
            "--request-timeout", 30, "--generation-database", "none", timeout=110)
        for node in cluster.nodes:
            node.check_not_exited()


@scenario(only_marline=True)
def commands_are_repeated(server):
    """Each round is a line, until the client leaves."""
    client = Client(server)
    client.connection.request("POST", "/v1/watch", json.dumps([["INCR", "n"], ["GTE"]]))
    response = client.connection.getresponse()
    rounds = [json.loads(response.readline()) for _ in range(3)]
    equal([number for number, _ in rounds], [1, 2, 3])
    contains(rounds[0][1]["error"], "unknown command")
    response.close()
    client.connection.close()

    def has_ended():
        count = server.call("GET", "n")
        time.sleep(1.5)
        return server.call("GET", "n") == count
    eventually(has_ended, "the rounds continue after the client has left", 1)
    for path, body in (("/v1/watch?every=0", [["PING"]]), ("/v1/watch?every=x", [["PING"]]), ("/v1/watch", [])):
        equal(Client(server).json("POST", path, body)[0], 400)


@scenario(only_marline=True, quick=True)
def http_port_is_optional(server):
    """A taken default port is only a warning, a chosen one an error; 0 disables HTTP."""
    with socket.create_server((server.host, free_port() + 100)) as taken:
        port = taken.getsockname()[1]
        with Server(port=port - 100) as other:
            eventually(lambda: "no HTTP: cannot listen" in other.log_text(), "there is no warning")
        chosen = subprocess.run([server.binary, "--port", "0", "--data", "none", "--http-port", str(port)],
                                capture_output=True, text=True, timeout=20)
        equal(chosen.returncode, 1, "exit code")
        contains(chosen.stderr, "see --http-port")
    with Server(options=["--http-port", "0"]) as other, socket.socket() as client:
        check(client.connect_ex((other.host, other.port + 100)) != 0, "something listens")
