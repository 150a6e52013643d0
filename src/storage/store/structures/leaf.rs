//! A leaf of a [tree](super::tree): records, and shortcuts to some of them.
//!
//! Records have no fixed length, so one is found by walking from an earlier one. A *shortcut* is the number and the
//! position of a record: a walk begins at the last shortcut before its goal. A change moves the shortcuts after it with
//! their records. They are spread evenly again when a leaf is split or joined, and when a change finds none nearby.
//!
//! Invariant: shortcuts are sorted, the first one is the start, and each is at the start of a record or at the end.

use std::ops::Range;

use prefetch_index::prefetch_index;

use super::cursor::Cursor;
use super::records::{self, LEAF_BYTES_MAX, Parts, Records};
use crate::machine::allocator;
use crate::machine::fragmentation::Mover;

const SHORTCUTS: usize = 8;
/// Size of a line of the processor's cache.
const LINE_BYTES: usize = 64;

/// Records with shortcuts.
#[derive(Clone, Default)]
pub(super) struct Leaf {
    bytes: Vec<u8>,
    indices: [u16; SHORTCUTS],
    offsets: [u16; SHORTCUTS],
}

impl Leaf {
    /// A leaf with these records. Its shortcuts have to be [spread](Self::spread).
    pub(super) fn new(bytes: Vec<u8>) -> Leaf {
        Leaf {
            bytes,
            ..Leaf::default()
        }
    }

    /// All records.
    #[inline]
    pub(super) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// The bytes that its records may take without a new allocation.
    pub(super) fn capacity(&self) -> usize {
        self.bytes.capacity()
    }

    /// Makes room for records of so many bytes, and for no more than the allocator gives anyway.
    #[inline]
    pub(super) fn reserve_tightly(&mut self, bytes: usize) {
        if bytes > self.bytes.capacity() && bytes <= LEAF_BYTES_MAX {
            (self.bytes).reserve_exact(allocator::rounded(bytes) - self.bytes.len());
        }
    }

    /// Moves its records out of a sparse page.
    pub(super) fn defragment(&mut self, mover: &mut Mover) {
        mover.move_vector(&mut self.bytes);
    }

    /// The number and the position of the last shortcut up to record number `index`.
    #[inline]
    fn shortcut(&self, index: usize) -> (usize, usize) {
        let at = self.last_shortcut(|at| usize::from(self.indices[at]) <= index);
        (self.indices[at].into(), self.offsets[at].into())
    }

    /// The last shortcut that `is_before` the goal, or the first one.
    #[inline]
    fn last_shortcut(&self, is_before: impl Fn(usize) -> bool) -> usize {
        let steps = [SHORTCUTS / 2, SHORTCUTS / 4, SHORTCUTS / 8];
        (steps.into_iter()).fold(0, |at, step| at + step * usize::from(is_before(at + step)))
    }

    /// The records from number `index` or an earlier one on, and the number of the first of them.
    #[inline]
    pub(super) fn near(&self, index: usize) -> (usize, Records<'_>) {
        let (first, offset) = self.shortcut(index);
        (first, Records(&self.bytes[offset..]))
    }

    /// The first of the sorted records for which `is_before` is false.
    #[inline]
    pub(super) fn seek(&self, is_before: impl Fn(&[u8]) -> bool) -> (Cursor, Option<&[u8]>) {
        let from = |at: usize| Records(&self.bytes[usize::from(self.offsets[at])..]);
        // The cache misses of the search overlap, and then those of the walk.
        let prefetch = |offset: usize| prefetch_index(&self.bytes, offset);
        self.offsets.into_iter().map(usize::from).for_each(prefetch);
        let at = self.last_shortcut(|at| from(at).next().is_some_and(&is_before));
        (1..=LEAF_BYTES_MAX / SHORTCUTS / LINE_BYTES)
            .for_each(|line| prefetch(usize::from(self.offsets[at]) + line * LINE_BYTES));
        let start = (self.indices[at].into(), self.offsets[at].into());
        records::find(&self.bytes, start, |record| !is_before(record))
    }

    /// The bytes of these records, of `len` in all.
    #[inline]
    pub(super) fn locate(&self, range: Range<usize>, len: usize) -> Range<usize> {
        if range.start == len {
            return self.bytes.len()..self.bytes.len();
        }
        let (first, offset) = self.shortcut(range.start);
        let begin = offset + records::offset(&self.bytes[offset..], range.start - first);
        begin..begin + records::offset(&self.bytes[begin..], range.len())
    }

    /// Spreads the shortcuts if none is near record number `index` of `len`.
    #[inline]
    pub(super) fn spread_if_far(&mut self, index: usize, len: usize) {
        if index - self.shortcut(index).0 > 2 * (len / SHORTCUTS) + SHORTCUTS {
            self.spread(len);
        }
    }

    /// Spreads the shortcuts evenly over the records, of which there are `len`.
    pub(super) fn spread(&mut self, len: usize) {
        (self.indices, self.offsets) = Default::default();
        if self.bytes.len() > usize::from(u16::MAX) {
            return;
        }
        let (mut index, mut offset) = (0, 0);
        for at in 1..SHORTCUTS {
            let next = len * at / SHORTCUTS;
            offset += records::offset(&self.bytes[offset..], next - index);
            index = next;
            (self.indices[at], self.offsets[at]) = (index as u16, offset as u16);
        }
    }

    /// Moves the shortcuts after `added` bytes have replaced the `old` ones, which began with record number `index`.
    /// `growth`: by how much the number of records has grown, modulo 2^16.
    #[inline]
    fn shift(&mut self, index: usize, old: &Range<usize>, added: usize, growth: u16) {
        if self.bytes.len().max(old.end) > usize::from(u16::MAX) {
            return (self.indices, self.offsets) = Default::default();
        }
        let (begin, end) = (old.start as u16, old.end as u16);
        let more = (added as u16).wrapping_sub(end - begin);
        // Without branches, all shortcuts fit into one vector instruction.
        let (indices, offsets) = (self.indices, self.offsets);
        let masks = offsets.map(|it| u16::from((it >= end) & (it > begin)).wrapping_neg());
        let moved = |old: [u16; SHORTCUTS], more: u16, most: u16| {
            std::array::from_fn(|at| {
                old[at].wrapping_add(more) & masks[at] | old[at].min(most) & !masks[at]
            })
        };
        self.indices = moved(indices, growth, index as u16);
        self.offsets = moved(offsets, more, begin);
    }

    /// Writes record number `index` in place of the `old` bytes, which are one record or none. Returns whether the leaf
    /// has to be [split](Self::split).
    #[inline]
    pub(super) fn put(&mut self, index: usize, old: Range<usize>, record: Parts<'_>) -> bool {
        let added = records::replace(&mut self.bytes, old.start, old.len(), record);
        if added != old.len() {
            self.shift(index, &old, added, old.is_empty().into());
        }
        self.bytes.len() > LEAF_BYTES_MAX && added < self.bytes.len()
    }

    /// Removes the records in `range`, which take these `bytes`.
    #[inline]
    pub(super) fn remove(&mut self, range: Range<usize>, bytes: Range<usize>) {
        self.bytes.drain(bytes.clone());
        self.shift(range.start, &bytes, 0, (range.len() as u16).wrapping_neg());
        if self.bytes.capacity() / 2 > self.bytes.len().max(LEAF_BYTES_MAX / 8) {
            self.bytes.shrink_to_fit();
        }
    }

    /// Appends the records of the next leaf. Both together have `len` records.
    pub(super) fn join(&mut self, right: &Leaf, len: usize) {
        self.bytes.extend_from_slice(&right.bytes);
        self.spread(len);
    }

    /// Splits a leaf of `len` records in the middle, or before its last record. Returns the right part and its length.
    #[cold]
    pub(super) fn split(&mut self, len: usize) -> (Leaf, usize) {
        let half = self.bytes.len() / 2;
        let at = self.last_shortcut(|at| usize::from(self.offsets[at]) <= half);
        let (mut left, mut cut) = (usize::from(self.indices[at]), usize::from(self.offsets[at]));
        while cut < half && left + 1 < len {
            cut += records::offset(&self.bytes[cut..], 1);
            left += 1;
        }
        let mut right = Leaf::new(self.bytes[cut..].to_vec());
        self.bytes.truncate(cut);
        self.bytes.shrink_to_fit();
        self.spread(left);
        right.spread(len - left);
        (right, len - left)
    }
}
