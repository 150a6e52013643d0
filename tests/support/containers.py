"""Containers of the Dockerfile's image without a runtime: its user and environment, in namespaces of their own."""

import os
import re
import shlex
import shutil
import subprocess

from support.server import ROOT, marline_binary


def instructions(path, stage):
    """(keyword, rest) for each line of a stage of a Dockerfile."""
    text = re.split(r"^FROM .*$", path.read_text(), flags=re.MULTILINE)[stage]
    return [tuple(line.split(" ", 1)) for line in text.splitlines() if line and not line.startswith("#")]


IMAGE = dict(instructions(ROOT / "Dockerfile", -1))
IMAGE_ENVIRONMENT = dict(word.split("=") for word in IMAGE["ENV"].split())
IMAGE_USER = int(IMAGE["USER"].partition(":")[0])


class Machine:
    """Runs commands in a read-only root directory that has the programs of this system, Marline and `etc`."""

    def __init__(self, home, hosts):
        self.home, self.root, self.processes = home, home / "root", []
        for folder in ("etc", "opt", "data", "secrets", "usr", "dev", "proc"):
            (self.root / folder).mkdir(parents=True)
        for link in ("bin", "lib", "lib64"):
            (self.root / link).symlink_to(f"usr/{link}")
        shutil.copy(marline_binary(), self.root / "opt/marline")
        self.set_hosts(hosts)

    def set_hosts(self, hosts):
        (self.root / "etc/hosts").write_text("".join(f"{ip} {name}\n" for name, ip in hosts.items()))

    def volume(self, name, user, group, mode):
        """The directory of a volume; a new one gets this owner and mode."""
        path = self.home / name
        if not path.exists():
            path.mkdir()
            os.chown(path, user, group)
            path.chmod(mode)
        return path

    def launcher(self, environment, user, *, groups=(), mounts=(), prefix=()):
        """The prefix of commands. `mounts`: (source, path, "ro" or "rw"). `prefix` enters a network namespace."""
        for source, path, _ in mounts:
            if source.is_dir():
                (self.root / path.lstrip("/")).mkdir(exist_ok=True)
        steps = [f"mount --bind -o ro {self.root} {self.root}"]
        steps += [f"mount --rbind /{folder} {self.root}/{folder}" for folder in ("usr", "dev", "proc")]
        steps += [f"mount --bind -o {mode} {source} {self.root}{path}" for source, path, mode in mounts]
        identity = [f"--userspec={user}:{user}", f"--groups={','.join(map(str, [user, *groups]))}"]
        variables = [f"{name}={value}" for name, value in {"PATH": "/opt:/usr/bin", **environment}.items()]
        inside = ["chroot", *identity, str(self.root), "env", "-i", f"--chdir={IMAGE['WORKDIR']}", *variables]
        script = " && ".join([*steps, f'exec {shlex.join(inside)} "$@"'])
        return [*prefix, "unshare", "--mount", "sh", "-c", script, "-"]

    def start(self, command, environment, user, **options):
        process = subprocess.Popen([*self.launcher(environment, user, **options), *command], stdin=subprocess.DEVNULL)
        self.processes.append(process)
        return process
