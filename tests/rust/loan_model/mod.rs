//! An exhaustive model check of [loans](marline::loan), with the real borrower, lender and ledger.
//!
//! Each unit appends its id to its keys and to a key of `main`. The search takes every order of the units' steps,
//! lenders' writes, commits and deliveries, with a budget of [faults](Fault). Late, reordered and lost messages are
//! free: a message may stay in flight for ever. `--nocapture` shows the numbers of states.
//!
//! The messages of failures name the invariants by their numbers in docs/internals/loans.md.
//!
//! The model assumes that:
//!
//! - committed entries are durable, and a new leader applies all earlier terms before it acts;
//! - a unit and its returns are one entry, as are the changes of a return and its unlock;
//! - the units that share a loan are one entry too, and so one unit of the model;
//! - no two leaders use the same number for an attempt;
//! - a deposed leader answers no reads, and sessions keep `main` from executing a unit that is in its log.
//!
//! Deliberately absent: expiry, watches, referrals, blocking commands, the pause of `main`, snapshots, encodings, units
//! that keep their keys, images of several MiB, and more than one deposed leader of a shard at a time.

mod cluster;
mod leader;
mod queries;
mod replica;
mod search;
mod table;
mod vacancies;

use self::Fault::{Abort, Double, Election, Repeat, Stall, Timeout, Undo};
use self::replica::owner;

/// A kind of step that counts against the budget.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    /// A new leader keeps any prefix of the uncommitted entries. The old one goes on, but commits nothing further.
    Election,
    /// A leader undoes any suffix of its uncommitted entries, as when its disk is full.
    Undo,
    /// A message arrives, and stays in flight.
    Double,
    /// A few ticks pass on one leader: `main` repeats its messages, or a lender reports its locks.
    Repeat,
    /// The first attempts of units time out, and may start again.
    Timeout,
    /// Units back off or become overdue, a lender defers or drops requests, or `main` loses or finds a lender's leader.
    Stall,
    /// A client disconnects, or a lender refuses its waiting requests.
    Abort,
}

const ALL: &[Fault] = &[Election, Undo, Double, Repeat, Timeout, Stall, Abort];
/// The faults of logs and links. The others add attempts and values of timers, and so many more states.
const BASIC: &[Fault] = &[Election, Undo, Double, Repeat];

/// The bounds of one search.
#[derive(Debug, Clone, Copy)]
struct Config {
    /// The keys of each unit: `a` and `b` of lender 1, and `x` of lender 2. The unit `a+b` borrows `a`, and then finds
    /// that it needs `b`. `A` is `a` with a lock on the whole shard. The unit `ab>a` requests a loan that it would
    /// share with others, and gives that up at any time for one of `a` alone.
    units: &'static [&'static str],
    /// The keys that their lenders write once.
    writes: &'static str,
    faults: &'static [Fault],
    /// The most faults on one path.
    budget: u8,
    /// Whether any number of events may precede `advance` and `forget`. Otherwise both follow each event.
    has_long_turns: bool,
}

impl Config {
    fn new(units: &'static [&'static str], writes: &'static str) -> Config {
        Config {
            units,
            writes,
            faults: &[],
            budget: 0,
            has_long_turns: true,
        }
    }

    fn short_turns(self) -> Config {
        Config {
            has_long_turns: false,
            ..self
        }
    }

    fn check(self, budget: u8, faults: &'static [Fault]) {
        search::check(Config {
            faults,
            budget,
            ..self
        });
    }

    /// Number of shards, with `main`.
    fn shards(&self) -> u16 {
        2 + u16::from(self.units.iter().any(|it| it.contains(['x', 'X'])))
    }

    fn writes_of(&self, shard: u16) -> impl Iterator<Item = char> {
        self.writes.chars().filter(move |&key| owner(key) == shard)
    }
}

#[test]
fn one_unit_commits_once_despite_faults() {
    Config::new(&["a"], "a").check(1, ALL);
    Config::new(&["a"], "a").short_turns().check(2, BASIC);
    Config::new(&["a"], "a")
        .short_turns()
        .check(2, &[Undo, Timeout]);
    Config::new(&["a"], "a")
        .short_turns()
        .check(3, &[Double, Repeat]);
}

#[test]
fn extended_loan_loses_no_write_of_its_lender() {
    Config::new(&["a+b"], "b").short_turns().check(1, ALL);
    Config::new(&["a+b"], "b")
        .short_turns()
        .check(2, &[Undo, Double, Repeat]);
}

#[test]
fn unit_with_two_lenders_is_atomic() {
    Config::new(&["ax"], "").short_turns().check(1, BASIC);
    Config::new(&["a+x"], "a")
        .short_turns()
        .check(1, &[Election, Undo, Double, Repeat, Timeout, Abort]);
}

#[test]
fn conflicting_units_are_serializable() {
    Config::new(&["a", "a"], "").short_turns().check(1, ALL);
    Config::new(&["A", "b"], "").short_turns().check(1, BASIC);
}

#[test]
fn units_that_extend_to_each_others_keys_do_not_deadlock() {
    Config::new(&["a+b", "b+a"], "").short_turns().check(0, &[]);
    Config::new(&["a+x", "x+a"], "").short_turns().check(0, &[]);
}

#[test]
fn unit_that_gives_up_a_shared_loan_leaves_no_lock() {
    Config::new(&["ab>a"], "b").short_turns().check(1, ALL);
    Config::new(&["ab>a", "b"], "").short_turns().check(0, &[]);
}

#[test]
#[ignore = "takes up to a minute and a gigabyte; scripts/verify runs it"]
fn one_unit_commits_once_despite_more_faults() {
    Config::new(&["a"], "a").check(2, BASIC);
    Config::new(&["a"], "a")
        .short_turns()
        .check(2, &[Election, Undo, Double, Repeat, Timeout, Abort]);
    Config::new(&["a"], "a")
        .short_turns()
        .check(2, &[Undo, Double, Repeat, Stall]);
    Config::new(&["a"], "a")
        .short_turns()
        .check(4, &[Undo, Double, Repeat]);
    Config::new(&["a"], "").short_turns().check(3, BASIC);
}

#[test]
#[ignore = "takes up to a minute and a gigabyte; scripts/verify runs it"]
fn extended_loan_loses_no_write_despite_more_faults() {
    Config::new(&["a+b"], "b").check(1, ALL);
    Config::new(&["a+b"], "b").short_turns().check(2, BASIC);
    Config::new(&["a+b"], "b")
        .short_turns()
        .check(3, &[Undo, Double, Repeat]);
    Config::new(&["A+b"], "b").short_turns().check(2, BASIC);
}

#[test]
#[ignore = "takes up to a minute and a gigabyte; scripts/verify runs it"]
fn unit_with_two_lenders_is_atomic_despite_more_faults() {
    Config::new(&["ax"], "").short_turns().check(1, ALL);
    Config::new(&["ax"], "")
        .short_turns()
        .check(2, &[Undo, Double, Repeat]);
    Config::new(&["a+x"], "").short_turns().check(2, BASIC);
}

#[test]
#[ignore = "takes up to a minute and a gigabyte; scripts/verify runs it"]
fn conflicting_units_are_serializable_despite_more_faults() {
    Config::new(&["a", "a"], "")
        .short_turns()
        .check(2, &[Undo, Double, Repeat]);
    Config::new(&["a", "a"], "a").check(1, BASIC);
    Config::new(&["a+b", "b+a"], "")
        .short_turns()
        .check(1, &[Undo, Double, Repeat]);
}
