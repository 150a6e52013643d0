"""Encodes commands as RESP and parses replies.

The tests have a parser of their own: it shares no code with the server, and unlike a client library it accepts only
what the protocol allows. A reply keeps its type, so that `+OK` differs from the string "OK".
"""


class ErrorReply(str):
    """`-CODE text`"""


class Status(str):
    """`+OK`"""


class Push(list):
    """`>` of RESP3"""


class Incomplete(Exception):
    """The buffer ends before the reply does."""


def encode(args):
    """One command as a RESP array of bulk strings."""
    out = [b"*%d\r\n" % len(args)]
    for arg in args:
        arg = as_bytes(arg)
        out.append(b"$%d\r\n%s\r\n" % (len(arg), arg))
    return b"".join(out)


def encode_inline(args):
    """One command as a line, quoted by Redis's rules."""
    return b" ".join(quote(as_bytes(arg)) for arg in args) + b"\r\n"


_PLAIN = frozenset(b"abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_-+.:*?<>[](){}=@/,;!$%&|^~")


def quote(arg):
    """The argument itself if it needs no quotes, else "..." with \\xHH for every unusual byte."""
    if arg and all(byte in _PLAIN for byte in arg):
        return arg
    body = "".join(chr(b) if b in _PLAIN or b == 32 else "\\x%02x" % b for b in arg)
    return b'"' + body.encode() + b'"'


def as_bytes(arg):
    if isinstance(arg, bytes):
        return arg
    return str(arg).encode()


def _incomplete():
    raise Incomplete


def parse(data, start=0, extend=_incomplete):
    """Returns (value, position after it). A map becomes a list of pairs, because its keys may be unhashable.

    `extend` is called when `data` ends before the reply does, and appends to it."""
    while (end := data.find(b"\r\n", start)) < 0:
        extend()
    kind, head, after = data[start:start + 1], data[start + 1:end], end + 2
    if kind == b"+":
        return Status(head.decode("latin-1")), after
    if kind == b"-":
        return ErrorReply(head.decode("latin-1")), after
    if kind in (b":", b"("):
        return int(head), after
    if kind == b"_":
        return None, after
    if kind == b",":
        return float(head), after
    if kind == b"#":
        return head == b"t", after
    if kind in (b"$", b"=", b"!"):
        size = int(head)
        if size < 0:
            return None, after
        while after + size + 2 > len(data):
            extend()
        return bytes(data[after:after + size]), after + size + 2
    if kind in (b"*", b"~", b">"):
        count = int(head)
        if count < 0:
            return None, after
        items = Push() if kind == b">" else []
        for _ in range(count):
            item, after = parse(data, after, extend)
            items.append(item)
        return items, after
    if kind == b"%":
        items = []
        for _ in range(int(head)):
            key, after = parse(data, after, extend)
            value, after = parse(data, after, extend)
            items.append((key, value))
        return items, after
    raise ValueError("not a reply: %r" % data[start:start + 60])


def split(data):
    """Splits a buffer of complete replies into the raw bytes of each."""
    replies, start = [], 0
    while start < len(data):
        _, after = parse(data, start)
        replies.append(data[start:after])
        start = after
    return replies
