//! The messages that a replica has for the others.
//!
//! Appends and heartbeats carry the commit index. A *commit notice* carries nothing else, and is sent only on request.
//! The meta shard needs no request, nor does a change of the members.

use raft::eraftpb::{Message, MessageType};

use super::Group;
use crate::shard::peer::check::term_of;

/// Whether a message is an append without entries, which announces the commit index.
fn is_notice(message: &Message) -> bool {
    message.get_msg_type() == MessageType::MsgAppend && message.entries.is_empty()
}

impl Group {
    /// Whether there are messages to send.
    pub(in crate::shard) fn has_messages(&self) -> bool {
        !self.outbox.is_empty()
    }

    /// Takes the messages to send, in order. A notice is dropped if another append follows it.
    pub(in crate::shard) fn take_outbox(&mut self) -> Vec<Message> {
        let mut messages = std::mem::take(&mut self.outbox);
        for at in (0..messages.len()).rev() {
            let replaces = |later: &Message| {
                later.to == messages[at].to && later.get_msg_type() == MessageType::MsgAppend
            };
            if is_notice(&messages[at]) && messages[at + 1..].iter().any(replaces) {
                messages.remove(at);
            }
        }
        let is_heartbeat = |it: &&mut Message| it.get_msg_type() == MessageType::MsgHeartbeat;
        for heartbeat in messages.iter_mut().filter(is_heartbeat) {
            // An entry that has left the log was committed long ago: the receiver does not need that commit index.
            match term_of(&self.raft.raft, heartbeat.commit) {
                Some(term) => heartbeat.commit_term = term,
                None => heartbeat.commit = 0,
            }
        }
        messages
    }

    /// Whether this replica leads others, and has not sent them the commit of the entry `index`.
    #[inline]
    pub(in crate::shard) fn is_unannounced(&self, index: u64) -> bool {
        self.announced < index && self.is_leader() && !self.is_alone()
    }

    /// Requests a notice for each commit up to `index`.
    pub(in crate::shard) fn announce(&mut self, index: u64) {
        self.requested = self.requested.max(index);
        self.send_requested_notice();
    }

    #[inline(always)]
    pub(super) fn send_requested_notice(&mut self) {
        let commit = self.raft.raft.raft_log.committed;
        if self.is_unannounced(self.requested.min(commit)) {
            self.raft.raft.bcast_append();
            self.announced = commit;
        }
    }
}
