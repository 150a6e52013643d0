"""The load on which scripts/optimise trains the compiler."""

import subprocess
import sys

from support.harness import contains, equal, run, scenario
from support.server import ROOT, marline_binary

TRAINING = ROOT / "scripts/lib/training.py"


def failure(directory, *variables):
    """Returns the error of a training that must fail on its first node, and keep that node's log."""
    command = ["env", f"TMPDIR={directory}", *variables, sys.executable, TRAINING, "20"]
    done = subprocess.run(command, capture_output=True, text=True)
    equal(done.returncode, 1, "exit code")
    equal(len(list(directory.glob("marline-training-*/node-0/log"))), 1, "logs")
    return done.stderr


@scenario(only_marline=True, alone=True)
def training_runs_in_every_deployment_and_leaves_no_files(tmp_path):
    variables = f"MARLINE_BIN={marline_binary()}", f"TMPDIR={tmp_path}"
    output = run("env", *variables, sys.executable, TRAINING, 200, timeout=120)
    equal(output.count("training: "), 6, "deployments")
    equal(list(tmp_path.iterdir()), [], "files that are left")


@scenario(only_marline=True)
def error_reply_ends_the_training_and_its_node(tmp_path):
    """A profile of rejected commands would optimise the wrong branches."""
    full = tmp_path / "full"
    full.write_text(f'#!/bin/sh\necho $$ > "{tmp_path}/pid"\nexec "{marline_binary()}" "$@" --maxmemory 1\n')
    full.chmod(0o755)
    contains(failure(tmp_path, f"MARLINE_BIN={full}"), "OOM")
    run("pgrep", "--pidfile", tmp_path / "pid", "--full", "maxmemory", fails=True)


@scenario(only_marline=True)
def node_that_writes_no_profile_ends_the_training(tmp_path):
    error = failure(tmp_path, f"MARLINE_BIN={marline_binary()}", f"LLVM_PROFILE_FILE={tmp_path}/%p")
    contains(error, "the node has written no profile")


def first_build_of_package(directory, python):
    """Returns the errors of scripts/package with a failing Cargo, and the arguments of each of its calls."""
    host = run("rustc", "--print", "host-tuple").strip()
    programs = {
        "cargo": f'echo "$CARGO_ENCODED_RUSTFLAGS $*" >> "{directory}/calls"; exit 101',
        "rustc": f'[ "$2" = sysroot ] && echo "{directory}" || echo {host}',
        "python3": python,
        f"lib/rustlib/{host}/bin/llvm-profdata": "exit 1",
    }
    for name, text in programs.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_text(f"#!/bin/sh\n{text}\n")
        (directory / name).chmod(0o755)
    variables = {"PATH": f"{directory}:/usr/bin:/bin", "HOME": directory, "CARGO_TARGET_DIR": directory}
    done = subprocess.run([ROOT / "scripts/package"], env=variables, capture_output=True, text=True)
    equal(done.returncode, 101, "exit code")
    return done.stderr, (directory / "calls").read_text().splitlines()


@scenario(only_marline=True)
def package_is_trained_and_a_failed_build_is_not_replaced_by_a_slower_one(tmp_path):
    _, (call,) = first_build_of_package(tmp_path, python="exit 0")
    contains(call, "-Cprofile-generate")


@scenario(only_marline=True)
def package_is_built_with_a_warning_if_the_training_lacks_python(tmp_path):
    errors, calls = first_build_of_package(tmp_path, python="exit 127")
    contains(errors, "needs Python 3.11")
    contains(errors, "link-time optimisation only")
    equal(calls, [" build --locked --profile dist"], "calls of Cargo")
