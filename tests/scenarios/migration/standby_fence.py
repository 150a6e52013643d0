"""A promotion fences the source, so that the promoted site has every acknowledged write."""

import contextlib
import re
import shutil
import signal
import threading

from support.balancer import Balancer
from support.cluster import Cluster
from support.copying import LIBRARY, Tool, Tunnel, content, tool, url
from support.deployment import info
from support.harness import check, contains, equal, scenario
from support.server import Server, eventually
from support.standby import copy_once, durable, restart_all, service, wait_for_copy, wait_for_finding

FENCED = "READONLY this cluster was fenced"
SET = "return redis.call('SET', KEYS[1], 'late')"
WRITES = [
    ("SET", "key", "late"),
    ("MSET", "a", 1, "b", 2, "c", 3),
    ("DEL", "key"),
    ("FLUSHALL",),
    ("SWAPDB", 0, 1),
    ("BLPOP", "list", 0),
    ("JSON.SET", "document", "$", "1"),
    ("FT.CREATE", "index", "SCHEMA", "name", "TEXT"),
    ("FUNCTION", "LOAD", LIBRARY.format(1, 1)),
    ("EVAL", SET, 1, "key"),
]


def promote(target, *options, code=0):
    return tool("standby", "--promote", *options, target.address, code=code)


def replacing(node):
    return f"--replace={node.call('CLUSTER', 'ID').decode()}"


def is_fenced(node):
    return FENCED in str(node.call("DEL", "absent"))


class Counter(threading.Thread):
    """Repeats an increment until it is rejected."""

    def __init__(self, server, key, command):
        super().__init__(daemon=True)
        self.server, self.key, self.command = server, key, command
        self.acknowledged, self.error = 0, None
        self.start()

    def run(self):
        with self.server.connect() as client:
            while isinstance(reply := client.call(*self.command), int):
                self.acknowledged = reply
            self.error = str(reply)


@scenario(only_marline=True, seconds=240, counts_writes=True)
def a_promotion_under_load_loses_no_acknowledged_write():
    script = "redis.call('INCR', KEYS[2]) return redis.call('INCR', KEYS[1])"
    with Cluster(shards=3) as source, Balancer(source.nodes) as balancer, durable() as target:
        servers = [*source.nodes, balancer]
        equal(servers[0].call("SET", "key", "kept"), "OK")
        with service(source.nodes, [target]) as running:
            running.wait_for()
            counters = [Counter(it, f"count:{at}", ("INCR", f"count:{at}")) for at, it in enumerate(servers)]
            counters.append(Counter(servers[1], "a", ("EVAL", script, 2, "a", "b")))
            eventually(lambda: all(it.acknowledged > 20 for it in counters), "the clients do not write", 60)
            output = promote(target)
            contains(output, "has all writes of its source")
            contains(output, "is fenced")
            running.finish()
        for counter in counters:
            counter.join(30)
            contains(counter.error, FENCED)
            equal(int(target.call("GET", counter.key)), counter.acknowledged, counter.key)
        equal(content(target), content(servers[0]))
        restart_all(source.nodes, lambda _: None)
        for server in servers:
            with server.connect() as client:
                eventually(lambda it=client: it.call("GET", "key") == b"kept", "the source answers no read", 60)
                for write in WRITES:
                    contains(str(client.call(*write)), FENCED)
                equal(client.call("EVAL", "return redis.call('GET', KEYS[1])", 1, "key"), b"kept")
        equal(content(target), content(servers[0]))
        wait_for_finding(servers[0], 2, "has fenced it")


@scenario(only_marline=True, seconds=120, counts_writes=True)
def the_fence_ends_queued_transactions_and_blocked_pops():
    with durable() as source, durable() as target, service([source], [target]) as running:
        running.wait_for()
        with source.connect() as queued, source.connect() as blocked:
            equal(list(queued.pipeline([("MULTI",), WRITES[0]])), ["OK", "QUEUED"])

            def pop():
                with contextlib.suppress(OSError):
                    blocked.call("BLPOP", "list", 0)

            popping = threading.Thread(target=pop, daemon=True)
            popping.start()
            eventually(lambda: int(info(source, "clients")["blocked_clients"]) == 1, "the client does not block")
            promote(target)
            contains(str(queued.call("EXEC")), FENCED)
            equal(int(info(source, "clients")["blocked_clients"]), 0)
            popping.join(30)
        equal(source.call("DBSIZE"), 0)
        equal(info(source, "replication")["marline_fenced_by_standby"], target.call("CLUSTER", "ID").decode())


@scenario(only_marline=True, seconds=120, counts_writes=True)
def a_promotion_without_a_service_copies_the_last_writes_itself():
    for source in (durable(), Server(data=None)):
        with source, durable() as target:
            copy_once([source], target)
            equal(source.call("SET", "last", "after the service"), "OK")
            contains(promote(target), "has all writes of its source")
            equal(target.call("GET", "last"), b"after the service")
            check(is_fenced(source), "the source accepts writes")


@scenario(only_marline=True, seconds=120)
def a_forgotten_service_does_not_fill_the_replacement_of_the_promoted_site():
    with durable() as source, durable() as target:
        equal(source.call("SET", "key", "outdated"), "OK")
        copy_once([source], target)
        promote(target)
        target.kill()
        shutil.rmtree(target.data)
        target.start()
        contains(tool("standby", source.address, url(target), code=1), "that a promotion has fenced")
        equal(target.call("DBSIZE"), 0)


@scenario(only_marline=True, seconds=120)
def a_running_source_that_cannot_be_fenced_needs_force(tmp_path):
    password = tmp_path / "password"
    password.write_text("secret")
    with durable() as source, durable() as target, Tunnel(source) as tunnel:
        equal(source.call("ACL", "SETUSER", "copy", "on", ">secret", "~*", "+@all"), "OK")
        with service([tunnel], [target], "--user", "copy", "--password-file", password) as running:
            running.wait_for()
            # The marks need the same permission, so it is withdrawn just before the fence.
            tunnel.on_request = b"FENCE", lambda: source.call("ACL", "SETUSER", "copy", "-repl|standby")
            contains(promote(target, code=1), "its service cannot fence it")
            eventually(lambda: re.search("cannot fence the source.*NOPERM", running.output()), "no cause is printed")
            tunnel.on_request = None
            equal(source.call("ACL", "SETUSER", "copy", "+repl|standby"), "OK")
            wait_for_copy(source, target, "still a standby")
            running.interrupt()
        with source.connect() as admin:
            equal(admin.call("ACL", "SETUSER", "default", ">other"), "OK")
            contains(promote(target, code=1), "Start the service")
            contains(str(target.call("SET", "own", 1)), "READONLY")
            contains(promote(target, "--force"), "not fenced yet")
            equal(target.call("SET", "own", 1), "OK")


@scenario(only_marline=True, seconds=120)
def a_lost_source_is_fenced_when_it_returns():
    with durable() as source, durable() as target, service([source], [target]) as running:
        running.wait_for()
        wait_for_copy(source, target, "copied")
        source.kill()
        contains(promote(target), "not fenced yet")
        equal(target.call("SET", "last", "own"), "OK")
        running.restart()
        running.wait_for("waiting to fence its source")
        source.start()
        running.finish()
        check(is_fenced(source), "the source accepts writes")
        equal(target.call("GET", "last"), b"own")


@scenario(only_marline=True, seconds=120)
def another_cluster_at_the_address_of_the_source_is_not_fenced():
    with durable() as source, durable() as target:
        copy_once([source], target)
        source.kill()
        shutil.rmtree(source.data)
        source.start()
        contains(promote(target), "not fenced yet")
        with service([source], [target]) as running:
            running.wait_for("and the source had")
        equal(source.call("SET", "own", 1), "OK")


@scenario(only_marline=True, seconds=120)
def an_interrupted_promotion_causes_no_later_fence():
    with durable() as source, durable() as target, service([source], [target]) as running:
        running.wait_for()
        running.process.send_signal(signal.SIGSTOP)
        with Tool("standby", "--promote", target.address) as promotion:
            promotion.wait_for("no service answers")
            contains(promotion.interrupt(code=1), "was interrupted")
        running.process.send_signal(signal.SIGCONT)
        for number in range(5):
            wait_for_copy(source, target, f"still the source {number}")
        check(not is_fenced(source), "the source is fenced")


@scenario(only_marline=True, seconds=120)
def a_drill_leaves_the_source_in_use():
    with durable() as source, durable() as target:
        with service([source], [target]) as running:
            running.wait_for()
            equal(source.call("SET", "last", "before"), "OK")
            contains(promote(target, "--drill"), "This is a drill")
            running.finish()
        equal(target.call("SET", "last", "drill", "GET"), b"before")
        contains(promote(target, code=1), "lacks the later writes")
        tool("standby", "--reset", target.address)
        with service([source], [target], replacing(target)) as running:
            running.wait_for()
            wait_for_copy(source, target, "after")
        contains(tool("standby", "--drill", source.address, url(target), code=2), "requires --promote")


@scenario(only_marline=True, seconds=180, counts_writes=True)
def the_application_moves_back_and_forth_with_one_writable_site():
    with durable() as one, durable() as other:
        for count, (source, target) in enumerate([(one, other), (other, one), (one, other)], 1):
            if count == 3:
                tool("standby", "--reset", target.address)
                check(is_fenced(target), "a reset has lifted the fence")
            with service([source], [target], replacing(target)) as running:
                running.wait_for()
                equal(source.call("INCR", "moves"), count)
                promote(target)
                running.finish()
            equal((is_fenced(source), is_fenced(target)), (True, False))
        tool("standby", "--unfence", one.address)
        equal(one.call("INCR", "moves"), 4)


@scenario(only_marline=True, seconds=180)
def a_late_service_does_not_fence_the_site_to_which_the_application_has_moved_back():
    with durable() as one, durable() as other, Tunnel(one) as tunnel:
        equal(one.call("SET", "key", 1), "OK")
        copy_once([tunnel], other)
        tunnel.__exit__()
        contains(promote(other), "not fenced yet")
        with service([other], [one], replacing(one)) as running:
            running.wait_for()
            promote(one)
            running.finish()
        with Tool("standby", one.address, url(other)) as late:
            late.finish()
        equal(one.call("SET", "key", 2), "OK")


@scenario(only_marline=True, seconds=120, counts_writes=True)
def a_repeated_promotion_reports_no_fence_that_was_lifted():
    with durable() as source, durable() as target, service([source], [target]) as running:
        running.wait_for()
        contains(promote(target), "is fenced")
        running.finish()
        tool("standby", "--unfence", source.address)
        contains(promote(target), "was fenced at that time")
        check(not is_fenced(source), "the source is fenced again")


@scenario(only_marline=True, seconds=180, counts_writes=True)
def the_last_standby_of_a_chain_is_promoted_after_the_one_before_it():
    with durable() as first, durable() as middle, durable() as last, service([first], [middle]) as upper:
        upper.wait_for()
        with service([middle], [last]) as lower:
            lower.wait_for()
            contains(promote(last, code=1), "cannot fence it")
            equal(first.call("SET", "key", "late"), "OK")
            contains(promote(middle), "is fenced")
            upper.finish()
            contains(promote(last), "is fenced")
            lower.finish()
        equal([is_fenced(it) for it in (first, middle, last)], [True, True, False])
        equal(last.call("GET", "key"), b"late")
