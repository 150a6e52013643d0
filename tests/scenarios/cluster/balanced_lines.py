"""HELLO LINE and HELLO JSON through the balancer: the bytes of a node, and the guarantees of RESP."""

import contextlib
import hashlib
import json
import os
import pathlib
import re
import signal
import subprocess
import tempfile
import threading
import time

from support import moves
from support.balancer import Balancer, balanced_cluster
from support.harness import check, contains, equal, scenario
from support.server import Server, eventually, patience
from support.sql import sql_cluster

FORMATS = ("LINE", "JSON")
TIMING_MARK, TIMING_ANSWER = b"\xff\xfd\x06", b"\xff\xfc\x06"
MISSED = ("missed", "messages may have been lost")
UNKNOWN = "UNKNOWN the node that ran the command was lost: it may have been executed"
NO_NODE = "CLUSTERDOWN no node can be reached: the command was not executed"
COUNT = "return redis.call('INCR', KEYS[1])"
COUNT_SHA = hashlib.sha1(COUNT.encode()).hexdigest()

# All types of replies, and replies that resemble the framing of another one.
COMMANDS = rf"""
PING
SET motto "two words"
GET motto
SET bytes "\xff\x00\r\n"
MGET motto bytes none ""
DECRBY n 5
INCRBYFLOAT f -1.5
INCR motto
GTE motto
APPEND motto two words
SET a b c d
SET dollar $5
GET dollar
SET bang !5
GET bang
HSET h error "ERR not one" "\xff" 1
HGETALL h
HDEL h "\xff"
HGETALL h
SADD s 1
SMEMBERS s
ZADD z -inf a 1.5 b
ZSCORE z a
ZRANGE z 0 -1 WITHSCORES
XADD x 1-1 f v
XREAD STREAMS x 0
RPUSH list message news hello
BLPOP none 0.01
BLMOVE list list LEFT LEFT 0
JSON.SET doc $ '{{"a":[1,true,null]}}'
JSON.GET doc $.a
CF.ADD filter a
CF.EXISTS filter a
HELP
HELP SET
REPL HELP
CLIENT HELP
INFO nothing
CONFIG GET maxclients
COMMAND INFO get
EVAL "return redis.status_reply('')" 0
EVAL "return redis.status_reply('*2')" 0
EVAL "return redis.status_reply('>3 message news x')" 0
EVAL "return redis.error_reply('LOADING Marline is loading')" 0
EVAL "redis.setresp(3) return {{true,{{double=1.5}},{{map={{a=1}}}},{{big_number='1'}},{{err='x y'}}}}" 0
EVAL "redis.setresp(3) return {{verbatim_string={{format='txt',string='a\\n\\nb'}}}}" 0
EVAL "{COUNT}" 1 n
EVALSHA {COUNT_SHA} 1 n
# it's a comment
  # another one
SET motto "unbalanced
MULTI
INCR n
# within a transaction
SET a 'b
HELP SET
INCR motto
EXEC
MULTI
HELLO 2
EXEC
WATCH n
MULTI
SELECT 1
EXEC
GET n
SELECT 99
SELECT 0
HELLO 4
HELLO LINES
AUTH wrong
SUBSCRIBE news other
PSUBSCRIBE n*
LRANGE list 0 -1
EVAL "return redis.status_reply('>3 message news x')" 0
PUBLISH news hello
PING
UNSUBSCRIBE
PUNSUBSCRIBE
QUIT
""".encode()

SESSIONS = [
    COMMANDS,
    COMMANDS.replace(b"\n", b"\r\n"),
    b"SET k " + b"x" * 65_530 + b"\nSTRLEN k\nSET k " + b"x" * 200_000 + b"\nSTRLEN k\n#" + b"x" * 70_000 + b"\nPING\n",
    b"INCR n\r\n\xff\xf4" + TIMING_MARK + b"MULTI\r\n\xff\xfb\x01" + TIMING_MARK + b"INCR n\r\nEXEC\r\n",
    b"\xef\xbb\xbfINCR n\n*2\r\n$4\r\nINCR\r\n$1\r\nn\r\n*1\r\n$3\r\nGET\r\n",
    b"INCR n\nHELLO 2\nINCR n\n# unknown\nHELLO JSON\n# skipped\nGET n\n",
    b"HELLO 3\nGET none\nHELLO LINE\nHELP GET\nRESET\nGET n\n",
    b"INCR n\nRESET\nSET a 'b\nINCR n\n",
    b"RESET\nHELLO LINE AUTH default\n# unknown\nINCR n\n# it's the end\nINCR n\n",
    b"EVAL \"return redis.call('SET', KEYS[1], string.rep('x', 17000000))\" 1 big\nGET big\nINCR n\n",
    b"INCR n\nQUIT\nINCR n\n",
    b"INCR n\nINCR n",
    b"INCR n\n# the end",
    b"INCR n\n*1\r\nPING\r\nINCR n\n",
    b"INCR n\nCLIENT REPLY SKIP\nINCR n\nINCR n\n",
]


def converse(entrance, pieces):
    """All bytes that a client gets for these pieces, which end with QUIT or a half-close."""
    with entrance.connect() as client:

        def send():
            # A protocol error closes the connection.
            with contextlib.suppress(OSError):
                for piece in pieces:
                    client.send(piece)
                if not b"".join(pieces).rstrip().endswith(b"QUIT"):
                    client.shutdown_write()

        sender = threading.Thread(target=send)
        sender.start()
        output = client.read_to_end()
        sender.join()
    # HELLO has the id of the client, and the balancer presents a cluster as a standalone node.
    return re.sub(rb'(id":|id\r\n:)\d+|(mode":|mode\r\n\$\d+\r\n)["a-z]+', b"", output)


def check_same_bytes(node, balancer, pieces):
    outputs = []
    for entrance in (node, balancer):
        equal(node.call("FLUSHALL"), "OK")
        outputs.append(converse(entrance, pieces).split(b"\n"))
    for number, (direct, balanced) in enumerate(zip(*outputs, strict=False)):
        equal(balanced, direct, f"line {number} after {b''.join(pieces)[:60]}")
    equal(len(outputs[1]), len(outputs[0]), f"number of lines after {b''.join(pieces)[:60]}")
    check(len(outputs[0]) > 2, "the session has no replies")


def check_sessions(node, balancer):
    for name in FORMATS:
        hello = f"HELLO {name}\n".encode()
        for session in SESSIONS:
            check_same_bytes(node, balancer, [hello + session])
        check_same_bytes(node, balancer, [hello, *(COMMANDS[at : at + 7] for at in range(0, len(COMMANDS), 7))])


@scenario(only_marline=True)
def line_sessions_get_the_bytes_of_a_standalone_node(server):
    with Balancer([server]) as balancer:
        check_sessions(server, balancer)
        # In a cluster, the invalidations of FLUSHALL may reach a client that connects after it.
        for name in FORMATS:
            check_same_bytes(server, balancer, [f"HELLO {name}\nCLIENT TRACKING ON\nGET k\nSET k 1\nQUIT\n".encode()])


@scenario(only_marline=True, seconds=240, loopback="two threads cannot share a TLS socket")
def line_sessions_get_the_bytes_of_a_member(_server):
    with balanced_cluster() as (cluster, balancer):
        check_sessions(cluster.busiest_leader(), balancer)


class Session:
    """A client in a line format."""

    def __init__(self, entrance, name, *options):
        self.client, self.name = entrance.connect(patience(30)), name
        self.send(" ".join(("HELLO", name, *options)))
        contains(self.client.read_line(), "Marline" if name == "LINE" else '"proto":"json"')

    def send(self, *lines):
        self.client.send("".join(f"{line}\n" for line in lines).encode())

    def expect(self, *values):
        """Reads a reply for each value. A tuple is a push message, an exception an error."""
        for value in values:
            expected = as_line(value) if self.name == "LINE" else as_json(value)
            equal(self.client.read_line(), expected, f"reply in {self.name}")


def as_line(value):
    if isinstance(value, list | tuple):
        return " ".join([f"{'*' if isinstance(value, list) else '>'}{len(value)}", *map(as_line, value)])
    if isinstance(value, str) and " " in value:
        return f'"{value}"'
    return "(nil)" if value is None else f"-{value}" if isinstance(value, Exception) else str(value)


def as_json(value):
    return json.dumps({"error": str(value)} if isinstance(value, Exception) else value, separators=(",", ":"))


def settled_leader(cluster, balancer):
    """The leader of the only shard, when it stays the leader and gets the new clients of the balancer."""
    eventually(cluster.has_preferred_leaders, "the leadership has not settled", 30)
    leader = cluster.busiest_leader()

    def uses_leader():
        with balancer.connect() as client:
            return client.call("CONFIG", "GET", "port")[1] == b"%d" % leader.port

    eventually(uses_leader, "the balancer does not know the leader")
    return leader


def size_of(file):
    return os.fstat(file.fileno()).st_size


def count_with_netcat(cluster, balancer, disturb):
    """Runs INCR in both formats through `nc -N` while `disturb` runs. Every reply must be the next number."""
    is_done, sent = threading.Event(), dict.fromkeys(FORMATS, 0)

    def feed(name, netcat):
        netcat.stdin.write(f"HELLO {name}\n# counters\nSELECT 2\n".encode())
        while not is_done.wait(0.005):
            lines = [f"INCR {name}", f'EVAL "{COUNT}" 1 {name}', "# a comment", f"EVALSHA {COUNT_SHA} 1 {name}"]
            netcat.stdin.write("".join(f"{line}\n" for line in lines * 3).encode())
            netcat.stdin.flush()
            sent[name] += 9
        netcat.stdin.close()

    with contextlib.ExitStack() as stack:
        outputs = {name: stack.enter_context(tempfile.TemporaryFile()) for name in FORMATS}
        command = ["nc", "-N", "127.0.0.1", str(balancer.port)]
        netcats = {name: subprocess.Popen(command, stdin=subprocess.PIPE, stdout=outputs[name]) for name in FORMATS}
        for netcat in netcats.values():
            stack.callback(netcat.kill)
        feeders = [threading.Thread(target=feed, args=it) for it in netcats.items()]
        for feeder in feeders:
            feeder.start()

        def wait_for_replies():
            sizes = {it: size_of(it) for it in outputs.values()}
            eventually(lambda: all(size_of(it) > size + 2000 for it, size in sizes.items()), "netcat gets no replies")

        try:
            wait_for_replies()
            disturb(wait_for_replies)
        finally:
            is_done.set()
        for name, feeder in zip(FORMATS, feeders, strict=True):
            feeder.join()
            equal(netcats[name].wait(patience(60)), 0, "exit code of netcat")
            outputs[name].seek(0)
            replies = outputs[name].read().decode().splitlines()[2:]
            for number, reply in enumerate(replies, 1):
                equal(reply, str(number), f"reply in {name}")
            equal(len(replies), sent[name], f"number of replies in {name}")
            with cluster.running()[0].connect() as client:
                client.call("SELECT", 2)
                equal(int(client.call("GET", name)), sent[name], "number of writes")


@scenario(only_marline=True, counts_writes=True, seconds=240)
def netcat_writes_once_and_in_order_while_leaders_are_killed(_server):
    for shards in (1, 3):
        with balanced_cluster(shards=shards) as (cluster, balancer):

            def kill_leaders(wait_for_replies, cluster=cluster):
                for _ in range(3):
                    node = cluster.busiest_leader()
                    node.kill()
                    wait_for_replies()
                    node.start()
                    cluster.wait_until_ready()
                    wait_for_replies()

            count_with_netcat(cluster, balancer, kill_leaders)


@scenario(only_marline=True, counts_writes=True, seconds=240)
def netcat_writes_once_and_in_order_during_a_rolling_restart(_server):
    with balanced_cluster(shards=3) as (cluster, balancer):

        def restart_each_node(wait_for_replies):
            for node in cluster.nodes:
                equal(node.terminate(), 0, "exit code")
                node.start()
                cluster.wait_until_ready()
                wait_for_replies()

        count_with_netcat(cluster, balancer, restart_each_node)


@scenario(only_marline=True, counts_writes=True, seconds=240)
def a_line_session_writes_once_while_its_keys_are_spread_and_leaders_are_killed(_server):
    with balanced_cluster() as (cluster, balancer):
        keys = [key.decode() for key in moves.COUNTERS]
        moves.fill(cluster.nodes[0])
        session, rounds = Session(balancer, "LINE"), []

        def count(number):
            session.send(*(f"INCR {key}" for key in keys * 2))
            session.expect(*[2 * number + 1] * len(keys), *[2 * number + 2] * len(keys))
            rounds.append(number)

        def wait_for_rounds():
            done = len(rounds)
            eventually(lambda: len(rounds) > done + 3, "the session gets no replies", 40)

        with moves.repeating(count):
            moves.hold(cluster.nodes[0])
            # Shard 0 gives the keys away, and shard 1 gets a part of them.
            for shard in ("0", "1"):
                wait_for_rounds()
                leader = cluster.leader_of(shard)
                survivor = next(it for it in cluster.nodes if it is not leader)
                moves.set_rate(survivor, len(moves.KEYS) * moves.VALUE_BYTES // 100)
                leader.kill()
                wait_for_rounds()
                check(moves.pending(survivor), "the move has ended before the failover")
                moves.set_rate(survivor, 1)
                leader.start()
                cluster.wait_until_ready()
            moves.finish(cluster.nodes[0])
            wait_for_rounds()
        check(len(moves.keys_by_shard(cluster)) > 1, "the keys are not spread")
        equal(cluster.nodes[0].call("MGET", *keys), [b"%d" % (2 * len(rounds))] * len(keys), "number of writes")
        moves.check_keys(cluster.nodes[0])


@scenario(only_marline=True, counts_writes=True)
def line_sessions_keep_their_state_on_the_next_leader(_server):
    with balanced_cluster() as (cluster, balancer):
        leader = settled_leader(cluster, balancer)
        equal(leader.call("ACL", "SETUSER", "ann", "on", ">secret", "~*", "&*", "+@all"), "OK")
        sessions = {}
        for name in FORMATS:
            user, writer, worker, listener = sessions[name] = [
                Session(balancer, name, *options) for options in (["AUTH ann secret SETNAME n"], [], [], [])
            ]
            user.send("MULTI", "RPUSH l a", "LRANGE l 0 0", "SELECT 3", "EXEC", f"SET {name} 3")
            user.expect("OK", "QUEUED", "QUEUED", "QUEUED", [FORMATS.index(name) + 1, ["a"], "OK"], "OK")
            writer.send("MULTI", f"INCR {name}", "'")
            writer.expect("OK", "QUEUED", Exception("ERR Protocol error: unbalanced quotes in request"))
            writer.client.send(TIMING_MARK)
            equal(writer.client.read_bytes(3), TIMING_ANSWER)
            worker.send(f"BLPOP jobs{name} 0", "PING")
            listener.send("CLIENT TRACKING ON", "SUBSCRIBE news")
            listener.expect("OK", ("subscribe", "news", 1))
        leader.kill()
        for name, (user, writer, worker, listener) in sessions.items():
            user.send("ACL WHOAMI", "CLIENT GETNAME", f"GET {name}")
            user.expect("ann", "n", "3")
            writer.send("EXEC", f"RPUSH jobs{name} job")
            writer.expect([1], 1)
            worker.expect([f"jobs{name}", "job"], "PONG")
            listener.expect(("invalidate", None))
            while "invalidate" in (line := listener.client.read_line()):
                pass
            equal(line, (as_line if name == "LINE" else as_json)(MISSED))
            listener.send("PING")
            while (line := listener.client.read_line()).strip('"') != "PONG":
                contains(line, "invalidate")
        cluster.running()[0].call("PUBLISH", "news", "hello")
        for *_, listener in sessions.values():
            while "invalidate" in (line := listener.client.read_line()):
                pass
            equal(line, (as_line if listener.name == "LINE" else as_json)(("message", "news", "hello")))


@scenario(only_marline=True, counts_writes=True)
def a_command_that_cannot_be_repeated_gets_unknown_and_its_session_continues(_server):
    with balanced_cluster() as (cluster, balancer):
        leader = settled_leader(cluster, balancer)
        sessions = [Session(balancer, name) for name in FORMATS]
        for session in sessions:
            session.send("SELECT 1", f"SET {session.name} 1", "SUBSCRIBE news")
            session.expect("OK", "OK", ("subscribe", "news", 1))
        leader.process.send_signal(signal.SIGSTOP)
        for session in sessions:
            session.send("CONFIG RESETSTAT", "# no reply", "PING")
        # The balancer leaves a silent node after 0.75 s, and would then send them to another one.
        time.sleep(0.2)
        leader.kill()
        for session in sessions:
            session.expect(Exception(UNKNOWN), Exception(NO_NODE), MISSED)
            session.send(f"INCR {session.name}")
            session.expect(2)
        cluster.running()[0].call("PUBLISH", "news", "hello")
        for session in sessions:
            session.expect(("message", "news", "hello"))


@scenario(only_marline=True, counts_writes=True)
def without_a_node_a_line_session_gets_errors_in_its_format_and_continues():
    with Server(data="data") as node, Balancer([node]) as balancer:
        writer, reader = (Session(balancer, name) for name in FORMATS)
        writer.send("INCR n")
        writer.expect(1)
        node.process.send_signal(signal.SIGSTOP)
        writer.send("INCR n")
        reader.send("GET n")
        time.sleep(0.2)
        node.kill()
        writer.expect(Exception(UNKNOWN))
        reader.expect(Exception(NO_NODE))
        node.start()
        for session, count in ((writer, 2), (reader, 3)):
            session.send("INCR n")
            session.expect(count)


@scenario(only_marline=True)
def sql_text_with_empty_lines_passes_the_balancer_while_the_query_runs():
    with tempfile.TemporaryDirectory() as home, sql_cluster(pathlib.Path(home), nodes=1, shards=1) as cluster:
        node = cluster.nodes[0]
        queries = [
            "SELECT 1 AS a",
            "AS CSV SELECT 'a' || chr(10) || chr(10) || '*2' || chr(13) || chr(10) AS text",
            "SELECT value FROM range(100000) ORDER BY 1",
            "SELECT nonsense FROM nowhere",
        ]
        with Balancer([node]) as balancer:
            for name in FORMATS:
                text = "".join(f"SQL {it}\nINCR {name}\nDEL {name}\n" for it in queries)
                outputs = []
                for entrance in (node, balancer):
                    session = Session(entrance, name)
                    session.send(text + "QUIT")
                    outputs.append(session.client.read_to_end())
                equal(outputs[1], outputs[0])
            session = Session(balancer, "LINE")
            session.send("SQL SELECT a.value FROM range(1000000) a, range(1000000) b")
            equal([session.client.read_line().strip() for _ in range(2)], ["", "value"])
            session.client.close()
