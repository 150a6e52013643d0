//! The outcomes of the requests, from the [marks](crate::order::mark) of the present node.

use crate::order::mark::Mark;
use crate::order::outcome::{self, Outcome};
use crate::wire::opening::KILLED;

/// The request that ends the marks. It precedes the bytes that are only passed on.
const RAW: &[u8] = b"REPL RAW\r\n";

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
enum Phase {
    /// The node has not accepted the settings yet.
    #[default]
    Absent,
    On,
    /// The node has been sent [`RAW`].
    Ending,
    Ended,
}

/// What a message of a node is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Received {
    /// A mark, which no client gets.
    Mark,
    /// The node closes the connection on purpose.
    Killed,
    /// The cut of a handover is complete.
    Cut,
    /// A reply, or a message for the client.
    Other,
}

/// The marks of one connection to a node.
#[derive(Debug, Default)]
pub struct Marks {
    phase: Phase,
    /// The outcome of the next reply.
    next: Outcome,
    /// Whether the node has stated that it will not start the requests without a reply.
    pub(super) has_answered_all: bool,
}

impl Marks {
    /// The node has accepted `REPL MARKS`.
    pub fn begin(&mut self) {
        debug_assert_eq!(self.phase, Phase::Absent);
        self.phase = Phase::On;
    }

    /// Appends the request that ends the marks, if the node sends any.
    pub(super) fn end(&mut self, out: &mut Vec<u8>) {
        if self.phase == Phase::On {
            self.phase = Phase::Ending;
            out.extend_from_slice(RAW);
        }
    }

    /// Whether the node may send a further mark.
    pub(super) fn are_expected(&self) -> bool {
        matches!(self.phase, Phase::On | Phase::Ending)
    }

    /// Examines a complete message of the node.
    #[inline]
    pub fn on_received(&mut self, message: &[u8]) -> Received {
        match Mark::parse(message) {
            None if self.phase == Phase::Absent && message == KILLED => return Received::Killed,
            None => return Received::Other,
            Some(Mark::Killed) => return Received::Killed,
            Some(Mark::Cut) => return Received::Cut,
            Some(Mark::Next(outcome)) => self.next = outcome,
            Some(Mark::Answered) => self.has_answered_all = true,
            Some(Mark::End) => self.phase = Phase::Ended,
        }
        Received::Mark
    }

    /// The outcome of a reply that has just arrived.
    #[inline]
    pub fn take_outcome(&mut self, reply: &[u8]) -> Outcome {
        match self.phase {
            Phase::Absent => outcome::of_text(reply),
            Phase::On | Phase::Ending | Phase::Ended => std::mem::take(&mut self.next),
        }
    }
}
