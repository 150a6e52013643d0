"""A script's error is its result, whatever its words are: nodes and the balancer decide by the outcome."""

import json
import signal

from support.balancer import Balancer, balanced_cluster
from support.deployment import Error, expect, pipeline
from support.harness import contains, equal, scenario
from support.resp import ErrorReply, Push, encode
from support.server import Server

IMITATE = "redis.call('INCR', KEYS[1]) return {err = ARGV[1]}"
KILLED = "UNKNOWN the client was killed: a command without a reply may have been executed"
OWN_WORDS = (
    "ERR the node is stopping",
    "ERR the balancer has closed the connection of this command: it was not executed",
    "LOADING Marline is loading the dataset in memory",
    "CLUSTERDOWN the cluster is starting: 1 of 3 nodes are connected",
    "TRYAGAIN the shard has a new leader: the command was not executed",
    "TRYAGAIN the shard has a new leader: repeat the request with its id",
    "UNKNOWN the leader of the shard was lost: the write was either applied or never will be",
    "BUSY Redis is busy running a script.",
    "NOPERM this user has no permissions",
    "NOAUTH Authentication required.",
    "EXECABORT Transaction discarded because of previous errors.",
    KILLED,
)


def mark(code):
    return Push(["outcome", code])


def check_imitations(client, key):
    """Each script runs once, its error arrives unchanged, and the connection goes on in order."""
    for number, text in enumerate(OWN_WORDS):
        replies = pipeline(client, ("EVAL", IMITATE, 1, key, text), ("INCR", key))
        equal(replies, [ErrorReply(text), 2 * number + 2], text)
        equal(client.call("EVAL_RO", "return {err = ARGV[1]}", 1, key, text), ErrorReply(text), text)


@scenario(only_marline=True, quick=True, counts_writes=True)
def a_script_that_returns_the_words_of_a_node_runs_once_through_the_balancer(_server):
    with Server() as node, Balancer([node]) as balancer:
        for version in (2, 3):
            with balancer.connect() as client:
                client.call("HELLO", version)
                check_imitations(client, f"count{version}")


@scenario(only_marline=True, counts_writes=True)
def a_script_that_returns_the_words_of_a_node_runs_once_in_a_cluster(_server):
    with balanced_cluster(shards=3) as (cluster, balancer):
        for number, entrance in enumerate([*cluster.nodes, balancer]):
            with entrance.connect() as client:
                check_imitations(client, f"count{number}")
            with entrance.connect() as client:
                client.send(b"HELLO JSON\r\n")
                client.read_line()
                for text in OWN_WORDS:
                    client.send(encode(["EVAL", IMITATE, 1, f"json{number}", text]))
                    equal(json.loads(client.read_line()), {"error": text})
                equal(cluster.nodes[0].call("GET", f"json{number}"), b"%d" % len(OWN_WORDS))


@scenario(only_marline=True, counts_writes=True, seconds=120)
def a_script_that_is_repeated_after_a_failover_returns_its_own_error(_server):
    with balanced_cluster() as (cluster, balancer):
        clients = [balancer.connect() for _ in OWN_WORDS]
        for client in clients:
            equal(client.call("SET", "warm", "up"), "OK")
        leader = cluster.busiest_leader()
        leader.process.send_signal(signal.SIGSTOP)
        for number, (client, text) in enumerate(zip(clients, OWN_WORDS, strict=True)):
            client.send(encode(["EVAL", IMITATE, 1, f"count{number}", text]))
        leader.kill()
        for number, (client, text) in enumerate(zip(clients, OWN_WORDS, strict=True)):
            equal(client.read_reply(), ErrorReply(text))
            equal(client.call("GET", f"count{number}"), b"1", text)


@scenario(only_marline=True, quick=True)
def a_client_whose_bytes_are_only_passed_on_gets_them_unchanged_and_no_mark(_server):
    with Server() as node, Balancer([node]) as balancer, balancer.connect() as client:
        expect(client, (("SET", "k", f"-{KILLED}"), "OK"), ("CLIENT REPLY ON", "OK"))
        expect(client, ("GET k", f"-{KILLED}".encode()), ("GTE k", Error("ERR unknown")), ("PING", "PONG"))
        with balancer.connect() as queueing:
            replies = pipeline(queueing, "MULTI", "INCR n", "SUBSCRIBE news", "EXEC")
            equal(replies[:3], ["OK", "QUEUED", "QUEUED"])
            equal(replies[3][0], 1)


@scenario(only_marline=True, quick=True)
def marks_precede_the_errors_that_are_no_result(_server):
    with Server() as node, Balancer([node]) as balancer:
        equal(node.call("ACL", "SETUSER", "limited", "on", "nopass", "~*", "+@all", "-del"), "OK")
        for entrance in (node, balancer):
            with entrance.connect() as client:
                expect(client, ("AUTH limited any", "OK"), ("REPL MARKS", "OK"))
                expect(client, (("EVAL", IMITATE, 1, "n", "NOPERM no"), ErrorReply("NOPERM no")))
                for command, code, error in (
                    (("DEL", "n"), "d", Error("NOPERM")),
                    (("GTE", "n"), "f", Error("ERR unknown")),
                    (("EVAL", "return {err = 'BUSY no'}", 0), "f", ErrorReply("BUSY no")),
                ):
                    equal([client.call(*command), client.read_reply()], [mark(code), error], command)
        with node.connect() as client:
            contains(client.call("REPL", "GUARD", "5:1"), "OK")
            expect(client, ("REPL MARKS", Error("ERR")), ("REPL RAW", Error("ERR")))


@scenario(only_marline=True)
def a_killed_client_of_the_balancer_is_disconnected(_server):
    with Server() as node, Balancer([node]) as balancer:
        for first in (("PING",), ("CLIENT", "REPLY", "ON")):
            with balancer.connect() as client:
                client.call(*first)
                equal(node.call("CLIENT", "KILL", "ID", client.call("CLIENT", "ID")), 1)
                equal(client.read_to_end(), b"")
