"""marline load on one node: formats, types, bad rows, existing keys and indexes."""

import bz2
import contextlib
import gzip
import json
import lzma
import os
import pty
import re
import shlex
import subprocess

from support.cluster import encrypt
from support.harness import check, contains, equal, run, scenario, shell
from support.loading import command, documents, hashes, load, numbered
from support.server import Server, eventually, free_port, marline_binary
from support.terminal import Terminal, code_blocks
from support.tools import secret_file

BY_ID = ("--prefix", "m:", "--key", "id")
MOVIES = (
    'id,title,price,seen,day,zip\n1,"Zoë\'s ""café"", part 1",1234.5,true,2025-12-31,02134\n'
    '2,"two\nlines \\u00eb",2.25,false,2026-01-15,10001\n3,NA,,,,\n'
)
STORED = {
    "1": {
        "id": 1,
        "title": 'Zoë\'s "café", part 1',
        "price": 1234.5,
        "seen": True,
        "day": "2025-12-31",
        "zip": "02134",
    },
    "2": {"id": 2, "title": "two\nlines \\u00eb", "price": 2.25, "seen": False, "day": "2026-01-15", "zip": "10001"},
    "3": {"id": 3, "title": "NA", "price": None, "seen": None, "day": None, "zip": None},
}


def check_movies(server, data, *options, name="rows.csv"):
    server.call("FLUSHALL")
    contains(load(server, data, *BY_ID, *options, name=name).out, "Stored 3 documents, such as m:1.")
    equal(documents(server, "m:"), STORED, name)


@scenario(only_marline=True, quick=True)
def the_example_of_the_guide_prints_what_it_shows(server):
    table, session = code_blocks("docs/loading.md")
    (server.home / "movies.csv").write_text(table.text)
    (server.home / "marline").symlink_to(os.path.abspath(marline_binary()))
    environment = {**os.environ, "PATH": f"{server.home}:{os.environ['PATH']}", "MARLINE_PORT": str(server.port)}
    with Terminal(server.home, environment) as terminal:
        terminal.follow(session)


@scenario(only_marline=True, core=True)
def every_format_gives_the_same_documents(server):
    rows = list(STORED.values())
    lines = "".join(json.dumps(row) + "\n" for row in rows)
    for name, text in {
        "a.csv": MOVIES,
        "a.jsonl": lines,
        "a.json": json.dumps(rows, indent=2),
        "a": json.dumps(rows),
    }.items():
        check_movies(server, text, name=name)
        check_movies(server, text, name="-")
    for suffix, compress in {"gz": gzip.compress, "bz2": bz2.compress, "xz": lzma.compress}.items():
        check_movies(server, compress(MOVIES.encode()), name=f"a.csv.{suffix}")
        check_movies(server, compress(lines.encode()), name="-")


@scenario(only_marline=True, quick=True)
def files_of_spreadsheets_give_the_same_documents(server):
    german = (
        'id;title;price;seen;day;zip\r\n1;"Zoë\'s ""café"", part 1";1.234,50;TRUE;31.12.2025;02134\r\n'
        '2;"two\nlines \\u00eb";2,25;FALSE;15.01.2026;10001\r\n3;NA;;;;\r\n'
    )
    american = (
        MOVIES.replace("1234.5", '"1,234.50"').replace("2025-12-31", "12/31/2025").replace("2026-01-15", "1/15/2026")
    )
    check_movies(server, german.encode("cp1252"), "--encoding", "windows-1252")
    check_movies(server, ("sep=;\r\n" + german.replace("\r\n", ";\r\n") + ";;;;;;\r\n").encode("utf-8-sig"))
    check_movies(server, german.replace(";", "\t").encode("utf-16"))
    check_movies(server, "Movies of the year,,,,,\n,,,,,\n" + american)
    check_movies(server, MOVIES + "Total,,1236.75,,,\n")


@scenario(only_marline=True, quick=True)
def the_last_row_decides_types(server):
    names = ["zeros", "word", "long", "digits", "fraction", "mark", "code", "version"]
    last = ["007", "ëa", "12345678901234567890123", "0.12345678901234567891", "-.5", "n/a", "+49", "1.10"]
    text = f"id,{','.join(names)}\n" + "".join(f"{n}{',7' * 8}\n" for n in range(15_000)) + f"15000,{','.join(last)}\n"
    contains(
        load(server, text, *BY_ID).out,
        "word: text, because it has 'ëa' in line 15002",
    )
    equal(
        json.loads(server.call("JSON.GET", "m:0")),
        dict(zip(["id", *names], [0, "7", "7", "7", "7", 7, 7, "7", "7"], strict=True)),
    )
    equal(list(json.loads(server.call("JSON.GET", "m:15000")).values()), [15000, *last[:4], -0.5, None, *last[6:]])


@scenario(only_marline=True, quick=True)
def an_invalid_byte_stores_nothing_until_the_encoding_is_named(server):
    for cell, encoding in [("£12", "cp1252"), ("25 µg", "latin-1"), ("東京", "shift_jis"), ("Москва " * 9, "cp1251")]:
        for name, text in {
            "a.csv": f"id,a\n1,{'x' * 300_000}\n2,{cell}\n",
            "a.jsonl": f'{{"id":0}}\n{{"id":1}}\n{{"id":2,"a":"{cell}"}}\n',
        }.items():
            errors = load(server, text.encode(encoding), *BY_ID, name=name, code=1).errors
            check("line 3: " in errors and "--encoding 'windows-1252'" in errors and "read_" not in errors, errors)
            equal(server.call("DBSIZE"), 0)
            load(server, text.encode(encoding), *BY_ID, "--encoding", encoding, name=name)
            equal(documents(server, "m:")["2"]["a"], cell)
            server.call("FLUSHALL")
    for data, options, message in [
        ("id,café\n1,2\n".encode("cp1252"), (), "line 1: 'id,caf\ufffd' has an invalid byte"),
        (b"id,a\n1,b\n2,c\x93\n", ("--encoding", "shift_jis"), "line 3: '2,c\ufffd' has an invalid byte"),
        (MOVIES.encode("utf-16-le"), (), "--encoding 'utf-16le'"),
        (b"id,a\n1,b\n", ("--skip", "10"), "no rows after the lines of --skip"),
        (b"id,v\n1,5\n2,6\nid,v,w\n3,7,1\n4,8,2\n5,9,3\n6,1,1\n", (), "--skip 3"),
        (b"id;a,b\nx;1,2\ny;3,4\n", (), "--delimiter ';'"),
    ]:
        contains(load(server, data, *BY_ID, *options, code=1).errors, message)
    equal(server.call("DBSIZE"), 0)
    check_movies(server, MOVIES.encode("utf-16-le"), "--encoding", "utf-16le")


@scenario(only_marline=True, quick=True)
def cut_characters_do_not_garble_the_other_rows(server):
    data = b'{"id":1,"a":"Zo\xc3\xab"}\n{"id":2,"a":"caf\xc3"}\n{"id":3,"a":"\xe6\x9d"}\n'
    contains(load(server, data, *BY_ID, name="-", code=1).errors, "for damaged UTF-8, use --encoding 'utf-8'")
    equal(server.call("DBSIZE"), 0)
    equal(list(load(server, data, *BY_ID, "--encoding", "utf-8", name="-", code=1).lines()), [2, 3])
    equal(documents(server, "m:"), {"1": {"id": 1, "a": "Zoë"}})


@scenario(only_marline=True, quick=True)
def ids_and_numbers_keep_their_digits(server):
    load(server, "id,n\n007,1\n7,2\n9007199254740993,3\n1.10,4\n1.1,5\n", *BY_ID)
    equal(
        {key: it["id"] for key, it in documents(server, "m:").items()},
        {it: it for it in ["007", "7", "9007199254740993", "1.10", "1.1"]},
    )
    row = '{"id":123456789012345678901,"a":[18446744073709551615,0.10000000000000001,'
    row += '1.00000000000000000001,NaN],"b":"\\" 1e999"}'
    load(server, row, "--prefix", "j:", "--key", "id", name="-")
    equal(
        documents(server, "j:"),
        {
            "123456789012345678901": {
                "id": "123456789012345678901",
                "a": [18446744073709551615, 0.1, "1.00000000000000000001", None],
                "b": '" 1e999',
            }
        },
    )
    load(server, "id,n\n1.0,a\n20.00,b\n", "--prefix", "w:", "--key", "id")
    load(server, '{"id":3.0}', "--prefix", "w:", "--key", "id", name="-")
    equal(sorted(documents(server, "w:")), ["1", "20", "3"], "whole numbers with a point")
    load(server, "Shop,no,x\na,1,5\nb,1,6\n", "--prefix", "c:", "--key", "shop,no")
    equal(sorted(documents(server, "c:")), ["a:1", "b:1"])
    load(server, "a,b\nx,1\nbad\ny,2\n", "--prefix", "n:", code=1)
    equal(documents(server, "n:"), {"1": {"a": "x", "b": 1}, "3": {"a": "y", "b": 2}}, "numbered rows")


@scenario(only_marline=True, quick=True)
def a_date_without_a_century_stays_as_it_is_written(server):
    text = "id,born,seen\n1,25/03/65,31/12/1950\n2,NA,NA\n3,14/01/71,14/01/2026\n"
    out = load(server, text, *BY_ID).out
    contains(out, "born: text, because the dates of the column born, such as '25/03/65', have no century")
    contains(out, "--date-format '%d/%m/%y'")
    equal(documents(server, "m:")["1"], {"id": 1, "born": "25/03/65", "seen": "1950-12-31"})
    load(server, "id,born,day\n1,25/03/65,20240131\n", *BY_ID, "--replace", "--date-format", "%Y%m%d")
    equal(documents(server, "m:")["1"], {"id": 1, "born": "25/03/65", "day": "2024-01-31"})
    out = load(server, text, *BY_ID, "--replace", "--date-format", "%d/%m/%y").out
    equal(re.findall(r"(\w+): dates.*1970 to 2069", out), ["born"], out)
    equal([documents(server, "m:")[key]["born"] for key in "13"], ["2065-03-25", "1971-01-14"])


@scenario(only_marline=True, quick=True)
def three_digits_after_a_point_are_a_fraction_only_with_evidence(server):
    for text, options, expected in [
        ("id\tx\n1\t1.299\n2\t950\n", (), "1.299"),
        ("id|x\n1|1.299\n", (), "1.299"),
        ("id\tx\n1\t1.299\n", ("--decimal-separator", ","), 1299),
        ("id\tx\ty\n1\t1.299\t1,2\n", (), "1.299"),
        ("id;x;y\n1;1.299;2,5\n", (), 1299),
        ("id\tx\ty\n1\t1.299\t2.5\n", (), 1.299),
        ("id,x\n1,1.299\n", (), 1.299),
    ]:
        load(server, text, *BY_ID, "--replace", *options)
        equal(documents(server, "m:")["1"]["x"], expected, text)


@scenario(only_marline=True, quick=True)
def an_ambiguous_layout_stores_nothing_until_an_option_decides(server):
    months = [str(it) for it in range(1, 13)]
    for text, option, first in [
        ("ann@example.com\nbob@example.org\n", "--header no", {"column0": "ann@example.com"}),
        ("Ada,Oslo\nBob,Oslo\n", "--header no", {"column0": "Ada", "column1": "Oslo"}),
        ("Ada,2000\nBob,150\n", "--header no", {"column0": "Ada", "column1": 2000}),
        (
            "ada,ada@example.com\nb.ob,bob@example.com\n",
            "--header no",
            {"column0": "ada", "column1": "ada@example.com"},
        ),
        ("p,1,2,3\na,4,5,6\nb,9,1,7\nc,2,2,8\n", "--header yes", {"p": "a", "1": 4, "2": 5, "3": 6}),
        ('"a"\t"b"\n"x"\t1\t2\n"x"\t3\t4\n', "--row-names no", {"a": "x", "b": 1, "column2": 2}),
        ("Ada\n", "--header no", {"column0": "Ada"}),
        (
            f"product,{','.join(months)}\nchair{',7' * 12}\n",
            "--header yes",
            {"product": "chair", **dict.fromkeys(months, 7)},
        ),
        ("Person,\nname,town\nAda,Oslo\n", "--skip 1", {"name": "Ada", "town": "Oslo"}),
        ("name,weight\n,kg\nAda,60\n", "--units 'skip'", {"name": "Ada", "weight": 60}),
        ("a,b,c\n1,x\n2,y,3\n", "--short-rows keep", {"a": 1, "b": "x", "c": None}),
        ("a,b,c\n1,x,2\n" + "3,y\n" * 5, "--short-rows keep", {"a": 1, "b": "x", "c": 2}),
        ("x\ty\ngene\t1\t2\n", "--row-names yes", {"column0": "gene", "x": 1, "y": 2}),
        ("x,y\n1,2,late\n", "--row-names no", {"x": 1, "y": 2, "column2": "late"}),
    ]:
        contains(load(server, text, "--prefix", "m:", code=1).errors, option)
        equal(server.call("DBSIZE"), 0, text)
        load(server, text, "--prefix", "m:", *shlex.split(option))
        equal(documents(server, "m:")["1"], first, text)
        server.call("FLUSHALL")


@scenario(only_marline=True, quick=True)
def short_rows_are_filled_or_reported(server):
    text = "id,name,note\n1,Ada,late\n2,Bob\n3\n"
    equal(list(load(server, text, *BY_ID, "--short-rows", "skip", code=1).lines()), [3, 4])
    equal(list(documents(server, "m:")), ["1"])
    load(server, text, "--prefix", "h:", "--key", "id", "--short-rows", "keep", "--type", "hash")
    equal([hashes(server, "h:")[key] for key in "23"], [{"id": "2", "name": "Bob"}, {"id": "3"}])
    contains(load(server, "a,b\n1,x\n2\n", "--prefix", "two:", code=1).lines()[3], "--short-rows keep")


@scenario(only_marline=True, quick=True)
def tables_of_r_are_loaded_with_their_row_names(server):
    for delimiter in " ,\t":
        text = '"mpg"_"kind"\n"Mazda RX4"_21_"a, b"\n"Valiant"_18.1_"c"\n'.replace("_", delimiter)
        load(server, text, "--prefix", "m:", "--key", "column0", "--replace")
        equal(documents(server, "m:")["Valiant"], {"column0": "Valiant", "mpg": 18.1, "kind": "c"})
        equal(server.call("DBSIZE"), 2)
    load(server, '"x"\n"1" 5\n"2" 7\n', "--prefix", "one:")
    equal(documents(server, "one:")["2"], {"column0": 2, "x": 7})


@scenario(only_marline=True, quick=True)
def a_file_without_rows_is_an_error_unless_it_is_an_empty_table(server):
    for name in ("a.csv", "a.json", "-"):
        for data in ("", "\n \n", "\ufeff", gzip.compress(b"")):
            contains(load(server, data, *BY_ID, name=name, code=1).errors, "the file is empty")
    contains(load(server, "id,name\n", *BY_ID, code=1).errors, "--header yes")
    contains(load(server, "id,name\n", *BY_ID, "--header", "yes").out, "Stored 0 documents")
    contains(load(server, "[]", *BY_ID, name="-").out, "Stored 0 documents")


@scenario(only_marline=True, quick=True)
def objects_under_their_ids_get_advice_that_works(server):
    users = {"u1": {"name": "Ada"}, "u2": {"name": "Bob"}}
    for text in (json.dumps(users, indent=2), json.dumps({"count": 2, "users": users})):
        contains(load(server, text, *BY_ID, name="-", code=1).errors, "to_entries")
        advice = re.search("(jq .*) FILE", load(server, text, "--prefix", "one:", name="-").out)[1]
        load(server, run(*shlex.split(advice), input=text), *BY_ID, name="-")
        equal(documents(server, "m:"), {key: {"id": key, **it} for key, it in users.items()})
        server.call("FLUSHALL")


@scenario(only_marline=True, quick=True)
def ambiguous_values_stay_text_until_an_option_decides(server):
    text = "id;day;amount\n1;01/02/2026;1.234\n2;03/04/2026;2.500\n"
    out = load(server, text, *BY_ID).out
    check("--date-format" in out and "--decimal-separator" in out and "read_csv" not in out, out)
    equal(documents(server, "m:")["1"], {"id": 1, "day": "01/02/2026", "amount": "1.234"})
    load(server, text, *BY_ID, "--replace", "--date-format", "%d/%m/%Y", "--decimal-separator", ",", "--text", "id")
    equal(documents(server, "m:")["1"], {"id": "1", "day": "2026-02-01", "amount": 1234})


@scenario(only_marline=True, quick=True)
def hashes_have_the_cells_that_are_not_empty(server):
    load(server, MOVIES, *BY_ID, "--type", "hash")
    stored = hashes(server, "m:")
    equal(stored["1"], {**STORED["1"], "id": "1", "price": "1234.5", "seen": "true"})
    equal(stored["3"], {"id": "3", "title": "NA"})
    rows = '{"a":"Zo\\u00eb","b":{"c": [1]},"d":null,"e":1.50}\n[1]\n{}\n'
    equal(list(load(server, rows, "--prefix", "j:", "--type", "hash", name="a.jsonl", code=1).lines()), [2, 3])
    equal(hashes(server, "j:"), {"1": {"a": "Zoë", "b": '{"c": [1]}', "e": "1.50"}})


@scenario(only_marline=True, core=True)
def rows_that_are_not_stored_are_reported_with_their_lines(server):
    for key_type, read in {"json": documents, "hash": hashes}.items():
        server.call("FLUSHALL")
        server.call("SET", "m:4", "kept")
        server.call("HSET", "m:5", "other", "kept")
        text = 'id,name\n1,"a\nb"\n2,b,surplus\n,c\n1,again\n4,d\n5,e\n6,f\n'
        result = load(server, text, *BY_ID, "--type", key_type, code=1)
        equal(
            result.lines(),
            {
                4: "3 cells instead of 2, with the delimiter ','",
                5: "no value for id",
                6: "m:1 repeats the key of line 2",
                7: "m:4 exists",
                8: "m:5 exists",
            },
        )
        contains(
            result.out, "Skipped 5 rows: 1 malformed, 1 without an id, 1 with a repeated id, 2 with an existing key"
        )
        equal([server.call("GET", "m:4"), server.call("HGETALL", "m:5")], [b"kept", [b"other", b"kept"]])
        server.call("DEL", "m:4", "m:5")
        equal({key: it["name"] for key, it in read(server, "m:").items()}, {"1": "a\nb", "6": "f"})
    rows = '{"id":1,\n{"id":2}\n{"id":null}\n{"id":[3]}\nnonsense\n{"id":"\\u001b[2J"}\n{"id":"\\u001b[2J"}\n{"id":8}\n'
    result = load(server, rows, "--prefix", "j:", "--key", "id", name="-", code=1)
    equal(list(result.lines()), [1, 3, 4, 5, 7])
    check("\x1b" not in result.errors, "a control character is printed")
    equal(sorted(documents(server, "j:")), ["\x1b[2J", "2", "8"])


@scenario(only_marline=True, quick=True)
def replace_leaves_nothing_of_the_old_key(server):
    for key_type, read in {"json": documents, "hash": hashes}.items():
        server.call("SET", "m:a", "old")
        server.call("HSET", "m:b", "other", "old")
        server.call("JSON.SET", "m:c", "$", '{"other":1}')
        result = load(server, "id,v\na,first\nb,x\nc,x\nd,x\na,x\n", *BY_ID, "--type", key_type, "--replace")
        equal(result.lines(), {6: "m:a replaces the key of line 2"})
        contains(result.out, "Stored 4 ")
        equal(read(server, "m:"), {key: {"id": key, "v": "x"} for key in "abcd"})
        server.call("FLUSHALL")
    server.call("SET", "m:1", "kept")
    deep = '{"id":1,"a":' + "[" * 150 + "]" * 150 + "}"
    equal(list(load(server, deep, *BY_ID, "--replace", name="-", code=1).lines()), [1])
    equal(server.call("GET", "m:1"), b"kept")


@scenario(only_marline=True)
def repeated_ids_keep_their_order_in_a_long_file(server):
    text = "id,row\n" + "".join(f"{number % 7000},{number}\n" for number in range(21_000))
    for options, code, first in [((), 1, 0), (("--replace",), 0, 14_000)]:
        reported = load(server, text, *BY_ID, *options, code=code).lines()
        equal(list(reported), list(range(7002, 21_002)), "reported lines")
        rows = {int(key): it["row"] for key, it in documents(server, "m:").items()}
        equal(rows, {number: first + number for number in range(7000)})


@scenario(only_marline=True, quick=True)
def ids_are_compared_in_the_form_of_their_keys(server):
    for ids, keys, repeats in [
        (["1", "1.0", '"1,000"', "1000"], ["1", "1000"], {3: ("m:1", 2), 5: ("m:1000", 4)}),
        (["31.12.2025", "01.02.2026", "1.2.2026"], ["2025-12-31", "2026-02-01"], {4: ("m:2026-02-01", 3)}),
        (["true", "false", "TRUE"], ["false", "true"], {4: ("m:true", 2)}),
        (["1", "1.0", "a", "1.0"], ["1", "1.0", "a"], {5: ("m:1.0", 3)}),
    ]:
        text = "id,name\n" + "".join(f"{it},row {number}\n" for number, it in enumerate(ids))
        for options, code, verb in [
            (("--dry-run",), 1, "repeats"),
            ((), 1, "repeats"),
            (("--replace",), 0, "replaces"),
        ]:
            server.call("FLUSHALL")
            result = load(server, text, *BY_ID, *options, code=code)
            equal(result.lines(), {at: f"{key} {verb} the key of line {line}" for at, (key, line) in repeats.items()})
            contains(result.out, f" {len(keys)} documents")
        equal(sorted(documents(server, "m:")), keys)


@scenario(only_marline=True, quick=True)
def a_stray_quote_is_reported_with_all_lines_of_its_row(server):
    for last, end, ids in [('43,"d",4\n44,e,5\n', 44, [*range(40), 44]), ("43,d,4\n44,e,5\n", 46, [*range(40)])]:
        server.call("FLUSHALL")
        reported = load(server, numbered(40) + '40,"a,1\n41,b,2\n' + last + "\n" * (end == 46), *BY_ID, code=1).lines()
        equal(list(reported), [42])
        contains(reported[42], f"a quote makes lines 42 to {end} one row: ")
        equal(sorted(map(int, documents(server, "m:"))), ids)


@scenario(only_marline=True, quick=True)
def a_repeated_header_gets_a_note(server):
    header = "id,name,price\n"
    for rest, notes in [
        ("\n7,a,1\n\n", []),
        (header + "7,a,1\n", ["line 5 repeats the header, and is skipped"]),
        ("7,a,1\n" + header, ["line 6 repeats the header, and is skipped"]),
        (f"\n{header}7,a,1\n{header}", ["2 lines repeat the header, and are skipped; the first is line 6"]),
    ]:
        server.call("FLUSHALL")
        equal(re.findall("  (.* the header.*)", load(server, numbered(3) + rest, *BY_ID).out), notes)
        equal(sorted(documents(server, "m:")), ["0", "1", "2", "7"])


@scenario(only_marline=True, quick=True)
def a_dry_run_reports_the_same_and_writes_nothing(server):
    server.call("SET", "m:2", "kept")
    text = "id,name\n1,Alice\n2,Bob\n1,Carol\nbad\n"
    dry = load(server, text, *BY_ID, "--index", "people", "--dry-run", code=1)
    for part in [
        "id: numbers",
        "FT.CREATE people",
        """JSON.SET m:1 $ '{"id":1,"name":"Alice"}' NX""",
        "Would store 1 document",
    ]:
        contains(dry.out, part)
    contains(load(server, text, *BY_ID, "--dry-run", "--replace", code=1).out, "Would replace 1 existing key.")
    equal([server.call("KEYS", "*"), server.call("FT._LIST")], [[b"m:2"], []])
    equal(load(server, text, *BY_ID, code=1).lines(), dry.lines())
    absent = ("-p", free_port())
    contains(run(marline_binary(), "load", "-", *BY_ID, "--dry-run", *absent, input=MOVIES), "Would store 3 documents")


@scenario(only_marline=True, quick=True)
def the_printed_commands_work_whatever_the_names_are(server):
    text = (
        'id,Film Title,a.b,"it\'s ""x""",größe,a b,weight,back\\slash,kind\n'
        "1,The Matrix,5,one word,7,8,9,10,drama\n2,Heat,6,other words,8,9,10,11,drama\n"
    )
    for key_type in ("json", "hash"):
        server.call("FLUSHALL")
        out = load(server, text, "--prefix", "my film:", "--key", "id", "--index", "my index", "--type", key_type).out
        query = re.search("^Try: marline (.*)", out, re.MULTILINE)[1]
        equal(shell(f"{marline_binary()} {query}").splitlines()[:2], ["1", "my film:1"], query)
        fields = "@Film_Title:heat @a_b:[6 6] @it_s_x:other @größe:[8 8] "
        fields += "@a_b_2:[9 9] @weight:[10 10] @back_slash:[11 11] @kind:{drama}"
        equal(server.call("FT.SEARCH", "my index", fields, "NOCONTENT"), [1, b"my film:2"])
        definitions = server.call("FT._DEFINITIONS")
        server.call("FT.DROPINDEX", "my index")
        run(marline_binary(), "cli", "-p", server.port, input=re.search("FT.CREATE.*", out)[0])
        equal(server.call("FT._DEFINITIONS"), definitions, "the printed FT.CREATE")


@scenario(only_marline=True, quick=True)
def a_shell_expands_nothing_in_the_printed_schema(server):
    text = "id,Director's name,it's $(echo a),it's `echo b`,it's $HOME\n1,one word,5,6,7\n2,other words,8,9,10\n"
    for key_type in ("json", "hash"):
        server.call("FLUSHALL")
        create = re.search("FT.CREATE.*", load(server, text, *BY_ID, "--index", "i", "--type", key_type).out)[0]
        definitions = server.call("FT._DEFINITIONS")
        cli = f"{marline_binary()} cli -p {server.port}"
        for script, lines in ((f"{cli} {create}", None), (cli, create)):
            server.call("FT.DROPINDEX", "i")
            run("bash", "-c", script, input=lines)
            equal(server.call("FT._DEFINITIONS"), definitions, script)


@scenario(only_marline=True, quick=True)
def an_interactive_shell_expands_no_history_in_the_printed_schema(server):
    def typed(line):
        script = f"set -o history -H\n: earlier command\n{line}\n"
        return run("bash", input=script)

    text = "id,it's!!,it's!x,wow!x\n1,one word,5,6\n2,other words,8,9\n"
    cli = f"{marline_binary()} cli -p {server.port}"
    contains(typed('echo "it\'s!!"'), "earlier command")
    for key_type in ("json", "hash"):
        server.call("FLUSHALL")
        out = load(server, text, *BY_ID, "--index", "i", "--type", key_type).out
        inline, for_shell = re.findall("FT.CREATE.*", out)
        contains(out, f"In a shell, use this form: {for_shell}")
        equal(typed(f"echo {inline}"), run("bash", "-c", f"echo {inline}"))
        definitions = server.call("FT._DEFINITIONS")
        server.call("FT.DROPINDEX", "i")
        typed(f"{cli} {for_shell}")
        equal(server.call("FT._DEFINITIONS"), definitions, for_shell)
        server.call("FT.DROPINDEX", "i")
        run("bash", "-c", cli, input=inline)
        equal(server.call("FT._DEFINITIONS"), definitions, inline)


@scenario(only_marline=True, quick=True)
def an_id_may_be_in_a_nested_object(server):
    rows = [
        {"_id": {"$oid": "65a1"}, "a": {"b": {"c": 1}}},
        {"a.b.c": 2, "a": {"b": {"c": 9}}, "_id": {"$oid": "65a2"}},
        {"_id": "65a3", "a": {"b": 3}, "ab": {"c": 9}},
    ]
    text = "".join(json.dumps(row) + "\n" for row in rows)
    for key, ids in (("_id.$oid", ("65a1", "65a2")), ("a.b.c,_id.$oid", ("1:65a1", "2:65a2"))):
        server.call("FLUSHALL")
        equal(list(load(server, text, "--prefix", "m:", "--key", key, name="-", code=1).lines()), [3])
        equal(documents(server, "m:"), dict(zip(ids, rows[:2], strict=True)))
    errors = load(server, json.dumps(rows[0]), "--prefix", "m:", "--key", "_id", name="-", code=1).errors
    contains(errors, "has the fields _id.$oid, a.b")


@scenario(only_marline=True, quick=True)
def rows_in_a_field_of_one_object_get_advice(server):
    response = {"links": [{"a": 1}], "data": [{"id": 1}, {"id": 2}], "total": 2}
    for text in (json.dumps(response), json.dumps(response, indent=2)):
        server.call("FLUSHALL")
        contains(load(server, text, *BY_ID, name="-", code=1).errors, "jq .data FILE")
        contains(load(server, text, "--prefix", "m:", name="-").out, "jq .data FILE")
        equal(documents(server, "m:"), {"1": response})
    out = load(server, f"{json.dumps(response)}\n" * 2, "--prefix", "two:", name="-").out
    check("jq" not in out, out)
    contains(load(server, '{"a; b": [{}]}', "--prefix", "odd:", name="-").out, "extract the array first")


@scenario(only_marline=True, quick=True)
def an_index_has_nested_fields_and_every_key(server):
    rows = [
        {"id": n, "who": {"name": f"person {n}"}, "tags": ["a", "b"], "cast": [{"age": n}], "late": n, "v": [0.5]}
        for n in range(2000)
    ]
    rows[-1]["late"] = "unknown"
    out = load(server, json.dumps(rows), *BY_ID, "--index", "i", name="-").out
    contains(out, "Not indexed: v (an array of numbers)")
    for query, count in (("@late:[0 +inf]", 1999), ("@late_text:{unknown}", 1)):
        equal(server.call("FT.SEARCH", "i", query, "LIMIT", 0, 0), [count], query)
    equal(server.call("FT.SEARCH", "i", "@who_name:person @tags:{b} @cast_age:[0 +inf]", "LIMIT", 0, 0), [2000])
    more = load(server, '{"id":"x"}', *BY_ID, "--index", "i", name="-", code=1)
    contains(more.out, "The index i exists")
    contains(more.errors, "do not fit the index i")
    contains(load(server, MOVIES, "--prefix", "other:", "--index", "i", code=1).errors, "for another prefix or type")
    equal(server.call("DBSIZE"), 2001)


@scenario(only_marline=True, quick=True)
def a_wrong_file_or_option_stores_nothing(server):
    for data, options, code, message in [
        (MOVIES, ("--key", "id"), 2, "--prefix is missing"),
        (MOVIES, (*BY_ID, "--type", "list"), 2, "expected 'json' or 'hash'"),
        (MOVIES, (*BY_ID, "--encoding", "nonesuch"), 1, "is not an encoding"),
        (MOVIES, ("--prefix", "m:", "--key", "name"), 1, "no column 'name', only id, title"),
        ("id,day\n1,01/02/2026\n", (*BY_ID, "--date-format", "%Y.%j"), 1, "no column has only dates"),
        ('{"a":1,"b":2}', BY_ID, 1, "has the fields a, b"),
        ('{"id":1}', (*BY_ID, "--delimiter", ";"), 2, "--delimiter is for CSV"),
        ('[{"id":1},{"id":2},', BY_ID, 1, "incomplete"),
        (gzip.compress(numbered(30_000).encode())[:-100], BY_ID, 1, "damaged gzip file"),
        (b"PK\x03\x04" + bytes(100), BY_ID, 1, "Excel workbook"),
        ("", (*BY_ID, "--index", "i"), 1, "the file is empty"),
        ("[]", (*BY_ID, "--index", "i"), 0, ""),
    ]:
        contains(load(server, data, *options, name="-", code=code).errors, message)
    equal([server.call("DBSIZE"), server.call("FT._LIST")], [0, []])
    unreachable = [marline_binary(), "load", "-", *BY_ID, "-p", str(free_port())]
    equal(subprocess.run(unreachable, input=b"id\n1\n", capture_output=True).returncode, 4)


@scenario(only_marline=True)
def a_restricted_user_loads_over_tls_and_stops_at_a_refusal(_server):
    server = Server()
    encrypt(server)
    with server:
        server.call("ACL", "SETUSER", "app", "on", ">secret", "~m:*", "+json.set", "+select", "+del")
        login = ("--user", "app", "--password-file", secret_file(server, "password", "secret"))
        check_movies(server, MOVIES, *login)
        errors = load(server, numbered(20_000), "--prefix", "other:", *login, code=1).errors
        check("line 2: NOPERM" in errors and len(errors.splitlines()) == 2, errors[:500])
        contains(errors, "Remove the cause, then repeat the command")
        server.call("SET", "m:0", "kept")
        contains(load(server, numbered(1), *BY_ID, *login, "--replace", code=1).errors, "NOPERM")
        equal(server.call("GET", "m:0"), b"kept")
        load(server, MOVIES, *BY_ID, *login, "-n", 3)
        with server.connect() as client:
            equal(list(client.pipeline([("SELECT", 3), ("DBSIZE",)])), ["OK", 3])


@scenario(only_marline=True, options=("--maxmemory", "8mb"))
def a_load_stops_when_the_memory_is_full(server):
    text = numbered(30_000, "x" * 500)
    result = load(server, text, *BY_ID, code=1)
    line = int(re.search(r"line (\d+): OOM", result.errors)[1])
    contains(result.errors, "Remove the cause, then repeat the command")
    contains(result.out, f"Stored {server.call('DBSIZE')} documents")
    equal(server.call("EXISTS", *(f"m:{number}" for number in range(line - 2))), line - 2, "keys before the line")
    server.call("CONFIG", "SET", "maxmemory", 0)
    load(server, text, *BY_ID, code=1)
    equal(server.call("DBSIZE"), 30_000)


@scenario(only_marline=True, seconds=300)
def memory_does_not_grow_with_an_array_on_stdin(server):
    def peak_bytes(count):
        """The most that the tool has used so far, at each sample."""
        server.call("FLUSHALL")
        with subprocess.Popen(
            command(server, "-", *BY_ID), stdin=subprocess.PIPE, stdout=subprocess.DEVNULL
        ) as process:
            process.stdin.writelines(
                b'%s{"id":%d,"text":"%s"}' % (b"," if n else b"[", n, b"x" * 400) for n in range(count)
            )
            process.stdin.write(b"]")
            process.stdin.close()
            peak = 0
            while process.poll() is None:
                with (
                    open(f"/proc/{process.pid}/status") as status,
                    contextlib.suppress(TypeError, subprocess.TimeoutExpired),
                ):
                    peak = int(re.search(r"VmHWM:\s*(\d+)", status.read())[1]) << 10
                    process.wait(0.02)
        equal([process.returncode, server.call("DBSIZE")], [0, count])
        return peak

    small, large = peak_bytes(40_000), peak_bytes(400_000)
    check(0 < large < small + (16 << 20), f"{large >> 20} MiB for 170 MB, {small >> 20} MiB for 17 MB")


@scenario(only_marline=True)
def a_terminal_shows_the_progress_and_the_first_bad_rows(server):
    path = server.home / "rows.csv"
    path.write_text(numbered(50_000) + "bad\n" * 30)
    reader, writer = pty.openpty()
    with subprocess.Popen(
        command(server, path, *BY_ID), stderr=writer, stdout=subprocess.DEVNULL, env={**os.environ, "TERM": "xterm"}
    ):
        os.close(writer)
        shown = b""
        with open(reader, "rb", buffering=0) as terminal, contextlib.suppress(OSError):
            while chunk := terminal.read(4096):
                shown += chunk
    for part in (b"% of ", b"rows stored", b"line 50021: ", b"and 10 more"):
        contains(shown, part)


@scenario(only_marline=True, quick=True)
def commands_on_stdin_end_before_a_unicode_escape(server):
    cli = [marline_binary(), "cli", "-p", str(server.port)]

    def refused(data, *options):
        done = subprocess.run([*cli, *options], input=data, capture_output=True, check=False)
        lines = re.findall(rb"line (\d+): \\u", done.stderr)
        equal(done.returncode, 1 if lines else 0, done.stderr)
        return lines

    for options in ([], ["--pipe"]):
        equal(server.call("FLUSHALL"), "OK")
        equal(refused(b"INCR a\n" * 3 + b'SET b "Zo\\u00eb"\nSET c "\\u00eb"\nSET d 1\n', *options), [b"4"])
        equal(refused(b'SET b "\\u00eb"\n', *options), [b"1"])
        equal(server.call("MGET", "a", "b", "c", "d"), [b"3", None, None, None])
        equal(refused(b"""SET a '"Zo\\u00eb"'\nSET b "Zo\\\\u00eb"\nSET c Zo\\u00eb\n""", *options), [])
    equal(refused(b"SET a %s\n" % (b"x" * 1000) * 3000 + b'SET d "\\u00eb"', "--pipe"), [b"3001"])
    # The node has the beginning of the line before the tool reads the escape.
    with subprocess.Popen([*cli, "--pipe"], stdin=subprocess.PIPE, bufsize=0) as running:
        running.stdin.write(b"SET begun 1\nSET d 1 ")
        eventually(lambda: server.call("EXISTS", "begun"), "the first line is not sent")
        running.communicate(b'"\\u00eb"\n')
    equal(running.returncode, 1, "exit code")
    equal(refused(b'MULTI\nSET d 1\nSET b "\\u00eb"\nEXEC\n'), [b"3"])
    equal(server.call("EXISTS", "d"), 0)
    equal(refused(b'*3\r\n$3\r\nSET\r\n$1\r\na\r\n$8\r\n"\\u00eb"\r\n', "--pipe"), [])
