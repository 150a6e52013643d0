//! The overhead: the memory besides keys and values that counts for `maxmemory`.
//!
//! The node can measure only the sum of that memory. It has the buffers of writes, but also whatever reads take for a
//! while: replies, their conversion for HTTP, queries, and buffers that another thread has yet to free. If all of it
//! counted, a read would evict keys, or cause `OOM` for the writes of other clients.
//!
//! Invariants:
//!
//! 1. The overhead exceeds its recent peak by no more than the bytes that are written.
//! 2. It does not grow by the memory that reading clients keep, however long they keep it.

use crate::reactor::timer::Nanos;

/// The memory of reading clients is added up again after this time, or when the measured memory has grown by so much.
const READERS_NANOS: Nanos = 100_000_000;
const READERS_STEP_BYTES: usize = 256 << 10;
/// The overhead may return to its peak of this period and the one before, without further writes. Its measurement falls
/// short while indexes are built, because the estimates of those jobs are deducted from it.
const PERIOD_NANOS: Nanos = 2_500_000_000;
/// The capacity of a client's buffers is up to so many times their length.
const CAPACITY_FACTOR: usize = 2;

/// The overhead, and what limits its growth.
#[derive(Debug, Default)]
pub(super) struct Overhead {
    /// The bytes that count.
    bytes: usize,
    /// The bytes of all writes, as of the last turn.
    written_bytes: u64,
    recent: RecentPeak,
    readers: Readers,
}

/// The most bytes that have counted in the last two periods.
#[derive(Debug, Default)]
struct RecentPeak {
    /// The number of the current period.
    period: u64,
    current_bytes: usize,
    previous_bytes: usize,
}

impl RecentPeak {
    /// Notes the bytes that count now, and returns the peak.
    fn note(&mut self, bytes: usize, now: Nanos) -> usize {
        let period = now / PERIOD_NANOS;
        if period != self.period {
            let is_next = period == self.period + 1;
            self.previous_bytes = if is_next { self.current_bytes } else { 0 };
            self.current_bytes = 0;
            self.period = period;
        }
        self.current_bytes = self.current_bytes.max(bytes);
        self.current_bytes.max(self.previous_bytes)
    }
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
        self.recent = RecentPeak::default();
    }

    /// The overhead after a turn. `reader_bytes` adds up the memory of reading clients, which visits every client.
    pub(super) fn after(mut self, turn: Turn, reader_bytes: impl FnOnce() -> usize) -> Overhead {
        let new_bytes = turn.written_bytes.saturating_sub(self.written_bytes) as usize;
        self.written_bytes = turn.written_bytes;
        let recent_bytes = self.recent.note(self.bytes, turn.now);
        if turn.measured_bytes <= self.bytes {
            self.bytes = turn.measured_bytes.max(turn.peak_bytes);
            return self;
        }
        let is_old = turn.now >= self.readers.summed_at + READERS_NANOS;
        let has_grown = turn.measured_bytes > self.readers.measured_bytes + READERS_STEP_BYTES;
        let bytes_max = recent_bytes + new_bytes;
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
    fn it_returns_to_a_recent_level_without_writes() {
        let fallen = || one_mebibyte().after(turn(0, 0), || 0);
        assert_eq!(fallen().bytes(), 0);
        assert_eq!(fallen().after(turn(20 * MIB, 0), || 0).bytes(), MIB);
        for (periods, bytes) in [(1, MIB), (2, 0)] {
            let later = Turn {
                now: periods * PERIOD_NANOS,
                ..turn(20 * MIB, 0)
            };
            assert_eq!(fallen().after(later, || 0).bytes(), bytes);
        }
    }

    #[test]
    fn writes_do_not_let_it_grow_by_the_memory_of_readers() {
        let overhead = one_mebibyte().after(turn(20 * MIB, 100 * MIB), || 15 * MIB);
        assert_eq!(overhead.bytes(), MIB);
    }
}
