//! The last replies on a connection that is closed while a write has no reply. Nodes and the balancer share the rules.
//!
//! Most libraries take a closed connection for a reason to send their commands again, but pass an error on. So:
//!
//! ```text
//!   pending    GET a      INCR b     INCR c (not started)   BLPOP d
//!   replies    TRYAGAIN   UNKNOWN    TRYAGAIN               closed
//! ```
//!
//! - A blocking command gets no error, because some job queues stop at one. The exception is a command that a pending
//!   write follows: that could not be answered otherwise.
//! - Some libraries repeat a whole pipeline if one reply is missing. So the errors wait until the client has sent
//!   nothing for [`QUIET`], and the requests that arrive meanwhile get one too.

use std::time::Duration;

use super::outcome::{Failure, Outcome};

/// The error of a write that has started.
pub const UNKNOWN: Failure<'_> = Failure::new(
    Outcome::Unknown,
    "UNKNOWN the connection is being closed: the command may have been executed",
);
/// The error of a read, and of a request that has not started.
pub const NOT_EXECUTED: Failure<'_> =
    Failure::unavailable("TRYAGAIN the connection is being closed: the command was not executed");

/// A client that sends nothing for this long has sent its whole pipeline.
pub const QUIET: Duration = Duration::from_millis(50);
/// Longest time for which a client that keeps sending delays the end of its connection, in nanoseconds.
pub const DELAY_NANOS_MAX: u64 = 2_000_000_000;

/// What a command without a reply may have done.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unanswered {
    /// Nothing that a repetition would do twice.
    Harmless,
    /// It may have had an effect.
    Write,
    /// It may wait for an element.
    Blocking,
}

impl Unanswered {
    /// The error of such a command.
    pub fn failure(self) -> Failure<'static> {
        match self {
            Unanswered::Harmless => NOT_EXECUTED,
            Unanswered::Write | Unanswered::Blocking => UNKNOWN,
        }
    }
}

/// How many of these commands are answered before their connection is closed. Without a write, none is.
pub fn answered_count(commands: &[Unanswered]) -> usize {
    let Some(last_write) = commands.iter().rposition(|it| *it == Unanswered::Write) else {
        return 0;
    };
    let later = commands[last_write..].iter();
    last_write + later.take_while(|it| **it != Unanswered::Blocking).count()
}
