//! Documents in the dumps of Redis 8.8: CBOR (RFC 8949) with little-endian typed arrays (RFC 8746).
//!
//! Deliberately absent, because Redis writes neither: indefinite lengths, and other tags.

use ciborium_ll::{Decoder, Header, simple};

use super::build::{self, Builder, Open};
use super::flat::{self, DEPTH_MAX, Flat};
use super::number::{Number, Precision};

/// The flat value of a document in CBOR; `None` if it is invalid.
pub fn decode(mut bytes: &[u8]) -> Option<Vec<u8>> {
    let mut builder = Builder::with_capacity(bytes.len());
    value(&mut builder, &mut bytes, 0)?;
    (bytes.is_empty() && Flat::of(&builder.out).is_valid(0)).then_some(builder.out)
}

fn header(bytes: &mut &[u8]) -> Option<Header> {
    Decoder::from(bytes).pull().ok()
}

fn value(builder: &mut Builder, bytes: &mut &[u8], depth: usize) -> Option<()> {
    let out = &mut builder.out;
    match header(bytes)? {
        Header::Simple(simple::NULL) => out.push(flat::NULL),
        Header::Simple(it @ (simple::FALSE | simple::TRUE)) => {
            build::put_boolean(out, it == simple::TRUE);
        }
        Header::Positive(value) => build::put_number(out, Number::Integer(value.into())),
        Header::Negative(value) => build::put_number(out, Number::Integer(!i128::from(value))),
        Header::Float(value) => build::put_number(out, Precision::Double.round(value)?),
        Header::Text(len) => build::put_string(out, bytes.split_off(..len?)?),
        Header::Tag(tag) => match header(bytes)? {
            Header::Bytes(len) => typed_array(out, tag, bytes.split_off(..len?)?)?,
            _ => return None,
        },
        Header::Array(count) if depth < DEPTH_MAX => {
            let mut array = Open::new(out, flat::ARRAY);
            for _ in 0..count? {
                array.add_element();
                value(builder, bytes, depth + 1)?;
            }
            array.close(&mut builder.out);
        }
        Header::Map(count) if depth < DEPTH_MAX => {
            let mut object = Open::new(out, flat::OBJECT);
            for _ in 0..count? {
                let Header::Text(len) = header(bytes)? else {
                    return None;
                };
                builder.add_name(&mut object, bytes.split_off(..len?)?);
                value(builder, bytes, depth + 1)?;
            }
            builder.close_object(object);
        }
        _ => return None,
    }
    Some(())
}

fn typed_array(out: &mut Vec<u8>, cbor_tag: u64, elements: &[u8]) -> Option<()> {
    let tag = match cbor_tag {
        64 | 69..=72 | 77..=79 => flat::POSITIVE + (1 << (cbor_tag & 3)),
        84 => flat::HALF,
        85 => flat::SINGLE,
        86 => flat::DOUBLE,
        // Redis's own.
        65_536 => flat::BRAIN,
        _ => return None,
    };
    let (width, is_signed) = (flat::width(tag)?, cbor_tag & 8 != 0);
    let mut array = Open::new(out, flat::ARRAY);
    for body in elements.chunks_exact(width) {
        array.add_element();
        match (Flat { tag, body }).number() {
            Number::Integer(bits) if is_signed && body[width - 1] >= 0x80 => {
                build::put_number(out, Number::Integer(bits - (1 << (8 * width))));
            }
            number if number.to_f64().is_finite() => build::put_number(out, number),
            _ => return None,
        }
    }
    array.close(out);
    elements.len().is_multiple_of(width).then_some(())
}
