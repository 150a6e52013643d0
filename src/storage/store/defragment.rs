//! A pass over the values that are outside of the heap's pages, which [moves](Mover) them out of sparse pages of the
//! allocator. It changes neither a value nor its count of bytes.
//!
//! The store may change between two slices. The pass then misses some values, or visits them twice.

use super::databases::Databases;
use super::memory::long::Long;
use crate::machine::fragmentation::Mover;

/// Where a pass over the databases of a shard continues.
#[derive(Debug, Clone, Copy, Default)]
pub struct DefragmentCursor {
    db: u8,
    /// The place of the value among those outside.
    place: usize,
    /// In a large collection: the number of the record, counted through both trees.
    record: usize,
}

/// Moves a value, beginning at `record`. Returns the record to continue with if the slice ends before.
fn defragment(value: &mut Long, record: usize, mover: &mut Mover) -> Option<usize> {
    match value {
        Long::Owned(bytes) => mover.move_vector(bytes),
        Long::Shared(_) if value.is_shared() => _ = mover.takes(0),
        Long::Shared(shared) => {
            if mover.takes(shared.allocated()) {
                let mut bytes = Vec::with_capacity(shared.allocated());
                bytes.extend_from_slice(shared);
                *value = Long::Owned(bytes);
            }
        }
        Long::Large(large) => {
            let items = large.items.len();
            if record < items
                && let Some(next) = large.items.defragment(record, mover)
            {
                return Some(next);
            }
            if let Some(next) = large.names.defragment(record.saturating_sub(items), mover) {
                return Some(items + next);
            }
            if mover.takes(size_of_val(&**large)) {
                let moved = Box::new(std::mem::take(&mut **large));
                *value = Long::Large(moved);
            }
        }
    }
    None
}

impl Databases {
    /// Continues a pass until the slice ends. Returns true if the pass is complete.
    pub fn defragment(&mut self, cursor: &mut DefragmentCursor, mover: &mut Mover) -> bool {
        while let Some(store) = self.stores.get_mut(usize::from(cursor.db)) {
            let values = store.dict.heap.outside_values();
            while cursor.place < values.capacity() {
                if !mover.has_work_left() {
                    return false;
                }
                let next = match values.get_mut(cursor.place) {
                    Some(value) => defragment(value, cursor.record, mover),
                    None => mover.takes(0).then_some(0),
                };
                cursor.place += usize::from(next.is_none());
                cursor.record = next.unwrap_or(0);
            }
            (cursor.db, cursor.place, cursor.record) = (cursor.db + 1, 0, 0);
        }
        true
    }
}
