//! Whole nodes on a simulated disk that loses data, fails and fills up: acknowledged writes must survive.
//!
//! A test runs one node with a simulated network and disk, and clients that send text. [`script`] runs a sequence of
//! commands and records which were acknowledged; [`check`](script::check) starts a node on the disk that a crash has
//! left, and compares it with an in-memory node that ran the same commands.
//!
//! `DURABLE_FULL=1` tests a fault at every call of the disk; the default is a sample that takes seconds. `MARLINE_SEED`
//! is the seed of all scripts (default: 1). `scripts/soak durable` runs many seeds.

#![allow(unreachable_pub, clippy::unwrap_used, reason = "a test")]

mod encrypted;
mod expiry;
mod faults;
mod full;
mod groups;
mod growth;
mod history;
mod keys;
mod long;
mod losses;
mod lost_second;
mod restarts;
mod script;
mod sessions;
mod world;

use crate::settings::seed;

/// Whether to test every fault instead of a sample.
fn is_full_run() -> bool {
    std::env::var_os("DURABLE_FULL").is_some()
}

/// The first `count` seeds derived from [`seed`].
fn seeds(count: u64) -> impl Iterator<Item = u64> {
    let first = seed() * 1_000;
    first..first + count
}
