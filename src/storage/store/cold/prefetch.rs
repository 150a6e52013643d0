//! Prefetching: another thread reads the cold values that a command or an entry of the log will need.
//!
//! ```text
//!   ColdValue::request ─▶ ColdValue::read, on another thread ─▶ ColdValue::insert
//! ```
//!
//! It only fills the [cache](super::cache). Without it, the store reads the same values itself.

use std::sync::Arc;

use super::cache::{Presence, ValueCache};
use super::fetch;
use super::stub::Stub;
use super::survey::{Need, Survey};
use crate::command::op::{Action, Encoding, SetAnswer};
use crate::disk::values::name::ValueId;
use crate::store::databases::Databases;
use crate::store::memory::long::Long;
use crate::store::stored_key::StoredKey;

/// Bytes of a key that an error shows.
const SHOWN_BYTES_MAX: usize = 128;

/// The value of a key that is cold, or that of a chunk.
#[derive(Clone)]
pub struct ColdValue {
    cache: Arc<ValueCache>,
    stub: Stub,
    encoding: Encoding,
}

/// The result of [`ColdValue::read`].
pub struct Fetched(Option<Long>);

impl ColdValue {
    pub(in crate::store) fn new(
        cache: &Arc<ValueCache>,
        stub: Stub,
        encoding: Encoding,
    ) -> ColdValue {
        ColdValue {
            cache: Arc::clone(cache),
            stub,
            encoding,
        }
    }

    /// The value of a key, if it is cold as a whole.
    #[inline]
    pub fn of(stored: StoredKey<'_>) -> Option<ColdValue> {
        let (stub, reader) = (stored.stub()?, stored.reader()?);
        Some(ColdValue::new(reader.cache(), stub, stored.encoding))
    }

    pub(in crate::store) fn stub(&self) -> Stub {
        self.stub
    }

    pub(super) fn is_same(&self, other: &ColdValue) -> bool {
        self.stub.id == other.stub.id && Arc::ptr_eq(&self.cache, &other.cache)
    }

    /// The value, if the cache has it.
    pub(super) fn cached(&self) -> Option<Long> {
        self.cache.peek(self.stub.id)
    }

    /// About the memory that it takes when it is read.
    pub fn bytes(&self) -> usize {
        self.stub.value_bytes()
    }

    /// What the cache has of it.
    pub fn presence(&self) -> Presence {
        self.cache.presence(self.stub.id)
    }

    /// Returns true if it was absent from the cache: the caller then has to [`insert`](Self::insert) it.
    pub fn request(&self) -> bool {
        let is_absent = self.presence() == Presence::Absent;
        if is_absent {
            self.cache.request(self.stub.id);
        }
        is_absent
    }

    /// Reads its file. Blocks on the disk.
    pub fn read(&self) -> Fetched {
        Fetched(fetch::read(self.cache.files(), self.stub, self.encoding).ok())
    }

    /// Gives the cache the result of a read.
    pub fn insert(&self, fetched: Fetched) {
        self.cache.insert(self.stub.id, fetched.0);
    }
}

/// Values that stay in their caches until this is dropped.
#[derive(Default)]
pub struct PinnedValues {
    values: Vec<ColdValue>,
    /// The reads of so many first values have ended.
    ended: usize,
}

impl PinnedValues {
    /// Adds a value that was [requested](ColdValue::request).
    pub fn add(&mut self, value: ColdValue) {
        value.cache.pin(value.stub.id);
        self.values.push(value);
    }

    /// Adds a value, and reads it at once unless the cache has a result. Returns false if it cannot be read.
    pub fn add_blocking(&mut self, value: &ColdValue) -> bool {
        value.request();
        self.add(value.clone());
        if value.presence() == Presence::Requested {
            value.cache.count_blocking_read();
            value.insert(value.read());
        }
        value.presence() == Presence::Cached
    }

    /// Whether the reads of all values have ended.
    pub fn is_complete(&mut self) -> bool {
        let left = self.values[self.ended..].iter();
        self.ended += (left.take_while(|it| it.presence() != Presence::Requested)).count();
        self.ended == self.values.len()
    }
}

impl Drop for PinnedValues {
    fn drop(&mut self) {
        for value in &self.values {
            value.cache.unpin(value.stub.id);
        }
    }
}

/// The error of a command that cannot read the value of this key.
pub fn unreadable_error(key: &[u8]) -> String {
    let shown = key[..key.len().min(SHOWN_BYTES_MAX)].escape_ascii();
    format!("IOERR cannot read the value of '{shown}' from the disk: nothing was changed")
}

/// Whether an operation may read the value of its key.
#[inline]
pub fn needs_value(action: &Action<'_>) -> bool {
    match action {
        Action::Set(set) => set.answer == SetAnswer::OldValue,
        Action::Del
        | Action::Remove { .. }
        | Action::Put { .. }
        | Action::Expire { .. }
        | Action::Persist
        | Action::Touch
        | Action::Exists
        | Action::Type
        | Action::Ttl { .. }
        | Action::Strlen
        | Action::Encoding
        | Action::IdleTime
        | Action::Frequency
        | Action::RefCount
        | Action::MemoryUsage => false,
        _ => true,
    }
}

impl Databases {
    /// The cache of the cold values, from the first spill on.
    pub fn value_cache(&self) -> Option<&Arc<ValueCache>> {
        Some(self.stores[0].dict.cold.as_ref()?.cache())
    }

    /// Adds to a survey what is read of a key, unless that has expired.
    #[inline]
    pub fn survey(&self, db: u8, key: &[u8], at_ms: u64, need: Need<'_>, survey: &mut Survey) {
        let store = self.get(db).filter(|it| !it.dict.heap().cold().is_empty());
        if let Some(stored) = store.and_then(|it| it.lookup(key, at_ms)) {
            survey.add(stored, need);
        }
    }

    /// The least id that a key may have although the committed state lacks it.
    pub fn first_uncommitted_id(&self) -> Option<ValueId> {
        let dicts = self.stores.iter().flat_map(|store| {
            let replaced = store.replaced.iter().map(|(_, dict)| dict);
            replaced.chain([&store.dict])
        });
        dicts
            .filter_map(|it| it.undo_log.first_uncommitted_id())
            .min()
    }
}
