//! The state of [prefetching](crate::engine::cold_reads).

use std::collections::{BTreeMap, VecDeque};

use crate::reactor::backend::READ_THREADS;
use crate::reactor::timer::Nanos;
use crate::store::cold::prefetch::{ColdValue, PinnedValues};

/// Jobs that have not ended: each thread finds its next one without a turn of the reactor.
pub const READ_JOBS_MAX: usize = 2 * READ_THREADS;

/// The values for the next entries of a follower.
pub(in crate::engine) struct AppliedValues {
    /// The last entry that they belong to.
    pub(in crate::engine) last_index: u64,
    pub(in crate::engine) pinned: PinnedValues,
}

/// The reads that have not ended.
#[derive(Default)]
pub struct ColdReads {
    pub(in crate::engine) queued: VecDeque<ColdValue>,
    /// The bytes of the values that are queued or being read.
    pub(in crate::engine) bytes: usize,
    /// By their numbers: when the running jobs have begun.
    pub(in crate::engine) running: BTreeMap<u64, Nanos>,
    pub(in crate::engine) jobs_begun: u64,
    /// By shard.
    pub(in crate::engine) of_followers: BTreeMap<u16, AppliedValues>,
    /// Whether a job has ended since this was last taken.
    pub has_progress: bool,
    /// The number of values that were read.
    pub count: u64,
}

impl ColdReads {
    /// Begins to read a value, unless its cache has it or waits for it.
    pub fn request(&mut self, value: &ColdValue) {
        if value.request() {
            self.bytes += value.bytes();
            self.queued.push_back(value.clone());
        }
    }

    /// As [`request`](Self::request), and keeps the value in its cache.
    pub fn pin(&mut self, value: ColdValue, pinned: &mut PinnedValues) {
        self.request(&value);
        pinned.add(value);
    }

    /// Whether a further job can begin.
    #[inline]
    pub(in crate::engine) fn has_job(&self) -> bool {
        !self.queued.is_empty() && self.running.len() < READ_JOBS_MAX
    }

    /// When the oldest running job has begun.
    pub(in crate::engine) fn running_since(&self) -> Option<Nanos> {
        self.running.values().next().copied()
    }
}
