"""Clients that wait for entries or messages, while leaders change and on followers."""

from support import moves
from support.cluster import Cluster
from support.deployment import expect, has_reply, info, pipeline
from support.harness import check, equal, scenario
from support.resp import encode
from support.server import Server, eventually

PUBLISH = "redis.call('SET', KEYS[1], 1) return redis.call('PUBLISH', 'news', 'x')"


def read_from_last(node, key):
    """A client that waits for the entries after the last one."""
    count, reader = int(info(node)["blocked_clients"]), node.connect()
    reader.send(encode(["XREAD", "BLOCK", 0, "STREAMS", key, "$"]))
    eventually(lambda: int(info(node)["blocked_clients"]) > count, "the reader does not wait")
    node.call("EXISTS", key)
    return reader


def check_next_entry(node, key, readers):
    equal(node.call("XADD", key, "9-0", "a", "b"), b"9-0")
    for reader in readers:
        equal(reader.read_reply(), [[key.encode(), [[b"9-0", [b"a", b"b"]]]]], key)


@scenario(only_marline=True, counts_writes=True, seconds=120)
def xread_from_the_last_entry_goes_on_waiting_when_its_own_node_ceases_to_lead(_server):
    """Also on a stream that does not exist yet, and on one whose name is an id."""
    with Cluster() as cluster:
        eventually(cluster.has_preferred_leaders, "the preferred replica does not lead", 30)
        leader, keys = cluster.busiest_leader(), ("old", "new", "$")
        equal(leader.call("XADD", "old", "1-0", "a", "b"), b"1-0")
        readers = {key: [read_from_last(node, key) for node in cluster.nodes] for key in keys}
        equal(leader.call("FAILOVER"), "OK")
        eventually(lambda: cluster.busiest_leader() is not leader, "the leader has not changed", 30)
        for key in keys:
            check_next_entry(cluster.busiest_leader(), key, readers[key])


@scenario(only_marline=True, counts_writes=True, seconds=180)
def xread_from_the_last_entry_goes_on_waiting_while_a_node_grows_and_its_keys_move(_server):
    keys = [f"stream:{number}" for number in range(12)]
    with Server(data="data") as first:
        for key in keys:
            equal(first.call("XADD", key, "1-0", "a", "b"), b"1-0")
        readers = {key: [read_from_last(first, key)] for key in keys}
        options = ("--join", first.address)
        with Server(data="data", options=options) as second, Server(data="data", options=options):
            eventually(lambda: second.call("CLUSTER", "SPREAD", "stream:") == "OK", "no move begins", 60)
            for key in keys:
                readers[key].append(read_from_last(second, key))
            moves.wait_for_moves(first)
            for key in keys:
                check_next_entry(second, key, readers[key])


@scenario(only_marline=True)
def a_message_follows_the_reply_to_the_command_that_has_caused_it(deployment):
    deployment.configure("notify-keyspace-events", "K$")
    client = deployment.connect()
    client.call("HELLO", 3)
    for channel in ("news", "__keyspace@0__:k"):
        client.call("SUBSCRIBE", channel)

    def is_notified():
        equal(deployment.leader.call("SET", "k", 0), "OK")
        return has_reply(client, 0.2)

    eventually(is_notified, "the leader sends no events")
    equal(deployment.leader.call("PUBLISH", "news", "last"), 1)
    while client.read_reply()[2] != b"last":
        pass
    for _ in range(100):
        expect(client, ("SET k 1", "OK"))
        equal(client.read_reply(), [b"message", b"__keyspace@0__:k", b"set"])
        expect(client, (("EVAL", PUBLISH, 1, "other"), 1))
        equal(client.read_reply(), [b"message", b"news", b"x"])


@scenario(only_marline=True)
def a_blocked_command_delays_no_message(deployment):
    client = deployment.connect()
    client.call("HELLO", 3)
    client.call("SUBSCRIBE", "news")
    client.send(encode(["SET", "k", 1]) + encode(["BLPOP", "jobs", 0]))
    equal(client.read_reply(), "OK")
    deployment.wait_until_blocked(1)
    equal(pipeline(deployment.connect(deployment.leader), "PUBLISH news a", "PUBLISH news b"), [1, 1])
    equal([client.read_reply()[2], client.read_reply()[2]], [b"a", b"b"])
    check(not has_reply(client), "BLPOP has a reply")
