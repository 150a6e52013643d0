//! The state of the units and loans that need [cold values](crate::features::tiering::values).

pub mod limits;
pub mod needs;
pub mod spills;
pub mod units;
pub mod values;

use std::collections::BTreeMap;

use crate::reactor::timer::Nanos;
use crate::store::cold::prefetch::{ColdValue, PinnedValues};

/// The values that a request waits for, and keeps until it has ended.
#[derive(Default)]
pub struct ColdWait {
    /// The values of all its waits.
    pub pinned: PinnedValues,
    /// How often it has requested values.
    pub requests: u32,
    /// How often a run of it was undone for that.
    pub undone_runs: u32,
}

/// How long the values of a loan are kept for its grant.
const LENT_NANOS: Nanos = 10_000_000_000;

/// The values of a loan, from before its lock until its grant.
struct LentValues {
    pinned: PinnedValues,
    /// When they are dropped, because the loan may have been given up.
    expires_at: Nanos,
}

/// The cold values of the present unit, and of loans.
#[derive(Default)]
pub struct Tiering {
    /// Whether the present transaction or script is undone if it lacks a value.
    pub may_undo: bool,
    /// The values that it has lacked. It is undone, and waits for them.
    pub missed: Vec<ColdValue>,
    /// The error for which it is undone.
    pub failure: Option<String>,
    /// The values that the last command has read while the reactor waited.
    pub pinned: PinnedValues,
    /// Whether the last request that waits for values has begun a read. Later ones of its pipeline may have to.
    has_requested: bool,
    /// Whether reads have ended since the forwarded requests that wait for values were last examined.
    are_forwarded_due: bool,
    /// By shard and attempt.
    lent: BTreeMap<(u16, u64), LentValues>,
}

impl Tiering {
    /// Keeps the values of an attempt of a loan in memory, until they are released or the attempt must have ended.
    pub fn keep_lent(&mut self, shard: u16, attempt: u64, pinned: PinnedValues, now: Nanos) {
        let expires_at = now + LENT_NANOS;
        self.lent
            .insert((shard, attempt), LentValues { pinned, expires_at });
    }

    /// Whether some of those values are still being read.
    pub fn is_reading_lent(&mut self, shard: u16, attempt: u64) -> bool {
        let lent = self.lent.get_mut(&(shard, attempt));
        lent.is_some_and(|it| !it.pinned.is_complete())
    }

    /// Lets the caches drop those values.
    pub fn release_lent(&mut self, shard: u16, attempt: u64) {
        self.lent.remove(&(shard, attempt));
    }

    /// Whether reads have ended since the last call. Forwarded requests that wait for values may be due then.
    pub fn take_progress(&mut self) -> bool {
        std::mem::take(&mut self.are_forwarded_due)
    }

    /// Drops the values that nothing needs any more.
    fn end_turn(&mut self, now: Nanos) {
        self.pinned = PinnedValues::default();
        self.lent.retain(|_, it| now < it.expires_at);
    }
}
