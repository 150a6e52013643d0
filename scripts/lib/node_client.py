"""Commands to a node on this machine, and waiting for its state: for scripts/cluster, which needs no library."""

import io
import socket
import ssl
import time
from collections.abc import Callable

HOST = "127.0.0.1"


class ErrorReply(Exception):
    """The node has replied with an error."""


class Timeout(Exception):
    """A condition was not met in time."""


def call(
    port: int, *command: str, timeout: float, tls: ssl.SSLContext | None = None, login: tuple[str, str] | None = None
) -> str:
    """Returns the reply as text, an array with one line per element. Raises `ErrorReply` or `OSError`."""
    plain = socket.create_connection((HOST, port), timeout)
    with tls.wrap_socket(plain, server_hostname=HOST) if tls else plain as node, node.makefile("rb") as replies:
        if login:
            node.sendall(encode("AUTH", *login))
            read_reply(replies)
        node.sendall(encode(*command))
        return read_reply(replies)


def encode(*words: str) -> bytes:
    return b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%s\r\n" % (len(word), word) for word in map(str.encode, words))


def read_reply(replies: io.BufferedReader) -> str:
    line = replies.readline().decode(errors="replace").rstrip()
    kind, text = line[:1], line[1:]
    if kind == "-":
        raise ErrorReply(text)
    if kind in ("+", ":"):
        return text
    if kind == "*" and text.isdigit():
        return "\n".join(read_reply(replies) for _ in range(int(text)))
    if kind == "$" and text.isdigit() and (value := replies.read(int(text) + 2)).endswith(b"\r\n"):
        return value[:-2].decode(errors="replace")
    raise ConnectionError(f"incomplete or unexpected reply: {line[:60]!r}")


def fields(line: str) -> dict[str, str]:
    """The fields of a line of REPL STATUS or REPL DIGEST."""
    return dict(word.split("=", 1) for word in line.split())


def wait_while(problem: Callable[[], str | None], seconds: float, interval: float = 0.02) -> None:
    """Polls `problem` until it returns None. Raises `Timeout` with the last problem."""
    deadline = time.monotonic() + seconds
    while (text := problem()) is not None:
        if time.monotonic() > deadline:
            raise Timeout(f"{text} (after {seconds} s)")
        time.sleep(interval)


def eventually(condition: Callable[[], object], message: str, seconds: float = 10, interval: float = 0.02) -> None:
    """Polls `condition` until it is true. Raises `Timeout` with `message`."""
    wait_while(lambda: None if condition() else message, seconds, interval)
