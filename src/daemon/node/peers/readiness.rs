//! Whether a member is ready: it serves some shard, and has caught up in each of its shards that has a leader. No I/O.
//!
//! One probe decides both whether the node gets requests and whether another node may be stopped.
//!
//! A follower cannot see its replication lag in Raft's messages: a heartbeat has only the commit index that the
//! follower has reached. So leaders send their commit indices with `REPL CLOCK`, and the lag is the age of the oldest
//! one that the follower has not applied. A node becomes ready with a short lag and stays ready up to a long one, so
//! that neither writes nor elections change its readiness.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;

use crate::topology::map::{META, shard_name};

/// Replication lag, in ticks, up to which a node becomes ready. Leaders send their commit indices every ten ticks.
const CAUGHT_UP_TICKS: u64 = 20;
/// Replication lag, in ticks, up to which it stays ready.
const LAG_TICKS_MAX: u64 = 100;
/// Ticks without a leader that answers, after which a shard is not served: longer than an election.
const LEADERLESS_TICKS_MAX: u64 = 30;
/// Commit indices that are kept for a replica that has not applied them.
const COMMITS_MAX: usize = 32;

/// Why a member is not ready.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unready {
    /// It is not in the cluster map any more.
    Removed,
    /// It serves no shard.
    NoShard,
    /// It cannot serve this shard, and another node reaches more members.
    CutOff(u16),
    /// It is new, and this shard has yet to be copied.
    Copying(u16),
    /// Its replica of this shard lags behind the leader.
    Lagging(u16),
    /// It has just started, and builds an index that the leader of this shard has.
    Building(u16),
    /// It has just started, and its SQL engine has not.
    StartingSql,
}

impl fmt::Display for Unready {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (shard, text) = match *self {
            Unready::Removed => return f.write_str("the node was removed from the cluster"),
            Unready::StartingSql => return f.write_str("the SQL engine is starting"),
            Unready::NoShard => {
                return f.write_str("no shard has a leader and a majority that the node reaches");
            }
            Unready::CutOff(shard) => (shard, "the node does not reach the leader of shard"),
            Unready::Copying(shard) => (shard, "the node is new, and waits for the copy of shard"),
            Unready::Lagging(shard) => (shard, "the node has not caught up in shard"),
            Unready::Building(shard) => (shard, "the node builds the indexes of shard"),
        };
        write!(f, "{text} {}", shard_name(shard))
    }
}

/// What a node has observed of a shard.
#[derive(Debug, Default)]
pub struct ShardProgress {
    /// Whether a majority of its voters answers.
    pub has_majority: bool,
    /// For how many ticks the local replica has known no leader that answers, although there is a majority.
    pub leaderless_ticks: u64,
    /// The commit indices of its leaders that the local replica has not applied, each with the tick of its arrival.
    pending: VecDeque<(u64, u64)>,
    /// The tick at which the latest applied one arrived.
    applied_tick: Option<u64>,
}

impl ShardProgress {
    /// Whether its requests are executed, at once or after an election.
    pub fn is_served(&self) -> bool {
        self.has_majority && self.leaderless_ticks <= LEADERLESS_TICKS_MAX
    }

    /// Records the commit index of its leader.
    pub fn on_commit(&mut self, index: u64, tick: u64) {
        // After a loss of committed entries, the new leader has a shorter log.
        self.pending.retain(|&(earlier, _)| earlier <= index);
        if self.pending.len() < COMMITS_MAX {
            self.pending.push_back((index, tick));
        }
    }

    /// Records the last entry that the local replica has applied.
    pub fn on_applied(&mut self, applied: u64) {
        while let Some((_, tick)) = self.pending.pop_front_if(|(index, _)| *index <= applied) {
            self.applied_tick = Some(tick);
        }
    }

    /// Whether the lag of the local replica is short enough for a node that `is_ready` now, or is not.
    pub fn has_caught_up(&self, is_ready: bool, now: u64) -> bool {
        match is_ready {
            true => (self.pending.front()).is_none_or(|(_, tick)| now - tick <= LAG_TICKS_MAX),
            false => (self.applied_tick).is_some_and(|tick| now - tick <= CAUGHT_UP_TICKS),
        }
    }
}

/// The readiness of a member, as of the last tick.
#[derive(Debug)]
pub struct Readiness {
    /// Why it is not ready; `None`: it is.
    pub unready: Option<Unready>,
    /// The shards of the cluster map, and the meta shard.
    pub shards: BTreeMap<u16, ShardProgress>,
    /// Whether it has started without a replica, and still waits for its share. `None` before the first map.
    pub is_new: Option<bool>,
    /// Whether it has been ready since its start.
    pub was_ready: bool,
    /// The shards whose commit indices it has sent last.
    pub announced: Vec<u16>,
}

impl Default for Readiness {
    fn default() -> Readiness {
        Readiness {
            unready: Some(Unready::NoShard),
            shards: BTreeMap::new(),
            is_new: None,
            was_ready: false,
            announced: Vec::new(),
        }
    }
}

impl Readiness {
    /// Whether a shard with keys and a majority has had no leader for longer than an election takes.
    pub fn lacks_leader(&self) -> bool {
        let mut shards = self.shards.range(..META).map(|(_, it)| it);
        shards.any(|it| it.has_majority && !it.is_served())
    }
}
