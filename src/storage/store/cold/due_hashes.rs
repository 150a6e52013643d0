//! The sweep of cold hashes with expired fields. It needs their values, and does not wait for the disk.
//!
//! ```text
//!   a sweep finds the hash ─▶ the node requests and pins its value ─▶ a later sweep loads it, and removes the fields
//! ```
//!
//! Reads hide those fields meanwhile. A hash that is dropped on this way is found again by the next sweep of its table.

use super::cache::Presence;
use super::prefetch::{ColdValue, PinnedValues};
use crate::store::database::Store;
use crate::store::databases::Databases;
use crate::store::stored_key::StoredKey;

/// Hashes of one store that are read together.
const KEYS_MAX: usize = 1_024;

/// Requests a value, and adds it to those that are pinned. Returns false if enough values are being read.
pub type Pin<'p> = &'p mut dyn FnMut(ColdValue, &mut PinnedValues) -> bool;

/// The cold hashes of a store that a sweep has to read.
#[derive(Default)]
pub(in crate::store) struct DueHashes {
    /// The keys that the last sweep has found.
    found: Vec<Box<[u8]>>,
    /// The keys whose values are being read.
    requested: Vec<Box<[u8]>>,
    pinned: PinnedValues,
}

impl DueHashes {
    /// Takes the requested keys if their reads have ended. Their values stay cached until the pins are dropped.
    pub(in crate::store) fn take_read(&mut self) -> (Vec<Box<[u8]>>, PinnedValues) {
        match self.pinned.is_complete() {
            true => (
                std::mem::take(&mut self.requested),
                std::mem::take(&mut self.pinned),
            ),
            false => Default::default(),
        }
    }
}

impl Store {
    /// Whether a sweep can remove expired fields of this key now. A cold hash that has to be read first is noted.
    pub(in crate::store) fn can_sweep_fields(&mut self, key: &[u8], at_ms: u64) -> bool {
        let Some(stored) = self.stored_even_if_expired(key) else {
            return false;
        };
        // The key may have changed while its value was read.
        if stored.field_times().first_ms >= at_ms {
            return false;
        }
        let Some(value) = ColdValue::of(stored) else {
            return true;
        };
        let is_removed_whole = stored.has_expired(at_ms);
        let reports_names = self.fields.is_some();
        if is_removed_whole && (!reports_names || value.presence() == Presence::Failed) {
            return true;
        }
        // The fields of many hashes may expire at once, and each is loaded for that.
        if !is_removed_whole && !self.dict.cold_reader().cache().may_load() {
            return false;
        }
        let is_cached = value.presence() == Presence::Cached;
        if !is_cached && self.due_hashes.found.len() < KEYS_MAX {
            self.due_hashes.found.push(key.into());
        }
        is_cached
    }

    fn stored_even_if_expired(&self, key: &[u8]) -> Option<StoredKey<'_>> {
        let at = self.dict.find(self.dict.place(key), key)?;
        Some(self.dict.stored(at))
    }

    fn request_due_hashes(&mut self, pin: Pin<'_>) {
        let found = std::mem::take(&mut self.due_hashes.found);
        if !self.due_hashes.requested.is_empty() {
            return;
        }
        for key in found {
            let Some(value) = self.stored_even_if_expired(&key).and_then(ColdValue::of) else {
                continue;
            };
            if !pin(value, &mut self.due_hashes.pinned) {
                break;
            }
            self.due_hashes.requested.push(key);
        }
    }
}

impl Databases {
    /// Follows a sweep: passes the values of the cold hashes whose fields it could not remove to `pin`.
    pub fn request_due_hashes(&mut self, pin: Pin<'_>) {
        for store in &mut self.stores {
            store.request_due_hashes(pin);
        }
    }
}
