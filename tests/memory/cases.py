"""The cases of the memory test: those of the benchmarks, further ones, and the commands that have none.

The notation is that of scripts/benchmarks/command_cases.py, and data.py has the keys. `{value}` is a long argument.
"""

import collections
import dataclasses
import functools
import shlex
import sys

from support.server import ROOT

sys.path.append(str(ROOT / "scripts/benchmarks"))

import command_cases  # noqa: E402

# The cases of the benchmarks touch a few elements of a key. These reach whole values, or keys that they do not name.
FAR_REACHING = """
    SET {k} {value} | APPEND {k} {value} | RPUSH list {value} | HSET hash {m} {value} | ECHO {value}
    XADD events * field {value} | PUBLISH c {value} | GETRANGE {k} 1 -1 | DUMP {k} | DUMP stream | DUMP json
    LRANGE list 0 -1 | LPOP list 1000000 | LREM list 0 {m} | SPOP set 1000000 | SRANDMEMBER set -1000
    HRANDFIELD hash -1000 WITHVALUES | ZRANGE zset 0 -1 | ZRANGESTORE copy zset 0 -1 | ZREMRANGEBYRANK zset 1 -1
    XRANGE stream - + | XREADGROUP GROUP g c STREAMS stream > | XTRIM stream MINID ~ 12 | XINFO STREAM stream FULL
    SORT list ALPHA STORE copy | SORT numbers BY string:* ALPHA | SORT numbers GET string:* STORE copy
    SORT_RO numbers BY string:* ALPHA | SORT_RO numbers GET hash:*->{m} | KEYS *
"""

# The commands that the benchmarks leave out.
UNMEASURED = """
    CAS {k} other new | FLUSHALL | SAVE | DEBUG OBJECT hash | MEMORY STATS | MEMORY DOCTOR | MEMORY PURGE
    JSON.ARRAPPEND json $.tags 1 | JSON.ARRINDEX json $.tags 1 | JSON.ARRINSERT json $.ballast 0 1 | JSON.RESP json
    JSON.ARRLEN json $.tags | JSON.ARRPOP json $.ballast 0 | JSON.ARRTRIM json $.ballast 1 -1 | JSON.GET json $..*
    JSON.CLEAR json $.ballast | JSON.DEL json $.ballast | JSON.FORGET json $.name | JSON.MERGE json $ {json}
    JSON.MGET json $ | JSON.MSET json $.id 1 | JSON.NUMINCRBY json $.id 1 | JSON.NUMMULTBY json $.id 1
    JSON.NUMPOWBY json $.id 1 | JSON.OBJKEYS json | JSON.OBJLEN json | JSON.SET json $.new {json} | JSON.TYPE json
    JSON.STRAPPEND json $.ballast[*] '"x"' | JSON.STRLEN json $.name | JSON.TOGGLE json $.done | JSON.DEBUG MEMORY json
    BF.ADD bloom {m} | BF.CARD bloom | BF.DEBUG bloom | BF.EXISTS bloom {m} | BF.INFO bloom | BF.INSERT bloom ITEMS {m}
    BF.MADD bloom {m} | BF.MEXISTS bloom {m} | DEL bloom ; BF.RESERVE bloom 0.01 {bytes} | BF.SCANDUMP bloom 1
    CF.ADD cuckoo {m} | CF.ADDNX cuckoo {m} | CF.COMPACT cuckoo | CF.COUNT cuckoo {m} | CF.DEBUG cuckoo | CF.INFO cuckoo
    CF.DEL cuckoo {m} | CF.EXISTS cuckoo {m} | CF.INSERT cuckoo ITEMS {m} | CF.INSERTNX cuckoo ITEMS {m}
    CF.MEXISTS cuckoo {m} | DEL cuckoo ; CF.RESERVE cuckoo {bytes} | CF.SCANDUMP cuckoo 1
    CMS.INCRBY sketch {m} 1 | CMS.INFO sketch | DEL sketch ; CMS.INITBYDIM sketch {bytes} 1 | CMS.QUERY sketch {m}
    DEL sketch ; CMS.INITBYPROB sketch 0.0001 0.01 | CMS.MERGE sketch 1 sketch
    TOPK.ADD top {m} | TOPK.COUNT top {m} | TOPK.INCRBY top {m} 1 | TOPK.INFO top | TOPK.LIST top | TOPK.QUERY top {m}
    DEL top ; TOPK.RESERVE top 10 10000 5 0.9
    TDIGEST.ADD digest 1 | TDIGEST.BYRANK digest 1 | TDIGEST.BYREVRANK digest 1 | TDIGEST.CDF digest 1
    DEL digest ; TDIGEST.CREATE digest | TDIGEST.INFO digest | TDIGEST.MAX digest | TDIGEST.MERGE copy 1 digest
    TDIGEST.MIN digest | TDIGEST.QUANTILE digest 0.5 | TDIGEST.RANK digest 1 | TDIGEST.RESET digest
    TDIGEST.REVRANK digest 1 | TDIGEST.TRIMMED_MEAN digest 0.1 0.9
    FT.SUGADD words {m} 1 | FT.SUGDEL words {m} | FT.SUGGET words ~ WITHPAYLOADS | FT.SUGLEN words
    FT.CREATE second PREFIX 1 hash: SCHEMA {m} TEXT ; FT.SEARCH second * | FT.DROPINDEX index DD | FT.DROP index
    FT.ALTER index SCHEMA ADD new TEXT ; FT.SEARCH index * | FT.SEARCH index * LIMIT 0 10000 | FT.INFO index
    FT.AGGREGATE index * LOAD * SORTBY 1 @tag | FT.TAGVALS index tag | FT.SPELLCHECK index word
    FT.PROFILE index SEARCH QUERY * LIMIT 0 10000 | FT.SYNUPDATE index group one two ; FT.SYNDUMP index
"""

# Commands without a case. A name also stands for those of its subcommands that have none.
REASONS = {
    "they touch no key": "acl asking auth client command commandlog config ft._definitions ft._list ft.aliasadd "
    "ft.aliasdel ft.aliasupdate ft.config ft.dictadd ft.dictdel ft.dictdump ft.explain ft.explaincli function help "
    "hotkeys latency memory|malloc-stats module monitor quit readonly readwrite script sentinel slowlog table",
    "they administer nodes, or only nodes send them": "cluster debug failover key repl replconf shutdown",
    "they take a snapshot, as SAVE and the tool `backup` do": "backup bgrewriteaof bgsave sync",
    "their arguments come from an earlier reply": "bf.loadchunk cf.loadchunk ft.cursor",
    "they need another server or configuration": "clusterscan ft.hybrid migrate object|freq sql",
}


@dataclasses.dataclass(frozen=True)
class Case:
    """A line of commands. Its name has those of the commands, and a number from the second such line on."""

    name: str
    line: str

    @functools.cached_property
    def commands(self):
        return [shlex.split(command) for command in self.line.split(" ; ")]


def all_cases():
    texts = [*command_cases.SIZED.values(), *command_cases.PLAIN.values(), FAR_REACHING, UNMEASURED]
    seen = collections.Counter()
    for line in (line for text in texts for line in command_cases.lines(text)):
        name = "+".join(dict.fromkeys(command.split()[0].lower() for command in line.split(" ; ")))
        seen[name] += 1
        yield Case(name if seen[name] == 1 else f"{name}-{seen[name]}", line)


CASES = {case.name: case for case in all_cases()}


def commands_without_case(names):
    """Those of the names of COMMAND LIST that have neither a case nor a reason."""
    commands = [words for case in CASES.values() for words in case.commands]
    covered = {"|".join(words[:length]).lower() for words in commands for length in (1, 2)}
    exempt = {name for names in REASONS.values() for name in names.split()}
    missing = set(names) - covered - exempt
    return sorted(name for name in missing if name.split("|")[0] not in exempt and not name.endswith("|help"))
