//! The write-ahead log: one for all shards, a sequence of segment files with opaque payloads.
//!
//! ```text
//!  wal-…04                          wal-…05                                  spare-…02
//!  [header|open|rec|rec|rec|dead]   [header|open|rec|rec|rec|0 ···········]  [ zeros or old bytes ········ ]
//!                          ▲           │                     ▲ the end         preallocated; renamed to wal-…06
//!                          └───────────┘ "04 ends here, with this chain"       when its first records are durable
//! ```
//!
//! A segment file begins with the [`header`](super::header). Records follow, each at a multiple of 8 bytes:
//!
//! ```text
//!  0  4  CRC32C of bytes 4..40, seeded with the checksum of the segment's header
//!  4  4  CRC32C of the payload as stored
//!  8  4  length of the payload as stored
//! 12  4  chain: bytes 0..4 of the previous record, across segments; 0 in the very first
//! 16  8  sequence number: 1, 2, 3 …, across segments
//! 24  8  synced: all records below this sequence number were durable when this record was written
//! 32  1  kind: 1 open, 2 data
//! 33  7  zeros
//! 40  n  the payload; zeros up to the next multiple of 8, and 8 more zeros where the next record will begin
//! ```
//!
//! The first record of a segment is its open record. Its payload has 8 bytes each for: number of the previous segment
//! (0: none), offset where that segment ends, length of this file. In an encrypted segment each payload is encrypted
//! ([`encryption`](super::encryption)) with its index in the segment as number (the open record is 0) and the segment's
//! number and bytes 8..40 as context. Checksums cover the stored bytes, so that corruption can be distinguished from a
//! wrong key. Every header has a random salt, also without encryption: it makes the checksums of each segment unique,
//! so old records in a reused file are invalid, and a payload that contains records cannot be mistaken for them.
//!
//! **Writing** ([`writer`]). A segment is preallocated, as a rule by writing zeros. It is named `spare-…` until
//! its header, its open record and its first data record are durable; then it is renamed and the directory synced. So a
//! full disk is noticed during preallocation, an append is one write and one sync without metadata changes, and a file
//! called `wal-…` is valid up to its first data record, or it is corrupted. Every process starts a segment of its own
//! after the end that [`replay`] found; bytes of the previous segment after the stated end are dead. Segments that are
//! no longer needed are reused, the lowest first and one at a time, so that numbers never have gaps.
//!
//! **Torn or corrupted.** After a crash the log may end with unsynced records in any state. An invalid record is the
//! end of the log unless a later record shows that it was durable. An invalid record before a stated end, or with a
//! sequence number below the `synced` of a later record, was durable: that is corruption, and the log is rejected
//! ("Protocol-Aware Recovery for Consensus-Based Storage", FAST 2018, on why the two must be distinguished). For the
//! very last record this is impossible, which [`replay::End::torn`] reports. An empty payload is valid: such a record
//! confirms the one before it. Records and segments that are gone without a trace are missed by the [`manifest`] only.
//!
//! **Invariants.** Segment numbers have no gaps; the newest segment is never removed. No number is used for two
//! different plaintexts under one salt. A record that was rejected for lack of space never appears later. Replayed
//! records that no later record confirms are written and synced again before new ones follow: after a failed sync in an
//! earlier process they may exist in memory only ("Can Applications Recover from fsync Failures?", ATC 2020).
//!
//! Deliberately absent: repair (a replicated node recovers from its peers), records that span segments, compression.

pub mod check;
pub mod cursor;
pub mod manifest;
pub mod preallocated;
mod record;
pub mod replay;
mod segment;
pub mod writer;

use std::io;

use super::encryption::KEY_BYTES;

/// Largest payload of a record.
pub const PAYLOAD_BYTES_MAX: usize = 1 << 30;
/// Default length of a segment.
pub const SEGMENT_BYTES: u64 = 16 << 20;

/// Largest valid number of a segment or a record.
const NUMBER_MAX: u64 = 1 << 62;

/// The key that encrypts new segments.
#[derive(Clone)]
pub struct ActiveKey {
    /// Its id in the keyring, never 0.
    pub id: u32,
    /// The key itself.
    pub secret: [u8; KEY_BYTES],
}

/// A segment on the disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SegmentInfo {
    /// Its number.
    pub number: u64,
    /// Length of its file.
    pub bytes: u64,
    /// Id of its encryption key; 0: not encrypted.
    pub key_id: u32,
}

/// A data record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Record<'p> {
    /// Number of its segment.
    pub segment: u64,
    /// Its position in the segment's file.
    pub offset: u64,
    /// Its sequence number.
    pub sequence: u64,
    /// The appended bytes.
    pub payload: &'p [u8],
}

/// Returns true if an operation failed for lack of space. It may succeed later.
pub fn is_full(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
    )
}

/// File name of a segment.
pub fn segment_name(number: u64) -> String {
    format!("wal-{number:016x}")
}

/// The number in the file name of a segment.
pub fn segment_number(name: &str) -> Option<u64> {
    number_in(name, "wal-")
}

/// The number in a file name with this prefix.
fn number_in(name: &str, prefix: &str) -> Option<u64> {
    let digits = name.strip_prefix(prefix)?;
    let number = u64::from_str_radix(digits, 16).ok()?;
    (format!("{number:016x}") == digits).then_some(number)
}
