"""`marline import --follow` from each major version of Redis: every form of expiry waits for the source."""

import signal
import time

from support.copying import Tool, peer, url
from support.deployment import pipeline
from support.harness import Skip, check, contains, equal, scenario
from support.resp import ErrorReply
from support.server import PEERS, REDIS_8, VALKEY, eventually

FORMS = (
    "EXPIRE K 1",
    "PEXPIRE K 1000",
    "EXPIREAT K SECONDS",
    "PEXPIREAT K MILLISECONDS",
    "SET K v EX 1",
    "SET K v PX 1000",
    "SET K v EXAT SECONDS",
    "SET K v PXAT MILLISECONDS",
    "SETEX K 1 v",
    "PSETEX K 1000 v",
    "GETEX K PX 1000",
    "GETEX K EXAT SECONDS",
    "RESTORE K 1000 PAYLOAD REPLACE",
    "EVAL redis.call('pexpire',KEYS[1],1000) 1 K",
)


def installed(version):
    """Debian has 7.0."""
    path = PEERS / f"redis-server-{version}/bin/redis-server"
    if version != "7.0" and not path.exists():
        raise Skip("scripts/install old-redis installs this version")
    return {} if version == "7.0" else {"REDIS_SERVER": str(path)}


def extend_keys_while_the_import_lags(server, environment):
    keys = [f"k{number}" for number in range(len(FORMS))]
    with peer(environment) as source, source.connect() as redis:
        pipeline(redis, *(f"SET {key} v" for key in (*keys, "ends")))
        with Tool("import", "--follow", "--replace", server.address, url(source)) as running:
            running.wait_for()
            words = {"SECONDS": int(time.time()) + 2, "MILLISECONDS": int(time.time() * 1000) + 1000}
            words["PAYLOAD"] = redis.call("DUMP", "ends")
            for key, form in zip(keys, FORMS, strict=True):
                reply = redis.call(*({**words, "K": key}.get(word, word) for word in form.split()))
                check(not isinstance(reply, ErrorReply), f"{form}: {reply}")
            redis.call("PEXPIRE", "ends", 1500)
            eventually(lambda: server.call("TTL", "ends") != -1, "the writes do not arrive")
            running.process.send_signal(signal.SIGSTOP)
            equal(pipeline(redis, *(f"EXPIRE {key} 1000" for key in keys)), [1] * len(keys))
            time.sleep(2.5)
            running.process.send_signal(signal.SIGCONT)
            eventually(lambda: server.call("EXISTS", "ends") == 0, "a key does not expire")
            running.interrupt()
        for key, form in zip(keys, FORMS, strict=True):
            late_ms = server.call("PTTL", key) - redis.call("PTTL", key)
            check(abs(late_ms) < 1000, f"after {form}, the key expires {late_ms} ms late")


@scenario(only_marline=True, alone=True)
def keys_that_are_extended_while_the_import_lags_stay(server):
    for environment in (*map(installed, ("6.2", "7.0", "7.4")), REDIS_8, VALKEY):
        extend_keys_while_the_import_lags(server, environment)


@scenario(only_marline=True, alone=True)
def keys_are_compared_with_a_server_without_exact_times(server):
    with peer(installed("6.2")) as source, source.connect() as redis:
        pipeline(redis, "SET plain v", "SET timed v EX 1000", "SET changed v EX 1000", "RPUSH list a b")
        with Tool("import", "--follow", "--verify", server.address, url(source)) as running:
            running.wait_for()
            server.call("EXPIRE", "changed", 990)
            running.process.send_signal(signal.SIGINT)
            output = running.finish(1)
        contains(output, '"changed": the expiry differs')
        contains(output, "verified: 4, different: 1")


@scenario(only_marline=True)
def a_whole_script_with_an_expiry_fails_the_import(server):
    with (
        peer(installed("6.2"), "--lua-replicate-commands", "no") as source,
        Tool("import", "--follow", server.address, url(source)) as running,
    ):
        running.wait_for()
        source.call("EVAL", "return redis.call('INCR', 'next')", 0)
        eventually(lambda: server.call("GET", "next") == b"1", "the script does not arrive")
        source.call("EVAL", "return redis.call('SET', 'k', 1, 'EX', 1)", 0)
        contains(running.finish(1), "lua-replicate-commands yes")
