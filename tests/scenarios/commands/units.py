"""A command, a transaction or a script is whole or absent at `maxmemory` and on a full disk, and other clients see
none of it before it is durable."""

import pathlib
import random
import tempfile
import time

from support.deployment import NOSPACE, OOM, Error, expect, has_reply, pipeline, script, transaction
from support.harness import PROGRAMS, check, equal, scenario
from support.programs import worker
from support.resp import encode
from support.server import eventually, wait_while

MOVE_JOB = "return redis.call('RPUSH', 'doing', redis.call('LPOP', 'todo'))"
SET, GET = "return redis.call('SET', 'k', 'new')", "return redis.call('GET', 'k')"
READ_ONLY = Error("Write commands are not allowed from read-only scripts")
WRITE_FLAG = Error("Can not execute a script with write flag using *_ro command")
# The disks of a cluster count as slow above one second.
SYNC_MS = 400
BULLMQ_JOBS = 40


@scenario(quick=True)
def script_without_flags_continues_at_maxmemory_after_its_first_write(deployment):
    client = deployment.connect()
    expect(client, ("RPUSH todo a b c", 3), ("SET k old", "OK"))
    deployment.configure("maxmemory", 1)
    expect(
        client,
        (script(MOVE_JOB), 1),
        (script(GET), b"old"),
        (script(SET), OOM),
        (script(f"redis.call('GET', 'k') {SET}"), OOM),
        (script("return redis.call('LMOVE', 'todo', 'doing', 'LEFT', 'RIGHT')"), OOM),
        # A rejected command is no write.
        (script(f"redis.pcall('SET', 'k', 1) {SET}"), OOM),
        ("GET k", b"old"),
        # A write command counts even if it changes nothing.
        (script(f"redis.call('DEL', 'absent') {SET}"), "OK"),
        # An error of the script keeps its writes.
        (script("redis.call('RPUSH', 'doing', redis.call('LPOP', 'todo')) error('late')"), Error("late")),
        ("LRANGE todo 0 -1", [b"c"]),
        ("LRANGE doing 0 -1", [b"a", b"b"]),
    )


@scenario(quick=True)
def flags_decide_whether_a_script_starts_at_maxmemory(deployment):
    client = deployment.connect()
    expect(
        client,
        ("RPUSH todo a", 1),
        (script(f"#!lua\n{SET}"), "OK"),
        (script(f"#!lua flags=no-writes\n{SET}"), READ_ONLY),
        (script(f"#!lua flags=unknown\n{SET}"), Error("Unexpected flag in script shebang: unknown")),
        (script(f"#!other\n{SET}"), Error("other")),
        (("EVAL_RO", f"#!lua\n{GET}", 0), WRITE_FLAG),
        ("SET k old", "OK"),
    )
    flagless = client.call("SCRIPT", "LOAD", f"#!lua\n{MOVE_JOB}")
    allowed = client.call("SCRIPT", "LOAD", f"#!lua flags=allow-oom\n{MOVE_JOB}")
    deployment.configure("maxmemory", 1)
    expect(
        client,
        (script(f"#!lua\n{GET}"), OOM),
        (script(f"#!lua\n{MOVE_JOB}"), OOM),
        (script(f"#!lua flags=allow-stale\n{MOVE_JOB}"), OOM),
        (("EVALSHA", flagless, 0), OOM),
        ("LLEN todo", 1),
        (script(f"#!lua flags=no-writes\n{GET}"), b"old"),
        (("EVAL_RO", f"#!lua flags=no-writes\n{GET}", 0), b"old"),
        (("EVAL_RO", GET, 0), b"old"),
        (script(f"#!lua flags=no-writes,allow-oom\n{SET}"), READ_ONLY),
        (script(f"#!lua flags=allow-oom\n{SET}"), "OK"),
        (("EVALSHA", allowed, 0), 1),
        ("GET k", b"new"),
        ("LRANGE doing 0 -1", [b"a"]),
    )


@scenario(quick=True)
def flags_decide_whether_a_function_starts_at_maxmemory(deployment):
    functions = {
        "move": (MOVE_JOB, ""),
        "get": (GET, ""),
        "get_no_writes": (GET, "'no-writes'"),
        "set_no_writes": (SET, "'no-writes'"),
        "set_allow_oom": (SET, "'allow-oom'"),
        "move_allow_oom": (MOVE_JOB, "'allow-oom'"),
    }
    library = "#!lua name=flags\n" + "\n".join(
        f"redis.register_function{{function_name='{name}', callback=function() {body} end, flags={{{flags}}}}}"
        for name, (body, flags) in functions.items()
    )
    client = deployment.connect()
    expect(client, (("FUNCTION", "LOAD", library), b"flags"), ("RPUSH todo a b", 2), ("SET k old", "OK"))
    expect(client, ("FCALL move 0", 1), ("FCALL_RO get 0", WRITE_FLAG))
    deployment.configure("maxmemory", 1)
    expect(
        client,
        ("FCALL move 0", OOM),
        ("FCALL get 0", OOM),
        ("LRANGE todo 0 -1", [b"b"]),
        ("FCALL get_no_writes 0", b"old"),
        ("FCALL_RO get_no_writes 0", b"old"),
        ("FCALL set_no_writes 0", READ_ONLY),
        ("FCALL set_allow_oom 0", "OK"),
        ("FCALL move_allow_oom 0", 2),
        ("GET k", b"new"),
    )


@scenario(quick=True)
def transaction_is_whole_or_absent_at_maxmemory(deployment):
    client, growing, shrinking, scripted = (deployment.connect() for _ in range(4))
    expect(client, ("RPUSH todo a b c d", 4))
    expect(growing, ("MULTI", "OK"), ("LPOP todo", "QUEUED"), ("RPUSH doing a", "QUEUED"))
    expect(shrinking, ("MULTI", "OK"), ("LPOP todo", "QUEUED"), ("LLEN todo", "QUEUED"))
    expect(scripted, ("MULTI", "OK"), (script(MOVE_JOB), "QUEUED"))
    deployment.configure("maxmemory", 1)
    expect(growing, ("EXEC", Error("EXECABORT", "OOM")), ("LLEN todo", 4))
    expect(shrinking, ("EXEC", [b"a", 3]))
    expect(scripted, ("EXEC", [1]))
    # In a cluster, the leader decides, at EXEC.
    queued = OOM if len(deployment.nodes) == 1 else "QUEUED"
    expect(client, ("MULTI", "OK"), ("RPUSH doing c", queued), ("EXEC", Error("EXECABORT")))
    equal(transaction(client, "LPOP todo", "RPUSH doing c"), Error("EXECABORT"))
    expect(client, ("LRANGE todo 0 -1", [b"c", b"d"]), ("LRANGE doing 0 -1", [b"b"]))


@scenario(options=("--maxmemory", "20mb"), quick=True)
def unit_that_exceeds_maxmemory_is_completed(deployment):
    client, size = deployment.connect(), 25_000_000
    expect(client, ("RPUSH todo a b c", 3))
    equal(transaction(client, f"SETRANGE large {size - 1} x", "LMOVE todo doing LEFT RIGHT"), [size, b"a"])
    expect(client, ("SET k v", OOM), ("DEL large", 1))
    for count, shebang in ((2, ""), (3, "#!lua\n")):
        eventually(lambda: client.call("SET", "k", "v") == "OK", "writes are still rejected")
        text = f"{shebang}redis.call('SETRANGE', 'large', {size - 1}, 'x') {MOVE_JOB}"
        expect(client, (script(text), count), ("SET k v", OOM), ("DEL large", 1))


@scenario(only_marline=True, counts_writes=True)
def units_are_whole_or_absent_on_a_full_disk(deployment):
    """Each unit moves a job and stores its result. The results grow until the rest of the log is too short."""
    client, jobs, done = deployment.connect(), [b"%d" % number for number in range(20)], []
    equal(client.call("RPUSH", "todo", *jobs), len(jobs))
    deployment.fill_disks()
    finish = f"local job = redis.call('LINDEX', 'todo', 0) {MOVE_JOB.removeprefix('return ')} "
    finish += "redis.call('HSET', 'results', job, ARGV[1]) return job"

    def check_state(connection):
        expect(connection, ("LRANGE todo 0 -1", jobs[len(done) :]), ("LRANGE doing 0 -1", done))
        equal(sorted(connection.call("HKEYS", "results")), sorted(done), "jobs with a result")

    for size in (1, 100_000, 20_000_000):
        result = random.randbytes(size)
        for shebang in ("", "#!lua flags=allow-oom\n") if size < 1_000_000 else ("",):
            if (reply := client.call(*script(shebang + finish, result))) != NOSPACE:
                equal(reply, jobs[len(done)], f"a script with a result of {size} bytes")
                done.append(reply)
            check_state(client)
    job = jobs[len(done)]
    reply = transaction(client, "LPOP todo", ("RPUSH", "doing", job), ("HSET", "results", job, "x"))
    if reply not in (NOSPACE, Error("EXECABORT")):
        equal(reply, [job, len(done) + 1, 1], "EXEC")
        done.append(job)
    check_state(client)
    deployment.free_disks()
    deployment.restart()
    check_state(deployment.connect())
    return f"{len(done)} of 6 units were executed"


def run_bullmq(deployment, limit, lift):
    """A worker has begun its first jobs when `limit` is called. `lift` follows when it has finished or is stuck."""
    program, port, client = PROGRAMS / "node/bullmq_backlog.mjs", deployment.front.port, deployment.connect()
    with tempfile.TemporaryDirectory() as directory:
        gate, output = pathlib.Path(directory, "gate"), pathlib.Path(directory, "output")

        def lines(kind):
            return [line.split()[1] for line in output.read_text().splitlines() if line.startswith(f"{kind} ")]

        def problem():
            missing = set(range(BULLMQ_JOBS)) - set(map(int, lines("executed")))
            completed = client.call("ZCARD", "bull:backlog:completed")
            if missing or completed != BULLMQ_JOBS:
                return f"{completed} of {BULLMQ_JOBS} jobs are completed; never executed: {sorted(missing)}"
            return None

        with worker("node", program, port, BULLMQ_JOBS, gate, log=output):
            eventually(lambda: lines("started"), "the worker starts no job")
            limit()
            gate.touch()
            eventually(lambda: not problem() or len(lines("error")) >= 20, "the worker neither finishes nor fails")
            lift()
            wait_while(problem, 20)
        return f"{len(lines('error'))} errors, {len(lines('executed'))} executions"


@scenario(quick=True, counts_writes=True)
def bullmq_loses_no_job_at_maxmemory(deployment):
    limit, lift = (lambda size=size: deployment.configure("maxmemory", size) for size in (1, 0))
    return run_bullmq(deployment, limit, lift)


@scenario(only_marline=True, counts_writes=True)
def bullmq_loses_no_job_on_a_full_disk(deployment):
    return run_bullmq(deployment, deployment.fill_disks, deployment.free_disks)


def send_before_slow_sync(deployment, writer, *commands):
    """Sends commands and waits until the leader syncs them. Returns a time before which they cannot be durable."""
    disk = deployment.disks[deployment.nodes.index(deployment.leader)]
    if deployment.cluster:
        deployment.cluster.wait_until_caught_up()
    deployment.delay_syncs(SYNC_MS)
    syncs, durable_at = disk.syncs, time.monotonic() + SYNC_MS / 1000
    writer.send(b"".join(map(encode, commands)))
    eventually(lambda: disk.syncs > syncs, "the write is not synced", interval=0.002)
    return durable_at


@scenario(only_marline=True)
def reads_return_the_old_value_while_a_write_is_not_synced(deployment):
    """On a busy machine the sync may end before the reads. The attempt is then repeated."""
    writer, reader = deployment.connect(), deployment.connect()
    reads = ("GET k", "LRANGE todo 0 -1", "EXISTS doing", "HGETALL hash")
    old, new = [b"old", [b"a"], 0, [b"f", b"v"]], [b"new", [], 1, []]
    writes = [("SET", "k", "new"), ("LMOVE", "todo", "doing", "LEFT", "RIGHT"), ("DEL", "hash")]
    text = " ".join(f"redis.call{write}" for write in writes)

    def reads_overtake(commands):
        pipeline(writer, "DEL todo doing", "SET k old", "RPUSH todo a", "HSET hash f v")
        durable_at = send_before_slow_sync(deployment, writer, *commands)
        replies = pipeline(reader, *reads)
        if time.monotonic() < durable_at:
            equal(replies, old, "replies before the sync has ended")
        for _ in commands:
            writer.read_reply()
        check(time.monotonic() > durable_at, "a write was acknowledged before it was synced")
        deployment.delay_syncs(0)
        equal(pipeline(reader, *reads), new, "replies after the write was acknowledged")
        return replies == old

    for commands in (writes, [("MULTI",), *writes, ("EXEC",)], [script(text)]):
        check(any(reads_overtake(commands) for _ in range(10)), f"reads wait for the sync of {commands}")


@scenario(only_marline=True, options=("--notify-keyspace-events", "K$"))
def nothing_reveals_a_script_before_it_is_synced(deployment):
    """Neither its reply, its messages, its keyspace events, the client that it serves, nor a write that it fails."""
    writer, rival = deployment.connect(), deployment.connect()
    message, event = deployment.connect(), deployment.connect(deployment.leader)
    expect(message, ("SUBSCRIBE news", [b"subscribe", b"news", 1]))
    expect(event, ("SUBSCRIBE __keyspace@0__:lock", [b"subscribe", b"__keyspace@0__:lock", 1]))
    blocked = deployment.block("BLPOP todo 0")
    text = "redis.call('PUBLISH', 'news', 'x') redis.call('SET', 'lock', 1) return redis.call('RPUSH', 'todo', 'a')"
    durable_at = send_before_slow_sync(deployment, writer, script(text))
    rival.send(encode(["SET", "lock", 2, "NX"]))
    expected = {
        "the reply": (writer, 1),
        "the message": (message, [b"message", b"news", b"x"]),
        "the keyspace event": (event, [b"message", b"__keyspace@0__:lock", b"set"]),
        "the reply of BLPOP": (blocked, [b"todo", b"a"]),
        "the reply of SET NX": (rival, None),
    }
    while True:
        arrived = [name for name, (client, _) in expected.items() if has_reply(client)]
        if time.monotonic() >= durable_at:
            break
        equal(arrived, [], "arrived before the sync has ended")
        time.sleep(0.005)
    deployment.delay_syncs(0)
    for name, (client, reply) in expected.items():
        equal(client.read_reply(), reply, name)
