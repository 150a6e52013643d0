//! The search for the values of a [spill](super::spill).
//!
//! It visits the tables of a shard in turn, a slice at a time, and takes the less used third of the values in each
//! slice. Most keys may be cold already, so one file may need many slices.

use super::spill::{Chosen, Spill};
use super::whole::VALUE_BYTES_MIN;
use crate::compact::CompactSort;
use crate::disk::values::file::{VALUE_BYTES_MAX, file_bytes_max};
use crate::store::Entry;
use crate::store::databases::{self, Databases};

/// Keys that one slice examines, in about a millisecond.
const SLICE_KEYS: usize = 16 << 10;
/// What a table counts at least, in keys: it may be empty.
const TABLE_KEYS_MIN: usize = 4;
/// Keys of a database that one search examines at most.
const SEARCHED_KEYS_MAX: usize = 1 << 20;
/// Values of one spill. They get their stubs in one turn.
const VALUES_MAX: usize = 8 << 10;
/// A slice takes this part of its values. Hot values may thus fill the rest of the memory.
const TAKEN_DIVISOR: usize = 3;
/// Keys of a database from which its spillable bytes are estimated.
const ESTIMATE_KEYS: usize = 1_000;
/// Bytes of a cold key besides its name, and of a stub alone.
const COLD_KEY_BYTES: usize = 35;
const STUB_BYTES: usize = 12;

/// The bytes of one spill, unless it has one longer value. Eight spills are merged into one file later.
pub fn spill_bytes_max() -> usize {
    file_bytes_max() / 8
}

/// A value that may be spilled.
struct Candidate {
    coldness: u32,
    db: u8,
    at: u32,
}

/// What a search has examined of a database.
#[derive(Default)]
struct Examined {
    tables: u32,
    keys: usize,
    /// The bytes of all values that it has found, also if it has not taken them or they have uncommitted writes.
    found_bytes: usize,
}

/// A search in one shard.
pub struct SpillSearch {
    values: Vec<Chosen>,
    /// Their bytes, and those of a further value that does not fit.
    bytes: usize,
    bytes_max: usize,
    /// The keys that it has examined.
    pub keys: usize,
    /// The databases that it has left, and its progress in the current one.
    databases: usize,
    current: Examined,
    has_fruitful_database: bool,
    /// The seconds for which the last value that it has taken was unused.
    pub idle_seconds: u32,
}

impl SpillSearch {
    /// A search for values of so many bytes, or as many as one spill takes.
    pub fn new(bytes: usize) -> SpillSearch {
        SpillSearch {
            values: Vec::new(),
            bytes: 0,
            bytes_max: bytes.min(spill_bytes_max()).max(1),
            keys: 0,
            databases: 0,
            current: Examined::default(),
            has_fruitful_database: false,
            idle_seconds: 0,
        }
    }

    fn is_full(&self) -> bool {
        self.bytes >= self.bytes_max || self.values.len() >= VALUES_MAX
    }

    /// Whether further spills can relieve the memory. With less than a byte for each examined key, they are too slow.
    pub fn is_fruitful(&self) -> bool {
        self.has_fruitful_database || self.current.found_bytes > self.current.keys
    }

    /// The values that it has taken, if there are any.
    pub fn into_spill(self) -> Option<Spill> {
        let values = self.values;
        (!values.is_empty()).then_some(Spill { values })
    }
}

impl Databases {
    /// Examines the next slice of keys. Returns true if the search has ended.
    pub fn continue_search(&mut self, search: &mut SpillSearch, at_ms: u64) -> bool {
        let (mut candidates, mut examined) = (Vec::new(), 0);
        let count = self.stores.len();
        while examined < SLICE_KEYS && search.databases < count {
            let db = self.searched_db;
            let store = &mut self.stores[usize::from(db)];
            let tables = store.dict.tables();
            store.searched_table = (store.searched_table + 1) % tables;
            let table = store.dict.table(store.searched_table);
            for at in table.addresses() {
                if store.dict.has_spillable_value(at) {
                    search.current.found_bytes += store.dict.stored(at).value_bytes();
                    if !store.is_pending_at(at) {
                        let coldness = store.coldness_at(at, at_ms);
                        candidates.push(Candidate { coldness, db, at });
                    }
                }
            }
            examined += table.len().max(TABLE_KEYS_MIN);
            search.keys += table.len();
            search.current.keys += table.len();
            search.current.tables += 1;
            // A database keeps its turn for a pass over its tables, unless it has too few values.
            let Examined {
                keys, found_bytes, ..
            } = search.current;
            let has_passed = store.searched_table == 0 && found_bytes > keys && count > 1;
            if has_passed || search.current.tables >= tables || keys >= SEARCHED_KEYS_MAX {
                search.has_fruitful_database = search.is_fruitful();
                search.current = Examined::default();
                search.databases += 1;
                self.searched_db = ((usize::from(db) + 1) % count) as u8;
            }
        }
        candidates.compact_sort_by(|one, other| other.coldness.cmp(&one.coldness));
        candidates.truncate(candidates.len().div_ceil(TAKEN_DIVISOR));
        for Candidate { db, at, .. } in candidates {
            let store = self.get_mut(db);
            search.bytes += store.dict.stored(at).value_bytes();
            let fits = search.bytes <= search.bytes_max && search.values.len() < VALUES_MAX;
            if !fits && !search.values.is_empty() {
                break;
            }
            search.idle_seconds = store.sample_at(at, at_ms).idle_seconds;
            search.values.push(Chosen::of(db, &mut store.dict, at));
        }
        search.is_full() || search.databases >= count
    }

    /// Completes a search for values of so many bytes at once.
    pub fn search_spill(&mut self, bytes: usize, at_ms: u64) -> SpillSearch {
        let mut search = SpillSearch::new(bytes);
        while !self.continue_search(&mut search, at_ms) {}
        search
    }

    /// An estimate of the memory that spilling all values would free.
    pub fn spillable_bytes(&self) -> usize {
        let mut all = 0;
        for (_, store) in self.iter() {
            let (dict, mut keys, mut hot_keys, mut bytes) = (&store.dict, 0, 0, 0);
            dict.sample(0, false, &mut |at| {
                if dict.has_spillable_value(at) {
                    bytes += dict.stored(at).value_bytes().saturating_sub(STUB_BYTES);
                }
                hot_keys += usize::from(!dict.stored(at).is_cold());
                keys += 1;
                keys < ESTIMATE_KEYS
            });
            // The number of hot keys is known. Their share of the sample would vary much.
            let all_hot_keys = dict.keys().saturating_sub(dict.heap().cold().keys);
            let estimate = bytes as u128 * all_hot_keys as u128 / hot_keys.max(1) as u128;
            all += (estimate as usize).min(dict.heap().bytes() - dict.heap().free_bytes());
        }
        all
    }
}

/// The memory that the keys in a block of a snapshot take at most, if all values are spilled that can be. A malformed
/// block counts with its length.
pub fn resident_bytes(block: &[u8]) -> usize {
    let mut bytes = 0;
    let read = databases::read_block(block, &mut |_, key, entry: Entry<'_>| {
        let is_spilled = (VALUE_BYTES_MIN..=VALUE_BYTES_MAX).contains(&entry.value.len())
            && !entry.encoding.is_tree()
            && !entry.encoding.has_expiring_fields();
        bytes += key.len() + COLD_KEY_BYTES + if is_spilled { 0 } else { entry.value.len() };
        true
    });
    read.map_or(block.len(), |_| bytes)
}
