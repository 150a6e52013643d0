"""Conversations whose checkpoints have all messages so far, as those of a chat agent do.

langgraph_history.py write COUNT URL    runs so many conversations
langgraph_history.py verify COUNT URL   checks their last states and some histories, and continues some of them
"""

import operator
import random
import sys
from typing import Annotated, TypedDict

from corpus import URL
from langgraph.checkpoint.redis import RedisSaver
from langgraph.graph import END, START, StateGraph

from support.harness import equal

STEPS = 8
MESSAGE_BYTES = 2_000


class State(TypedDict):
    messages: Annotated[list, operator.add]


def thread(name):
    return {"configurable": {"thread_id": str(name)}}


def message(name, number):
    return random.Random(f"{name} {number}").randbytes(MESSAGE_BYTES // 2).hex()


def step(state, config):
    return {"messages": [message(config["configurable"]["thread_id"], len(state["messages"]))]}


def verify(name):
    messages = [message(name, it) for it in range(STEPS)]
    equal(agent.get_state(thread(name)).values, {"messages": messages}, f"state of {name}")
    if name % 20 == 0:
        history = sorted(saver.list(thread(name)), key=lambda it: it.metadata["step"])
        states = [it.checkpoint["channel_values"]["messages"] for it in history[1:]]
        equal(states, [messages[:count] for count in range(STEPS + 1)], f"history of {name}")
        continued = agent.invoke({"messages": []}, thread(name), durability="sync")
        equal(continued, {"messages": [*messages, message(name, STEPS)]}, f"next state of {name}")


with RedisSaver.from_conn_string(URL) as saver:
    graph = StateGraph(State).add_node(step).add_edge(START, "step")
    graph.add_conditional_edges("step", lambda state: END if len(state["messages"]) >= STEPS else "step")
    agent = graph.compile(checkpointer=saver)
    saver.setup()
    for name in range(int(sys.argv[2])):
        if sys.argv[1] == "write":
            agent.invoke({"messages": []}, thread(name), durability="sync")
        else:
            verify(name)
