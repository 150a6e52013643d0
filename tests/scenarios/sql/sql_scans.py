"""A scan for a query runs beside snapshots, backups and SYNC: none of them waits for the other."""

import json
import random
import re
import socket

from support.deployment import info, pipeline
from support.harness import check, contains, equal, scenario
from support.server import Connection, Server, eventually
from support.sql import ask, rows, sql_cluster

BATCH = 100


def value(number, size):
    return b"<%d>" % number + random.Random(number).randbytes(size // 2).hex().encode()


def fill(node, count, size):
    with node.connect() as client:
        for start in range(0, count, BATCH):
            writes = [("SET", f"key:{it}", value(it, size)) for it in range(start, start + BATCH)]
            equal(set(pipeline(client, *writes)), {"OK"})


class EngineConnection(Connection):
    """The test takes the place of the engine, so that it can let a scan stand still."""

    def __init__(self, path):
        self.socket = socket.socket(socket.AF_UNIX)
        self.socket.settimeout(30)
        self.socket.connect(path)
        self.buffer = bytearray()


@scenario(only_marline=True)
def a_query_does_not_wait_for_a_client_that_saves_all_keys(tmp_path):
    for shards in (1, 4):
        with sql_cluster(tmp_path, nodes=1, shards=shards, options=["--sql-timeout", 20]) as cluster:
            [node] = cluster.nodes
            fill(node, 400, 100_000)
            with node.connect() as slow:
                equal(slow.call("REPLCONF", "rdb-only", 1), "OK")
                slow.send(b"SYNC\r\n")
                mark = slow.read_line().strip().removeprefix("$EOF:").encode()
                equal(node.call("DEL", *(f"key:{it}" for it in range(150))), 150)
                equal(rows(ask(node, "SELECT count(*) FROM keys")), [[250]])
                while not slow.buffer.endswith(mark):
                    slow.receive()
                equal(len(set(re.findall(rb"key:\d+", slow.buffer))), 400, "the keys of the file")


@scenario(only_marline=True, seconds=120)
def a_scan_keeps_its_cold_values_while_snapshots_save_their_replacement(tmp_path):
    count, size, shards = 8_000, 4_000, 4
    program, configuration = tmp_path / "engine", tmp_path / "engine.json"
    program.write_text(f'#!/bin/sh\nprintf %s "$MARLINE_SQL" > {configuration}\nexec cat\n')
    program.chmod(0o755)
    options = ["--shards", shards, "--maxmemory", "8mb", "--tiering-size", "1gb", "--sql-engine", program]
    with Server(data="data", options=options) as node:
        fill(node, count, size)
        check(int(info(node)["marline_cold_keys"]) > count / 2, "too few values are cold")
        scan = {"shard": list(range(shards)), "db": 0, "table": "keys", "prefix": "", "columns": [2]}
        with EngineConnection(json.loads(configuration.read_text())["socket"]) as engine:
            check(isinstance(engine.call("REPL", "SQL", "SCAN", json.dumps(scan)), int), "the scan has not begun")
            with EngineConnection(engine.socket.getpeername()) as second:
                contains(str(second.call("REPL", "SQL", "SCAN", json.dumps(scan))), "TRYAGAIN")
            equal(node.call("DEL", *(f"key:{it}" for it in range(count))), count)
            # Compaction follows each snapshot.
            for number in range(20):
                equal([node.call("SET", "later", number), node.call("SAVE")], ["OK", "OK"])
            columns = bytearray()
            while (batch := engine.call("REPL", "SQL", "FETCH")) != b"":
                check(isinstance(batch, bytes), f"the scan has failed: {batch}")
                columns += batch
        found = sorted(re.findall(rb"<\d+>[0-9a-f]{%d}" % size, bytes(columns)))
        check(found == sorted(value(it, size) for it in range(count)), f"{len(found)} values, or wrong ones")
        eventually(lambda: int(info(node)["marline_value_file_bytes"]) == 0, "the values stay on the disk", 60)
