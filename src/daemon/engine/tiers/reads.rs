//! The state of [prefetching](crate::engine::cold_reads).

use std::collections::{BTreeMap, VecDeque};

use crate::reactor::backend::READ_THREADS;
use crate::reactor::timer::Nanos;
use crate::store::cold::prefetch::{ColdValue, PinnedValues};

/// Jobs that have not ended: each thread finds its next one without a turn of the reactor.
pub const READ_JOBS_MAX: usize = 2 * READ_THREADS;

/// Values of one job. A slow read delays the others.
const JOB_VALUES_MAX: usize = 16;
/// A job takes values until it has so many bytes. Waking a thread takes more CPU time than reading a short value.
const JOB_BYTES: usize = 32 << 10;
/// A value of so many bytes is *long*: it has a job of its own, and does not delay the short ones.
const LONG_BYTES_MIN: usize = 128 << 10;
/// The long values that are read at the same time, unless it is only one. A read briefly takes a multiple of its value.
const LONG_BYTES_MAX: usize = 4 << 20;

/// The values for the next entries of a follower.
pub(in crate::engine) struct AppliedValues {
    /// The last entry that they belong to.
    pub(in crate::engine) last_index: u64,
    pub(in crate::engine) pinned: PinnedValues,
}

/// The reads that have not ended.
#[derive(Default)]
pub struct ColdReads {
    short: VecDeque<ColdValue>,
    long: VecDeque<ColdValue>,
    /// The bytes of the long values that are being read.
    long_bytes: usize,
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
            match value.bytes() >= LONG_BYTES_MIN {
                true => self.long.push_back(value.clone()),
                false => self.short.push_back(value.clone()),
            }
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
        (!self.short.is_empty() || self.may_read_long()) && self.running.len() < READ_JOBS_MAX
    }

    #[inline]
    fn may_read_long(&self) -> bool {
        let fits =
            |it: &ColdValue| self.long_bytes == 0 || self.long_bytes + it.bytes() <= LONG_BYTES_MAX;
        self.long.front().is_some_and(fits)
    }

    /// Removes the values of the job that [`has_job`](Self::has_job) has found.
    pub(in crate::engine) fn take_job(&mut self) -> Vec<ColdValue> {
        if self.may_read_long()
            && let Some(value) = self.long.pop_front()
        {
            self.long_bytes += value.bytes();
            return vec![value];
        }
        let mut values = Vec::new();
        let mut bytes = 0;
        while values.len() < JOB_VALUES_MAX
            && bytes < JOB_BYTES
            && let Some(value) = self.short.pop_front()
        {
            bytes += value.bytes();
            values.push(value);
        }
        values
    }

    /// Counts a value whose read has ended.
    pub(in crate::engine) fn on_read(&mut self, value: &ColdValue) {
        self.bytes -= value.bytes();
        self.count += 1;
        if value.bytes() >= LONG_BYTES_MIN {
            self.long_bytes -= value.bytes();
        }
    }

    /// When the oldest running job has begun.
    pub(in crate::engine) fn running_since(&self) -> Option<Nanos> {
        self.running.values().next().copied()
    }
}
