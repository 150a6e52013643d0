"""Connections that write until the server is killed, and one that reads what they write.

A connection knows what its own keys hold, so it checks every reply.
"""

import random
import threading

from faults.crash.model import MISSING, Write
from support.harness import check
from support.resp import ErrorReply, encode

WRITERS = 8
STRINGS, NUMBERS, ACCOUNTS, COUNTERS = 60, 10, 12, 3
# In the year 2128, long after the test.
EXPIRY_MS = 5_000_000_000_000
APPEND_MAX = 8000
# Ranges for the number of requests that are sent at once.
SINGLE, FEW, MANY = (1, 1), (2, 16), (17, 100)
# Matches every reply but an error.
ANY = object()


class Request:
    """Commands that are sent together, with their expected replies and the write they perform."""

    def __init__(self, commands, expected, write=None):
        self.commands, self.expected, self.write = commands, expected, write

    def complete(self, replies):
        for command, reply, expected in zip(self.commands, replies, self.expected):
            check(not isinstance(reply, ErrorReply) and expected in (ANY, reply),
                  f"{str(command)[:200]}: {str(reply)[:200]!r}, expected {str(expected)[:200]!r}")
        if self.write:
            self.write.acknowledge()
            if self.write.counter:
                self.write.counter.replies.append(replies[0])


class Client(threading.Thread):
    """A connection that repeats `step` until the server is killed."""

    def __init__(self, node, seed):
        super().__init__(daemon=True)
        self.connection, self.rng, self.failure = node.connect(timeout=120), random.Random(seed), None

    def run(self):
        try:
            while True:
                self.step()
        except OSError:
            pass
        except Exception as error:
            self.failure = f"{type(error).__name__}: {error}"
        finally:
            self.connection.close()


class Writer(Client):
    """Writes keys of its own, and accounts and counters that all writers share."""

    def __init__(self, node, model, number, seed):
        super().__init__(node, seed)
        self.seed, self.model = seed, model
        self.strings = [model.key(f"w{number}:s:{n}") for n in range(STRINGS)]
        self.numbers = [model.key(f"w{number}:n:{n}") for n in range(NUMBERS)]
        self.receipt = model.key(f"w{number}:receipt")
        self.accounts = [model.account(f"account:{n}") for n in range(ACCOUNTS)]
        self.counters = [model.counter(f"counter:{n}") for n in range(COUNTERS)]
        # Half of the writers send one request at a time.
        self.batch_sizes = (SINGLE,) if number % 2 == 0 else (SINGLE, FEW, FEW, MANY)
        self.serial, self.acknowledged, self.writes = 0, 0, []

    def step(self):
        kinds, weights = zip(*self.KINDS)
        count = self.rng.randint(*self.rng.choice(self.batch_sizes))
        requests = [self.rng.choices(kinds, weights)[0](self) for _ in range(count)]
        self.writes += [request.write for request in requests if request.write]
        self.connection.send(b"".join(encode(command) for request in requests for command in request.commands))
        for request in requests:
            request.complete([self.connection.read_reply() for _ in request.commands])
            self.acknowledged += request.write is not None

    def value(self):
        """A value that is written only once: seed, serial number, and padding of random length."""
        self.serial += 1
        length = self.rng.choices((20, 200, 4000, 50_000, 200_000), (60, 30, 8, 1.5, 0.5))[0]
        return f"{self.seed}:{self.serial}:".encode() + b"x" * self.rng.randint(0, length)

    def sample(self, low, high):
        return self.rng.sample(self.strings, self.rng.randint(low, high))

    # The kinds of requests.

    def set(self):
        key, value = self.rng.choice(self.strings), self.value()
        command, expiry = ["SET", key.name, value], None
        if self.rng.random() < 0.2:
            expiry = EXPIRY_MS + self.rng.randrange(10**9)
            command += ["PXAT", expiry]
        return Request([command], ["OK"], Write(f"SET {key.name} {value[:20]!r}", [(key, (value, expiry))]))

    def increase(self):
        key, amount = self.rng.choice(self.numbers), self.rng.randint(1, 9)
        total = int(key.newest[0] or 0) + amount
        return Request([("INCRBY", key.name, amount)], [total],
                       Write(f"INCRBY {key.name} {amount}", [(key, (b"%d" % total, None))]))

    def append(self):
        key = self.rng.choice(self.strings)
        old, expiry = key.newest
        if len(old or b"") > APPEND_MAX:
            return self.set()
        suffix = b"+%d" % self.rng.randrange(10**6)
        value = (old or b"") + suffix
        return Request([("APPEND", key.name, suffix)], [len(value)],
                       Write(f"APPEND {key.name} {suffix!r}", [(key, (value, expiry))]))

    def delete(self):
        keys = self.sample(1, 3)
        names = [key.name for key in keys]
        return Request([("DEL", *names)], [sum(key.newest != MISSING for key in keys)],
                       Write(f"DEL {' '.join(names)}", [(key, MISSING) for key in keys]))

    def set_many(self):
        values = [(key, self.value()) for key in self.sample(2, 6)]
        return Request([("MSET", *[arg for key, value in values for arg in (key.name, value)])], ["OK"],
                       Write(f"MSET {' '.join(key.name for key, _ in values)}",
                             [(key, (value, None)) for key, value in values]))

    def rename(self):
        existing = [key for key in self.strings if key.newest != MISSING]
        if not existing:
            return self.set()
        source = self.rng.choice(existing)
        target = self.rng.choice([key for key in self.strings if key is not source])
        return Request([("RENAME", source.name, target.name)], ["OK"],
                       Write(f"RENAME {source.name} {target.name}", [(target, source.newest), (source, MISSING)]))

    def expire(self):
        key = self.rng.choice(self.strings)
        value, old_expiry = key.newest
        if self.rng.random() < 0.3:
            return Request([("PERSIST", key.name)], [int(old_expiry is not None)],
                           Write(f"PERSIST {key.name}", [(key, (value, None))]))
        expiry = EXPIRY_MS + self.rng.randrange(10**9)
        return Request([("PEXPIREAT", key.name, expiry)], [int(value is not None)],
                       Write(f"PEXPIREAT {key.name} {expiry}", [(key, MISSING if value is None else (value, expiry))]))

    def transfer(self):
        (source, target), amount = self.rng.sample(self.accounts, 2), self.rng.randint(1, 1000)
        receipt = self.value()[:60] + b"#%d" % self.serial
        commands = [("MULTI",), ("DECRBY", source, amount), ("INCRBY", target, amount),
                    ("SET", self.receipt.name, receipt), ("EXEC",)]
        write = Write(f"transfer of {amount} from {source} to {target}", [(self.receipt, (receipt, None))],
                      [(source, -amount), (target, amount)])
        return Request(commands, ["OK", "QUEUED", "QUEUED", "QUEUED", ANY], write)

    def transaction(self):
        """MULTI with strings and a number, which may be in several shards."""
        values, counted = [(key, self.value()) for key in self.sample(1, 3)], self.rng.choice(self.numbers)
        total = int(counted.newest[0] or 0) + 1
        commands = [("MULTI",), *[("SET", key.name, value) for key, value in values], ("INCR", counted.name), ("EXEC",)]
        expected = ["OK", *["QUEUED"] * (len(values) + 1), ["OK"] * len(values) + [total]]
        write = Write(f"MULTI of {' '.join(key.name for key, _ in values)} {counted.name}",
                      [*((key, (value, None)) for key, value in values), (counted, (b"%d" % total, None))])
        return Request(commands, expected, write)

    def increment(self):
        counter = self.rng.choice(self.counters)
        return Request([("INCR", counter.name)], [ANY], Write(f"INCR {counter.name}", counter=counter))

    def get(self):
        key = self.rng.choice(self.strings + self.numbers)
        return Request([("GET", key.name)], [key.newest[0]])

    KINDS = [(set, 25), (increase, 15), (append, 10), (delete, 6), (set_many, 8), (rename, 6), (expire, 6),
             (transfer, 8), (transaction, 6), (increment, 5), (get, 8)]


class Reader(Client):
    """Reads the writers' keys: a crash must not undo a value that was read."""

    def __init__(self, node, model, seed):
        super().__init__(node, seed)
        self.keys, self.reads = list(model.keys.values()), 0

    def step(self):
        keys = self.rng.choices(self.keys, k=8)
        oldest = [key.oldest for key in keys]
        replies = self.connection.pipeline([("GET", key.name) for key in keys])
        for key, index, value in zip(keys, oldest, replies):
            self.reads += 1
            check(not isinstance(value, ErrorReply) and key.read(value, index),
                  f"GET {key.name}: {str(value)[:100]}, which is stale or was never written")


class Administrator(Client):
    """Starts snapshots and rotates keys under load."""

    def __init__(self, node, commands, seed):
        super().__init__(node, seed)
        self.commands, self.killed, self.done = commands, threading.Event(), 0

    def step(self):
        self.killed.wait(self.rng.uniform(0, 0.6))
        command = self.rng.choice(self.commands)
        reply = self.connection.call(*command)
        is_error = isinstance(reply, ErrorReply)
        check(not is_error or "progress" in reply, f"{' '.join(command)}: {reply}")
        self.done += not is_error


class Load:
    """All connections to one node."""

    def __init__(self, node, model, seed, commands=()):
        self.model = model
        self.writers = [Writer(node, model, number, f"{seed}:{number}") for number in range(WRITERS)]
        self.reader = Reader(node, model, f"{seed}:r")
        self.administrator = Administrator(node, commands, f"{seed}:a") if commands else None
        self.clients = [*self.writers, self.reader, *([self.administrator] if commands else [])]
        for client in self.clients:
            client.start()

    def join(self):
        """Waits for the connections to end after the node was killed, and fails if one got a wrong reply."""
        if self.administrator:
            self.administrator.killed.set()
        for client in self.clients:
            client.join(130)
            check(not client.is_alive(), "a connection to a killed node does not end")
        for writer in self.writers:
            self.model.writes += writer.writes
        failures = [client.failure for client in self.clients if client.failure]
        check(not failures, "\n".join(failures))


def read_database(node, model):
    """{name: state} of all keys in the database."""
    with node.connect() as connection:
        names = sorted({name.decode() for name in connection.call("KEYS", "*")} | set(model.names()))
        states = {}
        for start in range(0, len(names), 50):
            batch = names[start:start + 50]
            replies = connection.pipeline([(command, name) for name in batch for command in ("GET", "PEXPIRETIME")])
            for name in batch:
                value, expiry = next(replies), next(replies)
                check(not isinstance(value, ErrorReply) and not isinstance(expiry, ErrorReply),
                      f"GET {name}: {value}; PEXPIRETIME: {expiry}")
                if value is not None:
                    states[name] = (value, expiry if expiry >= 0 else None)
        return states
