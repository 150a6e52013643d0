//! A summary of the [usage](super::memory::usage) of all keys of a node, in two bytes a key, that outlasts a restart.
//!
//! A key is hashed to one of twice as many slots as there are keys, and a slot has the usage of its hottest key. So a
//! cold key may seem hotter than it is, but never colder than at the summary. A key that was written after the summary
//! and is in a snapshot gets the usage of other keys in its slot.

use siphasher::sip::SipHasher13;

use super::database::Store;
use super::databases::Databases;
use super::memory::entry;
use super::memory::usage::Tracking;

const SLOTS_PER_KEY: usize = 2;
/// A slot without keys. Any other has 255 minus the level of its hottest key.
const EMPTY: u8 = 0;
/// Idle times below 2 to this power are levels of their own. Each further doubling has [`STEPS`] levels.
const EXACT_BITS: u32 = 5;
const STEPS: u32 = 8;

/// The usage of the keys at one time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UsageSummary {
    /// What was recorded.
    pub tracking: Tracking,
    /// The time to which its idle times refer, in Unix milliseconds.
    pub at_ms: u64,
    /// The slots, as a file has them.
    pub slots: Vec<u8>,
}

/// The usage that a summary has for some keys.
#[derive(Debug)]
pub struct SavedUsages {
    tracking: Tracking,
    keys: Vec<SavedUsage>,
}

#[derive(Debug)]
struct SavedUsage {
    db: u8,
    key: Box<[u8]>,
    record: u32,
}

impl SavedUsages {
    /// None yet.
    pub fn new(tracking: Tracking) -> SavedUsages {
        let keys = Vec::new();
        SavedUsages { tracking, keys }
    }

    /// Adds a key, if the summary has its usage.
    pub fn add(&mut self, summary: &UsageSummary, db: u8, key: &[u8]) {
        let saved = summary.record_of(key).map(|record| SavedUsage {
            db,
            key: key.into(),
            record,
        });
        self.keys.extend(saved);
    }

    /// Gives the keys in a store their usage, unless they are hotter already, or `tracking` has changed.
    pub fn apply(&self, store: &mut Databases, tracking: Tracking, at_ms: u64) {
        for SavedUsage { db, key, record } in self.keys.iter().filter(|_| tracking == self.tracking)
        {
            let dict = &mut store.get_mut(*db).dict;
            if let Some(at) = dict.find(dict.place(key), key)
                && tracking.coldness(*record, at_ms) < tracking.coldness(dict.access(at), at_ms)
            {
                entry::write_access(dict.bytes_mut(at), *record);
            }
        }
    }
}

impl UsageSummary {
    /// An empty summary for so many keys.
    pub fn new(tracking: Tracking, keys: usize) -> UsageSummary {
        UsageSummary {
            tracking,
            at_ms: 0,
            slots: vec![EMPTY; UsageSummary::bytes_for(keys)],
        }
    }

    /// The memory of a summary for so many keys.
    pub fn bytes_for(keys: usize) -> usize {
        keys * SLOTS_PER_KEY
    }

    fn slot_of(&self, key: &[u8]) -> Option<usize> {
        let slot = SipHasher13::new().hash(key);
        slot.checked_rem(self.slots.len() as u64)
            .map(|it| it as usize)
    }

    fn add(&mut self, key: &[u8], coldness: u32) {
        let level = match self.tracking {
            Tracking::Frequency { .. } => coldness.min(254),
            Tracking::Recency | Tracking::Modification => level_of(coldness),
        };
        if let Some(slot) = self.slot_of(key) {
            self.slots[slot] = self.slots[slot].max(u8::MAX - level as u8);
        }
    }

    /// The record of the hottest key in the slot of this one, if the slot has a key.
    fn record_of(&self, key: &[u8]) -> Option<u32> {
        let slot = self.slots[self.slot_of(key)?];
        let idle_seconds = seconds_of(u32::from(u8::MAX - slot));
        let usage = (Some(idle_seconds), Some(slot));
        (slot != EMPTY).then(|| self.tracking.record_of(usage, self.at_ms))?
    }
}

/// The level of an idle time of at most 24 bits, rounded down.
fn level_of(seconds: u32) -> u32 {
    match seconds.checked_ilog2() {
        Some(bits) if bits >= EXACT_BITS => {
            let step = (seconds >> (bits - STEPS.ilog2())) % STEPS;
            (1 << EXACT_BITS) + (bits - EXACT_BITS) * STEPS + step
        }
        _ => seconds,
    }
}

/// The shortest idle time of a level.
fn seconds_of(level: u32) -> u64 {
    match level.checked_sub(1 << EXACT_BITS) {
        Some(above) => {
            u64::from(STEPS + above % STEPS) << (EXACT_BITS + above / STEPS - STEPS.ilog2())
        }
        None => level.into(),
    }
}

impl Store {
    /// Adds the keys of one table to a summary, none as colder than `coldness_max`. Returns their number, or `None`
    /// after the last table.
    pub fn summarize(
        &self,
        table: u32,
        at_ms: u64,
        coldness_max: u32,
        summary: &mut UsageSummary,
    ) -> Option<usize> {
        let table = (table < self.dict.tables()).then(|| self.dict.table(table))?;
        (table.addresses()).for_each(|at| self.dict.heap().prefetch(at));
        for at in table.addresses() {
            let coldness = summary.tracking.coldness(self.dict.access(at), at_ms);
            summary.add(self.dict.key(at), coldness.min(coldness_max));
        }
        Some(table.len())
    }
}

impl Databases {
    /// Gives loaded keys the usage in a summary, unless the log has a later write. So far, a key has the time of its
    /// last write in the log, or else `snapshot_ms`. No key was written after `at_ms`.
    pub fn restore_usage(&mut self, summary: &UsageSummary, snapshot_ms: u64, at_ms: u64) {
        let (tracking, at_ms) = (summary.tracking, at_ms.max(summary.at_ms));
        let of_snapshot = Tracking::Recency.record_of_new(snapshot_ms);
        for db in 0..self.iter().count() {
            let dict = &mut self.get_mut(db as u8).dict;
            for table in 0..dict.tables() {
                let addresses: Vec<u32> = dict.table(table).addresses().collect();
                for at in addresses {
                    let loaded = dict.access(at);
                    let idle_ms = u64::from(Tracking::Recency.idle_seconds(loaded, at_ms)) * 1_000;
                    let written = tracking.record_of_new(at_ms.saturating_sub(idle_ms));
                    let is_hotter = |record: u32| {
                        tracking.coldness(record, at_ms) < tracking.coldness(written, at_ms)
                    };
                    let record = match summary.record_of(dict.key(at)) {
                        Some(saved) if loaded == of_snapshot || is_hotter(saved) => saved,
                        _ => written,
                    };
                    entry::write_access(dict.bytes_mut(at), record);
                }
            }
        }
        self.set_tracking(tracking);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_idle_time_is_rounded_down_by_at_most_an_eighth() {
        for seconds in (0..5_000).chain((5_000..1 << 24).step_by(997)) {
            let level = level_of(seconds);
            let (rounded, seconds) = (seconds_of(level), u64::from(seconds));
            assert!(level < 255);
            assert!(rounded <= seconds && seconds - rounded <= seconds / 8);
        }
    }

    #[test]
    fn no_key_seems_colder_than_it_is_and_most_cold_keys_stay_cold() {
        let mut summary = UsageSummary::new(Tracking::Recency, 10_000);
        summary.at_ms = 1_000_000_000;
        let idle_seconds = |number: u32| if number.is_multiple_of(5) { 2 } else { 640 };
        for number in 0..10_000_u32 {
            summary.add(&number.to_le_bytes(), idle_seconds(number));
        }
        let mut cold = 0;
        for number in 0..10_000_u32 {
            let record = summary.record_of(&number.to_le_bytes()).unwrap();
            let coldness = Tracking::Recency.coldness(record, summary.at_ms);
            assert!(coldness <= idle_seconds(number));
            cold += usize::from(coldness == 640);
        }
        assert!(cold > 7_000, "{cold} of 8,000");
    }
}
