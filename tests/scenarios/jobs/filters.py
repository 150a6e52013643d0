"""Filters that buffer their output lose no result when their stream worker is killed."""

import os
import re
import signal
import subprocess
import sys

from support.harness import contains, equal, scenario
from support.live_data import Tool, lines
from support.server import eventually, patience

COPY = "import sys\nfor it in sys.stdin: print(it, end='')"
# Programs that write each line when the worker asks for it.
PROMPT_FILTERS = {
    "grep": ["grep", "line"],
    "sed": ["sed", "-n", "/line/p"],
    "jq": ["jq", "-Rr", "."],
    "perl": ["perl", "-ne", "print"],
    "python": [sys.executable, "-c", COPY],
    "interactive-mawk": ["mawk", "-W", "interactive", "/line/"],
    "pipeline": ["sh", "-c", "grep line | sed -n p"],
}
FILTERS = {
    **PROMPT_FILTERS,
    "mawk": ["mawk", "/line/"],
    "isolated-python": [sys.executable, "-I", "-c", COPY],
    "greeting-python": [sys.executable, "-I", "-c", f"print('hello', flush=True)\n{COPY}"],
    "grep-without-variables": ["env", "-i", "grep", "line"],
}


def worker(server, name, *program):
    return Tool(server, "work", name, "--stream", "in", "--into", name, "--", *program)


def wait_for_acknowledgement(server, name):
    """Adds lines until the group has acknowledged one."""

    def is_acknowledged():
        server.call("XADD", "in", "*", "line", f"line {server.call('XLEN', 'in')} {'x' * 200}")
        return server.call("XPENDING", "in", name)[1] not in (None, server.call("XRANGE", "in", "-", "+")[0][0])

    eventually(is_acknowledged, "no line is acknowledged", 30)


@scenario(only_marline=True, counts_writes=True, seconds=240)
def acknowledged_lines_have_their_results_after_a_kill(server):
    for name, program in FILTERS.items():
        server.call("DEL", "in")
        server.call("XGROUP", "CREATE", "in", name, "0", "MKSTREAM")
        for number in range(100):
            server.call("XADD", "in", "*", "line", f"line {number}")
        with worker(server, name, *program):
            wait_for_acknowledgement(server, name)
        first_pending = server.call("XPENDING", "in", name)[1]
        acknowledged = [it[1][1] for it in server.call("XRANGE", "in", "-", b"(" + first_pending)]
        results = [line for line in lines(server, name) if line != b"hello"]
        equal(results[: len(acknowledged)], acknowledged, name)


@scenario(only_marline=True)
def a_result_is_stored_without_further_input(server):
    server.call("XADD", "in", "*", "line", "a line")
    for name, program in PROMPT_FILTERS.items():
        with worker(server, name, *program):
            eventually(lambda name=name: lines(server, name) == [b"a line"], f"{name} has no result")


@scenario(only_marline=True, counts_writes=True)
def the_line_of_a_rare_result_stays_pending_while_that_is_buffered(server):
    first = server.call("XADD", "in", "*", "line", "rare line")
    with worker(server, "rare", "env", "-i", "grep", "rare") as tool:
        while not re.search(rb"cmdstat_xautoclaim:calls=(?![012],)", server.call("INFO", "commandstats")):
            server.call("XADD", "in", "*", "line", "x" * 1000)
            server.call("BLPOP", "nothing", "0.05")
        equal([lines(server, "rare"), server.call("XPENDING", "in", "rare")[1]], [[], first])
        tool.stop()
    equal([lines(server, "rare"), server.call("XPENDING", "in", "rare")[0]], [[b"rare line"], 0])


@scenario(only_marline=True)
def a_program_without_output_keeps_running_with_a_limited_number_of_pending_lines(server):
    with server.connect() as client:
        list(client.pipeline([["XADD", "in", "*", "line", "x" * 100]] * 22_000))
    with worker(server, "count", "wc", "-l") as tool:

        def is_limited():
            groups = [dict(zip(it[::2], it[1::2], strict=True)) for it in server.call("XINFO", "GROUPS", "in")]
            return groups and groups[0][b"lag"] == 0 and groups[0][b"pending"] < 17_000

        eventually(is_limited, "too many lines are pending", 30)
        contains(tool.messages, "the program has printed nothing for 5000 lines")
        tool.stop()
    equal(lines(server, "count"), [b"22000"])


def add_rare_line(server, line):
    """Adds the line, and so many others that it cannot stay pending."""
    with server.connect() as client:
        list(client.pipeline([["XADD", "in", "*", "line", it] for it in [line, *["x" * 100] * 22_000]]))


def consumers(server, name):
    return [it[1].decode() for it in server.call("XINFO", "CONSUMERS", "in", name)]


def wait_for_note(server, name):
    """Waits until the group has received all lines, and has acknowledged the first of them."""

    def is_noted():
        groups = [dict(zip(it[::2], it[1::2], strict=True)) for it in server.call("XINFO", "GROUPS", "in")]
        last = server.call("XREVRANGE", "in", "+", "-", "COUNT", 1)[0][0]
        return groups and groups[0][b"last-delivered-id"] == last and 0 < groups[0][b"pending"] < 17_000

    eventually(is_noted, "too many lines are pending", 30)
    equal(sum(" unflushed " in it for it in consumers(server, name)), 1, "notes")


@scenario(only_marline=True, counts_writes=True)
def a_result_that_is_buffered_for_long_survives_a_kill_of_the_worker_and_a_trimmed_stream(server):
    program = ["env", "-i", "grep", "rare"]
    server.call("XADD", "in", "*", "line", "trimmed")
    add_rare_line(server, "rare line")
    with worker(server, "rare", *program):
        wait_for_note(server, "rare")
    equal([lines(server, "rare"), server.call("XTRIM", "in", "MAXLEN", 22_001)], [[], 1])
    with worker(server, "rare", *program) as tool:
        eventually(lambda: "repeating the lines after" in tool.messages, "the group is not rewound", 30)
        wait_for_note(server, "rare")
        tool.stop()
    equal([lines(server, "rare"), consumers(server, "rare")[1:]], [[b"rare line"], []])


@scenario(only_marline=True, counts_writes=True)
def a_worker_notes_its_lines_again_after_another_one_has_removed_its_note(server):
    program = ["--ok-exit", "0,1", "--", "env", "-i", "grep", "rare"]
    arguments = ["work", "rare", "--stream", "in", "--into", "rare", *program]
    add_rare_line(server, "no result")
    with Tool(server, *arguments) as paused:
        wait_for_note(server, "rare")
        paused.process.send_signal(signal.SIGSTOP)
        with Tool(server, *arguments) as other:
            eventually(lambda: "repeating the lines after" in other.messages, "the group is not rewound", 30)
            other.stop()
        paused.process.send_signal(signal.SIGCONT)
        add_rare_line(server, "rare line")
        wait_for_note(server, "rare")
    with Tool(server, *arguments) as last:
        eventually(lambda: "repeating the lines after" in last.messages, "the group is not rewound", 30)
        wait_for_note(server, "rare")
        last.stop()
    equal(lines(server, "rare"), [b"rare line"])


@scenario(only_marline=True, counts_writes=True)
def many_lines_of_a_dead_worker_are_taken_over_without_pauses(server):
    """A hundred lines every two seconds would take five minutes."""
    with server.connect() as client:
        list(client.pipeline([["XADD", "in", "*", "line", number] for number in range(15_000)]))
        client.call("XGROUP", "CREATE", "in", "copy", 0)
        while client.call("XREADGROUP", "GROUP", "copy", "dead", "STREAMS", "in", ">"):
            pass
    with worker(server, "copy", "cat"):
        eventually(lambda: server.call("XLEN", "copy") >= 15_000, "lines are missing", 40)
    equal(sorted(map(int, lines(server, "copy"))), list(range(15_000)))


@scenario(only_marline=True)
def a_worker_without_the_permissions_for_notes_exits_before_it_reads_a_line(server):
    add_rare_line(server, "rare line")
    for command in ("xgroup|createconsumer", "xgroup|setid", "xinfo|consumers", "xrange"):
        equal(server.call("ACL", "SETUSER", "default", f"-{command}"), "OK")
        with worker(server, "count", "wc", "-l") as tool:
            equal(tool.process.wait(patience(20)), 1, command)
            contains(tool.messages, f"may not run {command.upper().replace('|', ' ')}")
        equal(server.call("ACL", "SETUSER", "default", f"+{command}"), "OK")
    with worker(server, "count", "wc", "-l") as tool:
        eventually(lambda: server.call("XINFO", "GROUPS", "in"), "there is no group")
        eventually(lambda: server.call("XINFO", "GROUPS", "in")[0][-1] == 0, "the worker stalls", 30)
        tool.stop()
    equal(lines(server, "count"), [b"22001"])


@scenario(only_marline=True, counts_writes=True)
def a_result_that_is_buffered_for_long_survives_a_crash_of_the_program(server, tmp_path):
    script = f"""import os, sys
for line in sys.stdin:
    if line == 'crash\\n' and not os.path.exists('{tmp_path}/crashed'):
        os.mkdir('{tmp_path}/crashed')
        os._exit(1)
    if line.startswith('rare'):
        print(line, end='', flush=line == 'rare end\\n')
"""
    add_rare_line(server, "rare line")
    for line in ("crash", "rare end"):
        server.call("XADD", "in", "*", "line", line)
    with worker(server, "rare", sys.executable, "-I", "-c", script):
        eventually(lambda: lines(server, "rare"), "no result", 30)
    equal(lines(server, "rare"), [b"rare line", b"rare end"])


@scenario(only_marline=True, counts_writes=True)
def the_note_of_a_running_worker_repeats_nothing_and_ends_when_its_program_prints(server):
    program = [sys.executable, "-I", "-c", "import sys\nfor it in sys.stdin: it[0] == 'x' or print(it, end='')"]
    add_rare_line(server, "first")
    with worker(server, "rare", *program):
        wait_for_note(server, "rare")
        with worker(server, "rare", *program) as other:
            # Each worker looks for silent ones every two seconds.
            calls = rb"cmdstat_xautoclaim:calls=(?!1?\d,)"
            eventually(lambda: re.search(calls, server.call("INFO", "commandstats")), "no search", 40, 0.5)
            equal("repeating" in other.messages, False, "whether the other worker has repeated lines")
            other.stop()

        def has_no_note():
            server.call("XADD", "in", "*", "line", "y" * 20_000)
            return not any(" unflushed " in it for it in consumers(server, "rare"))

        eventually(has_no_note, "the note stays", 30, 0.2)
    equal(lines(server, "rare").count(b"first"), 1)


@scenario(only_marline=True, counts_writes=True, seconds=120)
def lines_are_not_acknowledged_while_their_output_waits(server):
    """The worker's stdout is a full pipe. An acknowledgement would precede the second renewal of the lines."""
    reader, writer = os.pipe()
    server.call("XADD", "in", "*", "line", "x" * 200_000)
    with Tool(server, "work", "copy", "--stream", "in", "--", "cat", stdout=writer):
        while not re.search(rb"cmdstat_xautoclaim:calls=(?![01],)", server.call("INFO", "commandstats")):
            server.call("XADD", "in", "*", "line", "later")
            server.call("BLPOP", "nothing", "0.2")
        equal(server.call("XPENDING", "in", "copy")[1], server.call("XRANGE", "in", "-", "+")[0][0])
    os.close(reader)
    os.close(writer)


@scenario(only_marline=True, quick=True)
def the_stored_bytes_are_those_of_a_pipe(server):
    for name, line, program in [
        ("bytes", bytes(range(11, 256)) * 100 + b"\t\0\4\x1b[31m", ["cat"]),
        ("colours", b"a line", ["grep", "--color=auto", "line"]),
        ("json", b'{"a":[1,null,{}],"m":"m"}', ["jq", "., .m"]),
        ("redis-cli", b"EXISTS in", ["redis-cli", "-p", str(server.port)]),
        ("isatty", b"", ["sh", "-c", "read -r _; [ -t 1 ]; echo $? $TERM $NO_COLOR; cat"]),
    ]:
        server.call("DEL", "in")
        server.call("XADD", "in", "*", "line", line)
        expected = subprocess.run(program, input=line + b"\n", capture_output=True, check=True).stdout.split(b"\n")[:-1]
        with worker(server, name, *program):
            eventually(lambda name=name, expected=expected: len(lines(server, name)) == len(expected), "no output")
        equal(lines(server, name), expected)
