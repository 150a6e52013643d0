"""Workers and jobs of `marline work` and `marline map`."""

import contextlib
import gzip
import pathlib
import signal
import subprocess
import tempfile

from support.harness import check, equal
from support.server import eventually, marline_binary, patience


def addresses(*nodes):
    return ["-h", ",".join(f"127.0.0.1:{node.port}" for node in nodes)]


class Worker:
    """`marline work`, by default in the directory that has all temporary files."""

    def __init__(self, nodes, name, *program, options=(), cwd=None, log=None):
        self.log = log or tempfile.TemporaryFile()  # noqa: SIM115 (open as long as the worker runs)
        command = [marline_binary(), "work", *addresses(*nodes), name, *options, "--", *program]
        self.process = subprocess.Popen(
            list(map(str, command)),
            stdin=subprocess.DEVNULL,
            stdout=self.log,
            stderr=self.log,
            cwd=cwd or tempfile.gettempdir(),
        )
        eventually(lambda: "offering" in self.text() or self.process.poll() is not None, "the worker has not started")

    def text(self):
        self.log.seek(0)
        return self.log.read().decode(errors="replace")

    def send(self, number):
        self.process.send_signal(number)

    def __enter__(self):
        return self

    def __exit__(self, error, *_):
        if error:
            print(f"the log of the worker ends:\n{self.text()[-1500:]}", flush=True)
        self.process.terminate()
        try:
            code = self.process.wait(patience(10))
        except subprocess.TimeoutExpired:
            self.process.kill()
            code = self.process.wait()
        self.log.close()
        check(error or code in (0, -signal.SIGKILL), f"the worker has ended with {code}")


def start(nodes, *args, **options):
    command = [marline_binary(), "map", *addresses(*nodes), *map(str, args)]
    return subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, **options)


def finish(process, code=0, timeout=60):
    """The output and the messages of `marline map`."""
    output, messages = process.communicate(timeout=patience(timeout))
    equal(process.returncode, code, f"exit code; {messages.decode()}")
    return output.decode(), messages.decode()


@contextlib.contextmanager
def directory(files):
    """A directory with these files, by their names."""
    with tempfile.TemporaryDirectory(prefix="marline-files-") as path:
        for name, content in files.items():
            file = pathlib.Path(path, name)
            file.parent.mkdir(exist_ok=True)
            content = content if isinstance(content, bytes) else content.encode()
            file.write_bytes(gzip.compress(content) if name.endswith(".gz") else content)
        yield pathlib.Path(path)
