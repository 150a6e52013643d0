"""Secrets must not leave the files that hold them: passwords and cluster secrets are given to nodes and tools in every
way, and then looked for in logs, replies, files and command lines."""

import os
import pathlib
import pty
import subprocess

from support.cluster import Cluster
from support.harness import check, contains, equal, scenario
from support.server import Server, eventually, free_port, marline_binary
from support.tools import secret_file

CANARY = "canary-7f3a"
REPORTS = ("INFO everything", "CONFIG GET *", "SLOWLOG GET -1", "CLIENT LIST", "CLIENT INFO", "ACL LOG", "ACL LIST", "ACL USERS",
           "ACL GETUSER default", "ACL GETUSER app", "ACL GETUSER stored", "CLUSTER MAP", "CLUSTER NODES", "REPL STATUS",
           "LATENCY HISTOGRAM", "MEMORY STATS", "KEY STATUS")


def enter_secrets(client):
    """Right and wrong passwords in every command that takes one, also malformed and in transactions."""
    for line in (f"AUTH {CANARY}-wrong", f"AUTH app {CANARY}-wrong", f"AUTH nobody {CANARY}-user", f"AUTH a b {CANARY}",
                 f"HELLO 3 AUTH app {CANARY}-wrong", f"HELLO 2 AUTH app {CANARY}-user", f"AUTH default {CANARY}-password",
                 f"ACL SETUSER stored on >{CANARY}-stored ~* +@all", f"ACL SETUSER stored {CANARY}", f"ACL SETUSER stored <{CANARY}",
                 f"ACL SETUSER stored >{CANARY}-stored bogus", f"CONFIG SET requirepass {CANARY}", f"CONFIG SET masterauth {CANARY}",
                 "MULTI", f"AUTH stored {CANARY}-stored", f"CONFIG SET requirepass {CANARY}", "PING", "EXEC"):
        client.call(*line.split())


def is_ready(node):
    try:
        with node.connect() as client:
            return client.call("AUTH", f"{CANARY}-password") == client.call("SET", "k", "v") == "OK"
    except OSError:
        return False


@scenario(only_marline=True, quick=True)
def secrets_stay_in_their_files(_server):
    """With the most verbose log, a slow log of every command, and a client that monitors."""
    cluster = Cluster(secret=f"{CANARY}-cluster-secret-of-32-characters")
    for node in cluster.nodes:
        node.options += ["--password-file", secret_file(node, "password", f"{CANARY}-password\n"), "--slowlog-log-slower-than", "0",
                         "--users", secret_file(node, "users", f"user app on >{CANARY}-user ~* +@all\n")]
        node.environment["MARLINE_LOG"] = "trace"
        node.launch()
    try:
        node = cluster.nodes[0]
        eventually(lambda: is_ready(node), "the cluster does not start", 20)
        with node.connect() as client, node.connect() as monitor:
            equal(client.call("AUTH", f"{CANARY}-password"), "OK")
            monitor.call("AUTH", f"{CANARY}-password")
            equal(monitor.call("MONITOR"), "OK")
            with node.connect() as other:
                enter_secrets(other)
            client.call("PING", "last")
            seen = []
            while not seen or '"last"' not in seen[-1]:
                seen.append(str(monitor.read_reply()))
            check(any("AUTH" in line and "(redacted)" in line for line in seen), "MONITOR shows no AUTH")
            for report in REPORTS:
                reply = repr(client.call(*report.split()))
                check(CANARY not in reply, f"{report} contains a secret: {reply}")
                check("(redacted)" in reply or "SLOWLOG" not in report, "the slow log has no command with a password")
            check(CANARY not in "".join(seen), "MONITOR shows a secret")
            equal(client.call("SAVE"), "OK")
        for node in cluster.nodes:
            check(CANARY.encode() not in pathlib.Path(f"/proc/{node.process.pid}/cmdline").read_bytes(), "the command line")
            node.terminate()
            files = [path for path in node.home.rglob("*") if path.is_file() and path.name not in ("password", "users", "secret")]
            check(len(files) > 3, "the node has no files")
            for path in files:
                check(CANARY.encode() not in path.read_bytes(), f"{path} contains a secret")
    finally:
        cluster.close()


@scenario(only_marline=True, quick=True)
def secrets_are_refused_on_the_command_line(server):
    """The error names the alternative and not the secret."""
    def refused(*args, environment=()):
        done = subprocess.run([marline_binary(), *args], capture_output=True, text=True, timeout=20, stdin=subprocess.DEVNULL,
                              env={**os.environ, **dict(environment)}, cwd=server.home)
        check(done.returncode in (2, 78), f"{args}: exit code {done.returncode}")
        check(CANARY not in done.stdout + done.stderr, f"{args}: {done.stderr}")
        return done.stderr
    port = str(free_port())
    for flag in ("--requirepass", "--password"):
        contains(refused("--port", port, flag, CANARY), "use --password-file FILE")
    contains(refused("--port", port, f"--cluster-secret={CANARY}"), "use --cluster-secret-file FILE")
    contains(refused("--port", port, environment={"MARLINE_PASSWORD": CANARY}.items()), "use password-file")
    for words in (("-a", CANARY, "ping"), ("--pass", CANARY), ("auth", CANARY), ("acl", "setuser", "app", f">{CANARY}")):
        contains(refused("cli", "-p", str(server.port), *words), "every user of this machine can read a password")


def doctor(server, *options):
    """(exit code, output) of marline doctor."""
    done = subprocess.run([marline_binary(), "doctor", *options, server.address], stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
                          text=True, timeout=20, stdin=subprocess.DEVNULL)
    return done.returncode, done.stdout


@scenario(only_marline=True, quick=True)
def doctor_names_the_command_that_fixes_a_finding(server):
    """With the exit codes of monitoring plugins."""
    code, output = doctor(server)
    equal((code, output.count("fix: ")), (1, 1), output)
    contains(output, "--password-file password")
    with Server(data="data") as other:
        other.terminate()
        password = secret_file(other, "password", "secret\n")
        other.options += ["--password-file", password]
        other.launch()
        eventually(lambda: doctor(other, "--password-file", password)[0] == 1, "the node does not start")
        equal(doctor(other)[0], 3, "exit code without a password")
        other.data.chmod(0o755)
        code, output = doctor(other, "--password-file", password)
        equal(code, 2, output)
        contains(output, f"other users of the machine can access {other.data}")
        subprocess.run(output.partition("fix: ")[2].splitlines()[0], shell=True, check=True)
        equal(doctor(other, "--password-file", password)[0], 1, "exit code after the fix")


@scenario(only_marline=True, quick=True)
def cli_asks_for_a_password(server):
    """On the terminal, which does not show it."""
    equal(server.call("ACL", "SETUSER", "app", "on", f">{CANARY}", "+@all"), "OK")
    pid, terminal = pty.fork()
    if pid == 0:
        os.execv(marline_binary(), ["marline", "cli", "-p", str(server.port), "--user", "app", "--askpass", "acl", "whoami"])
    shown = b""
    try:
        while b"Password: " not in shown:
            shown += os.read(terminal, 1000)
        os.write(terminal, f"{CANARY}\n".encode())
        while True:
            shown += os.read(terminal, 1000)
    except OSError:
        pass  # The program has ended.
    equal(os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]), 0, f"exit code; it has printed {shown}")
    contains(shown.decode(), "app")
    check(CANARY.encode() not in shown, "the terminal shows the password")
