//! Spills: the least used values of a shard are written to a value file, and then replaced by stubs.
//!
//! ```text
//!   search ─▶ Spill::write, on another thread ─▶ finish_spill: each value that is unchanged becomes a stub
//! ```

use std::io;
use std::sync::Arc;

use super::reader::ColdReader;
use super::stub::{ColdSize, Stub};
use crate::command::op::Encoding;
use crate::disk::values::ValueFiles;
use crate::disk::values::file::{VALUE_BYTES_MAX, ValueWriter};
use crate::disk::values::name::ValueId;
use crate::shared::SHARED_BYTES_MIN;
use crate::store::database::Store;
use crate::store::databases::Databases;
use crate::store::structures::dict::Dict;
use crate::store::structures::large::stored_len;
use crate::store::structures::table::Item;
use crate::store::visit::Content;
use crate::store::{Entry, KeyHash};
use crate::testing::buggify::{self, Size};

/// A shorter value would save too little memory.
pub(super) const VALUE_BYTES_MIN: usize = 64;
/// A collection with more elements takes too long to load.
const ELEMENTS_MAX: usize = 10_000;

/// A value as it was when it was chosen. A long one shares its memory with the store.
pub(super) struct Chosen {
    db: u8,
    key: Box<[u8]>,
    content: Content,
    /// Set when it is written.
    stub: Option<Stub>,
}

impl Chosen {
    /// The value at `at`, in the dictionary of a database.
    pub(super) fn of(db: u8, dict: &mut Dict, at: u32) -> Chosen {
        Chosen {
            db,
            key: dict.key(at).into(),
            content: Content::of(dict, at),
            stub: None,
        }
    }
}

/// The values for one value file.
pub struct Spill {
    pub(super) values: Vec<Chosen>,
}

impl Spill {
    /// Number of its values: at least one.
    pub fn count(&self) -> usize {
        self.values.len()
    }

    /// Adds the values to a file, with ids from `first` on.
    ///
    /// # Errors
    /// The disk's.
    pub fn write(&mut self, writer: &mut ValueWriter, first: ValueId) -> io::Result<()> {
        for (id, chosen) in (first..).zip(&mut self.values) {
            let entry = chosen.content.entry();
            let flat = entry.flat();
            // The choice has only estimated the length of a large collection.
            if flat.len() <= VALUE_BYTES_MAX {
                writer.add(id, &flat)?;
                chosen.stub = Some(Stub::of(id, entry, &flat));
            }
        }
        Ok(())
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
        if stored.is_cold()
            || stored.encoding.has_expiring_fields()
            || !(bytes_min..=VALUE_BYTES_MAX).contains(&stored.value_bytes())
        {
            return false;
        }
        let is_small = stored.read().large.is_none_or(|it| {
            // Clients that wait in a consumer group examine it at every write.
            let has_groups = stored.encoding == Encoding::Stream && stored_len(&it.names) > 1;
            it.items.len() <= ELEMENTS_MAX && !has_groups
        });
        // An index keeps its documents in memory.
        let indexing = self.indexing.as_ref();
        is_small && indexing.is_none_or(|it| it.bytes_of(self.key(at)).is_none())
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
    fn replace_by_stub(&mut self, chosen: &Chosen, stub: Stub) -> bool {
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
        let item = Item {
            key: &chosen.key,
            value: &stub.encode(entry),
            expire_at_ms: entry.expire_at_ms,
            encoding: entry.encoding,
            access: self.dict.access(at),
            shared: None,
            large: None,
            is_stub: true,
        };
        self.dict.preserve(place.table, Some(at));
        self.dict
            .change(place, |table, heap| table.replace(hash, at, &item, heap));
        true
    }
}

impl Databases {
    /// The files of the cold values, from the first spill on.
    pub fn value_files(&self) -> Option<&Arc<ValueFiles>> {
        Some(self.stores[0].dict.cold.as_ref()?.files())
    }

    /// Sets the files from which the values of stubs are read.
    pub fn set_value_files(&mut self, files: Arc<ValueFiles>) {
        assert!(self.value_files().is_none(), "a store has one set of files");
        let reader = ColdReader::new(files);
        for store in &mut self.stores {
            let replaced = store.replaced.iter_mut().map(|(_, dict)| dict);
            for dict in replaced.chain([&mut store.dict]) {
                dict.cold = Some(reader.sibling());
            }
        }
    }

    /// The keys whose values are cold.
    #[inline]
    pub fn cold(&self) -> ColdSize {
        self.stores.iter().map(|it| it.dict.heap().cold()).sum()
    }

    /// The bytes of the keys in memory, and of their cold values.
    pub fn data_bytes(&self) -> usize {
        self.memory_bytes() - self.free_bytes() + self.cold().bytes
    }

    /// Replaces the values of a spill by stubs, after its file was added to `files`. Returns the number of stubs.
    pub fn finish_spill(&mut self, spill: &Spill, files: &Arc<ValueFiles>) -> usize {
        match self.value_files() {
            Some(own) => assert!(Arc::ptr_eq(own, files), "a store has one set of files"),
            None => self.set_value_files(Arc::clone(files)),
        }
        let mut count = 0;
        for chosen in &spill.values {
            let store = self.stores.get_mut(usize::from(chosen.db));
            if let (Some(store), Some(stub)) = (store, chosen.stub) {
                count += usize::from(store.replace_by_stub(chosen, stub));
            }
        }
        count
    }
}
