"""What COMMAND INFO and COMMAND DOCS state, compared with Redis 8.8."""

from support.deployment import Error, expect, script
from support.harness import check, equal, scenario
from support.server import REDIS, REDIS_8, Server

# The commands that take constant time in Marline only, and why.
CONSTANT_HERE = {
    "acl|save": "it has no effect",
    "memory|malloc-stats": "it does not walk the heap",
    "module|list": "the modules are built in",
}
# The commands that Marline's manual has in another group than Redis's.
REGROUPED = {
    "generic": {"restore-asking", "dbsize", "flushall", "flushdb", "swapdb"},
    "connection": {"wait", "waitaof", "readonly", "readwrite", "asking", "command"},
    "cluster": {"failover"},
}


def fields(reply):
    return {name.decode(): value for name, value in zip(reply[::2], reply[1::2], strict=True)}


def documents(reply):
    """COMMAND DOCS by name, with the subcommands."""
    for name, document in fields(reply).items():
        yield name, fields(document)
        yield from documents(fields(document).get("subcommands", []))


def rows(reply):
    """COMMAND by name, with the subcommands."""
    for row in reply:
        yield row[0].decode(), row
        yield from rows(row[9])


def in_both(server, parse, *command):
    """(name, Marline's, Redis's) for the commands that both have."""
    with Server(REDIS, environment=REDIS_8) as other:
        ours, theirs = (dict(parse(node.call(*command))) for node in (server, other))
    common = [(name, ours[name], theirs[name]) for name in ours if name in theirs]
    check(len(common) > 340, f"only {len(common)} commands are compared")
    return common


@scenario(only_marline=True, quick=True)
def no_command_claims_constant_time_unless_it_does_in_redis(server):
    constant = {
        name
        for name, ours, theirs in in_both(server, documents, "COMMAND", "DOCS")
        if ours["complexity"] == b"O(1)" and not is_constant(theirs.get("complexity", b"O(1)"))
    }
    equal(constant, set(CONSTANT_HERE))
    equal(
        dict(documents(server.call("COMMAND", "DOCS", "HGETALL")))["hgetall"]["complexity"],
        b"O(N) where N is the number of fields",
    )


def is_constant(text):
    return text.rstrip(b".") == b"O(1)"


@scenario(only_marline=True, quick=True)
def versions_and_groups_of_commands_equal_those_of_redis(server):
    for name, ours, theirs in in_both(server, documents, "COMMAND", "DOCS"):
        own_groups = [group.encode() for group, names in REGROUPED.items() if name.split("|")[0] in names]
        equal([ours["since"], ours["group"]], [theirs["since"], (own_groups or [theirs["group"]])[0]], name)


@scenario(only_marline=True, quick=True)
def key_flags_and_tips_on_replies_equal_those_of_redis(server):
    def facts(row):
        flags = [fields(specification)["flags"] for specification in row[8]]
        return row[3:6], flags, [tip for tip in row[7] if tip.startswith(b"nondeterministic")]

    different = [
        (name, facts(ours), facts(theirs))
        for name, ours, theirs in in_both(server, rows, "COMMAND")
        if facts(ours) != facts(theirs)
    ]
    equal(different, [])


@scenario(only_marline=True, quick=True)
def a_comparison_needs_the_permission_to_read(server):
    with server.connect() as client:
        expect(client, ("ACL SETUSER writer on >secret %W~* +@all", "OK"), ("AUTH writer secret", "OK"))
        expect(client, ("SET k v", "OK"), ("DELEX k", 1))
        for command in ("SET k v GET", "SET k v IFEQ v", "DELEX k IFEQ v", "DELIFEQ k v", "CAS k v w"):
            expect(client, (command, Error("NOPERM")))


@scenario(only_marline=True, quick=True)
def scripts_reset_statistics_but_change_neither_connection_nor_cluster(deployment):
    client = deployment.connect()
    for command in ("SLOWLOG RESET", "COMMANDLOG RESET SLOW"):
        expect(client, (script("return redis.call(unpack(ARGV))", *command.split()), "OK"))
    for command in ("READONLY", "CLUSTER FORGET name", "CLUSTER LEAVE", "REPL DIGEST", "REPL TAIL"):
        expect(client, (script("return redis.call(unpack(ARGV))", *command.split()), Error("not allowed")))
