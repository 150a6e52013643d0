"""The balancer and the services repeat stored logins. Outdated ones do not lock out their address, but guesses do."""

import contextlib

from support import moves
from support.balancer import Balancer, balanced_cluster
from support.copying import Tool, Tunnel, tool, url
from support.deployment import Error, expect, info
from support.harness import check, contains, equal, run, scenario
from support.server import Server, eventually, marline_binary

LOCKED = Error("too many failed authentications")
HEADERS = "only the node's own machine may name another address"
REMOTE = b"PROXY TCP4 192.0.2.1 192.0.2.2 1000 8001\r\n"


def remote(server):
    """A connection that names another machine as its client: loopback addresses are never locked out."""
    client = server.connect()
    client.send(REMOTE)
    return client


def logged_in(server, password):
    client = remote(server)
    equal(client.call("AUTH", "app", password), "OK")
    return client


def set_password(node, password):
    equal(node.call("ACL", "SETUSER", "app", "on", "resetpass", f">{password}", "~*", "+@all"), "OK")


def token_command(keys, letter):
    """Writes a file with one key. Returns the command for its tokens, without their lifetime."""
    keys.write_text(f"1 HS256 issuer {letter * 40}\n")
    keys.chmod(0o600)
    return [marline_binary(), "token", "--user", "app", "--scope", "all", "--key-file", keys, "--ttl"]


def relogins(node, logins):
    """The replies to a pipeline of users and passwords that claim to be stored logins."""
    requests = [it for login in logins for it in (("REPL", "RELOGIN"), ("AUTH", *login))]
    return list(remote(node).pipeline(requests))[1::2]


def rejections(cluster):
    return sum(int(info(it, "stats")["acl_access_denied_auth"]) for it in cluster.running())


@scenario(only_marline=True, loopback=HEADERS, seconds=180)
def the_new_password_works_while_clients_with_the_old_one_are_rebalanced(_server):
    with balanced_cluster(options=["--insecure"]) as (cluster, balancer):
        set_password(cluster.nodes[0], "old")
        clients = [logged_in(balancer, "old") for _ in range(300)]
        set_password(cluster.nodes[0], "new")
        moves.move(cluster.nodes[0], "SPREAD", "", "FORCE")

        def are_many_rejected():
            for client in clients:
                equal(list(client.pipeline([("GET", number) for number in range(16)])), [None] * 16)
            for server in (balancer, *cluster.nodes):
                logged_in(server, "new").close()
            return rejections(cluster) >= 100

        eventually(are_many_rejected, "the clients are not moved", 120)


@scenario(only_marline=True, loopback=HEADERS, seconds=120)
def a_failover_disconnects_only_the_clients_with_the_old_password(_server):
    with balanced_cluster(options=["--insecure"]) as (cluster, balancer):
        leader = cluster.leader_of("0")
        set_password(leader, "old")
        outdated = [logged_in(balancer, "old") for _ in range(60)]

        def use_leader():
            equal({it.call("GET", "n") for it in outdated}, {None})
            return int(info(leader, "clients")["connected_clients"]) > len(outdated)

        eventually(use_leader, "the clients do not use the leader")
        set_password(leader, "new")
        current = [logged_in(balancer, "new") for _ in range(20)]
        leader.kill()
        for client in outdated:
            equal(client.read_to_end(), b"")
        current += [logged_in(it, "new") for it in (balancer, *cluster.running())]
        equal([it.call("INCR", "n") for it in current], list(range(1, 24)))


@scenario(only_marline=True, loopback=HEADERS, seconds=120)
def tokens_that_expire_during_an_outage_do_not_lock_out_their_address(tmp_path):
    keys = tmp_path / "keys"
    command = token_command(keys, "s")
    options = ["--insecure", "--token-keys", keys, "--auth-max-failures", 1]
    with balanced_cluster(options=options) as (cluster, balancer):
        set_password(cluster.nodes[0], "secret")
        expiring = [logged_in(balancer, run(*command, "8s").strip()) for _ in range(8)]
        lasting = logged_in(balancer, run(*command, "1h").strip())
        for node in cluster.nodes:
            node.kill()
        # The balancer waits ten seconds for a node, which is longer than the tokens last.
        expect(balancer.connect(), ("PING", Error("CLUSTERDOWN")))
        for node in cluster.nodes:
            node.launch()
        for client in expiring:
            with contextlib.suppress(ConnectionResetError):
                equal(client.read_to_end(), b"")
        equal([lasting.call("INCR", "n"), logged_in(balancer, "secret").call("INCR", "n")], [1, 2])
        check(rejections(cluster) >= len(expiring), "the tokens were not repeated")


@scenario(only_marline=True, loopback=HEADERS)
def guesses_lock_out_an_address_also_if_they_claim_to_be_stored_logins(_server):
    with balanced_cluster(options=["--insecure"]) as (cluster, balancer):
        leader = cluster.leader_of("0")
        set_password(leader, "secret")
        for client, numbers in ((logged_in(balancer, "secret"), range(20)), (remote(leader), range(20, 40))):
            guesses = [it for number in numbers for it in (("REPL", "RELOGIN"), ("AUTH", "app", number))]
            replies = list(client.pipeline(guesses))
            equal(replies[:20], ["OK", Error("WRONGPASS")] * 10)
            check(LOCKED in replies[20:], "the address is not locked out")


@scenario(only_marline=True, loopback=HEADERS)
def stored_logins_with_wrong_signatures_lock_out_an_address(tmp_path):
    token_command(tmp_path / "keys", "s")
    forged = [run(*token_command(tmp_path / "other", letter), "1h").strip() for letter in "abcdefghijklmno"]
    with balanced_cluster(options=["--insecure", "--token-keys", tmp_path / "keys"]) as (cluster, _):
        for node, tokens in zip(cluster.nodes[:2], (forged, forged[:1] * 15), strict=True):
            replies = relogins(node, [("app", it) for it in tokens])
            equal(replies[:10], [Error("WRONGPASS")] * 10)
            check(LOCKED in replies[10:], "the address is not locked out")


@scenario(only_marline=True, loopback=HEADERS)
def repeated_stored_logins_are_logged_once(tmp_path):
    token = run(*token_command(tmp_path / "keys", "s"), "1s").strip()
    with balanced_cluster(options=["--insecure", "--token-keys", tmp_path / "keys"]) as (cluster, _):
        node, other, _ = cluster.nodes
        eventually(lambda: other.call("AUTH", token) == Error("expired"), "the token does not expire")
        equal(relogins(node, [("app", "wrong")] * 200), [Error("WRONGPASS")] * 200)
        equal(relogins(node, [(number, token) for number in range(200)]), [Error("expired")] * 200)
        equal(relogins(node, [("last", "wrong")]), [Error("WRONGPASS")])
        eventually(lambda: "user=last" in node.process_log(), "a new failure is not logged")
        equal([node.process_log().count("failed authentication"), len(node.call("ACL", "LOG"))], [3, 3])
        equal(int(info(node, "stats")["acl_access_denied_auth"]), 401)


@contextlib.contextmanager
def outdated_service(tmp_path):
    """Yields a node, the options of a service on the remote machine with a former password, and the file with that."""
    password = tmp_path / "password"
    password.write_text("old")
    with Server(data="data", options=["--insecure", "--auth-max-failures", 2]) as node, Tunnel(node, REMOTE) as tunnel:
        set_password(node, "new")
        yield node, ["-h", tunnel.address, "--user", "app", "--password-file", password], password


def check_not_locked_out(node):
    eventually(lambda: int(info(node, "stats")["acl_access_denied_auth"]) >= 4, "the login is not repeated", 30)
    logged_in(node, "new").close()


@scenario(only_marline=True, loopback=HEADERS)
def a_standby_service_with_the_old_password_does_not_lock_out_its_machine(tmp_path):
    with (
        outdated_service(tmp_path) as (node, options, password),
        Server() as target,
        Tool("standby", *options, url(target)) as service,
    ):
        check_not_locked_out(node)
        password.write_text("new")
        service.wait_for()


@scenario(only_marline=True, loopback=HEADERS)
def a_service_behind_a_balancer_does_not_lock_out_its_machine(tmp_path):
    with (
        outdated_service(tmp_path) as (node, _, password),
        Server() as source,
        Balancer([node]) as balancer,
        Tunnel(balancer, REMOTE) as tunnel,
        Tool("standby", "--target-password-file", password, source.address, f"redis://app@{tunnel.address}") as service,
    ):
        check_not_locked_out(node)
        password.write_text("new")
        service.wait_for()


@scenario(only_marline=True, loopback=HEADERS)
def a_backup_service_with_the_old_password_does_not_lock_out_its_machine(tmp_path):
    with (
        outdated_service(tmp_path) as (node, options, password),
        Tool("backup", *options, "--every", "1s", tmp_path / "backups"),
    ):
        check_not_locked_out(node)
        password.write_text("new")
        eventually(lambda: list(tmp_path.glob("backups/*.backup")), "no backup is stored", 30)


@scenario(only_marline=True, loopback=HEADERS)
def a_worker_that_is_restarted_with_the_old_password_does_not_lock_out_its_machine(tmp_path):
    with outdated_service(tmp_path) as (node, options, _):
        for _ in range(4):
            contains(tool("work", "words", *options, "--", "wc", code=4), "WRONGPASS")
        check_not_locked_out(node)
