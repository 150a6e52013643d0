"""A shell into which a scenario types the commands of a page, and whose output it compares with the page."""

import contextlib
import dataclasses
import os
import queue
import re
import signal
import subprocess
import threading

from support.harness import check, equal
from support.server import ROOT, patience

# Only a wrong page takes that long.
LINE_SECONDS = 60
# Printed after each command, with its exit code.
END = "<end of the command>"


@dataclasses.dataclass
class Block:
    language: str
    text: str

    def steps(self):
        """Each command with the lines that the page shows after it; None if the block shows no output."""
        prompt = {"console": "$ ", "marline": "> "}.get(self.language)
        if not prompt:
            return [(line, None) for line in self.text.splitlines()]
        steps = []
        for line in self.text.splitlines():
            if line.startswith(prompt):
                steps.append((line.removeprefix(prompt), []))
            else:
                steps[-1][1].append(line)
        return steps

    def commands(self):
        return [command for command, _ in self.steps()]


def code_blocks(page):
    """All code blocks of a page."""
    text = (ROOT / page).read_text()
    return [Block(*found) for found in re.findall(r"^```(\w*)\n(.*?)^```", text, re.DOTALL | re.MULTILINE)]


def check_line(line, shown):
    """In `shown`, `…` stands for any characters."""
    check(re.fullmatch(".*".join(map(re.escape, shown.split("…"))), line), f"the page shows {shown!r}, not {line!r}")


class Terminal:
    """Bash, whose programs share its input and output. Use it with `with`, which kills its processes."""

    def __init__(self, directory, environment):
        self.lines = queue.Queue()
        self.process = subprocess.Popen(
            ["bash", "-o", "pipefail"],
            cwd=directory,
            env=environment,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            start_new_session=True,
        )
        self.reader = threading.Thread(target=self.read, daemon=True)
        self.reader.start()
        # As an interactive shell, it outlives Ctrl-C.
        self.run("trap : INT")

    def __enter__(self):
        return self

    def __exit__(self, *_):
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self.process.pid, signal.SIGKILL)
        self.process.stdin.close()
        self.process.wait()

    def read(self):
        with self.process.stdout as output:
            for line in output:
                self.lines.put(line.decode(errors="replace").rstrip("\r\n"))

    def line(self):
        try:
            return self.lines.get(timeout=patience(LINE_SECONDS))
        except queue.Empty:
            raise AssertionError("the terminal shows no further line") from None

    def type(self, line):
        self.process.stdin.write(f"{line}\n".encode())
        self.process.stdin.flush()

    def start(self, command):
        """Types a command, and does not wait for its end."""
        self.type(f'{{ {command}\n}}; echo "{END}$?"')

    def finish(self, command="the command", codes=(0,)):
        """Waits for the end of a started command, and returns its remaining lines."""
        lines = [self.line()]
        while END not in lines[-1]:
            lines.append(self.line())
        last, code = lines.pop().split(END)
        lines += [last] if last else []
        check(int(code) in codes, f"{command}: exit code {code}, after {lines}")
        return lines

    def run(self, command):
        self.start(command)
        return self.finish(command)

    def follow(self, block):
        """Runs the commands of a block, compares what the page shows, and returns the output of each."""
        outputs = []
        for command, shown in block.steps():
            outputs.append(self.run(command))
            if shown is not None:
                equal(len(outputs[-1]), len(shown), f"number of the lines {outputs[-1]} of {command}")
                for line, expected in zip(outputs[-1], shown, strict=True):
                    check_line(line, expected)
        return outputs

    def converse(self, transcript):
        """Types a transcript into the client that runs, and compares the replies."""
        for request, replies in transcript.steps():
            self.type(request)
            for shown in replies:
                if shown != "<closed>":
                    check_line(self.line(), shown)

    def wait_for(self, text):
        """Skips lines up to the first that contains `text`."""
        while text not in (line := self.line()):
            check(END not in line, f"the command has ended without printing {text!r}")

    def interrupt(self, codes=(0, 128 + signal.SIGINT)):
        """Ctrl-C."""
        os.killpg(self.process.pid, signal.SIGINT)
        self.finish(codes=codes)
