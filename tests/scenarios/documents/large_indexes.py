"""Indexes with many documents: their deletion, their memory, and writes that outrun them."""

import itertools
import random

from support import caps, moves
from support.balancer import Balancer
from support.cluster import Cluster
from support.deployment import Error, expect, has_reply, info, pipeline, script, transaction
from support.harness import check, equal, scenario
from support.resp import encode
from support.server import Server, eventually

CREATE = "FT.CREATE h PREFIX 1 cache: SCHEMA n NUMERIC t TEXT"
COUNT = "FT.SEARCH h * LIMIT 0 0"
DROP = "FT.DROPINDEX h DD"
NO_INDEX = Error("Unknown index name")
# They are no documents.
KEPT = ["SET cache:string 1", "HSET cache:invalid n x", "JSON.SET cache:json $ 1", "HSET other n 1"]


def write(client, numbers, words=1):
    """Writes documents with words of their own, and returns the replies."""
    texts = (random.Random(n).randbytes(4 * words).hex(" ", 4) for n in numbers)
    return pipeline(client, *[("HSET", f"cache:h{n}", "n", n, "t", t) for n, t in zip(numbers, texts, strict=True)])


def fill(client, count, words=1):
    for start in range(0, count, 500):
        equal(set(write(client, range(start, start + 500), words)) - {0, 1, 2}, set())


def fill_up(client, words):
    """Writes documents until the node rejects one."""
    for start in itertools.count(0, 50):
        if Error("OOM") in write(client, range(start, start + 50), words):
            return


def found(client):
    """The reply to COUNT, however long the index takes."""
    while (reply := client.call(*COUNT.split(), "TIMEOUT", 10_000)) == Error("Timeout"):
        pass
    return reply


def field(node, name):
    return int(info(node)[name])


@scenario(seconds=120)
def other_clients_write_while_the_documents_of_an_index_are_deleted(deployment):
    client, other, sizes = deployment.connect(), deployment.connect(), set()
    pipeline(client, CREATE, *KEPT, "ACL SETUSER reader on nopass %R~* +@all")
    fill(client, 30_000)
    expect(deployment.connect(), ("AUTH reader any", "OK"), (DROP, Error("NOPERM")), (COUNT, [30_000]))
    client.send(b"".join(encode(it.split()) for it in (DROP, CREATE, "HSET cache:h1 n 1")))
    while not has_reply(client):
        sizes.add(transaction(other, "HINCRBY other n 1", "DBSIZE")[1])
    equal([client.read_reply() for _ in range(3)], ["OK", "OK", 1])
    check(any(1000 < it < 29_000 for it in sizes), f"the other client has waited: {sizes}")
    expect(client, (COUNT, [1]), ("DBSIZE", len(KEPT) + 1))
    fill(client, 1000)
    equal(transaction(client, DROP, "DBSIZE"), ["OK", len(KEPT)])


@scenario(seconds=120)
def a_deletion_ends_before_its_error_if_its_alias_changes(deployment):
    client, admin = deployment.connect(), deployment.connect(deployment.leader)
    pipeline(admin, CREATE, *KEPT, "FT.CREATE new PREFIX 1 other SCHEMA n NUMERIC")
    for change, error in [("FT.ALIASUPDATE a new", Error("index has changed")), ("FT.ALIASDEL a", NO_INDEX)]:
        fill(client, 30_000)
        expect(admin, ("FT.ALIASUPDATE a h", "OK"))
        client.send(encode(["FT.DROPINDEX", "a", "DD"]))
        while admin.call("DBSIZE") > 30_000:
            pass
        expect(admin, (change, "OK"))
        equal(client.read_reply(), error)
        fill(client, 5000)
        equal(client.call("EXISTS", "other", *(f"cache:h{n}" for n in range(5000))), 5001)


@scenario(seconds=120)
def a_large_document_needs_memory_only_for_its_indexed_values():
    with Server(prefix=caps.ulimit("data", 256)) as node, node.connect() as client:
        expect(client, ('JSON.SET a $ {"n":1,"rest":[]}', "OK"))
        for number in range(20):
            equal(client.call("JSON.ARRAPPEND", "a", "rest", f'"{"x" * 1_000_000}"'), number + 1)
        expect(client, ("FT.CREATE h ON JSON SCHEMA $.n NUMERIC", "OK"), (COUNT, [1]))
        expect(client, ("FT.ALTER h SCHEMA ADD $.rest[*] TEXT", "OK"), (COUNT, [1]))
        expect(client, (DROP, "OK"), ("DBSIZE", 0))


@scenario(seconds=120)
def the_deletion_of_documents_continues_after_a_failover():
    with Cluster() as cluster, Balancer(cluster.nodes) as balancer, balancer.connect() as client:
        leader = cluster.busiest_leader()
        pipeline(client, CREATE, *KEPT)
        fill(client, 50_000)
        with leader.connect() as admin:
            client.send(encode(DROP.split()))
            while (size := admin.call("DBSIZE")) > 50_000:
                pass
            leader.kill()
        check(size > 1000, "the deletion has ended before the failover")
        equal(client.read_reply(), "OK")
        expect(client, ("DBSIZE", len(KEPT)), (COUNT, NO_INDEX))


@scenario(seconds=180)
def documents_are_deleted_in_all_shards_during_a_move_and_after_it():
    with Cluster() as cluster, cluster.nodes[1].connect() as client:
        node = cluster.nodes[0]
        pipeline(client, CREATE, *KEPT)
        moves.fill(node)
        fill(client, 20_000)
        moves.hold(node)
        moves.set_rate(node, 100_000)
        expect(client, (DROP, "OK"), ("DBSIZE", len(KEPT) + len(moves.KEYS)))
        moves.finish(node)
        fill(client, 20_000)
        equal(pipeline(client, CREATE, DROP, CREATE), ["OK"] * 3)
        expect(client, ("DBSIZE", len(KEPT) + len(moves.KEYS)))
        fill(client, 5000)
        expect(client, (COUNT, [5000]))
        moves.check_keys(node)


@scenario(seconds=120)
def eviction_counts_the_index_and_keeps_the_documents_that_fit(deployment):
    client, leader = deployment.connect(), deployment.leader
    fill(client, 6000, 100)
    plain = field(leader, "used_memory_dataset")
    expect(client, (CREATE, "OK"))
    equal(found(client), [6000])
    indexed = field(leader, "used_memory_dataset")
    check(indexed > 2 * plain, f"{plain} bytes without the index, and {indexed} with it")
    deployment.configure("maxmemory-policy", "allkeys-random")
    deployment.configure("maxmemory", indexed * 2 // 3)
    eventually(lambda: field(leader, "used_memory_dataset") <= indexed * 2 // 3, "nothing is evicted")
    # A quarter of maxmemory may be taken by other things.
    sizes = [client.call("DBSIZE")]
    for start in range(6000, 12_000, 100):
        equal(set(write(client, range(start, start + 100), 100)), {2})
        sizes.append(client.call("DBSIZE"))
    check(min(sizes) > 2000 and max(sizes) < 5500, f"documents: {sizes}")
    count, size = transaction(client, COUNT, "DBSIZE")
    equal(count, [size])
    return f"{min(sizes)} to {max(sizes)} documents"


@scenario(seconds=120)
def a_node_at_maxmemory_rejects_writes_and_has_its_index_after_a_restart(tmp_path):
    options = {"options": ["--maxmemory", "24mb"], "data": tmp_path / "data"}
    with Server(**options) as node, node.connect() as client:
        expect(client, (CREATE, "OK"))
        fill_up(client, 100)
        size = client.call("DBSIZE")
        expect(client, (COUNT, [size]))
        check(field(node, "used_memory_dataset") < 28 << 20, "the index exceeds maxmemory")
    with Server(**options) as node, node.connect() as client:
        equal(found(client), [size])
        expect(client, (DROP, "OK"))
        eventually(lambda: client.call("SET", "a", 1) == "OK", "the memory is not freed")


@scenario(seconds=240)
def an_index_that_exceeds_the_memory_of_the_process_fails_and_can_be_dropped():
    with Server(prefix=caps.ulimit("data", 256)) as node, node.connect() as client:
        # The build continues while the documents are deleted.
        client.socket.settimeout(240)
        fill_up(client, 1000)
        pipeline(client, *[f"DEL cache:h{n}" for n in range(2000)])
        eventually(lambda: client.call(*CREATE.split()) == "OK", "the memory is not freed")
        too_large = Error("OOM the index does not fit")
        equal(found(client), too_large)
        expect(client, ("HSET cache:new n 1", Error("OOM")), ("HGET cache:h2000 n", b"2000"))
        equal(transaction(client, COUNT), [too_large])
        expect(client, (DROP, "OK"), ("DBSIZE", 0))
        eventually(lambda: client.call(*CREATE.split()) == "OK", "the memory is not freed")
        fill_up(client, 1000)
        expect(client, (COUNT, [client.call("DBSIZE")]))


@scenario()
def cursors_are_client_memory_and_have_its_limit(server):
    with server.connect() as client:
        expect(client, (CREATE, "OK"))
        fill(client, 1000, 100)
        expect(client, ("CONFIG SET maxmemory-clients 2mb", "OK"))
        aggregate = "FT.AGGREGATE h * LOAD * WITHCURSOR COUNT 1"
        # The later ones keep only keys.
        (_, cursor), *later = pipeline(client, *[aggregate] * 50)
        equal([later[0][0][0], later[-1]], [1000, Error("OOM the cursors")])
        check(field(client, "mem_clients_normal") > 900_000, "the cursor is not counted")
        expect(client, (f"FT.CURSOR DEL h {cursor}", "OK"))
        equal(client.call(*aggregate.split())[0][0], 1000)


@scenario(seconds=120)
def writes_wait_for_a_long_tail(deployment):
    """With this maxmemory, a build has about 1,000 of these documents."""
    client, other, backlogs = deployment.connect(), deployment.connect(), []
    deployment.configure("maxmemory", "64mb")
    expect(client, (CREATE, "OK"), (COUNT, [0]))

    def watch(number):
        expect(other, ("INCR counter", number + 1))
        backlogs.append(field(deployment.leader, "marline_search_backlog"))

    with moves.repeating(watch):
        fill(client, 8000, 100)
    check(max(backlogs) < 3500, f"a backlog of {max(backlogs)}")
    expect(client, (COUNT, [8000]))


@scenario(seconds=120)
def a_query_is_answered_while_each_pipeline_exceeds_one_build(server):
    with server.connect() as client, server.connect() as writer:
        expect(client, ("CONFIG SET maxmemory 24mb", "OK"), (CREATE, "OK"), (COUNT, [0]))
        # These keys are captured in one turn.
        commands = [("HSET", f"cache:{n}", "t", "some word " * 100) for n in range(1000)]
        transaction(writer, *commands)
        with moves.repeating(lambda _: equal(transaction(writer, *commands), [0] * 1000)):
            expect(client, *[(COUNT, [1000])] * 5)


@scenario(seconds=120)
def a_query_after_one_huge_write_is_complete(server):
    """The first write is captured in slices. After the second, the index is scanned again."""
    with server.connect() as client:
        expect(client, (CREATE, "OK"), (COUNT, [0]))
        for count in (20_000, 170_000):
            client.call(*script("for n = 1, ARGV[1] do redis.call('HSET', 'cache:' .. n, 'n', ARGV[1]) end", count))
            equal(found(client), [count])
            equal(client.call("FT.SEARCH", "h", f"@n:[{count} {count}]", "LIMIT", 0, 0), [count])


@scenario(seconds=120)
def thousands_of_indexes_with_nested_prefixes_get_their_own_keys(server):
    numbers = range(2000)
    with server.connect() as client:
        pipeline(client, *[f"HSET t{n} n 1" for n in numbers[::2]])
        pipeline(client, *[f"FT.CREATE i{n} PREFIX 2 t{n}1 t{n} SCHEMA n NUMERIC" for n in numbers])
        pipeline(client, *[f"FT.DROPINDEX i{n}" for n in numbers[::3]], *[f"HSET t{n} n 1" for n in numbers[1::2]])
        for n in numbers[::7]:
            count = sum(str(it).startswith(str(n)) for it in numbers)
            expect(client, (f"FT.SEARCH i{n} * LIMIT 0 0", [count] if n % 3 else NO_INDEX))


@scenario(seconds=120)
def the_deletion_of_documents_continues_after_the_failover_of_a_lender():
    with Cluster(shards=3) as cluster:
        eventually(lambda: cluster.leader_of("0") is not cluster.leader_of("1"), "one node leads both shards")
        lender, client = cluster.leader_of("1"), cluster.leader_of("0").connect()
        pipeline(client, CREATE, *KEPT)
        fill(client, 60_000)
        before = int(lender.shards()["1"]["keys"])
        client.send(encode(DROP.split()))
        while (size := int(lender.shards()["1"]["keys"])) >= before:
            pass
        lender.kill()
        check(size > 1000, "the deletion has ended before the failover")
        equal(client.read_reply(), "OK")
        expect(client, ("DBSIZE", len(KEPT)), (COUNT, NO_INDEX))


@scenario(seconds=240)
def followers_with_limited_memory_have_their_index_after_a_failover():
    with Cluster(places=[("127.0.0.1", caps.ulimit("data", 256))] * 3) as cluster:
        leader = cluster.leader_of("0")
        with leader.connect() as client:
            expect(client, (CREATE, "OK"))
            fill_up(client, 1000)
            count = client.call("DBSIZE")
        leader.kill()
        for node in cluster.running():
            with node.connect() as client:
                equal(found(client), [count])
