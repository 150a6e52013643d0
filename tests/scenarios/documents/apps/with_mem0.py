"""mem0's memories, which it finds by vectors and by words."""

import json
import pathlib
from unittest import mock

import nltk
from corpus import APPLES, DIMENSIONS, FROGS, TEXTS, URL, WHALES, embed, embed_all
from mem0 import Memory

from support.harness import equal

ALICE, BOB = {"user_id": "alice-1"}, {"user_id": "bob@example.org"}


def new_memory():
    """Its model extracts the same facts from every conversation."""
    store = {"redis_url": URL, "collection_name": "memories", "embedding_model_dims": DIMENSIONS}
    model = {"config": {"api_key": "unused"}}
    memory = Memory.from_config(
        {"vector_store": {"provider": "redis", "config": store}, "llm": model, "embedder": model}
    )
    memory.llm = mock.Mock(generate_response=lambda **_: json.dumps({"memory": [{"text": it} for it in TEXTS]}))
    memory.embedding_model = mock.Mock(embed=lambda it, *_: embed(it), embed_batch=lambda it, *_: embed_all(it))
    return memory


def texts(reply):
    return sorted(it["memory"] for it in reply["results"])


# RedisVL would download its stop words for each query.
stop_words = pathlib.Path("corpora/stopwords/english").resolve()
stop_words.parent.mkdir(parents=True)
stop_words.write_text("the\n")
nltk.data.path.append(str(pathlib.Path.cwd()))
nltk.download = mock.Mock()

equal(texts(new_memory().add("a conversation", **ALICE)), sorted(TEXTS))
# Each start drops the index and creates it again.
memory = new_memory()
equal(texts(memory.add("the same facts again", **ALICE)), [])
memory.add("blue whales", infer=False, **BOB)
(best,) = memory.search("the blue whales", filters=ALICE, top_k=1)["results"]
equal(best["memory"], WHALES)
equal([it.payload["data"] for it in memory.vector_store.keyword_search("jump", 1, ALICE)], [FROGS])
memory.update(best["id"], "grey seals dive")
equal(texts(memory.search("grey seals", filters=ALICE, top_k=1)), ["grey seals dive"])
memory.delete(best["id"])
equal(texts(memory.get_all(filters=ALICE)), [FROGS, APPLES])
memory.delete_all(**ALICE)
equal([texts(memory.get_all(filters=it)) for it in (ALICE, BOB)], [[], ["blue whales"]])
