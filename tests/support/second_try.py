"""A plugin of pytest: with --second-try, each test that has failed runs once more, alone and in a new process.

There is no second try after a run that was incomplete or had many failures. Nor is there one for a test with the
mark `counts_writes`, or with one of the `incidents`: such a failure is a fault of the product until shown otherwise.
"""

import subprocess
import sys

import pytest

from support import incidents

FLAG = "--second-try"
FAILURES_MAX = 5
ERROR_CHARS_MAX = 300


def pytest_addoption(parser):
    parser.getgroup("marline").addoption(FLAG, action="store_true", help="repeat a failed test once, alone")


def pytest_configure(config):
    if config.option.second_try and not hasattr(config, "workerinput"):
        config.pluginmanager.register(FirstRun())


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup():
    incidents.seen.clear()


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item):
    """Adds the reasons against a second try to the report, which a worker sends to the main process."""
    report = yield
    report.objections = list(incidents.seen)
    if item.get_closest_marker("counts_writes"):
        report.objections.append("it counts lost, repeated or reordered writes")
    if report.failed and incidents.PANIC in report.longreprtext + report.capstdout + report.capstderr:
        report.objections.append("its output has a panic")
    return report


def first_error(report):
    """The error of a report in one line."""
    crash = getattr(report.longrepr, "reprcrash", None)
    return " ".join((crash.message if crash else report.longreprtext).split())[:ERROR_CHARS_MAX]


def passes_alone(config, name):
    """Runs one test with the options of the first run, which prints its output."""
    options = [it for it in config.invocation_params.args if it != FLAG and it not in config.option.file_or_dir]
    print(f"\n== second try of {name}", flush=True)
    command = [sys.executable, "-P", "-m", "pytest", *options, "--numprocesses=0", f"{config.rootpath}/{name}"]
    return subprocess.run(command, cwd=config.invocation_params.dir, check=False).returncode == 0


class FirstRun:
    """The results of all workers."""

    def __init__(self):
        self.ended, self.passed, self.errors, self.objections = set(), set(), {}, {}
        self.has_collected_all = True

    def pytest_collectreport(self, report):
        self.has_collected_all &= not report.failed

    def pytest_runtest_logreport(self, report):
        # The report of a worker that has crashed has no objections, and its test has no teardown.
        self.objections.setdefault(report.nodeid, set()).update(getattr(report, "objections", ()))
        if report.failed:
            self.errors.setdefault(report.nodeid, first_error(report))
        if report.when == "call" and report.passed:
            self.passed.add(report.nodeid)
        if report.when == "teardown":
            self.ended.add(report.nodeid)

    @pytest.hookimpl(wrapper=True, tryfirst=True)
    def pytest_sessionfinish(self, session):
        """Runs after pytest has printed its summary."""
        yield
        if session.exitstatus != pytest.ExitCode.TESTS_FAILED:
            return
        if not self.has_collected_all or len(self.ended) != session.testscollected:
            print("-- no second try: the run is incomplete")
        elif len(self.errors) > FAILURES_MAX:
            print(f"-- no second try: more than {FAILURES_MAX} tests have failed")
        else:
            self.try_again(session)
            return
        self.print_totals(mended=[])

    def try_again(self, session):
        mended = [name for name in self.errors if not self.objections[name] and passes_alone(session.config, name)]
        for name, error in self.errors.items():
            if name in mended:
                print(f"-- passed only on the second try: {name}: {error}")
            elif self.objections[name]:
                print(f"-- no second try for {name}: {'; '.join(sorted(self.objections[name]))}")
        self.print_totals(mended)
        if mended and len(mended) == len(self.errors):
            session.exitstatus = pytest.ExitCode.OK

    def print_totals(self, mended):
        print(f"{len(self.passed - self.errors.keys()) + len(mended)} passed, {len(self.errors) - len(mended)} failed")
