"""What HELP, INFO, the metrics and the health report about documents and indexes."""

from support.cluster import Cluster
from support.deployment import Error, expect, info, script
from support.harness import check, contains, equal, run, scenario
from support.monitoring import scrape
from support.server import eventually

CREATE = "FT.CREATE goods PREFIX 1 item: SCHEMA price NUMERIC"


def wait_for_metrics(node, **expected):
    samples = {f"marline_search_{name}": value for name, value in expected.items()}
    eventually(lambda: samples.items() <= scrape(node, None).items(), f"the metrics lack {samples}")


def wait_for_finding(node, text, is_present=True):
    eventually(lambda: (text in node.call("INFO", "NODES")) == is_present, f"{text} is present: {not is_present}", 120)


@scenario(only_marline=True, quick=True)
def json_and_search_are_groups_modules_and_a_section_of_info(server):
    for group, module, own, other in (
        ("json", "ReJSON", "JSON.SET", "FT.INFO"),
        ("search", "search", "FT.INFO", "JSON.SET"),
    ):
        text = str(server.call("HELP", f"@{group}"))
        equal([own in text, other in text], [True, False], group)
        contains(str(server.call("HELP", own)), f"group @{group}")
        contains(run(server.binary, "manual"), f".SS {group}\n")
        names = server.call("COMMAND", "LIST", "FILTERBY", "MODULE", module)
        contains(names, own.lower().encode())
        # Only administrators change settings.
        equal([it for it in names if it not in (b"ft.config", b"ft.config|set")], server.call("ACL", "CAT", group))
    with server.connect() as client:
        expect(client, (CREATE, "OK"), ("SELECT 1", "OK"), (CREATE, "OK"))
    equal([info(server, it)["search_number_of_indexes"] for it in ("search", "modules", "everything")], ["2"] * 3)
    check("module" not in info(server, "search"), "redis-py expects no modules in this section")


@scenario(only_marline=True, seconds=120)
def invalid_keys_are_counted_once_until_they_are_corrected(deployment):
    client = deployment.connect()
    expect(client, (CREATE, "OK"), *((f"HSET item:{it} price {it}", 1) for it in (1, 2, 3, "low", "high")))
    for node in deployment.nodes:
        wait_for_metrics(node, indexes=1, documents=3, invalid_keys=2, backlog=0, scans=0, scanned_ratio=1)
        wait_for_finding(node, b"an invalid value: 2\r")
        check("invalid" not in info(node)["marline_verdict"], "invalid keys degrade the cluster")
    expect(client, ("HSET item:low price 0", 0), ("DEL item:high", 1))
    for node in deployment.nodes:
        wait_for_metrics(node, documents=4, invalid_keys=0)
        wait_for_finding(node, b"kind=unindexed", False)
    expect(client, ("FLUSHALL", "OK"))
    wait_for_metrics(deployment.front, indexes=0, documents=0)


@scenario(only_marline=True, seconds=120)
def the_figures_of_all_shards_are_added():
    with Cluster(shards=16) as cluster, cluster.nodes[0].connect() as client:
        expect(client, (CREATE, "OK"), *((f"HSET item:{it} price {it % 4 or 'low'}", 1) for it in range(100)))
        for node in cluster.nodes:
            wait_for_metrics(node, indexes=1, documents=75, invalid_keys=25)
            wait_for_finding(node, b"an invalid value: 25\r")


@scenario(only_marline=True, seconds=180)
def builds_queries_timeouts_and_cursors_are_reported(server):
    """Each of many indexes scans all keys, which takes longer than the interval of the samples."""
    with server.connect(120) as client:
        client.call(*script("for n = 1, 50000 do redis.call('SET', n, '') end"))
        expect(client, (CREATE, "OK"), ("HSET item:1 price 1", 1), ("HSET item:2 price 2", 1))
        _, cursor = client.call("FT.AGGREGATE", "goods", "*", "WITHCURSOR", "COUNT", 1)
        wait_for_metrics(server, queries_total=1, timeouts_total=0, reruns_total=0, cursors=1)
        expect(client, (f"FT.CURSOR DEL goods {cursor}", "OK"))
        creations = [CREATE.replace("goods", f"idle{it:04}").split() for it in range(5000)]
        equal(set(client.pipeline(creations)), {"OK"})
        expect(client, ("FT.SEARCH idle4999 * TIMEOUT 1", Error("imeout")))
        wait_for_finding(server, b"an index is being built")
        metrics = scrape(server, None)
        check(metrics["marline_search_scans"] > 0 and metrics["marline_search_scanned_ratio"] < 1, "no build is shown")
        wait_for_metrics(server, queries_total=2, timeouts_total=1, cursors=0)
        expect(client, ("FLUSHALL", "OK"), ("CONFIG RESETSTAT", "OK"))
    wait_for_finding(server, b"kind=indexing", False)
    wait_for_metrics(server, queries_total=0, timeouts_total=0, scans=0, scanned_ratio=1)
