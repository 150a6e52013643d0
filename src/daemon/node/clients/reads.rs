//! The [atomic reads](crate::cluster::forwarding::validation) of one connection, on the node of its client.

use std::collections::VecDeque;

use super::ticket::Ticket;
use crate::node::peers::merge::Merge;
use crate::order::outcome::Outcome;
use crate::wire::request::OwnedArgs;

/// The most reads in one batch.
pub const BATCH_MAX: usize = 256;

/// A read that has its place among the replies.
pub struct Read {
    /// The place of its reply.
    pub ticket: Ticket,
    /// The command.
    pub args: OwnedArgs,
    /// Flags of its requests.
    pub flags: u8,
    /// Whether its keys were in several shards when it arrived.
    pub is_crossing: bool,
    /// Number of its attempts whose watches were broken.
    pub failures: u32,
}

/// A read of a running batch.
pub struct Member {
    /// The read.
    pub read: Read,
    /// The shard of each of its parts.
    pub shards: Vec<u16>,
    /// How their replies are merged; `None` if it is a command on one key.
    pub merge: Option<Merge>,
}

/// The requests of a batch to one shard.
pub struct Part {
    /// The shard.
    pub shard: u16,
    /// The id under which its keys are watched.
    pub watcher: u64,
    /// The encoded EXEC; `None` after it was sent.
    pub exec: Option<Box<[u8]>>,
    /// The response in the current round.
    pub response: Option<(Outcome, Vec<u8>)>,
}

/// Consecutive reads that take effect at one moment.
pub struct Batch {
    /// The reads, in order.
    pub members: Vec<Member>,
    /// The requests, in the order of their shards.
    pub parts: Vec<Part>,
}

/// The unanswered reads of a connection.
pub struct Reads {
    /// The reads that are running.
    pub batch: Option<Batch>,
    /// The reads that follow the batch, in order.
    pub waiting: VecDeque<Read>,
    /// The most reads in the next batch.
    pub window: usize,
}

impl Default for Reads {
    fn default() -> Reads {
        Reads {
            batch: None,
            waiting: VecDeque::new(),
            window: BATCH_MAX,
        }
    }
}

impl Reads {
    /// Whether one of them has keys of several shards.
    pub fn has_crossing(&self) -> bool {
        self.batch.is_some() || self.waiting.iter().any(|it| it.is_crossing)
    }

    /// Lets the reads of a failed batch run again, before those that wait.
    pub fn put_back(&mut self, members: impl DoubleEndedIterator<Item = Member>) {
        members
            .rev()
            .for_each(|it| self.waiting.push_front(it.read));
    }
}
