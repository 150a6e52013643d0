"""A stand-in for the kubelets, the cluster DNS and the storage provisioner of `support.kubernetes`.

Each pod gets a new address and runs its containers with their commands, environment, user, volumes, probes and
`preStop` hook. There are no images, cgroups, seccomp profiles or addresses of Services.
"""

import base64
import contextlib
import datetime
import itertools
import os
import re
import shlex
import shutil
import signal
import ssl
import subprocess
import threading
import time
import urllib.error
import urllib.request

from support.containers import IMAGE_ENVIRONMENT, Machine
from support.harness import run
from support.hosts import address

# Seconds between two looks at the API server, and at a container.
INTERVAL = 1
UNVERIFIED = ssl.create_default_context()
UNVERIFIED.check_hostname, UNVERIFIED.verify_mode = False, ssl.CERT_NONE
OPENER = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=UNVERIFIED))


def now():
    return datetime.datetime.now(datetime.UTC).strftime("%Y-%m-%dT%H:%M:%SZ")


def expanded(text, variables):
    """Replaces `$(NAME)` and `$$`, as Kubernetes does in commands and variables."""
    return re.sub(r"\$\$|\$\((\w+)\)", lambda it: variables.get(it[1], it[0]) if it[1] else "$", text)


class Pod:
    """The life of a pod, on a thread of its own."""

    def __init__(self, kubelet, manifest, machine):
        self.kubelet, self.api, self.manifest, self.spec = kubelet, kubelet.api, manifest, manifest["spec"]
        self.name, self.uid = manifest["metadata"]["name"], manifest["metadata"]["uid"]
        self.machine, self.prefix = machine, kubelet.hosts.prefix(machine)
        self.ip = kubelet.assign_address(machine)
        self.home = kubelet.home / f"{self.name}.{machine}"
        self.home.mkdir()
        self.process, self.status, self.projected, self.is_deleted = None, None, {}, threading.Event()

    def log(self):
        return "".join(file.read_text(errors="replace") for file in self.home.glob("log"))

    def field(self, path):
        label = re.fullmatch(r"metadata\.labels\['(.*)'\]", path)
        part, _, name = path.partition(".")
        return self.manifest["metadata"]["labels"].get(label[1], "") if label else self.manifest[part][name]

    def volume(self, name):
        volume, group = next(it for it in self.spec["volumes"] if it["name"] == name), self.group()
        if "persistentVolumeClaim" in volume:
            claim = self.api.get(f"persistentvolumeclaims/{volume['persistentVolumeClaim']['claimName']}")
            return self.kubelet.image.volume(claim["spec"]["volumeName"], 0, group, 0o2775)
        return self.kubelet.image.volume(f"{self.home.name}/{name}", 0, group, 0o3777)

    def group(self):
        return self.spec["securityContext"]["fsGroup"]

    def project_volumes(self):
        """Writes the volumes with Secrets and ConfigMaps. Their files are links, which change together."""
        for volume in (it for it in self.spec["volumes"] if "projected" in it or "configMap" in it):
            files, origin = {}, volume.get("projected") or volume["configMap"]
            if "configMap" in volume:
                data = self.api.get(f"configmaps/{origin['name']}").get("data", {})
                files = {key: text.encode() for key, text in data.items()}
            for source in origin.get("sources", []):
                data = self.api.get(f"secrets/{source['secret']['name']}")["data"]
                files |= {it["path"]: base64.b64decode(data[it["key"]]) for it in source["secret"]["items"]}
            if self.projected.get(volume["name"]) == files:
                continue
            self.projected[volume["name"]], root = files, self.volume(volume["name"])
            version = root / f"..{time.time_ns()}"
            version.mkdir(0o755)
            for name, data in files.items():
                (version / name).write_bytes(data)
                (version / name).chmod(origin["defaultMode"])
                with contextlib.suppress(FileExistsError):
                    (root / name).symlink_to(f"..data/{name}")
            (root / "..next").symlink_to(version.name)
            (root / "..next").rename(root / "..data")

    def start(self, container):
        """Starts a container, and returns the prefix of further commands in it."""
        variables = {}
        for it in container.get("env", []):
            path = it.get("valueFrom", {}).get("fieldRef", {}).get("fieldPath")
            variables[it["name"]] = self.field(path) if path else expanded(it.get("value", ""), variables)
        mounts = [(self.kubelet.hosts.home / "hosts", "/etc/hosts", "ro")]
        for it in container["volumeMounts"]:
            mounts.append((self.volume(it["name"]), it["mountPath"], "ro" if it.get("readOnly") else "rw"))
        # The test machine's disk stalls at times, which would be a finding.
        environment = {**IMAGE_ENVIRONMENT, "MARLINE_SLOW_DISK_TIME": "0", **variables}
        user = self.spec["securityContext"]["runAsUser"]
        prefix = self.kubelet.image.launcher(
            environment, user, groups=[self.group()], mounts=mounts, prefix=self.prefix
        )
        words = [expanded(it, variables) for it in (*container.get("command", ["marline"]), *container.get("args", []))]
        with open(self.home / "log", "ab") as log:
            # Linux divides CPU time among sessions, as it does among the cgroups of containers.
            streams = {"stdin": subprocess.DEVNULL, "stdout": log, "stderr": log}
            self.process = subprocess.Popen([*prefix, *words], start_new_session=True, **streams)
        return prefix

    def report(self, phase, is_ready=False):
        if self.status == (phase, is_ready):
            return
        self.status, ip = (phase, is_ready), self.ip
        ready = {"type": "Ready", "status": str(is_ready), "lastTransitionTime": now()}
        status = {"phase": phase, "podIP": ip, "podIPs": [{"ip": ip}], "conditions": [ready]}
        self.api.call("PATCH", f"pods/{self.name}/status", {"metadata": {"uid": self.uid}, "status": status})

    def passes(self, container, probe):
        target = probe["httpGet"]
        port = next(it["containerPort"] for it in container["ports"] if it["name"] == target["port"])
        host = f"[{self.ip}]" if ":" in self.ip else self.ip
        url = f"{target['scheme'].lower()}://{host}:{port}{target['path']}"
        try:
            OPENER.open(url, timeout=probe["timeoutSeconds"]).close()
        except OSError as error:
            with open(self.home / "log", "a") as log:
                print(f"[{now()}] {url}: {error}", file=log)
            return False
        return True

    def watch(self, container):
        """Probes the container until it ends or the pod is deleted."""
        probes = {kind: container[kind] for kind in ("readinessProbe", "livenessProbe") if kind in container}
        due, failures = dict.fromkeys([*probes, "secrets"], 0), dict.fromkeys(probes, 0)
        self.report("Running", "readinessProbe" not in probes)
        while self.process.poll() is None and not self.is_deleted.wait(INTERVAL):
            if time.monotonic() >= due["secrets"]:
                due["secrets"] = time.monotonic() + 5
                # A pod keeps the files of a Secret that is deleted.
                with contextlib.suppress(urllib.error.HTTPError):
                    self.project_volumes()
            for kind, probe in probes.items():
                if time.monotonic() < due[kind]:
                    continue
                due[kind] = time.monotonic() + probe["periodSeconds"]
                failures[kind] = 0 if self.passes(container, probe) else failures[kind] + 1
                has_failed = failures[kind] >= probe["failureThreshold"]
                if kind == "livenessProbe" and has_failed:
                    raise AssertionError("the liveness probe has failed")
                if kind == "readinessProbe" and (has_failed or not failures[kind]):
                    self.report("Running", not has_failed)

    def initialize(self, container):
        """Runs an init container until it ends or the pod is deleted."""
        with self.kubelet.published(self, container, self.start(container)):
            while self.process.poll() is None and not self.is_deleted.is_set():
                try:
                    self.process.wait(2 * INTERVAL)
                except subprocess.TimeoutExpired:
                    with contextlib.suppress(urllib.error.HTTPError):
                        self.project_volumes()
        self.process.terminate()
        return self.process.wait(self.spec["terminationGracePeriodSeconds"])

    def run_containers(self):
        """Returns the exit code. A container is not restarted, because none is expected to end by itself."""
        self.report("Pending")
        self.project_volumes()
        for container in self.spec.get("initContainers", []):
            code = self.initialize(container)
            if self.is_deleted.is_set():
                return 0
            if code:
                return code
        (container,) = self.spec["containers"]
        prefix = self.start(container)
        with self.kubelet.published(self, container, prefix):
            self.watch(container)
        if self.process.poll() is None and not self.kubelet.is_closed.is_set():
            if hook := container.get("lifecycle", {}).get("preStop"):
                subprocess.run([*prefix, *hook["exec"]["command"]], check=True)
            self.process.terminate()
        return self.process.wait(self.spec["terminationGracePeriodSeconds"])

    def run(self):
        code = self.run_containers()
        if self.spec["restartPolicy"] == "Always" and (code or not self.is_deleted.is_set()):
            raise AssertionError(f"a container has ended with {code}")
        self.report("Failed" if code else "Succeeded")
        self.is_deleted.wait()
        with contextlib.suppress(urllib.error.HTTPError):
            self.api.call("DELETE", f"pods/{self.name}", {"gracePeriodSeconds": 0, "preconditions": {"uid": self.uid}})


class Kubelet:
    """Runs the pods that the scheduler has placed, except those whose names are in `held`."""

    def __init__(self, api, hosts, home, has_ipv6):
        self.has_ipv6, self.names = has_ipv6, None
        self.api, self.hosts, self.home, self.image = api, hosts, home, Machine(home, {})
        self.pods, self.held, self.faults, self.threads, self.is_closed = {}, set(), [], [], threading.Event()
        self.machines, self.volumes = itertools.count(1), set()
        (home / "exec/deploy").mkdir(parents=True)
        self.spawn("kubelet", self.run)

    def spawn(self, name, function):
        def guarded():
            try:
                function()
            except Exception as error:
                if not self.is_closed.is_set():
                    self.faults.append(f"{name}: {error!r}")

        self.threads.append(threading.Thread(target=guarded))
        self.threads[-1].start()

    def assign_address(self, machine):
        """Returns the address of the pod in this network namespace."""
        if not self.has_ipv6:
            return address(machine)
        inside, own, hub = self.hosts.prefix(machine), f"fd77:{machine}::1", f"fd77:{machine}::2"
        run("ip", "addr", "add", f"{hub}/64", "dev", f"node{machine}", "nodad")
        run(*inside, "ip", "-4", "addr", "flush", "dev", "hub")
        run(*inside, "ip", "addr", "add", f"{own}/64", "dev", "hub", "nodad")
        run(*inside, "ip", "-6", "route", "add", "default", "via", hub)
        return own

    @contextlib.contextmanager
    def published(self, pod, container, prefix):
        """Provides the programs that stand for `kubectl exec` of a running container, and of its Deployment."""
        is_default = container in pod.spec["containers"]
        names = [pod.name if is_default else f"{pod.name}.{container['name']}"]
        if is_default and (digest := pod.manifest["metadata"]["labels"].get("pod-template-hash")):
            names.append(f"deploy/{pod.name.partition(f'-{digest}')[0]}")
        for name in names:
            (pod.home / "exec").write_text(f'exec {shlex.join(prefix)} "$@"\n')
            os.rename(pod.home / "exec", self.home / "exec" / name)
        yield
        (self.home / "exec" / names[0]).unlink(missing_ok=True)

    def provision(self):
        for claim in self.api.get("persistentvolumeclaims")["items"]:
            reference = {key: claim["metadata"][key] for key in ("name", "namespace", "uid")}
            name = f"volume-{reference['uid']}"
            if name not in self.volumes:
                self.volumes.add(name)
                spec = {"claimRef": reference, "accessModes": claim["spec"]["accessModes"], "hostPath": {"path": "/v"}}
                spec["capacity"] = claim["spec"]["resources"]["requests"]
                self.api.call("POST", "/api/v1/persistentvolumes", {"metadata": {"name": name}, "spec": spec})

    def write_names(self):
        """Publishes the pods of the headless Services, as the control plane lists them."""
        names = {"localhost": "127.0.0.1"}
        for service, endpoint in self.api.endpoints():
            if "hostname" in endpoint:
                name = f"{endpoint['hostname']}.{service}.{self.api.namespace}.svc"
                names[name] = endpoint["addresses"][0]
        if names != self.names:
            self.names = names
            # The file is not emptied first, because nodes read it at any time.
            with open(self.hosts.home / "hosts", "r+") as file:
                file.write("".join(f"{ip} {name}\n" for name, ip in names.items()))
                file.truncate()

    def run(self):
        while not self.is_closed.wait(INTERVAL):
            self.provision()
            self.write_names()
            manifests = {it["metadata"]["uid"]: it for it in self.api.get("pods")["items"] if "nodeName" in it["spec"]}
            deleted = {uid for uid, it in manifests.items() if "deletionTimestamp" in it["metadata"]}
            for uid, manifest in manifests.items():
                name = manifest["metadata"]["name"]
                if uid not in self.pods and uid in deleted:
                    with contextlib.suppress(urllib.error.HTTPError):
                        self.api.call(
                            "DELETE", f"pods/{name}", {"gracePeriodSeconds": 0, "preconditions": {"uid": uid}}
                        )
                elif uid not in self.pods and name not in self.held:
                    pod = Pod(self, manifest, next(self.machines))
                    self.pods = {**self.pods, uid: pod}
                    self.spawn(name, pod.run)
            for uid, pod in self.pods.items():
                if uid in deleted or uid not in manifests:
                    pod.is_deleted.set()

    def latest(self, prefix):
        """The last pod whose name has this prefix."""
        return [pod for pod in self.pods.values() if pod.name.startswith(prefix)][-1]

    def close(self):
        self.is_closed.set()
        while any(thread.is_alive() for thread in self.threads):
            for pod in self.pods.values():
                pod.is_deleted.set()
                if pod.process and pod.process.poll() is None:
                    # It may have just ended, or not have begun its session yet.
                    with contextlib.suppress(ProcessLookupError):
                        os.killpg(pod.process.pid, signal.SIGKILL)
            time.sleep(0.1)
        shutil.rmtree(self.home)
