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
        self.home = kubelet.home / f"{self.name}.{machine}"
        self.home.mkdir()
        self.process, self.status, self.secrets, self.is_deleted = None, None, {}, threading.Event()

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

    def project_secrets(self):
        """Writes the volumes with Secrets. Their files are links, which change together."""
        for volume in (it for it in self.spec["volumes"] if "projected" in it):
            files = {}
            for source in volume["projected"]["sources"]:
                data = self.api.get(f"secrets/{source['secret']['name']}")["data"]
                files |= {it["path"]: base64.b64decode(data[it["key"]]) for it in source["secret"]["items"]}
            if self.secrets.get(volume["name"]) == files:
                continue
            self.secrets[volume["name"]], root = files, self.volume(volume["name"])
            version = root / f"..{time.time_ns()}"
            version.mkdir(0o755)
            for name, data in files.items():
                (version / name).write_bytes(data)
                (version / name).chmod(volume["projected"]["defaultMode"])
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
        self.status, ip = (phase, is_ready), address(self.machine)
        ready = {"type": "Ready", "status": str(is_ready), "lastTransitionTime": now()}
        status = {"phase": phase, "podIP": ip, "podIPs": [{"ip": ip}], "conditions": [ready]}
        self.api.call("PATCH", f"pods/{self.name}/status", {"metadata": {"uid": self.uid}, "status": status})

    def passes(self, container, probe):
        target = probe["httpGet"]
        port = next(it["containerPort"] for it in container["ports"] if it["name"] == target["port"])
        url = f"{target['scheme'].lower()}://{address(self.machine)}:{port}{target['path']}"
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
                    self.project_secrets()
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

    def run_containers(self):
        """Returns the exit code. A container is not restarted, because none is expected to end by itself."""
        self.report("Pending")
        self.project_secrets()
        for container in self.spec.get("initContainers", []):
            self.start(container)
            if self.process.wait():
                return self.process.returncode
        (container,) = self.spec["containers"]
        prefix = self.start(container)
        self.kubelet.publish(self, prefix)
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

    def __init__(self, api, hosts, home):
        self.api, self.hosts, self.home, self.image = api, hosts, home, Machine(home, {})
        self.pods, self.held, self.faults, self.threads, self.is_closed = {}, set(), [], [], threading.Event()
        self.machines, self.volumes = itertools.count(1), set()
        (home / "exec/deploy").mkdir(parents=True)
        self.spawn("kubelet", self.run)

    def spawn(self, name, function):
        def run():
            try:
                function()
            except Exception as error:
                if not self.is_closed.is_set():
                    self.faults.append(f"{name}: {error!r}")

        self.threads.append(threading.Thread(target=run))
        self.threads[-1].start()

    def publish(self, pod, prefix):
        """Writes the programs that stand for `kubectl exec` of a pod, and of its Deployment."""
        names = [pod.name]
        if digest := pod.manifest["metadata"]["labels"].get("pod-template-hash"):
            names.append(f"deploy/{pod.name.partition(f'-{digest}')[0]}")
        for name in names:
            (pod.home / "exec").write_text(f'exec {shlex.join(prefix)} "$@"\n')
            os.rename(pod.home / "exec", self.home / "exec" / name)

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
        names = {}
        for service, endpoint in self.api.endpoints():
            if "hostname" in endpoint:
                name = f"{endpoint['hostname']}.{service}.{self.api.namespace}.svc"
                names[name] = int(endpoint["addresses"][0].split(".")[2])
        if names != self.hosts.names:
            self.hosts.names = names
            self.hosts.write_names()

    def run(self):
        while not self.is_closed.wait(INTERVAL):
            self.provision()
            self.write_names()
            manifests = {it["metadata"]["uid"]: it for it in self.api.get("pods")["items"] if "nodeName" in it["spec"]}
            deleted = {uid for uid, it in manifests.items() if "deletionTimestamp" in it["metadata"]}
            for uid, manifest in manifests.items():
                name = manifest["metadata"]["name"]
                if uid not in self.pods and uid in deleted:
                    self.api.call("DELETE", f"pods/{name}", {"gracePeriodSeconds": 0})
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
                    os.killpg(pod.process.pid, signal.SIGKILL)
            time.sleep(0.1)
        shutil.rmtree(self.home)
