//! What the caller needs to feed a follower from the files: see the modules `backlog` and `group::feeds`.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use raft::eraftpb::Entry;

use super::state::{Fed, Position};
use super::{Shard, section};
use crate::testing::buggify::{self, Size};

/// The backlog has at most this part of the bytes of the keys. Beyond that, a snapshot costs less.
pub const BACKLOG_DIVISOR: usize = 2;

/// Entries that were read from the files, in the order of their records. Later ones may replace earlier ones.
#[derive(Debug, Default)]
pub struct ReadEntries(VecDeque<Entry>);

impl ReadEntries {
    /// By shard: the entries in some records that follow the index in `after`.
    ///
    /// # Errors
    /// A record is malformed.
    pub fn of_records(
        payloads: &[Bytes],
        after: &BTreeMap<u16, u64>,
    ) -> Result<BTreeMap<u16, ReadEntries>, String> {
        let mut all = BTreeMap::<u16, ReadEntries>::new();
        for payload in payloads {
            for section in section::read(payload)? {
                let last = after.get(&section.shard).copied().unwrap_or(u64::MAX);
                for entry in section.entries.iter().filter(|it| it.index > last) {
                    let read = all.entry(section.shard).or_default();
                    read.0
                        .push_back(entry.to_raft(payload.slice_ref(entry.data)));
                }
            }
        }
        Ok(all)
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl Shard {
    /// At every tick: fits the length of the backlog to the keys.
    pub(super) fn limit_backlog(&mut self) {
        let data_bytes = self.store.key_bytes() + self.store.cold().bytes;
        let bytes = buggify::size(Size::LogRetained, data_bytes / BACKLOG_DIVISOR);
        let bytes = buggify::size(Size::Backlog, bytes);
        self.group.log_mut().limit_backlog(bytes);
    }

    /// Begins to feed a follower, if the backlog has what it lacks. Returns the index of its last entry.
    pub fn begin_feed(&mut self, replica: u64) -> Option<u64> {
        self.group.begin_feed(replica)
    }

    /// The state of a feed; `None` if it has to be ended.
    pub fn fed(&self, replica: u64) -> Option<Fed> {
        self.group.fed(replica)
    }

    /// Adds an append with the next of these entries to the outbox. Returns the index of its last entry, and its bytes.
    pub fn feed(&mut self, replica: u64, read: &mut ReadEntries) -> Option<(u64, usize)> {
        self.group.feed(replica, &mut read.0)
    }

    /// Ends a feed. If raft cannot continue, it requests a snapshot again.
    pub fn end_feed(&mut self, replica: u64) {
        self.group.end_feed(replica);
    }

    /// The files lack this entry: a follower that needs it gets a snapshot.
    pub fn forget_backlog(&mut self, index: u64) {
        self.group.log_mut().backlog.forget_up_to(index);
    }

    /// On a leader: the followers that need no further snapshot while the files keep their entries.
    pub fn positions(&self) -> impl Iterator<Item = Position> {
        self.group.positions()
    }
}
