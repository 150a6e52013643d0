"""The documents and queries of `scripts/bench search`, and their index in tantivy."""

import dataclasses
import functools
import importlib
import itertools
import json
import math
import random
from typing import Any

from bench_applications import Command

# isort: split
from support.harness import check, equal

# Only scripts/bench installs it, so mypy must not look for it.
tantivy = importlib.import_module("tantivy")

VOCABULARY, CATEGORIES, DOCUMENTS_PER_OWNER, PRICE_MAX = 50_000, 20, 20, 1_000_000
# Tantivy rounds the lengths of longer texts, which would change their scores.
WORDS_MIN, WORDS_MAX = 10, 40
ROWS, QUERIES_PER_KIND, SCORE_TOLERANCE = 10, 10, 1e-4
CREATE = (
    "FT.CREATE index ON JSON PREFIX 1 doc: STOPWORDS 0 SCHEMA $.text AS text TEXT NOSTEM "
    "$.category AS category TAG $.owner AS owner TAG $.price AS price NUMERIC SORTABLE"
)
SELECTIVE = f"a tag of {DOCUMENTS_PER_OWNER} documents, sorted"
# The number of matches, and the price or score of the best ones by their ids.
Result = tuple[int, dict[int, float]]


@functools.cache
def documents(count: int) -> list[str]:
    """JSON texts. By Zipf's law, the word `wN` has a frequency of 1 / N."""
    rng, ranks = random.Random(1), range(1, VOCABULARY + 1)
    words, weights = [f"w{rank}" for rank in ranks], list(itertools.accumulate(1 / rank for rank in ranks))
    return [
        json.dumps(
            {
                "id": number,
                "text": " ".join(rng.choices(words, cum_weights=weights, k=rng.randint(WORDS_MIN, WORDS_MAX))),
                "category": f"c{rng.randrange(CATEGORIES)}",
                "owner": f"o{number % (count // DOCUMENTS_PER_OWNER)}",
                "price": rng.randrange(PRICE_MAX),
            }
        )
        for number in range(count)
    ]


@dataclasses.dataclass
class Query:
    """A query in both syntaxes. Its matches are sorted by price, or else ranked by BM25."""

    marline: str
    tantivy: str
    is_sorted: bool = False

    def command(self) -> Command:
        order = ("SORTBY", "price", "DESC", "WITHSORTKEYS") if self.is_sorted else ("SCORER", "BM25STD", "WITHSCORES")
        return ("FT.SEARCH", "index", self.marline, "NOCONTENT", *order, "LIMIT", 0, ROWS, "DIALECT", 2)


def queries_of(number: int) -> dict[str, Query]:
    tag, low = f"c{number}", number * PRICE_MAX // 20
    high, common, medium, rare = low + PRICE_MAX // 2, f"w{10 + number}", f"w{50 + number}", f"w{1000 + number}"
    return {
        SELECTIVE: Query(f"@owner:{{o{number}}}", f"owner:o{number}", True),
        "a tag of 5 %, sorted": Query(f"@category:{{{tag}}}", f"category:{tag}", True),
        "that tag and a range of 50 %, sorted": Query(
            f"@category:{{{tag}}} @price:[{low} {high}]", f"+category:{tag} +price:[{low} TO {high}]", True
        ),
        "BM25, a rare word": Query(rare, rare),
        "BM25, a common word": Query(common, common),
        "BM25, both of two words": Query(f"{common} {medium}", f"+{common} +{medium}"),
        "BM25, any of three words": Query(f"{common}|{medium}|{rare}", f"{common} {medium} {rare}"),
    }


QUERIES = {kind: [queries_of(number)[kind] for number in range(QUERIES_PER_KIND)] for kind in queries_of(0)}


class Tantivy:
    """An index in the memory of this process. Like Marline's, it has the positions of words."""

    def __init__(self, texts: list[str]) -> None:
        schema = tantivy.SchemaBuilder()
        schema.add_text_field("text")
        for name in ("category", "owner"):
            schema.add_text_field(name, tokenizer_name="raw", index_option="basic")
        schema.add_unsigned_field("id", fast=True)
        schema.add_unsigned_field("price", indexed=True, fast=True)
        self.index = tantivy.Index(schema.build())
        writer = self.index.writer(heap_size=1 << 30, num_threads=1)
        for text in texts:
            writer.add_json(text)
        writer.commit()
        writer.wait_merging_threads()
        self.index.reload()
        self.searcher = self.index.searcher()

    def search(self, query: Query, counts: bool = True) -> Result:
        parsed = self.index.parse_query(query.tantivy, ["text"])
        found = self.searcher.search(parsed, ROWS, counts, "price" if query.is_sorted else None)
        hits = found.hits
        ids = self.searcher.fast_field_values("id", [address for _, address in hits])
        return found.count, {number: value for number, (value, _) in zip(ids, hits, strict=True)}


def result_of(reply: Any) -> Result:
    check(isinstance(reply, list), reply)
    rows = zip(reply[1::2], reply[2::2], strict=True)
    return reply[0], {int(key.removeprefix(b"doc:")): float(value.removeprefix(b"#")) for key, value in rows}


def check_equivalent(query: Query, result: Result, expected: Result) -> None:
    """Totals, prices and scores must agree. So must the documents, unless they tie with the last row."""
    (total, rows), (expected_total, expected_rows) = result, expected
    equal((total, len(rows)), (expected_total, len(expected_rows)), f"matches and rows of {query.marline}")
    tolerance = 0 if query.is_sorted else SCORE_TOLERANCE
    for (number, value), of_rank in zip(rows.items(), expected_rows.values(), strict=True):
        for other in (of_rank, expected_rows.get(number, min(expected_rows.values()))):
            check(math.isclose(value, other, rel_tol=tolerance), f"{query.marline}: {rows}, expected {expected_rows}")
