//! Whether a repeated request may have crashed its last node, or has only waited there behind others.
//!
//! A request that crashes two nodes is not sent to a third one. The second node reaches such a request within moments,
//! because the first one has answered nearly all requests before it. If the second node spends more time on the
//! earlier requests, the first one cannot have reached the request, and its loss does not count.

/// For how long a node must have answered earlier requests, in nanoseconds.
const BACKLOG_NANOS: u64 = 200_000_000;

/// The replies of one node to the units that a client has sent before a request.
#[derive(Debug, Clone, Copy, Default)]
pub enum Progress {
    /// None has arrived.
    #[default]
    None,
    /// The first one has arrived at this time.
    Since(u64),
    /// They have arrived for so long that the request has not crashed the node before this one.
    Backlog,
}

impl Progress {
    /// Notes a reply. `now` is in nanoseconds.
    pub fn on_reply(&mut self, now: u64) {
        match *self {
            Progress::None => *self = Progress::Since(now),
            Progress::Since(first) if now >= first + BACKLOG_NANOS => *self = Progress::Backlog,
            Progress::Since(_) | Progress::Backlog => {}
        }
    }

    /// Whether the request has only waited on the node before this one.
    pub fn is_backlog(self) -> bool {
        matches!(self, Progress::Backlog)
    }
}
