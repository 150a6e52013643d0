//! The numbers that this node gives the requests which it forwards.

use std::collections::{BTreeMap, BTreeSet};

use crate::command::session::{OF_BALANCER, RequestId};

/// Estimated bytes that a leader keeps for a reply besides its text.
const REPLY_OVERHEAD: usize = 16;

/// The client session of this run of the node. Each shard has numbers of its own, so that they are consecutive there.
#[derive(Debug, Default)]
pub struct OwnSession {
    /// Its id.
    pub id: u64,
    /// By shard: the last number.
    last: BTreeMap<u16, u64>,
    /// By shard: bytes of the replies that have arrived since the last acknowledgement.
    unacknowledged: BTreeMap<u16, usize>,
    /// The shards for which a request has ended with an unknown outcome since the last fence.
    doubted: BTreeSet<u16>,
}

impl OwnSession {
    /// A session whose id follows from a random number.
    pub fn new(random: u64) -> OwnSession {
        OwnSession {
            id: random & !OF_BALANCER,
            ..OwnSession::default()
        }
    }

    /// The id of the next request for a shard.
    pub fn next(&mut self, shard: u16) -> RequestId {
        let last = self.last.entry(shard).or_default();
        *last += 1;
        RequestId {
            session: self.id,
            number: *last,
            owner: 0,
        }
    }

    /// A request has ended with a reply of this length.
    pub fn on_finished(&mut self, shard: u16, id: Option<RequestId>, bytes: usize) {
        if id.is_some_and(|id| id.session == self.id) {
            *self.unacknowledged.entry(shard).or_default() += bytes + REPLY_OVERHEAD;
        }
    }

    /// A request has ended with an unknown outcome.
    pub fn on_unknown(&mut self, shard: u16, id: Option<RequestId>) {
        if id.is_some_and(|id| id.session == self.id) {
            self.doubt(shard);
        }
    }

    /// A write to a shard has no receiver any more: later requests must follow it.
    pub fn doubt(&mut self, shard: u16) {
        self.doubted.insert(shard);
    }

    /// Whether no shard needs an acknowledgement or a fence.
    pub fn is_settled(&self) -> bool {
        self.unacknowledged.is_empty() && self.doubted.is_empty()
    }

    /// The shards that need a fence, each with its last number.
    pub fn take_doubted(&mut self) -> Vec<(u16, u64)> {
        let doubted = std::mem::take(&mut self.doubted).into_iter();
        let last = |shard| self.last.get(&shard).copied().unwrap_or(0);
        doubted.map(|shard| (shard, last(shard))).collect()
    }

    /// The shards with at least so many unacknowledged bytes, each with its last number. Their count restarts.
    pub fn take_due(&mut self, bytes_min: usize) -> Vec<(u16, u64)> {
        let due = (self.unacknowledged).extract_if(.., |_, bytes| *bytes >= bytes_min);
        due.map(|(shard, _)| (shard, self.last[&shard])).collect()
    }
}
