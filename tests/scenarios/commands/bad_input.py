"""Malformed, hostile and abandoned input on raw sockets: it gets an error where one is possible, and other clients
are not affected."""

import random
import resource
import select
import time

from support.harness import Skip, check, check_time, contains, equal, scenario
from support.resp import encode
from support.server import eventually

MIB = 1 << 20
SESSION = encode(["SET", "k", "a\r\nb"]) + b'GET k\r\nSET "q r" \'s\'\n' + encode(["GET", "q r"])
SESSION_REPLIES = b"+OK\r\n$4\r\na\r\nb\r\n+OK\r\n$1\r\ns\r\n"


def check_error_and_close(server, data, error):
    """The only reply to `data` is the error; then the server closes the connection, and only this one."""
    with server.connect(timeout=10) as other, server.connect(timeout=10) as client:
        equal(other.call("SET", "other", "unharmed"), "OK")
        try:
            client.send(data)
        except (BrokenPipeError, ConnectionResetError):
            pass
        equal(client.read_to_end(), f"-{error}\r\n".encode(), f"reply to {data[:60]!r}")
        equal(other.call("GET", "other"), b"unharmed")


def check_memory(server, before, limit):
    """The server's memory has grown by less than `limit` bytes."""
    growth = server.memory() - before
    check(growth < limit, f"memory grew by {growth / 1e6:.0f} MB, limit {limit / 1e6:.0f} MB")


def wait_until_alone(client):
    """Waits until the server counts no other connection than this one."""
    eventually(lambda: b"connected_clients:1\r\n" in client.call("INFO", "clients"), "connections were leaked")


@scenario(core=True)
def unbalanced_quotes_close_the_connection(server):
    error = "ERR Protocol error: unbalanced quotes in request"
    check_error_and_close(server, b'SET k "abc\r\n', error)
    check_error_and_close(server, b"SET k 'abc\n", error)
    check_error_and_close(server, b'SET k "abc"def\n', error)


@scenario(core=True)
def inline_line_over_64_kib_closes_the_connection(server):
    before = server.memory()
    check_error_and_close(server, b"x" * 70_000, "ERR Protocol error: too big inline request")
    check_memory(server, before, 20 * MIB)


@scenario(core=True)
def invalid_multibulk_length_closes_the_connection(server):
    """Huge and malformed array lengths are errors; a negative one is an empty request."""
    error = "ERR Protocol error: invalid multibulk length"
    for head in (b"*2147483648", b"*99999999999999999999", b"*abc", b"*3x", b"*", b"* 3", b"*+3"):
        check_error_and_close(server, head + b"\r\n$4\r\nPING\r\n", error)
    with server.connect() as client:
        client.send(b"*-1\r\n*0\r\n*-5\r\nPING\r\n")
        equal(client.read_reply(), "PONG")


@scenario(core=True)
def invalid_bulk_length_closes_the_connection(server):
    for size in (b"$-1", b"$536870913", b"$99999999999999999999", b"$abc", b"$", b"$+4", b"$-"):
        check_error_and_close(server, b"*1\r\n" + size + b"\r\nPING\r\n", "ERR Protocol error: invalid bulk length")
    check_error_and_close(server, b"*2\r\n:1\r\n$1\r\nx\r\n", "ERR Protocol error: expected '$', got ':'")
    check_error_and_close(server, b"*1\r\nPING\r\n", "ERR Protocol error: expected '$', got 'P'")


@scenario(core=True)
def announced_strings_and_arrays_take_no_memory(server):
    """Memory follows the bytes that have arrived, not the lengths that clients announce."""
    for count, data in ((50, b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$500000000\r\n" + b"x" * 100),
                        (100, b"*1048576\r\n$4\r\nMGET\r\n")):
        before = server.memory()
        clients = [server.connect() for _ in range(count)]
        for client in clients:
            client.send(data)
        equal(server.call("PING"), "PONG")
        check_memory(server, before, 100 * MIB)
        for client in clients:
            client.close()


@scenario(core=True)
def keys_and_values_are_binary_safe(server):
    """All byte values, empty keys and keys of 64 KiB work in RESP and in inline commands."""
    all_bytes = bytes(range(256))
    with server.connect() as client:
        for key in (b"", b"\0", b"\r\n", all_bytes, b"k" * 65_536, b"\xff\xfe"):
            equal(client.call("SET", key, all_bytes + key), "OK")
            equal(client.call("GET", key), all_bytes + key)
        equal(client.call("SET", "escaped", "x"), "OK")
        client.send(b'SET "a\\x00\\xff\\r\\n" "\\x01\\"\\\\"\r\nGET "a\\x00\\xff\\r\\n"\r\n')
        equal(client.read_reply(), "OK")
        equal(client.read_reply(), b'\x01"\\')
        equal(client.call("GET", b"a\x00\xff\r\n"), b'\x01"\\')


@scenario(core=True)
def wrong_arity_is_an_error_with_the_command_name(server):
    with server.connect() as client:
        for line, name in (("GET", "get"), ("GET a b", "get"), ("SET k", "set"), ("MSET a", "mset"),
                           ("MSET a 1 b", "mset"), ("DEL", "del"), ("EXPIRE k", "expire"),
                           ("OBJECT", "object"), ("CLIENT SETNAME", "client|setname"), ("PUBLISH a", "publish")):
            equal(client.call(*line.split()), f"ERR wrong number of arguments for '{name}' command", line)
        equal(client.call("SET", "k", "a", "b"), "ERR syntax error")
        for line in ("ACL CAT read x", "ACL GENPASS 8 x", "ACL LOG 1 x", "CLIENT PAUSE 0 ALL x", "CLIENT UNBLOCK 1 ERROR x",
                     "FUNCTION FLUSH SYNC x", "PUBSUB CHANNELS a x", "SLOWLOG GET 1 x"):
            container, name, *_ = line.split()
            equal(client.call(*line.split()), "ERR unknown subcommand or wrong number of arguments for "
                                              f"'{name}'. Try {container} HELP.", line)


@scenario(core=True)
def unknown_commands_get_the_error_of_redis(server):
    """Long names and arguments are cut in the error, and line breaks replaced."""
    with server.connect() as client:
        for command, error in (
                (["NOSUCH"], "ERR unknown command 'NOSUCH', with args beginning with: "),
                (["nosuch", "a", "b c"], "ERR unknown command 'nosuch', with args beginning with: 'a' 'b c' "),
                (["bad\r\n+OK"], "ERR unknown command 'bad  +OK', with args beginning with: "),
                (["x" * 300], "ERR unknown command '" + "x" * 128 + "'"),
                (["nosuch", "y" * 300], "ERR unknown command 'nosuch', with args beginning with: '" + "y" * 50),
                (["OBJECT", "NOSUCH", "k"], "ERR unknown subcommand 'NOSUCH'. Try OBJECT HELP.")):
            reply = client.call(*command)
            check(reply.startswith(error), f"{reply!r} does not start with {error!r}")
        equal(client.call("PING"), "PONG")


@scenario(core=True)
def http_requests_are_rejected_before_their_body(server):
    """A web page that makes a browser send a request to this port cannot run commands in its body."""
    body = b"SET hacked 1\r\n"
    for head in (b"POST / HTTP/1.1\r\nHost: localhost\r\n\r\n", b"post / HTTP/1.1\r\n",
                 b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n", b"Host: localhost\r\n"):
        with server.connect(timeout=10) as client:
            client.send(head + body)
            client.shutdown_write()
            check(b"+OK" not in client.read_to_end(), f"{head!r} did not close the connection")
    equal(server.call("EXISTS", "hacked"), 0)


@scenario(core=True)
def tls_client_hello_gets_an_error_or_is_closed(server):
    hello = bytes.fromhex("16030100c8010000c40303") + bytes(range(32)) + bytes.fromhex("20") + bytes(range(32, 64)) \
        + bytes.fromhex("0008130213031301 00ff0100") + b"\0\x0a" * 40
    with server.connect(timeout=5) as client:
        client.send(hello + b"\r\n")
        client.shutdown_write()
        reply = client.read_to_end()
        check(len(reply) < 2000 and (not reply or reply.startswith(b"-")), reply)


@scenario(core=True)
def random_bytes_do_no_harm(server):
    """500 connections send random bytes, half of them assembled from pieces of RESP."""
    rng = random.Random(8001)
    pieces = [b"*", b"$", b"\r\n", b"\n", b"3", b"-1", b"GET", b"SET", b'"', b"'", b"\\x", b" ", b"0", b"PING", b":"]
    before = server.memory()
    for _ in range(500):
        if rng.random() < 0.5:
            data = rng.randbytes(rng.randrange(1, 3000))
        else:
            data = b"".join(rng.choice(pieces) for _ in range(rng.randrange(1, 300)))
        with server.connect(timeout=10) as client:
            try:
                client.send(data)
                client.shutdown_write()
                client.read_to_end()
            except OSError as error:
                check(not isinstance(error, TimeoutError), f"the connection stays open after {data[:80]!r}")
    check_memory(server, before, 50 * MIB)


@scenario(core=True)
def session_in_segments_of_one_byte_gets_the_same_replies(server):
    with server.connect() as client:
        session = SESSION + b"\r\n\nPING\r\n"
        for at in range(len(session)):
            client.send(session[at:at + 1])
            if at % 8 == 0:
                time.sleep(0.001)
        client.shutdown_write()
        equal(client.read_to_end(), SESSION_REPLIES + b"+PONG\r\n")


@scenario(core=True)
def session_cut_at_any_byte_gets_the_same_replies(server):
    session = SESSION + b"PING\r\n"
    for cut in range(1, len(session)):
        with server.connect() as client:
            client.send(session[:cut])
            time.sleep(0.002)
            client.send(session[cut:])
            client.shutdown_write()
            equal(client.read_to_end(), SESSION_REPLIES + b"+PONG\r\n", f"replies when cut at {cut}")


@scenario(only_marline=True, core=True)
def client_that_never_reads_takes_bounded_memory(server):
    """A client requests 1 MB 5,000 times without reading: memory stays below 200 MB, and others are served."""
    with server.connect() as other:
        equal(other.call("SET", "big", "x" * 1_000_000), "OK")
        before = server.memory()
        with server.connect(timeout=2) as greedy:
            try:
                greedy.send(b"GET big\r\n" * 5000)
            except TimeoutError:
                pass
            for _ in range(40):
                start = time.monotonic()
                equal(other.call("PING"), "PONG")
                check_time(time.monotonic() - start < 1, "another client had to wait")
                check_memory(server, before, 200_000_000)
                time.sleep(0.05)


@scenario(only_marline=True, core=True)
def slow_reader_gets_every_reply_in_order(server):
    """A client requests 1 MB 500 times before it starts to read."""
    with server.connect(timeout=60) as client:
        equal(client.call("SET", "big", "x" * 1_000_000), "OK")
        for number in range(500):
            client.send(b"GET big\r\nECHO %d\r\n" % number)
        time.sleep(1)
        head = b"$1000000\r\n"
        for number in range(500):
            equal(client.read_bytes(len(head) + 1_000_002)[:len(head)], head)
            equal(client.read_reply(), b"%d" % number)


@scenario(core=True)
def a_million_pipelined_commands_get_a_million_replies(server):
    with server.connect() as client:
        chunk = b"INCR n\r\n" * 10_000
        sent, replies, unsent = 0, 0, memoryview(b"")
        client.socket.setblocking(False)
        while replies < 1_000_000:
            if not unsent and sent < 100:
                unsent, sent = memoryview(chunk), sent + 1
            readable, writable, _ = select.select([client.socket], [client.socket] if unsent else [], [], 30)
            check(readable or writable, f"stalled after {replies} replies")
            if writable:
                unsent = unsent[client.socket.send(unsent):]
            if readable:
                data = client.socket.recv(MIB)
                check(data, f"closed after {replies} replies")
                replies += data.count(b"\n")
        client.socket.setblocking(True)
        equal(client.call("GET", "n"), b"1000000")


@scenario(core=True)
def reset_connections_are_not_leaked(server):
    """200 clients send half a command or a pipeline, then reset the connection."""
    for number in range(200):
        client = server.connect()
        client.send(b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$100\r\nxx" if number % 2 else b"GET k\r\n" * 1000)
        client.reset()
    with server.connect() as other:
        wait_until_alone(other)


@scenario(core=True)
def end_of_stream_within_a_command_closes_the_connection(server):
    with server.connect(timeout=10) as client:
        client.send(b"SET k v\r\n*3\r\n$3\r\nSET\r\n$1\r\n")
        client.shutdown_write()
        equal(client.read_to_end(), b"+OK\r\n")
    with server.connect() as other:
        wait_until_alone(other)


@scenario(core=True)
def slow_senders_do_not_delay_others(server):
    """200 clients send one byte every 0.3 s; each gets its reply when its command is complete."""
    slow = [server.connect() for _ in range(200)]
    command = b"SET k v\r\n"
    with server.connect() as other:
        for at in range(len(command)):
            for client in slow:
                client.send(command[at:at + 1])
            start = time.monotonic()
            equal(other.call("PING"), "PONG")
            check_time(time.monotonic() - start < 0.5, "another client had to wait")
            time.sleep(0.3)
    for client in slow:
        equal(client.read_reply(), "OK")
        client.close()


@scenario(options=("--maxclients", 15000))
def ten_thousand_idle_connections_are_served(server):
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if soft < 10_300:
        raise Skip(f"the limit of open files is {soft}, of at most {hard}; 10,300 are needed: ulimit -n")
    idle = []
    try:
        for _ in range(10_000):
            idle.append(server.connect())
        with server.connect() as busy:
            for number in range(1000):
                equal(busy.call("INCR", "n"), number + 1)
        for client in idle[::7]:
            client.send(b"PING\r\n")
        for client in idle[::7]:
            equal(client.read_reply(), "PONG")
    finally:
        for client in idle:
            client.close()
    with server.connect() as other:
        wait_until_alone(other)


@scenario(core=True)
def subscribers_of_resp2_may_only_run_pubsub_commands(server):
    with server.connect() as client:
        client.send(b"SUBSCRIBE c\r\n")
        client.read_reply()
        contains(client.call("GET", "k"), "ERR Can't execute 'get': only (P|S)SUBSCRIBE")
        equal(client.call("PING"), [b"pong", b""])
        equal(client.call("RESET"), "RESET")
        equal(client.call("GET", "k"), None)


@scenario(core=True)
def subscriber_that_never_reads_takes_bounded_memory(server):
    before = server.memory()
    with server.connect() as subscriber, server.connect() as publisher:
        subscriber.send(b"SUBSCRIBE c\r\n")
        subscriber.read_reply()
        for _ in range(100):
            for receivers in publisher.pipeline([["PUBLISH", "c", b"x" * 10_000]] * 100):
                check(receivers in (0, 1), f"PUBLISH: {receivers}")
        check_memory(server, before, 200_000_000)
