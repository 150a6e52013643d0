//! The values that a [spill](super::spill) takes whole, and their replacement by stubs.

use super::spill::Chosen;
use super::stub::Stub;
use crate::command::binary::put_number;
use crate::command::op::{Encoding, ValueType};
use crate::disk::values::file::VALUE_BYTES_MAX;
use crate::disk::values::name::ValueId;
use crate::shared::SHARED_BYTES_MIN;
use crate::store::database::Store;
use crate::store::stored_key::StoredKey;
use crate::store::structures::dict::Dict;
use crate::store::structures::large::stored_len;
use crate::store::structures::table::Item;
use crate::store::structures::tree::Tree;
use crate::store::types::field_expiry::FieldTimes;
use crate::store::{Entry, KeyHash};
use crate::testing::buggify::{self, Size};

/// A shorter value would save too little memory.
pub(super) const VALUE_BYTES_MIN: usize = 64;
/// A collection with more elements takes too long to load.
const ELEMENTS_MAX: usize = 10_000;

impl Stub {
    /// The stub of an entry, whose value has this flat form.
    pub(in crate::store) fn of(id: ValueId, entry: Entry<'_>, flat: &[u8]) -> Stub {
        let trees = entry
            .large
            .map(|it| [&it.items, &it.names].map(Tree::allocated));
        Stub {
            id,
            len: flat.len(),
            checksum: crc32c::crc32c(flat),
            tree_bytes: trees.unwrap_or_default(),
        }
    }

    /// The bytes that replace the value of its entry.
    pub(in crate::store) fn encode(self, entry: Entry<'_>) -> Vec<u8> {
        let stored = StoredKey::from(entry);
        self.encode_for(stored, stored.field_times())
    }

    /// The same for a key that may be cold, and whose fields expire at these times.
    pub(in crate::store) fn encode_for(self, entry: StoredKey<'_>, times: FieldTimes) -> Vec<u8> {
        let mut bytes = Vec::new();
        put_number(self.id, &mut bytes);
        put_number(self.len as u64, &mut bytes);
        bytes.extend_from_slice(&self.checksum.to_le_bytes());
        if entry.encoding.is_tree() {
            for tree_bytes in self.tree_bytes {
                put_number(tree_bytes as u64, &mut bytes);
            }
        }
        bytes.extend_from_slice(entry.module_head().unwrap_or_default());
        if entry.encoding.has_expiring_fields() {
            bytes.extend_from_slice(&times.encode());
        }
        bytes
    }
}

/// Whether an entry still has the value that was chosen. Shared memory is copied before it changes.
fn is_unchanged(entry: Entry<'_>, chosen: Entry<'_>) -> bool {
    let is_same = match (entry.large, chosen.large) {
        (Some(one), Some(other)) => {
            one.items.is_same(&other.items) && one.names.is_same(&other.names)
        }
        _ if entry.value.len() < SHARED_BYTES_MIN => entry.value == chosen.value,
        _ => std::ptr::eq(entry.value, chosen.value),
    };
    is_same && entry.encoding == chosen.encoding
}

impl Dict {
    /// Whether the entry at `at` has a value in memory, of a kind that is spilled.
    pub(super) fn has_spillable_value(&self, at: u32) -> bool {
        let stored = self.stored(at);
        let bytes_min = buggify::size(Size::ColdValue, VALUE_BYTES_MIN);
        if stored.is_cold() || !(bytes_min..=VALUE_BYTES_MAX).contains(&stored.value_bytes()) {
            return false;
        }
        let is_small = stored.read().large.is_none_or(|it| {
            // Clients that wait in a consumer group examine it at every write.
            let has_groups = stored.encoding == Encoding::Stream && stored_len(&it.names) > 1;
            it.items.len() <= ELEMENTS_MAX && !has_groups
        });
        let indexing = self.indexing.as_ref();
        let is_needed = stored.value_type() == ValueType::Hash
            && indexing.is_some_and(|it| it.needs_hot(self.key(at)));
        is_small && !is_needed
    }
}

impl Store {
    /// Whether the key at `at` has uncommitted writes, whose patches need its value.
    pub(super) fn is_pending_at(&self, at: u32) -> bool {
        let key = self.dict.key(at);
        self.undo_records() > 0 && self.is_pending(self.hash(key), key)
    }

    fn may_spill(&self, at: u32) -> bool {
        self.dict.has_spillable_value(at) && !self.is_pending_at(at)
    }

    /// Replaces a value by its stub, unless it has changed. Returns whether it did.
    pub(super) fn replace_by_stub(&mut self, chosen: &Chosen, stub: Stub) -> bool {
        let KeyHash(hash) = self.hash(&chosen.key);
        let place = self.dict.place_of_hash(hash);
        let found = self.dict.find(place, &chosen.key);
        let Some(at) = found.filter(|&at| self.may_spill(at)) else {
            return false;
        };
        let entry = self.dict.entry(at);
        if !is_unchanged(entry, chosen.content.entry()) {
            return false;
        }
        let encoding = entry.encoding;
        let item = Item {
            key: &chosen.key,
            value: &stub.encode(entry),
            expire_at_ms: entry.expire_at_ms,
            encoding,
            access: self.dict.access(at),
            shared: None,
            large: None,
            is_stub: true,
        };
        self.dict.preserve(place, Some(at));
        self.dict
            .change(place, |table, heap| table.replace(hash, at, &item, heap));
        self.dict.note_relocation(&chosen.key, encoding);
        self.dict.cold_reader().cache().note_stub(encoding);
        true
    }
}
