"""Starts servers on free ports and talks to them over raw sockets: for all tests and benchmarks.

`MARLINE_BIN` names the binary (default: the release build). With `MARLINE_BIN=tests/support/redis-wrapper` the tests
run against redis-server, which shows whether a test or Marline is wrong.
"""

import collections
import contextlib
import itertools
import os
import pathlib
import shutil
import signal
import socket
import struct
import subprocess
import tempfile
import time

from support import incidents
from support.resp import encode, parse

ROOT = pathlib.Path(__file__).resolve().parents[2]
REDIS = str(ROOT / "tests/support/redis-wrapper")
# With this value of BUGGIFY, a debug build ends each turn with all values on disk. MARLINE_COLD gives it to all nodes.
ALL_COLD = "HotBytes=1,ColdValue=1,ColdTurns=1"
# The servers of conda-forge that scripts/install installs, as values of `environment` for a Server(REDIS).
PEERS = pathlib.Path(os.environ.get("MARLINE_PEERS") or pathlib.Path.home() / ".cache/marline/peers")
REDIS_8 = {"REDIS_SERVER": str(PEERS / "redis-server-8.8/bin/redis-server")}
VALKEY = {"REDIS_SERVER": str(PEERS / "valkey-server-9.1/bin/valkey-server")}
STOP_SECONDS = 60
LOG_CHARS = 4000


class Timeout(AssertionError):
    """A condition was not met in time."""


class StartError(RuntimeError):
    """The server exited, or did not answer in time."""


def is_timed():
    """Whether time bounds are checked, as in scripts/soak timed and in benchmarks."""
    return bool(os.environ.get("MARLINE_TIMED"))


def patience(seconds):
    """How long to wait for something that takes at most `seconds` on an idle machine. Unless time bounds are checked,
    the limit only ends a test that hangs."""
    return seconds if is_timed() else max(60, 3 * seconds)


def wait_while(problem, seconds, interval=0.02):
    """Polls `problem` until it returns None; returns the seconds that took. Fails with the last problem."""
    start, seconds = time.monotonic(), patience(seconds)
    while (text := problem()) is not None:
        if time.monotonic() - start > seconds:
            raise Timeout(f"{text} (after {seconds} s)")
        time.sleep(interval)
    return time.monotonic() - start


def eventually(condition, message, seconds=10, interval=0.02):
    """Polls `condition` until it is true; returns the seconds that took. Fails with `message`."""
    return wait_while(lambda: None if condition() else message, seconds, interval)


def marline_binary():
    return os.path.abspath(os.environ.get("MARLINE_BIN") or ROOT / "target/release/marline")


def is_redis():
    """Whether the server under test is redis-server."""
    return marline_binary() == REDIS


def candidate_ports():
    """Ports below those of outgoing connections, which could take the port of a server that is restarted. No port is
    another one + 100 or + 200. Each process begins at another place."""
    ports = [port for port in range(10_200, 31_500) if port % 300 < 100]
    return itertools.islice(itertools.cycle(ports), os.getpid() * 997 % len(ports), None)


CANDIDATE_PORTS = candidate_ports()
# UDP sockets with the numbers of the latest ports. Other processes cannot bind them, so they do not take the port of a
# server that has not started yet or is restarted.
RESERVATIONS, RESERVATIONS_MAX = collections.deque(), 64
# The ports of scripts/cluster, relative to that of node 1: three nodes and the balancer.
LOCAL_CLUSTER_OFFSETS = (0, 1, 2, 100, 101, 102, 200, 201, 202, 999, 1099)


def free_port(offsets=(0, 100, 200)):
    """Reserves a free port for which port + 100 and port + 200 are free as well, for HTTP and SQL."""
    if len(RESERVATIONS) == RESERVATIONS_MAX:
        RESERVATIONS.popleft().close()
    for port in itertools.islice(CANDIDATE_PORTS, 5000):
        with contextlib.suppress(OSError), contextlib.ExitStack() as reservation:
            for offset in offsets:
                reservation.enter_context(socket.socket(type=socket.SOCK_DGRAM)).bind(("127.0.0.1", port + offset))
                with socket.socket() as probe:
                    probe.bind(("127.0.0.1", port + offset))
            RESERVATIONS.append(reservation.pop_all())
            return port
    raise RuntimeError("no free ports")


def free_ports(count):
    return sorted(free_port() for _ in range(count))


class Server:
    """A server with a directory of its own. Its data and its log outlive the process: it can be started again.

    With `with`, the server is started, and ended and removed afterwards.
    """

    start_seconds = 20
    reply_seconds = 30

    def __init__(self, binary=None, options=(), data=None, prefix=(), environment=None, port=None, host="127.0.0.1"):
        """`data`: data directory, relative to the server's own; without one the data is in memory only.
        `prefix`: command that starts the binary, such as taskset."""
        if not binary and "MARLINE_COLD" in os.environ:
            data, environment = data or "data", {"BUGGIFY": ALL_COLD, **(environment or {})}
        self.binary = str(binary or marline_binary())
        self.options = [str(option) for option in options]
        self.prefix, self.environment = list(prefix), environment or {}
        self.host, self.port = host, port or free_port()
        self.home = pathlib.Path(tempfile.mkdtemp(prefix="marline-test-")).resolve()
        self.data = self.home / data if data else "none"
        self.process, self.log_start = None, 0
        # If the server has certificates: the ssl.SSLContext of connections, and the file of the authority.
        self.tls = self.authority = None
        # If the server is on a named host: the address that it listens on, and the options that it needs there.
        self.bind, self.host_options = None, []

    @property
    def address(self):
        return f"{self.host}:{self.port}"

    def command(self, port=None, bind=None):
        return [*self.prefix, self.binary, "--port", str(port or self.port),
                "--bind", bind or self.bind or self.host, "--data", str(self.data), *self.host_options, *self.options]

    def launch(self):
        """Starts the process without waiting for it to answer."""
        with open(self.home / "log", "ab") as log:
            self.log_start = log.tell()
            self.process = subprocess.Popen(
                self.command(), cwd=self.home, env={**os.environ, **self.environment},
                stdin=subprocess.DEVNULL, stdout=log, stderr=subprocess.STDOUT)

    def start(self):
        self.launch()
        self.wait_until_ready()

    def wait_until_ready(self):
        """Waits until the server answers PING, which it does once its data is loaded."""
        deadline = time.monotonic() + patience(self.start_seconds)
        while not self.answers():
            code = self.process.poll()
            if code is not None or time.monotonic() > deadline:
                self.kill()
                reason = f"no answer within {patience(self.start_seconds)} s" if code is None else f"exit code {code}"
                raise StartError(f"{' '.join(self.command())} did not start: {reason}\n{self.log_text()}")
            time.sleep(0.005)

    def answers(self):
        try:
            return self.call("PING", timeout=2) == "PONG"
        except (OSError, ValueError):
            return False

    def process_log(self):
        """What the last process has logged."""
        return (self.home / "log").read_bytes()[self.log_start:].decode(errors="replace")

    def log_text(self):
        """The end of what the last process has logged."""
        return self.process_log()[-LOG_CHARS:]

    @property
    def is_running(self):
        return self.process is not None and self.process.poll() is None

    def kill(self):
        """kill -9; nothing if the process has ended."""
        if self.process:
            code = self.process.poll()
            self.process.kill()
            self.process.wait()
            self.process = None
            incidents.note_end(f"the node at {self.address}", code, self.process_log())

    def terminate(self):
        """SIGTERM; returns the exit code."""
        if self.process is None:
            return None
        self.process.send_signal(signal.SIGTERM)
        try:
            return self.process.wait(STOP_SECONDS)
        except subprocess.TimeoutExpired:
            return None
        finally:
            self.kill()

    def close(self):
        """Ends the process and removes the files."""
        self.terminate()
        shutil.rmtree(self.home, ignore_errors=True)

    def __enter__(self):
        try:
            self.start()
        except BaseException:
            self.close()
            raise
        return self

    def __exit__(self, *_):
        self.close()

    def connect(self, timeout=None):
        return Connection(self.port, timeout or patience(self.reply_seconds), self.host, self.tls)

    def call(self, *args, timeout=None):
        """The reply to one command on a connection of its own."""
        with self.connect(timeout) as connection:
            return connection.call(*args)

    def memory(self, field="VmRSS"):
        """Resident bytes of the process; with "VmHWM" their peak."""
        for line in pathlib.Path(f"/proc/{self.process.pid}/status").read_text().splitlines():
            if line.startswith(f"{field}:"):
                return int(line.split()[1]) * 1024
        raise RuntimeError("the server has no resident memory: it has exited")

    def cpu_ns(self):
        """CPU time of all threads, in nanoseconds."""
        tasks = pathlib.Path(f"/proc/{self.process.pid}/task").iterdir()
        return sum(int((task / "schedstat").read_text().split()[0]) for task in tasks)


class Connection:
    """A raw socket that sends any bytes and reads one reply after another."""

    def __init__(self, port, timeout=30, host="127.0.0.1", tls=None, login=None):
        self.socket = socket.create_connection((host, port), timeout=timeout)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if tls:
            self.socket = tls.wrap_socket(self.socket, server_hostname=host)
        self.buffer = bytearray()
        if login and self.call("AUTH", *login) != "OK":
            raise ConnectionRefusedError("the password is not accepted")

    def send(self, data):
        self.socket.sendall(data)

    def reset(self):
        """Breaks the connection: what the server sends is not delivered any more."""
        self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        self.socket.close()

    def call(self, *args):
        """Sends one command and returns its reply."""
        self.send(encode(args))
        return self.read_reply()

    def pipeline(self, commands):
        """Sends all commands at once and returns an iterator over their replies."""
        self.send(b"".join(map(encode, commands)))
        return (self.read_reply() for _ in commands)

    def read_reply(self):
        value, after = parse(self.buffer, 0, self.receive)
        del self.buffer[:after]
        return value

    def receive(self):
        """Reads once from the socket into the buffer."""
        data = self.socket.recv(1 << 20)
        if not data:
            raise ConnectionResetError(f"closed by the server; unread: {bytes(self.buffer[:200])!r}")
        self.buffer += data

    def read_bytes(self, count):
        while len(self.buffer) < count:
            self.receive()
        data = bytes(self.buffer[:count])
        del self.buffer[:count]
        return data

    def read_line(self):
        """One line of HELLO LINE or HELLO JSON, which ends in a bare newline."""
        while b"\n" not in self.buffer:
            self.receive()
        return self.read_bytes(self.buffer.index(b"\n") + 1)[:-1].decode()

    def shutdown_write(self):
        # SSLSocket.shutdown would also stop decrypting the replies.
        socket.socket.shutdown(self.socket, socket.SHUT_WR)

    def read_to_end(self):
        """Everything until the server closes or resets the connection."""
        try:
            while True:
                self.receive()
        except ConnectionResetError:
            return self.read_bytes(len(self.buffer))

    def close(self):
        self.socket.close()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()
