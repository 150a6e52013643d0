//! A leaf of a [tree](super::tree): records, and shortcuts to some of them.
//!
//! Records have no fixed length, so one is found by walking from an earlier one. A *shortcut* is the number and the
//! position of a record: a walk begins at the last shortcut before its goal. A change moves the shortcuts after it with
//! their records. They are spread evenly again when a leaf is split or joined, and when a change finds none nearby.
//!
//! Invariant: shortcuts are sorted, the first one is the start, and each is at the start of a record or at the end.

use std::ops::Range;

use prefetch_index::prefetch_index;

use super::records::{self, LEAF_BYTES_MAX, Parts, Records};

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

    /// Number of sorted records before the first one for which `is_before` is false, and that one.
    #[inline]
    pub(super) fn seek(&self, is_before: impl Fn(&[u8]) -> bool) -> (usize, Option<&[u8]>) {
        let from = |at: usize| Records(&self.bytes[usize::from(self.offsets[at])..]);
        // The cache misses of the search overlap, and then those of the walk.
        let prefetch = |offset: usize| prefetch_index(&self.bytes, offset);
        self.offsets.into_iter().map(usize::from).for_each(prefetch);
        let at = self.last_shortcut(|at| from(at).next().is_some_and(&is_before));
        (1..=LEAF_BYTES_MAX / SHORTCUTS / LINE_BYTES)
            .for_each(|line| prefetch(usize::from(self.offsets[at]) + line * LINE_BYTES));
        let mut count = usize::from(self.indices[at]);
        for record in from(at) {
            if !is_before(record) {
                return (count, Some(record));
            }
            count += 1;
        }
        (count, None)
    }

    /// The bytes of these records, of `len` in all.
    #[inline]
    pub(super) fn locate(&mut self, range: Range<usize>, len: usize) -> Range<usize> {
        if range.start == len {
            return self.bytes.len()..self.bytes.len();
        }
        let (mut first, mut offset) = self.shortcut(range.start);
        if range.start - first > 2 * (len / SHORTCUTS) + SHORTCUTS {
            self.spread(len);
            (first, offset) = self.shortcut(range.start);
        }
        let begin = offset + records::offset(&self.bytes[offset..], range.start - first);
        begin..begin + records::offset(&self.bytes[begin..], range.len())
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
        for (its_index, offset) in self.indices.iter_mut().zip(&mut self.offsets) {
            let is_after = *offset >= end && *offset > begin;
            (*its_index, *offset) = match is_after {
                true => (its_index.wrapping_add(growth), offset.wrapping_add(more)),
                false => ((*its_index).min(index as u16), (*offset).min(begin)),
            };
        }
    }

    /// Writes a record in place of one or none, which [`locate`](Self::locate) has found at `bytes`. Returns the new
    /// leaf to the right if this one was split; then the shortcuts of both have to be [spread](Self::spread).
    #[inline]
    pub(super) fn put(
        &mut self,
        old: Range<usize>,
        bytes: Range<usize>,
        record: Parts<'_>,
    ) -> Option<Leaf> {
        let added = records::replace(&mut self.bytes, bytes.start, bytes.len(), record);
        self.shift(old.start, &bytes, added, 1 - old.len() as u16);
        let is_full = self.bytes.len() > LEAF_BYTES_MAX && added < self.bytes.len();
        is_full.then(|| self.split())
    }

    /// Removes records, which [`locate`](Self::locate) has found at `bytes`.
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

    /// Splits a leaf of several records in the middle, or before its last record.
    #[cold]
    fn split(&mut self) -> Leaf {
        let bytes = &mut self.bytes;
        let (mut rest, mut cut) = (Records(bytes), 0);
        while cut < bytes.len() / 2 && rest.next().is_some() && !rest.0.is_empty() {
            cut = bytes.len() - rest.0.len();
        }
        let right = bytes[cut..].to_vec();
        bytes.truncate(cut);
        bytes.shrink_to_fit();
        Leaf::new(right)
    }
}
