"""HTTP: no request inherits state or a login from another, read-only requests change nothing, JSON is kept as sent."""

import json

from support.balancer import Balancer
from support.cluster import Cluster
from support.commands import rows
from support.harness import check, contains, equal, scenario
from support.http import Client, basic

APP = basic("app", "password")


def commands(client, *lines, query=""):
    """Returns (status, decoded body) of a request with these commands."""
    return client.json("POST", f"/v1/commands{query}", [line.split() for line in lines])


def set_user(admin, rules):
    equal(admin.call("ACL", "SETUSER", *rules.split()), "OK")


def watch(client, *lines):
    """Returns the response that has a line for each round of these commands."""
    client.connection.request("POST", "/v1/watch", json.dumps([line.split() for line in lines]), client.headers)
    return client.connection.getresponse()


@scenario(only_marline=True, quick=True)
def each_http_request_starts_from_a_fresh_state(server):
    """Database, transaction, watches, modes and name end with the request."""
    client = Client(server)
    for lines in (
        ["SELECT 1", "MULTI"],
        ["SELECT 1", "WATCH k", "MULTI", "SET queued 1"],
        ["WATCH k", "SET k 1"],
        ["MULTI", "NOSUCHCOMMAND"],
        ["CLIENT SETNAME first", "CLIENT NO-TOUCH ON", "CLIENT NO-EVICT ON", "CLIENT ACK LEADER"],
    ):
        equal(commands(client, *lines)[0], 200)
        _, (info, *replies) = commands(client, "CLIENT INFO", "MULTI", "EXISTS queued", "EXEC")
        for field in (" name= ", " flags=N ", " db=0 ", " multi=-1 "):
            contains(info, field)
        equal(replies, ["OK", "QUEUED", [0]])


@scenario(only_marline=True, quick=True)
def the_reset_after_an_http_request_needs_no_permission(server):
    """The user may not run UNWATCH, DISCARD or SELECT 0."""
    set_user(server, "app on >password ~* +@all -unwatch -discard -select +select|1")
    client = Client(server, APP)
    equal(client.send("PUT", "/v1/kv/k", b"1", If_Match='"other"')[0], 412)
    equal(server.call("SET", "k", "2"), "OK")
    equal(commands(client, "MULTI", "GET k", "EXEC"), (200, ["OK", "QUEUED", ["2"]]))
    for line in ("MULTI", "SELECT 1"):
        equal(commands(client, line), (200, ["OK"]))
        equal(commands(client, "GET k"), (200, ["2"]))


@scenario(only_marline=True)
def each_round_of_a_watch_is_a_request_of_its_own(server):
    """It starts from a fresh state, and needs credentials that are still valid."""
    set_user(server, "app on >password ~* +@all")
    equal(server.call("SET", "k", "v"), "OK")
    response = watch(Client(server, APP), "GET k", "SELECT 1", "MULTI")
    for rule in ("-del", "-set", "off"):
        equal(json.loads(response.readline()), ["v", "OK", "OK"])
        set_user(server, f"app {rule}")
    check(any(response.readline() == b"" for _ in range(30)), "the response continues for a disabled user")


@scenario(only_marline=True, quick=True)
def an_http_request_never_runs_with_the_login_of_another(server):
    """All sequences of a valid login and two further requests on one connection."""
    statuses = {APP: 200, None: 401, "Negotiate x": 401, "Basic !": 401, basic("app", "wrong"): 401}
    with server.connect() as admin:
        set_user(admin, "app on >password ~* +@all")
        equal(admin.call("SET", "k", "v"), "OK")
        client = Client(server)
        equal(client.send("GET", "/v1/kv/k")[0], 200)
        set_user(admin, "default off")
        try:
            equal(client.send("GET", "/v1/kv/k")[0], 401)
            for sequence in ((APP, second, third) for second in statuses for third in statuses):
                headers = [{"Authorization": header} if header else {} for header in sequence]
                received = [client.send("GET", "/v1/kv/k", **each)[0] for each in headers]
                equal((sequence, received), (sequence, [statuses[header] for header in sequence]))
        finally:
            set_user(admin, "default on")


@scenario(only_marline=True, quick=True)
def an_old_password_fails_on_kept_http_connections(server):
    """At the node, and at the balancer, which keeps connections to the node."""
    equal(server.call("SET", "k", "v"), "OK")
    client = Client(server, APP)
    with Balancer([server]) as balancer:
        for rules in ("off resetpass", "off", "resetpass >other"):
            for change, status in (("on >password ~* +@all", 200), (rules, 401)):
                set_user(server, f"app {change}")
                equal(balancer.get("/v1/kv/k", Authorization=APP)[0], status)
                equal(client.send("GET", "/v1/kv/k")[0], status)


@scenario(only_marline=True, quick=True)
def read_only_http_requests_change_nothing(server):
    """Every command with the flag `write`, and those that change something without it."""
    client, query = Client(server), "?readonly=true"
    writes = [
        " ".join((name.split("|") + ["1"] * abs(arity))[: abs(arity)])
        for name, arity, *_, flags in rows(server.call("COMMAND"))
        if "write" in flags
    ]
    check(len(writes) > 100, "the command table has too few writes")
    others = (
        "CLUSTER FORGET name,CLUSTER LEAVE,SLOWLOG RESET,CONFIG SET timeout 1,ACL LOG reset,ACL SETUSER x,SHUTDOWN,"
        "CLIENT KILL ID 1,EVAL return 0,FCALL f 0,SCRIPT FLUSH,PUBLISH news x,BGSAVE,REPL ONCE 1 1 BLPOP k 1,"
        "TABLE DROP t,SQL table add t 'f',SQL SELECT 1 INTO key:a,SQL SELECT(1)into'f'"
    )
    for line in writes + others.split(","):
        status, body = commands(client, "ECHO first", line, query=query)
        equal((line, status), (line, 403))
        contains(body["detail"], "may change something")
    check(b"cmdstat_echo" not in server.call("INFO", "COMMANDSTATS"), "a part of a rejected request has run")
    equal(client.json("POST", f"/v1/watch{query}", [["INCR", "k"]])[0], 403)
    equal(client.send("PUT", f"/v1/kv/k{query}", b"1")[0], 403)
    equal(client.send("DELETE", f"/v1/kv/k{query}")[0], 403)
    equal(commands(client, "SET k 1", query="?readonly=yes")[0], 400)
    contains(commands(client, "EVAL_RO redis.call('SET','k',1) 0", query=query)[1][0]["error"], "not allowed")
    equal(server.call("DBSIZE"), 0)

    equal(commands(client, "XADD s 1-1 f v", query="?readonly=false"), (200, ["1-1"]))
    reads = "CONFIG GET port,XINFO STREAM s,PING,ACL LOG,SLOWLOG GET,SELECT 1,MULTI,GET k,EXEC"
    status, replies = commands(client, *reads.split(","), query=query)
    equal((status, [it for it in replies if isinstance(it, dict) and "error" in it]), (200, []))
    equal(commands(client, "SQL SELECT 1 AS into_it", "TABLE LIST", "TABLE SCHEMA keys", query=query)[0], 200)


@scenario(only_marline=True, quick=True)
def watches_on_another_node_end_with_the_http_request():
    """A follower's watches are kept by the leader."""
    with Cluster() as cluster:
        cluster.wait_until_ready()
        for node in cluster.nodes:
            client = Client(node)
            equal(commands(client, "SELECT 1", "WATCH k", "SET k 1", "MULTI"), (200, ["OK"] * 4))
            equal(commands(client, "WATCH k", "MULTI", "SET k 2", "EXEC"), (200, ["OK", "OK", "QUEUED", ["OK"]]))


@scenario(only_marline=True, quick=True)
def json_values_are_stored_as_sent(server):
    """Numbers keep their digits, and objects their order."""
    client = Client(server)
    for text in (b"123456789012345678901", b"1.10", b"1e999", b"-0", b"null", b'{"b": [1.0E2], "a": 1}'):
        equal(client.send("POST", "/v1/a", b'{"value": %s }' % text)[0], 200)
        equal(client.send("POST", "/v1/commands", b'[["SET", "b", %s ]]' % text)[0], 200)
        equal(server.call("MGET", "a", "b"), [text, text])
    for body in (rb'{"value": "\ud800"}', b'{"value": 1, "ttl": 1.5}', b'{"value": 1, "ttl": "1"}', b"[1]", b"{}"):
        equal(client.send("POST", "/v1/a", body)[0], 400)
    equal(client.send("POST", "/v1/commands", rb'[["ECHO", "\ud800"]]')[0], 400)
