"""Real limits on the memory of a node."""

import contextlib
import itertools
import os
import pathlib

from support.harness import Skip
from support.server import eventually

MEBIBYTE = 1 << 20
NUMBERS = itertools.count()


def ulimit(kind, mebibytes):
    """The command prefix for `ulimit -v` ("as") or `ulimit -d` ("data")."""
    return ("prlimit", f"--{kind}={mebibytes * MEBIBYTE}")


def new_cgroup(mebibytes):
    """A cgroup with this limit below that of the tests; None where there can be none."""
    lines = (line.split(":", 2) for line in pathlib.Path("/proc/self/cgroup").read_text().splitlines())
    own = {controllers: path for _, controllers, path in lines}
    root, limit = ("memory", "memory.limit_in_bytes") if "memory" in own else ("", "memory.max")
    group = pathlib.Path(f"/sys/fs/cgroup/{root}{own.get(root, '/')}", f"marline-{os.getpid()}-{next(NUMBERS)}")
    try:
        group.mkdir()
        with open(group / limit, "r+") as file:
            file.write(str(mebibytes * MEBIBYTE))
    except OSError:
        remove(group)
        return None
    return group


def remove(group):
    """Returns whether the cgroup is gone: its processes have ended."""
    with contextlib.suppress(OSError):
        group.rmdir()
    return not group.exists()


@contextlib.contextmanager
def entered(group):
    """The command prefix for a process in a cgroup, which is removed afterwards."""
    try:
        yield ("sh", "-c", f'echo $$ > {group}/cgroup.procs && exec "$@"', "-")
    finally:
        eventually(lambda: remove(group), f"a process is left in {group}")


@contextlib.contextmanager
def container(mebibytes):
    """The command prefix for a process that the kernel kills at this limit: a cgroup, or else `ulimit -d`."""
    group = new_cgroup(mebibytes)
    if group is None:
        yield ulimit("data", mebibytes)
        return
    with entered(group) as prefix:
        yield prefix


@contextlib.contextmanager
def resizable_container(mebibytes):
    """The command prefix for a process in a cgroup, and a function that changes the limit of that cgroup."""
    group = new_cgroup(mebibytes)
    if group is None:
        raise Skip("this user cannot create a cgroup")
    [limit] = [path for name in ("memory.limit_in_bytes", "memory.max") if (path := group / name).exists()]
    with entered(group) as prefix:
        yield prefix, lambda mebibytes: limit.write_text(str(mebibytes * MEBIBYTE))


@contextlib.contextmanager
def containers(count, mebibytes):
    """The `places` of a cluster whose nodes have a container each."""
    with contextlib.ExitStack() as stack:
        yield [("127.0.0.1", stack.enter_context(container(mebibytes))) for _ in range(count)]
