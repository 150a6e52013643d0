"""Copies of a node whose clients write meanwhile: its snapshot has their keys between the parts of large ones."""

from support.copying import tool
from support.harness import equal, run, scenario
from support.moves import repeating
from support.server import Server

SMALL = 20_000
ELEMENTS = [b"%09d" % number * 100 for number in range(2_000)]


def fill(node):
    for number in range(8):
        equal(node.call("RPUSH", f"large:{number}", *ELEMENTS), len(ELEMENTS))
    node.call("EVAL", "for n = 1, ARGV[1] do redis.call('RPUSH', n, 'small') end", 0, SMALL)


def rewriting(node):
    """Writes the small lists, which keep their contents."""
    script = "for n = ARGV[1] + 1, ARGV[1] + 20 do redis.call('LSET', n, 0, 'small') end"
    return repeating(lambda run: node.call("EVAL", script, 0, 20 * run % SMALL))


@scenario(only_marline=True, quick=True)
def large_collections_stay_whole_in_rdb_files_and_imported_backups(tmp_path):
    with Server(data="data") as node:
        fill(node)
        with rewriting(node):
            run("redis-cli", "-p", node.port, "--rdb", tmp_path / "dump.rdb")
            tool("backup", node.address, tmp_path / "backup")
    lengths = []
    for file in ("dump.rdb", "backup"):
        with Server() as copy:
            tool("import", "-p", copy.port, tmp_path / file)
            lengths.append([copy.call("LLEN", f"large:{number}") for number in range(8)])
            equal(copy.call("DBSIZE"), SMALL + 8)
    equal(lengths, [[len(ELEMENTS)] * 8] * 2)
