"""Eight mishaps in a row on the cluster of the walk-through, each mended with the commands of the runbook."""

import itertools
import os
import re

from support.deployment import Error
from support.harness import check, contains, equal, scenario
from support.named_hosts import PORT, current_hosts
from support.programs import succeeds
from support.resp import ErrorReply
from support.server import eventually
from support.systems import systems
from support.walk_through import FIRST_MEMBERS, Application, blocks, check_keys, start_cluster

DISK_MEBIBYTES = 160
GROWN_MEMBERS = (*FIRST_MEMBERS, "node-5", "node-6")


class Day:
    """The machines, and the keys of all writes that the application has had acknowledged."""

    def __init__(self, boot):
        self.boot_machine = boot
        self.operator, self.nodes = start_cluster(boot)
        self.application = Application(self.operator.login("app"))
        self.backups = self.operator.machine.path("/var/lib/marline-backup")

    def boot(self, name):
        """Gives a name to a new machine, whose data disk is small."""
        machine = self.nodes[name] = self.boot_machine(name)
        machine.run(f"mkdir -p /var/lib/marline; mount -t tmpfs -o size={DISK_MEBIBYTES}m disk /var/lib/marline")

    def lose(self, *names):
        for name in names:
            self.nodes[name].kill_services()

    def follow(self, title):
        return "".join(self.operator.machine.run(block) for block in blocks("docs/runbook.md", title))

    def check(self):
        """The application has all its keys, and can write."""
        with self.application:
            self.application.acknowledged()
        check_keys(self.application, self.application.keys())

    def backup_files(self):
        return set(self.backups.glob("*.backup"))

    def wait_for_a_scheduled_backup(self):
        """Makes the next backup due at once."""
        before, run = self.backup_files(), self.operator.machine.run
        run("sed -i 's/--every 6h/--every 5s/' /etc/marline/backup.env; systemctl restart marline-backup")
        eventually(lambda: self.backup_files() - before, "no backup", 60)
        run("sed -i 's/--every 5s/--every 6h/' /etc/marline/backup.env; systemctl restart marline-backup")
        equal(before - self.backup_files(), set(), "removed backups")


def check_pinned(day):
    options = day.operator.machine.run("ssh app-1 cat /etc/marline/balance.env")
    equal(re.findall(r"--cluster-id (\w+)", options), [day.operator.call("node-1", "CLUSTER", "ID").decode()], "ids")


def lose_the_majority(day):
    # A write that has not reached the last node is lost, so the leader remains.
    equal(day.operator.call("node-1", "FAILOVER", "TO", "node-1", PORT), "OK")
    day.check()
    day.lose("node-2", "node-3")
    doctor = f"marline doctor node-1:{PORT} || true"
    eventually(
        lambda: "marline recover" in day.operator.machine.run(doctor), "doctor does not advise a recovery", 60, 1
    )
    for name in ("node-2", "node-3"):
        day.boot(name)
    *stopped, resume = blocks("docs/runbook.md", "Recover from a lost majority")
    for line in "".join(stopped).splitlines():
        day.operator.machine.run(line)
        check(not succeeds(lambda: day.application.connect().close(), OSError), f"the balancer runs after {line}")
    day.operator.machine.run(resume)
    check_pinned(day)
    day.check()
    day.wait_for_a_scheduled_backup()


def lose_the_cluster(day):
    day.lose(*FIRST_MEMBERS)
    for name in FIRST_MEMBERS:
        day.boot(name)
    day.follow("Restore a lost cluster")
    day.check()
    day.wait_for_a_scheduled_backup()


def fill_the_disks(day):
    with day.application.connect() as client:
        replies = (client.call("SET", f"cache:{number}", os.urandom(1 << 20)) for number in itertools.count())
        errors = (reply for reply in itertools.islice(replies, 2 * DISK_MEBIBYTES) if isinstance(reply, ErrorReply))
        equal(next(errors, None), Error("NOSPACE"))
    check_keys(day.application, day.application.keys())
    day.follow("Free a full disk")
    equal(day.operator.call("node-1", "KEYS", "cache:*"), [])
    day.check()


def flush_after_growth(day):
    for name in ("node-5", "node-6"):
        day.boot(name)
    day.operator.machine.run(*blocks("docs/production.md", "Add capacity"))
    day.check()
    equal(day.operator.call("node-5", "FLUSHALL"), "OK")
    with day.application:
        day.application.acknowledged()
        day.follow("Undo a FLUSHALL")
    day.check()


def lose_majorities_after_growth(day):
    run = day.operator.machine.run
    # No acknowledged write is lost if every replica has it.
    run("marline cli -h node-1 --cluster --wait 600")
    day.lose("node-2", "node-3")
    doctor = f"marline doctor node-1:{PORT} || true"
    eventually(lambda: "marline recover --report" in run(doctor), "doctor does not advise a recovery in place", 60, 1)
    for name in ("node-2", "node-3"):
        day.boot(name)
    contains(day.follow("Recover a grown cluster"), "has lost its majority")
    run(blocks("docs/runbook.md", "Recover from a lost majority")[-1])
    day.check()
    day.wait_for_a_scheduled_backup()


def lose_a_shard(day):
    run = day.operator.machine.run
    run("marline cli -h node-1 --cluster --wait 600")
    text = day.operator.call("node-1", "CLUSTER", "MAP").decode()
    names = dict(re.findall(r"^node (\d+) \w+ (\S+):", text, re.MULTILINE))
    shards = ([names[it] for it in re.findall(r"(\d+)\.", line)] for line in re.findall(r"\nshard [1-9].*", text))
    lost = next(it for it in shards if "node-1" not in it and len(it) == 3)
    day.lose(*lost)
    for name in lost:
        day.boot(name)
    steps = re.sub(
        "--plan|--apply", r"\g<0> --incomplete", "".join(blocks("docs/runbook.md", "Recover a grown cluster"))
    )
    steps = steps.replace("node-2 node-3", " ".join(lost))
    steps = steps.replace("node-1 node-5 node-6", " ".join(it for it in GROWN_MEMBERS if it not in lost))
    contains(run(steps), "has no replica left")
    day.follow("Recover a lost shard")
    run(blocks("docs/runbook.md", "Recover from a lost majority")[-1])
    check_pinned(day)
    day.check()
    day.wait_for_a_scheduled_backup()


def lose_the_grown_cluster(day):
    day.lose(*GROWN_MEMBERS)
    for name in GROWN_MEMBERS:
        day.boot(name)
    steps = "".join(blocks("docs/runbook.md", "Restore a lost cluster"))
    output = day.operator.machine.run(steps.replace(" ".join(FIRST_MEMBERS), " ".join(GROWN_MEMBERS)))
    contains(output, "in a cluster of 16 shards")
    day.check()
    day.wait_for_a_scheduled_backup()


def reuse_an_address(day):
    """A standalone node with the same users and a valid certificate gets the first address of all lists."""
    run = day.operator.machine.run
    day.boot("node-4")
    run(*blocks("docs/production.md", "Add a machine"))
    with day.application:
        run("marline leave node-1:8001; ssh node-1 systemctl disable --now marline")
        day.boot("node-1")
        run("./setup-node node-1 ''")
        day.application.acknowledged()
    run("ssh app-1 systemctl restart marline-balance")
    day.check()
    day.wait_for_a_scheduled_backup()
    contains(run(f"marline backup --verify --encryption-keys backup.keys {max(day.backup_files())}"), "16 shards")
    contains(run("ssh app-1 cat /var/log/marline-balance.out"), "refusing node-1:8001: the address leads to standalone")
    ids = day.follow("Correct a reused address").split()
    equal([len(it) for it in ids[:3]], [8, 16, 16], "lengths of the ids")
    day.check()
    day.wait_for_a_scheduled_backup()
    check(
        "node-1" not in run("cat /etc/marline/backup.env; ssh app-1 cat /etc/marline/balance.env"), "node-1 is listed"
    )
    equal(day.operator.call("node-1", "DBSIZE"), 0, "keys on the standalone node")


@scenario(only_marline=True, seconds=800, counts_writes=True)
def the_runbook_mends_a_bad_day_and_no_acknowledged_write_is_lost():
    with systems(current_hosts()) as boot:
        day = Day(boot)
        day.operator.follow("Schedule backups")
        day.operator.wait_for_backups(1)
        day.operator.follow("Monitor with Prometheus")
        for mishap in (
            lose_the_majority,
            lose_the_cluster,
            fill_the_disks,
            flush_after_growth,
            lose_majorities_after_growth,
            lose_a_shard,
            lose_the_grown_cluster,
            reuse_an_address,
        ):
            print(f"== {mishap.__name__}")
            mishap(day)
        return f"{sum(day.application.counts)} acknowledged writes"
