"""Clients that read and write a cluster while nodes fail, and the check of what it holds afterwards.

A write has one of four outcomes:

    ok             acknowledged
    rejected       CLUSTERDOWN, TRYAGAIN, LOADING, "the node is stopping": not executed, may be retried
    unknown        UNKNOWN: executed, or never will be
    disconnected   the connection broke: executed, or will be a little later, or never

Any other reply fails the test.

A *register* is a key to which one connection writes ascending numbers. A read, through any node and at any time, may
return the last number that was acknowledged or read before, or a later one that may have been executed; no earlier
and no rejected one. A register is not written again after an unknown outcome or a broken connection. If the outcome is
unknown, the register is read at once, and must keep that value.

A *counter* is incremented by all connections. It is at least the number of acknowledged INCRs, at most that plus the
INCRs that may have been executed, and no two INCRs return the same number. A *pair* is two registers of one shard that
are written by one MSET. With several shards, they have a common {tag}.
"""

import random
import threading
import time

from support.cluster import Node
from support.harness import check
from support.resp import ErrorReply
from support.server import eventually, patience

WRITERS = 6
REGISTERS, PAIRS, COUNTERS, EXPIRING = 24, 6, 8, 20
BATCH_MAX = 12
REJECTIONS = ("CLUSTERDOWN", "TRYAGAIN", "LOADING", "ERR the node is stopping")
OK, REJECTED, UNKNOWN, DISCONNECTED = "ok", "rejected", "unknown", "disconnected"
CONNECT_SECONDS = 60
# Fewer acknowledged writes are too few for a test.
WRITES_MIN = 2500


class Violation(Exception):
    """A reply that a consistent cluster cannot give."""


def outcome(reply):
    """The outcome of a write by its reply; None if the connection broke before it."""
    if reply is None:
        return DISCONNECTED
    if not isinstance(reply, ErrorReply):
        return OK
    if reply.startswith(REJECTIONS):
        return REJECTED
    if reply.startswith("UNKNOWN"):
        return UNKNOWN
    raise Violation(f"unexpected reply to a write: {str(reply)[:200]}")


def read_values(node, keys):
    """{key: value} of the keys that exist, read through one node."""
    values = {}
    with node.connect() as connection:
        for start in range(0, len(keys), 500):
            batch = keys[start:start + 500]
            for key, value in zip(batch, connection.pipeline([("GET", key) for key in batch])):
                check(not isinstance(value, ErrorReply), f"GET {key} through {node}: {value}")
                if value is not None:
                    values[key] = value
    return values


class Register:
    """The numbers that a key, or a pair of keys, may hold."""

    def __init__(self, keys):
        self.keys = keys
        self.lock = threading.Lock()
        self.last_sent = 0
        # The last number that was acknowledged or read; 0: the key does not exist.
        self.minimum = 0
        self.rejected = set()
        self.is_abandoned, self.is_disconnected = False, False
        # The value that was read after an unknown outcome.
        self.final = None

    def next(self):
        self.last_sent += 1
        return self.last_sent

    def complete(self, number, result):
        """Records the outcome of writing a number."""
        with self.lock:
            if result == OK:
                self.minimum = max(self.minimum, number)
            elif result == REJECTED:
                self.rejected.add(number)
            else:
                self.is_abandoned = True
                self.is_disconnected |= result == DISCONNECTED

    def read(self, number, minimum, final=None):
        """Records a value that was read; returns what is wrong with it, or None. `minimum` and `final` are those from
        before the read was sent."""
        with self.lock:
            if number < minimum:
                return f"{self.keys[0]} is {number}, was {minimum} before: stale or lost"
            if number > self.last_sent or number in self.rejected:
                return f"{self.keys[0]} is {number}, which was never written or was rejected"
            if final is not None and number != final:
                return f"{self.keys[0]} is {number}, was {final} after an UNKNOWN: executed later"
            self.minimum = max(self.minimum, number)
        return None


class Model:
    """All registers and counters, with the outcomes of all writes."""

    def __init__(self):
        self.lock = threading.Lock()
        self.registers = []
        self.outcomes = {result: 0 for result in (OK, REJECTED, UNKNOWN, DISCONNECTED)}
        # The replies to acknowledged INCRs, and the number of those that may have been executed.
        self.counters = {f"counter:{n}": [] for n in range(COUNTERS)}
        self.uncertain = dict.fromkeys(self.counters, 0)
        # The longest time between two acknowledged writes of one connection.
        self.gap_seconds = 0

    def new_register(self, keys):
        register = Register(keys)
        with self.lock:
            self.registers.append(register)
        return register

    def count(self, result):
        with self.lock:
            self.outcomes[result] += 1

    def increment(self, key, result, reply):
        with self.lock:
            if result == OK:
                self.counters[key].append(reply)
            elif result != REJECTED:
                self.uncertain[key] += 1

    def problems(self, values):
        """What is wrong with {key: value}, read without load."""
        for register in self.registers:
            numbers = {int(values.get(key, 0)) for key in register.keys}
            if len(numbers) > 1:
                yield f"{register.keys} are {sorted(numbers)}: an MSET was executed in part"
            problem = register.read(max(numbers), register.minimum, register.final)
            if problem:
                yield problem
        for key, replies in self.counters.items():
            number, least, most = int(values.get(key, 0)), len(replies), len(replies) + self.uncertain[key]
            if not max([least, *replies]) <= number <= most:
                yield f"{key} is {number}: {least} INCRs were acknowledged, {most - least} more may have been executed"
            if len(set(replies)) < len(replies):
                yield f"{key}: two INCRs returned the same number"

    def keys(self):
        return [key for register in self.registers for key in register.keys] + list(self.counters)

    def __str__(self):
        return (", ".join(f"{count} {result}" for result, count in self.outcomes.items())
                + f", longest gap {self.gap_seconds:.1f} s")


class Client(threading.Thread):
    """A connection that is opened again, to another node, when it breaks."""

    def __init__(self, nodes, model, number, seed):
        super().__init__(daemon=True)
        self.nodes, self.model, self.rng = list(nodes), model, random.Random(seed)
        self.stopping, self.connection, self.failure, self.node_index = threading.Event(), None, None, number

    @property
    def node(self):
        return self.nodes[self.node_index % len(self.nodes)]

    def connect(self):
        """Connects to the current node, or else to the next that accepts; returns False if the load is stopping."""
        deadline = time.monotonic() + CONNECT_SECONDS
        while not self.stopping.is_set():
            try:
                self.connection = self.node.connect()
                return True
            except OSError:
                self.node_index += 1
                time.sleep(0.05)
            if time.monotonic() > deadline:
                raise Violation(f"no node accepted a connection for {CONNECT_SECONDS} s")
        return False

    def run(self):
        try:
            while not self.stopping.is_set():
                if self.connection is None and not self.connect():
                    break
                self.step()
        except Violation as violation:
            self.failure = str(violation)
        except Exception as error:
            self.failure = f"{type(error).__name__}: {error}"
        finally:
            self.disconnect()

    def disconnect(self):
        if self.connection:
            self.connection.close()
        self.connection = None

    def pipeline(self, commands):
        """The replies; fewer if the connection broke."""
        replies = []
        try:
            for reply in self.connection.pipeline(commands):
                replies.append(reply)
        except TimeoutError:
            raise Violation(f"{commands[len(replies)]}: no reply for {patience(Node.reply_seconds)} s") from None
        except OSError:
            self.disconnect()
            self.node_index += 1
        return replies


class Writer(Client):
    """Writes registers and pairs of its own, shared counters, and keys that expire."""

    def __init__(self, cluster, model, number, seed):
        super().__init__(cluster.nodes, model, number, seed)
        self.number, self.created, self.last_ok = number, 0, time.monotonic()
        self.has_one_shard = cluster.shards == 1
        self.registers = [self.new_register(n < PAIRS) for n in range(PAIRS + REGISTERS)]

    def new_register(self, is_pair):
        self.created += 1
        name = f"w{self.number}:{self.created}"
        tag = name if self.has_one_shard else f"{{{name}}}"
        return self.model.new_register([f"{tag}:a", f"{tag}:b"] if is_pair else [name])

    def step(self):
        chosen = self.rng.sample(range(len(self.registers)), self.rng.randint(1, BATCH_MAX))
        # (command, function that records its outcome and reply)
        writes = [write for at in chosen for write in self.register_writes(self.registers[at])]
        for _ in range(self.rng.randint(0, 3)):
            key = self.rng.choice(list(self.model.counters))
            writes.insert(self.rng.randint(0, len(writes)), (
                ("INCR", key), lambda result, reply, key=key: self.model.increment(key, result, reply)))
        key = f"expiring:{self.rng.randrange(EXPIRING)}"
        writes.append((("SET", key, self.number, "PX", self.rng.randint(1, 3000)), lambda *_: None))
        replies = self.pipeline([command for command, _ in writes])
        for at, (_, complete) in enumerate(writes):
            reply = replies[at] if at < len(replies) else None
            result = outcome(reply)
            self.count(result)
            complete(result, reply)
        for at in chosen:
            self.replace_abandoned(at)
        if any(isinstance(reply, ErrorReply) for reply in replies):
            time.sleep(0.05)

    def register_writes(self, register):
        """Usually one write, sometimes three in a row."""
        for _ in range(self.rng.choice((1, 1, 1, 3))):
            number = register.next()
            args = [arg for key in register.keys for arg in (key, number)]
            yield (("MSET" if len(args) > 2 else "SET", *args),
                   lambda result, _, number=number: register.complete(number, result))

    def count(self, result):
        self.model.count(result)
        if result == OK:
            now = time.monotonic()
            self.model.gap_seconds = max(self.model.gap_seconds, now - self.last_ok)
            self.last_ok = now

    def replace_abandoned(self, at):
        """Replaces a register whose last write may have been executed. If it is known to be over, reads its final
        value."""
        register = self.registers[at]
        if not register.is_abandoned:
            return
        self.registers[at] = self.new_register(len(register.keys) > 1)
        if register.is_disconnected or self.connection is None:
            return
        minimum = register.minimum
        replies = self.pipeline([("GET", key) for key in register.keys])
        if len(replies) < len(register.keys) or any(isinstance(reply, ErrorReply) for reply in replies):
            return
        number = int(replies[0] or 0)
        problem = register.read(number, minimum)
        if problem:
            raise Violation(f"after an UNKNOWN: {problem}")
        register.final = number


class Reader(Client):
    """Reads the writers' registers, through one node as long as it answers."""

    reads = 0

    def step(self):
        with self.model.lock:
            registers = self.rng.choices(self.model.registers, k=8)
        # `final` is read before `minimum`, which is then at least as large.
        requests = [(register, key, register.final, register.minimum) for register in registers
                    for key in register.keys]
        node = self.node
        replies = self.pipeline([("GET", key) for _, key, _, _ in requests])
        for (register, key, final, minimum), reply in zip(requests, replies):
            if isinstance(reply, ErrorReply):
                if not reply.startswith(REJECTIONS):
                    raise Violation(f"GET {key}: {str(reply)[:200]}")
                continue
            self.reads += 1
            problem = register.read(int(reply or 0), minimum, final)
            if problem:
                raise Violation(f"GET through {node}: {problem}")
        time.sleep(0.002)


class Load:
    """Writers and readers on all nodes, for the time of a `with` block, which fails if one of them saw a violation."""

    def __init__(self, cluster, seed):
        self.nodes, self.model = cluster.nodes, Model()
        self.readers = [Reader(self.nodes, self.model, number, f"{seed}:r{number}")
                        for number in range(len(self.nodes))]
        self.clients = self.readers + [
            Writer(cluster, self.model, number, f"{seed}:{number}") for number in range(WRITERS)]

    def __enter__(self):
        for client in self.clients:
            client.start()
        return self

    def run(self, seconds):
        """Lets the load run, and fails early if there is a violation."""
        deadline = time.monotonic() + seconds
        while time.monotonic() < deadline:
            self.check_clients()
            time.sleep(0.05)

    def check_clients(self):
        """Fails if a client saw a violation, or a node has exited by itself."""
        for node in self.nodes:
            node.check_not_exited()
        failures = [client.failure for client in self.clients if client.failure]
        check(not failures, "\n".join(failures[:5]))

    def __exit__(self, error, *_):
        try:
            if error is None:
                eventually(lambda: self.check_clients() or self.model.outcomes[OK] >= WRITES_MIN,
                           "too few writes are acknowledged", 60)
        finally:
            for client in self.clients:
                client.stopping.set()
        if error is not None:
            return
        for client in self.clients:
            client.join(patience(Node.reply_seconds) + 5)
            check(not client.is_alive(), "a client does not stop")
        self.check_clients()

    def check_cluster(self, cluster):
        """Without load: all nodes return the same values, which the model allows, and all replicas are equal. Returns
        figures."""
        cluster.wait_until_caught_up()
        keys, expected = self.model.keys(), None
        for node in cluster.running():
            values = read_values(node, keys)
            problems = list(self.model.problems(values))
            check(not problems, f"through {node}: " + "\n".join(problems[:8]))
            check(expected is None or values == expected, f"{node} returns other values than the node before")
            expected = values
        cluster.wait_until_equal()
        reads = sum(reader.reads for reader in self.readers)
        return f"{cluster.shards} shard{'s' if cluster.shards > 1 else ''}, {self.model}, {reads} reads"
