//! The last replies on a connection that is closed amid a pipeline with a write. Nodes and balancers share the rules.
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
//! - For the same reason, the rest of a [`Pipeline`] gets errors even if its writes have their replies.
//! - A pipeline that only reads gets none, so that its library retries it.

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

/// Libraries send a long pipeline in pieces of at least this many bytes.
const PIECE_BYTES_MIN: usize = 4 << 10;

/// The requests that a client has sent without waiting for a reply. The protocol does not mark their end, so a pipeline
/// ends when all its requests have their replies, unless a further piece is likely to follow.
#[derive(Debug, Default)]
pub struct Pipeline {
    has_write: bool,
    requests: u32,
    /// If its last input was long: until when the next piece may arrive, in nanoseconds.
    next_piece_until: u64,
}

impl Pipeline {
    /// Input of so many bytes has arrived. `is_idle`: every earlier byte belongs to a request that has its reply.
    #[inline]
    pub fn on_input(&mut self, now: u64, is_idle: bool, bytes: usize) {
        // One request with a long value is no piece of a pipeline.
        let is_next_piece = self.requests > 1 && now < self.next_piece_until;
        if is_idle && !is_next_piece {
            *self = Pipeline::default();
        }
        self.next_piece_until = match bytes >= PIECE_BYTES_MIN {
            true => now + QUIET.as_nanos() as u64,
            false => 0,
        };
    }

    /// One of its requests has started or has been answered.
    #[inline]
    pub fn on_request(&mut self, is_write: bool) {
        self.requests = self.requests.saturating_add(1);
        self.has_write |= is_write;
    }

    /// Whether its last input was a long piece, which another one may follow. `is_idle`: as for `on_input`.
    pub fn awaits_piece(&self, now: u64, is_idle: bool) -> bool {
        self.next_piece_until > 0 && (!is_idle || now < self.next_piece_until)
    }

    /// Whether a repetition of the whole pipeline would write twice.
    pub fn has_write(&self) -> bool {
        self.has_write
    }
}

/// What a command without a reply may have done.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unanswered {
    /// Nothing that a repetition would do twice.
    Harmless,
    /// It may have had an effect.
    Write,
    /// It waits for a time or for a task of the node, as `SAVE` does. Alone, it is only closed.
    Task,
    /// It may wait for an element.
    Blocking,
}

impl Unanswered {
    /// The error of such a command.
    pub fn failure(self) -> Failure<'static> {
        match self {
            Unanswered::Harmless => NOT_EXECUTED,
            Unanswered::Write | Unanswered::Task | Unanswered::Blocking => UNKNOWN,
        }
    }
}

/// How many of these commands are answered before their connection is closed; `None`: it is only closed.
/// `follows_write`: some request has no reply, and an earlier one of its pipeline has written. That request may not
/// have started, so the count may be 0.
pub fn answered_count(commands: &[Unanswered], follows_write: bool) -> Option<usize> {
    let Some(last_write) = commands.iter().rposition(|it| *it == Unanswered::Write) else {
        // A blocking command gets no error, so its library would repeat the pipeline anyway.
        let can_answer_all = !commands.contains(&Unanswered::Blocking);
        return (follows_write && can_answer_all).then_some(commands.len());
    };
    let later = commands[last_write..].iter();
    Some(last_write + later.take_while(|it| **it != Unanswered::Blocking).count())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pipeline_ends_with_its_replies_unless_it_arrives_in_pieces() {
        const SOON: u64 = 1_000_000;
        const LATE: u64 = 1_000_000_000;
        for (requests, bytes, next_at, is_idle, continues) in [
            (2, 20, SOON, true, false),
            (2, 20, LATE, false, true),
            (200, 6_000, SOON, true, true),
            (200, 6_000, LATE, true, false),
            (1, 6_000, SOON, true, false),
        ] {
            let mut pipeline = Pipeline::default();
            pipeline.on_input(0, true, bytes);
            for number in 0..requests {
                pipeline.on_request(number == 0);
            }
            pipeline.on_input(next_at, is_idle, 20);
            assert_eq!(pipeline.has_write(), continues, "{requests} in {bytes}");
        }
    }
}
