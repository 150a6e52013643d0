"""JSON commands that take long run on another thread."""

import json
import socket

from support.deployment import Error, expect, has_reply, info, pipeline, transaction
from support.harness import check, equal, scenario
from support.http import Client
from support.resp import encode
from support.server import Server, eventually

NUMBERS = list(range(40_000))
TEXT = json.dumps(NUMBERS, separators=(",", ":")).encode()
STRING = json.dumps("x" * (2 << 20)).encode()
# It matches the element 0, and visits all elements for each of the first 120.
SLOW_PATH = "$.list[?(@ == 0 || @ < 120 && $.list[*].x)]"


def store_for_slow_path(client):
    """The padding raises the budget of commands."""
    equal(client.call("JSON.SET", "k", "$", b'{"list":%s,"padding":"%s"}' % (TEXT, b"x" * (8 << 20))), "OK")


def begin(deployment, client, *commands):
    """Sends the commands, and returns when the leader has begun with the first one."""
    with deployment.connect(deployment.leader) as monitor:
        monitor.call("MONITOR")
        client.send(b"".join(map(encode, commands)))
        while commands[0][0] not in monitor.read_reply():
            pass


@scenario(seconds=90)
def long_commands_in_a_pipeline_have_the_replies_of_a_transaction(deployment):
    steps = [
        (("JSON.SET", "a", "$", TEXT, "NX"), "OK"),
        ("EXPIRE a 1000", 1),
        (("JSON.SET", "a", "$", STRING, "NX"), None),
        ("JSON.GET a", TEXT),
        (("JSON.ARRAPPEND", "a", ".", STRING), len(NUMBERS) + 1),
        ("JSON.ARRPOP a", STRING),
        ("JSON.DEL a $[?(@<2)]", 2),
        ("SET s 1", "OK"),
        (("JSON.MSET", "b", "$", 1, "a", "$", STRING, "s", "$", 1), Error("WRONGTYPE")),
        (("JSON.MSET", "b", "$", 1, "a", "$", STRING[:-1]), Error("EOF")),
        ("JSON.MGET b a s $[?(@<4)]", [None, b"[2,3]", None]),
        (("JSON.MSET", "b", "$", STRING, "a", "$", TEXT), "OK"),
        ("JSON.RESP a", ["[", *NUMBERS]),
        ("JSON.GET b", STRING),
        ("PERSIST a", 1),
    ]
    client, (commands, replies) = deployment.connect(), zip(*steps, strict=True)
    for run in (transaction, pipeline):
        client.call("FLUSHALL")
        equal(run(client, *commands), list(replies))
    deployment.restart()
    equal(Client(deployment.front).send("GET", "/v1/kv/a")[1], TEXT)


@scenario(alone=True)
def other_clients_change_a_document_during_a_long_read_of_it(deployment):
    reader, other = deployment.connect(), deployment.connect()
    store_for_slow_path(other)
    begin(deployment, reader, ("JSON.GET", "k", SLOW_PATH), ("SET", "later", 1))
    expect(other, ("JSON.SET k $.list[0] 7", "OK"), ("GET later", None))
    check(not has_reply(reader), "the other client has waited for the read")
    equal([reader.read_reply(), reader.read_reply()], [b"[0]", "OK"])


@scenario(alone=True)
def a_long_write_and_a_cached_read_see_the_changes_during_their_wait(deployment):
    writer, cache, other = deployment.connect(), deployment.connect(deployment.leader), deployment.connect()
    store_for_slow_path(other)
    expect(cache, ("CLIENT TRACKING ON", "OK"))
    begin(deployment, writer, ("JSON.DEL", "k", SLOW_PATH))
    # A shorter read would pass the write, on the thread for trials.
    in_vain = SLOW_PATH.replace("@ == 0 || ", "")
    begin(deployment, cache, ("JSON.GET", "k", "$..new", in_vain))
    expect(other, ('JSON.MERGE k $ {"list":[500,0,0],"new":1}', "OK"))
    equal([writer.read_reply(), json.loads(cache.read_reply())], [2, {"$..new": [1], in_vain: []}])
    expect(other, ("JSON.GET k list", b"[500]"))


@scenario()
def a_long_command_counts_once_and_outlasts_the_input_of_its_client(server):
    with server.connect() as client, server.connect() as monitor:
        monitor.call("MONITOR")
        client.send(encode(("JSON.SET", "k", "$", TEXT)) + encode(("JSON.GET", "k")) + encode(("ECHO", "end")))
        client.socket.shutdown(socket.SHUT_WR)
        equal([client.read_reply() for _ in range(3)], ["OK", TEXT, b"end"])
        equal([monitor.read_reply().split('"')[1] for _ in range(3)], ["JSON.SET", "JSON.GET", "ECHO"])
    fields = info(server)
    equal([fields["keyspace_hits"], fields["cmdstat_json.get"].split(",")[0]], ["1", "calls=1"])
    with server.connect() as client:
        client.send(encode(("JSON.SET", "left", "$", STRING)))
    eventually(lambda: server.call("EXISTS", "left"), "the write of a client that has left is lost")


@scenario(seconds=90)
def the_memory_of_a_waiting_command_does_not_count_for_maxmemory(server):
    limit = int(info(server)["used_memory"]) + (28 << 20)
    expect(server, (f"CONFIG SET maxmemory {limit}", "OK"))
    expect(server, (("JSON.SET", "k", "$", json.dumps(["x" * 1000] * 10_000)), "OK"), ("JSON.ARRLEN k", 10_000))


@scenario()
def a_long_write_is_executed_although_its_reply_is_too_long():
    with Server(options=["--client-output-limit", "1mb"]) as node:
        expect(node, (("JSON.SET", "k", "$", b"[%s]" % STRING), "OK"))
        expect(node, ("JSON.ARRPOP k $", Error("too long")), ("JSON.ARRLEN k", 0))


@scenario(seconds=120)
def reads_of_many_keys_stay_within_the_memory_of_the_process():
    limit = ["prlimit", f"--data={400 << 20}"]
    with Server(options=["--client-output-limit", "1gb"], prefix=limit) as node:
        expect(node, (("JSON.MSET", "k", "$", json.dumps({"a": 1, "p": "x" * 490}), "long", "$", STRING), "OK"))
        equal(node.call("JSON.MGET", *["k"] * 600_000, ".a", timeout=120), [b"1"] * 600_000)
        equal(node.call("JSON.MGET", *["long"] * 300, ".", timeout=120), Error())
        expect(node, ("JSON.GET k .a", b"1"))
