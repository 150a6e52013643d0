//! A leader *feeds* a follower with its [backlog](crate::shard::backlog), which the caller reads from the files.
//!
//! Raft knows only the entries in memory, and asks for a snapshot. The leader sends ordinary appends instead, beside
//! raft. Their responses advance or lower the follower's progress as usual, until raft can continue.

use std::collections::VecDeque;

use raft::eraftpb::{Entry, Message, MessageType};

use super::{Group, MESSAGE_BYTES_MAX, SILENT_NANOS_MAX};
use crate::shard::state::{Fed, Position};
use crate::testing::buggify::{self, Size};

impl Group {
    /// Begins to feed a follower, if the backlog has the entries that raft would send next. Returns the one before.
    pub(in crate::shard) fn begin_feed(&mut self, replica: u64) -> Option<u64> {
        let progress = self.progress().get(replica).filter(|_| self.is_leader())?;
        // An empty replica needs the members, which only a snapshot has.
        let last = Some(progress.next_idx - 1).filter(|it| (1..self.base()).contains(it))?;
        self.log().backlog.term(last)?;
        self.feeds.insert(replica, (self.raft.raft.term, last));
        Some(last)
    }

    /// Whether the next entry for a follower has left the memory.
    pub(in crate::shard) fn lags_behind_memory(&self, replica: u64) -> bool {
        let progress = self.progress().get(replica);
        progress.is_some_and(|it| it.next_idx <= self.base())
    }

    /// The state of a feed; `None` if it has failed, or raft has taken over.
    pub(in crate::shard) fn fed(&self, replica: u64) -> Option<Fed> {
        let (&(term, sent), raft) = (self.feeds.get(&replica)?, &self.raft.raft);
        let matched = self.progress().get(replica)?.matched;
        let is_valid = self.is_leader() && term == raft.term && matched < self.base();
        let is_complete = sent >= self.base();
        (is_valid && (is_complete || self.log().backlog.term(sent).is_some())).then_some(Fed {
            sent,
            matched,
            is_complete,
        })
    }

    pub(in crate::shard) fn end_feed(&mut self, replica: u64) {
        self.feeds.remove(&replica);
    }

    /// Sends one append with the next entries among those that were read, and drops others. Returns the index of its
    /// last entry and its bytes; `None` if no entry is left.
    pub(in crate::shard) fn feed(
        &mut self,
        replica: u64,
        read: &mut VecDeque<Entry>,
    ) -> Option<(u64, usize)> {
        let (sent, backlog) = (self.fed(replica)?.sent, &self.log().backlog);
        let (mut entries, mut bytes) = (Vec::new(), 0);
        while bytes < buggify::size(Size::Message, MESSAGE_BYTES_MAX)
            && let Some(entry) = read.pop_front()
        {
            let next = sent + entries.len() as u64 + 1;
            if entry.index == next && backlog.term(next) == Some(entry.term) {
                bytes += entry.data.len() + size_of::<Entry>();
                entries.push(entry);
            }
        }
        let (last, raft) = (entries.last()?.index, &self.raft.raft);
        let mut message = Message::default();
        message.set_msg_type(MessageType::MsgAppend);
        (message.from, message.to, message.term) = (self.replica, replica, raft.term);
        (message.index, message.log_term) = (sent, backlog.term(sent)?);
        message.commit = raft.raft_log.committed;
        message.set_entries(entries.into());
        self.feeds.insert(replica, (raft.term, last));
        self.outbox.push(message);
        Some((last, bytes))
    }

    /// Before raft gets a message: a rejection ends the feed of its sender, and a snapshot is installed only once.
    pub(super) fn note_response(&mut self, message: &mut Message) {
        if message.get_msg_type() != MessageType::MsgAppendResponse {
            return;
        } else if !message.reject {
            return self.log_mut().on_acknowledged(message.from, message.index);
        }
        self.end_feed(message.from);
        // Raft skips the entries of later terms than the follower has, but only those in memory.
        if message.log_term > 0 && message.reject_hint < self.base() {
            let last = self.log().backlog.last_up_to_term(message.log_term);
            message.reject_hint = message.reject_hint.min(last.max(message.commit));
        }
    }

    /// The last entry that a follower has, or will have with a snapshot.
    pub(super) fn expected(&self, replica: u64) -> Option<u64> {
        let snapshot = self.log().receiver().filter(|(id, _)| *id == replica);
        let matched = self.progress().get(replica)?.matched;
        Some(snapshot.map_or(0, |(_, index)| index).max(matched))
    }

    /// On a leader: the followers that can continue without another snapshot, as far as the files allow.
    pub(in crate::shard) fn positions(&self) -> impl Iterator<Item = Position> {
        let followers = self.silent_nanos.iter().filter(|_| self.is_leader());
        followers.filter_map(|(&replica, &nanos)| {
            let index = self.expected(replica)?;
            self.log().continues(index).then_some(Position {
                index,
                is_away: nanos > SILENT_NANOS_MAX,
            })
        })
    }
}
