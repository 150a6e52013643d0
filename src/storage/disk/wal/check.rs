//! Verifies each segment on its own, so that damage in one does not hide the contents of the others. Encrypted segments
//! whose key is missing are verified by their checksums.
//!
//! [`replay`](super::replay) decides whether a log is usable; this module finds every damaged place in it. The end of a
//! segment follows from the sequence number and the chain value in the next open record, which are not encrypted.

use std::io;

use super::super::encryption::KeyLookup;
use super::super::{Damage, Disk};
use super::segment::{self, OnRecord, Segment};
use super::segment_name;

/// All segments of a log, with their headers and open records.
pub struct Log {
    segments: Vec<Entry>,
}

/// Contents of a verified segment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Checked {
    /// Id of its encryption key; 0: not encrypted.
    pub key_id: u32,
    /// True if its payloads were readable, false if only their checksums were verified.
    pub is_decrypted: bool,
    /// Sequence number of its first data record.
    pub first: u64,
    /// Sequence number after that of its last record.
    pub next: u64,
    /// Offset where its records end.
    pub end: u64,
    /// True if a torn record follows there. Only in the newest segment.
    pub is_torn: bool,
}

struct Entry {
    file: String,
    number: u64,
    bytes: u64,
    segment: Result<Segment, Damage>,
}

impl Log {
    /// Reads the headers and open records of all segments.
    ///
    /// # Errors
    /// The directory cannot be listed.
    pub fn open(disk: &dyn Disk, keys: KeyLookup<'_>) -> io::Result<Log> {
        let open = |(number, bytes)| Entry {
            file: segment_name(number),
            number,
            bytes,
            segment: Segment::open(disk, number, bytes, keys),
        };
        let segments = segment::list(disk)?.into_iter().map(open).collect();
        Ok(Log { segments })
    }

    /// Number of segments.
    pub fn len(&self) -> usize {
        self.segments.len()
    }

    /// Returns true if there is no segment.
    pub fn is_empty(&self) -> bool {
        self.segments.is_empty()
    }

    /// File name and length of the segment at this index.
    pub fn file(&self, at: usize) -> (&str, u64) {
        (&self.segments[at].file, self.segments[at].bytes)
    }

    /// Numbers of the first and the newest segment; 0 if there is none.
    pub fn numbers(&self) -> (u64, u64) {
        let number = |entry: Option<&Entry>| entry.map_or(0, |it| it.number);
        (number(self.segments.first()), number(self.segments.last()))
    }

    /// The damage if a segment is missing before the one at this index.
    pub fn missing_before(&self, at: usize) -> Option<Damage> {
        let previous = self.segments[at.checked_sub(1)?].number;
        segment::gap(previous, self.segments[at].number)
    }

    /// Reads a whole segment and passes the records that can be decrypted to `on_record`.
    ///
    /// # Errors
    /// The segment is corrupted, or `on_record` rejected a record, with the reason that it returned.
    pub fn check(
        &self,
        disk: &dyn Disk,
        at: usize,
        on_record: OnRecord<'_>,
    ) -> Result<Checked, Damage> {
        let entry = &self.segments[at];
        let segment = entry.segment.as_ref().map_err(Damage::clone)?;
        let following = self.segments.get(at + 1);
        let next = following
            .filter(|next| next.number == entry.number + 1)
            .and_then(|next| next.segment.as_ref().ok());
        let mut reader = segment.reader(disk)?;
        let is_torn = reader.read_all(next, on_record)? && following.is_none();
        Ok(Checked {
            key_id: segment.key_id,
            is_decrypted: segment.open.is_some(),
            first: segment.codec.first + 1,
            next: reader.sequence,
            end: reader.offset,
            is_torn,
        })
    }
}
