"""A server that is killed and started again, with encrypted data or a faulty disk if the test asks for it."""

import shutil
import subprocess
import time

from support.disk import FaultyDisk
from support.harness import check
from support.server import REDIS, Server

# Where redis-server keeps its append-only files.
REDIS_FILES = "appendonlydir"


class Node(Server):
    """`with` does not start it. After a failure its directory is kept."""

    start_seconds = 60

    def __init__(self, binary=None, sync="always", encrypted=False, faulty=False, data="data", prefix=()):
        """`faulty`: puts the data on a FaultyDisk, which is `disk`."""
        super().__init__(binary, ["--sync", sync], data, prefix, environment={"RUST_BACKTRACE": "1"})
        self.is_redis, self.sync, self.keyring, self.disk = self.binary == REDIS, sync, None, None
        if encrypted and not self.is_redis:
            # The node creates it at its first start.
            self.keyring = self.home / "keys"
            self.options += ["--encryption-keys", str(self.keyring)]
        if faulty:
            # redis-server rejects an append-only file with a hole.
            files = self.data / REDIS_FILES if self.is_redis else self.data
            self.disk = FaultyDisk(files, self.home / "faults", tears=not self.is_redis)
            self.environment.update(self.disk.environment())

    def __enter__(self):
        return self

    def __exit__(self, error, *_):
        self.kill()
        if error is None:
            shutil.rmtree(self.home, ignore_errors=True)
        else:
            print(f"    kept: {self.home}", flush=True)

    def launch(self):
        if self.disk:
            self.disk.complete_journal()
        super().launch()

    def first_reply(self, seconds=5):
        """The first reply to PING, LOADING or PONG; None if the process ends before it."""
        deadline = time.monotonic() + seconds
        while time.monotonic() < deadline and self.is_running:
            try:
                return self.call("PING", timeout=2)
            except (OSError, ValueError):
                time.sleep(0.001)
        return None

    def exit_code(self, seconds=30):
        """The exit code of a process that has to end by itself."""
        return self.process.wait(seconds)

    def tool(self, *args):
        """Runs `marline ARGS`; returns (exit code, output)."""
        done = subprocess.run([self.binary, *map(str, args)], stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
                              timeout=120, cwd=self.home, stdin=subprocess.DEVNULL)
        return done.returncode, done.stdout.decode(errors="replace")

    def check_data(self):
        """`marline check` must find no damage."""
        if self.is_redis:
            return
        code, output = self.tool("check", self.data, *(["--encryption-keys", self.keyring] if self.keyring else []))
        check(code == 0, f"marline check: exit code {code}\n{output}")
