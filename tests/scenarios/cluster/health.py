"""Each condition of the health is provoked. INFO, the log, the page, doctor and Prometheus must all report it."""

import contextlib
import json
import re
import subprocess
import urllib.request

from support.cluster import Cluster, encrypt
from support.deployment import info
from support.harness import contains, equal, run, scenario
from support.monitoring import aged_certificate
from support.server import ROOT, eventually, free_port


@contextlib.contextmanager
def prometheus(home, nodes):
    """Scrapes over TLS. Yields a function that returns the kinds of findings whose alerts fire."""
    rules = (ROOT / "scripts/monitoring/alerts.yml").read_text()
    (home / "rules.yml").write_text(re.sub(r"for: \d+[ms]", "for: 1s", rules))
    job = {
        "job_name": "marline",
        "scheme": "https",
        "tls_config": {"ca_file": nodes[0].authority},
        "static_configs": [{"targets": [f"127.0.0.1:{node.port + 100}" for node in nodes]}],
    }
    intervals = {"scrape_interval": "1s", "evaluation_interval": "1s"}
    configuration = {"global": intervals, "rule_files": ["rules.yml"], "scrape_configs": [job]}
    (home / "prometheus.yml").write_text(json.dumps(configuration))
    address = f"127.0.0.1:{free_port()}"

    def firing():
        with contextlib.suppress(OSError), urllib.request.urlopen(f"http://{address}/api/v1/alerts") as response:
            return {it["labels"].get("kind") for it in json.load(response)["data"]["alerts"] if it["state"] == "firing"}
        return set()

    options = ["--config.file=prometheus.yml", "--storage.tsdb.path=data", f"--web.listen-address={address}"]
    with subprocess.Popen(["prometheus", *options], cwd=home) as process:
        try:
            yield firing
        finally:
            process.terminate()


@scenario(only_marline=True, seconds=240, alone=True, loopback="it sets up TLS itself, and needs one zone")
def every_report_has_the_conditions_of_other_nodes(tmp_path):
    cluster = Cluster()
    authority = encrypt(*cluster.nodes)
    first, second, third = cluster.nodes
    with cluster, prometheus(tmp_path, cluster.nodes) as firing:

        def expect(kind, text, level="warning"):
            eventually(lambda: text in info(first, "nodes")["marline_verdict"], f"the verdict lacks {text}")
            eventually(lambda: re.search(f"health: .*{text}", first.process_log()), f"the log lacks {text}")
            page = f"https://127.0.0.1:{first.port + 100}/"
            contains(run("curl", "-sS", "--cacert", authority, "-H", "Accept: text/html", page), text)
            report = run(first.binary, "doctor", "--tls-ca", authority, first.address, fails=True)
            equal(re.search(f"^(\\w+) .*{text}", report, re.MULTILINE)[1], level, report)
            eventually(lambda: kind in firing(), f"no alert of the kind {kind}", 30, interval=0.3)

        def expect_health():
            eventually(lambda: info(first, "nodes")["marline_verdict"].startswith("Healthy"), "not healthy again")
            eventually(lambda: not firing() - {None}, "an alert still fires", 30, interval=0.3)

        first.call("SET", "large", "x" * (30 << 20))
        cluster.wait_until_equal()
        used = int(info(second)["used_memory"])
        for node, name, wrong, right, expected in [
            (first, "maxmemory", used * 100 // 95, 0, ("memory", "% of its memory")),
            (first, "maxmemory", "1mb", 0, ("memory", f"{second.address} is out of memory", "DANGER")),
            (first, "snapshot-log-size", "1024gb", "256mb", ("disk", "MiB of disk space left")),
            (first, "replicas", 5, 3, ("replicas", "3 of 5 replicas")),
            (first, "backup-max-age", "1h", 0, ("backup", "there is no backup yet")),
            (third, "zone", "b", "", ("zones", "if the zone 127.0.0.1 fails")),
        ]:
            equal(node.call("CONFIG", "SET", name, wrong), "OK")
            expect(*expected)
            equal(node.call("CONFIG", "SET", name, right), "OK")
            expect_health()
        for days, level in ((21, "warning"), (3, "DANGER")):
            equal(third.call("CONFIG", "SET", "tls-cert-file", aged_certificate(third, 365 * 24, days * 24)), "OK")
            expect("certificate", f"{third.address} or its authority expires in {days - 1} days", level)
        third.kill()
        expect("unreachable", f"node 3 at {third.address} has been down", "DANGER")
        second.kill()
        expect("majority", "1 of 1 shards accept no writes", "DANGER")


@scenario(only_marline=True)
def a_full_disk_is_a_danger(deployment):
    deployment.fill_disks()
    client = deployment.connect()
    eventually(lambda: "has a full disk" in info(client, "nodes")["marline_verdict"], "the verdict lacks the disk")
    deployment.free_disks()
    eventually(lambda: "full disk" not in info(client, "nodes")["marline_verdict"], "the finding stays")


@scenario(only_marline=True, quick=True)
def a_node_that_rejects_writes_is_degraded_and_a_full_cache_is_healthy(server):
    equal(server.call("CONFIG", "SET", "maxmemory", "8mb", "maxmemory-policy", "allkeys-lru"), "OK")
    with server.connect() as client:
        equal({client.call("SET", number, "x" * 50_000) for number in range(300)}, {"OK"})
    contains(info(server, "nodes")["marline_verdict"], "Healthy")
    equal(server.call("CONFIG", "SET", "maxmemory", "2mb", "maxmemory-policy", "volatile-lru"), "OK")
    contains(str(server.call("SET", "a", "1")), "OOM")
    contains(info(server, "nodes")["marline_verdict"], "Degraded: the node is out of memory")
