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
    pub memory_bytes: usize,
    /// Of the node that was connected last: `proto-max-bulk-len`.
    argument_bytes: usize,
    /// Its `client-query-buffer-limit`.
    pub request_bytes: usize,
    /// Its `maxmemory-clients`; 0: none.
    pub(super) clients_bytes: usize,
    /// Whether its clients have to log in.
    pub(super) needs_login: bool,
    /// Whether its `unknown-outcome` demands errors before a connection with a pending write is closed.
    pub(super) answers_before_closing: bool,
    /// The memory of all clients when it was last added up, and the bytes that this loop had received until then.
    pub(super) measured: (usize, u64),
}

impl Default for Limits {
    fn default() -> Limits {
        Limits {
            memory_bytes: usize::MAX,
            argument_bytes: ARGUMENT_BYTES_MAX,
            request_bytes: usize::MAX,
            answers_before_closing: true,
            clients_bytes: 0,
            needs_login: false,
            measured: (0, 0),
        }
    }
}

impl Limits {
    /// Takes the limits in a node's reply to `REPL GUARD`.
    pub fn learn(&mut self, reply: &[u8]) {
        let words = str::from_utf8(reply).unwrap_or_default().split_whitespace();
        let numbers: Vec<usize> = words.filter_map(|word| word.parse().ok()).collect();
        if let [argument, request, clients, login, ..] = numbers[..] {
            (self.argument_bytes, self.request_bytes) = (argument, request);
            (self.clients_bytes, self.needs_login) = (clients, login == 1);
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

    /// Bytes of the requests of a client that are kept until their replies arrive. They are copied several times.
    pub fn kept_bytes(&self) -> usize {
        KEPT_BYTES_MAX.min(self.memory_bytes / 8)
    }

    /// Longest body of an HTTP request.
    pub fn body_bytes(&self) -> usize {
        ARGUMENT_BYTES_MAX.min(self.kept_bytes())
    }
}
