//! Appends [flat](super::flat) values to a buffer.

use std::collections::BTreeMap;

use half::{bf16, f16};

use super::flat::{self, Children, Flat, Kind, POWERS, Step};
use super::number::{Number, Precision};

/// The tag, the length and the count of a short container.
const SHORT_HEAD_BYTES: usize = 3;
/// A larger float is not a short decimal: its digits would exceed the 53 bits of a double.
const DECIMAL_MAX: f64 = 1e8;
/// The names of a larger object are sorted in order to find a repeated one.
const COMPARED_NAMES_MAX: usize = 64;

fn varint(value: usize) -> impl ExactSizeIterator<Item = u8> {
    let last = (value | 1).ilog2() / 7;
    (0..last + 1).map(move |at| (value >> (7 * at)) as u8 & 0x7F | u8::from(at < last) << 7)
}

#[inline]
pub(super) fn put_varint(out: &mut Vec<u8>, mut value: usize) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

/// The bytes that `put` appends.
pub(super) fn built(put: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let mut out = Vec::new();
    put(&mut out);
    out
}

#[inline]
pub(super) fn put_flat(out: &mut Vec<u8>, value: Flat<'_>) {
    out.push(value.tag);
    if (flat::STRING..=flat::PACKED).contains(&value.tag) {
        put_varint(out, value.body.len());
    }
    out.extend_from_slice(value.body);
}

#[inline]
pub(super) fn put_string(out: &mut Vec<u8>, body: &[u8]) {
    let tag = body.len().min(flat::STRING.into()) as u8;
    put_flat(out, Flat { tag, body });
}

pub(super) fn put_boolean(out: &mut Vec<u8>, value: bool) {
    out.push(if value { flat::TRUE } else { flat::FALSE });
}

pub(super) fn put_number(out: &mut Vec<u8>, number: Number) {
    let (tag, bits) = match number {
        Number::Integer(value @ 0..) => (flat::POSITIVE, value as u64),
        Number::Integer(value) => (flat::NEGATIVE, !value as u64),
        Number::Float(value, Precision::Double) if let Some(decimal) = as_decimal(value) => decimal,
        Number::Float(value, precision) => {
            let tag = float_tag(value, precision);
            out.push(tag);
            return put_float(out, tag, value);
        }
    };
    put_bits(out, tag, bits);
}

/// Appends an integer or a short decimal. The tag lacks its width.
#[inline(always)]
pub(super) fn put_bits(out: &mut Vec<u8>, tag: u8, bits: u64) {
    let len = 8 - bits.leading_zeros() as usize / 8;
    let end = out.len() + 1 + len;
    out.push(tag + len as u8);
    // A copy of a fixed length needs no call.
    out.extend_from_slice(&bits.to_le_bytes());
    out.truncate(end);
}

/// The tag without its width, and the body, of a float with few decimal places.
fn as_decimal(value: f64) -> Option<(u8, u64)> {
    let (magnitude, places) = (value.abs(), POWERS.len() - 1);
    let digits = (magnitude * POWERS[places] + 0.5) as u64;
    (magnitude <= DECIMAL_MAX && digits as f64 / POWERS[places] == magnitude)
        .then(|| decimal(digits, places, value.is_sign_negative()))
}

/// The tag without its width, and the body, of a short decimal with so many of its digits after the point.
#[inline(always)]
pub(super) fn decimal(mut digits: u64, mut places: usize, is_negative: bool) -> (u8, u64) {
    while places > 0 && digits.is_multiple_of(10) {
        (digits, places) = (digits / 10, places - 1);
    }
    (
        flat::DECIMAL + 8 * places as u8,
        digits << 1 | u64::from(is_negative),
    )
}

fn float_tag(value: f64, precision: Precision) -> u8 {
    match precision {
        Precision::Double if f64::from(value as f32) == value => flat::NARROW,
        Precision::Double => flat::DOUBLE,
        Precision::Single => flat::SINGLE,
        Precision::Half => flat::HALF,
        Precision::Brain => flat::BRAIN,
    }
}

/// Appends the body of a float.
fn put_float(out: &mut Vec<u8>, tag: u8, value: f64) {
    match tag {
        flat::DOUBLE => out.extend(value.to_le_bytes()),
        flat::HALF => out.extend(f16::from_f64(value).to_le_bytes()),
        flat::BRAIN => out.extend(bf16::from_f64(value).to_le_bytes()),
        _ => out.extend((value as f32).to_le_bytes()),
    }
}

/// The tag and the bodies of these elements as a packed array, if they are floats and that is shorter.
fn packed(elements: &[u8], count: usize) -> Option<Vec<u8>> {
    let floats = Children::of_values(elements).map(|(_, it)| match it.kind() {
        Kind::Number(Number::Float(value, precision)) => Some((float_tag(value, precision), value)),
        _ => None,
    });
    let (mut tag, _) = floats.clone().next()??;
    for float in floats.clone() {
        tag = match (tag, float?.0) {
            (one, other) if one == other => one,
            (flat::DOUBLE, flat::NARROW) | (flat::NARROW, flat::DOUBLE) => flat::DOUBLE,
            _ => return None,
        };
    }
    let len = 1 + count * flat::width(tag)?;
    (len < elements.len()).then(|| {
        let mut out = Vec::with_capacity(len);
        out.push(tag);
        floats
            .flatten()
            .for_each(|(_, value)| put_float(&mut out, tag, value));
        out
    })
}

/// A container at the end of a buffer, whose children are being appended.
pub(super) struct Open {
    start: usize,
    count: usize,
    /// A Bloom filter of the names that a [`Builder`] has added.
    names: u64,
    may_repeat_name: bool,
}

impl Open {
    /// Begins a container with the tag of an array or an object.
    #[inline]
    pub(super) fn new(out: &mut Vec<u8>, tag: u8) -> Open {
        let start = out.len();
        out.extend([tag; SHORT_HEAD_BYTES]);
        Open {
            start,
            count: 0,
            names: 0,
            may_repeat_name: false,
        }
    }

    /// Counts a child, and appends its name if it has one. The caller appends its value.
    #[inline]
    pub(super) fn add(&mut self, out: &mut Vec<u8>, step: Step<'_>) {
        self.count += 1;
        if let Step::Name(name) = step {
            put_string(out, name);
        }
    }

    /// Counts an element that the caller appends.
    pub(super) fn add_element(&mut self) {
        self.count += 1;
    }

    #[inline(always)]
    pub(super) fn close(self, out: &mut Vec<u8>) {
        match &mut out[self.start..] {
            [
                flat::ARRAY,
                _,
                _,
                flat::DOUBLE..=flat::BRAIN | flat::DECIMAL..,
                ..,
            ] => {}
            [_, len, count, children @ ..] if children.len() < 0x7F => {
                (*len, *count) = (children.len() as u8 + 1, self.count as u8);
                return;
            }
            _ => {}
        }
        close_by_moving(out, self.start, self.count);
    }
}

/// Closes a container that may be packed, or need a longer head.
#[inline(never)]
fn close_by_moving(out: &mut Vec<u8>, start: usize, count: usize) {
    let begin = start + SHORT_HEAD_BYTES;
    if out[start] == flat::ARRAY
        && let Some(packed) = packed(&out[begin..], count)
    {
        out[start] = flat::PACKED;
        out.truncate(begin);
        out.extend_from_slice(&packed);
    }
    let (len, end) = (varint(count).len() + out.len() - begin, out.len());
    let moved = start + 1 + varint(len).len() + varint(count).len();
    out.resize(end + moved - begin, 0);
    out.copy_within(begin..end, moved);
    for (at, byte) in (start + 1..).zip(varint(len).chain(varint(count))) {
        out[at] = byte;
    }
}

/// A digest after eight further bytes.
#[inline(always)]
pub(super) fn mixed(digest: u64, word: u64) -> u64 {
    (digest ^ word)
        .wrapping_mul(0x9E37_79B9_7F4A_7C15)
        .rotate_left(26)
}

/// A hash of a name. A collision only costs an exact comparison of all names of its object.
pub(super) fn digest(name: &[u8]) -> u64 {
    let (words, rest) = name.as_chunks();
    let digest = words
        .iter()
        .map(|it| u64::from_le_bytes(*it))
        .fold(0, mixed);
    mixed(digest, flat::little_endian(rest))
}

/// Builds a value from input whose objects may repeat a name. The last value counts, at the place of the first one.
pub(super) struct Builder {
    pub(super) out: Vec<u8>,
    /// Hashes of the names in the open objects.
    digests: Vec<u64>,
}

impl Builder {
    pub(super) fn with_capacity(bytes: usize) -> Builder {
        Builder {
            out: Vec::with_capacity(bytes),
            digests: Vec::with_capacity(if bytes < 64 { 0 } else { COMPARED_NAMES_MAX }),
        }
    }

    #[inline]
    pub(super) fn add_name(&mut self, object: &mut Open, name: &[u8]) {
        put_string(&mut self.out, name);
        self.count_name(object, digest(name));
    }

    /// Counts a member whose name, which has this [`digest`], the caller appends.
    #[inline(always)]
    pub(super) fn count_name(&mut self, object: &mut Open, digest: u64) {
        let bit = 1 << (digest >> 20 & 63);
        if object.names & bit != 0 {
            let earlier = &self.digests[self.digests.len() - object.count..];
            object.may_repeat_name |=
                earlier.len() >= COMPARED_NAMES_MAX || earlier.contains(&digest);
        }
        (object.names, object.count) = (object.names | bit, object.count + 1);
        self.digests.push(digest);
    }

    #[inline(always)]
    pub(super) fn close_object(&mut self, object: Open) {
        let (start, first, may_repeat) = (
            object.start,
            self.digests.len() - object.count,
            object.may_repeat_name,
        );
        object.close(&mut self.out);
        if may_repeat {
            self.remove_repetitions(start, first);
        }
        self.digests.truncate(first);
    }

    #[cold]
    fn remove_repetitions(&mut self, start: usize, first_digest: usize) {
        self.digests[first_digest..].sort_unstable();
        if self.digests[first_digest..].is_sorted_by(|one, next| one < next) {
            return;
        }
        let old = self.out.split_off(start);
        let (members, mut last) = (Flat::of(&old).children(), BTreeMap::new());
        last.extend(members.clone());
        let mut object = Open::new(&mut self.out, flat::OBJECT);
        for (name, value) in members.filter_map(|(name, _)| last.remove_entry(&name)) {
            object.add(&mut self.out, name);
            put_flat(&mut self.out, value);
        }
        object.close(&mut self.out);
    }
}
