"""Upgrades and rollbacks of a spread cluster while a member is down, and pods with IPv6 addresses."""

from support.chart import (
    KEYS,
    UPGRADE,
    ZONES,
    admin,
    blocks,
    count_values,
    counting,
    install_spread,
    start_pods,
    stop_pod,
    wait_for_pods,
)
from support.harness import contains, equal, scenario
from support.kubernetes import kubernetes


def refused(cluster, command, job, pod):
    def specification():
        return cluster.api.get("/apis/apps/v1/namespaces/shop/statefulsets/marline")["spec"]

    before = specification()
    cluster.shell(command, fails=True)
    contains(cluster.kubelet.latest(job).log(), f"{pod} is down, so stopping another node")
    equal(specification(), before, "the StatefulSet")


@scenario(only_marline=True, seconds=600, counts_writes=True)
def only_a_repair_upgrades_while_a_member_is_down():
    upgrade = UPGRADE.replace("--wait", "--set nodes.memory=3Gi")
    with kubernetes(ZONES) as cluster:
        install_spread(cluster, 4)
        with counting(cluster):
            stop_pod(cluster, "marline-0")
            refused(cluster, upgrade, "marline-shrink", "marline-0")
        repair, rollout = blocks("Upgrading while a member is down")[0].rsplit("&&", 1)
        cluster.shell(repair)
        cluster.kubelet.held.clear()
        cluster.shell(rollout)
        wait_for_pods(cluster, 4)
        equal(admin(cluster, "cli config get maxmemory").split()[1], str(3 << 30), "maxmemory")

        # Revision 3 was the repair. Neither its reused values nor its stored hooks permit another change.
        stop_pod(cluster, "marline-1")
        refused(cluster, upgrade, "marline-shrink", "marline-1")
        refused(cluster, "helm rollback marline 3", "marline-rollback", "marline-1")
        cluster.shell(blocks("Upgrading while a member is down")[1])
        start_pods(cluster, 4)

        with counting(cluster):
            cluster.kubelet.held.add("marline-3")
            last = cluster.kubelet.latest("marline-3")
            cluster.shell(upgrade)
            cluster.wait(lambda: last.process.poll() is not None, "the upgrade does not begin")
            cluster.shell("helm rollback marline 3 && kubectl delete pod marline-3 --wait=false")
            start_pods(cluster, 4)
        equal(count_values(cluster), {b"first": len(KEYS)})

        # The hook cannot log in with a password that the nodes have not loaded yet.
        cluster.api.call("PATCH", "secrets/marline-auth", {"stringData": {"admin-password": "another-password"}})
        cluster.shell(UPGRADE)
        stop_pod(cluster, "marline-2")
        refused(cluster, upgrade, "marline-shrink", "marline-2")


@scenario(only_marline=True, seconds=600)
def pods_with_only_ipv6_addresses_serve_clients_and_store_backups():
    with kubernetes(ZONES, has_ipv6=True) as cluster:
        install_spread(cluster, 4, "ipv6=true,monitoring.prometheus=files")
        contains(cluster.addresses("marline")[0], "fd77:")
        equal(count_values(cluster), {b"first": len(KEYS)})
        cluster.wait(lambda: "marline_backup_age_seconds" in admin(cluster, "cli info"), "there is no backup")
        cluster.shell(UPGRADE)
        contains(cluster.api.get("configmaps/marline-prometheus")["data"]["scrape.yml"], "type: AAAA")
