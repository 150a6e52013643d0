"""Messages name nodes by their addresses, and the commands in them are executed as they are printed."""

import os
import re
import shutil
import subprocess

from support.cluster import Cluster
from support.harness import check, contains, equal, scenario
from support.named_hosts import site
from support.server import eventually, marline_binary

LIST = ("--cluster", "node-1:8001,node-2:8001,node-3:8001")
# Every character that means something to the shell.
ODD = 'it\'s $HOME "a" `b` {c}! \\d'


def paste(line, cwd, **variables):
    """The exit code and the output of a line in a shell that has only these variables of Marline."""
    environment = {name: value for name, value in os.environ.items() if not name.startswith("MARLINE_")}
    environment |= {"PATH": f"{os.path.dirname(marline_binary())}:{os.environ['PATH']}", **variables}
    result = subprocess.run(
        ["bash", "-c", f"exec 2>&1\n{line}"],
        cwd=cwd,
        env=environment,
        stdout=subprocess.PIPE,
        text=True,
        timeout=100,
        check=False,
    )
    return result.returncode, result.stdout


def execute(line, cwd, **variables):
    code, output = paste(line, cwd, **variables)
    equal(code, 0, f"the exit code of {line}, with the output {output}")
    return output


def printed(text, ending):
    """The first command in a text that ends like this; None without one."""
    found = re.search(rf"(marline [^;\r\n]*{ending})(;|\r?$)", text, re.MULTILINE)
    return found and found[1]


def members(it):
    """The host of each member, by its number."""
    return dict(re.findall(r"node (\d+) \w{40} (\S+?):8001", str(it.call(1, "CLUSTER", "MAP"))))


def wait_for_members(it, *numbers):
    expected = [f"node-{number}" for number in numbers]
    eventually(lambda: sorted(members(it).values()) == expected, f"the members are not {expected}", 60, interval=0.2)
    it.tool("cli", "-h", "node-1:8001", "--cluster", "--wait", "60")


def findings(it):
    return it.call(1, "INFO", "NODES").decode()


def start_with_other_numbers(it):
    """Four nodes with two replicas, of which node-3 is node 4 and node-4 is node 3."""
    for number in (1, 2, 3, 4):
        it.name(number, f"node-{number}")
    for number in (1, 2):
        it.start(number, f"node-{number}", "--cluster", "node-1:8001,node-2:8001")
    wait_for_members(it, 1, 2)
    it.start(4, "node-4", "--join", "node-1:8001")
    wait_for_members(it, 1, 2, 4)
    it.start(3, "node-3", "--join", "node-1:8001")
    wait_for_members(it, 1, 2, 3, 4)
    equal([members(it)["3"], members(it)["4"]], ["node-4", "node-3"])


@scenario(only_marline=True, seconds=240)
def the_command_that_doctor_prints_removes_the_machine_that_is_down():
    with site() as it:
        start_with_other_numbers(it)
        equal(it.call(1, "ACL", "SETUSER", "o'neil", "on", ">another-password", "~*", "+@all"), "OK")
        operator = it.home / "operator"
        operator.mkdir()
        shutil.copy(it.hosts.authority, operator / ODD)
        (operator / "my password").write_text("another-password")
        (operator / "my password").chmod(0o600)
        it.kill(4)
        eventually(lambda: "node 3 at node-4:8001 has been down" in findings(it), "the finding lacks the address", 30)
        doctor = 'marline doctor --tls-ca "$CA" --user "o\'neil" --password-file "my password" node-2:8001'
        eventually(lambda: "has been down" in paste(doctor, operator, CA=ODD)[1], "doctor lacks the finding", 30)
        report = paste(doctor, operator, CA=ODD)[1]
        contains(report, "node 3 at node-4:8001 has been down")
        command = printed(report, "cluster forget node-4:8001")
        check(command and "-h node-2:8001" in command and str(it.home) not in command, report)
        problem = it.tool("cli", "-h", "node-1:8001", "--cluster", "--wait", "0.1", fails=True)
        contains(problem, "node 3 at node-4:8001 is unreachable")
        equal(execute(command, operator), "OK\n")
        wait_for_members(it, 1, 2, 3)


@scenario(only_marline=True, seconds=240)
def commands_in_info_and_the_log_work_on_the_node_and_with_the_variables_of_an_operator():
    with site() as it:
        start_with_other_numbers(it)
        eventually(lambda: "node 4 at node-3:8001 is idle" in findings(it), "no node is idle")
        contains(execute(printed(findings(it), '"'), "/"), "worth spreading")

        equal(it.call(1, "CONFIG", "SET", "replicas", 2), "OK")
        eventually(lambda: printed(it.log(1), "config set replicas 3"), "the log has no command")
        execute(printed(it.log(1), "config set replicas 3"), "/")
        equal(it.call(1, "CONFIG", "GET", "replicas"), [b"replicas", b"3"])
        wait_for_members(it, 1, 2, 3, 4)

        # The files of the node do not exist on the operator's machine.
        equal(it.call(1, "ACL", "SETUSER", "admin", "on", ">another-password", "~*", "+@all"), "OK")
        (it.home / "admin").write_text("another-password")
        (it.home / "admin").chmod(0o600)
        it.kill(3)
        eventually(lambda: "node 4 at node-3:8001 has been down" in findings(it), "the loss is not noticed", 30)
        command = printed(findings(it), "cluster forget node-3:8001").replace(str(it.home), "/elsewhere")
        execute(command, it.home, MARLINE_TLS_CA="tls/ca.pem", MARLINE_USER="admin", MARLINE_PASSWORD_FILE="admin")
        wait_for_members(it, 1, 2, 4)


@scenario(only_marline=True)
def the_log_has_a_finding_that_replaces_another_one_of_its_kind():
    with Cluster() as cluster:
        node = cluster.nodes[0]
        equal(node.call("CONFIG", "SET", "replicas", 4), "OK")
        eventually(lambda: "a shard has 3 of 4 replicas" in node.log_text(), "the log lacks the first finding")
        equal(node.call("CONFIG", "SET", "replicas", 2), "OK")
        eventually(lambda: printed(node.log_text(), "config set replicas 3"), "the log lacks the second finding")


@scenario(only_marline=True, seconds=240)
def forget_takes_a_host_and_an_error_names_the_address():
    with site() as it:
        for number in (1, 2, 3):
            it.name(number, f"node-{number}")
            it.start(number, f"node-{number}", *LIST)
        wait_for_members(it, 1, 2, 3)
        for unknown in ("node-4", "node-3:8002", "node-"):
            equal(it.call(1, "CLUSTER", "FORGET", unknown), f"ERR Unknown node {unknown}")
        it.kill(3)
        eventually(lambda: all(b"has been down" in it.call(n, "INFO", "NODES") for n in (1, 2)), "no finding", 30)
        error = it.call(1, "CLUSTER", "FORGET", "NODE-2")
        check(
            re.match(r"ERR node \d at node-2:8001 is needed for a majority: first start node \d at node-3:8001", error),
            error,
        )
        equal(it.call(1, *error[error.index("CLUSTER FORGET") :].split()), "OK")
        wait_for_members(it, 1, 2)


@scenario(only_marline=True, loopback="all nodes must have the same host")
def forget_rejects_a_host_with_several_nodes():
    with Cluster() as cluster:
        first = cluster.nodes[0]
        error = first.call("CLUSTER", "FORGET", "127.0.0.1")
        contains(error, "ERR Unknown node 127.0.0.1: several members are there; use ")
        equal(sorted(re.findall(r"(\S+) for node", error)), sorted(node.address for node in cluster.nodes))
        check(b"leaving" not in first.call("CLUSTER", "MAP"), "a node leaves")


@scenario(only_marline=True, loopback="it sets up TLS itself")
def the_paths_of_a_node_are_quoted_in_its_commands(tmp_path):
    home = tmp_path / ODD
    execute('marline tls init "$DIRECTORY" --nodes 127.0.0.1', tmp_path, DIRECTORY=str(home))
    files = {"--tls-cert": "127.0.0.1.pem", "--tls-key": "127.0.0.1-key.pem", "--tls-ca": "ca.pem"}
    options = [word for option, name in files.items() for word in (option, home / name)]
    cluster = Cluster([*options, "--tls-auth-clients", "yes", "--replicas", 2])
    variables = {"MARLINE_TLS_CA": "ca.pem", "MARLINE_TLS_CLIENT_CERT": "127.0.0.1.pem"}
    variables["MARLINE_TLS_CLIENT_KEY"] = "127.0.0.1-key.pem"
    first = cluster.nodes[0]
    try:
        for node in cluster.nodes:
            node.launch()
        eventually(lambda: printed(first.log_text(), "config set replicas 3"), "the log has no command", 30)
        equal(execute(printed(first.log_text(), "config set replicas 3"), "/"), "OK\n")
        eventually(
            lambda: paste(f"marline cli -h {first.address} config set replicas 2", home, **variables)[0] == 0,
            "no change",
        )
        report = paste(f"marline doctor {first.address}", home, **variables)[1]
        equal(execute(printed(report, "config set replicas 3"), home), "OK\n")
    finally:
        cluster.close()
