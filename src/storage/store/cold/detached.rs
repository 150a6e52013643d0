//! Cold values apart from their keys, for the documents of indexes. Any thread can read one.
//!
//! Such a read bypasses the cache, so a query of many documents neither displaces values nor loads any. Its caller
//! needs a [reader](crate::disk::values::ValueReader) that has begun while the store had the stub.

use std::cell::Cell;
use std::sync::Arc;

use super::cache::ValueCache;
use super::fetch;
use super::stub::Stub;
use crate::command::op::Encoding;
use crate::disk::values::name::ValueId;
use crate::store::memory::long::Long;
use crate::store::stored_key::StoredKey;

thread_local! {
    /// Whether this thread is within [`blocking`].
    static IS_BLOCKING: Cell<bool> = const { Cell::new(false) };
}

/// Runs `work` on the thread of the stores. Its reads of detached values count as blocking ones.
pub fn blocking<T>(work: impl FnOnce() -> T) -> T {
    let outer = IS_BLOCKING.replace(true);
    let result = work();
    IS_BLOCKING.set(outer);
    result
}

/// A cold value. It is shorter than its [`Stub`], because an index has one for each document.
#[derive(Clone)]
pub(in crate::store) struct DetachedValue {
    cache: Arc<ValueCache>,
    pub(in crate::store) id: ValueId,
    len: u32,
    checksum: u32,
    image_bytes: u32,
    pub(in crate::store) encoding: Encoding,
}

impl DetachedValue {
    /// The value of a key, if it is cold.
    #[inline]
    pub(in crate::store) fn of(stored: StoredKey<'_>) -> Option<DetachedValue> {
        let (reader, stub) = (stored.reader()?, stored.stub()?);
        let short = |bytes: usize| u32::try_from(bytes).expect("a stub has sizes of 32 bits");
        Some(DetachedValue {
            cache: Arc::clone(reader.cache()),
            id: stub.id,
            len: short(stub.len),
            checksum: stub.checksum,
            image_bytes: short(stored.image_bytes()),
            encoding: stored.encoding,
        })
    }

    /// See [`StoredKey::image_bytes`].
    pub(in crate::store) fn image_bytes(&self) -> usize {
        self.image_bytes as usize
    }

    /// Blocks on the disk. `None`: the read has failed, which the value files have noted.
    pub(in crate::store) fn read(&self) -> Option<Long> {
        match IS_BLOCKING.get() {
            true => self.cache.count_blocking_read(),
            false => self.cache.count_document_read(),
        }
        let stub = Stub {
            id: self.id,
            len: self.len as usize,
            checksum: self.checksum,
            tree_bytes: [0; 2],
        };
        fetch::read(self.cache.files(), stub, self.encoding).ok()
    }
}
