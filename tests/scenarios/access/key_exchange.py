"""The key exchange with which Marline's programs begin a TLS handshake."""

import socket
import subprocess

from support.harness import contains, run, scenario
from support.server import marline_binary, patience

# The extension key_share with one entry: its type and length, that of the list, the group X25519, and 32 bytes.
X25519_SHARE = bytes.fromhex("0033 0026 0024 001d 0020")


@scenario(only_marline=True)
def a_handshake_begins_with_x25519(tmp_path):
    """With P-384, a node with little CPU time never caught up with the reconnections of two balancers."""
    run(marline_binary(), "tls", "init", tmp_path, "--nodes", "127.0.0.1")
    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.settimeout(patience(10))
        options = ["--tls-ca", tmp_path / "ca.pem", "-p", str(listener.getsockname()[1])]
        with subprocess.Popen([marline_binary(), "cli", *options, "ping"], stderr=subprocess.DEVNULL):
            connection, _ = listener.accept()
            with connection:
                header = connection.recv(5, socket.MSG_WAITALL)
                contains(connection.recv(int.from_bytes(header[3:]), socket.MSG_WAITALL), X25519_SHARE)
