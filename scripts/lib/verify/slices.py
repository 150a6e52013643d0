"""The table of slices. Commands are for Bash, in the root of the tree, with the functions of scripts/lib/common.sh."""

import random
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
MUTATIONS_IN_TURN = 15
FUZZ_SECONDS = 30

# Each is made once in a run, before the first slice that needs it.
PREREQUISITES = {
    "clients": "scripts/install",
    "old-redis": "scripts/install old-redis",
    "s3": "scripts/install s3",
    "frameworks": "scripts/install frameworks",
    "deployment": "scripts/install deployment",
    "releases": "scripts/install releases",
    # The smallest test that needs the binary.
    "binary": "with_shared_crates cargo test --locked --workspace --no-run --test kernel",
    "rust-tests": "with_shared_crates build_tests",
    "simulator": "SIM_PROFILE=test with_shared_crates scripts/sim --help",
    "engine": "scripts/install sql-debug",
    "release-binary": "cargo build --release --locked",
    "fuzz-targets": "scripts/fuzz 0",
    "mutants": "scripts/soak mutations --build",
}


@dataclass(frozen=True)
class Slice:
    """Tests that have one result. `scripts/verify PART` runs the slices PART and PART-*."""

    name: str
    # On two cores, without its prerequisites.
    minutes: float
    command: str
    needs: tuple[str, ...]
    # The prefixes of the paths whose changes it is most likely to notice.
    guards: tuple[str, ...]
    # Returns $SEED from the last one, if that has passed. None: each run tests the same.
    next_seed: Callable[[int | None], int] | None = None


def fresh_seed(_last: int | None) -> int:
    return random.randrange(1_000_000, 1_000_000_000)


def next_mutations(last: int | None) -> int:
    """The position of the next mutation in the order of their names."""
    count = len(list(ROOT.glob("tests/sim/mutations/*.patch")))
    return 0 if last is None or last + MUTATIONS_IN_TURN >= count else last + MUTATIONS_IN_TURN


def seeds(options: str, count: int, first: str = "1") -> str:
    numbers = f"$(({first}))..$(({first} + {count - 1}))"
    return f"SIM_PROFILE=test with_shared_crates scripts/sim {options} --seeds {numbers} --keep-going"


def rust(arguments: str) -> str:
    return f"suite tests with_shared_crates rust_tests {arguments}"


def scenarios(arguments: str) -> str:
    return f'suite tests scripts/scenarios -m "not core and not quick" {arguments}'


def shares(part: str, count: int, minutes: float, command: str, needs: str, guards: str) -> list[Slice]:
    """Scenarios as `count` slices that take `minutes` together."""
    return [
        Slice(
            name=part if count == 1 else f"{part}-{number}",
            minutes=minutes / count,
            command=command if count == 1 else f"{command} --share {number}/{count}",
            needs=("clients", "binary", *needs.split()),
            guards=tuple(guards.split()),
        )
        for number in range(1, count + 1)
    ]


def folder(name: str, count: int, minutes: float, needs: str, guards: str, options: str = "") -> list[Slice]:
    path = f"tests/scenarios/{name}/"
    return shares(name, count, minutes, scenarios(f"{path} {options}"), needs, f"{path} {guards}")


SIMULATOR, RUST_TESTS = ("simulator",), ("rust-tests",)
REPLICATION = ("src/storage/", "src/daemon/", "src/net/", "src/protocol/order/", "src/programs/balance/", "tests/sim/")
MOVES = ("src/storage/", "src/daemon/cluster/", "src/daemon/features/", "tests/sim/")
SEARCH = ("src/indexes/", "src/documents/", "src/storage/", "src/daemon/exec/", "src/daemon/features/", "tests/sim/")
PARSERS = (
    "src/protocol/",
    "src/storage/",
    "src/documents/",
    "src/indexes/",
    "src/daemon/server/",
    "src/net/",
    "sql/reader/",
)
COMMANDS = "src/protocol/ src/storage/store/ src/daemon/engine/ src/daemon/exec/ src/daemon/features/"
FAILOVERS = "src/storage/ src/daemon/ src/programs/balance/"
NEXT_MUTATIONS = (
    f"basename -s .patch tests/sim/mutations/*.patch | tail -n +$((SEED + 1)) | head -n {MUTATIONS_IN_TURN}"
)
TEN_TIMES = "tests/scenarios/documents/ten_times_the_memory.py"
APPLICATIONS = "tests/scenarios/{applications/{libraries,programs},documents/{frameworks,search_boxes}}.py"
WITH_THREADS = "tests/scenarios/{access,applications,cluster,commands,http}"

SLICES = [
    Slice("mutations", 0.2, "python3 scripts/lib/mutations.py --check", (), ("src/", "tests/sim/")),
    # scripts/test has the seeds before 13.
    Slice("seeds-1", 3, seeds("", 244, first="13"), SIMULATOR, REPLICATION),
    Slice("seeds-2", 3, seeds("", 244, first="257"), SIMULATOR, REPLICATION),
    Slice("moves", 4, seeds("--moves", 200), SIMULATOR, MOVES),
    Slice("spills", 3, seeds("--spills", 150), SIMULATOR, REPLICATION),
    Slice("search-plain", 1, seeds("--search", 100), SIMULATOR, SEARCH),
    Slice("search-loans", 2, seeds("--search --loans", 100), SIMULATOR, SEARCH),
    Slice("search-spills", 4, seeds("--search --spills --moves", 100), SIMULATOR, SEARCH),
    Slice("search-moves", 2, seeds("--search --moves", 100), SIMULATOR, SEARCH),
    Slice("fresh-plain", 1, seeds("", 80, first="SEED"), SIMULATOR, REPLICATION, fresh_seed),
    Slice("fresh-moves", 1, seeds("--moves", 60, first="SEED"), SIMULATOR, MOVES, fresh_seed),
    Slice("fresh-search", 1, seeds("--search --moves", 50, first="SEED"), SIMULATOR, SEARCH, fresh_seed),
    Slice("mutants", 5, f"scripts/soak mutations $({NEXT_MUTATIONS})", ("mutants",), ("tests/sim/",), next_mutations),
    # 100 nodes and 1,000 shards, which take too long for `rust_tests`.
    Slice(
        "hundred",
        4,
        "suite tests with_shared_crates cargo test --locked --workspace --test main -- --ignored --nocapture "
        "scripted::scale::",
        RUST_TESTS,
        ("src/storage/topology/", "src/daemon/cluster/", "tests/sim/"),
    ),
    Slice(
        "model",
        2,
        rust("--test main -- --ignored loan_model:: dead_values::"),
        RUST_TESTS,
        ("src/storage/loan/", "tests/rust/loan_model/", "tests/rust/dead_values.rs"),
    ),
    Slice("scripted", 4, "MARLINE_SEED=3 " + rust("--test main scripted::"), RUST_TESTS, REPLICATION),
    Slice(
        "rust",
        5,
        rust('--lib --test main --test lower -- "${SLOW_RUST_TESTS[@]}"'),
        RUST_TESTS,
        ("src/", "tests/rust/"),
    ),
    *folder("access", 1, 1, "engine", "src/protocol/access/ src/net/tls/ src/daemon/node/auth/ src/daemon/server/"),
    *folder(
        "applications", 1, 1, "engine", f"{COMMANDS} src/programs/tools/cli/ README.md docs/netcat.md scripts/lib/"
    ),
    *folder("cluster", 3, 28, "engine deployment s3", f"{FAILOVERS} src/base/ src/process/ src/programs/tools/ docs/"),
    *folder("commands", 1, 5, "old-redis", COMMANDS),
    *folder(
        "documents",
        2,
        7,
        "engine frameworks old-redis",
        f"{COMMANDS} src/documents/ src/indexes/ src/programs/tools/load/",
        f"--ignore {TEN_TIMES}",
    ),
    *shares(
        "tiering",
        1,
        6,
        'MARLINE_BIN="$TARGET/release/marline" ' + scenarios(TEN_TIMES),
        "frameworks release-binary",
        f"{TEN_TIMES} src/storage/ src/daemon/engine/",
    ),
    *shares(
        "cold",
        1,
        4,
        f"MARLINE_COLD=1 suite tests scripts/scenarios {APPLICATIONS}",
        "frameworks",
        "src/storage/store/ src/daemon/engine/ src/daemon/exec/ src/daemon/features/",
    ),
    Slice(
        "memory",
        4,
        scenarios('tests/memory --seed "$SEED" --numprocesses=2 -rfEx'),
        ("clients", "binary"),
        ("src/storage/", "src/daemon/", "src/programs/", "src/base/machine/", "tests/memory/"),
        fresh_seed,
    ),
    *folder("http", 1, 2, "engine", "src/daemon/server/http/ src/daemon/node/stats/"),
    *folder("jobs", 1, 2, "engine", "src/programs/jobs/"),
    # Most of these scenarios start a control plane, which takes 500 MB.
    *folder("kubernetes", 2, 14, "deployment", "scripts/packaging/ docs/reference/kubernetes.md", "--numprocesses=3"),
    *folder(
        "migration", 1, 5, "engine old-redis s3", "src/programs/tools/ src/storage/directory/ src/protocol/catalog/"
    ),
    *folder(
        "shards",
        1,
        7,
        "engine",
        "src/storage/loan/ src/daemon/cluster/ src/daemon/exec/ src/daemon/features/ src/programs/balance/",
    ),
    # Queries compute rather than wait, and with the lowest priority.
    *folder(
        "sql", 2, 20, "engine frameworks", "sql/ src/daemon/node/sql/ src/process/sql_engine.rs", "--numprocesses=2"
    ),
    *shares(
        "threads",
        4,
        32,
        f"MARLINE_IO_THREADS=3 suite tests scripts/scenarios {WITH_THREADS}",
        "engine deployment old-redis s3",
        "src/net/ src/daemon/server/",
    ),
    *shares(
        "differential",
        1,
        2,
        # One of these tests runs Cargo.
        "with_shared_crates " + scenarios('tests/differential -k "not million"'),
        "rust-tests",
        f"{COMMANDS} tests/differential/",
    ),
    *shares("million", 1, 10, scenarios("tests/differential -k million"), "", f"{COMMANDS} tests/differential/"),
    *shares("faults", 1, 2, scenarios("tests/faults --ignore tests/faults/upgrade"), "", f"{FAILOVERS} tests/faults/"),
    # BullMQ with flows through the balancer, while the leader is killed 100 times.
    *shares(
        "kills",
        1,
        3,
        scenarios("tests/scenarios/cluster/balancer_parity.py -k bullmq_flows --cycles 1000 -rfEP"),
        "",
        FAILOVERS,
    ),
    *shares(
        "queues", 1, 5, '"$PYTHON" tests/faults/cluster/job_queues.py --shards 16 --kills 50 --seed 1', "", FAILOVERS
    ),
    Slice(
        "toy",
        6,
        "suite tests tests/toy/run",
        ("clients",),
        ("tests/toy/", "src/storage/store/modules", "src/protocol/command/modules"),
    ),
    *shares(
        "upgrade",
        1,
        3,
        scenarios("tests/faults/upgrade"),
        "releases",
        f"{FAILOVERS} src/protocol/ tests/faults/upgrade/",
    ),
    *(
        Slice(
            f"fuzz-{corpus.name}",
            FUZZ_SECONDS / 60,
            f"FUZZ_SEED=$SEED scripts/fuzz {FUZZ_SECONDS} {corpus.name}",
            ("fuzz-targets",),
            (*PARSERS, f"tests/fuzz/src/{corpus.name}.rs"),
            fresh_seed,
        )
        for corpus in sorted(ROOT.glob("tests/fuzz/corpus/*/"))
    ),
    Slice(
        "endurance",
        11,
        'MARLINE_BIN="$TARGET/release/marline" scripts/soak endurance --minutes 10 --seed "$SEED"',
        ("clients", "engine", "release-binary"),
        ("src/", "sql/", "Cargo.", "tests/endurance/", "docs/operations.md"),
        fresh_seed,
    ),
    Slice(
        "endurance-cold",
        4,
        'MARLINE_BIN="$TARGET/release/marline" scripts/soak endurance --minutes 3 --nodes 3 --maxmemory 64 '
        '--tiering 576 --seed "$SEED"',
        ("clients", "engine", "release-binary"),
        ("src/storage/", "src/daemon/", "tests/endurance/"),
        fresh_seed,
    ),
]
