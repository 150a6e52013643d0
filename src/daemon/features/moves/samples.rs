//! Samples of the units in `main`. They show which would be slow if a prefix were spread.
//!
//! The first units of a tick are all sampled, and later ones at growing distances: some twenty of ten thousand.

use std::borrow::Cow;
use std::collections::VecDeque;

use crate::command::codec::Key;
use crate::command::ranges::{MAIN, PREFIX_BYTES_MAX, Ranges};
use crate::store::census::Name;
use crate::store::databases::Databases;

/// Samples that are kept, and the ticks for which they are.
const SAMPLES_MAX: usize = 1_000;
const TICKS_MAX: u64 = 300;
/// Keys of a sample.
pub const NAMES_MAX: usize = 12;
/// A key with at least so many bytes is large.
const LARGE_BYTES: usize = 1 << 20;

/// A sampled unit.
pub struct Sample {
    /// Its command, with the hash of its script or the name of its function.
    pub command: Cow<'static, str>,
    /// Its first keys.
    pub names: Vec<Name>,
    /// How many of those it declares. Without any, it runs in `main` wherever its keys are.
    pub declared: usize,
    /// Whether it has a script that is not proved to use only its declared keys.
    pub is_unproved: bool,
    /// The largest of its keys before it has run, and the bytes, if that is a large one.
    pub large: Option<(Key, usize)>,
    /// Number of the units for which it stands.
    pub count: u64,
    tick: u64,
}

impl Sample {
    /// Whether it would borrow keys with these ranges.
    pub fn crosses(&self, ranges: &Ranges) -> bool {
        let mut owners = self
            .names
            .iter()
            .map(|it| it.owner(ranges))
            .chain((self.declared == 0).then_some(MAIN));
        owners
            .next()
            .is_some_and(|first| owners.any(|it| it != first))
    }

    /// Whether it would find an undeclared key in another shard than its declared ones, and so run again.
    pub fn misses_keys(&self, ranges: &Ranges) -> bool {
        let (declared, others) = self.names.split_at(self.declared);
        let is_borrowed = |shard| declared.iter().any(|it| it.owner(ranges) == shard);
        let mut shards = others.iter().map(|it| it.owner(ranges));
        self.crosses(ranges) && shards.any(|it| !is_borrowed(it))
    }

    /// Adds keys of `main`, whose databases are given.
    #[cold]
    pub fn add<'k>(&mut self, databases: &Databases, keys: impl Iterator<Item = &'k [u8]>) {
        for key in keys.take(NAMES_MAX - self.names.len()) {
            let name = Name::of(key);
            if !self.names.contains(&name) {
                self.names.push(name);
            }
            let entries = databases.iter().filter_map(|(_, it)| it.sample_of(key, 0));
            let bytes = entries.map(|it| it.bytes).max().unwrap_or(0);
            if bytes >= self.large.as_ref().map_or(LARGE_BYTES, |it| it.1 + 1) {
                self.large = Some((key[..key.len().min(PREFIX_BYTES_MAX)].into(), bytes));
            }
        }
    }
}

/// The samples of one kind of units in the last half minute.
#[derive(Default)]
pub struct Samples {
    /// The samples, the oldest first.
    pub recent: VecDeque<Sample>,
    /// That of the present unit.
    pub open: Option<Sample>,
    /// Units in this tick: all, and up to the last sample.
    counts: (u64, u64),
    ticks: u64,
}

impl Samples {
    /// Counts a unit. Returns whether it is sampled.
    #[inline]
    pub fn is_due(&mut self) -> bool {
        self.counts.0 += 1;
        // The distances differ between ticks. Fixed ones would always miss some commands of a repeated pipeline.
        let sampled = self.counts.1;
        self.counts.0 > sampled + sampled / 4
            && self.counts.0 > sampled + sampled / 4 + self.ticks % (sampled / 2 + 1)
    }

    /// Begins the sample of the present unit.
    pub fn begin(&mut self, command: Cow<'static, str>) -> &mut Sample {
        let (count, tick) = (self.counts.0 - self.counts.1, self.ticks);
        self.open.insert(Sample {
            command,
            names: Vec::new(),
            declared: 0,
            is_unproved: false,
            large: None,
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

    /// Counts a unit whose keys do not matter.
    pub fn count(&mut self, command: impl FnOnce() -> String) {
        if self.is_due() {
            self.begin(command().into());
            self.end(false);
        }
    }

    #[cold]
    fn keep(&mut self, is_retried: bool) {
        if let Some(mut sample) = self.open.take().filter(|_| !is_retried) {
            self.counts.1 = self.counts.0;
            sample.names.shrink_to_fit();
            self.recent
                .drain(..usize::from(self.recent.len() == SAMPLES_MAX));
            self.recent.push_back(sample);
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
