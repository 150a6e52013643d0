"""The scripts that run clusters and tests."""

import shutil

import pytest

from support.harness import run
from support.server import LOCAL_CLUSTER_OFFSETS, ROOT, free_port, marline_binary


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
