//! Records one after the other, each as its length and its bytes: a small collection, or a leaf of a large one.

use super::cursor::Cursor;
use crate::command::operands::FIELD_EXPIRY_MARK;
use crate::store::memory::entry::{varint, varint_len, write_varint};

/// A leaf with more than one record splits when it gets longer.
pub(in crate::store) const LEAF_BYTES_MAX: usize = 2048;

/// A record in parts that follow each other.
pub(in crate::store) type Parts<'p> = &'p [&'p [u8]];

/// The records of a byte slice, in order.
#[derive(Clone, Copy)]
pub(in crate::store) struct Records<'a>(pub(in crate::store) &'a [u8]);

impl<'a> Iterator for Records<'a> {
    type Item = &'a [u8];

    #[inline]
    fn next(&mut self) -> Option<&'a [u8]> {
        if self.0.is_empty() {
            return None;
        }
        let (len, begin) = varint(self.0, 0);
        let (record, rest) = self.0[begin..].split_at(len);
        self.0 = rest;
        Some(record)
    }
}

/// Splits the record of a field into its expiry and the rest.
#[inline]
pub(in crate::store) fn split_expiry(record: &[u8]) -> (Option<u64>, &[u8]) {
    let timed = record.strip_prefix(&FIELD_EXPIRY_MARK);
    match timed.and_then(<[u8]>::split_first_chunk) {
        Some((at_ms, rest)) => (Some(u64::from_le_bytes(*at_ms)), rest),
        None => (None, record),
    }
}

/// Position of the record after the one at `at`.
#[inline]
fn after(bytes: &[u8], at: usize) -> usize {
    let (len, begin) = varint(bytes, at);
    begin + len
}

/// Position of record number `index`, or the end.
#[inline]
pub(in crate::store) fn offset(bytes: &[u8], index: usize) -> usize {
    let (mut at, mut left) = (0, index);
    while left > 0 && at < bytes.len() {
        at = after(bytes, at);
        left -= 1;
    }
    at
}

/// The first record that `is_wanted`, or the end. The search begins with record number `index`, at the position `at`.
#[inline]
pub(super) fn find<'a>(
    bytes: &'a [u8],
    (mut index, mut at): (usize, usize),
    is_wanted: impl Fn(&'a [u8]) -> bool,
) -> (Cursor, Option<&'a [u8]>) {
    while at < bytes.len() {
        let (len, begin) = varint(bytes, at);
        let record = &bytes[begin..begin + len];
        if is_wanted(record) {
            return (Cursor::new(bytes, index, at..begin + len), Some(record));
        }
        (index, at) = (index + 1, begin + len);
    }
    (Cursor::new(bytes, index, at..at), None)
}

/// Number of records.
pub(in crate::store) fn count(bytes: &[u8]) -> usize {
    let (mut at, mut count) = (0, 0);
    while at < bytes.len() {
        at = after(bytes, at);
        count += 1;
    }
    count
}

/// The value of a field, in records of fields without an expiry.
pub(in crate::store) fn field_value<'b>(bytes: &'b mut [u8], field: &[u8]) -> Option<&'b mut [u8]> {
    let mut at = 0;
    while at < bytes.len() {
        let (len, begin) = varint(bytes, at);
        let (field_len, field_at) = varint(bytes, begin);
        let value_at = field_at + field_len;
        at = begin + len;
        let other = &bytes[field_at..value_at];
        if other.last() == field.last() && other == field {
            return Some(&mut bytes[value_at..at]);
        }
    }
    None
}

/// Bytes that a record takes.
pub(in crate::store) fn len(record: Parts<'_>) -> usize {
    let len = record.iter().map(|part| part.len()).sum();
    varint_len(len) + len
}

/// Appends a record.
#[inline]
pub(in crate::store) fn push(bytes: &mut Vec<u8>, record: Parts<'_>) {
    let payload = record.iter().map(|part| part.len()).sum();
    let (at, head) = (bytes.len(), varint_len(payload));
    bytes.reserve(head + payload);
    if head == 1 {
        bytes.push(payload as u8);
    } else {
        bytes.resize(at + head, 0);
        write_varint(bytes, at, payload);
    }
    record.iter().for_each(|part| bytes.extend_from_slice(part));
}

/// Writes a record at the position `at`, in place of `old` bytes. Returns the number of its bytes.
pub(in crate::store) fn replace(
    bytes: &mut Vec<u8>,
    at: usize,
    old: usize,
    record: Parts<'_>,
) -> usize {
    let payload = record.iter().map(|part| part.len()).sum();
    let new = varint_len(payload) + payload;
    if new != old {
        resize(bytes, at, old, new);
    }
    let mut next = write_varint(bytes, at, payload);
    for part in record.iter().filter(|part| !part.is_empty()) {
        bytes[next..next + part.len()].copy_from_slice(part);
        next += part.len();
    }
    new
}

/// Gives the `old` bytes at `at` the length `new`. The capacity grows by an eighth. At either end, where more
/// records will follow, it grows by half. Beyond a full leaf, it grows as needed: unused memory would be kept.
fn resize(bytes: &mut Vec<u8>, at: usize, old: usize, new: usize) {
    let end = bytes.len();
    if new > old {
        let more = new - old;
        if bytes.capacity() - end < more {
            let growth = match (at == 0 || at == end) && end < LEAF_BYTES_MAX {
                true => (end / 2).min(LEAF_BYTES_MAX - end),
                false if end > LEAF_BYTES_MAX => 0,
                false => end / 8,
            };
            bytes.reserve_exact(more.max(growth));
        }
        bytes.resize(end + more, 0);
        bytes.copy_within(at + old..end, at + new);
    } else {
        bytes.copy_within(at + old.., at + new);
        bytes.truncate(end - (old - new));
    }
}
