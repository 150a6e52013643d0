//! KEYS over many keys: it runs in slices, and still returns the keys of one moment.
//!
//! ```text
//!   slice ─ other commands ─ slice ─ other commands ─ last slice: the moment of the result
//!           └─ changed keys ─▶ looked up again         └─ keys whose time has passed: looked up again
//! ```
//!
//! The scan finds each key that no entry of the log changes meanwhile exactly once. For every other key, the latest
//! lookup replaces what the scan has found. All of it reads the committed state.
//!
//! A complete search can be advanced again, to a later moment. That takes time only for the keys that have changed, so
//! the searches of several shards can be [brought to the same moment](crate::features::loans::keys).

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::keyspace::keys::{FOUND_BYTES, KeysScan};
use super::keyspace::{Keyspace, put_keys};
use crate::command::codec::Encoded;
use crate::command::encode::{self, Change};
use crate::command::glob::Glob;
use crate::command::loan::{self, Record};
use crate::reactor::timer::Nanos;
use crate::shard::section::Committed;
use crate::store::database::Store;
use crate::wire::reply::Reply;

/// The error if the node has lost a replica between two slices.
const MOVED: &str = "TRYAGAIN a shard was moved to another node while its keys were searched";
/// The expiry of a key that has none.
const NEVER_MS: u64 = u64::MAX;

/// The progress of KEYS, and the changes since its last slice.
pub struct KeySearch {
    db: u8,
    pattern: Box<[u8]>,
    /// The shard, unless it covers all.
    only: Option<u16>,
    scan: KeysScan,
    is_scanned: bool,
    /// The keys that the scan has found with an expiry: that time, and their place in its list.
    expiries: Vec<(u64, usize)>,
    /// The keys that were looked up again, each with its expiry; `None` if it was absent.
    looked_up: BTreeMap<Box<[u8]>, Option<u64>>,
    /// The matching keys that entries have changed since the last slice.
    changed: BTreeSet<Box<[u8]>>,
    /// Whether an entry has changed keys that it does not name.
    is_outdated: bool,
    /// The indices of its shards, and for each the last entry that it has seen.
    indices: Range<usize>,
    applied: Vec<u64>,
    /// Grows whenever the result may have changed.
    version: u64,
    /// When it was last advanced.
    pub used_at: Nanos,
}

impl KeySearch {
    /// Begins to search the keys that match `pattern`, in one shard or in all. `version`: the first one.
    pub fn new(
        keyspace: &Keyspace,
        db: u8,
        pattern: &[u8],
        only: Option<u16>,
        version: u64,
    ) -> KeySearch {
        let indices = keyspace.range_of(only);
        let shards = keyspace.shards()[indices.clone()].iter();
        KeySearch {
            db,
            pattern: pattern.into(),
            only,
            scan: keyspace.begin_keys(db, pattern, only),
            is_scanned: false,
            expiries: Vec::new(),
            looked_up: BTreeMap::new(),
            changed: BTreeSet::new(),
            is_outdated: false,
            applied: shards.map(|shard| shard.applied().index).collect(),
            indices,
            version,
            used_at: 0,
        }
    }

    /// A number that is the same at two moments only if the result has not changed in between.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// Whether it has a result, or has failed.
    pub fn is_complete(&self) -> bool {
        self.is_scanned || self.scan.failure.is_some()
    }

    /// The error that has ended the search.
    pub fn failure(&self) -> Option<&'static str> {
        self.scan.failure
    }

    /// Notes the keys of an entry that the shard with this index applies next, after the entry `previous`.
    pub(super) fn on_committed(&mut self, index: usize, previous: u64, entry: &Committed) {
        if !self.indices.contains(&index) {
            return;
        }
        let applied = &mut self.applied[index - self.indices.start];
        if *applied != previous {
            // A snapshot has replaced the shard. The next slice notices that.
            return;
        }
        *applied = entry.index;
        if entry.is_members || self.is_outdated {
            return;
        }
        let glob = Glob::new(&self.pattern);
        let mut note = |(db, key): (u8, &[u8])| {
            if db == self.db && glob.matches(key) {
                self.changed.insert(key.into());
            }
        };
        for change in encode::changes(&entry.changes) {
            match change {
                Change::One(op) => note((op.db, op.key)),
                Change::Transfer(transfer) => {
                    note(transfer.from);
                    note(transfer.to);
                }
                Change::Flush => self.is_outdated = true,
                Change::FlushDatabase(db) => self.is_outdated |= db == self.db,
                Change::SwapDatabases(one, other) => {
                    self.is_outdated |= [one, other].contains(&self.db);
                }
                // A mark hides or shows all keys of a bundle that moves.
                Change::Loan(record) if loan::is_of_move(record) => {
                    self.is_outdated |= matches!(Record::decode(record), Ok(Record::Mark(_)));
                }
                Change::Loan(_)
                | Change::Index(..)
                | Change::Reply(..)
                | Change::Transaction(_)
                | Change::Replies(_)
                | Change::Finished(..) => {}
            }
        }
    }

    /// Runs the next slice. Returns true if the search has failed, or has the committed keys of this moment.
    pub fn advance(&mut self, keyspace: &mut Keyspace, at_ms: u64) -> bool {
        let shards = &keyspace.shards()[self.indices.clone()];
        let applied = shards.iter().map(|shard| shard.applied().index);
        let has_missed_entries = !applied.eq(self.applied.iter().copied());
        let lacks_keys =
            (shards.iter()).any(|it| it.is_absent() || it.is_loading() || !it.was_complete());
        if has_missed_entries && lacks_keys {
            self.scan.failure = Some(MOVED);
        }
        if self.scan.failure.is_some() {
            return true;
        }
        let begins_again = self.is_outdated || has_missed_entries;
        if begins_again {
            *self = KeySearch {
                used_at: self.used_at,
                ..KeySearch::new(
                    keyspace,
                    self.db,
                    &self.pattern,
                    self.only,
                    self.version + 1,
                )
            };
        }
        keyspace.rewind_all(self.indices.clone());
        self.scan_slice(keyspace, at_ms);
        // At once: otherwise a series of SWAPDB could keep it from ending.
        while begins_again && !self.is_scanned {
            self.scan_slice(keyspace, at_ms);
        }
        if self.is_scanned && self.scan.failure.is_none() {
            self.note_expired(at_ms);
        }
        self.look_up_changed(keyspace, at_ms);
        keyspace.forward();
        self.is_scanned
    }

    fn scan_slice(&mut self, keyspace: &Keyspace, at_ms: u64) {
        if self.is_scanned {
            return;
        }
        let first_new = self.scan.found.len();
        self.is_scanned = keyspace.continue_keys(&mut self.scan, at_ms);
        let shards = keyspace.shards()[self.indices.clone()].iter();
        let mut stores = shards.filter_map(|shard| shard.store().get(self.db));
        if !stores.any(Store::may_expire) {
            return;
        }
        for place in first_new..self.scan.found.len() {
            let expiry_ms = self.expiry_ms(keyspace, &self.scan.found[place], at_ms);
            if let Some(expiry_ms) = expiry_ms.filter(|&it| it != NEVER_MS) {
                self.expiries.push((expiry_ms, place));
            }
        }
    }

    /// Counts the keys as changed whose time has passed: they vanish without an entry.
    fn note_expired(&mut self, at_ms: u64) {
        let expired = self
            .expiries
            .extract_if(.., |(expiry_ms, _)| *expiry_ms <= at_ms);
        for (_, place) in expired {
            self.changed.insert(self.scan.found[place].clone());
        }
        for (key, expiry_ms) in &self.looked_up {
            if expiry_ms.is_some_and(|it| it <= at_ms) {
                self.changed.insert(key.clone());
            }
        }
    }

    fn look_up_changed(&mut self, keyspace: &Keyspace, at_ms: u64) {
        for key in std::mem::take(&mut self.changed) {
            let expiry_ms = self.expiry_ms(keyspace, &key, at_ms);
            let bytes = key.len() + FOUND_BYTES;
            if self.looked_up.insert(key, expiry_ms).is_none() {
                self.scan.bytes += bytes;
            }
            self.version += 1;
        }
    }

    /// The time until which a key exists at least, unless an entry changes it; `None` if it is absent.
    fn expiry_ms(&self, keyspace: &Keyspace, key: &[u8], at_ms: u64) -> Option<u64> {
        let number = self.only.unwrap_or_else(|| keyspace.shard_of(key));
        let stored = keyspace.shard(number).store().lookup(self.db, key, at_ms)?;
        // A hash vanishes with its last field.
        let times = [stored.expire_at_ms, stored.next_field_expiry(at_ms)];
        Some(times.into_iter().flatten().min().unwrap_or(NEVER_MS))
    }

    /// Replies with the keys at the moment of the last slice, which must have completed the search.
    pub fn reply(&self, reply: &mut Reply<'_>) {
        if let Some(text) = self.scan.failure {
            return reply.error(text);
        }
        assert!(self.is_scanned, "only a complete search has a result");
        let unchanged = self
            .scan
            .found
            .iter()
            .filter(|key| !self.looked_up.contains_key(*key));
        let present = self
            .looked_up
            .iter()
            .filter(|(_, expiry_ms)| expiry_ms.is_some());
        let keys = unchanged.chain(present.map(|(key, _)| key));
        let keys: Vec<&[u8]> = keys.map(|key| &**key).collect();
        put_keys(&keys, reply);
    }
}
