"""What a shell gives the tools: odd arguments, files of every kind, closed pipes, signals and full disks."""

import contextlib
import gzip
import os
import pty
import re
import select
import signal
import stat
import subprocess
import time

from support.balancer import Balancer
from support.deployment import expect, info
from support.harness import check, contains, equal, scenario
from support.jobs import Worker, finish, start
from support.live_data import Tool, lines
from support.server import eventually, marline_binary, patience


def marline(*words, code=0, **options):
    """Runs the binary, and returns its output and its messages."""
    options = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE, "input": b"", **options}
    words = [word if isinstance(word, bytes) else str(word) for word in words]
    done = subprocess.run([marline_binary(), *words], timeout=patience(20), **options)
    equal(done.returncode, code, f"exit code of {words}: {done.stderr}")
    return done.stdout, done.stderr


class Shell:
    """`marline cli` on a terminal."""

    def __init__(self, server, *options):
        self.prompt = f"{server.address}> ".encode()
        self.pid, self.terminal = pty.fork()
        if not self.pid:
            environment = {**os.environ, "TERM": "dumb", "XDG_STATE_HOME": str(server.home)}
            os.execve(marline_binary(), ["marline", "cli", "-p", str(server.port), *options], environment)
        self.type("")

    def type(self, keys, until=None):
        """Returns what the shell prints up to its next prompt."""
        os.write(self.terminal, keys.encode())
        text = b""
        while (until or self.prompt) not in text:
            check(select.select([self.terminal], [], [], patience(10))[0], f"the shell has only printed {text}")
            text += os.read(self.terminal, 1 << 16)
        return text.decode()

    def close(self):
        os.kill(self.pid, signal.SIGKILL)
        os.waitpid(self.pid, 0)
        os.close(self.terminal)


def disconnect_others(server):
    equal(server.call("CLIENT", "KILL", "TYPE", "normal"), 1)
    eventually(lambda: info(server, "clients")["connected_clients"] == "1", "the shell is still connected")


@scenario(only_marline=True, quick=True)
def a_new_connection_of_the_shell_has_the_database_and_the_user_of_the_old_one(server):
    server.call("SET", "precious", 1)
    server.call("ACL", "SETUSER", "app", "on", ">old", "~*", "+@all")
    with contextlib.closing(Shell(server)) as shell:
        for line in ("AUTH app old", "MULTI", "SELECT 9", "EXEC", "SELECT 99", "SET k nine"):
            shell.type(line + "\n")
        shell.type("MONITOR\n", until=b"OK")
        shell.type("\x03")
        contains(shell.type("ACL WHOAMI\n"), '"app"')
        contains(shell.type("GET k\n"), '"nine"')
        server.call("ACL", "SETUSER", "app", "resetpass", ">new")
        eventually(lambda: info(server, "clients")["connected_clients"] == "2", "the monitor is still connected")
        disconnect_others(server)
        contains(shell.type("FLUSHDB\n"), "the command was not sent")
        contains(shell.type("AUTH app new\n"), "OK")
        contains(shell.type("GET k\n"), '"nine"')
        contains(shell.type("FLUSHDB\n"), "OK")
    equal(server.call("GET", "precious"), b"1")


@scenario(only_marline=True, quick=True)
def the_shell_does_not_run_the_rest_of_a_lost_transaction(server):
    server.call("SET", "precious", 1)
    with contextlib.closing(Shell(server)) as shell:
        shell.type("MULTI\n")
        disconnect_others(server)
        contains(shell.type("FLUSHDB\n"), "MULTI and WATCH have ended")
        contains(shell.type("GET precious\n"), '"1"')
        shell.type("WATCH precious\n")
        shell.type("MONITOR\n", until=b"OK")
        contains(shell.type("\x03"), "MULTI and WATCH have ended")
        contains(shell.type("FLUSHDB\n"), "the command was not sent")
    _, messages = marline("cli", "-p", server.port, input=b"PING\nMULTI\nDEL precious\n", code=1)
    contains(messages, b"line 2: MULTI without EXEC")


@scenario(only_marline=True, quick=True)
def the_exit_code_of_the_cli_shows_whether_every_command_has_succeeded(server):
    def cli(*options, **more):
        return marline("cli", "-p", server.port, *options, **more)

    for options in ([], ["--json"], ["--pipe"]):
        cli(*options, input=b"MULTI\nSET k 1\nINCR k\nEXEC\n")
        cli(*options, input=b"MULTI\nSET k a\nINCR k\nEXEC\n", code=1)
    contains(cli(input=b"WATCH k\nSET k 1\nMULTI\nDEL k\nEXEC\n", code=1)[1], b"line 5: a watched key has changed")
    contains(cli(input=b"CLIENT REPLY OFF\nSET k 2\n", code=1)[1], b"line 1: CLIENT REPLY is not sent")
    expect(server, ("GET k", b"2"), ("HSET job error boom id 7", 2))
    equal(cli("--json", "HGETALL", "job")[0], b'{"error":"boom","id":"7"}\n')
    contains(marline("feed", "s", "-p", server.port, "--maxlen", 2**63, code=2)[1], b"too large")


@scenario(only_marline=True, quick=True)
def feed_fails_if_it_is_stopped_within_a_line(server):
    with Tool(server, "feed", "s", stdin=subprocess.PIPE) as tool, tool.process.stdin as stdin:
        stdin.write(b"a whole line\nhalf")
        stdin.flush()
        eventually(lambda: server.call("XLEN", "s"), "the line is missing")
        tool.process.terminate()
        equal(tool.process.wait(patience(10)), 1, "exit code")
        contains(tool.messages, "stopped within a line")


@scenario(only_marline=True, quick=True)
def only_the_option_x_reads_an_argument_from_stdin(server):
    def cli(*words):
        return marline("cli", "-p", server.port, *words, input=b"input")[0]

    expect(server, ("XADD s 1 f v", b"1-0"), ("ZADD z 0 a", 1))
    equal([cli("xrevrange", "s", "+", "-"), cli("ZREVRANGEBYLEX", "z", "+", "-")], [b"1-0\nf\nv\n", b"a\n"])
    cli("-x", "set", "piped")
    cli("--", "set", "literal", "-")
    cli("-x", "mset", "both", "-", "-")
    cli("set", "dashes", "--")
    cli("set", b"\xff", b"\xfe\n")
    values = server.call("MGET", "piped", "literal", "both", "-", "dashes", b"\xff")
    equal(values, [b"input", b"-", b"-", b"input", b"--", b"\xfe\n"])


@scenario(only_marline=True, quick=True)
def a_last_dash_is_refused_if_stdin_is_a_file_or_a_pipe(server, tmp_path):
    def cli(*words, **options):
        return marline("cli", "-p", server.port, *words, **options)[1].decode()

    (tmp_path / "value").write_text("input")
    with open(tmp_path / "value") as file:
        for stdin in ({"input": b"input"}, {"input": None, "stdin": file}):
            message = cli("set", "k", "-", code=2, **stdin)
            contains(message, "marline cli -x set")
            contains(message, "marline cli -- set")
    expect(server, ("EXISTS k", 0))
    equal(cli("set", "k", "-", input=None, stdin=subprocess.DEVNULL), "")
    equal(cli("set", "-", "v", input=b"input"), "")
    loop = f'while read -r k v; do "$0" cli -p {server.port} -- set "$k" "$v"; done'
    done = subprocess.run(["sh", "-c", loop, marline_binary()], input=b"a 1\nb -\nc 3\n", capture_output=True)
    equal([done.returncode, done.stderr], [0, b""])
    equal(server.call("MGET", "k", "-", "a", "b", "c"), [b"-", b"v", b"1", b"-", b"3"])


@scenario(only_marline=True, quick=True)
def lines_of_commands_may_end_in_cr(server):
    resp = b"*3\r\n$5\r\nRPUSH\r\n$1\r\nl\r\n$3\r\n\r\r\n\r\n"
    for modes, text, expected in [
        ([["--pipe"], []], b"RPUSH l a\rRPUSH l 'b c'\r", [b"a", b"b c"]),
        ([["--pipe"], []], b"RPUSH l a\rRPUSH l b\n", [b"a", b"b"]),
        ([["--pipe"], []], "RPUSH l a\r\rRPUSH l b\r\n".encode("utf-16"), [b"a", b"b"]),
        ([["--pipe"], []], b'RPUSH l "a\rb"\nRPUSH l c\n', [b"a\rb", b"c"]),
        ([["--pipe"]], b"RPUSH l a\r\n" + resp, [b"a", b"\r\r\n"]),
        ([["--pipe"]], resp, [b"\r\r\n"]),
    ]:
        for mode in modes:
            server.call("DEL", "l")
            marline("cli", "-p", server.port, *mode, input=text)
            equal(server.call("LRANGE", "l", 0, -1), expected, f"{mode} {text}")


@scenario(only_marline=True, quick=True)
def no_tool_panics_at_odd_arguments_or_a_full_disk(tmp_path):
    tools = "cli import export backup leave restore recover check balance work map jobs feed tls manual token nosuch"
    with open("/dev/full", "wb") as full:
        for tool in tools.split():
            contains(marline(tool, b"--\xff", code=2)[1], b"marline")
            marline(tool, "--nosuch", code=2, stderr=full)
        marline("manual", code=1, stdout=full)
        (tmp_path / "keys").write_text(f"k1 HS256 issuer {'s' * 40}\n")
        (tmp_path / "keys").chmod(0o600)
        token = "token", "--user", "u", "--scope", "all", "--key-file", tmp_path / "keys"
        marline(*token)
        contains(marline(*token, code=1, stdout=full)[1], b"No space left")


@scenario(only_marline=True, quick=True)
def the_output_of_map_keeps_links_pipes_permissions_and_other_files(server, tmp_path):
    def write(name, code=0):
        process = start([server], "copy", "--input", "-", "--output", tmp_path / name, stdin=subprocess.PIPE)
        process.stdin.write(b"new\n")
        return finish(process, code)

    for name in ("private", "private.tmp", "target", "linked"):
        (tmp_path / name).write_text("old content\n")
    (tmp_path / "private").chmod(0o640)
    (tmp_path / "link").symlink_to("target")
    (tmp_path / "dangling").symlink_to("created")
    (tmp_path / "hard").hardlink_to(tmp_path / "linked")
    os.mkfifo(tmp_path / "pipe")
    (tmp_path / "marked").write_text("x")
    os.setxattr(tmp_path / "marked", "user.origin", b"kept")
    with Worker([server], "copy", "cat"), open(os.open(tmp_path / "pipe", os.O_RDONLY | os.O_NONBLOCK)) as pipe:
        for name in ("private", "link", "dangling", "hard", "pipe", "marked", "n" * 255):
            write(name)
        equal([pipe.read(), write("/dev/stdout")[0]], ["new\n"] * 2)
        contains(write("/dev/full", code=1)[1], "--resume")
        contains(write(".", code=1)[1], "Is a directory")
    equal({(tmp_path / name).read_text() for name in ("private", "target", "created", "linked", "n" * 255)}, {"new\n"})
    equal(((tmp_path / "marked").read_text(), os.getxattr(tmp_path / "marked", "user.origin")), ("new\n", b"kept"))
    equal((tmp_path / "private.tmp").read_text(), "old content\n")
    equal(stat.S_IMODE((tmp_path / "private").stat().st_mode), 0o640)
    check((tmp_path / "link").is_symlink() and (tmp_path / "pipe").is_fifo(), "a link or a pipe is replaced")
    equal(list(tmp_path.glob(".*")), [], "temporary files")


@scenario(only_marline=True)
def a_terminated_map_leaves_the_old_output_and_no_other_file(server, tmp_path):
    (tmp_path / "out").write_text("old\n")
    for ending, code in ((signal.SIGTERM, -signal.SIGTERM), (signal.SIGHUP, -signal.SIGHUP), (signal.SIGINT, 130)):
        # Under nohup, the tool would inherit an ignored SIGHUP.
        options = {"stdin": subprocess.PIPE, "preexec_fn": lambda: signal.signal(signal.SIGHUP, signal.SIG_DFL)}
        with start([server], "absent", "--input", "-", "--output", tmp_path / "out", **options) as process:
            eventually(lambda: len(os.listdir(tmp_path)) == 2, "there is no temporary file")
            server.process.send_signal(signal.SIGSTOP)
            time.sleep(0.1)
            # Without a reply of the node, only the second Ctrl-C ends the tool.
            while process.poll() is None:
                process.send_signal(ending)
                time.sleep(0.05)
            server.process.send_signal(signal.SIGCONT)
            equal(process.returncode, code, "exit code")
        equal({path.name: path.read_text() for path in tmp_path.iterdir()}, {"out": "old\n"})


@scenario(only_marline=True, counts_writes=True)
def slots_and_workers_that_share_a_pipe_print_whole_lines(server):
    sent = [b"%04d" % number * 75 for number in range(6000)]
    with server.connect() as client:
        list(client.pipeline([("XADD", "in", "*", "line", line) for line in sent]))
    arguments = "work", "--stream", "in", "g", "--slots", 2, "--", "sed", "s/q/q/"
    with (
        open(server.home / "out", "wb") as out,
        subprocess.Popen(["cat"], stdin=subprocess.PIPE, stdout=out) as cat,
        Tool(server, *arguments, stdout=cat.stdin) as one,
        Tool(server, *arguments, stdout=cat.stdin) as other,
    ):
        eventually(lambda: "running" in one.messages and "running" in other.messages, "a worker does not start")
        eventually(lambda: server.call("XINFO", "GROUPS", "in")[0][-1] == 0, "entries are left")
        one.stop()
        other.stop()
    equal(sorted((server.home / "out").read_bytes().splitlines()), sent)


@scenario(only_marline=True, quick=True)
def half_a_line_of_a_program_that_fails_is_no_result(server):
    server.call("XADD", "in", "*", "line", "a")
    program = "read line; printf 'whole\\nhalf'; kill -9 $$"
    with Tool(server, "work", "--stream", "in", "g", "--into", "out", "--", "sh", "-c", program) as worker:
        eventually(lambda: "will be started again" in worker.messages, "the program does not fail")
        worker.stop()
    equal(set(lines(server, "out")), {b"whole"})


@scenario(only_marline=True)
def output_that_has_no_lines_reaches_stdout_unchanged(server):
    server.call("XADD", "in", "*", "line", "a")
    path = server.home / "out"

    def output(name, script, is_done):
        words = "work", "--stream", "in", name, "--", "sh", "-c", script
        with open(path, "wb") as out, Tool(server, *words, stdout=out) as worker:
            eventually(lambda: "running" in worker.messages, "the worker does not start")
            eventually(is_done, "the output is missing")
            worker.stop()
        return path.read_bytes()

    equal(output("zeros", r"stdbuf -o0 tr '\n' '\0'", path.read_bytes), b"a\0")
    copy = server.home / "copy"
    packed = output("packed", f"tee {copy} | gzip", lambda: copy.exists() and copy.read_bytes())
    equal(gzip.decompress(packed), b"a\n")


@scenario(only_marline=True, quick=True)
def tools_fail_at_once_at_an_http_port(server, tmp_path):
    with Balancer([server]) as balancer:
        for port in (server.port + 100, balancer.port + 100):
            for tool, *words in (
                ["cli", "ping"],
                ["cli"],
                ["cli", "--pipe"],
                ["cli", "--cluster"],
                ["doctor"],
                ["feed", "s"],
                ["jobs"],
                ["map", "name", "--input", "-"],
                ["work", "name", "--", "cat"],
                ["work", "name", "--stream", "s", "--", "cat"],
                ["backup", tmp_path / "backup"],
            ):
                command = [marline_binary(), tool, "-p", str(port), *words]
                done = subprocess.run(command, input=b"PING\n", capture_output=True, timeout=patience(10))
                check(done.returncode != 0, f"{tool} {words} succeeds")
                check(re.search(rb"is for HTTP|looks like HTTP", done.stdout + done.stderr), f"{tool} {words}: {done}")
