"""A release of the chart as the standby of another one, which has its own passwords and authority."""

from support.chart import KEYS, ZONES, admin, blocks, count_values, write_keys
from support.harness import contains, equal, scenario
from support.kubernetes import kubernetes

IN_SOURCE = "kubectl exec first-marline-0 -- marline"


@scenario(only_marline=True, seconds=900)
def a_standby_release_follows_a_spread_cluster_until_its_promotion():
    def write_to_source(value):
        cluster.shell(f"{IN_SOURCE} cli mset {' '.join(f'{key} {value}' for key in KEYS)}")

    def wait_for_copy(value):
        cluster.wait(lambda: count_values(cluster) == {value: len(KEYS)}, f"the standby lacks the value {value}")

    def replace_service():
        pod = cluster.kubelet.latest("marline-standby")
        cluster.shell(f"kubectl delete pod {pod.name} && kubectl rollout status deployment marline-standby")

    install, promotion = blocks("A standby site")
    promote, disable = promotion.split("&&")
    values = "--set nodes.count=4,balancer.count=0,backup.enabled=false"
    with kubernetes(ZONES) as cluster:
        cluster.shell(f"helm install first scripts/packaging/helm {values} --wait")
        write_to_source("first")
        cluster.shell(f"{IN_SOURCE} spread cache:")
        (cluster.home / "admin.password").write_text(cluster.api.secret("first-marline-auth", "admin-password"))
        (cluster.home / "ca.pem").write_text(cluster.api.secret("first-marline-tls", "ca.crt"))
        for file in ("admin.password", "ca.pem"):
            install = install.replace(file, str(cluster.home / file))
        for at in range(3):
            install = install.replace(f"node-{at + 1}:", f"first-marline-{at}.first-marline-nodes.shop.svc:")
        cluster.shell(install.replace("--wait", f"{values} --wait"))
        wait_for_copy(b"first")
        contains(admin(cluster, "cli cluster ranges"), "cache:")
        replace_service()
        write_to_source("second")
        wait_for_copy(b"second")
        cluster.wait(lambda: "marline_standby_lag_seconds" in admin(cluster, "cli info"), "there is no lag")

        contains(cluster.shell(promote), "is fenced")
        write_keys(cluster, "promoted")
        contains(cluster.shell(f"{IN_SOURCE} cli set {KEYS[0]} late 2>&1 || true"), "READONLY")
        cluster.shell(f"{IN_SOURCE} standby --unfence -p 8001")
        write_to_source("late")
        replace_service()
        cluster.wait(lambda: "promoted" in cluster.kubelet.latest("marline-standby").log(), "the service continues")
        cluster.shell(disable)
        equal(count_values(cluster), {b"promoted": len(KEYS)})
