"""scripts/monitoring with a real Prometheus that watches a cluster, and marline demo."""

import json
import re
import signal
import subprocess
import tempfile
import urllib.parse
import urllib.request
from pathlib import Path

from support.cluster import Cluster
from support.deployment import has_reply
from support.harness import check, contains, equal, run, scenario
from support.server import ROOT, Connection, eventually, free_port, marline_binary, patience

FOLDER = ROOT / "scripts/monitoring"
CONFIGURATION = """
global: {{scrape_interval: 1s, evaluation_interval: 1s}}
rule_files: [{rules}]
scrape_configs:
  - job_name: marline
    scheme: {scheme}
    tls_config: {{ca_file: "{authority}"}}
    static_configs: [{{targets: [{targets}]}}]
"""


@scenario(only_marline=True, seconds=180, alone=True)
def prometheus_watches_a_cluster(_server):
    """All expressions of the dashboard have values, and an alert fires after a node was killed."""
    rules = FOLDER / "alerts.yml"
    contains(run("promtool", "check", "rules", rules), "SUCCESS")
    with Cluster() as cluster, tempfile.TemporaryDirectory() as home:
        cluster.wait_until_ready()
        for node in cluster.nodes:
            node.call("SET", "a", "1")
        equal(cluster.nodes[0].call("BACKUP", "STORED", "AGE", 0), "OK")
        targets = ", ".join(f'"{node.host}:{node.port + 100}"' for node in cluster.nodes)
        # A minute is long for a test.
        quick = Path(home, "rules.yml")
        quick.write_text(re.sub(r"for: \d+[ms]", "for: 1s", rules.read_text()))
        authority = cluster.nodes[0].authority or ""
        tls = {"scheme": "https" if authority else "http", "authority": authority}
        Path(home, "prometheus.yml").write_text(CONFIGURATION.format(rules=quick, targets=targets, **tls))
        port = free_port()
        command = ["prometheus", f"--config.file={home}/prometheus.yml", f"--storage.tsdb.path={home}/data",
                   f"--web.listen-address=127.0.0.1:{port}"]

        def get(path, **query):
            url = f"http://127.0.0.1:{port}/api/v1/{path}?{urllib.parse.urlencode(query)}"
            with urllib.request.urlopen(url, timeout=10) as response:
                return json.load(response)["data"]

        def has_all_nodes():
            try:
                return get("query", query="sum(up)")["result"][0]["value"][1] == "3"
            except (OSError, IndexError):
                return False
        with open(Path(home, "log"), "w") as log, subprocess.Popen(command, stdout=log, stderr=log) as prometheus:
            try:
                eventually(has_all_nodes, "Prometheus does not reach all nodes", 30)
                dashboard = json.loads((FOLDER / "grafana.json").read_text())
                for panel in dashboard["panels"]:
                    for target in panel["targets"]:
                        eventually(lambda: get("query", query=target["expr"])["result"], f"no values: {target['expr']}", 30)
                equal(get("alerts")["alerts"], [], "alerts of a healthy cluster")
                cluster.nodes[2].kill()
                eventually(lambda: any(alert["labels"]["alertname"] == "MarlineNodeDown" for alert in get("alerts")["alerts"]),
                           "no alert", 30)
            finally:
                prometheus.terminate()


@scenario(only_marline=True, counts_writes=True)
def demo_loses_nothing_and_leaves_nothing(tmp_path):
    """Its invitation shows one write and nothing else. Ctrl-C ends it."""
    command = [marline_binary(), "demo"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True, env={"TMPDIR": str(tmp_path)}) as demo:
        text = ""
        while "Ctrl-C" not in text:
            line = demo.stdout.readline()
            check(line, f"the demo has ended: {text}")
            text += line
        contains(text, "on the same connection: no error, no gap, no repeat")
        check(list(tmp_path.glob("marline-demo-*")), "there is no data")
        ports = re.findall(r"nc 127.0.0.1 (\d+)", text)
        equal(len(ports), 3, "nodes")
        for port in ports:
            with Connection(int(port)) as client:
                check(client.call("CONFIG", "GET", "cluster-secret-file")[1], "a node has no cluster secret")
        while "SET greeting" not in text:
            line = demo.stdout.readline()
            check(line, f"the demo has ended: {text}")
            text += line
        watched, written, first, second = re.search(r"nc \S+ (\d+) +nc \S+ (\d+)\n +(REPL TAIL) +(SET .*)", text).groups()
        check(watched != written, text)
        with Connection(int(watched)) as tail, Connection(int(written)) as client:
            equal(tail.call(*first.split()), "OK")
            count = client.call("GET", "counter")
            # Long enough for the leadership to return to the restarted node.
            check(not has_reply(tail, 8), "REPL TAIL is not quiet")
            equal([client.call(*second.split()), client.call("GET", "counter")], ["OK", count])
            check(str(tail.read_reply()).endswith(" SET greeting hello"), "REPL TAIL shows another write")
            check(not has_reply(tail, 2), "REPL TAIL shows more than the write")
        demo.send_signal(signal.SIGINT)
        equal(demo.wait(patience(30)), 0, "exit code")
    equal(list(tmp_path.glob("marline-demo-*")), [], "files")
