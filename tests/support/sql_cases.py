"""Tables of SQL cases: a file, a query, and the expected result or error."""

import json
import re

from support.harness import check
from support.resp import ErrorReply

# Rows and bytes after which the engine takes the types from a sample.
SAMPLE_ROWS, EXAMINED_BYTES = 1000, 1 << 20


class Error(str):
    """A part of the expected error."""


AS_TEXT = Error("would be compared as text")
TOTALS = Error("totals='skip'")


def result(node, query):
    """The rows of a query as values of JSON, or its error."""
    reply = node.call("SQL", f"AS JSON {query}")
    if isinstance(reply, ErrorReply):
        return Error(reply)
    return [list(json.loads(line).values()) for line in reply.splitlines()]


def check_cases(node, home, cases):
    wrong = []
    for name, contents, queries in cases:
        (home / name).parent.mkdir(parents=True, exist_ok=True)
        (home / name).write_bytes(contents.encode() if isinstance(contents, str) else contents)
        for query, expected in queries.items():
            query = re.sub(r"\bF\b", f"'{name}'", query)
            found = result(node, query)
            is_right = (
                isinstance(found, Error) and expected in found if isinstance(expected, Error) else found == expected
            )
            if not is_right:
                wrong.append(f"{query}: {str(found)[:300]}, expected {expected}")
    check(not wrong, "\n".join(wrong))


def late(name, first, row, last, queries):
    """A file whose last row follows a sample of equal rows. Its column or field p only makes it long."""
    padding = "p" * (EXAMINED_BYTES // SAMPLE_ROWS)
    return name, first + (row * (SAMPLE_ROWS + 10) + last).replace("P", padding), queries
