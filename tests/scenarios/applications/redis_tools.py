"""redis-cli in each of its modes, and redis-benchmark."""

import contextlib
import re
import subprocess

from support.harness import PROGRAMS, check, check_time, contains, equal, run, scenario, shell


def cli(server, *args, **more):
    return run("redis-cli", "-p", server.port, *args, **more)


@contextlib.contextmanager
def printing_cli(server, *args):
    """The output of a redis-cli that runs until the end of the block."""
    with subprocess.Popen(["stdbuf", "-oL", "redis-cli", "-p", str(server.port), *args], stdout=subprocess.PIPE, text=True) as process:
        try:
            yield process.stdout
        finally:
            process.kill()


def fill(server, count):
    """Sets `count` small keys and one of 5,000 bytes."""
    with server.connect() as client:
        commands = [["SET", f"key:{number}", "v" * (number % 50 + 1)] for number in range(count)]
        for reply in client.pipeline([*commands, ["SET", "the-biggest", "x" * 5000]]):
            equal(reply, "OK")


@scenario(quick=True)
def redis_cli_prints_the_reply_to_its_arguments(server):
    """Statuses, strings, numbers, nil, arrays and errors."""
    equal(cli(server, "SET", "k", "two words"), "OK\n")
    equal(cli(server, "GET", "k"), "two words\n")
    equal(cli(server, "--no-raw", "GET", "k"), '"two words"\n')
    equal(cli(server, "--no-raw", "GET", "nothing"), "(nil)\n")
    equal(cli(server, "--no-raw", "INCR", "n"), "(integer) 1\n")
    equal(cli(server, "--no-raw", "MGET", "k", "nothing"), '1) "two words"\n2) (nil)\n')
    equal(cli(server, "INCR", "k"), "ERR value is not an integer or out of range\n\n")
    cli(server, "-e", "INCR", "k", fails=True)
    equal(cli(server, "-x", "SET", "piped", input="from stdin"), "OK\n")
    equal(cli(server, "GET", "piped"), "from stdin\n")
    equal(cli(server, "-r", "3", "INCR", "n"), "2\n3\n4\n")


@scenario(quick=True)
def redis_cli_prints_resp3_nulls_and_maps(server):
    """`redis-cli -3` sends HELLO 3 first."""
    equal(cli(server, "-3", "--no-raw", "GET", "nothing"), "(nil)\n")
    equal(cli(server, "-3", "--json", "CONFIG", "GET", "maxmemory"), '{"maxmemory":"0"}\n')


@scenario(quick=True)
def redis_cli_reads_commands_from_a_pipe(server):
    """One reply per command, with MULTI and errors among them."""
    output = cli(server, input='SET a "x y"\nGET a\nMULTI\nINCR n\nINCR n\nEXEC\nNOSUCH\nGET a\n')
    lines = output.splitlines()
    equal(lines[:7], ["OK", "x y", "OK", "QUEUED", "QUEUED", "1", "2"], "lines")
    contains(output, "ERR unknown command 'NOSUCH', with args beginning with: ")
    equal(lines[-1], "x y", "last line")


@scenario(quick=True)
def redis_cli_works_on_a_terminal(server):
    """It requests COMMAND DOCS first. Typed lines, hints, the prompt of MULTI, SUBSCRIBE and Ctrl-C."""
    run("expect", PROGRAMS / "expect/redis-cli.exp", server.port)


@scenario(quick=True)
def redis_cli_scan_prints_every_key_once(server):
    fill(server, 3000)
    keys = cli(server, "--scan").split()
    equal(len(keys), 3001, "keys")
    equal(len(set(keys)), 3001, "distinct keys")
    equal(set(cli(server, "--scan", "--pattern", "key:1?").split()), {f"key:1{d}" for d in range(10)})
    equal(cli(server, "--scan", "--pattern", "the-*"), "the-biggest\n")


@scenario(quick=True)
def redis_cli_bigkeys_finds_the_longest_string(server):
    """It runs SCAN, TYPE and STRLEN."""
    fill(server, 500)
    output = cli(server, "--bigkeys")
    contains(output, "Sampled 501 keys in the keyspace!")
    check(re.search(r'Biggest string found .?"the-biggest".? has 5000 bytes', output), output)


@scenario(quick=True)
def redis_cli_memkeys_finds_the_key_with_most_memory(server):
    """It runs MEMORY USAGE."""
    fill(server, 500)
    output = cli(server, "--memkeys")
    contains(output, "Sampled 501 keys in the keyspace!")
    check(re.search(r'Biggest string found .?"the-biggest".? has [5-9]\d\d\d bytes', output), output)


@scenario()
def redis_cli_stat_prints_a_line_per_interval(server):
    """It reads INFO."""
    fill(server, 100)
    with printing_cli(server, "-i", "0.1", "--stat") as lines:
        output = "".join(lines.readline() for _ in range(5))
    rows = [line.split() for line in output.splitlines() if line[:1].isdigit()]
    check(len(rows) >= 3, output)
    equal(rows[-1][0], "101", "the column keys")


@scenario()
def redis_cli_latency_prints_four_numbers(server):
    """It samples PING for a second and prints minimum, maximum, average and number of samples."""
    output = shell(f"timeout 20 redis-cli -p {server.port} --latency --raw -i 1")
    numbers = output.split()
    equal(len(numbers), 4, "numbers printed")
    check(int(numbers[3]) > 0, output)
    check_time(int(numbers[3]) > 10, output)


@scenario(quick=True)
def redis_cli_pipe_counts_errors_and_exits_with_1(server):
    """The valid commands are run."""
    output = cli(server, "--pipe", input="SET a 1\nINCR a\nNOSUCH\nGET\nINCR a\n", fails=True)
    contains(output, "errors: 2, replies: 5")
    equal(cli(server, "GET", "a"), "3\n")


@scenario(quick=True)
def redis_cli_monitor_prints_commands_of_other_clients(server):
    """Quoted, with time, database and address."""
    with printing_cli(server, "MONITOR") as lines:
        output = lines.readline()
        cli(server, "SET", "greeting", 'two "words"')
        output += lines.readline()
    check(output.startswith("OK\n"), output)
    check(re.search(r'\n\d{10}\.\d{6} \[0 127\.0\.0\.1:\d+\] "SET" "greeting" "two \\"words\\""\n', output), output)


@scenario(seconds=240)
def redis_benchmark_runs_without_errors(server):
    """All string commands, plain, pipelined and over RESP3."""
    tests = "ping_inline,ping_mbulk,set,get,incr,mset"
    for more in ([], ["-P", "16"], ["-3", "-P", "16"], ["-d", "4096"], ["-r", "100000", "-P", "50"]):
        output = run("redis-benchmark", "-p", server.port, "-q", "-n", 20000, "-t", tests, *more)
        results = re.findall(r"([A-Z_]+(?: \([^)]*\))?): [\d.]+ requests per second", output)
        equal(len(results), 6, f"results in {output}")
        check("rror" not in output, output)
    for command in ("APPEND a x", "GETRANGE a 0 10", "SETBIT b 7 1", "BITCOUNT b", "SETRANGE a 4 y",
                    "STRLEN a", "DEL a", "EXPIRE b 100", "TTL b", "INCRBYFLOAT f 0.5", "EXISTS a b"):
        output = run("redis-benchmark", "-p", server.port, "-q", "-n", 5000, "-P", 8, *command.split())
        contains(output, "requests per second")
        check("rror" not in output, output)
