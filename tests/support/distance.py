"""Nodes that are far apart: each is reached by the others through a relay that delays all bytes."""

import contextlib
import queue
import socket
import threading
import time

from support.cluster import Cluster
from support.server import free_port


def carry(source, target, seconds):
    """Passes on what one socket receives, in order and so much later."""
    waiting = queue.SimpleQueue()

    def send():
        with contextlib.suppress(OSError):
            for due, data in iter(waiting.get, None):
                time.sleep(max(0, due - time.monotonic()))
                target.sendall(data)
        with contextlib.suppress(OSError):
            target.shutdown(socket.SHUT_RDWR)
        source.close()

    threading.Thread(target=send, daemon=True).start()
    with contextlib.suppress(OSError):
        while data := source.recv(1 << 16):
            waiting.put((time.monotonic() + seconds, data))
    waiting.put(None)


def relay(listener, port, seconds):
    while True:
        try:
            near, _ = listener.accept()
        except OSError:
            return
        try:
            far = socket.create_connection(("127.0.0.1", port))
        except OSError:
            near.close()
            continue
        for source, target in ((near, far), (far, near)):
            source.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            threading.Thread(target=carry, args=(source, target, seconds), daemon=True).start()


@contextlib.contextmanager
def distant_cluster(round_trip_ms):
    """Three nodes with this round trip between them. Clients are near each."""
    cluster, ports = Cluster(), [free_port() for _ in range(3)]
    with contextlib.ExitStack() as stack:
        for node, port in zip(cluster.nodes, ports, strict=True):
            listener = stack.enter_context(socket.create_server(("127.0.0.1", port)))
            stack.callback(listener.shutdown, socket.SHUT_RDWR)
            threading.Thread(target=relay, args=(listener, node.port, round_trip_ms / 2000), daemon=True).start()
            node.options[node.options.index("--cluster") + 1] = ",".join(f"127.0.0.1:{it}" for it in ports)
            node.options += ["--announce", f"127.0.0.1:{port}"]
        with cluster:
            yield cluster
