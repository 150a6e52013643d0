"""A query returns only the keys of those selectors that allow it."""

import secrets

from support.balancer import Balancer
from support.harness import contains, equal, run, scenario
from support.http import Client, basic
from support.postgres import connect
from support.server import marline_binary
from support.sql import ask, rows, sql_cluster

QUERY = "SELECT value FROM keys ORDER BY value"
# The rules of a user, and the values that it may see.
USERS = [
    (["~*", "+exists", "(~shop:* +sql)"], ["open"]),
    (["~*", "+hget", "+scan", "(~shop:* +sql)"], ["open"]),
    (["~shop:*", "+sql", "(~* +@write)"], ["open"]),
    (["~shop:*", "+sql", "(~* +table)"], ["open"]),
    (["~*", "(+sql)"], []),
    (["%W~*", "+sql", "(~* +strlen)"], []),
    (["~shop:*", "~odd)", "+sql", "(~secret:* +sql)"], ["hidden", "open"]),
    (["~shop:*", "+@read", "(+sql)"], ["open"]),
]


def values(target, text, *login):
    with target.connect() as client:
        equal(client.call("AUTH", *login), "OK")
        return [value for [value] in rows(client.call("SQL", text))]


@scenario(only_marline=True, seconds=240)
def one_selector_must_allow_both_the_query_and_the_key(tmp_path):
    keys = tmp_path / "token-keys"
    keys.write_text(f"1 HS256 marline {secrets.token_hex(32)}\n")
    keys.chmod(0o600)
    with sql_cluster(tmp_path, options=["--token-keys", keys], has_postgres=True) as cluster:
        node = cluster.nodes[1]
        equal(node.call("MSET", "secret:1", "hidden", "shop:1", "open"), "OK")
        ask(node, "TABLE ADD everything AS SELECT value FROM keys")
        with Balancer(cluster.nodes) as balancer:
            for number, (rules, expected) in enumerate(USERS):
                name = f"user{number}"
                equal(node.call("ACL", "SETUSER", name, "on", ">secret", *rules), "OK")
                for target in (*cluster.nodes, balancer):
                    equal(values(target, QUERY, name, "secret"), expected, rules)
                equal(values(node, "SELECT * FROM everything ORDER BY 1", name, "secret"), expected, rules)
                token = run(marline_binary(), "token", "--user", name, "--scope", "all", "--key-file", keys)
                equal(values(node, QUERY, token.strip()), expected, rules)
                _, [table] = Client(node, basic(name, "secret")).json("POST", "/v1/commands", [["SQL", QUERY]])
                equal([value for [value] in table[1:]], expected, rules)
                with connect(node, user=name, password="secret") as session:
                    equal([value for [value] in session.execute(QUERY)], expected, rules)
        with node.connect() as client:
            equal(client.call("AUTH", "user0", "secret"), "OK")
            contains(client.call("GET", "secret:1"), "NOPERM")
