"""A client with the expectations of an application: no error, no disconnect, and no long wait."""

import time

from endurance.faults import Failure
from support.harness import clip
from support.resp import ErrorReply
from support.server import Connection

# A failover takes two seconds, and the balancer waits ten for a node.
STALL_SECONDS = 15
REPLY_SECONDS = 60


def expect(actual, expected, what):
    if actual != expected:
        raise Failure("wrong reply", f"{what}: {clip(actual, 360)}, expected {clip(expected, 360)}")


def pairs(items):
    """A flat list of names and values as a dictionary."""
    return dict(zip(items[::2], items[1::2], strict=True))


def label(command):
    """The name and the first argument of a command, and the second one if that is text."""
    words = [*command[:2], *(it for it in command[2:3] if isinstance(it, str))]
    return " ".join(it[:60].decode("latin-1") if isinstance(it, bytes) else str(it)[:60] for it in words)


class Client:
    """Raises a Failure for each disappointed expectation. After a disconnect, the next command connects again."""

    def __init__(self, port, login, tls=None, stall_seconds=STALL_SECONDS):
        self.port, self.login, self.tls, self.stall_seconds = port, login, tls, stall_seconds
        self.connection = None
        # The commands that have got a reply, and the bytes of the binary arguments of those that have succeeded.
        self.commands = self.payload = 0

    def call(self, *command):
        return self.pipeline([command])[0]

    def transaction(self, commands):
        return self.pipeline([("MULTI",), *commands, ("EXEC",)])[-1]

    def pipeline(self, commands):
        if not commands:
            return []
        start = time.monotonic()
        try:
            self.connection = self.connection or Connection(self.port, REPLY_SECONDS, tls=self.tls, login=self.login)
            replies = list(self.connection.pipeline(commands))
        except OSError as error:
            self.close()
            kind = "no reply" if isinstance(error, TimeoutError) else "disconnect"
            raise Failure(kind, f"{label(commands[0])}: {error}") from None
        self.commands += len(commands)
        results = list(zip(commands, replies, strict=True))
        accepted = (command for command, reply in results if not isinstance(reply, ErrorReply))
        self.payload += sum(len(it) for command in accepted for it in command if isinstance(it, bytes))
        for command, reply in results:
            for part in reply if command == ("EXEC",) and isinstance(reply, list) else [reply]:
                if isinstance(part, ErrorReply):
                    raise Failure(f"error {part.split()[0]}", f"{label(command)}: {part}")
        if (seconds := time.monotonic() - start) > self.stall_seconds:
            raise Failure("stall", f"{label(commands[0])}: the reply took {seconds:.0f} s")
        return replies

    def log_in(self, login):
        """Changes the login of the open connection, and of later ones."""
        self.login = login
        self.call("AUTH", *login)

    def close(self):
        if self.connection:
            self.connection.close()
        self.connection = None

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()
