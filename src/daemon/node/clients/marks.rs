//! The client's edge of an outcome: it becomes a [mark](Mark) before the reply, if the client has asked for that.

use crate::order::mark::Mark;
use crate::order::outcome::Outcome;
use crate::wire::opening::KILLED;

/// Whether a connection gets marks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Marks {
    /// Its client has not asked for them.
    #[default]
    Off,
    /// After `REPL MARKS`.
    On,
    /// After `REPL RAW`: a balancer passes its bytes on without reading them.
    Ended,
}

impl Marks {
    /// An error as the client receives it.
    #[cold]
    pub fn with_outcome(self, outcome: Outcome, error: &[u8]) -> Vec<u8> {
        debug_assert!(
            !matches!(outcome, Outcome::Executed | Outcome::Referred),
            "{outcome:?} is no failure"
        );
        let mut out = Vec::new();
        if self == Marks::On {
            Mark::Next(outcome).write(&mut out);
        }
        out.extend_from_slice(error);
        out
    }

    /// What a proxy is sent before its connection is closed on purpose, so that it does not continue on another one.
    pub fn of_kill(self) -> Vec<u8> {
        let mut out = Vec::new();
        match self {
            Marks::Off => out.extend_from_slice(KILLED),
            Marks::On => Mark::Killed.write(&mut out),
            Marks::Ended => {}
        }
        out
    }
}
