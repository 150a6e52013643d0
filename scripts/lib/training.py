"""Runs the load of training_load.py on the binary in MARLINE_BIN: training.py [ACTIONS]

scripts/optimise passes an instrumented binary, whose processes write their profiles when they exit. The compiler treats
branches that were never taken as cold, so the load runs in each common deployment. Any error ends the training, and
keeps the logs of the nodes.
"""

import contextlib
import http.client
import io
import itertools
import json
import os
import pathlib
import random
import shutil
import signal
import socket
import ssl
import sys
import tempfile
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

from local_cluster import BALANCER_OFFSET, HTTP_OFFSET, Cluster, Daemon, Failure, binary, is_free, terminate
from node_client import HOST, ErrorReply, Timeout, call, encode, eventually
from training_load import CLIENTS_MAX, Command, commands, first_commands

# The default number of actions, to which the length of each part of the training is proportional.
ACTIONS = 2000
# The length of the pipeline of each concurrent client.
PIPELINES = (1, 1, 4, 12, 40)
assert len(PIPELINES) <= CLIENTS_MAX
TIMEOUT_SECONDS = 120
STANDALONE = (
    "--data none",
    "--data none --io-threads 2",
    "--data data --sync 1s",
    "--data data --sync always --encryption-keys keyring",
)


@dataclass
class Endpoint:
    """A node or the balancer."""

    port: int
    tls: ssl.SSLContext | None = None
    login: tuple[str, str] | None = None

    @contextlib.contextmanager
    def connect(self) -> Iterator[tuple[socket.socket, io.BufferedReader]]:
        plain = socket.create_connection((HOST, self.port), TIMEOUT_SECONDS)
        plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        node = self.tls.wrap_socket(plain, server_hostname=HOST) if self.tls else plain
        with node, node.makefile("rb") as replies:
            if self.login:
                node.sendall(encode("AUTH", *self.login))
                skip_reply(replies)
            yield node, replies

    def run(self, load: Iterable[Command], pipeline: int, protocol: int = 2) -> None:
        rest = itertools.chain([["HELLO", str(protocol)]], load)
        with self.connect() as (node, replies):
            while batch := list(itertools.islice(rest, pipeline)):
                node.sendall(b"".join(encode(*command) for command in batch))
                for command in batch:
                    try:
                        skip_reply(replies)
                    except ErrorReply as error:
                        raise Failure(f"{' '.join(command)[:100]}: {error}") from None


def skip_reply(replies: io.BufferedReader) -> None:
    """Reads a reply of RESP2 or RESP3. Raises `ErrorReply` if it is or contains an error."""
    line = replies.readline()
    kind, rest = line[:1], line[1:]
    if not line:
        raise ConnectionError("the server has closed the connection")
    if kind == b"-":
        raise ErrorReply(rest.decode(errors="replace").strip())
    if kind in b"$=" and int(rest) >= 0:
        replies.read(int(rest) + 2)
    elif kind in b"*~%":
        for _ in range(int(rest) * (2 if kind == b"%" else 1)):
            skip_reply(replies)


def train(endpoint: Endpoint, actions: int) -> None:
    """One client alone, then several, beside a subscriber and a blocked client."""
    with endpoint.connect() as (subscriber, _), ThreadPoolExecutor(len(PIPELINES) + 2) as threads:
        subscriber.sendall(encode("SUBSCRIBE", "news"))
        endpoint.run(commands(0, actions), pipeline=1)
        clients = [
            threads.submit(endpoint.run, commands(seed, actions * min(pipeline, 8) // 4), pipeline, 2 + seed % 2)
            for seed, pipeline in enumerate(PIPELINES, 1)
        ]
        clients.append(threads.submit(endpoint.run, [["BLPOP", "chat", "0.02"]] * (actions // 8), 1))
        endpoint.run([["INCR", "typed"], ["RPUSH", "chat", "hello"]] * (actions // 8), 1)
        for client in clients:
            client.result()


def train_http(port: int, actions: int) -> None:
    with contextlib.closing(http.client.HTTPConnection(HOST, port + HTTP_OFFSET, TIMEOUT_SECONDS)) as connection:
        for number in range(actions // 16):
            for method, path, body in (
                ("PUT", f"/v1/kv/avatar:{number}", "x" * number),
                ("GET", f"/v1/kv/avatar:{number}", None),
                ("GET", f"/v1/avatar:{number}", None),
                ("POST", "/v1/commands", json.dumps([["INCR", "uploads"], ["STRLEN", f"avatar:{number}"]])),
            ):
                connection.request(method, path, body)
                response = connection.getresponse()
                text = response.read()
                if response.status >= 300:
                    raise Failure(f"{method} {path}: {response.status} {text!r}")


def free_port() -> int:
    """A port at which three nodes and a balancer fit. It is below the ephemeral ports."""
    offsets = [process + service for process in (0, 1, 2, BALANCER_OFFSET) for service in (0, HTTP_OFFSET, 200)]
    for port in random.sample(range(4000, 6500), 100):
        if all(is_free(port + offset) for offset in offsets):
            return port
    raise Failure("no free ports from 4000 to 6500")


class Standalone(Daemon):
    """A node without a cluster."""

    def __str__(self) -> str:
        return "the node"


def stop(processes: list[Daemon]) -> None:
    """Ends the processes. If LLVM_PROFILE_FILE is set, each must have written that file; `%p` stands for its pid."""
    for process in processes:
        process.check_running()
    pids = [process.pid() for process in processes]
    terminate(processes)
    if pattern := os.environ.get("LLVM_PROFILE_FILE"):
        for process, pid in zip(processes, pids, strict=True):
            profile = pathlib.Path(pattern.replace("%p", str(pid)))
            if not profile.exists() or profile.stat().st_size == 0:
                raise Failure(f"{process} has written no profile to {profile}")


def train_standalone(home: pathlib.Path, options: str, actions: int) -> None:
    endpoint = Endpoint(free_port())
    node = Standalone(home, f"--port {endpoint.port}")

    def is_ready() -> bool:
        node.check_running()
        with contextlib.suppress(OSError, ErrorReply):
            return call(endpoint.port, "DBSIZE", timeout=TIMEOUT_SECONDS).isdigit()
        return False

    def start() -> None:
        node.spawn([binary(), "--bind", HOST, "--port", str(endpoint.port), *options.split()])
        eventually(is_ready, "the node does not answer", TIMEOUT_SECONDS)

    try:
        start()
        endpoint.run(first_commands(), pipeline=20)
        if "--data none" not in options:
            endpoint.run([["SAVE"]], pipeline=1)
        train(endpoint, 2 * actions)
        train_http(endpoint.port, actions)
        stop([node])
        # Loads the snapshot, and replays the log.
        start()
        stop([node])
    finally:
        terminate([node])


def train_cluster(home: pathlib.Path, shards: int, is_secured: bool, actions: int) -> None:
    os.environ["MARLINE_SHARDS"] = str(shards)
    cluster = Cluster(home, free_port())
    try:
        cluster.start(3, is_secured)
        processes = [*cluster.nodes, cluster.balancer]
        endpoints = [Endpoint(process.port, **cluster.access()) for process in processes]
        endpoints[0].run(first_commands(), pipeline=20)
        for endpoint in endpoints:
            train(endpoint, actions)
        stop(processes)
    finally:
        terminate([*cluster.nodes, cluster.balancer])


def main(actions: int) -> None:
    for name in list(os.environ):
        if name.startswith("MARLINE_") and name != "MARLINE_BIN":
            del os.environ[name]
    # The nodes would outlive this process.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    signal.signal(signal.SIGHUP, signal.default_int_handler)
    home = pathlib.Path(tempfile.mkdtemp(prefix="marline-training-"))
    try:
        for number, options in enumerate(STANDALONE):
            print(f"training: {options}", flush=True)
            train_standalone(home / f"node-{number}", options, actions)
        print("training: three nodes", flush=True)
        train_cluster(home / "plain", shards=1, is_secured=False, actions=actions // 2)
        print("training: three nodes with shards, users and TLS", flush=True)
        train_cluster(home / "secured", shards=6, is_secured=True, actions=actions // 4)
    except (ErrorReply, Failure, OSError, Timeout) as error:
        sys.exit(f"the training has failed: {error}\nthe logs are in {home}")
    shutil.rmtree(home)


if __name__ == "__main__":
    main(int(sys.argv[1]) if sys.argv[1:] else ACTIONS)
