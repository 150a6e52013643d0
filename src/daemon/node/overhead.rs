//! The overhead: the memory besides keys and values that counts for `maxmemory`.
//!
//! The node can measure only the sum of that memory. It has the buffers of writes, but also whatever reads take for a
//! while: replies, their conversion for HTTP, queries, and buffers that another thread has yet to free. If all of it
//! counted, a read would evict keys, or cause `OOM` for the writes of other clients.
//!
//! Invariants:
//!
//! 1. The overhead grows by no more than the bytes that are written, except to return to its level before a job of an
//!    index. The measurement falls short during such a job, because the most that it can take is deducted.
//! 2. It does not grow by the memory that reading clients keep, however long they keep it.

use crate::reactor::timer::Nanos;

/// The memory of reading clients is added up again after this time, or when the measured memory has grown by so much.
const READERS_NANOS: Nanos = 100_000_000;
const READERS_STEP_BYTES: usize = 256 << 10;
/// The capacity of a client's buffers is up to so many times their length.
const CAPACITY_FACTOR: usize = 2;

/// The overhead, and what limits its growth.
#[derive(Debug, Default)]
pub(super) struct Overhead {
    /// The bytes that count.
    bytes: usize,
    /// The bytes of all writes, as of the last turn.
    written_bytes: u64,
    /// The most bytes that have counted since the running jobs of indexes began; 0 without any.
    bytes_during_jobs: usize,
    readers: Readers,
}

/// The last sum of the memory of reading clients.
#[derive(Debug, Default)]
struct Readers {
    bytes: usize,
    summed_at: Nanos,
    /// The measured memory at that time.
    measured_bytes: usize,
}

/// The state of a node at the end of a turn.
#[derive(Debug, Clone, Copy)]
pub(super) struct Turn {
    pub(super) now: Nanos,
    /// All memory besides keys and values.
    pub(super) measured_bytes: usize,
    /// The part of the overhead that stays, even if less is measured.
    pub(super) peak_bytes: usize,
    /// The bytes of all writes so far.
    pub(super) written_bytes: u64,
    /// Whether other threads work on indexes.
    pub(super) has_index_jobs: bool,
}

impl Overhead {
    /// The bytes that count for `maxmemory`.
    #[inline]
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Counts all measured memory. This is for a node that loads its data, or gets a new limit.
    pub(super) fn reset(&mut self, turn: Turn) {
        self.bytes = turn.measured_bytes.max(turn.peak_bytes);
        self.written_bytes = turn.written_bytes;
        self.bytes_during_jobs = 0;
    }

    /// The overhead after a turn. `reader_bytes` adds up the memory of reading clients, which visits every client.
    pub(super) fn after(mut self, turn: Turn, reader_bytes: impl FnOnce() -> usize) -> Overhead {
        let new_bytes = turn.written_bytes.saturating_sub(self.written_bytes) as usize;
        self.written_bytes = turn.written_bytes;
        let level = self.bytes.max(self.bytes_during_jobs);
        self.bytes_during_jobs = if turn.has_index_jobs { level } else { 0 };
        if turn.measured_bytes <= self.bytes {
            self.bytes = turn.measured_bytes.max(turn.peak_bytes);
            return self;
        }
        let is_old = turn.now >= self.readers.summed_at + READERS_NANOS;
        let has_grown = turn.measured_bytes > self.readers.measured_bytes + READERS_STEP_BYTES;
        let bytes_max = level + new_bytes;
        if bytes_max > self.bytes && (is_old || has_grown) {
            self.readers = Readers {
                bytes: reader_bytes(),
                summed_at: turn.now,
                measured_bytes: turn.measured_bytes,
            };
        }
        let of_readers = CAPACITY_FACTOR * self.readers.bytes;
        let own = turn.measured_bytes.saturating_sub(of_readers);
        self.bytes = own.clamp(self.bytes, bytes_max);
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    fn turn(measured_bytes: usize, written_bytes: usize) -> Turn {
        Turn {
            now: 0,
            measured_bytes,
            peak_bytes: 0,
            written_bytes: written_bytes as u64,
            has_index_jobs: false,
        }
    }

    fn one_mebibyte() -> Overhead {
        let mut overhead = Overhead::default();
        overhead.reset(turn(MIB, 0));
        overhead
    }

    #[test]
    fn it_grows_by_at_most_the_written_bytes_and_falls_at_once() {
        let overhead = one_mebibyte().after(turn(20 * MIB, 0), || 0);
        assert_eq!(overhead.bytes(), MIB);
        let overhead = overhead.after(turn(20 * MIB, 100), || 0);
        assert_eq!(overhead.bytes(), MIB + 100);
        let overhead = overhead.after(turn(20 * MIB, 100 * MIB), || 0);
        assert_eq!(overhead.bytes(), 20 * MIB);
        let overhead = overhead.after(turn(2 * MIB, 100 * MIB), || 0);
        assert_eq!(overhead.bytes(), 2 * MIB);
    }

    #[test]
    fn without_writes_it_returns_only_to_its_level_before_a_job_of_an_index() {
        for (has_index_jobs, bytes) in [(true, MIB), (false, 0)] {
            let dip = Turn {
                has_index_jobs,
                ..turn(0, 0)
            };
            let overhead = one_mebibyte().after(dip, || 0).after(dip, || 0);
            assert_eq!(overhead.bytes(), 0);
            assert_eq!(overhead.after(turn(20 * MIB, 0), || 0).bytes(), bytes);
        }
    }

    #[test]
    fn writes_do_not_let_it_grow_by_the_memory_of_readers() {
        let overhead = one_mebibyte().after(turn(20 * MIB, 100 * MIB), || 15 * MIB);
        assert_eq!(overhead.bytes(), MIB);
    }
}
