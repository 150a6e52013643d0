"""counter.py redis-py|GLIDE plain|cluster|sentinel PORTS: as counter.mjs, for the libraries of Python."""

import os
import sys
import time

import glide_sync as glide
import redis

library, mode, ports = sys.argv[1:]
nodes = [("127.0.0.1", int(port)) for port in ports.split(",")]
addresses = [glide.NodeAddress(*node) for node in nodes]
glide.Logger.init(glide.LogLevel.OFF)
client = {
    ("redis-py", "plain"): lambda: redis.Redis(*nodes[0]),
    ("redis-py", "cluster"): lambda: redis.RedisCluster(startup_nodes=[redis.cluster.ClusterNode(*it) for it in nodes]),
    ("redis-py", "sentinel"): lambda: redis.Sentinel(nodes).master_for("mymaster"),
    ("GLIDE", "plain"): lambda: glide.GlideClient.create(glide.GlideClientConfiguration(addresses[:1])),
    ("GLIDE", "cluster"): lambda: glide.GlideClusterClient.create(glide.GlideClusterClientConfiguration(addresses)),
}[library, mode]()
while True:
    try:
        result = client.incr(f"counter:{os.getpid()}")
    except (redis.RedisError, redis.exceptions.RedisClusterException, glide.GlideError) as error:
        result = f"error {error!r}"
    print(time.time(), result, flush=True)
    time.sleep(0.01)
