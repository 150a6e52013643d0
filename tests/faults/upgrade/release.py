"""The binaries of earlier releases, built from git into the user's cache. As a program, it builds `LAST`."""

import os
import pathlib
import shutil
import subprocess
import tempfile

ROOT = pathlib.Path(__file__).resolve().parents[3]
CACHE = pathlib.Path(os.environ.get("XDG_CACHE_HOME") or pathlib.Path.home() / ".cache") / "marline/releases"
# The last release, whose clusters are upgraded under load.
LAST = "ce59005b"
# The tests need the behaviour of a release, not its speed. Optimisation would take most of the build's time.
UNOPTIMISED = {"CARGO_PROFILE_RELEASE_OPT_LEVEL": "0", "CARGO_PROFILE_RELEASE_CODEGEN_UNITS": "4"}


def binary(commit: str) -> str:
    return str(CACHE / f"marline-{commit}")


def build(commit: str) -> str:
    """The path of the binary of `commit`, which is built unless it is there."""
    if not os.path.exists(binary(commit)):
        archive = subprocess.run(["git", "archive", commit], cwd=ROOT, stdout=subprocess.PIPE, check=False)
        if archive.returncode:
            raise SystemExit(f"this clone lacks the commit {commit}; try: git fetch --unshallow")
        print(f"building release {commit} into {CACHE}", flush=True)
        CACHE.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=CACHE) as source:
            # The releases share their dependencies. With -m, Cargo sees that their own files are new.
            subprocess.run(["tar", "-xm"], input=archive.stdout, cwd=source, check=True)
            cargo = ["cargo", "build", "--quiet", "--release", "--locked", "--target-dir", CACHE / "target"]
            subprocess.run(cargo, cwd=source, env=os.environ | UNOPTIMISED, check=True)
            shutil.move(CACHE / "target/release/marline", binary(commit))
    return binary(commit)


if __name__ == "__main__":
    build(LAST)
