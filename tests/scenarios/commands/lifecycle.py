"""Start, shutdown, signals, expiry, keyspace notifications and MONITOR."""

import json
import signal
import time

from support.harness import check, check_time, contains, equal, run, scenario
from support.server import Server, eventually, free_port, is_redis, marline_binary, patience
from support.tools import run_binary


def exit_code(server, seconds=20):
    return server.process.wait(patience(seconds))


def block_shutdown(server, client):
    """Sends SIGTERM while 100 MB of replies are unread, which delays the end of the process."""
    equal(client.call("SET", "big", "x" * 1_000_000), "OK")
    client.send(b"GET big\r\n" * 100)
    client.receive()
    server.process.send_signal(signal.SIGTERM)


@scenario(survives=False, core=True)
def sigterm_closes_clients_and_exits_with_0(server):
    """Replies are complete: none is cut in the middle."""
    with server.connect() as idle, server.connect() as busy:
        equal(idle.call("PING"), "PONG")
        busy.send(b"SET k v\r\n" * 10_000)
        equal(busy.read_reply(), "OK")
        server.process.send_signal(signal.SIGTERM)
        rest = busy.read_to_end().replace(b"+OK\r\n", b"")
        # Without these errors, a library would send the whole pipeline again.
        not_executed = b"-TRYAGAIN the connection is being closed: the command was not executed\r\n"
        equal(rest.replace(not_executed, b""), b"", "incomplete replies")
        equal(idle.read_to_end(), b"")
        equal(exit_code(server), 0, "exit code")


@scenario(survives=False, core=True)
def sigint_exits_with_0(server):
    with server.connect() as idle:
        equal(idle.call("PING"), "PONG")
        server.process.send_signal(signal.SIGINT)
        equal(exit_code(server), 0, "exit code")


@scenario(survives=False, core=True)
def second_sigterm_exits_at_once(server):
    """Even while a client that does not read delays the shutdown."""
    with server.connect() as greedy:
        block_shutdown(server, greedy)
        eventually(lambda: is_redis() or "stopping: " in server.log_text(), "the first signal has no effect")
        start = time.monotonic()
        server.process.send_signal(signal.SIGTERM)
        exit_code(server, 5)
        check(is_redis() or "stopped by a second signal" in server.log_text(), "the process has waited for the client")
        check_time(time.monotonic() - start < 1.5, "the process ended too late after the second SIGTERM")


@scenario(survives=False, core=True)
def client_that_never_reads_cannot_prevent_shutdown(server):
    with server.connect() as greedy:
        block_shutdown(server, greedy)
        equal(exit_code(server, 30), 0, "exit code")


@scenario(survives=False, core=True)
def shutdown_command_exits_with_0_and_without_a_reply(server):
    with server.connect() as client:
        client.send(b"SHUTDOWN NOSAVE\r\n")
        equal(client.read_to_end(), b"", "reply to SHUTDOWN")
        equal(exit_code(server), 0, "exit code")


@scenario(only_marline=True, quick=True)
def shutdown_save_is_refused_without_a_data_directory():
    with Server(marline_binary()) as node:
        equal(node.call("SET", "k", "v"), "OK")
        contains(str(node.call("SHUTDOWN", "SAVE")), "--data none")
        equal(node.call("GET", "k"), b"v")


@scenario(only_marline=True, core=True)
def sighup_reads_the_configuration_again(server):
    """Options that can change take effect, others are named in the log. An invalid file changes nothing."""
    file = server.home / "marline.conf"
    file.write_text("timeout 100\nmaxclients 50\n")
    server.terminate()
    server.options = ["--config", str(file), "--log-format", "json"]
    server.start()

    def reload(text, expected):
        file.write_text(text)
        server.process.send_signal(signal.SIGHUP)
        eventually(lambda: expected in server.log_text(), f"not in the log: {expected}")
    equal(server.call("CONFIG", "SET", "slowlog-max-len", "7"), "OK")
    reload("maxclients 60\ntcp-backlog 9\n", "changed the configuration: maxclients 60, timeout 0")
    contains(server.log_text(), "tcp-backlog changes to '9' when the node is restarted")
    reload("maxclients many\n", "the configuration is unchanged")
    values = dict(zip(*[iter(server.call("CONFIG", "GET", "maxclients", "timeout", "slowlog-max-len"))] * 2))
    equal(values, {b"maxclients": b"60", b"timeout": b"0", b"slowlog-max-len": b"7"})
    lines = [json.loads(line) for line in server.log_text().splitlines()]
    check(any(line["level"] == "warn" and "tcp-backlog" in line["message"] for line in lines), "the log is no JSON")


@scenario(core=True)
def port_in_use_is_reported(server):
    _, output = run_binary(server, server.command())
    contains(output, str(server.port))
    contains(output.lower(), "in use")


@scenario(only_marline=True, core=True)
def binding_to_other_hosts_requires_insecure(server):
    """The error names the options. (This test sends nothing to that address.)"""
    _, output = run_binary(server, server.command(port=free_port(), bind="0.0.0.0"))
    contains(output, "--insecure")
    contains(output, "--cluster-secret-file")


@scenario(only_marline=True, core=True)
def unknown_option_exits_with_2(server):
    code, output = run_binary(server, [server.binary, "--no-such-option"])
    equal(code, 2, "exit code")
    contains(output, "no-such-option")


@scenario(only_marline=True, core=True)
def help_and_version_exit_with_0(server):
    contains(run(server.binary, "--help"), "--port")
    contains(run(server.binary, "--version"), "arline")


@scenario(core=True)
def expired_key_is_absent_when_read(server):
    with server.connect() as client:
        equal(client.call("SET", "k", "v", "PX", 100_000), "OK")
        equal(client.call("GET", "k"), b"v")
        check(0 < client.call("PTTL", "k") <= 100_000, "PTTL")
        equal(client.call("PEXPIRE", "k", 100), 1)
        time.sleep(0.15)
        equal(client.call("GET", "k"), None)
        equal(client.call("PTTL", "k"), -2)
        equal(client.call("DBSIZE"), 0)


@scenario(core=True)
def expired_keys_are_removed_without_being_read(server):
    with server.connect() as client:
        for reply in client.pipeline([["SET", f"k{n}", "v", "PX", 200] for n in range(10_000)]):
            equal(reply, "OK")
        equal(client.call("SET", "stays", "v"), "OK")
        eventually(lambda: client.call("DBSIZE") == 1, "expired keys were never removed")
        contains(client.call("INFO", "stats").decode(), "expired_keys:10000")


@scenario(core=True)
def keyspace_notifications_arrive_on_both_channels(server):
    """With notify-keyspace-events KEA: set, expire, del and expired."""
    with server.connect() as listener, server.connect() as client:
        equal(client.call("CONFIG", "SET", "notify-keyspace-events", "KEA"), "OK")
        listener.send(b"PSUBSCRIBE __key*__:*\r\n")
        listener.read_reply()
        equal(client.call("SET", "k", "v"), "OK")
        equal(client.call("SET", "d", "v"), "OK")
        equal(client.call("DEL", "d"), 1)
        equal(client.call("PEXPIRE", "k", 50), 1)
        for key, event in ((b"k", b"set"), (b"d", b"set"), (b"d", b"del"), (b"k", b"expire"), (b"k", b"expired")):
            equal(listener.read_reply(), [b"pmessage", b"__key*__:*", b"__keyspace@0__:" + key, event])
            equal(listener.read_reply(), [b"pmessage", b"__key*__:*", b"__keyevent@0__:" + event, key])


@scenario(core=True)
def monitor_prints_commands_in_order(server):
    """Arguments are quoted."""
    with server.connect() as monitor, server.connect() as client:
        equal(monitor.call("MONITOR"), "OK")
        for number in range(100):
            equal(client.call("SET", f"k{number}", b"\x00\xff\"\n"), "OK")
        for number in range(100):
            line = monitor.read_reply()
            check(line.endswith(f'"SET" "k{number}" "\\x00\\xff\\"\\n"'), line)


@scenario(only_marline=True, options=("--client-output-limit", "50mb"), core=True)
def monitor_that_never_reads_is_closed_at_the_output_limit(server):
    """200 MB of commands are logged to it; the client that sends them is not affected."""
    before = server.memory()
    with server.connect() as monitor, server.connect() as client:
        equal(monitor.call("MONITOR"), "OK")
        for _ in range(50):
            for reply in client.pipeline([["SET", "k", "x" * 4000]] * 1000):
                equal(reply, "OK")
        check(server.memory() - before < 100_000_000, f"memory grew by {(server.memory() - before) >> 20} MiB")
