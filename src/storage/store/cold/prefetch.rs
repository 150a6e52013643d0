//! Prefetching: another thread reads the cold values that a command or an entry of the log will need.
//!
//! ```text
//!   ColdValue::request ─▶ ColdValue::read, on another thread ─▶ ColdValue::insert
//! ```
//!
//! It only fills the [cache](super::cache). Without it, the store reads the same values itself.

use std::any::Any;
use std::sync::Arc;

use super::cache::{Presence, ValueCache};
use super::chunk::Chunk;
use super::fetch;
use super::stub::Stub;
use crate::command::op::{Action, Encoding, SetAnswer};
use crate::disk::values::name::ValueId;
use crate::store::memory::long::Long;
use crate::store::stored_key::StoredKey;
use crate::store::structures::tree::Tree;

/// Bytes of a key that an error shows.
const SHOWN_BYTES_MAX: usize = 128;

/// The copies of a value that exist while it is read, besides the result: its block of the file, and its flat form.
pub const READ_COPIES: usize = 2;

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
    /// The value of a chunk of this tree.
    pub(in crate::store) fn of_chunk(tree: &Tree, chunk: &Chunk) -> ColdValue {
        let (source, encoding) = tree.source();
        let cache = (source as Arc<dyn Any + Send + Sync>).downcast();
        ColdValue {
            cache: cache.expect("chunks are read through a cache"),
            stub: chunk.stub,
            encoding,
        }
    }

    /// The value of a key, if it is cold as a whole.
    #[inline]
    pub fn of(stored: StoredKey<'_>) -> Option<ColdValue> {
        Some(ColdValue {
            stub: stored.stub()?,
            cache: Arc::clone(stored.reader()?.cache()),
            encoding: stored.encoding,
        })
    }

    pub(in crate::store) fn stub(&self) -> Stub {
        self.stub
    }

    /// Its id, which is unique in its shard.
    pub fn id(&self) -> ValueId {
        self.stub.id
    }

    /// The number of its shard.
    pub fn shard(&self) -> u16 {
        self.cache.files().shard()
    }

    pub(super) fn is_same(&self, other: &ColdValue) -> bool {
        self.stub.id == other.stub.id && Arc::ptr_eq(&self.cache, &other.cache)
    }

    /// The records of a chunk, if the cache has them.
    pub(super) fn records(&self) -> Option<Tree> {
        self.cache.records(self.stub.id)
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

    /// Lets the operating system begin to read it, without waiting for that.
    pub fn announce(&self) {
        self.cache.files().announce(self.stub.id);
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

    /// About the memory of its values.
    pub fn bytes(&self) -> usize {
        self.values.iter().map(ColdValue::bytes).sum()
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
        | Action::MemoryUsage { .. } => false,
        _ => true,
    }
}
