"""A relay in front of a node that can stop forwarding single connections, as if their packets were dropped."""

import contextlib
import dataclasses
import socket
import threading

from support.server import free_port


@dataclasses.dataclass
class Relayed:
    """One connection."""

    near: socket.socket
    far: socket.socket
    is_shared: bool = False
    drops_requests: bool = False
    drops_replies: bool = False


class LossyRelay:
    """Use it with `with`, in place of its node."""

    def __init__(self, node):
        self.node, self.connections = node, []
        self.listener = socket.create_server(("127.0.0.1", free_port()))
        self.address = f"127.0.0.1:{self.listener.getsockname()[1]}"

    def shared(self):
        """The shared connections of balancers that still work."""
        return [it for it in self.connections if it.is_shared and not (it.drops_requests or it.drops_replies)]

    def accept(self):
        with contextlib.suppress(OSError):
            while True:
                near, _ = self.listener.accept()
                connection = Relayed(near, socket.create_connection(("127.0.0.1", self.node.port)))
                self.connections.append(connection)
                for carries_requests in (True, False):
                    threading.Thread(target=self.carry, args=(connection, carries_requests), daemon=True).start()

    @staticmethod
    def carry(connection, carries_requests):
        source, target = connection.near, connection.far
        if not carries_requests:
            source, target = target, source

        def is_dropping():
            return connection.drops_requests if carries_requests else connection.drops_replies

        with contextlib.suppress(OSError):
            target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while data := source.recv(1 << 16):
                connection.is_shared |= carries_requests and b"$5\r\nSHARE\r\n" in data
                if not is_dropping():
                    target.sendall(data)
        if not is_dropping():
            with contextlib.suppress(OSError):
                target.shutdown(socket.SHUT_RDWR)

    def __enter__(self):
        threading.Thread(target=self.accept, daemon=True).start()
        return self

    def __exit__(self, *_):
        ends = [end for it in self.connections for end in (it.near, it.far)]
        for end in (self.listener, *ends):
            with contextlib.suppress(OSError):
                end.shutdown(socket.SHUT_RDWR)
            end.close()
