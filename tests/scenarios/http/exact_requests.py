"""Replies in JSON keep every byte, and no header that changes the meaning of a write is ignored."""

import base64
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
    writes = (
        ("PUT", "/v1/kv/k", "part"),
        ("POST", "/v1/k", '{"value": "part"}'),
        ("DELETE", "/v1/kv/k", None),
        ("POST", "/v1/commands", '[["DEL", "k"]]'),
    )
    for header, status in (
        ({"Content-Range": "bytes 3-6/7"}, 400),
        ({"Range": "bytes=3-"}, 400),
        ({"Content-Type": "multipart/byteranges; boundary=b"}, 400),
        ({"Content-Encoding": "gzip"}, 415),
        ({"Content-Transfer-Encoding": "Base64"}, 415),
        ({"If-Unmodified-Since": date}, 400),
        ({"X-HTTP-Method-Override": "GET"}, 400),
    ):
        equal([client.send(*write, **header)[0] for write in writes], [status] * len(writes), header)
        equal(client.send("GET", "/v1/kv/k", **header)[:2], (200, b"whole"))
    for header in ({"If-Match": '"1"'}, {"If-None-Match": "*"}, {"Idempotency-Key": '"1"'}):
        equal(client.send(*writes[-1], **header)[0], 400, header)
    expect(server, ("GET k", b"whole"))
    equal(client.send(*writes[0], Content_Encoding="identity", If_Match="*", If_Unmodified_Since=date)[0], 204)


@scenario(only_marline=True)
def a_content_encoding_that_leaves_the_body_as_it_is_is_accepted(server):
    for encoding in ("UTF-8", "utf8", "ISO-8859-1", "us-ascii", "binary", "none"):
        equal(Client(server).send("PUT", "/v1/kv/k", encoding, Content_Encoding=encoding)[0], 204)
        equal(server.call("GET", "k"), encoding.encode())
    equal(Client(server).send("PUT", "/v1/kv/k", "v", Content_Encoding="utf-8, gzip")[0], 415)
