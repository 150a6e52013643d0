"""Tests the simulator with the known bugs in tests/sim/mutations. Run it as `scripts/soak mutations`.

All patches are compiled into one build, in a copy of the sources. A function that a patch changes begins there with

    if marline_base::mutation::is_active(NUMBER) { return { THE PATCHED BODY }; }

and the variable MARLINE_MUTATION names the active one. A patch may therefore change only the bodies of functions.
They are found by their indentation, which rustfmt guarantees.
"""

import argparse
import functools
import json
import os
import re
import resource
import subprocess
import sys
import tempfile
from collections import defaultdict
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
PATCHES = ROOT / "tests/sim/mutations"
COPY = ROOT / "target/mutations"
COPIED = ["Cargo.toml", "Cargo.lock", "scripts/lib/build.rs", "sql/reader", "src", "tests"]
VARIABLE = "MARLINE_MUTATION"
# A mutation may cause an endless loop, which does not count as detected.
RUN_SECONDS_MAX = 60
RUN_BYTES_MAX = 4 << 30
CHECK_CHARS_MAX = 90

FUNCTION = re.compile(
    r"""^(?P<indent>\ *)
    (?P<signature>(?:pub(?:\([^)]*\))?\ )?(?:const\ )?fn\ (?P<name>\w+) (?:[^{;]|;\ )* \{\n)
    (?P<body>.*?)
    ^(?P=indent)\}$""",
    re.MULTILINE | re.DOTALL | re.VERBOSE,
)

SWITCH = """
extern crate self as marline_base;

pub mod mutation {
    const NAMES: &[&str] = &%s;
    static ACTIVE: std::sync::LazyLock<Option<usize>> = std::sync::LazyLock::new(|| {
        let name = std::env::var("%s").ok()?;
        Some(NAMES.iter().position(|it| *it == name).expect("the name of a mutation"))
    });

    #[inline]
    pub fn is_active(number: usize) -> bool {
        *ACTIVE == Some(number)
    }
}
"""

# Replaces tests/rust/main.rs, whose other modules would take minutes to compile.
SCENARIOS_MAIN = """#![allow(warnings)]
#[path = "../sim/scripted/mod.rs"]
mod scripted;
mod settings;
#[path = "../sim/main.rs"]
mod sim;
"""


class MutationError(Exception):
    """A patch or a name that cannot be used."""


def patched_files(name: str) -> dict[str, str]:
    """Returns the files that a patch changes, by path, with the patch applied."""
    patch = PATCHES / f"{name}.patch"
    paths = re.findall(r"^\+\+\+ b/(\S+)", patch.read_text(), re.MULTILINE)
    with tempfile.TemporaryDirectory() as directory:
        for path in paths:
            if not path.startswith("src/") or not (ROOT / path).is_file():
                raise MutationError(f"{name}: {path} is not a file in src/")
            write_if_changed(Path(directory, path), (ROOT / path).read_bytes())
        result = subprocess.run(["git", "apply", patch], cwd=directory, capture_output=True, text=True, check=False)
        if result.returncode != 0:
            raise MutationError(f"{name}: the patch does not apply\n{result.stderr.rstrip()}")
        return {path: Path(directory, path).read_text() for path in paths}


def changed_bodies(name: str, path: str, patched: str) -> dict[int, str]:
    """Returns the patched bodies of a file's functions, by the offset of the original body."""
    original = (ROOT / path).read_text()
    if FUNCTION.sub(r"\g<signature>", original) != FUNCTION.sub(r"\g<signature>", patched):
        raise MutationError(f"{name}: the patch changes {path} outside of the body of a function")
    bodies = {}
    for before, after in zip(FUNCTION.finditer(original), FUNCTION.finditer(patched), strict=True):
        if before["body"] == after["body"]:
            continue
        if re.search(r"\bconst fn |\) -> .*\bimpl ", before["signature"]):
            raise MutationError(f"{name}: {before['name']} is const or returns `impl`; change a caller instead")
        bodies[before.start("body")] = after["body"]
    if not bodies:
        raise MutationError(f"{name}: the patch changes no function in {path}")
    return bodies


def mutated_sources(names: list[str]) -> dict[str, str]:
    """Returns the files that differ in the copy, by path."""
    branches: dict[str, dict[int, str]] = defaultdict(lambda: defaultdict(str))
    errors = []
    for number, name in enumerate(names):
        try:
            for path, patched in patched_files(name).items():
                for offset, body in changed_bodies(name, path, patched).items():
                    branch = f"if marline_base::mutation::is_active({number}) {{ return {{ // {name}\n{body}}}; }}\n"
                    branches[path][offset] += branch
        except MutationError as error:
            errors.append(str(error))
    if errors:
        raise MutationError("\n".join(errors))
    sources = {
        str(lib.relative_to(ROOT)): "#![allow(warnings)]\n" + lib.read_text() for lib in ROOT.glob("src/*/lib.rs")
    }
    sources["src/base/lib.rs"] += SWITCH % (json.dumps(names), VARIABLE)
    sources["tests/rust/main.rs"] = SCENARIOS_MAIN
    for path, by_offset in branches.items():
        text = (ROOT / path).read_text()
        for offset in sorted(by_offset, reverse=True):
            text = text[:offset] + by_offset[offset] + text[offset:]
        sources[path] = text
    return sources


def directed_scenarios(names: list[str]) -> dict[str, str]:
    """Returns the tests or the options of seeds that scenarios.txt names, by mutation."""
    lines = (PATCHES / "scenarios.txt").read_text().splitlines()
    scenarios = {}
    for name, test in (line.split(maxsplit=1) for line in lines if line and not line.startswith("#")):
        module, _, function = test.rpartition("::")
        source = ROOT / "tests/sim/scripted" / f"{module.replace('::', '/')}.rs"
        if name not in names:
            raise MutationError(f"scenarios.txt: there is no {name}.patch")
        if not test.startswith("--") and (not source.is_file() or f"fn {function}()" not in source.read_text()):
            raise MutationError(f"scenarios.txt: there is no test {test} in tests/sim/scripted")
        scenarios[name] = test
    return scenarios


def write_if_changed(path: Path, content: bytes) -> None:
    """Keeps the modification time of an unchanged file, so that Cargo does not compile it again."""
    if not path.is_file() or path.read_bytes() != content:
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(content)


def build(sources: dict[str, str]) -> dict[str, str]:
    """Updates and compiles the copy. Returns the executables by the name of their target."""
    listing = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard", "--", *COPIED]
    listed = subprocess.check_output(listing, cwd=ROOT, text=True).split("\0")
    paths = {path for path in listed if (ROOT / path).is_file()}
    for path in paths:
        write_if_changed(COPY / path, sources[path].encode() if path in sources else (ROOT / path).read_bytes())
    for file in [file for part in COPIED for file in (COPY / part).rglob("*")]:
        if file.is_file() and str(file.relative_to(COPY)) not in paths:
            file.unlink()
    command = ["cargo", "test", "--no-run", "--locked", "--test", "sim", "--test", "main"]
    command += ["--profile", os.environ.get("SIM_PROFILE", "test"), "--target-dir", "target"]
    command += ["--message-format", "json-render-diagnostics"]
    result = subprocess.run(command, cwd=COPY, stdout=subprocess.PIPE, text=True, check=False)
    if result.returncode != 0:
        raise MutationError(f"cannot compile the mutations in {COPY}")
    messages = map(json.loads, result.stdout.splitlines())
    return {message["target"]["name"]: message["executable"] for message in messages if message.get("executable")}


@dataclass(frozen=True)
class Outcome:
    """The result of a seed or a scenario. If it was aborted, it has neither passed nor a failed check."""

    has_passed: bool = False
    failed_check: str | None = None


@functools.cache
def run(command: tuple[str, ...], mutation: str | None) -> Outcome:
    """Runs one seed or one scenario."""
    environment = {key: value for key, value in os.environ.items() if key != VARIABLE}
    if mutation:
        environment[VARIABLE] = mutation
    try:
        result = subprocess.run(
            command,
            env=environment,
            capture_output=True,
            timeout=RUN_SECONDS_MAX,
            text=True,
            errors="replace",
            check=False,
        )
    except subprocess.TimeoutExpired:
        return Outcome()
    failure = re.search(r"^seed \d+ failed: (.*)|panicked at .*\n(.*(?:\n +\S.*)*)", result.stdout, re.MULTILINE)
    has_passed = result.returncode == 0 and re.search(r"\b1 passed", result.stdout) is not None
    return Outcome(has_passed, " ".join((failure[1] or failure[2] or "").split()) if failure else None)


def detect(name: str, attempts: dict[str, tuple[str, ...]]) -> tuple[str, str] | None:
    """Returns the first attempt that fails with the mutation and passes without it, and the failed check."""
    for label, command in attempts.items():
        outcome = run(command, name)
        if outcome.has_passed:
            continue
        if outcome.failed_check is None:
            print(f"{name}: {label} was aborted", file=sys.stderr)
        elif run(command, None).has_passed:
            return label, outcome.failed_check
        else:
            print(f"{name}: {label} also fails without a mutation", file=sys.stderr)
    return None


def report(names: list[str], scenarios: dict[str, str], seeds: range, executables: dict[str, str]) -> bool:
    """Prints a row for each mutation. Returns whether all were detected."""
    resource.setrlimit(resource.RLIMIT_DATA, (RUN_BYTES_MAX, RUN_BYTES_MAX))
    by_seed: dict[str, tuple[str, ...]] = {
        f"seed {seed}": (executables["sim"], "--jobs", "1", "--seeds", f"{seed}..{seed}") for seed in seeds
    }
    detected = 0
    print("| mutation | detected by | failed check |\n|---|---|---|")
    for name in names:
        attempts, tried = by_seed, f"seeds {seeds[0]} to {seeds[-1]}"
        if (options := scenarios.get(name, "")).startswith("--"):
            attempts = {f"{label} {options}": (*command, *options.split()) for label, command in by_seed.items()}
        elif name in scenarios:
            tried = "scenario"
            attempts = {tried: (executables["main"], "--exact", f"scripted::{scenarios[name]}")}
        found = detect(name, attempts)
        detected += found is not None
        label, check = found or ("**not detected**", f"tried: {tried}")
        if len(check) > CHECK_CHARS_MAX:
            check = check[:CHECK_CHARS_MAX].rsplit(" ", 1)[0] + " …"
        check = check.replace("|", "\\|")
        print(f"| {name} | {label} | {check} |", flush=True)
    print(f"\n{detected} of {len(names)} detected")
    return detected == len(names)


def seed_range(text: str) -> range:
    """Parses `A..B`, which includes B."""
    first, last = map(int, text.split(".."))
    if first > last:
        raise ValueError(text)
    return range(first, last + 1)


def main() -> int:
    """Returns the exit code: 1 if a mutation was not detected, 2 if one cannot be used."""
    parser = argparse.ArgumentParser(prog="scripts/soak mutations", description="Tests the simulator with known bugs.")
    parser.add_argument("names", nargs="*", metavar="NAME", help="the mutations to run (default: all)")
    parser.add_argument("--seeds", type=seed_range, default="1..200", metavar="A..B", help="default: %(default)s")
    parser.add_argument("--build", action="store_true", help="only compile the mutations")
    parser.add_argument("--check", action="store_true", help="only check that the patches fit the sources")
    options = parser.parse_args()
    names = sorted(patch.stem for patch in PATCHES.glob("*.patch"))
    if unknown := [name for name in options.names if name not in names]:
        parser.error(f"unknown mutation: {', '.join(unknown)}")
    try:
        sources, scenarios = mutated_sources(names), directed_scenarios(names)
        if options.check:
            return 0
        executables = build(sources)
    except MutationError as error:
        print(f"{error}\nsee tests/sim/mutations/README.md", file=sys.stderr)
        return 2
    if options.build:
        return 0
    return 0 if report(options.names or names, scenarios, options.seeds, executables) else 1


if __name__ == "__main__":
    sys.exit(main())
