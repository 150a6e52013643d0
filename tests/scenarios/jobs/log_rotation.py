"""`marline feed --file` with the real logrotate."""

import contextlib
import os
import shutil
import time

from support.harness import Skip, check, equal, run, scenario
from support.live_data import Tool, lines
from support.server import eventually

# Longer than the time for which `marline feed` waits for further lines of a rotated file.
QUIET_SECONDS = 2.5
STYLES = {
    "create": "create",
    "compress": "create\ncompress",
    "delaycompress": "create\ncompress\ndelaycompress",
    "copytruncate": "copytruncate",
    "compressed-copy": "copytruncate\ncompress\ncompresscmd /usr/bin/xz\ncompressext .xz",
    "dateext": "nocreate\ndateext\ndateformat -%Y%m%d-%s",
    "extension": "create\nextension .log",
}


class Log:
    """The log of a program that keeps its file open, and the stream that should get its lines."""

    def __init__(self, server, style):
        self.server, self.style, self.written = server, style, []
        self.directory = server.home / style
        self.directory.mkdir()
        self.path, self.rules = self.directory / "worker.log", self.directory / "rules"
        self.rules.write_text(f"{self.path} {{\nrotate 9\n{STYLES[style]}\n}}\n")
        self.rules.chmod(0o644)
        self.file = None
        self.reopen()

    def reopen(self):
        if self.file:
            self.file.close()
        self.file = self.path.open("ab", buffering=0)

    def write(self):
        self.written.append(b"line %d" % len(self.written))
        self.file.write(self.written[-1] + b"\n")

    def rotate(self):
        logrotate = shutil.which("logrotate", path=f"{os.environ['PATH']}:/usr/sbin")
        if not logrotate:
            raise Skip("logrotate is not installed")
        run(logrotate, "--force", "--state", self.directory / "state", self.rules)

    def feed(self):
        return Tool(self.server, "feed", self.style, "--file", self.path)

    def check(self):
        def is_complete():
            return self.written[-1] in lines(self.server, self.style)

        eventually(is_complete, f"{self.style}: the last line is missing", 30, interval=0.1)
        equal(lines(self.server, self.style), self.written, self.style)


def each(logs, *steps):
    for log in logs:
        for step in steps:
            step(log)


@contextlib.contextmanager
def feeding(logs):
    with contextlib.ExitStack() as stack:
        yield [stack.enter_context(log.feed()) for log in logs]


@scenario(only_marline=True, counts_writes=True)
def late_lines_of_a_quiet_log_are_fed_and_other_logs_are_not(server):
    """The program writes to its old file after the rotation, and another process has a log with a similar name."""
    logs = [Log(server, style) for style in STYLES]
    with feeding(logs) as tools:
        each(logs, Log.write, Log.check)
        time.sleep(QUIET_SECONDS)
        each(logs, Log.rotate)
        for seconds in (0.7, QUIET_SECONDS):
            time.sleep(seconds)
            each(logs, Log.write)
        for log in logs:
            (log.directory / "worker-2.log").write_text("line 0\nline 1\nof another worker\n")
        each(logs, Log.reopen, Log.write)
        each(logs, Log.check)
        for tool in tools:
            check("WARN" not in tool.messages, tool.messages)


@scenario(only_marline=True)
def rotated_and_compressed_files_are_fed_after_a_pause(server):
    """The log is rotated twice while the tool does not run, and once more while it does."""
    logs = [Log(server, style) for style in STYLES]
    with feeding(logs):
        each(logs, Log.write, Log.check)
    for _ in range(2):
        each(logs, Log.write, Log.rotate, Log.reopen)
        # The names of dateext have seconds.
        time.sleep(1)
    with feeding(logs):
        each(logs, Log.write)
        each(logs, Log.check, Log.write, Log.rotate, Log.reopen, Log.write)
        each(logs, Log.check)


@scenario(only_marline=True, counts_writes=True)
def a_log_that_its_program_has_compressed_is_not_repeated(server):
    """Unlike logrotate, logging libraries give the compressed file the current time."""
    log = Log(server, "create")
    with log.feed():
        each([log], Log.write, Log.check)
        run(
            "sh", "-c", "gzip < worker.log > new && rm worker.log && mv new worker-2026-12-24.log.gz", cwd=log.directory
        )
        each([log], Log.reopen, Log.write, Log.check)
