"""LangGraph's checkpointers and its store."""

import asyncio
import operator
from typing import Annotated, TypedDict

from corpus import DIMENSIONS, TEXTS, URL, embed_all
from langgraph.checkpoint.redis import AsyncRedisSaver, RedisSaver, ShallowRedisSaver
from langgraph.graph import START, StateGraph
from langgraph.store.redis import RedisStore
from langgraph.types import Command, interrupt

from support.harness import contains, equal

THREAD = "user-1@example.org é"
CONFIG = {"configurable": {"thread_id": THREAD}}


class State(TypedDict):
    log: Annotated[list, operator.add]


def new_agent(saver):
    steps = [("plan", lambda _: {"log": ["plan"]}), ("ask", lambda _: {"log": [interrupt("go on?")]})]
    return StateGraph(State).add_sequence(steps).add_edge(START, "plan").compile(checkpointer=saver)


def another_saver_resumes_after_an_interrupt(kind):
    ttl = {"default_ttl": 60, "refresh_on_read": True}
    with kind.from_conn_string(URL, ttl=ttl) as saver:
        saver.setup()
        contains(new_agent(saver).invoke({"log": []}, CONFIG, durability="sync"), "__interrupt__")
    with kind.from_conn_string(URL, ttl=ttl) as saver:
        saver.setup()
        agent = new_agent(saver)
        equal(agent.get_state(CONFIG).next, ("ask",))
        equal(agent.invoke(Command(resume="yes"), CONFIG, durability="sync"), {"log": ["plan", "yes"]})
        if kind is RedisSaver:
            history = list(agent.get_state_history(CONFIG))
            equal([it.metadata["step"] for it in history], [2, 1, 0, -1])
            equal([it.metadata["step"] for it in saver.list(CONFIG, filter={"source": "input"})], [-1])
            equal([it.metadata["step"] for it in saver.list(CONFIG, limit=2)], [2, 1])
            equal(agent.get_state(history[1].config).values, {"log": ["plan"]})
        saver.delete_thread(THREAD)
        equal(list(saver.list(CONFIG)), [])


async def concurrent_conversations_stay_apart():
    async def converse(agent, name):
        config = {"configurable": {"thread_id": name}}
        await agent.ainvoke({"log": [name]}, config)
        equal(await agent.ainvoke(Command(resume="yes"), config), {"log": [name, "plan", "yes"]})
        equal([it.metadata["step"] async for it in agent.aget_state_history(config)], [2, 1, 0, -1])

    async with AsyncRedisSaver.from_conn_string(URL) as saver:
        await asyncio.gather(*(converse(new_agent(saver), f"thread-{number}") for number in range(5)))


def the_store_finds_items_by_namespace_value_and_meaning():
    with RedisStore.from_conn_string(URL, index={"dims": DIMENSIONS, "embed": embed_all, "fields": ["text"]}) as store:
        store.setup()
        user = ("users", "u-1")
        for number, text in enumerate(TEXTS):
            store.put(user, f"k-{number}", {"text": text, "n": number})
        store.put(("other",), "k", {"text": "blue whales"})
        equal(sorted(it.key for it in store.search(("users",))), ["k-0", "k-1", "k-2"])
        equal(store.search(user, query="blue whales", limit=2)[0].key, "k-1")
        equal([it.key for it in store.search(user, filter={"n": 2})], ["k-2"])
        equal(len(store.list_namespaces()), 2)
        store.put(user, "k-1", {"text": "new"})
        equal(store.get(user, "k-1").value, {"text": "new"})
        store.delete(user, "k-1")
        equal(store.get(user, "k-1"), None)


another_saver_resumes_after_an_interrupt(RedisSaver)
another_saver_resumes_after_an_interrupt(ShallowRedisSaver)
asyncio.run(concurrent_conversations_stay_apart())
the_store_finds_items_by_namespace_value_and_meaning()
