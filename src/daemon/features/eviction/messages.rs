//! The messages about eviction between nodes.
//!
//! ```text
//!   EVICT policy message
//! ```
//!
//! It is a request for a node and has no response. Every message may be lost. Scores are comparable only within one
//! policy, so a node ignores the messages of another one, except [`Message::Full`].

use crate::command::binary::{Malformed, Reader};
use crate::command::codec::{Encoded, encoded, unknown};
use crate::config::memory::{Eviction, EvictionOrder};
use crate::engine::eviction::Victim;
use crate::engine::keyspace::DbKey;

/// A key and its [coldness](crate::store::Sample::coldness).
pub type Usage = (DbKey, u32);

/// A place in a pass over a shard: a database, and a cursor of its scan.
pub type Position = (u8, u64);

/// The keys that a full node has chosen in one shard.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Request {
    /// The number that the receipt repeats.
    pub serial: u64,
    /// The last entry of the shard that the node has applied.
    pub applied: u64,
    /// The keys; none if the node only asks whether the leader answers.
    pub victims: Vec<Victim>,
}

/// The leader's answer to a [`Request`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Receipt {
    /// The number of the request.
    pub serial: u64,
    /// The log has the evictions up to this entry.
    pub index: u64,
    /// The keys that stay because they were used later or more often than the full node knew.
    pub kept: Vec<Usage>,
}

/// A request for the usage of the next keys of a shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Query {
    /// The number that the page repeats.
    pub serial: u64,
    /// Where to continue.
    pub from: Position,
    /// Number of keys to examine.
    pub keys: u32,
    /// Keys that were unused for more seconds are left out.
    pub idle_max: u32,
}

/// The answer to a [`Query`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Page {
    /// The number of the query.
    pub serial: u64,
    /// Where to continue; `None` at the end of the shard.
    pub next: Option<Position>,
    /// The keys.
    pub usages: Vec<Usage>,
}

/// A message. A leading number is that of a shard.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Message {
    /// From a full node to a leader.
    Request(u16, Request),
    /// From the leader to that node.
    Receipt(u16, Receipt),
    /// From one replica to another, usually the leader.
    Query(u16, Query),
    /// The answer of that replica.
    Page(u16, Page),
    /// From the former leader of keys that move, to the replicas of their next shard.
    Moved(u16, Vec<Usage>),
    /// From a node that exceeds `maxmemory` and has no key to evict, to a leader: the epoch of its map, and the applied
    /// index of each shard that the receiver leads. Without shards: the node has room again.
    Full(u64, Vec<(u16, u64)>),
}

encoded! { struct Victim { key, score, bytes } }
encoded! { struct Request { serial, applied, victims } }
encoded! { struct Receipt { serial, index, kept } }
encoded! { struct Query { serial, from, keys, idle_max } }
encoded! { struct Page { serial, next, usages } }
encoded! {
    enum Message, "a message about eviction" {
        0 => Request(shard, request),
        1 => Receipt(shard, receipt),
        2 => Query(shard, query),
        3 => Page(shard, page),
        4 => Moved(shard, usages),
        5 => Full(epoch, applied),
    }
}

/// The code of a policy in a message.
pub fn policy_code(policy: Option<Eviction>) -> u8 {
    policy.map_or(0, |policy| {
        let order = match policy.order {
            EvictionOrder::Lru => 2,
            EvictionOrder::Lrm => 4,
            EvictionOrder::Lfu => 6,
            EvictionOrder::Random => 8,
            EvictionOrder::Ttl => 10,
        };
        order + u8::from(policy.only_expiring)
    })
}
