"""SQL over files as people save them: the right result, or an error that names the cause."""

import datetime
import gzip
import io
import json
import lzma
import os
import pty
import random
import select
import subprocess
import tarfile
import zipfile

from support.harness import check, contains, equal, scenario
from support.server import eventually, marline_binary
from support.sql import ask, fails, rows, sql_cluster, typed
from support.sql_cases import AS_TEXT, SAMPLE_ROWS, TOTALS, Error, check_cases, late, result


def archive(kind):
    data, text = io.BytesIO(), b"x\n" + b"1\n" * 30
    if kind == "zip":
        with zipfile.ZipFile(data, "w", zipfile.ZIP_DEFLATED) as file:
            file.writestr("a.csv", text)
    else:
        with tarfile.open(fileobj=data, mode="w:gz") as file:
            file.addfile(tarfile.TarInfo("a.csv"))
    return data.getvalue()


# The name of a file, its contents, and queries with their rows. F stands for the file.
NUMBERS = [
    (
        "zeros.csv",
        "zip,city\n02134,Boston\n10001,New York\n",
        {
            "SELECT zip FROM F ORDER BY city": [["02134"], ["10001"]],
            "SELECT sum(zip) FROM F": [[12135]],
            "SELECT city FROM F WHERE zip = '02134'": [["Boston"]],
        },
    ),
    (
        "decimals.csv",
        "a,b\n12345678901234567.89,0.10000000000000000555\n12345678901234567.88,3.3333333333333333\n",
        {
            "SELECT count(DISTINCT a), min(a) FROM F": [[2, "12345678901234567.88"]],
            "SELECT DISTINCT arrow_typeof(b) FROM F": [["Float64"]],
        },
    ),
    (
        "exponents.csv",
        "a,b\n1.23456789012345678901e5,1.000000000000000056e-01\n1.23456789012345678902e5,2.5e0\n",
        {"SELECT count(DISTINCT a), arrow_typeof(max(b)) FROM F": [[2, "Float64"]]},
    ),
    ("reordered.csv", "id,v,w\n1,5,1\n2,6,1\n3,7,1\nid,w,v\n3,7,1\n", {"SELECT sum(v) FROM F": Error("another table")}),
    ("renamed.csv", "id,v\n1,5\n2,6\n3,7\nid,w\n3,7\n", {"SELECT count(*) FROM F": Error("another table")}),
    ("phones.csv", "n\n+4930123456\n+15551234567\n", {"SELECT min(n) FROM F": [["+15551234567"]]}),
    ("addresses.csv", "ip\n192.168.100.101\n", {"SELECT max(ip) FROM F": [["192.168.100.101"]]}),
    (
        "long.csv",
        "id\n123456789012345678901\n123456789012345678902\n",
        {
            "SELECT max(id) FROM F": [[123456789012345678902]],
            "SELECT count(*) FROM F WHERE id = 123456789012345678901": [[1]],
        },
    ),
    ("rounded.csv", "x\n9007199254740993\n9007199254740992\n0.5\n", {"SELECT count(DISTINCT x) FROM F": [[3]]}),
    (
        "large.csv",
        "g,x\n" + "a,1790000000000000000\n" * 6 + "a,9000000000000000000\n",
        {
            "SELECT sum(x) > 0 FROM F": Error("overflow"),
            "SELECT sum(x) FROM F GROUP BY g": Error("overflow"),
            "SELECT sum(DISTINCT x), count(DISTINCT g) FROM F": Error("overflow"),
            "SELECT sum(x) OVER (ROWS 5 PRECEDING) FROM F": Error("overflow"),
            "SELECT x * 10 FROM F": Error("overflow"),
            "SELECT x + x FROM F": Error("overflow"),
            "SELECT sum(x::DECIMAL(38, 0)) FROM F": [[19740000000000000000]],
        },
    ),
    (
        "commas.csv",
        "name;x\nAda;3,5\nBob;1.004,25\n",
        {
            "SELECT sum(x) FROM F": [[1007.75]],
            "SELECT sum(replace(replace(x, '.', ''), ',', '.')::DOUBLE) FROM F": [[1007.75]],
        },
    ),
    ("comma-column.csv", "x\n3,5\n4,25\n", {"SELECT sum(x) FROM F": [[7.75]]}),
    ("thousands.csv", 'x\n"1,234.5"\n"7,000"\n(4.50)\n\u22121\n', {"SELECT sum(x) FROM F": [[8229]]}),
    ("spaces.csv", "a;x\nb;1\u00a0234,5\nc;7 000\n", {"SELECT sum(x) FROM F": [[8234.5]]}),
    (
        "doubtful.csv",
        "a;x\nb;1.234\nc;950\n",
        {
            "SELECT sum(x) FROM F": Error("decimal_separator"),
            "SELECT sum(x) FROM read_csv(F, decimal_separator=',')": [[2184]],
            "SELECT max(x) FROM read_csv(F, decimal_separator='.')": [[950]],
        },
    ),
    ("revealed.csv", "y;x\n1,5;1.234\n2;950\n", {"SELECT sum(x) FROM F": [[2184]]}),
    (
        "marks.csv",
        "n,x,land\na,9,NA\nb,NA,DE\nc,10,\nd,#N/A,\n",
        {
            "SELECT max(x), max(land) FROM F": [[10, "NA"]],
            "SELECT max(x::INT) FROM F WHERE x NOT IN ('NA', '#N/A')": [[10]],
            "SELECT count(land) FROM read_csv(F, nullstr='NA')": [[1]],
        },
    ),
    (
        "dirty.csv",
        "n,x\na,9\nb,about 12\n",
        {
            "SELECT sum(x) FROM F": Error(
                "ERR the function sum cannot take a value of the type String there; "
                "the column x is text: it has 'about 12' in line 3"
            )
        },
    ),
]
DATES = [
    (
        "us.csv",
        "d\n12/31/2025\n01/15/2026\n",
        {
            "SELECT max(d) FROM F": [["2026-01-15"]],
            "SELECT max(to_date(d, '%m/%d/%Y')) FROM F": [["2026-01-15"]],
            "SELECT count(*) FROM F WHERE d LIKE '12/%'": [[1]],
        },
    ),
    (
        "dates.csv",
        'a,b,c,d,e\n31/12/2025,31.12.2025,2025/12/31,31 Dec 2025,"Dec 31, 2025"\n'
        "2/1/2026,2.1.2026,2026/01/02,2-Jan-2026,January 2 2026\n",
        {"SELECT max(a), max(b), max(c), max(d), max(e) FROM F": [["2026-01-02"] * 5]},
    ),
    (
        "times.csv",
        "a,b\n1/31/2026 3:05 PM,2026-01-01T01:00:00.5+02:00\n",
        {"SELECT * FROM F": [["2026-01-31T15:05:00", "2025-12-31T23:00:00.500"]]},
    ),
    (
        "day.csv",
        "t\n2026-01-15 10:00:00\nNA\n",
        {"SELECT max(t) FROM read_csv(F, types={'t': 'DATE'})": [["2026-01-15"]]},
    ),
    ("hours.csv", "t\n9:30\n10:15\n1:00 PM\n", {"SELECT min(t), max(t) FROM F": [["9:30", "1:00 PM"]]}),
    (
        "either.csv",
        "d\n01/02/2026\n03/01/2026\n",
        {
            "SELECT max(d) FROM F": Error("dateformat"),
            "SELECT d AS day FROM F ORDER BY day": Error("dateformat"),
            "SELECT * FROM F ORDER BY 1": Error("dateformat"),
            "SELECT * FROM F": [["01/02/2026"], ["03/01/2026"]],
            "SELECT max(d) FROM read_csv(F, dateformat='%d/%m/%Y')": [["2026-02-01"]],
        },
    ),
]
TABLE = {"SELECT name, x FROM F": [["Zoë", 3], ["Bob", 4]]}
LAYOUTS = [
    *((f"delimiter-{ord(it)}.csv", f"name{it}x\nZoë{it}3\nBob{it}4\n", TABLE) for it in ";\t|"),
    *((f"{it}.tsv", "name\tx\r\nZoë\t3\r\nBob\t4\r\n".encode(it), TABLE) for it in ("utf-16", "utf-8-sig")),
    *(
        (
            f"{it}.tsv",
            "name\tx\r\nZoë\t£3\r\nBob\t4 µg\r\n".encode(it),
            {
                "SELECT name FROM F": Error("encoding="),
                "SELECT name FROM read_csv(F, ignore_errors=true)": Error("encoding="),
                "SELECT * FROM read_lines(F)": Error("encoding="),
                f"SELECT name, x FROM read_csv(F, encoding='{it}')": [["Zoë", "£3"], ["Bob", "4 µg"]],
            },
        )
        for it in ("utf-16be", "cp1252")
    ),
    ("name.csv", b"caf\xe9\n1\n", {"SELECT * FROM F": Error("line 1: 'caf")}),
    (
        "damaged.jsonl",
        b'{"a":"Zo\xc3\xab"}\n{"a":"caf\xc3"}\n{"a":"\xe6\x9d"}\n',
        {
            "SELECT a FROM F": Error("in lines 2, 3"),
            "SELECT a FROM read_json(F, encoding='utf-8', ignore_errors=true)": [["Zoë"]],
        },
    ),
    ("r.csv", '"name" "x"\n"1" "Zoë" 3\n"2" "Bob" 4\n', TABLE),
    (
        "row-names.tsv",
        "name\tx\n1\tZoë\t3\n",
        {"FROM F": Error("row_names=true"), "FROM read_csv(F, row_names=true)": [[1, "Zoë", 3]]},
    ),
    (
        "addresses.tsv",
        "ann@example.com\nbob@example.org\n",
        {"FROM F": Error("header=false"), "SELECT count(*) FROM read_csv(F, header=false)": [[2]]},
    ),
    (
        "months.tsv",
        "product\t1\t2\t3\nchair\t5\t9\t2\n",
        {"FROM F": Error("header=true"), 'SELECT "2" FROM read_csv(F, header=true)': [[9]]},
    ),
    ("german.tsv", "x\ty\n1.299\t2,5\n", {"SELECT sum(x) FROM F": Error("decimal_separator")}),
    ("fractions.tsv", "x\ty\n1.299\t2\n", {"SELECT sum(x) FROM F": [[1.299]]}),
    ("cr.csv", "name,x\rZoë,3\rBob,4", TABLE),
    ("blanks.csv", 'name, x\n"Zoë", 3\nBob, "4"\n', TABLE),
    ("title.csv", "Sales report\n\nname,x\nZoë,3\nBob,4\n", TABLE),
    ("padded-title.csv", "Sales report;\n;\nname;x\nZoë;3\n  \nBob;4\n;\n;\n", TABLE),
    ("details.csv", "# Exported: today, 5 pm\nUser:,ada\nname,x\nZoë,3\nBob,4\n", TABLE),
    ("titles.csv", "Sales\nby person\nin 2026\nnot final\nname,x\nZoë,3\nBob,4\n", TABLE),
    ("sep.csv", "sep=:\nname:x\nZoë:3\nBob:4\n", TABLE),
    ("units.csv", "name,x\n,[kg]\nZoë,3\nBob,4\n", TABLE),
    (
        "one-unit.csv",
        "name,x\n,kg\nZoë,3\nBob,4\n",
        {
            "SELECT sum(x) FROM F": Error("units='skip'"),
            "SELECT sum(x) FROM read_csv(F, units='keep')": Error("it has 'kg' in line 2"),
            "SELECT sum(x) FROM read_csv(F, units='skip')": [[7]],
        },
    ),
    ("single-quotes.csv", "'name','x'\n'Zoë','3'\n'Bob','4'\n", TABLE),
    ("unnamed.csv", gzip.compress("name,x\nZoë,3\nBob,4\n".encode()), TABLE),
    ("packed.csv.xz", lzma.compress("name;x\nZoë;3\nBob;4\n".encode("utf-16")), TABLE),
    ("sales [2].csv", "name,x,\nZoë,3,\nBob,4,\n", {"SELECT * FROM F": [["Zoë", 3], ["Bob", 4]]}),
    ("escapes.csv", 'a,x\n"5\\" disk, old",3\n', {"SELECT * FROM F": [['5" disk, old', 3]]}),
    ("kept.csv", 'a,b\n x ,"say ""ü""\r\nnow"\ny,z\n', {"SELECT * FROM F": [[" x ", 'say "ü"\r\nnow'], ["y", "z"]]}),
    ("tags.csv", "tags\na;b\nc;d\n", {"SELECT tags FROM F": [["a;b"], ["c;d"]]}),
    (
        "russian.csv",
        ("город,x\n" + "Москва это столица,1\n" * 5).encode("cp1251"),
        {
            "SELECT max(город) FROM F": Error("'windows-1251'"),
            "SELECT max(город) FROM read_csv(F, encoding='windows-1251')": [["Москва это столица"]],
        },
    ),
    (
        "short.csv",
        "a,x\n東京,1\n".encode("shift_jis"),
        {"SELECT a FROM F": Error("encoding="), "SELECT a FROM read_csv(F, encoding='shift_jis')": [["東京"]]},
    ),
    (
        "bare.csv",
        "1,2.5\n2,3.5\n3,4.5\n",
        {
            "SELECT count(*), sum(column1) FROM F": [[3, 10.5]],
            "SELECT sum(b) FROM read_csv(F, names=['a', 'b'])": [[10.5]],
            "SELECT count(*) FROM read_csv(F, header=true)": [[2]],
        },
    ),
    ("years.csv", "land,2024,2025\nNorway,5,6\n", {'SELECT "2025" FROM F': [[6]]}),
    ("days.csv", "land,1/22/20,1/23/20\nNorway,5,6\n", {'SELECT "1/23/20" FROM F': [[6]]}),
    ("column.csv", "Report\n\nx\n1\n2\n", {"SELECT sum(x) FROM F": [[3]]}),
    ("twice.csv", "id,name,name\n1,a,b\n", {"SELECT id, name, name_1 FROM F": [[1, "a", "b"]]}),
    (
        "totals.csv",
        "name,x\nZoë,3\nBob,4\nTotal,7\n",
        {
            "SELECT sum(x) FROM F": Error("totals='skip'"),
            "SELECT sum(x) FROM F WHERE name <> 'Total'": [[7]],
            "SELECT sum(x) FROM read_csv(F, totals='skip')": [[7]],
        },
    ),
    (
        "second.csv",
        "a,x,y\ntext,kg,m\nb,1,2\n",
        {"SELECT count(*) FROM F": Error("units='skip'"), "SELECT * FROM read_csv(F, units='skip')": [["b", 1, 2]]},
    ),
    (
        "ragged.csv",
        "a,b\n1,2\n3\n4,5,6\n7,8\n",
        {
            "SELECT count(*) FROM F": Error("2 malformed rows, in lines 3, 4"),
            "SELECT sum(a) FROM read_csv(F, ignore_errors=true)": [[8]],
            "SELECT sum(a) FROM read_csv(F, ignore_errors=true, null_padding=true)": [[11]],
            "SELECT * FROM read_csv(F, delimeter=';')": Error("has no option delimeter"),
            "SELECT * FROM read_csv(F, skip='x')": Error("must be a number of lines"),
        },
    ),
    ("export.txt", "junk\na b\n1 2\n", {"SELECT b FROM read_csv(F, delim=' ', skip=1)": [[2]]}),
    ("a.csv.zip", archive("zip"), {"SELECT count(*) FROM F": Error("zip")}),
    ("a.tar.gz", archive("tar"), {"SELECT count(*) FROM F": Error("tar")}),
    ("a.bin", random.Random(1).randbytes(5000), {"SELECT count(*) FROM F": Error("binary")}),
]
SUM = {"SELECT sum(x) FROM F": [[3]]}
JSON = [
    ("array.json", '[{"x":1},{"x":2}]', SUM),
    ("pretty.json", json.dumps([{"x": 1, "s": '"]},'}, {"x": 2}], indent=2), SUM),
    ("indented.json", '{\n  "x": 1\n}\n{\n  "x": 2\n}\n', SUM),
    ("quoted.jsonl", '// export\n{"x":1}\n\n{"x":"2"}\n{"x":"n/a"}\n', SUM),
    ("edited.json", '[{"x":1,"s":",}",},{"x":2},]', {"SELECT sum(x), max(s) FROM F": [[3, ",}"]]}),
    ("scalars.json", "[1, 2]", {"SELECT sum(json) FROM F": [[3]]}),
    ("cut.json", '[{"x":1},\n{"x":2},', {"SELECT count(*) FROM F": Error("incomplete")}),
    (
        "wrapped.json",
        '{"data": [{"userId": 1}, {"userId": 2}]}',
        {"SELECT sum(r.userid) FROM (SELECT unnest(data) AS r FROM F)": [[3]]},
    ),
    (
        "ids.jsonl",
        '{"id":18446744073709551614}\n{"id":18446744073709551615}\n',
        {"SELECT count(DISTINCT id) FROM F": [[2]]},
    ),
    (
        "mixed.jsonl",
        '{"x":1,"error":"none"}\n{"x":2,"error":{"code":5}}\n',
        {**SUM, "SELECT error, error->>'code' FROM F": [["none", None], ['{"code":5}', "5"]]},
    ),
    (
        "nested.jsonl",
        '{"userId":1,"Home":{"zipCode":"02134"},"l":[1,2.5]}\n{"userId":2,"l":[]}\n',
        {
            "SELECT max(userId), max(home.zipcode), max(l[2]) FROM F": [[2, "02134", 2.5]],
            "SELECT userid FROM F WHERE Home->>'zipCode' = '02134'": [[1]],
            "SELECT max(userid) FROM read_json(F, columns={'userid': 'INT'})": [[2]],
        },
    ),
]
NAMES = [
    ("other.csv", "ID,Total Cost\n2,5\n", {'SELECT "total cost" FROM F': [[5]]}),
    (
        "capitals.csv",
        "Id,Name,Amount\n1,Ada,3\n2,Bob,4\n",
        {
            "SELECT sum(Amount), max(NAME) FROM F": [[7, "Bob"]],
            "SELECT name, sum(amount) AS amount FROM F GROUP BY name ORDER BY amount DESC LIMIT 1": [["Bob", 4]],
            'SELECT "Amount", "Amount" * 2 AS amount FROM F LIMIT 1': [[3, 6]],
            "SELECT name FROM F JOIN 'other.csv' USING (id)": [["Bob"]],
            "SELECT name FROM F WHERE id IN (SELECT id FROM 'other.csv')": [["Bob"]],
            "SELECT a.name, b.name FROM F a JOIN F b ON a.id + 1 = b.id": [["Ada", "Bob"]],
            "SELECT * EXCEPT (NAME) FROM F LIMIT 1": [[1, 3]],
            "FROM F LIMIT 1": [[1, "Ada", 3]],
            "SELECT id + 1, sum(amount) FROM F GROUP BY ROLLUP (id + 1) ORDER BY 1": [[2, 3], [3, 4], [None, 7]],
            "SELECT amout FROM F": Error("ERR there is no column amout, only Id, Name, Amount"),
        },
    ),
]

ORDERS = [
    (
        "log.jsonl",
        '{"t":"2026-01-01T10:00:00Z","e":{"at":"2026-01-01T10:00:00Z"}}\n{"t":"2026-01-01T08:00:00Z"}\n',
        {
            "SELECT t FROM F WHERE t BETWEEN '2026-01-01 09:00' AND '2026-01-01 11:00'": [["2026-01-01T10:00:00Z"]],
            "SELECT count(*) FROM F WHERE t = '2026-01-01 10:00:00' OR t IN ('2026-01-01 08:00')": [[2]],
            "SELECT count(*) FROM F WHERE e.at < '2026-01-01 11:00'": [[1]],
            "SELECT count(*) FROM F a, (SELECT y FROM (SELECT 1 AS y) a) b WHERE a.t < '2026-01-01 09:00'": [[1]],
            "SELECT substr(max(t), 1, 13) FROM F WHERE t >= '2026-01' AND t LIKE '%Z'": [["2026-01-01T10"]],
            "SELECT max(t) FROM F HAVING max(t) < '2026-01-01 11:00'": [["2026-01-01T10:00:00Z"]],
            "SELECT count(*) FROM (SELECT min(t) AS first FROM F) WHERE first < '2026-01-01 09:00'": [[1]],
            "SELECT hour(t), extract(year FROM t) FROM F ORDER BY t": [[8, 2026], [10, 2026]],
        },
    ),
    (
        "offsets.jsonl",
        '{"t":"2026-01-01T01:00:00+02:00","x":1}\n{"t":"2025-12-31T23:30:00Z","x":2}\n'
        '{"t":"2025-12-31T23:30:00.5Z","x":3}\n',
        {
            "SELECT x FROM F ORDER BY t": [[1], [2], [3]],
            "SELECT max(t) FROM F": [["2025-12-31T23:30:00.5Z"]],
            "SELECT DISTINCT t FROM F ORDER BY 1 LIMIT 1": [["2026-01-01T01:00:00+02:00"]],
            "SELECT * FROM F ORDER BY 1 LIMIT 1": [["2026-01-01T01:00:00+02:00", 1]],
            "SELECT row_number() OVER (ORDER BY t) FROM F ORDER BY x": [[1], [2], [3]],
            "SELECT substr(t, 12, 2) AS t FROM F ORDER BY t LIMIT 1": [["01"]],
            "WITH a(u, y) AS (FROM F) SELECT y FROM a ORDER BY u LIMIT 1": [[1]],
        },
    ),
    (
        "both.csv",
        "d,x\n15/01/2026,9\n31/12/2025,NA\n02/01/2027,10\n",
        {
            "SELECT x, count(*) AS n FROM F WHERE x <> 'NA' GROUP BY ROLLUP(x) ORDER BY n DESC LIMIT 1": [[None, 2]],
            "SELECT d FROM F WHERE d LIKE '%/01/%' ORDER BY d": [["2026-01-15"], ["2027-01-02"]],
            "SELECT count(*) FROM F WHERE d > '14/01/2026'": [[2]],
            "SELECT count(*) FROM F WHERE x = 'NA' OR x > 9": [[2]],
            "SELECT year(d) FROM F WHERE x = 9": [[2026]],
            "SELECT sum(CASE x WHEN 'NA' THEN 1 ELSE 0 END) FROM F": [[1]],
            "SELECT count(*) FROM F WHERE x IS DISTINCT FROM 'NA'": [[2]],
        },
    ),
    ("stamps.csv", "t\n2026-01-01 10:00:00\n", {"SELECT count(*) FROM F WHERE t > '2026-01-01 09:00'": [[1]]}),
    ("clock.csv", "t\n10:00\n11:00\n", {"SELECT t FROM F WHERE t > '9:30' ORDER BY t": [["10:00"], ["11:00"]]}),
    (
        "year-first.csv",
        "d\n25/12/31\n26/01/15\n",
        {
            "SELECT max(d) FROM F": Error("no century"),
            "SELECT max(d) FROM read_csv(F, dateformat='%y/%m/%d')": [["2026-01-15"]],
        },
    ),
    (
        "year-last.csv",
        "d\n25/03/65\n14/01/71\n",
        {
            "SELECT d FROM F": [["25/03/65"], ["14/01/71"]],
            "SELECT max(d) FROM F": Error("no century"),
            "SELECT d FROM read_csv(F, types={'d': 'DATE'})": Error("no century"),
            "SELECT max(d) FROM read_csv(F, dateformat='%d/%m/%Y')": Error("no century"),
            "SELECT max(d) FROM read_csv(F, dateformat='%d/%m/%y')": [["2065-03-25"]],
        },
    ),
    (
        "points.csv",
        "v\n10.11.12\n12.04.10\n",
        {"SELECT v FROM F": [["10.11.12"], ["12.04.10"]], "SELECT max(v) FROM F": Error("no century")},
    ),
    (
        "mail.csv",
        'd\n"Thu, 15 Jan 2026 10:00:00 GMT"\n"Wed, 31 Dec 2025 10:00:00 +0100"\n',
        {"SELECT min(d) FROM F": [["Wed, 31 Dec 2025 10:00:00 +0100"]]},
    ),
    (
        "months.csv",
        "d\nJan 2026\nSep 2025\n",
        {"SELECT max(d) FROM F": AS_TEXT, "SELECT max(d) FROM read_csv(F, dateformat='%b %Y')": [["2026-01-01"]]},
    ),
    *(
        (f"unsorted-{number}.csv", "n,x\n" + "".join(f"a,{it}\n" for it in cells), {"SELECT max(x) FROM F": AS_TEXT})
        for number, cells in enumerate(
            [
                ["15-01-26", "31-12-25"],
                ["01/15/2026", "31/12/2025"],
                ["2026-01-01 10:00:00 CET", "2026-01-01 09:30:00 UTC"],
                ["10/Oct/2025:13:55:36 -0700", "01/Nov/2025:13:55:36 -0700"],
                ["9:30", "25:10"],
                ["$9.50", "$10.00"],
                ["9%", "10%"],
                ["9", "x", "10"],
            ]
        )
    ),
    (
        "division.csv",
        "n,x\na,9\nb,#DIV/0!\nc,10\n",
        {
            "SELECT n FROM F ORDER BY x": Error("it has '#DIV/0!' in line 3"),
            "SELECT n FROM F WHERE x > '8'": AS_TEXT,
            "SELECT max(x::VARCHAR), count(x) FROM F": [["9", 3]],
            "SELECT max(x) FROM read_csv(F, nullstr='#DIV/0!')": [[10]],
            "SELECT * FROM F ORDER BY 1 LIMIT 1": [["a", "9"]],
        },
    ),
    ("houses.csv", "x\n9\n12a\n10\n", {"SELECT min(x) FROM F": [["10"]]}),
    (
        "padded.csv",
        "x\n9\n10\n007\n",
        {
            "SELECT x FROM F ORDER BY x": [["007"], ["9"], ["10"]],
            "SELECT min(x) FROM F": [["007"]],
            "SELECT count(*) FROM (SELECT DISTINCT ON (x) x FROM F ORDER BY x)": [[3]],
            "SELECT cardinality(array_agg(DISTINCT x ORDER BY x)) FROM F": [[3]],
        },
    ),
    ("strings.jsonl", '{"x":"9.50"}\n{"x":"10.25"}\n', {"SELECT x FROM F ORDER BY x": [["9.50"], ["10.25"]]}),
    ("answers.csv", "n,x\na,yes\nb,no\n", {"SELECT * FROM F WHERE x": [["a", "yes"]]}),
]
DOUBTS = [
    (
        "lists.csv",
        'price,tags\n1.250,"1,2"\n2.500,"3,10"\n',
        {
            "SELECT sum(price) FROM F": [[3.75]],
            "SELECT sum(price) FROM read_csv(F, decimal_separator='.')": [[3.75]],
            "SELECT tags FROM F": [["1,2"], ["3,10"]],
        },
    ),
    ("lists.jsonl", '{"x":"1.250","ids":"1,2"}\n', {"SELECT sum(x) FROM F": [[1.25]]}),
    ("lands/de.csv", "n;x\nb;10,5\n", {}),
    ("lands/._de.csv", b"\0\5\x16\7", {}),
    (
        "lands/us.csv",
        'n,x\na,"1,500"\n',
        {"SELECT sum(x) FROM 'lands/*.csv'": Error("separately"), "SELECT count(*) FROM 'lands/*.csv'": [[2]]},
    ),
    (
        "replaced.csv",
        "d;x;y\n01/02/2026;1,250;1,5\n03/01/2026;2,500;2\n",
        {
            "SELECT sum(x::DOUBLE) FROM (SELECT replace(x, ',', '.') AS x FROM F)": [[3.75]],
            "WITH c AS (SELECT replace(y, ',', '.') AS y FROM F) SELECT sum(y::DOUBLE) FROM c": [[3.5]],
            "WITH c AS (SELECT to_date(d, '%d/%m/%Y') AS d FROM F) SELECT max(d) FROM c": [["2026-02-01"]],
        },
    ),
    ("five.csv", "id\n5\n", {}),
    (
        "strings.json",
        '{"a":"9","b":"10","x":"9.50"}\n{"a":"8","b":"20","x":"8.25"}\n',
        {"SELECT count(*) FROM F WHERE a < b": [[2]], "SELECT count(*) FROM F WHERE x > 9": [[1]]},
    ),
    (
        "unlabelled.csv",
        "n,x\na,1\nb,2\n,3\n",
        {"SELECT sum(x) FROM F WHERE x IS NOT NULL": [[6]], "SELECT sum(x) FROM F WHERE n IS NOT NULL": [[3]]},
    ),
    ("seasons.csv", "season,x\nWinter,1\nSpring,2\nSummer,3\n", {"SELECT sum(x) FROM F": [[6]]}),
    (
        "codes.csv",
        "id,code\n007,12E3\n7,1E10\n",
        {
            "SELECT count(DISTINCT id), (SELECT max(id + 1) FROM 'five.csv') FROM F": [[2, 6]],
            "SELECT count(DISTINCT a.id), sum(b.id) FROM F a, 'five.csv' b": [[2, 10]],
            "SELECT sum(n) FROM (SELECT id AS n FROM F)": [[14]],
            "SELECT code, code FROM F LIMIT 1": [["12E3", "12E3"]],
        },
    ),
    (
        "renamed.csv",
        "d,x\n01/02/2026,1\n03/01/2026,2\n",
        {
            f"SELECT count(*) FROM {it} t(a, b) WHERE a > '2026-01-01'": Error("dateformat")
            for it in ("F", "(SELECT * FROM F)", "(SELECT d, x FROM F)")
        },
    ),
    ("sku.csv", "sku,note\nTBD,\n1001,a\n1002,b\n", {"SELECT count(*) FROM F": [[3]]}),
    ("losses.csv", "x\n(500)\n100\n7\n", {"SELECT count(*) FROM F": [[3]]}),
    ("loss.csv", "n,x\na,(500)\nb,100\nc,7\n", {"SELECT count(*) FROM F": [[3]]}),
    ("unnamed.csv", "land,note,\nNorth,late,5\nEast,ok,6\n", {"SELECT sum(column2) FROM F": [[11]]}),
    ("comments.csv", "# a\nn,x\na,1\n# b\nb,2\n", SUM),
    (
        "remarks.csv",
        "# a\nn,x\na,1\n# b, 7\n#f00,2\nc,0\n",
        {
            "SELECT sum(x) FROM F": Error("in line 4: it may be a comment or data"),
            "SELECT sum(x) FROM read_csv(F, skip=1)": [[10]],
            "SELECT sum(x) FROM read_csv(F, comment='#')": [[1]],
        },
    ),
    ("words.csv", "word\n" + "a\n" * 300 + "total\nzoo\n", {"SELECT count(*) FROM F": [[302]]}),
    ("pivot.csv", "name,age\n(blank),(blank)\na,1\nb,2\n", {"SELECT count(*) FROM F": [[3]]}),
    ("unknown.csv", "name,age\n,unknown\nBob,30\nCy,40\n", {"SELECT count(*) FROM F": [[3]]}),
    ("speed.csv", "name,x,y\n-,km/h,m²\nBob,30,1\n", {"SELECT count(*) FROM F": [[1]]}),
    ("unit.csv", "name,x\ntext,kg\nBob,30\n", {"SELECT count(*) FROM F": Error("units='skip'")}),
    (
        "sums.csv",
        "n,x\na,1\nb,2\nTotal,3\n",
        {
            "SELECT 'Total' AS label, sum(x) FROM F": TOTALS,
            "SELECT sum(x) FROM F WHERE n <> 'total'": TOTALS,
            "SELECT sum(x) FROM F WHERE lower(n) <> 'total'": [[3]],
            "SELECT sum(x) FROM F WHERE n NOT LIKE 'Total%'": [[3]],
        },
    ),
    *(
        (
            f"totals-{number}.csv",
            f"n,x\na,1\nb,2\n{end}\n",
            {
                "SELECT sum(x) FROM F": TOTALS if number < 2 else [[6]],
                "SELECT count(*), sum(x) FROM read_csv(F, totals='skip')": [[2, 3]],
            },
        )
        for number, end in enumerate(["Total,3\n\nSource: ONS,", "Total (2 items),3", "Total sales,3", ",3"])
    ),
    ("notes.csv", "n,x\n" + "a,1\n" * 300 + "Total (all),300\nSource: ONS,\n", {"SELECT sum(x) FROM F": TOTALS}),
    ("films.csv", "n,x\n" + "a,1\n" * 300 + "Total Recall,1\n", {"SELECT sum(x) FROM F": [[301]]}),
    (
        "backslash.csv",
        "x,p\n" + "1,a\n" * 250 + '2,"a \\"q\\" b"\n',
        {
            "SELECT max(p) FROM F": Error("in line 252: a cell continues after its closing quote"),
            "SELECT max(p) FROM read_csv(F, escape='\\')": [['a "q" b']],
        },
    ),
    (
        "nicknames.tsv",
        'n\tx\n"Weird Al" Yankovic\t1\n"é ""b""" c\t2\n',
        {"SELECT n FROM F": [['"Weird Al" Yankovic'], ['"é ""b""" c']]},
    ),
    ("first.csv", "Ada,,\nBob,3,x\nCy,4,y\n", {"SELECT count(*) FROM F": Error("header=false")}),
    (
        "people.csv",
        "name\nSmith, John\nDoe, Jane\n",
        {"SELECT count(*) FROM F": Error("delim=';'"), "SELECT count(*) FROM read_csv(F, delim=';')": [[2]]},
    ),
    (
        "cases.jsonl",
        '{"userId":1,"e":1,"E":2}\n{"userid":2,"e":1,"E":2}\n',
        {
            "SELECT sum(userId) FROM F": Error("differ only in letter case"),
            'SELECT sum(coalesce("userId", "userid")), sum(e) FROM F': [[3, 2]],
            "SELECT * FROM read_json(F, columns={'user_id': 'INT'})": Error("user_id is in no row"),
            "SELECT * FROM read_json(F, columns={'e': 'INT', 'optional': 'INT'}) LIMIT 1": [[1, None]],
        },
    ),
    (
        "rounding.csv",
        "x\n1.999\n-0.125\n",
        {"SELECT x FROM read_csv(F, types={'x': 'DECIMAL(10, 2)'})": [[2], [-0.13]]},
    ),
    (
        "exact.csv",
        "x\n-17\n0.5\n1.25\n",
        {"SELECT x FROM read_csv(F, types={'x': 'DECIMAL(4, 2)'})": [[-17], [0.5], [1.25]]},
    ),
    (
        "nines.csv",
        "g,x\n" + f"a,{'9' * 38}\n" * 2,
        {
            "SELECT sum(x) FROM F": Error("overflow"),
            "SELECT sum(x) FROM F GROUP BY g": Error("overflow"),
            "SELECT sum(x) OVER (ROWS 1 PRECEDING) FROM F": Error("overflow"),
            "SELECT sum(DISTINCT x) FROM F": [[10**38 - 1]],
        },
    ),
    (
        "windows.csv",
        "n,x\n1,5\n2,5\n3,9000000000000000000\n4,9000000000000000001\n",
        {
            "SELECT sum(DISTINCT x) OVER (ORDER BY n ROWS 1 PRECEDING) FROM F": Error("overflow"),
            "SELECT sum(DISTINCT x) OVER (ORDER BY n ROWS 1 PRECEDING) FROM F WHERE n < 4": [
                [5],
                [5],
                [9000000000000000005],
            ],
            "SELECT sum(x::BIGINT UNSIGNED * 2::BIGINT UNSIGNED) FROM F": Error("overflow"),
            "SELECT 18446744073709551615 + n::BIGINT UNSIGNED FROM F": Error("overflow"),
            "SELECT row_number() OVER (ORDER BY n) - row_number() OVER (ORDER BY n DESC) FROM F ORDER BY n LIMIT 1": [
                [-3]
            ],
        },
    ),
]


@scenario(only_marline=True, seconds=240)
def files_are_read_as_they_were_meant_or_the_cause_is_named(tmp_path):
    with sql_cluster(tmp_path, nodes=1, shards=1) as cluster:
        node = cluster.nodes[0]
        check_cases(node, tmp_path, NUMBERS + DATES + LAYOUTS + JSON + NAMES)
        equal(ask(node, "SELECT sum(amount), max(name) AS name FROM 'capitals.csv'")[0], [b"sum(Amount)", b"name"])
        equal(
            rows(ask(node, "DESCRIBE 'commas.csv'")),
            [
                ["name", "Utf8", "YES", "", "CSV, delimiter ';', header in line 1, rows from line 2, UTF-8"],
                ["x", "Float64", "YES", "decimal comma", ""],
            ],
        )


@scenario(only_marline=True, seconds=240)
def numbers_and_dates_are_not_compared_as_text_and_doubts_are_reported(tmp_path):
    with sql_cluster(tmp_path, nodes=1, shards=1) as cluster:
        check_cases(cluster.nodes[0], tmp_path, ORDERS + DOUBTS)
        equal(ask(cluster.nodes[0], "SELECT max(t) FROM 'offsets.jsonl'")[0], [b"max(t)"])
        contains(typed(cluster.nodes[0], "SQL SELECT '東京' AS a, 'x' AS b"), "a    | b\n-----+--\n東京 | x\n")


@scenario(only_marline=True, seconds=240)
def a_late_row_widens_the_type_of_its_column(tmp_path):
    row = '{"x":1,"o":{"a":1},"p":"P"}\n'
    cases = [
        late("decimal.csv", "x,p\n", "1,P\n", "2.5,\n", {"SELECT sum(x) FROM F": [[1012.5]]}),
        late("text.csv", "x,p\n", "1,P\n", "A7,\n", {"SELECT count(DISTINCT x) FROM F": [[2]]}),
        late("zeros.csv", "x,p\n", "1,P\n", "01,\n", {"SELECT count(DISTINCT x) FROM F": [[2]]}),
        late("numbers.csv", "x,p\n", ",P\n", "9,\n10,\n", {"SELECT max(x) FROM F": [[10]]}),
        late(
            "time.csv",
            "t,p\n",
            "2026-01-01,P\n",
            "2026-01-02 15:30:00,\n",
            {"SELECT max(date_part('hour', CAST(t AS TIMESTAMP))) FROM F": [[15]]},
        ),
        late("order.csv", "d,p\n", "01/02/2026,P\n", "13/01/2026,\n", {"SELECT max(d) FROM F": [["2026-02-01"]]}),
        (
            "latin.csv",
            late("", "x,p\n", "a,P\n", "é,\n", {})[1].encode("cp1252"),
            {
                "SELECT max(x) FROM F": Error("in line 1012: "),
                "SELECT max(x) FROM read_csv(F, ignore_errors=true)": Error("in line 1012: "),
                "SELECT max(x) FROM read_csv(F, encoding='latin-1')": [["é"]],
            },
        ),
        late("hours.csv", "t,p\n", "10:00,P\n", "9:30,\n", {"SELECT min(t) FROM F": [["9:30"]]}),
        late("comma.csv", "x,y,p\n", "1.234,1,P\n", '2.000,"1,5",\n', {"SELECT max(x) FROM F": [[2]]}),
        late("header.csv", "x,p\n", "9,P\n", "x,p\n10,\n", {"SELECT max(x) FROM F": [[10]]}),
        late(
            "dates.jsonl",
            "",
            '{"d":"2025-06-01","p":"P"}\n',
            '{"d":"15 Jan 2026"}',
            {
                "SELECT count(*) FROM F WHERE d = '2026-01-15'": [[1]],
                "SELECT max(d) FROM F": [["2026-01-15"]],
            },
        ),
        late(
            "zone.jsonl",
            "",
            '{"t":"2026-01-01T10:00:00+01:00","p":"P"}\n',
            '{"t":"2026-01-01T09:30:00+00:00"}',
            {"SELECT max(t) FROM F": [["2026-01-01T09:30:00+00:00"]]},
        ),
        late("decimal.jsonl", "", row, '{"x":2.5}', {"SELECT sum(x) FROM F": [[1012.5]]}),
        late("all.jsonl", "", row, '{"x":2,"y":"z"}', {"SELECT * FROM F WHERE x = 2": [[2, None, None, "z"]]}),
        late("named.json", "[", row + ",", '{"y":"z"}]', {"SELECT max(y) FROM F": [["z"]]}),
        late("inner.jsonl", "", row, '{"o":{"b":2}}', {"SELECT max(o.b) FROM F": [[2]]}),
    ]
    with sql_cluster(tmp_path, nodes=1, shards=1) as cluster:
        node = cluster.nodes[0]
        check_cases(node, tmp_path, cases)
        (tmp_path / "streamed.csv").write_text("x,p\n" + f"1,{'p' * 500}\n" * 12_000 + "2.5,\n")
        lines = typed(node, "SQL AS CSV SELECT * FROM 'streamed.csv'").split()
        equal(
            (len(lines), lines[1][:4], lines[-1]), (12_002, "1.0,", "2.5,"), "rows that are sent while the query runs"
        )


@scenario(only_marline=True, seconds=240)
def a_late_row_on_another_node_widens_the_type(tmp_path):
    """The file is long enough for several nodes, and has a title and decimal commas."""
    count = 1100
    padding = "p" * ((16 << 20) * max(2, len(os.sched_getaffinity(0))) // SAMPLE_ROWS)
    (tmp_path / "long.csv").write_text("Report\n\nX;p\n" + f'1;"{padding}"\n' * count + "2,5;\n")
    with sql_cluster(tmp_path) as cluster:
        contains(typed(cluster.nodes[0], "SQL EXPLAIN SELECT sum(x) FROM 'long.csv'"), "DistributedExec")
        equal(result(cluster.nodes[0], "SELECT count(*), sum(x) FROM 'long.csv'"), [[count + 1, count + 2.5]])
        both = "SELECT max(x) FROM 'long.csv' WHERE x LIKE '%5'"
        equal(result(cluster.nodes[0], both), [[2.5]], "a column that other nodes convert")


@scenario(only_marline=True, seconds=240, quick=True)
def files_are_joined_and_declared_by_the_names_of_their_columns(tmp_path):
    (tmp_path / "columns").mkdir()
    cases = [
        ("sales/year=2025/a.csv", "a,b\n1,10\n", {}),
        ("sales/README.md", "text", {}),
        ("sales/_SUCCESS", "", {}),
        (
            "sales/year=2026/a.csv",
            "B;A;c\n20;2,5;x\n",
            {
                "SELECT * FROM 'sales' ORDER BY a": [[1, 10, None, 2025], [2.5, 20, "x", 2026]],
                "SELECT filename, * FROM 'sales/*/*.csv' WHERE year = 2025": [
                    ["sales/year=2025/a.csv", 1, 10, None, 2025]
                ],
                "SELECT count(*) FROM read_csv('sales/', union_by_name=false)": Error("other columns"),
            },
        ),
        ("price.csv", "price,quantity\n100,2\n", {}),
        ("user.jsonl", '{"userId":7}\n', {}),
    ]
    with sql_cluster(tmp_path, nodes=1, shards=1) as cluster:
        node = cluster.nodes[0]
        check_cases(node, tmp_path, cases)
        for definition, query, expected in [
            ("'price.csv' (quantity INT, price INT)", "price", 100),
            ("'price.csv' (cost INT, amount INT)", "cost", 100),
            ("'price.csv' (Quantity DECIMAL(5, 2))", "quantity", 2),
            ("read_csv('price.csv', all_varchar=true)", "price", "100"),
            ("'user.jsonl' (userId INT)", "userId", 7),
        ]:
            ask(node, f"TABLE ADD t {definition}")
            equal(result(node, f"SELECT {query} FROM t"), [[expected]], definition)
        fails(node, "TABLE ADD t 'price.csv' (quantity INT, cost INT)", "the declared column cost is not among")
        equal(rows(ask(node, "SHOW TABLES"))[-2:], [["streams", "built-in"], ["t", "'user.jsonl' (userId INT)"]])
        for year, columns in ((2025, '1 AS "A", 2 AS b'), (2026, "4 AS b, 3 AS a")):
            equal(ask(node, f"SELECT {columns} INTO 'part.parquet'"), 1)
            (tmp_path / f"columns/year={year}").mkdir()
            (tmp_path / "part.parquet").rename(tmp_path / f"columns/year={year}/part.parquet")
        equal(result(node, "SELECT * FROM 'columns/' ORDER BY a"), [[1, 2, 2025], [3, 4, 2026]])


@scenario(only_marline=True, seconds=240, quick=True)
def values_of_keys_are_queried_as_json_numbers_and_bytes(tmp_path):
    users, orders = "FROM keys WHERE key LIKE 'user:%'", "FROM hashes WHERE"
    queries = {
        f"SELECT count(*) {users} AND value->>'city' = 'Oslo'": [[1]],
        f"SELECT count(*) {users} AND 'Oslo' <> value->>'city' AND value->>'city' IS NOT NULL": [[1]],
        f"SELECT max(value->>'age'::INT + 1), max('in ' || value->>'city') {users}": [[10, "in Rome"]],
        "SELECT value->>'$.a.b', value->'a', value->>'$.l[#-1]', json_extract_string(value, '$.l[0]'), "
        "value->'l'->0 FROM keys WHERE key = 'doc'": [["x", '{"b":"x"}', "2", "1", "1"]],
        f"SELECT value->>'$.l[*]' {users}": Error("the JSON path '$.l[*]' is not supported"),
        f"SELECT count(*) {orders} key LIKE 'order:%' AND field = 'total' AND value::DOUBLE > 100": [[1]],
        f"SELECT count(*) {orders} value::DOUBLE BETWEEN 100 AND 200 AND field = 'total'": [[1]],
        f"SELECT count(*) {orders} field = 'total' AND value::DOUBLE > 100 OR field = 'status'": [[2]],
        f"SELECT * FROM (SELECT value::DOUBLE AS v {orders} field = 'total') WHERE v > 100": [[150.5]],
        "SELECT sum(value::DOUBLE) FILTER (WHERE field = 'total') FROM hashes GROUP BY key": [[150.5]],
        f"SELECT count(*) {orders} value::DOUBLE > 100": Error("'open'"),
        "SELECT count(DISTINCT value) FROM keys WHERE key LIKE 'bin:%'": [[2]],
        "SELECT count(DISTINCT value) FROM streams": [[2]],
    }
    with sql_cluster(tmp_path) as cluster:
        node = cluster.nodes[0]
        node.call("SET", "user:1", '{"city":"Oslo","age":9}')
        node.call("SET", "user:2", '{"city":"Rome"}')
        node.call("SET", "doc", '{"a":{"b":"x"},"l":[1,2]}')
        node.call("HSET", "order:1", "total", "150.5", "status", "open")
        for number, value in enumerate((b"\xff", b"\xfe")):
            node.call("SET", f"bin:{number}", value)
            node.call("XADD", "x", "*", "f", value)
        for query, expected in queries.items():
            (contains if isinstance(expected, Error) else equal)(result(node, query), expected)


@scenario(only_marline=True, seconds=120, quick=True)
def texts_stay_texts_in_results_for_spreadsheets(tmp_path):
    import openpyxl  # scripts/test collects this module without having it

    query = (
        "SELECT '=1+1' AS a, '02134' AS b, 'Zoë <&>' AS c, 2.5 AS d, 9007199254740993 AS e, NULL AS f, true AS g, "
        "DATE '2026-01-15' AS h, TIMESTAMP '2026-01-15 15:30:00' AS i"
    )
    with sql_cluster(tmp_path, nodes=1, shards=1) as cluster:
        node = cluster.nodes[0]
        equal(ask(node, f"{query} INTO 'a.xlsx'"), 1)
        names, cells = openpyxl.load_workbook(tmp_path / "a.xlsx").active.rows
        equal([it.value for it in names], list("abcdefghi"))
        equal(
            [it.value for it in cells],
            [
                "=1+1",
                "02134",
                "Zoë <&>",
                2.5,
                "9007199254740993",
                None,
                True,
                datetime.datetime.fromisoformat("2026-01-15"),
                datetime.datetime.fromisoformat("2026-01-15 15:30"),
            ],
        )
        equal(cells[0].data_type, "s", "the type of a cell that looks like a formula")
        text = ask(node, f"AS SPREADSHEET {query}").decode()
        equal(
            text.splitlines()[1],
            '"=""=1+1""","=""02134""","Zoë <&>",2.5,"=""9007199254740993""",,true,2026-01-15,2026-01-15 15:30:00',
        )
        equal(ask(node, f"AS SPREADSHEET {query} INTO 'a.csv'"), 1)
        equal((tmp_path / "a.csv").read_text(), text)
        contains(ask(node, f"AS CSV {query}").decode(), "\n=1+1,02134,")
        fails(node, "SELECT repeat('x', 40000) AS a INTO 'b.xlsx'", "32767 characters")
        check(not (tmp_path / "b.xlsx").exists(), "an incomplete workbook exists")
        rows = "SELECT value AS n, CASE WHEN value % 2 = 0 THEN ' é' || value END AS t FROM range(20000) ORDER BY n"
        equal(ask(node, f"{rows} INTO 'c.xlsx'"), 20_000)
        _, *found = openpyxl.load_workbook(tmp_path / "c.xlsx").active.values
        equal(found, [(it, None if it % 2 else f" é{it}") for it in range(20_000)])
        odd = "SELECT chr(1) || chr(65535) || '_x0041_' AS a, DATE '1899-01-01' AS b"
        equal(ask(node, f"{odd} INTO 'd.xlsx'"), 1)
        # openpyxl leaves the escapes of a workbook as they are.
        _, found = openpyxl.load_workbook(tmp_path / "d.xlsx").active.values
        equal(found, ("_x0001__xFFFF__x005F_x0041_", "1899-01-01"))


@scenario(only_marline=True, seconds=120)
def the_shell_takes_several_lines_and_prints_tables_and_progress(tmp_path):
    with sql_cluster(tmp_path, nodes=1, shards=1) as cluster:
        terminal, other = pty.openpty()
        shell = subprocess.Popen(
            [marline_binary(), "cli", "-p", str(cluster.nodes[0].port)],
            stdin=other,
            stdout=other,
            stderr=other,
            env={**os.environ, "TERM": "xterm", "XDG_STATE_HOME": str(tmp_path)},
        )
        seen = bytearray()

        def type_after(prompt, line):
            def has_prompt():
                if select.select([terminal], [], [], 0.1)[0]:
                    seen.extend(os.read(terminal, 10_000))
                return prompt in seen

            eventually(has_prompt, f"no {prompt} in the terminal", 60)
            del seen[: seen.index(prompt) + len(prompt)]
            os.write(terminal, line)

        try:
            type_after(b"> ", b"select 'Ada' AS name,\r")
            type_after(b"...> ", b"12 AS n;\r")
            type_after(b"name | n\r\n-----+---\r\nAda  | 12\r\n(1 row)", b"")
            type_after(b"> ", b"sql SELECT sum(a.value % 7 * b.value) FROM range(3000000) a, range(3000000) b\r")
            type_after(b"Ctrl-C cancels the query", b"")
        finally:
            shell.kill()
            shell.wait()
            os.close(terminal)
            os.close(other)


@scenario(only_marline=True)
def no_file_of_a_directory_counts_twice(tmp_path):
    text = b"id,v\n1,5\n"
    (tmp_path / "logs").mkdir()
    (tmp_path / "logs/a.csv").write_bytes(text)
    (tmp_path / "logs/latest.csv").symlink_to("a.csv")
    with sql_cluster(tmp_path, nodes=1, shards=1) as cluster:
        [node] = cluster.nodes
        for table in ("'logs/'", "'logs/*.csv'", "read_csv(['logs/a.csv', 'logs/*'])"):
            equal(rows(ask(node, f"SELECT sum(v) FROM {table}")), [[5]], table)
        (tmp_path / "logs/a.csv.gz").write_bytes(gzip.compress(text))
        for table in ("'logs/'", "'logs/a*'", "read_csv(['logs/a.csv', 'logs/*'])"):
            fails(node, f"SELECT sum(v) FROM {table}", "logs/a.csv.gz may be a copy of logs/a.csv")
        equal(rows(ask(node, "SELECT sum(v) FROM 'logs/*.csv'")), [[5]])
        equal(rows(ask(node, "SELECT sum(v) FROM read_csv(['logs/a.csv', 'logs/a.csv.gz'])")), [[10]])
        (tmp_path / "logs/a.csv.xz").write_bytes(lzma.compress(text))
        fails(node, "SELECT sum(v) FROM 'logs/*z'", "logs/a.csv.xz may be a copy of logs/a.csv.gz")
