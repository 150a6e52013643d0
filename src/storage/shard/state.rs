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
    /// The record, synced whatever `--sync` is: it has a term or vote of a group of several replicas, a change of the
    /// members, or the commit of such a change.
    Synced,
    /// The record, synced too; and a snapshot up to this index has replaced the log and the store.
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

/// The last entry of a log. Of two logs, that with the greater one is more up to date: the term counts first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct LastEntry {
    /// Its term.
    pub term: u64,
    /// Its index.
    pub index: u64,
}

/// How far a follower is.
#[derive(Debug, Clone, Copy)]
pub struct Position {
    /// The last entry that it has, or will have with a snapshot.
    pub index: u64,
    /// Whether it has been silent for longer than a restart takes.
    pub is_away: bool,
}

/// A follower that gets entries from its leader's files.
#[derive(Debug, Clone, Copy)]
pub struct Fed {
    /// The last entry that was sent.
    pub sent: u64,
    /// The last one that it has acknowledged.
    pub matched: u64,
    /// Whether the leader has all later ones in memory.
    pub is_complete: bool,
}

/// The memory that applied entries may take, in bytes: those of all logs of a node, or of one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogBudget {
    /// For followers that may come back.
    pub kept: usize,
    /// For followers that are known to lack them.
    pub needed: usize,
    /// Whether followers can get older entries from files.
    pub has_files: bool,
}

impl LogBudget {
    /// The budget of a node with so many bytes of data: the more it has, the more a snapshot costs.
    pub fn of_data(bytes: usize) -> LogBudget {
        LogBudget {
            kept: (bytes / 8).clamp(16 << 20, 256 << 20),
            needed: (bytes / 2).max(256 << 20),
            has_files: false,
        }
    }

    /// The same for a node with files, which has space to keep so many bytes of them for its followers.
    pub fn beside_files(bytes: usize, space: u64) -> LogBudget {
        let budget = LogBudget::of_data(bytes);
        LogBudget {
            needed: match space >= budget.needed as u64 {
                true => LogBudget::of_data(0).needed,
                false => budget.needed,
            },
            has_files: true,
            ..budget
        }
    }

    /// The budget of each of several logs that take these bytes now. What the short ones leave goes to the long ones.
    pub fn divided(self, mut lengths: Vec<usize>) -> LogBudget {
        lengths.sort_unstable();
        let share = |mut left: usize| {
            let mut count = lengths.len().max(1);
            for &length in &lengths {
                if count == 1 || length > left / count {
                    break;
                }
                (left, count) = (left - length, count - 1);
            }
            left / count
        };
        LogBudget {
            kept: share(self.kept),
            needed: share(self.needed),
            ..self
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logs_share_one_budget_and_a_busy_one_gets_what_the_others_leave() {
        let (kept, needed) = (100, 1000);
        let share = |lengths: &[usize]| {
            LogBudget {
                kept,
                needed,
                has_files: false,
            }
            .divided(lengths.to_vec())
        };
        assert_eq!((share(&[]).kept, share(&[0, 0, 0]).kept), (100, 100));
        assert_eq!(
            (share(&[90, 10, 0]).kept, share(&[90, 10, 90]).kept),
            (90, 45)
        );
        assert_eq!(
            share(&[90; 4]),
            LogBudget {
                kept: 25,
                needed: 730,
                has_files: false
            }
        );
    }
}
