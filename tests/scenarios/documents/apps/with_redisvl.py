"""RedisVL's indexes, semantic cache, router and message history."""

import array

from corpus import APPLES, DIMENSIONS, FROGS, TEXTS, URL, WHALES, embed
from redisvl import query
from redisvl.extensions.cache.llm import SemanticCache
from redisvl.extensions.message_history import SemanticMessageHistory
from redisvl.extensions.router import Route, SemanticRouter
from redisvl.index import SearchIndex
from redisvl.query.filter import Geo, GeoRadius, Num, Tag, Text
from redisvl.utils.vectorize import CustomVectorizer

from support.harness import equal

FIELDS = [
    {"name": "text", "type": "text"},
    {"name": "tag", "type": "tag"},
    {"name": "n", "type": "numeric"},
    {"name": "place", "type": "geo"},
    {"name": "v", "type": "vector", "attrs": {"dims": DIMENSIONS, "algorithm": "hnsw", "distance_metric": "cosine"}},
]
FILTERS = [
    (Tag("tag") == "a-1 b", [1]),
    (Tag("tag") != "a-1 b", [0, 2]),
    (Num("n") > 0, [1, 2]),
    (Text("text") % "wha*", [1]),
    ((Text("text") == "red apples") | (Num("n") == 2), [0, 2]),
    (Geo("place") == GeoRadius(0, 0, 120, "km"), [0, 1]),
]
HYBRID_OPTIONS = [
    {},
    {"vector_search_method": "KNN", "filter_expression": "@n:[1 2]"},
    {"vector_search_method": "RANGE", "range_radius": 0.2},
    {"yield_text_score_as": "a", "yield_vsim_score_as": "b", "yield_combined_score_as": "c"},
]
SEMANTIC = {"vectorizer": CustomVectorizer(embed), "redis_url": URL}


def an_index_answers_each_kind_of_query(storage):
    def document(n, text):
        vector = embed(text) if storage == "json" else array.array("f", embed(text)).tobytes()
        return {"text": text, "tag": f"a-{n} b", "n": n, "place": f"{n},0", "v": vector}

    def found(kind, *arguments, **options):
        return [int(it["n"]) for it in index.query(kind(*arguments, return_fields=["n"], **options))]

    schema = {"index": {"name": storage, "prefix": storage, "storage_type": storage}, "fields": FIELDS}
    index, vector = SearchIndex.from_dict(schema, redis_url=URL), embed(WHALES)
    index.create(overwrite=True)
    index.load([document(*it) for it in enumerate(TEXTS)], id_field="n")
    for condition, numbers in FILTERS:
        equal(found(query.FilterQuery, condition, sort_by="n"), numbers, condition)
        equal(index.query(query.CountQuery(condition)), len(numbers), condition)
        equal(sorted(found(query.VectorQuery, vector, "v", filter_expression=condition, ef_runtime=20)), numbers)
    equal(found(query.VectorRangeQuery, vector, "v", distance_threshold=0.1), [1])
    equal(found(query.TextQuery, "jump", "text", stopwords=None), [2])
    equal(found(query.MultiVectorQuery, [query.Vector(vector=vector, field_name="v")])[0], 1)
    both = "whales", "text", vector, "v"
    equal(found(query.AggregateHybridQuery, *both, stopwords=None)[0], 1)
    for method in ("RRF", "LINEAR"):
        for options in HYBRID_OPTIONS:
            equal(found(query.HybridQuery, *both, combination_method=method, stopwords=None, **options)[0], 1, options)
    equal([len(page) for page in index.paginate(query.FilterQuery(return_fields=["n"]), 2)], [2, 1])
    existing = SearchIndex.from_existing(storage, redis_url=URL).schema
    equal([existing.field_names, existing.fields["v"].attrs.dims], [index.schema.field_names, DIMENSIONS])
    equal([index.info()["num_docs"], index.clear(), index.info()["num_docs"]], [3, 3, 0])
    index.delete()
    equal(index.exists(), False)


def the_cache_answers_similar_prompts():
    SemanticCache("cache", ttl=3600, **SEMANTIC).store(APPLES, "answer")
    cache = SemanticCache("cache", distance_threshold=0.3, **SEMANTIC)
    equal([it["response"] for it in cache.check("red apples")], ["answer"])
    equal(cache.check(WHALES), [])
    cache.clear()
    equal(cache.check(APPLES), [])


def the_router_chooses_the_nearest_route():
    routes = [Route(name=it.split()[1], references=[it, f"{it} now"], distance_threshold=0.3) for it in TEXTS]
    # The second router finds the index of the first.
    for _ in range(2):
        router = SemanticRouter(name="router", routes=routes, **SEMANTIC)
        equal([router(WHALES).name, router("zzz").name], ["whales", None])
    router.remove_route("whales")
    equal(router.route_many(WHALES), [])


def the_history_keeps_its_order():
    history = SemanticMessageHistory("messages", **SEMANTIC)
    for text in TEXTS:
        history.add_message({"role": "user", "content": text})
    equal(history.get_recent(2, as_text=True), [WHALES, FROGS])
    equal(history.get_relevant(APPLES, as_text=True), [APPLES])
    history.drop()
    equal(history.get_recent(as_text=True), [APPLES, WHALES])
    history.add_messages([{"role": "user", "content": it} for it in "01234567"])
    equal(history.get_recent(8, as_text=True), list("01234567"))


the_cache_answers_similar_prompts()
the_router_chooses_the_nearest_route()
the_history_keeps_its_order()
an_index_answers_each_kind_of_query("hash")
an_index_answers_each_kind_of_query("json")
