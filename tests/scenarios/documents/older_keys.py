"""No index deletes the keys that `SKIPINITIALSCAN` was meant to leave out."""

from support import moves
from support.cluster import Cluster
from support.deployment import Error, expect, pipeline, script, transaction
from support.harness import equal, scenario
from support.server import Server

UNSUPPORTED, KEEPS = Error("SKIPINITIALSCAN is not supported"), Error("deletes no keys")
KEEPING = "FT.CREATE i PREFIX 1 k: KEEPDOCS SCHEMA t TEXT"
# More than one unit deletes, so that `DD` would begin with slices.
COUNT = 1_000


def check_refused(client, command, error):
    """Alone, in a transaction and in a script."""
    expect(client, (command, error), (script("return redis.pcall(unpack(ARGV))", *command.split()), error))
    equal(transaction(client, command), [error])


def fill(client):
    pipeline(client, *(f"HSET k:{it} t word" for it in range(COUNT)))
    expect(client, (KEEPING, "OK"), ("FT.ALIASADD alias i", "OK"), ("FT.ALTER i SCHEMA ADD n NUMERIC", "OK"))


def check_keys_are_kept(client):
    for command in ("FT.DROPINDEX i DD", "FT.DROPINDEX alias DD", "FT.DROP i"):
        check_refused(client, command, KEEPS)
    expect(client, ("FT.SEARCH i word LIMIT 0 0", [COUNT]), ("FT.DROPINDEX i", "OK"), ("DBSIZE", COUNT))


@scenario(only_marline=True, quick=True)
def skipinitialscan_is_refused_by_every_command(server):
    with server.connect() as client:
        expect(client, ("HSET k:old t word", 1))
        check_refused(client, "FT.CREATE i PREFIX 1 k: skipinitialscan SCHEMA t TEXT", UNSUPPORTED)
        expect(client, ("FT.DROPINDEX i DD", Error("Unknown index name")), ("EXISTS k:old", 1))
        created = "FT.CREATE i PREFIX 2 SKIPINITIALSCAN KEEPDOCS SCHEMA SKIPINITIALSCAN TEXT"
        expect(client, (created, "OK"))
        check_refused(client, "FT.ALTER i SKIPINITIALSCAN SCHEMA ADD n NUMERIC", UNSUPPORTED)
        check_refused(client, "FT.SYNUPDATE i group SKIPINITIALSCAN boy child", UNSUPPORTED)
        expect(client, ("FT._DEFINITIONS", [created.encode().split()]), ("FT.DROPINDEX i DD", "OK"))


@scenario(only_marline=True)
def an_index_with_keepdocs_deletes_no_keys_also_after_a_restart():
    with Server(data="data") as node:
        with node.connect() as client:
            fill(client)
        node.kill()
        node.start()
        with node.connect() as client:
            check_keys_are_kept(client)


@scenario(only_marline=True, seconds=120)
def an_index_with_keepdocs_deletes_no_keys_of_any_shard():
    with Cluster() as cluster:
        moves.move(cluster.nodes[0], "SPREAD", "k:", "FORCE")
        with cluster.nodes[1].connect() as client:
            fill(client)
            check_keys_are_kept(client)


@scenario(only_marline=True, quick=True)
def keepdocs_needs_the_permission_for_the_prefixes(server):
    with server.connect() as client:
        expect(client, ("ACL SETUSER shop on nopass ~shop:* +@search", "OK"), ("AUTH shop any", "OK"))
        expect(client, (KEEPING, Error("NOPERM")))
