"""A standby acknowledges no write of a client, which its service would undo."""

import urllib.error
import urllib.request

from support.balancer import Balancer
from support.cluster import Cluster
from support.copying import Tool, content, tool, url
from support.harness import contains, equal, run, scenario
from support.server import Server, eventually

READ_ONLY = "READONLY this cluster is a standby"
SET = "return redis.call('SET', KEYS[1], 'client')"
LIBRARY = f"#!lua name=l\nredis.register_function('set', function(KEYS) {SET} end)"
WRITES = [
    ("SET", "key", "client"),
    ("DEL", "key"),
    ("FLUSHALL",),
    ("BLPOP", "list", 0),
    ("JSON.SET", "document", "$", "1"),
    ("FT.CREATE", "index", "SCHEMA", "name", "TEXT"),
    ("FUNCTION", "FLUSH"),
]


def fill(source):
    equal(source.call("SET", "key", "source"), "OK")
    equal(source.call("RPUSH", "list", "a"), 1)
    equal(source.call("FUNCTION", "LOAD", LIBRARY), b"l")


def check_that_clients_only_read(server):
    with server.connect() as client:
        *refusals, value = client.pipeline([*WRITES, ("GET", "key")])
        for refusal in refusals:
            contains(str(refusal), READ_ONLY)
        equal(value, b"source")
        replies = list(client.pipeline([("MULTI",), WRITES[0], ("EXEC",)]))
        contains(str(replies[1]), READ_ONLY)
        contains(str(replies[2]), "EXECABORT")
        equal(client.call("EVAL", "return redis.call('GET', KEYS[1])", 1, "key"), b"source")
        contains(str(client.call("EVAL", SET, 1, "key")), "read-only scripts")
        contains(str(client.call("EVALSHA", client.call("SCRIPT", "LOAD", SET), 1, "key")), "read-only scripts")
        contains(str(client.call("FCALL", "set", 1, "key")), "write flag")
        contains(str(list(client.pipeline([("MULTI",), ("EVAL", SET, 1, "key"), ("EXEC",)]))[2]), "read-only scripts")
    contains(run("nc", "-N", server.host, server.port, input="HELLO LINE\nSET key typed\n"), READ_ONLY)


def put(node):
    request = urllib.request.Request(f"http://{node.host}:{node.port + 100}/v1/kv/key", b"client", method="PUT")
    try:
        return urllib.request.urlopen(request).status
    except urllib.error.HTTPError as error:
        return error.code


@scenario(only_marline=True, seconds=120, counts_writes=True)
def clients_of_a_spread_standby_write_only_after_its_promotion():
    with Server(data="data") as source, Cluster(shards=3) as target, Balancer(target.nodes) as balancer:
        fill(source)
        with Tool("standby", source.address, url(*target.nodes)) as service:
            service.wait_for()
            before = content(target.nodes[0])
            for server in (*target.nodes, balancer):
                check_that_clients_only_read(server)
            equal(content(target.nodes[0]), before)
            equal(source.call("SET", "later", "source"), "OK")
            eventually(lambda: target.nodes[1].call("GET", "later") == b"source", "the service does not write")
            tool("standby", "--promote", target.nodes[0].address)
        for server in (*target.nodes, balancer):
            with server.connect() as client:
                equal(client.call("SET", "key", "client"), "OK")
                equal(client.call("EVAL", SET, 1, "key"), "OK")


@scenario(only_marline=True, seconds=120, counts_writes=True)
def a_restarted_standby_accepts_only_the_imports_of_a_recovery_until_its_reset(tmp_path):
    with Server(data="data") as source, Server(data="data") as target:
        fill(source)
        with Tool("standby", source.address, url(target)) as service:
            service.wait_for()
            service.interrupt()
        target.kill()
        target.start()
        check_that_clients_only_read(target)
        equal(put(target), 403)
        equal(source.call("SET", "lost", "source"), "OK")
        tool("backup", source.address, tmp_path / "strays.backup")
        tool("import", "--no-overwrite", target.address, tmp_path / "strays.backup")
        equal(target.call("GET", "lost"), b"source")
        tool("standby", "--reset", target.address)
        equal(put(target), 204)
