//! When followers are sent a commit index that no append carries.
//!
//! A notice and its response for each commit would double the messages of a client's successive writes. So a notice
//! waits briefly for the next append, unless a node needs commits at once.

use super::{CommitNotice, Keyspace};
use crate::reactor::timer::Nanos;

/// How long a commit waits for an append.
const DELAY_NANOS: Nanos = 3_000_000;

impl Keyspace {
    /// Schedules the notice for the applied entries of the shard with this index.
    #[inline(always)]
    pub(in crate::engine) fn schedule_notice(&mut self, index: usize, now: Nanos) {
        let shard = &self.shards[index];
        if !shard.is_unannounced(shard.applied().index) {
            return;
        }
        if self.announces_at_once && !shard.has_open_entry() {
            self.announce(shard.number(), shard.applied().index);
        } else {
            self.notices.push_back(CommitNotice {
                due: now + DELAY_NANOS,
                shard: shard.number(),
                index: shard.applied().index,
            });
        }
    }

    /// The time at which to call [`send_due_notices`](Self::send_due_notices).
    pub fn next_notice(&mut self) -> Option<Nanos> {
        loop {
            let first = self.notices.front()?;
            if self.shard(first.shard).is_unannounced(first.index) {
                return Some(first.due);
            }
            self.notices.pop_front();
        }
    }

    /// Announces the commits that no append has followed in time.
    pub fn send_due_notices(&mut self, now: Nanos) {
        while let Some(notice) = self.notices.pop_front_if(|it| it.due <= now) {
            self.announce(notice.shard, notice.index);
        }
    }

    /// See [`Shard::announce`](crate::shard::Shard::announce).
    pub fn announce(&mut self, number: u16, index: u64) {
        self.shard_mut(number).announce(index);
        self.mark_dirty(self.index_of(number));
    }
}
