"""The configuration file, its checks, and the settings of Redis in it and in CONFIG SET."""

import contextlib
import hashlib
import http.client
import os
import pathlib
import re
import shlex
import signal
import ssl
import subprocess

from support.cluster import Cluster
from support.deployment import Error, expect, transaction
from support.harness import Skip, check, contains, equal, run, scenario
from support.server import (
    REDIS,
    REDIS_8,
    ROOT,
    VALKEY,
    Connection,
    Server,
    eventually,
    free_port,
    marline_binary,
    patience,
)

DEBIAN = pathlib.Path("/etc/redis/redis.conf")
SECRET = "a-cluster-secret-of-32-characters"
# Only the line that a node logs at its start has this text.
STARTED = " (seed "
NOAUTH = Error("NOAUTH")
UNSAFE_TO_IGNORE = {
    "hide-user-data-from-log": "yes",
    "import-mode": "yes",
    "slave-serve-stale-data": "no",
    "locale-collate": "de_DE.UTF-8",
    "tls-ciphers": "ECDHE-RSA-AES256-GCM-SHA384",
    "tls-ciphersuites": "TLS_AES_256_GCM_SHA384",
    "bind-source-addr": "127.0.0.2",
    "socket-mark-id": "7",
}


def write(home, text, name="node.conf"):
    path = home / name
    path.write_text(text)
    path.chmod(0o600)
    return str(path)


def marline(home, *args, **variables):
    """The exit code, output and messages of a command that starts no node."""
    environment = {**os.environ, **variables}
    command = [marline_binary(), *map(str, args)]
    done = subprocess.run(command, cwd=home, env=environment, capture_output=True, text=True, timeout=patience(20))
    return done.returncode, done.stdout, done.stderr


def printed(home, text, *args):
    """The options that a configuration results in, and the messages about it."""
    code, output, messages = marline(home, "--config", write(home, text), "--print-config", *args)
    equal(code, 0, messages)
    lines = [line.rpartition(" # ")[0].split(None, 1) for line in output.splitlines() if " # " in line]
    return {name: value.strip() for name, value in lines if name != "#"}, messages


class Configured(Server):
    """A node whose options are all in its file."""

    def __init__(self, text, port=None):
        super().__init__(port=port)
        self.text = text.replace("PORT", str(self.port))

    def command(self):
        if not (self.home / "node.conf").exists():
            write(self.home, self.text)
        return [self.binary, "--config", "node.conf"]

    def answers(self):
        return STARTED in self.whole_log() and (self.tls or self.call("PING") in ("PONG", NOAUTH))

    def whole_log(self):
        return (self.home / "log").read_text()

    def accepts(self, *login):
        return self.call("AUTH", *login) == "OK"


@scenario(only_marline=True, quick=True)
def a_comment_is_no_part_of_the_data_directory(_server):
    """Unless an earlier release has created the directory under that name."""
    with Configured("port PORT\ndata store # the fast disk\n") as node:
        equal(node.call("SET", "k", "v"), "OK")
        node.terminate()
        equal([path.name for path in node.home.iterdir() if path.is_dir()], ["store"])
        (node.home / "store").rename(node.home / "store # the fast disk")
        node.launch()
        eventually(lambda: node.whole_log().count(STARTED) == 2, "the node does not start")
        node.wait_until_ready()
        equal(node.call("GET", "k"), b"v")
        contains(node.log_text(), "put the path in quotes")


@scenario(only_marline=True)
def a_backslash_is_no_escape_if_only_the_literal_path_exists(tmp_path):
    for created, expected in (("other", "mystore"), (r"my\store", r"my\store"), ("mystore", "mystore")):
        (tmp_path / created).mkdir()
        equal(printed(tmp_path, r'data "my\store"')[0]["data"], expected)


@scenario(only_marline=True)
def print_config_has_a_line_for_each_option_and_a_comment_for_each_placeholder(tmp_path):
    output = marline(tmp_path, "--print-config")[1]
    lines = [" ".join(line.split()) for line in output.splitlines()]
    equal([line for line in lines if line.startswith("#") and line[2:] not in lines], [])
    equal(printed(tmp_path, output.replace("# shards ", "shards 4 # "))[0]["shards"], "4")
    for option in ("shards 1", "maxmemory-clients 2147483648", "appendonly no", 'dir ""', "hz 10"):
        equal(lines.count(f"{option} # default"), 1, option)
        equal(lines.count(f"# {option} # default"), 1, option)
    checked = marline(tmp_path, "--config", write(tmp_path, output), "--check-config")
    equal(checked, (0, "the configuration is valid\n", ""))


@scenario(only_marline=True, quick=True)
def the_printed_configuration_has_the_same_effect(_server):
    """Also for a data directory with several shards, and with a password, which is not printed."""
    with Configured('port PORT\ndata "my #1 \\"store\\""\nshards 4\n') as node:
        equal(node.call("SET", "k", "v"), "OK")
        node.terminate()
        text = node.text.replace("shards 4", "requirepass 'canary 1'\nuser app on >canary-2 ~a:* (+get ~b:*)\nsave 9 1")
        code, output, _ = marline(node.home, "--config", write(node.home, text), "--print-config", MARLINE_TIMEOUT="7")
        equal(code, 0)
        check("canary" not in output, "a password is printed")
        # save has no effect, so the given value is printed as a comment.
        equal(printed(node.home, output)[0], printed(node.home, text, "--timeout", "7")[0] | {"save": '""'})
        write(node.home, output)
        node.launch()
        eventually(lambda: node.whole_log().count(STARTED) == 2, "the node does not start")
        equal(node.call("GET", "k"), NOAUTH)
        check(node.accepts("app", "canary-2"), "the user is missing")
        with Connection(node.port, login=["canary 1"]) as client:
            eventually(lambda: client.call("GET", "k") == b"v", "the key is missing")


@scenario(only_marline=True, quick=True)
def check_config_names_every_missing_file_and_creates_none(_server):
    with Server(data="data") as node:
        node.terminate()
        options = (
            "users cluster-secret-file token-keys encryption-keys sql-engine sql-directories sql-output unix-socket"
        )
        options = [*options.split(), "tls-key"]
        text = "data data\ntls-cert certificate\n" + "".join(f"{name} missing/{name}\n" for name in options)
        configuration = write(node.home, text)
        engine = ("--sql-engine", "missing/sql-engine")
        before = sorted(node.home.rglob("*"))
        code, output, messages = marline(node.home, "--config", configuration, "--check-config", *engine)
        equal((code, output, len(messages.splitlines())), (78, "", len(options)), messages)
        for name in options:
            contains(messages, name)
        for args, reason in (
            (("--password-file", "missing"), "missing"),
            (("--data", "log/data"), "no such directory"),
        ):
            code, _, messages = marline(node.home, *args, "--check-config")
            equal(code, 78)
            contains(messages, reason)
        valid = marline(node.home, "--data", "new/data", "--encryption-keys", "new/keys", "--check-config")
        equal(valid, (0, "the configuration is valid\n", ""))
        equal(sorted(node.home.rglob("*")), before)


@scenario(only_marline=True, quick=True)
def misspelt_names_are_reported_and_kubernetes_variables_are_not(server):
    home, valid = server.home, "the configuration is valid\n"
    for name, value, reason in (
        ("MARLINE_MAX_MEMORY", "canary", "MARLINE_MAX_MEMORY: unknown variable: did you mean MARLINE_MAXMEMORY?"),
        ("MARLINE_PASWORD_FILE", "canary", "did you mean MARLINE_PASSWORD_FILE?"),
        ("MARLINE_ENCRYPTON_KEYS", "", "did you mean MARLINE_ENCRYPTION_KEYS?"),
        ("marline_password_file", "canary", "did you mean MARLINE_PASSWORD_FILE?"),
        ("MARLINE_config", "canary", "did you mean MARLINE_CONFIG?"),
        ("MARLINE_CONFIG_FILE", "canary", "unknown variable"),
        ("MARLINE_USER", write(home, "", "canary"), "did you mean MARLINE_USERS?"),
        ("MARLINE_DATA_DIR", "canary", "unknown variable"),
        ("MARLINE_NAME", "canary", "unknown variable"),
        ("MARLINE_ENCRYPTION_KEYS", os.fsdecode(b"canary\xff"), "not UTF-8"),
        ("MARLINE_ENCRYPTION_KEYS", "", "the value is empty"),
        ("MARLINE_PASSWORD_FILE", "", "the value is empty"),
        ("MARLINE_TLS_CERT", " ", "the value is empty"),
    ):
        for args in (["--check-config"], ["--port", 0]):
            code, output, messages = marline(home, *args, **{name: value})
            equal((code, output), (78, ""), name)
            contains(messages, reason)
            check("canary" not in messages, "the value is logged")
    check(not (home / "marline-data").exists(), "a refused start has created a data directory")
    contains(marline(home, "--config", write(home, "cluster-secret-fiel x"))[2], "did you mean cluster-secret-file?")
    equal(marline(home, "--check-config", MARLINE_USER="admin"), (0, valid, ""))
    users = write(home, "user default on >secret ~* +@all", "admin")
    equal(marline(home, "--check-config", "--users", users, MARLINE_USER="admin"), (0, valid, ""))
    ping = ("cli", "-p", server.port, "ping")
    warning = "marline: MARLINE_PROT is ignored; did you mean MARLINE_PORT?\n"
    equal(marline(home, *ping, MARLINE_PROT="1", MARLINE_URL="x"), (0, "PONG\n", warning))
    link = "tcp://127.0.0.1:8001"
    service = {"MARLINE_PORT": link, "MARLINE_PORT_8001_TCP": link, "MARLINE_SERVICE_HOST": "127.0.0.1"}
    service |= {"MARLINE_FOO_PORT": link, "MARLINE_FOO_PORT_8001_TCP_PROTO": "tcp", "MARLINE_SERVICE_PORT_HTTP": "8101"}
    # Docker sets these for a link.
    service |= {"MARLINE_NAME": "/web/marline", "MARLINE_FOO_ENV_MARLINE_BIND": "0.0.0.0"}
    equal(marline(home, "--check-config", "--maxmemory", "512Mi", **service), (0, valid, ""))
    equal(marline(home, "cli", "-h", server.address, "ping", **service), (0, "PONG\n", ""))
    equal(marline(home, "cli", "ping", MARLINE_PORT=f"{server.port}\r"), (0, "PONG\n", ""))


@scenario(only_marline=True, quick=True)
def tools_and_the_balancer_exit_for_a_variable_that_would_leave_them_without_tls(server):
    write_key = ("cli", "-p", server.port, "set", "k", "v")
    balance = ("balance", "--nodes", server.address, "--port", free_port(), "--http-port", 0)
    for name, value, reason in (
        ("MARLINE_TSL_CA", "canary", "did you mean MARLINE_TLS_CA?"),
        ("MARLINE_tls_ca", "canary", "did you mean MARLINE_TLS_CA?"),
        ("marline_tls_ca", "canary", "did you mean MARLINE_TLS_CA?"),
        ("MARLINE_TLS_AUTH_CLIENT", "canary", "did you mean MARLINE_TLS_AUTH_CLIENTS?"),
        ("MARLINE_PASWORD_FILE", "canary", "did you mean MARLINE_PASSWORD_FILE?"),
        ("MARLINE_TLS_CA_FILE", "canary", "unknown variable"),
        ("MARLINE_TLS", "canary", "unknown variable"),
        ("MARLINE_TLS_CA", "", "the value is empty"),
    ):
        for args in (write_key, ("doctor", server.address), balance):
            code, output, messages = marline(server.home, *args, **{name: value})
            equal((code, output), (2, ""), name)
            contains(messages, f"{name}: ")
            contains(messages, reason)
            check("canary" not in messages, "the value is logged")
    equal(server.call("EXISTS", "k"), 0)
    # Those of a node in the same container, and those of a Service named marline-tls.
    harmless = {"MARLINE_TLS_CERT": "a", "MARLINE_TLS_KEY": "b", "MARLINE_TLS_AUTH_CLIENTS": "no"}
    harmless |= {"MARLINE_TLS_PORT": "tcp://127.0.0.1:8001", "MARLINE_TLS_SERVICE_HOST": "127.0.0.1"}
    equal(marline(server.home, *write_key, **harmless), (0, "OK\n", ""))


@scenario(only_marline=True, quick=True)
def a_node_accepts_every_variable_of_the_tools_scripts_and_tests(tmp_path):
    paths = [path for folder in ("src/programs", "scripts", "tests") for path in (ROOT / folder).rglob("*")]
    sources = [it for it in paths if it.is_file() and not {"__pycache__", "target", "corpus"} & set(it.parts)]
    # This file has misspelt ones, and the sandbox a placeholder.
    sources = [it for it in sources if it.name not in ("configuration.py", "sandbox.rs", "names.rs")]
    names = {it.decode() for path in sources for it in re.findall(rb"\bMARLINE_\w*[A-Z]\b", path.read_bytes())}
    options = {f"MARLINE_{name.upper().replace('-', '_')}" for name in printed(tmp_path, "")[0]}
    # A node reads these too. The last one is refused, because it is a secret.
    options |= {"MARLINE_CONFIG", "MARLINE_PASSWORD"}
    others = {name for name in names if name not in options and name.removesuffix("_FILE") not in options}
    check({"MARLINE_HOST", "MARLINE_COLD", "MARLINE_TEST_HUB"} <= others, f"the search has found only {others}")
    equal(marline(tmp_path, "--check-config", **dict.fromkeys(others, "1")), (0, "the configuration is valid\n", ""))


def leave_files(node, environment, *commands):
    """Runs a Redis with the file of a node until it has executed the commands."""
    write(node.home, node.text)
    command = [environment["REDIS_SERVER"], "node.conf"]
    with subprocess.Popen(command, cwd=node.home, stdout=subprocess.DEVNULL) as redis:
        try:
            eventually(lambda: Server.answers(node), "Redis does not start")
            for words in commands:
                equal(node.call(*words.split()), "OK")
        finally:
            redis.kill()


def follow_instructions(home, messages, environment):
    """Runs the commands of a refusal, and stops the servers that they have started."""
    programs = {"marline": marline_binary(), "redis-server": environment["REDIS_SERVER"]}
    with contextlib.ExitStack() as running:
        for program, *args in (shlex.split(line) for line in messages.splitlines() if line.startswith("    ")):
            if args[-1] == "&":
                server = subprocess.Popen([programs[program], *args[:-1]], cwd=home, stdout=subprocess.DEVNULL)
                running.enter_context(server)
                running.callback(server.terminate)
            else:
                run(programs[program], *args, cwd=home)


@scenario(only_marline=True)
def the_first_start_beside_the_data_of_redis_names_an_import_that_works(_server):
    for environment, text, commands, name in (
        (REDIS_8, "dbfilename 'my keys.rdb'\ndir old", ["SET k v", "SAVE"], "old/my keys.rdb"),
        (VALKEY, "rdbcompression no\nunixsocket app.sock\nunixsocketperm 700", ["SET k v", "SAVE"], "dump.rdb"),
        (REDIS_8, "appendonly yes\nappendfsync always", ["SET k old", "SAVE", "SET k v"], "appendonlydir"),
    ):
        # The import uses the port + 1000.
        node = Configured(f"port PORT\n{text}\n", free_port((0, 100, 1000, 1100)))
        (node.home / "old").mkdir()
        leave_files(node, environment, *commands)
        (node.home / "empty").mkdir()
        before = sorted(node.home.rglob("*"))
        # Without a data directory, appendonly yes is refused for another reason.
        in_memory = [] if "appendonly" in text else ["--data", "none"]
        for args in (["--check-config"], in_memory, ["--data", "empty"], ["--port", node.port], []):
            code, _, messages = marline(node.home, "--config", "node.conf", *args)
            equal(code, 78, messages)
            contains(messages, f"{node.home / name} has data of Redis")
        equal(marline(node.home / "empty", "--config", "../node.conf")[0], 78, "exit code in another directory")
        equal(sorted(node.home.rglob("*")), before)
        equal("--unix-socket '' " in messages, "unixsocket" in text, "the socket is closed during the import")
        follow_instructions(node.home, messages, environment)
        with node:
            equal(node.call("GET", "k"), b"v")


@scenario(only_marline=True)
def files_of_redis_without_data_do_not_prevent_a_start(_server):
    for environment in (REDIS_8, VALKEY):
        node = Configured("port PORT\nappendonly yes\n")
        leave_files(node, environment, "SAVE")
        with node:
            equal(node.call("DBSIZE"), 0)


@scenario(only_marline=True, quick=True)
def a_file_of_redis_leaves_only_probes_and_metrics_on_http(_server):
    def statuses(node, *requests):
        found = set()
        for port in (node.port, node.port + 100):
            for method, path, body in requests:
                with contextlib.closing(http.client.HTTPConnection(node.host, port, timeout=patience(30))) as client:
                    client.request(method, path, body)
                    found.add(client.getresponse().status)
        return found

    api = [("GET", path, None) for path in ("/v1/kv/k", "/v1/k", "/v1/keys")]
    api += [("POST", "/v1/commands", '[["SET", "new", "1"]]')]
    for text, status in (("save ''", 403), ("dir .", 403), ("save ''\nhttp-api yes", 200), ("maxclients 99", 200)):
        with Configured(f"port PORT\ndata none\n{text}\n") as node:
            equal(node.call("SET", "k", "v"), "OK")
            equal(statuses(node, *api), {status}, text)
            equal(node.call("EXISTS", "new"), int(status == 200))
            equal(statuses(node, *(("GET", path, None) for path in ("/healthz", "/readyz", "/metrics"))), {200})


@scenario(only_marline=True, quick=True)
def the_default_of_http_api_depends_on_the_file(tmp_path):
    for text in ("requirepass x", "user app on", "unixsocket s", "hz 20", "hz 20\nhttp-port 8101"):
        equal(printed(tmp_path, text)[0]["http-api"], "no", text)
    equal(printed(tmp_path, "hz 20", "--http-api")[0]["http-api"], "yes")
    output = marline(tmp_path, "--config", write(tmp_path, "port 6379", "redis.conf"), "--print-config")[1]
    equal(printed(tmp_path, output)[0]["http-api"], "no")
    equal(printed(tmp_path, marline(tmp_path, "--print-config")[1])[0]["http-api"], "yes")


@scenario(only_marline=True, quick=True)
def the_file_of_debian_starts_a_durable_node(_server):
    """Each of its settings is applied or reported, once, also after SIGHUP."""
    if not os.access(DEBIAN, os.R_OK):
        raise Skip(f"{DEBIAN} cannot be read")
    names = {line.split()[0] for line in DEBIAN.read_text().splitlines() if line.strip() and line[0] != "#"}
    with Configured(f"include {DEBIAN}\nport PORT\ndir .\n") as node:
        equal(node.call("CONFIG", "GET", "sync"), [b"sync", b"always"])
        write(node.home, node.text + "maxclients 99\n")
        node.process.send_signal(signal.SIGHUP)
        eventually(lambda: "changed the configuration: maxclients 99" in node.whole_log(), "SIGHUP has no effect")
        notes = [line.split("redis.conf: ")[1] for line in node.whole_log().splitlines() if "redis.conf: " in line]
        reported = [name for note in notes for name in note.split(": ")[0].split(", ")]
        applied = "port dir protected-mode tcp-backlog timeout tcp-keepalive databases notify-keyspace-events"
        applied += " slowlog-log-slower-than slowlog-max-len latency-monitor-threshold"
        applied += " acllog-max-len stream-node-max-bytes stream-node-max-entries"
        equal(sorted(reported), sorted(names - set(applied.split())))
        equal(node.call("SET", "k", "v"), "OK")
        node.kill()
        node.launch()
        eventually(lambda: node.whole_log().count(STARTED) == 2, "the node does not start")
        node.wait_until_ready()
        equal(node.call("GET", "k"), b"v")


@scenario(only_marline=True, quick=True)
def every_setting_of_redis_is_accepted_with_its_default(server):
    with Server(binary=REDIS) as redis:
        words = [word.decode() for word in redis.call("CONFIG", "GET", "*")]
    settings = {**dict(zip(words[::2], words[1::2], strict=True)), "bind": "127.0.0.1", "dir": str(server.home)}
    check(len(settings) > 150, f"{len(settings)} settings")
    printed(server.home, "".join(f'{name} "{value}"\n' for name, value in settings.items()))


@scenario(only_marline=True, quick=True)
def a_file_that_a_peer_has_rewritten_starts_a_node(_server):
    """Sentinel runs CONFIG REWRITE at each failover."""
    for environment in (REDIS_8, VALKEY):
        node = Configured("")
        path = write(node.home, f"port {node.port}\nbind 127.0.0.1\nuser app on >secret ~a* +get (+set ~b*)\n")
        with subprocess.Popen([environment["REDIS_SERVER"], path], cwd=node.home, stdout=subprocess.DEVNULL) as peer:
            try:
                eventually(lambda node=node: Server.answers(node), "the peer does not start")
                equal(node.call("CONFIG", "REWRITE"), "OK")
            finally:
                peer.kill()
        with node, Connection(node.port, login=["app", "secret"]) as client:
            expect(client, ("GET a", None), ("SET b 1", "OK"), ("SET a 1", Error("NOPERM")))
            equal(node.call("ACL", "SETUSER", "other", "db=0,1"), Error("restricted to databases"))


@scenario(only_marline=True, quick=True)
def config_set_checks_the_values_of_settings_without_effect(server):
    """It accepts the defaults of the peers, and rejects a text where they have a number or a truth value."""
    checked = set()
    for environment in (REDIS_8, VALKEY):
        with Server(REDIS, environment=environment) as peer, peer.connect() as theirs, server.connect() as ours:
            words = [word.decode() for word in theirs.call("CONFIG", "GET", "*")]
            options = printed(server.home, "")[0]
            for name, value in zip(words[::2], words[1::2], strict=True):
                # The second one is a list in Redis, and a truth value in Valkey.
                if name in options or name in ("unixsocketperm", "cluster-slot-stats-enabled"):
                    continue
                check(ours.call("CONFIG", "SET", name, value) != Error("must be a number"), f"{name} {value}")
                reply = theirs.call("CONFIG", "SET", name, "junk")
                if reply in (Error("an integer"), Error("memory value"), Error("'yes' or 'no'")):
                    equal(ours.call("CONFIG", "SET", name, "junk"), Error(), name)
                    checked.add(name)
    check("repl-backlog-size" in checked and len(checked) > 50, f"{len(checked)} settings")


@scenario(only_marline=True, quick=True)
def a_percentage_of_maxmemory_uses_the_value_in_effect(server):
    text = "maxmemory-clients 10%\nmaxmemory 5"
    equal(printed(server.home, text, "--maxmemory", "1g")[0]["maxmemory-clients"], "100000000")
    contains(printed(server.home, "maxmemory-clients 10%")[1], "clients have no limit")
    with server.connect() as client:
        for change, expected in (
            ("maxmemory-clients 10% maxmemory 1g", b"100000000"),
            ("maxmemory-clients 20%", b"200000000"),
        ):
            expect(client, (f"CONFIG SET {change}", "OK"))
            equal(client.call("CONFIG", "GET", "maxmemory-clients")[1], expected)
        expect(client, ("CONFIG SET maxmemory-clients 101%", Error("memory value")))


@scenario(only_marline=True, quick=True)
def settings_of_redis_become_options(server):
    home, certificate = server.home, "tls-cert-file c\ntls-key-file k\ntls-ca-cert-file /a\n"
    os.chmod(write(home, "requirepass x", "public"), 0o644)
    write(home, "maxmemory 1gb\n", "a.inc")
    write(home, "maxmemory 100MB\nmaxmemory-clients 50%\n", "b.inc")
    (home / "sub[1]").mkdir()
    write(home, "maxclients 7\n", "sub[1]/inner.conf")
    limits = "client-output-buffer-limit normal 64mb 0 0\nclient-output-buffer-limit normal 0 0 0"
    for text, expected, note in (
        ("dir sub[1]\ninclude inner.conf", {"maxclients": "7"}, ""),
        ("dir sub[1]\ninclude inn*.conf\ninclude a.inc", {"maxclients": "7", "maxmemory": "1073741824"}, ""),
        ("include inn*.conf", {}, "no file matches inn*.conf"),
        ("port 0\nsave ''", {"port": "0"}, "always listens on TCP"),
        ("bind -192.0.2.1 127.0.0.1", {"bind": "127.0.0.1"}, "one address: 127.0.0.1"),
        (f"client-output-limit 5mb\n{limits}", {"client-output-limit": "5242880"}, ""),
        ("include *.inc", {"maxmemory": "104857600", "maxmemory-clients": "52428800"}, ""),
        (
            "dir /srv\naclfile u\nunixsocket /s",
            {"data": "/srv/marline-data", "users": "/srv/u", "unix-socket": "/s"},
            "",
        ),
        ("dir .", {"data": "./marline-data"}, ""),
        ("unixsocketperm 770\ntcp-backlog 65536", {"unix-socket-perm": "770", "tcp-backlog": "65535"}, "in Redis 6379"),
        ("bind 127.0.0.1 -::1", {"bind": "127.0.0.1"}, "one address"),
        ("bind ::1 10.0.0.5\nrequirepass x", {"bind": "10.0.0.5", "insecure": "no"}, "one address: 10.0.0.5"),
        ("bind * -::*\nprotected-mode no", {"bind": "0.0.0.0", "insecure": "yes"}, "has no password"),
        ("protected-mode no\nprotected-mode yes", {"insecure": "no"}, ""),
        ("include public", {}, "public has mode 0644"),
        ("client-output-buffer-limit normal 64mb 0 0", {"client-output-limit": "67108864"}, ""),
        (f"client-output-buffer-limit pubsub 1gb 0 0\n{limits}", {"client-push-limit": "1073741824"}, ""),
        ("client-output-buffer-limit pubsub 0 0 0", {"client-push-limit": str(1 << 40)}, ""),
        ("appendonly no\nsave ''\nappendfsync no", {"sync": "always", "data": "marline-data"}, "no effect"),
        ("appendonly yes\nappendonly no\nsave 9 1\nsave ''\ndata none", {"data": "none"}, "no effect"),
        ("save 3600 1 300 100 60 10000\ndata none", {}, "save: nothing is stored"),
        ("appendfsync everysec\nsync never", {}, "appendfsync: writes are synced later"),
        ("import-mode no\nlocale-collate C\nreplica-serve-stale-data yes\ntls-ciphers ''", {}, "no effect"),
        (f"{certificate}tls-port 7\nport 6", {"port": "7", "tls-ca": "/a", "tls-auth-clients": "yes"}, "need TLS"),
        (f"{certificate}tls-protocols TLSv1.3\ntls-auth-clients no", {"tls-min-version": "1.3"}, "need TLS"),
        (f"{certificate}tls-port 0", {"tls-cert": '""', "tls-auth-clients": "no"}, "tls-port is 0"),
        ("cluster 127.0.0.1:1\ncluster-enabled yes\nmin-slaves-to-write 1", {}, "Raft"),
    ):
        options, messages = printed(home, text)
        equal({name: options[name] for name in expected}, expected, text)
        contains(messages, note)


@scenario(only_marline=True, quick=True)
def settings_that_cannot_be_ignored_are_refused(server):
    for text, reason in (
        ("replicaof 127.0.0.1 6379", "node.conf:1: replicaof: a node cannot be a replica"),
        ("SLAVEOF 127.0.0.1 6379", "cannot be a replica"),
        ('rename-command FLUSHALL ""', "ACL"),
        ("loadmodule x.so", "no modules"),
        ("tls-port 6380", "tls-cert-file"),
        ("tls-key-file-pass canary", "decrypt"),
        ("tls-protocols TLSv1.1", "TLSv1.2"),
        ("port 0\nunixsocket s", "always listens on TCP"),
        ("bind 0.0.0.0", "reachable from other hosts"),
        ("min-replicas-to-write 1", "when 0 other nodes"),
        ("cluster 127.0.0.1:1\nmin-replicas-to-write 2", "when 1 other nodes"),
        ("cluster-enabled yes", "option cluster"),
        ("cluster 127.0.0.1:1\nrequirepass canary", "cluster-secret-file"),
        ("requirepass canary canary", "quotes"),
        ("requirepass=canary", "blank"),
        ("requirepass", "expected one password"),
        ("requirepass canary\nuser default on nopass +@all", "nopass"),
        ("user a on\nuser a off", "node.conf:2: user a is defined twice"),
        ("include node.conf", "include each other"),
        ("include missing.conf", "missing.conf"),
        ("save 900", "Invalid save"),
        ("appendonly yes\ndata none", "node.conf:1: appendonly: nothing is stored"),
        ("save 900 1\ndata none", "save: nothing is stored"),
        ("shutdown-on-sigterm save\ndata none", "nothing is stored"),
        ("appendfsync always\nsync 1s", "appendfsync: writes are synced later"),
        ("appendonly yes\nappendfsync everysec\nsync never", "appendfsync: writes are synced later"),
        ("tls-replication yes", "only with a certificate"),
        ("tls-cluster yes", "only with a certificate"),
        ("tls-port 0\ntls-cert-file c\ntls-key-file k\ntls-cluster yes", "only with a certificate"),
        *((f"{name} {value}", f"node.conf:1: {name}: ") for name, value in UNSAFE_TO_IGNORE.items()),
    ):
        code, _, messages = marline(server.home, "--config", write(server.home, text), "--check-config")
        equal(code, 78, text)
        contains(messages, reason)
        check("canary" not in messages, messages)


@scenario(only_marline=True, quick=True)
def config_set_refuses_settings_that_cannot_be_ignored(server):
    with server.connect() as client:
        for name, value in (UNSAFE_TO_IGNORE | {"dbfilename": "backup.rdb", "tls-replication": "yes"}).items():
            before = client.call("CONFIG", "GET", name)
            expect(client, (f"CONFIG SET {name} {value}", Error(name)), (f"CONFIG GET {name}", before))
        with Server() as target:
            expect(client, ("CONFIG SET tls-cluster yes", "OK"), ("SET k v", "OK"))
            expect(client, (f"MIGRATE 127.0.0.1 {target.port} k 0 3000", Error("no certificate")), ("GET k", b"v"))


@scenario(only_marline=True, quick=True)
def a_variable_does_not_open_the_loopback_address_of_a_file_to_other_hosts(tmp_path):
    arguments = ("--config", write(tmp_path, "bind 127.0.0.1\nprotected-mode no\n"), "--check-config")
    code, _, messages = marline(tmp_path, *arguments, MARLINE_BIND="0.0.0.0")
    equal(code, 78)
    contains(messages, "node.conf:1: bind: MARLINE_BIND replaces this address")
    equal(marline(tmp_path, *arguments, "--bind", "0.0.0.0", MARLINE_BIND="0.0.0.0")[0], 0)


@scenario(only_marline=True)
def a_subscriber_may_leave_as_much_unread_as_the_limit_of_its_class(deployment):
    client, subscriber, message = deployment.connect(), deployment.connect(), b"m" * (1 << 20)
    expect(client, (("CONFIG", "SET", "client-output-buffer-limit", "normal 200mb 0 0 pubsub 100mb 0 0"), "OK"))
    for name, mebibytes in (("client-output-limit", 200), ("client-push-limit", 100)):
        equal({int(node.call("CONFIG", "GET", name)[1]) for node in deployment.nodes}, {mebibytes << 20}, name)
    expect(subscriber, ("SUBSCRIBE c", [b"subscribe", b"c", 1]))
    for _ in range(60):
        equal(client.call("PUBLISH", "c", message), 1)
    check(all(subscriber.read_reply()[2] == message for _ in range(60)), "a message differs")


@scenario(only_marline=True, quick=True)
def sighup_stops_the_evictions_of_an_earlier_config_set(_server):
    with Configured("port PORT\ndata none\n") as node:
        equal(node.call("CONFIG", "SET", "maxmemory-policy", "allkeys-lru"), "OK")
        write(node.home, node.text + "maxmemory-policy noeviction\n")
        node.process.send_signal(signal.SIGHUP)
        eventually(lambda: node.call("CONFIG", "GET", "maxmemory-policy")[1] == b"noeviction", "the policy remains")


@scenario(only_marline=True, quick=True)
def a_redis_conf_with_tls_demands_certificate_and_password(_server):
    node = Configured(
        "port 0\ntls-port PORT\ntls-cert-file tls/127.0.0.1.pem\ntls-key-file tls/127.0.0.1-key.pem\n"
        "tls-ca-cert-file tls/ca.pem\nrequirepass canary\nmasterauth canary\nmaxmemory 256mb\n"
    )
    files = node.home / "tls"
    run(node.binary, "tls", "init", files, "--nodes", node.host)
    node.tls = ssl.create_default_context(cafile=files / "ca.pem")
    with node:
        replies = []
        with contextlib.suppress(OSError):
            replies.append(node.call("PING"))
        equal(replies, [], "replies without a certificate")
        node.tls.load_cert_chain(files / "127.0.0.1.pem", files / "127.0.0.1-key.pem")
        with node.connect() as client:
            expect(client, ("PING", NOAUTH), ("AUTH canary", "OK"))
            expect(client, ("CONFIG GET maxmemory", [b"maxmemory", b"268435456"]))
            check("canary" not in repr(client.call("CONFIG", "GET", "*")) + node.whole_log(), "the password is shown")


@scenario(only_marline=True, quick=True)
def sighup_changes_the_users_of_the_configuration(_server):
    hashed = hashlib.sha256(b"two words").hexdigest()
    with Configured(f"port PORT\ndata none\nrequirepass one\nuser app on #{hashed} +@all # the shop\n") as node:
        check(node.accepts("one") and node.accepts("app", "two words"), "a user is missing")
        write(node.home, node.text.replace("one\nuser app", "two\nuser other"))
        node.process.send_signal(signal.SIGHUP)
        eventually(lambda: node.accepts("two"), "the password is unchanged")
        with Connection(node.port, login=["two"]) as client:
            expect(client, ("CONFIG SET requirepass three", Error("defined in a file")), ("ACL LOAD", "OK"))
            expect(client, ("ACL USERS", [b"default", b"other"]))
        write(node.home, node.text.replace("requirepass one", "bogus 1"))
        node.process.send_signal(signal.SIGHUP)
        eventually(lambda: "the configuration is unchanged" in node.whole_log(), "the error is not logged")
        equal((node.call("PING"), node.accepts("one"), node.accepts("two")), (NOAUTH, False, True))


@scenario(only_marline=True, quick=True)
def config_set_accepts_the_settings_of_set_up_scripts(deployment):
    client = deployment.connect()
    settings = {"save": "", "appendonly": "yes", "hash-max-ziplist-entries": "1", "list-max-ziplist-size": "5"}
    settings |= {"set-max-intset-entries": "0", "zset-max-listpack-value": "256"}
    for name, value in [("save", "900 1"), *settings.items(), *settings.items()]:
        expect(client, (("CONFIG", "SET", name, value), "OK"), (f"CONFIG GET {name}", [name.encode(), value.encode()]))
    expect(
        client,
        ("HSET h a 1 b 2", 2),
        ("OBJECT ENCODING h", b"listpack"),
        ("CONFIG SET appendfsync everysec lazyfree-lazy-expire yes", "OK"),
        ("CONFIG GET sync", [b"sync", b"always"]),
        ("CONFIG SET appendonly no timeout never", Error("timeout")),
        ("CONFIG GET appendonly", [b"appendonly", b"yes"]),
        ("CONFIG SET appendonly maybe", Error("'yes' or 'no'")),
        ("CONFIG SET set-max-intset-entries many", Error("set-max-intset-entries")),
        ("CONFIG SET min-replicas-to-write 2", Error("other nodes")),
        ("CONFIG SET dir /tmp", Error("immutable")),
        ("CONFIG SET protected-mode no", Error("immutable")),
        (("CONFIG", "SET", "client-output-buffer-limit", "normal 8mb 0 0 replica 0 0 0"), "OK"),
    )
    equal(transaction(client, "CONFIG SET appendonly no"), ["OK"])
    expect(client, ("CONFIG GET client-output-limit", [b"client-output-limit", b"8388608"]))
    expect(client, (("CONFIG", "SET", "client-output-buffer-limit", "normal 0 0 0"), "OK"))
    check(int(client.call("CONFIG", "GET", "client-output-limit")[1]) > 8388608, "the limit remains")
    log = deployment.front.home / "log"
    eventually(lambda: "CONFIG SET: client-output-buffer-limit: " in log.read_text(), "the last note is missing")
    for name in ("save", "hash-max-listpack-entries", "set-max-intset-entries"):
        equal(log.read_text().count(f"CONFIG SET: {name}: no effect"), 1, name)


@scenario(only_marline=True, options=("--sync", "1s"), quick=True)
def config_set_promises_no_durability_that_the_node_lacks(server):
    with server.connect() as client:
        expect(
            client,
            ("CONFIG SET appendonly yes", Error("nothing is stored")),
            (("CONFIG", "SET", "save", "60 1"), Error("nothing is stored")),
            ("CONFIG SET appendfsync always", Error("synced later")),
            (("CONFIG", "SET", "save", "", "appendonly", "no", "appendfsync", "everysec"), "OK"),
        )


@scenario(only_marline=True)
def config_set_requirepass_protects_every_node(_server):
    """Also over HTTP, after a restart, and on a node that was down."""

    def wait_until_protected(nodes):
        def is_protected(node):
            with contextlib.suppress(OSError):
                return node.call("GET", "k") == NOAUTH

        for node in nodes:
            eventually(lambda node=node: is_protected(node), f"{node} is not protected", 30)

    with Cluster(secret=SECRET) as cluster:
        first = cluster.busiest_leader()
        second, absent = (node for node in cluster.nodes if node is not first)
        with second.connect() as client:
            expect(client, ("SET k v", "OK"), ("CONFIG SET requirepass canary timeout 5", Error("separate commands")))
            equal(transaction(client, "CONFIG SET requirepass canary"), [Error("MULTI")])
            equal((first.call("GET", "k"), absent.terminate()), (b"v", 0))
            expect(client, (("CONFIG", "SET", "requirepass", b"canary \xff", "masterauth", "canary"), "OK"))
            expect(client, ("CONFIG GET requirepass", [b"requirepass", b""]))
        equal([node.call("GET", "k") for node in (first, second)], [NOAUTH] * 2)
        contains(run("curl", "-si", f"http://127.0.0.1:{first.port + 100}/v1/k"), " 401 ")
        absent.launch()
        wait_until_protected([absent])
        for node in cluster.nodes:
            node.kill()
        for node in cluster.nodes:
            node.launch()
        wait_until_protected(cluster.nodes)
        with Connection(absent.port, patience(40), login=[b"canary \xff"]) as client:
            eventually(lambda: client.call("GET", "k") == b"v", "the key is missing", 30)
            expect(client, (("CONFIG", "SET", "requirepass", ""), "OK"))
        for node in cluster.nodes:
            eventually(lambda node=node: node.call("GET", "k") == b"v", f"{node} needs a password")
            check(b"canary" not in (node.home / "log").read_bytes(), "the log has the password")


@scenario(only_marline=True, quick=True)
def config_set_requirepass_is_durable_on_one_node(_server):
    with Server(data="data") as node, node.connect() as client:
        expect(client, ("CONFIG SET requirepass one", "OK"), ("CONFIG SET REQUIREPASS two", "OK"), ("PING", "PONG"))
        node.kill()
        node.launch()
        eventually(lambda: STARTED in node.log_text(), "the node does not start")
        with node.connect() as other:
            expect(other, ("PING", NOAUTH), ("AUTH one", Error("WRONGPASS")), ("AUTH two", "OK"))


@scenario(only_marline=True, quick=True)
def the_seed_in_the_log_is_accepted_as_an_option(tmp_path):
    for _ in range(16):
        with Server() as node:
            eventually(lambda: STARTED in node.log_text(), "the seed is not logged")
            seed = node.log_text().partition(STARTED)[2].partition(")")[0]
        equal(printed(tmp_path, "", "--seed", seed)[0]["seed"], seed)


@scenario(only_marline=True)
def a_line_of_the_file_that_a_flag_or_a_variable_overrides_is_reported(tmp_path):
    file = write(tmp_path, "data mine\nbind 127.0.0.2\nport 7001\nmaxclients 7\n")
    arguments = ["--config", file, "--print-config", "--data", "other", "--port", 7001, "--default-data", "state"]
    code, _, messages = marline(tmp_path, *arguments, MARLINE_BIND="127.0.0.3")
    equal((code, messages.count("ignored")), (0, 2), messages)
    contains(messages, f"{file}:1: data: ignored, because the flag --data takes precedence")
    contains(messages, f"{file}:2: bind: ignored, because the variable MARLINE_BIND takes precedence")
    for text, data in (("", "state"), ("data mine\n", "mine")):
        equal(printed(tmp_path, text, "--default-data", "state")[0]["data"], data)


@scenario(only_marline=True, quick=True)
def another_data_directory_is_refused_while_the_default_one_holds_data():
    with Server(data="state") as node:
        node.terminate()
        home, default = node.home, ("--default-data", "state")
        for text, variables in (("data mine\n", {}), ("data none\n", {}), ("", {"MARLINE_DATA": "mine"})):
            for args in (["--check-config"], ["--port", 0]):
                code, output, messages = marline(home, "--config", write(home, text), *default, *args, **variables)
                equal((code, output), (78, ""), messages)
                contains(messages, "data: state holds the data of this node")
        check(not (home / "mine").exists(), "a refused start has created a data directory")
        equal(printed(home, "", *default)[0]["data"], "state")
        equal(printed(home, f"data {node.data}\n", *default)[0]["data"], str(node.data))
        node.data.rename(home / "mine")
        equal(printed(home, "data mine\n", *default)[0]["data"], "mine")
