"""HELP, REPL HELP and `marline --help` begin with what people need first."""

import re
import shlex

from support.harness import check, contains, equal, run, scenario
from support.resp import ErrorReply


@scenario(only_marline=True, quick=True)
def help_begins_with_examples_that_work(server):
    examples = [shlex.split(line.partition(" -- ")[0]) for line in server.call("HELP")[1:6]]
    equal([it[0] for it in examples], ["SET", "GET", "DEL", "REPL", "REPL"])
    replies = [server.call(*it) for it in examples]
    equal(replies[:3], ["OK", b"hello world", 1])
    equal([it for it in replies if isinstance(it, ErrorReply)], [])


@scenario(only_marline=True, quick=True)
def help_finds_a_group_by_its_name(server):
    groups = re.findall(r"(?m)^  @(\w+):", "\n".join(server.call("HELP")))
    check({"json", "search", "sorted_set"} < set(groups), groups)
    # A command takes precedence.
    names = {
        name: it
        for it in groups
        if it not in ("set", "cluster", "pubsub")
        for name in (it, it.upper(), f"@{it.title()}")
    }
    names |= {"sets": "set", "hashes": "hash", "transaction": "transactions", "Sorted-Set": "sorted_set"}
    names |= {"zset": "sorted_set", "FT": "search", "bf": "bloom"}
    for name, group in names.items():
        lines = server.call("HELP", f"@{group}")
        check(isinstance(lines, list) and lines, lines)
        equal(server.call("HELP", name), lines, name)
    contains(server.call("HELP", "set")[0], "SET key value")
    equal(server.call("HELP", "pubsub")[-1], "HELP @pubsub lists the whole group.")
    contains(server.call("HELP", "jason"), "ERR no such command 'jason'")
    contains(server.call("HELP", "@get"), "ERR no such group '@get'")


@scenario(only_marline=True, quick=True)
def repl_help_begins_with_the_subcommands_that_people_type(server):
    lines = server.call("REPL", "HELP")
    names = [line.split()[1].lower() for line in lines[1:]]
    equal(names[:4], ["status", "tail", "digest", "help"])
    equal(
        sorted(f"repl|{it}".encode() for it in names),
        sorted(server.call("COMMAND", "LIST", "FILTERBY", "PATTERN", "repl|*")),
    )
    equal(server.call("HELP", "repl"), lines)


@scenario(only_marline=True, quick=True)
def each_option_is_in_one_group_and_the_common_ones_come_first(server):
    text = run(server.binary, "--help")
    groups = dict(re.findall(r"(?m)^(\w[\w ]+):\n((?:    .*\n)+)", text))
    options = {title: re.findall(r"(?m)^ {4}(?:-\w,| {3}) --([\w-]+)", rows) for title, rows in groups.items()}
    equal(next(iter(options)), "Common options")
    equal(options["Common options"][:5], ["port", "bind", "data", "cluster", "join"])
    equal(options.get("Other options"), None, "options without a group in src/process/help.rs")
    in_manual = re.findall(r"(?m)^\.B --(.+)", run(server.binary, "manual").replace("\\-", "-"))
    flags = ["config", "default-data", "print-config", "check-config", "skip-redis-files", "help", "version"]
    equal(sorted(name for names in options.values() for name in names), sorted(in_manual + flags))
    check(re.search(r"--port VALUE +port to listen on; .* \(default 8001\)\n", text), text)
    check(re.search(r"--insecure \[yes\|no\] +accept clients", text), text)
    check(re.search(r"-V, --version +print the version", text), text)
    equal([line for line in "".join(groups.values()).splitlines() if len(line) > 120], [], "long lines")
