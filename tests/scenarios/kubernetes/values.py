"""What the chart renders, without a cluster."""

import re

import yaml

from support.harness import contains, equal, run, scenario
from support.kubernetes import CHART, program
from support.server import ROOT

BAD_VALUES = {
    "nodes.count=2": "/nodes/count",
    "nodes.count=three": "/nodes/count",
    "nodes.cuont=5": "cuont",
    "replicas=5": "replicas",
    "nodes.memory=1GB": "/nodes/memory",
    "nodes.memory=256Mi": "at least 512Mi",
    "nodes.cpu=half": "/nodes/cpu",
    "nodes.storage=5": "/nodes/storage",
    "nodes.options.replicas=5": "must not exceed nodes.count",
    "nodes.options.port=6379": "nodes.options.port would conflict",
    "nodes.options.Max_Clients=1": "Max_Clients",
    "balancer.count=-1": "/balancer/count",
    "backup.every=daily": "/backup/every",
    "backup.keep=0": "/backup/keep",
    "ipv6=yes": "/ipv6",
    "standby.enabled=true,standby.existingSecret=own": "needs standby.source",
    "standby.enabled=true,standby.source={a:1}": "needs standby.existingSecret",
    "standby.source={a}": "/standby/source",
    "standby.replace=true": "/standby/replace",
    "image=": "/image",
    "auth.appRules=+@all\nuser other on nopass": "/auth/appRules",
    "tls.enabled=no": "/tls/enabled",
    "tls.enabled=false,tls.existingSecret=own": "needs tls.enabled",
    "monitoring.prometheus=yes": "/monitoring/prometheus",
    "service.hosts={a b}": "/service/hosts",
}


def rendered(*options, chart=CHART):
    """The resources by kind and name."""
    documents = yaml.safe_load_all(run(program("helm"), "template", "marline", chart, *options))
    return {(it["kind"], it["metadata"]["name"]): it for it in documents if it}


@scenario(only_marline=True)
def bad_values_are_rejected_by_name():
    def error(name, *options):
        return run("sh", "-c", '"$@" 2>&1', "-", program("helm"), "template", name, CHART, *options, fails=True)

    for values, text in BAD_VALUES.items():
        contains(error("marline", "--set", values), text)
    for name in ("1st", "a.b", "a" * 40):
        contains(error(name), "choose another release name")


@scenario(only_marline=True)
def the_standby_replaces_only_a_named_cluster():
    values = "standby.enabled=true,standby.existingSecret=own,standby.source={a:1}"
    resources = rendered("--set", values, "--set-string", "standby.replace=1234567812345678")
    contains(str(resources["Deployment", "marline-standby"]), "'--replace=1234567812345678'")


@scenario(only_marline=True)
def values_of_a_file_become_options_of_the_node(tmp_path):
    (tmp_path / "values").write_text(
        "nodes: {count: 5, memory: 3Gi, tiering: 20Gi,\n"
        "  options: {maxclients: 1000000, sentinel-roles: yes, replicas: 5}}\n"
        "backup: {every: 2d}"
    )
    (node,) = rendered("-f", tmp_path / "values")["StatefulSet", "marline"]["spec"]["template"]["spec"]["containers"]
    options = "--backup-max-age=2940m --maxclients=1000000 --maxmemory=2304mb --replicas=5 --sentinel-roles=yes"
    equal(node["args"][-6:], [*options.split(), "--tiering-size=20480mb"], "options")


@scenario(only_marline=True)
def existing_secrets_make_the_output_repeatable():
    options = ("--set", "auth.existingSecret=a,tls.existingSecret=b")
    equal(rendered(*options), rendered(*options), "resources")
    equal([name for kind, name in rendered(*options) if kind == "Secret"], [], "generated Secrets")


@scenario(only_marline=True)
def a_packaged_chart_has_every_alert_limited_to_its_job(tmp_path):
    run(program("helm"), "package", CHART, "--destination", tmp_path)
    resources = rendered(
        "--set", "monitoring.prometheus=operator,monitoring.job=orders", chart=next(tmp_path.iterdir())
    )
    alerts = resources["PrometheusRule", "marline"]["spec"]
    (tmp_path / "alerts.yml").write_text(yaml.dump(alerts))
    run("promtool", "check", "rules", tmp_path / "alerts.yml")
    originals = yaml.safe_load((ROOT / "scripts/monitoring/alerts.yml").read_text())["groups"][0]["rules"]
    matcher = 'job=~"orders(-balancer)?"'
    for rule, original in zip(alerts["groups"][0]["rules"], originals, strict=True):
        equal(re.findall(r"\b(?:up|marline_\w+|redis_\w+)\b(?!\{job=)", rule["expr"]), [], "metrics of all jobs")
        text = rule["expr"].replace(f"{{{matcher}}}", "").replace(f"{matcher},", "").replace('"orders', '"marline')
        equal({**rule, "expr": text}, original, "rule")


@scenario(only_marline=True)
def the_users_are_those_of_the_walk_through():
    page = (ROOT / "docs/production.md").read_text()
    expected = dict(re.findall(r"^user (\w+) on >\$\(.*?\) (.*)$", page, re.MULTILINE))
    users = dict(re.findall(r"^ +user (\w+) '(.*)'$", (CHART / "files/prepare.sh").read_text(), re.MULTILINE))
    users["app"] = yaml.safe_load((CHART / "values.yaml").read_text())["auth"]["appRules"]
    equal(users, expected, "permissions")
