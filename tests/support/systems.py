"""Named hosts with the files of the Debian package, for the commands of an operator.

Each machine has its own /etc, /usr and /var: overlays, which leave those of the test machine unchanged.
`support.stand_ins` provides ssh, scp and systemctl.
"""

import contextlib
import os
import pathlib
import shutil
import signal
import subprocess
import sys

from support.harness import check
from support.server import ROOT, marline_binary

PACKAGING = ROOT / "scripts/packaging"
MOUNTS = """
for folder in etc usr var; do
    mkdir $folder $folder.work
    mount -t overlay -o lowerdir=../package/$folder:/$folder,upperdir=$folder,workdir=$folder.work overlay /$folder
done
mount -t tmpfs tmpfs /run
mount --bind ../hosts /etc/hosts
mount --bind /dev/null /etc/resolv.conf
"""
PROMPT = "ready for commands\n"


def write_package(root):
    for folder, files in {
        "etc/marline": [PACKAGING / "marline.conf", *PACKAGING.glob("*.env")],
        "usr/lib/systemd/system": PACKAGING.glob("*.service"),
        "usr/share/doc/marline": (ROOT / "scripts/monitoring").iterdir(),
        "usr/bin": [],
        "var": [],
    }.items():
        (root / folder).mkdir(parents=True)
        for file in files:
            shutil.copy(file, root / folder)
    shutil.copy(marline_binary(), root / "usr/bin/marline")
    for name in ("ssh", "scp", "systemctl"):
        program = root / "usr/bin" / name
        program.write_text(f'#!/bin/sh\nexec {sys.executable} -I {ROOT}/tests/support/stand_ins.py {name} "$@"\n')
        program.chmod(0o755)


class System:
    """A machine with a root shell, which ends at the first command that fails."""

    def __init__(self, name, home, prefix):
        self.name, self.home = name, home
        home.mkdir()
        self.shell = subprocess.Popen(
            [*prefix, "unshare", "--mount", "bash", "-euo", "pipefail"],
            cwd=home,
            env={"PATH": "/usr/sbin:/usr/bin", "MACHINES": str(home.parent)},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            start_new_session=True,
        )
        (home.parent / f"{name}.pid").write_text(str(self.shell.pid))

    def run(self, commands):
        """Returns the output of the commands. Variables and the working directory remain for later ones."""
        print(f"{{ {commands}\n}} < /dev/null; echo {PROMPT}", file=self.shell.stdin, flush=True)
        output = ""
        while not output.endswith(PROMPT):
            line = self.shell.stdout.readline()
            check(line, f"a command on {self.name} has failed:\n{commands}\n{output}")
            output += line
        return output.removesuffix(PROMPT)

    def path(self, path):
        """The path under which the test reaches a file of this machine."""
        return pathlib.Path(f"/proc/{self.shell.pid}/root{path}")

    def kill_services(self):
        for file in self.path("/run").glob("*.pid"):
            os.kill(int(file.read_text()), signal.SIGKILL)

    def close(self):
        """Kills the shell, and all that it has started on any machine."""
        os.killpg(self.shell.pid, signal.SIGKILL)
        self.shell.wait()


@contextlib.contextmanager
def systems(hosts):
    """Yields a function that boots a new machine with a name. With `is_hub`, it shares the network of the test."""
    machines = []
    write_package(hosts.home / "package")

    def boot(name, is_hub=False):
        number = len(machines) + 1
        machine = System(name, hosts.home / f"machine-{number}", () if is_hub else hosts.prefix(number))
        machines.append(machine)
        machine.run(MOUNTS)
        machine.run(f"sh {PACKAGING}/postinst configure")
        if not is_hub:
            hosts.name(number, name)
        return machine

    try:
        yield boot
    except BaseException:
        for machine in machines:
            for log in machine.home.glob("var/log/*.out"):
                print(f"{log.stem} on {machine.name}:\n{log.read_text()[-2500:]}")
        raise
    finally:
        for machine in machines:
            machine.close()
