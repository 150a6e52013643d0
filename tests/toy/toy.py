"""What a module type gets without code of its own. `tests/toy/run` builds the binary that has the toy."""

import signal

from support import moves
from support.cluster import Cluster
from support.deployment import Error, expect, has_reply, transaction
from support.harness import check, contains, equal, run, scenario
from support.resp import encode
from support.server import Server, eventually, marline_binary

WORDS = [b"%06d" % number + b"." * 40 for number in range(30_000)]
# Each form within the entry, and so large that a snapshot, a loan and a move divide it.
VALUES = {"t:bytes": b"abc", "t:long": b"x" * (3 << 20), "t:flat": [b"", b"a", b"b"], "t:tree": WORDS}


def fill(node, values=VALUES):
    for key, value in values.items():
        if isinstance(value, bytes):
            equal(node.call("TOY.PUT", key, 0, value), "OK")
        else:
            equal(node.call("TOY.ADD", key, *reversed(value)), len(value))


def check_values(client, values=VALUES):
    for key, value in values.items():
        equal(client.call("TYPE", key), "toy-value", f"the type of {key}")
        equal(client.call("TOY.GET", key), value, key)


def changes():
    """A small change of each value, and the values afterwards."""
    commands, values = [], {}
    for key, value in VALUES.items():
        if isinstance(value, bytes):
            commands += [("TOY.PUT", key, 1, "y"), ("TOY.PUT", key, len(value) + 1, "z")]
            values[key] = value[:1] + b"y" + value[2:] + b"\0z"
        else:
            commands += [("TOY.ADD", key, "z"), ("TOY.REM", key, value[1])]
            values[key] = [value[0], *value[2:], b"z"]
    return commands, values


def tool(*arguments):
    return run(marline_binary(), *arguments)


@scenario()
def a_toy_is_a_key_like_any_other(deployment):
    client = deployment.connect()
    fill(client)
    expect(
        client,
        ("SET string 1", "OK"),
        ("TOY.GET missing", None),
        ("TOY.REM missing a", 0),
        ("TOY.GET string", Error("WRONGTYPE")),
        ("TOY.ADD string a", Error("WRONGTYPE")),
        ("GET t:bytes", Error("WRONGTYPE")),
        ("APPEND t:bytes d", Error("WRONGTYPE")),
        ("LLEN t:flat", Error("WRONGTYPE")),
        ("SORT t:flat", Error("WRONGTYPE")),
        ("SUNION t:flat t:tree", Error("WRONGTYPE")),
        ("MGET t:bytes t:flat", [None, None]),
        ("TOY.ADD t:bytes a", Error("another form")),
        ("TOY.PUT t:flat 0 a", Error("another form")),
        ("TOY.PUT t:bytes 999999999999 a", Error("maximum allowed size")),
        ("OBJECT ENCODING t:tree", b"raw"),
        ("COPY t:tree copy", 1),
        ("RENAME copy other", "OK"),
        ("EXPIRE other 1000", 1),
        ("TOY.ADD other a", 1),
        ("PERSIST other", 1),
        (("TOY.REM", "other", *WORDS, "a"), len(WORDS) + 1),
        ("EXISTS other missing", 0),
        (("EVAL", "return redis.call('toy.get', KEYS[1])", 1, "t:flat"), VALUES["t:flat"]),
    )
    equal(sorted(client.call("SCAN", 0, "TYPE", "toy-value")[1]), sorted(key.encode() for key in VALUES))
    check_values(client)


@scenario()
def toys_outlast_restarts_in_the_log_and_in_snapshots(deployment):
    fill(deployment.front)
    deployment.restart()
    check_values(deployment.front)
    for node in deployment.nodes:
        equal(node.call("SAVE"), "OK")
    commands, values = changes()
    transaction(deployment.connect(), *commands)
    deployment.restart()
    check_values(deployment.front, values)


@scenario()
def a_read_undoes_the_changes_that_are_not_committed(deployment):
    writer, reader = deployment.connect(), deployment.connect(deployment.leader)
    fill(writer)
    commands, values = changes()
    deployment.delay_syncs(400)
    writer.send(b"".join(map(encode, [*commands, ("TOY.ADD", "new", "a")])))
    check(not has_reply(writer, 0.1), "the syncs are not delayed")
    seen = list(reader.pipeline([("TOY.GET", key) for key in ["new", *VALUES]]))
    deployment.delay_syncs(0)
    equal(seen, [None, *VALUES.values()])
    equal([writer.read_reply() for _ in range(len(commands) + 1)], ["OK"] * 4 + [1] * 5)
    check_values(reader, values)


@scenario()
def a_leader_without_a_majority_undoes_its_changes(_server):
    with Cluster() as cluster:
        leader = cluster.busiest_leader()
        fill(leader)
        followers = [node for node in cluster.nodes if node is not leader]
        with leader.connect() as client, leader.connect() as reader:
            equal(reader.call("READONLY"), "OK")
            for node in followers:
                node.process.send_signal(signal.SIGSTOP)
            equal(transaction(client, *changes()[0]), Error("UNKNOWN"))
            equal(client.read_to_end(), b"")
            check_values(reader)
        for node in followers:
            node.process.send_signal(signal.SIGCONT)
        cluster.wait_until_ready()
        cluster.wait_until_equal()


@scenario()
def units_across_shards_borrow_toys(_server):
    with Cluster(shards=16) as cluster, cluster.nodes[0].connect() as client:
        check(len({cluster.shard_of(key) for key in VALUES}) > 1, "the keys are in too few shards")
        fill(client)
        commands, values = changes()
        equal(
            transaction(client, *commands, *[("TYPE", key) for key in VALUES]), ["OK"] * 4 + [1] * 4 + ["toy-value"] * 4
        )
        check_values(client, values)
        for key in VALUES:
            equal(client.call("RENAME", key, f"other {key}"), "OK")
        check_values(client, {f"other {key}": value for key, value in values.items()})
        cluster.wait_until_equal()


@scenario(seconds=240)
def toys_move_between_shards_while_they_change(_server):
    with Cluster() as cluster:
        node = cluster.nodes[0]
        # The keys of a tag that large are copied in pieces.
        tagged = {f"t:{{tag}}{key}": value for key, value in VALUES.items()}
        fill(node, VALUES | tagged)
        added = []

        def add(number):
            added.append(b"%09d" % number)
            equal(node.call("TOY.ADD", "t:{tag}added", added[-1]), 1)

        with moves.repeating(add):
            moves.move(node, "SPREAD", "t:", "FORCE")
            check(len(moves.keys_by_shard(cluster)) > 1, "no key has moved")
            check_values(node, VALUES | tagged)
            moves.move(node, "GATHER", "t:")
        check_values(node, VALUES | tagged | {"t:{tag}added": added})
        cluster.wait_until_equal()


@scenario()
def dump_and_restore_keep_a_toy(server):
    fill(server)
    for key in VALUES:
        payload = server.call("DUMP", key)
        equal(payload[0], 7, "the type of modules in a dump")
        equal(server.call("RESTORE", key, 0, payload, "REPLACE"), "OK")
        equal(server.call("DUMP", key), payload)
    check_values(server)


@scenario()
def backups_exports_and_imports_keep_toys(deployment, tmp_path):
    server = deployment.front
    # The tools read a value of this size by itself.
    values = VALUES | {"t:huge": b"h" * (40 << 20)}
    fill(server, values)
    tool("backup", server.address, tmp_path / "backup")
    tool("export", server.address, tmp_path / "dump.rdb")
    tool("restore", tmp_path / "backup", "--data", tmp_path / "data")
    with Server(data=tmp_path / "data") as restored:
        check_values(restored, values)
    for file in ("backup", "dump.rdb"):
        with Server() as target:
            tool("import", "-p", target.port, tmp_path / file)
            check_values(target, values)
    with Server() as target:
        tool("export", "--verify", server.address, f"redis://{target.address}")
        check_values(target, values)


@scenario()
def changes_of_toys_are_notified_watched_and_tailed(deployment):
    client, listener, watcher = deployment.connect(), deployment.connect(), deployment.connect()
    deployment.configure("notify-keyspace-events", "Kdg")
    equal(listener.call("SUBSCRIBE", "__keyspace@0__:k")[0], b"subscribe")

    def is_heard():
        client.call("SET", "k", 1)
        client.call("DEL", "k")
        return has_reply(listener, 0.5)

    eventually(is_heard, "the leader sends no notifications")
    while has_reply(listener, 0.2):
        listener.read_reply()
    tail = deployment.connect(deployment.leader)
    tail.call("REPL", "TAIL")
    expect(client, ("TOY.ADD k a", 1), ("WATCH k", "OK"))
    equal(watcher.call("TOY.ADD", "k", "a"), 0)
    equal(transaction(client, "PING"), ["PONG"])
    expect(client, ("WATCH k", "OK"))
    equal(watcher.call("TOY.ADD", "k", "b"), 1)
    equal(transaction(client, "PING"), None)
    expect(client, ("TOY.REM k a b", 2), ("TOY.PUT k 0 a", "OK"))
    equal([listener.read_reply()[2] for _ in range(5)], [b"toy.add", b"toy.add", b"toy.rem", b"del", b"toy.put"])
    contains(str(tail.read_reply()), "TOY.ADD k a")


@scenario()
def the_commands_of_a_toy_have_their_acl_category(deployment):
    client = deployment.connect()
    check(b"toy" in client.call("ACL", "CAT"), "ACL CAT lacks the category")
    equal(client.call("ACL", "CAT", "toy"), [b"toy.get", b"toy.put", b"toy.add", b"toy.rem"])
    contains(str(client.call("HELP", "@toy")), "TOY.ADD")
    expect(
        client,
        ("TOY.ADD k a", 1),
        ("ACL SETUSER reader on nopass ~k +@toy -@write", "OK"),
        ("AUTH reader any", "OK"),
        ("TOY.GET k", [b"a"]),
        ("TOY.GET other", Error("NOPERM")),
        ("TOY.ADD k b", Error("NOPERM")),
        ("GET k", Error("NOPERM")),
    )
