//! The measurement of HOTKEYS: the CPU time and the network traffic of commands, divided among their keys.
//!
//! Memory is bounded: if a metric has too many keys, the cheaper half is forgotten. The cost of a key that returns is
//! therefore too low, by less than that of the hot ones.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use crate::command::spec::CommandSpec;
use crate::compact::{CollectMap, CompactSort};
use crate::machine::usage;
use crate::reactor::timer::Nanos;
use crate::slot;
use crate::wire::request::Args;

/// The most keys of one metric, and their bytes.
const KEYS_MAX: usize = 4096;
const BYTES_MAX: usize = 16 << 20;

/// Nanoseconds of CPU time, and bytes of requests and replies.
pub type Cost = [u64; 2];

/// The costs of keys in one metric.
#[derive(Debug, Default)]
pub struct Ranking {
    costs: BTreeMap<Vec<u8>, u64>,
    bytes: usize,
}

impl Ranking {
    fn add(&mut self, key: &[u8], cost: u64) {
        if let Some(sum) = self.costs.get_mut(key) {
            *sum += cost;
            return;
        }
        if self.costs.len() >= KEYS_MAX || self.bytes >= BYTES_MAX {
            let kept = self.top(self.costs.len() / 2).into_iter();
            self.costs = kept.map(|(key, cost)| (key.to_vec(), cost)).collect_map();
            self.bytes = self.costs.keys().map(Vec::len).sum();
        }
        self.costs.insert(key.to_vec(), cost);
        self.bytes += key.len();
    }

    /// The keys with the highest costs, in descending order.
    pub fn top(&self, count: usize) -> Vec<(&[u8], u64)> {
        let mut all: Vec<_> = self
            .costs
            .iter()
            .map(|(key, &cost)| (key.as_slice(), cost))
            .collect();
        all.compact_sort_by_key(|&(_, cost)| Reverse(cost));
        all.truncate(count);
        all
    }
}

/// The options of HOTKEYS START.
#[derive(Debug)]
pub struct Settings {
    /// Whether each metric of [`Cost`] is measured.
    pub metrics: [bool; 2],
    /// The number of keys to report.
    pub count: usize,
    /// The time after which the measurement stops.
    pub duration: Option<Nanos>,
    /// One in so many commands is attributed to its keys.
    pub sample_ratio: u64,
    /// The slots whose keys count; all if it is empty.
    pub slots: BTreeSet<u16>,
}

/// A measurement.
#[derive(Debug)]
pub struct HotKeys {
    /// Its options.
    pub settings: Settings,
    /// Its start in Unix milliseconds.
    pub started_ms: u64,
    /// The keys, for each metric of [`Cost`].
    pub rankings: [Ranking; 2],
    /// The cost of all commands.
    pub total: Cost,
    /// The cost of the commands in the selected slots.
    pub selected: Cost,
    /// The cost of the sample of those.
    pub sampled: Cost,
    started: Moment,
    stopped: Option<Moment>,
    rng: fastrand::Rng,
}

/// The monotonic time, and the user and system CPU time of the process in seconds.
type Moment = (Nanos, (f64, f64));

impl HotKeys {
    /// Starts a measurement.
    pub fn new(settings: Settings, now: Nanos, started_ms: u64) -> HotKeys {
        HotKeys {
            settings,
            started_ms,
            rankings: Default::default(),
            total: [0; 2],
            selected: [0; 2],
            sampled: [0; 2],
            started: (now, usage::cpu_seconds()),
            stopped: None,
            rng: fastrand::Rng::with_seed(now),
        }
    }

    /// Whether it has not been stopped.
    #[inline]
    pub fn is_active(&self) -> bool {
        self.stopped.is_none()
    }

    /// As [`HotKeys::is_active`], after stopping it if its duration has passed.
    pub fn is_active_at(&mut self, now: Nanos) -> bool {
        let end = self
            .settings
            .duration
            .map(|duration| self.started.0 + duration);
        if let Some(end) = end.filter(|&end| end <= now) {
            self.stop(end);
        }
        self.is_active()
    }

    /// Stops it, unless it has stopped before.
    pub fn stop(&mut self, now: Nanos) {
        self.stopped
            .get_or_insert_with(|| (now, usage::cpu_seconds()));
    }

    /// Its duration, and the user and system CPU time of the process during it, in milliseconds.
    pub fn elapsed_ms(&self, now: Nanos) -> [u64; 3] {
        let (end, cpu) = self.stopped.unwrap_or_else(|| (now, usage::cpu_seconds()));
        let (start, before) = self.started;
        let ms = |seconds: f64| (seconds * 1e3) as u64;
        [
            end.saturating_sub(start) / 1_000_000,
            ms(cpu.0 - before.0),
            ms(cpu.1 - before.1),
        ]
    }

    /// Adds a command.
    pub fn add(&mut self, spec: &CommandSpec, args: Args<'_>, cost: Cost) {
        let add_to = |sum: &mut Cost| *sum = [sum[0] + cost[0], sum[1] + cost[1]];
        add_to(&mut self.total);
        let slots = &self.settings.slots;
        let keys = spec.keys.positions(args).map(|at| args.at(at));
        let keys: Vec<_> = keys
            .filter(|key| slots.is_empty() || slots.contains(&slot::of_key(key)))
            .collect();
        if keys.is_empty() {
            return;
        }
        add_to(&mut self.selected);
        if self.rng.u64(..self.settings.sample_ratio) > 0 {
            return;
        }
        add_to(&mut self.sampled);
        for metric in (0..cost.len()).filter(|&metric| self.settings.metrics[metric]) {
            for key in &keys {
                self.rankings[metric].add(key, cost[metric] / keys.len() as u64);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hot_key_stays_first_among_more_keys_than_are_kept() {
        let mut ranking = Ranking::default();
        for number in 0..3 * KEYS_MAX {
            ranking.add(&number.to_be_bytes(), 5);
            ranking.add(b"hot", 1);
        }
        assert!(ranking.costs.len() <= KEYS_MAX);
        assert_eq!(ranking.top(1), [(b"hot".as_slice(), 3 * KEYS_MAX as u64)]);
    }
}
