//! Runs the steps of the [scrub](crate::directory::scrub) on the thread pool, one at a time.

use std::sync::Arc;

use crate::directory::scrub::Step;
use crate::engine::{Engine, Thread};
use crate::reactor::timer::Nanos;
use crate::testing::buggify::{self, Size};

/// The time in which all value files are verified: a week.
const PERIOD_MS: usize = 7 * 24 * 3_600_000;
/// Steps in a period at most. With one file in four seconds, the scrub reads up to 16 MiB a second.
const STEPS_MAX: u64 = 7 * 24 * 900;

impl<T: Default + 'static> Engine<T> {
    /// Starts the next step, if it is due.
    pub(super) fn tick_scrub(&mut self) {
        let tiers = self.tiering.tiers.values();
        if self.is_loading() || self.clock.now < self.tiering.checks.step_at || tiers.len() == 0 {
            return;
        }
        let Some(files) = self.snapshots.files().cloned() else {
            return;
        };
        let step = Step {
            shards: tiers.map(|it| Arc::clone(&it.values)).collect(),
            position: self.tiering.checks.position,
            now_ms: self.clock.unix_ms,
            period_ms: buggify::size(Size::ScrubPeriod, PERIOD_MS) as u64,
        };
        let pause_nanos = step.period_ms * 1_000_000 / STEPS_MAX;
        self.tiering.checks.step_at = Nanos::MAX;
        self.defer(
            Thread::Pool,
            move || step.run(&files),
            move |engine, position| {
                engine.tiering.checks.position = Some(position);
                engine.tiering.checks.step_at = engine.clock.now + pause_nanos;
            },
        );
    }
}
