"""scripts/verify and the reuse of crates, each in a small repository of its own."""

import os
import re
import shutil
import signal
import subprocess
import sys
import time

import pytest

from support.harness import run
from support.server import ROOT, eventually

pytestmark = pytest.mark.core

TABLE = """
PREREQUISITES = {"tool": "echo prepared >> ../../../events", "broken": "false"}

def sample(name, minutes=0.01, needs=("tool",), next_seed=None):
    command = f'echo "{name}$SEED" >> ../../../events; suite tests bash {name}/test'
    return Slice(name, minutes, command, needs, (f"{name}/",), next_seed)

SLICES = [sample("a"), sample("b-1"), sample("b-2"), sample("c", next_seed=fresh_seed), sample("long", minutes=9)]
"""
PASSES = "echo 1 passed"
FAILS = "echo FAILED tests/a.py::b[1] - error; echo test c::d ... FAILED; echo seed 7 failed: late; exit 1"


class Project:
    """A repository with the scripts."""

    def __init__(self, home, name="project"):
        self.home, self.path = home, home / name
        shutil.copytree(ROOT / "scripts/lib", self.path / "scripts/lib", ignore=shutil.ignore_patterns("__pycache__"))
        shutil.copy(ROOT / "scripts/verify", self.path / "scripts")
        self.environment = os.environ | {"XDG_CACHE_HOME": str(home), "PYTHONDONTWRITEBYTECODE": "1"}
        self.git("init", "--quiet")

    def git(self, *arguments):
        return run("git", "-c", "user.name=test", "-c", "user.email=test@localhost", *arguments, cwd=self.path)

    def write(self, path, text):
        (self.path / path).parent.mkdir(parents=True, exist_ok=True)
        (self.path / path).write_text(text)

    def commit(self, files):
        for path, text in files.items():
            self.write(path, text)
        self.git("add", "--all")
        self.git("commit", "--quiet", "--allow-empty", "--message=change")

    def start(self, *command):
        output = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True}
        return subprocess.Popen(command, cwd=self.path, env=self.environment, **output)

    def call(self, *command, code=0):
        process = self.start(*command)
        output = process.communicate()[0]
        assert process.returncode == code, output
        return output

    def verify(self, *arguments, code=0):
        """Returns what has run."""
        (self.home / "events").write_text("")
        self.call("scripts/verify", *arguments, code=code)
        return (self.home / "events").read_text().split()

    def results(self):
        lines = (self.path / "tests/verified.txt").read_text().splitlines()
        return [line.split(maxsplit=6) for line in lines if not line.startswith("#")]


@pytest.fixture
def project(tmp_path):
    it = Project(tmp_path)
    table = (ROOT / "scripts/lib/verify/slices.py").read_text() + TABLE
    tests = {f"{name}/test": PASSES for name in ("a", "b-1", "b-2", "c", "long")}
    it.commit({"scripts/lib/verify/slices.py": table, "tests/verified.txt": "", **tests})
    return it


def test_failed_slices_run_first_then_overdue_ones_then_those_with_changed_paths(project):
    project.commit({"b-2/test": FAILS})
    assert project.verify("a", "b", code=1) == ["prepared", "a", "b-1", "b-2"]
    assert project.results()[2][6] == "tests/a.py::b[1], c::d, seed 7"
    project.commit({"a/file": "", "b-2/test": PASSES})
    events = project.verify("--minutes", "1")
    assert [re.sub(r"^c\d+$", "c", it) for it in events] == ["prepared", "b-2", "c", "a"]
    assert [it[:2] for it in project.results()] == [[name, "passed"] for name in ("a", "b-1", "b-2", "c")]


def test_failed_seed_stays_until_it_passes(project):
    project.commit({"c/test": FAILS})
    first = project.verify("c", code=1)
    assert f"with the seed {first[1][1:]}: tests/a.py" in project.call("scripts/verify", "--status", "c", code=1)
    assert project.verify("c", code=1) == first
    project.commit({"c/test": PASSES})
    assert project.verify("c") == first
    assert project.verify("c") != first


def test_status_fails_if_a_slice_has_not_passed_within_150_commits(project):
    project.verify("a", "b", "c")
    assert re.findall(r"(?m)^(\S+)  +(.*)", project.call("scripts/verify", "--status", code=1)) == [
        ("long", "has never run")
    ]
    project.verify("long")
    head = project.git("rev-parse", "HEAD").strip()
    commits = "commit refs/heads/later\ncommitter test <test@localhost> 0 +0000\ndata 0\n"
    stream = f"{commits}from {head}\n\n" + f"{commits}\n" * 149
    subprocess.run(["git", "fast-import", "--quiet"], cwd=project.path, input=stream.encode(), check=True)
    project.git("checkout", "--quiet", "later")
    assert "5 of 5 slices" in project.call("scripts/verify", "--status")
    project.commit({})
    assert "0 of 5 slices" in project.call("scripts/verify", "--status", code=1)


def test_uncommitted_changes_get_no_result(project):
    project.write("a/test", FAILS)
    project.write(
        "scripts/lib/verify/slices.py",
        (project.path / "scripts/lib/verify/slices.py").read_text().replace("../../../", "../"),
    )
    project.verify("a", code=1)
    project.verify("--minutes", "1", "a", code=2)
    assert project.results() == []
    project.git("checkout", "--quiet", "scripts/lib/verify/slices.py")
    project.verify("--minutes", "1", "a")
    assert project.results()[0][:3] == ["a", "passed", project.git("rev-parse", "HEAD")[:12]]


def test_slice_fails_without_its_prerequisite_or_without_tests(project):
    table = (project.path / "scripts/lib/verify/slices.py").read_text() + 'SLICES[0] = sample("a", needs=("broken",))'
    project.commit({"scripts/lib/verify/slices.py": table, "b-1/test": "true"})
    assert project.verify("a", "b-1", code=1) == ["prepared", "b-1"]
    assert [it[6] for it in project.results()] == ["the prerequisite broken", "its command"]


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_interrupted_run_keeps_its_results_and_ends_its_processes(project, number):
    sleeper = project.home / "sleeper"
    project.commit({"b-1/test": f"echo $$ > {sleeper}; exec sleep 600"})
    process = project.start("scripts/verify", "--minutes", "1")
    eventually(lambda: sleeper.exists() and sleeper.read_text(), "the slice does not begin")
    assert "running already" in project.call("scripts/verify", "a", code=2)
    process.send_signal(number)
    assert (process.communicate()[0].splitlines()[-1], process.returncode) == ("1 passed, 0 failed", 128 + number)
    assert [it[:2] for it in project.results()] == [["a", "passed"]]
    assert not os.path.exists(f"/proc/{int(sleeper.read_text())}/cwd")


def test_table_covers_all_folders_and_fits_four_hours(monkeypatch):
    monkeypatch.syspath_prepend(ROOT / "scripts/lib")
    from verify.slices import PREREQUISITES, SLICES

    parts = {it.name.split("-")[0] for it in SLICES}
    earlier = "mutations seeds moves search hundred model scripted rust threads differential million faults kills"
    assert parts >= {*earlier.split(), "queues", "toy", "upgrade"}
    assert parts >= {it.parent.name for it in ROOT.glob("tests/scenarios/*/__init__.py")}
    assert len({it.name for it in SLICES}) == len(SLICES)
    assert max(it.minutes for it in SLICES) <= 11 and sum(it.minutes for it in SLICES) <= 240
    assert {name for it in SLICES for name in it.needs} == set(PREREQUISITES)
    assert [path for it in SLICES for path in it.guards if not any(ROOT.glob(f"{path}*"))] == []


def test_shares_have_each_test_once():
    def collected(*options):
        pytest = sys.executable, "-P", "-m", "pytest", "-c", "tests/pytest.ini", "--rootdir=.", "--collect-only", "-q"
        return re.findall(r".*::.*", run(*pytest, __file__, *options))

    first, second = collected("--share", "1/2"), collected("--share", "2/2")
    assert first and second and sorted(first + second) == sorted(collected())


def test_crates_are_reused_by_their_content_and_not_by_the_times_of_files(tmp_path):
    def build(name, low, high, age_seconds):
        """Builds a new checkout. Returns the compiled packages, and the output of the program."""
        checkout = Project(tmp_path, name)
        files = {
            "Cargo.toml": '[package]\nname = "high"\n[dependencies]\nlow = { path = "low" }\n[workspace]\n',
            "low/Cargo.toml": '[package]\nname = "low"\n',
            "low/src/lib.rs": 'pub const TEXT: &str = include_str!("text");',
            "low/src/text": low,
            "src/main.rs": f'extern crate low; fn main() {{ print!("{{}} {{}}", low::TEXT, {high}); }}',
        }
        for path, text in files.items():
            checkout.write(path, text)
            os.utime(checkout.path / path, (time.time() - age_seconds,) * 2)
        for variable in ("CARGO_TARGET_DIR", "CARGO_TERM_QUIET", "CARGO_TERM_COLOR"):
            checkout.environment.pop(variable, None)
        output = checkout.call("bash", "-c", "source scripts/lib/common.sh; with_shared_crates cargo build --offline")
        return re.findall(r"Compiling (\w+)", output), checkout.call("target/debug/high")

    assert build("first", "a", 1, age_seconds=0) == (["low", "high"], "a 1")
    assert build("same", "a", 1, age_seconds=0) == ([], "a 1")
    assert build("upper", "a", 2, age_seconds=3600) == (["high"], "a 2")
    assert build("lower", "b", 2, age_seconds=3600) == (["low", "high"], "b 2")
    for name in ("here", "there"):
        assert build(name, "b", 'env!("CARGO_MANIFEST_DIR")', age_seconds=3600) == (["high"], f"b {tmp_path / name}")
