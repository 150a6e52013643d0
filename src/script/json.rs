//! The library `cjson`.
//!
//! A table whose keys are positive integers is an array, every other one an object, as in lua-cjson. Text must be UTF-8
//! to be decoded.

use std::rc::Rc;

use mlua::{Lua, LuaString, Table, Value};
use serde_json::Value as Json;

use super::budget::Budget;
use super::failed;
use super::number::general;
use super::value::{array, count_pairs};

/// Digits of a number.
const DIGITS: usize = 14;
/// Depth of tables.
const DEPTH_MAX: usize = 1_000;
/// An array may have this many times more places than values; a shorter one than [`SPARSE_LEN_MAX`] any number.
const SPARSE_RATIO: usize = 2;
const SPARSE_LEN_MAX: usize = 10;

pub(super) fn library(lua: &Lua, budget: &Rc<Budget>) -> mlua::Result<Table> {
    let library = lua.create_table()?;
    let encode = |lua: &Lua, budget: &Budget, value: Value| {
        let mut out = Vec::new();
        encode(lua, budget, &value, 0, &mut out)?;
        lua.create_string(&out)
    };
    let decode = |lua: &Lua, budget: &Budget, text: LuaString| {
        budget.count(text.as_bytes().len())?;
        match serde_json::from_slice(&text.as_bytes()) {
            Ok(json) => to_lua(lua, budget, &json),
            Err(error) => failed(lua, &format!("invalid JSON: {error}")),
        }
    };
    library.set("encode", budget.function(lua, encode)?)?;
    library.set("decode", budget.function(lua, decode)?)?;
    library.set("null", Value::NULL)?;
    // Options of lua-cjson; the defaults are in effect.
    for option in [
        "encode_sparse_array",
        "encode_max_depth",
        "decode_max_depth",
        "encode_number_precision",
        "encode_keep_buffer",
        "encode_invalid_numbers",
        "decode_invalid_numbers",
    ] {
        library.set(option, lua.create_function(|_, ()| Ok(()))?)?;
    }
    Ok(library)
}

fn to_lua(lua: &Lua, budget: &Budget, json: &Json) -> mlua::Result<Value> {
    budget.count(1)?;
    Ok(match json {
        Json::Null => Value::NULL,
        Json::Bool(value) => Value::Boolean(*value),
        Json::Number(number) => Value::Number(number.as_f64().unwrap_or(f64::INFINITY)),
        Json::String(text) => Value::String(lua.create_string(text)?),
        Json::Array(values) => array(lua, values.iter().map(|it| to_lua(lua, budget, it)))?,
        Json::Object(fields) => {
            let table = lua.create_table()?;
            for (name, value) in fields {
                table.raw_set(name.as_str(), to_lua(lua, budget, value)?)?;
            }
            Value::Table(table)
        }
    })
}

fn encode(
    lua: &Lua,
    budget: &Budget,
    value: &Value,
    depth: usize,
    out: &mut Vec<u8>,
) -> mlua::Result<()> {
    budget.count_text(0)?;
    match value {
        Value::Nil => out.extend_from_slice(b"null"),
        Value::LightUserData(it) if it.0.is_null() => out.extend_from_slice(b"null"),
        Value::Boolean(value) => out.extend_from_slice(value.to_string().as_bytes()),
        Value::Integer(number) => encode_number(lua, *number as f64, out)?,
        Value::Number(number) => encode_number(lua, *number, out)?,
        Value::String(text) => encode_text(budget, &text.as_bytes(), out)?,
        Value::Table(_) if depth == DEPTH_MAX => {
            return failed(lua, "Cannot serialise, excessive depth (1001)");
        }
        Value::Table(table) => encode_table(lua, budget, table, depth, out)?,
        other => {
            let name = other.type_name();
            return failed(lua, &format!("Cannot serialise {name}: type not supported"));
        }
    }
    Ok(())
}

fn encode_number(lua: &Lua, number: f64, out: &mut Vec<u8>) -> mlua::Result<()> {
    if !number.is_finite() {
        return failed(lua, "Cannot serialise number: must not be NaN or Inf");
    }
    out.extend_from_slice(general(number, DIGITS).as_bytes());
    Ok(())
}

fn encode_text(budget: &Budget, text: &[u8], out: &mut Vec<u8>) -> mlua::Result<()> {
    budget.count(text.len())?;
    out.push(b'"');
    for &byte in text {
        match byte {
            b'"' | b'\\' | b'/' => out.extend([b'\\', byte]),
            b'\x08' => out.extend_from_slice(b"\\b"),
            b'\t' => out.extend_from_slice(b"\\t"),
            b'\n' => out.extend_from_slice(b"\\n"),
            b'\x0c' => out.extend_from_slice(b"\\f"),
            b'\r' => out.extend_from_slice(b"\\r"),
            0..b' ' | 127 => {
                budget.count_text(0)?;
                out.extend_from_slice(format!("\\u{byte:04x}").as_bytes());
            }
            _ => out.push(byte),
        }
    }
    out.push(b'"');
    Ok(())
}

/// The length of an array with this table's values; `None`: it is an object.
fn array_len(lua: &Lua, budget: &Budget, table: &Table) -> mlua::Result<Option<usize>> {
    let mut len = Some(0);
    let count = count_pairs(table, budget, |key| match *key {
        Value::Integer(at @ 1..) => len = len.map(|len| (at as usize).max(len)),
        _ => len = None,
    })?;
    let len = len.unwrap_or(0);
    match len > SPARSE_LEN_MAX && len > SPARSE_RATIO * count {
        true => failed(lua, "Cannot serialise table: excessively sparse array"),
        false => Ok(Some(len).filter(|&len| len > 0)),
    }
}

fn encode_table(
    lua: &Lua,
    budget: &Budget,
    table: &Table,
    depth: usize,
    out: &mut Vec<u8>,
) -> mlua::Result<()> {
    if let Some(len) = array_len(lua, budget, table)? {
        for at in 1..=len {
            out.push(if at == 1 { b'[' } else { b',' });
            encode(lua, budget, &table.raw_get(at)?, depth + 1, out)?;
        }
        out.push(b']');
        return Ok(());
    }
    let mut separator = b'{';
    for pair in table.pairs::<Value, Value>() {
        let (name, value) = pair?;
        out.push(std::mem::replace(&mut separator, b','));
        match name {
            Value::String(name) => encode_text(budget, &name.as_bytes(), out)?,
            Value::Integer(number) => {
                encode_text(budget, general(number as f64, DIGITS).as_bytes(), out)?;
            }
            Value::Number(number) => encode_text(budget, general(number, DIGITS).as_bytes(), out)?,
            _ => {
                return failed(
                    lua,
                    "Cannot serialise table: table key must be a number or string",
                );
            }
        }
        out.push(b':');
        encode(lua, budget, &value, depth + 1, out)?;
    }
    if separator == b'{' {
        out.push(b'{');
    }
    out.push(b'}');
    Ok(())
}
