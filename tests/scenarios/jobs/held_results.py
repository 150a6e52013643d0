"""A stream worker warns of a program that holds its results back, and `--terminal` lets it print them at once."""

import contextlib
import sys

from support.harness import check, contains, equal, scenario
from support.live_data import Tool, lines
from support.server import eventually, patience

COPY = "import sys\nfor it in sys.stdin: print(it, end='')"
BUFFERING = {
    "ruby": ["ruby", "-ne", "print"],
    "python": [sys.executable, "-I", "-c", COPY],
    "grep": ["env", "-i", "grep", "line"],
}
WARNING = "must flush each line"


def worker(server, name, program, *options):
    return Tool(server, "work", name, "--stream", "in", "--into", name, *options, "--", *program)


@scenario(only_marline=True)
def a_program_that_holds_results_back_causes_one_warning(server):
    """With 1,000 lines, the programs print some buffers and keep the rest."""
    programs = {**BUFFERING, "greeting": [sys.executable, "-I", "-c", f"print('hello', flush=True)\n{COPY}"]}
    for count in (3, 1000):
        with server.connect() as client, contextlib.ExitStack() as stack:
            client.call("FLUSHALL")
            list(client.pipeline([["XADD", "in", "*", "line", f"the line number {it}"] for it in range(count)]))
            prompt = stack.enter_context(worker(server, "prompt", ["cat"]))
            eventually(lambda: lines(server, "prompt"), "cat has no result")
            for tool in [stack.enter_context(worker(server, *it)) for it in programs.items()]:
                eventually(lambda tool=tool: "--terminal" in tool.messages, "there is no warning", 30)
                tool.stop()
                equal(tool.messages.count(WARNING), 1)
            check(WARNING not in prompt.messages, "a program that flushes causes a warning")


@scenario(only_marline=True)
def with_a_terminal_results_arrive_at_once_and_unchanged(server):
    line = b'{"line":"\xc3\xa4"}'
    server.call("XADD", "in", "*", "line", line)
    for name, program in {**BUFFERING, "jq": ["jq", "-c", "."]}.items():
        with worker(server, name, program, "--terminal", "--slots", 3, "--ok-exit", "0,1") as tool:
            eventually(lambda name=name: lines(server, name), f"{name} has no result")
            tool.stop()
        equal([lines(server, name), server.call("XPENDING", "in", name)[0]], [[line], 0], name)


@scenario(only_marline=True)
def a_terminal_is_refused_for_jobs_and_windows(server):
    for options, text in (([], "requires --stream"), (["--stream", "in", "--window", "1s"], "cannot be combined")):
        with Tool(server, "work", "name", "--terminal", *options, "--", "cat") as tool:
            equal(tool.process.wait(patience(10)), 2)
            contains(tool.messages, f"--terminal {text}")
