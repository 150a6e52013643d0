"""Runs every command of docs/production.md unchanged and in order, while an application writes through the balancer."""

import re

from support.deployment import Error
from support.harness import check, contains, equal, scenario
from support.named_hosts import PORT, current_hosts
from support.server import Server, eventually
from support.systems import systems
from support.tools import run_import
from support.walk_through import FIRST_MEMBERS, VALUE, Application, blocks, check_keys, start_cluster, wait_for_series

LAST_MEMBERS = ("node-1", "node-3", "node-4")


def change_machines(operator, application, nodes, boot):
    # The loss of the leader is the harder case.
    equal(operator.call("node-1", "FAILOVER", "TO", "node-3", PORT), "OK")
    nodes["node-3"].kill_services()
    wait_for_series('ALERTS{alertname="MarlineNodeDown"}', "instance", {"node-3:8101"})
    nodes |= {name: boot(name) for name in ("node-3", "node-4")}
    for title, members in (
        ("Replace a machine", FIRST_MEMBERS),
        ("Add a machine", (*FIRST_MEMBERS, "node-4")),
        ("Remove a machine", LAST_MEMBERS),
    ):
        operator.follow(title)
        operator.check_members(members)
        check_keys(application, application.acknowledged())


def rotate_keys(operator, nodes):
    keyrings = [nodes[host].path("/var/lib/marline-keys/node.keys") for host in LAST_MEMBERS]
    before = {file: file.read_text() for file in keyrings}
    operator.follow("Rotate encryption keys")
    equal([file for file in keyrings if file.read_text() == before[file]], [], "unchanged keyrings")


def renew_certificates(operator):
    before = {operator.certificate(host) for host in LAST_MEMBERS}
    operator.follow("Renew certificates")
    eventually(lambda: before.isdisjoint(map(operator.certificate, LAST_MEMBERS)), "an old certificate", interval=0.5)


def undo_flushall(operator, application):
    with application.connect() as client:
        equal(client.call("FLUSHALL"), Error("NOPERM"))
        equal(client.call("SET", "changed", "before"), "OK")
        equal(operator.call("node-4", "FLUSHALL"), "OK")
        equal(client.call("SET", "changed", "after", "GET"), None)
        application.acknowledged()
        operator.machine.run(*blocks("docs/runbook.md", "Undo a FLUSHALL"))
        equal(client.call("GET", "changed"), b"after")


def add_capacity(operator, application, boot):
    added = ("node-5", "node-6")
    for name in added:
        boot(name)
    operator.follow("Add capacity")
    operator.check_members((*LAST_MEMBERS, *added))
    check_keys(application, application.acknowledged())
    for host in added:
        contains(operator.call(host, "INFO", "KEYSPACE"), b"db0:keys=")


def check_backups(operator, contents):
    """The operator's keyring alone opens each backup, which has all writes from before its start."""
    for number, (file, keys) in enumerate(zip(operator.wait_for_backups(2), contents, strict=True), 1):
        contains(operator.machine.run(f"marline backup --verify {file}"), f"key {number}")
        with Server() as server:
            run_import(server, file, fails=True)
            run_import(server, file, "--encryption-keys", operator.files / "backup.keys")
            check_keys(server, keys)


@scenario(only_marline=True, seconds=300, counts_writes=True)
def the_production_walk_through_loses_no_acknowledged_write():
    with systems(current_hosts()) as boot:
        operator, nodes = start_cluster(boot)
        log = nodes["node-1"].path("/var/log/marline.out").read_text()
        hint = re.search(r"try: (marline cli .*)", log)[1].replace("FILE", "/etc/marline/ca.pem")
        contains(nodes["node-1"].run(f"{hint} ping || true"), "NOAUTH")
        contains(operator.machine.run("env -u MARLINE_TLS_CA marline cli -h node-1 ping || true"), "TLS")
        with Application(operator.login("app")) as application:
            backed_up = [application.acknowledged()]
            operator.follow("Schedule backups")
            operator.wait_for_backups(1)
            operator.follow("Monitor with Prometheus")
            operator.check_members(FIRST_MEMBERS)
            wait_for_series("marline_backup_age_seconds < 600", "job", {"marline"})
            operator.follow("Check the cluster")
            change_machines(operator, application, nodes, boot)
            backed_up.append(application.acknowledged())
            rotate_keys(operator, nodes)
            check_backups(operator, backed_up)
            renew_certificates(operator)
            undo_flushall(operator, application)
            add_capacity(operator, application, boot)
            operator.follow("Restore drill")
            equal(operator.sections, [], "sections that were not followed")
            for host in LAST_MEMBERS:
                contains(operator.machine.run(f"marline doctor --user admin {host}:{PORT}"), "0 dangers, 0 warnings")
            wait_for_series("up == 0 or marline_health > 0", "instance", set())
            # Only machines that have joined later remain.
            nodes["node-1"].kill_services()
            application.acknowledged()
        check_keys(application, application.keys())
        files = [file for file in nodes["node-1"].path("/var/lib/marline").rglob("*") if file.is_file()]
        check(files and not any(VALUE in file.read_bytes() for file in files), "the files are not encrypted")
        return f"{sum(application.counts)} acknowledged writes"
