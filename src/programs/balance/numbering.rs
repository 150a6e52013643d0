//! The client session of the balancer: the numbers with which its requests are executed once.

use std::io::Write;

use crate::command::session::{encode_numbers, finished_numbers};
use crate::order::outcome::Outcome;
use crate::wire::encode::encode_request;
use crate::wire::request::Limits;

use super::state::with_args;

/// Ranges in one acknowledgement, so that it fits the limits of a client that has not authenticated.
pub(super) const RANGES_MAX: usize = 500;
/// Bytes of replies after which they are acknowledged without waiting for the timer.
const UNACKNOWLEDGED_BYTES_MAX: usize = 1 << 20;

/// Longest inline request that still fits into a line after the words of `REPL ONCE`, in bytes.
const INLINE_BYTES_MAX: usize = Limits::UNAUTHENTICATED.line_bytes_max - 64;

/// Which attempt of a request is sent, as `REPL ONCE` names it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Attempt {
    /// EXEC whose watches were lost: it gets the reply of an earlier attempt, or nil.
    Unwatched = 0,
    /// No node can have executed it.
    First = 1,
    /// A node may have executed it.
    Repeated = 2,
    /// Its client has left: the element that it has removed is put back.
    Revoked = 3,
}

/// The session. Its id is a secret between the balancer and the nodes.
#[derive(Debug)]
pub struct Numbering {
    session: String,
    last: u64,
    /// Whether a node has reported that it accepts numbers. Until then writes wait: a node that loads its data, or
    /// has no cluster map yet, would refuse them.
    pub is_accepted: bool,
    /// Bytes of the replies that have arrived since the last acknowledgement.
    unacknowledged: usize,
    /// Whether one of them is a failure, for whose acknowledgement later requests may wait.
    has_failure: bool,
    /// Whether that acknowledgement has its timer.
    is_planned: bool,
}

impl Numbering {
    /// A session with this id.
    pub fn new(session: u64) -> Numbering {
        Numbering {
            session: session.to_string(),
            last: 0,
            is_accepted: false,
            unacknowledged: 0,
            has_failure: false,
            is_planned: false,
        }
    }

    /// The number of the next request.
    pub fn next_number(&mut self) -> u64 {
        self.last += 1;
        self.last
    }

    /// Appends a request, in RESP or inline, within `REPL ONCE`. `count` is the number of its arguments.
    pub fn wrap(
        &self,
        (number, attempt): (u64, Attempt),
        count: usize,
        text: &[u8],
        out: &mut Vec<u8>,
    ) {
        if text.len() > INLINE_BYTES_MAX && text[0] != b'*' {
            let mut multibulk = Vec::new();
            with_args(text, |args| {
                encode_request(&args.iter().collect::<Vec<_>>(), &mut multibulk);
            })
            .expect("the request was parsed before");
            return self.wrap((number, attempt), count, &multibulk, out);
        }
        let (session, attempt) = (&self.session, attempt as u8);
        let _ = match memchr::memchr(b'\n', text).filter(|_| text[0] == b'*') {
            Some(end) => {
                let (count, len) = (count + 4, session.len() + 2 + number.ilog10() as usize);
                let head =
                    format_args!("*{count}\r\n$4\r\nREPL\r\n$4\r\nONCE\r\n$1\r\n{attempt}\r\n");
                write!(out, "{head}${len}\r\n{session}:{number}\r\n")
                    .map(|()| out.extend(&text[end + 1..]))
            }
            None => {
                write!(out, "REPL ONCE {attempt} {session}:{number} ").map(|()| out.extend(text))
            }
        };
    }

    /// A numbered request has ended, with a reply of this length.
    pub fn on_finished(&mut self, bytes: usize, outcome: Outcome) {
        self.unacknowledged += bytes + 1;
        self.has_failure |= outcome != Outcome::Executed;
    }

    /// Makes an acknowledgement due at the next tick, also if no further request has ended.
    pub fn repeat_acknowledgement(&mut self) {
        self.unacknowledged += 1;
    }

    /// Returns true once if the next acknowledgement should not wait for the tick.
    pub fn take_urgency(&mut self) -> bool {
        self.has_failure && !std::mem::replace(&mut self.is_planned, true)
    }

    /// Whether an acknowledgement is due.
    pub fn is_due(&self, is_tick: bool) -> bool {
        self.unacknowledged > if is_tick { 0 } else { UNACKNOWLEDGED_BYTES_MAX }
    }

    /// The requests that acknowledge all numbers except the `pending` ones.
    pub fn acknowledgements(&mut self, pending: Vec<u64>) -> Vec<Vec<u8>> {
        (self.unacknowledged, self.has_failure, self.is_planned) = (0, false, false);
        let ranges = finished_numbers(self.last, pending);
        if ranges.is_empty() {
            return vec![self.probe()];
        }
        let chunks = ranges.chunks(RANGES_MAX);
        chunks.map(|it| self.request(&encode_numbers(it))).collect()
    }

    /// The request that acknowledges nothing. Its reply is 1 if the node accepts numbers.
    pub fn probe(&self) -> Vec<u8> {
        self.request(&[])
    }

    fn request(&self, numbers: &[u8]) -> Vec<u8> {
        let mut text = Vec::new();
        let words = [&b"REPL"[..], b"ACK", self.session.as_bytes(), numbers];
        encode_request(&words, &mut text);
        text
    }
}
