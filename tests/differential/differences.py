"""Decides whether different replies of redis-server and Marline to one command are both correct."""

import re
import unicodedata

from elements import RANDOM, UNORDERED
from streams import has_times, timeless

from support.resp import ErrorReply, parse

# Intended differences: (command, reply of Redis, reply of Marline, reason). The first three are regular expressions
# that match from the beginning: the words of the command, joined by blanks, and the raw replies.
INTENDED = [
    (rb"(.*\n)?\s*Host:", rb"<closed>", rb".*-ERR Protocol error: this port does not speak HTTP\r\n<closed>",
     "Marline replies to the commands before an HTTP request, and gives the reason for closing the connection"),
    (rb"(.*\n)?\s*POST /\r\n", rb"<closed>", rb".*-ERR unknown command 'POST'",
     "Marline closes the connection only if the version of HTTP follows"),
    (rb".*\x00", rb"[^\0]*<closed>", rb".*",
     "Redis never finds the end of an inline command with a NUL byte; Marline treats it like any other byte"),
    (rb".*", rb".*", rb".*-ERR Protocol error: expected CR LF after a bulk string\r\n<closed>",
     "Redis skips any two bytes after a bulk string; Marline reports a wrong length"),
    (rb"(?i)client getname", rb"\$", rb"[$_]", "HELLO with an invalid option sets the name in Redis, but not in Marline"),
    (rb"(?i)hello .*auth ", rb"-WRONGPASS", rb"-ERR Syntax error in HELLO option",
     "Marline authenticates after all options are parsed, as since Redis 7.2"),
    (rb"eval .*math\.random\(\(", rb"\$6\r\nfailed", rb"\$", "limits that are an empty interval only in 32 bits"),
    (rb"(?i)acl dryrun ", rb"-ERR Command '", rb"-ERR Command '.*\\x",
     "Marline escapes control characters in errors, and quotes what follows a NUL byte"),
    (rb"((eval|fcall|fcall_ro) .*)?xack", rb".*0", rb"-ERR Invalid stream ID", "Marline checks all arguments before it looks for the group"),
    (rb"(?i)(eval|fcall|fcall_ro) ", rb".*-ERR Unsupported option ", rb".*-ERR Unsupported option", "an empty option"),
    (rb"(?i)(eval|fcall|fcall_ro) ", rb".*ERR Wrong number of args", rb".*ERR Unknown Redis command", "a subcommand without its arguments"),
    (rb"xadd .*limit", rb"-ERR Invalid stream ID", rb"-ERR syntax error, LIMIT", "the other of two errors"),
    (rb"xgroup", rb"-ERR unknown subcommand or wrong number of arguments for '", rb"-ERR unknown subcommand or wrong number of arguments for '",
     "Redis repeats the subcommand as it was typed"),
    (rb"(?i)object encoding", rb"\$8\r\nskiplist", rb"\$8\r\nlistpack", "SORT changes the value in Redis"),
    (rb"(?i)object encoding p", rb"\$3\r\nraw", rb"\$6\r\nembstr", "PFCOUNT changes the value in Redis"),
    (rb"(?i)(eval|fcall|fcall_ro) ", rb"-ERR This Redis command is not allowed", rb"-ERR Unknown Redis command", "Redis has more commands"),
    (rb".*", rb".*One or more scores can't be converted", rb"[^-]", "SORT of Redis reports the overflow of an earlier command"),
    (rb"((eval|fcall|fcall_ro) .*)?bitcount ", rb".*ERR syntax error", rb".*", "a start without an end, as in Valkey"),
    (rb"((eval|fcall|fcall_ro) .*)?increx ", rb".*ERR [IULB]", rb".*ERR syntax error", "the other of two errors"),
    (rb"object encoding", rb"\$10\r\nlistpackex", rb"\$8\r\nlistpack", "Redis converts a hash even if no field gets an expiry"),
    (rb"object encoding", rb"\$3\r\nraw", rb"\$6\r\nembstr", "in Redis, the length of the key counts too"),
    (rb"((eval|fcall|fcall_ro) .*)?xpending ", rb".*", rb".*ERR syntax error", "Redis ignores surplus arguments"),
    (rb"((eval|fcall|fcall_ro) .*)?x(delex|ackdel) ", rb".*:-1", rb".*ERR Invalid stream ID", "Marline checks the ids before it looks for the key"),
    (rb"object encoding", rb"\$8\r\nlistpack\r", rb"\$9\r\nquicklist", "lists become compact again at other sizes"),
    (rb"((eval|fcall|fcall_ro) .*)?delex ", rb".*ERR Key should be of string", rb".*ERR Invalid condition", "the other of two errors"),
    (rb"acl cat$", rb"\*22", rb"\*28", "Marline has no arrays, and the peer lacks the seven categories of modules"),
    (rb"(?i)object refcount ", rb":(1|2147483647)\r\n", rb":(1|2147483647)\r\n",
     "Marline shares no values; it reports all small integers as shared"),
    (rb"(?i)object refcount ", rb":2\r\n", rb":(1|2147483647)\r\n", "a transaction of Redis shares its arguments with keys"),
]

# Only the types of these replies are compared.
VARYING = {b"INFO", b"TIME", b"MEMORY", b"MEMORY USAGE", b"ACL GENPASS", b"CLIENT ID", b"COMMAND COUNT", b"OBJECT IDLETIME",
           b"RANDOMKEY"}
# The largest difference between times, in seconds or milliseconds.
TOLERANCES = {b"TTL": 1, b"EXPIRETIME": 1, b"PTTL": 200, b"PEXPIRETIME": 200}
TOLERANCES |= {b"H" + name: tolerance for name, tolerance in TOLERANCES.items()}
# Errors that may be followed by a hint.
EXPLAINED = ("ERR unknown ", "ERR syntax error", "ERR wrong number of arguments")
HELLO_VARYING = (b"server", b"version", b"id", b"mode", b"modules")


def counts_otherwise(args):
    """Whether the hits and misses of a command that succeeds may differ; see docs/reference/redis-compatibility.md."""
    return args[0].upper() == b"SPOP"


def are_equivalent(args, redis, marline):
    """Whether both raw replies to a command are correct."""
    if redis == marline:
        return True
    name = args[0].upper()
    # Redis keeps the sign of a score of -0 in a large sorted set.
    if name.startswith((b"Z", b"BZ")) and redis.replace(b"$2\r\n-0\r\n", b"$1\r\n0\r\n").replace(b",-0\r\n", b",0\r\n") == marline:
        return True
    subcommand = name + b" " + args[1].upper() if len(args) > 1 else name
    expected, actual = parse(redis)[0], parse(marline)[0]
    if are_equal(expected, actual):
        return True
    if isinstance(expected, ErrorReply):
        # Marline may add a hint to Redis's error. Control characters in repeated arguments are escaped.
        if expected.startswith(EXPLAINED) and isinstance(actual, ErrorReply) and actual.startswith(printable(expected)):
            return True
    elif name in TOLERANCES:
        times = [reply if isinstance(reply, list) else [reply] for reply in (expected, actual)]
        return len(times[0]) == len(times[1]) and all(
            redis == marline or isinstance(redis, int) and isinstance(marline, int) and min(redis, marline) > 0
            and abs(redis - marline) <= TOLERANCES[name] for redis, marline in zip(*times))
    elif has_times([word.upper() for word in args]):
        return timeless(name, expected) == timeless(name, actual) or is_intended(args, redis, marline)
    elif subcommand == b"INFO COMMANDSTATS":
        return counters(expected) == counters(actual)
    elif name == b"KEYS":
        return isinstance(actual, list) and sorted(expected) == sorted(actual)
    elif name in RANDOM:
        return type(expected) is type(actual) and (not isinstance(expected, list) or len(expected) == len(actual))
    elif name in UNORDERED or subcommand == b"FUNCTION LIST":
        return sorted(map(repr, elements(args, expected))) == sorted(map(repr, elements(args, actual)))
    elif name == b"HELLO":
        return hello_fields(expected) == hello_fields(actual) and redis[:1] == marline[:1]
    elif name in VARYING or subcommand in VARYING:
        return redis[:1] == marline[:1] and (expected is None) == (actual is None)
    return is_intended(args, redis, marline)


def counters(info):
    """The lines of INFO without durations, and without the commands with which a balancer watches the node."""
    lines = [line for line in info.splitlines() if not line.startswith((b"cmdstat_info:", b"cmdstat_cluster|", b"cmdstat_repl|"))]
    return sorted(re.sub(rb"usec=\d+,usec_per_call=[0-9.]+,|,slowlog.*", b"", line) for line in lines)


def elements(args, reply):
    """The elements of a reply in any order; fields with their values."""
    name = args[0].upper()
    if isinstance(reply, list) and name.endswith(b"SCAN"):
        reply = reply[1]
    if not isinstance(reply, list):
        return [reply]
    has_pairs = name in (b"HGETALL", b"HSCAN", b"ZSCAN") and not (reply and isinstance(reply[0], tuple))
    has_pairs = has_pairs and not {b"NOVALUES", b"NOSCORES"} & set(args[3:])
    pairs = list(zip(reply[::2], reply[1::2])) if has_pairs else reply
    # The scores of a large sorted set have 17 digits there.
    return [(member, float(score)) for member, score in pairs] if name == b"ZSCAN" and has_pairs else pairs


def without_estimate(value):
    """A HyperLogLog without its estimate, which PFCOUNT stores in Redis only."""
    return value[:8] + value[16:] if isinstance(value, bytes) and value.startswith(b"HYLL") else value


def number(text, other):
    """A number if the text or the other one has many digits: those of Redis are not always the fewest, or the nearest."""
    try:
        value = float(text) if isinstance(text, (bytes, float)) and max(len(str(text)), len(str(other))) > 18 else text
        return value if value == value else "nan"
    except ValueError:
        return text


def are_equal(expected, actual):
    """Whether two replies are equal but for the digits of numbers."""
    if isinstance(expected, (list, tuple)) and isinstance(actual, (list, tuple)):
        return len(expected) == len(actual) and all(map(are_equal, expected, actual))
    if isinstance(expected, ErrorReply) and isinstance(actual, ErrorReply):
        # Marline checks all arguments before it looks at the key.
        return actual in (expected, printable(expected)) or expected.startswith(("WRONGTYPE", "NOGROUP", "ERR The specified keys must contain string", "ERR could not decode", "ERR member "))
    if isinstance(expected, bytes) and expected.startswith((b"WRONGTYPE", b"NOGROUP", b"ERR could not decode")):
        return isinstance(actual, bytes) and actual.startswith((b"WRONGTYPE", b"NOGROUP", b"ERR"))  # what redis.pcall has caught
    return type(expected) is type(actual) and number(without_estimate(expected), actual) == number(without_estimate(actual), expected)


def printable(error):
    """An error of Redis, decoded as Latin-1, with control characters and bytes that are not UTF-8 as \\xHH."""
    def escape(character):
        is_control = unicodedata.category(character) == "Cc" and character != "\t"
        escaped = "".join(f"\\x{byte:02x}" for byte in character.encode("utf-8", "surrogateescape"))
        is_invalid = "\udc80" <= character <= "\udcff"
        return escaped if is_control or is_invalid else character.encode().decode("latin-1")
    return "".join(map(escape, error.encode("latin-1").decode("utf-8", "surrogateescape")))


def is_intended(args, redis, marline):
    line = b" ".join(args)
    return any(re.match(command, line, re.I | re.S) and re.match(expected, redis, re.S)
               and re.match(actual, marline, re.S)
               for command, expected, actual, _reason in INTENDED)


def hello_fields(reply):
    """The fields of HELLO, with types in place of values that describe the server or the connection."""
    if not isinstance(reply, list):
        return reply
    pairs = reply if reply and isinstance(reply[0], tuple) else list(zip(reply[::2], reply[1::2]))
    return [(key, type(value) if key in HELLO_VARYING else value) for key, value in pairs]
