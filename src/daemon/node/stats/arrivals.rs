//! When the pending requests of a client arrived: their latency ends with their replies.
//!
//! Requests that were read together share one record, so a pipeline costs no more than a single request. Replies are
//! sent in order, so each one is counted for the oldest request.

use std::collections::VecDeque;

use crate::engine::histogram::Histogram;
use crate::reactor::timer::Nanos;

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

    /// Records a request of a shared connection that has become pending.
    pub fn add_one(&mut self, since: Nanos) {
        self.add(self.count + 1, since, false);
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
