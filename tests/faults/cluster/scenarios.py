"""Faults of a cluster under load. Each scenario ends without load: all replicas are equal, and every acknowledged write
is on all of them. It returns figures. `shards`: the number of shards of the cluster."""

import contextlib
import itertools
import os
import pathlib
import random
import shutil
import signal
import time

from faults.cluster.load import OK, REJECTIONS, Load, outcome, read_values
from support import hosts
from support.cluster import Cluster
from support.harness import Skip, check, equal
from support.resp import ErrorReply, encode
from support.server import patience

WORDS = (pathlib.Path("/usr/share/dict/american-english-huge"), pathlib.Path("/usr/share/dict/words"))
WORDS_MAX = 100_000
WRITE_SECONDS = 60
# A command gives up after 10 s without a leader.
DEADLINE_SECONDS = 15


def write_all(node, values):
    """Sets {key: value}; retries writes that were not acknowledged, and returns the number of retried batches."""
    keys, retries, deadline = list(values), 0, time.monotonic() + patience(WRITE_SECONDS)
    for start in range(0, len(keys), 1000):
        batch = keys[start:start + 1000]
        while True:
            replies = []
            # A client is disconnected if the outcome of its write is unknown.
            with contextlib.suppress(ConnectionError), node.connect() as connection:
                for reply in connection.pipeline([("SET", key, values[key]) for key in batch]):
                    replies.append(reply)
            batch = [key for key, reply in itertools.zip_longest(batch, replies) if reply is None or outcome(reply) != OK]
            if not batch:
                break
            check(time.monotonic() < deadline, f"{len(batch)} keys could not be written through {node}: {replies[-1:]}")
            retries += 1
            time.sleep(0.1)
    return retries


def check_not_stale(node, key, reply):
    """The reply to a GET of a key that was overwritten with "new" through another node."""
    check(reply == b"new" or isinstance(reply, ErrorReply) and reply.startswith(REJECTIONS),
          f"GET {key} from {node}: {reply}, after it was overwritten through another node")


def killed_leader_rejoins_without_losing_writes(seed, shards):
    """kill -9 of the leader of a busy shard under load, twice."""
    with Cluster(shards=shards) as cluster:
        with Load(cluster, seed) as load:
            for _ in range(2):
                load.run(1.5)
                leader = cluster.busiest_leader()
                leader.kill()
                load.run(3)
                leader.launch()
                cluster.wait_until_caught_up()
        return load.check_cluster(cluster)


def paused_leader_serves_no_stale_reads(seed, shards):
    """SIGSTOP of a leader for 3 s under load. Other nodes lead its shards before it continues."""
    reads = 0
    with Cluster(shards=shards) as cluster:
        with Load(cluster, seed) as load:
            for attempt in range(2):
                load.run(1)
                reads += read_after_pause(cluster, cluster.busiest_leader(), f"pause:{attempt}")
                load.run(1)
                cluster.wait_until_caught_up()
        return f"{load.check_cluster(cluster)}, {reads} reads sent to a paused leader"


def read_after_pause(cluster, leader, prefix):
    """Overwrites keys of a paused leader through another node; the leader must not return the old values when it
    continues. Returns the number of reads."""
    shards = {shard for shard, node in cluster.leaders().items() if node is leader}
    keys = [key for key in (f"{prefix}:{n}" for n in range(200)) if cluster.shard_of(key) in shards]
    check(keys, f"{leader} leads no shard of 200 keys")
    other = next(node for node in cluster.nodes if node is not leader)
    write_all(leader, dict.fromkeys(keys, "old"))
    leader.process.send_signal(signal.SIGSTOP)
    connections = []
    try:
        start = time.monotonic()
        write_all(other, dict.fromkeys(keys, "new"))
        for key in keys:
            connection = leader.connect()
            connection.send(encode(("GET", key)))
            connections.append(connection)
        time.sleep(max(0.0, start + 3 - time.monotonic()))
    finally:
        leader.process.send_signal(signal.SIGCONT)
    for key, connection in zip(keys, connections):
        with connection:
            check_not_stale(leader, key, connection.read_reply())
    return len(keys)


def rolling_restart_loses_no_write(seed, shards):
    """SIGTERM of one node after another under load."""
    with Cluster(shards=shards) as cluster:
        with Load(cluster, seed) as load:
            for node in cluster.nodes:
                load.run(1)
                equal(node.terminate(), 0, f"exit code of {node} after SIGTERM")
                load.run(0.5)
                node.launch()
                cluster.wait_until_caught_up()
        return load.check_cluster(cluster)


def node_without_data_is_restored_by_the_others(seed, shards):
    """A node is killed and its data directory removed under load. Once restored, it replaces another killed node."""
    with Cluster(shards=shards) as cluster:
        with Load(cluster, seed) as load:
            load.run(1.5)
            leader = cluster.busiest_leader()
            leader.kill()
            shutil.rmtree(leader.data)
            load.run(1)
            leader.launch()
            start = time.monotonic()
            cluster.wait_until_fully_replicated()
            seconds = time.monotonic() - start
            other = next(node for node in cluster.nodes if node is not leader)
            other.kill()
            load.run(2)
            other.launch()
            cluster.wait_until_caught_up()
        return f"{load.check_cluster(cluster)}, restored after {seconds:.1f} s"


def word_list_is_complete_after_a_node_was_down(seed, shards):
    """Words are written through node 1 while node 2 is killed and restarted, and read through node 3."""
    source = next((path for path in WORDS if path.exists()), None)
    if not source:
        raise Skip(f"there is no {WORDS[0]}: scripts/install installs it")
    words = source.read_text(encoding="utf-8").split()
    words = random.Random(seed).sample(words, min(len(words), WORDS_MAX))
    lengths, retries = {word: b"%d" % len(word) for word in words}, 0
    with Cluster(shards=shards) as cluster:
        first, second, third = cluster.nodes
        for part in range(10):
            if part == 3:
                second.kill()
            if part == 7:
                second.launch()
            retries += write_all(first, {word: lengths[word] for word in words[part::10]})
        cluster.wait_until_caught_up()
        values = read_values(third, words)
        wrong = [word for word in words if values.get(word) != lengths[word]]
        check(not wrong, f"{len(wrong)} words are missing or wrong on node 3: {wrong[:5]}")
        cluster.wait_until_equal()
        equal(second.key_count(), len(words), "keys on node 2")
    return f"{len(words)} words, {retries} batches retried"


def commands_fail_without_a_majority(seed, shards):
    """Two of three nodes are killed: all commands fail within 15 s. Writes succeed again when one node is back."""
    with Cluster(["--unknown-outcome", "error"], shards=shards) as cluster:
        with Load(cluster, seed) as load:
            load.run(1.5)
        first, second, third = cluster.nodes
        keys = [f"minority:{n}" for n in range(32)]
        second.kill()
        third.kill()
        start = time.monotonic()
        commands = [command for key in keys for command in (("SET", key, 1), ("GET", key))]
        with first.connect(patience(DEADLINE_SECONDS)) as connection:
            for command, reply in zip(commands, connection.pipeline(commands)):
                expected = REJECTIONS if command[0] == "GET" else (*REJECTIONS, "UNKNOWN")
                check(isinstance(reply, ErrorReply) and reply.startswith(expected), f"{command}: {reply}")
        seconds = time.monotonic() - start
        second.launch()
        cluster.wait_until_caught_up()
        write_all(first, dict.fromkeys(keys, 2))
        third.launch()
        figures = load.check_cluster(cluster)
        for node in cluster.nodes:
            equal(read_values(node, keys), dict.fromkeys(keys, b"2"), f"keys through {node}")
    return f"{figures}, commands failed after {seconds:.1f} s"


def increments_are_applied_exactly_once(seed, shards):
    """INCR through every node while nodes are killed at random."""
    rng = random.Random(seed)
    with Cluster(shards=shards) as cluster:
        with Load(cluster, seed) as load:
            # A slow machine needs more than five kills for enough increments.
            for kills in range(50):
                if kills >= 5 and sum(map(len, list(load.model.counters.values()))) >= 200:
                    break
                load.run(rng.uniform(0.3, 1))
                node = rng.choice(cluster.nodes)
                node.kill()
                load.run(rng.uniform(0, 2))
                node.launch()
                cluster.wait_until_caught_up()
        figures = load.check_cluster(cluster)
        increments = sum(map(len, load.model.counters.values()))
        check(increments >= 200, f"only {increments} INCRs were acknowledged: too few for a test")
    return f"{figures}, {increments} increments"


def partitioned_leader_serves_no_stale_reads(seed, shards):
    """Under load, a leader is isolated from the other nodes; later the packets that a follower sends are dropped."""
    if hosts.HUB not in os.environ:
        return hosts.run_in_hub("partitioned_leader_serves_no_stale_reads", seed, shards)
    with hosts.Network(3) as network, Cluster(["--insecure"], network.places(), shards, secret="partition" * 4) as cluster:
        with Load(cluster, seed) as load:
            load.run(1)
            leader = cluster.busiest_leader()
            load.run(0.5)
            network.isolate(leader.number)
            load.run(4)
            replies = read_overwritten(cluster, leader)
            network.heal()
            cluster.wait_until_caught_up()
            load.run(1)
            leader = cluster.busiest_leader()
            follower = next(node for node in cluster.nodes if node is not leader)
            network.drop_outgoing(follower.number)
            load.run(3)
            network.heal()
            cluster.wait_until_caught_up()
        return f"{load.check_cluster(cluster)}, {replies} replies of an isolated leader"


def read_overwritten(cluster, isolated):
    """Overwrites keys through the majority and reads them from the isolated node; returns the number of replies. It may
    delay them until the partition ends, so a timeout is no failure."""
    other = next(node for node in cluster.nodes if node is not isolated)
    keys, count = [f"partition:{n}" for n in range(40)], 0
    with other.connect() as connection:
        replies = list(connection.pipeline([("SET", key, "new") for key in keys]))
    written = [key for key, reply in zip(keys, replies) if outcome(reply) == OK]
    check(written, f"the majority acknowledged none of {len(keys)} writes: {replies[0]}")
    for key in written:
        try:
            reply = isolated.call("GET", key, timeout=0.05)
        except OSError:
            continue
        count += 1
        check_not_stale(isolated, key, reply)
    return count


ALL = [killed_leader_rejoins_without_losing_writes, paused_leader_serves_no_stale_reads, rolling_restart_loses_no_write,
       node_without_data_is_restored_by_the_others, word_list_is_complete_after_a_node_was_down,
       commands_fail_without_a_majority, increments_are_applied_exactly_once, partitioned_leader_serves_no_stale_reads]
