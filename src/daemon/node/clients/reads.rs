//! The [atomic reads](crate::cluster::forwarding::validation) of one connection, on the node of its client.

use std::collections::VecDeque;
use std::sync::Arc;

use super::ticket::Ticket;
use crate::node::peers::merge::Merge;
use crate::order::outcome::Outcome;
use crate::wire::request::OwnedArgs;

/// The most reads in one batch.
pub const BATCH_MAX: usize = 256;

/// What a read consists of.
pub enum Reading {
    /// One command.
    Command(OwnedArgs),
    /// Those of a transaction.
    Transaction(Arc<Vec<OwnedArgs>>),
}

impl Reading {
    /// Whether it is a transaction.
    pub fn is_transaction(&self) -> bool {
        matches!(self, Reading::Transaction(_))
    }

    /// Its commands.
    pub fn commands(&self) -> &[OwnedArgs] {
        match self {
            Reading::Command(args) => std::slice::from_ref(args),
            Reading::Transaction(all) => all,
        }
    }
}

/// A read that has its place among the replies.
pub struct Read {
    /// The place of its reply.
    pub ticket: Ticket,
    /// What it reads.
    pub reading: Reading,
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
    /// The shard of each part of its commands, in order.
    pub shards: Vec<u16>,
    /// For each command: the number of its parts, and how their replies are merged; `None` if it has one key.
    pub merges: Vec<Option<(usize, Merge)>>,
}

impl Member {
    /// Whether it has parts in several shards.
    pub fn crosses(&self) -> bool {
        self.shards.iter().any(|&it| it != self.shards[0])
    }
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
