"""The Dockerfile, the compose file, the StatefulSet and the units for systemd, without their runtimes: each command
runs with the user, environment, volumes and file modes that its file describes, in namespaces of its own.

scripts/packaging/validate checks the files themselves.
"""

import contextlib
import os
import pathlib
import re
import shlex
import shutil
import signal
import tempfile
import urllib.request

import yaml

from support.containers import IMAGE, IMAGE_ENVIRONMENT, IMAGE_USER, Machine, instructions
from support.harness import equal, run, scenario
from support.hosts import Network, address, run_program_in_hub
from support.server import ROOT, Connection, eventually, marline_binary, patience

PACKAGING = ROOT / "scripts/packaging"
PASSWORD = "a-password-for-this-test"
# The range of systemd's dynamic users; any group will do for marline-secrets.
DYNAMIC_USER, SECRETS_GROUP = 61_184, 61_000


@contextlib.contextmanager
def machine(names):
    """A machine on which each of the names has a network namespace; returns it and their command prefixes."""
    hosts = {name: address(number) for number, name in enumerate(names, 1)}
    with tempfile.TemporaryDirectory() as home, Network(len(names)) as network:
        it = Machine(pathlib.Path(home), hosts)
        try:
            yield it, [prefix for _, prefix in network.places()]
        finally:
            for process in it.processes:
                process.kill()
                process.wait()


def call(host, port, password, *command):
    """The reply; None if there is no connection."""
    with contextlib.suppress(OSError), Connection(port, patience(20), host, login=password and [password]) as client:
        return client.call(*command)
    return None


def stop(process):
    process.terminate()
    equal(process.wait(patience(30)), 0, "exit code after SIGTERM")


def play_compose_file():
    services = yaml.safe_load((PACKAGING / "compose.yaml").read_text().replace("$$", "$"))["services"]
    with machine(list(services)) as (it, prefixes):

        def start(name, command=None):
            service = services[name]
            volumes = [(*text.split(":"), "rw") for text in service["volumes"]]
            # A new volume gets owner and mode of the directory in the image.
            mounts = [
                (it.volume(volume, IMAGE_USER, IMAGE_USER, 0o700), path, mode) for volume, path, mode, *_ in volumes
            ]
            command = command or [*service.get("entrypoint", ["marline"]), *service.get("command", [])]
            environment = {**IMAGE_ENVIRONMENT, **service.get("environment", {})}
            return it.start(
                command, environment, IMAGE_USER, mounts=mounts, prefix=prefixes[list(services).index(name)]
            )

        def wait_until_healthy(name):
            test = services[name].get("healthcheck", {"test": ["CMD", "sh", "-c", IMAGE["HEALTHCHECK"][4:]]})["test"]
            eventually(lambda: start(name, test[1:]).wait() == 0, f"{name} is not healthy", 30, interval=0.5)

        # The second round has the volumes of the first.
        for count in (1, 2):
            equal(start("secrets").wait(patience(20)), 0, "exit code of the service secrets")
            running = {name: start(name) for name in services if name != "secrets"}
            for name in running:
                wait_until_healthy(name)
            balancer, password = address(len(services)), (it.home / "secrets/password").read_text()
            equal(call(balancer, 9000, password, "INCR", "starts"), count)
            equal(call(balancer, 9000, None, "GET", "starts"), "NOAUTH Authentication required.")
            for process in reversed(running.values()):
                stop(process)


def pod_environment(container, pod):
    fields, environment = {"metadata.name": pod, "metadata.namespace": "shop"}, dict(IMAGE_ENVIRONMENT)
    for variable in container["env"]:
        value = variable.get("value") or fields[variable["valueFrom"]["fieldRef"]["fieldPath"]]
        environment[variable["name"]] = re.sub(r"\$\((\w+)\)", lambda match: environment[match[1]], value)
    return environment


def probe_passes(container, probe, host):
    target = container[probe]["httpGet"]
    port = next(port["containerPort"] for port in container["ports"] if port["name"] == target["port"])
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with contextlib.suppress(OSError), opener.open(f"http://{host}:{port}{target['path']}", timeout=5):
        return True
    return False


def play_stateful_set():
    *_, stateful_set = yaml.safe_load_all((PACKAGING / "kubernetes.yaml").read_text())
    pod, service = stateful_set["spec"]["template"]["spec"], stateful_set["spec"]["serviceName"]
    (container,), user, group = (
        pod["containers"],
        pod["securityContext"]["runAsUser"],
        pod["securityContext"]["fsGroup"],
    )
    # The fourth pod is added later, and the fifth address is the next one of the first pod.
    names = [f"marline-{number}.{service}.shop.svc" for number in range(4)]
    with machine([*names, "spare"]) as (it, prefixes):
        secrets = it.volume("secrets", 0, group, 0o3777)
        for name, text in (("password", PASSWORD), ("cluster-secret", "0123456789abcdef" * 4)):
            (secrets / name).write_text(text)
            (secrets / name).chmod(pod["volumes"][0]["secret"]["defaultMode"])

        def start(number, place):
            sources = {"secrets": secrets, "data": it.volume(f"data-{number}", 0, group, 0o2775)}
            mounts = [
                (sources[mount["name"]], mount["mountPath"], "ro" if mount.get("readOnly") else "rw")
                for mount in container["volumeMounts"]
            ]
            environment = pod_environment(container, f"marline-{number}")
            return it.start(["marline"], environment, user, groups=[group], mounts=mounts, prefix=prefixes[place])

        def wait_for(probe, place):
            eventually(lambda: probe_passes(container, probe, address(place + 1)), f"{probe} fails at {place}", 30)

        first = start(0, 0)
        wait_for("livenessProbe", 0)
        equal(probe_passes(container, "readinessProbe", address(1)), False, "readiness of a single pod")
        for number in (1, 2):
            start(number, number)
        for place in range(3):
            wait_for("readinessProbe", place)
        equal(call(address(2), 8001, PASSWORD, "SET", "k", "v"), "OK")
        stop(first)
        it.set_hosts({name: address(number + 1 if number else 5) for number, name in enumerate(names)})
        start(0, 4)
        start(3, 3)
        for place in (4, 3):
            wait_for("readinessProbe", place)
            equal(call(address(place + 1), 8001, PASSWORD, "GET", "k"), b"v")
        members = call(address(4), 8001, PASSWORD, "CLUSTER", "MAP").decode()
        equal(sorted(re.findall(r"^node \d+ \w+ (.*):8001$", members, re.MULTILINE)), names)


def start_unit(it, name, instance=""):
    """Starts ExecStart of a unit, with its environment file and groups, as systemd expands it."""
    text = (PACKAGING / name).read_text().replace("%i", instance).replace("/usr/bin/marline", "marline")
    unit = dict(re.findall(r"^(\w+)=(.*)$", text, re.MULTILINE))
    environment = {"STATE_DIRECTORY": "/data"}
    if "EnvironmentFile" in unit:
        lines = (it.root / unit["EnvironmentFile"].lstrip("/")).read_text()
        environment.update(re.findall(r"^(\w+)=(.*)$", lines, re.MULTILINE))
    command = shlex.split(re.sub(r"\$\{?(\w+)}?", lambda match: environment[match[1]], unit["ExecStart"]))
    user = DYNAMIC_USER + len(it.processes)
    groups = [SECRETS_GROUP] if "SupplementaryGroups" in unit else []
    mounts = [(it.volume(name, user, user, 0o700), "/data", "rw")] if "StateDirectory" in unit else []
    return it.start(command, environment, user, groups=groups, mounts=mounts)


def play_units():
    with machine([]) as (it, _):
        (it.root / "etc/marline").mkdir()
        for file in (PACKAGING / "marline.conf", *PACKAGING.glob("*.env")):
            shutil.copy(file, it.root / "etc/marline")
        node = start_unit(it, "marline.service")
        eventually(lambda: call("127.0.0.1", 8001, None, "PING") == "PONG", "the node does not start")
        balancer = start_unit(it, "marline-balance.service")
        worker = start_unit(it, "marline-work@.service", "words")
        eventually(lambda: call("127.0.0.1", 9000, None, "SET", "k", "v") == "OK", "the balancer does not start")
        equal(run(marline_binary(), "map", "words", "--input", "-", input="one two three\n").strip(), "3")
        backups = start_unit(it, "marline-backup.service")
        eventually(lambda: b"marline_backup_age_seconds" in call("127.0.0.1", 8001, None, "INFO"), "there is no backup")
        backups.send_signal(signal.SIGINT)
        equal(backups.wait(patience(30)), 0, "exit code after SIGINT")
        for process in (worker, balancer, node):
            stop(process)


@scenario(only_marline=True)
def compose_file_runs_a_cluster_that_keeps_its_data(_server):
    run_program_in_hub("from scenarios.cluster import containers; containers.play_compose_file()")


@scenario(only_marline=True)
def stateful_set_runs_a_cluster_whose_pods_move_and_are_added(_server):
    run_program_in_hub("from scenarios.cluster import containers; containers.play_stateful_set()")


@scenario(only_marline=True)
def units_run_a_node_a_balancer_a_worker_and_backups(_server):
    run_program_in_hub("from scenarios.cluster import containers; containers.play_units()")


@scenario(only_marline=True, quick=True)
def dockerfile_copies_the_workspace_and_runs_the_node_like_the_packaged_image(tmp_path):
    allowed = (ROOT / ".dockerignore").read_text().split()
    for keyword, rest in instructions(ROOT / "Dockerfile", 1):
        *sources, target = rest.split() if keyword == "COPY" else [None]
        for source in sources:
            equal(f"!{source}" in allowed, True, f"whether .dockerignore admits {source}")
            (tmp_path / os.path.dirname(target)).mkdir(parents=True, exist_ok=True)
            (shutil.copytree if (ROOT / source).is_dir() else shutil.copy)(ROOT / source, tmp_path / target)
    run("cargo", "tree", "--locked", "--offline", "--depth", 0, cwd=tmp_path)
    run("python3", "-E", "-S", "-c", "import training", cwd=tmp_path / "scripts/lib")
    equal(instructions(ROOT / "Dockerfile", -1)[1:], instructions(PACKAGING / "Dockerfile", -1)[1:], "the last stage")
