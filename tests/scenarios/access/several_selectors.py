"""The key patterns and channels of one selector do not combine with the commands of another one."""

from support.deployment import transaction
from support.harness import equal, scenario
from support.resp import ErrorReply, Push, encode
from support.server import REDIS, REDIS_8, Server

RULES = [
    ["~*", "&*", "+exists", "+@transaction", "(~shop:* &shop:* +@all)"],
    ["~shop:*", "&shop:*", "+@all", "(~* &* +exists)"],
    ["%R~*", "+sort", "+sort_ro", "+@transaction", "+eval", "(~shop:* +@all)"],
    ["%W~*", "+@all", "(%R~* +strlen)"],
]
COMMANDS = [
    "GET secret:1",
    "MGET shop:1 secret:1",
    "EXISTS shop:1 secret:1",
    "COPY secret:1 shop:copy REPLACE",
    "LCS secret:1 shop:1",
    "SORT shop:ids GET secret:*",
    "SORT shop:ids BY secret:* ALPHA",
    "SORT_RO shop:ids BY nosort GET secret:*",
    "SORT shop:ids GET secret:* STORE shop:sorted",
    "PUBLISH secret:news text",
    "SPUBLISH secret:news text",
]


def outcomes(server, rules):
    """For each command, whether it succeeds alone, in a transaction and in a script."""
    server.call("MSET", "secret:1", "hidden", "shop:1", "open")
    server.call("SADD", "shop:ids", 1)
    equal(server.call("ACL", "SETUSER", "app", "reset", "on", ">secret", *rules), "OK")
    found = {}
    with server.connect() as client:
        equal(client.call("AUTH", "app", "secret"), "OK")
        for command in COMMANDS:
            queued = transaction(client, command)
            replies = [
                client.call(*command.split()),
                queued[0] if isinstance(queued, list) else queued,
                client.call("EVAL", "return redis.call(unpack(ARGV))", 0, *command.split()),
            ]
            found[command] = [not isinstance(reply, ErrorReply) for reply in replies]
    return found


@scenario(only_marline=True)
def selectors_allow_the_same_commands_as_in_redis(deployment):
    with Server(REDIS, environment=REDIS_8) as redis:
        for rules in RULES:
            expected = outcomes(redis, rules)
            for command, found in outcomes(deployment.front, rules).items():
                equal(found, expected[command], f"{command} with {rules}")


@scenario(only_marline=True, quick=True)
def bcast_names_only_keys_of_selectors_that_allow_tracking_or_reading(server):
    for rules, expected in [
        (["~*", "+set", "(~shop:* +@all)"], [b"shop:1"]),
        (["~*", "+dbsize", "(~shop:* +client|tracking)"], [b"shop:1"]),
        (["~*", "(~shop:* +get)", "(+client)"], [b"shop:1"]),
        (["~*", "+get", "(+client)"], [b"secret:1", b"shop:1"]),
        (["~*", "+client|tracking"], [b"secret:1", b"shop:1"]),
    ]:
        equal(server.call("ACL", "SETUSER", "app", "reset", "on", ">secret", "+ping", *rules), "OK")
        with server.connect() as client:
            client.call("HELLO", 3, "AUTH", "app", "secret")
            equal(client.call("CLIENT", "TRACKING", "ON", "BCAST"), "OK")
            server.call("MSET", "secret:1", 1, "shop:1", 1)
            client.send(encode(["PING"]))
            equal(list(iter(client.read_reply, "PONG")), [Push([b"invalidate", expected])], rules)
