//! What concerns every node: published messages, and changes to keys for subscribers and caches elsewhere.

mod sending;

use std::collections::{BTreeMap, VecDeque};

use slab::Slab;

use crate::reactor::id::ConnId;
use crate::reactor::timer::Nanos;
use crate::topology::map::NodeId;

use super::super::pubsub::tracking::Writer;
use super::link::Listening;
use super::survey::Survey;
use crate::node::clients::ticket::Ticket;

/// The second argument of LISTEN from a node whose clients cache keys.
pub const CACHES: &[u8] = b"CACHES";
/// The last word of LISTEN from a node that needs each commit at once.
pub const COMMITS: &[u8] = b"COMMITS";
/// The last word of PUBLISHED from a node that stops.
pub const LAST: &[u8] = b"LAST";
/// Length of the keys that change in one turn beyond which all caches are emptied, in bytes.
const CHANGED_BYTES_MAX: usize = 4 << 20;
/// Requests that are reported for one key in one turn. Beyond, the writer counts as unknown.
const WRITERS_MAX: usize = 16;
/// Requests for which a node remembers that their client caches keys.
const OWN_WRITES_MAX: usize = 256;

/// A PUBLISH, or another command for all nodes, that waits for their answers.
pub struct PendingPublish {
    /// The client that waits.
    pub reply: Ticket,
    /// The reply to a command that needs no number.
    pub answer: Option<Vec<u8>>,
    /// The messages to the client itself, which follow the reply.
    pub own_messages: Vec<u8>,
    /// The parts so far, if the command is about the clients of all nodes.
    pub survey: Option<Survey>,
    /// Receivers so far.
    pub receivers: i64,
    /// Number of nodes that have not answered.
    pub nodes_left: usize,
    /// When the wait ends.
    pub until: Nanos,
}

/// For each kind of subscription, the number of subscribers by name.
pub type SubscriberCounts = [BTreeMap<Box<[u8]>, usize>; 3];

/// Keys that have changed in this turn, for the caches of other nodes' clients.
#[derive(Default)]
struct ChangedKeys {
    /// Each with the requests that have changed it: a client with NOLOOP skips only its own.
    keys: BTreeMap<Box<[u8]>, Vec<Writer>>,
    /// Their length in bytes, once for each request.
    bytes: usize,
    /// If all keys may have changed: by which client.
    all: Option<Writer>,
}

/// The messages of one process of another node.
pub struct ReceivedMessages {
    /// The id of that process.
    pub run: Box<[u8]>,
    /// How many it has published, as far as this node knows.
    pub count: u64,
    /// Whether it has announced that count as its last one, at a planned stop.
    pub has_ended: bool,
}

/// Broadcasts of this node, and changes that other nodes listen for.
#[derive(Default)]
pub struct Broadcast {
    /// Pending PUBLISH commands.
    pub publishes: Slab<PendingPublish>,
    /// Unanswered requests by id: the node, and the key of the PUBLISH.
    pub requests: BTreeMap<u64, (NodeId, usize)>,
    last_id: u32,
    /// Number of the messages that were published on this node.
    published: u64,
    /// When the last one was published.
    published_at: Nanos,
    /// The messages of the other nodes, by their names.
    pub received: BTreeMap<String, ReceivedMessages>,
    /// What other nodes listen for, by their link.
    pub listeners: BTreeMap<ConnId, (NodeId, Listening)>,
    /// The subscribers of other nodes, by their link.
    pub subscribers: BTreeMap<ConnId, SubscriberCounts>,
    changed: ChangedKeys,
    /// Requests of clients with caches that may have changed keys elsewhere: the last ones, by their id.
    own_writes: VecDeque<(u64, ConnId)>,
    /// The terms in which this node has led shards last.
    pub led_terms: BTreeMap<u16, u64>,
}

impl Broadcast {
    /// The next request id. Its upper half is 0, unlike in the ids of requests for a shard.
    pub fn next_id(&mut self) -> u64 {
        self.last_id = self.last_id.checked_add(1).unwrap_or(1);
        u64::from(self.last_id)
    }

    /// Whether an id is one of a broadcast.
    pub fn is_own_id(id: u64) -> bool {
        id >> 32 == 0
    }

    /// Whether another node has clients that cache keys.
    fn has_caches(&self) -> bool {
        let mut listeners = self.listeners.values();
        listeners.any(|(_, listening)| listening.has_caches)
    }

    /// A key was changed.
    pub fn add_changed(&mut self, key: &[u8], writer: Writer) {
        if self.changed.all.is_some() || !self.has_caches() {
            return;
        }
        let writers = self.changed.keys.entry(key.into()).or_default();
        match writers[..] {
            [Writer::NONE] => {}
            [.., last] if last == writer => {}
            [first, ..] if first.conn != writer.conn || writers.len() == WRITERS_MAX => {
                *writers = vec![Writer::NONE];
            }
            _ => {
                writers.push(writer);
                self.changed.bytes += key.len();
            }
        }
        if self.changed.bytes > CHANGED_BYTES_MAX {
            self.add_all_changed(Writer::NONE);
        }
    }

    /// All keys may have changed.
    pub fn add_all_changed(&mut self, writer: Writer) {
        self.changed = ChangedKeys {
            all: self
                .has_caches()
                .then_some(if self.changed.keys.is_empty() {
                    writer
                } else {
                    Writer::NONE
                }),
            ..ChangedKeys::default()
        };
    }

    /// A write of a client with a cache is sent.
    pub fn add_own_write(&mut self, request: u64, conn: ConnId) {
        self.own_writes.truncate(OWN_WRITES_MAX - 1);
        self.own_writes.push_front((request, conn));
    }

    /// The client that has changed a key elsewhere with this request, if it has a cache.
    pub fn own_writer(&self, id: u64) -> Writer {
        let mut known = self.own_writes.iter();
        let found = known.find(|(request, _)| *request == id);
        found.map_or(Writer::NONE, |&(request, conn)| Writer { conn, request })
    }
}
