//! The search for the values of a [spill](super::spill).
//!
//! It first takes the [middle](Extent::Middle) of the long lists and streams, which each dictionary lists: a sample
//! would miss one among millions of keys. Then it visits the tables of a shard in turn, a slice at a time, and takes
//! the less used third of the values in each slice. Most keys may be cold already, so one file may need many slices.

use std::collections::BTreeSet;

use super::chunk::{CHUNK_MEMORY_BYTES, chunk_bytes, has_hot_middle, may_have_chunks};
use super::chunked::{ChosenRuns, Extent, spillable_bytes};
use super::spill::{Chosen, Spill};
use super::whole::VALUE_BYTES_MIN;
use crate::command::op::Encoding;
use crate::compact::CompactSort;
use crate::disk::values::file::{VALUE_BYTES_MAX, file_bytes_max};
use crate::store::Entry;
use crate::store::databases::{self, Databases};
use crate::store::structures::dict::Dict;
use crate::store::structures::records::Records;

/// Keys that one slice examines, in about a millisecond.
const SLICE_KEYS: usize = 16 << 10;
/// What a long list or stream counts, in keys.
const LONG_KEY_KEYS: usize = 16;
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
    spill: Spill,
    /// Its values and chunks.
    count: usize,
    /// Whether a slice also takes the values that are used as little as the last of its part. In a load most are, and
    /// the search would examine five times as many keys.
    pub takes_ties: bool,
    /// Whether hashes with expiring fields stay in memory, because the last release cannot read their stubs.
    pub leaves_expiring_hashes: bool,
    /// The databases whose long keys it has examined.
    listed_databases: usize,
    /// The long keys of the current one that it has examined.
    listed_keys: usize,
    /// The keys of which it has taken runs.
    chunked: BTreeSet<(u8, Box<[u8]>)>,
    /// The bytes of the runs from their middle.
    middle_bytes: usize,
    /// The bytes of the spill, and those of a further value that does not fit.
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
            spill: Spill::default(),
            count: 0,
            takes_ties: false,
            leaves_expiring_hashes: false,
            listed_databases: 0,
            listed_keys: 0,
            chunked: BTreeSet::new(),
            middle_bytes: 0,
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
        self.bytes >= self.bytes_max || self.count >= VALUES_MAX
    }

    /// Takes runs of the list or stream at `at`, unless it has some already. Returns their bytes.
    fn take_runs(&mut self, db: u8, dict: &Dict, at: u32, extent: Extent) -> usize {
        let room = self.bytes_max.saturating_sub(self.bytes);
        let chosen = ChosenRuns::of(db, dict, at, extent, room);
        let Some(chosen) = chosen.filter(|it| self.chunked.insert((db, it.key.clone()))) else {
            return 0;
        };
        let bytes = chosen.bytes();
        (self.bytes, self.count) = (self.bytes + bytes, self.count + chosen.count());
        self.spill.runs.push(chosen);
        bytes
    }

    /// The bytes that it can take from the entry at `at`.
    fn spillable_bytes(&self, dict: &Dict, at: u32) -> usize {
        match dict.chunkable_bytes(at) {
            Some(bytes) => bytes,
            None if self.leaves_expiring_hashes
                && dict.stored(at).encoding.has_expiring_fields() =>
            {
                0
            }
            None => whole_bytes(dict, at),
        }
    }

    /// Whether further spills can relieve the memory. With less than a byte for each examined key, they are too slow.
    pub fn is_fruitful(&self) -> bool {
        self.has_fruitful_database
            || self.current.found_bytes > self.current.keys
            || self.middle_bytes > self.keys
    }

    /// The values that it has taken, if there are any.
    pub fn into_spill(self) -> Option<Spill> {
        (self.count > 0).then_some(self.spill)
    }
}

/// The bytes of the value at `at`, if it may be spilled whole.
fn whole_bytes(dict: &Dict, at: u32) -> usize {
    let stored = dict.stored(at);
    match stored.chunked().is_none() && dict.has_spillable_value(at) {
        true => stored.value_bytes(),
        false => 0,
    }
}

impl Databases {
    /// Examines the next slice of keys. Returns true if the search has ended.
    pub fn continue_search(&mut self, search: &mut SpillSearch, at_ms: u64) -> bool {
        if !self.search_long_keys(search) {
            return false;
        }
        if search.is_full() {
            // Further chunks of this shard precede the values of others.
            search.idle_seconds = u32::MAX;
            return true;
        }
        let (mut candidates, mut examined) = (Vec::new(), 0);
        let count = self.stores.len();
        while examined < SLICE_KEYS && search.databases < count {
            let db = self.searched_db;
            let store = &mut self.stores[usize::from(db)];
            let tables = store.dict.tables();
            store.searched_table = (store.searched_table + 1) % tables;
            let table = store.dict.table(store.searched_table);
            for at in table.addresses() {
                if let bytes @ 1.. = search.spillable_bytes(&store.dict, at) {
                    search.current.found_bytes += bytes;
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
        let mut left = candidates.len().div_ceil(TAKEN_DIVISOR);
        if search.takes_ties && left > 0 {
            left = candidates.partition_point(|it| it.coldness >= candidates[left - 1].coldness);
        }
        for Candidate { db, at, .. } in candidates {
            let store = self.get_mut(db);
            if search.is_full() || left == 0 {
                break;
            } else if store.dict.chunkable(at).is_some() {
                // Its elements may be too long, or it has given runs already.
                if search.take_runs(db, &store.dict, at, Extent::All) == 0 {
                    continue;
                }
            } else {
                search.bytes += store.dict.stored(at).value_bytes();
                if search.bytes > search.bytes_max && search.count > 0 {
                    break;
                }
                search
                    .spill
                    .values
                    .push(Chosen::of(db, &mut store.dict, at));
                search.count += 1;
            }
            search.idle_seconds = store.sample_at(at, at_ms).idle_seconds;
            left -= 1;
        }
        search.is_full() || search.databases >= count
    }

    /// Examines the next slice of the long lists and streams. Returns true if it has examined all, or is full.
    fn search_long_keys(&mut self, search: &mut SpillSearch) -> bool {
        let mut slice = 0..SLICE_KEYS / LONG_KEY_KEYS;
        while let Some(store) = self
            .stores
            .get_mut(search.listed_databases)
            .filter(|_| !search.is_full())
        {
            let (dict, db) = (&store.dict, search.listed_databases as u8);
            let next = dict.heap().next_long_key(store.searched_place);
            let is_due = search.listed_keys < dict.heap().long_keys();
            let Some((place, key)) = next.or(dict.heap().next_long_key(0)).filter(|_| is_due)
            else {
                (search.listed_databases, search.listed_keys) = (search.listed_databases + 1, 0);
                continue;
            };
            if slice.next().is_none() {
                return false;
            }
            let at = dict
                .find(dict.place(key), key)
                .expect("a listed key exists");
            store.searched_place = place + 1;
            let encoding = dict.stored(at).encoding;
            if dict
                .chunkable(at)
                .is_some_and(|it| has_hot_middle(encoding, it.hot_bytes()))
            {
                search.middle_bytes += search.take_runs(db, dict, at, Extent::Middle);
                search.listed_keys += 1;
            } else {
                store.dict.heap_mut().unlist_long(place);
            }
        }
        true
    }

    /// Completes a search at once.
    pub fn search_spill(&mut self, mut search: SpillSearch, at_ms: u64) -> SpillSearch {
        while !self.continue_search(&mut search, at_ms) {}
        search
    }

    /// An estimate of the memory that spilling all values would free.
    pub fn spillable_bytes(&self) -> usize {
        let mut all = 0;
        for (_, store) in self.iter() {
            let (dict, mut keys, mut hot_keys, mut bytes) = (&store.dict, 0, 0, 0);
            dict.sample(0, false, &mut |at| {
                bytes += match dict.chunkable_bytes(at) {
                    Some(own) if own <= 3 * chunk_bytes() => own,
                    Some(_) => 0,
                    None => whole_bytes(dict, at).saturating_sub(STUB_BYTES),
                };
                hot_keys += usize::from(!dict.stored(at).is_cold());
                keys += 1;
                keys < ESTIMATE_KEYS
            });
            // The number of hot keys is known. Their share of the sample would vary much.
            let all_hot_keys = dict.keys().saturating_sub(dict.heap().cold().keys);
            let estimate = bytes as u128 * all_hot_keys as u128 / hot_keys.max(1) as u128;
            all += (estimate as usize + long_bytes(dict))
                .min(dict.heap().bytes() - dict.heap().free_bytes());
        }
        all
    }
}

/// An estimate of the memory that the lists and streams take whose hot elements are long. A sample would miss them.
fn long_bytes(dict: &Dict) -> usize {
    let heap = dict.heap();
    let places = std::iter::successors(heap.next_long_key(0), |it| heap.next_long_key(it.0 + 1));
    let (mut keys, mut bytes) = (0, 0);
    for large in places
        .take(ESTIMATE_KEYS)
        .filter_map(|it| heap.outside(it.0).large())
    {
        if spillable_bytes(&large.items) > 3 * chunk_bytes() {
            bytes += large
                .items
                .memory_bytes()
                .saturating_sub(chunks_memory(large.items.bytes()));
        }
        keys += 1;
    }
    (bytes as u128 * heap.long_keys() as u128 / keys.max(1)) as usize
}

/// The memory of the chunks for elements of so many bytes.
fn chunks_memory(bytes: usize) -> usize {
    (bytes.div_ceil(chunk_bytes()) * CHUNK_MEMORY_BYTES).min(bytes)
}

/// The memory that the keys in a block of a snapshot take at most, if all values are spilled that can be. A malformed
/// block counts with its length.
pub fn resident_bytes(block: &[u8]) -> usize {
    let mut bytes = 0;
    let read = databases::read_block(block, &mut |_, key, entry: Entry<'_>| {
        let is_spilled = (VALUE_BYTES_MIN..=VALUE_BYTES_MAX).contains(&entry.value.len())
            && !entry.encoding.is_tree();
        bytes += key.len() + COLD_KEY_BYTES;
        bytes += match entry.value.len() {
            _ if is_spilled => 0,
            len if may_have_chunks(entry.encoding) => {
                // Consumer groups stay.
                let is_state =
                    |it: &&[u8]| entry.encoding == Encoding::Stream && it.starts_with(&[1]);
                let state: usize = Records(entry.value)
                    .take_while(is_state)
                    .map(<[u8]>::len)
                    .sum();
                state + chunks_memory(len - state)
            }
            len => len,
        };
        true
    });
    read.map_or(block.len(), |_| bytes)
}
