"""Dumps with the values and the state of modules, and a master that sends one to its replica."""

import contextlib
import secrets
import socketserver
import string
import struct
import threading

from support.resp import encode

LETTERS = string.ascii_uppercase + string.ascii_lowercase + string.digits + "-_"


def length(number):
    return bytes([number]) if number < 64 else b"\x81" + struct.pack(">Q", number % 2**64)


def part(value):
    """An integer, a double, bytes, or a text with its terminator."""
    if isinstance(value, int):
        return b"\x02" + length(value % 2**64)
    if isinstance(value, float):
        return b"\x04" + struct.pack("<d", value)
    data = value.encode() + b"\0" if isinstance(value, str) else value
    return b"\x05" + length(len(data)) + data


def saved(name, version, *parts):
    type_id = sum(LETTERS.index(letter) << 10 + 6 * at for at, letter in enumerate(reversed(name)))
    return length(type_id | version) + b"".join(map(part, parts)) + b"\0"


def state(name, version, *parts):
    """What a module saves before the keys."""
    return b"\xf7" + saved(name, version, 1, *parts)


def module_key(key, value):
    return b"\x07" + length(len(key)) + key.encode() + value


def document(key, version, *parts):
    return module_key(key, saved("ReJSON-RL", version, *parts))


def dump(*items):
    """A file without a checksum."""
    return b"REDIS0012" + b"".join(items) + b"\xff" + bytes(8)


@contextlib.contextmanager
def master(snapshot, commands=(), indexes=(), more=None, more_info=""):
    """Yields the URL of a Redis 8.8 that replicates this snapshot and these commands, and lists these indexes.

    `more` has further replies by the first word of their command. With `CLUSTER`, the server is in a cluster.
    `more_info` has further lines of `INFO`.
    """
    more = {} if more is None else more
    stream = b"".join(encode(command.split()) for command in commands)
    stream_id = secrets.token_hex(20)
    info = f"role:master\r\nmaster_replid:{stream_id}\r\nmaster_repl_offset:{len(stream)}\r\n"
    info += "module:name=ReJSON,ver=80800,api=1\r\nmodule:name=bf,ver=80800,api=1\r\n" + more_info
    replies = {
        b"PSYNC": f"+FULLRESYNC {stream_id} 0\r\n${len(snapshot)}\r\n".encode() + snapshot + stream,
        b"INFO": f"${len(info)}\r\n{info}\r\n".encode(),
        b"FT._LIST": encode(indexes),
        b"PING": b"+PONG\r\n",
    }

    class Handler(socketserver.StreamRequestHandler):
        def handle(self):
            with contextlib.suppress(OSError):
                while line := self.rfile.readline():
                    words = [self.rfile.read(int(self.rfile.readline()[1:]) + 2)[:-2] for _ in range(int(line[1:]))]
                    if words == [b"INFO", b"cluster"] and b"CLUSTER" in more:
                        self.wfile.write(b"$17\r\ncluster_enabled:1\r\n")
                    elif words[:2] != [b"REPLCONF", b"ACK"]:
                        self.wfile.write((replies | more).get(words[0], b"-ERR unknown command\r\n"))

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Handler) as server:
        server.daemon_threads = True
        threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
        try:
            yield f"redis://127.0.0.1:{server.server_address[1]}"
        finally:
            server.shutdown()
