"""The sixteen databases: SELECT, MOVE, SWAPDB, FLUSHDB, and what belongs to each of them."""

from support.balancer import Balancer
from support.cluster import Cluster
from support.harness import check, contains, equal, run, scenario
from support.http import Client
from support.resp import ErrorReply
from support.server import Server, eventually, marline_binary


def pipeline(client, commands):
    return list(client.pipeline(commands))


def error(client, *command):
    reply = client.call(*command)
    check(isinstance(reply, ErrorReply), f"{command}: {reply}")
    return str(reply)


@scenario(core=True)
def databases_have_their_own_keys(server):
    """Also DBSIZE, KEYS, SCAN, RANDOMKEY, INFO, CLIENT LIST and MONITOR."""
    with server.connect() as client, server.connect() as other, server.connect() as monitor:
        equal(monitor.call("MONITOR"), "OK")
        equal(client.call("MSET", "k", "zero", "only", "here"), "OK")
        equal(client.call("SELECT", 3), "OK")
        equal(client.call("GET", "k"), None)
        equal(client.call("SET", "k", "three", "EX", 1000), "OK")
        equal(other.call("MGET", "k", "only"), [b"zero", b"here"])
        equal([client.call(*command) for command in (["DBSIZE"], ["KEYS", "*"], ["RANDOMKEY"], ["SCAN", 0, "COUNT", 100])],
              [1, [b"k"], b"k", [b"0", [b"k"]]])
        contains(client.call("INFO", "keyspace").decode(), "db0:keys=2,expires=0,")
        contains(client.call("INFO", "keyspace").decode(), "db3:keys=1,expires=1,")
        contains(client.call("CLIENT", "LIST").decode(), " db=3 ")
        lines = [monitor.read_reply() for _ in range(4)]
        check(" [3 127.0.0.1:" in lines[3] and lines[3].endswith('"SET" "k" "three" "EX" "1000"'), lines)
        equal([error(client, "SELECT", db) for db in (16, -1, "x")],
              ["ERR DB index is out of range"] * 2 + ["ERR value is not an integer or out of range"])
        equal(client.call("FLUSHDB"), "OK")
        equal([client.call("DBSIZE"), other.call("DBSIZE")], [0, 2])
        equal(client.call("RESET"), "RESET")
        equal(client.call("DBSIZE"), 2)


@scenario(core=True)
def keys_move_between_databases(server):
    with server.connect() as client, server.connect() as three:
        equal(three.call("SELECT", 3), "OK")
        equal(client.call("SET", "k", "v", "EX", 1000), "OK")
        equal([client.call("MOVE", "k", 3), client.call("EXISTS", "k")], [1, 0])
        equal([three.call("GET", "k"), three.call("TTL", "k") > 990], [b"v", True])
        equal(client.call("SET", "k", "new"), "OK")
        equal([client.call("MOVE", "k", 3), client.call("MOVE", "none", 3)], [0, 0])
        equal([client.call("COPY", "k", "k", "DB", 3), client.call("COPY", "k", "k", "DB", 3, "REPLACE")], [0, 1])
        equal([three.call("GET", "k"), three.call("TTL", "k")], [b"new", -1])
        equal(error(client, "MOVE", "k", 0), "ERR source and destination objects are the same")
        equal(three.call("SET", "k", "three"), "OK")
        equal(client.call("SWAPDB", 0, 3), "OK")
        equal([client.call("GET", "k"), three.call("GET", "k")], [b"three", b"new"])
        equal(error(client, "SWAPDB", "x", 1), "ERR invalid first DB index")
        equal(client.call("FLUSHALL"), "OK")
        equal([client.call("DBSIZE"), three.call("DBSIZE")], [0, 0])


@scenario(core=True)
def transactions_and_watches_know_their_database(server):
    """SELECT inside MULTI lasts, and a watched key of another database does not break the watch."""
    with server.connect() as client, server.connect() as other:
        commands = ["MULTI"], ["SET", "k", 0], ["SELECT", 2], ["SET", "k", 2], ["COPY", "k", "c"], ["GET", "c"], ["EXEC"], ["GET", "k"]
        replies = pipeline(client, commands)
        equal(replies[-2:], [["OK", "OK", "OK", 1, b"2"], b"2"])
        equal([other.call("GET", "k"), other.call("EXISTS", "c")], [b"0", 0])
        equal(pipeline(client, [["MULTI"], ["SELECT", 0], ["GET", "k"], ["EXEC"], ["GET", "k"]])[-2:], [["OK", b"0"], b"0"])
        equal(client.call("SELECT", 2), "OK")

        def attempt(*change):
            equal(client.call("WATCH", "k"), "OK")
            check(not isinstance(other.call(*change), ErrorReply), change)
            return pipeline(client, [["MULTI"], ["PING"], ["EXEC"]])[-1]
        equal(attempt("SET", "k", 1), ["PONG"])
        equal(attempt("COPY", "k", "k", "DB", 2, "REPLACE"), None)
        equal(attempt("SWAPDB", 1, 2), None)


@scenario(core=True)
def notifications_name_their_database(server):
    with server.connect() as client, server.connect() as subscriber:
        equal(client.call("CONFIG", "SET", "notify-keyspace-events", "KEA"), "OK")
        subscriber.call("PSUBSCRIBE", "__key*__:*")
        equal(pipeline(client, [["SELECT", 5], ["SET", "k", "v"], ["MOVE", "k", 6]]), ["OK", "OK", 1])
        messages = [tuple(subscriber.read_reply()[2:]) for _ in range(6)]
        equal(messages, [(b"__keyspace@5__:k", b"set"), (b"__keyevent@5__:set", b"k"),
                         (b"__keyspace@5__:k", b"move_from"), (b"__keyevent@5__:move_from", b"k"),
                         (b"__keyspace@6__:k", b"move_to"), (b"__keyevent@6__:move_to", b"k")])


def fill(client):
    for db in (0, 7, 15):
        equal(pipeline(client, [["SELECT", db], ["SET", "k", db], ["SET", f"only:{db}", "v"]])[1:], ["OK", "OK"])


def contents(client):
    found = {}
    for db in range(16):
        equal(client.call("SELECT", db), "OK")
        keys = client.call("KEYS", "*")
        if keys:
            found[db] = (client.call("GET", "k"), sorted(keys))
    return found


FULL = {db: (b"%d" % db, [b"k", b"only:%d" % db]) for db in (0, 7, 15)}


@scenario(only_marline=True, core=True)
def a_request_over_http_begins_with_database_0(server):
    """Although the connection stays open."""
    client = Client(server)
    commands = [["SET", "k", "zero"], ["SELECT", 3], ["SET", "k", "three"], ["GET", "k"]]
    equal(client.json("POST", "/v1/commands", commands), (200, ["OK", "OK", "OK", "three"]))
    equal(client.send("GET", "/v1/kv/k")[1], b"zero")


@scenario(only_marline=True, counts_writes=True, core=True)
def databases_are_on_disk(_server):
    """After a kill they come from the log, then from a snapshot, then from a backup."""
    with Server(data="data") as server:
        with server.connect() as client:
            fill(client)
        server.kill()
        server.start()
        with server.connect() as client:
            equal(contents(client), FULL, "the log")
            equal(client.call("SWAPDB", 0, 7), "OK")
            equal(client.call("SAVE"), "OK")
            equal(client.call("SWAPDB", 0, 7), "OK")
        server.kill()
        server.start()
        backup = server.home / "all.backup"
        run(marline_binary(), "backup", server.address, backup)
        with server.connect() as client:
            equal(contents(client), FULL, "the snapshot and the log")
        with Server() as target, target.connect() as client:
            contains(run(marline_binary(), "import", target.address, backup), "imported: 6,")
            equal(contents(client), FULL, "the backup")


@scenario(only_marline=True, core=True)
def databases_of_a_cluster_are_on_every_node(_server):
    """Through each node and the balancer, also after the leader was killed; shards cannot exchange databases."""
    with Cluster() as cluster, Balancer(cluster.nodes) as balancer:
        with cluster.nodes[0].connect() as client:
            fill(client)
        for node in cluster.nodes:
            with node.connect() as client:
                equal(contents(client), FULL, str(node))
                equal(pipeline(client, [["SELECT", 7], ["WATCH", "k"], ["MULTI"], ["SELECT", 7], ["GET", "k"], ["EXEC"]])[-1],
                      ["OK", b"7"])
                switch = [["MULTI"], ["SELECT", 0], ["GET", "k"], ["EXEC"], ["GET", "k"], ["SELECT", 7]]
                equal(pipeline(client, switch)[3:5], [["OK", b"0"], b"0"])
                equal(pipeline(client, [["SWAPDB", 7, 0], ["GET", "k"], ["SWAPDB", 0, 7], ["GET", "k"]]),
                      ["OK", b"0", "OK", b"7"])
        with balancer.connect() as client, balancer.connect() as other:
            equal(client.call("SELECT", 15), "OK")
            equal([client.call("GET", "k"), other.call("GET", "k")], [b"15", b"0"])
            cluster.busiest_leader().kill()
            eventually(lambda: client.call("GET", "k") == b"15", "the connection forgot its database")
            equal(other.call("GET", "k"), b"0")
    with Cluster(shards=4) as cluster, cluster.nodes[0].connect() as client:
        fill(client)
        equal(contents(client), FULL, "four shards")
        equal([client.call("SWAPDB", 0, 7), contents(client)[0], client.call("SWAPDB", 0, 7)], ["OK", FULL[7], "OK"])
        equal([client.call("SELECT", 7), client.call("MGET", "k", "only:7"), client.call("FLUSHDB"), client.call("DBSIZE")],
              ["OK", [b"7", b"v"], "OK", 0])
        equal(sorted(contents(client)), [0, 15])


@scenario(options=("--databases", "2"), core=True)
def the_option_databases_limits_every_command_that_names_one(server):
    with server.connect() as client:
        equal(pipeline(client, [["SET", "5", "v"], ["COPY", "5", "6", "DB", 1], ["SELECT", 1]]), ["OK", 1, "OK"])
        for command in (["SELECT", 2], ["MOVE", "6", 2], ["COPY", "6", "7", "DB", 2], ["SWAPDB", 0, 2],
                        ["EVAL", "return redis.call('SELECT', 2)", 0]):
            contains(error(client, *command), "DB index is out of range")


@scenario(core=True)
def select_in_a_pipeline_changes_only_the_later_commands(deployment):
    client, commands, replies = deployment.connect(), [], []
    for count in range(1, 101):
        for db in (1, 2):
            commands += [("SELECT", db), ("INCRBY", "n", db), ("SELECT", 16), ("GET", "n")]
            replies += ["OK", count * db, "ERR DB index is out of range", b"%d" % (count * db)]
    equal([str(it) if isinstance(it, ErrorReply) else it for it in client.pipeline(commands)], replies)
