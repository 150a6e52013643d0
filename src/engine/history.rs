//! Decides whether replaced files enter the [history], and removes them after `keep-history`.

use std::sync::Arc;

use crate::disk::history;
use crate::disk::wal::is_full;
use crate::reactor::timer::Nanos;

use super::{Engine, Thread};

/// Time between two looks for expired files.
const SWEEP_NANOS: Nanos = 1_000_000_000;

impl<T: Default + 'static> Engine<T> {
    /// The time with which a replaced file enters the history now; `None`: it is not kept.
    pub(super) fn history_ms(&self) -> Option<u64> {
        self.history.is_kept.then_some(self.clock.at_ms)
    }

    /// Removes the files that are older than `keep_ms`.
    pub(super) fn tick_history(&mut self, keep_ms: u64) {
        let state = &mut self.history;
        state.is_kept = keep_ms > 0;
        let is_due = state
            .sweep_at
            .map_or(state.is_kept, |at| at <= self.clock.now);
        let Some(files) = self.snapshots.files().filter(|_| is_due) else {
            return;
        };
        state.sweep_at = Some(Nanos::MAX);
        let disk = Arc::clone(&files.disk);
        let before_ms = self
            .history_ms()
            .map_or(u64::MAX, |now| now.saturating_sub(keep_ms));
        let expire = move || history::expire(&*disk, before_ms);
        self.defer(Thread::Pool, expire, |engine, result| {
            engine.history.sweep_at = Some(engine.clock.now + SWEEP_NANOS);
            match result {
                Ok(bytes) => engine.history.bytes = bytes,
                // The next look removes them.
                Err(error) if is_full(&error) => {}
                Err(error) => engine.fail_disk(&error),
            }
        });
    }
}
