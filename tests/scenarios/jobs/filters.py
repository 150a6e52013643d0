"""Filters that buffer their output lose no result when their stream worker is killed."""

import os
import re
import subprocess
import sys

from support.harness import equal, scenario
from support.live_data import Tool, lines
from support.server import eventually

FILTERS = {
    "grep": ["grep", "line"],
    "sed": ["sed", "-n", "/line/p"],
    "mawk": ["mawk", "-W", "interactive", "/line/"],
    "python": [sys.executable, "-I", "-c", "import sys\nfor it in sys.stdin: print(it, end='')"],
}


def worker(server, name, *program):
    return Tool(server, "work", name, "--stream", "in", "--into", name, "--", *program)


def wait_for_acknowledgement(server, name):
    """Adds lines until the group has acknowledged one."""

    def is_acknowledged():
        server.call("XADD", "in", "*", "line", f"line {server.call('XLEN', 'in')}")
        return server.call("XPENDING", "in", name)[1] not in (None, server.call("XRANGE", "in", "-", "+")[0][0])

    eventually(is_acknowledged, "no line is acknowledged", 30)


@scenario(only_marline=True, counts_writes=True, seconds=120)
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
        equal(lines(server, name)[: len(acknowledged)], acknowledged, name)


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
def the_terminal_of_a_filter_changes_no_byte(server):
    for name, line, program in [
        ("bytes", bytes(range(11, 256)) * 100 + b"\t\0\4\x1b[31m", ["cat"]),
        ("colours", b"a line", ["grep", "--color=auto", "line"]),
        ("json", b'{"a":[1,null,{}],"m":"m"}', ["jq", "., .m"]),
    ]:
        expected = subprocess.run(program, input=line + b"\n", capture_output=True, check=True).stdout.split(b"\n")[:-1]
        server.call("DEL", "in")
        server.call("XADD", "in", "*", "line", line)
        with worker(server, name, *program):
            eventually(lambda name=name, expected=expected: len(lines(server, name)) == len(expected), "no output")
        equal(lines(server, name), expected)
