//! The state of a node that makes room in its memory.

use crate::machine::account::Account;
use crate::machine::fragmentation::Mover;
use crate::reactor::timer::Nanos;
use crate::store::defragment::DefragmentCursor;

/// The state of a node [near its hard limit](crate::exec::shortage).
#[derive(Default)]
pub struct HardLimit {
    /// The bytes of keys beyond which it evicts some, whatever `maxmemory` allows.
    pub key_bytes_max: Option<usize>,
    /// When that was last set below the bytes of the keys.
    pub lowered_at: Nanos,
    /// Since when writes lack memory.
    pub short_since: Option<Nanos>,
    /// Whether they have waited for too long, and are refused.
    pub is_overdue: bool,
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
