"""Runs the applications and workers in tests/scenarios/applications."""

import contextlib
import os
import signal
import subprocess
import sys
import tempfile

from support.harness import PROGRAMS

APPS = PROGRAMS / "apps"
sys.path.insert(0, str(APPS))

import celery_tasks  # noqa: E402, F401
import jobs  # noqa: E402, F401


@contextlib.contextmanager
def worker(*command, log=None, **environment):
    """Runs a program until the block ends. If the block fails, the end of the program's output is printed. `log`: a
    file that keeps the output."""
    with open(log, "wb+") if log else tempfile.TemporaryFile() as output:
        process = subprocess.Popen(
            list(map(str, command)),
            cwd=APPS,
            env={**os.environ, "PYTHONPATH": str(APPS), **environment},
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=subprocess.STDOUT,
            start_new_session=True,
        )
        try:
            yield
        except BaseException:
            output.seek(0)
            print(f"the output of {command} ends:\n{output.read().decode(errors='replace')[-3000:]}", flush=True)
            raise
        finally:
            # Its child processes are in its process group.
            os.killpg(process.pid, signal.SIGKILL)
            process.wait()


def succeeds(call, *errors):
    with contextlib.suppress(*errors):
        call()
        return True
    return False
