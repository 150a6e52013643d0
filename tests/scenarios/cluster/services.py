"""The units of the Debian package, which run without root, and the tools that root runs on their files."""

import contextlib
import re

from support.harness import check, contains, equal, scenario
from support.named_hosts import current_hosts
from support.systems import systems

START, STOP = "systemctl enable --now marline", "systemctl disable --now marline"
DATA, KEYS, CONFIGURATION = "/var/lib/marline", "/var/lib/marline-keys", "/etc/marline/marline.conf"


@contextlib.contextmanager
def installed(*lines):
    """Yields a machine whose node has these options, and has stored a key."""
    with systems(current_hosts()) as boot:
        machine = boot("node-1")
        machine.run(f"useradd --system marline && install -d -o marline -m 700 {KEYS}")
        for line in lines:
            machine.run(f"echo {line} >> {CONFIGURATION}")
        machine.run(f"{START} && marline cli --wait 60 set key value")
        yield machine


def restart(machine):
    """Starts the service, which must have the key. Returns its log."""
    equal(machine.run(f": > /var/log/marline.out; {START} && marline cli --wait 60 get key"), "value")
    machine.run(STOP)
    return machine.run("cat /var/log/marline.out")


def failed_start(machine, unit="marline"):
    """Returns the log of a service whose start fails."""
    contains(machine.run(f": > /var/log/{unit}.out; systemctl restart {unit} || true"), f"{unit} did not start")
    return machine.run(f"cat /var/log/{unit}.out")


@scenario(only_marline=True)
def the_service_opens_what_the_tools_of_root_have_written():
    with installed("cluster 127.0.0.1:8001", "replicas 1") as machine:
        machine.run(f"marline backup /var/tmp/backup && {STOP}")
        for command in (
            f"rm {DATA}/LOCK && marline check {DATA}",
            f"rm {DATA}/LOCK && marline export --incomplete {DATA} /var/tmp/dump.rdb",
            f"marline recover {DATA}",
            f"sed -i /^cluster/d {CONFIGURATION} && marline restore /var/tmp/backup --data {DATA} --force",
            f"rm -r {DATA}/* && echo encryption-keys {KEYS}/node.keys >> {CONFIGURATION} && "
            f"marline restore /var/tmp/backup --data {DATA} --encryption-keys {KEYS}/node.keys",
            f"marline keys add {KEYS}/node.keys && marline keys add {KEYS}/backup.keys",
        ):
            machine.run(command)
            equal(machine.run(f"find {DATA} {KEYS} ! -user marline"), "", f"files of root after {command}")
            restart(machine)


@scenario(only_marline=True)
def a_file_of_another_user_fails_the_start_and_the_printed_command_mends_it():
    with installed(f"encryption-keys {KEYS}/node.keys") as machine:
        machine.run(f"marline cli config set maxmemory 1gb && marline cli save && {STOP}")
        files = machine.run(f"ls -d {DATA}/* {KEYS}/node.keys").split()
        check({"catalog", "identity", "LOCK", "backups"} < {it.split("/")[-1] for it in files}, f"files: {files}")
        for file in files:
            machine.run(f"chown root {file}")
            log = failed_start(machine)
            contains(log, f"{file} belongs to the user root")
            machine.run(re.search(r"run as root: (.*)", log)[1])
        restart(machine)


@scenario(only_marline=True)
def a_damaged_catalog_fails_the_start():
    with installed() as machine:
        machine.run(f"marline cli config set maxmemory 1gb && {STOP} && truncate -s 70 {DATA}/catalog")
        contains(failed_start(machine), "catalog at byte")


@scenario(only_marline=True)
def data_in_the_configuration_is_used_once_the_files_are_moved():
    with installed() as machine:
        other, additions = "/var/srv", "/etc/systemd/system/marline.service.d"
        machine.run(f"""{STOP} && install -d -o marline -m 700 {other} && echo data {other} >> {CONFIGURATION}
            mkdir -p {additions} && printf '[Service]\\nReadWritePaths={other}\\n' > {additions}/data.conf""")
        contains(failed_start(machine), f"data: {DATA} holds the data of this node")
        equal(machine.run(f"ls {other}"), "", "files of the refused start")
        machine.run(f"mv {DATA}/* {other}")
        check("ignored" not in restart(machine), "there is a warning")
        equal(machine.run(f"ls {DATA}"), "", "files in the state directory")


@scenario(only_marline=True)
def every_unit_fails_its_start_if_it_cannot_read_a_secret():
    with installed() as machine:
        machine.run("""install -m 600 /dev/null /etc/marline/secret; cd /usr/lib/systemd/system
            sed s/%i/words/g marline-work@.service > marline-work-words.service""")
        for name in ("backup", "work-words"):
            unit, file = f"marline-{name}", f"/etc/marline/{name}.env"
            machine.run(f"systemctl enable --now {unit} && systemctl disable --now {unit}")
            machine.run(f"sed -i 's|^OPTIONS=|&--password-file /etc/marline/secret |' {file}")
            contains(failed_start(machine, unit), "Permission denied")
