//! After `CLIENT ACK LEADER`, a write may be lost with its node. The next node does not know of that write, and would
//! count copies of it. So the balancer replaces the replies to WAIT and WAITAOF, until the client has got one of
//! them and writes again.

use crate::command::id::CommandId;
use crate::command::resolve;

use super::super::kind::Kind;
use super::super::lines;
use super::super::state::{Settings, with_args};

/// What is known about the writes that only a leader has acknowledged.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum EarlyWrites {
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

impl EarlyWrites {
    /// Whether only the client's current connection can count their copies.
    pub fn are_uncounted(self) -> bool {
        self == EarlyWrites::Uncounted
    }

    /// The client gets another connection.
    pub fn doubt(&mut self) {
        if self.are_uncounted() {
            *self = EarlyWrites::Doubted;
        }
    }

    /// A request has succeeded with this reply. Returns another one, in RESP, if it counts copies that may not exist.
    pub(super) fn correct_copies(
        &mut self,
        settings: &Settings,
        kind: Kind,
        request: &[u8],
        reply: &[u8],
    ) -> Option<&'static [u8]> {
        let is_first = *self == EarlyWrites::Committed && settings.acks_on_leader();
        // The current node may have got such writes before the report, too.
        if kind.is_write() && (is_first || *self == EarlyWrites::Reported) {
            *self = EarlyWrites::Uncounted;
        }
        if kind != Kind::Repeatable || *self == EarlyWrites::Committed {
            return None;
        }
        let none: &[u8] = match with_args(request, resolve::command)??.id {
            CommandId::Wait => b":0\r\n",
            CommandId::Waitaof => b"*2\r\n:0\r\n:0\r\n",
            _ => return None,
        };
        if *self != EarlyWrites::Uncounted {
            *self = EarlyWrites::Reported;
            return Some(none);
        }
        if !lines::ends_in_zero(reply) {
            *self = EarlyWrites::Committed;
        }
        None
    }
}
