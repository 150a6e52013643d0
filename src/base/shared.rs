//! Long values that several parts of the node hold at once, without copies: the store, unsent replies, and jobs on
//! other threads. Each part may drop its reference at any time; the bytes never change.

use std::ops::{Deref, Range};
use std::sync::Arc;

use bytes::Bytes;

/// Values from this length on are shared instead of copied.
pub const SHARED_BYTES_MIN: usize = 64 << 10;
/// Memory from this size on is freed on another thread: returning it to the system takes about 0.1 ms per mebibyte.
pub const DEFERRED_FREE_BYTES_MIN: usize = 1 << 20;

#[derive(Debug)]
struct Value {
    bytes: Bytes,
    /// Bytes of the allocation.
    allocated: usize,
}

/// A reference to a long value.
#[derive(Debug, Clone)]
pub struct Shared(Arc<Value>);

impl Shared {
    /// A value that is a part of `buffer`, whose allocation has `allocated` bytes. `None` if it is short, is no
    /// such part, or would keep much memory besides its own.
    pub fn part_of(buffer: &Bytes, allocated: usize, value: &[u8]) -> Option<Shared> {
        let is_most = value.len() >= allocated - allocated / 8;
        let is_part = buffer.as_ptr_range().contains(&value.as_ptr());
        (value.len() >= SHARED_BYTES_MIN && is_most && is_part).then(|| {
            let bytes = buffer.slice_ref(value);
            Shared(Arc::new(Value { bytes, allocated }))
        })
    }

    /// Whether both are references to the same value, or to short values with equal bytes.
    pub fn is_same(&self, other: &Shared) -> bool {
        let is_short = self.len() < SHARED_BYTES_MIN;
        Arc::ptr_eq(&self.0, &other.0) || is_short && self[..] == other[..]
    }

    /// Bytes of memory that the value takes.
    pub fn allocated(&self) -> usize {
        self.0.allocated
    }

    /// The part of that memory that counts for this reference: all references together count it once.
    pub fn share(&self) -> usize {
        self.0.allocated / Arc::strong_count(&self.0)
    }

    /// The value as a vector; a copy with the same capacity if there are other references.
    pub fn into_vec(self) -> Vec<u8> {
        match Arc::try_unwrap(self.0) {
            Ok(value) => value.bytes.into(),
            Err(shared) => {
                let mut copy = Vec::with_capacity(shared.allocated);
                copy.extend_from_slice(&shared.bytes);
                copy
            }
        }
    }
}

impl From<Vec<u8>> for Shared {
    fn from(bytes: Vec<u8>) -> Shared {
        Shared(Arc::new(Value {
            allocated: bytes.capacity(),
            bytes: bytes.into(),
        }))
    }
}

impl Deref for Shared {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.0.bytes
    }
}

/// A range of a long value.
#[derive(Debug, Clone)]
pub struct SharedSlice {
    value: Shared,
    range: Range<usize>,
}

impl SharedSlice {
    /// The bytes of `value` in `range`, which it contains.
    pub fn new(value: Shared, range: Range<usize>) -> SharedSlice {
        assert!(range.start <= range.end && range.end <= value.len());
        SharedSlice { value, range }
    }

    /// The value.
    pub fn value(&self) -> &Shared {
        &self.value
    }
}

impl Deref for SharedSlice {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.value[self.range.clone()]
    }
}

/// A long value, and its position among the other bytes of a buffer.
pub type Insertion = (usize, SharedSlice);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_copied_only_if_it_has_other_references() {
        let bytes = vec![7; 100_000];
        let address = bytes.as_ptr();
        let value = Shared::from(bytes);
        let reader = SharedSlice::new(value.clone(), 5..10);
        assert_eq!((value.share(), &reader[..]), (50_000, &[7; 5][..]));
        let copy = value.into_vec();
        assert_ne!(copy.as_ptr(), address);
        assert_eq!(reader.value().share(), 100_000);
        let value = reader.value.into_vec();
        assert_eq!(value.as_ptr(), address);
    }

    #[test]
    fn a_value_that_is_a_small_part_of_a_buffer_does_not_keep_it() {
        let buffer = Bytes::from(vec![0; 1 << 20]);
        let part = |len| Shared::part_of(&buffer, buffer.len(), &buffer[100..100 + len]);
        assert!(part(SHARED_BYTES_MIN).is_none());
        assert_eq!(part(1_000_000).unwrap().as_ptr(), buffer[100..].as_ptr());
    }

    #[test]
    fn a_value_outside_of_the_buffer_is_not_shared() {
        let buffer = Bytes::from(vec![1; SHARED_BYTES_MIN]);
        assert!(Shared::part_of(&buffer, buffer.len(), &buffer).is_some());
        assert!(Shared::part_of(&buffer, buffer.len(), &vec![1; SHARED_BYTES_MIN]).is_none());
    }
}
