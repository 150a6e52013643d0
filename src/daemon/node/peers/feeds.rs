//! The state of the feeds: other nodes get entries from the log on disk.

use std::collections::{BTreeMap, VecDeque};

use crate::disk::wal::cursor::Cursor;
use crate::reactor::timer::Nanos;
use crate::shard::feeding::ReadEntries;
use crate::topology::map::NodeId;

/// How far a feed has read.
pub enum Reading {
    /// Up to here.
    At(Box<Cursor>),
    /// Another thread has its cursor.
    Busy,
    /// To the end of the log.
    Ended,
}

/// A replica that is fed.
pub struct FedReplica {
    /// Its id.
    pub id: u64,
    /// The index of its last entry when the feed began.
    pub start: u64,
    /// The entries that wait to be sent.
    pub read: ReadEntries,
    /// The last index and the bytes of each append that it has not acknowledged.
    pub ahead: VecDeque<(u64, usize)>,
}

/// One pass over the log, for all replicas of a node that lag behind.
pub struct Feed {
    /// Its number among those of this node.
    pub number: u64,
    /// The replicas, by shard.
    pub replicas: BTreeMap<u16, FedReplica>,
    /// How far it has read.
    pub reading: Reading,
    /// When it has last advanced.
    pub active: Nanos,
}

/// The feeds of a node.
#[derive(Default)]
pub struct Feeds {
    /// The running ones, by their receiver.
    pub running: BTreeMap<NodeId, Feed>,
    /// Number of those that have begun.
    pub begun: u64,
    /// The bytes that they have sent.
    pub sent_bytes: u64,
}
