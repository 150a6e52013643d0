"""LangChain's vector store, chat history and caches."""

from corpus import APPLES, FROGS, TEXTS, URL, WHALES, embed, embed_all
from langchain_core.embeddings import Embeddings
from langchain_core.language_models import FakeListLLM
from langchain_redis import RedisCache, RedisChatMessageHistory, RedisConfig, RedisSemanticCache, RedisVectorStore
from redisvl.query.filter import Tag

from support.harness import equal


class Words(Embeddings):
    embed_query, embed_documents = staticmethod(embed), staticmethod(embed_all)


def texts(documents):
    return [it.page_content for it in documents]


def the_store_finds_similar_documents(storage):
    schema = [{"name": "tag", "type": "tag"}]
    config = RedisConfig(index_name=storage, redis_url=URL, storage_type=storage, metadata_schema=schema)
    store = RedisVectorStore(Words(), config=config)
    store.add_texts(TEXTS, [{"tag": it} for it in "xyz"], keys=list("abc"))
    equal(store.similarity_search_with_score("blue whales")[0][0].page_content, WHALES)
    equal(texts(store.similarity_search("whales", filter=Tag("tag") == "z")), [FROGS])
    equal(texts(store.max_marginal_relevance_search("red apples", k=2))[0], APPLES)
    store.delete(["a"])
    equal(texts(store.as_retriever().invoke("green frogs")), [FROGS, WHALES])


def the_history_keeps_its_order():
    for text in TEXTS:
        # In RESP3, this class cannot read the FT.INFO of an existing index. The same holds with Redis.
        history = RedisChatMessageHistory("session-1", redis_url=f"{URL}?protocol=2")
        history.add_user_message(text)
    equal([it.content for it in history.messages], TEXTS)
    equal([it["content"] for it in history.search_messages("whales")], [WHALES])
    history.clear()
    equal(history.messages, [])


def a_cached_prompt_does_not_reach_the_model(cache):
    model = FakeListLLM(responses=["first", "second", "third"], cache=cache)
    equal([model.invoke(it) for it in (APPLES, APPLES, WHALES)], ["first", "first", "second"])
    cache.clear()
    equal(model.invoke(APPLES), "third")


the_store_finds_similar_documents("hash")
the_store_finds_similar_documents("json")
the_history_keeps_its_order()
a_cached_prompt_does_not_reach_the_model(RedisCache(URL))
a_cached_prompt_does_not_reach_the_model(RedisSemanticCache(Words(), URL))
