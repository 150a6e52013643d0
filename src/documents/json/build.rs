//! Appends [flat](super::flat) values to a buffer.

use std::collections::BTreeMap;

use half::{bf16, f16};
use twox_hash::XxHash3_64;

use super::flat::{self, Children, Flat, Kind, POWERS, Step};
use super::number::{Number, Precision};

/// The tag, the length and the count of a short container.
const SHORT_HEAD_BYTES: usize = 3;
/// A larger float is not a short decimal: its digits would exceed the 53 bits of a double.
const DECIMAL_MAX: f64 = 1e8;

fn varint(value: usize) -> impl ExactSizeIterator<Item = u8> {
    let last = (value | 1).ilog2() / 7;
    (0..last + 1).map(move |at| (value >> (7 * at)) as u8 & 0x7F | u8::from(at < last) << 7)
}

pub(super) fn put_varint(out: &mut Vec<u8>, value: usize) {
    out.extend(varint(value));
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
    let len = 8 - bits.leading_zeros() as usize / 8;
    out.push(tag + len as u8);
    out.extend_from_slice(&bits.to_le_bytes()[..len]);
}

/// The tag without its width, and the body, of a float with few decimal places.
fn as_decimal(value: f64) -> Option<(u8, u64)> {
    let (magnitude, mut places) = (value.abs(), POWERS.len() - 1);
    let mut digits = (magnitude * POWERS[places] + 0.5) as u64;
    if magnitude > DECIMAL_MAX || digits as f64 / POWERS[places] != magnitude {
        return None;
    }
    while places > 0 && digits.is_multiple_of(10) {
        (digits, places) = (digits / 10, places - 1);
    }
    Some((
        flat::DECIMAL + 8 * places as u8,
        digits << 1 | value.to_bits() >> 63,
    ))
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
}

impl Open {
    /// Begins a container with the tag of an array or an object.
    pub(super) fn new(out: &mut Vec<u8>, tag: u8) -> Open {
        let start = out.len();
        out.extend([tag; SHORT_HEAD_BYTES]);
        Open { start, count: 0 }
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

    pub(super) fn close(self, out: &mut Vec<u8>) {
        let begin = self.start + SHORT_HEAD_BYTES;
        if out[self.start] == flat::ARRAY
            && let Some(packed) = packed(&out[begin..], self.count)
        {
            out[self.start] = flat::PACKED;
            out.truncate(begin);
            out.extend_from_slice(&packed);
        }
        match varint(self.count).len() + out.len() - begin {
            len @ ..0x80 => {
                out[self.start + 1..begin].copy_from_slice(&[len as u8, self.count as u8]);
            }
            len => drop(out.splice(self.start + 1..begin, varint(len).chain(varint(self.count)))),
        }
    }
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
            digests: Vec::with_capacity((bytes / 16).min(64)),
        }
    }

    #[inline]
    pub(super) fn add_name(&mut self, object: &mut Open, name: &[u8]) {
        self.digests.push(XxHash3_64::oneshot(name));
        object.add(&mut self.out, Step::Name(name));
    }

    pub(super) fn close_object(&mut self, object: Open) {
        let (start, first) = (object.start, self.digests.len() - object.count);
        object.close(&mut self.out);
        self.digests[first..].sort_unstable();
        if !self.digests[first..].is_sorted_by(|one, next| one < next) {
            self.remove_repetitions(start);
        }
        self.digests.truncate(first);
    }

    #[cold]
    fn remove_repetitions(&mut self, start: usize) {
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
