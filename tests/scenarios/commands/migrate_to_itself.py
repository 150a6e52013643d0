"""MIGRATE whose target is the node or the cluster that executes it."""

import contextlib
import select
import socket
import threading

from support.balancer import Balancer
from support.deployment import Deployment, Error, expect, info
from support.harness import equal, scenario
from support.resp import encode
from support.server import Server

LOOPBACK = "127.0.0.1"
OWN_TARGET = Error("ERR Target instance replied with error", "its target must be another server or database")


@contextlib.contextmanager
def proxy(port):
    """A TCP proxy on another loopback address, for one connection at a time. Yields its host and port."""

    def relay():
        with contextlib.suppress(OSError):
            while True:
                with (
                    listener.accept()[0] as front,
                    socket.create_connection((LOOPBACK, port)) as back,
                    contextlib.suppress(OSError),
                ):
                    while data := (source := select.select([front, back], [], [])[0][0]).recv(65536):
                        (back if source is front else front).sendall(data)

    with socket.create_server(("127.0.0.2", 0)) as listener:
        thread = threading.Thread(target=relay, daemon=True)
        thread.start()
        yield listener.getsockname()
        listener.shutdown(socket.SHUT_RDWR)
        thread.join()


def check_keys_remain(client, target, tag="t", error=OWN_TARGET, timeout_ms=30_000):
    """Migrates one key and several, with all combinations of options."""
    one, other = f"{{{tag}}}:string", f"{{{tag}}}:list"
    client.call("DEL", one, other)
    expect(client, (["SET", one, "v", "EX", 5000], "OK"), (["RPUSH", other, "a", "b"], 2))
    expiry = client.call("PEXPIRETIME", one)
    for options in ([], ["REPLACE"], ["COPY"], ["COPY", "REPLACE"]):
        expect(
            client,
            (["MIGRATE", *target, one, 0, timeout_ms, *options], error),
            (["MIGRATE", *target, "", 0, timeout_ms, *options, "KEYS", one, other], error),
            (["GET", one], b"v"),
            (["PEXPIRETIME", one], expiry),
            (["LRANGE", other, 0, -1], [b"a", b"b"]),
        )
    expect(client, (["RESTORE", one, 0, client.call("DUMP", one), "REPLACE"], "OK"))


@scenario(only_marline=True, quick=True, counts_writes=True)
def migrate_to_any_address_of_the_same_server_keeps_the_keys(deployment):
    client = deployment.connect()
    for node in deployment.nodes:
        for host in (LOOPBACK, "localhost", "127.1"):
            check_keys_remain(client, (host, node.port))
        with proxy(node.port) as target:
            check_keys_remain(client, target)
    http_port = info(deployment.leader)["marline_http_port"]
    check_keys_remain(client, (LOOPBACK, http_port), error=Error("this port is for HTTP"))


@scenario(only_marline=True, quick=True)
def migrate_to_the_same_server_is_recognized_without_further_permissions(server):
    with server.connect() as client:
        expect(client, ("ACL SETUSER mover on >secret ~* +select +restore", "OK"), ("SET k v", "OK"))
        migrate = ["MIGRATE", LOOPBACK, server.port, "k", 0, 30_000, "REPLACE", "AUTH2", "mover", "secret"]
        expect(client, (migrate, OWN_TARGET), ("GET k", b"v"))


@scenario(only_marline=True)
def migrate_to_the_own_balancer_keeps_the_keys_of_every_shard(_server):
    with Deployment(True, shards=4) as nodes, Balancer(nodes.nodes) as balancer:
        for client in (nodes.connect(), nodes.connect(balancer)):
            for tag in "abcd":
                for target in (balancer, nodes.front):
                    check_keys_remain(client, (LOOPBACK, target.port), tag)


@scenario(only_marline=True, quick=True)
def migrate_moves_keys_to_another_database_or_another_marline(deployment):
    client = deployment.connect()
    expect(client, ("SET k v", "OK"), (["MIGRATE", LOOPBACK, deployment.front.port, "k", 2, 30_000], "OK"))
    expect(client, ("GET k", None), ("SELECT 2", "OK"), ("GET k", b"v"))
    with Server() as other, other.connect() as peer:
        expect(peer, ("SELECT 2", "OK"), ("SET k v", "OK"))
        expect(client, (["MIGRATE", LOOPBACK, other.port, "k", 2, 30_000, "REPLACE"], "OK"), ("GET k", None))
        expect(peer, ("GET k", b"v"))


@scenario(only_marline=True, counts_writes=True)
def migrate_keeps_a_key_that_another_leader_has_restored_meanwhile(_server):
    with Deployment(True) as nodes, socket.create_server((LOOPBACK, 0)) as listener:
        client, other = nodes.connect(nodes.leader), nodes.connect()
        expect(client, ("SET k v", "OK"))
        client.send(encode(["MIGRATE", *listener.getsockname(), "k", 0, 600_000, "REPLACE"]))
        with listener.accept()[0] as target:
            expect(
                other,
                (["FAILOVER", "TO", LOOPBACK, nodes.front.port], "OK"),
                (["RESTORE", "k", 0, other.call("DUMP", "k"), "REPLACE"], "OK"),
                (["FAILOVER", "TO", LOOPBACK, nodes.leader.port], "OK"),
                ("SET ready 1", "OK"),
            )
            target.sendall(b"+OK\r\n" * 2)
            equal(client.read_reply(), Error("TRYAGAIN the leader has changed during MIGRATE"))
        expect(other, ("GET k", b"v"))
