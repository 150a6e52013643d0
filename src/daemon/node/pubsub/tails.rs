//! The connections that follow the log of a shard.

use crate::engine::AppliedEntry;
use crate::reactor::id::ConnId;

/// Clients that follow the log.
#[derive(Debug, Default)]
pub struct Tails {
    /// With the shard that each follows; `None`: all.
    pub(super) clients: Vec<(ConnId, Option<u16>)>,
    /// By shard: the last entry that was reported.
    reported: Vec<u64>,
}

impl Tails {
    /// Whether no client follows the log.
    pub fn is_empty(&self) -> bool {
        self.clients.is_empty()
    }

    /// Lets a client follow a shard, or all shards.
    pub fn add(&mut self, conn: ConnId, shard: Option<u16>) {
        self.remove(conn);
        self.clients.push((conn, shard));
    }

    /// Removes a client.
    pub fn remove(&mut self, conn: ConnId) {
        self.clients.retain(|&(client, _)| client != conn);
    }

    /// Whether a client follows the log.
    pub fn contains(&self, conn: ConnId) -> bool {
        self.clients.iter().any(|&(client, _)| client == conn)
    }

    /// Notes that an entry is reported. Returns false if it was before.
    pub(super) fn is_new(&mut self, entry: &AppliedEntry) -> bool {
        let shard = usize::from(entry.shard);
        if self.reported.len() <= shard {
            self.reported.resize(shard + 1, 0);
        }
        let is_new = self.reported[shard] < entry.index;
        self.reported[shard] = self.reported[shard].max(entry.index);
        is_new
    }
}
