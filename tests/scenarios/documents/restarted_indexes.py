"""Searches go on while a restarted node builds its indexes."""

from support.cluster import Cluster
from support.deployment import expect, info, pipeline
from support.harness import check, equal, run, scenario
from support.server import eventually, marline_binary

COUNT = 100_000
CREATE = "FT.CREATE docs PREFIX 1 d: SCHEMA n NUMERIC t TEXT"


def fill(client):
    for start in range(0, COUNT, 2000):
        texts = ((it, " ".join(f"w{it * step % 99_991}" for step in range(1, 40))) for it in range(start, start + 2000))
        equal(set(pipeline(client, *(("HSET", f"d:{it}", "n", it, "t", text) for it, text in texts))), {2})


def is_built(node):
    """Asks for the present state: the figures in INFO are sampled."""
    return info(node, "search")["marline_search_behind_leader"] == "0"


@scenario(only_marline=True, seconds=600)
def a_restarted_node_is_ready_and_leads_only_with_its_indexes():
    with Cluster() as cluster:
        first = cluster.leader_of("0")
        other = next(it for it in cluster.nodes if it is not first)
        with first.connect(120) as client:
            expect(client, (CREATE, "OK"))
            fill(client)
            expect(client, ("FT.SEARCH docs * LIMIT 0 0 TIMEOUT 100000", [COUNT]))
        first.terminate()
        first.launch()
        first.wait_until_ready()
        eventually(lambda: not is_built(first), "it does not report its build")
        samples = 0
        while True:
            is_ready, leads = info(first)["marline_ready"] == "1", first.shards()["0"]["role"] == "leader"
            if is_built(first):
                break
            equal([is_ready, leads], [False, False], "whether it is ready, and leads")
            equal(other.call("FT.SEARCH", "docs", "@n:[7 7]", "NOCONTENT", timeout=60), [1, b"d:7"])
            samples += 1
        check(samples > 0, "the build was too short for the test")
        eventually(lambda: cluster.leader_of("0") is first, "the leadership has not returned", 60)
        other.terminate()
        other.launch()
        run(marline_binary(), "cli", "-h", first.address, "--cluster", "--wait", 120)
        check(is_built(other), "cli --wait has ended during the build")


@scenario(only_marline=True, seconds=600)
def a_new_index_makes_no_node_unready():
    with Cluster() as cluster, cluster.nodes[0].connect(120) as client:
        fill(client)
        eventually(lambda: all(info(it)["marline_ready"] == "1" for it in cluster.nodes), "a node is not ready")
        expect(client, (CREATE, "OK"))
        while any(info(it, "search")["search_total_num_docs_in_indexes"] != str(COUNT) for it in cluster.nodes):
            equal([info(it)["marline_ready"] for it in cluster.nodes], ["1"] * 3)
