"""Files as Windows, spreadsheets and editors save them, wherever Marline reads one."""

import bz2
import gzip
import http.client
import io
import json
import lzma
import os
import random
import re
import socket
import subprocess
import zipfile

from support.balancer import Balancer
from support.cluster import Cluster, encrypt
from support.harness import check, contains, equal, run, scenario
from support.jobs import Worker, directory, finish, start
from support.live_data import Tool, lines
from support.server import Server, eventually, free_port, marline_binary

MARK = "\ufeff"
FORMS = {
    "mark": lambda text: (MARK + text).encode(),
    "crlf": lambda text: text.replace("\n", "\r\n").encode(),
    "cr": lambda text: text.replace("\n", "\r").encode(),
    "powershell": lambda text: (MARK + text).replace("\n", "\r\n").encode("utf-16-le"),
    "big-endian": lambda text: (MARK + text).encode("utf-16-be"),
}
SECRET = "a-cluster-secret-of-32-characters"


def zstd(data):
    return subprocess.run(["zstd", "--check"], input=data, capture_output=True, check=True).stdout


COMPRESSORS = {"gz": gzip.compress, "bz2": bz2.compress, "xz": lzma.compress, "zst": zstd}


def save(path, data):
    path.write_bytes(data)
    path.chmod(0o600)
    return str(path)


def cli(server, *args, **options):
    return run(marline_binary(), "cli", "-p", server.port, *args, **options)


@scenario(only_marline=True)
def the_files_of_a_node_are_read_in_every_form(_server):
    """Configuration, password, users, token keys, certificates and keyring; also the files of clients."""
    for name, form in FORMS.items():
        server = Server(data="data")
        home = server.home
        keyring = home / "keyring"
        server.options += ["--encryption-keys", str(keyring)]
        try:
            server.start()
            equal(server.call("SET", "k", name), "OK")
            server.terminate()
            authority = encrypt(server)
            for path in (keyring, *(home / "certificates").glob("*.pem")):
                save(path, form(path.read_text()))
            password = save(home / "password", form("päss word\n"))
            save(home / "users", form("user app on >example ~* +@all\nuser off off\n"))
            keys = save(home / "keys", form(f"one HS256 issuer {'ab' * 32}\n"))
            save(home / "maxclients", form("77\n"))
            configuration = "password-file password\nusers users\ntoken-keys keys\n"
            server.options += ["--config", save(home / "marline.conf", form(configuration))]
            server.environment["MARLINE_MAXCLIENTS_FILE"] = "maxclients"
            server.launch()
            client = ("--wait", 60, "--tls-ca", authority, "--password-file", password)
            equal(cli(server, *client, "get", "k"), name)
            token = run(marline_binary(), "token", "--key-file", keys, "--user", "app", "--scope", "all").strip()
            with server.connect() as connection:
                for login in (["app", "example"], ["app", token], ["päss word"]):
                    equal(connection.call("AUTH", *login), "OK", f"{name}: {login}")
                equal(connection.call("CONFIG", "GET", "maxclients"), [b"maxclients", b"77"])
        finally:
            print(server.log_text())
            server.close()


@scenario(only_marline=True, quick=True)
def nodes_and_the_balancer_agree_on_secrets_in_different_forms(_server):
    cluster = Cluster(secret=SECRET)
    for node, form in zip(cluster.nodes, ("mark", "powershell", "crlf"), strict=True):
        save(node.home / "secret", FORMS[form](f"{SECRET}\n"))
    with cluster:
        node = cluster.nodes[0]
        equal(node.call("ACL", "SETUSER", "balancer", "on", ">example", "+@all"), "OK")
        password = save(node.home / "password", FORMS["powershell"]("example\n"))
        with Balancer(cluster.nodes, ["--user", "balancer", "--password-file", password]):
            eventually(lambda: b"user=balancer" in node.call("CLIENT", "LIST"), "the balancer has not logged in")


@scenario(only_marline=True, quick=True)
def a_file_in_another_encoding_is_rejected_with_its_line(server):
    for encoding, line in (("cp1252", 2), ("utf-16-le", 1)):
        path = save(server.home / "marline.conf", "port 1\ndata café\n".encode(encoding))
        done = subprocess.run([server.binary, "--config", path, "--check-config"], capture_output=True, text=True)
        equal(done.returncode, 78)
        contains(done.stderr, f"marline.conf: line {line} is neither UTF-8 nor UTF-16 with a byte order mark")


@scenario(only_marline=True, quick=True)
def scripts_and_json_bodies_are_read_in_every_form(server):
    def post(path, body):
        connection = http.client.HTTPConnection(server.host, server.port + 100)
        connection.request("POST", path, body)
        response = connection.getresponse()
        equal(response.status, 200, f"status of {body}")
        return json.loads(response.read())

    def stored(key):
        with server.connect() as client:
            return list(client.pipeline([("SELECT", 1), ("GET", key)]))[1]

    for name, form in FORMS.items():
        equal(cli(server, input=form(f"SELECT 1\n# a comment\nSET {name} Zoë\n")), "OK\nOK\n", name)
        equal(stored(name), "Zoë".encode())
        if name != "cr":
            cli(server, "--pipe", input=form(f"SELECT 1\nSET piped:{name} Zoë\n"))
            equal(stored(f"piped:{name}"), "Zoë".encode())
        equal(post(f"/v1/{name}", form('{"value":\n{"id":123456789012345678901}}\n')), {"ok": True})
        equal(post("/v1/commands", form(f'[["GET",\n"{name}"]]\n')), ['{"id":123456789012345678901}'])
    script = FORMS["mark"]("SELECT 1\nINCR n\n")
    equal(cli(server, input=script + FORMS["mark"]("# the second file\n") + script), "OK\n1\nOK\n2\n")
    with server.connect() as netcat:
        netcat.send(script)
        equal((netcat.read_reply(), netcat.read_reply()), ("OK", 3))
    cli(server, "-x", "set", "exact", input=b"\xef\xbb\xbfa\r\n")
    equal(server.call("GET", "exact"), b"\xef\xbb\xbfa\r\n")


@scenario(only_marline=True, quick=True)
def map_decodes_files_and_stdin(server):
    """A compressed file has two parts, and is also recognised without its extension."""
    text = "".join(f"{number}\tZoë {number}\n" for number in range(300))
    inputs = {name: form(text) for name, form in FORMS.items()}
    for extension, compress in COMPRESSORS.items():
        windows = FORMS["powershell"](text)
        inputs[f"{extension}-windows"] = compress(windows[:1001]) + compress(windows[1001:])
        inputs[f"plain-{extension}.{extension.upper()}"] = compress(text.encode())
    with directory(inputs) as path, Worker([server], "cat", "cat"):
        output, _ = finish(start([server], "cat", "--input", path, "--split", "1kb"))
        equal(output, text * len(inputs))
        for name, data in inputs.items():
            equal(run(server.binary, "map", "-p", server.port, "cat", "--input", "-", input=data), text, name)
        output, _ = finish(start([server], "cat", "--raw", "--input", path / "crlf", "--split", "1kb"))
        equal(output.encode(), inputs["crlf"])


@scenario(only_marline=True, quick=True)
def map_names_damaged_files(server):
    noise = random.randbytes(20_000).hex().encode()
    damaged = {}
    for extension, compress in COMPRESSORS.items():
        data = compress(noise)
        damaged[f"short-{extension}"] = data[:-9]
        damaged[f"changed-{extension}"] = data[:9000] + bytes([data[9000] ^ 1]) + data[9001:]
    with directory(damaged) as path, Worker([server], "count", "wc", "-c"):
        output, messages = finish(start([server], "count", "--input", path), code=1)
        equal(output, "")
        for name in damaged:
            contains(messages, f"{name}: damaged ")


@scenario(only_marline=True, quick=True)
def map_refuses_archives_and_binary_data_without_raw(server):
    archive = io.BytesIO()
    with zipfile.ZipFile(archive, "w") as files:
        files.writestr("a.txt", "line\n" * 1000)
    inputs = {
        "zip": archive.getvalue(),
        "packed-zip": bz2.compress(archive.getvalue()),
        "packed-twice": gzip.compress(lzma.compress(b"line\n")),
        "unmarked": "line\n".encode("utf-16-le"),
        "image": b"\x89PNG\r\n\x1a\n\0\0\0\rIHDR",
    }
    with directory(inputs) as path, Worker([server], "count", "wc", "-c", options=["--private-files"]):
        for name, data in inputs.items():
            for source, label in ((path / name, name), ("-", "stdin")):
                with open(path / name, "rb") as stdin:
                    output, messages = finish(start([server], "count", "--input", source, stdin=stdin), code=1)
                equal(output, "", name)
                contains(messages, f"{label}: an archive or other binary data")
                contains(messages, "--raw")
            equal(finish(start([server], "count", "--raw", "--input", path / name))[0], f"{len(data)}\n", name)
        output, _ = finish(start([server], "count", "--raw", "--input", path / "zip", "--split", "1kb"))
        equal(output, f"{len(inputs['zip'])}\n")


@scenario(only_marline=True, quick=True)
def map_reads_no_hidden_copy_and_no_file_twice(server):
    files = {"day/a.txt": "a\n", "day/.a.txt": "copy\n", ".checkpoints/a.txt": "old\n", "_temporary/a.txt": "half\n"}
    with directory(files) as path, Worker([server], "cat", "cat", options=["--private-files"]):
        (path / "current").symlink_to("day/a.txt")
        for sources, expected in (
            (["."], "a\n"),
            (["*/*.txt"], "a\n"),
            (["./**/*.txt"], "a\n"),
            (["day/../d*/*"], "a\n"),
            (["current", "day", "day/a.txt"], "a\n"),
            (["day/.*"], "copy\n"),
            ([".check*/*"], "old\n"),
            (["_temporary/*"], "half\n"),
        ):
            equal(finish(start([server], "cat", "--input", *sources, cwd=path))[0], expected, sources)


@scenario(only_marline=True, quick=True)
def map_refuses_a_prefix_without_strings(server):
    server.call("HSET", "user:1", "name", "Ann")
    contains(finish(start([server], "cat", "--input", "keys:user:"), code=1)[1], "there is no input")


@scenario(only_marline=True)
def map_omits_keys_of_other_types_only_if_it_is_asked_for_strings(server):
    server.call("SET", "user:1", "Ann")
    server.call("HSET", "user:2", "name", "Bob")
    with Worker([server], "cat", "cat"):
        output, messages = finish(start([server], "cat", "--input", "keys:user:"), code=1)
        equal(output, "")
        contains(messages, "the key 'user:2' is not a string")
        for source in ("strings:user:", "keys:user:1"):
            equal(finish(start([server], "cat", "--input", source))[0], "user:1\tAnn\n", source)
        equal(server.call("ACL", "SETUSER", "default", "-strlen"), "OK")
        contains(finish(start([server], "cat", "--input", "keys:user:"), code=1)[1], "NOPERM")


@scenario(only_marline=True, quick=True)
def map_stores_no_key_if_a_key_repeats_or_a_late_line_is_refused(server):
    first = "".join(f"{number}\t1\n" for number in range(1000))
    files = {"first": first, "other": "7\t2\n", "equal": "7\t1\n", "empty": "7\n", "blank": "a 1\n", "set": "a\na\n"}
    total = "awk", '{n[$1] += $2} END {for (it in n) print it "\\t" n[it]}'
    with directory(files) as path, Worker([server], "cat", "cat"), Worker([server], "total", *total):

        def store(*arguments, code=0):
            return finish(start([server], "cat", "--into", "n:", "--input", *arguments, cwd=path), code=code)[1]

        for name in ("other", "equal", "empty"):
            messages = store("first", name, code=1)
            contains(messages, "have the key '7'")
            contains(messages, "--reduce")
        contains(store("first", "blank", code=1), "but no TAB")
        equal(server.call("KEYS", "n:*"), [])
        store("first", "other", "--reduce", "total")
        store("set")
        equal(server.call("MGET", "n:7", "n:999", "n:a"), [b"3", b"1", b""])


@scenario(only_marline=True, quick=True)
def map_omits_markers_and_warns_of_legacy_encodings(server):
    files = {"_a.txt": b"a\n", "_SUCCESS": b"b\t1\n", "_committed_7": b"c\t1\n", "latin.txt": b"M\xfcller\t1\n"}
    with directory(files) as path, Worker([server], "cat", "cat"):
        _, messages = finish(start([server], "cat", "--input", path, "--into", "n:"))
        contains(messages, "latin.txt: the text is not UTF-8")
        equal(server.call("MGET", "n:a", b"n:M\xfcller", "n:b", "n:c"), [b"", b"1", None, None])
        equal(finish(start([server], "cat", "--input", path / "_*"))[0], "a\n")
        equal(finish(start([server], "cat", "--input", path / "_SUCCESS"))[0], "b\t1\n")


@scenario(only_marline=True, quick=True)
def map_stores_no_value_as_a_part_of_its_key(server):
    with directory({"a.csv": b"a,1\n", "b.tsv": b"b c\t\n"}) as path, Worker([server], "cat", "cat"):
        _, messages = finish(start([server], "cat", "--input", path / "a.csv", "--into", "n:"), code=1)
        contains(messages, "but no TAB")
        finish(start([server], "cat", "--input", path / "b.tsv", "--into", "n:"))
        equal(server.call("KEYS", "n:*"), [b"n:b c"])


@scenario(only_marline=True, quick=True)
def map_stores_keys_without_marks_and_line_ends(server):
    """Also if the file changes its line ends, or the program prints CRLF."""
    files = {"windows.tsv": FORMS["mark"]("a\t1\r\nb\t2\r\n\r\n"), "mixed.tsv": "c\t3\nd\t4\r\n  \n"}
    with directory(files) as path, Worker([server], "cat", "cat"):
        for prefix, options in (("m:", ()), ("raw:", ("--raw",))):
            finish(start([server], "cat", "--input", path, "--into", prefix, *options))
            keys = sorted(server.call("KEYS", f"{prefix}*"))
            equal(keys, [f"{prefix}{key}".encode() for key in "abcd"])
            equal(server.call("MGET", *keys), [b"1", b"2", b"3", b"4"])


@scenario(only_marline=True, quick=True)
def map_repeats_a_csv_header_for_each_task(server):
    """Python's reader finds each row once, although the fields have line ends."""
    rows = [(str(number), f'first\n"{number}";\nthird') for number in range(12)]
    text = MARK + "id;note\r\n" + "".join('{};"{}"\r\n'.format(key, note.replace('"', '""')) for key, note in rows)
    reader = "csv.DictReader(sys.stdin, delimiter=';')"
    program = f"import csv, json, sys; print(json.dumps([[row['id'], row['note']] for row in {reader}]))"
    with directory({"notes.txt": text}) as path, Worker([server], "rows", "python3", "-c", program):
        for source, data in ((path / "notes.txt", None), ("-", text)):
            options = ("--header", "--split", 100, "--input", source)
            output = run(server.binary, "map", "-p", server.port, "rows", *options, input=data)
            parts = [json.loads(line) for line in output.splitlines()]
            check(len(parts) > 2, f"{len(parts)} tasks")
            equal([tuple(row) for part in parts for row in part], rows)
        titled = save(path / "titled.csv", b'Report, 2026\n\na;b\n1;"x\ny"\n2;z\n')
        with Worker([server], "cat", "cat", options=["--private-files"]):
            output, messages = finish(start([server], "cat", "--header-rows", 3, "--split", 1, "--input", titled))
            equal(output, 'Report, 2026\n\na;b\n1;"x\ny"\nReport, 2026\n\na;b\n2;z\n')
            check("WARN" not in messages, messages)
            titled = save(path / "titled.csv", b"Report,\na,b\n1,2\n")
            for source in (titled, "-"):
                with open(titled) as stdin:
                    options = ("--header", "--split", 1, "--reduce", "cat", "--input", source)
                    process = start([server], "cat", *options, stdin=stdin)
                    output, messages = finish(process, code=1)
                equal(output, "")
                contains(messages, "may be a title")
                contains(messages, "--header-rows")
            equal(re.findall("running|starting", run(server.binary, "jobs", "-p", server.port)), [])
            output, _ = finish(start([server], "cat", "--header-rows", 1, "--split", 1, "--input", titled))
            equal(output, "Report,\na,b\nReport,\n1,2\n")
        for options in (("--header", "--input", "keys:a"), ("--header", "--raw", "--input", "-")):
            contains(finish(start([server], "rows", *options), code=2)[1], "--header")


@scenario(only_marline=True, quick=True)
def jobs_and_feeds_pass_other_encodings_on_unchanged(server):
    header, rows = b"id;caf\xe9\n", [b'1;"\xa312\n25 \xb5g"\n', b"2;\xc3\n"]
    data = header + b"".join(rows)
    with directory({"a.csv": data}) as path, Worker([server], "cat", "cat"):
        for source in (path / "a.csv", "-"):
            options = ("--header", "--split", 1, "--input", source, "--output", server.home / "out")
            run(server.binary, "map", "-p", server.port, "cat", *options, input=data)
            equal((server.home / "out").read_bytes(), b"".join(header + row for row in rows))
    for key, fed in {"legacy": data, "zeros": b"a\0b\0\n"}.items():
        run(server.binary, "feed", "-p", server.port, key, input=fed)
        equal(lines(server, key), fed.splitlines())


@scenario(only_marline=True, quick=True)
def each_entry_and_file_is_in_exactly_one_task(server):
    """Streams with the lowest and highest ids and entries of several lines; a directory with symbolic links."""
    highest = 2**64 - 1
    with Worker([server], "join", "sh", "-c", "tr '\\n' ' '"), server.connect() as client:
        for count, split in ((1, 1), (20, 1), (1000, 3000), (10_500, 50_000)):
            key = f"stream-{count}"
            ids = {(highest, highest), (0, 1)} if count > 1 else {(highest, highest)}
            while len(ids) < count:
                ids.add((random.choice((5, 1_800_000_000_000, random.randrange(highest))), random.randrange(highest)))
            commands = [
                ("XADD", key, "{}-{}".format(*id), "line", f"<{at}\n{at}>") for at, id in enumerate(sorted(ids))
            ]
            list(client.pipeline(commands))
            tasks = finish(start([server], "join", "--input", f"stream:{key}", "--split", split))[0].splitlines()
            check(all(task.startswith("<") and task.endswith("> ") for task in tasks), "an entry is in two tasks")
            equal("".join(tasks), "".join(f"<{at} {at}> " for at in range(count)))
        with directory({"logs/a.log": "a\n"}) as path:
            (path / "logs/current").symlink_to("a.log")
            (path / "logs/all").symlink_to(path)
            equal(finish(start([server], "join", "--input", path))[0], "a \n")


@scenario(only_marline=True, quick=True)
def feed_decodes_stdin_connections_and_files(server):
    text, port = "abc\nZoë \u010a\n\nlast\n", free_port()
    expected = text.encode().splitlines()

    def feed(key, *options, **arguments):
        return run(server.binary, "feed", "-p", server.port, key, *options, **arguments)

    for name, form in {
        **FORMS,
        **{name: lambda text, f=f: f(text.encode()) for name, f in COMPRESSORS.items()},
    }.items():
        feed(name, input=form(text))
        equal(lines(server, name), expected, name)
    with Tool(server, "feed", "tcp", "--listen", port) as tool:
        eventually(lambda: f"127.0.0.1:{port}" in tool.messages, "the tool does not listen")
        for form in FORMS.values():
            with socket.create_connection(("127.0.0.1", port)) as connection:
                connection.sendall(form(text))
                connection.shutdown(socket.SHUT_WR)
                equal(connection.makefile().read(), "4\n")
        equal(lines(server, "tcp"), expected * len(FORMS))
    for name in ("mark", "crlf", "powershell", "big-endian"):
        data, path, key = FORMS[name](text), server.home / f"{name}.log", f"file:{name}"
        for length, count in ((len(data) - 3, 3), (len(data), 4)):
            path.write_bytes(data[:length])
            with Tool(server, "feed", key, "--file", path):
                eventually(lambda key=key, count=count: server.call("XLEN", key) >= count, f"{name}: lines are missing")
        equal(lines(server, key), expected, name)
    with Tool(server, "feed", "mac", "--file", save(server.home / "mac.log", FORMS["cr"](text))) as tool:
        eventually(lambda: "if the lines end in CR" in tool.messages, "there is no warning")
    with Tool(server, "feed", "old", "--file", save(server.home / "old.log", gzip.compress(b"a\n"))) as tool:
        equal(tool.process.wait(), 1, "exit code")
        contains(tool.messages, "old.log: it is compressed with gzip")


@scenario(only_marline=True, quick=True)
def map_refuses_input_that_it_would_repeat_or_change(server):
    def refusal(source):
        process = start([server], "cat", "--input", source)
        messages = process.communicate(timeout=60)[1].decode()
        check(process.returncode != 0, f"{source} is accepted")
        return messages

    with Worker([server], "cat", "cat"), directory({"logs/a.log": "a\n"}) as path:
        (path / "logs/a.log.gz").write_bytes(gzip.compress(b"a\n"))
        for source in ("logs", "logs/a*"):
            contains(refusal(path / source), "a.log.gz may be a copy of")
        both = "--input", path / "logs/a.log", "--input", path / "logs/a.log.gz"
        equal(finish(start([server], "cat", *both))[0], "a\na\n")
        (path / "damaged.txt").write_bytes(b"\xff\xfea\0\n\0\0\xd8b\0\n\0")
        contains(refusal(path / "damaged.txt"), "line 2 is damaged UTF-16")
        os.mkfifo(path / "pipe")
        contains(refusal(path / "pipe"), "--input - reads stdin")
        equal(server.call("MSET", "tab:a\tb", "v", "cr:a", "v\r"), "OK")
        contains(refusal("keys:tab:"), "has a TAB")
        contains(refusal("keys:cr:"), "has several lines")
