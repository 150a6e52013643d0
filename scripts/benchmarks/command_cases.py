"""The cases of `scripts/bench commands`, and the keys that they use.

A case is a line of commands, separated by ` ; `, which leaves the keys at their size. The keys are `list`, `set`,
`hash`, `zset`, `lex`, `geo`, `stream` (all entries pending in the group `g`), `hll` and `bits`, each with as many
elements as the size, and as many strings. `few` and `zfew` always have ten members. In each run of a case, `{m}` is a
random member, `{k}` the key of a random string, `{i}` a random position, and `{id}` the id of the entry there.
"""

import hashlib
from collections.abc import Callable, Iterator, Sequence

Command = Sequence[object]

ELEMENTS_PER_COMMAND = 1000
VALUE_BYTES = (32, 1000, 100_000, 1_000_000)
SCRIPT = "return redis.call('GET', KEYS[1])"
SHA = hashlib.sha1(SCRIPT.encode(), usedforsecurity=False).hexdigest()
LIBRARY = """#!lua name=bench
redis.register_function{function_name='read', callback=function(keys) return redis.call('GET', keys[1]) end,
                        flags={'no-writes'}}"""
JSON = '{"id":12345,"name":"some-job-name","tags":["a","b","c"],"delay":0.5,"done":false}'

# Cases whose cost may depend on the size, by type.
SIZED = {
    "strings": """
        GET {k} | SET {k} {m} | SET {k} {m} EX 1000 ; PERSIST {k} | SETEX {k} 1000 {m} | PSETEX {k} 1000000 {m}
        SETNX {k} {m} | GETSET {k} {m} | GETEX {k} PERSIST | GETDEL {k} ; SET {k} {m} | STRLEN {k}
        MGET {k} {k} {k} {k} | MSET {k} {m} {k} {m} | MSETNX {k} {m} {k} {m} | APPEND {k} x ; SET {k} {m}
        GETRANGE bits {i} {i} | SUBSTR bits 0 9 | SETRANGE bits {i} x | DIGEST {k} | SET {k} {m} IFNE other
        SET {k} {m} ; DELEX {k} IFEQ {m} ; SET {k} {m} | SET {k} {m} ; DELIFEQ {k} {m} ; SET {k} {m}
        MSETEX 2 {k} {m} {k} {m} EX 1000
    """,
    "bits": """
        GETBIT bits {i} | SETBIT bits {i} 1 | BITCOUNT bits | BITPOS bits 0 | BITOP AND copy bits bits
        BITFIELD bits INCRBY u8 {i} 1 | BITFIELD_RO bits GET u8 {i}
        PFADD hll {m} | PFCOUNT hll | PFCOUNT hll hll | PFMERGE merged hll
    """,
    "keys": """
        EXISTS {k} | TYPE {k} | TOUCH {k} | TTL {k} | PTTL {k} | EXPIRETIME {k} | PEXPIRETIME {k}
        EXPIRE {k} 1000 | PEXPIRE {k} 1000000 | EXPIREAT {k} 4000000000 | PEXPIREAT {k} 4000000000000
        DEL {k} ; SET {k} {m} | UNLINK {k} ; SET {k} {m} | RENAME list other ; RENAME other list
        RENAMENX list set | COPY hash copy REPLACE | MOVE list 1 ; SELECT 1 ; MOVE list 0 ; SELECT 0
        SWAPDB 1 2 | DUMP hash | RESTORE copy 0 {dump} REPLACE | OBJECT ENCODING {k} | OBJECT IDLETIME {k}
        OBJECT REFCOUNT {k} | MEMORY USAGE hash | DBSIZE | RANDOMKEY | KEYS nothing* | SCAN 0 COUNT 100
        SORT list ALPHA LIMIT 0 10 | SORT_RO list ALPHA LIMIT 0 10
    """,
    "lists": """
        LPUSH list {m} ; LPOP list | RPUSH list {m} ; RPOP list | LPUSHX list {m} ; RPOP list
        RPUSHX list {m} ; BLPOP list 1 | LPUSH list {m} ; BRPOP list 1 | RPUSH list {m} ; LMPOP 1 list LEFT
        RPUSH list {m} ; BLMPOP 1 1 list LEFT | LMOVE list list LEFT RIGHT | BLMOVE list list LEFT RIGHT 1
        RPOPLPUSH list list | BRPOPLPUSH list list 1 | LLEN list | LINDEX list {i} | LRANGE list 0 9
        LSET list {i} {m} | LPOS list absent | LPUSH list new ; LINSERT list AFTER new new ; LREM list 2 new
        LPUSH list {m} ; LTRIM list 1 -1
    """,
    "hashes": """
        HSET hash {m} {i} | HMSET hash {m} {i} | HSETNX hash {m} 1 | HGET hash {m} | HMGET hash {m} {m}
        HDEL hash {m} ; HSET hash {m} 1 | HEXISTS hash {m} | HLEN hash | HSTRLEN hash {m} | HINCRBY hash {m} 1
        HINCRBYFLOAT hash {m} 1 | HGETALL hash | HKEYS hash | HVALS hash | HRANDFIELD hash | HSCAN hash 0
        HGETDEL hash FIELDS 1 {m} ; HSET hash {m} 1 | HGETEX hash FIELDS 1 {m} | HSETEX hash EX 1000 FIELDS 1 {m} 1
        HEXPIRE hash 1000 FIELDS 1 {m} ; HPERSIST hash FIELDS 1 {m} | HPEXPIRE hash 1000000 FIELDS 1 {m}
        HEXPIREAT hash 4000000000 FIELDS 1 {m} | HPEXPIREAT hash 4000000000000 FIELDS 1 {m} | HTTL hash FIELDS 1 {m}
        HPTTL hash FIELDS 1 {m} | HEXPIRETIME hash FIELDS 1 {m} | HPEXPIRETIME hash FIELDS 1 {m}
    """,
    "sets": """
        SREM set {m} ; SADD set {m} | SADD few new ; SPOP few | SISMEMBER set {m} | SMISMEMBER set {m} {m}
        SCARD set | SMEMBERS set | SRANDMEMBER set | SSCAN set 0 | SMOVE set other {m} ; SMOVE other set {m}
        SINTER few set | SINTERCARD 2 few set | SINTERSTORE copy few set | SDIFF few set | SDIFFSTORE copy few set
        SUNION few set | SUNIONSTORE copy few set
    """,
    "sorted sets": """
        ZADD zset {j} {m} | ZINCRBY zset 1 {m} | ZREM zset {m} ; ZADD zset {i} {m} | ZSCORE zset {m} | ZCARD zset
        ZMSCORE zset {m} {m} | ZRANK zset {m} | ZREVRANK zset {m} | ZCOUNT zset 0 {i} | ZLEXCOUNT lex - [{m}
        ZRANGE zset 0 9 WITHSCORES | ZREVRANGE zset 0 9 | ZRANGEBYSCORE zset {i} +inf LIMIT 0 10
        ZREVRANGEBYSCORE zset {i} -inf LIMIT 0 10 | ZRANGEBYLEX lex [{m} + LIMIT 0 10
        ZREVRANGEBYLEX lex [{m} - LIMIT 0 10 | ZRANGESTORE copy zset 0 9 | ZRANDMEMBER zset | ZSCAN zset 0
        ZADD zset -1 new ; ZPOPMIN zset | ZADD zset +inf new ; ZPOPMAX zset | ZADD zset -1 new ; BZPOPMIN zset 1
        ZADD zset +inf new ; BZPOPMAX zset 1 | ZADD zset -1 new ; ZMPOP 1 zset MIN
        ZADD zset -1 new ; BZMPOP 1 1 zset MIN | ZADD zset -1 new ; ZREMRANGEBYRANK zset 0 0
        ZADD zset -1 new ; ZREMRANGEBYSCORE zset -1 -1 | ZADD lex 0 new ; ZREMRANGEBYLEX lex [new [new
        ZINTER 2 zfew zset | ZINTERCARD 2 zfew zset | ZINTERSTORE copy 2 zfew zset | ZDIFF 2 zfew zset
        ZDIFFSTORE copy 2 zfew zset | ZUNION 2 zfew zset | ZUNIONSTORE copy 2 zfew zset
    """,
    "places": """
        GEOADD geo 1 1 {m} | GEOPOS geo {m} | GEOHASH geo {m} | GEODIST geo {m} {m} | GEORADIUS geo 2 2 5 km
        GEORADIUS_RO geo 2 2 5 km | GEORADIUSBYMEMBER geo centre 5 km | GEORADIUSBYMEMBER_RO geo centre 5 km
        GEOSEARCH geo FROMLONLAT 2 2 BYRADIUS 5 km ASC | GEOSEARCHSTORE copy geo FROMLONLAT 2 2 BYRADIUS 5 km
    """,
    "streams": """
        XLEN stream | XRANGE stream {id} + COUNT 10 | XREVRANGE stream {id} - COUNT 10 | XDEL stream 0-1
        XREAD COUNT 10 STREAMS stream {id} | XREADGROUP GROUP g c COUNT 10 STREAMS stream 0 | XPENDING stream g
        XPENDING stream g {id} + 10 | XACK stream g {id} ; XCLAIM stream g c 0 {id} FORCE JUSTID
        XAUTOCLAIM stream g c 0 {id} COUNT 10 | XINFO STREAM stream | XINFO GROUPS stream | XINFO CONSUMERS stream g
        XGROUP CREATE stream {c} $ ; XGROUP SETID stream {c} 0 ; XGROUP DESTROY stream {c}
        XGROUP CREATECONSUMER stream g new ; XGROUP DELCONSUMER stream g new | XSETID stream 9999999-0
        XADD events MAXLEN ~ {size} * field {m} | XADD events * field {m} ; XTRIM events MAXLEN {size}
        XDELEX stream ACKED IDS 1 {id} | XCFGSET stream IDMP-DURATION 100 | XIDMPRECORD stream p {m} {id}
        XACKDEL stream g ACKED IDS 1 0-1 | XADD events IDMPAUTO p MAXLEN ~ {size} * field {c}
        XNACK stream g FAIL IDS 1 {id} ; XCLAIM stream g c 0 {id} JUSTID
    """,
    "scripts": """
        EVAL "return redis.call('HSET', KEYS[1], ARGV[1], ARGV[2])" 1 hash {m} {i}
        EVAL "return redis.call('ZADD', KEYS[1], ARGV[2], ARGV[1])" 1 zset {m} {j}
    """,
}

# Cases that run at the smallest size only.
PLAIN = {
    "others": """
        INCR n | DECR n | INCRBY n 5 | DECRBY n 5 | INCRBYFLOAT float 0.5 | LCS {k} {k} | INCREX n BYINT 2
        WAITAOF 0 0 0 | LOLWUT VERSION 1 | RESTORE-ASKING copy 0 {dump} REPLACE
        PING | ECHO {m} | TIME | INFO | ROLE | LASTSAVE | SELECT 0 | HELLO 2 | RESET | WAIT 0 0
        MULTI ; INCR n ; EXPIRE n 1000 ; EXEC | MULTI ; DISCARD | WATCH {k} ; UNWATCH
        SELECT 1 ; SET k v ; FLUSHDB ; SELECT 0
        SUBSCRIBE c ; UNSUBSCRIBE c | PSUBSCRIBE c* ; PUNSUBSCRIBE c* | SSUBSCRIBE c ; SUNSUBSCRIBE c
        PUBLISH c {m} | SPUBLISH c {m} | PUBSUB NUMSUB c | PUBSUB SHARDNUMSUB c | PUBSUB NUMPAT | PUBSUB CHANNELS
        PUBSUB SHARDCHANNELS | CLIENT ID | CLIENT SETNAME name | CLIENT GETNAME | CLIENT SETINFO LIB-NAME name
    """,
    "scripts": f"""
        EVAL "return 1" 0 | EVAL_RO "{SCRIPT}" 1 {{k}} | EVALSHA {SHA} 1 {{k}} | EVALSHA_RO {SHA} 1 {{k}}
        SCRIPT EXISTS {SHA} | SCRIPT LOAD "{SCRIPT}" | FCALL read 1 {{k}} | FCALL_RO read 1 {{k}}
        EVAL "local n = redis.call('INCR', KEYS[1]) redis.call('PEXPIRE', KEYS[1], 60000) return n" 1 n
        EVAL "if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('DEL', KEYS[1]) end" 1 {{k}} other
        EVAL "return string.match(ARGV[1], '^(%w+):(%d+)$')" 0 {{m}}
        EVAL "return cjson.encode(cjson.decode(ARGV[1]))" 0 {{json}}
        EVAL "return cmsgpack.unpack(cmsgpack.pack(ARGV))" 0 {{m}} {{m}}
    """,
}

# Commands without a case, with all their subcommands that have none.
UNMEASURED = {
    "the peers lack the module of sketches": "cms tdigest topk",
    "only Marline has them": "backup cas help key repl sql table",
    "the peers lack their modules; see scripts/bench search and filters": "bf cf ft json",
    "they administer the server": "acl bgsave client cluster command config debug flushall function latency memory "
    "bgrewriteaof commandlog failover hotkeys module monitor replconf save script sentinel shutdown slowlog sync",
    "they need another configuration, or end the connection": "asking auth clusterscan migrate object|freq quit "
    "readonly readwrite",
}


def lines(text: str) -> list[str]:
    return [case.strip() for line in text.splitlines() for case in line.split(" | ") if case.strip()]


def member(number: int) -> str:
    return f"member:{number:09}"


def fill_commands(size: int) -> Iterator[Command]:
    """The commands that create the keys of this size on an empty server."""
    elements: dict[tuple[str, ...], Callable[[int], Command]] = {
        ("MSET",): lambda number: (f"key:{number:012}", "v" * 32),
        ("RPUSH", "list"): lambda number: (member(number),),
        ("SADD", "set"): lambda number: (member(number),),
        ("PFADD", "hll"): lambda number: (member(number),),
        ("HSET", "hash"): lambda number: (member(number), number),
        ("ZADD", "zset"): lambda number: (number, member(number)),
        ("ZADD", "lex"): lambda number: (0, member(number)),
        ("GEOADD", "geo"): lambda number: (number % 500 / 50, number // 500 % 4000 / 50, member(number)),
    }
    for start, element in elements.items():
        for first in range(0, size, ELEMENTS_PER_COMMAND):
            numbers = range(first, min(first + ELEMENTS_PER_COMMAND, size))
            yield (*start, *(word for number in numbers for word in element(number)))
    add = "for i = ARGV[1] + 1, ARGV[2] do redis.call('XADD', KEYS[1], i .. '-0', 'field', i) end"
    for first in range(0, size, ELEMENTS_PER_COMMAND):
        for key in ("stream", "events"):
            yield ("EVAL", add, 1, key, first, min(first + ELEMENTS_PER_COMMAND, size))
    yield ("XGROUP", "CREATE", "stream", "g", 0)
    yield from [("XREADGROUP", "GROUP", "g", "c", "COUNT", 1000, "STREAMS", "stream", ">")] * (size // 1000 + 1)
    yield ("SET", "bits", b"\xff" * 5 * size)
    yield ("GEOADD", "geo", 2, 2, "centre")
    for number in range(0, size, max(1, size // 10)):
        yield ("SADD", "few", member(number))
        yield ("ZADD", "zfew", number, member(number))
    yield ("SCRIPT", "LOAD", SCRIPT)
    yield ("FUNCTION", "LOAD", "REPLACE", LIBRARY)
