"""Sends the same random commands to redis-server and to Marline and compares every reply.

A difference is printed with the shortest script, found within 30 seconds, that still shows it.
"""

import argparse
import contextlib
import itertools
import pathlib
import random
import re
import sys
import time

sys.path.insert(1, str(pathlib.Path(__file__).resolve().parents[1]))

from cases import Batch, Blocked, Case, Command, Counted, DistantCase, Monitored, Notified, RawBytes, Scan, Sleep, Tracked, ValkeyCase  # noqa: E402
from sharded import RemoteCase, RemoteFieldCase, ShardedCase, ShardedFieldCase
from commands import Commands  # noqa: E402
from differences import are_equivalent, counts_otherwise, is_intended  # noqa: E402
from documented import grammar  # noqa: E402
from fields import DistantFieldCase, FieldCase  # noqa: E402

from support.balancer import Balancer  # noqa: E402
from support.deployment import Deployment, has_reply, info  # noqa: E402
from support.harness import clip  # noqa: E402
from support.moves import move  # noqa: E402
from support.resp import Incomplete, Push, encode, encode_inline, split  # noqa: E402
from support.server import ALL_COLD, REDIS, REDIS_8, VALKEY, Connection, Server, eventually  # noqa: E402

REPLY_SECONDS = 20
MINIMIZE_SECONDS = 120
CLOSED = b"<closed>"


class Difference(Exception):
    """Two replies that cannot both be correct."""

    def __init__(self, request, redis, marline):
        super().__init__(request)
        self.request, self.redis, self.marline = request, redis, marline

    def __str__(self):
        return f"{self.request}\n  Redis:   {clip(self.redis, 1000)}\n  Marline: {clip(self.marline, 1000)}"


class Pair:
    """Both servers, with a connection to each for every name that a case uses. `change` alters the commands for the
    second server, for the self-test. `nodes`: those behind the second one, if it is not a single node."""

    def __init__(self, redis, marline, change=lambda args: args, nodes=None, has_shards=False):
        self.servers, self.change = (redis, marline), change
        self.nodes, self.grammar = ([redis], nodes or [marline]), grammar(redis)
        self.connections, self.markers, self.sent = {}, 0, 0
        self.inspectors, self.caches, self.has_shards = {}, [], has_shards

    def reset(self):
        """Closes all connections, and deletes all keys, functions and users."""
        for connections in self.connections.values():
            for connection in connections:
                connection.close()
        self.connections = {}
        for connection in self.connect("reset"):
            connection.call("CLIENT", "UNPAUSE")
            connection.call("CONFIG", "SET", "notify-keyspace-events", "")
            connection.call("FLUSHALL")
            connection.call("FUNCTION", "FLUSH")
            connection.call("ACL", "DELUSER", "u1", "u2", "u3")

    def connect(self, name):
        if name not in self.connections:
            self.connections[name] = tuple(Connection(server.port, REPLY_SECONDS) for server in self.servers)
        return self.connections[name]

    def run(self, step):
        {Batch: self.batch, Sleep: lambda step: time.sleep(step.seconds), Scan: self.scan, RawBytes: self.raw_bytes,
         Blocked: self.blocked, Monitored: self.monitored, Notified: self.notified, Counted: self.counted,
         Tracked: self.tracked}[type(step)](step)

    def batch(self, step):
        self.send(step)()

    def blocked(self, step):
        """Each command is sent after the one before it has been answered, or waits on both servers."""
        names = [f"waiter{nth}" for nth in range(len(step.waiters))]
        checks = []
        for name, command in zip(names, step.waiters):
            checks.append(self.send(Batch(name, [command])))
            for side, nodes in enumerate(self.nodes):
                waiting = lambda: sum(not has_reply(self.connect(it)[side]) for it in names[:len(checks)])  # noqa: E731
                eventually(lambda: sum(int(info(node, "clients")["blocked_clients"]) for node in nodes) == waiting(),
                           f"{show(command.args)} is neither answered nor blocked", interval=0.001)
            # This read reaches the leader after the command.
            self.batch(Batch("a", [Command(False, (b"EXISTS", b"absent"))]))
            if command.args[0] == b"XREADGROUP":
                # Its new consumer is visible after the commit, for which only a write waits.
                self.batch(Batch("a", [Command(False, (b"XACK", command.args[-2], b"g", b"0-0"))]))
            self.hear_from_leaders(self.connect("a")[1])
        self.batch(Batch("a", step.writes))
        for check in checks:
            check()

    def monitored(self, step):
        with self.servers[0].connect(REPLY_SECONDS) as redis, self.servers[1].connect(REPLY_SECONDS) as marline:
            for monitor in (redis, marline):
                monitor.call("MONITOR")
            self.batch(Batch("b", [*step.commands]))
            for connection in self.connect("b"):
                connection.call("ECHO", "the end")
            # Without times and ports.
            texts = [re.sub(rb"(?m)^\+[0-9.]+ |:\d+(?=])", b"", read_until(it, b'"the end"\r\n')) for it in (redis, marline)]
        if texts[0] != texts[1]:
            raise Difference(f"MONITOR of\n{lines(step.commands)}", *texts)

    def notified(self, step):
        """Compares the keyspace notifications of the commands, up to that of a last write."""
        controls = self.connect("notified")
        # A cluster removes expired keys later than a single node.
        classes = "KEg$lshztnocSTIV" + ("x" if len(self.nodes[1]) == 1 else "")
        with self.servers[0].connect() as redis, self.servers[1].connect() as marline:
            def events_until(name):
                for control in controls:
                    self.hear_from_leaders(control)
                    control.call("HSET", "marker", name, 1)
                    control.call("DEL", "marker")
                last = [b"pmessage", b"__*", b"__subkeyspaceevent@0__:hset|marker", b"%d:%s" % (len(name), name)]
                return [list(iter(it.read_reply, last)) for it in (redis, marline)]

            for control, subscriber in zip(controls, (redis, marline)):
                control.call("CONFIG", "SET", "notify-keyspace-events", classes)
                subscriber.call("PSUBSCRIBE", "__*")
                # The leader learns of a subscriber on another node a moment later.
                eventually(lambda: control.call("HINCRBY", "marker", "n", 1) and has_reply(subscriber, 0.01), "no event")
            events_until(b"start")
            self.batch(Batch("a", step.commands))
            events = events_until(b"end")
        if self.has_shards:
            # Events of different shards have no order.
            events = map(sorted, events)
        for control in controls:
            control.call("CONFIG", "SET", "notify-keyspace-events", "")
        for pair in itertools.zip_longest(*events):
            if pair[0] != pair[1]:
                raise Difference(f"NOTIFICATIONS of\n{lines(step.commands)}", *(repr(it).encode() for it in pair))

    def hear_from_leaders(self, connection):
        """Returns when the messages that the leaders of several shards have sent so far have arrived."""
        for _ in range(3 * self.has_shards):
            connection.call("DBSIZE")

    def counted(self, step):
        """Compares the lookups of each command that succeeds."""
        controls = self.connect("notified")
        with self.servers[0].connect() as redis, self.servers[1].connect() as marline:
            def lookups():
                """The numbers of hits and misses of both sides, and the keys that they have missed since the last call."""
                for nodes, control, subscriber in zip(self.nodes, controls, (redis, marline)):
                    stats = [info(self.inspect(node), "stats") for node in nodes]
                    control.call("GET", "marker")
                    missed = iter(lambda: subscriber.read_reply()[3], b"marker")
                    yield [sum(int(it[name]) for it in stats) for name in ("keyspace_hits", "keyspace_misses")], sorted(missed)

            for control, subscriber in zip(controls, (redis, marline)):
                control.call("CONFIG", "SET", "notify-keyspace-events", "Em")
                subscriber.call("PSUBSCRIBE", "__*")
                eventually(lambda: control.call("GET", "absent") or has_reply(subscriber, 0.01), "no event")
            before = list(lookups())
            for command in step.commands:
                replies = self.send(Batch("a", [command]))()
                after = list(lookups())
                # One miss is that of the marker.
                counted = [([now[0] - then[0], now[1] - then[1] - 1], keys) for (then, _), (now, keys) in zip(before, after)]
                if counted[0] != counted[1] and not replies.startswith(b"-") and not counts_otherwise(command.args):
                    raise Difference(f"LOOKUPS of {show(command.args)}", *(repr(it).encode() for it in counted))
                before = after
        for control in controls:
            control.call("CONFIG", "SET", "notify-keyspace-events", "")

    def inspect(self, node):
        """A lasting connection to one node."""
        if node.port not in self.inspectors:
            self.inspectors[node.port] = node.connect()
        return self.inspectors[node.port]

    def tracked(self, step):
        """Compares the keys that are invalidated; None stands for all."""
        # While a node has no client with a cache, the leader does not report to it. It begins by emptying the caches.
        if not self.caches:
            self.caches = [node.connect() for nodes in self.nodes for node in nodes]
            for cache in self.caches:
                cache.call("HELLO", 3)
                cache.call("CLIENT", "TRACKING", "ON")
                while has_reply(cache, 1):
                    cache.read_reply()
        self.hear_from_leaders(self.connect("b")[1])
        # The message for an earlier FLUSHALL may follow its reply, but not that of a later read.
        self.batch(Batch("b", [Command(False, (b"TYPE", b"absent"))]))
        # A new connection: the servers remember the keys of earlier steps even after CLIENT TRACKING OFF.
        self.batch(Batch("tracked", [Command(False, tuple(line.encode().split())) for line in ("HELLO 3", f"CLIENT TRACKING ON {step.mode}")]))
        self.batch(Batch("tracked", step.reads))
        self.batch(Batch("b", step.writes))
        messages = []
        for connection in self.connections.pop("tracked"):
            # The leader answers this after it has reported the writes.
            connection.send(b"DBSIZE\r\n")
            pushed = itertools.takewhile(lambda it: isinstance(it, Push), iter(connection.read_reply, None))
            messages.append({key for _, keys in pushed for key in keys or [None]})
            connection.close()
        if messages[0] != messages[1] and not (None in messages[0] and None in messages[1]):
            raise Difference(f"INVALIDATIONS {step.mode} after\n{lines(step.reads + step.writes)}", *(repr(it).encode() for it in messages))

    def send(self, step):
        """Sends a batch. Returns the function that compares the replies, and returns those of Redis."""
        commands = list(step.commands)
        if any(command.args[0].upper() == b"MULTI" for command in commands):
            commands.append(Command(False, (b"DISCARD",)))  # the PING below must not be queued
        self.markers += 1
        marker = b"marker-%d-%d" % (self.markers, random.getrandbits(32))
        commands.append(Command(False, (b"PING", marker)))
        self.sent += len(commands)
        connections = self.connect(step.connection)
        for connection, change in zip(connections, (lambda args: args, self.change)):
            connection.send(b"".join((encode_inline if command.inline else encode)(change(command.args))
                                     for command in commands))

        def finish():
            replies = [read_until(connection, marker + b"\r\n") for connection in connections]
            compare(commands, *replies)
            return replies[0]
        return finish

    def scan(self, step):
        results = []
        for connection in self.connect("scan"):
            keys, cursor, calls = set(), b"0", 0
            while calls == 0 or cursor != b"0":
                reply = connection.call(b"SCAN", cursor, *step.options)
                calls += 1
                if not isinstance(reply, list) or len(reply) != 2 or calls > 100_000:
                    raise Difference(f"SCAN {show(step.options)}", b"", repr(reply).encode())
                cursor = reply[0]
                keys.update(reply[1])
            results.append(repr(sorted(keys)).encode())
            self.sent += calls
        if results[0] != results[1]:
            raise Difference(f"SCAN {show(step.options)}", *results)

    def raw_bytes(self, step):
        replies = []
        for server in self.servers:
            with server.connect(REPLY_SECONDS) as connection:
                connection.send(step.data)
                connection.shutdown_write()
                replies.append(read_until(connection, b"<never>"))
        self.sent += 1
        if replies[0] == replies[1] or is_intended((step.data,), *replies):
            return
        redis, marline = map(split_closed, replies)
        if len(redis) != len(marline) or not all(are_equivalent((b"",), *pair) for pair in zip(redis, marline)):
            raise Difference(f"the bytes {step.data!r}", *replies)


def read_until(connection, marker):
    """Everything up to the marker. If there is none before a timeout or the end, the reason is appended."""
    data = bytearray(connection.buffer)
    connection.buffer.clear()
    try:
        while not data.endswith(marker):
            part = connection.socket.recv(1 << 20)
            if not part:
                data += CLOSED
                break
            data += part
    except (TimeoutError, ConnectionResetError) as error:
        data += b"<%s>" % type(error).__name__.encode()
    return bytes(data)


def split_closed(data):
    """The replies on a connection that the server has closed."""
    try:
        return split(data.removesuffix(CLOSED))
    except (Incomplete, ValueError):
        return [data]


def compare(commands, redis, marline):
    if redis == marline and not redis.endswith(b"<TimeoutError>"):
        return
    try:
        expected, actual = split(redis), split(marline)
    except (Incomplete, ValueError):
        raise Difference(f"the replies to\n{lines(commands)}", redis, marline) from None
    if len(expected) == len(actual) == len(commands):
        queued = []
        for command, *pair in zip(commands, expected, actual):
            parts = [(command, *pair)]
            if pair[0] == b"+QUEUED\r\n":
                queued.append(command)
            elif command.args[0].upper() in (b"MULTI", b"EXEC") and pair[0][:1] != b"-":
                header = b"*%d\r\n" % len(queued)
                if all(reply.startswith(header) for reply in pair):
                    parts = zip(queued, *(split(reply.removeprefix(header)) for reply in pair))
                queued = []
            for part, *replies in parts:
                if not are_equivalent(part.args, *replies):
                    raise Difference(show(part.args), *replies)
        return
    # With push messages between them, replies cannot be assigned to commands.
    for pair in zip(expected, actual):
        if not are_equivalent((b"",), *pair) and not are_equivalent((b"HELLO",), *pair):
            raise Difference(f"a reply among those to\n{lines(commands)}", *pair)
    if len(expected) != len(actual):
        raise Difference(f"the number of replies to\n{lines(commands)}", redis, marline)


def show(args):
    return encode_inline(args).decode().strip()


def lines(commands):
    return "\n".join("    " + show(command.args)[:200] for command in commands)


def script(steps):
    """The steps as text, each command with the name of its connection."""
    text = []
    for step in steps:
        if isinstance(step, (Notified, Counted)):
            text += [f"    {type(step).__name__.lower()}> {show(command.args)}" for command in step.commands]
        elif isinstance(step, Batch):
            text += [f"    {step.connection}> {show(command.args)}" for command in step.commands]
        else:
            text.append(f"    {step}")
    return "\n".join(text)


def run_steps(pair, steps):
    """Runs steps from an empty keyspace; returns the first difference."""
    try:
        pair.reset()
        for step in steps:
            pair.run(step)
    except Difference as difference:
        return difference
    except OSError as error:
        return Difference(f"the connection: {error!r}", b"", b"")
    return None


def minimize(pair, steps, seconds):
    """Removes ever smaller parts while the difference remains; returns it with the remaining steps."""
    deadline = time.monotonic() + seconds
    units = [(number, at) for number, step in enumerate(steps)
             for at in (range(len(step.commands)) if isinstance(step, (Batch, Notified, Counted)) else (None,))]

    def build(chosen):
        kept = {}
        for number, at in chosen:
            kept.setdefault(number, []).append(at)
        return [steps[n]._replace(commands=[steps[n].commands[at] for at in ats]) if ats != [None]
                else steps[n] for n, ats in kept.items()]

    best = run_steps(pair, build(units))
    if best is None:
        return None, steps
    subject = best.request.split()[0].upper()
    size = len(units) // 2
    while size and time.monotonic() < deadline:
        at = 0
        while at < len(units) and time.monotonic() < deadline:
            fewer = units[:at] + units[at + size:]
            difference = run_steps(pair, build(fewer))
            if difference and difference.request.split()[0].upper() == subject:
                units, best = fewer, difference
            else:
                at += size
        size //= 2
    return best, build(units)


def run_case(pair, seed, number, kind=Case, seconds=MINIMIZE_SECONDS):
    """(report of a difference, shortest script), or (None, None)."""
    steps = kind(seed, number, pair.grammar).steps()
    pair.reset()
    for at, step in enumerate(steps):
        try:
            pair.run(step)
        except Difference as difference:
            shortest, remaining = minimize(pair, steps[:at + 1], seconds)
            report = f"difference: {difference}\n"
            if shortest:
                report += f"shortest script:\n{script(remaining)}\n  {shortest}\n"
            else:
                report += "it did not occur again: it depends on timing\n"
            return report + f"repeat with the same options and --seed {seed} --case {number}", remaining
    return None, None


def kind_of(options, number):
    if options.valkey:
        return ValkeyCase
    if options.remote:
        return RemoteFieldCase if number % 3 == 1 else RemoteCase
    if options.shards > 1 or options.spread:
        return ShardedFieldCase if number % 3 == 1 else ShardedCase
    if options.through:
        return DistantFieldCase if number % 3 == 1 else DistantCase
    return FieldCase if number % 5 == 4 else Case


def run(pair, options):
    """Runs cases until enough commands were sent or a difference was found; returns the exit code."""
    print(f"seed {options.seed}", flush=True)
    start, report = time.monotonic(), None
    for number in [options.case] if options.case is not None else itertools.count():
        report, _ = run_case(pair, options.seed, number, kind_of(options, number))
        if report or pair.sent >= options.commands:
            break
        if options.commands > 200_000 and number % 100 == 99:
            print(f"  {pair.sent} commands, {pair.sent / (time.monotonic() - start):.0f}/s", flush=True)
    print(report or "no difference")
    print(f"{pair.sent} commands, {pair.sent / (time.monotonic() - start):.0f}/s")
    return 1 if report else 0


def replace(name, change):
    """Alters the commands of one name."""
    return lambda args: change(args) if args[0].upper() == name else args


BUGS = {
    "APPEND drops a byte": replace(b"APPEND", lambda a: a[:2] + (a[2][:-1],) if len(a) == 3 else a),
    "INCRBY adds one more": replace(b"INCRBY", lambda a: a[:2] + (b"%d" % (int(a[2]) + 1),)
                                    if len(a) == 3 and a[2].isdigit() and len(a[2]) < 9 else a),
    "SET ignores KEEPTTL": replace(b"SET", lambda a: a[:3] + tuple(w for w in a[3:] if w.upper() != b"KEEPTTL")),
    "EXPIRE treats GT as LT": replace(b"EXPIRE", lambda a: a[:-1] + (b"LT",) if a[-1].upper() == b"GT" else a),
    "WATCH detects no change": replace(b"WATCH", lambda a: (b"WATCH", b"unrelated") if len(a) > 1 else a),
    "COPY always replaces": replace(b"COPY", lambda a: a + (b"REPLACE",) if len(a) == 3 else a),
}


def self_test(seed):
    """Compares redis-server with one that has a simulated bug, which must be found and shown by a short script."""
    for name, change in BUGS.items():
        with Server(REDIS, environment=REDIS_8) as correct, Server(REDIS, environment=REDIS_8) as wrong:
            pair = Pair(correct, wrong, change)
            for number in range(60):
                # The length of the script must not depend on the speed of the machine.
                report, steps = run_case(pair, seed, number, seconds=float("inf"))
                if report:
                    break
            else:
                print(f"bug not found: {name}")
                return 1
            length = sum(len(step.commands) if isinstance(step, Batch) else 1 for step in steps)
            print(f"found: {name}, after {pair.sent} commands, by a script of {length}", flush=True)
            if length > 15:
                print(f"{report}\nthe script is too long")
                return 1
    return 0


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--commands", type=int, default=50_000, help="number of commands to send (50,000)")
    parser.add_argument("--seed", type=int, default=random.SystemRandom().getrandbits(32), help="printed first")
    parser.add_argument("--case", type=int, help="run only this test case of the seed")
    parser.add_argument("--durable", action="store_true", help="give Marline a data directory")
    parser.add_argument("--valkey", action="store_true", help="compare with Valkey instead of Redis, only its additions")
    parser.add_argument("--through", choices=("follower", "balancer"), help="send the commands to three nodes")
    parser.add_argument("--shards", type=int, default=1, help="with --through: the number of shards")
    parser.add_argument("--spread", action="store_true", help="with --through: spread all keys of one shard over four")
    parser.add_argument("--remote", action="store_true", help="with several shards: copy no borrowed key; needs a debug build")
    parser.add_argument("--cold", action="store_true", help="with --through: spill all values in each turn; needs a debug build")
    parser.add_argument("--balanced", action="store_true", help="send all commands through a balancer to the one node")
    parser.add_argument("--self-test", action="store_true", help="test that simulated bugs are found")
    options = parser.parse_args()
    if options.cold and not options.through:
        parser.error("--cold needs --through")
    if options.self_test:
        return self_test(options.seed)
    with contextlib.ExitStack() as stack:
        redis = stack.enter_context(Server(REDIS, environment=VALKEY if options.valkey else REDIS_8))
        if not options.through:
            node = stack.enter_context(Server(data="data" if options.durable else None))
            if options.balanced:
                node.port = stack.enter_context(Balancer([node])).port
                Commands.redirects = 0
            return run(Pair(redis, node), options)
        cluster = Deployment(True, shards=options.shards)
        sizes = ["LentKey=1"] * options.remote + [ALL_COLD] * options.cold
        for node in cluster.nodes if sizes else ():
            node.environment["BUGGIFY"] = ",".join(sizes)
        stack.enter_context(cluster)
        if options.spread:
            move(cluster.front, "RESHARD", 4)
            move(cluster.front, "SPREAD", "")
        front = cluster.front if options.through == "follower" else stack.enter_context(Balancer(cluster.nodes))
        code = run(Pair(redis, front, nodes=cluster.nodes, has_shards=options.shards > 1 or options.spread), options)
        if options.remote:
            calls = sum(int(info(node, "stats")["marline_loan_calls"]) for node in cluster.nodes)
            print(f"{calls} calls on remote keys")
            code = code or int(calls == 0)
        if options.cold:
            reads = sum(int(info(node, "tiering")["marline_cold_reads"]) for node in cluster.nodes)
            print(f"{reads} reads of cold values")
            code = code or int(reads < options.commands / 10)
        cluster.check_health()
        return code


if __name__ == "__main__":
    sys.exit(main())
