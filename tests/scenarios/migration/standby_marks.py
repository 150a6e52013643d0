"""The marks by which a standby notices a reverted source: in the catalog, after a refusal, of earlier services."""

import re
import shutil

from support.cluster import Cluster
from support.copying import LIBRARY, content
from support.deployment import Error, expect
from support.harness import check, equal, scenario
from support.server import eventually
from support.standby import (
    copy_once,
    durable,
    record,
    restart_all,
    revert,
    revert_and_hide_it,
    save,
    save_while_running,
    service,
    stored_marks,
    wait_for_copy,
    wait_for_finding,
    wait_for_marks,
)

MARK = "REPL STANDBY MARK"
OLDER = Error("this cluster is older than its standby")
REFUSED = "shorter or rewritten log"


@scenario(only_marline=True, seconds=120)
def each_node_checks_and_raises_the_mark_in_the_catalog():
    with durable() as single, Cluster() as cluster:
        for nodes in ([single], cluster.nodes):
            for least, node in enumerate(nodes):
                expect(node, (f"{MARK} 0123abcd {least + 1} 9", OLDER), (f"{MARK} 0123abcd {least} {least + 1}", "OK"))
            restart_all(nodes, lambda _: None)
            last = len(nodes)
            expect(nodes[0], (f"{MARK} 0123abcd 0 0", "OK"), (f"{MARK} 0123abcd {last} {last}", "OK"))
            expect(nodes[0], (f"{MARK} 0123abcd {last + 1} {last + 1}", OLDER), (f"{MARK} 0123abce 1 1", OLDER))
            expect(nodes[0], (f"{MARK} x 0 1", Error("syntax")), (f"{MARK} 0123abcd 0 -1", Error("syntax")))


@scenario(only_marline=True, seconds=180, counts_writes=True)
def a_source_is_not_copied_until_the_service_may_store_marks():
    with durable("--shards", 3) as source, durable() as target:
        expect(
            source, ("ACL SETUSER default -repl|standby", "OK"), (("FUNCTION", "LOAD", LIBRARY.format(1, 1)), b"lib1")
        )
        expect(source, ("SET unmarked 1", "OK"))
        with service([source], [target]):
            wait_for_finding(target, 1, "repl|standby")
            equal(content(target), {})
            expect(source, ("ACL SETUSER default +repl|standby", "OK"))
            wait_for_copy(source, target, "marked")
            eventually(lambda: content(target) == content(source), "the first copy is not complete")
            wait_for_marks(target)
            wait_for_finding(target, 0, "s behind")
            save_while_running([source])
            wait_for_copy(source, target, "kept")
        check_refusal_after_revert(source, target)


def check_refusal_after_revert(source, target):
    before = content(target)
    revert_and_hide_it([source])
    with service([source], [target]):
        wait_for_finding(target, 2, REFUSED)
    equal(content(target), before)


def copy_as_earlier_service(source, target, mark):
    """Leaves a record with a mark of the catalog, and none of a shard."""
    copy_once([source], target)
    expect(source, (f"{MARK} {target.call('CLUSTER', 'ID').decode()[:8]} 0 {mark}", "OK"))
    stored = record(target)
    shards = re.search(r"positions=\d+/(\S+)", stored)[1].split(",")
    positions = f"positions={mark}/" + ",".join(it.rpartition(":")[0] for it in shards)
    expect(target, (("REPL", "STANDBY", "SET", stored, re.sub(r"positions=\S+", positions, stored)), "OK"))


@scenario(only_marline=True, seconds=180, counts_writes=True)
def the_mark_of_an_earlier_service_is_checked_and_kept():
    with durable() as source, durable() as target:
        copy_as_earlier_service(source, target, 7)
        copy_once([source], target)
        of_catalog, of_shards = stored_marks(target)
        equal((of_catalog, all(of_shards)), (7, True))
        restart_all([source], save)
        expect(source, ("SET kept 1", "OK"))
        copy_as_earlier_service(source, target, 8)
        check_refusal_after_revert(source, target)


@scenario(only_marline=True, seconds=180)
def a_source_whose_catalog_alone_was_reverted_is_refused():
    with durable() as source, durable() as target:
        catalog, saved = source.data / "catalog", source.home / "saved"
        for version in (1, 2):
            if version == 2:
                shutil.copy(catalog, saved)
            expect(source, (("FUNCTION", "LOAD", "REPLACE", LIBRARY.format(1, version)), b"lib1"))
            copy_once([source], target)
        restart_all([source], lambda _: shutil.copy(saved, catalog))
        with service([source], [target]):
            wait_for_finding(target, 2, REFUSED)
        for node, version in ((source, 1), (target, 2)):
            check(f"return {version} end" in str(node.call("FUNCTION", "LIST", "WITHCODE")), f"no version {version}")


@scenario(only_marline=True, seconds=180, counts_writes=True)
def a_standby_whose_own_disk_was_reverted_gets_new_marks():
    with durable() as source, durable() as target:
        copy_once([source], target)
        restart_all([target], save)
        with service([source], [target]):
            for number in range(10):
                wait_for_copy(source, target, str(number))
        forgotten = stored_marks(target)[1]
        restart_all([target], revert)
        restart_all([source], save)
        expect(source, ("SET kept 1", "OK"))
        copy_once([source], target)
        check(min(stored_marks(target)[1]) > max(forgotten), "a number was used twice")
        check_refusal_after_revert(source, target)
