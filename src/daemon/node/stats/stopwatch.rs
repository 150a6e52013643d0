//! The time from the arrival of requests to their replies.

use crate::node::Node;
use crate::reactor::app::Cx;
use crate::reactor::timer::Nanos;

/// Why a session has stopped running requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stop {
    /// It is held back, and reads no input meanwhile.
    Held,
    /// It waits for pending replies.
    Draining,
    /// It has run all requests, or waits for the client or a task.
    Other,
}

/// Measures the requests of a session.
#[derive(Debug, Default)]
pub struct Stopwatch {
    /// Number of requests that have run since the last record, without those that wait for time or a task.
    pub finished: u32,
    /// When the requests arrived that are held back, if there are any.
    held_since: Option<Nanos>,
}

impl Stopwatch {
    /// Records the latency of the requests that were just answered, and the arrival of those that are pending.
    /// `has_more`: input is left.
    #[inline]
    pub fn record(&mut self, cx: &mut Cx<'_, Node>, stop: Stop, has_more: bool) {
        let (conn, node) = (cx.net.id(), &mut *cx.app);
        let finished = std::mem::take(&mut self.finished);
        let since = self.held_since.take().unwrap_or(cx.net.now());
        let client = node.clients.get_mut(conn);
        let Some(client) = client.filter(|it| it.peer.is_none() && !it.modes.is_shared) else {
            return;
        };
        let (pending, blocked) = (&mut client.pending, &node.waiting.blocked.commands);
        let is_blocked =
            stop == Stop::Draining && (pending.wait.is_some() || blocked.contains_key(&conn));
        let added = pending.arrivals.add(pending.count, since, is_blocked);
        let took = node.metrics.clock().saturating_sub(since);
        node.metrics
            .stats
            .latencies
            .add(took, finished.saturating_sub(added));
        self.held_since = match stop {
            Stop::Held if has_more => Some(since),
            // Reading continues meanwhile, so the next requests may have arrived later than `since`.
            Stop::Draining if has_more && !is_blocked => Some(cx.net.now()),
            _ => None,
        };
    }
}
