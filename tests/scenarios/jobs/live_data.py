"""Live data: `marline feed` appends lines to a stream, `marline work --stream` runs programs on it. Both are killed, and
the cluster is interrupted."""

import contextlib
import os
import random
import re
import signal
import socket
import subprocess
import threading
import time

from support.cluster import Cluster
from support.harness import check, contains, equal, run, scenario
from support.hosts import run_program_in_hub
from support.live_data import Tool, entries, lines, postgresql, shell
from support.server import ROOT, Server, eventually, free_port, marline_binary, patience

DOCUMENT = ROOT / "docs/live-data.md"
LINE_BYTES_MAX = 16 << 20


@contextlib.contextmanager
def running(function):
    """Runs a function on another thread until the block ends. It gets an event that is set then."""
    is_over, failures = threading.Event(), []

    def guarded():
        try:
            function(is_over)
        except Exception as error:
            failures.append(error)

    thread = threading.Thread(target=guarded)
    thread.start()
    try:
        yield thread
    finally:
        is_over.set()
        thread.join()
    check(not failures, f"the other thread has failed: {failures}")


@scenario(only_marline=True, counts_writes=True)
def a_rotated_file_is_fed_exactly_once(server):
    """The file is renamed, or copied and truncated, while lines are added; the tool is killed again and again."""
    path = server.home / "app.log"
    count, rotations = 4000, (1000, 2000, 3000)

    def write(_):
        log = open(path, "a")
        for number in range(count):
            log.write(f"line {number}\n")
            if number % 20 == 0:
                log.flush()
                time.sleep(0.002)
            if number in rotations:
                log.flush()
                rotated = server.home / f"app.log.{len(rotations) - rotations.index(number)}"
                if number == rotations[1]:
                    rotated.write_bytes(path.read_bytes())
                    os.truncate(path, 0)
                else:
                    path.rename(rotated)
                    # A program continues to write to the old file until it opens the new one.
                    log.write("late\n")
                    log.close()
                    log = open(path, "a")
        log.close()

    def is_complete():
        return server.call("XLEN", "log") >= count + 2

    with running(write):
        deadline = time.monotonic() + patience(40)
        while not is_complete():
            check(time.monotonic() < deadline, f"{server.call('XLEN', 'log')} of {count + 2} lines")
            with Tool(server, "feed", "log", "--file", path) as feed:
                kill_at = time.monotonic() + random.uniform(0.1, 4)
                while time.monotonic() < kill_at and not is_complete():
                    equal(feed.process.poll(), None, "exit code")
                    time.sleep(0.02)
    expected = []
    for number in range(count):
        expected.append(b"line %d" % number)
        if number in rotations and number != rotations[1]:
            expected.append(b"late")
    equal(lines(server, "log"), expected, "lines")


@scenario(only_marline=True)
def feed_continues_after_rotations_while_it_was_stopped(server):
    """Twice by renaming, with a last line that has no end, and a damaged compressed file among the others."""
    path = server.home / "app.log"
    path.write_text("1\n2\n")
    with Tool(server, "feed", "{a}log", "--file", path, "--from", "web") as feed:
        eventually(lambda: server.call("XLEN", "{a}log") == 2, "the first lines are missing")
        feed.stop()
    with open(path, "a") as log:
        log.write("3\n4")
    path.rename(server.home / "app.log.2")
    time.sleep(0.01)
    (server.home / "app.log.1").write_text("5\n")
    (server.home / "app.log.3.gz").write_text("compressed\n")
    (server.home / "app.log.old").write_text("other\n")
    time.sleep(0.01)
    path.write_text("6\n")
    with Tool(server, "feed", "{a}log", "--file", path, "--from", "web") as feed:
        equal(feed.process.wait(60), 1, feed.messages)
        equal("app.log.3.gz: damaged gzip file" in feed.messages, True, feed.messages)
    (server.home / "app.log.3.gz").unlink()
    with Tool(server, "feed", "{a}log", "--file", path, "--from", "web"):
        eventually(lambda: server.call("XLEN", "{a}log") >= 6, "lines are missing", 15)
    equal(entries(server, "{a}log"), [{b"line": b"%d" % number, b"from": b"web"} for number in range(1, 7)])


@scenario(only_marline=True, counts_writes=True)
def lines_of_many_connections_survive_a_restart_of_the_server(_server):
    """Each client receives the number of its lines when all of them are stored."""
    port, clients, count = free_port(), 20, 500

    def send(client, counts):
        with socket.create_connection(("127.0.0.1", port), timeout=60) as connection:
            for number in range(count):
                connection.sendall(b"%d %d\n" % (client, number))
            connection.shutdown(socket.SHUT_WR)
            counts[client] = connection.makefile("rb").read()

    with Server(data="data") as server, Tool(server, "feed", "log", "--listen", port) as feed:
        eventually(lambda: f"127.0.0.1:{port}" in feed.messages, "the tool does not listen")
        counts = {}
        threads = [threading.Thread(target=send, args=(client, counts)) for client in range(clients)]
        for thread in threads:
            thread.start()
        eventually(lambda: server.call("XLEN", "log") > 0, "no line has arrived")
        server.kill()
        server.start()
        for thread in threads:
            thread.join()
        equal(counts, {client: b"%d\n" % count for client in range(clients)})
        found = [line.split() for line in lines(server, "log")]
        for client in range(clients):
            equal([int(number) for name, number in found if int(name) == client], list(range(count)), f"client {client}")
        feed.stop()
        equal(server.call("KEYS", "marline:*"), [], "keys that remain")


@scenario(only_marline=True, quick=True)
def feed_reports_long_lines_and_other_errors(server):
    def feed(text, *args):
        command = [marline_binary(), "feed", "-h", server.address, *args]
        result = subprocess.run(command, input=text, capture_output=True, timeout=60)
        return result.returncode, result.stderr.decode()

    longest = b"x" * LINE_BYTES_MAX
    equal(feed(b"a\n" + longest + b"\nb", "log", "--maxlen", "2"), (0, ""))
    equal(lines(server, "log"), [longest, b"b"])
    code, message = feed(b"a\nx" + longest + b"\nb\n", "long")
    equal(code, 1)
    contains(message, "stdin: line 2: the line is longer than 16 MiB")
    equal(lines(server, "long"), [b"a"])
    server.call("SET", "text", "1")
    code, message = feed(b"a\n", "text")
    equal(code, 1)
    contains(message, "WRONGTYPE")
    for args, message in (((), "KEY"), (("a", "--maxlen", "0"), "--maxlen"), (("a", "--file", "x", "--listen", "1"), "--file"),
                          (("a", "--listen", "nonsense"), "nonsense"), (("a}b",), "hash tag")):
        code, text = feed(b"a\n", *args)
        equal(code, 2, f"exit code of {args}")
        contains(text, message)


def check_listeners():
    """Runs in a network namespace of its own."""
    run("ip", "link", "set", "lo", "up")
    with Server() as server:
        port = free_port()
        for address in ("0.0.0.0", "[::]", "192.0.2.9", "[::ffff:192.0.2.9]"):
            with Tool(server, "feed", "log", "--listen", f"{address}:{port}") as feed:
                equal(feed.process.wait(patience(20)), 2, address)
                contains(feed.messages, "without a password")
        with Tool(server, "feed", "log", "--insecure") as feed:
            equal(feed.process.wait(patience(20)), 2, "--insecure without --listen")
        for host, options in (("127.0.0.2", [f"127.0.0.2:{port}"]), ("127.0.0.3", [f"0.0.0.0:{port}", "--insecure"])):
            with Tool(server, "feed", "log", "--listen", *options) as feed:
                eventually(lambda: "waiting for lines" in feed.messages, "the tool does not listen")
                equal(run("nc", "-N", host, port, input=f"{host}\n"), "1\n")
                feed.stop()
        equal(lines(server, "log"), [b"127.0.0.2", b"127.0.0.3"])


@scenario(only_marline=True)
def feed_listens_for_other_machines_only_with_insecure():
    run_program_in_hub("from scenarios.jobs import live_data; live_data.check_listeners()")


def windows_of(server, stream):
    """The results by window."""
    results = {}
    for entry in entries(server, stream):
        results.setdefault(int(entry[b"window"]), []).append(entry[b"line"])
    return results


@scenario(only_marline=True, counts_writes=True)
def each_window_has_one_result_if_workers_and_a_leader_are_killed(_server):
    """A window counts its lines, while lines are added, and workers and a node are killed or stopped for some time."""
    with Cluster() as cluster:
        nodes = cluster.nodes
        args = ("work", "count", "--stream", "log", "--window", "1s", "--into", "counts", "--",
                "sh", "-c", "sleep 0.3; wc -l; echo $MARLINE_WINDOW")
        with Tool(nodes, "feed", "log", stdin=subprocess.PIPE) as feed, contextlib.ExitStack() as stack:
            workers = [stack.enter_context(Tool(nodes, *args)) for _ in range(3)]
            for step in range(80):
                feed.process.stdin.write(b"line\n" * 10)
                feed.process.stdin.flush()
                time.sleep(0.1)
                if step == 20:
                    workers[0].kill()
                elif step == 30:
                    os.kill(workers[1].process.pid, signal.SIGSTOP)
                elif step == 40:
                    nodes[0].kill()
            feed.process.stdin.close()
            equal(feed.process.wait(patience(30)), 0, "exit code")
            server = nodes[1]
            expected = {}
            for entry, _ in server.call("XRANGE", "log", "-", "+"):
                window = int(entry.split(b"-")[0]) // 1000
                expected[window] = expected.get(window, 0) + 1
            equal(sum(expected.values()), 800, "lines")

            def is_complete():
                return len(windows_of(server, "counts")) == len(expected)

            eventually(is_complete, "windows are missing", 30)
            os.kill(workers[1].process.pid, signal.SIGCONT)
            time.sleep(1)
            equal(windows_of(server, "counts"),
                  {window: [b"%d" % count, b"%d" % window] for window, count in expected.items()})
            group = dict(zip(*[iter(server.call("XINFO", "GROUPS", "log")[0])] * 2))
            equal((group[b"name"], group[b"lag"]), (b"count", 0))
            workers[2].stop()


@scenario(only_marline=True, counts_writes=True)
def a_failed_window_is_repeated_and_late_entries_are_not_lost(server):
    marker = server.home / "repaired"
    for entry in ("1000-1", "1999-1", "5000-1"):
        server.call("XADD", "log", entry, "line", entry)
    with Tool(server, "work", "copy", "--stream", "log", "--window", "1s", "--into", "copies", "--",
              "sh", "-c", f"[ $MARLINE_WINDOW != 1 ] || cat {marker} || exit 1; cat") as worker:
        eventually(lambda: server.call("XLEN", "copies") == 1, "the second window has no result")
        eventually(lambda: "window 1: exit code 1" in worker.messages, "the failure is not reported")
        marker.touch()
        eventually(lambda: server.call("XLEN", "copies") == 3, "the first window has no result")
        server.call("XADD", "log", "5000-2", "line", "late")
        eventually(lambda: server.call("XLEN", "copies") == 4, "the late entry has no result")
        equal(windows_of(server, "copies"), {5: [b"5000-1", b"late"], 1: [b"1000-1", b"1999-1"]})
        worker.stop()
    with Tool(server, "work", "copy", "--stream", "log", "--window", "2s", "--", "cat") as worker:
        equal(worker.process.wait(patience(20)), 1, "exit code")
        contains(worker.messages, "the windows of copy have 1 s")


@scenario(only_marline=True, counts_writes=True)
def workers_share_a_stream_and_repeat_the_lines_of_a_killed_one(server):
    """Every line is processed at least once, and only those of the killed worker twice."""
    results, count = server.home / "results", 2000
    results.mkdir()
    script = f'while read -r line; do echo "$line" >> {results}/$$; done'
    with contextlib.ExitStack() as stack:
        workers = [stack.enter_context(Tool(server, "work", "copy", "--stream", "log", "--", "bash", "-c", script))
                   for _ in range(3)]
        with Tool(server, "feed", "log", stdin=subprocess.PIPE) as feed:
            for number in range(count):
                feed.process.stdin.write(b"%d\n" % number)
                feed.process.stdin.flush()
                if number % 10 == 0:
                    time.sleep(0.005)
                if number == count // 2:
                    workers[0].kill()
            feed.process.stdin.close()
            equal(feed.process.wait(patience(20)), 0, "exit code")

        def found():
            return [int(line) for path in results.iterdir() for line in path.read_text().splitlines()]

        eventually(lambda: set(found()) == set(range(count)), "lines are missing", 30)
        killed = b":%d:1" % workers[0].process.pid

        def is_taken_over():
            return not any(name.endswith(killed) for name, _ in server.call("XPENDING", "log", "copy")[3] or [])

        # Its program may have processed all that it had received.
        eventually(is_taken_over, "the entries of the killed worker are still pending", 30)
        check(len(list(results.iterdir())) >= 3, "a worker has received nothing")
        for worker in workers[1:]:
            worker.stop()
        equal(server.call("XPENDING", "log", "copy")[0], 0, "pending entries")
        check(len(found()) < count + 1000, f"{len(found()) - count} lines were repeated")


@scenario(only_marline=True, quick=True)
def a_program_that_fails_receives_its_lines_again(server):
    """Its output is appended to another stream."""
    script = 'while read -r line; do echo "got $line"; [ "$line" != bad ] || [ -e repaired ] || exit 3; done'
    with Tool(server, "work", "copy", "--stream", "log", "--into", "copies", "--", "bash", "-c", script,
              cwd=server.home) as worker:
        for line in ("good", "bad", "last"):
            server.call("XADD", "log", "*", "line", line)
        eventually(lambda: "exit code 3" in worker.messages, "the program has not failed")
        (server.home / "repaired").touch()
        eventually(lambda: b"got last" in lines(server, "copies"), "the last line is missing")
        worker.stop()
    found = lines(server, "copies")
    equal(found[-2:], [b"got bad", b"got last"])
    check(b"got good" in found, "the first line is missing")
    equal(server.call("XPENDING", "log", "copy")[0], 0, "pending entries")


def recipe(title, language):
    """The first block of code in this language below a title of the documentation."""
    document = DOCUMENT.read_text()
    return re.search(rf"^## {title}\n.*?```{language}\n(.*?)```", document, re.DOTALL | re.MULTILINE)[1]


class AccessLog:
    """The log of a web server, to which requests are added for some seconds."""

    codes = {200: 50, 404: 7, 500: 1}

    def __init__(self, path):
        self.path, self.counts = path, dict.fromkeys(self.codes, 0)
        path.touch()

    def write(self, steps=30):
        for _ in range(steps):
            with open(self.path, "a") as log:
                for code, count in self.codes.items():
                    log.write(f'10.0.0.1 - - [24/Dec/2026:07:00:00 +0000] "GET /a HTTP/1.1" {code} 512 "-" "curl/8"\n' * count)
                    self.counts[code] += count
            time.sleep(0.1)


@scenario(only_marline=True)
def documented_commands_count_the_requests_of_a_web_server(server):
    log = AccessLog(server.home / "access.log")
    commands = recipe("Requests by minute", "sh").replace("/var/log/nginx/access.log", str(log.path))
    check("--window 60s" in commands, "the commands have changed")
    errors = recipe("Programs on a stream", "sh")
    with shell(server, commands.replace("60s", "1s") + errors + "wait"):
        log.write()

        def counts():
            found = dict.fromkeys(log.codes, 0)
            for entry in entries(server, "minutes"):
                code, count = entry[b"line"].split()
                found[int(code)] += int(count)
            return found

        eventually(lambda: counts() == log.counts, "the numbers of requests differ")
        eventually(lambda: server.call("XLEN", "errors") == log.counts[500], "the numbers of errors differ")


@scenario(only_marline=True, counts_writes=True)
def documented_program_stores_rows_in_postgresql_once(server):
    """Its worker is killed when it has stored rows and the window is not acknowledged."""
    with postgresql() as database:
        def query(text):
            command = ["psql", "--quiet", "--no-psqlrc", "--tuples-only", "--no-align", "--command", text]
            return subprocess.run(command, env={**os.environ, **database}, check=True, capture_output=True, text=True).stdout

        query(recipe("Rows in PostgreSQL", "sql"))
        program = server.home / "store-minute"
        program.write_text(recipe("Rows in PostgreSQL", "bash") + "[ -e stored ] || { touch stored; sleep 1000; }\n")
        program.chmod(0o755)
        command = recipe("Rows in PostgreSQL", "sh").replace("60s", "1s") + "wait"
        log = AccessLog(server.home / "access.log")
        with Tool(server, "feed", "access", "--file", log.path):
            with shell(server, command, **database):
                log.write()
                eventually((server.home / "stored").exists, "no row was stored")
            with shell(server, command, **database):
                expected = "".join(f"{code}|{count}\n" for code, count in log.counts.items())
                totals = "SELECT status, sum(count) FROM requests GROUP BY status ORDER BY status"
                eventually(lambda: query(totals) == expected, "the rows differ", 30)
