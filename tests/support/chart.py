"""The release `marline` of the Helm chart in `support.kubernetes`, and the commands of its page."""

import collections
import concurrent.futures
import contextlib
import re
import ssl
import threading

from support.deployment import Error
from support.harness import equal
from support.server import ROOT, Connection

UPGRADE = "helm upgrade marline scripts/packaging/helm --reset-then-reuse-values --wait --timeout 1h"
ZONES = ("a", "a", "b", "b", "c", "c")
KEYS = [f"cache:{number}" for number in range(1000)] + ["unspread"]


def blocks(title):
    """The code blocks of a section."""
    section = (ROOT / "docs/reference/kubernetes.md").read_text().split(f"\n## {title}\n")[1].split("\n## ")[0]
    return re.findall(r"^```sh\n(.*?)^```", section, re.DOTALL | re.MULTILINE)


def connect(cluster, has_tls=True):
    """A client of the Service, with the credentials that the page prints."""
    password, authority = blocks("Installation")[1].splitlines()
    cluster.wait(lambda: cluster.addresses("marline"), "the Service leads nowhere")
    client = Connection(8001, 120, cluster.addresses("marline")[0])
    if has_tls:
        tls = ssl.create_default_context(cadata=cluster.shell(authority))
        client.socket = tls.wrap_socket(client.socket, server_hostname="marline")
    equal(client.call("PING"), Error("NOAUTH"))
    equal(client.call("AUTH", "app", cluster.shell(password)), "OK")
    return client


@contextlib.contextmanager
def counting(cluster):
    """A client that never reconnects increments a counter. It must get every number once, and no error."""
    is_done = threading.Event()

    def count(client):
        value = int(client.call("GET", "counter") or 0)
        while not is_done.wait(0.05):
            value += 1
            equal(client.call("INCR", "counter"), value)
        equal(client.call("INCR", "counter"), value + 1)

    with connect(cluster) as client, concurrent.futures.ThreadPoolExecutor(1) as pool:
        counter = pool.submit(count, client)
        try:
            yield
        finally:
            is_done.set()
        counter.result()


def admin(cluster, command, ordinal=0):
    command = command.replace("cli ", "cli --timeout 60 ")
    return cluster.shell(f"kubectl exec marline-{ordinal} -- marline {command}")


def members(cluster):
    """The name of the member in each pod, by ordinal."""
    lines = re.findall(r"^node \d+ (\w+) marline-(\d+)\.", admin(cluster, "cli cluster map"), re.MULTILINE)
    equal(len({ordinal for _, ordinal in lines}), len(lines), "number of addresses")
    return {int(ordinal): name for name, ordinal in lines}


def wait_for_pods(cluster, count):
    def is_settled():
        pods = cluster.api.get("pods?labelSelector=app.kubernetes.io/name=marline-node")["items"]
        return len(pods) == len(cluster.addresses("marline-nodes")) == count and all(map(is_ready, pods))

    def is_ready(pod):
        conditions = {it["type"]: it["status"] for it in pod["status"].get("conditions", [])}
        return conditions.get("Ready") == "True" and "deletionTimestamp" not in pod["metadata"]

    cluster.wait(is_settled, f"there are not {count} ready pods", 100)
    admin(cluster, "cli --cluster --wait 600")


def stop_pods(cluster, pods):
    """Deletes pods, and keeps their successors from starting."""

    def have_ended():
        listed = [it["metadata"] for it in cluster.api.get("pods")["items"]]
        return not any(it["name"] in pods and "deletionTimestamp" in it for it in listed)

    cluster.kubelet.held |= set(pods)
    # The wait of kubectl itself can hang if a new pod gets the same name.
    cluster.shell(f"kubectl delete pod {' '.join(pods)} --wait=false")
    cluster.wait(have_ended, f"{pods} do not end")


def stop_pod(cluster, pod):
    stop_pods(cluster, [pod])


def start_pods(cluster, count):
    cluster.kubelet.held.clear()
    wait_for_pods(cluster, count)


def wait_for_backup(cluster):
    """Waits for a backup that has begun after this call."""

    def names():
        return set(re.findall(r"^marline-\w+\.backup$", cluster.shell(listing), re.MULTILINE))

    listing = "kubectl exec deploy/marline-backup -- ls /backups"
    cluster.shell("kubectl scale deployment marline-backup --replicas=0")
    pod = cluster.kubelet.latest("marline-backup")
    cluster.wait(lambda: pod.process.poll() is not None, "the backups do not stop")
    before = names()
    cluster.shell("kubectl scale deployment marline-backup --replicas=1")
    cluster.wait(lambda: names() - before, "there is no new backup")


def install_spread(cluster, count, values="balancer.count=1"):
    """Installs `count` nodes, over which `KEYS` are spread with the value `first`."""
    cluster.shell(blocks("Installation")[0].replace("--wait", f"--set nodes.count={count},{values} --wait", 1))
    write_keys(cluster, "first")
    admin(cluster, "spread cache:")
    wait_for_pods(cluster, count)


def write_keys(cluster, value):
    with connect(cluster) as client:
        equal(set(client.pipeline([("SET", key, value) for key in KEYS])), {"OK"})


def count_values(cluster):
    """The number of `KEYS` with each value."""
    with connect(cluster) as client:
        return dict(collections.Counter(client.call("MGET", *KEYS)))
