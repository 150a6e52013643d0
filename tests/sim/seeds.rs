//! Fixed seeds of the simulator. `scripts/sim` runs any others.

use std::ops::RangeInclusive;

use crate::sim::campaign::{self, Seeds, Settings};
use crate::sim::run::RunOptions;

fn check(seeds: RangeInclusive<u64>, options: &RunOptions) {
    let code = campaign::run_many(&Seeds::Range(seeds), options, Settings::default());
    assert_eq!(code, 0, "a seed failed");
}

#[test]
fn the_first_seeds_pass() {
    check(1..=12, &RunOptions::new(0));
}

#[test]
fn seeds_with_moves_pass() {
    let options = RunOptions {
        needs_moves: true,
        ..RunOptions::new(0)
    };
    check(7..=8, &options);
}

#[test]
fn short_seeds_with_cold_values_pass() {
    for (seed, needs_moves) in [(1, false), (2, false), (3, true)] {
        let options = RunOptions {
            needs_spills: true,
            needs_moves,
            seconds: 10,
            ..RunOptions::new(0)
        };
        check(seed..=seed, &options);
    }
}

#[test]
fn short_seeds_with_shortages_of_memory_pass() {
    for (seed, needs_spills) in [(1, true), (2, false)] {
        let options = RunOptions {
            needs_shortages: true,
            needs_spills,
            seconds: 10,
            ..RunOptions::new(0)
        };
        check(seed..=seed, &options);
    }
}

#[test]
fn short_seeds_with_search_pass() {
    for (seed, needs_loans, needs_moves) in [(1, false, false), (2, true, false), (3, false, true)]
    {
        let options = RunOptions {
            has_search: true,
            needs_loans,
            needs_moves,
            seconds: 10,
            ..RunOptions::new(0)
        };
        check(seed..=seed, &options);
    }
}

#[test]
fn short_seeds_with_cold_documents_pass() {
    for (seed, needs_loans, needs_moves) in [(1, false, false), (2, true, false), (3, false, true)]
    {
        let options = RunOptions {
            has_search: true,
            needs_spills: true,
            needs_loans,
            needs_moves,
            seconds: 10,
            ..RunOptions::new(0)
        };
        check(seed..=seed, &options);
    }
}

#[test]
fn the_largest_random_seed_passes_twice_with_the_same_trace() {
    let options = RunOptions::new((1 << 48) - 1);
    assert_eq!(campaign::run_one(&options, false), 0, "the seed failed");
}
