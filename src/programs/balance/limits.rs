//! The limits on clients: those of the nodes, and those that follow from the balancer's own memory.
//!
//! A request that a node will reject is not kept: its bytes are passed on, and the node replies with its own error. One
//! that only the balancer has no room for is refused here.

use crate::wire::request;

/// Longest argument: that of the nodes is not longer.
const ARGUMENT_BYTES_MAX: usize = 512 << 20;
/// Bytes of the requests of a client that are kept until their replies arrive, however much memory there is.
const KEPT_BYTES_MAX: usize = 1 << 30;

/// The limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// The memory that the process may use, in bytes.
    pub(super) memory_bytes: usize,
    /// Of the node that was connected last: `proto-max-bulk-len`.
    argument_bytes: usize,
    /// Its `client-query-buffer-limit`.
    pub request_bytes: usize,
    /// Whether its clients have to log in.
    pub(super) needs_login: bool,
    /// Whether its `unknown-outcome` demands errors before a connection with a pending write is closed.
    pub(super) answers_before_closing: bool,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits {
            memory_bytes: usize::MAX,
            argument_bytes: ARGUMENT_BYTES_MAX,
            request_bytes: usize::MAX,
            answers_before_closing: true,
            needs_login: false,
        }
    }
}

impl Limits {
    /// Takes the limits in a node's reply to `REPL GUARD`.
    pub fn learn(&mut self, reply: &[u8]) {
        let words = str::from_utf8(reply).unwrap_or_default().split_whitespace();
        let numbers: Vec<usize> = words.filter_map(|word| word.parse().ok()).collect();
        if let [argument, request, _, login, ..] = numbers[..] {
            (self.argument_bytes, self.request_bytes) = (argument, request);
            self.needs_login = login == 1;
            self.answers_before_closing = numbers.get(4) != Some(&0);
        }
    }

    /// How the requests of a client are parsed.
    pub fn of_parser(&self, may_be_logged_in: impl FnOnce() -> bool) -> request::Limits {
        match self.needs_login && !may_be_logged_in() {
            true => request::Limits::UNAUTHENTICATED,
            false => request::Limits::trusted(self.argument_bytes),
        }
    }

    /// Bytes of the requests of a client that are kept until their replies arrive.
    pub fn kept_bytes(&self) -> usize {
        KEPT_BYTES_MAX.min(self.memory_bytes / 8)
    }

    /// The capacity that the buffers for those bytes may have.
    #[inline]
    pub fn buffer_bytes(&self) -> usize {
        self.kept_bytes() + self.kept_bytes() / 4
    }

    /// Longest body of an HTTP request.
    pub fn body_bytes(&self) -> usize {
        ARGUMENT_BYTES_MAX.min(self.kept_bytes())
    }
}
