"""The alerts and the dashboard of scripts/monitoring, evaluated by promtool.

The series are those that five nodes with spread keys, and a balancer, export to the user `monitor` of the walk-through.
A case changes their values over time, but cannot add a name or a label.
"""

import contextlib
import json
import re

from support import moves
from support.balancer import Balancer, balanced_cluster
from support.cluster import Cluster, encrypt
from support.deployment import info
from support.harness import check, equal, run, scenario
from support.monitoring import add_monitor, scrape
from support.server import ROOT, eventually

RULES, DASHBOARD = ROOT / "scripts/monitoring/alerts.yml", ROOT / "scripts/monitoring/grafana.json"
# There is a sample each minute. Faults begin in the minute FAULT, and series end in the minute END.
FAULT, END = 10, 40
NODES, MAIN_KEYS, OTHER_KEYS, COMMANDS = 5, 300, 70, 600
SLOW = r'_bucket\{le="([1-9].*|\+Inf)"'


@contextlib.contextmanager
def spread_cluster():
    """No node has all keys. Some are in `main`, and some in another database."""
    cluster = Cluster(places=[("127.0.0.1", ())] * NODES)
    encrypt(*cluster.nodes)
    with cluster:
        first = cluster.nodes[0]
        add_monitor(first)
        moves.fill(first)
        with first.connect() as client:
            client.call("MSET", *(word for number in range(MAIN_KEYS) for word in (f"main:{number}", 1)))
            client.call("SELECT", 3)
            client.call("MSET", *(word for number in range(OTHER_KEYS) for word in (f"cache:{number}", 1)))
        moves.move(first, "SPREAD", moves.PREFIX, "FORCE")
        yield cluster


def scrape_all(cluster):
    """The samples of all nodes with the labels that Prometheus adds, and its series `up`."""
    samples = {}
    for number, node in enumerate(cluster.nodes, 1):
        samples |= labelled({**scrape(node), "up": 1}, "marline", f"node-{number}")
    return samples


def labelled(samples, job, instance):
    target = f'job="{job}",instance="{instance}"}}'
    return {(f"{name[:-1]}," if "{" in name else f"{name}{{") + target: value for name, value in samples.items()}


def selected(samples, pattern):
    found = {name: value for name, value in samples.items() if re.match(pattern, name)}
    check(found, f"no series that the user monitor gets matches {pattern}")
    return found


def settled(cluster):
    """The samples at a moment when every shard has a leader and three equal replicas."""
    samples = {}

    def is_settled():
        samples.clear()
        samples.update(scrape_all(cluster))
        leaders, lags = (selected(samples, f"marline_replica_{it}").values() for it in ("is_leader", "lag_entries"))
        shards = len(set(re.findall(r'shard="\w+"', " ".join(samples))))
        has_findings = any(selected(samples, "marline_health").values())
        is_ready = all(selected(samples, "marline_ready").values())
        is_placed = (sum(leaders), len(leaders)) == (shards, 3 * shards)
        return is_ready and is_placed and not any(lags) and not has_findings

    eventually(is_settled, "the cluster does not settle", 60, interval=0.5)
    return samples


def evaluate(path, samples, cases, rules=None):
    """Runs promtool. A case has a name, changes, a minute, an expression, and the expected values by their labels.
    A change is a pattern of series, and a function of the real value and the minutes since FAULT."""
    tests = []
    for title, changes, minute, expression, expected in cases:
        # promtool takes long for each series, so those that the case cannot read are left out.
        used = set(re.findall(r"\w+", rules.read_text() + expression if rules else expression))
        series = {name: [value] * (END + 1) for name, value in samples.items() if name.partition("{")[0] in used}
        for pattern, change in changes:
            for values in (series[name] for name in selected(samples, pattern) if name in series):
                values[FAULT:] = [change(value, at) for at, value in enumerate(values[FAULT:])]
        inputs = [{"series": name, "values": " ".join(map(str, values))} for name, values in series.items()]
        results = [{"labels": labels, "value": value} for labels, value in expected.items()]
        query = {"expr": expression, "eval_time": f"{minute}m", "exp_samples": results}
        tests.append({"name": title, "interval": "1m", "input_series": inputs, "promql_expr_test": [query]})
    path.write_text(
        json.dumps({"rule_files": [str(rules)] if rules else [], "evaluation_interval": "1m", "tests": tests})
    )
    run("promtool", "test", "rules", path, timeout=120)


def becomes(value):
    return lambda *_: value


def grows(rate):
    return lambda value, minutes: value + rate * minutes


def gone(_, minutes):
    return "_" if minutes else "stale"


def of(metric, nodes="1"):
    """The pattern for the series of a metric on the nodes with these digits."""
    return f'{metric}.*instance="node-[{nodes}]"'


def down(nodes):
    return [(of("marline_", nodes), gone), (of("up", nodes), becomes(0))]


def finding(kind, level):
    return [(f'marline_health{{kind="{kind}"', becomes(level))]


def behind(entries, rate):
    """Node 2 lacks entries in all of its shards, whose logs grow by `rate` entries a minute."""
    return [('marline_replica_lag_entries{node="2"', entries), ("marline_replica_log_index", grows(rate))]


HISTOGRAMS = "marline_(sync|commit|request)_seconds"
# The changes, and all alerts that they fire at any time.
ALERT_CASES = {
    "healthy": ([], ""),
    "healthy under load": ([(f"{HISTOGRAMS}_bucket", grows(1000)), *behind(becomes(20), 5000)], ""),
    "one node is down": (down("1"), "NodeDown"),
    "all nodes are down": (down("1-5"), "NodeDown ClusterDown"),
    "all targets are gone": ([(of("", "1-5"), gone)], "ClusterDown"),
    "one node is not ready": ([(of("marline_ready"), becomes(0))], "NodeNotReady"),
    "no node is ready": ([("marline_ready", becomes(0))], "NodeNotReady NoNodeReady"),
    "a node restarts": ([(of("marline_ready"), lambda _, minutes: int(minutes > 3))], ""),
    "a majority is lost": (
        [*down("1-3"), (of("marline_shards_without_majority", "45"), becomes(9))],
        "NodeDown WritesStopped",
    ),
    "a warning": (finding("memory", 1), "Warning"),
    "a danger": (finding("memory", 2), "Warning Danger"),
    "no backup": (finding("backup", 1), "BackupOld"),
    "a standby is behind": (finding("standby", 1), "StandbyBehind"),
    "a standby refuses its source": (finding("standby", 2), "StandbyBehind Danger"),
    "a full disk": ([(of("marline_disk_full"), becomes(1))], "DiskFull"),
    "a follower of quiet shards is stuck": (behind(grows(3), 3), "ReplicaBehind"),
    "a follower of busy shards is seconds behind": (behind(becomes(200_000), 3_000_000), ""),
    "slow syncs": ([(of(f"marline_sync_seconds{SLOW}"), grows(9))], "SlowDisk"),
    "slow commits": ([(of(f"marline_commit_seconds{SLOW}"), grows(9))], "SlowCommits"),
    "slow requests": ([(of(f"marline_request_seconds{SLOW}"), grows(9))], "HighLatency"),
    "one stall of an idle cluster": ([(HISTOGRAMS + SLOW, lambda value, _: value + 1)], ""),
    "an election each minute": ([('marline_replica_term{shard="0"', grows(1))], "ManyElections"),
    "three elections": ([("marline_replica_term", lambda value, minutes: value + min(minutes, 3))], ""),
    "a certificate of a node is due": ([(of("marline_certificate_level"), becomes(1))], "CertificateEnds"),
    "that of the balancer is due": ([("marline_balancer_certificate_level", becomes(1))], "CertificateEnds"),
    "certificates last a day": ([("marline_(balancer_)?certificate_days_left", becomes(0))], ""),
}
CRITICAL_CASES = (
    "all nodes are down",
    "all targets are gone",
    "no node is ready",
    "a majority is lost",
    "a danger",
    "a standby refuses its source",
    "a full disk",
)


@scenario(only_marline=True, quick=True)
def every_alert_has_a_case_in_which_it_fires():
    covered = {f"Marline{name}" for _, alerts in ALERT_CASES.values() for name in alerts.split()}
    equal(set(re.findall(r"- alert: (\w+)", RULES.read_text())), covered, "alerts")


@scenario(only_marline=True, seconds=300, loopback="it sets up TLS itself")
def alerts_fire_for_their_faults_and_for_nothing_else(tmp_path):
    with spread_cluster() as cluster, Balancer(cluster.nodes, ["--tls-ca", cluster.nodes[0].authority]) as balancer:
        samples = settled(cluster) | labelled(scrape(balancer, None), "marline-balancer", "app-1")
        equal([node.call("ACL", "LOG") for node in cluster.nodes], [[]] * NODES, "denials of scrapes")
    fired = f'group by (alertname) (max_over_time(ALERTS{{alertstate="firing"}}[{END}m]))'
    critical = 'group(ALERTS{alertstate="firing",severity="critical"})'
    cases = []
    for title, (changes, alerts) in ALERT_CASES.items():
        cases.append((title, changes, END, fired, {f'{{alertname="Marline{name}"}}': 1 for name in alerts.split()}))
        cases.append((title, changes, FAULT + 2, critical, {"{}": 1} if title in CRITICAL_CASES else {}))
    evaluate(tmp_path / "cases.json", samples, cases, RULES)


def by_node(values):
    return {f'{{instance="node-{number}"}}': value for number, value in enumerate(values, 1)}


def commands_of_each_node(cluster):
    """Sends spread writes, reads of several shards and a transaction to node 2. Returns what the nodes have counted."""
    before = scrape_all(cluster)
    commands = [["SET", key, 1] for key in moves.KEYS[: COMMANDS - 14]] + [["MGET", *moves.KEYS[:50]]] * 10
    commands += [["MULTI"], ["SET", moves.KEYS[0], 2], ["SET", moves.KEYS[1], 2], ["EXEC"]]
    with cluster.nodes[1].connect() as client:
        list(client.pipeline(commands))
    after = selected(scrape_all(cluster), "redis_commands_processed_total")
    # A scrape is AUTH and INFO.
    return [value - before[name] - 2 for name, value in after.items()]


@scenario(only_marline=True, seconds=300, loopback="it sets up TLS itself")
def the_dashboard_is_true_for_a_spread_cluster(tmp_path):
    keys = len(moves.KEYS) + MAIN_KEYS + OTHER_KEYS
    with spread_cluster() as cluster:
        nodes, first = cluster.nodes, cluster.nodes[0]
        settled(cluster)
        counted = commands_of_each_node(cluster)
        equal(counted, [0, COMMANDS, 0, 0, 0], "commands by node")
        equal(first.call("BACKUP", "STORED", "AGE", 7200), "OK")
        with nodes[2].connect() as client:
            client.call("PING")
            eventually(lambda: sum(selected(scrape_all(cluster), "redis_connected_clients").values()) == 6, "clients")
            samples = settled(cluster)
        held = [node.key_count() for node in nodes]
        check(max(held) < keys and sum(held) == 3 * keys, f"the keys are not spread: {held}")
        stored = sum(selected(samples, r'marline_replica_memory_bytes{shard="\d').values())
        check(stored > 3 * len(moves.KEYS) * moves.VALUE_BYTES, f"the replicas take only {stored} bytes")
        follower = re.search(r"address=([^,]+)", info(first, "nodes")["node2"])[1]
    panels = {panel["title"]: panel["targets"][0]["expr"] for panel in json.loads(DASHBOARD.read_text())["panels"]}
    load = [(of("redis_commands_processed_total", at), grows(count)) for at, count in enumerate(counted, 1)]
    leaderless = [("marline_replica_is_leader", becomes(0))]
    cut_off = [(of("marline_ready"), becomes(0)), (of("marline_shards_without_majority"), becomes(16))]
    followed = [
        (re.escape(it.replace("is_leader", "keys")), becomes(9999))
        for it, value in selected(samples, "marline_replica_is_leader").items()
        if not value
    ]
    cases = [
        ("Nodes that answer", down("1"), "{}", {"{}": NODES - 1}),
        ("Shards without a majority", cut_off, "{}", {"{}": 0}),
        ("Shards without a majority", [*cut_off, *down("2-5")], "{}", {"{}": 16}),
        ("Keys", [], "{}", {"{}": keys}),
        ("Keys", down("12"), "{}", {"{}": keys}),
        ("Keys", leaderless, "{}", {"{}": keys}),
        ("Keys", followed, "{}", {"{}": keys}),
        ("Keys of each node", [], "{}", by_node(held)),
        # The replicas of a shard differ a little in their unused memory.
        ("Memory of keys, one copy", [], f"round({stored} / {{}}, 0.5)", {"{}": 3}),
        ("Commands per second, all nodes", load, "round({}, 0.5)", {"{}": COMMANDS / 60}),
        ("Commands per second", load, "sum by (instance) (round({}, 0.5))", by_node(it / 60 for it in counted)),
        ("Age of the latest backup", [], "floor({} / 3600)", {"{}": 2}),
        ("Clients", [], "sum by (instance) ({})", by_node([1, 1, 2, 1, 1])),
        (
            "Memory of the process",
            [],
            "sum by (instance) ({})",
            by_node(selected(samples, "redis_memory_used_rss").values()),
        ),
        ("Replication lag in log entries", behind(becomes(7), 1), "{} > 0", {f'{{address="{follower}"}}': 7}),
    ]
    for title, metric in [
        ("Latency", "request"),
        ("Sync of the log", "sync"),
        ("Commit", "commit"),
        ("Execution of a command", "command"),
    ]:
        # All durations of node 1 are about a second, and the other nodes are idle.
        slow = [(of(f"marline_{metric}_seconds{SLOW}"), grows(9))]
        cases.append((f"{title}, p99", slow, "round({}) > 0", by_node([1])))
    equal({title for title, *_ in cases}, set(panels), "panels with a case")
    cases = [(title, changes, END, outer.format(panels[title]), expected) for title, changes, outer, expected in cases]
    evaluate(tmp_path / "cases.json", samples, cases)


@scenario(only_marline=True)
def the_messages_of_nodes_and_balancers_are_no_commands():
    def counted():
        """All commands, without the scrapes and the balancer's checks of health and of the cluster id."""
        samples = {
            name: value
            for node in cluster.nodes
            for name, value in labelled(scrape(node, None), "", node.number).items()
        }
        checks = selected(samples, r'redis_commands_total{cmd="(info|ping|hello|cluster\|(slots|id))"')
        return sum(selected(samples, "redis_commands_processed_total").values()) - sum(checks.values())

    with balanced_cluster() as (cluster, balancer), balancer.connect() as client:
        client.call("INCR", "n")
        before = counted()
        equal([client.call("INCR", "n") for _ in range(100)][-1], 101)
        equal(counted() - before, 100, "commands")
