"""What the scenarios of `marline import` and `marline export` share: the tools, tunnels, random writes, comparison."""

import contextlib
import random
import signal
import socket
import subprocess
import tempfile
import threading
import time

from support.harness import equal
from support.resp import ErrorReply
from support.server import PEERS, REDIS, REDIS_8, Server, eventually, free_port, marline_binary, patience, wait_while

CAUGHT_UP = "the target has all data"
HOUR_MS, SHORT_MS = 3_600_000, 200
DIGEST_OF_1 = "65cd25028f98f158"
LIBRARY = "#!lua name=lib{0}\nredis.register_function('f{0}', function() return {1} end)"


def peer(environment, *options):
    """A Redis or Valkey that sends its snapshot at once."""
    return Server(REDIS, ["--repl-diskless-sync-delay", 0, *options], environment=environment)


@contextlib.contextmanager
def redis_cluster(*options):
    """Two masters. The first one has the slot of {b}, the second one that of {a}."""
    bus = [free_port(), free_port()]
    first, second = (peer(REDIS_8, "--cluster-enabled", "yes", "--cluster-port", port, *options) for port in bus)
    with first, second:
        for epoch, (master, slots) in enumerate(((first, (0, 8191)), (second, (8192, 16383))), 1):
            equal(master.call("CLUSTER", "ADDSLOTSRANGE", *slots), "OK")
            equal(master.call("CLUSTER", "SET-CONFIG-EPOCH", epoch), "OK")
        equal(first.call("CLUSTER", "MEET", "127.0.0.1", second.port, bus[1]), "OK")
        for master in (first, second):
            eventually(lambda it=master: b"cluster_state:ok" in it.call("CLUSTER", "INFO"), "the cluster is down", 30)
        yield first, second


@contextlib.contextmanager
def sentinel(master):
    """A Sentinel that monitors the master as `mymaster`. Yields its port."""
    port, config = free_port(), master.home / "sentinel.conf"
    config.write_text(f"bind 127.0.0.1\nport {port}\nsentinel monitor mymaster 127.0.0.1 {master.port} 1\n")
    command = [PEERS / "redis-server-8.8/bin/redis-sentinel", config]
    with subprocess.Popen(command, cwd=master.home, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL) as running:
        try:
            eventually(lambda: "myid" in config.read_text(), "the sentinel does not start")
            yield port
        finally:
            running.kill()


def connect_as_tool(node):
    """A connection that may write to a standby, like those of the tools that copy keys."""
    client = node.connect()
    equal(client.call("CLIENT", "SETNAME", "marline-copy-test"), "OK")
    return client


def url(*servers):
    return "redis://" + ",".join(server.address for server in servers)


class Tool:
    """`marline ARGUMENTS` in the background, until the end of a `with` block."""

    def __init__(self, *arguments, prefix=()):
        self.command = [*prefix, marline_binary(), *map(str, arguments)]
        self.start()

    def start(self):
        self.log = tempfile.NamedTemporaryFile("ab")  # noqa: SIM115
        self.process = subprocess.Popen(self.command, stdin=subprocess.DEVNULL, stdout=self.log, stderr=self.log)

    def __enter__(self):
        return self

    def __exit__(self, error=None, *_):
        self.process.kill()
        self.process.wait()
        if error:
            print(f"the output of {self.command} ends:\n{self.output()[-3000:]}")
        self.log.close()

    def restart(self):
        self.__exit__()
        self.start()

    def output(self):
        with open(self.log.name, errors="replace") as log:
            return log.read()

    def wait_for(self, text=CAUGHT_UP):
        """Waits for a text after the last time that the tool has started again."""

        def is_printed():
            code = self.process.poll()
            found = text in self.output().rpartition("Starting again")[2]
            equal(None if found else code, None, f"exit code before {text!r}")
            return found

        eventually(is_printed, f"the tool does not print {text!r}", 60)

    def wait_for_again(self):
        """Waits until the tool has started again, and has caught up."""
        eventually(lambda: "Starting again" in self.output(), "the tool does not start again", 60)
        self.wait_for()

    def finish(self, code=0):
        """Waits for the end, and returns the output."""
        equal(self.process.wait(patience(60)), code, "exit code")
        return self.output()

    def interrupt(self, code=0):
        self.process.send_signal(signal.SIGINT)
        return self.finish(code)


def tool(*arguments, code=0):
    """Runs a tool to its end, and returns its output."""
    with Tool(*arguments) as running:
        return running.finish(code)


class Tunnel:
    """Forwards a port to a server, until the end of a `with` block."""

    def __init__(self, server, greeting=b""):
        """`greeting` precedes the requests of each connection."""
        self.server, self.port, self.greeting = server, free_port(), greeting
        self.address, self.sockets, self.lock = f"127.0.0.1:{self.port}", [], threading.Lock()
        # If set, the next request that contains these bytes reaches the server, but no reply reaches the client.
        self.lose_reply_to = None
        # If set: bytes, and a function that is called before a request that contains them is forwarded.
        self.on_request = None

    def __enter__(self):
        listener = socket.create_server(("127.0.0.1", self.port))
        self.sockets.append(listener)
        threading.Thread(target=self.accept, args=(listener,), daemon=True).start()
        return self

    def __exit__(self, *_):
        """Closes all connections, and refuses new ones."""
        with self.lock:
            for end in self.sockets:
                with contextlib.suppress(OSError):
                    end.shutdown(socket.SHUT_RDWR)
            while self.sockets:
                self.sockets.pop().close()

    def restart(self):
        self.__exit__()

        def listens():
            with contextlib.suppress(OSError):
                return self.__enter__()

        eventually(listens, "the port of the tunnel is in use")

    def accept(self, listener):
        with contextlib.suppress(OSError):
            while True:
                client = listener.accept()[0]
                with self.lock, contextlib.suppress(OSError):
                    self.sockets.append(client)
                    server = socket.create_connection(("127.0.0.1", self.server.port))
                    self.sockets.append(server)
                    server.sendall(self.greeting)
                    is_cut = threading.Event()
                    for ends in ((client, server, True), (server, client, False)):
                        threading.Thread(target=self.forward, args=(*ends, is_cut), daemon=True).start()
                    continue
                client.close()

    def forward(self, source, target, is_request, is_cut):
        with contextlib.suppress(OSError):
            while (data := source.recv(1 << 16)) and (is_request or not is_cut.is_set()):
                if is_request and self.lose_reply_to and self.lose_reply_to in data:
                    self.lose_reply_to = None
                    is_cut.set()
                if is_request and self.on_request and self.on_request[0] in data:
                    self.on_request[1]()
                target.sendall(data)
        with contextlib.suppress(OSError):
            target.shutdown(socket.SHUT_RDWR)


def random_write(rng, has_new_formats=True, prefix=""):
    """A command that writes. Marline knows all of them, each peer most. `has_new_formats`: whether it may create state
    that Redis 7.0 cannot load."""
    kind, n, pick = rng.choice("slezhxpg"), rng.randrange(12), rng.choice
    key, other = (f"{prefix}{kind}{rng.randrange(6)}" for _ in range(2))
    ms, group = pick((SHORT_MS, HOUR_MS + n, 2 * HOUR_MS, 900 * 24 * HOUR_MS)), f"g{n % 2}"
    when = pick(("", "NX", "XX", "GT", "LT"))
    fields = f"""HPEXPIRE K {ms} {when} FIELDS 2 f{n} f1; HSETEX K PX {ms} FIELDS 1 f{n} 1; HPERSIST K FIELDS 1 f{n};
        HGETEX K PX {ms} FIELDS 1 f{n}; HSETEX K KEEPTTL FIELDS 1 f{n} 2; HGETDEL K FIELDS 1 f{n};
        HSETEX K {pick(("FNX", "FXX", "NX", "XX"))} PX {ms} FIELDS 2 f{n} 3 f1 4; HGETEX K PERSIST FIELDS 1 f{n}"""
    expiry = pick(("", f"PX {ms}", "KEEPTTL"))
    condition = pick(("IFEQ 1", "IFNE 1", f"IFDEQ {DIGEST_OF_1}", f"IFDNE {DIGEST_OF_1}"))
    references, ids = pick(("KEEPREF", "DELREF", "ACKED")), f"IDS 2 {n + 1}-0 {rng.randrange(1, 12)}-1"
    producers = f"""XADD K IDMP p{n % 2} m{n % 3} * a {n}; XADD K IDMPAUTO p{n % 2} MAXLEN ~ 5 * a {n % 2};
        XADD K IDMP p m{n} MAXLEN {n} * a 1; XCFGSET K IDMP-DURATION {n + 500} IDMP-MAXSIZE {n + 1};
        XNACK K {group} {pick(("SILENT", "FAIL", "FATAL"))} {ids} {pick(("", "FORCE", "RETRYCOUNT 3"))}"""
    forms = {
        "s": f"""SET K {n}; SET K {n} PX {ms}; SET K {n} KEEPTTL GET; INCR K; INCRBYFLOAT K 0.5; APPEND K {n};
            SETRANGE K {n} x; SETBIT K {n} 1; BITFIELD K INCRBY u8 {n} 7; BITOP XOR K O K; GETDEL K; GETEX K PX {ms};
            MSET K 1 O 2; MSETNX K 1 O 2; INCREX K BYINT 2 PX {ms}; SET K 1 {condition} {expiry}; DELEX K {condition};
            DELIFEQ K 1; MSETEX 2 K 1 O {n} {pick(("", "NX", "XX"))} {expiry}; INCREX K UBOUND {n} SATURATE PERSIST;
            INCREX K BYFLOAT 0.5 PX {ms} ENX; BITOP {pick(("DIFF", "DIFF1", "ANDOR", "ONE"))} K O K""",
        "l": f"""RPUSH K {n} a b; LPUSH K {n}; LPOP K; RPOP K 2; LMOVE K O LEFT RIGHT; BLMOVE K O RIGHT LEFT 0.001;
            LSET K 0 {n}; LINSERT K BEFORE a {n}; LREM K 1 a; LTRIM K 1 30; LMPOP 2 K O LEFT; SORT K ALPHA STORE O""",
        "e": f"""SADD K {n} {n + 1}; SADD K m{n}; SREM K {n}; SPOP K; SPOP K 2; SMOVE K O {n}; SUNIONSTORE K K O;
            SINTERSTORE K K O; SDIFFSTORE K O K""",
        "z": f"""ZADD K {n}.1 m{n} -inf low; ZADD K GT {n} m1; ZINCRBY K 0.3 m{n}; ZREM K m{n}; ZPOPMIN K;
            BZPOPMAX K 0.001; ZREMRANGEBYSCORE K 3 4; ZUNIONSTORE K 2 K O; ZRANGESTORE K O 0 3; ZMPOP 1 K MAX""",
        "h": f"HSET K f{n} {n} f1 1; HSETNX K f{n} 0; HINCRBY K f{n} 2; HINCRBYFLOAT K f{n} 1.5; HDEL K f{n}"
        + f"; {fields}" * has_new_formats,
        "x": f"""XADD K * a {n}; XADD K * b {n}; XADD K MAXLEN ~ 3 LIMIT 200 * a 1; XADD K MAXLEN 9 * a 2;
            XTRIM K MAXLEN ~ 0 LIMIT 500; XGROUP CREATE K {group} 0 MKSTREAM; XGROUP SETID K {group} 0;
            XREADGROUP GROUP {group} c{n % 3} COUNT 2 STREAMS K >; XREADGROUP GROUP {group} c0 NOACK STREAMS K >;
            XAUTOCLAIM K {group} c{n % 3} 0 0 COUNT 2; XGROUP DELCONSUMER K {group} c1; XADD K {n + 1}-* a 3;
            XACK K {group} {n + 1}-0; XDEL K {n + 1}-0; XACKDEL K {group} {references} {ids};
            XDELEX K {references} {ids};
            XADD K {references} MAXLEN 4 {n + 1}-* a 4; XTRIM K MAXLEN {n} {references}; DEL K;
            XTRIM K MAXLEN ~ 0 {references}; XREADGROUP GROUP {group} c{n % 3} COUNT 2 CLAIM 0 STREAMS K >"""
        + f"; {producers}" * has_new_formats,
        "p": f"PFADD K {n} {rng.random()}; PFMERGE K O; PFCOUNT K",
        "g": f"GEOADD K {n} {n}.5 p{n}; GEOSEARCHSTORE K O FROMLONLAT 3 3 BYRADIUS 900 km",
    }[kind]
    if rng.random() < 0.15:
        forms = f"""DEL K; UNLINK K O; PEXPIRE K {ms} {when}; PEXPIRE K {ms} {when}; PERSIST K; RENAME K O;
            RENAMENX K O; COPY K O REPLACE; COPY K O DB {n % 3}; MOVE K {n % 3}"""
    return [{"K": key, "O": other}.get(word, word) for word in pick(forms.split(";")).split()]


def write(connection, rng, count, has_new_formats=True):
    """Random writes in three databases: alone, in transactions and in scripts."""
    for _ in range(count):
        command, chance, n = random_write(rng, has_new_formats), rng.random(), rng.randrange(3)
        if chance < 0.05:
            commands = [["SELECT", n], command]
        elif chance < 0.1:
            commands = [["MULTI"], command, ["INCR", "total"], ["EXEC"]]
        elif chance < 0.15:
            commands = [["EVAL", "redis.pcall(unpack(ARGV)) return redis.call('INCR', 'scripts')", 0, *command]]
        elif chance < 0.16:
            commands = [["FUNCTION", "LOAD", "REPLACE", LIBRARY.format(n, chance)], ["FUNCTION", "DELETE", "lib1"]]
        elif chance < 0.161:
            commands = [rng.choice((["SWAPDB", n, 0], ["SWAPDB", 1, 2], ["FLUSHDB"]))]
        else:
            commands = [command]
        list(connection.pipeline(commands))


def wait_for_short_expiries():
    end = time.time() + 2 * SHORT_MS / 1000
    eventually(lambda: time.time() > end, "the clock stands still")


class Writer(threading.Thread):
    """Writes to any of the nodes that runs, until the end of a `with` block. It rests `LEAD_MAX` writes after the last
    `wait_for_writes`, so that a tool can catch up on a slow machine too."""

    LEAD_MAX = 5_000

    def __init__(self, nodes, has_new_formats=True):
        super().__init__(daemon=True)
        self.nodes, self.has_new_formats, self.rng = nodes, has_new_formats, random.Random(random.random())
        self.is_stopped, self.count, self.goal = False, 0, 0

    def run(self):
        while not self.is_stopped:
            if self.count < self.goal + self.LEAD_MAX:
                with contextlib.suppress(OSError), self.rng.choice(self.nodes).connect() as connection:
                    write(connection, self.rng, 50, self.has_new_formats)
                    self.count += 50
            time.sleep(0.03)

    def wait_for_writes(self, count=200):
        self.goal = self.count + count
        eventually(lambda: self.count >= self.goal, "the writer makes no progress", 60)

    def __enter__(self):
        self.start()
        return self

    def __exit__(self, *_):
        self.is_stopped = True
        self.join()
        wait_for_short_expiries()


def pairs(words):
    return dict(zip(words[::2], words[1::2], strict=True))


def stream_of(connection, key):
    info, groups = pairs(connection.call("XINFO", "STREAM", key)), {}
    for group in map(pairs, connection.call("XINFO", "GROUPS", key)):
        pending = connection.call("XPENDING", key, group[b"name"], "-", "+", 1_000_000)
        groups[group[b"name"]] = (group[b"last-delivered-id"], [entry[:2] for entry in pending])
    return connection.call("XRANGE", key, "-", "+"), info[b"last-generated-id"], info[b"entries-added"], groups


def value_of(connection, key):
    kind = connection.call("TYPE", key)
    if kind == "hash":
        fields = dict(sorted(pairs(connection.call("HGETALL", key)).items()))
        times = connection.call("HPEXPIRETIME", key, "FIELDS", len(fields), *fields)
        return fields, [-1] * len(fields) if isinstance(times, ErrorReply) else times
    if kind == "zset":
        scores = pairs(connection.call("ZRANGE", key, 0, -1, "WITHSCORES"))
        return {member: float(score) for member, score in scores.items()}
    if kind == "string":
        value = connection.call("GET", key)
        return ("estimate", connection.call("PFCOUNT", key)) if value.startswith(b"HYLL") else value
    if kind == "stream":
        return stream_of(connection, key)
    return set(connection.call("SMEMBERS", key)) if kind == "set" else connection.call("LRANGE", key, 0, -1)


def content(*servers):
    """The keys of the servers together, read without DUMP, and the function libraries."""
    found = {}
    for server in servers:
        with server.connect() as connection:
            for library in map(pairs, connection.call("FUNCTION", "LIST", "WITHCODE")):
                found[library[b"library_name"]] = library[b"library_code"]
            for db in range(16):
                for key in connection.call("KEYS", "*") if connection.call("SELECT", db) == "OK" else ():
                    found[db, key] = (value_of(connection, key), connection.call("PEXPIRETIME", key))
    return found


def compare(target, *sources):
    """Fails unless the target has exactly the keys of the sources."""

    def difference():
        expected, actual = content(*sources), content(target)
        names = [name for name in {*expected, *actual} if expected.get(name) != actual.get(name)]
        return f"{names[0]}: {actual.get(names[0])}, expected {expected.get(names[0])}"[:2000] if names else None

    # Valkey removes expired fields in the background.
    wait_while(difference, 5, interval=0.5)
