//! The state of the units and loans that need [cold values](crate::exec::cold_values).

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

/// The values of a loan, from before its lock until its grant.
pub struct LentValues {
    /// The values.
    pub pinned: PinnedValues,
    /// When they are dropped, because the loan may have been given up.
    pub expires_at: Nanos,
}

/// The cold values of the present unit, and of loans.
#[derive(Default)]
pub struct ColdUnits {
    /// Whether the present transaction or script is undone if it lacks a value.
    pub may_undo: bool,
    /// The values that it has lacked. It is undone, and waits for them.
    pub missed: Vec<ColdValue>,
    /// The error for which it is undone.
    pub failure: Option<String>,
    /// The values that the last command has read while the reactor waited.
    pub pinned: PinnedValues,
    /// Whether the last request that waits for values has begun a read. Later ones of its pipeline may have to.
    pub has_requested: bool,
    /// Whether reads have ended since the forwarded requests that wait for values were last examined.
    pub are_forwarded_due: bool,
    /// By shard and attempt.
    pub lent: BTreeMap<(u16, u64), LentValues>,
}

impl ColdUnits {
    /// Drops the values that nothing needs any more.
    pub fn end_turn(&mut self, now: Nanos) {
        self.pinned = PinnedValues::default();
        self.lent.retain(|_, it| now < it.expires_at);
    }
}
