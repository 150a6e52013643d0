//! Latency spikes of at least `latency-monitor-threshold` milliseconds, by event.
//!
//! Events are `command`, `fast-command`, `turn` (a whole turn of the event loop) and `disk`. Of several spikes in the
//! same second the highest is kept.

use std::collections::{BTreeMap, VecDeque};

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
