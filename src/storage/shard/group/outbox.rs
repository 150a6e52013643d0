//! The messages that a replica has for the others.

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

    /// Followers serve reads too, so they are sent each new commit index at once, unless the next entries carry it.
    pub(in crate::shard) fn expect_entries(&mut self, will_follow: bool) {
        self.raft.skip_bcast_commit(will_follow);
    }

    /// Whether there are messages, and all are notices.
    pub(in crate::shard) fn has_only_notices(&self) -> bool {
        self.has_messages() && self.outbox.iter().all(is_notice)
    }
}
