"""Commands typed into telnet and netcat, and the reply formats with one line per command: HELLO LINE, HELLO JSON."""

import json

from support.harness import PROGRAMS, check, contains, equal, run, scenario, shell
from support.server import is_redis


@scenario(quick=True)
def telnet_session_gets_its_replies(server):
    """Quotes, an unknown command, Ctrl-C (IAC bytes) and QUIT."""
    run("expect", PROGRAMS / "expect/telnet.exp", server.port)


@scenario(quick=True)
def telnet_control_bytes_are_no_command(server):
    """Ctrl-C sends IAC IP, IAC DO TIMING-MARK. telnet shows output again once the mark is refused."""
    with server.connect() as client:
        client.send(b"SET a 1\r\n\xff\xf4\xff\xfd\x06\r\nGET a\r\n")
        equal(client.read_reply(), "OK")
        equal(client.read_bytes(3), b"\xff\xfc\x06")
        equal(client.read_reply(), b"1")


@scenario(quick=True)
def netcat_lines_are_answered_in_resp(server):
    replies = shell("printf '%s\\n' 'SET a \"tab\\there\"' 'GET a' 'INCR n' 'MGET a none' 'GET none' 'EXISTS a' "
                    f"'STRLEN' | nc -N 127.0.0.1 {server.port}")
    hint = "" if is_redis() else " - syntax: STRLEN key"
    equal(replies, "+OK\r\n$8\r\ntab\there\r\n:1\r\n*2\r\n$8\r\ntab\there\r\n$-1\r\n$-1\r\n:1\r\n"
                   f"-ERR wrong number of arguments for 'strlen' command{hint}\r\n")


def check_conversation(server, mode, exchanges):
    """Sends all lines at once through nc. Each must get one line: the text given, or one for which a function holds."""
    text = "".join(line + "\n" for line in [mode] + [line for line, _ in exchanges])
    output = run("nc", "-N", "127.0.0.1", server.port, input=text)
    check(output.endswith("\n") and "\r" not in output, f"lines must end in a bare newline: {output!r}")
    replies = output.split("\n")[:-1]
    equal(len(replies), len(exchanges) + 1, f"number of lines in {replies}")
    for (line, expected), reply in zip(exchanges, replies[1:]):
        if callable(expected):
            check(expected(reply), f"{line}: {reply!r}")
        else:
            equal(reply, expected, line)


def error(code):
    return lambda reply: reply.startswith(f"-{code} ")


def json_value(expected):
    return lambda reply: json.loads(reply) == expected


@scenario(only_marline=True, quick=True)
def hello_line_gives_one_line_per_command(server):
    check_conversation(server, "HELLO LINE", [
        ("SET greeting hello", "OK"),
        ("GET greeting", "hello"),
        ("SET motto \"two words\"", "OK"),
        ("GET motto", "\"two words\""),
        ("GET none", "(nil)"),
        ("INCR n", "1"),
        ("GET n", "1"),
        ("SET empty \"\"", "OK"),
        ("GET empty", "\"\""),
        ("SET odd \"a\\nb\\tc\\\"d\\\\\\x00\\xff\"", "OK"),
        ("GET odd", "\"a\\nb\\tc\\\"d\\\\\\x00\\xff\""),
        ("MGET greeting motto none n", "*4 hello \"two words\" (nil) 1"),
        ("SCAN 0 MATCH greeting COUNT 1000", lambda reply: reply.startswith("*2 ") and reply.endswith(" *1 greeting")),
        ("MGET", error("ERR")),
        ("INCR greeting", "-ERR value is not an integer or out of range"),
        ("MULTI", "OK"),
        ("INCR n", "QUEUED"),
        ("GET motto", "QUEUED"),
        ("EXEC", "*2 2 \"two words\""),
        ("GET \"unbalanced", error("ERR")),
        ("PING", "PONG"),
        ("SET dash -x", "OK"),
        ("GET dash", "\"-x\""),
        ("DECR below", "-1"),
        ("GET below", '"-1"'),
        ("SET star *2", "OK"),
        ("GET star", "\"*2\""),
    ])


@scenario(only_marline=True, quick=True)
def hello_line_strings_can_be_pasted_into_commands(server):
    """For each byte value, SET accepts the text that GET prints."""
    with server.connect() as client:
        client.send(b"HELLO LINE\n")
        client.read_line()
        for byte in range(256):
            client.send(b"SET a \"x\\x%02x y\\x%02x\"\nGET a\n" % (byte, byte))
            equal(client.read_line(), "OK")
            printed = client.read_line()
            client.send(f"SET b {printed}\nGET b\n".encode())
            equal(client.read_line(), "OK")
            equal(client.read_line(), printed, f"byte {byte}")
        client.send(b"HELLO 2\n")
        client.read_reply()
        equal(client.call("GET", "b"), b"x\xff y\xff")


@scenario(only_marline=True, quick=True)
def hello_line_comments_and_empty_lines_get_no_reply(server):
    output = run("nc", "-N", "127.0.0.1", server.port, input="HELLO LINE\n# a comment\n\nPING\n")
    equal(output.splitlines()[1:], ["PONG"])


@scenario(only_marline=True, quick=True)
def hello_json_gives_one_json_value_per_command(server):
    check_conversation(server, "HELLO JSON", [
        ("SET greeting \"two words\"", json_value("OK")),
        ("GET greeting", json_value("two words")),
        ("GET none", json_value(None)),
        ("INCR n", json_value(1)),
        ("MGET greeting none n", json_value(["two words", None, "1"])),
        ("INCR greeting", json_value({"error": "ERR value is not an integer or out of range"})),
        ("SET odd \"\\xff\\x00\"", json_value("OK")),
        ("GET odd", json_value({"base64": "/wA="})),
        ("PING", json_value("PONG")),
    ])


@scenario(only_marline=True, quick=True)
def hello_line_push_messages_begin_with_an_angle_bracket(server):
    with server.connect() as client, server.connect() as other:
        client.send(b"HELLO LINE\nSUBSCRIBE news\n")
        client.read_line()
        contains(client.read_line(), "subscribe")
        equal(other.call("PUBLISH", "news", "ship ahoy"), 1)
        line = client.read_line()
        check(line.startswith(">") and line.endswith('message news "ship ahoy"'), line)


@scenario(only_marline=True, quick=True)
def help_describes_commands_and_groups(server):
    with server.connect() as client:
        check(len(client.call("HELP")) > 5, "HELP is short")
        contains(" ".join(map(str, client.call("HELP", "SET"))), "SET")
        check(len(client.call("HELP", "@string")) > 5, "HELP @string is short")
        client.send(b"HELLO LINE\nHELP GET\n")
        client.read_line()
        equal(client.read_line(), "")
        contains(client.read_line(), "GET")


@scenario(only_marline=True, quick=True)
def misspelt_command_gets_a_suggestion(server):
    """The suggestion follows the error of Redis."""
    reply = server.call("GTE", "k")
    check(reply.startswith("ERR unknown command 'GTE', with args beginning with: 'k'"), reply)
    contains(reply.lower(), "did you mean")
    contains(reply.upper(), "GET")
