//! Reads the values of stubs, through the cache of the shard.
//!
//! A lookup only borrows its store, and so do the values that it returns. The reader therefore *retains* a
//! cold one until the store is next borrowed for a change. Of a collection with chunks it retains a clone, which in
//! turn retains the chunks that are read.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::sync::Arc;

use super::cache::ValueCache;
use super::fetch;
use super::retained::Retained;
use super::stub::Stub;
use crate::command::op::Encoding;
use crate::disk::values::ValueFiles;
use crate::disk::values::name::ValueId;
use crate::store::memory::long::Long;
use crate::store::structures::large::Large;

/// The access of one dictionary to the cold values of its shard.
pub(in crate::store) struct ColdReader {
    cache: Arc<ValueCache>,
    /// Whether it visits each key once, and so does not displace cached values.
    bypasses_cache: bool,
    values: Retained<Long>,
    clones: Retained<Long>,
    /// The last retained value, if this read loads it.
    reread: Cell<Option<ValueId>>,
}

impl ColdReader {
    fn of(cache: Arc<ValueCache>, bypasses_cache: bool) -> ColdReader {
        ColdReader {
            cache,
            bypasses_cache,
            values: Retained::default(),
            clones: Retained::default(),
            reread: Cell::new(None),
        }
    }

    /// A reader with a cache of its own.
    pub(in crate::store) fn new(files: Arc<ValueFiles>) -> ColdReader {
        ColdReader::of(Arc::new(ValueCache::new(files)), false)
    }

    /// A further reader with the same cache.
    pub(in crate::store) fn sibling(&self) -> Box<ColdReader> {
        Box::new(ColdReader::of(Arc::clone(&self.cache), false))
    }

    /// A further reader for a pass over all keys.
    pub(in crate::store) fn without_cache(&self) -> ColdReader {
        ColdReader::of(Arc::clone(&self.cache), true)
    }

    pub(in crate::store) fn files(&self) -> &Arc<ValueFiles> {
        self.cache.files()
    }

    pub(in crate::store) fn cache(&self) -> &Arc<ValueCache> {
        &self.cache
    }

    /// The value of a stub, which stays in memory until [`release`](Self::release).
    pub(in crate::store) fn retain(&self, stub: Stub, encoding: Encoding) -> &Long {
        self.values.get(Some(stub.id), || {
            let loads = self.cache.loads_at_read(stub.id);
            self.reread.set(loads.then_some(stub.id));
            self.fetch(stub, encoding)
        })
    }

    /// Frees the retained values. Returns the id of the last one, if that was read for the second time.
    pub(in crate::store) fn release(&mut self) -> Option<ValueId> {
        self.release_clones();
        self.values.clear().then(|| self.reread.take())?
    }

    /// A collection with chunks, from which records may be borrowed until [`release`](Self::release).
    pub(in crate::store) fn retain_clone(&self, large: &Large) -> &Long {
        self.clones.get(None, || {
            let mut clone = Box::new(large.clone());
            if self.bypasses_cache {
                clone.items.bypass_cache();
            }
            Long::Large(clone)
        })
    }

    /// The chunks that were read since the last [`release`](Self::release).
    pub(in crate::store) fn read_chunks(&self) -> BTreeSet<ValueId> {
        let collections = self.clones.values().filter_map(Long::large);
        collections.flat_map(|it| it.items.read_ids()).collect()
    }

    /// Frees the clones of collections. While they share its nodes, a collection is copied to change, and is not freed.
    #[inline]
    pub(in crate::store) fn release_clones(&mut self) {
        self.clones.clear();
    }

    /// The value of a stub. Blocks on the disk unless it is cached.
    pub(in crate::store) fn fetch(&self, stub: Stub, encoding: Encoding) -> Long {
        if self.bypasses_cache {
            return fetch::read_or_abort(self.files(), stub, encoding);
        }
        self.cache.read(stub.id).unwrap_or_else(|| {
            self.cache.count_blocking_read();
            let value = fetch::read_or_abort(self.files(), stub, encoding);
            self.cache.insert(stub.id, Some(value));
            self.cache.read(stub.id).expect("the latest value stays")
        })
    }
}
