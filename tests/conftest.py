"""Runs the `@scenario` functions of tests/scenarios with pytest, and gives all tests their options, tier and order."""

import contextlib
import inspect
import os
import random
import zlib

import pytest

from support import alone
from support.balancer import Balancer
from support.deployment import Deployment
from support.harness import check
from support.named_hosts import named_hosts
from support.server import ROOT, Server, is_redis, marline_binary, patience

# Most scenarios wait for elections and timeouts rather than compute. A worker may need 1 GB of memory.
WORKERS_PER_CPU, WORKERS_MAX = 3, 12
# The ends of the names of the two tests that a scenario with a `deployment` becomes.
STANDALONE, FOLLOWER = "_standalone", "_through_a_follower"


def share(text):
    """Returns a function that is true for the ids of the tests in a share. A test stays in it when others are added."""
    number, count = map(int, text.split("/"))
    if not 1 <= number <= count:
        raise ValueError(text)
    return lambda test: zlib.crc32(test.encode()) % count == number - 1


def pytest_addoption(parser):
    add = parser.getgroup("marline").addoption
    add("--seed", type=int, default=1, help="seed of loads and faults (1)")
    add("--share", type=share, default="1/1", help="I/N: only the I-th of N shares of the tests, by their names")
    add("--timed", action="store_true", help="also check time bounds; needs an idle machine, and uses one worker")
    add("--balanced", action="store_true", help="scenarios with one node: their clients connect through a balancer")
    add("--loopback", action="store_true", help="cluster scenarios: on loopback without TLS, not on named hosts")
    add("--cycles", type=int, default=25, help="crash tests: number of kills (25); power failures are a fifth of it")
    add("--encrypted", action="store_true", help="crash tests: also encrypt the data in the tests of faulty disks")
    add("--sync", default="always", choices=["always", "1s", "never"], help="crash tests: --sync of the killed node")
    add("--trials", type=int, default=24, help="memory test: number of cases, which the seed chooses (24); 0: all")
    add("--case", action="append", help="memory test: this case instead, such as hget; can be repeated")


def pytest_configure(config):
    if config.option.timed:
        os.environ["MARLINE_TIMED"] = "1"


def pytest_report_header(config):
    return f"server: {marline_binary()}, --seed {config.option.seed}"


def pytest_xdist_auto_num_workers(config):
    cpus = len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count()
    return 0 if config.option.timed else min(WORKERS_PER_CPU * cpus, WORKERS_MAX)


def is_scenario_module(path):
    return path.parent.parent == ROOT / "tests/scenarios" and path.suffix == ".py" and path.stem != "__init__"


def pytest_collect_file(file_path, parent):
    # pytest itself collects the files on its command line.
    if not is_scenario_module(file_path) or parent.session.isinitpath(file_path):
        return None
    # The other modules import libraries that scripts/test does not install.
    if parent.config.option.markexpr.split(" and ")[0] == "core" and "core=True" not in file_path.read_text():
        return None
    return None if file_path.match("test_*") else pytest.Module.from_parent(parent, path=file_path)


def pytest_pycollect_makeitem(collector, name, obj):
    module = collector.path.stem
    if not inspect.isfunction(obj) or not hasattr(obj, "scenario") or obj.__module__ != collector.module.__name__:
        return None
    is_deployed = "deployment" in inspect.signature(obj).parameters
    items = []
    for variant in (STANDALONE, FOLLOWER) if is_deployed else ("",):
        item = pytest.Function.from_parent(collector, name=name + variant, callobj=obj)
        item.add_marker(pytest.mark.timeout(patience(obj.scenario.seconds)))
        only_marline = obj.scenario.only_marline or variant == FOLLOWER
        item.add_marker(pytest.mark.skipif(only_marline and is_redis(), reason="only for Marline"))
        for mark in obj.scenario.marks:
            item.add_marker(mark)
        if module in ("sql", "sql_files") or "sql_cluster" in obj.__code__.co_names:
            item.add_marker("sql")
        items.append(item)
    return items


def pytest_collection_modifyitems(config, items):
    """Long tests begin first, so that the workers end together: by time limit, then clusters before single nodes.
    Those that run alone come last."""
    items[:] = [item for item in items if config.option.share(item.nodeid)]
    for item in items:
        if not item.get_closest_marker("timeout"):
            item.add_marker(pytest.mark.timeout(max(600, 20 * config.option.cycles)))
        marks = {mark.name for mark in item.iter_markers()}
        # The gate gives these no second try.
        if "counts_writes" in marks and marks & {"core", "quick"}:
            item.add_marker("alone")
    items.sort(key=lambda item: (-item.get_closest_marker("timeout").args[0], "server" in item.fixturenames))
    items.sort(key=alone.is_alone)


def pytest_pyfunc_call(pyfuncitem):
    """Runs a scenario and prints the figures that it returns. Its server must still answer afterwards."""
    function = pyfuncitem.function
    if not hasattr(function, "scenario"):
        return None
    arguments = {name: pyfuncitem.funcargs[name] for name in inspect.signature(function).parameters}
    server, deployment = arguments.get("server"), arguments.get("deployment")
    try:
        print(function(**arguments) or "")
        if server and function.scenario.survives:
            check(server.is_running, "the server has exited")
            check(server.call("PING") == "PONG", "the server no longer answers PING")
        if deployment:
            deployment.check_health()
    except BaseException:
        if deployment:
            deployment.print_logs()
        if server:
            print(f"the server's log ends:\n{server.log_text()[-1500:]}")
        raise
    return True


def fail_skip_in_ci(report):
    # pytest reports a known failure as a skip, although its test has run.
    if report.skipped and not hasattr(report, "wasxfail") and os.environ.get("CI"):
        report.outcome, report.longrepr = "failed", f"a skip is a failure in CI: {report.longrepr}"
    return report


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport():
    return fail_skip_in_ci((yield))


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_make_collect_report():
    return fail_skip_in_ci((yield))


@pytest.fixture(autouse=True)
def seed(request):
    """The value of --seed, which also seeds the functions of `random`."""
    random.seed(request.config.option.seed)
    return request.config.option.seed


@pytest.fixture(autouse=True)
def _hosts(request):
    """Runs the scenarios of tests/scenarios/cluster on named hosts, except those of scripts/test and .ci/run."""
    marks = {mark.name for mark in request.node.iter_markers()}
    is_named = request.path.parent == ROOT / "tests/scenarios/cluster" and not marks & {"core", "quick", "loopback"}
    is_enabled = os.geteuid() == 0 and not request.config.option.loopback
    with named_hosts() if is_named and is_enabled else contextlib.nullcontext():
        yield


@pytest.fixture
def server(request):
    """A new node without a data directory."""
    scenario = getattr(request.function, "scenario", None)
    with Server(options=scenario.options if scenario else ()) as node:
        if not request.config.option.balanced:
            yield node
            return
        with Balancer([node]) as balancer:
            node.port = balancer.port
            yield node


@pytest.fixture
def _server():
    """The parameter of scenarios that start their own nodes."""


@pytest.fixture
def deployment(request):
    """A standalone node or three nodes: a scenario with this parameter runs once with each."""
    scenario = request.function.scenario
    with Deployment(request.node.name.endswith(FOLLOWER), scenario.options, scenario.prefix) as nodes:
        yield nodes
