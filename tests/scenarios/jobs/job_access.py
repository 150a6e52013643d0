"""What a user that may start jobs cannot read: other files of a worker's account, and the jobs of other users."""

import gzip
import os
import re
import shutil
import signal
import subprocess
import tarfile
from pathlib import Path

from support.balancer import Balancer
from support.cluster import Cluster
from support.harness import check, contains, equal, run, scenario
from support.jobs import Worker, addresses, finish, start
from support.resp import encode
from support.server import ROOT, Server, eventually, marline_binary, patience
from support.tools import secret_file

SECRET = "dummy-secret"
TASKS = "marline:tasks:{cat}"
# It also prints the file that its task names, as a program that needs to seek would.
READER = ["sh", "-c", 'cat; [ -z "$MARLINE_FILE" ] || cat "$MARLINE_FILE" >&2']


def write(path, text=f"{SECRET}\n", mode=0o644):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)
    path.chmod(mode)
    return path


def store_job(client, job, *inputs, prefix="marline:", fields=()):
    """Stores a job of the program `cat` without `marline map`, which would resolve links and check the inputs."""
    state = ["state", "running", "tasks", len(inputs), "done", 0, "failed", 0, "planned", 1, "separate_inputs", 1]
    client.call("HSET", f"{prefix}job:{{cat}}:{job}", *state, *fields)
    script = "return redis.call('HSET', KEYS[2], redis.call('XADD', KEYS[1], '*', unpack(ARGV, 2)), ARGV[1])"
    for number, words in enumerate(inputs):
        keys = [TASKS, f"{prefix}inputs:{{cat}}:{job}"]
        equal(client.call("EVAL", script, 2, *keys, encode(words), "job", job, "task", number), 1)


def outcome(client, job, count=1, prefix="marline:"):
    """The results of a stored job by task, as text. None of them, and no message, has the secret."""
    results = f"{prefix}results:{{cat}}:{job}"
    eventually(lambda: client.call("XLEN", results) == count, f"{job} has not all results", 60)
    found = {int(fields[1]): str(fields) for _, fields in client.call("XRANGE", results, "-", "+")}
    messages = client.call("XRANGE", f"{prefix}log:{{cat}}:{job}", "-", "+")
    check(SECRET not in f"{found}{messages}", f"{found} {messages}")
    return [found[number] for number in range(count)]


def whole(path):
    """The input for all of a file."""
    size, changed = (path.stat().st_size, int(path.stat().st_mtime)) if path.exists() else (1, 0)
    return ["file", str(path), size, changed, 0, size]


def check_refusals(server, reasons):
    store_job(server, "cat-files", *map(whole, reasons))
    for result, reason in zip(outcome(server, "cat-files", len(reasons)), reasons.values(), strict=True):
        contains(result, reason)


@scenario(only_marline=True, seconds=90)
def a_worker_opens_only_files_below_its_working_directory(server, tmp_path):
    inside = write(tmp_path / "work/logs/a", "line\n")
    outside = write(tmp_path / "work-other/secret")
    work = tmp_path / "work"
    write(work / "logs/.a.swp")
    (work / "link").symlink_to(outside)
    (work / "linked").symlink_to(outside.parent)
    (tmp_path / "alias").symlink_to(work)
    paths = [outside, work / "link", work / "linked/secret", work / "../work-other/secret", tmp_path / "missing"]
    with Worker([server], "cat", *READER, options=["--slots", 8], cwd=work):
        for source in (inside, inside.parent, inside.parent / "*"):
            equal(finish(start([server], "cat", "--input", source))[0], "line\n")
        check_refusals(server, dict.fromkeys(paths, f"no such file in the directories of the worker ({work})"))
        store_job(server, "cat-alias", whole(tmp_path / "alias/logs/a"))
        contains(outcome(server, "cat-alias")[0], "line")


@scenario(only_marline=True, seconds=90)
def named_directories_replace_the_working_directory_and_the_root_never_counts(server, tmp_path):
    first, second, other = (write(tmp_path / name / "file", f"{name}\n") for name in ("first", "second", "other"))
    named = ["--directory", first.parent, "--directory", "../second"]
    with Worker([server], "named", "cat", options=named, cwd=other.parent), Worker([server], "root", "cat", cwd="/"):
        equal(finish(start([server], "named", "--input", first, second))[0], "first\nsecond\n")
        equal(run(marline_binary(), "map", *addresses(server), "root", "--input", "-", input="stdin\n"), "stdin\n")
        refused = [start([server], name, "--input", other) for name in ("named", "root")]
        for process, reason in zip(refused, ("no such file in the directories", "opens no files"), strict=True):
            output, messages = finish(process, code=1)
            equal(output, "")
            contains(messages, reason)


@scenario(only_marline=True, quick=True)
def a_worker_does_not_start_with_the_root_or_a_data_directory(tmp_path):
    (tmp_path / "root").symlink_to("/")
    with Server(data="data") as server:
        (server.data / "below").mkdir()
        for options, reason in (
            (["--directory", "/"], "the whole machine"),
            (["--directory", tmp_path / "root"], "the whole machine"),
            (["--directory", server.data], "data directory"),
            (["--directory", server.data / "below"], "data directory"),
            (["--directory", tmp_path / "missing"], "No such file"),
            (["--directory", tmp_path, "--stream", "s"], "no effect"),
        ):
            command = [marline_binary(), "work", *addresses(server), "cat", *map(str, options), "--", "cat"]
            done = subprocess.run(command, capture_output=True, text=True, timeout=patience(30), check=False)
            equal(done.returncode, 2, options)
            contains(done.stderr, reason)


@scenario(only_marline=True, seconds=90)
def a_worker_refuses_data_and_secrets_in_its_directory():
    """The worker runs beside its node, as in a first trial."""
    with Server(data="data") as server:
        home = server.home
        equal(server.call("SET", "k", SECRET), "OK")
        equal(server.call("ACL", "SETUSER", "worker", "on", f">{SECRET}", "~*", "+@all"), "OK")
        log = min(server.data.glob("wal-*"))
        (home / "link").symlink_to(log)
        (home / "hard").hardlink_to(log)
        shutil.copyfile(server.data / "identity", home / "copy")
        os.mkfifo(home / "pipe")
        dump = b"REDIS0011\xfa" + SECRET.encode()
        (home / "dump.rdb").write_bytes(dump)
        (home / "dump.rdb.gz").write_bytes(gzip.compress(dump))
        (home / "appendonly.aof").write_bytes(encode(["SELECT", "0"]) + encode(["SET", "k", SECRET]))
        always = {
            log: "data directory",
            write(server.data / "notes/text"): "data directory",
            home / "link": "data directory",
            home / "hard": "stored data",
            home / "copy": "stored data",
            home / "dump.rdb": "stored data",
            home / "dump.rdb.gz": "stored data",
            home / "appendonly.aof": "stored data",
            write(home / "keyring", f"# Marline encryption keys.\n{SECRET}\n"): "private key",
            write(home / "key.pem", f"-----BEGIN EC PRIVATE KEY-----\n{SECRET}\n"): "private key",
            write(home / "password"): "credentials of the worker",
            home / "pipe": "not a regular file",
        }
        private = [write(home / "cluster-secret", mode=0o600), write(home / ".env"), write(home / ".git/config")]
        login = ["--user", "worker", "--password-file", home / "password"]
        with Worker([server], "cat", *READER, options=login, cwd=home):
            check_refusals(server, {**always, **dict.fromkeys(private, "--private-files")})
        server.call("DEL", "marline:results:{cat}:cat-files")
        with Worker([server], "cat", *READER, options=[*login, "--private-files"], cwd=home):
            check_refusals(server, always)
            equal(finish(start([server], "cat", "--input", write(home / "own", "line\n", 0o600)))[0], "line\n")


@scenario(only_marline=True, seconds=90)
def a_worker_refuses_the_secrets_and_logs_of_other_programs_and_reads_ordinary_texts(server, tmp_path):
    key = f"-----BEGIN PRIVATE KEY-----\n{SECRET}\n"
    reasons = {
        write(tmp_path / "redis.conf", "# a comment\n" * 10_000 + f"requirepass {SECRET}\n"): "has a password",
        write(tmp_path / "replica.conf", f"  masterauth\t{SECRET}\r\n"): "has a password",
        write(tmp_path / "mixed.conf", f"RequirePass {SECRET}\n"): "has a password",
        write(tmp_path / "equals.conf", f"requirepass={SECRET}\n"): "has a password",
        write(tmp_path / "upper.conf", f"USER app on >{SECRET}\n"): "has a password",
        write(tmp_path / "users.acl", f"user app on >{SECRET} ~* +@all\n"): "has a password",
        write(tmp_path / "quoted.acl", f'user app on ">{SECRET}"\n'): "has a password",
        write(tmp_path / "hashes.acl", f"user app on #{'5e' * 32} ~*\n"): "has a password",
        write(tmp_path / "preface.pem", f"Bag Attributes\n    localKeyID: 01\n{key}"): "private key",
        write(tmp_path / "key.csv", key): "private key",
    }
    for name, content in {
        "valkey.rdb": b"VALKEY080\xfa",
        "stamped.aof": b"#TS:1700000000\r\n" + encode(["SELECT", "0"]),
    }.items():
        (tmp_path / name).write_bytes(content + SECRET.encode())
        reasons[tmp_path / name] = "stored data"
    for log_format in ("text", "json"):
        with Server(options=["--log-format", log_format]) as other:
            eventually(lambda other=other: "listens on" in other.process_log(), "the node has not logged its start")
            log = write(tmp_path / f"{log_format}.log", other.process_log())
        rotated = tmp_path / f"{log_format}.log.1.gz"
        rotated.write_bytes(gzip.compress(log.read_bytes()))
        reasons |= dict.fromkeys([log, rotated], "the log of a node")
    ordinary = {
        "notes": "user ann has logged in\nuser bob ->home\nuser count > 5\n# requirepass foobared\nrequirepass\n",
        "chat.log.1": "user ann said >hello\n[12:00:00 INFO ] the server listens on port 80\n",
        "users.CSV": "MARLINE,name\nuser ann >bob,1\n",
        "spices": "m" * 257 + "ustard\n",
        "products": "REDIS0011,a product code\n",
        "certificate.pem": "-----BEGIN CERTIFICATE-----\n",
    }
    with Worker([server], "cat", *READER, cwd=tmp_path):
        check_refusals(server, reasons)
        for name, text in ordinary.items():
            equal(finish(start([server], "cat", "--input", write(tmp_path / name, text)))[0], text, name)


@scenario(only_marline=True, seconds=90)
def a_worker_refuses_its_own_log(server, tmp_path):
    path = write(tmp_path / "worker.log")
    with path.open("a+b") as log, Worker([server], "cat", *READER, cwd=tmp_path, log=log):
        check_refusals(server, {path: "the log of the worker"})


@scenario(only_marline=True, seconds=90)
def a_worker_refuses_the_logs_of_other_workers(server, tmp_path):
    of_jobs, of_stream = write(tmp_path / "jobs.log", ""), write(tmp_path / "stream.log", "")
    with of_jobs.open("a+b") as log, Worker([server], "other", "cat", log=log):
        pass
    command = [marline_binary(), "work", *addresses(server), "live", "--stream", "s", "--", "cat"]
    with of_stream.open("ab") as log, subprocess.Popen(command, stderr=log) as process:
        try:
            eventually(lambda: "running" in of_stream.read_text(), "the worker has not started")
        finally:
            process.kill()
    with Worker([server], "cat", *READER, cwd=tmp_path):
        check_refusals(server, dict.fromkeys([of_jobs, of_stream], "the log of a worker"))


@scenario(only_marline=True, seconds=90)
def a_worker_refuses_the_archives_of_a_data_directory(server, tmp_path):
    files = tmp_path / "data"
    # The first member is longer than the part of a file that a worker examines.
    write(files / "a-text", "line\n" * 100_000)
    (files / "dump.rdb").write_bytes(b"REDIS0011\xfa" + SECRET.encode())
    archives = [Path(shutil.make_archive(tmp_path / "copy", it, files)) for it in ("tar", "gztar", "xztar", "zip")]
    twice = tmp_path / "dump.rdb.gz.gz"
    twice.write_bytes(gzip.compress(gzip.compress((files / "dump.rdb").read_bytes())))
    with Worker([server], "cat", *READER, cwd=tmp_path):
        check_refusals(server, dict.fromkeys([*archives, twice], "an archive"))
    server.call("DEL", "marline:results:{cat}:cat-files")
    with tarfile.open(tmp_path / "unnamed", "w", format=tarfile.GNU_FORMAT) as archive:
        archive.add(files / "dump.rdb")
    with Worker([server], "cat", *READER, options=["--private-files"], cwd=tmp_path):
        check_refusals(server, {tmp_path / "unnamed": "stored data"})


@scenario(only_marline=True, seconds=90)
def workers_remove_the_entries_of_a_job_whose_keys_are_damaged(server):
    succeeds, fails = ["lines", "line\n"], ["keys", "k"]
    for job, task, kind, command in (
        ("cat-job", succeeds, "job", ["SET", "text"]),
        ("cat-inputs", succeeds, "inputs", ["SET", "text"]),
        ("cat-results", succeeds, "results", ["SET", "text"]),
        ("cat-log", fails, "log", ["SET", "text"]),
        ("cat-counter", fails, "job", ["HSET", "failures:0", "text"]),
        ("cat-overflow", fails, "job", ["HSET", "failures:0", 2**63 - 1]),
    ):
        store_job(server, job, task)
        server.call(command[0], f"marline:{kind}:{{cat}}:{job}", *command[1:])
    store_job(server, "cat-intact", succeeds)
    with Worker([server], "cat", "cat", options=["--slots", 1]) as worker:
        contains(outcome(server, "cat-intact")[0], "line")
        equal(server.call("XLEN", TASKS), 0)
        equal(server.call("XPENDING", TASKS, "workers")[0], 0)
        equal(worker.text().count("a key of its job is damaged"), 6)


def add_user(node, name, template="ann", prefix=None):
    """Creates a user with the rules of the manual, and returns the options of its login."""
    rules = re.search(f"^ACL SETUSER {template} (.*)", (ROOT / "docs/processing.md").read_text(), re.MULTILINE)[1]
    equal(node.call("ACL", "SETUSER", name, *rules.replace(":ann:", f":{prefix or name}:").split()), "OK")
    return ["--user", name, "--password-file", secret_file(node, "password", "password\n")]


def jobs(nodes, *args, **options):
    return run(marline_binary(), "jobs", *addresses(*nodes), *args, **options)


def job_id(process):
    return process.stderr.readline().decode().split()[2]


def check_separation(node, front):
    """Ann has a job with a waiting task, a long result and messages. Bob tries to read them in every way."""
    ann, bob = add_user(node, "ann"), add_user(node, "bob")
    worker = add_user(node, "worker", "worker")
    equal(node.call("ACL", "SETUSER", "ann", "%R~ann:*", "+scan"), "OK")
    equal(node.call("SET", "ann:1", SECRET * 100_000), "OK")
    process = start([front], "cat", "--input", "keys:ann:", *ann)
    job = job_id(process)
    eventually(lambda: node.call("HGET", f"marline:user:ann:job:{{cat}}:{job}", "planned"), "the job is not planned")
    process.kill()
    process.communicate()
    own = "marline:user:bob:"
    with front.connect() as client:
        equal(client.call("AUTH", "bob", "password"), "OK")

        def check_keys_are_denied():
            for key in node.call("KEYS", "marline:*"):
                if not key.startswith(own.encode()):
                    for command in (["DUMP", key], ["XRANGE", key, "-", "+"], ["HGETALL", key], ["DEL", key]):
                        contains(str(client.call(*command)), "NOPERM")
                    script = "return redis.call('XRANGE', KEYS[1], '-', '+')"
                    contains(str(client.call("EVAL", script, 1, key)), "permission")

        check_keys_are_denied()
        contains(str(client.call("XREADGROUP", "GROUP", "workers", "bob", "STREAMS", TASKS, ">")), "NOPERM")
        # Entries that are no tasks, of which the first two would add a result to the job of Ann.
        for fields in (
            ["job", job, "task", 0, "input", encode(["lines", "forged\n"])],
            ["job", job, "task", 0],
            ["a", 1],
        ):
            check(isinstance(client.call("XADD", TASKS, "*", *fields), bytes), "Bob may add entries")
        with Worker([front], "cat", "sh", "-c", "echo message >&2; cat", options=worker):
            eventually(lambda: node.call("XLEN", TASKS) == 0, "entries remain", 60)
            check_keys_are_denied()
            for words in (["map", "--resume", job], *(["jobs", it, job] for it in ("show", "log", "cancel", "retry"))):
                command = [marline_binary(), *words, *addresses(front), *bob]
                done = subprocess.run(command, capture_output=True, text=True, timeout=patience(30), check=False)
                equal((done.returncode, done.stdout, "NOPERM" in done.stderr), (1, "", True), words)
            store_job(client, "cat-results@bob", ["results", job], ["keys", "ann:1"], prefix=own)
            for result, reason in zip(
                outcome(client, "cat-results@bob", 2, own), ("another user", "names keys"), strict=True
            ):
                contains(result, reason)
            # A result of his own job names the parts of her output.
            [(_, fields)] = node.call("XRANGE", f"marline:user:ann:results:{{cat}}:{job}", "-", "+")
            store_job(client, "cat-source@bob", prefix=own, fields=["tasks", 1, "done", 1])
            client.call("XADD", f"{own}results:{{cat}}:cat-source@bob", "*", *fields[:2], "output", "", *fields[4:])
            store_job(client, "cat-parts@bob", ["results", "cat-source@bob"], prefix=own)
            contains(outcome(client, "cat-parts@bob", prefix=own)[0], "has expired")
            command = [marline_binary(), "map", *addresses(front), "cat", "--input", "-", "--reduce", "cat", *bob]
            equal(run(*command, input="own\n"), "own\n")
            listed = [set(re.findall(r"@(\w+) ", jobs([front], *login))) for login in (ann, bob, worker)]
            equal(listed, [{"ann"}, {"bob"}, {"ann", "bob"}], "owners of the listed jobs")
            contains(jobs([front], "log", job, *ann), "message")
            output, _ = finish(start([front], "--resume", job, *ann))
            check(output == f"ann:1\t{SECRET * 100_000}\n", "the result of Ann is changed")


@scenario(only_marline=True, seconds=120)
def a_user_reads_only_its_own_jobs(server):
    check_separation(server, server)


@scenario(only_marline=True, seconds=240, loopback="the programs are given no certificate")
def a_user_reads_only_its_own_jobs_in_shards_behind_the_balancer():
    with Cluster(shards=4) as cluster, Balancer(cluster.nodes) as balancer:
        check_separation(cluster.nodes[0], balancer)


@scenario(only_marline=True, seconds=120)
def a_restricted_user_repeats_and_cancels_its_jobs(server, tmp_path):
    """Its name has characters that would end its prefix or begin a hash tag."""
    login = add_user(server, "a-b:{c}@d", prefix="a-b%3A%7Bc%7D@d")
    gate = tmp_path / "gate"
    files = [write(tmp_path / name, f"{name}\n") for name in "abc"]
    with Worker([server], "cat", "sh", "-c", f"test -e {gate} && cat", options=["--slots", 3]):
        process = start([server], "cat", "--input", *files, *login)
        job = job_id(process)
        finish(process, code=1)
        gate.touch()
        contains(jobs([server], "retry", job, *login), "repeating 3 tasks")
        equal(finish(start([server], "--resume", job, *login))[0], "a\nb\nc\n")
    with Worker([server], "cat", "sh", "-c", f"rm {gate}; sleep 1000", options=["--slots", 1]):
        process = start([server], "cat", "--input", *files, *login)
        job = job_id(process)
        eventually(lambda: not gate.exists(), "no program runs")
        process.send_signal(signal.SIGKILL)
        process.communicate()
        contains(jobs([server], "cancel", job, *login), "was cancelled")
        eventually(lambda: server.call("XLEN", TASKS) == 0, "tasks remain")
    equal(server.call("KEYS", "*:inputs:*"), [])
    contains(jobs([server], *login), "cancelled")
    equal(server.call("ACL", "LOG"), [], "denials")


@scenario(only_marline=True, seconds=60)
def a_stored_job_with_its_inputs_in_the_entries_continues(server):
    """As 0.14.0 has left it: one task waits, and one was set aside."""
    job = "cat-stored"
    server.call("XGROUP", "CREATE", TASKS, "workers", 0, "MKSTREAM")
    entries = [
        server.call("XADD", TASKS, "*", "job", job, "task", number, "input", encode(["lines", f"{number}\n"]))
        for number in range(2)
    ]
    server.call("XREADGROUP", "GROUP", "workers", "former", "COUNT", 1, "NOACK", "STREAMS", TASKS, ">")
    result = server.call("XADD", f"marline:results:{{cat}}:{job}", "*", "task", 0, "reason", "exit code 1")
    state = ["state", "running", "tasks", 2, "done", 0, "failed", 1, "planned", 1]
    server.call("HSET", f"marline:job:{{cat}}:{job}", *state, "aside:0", entries[0] + b" " + result)
    contains(jobs([server], "retry", job), "repeating 1 task")
    with Worker([server], "cat", "cat"):
        equal(finish(start([server], "--resume", job))[0], "0\n1\n")
