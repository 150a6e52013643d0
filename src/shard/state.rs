//! The ids, times and log positions that all parts of a shard use.

use super::section;

/// Replica id of a shard of which this node has no replica.
pub const NO_REPLICA: u64 = section::NUMBER_MAX;
/// Replica id on a node that does not belong to a cluster: the only member of each group.
pub const SOLE_REPLICA: u64 = 1;
/// Nanoseconds between two ticks of raft, with the default election timeout.
pub const TICK_NANOS: u64 = 100_000_000;
/// Election timeout in ticks. A replica's rank in its group adds to it.
pub const ELECTION_TICKS: usize = 10;

/// The result of [`Shard::process_ready`]: what must be persisted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ready {
    /// Nothing.
    Nothing,
    /// The record: something was appended to it.
    Written,
    /// The record, which includes a term or vote of a group of several replicas: it must be synced whatever `--sync`
    /// is.
    Voted,
    /// The record; and a snapshot up to this index has replaced the log and the store.
    SnapshotInstalled(u64),
}

/// Both clocks of a node at one moment.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Clocks {
    /// The monotonic clock, in nanoseconds.
    pub now: u64,
    /// The wall clock, in Unix milliseconds.
    pub wall_ms: u64,
}

/// The position of a store in its log.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct AppliedState {
    /// Index of the last entry that is applied completely.
    pub index: u64,
    /// Term of that entry.
    pub term: u64,
    /// The latest timestamp up to that entry, in unix milliseconds.
    pub at_ms: u64,
}

/// A tick of raft.
#[derive(Debug, Clone, Copy)]
pub struct Tick {
    /// The time that has passed since the previous one, at least.
    pub elapsed_nanos: u64,
    /// The length of ticks from now on: the election timeout, divided by [`ELECTION_TICKS`].
    pub length_nanos: u64,
}

impl Default for Tick {
    fn default() -> Tick {
        Tick {
            elapsed_nanos: TICK_NANOS,
            length_nanos: TICK_NANOS,
        }
    }
}
