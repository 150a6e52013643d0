"""The forms in which clients send a case on all keys of a trial."""

import concurrent.futures
import contextlib
import dataclasses
import itertools
import re

from memory.cases import command_cases
from memory.data import BATCH_BYTES, DESTINATIONS, key_name, type_of
from support.commands import rows
from support.resp import encode

CLIENTS = 60
ARGUMENT_BYTES_MAX = 9_000_000
# ARGV has the length and the words of each command. The replies are dropped, except for an error.
SCRIPT = """
local at = 1
while at <= #ARGV do
    redis.call(unpack(ARGV, at + 1, at + ARGV[at]))
    at = at + ARGV[at] + 1
end"""
# Follows each request, so that replies of any size need not be parsed or kept.
LAST, LAST_REPLY = encode(["ECHO", "end-of-request"]), b"end-of-request\r\n"
ERROR = re.compile(rb"\n-([A-Z]{3,} [^\r]*)")


@dataclasses.dataclass(frozen=True)
class Row:
    """What the forms need from the command table."""

    flags: list
    # If the command takes any number of keys: the position of the first, and the arguments for each.
    first_key: int | None
    key_step: int | None
    # Whether the argument before them is their number.
    has_count: bool


def command_table(node):
    """{name: Row} of all commands."""
    table, reply = {}, node.call("COMMAND")
    specs = {row[0].decode(): row[8] for row in reply}
    for name, _, _, _, _, flags in rows(reply):
        table[name] = Row(flags, None, None, False)
        for spec in map(fields, specs.get(name, [])):
            begin, find = (fields(fields(spec[it])["spec"]) for it in ("begin_search", "find_keys"))
            if "index" in begin and "keynumidx" in find:
                table[name] = Row(flags, begin["index"] + find["firstkey"], find["keystep"], True)
            elif "index" in begin and find.get("lastkey", 0) < 0:
                table[name] = Row(flags, begin["index"], find["keystep"], False)
    return table


def fields(items):
    return {name.decode(): value for name, value in zip(items[::2], items[1::2], strict=True)}


def row_of(words, table):
    return table.get("|".join(words[:2]).lower()) or table[words[0].lower()]


def last_key_at(words, table):
    """If the command takes any number of keys, the position of the last one that is a key of the trial."""
    row = row_of(words, table)
    positions = range(row.first_key, len(words), row.key_step) if row.first_key else ()
    return max((at for at in positions if type_of(words[at])), default=None)


def forms_of(case, table):
    """The forms that the commands of the case permit."""
    flags = {flag for words in case.commands for flag in row_of(words, table).flags}
    forms = ["alone", "pipelined", "clients"]
    if "no_multi" not in flags and not re.match("MULTI|WATCH|[PS]?SUBSCRIBE|RESET|HELLO", case.line):
        forms += ["multi", "multi"]
    if "noscript" not in flags:
        forms += ["script", "script-with-keys"]
    if any(last_key_at(words, table) for words in case.commands):
        forms += ["wide", "wide"]
    return forms


def widened(words, trial, table, expand):
    """The command with all keys of the trial, if it takes any number of them."""
    row, at = row_of(words, table), last_key_at(words, table)
    wide = expand(words, 0)
    if at:
        group = words[at : at + row.key_step]
        wide[at : at + row.key_step] = [word for number in range(trial.keys) for word in expand(group, number)]
        if row.has_count:
            wide[row.first_key - 1] = int(words[row.first_key - 1]) + trial.keys - 1
    return wide


def requests(trial, table, dump):
    """For each client, its requests. A request is a list of commands that are sent without waiting for replies."""
    whole = {"{dump}": dump, "{json}": command_cases.JSON, "{value}": b"v" * min(trial.value_bytes, ARGUMENT_BYTES_MAX)}
    parts = {"m": command_cases.member(1), "i": 1, "j": 2, "id": "2-0", "c": "name", "size": 10}
    parts["bytes"] = trial.value_bytes
    keys = set()

    def expand_word(word, number):
        if name := type_of(word) or (word in DESTINATIONS and word):
            keys.add(key_name(name, number))
            return key_name(name, number)
        return whole[word] if word in whole else word.format(**parts)

    def expand(words, number):
        return [expand_word(word, number) for word in words]

    commands = trial.case.commands
    if trial.form == "wide":
        return [[[widened(words, trial, table, expand) for words in commands]] * trial.repeats]
    is_per_key = any(type_of(word) or word == "{value}" for words in commands for word in words)
    numbers = range(trial.keys if is_per_key else 1)
    runs = [[expand(words, number) for words in commands] * trial.repeats for number in numbers]
    together = list(itertools.chain(*runs))
    match trial.form:
        case "alone":
            return [runs]
        case "pipelined":
            return [[together]]
        case "clients":
            # If there are fewer keys than clients, several clients use the same key.
            return [[list(itertools.chain(*runs[it % len(runs) :: CLIENTS]))] for it in range(CLIENTS)]
        case "multi":
            return [[[["MULTI"], *together, ["EXEC"]]]]
    declared = sorted(keys) if trial.form == "script-with-keys" else ()
    arguments = (word for words in together for word in (len(words), *words))
    return [[[["EVAL", SCRIPT, len(declared), *declared, *arguments]]]]


def converse(connect, own_requests):
    """Sends the requests of one client. Returns the errors that it has seen; a disconnection counts as one."""
    errors = set()

    def send(commands):
        with contextlib.suppress(OSError):
            batch = bytearray()
            for words in commands:
                batch += encode(words)
                if len(batch) >= BATCH_BYTES:
                    client.send(batch)
                    batch.clear()
            client.send(batch + LAST)

    with connect() as client, concurrent.futures.ThreadPoolExecutor(1) as sender:
        try:
            for commands in own_requests:
                sending, received = sender.submit(send, commands), b"\n"
                while not received.endswith(LAST_REPLY):
                    client.receive()
                    received = received[-len(LAST_REPLY) :] + client.read_bytes(len(client.buffer))
                    if error := ERROR.search(received):
                        errors.add(error[1].decode(errors="replace"))
                sending.result()
        except ConnectionError:
            errors.add("disconnected")
    return errors


def send_case(connect, trial, table, dump):
    """Returns when all clients have their replies, with the errors among them. `dump`: a payload for RESTORE."""
    clients = requests(trial, table, dump)
    with concurrent.futures.ThreadPoolExecutor(len(clients)) as pool:
        return set().union(*pool.map(lambda it: converse(connect, it), clients))
