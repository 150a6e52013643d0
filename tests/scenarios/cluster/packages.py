"""The Debian package, and what systemd expects of a node."""

import contextlib
import fcntl
import json
import os
import re
import shutil
import signal
import socket
import subprocess

from support.harness import Skip, check, contains, equal, run, scenario
from support.server import ROOT, free_port, marline_binary, patience


@contextlib.contextmanager
def package_lock():
    """One scenario at a time uses target/package."""
    with open(ROOT / "scripts/package") as script:
        fcntl.flock(script, fcntl.LOCK_EX)
        yield


def build_package():
    """Returns its path. It is not compressed, which takes minutes with the SQL engine."""
    output = run("env", f"MARLINE_BIN={marline_binary()}", "DPKG_DEB_COMPRESSOR_TYPE=none", ROOT / "scripts/package", timeout=120)
    return ROOT / re.search(r"in '(.*\.deb)'", output)[1]


@scenario(only_marline=True)
@package_lock()
def debian_package_is_installed_and_removed(tmp_path):
    """In a directory of its own, with the options of the unit."""
    if not os.path.exists("/usr/bin/dpkg-deb"):
        raise Skip("this system has no dpkg")
    package = build_package()
    root = tmp_path / "root"
    for folder in ("info", "updates"):
        (root / "var/lib/dpkg" / folder).mkdir(parents=True)
    (root / "var/lib/dpkg/status").touch()
    dpkg = ["dpkg", f"--root={root}", "--force-not-root,depends,bad-path,script-chrootless", "--log=/dev/null"]
    run(*dpkg, "--install", package)
    contains(run(root / "usr/bin/marline", "--version"), "marline ")
    page = run("man", root / "usr/share/man/man1/marline.1.gz")
    contains(page, "--http-port")
    contains(page, "INCRBY key increment")
    complete = f"""PATH={root}/usr/bin:$PATH; source {root}/usr/share/bash-completion/completions/marline
        for words in 'marline ba' 'marline --http-p' 'marline cli INCRBYF' 'marline balance --no'; do
            COMP_WORDS=($words); COMP_CWORD=$((${{#COMP_WORDS[@]}} - 1)); _marline; echo "${{COMPREPLY[@]}}"; done"""
    equal(run("bash", "-c", complete).splitlines(), ["balance backup", "--http-port", "incrbyfloat", "--nodes"])
    unit = (root / "usr/lib/systemd/system/marline.service").read_text()
    group = re.search(r"^SupplementaryGroups=(.*)$", unit, re.MULTILINE)[1]
    contains((root / "var/lib/dpkg/info/marline.postinst").read_text(), f"groupadd --system {group}")
    start = re.search(r"^ExecStart=(.*)$", unit, re.MULTILINE)[1]
    start = start.replace("/usr/", f"{root}/usr/").replace("/etc/", f"{root}/etc/").replace("${STATE_DIRECTORY}", str(tmp_path / "data"))
    equal(run(*start.split(), "--check-config").strip(), "the configuration is valid")
    run(*dpkg, "--purge", "marline")
    equal([path for path in root.rglob("*") if path.is_file() and "var/lib/dpkg" not in str(path)], [], "files that are left")


@scenario(only_marline=True, quick=True)
def systemd_is_notified(server):
    """READY=1 when the data are loaded, STOPPING=1 at a signal."""
    path = server.home / "notify"
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as supervisor:
        supervisor.bind(str(path))
        supervisor.settimeout(20)
        server.terminate()
        server.data, server.environment = server.home / "data", {"NOTIFY_SOCKET": str(path)}
        server.launch()
        equal(supervisor.recv(100).strip(), b"READY=1")
        equal(server.call("SET", "a", "1"), "OK")
        process = server.process
        process.send_signal(signal.SIGTERM)
        equal(supervisor.recv(100).strip(), b"STOPPING=1")
        check(process.wait(patience(20)) == 0, "exit code")
        server.start()


@scenario(only_marline=True, quick=True)
def systemd_is_notified_through_an_abstract_socket(server):
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as supervisor:
        supervisor.bind(f"\0{server.home}")
        supervisor.settimeout(20)
        server.terminate()
        server.environment = {"NOTIFY_SOCKET": f"@{server.home}"}
        server.start()
        equal(supervisor.recv(100).strip(), b"READY=1")


@scenario(only_marline=True)
@package_lock()
def container_image_runs_a_node(tmp_path):
    """As a user without rights. Instead of Debian, the image is based on some files of this system."""
    if os.geteuid() != 0 or not shutil.which("buildah"):
        raise Skip("buildah is not installed, or needs root")
    environment = {**os.environ, "BUILDAH_ISOLATION": "chroot", "STORAGE_DRIVER": "vfs"}
    storage = ["buildah", "--root", str(tmp_path / "images"), "--runroot", str(tmp_path / "run")]

    def buildah(*arguments):
        done = subprocess.run([*storage, *map(str, arguments)], env=environment, text=True, cwd=ROOT, timeout=100,
                              stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
        equal(done.returncode, 0, f"buildah {arguments[0]}: {done.stdout}")
        return done.stdout.strip().splitlines()[-1] if done.stdout.strip() else ""
    base = tmp_path / "base"
    for name in ("sh", "install", "grep", "sleep"):
        program = shutil.which(name)
        libraries = re.findall(r"(/\S+) \(0x", run("ldd", program) + run("ldd", marline_binary()))
        for file in [program, *libraries]:
            target = base / file.lstrip("/")
            target.parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(file, target)
    (base / "bin").mkdir(exist_ok=True)
    shutil.copy(shutil.which("sh"), base / "bin/sh")
    (base / "tmp").mkdir()
    build_package()
    container = buildah("from", "scratch")
    buildah("copy", container, base, "/")
    buildah("commit", container, "localhost/base")
    buildah("build", "--format", "docker", "--build-arg", "BASE=localhost/base", "-f", "scripts/packaging/Dockerfile", "-t", "marline", ".")
    container = buildah("from", "marline")
    configuration = json.loads(subprocess.run([*storage, "inspect", "--type", "image", "marline"], env=environment, text=True,
                                              capture_output=True, check=True).stdout)["Docker"]["config"]
    equal(configuration["User"], "10001:10001")
    port, (_, check_command) = free_port(), configuration["Healthcheck"]["Test"]
    command = " ".join(configuration["Entrypoint"])
    text = buildah("run", container, "--", "sh", "-c", f"""export MARLINE_PORT={port} MARLINE_HTTP_PORT=0 MARLINE_INSECURE=yes
        {command} & while kill -0 $!; do sleep 0.5; {{ {check_command}; }} && break; done
        marline cli set a 1 && kill $! && wait $! && echo stopped""")
    contains(text, "stopped")
