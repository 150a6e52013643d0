//! The state of [spills](crate::engine::spills).

use std::collections::{BTreeMap, BTreeSet};

use crate::engine::apply_limit::ApplyLimit;
use crate::reactor::timer::Nanos;
use crate::store::cold::search::SpillSearch;

/// What the last searches in a shard have shown.
#[derive(Default)]
pub(in crate::engine) struct Searched {
    /// The last use of the values that were spilled last, in Unix milliseconds. The earliest shard is next.
    pub(in crate::engine) used_ms: u64,
    /// Set if it has too little to spill.
    pub(in crate::engine) exhausted: Option<Exhausted>,
    /// The last searches that have found enough values, but have led to no stub yet.
    pub(in crate::engine) futile: u32,
    /// No search begins before this time, unless an exhausted shard has grown.
    pub(in crate::engine) paused_until: Nanos,
}

/// A shard whose keys must stay in memory.
#[derive(Clone, Copy)]
pub(in crate::engine) struct Exhausted {
    /// The fewest bytes that its keys have had since.
    pub(in crate::engine) key_bytes: usize,
    /// The growth after which it may have enough values again.
    pub(in crate::engine) slack_bytes: usize,
}

/// The state of spilling.
#[derive(Default)]
pub(in crate::engine) struct Spills {
    pub(in crate::engine) searched: BTreeMap<u16, Searched>,
    /// The search in progress, with its shard.
    pub(in crate::engine) search: Option<(u16, SpillSearch)>,
    /// The shard whose file is being written.
    pub(in crate::engine) writing: Option<u16>,
    /// Whether the last spill that was due would have taken the space of the next snapshots.
    pub(in crate::engine) lacks_space: bool,
    /// The bytes of the values that writes have loaded since then, and that no spill has made up for.
    pub(in crate::engine) reloaded_bytes: usize,
    /// When the last spill has ended, or those loads have begun.
    pub(in crate::engine) progressed_at: Nanos,
    /// Whether half of the space for a spill was free at the last check.
    pub(in crate::engine) has_reserve: bool,
    /// Whether hashes with expiring fields stay in memory, because this node may still be downgraded.
    pub(in crate::engine) leaves_expiring_hashes: bool,
    /// `None` without tiering.
    pub(in crate::engine) apply_limit: Option<ApplyLimit>,
    /// The shards whose next entry waits because of that limit.
    pub(in crate::engine) awaiting: BTreeSet<u16>,
}
