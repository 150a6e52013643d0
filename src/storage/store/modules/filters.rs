//! What Bloom and cuckoo filters share: errors, and the chunks of `SCANDUMP` and `LOADCHUNK`.
//!
//! The first chunk is a header. Each other one has bytes of one sub-filter. An iterator counts the bytes of all
//! sub-filters from 1, and points after its chunk.

use std::ops::Range;

use super::key::ModuleKey;
use crate::wire::rdb::value::Part;
use crate::wire::reply::Reply;

/// The longest chunk that `SCANDUMP` returns.
const CHUNK_BYTES_MAX: usize = 16 << 20;
pub(super) const NOT_FOUND: &str = "ERR not found";
pub(super) const EXISTS: &str = "ERR item exists";
pub(super) const BAD_DATA: &str = "ERR received bad data";

/// The bytes from an iterator to the end of its sub-filter, given the bytes of each sub-filter.
pub(super) fn rest_at(
    all: impl Iterator<Item = Range<usize>>,
    position: i64,
) -> Option<Range<usize>> {
    let mut offset = usize::try_from(position).ok()?.checked_sub(1)?;
    for range in all {
        if offset < range.len() {
            return Some(range.start + offset..range.end);
        }
        offset -= range.len();
    }
    None
}

/// Replies with an iterator and its chunk.
pub(super) fn reply_pair(position: i64, chunk: Option<&[u8]>, reply: &mut Reply<'_>) {
    reply.array(2);
    reply.int(position);
    reply.bulk_or_nil(chunk);
}

/// Replies with the first chunk of the bytes after an iterator.
pub(super) fn reply_chunk(position: i64, rest: &[u8], reply: &mut Reply<'_>) {
    let chunk = &rest[..rest.len().min(CHUNK_BYTES_MAX)];
    reply_pair(position + chunk.len() as i64, Some(chunk), reply);
}

/// Writes bytes into a value, which is first padded to `len`.
pub(super) fn put(key: &mut ModuleKey<'_, '_, '_>, len: usize, at: usize, bytes: &[u8]) {
    let range = at..at + bytes.len();
    key.overwrite(len, Some(range.clone()), |all| {
        all[range].copy_from_slice(bytes);
    });
}

/// The little-endian number in at most eight bytes.
#[inline(always)]
pub(super) fn number(bytes: &[u8]) -> u64 {
    let mut word = [0; 8];
    word[..bytes.len()].copy_from_slice(bytes);
    u64::from_le_bytes(word)
}

/// Removes the first part of a dump, which must be an integer.
pub(super) fn take_integer(parts: &mut &[Part]) -> Option<u64> {
    match parts.split_off_first()? {
        Part::Integer(number) => Some(*number),
        _ => None,
    }
}
