"""Filters, pipelines and programs that buffer lose no line when they or their stream worker are killed."""

import os
import re
import subprocess
import sys

from support.harness import check, contains, equal, scenario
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


def worker(server, name, *program, options=()):
    return Tool(server, "work", name, "--stream", "in", "--into", name, *options, "--", *program)


def add(server, texts):
    with server.connect() as client:
        list(client.pipeline([["XADD", "in", "*", "line", it] for it in texts]))


def group(server):
    """The fields of the only group, once a worker has created it."""
    groups = server.call("XINFO", "GROUPS", "in")
    return dict(zip(groups[0][::2], groups[0][1::2], strict=True)) if groups else {}


def wait_for_group(server, **expected):
    def has_fields():
        fields = group(server)
        return all(fields.get(name.encode()) == value for name, value in expected.items())

    eventually(has_fields, f"the group has not reached {expected}", 40)


def wait_for_searches(server, count):
    """Waits until the workers have searched for the lines of silent ones, which each does every two seconds."""

    def searches():
        found = re.search(rb"cmdstat_xautoclaim:calls=(\d+)", server.call("INFO", "commandstats"))
        return int(found[1]) if found else 0

    before = searches()
    eventually(lambda: searches() >= before + count, "the workers do not search", 40, 0.2)


@scenario(only_marline=True, counts_writes=True, seconds=240)
def acknowledged_lines_have_their_results_after_a_kill(server):
    sent = [b"line %03d" % number for number in range(100)]
    for name, program in {**FILTERS, "sort": ["sort"]}.items():
        server.call("DEL", "in")
        add(server, sent)
        with worker(server, name, *program, options=["--batch-lines", 40]):
            wait_for_group(server, lag=0, pending=20)
        results = [line for line in lines(server, name) if line != b"hello"]
        equal(results[:80], sent[:80], name)


@scenario(only_marline=True, counts_writes=True, seconds=120)
def a_pipeline_loses_no_line_when_its_worker_is_killed(server, tmp_path):
    """Its first stage reads every line at once, and the second one stalls after ten of them."""
    done, gate = tmp_path / "done", tmp_path / "gate"
    done.touch()
    stage = f'while read -r it; do echo "$it" >> {done}; [ "$it" != 9 ] || [ -e {gate} ] || sleep 1000; done'
    arguments = "work", "copy", "--stream", "in", "--", "sh", "-c", f"cat | {stage}"
    add(server, range(100))
    with Tool(server, *arguments):
        for first in range(100, 600, 100):
            wait_for_group(server, lag=0)
            add(server, range(first, first + 100))
        eventually(lambda: "9" in done.read_text().split(), "the pipeline does not run")
        wait_for_searches(server, 2)
    gate.touch()
    with Tool(server, *arguments) as tool:
        eventually(lambda: set(map(int, done.read_text().split())) == set(range(600)), "lines are missing", 40)
        tool.stop()
    equal(group(server)[b"pending"], 0, "pending lines")


@scenario(only_marline=True, counts_writes=True)
def a_pipeline_that_succeeds_after_a_crash_of_its_first_stage_gets_its_lines_again(server, tmp_path):
    first_stage = f"if mkdir {tmp_path}/crashed; then head -c 6 > /dev/null; exit 1; else cat; fi"
    add(server, "abc")
    with worker(server, "copy", "sh", "-c", f"{first_stage} | cat") as tool:
        eventually(lambda: lines(server, "copy") == [b"a", b"b", b"c"], "lines are missing", 20)
        contains(tool.messages, "it has exited before the end of its input")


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
def a_batch_ends_after_its_number_of_lines(server):
    add(server, ["x" * 100] * 22_000)
    with worker(server, "count", "wc", "-l") as tool:
        wait_for_group(server, lag=0, pending=2000)
        tool.stop()
    equal([lines(server, "count"), group(server)[b"pending"]], [[b"10000", b"10000", b"2000"], 0])


@scenario(only_marline=True)
def a_batch_ends_after_its_time(server):
    add(server, "ba")
    with worker(server, "sorted", "sort", options=["--batch-time", "1s"]):
        wait_for_group(server, lag=0, pending=0)
        equal(lines(server, "sorted"), [b"a", b"b"])


@scenario(only_marline=True, quick=True)
def invalid_limits_of_a_batch_are_refused(server):
    for options, text in (
        (["--batch-lines", 0], "1 to 100000 lines"),
        (["--batch-time", 5], "is not a time"),
        (["--batch-time", "5s", "--window", "1s"], "cannot be combined"),
    ):
        with worker(server, "copy", "cat", options=options) as tool:
            equal(tool.process.wait(patience(10)), 2, options)
            contains(tool.messages, text)


@scenario(only_marline=True, counts_writes=True)
def a_result_that_is_buffered_for_long_survives_a_kill_of_the_worker_and_a_trimmed_stream(server):
    program, options = ["env", "-i", "grep", "rare"], ["--ok-exit", "0,1"]
    add(server, ["trimmed", "rare line", *["x" * 100] * 5000])
    with worker(server, "rare", *program, options=options):
        wait_for_group(server, lag=0)
    equal([lines(server, "rare"), server.call("XTRIM", "in", "MAXLEN", 5001)], [[], 1])
    with worker(server, "rare", *program, options=[*options, "--batch-time", "1s"]):
        wait_for_group(server, pending=0)
    equal(lines(server, "rare"), [b"rare line"])


@scenario(only_marline=True, counts_writes=True, seconds=120)
def a_program_keeps_its_lines_while_it_runs_after_the_end_of_its_input(server, tmp_path):
    add(server, "a")
    script = f"cat; until [ -e {tmp_path}/gate ]; do sleep 0.1; done"
    with worker(server, "copy", "sh", "-c", script, options=["--batch-lines", 1]):
        eventually(lambda: lines(server, "copy"), "there is no result")
        with worker(server, "copy", "cat"):
            wait_for_searches(server, 8)
            (tmp_path / "gate").touch()
            wait_for_group(server, pending=0)
    equal(lines(server, "copy"), [b"a"])


@scenario(only_marline=True, counts_writes=True)
def a_worker_with_short_batches_takes_over_the_lines_of_a_dead_one(server):
    add(server, ["left"])
    server.call("XGROUP", "CREATE", "in", "copy", 0)
    entry = server.call("XREADGROUP", "GROUP", "copy", "dead", "STREAMS", "in", ">")[0][1][0][0]
    server.call("XCLAIM", "in", "copy", "dead", 0, entry, "IDLE", 10_001, "JUSTID")
    add(server, range(20))
    with worker(server, "copy", "cat", options=["--batch-lines", 1]):
        wait_for_group(server, lag=0, pending=0)
    check(b"left" in lines(server, "copy")[:20], "new lines have kept the worker from the search")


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
    add(server, ["rare line", *["x" * 100] * 5000, "crash", "rare end"])
    with worker(server, "rare", sys.executable, "-I", "-c", script):
        eventually(lambda: b"rare end" in lines(server, "rare"), "no result", 30)
    equal(lines(server, "rare"), [b"rare line", b"rare end"])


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


@scenario(only_marline=True)
def a_line_that_always_fails_is_soon_repeated_alone_until_it_is_deleted(server):
    add(server, ["a", "b", "c", "bad", "d"])
    with worker(server, "copy", "sed", "/bad/Q1", options=("--batch-lines", 4)) as tool:

        def first_pending():
            pending = server.call("XPENDING", "in", "copy")
            return isinstance(pending, list) and pending[1]

        [bad] = [number for number, fields in server.call("XRANGE", "in", "-", "+") if b"bad" in fields]
        eventually(lambda: first_pending() == bad, "the lines before the bad one stay pending", 30)
        equal(server.call("XDEL", "in", bad), 1)
        eventually(lambda: b"d" in lines(server, "copy"), "the later line does not arrive", 30)
        contains(tool.messages, "removed from in before they were processed: 1")
