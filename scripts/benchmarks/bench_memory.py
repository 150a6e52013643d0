"""Marline without persistence, compared with redis-server.

    throughput   GET and SET in RESP, on one key and on 1 M random keys, and in inline commands
    tls          GET in RESP over encrypted connections: Redis and Marline, and Marline without and with TLS
    rights       GET and SET of a user with all rights, and of one with 100 rules
    scripts      EVAL of a script that compares a value and deletes the key
    types        commands on 100,000 lists, sets, sorted sets, hashes and streams of ten elements
    collections  resident memory of the same, and of collections with millions of elements
    attack       latency over TLS, without and with 1,000 connections per second that never finish their handshake
    http         GET of a value of 32 bytes over HTTP, beside nginx with a file of 32 bytes
    memory       resident memory per key: keys of 16 bytes, values of 32
    idle         resident memory per idle connection; the kernel's socket buffers are not included
    loop         longest iteration of Marline's event loop while keys are written

Each server runs on core 0, the load on core 1. If the load is the limit, compare the CPU time of the server per
command, which is listed after the rate.
"""

import collections
import contextlib
import csv
import getpass
import multiprocessing
import os
import pathlib
import re
import shutil
import socket
import ssl
import subprocess
import tempfile
import time

from benchmark import CONNECTIONS, LOAD_CORE, NONE, SERVER_CORE, fill, load_command, main, run_load, running
from support.cluster import encrypt
from support.harness import check
from support.server import REDIS, Server, free_port

IDLE_CONNECTIONS = 10_000
RANDOM_KEYS = 1_000_000
# Connections of the attacker: so many per second, and so many at the same time.
HANDSHAKES_PER_SECOND, HANDSHAKES = 1000, 10_000


def add_options(parser):
    parser.add_argument("--peers", nargs="+", default=["redis-server"], metavar="PROGRAM",
                        help="other servers; each row has the best of them (redis-server)")


def server(binary=None, **environment):
    return Server(binary, ["--maxclients", 2 * IDLE_CONNECTIONS], prefix=["taskset", "-c", SERVER_CORE],
                  environment=environment)


def servers(benchmark):
    return {**{program: server(REDIS, REDIS_SERVER=program) for program in benchmark.options.peers}, "Marline": server()}


def least_and_own(figures):
    """The least figure of the other servers, and Marline's."""
    *peers, marline = figures.values()
    return min(peers), marline


def throughput(benchmark):
    os.sched_setaffinity(0, {int(LOAD_CORE)})
    with running(servers(benchmark)) as both:
        for one in both.values():
            one.call("SET", "key:__rand_int__", "xxx")
            one.call("SET", "key:000000000000", "xxx")
        for keys, arguments in (("one key", ()), (f"{RANDOM_KEYS:,} keys", ("-r", str(RANDOM_KEYS)))):
            for pipeline in (1, 16, 64):
                for command in ("GET", "SET"):
                    measure = benchmark.redis_benchmark(both, command, pipeline, *arguments)
                    benchmark.compare(f"{command}, {keys}, P={pipeline}", both, measure)
        for pipeline in (16, 64):
            for command, get_percent in (("GET", 100), ("SET", 0)):
                def measure(one):
                    cpu, seconds = one.cpu_ns(), benchmark.options.seconds
                    load = run_load(load_command([one.port], CONNECTIONS, pipeline, get_percent, 1, 3, seconds,
                                                 options=["-i"]), seconds)
                    return load["rate"], (one.cpu_ns() - cpu) / load["commands"]
                benchmark.compare(f"{command}, inline, one key, P={pipeline}", both, measure)


def tls(benchmark):
    os.sched_setaffinity(0, {int(LOAD_CORE)})
    plain, encrypted, redis = server(), server(), server(REDIS)
    encrypt(encrypted)
    authority = pathlib.Path(encrypted.authority)
    redis.tls, redis.authority = encrypted.tls, encrypted.authority
    redis.options += ["--tls-port", str(redis.port), "--port", "0", "--tls-auth-clients", "no",
                      "--tls-cert-file", str(authority.with_name("127.0.0.1.pem")),
                      "--tls-key-file", str(authority.with_name("127.0.0.1-key.pem")), "--tls-ca-cert-file", str(authority)]
    with running({"Redis": redis, "Marline": encrypted, "plain": plain}) as all_servers:
        for one in all_servers.values():
            one.call("SET", "key:__rand_int__", "xxx")
        for peer, both in (("Redis", {"Redis": redis, "Marline": encrypted}), ("Marline without", {"": plain, "TLS": encrypted})):
            for pipeline in (1, 16):
                measure = benchmark.redis_benchmark(both, "GET", pipeline)
                benchmark.compare(f"GET with TLS, beside {peer}, P={pipeline}", both, measure)


def rights(benchmark):
    """The last of the rules allows the key."""
    os.sched_setaffinity(0, {int(LOAD_CORE)})
    both = {"all rights": server(), "100 rules": server()}
    patterns = [f"~team-{number}:*" for number in range(97)]
    with running(both):
        both["100 rules"].call("ACL", "SETUSER", "default", "resetkeys", *patterns, "~key:*", "-@all", "+get", "+set", "+ping",
                               "+config|get")
        for command in ("GET", "SET"):
            measure = benchmark.redis_benchmark(both, command, 64)
            benchmark.compare(f"{command} with 100 rules, beside all rights, P=64", both, measure)


def fill_type(one, kind, count):
    """Creates `count` collections of a type, with ten elements; a stream has one."""
    numbers = range(10)
    verb, *words = {
        "hash": ["HSET", *(word for number in numbers for word in (f"field{number}", f"value{number}"))],
        "list": ["RPUSH", *(f"element{number}" for number in numbers)],
        "set": ["SADD", *(f"member{number}" for number in numbers)],
        "zset": ["ZADD", *(word for number in numbers for word in (number, f"member{number}"))],
        "stream": ["XADD", "*", "field", "value"]}[kind]
    with one.connect(60) as connection:
        for first in range(0, count, 1000):
            some = range(first, min(first + 1000, count))
            list(connection.pipeline([[verb, f"{kind}:{number:012}", *words] for number in some]))


def fill_large(one, kind, count):
    """Creates a list or a sorted set with `count` elements."""
    with one.connect(60) as connection:
        for first in range(0, count, 1000):
            members = [f"member:{number:09}" for number in range(first, min(first + 1000, count))]
            words = members if kind == "list" else [word for member in members for word in (hash(member) % count, member)]
            connection.call("RPUSH" if kind == "list" else "ZADD", "large", *words)


def types(benchmark):
    os.sched_setaffinity(0, {int(LOAD_CORE)})
    number, count = "__rand_int__", 100_000
    cases = [["HSET", f"hash:{number}", "field5", "another"], ["HGET", f"hash:{number}", "field5"],
             ["LPUSH", f"list:{number}", "element"], ["RPOP", f"list:{number}"], ["SADD", f"set:{number}", f"m{number}"],
             ["ZADD", f"zset:{number}", number, "member5"], ["ZRANGE", f"zset:{number}", "0", "9"],
             ["XADD", f"stream:{number}", "*", "field", "value"]]
    with running(servers(benchmark)) as both:
        for one in both.values():
            for kind in ("hash", "list", "set", "zset", "stream"):
                fill_type(one, kind, count)
        for case in cases:
            for pipeline in (16, 64):
                measure = benchmark.redis_benchmark(both, case, pipeline, "-r", str(count))
                benchmark.compare(f"{case[0]}, P={pipeline}", both, measure)


def scripts(benchmark):
    """What releases a lock: if the keys do not exist, and after the same script has set them."""
    os.sched_setaffinity(0, {int(LOAD_CORE)})
    text = "if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('DEL', KEYS[1]) end return 0"
    with running(servers(benchmark)) as both:
        for pipeline in (1, 16):
            measure = benchmark.redis_benchmark(both, ["EVAL", text, "1", "key:__rand_int__", "x"], pipeline, "-r", "100000")
            benchmark.compare(f"EVAL, compare and delete, P={pipeline}", both, measure)
        command = ["EVAL", f"redis.call('SET', KEYS[1], ARGV[1]) {text}", "1", "key:__rand_int__", "x"]
        measure = benchmark.redis_benchmark(both, command, 16, "-r", "100000")
        benchmark.compare("EVAL, set, compare and delete, P=16", both, measure)


def start_handshakes(port, until):
    """Opens connections that send half of a ClientHello, and then a byte per second."""
    os.nice(19)
    hello = ssl.MemoryBIO()
    with contextlib.suppress(ssl.SSLWantReadError):
        ssl.create_default_context().wrap_bio(ssl.MemoryBIO(), hello, server_hostname="localhost").do_handshake()
    hello, opened = hello.read(), collections.deque(maxlen=HANDSHAKES)
    start, count = time.monotonic(), 0
    while time.monotonic() < until:
        client = socket.create_connection(("127.0.0.1", port))
        client.sendall(hello[:len(hello) // 2])
        opened.append(client)
        count += 1
        # One that is a second old.
        with contextlib.suppress(OSError):
            opened[-min(len(opened), HANDSHAKES_PER_SECOND)].send(hello[-1:])
        time.sleep(max(0, start + count / HANDSHAKES_PER_SECOND - time.monotonic()))


def attack(benchmark):
    os.sched_setaffinity(0, {int(LOAD_CORE)})
    target, seconds = server(), 4 * benchmark.options.seconds
    encrypt(target)
    with running({"Marline": target}):
        def p99_ms(is_attacked):
            attacker = multiprocessing.Process(target=start_handshakes, args=(target.port, time.monotonic() + seconds + 2))
            if is_attacked:
                attacker.start()
                time.sleep(1)
            output = subprocess.run(
                ["redis-benchmark", "-p", str(target.port), "--tls", "--cacert", target.authority, "-c", "5", "--csv",
                 "-n", str(int(seconds * 10_000)), "-t", "get"], capture_output=True, text=True, timeout=300, check=True).stdout
            if is_attacked:
                attacker.join()
            fields = csv.DictReader(output.splitlines())
            return [float(next(fields)["p99_latency_ms"])]
        (quiet,), (attacked,) = benchmark.alternate({"quiet": lambda: p99_ms(False), "attacked": lambda: p99_ms(True)}).values()
    benchmark.row(f"p99 of GET with TLS, without and with {HANDSHAKES_PER_SECOND:,} unfinished handshakes per second",
                  f"{quiet:.2f} ms", f"{attacked:.2f} ms", f"{attacked / quiet:.2f}x")


NGINX = """daemon off; user {user}; pid {home}/pid; error_log stderr crit; worker_processes 1;
events {{ worker_connections 1000; }}
http {{ access_log off; sendfile on; tcp_nopush on; keepalive_requests 1000000000; server {{ listen 127.0.0.1:{port}; root {home}; }} }}
"""


def http(benchmark):
    if not (shutil.which("nginx") and shutil.which("wrk")):
        return benchmark.row("GET over HTTP", "skipped: scripts/install peers", NONE)
    marline, port = server(), free_port()
    with running({"Marline": marline}), tempfile.TemporaryDirectory() as home:
        home = pathlib.Path(home)
        (home / "value").write_text("x" * 32)
        (home / "configuration").write_text(NGINX.format(home=home, port=port, user=getpass.getuser()))
        marline.call("SET", "value", "x" * 32)
        with subprocess.Popen(["taskset", "-c", SERVER_CORE, "nginx", "-c", home / "configuration"]) as nginx:
            try:
                def rate(url):
                    output = subprocess.run(["taskset", "-c", LOAD_CORE, "wrk", "-t1", "-c64", f"-d{benchmark.options.seconds:.0f}s",
                                             url], capture_output=True, text=True, check=True).stdout
                    check("Non-2xx" not in output, output)
                    return [float(re.search(r"Requests/sec: +([\d.]+)", output)[1])]
                time.sleep(1)
                (peer,), (own,) = benchmark.alternate({
                    "nginx": lambda: rate(f"http://127.0.0.1:{port}/value"),
                    "Marline": lambda: rate(f"http://127.0.0.1:{marline.port + 100}/v1/kv/value")}).values()
            finally:
                nginx.terminate()
    benchmark.row("GET over HTTP, 64 connections, beside nginx", f"{peer:,.0f}/s", f"{own:,.0f}/s", f"{own / peer:.2f}x")


def memory(benchmark):
    bytes_per_key, keys = {}, benchmark.options.keys
    for name, one in servers(benchmark).items():
        with running({name: one}):
            before = one.memory()
            fill(one, keys)
            time.sleep(1)
            bytes_per_key[name] = (one.memory() - before) / keys
    redis, marline = least_and_own(bytes_per_key)
    benchmark.row(f"memory per key, {keys:,} keys", f"{redis:.1f} bytes", f"{marline:.1f} bytes",
                  f"{marline / redis:.2f}x")


def collections_of(benchmark, what, fill_one, count):
    bytes_each = {}
    for name, one in servers(benchmark).items():
        with running({name: one}):
            before = one.memory()
            fill_one(one)
            time.sleep(1)
            bytes_each[name] = (one.memory() - before) / count
    peer, marline = least_and_own(bytes_each)
    benchmark.row(what, f"{peer:.1f} bytes", f"{marline:.1f} bytes", f"{marline / peer:.2f}x")


def all_collections(benchmark):
    keys = benchmark.options.keys
    for kind in ("hash", "set", "zset"):
        collections_of(benchmark, f"memory of a {kind} of ten, {keys // 10:,} keys",
                       lambda one, kind=kind: fill_type(one, kind, keys // 10), keys // 10)
    for kind in ("list", "zset"):
        collections_of(benchmark, f"memory per element of a {kind} of {keys:,}",
                       lambda one, kind=kind: fill_large(one, kind, keys), keys)


def idle(benchmark):
    """Each connection sends one PING before."""
    bytes_per_connection = {}
    for name, one in servers(benchmark).items():
        with running({name: one}):
            before = one.memory()
            connections = [one.connect() for _ in range(IDLE_CONNECTIONS)]
            for connection in connections:
                connection.send(b"PING\r\n")
            for connection in connections:
                connection.read_reply()
            time.sleep(5)  # the servers release buffers after a while
            bytes_per_connection[name] = (one.memory() - before) / IDLE_CONNECTIONS
            for connection in connections:
                connection.close()
    redis, marline = least_and_own(bytes_per_connection)
    benchmark.row(f"memory per idle connection, {IDLE_CONNECTIONS:,} connections", f"{redis:,.0f} bytes",
                  f"{marline:,.0f} bytes", f"{marline / redis:.2f}x")


def loop(benchmark):
    marline, keys = server(), benchmark.options.keys
    with running({"Marline": marline}):
        marline.call("CONFIG", "RESETSTAT")
        rate = fill(marline, keys)
        longest = re.search(rb"marline_loop_turn_us_max:(\d+)", marline.call("INFO"))
        check(longest, "INFO has no field marline_loop_turn_us_max")
    benchmark.row(f"longest event loop iteration, {keys:,} SETs at {rate:,.0f}/s", NONE,
                  f"{int(longest[1]) / 1000:.2f} ms")


if __name__ == "__main__":
    main("scripts/bench", __doc__, {"throughput": throughput, "tls": tls, "rights": rights, "scripts": scripts, "types": types,
                                    "attack": attack, "http": http, "memory": memory, "collections": all_collections,
                                    "idle": idle, "loop": loop}, add_options=add_options)
