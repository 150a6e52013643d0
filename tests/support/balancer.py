"""`marline balance` in front of a cluster."""

import contextlib
import json
import os
import subprocess
import urllib.error
import urllib.request

from support import incidents
from support.cluster import Cluster
from support.server import Connection, eventually, free_port, marline_binary


class Balancer:
    """A process that is ended with `with`."""

    def __init__(self, nodes, options=(), tls=None, host="127.0.0.1", threads=None, variables=None):
        threads = threads or os.environ.get("MARLINE_IO_THREADS")
        self.port, self.tls, self.host = free_port(), tls, host
        # On named hosts, that variable is set for the tools, but the nodes of this balancer may have no TLS.
        self.environment = {name: value for name, value in os.environ.items() if name != "MARLINE_TLS_CA"}
        self.environment.update(variables or {})
        self.command = [
            marline_binary(),
            "balance",
            "--nodes",
            ",".join(node.address for node in nodes),
            "--port",
            str(self.port),
            "--http-port",
            str(self.port + 100),
            *(["--tls-ca", nodes[0].authority] if getattr(nodes[0], "host_options", None) else []),
            *(["--io-threads", str(threads)] if threads else []),
            # The scenarios with I/O threads also have several loops.
            *(["--loops", "2"] if "MARLINE_IO_THREADS" in os.environ and "--loops" not in options else []),
            *map(str, options),
        ]

    def __enter__(self):
        self.process = subprocess.Popen(self.command, env=self.environment, stderr=subprocess.PIPE, text=True)
        eventually(self.answers, "the balancer does not answer")
        return self

    def answers(self):
        with contextlib.suppress(OSError), Connection(self.port, host=self.host, tls=self.tls) as connection:
            connection.call("PING")
            return True
        return False

    def connect(self, timeout=30):
        return Connection(self.port, timeout, host=self.host, tls=self.tls)

    def get(self, path, **headers):
        """(status, body) of an HTTP request."""
        request = urllib.request.Request(f"http://127.0.0.1:{self.port + 100}{path}", headers=headers)
        try:
            with urllib.request.urlopen(request, timeout=20) as response:
                return response.status, response.read().decode()
        except urllib.error.HTTPError as error:
            return error.code, error.read().decode()

    def knows_leaders(self):
        status, text = self.get("/health")
        return status == 200 and sum(node["slots"] for node in json.loads(text)["nodes"]) == 16384

    def __exit__(self, error, *_):
        code = self.process.poll()
        self.process.terminate()
        _, log = self.process.communicate(timeout=20)
        if error:
            print(f"the log of the balancer ends:\n{log[-4000:]}")
        incidents.note_end("the balancer", code, log)


def has_sessions(node):
    return node.call("REPL", "ACK", 1, "") == 1


@contextlib.contextmanager
def balanced_cluster(**options):
    with Cluster(**options) as cluster:
        eventually(lambda: all(map(has_sessions, cluster.nodes)), "the nodes have no sessions")
        with Balancer(cluster.nodes) as balancer:
            eventually(balancer.knows_leaders, "the balancer does not know the leaders")
            yield cluster, balancer
