"""Cells of CSV have the same values whichever way the reader takes for them."""

import decimal
import random

from support.harness import equal, scenario
from support.sql import ask, fails, rows, sql_cluster


def number(draw):
    fraction = "".join(draw.choices("0123456789", k=draw.randrange(5)))
    return f"{draw.choice(['', '-'])}{draw.randrange(10 ** draw.randrange(12))}{'.' * bool(fraction)}{fraction}"


@scenario(only_marline=True, quick=True)
def numbers_and_dates_keep_their_values_at_any_position_in_a_row(tmp_path):
    draw = random.Random(1)
    numbers = ["0", "-0.00", "0.0001", "99999999999.9999", "-99999999999", *(number(draw) for _ in range(400))]
    days = [f"{draw.randrange(1, 10_000):04}-{draw.randrange(1, 13):02}-{draw.randrange(1, 29):02}" for _ in numbers]
    lines = [
        f'{at},{"x" * (at % 140)},{it},{it},{day},"a,{at}",{-at}\n'
        for at, (it, day) in enumerate(zip(numbers, days, strict=True))
    ]
    (tmp_path / "values.csv").write_text("id,filler,exact,near,day,note,negative\n" + "".join(lines))
    (tmp_path / "large.csv").write_text("x\n99.99\n100\n")
    with sql_cluster(tmp_path, nodes=1, shards=1) as cluster:
        node = cluster.nodes[0]
        types = "id INT, filler VARCHAR, exact DECIMAL(15,4), near DOUBLE, day DATE, note VARCHAR, negative INT"
        node.call("TABLE", f"ADD cells 'values.csv' ({types})")
        found = rows(ask(node, "SELECT exact::VARCHAR, near, day, note, negative FROM cells ORDER BY id"))
        equal(
            [[decimal.Decimal(exact), float(near), *others] for exact, near, *others in found],
            [[decimal.Decimal(it), float(it), days[at], f"a,{at}", -at] for at, it in enumerate(numbers)],
        )
        node.call("TABLE", "ADD large 'large.csv' (x DECIMAL(4,2))")
        fails(node, "SELECT x FROM large", "'100' in the column x is not of the type")
