"""`marline work`, `map` and `jobs`: programs that share the work of a cluster, with workers and leaders that die, and with
programs that fail in every way."""

import contextlib
import os
import re
import signal
import subprocess
import time

from support.cluster import Cluster
from support.harness import check, contains, equal, run, scenario
from support.jobs import Worker, addresses, directory, finish, start
from support.server import ROOT, eventually, marline_binary, patience

WORDS = "the marline is a line of two strands which sailors wind around a rope".split()
# Seconds of a `sleep` that is found by its command line, also while other scenarios run.
LONG = f"1000.{os.getpid()}"


def jobs(nodes, *args, **options):
    return run(marline_binary(), "jobs", *addresses(*nodes), *args, **options)


def job_id(process):
    """The id in the first message of `marline map`."""
    return process.stderr.readline().decode().split()[2]


def texts(count, lines=2000):
    """Texts with lines of different lengths, of which the last one does not end."""
    def line(number):
        return " ".join(WORDS[(number * step) % len(WORDS)] for step in range(number % 11))
    return {f"{number % 3}/{number}.{'gz' if number % 4 == 0 else 'txt'}":
            "\n".join(line(number + at) for at in range(lines)) + " end" for number in range(count)}


@scenario(only_marline=True, seconds=60)
def words_in_a_directory_are_counted_like_sort_and_uniq(_server):
    """Plain and compressed files, which are cut in the middle of lines; the counts are printed and become keys."""
    count, total = ["sh", "-c", "tr ' ' '\\n' | sort | uniq -c"], ["awk", '{n[$2] += $1} END {for (w in n) print w "\\t" n[w]}']
    with Cluster(shards=4) as cluster, directory(texts(9)) as files, contextlib.ExitStack() as stack:
        for _ in range(2):
            stack.enter_context(Worker(cluster.nodes, "count", *count))
        stack.enter_context(Worker(cluster.nodes, "total", *total))
        expected = run("sh", "-c", f"find {files} -type f | while read -r file; do (zcat -f \"$file\"; echo); done "
                       f"| tr ' ' '\\n' | grep -v '^$' | sort | uniq -c | awk '{{print $2 \"\\t\" $1}}' | sort")
        output, _ = finish(start(cluster.nodes, "count", "--input", files, "--split", "7kb", "--reduce", "total"))
        lines = [line for line in output.splitlines(True) if not line.startswith("\t")]
        equal("".join(sorted(lines)), expected, "word counts")
        finish(start(cluster.nodes, "count", "--input", files, "--reduce", "total", "--into", "words:"))
        for line in expected.splitlines():
            word, number = line.split("\t")
            equal(cluster.nodes[1].call("GET", f"words:{word}"), number.encode(), word)


@scenario(only_marline=True, seconds=90, counts_writes=True)
def killed_workers_and_leaders_change_no_result(_server):
    """One worker is killed, one is stopped and continues after its tasks were taken over, and the leader is killed."""
    files = {f"{number:03}": f"{number}\n" * 50 for number in range(60)}
    program = ["sh", "-c", "sleep 0.3; cat; echo $MARLINE_TASK"]
    with Cluster() as cluster, directory(files) as path, Worker(cluster.nodes, "slow", *program, options=["--slots", 4]), \
            Worker(cluster.nodes, "slow", *program) as killed, Worker(cluster.nodes, "slow", *program) as stopped:
        process = start(cluster.nodes, "slow", "--input", path)
        job = job_id(process)
        time.sleep(0.7)
        killed.send(signal.SIGKILL)
        stopped.send(signal.SIGSTOP)
        leader = cluster.busiest_leader()
        leader.kill()
        time.sleep(1)
        leader.start()
        output, _ = finish(process)
        stopped.send(signal.SIGCONT)
        equal(output, "".join(f"{content}{number}\n" for number, content in enumerate(files.values())), "output")
        contains(jobs(cluster.nodes, "show", job), "finished: 60\n")


@scenario(only_marline=True, seconds=60, alone=True)
def programs_that_fail_are_named_and_do_not_stop_the_others(server):
    """Each input is a script that fails in its own way; the results of the others arrive."""
    scripts = {
        "0-good": "echo good",
        "1-hangs": "sleep 1000",
        "2-floods-stderr": "head -c 3000000 /dev/zero | tr '\\0' 'e' >&2; echo flooded",
        "3-ignores-sigterm": "[ $MARLINE_ATTEMPT = 1 ] || exit 4; trap '' TERM; while :; do sleep 1; done",
        "4-without-final-newline": "printf end",
        "5-exits": "echo why >&2; exit 3",
        "6-uses-memory": "dd if=/dev/zero of=/dev/null bs=1G count=1",
        "7-damaged.gz": "echo never",
        "8-good.gz": "echo unpacked",
        "9-background": "sleep 1000 > /dev/null 2>&1 & echo started",
    }
    with directory(scripts) as path, Worker([server], "run", "sh", options=["--stall-limit", 1, "--memory", "100mb", "--slots", 8]):
        damaged = path / "7-damaged.gz"
        damaged.write_bytes(damaged.read_bytes()[:-9])
        process = start([server], "run", "--input", path)
        job = job_id(process)
        output, messages = finish(process, code=1)
        equal(output, "good\nflooded\nend\nunpacked\nstarted\n", "output")
        for name, reason in (("1-hangs", "no progress for 1 s"), ("3-ignores-sigterm", "exit code 4"),
                             ("5-exits", "exit code 3"), ("6-uses-memory", "(memory limit: 100 MiB)"),
                             ("7-damaged.gz", "damaged gzip file")):
            check(re.search(f"task {name[0]} has failed: .*{name}: .*{re.escape(reason)}", messages), f"{name} is missing in {messages}")
        contains(messages, "5 tasks failed")
        equal(jobs([server], "log", job, "5").count(": why\nwhy\n"), 4, "attempts")
        equal(jobs([server], "log", job, "3").count("no progress for 1 s"), 1, "attempts without progress")
        contains(jobs([server]), "failed")
        for name in scripts:
            (path / name).write_text("echo changed\n")
        contains(jobs([server], "retry", job), "repeating 5 tasks")
        _, messages = finish(start([server], "--resume", job), code=1)
        equal(messages.count(": the file has changed since the job was started"), 5, "changed files")


@scenario(only_marline=True, seconds=60)
def interrupted_jobs_are_resumed_cancelled_and_repeated(server):
    with directory({str(number): f"{number}\n" for number in range(6)}) as path:
        gate = path.parent / f"{path.name}.gate"
        program = ["sh", "-c", f"test -e {gate} && cat"]
        process = start([server], "gated", "--input", path)
        job = job_id(process)
        contains(process.stderr.readline().decode(), "no worker offers 'gated'")
        process.send_signal(signal.SIGINT)
        _, messages = finish(process, code=130)
        contains(messages, f"marline map --resume {job}")
        with Worker([server], "gated", *program, options=["--slots", 6]):
            _, messages = finish(start([server], "--resume", job), code=1)
            contains(messages, "6 tasks failed")
            gate.touch()
            try:
                contains(jobs([server], "retry", job), "repeating 6 tasks")
                result = path.parent / f"{path.name}.result"
                finish(start([server], "--resume", job, "--output", result))
                equal(result.read_text(), "0\n1\n2\n3\n4\n5\n", "result")
                result.unlink()
            finally:
                gate.unlink()
            _, messages = finish(start([server], "--resume", job), code=1)
            contains(messages, "already delivered")
        with Worker([server], "sleep", "sleep", LONG):
            process = start([server], "sleep", "--input", path)
            job = job_id(process)
            eventually(lambda: processes(f"sleep {LONG}"), "no program runs")
            contains(jobs([server], "cancel", job), "was cancelled")
            _, messages = finish(process, code=1)
            contains(messages, f"{job} was cancelled")
            eventually(lambda: not processes(f"sleep {LONG}"), "the programs are still running")
        equal(server.call("XLEN", "marline:tasks:{sleep}"), 0, "tasks")


def processes(command):
    found = subprocess.run(["pgrep", "-f", f"^{command}$"], stdout=subprocess.PIPE, check=False)
    return found.stdout.split()


@scenario(only_marline=True, seconds=60)
def a_task_is_set_aside_after_three_workers_have_died_with_it(server):
    """A client without heartbeats takes the place of the workers. Afterwards the results of a resumed job are reduced."""
    tasks = "marline:tasks:{cat}"
    with directory({"a": "a\n", "b": "b\n"}) as path:
        process = start([server], "cat", "--input", path, "--reduce", "tac")
        job = job_id(process)
        entry = server.call("XREADGROUP", "GROUP", "workers", "dead", "COUNT", 1, "BLOCK", 60_000, "STREAMS", tasks, ">")[0][1][0][0]
        server.call("XCLAIM", tasks, "workers", "dead", 0, entry, "IDLE", 10_001, "RETRYCOUNT", 3, "JUSTID")
        with Worker([server], "cat", "cat"), Worker([server], "tac", "tac"):
            _, messages = finish(process, code=1)
            contains(messages, "task 0 has failed: 3 workers ended or were unreachable while they ran it, the last one: dead")
            jobs([server], "retry", job)
            equal(finish(start([server], "--resume", job))[0], "b\na\n", "output")


@scenario(only_marline=True, seconds=60)
def a_worker_that_stops_leaves_a_task_of_which_it_does_not_know(server):
    """As after a lost reply: another client takes a task in its name."""
    tasks = "marline:tasks:{cat}"
    with directory({str(number): f"{number}\n" for number in range(3)}) as path:
        with Worker([server], "cat", "cat", options=["--slots", 1]) as worker:
            worker.send(signal.SIGSTOP)
            process = start([server], "cat", "--input", path)
            consumer = f"{os.uname().nodename}:{worker.process.pid}:1"
            entry = server.call("XREADGROUP", "GROUP", "workers", consumer, "COUNT", 1, "BLOCK", 60_000, "STREAMS", tasks, ">")[0][1][0][0]
            worker.send(signal.SIGTERM)
            worker.send(signal.SIGCONT)
            equal(worker.process.wait(patience(10)), 0, "exit code")
        equal([entry], [pending[0] for pending in server.call("XPENDING", tasks, "workers", "-", "+", 10)], "pending tasks")
        server.call("XCLAIM", tasks, "workers", consumer, 0, entry, "IDLE", 10_001, "JUSTID")
        with Worker([server], "cat", "cat"):
            equal(finish(process)[0], "0\n1\n2\n", "output")


@scenario(only_marline=True, seconds=60)
def programs_end_with_a_killed_worker(server):
    with directory({"a": "a\n"}) as path, Worker([server], "nap", "sh", "-c", f"sleep {LONG} | sleep {LONG}") as worker:
        process = start([server], "nap", "--input", path)
        eventually(lambda: len(processes(f"sleep {LONG}")) == 2, "the program has not started")
        worker.send(signal.SIGKILL)
        eventually(lambda: not processes(f"sleep {LONG}"), "the program is still running")
        process.kill()
        process.communicate()


@scenario(only_marline=True, seconds=60, quick=True)
def stdin_keys_and_streams_are_inputs(server):
    with Worker([server], "cat", "cat") as _:
        lines = "".join(f"{number} {'x' * (number % 90)}\n" for number in range(30_000))
        process = start([server], "cat", "--input", "-", "--split", "50kb", stdin=subprocess.PIPE)
        output, _ = process.communicate(lines.encode())
        equal(output.decode() == lines, True, "stdin is unchanged")
        for number in range(3):
            server.call("SET", f"user*:{number}", f"name {number}")
            server.call("XADD", "events", "*", "line", f"event {number}")
        server.call("XADD", "events", "*", "a", 1, "b", 2)
        server.call("SET", "user:9", "other")
        output, _ = finish(start([server], "cat", "--input", "keys:user*"))
        equal(output, "".join(f"user*:{number}\tname {number}\n" for number in range(3)))
        output, _ = finish(start([server], "cat", "--input", "stream:events"))
        equal(output, "event 0\nevent 1\nevent 2\na\t1\tb\t2\n")
        for source in ("stream:none", "keys:none", "/none"):
            _, messages = finish(start([server], "cat", "--input", source), code=1)
            contains(messages, source)
        for args in (["work", "x", "--", "/none"], ["work", "x"], ["map", "x"], ["map", "a b", "--input", "-"], ["jobs", "show", "x"],
                     ["map", "--resume", "x-y", "--input", "-"], ["work", "a{b", "--", "cat"]):
            done = subprocess.run([marline_binary(), *args, *([] if "--" in args else addresses(server))], capture_output=True, check=False)
            equal(done.returncode, 2, f"exit code of {args}; {done.stderr}")


@scenario(only_marline=True, seconds=60)
def the_second_signal_ends_running_programs(server):
    """The first one lets them finish."""
    with directory({"a": "a\n"}) as path:
        with Worker([server], "short", "sh", "-c", "sleep 1; cat") as worker:
            process = start([server], "short", "--input", path)
            eventually(lambda: server.call("XPENDING", "marline:tasks:{short}", "workers")[0] == 1, "no task was taken")
            worker.send(signal.SIGTERM)
            equal(finish(process)[0], "a\n")
        with Worker([server], "long", "sleep", LONG) as worker:
            process = start([server], "long", "--input", path)
            eventually(lambda: processes(f"sleep {LONG}"), "no program runs")
            worker.send(signal.SIGTERM)
            eventually(lambda: "a second signal" in worker.text(), "the first signal has no effect")
            worker.send(signal.SIGTERM)
            equal(worker.process.wait(patience(10)), 0, "exit code")
            check(not processes(f"sleep {LONG}"), "the program is still running")
            process.kill()
            process.communicate()


@scenario(only_marline=True, seconds=60, quick=True)
def examples_in_the_documentation_have_the_output_that_it_shows(server):
    """The blocks of shell commands in docs/processing.md, in their order. Programs in the background continue until the end."""
    text = (ROOT / "docs/processing.md").read_text()
    examples = re.findall(r"```sh\n(.*?)```(?:\n\n```text\n(.*?)```)?", text, re.DOTALL)
    logs = {"logs/monday.log": "disk error\ndisk error is fatal\nerror: error disk\ndisk is here\n", "logs/tuesday.log": "error is new\nerror\n"}
    with directory({**logs, "bin/none": ""}) as path, contextlib.ExitStack() as stack:
        (path / "bin/marline").symlink_to(marline_binary())
        environment = {**os.environ, "PATH": f"{path}/bin:{os.environ['PATH']}", "MARLINE_PORT": str(server.port)}
        for commands, expected in examples:
            with open(path / "output", "wb") as output, open(path / "messages", "ab") as messages:
                process = subprocess.Popen(["bash", "-e", "-o", "pipefail", "-c", commands], cwd=path, env=environment,
                                           stdin=subprocess.DEVNULL, stdout=output, stderr=messages, start_new_session=True)
            stack.callback(kill_group, process.pid)
            equal(process.wait(patience(30)), 0, f"exit code of {commands}; {(path / 'messages').read_text()}")
            equal((path / "output").read_text().strip(), expected.strip(), commands)
        check(len(examples) > 3, "the examples were not found")


def kill_group(group):
    with contextlib.suppress(ProcessLookupError):
        os.killpg(group, signal.SIGKILL)


@scenario(only_marline=True, seconds=60, quick=True)
def workers_and_jobs_authenticate(server):
    """With the rights that docs/processing.md recommends."""
    for rule in re.findall("^ACL SETUSER (.*)", (ROOT / "docs/processing.md").read_text(), re.MULTILINE):
        equal(server.call("ACL", "SETUSER", *rule.split()), "OK")
    with directory({"a": "a\n", "password": "password\n"}) as path:
        options = ["--user", "ann", "--password-file", path / "password"]
        with Worker([server], "cat", "cat", options=["--user", "worker", *options[2:]]):
            equal(finish(start([server], "cat", "--input", path / "a", *options))[0], "a\n")
            _, messages = finish(start([server], "cat", "--input", path / "a", "--into", "words:", *options), code=1)
            equal(("NOPERM" in messages, "may or may not" in messages), (True, False), messages)
        (path / "password").write_text("other\n")
        _, messages = finish(start([server], "cat", "--input", path / "a", *options), code=4)
        contains(messages, "WRONGPASS")


@scenario(only_marline=True, seconds=60)
def overlapping_sources_are_read_once_and_into_replaces_no_other_type(server):
    equal([server.call("MSET", "u:1", "a", "u:10", "b"), server.call("HSET", "p:k", "f", "kept")], ["OK", 1])
    server.call("XADD", "events", "*", "line", "event")
    with directory({"a": "first\t1\nk\t2\n"}) as path, Worker([server], "cat", "cat"):
        (path / "b").hardlink_to(path / "a")
        for once, twice in (
            (["keys:u:1"], ["keys:u:1", "keys:u:10"]),
            (["stream:events"], ["stream:events"] * 2),
            ([path / "a"], [path / "a", path / "b"]),
        ):
            expected, found = (finish(start([server], "cat", "--input", *it))[0] for it in (once, twice))
            equal(found, expected)
        _, messages = finish(start([server], "cat", "--input", path / "a", "--into", "p:"), code=1)
        contains(messages, "'p:k', which is not a string")
    equal([server.call("HGET", "p:k", "f"), server.call("EXISTS", "p:first")], [b"kept", 0])
