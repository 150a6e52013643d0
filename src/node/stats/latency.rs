//! Latency spikes of at least `latency-monitor-threshold` milliseconds, by event.
//!
//! Events are `command`, `fast-command`, `turn` (a whole turn of the event loop) and `disk`. Of several spikes in the
//! same second the highest is kept.

use std::collections::{BTreeMap, VecDeque};

use crate::command::spec::{CommandSpec, flag};

use crate::node::Node;

/// Spikes kept for each event.
const SPIKES_MAX: usize = 160;

/// A latency spike.
#[derive(Debug, Clone, Copy, Default)]
pub struct Spike {
    /// When it ended, in Unix seconds.
    pub at_seconds: u64,
    /// Its duration in milliseconds.
    pub ms: u64,
}

/// Spikes of one event.
#[derive(Debug, Default)]
pub struct Spikes {
    /// The latest ones, oldest first.
    pub latest: VecDeque<Spike>,
    /// The highest of all, in milliseconds.
    pub max_ms: u64,
}

/// Spikes by event.
pub type LatencyEvents = BTreeMap<&'static str, Spikes>;

impl Node {
    /// Records the duration of a command if it reaches the threshold.
    pub fn record_command_latency(&mut self, spec: &CommandSpec, took_us: u64) {
        let event = match spec.is(flag::FAST) {
            true => "fast-command",
            false => "command",
        };
        self.record_latency(event, took_us / 1_000);
    }

    /// Records a spike if it reaches the threshold.
    pub fn record_latency(&mut self, event: &'static str, ms: u64) {
        let threshold = self.config.options.latency_threshold_ms;
        if threshold.is_none_or(|threshold| ms < threshold) {
            return;
        }
        let at_seconds = self.engine.unix_ms() / 1000;
        let spikes = self.metrics.latency.entry(event).or_default();
        spikes.max_ms = spikes.max_ms.max(ms);
        match spikes.latest.back_mut() {
            Some(last) if last.at_seconds == at_seconds => last.ms = last.ms.max(ms),
            _ => spikes.latest.push_back(Spike { at_seconds, ms }),
        }
        if spikes.latest.len() > SPIKES_MAX {
            spikes.latest.pop_front();
        }
    }
}
