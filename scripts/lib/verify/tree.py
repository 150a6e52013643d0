"""The tree in which slices run: a clone of one commit, or the checkout."""

import contextlib
import os
import re
import signal
import subprocess
import time
from dataclasses import dataclass
from pathlib import Path

from .slices import ROOT

# How long an interrupted command may take to end its nodes and remove its networks.
GRACE_SECONDS = 30
# In the output of pytest and the endurance run, of `cargo test`, of the simulator, and of the mutations.
FAILED_TEST = re.compile(
    r"^FAILED (.+?) \(count: |^(?:FAILED|ERROR) ([^\s:]\S*)"
    r"|^test (\S+) \.\.\. FAILED|^(seed \d+) failed|^\| (\S+) \| \*\*not detected",
    re.MULTILINE,
)


def update_clone(path: Path, commit: str) -> None:
    """Checks out a commit in a clone that stays, so that its packages and builds are reused."""

    def git(*arguments: str) -> str:
        return subprocess.run(["git", *arguments], cwd=path, stdout=subprocess.PIPE, text=True, check=True).stdout

    path.mkdir(parents=True, exist_ok=True)
    git("init", "--quiet")
    git("fetch", "--quiet", "--no-tags", "--update-shallow", str(ROOT), commit)
    git("checkout", "--quiet", "--force", "--detach", commit)
    git("clean", "--quiet", "--force", "-d")


@dataclass(frozen=True)
class Tree:
    """Runs commands, each with its output in a file."""

    path: Path
    logs: Path

    def log(self, name: str) -> Path:
        return self.logs / f"{name}.log"

    def failed_tests(self, name: str) -> list[str]:
        matches = FAILED_TEST.findall(self.log(name).read_text(errors="replace"))
        return list(dict.fromkeys("".join(groups) for groups in matches))

    def run(self, name: str, command: str, seconds: float, seed: int | None = None) -> bool | None:
        """Returns whether the command has succeeded, or None if it was ended after `seconds`."""
        self.logs.mkdir(parents=True, exist_ok=True)
        script = f"source scripts/lib/common.sh; {command}"
        with self.log(name).open("w") as log:
            process = subprocess.Popen(
                ["bash", "-u", "-c", script],
                cwd=self.path,
                env=self.environment(seed),
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=subprocess.STDOUT,
                process_group=0,
            )
        try:
            return process.wait(seconds) == 0
        except subprocess.TimeoutExpired:
            return None
        finally:
            end_group(process)

    def environment(self, seed: int | None) -> dict[str, str]:
        """A result must not depend on the variables of the caller, which could name another binary."""
        inherited = {
            name: value
            for name, value in os.environ.items()
            if name == "MARLINE_PEERS"
            or not name.startswith(("MARLINE_", "SOAK_", "SIM_", "PYTEST_", "PYTHONPATH", "CARGO_TARGET_DIR"))
            # Nothing is recorded from the checkout.
            or (self.path == ROOT and name == "MARLINE_OLD_BIN")
        }
        return inherited | {
            # A skipped scenario is then a failure.
            "CI": "true",
            "MARLINE_BIN": str(self.path / "target/debug/marline"),
            "SQL_ENGINE": str(self.path / "target/engine/marline-sql"),
            "SEED": "" if seed is None else str(seed),
        }


def end_group(process: subprocess.Popen[bytes]) -> None:
    """Ends what is left of a command and its children, first as Ctrl-C would."""
    deadline = time.monotonic() + GRACE_SECONDS
    try:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGINT)
            while time.monotonic() < deadline:
                process.poll()
                os.killpg(process.pid, 0)
                time.sleep(0.1)
    finally:
        # Also after a second signal.
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()
