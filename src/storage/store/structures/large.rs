//! The elements of a large collection: one or two trees, whose records [`collection`](super::collection) describes.

use std::fmt;

use crate::command::op::Encoding;

use super::tree::Tree;

/// Records in the second tree of a stream that begin with this byte or a larger one are indexes, which are not stored.
pub(in crate::store) const STREAM_INDEXES: u8 = 0xf0;

/// Number of records in the second tree of a stream, without the indexes.
pub(in crate::store) fn stored_len(state: &Tree) -> usize {
    state
        .seek(None, &|record| record < &[STREAM_INDEXES][..])
        .0
        .index
}

/// The elements of a large collection.
#[derive(Clone, Default)]
pub struct Large {
    pub(in crate::store) items: Tree,
    /// Of a sorted set: its members by their hashes. Of a hash: when its fields expire.
    pub(in crate::store) names: Tree,
}

impl fmt::Debug for Large {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} elements", self.items.len())
    }
}

impl Large {
    /// Number of records that a flat collection with the same elements has.
    pub(in crate::store) fn flat_len(&self, encoding: Encoding) -> usize {
        let state = if encoding == Encoding::Stream {
            stored_len(&self.names)
        } else {
            0
        };
        state + self.items.len()
    }

    /// See [`Tree::memory_bytes`].
    pub(in crate::store) fn memory_bytes(&self) -> usize {
        size_of::<Large>() + self.items.memory_bytes() + self.names.memory_bytes()
    }
}
