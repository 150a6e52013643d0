"""Kubernetes on named hosts: its real API server, scheduler and controllers, with `support.kubelet` and Helm.

The namespace enforces the restricted Pod Security Standard. `scripts/install deployment` installs the programs.
"""

import base64
import contextlib
import json
import os
import pathlib
import shutil
import subprocess
import urllib.request

from support.harness import Skip, check, equal, run
from support.kubelet import OPENER, Kubelet
from support.named_hosts import Hosts, named_hosts
from support.programs import succeeds
from support.server import ROOT, eventually, patience

CHART = ROOT / "scripts/packaging/helm"
SERVER, TOKEN, NAMESPACE = "https://127.0.0.1:6443", "a-token-for-this-test", "shop"
PACKAGES = ("kubernetes-helm-4.2", "kubernetes-server-1.34", "kubernetes-client-1.34", "etcd-3")
CONTROLLERS = (
    "statefulset,deployment,replicaset,job,disruption,endpointslice,garbagecollector,serviceaccount,"
    "persistentvolume-binder,pvc-protection"
)
# The API server cannot pass kubectl exec on to the stand-in.
KUBECTL = """#!/bin/bash
[ "$1" = exec ] || exec {kubectl} "$@"
while shift && [ "$1" != -- ]; do
    case "$1" in
        -i) has_input=yes ;;
        -c) container=".$2"; shift ;;
        --namespace=shop) ;;
        -*) exit 2 ;;
        *) pod="$1" ;;
    esac
done
[ "$has_input" ] || exec < /dev/null
exec sh {home}/exec/"$pod$container" "${{@:2}}"
"""


def program(name):
    peers = pathlib.Path(os.environ["MARLINE_PEERS"])
    path = shutil.which(name, path=os.pathsep.join(str(peers / it / "bin") for it in PACKAGES))
    if not path:
        raise Skip(f"{name} is missing: run scripts/install deployment")
    return path


class Api:
    """Requests to the API server. A path without a leading slash names a core resource of the namespace."""

    namespace = NAMESPACE

    def call(self, method, path, body=None):
        url = SERVER + (path if path[0] == "/" else f"/api/v1/namespaces/{NAMESPACE}/{path}")
        kind = "strategic-merge-patch+json" if method == "PATCH" else "json"
        headers = {"Authorization": f"Bearer {TOKEN}", "Content-Type": f"application/{kind}"}
        request = urllib.request.Request(url, body and json.dumps(body).encode(), headers, method=method)
        with OPENER.open(request, timeout=patience(30)) as response:
            return response.read()

    def get(self, path):
        return json.loads(self.call("GET", path))

    def endpoints(self):
        """(name of the Service, endpoint) for all Services."""
        for it in self.get(f"/apis/discovery.k8s.io/v1/namespaces/{NAMESPACE}/endpointslices")["items"]:
            for endpoint in it["endpoints"] or []:
                yield it["metadata"]["labels"]["kubernetes.io/service-name"], endpoint

    def secret(self, name, key):
        return base64.b64decode(self.get(f"secrets/{name}")["data"][key]).decode()


class Kubernetes:
    """A control plane, and a shell with helm and kubectl in the root of the repository."""

    def __init__(self, hosts):
        self.hosts, self.home, self.api, self.kubelet = hosts, hosts.home / "kubernetes", Api(), None
        self.processes, self.config = [], self.home / "config"
        (self.home / "bin").mkdir(parents=True)
        (self.home / "bin/helm").symlink_to(program("helm"))
        (self.home / "bin/kubectl").write_text(KUBECTL.format(kubectl=program("kubectl"), home=hosts.home / "pods"))
        (self.home / "bin/kubectl").chmod(0o755)
        config = {
            "clusters": [{"name": "test", "cluster": {"server": SERVER, "insecure-skip-tls-verify": True}}],
            "users": [{"name": "test", "user": {"token": TOKEN}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test", "namespace": NAMESPACE}}],
            "current-context": "test",
        }
        self.config.write_text(json.dumps({"apiVersion": "v1", "kind": "Config", **config}))
        self.config.chmod(0o600)

    def launch(self, *command):
        with open(self.home / f"{os.path.basename(command[0])}.log", "wb") as log:
            streams = {"stdin": subprocess.DEVNULL, "stdout": log, "stderr": log}
            self.processes.append(subprocess.Popen(command, cwd=self.home, **streams))

    def start(self, zones, labels_pods, has_ipv6):
        own, services = ("fd77::1", "fd96::/112") if has_ipv6 else ("10.77.0.1", "10.96.0.0/16")
        if has_ipv6:
            pathlib.Path("/proc/sys/net/ipv6/conf/all/forwarding").write_text("1")
        run("openssl", "genrsa", "-out", self.home / "key", 2048)
        (self.home / "tokens").write_text(f"{TOKEN},admin,1,system:masters\n")
        self.launch(program("etcd"), "--unsafe-no-fsync")
        options = f"""--etcd-servers http://127.0.0.1:2379 --cert-dir . --token-auth-file tokens
            --bind-address 127.0.0.1 --advertise-address {own} --endpoint-reconciler-type none
            --service-cluster-ip-range {services} --service-account-issuer test --service-account-key-file key
            --service-account-signing-key-file key --disable-admission-plugins TaintNodesByCondition
            --feature-gates PodTopologyLabelsAdmission={labels_pods}"""
        self.launch(program("kube-apiserver"), *options.split())
        eventually(lambda: succeeds(lambda: self.api.call("GET", "/readyz"), OSError), "no API server", 90, 1)
        options = [f"--kubeconfig={self.config}", "--leader-elect=false", "--secure-port=0"]
        # It may see a pod before its claim, miss the event of that, and by default try again after five minutes.
        self.launch(program("kube-scheduler"), *options, "--pod-max-in-unschedulable-pods-duration=5s")
        options += [f"--controllers={CONTROLLERS}", "--pvclaimbinder-sync-period=2s"]
        self.launch(program("kube-controller-manager"), *options)
        labels = {"pod-security.kubernetes.io/enforce": "restricted"}
        self.api.call("POST", "/api/v1/namespaces", {"metadata": {"name": NAMESPACE, "labels": labels}})
        for number, zone in enumerate(zones, 1):
            labels = {"kubernetes.io/hostname": f"machine-{number}", "topology.kubernetes.io/zone": zone}
            status = {"capacity": {"cpu": "8", "memory": "16Gi", "pods": "20"}}
            node = {"metadata": {"name": f"machine-{number}", "labels": labels}, "status": status}
            self.api.call("POST", "/api/v1/nodes", node)
        (self.hosts.home / "pods").mkdir()
        self.kubelet = Kubelet(self.api, self.hosts, self.hosts.home / "pods", has_ipv6)

    def shell(self, commands, fails=False):
        """Returns the output and the errors of commands. Ends early if a pod has failed."""
        environment = {"PATH": f"{self.home}/bin:/usr/sbin:/usr/bin", "HOME": self.home, "KUBECONFIG": self.config}
        with open(self.home / "output", "w+") as output:
            streams = {"stdin": subprocess.DEVNULL, "stdout": output, "stderr": output}
            command = ["bash", "-eo", "pipefail", "-c", commands]
            process = subprocess.Popen(command, env=environment, cwd=ROOT, start_new_session=True, **streams)
            try:
                self.wait(lambda: process.poll() is not None, f"{commands} does not end", 200)
            finally:
                with contextlib.suppress(ProcessLookupError):
                    os.killpg(process.pid, 9)
        text = (self.home / "output").read_text()
        check((process.returncode != 0) == fails, f"{commands}\nhas ended with {process.returncode}:\n{text}")
        return text

    def wait(self, condition, message, seconds=60):
        eventually(lambda: self.kubelet.faults or condition(), message, seconds, 0.25)
        equal(self.kubelet.faults, [], "failures of pods")

    def addresses(self, service):
        """The addresses to which a Service leads."""
        endpoints = [it for name, it in self.api.endpoints() if name == service]
        return sorted(it["addresses"][0] for it in endpoints if it["conditions"]["ready"])

    def close(self):
        if self.kubelet:
            self.kubelet.close()
        for process in self.processes:
            process.kill()
            process.wait()


@contextlib.contextmanager
def kubernetes(zones, labels_pods=True, has_ipv6=False):
    """One machine for each of the `zones`. `labels_pods`: pods get the zone of their machine, as from version 1.35."""
    with named_hosts(), contextlib.closing(Kubernetes(Hosts.current)) as it:
        try:
            it.start(zones, labels_pods, has_ipv6)
            yield it
        except BaseException:
            for log in it.home.glob("*.log"):
                print(f"{log.stem}:\n{log.read_text()[-1000:]}")
            for pod in it.kubelet.pods.values() if it.kubelet else []:
                print(f"{pod.name} {pod.status}:\n{pod.log()[-2500:]}")
            raise
