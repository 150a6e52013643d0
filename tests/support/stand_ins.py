"""stand_ins.py ssh|scp|systemctl ARGUMENTS: these programs, for the machines of `support.systems`.

`systemctl` applies the command, environment file, user, groups and writable directories of a unit, and waits for the
notification of `Type=notify`. It has none of systemd's other restrictions, and does not restart a failed service.
"""

import contextlib
import os
import pathlib
import pwd
import re
import select
import shlex
import signal
import socket
import subprocess
import sys

DYNAMIC_USER = 61_184
START_SECONDS = 120


def process_of(host):
    """The id of a process on the machine that has this name."""
    return pathlib.Path(os.environ["MACHINES"], f"{host}.pid").read_text()


def ssh(host, *words):
    os.umask(0o022)
    environment = {name: os.environ[name] for name in ("PATH", "MACHINES")}
    os.execvpe("nsenter", ["nsenter", "-t", process_of(host), "-n", "-m", "bash", "-c", " ".join(words)], environment)


def scp(*words):
    paths = [re.sub(r"^([\w-]+):", lambda match: f"/proc/{process_of(match[1])}/root", word) for word in words]
    os.execvp("cp", ["cp", *paths])


def assignments(*files):
    return dict(pair for file in files for pair in re.findall(r'^(\w+)="?(.*?)"?$', file.read_text(), re.MULTILINE))


def read_unit(name):
    local, packaged = (pathlib.Path(root, f"systemd/system/{name}.service") for root in ("/etc", "/usr/lib"))
    return assignments(local if local.exists() else packaged, *pathlib.Path(f"{local}.d").glob("*.conf"))


def user_of(name, unit):
    """With DynamicUser, systemd prefers an existing user that has the name of the unit."""
    with contextlib.suppress(KeyError):
        user = pwd.getpwnam(unit.get("User", name if "DynamicUser" in unit else "root"))
        return user.pw_uid, user.pw_gid
    return DYNAMIC_USER, DYNAMIC_USER


def sandbox(unit, writable):
    """The command prefix for `ProtectSystem=strict`."""
    if unit.get("ProtectSystem") != "strict":
        return []
    steps = [f"mount --bind {path} {path}" for path in writable]
    steps += [f"mount -o remount,bind,ro {path}" for path in ("/etc", "/usr", "/var")]
    return ["unshare", "--mount", "sh", "-c", " && ".join([*steps, 'exec "$@"']), "-"]


def start(name):
    """Starts a service, and returns its process id."""
    unit = read_unit(name)
    user, group = user_of(name, unit)
    # The test machine's disk stalls at times, which would be a finding.
    environment = {"PATH": os.environ["PATH"], "NOTIFY_SOCKET": f"/run/{name}.notify", "MARLINE_SLOW_DISK_TIME": "0"}
    if "EnvironmentFile" in unit:
        environment |= assignments(pathlib.Path(unit["EnvironmentFile"]))
    state = [f"/var/lib/{it}" for it in unit.get("StateDirectory", "").split()]
    environment["STATE_DIRECTORY"] = ":".join(state)
    for directory in state:
        os.makedirs(directory, 0o700, exist_ok=True)
        os.chown(directory, user, group)
    # A path after a minus sign is optional.
    paths = [it for it in unit.get("ReadWritePaths", "").split() if it[0] != "-" or os.path.exists(it[1:])]
    command = sandbox(unit, [*state, *(it.removeprefix("-") for it in paths)])
    command += ["setpriv", f"--reuid={user}", f"--regid={group}", f"--groups={unit.get('SupplementaryGroups', group)}"]
    command += shlex.split(re.sub(r"\$\{?(\w+)}?", lambda match: environment[match[1]], unit["ExecStart"]))
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as listener, open(f"/var/log/{name}.out", "ab") as log:
        path = pathlib.Path(environment["NOTIFY_SOCKET"])
        path.unlink(missing_ok=True)
        listener.bind(str(path))
        path.chmod(0o666)
        streams = {"stdin": subprocess.DEVNULL, "stdout": log, "stderr": log}
        process = subprocess.Popen(command, env=environment, cwd=unit.get("WorkingDirectory", "/"), **streams)
        ended = os.pidfd_open(process.pid)
        while unit.get("Type") == "notify":
            if select.select([listener, ended], [], [], START_SECONDS)[0] != [listener]:
                sys.exit(f"{name} did not start")
            if b"READY=1" in listener.recv(4096):
                break
    return process.pid


def stop(pid_file):
    # The service may have ended by itself.
    with contextlib.suppress(ProcessLookupError):
        process = os.pidfd_open(int(pid_file.read_text()))
        signal.pidfd_send_signal(process, signal.SIGTERM)
        select.select([process], [], [])
    pid_file.unlink()


def systemctl(*words):
    pid_file = pathlib.Path(f"/run/{words[-1]}.pid")
    match words:
        case ("enable", "--now", name) | ("start" | "restart", name):
            if pid_file.exists():
                stop(pid_file)
            pid_file.write_text(str(start(name)))
        case ("disable", "--now", _) | ("stop", _):
            stop(pid_file)
        # No service starts at a boot here, so this only needs the service to exist.
        case ("disable", _):
            pid_file.stat()
        case ("reload", _):
            os.kill(int(pid_file.read_text()), signal.SIGHUP)
        case _:
            sys.exit(f"systemctl {' '.join(words)}: not supported")


if __name__ == "__main__":
    {"ssh": ssh, "scp": scp, "systemctl": systemctl}[sys.argv[1]](*sys.argv[2:])
