"""Runs `marline standby`, reads its state, and reverts the disks of nodes."""

import shutil
import signal

from support.copying import Tool, url
from support.deployment import info
from support.server import Server, eventually

UNMARKED = "a reverted source may go unnoticed"


def durable(*options):
    return Server(data="data", options=options)


def service(sources, targets, *options):
    return Tool("standby", *options, "-h", ",".join(it.address for it in sources), url(*targets))


def wait_for_copy(source, target, value):
    eventually(lambda: source.call("SET", "last", value) == "OK", "the source accepts no write", 30)
    eventually(lambda: target.call("GET", "last") == value.encode(), f"the standby lacks {value!r}", 60, 0.1)


def wait_for_finding(node, level, text):
    def is_found():
        fields = info(node, "nodes")
        names = [name for name, it in fields.items() if str(it).startswith(f"level={level},kind=standby")]
        return any(text in fields[f"{name}_text"] for name in names)

    eventually(is_found, f"no finding of level {level} has {text!r}", 30, 0.2)


def copy_once(sources, target):
    with service(sources, [target]) as running:
        running.wait_for()
        running.interrupt()


def restart_all(nodes, change):
    for node in nodes:
        node.kill()
    for node in nodes:
        change(node)
        node.launch()
    eventually(lambda: all(it.answers() for it in nodes) and isinstance(nodes[0].call("DBSIZE"), int), "no start", 30)


def save(node):
    shutil.copytree(node.data, node.home / "saved")


def revert(node):
    shutil.rmtree(node.data)
    (node.home / "saved").rename(node.data)


def save_while_running(nodes):
    """A snapshot of the disks, which has everything that the service has stored in the source so far."""
    for node in nodes:
        node.process.send_signal(signal.SIGSTOP)
    for node in nodes:
        save(node)
    for node in nodes:
        node.process.send_signal(signal.SIGCONT)


def revert_and_hide_it(nodes):
    """After the revert, each log grows beyond its former end, and then gets another leader."""
    restart_all(nodes, revert)
    with nodes[0].connect() as client:
        for number in range(300):
            client.call("INCR", f"other:{number}")
    restart_all(nodes, lambda _: None)


def record(target):
    return target.call("REPL", "STANDBY", "GET")[0].decode()


def stored_marks(target):
    """The mark of the catalog, and those of the shards."""
    of_catalog, shards = record(target).split("positions=")[1].split(" ")[0].split("/")
    return int(of_catalog), [int(it.split(":")[4]) for it in shards.split(",")]


def wait_for_marks(target):
    """Waits until each shard has a mark, and the warning has ended."""
    eventually(lambda: all(stored_marks(target)[1]) and UNMARKED not in record(target), "a shard has no mark", 30, 0.2)
