//! One entry as bytes in a slot of the heap.
//!
//! ```text
//! +-------+-------------+---------+--------------+-----------+-----+---------+
//! | flags | last access | key len | value len    | expiry    | key | value   |
//! | u8    | u24         | varint  | varint       | u64, may  |     | unless  |
//! |       |             |         | or slab slot | be absent |     | outside |
//! +-------+-------------+---------+--------------+-----------+-----+---------+
//! flags: bits 0..=1 and 5..=7 the code of the encoding, bit 2 expiry field present, bit 3 value outside
//! ```
//!
//! Integers are little-endian, varints LEB128. With key and value under 128 bytes, the header takes six bytes. The
//! expiry field stays when an expiry is removed and then contains [`NEVER`], so that a key whose expiry is set
//! repeatedly is rewritten in place. A value longer than [`INLINE_BYTES_MAX`] is outside: the entry then has its slot
//! in the heap's slab instead of a length. If the value is [cold](crate::store::cold), the entry has its stub inline,
//! and the length has the bit [`STUB`].
//!
//! [`usage`](super::usage) gives the record of the last access its meaning.
//!
//! Not here: checksums and versions. These bytes never leave the process.

use crate::command::binary::Coded;
use crate::command::op::Encoding;

/// Values up to this length follow their key. Longer ones have their own allocation, so that appending to them takes
/// amortised constant time and they are not copied with their entry.
pub(in crate::store) const INLINE_BYTES_MAX: usize = 512;
/// The expiry field of an entry that has the field but no expiry.
pub(in crate::store) const NEVER: u64 = u64::MAX;

/// The bit of the length of an inline value that is a stub. No such length reaches it.
const STUB: usize = 1 << 10;
const _: () = assert!(INLINE_BYTES_MAX < STUB);

const FORM: u8 = 0b11;
const ENCODING: u8 = 0b1110_0011;
const EXPIRY: u8 = 0b100;
const OUTSIDE: u8 = 0b1000;
const EXPIRY_BYTES: usize = 8;
/// Position of the first varint.
const KEY_LEN_AT: usize = 4;

/// An entry's header, decoded; positions are in the entry.
#[derive(Clone, Copy)]
pub(in crate::store) struct Head {
    flags: u8,
    key_at: usize,
    key_len: usize,
    /// Length of the inline value with the bit [`STUB`], or slab slot of the outside one.
    value: usize,
}

/// The properties in a header, without lengths.
#[derive(Clone, Copy)]
pub(in crate::store) struct Label {
    pub(in crate::store) encoding: Encoding,
    /// The content of the expiry field ([`NEVER`] without an expiry), `None` without a field.
    pub(in crate::store) expiry: Option<u64>,
    /// The record of the last access.
    pub(in crate::store) access: u32,
}

/// The place of the value.
#[derive(Clone, Copy)]
pub(in crate::store) enum Body<'a> {
    /// After the key.
    Inline(&'a [u8]),
    /// In this slot of the heap's slab.
    Outside(usize),
    /// On disk. This stub follows the key.
    Cold(&'a [u8]),
}

impl Body<'_> {
    fn number(self) -> usize {
        match self {
            Body::Inline(value) => value.len(),
            Body::Outside(place) => place,
            Body::Cold(stub) => stub.len() | STUB,
        }
    }
}

impl Head {
    /// Decodes the header of the entry at the start of `bytes`.
    #[inline(always)]
    pub(in crate::store) fn read(bytes: &[u8]) -> Head {
        let flags = bytes[0];
        let (key_len, next) = varint(bytes, KEY_LEN_AT);
        let (value, next) = varint(bytes, next);
        let expiry_bytes = if flags & EXPIRY == 0 { 0 } else { EXPIRY_BYTES };
        Head {
            flags,
            key_at: next + expiry_bytes,
            key_len,
            value,
        }
    }

    #[inline]
    pub(in crate::store) fn key<'a>(&self, bytes: &'a [u8]) -> &'a [u8] {
        &bytes[self.key_at..][..self.key_len]
    }

    /// Position of the key in the entry.
    #[inline]
    pub(in crate::store) fn key_range(&self) -> std::ops::Range<usize> {
        self.key_at..self.value_at()
    }

    /// The slab slot of an outside value.
    #[inline]
    pub(in crate::store) fn outside(&self) -> Option<usize> {
        (self.flags & OUTSIDE != 0).then_some(self.value)
    }

    /// Whether the value is cold.
    #[inline]
    pub(in crate::store) fn is_stub(&self) -> bool {
        self.value & STUB != 0 && self.flags & OUTSIDE == 0
    }

    /// The place of the value, for another entry with the same one.
    pub(in crate::store) fn body<'a>(&self, bytes: &'a [u8]) -> Body<'a> {
        match self.outside() {
            Some(place) => Body::Outside(place),
            None if self.is_stub() => Body::Cold(self.inline(bytes)),
            None => Body::Inline(self.inline(bytes)),
        }
    }

    /// The inline value or the stub; empty if the value is outside.
    #[inline]
    pub(in crate::store) fn inline<'a>(&self, bytes: &'a [u8]) -> &'a [u8] {
        &bytes[self.value_at()..self.end()]
    }

    #[inline]
    pub(in crate::store) fn inline_mut<'a>(&self, bytes: &'a mut [u8]) -> &'a mut [u8] {
        &mut bytes[self.value_at()..self.end()]
    }

    #[inline]
    fn value_at(&self) -> usize {
        self.key_at + self.key_len
    }

    /// Length of the entry in bytes.
    #[inline]
    pub(in crate::store) fn end(&self) -> usize {
        self.value_at()
            + if self.flags & OUTSIDE == 0 {
                self.value & !STUB
            } else {
                0
            }
    }

    pub(in crate::store) fn has_expiry_field(&self) -> bool {
        self.flags & EXPIRY != 0
    }

    /// The time at which the entry expires.
    #[inline]
    pub(in crate::store) fn expiry(&self, bytes: &[u8]) -> Option<u64> {
        self.expiry_field(bytes).filter(|&at_ms| at_ms != NEVER)
    }

    #[inline]
    fn expiry_field(&self, bytes: &[u8]) -> Option<u64> {
        if self.flags & EXPIRY == 0 {
            return None;
        }
        let field = bytes[..self.key_at].last_chunk();
        field.map(|field| u64::from_le_bytes(*field))
    }

    /// Writes the expiry field, which must exist.
    pub(in crate::store) fn write_expiry(&self, bytes: &mut [u8], at_ms: u64) {
        assert!(self.has_expiry_field());
        bytes[self.key_at - EXPIRY_BYTES..self.key_at].copy_from_slice(&at_ms.to_le_bytes());
    }

    #[inline]
    pub(in crate::store) fn encoding(&self) -> Encoding {
        encoding_of(self.flags)
    }

    #[inline]
    pub(in crate::store) fn write_encoding(&self, bytes: &mut [u8], encoding: Encoding) {
        bytes[0] = self.flags & !ENCODING | encoding_bits(encoding);
    }

    /// The properties of this entry, for another one like it.
    pub(in crate::store) fn label(&self, bytes: &[u8]) -> Label {
        Label {
            encoding: self.encoding(),
            expiry: self.expiry_field(bytes),
            access: access(bytes),
        }
    }
}

/// The encoding of the entry at the start of `bytes`.
#[inline(always)]
pub(in crate::store) fn encoding(bytes: &[u8]) -> Encoding {
    encoding_of(bytes[0])
}

#[inline]
fn encoding_of(flags: u8) -> Encoding {
    match flags & ENCODING {
        0 => Encoding::Plain,
        bits => Encoding::of(bits >> 5 << 3 | bits & FORM).unwrap_or(Encoding::Raw),
    }
}

/// Whether the entry at the start of `bytes` or a field in it may ever expire.
#[inline]
pub(in crate::store) fn may_expire(bytes: &[u8]) -> bool {
    bytes[0] & EXPIRY != 0 || encoding(bytes).has_expiring_fields()
}

/// The record of the last access of the entry at the start of `bytes`, 24 bits.
#[inline]
pub(in crate::store) fn access(bytes: &[u8]) -> u32 {
    u32::from_le_bytes([bytes[1], bytes[2], bytes[3], 0])
}

/// Records an access of the entry at the start of `bytes`. Does not write if the record is the same.
#[inline]
pub(in crate::store) fn write_access(bytes: &mut [u8], access: u32) {
    let access = access.to_le_bytes();
    if bytes[1..4] != access[..3] {
        bytes[1..4].copy_from_slice(&access[..3]);
    }
}

/// Length in bytes of an entry with these parts.
#[inline]
pub(in crate::store) fn len(label: Label, key: &[u8], body: Body<'_>) -> usize {
    let expiry = if label.expiry.is_some() {
        EXPIRY_BYTES
    } else {
        0
    };
    let inline = match body {
        Body::Inline(value) | Body::Cold(value) => value.len(),
        Body::Outside(_) => 0,
    };
    KEY_LEN_AT + varint_len(key.len()) + varint_len(body.number()) + expiry + key.len() + inline
}

/// Writes an entry at the start of `bytes`, which are long enough.
#[inline]
pub(in crate::store) fn write(bytes: &mut [u8], label: Label, key: &[u8], body: Body<'_>) {
    let expiry_flag = if label.expiry.is_some() { EXPIRY } else { 0 };
    let outside_flag = if matches!(body, Body::Outside(_)) {
        OUTSIDE
    } else {
        0
    };
    bytes[0] = encoding_bits(label.encoding) | expiry_flag | outside_flag;
    bytes[1..4].copy_from_slice(&label.access.to_le_bytes()[..3]);
    let mut at = write_varint(bytes, KEY_LEN_AT, key.len());
    at = write_varint(bytes, at, body.number());
    if let Some(at_ms) = label.expiry {
        bytes[at..at + EXPIRY_BYTES].copy_from_slice(&at_ms.to_le_bytes());
        at += EXPIRY_BYTES;
    }
    bytes[at..at + key.len()].copy_from_slice(key);
    if let Body::Inline(value) | Body::Cold(value) = body {
        let at = at + key.len();
        bytes[at..at + value.len()].copy_from_slice(value);
    }
}

fn encoding_bits(encoding: Encoding) -> u8 {
    encoding.code() & FORM | encoding.code() >> 3 << 5
}

/// The number at `at`, and the position after it.
#[inline]
pub(in crate::store) fn varint(bytes: &[u8], at: usize) -> (usize, usize) {
    let first = bytes[at];
    if first < 0x80 {
        return (usize::from(first), at + 1);
    }
    long_varint(bytes, at)
}

fn long_varint(bytes: &[u8], mut at: usize) -> (usize, usize) {
    let (mut value, mut shift) = (0, 0);
    loop {
        let byte = bytes[at];
        value |= usize::from(byte & 0x7f) << shift;
        at += 1;
        shift += 7;
        if byte < 0x80 {
            return (value, at);
        }
    }
}

#[inline]
pub(in crate::store) fn varint_len(value: usize) -> usize {
    let bits = usize::BITS - (value | 1).leading_zeros();
    bits.div_ceil(7) as usize
}

/// Writes a number at `at` and returns the position after it.
#[inline]
pub(in crate::store) fn write_varint(bytes: &mut [u8], mut at: usize, mut value: usize) -> usize {
    while value >= 0x80 {
        bytes[at] = (value & 0x7f) as u8 | 0x80;
        value >>= 7;
        at += 1;
    }
    bytes[at] = value as u8;
    at + 1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_is_decoded_as_it_was_written() {
        let long = vec![b'v'; 512];
        let bodies = [0, 1, 127, 128, 512].map(|len| Body::Inline(&long[..len]));
        for key_len in [0, 1, 127, 128, 16_383, 16_384, 65_536] {
            let key = vec![b'k'; key_len];
            for body in bodies
                .into_iter()
                .chain([0, 300, STUB].map(Body::Outside))
                .chain([Body::Cold(b"stub")])
            {
                for expiry in [None, Some(0), Some(1 << 50), Some(NEVER)] {
                    let label = Label {
                        encoding: Encoding::Text,
                        expiry,
                        access: 0xABCDEF,
                    };
                    let len = len(label, &key, body);
                    let mut bytes = vec![0xEE; len + 3];
                    write(&mut bytes, label, &key, body);
                    assert_eq!(bytes[len..], [0xEE; 3]);
                    let head = Head::read(&bytes);
                    assert_eq!(head.end(), len);
                    assert_eq!(head.key(&bytes), key);
                    match body {
                        Body::Inline(value) => assert_eq!(head.inline(&bytes), value),
                        Body::Outside(place) => assert_eq!(head.outside(), Some(place)),
                        Body::Cold(stub) => assert_eq!(head.inline(&bytes), stub),
                    }
                    assert_eq!(head.is_stub(), matches!(body, Body::Cold(_)));
                    assert_eq!(head.expiry(&bytes), expiry.filter(|&at| at != NEVER));
                    assert_eq!(access(&bytes), 0xABCDEF);
                    assert_eq!(head.encoding(), Encoding::Text);
                    write_access(&mut bytes, 0x123456);
                    assert_eq!(access(&bytes), 0x123456);
                    head.write_encoding(&mut bytes, Encoding::Raw);
                    let head = Head::read(&bytes);
                    assert_eq!(head.end(), len);
                    assert_eq!(head.encoding(), Encoding::Raw);
                }
            }
        }
    }
}
