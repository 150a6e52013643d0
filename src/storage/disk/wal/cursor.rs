//! Reads the records of a log that is in use, a few at a time.
//!
//! Unlike [`replay`](super::replay), it does not tell damage from the end of a segment: it continues with the next one.
//! Its caller notices what is missing.

use bytes::Bytes;

use super::super::encryption::KeyLookup;
use super::super::{Damage, Disk};
use super::record::{self, ALIGN_BYTES, HEAD_BYTES, Head, Kind};
use super::segment::{self, Segment};

/// How much one call reads.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// As a rule.
    pub bytes: usize,
    /// For one long record. A longer one is skipped.
    pub record_bytes_max: usize,
}

/// The place of the next record in a segment.
struct Place {
    segment: Segment,
    offset: u64,
    sequence: u64,
    chain: u32,
}

/// A position in the log.
pub struct Cursor {
    /// `None`: between two segments.
    place: Option<Place>,
    /// The lowest number of a segment that follows.
    next_segment: u64,
}

impl Cursor {
    /// At the beginning of a segment.
    pub fn new(segment: u64) -> Cursor {
        Cursor {
            place: None,
            next_segment: segment,
        }
    }

    /// The payloads of the next records, which may be none. `None`: the log ends here.
    ///
    /// # Errors
    /// A segment cannot be read or decrypted, or was just removed. The next call continues behind it.
    pub fn read(
        &mut self,
        disk: &dyn Disk,
        keys: KeyLookup<'_>,
        limits: Limits,
    ) -> Result<Option<Vec<Bytes>>, Damage> {
        let mut place = match self.place.take() {
            Some(place) => place,
            None => {
                let mut listed = segment::list(disk).into_iter().flatten();
                let Some((number, bytes)) = listed.find(|it| it.0 >= self.next_segment) else {
                    return Ok(None);
                };
                self.next_segment = number + 1;
                Place::first(Segment::open_with_key(disk, number, bytes, keys)?)
            }
        };
        let payloads = place.read(disk, limits)?;
        self.place = payloads.is_some().then_some(place);
        Ok(Some(payloads.unwrap_or_default()))
    }
}

impl Place {
    /// That of the first data record.
    fn first(segment: Segment) -> Place {
        Place {
            offset: record::first_offset(segment.key_id != 0),
            sequence: segment.codec.first + 1,
            chain: segment.checksum,
            segment,
        }
    }

    fn read_bytes(&self, disk: &dyn Disk, length: usize) -> Result<Vec<u8>, Damage> {
        let (file, mut bytes) = (&self.segment.file, vec![0; length]);
        let read = disk.read(file, self.offset, &mut bytes);
        bytes.truncate(read.map_err(|error| Damage::unreadable(file, self.offset, &error))?);
        Ok(bytes)
    }

    fn continues(&self, head: &Head) -> bool {
        (head.kind, head.sequence, head.chain) == (Kind::Data, self.sequence, self.chain)
    }

    /// Moves past a record with this checksum. Returns its length.
    fn pass(&mut self, head: &Head, checksum: u32) -> usize {
        let length = (HEAD_BYTES + head.length as usize).next_multiple_of(ALIGN_BYTES);
        (self.sequence, self.chain) = (self.sequence + 1, checksum);
        self.offset += length as u64;
        length
    }

    /// `None`: no valid record follows.
    fn read(&mut self, disk: &dyn Disk, limits: Limits) -> Result<Option<Vec<Bytes>>, Damage> {
        let mut bytes = self.read_bytes(disk, limits.bytes.max(HEAD_BYTES))?;
        let first = Head::decode(&bytes, self.segment.codec.seed).filter(|it| self.continues(it));
        let (Some(first), Some(&checksum)) = (first, bytes.first_chunk()) else {
            return Ok(None);
        };
        let length = HEAD_BYTES + first.length as usize;
        if length > bytes.len().max(limits.record_bytes_max) {
            self.pass(&first, u32::from_le_bytes(checksum));
            return Ok(Some(Vec::new()));
        } else if length > bytes.len() {
            bytes = self.read_bytes(disk, length)?;
        }
        let (mut at, mut ranges) = (0, Vec::new());
        while let Some((head, checksum)) = self.segment.codec.decode(&bytes, at as u64)
            && self.continues(&head)
            && let Some(payload) = self.segment.codec.payload(&mut bytes, at as u64, &head)
        {
            ranges.push(at + HEAD_BYTES..at + HEAD_BYTES + payload.len());
            at += self.pass(&head, checksum);
        }
        let bytes = Bytes::from(bytes);
        let payloads: Vec<Bytes> = ranges.into_iter().map(|it| bytes.slice(it)).collect();
        Ok(Some(payloads).filter(|it| !it.is_empty()))
    }
}
