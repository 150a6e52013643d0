//! After `CLIENT ACK LEADER`, a write may be lost with its node. The next node does not know of that write, and would
//! count copies of it. So the balancer replaces the replies to WAIT and WAITAOF, until the client has got one of
//! them and writes again.

use crate::command::id::CommandId;
use crate::command::resolve;

use super::super::kind::Kind;
use super::super::state::with_args;
use super::Conversation;

/// What is known about the writes that only a leader has acknowledged.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum EarlyWrites {
    /// There are none, or a follower has applied them.
    #[default]
    Committed,
    /// The present node knows of them.
    Uncounted,
    /// They may be lost.
    Doubted,
    /// They may be lost, and a WAIT has reported that.
    Reported,
}

impl Conversation {
    /// The client leaves a node that has failed, or leads no more.
    pub fn doubt_early_writes(&mut self) {
        if self.early_writes == EarlyWrites::Uncounted {
            self.early_writes = EarlyWrites::Doubted;
        }
    }

    /// The first request has succeeded with this reply. Returns another one if it counts copies that may not exist.
    pub(super) fn correct_copies(&mut self, reply: &[u8]) -> Option<&'static [u8]> {
        let kind = self.requests[0].kind;
        if kind.is_write()
            && matches!(
                self.early_writes,
                EarlyWrites::Committed | EarlyWrites::Reported
            )
        {
            self.early_writes = match self.settings.acks_on_leader() {
                true => EarlyWrites::Uncounted,
                false => EarlyWrites::Committed,
            };
        }
        if kind != Kind::Repeatable || self.early_writes == EarlyWrites::Committed {
            return None;
        }
        let none: &[u8] = match with_args(&self.text[self.begin..], resolve::command)??.id {
            CommandId::Wait => b":0\r\n",
            CommandId::Waitaof => b"*2\r\n:0\r\n:0\r\n",
            _ => return None,
        };
        if self.early_writes != EarlyWrites::Uncounted {
            self.early_writes = EarlyWrites::Reported;
            return Some(none);
        }
        if !reply.ends_with(b":0\r\n") {
            self.early_writes = EarlyWrites::Committed;
        }
        None
    }
}
