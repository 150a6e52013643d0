"""Credentials as operators have them: secrets of root, tokens of identity providers, TLS 1.2, client certificates."""

import base64
import contextlib
import hashlib
import json
import os
import shutil
import signal
import ssl
import subprocess
import time

from support.balancer import Balancer
from support.cluster import Cluster, encrypt
from support.deployment import info
from support.harness import Skip, check, contains, equal, run, scenario
from support.server import Connection, Server, StartError, eventually, free_port
from support.tools import secret_file

NOBODY = 65534


@scenario(only_marline=True, quick=True)
def secrets_of_root_are_accepted_if_only_a_group_may_read_them():
    """The node runs as another user, who is in the group of the file."""
    if os.geteuid() != 0:
        raise Skip("only root can start a node as another user")
    node = Server(prefix=["setpriv", f"--reuid={NOBODY}", f"--regid={NOBODY}", "--clear-groups"])
    node.home.chmod(0o755)
    node.binary = shutil.copy(node.binary, node.home)
    users = secret_file(node, "users", "user app on >password ~* +@all\n")
    node.options += ["--users", users]
    try:
        for owner, mode, error in [
            (0, 0o640, None),
            (0, 0o440, None),
            (0, 0o660, "chmod 640"),
            (0, 0o644, "chmod 640"),
            (NOBODY, 0o640, "chmod 600"),
        ]:
            os.chown(users, owner, NOBODY)
            os.chmod(users, mode)
            try:
                node.start()
            except StartError as failure:
                contains(str(failure), error or "no error")
            else:
                equal((node.call("AUTH", "app", "password"), error), ("OK", None))
                node.terminate()
    finally:
        node.close()


def openssl(*words, data=b""):
    return subprocess.run(["openssl", *map(str, words)], input=data, capture_output=True, check=True).stdout


def base64url(data):
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


class Provider:
    """A key of an identity provider. OpenSSL creates it and its signatures."""

    def __init__(self, directory, kid, algorithm):
        self.kid, self.algorithm, self.path = kid, algorithm, directory / f"{kid}.pem"
        kind = ["RSA"] if algorithm == "RS256" else ["EC", "-pkeyopt", "ec_paramgen_curve:P-256"]
        openssl("genpkey", "-out", self.path, "-algorithm", *kind)
        self.public = openssl("pkey", "-in", self.path, "-pubout", "-outform", "DER")

    def line(self):
        return f"{self.kid} {self.algorithm} https://sso/ {base64.b64encode(self.public).decode()}\n"

    def web_key(self, **fields):
        if self.algorithm == "RS256":
            return {"kid": self.kid, "kty": "RSA", "n": base64url(self.public[-261:-5]), "e": "AQAB", **fields}
        x, y = base64url(self.public[-64:-32]), base64url(self.public[-32:])
        return {"kid": self.kid, "kty": "EC", "crv": "P-256", "x": x, "y": y, **fields}

    def token(self, header=None, indent=None, **claims):
        """Claims with the value None are left out."""
        now = int(time.time())
        usual = {"iss": "https://sso/", "aud": ["account", "marline"], "sub": "app", "iat": now, "exp": now + 600}
        claims = {**usual, "scope": "openid read:app:* https://other/scope", **claims}
        parts = [
            {"alg": self.algorithm, "kid": self.kid, **(header or {})},
            {name: value for name, value in claims.items() if value is not None},
        ]
        signed = ".".join(base64url(json.dumps(part, indent=indent).encode()) for part in parts)
        signature = openssl("dgst", "-sha256", "-sign", self.path, data=signed.encode())
        if self.algorithm == "ES256":
            r, s = signature[4 : 4 + signature[3]], signature[6 + signature[3] :]
            signature = b"".join(int.from_bytes(half).to_bytes(32) for half in (r, s))
        return f"{signed}.{base64url(signature)}"


def outcome(server, token):
    """The error of AUTH, or the first words of the replies to a read and a write."""
    with server.connect() as client:
        if (reply := client.call("AUTH", token)) != "OK":
            return str(reply)
        return " ".join(str(client.call(*command)).split()[0] for command in (["GET", "app:1"], ["DEL", "app:1"]))


def restart_with_keys(server, lines):
    server.options += ["--token-keys", secret_file(server, "keys", lines)]
    server.terminate()
    server.start()
    equal(server.call("ACL", "SETUSER", "app", "on", "~*", "+@all"), "OK")


@scenario(only_marline=True, quick=True)
def tokens_of_identity_providers_are_accepted(server):
    """RS256 and ES256, without nbf and jti, and with foreign scopes."""
    providers = [Provider(server.home, name.lower(), name) for name in ("RS256", "ES256")]
    restart_with_keys(server, "".join(provider.line() for provider in providers))
    now = int(time.time())
    for provider, other in (providers, providers[::-1]):
        for token, expected in [
            (provider.token(), "None NOPERM"),
            (provider.token(iat=None, exp=now + 600.5), "None NOPERM"),
            (provider.token(nbf=0), "None NOPERM"),
            (provider.token(indent=2), "None NOPERM"),
            (provider.token(iat=now + 25, exp=now + 25 + 86_400), "None NOPERM"),
            (provider.token(scope=None, scp=["email", "readwrite:app:*"]), "None 0"),
            (provider.token(scope="openid admin:* +@all ~*"), "NOPERM NOPERM"),
            (provider.token(iat=None, exp=now + 90_000), "more than 24 hours"),
            (provider.token(nbf=now + 500), "not valid yet"),
            (provider.token(iss="https://other/"), "iss is not"),
            (provider.token({"crit": ["exp"], "exp": 1}), "critical parameter"),
            (provider.token({"kid": other.kid}), "algorithm is not that of the key"),
            (provider.token()[:-8] + "A" * 8, "signature is invalid"),
        ]:
            contains(outcome(server, token), expected)
        without_id, with_id = provider.token(), provider.token(jti=f"{provider.kid}:1")
        for token, text in ((without_id, without_id.rpartition(".")[0]), (with_id, f"{provider.kid}:1")):
            equal(outcome(server, token), "None NOPERM")
            equal(server.call("ACL", "SETUSER", "app", f"revoke:{hashlib.sha256(text.encode()).hexdigest()}"), "OK")
            contains(outcome(server, token), "revoked")


@scenario(only_marline=True, quick=True)
def a_key_set_is_read_again_on_sighup(server):
    """Keys for other purposes are skipped, and an invalid set changes nothing."""
    old, new, other = (Provider(server.home, *it) for it in (("old", "RS256"), ("new", "ES256"), ("other", "ES256")))
    path = server.home / "jwks.json"
    foreign = [other.web_key(use="enc"), {"kid": "secret", "kty": "oct", "k": "c2VjcmV0"}]
    path.write_text(json.dumps({"keys": [*foreign, old.web_key(use="sig", alg="RS256")]}))
    restart_with_keys(server, "sso JWKS https://sso/ jwks.json\n")
    contains(outcome(server, other.token()), "no key has its kid")
    path.write_text("<html>")
    server.process.send_signal(signal.SIGHUP)
    eventually(lambda: "keys of tokens are unchanged" in server.log_text(), "the invalid set is not reported")
    with server.connect() as client:
        equal(client.call("AUTH", old.token()), "OK")
        path.write_text(json.dumps({"keys": [new.web_key()]}))
        server.process.send_signal(signal.SIGHUP)
        equal(client.read_to_end(), b"")
    equal(outcome(server, new.token()), "None NOPERM")
    contains(outcome(server, old.token()), "no key has its kid")


@scenario(only_marline=True, quick=True)
def a_line_names_the_claim_with_the_user_and_a_default_scope(server):
    """One key set serves two issuers, each with the options of its own line."""
    provider = Provider(server.home, "key", "ES256")
    (server.home / "jwks.json").write_text(json.dumps({"keys": [provider.web_key()]}))
    other = "https://other/"
    restart_with_keys(
        server, f"a JWKS https://sso/ jwks.json\nb JWKS {other} jwks.json user=oid scope=read:* scope=write:app:*\n"
    )
    for token, expected in [
        (provider.token(), "None NOPERM"),
        (provider.token(scope=None), "scope must be"),
        (provider.token(iss=other, scope=None, sub=None, oid="app"), "None 0"),
        (provider.token(iss=other, oid="app"), "None NOPERM"),
        (provider.token(iss=other, oid="app", scope=""), "scope must be"),
        (provider.token(iss=other), "names no user"),
        (provider.token(iss="https://third/", oid="app"), "iss is not"),
    ]:
        contains(outcome(server, token), expected)


@scenario(only_marline=True, quick=True)
def a_key_that_is_replaced_under_its_id_closes_its_connections(server):
    kept, old = Provider(server.home, "kept", "ES256"), Provider(server.home, "key", "ES256")
    restart_with_keys(server, kept.line() + old.line())
    with server.connect() as staying, server.connect() as leaving:
        equal((staying.call("AUTH", kept.token()), leaving.call("AUTH", old.token())), ("OK", "OK"))
        new = Provider(server.home, "key", "ES256")
        secret_file(server, "keys", kept.line() + new.line())
        server.process.send_signal(signal.SIGHUP)
        equal(leaving.read_to_end(), b"")
        equal(staying.call("GET", "app:1"), None)
    equal(outcome(server, new.token()), "None NOPERM")


@scenario(only_marline=True, quick=True)
def a_reload_that_waits_for_a_file_does_not_delay_sigterm(server):
    line = Provider(server.home, "key", "ES256").line()
    restart_with_keys(server, line)
    (server.home / "keys").unlink()
    os.mkfifo(server.home / "keys", 0o600)
    server.process.send_signal(signal.SIGHUP)
    equal(server.call("PING"), "PONG")
    server.terminate()
    contains(server.log_text(), "stopping")
    (server.home / "keys").unlink()
    secret_file(server, "keys", line)
    server.start()


@scenario(only_marline=True, quick=True)
def a_certificate_of_version_1_gets_a_remedy(server):
    key, certificate = server.home / "key.pem", server.home / "certificate.pem"
    request = openssl("req", "-new", "-newkey", "rsa:2048", "-nodes", "-keyout", key, "-subj", "/CN=localhost")
    openssl("x509", "-req", "-signkey", key, "-out", certificate, data=request)
    if b"Version: 1" not in openssl("x509", "-in", certificate, "-text"):
        raise Skip("this release of OpenSSL creates no certificates of version 1")
    arguments = ["--data", "none", "--port", free_port(), "--tls-cert", certificate, "--tls-key", key]
    ended = subprocess.run(
        [server.binary, *map(str, arguments)], capture_output=True, text=True, check=False, timeout=60
    )
    contains(ended.stderr, "has version 1, and version 3 is required: create it with marline tls init")


def context(directory, client=None, version=None, authority=None):
    """The TLS settings of a client with this certificate and exactly this version."""
    made = ssl.create_default_context(cafile=(authority or directory) / "ca.pem")
    if client:
        made.load_cert_chain(directory / f"{client}.pem", directory / f"{client}-key.pem")
    if version:
        made.minimum_version = made.maximum_version = version
    return made


def is_admitted(port, tls):
    with contextlib.suppress(OSError), Connection(port, tls=tls) as connection:
        return connection.call("PING") == "PONG"
    return False


def files(directory, name, prefix="tls"):
    return [f"--{prefix}-cert", directory / f"{name}.pem", f"--{prefix}-key", directory / f"{name}-key.pem"]


@scenario(only_marline=True, quick=True)
def versions_and_client_certificates_follow_the_options(server):
    """At a node, and at a balancer in front of a node without TLS."""
    own, other = server.home / "own", server.home / "other"
    for directory in (own, other):
        run(server.binary, "tls", "init", directory, "--nodes", server.host, "--clients", "app")
    old, new = ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3
    # Without a certificate, with a valid one, and with one of another authority; each with both versions.
    clients = [
        context(*it, version, own) for it in ((own, None), (own, "app"), (other, "app")) for version in (old, new)
    ]
    for options, expected in [
        ([], "111111"),
        (["--tls-min-version", "1.3"], "010101"),
        (["--tls-auth-clients", "optional"], "111100"),
        (["--tls-auth-clients", "yes"], "001100"),
    ]:
        common = [*files(own, server.host), *options]
        node = Server(options=[*common, "--tls-ca", own / "ca.pem"])
        node.tls = clients[3]
        authorities = ["--tls-client-ca", own / "ca.pem"] if "--tls-auth-clients" in options else []
        with node, Balancer([server], [*common, *authorities], tls=node.tls) as balancer:
            for port in (node.port, balancer.port):
                equal("".join(str(int(is_admitted(port, tls))) for tls in clients), expected, options)
    for options in (["--tls-auth-clients", "yes"], ["--tls-min-version", "1.3"]):
        run(server.binary, "--check-config", *options, fails=True)
        run(server.binary, "balance", "--nodes", server.address, *options, fails=True)


@scenario(only_marline=True, quick=True)
def nodes_tools_and_the_balancer_present_client_certificates(server):
    """To a cluster that requires them."""
    cluster = Cluster(options=["--tls-auth-clients", "yes"], secret="s" * 40)
    authority = encrypt(*cluster.nodes)
    first = cluster.nodes[0]
    directory = first.home / "certificates"
    run(first.binary, "tls", "init", directory, "--clients", "app")
    for node in cluster.nodes:
        node.tls = context(directory, "app")
    trust = ["--tls-ca", authority]
    options = [*trust, *files(directory, "app")]
    with cluster:
        equal(run(first.binary, "cli", "-p", first.port, *options, "set", "k", "v").strip(), "OK")
        run(first.binary, "cli", "-p", first.port, *trust, "get", "k", fails=True)
        contains(run(first.binary, "jobs", "-p", first.port, *options), "JOB")
        run(first.binary, "backup", *options, first.address, server.home / "backup")
        with Balancer(cluster.nodes, [*trust, *files(directory, "app", "tls-node")]) as balancer:
            equal(balancer.get("/v1/kv/k"), (200, "v"))


@scenario(only_marline=True)
def import_reads_a_redis_with_tls_1_2_and_client_certificates(server):
    """Redis requires a certificate by default."""
    if not shutil.which("redis-server"):
        raise Skip("redis-server is not installed")
    directory, port = server.home / "certificates", free_port()
    run(server.binary, "tls", "init", directory, "--nodes", server.host, "--clients", "app")
    _, certificate, _, key = files(directory, server.host)
    options = ["--port", 0, "--tls-port", port, "--tls-protocols", "TLSv1.2", "--tls-ca-cert-file", "ca.pem"]
    options += ["--tls-cert-file", certificate, "--tls-key-file", key, "--repl-diskless-sync-delay", 0]
    command = ["redis-server", "--bind", server.host, "--save", "", *map(str, options)]
    with subprocess.Popen(command, cwd=directory, stdout=subprocess.DEVNULL) as redis:
        try:
            eventually(lambda: is_admitted(port, context(directory, "app")), "Redis does not answer")
            with Connection(port, tls=context(directory, "app")) as client:
                equal(client.call("SET", "k", "v"), "OK")
            source = ["--source-tls-ca", directory / "ca.pem", *files(directory, "app", "source-tls")]
            run(server.binary, "import", *source, server.address, f"rediss://{server.host}:{port}")
        finally:
            redis.kill()
    equal(server.call("GET", "k"), b"v")


@scenario(only_marline=True, quick=True)
def config_set_loads_other_certificates_and_their_files_are_watched(server):
    def days_left():
        return round(int(info(node)["marline_certificate_days_left"]), -1)

    def change(*pairs):
        return admin.call("CONFIG", "SET", *map(str, pairs))

    old, new = server.home / "old", server.home / "new"
    for directory, days in ((old, 10), (new, 100)):
        run(server.binary, "tls", "init", directory, "--nodes", server.host, "--days", days)
    _, certificate, _, key = files(new, server.host)
    contains(server.call("CONFIG", "SET", "tls-cert-file", str(certificate), "tls-key-file", str(key)), "restart")
    node = Server(options=files(old, server.host))
    node.tls = context(old)
    with node, node.connect() as admin:
        contains(change("tls-cert-file", certificate), "does not belong to the key")
        contains(change("tls-cert-file", new), "no such file")
        contains(change("tls-cert-file", "", "tls-key-file", ""), "restart")
        equal(days_left(), 10)
        equal(change("tls-cert-file", certificate, "tls-key-file", key), "OK")
        node.tls = context(new)
        equal([days_left(), admin.call("CONFIG", "GET", "tls-cert-file")[1]], [100, bytes(certificate)])
        certificate.unlink()
        key.unlink()
        run(server.binary, "tls", "init", new, "--nodes", server.host, "--days", 50)
        eventually(lambda: days_left() == 50, "the new files are not watched")


@scenario(only_marline=True)
def a_renewed_certificate_is_served_and_reported(server):
    """By the node and the balancer, without a signal. While a file is invalid, both report the one in use."""
    directory = server.home / "certificates"
    options = files(directory, server.host)

    def renew(days):
        for path in options[1::2]:
            path.unlink(missing_ok=True)
        run(server.binary, "tls", "init", directory, "--nodes", server.host, "--days", days)

    def days_left(port):
        """In tens of days: of the certificate that is served, and as reported."""
        with Connection(port, tls=node.tls) as connection:
            served = (ssl.cert_time_to_seconds(connection.socket.getpeercert()["notAfter"]) - time.time()) / 86_400
        metrics = run("curl", "-sSf", "--cacert", directory / "ca.pem", f"https://{server.host}:{port + 100}/metrics")
        (line,) = (line for line in metrics.splitlines() if "certificate_days_left " in line and line[0] != "#")
        return round(served, -1), round(float(line.split()[1]), -1)

    renew(10)
    node = Server(options=options)
    node.tls = context(directory)
    with node, Balancer([server], options, tls=node.tls) as balancer:
        ports = (node.port, balancer.port)
        equal([days_left(port) for port in ports], [(10, 10)] * 2)
        renew(100)
        eventually(lambda: [days_left(port) for port in ports] == [(100, 100)] * 2, "the certificate is not reloaded")
        # As Kubernetes does it: a link is replaced.
        (server.home / "damaged").write_text("damaged")
        (directory / "link").symlink_to(server.home / "damaged")
        (directory / "link").rename(options[1])
        eventually(lambda: "certificates are unchanged" in node.log_text(), "the invalid file is not reported")
        balancer.process.send_signal(signal.SIGHUP)
        check(any("unchanged" in line for line in balancer.process.stderr), "the invalid file is not reported")
        equal([days_left(port) for port in ports], [(100, 100)] * 2)
