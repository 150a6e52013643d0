"""The binaries of earlier releases, built from git."""

import pathlib
import shutil
import subprocess
import tempfile

ROOT = pathlib.Path(__file__).resolve().parents[3]


def build(commit: str) -> str:
    """The path of the binary of `commit`, which is built into target/releases unless it is there."""
    cache = ROOT / "target/releases"
    binary = cache / f"marline-{commit}"
    if not binary.exists():
        archive = subprocess.run(["git", "archive", commit], cwd=ROOT, stdout=subprocess.PIPE, check=False)
        if archive.returncode:
            raise SystemExit(f"this clone lacks the commit {commit}; try: git fetch --unshallow")
        cache.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=cache) as source:
            subprocess.run(["tar", "-x"], input=archive.stdout, cwd=source, check=True)
            subprocess.run(["cargo", "build", "--release", "--locked", "--target-dir", "out"], cwd=source, check=True)
            shutil.move(f"{source}/out/release/marline", binary)
    return str(binary)
