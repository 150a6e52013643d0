"""An agent that saves a checkpoint before each step. Its client repeats no command, and any error ends it.

langgraph_agent.py run FILE URL         runs one conversation after another, until FILE exists
langgraph_agent.py verify COUNT URL     checks that so many conversations have all of their checkpoints
"""

import operator
import os
import sys
from typing import Annotated, TypedDict

import redis
from corpus import URL
from langgraph.checkpoint.redis import RedisSaver
from langgraph.graph import END, START, StateGraph
from redis.backoff import NoBackoff
from redis.retry import Retry

from support.harness import equal

STEPS = 10


class State(TypedDict):
    steps: Annotated[list, operator.add]


def thread(name):
    return {"configurable": {"thread_id": str(name)}}


def check_history(name, steps):
    """A search finds the checkpoint of the input, of the start, and of each step so far."""
    history = sorted(saver.list(thread(name)), key=lambda it: it.metadata["step"])
    equal([it.metadata["step"] for it in history], list(range(-1, steps + 1)), f"checkpoints of {name}")
    states = [it.checkpoint["channel_values"]["steps"] for it in history[1:]]
    equal(states, [list(range(count)) for count in range(steps + 1)], f"states of {name}")


def step(state, config):
    name, number = config["configurable"]["thread_id"], len(state["steps"])
    if number % 3 == 1:
        check_history(name, number)
    print("step", name, number, flush=True)
    return {"steps": [number]}


saver = RedisSaver(redis_client=redis.from_url(URL, socket_timeout=120, retry=Retry(NoBackoff(), 0)))
graph = StateGraph(State).add_node(step).add_edge(START, "step")
graph.add_conditional_edges("step", lambda state: END if len(state["steps"]) == STEPS else "step")
agent = graph.compile(checkpointer=saver)

if sys.argv[1] == "run":
    saver.setup()
    name = 0
    while not os.path.exists(sys.argv[2]):
        agent.invoke({"steps": []}, thread(name), durability="sync")
        print("completed", name, flush=True)
        name += 1
    print("stopped", flush=True)
else:
    for name in range(int(sys.argv[2])):
        check_history(name, STEPS)
        equal(agent.get_state(thread(name)).values, {"steps": list(range(STEPS))})
