//! Tiering: a node keeps its least used values on the disk only, and reads them when a command needs them.
//!
//! The key of a *cold* value stays in memory, with the place of that value in a value file. In the stage *execute*,
//! [`command::execute`](crate::exec::command::execute) calls [`values::require`] before each command. So a `GET` of a
//! cold value runs twice:
//!
//! ```text
//!   first run    values::require finds the value absent from its cache ─▶ values::wait requests and pins it
//!                ─▶ Flow::Waits(Reason::Disk): the session is parked, and other clients continue
//!   meanwhile    at the end of the turn, the engine gives all requested values to its reading threads
//!                ─▶ they return, and the values enter the cache ─▶ values::wake resumes the session
//!   second run   the request passes all stages again ─▶ values::require finds the value cached ─▶ GET replies
//!                ─▶ its wait ends, which unpins the value
//! ```
//!
//! - [`values`]: a command waits for its values. [`needs`]: which parts of them it reads.
//! - [`units`]: transactions and scripts, which learn of some values only while they run.
//! - [`spills`]: when values go to the disk. `limits`: how much memory and disk they take.
//!
//! The [engine](crate::engine::tiering) has the jobs that write, read and compact the files, because a follower and a
//! node that loads its data need them too.
//!
//! Invariants:
//!
//! 1. A command runs only when all values that it reads are in memory. So a failed read changes nothing.
//! 2. A value that a request has waited for is pinned: no cache drops it before that request has ended.
//! 3. The reactor reads a value itself only if its unit cannot wait or has waited too often, if the command needs more
//!    chunks than are known in advance, or after a failed read.

mod limits;
pub mod needs;
pub mod spills;
pub mod units;
pub mod values;

use std::collections::BTreeMap;

use crate::reactor::timer::Nanos;
use crate::store::cold::prefetch::PinnedValues;

/// The values that a request waits for, and keeps until it has ended.
#[derive(Default)]
pub struct ColdWait {
    /// The values of all its waits.
    pinned: PinnedValues,
    /// How often it has requested values.
    requests: u32,
}

/// How long the values of a loan are kept for its grant.
const LENT_NANOS: Nanos = 10_000_000_000;

/// The values of a loan, from before its lock until its grant.
struct LentValues {
    pinned: PinnedValues,
    /// When they are dropped, because the loan may have been given up.
    expires_at: Nanos,
}

/// The cold values that a node keeps in memory for other work than a waiting request.
#[derive(Default)]
pub struct Tiering {
    /// The values that the last command has read while the reactor waited.
    pinned: PinnedValues,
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
