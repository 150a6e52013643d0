"""Passwords, users and their rights, on one node and in a cluster."""

import signal
import subprocess

import redis

from support.cluster import Cluster
from support.harness import check, contains, equal, scenario
from support.server import Server, eventually, free_port, marline_binary
from support.tools import run_binary, secret_file


def raises(kind, function, *args):
    """Fails unless the function raises this error of redis-py; returns its text."""
    try:
        result = function(*args)
    except kind as error:
        return str(error)
    raise AssertionError(f"no {kind.__name__}, but {result!r}")


def login(server, name=None, password=None):
    return redis.Redis(port=server.port, username=name, password=password, socket_timeout=15)


class Protected(Server):
    """A server whose default user has the password `secret`."""

    def __init__(self, **options):
        super().__init__(data="data", **options)
        self.options += ["--password-file", secret_file(self, "password", "secret\n")]

    def answers(self):
        try:
            return login(self, password="secret").ping()
        except redis.RedisError:
            return False


@scenario(only_marline=True, core=True)
def password_file_protects_a_node(_server):
    """Without the password only AUTH, HELLO, QUIT, RESET and HELP are answered."""
    with Protected() as server:
        with server.connect() as client:
            for command in (("GET", "k"), ("INFO",), ("SHUTDOWN",), ("REPL", "STATUS"), ("ACL", "LIST")):
                equal(str(client.call(*command)), "NOAUTH Authentication required.")
            contains(client.call("AUTH", "wrong"), "WRONGPASS")
            equal(client.call("AUTH", "secret"), "OK")
            equal(client.call("SET", "k", "v"), "OK")
            contains(client.call("ACL", "SETUSER", "default", "on"), "--password-file")
        raises(redis.AuthenticationError, login(server).ping)
        secret_file(server, "password", "changed\n")
        equal(login(server, password="secret").execute_command("ACL LOAD"), True)
        raises(redis.AuthenticationError, login(server, password="secret").ping)
        equal(login(server, password="changed").get("k"), b"v")
        secret_file(server, "password", "secret\n")


@scenario(only_marline=True, counts_writes=True, core=True)
def users_survive_a_crash(_server):
    """ACL SETUSER is durable when it has replied."""
    with Protected() as server:
        admin = login(server, password="secret")
        equal(admin.acl_setuser("app", enabled=True, passwords=["+pw"], keys=["app:*"], categories=["+@all"]), True)
        server.kill()
        server.start()
        app = login(server, "app", "pw")
        equal(app.set("app:1", "v"), True)
        raises(redis.exceptions.NoPermissionError, app.get, "other")
        admin = login(server, password="secret")
        equal(admin.acl_getuser("app")["keys"], ["~app:*"])
        entry = admin.acl_log()[0]
        equal((entry["reason"], entry["object"], entry["username"]), ("key", "other", "app"))
        equal(admin.acl_deluser("app"), 1)
        raises(redis.RedisError, app.ping)


@scenario(only_marline=True, core=True)
def denials_and_administrative_commands_are_recorded(_server):
    """In the audit log and in ACL LOG, each once, and without secrets."""
    with Protected(environment={"MARLINE_LOG": "info,audit=debug"}) as server, server.connect() as client:
        contains(client.call("AUTH", "canary-1"), "WRONGPASS")
        equal(client.call("AUTH", "secret"), "OK")
        for words in (("ACL", "SETUSER", "app", "on", ">canary-2", "~app:*", "+@all", "-flushall"), ("SET", "k", "canary-3"),
                      ("CONFIG", "SET", "requirepass", "canary-4"), ("CONFIG", "GET", "port"), ("MULTI",), ("EXEC",)):
            client.call(*words)
        equal(client.call("AUTH", "app", "canary-2"), "OK")
        # The denial follows a write whose reply is pending.
        client.send(b"SET app:1 1\r\nGET other\r\nFLUSHALL\r\n")
        equal(client.read_reply(), "OK")
        contains(client.read_reply(), "NOPERM")
        contains(client.read_reply(), "NOPERM")
        entries = login(server, password="secret").acl_log()
        equal([(entry["reason"], entry["object"], entry["context"], entry["count"]) for entry in entries],
              [("command", "flushall", "toplevel", 1), ("key", "other", "toplevel", 1), ("auth", "AUTH", "toplevel", 1)])
        server.terminate()
        lines = [line.partition("audit: ")[2] for line in server.log_text().splitlines() if "audit: " in line]
        # The test has authenticated from this host when the server was ready.
        ends = ("authentication user=default", "failed authentication user=default",
                'ACL SETUSER app on "(redacted)" ~app:* +@all "-flushall"', 'CONFIG SET requirepass "(redacted)"',
                "CONFIG GET port", "authentication user=app", "key=other", "command=flushall", "ACL LOG")
        equal(len(lines), len(ends), f"lines: {lines}")
        for line, end in zip(lines, ends):
            contains(line, "address=127.0.0.1:")
            contains(line, end)
        check("canary" not in server.log_text(), "the log contains a secret")


@scenario(only_marline=True, core=True)
def users_file_is_checked_at_the_start(server):
    def start(text, mode=0o600, bind="127.0.0.1"):
        path = secret_file(server, "users", text)
        (server.home / "users").chmod(mode)
        return run_binary(server, [*server.command(port=free_port(), bind=bind), "--users", path])[1]
    contains(start("user default off\nuser app on bogus\n"), "line 2: user app: rule 2: Syntax error")
    for rules in (">correct horse", "horse", ">correct (horse", ">correct +horse", "#horse"):
        check("horse" not in start(f"user app on {rules}\n"), f"the error about {rules} has a part of the password")
    contains(start("user default off\n", mode=0o644), "chmod 600")


@scenario(only_marline=True, core=True)
def users_are_the_same_on_all_nodes(_server):
    """Whichever node receives the change; also after all nodes were restarted."""
    with Cluster(shards=4) as cluster:
        first, second, third = cluster.nodes
        equal(login(second).acl_setuser("app", enabled=True, passwords=["+pw"], keys=["app:*"], categories=["+@all"]),
              True)
        equal(login(second, "app", "pw").set("app:1", "v"), True, "on the node that has replied")
        apps = []
        for node in cluster.nodes:
            eventually(lambda: b"app" in node.call("ACL", "USERS"), f"{node} has the user")
            apps.append(login(node, "app", "pw"))
            # Each key is led by some node: rights hold before the command is forwarded.
            for n in range(20):
                equal(apps[-1].set(f"app:{n}", n), True)
                raises(redis.exceptions.NoPermissionError, apps[-1].set, f"other:{n}", n)
        equal(login(third).acl_setuser("app", enabled=True, commands=["-set"]), True)
        for node, app in zip(cluster.nodes, apps):
            eventually(lambda: b"-set" in node.call("ACL", "GETUSER", "app")[5], f"{node} has the change")
            raises(redis.exceptions.NoPermissionError, app.set, "app:1", "v")
            equal(app.get("app:1"), b"1")
        check(b"user " not in first.call("CLUSTER", "MAP"), "CLUSTER MAP shows hashes of passwords")
        for node in cluster.nodes:
            node.kill()
        for node in cluster.nodes:
            node.launch()
        cluster.wait_until_ready()
        # A node may have missed the latest change: it gets it from the leader of the meta shard.
        eventually(lambda: b"-set" in (third.call("ACL", "GETUSER", "app") or [b""] * 6)[5], "the user is stored")
        equal(login(third, "app", "pw").get("app:2"), b"2")
        equal(login(first).acl_deluser("app", "nobody"), 1)
        for node in cluster.nodes:
            eventually(lambda: b"app" not in node.call("ACL", "USERS"), f"{node} has deleted the user")
            raises(redis.AuthenticationError, login(node, "app", "pw").ping)


@scenario(only_marline=True, core=True)
def nodes_of_a_cluster_need_no_password(_server):
    """Links between nodes work although clients must authenticate; forwarded commands do too."""
    cluster = Cluster(shards=4, secret="a secret with more than 32 characters")
    try:
        for node in cluster.nodes:
            node.options += ["--password-file", secret_file(node, "password", "secret\n")]
            node.launch()

        def is_ready(node):
            try:
                return login(node, password="secret").set("k", "v")
            except redis.RedisError:
                return False
        for node in cluster.nodes:
            eventually(lambda: is_ready(node), f"{node} accepts writes", seconds=20)
            for n in range(20):
                equal(login(node, password="secret").set(f"k{n}", n), True)
            raises(redis.AuthenticationError, login(node).ping)
            contains(node.call("REPL", "FORWARD", "x"), "NOPERM only nodes may send this command")
    finally:
        cluster.close()


@scenario(only_marline=True, core=True)
def tokens_replace_passwords(_server):
    """`marline token` creates them; their keys are replaced while clients are connected."""
    old, new = (f"{name} HS256 issuer {name}-secret-with-more-than-32-characters\n" for name in ("old", "new"))
    server = Server(data="none")
    server.options += ["--token-keys", secret_file(server, "keys", old)]
    with server:
        def token(*options):
            command = [marline_binary(), "token", "--user", "app", "--key-file", str(server.home / "keys"), *options]
            return subprocess.run(command, capture_output=True, text=True, timeout=20, check=True).stdout.strip()

        def is_accepted(word):
            try:
                return login(server, "app", word).ping()
            except redis.AuthenticationError:
                return False
        equal(login(server).acl_setuser("app", enabled=True, keys=["app:*"], categories=["+@all"]), True)
        first = token("--scope", "read:app:*", "--ttl", "1h")
        app = login(server, "app", first)
        equal(app.get("app:1"), None)
        raises(redis.exceptions.NoPermissionError, app.set, "app:1", "v")
        secret_file(server, "keys", new + old)
        server.process.send_signal(signal.SIGHUP)
        second = token("--scope", "all")
        eventually(lambda: is_accepted(second), "the new key is accepted")
        equal(is_accepted(first), True)
        with login(server, "app", first).client() as connected:
            equal(connected.ping(), True)
            secret_file(server, "keys", new)
            server.process.send_signal(signal.SIGHUP)
            eventually(lambda: not is_accepted(first), "the old key is rejected")
            equal(is_accepted(second), True)
            raises(redis.RedisError, connected.ping)
