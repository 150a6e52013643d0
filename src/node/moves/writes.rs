//! A sample of the writing units in `main`. It shows which would cross shards if a prefix were spread.
//!
//! The first units of a tick are all sampled, and later ones at growing distances: some twenty of ten thousand.

use std::borrow::Cow;
use std::collections::VecDeque;

use crate::command::ranges::MAIN;
use crate::command::ranges::Ranges;
use crate::store::census::Name;

/// Samples that are kept, and the ticks for which they are.
const SAMPLES_MAX: usize = 1_000;
const TICKS_MAX: u64 = 300;
/// Keys of a sample.
pub const NAMES_MAX: usize = 12;

/// A sampled unit.
pub struct Written {
    /// Its command, with the hash of its script or the name of its function.
    pub command: Cow<'static, str>,
    /// Its first keys.
    pub names: Vec<Name>,
    /// Whether it declares no key, and so runs in `main` wherever its keys are.
    pub needs_main: bool,
    /// Number of the units for which it stands.
    pub count: u64,
    tick: u64,
}

impl Written {
    /// Whether it would borrow keys with these ranges.
    pub fn crosses(&self, ranges: &Ranges) -> bool {
        let mut owners = self
            .names
            .iter()
            .map(|it| it.owner(ranges))
            .chain(self.needs_main.then_some(MAIN));
        owners
            .next()
            .is_some_and(|first| owners.any(|it| it != first))
    }

    /// Adds keys.
    pub fn add<'k>(&mut self, keys: impl Iterator<Item = &'k [u8]>) {
        for name in keys.take(NAMES_MAX - self.names.len()).map(Name::of) {
            if !self.names.contains(&name) {
                self.names.push(name);
            }
        }
    }
}

/// The samples of the last half minute.
#[derive(Default)]
pub struct Writes {
    /// The samples, the oldest first.
    pub recent: VecDeque<Written>,
    /// That of the present unit.
    pub open: Option<Written>,
    /// Units in this tick: all, and up to the last sample.
    counts: (u64, u64),
    ticks: u64,
}

impl Writes {
    /// Counts a unit. Returns whether it is sampled.
    #[inline]
    pub fn is_due(&mut self) -> bool {
        self.counts.0 += 1;
        self.counts.0 > self.counts.1 + self.counts.1 / 2
    }

    /// Begins the sample of the present unit.
    pub fn begin(&mut self, command: Cow<'static, str>) -> &mut Written {
        let (count, tick) = (self.counts.0 - self.counts.1, self.ticks);
        self.open.insert(Written {
            command,
            names: Vec::new(),
            needs_main: false,
            count,
            tick,
        })
    }

    /// Ends the present unit. One that `is_retried` is counted when it has run.
    #[inline]
    pub fn end(&mut self, is_retried: bool) {
        self.counts.0 = self.counts.0.saturating_sub(is_retried.into());
        if self.open.is_some() {
            self.keep(is_retried);
        }
    }

    #[cold]
    fn keep(&mut self, is_retried: bool) {
        if let Some(mut written) = self.open.take().filter(|_| !is_retried) {
            self.counts.1 = self.counts.0;
            written.names.shrink_to_fit();
            self.recent
                .drain(..usize::from(self.recent.len() == SAMPLES_MAX));
            self.recent.push_back(written);
        }
    }

    /// Ten times a second.
    pub fn tick(&mut self) {
        let (all, sampled) = std::mem::take(&mut self.counts);
        self.recent
            .back_mut()
            .into_iter()
            .for_each(|it| it.count += all - sampled);
        self.ticks += 1;
        while self
            .recent
            .pop_front_if(|it| it.tick + TICKS_MAX < self.ticks)
            .is_some()
        {}
    }

    /// The units of the last second.
    pub fn in_last_second(&self) -> u64 {
        let latest = self.recent.iter().rev();
        latest
            .take_while(|it| it.tick + 10 > self.ticks)
            .map(|it| it.count)
            .sum()
    }

    /// The rate of so many units among the samples, per second.
    pub fn per_second(&self, count: u64) -> f64 {
        let ticks = self.recent.front().map_or(0, |it| self.ticks - it.tick);
        count as f64 * 10.0 / ticks.max(10) as f64
    }
}
