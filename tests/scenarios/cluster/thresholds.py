"""Thresholds follow their subjects: the lifetime of a certificate, a log size, the keys of a cache."""

from support.balancer import Balancer
from support.cluster import Cluster, encrypt
from support.deployment import info
from support.harness import check, contains, equal, scenario
from support.monitoring import aged_certificate, scrape
from support.server import Server, eventually

DAY = 24


@scenario(only_marline=True, loopback="it sets up TLS itself")
def a_certificate_is_due_for_renewal_by_its_lifetime(server):
    """For a node and a balancer. The rows have the hours of the lifetime and those that are left."""
    node = Server()
    encrypt(node)
    key = node.authority.replace("ca.pem", f"{node.host}-key.pem")
    with node:
        for lifetime, left, level, text in [
            (DAY, 8, 0, "Healthy"),
            (DAY, 4.5, 1, "expires in 4 h"),
            (DAY, 2.3, 2, "expires in 2 h"),
            (90 * DAY, 29 * DAY, 0, "Healthy"),
            (825 * DAY, 29.5 * DAY, 1, "expires in 29 days"),
            (825 * DAY, 6.5 * DAY, 2, "expires in 6 days"),
        ]:
            certificate = aged_certificate(node, lifetime, left)
            equal(node.call("CONFIG", "SET", "tls-cert-file", certificate), "OK")
            with Balancer([server], ["--tls-cert", certificate, "--tls-key", key], tls=node.tls) as balancer:
                equal(scrape(balancer, None)["marline_balancer_certificate_level"], level, f"{left} of {lifetime} h")
            metrics = scrape(node, None)
            equal([metrics["marline_certificate_level"], metrics['marline_health{kind="certificate"}']], [level] * 2)
            contains(info(node, "nodes")["marline_verdict"], text)


@scenario(only_marline=True)
def a_disk_is_judged_by_the_log_size_of_its_own_node():
    with Cluster() as cluster:
        large = cluster.nodes[0]
        equal(large.call("CONFIG", "SET", "snapshot-log-size", "1024gb"), "OK")

        def short_disks(node):
            return sum("kind=disk" in text for text in info(node, "nodes").values())

        eventually(lambda: list(map(short_disks, cluster.nodes)) == [1, 1, 1], "the nodes do not agree on one disk")


@scenario(only_marline=True, options=["--maxmemory-policy", "volatile-lru"])
def a_cache_without_keys_that_it_may_evict_warns_before_it_is_full(server):
    equal(server.call("SET", "large", "x" * (30 << 20)), "OK")
    equal(server.call("CONFIG", "SET", "maxmemory", int(info(server)["used_memory"]) * 100 // 95), "OK")
    contains(info(server, "nodes")["marline_verdict"], "% of its memory")
    equal(server.call("EXPIRE", "large", 5000), 1)
    check(info(server, "nodes")["marline_verdict"].startswith("Healthy"), "a full cache is not healthy")
