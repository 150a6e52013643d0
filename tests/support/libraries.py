"""Clients of redis-py in each version of the protocol."""

import redis

PROTOCOLS = (2, 3)


def tls_arguments(server):
    """The arguments with which redis-py verifies a server that has a certificate."""
    return {"ssl": True, "ssl_ca_certs": server.authority} if server.tls else {}


def clients(server, **more):
    """A redis-py client for RESP2, then one for RESP3, each with an empty keyspace."""
    for protocol in PROTOCOLS:
        client = redis.Redis(port=server.port, protocol=protocol, socket_timeout=20, **more)
        client.flushall()
        yield client
        client.close()
