//! Reads the log from its first record to its end. Writes nothing.
//!
//! First the open records of all segments are read, which state where the previous segments end, then the records, with
//! one segment in memory at a time.

use super::super::encryption::KeyLookup;
use super::super::header::FIRST_VERSION;
use super::super::{Damage, Disk};
use super::SegmentInfo;
use super::manifest::Extent;
use super::segment::{self, OnRecord, Segment};
use crate::testing::failpoint::{self, Point};

/// Position of the bytes after the last valid record: a record that a crash has torn, or a corrupted last record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Torn {
    /// The file.
    pub file: String,
    /// Position in the file.
    pub offset: u64,
}

/// The end of the log. [`Wal::open`](super::writer::Wal::open) continues there.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct End {
    /// The segments, in order, without gaps.
    pub segments: Vec<SegmentInfo>,
    /// Sequence number of the next record.
    pub sequence: u64,
    /// The torn record at the end, if there is one.
    pub torn: Option<Torn>,
    /// Version of the format of the last segment. No earlier segment has a higher one.
    pub version: u16,
    /// Checksum of the last record.
    pub(super) chain: u32,
    /// Offset where the last segment ends.
    pub(super) offset: u64,
    /// Offset up to which the records of the last segment are known to be durable. At most `offset`.
    pub(super) confirmed: u64,
}

impl End {
    /// The extent of the log, and the offset where its newest segment ends.
    pub fn extent(&self) -> (Extent, u64) {
        let number = |segment: Option<&SegmentInfo>| segment.map_or(0, |it| it.number);
        let extent = Extent {
            first: number(self.segments.first()),
            newest: number(self.segments.last()),
            sequence: self.sequence,
        };
        (extent, self.offset)
    }
}

/// Passes every record to `on_record`, in order.
///
/// # Errors
/// A file cannot be read, needs a newer reader or is corrupted; a key or a segment is missing; or `on_record` rejected
/// a record, with the reason that it returned.
pub fn replay(
    disk: &dyn Disk,
    keys: KeyLookup<'_>,
    on_record: OnRecord<'_>,
) -> Result<End, Damage> {
    let segments = open_segments(disk, keys)?;
    let mut end = End {
        segments: segments.iter().map(info).collect(),
        sequence: 1,
        torn: None,
        version: segments.last().map_or(FIRST_VERSION, |last| last.version),
        chain: 0,
        offset: 0,
        confirmed: 0,
    };
    failpoint::reach(Point::ReplayBegun);
    for (index, segment) in segments.iter().enumerate() {
        let mut reader = segment.reader(disk)?;
        let is_torn = reader.read_all(segments.get(index + 1), on_record)?;
        end.torn = is_torn.then(|| Torn {
            file: segment.file.clone(),
            offset: reader.offset,
        });
        end.sequence = reader.sequence;
        end.chain = reader.chain;
        end.offset = reader.offset;
        end.confirmed = reader.confirmed();
        failpoint::reach(Point::SegmentReplayed);
    }
    Ok(end)
}

/// All segments, in order.
fn open_segments(disk: &dyn Disk, keys: KeyLookup<'_>) -> Result<Vec<Segment>, Damage> {
    let listed =
        segment::list(disk).map_err(|error| Damage::unreadable("the directory", 0, &error))?;
    let mut segments: Vec<Segment> = Vec::with_capacity(listed.len());
    for (number, bytes) in listed {
        let previous = segments.last().map(|previous| previous.codec.number);
        if let Some(damage) = previous.and_then(|previous| segment::gap(previous, number)) {
            return Err(damage);
        }
        segments.push(Segment::open_with_key(disk, number, bytes, keys)?);
    }
    Ok(segments)
}

/// The errors of all segments that cannot be opened. Their records are not read.
pub fn opening_errors(disk: &dyn Disk, keys: KeyLookup<'_>) -> Vec<Damage> {
    let error = |(number, bytes)| Segment::open_with_key(disk, number, bytes, keys).err();
    match segment::list(disk) {
        Ok(listed) => listed.into_iter().filter_map(error).collect(),
        Err(error) => vec![Damage::unreadable("the directory", 0, &error)],
    }
}

fn info(segment: &Segment) -> SegmentInfo {
    SegmentInfo {
        number: segment.codec.number,
        bytes: segment.bytes,
        key_id: segment.key_id,
    }
}
