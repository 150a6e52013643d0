"""Programs and tasks: marline map beside GNU parallel with the same programs on the same cores, and a queue beside beanstalkd."""

import contextlib
import functools
import itertools
import pathlib
import random
import re
import select
import socket
import subprocess
import tempfile
import time

from benchmark import ROOT, main
from support.harness import check
from support.jobs import Worker, addresses
from support.server import Server, eventually, free_port, marline_binary

# Each connection has one request at a time.
CONNECTIONS = 100
TASK = b"x" * 100
FILES = 2000
COUNT = '{for (i = 1; i <= NF; i++) n[$i]++} END {for (w in n) print w "\\t" n[w]}'
TOTAL = '{n[$1] += $2} END {for (w in n) print w "\\t" n[w]}'
# The data of the queues are synced before each reply.
SYNCED = ["--sync", "always"]


def add_options(parser):
    parser.add_argument("--megabytes", type=int, default=1000, help="length of the text (1000)")


def timed(command, **options):
    """The seconds that a command takes, and its output."""
    start = time.monotonic()
    done = subprocess.run(command, stdout=subprocess.PIPE, check=True, **options)
    return time.monotonic() - start, done.stdout


def compare(benchmark, load, amount, unit, functions):
    """Adds a row of rates. `functions` return (seconds, output); the outputs must be equal."""
    outputs = {}

    def measure(name):
        seconds, output = functions[name]()
        outputs[name] = sorted(output.splitlines())
        return [amount / seconds]
    rates = benchmark.alternate({name: functools.partial(measure, name) for name in functions})
    check(len(set(map(tuple, outputs.values()))) == 1, "the results differ")
    (peer,), (marline,) = rates.values()
    benchmark.row(load, f"{peer:,.0f} {unit}/s", f"{marline:,.0f} {unit}/s", f"{marline / peer:.2f}x")


def words(benchmark):
    """Words are counted by mawk, in parts of 64 MB."""
    rng, dictionary = random.Random(1), pathlib.Path("/usr/share/dict/words").read_text().split()
    with tempfile.NamedTemporaryFile(mode="w", suffix=".txt") as file, Server(options=["--sync", "1s"], data="data") as server, \
            Worker([server], "count", "mawk", COUNT, options=["--private-files"]), Worker([server], "total", "mawk", TOTAL):
        weights = [1 / rank for rank in range(1, len(dictionary) + 1)]
        texts = [" ".join(rng.choices(dictionary, weights, k=1_200_000))[:9_999_999] for _ in range(5)]
        texts = [re.sub("((?:[^ ]+ ){11}[^ ]+) ", "\\1\n", text) + "\n" for text in texts]
        for number in range(benchmark.options.megabytes // 10):
            file.write(texts[number % len(texts)])
        file.flush()
        peer = ["parallel", "--will-cite", "-j", "2", "--pipe-part", "--block", "64M", "-a", file.name, "mawk", f"'{COUNT}'"]
        compare(benchmark, f"words in {benchmark.options.megabytes} MB", benchmark.options.megabytes, "MB", {
            "parallel": lambda: timed(["sh", "-c", '"$@" | mawk "$0"', TOTAL, *peer]),
            "marline": lambda: timed([marline_binary(), "map", *addresses(server), "count", "--input", file.name, "--reduce", "total"],
                                     stderr=subprocess.DEVNULL),
        })


def files(benchmark):
    """Many small files, each with a program of its own."""
    with tempfile.TemporaryDirectory() as directory, Server(options=["--sync", "1s"], data="data") as server, \
            Worker([server], "wc", "wc", "-w"):
        for number in range(FILES):
            pathlib.Path(directory, f"{number:04}").write_text("a few words\n" * number)
        names = "".join(f"{directory}/{number:04}\n" for number in range(FILES))
        compare(benchmark, f"{FILES:,} small files", FILES, "files", {
            "parallel": lambda: timed(["parallel", "--will-cite", "-j", "2", "-k", "wc -w < {}"], input=names.encode()),
            "marline": lambda: timed([marline_binary(), "map", *addresses(server), "wc", "--input", directory],
                                     stderr=subprocess.DEVNULL),
        })


def rate(port, requests, seconds):
    """Tasks per second that `CONNECTIONS` clients put, take and finish. Each client sends its requests in turn; a request is a
    function of the previous reply and of the client's task."""
    poller, clients, done = select.epoll(), {}, 0
    for _ in range(CONNECTIONS):
        client = socket.create_connection(("127.0.0.1", port))
        client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        clients[client.fileno()] = client, {"sent": 0}
        poller.register(client, select.EPOLLIN)
        client.sendall(requests[0](b"", clients[client.fileno()][1]))
    start = time.monotonic()
    while time.monotonic() < start + seconds:
        for number, _ in poller.poll():
            client, state = clients[number]
            reply = client.recv(65536)
            check(reply and not reply.startswith(b"-"), f"the server has replied {reply!r}")
            state["sent"] += 1
            done += state["sent"] % len(requests) == 0
            client.sendall(requests[state["sent"] % len(requests)](reply, state))
    elapsed = time.monotonic() - start
    for client, _ in clients.values():
        client.close()
    return done / elapsed


def resp(*words):
    words = [word if isinstance(word, bytes) else str(word).encode() for word in words]
    return b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%s\r\n" % (len(word), word) for word in words)


def tasks_of_programs(server, programs):
    """The requests of `marline work` and of a client that adds tasks, one at a time. Each client belongs to one of the programs."""
    text = (ROOT / "src/programs/jobs/scripts.rs").read_text()
    submit, load, finish = (server.call("SCRIPT", "LOAD", re.search(f'const {name}: &str = r"(.*?)"', text, re.DOTALL)[1].strip())
                            for name in ("SUBMIT", "LOAD", "FINISH"))
    clients = itertools.count()

    def keys(state, *kinds):
        """Each client adds its tasks to a job of its own."""
        tag = f"{{{state['number'] % programs}}}"
        return [f"marline:tasks:{tag}" if kind == "tasks" else f"marline:{kind}:{tag}:{state['job']}" for kind in kinds]

    for name in range(programs):
        server.call("XGROUP", "CREATE", f"marline:tasks:{{{name}}}", "workers", 0, "MKSTREAM")

    def put(_, state):
        if "number" not in state:
            state.update(number=next(clients), added=0, task="0-1")
            state["job"] = state["number"]
            server.call("HSET", *keys(state, "job"), "state", "running", "tasks", 0)
        own = {**state, "job": state["number"]}
        state["added"] += 1
        return resp("EVALSHA", submit, 3, *keys(own, "tasks", "job", "inputs"), own["job"], state["added"] - 1, 604800, TASK)

    def take(_, state):
        """Finishes the client's task, if it has one, and takes the next one."""
        words = [state["task"], 1, "", "", 0, 604800, state["number"]]
        return resp("EVALSHA", finish, 4, *keys(state, "tasks", "job", "results", "inputs"), *words)

    def read(reply, state):
        if taken := re.search(rb"(\d{10,}-\d+).*?job\r\n\$\d+\r\n(\d+)", reply, re.DOTALL):
            state.update(task=taken[1], job=int(taken[2]))
        return resp("EVALSHA", load, 2, *keys(state, "job", "inputs"), state["task"], 1)
    return [put, take, read]


def queue(benchmark):
    """Tasks are added, taken and finished by many clients; every change is on the disk before its reply."""
    beanstalkd = [
        lambda *_: b"put 0 0 60 %d\r\n%s\r\n" % (len(TASK), TASK),
        lambda *_: b"reserve\r\n",
        lambda reply, _: b"delete %s\r\n" % reply.split()[1],
    ]
    seconds = benchmark.options.seconds
    for programs in (1, 16):
        with tempfile.TemporaryDirectory() as directory, Server(options=SYNCED, data="data") as server:
            port = free_port()
            command = ["beanstalkd", "-l", "127.0.0.1", "-p", str(port), "-b", directory, "-f0"]
            with subprocess.Popen(command) as peer:
                try:
                    marline = tasks_of_programs(server, programs)
                    eventually(lambda: accepts(port), "beanstalkd has not started")
                    rates = benchmark.alternate({
                        "beanstalkd": lambda: [rate(port, beanstalkd, seconds)],
                        "marline": lambda: [rate(server.port, marline, seconds)],
                    })
                finally:
                    peer.kill()
        (slow,), (fast,) = rates.values()
        names = "1 program" if programs == 1 else f"{programs} programs"
        benchmark.row(f"tasks of {names}, synced", f"{slow:,.0f}/s", f"{fast:,.0f}/s", f"{fast / slow:.2f}x")


def accepts(port):
    with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", port)):
        return True
    return False


if __name__ == "__main__":
    main("scripts/bench jobs", __doc__, {"words": words, "files": files, "queue": queue}, "GNU parallel, beanstalkd",
         programs=("parallel",), add_options=add_options)
