//! The result of a search in a [sequence](super::sequence). A write uses it instead of searching again.

use std::ops::Range;

/// Bits of a [path](Cursor::path) for each level of a tree.
pub(super) const LEVEL_BITS: u32 = 6;

/// Where a record is, or would be inserted. Any change of its sequence makes it invalid.
#[derive(Debug, Clone, Copy, Default)]
pub(in crate::store) struct Cursor {
    /// Number of records before it.
    pub(in crate::store) index: usize,
    /// The children that lead to its leaf, that of the root in the lowest bits. A flat sequence is a single leaf.
    pub(super) path: u64,
    /// Number of records before it in the leaf.
    pub(super) in_leaf: usize,
    /// Where its record begins and ends in the leaf. They are equal after the last one.
    pub(super) begin: usize,
    pub(super) end: usize,
    /// Bytes of all records of the leaf.
    pub(super) leaf_bytes: usize,
}

impl Cursor {
    /// The cursor of record number `index`, which is `leaf[bytes]`.
    #[inline]
    pub(super) fn new(leaf: &[u8], index: usize, bytes: Range<usize>) -> Cursor {
        Cursor {
            index,
            path: 0,
            in_leaf: index,
            begin: bytes.start,
            end: bytes.end,
            leaf_bytes: leaf.len(),
        }
    }

    /// Adds the `path` to the leaf, and the number of records `before` the leaf.
    #[inline]
    pub(super) fn below(self, path: u64, before: usize) -> Cursor {
        let index = before + self.in_leaf;
        Cursor {
            index,
            path,
            ..self
        }
    }

    /// The bytes of its record in the leaf.
    #[inline]
    pub(super) fn bytes(&self) -> Range<usize> {
        self.begin..self.end
    }
}
