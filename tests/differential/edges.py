"""Scripts that pass numbers at the edges of integers and doubles between Lua, its libraries and commands."""

EDGES = """
0 1 0.5 1.5 2.5 0.1 1e-7 255 256 2^15 2^16 2^31-1 2^31 2^31+0.5 2^32-1 2^32 2^32+5 1e14 1e15 123456789012345678
2^51 2^51+3 2^52+1 2^53-1 2^53 2^53+2 2^56+16 2^62 2^62+1024 2^63-1024 2^63 2^63+2048 2^64-2048 2^64 1e19 2^84+2^32
1e100 1.7976931348623157e308 5e-324 1/0 0/0 16777619*2166136261
"""
TEXTS = "'12' '0x10' '1e3' '-7.5' '\\03212\\032' '9007199254740993'"
# Each X is a number. `exact` keeps all its digits, which a reply would lose.
EXPRESSIONS = """
X | {X,{X}} | tostring(X) | X..'' | {double=X} | {map={[1]=X}} | exact(X%X) | exact(math.floor(X)) | exact(tonumber(X))
exact(math.fmod(X,X)) | string.format('%d',X) | string.format('%x',X) | string.format('%5.2f',X) | string.sub('abc',X)
bit.tobit(X) | bit.bnot(X) | bit.bswap(X) | bit.band(X,X) | bit.bor(X,X,X) | bit.bxor(X,X) | bit.lshift(X,X)
bit.rshift(X,X) | bit.arshift(X,X) | bit.rol(X,X) | bit.ror(X,X) | bit.tohex(X) | bit.tohex(X,X)
struct.pack('b',X) | struct.pack('>H',X) | struct.pack('<i',X) | struct.pack('>I',X) | struct.pack('l',X)
struct.pack('>L',X) | struct.pack('i3',X) | struct.pack('>i16',X) | struct.pack('f',X) | struct.pack('>d',X)
struct.pack('s',X) | struct.pack('c0',X) | exact((struct.unpack('l',struct.pack('L',X))))
exact((struct.unpack('>L',struct.pack('>l',X)))) | exact((struct.unpack('i3',struct.pack('I3',X))))
cmsgpack.pack(X) | cmsgpack.pack({X}) | cmsgpack.pack({[X]=1}) | exact(cmsgpack.unpack(cmsgpack.pack(X)))
cjson.encode(X) | cjson.encode({X}) | cjson.encode({a=1,[X]=1}):len() | exact(cjson.decode(exact(X)))
exact(cjson.decode(cjson.encode(X))) | redis.sha1hex(X) | redis.call('ECHO',X) | redis.call('SET','k',X,'GET')
exact(redis.call('INCRBY','k',X)) | redis.call('INCRBYFLOAT','k',X) | redis.call('ZADD','k','INCR',X,'m')
cjson.encode({[X]=1}):len() | exact(cmsgpack.unpack('\\207'..struct.pack('>L',X)))
exact(math.random(X)) | exact(math.random(X,X)) | math.randomseed(X) or exact(math.random())
"""
SCRIPT = """
local function exact(number) return string.format('%.17g', number) end
math.randomseed(1)
redis.call('DEL', 'k')
local ok, result = pcall(function() return {} end)
redis.call('DEL', 'k')
if ok then return result end
return 'failed'
"""


def number(random):
    if random.random() < 0.05:
        return f"({random.choice(TEXTS.split())})"
    # The compiler of Lua takes 0 and -0 for the same constant.
    return f"({random.choice(('1', '1', '-1'))}*tonumber({random.choice(EDGES.split())}))"


def script(random):
    first, *parts = random.choice(EXPRESSIONS.strip().replace("\n", " | ").split(" | ")).split("X")
    return SCRIPT.format(first + "".join(number(random) + part for part in parts))
