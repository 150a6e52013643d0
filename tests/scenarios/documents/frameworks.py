"""Libraries that need JSON and search, unchanged: on a node, and through the balancer of a spread cluster.

Their programs are in apps/, and run in the environments of `scripts/install frameworks`.
"""

import random
import re
import tempfile

from support import moves
from support.balancer import balanced_cluster
from support.frameworks import APPS, installed, python
from support.harness import check, contains, equal, run, scenario
from support.programs import worker
from support.server import ROOT, Server, eventually


def url(target):
    return f"redis://127.0.0.1:{target.port}"


def run_on(target, command):
    with tempfile.TemporaryDirectory() as home:
        run(*command, url(target), cwd=home, timeout=150)


def run_everywhere(command):
    with Server(data="data") as node:
        run_on(node, command)
    with balanced_cluster() as (cluster, balancer):
        moves.move(cluster.nodes[0], "SPREAD", "", "FORCE")
        run_on(balancer, command)
        cluster.wait_until_equal()


@scenario(only_marline=True, seconds=300)
def langgraph_resumes_from_checkpoints_and_searches_its_store():
    run_everywhere(python("with_langgraph.py"))


@scenario(only_marline=True, seconds=300)
def redisvl_queries_indexes_caches_and_routes():
    run_everywhere(python("with_redisvl.py"))


@scenario(only_marline=True, seconds=300)
def langchain_finds_documents_messages_and_cached_answers():
    run_everywhere(python("with_langchain.py"))


@scenario(only_marline=True, seconds=300)
def llamaindex_answers_from_its_documents():
    run_everywhere(python("with_llamaindex.py", "llamaindex"))


@scenario(only_marline=True, seconds=300)
def mem0_finds_the_memories_of_each_user():
    run_everywhere(python("with_mem0.py", "mem0"))


@scenario(only_marline=True, seconds=300)
def redis_om_for_python_finds_its_models():
    run_everywhere(python("with_redis_om.py"))


@scenario(only_marline=True, seconds=300)
def redis_om_for_node_finds_its_entities():
    run_everywhere(["env", f"NODE_PATH={installed('node_modules')}", "node", APPS / "with_redis_om.cjs"])


@scenario(only_marline=True, seconds=300)
def the_example_of_the_guide_searches_the_manual_by_meaning(server):
    """It downloads its model once, into the user's cache."""
    (_, program) = re.findall(r"```python\n(.*?)```", (ROOT / "docs/documents.md").read_text(), re.DOTALL)
    command = installed("vectors") / "bin/python", "-c", program.replace("8001", str(server.port))
    for question, page in (
        ("Can a thief read my stolen disk?", "encryption"),
        ("Move to a newer version", "upgrading"),
    ):
        contains(run("env", "DO_NOT_TRACK=1", *command, question, cwd=ROOT, timeout=600), f"docs/{page}.md")


@scenario(only_marline=True, counts_writes=True, seconds=600)
def a_langgraph_agent_loses_no_checkpoint_over_kills(request, tmp_path):
    """There are two kills for each of --cycles. After half of them, a spread of all keys begins."""
    agent, log, stop = python("langgraph_agent.py"), tmp_path / "log", tmp_path / "stop"
    cycles = request.config.option.cycles

    def lines(word):
        text = log.read_text()
        check("Traceback" not in text, "the agent has failed")
        return [line for line in text.splitlines() if line.startswith(word)]

    def wait_for_steps():
        goal = len(lines("step")) + 3
        eventually(lambda: len(lines("step")) >= goal, "the agent makes no step", 60)

    with balanced_cluster() as (cluster, balancer):
        with worker(*agent, "run", stop, url(balancer), log=log):
            for number in range(2 * cycles):
                wait_for_steps()
                if number == cycles:
                    moves.request(cluster.nodes[0], "SPREAD", "", "FORCE")
                victim = random.choice(cluster.nodes) if number > cycles else cluster.leader_of("0")
                victim.kill()
                wait_for_steps()
                victim.start()
                cluster.wait_until_ready()
            stop.touch()
            eventually(lambda: lines("stopped"), "the agent does not stop", 60)
        equal(len(lines("step")), len(set(lines("step"))), "executed steps")
        moves.wait_for_moves(cluster.nodes[0])
        check(len(moves.keys_by_shard(cluster)) > 1, "the checkpoints are in one shard")
        for node in cluster.nodes:
            node.kill()
        for node in cluster.nodes:
            node.launch()
        cluster.wait_until_ready()
        run_on(cluster.nodes[0], [*agent, "verify", len(lines("completed"))])
        cluster.wait_until_equal()
        return f"{len(lines('step'))} steps over {2 * cycles} kills"
