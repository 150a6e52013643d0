"""The index of marline load: every value of an indexed column finds its row, and ids and codes find no other."""

import csv
import io
import json
import random
import re
import string

from support.harness import check, contains, equal, scenario
from support.loading import documents, load

INDEXED = ("--prefix", "m:", "--key", "id", "--index", "i")
ROWS = 120
TITLES = ["It", "The Thing", "To Be or Not to Be", "Amélie", "北京的夏天", "Run, Lola, Run", "Part 2", "As It Is"]


def random_columns(draw):
    """{name: values}, of the columns with ids or codes, and of the others."""

    def column(make, *rare):
        values = [*rare, *(make() for _ in range(ROWS - len(rare)))]
        draw.shuffle(values)
        return values

    def letters(alphabet, count):
        return "".join(draw.choices(alphabet, k=count))

    first_id = draw.randrange(2**60, 2**63)
    codes = {
        "country": column(lambda: letters(string.ascii_uppercase, 2), "IT", "IN", "AT", "BE", "NO"),
        "owner": column(lambda: first_id + draw.randrange(80), 7),
        "token": column(lambda: letters("abAB", 4)),
        "unit": column(lambda: draw.choice(["Mb", "MB", "mb"])),
        "login": column(lambda: letters("abcdefgh", 3), "run", "runs", "running", "the"),
        "mail": column(lambda: f"{letters('abc', 2)}.{letters('abc', 2)}@example.com"),
        "plate": column(lambda: f"{letters('ABC', 2)} {draw.randrange(30)}"),
        "cell": column(lambda: letters("AB", 1) + letters(",;|", 1) + letters("AB1", 2)),
        "diagnosis": column(lambda: f"{draw.randrange(1, 30)}.{letters('01', draw.randint(1, 2))}", "V10.1"),
        "zip": column(lambda: f"{draw.randrange(200):05}"),
    }
    others = {
        "title": column(lambda: f"{draw.choice(TITLES)} {letters('xyz', 4)}", *TITLES, 1917, 300, "?"),
        "genre": column(lambda: draw.choice(["Drama", "Crime, Drama", "The End"])),
        "price": column(lambda: draw.randrange(-40, 40) / 4, "#DIV/0!", "on request"),
        "count": column(lambda: draw.randrange(10)),
    }
    return codes, others


def as_file(columns, file_format):
    rows = [dict(zip(columns, values, strict=True)) for values in zip(*columns.values(), strict=True)]
    if file_format == "json":
        return "".join(json.dumps(row) + "\n" for row in rows)
    text = io.StringIO()
    writer = csv.DictWriter(text, list(columns))
    writer.writeheader()
    writer.writerows(rows)
    return text.getvalue()


def field_types(server):
    info = server.call("FT.INFO", "i")
    return {words[3].decode(): words[5] for words in info[info.index("attributes") + 1]}


def search(types, name, value):
    """The command that searches a column for a value."""
    if types[name] == "NUMERIC" and isinstance(value, str):
        name += "_text"
    elif types[name] == "TEXT" and not re.search(r"\w", str(value)):
        name += "_exact"
    condition = {"NUMERIC": "[$v $v]", "TAG": "{$v}", "TEXT": "($v=>{$words: all})"}[types[name]]
    options = ("PARAMS", 2, "v", str(value), "DIALECT", 2, "NOCONTENT", "LIMIT", 0, ROWS)
    return ("FT.SEARCH", "i", f"@{name}:{condition}", *options)


def check_index(server, codes, others):
    types = field_types(server)
    with server.connect() as client:
        for name, values in (codes | others).items():
            distinct = list(dict.fromkeys(values))
            replies = client.pipeline([search(types, name, value) for value in distinct])
            for value, reply in zip(distinct, replies, strict=True):
                expected = {f"m:{number}".encode() for number, it in enumerate(values) if it == value}
                if name in codes or types[name] != "TEXT":
                    equal(set(reply[1:]), expected, f"the rows with {name} {value!r}")
                else:
                    check(expected <= set(reply[1:]), f"{name} {value!r} does not find its rows: {reply}")


@scenario(only_marline=True, quick=True)
def every_value_finds_its_row_and_ids_and_codes_find_no_other(server):
    cases = [("csv", "json"), ("csv", "hash"), ("json", "json"), ("json", "hash")]
    for seed, (file_format, key_type) in enumerate(cases):
        codes, others = random_columns(random.Random(seed))
        if key_type == "hash":
            del others["price"]
        server.call("FLUSHALL")
        text = as_file({"id": range(ROWS)} | codes | others, file_format)
        result = load(server, text, *INDEXED, "--type", key_type, name=f"rows.{file_format}")
        check("Not indexed" not in result.out and not result.errors, result)
        check_index(server, codes, others)


@scenario(only_marline=True, quick=True)
def a_text_among_prices_keeps_their_range_or_is_refused(server):
    text = "id;price\n1;2,5\n2;#DIV/0!\n3;10\n4;1,25\n"
    contains(load(server, text, *INDEXED, "--type", "hash", code=1).errors, "--text price")
    equal([server.call("DBSIZE"), server.call("FT._LIST")], [0, []])
    contains(load(server, text, *INDEXED).out, "#DIV/0!")
    prices = {key: it["price"] for key, it in documents(server, "m:").items()}
    equal(prices, {"1": 2.5, "2": "#DIV/0!", "3": 10, "4": 1.25})
    found = server.call("FT.SEARCH", "i", "@price:[2 20]", "SORTBY", "price", "DESC", "RETURN", 1, "price")
    equal(found, [2, b"m:3", [b"price", b"10"], b"m:1", [b"price", b"2.5"]])
    server.call("FLUSHALL")
    load(server, text, *INDEXED, "--type", "hash", "--text", "price")
    equal(server.call("FT.SEARCH", "i", r"@price:{2\,5}", "NOCONTENT"), [1, b"m:1"])


@scenario(only_marline=True, quick=True)
def a_wide_row_with_a_text_among_numbers_stays_in_the_index(server):
    for width, count in ((199, 2), (600, 0)):
        server.call("FLUSHALL")
        rows = [{"id": number} | {f"c{it}": number for it in range(width)} for number in range(3)]
        rows[0][f"c{width - 1}"] = "unknown"
        out = load(server, json.dumps(rows), *INDEXED, name="rows.json").out
        equal("Not indexed" in out, count == 0, out)
        equal(server.call("FT.SEARCH", "i", "*", "LIMIT", 0, 0), [3])
        equal(server.call("FT.SEARCH", "i", f"@c{width - 1}:[0 9]", "LIMIT", 0, 0), [count])


@scenario(only_marline=True, quick=True)
def numbers_become_strings_only_where_the_index_needs_them(server):
    rows = [
        {"id": 1, "title": "The Thing", "year": 1982, "cast": [{"id": 2**60}]},
        {"id": 2, "title": 1917, "year": 2019, "cast": [{"id": 2**60 + 1}, {"id": 5}]},
    ]
    contains(load(server, json.dumps(rows), *INDEXED, name="rows.json").out, "needs: $.title, $.cast[*].id")
    load(server, '{"id":3,"title":300,"year":2006}', *INDEXED, name="more.json")
    load(server, "id,title,year\n4,2012,2009\n", *INDEXED)
    stored = documents(server, "m:")
    equal(stored["2"], {"id": 2, "title": "1917", "year": 2019, "cast": [{"id": str(2**60 + 1)}, {"id": "5"}]})
    equal([stored[it]["title"] for it in "34"], ["300", "2012"])
    for query, key in ((f"@cast_id:{{{2**60}}}", b"m:1"), ("1917", b"m:2"), ("300", b"m:3"), ("2012", b"m:4")):
        equal(server.call("FT.SEARCH", "i", query, "NOCONTENT"), [1, key], query)
