//! A value as bytes: a tag, and a body. A container has its length, so that a path skips it.
//!
//! ```text
//! tag        value              body
//! 00 to 7F   a short string     as many bytes as the tag
//! 80         a string           length; bytes
//! 81         an array           length; count, values
//! 82         an object          length; count, a string and a value for each member
//! 83         a packed array     length; count, the tag of a float, a body for each element
//! 84 85 86   null, false, true
//! 88, 89     a double           8 bytes; 4 bytes, if they represent it exactly
//! 8A 8B 8C   FP32, FP16, BF16   4, 2 and 2 bytes
//! 90 + n     an integer         n bytes
//! A0 + n     a negative one     n bytes: its complement
//! C0 + 8k+n  a short decimal    n bytes: twice its magnitude times 10^k, plus 1 if it is negative
//! ```
//!
//! Lengths and counts are varints (LEB128), and numbers little-endian. Members keep the order of their creation.
//!
//! Invariants: strings are UTF-8, floats are finite, and containers nest at most [`DEPTH_MAX`] deep.

use half::{bf16, f16};

use super::number::{Number, Precision};

/// The most containers around a value, as in Redis.
pub const DEPTH_MAX: usize = 127;

pub(super) const STRING: u8 = 0x80;
pub(super) const ARRAY: u8 = 0x81;
pub(super) const OBJECT: u8 = 0x82;
pub(super) const PACKED: u8 = 0x83;
pub(super) const NULL: u8 = 0x84;
pub(super) const FALSE: u8 = 0x85;
pub(super) const TRUE: u8 = 0x86;
pub(super) const DOUBLE: u8 = 0x88;
pub(super) const NARROW: u8 = 0x89;
pub(super) const SINGLE: u8 = 0x8A;
pub(super) const HALF: u8 = 0x8B;
pub(super) const BRAIN: u8 = 0x8C;
pub(super) const POSITIVE: u8 = 0x90;
pub(super) const NEGATIVE: u8 = 0xA0;
pub(super) const DECIMAL: u8 = 0xC0;

/// The divisors of short decimals. Each is exact, so all platforms round a quotient alike.
pub(super) const POWERS: [f64; 8] = [1.0, 1e1, 1e2, 1e3, 1e4, 1e5, 1e6, 1e7];

/// The type of a value, with the contents of a scalar.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Kind<'a> {
    /// `null`.
    Null,
    /// `true` or `false`.
    Boolean(bool),
    /// An integer or a float.
    Number(Number),
    /// A string, without escapes.
    String(&'a [u8]),
    /// An array.
    Array,
    /// An object.
    Object,
}

/// The way from a container to one of its children.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Step<'a> {
    /// The name of a member.
    Name(&'a [u8]),
    /// The position of an element.
    Index(usize),
}

impl<'a> Step<'a> {
    /// The name, if the step leads to a member.
    #[inline]
    pub fn name(self) -> Option<&'a [u8]> {
        match self {
            Step::Name(name) => Some(name),
            Step::Index(_) => None,
        }
    }
}

/// An encoded value.
#[derive(Debug, Clone, Copy)]
pub struct Flat<'a> {
    pub(super) tag: u8,
    /// The bytes after the tag and the length.
    pub(super) body: &'a [u8],
}

/// The length of the body, if the tag determines it.
#[inline(always)]
pub(super) fn width(tag: u8) -> Option<usize> {
    const WIDTHS: [u8; 256] = {
        let (mut all, mut at) = ([0; 256], 0);
        while at < all.len() {
            let tag = at as u8;
            all[at] = match tag {
                ..STRING => tag,
                NULL..=TRUE => 0,
                DOUBLE => 8,
                NARROW | SINGLE => 4,
                HALF | BRAIN => 2,
                POSITIVE..=0x98 | NEGATIVE..=0xA8 => tag & 0xF,
                DECIMAL.. => tag & 7,
                _ => u8::MAX,
            };
            at += 1;
        }
        all
    };
    Some(WIDTHS[usize::from(tag)].into()).filter(|&it| it != usize::from(u8::MAX))
}

/// Removes a varint from the start of `bytes`.
#[inline(always)]
pub(super) fn take_varint(bytes: &mut &[u8]) -> Option<usize> {
    let value;
    (value, *bytes) = match **bytes {
        [byte @ ..0x80, ref rest @ ..] => (byte.into(), rest),
        [low, high @ ..0x80, ref rest @ ..] => {
            (usize::from(high) << 7 | usize::from(low & 0x7F), rest)
        }
        _ => split_long_varint(bytes)?,
    };
    Some(value)
}

#[cold]
#[inline(never)]
fn split_long_varint(mut bytes: &[u8]) -> Option<(usize, &[u8])> {
    let mut value = 0;
    for shift in (0..usize::BITS).step_by(7) {
        let byte = *bytes.split_off_first()?;
        value |= usize::from(byte & 0x7F) << shift;
        if byte < 0x80 {
            return Some((value, bytes));
        }
    }
    None
}

/// The number in up to eight bytes, the lowest one first.
pub(super) fn little_endian(bytes: &[u8]) -> u64 {
    (bytes.iter()).rfold(0, |value, &byte| value << 8 | u64::from(byte))
}

impl<'a> Flat<'a> {
    /// The value in bytes that this crate has encoded or [checked](Self::is_valid).
    #[inline]
    pub fn of(mut bytes: &'a [u8]) -> Flat<'a> {
        Flat::take(&mut bytes).expect("the bytes are an encoded value")
    }

    /// Removes a value from the start of `bytes`, without a check of its body.
    #[inline(always)]
    pub fn take(bytes: &mut &'a [u8]) -> Option<Flat<'a>> {
        let tag = *bytes.split_off_first()?;
        let len = match (width(tag), tag) {
            (Some(width), _) => width,
            (None, STRING..=PACKED) => take_varint(bytes)?,
            (None, _) => return None,
        };
        let body = bytes.split_off(..len)?;
        Some(Flat { tag, body })
    }

    /// Whether it meets the invariants, if `depth` containers are around it.
    pub fn is_valid(self, depth: usize) -> bool {
        match self.kind() {
            Kind::Null | Kind::Boolean(_) => true,
            Kind::Number(Number::Integer(value)) => value >= i64::MIN.into(),
            Kind::Number(Number::Float(value, _)) => value.is_finite(),
            Kind::String(text) => is_text(text),
            Kind::Array | Kind::Object => {
                let mut children = self.children();
                let is_valid = |(step, child): (Step<'_>, Flat<'_>)| {
                    step.name().is_none_or(is_text) && child.is_valid(depth + 1)
                };
                depth < DEPTH_MAX
                    && take_varint(&mut { self.body }).is_some()
                    && (0..self.count()).all(|_| children.next().is_some_and(is_valid))
                    && children.rest.is_empty()
            }
        }
    }

    /// The type of the value.
    #[inline]
    pub fn kind(self) -> Kind<'a> {
        match self.tag {
            ..=STRING => Kind::String(self.body),
            ARRAY | PACKED => Kind::Array,
            OBJECT => Kind::Object,
            NULL => Kind::Null,
            FALSE | TRUE => Kind::Boolean(self.tag == TRUE),
            _ => Kind::Number(self.number()),
        }
    }

    /// The value of a number.
    pub(super) fn number(self) -> Number {
        let bits = little_endian(self.body);
        match self.tag {
            DOUBLE => Number::Float(f64::from_bits(bits), Precision::Double),
            NARROW => Number::Float(f32::from_bits(bits as u32).into(), Precision::Double),
            SINGLE => Number::Float(f32::from_bits(bits as u32).into(), Precision::Single),
            HALF => Number::Float(f16::from_bits(bits as u16).into(), Precision::Half),
            BRAIN => Number::Float(bf16::from_bits(bits as u16).into(), Precision::Brain),
            DECIMAL.. => {
                let magnitude = (bits >> 1) as f64 / POWERS[usize::from(self.tag >> 3 & 7)];
                Number::Float(
                    f64::from_bits(magnitude.to_bits() | bits << 63),
                    Precision::Double,
                )
            }
            NEGATIVE.. => Number::Integer(!i128::from(bits)),
            _ => Number::Integer(bits.into()),
        }
    }

    pub(super) fn is_container(self) -> bool {
        (ARRAY..=PACKED).contains(&self.tag)
    }

    /// The number of its children.
    #[inline]
    pub(super) fn count(self) -> usize {
        match self.is_container() {
            true => take_varint(&mut { self.body }).unwrap_or(0),
            false => 0,
        }
    }

    /// How deep its containers nest; 0 for a scalar.
    pub(super) fn depth(self) -> usize {
        let below = self.children().map(|(_, child)| child.depth()).max();
        usize::from(self.is_container()) + below.unwrap_or(0)
    }

    /// In an object: the member with a name, and the number of names that were compared.
    #[inline]
    pub(super) fn member(self, name: &[u8]) -> Option<(Flat<'a>, usize)> {
        let (mut rest, mut compared) = (self.body, 0);
        take_varint(&mut rest)?;
        loop {
            let (own, value) = (Flat::take(&mut rest)?.body, Flat::take(&mut rest)?);
            compared += 1;
            // The last byte saves most calls of `memcmp`.
            if own.len() == name.len() && own.last() == name.last() && own == name {
                return Some((value, compared));
            }
        }
    }

    /// Its members or elements. A scalar has none.
    #[inline(always)]
    pub(super) fn children(self) -> Children<'a> {
        let mut rest = if self.is_container() { self.body } else { &[] };
        take_varint(&mut rest);
        let tag = match (self.tag, rest) {
            (PACKED, [tag @ DOUBLE..=BRAIN, bodies @ ..]) => {
                rest = bodies;
                *tag
            }
            (tag, _) => tag,
        };
        Children {
            rest,
            tag,
            index: 0,
        }
    }
}

/// Whether the bytes are UTF-8.
pub(super) fn is_text(bytes: &[u8]) -> bool {
    bytes.is_ascii() || str::from_utf8(bytes).is_ok()
}

/// The children of a flat container.
#[derive(Clone)]
pub(super) struct Children<'a> {
    rest: &'a [u8],
    /// The tag of the container, or that of packed elements.
    tag: u8,
    index: usize,
}

impl<'a> Children<'a> {
    /// The values that follow each other in these bytes.
    pub(super) fn of_values(rest: &'a [u8]) -> Children<'a> {
        Children {
            rest,
            tag: ARRAY,
            index: 0,
        }
    }
}

impl<'a> Iterator for Children<'a> {
    type Item = (Step<'a>, Flat<'a>);

    #[inline(always)]
    fn next(&mut self) -> Option<Self::Item> {
        let (rest, step) = (&mut self.rest, Step::Index(self.index));
        self.index += 1;
        match self.tag {
            OBJECT => {
                let name = Flat::take(rest).filter(|it| it.tag <= STRING)?;
                Some((Step::Name(name.body), Flat::take(rest)?))
            }
            ARRAY => Some((step, Flat::take(rest)?)),
            tag @ DOUBLE..=BRAIN => rest
                .split_off(..width(tag)?)
                .map(|body| (step, Flat { tag, body })),
            _ => None,
        }
    }
}
