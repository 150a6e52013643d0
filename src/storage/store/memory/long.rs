//! Values that are outside of the heap's pages.
//!
//! A value is owned by the store until a reader shares it, and again after it is changed. Changing a value that a
//! reader still holds copies it.

use crate::shared::{SHARED_BYTES_MIN, Shared};
use crate::store::structures::large::Large;

/// See the module.
pub(in crate::store) enum Long {
    Owned(Vec<u8>),
    Shared(Shared),
    Large(Box<Large>),
}

impl Long {
    /// The value; empty if it is a large collection.
    #[inline]
    pub(in crate::store) fn bytes(&self) -> &[u8] {
        match self {
            Long::Owned(value) => value,
            Long::Shared(value) => value,
            Long::Large(_) => &[],
        }
    }

    /// The value, if it is a large collection.
    #[inline]
    pub(in crate::store) fn large(&self) -> Option<&Large> {
        match self {
            Long::Large(large) => Some(large),
            _ => None,
        }
    }

    /// Whether `other` should be copied into the memory of this value. If one of them is so long that it is shared,
    /// that is not worth it.
    pub(in crate::store) fn is_reusable_for(&self, other: &[u8]) -> bool {
        self.large().is_none() && self.bytes().len().max(other.len()) < SHARED_BYTES_MIN
    }

    /// Bytes of memory that the value takes.
    pub(in crate::store) fn allocated(&self) -> usize {
        match self {
            Long::Owned(value) => value.capacity(),
            Long::Shared(value) => value.allocated(),
            Long::Large(large) => large.memory_bytes(),
        }
    }

    /// A reference to the value, which is not a large collection.
    pub(in crate::store) fn share(&mut self) -> Shared {
        match self {
            Long::Large(_) => Shared::from(Vec::new()),
            Long::Shared(value) => value.clone(),
            Long::Owned(value) => {
                let value = Shared::from(std::mem::take(value));
                *self = Long::Shared(value.clone());
                value
            }
        }
    }

    /// The same value without a copy of its bytes or elements.
    pub(in crate::store) fn duplicate(&mut self) -> Long {
        match self {
            Long::Large(large) => Long::Large(large.clone()),
            _ => Long::Shared(self.share()),
        }
    }

    /// Whether other references keep the memory, so that dropping this one takes no time.
    pub(in crate::store) fn is_shared(&self) -> bool {
        match self {
            Long::Owned(_) => false,
            Long::Shared(value) => value.share() < value.allocated(),
            Long::Large(large) => large.items.is_shared() && large.names.is_shared(),
        }
    }

    /// The value, to be changed. A large collection becomes an empty string.
    pub(in crate::store) fn to_mut(&mut self) -> &mut Vec<u8> {
        if !matches!(self, Long::Owned(_)) {
            *self = match std::mem::replace(self, Long::Owned(Vec::new())) {
                Long::Shared(value) => Long::Owned(value.into_vec()),
                _ => Long::Owned(Vec::new()),
            };
        }
        match self {
            Long::Owned(value) => value,
            _ => unreachable!("replaced by an owned value"),
        }
    }
}
