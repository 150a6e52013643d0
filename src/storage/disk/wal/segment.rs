//! Reads one segment: its header, its open record, then all of its records.
//!
//! Only this file decides whether bytes are a record, a torn write or corruption. Both readers use it:
//! [`replay`](super::replay) needs an intact log, [`check`](super::check) reports every damaged place.

use std::collections::VecDeque;
use std::io;

use super::super::encryption::{Cipher, KeyLookup};
use super::super::header::{HEADER_BYTES, Header, Kind as FileKind};
use super::super::{Damage, Disk};
use super::record::{self, ALIGN_BYTES, Codec, HEAD_BYTES, Head, Kind, OpenRecord};
use super::{NUMBER_MAX, Record, number_in, segment_name};

/// Callback that receives the records. Its error becomes the [`Damage`] of the record.
pub(super) type OnRecord<'r> = &'r mut dyn FnMut(&Record<'_>) -> Result<(), String>;

/// A segment whose header and open record were read.
pub(super) struct Segment {
    pub(super) file: String,
    pub(super) bytes: u64,
    pub(super) key_id: u32,
    /// Version of its format.
    pub(super) version: u16,
    pub(super) codec: Codec,
    /// Contents of the open record; `None` if the key is missing, so that no record can be decrypted.
    pub(super) open: Option<OpenRecord>,
    /// Chain value in the open record.
    chain: u32,
    /// Checksum of the open record.
    pub(super) checksum: u32,
}

/// Number and file length of every segment, in order.
pub(super) fn list(disk: &dyn Disk) -> io::Result<Vec<(u64, u64)>> {
    let files = disk.list()?;
    let segments = files
        .iter()
        .filter_map(|file| Some((number_in(&file.name, "wal-")?, file.bytes)));
    let mut segments: Vec<(u64, u64)> = segments.collect();
    segments.sort_unstable();
    Ok(segments)
}

/// The damage if a segment is missing between two that follow each other in the [`list`].
pub(super) fn gap(previous: u64, number: u64) -> Option<Damage> {
    let reason = format!("missing, although {} exists", segment_name(number));
    (previous + 1 < number).then(|| Damage::new(&segment_name(previous + 1), 0, reason))
}

fn read_file(disk: &dyn Disk, file: &str, bytes: u64) -> Result<Vec<u8>, Damage> {
    let mut buffer = vec![0; usize::try_from(bytes).unwrap_or(usize::MAX)];
    let length = disk
        .read(file, 0, &mut buffer)
        .map_err(|error| Damage::unreadable(file, 0, &error))?;
    buffer.truncate(length);
    Ok(buffer)
}

impl Segment {
    /// Reads the header and the open record of a segment whose file has `bytes`.
    pub(super) fn open(
        disk: &dyn Disk,
        number: u64,
        bytes: u64,
        keys: KeyLookup<'_>,
    ) -> Result<Segment, Damage> {
        let file = segment_name(number);
        let damage = |offset: u64, reason: &str| Damage::new(&file, offset, reason);
        let mut beginning = read_file(disk, &file, record::first_offset(true))?;
        let header = Header::decode(&beginning, FileKind::Segment, &file)?;
        if header.number != number || !(1..=NUMBER_MAX).contains(&number) {
            let reason = format!("the header belongs to segment {}", header.number);
            return Err(damage(32, &reason));
        }
        let secret = Some(header.key_id).filter(|id| *id != 0).and_then(keys);
        let mut codec = Codec {
            number,
            seed: record::seed(beginning.first_chunk().expect("the header was decoded")),
            first: 0,
            cipher: secret.map(|secret| Cipher::new(&secret, &header.salt)),
        };
        let offset = HEADER_BYTES as u64;
        let (head, checksum) = codec
            .decode(&beginning, offset)
            .filter(|(head, _)| {
                head.kind == Kind::Open && (1..=NUMBER_MAX).contains(&head.sequence)
            })
            .ok_or_else(|| damage(offset, "bad open record"))?;
        codec.first = head.sequence;
        let mut open = None;
        if header.key_id == 0 || secret.is_some() {
            let payload = codec
                .payload(&mut beginning, offset, &head)
                .ok_or_else(|| damage(offset, &wrong_key(header.key_id)).of_intact_file())?;
            let record = OpenRecord::decode(payload)
                .filter(|open| open.previous == number - 1)
                .ok_or_else(|| damage(offset, "invalid contents of the open record"))?;
            if record.bytes != bytes {
                let created = record.bytes;
                let reason = format!("the file has {bytes} bytes, but was created with {created}");
                return Err(damage(bytes.min(created), &reason));
            }
            open = Some(record);
        }
        Ok(Segment {
            bytes,
            key_id: header.key_id,
            version: header.version,
            codec,
            open,
            chain: head.chain,
            checksum,
            file,
        })
    }

    /// As [`open`](Self::open), but a missing key is an error.
    pub(super) fn open_with_key(
        disk: &dyn Disk,
        number: u64,
        bytes: u64,
        keys: KeyLookup<'_>,
    ) -> Result<Segment, Damage> {
        let segment = Segment::open(disk, number, bytes, keys)?;
        if segment.open.is_none() {
            let reason = format!("encryption key {} is missing", segment.key_id);
            return Err(Damage::new(&segment.file, 12, reason).of_intact_file());
        }
        Ok(segment)
    }

    /// A reader at the first data record.
    pub(super) fn reader(&self, disk: &dyn Disk) -> Result<Reader<'_>, Damage> {
        Ok(Reader {
            segment: self,
            bytes: read_file(disk, &self.file, self.bytes)?,
            offset: record::first_offset(self.key_id != 0),
            sequence: self.codec.first + 1,
            chain: self.checksum,
            unconfirmed: VecDeque::new(),
        })
    }
}

fn wrong_key(key_id: u32) -> String {
    format!("key {key_id} does not decrypt the record, although its checksum is correct")
}

/// Reads the records of one segment.
pub(super) struct Reader<'s> {
    segment: &'s Segment,
    bytes: Vec<u8>,
    /// Offset, sequence number and chain value of the next record.
    pub(super) offset: u64,
    pub(super) sequence: u64,
    pub(super) chain: u32,
    /// Sequence numbers and offsets of the records that no later record has confirmed to be durable.
    unconfirmed: VecDeque<(u64, u64)>,
}

impl Reader<'_> {
    /// Reads all records and passes those that can be decrypted to `on_record`. They must end where `next`, the
    /// following segment, states. Without one, returns true if the last record is followed by the remains of another.
    pub(super) fn read_all(
        &mut self,
        next: Option<&Segment>,
        on_record: OnRecord<'_>,
    ) -> Result<bool, Damage> {
        let end = next.map_or(u64::MAX, |next| next.codec.first);
        while self.sequence < end && self.read_next(on_record)? {}
        match next {
            Some(next) => self.check_end(next).map(|()| false),
            None => self.check_rest(),
        }
    }

    /// Offset up to which all records are known to be durable.
    pub(super) fn confirmed(&self) -> u64 {
        self.unconfirmed.front().map_or(self.offset, |at| at.1)
    }

    fn damage(&self, reason: impl Into<String>) -> Damage {
        Damage::new(&self.segment.file, self.offset, reason)
    }

    /// Reads the next record. Returns false if there is no valid one.
    fn read_next(&mut self, on_record: OnRecord<'_>) -> Result<bool, Damage> {
        let codec = &self.segment.codec;
        let Some((head, checksum)) = codec.decode(&self.bytes, self.offset) else {
            return Ok(false);
        };
        let expected = (Kind::Data, self.sequence, self.chain);
        if (head.kind, head.sequence, head.chain) != expected || head.synced > head.sequence {
            return Ok(false);
        }
        if self.segment.open.is_some() {
            let Some(payload) = codec.payload(&mut self.bytes, self.offset, &head) else {
                return Err(self.damage(wrong_key(self.segment.key_id)).of_intact_file());
            };
            let accepted = on_record(&Record {
                segment: codec.number,
                offset: self.offset,
                sequence: self.sequence,
                payload,
            });
            accepted.map_err(|reason| self.damage(reason))?;
        }
        while (self.unconfirmed.front()).is_some_and(|at| at.0 < head.synced) {
            self.unconfirmed.pop_front();
        }
        // The first data record is durable, or the file would not have its name.
        if self.sequence > codec.first + 1 {
            self.unconfirmed.push_back((self.sequence, self.offset));
        }
        self.offset += (HEAD_BYTES + head.length as usize).next_multiple_of(ALIGN_BYTES) as u64;
        self.sequence += 1;
        self.chain = checksum;
        Ok(true)
    }

    /// Verifies that the records end where the next segment states.
    fn check_end(&self, next: &Segment) -> Result<(), Damage> {
        let file = &next.file;
        if self.sequence < next.codec.first {
            return Err(self.damage(format!("bad record, but {file} shows that it was durable")));
        }
        let is_end = next
            .open
            .as_ref()
            .is_none_or(|open| open.previous_end == self.offset);
        if (self.sequence, self.chain) != (next.codec.first, next.chain) || !is_end {
            return Err(self.damage(format!("the records do not end here, as {file} states")));
        }
        Ok(())
    }

    /// Examines the bytes after the last valid record. Returns true if they are the remains of a torn record.
    fn check_rest(&self) -> Result<bool, Damage> {
        if self.sequence == self.segment.codec.first + 1 {
            return Err(self.damage("bad record, but it was durable before the file got its name"));
        }
        let at = usize::try_from(self.offset).unwrap_or(usize::MAX);
        let rest = self.bytes.get(at..).unwrap_or_default();
        let mut is_torn = rest.iter().take(ALIGN_BYTES).any(|byte| *byte != 0);
        for at in (0..rest.len()).step_by(ALIGN_BYTES) {
            let Some(head) = Head::decode(&rest[at..], self.segment.codec.seed) else {
                continue;
            };
            if head.synced > self.sequence {
                let later = self.offset + at as u64;
                let reason =
                    format!("bad record, but the record at byte {later} shows that it was durable");
                return Err(self.damage(reason));
            }
            is_torn = true;
        }
        Ok(is_torn)
    }
}
