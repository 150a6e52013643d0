"""The scripts that run clusters and tests."""

import shutil
import sys

import pytest

from support.harness import run
from support.server import LOCAL_CLUSTER_OFFSETS, ROOT, free_port, marline_binary

ALONE = """
import pathlib, time, pytest

@pytest.mark.parametrize("signs", ["()", pytest.param("[]", marks=pytest.mark.alone)] * 3)
def test_signs(signs):
    for sign in signs:
        with pathlib.Path(__file__).with_name("events").open("a") as events:
            events.write(sign)
        time.sleep(0.1)
"""


def test_cluster_demo_ends_with_equal_replicas_without_the_tests_directory(tmp_path):
    scripts = shutil.copytree(ROOT / "scripts", tmp_path / "scripts")
    environment = f"MARLINE_BIN={marline_binary()}", f"MARLINE_CLUSTER_PORT={free_port(LOCAL_CLUSTER_OFFSETS)}"
    output = run("env", *environment, scripts / "cluster", "demo", timeout=120)
    assert "No read has failed." in output
    assert "They are equal." in output


@pytest.mark.core
@pytest.mark.parametrize(
    ("steps", "passed", "failed"),
    [
        ("step a true; suite b echo '== 7 passed, 3 deselected in 1.0s =='", 8, 0),
        ("suite a echo 'test result: ok. 0 passed; 0 failed'", 0, 1),
        ("step a false; suite b echo '7 passed, 0 failed'", 7, 1),
        ("suite a printf 'test result: ok. %s passed; 0 failed; 1 ignored\\n\\n' 2 3", 5, 0),
        ("suite a sh -c 'echo == 2 failed, 7 passed, 1 error in 1.0s ==; false'", 7, 3),
        ("suite a sh -c 'echo test result: ok. 2 passed; echo crashed; false'", 2, 1),
        ("suite a printf 'test result: ok. 2 passed; 0 failed\\n5 passed, 0 failed\\n'", 5, 0),
    ],
)
def test_last_line_counts_all_steps(steps, passed, failed):
    output = run("bash", "-c", f"source scripts/lib/common.sh; {steps}; finish", fails=failed > 0)
    assert output.splitlines()[-1] == f"{passed} passed, {failed} failed"


@pytest.mark.core
def test_rust_test_that_hangs_is_named_and_ended():
    lines = [f"test {name} has been running for over 60 seconds" for name in ("slow", "hanging")] + ["test slow ... ok"]
    # The run ends only when no process has its standard error any more.
    tests = "sh", "-c", 'printf "%s\\n" "$@"; sleep 1000 & wait', "sh", *lines
    output = run("env", "TEST_SECONDS=2", sys.executable, "scripts/lib/time_limit.py", *tests, fails=True)
    assert output.splitlines() == [*lines[:2], "test hanging ... FAILED: no result after 2 s"]


@pytest.mark.core
def test_no_test_runs_beside_one_that_is_marked_alone(tmp_path):
    (tmp_path / "test_sample.py").write_text(ALONE)
    settings = "-c", ROOT / "tests/pytest.ini", f"--rootdir={tmp_path}", "--numprocesses=2"
    run(sys.executable, "-P", "-m", "pytest", *settings, tmp_path)
    events = (tmp_path / "events").read_text()
    assert (len(events), events.count("[]")) == (12, 3), events
    assert all(before.count("(") == before.count(")") for before in events.split("[]")), events
