"""Clients of the HTTP gateway."""

import base64
import http.client
import json
import socket


class Client:
    """One connection, which stays open between requests."""

    def __init__(self, server, authorization=None):
        address = server.host, server.port + 100
        if tls := getattr(server, "tls", None):
            self.connection = http.client.HTTPSConnection(*address, timeout=30, context=tls)
        else:
            self.connection = http.client.HTTPConnection(*address, timeout=30)
        self.headers = {"Authorization": authorization} if authorization else {}

    def send(self, method, path, body=None, **headers):
        """Returns (status, body, headers)."""
        headers = {name.replace("_", "-"): value for name, value in headers.items()}
        self.connection.request(method, path, body, {**self.headers, **headers})
        response = self.connection.getresponse()
        return response.status, response.read(), response.headers

    def json(self, method, path, body=None, **headers):
        """Returns (status, decoded body)."""
        status, text, _ = self.send(method, path, None if body is None else json.dumps(body), **headers)
        return status, json.loads(text)


def basic(user, password):
    return "Basic " + base64.b64encode(f"{user}:{password}".encode()).decode()


def exchange(server, request):
    """Sends bytes, closes the sending side, and returns everything that comes back."""
    with socket.create_connection((server.host, server.port + 100), timeout=20) as client:
        client.sendall(request)
        client.shutdown(socket.SHUT_WR)
        return b"".join(iter(lambda: client.recv(1 << 16), b""))
