//! The event queue, ordered by time and then by order of scheduling.
//!
//! The heap contains small keys, and the events are stored separately, because moving heap entries dominates the cost.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use slab::Slab;

use super::Event;
use crate::reactor::timer::Nanos;

/// Time of an event, its sequence number, and its slot.
type Key = Reverse<(Nanos, u64, usize)>;

/// The scheduled events.
#[derive(Default)]
pub(super) struct Queue {
    keys: BinaryHeap<Key>,
    events: Slab<Event>,
    next: u64,
    /// Events are delayed until a multiple of this time; 0: they are not.
    pub(super) resolution_ns: Nanos,
}

impl Queue {
    /// Time of the next event.
    pub(super) fn next_at(&self) -> Option<Nanos> {
        self.keys.peek().map(|Reverse((at, ..))| *at)
    }

    /// Schedules an event after all others of the same time.
    pub(super) fn push(&mut self, at: Nanos, event: Event) {
        let at = at
            .checked_next_multiple_of(self.resolution_ns)
            .unwrap_or(at);
        let place = self.events.insert(event);
        self.keys.push(Reverse((at, self.next, place)));
        self.next += 1;
    }

    /// Removes the next event if it is due at `now`.
    pub(super) fn pop_due(&mut self, now: Nanos) -> Option<Event> {
        if self.next_at()? > now {
            return None;
        }
        let Reverse((_, _, place)) = self.keys.pop()?;
        Some(self.events.remove(place))
    }

    /// Removes the events that match, and returns them in order, with their times.
    pub(super) fn extract(&mut self, is_match: impl Fn(&Event) -> bool) -> Vec<(Nanos, Event)> {
        let mut found = Vec::new();
        self.keys.retain(|&Reverse(key)| {
            let is_found = is_match(&self.events[key.2]);
            found.extend(is_found.then_some(key));
            !is_found
        });
        found.sort_unstable();
        let take = |(at, _, place)| (at, self.events.remove(place));
        found.into_iter().map(take).collect()
    }

    /// The first event that matches.
    pub(super) fn first(&self, is_match: impl Fn(&Event) -> bool) -> Option<&Event> {
        let keys = self.keys.iter().map(|Reverse(key)| *key);
        let matching = keys.filter(|(_, _, place)| is_match(&self.events[*place]));
        matching.min().map(|(_, _, place)| &self.events[place])
    }
}
