//! `FLUSHALL`, `FLUSHDB` and `SWAPDB` in the log. In a cluster, each shard executes its part at a time of its own.

use std::collections::{BTreeMap, BTreeSet};

use crate::command::encode::Change;

/// Longest time between the parts of one command: that for which a request waits for a leader.
const SPREAD_MS_MAX: u64 = 10_000;

/// The part of a command in one shard.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Part {
    pub(super) at_ms: u64,
    pub(super) shard: u16,
    /// The state of the shard before it.
    pub(super) before: u64,
    pub(super) command: String,
    /// Number of writes that precede it in its log entry.
    pub(super) earlier_writes: u64,
}

/// A command on whole databases.
#[derive(Debug)]
pub struct Flush {
    /// The time of its first part.
    pub at_ms: u64,
    /// The command with its databases.
    pub command: String,
    /// Number of writes that precede it in its log entries. A restore cannot separate them from it.
    pub earlier_writes: u64,
    /// The state of each shard before it.
    pub(super) before: BTreeMap<u16, u64>,
}

/// The command of a change, if it concerns whole databases.
pub(super) fn command_of(change: &Change<'_>) -> Option<String> {
    match change {
        Change::Flush => Some("FLUSHALL".to_owned()),
        Change::FlushDatabase(db) => Some(format!("FLUSHDB in database {db}")),
        Change::SwapDatabases(one, other) => Some(format!("SWAPDB {one} {other}")),
        Change::One(_)
        | Change::Reply(..)
        | Change::Transaction(_)
        | Change::Transfer(_)
        | Change::Replies(_)
        | Change::Finished(..)
        | Change::Loan(_) => None,
    }
}

/// Joins parts to commands, in the order of their times. Each part belongs to the earliest command that lacks it.
pub(super) fn join(parts: BTreeSet<&Part>) -> Vec<Flush> {
    let mut all: Vec<Flush> = Vec::new();
    for part in parts {
        let recent = all.partition_point(|it| it.at_ms + SPREAD_MS_MAX < part.at_ms);
        let lacks =
            |it: &&mut Flush| it.command == part.command && !it.before.contains_key(&part.shard);
        match all[recent..].iter_mut().find(lacks) {
            Some(flush) => {
                flush.before.insert(part.shard, part.before);
                flush.earlier_writes += part.earlier_writes;
            }
            None => all.push(Flush {
                at_ms: part.at_ms,
                command: part.command.clone(),
                earlier_writes: part.earlier_writes,
                before: [(part.shard, part.before)].into(),
            }),
        }
    }
    all
}
