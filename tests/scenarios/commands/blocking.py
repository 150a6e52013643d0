"""Commands that wait for elements: BLPOP and the like."""

import concurrent.futures
import contextlib
import random
import signal
import time

import redis

from support.cluster import Cluster
from support.harness import check, check_time, contains, equal, scenario
from support.server import eventually


def blocked_clients(connection):
    info = connection.call("INFO", "CLIENTS").decode()
    return int(info.split("blocked_clients:")[1].split()[0])


def request(*words):
    return b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%s\r\n" % (len(word), word) for word in map(str.encode, map(str, words)))


@contextlib.contextmanager
def waiting(connections, *command):
    """Clients that wait, one after the other."""
    with connections[0]() as observer:
        clients = []
        for number, connect in enumerate(connections):
            client = connect()
            client.send(request(*command))
            clients.append(client)
            eventually(lambda n=number: blocked_clients(observer) > n, "the client does not wait")
        yield clients
        for client in clients:
            client.close()


@scenario(core=True)
def clients_get_elements_in_the_order_in_which_they_began_to_wait(server):
    with server.connect() as other, waiting([server.connect] * 4, "BLPOP", "nothing", "queue", 0) as clients:
        equal(other.call("RPUSH", "queue", "a", "b", "c"), 3)
        for client, element in zip(clients, (b"a", b"b", b"c")):
            equal(client.read_reply(), [b"queue", element])
        equal((other.call("LLEN", "queue"), blocked_clients(other)), (0, 1))
        equal(other.call("RPUSH", "nothing", "d"), 1)
        equal(clients[3].read_reply(), [b"nothing", b"d"])
        equal(other.call("EXISTS", "nothing", "queue"), 0)


@scenario(core=True)
def every_blocking_command_waits_and_returns_what_it_removes(server):
    with server.connect() as other:
        for command, push, expected in (
                (("BRPOP", "l", 0), ("RPUSH", "l", "a"), [b"l", b"a"]),
                (("BLMOVE", "l", "m", "LEFT", "RIGHT", 0), ("RPUSH", "l", "b"), b"b"),
                (("BRPOPLPUSH", "l", "m", 0), ("LPUSH", "l", "c"), b"c"),
                (("BLMPOP", 0, 2, "x", "l", "RIGHT", "COUNT", 5), ("RPUSH", "l", "d", "e"), [b"l", [b"e", b"d"]]),
                (("BZPOPMIN", "z", 0), ("ZADD", "z", "1.5", "a"), [b"z", b"a", b"1.5"]),
                (("BZPOPMAX", "x", "z", 0), ("ZADD", "z", "1", "a", "2", "b"), [b"z", b"b", b"2"]),
                (("BZMPOP", 0, 1, "y", "MIN", "COUNT", 2), ("ZADD", "y", "3", "c"), [b"y", [[b"c", b"3"]]]),
                (("BLPOP", "l", 0), ("EVAL", "return redis.call('RPUSH', KEYS[1], 'f')", "1", "l"), [b"l", b"f"])):
            with waiting([server.connect], *command) as [client]:
                other.call(*push)
                equal(client.read_reply(), expected)
        equal(other.call("LRANGE", "m", "0", "-1"), [b"c", b"b"])
        with waiting([server.connect], "BLPOP", "l", 0) as [client]:
            equal([other.call("MULTI"), other.call("RPUSH", "l", "a"), other.call("DEL", "l"), other.call("EXEC")][3], [1, 1])
            equal([other.call("MULTI"), other.call("RPUSH", "l", "b"), other.call("RPUSH", "l", "c"), other.call("EXEC")][3], [1, 2])
            equal(client.read_reply(), [b"l", b"b"])


@scenario(core=True)
def a_wait_ends_after_its_time_by_request_or_with_the_connection(server):
    with server.connect() as client, server.connect() as other:
        start = time.monotonic()
        equal(client.call("BLPOP", "l", "0.2"), None)
        check(time.monotonic() - start > 0.19, "the wait ended before its timeout")
        check_time(time.monotonic() - start < 2, "the wait ended long after its timeout")
        equal(client.call("BRPOPLPUSH", "l", "m", "0.05"), None)
        contains(str(client.call("BLPOP", "l", "-1")), "ERR timeout is negative")
        contains(str(client.call("BLPOP", "l", "x")), "ERR timeout is not a float or out of range")
        equal([client.call("MULTI"), client.call("BLPOP", "l", "0"), client.call("XREAD", "BLOCK", "0", "STREAMS", "x", "0"),
               client.call("EXEC")][3], [None, None])
        number = client.call("CLIENT", "ID")
        for reason, expected in (("TIMEOUT", "None"), ("ERROR", "UNBLOCKED")):
            client.send(request("BLPOP", "l", 0) + request("PING"))
            eventually(lambda: blocked_clients(other) == 1, "the client does not wait")
            equal(other.call("CLIENT", "UNBLOCK", str(number), reason), 1)
            contains(str(client.read_reply()), expected)
            equal(client.read_reply(), "PONG")
        with waiting([server.connect] * 2, "BLPOP", "l", 0) as [gone, client]:
            gone.close()
            eventually(lambda: blocked_clients(other) == 1, "the closed client still waits")
            start = time.monotonic()
            other.call("RPUSH", "l", "a")
            equal(client.read_reply(), [b"l", b"a"])
            check_time(time.monotonic() - start < 0.5, "a closed client kept others waiting")
        other.call("SET", "s", "1")
        contains(str(other.call("BLPOP", "s", "0")), "WRONGTYPE")


@scenario(core=True)
def a_wait_continues_while_the_key_has_another_type(server):
    """But XREADGROUP ends with its stream."""
    with server.connect() as other:
        with waiting([server.connect], "BLPOP", "l", 0) as [client]:
            equal([other.call("SADD", "l", "a"), other.call("DEL", "l"), other.call("RPUSH", "l", "b")], [1, 1, 1])
            equal(client.read_reply(), [b"l", b"b"])
        equal(other.call("XGROUP", "CREATE", "s", "g", "0", "MKSTREAM"), "OK")
        with waiting([server.connect], "XREADGROUP", "GROUP", "g", "c", "BLOCK", 0, "STREAMS", "s", ">") as [client]:
            equal(other.call("DEL", "s"), 1)
            contains(str(client.read_reply()), "NOGROUP")


@scenario(only_marline=True, core=True)
def waiting_clients_do_not_stop_others(_server):
    """On the leader: short waits, transactions, and commands on all keys."""
    commands = [[["MULTI"], ["SET", "a", 1], ["EXEC"]], [["BLPOP", "l", "m", "0.001"]], [["SWAPDB", 0, 1]]]

    def send(node, seed):
        with node.connect(timeout=10) as client:
            choose, end = random.Random(seed).choice, time.monotonic() + 4
            while time.monotonic() < end:
                list(client.pipeline(choose(commands) * choose([1, 3, 10])))
    with Cluster() as cluster, concurrent.futures.ThreadPoolExecutor(8) as pool:
        leader = cluster.busiest_leader()
        for sent in [pool.submit(send, leader, seed) for seed in range(8)]:
            sent.result()


@scenario(survives=False, core=True)
def a_server_stops_while_clients_wait(server):
    with waiting([server.connect] * 3, "BLPOP", "l", 0), server.connect() as other:
        start = time.monotonic()
        other.send(request("SHUTDOWN"))
        eventually(lambda: not server.is_running, "the server waits for its clients")
        return f"after {time.monotonic() - start:.1f} s"


@scenario(only_marline=True, counts_writes=True, core=True)
def clients_of_all_nodes_wait_in_one_queue_and_survive_the_leader(_server):
    """No element is lost or delivered twice while leaders are killed."""
    with Cluster() as cluster:
        leader = cluster.busiest_leader()
        others = [node for node in cluster.nodes if node is not leader]
        order = [others[0], leader, others[1], others[0], leader]
        clients = []
        with leader.connect() as observer:
            for node in order:
                clients.append(node.connect())
                clients[-1].send(request("BLPOP", "queue", 0))
                wait_until_queued(node, order[:len(clients)].count(node))
            for number, client in enumerate(clients):
                observer.call("RPUSH", "queue", str(number))
                equal(client.read_reply(), [b"queue", str(number).encode()])
            equal(observer.call("LLEN", "queue"), 0)
        for client in clients:
            client.send(request("BLPOP", "queue", 0))
        for node in cluster.nodes:
            wait_until_queued(node, order.count(node))
        survivors = [client for client, node in zip(clients, order) if node is not leader]
        leader.kill()
        start = time.monotonic()
        client = redis.Redis(port=others[0].port, retry=None)
        eventually(lambda: succeeds(lambda: client.ping() and client.set("a", 1)), "no new leader", 20)
        for number in range(len(survivors)):
            client.rpush("queue", number)
        received = [survivor.read_reply()[1] for survivor in survivors]
        equal(sorted(received), [b"%d" % number for number in range(len(survivors))])
        leader.start()
        for connection in clients:
            connection.close()
        return f"served {time.monotonic() - start:.1f} s after the leader was killed"


def wait_until_queued(node, count):
    """A node counts its own blocked clients. Its next read reaches the leader after their commands."""
    eventually(lambda: blocked_clients(node) == count, "the clients are not blocked")
    equal(node.call("LLEN", "queue"), 0)


def succeeds(call):
    with contextlib.suppress(redis.RedisError):
        return bool(call())
    return False


@scenario(only_marline=True, counts_writes=True, core=True)
def what_has_an_id_is_executed_once(_server):
    """Repeated on another node after the leader was killed, as the balancer does, BLPOP and EXEC return their first reply."""
    with Cluster() as cluster:
        leader = cluster.busiest_leader()
        transaction = [["MULTI"], ["INCR", "n"], ["SET", "k", "v"]]

        def run(node, attempt):
            with node.connect() as connection:
                popped = [connection.call("REPL", "ONCE", attempt, 1, "BLPOP", "list", 0),
                          connection.call("REPL", "ONCE", attempt, 2, "BZPOPMIN", "zset", 0)]
                list(connection.pipeline(transaction))
                return [*popped, connection.call("REPL", "ONCE", attempt, 3, "EXEC")]
        leader.call("RPUSH", "list", "a", "b")
        leader.call("ZADD", "zset", 1, "a", 2, "b")
        expected = [[b"list", b"a"], [b"zset", b"a", b"1"], [1, "OK"]]
        equal(run(leader, 1), expected)
        leader.kill()
        other = next(node for node in cluster.nodes if node is not leader)
        equal(run(other, 2), expected, "replies to the second attempt")
        equal([other.call("GET", "n"), other.call("LLEN", "list"), other.call("ZCARD", "zset")], [b"1", 1, 1])
        contains(str(other.call("REPL", "ONCE", 1, 4, "PING")), "needs the number of the attempt")


@scenario(only_marline=True, counts_writes=True, core=True)
def an_element_is_put_back_if_its_client_has_left(_server):
    """The connection breaks after its BRPOP has arrived, and before the removal is replicated."""
    with Cluster() as cluster:
        leader = cluster.busiest_leader()
        leader.call("RPUSH", "list", "a", "b")
        leader.call("ZADD", "zset", 1, "a")
        others = [node for node in cluster.nodes if node is not leader]
        for command in ("BRPOP list 0", "BZPOPMAX zset 0"):
            with leader.connect() as connection:
                connection.call("PING")
                for node in others:
                    node.process.send_signal(signal.SIGSTOP)
                connection.send(f"{command}\r\n".encode())
                time.sleep(0.1)
                connection.reset()
            time.sleep(0.1)
            for node in others:
                node.process.send_signal(signal.SIGCONT)
        eventually(lambda: leader.call("LRANGE", "list", 0, -1) == [b"a", b"b"], "the element is lost")
        eventually(lambda: leader.call("ZRANGE", "zset", 0, -1, "WITHSCORES") == [b"a", b"1"], "the member is lost")
