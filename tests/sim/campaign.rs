//! Runs one seed, or many on all cores.
//!
//! A simulation runs on one thread. Some seeds run twice, and both runs must be identical.

use std::collections::BTreeMap;
use std::io::IsTerminal;
use std::ops::RangeInclusive;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use nix::time::{ClockId, clock_gettime};

use marline::testing::failpoint::Point;

use super::nemesis::kinds::FaultKind;
use super::run::{Failure, Outcome, RunOptions, run};
use super::shrink::shrink;

/// One of this many seeds runs twice.
const RUN_TWICE: u64 = 50;
/// Seeds after which every failpoint must have been reached.
const SEEDS_REACHING_ALL: u64 = 2_000;
/// Seeds after which a node must have been stopped at every failpoint.
const SEEDS_KILLING_AT_ALL: u64 = 10_000;

/// The number of cores.
pub fn cores() -> usize {
    thread::available_parallelism().map_or(1, usize::from)
}

/// The CPU time of this thread.
fn cpu_time() -> Duration {
    clock_gettime(ClockId::CLOCK_THREAD_CPUTIME_ID)
        .unwrap()
        .into()
}

/// The seeds of a campaign.
pub enum Seeds {
    Range(RangeInclusive<u64>),
    /// Consecutive seeds from a random one on, for this long.
    Random {
        minutes: u64,
    },
}

/// The totals of all runs.
#[derive(Default)]
struct Totals {
    seeds: u64,
    simulated_ns: u64,
    /// For each choice of a seed, the number of seeds by value.
    choices: BTreeMap<&'static str, BTreeMap<String, u64>>,
    cpu_time: Duration,
    replies: u64,
    turns: u64,
    ok: u64,
    rejected: u64,
    unknown: u64,
    undecided: u64,
    fired: BTreeMap<FaultKind, u64>,
    /// For each failpoint, the seeds that reached it.
    reached: BTreeMap<Point, u64>,
    /// For each failpoint, the nodes that were stopped at it.
    killed: BTreeMap<Point, u64>,
    failed: Vec<(RunOptions, Failure)>,
}

impl Totals {
    fn add(&mut self, outcome: &Outcome, cpu_time: Duration) {
        self.simulated_ns += outcome.simulated_ns;
        for (name, value) in &outcome.choices {
            let values = self.choices.entry(name).or_default();
            *values.entry(value.clone()).or_default() += 1;
        }
        self.cpu_time += cpu_time;
        self.replies += outcome.replies;
        self.turns += outcome.turns;
        self.ok += outcome.counts.ok;
        self.rejected += outcome.counts.rejected;
        self.unknown += outcome.counts.unknown;
        self.undecided += outcome.counts.undecided;
        for (kind, count) in &outcome.fired {
            *self.fired.entry(*kind).or_default() += count;
        }
        for point in outcome.hits.keys() {
            *self.reached.entry(*point).or_default() += 1;
        }
        for (point, count) in &outcome.kills {
            *self.killed.entry(*point).or_default() += count;
        }
    }

    fn faults(&self) -> u64 {
        self.fired.values().sum()
    }

    fn print(&self, elapsed: Duration, jobs: usize) {
        for (name, values) in &self.choices {
            let counts = values
                .iter()
                .map(|(value, seeds)| format!("{}: {seeds}", value.trim()));
            println!("{name}: {}", counts.collect::<Vec<_>>().join(" · "));
        }
        println!("{} faults: {}", self.faults(), listed(&self.fired));
        println!(
            "workload: {} commands succeeded, {} rejected, {} unknown; {} keys undecided",
            self.ok, self.rejected, self.unknown, self.undecided
        );
        let cpu = self.cpu_time.as_secs_f64();
        println!(
            "{} seeds in {:.1} s on {jobs} cores, {cpu:.1} s of CPU time; {} answered client commands in {} turns; per CPU second \
             {:.0} commands, {:.1} seeds and {:.0} simulated seconds",
            self.seeds,
            elapsed.as_secs_f64(),
            self.replies,
            self.turns,
            self.replies as f64 / cpu,
            self.seeds as f64 / cpu,
            self.simulated_ns as f64 / 1e9 / cpu,
        );
    }

    fn print_table(&self) {
        println!("| failpoint | seeds that reached it | nodes stopped at it |\n|---|---|---|");
        for point in Point::ALL {
            let count = |counts: &BTreeMap<Point, u64>| counts.get(point).copied().unwrap_or(0);
            let (reached, killed) = (count(&self.reached), count(&self.killed));
            println!("| {} | {reached} | {killed} |", point.name());
        }
    }

    /// Prints the coverage of the failpoints. Returns false if some are missing that this many seeds must cover.
    fn check_coverage(&self) -> bool {
        let all = Point::ALL.len();
        let missing = |counts: &BTreeMap<Point, u64>| -> Vec<&str> {
            let points = Point::ALL.iter();
            let points = points.filter(|point| !counts.contains_key(point));
            points.map(|point| point.name()).collect()
        };
        let (unreached, unkilled) = (missing(&self.reached), missing(&self.killed));
        println!(
            "failpoints: {} of {all} reached, nodes stopped at {} of {all}",
            all - unreached.len(),
            all - unkilled.len()
        );
        let mut is_covered = true;
        for (what, missing, seeds) in [
            ("never reached", unreached, SEEDS_REACHING_ALL),
            ("no node stopped at", unkilled, SEEDS_KILLING_AT_ALL),
        ] {
            if missing.is_empty() {
                continue;
            }
            let is_failure = self.seeds >= seeds;
            let verdict = match is_failure {
                true => format!(" (FAILED: {seeds} seeds must cover all)"),
                false => String::new(),
            };
            println!("  {what}{verdict}: {}", missing.join(" "));
            is_covered &= !is_failure;
        }
        is_covered
    }
}

/// Runs one seed twice, and shrinks it if it fails and `is_to_shrink`. Returns the exit code.
pub fn run_one(options: &RunOptions, is_to_shrink: bool) -> i32 {
    match run_twice(options) {
        Ok(outcome) => {
            let seconds = outcome.simulated_ns as f64 / 1e9;
            println!(
                "seed {}: trace {:016x}, {seconds:.1} simulated seconds, {:?}, faults: {}",
                options.seed,
                outcome.trace,
                outcome.counts,
                listed(&outcome.fired)
            );
            0
        }
        Err(failure) if is_to_shrink => {
            println!("{}\nshrinking:", failure.why);
            let (options, failure) = shrink(options, *failure, |command| println!("  {command}"));
            print_failure(&options, &failure);
            1
        }
        Err(failure) => {
            print_failure(options, &failure);
            1
        }
    }
}

fn run_twice(options: &RunOptions) -> Result<Outcome, Box<Failure>> {
    let first = run(options)?;
    let second = run(options)?;
    match first == second {
        true => Ok(first),
        false => Err(Box::new(Failure {
            why: format!("two runs of the same seed differ:\n  {first:?}\n  {second:?}"),
            timeline: String::new(),
            faults: first.faults,
            seconds: 0,
        })),
    }
}

/// Prints the check that has failed, in one line.
fn print_check(seed: u64, failure: &Failure) {
    let check = failure.why.lines().next().unwrap_or_default();
    println!("seed {seed} failed: {check}");
}

fn print_failure(options: &RunOptions, failure: &Failure) {
    let (timeline, why, command) = (&failure.timeline, &failure.why, options.command());
    println!("\n{timeline}\n{why}\n\nrepeat with: {command}");
}

/// How a campaign runs and reports.
#[derive(Clone, Copy)]
pub struct Settings {
    /// The number of parallel runs.
    pub jobs: usize,
    /// Whether it prints the coverage of each failpoint.
    pub has_table: bool,
    /// Whether it continues after a failure. Then it prints only a line for each.
    pub goes_on: bool,
    /// Whether the seeds without a balancer are skipped.
    pub needs_balancer: bool,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            jobs: cores(),
            has_table: false,
            goes_on: false,
            needs_balancer: false,
        }
    }
}

/// Runs many seeds. Returns the exit code.
pub fn run_many(seeds: &Seeds, options: &RunOptions, settings: Settings) -> i32 {
    let Settings {
        jobs,
        has_table,
        goes_on,
        needs_balancer,
    } = settings;
    let start = Instant::now();
    let (first, last, until) = match seeds {
        Seeds::Range(range) => (*range.start(), *range.end(), None),
        Seeds::Random { minutes } => {
            let first = fastrand::u64(..1 << 48);
            println!("first seed: {first}");
            let until = start + Duration::from_secs(60 * minutes);
            (first, u64::MAX, Some(until))
        }
    };
    let bar = progress_bar(until.is_none().then(|| last - first + 1));
    let (next, has_failed) = (AtomicU64::new(first), AtomicBool::new(false));
    let totals = Mutex::new(Totals::default());
    let is_over =
        || has_failed.load(Ordering::Relaxed) || until.is_some_and(|until| Instant::now() >= until);
    let worker = || {
        while !is_over() {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if seed > last {
                return;
            }
            let options = RunOptions {
                seed,
                ..options.clone()
            };
            if needs_balancer && !options.swarm().has_balancer {
                bar.inc(1);
                continue;
            }
            let start = cpu_time();
            let (result, runs) = match seed % RUN_TWICE {
                0 => (run_twice(&options), 2),
                _ => (run(&options), 1),
            };
            let elapsed = (cpu_time() - start) / runs;
            let mut totals = totals.lock().unwrap();
            totals.seeds += 1;
            match result {
                Ok(outcome) => totals.add(&outcome, elapsed),
                Err(failure) => {
                    has_failed.store(!goes_on, Ordering::Relaxed);
                    if goes_on {
                        bar.suspend(|| print_check(seed, &failure));
                    }
                    totals.failed.push((options, *failure));
                }
            }
            bar.inc(1);
            let (faults, commands) = (totals.faults(), totals.replies);
            bar.set_message(format!("{faults} faults, {commands} commands"));
        }
    };
    thread::scope(|scope| {
        for _ in 0..jobs {
            scope.spawn(worker);
        }
    });
    bar.finish_and_clear();
    let mut totals = totals.into_inner().unwrap();
    totals.failed.sort_by_key(|(options, _)| options.seed);
    totals.print(start.elapsed(), jobs);
    if has_table {
        totals.print_table();
    }
    let has_defaults = *options == RunOptions::new(options.seed);
    let is_covered = totals.check_coverage() || !has_defaults;
    if !goes_on {
        let failed = || totals.failed.iter();
        failed().for_each(|(options, failure)| print_failure(options, failure));
        failed().for_each(|(options, failure)| print_check(options.seed, failure));
    }
    let failed = totals.failed.len();
    println!("{} passed, {failed} failed", totals.seeds - failed as u64);
    i32::from(!is_covered || failed > 0)
}

fn listed(fired: &BTreeMap<FaultKind, u64>) -> String {
    let all: Vec<String> = fired
        .iter()
        .map(|(kind, count)| format!("{kind:?} {count}"))
        .collect();
    all.join(", ")
}

/// A progress bar, hidden unless stderr is a terminal. `seeds`: the number of seeds, if it is limited.
fn progress_bar(seeds: Option<u64>) -> ProgressBar {
    if !std::io::stderr().is_terminal() {
        return ProgressBar::hidden();
    }
    let bar = ProgressBar::with_draw_target(seeds, ProgressDrawTarget::stderr());
    let template = "{wide_bar} {pos}/{len} seeds · {per_sec} · {msg}";
    match ProgressStyle::with_template(template) {
        Ok(style) => bar.with_style(style),
        Err(_) => bar,
    }
}
