"""`marline import --follow` copies the keys of module commands that may mean something else on the source."""

import contextlib
import pathlib
import random
import signal
import threading

from support.copying import CAUGHT_UP, Tool, Tunnel, peer, redis_cluster, url
from support.deployment import expect, pipeline
from support.dumps import dump, master
from support.harness import Skip, check, compile_c, contains, equal, scenario
from support.server import PEERS, REDIS_8, VALKEY, eventually

SOURCE = pathlib.Path(__file__).parents[2] / "support/other_module.c"
REPLICATION = "+ping +replconf +psync +info"
COPYING = "~* +@read +@transaction +select"
WRITES = """JSON.NUMINCRBY K $ 1; JSON.NUMINCRBY K $ 2; JSON.SET K $ 5; JSON.MSET K $ 1 O $ 2; JSON.DEL K $.a; DEL K O;
    RENAME K O; COPY K O REPLACE; EXPIRE K 9000; PERSIST K; EVAL redis.call('JSON.NUMINCRBY',KEYS[1],'$',3) 1 K"""
OF_DATABASES = "; MOVE K 1; COPY K O DB 2; SELECT 0; SELECT 1"


def module(name="json", version=10002):
    return "--loadmodule", compile_c(SOURCE, "-shared", "-fPIC"), name, version


def follow(target, source, *options):
    return Tool("import", "--follow", "--replace", "--force", *options, target.address, url(source))


def follow_as(rules, target, source):
    expect(source, (f"ACL SETUSER copier reset on >secret {REPLICATION} {rules}", "OK"))
    return Tool("import", "--follow", "--replace", "--force", target.address, f"redis://copier:secret@{source.address}")


def documents(*servers):
    found = {}
    for server in servers:
        with server.connect() as client:
            for db in range(3):
                for key in client.call("KEYS", "*") if client.call("SELECT", db) == "OK" else ():
                    found[db, key] = client.call("JSON.GET", key), client.call("PEXPIRETIME", key)
    return found


def write(client, rng, forms):
    """Random writes, some of them in a transaction."""
    commands = []
    for form in rng.choices(forms.split(";"), k=100):
        tag = rng.choice("abcdef")
        commands.append([f"{{{tag}}}{rng.randrange(9)}" if it in ("K", "O") else it for it in form.split()])
    list(client.pipeline([["MULTI"], *commands[:3], ["EXEC"], *commands[3:]]))


@contextlib.contextmanager
def writing(source, forms):
    """Writes without a pause."""
    stop, rng = threading.Event(), random.Random(1)

    def run():
        with source.connect() as client:
            while not stop.is_set():
                write(client, rng, forms)

    thread = threading.Thread(target=run)
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join()


@scenario(only_marline=True)
def a_document_without_members_stays_as_on_the_source(server):
    for environment, options in ((VALKEY, module()), ({}, module("ReJSON", 20609)), (REDIS_8, module("ReJSON", 81000))):
        with peer(environment, *options) as source, follow_as(COPYING, server, source) as running:
            running.wait_for()
            expect(server, ("FT.CREATE i ON JSON SCHEMA $.a AS a NUMERIC", "OK"))
            source.call("JSON.MSET", "k", "$", '{"a":1}', "other", "$", '{"a":1}')
            eventually(lambda: server.call("EXISTS", "k"), "the document does not arrive")
            expect(source, ("JSON.DEL k $.a", "OK"))
            contains(running.interrupt(), "keys copied after commands of modules: 3")
        expect(server, ("JSON.GET k", b"{}"), ("FT.SEARCH i @a:[1,1] NOCONTENT", [1, b"other"]))


@scenario(only_marline=True, counts_writes=True, seconds=120)
def documents_that_keep_changing_are_equal_despite_lost_connections(server):
    with peer(VALKEY, *module()) as source, Tunnel(source) as link, Tunnel(server) as tunnel:
        with follow(tunnel, link, "--verify") as running:
            with writing(source, WRITES + OF_DATABASES):
                running.wait_for()
                expect(source, ("SWAPDB 0 1", "OK"))
                link.restart()
                running.wait_for("continuing after")
                tunnel.lose_reply_to = b"RESTORE"
                eventually(lambda: not tunnel.lose_reply_to, "no key is copied", 60)
            contains(running.interrupt(), "different: 0")
        equal(documents(server), documents(source))


@scenario(only_marline=True)
def an_import_catches_up_and_ends_while_documents_keep_changing(server):
    with peer(VALKEY, *module()) as source, writing(source, "JSON.NUMINCRBY K $ 1"), follow(server, source) as running:
        running.wait_for()
        expect(source, ("JSON.NUMINCRBY ~last $ 1", "OK"))
        running.interrupt()
    expect(server, ("JSON.GET ~last", b"2"))


@scenario(only_marline=True, counts_writes=True)
def no_command_is_executed_on_a_copy_that_is_ahead_of_the_stream(server):
    with peer(VALKEY, *module()) as source, source.connect() as client, Tunnel(source) as link:

        def overtake():
            link.on_request = None
            pipeline(client, "RENAME k moved", "RPUSH k once")

        with follow(server, link) as running:
            running.wait_for()
            link.on_request = (b"DUMP", overtake)
            source.call("JSON.NUMINCRBY", "k", "$", 1)
            eventually(lambda: server.call("EXISTS", "moved"), "the document does not arrive")
            running.interrupt()
    expect(server, ("JSON.GET moved", b"2"), ("LRANGE k 0 -1", [b"once"]))


@scenario(only_marline=True, counts_writes=True)
def a_source_that_shuts_down_waits_for_the_copies_of_many_and_large_documents(server):
    with (
        peer(REDIS_8, "--shutdown-timeout", 60, *module()) as source,
        source.connect() as client,
        follow(server, source) as running,
    ):
        running.wait_for()
        running.process.send_signal(signal.SIGSTOP)
        pipeline(client, *(f"JSON.NUMINCRBY k{it} $ 1" for it in range(3000)))
        for key in "ab":
            client.call("JSON.SET", key, "$", '"' + "x" * 9_000_000 + '"')
        source.process.terminate()
        running.process.send_signal(signal.SIGCONT)
        contains(running.finish(), "the source has stopped")
        source.kill()
    expect(server, ("DBSIZE", 3002), ("JSON.GET k2999", b"2"), ("JSON.STRLEN b", 9_000_000))


@scenario(only_marline=True, counts_writes=True, seconds=120)
def documents_of_a_cluster_are_copied_from_each_master(server):
    with redis_cluster(*module()) as (first, second), follow(server, first, "--source-cluster") as running:
        with writing(first, WRITES), writing(second, WRITES):
            running.wait_for()
        equal(running.interrupt().count("keys copied after commands of modules"), 2)
        equal(documents(server), documents(first, second))


@scenario(only_marline=True)
def documents_of_redis_6_are_copied_with_their_expiry_and_whole_scripts_are_reported(server):
    path = PEERS / "redis-server-6.2/bin/redis-server"
    if not path.exists():
        raise Skip("scripts/install old-redis installs this version")
    with peer({"REDIS_SERVER": str(path)}, "--lua-replicate-commands", "no", *module("ReJSON", 20407)) as source:
        with follow(server, source) as running:
            running.wait_for()
            expect(source, ("JSON.SET k $ 1", "OK"), ("EXPIRE k 1000", 1), ("JSON.NUMINCRBY k $ 1", "OK"))
            running.interrupt()
        expect(server, ("JSON.GET k", b"3"))
        check(abs(server.call("TTL", "k") - source.call("TTL", "k")) <= 2, "the expiry differs")
        with follow(server, source) as running:
            running.wait_for()
            source.call("EVAL", "redis.call('JSON.NUMINCRBY', 'k', '$', 1)", 0)
            contains(running.interrupt(1), "EVAL may have another effect")


@scenario(only_marline=True, seconds=120)
def without_the_permission_to_copy_the_import_warns_first_and_claims_no_equality(server):
    with peer(VALKEY, *module()) as source:
        with follow_as("", server, source) as running:
            running.wait_for()
            expect(source, ("SET text 1", "OK"), ("MOVE text 1", 1))
            running.interrupt()
        expect(source, ("JSON.SET k $ 1", "OK"))
        for missing in ("-dump", "-pexpiretime", "-multi", "-exec", "-select", "resetkeys"):
            with follow_as(f"{COPYING} {missing}", server, source) as running:
                running.wait_for("has caught up")
                contains(running.output().partition("imported:")[0], COPYING)
                expect(source, ("JSON.NUMINCRBY k $ 1", "OK"))
                contains(running.interrupt(1), "commands that may have had another effect: 1")
                check(CAUGHT_UP not in running.output(), "the import claims equality")


@scenario(only_marline=True)
def a_filter_of_valkey_is_reported_and_not_replaced_by_one_with_its_last_items(server):
    with peer(VALKEY, *module("bf", 10000)) as source, source.connect() as client:
        client.call("SET", "filter", "earlier")
        with follow(server, source) as running:
            running.wait_for()
            pipeline(client, "BF.ADD new a", "RENAME new filter")
            running.wait_for("were left out")
            contains(running.interrupt(1), "module bloomfltr")
    expect(server, ("DBSIZE", 0))


@scenario(only_marline=True)
def a_command_of_redis_8_8_that_the_target_rejects_is_replaced_by_a_copy(server):
    with peer(REDIS_8, *module("ReJSON", 80801)) as source, follow(server, source) as running:
        running.wait_for()
        expect(source, ("JSON.SET repeated $ 1", "OK"), ("JSON.NUMINCRBY absent $ 1", "OK"))
        contains(running.interrupt(), "keys copied after commands of modules: 1\ncommands executed: 1, failed: 0")
        equal(documents(server), documents(source))


@scenario(only_marline=True)
def commands_of_redis_8_8_need_a_copy_only_for_a_known_difference(server):
    same = [r'JSON.SET k $ {"a":[1.25,true,"\"1e50",9007199254740993],"n":1}', "JSON.NUMINCRBY k $.n 1"]
    same += ["JSON.MSET a,b $ [1,2] 1e5 $ [3,4]", "BF.ADD b x", "CMS.INITBYDIM c 9 2"]
    other = ["JSON.DEL k $..x", "JSON.CLEAR k $['n','n']", "JSON.DEL k $.a[?(@==7)]", "JSON.NUMINCRBY k $.a[0] 1"]
    other += ["JSON.SET f $ 0.12345678901234567", "JSON.MSET f $ 1 g $ 1e-30", "TOPK.RESERVE t 3", "TDIGEST.CREATE d"]
    with master(dump(), same + other) as source, Tool("import", "--follow", server.address, source) as running:
        running.wait_for("has caught up")
        contains(running.interrupt(1), f"may have had another effect: {len(other)}\ncommands executed: 13, failed: 0")
