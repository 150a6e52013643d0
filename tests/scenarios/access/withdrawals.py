"""An acknowledged change of users or functions holds on a node that has stood still or lost its link to `meta`."""

import signal

from support import hosts, http
from support.balancer import Balancer
from support.cluster import Cluster
from support.deployment import Error, expect
from support.harness import check, equal, scenario
from support.resp import encode
from support.server import eventually


def library(version):
    return f"#!lua name=lib\nredis.register_function('version', function() return {version} end)"


def create(cluster):
    """Creates the user `app` and the function `version`. Returns the leader of `meta` and another node."""
    leader = cluster.leader_of("meta")
    expect(leader, ("ACL SETUSER app on >old ~* &* +@all", "OK"), (("FUNCTION", "LOAD", library(1)), b"lib"))
    return leader, next(node for node in cluster.nodes if node is not leader)


def withdraw(node):
    expect(node, ("ACL DELUSER app", 1), (("FUNCTION", "LOAD", "REPLACE", library(2)), b"lib"))


def log_in(server):
    client = server.connect()
    expect(client, ("AUTH app old", "OK"))
    return client


def check_logged_out(client):
    """The next reply is NOAUTH or WRONGPASS, unless the connection is closed."""
    try:
        reply = client.read_reply()
    except ConnectionError:
        return
    check(reply in (Error("NOAUTH"), Error("WRONGPASS")), f"a deleted user got {reply!r}")


@scenario(only_marline=True)
def a_node_that_stood_still_has_no_deleted_user_and_no_replaced_function(_server):
    with Cluster(shards=4) as cluster, Balancer(cluster.nodes) as balancer:
        leader, still = create(cluster)
        plain, reader, transaction, subscriber = (log_in(still) for _ in range(4))
        balanced = log_in(balancer)
        expect(reader, ("READONLY", "OK"))
        expect(transaction, ("MULTI", "OK"), ("SET leak 1", "QUEUED"))
        expect(subscriber, ("SUBSCRIBE news", [b"subscribe", b"news", 1]))
        still.process.send_signal(signal.SIGSTOP)
        withdraw(leader)
        leader.call("PUBLISH", "news", "secret")
        plain.send(encode(("SET", "leak", 1)))
        reader.send(encode(("GET", "a")))
        transaction.send(encode(("EXEC",)))
        new, caller = still.connect(), still.connect()
        new.send(encode(("AUTH", "app", "old")))
        caller.send(b"".join(encode(("FCALL", "version", 1, key)) for key in "abcd"))
        still.process.send_signal(signal.SIGCONT)
        equal(new.read_reply(), Error("WRONGPASS"))
        # The node may have led the shard, and run the function before it has learned of the next leader.
        for key, reply in [(key, caller.read_reply()) for key in "abcd"]:
            equal(caller.call("FCALL", "version", 1, key) if reply == Error("TRYAGAIN") else reply, 2)
        balanced.send(encode(("SET", "leak", 1)))
        for client in (plain, reader, transaction, subscriber, balanced):
            check_logged_out(client)
        equal(still.call("GET", "leak"), None)


@scenario(only_marline=True)
def http_requests_on_a_node_that_stood_still_need_the_new_password(_server):
    with Cluster() as cluster:
        leader, still = create(cluster)
        expect(leader, ("ACL SETUSER admin on >secret ~* +@all", "OK"))
        authorization = {"Authorization": http.basic("app", "old")}
        clients = [(http.Client(still).connection, headers) for headers in (authorization, {})]
        for connection, headers in clients:
            connection.request("PUT", "/v1/kv/a", "1", headers)
            response = connection.getresponse()
            check(response.status < 300, f"{response.status} {response.read()}")
            response.read()
        with leader.connect() as admin:
            expect(admin, ("AUTH admin secret", "OK"))
            still.process.send_signal(signal.SIGSTOP)
            expect(admin, ("ACL SETUSER app resetpass >new", "OK"), ("ACL SETUSER default >secret", "OK"))
            for connection, headers in clients:
                connection.request("PUT", "/v1/kv/leak", "1", headers)
            still.process.send_signal(signal.SIGCONT)
            equal([connection.getresponse().status for connection, _ in clients], [401, 401])
            expect(admin, ("GET leak", None))


@scenario(only_marline=True)
def a_node_without_its_link_to_the_meta_leader_has_no_deleted_user_and_keeps_serving(_server):
    hosts.run_program_in_hub("from scenarios.access import withdrawals; withdrawals.cut_one_link()")


def cut_one_link():
    with (
        hosts.Network(3) as network,
        Cluster(["--insecure"], network.places(), shards=4, secret="partition" * 4) as cluster,
    ):
        leader, cut = create(cluster)
        client = log_in(cut)
        network.drop(leader.number, cut.number)
        network.drop(cut.number, leader.number)
        withdraw(leader)
        equal(cut.call("AUTH", "app", "old"), Error("WRONGPASS"))
        client.send(encode(("SET", "leak", 1)))
        check_logged_out(client)
        eventually(lambda: len(cluster.leaders()) == 5, "a shard has no leader")
        key = next(key for key in "abcdefgh" if cluster.leader_of(cluster.shard_of(key)) is not leader)
        equal(cut.call("FCALL", "version", 1, key), 2)
        network.heal()
        equal(leader.call("GET", "leak"), None)
