"""The recipes of docs/reference/sources.md, with a real PostgreSQL server and a real MQTT broker."""

import contextlib
import json
import os
import re
import shutil
import subprocess

from support.harness import Skip, check, equal, run, scenario
from support.live_data import lines, postgresql, running_processes, shell
from support.server import ROOT, Server, eventually, free_port, patience

DOCUMENT = ROOT / "docs/reference/sources.md"
TABLE, ROWS, MQTT = "A PostgreSQL table", "New rows of PostgreSQL", "MQTT messages"
INSERT = "INSERT INTO orders (cents, note) SELECT n, E'a,\"b\"\\n' || repeat('x', 99) FROM generate_series({}, {}) n"


def recipe(title, language):
    """The first block of code in this language below a title."""
    return re.search(rf"^## {title}\n.*?```{language}\n(.*?)```", DOCUMENT.read_text(), re.DOTALL | re.MULTILINE)[1]


def psql(database, *options, **arguments):
    command = ["psql", "--quiet", "--no-psqlrc", "--tuples-only", "--set", "ON_ERROR_STOP=1", *options]
    return subprocess.Popen(command, env={**os.environ, **database}, text=True, stdout=subprocess.PIPE, **arguments)


def query(database, text):
    with psql(database, "--command", text) as process:
        output = process.stdout.read()
    equal(process.returncode, 0, text)
    return output.strip()


def exit_code(server, line, **environment):
    with shell(server, line, **environment) as process:
        return process.wait(patience(60))


@scenario(only_marline=True, quick=True)
def a_postgresql_table_is_summed_in_parts(server):
    """Its texts have line ends and quotes. An export that fails in the middle gives no result."""
    count, result = 25_000, server.home / "total.txt"
    with postgresql() as database, shell(server, recipe(TABLE, "sh") + "wait"):
        query(database, recipe(ROWS, "sql") + INSERT.format(1, count))
        command = recipe(TABLE, "bash")
        failing = command.replace("COPY orders", "COPY (SELECT *, 1 / (cents - 20000) FROM orders)")
        equal((exit_code(server, failing, **database), result.exists()), (1, False))
        equal(exit_code(server, command, **database), 0, "exit code")
        check((server.home / "orders.csv").stat().st_size > 2 << 20, "there is only one task")
        equal(result.read_text(), f"{count * (count + 1) // 2}\n")


@scenario(only_marline=True, counts_writes=True)
def new_rows_of_postgresql_are_fed_once(_server):
    """A transaction commits after a later one, and the program and the node are killed."""
    program = recipe(ROWS, "bash")
    with postgresql() as database, Server(data="data") as server:

        def wait_for(count):
            eventually(lambda: server.call("XLEN", "orders") >= count, f"fewer than {count} rows", 30)

        query(database, recipe(ROWS, "sql") + INSERT.format(1, 100))
        with shell(server, program, **database):
            wait_for(100)
            with psql(database, stdin=subprocess.PIPE) as slow:
                print(f"BEGIN; {INSERT.format(101, 101)}; SELECT 'inserted';", file=slow.stdin, flush=True)
                equal(slow.stdout.readline().strip(), "inserted")
                query(database, INSERT.format(102, 200))
                batch = server.home / "batch"
                for _ in range(2):
                    polled = batch.stat().st_mtime_ns
                    eventually(lambda polled=polled: batch.stat().st_mtime_ns != polled, "the program does not poll")
                slow.communicate("COMMIT;")
            query(database, INSERT.format(201, 5000))
            wait_for(201)
        # The restart ends the requests of the killed program.
        server.kill()
        server.start()
        query(database, INSERT.format(5001, 5100))
        with shell(server, program, **database):
            wait_for(5100)
        rows = [json.loads(line.split(b"\t")[2]) for line in lines(server, "orders")]
        equal([row["cents"] for row in rows], list(range(1, 5101)))
        equal({row["note"] for row in rows}, {'a,"b"\n' + "x" * 99})


@contextlib.contextmanager
def mosquitto(home):
    """Runs a broker on the loopback address. Yields its port, and a function that returns its log."""
    program = shutil.which("mosquitto", path=f"{os.environ['PATH']}:/usr/sbin")
    if not program:
        raise Skip("Mosquitto is not installed")
    port, configuration, log = free_port(), home / "mosquitto.conf", home / "mosquitto.log"
    configuration.write_text(f"listener {port} 127.0.0.1\nallow_anonymous true\nlog_type all\n")
    with log.open("wb") as output, running_processes(program, "-c", configuration, stderr=output):
        eventually(lambda: " running" in log.read_text(), "the broker does not start")
        yield port, log.read_text


@scenario(only_marline=True, counts_writes=True)
def mqtt_messages_are_fed_once_and_counted(_server):
    """Messages are published while the tool, the node, and then the subscriber are dead."""
    with Server(data="data") as server, mosquitto(server.home) as (port, broker_log):
        subscribe, feed = (f"{line}\nwait" for line in recipe(MQTT, "sh").replace("1883", str(port)).splitlines())
        published = []

        def publish(topic, count):
            payloads = [f'{{"n": {len(published) + number}}}' for number in range(count)]
            command = ["mosquitto_pub", "-h", "127.0.0.1", "-p", port, "-q", 1, "-t", topic]
            run(*command, "-l", input="".join(f"{payload}\n" for payload in payloads))
            run(*command, "-m", "two\nlines")
            published.extend((topic, payload) for payload in [*payloads, "two\nlines"])

        def wait_for_all():
            eventually(lambda: server.call("XLEN", "sensors") >= len(published), "messages are missing", 30)

        with shell(server, subscribe):
            eventually(lambda: "SUBACK to marline" in broker_log(), "there is no subscription")
            with shell(server, feed):
                publish("sensors/a", 99)
                wait_for_all()
            server.kill()
            publish("sensors/b", 99)
            eventually(lambda: broker_log().count("PUBACK from marline") == 200, "messages are not acknowledged")
            eventually(lambda: (server.home / "sensors.log").read_text().count("\n") == 200, "lines are missing")
        publish("sensors/a", 49)
        server.start()
        with shell(server, subscribe), shell(server, feed):
            wait_for_all()
        messages = [json.loads(line) for line in lines(server, "sensors")]
        equal([(message["topic"], message["payload"]) for message in messages], published)
        equal(exit_code(server, recipe(MQTT, "bash").rstrip() + " > counts"), 0, "exit code")
        counts = (server.home / "counts").read_text().split()
        equal(counts, ["150", '"topic":"sensors/a"', "100", '"topic":"sensors/b"'])
