"""Runs a command whose builds share a directory with other checkouts: reuse_crates.py BUILD_DIRECTORY COMMAND ...

Cargo compares the times of files. So it compiles every crate of a new clone again, and may take the crate of another
checkout for that of an older file. Here the content decides:

    before   A crate without a stamp, or whose stamp does not fit the sources, is deleted. The others count as new.
    after    Each new crate gets a stamp: the digest of the files and variables that rustc has read for it.

The stamp is a comment in rustc's list of those files, so every compilation removes it. Cargo itself compares options,
and rebuilds what depends on a deleted crate. The command may build only this checkout, and only with the dev profile.
"""

import fcntl
import functools
import hashlib
import os
import re
import shutil
import signal
import subprocess
import sys
import time
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
# A list does not name the workspace to which its paths are relative, so each counts for both.
WORKSPACES = (ROOT, ROOT / "sql")
CARGO_HOME = Path(os.environ.get("CARGO_HOME") or Path.home() / ".cargo")
STAMP = "# stamp:"
# Clippy lists this file by its absolute path.
CLIPPY_SETTINGS = ".clippy.toml"


@dataclass(frozen=True)
class Crate:
    """One compilation of a crate of the project."""

    # rustc's list of what it has read, `NAME-HASH.d`.
    listing: Path
    sources: list[Path]
    variables: list[str]
    stamp: str | None

    @property
    def hash(self) -> str:
        """Cargo's hash, which is in the names of all its files."""
        return self.listing.stem.rpartition("-")[2]


def read_crate(listing: Path) -> Crate | None:
    """Returns None for a crate of a registry, whose sources never change."""
    text = listing.read_text(errors="replace")
    names = [name.replace("\\ ", " ") for name in re.findall(r"^([^#\n].*):$", text, re.MULTILINE)]
    if any(name.startswith(f"{CARGO_HOME}/") for name in names):
        return None
    names = [CLIPPY_SETTINGS if Path(name).name == CLIPPY_SETTINGS else name for name in names]
    stamp = re.search(rf"^{STAMP}(\w+)$", text, re.MULTILINE)
    return Crate(
        listing=listing,
        sources=sorted({Path(name) for name in names}),
        variables=re.findall(r"^# env-dep:(.*)$", text, re.MULTILINE),
        stamp=stamp[1] if stamp else None,
    )


def crates(profile: Path) -> list[Crate]:
    listings = [*profile.glob("deps/*.d"), *profile.glob("build/*/build_script_*.d")]
    return [crate for crate in map(read_crate, listings) if crate]


@functools.cache
def commit() -> str:
    return subprocess.run(["git", "rev-parse", "HEAD"], cwd=ROOT, capture_output=True, text=True, check=False).stdout


def files_of(crate: Crate) -> list[Path]:
    return [workspace / source for source in crate.sources for workspace in WORKSPACES]


def digest(crate: Crate) -> str:
    """The stamp that a compilation of the current sources gets."""
    inputs = [hashlib.sha256(path.read_bytes()).hexdigest() if path.is_file() else "" for path in files_of(crate)]
    # The crate may contain the path of its checkout.
    if any("/" in variable for variable in crate.variables) or any(path.is_absolute() for path in crate.sources):
        inputs.append(str(ROOT))
    # The project's build script reads the commit.
    if crate.listing.name.startswith("build_script_"):
        inputs.append(commit())
    return hashlib.sha256("\n".join(inputs).encode()).hexdigest()


def delete_outdated(profile: Path) -> None:
    """Deletes the crates that do not fit the sources, and lets Cargo accept the others."""
    for crate in crates(profile):
        fingerprints = list(profile.glob(f".fingerprint/*-{crate.hash}"))
        # After the clock was set back, Cargo would miss that a dependency is newer than this crate.
        is_from_future = crate.listing.stat().st_mtime > time.time()
        if crate.stamp == digest(crate) and not is_from_future:
            for fingerprint in fingerprints:
                # Cargo compares the time of each source with that of this file.
                for reference in fingerprint.glob("dep-*"):
                    reference.touch()
            continue
        for fingerprint in fingerprints:
            shutil.rmtree(fingerprint)
        for output in crate.listing.parent.glob(f"*-{crate.hash}*"):
            output.unlink()


def stamp_new(profile: Path, begun: float) -> None:
    """Stamps the new crates, unless a source was changed after `begun`: rustc may have read either content."""
    for crate in crates(profile):
        if crate.stamp is not None:
            continue
        stamp = digest(crate)
        has_sources = all(any((workspace / it).is_file() for workspace in WORKSPACES) for it in crate.sources)
        if has_sources and all(path.stat().st_ctime < begun for path in files_of(crate) if path.is_file()):
            with crate.listing.open("a") as listing:
                listing.write(f"{STAMP}{stamp}\n")


def main() -> int:
    """Returns the exit code of the command."""
    build = Path(sys.argv[1])
    build.mkdir(parents=True, exist_ok=True)
    with (build / "reuse.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        # The tests of the last run have left their files there.
        shutil.rmtree(build / "tmp", ignore_errors=True)
        (build / "tmp").mkdir()
        # The clock of the file system, which is coarser than that of `time`.
        begun = (build / "tmp").stat().st_ctime
        commit()
        delete_outdated(build / "debug")
        # Ctrl-C also ends the command. The crates that it has finished are kept.
        signal.signal(signal.SIGINT, lambda *_: None)
        code = subprocess.call(sys.argv[2:])
        stamp_new(build / "debug", begun)
    return code if code >= 0 else 128 - code


if __name__ == "__main__":
    sys.exit(main())
