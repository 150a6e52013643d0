"""Values that have another meaning than they seem to: the right result, or an error that names the cause."""

import gzip

from support.harness import equal, scenario
from support.sql import ask, fails, rows, sql_cluster
from support.sql_cases import AS_TEXT, TOTALS, Error, check_cases, late

BUFFER_BYTES = 64 << 10
VERSIONS = Error("may have versions")
SWAPPED = Error("resembles its column Unit Price, but is in the place of Quantity")
NAMES = [
    (
        "places.csv",
        "city;Lat;pickup_longitude;people;area\nBerlin;52.520;13.405;3.645;891,7\nBonn;50.737;7.098;1.330;141,1\n",
        {"SELECT max(lat), max(pickup_longitude), max(people), max(area) FROM F": [[52.52, 13.405, 3645, 891.7]]},
    ),
    (
        "versions.csv",
        "appVersion,conversion,release\n1.1,0.1,22.04\n1.10,0.10,22.10\n1.9,0.9,9.10\n",
        {
            "SELECT * FROM F WHERE appVersion = '1.10'": [["1.10", 0.1, 22.1]],
            "SELECT count(DISTINCT appVersion), count(DISTINCT conversion) FROM F": [[3, 2]],
            "SELECT max(appVersion) FROM F": VERSIONS,
            "SELECT count(*) FROM F WHERE appVersion > 1.9": VERSIONS,
            "SELECT appVersion FROM F ORDER BY string_to_array(appVersion, '.')::INT[] DESC LIMIT 1": [["1.10"]],
            "SELECT max(appVersion) FROM read_csv(F, types={'appVersion': 'DOUBLE'})": [[1.9]],
            "SELECT release FROM F ORDER BY release": [[9.1], [22.04], [22.1]],
            "SELECT count(*) FROM F WHERE appVersion IN (1, 1.9)": [[1]],
        },
    ),
    ("gas.csv", "a;Import LNG;share\nA;1.250;1,5\nB;2.980;2,5\n", {'SELECT sum("Import LNG") FROM F': [[4230]]}),
    ("degrees.csv", 'lat_deg,x\n"52,520",1.5\n', {"SELECT max(lat_deg) FROM F": Error("decimal_separator")}),
    ("beams.csv", "cross_section\n0.75\n1.50\n2.5\n", {"SELECT max(cross_section) FROM F": [[2.5]]}),
    ("users.json", '[{"user":{"login":"a"}}]', {"SELECT user.login, f.user.login AS b FROM F f": [["a", "a"]]}),
    ("users.csv", "User,n\nada,1\n", {"SELECT user FROM F WHERE user = 'ada' GROUP BY user": [["ada"]]}),
    *(
        (
            f"renamed-{at}.csv",
            f"{old}\n1,2,3\n",
            {f"SELECT * FROM read_csv(F, columns={dict.fromkeys(new, 'INT')})": [[1, 2, 3]]},
        )
        for at, (old, new) in enumerate(
            [
                ("No,Cust ID,Amt", ("id", "customer", "amount")),
                ("ID,Cust,Amt", ("order_id", "customer_id", "amount")),
                ("Order No,Customer ID,Total", ("id", "customer", "total")),
                ("Date,Value Date,Amount", ("booked", "valuta_date", "amount")),
            ]
        )
    ),
    ("few.csv", "version\n1.5\n2.0\n", {"SELECT max(version) FROM F": [[2]]}),
    late("late.csv", "version,p\n", "1.1,P\n", "1.10,\n", {"SELECT count(DISTINCT version) FROM F": [[2]]}),
    (
        "orders.csv",
        "Unit Price,Quantity\n100,2\n",
        {
            "SELECT price FROM read_csv(F, columns={'qty': 'INT', 'price': 'INT'})": SWAPPED,
            "SELECT n FROM read_csv(F, columns={'n': 'INT', 'unitprice': 'INT'})": SWAPPED,
            "SELECT price FROM read_csv(F, columns={'price': 'INT', 'qty': 'INT'})": [[100]],
        },
    ),
]


def with_totals(name, count, end, pack=bytes):
    total = [[2 * count]] if end.startswith((",", "Total sales")) else TOTALS
    queries = {"SELECT sum(x) FROM F": total, "SELECT count(*) FROM read_csv(F, totals='skip')": [[count]]}
    return (name, pack(("n,x\n" + "a,1\n" * count + end.replace("N", str(count))).encode()), queries)


ENDS = [
    *(
        with_totals(f"end-{number}.csv", 300, end)
        for number, end in enumerate(
            [",N\n", "Total,N\nFigures of 2025,", "Total sales,N\n\nby us,\n", "合計,N", "All,N"]
        )
    ),
    (
        "gap.csv",
        "n,x\n" + "a,1\n" * 300 + ",7\n" + "\n" * 70_000 + "a,1\n" * 300 + "All,607\n",
        {"SELECT sum(x) FROM F": TOTALS},
    ),
    with_totals("long.csv", 300_000, ",N\n"),
    with_totals("labelled.csv", 300_000, "Total,N\n"),
    with_totals("labelled.csv.gz", 2000, "Total,N\n", gzip.compress),
    with_totals("long.csv.gz", 2000, ",N\n", gzip.compress),
    *(
        with_totals(f"edge-{rows}.csv", BUFFER_BYTES // 4 - rows, "Total,N\nFigures of the year 2025,\n")
        for rows in range(2, 12)
    ),
    *(
        (
            f"means-{number}.csv",
            f"n,x,mean\na,10,2\nb,30,4\n{end}\n",
            {"SELECT sum(x) FROM F": total, "SELECT sum(x) FROM read_csv(F, totals='skip')": [[40]]},
        )
        for number, (end, total) in enumerate(
            [(",40,3", [[80]]), ("All,40,$3", TOTALS), ("Total sales,40,EUR", [[80]])]
        )
    ),
    (
        "last.csv",
        "x,n\n10,a\n30,b\n40,Total\n",
        {"SELECT sum(x) FROM F": TOTALS, "SELECT sum(x) FROM F WHERE n <> 'Total'": [[40]]},
    ),
    (
        "joined.csv",
        "n,x\na,9\nn,x\nb,10\n\ufeffn,x\nn,1\n",
        {"SELECT count(*), max(x) FROM F": [[3, 10]], "SELECT sum(x::INT) FROM F WHERE x <> 'x'": [[20]]},
    ),
    (
        "logins.csv",
        "ada,login\nbob,login\nada,login\n",
        {"SELECT count(*) FROM F": Error("header=false"), "SELECT count(*) FROM read_csv(F, header=true)": [[2]]},
    ),
    *(
        (f"ranks-{number}.csv", f"school,rank,x\nOak,1,500\nElm,2,310\n{end}\n", {"SELECT sum(x) FROM F": [[total]]})
        for number, (end, total) in enumerate([("All Saints,3,810", 1620), (",3,420", 1230)])
    ),
    ("other.csv", "n,x\n" + "a,1\n" * 300 + ",7\n", {"SELECT sum(x) FROM F": [[307]]}),
    ("unnamed.csv", "n,x\n" + "a,1\n,0\n" * 300 + ",300\n", {"SELECT sum(x) FROM F": [[600]]}),
]
UNION = "SELECT x, t FROM 'east.jsonl' UNION ALL"
OTHER_PRICES = "SELECT replace(p, ',', '.') AS p FROM './prices.jsonl'"
ORDERS = [
    (
        "digits.jsonl",
        '{"a":"9","zip":"02134","n":"5000"}\n{"a":"8","zip":"94103","n":"7000"}\n',
        {
            "SELECT count(*) FROM F WHERE a < '10'": [[2]],
            "SELECT a FROM F WHERE a BETWEEN '8.5' AND '10'": [["9"]],
            "SELECT count(*) FROM F WHERE n < '10000'": [[2]],
            "SELECT zip FROM F WHERE zip >= '9'": [["94103"]],
            "SELECT zip FROM F WHERE zip BETWEEN '021' AND '099999'": [["02134"]],
            "SELECT n FROM F WHERE n >= '5' AND n < '6'": [["5000"]],
            "SELECT count(*) FROM F WHERE n BETWEEN '0' AND '10000'": [[2]],
        },
    ),
    (
        "days.csv",
        "d,x\n02/01/2027,007\n15/01/2026,10\n31/12/2025,9\n",
        {
            "SELECT * FROM F WHERE d LIKE '%/01/%' ORDER BY 1": [["2026-01-15", "10"], ["2027-01-02", "007"]],
            "SELECT * FROM F WHERE x NOT LIKE '0%' ORDER BY 2": [["2025-12-31", "9"], ["2026-01-15", "10"]],
            "SELECT * FROM (SELECT * FROM F WHERE x NOT LIKE '0%') ORDER BY 2": [
                ["2025-12-31", "9"],
                ["2026-01-15", "10"],
            ],
            "SELECT d FROM F WHERE d LIKE '%/01/%' UNION SELECT NULL ORDER BY 1": [
                ["2026-01-15"],
                ["2027-01-02"],
                [None],
            ],
        },
    ),
    (
        "prices.jsonl",
        '{"n":"a","p":"10.00"}\n{"n":"b","p":"9.50"}\n',
        {
            "WITH c AS (SELECT p, n FROM F) SELECT * FROM c ORDER BY 1 LIMIT 1": [["9.50", "b"]],
            "SELECT *, 1 AS k FROM F ORDER BY 2 LIMIT 1": [["b", "9.50", 1]],
            "SELECT 1 AS k, f.* FROM F f ORDER BY 3 LIMIT 1": [[1, "b", "9.50"]],
            "SELECT * EXCLUDE (n) FROM F ORDER BY 1 LIMIT 1": [["9.50"]],
            "SELECT * REPLACE (n AS p) FROM F ORDER BY 2 LIMIT 1": [["a", "a"]],
            "SELECT * FROM F JOIN F b ON b.n = 'a' ORDER BY 2 LIMIT 1": [["b", "9.50", "a", "10.00"]],
            "SELECT * FROM (FROM F) t(a, b) ORDER BY 2 LIMIT 1": [["b", "9.50"]],
            "SELECT n FROM F WHERE p = 10": [["a"]],
            "SELECT * FROM F a JOIN (SELECT n FROM F) b USING (n) ORDER BY 2 LIMIT 1": [["b", "9.50"]],
            "SELECT * FROM F b JOIN (SELECT n FROM F) a USING (n) ORDER BY 1 LIMIT 1": [["9.50", "b"]],
            "SELECT count(*) FROM (SELECT DISTINCT ON (p) * FROM F ORDER BY 2)": [[2]],
            "SELECT p FROM F UNION ALL SELECT 'Total' ORDER BY 1 DESC LIMIT 1": [["Total"]],
            "SELECT n FROM (SELECT 'c' AS n, '1' AS p UNION ALL BY NAME SELECT p, n FROM F) ORDER BY n LIMIT 1": [
                ["a"]
            ],
            "WITH c(m) AS (SELECT first_value(p) OVER (PARTITION BY n) FROM F) SELECT min(m) FROM c": [["9.50"]],
            "SELECT max(p) FROM (SELECT f.p FROM F f, (SELECT replace(p, '.', ',') AS p FROM F) c)": [["10.00"]],
            f"WITH o AS ({OTHER_PRICES}), j AS (SELECT p FROM F JOIN o USING (p)) SELECT max(p) FROM j": [["10.00"]],
            f"SELECT max(p) FROM F f JOIN ({OTHER_PRICES}) o USING (p)": [["10.00"]],
        },
    ),
    ("tickets.csv", "n,x\na,1 day pass\nb,10 day pass\nc,7 days\n", {"SELECT min(x) FROM F": [["1 day pass"]]}),
    ("zips.csv", "zip\n02134\n", {}),
    (
        "codes.csv",
        "zip\n0150\n",
        {"SELECT zip FROM F UNION SELECT zip FROM 'zips.csv' ORDER BY 1": [["0150"], ["02134"]]},
    ),
    *(
        (f"amounts-{number}.csv", f'n,x\na,"{one}"\nb,"{other}"\n', {"SELECT max(x) FROM F": AS_TEXT})
        for number, (one, other) in enumerate(
            [
                ("R$ 1.200,00", "R$ 95,00"),
                ("9 kg", "10 kg"),
                ("1,23,456.00", "9,500.00"),
                ("2 days 01:00:00", "10 days 00:00:00"),
            ]
        )
    ),
    ("east.jsonl", '{"x":1,"t":"2026-01-01T01:00:00+02:00"}\n', {}),
    ("later.jsonl", '{"x":3,"t":"2026-01-01T03:00:00+02:00"}\n', {}),
    (
        "utc.jsonl",
        '{"x":2,"t":"2025-12-31T23:30:00.5Z","seen":"2025-12-31T23:30:00Z"}\n',
        {
            f"SELECT x FROM ({UNION} SELECT x, t FROM F) ORDER BY t DESC LIMIT 1": [[2]],
            f"{UNION} SELECT x, seen FROM F ORDER BY t LIMIT 1": [[1, "2026-01-01T01:00:00+02:00"]],
            f"{UNION} SELECT x, seen FROM F ORDER BY 2 LIMIT 1": [[1, "2026-01-01T01:00:00+02:00"]],
            f"SELECT max(t) FROM ({UNION} SELECT x, t FROM F)": [["2025-12-31T23:30:00.5Z"]],
            f"SELECT max(t) FROM ({UNION} FROM 'later.jsonl')": [["2026-01-01T03:00:00+02:00"]],
        },
    ),
]
REPLACED = "SELECT replace(x, ',', '.') AS x FROM F"
CONVERSIONS = [
    (
        "replaced.csv",
        "x;y\n1,250;1,5\n2,500;2\n",
        {
            query: [[3.75]]
            for query in (
                f"SELECT sum(c.x::DOUBLE) FROM ({REPLACED}) c",
                f"SELECT sum(z::DOUBLE) FROM ({REPLACED}) c(z)",
                f"WITH c AS ({REPLACED}) SELECT sum(x::DOUBLE) FROM c, (SELECT 1) o",
                f"WITH a AS ({REPLACED}), b AS (FROM a), c AS (SELECT x AS z FROM b) SELECT sum(c.z::DOUBLE) FROM c",
                "SELECT sum(x::DOUBLE) FROM (SELECT * REPLACE (replace(x, ',', '.') AS x) FROM F)",
                "SELECT sum(x::DOUBLE) FROM (SELECT CASE WHEN x LIKE '%,%' THEN replace(x, ',', '.') END AS x FROM F)",
                f"SELECT sum(f.x) FROM F f JOIN ({REPLACED}) c ON c.x = '1.250'",
                f"SELECT sum(x::DOUBLE) FROM ({REPLACED}) c, (SELECT count(*) FROM './replaced.csv' WHERE x LIKE '1%')",
                f"WITH b AS (WITH a AS (SELECT 1) FROM a), a AS ({REPLACED}) SELECT sum(x::DOUBLE) FROM a",
            )
        },
    )
]


@scenario(only_marline=True, seconds=240)
def names_totals_and_unions_reveal_what_values_mean(tmp_path):
    with sql_cluster(tmp_path, nodes=1, shards=1) as cluster:
        check_cases(cluster.nodes[0], tmp_path, NAMES + ENDS + ORDERS + CONVERSIONS)
        ask(cluster.nodes[0], "TABLE ADD t 'prices.jsonl'")
        shadowed = "WITH t AS (SELECT p, n FROM (SELECT * FROM t ORDER BY 1 LIMIT 1)) SELECT n FROM t"
        equal(rows(ask(cluster.nodes[0], shadowed)), [["a"]])
        fails(cluster.nodes[0], "TABLE ADD t 'orders.csv' (amount INT, price INT)", SWAPPED)
