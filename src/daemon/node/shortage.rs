//! The state of a node that makes room in its memory.

use std::collections::BTreeMap;

use crate::machine::account::Account;
use crate::machine::fragmentation::Mover;
use crate::reactor::id::ConnId;
use crate::reactor::timer::Nanos;
use crate::store::defragment::DefragmentCursor;

/// How long a shortage lets writes wait.
pub const WAIT_NANOS_MAX: Nanos = 5_000_000_000;

/// How long writes have lacked memory.
#[derive(Default)]
pub struct ShortageClock {
    since: Option<Nanos>,
    /// Whether they have waited for too long, and are refused.
    pub is_overdue: bool,
}

impl ShortageClock {
    /// Notes whether they lack it now.
    #[inline]
    pub fn update(&mut self, is_short: bool, now: Nanos) {
        self.since = is_short.then(|| self.since.unwrap_or(now));
        self.is_overdue = self.since.is_some_and(|it| now - it > WAIT_NANOS_MAX);
    }
}

/// Room besides the margin, which a cache makes by evictions.
#[derive(Debug, Clone, Copy, Default)]
pub struct Demand {
    /// Its bytes.
    pub bytes: usize,
    /// The bytes of keys that it leaves in any case.
    pub key_bytes_min: usize,
    /// When it ends, unless a write renews it.
    pub until: Nanos,
}

impl Demand {
    /// Its bytes at this time.
    pub fn at(self, now: Nanos) -> usize {
        if now < self.until { self.bytes } else { 0 }
    }
}

/// The memory that a write has lacked in an earlier run.
#[derive(Debug, Clone, Copy)]
pub struct RoomWait {
    /// The spare bytes that its next run waits for; 0 once it has got them.
    pub bytes: usize,
    /// The time of its first lack.
    pub since: Nanos,
}

/// The state of a node [near its hard limit](crate::exec::shortage).
#[derive(Default)]
pub struct HardLimit {
    /// The bytes of keys beyond which it evicts some, whatever `maxmemory` allows.
    pub key_bytes_max: Option<usize>,
    /// When that was last derived from the room.
    pub derived_at: Nanos,
    /// The room that long writes wait for.
    pub demand: Demand,
    /// The unsent output of all connections at the end of the last turn.
    pub unsent_bytes: usize,
    /// Whether a write has begun to wait for memory in this turn.
    pub is_awaited: bool,
    /// When one last did.
    pub waited_at: Option<Nanos>,
    /// The clients with much unsent output, while memory is short: its length, and since when that has not fallen.
    pub unread: BTreeMap<ConnId, (usize, Nanos)>,
    /// The memory of those whose output has not fallen since the last tick. They give way, so no key is evicted for it.
    pub unread_bytes: usize,
    /// The shortage of this node.
    pub own: ShortageClock,
    /// That of the other replicas of any shard.
    pub of_replicas: ShortageClock,
}

/// A pass that moves values out of sparse pages.
pub struct DefragmentPass {
    /// The sparse sizes at its start.
    pub mover: Mover,
    /// The shard with which it continues.
    pub shard: u16,
    /// Its position in that shard.
    pub cursor: DefragmentCursor,
}

/// The state of [defragmentation](crate::exec::defragment).
#[derive(Default)]
pub struct Defragmentation {
    /// The pass in progress.
    pub pass: Option<DefragmentPass>,
    /// When its next slice is due, or else the repetition of the last pass.
    pub next_at: Nanos,
    /// The time from the end of a pass to its repetition.
    pub repeat_nanos: Nanos,
    /// The unused bytes in pages that the last pass has left.
    pub unmoved_bytes: usize,
    /// The number of allocations that were moved.
    pub moved: u64,
}

impl Defragmentation {
    /// The bytes that the next pass is expected to free.
    pub fn movable_bytes(&self, account: &Account) -> usize {
        account.unused_bytes().saturating_sub(self.unmoved_bytes)
    }
}
