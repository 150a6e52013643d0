"""Runs `cargo test`, which has no time limits, and ends it if a test hangs: time_limit.py COMMAND ...

The other tests go on beside one that hangs, so the output stops when they have ended. After TEST_SECONDS (600) without
output, the tests that have not ended are reported as failed. The lines of passed tests are left out.
"""

import contextlib
import os
import queue
import re
import signal
import subprocess
import sys
import threading
from typing import IO

LIMIT_SECONDS = float(os.environ.get("TEST_SECONDS", "600"))
# What the test harness prints after a minute, and at the end of a test.
SLOW = re.compile(r"test (\S+).* has been running for over")
ENDED = re.compile(r"test (\S+).* \.\.\. (ok|ignored|FAILED)")


def read_lines(output: IO[bytes], lines: queue.Queue[str | None]) -> None:
    for line in output:
        lines.put(line.decode(errors="replace"))
    lines.put(None)


def watch(output: IO[bytes]) -> bool:
    """Copies the output until it ends. Returns False if the limit is exceeded."""
    lines: queue.Queue[str | None] = queue.Queue()
    threading.Thread(target=read_lines, args=(output, lines), daemon=True).start()
    slow: set[str] = set()
    with contextlib.suppress(queue.Empty):
        while (line := lines.get(timeout=LIMIT_SECONDS)) is not None:
            if match := SLOW.match(line):
                slow.add(match[1])
            elif match := ENDED.match(line):
                slow.discard(match[1])
                if match[2] != "FAILED":
                    continue
            print(line, end="", flush=True)
        return True
    for name in sorted(slow) or ["(unnamed)"]:
        print(f"test {name} ... FAILED: no result after {LIMIT_SECONDS:g} s", flush=True)
    return False


def main() -> int:
    # With one thread, the harness does not name a slow test.
    environment = {"RUST_TEST_THREADS": str(max(2, os.cpu_count() or 2)), **os.environ}
    tests = subprocess.Popen(sys.argv[1:], stdout=subprocess.PIPE, env=environment, process_group=0)
    assert tests.stdout
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda number, _: sys.exit(128 + number))
    try:
        return tests.wait() if watch(tests.stdout) else 1
    finally:
        # Also the nodes that the tests have started.
        with contextlib.suppress(ProcessLookupError):
            os.killpg(tests.pid, signal.SIGKILL)


if __name__ == "__main__":
    sys.exit(main())
