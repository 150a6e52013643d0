"""The commands on which scripts/optimise trains the compiler: those of an imaginary forum.

This load takes no keys, scripts or traces from the benchmarks, so that their figures also hold for other programs.

An action is a line of commands, separated by ` ; `. It concerns one board, whose name `$b` is the tag of its keys. Half
of the actions go to a few large boards. `$u` and `$v` are two of the board's users, `$n` a number below their count,
`$t` a growing time, `$x` and `$y` coordinates, and `$text` a text of random length.
"""

import hashlib
import json
import random
import string
from collections.abc import Iterator

Command = list[str]

# The number of users of each board.
LARGE_BOARDS = [300, 3000, 12000]
BOARDS = LARGE_BOARDS + [6, 9, 15, 40] * 25
# More concurrent clients could empty the list of a small board before `LSET`.
CLIENTS_MAX = min(BOARDS)
USERS_PER_COMMAND = 100

SCRIPTS = {
    "vote": """
        local seen = redis.call('HMGET', KEYS[1], ARGV[1], 'absent')
        local votes = redis.call('HINCRBY', KEYS[1], ARGV[1], tonumber(seen[2]) or 1)
        redis.call('ZADD', KEYS[2], votes * 1.5, ARGV[1])
        return {votes, redis.call('ZREVRANGE', KEYS[2], 0, 2), redis.pcall('TYPE', KEYS[1])}""",
    "draft": """
        local draft = cjson.decode(ARGV[1])
        draft.digits = string.match(draft.author, '%d+') .. string.gsub(draft.author, '%a', '_')
        draft.title = string.format('%s (%d)', string.sub(draft.author, 1, 4), bit.band(draft.views, 255))
        redis.call('SET', KEYS[1], cmsgpack.pack(draft), 'PX', 500)
        return cjson.encode(cmsgpack.unpack(redis.call('GET', KEYS[1])))""",
    "review": """
        local fields = {}
        for at, word in ipairs(ARGV) do table.insert(fields, 'f' .. at) table.insert(fields, word) end
        redis.call('XADD', KEYS[1], 'MAXLEN', '~', 500, '*', unpack(fields))
        local entry = redis.call('XREADGROUP', 'GROUP', 'mods', ARGV[1], 'COUNT', 1, 'STREAMS', KEYS[1], '>')[1][2][1]
        redis.call('XCLAIM', KEYS[1], 'mods', 'admin', 0, entry[1])
        if tonumber(ARGV[2]) % 5 > 0 then return redis.call('XACK', KEYS[1], 'mods', entry[1]) end
        return redis.call('XDEL', KEYS[1], entry[1])""",
}
HASHES = {name: hashlib.sha1(text.encode(), usedforsecurity=False).hexdigest() for name, text in SCRIPTS.items()}

# The actions, by their relative frequency.
ACTIONS = {
    30: """
        GET $b$u
        SET $b$u $text
    """,
    6: """
        SET $b:page:$n $text PX 900 ; GET $b:page:$n
        SET $b:lock $u NX EX 5 ; EXISTS $b:lock ; DEL $b:lock
        MGET $b$u $b$v $b:absent
        INCR $b:views
        HSET $b:post author $u time $t state open ; HGETALL $b:post
        HGET $b:votes $u ; HSET $b:votes $v $n
        RPUSH $b:inbox $u ; LPOP $b:inbox
        LPUSH $b:mail $text ; BRPOP $b:urgent $b:mail 0.01
        ZADD $b:rank $t $u ; ZSCORE $b:rank $v
        MULTI ; SADD $b:fans $u ; HINCRBY $b:votes $u 2 ; PEXPIRE $b:views 90000 ; EXEC
        EVALSHA $vote 2 $b:votes $b:rank $u
        EVALSHA $review 1 $b:reports mod $t $u
        PUBLISH news $text
    """,
    2: """
        SETEX $b$u 600 $text ; TTL $b$u ; EXPIRE $b$v 700 ; PERSIST $b$u ; PTTL $b$v
        MSET $b$u $text $b$v $n ; STRLEN $b$u ; GETRANGE $b$u 2 20 ; TYPE $b$v
        SETNX $b:note $u ; APPEND $b:note $v ; SETRANGE $b:note 3 $n ; GETEX $b:note EX 9 ; GETDEL $b:note
        INCRBY $b:credit $n ; DECR $b:credit ; INCRBYFLOAT $b:price 0.25 ; GETSET $b:last $u
        SETBIT $b:online $n 1 ; GETBIT $b:online $t ; BITCOUNT $b:online ; BITFIELD $b:online GET u4 $n
        PFADD $b:visitors $u $v ; PFCOUNT $b:visitors
        HMGET $b:votes $u $v absent ; HEXISTS $b:votes $u ; HLEN $b:votes ; HKEYS $b:post ; HVALS $b:post
        HDEL $b:votes $u ; HSETNX $b:votes $u 0 ; HINCRBYFLOAT $b:post stars 1.5
        HSETEX $b:typing PX 800 FIELDS 1 $u 1 ; HPEXPIRE $b:typing 900 FIELDS 1 $u ; HTTL $b:typing FIELDS 2 $u $v
        LMOVE $b:inbox $b:read RIGHT LEFT ; RPOPLPUSH $b:read $b:inbox ; LLEN $b:inbox
        LPUSH $b:recent $u $v ; LTRIM $b:recent 0 24 ; LRANGE $b:recent 0 -1 ; LREM $b:recent 1 $v ; LPOS $b:recent $u
        LINDEX $b:inbox $n ; LRANGE $b:inbox -15 -1 ; RPUSH $b:inbox $u ; LSET $b:inbox -1 $v ; RPOP $b:inbox
        SISMEMBER $b:fans $u ; SREM $b:fans $v ; SCARD $b:fans ; SRANDMEMBER $b:fans 2
        SADD $b:here $u $v ; SMEMBERS $b:here ; SINTER $b:here $b:fans ; SPOP $b:here ; UNLINK $b:here
        ZINCRBY $b:rank 0.5 $u ; ZREVRANK $b:rank $u ; ZRANGE $b:rank 0 14 REV WITHSCORES ; ZCARD $b:rank
        ZREM $b:rank $v ; ZCOUNT $b:rank $n $t ; ZRANGEBYSCORE $b:rank $n $t LIMIT 0 5 ; ZPOPMIN $b:rank
        ZADD $b:due $t $u $n $v ; BZPOPMIN $b:due 0.01 ; ZREMRANGEBYSCORE $b:due 0 $t
        XADD $b:feed MAXLEN ~ 2000 * by $u on $n ; XREVRANGE $b:feed + - COUNT 4 ; XLEN $b:feed
        XREAD COUNT 6 STREAMS $b:feed 0 ; XPENDING $b:reports mods - + 3 ; XAUTOCLAIM $b:reports mods mod 0 0 COUNT 2
        EVALSHA $draft 1 $b:draft $json
        JSON.SET draft:$b$u $$ $json ; JSON.GET draft:$b$u $$.author ; JSON.NUMINCRBY draft:$b$u $$.views 1
        BF.ADD $b:seen $u ; BF.EXISTS $b:seen $v ; CF.ADDNX $b:voted $u ; CMS.INCRBY $b:reads $u 1
        WATCH $b$u ; GET $b$u ; MULTI ; SET $b$u $text ; EXEC
        PING
    """,
    1: """
        MGET guest:$u guest:$v ; MSET guest:$u $t guest:$v $n
        MULTI ; SET $b:new $text ; RENAME $b:new $b:old ; COPY $b:post $b:backup REPLACE ; EXEC ; DUMP $b:post
        SCAN 0 MATCH *:post ; HSCAN $b:votes 0 ; SSCAN $b:fans 0 ; ZSCAN $b:rank 0
        SADD $b:new-fans $u $v ; SDIFF $b:new-fans $b:fans ; SUNIONSTORE $b:both $b:new-fans $b:here ; DEL $b:new-fans
        ZRANGESTORE $b:top $b:rank -8 -1 ; ZINTER 2 $b:top $b:rank ; ZUNIONSTORE $b:shown 2 $b:top $b:due
        GEOADD $b:homes $x $y $u ; GEODIST $b:homes $u $v ; GEOSEARCH $b:homes FROMMEMBER $u BYRADIUS 80 km
        FT.SEARCH drafts @author:{$u} SORTBY views ; FT.SEARCH drafts $u|b* LIMIT 0 5 WITHSCORES
        FT.AGGREGATE drafts @views:[0,$n] GROUPBY 1 @author REDUCE COUNT 0 ; FT.SUGADD $b:names $u 1 INCR
        FT.SUGGET $b:names $v ; JSON.SET draft:$b:last $$ $json ; JSON.ARRAPPEND draft:$b:last $$.stars $n
        SELECT 0 ; CLIENT SETNAME $u ; TIME ; ECHO $u
    """,
}
WEIGHTED = [
    [[string.Template(word) for word in command.split()] for command in line.split(" ; ")]
    for weight, lines in ACTIONS.items()
    for line in lines.strip().splitlines() * weight
]


def first_commands() -> Iterator[Command]:
    """The commands that load the scripts and create the boards."""
    yield from (["SCRIPT", "LOAD", script] for script in SCRIPTS.values())
    fields = "$.author AS author TAG $.views AS views NUMERIC SORTABLE $.re AS re TEXT"
    yield f"FT.CREATE drafts ON JSON PREFIX 1 draft: SCHEMA {fields}".split()
    for number, size in enumerate(BOARDS):
        board = f"{{board{number}}}"
        yield ["CMS.INITBYDIM", f"{board}:reads", "500", "4"]
        yield ["XGROUP", "CREATE", f"{board}:reports", "mods", "$", "MKSTREAM"]
        for first in range(0, size, USERS_PER_COMMAND):
            numbers = range(first, min(size, first + USERS_PER_COMMAND))
            for name, key in ("RPUSH", "inbox"), ("SADD", "fans"), ("PFADD", "visitors"):
                yield [name, f"{board}:{key}", *(f"user{at}" for at in numbers)]
            yield ["HSET", f"{board}:votes", *(word for at in numbers for word in (f"user{at}", "0"))]
            yield ["ZADD", f"{board}:rank", *(word for at in numbers for word in (str(at % 700), f"user{at}"))]
            yield ["MSET", *(word for at in numbers for word in (f"{board}user{at}", "a new user"))]


def commands(seed: int, actions: int) -> Iterator[Command]:
    """The commands of one client. None of them fails, whatever other clients of this load do meanwhile."""
    draw = random.Random(seed)
    for time in range(actions):
        board = draw.randrange(len(draw.choice([LARGE_BOARDS, BOARDS])))
        user, other, number = (draw.randrange(BOARDS[board]) for _ in range(3))
        values = HASHES | {
            "b": f"{{board{board}}}",
            "u": f"user{user}",
            "v": f"user{other}",
            "n": number,
            "t": time,
            "x": round(draw.uniform(5, 15), 5),
            "y": round(draw.uniform(45, 55), 5),
            "text": draw.randbytes(min(50_000, int(draw.lognormvariate(3.5, 1.7)))).hex(),
            "json": json.dumps(
                {"author": f"user{user}", "views": time, "stars": [4.5, 3], "open": True, "re": 'a "b"'}
            ),
        }
        for command in draw.choice(WEIGHTED):
            yield [word.substitute(values) for word in command]
