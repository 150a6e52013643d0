//! The library `cmsgpack`: MessagePack (<https://github.com/msgpack/msgpack/blob/master/spec.md>), as lua-cmsgpack
//! writes it.

use std::rc::Rc;

use mlua::{Either, Lua, LuaString, MultiValue, Table, Value};

use super::budget::{Budget, decoding};
use super::error::failed;
use super::value::{self, Bytes, count_pairs, stable};

/// Depth of tables; deeper ones are written as nil.
const DEPTH_MAX: usize = 16;
const MALFORMED: &str = "Bad data format in input.";
const CUT: &str = "Missing bytes in input.";

pub(super) fn library(lua: &Lua, budget: &Rc<Budget>) -> mlua::Result<Table> {
    let library = lua.create_table()?;
    library.set("_NAME", "cmsgpack")?;
    library.set("_VERSION", "lua-cmsgpack 0.4.0")?;
    let pack = |lua: &Lua, budget: &Budget, values: MultiValue| {
        let mut out = Vec::with_capacity(256);
        for value in &values {
            write(budget, value, 0, &mut out)?;
        }
        decoding(lua, out.len(), || lua.create_string(&out))
    };
    library.set("pack", budget.function(lua, pack)?)?;
    let unpack = |lua: &Lua, budget: &Budget, text: LuaString| {
        let (_, values) = read_all(lua, budget, &text.as_bytes(), usize::MAX)?;
        Ok(MultiValue::from_vec(values))
    };
    library.set("unpack", budget.function(lua, unpack)?)?;
    // Both return the place of the next value first, or -1.
    let unpack_some =
        |lua: &Lua, budget: &Budget, text: LuaString, limit: usize, from: Option<usize>| {
            let (text, from) = (text.as_bytes(), from.unwrap_or_default());
            let Some(rest) = text.get(from..) else {
                return failed(lua, "Start offset greater than input length.");
            };
            let (used, mut values) = read_all(lua, budget, rest, limit)?;
            let next = match used == rest.len() {
                true => -1,
                false => (from + used) as i64,
            };
            values.insert(0, Value::Integer(next));
            Ok(MultiValue::from_vec(values))
        };
    let unpack_one = move |lua: &Lua, budget: &Budget, (text, from): (LuaString, Option<usize>)| {
        unpack_some(lua, budget, text, 1, from)
    };
    library.set("unpack_one", budget.function(lua, unpack_one)?)?;
    let unpack_limit =
        move |lua: &Lua,
              budget: &Budget,
              (text, limit, from): (LuaString, usize, Option<usize>)| {
            match limit == 0 && from.unwrap_or_default() == 0 {
                true => unpack(lua, budget, text),
                false => unpack_some(lua, budget, text, limit, from),
            }
        };
    library.set("unpack_limit", budget.function(lua, unpack_limit)?)?;
    Ok(library)
}

/// Appends a length with the shortest of three codes; a short one is part of the code.
fn write_len(len: usize, short: (u8, usize), codes: [u8; 3], out: &mut Vec<u8>) {
    match len {
        len if len < short.1 => out.push(short.0 | len as u8),
        len @ 0..=0xff if codes[0] > 0 => out.extend([codes[0], len as u8]),
        len @ 0..=0xffff => {
            out.push(codes[1]);
            out.extend((len as u16).to_be_bytes());
        }
        len => {
            out.push(codes[2]);
            out.extend((len as u32).to_be_bytes());
        }
    }
}

fn write_integer(number: i64, out: &mut Vec<u8>) {
    match number {
        -32..=0x7f => out.push(number as u8),
        0x80..=0xff => out.extend([0xcc, number as u8]),
        0x100..=0xffff => {
            out.push(0xcd);
            out.extend((number as u16).to_be_bytes());
        }
        0x1_0000..=0xffff_ffff => {
            out.push(0xce);
            out.extend((number as u32).to_be_bytes());
        }
        0x1_0000_0000.. => {
            out.push(0xcf);
            out.extend(number.to_be_bytes());
        }
        -0x80..-32 => out.extend([0xd0, number as u8]),
        -0x8000..-0x80 => {
            out.push(0xd1);
            out.extend((number as i16).to_be_bytes());
        }
        -0x8000_0000..-0x8000 => {
            out.push(0xd2);
            out.extend((number as i32).to_be_bytes());
        }
        _ => {
            out.push(0xd3);
            out.extend(number.to_be_bytes());
        }
    }
}

fn write(budget: &Budget, value: &Value, depth: usize, out: &mut Vec<u8>) -> mlua::Result<()> {
    budget.count_encoded(value, out)?;
    match value {
        Value::Boolean(value) => out.push(0xc2 | u8::from(*value)),
        Value::Integer(number) => write_integer(*number, out),
        // -0 is no integer for mlua.
        Value::Number(0.0) => write_integer(0, out),
        Value::Number(number) if f64::from(*number as f32) == *number => {
            out.push(0xca);
            out.extend((*number as f32).to_be_bytes());
        }
        Value::Number(number) => {
            out.push(0xcb);
            out.extend(number.to_be_bytes());
        }
        Value::String(text) => {
            let text = text.as_bytes();
            write_len(text.len(), (0xa0, 32), [0xd9, 0xda, 0xdb], out);
            out.extend_from_slice(&text);
        }
        Value::Table(table) if depth < DEPTH_MAX => {
            let table = &stable(table, budget)?;
            let (len, mut is_array) = (table.raw_len(), true);
            let count = count_pairs(table, budget, |key| {
                is_array &= key.as_usize().is_some_and(|at| (1..=len).contains(&at));
            })?;
            if is_array && count == len {
                write_len(len, (0x90, 16), [0, 0xdc, 0xdd], out);
                for at in 1..=len {
                    write(budget, &table.raw_get(at)?, depth + 1, out)?;
                }
            } else {
                write_len(count, (0x80, 16), [0, 0xde, 0xdf], out);
                table.for_each(|key, value| {
                    write(budget, &key, depth + 1, out)?;
                    write(budget, &value, depth + 1, out)
                })?;
            }
        }
        _ => out.push(0xc0),
    }
    Ok(())
}

/// Reads up to `limit` values. Returns how many bytes they take.
fn read_all(
    lua: &Lua,
    budget: &Budget,
    text: &[u8],
    limit: usize,
) -> mlua::Result<(usize, Vec<Value>)> {
    let (mut rest, mut values) = (text, Vec::new());
    while !rest.is_empty() && values.len() < limit {
        match decoding(lua, rest.len(), || read(lua, budget, &mut rest, 0))? {
            Ok(value) => values.push(lua.pack(value)?),
            Err(reason) => return failed(lua, reason),
        }
    }
    Ok((text.len() - rest.len(), values))
}

fn take<'t>(text: &mut &'t [u8], len: usize) -> Result<&'t [u8], &'static str> {
    let (taken, rest) = text.split_at_checked(len).ok_or(CUT)?;
    *text = rest;
    Ok(taken)
}

/// An unsigned number of `len` bytes, the most significant one first.
fn number(text: &mut &[u8], len: usize) -> Result<u64, &'static str> {
    let bytes = take(text, len)?.iter();
    Ok(bytes.fold(0, |number, &byte| number << 8 | u64::from(byte)))
}

/// What follows the code of a value.
enum Read<'t> {
    Value(Value),
    Text(&'t [u8]),
    Array(usize),
    Map(usize),
}

fn read_head<'t>(text: &mut &'t [u8]) -> Result<Read<'t>, &'static str> {
    let code = take(text, 1)?[0];
    let len_bytes = |first: u8| 1 << (code - first);
    let float = |value: f64| Read::Value(Value::Number(value));
    Ok(match code {
        0..=0x7f => float(code.into()),
        0x80..=0x8f => Read::Map((code & 0xf).into()),
        0x90..=0x9f => Read::Array((code & 0xf).into()),
        0xa0..=0xbf => Read::Text(take(text, (code & 0x1f).into())?),
        0xc0 => Read::Value(Value::Nil),
        0xc2 | 0xc3 => Read::Value(Value::Boolean(code == 0xc3)),
        0xca => float(f32::from_bits(number(text, 4)? as u32).into()),
        0xcb => float(f64::from_bits(number(text, 8)?)),
        // As in Redis, a number from 2^63 on is read as a signed one.
        0xcc..=0xcf => float(number(text, len_bytes(0xcc))?.cast_signed() as f64),
        0xd0..=0xd3 => {
            let len = len_bytes(0xd0);
            let unused = 64 - 8 * len as u32;
            let number = (number(text, len)? << unused).cast_signed() >> unused;
            float(number as f64)
        }
        0xd9..=0xdb => {
            let len = number(text, len_bytes(0xd9))?;
            Read::Text(take(text, len as usize)?)
        }
        0xdc | 0xdd => Read::Array(number(text, 2 * len_bytes(0xdc))? as usize),
        0xde | 0xdf => Read::Map(number(text, 2 * len_bytes(0xde))? as usize),
        0xe0..=0xff => float(code.cast_signed().into()),
        _ => return Err(MALFORMED),
    })
}

/// A string, which goes into its table without a reference, or another value.
type Unpacked<'t> = Either<Either<&'t str, Bytes<'t>>, Value>;

fn read<'t>(
    lua: &Lua,
    budget: &Budget,
    text: &mut &'t [u8],
    depth: usize,
) -> mlua::Result<Result<Unpacked<'t>, &'static str>> {
    budget.count_text(0)?;
    if depth > 100 {
        return Ok(Err(MALFORMED));
    }
    macro_rules! valid {
        ($result:expr) => {
            match $result {
                Ok(value) => value,
                Err(reason) => return Ok(Err(reason)),
            }
        };
    }
    Ok(Ok(Either::Right(match valid!(read_head(text)) {
        Read::Value(value) => value,
        Read::Text(text) => return Ok(Ok(Either::Left(value::text(text)))),
        Read::Array(len) => {
            let table = lua.create_table()?;
            for at in 1..=len {
                table.raw_seti(at, valid!(read(lua, budget, text, depth + 1)?))?;
            }
            Value::Table(table)
        }
        Read::Map(len) => {
            let table = lua.create_table()?;
            for _ in 0..len {
                let key = valid!(read(lua, budget, text, depth + 1)?);
                let value = valid!(read(lua, budget, text, depth + 1)?);
                match key {
                    Either::Right(Value::Nil) => return Ok(Err("table index is nil")),
                    Either::Right(Value::Number(it)) if it.is_nan() => {
                        return Ok(Err("table index is NaN"));
                    }
                    key => table.raw_set(key, value)?,
                }
            }
            Value::Table(table)
        }
    })))
}
