"""The procedures of the runbook and of other guides, as they are written, on the cluster of the walk-through."""

import re

import pytest
import redis

from support.harness import check, contains, equal, scenario
from support.named_hosts import PORT, current_hosts
from support.programs import succeeds
from support.server import ROOT, eventually
from support.systems import systems
from support.walk_through import FIRST_MEMBERS, Application, blocks, check_keys, start_cluster

RUNBOOK = "docs/runbook.md"


def write_and_back_up(operator):
    """Returns the application, which has ended, and keys that the first backup has."""
    with Application(operator.login("app")) as application:
        keys = application.acknowledged()
    operator.follow("Schedule backups")
    operator.wait_for_backups(1)
    return application, keys


def check_backups_continue(operator):
    """The service makes a further backup when one is due."""
    before = set(operator.machine.path("/var/lib/marline-backup").glob("*.backup"))
    operator.machine.run("sed -i 's/--every 6h/--every 5s/' /etc/marline/backup.env; systemctl restart marline-backup")
    eventually(lambda: set(operator.machine.path("/var/lib/marline-backup").glob("*.backup")) - before, "no backup")


def accepts(application):
    return succeeds(lambda: application.connect().close(), OSError)


@scenario(only_marline=True, seconds=300, counts_writes=True)
def a_lost_cluster_is_restored_before_the_application_can_write():
    with systems(current_hosts()) as boot:
        operator, nodes = start_cluster(boot)
        application, keys = write_and_back_up(operator)
        for name in FIRST_MEMBERS:
            nodes[name].kill_services()
            boot(name)
        stop, restore, resume = blocks(RUNBOOK, "Restore a lost cluster")
        operator.machine.run(stop)
        for line in restore.splitlines():
            equal(accepts(application), False, f"whether the application can connect before {line}")
            operator.machine.run(line)
        operator.machine.run(resume)
        eventually(lambda: accepts(application), "the application cannot connect")
        check_keys(application, keys)
        check_backups_continue(operator)


@scenario(only_marline=True, seconds=300, counts_writes=True)
def a_standby_site_follows_through_a_failover_and_takes_over():
    with systems(current_hosts()) as boot:
        operator, nodes = start_cluster(boot)
        operator.follow("Schedule backups")
        operator.wait_for_backups(1)
        for number in (1, 2, 3):
            boot(f"standby-{number}")
        create, follow, promote, switch = blocks(RUNBOOK, "Keep a standby site")
        operator.machine.run(create)

        def wait_for_copies(keys):
            eventually(lambda: operator.call("standby-2", "EXISTS", *keys) == len(keys), "keys are missing", 60, 0.5)
            return keys

        with Application(operator.login("app")) as application:
            operator.machine.run(follow)
            wait_for_copies(application.acknowledged())
            operator.machine.run("systemctl restart marline-standby")
            equal(operator.call("node-1", "FAILOVER", "TO", "node-1", PORT), "OK")
            nodes.pop("node-1").kill_services()
            keys = wait_for_copies(application.acknowledged())
            following = b"marline_standby_phase:following"
            eventually(lambda: following in operator.call("standby-2", "INFO"), "the standby is incomplete", 60, 0.5)
        for node in nodes.values():
            node.kill_services()
        operator.machine.run(promote + switch)
        eventually(lambda: accepts(application), "the application cannot connect")
        check_keys(application, keys)
        with application.connect() as client:
            equal(client.call("SET", "k", "v"), "OK")
        equal(operator.call("standby-3", "GET", "k"), b"v")
        check_backups_continue(operator)


@scenario(only_marline=True, seconds=300)
def sentinel_clients_with_a_password_for_the_master_only_find_it():
    with systems(current_hosts()) as boot:
        operator, nodes = start_cluster(boot)
        contains(
            operator.machine.run(blocks(RUNBOOK, "Runbook")[0].replace("8001\n", "8001 || [ $? = 1 ]\n", 1)), "node-3"
        )
        user, password = operator.login("app")
        tls = {"ssl": True, "ssl_ca_certs": str(operator.files / "ca.pem")}
        addresses = [(name, PORT) for name in FIRST_MEMBERS]
        sentinel = redis.Sentinel(addresses, sentinel_kwargs={**tls, "retry": None}, **tls)
        with pytest.raises(redis.sentinel.MasterNotFoundError, match="No master found"):
            sentinel.discover_master("mymaster")
        operator.machine.run(*blocks(RUNBOOK, "Sentinel clients find no master"))
        master = sentinel.master_for("mymaster", username=user, password=password)
        equal(master.incr("n"), 1)
        with pytest.raises(redis.AuthenticationError):
            sentinel.sentinels[0].get("n")
        nodes[sentinel.discover_master("mymaster")[0]].kill_services()
        eventually(lambda: succeeds(lambda: equal(master.get("n"), b"1"), redis.ConnectionError), "no new master", 30)


@scenario(only_marline=True, seconds=300)
def the_check_before_an_upgrade_accepts_only_what_the_service_can_read():
    with systems(current_hosts()) as boot:
        _, nodes = start_cluster(boot)
        (command,), node = blocks("docs/upgrading.md", "Upgrading"), nodes["node-1"]
        node.run(command)
        node.run("chgrp root /etc/marline/cluster-secret")
        contains(node.run(f"{command.strip()} || echo exit code $?"), "exit code 78")


@scenario(only_marline=True)
def the_runbook_quotes_messages_of_the_source():
    source = "".join(file.read_text() for file in (ROOT / "src").rglob("*.rs"))
    source = re.sub(r"\\\n\s*", "", source)
    tables = (ROOT / RUNBOOK).read_text().partition("## Errors of commands")[2].partition("## Other symptoms")[0]
    messages = [it for cell in re.findall(r"^\| (`.*?`) \|", tables, re.MULTILINE) for it in cell.split("`")[1::2]]
    check(len(messages) > 20, f"only {len(messages)} messages were found")
    # An ellipsis stands for an argument of the format.
    patterns = {it: r"\{[^\n]*".join(map(re.escape, it.strip("…").split("…"))) for it in messages}
    equal([it for it, pattern in patterns.items() if not re.search(pattern, source)], [], "unknown messages")
