//! The [marks](crate::catalog::standby_mark) that prove that a source has everything which its standby has.
//!
//! ```text
//!   values are read ─▶ each shard with new writes commits a higher mark ─▶ the standby stores it ─▶ gets the values
//! ```
//!
//! A mark follows the writes in the log of their shard, and is raised only if it is not lower than the known one. So a
//! shard that has the stored mark has those writes, whatever was elected, restarted or compacted since.

use std::collections::{BTreeMap, BTreeSet};

/// The highest mark that each shard has acknowledged.
pub(in crate::tools) type Acknowledged = BTreeMap<u16, u64>;

/// The marks of one standby.
pub(in crate::tools) struct Mark {
    id: u32,
    /// The last number that was sent. None is used twice: an attempt without a reply may have stored it.
    last: u64,
    pub(super) acknowledged: Acknowledged,
    /// How many raises were acknowledged.
    pub(super) raises: u64,
    /// The shards without a known write after their last raise.
    covered: BTreeSet<u16>,
}

impl Mark {
    /// The marks of one of the services that share a session. Its numbers exceed those of the services before it.
    pub(in crate::tools) fn new(session: u64, service: u32, acknowledged: Acknowledged) -> Mark {
        Mark {
            id: session as u32,
            last: u64::from(service) << 32,
            acknowledged,
            raises: 0,
            covered: BTreeSet::new(),
        }
    }

    /// The command that checks the mark of a shard, and raises it to `next` if that is given.
    pub(super) fn command(&self, shard: u16, next: Option<u64>) -> String {
        let least = self.acknowledged.get(&shard).copied().unwrap_or(0);
        let next = next.unwrap_or(least);
        format!("REPL STANDBY MARK {} {shard} {least} {next}", self.id)
    }

    /// Notes that a shard may have a write after its last raise.
    pub(super) fn on_write(&mut self, shard: u16) {
        self.covered.remove(&shard);
    }

    /// The same for all shards.
    pub(super) fn on_write_to_all(&mut self) {
        self.covered.clear();
    }

    /// The next number, if the shard needs one.
    pub(super) fn begin_raise(&mut self, shard: u16) -> Option<u64> {
        self.covered.insert(shard).then(|| {
            self.last += 1;
            self.last
        })
    }

    /// The shard has acknowledged `number`.
    pub(super) fn on_raised(&mut self, shard: u16, number: u64) {
        self.acknowledged.insert(shard, number);
        self.raises += 1;
    }
}
