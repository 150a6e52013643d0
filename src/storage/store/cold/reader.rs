//! Reads the values of stubs, through the cache of the shard.
//!
//! A lookup only borrows its store, and so do the values that it returns. The reader therefore *retains* a
//! cold one until the store is next borrowed for a change.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeMap;
use std::sync::Arc;

use super::cache::ValueCache;
use super::fetch;
use super::stub::Stub;
use crate::command::op::Encoding;
use crate::disk::values::ValueFiles;
use crate::disk::values::name::ValueId;
use crate::store::memory::long::Long;

/// Slots in the first chunk of retained values.
const FIRST_SLOTS: usize = 4;

/// The access of one dictionary to the cold values of its shard.
pub(in crate::store) struct ColdReader {
    cache: Arc<ValueCache>,
    /// Whether it visits each key once, and so does not displace cached values.
    bypasses_cache: bool,
    retained: OnceCell<Box<Slots>>,
    /// The position of each retained value. A command may name a key many times.
    positions: RefCell<BTreeMap<ValueId, usize>>,
    /// The last retained value, if this read loads it.
    reread: Cell<Option<ValueId>>,
}

/// A list to which values are added while others are borrowed. Each chunk has twice the slots of the one before.
struct Slots {
    chunk: Box<[OnceCell<Long>]>,
    next: OnceCell<Box<Slots>>,
}

impl Slots {
    fn new(count: usize) -> Box<Slots> {
        Box::new(Slots {
            chunk: (0..count).map(|_| OnceCell::new()).collect(),
            next: OnceCell::new(),
        })
    }

    fn at(&self, position: usize) -> &OnceCell<Long> {
        self.chunk.get(position).unwrap_or_else(|| {
            let next = self.next.get_or_init(|| Slots::new(2 * self.chunk.len()));
            next.at(position - self.chunk.len())
        })
    }
}

impl ColdReader {
    fn of(cache: Arc<ValueCache>, bypasses_cache: bool) -> ColdReader {
        ColdReader {
            cache,
            bypasses_cache,
            retained: OnceCell::new(),
            positions: RefCell::default(),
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
        let mut positions = self.positions.borrow_mut();
        let next = positions.len();
        let position = *positions.entry(stub.id).or_insert(next);
        let slots = self.retained.get_or_init(|| Slots::new(FIRST_SLOTS));
        slots.at(position).get_or_init(|| {
            let loads = self.cache.loads_at_read(stub.id);
            self.reread.set(loads.then_some(stub.id));
            self.fetch(stub, encoding)
        })
    }

    /// Frees the retained values. Returns the id of the last one, if that was read for the second time.
    pub(in crate::store) fn release(&mut self) -> Option<ValueId> {
        self.retained.take()?;
        self.positions.get_mut().clear();
        self.reread.take()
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
