"""Clients of redis-py in each version of the protocol."""

import redis

PROTOCOLS = (2, 3)


def clients(server, **more):
    """A redis-py client for RESP2, then one for RESP3, each with an empty keyspace."""
    for protocol in PROTOCOLS:
        client = redis.Redis(port=server.port, protocol=protocol, socket_timeout=20, **more)
        client.flushall()
        yield client
        client.close()
