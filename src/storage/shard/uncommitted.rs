//! The writes that a leader has executed and that are not committed.
//!
//! ```text
//!   committed │ proposed batch │ proposed batch │ open batch: entry, entry, open entry
//!             └──────────────── in the store, with undo records ─────────────────────┘
//! ```
//!
//! An entry has the time of its first write. When time has advanced, the next write begins another entry. The entries
//! of a batch are proposed together, and count as applied when the last one is committed.
//!
//! Invariants: all batches are of the term `term`, in which this replica leads. Their marks increase, and the store has
//! undo records of exactly these marks. The changes of a transaction or a script are in one entry.

use std::collections::VecDeque;

use bytes::Bytes;

use super::section::STAMP_BYTES;
use crate::store::Stamp;
use crate::store::undo::undo_log::Mark;

/// A shorter entry is copied when it is closed, so that its buffer is reused and the log keeps no unused capacity.
const COPIED_BYTES_MAX: usize = 64 << 10;

/// A batch whose entries are proposed.
#[derive(Debug, Clone, Copy)]
pub(super) struct Proposed {
    /// Index of its first entry.
    pub(super) first: u64,
    /// Index of its last entry.
    pub(super) last: u64,
    /// Marks of its first and its last write.
    pub(super) marks: [Mark; 2],
    bytes: usize,
}

/// The batches of one shard that are executed and not committed.
#[derive(Default)]
pub(super) struct Uncommitted {
    pub(super) term: u64,
    proposed: VecDeque<Proposed>,
    proposed_bytes: usize,
    /// The entries of the open batch, except the last one.
    closed: Vec<Bytes>,
    closed_bytes: usize,
    /// The open entry: its timestamp, then its changes. Empty if there is none.
    entry: Vec<u8>,
    at_ms: u64,
    /// Marks of the first and the last write of the open batch.
    marks: [Mark; 2],
    /// Length of the open entry before the first write with the last mark.
    savepoint: usize,
}

/// The start of an entry with this timestamp.
pub(super) fn stamp(at_ms: u64) -> [u8; STAMP_BYTES] {
    at_ms.to_le_bytes()
}

impl Uncommitted {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.proposed.is_empty() && !self.has_open()
    }

    #[inline]
    pub(super) fn has_open(&self) -> bool {
        !self.entry.is_empty() || !self.closed.is_empty()
    }

    /// Bytes of the entries of the open batch.
    #[inline]
    pub(super) fn open_bytes(&self) -> usize {
        self.closed_bytes + self.entry.len()
    }

    pub(super) fn open_changes(&self) -> &[u8] {
        self.entry.get(STAMP_BYTES..).unwrap_or_default()
    }

    /// Number of entries of the open batch, at most.
    pub(super) fn open_entries(&self) -> usize {
        self.closed.len() + 1
    }

    /// Bytes of all entries.
    #[inline]
    pub(super) fn bytes(&self) -> usize {
        self.proposed_bytes + self.open_bytes()
    }

    pub(super) fn oldest(&self) -> Option<Proposed> {
        self.proposed.front().copied()
    }

    /// The entry to which a write with this stamp is appended.
    #[inline]
    pub(super) fn entry(&mut self, at: Stamp) -> &mut Vec<u8> {
        if self.entry.is_empty() || self.at_ms != at.at_ms {
            self.begin(at);
            self.entry.extend_from_slice(&stamp(at.at_ms));
        } else if self.marks[1] != at.mark {
            (self.marks[1], self.savepoint) = (at.mark, self.entry.len());
        }
        &mut self.entry
    }

    /// The open entry and the first mark of its batch, unless a write at the time `at_ms` continues it.
    #[inline]
    pub(super) fn ending_entry(&mut self, at_ms: Option<u64>) -> Option<(Mark, &mut Vec<u8>)> {
        let is_ending = !self.entry.is_empty() && at_ms != Some(self.at_ms);
        is_ending.then_some((self.marks[0], &mut self.entry))
    }

    /// Adds a complete entry.
    pub(super) fn add_entry(&mut self, at: Stamp, entry: Bytes) {
        self.begin(at);
        self.closed_bytes += entry.len();
        self.closed.push(entry);
    }

    #[inline(always)]
    fn begin(&mut self, at: Stamp) {
        if !self.has_open() {
            self.marks[0] = at.mark;
        }
        self.close_entry();
        (self.at_ms, self.marks[1], self.savepoint) = (at.at_ms, at.mark, 0);
    }

    /// Ends the open entry: the next write begins another one.
    pub(super) fn close_entry(&mut self) {
        self.closed_bytes += self.entry.len();
        if self.entry.len() > COPIED_BYTES_MAX {
            self.entry.shrink_to_fit();
            self.closed.push(std::mem::take(&mut self.entry).into());
        } else if !self.entry.is_empty() {
            self.closed.push(Bytes::copy_from_slice(&self.entry));
            self.entry.clear();
        }
    }

    /// Proposes the entries of the open batch with `propose`, which returns the indices of the first and the last one.
    /// If it returns `None`, the batch stays open.
    pub(super) fn propose(
        &mut self,
        propose: impl FnOnce(&[Bytes]) -> Option<(u64, u64)>,
    ) -> Option<Proposed> {
        self.close_entry();
        let (first, last) = propose(&self.closed)?;
        self.closed.clear();
        let bytes = std::mem::take(&mut self.closed_bytes);
        self.proposed_bytes += bytes;
        self.proposed.push_back(Proposed {
            first,
            last,
            marks: self.marks,
            bytes,
        });
        self.proposed.back().copied()
    }

    /// Removes the oldest batch, which is committed.
    pub(super) fn commit(&mut self) {
        self.proposed_bytes -= self.proposed.pop_front().map_or(0, |batch| batch.bytes);
    }

    /// Whether the open batch has a write with this mark, which is the latest one.
    pub(super) fn has_written(&self, mark: Mark) -> bool {
        self.has_open() && self.marks[1] == mark
    }

    /// Removes the writes with this mark, which is the latest one. Returns false if there are none.
    pub(super) fn discard_unit(&mut self, mark: Mark) -> bool {
        let has_written = self.has_written(mark);
        if has_written {
            self.entry.truncate(self.savepoint);
            self.entry.shrink_to(2 * COPIED_BYTES_MAX);
        }
        has_written
    }

    /// Removes the open batch. Returns its first mark.
    pub(super) fn discard_open(&mut self) -> Option<Mark> {
        let mark = self.has_open().then_some(self.marks[0]);
        (self.entry, self.closed, self.closed_bytes) = (Vec::new(), Vec::new(), 0);
        mark
    }

    /// Removes all batches. Returns their first mark.
    pub(super) fn discard_all(&mut self) -> Option<Mark> {
        let (proposed, open) = (
            self.oldest().map(|batch| batch.marks[0]),
            self.discard_open(),
        );
        self.proposed.clear();
        self.proposed_bytes = 0;
        proposed.or(open)
    }
}
