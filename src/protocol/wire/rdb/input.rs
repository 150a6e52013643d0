//! Reads the primitives of a dump: bytes, lengths and strings. Computes the checksum of all bytes.

use std::collections::BTreeMap;
use std::io::{ErrorKind, Read};

use crc::{CRC_64_REDIS, Crc, Digest, Table};

use super::error::{RdbError, UNREADABLE};
use crate::machine::allocator;
use crate::wire::request::OwnedArgs;

/// The buffer grows with what was read: most payloads of RESTORE are short.
const BUFFER_BYTES_MIN: u64 = 512;
const BUFFER_BYTES_MAX: u64 = 256 * 1024;
/// Minimum length of a match in LZF.
const LZF_MATCH_MIN: usize = 2;
/// Three bytes of LZF stand for at most 264.
const LZF_RATIO_MAX: u64 = 88;
const INVALID_LZF: &str = "invalid compressed string";
/// The most memory that an uncompressed byte takes once it is decoded: two bytes can be one element.
pub(super) const DECODED_RATIO_MAX: usize = 16;

/// CRC-64 with the reflected Jones polynomial, as in Redis.
pub(super) static CRC64: Crc<u64, Table<16>> = Crc::<u64, Table<16>>::new(&CRC_64_REDIS);

/// The checksum of these bytes.
pub(super) fn crc64(bytes: &[u8]) -> u64 {
    CRC64.checksum(bytes)
}

/// A decoded length field.
enum Length {
    Bytes(u64),
    /// A string in a special encoding, by its number.
    Encoded(u8),
}

/// The bytes of a dump.
pub(super) struct Input<R> {
    source: R,
    buffer: Vec<u8>,
    /// Position of the next byte in the buffer.
    at: usize,
    /// The buffer is included in the digest up to this position.
    summed: usize,
    digest: Digest<'static, u64, Table<16>>,
    /// Offset of the buffer in the dump.
    begin: u64,
    /// Whether the values of the module type with a name are read instead of skipped.
    pub(super) is_module_wanted: fn(&str) -> bool,
    /// The field names of the [templates](super::template) that were read, by their ids.
    pub(super) templates: BTreeMap<u64, OwnedArgs>,
    /// The limit on the memory of a payload. A dump has none.
    pub(super) allowance: Option<Allowance>,
}

/// Limits the memory of a value that is being decoded.
pub(super) struct Allowance {
    /// Whether the process can spare so many further bytes.
    may_take: fn(usize) -> bool,
    /// The bytes that the process had allocated before the value.
    requested_before: usize,
    /// The bytes of the value for which no further question is needed.
    granted: usize,
    /// The length of the payload, which no string exceeds.
    payload_bytes: u64,
    pub(super) is_exceeded: bool,
}

impl Allowance {
    pub(super) fn new(may_take: fn(usize) -> bool, payload_bytes: usize) -> Allowance {
        Allowance {
            may_take,
            requested_before: allocator::requested_bytes(),
            granted: 0,
            payload_bytes: payload_bytes as u64,
            is_exceeded: false,
        }
    }
}

impl<R: Read> Input<R> {
    pub(super) fn new(source: R) -> Input<R> {
        Input {
            source,
            buffer: Vec::new(),
            at: 0,
            summed: 0,
            digest: CRC64.digest(),
            begin: 0,
            is_module_wanted: |_| false,
            templates: BTreeMap::new(),
            allowance: None,
        }
    }

    /// Asks for the memory of the next step, which adds at most so many bytes to the value.
    pub(super) fn reserve(&mut self, bytes: usize) -> Result<(), RdbError> {
        let Some(allowance) = &mut self.allowance else {
            return Ok(());
        };
        let taken = allocator::requested_bytes().saturating_sub(allowance.requested_before);
        if taken + bytes <= allowance.granted {
            return Ok(());
        }
        // A question may be slow, so it covers many short steps. Any of them may double the vectors of the value.
        let ahead = taken / 8;
        if (allowance.may_take)(bytes + 2 * (taken + ahead)) {
            allowance.granted = taken + ahead + bytes;
            return Ok(());
        }
        allowance.is_exceeded = true;
        Err(self.error("the value exceeds the memory"))
    }

    pub(super) fn offset(&self) -> u64 {
        self.begin + self.at as u64
    }

    pub(super) fn error(&self, reason: impl Into<String>) -> RdbError {
        RdbError {
            offset: self.offset(),
            reason: reason.into(),
        }
    }

    /// Returns the checksum of all bytes read so far.
    pub(super) fn checksum(&mut self) -> u64 {
        self.update_digest();
        self.digest.clone().finalize()
    }

    fn update_digest(&mut self) {
        self.digest.update(&self.buffer[self.summed..self.at]);
        self.summed = self.at;
    }

    /// Refills an empty buffer. Returns whether the file has ended.
    pub(super) fn is_at_end(&mut self) -> Result<bool, RdbError> {
        if self.at < self.buffer.len() {
            return Ok(false);
        }
        self.update_digest();
        self.begin += self.at as u64;
        (self.at, self.summed) = (0, 0);
        let len = self.begin.clamp(BUFFER_BYTES_MIN, BUFFER_BYTES_MAX);
        self.buffer.resize(len as usize, 0);
        let read = loop {
            match self.source.read(&mut self.buffer) {
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                read => break read,
            }
        };
        self.buffer.truncate(*read.as_ref().unwrap_or(&0));
        match read {
            Ok(0) => Ok(true),
            Ok(count) => self.reserve(DECODED_RATIO_MAX * count).map(|()| false),
            Err(error) => Err(self.error(format!("{UNREADABLE}: {error}"))),
        }
    }

    /// Returns the next bytes: at least one, and at most `most`.
    fn piece(&mut self, most: u64) -> Result<&[u8], RdbError> {
        if self.is_at_end()? {
            return Err(self.error("the file ends here, but is incomplete"));
        }
        let from = self.at;
        let ready = self.buffer.len() - from;
        self.at += usize::try_from(most).map_or(ready, |most| most.min(ready));
        Ok(&self.buffer[from..self.at])
    }

    pub(super) fn byte(&mut self) -> Result<u8, RdbError> {
        Ok(self.piece(1)?[0])
    }

    pub(super) fn array<const N: usize>(&mut self) -> Result<[u8; N], RdbError> {
        let mut array = [0; N];
        for byte in &mut array {
            *byte = self.byte()?;
        }
        Ok(array)
    }

    pub(super) fn skip(&mut self, count: u64) -> Result<(), RdbError> {
        let mut missing = count;
        while missing > 0 {
            missing -= self.piece(missing)?.len() as u64;
        }
        Ok(())
    }

    /// Reads `count` bytes. Memory is allocated only for bytes that exist.
    pub(super) fn bytes(&mut self, count: u64) -> Result<Vec<u8>, RdbError> {
        let payload_bytes = self.allowance.as_ref().map_or(0, |it| it.payload_bytes);
        if !(BUFFER_BYTES_MAX..payload_bytes).contains(&count) {
            return self.append_bytes(Vec::new(), count);
        }
        // A long string is allocated once, and the caller may copy it.
        self.reserve(2 * count as usize)?;
        let allowance = self.allowance.take();
        let bytes = self.append_bytes(Vec::with_capacity(count as usize), count);
        self.allowance = allowance;
        bytes
    }

    fn append_bytes(&mut self, mut bytes: Vec<u8>, count: u64) -> Result<Vec<u8>, RdbError> {
        let mut missing = count;
        while missing > 0 {
            let piece = self.piece(missing)?;
            bytes.extend_from_slice(piece);
            missing -= piece.len() as u64;
        }
        Ok(bytes)
    }

    fn length_or_encoding(&mut self) -> Result<Length, RdbError> {
        let first = self.byte()?;
        let low = first & 0x3f;
        Ok(match (first >> 6, low) {
            (0, _) => Length::Bytes(u64::from(low)),
            (1, _) => Length::Bytes(u64::from(low) << 8 | u64::from(self.byte()?)),
            (2, 0) => Length::Bytes(u64::from(u32::from_be_bytes(self.array()?))),
            (2, 1) => Length::Bytes(u64::from_be_bytes(self.array()?)),
            (2, _) => return Err(self.error("invalid length")),
            _ => Length::Encoded(low),
        })
    }

    /// Reads a length or another number.
    pub(super) fn length(&mut self) -> Result<u64, RdbError> {
        match self.length_or_encoding()? {
            Length::Bytes(length) => Ok(length),
            Length::Encoded(_) => Err(self.error("expected a number, found an encoded string")),
        }
    }

    pub(super) fn string(&mut self) -> Result<Vec<u8>, RdbError> {
        match self.length_or_encoding()? {
            Length::Bytes(length) => self.bytes(length),
            Length::Encoded(0) => Ok(decimal(i8::from_le_bytes(self.array()?).into())),
            Length::Encoded(1) => Ok(decimal(i16::from_le_bytes(self.array()?).into())),
            Length::Encoded(2) => Ok(decimal(i32::from_le_bytes(self.array()?))),
            Length::Encoded(3) => {
                let (packed_length, length) = (self.length()?, self.length()?);
                let packed = self.bytes(packed_length)?;
                if length > LZF_RATIO_MAX * packed_length {
                    return Err(self.error(INVALID_LZF));
                }
                // The caller may copy the string.
                self.reserve(2 * length as usize)?;
                unpack(&packed, length as usize).ok_or_else(|| self.error(INVALID_LZF))
            }
            Length::Encoded(_) => Err(self.error("unknown string encoding")),
        }
    }

    /// Appends the next string. Most are short and within the buffer, and need no copy of their own.
    #[inline]
    pub(super) fn push_string(&mut self, all: &mut OwnedArgs) -> Result<(), RdbError> {
        if let [len @ ..0x40, rest @ ..] = &self.buffer[self.at..]
            && let Some(text) = rest.get(..usize::from(*len))
        {
            all.push(text);
            self.at += 1 + text.len();
            return Ok(());
        }
        self.string().map(|text| all.push(&text))
    }

    pub(super) fn skip_string(&mut self) -> Result<(), RdbError> {
        self.measure_string().map(drop)
    }

    /// Skips a string, and returns its length after decompression; 0 for an integer.
    pub(super) fn measure_string(&mut self) -> Result<u64, RdbError> {
        match self.length_or_encoding()? {
            Length::Bytes(length) => self.skip(length).map(|()| length),
            Length::Encoded(number @ 0..=2) => self.skip(1 << number).map(|()| 0),
            Length::Encoded(3) => {
                let packed_length = self.length()?;
                let length = self.length()?;
                self.skip(packed_length).map(|()| length)
            }
            Length::Encoded(_) => Err(self.error("unknown string encoding")),
        }
    }
}

fn decimal(number: i32) -> Vec<u8> {
    number.to_string().into_bytes()
}

/// Decompresses LZF. Returns `None` unless the result has `length` bytes.
///
/// ```text
///   000nnnnn  n+1 literal bytes
///   lllddddd (l=7: length byte) d    copies l+2 bytes from d+1 bytes before; they may overlap with the copy
/// ```
fn unpack(packed: &[u8], length: usize) -> Option<Vec<u8>> {
    let mut out = Vec::with_capacity(length);
    let mut rest = packed.iter();
    while let Some(&first) = rest.next() {
        if first < 32 {
            let (literal, after) = rest.as_slice().split_at_checked(usize::from(first) + 1)?;
            if out.len() + literal.len() > length {
                return None;
            }
            out.extend_from_slice(literal);
            rest = after.iter();
        } else {
            let mut count = usize::from(first >> 5) + LZF_MATCH_MIN;
            if first >> 5 == 7 {
                count += usize::from(*rest.next()?);
            }
            let back = (usize::from(first & 0x1f) << 8 | usize::from(*rest.next()?)) + 1;
            let from = out.len().checked_sub(back)?;
            if out.len() + count > length {
                return None;
            }
            for at in from..from + count {
                out.push(out[at]);
            }
        }
    }
    (out.len() == length).then_some(out)
}
