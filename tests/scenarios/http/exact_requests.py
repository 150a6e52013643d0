"""Replies in JSON keep every byte, and no header that changes the meaning of a write is ignored."""

import base64
import gzip
import json

from support.deployment import expect
from support.harness import equal, run, scenario
from support.http import Client
from support.server import marline_binary


def binary(data):
    return {"base64": base64.b64encode(data).decode()}


@scenario(only_marline=True, quick=True)
def a_map_with_a_key_that_is_no_text_is_an_array_of_pairs(deployment):
    front = deployment.front
    front.call("HSET", "h", 'a:,"\\', b"\xfe", b"\xff", "[", "z", "{")
    front.call("XADD", b"\xff", "1", "f", "v")
    front.call("HSET", "text", "f", b"\xff")
    for command, reply in (
        (["HGETALL", "h"], [['a:,"\\', binary(b"\xfe")], [binary(b"\xff"), "["], ["z", "{"]]),
        (["HGETALL", "text"], {"f": binary(b"\xff")}),
        (["EVAL", "return {{ok='\\255'}, {big_number='abc'}}", "0"], [binary(b"\xff"), "abc"]),
        (["EVAL", "return {{map={[{1}]={map={a={2}}}}}, 3}", "0"], [[[[1], {"a": [2]}]], 3]),
        (["EVAL", "return {map={[{err='ERR x'}]=1}}", "0"], [[{"error": "ERR x"}, 1]]),
    ):
        equal(Client(front).json("POST", "/v1/commands", [command]), (200, [reply]))
        equal(json.loads(run(marline_binary(), "cli", "-p", front.port, "--json", *command)), reply)
    streams = Client(front).json("POST", "/v1/commands", [["XREAD", "STREAMS", binary(b"\xff"), "0"]])
    equal(streams, (200, [[[binary(b"\xff"), [["1-0", ["f", "v"]]]]]]))


@scenario(only_marline=True, quick=True)
def a_write_with_a_header_that_cannot_be_obeyed_is_refused(server):
    client, date = Client(server), "Sat, 29 Oct 1994 19:43:31 GMT"
    server.call("SET", "k", "whole")
    put, post = ("PUT", "/v1/kv/k", "part"), ("POST", "/v1/k", '{"value": "part"}')
    delete, commands = ("DELETE", "/v1/kv/k", None), ("POST", "/v1/commands", '[["GET", "k"], ["DEL", "k"]]')

    def encoded(encode):
        return [(method, path, encode(body.encode())) for method, path, body in (put, post, commands)]

    for header, status, writes in (
        ({"Content-Range": "bytes 3-6/7"}, 400, [put, post, delete]),
        ({"Content-Range": "bytes 0-3/7"}, 400, [put, post, delete]),
        ({"Range": "bytes=3-"}, 400, [put, post, delete]),
        ({"Upload-Offset": "3"}, 400, [put, post, delete]),
        ({"Content-Type": "multipart/byteranges; boundary=b"}, 400, [put, post]),
        ({"Content-Encoding": "gzip"}, 415, encoded(gzip.compress)),
        ({"Content-Transfer-Encoding": "Base64"}, 415, encoded(base64.b64encode)),
        ({"Content-Transfer-Encoding": "quoted-printable"}, 415, encoded(lambda it: it.replace(b"a", b"=61") + b"=")),
        ({"If-Unmodified-Since": date}, 400, [put, post, delete, commands]),
        ({"X-HTTP-Method-Override": "GET"}, 400, [put, post, delete, commands]),
        ({"X-HTTP-Method-Override": "DELETE"}, 400, [put, post]),
    ):
        equal([client.send(*write, **header)[0] for write in writes], [status] * len(writes), header)
        equal(client.send("GET", "/v1/kv/k", **header)[:2], (200, b"whole"))
    for header in ({"If-Match": '"1"'}, {"If-None-Match": "*"}):
        equal(client.send(*commands, **header)[0], 400, header)
    for line in (
        "APPEND k x",
        "SET k x NX",
        "SET k x EX 5 GET",
        "SET k x KEEPTTL GET",
        "ZADD z INCR 1 m",
        "PUBLISH c m",
    ):
        equal(client.json("POST", "/v1/commands", ["GET k", line], Idempotency_Key='"1"')[0], 400, line)
    expect(server, ("GET k", b"whole"))
    equal(client.send(*put, Content_Encoding="identity", If_Match="*", If_Unmodified_Since=date)[0], 204)


@scenario(only_marline=True)
def a_content_encoding_that_leaves_the_body_as_it_is_is_accepted(server):
    for encoding in ("UTF-8", "utf8", "ISO-8859-1", "us-ascii", "binary", "none", "windows-1252", "8bit", "UTF-8; q=1"):
        equal(Client(server).send("PUT", "/v1/kv/k", encoding, Content_Encoding=encoding)[0], 204)
        equal(server.call("GET", "k"), encoding.encode())
    equal(Client(server).send("PUT", "/v1/kv/k", "v", Content_Encoding="utf-8, gzip")[0], 415)


@scenario(only_marline=True, quick=True)
def commands_that_only_read_accept_every_header(server):
    server.call("SET", "k", "v")
    reads = ["MULTI", "GET k", "EXEC", ["EVAL_RO", "return 1", "0"]]
    for header in (
        {"Idempotency-Key": '"1"'},
        {"If-Match": '"1"'},
        {"If-None-Match": "*"},
        {"If-Unmodified-Since": "Sat, 29 Oct 1994 19:43:31 GMT"},
        {"Range": "bytes=3-"},
        {"Content-Encoding": "gzip"},
        {"X-HTTP-Method-Override": "GET"},
    ):
        equal(Client(server).json("POST", "/v1/commands", reads, **header), (200, ["OK", "QUEUED", ["v"], 1]), header)
        watch = Client(server).connection
        watch.request("POST", "/v1/watch", '["GET k"]', header)
        equal(watch.getresponse().readline().strip(), b'["v"]', header)
        watch.close()


@scenario(only_marline=True, quick=True)
def a_write_is_accepted_if_its_headers_do_not_change_its_effect(server):
    put, post = ("PUT", "/v1/kv/k", "new"), ("POST", "/v1/k", '{"value": "new"}')
    delete, commands = ("DELETE", "/v1/kv/k", None), ("POST", "/v1/commands", '["SET k new EX 100", "SADD s m"]')
    for header, writes in (
        ({"Idempotency-Key": '"1"'}, [put, post, delete, commands]),
        ({"Content-Range": "bytes 0-2/3"}, [put, commands]),
        ({"Range": "bytes=0-"}, [put, post, delete, commands]),
        ({"Range": "bytes=3-"}, [commands]),
        ({"Content-Encoding": "gzip"}, [post, delete, commands]),
        ({"Content-Transfer-Encoding": "base64"}, [post, delete, commands]),
        ({"Content-Type": "multipart/byteranges"}, [delete, commands]),
        ({"X-HTTP-Method-Override": "PUT"}, [put, post, commands]),
        ({"X-HTTP-Method": "DELETE"}, [delete]),
    ):
        for write in writes:
            server.call("SET", "k", "old")
            status = Client(server).send(*write, **header)[0]
            equal((status // 100, server.call("GET", "k")), (2, None if write is delete else b"new"), (write, header))
