"""A user needs the permission for all keys with the prefixes of an index."""

from support import moves
from support.balancer import Balancer
from support.cluster import Cluster
from support.deployment import Error, expect, has_reply, pipeline, script, transaction
from support.harness import check, equal, scenario
from support.resp import encode

DENIED = Error("NOPERM", "keys of this index")
INDEXES = {"own": "1 app:a:", "two": "2 app: b:", "wide": "1 ap", "other": "1 b:"}
CONTEXTS = {
    "toplevel": lambda client, text: client.call(*text.split()),
    "multi": lambda client, text: transaction(client, text)[0],
    "lua": lambda client, text: client.call(*script("return redis.pcall(unpack(ARGV))", *text.split())),
}


def prepare(admin):
    for name, prefixes in INDEXES.items():
        expect(admin, (f"FT.CREATE {name} PREFIX {prefixes} SCHEMA n NUMERIC", "OK"))
    expect(admin, ("FT.ALIASADD foreign other", "OK"), *[(f"HSET app:a:{n} n {n}", 1) for n in range(3)])


def log_in(admin, client, rules, name="app"):
    expect(admin, (f"ACL SETUSER {name} reset on nopass +auth +eval +multi +exec {rules}", "OK"))
    expect(client, (f"AUTH {name} any", "OK"))


def check_rules(admin, client):
    for rules, permitted in [
        ("+@search ~app:*", {"own"}),
        ("+@search %R~app:* %R~b*", {"own", "two", "other"}),
        ("+@search ~app:* (+@search ~b:*)", {"own", "other"}),
        ("+@search (~* +get)", set()),
        ("+@search %W~* ~app:a: ~app:a:? ~app:a:1* ~b:*x", set()),
        ("+@search %R~*", set(INDEXES)),
    ]:
        log_in(admin, client, rules)
        for context, call in CONTEXTS.items():
            for name in INDEXES:
                expected = [0 if name == "other" else 3] if name in permitted else DENIED
                equal(call(client, f"FT.SEARCH {name} * LIMIT 0 0"), expected, f"{rules}, {context}, {name}")
    for context, call in CONTEXTS.items():
        log_in(admin, client, "+@search %R~app:* %W~app:new:*")
        for text, reply in [
            ("FT.INFO foreign", DENIED),
            ("FT.CREATE new SCHEMA n TAG", DENIED),
            ("FT.CREATE new PREFIX 1 app:new: SCHEMA n TAG", "OK"),
            ("FT.ALTER foreign SCHEMA ADD t TAG", DENIED),
            ("FT.ALIASADD alias other", DENIED),
            ("FT.ALIASADD alias new", "OK"),
            ("FT.ALIASUPDATE alias other", DENIED),
            ("FT.ALIASUPDATE foreign new", DENIED),
            ("FT.ALIASDEL foreign", DENIED),
            ("FT.DROPINDEX other", DENIED),
            ("FT.DROPINDEX own DD", DENIED),
            ("FT.DROP own", DENIED),
            ("FT.DROPINDEX alias DD", "OK"),
        ]:
            equal(call(client, text), reply, f"{context}: {text}")
    expect(admin, ("DBSIZE", 3))


@scenario()
def one_selector_must_allow_the_command_and_all_prefixes(deployment):
    prepare(deployment.front)
    check_rules(deployment.front, deployment.connect())
    entries = [dict(zip(it[::2], it[1::2], strict=True)) for it in deployment.leader.call("ACL", "LOG", 99)]
    logged = {(it[b"context"].decode(), it[b"username"]) for it in entries if it[b"object"] == b"other"}
    equal(logged, {(it, b"app") for it in CONTEXTS})
    with Balancer(deployment.nodes) as balancer, balancer.connect() as client:
        check_rules(deployment.front, client)


@scenario(seconds=120)
def every_node_of_a_spread_cluster_checks_the_prefixes():
    """One of the four nodes has no replica of main."""
    with Cluster() as cluster:
        admin = cluster.nodes[0]
        prepare(admin)
        moves.move(admin, "SPREAD", "app:", "FORCE")
        moves.join(cluster)
        for node in cluster.nodes:
            with node.connect() as client:
                check_rules(admin, client)


@scenario()
def a_cursor_belongs_to_its_user_and_needs_the_permission_for_each_read(deployment):
    admin, client, pooled, other = (deployment.connect(it) for it in (None, None, deployment.leader, None))
    prepare(admin)
    log_in(admin, other, "+@search ~*", "other")
    for call in CONTEXTS.values():
        log_in(admin, client, "+@search ~app:*")
        expect(pooled, ("AUTH app any", "OK"))
        _, cursor = call(client, "FT.AGGREGATE own * LOAD 1 n WITHCURSOR COUNT 1")
        read, delete = (f"FT.CURSOR {it} own {cursor}" for it in ("READ", "DEL"))
        for stranger in (other, admin):
            expect(stranger, (read, Error("not found")), (delete, Error("does not exist")))
        expect(pooled, (read, [[3, [b"n", b"1"]], cursor]))
        log_in(admin, client, "+@search ~b:*")
        expect(client, (read, DENIED), (f"FT.CURSOR READ other {cursor}", DENIED), (delete, "OK"))
        _, cursor = call(admin, "FT.AGGREGATE own * WITHCURSOR COUNT 1")
        expect(other, (f"FT.CURSOR READ own {cursor}", Error("not found")))
        expect(admin, (f"FT.CURSOR DEL own {cursor}", "OK"))


@scenario()
def a_waiting_query_is_denied_if_its_alias_moves_to_a_forbidden_index(server):
    with server.connect() as admin, server.connect() as client:
        prepare(admin)
        log_in(admin, client, "+@search ~app:*")
        admin.call(*script("for n = 1, 20000 do redis.call('HSET', 'slow:' .. n, 't', 'w' .. n) end"))
        pipeline(admin, "FT.ALIASADD alias own", "FT.CREATE slow SCHEMA t TEXT", "FT.SEARCH slow *")
        # Only one query of this length runs at a time.
        others = [server.connect() for _ in range(4)]
        for other in others:
            other.send(encode(["FT.SEARCH", "slow", "|".join(["%%%w12345%%%"] * 9000), "TIMEOUT", 4000]))
        check(not has_reply(others[-1], 0.5), "the queries are short")
        client.send(encode(["FT.SEARCH", "alias", "|".join(["word"] * 9000)]))
        check(not has_reply(client, 0.5), "the query does not wait")
        expect(admin, ("FT.ALIASUPDATE alias other", "OK"))
        equal(client.read_reply(), DENIED)
        for other in others:
            other.close()
