"""Runs the commands of docs/reference/kubernetes.md. `support.kubernetes` describes what is real."""

import contextlib
import json
import re
import urllib.parse
import urllib.request

from support.chart import (
    UPGRADE,
    ZONES,
    admin,
    blocks,
    connect,
    counting,
    members,
    start_pods,
    stop_pod,
    wait_for_backup,
    wait_for_pods,
)
from support.deployment import Error
from support.harness import check, contains, equal, scenario
from support.kubernetes import kubernetes
from support.server import Connection


def zones(cluster):
    return sorted(admin(cluster, "cli config get availability-zone", ordinal).split()[1] for ordinal in range(3))


def evict(cluster, pod):
    """Returns false if the disruption budget refuses."""
    try:
        eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}}
        cluster.api.call("POST", f"pods/{pod}/eviction", eviction)
    except urllib.error.HTTPError as error:
        equal(error.code, 429, "status")
        return False
    return True


def restart_nodes(cluster):
    before, pods = members(cluster), [cluster.kubelet.latest(f"marline-{ordinal}") for ordinal in range(3)]
    secrets = cluster.api.get("secrets/marline-auth")["data"], cluster.api.secret("marline-tls", "ca.crt")
    with connect(cluster) as client:
        certificate = client.socket.getpeercert(binary_form=True)
    cluster.shell(*blocks("Upgrades and restarts"))
    equal([pod.process.poll() for pod in pods], [0, 0, 0], "exit codes of the former pods")
    equal(members(cluster), before, "members")
    equal(admin(cluster, "cli config get maxmemory").split()[1], str(1536 << 20), "maxmemory")
    equal((cluster.api.get("secrets/marline-auth")["data"], cluster.api.secret("marline-tls", "ca.crt")), secrets)
    with connect(cluster) as client:
        check(client.socket.getpeercert(binary_form=True) != certificate, "the balancer has the old certificate")


def drain(cluster):
    before = members(cluster)
    cluster.kubelet.held.add("marline-2")
    cluster.wait(lambda: evict(cluster, "marline-2"), "the first eviction is refused")
    equal(evict(cluster, "marline-1"), False, "result of a second eviction")
    start_pods(cluster, 3)
    equal(members(cluster), before, "members")


def lose_volume(cluster):
    before = members(cluster)
    cluster.shell(*blocks("A lost volume"))
    # As kubectl drain does. Writes would stop if the new pod were ready without its replicas.
    cluster.wait(lambda: evict(cluster, "marline-2"), "the next eviction is refused")
    wait_for_pods(cluster, 3)
    after = members(cluster)
    equal([ordinal for ordinal in after if after[ordinal] != before[ordinal]], [1], "replaced members")


@scenario(only_marline=True, seconds=600, counts_writes=True)
def clients_continue_through_an_upgrade_evictions_and_a_lost_volume():
    with kubernetes(ZONES) as cluster:
        cluster.shell(blocks("Installation")[0])
        equal(zones(cluster), ["a", "b", "c"], "zones")
        equal(len(cluster.addresses("marline")), 2, "number of balancers")
        cluster.wait(lambda: "marline_backup_age_seconds" in admin(cluster, "cli info"), "there is no backup")
        contains(admin(cluster, "doctor"), "0 dangers, 0 warnings")
        with counting(cluster):
            restart_nodes(cluster)
            drain(cluster)
            lose_volume(cluster)
        contains(cluster.shell(f"{UPGRADE} --set tls.enabled=false", fails=True), "tls.enabled cannot change")
        contains(cluster.shell(f"{UPGRADE} --set nodes.count=2", fails=True), "/nodes/count")


def shrink_without_a_majority(cluster):
    for pod in ("marline-0", "marline-1", "marline-2"):
        stop_pod(cluster, pod)
    cluster.shell(f"{UPGRADE} --set nodes.count=3", fails=True)
    contains(cluster.kubelet.latest("marline-shrink").log(), "marline-3 cannot leave, because no member replies")
    equal(cluster.api.get("/apis/apps/v1/namespaces/shop/statefulsets/marline")["spec"]["replicas"], 5, "replicas")
    start_pods(cluster, 5)


@scenario(only_marline=True, seconds=600, counts_writes=True)
def surplus_nodes_leave_before_their_pods_are_deleted():
    keys = [f"cache:{number}" for number in range(200)]
    with kubernetes(ZONES) as cluster:
        cluster.shell(blocks("Installation")[0])
        first, pod = members(cluster), cluster.kubelet.latest("marline-0")
        with connect(cluster) as client:
            equal(client.call("MSET", *(word for key in keys for word in (key, key))), "OK")
        with counting(cluster):
            cluster.shell(*blocks("Scaling"))
            admin(cluster, "spread cache:")
            wait_for_pods(cluster, 5)
            grown = members(cluster)
            for ordinal in (3, 4):
                contains(admin(cluster, "cli info keyspace", ordinal), "db0:keys=")
            # One surplus node is down, and the other one is running.
            stop_pod(cluster, "marline-4")
            cluster.shell(f"{UPGRADE} --set nodes.count=3")
            equal(members(cluster), first, "members")
            start_pods(cluster, 3)
            cluster.shell(*blocks("Scaling"))
            wait_for_pods(cluster, 5)
            equal(len({*members(cluster).values(), *grown.values()}), 7, "number of all members so far")
            equal(pod.process.poll(), None, "exit code of the first pod")
        shrink_without_a_majority(cluster)
        with counting(cluster):
            cluster.shell("helm rollback marline 1 --wait --timeout 1h")
            equal(members(cluster), first, "members")
            wait_for_pods(cluster, 3)
        with connect(cluster) as client:
            equal(client.call("MGET", *keys), [key.encode() for key in keys])


def read_after_rollout(cluster, key):
    cluster.shell("kubectl rollout status deployment marline-balancer")
    wait_for_pods(cluster, 3)
    with connect(cluster) as client:
        return client.call("GET", key)


@scenario(only_marline=True, seconds=600)
def data_return_after_an_uninstall_a_lost_majority_and_a_lost_cluster():
    install = blocks("Installation")[0].replace("--wait", "--set backup.every=1m --wait", 1)
    with kubernetes(ZONES) as cluster:
        cluster.shell(install)
        with connect(cluster) as client:
            equal(client.call("SET", "k", "v"), "OK")
        secrets = cluster.api.get("secrets/marline-auth")["data"], cluster.api.secret("marline-tls", "ca.crt")
        cluster.shell("helm uninstall marline --wait --cascade foreground")
        cluster.shell(install)
        equal((cluster.api.get("secrets/marline-auth")["data"], cluster.api.secret("marline-tls", "ca.crt")), secrets)
        equal(read_after_rollout(cluster, "k"), b"v")

        stop_pod(cluster, "marline-1")
        stop_pod(cluster, "marline-2")
        plan, apply = blocks("A lost majority")
        cluster.shell(f"{plan.strip()} --lost marline-1,marline-2")
        cluster.shell(apply)
        start_pods(cluster, 3)
        equal(read_after_rollout(cluster, "k"), b"v")
        with connect(cluster) as client:
            equal(client.call("SET", "k", "after the recovery"), "OK")
        wait_for_backup(cluster)

        cluster.shell(*blocks("Restoring a backup"))
        wait_for_pods(cluster, 3)
        equal(read_after_rollout(cluster, "k"), b"after the recovery")
        wait_for_backup(cluster)


def start_prometheus(cluster, balancers):
    """Its configuration is that of the ConfigMap. There is no name server, so the balancers are listed."""
    files = cluster.api.get("configmaps/marline-prometheus")["data"]
    files["monitor-password"] = cluster.api.secret("marline-auth", "monitor-password")
    files["ca.crt"] = cluster.api.secret("marline-tls", "ca.crt")
    discovery = r"dns_sd_configs:\s+- \{names: \[marline-balancers\.shop\.svc\], type: A, port: 8101\}"
    listed = f"static_configs: [targets: {json.dumps([f'{it}:8101' for it in balancers])}]"
    files["prometheus.yml"] = "global: {scrape_interval: 2s, evaluation_interval: 2s}\nrule_files: [alerts.yml]\n"
    files["prometheus.yml"] += re.sub(discovery, listed, files["scrape.yml"])
    for name, text in files.items():
        (cluster.home / name).write_text(text)
    cluster.launch("prometheus", "--config.file=prometheus.yml", "--storage.tsdb.path=metrics")


def wait_for_series(cluster, query, count):
    def has_count():
        url = f"http://127.0.0.1:9090/api/v1/query?query={urllib.parse.quote(query)}"
        with contextlib.suppress(OSError), urllib.request.urlopen(url, timeout=20) as response:
            return len(json.load(response)["data"]["result"]) == count
        return False

    cluster.wait(has_count, f"{query} does not have {count} results")


@scenario(only_marline=True, seconds=600)
def prometheus_scrapes_all_pods_and_reports_one_that_cannot_start():
    with kubernetes(ZONES) as cluster:
        options = "--set monitoring.prometheus=files,monitoring.job=orders --wait"
        cluster.shell(blocks("Installation")[0].replace("--wait", options, 1))
        start_prometheus(cluster, cluster.addresses("marline-balancers"))
        wait_for_series(cluster, 'up{job="orders"} == 1', 3)
        wait_for_series(cluster, 'marline_balancer_certificate_days_left{job="orders-balancer"} > 800', 2)
        wait_for_series(cluster, 'count(marline_backup_age_seconds{job="orders"})', 1)
        stop_pod(cluster, "marline-2")
        wait_for_series(cluster, 'ALERTS{alertname="MarlineNodeDown", instance=~"marline-2.*"}', 1)
        wait_for_series(cluster, 'ALERTS{alertname="MarlineWarning", job="orders", kind="unreachable"}', 1)


@scenario(only_marline=True, seconds=600)
def a_small_release_with_its_own_passwords_runs_beside_the_plain_manifest():
    keys = " ".join(f"--from-literal={it}-password='{it}:$(x)\\n'" for it in ("admin", "app", "backup", "monitor"))
    values = "tls.enabled=false,balancer.count=0,backup.enabled=false,auth.existingSecret=own,nodes.shareMachines=true"
    values += ",nodes.options.slowlog-max-len=1000000,nodes.options.sentinel-roles=true"
    with kubernetes(["a"], labels_pods=False) as cluster:
        cluster.kubelet.held |= {"marline-0", "marline-1", "marline-2"}
        cluster.shell(*blocks("Without Helm"))
        cluster.shell(f"kubectl create secret generic own {keys} --from-literal=cluster-secret={'0a' * 32}")
        cluster.shell(f"helm install new scripts/packaging/helm --set {values} --set 'auth.appRules=~$$* +@all' --wait")
        cluster.wait(lambda: len(cluster.addresses("new-marline")) == 3, "the Service does not lead to the nodes")
        equal(cluster.addresses("marline"), [], "addresses of the other Service")
        with Connection(8001, 120, cluster.addresses("new-marline")[0], login=["app", "app:$(x)\\n"]) as client:
            equal(client.call("SET", "$$k", "v"), "OK")
            equal(client.call("SET", "$k", "v"), Error("NOPERM"))
            for name, value in (
                ("availability-zone", "machine-1"),
                ("slowlog-max-len", "1000000"),
                ("sentinel-roles", "yes"),
            ):
                equal(client.call("CONFIG", "GET", name)[1], value.encode(), name)
