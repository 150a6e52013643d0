"""The tracked file with the last result of each slice."""

from dataclasses import dataclass

from .slices import ROOT, SLICES

PATH = ROOT / "tests/verified.txt"
HEAD = """\
# The last result of each slice. scripts/verify writes this file.
# slice            result  commit        date        seconds  seed       what has failed
"""
NO_SEED = "-"


@dataclass(frozen=True)
class Result:
    """One run of a slice."""

    has_passed: bool
    commit: str
    date: str
    seconds: int
    seed: int | None
    # The names of the first failed tests.
    failures: str


class DamagedFile(Exception):
    """A line that is no result, such as the mark of a conflict."""


def read() -> dict[str, Result]:
    """The results by the name of their slice."""
    results = {}
    for number, line in enumerate(PATH.read_text().splitlines() if PATH.exists() else [], 1):
        if not line.strip() or line.startswith("#"):
            continue
        try:
            name, outcome, commit, date, seconds, seed, *failures = line.split(maxsplit=6)
            results[name] = Result(
                has_passed={"passed": True, "FAILED": False}[outcome],
                commit=commit,
                date=date,
                seconds=int(seconds),
                seed=None if seed == NO_SEED else int(seed),
                failures="".join(failures),
            )
        except (ValueError, KeyError):
            raise DamagedFile(f"{PATH}:{number} is no result: correct or delete that line") from None
    return results


def line_of(name: str, result: Result) -> str:
    outcome = "passed" if result.has_passed else "FAILED"
    seed = NO_SEED if result.seed is None else result.seed
    columns = f"{name:<18} {outcome}  {result.commit}  {result.date}  {result.seconds:>7}  {seed:<9}"
    return f"{columns}  {result.failures}".rstrip() + "\n"


def record(name: str, result: Result) -> None:
    """Replaces the line of a slice, and drops those of slices that no longer exist."""
    results = read() | {name: result}
    lines = [line_of(it.name, results[it.name]) for it in SLICES if it.name in results]
    temporary = PATH.with_suffix(".new")
    temporary.write_text(HEAD + "".join(lines))
    temporary.replace(PATH)
