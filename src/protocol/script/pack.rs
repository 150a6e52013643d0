//! The library `struct`: values in the layout of C (<https://www.inf.puc-rio.br/~roberto/struct/>).

use std::rc::Rc;

use mlua::{Lua, LuaString, MultiValue, Table, Value, Variadic};

use super::budget::{Budget, VALUE_INSTRUCTIONS};
use super::error::failed;
use super::number::unsigned;

/// Longest integer, in bytes.
const INTEGER_BYTES_MAX: usize = 32;

/// An element of a format.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Field {
    /// Its length in bytes, and whether it has a sign.
    Integer(usize, bool),
    Float,
    Double,
    /// A text that ends with a zero byte.
    Text,
    /// A text of this length; 0: its own, or the number before it.
    Bytes(usize),
    /// A zero byte.
    Padding,
}

/// The fields of a format, each with whether the most significant byte comes first, and its alignment.
fn parse(format: &[u8]) -> Result<Vec<(Field, bool, usize)>, String> {
    let (mut fields, mut at) = (Vec::new(), 0);
    let (mut is_big_endian, mut align_max) = (false, 1);
    while let Some(&letter) = format.get(at) {
        at += 1;
        let digits = format[at..].iter().take_while(|byte| byte.is_ascii_digit());
        let digits = &format[at..at + digits.count()];
        let number = std::str::from_utf8(digits)
            .ok()
            .and_then(|text| text.parse().ok());
        let has_number = matches!(letter, b'i' | b'I' | b'c' | b'!');
        at += if has_number { digits.len() } else { 0 };
        let integer = |default: usize, is_signed| match number.unwrap_or(default) {
            len @ 1..=INTEGER_BYTES_MAX => Ok(Field::Integer(len, is_signed)),
            len => Err(format!(
                "integral size {len} is larger than limit of {INTEGER_BYTES_MAX}"
            )),
        };
        let field = match letter {
            b'<' | b'=' => {
                is_big_endian = false;
                continue;
            }
            b'>' => {
                is_big_endian = true;
                continue;
            }
            b'!' => {
                align_max = number.unwrap_or(8);
                if !align_max.is_power_of_two() {
                    return Err("alignment is not a power of 2".to_owned());
                }
                continue;
            }
            b' ' => continue,
            b'b' | b'B' => Field::Integer(1, letter == b'b'),
            b'h' | b'H' => Field::Integer(2, letter == b'h'),
            b'i' | b'I' => integer(4, letter == b'i')?,
            b'l' | b'L' | b'T' => Field::Integer(8, letter == b'l'),
            b'f' => Field::Float,
            b'd' | b'n' => Field::Double,
            b's' => Field::Text,
            b'x' => Field::Padding,
            b'c' => Field::Bytes(number.unwrap_or(1)),
            _ => return Err(format!("invalid format option '{}'", char::from(letter))),
        };
        let bytes = match field {
            Field::Integer(bytes, _) => bytes,
            Field::Float => 4,
            Field::Double => 8,
            Field::Text | Field::Bytes(_) | Field::Padding => 1,
        };
        let align = bytes.min(align_max);
        fields.push((
            field,
            is_big_endian,
            if align.is_power_of_two() { align } else { 1 },
        ));
    }
    Ok(fields)
}

fn fields(lua: &Lua, budget: &Budget, format: &[u8]) -> mlua::Result<Vec<(Field, bool, usize)>> {
    budget.count(format.len() * VALUE_INSTRUCTIONS)?;
    parse(format).or_else(|reason| failed(lua, &reason))
}

pub(super) fn library(lua: &Lua, budget: &Rc<Budget>) -> mlua::Result<Table> {
    let library = lua.create_table()?;
    library.set("pack", budget.function(lua, pack)?)?;
    library.set("unpack", budget.function(lua, unpack)?)?;
    let size = |lua: &Lua, budget: &Budget, format: LuaString| {
        let fields = fields(lua, budget, &format.as_bytes())?;
        let mut end: usize = 0;
        for (field, _, align) in fields {
            end = end.next_multiple_of(align);
            end += match field {
                Field::Integer(bytes, _) | Field::Bytes(bytes @ 1..) => bytes,
                Field::Float => 4,
                Field::Double => 8,
                Field::Padding => 1,
                Field::Text | Field::Bytes(0) => return failed(lua, "variable-size format"),
            };
        }
        Ok(end)
    };
    library.set("size", budget.function(lua, size)?)?;
    Ok(library)
}

/// Appends bytes whose least significant one is the first.
fn put(mut bytes: Vec<u8>, is_big_endian: bool, out: &mut Vec<u8>) {
    if is_big_endian {
        bytes.reverse();
    }
    out.append(&mut bytes);
}

fn pack(
    lua: &Lua,
    budget: &Budget,
    (format, values): (LuaString, Variadic<Value>),
) -> mlua::Result<LuaString> {
    let fields = fields(lua, budget, &format.as_bytes())?;
    let (mut out, mut values) = (Vec::new(), values.into_iter());
    for (field, is_big_endian, align) in fields {
        out.resize(out.len().next_multiple_of(align), 0);
        if field == Field::Padding {
            out.push(0);
            continue;
        }
        let value = values.next().unwrap_or_default();
        budget.count_encoded(&value, &out)?;
        let number = lua.coerce_number(value.clone())?;
        let text = lua.coerce_string(value)?;
        match (field, number, text) {
            (Field::Integer(len, _), Some(number), _) => {
                let mut bytes = unsigned(number).to_le_bytes().to_vec();
                bytes.resize(len, 0);
                put(bytes, is_big_endian, &mut out);
            }
            (Field::Float, Some(number), _) => {
                put(
                    (number as f32).to_le_bytes().to_vec(),
                    is_big_endian,
                    &mut out,
                );
            }
            (Field::Double, Some(number), _) => {
                put(number.to_le_bytes().to_vec(), is_big_endian, &mut out);
            }
            (Field::Text, _, Some(text)) => out.extend_from_slice(&text.as_bytes_with_nul()),
            (Field::Bytes(0), _, Some(text)) => out.extend_from_slice(&text.as_bytes()),
            (Field::Bytes(len), _, Some(text)) => match text.as_bytes().get(..len) {
                Some(text) => out.extend_from_slice(text),
                None => return failed(lua, "string too short"),
            },
            _ => return failed(lua, "bad argument to 'pack'"),
        }
    }
    lua.create_string(&out)
}

fn unpack(
    lua: &Lua,
    budget: &Budget,
    (format, text, from): (LuaString, LuaString, Option<usize>),
) -> mlua::Result<MultiValue> {
    let fields = fields(lua, budget, &format.as_bytes())?;
    let text = text.as_bytes();
    let (mut at, mut values) = (from.unwrap_or(1).max(1) - 1, Vec::new());
    for (field, is_big_endian, align) in fields {
        at = at.next_multiple_of(align);
        let rest = text.get(at..).unwrap_or_default();
        let len = match field {
            Field::Integer(len, _) | Field::Bytes(len @ 1..) => Some(len),
            Field::Float => Some(4),
            Field::Double => Some(8),
            Field::Padding => Some(1),
            Field::Text => memchr::memchr(0, rest),
            // The length is the value before.
            Field::Bytes(0) => match values.pop() {
                Some(Value::Number(len)) => Some(len as usize),
                _ => return failed(lua, "format 'c0' needs a previous size"),
            },
        };
        let Some(bytes) = len.and_then(|len| rest.get(..len)) else {
            return failed(lua, "data string too short");
        };
        at += bytes.len() + usize::from(field == Field::Text);
        let append = |bits: u64, &byte: &u8| bits << 8 | u64::from(byte);
        let bits = || match is_big_endian {
            true => bytes.iter().fold(0, append),
            false => bytes.iter().rfold(0, append),
        };
        values.push(match field {
            Field::Padding => continue,
            Field::Text | Field::Bytes(_) => Value::String(lua.create_string(bytes)?),
            Field::Float => Value::Number(f32::from_bits(bits() as u32).into()),
            Field::Double => Value::Number(f64::from_bits(bits())),
            Field::Integer(len, is_signed) => {
                let bits = bits();
                let unused = 64 - 8 * len.min(8) as u32;
                Value::Number(match is_signed {
                    true => ((bits << unused).cast_signed() >> unused) as f64,
                    false => bits as f64,
                })
            }
        });
    }
    values.push(Value::Number((at + 1) as f64));
    Ok(MultiValue::from_vec(values))
}
