"""Random rows and queries with subqueries, set operations, NULLs and casts, in the SQL of both Marline and DuckDB."""

import itertools
import random

COLUMNS = {"id": "BIGINT", "a": "BIGINT", "b": "BIGINT", "s": "VARCHAR", "d": "DATE"}
WORDS = ["ash", "elm", "oak"]
DAYS = ["2025-12-31", "2026-01-15", "2026-03-25"]
COMPARISONS = ["=", "<>", "<", "<=", ">", ">="]


class Generator(random.Random):
    """Its queries read the tables {t} and {u}, which have COLUMNS."""

    def __init__(self, seed):
        super().__init__(seed)
        self.aliases = (f"r{it}" for it in itertools.count())

    def rows(self, count):
        """The first row has all values, so that each column has its type."""
        choices = (range(4), range(-1, 12, 3), WORDS, DAYS)
        return [
            [at, *(None if at and self.random() < 0.25 else self.choice(it) for it in choices)] for at in range(count)
        ]

    def table(self):
        alias = next(self.aliases)
        return f"{self.choice(['{t}', '{u}'])} {alias}", alias

    def number(self, row):
        column, constant = f"{row}.{self.choice('ab')}", self.randrange(4)
        return self.choice(
            [
                *[column] * 7,
                f"{row}.id",
                f"({column} + {constant})",
                f"coalesce({column}, {constant})",
                f"nullif({column}, {constant})",
                f"{column}::VARCHAR::BIGINT",
                f"month({row}.d)",
                f"CASE WHEN {row}.s = 'elm' THEN {column} END",
            ]
        )

    def simple(self, row):
        values = ", ".join(self.sample(["0", "1", "2", "3", "5", "NULL"], self.randint(1, 4)))
        number, compare, negation = self.number(row), self.choice(COMPARISONS), self.choice(["", "NOT "])
        return self.choice(
            [
                f"{number} {compare} {self.randrange(5)}",
                f"{number} {compare} {self.number(row)}",
                f"{number} IS {negation}NULL",
                f"({number} IS {negation}DISTINCT FROM {self.number(row)})",
                f"{number} {negation}IN ({values})",
                f"{number} {negation}BETWEEN 1 AND {self.number(row)}",
                f"{number}::VARCHAR {compare} '2'",
                f"{row}.s {compare} '{self.choice(WORDS)}'",
                f"{row}.d {compare} '{self.choice(DAYS)}'",
                f"{row}.d::VARCHAR {negation}LIKE '2026-%'",
            ]
        )

    def with_subquery(self, row):
        table, inner = self.table()
        link = f"{inner}.{(column := self.choice('abs'))} = {row}.{column}"
        rest = f"FROM {table} WHERE " + self.choice(
            ["true", link, self.simple(inner), f"{link} AND {self.simple(inner)}"]
        )
        groups = self.choice(["", f"GROUP BY {inner}.s"])
        number, compare, negation = self.number(row), self.choice(COMPARISONS), self.choice(["", "NOT "])
        return self.choice(
            [
                *[f"{number} {negation}IN (SELECT {self.choice(['', 'DISTINCT '])}{self.number(inner)} {rest})"] * 2,
                f"{number} {negation}IN (SELECT {self.aggregate(inner)} {rest})",
                f"{number} {compare} {self.choice(['ANY', 'ALL'])} (SELECT {self.number(inner)} {rest})",
                f"{number} {compare} (SELECT {self.aggregate(inner)} {rest})",
                f"{number} {compare} (SELECT {self.aggregate(inner)} {rest} HAVING count(*) {compare} 1)",
                f"{negation}EXISTS (SELECT 1 {rest})",
                f"{negation}EXISTS (SELECT count(*) {rest} {groups} HAVING count(*) {compare} 1)",
            ]
        )

    def condition(self, row, depth=2):
        if depth == 0 or self.random() < 0.4:
            return self.choice([self.simple, self.with_subquery])(row)
        one, other = self.condition(row, depth - 1), self.condition(row, depth - 1)
        return self.choice([f"({one} AND {other})", f"({one} OR {other})", f"NOT ({one})", f"(({one}) IS NULL)"])

    def aggregate(self, row):
        function = self.choice(["count(", "count(DISTINCT ", "sum(", "min(", "max("])
        return f"{function}{self.number(row)})"

    def filtered(self):
        table, row = self.table()
        return f"SELECT {self.number(row)} AS x, {self.number(row)} AS y FROM {table} WHERE {self.condition(row)}"

    def joined(self):
        (one, left), (other, right) = self.table(), self.table()
        kind, compare = (
            self.choice(["INNER", "LEFT", "RIGHT", "FULL"]),
            self.choice(["=", "=", "<", "IS NOT DISTINCT FROM"]),
        )
        on, where = (self.choice(["true", self.simple(left), self.simple(right)]) for _ in range(2))
        return (
            f"SELECT {self.number(left)} AS x, {self.number(right)} AS y FROM {one} {kind} JOIN {other} "
            f"ON ({self.number(left)} {compare} {self.number(right)}) AND {on} WHERE {where}"
        )

    def grouped(self):
        table, row = self.table()
        groups = self.choice([f"{row}.a", f"ROLLUP ({row}.a)", f"{row}.a, {row}.s", f"CUBE ({row}.a, {row}.s)"])
        return (
            f"SELECT {row}.a AS x, {self.aggregate(row)} AS y FROM {table} WHERE {self.simple(row)} GROUP BY {groups}"
        )

    def query(self, depth=2):
        """A query with the columns x and y."""
        if depth == 0 or self.random() < 0.3:
            return self.choice([self.filtered, self.filtered, self.joined, self.grouped])()
        inner = f"({self.query(depth - 1)})"
        rows = f"FROM {inner} {next(self.aliases)}"
        operation = self.choice(["UNION", "EXCEPT", "INTERSECT"]) + self.choice(["", " ALL"])
        order, limit = f"{self.choice(['ASC', 'DESC'])} NULLS {self.choice(['FIRST', 'LAST'])}", self.randint(1, 4)
        return self.choice(
            [
                *[f"{inner} {operation} ({self.query(depth - 1)})"] * 4,
                f"SELECT DISTINCT x, y {rows} ORDER BY x {order}, y {order} LIMIT {limit} OFFSET {self.randrange(2)}",
                f"SELECT x, 0 AS y FROM (SELECT DISTINCT x {rows} ORDER BY x {order} LIMIT {limit})",
                f"SELECT 0 AS x, y FROM (SELECT max(y) AS y {rows} GROUP BY x ORDER BY 1 {order} LIMIT {limit})",
                f"SELECT x, count(y) OVER (ORDER BY x {order}) AS y {rows}",
                f"SELECT x, y {rows} WHERE {self.choice(['x IS NULL', 'x > 0', 'x = y', 'y IS NOT NULL'])}",
            ]
        )
