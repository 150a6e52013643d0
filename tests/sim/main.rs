//! The simulator: whole clusters of real node code with clients and faults, in simulated time. A seed decides
//! everything.
//!
//! ```text
//!   campaign    many seeds in parallel                    run         one seed, from the bootstrap to the final checks
//!   swarm       the configuration drawn from a seed       world       nodes, disks, network, connections
//!   nemesis     fault injection                           clients     all clients; each kind checks its replies
//!   invariants  checks of the replicas at any time        progress    the check when the faults have ended
//!   history     linearizability checker; zones: a second  nonces      finds reused nonces in encrypted files
//!   timeline, shrink: the report of a failure             mutations/  bugs that the simulator must detect
//! ```
//!
//! README.md lists what is drawn and checked.
//!
//! Nodes are also stopped at failpoints in their code (`marline::testing::failpoint`). Each seed has one failpoint at
//! which every node stops once. A campaign reports which points were reached, and fails if enough seeds have missed
//! some.
//!
//! `scripts/sim --help` describes the options. It builds this file as a program, optimised for speed. The file is also
//! a module of `tests/rust/main.rs`, where `seeds.rs` runs fixed seeds.

#![allow(missing_docs, unreachable_pub, clippy::unwrap_used, reason = "a test")]
#![expect(
    clippy::disallowed_methods,
    reason = "a campaign has threads and reads the clock"
)]

mod backups;
mod caches;
pub mod campaign;
mod clients;
pub mod documents;
#[allow(dead_code, reason = "its tests run in tests/rust/main.rs")]
mod history;
mod invalidations;
mod invariants;
mod models;
pub mod moves;
mod nemesis;
mod nonces;
mod order;
mod past;
mod pipelines;
mod probabilistic;
mod progress;
mod rights;
pub mod run;
mod scan;
mod several_keys;
mod shrink;
mod swarm;
mod timeline;
mod workload;
#[allow(dead_code, reason = "some parts are for tests/sim/scripted")]
pub mod world;
#[allow(dead_code, reason = "its tests run in tests/rust/main.rs")]
mod zones;

use std::collections::BTreeSet;
use std::io::Write;
use std::ops::RangeInclusive;
use std::process::exit;

use campaign::Seeds;
use run::{RunOptions, report};

const BRIEF: &str = "\
Usage: scripts/sim [options]

Runs standalone nodes and clusters of up to five nodes in one process and in simulated time, injects faults, and
checks the replies to all clients. Default: seeds 1..100.";

const NOTES: &str = "
Exit codes: 0 all seeds passed · 1 a seed failed (the command to repeat it is printed) · 2 invalid usage.
";

/// Prints the log of the nodes and the balancer if `CLUSTER_LOG` is set, with the simulated time. Its value may name a
/// level.
fn init_log() {
    if let Ok(level) = std::env::var("CLUSTER_LOG") {
        let mut builder = env_logger::builder();
        builder.format(|out, record| {
            let (machine, now) = world::TURN.get();
            writeln!(out, "{:.3} [{machine}] {}", now as f64 / 1e9, record.args())
        });
        let level = level.parse().unwrap_or(log::LevelFilter::Debug);
        let _ = builder.filter_level(level).try_init();
    }
}

fn main() {
    let grammar = grammar();
    let fail = |text: &str| -> ! {
        eprintln!("sim: {text}; try scripts/sim --help");
        exit(2);
    };
    let matches = grammar
        .parse(std::env::args().skip(1))
        .unwrap_or_else(|error| fail(&error.to_string()));
    if matches.opt_present("help") {
        print!("{}{NOTES}", grammar.usage(BRIEF));
        return;
    }
    let number = |name: &str| -> Option<u64> {
        let text = matches.opt_str(name)?;
        let number = text
            .parse()
            .unwrap_or_else(|_| fail(&format!("--{name}: expected a number, got '{text}'")));
        Some(number)
    };
    let mut options = RunOptions::new(0);
    options.clients = number("clients").map(|clients| clients as usize);
    options.needs_moves = matches.opt_present("moves");
    options.needs_loans = matches.opt_present("loans");
    options.needs_spills = matches.opt_present("spills");
    options.needs_shortages = matches.opt_present("shortages");
    options.has_search = matches.opt_present("search");
    options.seconds = number("seconds").unwrap_or(options.seconds);
    if let Some(text) = matches.opt_str("without") {
        let numbers: Result<BTreeSet<usize>, _> = text.split(',').map(str::parse).collect();
        options.without =
            numbers.unwrap_or_else(|_| fail("--without: expected numbers separated by commas"));
    }
    run::capture_panics();
    if let Some(seed) = number("seed") {
        options.seed = seed;
        exit(campaign::run_one(&options, matches.opt_present("shrink")));
    }
    let jobs = number("jobs").map_or_else(campaign::cores, |jobs| jobs.max(1) as usize);
    let all = matches
        .opt_str("seeds")
        .map(|text| range(&text).unwrap_or_else(|| fail("--seeds: expected A..B")));
    let seeds = match (all, number("minutes")) {
        (Some(_), Some(_)) => fail("--seeds and --minutes cannot be combined"),
        (None, Some(minutes)) => Seeds::Random { minutes },
        (all, None) => Seeds::Range(all.unwrap_or(1..=100)),
    };
    let settings = campaign::Settings {
        jobs,
        has_table: matches.opt_present("points"),
        goes_on: matches.opt_present("keep-going"),
        needs_balancer: matches.opt_present("balancer"),
    };
    exit(campaign::run_many(&seeds, &options, settings));
}

fn grammar() -> getopts::Options {
    let mut grammar = getopts::Options::new();
    grammar
        .optopt(
            "",
            "seed",
            "run one seed, twice, and compare both runs",
            "SEED",
        )
        .optflag("", "shrink", "with --seed: reduce a failing run")
        .optopt("", "seeds", "run the seeds from A to B", "A..B")
        .optopt("", "minutes", "run new seeds for N minutes", "N")
        .optopt(
            "",
            "jobs",
            "number of parallel runs (default: one per core)",
            "N",
        )
        .optopt(
            "",
            "seconds",
            "how long the clients run, in simulated seconds",
            "N",
        )
        .optflag("", "loans", "give every seed several shards that lend keys")
        .optflag("", "moves", "let every seed spread and gather its keys")
        .optflag(
            "",
            "shortages",
            "let the processes of every seed run short of memory",
        )
        .optflag("", "spills", "let every seed keep values on disk only")
        .optflag(
            "",
            "search",
            "run the clients of documents, indexes and filters instead of the others",
        )
        .optopt("", "clients", "number of clients", "N")
        .optopt(
            "",
            "without",
            "leave out the faults with these numbers",
            "N,N,...",
        )
        .optflag(
            "",
            "points",
            "with many seeds: print the coverage of each failpoint",
        )
        .optflag(
            "",
            "keep-going",
            "with many seeds: continue after a failure",
        )
        .optflag(
            "",
            "balancer",
            "with many seeds: skip those without a balancer",
        )
        .optflag("", "help", "print this text");
    grammar
}

fn range(text: &str) -> Option<RangeInclusive<u64>> {
    let (first, last) = text.split_once("..")?;
    let (first, last) = (first.parse().ok()?, last.parse().ok()?);
    (first <= last).then_some(first..=last)
}
