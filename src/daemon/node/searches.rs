//! The queries that a node has not answered yet, and its cursors.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use marline_indexes::search::results::Cursor;

use super::clients::ticket::Ticket;
use crate::reactor::timer::Nanos;
use crate::wire::request::OwnedArgs;

/// A query that waits for its index, or for a thread.
pub struct Query {
    /// The place of its reply.
    pub ticket: Ticket,
    /// Its words.
    pub args: OwnedArgs,
    /// When it has arrived.
    pub since: Nanos,
    /// When it times out.
    pub deadline: Nanos,
    /// By shard: the builds that the index had ended when the query first found it scanned.
    pub builds: Vec<u64>,
}

/// A query on another thread.
pub struct Running {
    /// The place of its reply.
    pub ticket: Ticket,
    /// When it times out.
    pub deadline: Nanos,
    /// Whether that thread has to stop it.
    pub is_stopped: Arc<AtomicBool>,
}

/// All of them.
#[derive(Default)]
pub struct Searches {
    /// The oldest first.
    pub waiting: VecDeque<Query>,
    /// At most one for each thread.
    pub running: Vec<Running>,
    /// By database and id, with the time of the last read.
    pub cursors: BTreeMap<(u8, u64), (Cursor, Nanos)>,
    /// When short tails are indexed next, and idle cursors removed.
    pub tidy_at: Nanos,
    /// The queries since the start or CONFIG RESETSTAT.
    pub queries: u64,
    /// Those that have timed out.
    pub timeouts: u64,
    /// Queries across shards that ran again.
    pub repeated: u64,
}
