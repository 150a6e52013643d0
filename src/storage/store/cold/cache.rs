//! The cold values of a shard that were read last. An id never changes its value, so nothing is invalidated.

use std::collections::{BTreeMap, VecDeque};

use crate::disk::values::file::file_bytes_max;
use crate::disk::values::name::ValueId;
use crate::store::memory::long::Long;

/// Bytes of a cached value besides its own.
const OVERHEAD_BYTES: usize = 128;

/// Values by their ids. The oldest one is evicted first, and the latest one stays whatever its size.
#[derive(Default)]
pub(super) struct Cache {
    values: BTreeMap<ValueId, Long>,
    order: VecDeque<ValueId>,
    bytes: usize,
}

impl Cache {
    pub(super) fn contains(&self, id: ValueId) -> bool {
        self.values.contains_key(&id)
    }

    /// A value without a copy of its bytes or elements.
    pub(super) fn get(&mut self, id: ValueId) -> Option<Long> {
        self.values.get_mut(&id).map(Long::duplicate)
    }

    /// Adds a value that is not cached.
    pub(super) fn insert(&mut self, id: ValueId, value: Long) {
        self.bytes += value.allocated() + OVERHEAD_BYTES;
        while self.bytes > file_bytes_max() / 4
            && let Some(oldest) = self.order.pop_front()
        {
            let evicted = self.values.remove(&oldest);
            self.bytes -= evicted.map_or(0, |it| it.allocated() + OVERHEAD_BYTES);
        }
        self.order.push_back(id);
        let replaced = self.values.insert(id, value);
        debug_assert!(replaced.is_none(), "an id is cached once");
    }
}
