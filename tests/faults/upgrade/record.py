"""Records what a release writes and offers in tests/golden/releases/COMMIT, for the Rust tests in tests/releases.

python3 tests/faults/upgrade/record.py COMMIT [BINARY]
python3 tests/faults/upgrade/record.py format-8 BINARY    only single/ and its backup, with documents and indexes
python3 tests/faults/upgrade/record.py format-9 BINARY    the same with filters and sketches
python3 tests/faults/upgrade/record.py format-10 BINARY   the same with suggestions, synonyms and dictionaries
python3 tests/faults/upgrade/record.py format-11 BINARY   the same with cold values, from a build for tests
python3 tests/faults/upgrade/record.py format-12 BINARY   the same with chunks of lists and streams
python3 tests/faults/upgrade/record.py format-13 BINARY   the same with cold hashes whose fields expire

single/ encrypted/ node-1/ ...   data directories after kill -9: half of the keys in snapshots, half in the log
*.backup, keyring                a backup of each; the keys of the encrypted one, which protect nothing else
sizes.txt                        the length of each of these files: they are stored without their trailing zeros
reads.txt, replies.resp          commands that read all data, and the replies of the release
names.txt                        its flags, options, commands, reply fields, routes and metrics
"""

import json
import pathlib
import re
import shutil
import subprocess
import sys
import urllib.request

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[2]))

from faults.upgrade import release
from support.cluster import Cluster
from support.resp import ErrorReply
from support.server import Server, eventually

# The stored cluster map makes nodes connect to this address, on which no test listens.
HOST = "127.0.0.25"
FUTURE_MS = 4102444800000
LIBRARY = "#!lua name=golden\nredis.register_function('answer', function() return 42 end)"
REPORTS = ["INFO ALL", "CLIENT INFO", "HELLO", "REPL STATUS", "REPL DIGEST"]


def repeat(template, count):
    return " ".join(template.format(number) for number in range(count))


# Writes, and the reads that show their result. `@` is a prefix of the keys.
STRINGS = [
    ([f"SET @{number} v{number}" for number in range(150)], ["MGET " + repeat("@{}", 150)]),
    ([r'SET @binary "\x00\xff\r\n"', 'SET @empty ""'], ["MGET @binary @empty"]),
    (["INCRBY @int 41", "INCR @int", "INCRBYFLOAT @float 1.5"], ["MGET @int @float", "OBJECT ENCODING @int"]),
    (["SETRANGE @long 70000 end", "APPEND @long !"], ["STRLEN @long", "GETRANGE @long -6 -1"]),
    (["SETBIT @bits 9 1", "BITFIELD @bits INCRBY u8 16 200"], ["GET @bits"]),
    ([f"SET @expiring v PXAT {FUTURE_MS}", "SET @gone v", "DEL @gone"], ["PEXPIRETIME @expiring", "EXISTS @gone"]),
    (["MULTI", "SET {@}a 1", "RENAME {@}a {@}b", "EXEC"], ["MGET {@}a {@}b"]),
]
COLLECTIONS = [
    (["HSET @hash a 1 b 2 c 3", "HDEL @hash c", "HINCRBY @hash a 5"], ["HGETALL @hash"]),
    (["HSET @ttl a 1 b 2", f"HPEXPIREAT @ttl {FUTURE_MS} FIELDS 1 a"], ["HPEXPIRETIME @ttl FIELDS 2 a b"]),
    (["HSET @big-hash " + repeat("f{0} {0}", 150)], ["HMGET @big-hash " + repeat("f{}", 151)]),
    (["RPUSH @list a b c d", "BLPOP @list 1", "LSET @list 0 x"], ["LRANGE @list 0 -1"]),
    (["RPUSH @big-list " + repeat("{:060}", 150)], ["LLEN @big-list", "LRANGE @big-list 147 -1"]),
    (["SADD @set a b c", "SREM @set b", "SADD @ints 3 1 2"], ["SORT_RO @set ALPHA", "SMEMBERS @ints"]),
    (["SADD @big-set " + repeat("m{}", 150)], ["SORT_RO @big-set ALPHA"]),
    (["ZADD @zset 1.5 a -inf b 3 c", "ZPOPMAX @zset"], ["ZRANGE @zset 0 -1 WITHSCORES"]),
    (["ZADD @big-zset " + repeat("{0} m{0}", 150)], ["ZRANGE @big-zset 0 -1 WITHSCORES"]),
    (["GEOADD @geo 13.4 52.5 berlin", "PFADD @hll a b c"], ["GEOHASH @geo berlin", "PFCOUNT @hll"]),
    (["XADD @stream 1-1 a 1", "XADD @stream 2-1 b 2", "XGROUP CREATE @stream g 0"], ["XRANGE @stream - +"]),
    (["XREADGROUP GROUP g c STREAMS @stream >", "XACK @stream g 1-1"], ["XPENDING @stream g"]),
    (["EVAL \"return redis.call('set', KEYS[1], 'lua')\" 1 @script"], ["GET @script", "FCALL answer 0"]),
    (["SELECT 3", "SET @db three", "SELECT 0"], ["SELECT 3", "GET @db", "DBSIZE", "SELECT 0"]),
]
VALUE = '{"n":-1,"f":2.0,"s":"words","b":[true,false,null],"i":[1,300],"d":[0.1,1e300],"u":18446744073709551615}'
PATCHES = ["NUMINCRBY K $.n 3", "STRAPPEND K $.s '\" é\"'", "ARRINSERT K $.i 1 7", "ARRTRIM K $.b 1 2", "DEL K $.f"]
LARGE = json.dumps([{"n": number, "text": "x" * 300} for number in range(120)])
DOCUMENTS = [
    ([f"JSON.MSET @flat $ '{VALUE}' @large $ '{VALUE}' @same $ '{VALUE}'"], ["JSON.GET @same"]),
    ([f"JSON.SET @large $.all '{LARGE}'", "JSON.DEL @large $.all[5]"], ["JSON.GET @large $..n $.all[-1] $.s $.i $.b"]),
    (["JSON." + it.replace("K", key) for it in PATCHES for key in ("@flat", "@large")], ["JSON.GET @flat"]),
    *(([f"JSON.SET @{it} $ [0.1,2.5] FPHA {it}"], [f"JSON.GET @{it}"]) for it in ("FP16", "BF16", "FP32", "FP64")),
    (["FT.CREATE @i ON JSON PREFIX 1 @ SCHEMA $.n NUMERIC", "FT.ALTER @i SCHEMA ADD $.s TEXT"], ["FT._DEFINITIONS"]),
    (["FT.ALIASADD @a @i", "FT.CREATE @x SCHEMA t TAG", "FT.DROPINDEX @x"], ["FT.SEARCH @a é NOCONTENT"]),
]
ITEMS, OTHERS = repeat("{}", 300), repeat("{}1", 60)
PROBABILISTIC = [
    ([f"BF.MADD @bf {ITEMS}", "BF.ADD @bf a", "BF.LOADCHUNK @bf 3 ab"], [f"BF.MEXISTS @bf {OTHERS}", "BF.DEBUG @bf"]),
    (["BF.RESERVE @fixed 0.2 9 NONSCALING", "BF.INSERT @fixed NOCREATE ITEMS a b"], ["BF.INFO @fixed"]),
    (["CF.RESERVE @cf 40 BUCKETSIZE 3 EXPANSION 2", f"CF.INSERT @cf ITEMS {ITEMS}"], [f"CF.MEXISTS @cf {OTHERS}"]),
    (["CF.ADD @cf 1", "CF.ADDNX @cf a", "CF.DEL @cf 11", "CF.COMPACT @cf"], ["CF.INFO @cf", "CF.COUNT @cf 1"]),
    (["CF.INSERTNX @new ITEMS a a", "CF.LOADCHUNK @new 3 ab"], ["CF.DEBUG @new"]),
    (["CMS.INITBYPROB @c 0.1 0.1", f"CMS.INCRBY @c {ITEMS}", "CMS.MERGE @c 2 @c @c"], [f"CMS.QUERY @c {OTHERS}"]),
    (["TOPK.RESERVE @t 5", f"TOPK.ADD @t {ITEMS}", f"TOPK.INCRBY @t {OTHERS}"], ["TOPK.LIST @t WITHCOUNT"]),
    (["TDIGEST.CREATE @d COMPRESSION 20", f"TDIGEST.ADD @d {ITEMS}"], ["TDIGEST.QUANTILE @d 0 0.1 0.5 0.99"]),
    (["TDIGEST.MERGE @d 1 @d"], ["TDIGEST.RANK @d 100"]),
]
SEARCH_BOXES = [
    (["FT.SUGADD @s été 2 PAYLOAD p", "FT.SUGADD @s étage 1", "FT.SUGADD @s étage 2 INCR"], ["FT.SUGLEN @s"]),
    (["FT.SUGADD @s gone 1", "FT.SUGDEL @s gone"], ["FT.SUGGET @s É WITHSCORES WITHPAYLOADS"]),
    ([f"FT.SUGADD @many {it:060} {it}" for it in range(150)], ["FT.SUGGET @many 0 MAX 3"]),
    (["FT.CREATE @i PREFIX 1 @ TOKENIZER UNICODE SCHEMA t TEXT", "HSET @h t «Été»"], ["FT._DEFINITIONS"]),
    (["FT.SYNUPDATE @i seasons summer ÉTÉ"], ["FT.SEARCH @i summer", "FT.SYNDUMP @i"]),
    (["FT.DICTADD @d one two three", "FT.DICTDEL @d two"], ["FT.DICTDUMP @d"]),
]
CHUNKS = [
    (["RPUSH @long-list " + repeat("{:0100}", 100)], ["LRANGE @long-list 0 -1"]),
    ([f"XADD @long-stream {it}-1 f {it:0100}" for it in range(1, 100)], ["XREVRANGE @long-stream + -"]),
]
EXPIRING_FIELDS = [
    (["HSET @some a 1 b 2", "HPEXPIREAT @some 9000000000000 FIELDS 1 a"], ["HPEXPIRETIME @some FIELDS 2 a b"]),
    (["HSETEX @all PXAT 9000000000001 FIELDS 2 a 1 b 2"], ["HGETALL @all", "HPEXPIRETIME @all FIELDS 1 b"]),
    (["HSET @large " + repeat("{0} {0:0100}", 600), "HPEXPIREAT @large 9000000000002 FIELDS 1 7"], ["HLEN @large"]),
    (["HPEXPIREAT @large 9000000000003 FIELDS 1 8"], ["HPEXPIRETIME @large FIELDS 3 6 7 8", "HGET @large 7"]),
]
FORMATS = {
    "format-8": DOCUMENTS,
    "format-9": PROBABILISTIC,
    "format-10": SEARCH_BOXES,
    "format-11": STRINGS + COLLECTIONS,
    "format-12": COLLECTIONS + CHUNKS,
    "format-13": EXPIRING_FIELDS,
}
SPILLS = {
    "format-11": "HotBytes=1,ColdValue=1",
    "format-12": "HotBytes=1,ColdValue=1,Chunk=1",
    "format-13": "HotBytes=1,ColdValue=1",
}


def checked(reply):
    assert not isinstance(reply, ErrorReply), reply
    return reply


def run(*args):
    return subprocess.run(args, capture_output=True, text=True, check=True).stdout


def fields(reply):
    """The names in a report: of `name:value` lines, of `name=value` words, and of flat maps."""
    if isinstance(reply, bytes):
        return set(re.findall(r"(?m)^[a-z]\w+(?=:)|(?<!\S)[a-z][\w-]*(?==)", reply.decode()))
    if not isinstance(reply, list):
        return set()
    keys = {key.decode() for key in reply[::2] if isinstance(key, bytes) and re.fullmatch(rb"[a-z_-]+", key)}
    return keys.union(*map(fields, reply))


class Recording:
    def __init__(self, binary, folder):
        self.binary, self.folder = binary, folder
        self.help = run(binary, "--help")
        self.has_only_strings = "--databases" not in self.help
        self.cases = STRINGS if self.has_only_strings else STRINGS + COLLECTIONS
        self.sizes, self.names, self.replies = [], set(), set()
        self.environment = {"BUGGIFY": SPILLS[folder.name]} if folder.name in SPILLS else {}

    def keep(self, path, name):
        if path.is_dir():
            for child in sorted(path.iterdir()):
                self.keep(child, f"{name}/{child.name}")
            return
        self.sizes.append(f"{name} {path.stat().st_size}\n")
        if content := path.read_bytes().rstrip(b"\0"):
            (self.folder / name).parent.mkdir(exist_ok=True)
            (self.folder / name).write_bytes(content)

    def lines(self, column, prefix):
        return [line.replace("@", prefix) + "\n" for case in self.cases for line in case[column]]

    def write(self, node, prefix):
        with node.connect() as connection:
            for line in self.lines(0, prefix):
                connection.send(line.encode())
                checked(connection.read_reply())

    def fill(self, nodes):
        if not self.has_only_strings:
            checked(nodes[0].call("FUNCTION", "LOAD", LIBRARY))
            checked(nodes[0].call("ACL", "SETUSER", "app", "on", ">golden", "~*", "+get"))
        self.write(nodes[0], "saved:")
        if self.environment:
            eventually(lambda: b"marline_spillable_bytes:0\r" in nodes[0].call("INFO", "tiering"), "values are hot")
        for node in nodes:
            checked(node.call("SAVE"))
        self.write(nodes[0], "logged:")
        reads = "".join([*self.lines(1, "saved:"), *self.lines(1, "logged:"), "DBSIZE\n", "QUIT\n"])
        (self.folder / "reads.txt").write_text(reads)
        with nodes[0].connect() as connection:
            connection.send(reads.encode())
            self.replies.add(connection.read_to_end())

    def back_up(self, node, name):
        run(self.binary, "backup", node.address, node.home / "backup")
        self.keep(node.home / "backup", f"{name}.backup")

    def standalone(self, name, options):
        with Server(
            self.binary, ["--shards", 2, *options], data="data", environment=self.environment, host=HOST
        ) as node:
            if options:
                checked(node.call("KEY", "ROTATE"))
                self.keep(node.home / "keyring", "keyring")
            self.fill([node])
            self.back_up(node, name)
            node.kill()
            self.keep(node.data, name)

    def cluster(self):
        cluster = Cluster(places=[(HOST, ())] * 3, shards=3, secret=None if self.has_only_strings else "5e" * 32)
        for node in cluster.nodes:
            node.binary = self.binary
        with cluster:
            self.fill(cluster.nodes)
            cluster.wait_until_equal()
            self.reports(cluster.nodes[0], ["CLUSTER INFO", "CLUSTER SHARDS"])
            self.back_up(cluster.nodes[0], "cluster")
            for node in cluster.nodes:
                node.kill()
            for node in cluster.nodes:
                self.keep(node.data, f"node-{node.number}")

    def flags(self):
        tools = set(re.findall(r"(?m)^ +marline (backup --verify|tls init|[a-z]+)", self.help)) | {"node"}
        for tool in tools:
            self.names.add(f"tool {tool}")
            text = "" if tool == "manual" else run(self.binary, *tool.split(), "--help")
            for flags, value in re.findall(r"(?m)^ {4,8}(-\w, --[\w-]+|--?\w[\w-]*)( [A-Z\[])?", text):
                for flag in flags.split(", "):
                    suffix = ("=1" if flag.startswith("--") else " 1") if value else ""
                    self.names.add(f"flag {tool} {flag}{suffix}")

    def reports(self, node, commands):
        for command in commands:
            names = fields(checked(node.call(*command.split())))
            self.names |= {f"field {name} {command}" for name in names if not re.match("cmdstat|errorstat", name)}

    def interface(self, keyring):
        with Server(self.binary, keyring, data="data", host=HOST) as node:
            self.names |= {f"option {name.decode()}" for name in node.call("CONFIG", "GET", "*")[::2]}
            self.names |= {f"command {name.decode()}" for name in node.call("COMMAND", "LIST")}
            self.reports(node, [*REPORTS, "KEY STATUS", *([] if self.has_only_strings else ["MEMORY STATS"])])
            if "--http-port" in self.help:
                self.http(f"http://{HOST}:{node.port + 100}")

    def http(self, url):
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        paths = json.load(opener.open(f"{url}/openapi.json"))["paths"]
        for path, methods in {"/": ["get"], "/openapi.json": ["get"], "/livez": ["get"], **paths}.items():
            self.names |= {f"route {method.upper()} {path}" for method in methods if method != "parameters"}
        metrics = opener.open(f"{url}/metrics").read().decode()
        self.names |= {f"metric {name}" for name in re.findall(r"(?m)^# TYPE (\w+)", metrics)}

    def record(self):
        keyring = ["--seal-keys" if "--seal-keys" in self.help else "--encryption-keys", "keyring"]
        self.flags()
        self.interface(keyring)
        self.standalone("single", [])
        self.standalone("encrypted", keyring)
        self.cluster()
        self.save()
        (self.folder / "names.txt").write_text("".join(f"{name}\n" for name in sorted(self.names)))

    def record_format(self):
        self.cases = FORMATS[self.folder.name]
        self.standalone("single", [])
        self.save()

    def save(self):
        replies = self.replies.pop()
        assert not self.replies, "a node and a cluster reply differently"
        assert not re.search(rb"\n-[A-Z]", replies), "a read has failed"
        (self.folder / "replies.resp").write_bytes(replies)
        (self.folder / "sizes.txt").write_text("".join(self.sizes))


def main():
    if len(sys.argv) not in (2, 3) or not re.fullmatch("[0-9a-f]{7,40}|format-(8|9|1[0-3])", sys.argv[1]):
        sys.exit(__doc__)
    commit = sys.argv[1]
    binary = str(pathlib.Path(sys.argv[2]).resolve()) if sys.argv[2:] else release.build(commit)
    folder = release.ROOT / "tests/golden/releases" / commit
    shutil.rmtree(folder, ignore_errors=True)
    folder.mkdir(parents=True)
    record = Recording.record_format if commit in FORMATS else Recording.record
    record(Recording(binary, folder))


if __name__ == "__main__":
    main()
