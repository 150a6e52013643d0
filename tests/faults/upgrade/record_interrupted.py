"""Records clusters that were killed amid a loan or a move, for tests/rust/releases/interrupted.rs.

python3 tests/faults/upgrade/record_interrupted.py STATE COMMIT [BINARY]    writes tests/golden/releases/STATE-COMMIT

loan     one unit is committed but not returned to its lender, and another one holds a lock
move     a third of a prefix is spread
split    a move has put the keys of one tag into several shards, and has pinned a large key; only before protocol 20

The files are those of record.py. The replies are those of the same release, after it has started again.
"""

import pathlib
import shutil
import signal
import sys
import time

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[2]))

from faults.upgrade import release
from faults.upgrade.record import COLLECTIONS, HOST, Recording, checked
from support import moves
from support.cluster import Cluster
from support.server import eventually

# Few keys keep the recordings small. Each has its name as its value.
MOVED = [*(f"cache:{number}" for number in range(260)), *(f"{{cache:q}}{number}" for number in range(40))]
# Before protocol 20, a key above 16 MiB does not move. The log has only the command that creates it.
PINNED, PINNED_BYTES = "{cache:q}large", 17 << 20
# A key above 16 KiB is not copied to main: from format 6 on, its lender gets operations.
LARGE_BYTES = 20_000
# It moves one from the first key to the second, and then runs so many empty loops.
TRANSFER = "redis.call('DECR', KEYS[1]) redis.call('INCR', KEYS[2]) for _ = 1, tonumber(ARGV[1]) do end return 1"


def key_in(cluster, shard, name):
    keys = (f"{name}:{number}" for number in range(1000))
    return next(it for it in keys if cluster.shard_of(it) == str(shard))


def loops_per_second(node):
    loops, begun = 20_000_000, time.monotonic()
    checked(node.call("EVAL", "for _ = 1, tonumber(ARGV[1]) do end", 0, loops))
    return int(loops / (time.monotonic() - begun))


def wait_until_busy(main):
    """A script blocks its node only after all its lenders have granted their locks."""

    def is_busy():
        try:
            return main.call("PING", timeout=0.1) != "PONG"
        except TimeoutError:
            return True

    eventually(is_busy, "the script does not run", interval=0.005)


def interrupt_loans(cluster):
    """Returns the reads that show the outcome. Each node leads one of the three shards."""
    main, first_lender = cluster.leader_of("0"), cluster.leader_of("1")
    payer, returned, locked = (key_in(cluster, shard, "account") for shard in range(3))
    large = key_in(cluster, 1, "large")
    checked(main.call("MSET", payer, 100, returned, 0, locked, 0))
    checked(main.call("SETRANGE", large, LARGE_BYTES, "a"))
    with main.connect() as client:
        replies = client.pipeline([("MULTI",), ("APPEND", large, "b"), ("INCR", payer), ("EXEC",)])
        assert list(replies)[-1] == [LARGE_BYTES + 2, 101]
        loops = loops_per_second(main)
        # The lender's leader stops after its grant, and all nodes end before another one could be elected.
        client.send(f'EVAL "{TRANSFER}" 2 {payer} {returned} {loops // 3}\n'.encode())
        wait_until_busy(main)
        first_lender.process.send_signal(signal.SIGSTOP)
        assert client.read_reply() == 1
        client.send(f'EVAL "{TRANSFER}" 2 {payer} {locked} {loops * 100}\n'.encode())
        wait_until_busy(main)
        kill(cluster)
    return {
        f"MGET {payer} {returned} {locked}": [b"100", b"1", b"0"],
        f"GETRANGE {large} -2 -1": b"ab",
    }


def hold_move(cluster):
    node = cluster.nodes[0]
    checked(node.call("MSET", *(word for key in MOVED for word in (key, key))))
    moves.hold(node, size=16)
    return {"MGET " + " ".join(MOVED): [key.encode() for key in MOVED]}


def interrupt_move(cluster):
    reads = hold_move(cluster)
    cluster.wait_until_equal()
    kill(cluster)
    return reads


def split_tag(cluster):
    node = cluster.nodes[0]
    checked(node.call("SETRANGE", PINNED, PINNED_BYTES, "end"))
    reads = hold_move(cluster)
    moves.finish(node)
    assert [it["prefix"] for it in moves.report(node, "RANGES") if it["placement"] == "pinned"] == [PINNED]
    cluster.wait_until_equal()
    kill(cluster)
    return reads | {f"STRLEN {PINNED}": PINNED_BYTES + 3, f"GETRANGE {PINNED} -3 -1": b"end"}


# The shards of the new cluster, and what happens to it.
STATES = {"loan": (3, interrupt_loans), "move": (1, interrupt_move), "split": (1, split_tag)}


def kill(cluster):
    """No node may notice the end of another one."""
    for node in cluster.nodes:
        node.process.send_signal(signal.SIGSTOP)
    for node in cluster.nodes:
        node.kill()


def record(state, recording):
    shards, interrupt = STATES[state]
    cluster = Cluster(places=[(HOST, ())] * 3, shards=shards, secret="5e" * 32)
    for node in cluster.nodes:
        node.binary = recording.binary
    recording.cases = COLLECTIONS
    with cluster:
        recording.fill(cluster.nodes)
        expected = interrupt(cluster)
        for node in cluster.nodes:
            recording.keep(node.data, f"node-{node.number}")
            node.launch()
        cluster.wait_until_ready()
        with cluster.nodes[0].connect() as client:
            for line, reply in expected.items():
                assert client.call(*line.split()) == reply, line
            reads = recording.folder / "reads.txt"
            reads.write_text("".join(f"{line}\n" for line in expected) + reads.read_text())
            client.send(reads.read_bytes())
            recording.replies = {client.read_to_end()}
    recording.save()


def main():
    if len(sys.argv) not in (3, 4) or sys.argv[1] not in STATES:
        sys.exit(__doc__)
    state, commit = sys.argv[1:3]
    binary = str(pathlib.Path(sys.argv[3]).resolve()) if sys.argv[3:] else release.build(commit)
    folder = release.ROOT / "tests/golden/releases" / f"{state}-{commit}"
    shutil.rmtree(folder, ignore_errors=True)
    folder.mkdir(parents=True)
    record(state, Recording(binary, folder))


if __name__ == "__main__":
    main()
