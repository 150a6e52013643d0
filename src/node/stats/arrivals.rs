//! When the pending requests of a client arrived: their latency ends with their replies.
//!
//! Requests that were read together share one record, so a pipeline costs no more than a single request. Replies are
//! sent in order, so each one is counted for the oldest request.

use std::collections::VecDeque;

use crate::engine::histogram::Histogram;
use crate::reactor::app::Cx;
use crate::reactor::timer::Nanos;

use crate::node::Node;

/// Records that an idle client keeps memory for.
const KEPT_MAX: usize = 4;

/// The arrival times of pending requests.
#[derive(Debug, Default)]
pub struct Arrivals {
    /// Times and numbers of requests, the oldest first. `None`: a blocking command, which waits on purpose.
    groups: VecDeque<(Option<Nanos>, u32)>,
    count: u32,
}

impl Arrivals {
    /// Records the requests that have become pending, of now `pending` in all, and returns their number. `is_blocked`:
    /// the last one is a blocking command.
    #[inline]
    pub fn add(&mut self, pending: u32, since: Nanos, is_blocked: bool) -> u32 {
        let added = pending.saturating_sub(self.count);
        let blocked = u32::from(is_blocked).min(added);
        for group in [(Some(since), added - blocked), (None, blocked)] {
            if group.1 > 0 {
                self.groups.push_back(group);
            }
        }
        self.count += added;
        added
    }

    /// Adds the latencies of the next `count` replies to a histogram.
    #[inline]
    pub fn answer(&mut self, mut count: u32, now: Nanos, latencies: &mut Histogram) {
        while count > 0
            && let Some((since, left)) = self.groups.front_mut()
        {
            let taken = count.min(*left);
            if let Some(since) = since {
                latencies.add(now.saturating_sub(*since), taken);
            }
            (*left, count, self.count) = (*left - taken, count - taken, self.count - taken);
            if *left == 0 {
                self.groups.pop_front();
            }
        }
        if self.count == 0 {
            self.groups.shrink_to(KEPT_MAX);
        }
    }
}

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
        let Some(client) = node.clients.get_mut(conn).filter(|it| it.peer.is_none()) else {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replies_are_counted_from_the_arrival_of_their_requests_unless_they_block() {
        let (mut arrivals, mut latencies) = (Arrivals::default(), Histogram::default());
        assert_eq!(arrivals.add(2, 0, false), 2);
        assert_eq!(arrivals.add(4, 90_000, true), 2);
        arrivals.answer(1, 10_000, &mut latencies);
        arrivals.answer(3, 100_000, &mut latencies);
        assert_eq!(
            latencies.to_string(),
            "count=3,usec=120,below_16=2,below_128=1"
        );
        assert_eq!(arrivals.add(1, 0, false), 1);
    }
}
