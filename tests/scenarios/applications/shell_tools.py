"""netcat, redis-cli --pipe and marline cli in shell scripts."""

import collections
import pathlib
import subprocess
import tempfile

from support.harness import check, equal, run, scenario, shell
from support.resp import encode, quote
from support.server import is_redis, marline_binary

WORDS = pathlib.Path("/usr/share/dict/american-english-huge")


def read_words():
    """{word: number of its line}"""
    numbers = {word: number for number, word in enumerate(WORDS.read_bytes().splitlines(), 1)}
    check(len(numbers) > 300_000, "the huge word list is not installed")
    return numbers


def inline_commands(numbers):
    return b"".join(b"SET %s %d\n" % (quote(word), number) for word, number in numbers.items())


def check_words(server, numbers):
    """The server holds exactly these keys and values."""
    items = list(numbers.items())
    with server.connect() as client:
        equal(client.call("DBSIZE"), len(items), "number of keys")
        for start in range(0, len(items), 1000):
            batch = items[start:start + 1000]
            values = client.call("MGET", *[word for word, _ in batch])
            equal(values, [b"%d" % number for _, number in batch], f"values from word {start}")


def check_redis_cli_pipe(server, numbers, commands):
    output = run("redis-cli", "-p", server.port, "--pipe", input=commands)
    check(f"errors: 0, replies: {len(numbers)}" in output, output)
    check_words(server, numbers)


@scenario()
def word_list_through_netcat_is_stored(server):
    """348,454 words, each with the number of its line as the value."""
    numbers = read_words()
    with tempfile.NamedTemporaryFile() as lines:
        lines.write(inline_commands(numbers))
        lines.flush()
        replies = shell(f"nc -N 127.0.0.1 {server.port} < {lines.name}")
    equal(collections.Counter(replies.split("\r\n")), {"+OK": len(numbers), "": 1}, "replies by kind")
    check_words(server, numbers)


@scenario()
def word_list_as_resp_through_redis_cli_pipe_is_stored(server):
    numbers = read_words()
    check_redis_cli_pipe(server, numbers, b"".join(encode(["SET", word, number]) for word, number in numbers.items()))


@scenario()
def word_list_as_lines_through_redis_cli_pipe_is_stored(server):
    """redis-cli --pipe forwards its input unchanged, so inline commands work too."""
    numbers = read_words()
    check_redis_cli_pipe(server, numbers, inline_commands(numbers))


@scenario(only_marline=True)
def word_list_through_marline_cli_pipe_is_stored(server):
    numbers = read_words()
    run(marline_binary(), "cli", "-p", server.port, "--pipe", input=inline_commands(numbers))
    check_words(server, numbers)


@scenario(seconds=300)
def netcat_half_close_gets_every_reply(server):
    """nc -N closes its side after the last of 100,000 commands; repeated 50 times."""
    for attempt in range(50):
        count = shell(f"seq 100000 | sed 's/.*/SET k& v/' | nc -N 127.0.0.1 {server.port} | wc -l")
        equal(int(count), 100_000, f"replies of attempt {attempt + 1}")


@scenario(quick=True)
def netcat_last_line_without_newline_is_not_executed(server):
    replies = shell(f"printf 'SET a 1\\nSET a 2' | nc -N 127.0.0.1 {server.port}")
    error = "-ERR Protocol error: the last request does not end in a newline and was not executed\r\n"
    equal(replies, "+OK\r\n" if is_redis() else "+OK\r\n" + error)
    equal(server.call("GET", "a"), b"1")


@scenario(quick=True)
def netcat_lines_may_end_in_lf_or_crlf(server):
    """Empty lines are ignored, and commands are case-insensitive."""
    replies = shell(f"printf 'set a \"x y\"\\r\\n\\r\\n\\nGeT a\\nPING\\r\\n' | nc -N 127.0.0.1 {server.port}")
    equal(replies, "+OK\r\n$3\r\nx y\r\n+PONG\r\n")


@scenario(quick=True)
def netcat_quit_closes_after_all_earlier_replies(server):
    replies = shell(f"(printf 'SET a 1\\nQUIT\\nSET a 2\\n'; sleep 1) | timeout 20 nc 127.0.0.1 {server.port}")
    equal(replies, "+OK\r\n+OK\r\n")
    equal(server.call("GET", "a"), b"1", "value after a SET that follows QUIT")


@scenario(only_marline=True, quick=True)
def marline_cli_exit_code_depends_on_the_reply(server):
    """0 success, 1 error reply, 3 nil, 4 cannot connect; strings are printed as they are."""
    def check_cli(*args, port=server.port, code=0, output=None):
        done = subprocess.run([marline_binary(), "cli", "-p", str(port), *args],
                              stdin=subprocess.DEVNULL, capture_output=True, timeout=30)
        equal(done.returncode, code, f"exit code of cli {' '.join(args)}")
        if output is not None:
            equal(done.stdout, output, f"output of cli {' '.join(args)}")
    check_cli("SET", "k", "two words")
    check_cli("GET", "k", output=b"two words")
    check_cli("INCR", "k", code=1)
    check_cli("GET", "nothing", code=3)
    check_cli("PING", port=1, code=4)
