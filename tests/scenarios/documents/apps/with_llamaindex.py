"""LlamaIndex's retriever and query engine on its vector store."""

import redis
from corpus import APPLES, FROGS, TEXTS, URL, WHALES, embed
from llama_index.core import Document, MockEmbedding, Settings, StorageContext, VectorStoreIndex
from llama_index.core.llms import MockLLM
from llama_index.core.node_parser import TokenTextSplitter
from llama_index.core.vector_stores import MetadataFilter, MetadataFilters
from llama_index.vector_stores.redis import RedisVectorStore

from support.harness import contains, equal


class Words(MockEmbedding):
    def _get_text_embedding(self, text):
        return embed(text) * 24

    def _get_query_embedding(self, query):
        return self._get_text_embedding(query)


def found(question, **options):
    return [it.text for it in index.as_retriever(**options).retrieve(question)]


# The default schema has 1,536 dimensions. The model returns its prompt.
Settings.embed_model, Settings.llm, Settings.tokenizer = Words(embed_dim=1536), MockLLM(), str.split
VectorStoreIndex.from_documents(
    [Document(id_=f"d-{number}", text=text) for number, text in enumerate(TEXTS)],
    StorageContext.from_defaults(vector_store=RedisVectorStore(redis_url=URL, overwrite=True)),
    transformations=[TokenTextSplitter()],
)
store = RedisVectorStore(redis_url=URL)
index = VectorStoreIndex.from_vector_store(store, transformations=[TokenTextSplitter()])
equal(found("blue whales", similarity_top_k=1), [WHALES])
equal(found("blue whales", filters=MetadataFilters(filters=[MetadataFilter(key="doc_id", value="d-2")])), [FROGS])
contains(str(index.as_query_engine(similarity_top_k=1).query("red apples")), APPLES)
index.delete_ref_doc("d-1")
equal(found("red apples", similarity_top_k=3), [APPLES, FROGS])
store.delete_index()
equal(redis.from_url(URL).dbsize(), 0)
