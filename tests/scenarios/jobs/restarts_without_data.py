"""The commands for jobs follow a cluster with `--data none` through a restart of all nodes."""

from support.cluster import Cluster
from support.harness import scenario
from support.jobs import addresses
from support.programs import worker
from support.server import eventually, marline_binary


@scenario(only_marline=True, seconds=120, loopback="the programs are given no certificate")
def feed_continues_after_a_restart_without_data_and_map_reports_its_lost_job(tmp_path):
    path, log, cluster = tmp_path / "lines", tmp_path / "map.log", Cluster()
    path.write_text("one\n")
    for node in cluster.nodes:
        node.data = "none"
    first, hosts = cluster.nodes[0], addresses(*cluster.nodes)
    with (
        cluster,
        worker(marline_binary(), "feed", *hosts, "lines", "--file", path),
        worker(marline_binary(), "map", *hosts, "unoffered", "--input", path, log=log),
    ):
        eventually(lambda: first.call("XLEN", "lines") == 1 and "worker" in log.read_text(), "nothing has begun", 30)
        for node in cluster.nodes:
            node.kill()
        for node in cluster.nodes:
            node.launch()
        for node in cluster.nodes:
            node.wait_until_ready()
        with path.open("a") as file:
            file.write("two\n")
        eventually(lambda: first.call("XLEN", "lines") == 2, "feed does not follow", 60)
        eventually(lambda: "there is no job" in log.read_text(), "map does not follow", 60)
