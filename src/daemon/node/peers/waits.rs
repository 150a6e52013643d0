//! The state of [WAIT and WAITAOF](crate::cluster::forwarding::wait) on leaders and followers.

use std::collections::{BTreeMap, VecDeque};

use crate::node::clients::ticket::Ticket;
use crate::node::clients::written::Copies;
use crate::reactor::id::ConnId;
use crate::reactor::timer::Nanos;
use crate::topology::map::NodeId;

/// The part of a WAIT for one shard.
#[derive(Debug, Clone, Copy)]
pub struct ShardWait {
    /// The client or the node that waits, and the shard.
    pub ticket: Ticket,
    /// For a client of this node: the token of its gathering, and the number of this part.
    pub part: Option<(u64, usize)>,
    /// The copies that end the wait.
    pub wanted: Copies,
    /// If the writes may be uncommitted: the term of the leader that has acknowledged them.
    pub term: Option<u64>,
    /// When it times out.
    pub until: Nanos,
}

/// Which entries of a leader contain the writes that precede a WAIT.
#[derive(Debug, Clone, Copy)]
pub enum AwaitedEntries {
    /// Not known before the leader has a lease.
    Unknown,
    /// The returns of the locks up to this serial, and all entries before them.
    Returns(u64),
    /// The entries up to this index.
    UpTo(u64),
}

/// What a leader knows about a follower's copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Confirmation {
    /// It was requested on this connection.
    Requested(Option<ConnId>),
    /// The follower has answered whether it counts.
    Received(bool),
}

/// A leader's count of the copies for one WAIT.
#[derive(Debug)]
pub struct CopyCount {
    /// The request.
    pub wait: ShardWait,
    /// The term in which the count began.
    pub term: u64,
    /// When it began.
    pub since: Nanos,
    /// The entries that a copy needs.
    pub entries: AwaitedEntries,
    /// Since when the leader's own log has them.
    pub logged_at: Option<Nanos>,
    /// The followers that were asked.
    pub followers: BTreeMap<NodeId, Confirmation>,
}

/// A leader's request `APPLIED`, which this node has not answered.
#[derive(Debug, Clone, Copy)]
pub struct AppliedRequest {
    /// The link of the leader.
    pub link: ConnId,
    /// The id of the request.
    pub id: u64,
    /// Whether the entries must also be synced.
    pub needs_sync: bool,
    /// When it arrived or, while it waits for the sync, when its entries were applied.
    pub since: Nanos,
}

/// The waits that this node takes part in.
#[derive(Debug, Default)]
pub struct Waits {
    /// As a leader, by the id of their requests to the followers.
    pub counts: BTreeMap<u64, CopyCount>,
    /// As a follower: by shard and index, the requests whose entry is not applied.
    pub unapplied: BTreeMap<u16, BTreeMap<u64, Vec<AppliedRequest>>>,
    /// The requests that only wait for a sync, the oldest first.
    pub unsynced: VecDeque<AppliedRequest>,
}
