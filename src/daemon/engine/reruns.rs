//! The time and the random numbers of units across shards.

use super::Engine;
use crate::command::data::Time;

impl<T: Default + 'static> Engine<T> {
    /// From now on, time is never earlier than that of another shard's leader.
    pub fn raise_time(&mut self, at_ms: u64) {
        self.clock.keep(at_ms);
    }

    /// Lets the random numbers follow from a seed, so that each run of a unit chooses the same elements; `None` ends
    /// that.
    pub fn pin_random(&mut self, seed: Option<u64>) {
        self.clock.pinned = seed.map(Into::into);
    }

    /// The time that [`pin_time`](Self::pin_time) has set, in a unit that may run several times.
    pub fn pinned_time(&self) -> Option<Time> {
        let unix_ms = self.clock.pinned.as_ref().and(self.clock.unit_us)? / 1000;
        let time = self.time();
        Some(Time {
            at_ms: time.at_ms.min(unix_ms + time.ahead_ms),
            ..time
        })
    }

    /// Begins a unit that joins the entry of the last one: only the reply of TIME goes on.
    pub fn unpin_time(&mut self) {
        self.clock.unit_us = None;
    }

    /// Sets the reply of TIME in the current unit.
    pub fn pin_time(&mut self, unix_us: u64) {
        self.clock.unit_us = Some(unix_us);
    }
}
