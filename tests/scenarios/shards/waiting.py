"""What WAIT and WAITAOF count on several shards."""

from support.balancer import balanced_cluster
from support.cluster import Cluster
from support.deployment import expect
from support.harness import equal, scenario

KEYS = [f"key:{number}" for number in range(8)]


@scenario(only_marline=True)
def every_replica_that_wait_has_counted_returns_the_writes(_server):
    with balanced_cluster(shards=4) as (cluster, balancer):
        readers = [node.connect() for node in cluster.nodes]
        for reader in readers:
            expect(reader, ("READONLY", "OK"))
        for writer in [it.connect() for it in (*cluster.nodes, balancer)]:
            for value in range(50):
                apart = [("SET", key, value) for key in KEYS]
                together = [("MSET", *(word for key in KEYS for word in (key, value)))]
                *_, copies = writer.pipeline([*(apart if value % 2 else together), ("WAIT", 2, 0)])
                equal(copies, 2)
                for reader in readers:
                    equal(list(reader.pipeline([("GET", key) for key in KEYS])), [b"%d" % value] * len(KEYS))


@scenario(only_marline=True)
def waitaof_counts_the_syncs_of_nodes_with_different_settings(_server):
    cluster = Cluster(shards=3)
    for node, mode in zip(cluster.nodes, ("always", "1s", "never"), strict=True):
        node.options += ["--sync", mode]
    with cluster:
        for node in cluster.nodes:
            writes = [(f"SET {key} 1", "OK") for key in KEYS]
            expect(node.connect(), *writes, ("WAITAOF 0 0 0", [0, 0]), ("WAITAOF 1 2 0", [1, 2]))
