"""steady.py MODE PORTS FILE PAUSE_MS [read]: as node/steady.mjs with redis-py, in the mode plain or cluster."""

import itertools
import os
import sys
import time

import redis
from redis.cluster import ClusterNode


def main(mode, ports, file, pause, is_reading=None):
    nodes = [ClusterNode("127.0.0.1", int(port)) for port in ports.split(",")]
    if mode == "cluster":
        client = redis.RedisCluster(startup_nodes=nodes)
    else:
        client = redis.Redis("127.0.0.1", nodes[0].port)
        client.execute_command("CLUSTER", "SLOTS")
    for number in itertools.count():
        while os.path.exists(f"{file}.idle"):
            time.sleep(0.05)
        key, expected = f"c:{file}:{number % 20}", None if is_reading else number // 20 + 1
        reply = client.get(key) if is_reading else client.incr(key)
        if reply != expected:
            print(key, reply, "instead of", expected, flush=True)
        with open(file, "a") as progress:
            progress.write("done\n")
        time.sleep(int(pause) / 1000)


if __name__ == "__main__":
    main(*sys.argv[1:])
