//! The undo log of a dictionary: what uncommitted writes have replaced.
//!
//! ```text
//! buckets:  hash ─▶ newest record ─▶ earlier record of the bucket ─▶ ... ─▶ a committed one, which ends the chain
//! records:  [ committed, dropped | oldest ... newest ]       each with the mark of the write that added it
//! ```
//!
//! Undo is rare, so recording is cheap: a record is a copy of the entry's bytes, and a commit only moves the front of
//! the log. A record is an *image* of the whole entry, or a *patch* that reverts a change in place of a long string or
//! a large collection. After an image, further writes to the key with the same mark need no record.
//!
//! Invariants: marks never decrease from the oldest record to the newest. Undoing the records of a key, newest first,
//! restores its value, encoding, expiry and the order of its elements exactly.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use super::history::History;
use crate::disk::values::name::ValueId;
use crate::store::memory::entry::Head;
use crate::store::memory::long::Long;

/// Names a point to which writes can be undone: the start of a batch, a transaction or a script. Marks increase.
pub type Mark = u64;
/// In place of a mark: the write is committed, and needs no undo record.
pub const COMMITTED: Mark = 0;
/// The mark of the writes that rewind keys to their committed state for a read.
pub(in crate::store) const REWIND: Mark = u64::MAX;

const BUCKETS_MIN: usize = 64;
/// Records for which an empty log keeps memory.
const KEPT_RECORDS_MAX: usize = 1024;

/// What a record holds after the bytes of the entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::store) enum Kind {
    /// An image: the key did not exist. The record has the key in place of an entry.
    Absent,
    /// An image: the value, unless it is part of the entry.
    Value,
    /// An image whose value was moved to the log instead of copied.
    Long,
    /// A patch: nothing. Only the expiry has changed.
    Expiry,
    /// A patch: the length of a string, and the ranges that were overwritten.
    Bytes,
    /// A patch: the edits of both trees of a large collection.
    Trees,
}

impl Kind {
    pub(in crate::store) fn is_image(self) -> bool {
        matches!(self, Kind::Absent | Kind::Value | Kind::Long)
    }
}

#[derive(Clone, Copy)]
struct Record {
    hash: u64,
    mark: Mark,
    /// Number of the previous record of the same bucket.
    previous: u64,
    /// Position of its bytes, counted from the first byte that was ever added.
    at: usize,
    key_at: u32,
    key_len: u32,
    kind: Kind,
}

/// A record outside of the log.
pub(in crate::store) struct Saved {
    pub(in crate::store) kind: Kind,
    pub(in crate::store) hash: u64,
    /// The entry, followed by what [`Kind`] describes.
    pub(in crate::store) bytes: Vec<u8>,
    key: Range<usize>,
    pub(in crate::store) long: Option<Long>,
}

impl Saved {
    pub(in crate::store) fn key(&self) -> &[u8] {
        &self.bytes[self.key.clone()]
    }
}

/// A spill that has taken chunks of a key with uncommitted writes.
struct EarlySpill {
    /// The mark of the newest record at that time.
    mark: Mark,
    first_id: ValueId,
}

/// The undo records of one dictionary, numbered in the order of their writes.
pub(in crate::store) struct UndoLog {
    records: VecDeque<Record>,
    /// Number of the oldest record; at least 1.
    front: u64,
    bytes: Vec<u8>,
    /// Bytes that were removed from the start of `bytes`.
    dropped: usize,
    /// By the low bits of a hash: the number of the newest record.
    buckets: Vec<u64>,
    /// Values of records of the kind [`Kind::Long`], with their numbers.
    longs: VecDeque<(u64, Long)>,
    long_bytes: usize,
    /// The merged records of keys that were read, until a commit or an undo.
    pub(super) histories: BTreeMap<Box<[u8]>, History>,
    /// The oldest first.
    early_spills: VecDeque<EarlySpill>,
}

impl Default for UndoLog {
    fn default() -> Self {
        UndoLog {
            records: VecDeque::new(),
            front: 1,
            bytes: Vec::new(),
            dropped: 0,
            buckets: Vec::new(),
            longs: VecDeque::new(),
            long_bytes: 0,
            histories: BTreeMap::new(),
            early_spills: VecDeque::new(),
        }
    }
}

impl UndoLog {
    /// Number of records.
    #[inline]
    pub(in crate::store) fn len(&self) -> usize {
        self.records.len()
    }

    /// Bytes of memory that the records take.
    #[inline]
    pub(in crate::store) fn memory_bytes(&self) -> usize {
        self.bytes.len() + self.records.len() * size_of::<Record>() + self.long_bytes
    }

    /// The numbers of all records.
    pub(in crate::store) fn numbers(&self) -> Range<u64> {
        self.front..self.front + self.records.len() as u64
    }

    #[inline]
    fn record(&self, number: u64) -> &Record {
        &self.records[(number - self.front) as usize]
    }

    #[inline]
    fn key_of(&self, record: &Record) -> &[u8] {
        let begin = record.at - self.dropped + record.key_at as usize;
        &self.bytes[begin..][..record.key_len as usize]
    }

    /// The hash and the key of a record.
    pub(in crate::store) fn key(&self, number: u64) -> (u64, &[u8]) {
        let record = self.record(number);
        (record.hash, self.key_of(record))
    }

    /// The keys of the records up to a mark.
    pub(in crate::store) fn keys_until(&self, mark: Mark) -> impl Iterator<Item = &[u8]> {
        self.records
            .iter()
            .take_while(move |it| it.mark <= mark)
            .map(|it| self.key_of(it))
    }

    /// The hashes and keys of the records from a mark on, unless only the expiry has changed.
    pub(in crate::store) fn values_changed_since(
        &self,
        mark: Mark,
    ) -> impl Iterator<Item = (u64, &[u8])> {
        let records = self
            .records
            .iter()
            .rev()
            .take_while(move |it| it.mark >= mark);
        records
            .filter(|it| it.kind != Kind::Expiry)
            .map(|it| (it.hash, self.key_of(it)))
    }

    #[inline]
    fn bucket(&self, hash: u64) -> usize {
        hash as usize & self.buckets.len().wrapping_sub(1)
    }

    /// Number, mark and kind of each record of a key, the newest first.
    #[inline]
    pub(in crate::store) fn history(
        &self,
        hash: u64,
        key: &[u8],
    ) -> impl Iterator<Item = (u64, Mark, Kind)> {
        let mut next = self.buckets.get(self.bucket(hash)).copied().unwrap_or(0);
        std::iter::from_fn(move || {
            while next >= self.front {
                let (number, record) = (next, self.record(next));
                next = record.previous;
                if record.hash == hash && self.key_of(record) == key {
                    return Some((number, record.mark, record.kind));
                }
            }
            None
        })
    }

    /// Whether a key has an uncommitted write.
    #[inline]
    pub(in crate::store) fn contains(&self, hash: u64, key: &[u8]) -> bool {
        !self.records.is_empty() && self.history(hash, key).next().is_some()
    }

    /// Whether a write with this mark needs no record, because an earlier one has saved an image.
    #[inline]
    pub(in crate::store) fn has_image(&self, hash: u64, key: &[u8], mark: Mark) -> bool {
        let newest = self.history(hash, key).next();
        newest.is_some_and(|(_, its_mark, kind)| its_mark == mark && kind.is_image())
    }

    /// Adds a record that begins with `entry`, whose key is in the range `key`. Returns the buffer to append the rest
    /// to.
    #[inline]
    pub(in crate::store) fn push(
        &mut self,
        kind: Kind,
        (hash, mark): (u64, Mark),
        entry: &[u8],
        key: Range<usize>,
    ) -> &mut Vec<u8> {
        if self.records.len() * 2 >= self.buckets.len() {
            self.relink((self.buckets.len() * 2).max(BUCKETS_MIN));
        }
        let (bucket, number) = (self.bucket(hash), self.numbers().end);
        self.records.push_back(Record {
            hash,
            mark,
            previous: std::mem::replace(&mut self.buckets[bucket], number),
            at: self.dropped + self.bytes.len(),
            key_at: key.start as u32,
            key_len: key.len() as u32,
            kind,
        });
        self.bytes.extend_from_slice(entry);
        &mut self.bytes
    }

    /// Gives the newest record its value.
    pub(in crate::store) fn push_long(&mut self, value: Long) {
        self.long_bytes += value.allocated();
        self.longs.push_back((self.numbers().end - 1, value));
    }

    /// Rebuilds the chains for this number of buckets, a power of two.
    #[cold]
    fn relink(&mut self, buckets: usize) {
        self.buckets = vec![0; buckets];
        for (number, record) in (self.front..).zip(&mut self.records) {
            let newest = &mut self.buckets[record.hash as usize & (buckets - 1)];
            record.previous = std::mem::replace(newest, number);
        }
    }

    /// Replaces the hash of each key.
    pub(in crate::store) fn rehash(&mut self, hash: impl Fn(&[u8]) -> u64) {
        for at in 0..self.records.len() {
            self.records[at].hash = hash(self.key_of(&self.records[at]));
        }
        self.relink(self.buckets.len());
    }

    /// A copy of a record, which shares its long value.
    pub(in crate::store) fn copy(&mut self, number: u64) -> Saved {
        let next = self.records.get((number + 1 - self.front) as usize);
        self.copy_until(
            number,
            next.map_or(self.bytes.len(), |next| next.at - self.dropped),
        )
    }

    /// A copy of a patch without what follows its entry.
    pub(in crate::store) fn copy_entry(&mut self, number: u64) -> Saved {
        let begin = self.record(number).at - self.dropped;
        self.copy_until(number, begin + Head::read(&self.bytes[begin..]).end())
    }

    fn copy_until(&mut self, number: u64, end: usize) -> Saved {
        let record = *self.record(number);
        let long = self.longs.binary_search_by_key(&number, |(of, _)| *of);
        Saved {
            kind: record.kind,
            hash: record.hash,
            bytes: self.bytes[record.at - self.dropped..end].to_vec(),
            key: record.key_at as usize..(record.key_at + record.key_len) as usize,
            long: long.ok().map(|at| self.longs[at].1.duplicate()),
        }
    }

    /// Removes the newest record, if its mark is `mark` or later.
    pub(in crate::store) fn pop(&mut self, mark: Mark) -> Option<Saved> {
        let record = *self.records.back().filter(|record| record.mark >= mark)?;
        let number = self.numbers().end - 1;
        let saved = self.copy(number);
        if let Some((_, value)) = self.longs.pop_back_if(|(of, _)| *of == number) {
            self.long_bytes -= value.allocated();
        }
        let bucket = self.bucket(record.hash);
        self.buckets[bucket] = record.previous;
        self.bytes.truncate(record.at - self.dropped);
        self.records.pop_back();
        Some(saved)
    }

    /// Drops the records up to `mark`, and passes their long values to `free`.
    pub(in crate::store) fn commit(&mut self, mark: Mark, mut free: impl FnMut(Long)) {
        let count = self.records.partition_point(|record| record.mark <= mark);
        if count == 0 {
            return;
        }
        self.histories.clear();
        self.records.drain(..count);
        self.front += count as u64;
        while let Some((_, value)) = self.longs.pop_front_if(|(of, _)| *of < self.front) {
            self.long_bytes -= value.allocated();
            free(value);
        }
        let oldest = self.records.front();
        let unused = oldest.map_or(self.bytes.len(), |oldest| oldest.at - self.dropped);
        // Each byte moves at most once on average.
        if unused * 2 >= self.bytes.len() {
            self.bytes.drain(..unused);
            self.dropped += unused;
        }
    }

    /// Notes that a spill with ids from this one on has taken chunks of a key that may have records.
    pub(in crate::store) fn note_spill(&mut self, first_id: ValueId) {
        let settled = self.early_spills.len() - self.unsettled_spills().count();
        self.early_spills.drain(..settled);
        if let Some(&Record { mark, .. }) = self.records.back() {
            self.early_spills.push_back(EarlySpill { mark, first_id });
        }
    }

    fn unsettled_spills(&self) -> impl Iterator<Item = &EarlySpill> {
        let oldest = self.records.front().map_or(Mark::MAX, |it| it.mark);
        self.early_spills
            .iter()
            .skip_while(move |it| it.mark < oldest)
    }

    /// The least id that a key may have although its committed state lacks it.
    pub(in crate::store) fn first_uncommitted_id(&self) -> Option<ValueId> {
        self.unsettled_spills().next().map(|it| it.first_id)
    }

    /// Frees the memory of a burst of writes, if all are committed.
    pub(in crate::store) fn shrink(&mut self) {
        let is_large = self.records.capacity() > KEPT_RECORDS_MAX
            || self.bytes.capacity() > KEPT_RECORDS_MAX * 64;
        if self.records.is_empty() && is_large {
            *self = UndoLog::default();
        }
    }
}
