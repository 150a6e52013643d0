"""JSON documents as keys of a node. The crate `documents` tests their commands."""

import json

from support import moves
from support.cluster import Cluster
from support.copying import tool
from support.deployment import NOSPACE, OOM, Error, expect, has_reply, script, transaction
from support.harness import check, contains, equal, scenario
from support.http import Client
from support.resp import encode
from support.server import Server
from support.sql import ask, rows, sql_cluster

# Within the entry; flat; so large that snapshots, loans and moves divide it.
VALUES = {
    f"j:{size}": {"n": 1, "list": [{"id": it, "text": "ü" * 99} for it in range(size)]} for size in (1, 99, 12_000)
}
CHANGES = [
    command
    for key in VALUES
    for command in [
        ("JSON.NUMINCRBY", key, ".n", 2),
        ("JSON.DEL", key, "$.list[0]"),
        ("JSON.MERGE", key, "$", '{"m":1}'),
    ]
]
REPLIES = [b"3", 1, "OK"] * len(VALUES)
CHANGED = {key: {"n": 3, "list": value["list"][1:], "m": 1} for key, value in VALUES.items()}


def fill(client, values=VALUES):
    for key, value in values.items():
        equal(client.call("JSON.SET", key, "$", json.dumps(value)), "OK")


def check_values(client, values=VALUES):
    equal([json.loads(it) for it in client.call("JSON.MGET", *values, ".")], list(values.values()))


@scenario()
def a_document_is_a_key_like_any_other(deployment):
    expect(
        deployment.connect(),
        ('JSON.MSET a $ {"x":1} b $ [1]', "OK"),
        ("SET s 1", "OK"),
        ("JSON.MSET a $.x 2 s $ 1", Error("WRONGTYPE")),
        ("JSON.MSET a $.x 2 b $ [1,", Error("column 3")),
        ("JSON.MSET a $.x 2 b", Error("wrong number")),
        ("JSON.MGET a b s missing .x", [b"1", None, None, None]),
        ("JSON.MGET a $[", Error("position")),
        ("TYPE a", "ReJSON-RL"),
        ("GET a", Error("WRONGTYPE")),
        ("EXPIRE a 1000", 1),
        ("JSON.SET a $ true", "OK"),
        ("PERSIST a", 1),
        (script("redis.call('json.toggle', 'a', '$') return redis.call('json.get', 'a')"), b"false"),
        (("JSON.SET", "a", "$", b"1" * (65 << 20)), Error("64 MiB")),
        (("JSON.MSET", *["b", "$[0]", json.dumps("x" * (33 << 20))] * 2), Error("64 MiB")),
        ("JSON.FORGET a", 1),
        ("EXISTS a", 0),
        ("ACL SETUSER reader on nopass ~b +@json -@write", "OK"),
        ("AUTH reader any", "OK"),
        ("JSON.ARRLEN b", 1),
        ("JSON.MGET b s $", Error("NOPERM")),
        ("JSON.DEBUG MEMORY s", Error("NOPERM")),
        ("JSON.CLEAR b", Error("NOPERM")),
    )


@scenario()
def the_log_has_the_changes_and_clients_get_the_events():
    with Server(data="data") as node, node.connect() as tail, node.connect() as listener:
        expect(node, ("CONFIG SET notify-keyspace-events Kdg", "OK"), ("JSON.SET k $ [1,7,2]", "OK"))
        listener.call("SUBSCRIBE", "__keyspace@0__:k")
        tail.call("REPL", "TAIL")
        expect(node, ("JSON.NUMINCRBY k $[?(@<5)] 10", b"[11,12]"), ("JSON.DEL k $.x", 0), ("JSON.DEL k", 1))
        expect(node, ("JSON.SET k $ 1", "OK"))
        equal([listener.read_reply()[2] for _ in range(3)], [b"json.numincrby", b"json.del", b"json.set"])
        contains(str(tail.read_reply()), "JSON.SET k $[2] 12 ; JSON.SET k $[0] 11")


@scenario()
def documents_outlast_restarts_and_readers_see_only_committed_changes(deployment):
    writer, reader = deployment.connect(), deployment.connect(deployment.leader)
    fill(writer)
    equal({node.call("SAVE") for node in deployment.nodes}, {"OK"})
    deployment.delay_syncs(600)
    writer.send(b"".join(map(encode, CHANGES)))
    check(not has_reply(writer, 0.1), "the syncs are not delayed")
    check_values(reader)
    deployment.delay_syncs(0)
    equal([writer.read_reply() for _ in CHANGES], REPLIES)
    deployment.restart()
    check_values(deployment.front, CHANGED)


@scenario()
def a_full_node_rejects_growth_and_still_deletes(deployment):
    client = deployment.connect()
    expect(client, ("JSON.SET k $ [1,2,3]", "OK"))
    deployment.configure("maxmemory", 1)
    expect(client, ("JSON.ARRAPPEND k $ 4", OOM), ("JSON.ARRPOP k", b"3"))
    deployment.configure("maxmemory", 0)
    deployment.fill_disks()
    expect(client, (("JSON.ARRAPPEND", "k", "$", json.dumps("x" * 999_999)), NOSPACE), ("JSON.GET k", b"[1,2]"))


@scenario(seconds=240)
def documents_move_while_they_change_and_are_borrowed():
    with Cluster() as cluster, cluster.nodes[0].connect() as client:
        node, added = cluster.nodes[0], []
        tagged = {f"j:{{tag}}{key}": value for key, value in VALUES.items()}
        fill(node, VALUES | tagged | {"j:{tag}added": added})

        def add(number):
            added.append(number)
            equal(node.call("JSON.ARRAPPEND", "j:{tag}added", ".", number), len(added))

        with moves.repeating(add):
            moves.move(node, "SPREAD", "j:", "FORCE")
            check(len(moves.keys_by_shard(cluster)) > 1, "no key has moved")
        equal(transaction(client, "SET main 1", *CHANGES), ["OK", *REPLIES])
        equal(client.call("JSON.MSET", *[word for key in VALUES for word in (key, "$.n", 9)]), "OK")
        check_values(client, {key: it | {"n": 9} for key, it in CHANGED.items()} | tagged | {"j:{tag}added": added})
        cluster.wait_until_equal()


@scenario()
def backups_exports_and_imports_keep_documents(tmp_path):
    with Server(data="data") as node:
        fill(node)
        tool("backup", node.address, tmp_path / "backup")
        tool("export", node.address, tmp_path / "dump.rdb")
    for file in ("backup", "dump.rdb"):
        with Server() as target:
            tool("import", "-p", target.port, tmp_path / file)
            check_values(target)


@scenario(sql=True)
def sql_reads_documents_of_any_size(tmp_path):
    with sql_cluster(tmp_path) as cluster:
        node = cluster.nodes[0]
        fill(node)
        equal({key: json.loads(it) for key, it in rows(ask(node, "SELECT key, value FROM keys"))}, VALUES)
        equal(rows(ask(node, "SELECT sum(n) FROM 'json:j:*'")), [[3]])


@scenario()
def http_stores_merges_and_returns_documents(server):
    send, path = Client(server).send, "/v1/kv/k"
    equal(server.call("SET", "k", "text"), "OK")
    equal([send("PUT", f"{path}?type=json", "{")[0], send("PATCH", path, "{}")[0]], [400, 409])
    equal(server.call("GET", "k"), b"text")
    version = send("PUT", f"{path}?type=json&ttl=999", '{ "a": 1, "b": 2 }')[2]["ETag"]
    _, body, headers = send("GET", path)
    equal([body, headers["ETag"], headers["Content-Type"]], [b'{"a":1,"b":2}', version, "application/json"])
    equal([send("PATCH", path, '{"a":null}', If_Match=version)[0] for _ in range(2)], [204, 412])
    equal([send("PATCH", path, "[]")[0], send("PATCH", f"{path}?readonly=true", "{}")[0]], [415, 403])
    expect(server, ("JSON.GET k", b'{"b":2}'), ("PERSIST k", 1))


@scenario()
def http_reports_another_type_to_a_user_without_json(server):
    expect(server, ("HSET h f v", 1), ("ACL SETUSER default -@json", "OK"))
    equal(Client(server).send("GET", "/v1/kv/h")[0], 409)


@scenario()
def a_write_that_returns_values_needs_the_permission_to_read(server):
    client = server.connect()
    expect(client, ("ACL SETUSER w on nopass %W~k +@json", "OK"), ("AUTH w any", "OK"), ("JSON.SET k $ [5]", "OK"))
    for command in ("GET k", "ARRPOP k", "TOGGLE k $", "NUMINCRBY k $ 0", "NUMMULTBY k $ 1", "NUMPOWBY k $ 1"):
        expect(client, (f"JSON.{command}", Error("NOPERM")))
    expect(client, ("JSON.DEL k $[?(@>5)]", 0), ("JSON.DEL k $[?(@>4)]", 1))
