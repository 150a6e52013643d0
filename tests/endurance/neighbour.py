"""A user that takes as much as the manual allows. It sends nothing that would also block Redis.

Its own requests may be refused, and it may be disconnected: the checks are those of the ordinary clients. It deletes
what it has written, so that the late quiet phase has the data of the early one.
"""

import concurrent.futures
import contextlib
import time

import psycopg

from endurance.client import expect
from endurance.faults import Failure
from endurance.loads.postgres import open_session
from endurance.site import TRIES_MAX
from support.caps import MEBIBYTE
from support.resp import encode
from support.server import Connection

PREFIX, INDEX = "neighbour:", "neighbour"
# An act that holds something does so for longer than an ordinary client waits.
HOLD_SECONDS = 20
# More than the queries that a node runs at once.
CONNECTIONS = 6
# More than the sockets and the balancer hold.
UNREAD_BYTES = 40 * MEBIBYTE


def attempt(client, *command):
    """The reply, or None if the request was refused."""
    with contextlib.suppress(Failure):
        return client.call(*command)
    return None


def insist(client, *command):
    """Repeats a command that cleans up until it succeeds, since a node may be down."""
    for _ in range(TRIES_MAX):
        if attempt(client, *command) is not None:
            return
        time.sleep(1)
    client.call(*command)


@contextlib.contextmanager
def index(client, *schema):
    """An index of the neighbour's hashes, which is dropped with them."""
    client.call("FT.CREATE", INDEX, "PREFIX", 1, f"{PREFIX}doc:", "SCHEMA", *schema)
    try:
        yield
    finally:
        insist(client, "FT.DROPINDEX", INDEX, "DD")


def longest_value(site):
    """A request needs four times its length, of the eighth of the memory that `client-query-buffer-limit` allows."""
    return site.sizes.memory * MEBIBYTE // 8 - 1024


def long_requests(site, client, rng):
    key, nested = PREFIX.ljust(65_536, "k"), "[" * 126 + "]" * 126
    for command in [
        ("SET", key, "value"),
        ("PUBLISH", key, "message"),
        ("SCAN", 0, "MATCH", PREFIX.ljust(1024, "?")),
        ("JSON.SET", f"{PREFIX}json", "$", nested),
        ("JSON.GET", f"{PREFIX}json", "$" + "[0]" * 125),
        *(("SET", f"{PREFIX}value", rng.randbytes(longest_value(site) // part)) for part in (4, 2, 1)),
        ("GET", f"{PREFIX}value"),
        ("JSON.SET", f"{PREFIX}json", "$", str(list(range(300_000)))),
    ]:
        attempt(client, *command)
    insist(client, "UNLINK", key, f"{PREFIX}json", f"{PREFIX}value")


def wide_index(site, client, rng):
    fields = [word for at in range(1023) for word in (f"f{at}", "TEXT" if at < 128 else "NUMERIC")]
    vector = ["v", "VECTOR", "FLAT", 6, "TYPE", "UINT8", "DIM", 32_768, "DISTANCE_METRIC", "L2"]
    with index(client, *fields, *vector):
        for number in range(20):
            values = [word for at in range(1023) for word in (f"f{at}", rng.randrange(1000))]
            attempt(client, "HSET", f"{PREFIX}doc:{number}", *values, "v", rng.randbytes(32_768))
        for query in ["|".join(f"w{at}" for at in range(49_000)), "(" * 255 + "w" + ")" * 255, f"%%%{'w' * 256}%%%"]:
            attempt(client, "FT.SEARCH", INDEX, query, "NOCONTENT", "DIALECT", 2)


def long_texts(site, client, rng):
    """Texts of growing length in an index. If one is accepted, the other documents must still be found."""
    with index(client, "text", "TEXT"):
        site.insist(client, [("HSET", f"{PREFIX}doc:short", "text", "needle")])
        for part in (16, 4, 2):
            vocabulary = rng.choice([10**4, 10**9])
            words = (b"w%x" % rng.randrange(vocabulary) for _ in range(longest_value(site) // part // 5))
            text = b" ".join(words)[: longest_value(site) // part]
            attempt(client, "HSET", f"{PREFIX}doc:long", "text", text)
            try:
                reply = client.call("FT.SEARCH", INDEX, "needle", "NOCONTENT")
            finally:
                insist(client, "UNLINK", f"{PREFIX}doc:long")
            expect(reply, [1, f"{PREFIX}doc:short".encode()], "a short document beside a long one")


def slow_searches(site, client, rng):
    steps = ["APPLY", "strlen(upper(lower(@text)))", "AS", "length"] * 2000
    query = ["FT.AGGREGATE", INDEX, "*", "LOAD", 1, "@text", *steps, "GROUPBY", 1, "@length", "REDUCE", "COUNT", 0]
    end = time.monotonic() + HOLD_SECONDS

    def ask(_):
        with site.client("neighbour") as own:
            while (left := end - time.monotonic()) > 0.5:
                attempt(own, *query, "TIMEOUT", int(left * 1000))
                time.sleep(0.1)

    with index(client, "number", "NUMERIC"):
        for number in range(20):
            keys = [f"{PREFIX}doc:{number}:{at}" for at in range(100)]
            site.insist(client, [("HSET", key, "number", number, "text", "Éé" * 500) for key in keys])
        with concurrent.futures.ThreadPoolExecutor(CONNECTIONS) as pool:
            list(pool.map(ask, range(CONNECTIONS)))


def unread_replies(site, client, rng):
    """Clients that request values, and subscribers, stop reading."""
    key = f"{PREFIX}value"
    attempt(client, "SET", key, rng.randbytes(50_000))
    with contextlib.ExitStack() as stack:
        for command in [("GET", key), ("SUBSCRIBE", key)] * (CONNECTIONS // 2):
            with contextlib.suppress(OSError):
                connection = stack.enter_context(Connection(site.port, login=site.logins["neighbour"]))
                connection.send(encode(command) * (1000 if command[0] == "GET" else 1))
        for _ in range(100):
            attempt(client, "PUBLISH", key, bytes(400_000))
            time.sleep(0.1)
    insist(client, "UNLINK", key)


def unread_sql(site, client, rng):
    """Sessions of PostgreSQL's protocol, and clients of the balancer, request long results, and stop reading."""
    login, row_bytes = site.logins["neighbour"], rng.choice([100, 300, 1000])
    query = b"SELECT value, repeat('x', %d) FROM generate_series(1, %d)" % (row_bytes, UNREAD_BYTES // row_bytes)
    with contextlib.ExitStack() as stack:
        sessions = [stack.enter_context(contextlib.closing(open_session(site, login))) for _ in range(CONNECTIONS)]
        for session in sessions:
            with contextlib.suppress(psycopg.Error):
                session.pgconn.send_query(query)
            stack.enter_context(Connection(site.port, login=login)).send(encode(("SQL", query)))
        time.sleep(HOLD_SECONDS)


def long_sql(site, client, rng):
    """Long expressions, as programs generate them, up to the limit."""
    for terms in (10, 100, 1000, 10_000):
        for column in [" OR ".join(f"value = {at}" for at in range(terms)), " + ".join(["value"] * terms)]:
            with contextlib.suppress(psycopg.Error), open_session(site, site.logins["neighbour"]) as session:
                session.execute(f"SELECT {column} FROM generate_series(1, 10)")


ACTS = [long_requests, wide_index, long_texts, slow_searches, unread_replies, unread_sql, long_sql]
