//! Encoding of records in a segment. The format is in the documentation of the parent module.

use super::super::encryption::{Cipher, TAG_BYTES};
use super::super::header::{HEADER_BYTES, u32_at, u64_at};

/// Bytes of a record before its payload.
pub(super) const HEAD_BYTES: usize = 40;
/// Records begin at multiples of this.
pub(super) const ALIGN_BYTES: usize = 8;
/// Payload of an open record.
const OPEN_BYTES: usize = 24;

/// The kind of a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Open = 1,
    Data = 2,
}

/// The part of a record before its payload, without its checksum.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Head {
    pub(super) kind: Kind,
    /// Length of the payload as stored.
    pub(super) length: u32,
    /// CRC32C of the payload as stored.
    payload_checksum: u32,
    pub(super) chain: u32,
    pub(super) sequence: u64,
    pub(super) synced: u64,
}

impl Head {
    /// A head for [`Codec::encode`], which sets length and checksum.
    pub(super) fn new(kind: Kind, chain: u32, sequence: u64, synced: u64) -> Head {
        Head {
            kind,
            length: 0,
            payload_checksum: 0,
            chain,
            sequence,
            synced,
        }
    }

    /// The bytes of the head in a segment with this seed. The first four are the chain value of the next record.
    fn encode(&self, seed: u32) -> [u8; HEAD_BYTES] {
        let mut bytes = [0; HEAD_BYTES];
        bytes[4..8].copy_from_slice(&self.payload_checksum.to_le_bytes());
        bytes[8..12].copy_from_slice(&self.length.to_le_bytes());
        bytes[12..16].copy_from_slice(&self.chain.to_le_bytes());
        bytes[16..24].copy_from_slice(&self.sequence.to_le_bytes());
        bytes[24..32].copy_from_slice(&self.synced.to_le_bytes());
        bytes[32] = self.kind as u8;
        let checksum = crc32c::crc32c_append(seed, &bytes[4..]);
        bytes[..4].copy_from_slice(&checksum.to_le_bytes());
        bytes
    }

    /// Decodes the head at the start of `bytes`; `None` if it is not a valid head of the segment with this seed.
    pub(super) fn decode(bytes: &[u8], seed: u32) -> Option<Head> {
        let bytes = bytes.first_chunk::<HEAD_BYTES>()?;
        if u32_at(bytes, 0) != crc32c::crc32c_append(seed, &bytes[4..]) {
            return None;
        }
        let kind = match bytes[32] {
            1 => Kind::Open,
            2 => Kind::Data,
            _ => return None,
        };
        Some(Head {
            kind,
            payload_checksum: u32_at(bytes, 4),
            length: u32_at(bytes, 8),
            chain: u32_at(bytes, 12),
            sequence: u64_at(bytes, 16),
            synced: u64_at(bytes, 24),
        })
    }
}

/// Seed of the record checksums in the segment with this header: the header's own checksum.
pub(super) fn seed(header: &[u8; HEADER_BYTES]) -> u32 {
    u32_at(header, HEADER_BYTES - 4)
}

/// Context of an encrypted payload: the segment's number, and the head without its checksums.
fn context(number: u64, head: &[u8; HEAD_BYTES]) -> [u8; HEAD_BYTES] {
    let mut context = *head;
    context[..8].copy_from_slice(&number.to_le_bytes());
    context
}

pub(super) fn payload_bytes(pieces: &[&[u8]]) -> usize {
    pieces.iter().map(|it| it.len()).sum()
}

/// Bytes that a record with this payload takes in a segment.
pub(super) fn record_bytes(payload_bytes: usize, is_encrypted: bool) -> u64 {
    let tag = if is_encrypted { TAG_BYTES } else { 0 };
    (HEAD_BYTES + payload_bytes + tag).next_multiple_of(ALIGN_BYTES) as u64
}

/// Offset of the first data record of a segment.
pub(super) fn first_offset(is_encrypted: bool) -> u64 {
    HEADER_BYTES as u64 + record_bytes(OPEN_BYTES, is_encrypted)
}

/// Payload of an open record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct OpenRecord {
    /// Number of the previous segment; 0: none.
    pub(super) previous: u64,
    /// Offset where the previous segment ends.
    pub(super) previous_end: u64,
    /// Length of this segment's file.
    pub(super) bytes: u64,
}

impl OpenRecord {
    pub(super) fn encode(&self) -> [u8; OPEN_BYTES] {
        let mut bytes = [0; OPEN_BYTES];
        bytes[..8].copy_from_slice(&self.previous.to_le_bytes());
        bytes[8..16].copy_from_slice(&self.previous_end.to_le_bytes());
        bytes[16..].copy_from_slice(&self.bytes.to_le_bytes());
        bytes
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<OpenRecord> {
        (bytes.len() == OPEN_BYTES).then(|| OpenRecord {
            previous: u64_at(bytes, 0),
            previous_end: u64_at(bytes, 8),
            bytes: u64_at(bytes, 16),
        })
    }
}

/// Encodes and decodes the records of one segment.
pub(super) struct Codec {
    /// Number of the segment.
    pub(super) number: u64,
    /// Seed of the record checksums.
    pub(super) seed: u32,
    /// Sequence number of the open record.
    pub(super) first: u64,
    pub(super) cipher: Option<Cipher>,
}

impl Codec {
    /// Appends a record with padding to `into`. Returns the chain value of the next record.
    pub(super) fn encode(&self, mut head: Head, payload: &[&[u8]], into: &mut Vec<u8>) -> u32 {
        let tag = self.cipher.as_ref().map_or(0, |_| TAG_BYTES);
        head.length = u32::try_from(payload_bytes(payload) + tag).expect("payloads are limited");
        let (begin, stored) = (into.len(), into.len() + HEAD_BYTES);
        into.resize(stored, 0);
        payload.iter().for_each(|it| into.extend_from_slice(it));
        if let Some(cipher) = &self.cipher {
            let context = context(self.number, &head.encode(self.seed));
            cipher.encrypt_from(stored, head.sequence - self.first, &context, into);
        }
        head.payload_checksum = crc32c::crc32c(&into[stored..]);
        into[begin..stored].copy_from_slice(&head.encode(self.seed));
        let length = (into.len() - begin).next_multiple_of(ALIGN_BYTES);
        into.resize(begin + length, 0);
        u32_at(into, begin)
    }

    /// Head and checksum of the record at `offset` of the segment's bytes; `None` if there is no complete, valid one.
    pub(super) fn decode(&self, bytes: &[u8], offset: u64) -> Option<(Head, u32)> {
        let record = bytes.get(usize::try_from(offset).ok()?..)?;
        let head = Head::decode(record, self.seed)?;
        let payload = record.get(HEAD_BYTES..HEAD_BYTES.checked_add(head.length as usize)?)?;
        (crc32c::crc32c(payload) == head.payload_checksum).then(|| (head, u32_at(record, 0)))
    }

    /// The payload of the record that [`Codec::decode`] found at `offset`, decrypted in place if necessary; `None` if
    /// the key does not match.
    pub(super) fn payload<'b>(
        &self,
        bytes: &'b mut [u8],
        offset: u64,
        head: &Head,
    ) -> Option<&'b [u8]> {
        let record = bytes.get_mut(usize::try_from(offset).ok()?..)?;
        let (head_bytes, rest) = record.split_first_chunk_mut::<HEAD_BYTES>()?;
        let stored = rest.get_mut(..head.length as usize)?;
        match &self.cipher {
            None => Some(stored),
            Some(cipher) => {
                let number = head.sequence.checked_sub(self.first)?;
                let context = context(self.number, head_bytes);
                cipher.decrypt(number, &context, stored).map(|data| &*data)
            }
        }
    }
}
