//! Runs the world for a time, or until a condition holds.

use std::time::Duration;

use super::{TIMEOUT, World};

impl World {
    /// Runs until `condition` returns true. Returns false if it does not within this time.
    pub fn run_within(
        &mut self,
        time: Duration,
        mut condition: impl FnMut(&mut World) -> bool,
    ) -> bool {
        let end = self.net.now() + time.as_nanos() as u64;
        while !condition(self) {
            if self.net.now() >= end {
                return false;
            }
            self.step(end);
            self.trace_waiting();
            self.continue_load();
        }
        true
    }

    /// Runs until `condition` returns true. Fails if that takes too long.
    pub fn run_until(&mut self, what: &str, condition: impl FnMut(&mut World) -> bool) {
        assert!(self.run_within(TIMEOUT, condition), "timeout: {what}");
    }

    /// Runs for this long.
    pub fn run_for(&mut self, time: Duration) {
        self.run_within(time, |_| false);
    }
}
