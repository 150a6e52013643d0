"""The page of a node in Chromium. With SCREENSHOTS=FOLDER, pictures of it are stored there."""

import json
import os
import subprocess

from support import moves
from support.balancer import Balancer
from support.cluster import Cluster
from support.deployment import info
from support.harness import PROGRAMS, check, equal, run, scenario
from support.jobs import Worker, start
from support.monitoring import MONITOR, add_monitor
from support.resp import ErrorReply
from support.server import Server, eventually
from support.sql import sql_cluster

BINARY = b"\x00\xff\r\n\\x41"
MARKUP = "<img src=x onerror=alert(1)>"


def browser(node, part):
    return ["node", PROGRAMS / "node/page.mjs", str(node.port + 100), part, os.environ.get("SCREENSHOTS", "")]


def run_with_kill(node, part, victim):
    """Runs a part of the browser's program that asks for a node to be killed."""
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True}
    with subprocess.Popen(browser(node, part), **pipes) as page:
        line = page.stdout.readline().strip()
        victim.kill()
        rest = page.stdout.read()
    equal((line, page.returncode), ("kill", 0), rest)


def fill(node):
    with node.connect() as client:
        commands = [
            ["SET", "text", "hello", "EX", 5000],
            ["SET", b"bin\xff", BINARY],
            ["SET", "lines", "a\r\nb"],
            ["SET", "long", "x" * 300_000],
            ["SET", MARKUP, MARKUP],
            ["HSET", "user:1", "name", "Zoë", b"\xfe", BINARY],
            ["SADD", "user:tags", "red", "green"],
            ["RPUSH", "queue", *(f"item {number % 120}" for number in range(150))],
            ["ZADD", "scores", 1.5, "ann", "inf", "bob"],
            *(["XADD", "events", f"{number}-0", "kind", MARKUP] for number in range(1, 6)),
            ["XGROUP", "CREATE", "events", "billing", 0],
            ["XREADGROUP", "GROUP", "billing", "first", "COUNT", 2, "STREAMS", "events", ">"],
            ["SELECT", 1],
            ["MSET", *(word for number in range(700) for word in (f"page:{number}", number))],
        ]
        list(client.pipeline(commands))


@scenario(only_marline=True, seconds=180)
def page_shows_and_changes_every_type(server):
    """The browser checks what it shows; the values that it leaves are checked here."""
    fill(server)
    run(*browser(server, "keys"), timeout=150)
    for command, expected in [
        (["GET", b"bin\xff"], BINARY + b"\x80"),
        (["GET", "lines"], b"a\r\nb"),
        (["MGET", "text", "renamed", MARKUP], [None, b"changed <b>", None]),
        (["TTL", "renamed"], -1),
        (["HMGET", "user:1", "name", "first name", b"\xfe", "city"], [None, "Zoë".encode(), BINARY, b"Oslo"]),
        (["SMEMBERS", "user:tags"], [b"blue"]),
        (["LRANGE", "queue", 119, 121], [b"item 119", b"edited", b"item 2"]),
        (["LRANGE", "queue", 0, 1], [b"item 0", b"item 1"]),
        (["ZRANGE", "scores", 0, -1, "WITHSCORES"], [b"ann", b"7", b"bob", b"inf"]),
        (["XLEN", "events"], 4),
        (["LRANGE", "made", 0, -1], [b"one"]),
        (["EXISTS", "typed"], 0),
    ]:
        equal(server.call(*command), expected, command)
    with server.connect() as client:
        equal(list(client.pipeline([["SELECT", 1], ["GET", "typed"]])), ["OK", b"a b\xff"])


@scenario(only_marline=True, seconds=180)
def page_finds_keys_formats_json_and_names_the_next_step(server):
    server.call("EVAL", "for i = 1, 200000 do redis.call('SET', 'key:' .. i, '') end", 0)
    server.call("MSET", "a needle here", 1, "order[*]", r'{"id":12345678901234567890, "tags":["a, \"b\": {",{}]}')
    equal(server.call("CONFIG", "SET", "maxmemory", "1mb"), "OK")
    run(*browser(server, "search"), timeout=150)


@scenario(only_marline=True, seconds=180)
def page_shows_the_values_on_disk():
    with Server(data="data", options=["--maxmemory", "12mb", "--tiering-size", "1gb"]) as node:
        equal(node.call("SET", "string", "x" * (1 << 20)), "OK")
        equal(node.call("HSET", "hash", "field", "x" * (1 << 20)), 1)
        for number in range(200):
            equal(node.call("SET", number, "x" * 100_000), "OK")
        for key in ("string", "hash"):
            eventually(lambda key=key: node.call("MEMORY", "USAGE", key) < 1000, f"the {key} stays in memory")
            check(node.call("MEMORY", "USAGE", key, "SAMPLES", 0, "WITHCOLD") > 1 << 20, f"the size of the {key}")
        run(*browser(node, "cold"), timeout=150)


@scenario(only_marline=True, seconds=180)
def page_evicts_no_key_of_a_full_cache():
    with Server(options=["--maxmemory", "16mb", "--maxmemory-policy", "allkeys-lru"]) as node:
        for first in range(0, 40_000, 500):
            words = (word for number in range(first, first + 500) for word in (number, "x" * 400))
            equal(node.call("MSET", *words), "OK")
        evicted = info(node, "stats")["evicted_keys"]
        check(evicted != "0", "the cache is not full")
        run(*browser(node, "largest"), timeout=150)
        equal(info(node, "stats")["evicted_keys"], evicted)


@scenario(only_marline=True, seconds=180)
def page_overwrites_no_write_of_another_client_and_keeps_expiries(server):
    run(*browser(server, "conflicts"), timeout=150)


@scenario(only_marline=True, seconds=180)
def page_makes_one_change_for_a_double_click(server):
    server.call("RPUSH", "list", "a", "b", "c")
    run(*browser(server, "doubleClicks"), timeout=150)


@scenario(only_marline=True, seconds=180)
def page_shows_values_as_they_are(server):
    server.call("HSET", "failure", "error", "none")
    server.call("HSET", "encoded", "base64", "QQ==")
    server.call("HSET", "ordered", 9, "a", 1, "b", "map", "c", b"\xff", "é".encode() + b"\xff")
    server.call("XADD", "stream", "*", "text", "x" * 400 + " end")
    server.call("SET", "accents", "Zoë\r\n€ 😀\u0085")
    run(*browser(server, "values"), timeout=150)


@scenario(only_marline=True, seconds=180)
def page_shows_the_match_of_a_query_and_offers_its_right_form(server):
    schema = [word for name in "abcdef" for word in (name, "TEXT")]
    schema += ["year", "NUMERIC", "genre", "TAG", "plot", "TEXT"]
    equal(server.call("FT.CREATE", "films", "SCHEMA", *schema), "OK")
    server.call("HSET", "film", "year", 1999, "genre", "sci-fi,web2.0", "plot", f"{'hay ' * 200}needle {MARKUP}")
    run(*browser(server, "queries"), timeout=150)


@scenario(only_marline=True, seconds=180)
def page_cancels_blocking_commands_keeps_a_selection_and_shows_a_value_on_a_phone(server):
    server.call("MSET", *(word for number in range(30) for word in (f"key{number}", "value")))
    run(*browser(server, "handling"), timeout=150)


@scenario(only_marline=True, seconds=180)
def page_shows_a_cluster_and_its_jobs():
    """Also on a phone and without JavaScript; then a node is killed."""
    # The task with the line `slow` runs until its worker is stopped.
    program = ["sh", "-c", "grep -q slow && exec sleep 170; true"]
    with Cluster() as cluster, Worker(cluster.nodes[:1], "count", *program, options=["--slots", "2"]) as worker:
        first = cluster.nodes[0]
        fill(first)
        first.call("MSET", "in:1", "fast", "in:2", "slow", "in:3", "fast")
        job = start([first], "count", "--input", "keys:in:", "--split", "1")
        try:
            run_with_kill(first, "cluster", cluster.nodes[2])
        finally:
            job.kill()
            job.communicate()
            worker.process.terminate()


@scenario(only_marline=True, quick=True)
def a_worker_without_tasks_is_a_consumer(server):
    """The page lists it by that."""
    consumers = ["XINFO", "CONSUMERS", "marline:tasks:{cat}", "workers"]
    with Worker([server], "cat", "cat", options=["--slots", "2"]):
        eventually(lambda: len(server.call(*consumers)) == 2, "the slots are not listed")
    equal(server.call(*consumers), [])


@scenario(only_marline=True, seconds=180)
def page_shows_sql_results_as_a_table(tmp_path):
    """The quotes of the query reach the engine."""
    with sql_cluster(tmp_path, nodes=1, shards=1) as cluster:
        fill(cluster.nodes[0])
        run(*browser(cluster.nodes[0], "sql"), timeout=120)


@scenario(only_marline=True, seconds=180)
def page_shows_a_move_and_the_writes_that_cross():
    with Cluster() as cluster, cluster.nodes[0].connect() as client:
        node = cluster.nodes[1]
        moves.fill(node)
        moves.move(node, "SPREAD", MARKUP)
        moves.hold(node)
        with moves.repeating(lambda number: client.call("MSET", f"{MARKUP}{number % 50}", 1, "other", 1)):
            run(*browser(node, "move"), timeout=120)


def log_in(node, target):
    """The browser logs in at `target` as an administrator, and as the user `monitor` of the walk-through."""
    with node.connect() as admin:
        add_monitor(node)
        equal(admin.call("SET", "greeting", "hello"), "OK")
        equal(admin.call("ACL", "SETUSER", "admin", "on", ">pässword", "~*", "&*", "+@all"), "OK")
        equal(admin.call("AUTH", "admin", "pässword"), "OK")
        equal(admin.call("ACL", "SETUSER", "default", "resetpass", ">another"), "OK")
        run(*browser(target, "login"), timeout=150)
        equal(admin.call("GET", "greeting"), b"changed")


@scenario(only_marline=True, seconds=180)
def page_of_a_node_has_a_login():
    with Server(data="data") as node:
        log_in(node, node)


@scenario(only_marline=True, seconds=180)
def page_has_a_login_through_the_balancer(tmp_path):
    (tmp_path / "password").write_text(MONITOR[1])
    (tmp_path / "password").chmod(0o600)
    with Cluster() as cluster:
        add_monitor(cluster.nodes[0])
        with Balancer(cluster.nodes, ["--user", MONITOR[0], "--password-file", tmp_path / "password"]) as balancer:
            eventually(balancer.knows_leaders, "the balancer does not know the leaders")
            log_in(cluster.leader_of("0"), balancer)


@scenario(only_marline=True, seconds=180)
def page_counts_the_keys_of_folders_that_it_has_not_loaded(server):
    for prefix, count in (("user:old:", 200_000), ("user:new:", 100_000), (f"{MARKUP}:", 3)):
        for numbers in (range(first, min(first + 10_000, count)) for first in range(0, count, 10_000)):
            equal(server.call("MSET", *(word for number in numbers for word in (f"{prefix}{number}", ""))), "OK")
    run(*browser(server, "counts"), timeout=150)


@scenario(only_marline=True, seconds=300)
def page_has_the_true_figures_events_and_backups_of_a_spread_cluster():
    """The node of the page lacks some shards. Then another node is killed."""
    with Cluster(places=[("127.0.0.1", ())] * 4) as cluster:
        first = cluster.nodes[0]
        moves.fill(first)
        with first.connect() as client:
            client.call("MSET", *(word for number in range(300) for word in (f"main:{number}", 1)))
            client.call("SELECT", 3)
            client.call("MSET", *(word for number in range(70) for word in (f"cache:{number}", 1)))
        fifth = moves.join(cluster, "--zone", MARKUP)
        moves.set_rate(first, 1)
        moves.request(first, "SPREAD", moves.PREFIX, "FORCE")
        eventually(lambda: b"has begun" in first.call("INFO", "EVENTS"), "the move is no event")
        moves.finish(first)
        equal(first.call("CONFIG", "SET", "backup-max-age", "7h"), "OK")
        equal(first.call("BACKUP", "STORED", "AGE", 8 * 3600), "OK")
        run_with_kill(first, "spread", fifth)


@scenario(only_marline=True, seconds=180)
def page_suits_fifty_nodes(server):
    """The browser multiplies the report of one node."""
    run(*browser(server, "fifty"), timeout=150)


@scenario(only_marline=True, seconds=240)
def page_edits_documents_and_queries_indexes(deployment):
    exact = f'{{"9":18446744073709551615,"1":2.0,"text":"{MARKUP}, Zoë","state":"new"}}'
    large = {'a "\\ b': [{"n": number, "pad": "x" * 2000} for number in range(150)], "long": "y" * 300_000}
    client, key = deployment.connect(), b"a/../?%\xff"
    schema = ["$.name", "AS", "name", "TEXT", "$.price", "AS", "price", "NUMERIC"]
    for command in [
        ["SELECT", 2],
        ["JSON.MSET", key, "$", exact, "large", "$", json.dumps(large), "..", "$", "7"],
        ["FT.CREATE", MARKUP, "ON", "JSON", "PREFIX", 1, "item:", "SCHEMA", *schema],
        *(["JSON.SET", f"item:{it}", "$", json.dumps({"name": f"tea {MARKUP}", "price": it})] for it in range(10, 25)),
        ["JSON.SET", "item:bad", "$", '{"price":"low"}'],
    ]:
        equal(client.call(*command), "OK")
    equal(client.call("EXPIRE", key, 5000), 1)
    run(*browser(deployment.front, "documents"), timeout=220)
    equal(client.call("JSON.GET", key), exact.replace("new", "paid").encode())
    check(4000 < client.call("TTL", key) <= 5000, "saving has changed the TTL")
    equal([client.call("JSON.GET", "made"), client.call("TTL", "made")], [b"[1,2]", -1])


@scenario(only_marline=True, seconds=180)
def page_shows_filters_sketches_and_aggregations(server):
    for command in [
        ["BF.INSERT", "bloom", "CAPACITY", 10_000, "ITEMS", MARKUP, "other"],
        ["EXPIRE", "bloom", 5000],
        ["CF.ADD", "cuckoo", "a b"],
        ["CMS.INITBYDIM", "cms", 100, 4],
        ["CMS.INCRBY", "cms", MARKUP, 1234],
        ["TOPK.RESERVE", "topk", 3],
        ["TOPK.INCRBY", "topk", MARKUP, 70, b"\xff", 5],
        ["TOPK.RESERVE", "many", 200, 5000, 5, 0.9],
        ["TOPK.ADD", "many", *range(150)],
        ["TDIGEST.CREATE", "tdigest"],
        ["TDIGEST.ADD", "tdigest", 0.00025, 2, 3000],
        ["TDIGEST.CREATE", "empty"],
        ["FT.CREATE", "sales", "SCHEMA", "city", "TAG", "SORTABLE", "amount", "NUMERIC", "SORTABLE"],
        ["HSET", "sale:1", "city", "oslo", "amount", 30],
        ["HSET", "sale:2", "city", "oslo", "amount", 12, "note", b"\xff"],
        ["HSET", "sale:3", "city", MARKUP, "amount", 5],
    ]:
        check(not isinstance(server.call(*command), ErrorReply), command)
    run(*browser(server, "sketches"), timeout=150)


@scenario(only_marline=True, seconds=180)
def page_shows_a_failover_and_advises_no_spread_of_a_tiny_prefix():
    with Cluster() as cluster:
        leader = cluster.leader_of("0")
        moves.fill(leader)
        run_with_kill(next(it for it in cluster.nodes if it is not leader), "failover", leader)
