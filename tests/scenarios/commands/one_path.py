"""A command has the same result, and is observed in the same way, whether it comes from a client, a transaction, a
script or another node. Statistics are those of the node that executes the command: the leader."""

import hashlib
import re
import time

from support.deployment import Error, expect, has_reply, info, script, transaction
from support.harness import check, contains, equal, scenario
from support.resp import encode

NOT_IN_SCRIPTS = Error("not allowed from script")


@scenario(quick=True)
def transaction_mixes_keys_with_commands_about_the_node(deployment):
    client, text = deployment.connect(), "return redis.call('GET', 'k')"
    sha = hashlib.sha1(text.encode()).hexdigest().encode()
    reply = transaction(client, "SET k 0", "INFO server", "GET k")
    check(isinstance(reply, list), f"EXEC with INFO: {reply}")
    equal(reply[::2], ["OK", b"0"])
    contains(reply[1], b"redis_version:")
    for commands, replies in (
        (("INCR n", "PUBSUB NUMSUB news", "PUBSUB CHANNELS", "PUBSUB NUMPAT"), [1, [b"news", 0], [], 0]),
        (("INCR n", "UNWATCH"), [2, "OK"]),
        ((("SCRIPT", "LOAD", text), ("EVALSHA", sha, 0), ("SCRIPT", "EXISTS", sha)), [sha, b"0", [1]]),
        (("SELECT 99", "GET k"), [Error("DB index is out of range"), b"0"]),
        (("GET k", "SELECT 1", "GET k", "SET k 1", "DBSIZE"), [b"0", "OK", None, "OK", 1]),
    ):
        equal(transaction(client, *commands), replies, f"EXEC of {commands}")
    # The database and the script outlast their transactions.
    expect(client, ("GET k", b"1"), (("EVALSHA", sha, 0), b"1"), ("SELECT 0", "OK"), ("GET k", b"0"))
    expect(client, ("WATCH k", "OK"), ("MULTI", "OK"), ("UNWATCH", "QUEUED"), ("INCR n", "QUEUED"))
    expect(deployment.connect(), ("SET k changed", "OK"))
    expect(client, ("EXEC", None), ("GET n", b"2"))


@scenario(quick=True)
def script_runs_the_commands_about_the_node_that_redis_allows(deployment):
    client, subscriber = deployment.connect(), deployment.connect(deployment.leader)
    expect(subscriber, ("SUBSCRIBE news", [b"subscribe", b"news", 1]))
    expect(
        client,
        (
            script("redis.call('SET', 'k', 0) return redis.call('INFO', 'server'):match('redis_version')"),
            b"redis_version",
        ),
        (script("return redis.call('PUBSUB', 'NUMSUB', 'news')"), [b"news", 1]),
        (script("return redis.call('PUBSUB', 'CHANNELS')"), [b"news"]),
        (script("redis.call('SELECT', 1) redis.call('SET', 'k', 1) return redis.call('GET', 'k')"), b"1"),
        ("GET k", b"0"),
        (script("return redis.call('UNWATCH')"), NOT_IN_SCRIPTS),
        (script("return redis.call('SCRIPT', 'LOAD', 'return 1')"), NOT_IN_SCRIPTS),
        (script("return redis.call('CONFIG', 'GET', 'maxmemory')"), NOT_IN_SCRIPTS),
        (script("return redis.call('MULTI')"), NOT_IN_SCRIPTS),
    )


@scenario(quick=True)
def publish_in_a_script_returns_its_receivers(deployment):
    client, channel, pattern = deployment.connect(), *(deployment.connect(deployment.leader) for _ in range(2))
    expect(channel, ("SUBSCRIBE news", [b"subscribe", b"news", 1]))
    expect(pattern, ("PSUBSCRIBE n*", [b"psubscribe", b"n*", 1]))
    expect(
        client,
        (script("return redis.call('PUBLISH', 'other', 'x')"), 0),
        (script("return redis.call('PUBLISH', 'news', 'a')"), 2),
        (script("redis.call('SET', 'count', redis.call('PUBLISH', 'news', 'b'))"), None),
        ("GET count", b"2"),
    )
    equal(transaction(client, "INCR n", "PUBLISH news c"), [1, 2])
    for text in (b"a", b"b", b"c"):
        equal(channel.read_reply(), [b"message", b"news", text])
        equal(pattern.read_reply(), [b"pmessage", b"n*", b"news", text])


@scenario(quick=True)
def script_sees_microseconds_and_its_own_writes(deployment):
    client, start = deployment.connect(), time.time()
    times = [client.call(*script("redis.call('INCR', 'n') return redis.call('TIME')")) for _ in range(10)]
    check(any(int(micros) % 1000 for _, micros in times), f"TIME has only milliseconds: {times}")
    check(all(start - 1 < int(seconds) < time.time() + 1 for seconds, _ in times), f"TIME is wrong: {times}")
    scan = """
        redis.call('DEL', 'n') redis.call('MSET', 'a', 1, 'b', 2) redis.call('RENAME', 'b', 'c')
        local cursor, found = '0', {}
        repeat
            local reply = redis.call('SCAN', cursor)
            cursor = reply[1]
            for _, key in ipairs(reply[2]) do table.insert(found, key) end
        until cursor == '0'
        table.sort(found)
        return found"""
    expect(
        client,
        (script(scan), [b"a", b"c"]),
        (script("redis.call('DEL', 'a', 'c') redis.call('SET', 'only', 1) return redis.call('RANDOMKEY')"), b"only"),
    )


def send_from_each_origin(client):
    """Sends an INCR alone, in a transaction and in a script, and then a read."""
    expect(client, ("INCR plain", 1))
    equal(transaction(client, "INCR queued"), [1])
    expect(client, (script("return redis.call('INCR', 'scripted')"), 1), ("GET marker", None))


@scenario(quick=True)
def monitor_shows_commands_of_every_origin(deployment):
    monitor, lines = deployment.connect(deployment.leader), []
    expect(monitor, ("MONITOR", "OK"))
    send_from_each_origin(deployment.connect())
    expect(deployment.connect(deployment.leader), ("ECHO end", b"end"))
    while '"end"' not in (line := monitor.read_reply()):
        lines.append(re.fullmatch(r"\d+\.\d{6} \[0 (\S+)\] (.*)", line).groups())
    # A follower need not forward MULTI and EXEC as commands.
    commands = [(origin == "lua", text.lower()) for origin, text in lines if text.lower() not in ('"multi"', '"exec"')]
    expected = [
        (False, '"incr" "plain"'),
        (False, '"incr" "queued"'),
        (False, '''"eval" "return redis.call('incr', 'scripted')" "0"'''),
        (True, '"incr" "scripted"'),
        (False, '"get" "marker"'),
    ]
    equal(commands, expected, "(whether from a script, command) in MONITOR")


@scenario(quick=True)
def slowlog_records_commands_of_every_origin(deployment):
    deployment.configure("slowlog-log-slower-than", 0)
    send_from_each_origin(deployment.connect())
    commands = [entry[3] for entry in deployment.leader.call("SLOWLOG", "GET", 100)]
    for command in ("INCR plain", "INCR queued", "INCR scripted", "GET marker"):
        equal(commands.count(command.encode().split()), 1, f"entries of {command} in {commands}")
    equal(sum(command[0] == b"EVAL" for command in commands), 1, "entries of EVAL")


@scenario(quick=True)
def statistics_count_commands_and_errors_of_every_origin(deployment):
    client = deployment.connect()
    expect(client, ("SET text x", "OK"))
    equal(deployment.leader.call("CONFIG", "RESETSTAT"), "OK")
    send_from_each_origin(client)
    wrong_type = Error("WRONGTYPE")
    expect(client, ("LPUSH text x", wrong_type), (script("return redis.call('LPUSH', 'text', 'x')"), wrong_type))
    expect(client, (script("redis.pcall('LPUSH', 'text', 'x') return 1"), 1))
    equal(transaction(client, "LPUSH text x"), [wrong_type])
    fields = info(deployment.leader)

    def counts(command):
        found = dict(pair.split("=") for pair in fields.get(f"cmdstat_{command}", "calls=0,failed_calls=0").split(","))
        return int(found["calls"]), int(found["failed_calls"])

    expected = {"incr": (3, 0), "get": (1, 0), "lpush": (4, 4), "eval": (3, 1)}
    equal({command: counts(command) for command in expected}, expected, "(calls, failed_calls)")
    equal(fields.get("errorstat_WRONGTYPE"), "count=4", "errorstat_WRONGTYPE")


@scenario(quick=True)
def acl_log_records_denials_of_every_origin(deployment):
    """A denial is logged by the node that detects it: that of the client, or for a script the leader."""
    client = deployment.connect()
    expect(
        client, ("ACL SETUSER part on >password +@all -incr ~own:* resetchannels", "OK"), ("AUTH part password", "OK")
    )
    expect(client, ("GET plain", Error("NOPERM")))
    equal(transaction(client, "GET queued"), Error("EXECABORT"))
    for call in ("'GET', 'scripted'", "'INCR', 'own:n'", "'PUBLISH', 'news', 'x'"):
        expect(client, (script(f"return redis.call({call})"), Error()))

    def denials(node):
        entries = [dict(zip(entry[::2], entry[1::2], strict=True)) for entry in node.call("ACL", "LOG")]
        return {b" ".join(entry[name] for name in (b"username", b"context", b"reason", b"object")) for entry in entries}

    scripted = {b"part lua key scripted", b"part lua command incr", b"part lua channel news"}
    others = {b"part toplevel key plain", b"part multi key queued"}
    equal(denials(deployment.leader) | denials(deployment.front), scripted | others, "ACL LOG")
    equal(scripted - denials(deployment.leader), set(), "missing in the ACL LOG of the leader")


@scenario()
def client_pause_write_delays_writes_of_every_origin(deployment):
    admin, reader = deployment.connect(deployment.leader), deployment.connect()
    increment, read = "return redis.call('INCR', 'n')", "return redis.call('GET', 'n')"
    # Without a shebang, every script may write.
    commands = [("EXEC",), ("INCR", "n"), script(increment), script(f"#!lua\n{increment}"), script(read)]
    writers = [deployment.connect() for _ in commands]
    expect(writers[0], ("SET n 0", "OK"), ("MULTI", "OK"), ("INCR n", "QUEUED"))
    expect(admin, ("CLIENT PAUSE 600000 WRITE", "OK"))
    for writer, command in zip(writers, commands, strict=True):
        writer.send(encode(command))
    time.sleep(0.2)
    expect(admin, ("GET n", b"0"))
    expect(reader, ("GET n", b"0"), (("EVAL_RO", read, 0), b"0"), (script(f"#!lua flags=no-writes\n{read}"), b"0"))
    equal(transaction(reader, "GET n"), [b"0"])
    equal([has_reply(writer) for writer in writers], [False] * len(writers), "replies during the pause")
    expect(admin, ("CLIENT UNPAUSE", "OK"))
    for writer in writers:
        check(writer.read_reply() != Error(), "a paused command has failed")
    expect(reader, ("GET n", b"4"))


@scenario()
def client_pause_all_delays_reads_of_every_origin(deployment):
    clients = [deployment.connect() for _ in range(3)]
    expect(clients[0], ("SET k v", "OK"))
    expect(clients[1], ("MULTI", "OK"), ("GET k", "QUEUED"))
    end = time.monotonic() + 0.4
    equal(deployment.leader.call("CLIENT", "PAUSE", 500, "ALL"), "OK")
    commands = [("GET", "k"), ("EXEC",), ("EVAL_RO", "return redis.call('GET', 'k')", 0)]
    for client, command in zip(clients, commands, strict=True):
        client.send(encode(command))
    time.sleep(0.2)
    answered = [command for client, command in zip(clients, commands, strict=True) if has_reply(client)]
    check(not answered or time.monotonic() > end, f"answered during the pause: {answered}")
    equal([client.read_reply() for client in clients], [b"v", [b"v"], b"v"])


@scenario(quick=True)
def read_only_scripts_cannot_publish(deployment):
    expect(deployment.connect(), (("EVAL_RO", "return redis.call('PUBLISH', 'news', 'x')", 0), Error("read-only")))


@scenario(quick=True)
def scripts_return_big_numbers_and_verbatim_strings(server):
    equal(server.call(*script("return {big_number='123456789012345678901234567890'}")), b"1234567890" * 3)
    equal(server.call(*script("return {verbatim_string={format='txt', string='hi'}}")), b"hi")
