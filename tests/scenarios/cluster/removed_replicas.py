"""The files of a replica that has moved to another node."""

from support import moves
from support.cluster import Cluster, Node, placed
from support.deployment import info, pipeline
from support.harness import check, equal, run, scenario
from support.server import eventually, marline_binary

SHARDS = 12


def write(node, batches, length=16_384):
    with node.connect(60) as client:
        for _ in range(batches):
            equal(set(pipeline(client, *(("SET", f"k{it}", bytes(length)) for it in range(64)))), {"OK"})


@scenario(only_marline=True, seconds=300)
def a_removed_replica_does_not_keep_the_log_after_a_restart():
    options = ["--snapshot-log-size", "4gb"]
    with Cluster(options, shards=SHARDS) as cluster:
        write(cluster.nodes[0], 2)
        new = placed(Node(4, ("--join", cluster.nodes[0].address, *options)), 4)
        cluster.nodes.append(new)
        # A replica is then removed with entries that it has not applied.
        with moves.repeating(*[lambda _: write(cluster.nodes[0], 4, length=200)] * 6):
            new.start()
            eventually(lambda: info(new)["marline_ready"] == "1", "the new node has no share", 60)
            run(marline_binary(), "cli", "-h", new.address, "--cluster", "--wait", 60)
        givers = [it for it in cluster.nodes[:3] if len(it.shards().keys() - {"meta"}) < SHARDS]
        check(givers, "no replica has moved")
        for node in givers:
            eventually(lambda it=node: info(it, "persistence")["rdb_bgsave_in_progress"] == "0", "it does not save")
            node.kill()
            node.launch()
            cluster.wait_until_ready()
        equal({it.call("CONFIG", "SET", "snapshot-log-size", "16mb") for it in cluster.nodes}, {"OK"})
        write(new, 160)
        for node in givers:
            eventually(lambda it=node: int(info(it, "persistence")["marline_log_segments"]) < 5, "a log is kept", 5)
