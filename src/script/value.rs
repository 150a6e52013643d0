//! Values of Lua and replies.
//!
//! | reply | value | reply |
//! |---|---|---|
//! | integer | number | integer, without the fraction |
//! | bulk string | string | bulk string |
//! | array | table `{1, 2}` | array, up to the first nil |
//! | status, error | `{ok = text}`, `{err = text}` | status, error |
//! | map, set, double | `{map = {a = 1}}`, `{set = {a = true}}`, `{double = 1.5}` | map, set, double |
//! | nil | `false`, or nil after `redis.setresp(3)` | nil |
//! | | `true` | 1, or true after `redis.setresp(3)` |

use mlua::{Lua, Table, Value};

use crate::wire::decode::{Decoder, Limits};
use crate::wire::reply::Reply;
use crate::wire::{decode, number};

/// Depth of tables in a reply.
const DEPTH_MAX: usize = 100;

/// An error of `redis.pcall`.
pub(super) fn error(lua: &Lua, text: &[u8]) -> mlua::Result<Value> {
    let table = lua.create_table()?;
    table.raw_set("err", lua.create_string(text)?)?;
    Ok(Value::Table(table))
}

/// The value of a complete reply in RESP.
pub(super) fn read(lua: &Lua, reply: &[u8], is_resp3: bool) -> mlua::Result<Value> {
    // Nearly all replies are short: they need no decoder.
    let line_end = memchr::memchr(b'\r', reply).unwrap_or(reply.len());
    let line = &reply[1.min(reply.len())..line_end];
    match (reply.first(), number::parse_i64(line)) {
        (Some(b':'), Some(number)) => return Ok(Value::Number(number as f64)),
        (Some(b'$'), Some(-1)) => return Ok(Value::Boolean(false)),
        (Some(b'$'), Some(len @ 0..)) => {
            let text = reply.get(line_end + 2..line_end + 2 + len as usize);
            return Ok(Value::String(lua.create_string(text.unwrap_or_default())?));
        }
        _ => {}
    }
    let mut decoder = Decoder::new(Limits {
        text_bytes_max: usize::MAX,
        ..Limits::default()
    });
    decoder.feed(reply);
    match decoder.next_value() {
        Ok(Some(value)) => convert(lua, &value, is_resp3),
        _ => error(lua, b"ERR malformed reply"),
    }
}

fn convert(lua: &Lua, value: &decode::Value, is_resp3: bool) -> mlua::Result<Value> {
    use decode::Value as Read;
    let with_field = |name: &str, value: Value| {
        let table = lua.create_table()?;
        table.raw_set(name, value)?;
        Ok(Value::Table(table))
    };
    let string = |text: &[u8]| lua.create_string(text).map(Value::String);
    match value {
        Read::Simple(text) => with_field("ok", string(text)?),
        Read::Error(text) => error(lua, text),
        Read::Int(number) => Ok(Value::Number(*number as f64)),
        Read::Bulk(text) => string(text),
        Read::Nil if is_resp3 => Ok(Value::Nil),
        Read::Nil => Ok(Value::Boolean(false)),
        Read::Array(values) => {
            let values: mlua::Result<Vec<Value>> = values
                .iter()
                .map(|value| convert(lua, value, is_resp3))
                .collect();
            Ok(Value::Table(lua.create_sequence_from(values?)?))
        }
        Read::Map(pairs) => {
            let map = lua.create_table()?;
            for (key, value) in pairs {
                map.raw_set(convert(lua, key, is_resp3)?, convert(lua, value, is_resp3)?)?;
            }
            with_field("map", Value::Table(map))
        }
        Read::Set(members) => {
            let set = lua.create_table()?;
            for member in members {
                set.raw_set(convert(lua, member, is_resp3)?, true)?;
            }
            with_field("set", Value::Table(set))
        }
        Read::Double(text) => {
            let number = String::from_utf8_lossy(text).parse().unwrap_or(f64::NAN);
            with_field("double", Value::Number(number))
        }
        _ => string(value.text().unwrap_or_default().as_bytes()),
    }
}

/// Replies with the result of a script.
pub(super) fn reply(value: &Value, is_resp3: bool, reply: &mut Reply<'_>) {
    write(value, is_resp3, 0, reply);
}

fn write(value: &Value, is_resp3: bool, depth: usize, reply: &mut Reply<'_>) {
    match value {
        Value::String(text) => reply.bulk(&text.as_bytes()),
        Value::Integer(number) => reply.int(*number),
        Value::Number(number) => reply.int(*number as i64),
        Value::Boolean(value) if is_resp3 => reply.boolean(*value),
        Value::Boolean(true) => reply.int(1),
        Value::Table(_) if depth == DEPTH_MAX => {
            reply.error("ERR reached lua stack limit");
        }
        Value::Table(table) => write_table(table, is_resp3, depth, reply),
        _ => reply.nil(),
    }
}

fn write_table(table: &Table, is_resp3: bool, depth: usize, reply: &mut Reply<'_>) {
    let field = |name: &str| table.raw_get::<Value>(name).unwrap_or_default();
    if let Value::String(text) = field("err") {
        return reply.error_bytes(&text.as_bytes());
    }
    if let Value::String(text) = field("ok") {
        return reply.simple(&text.to_string_lossy().replace(['\r', '\n'], " "));
    }
    match field("double") {
        Value::Number(number) => return reply.double(number),
        Value::Integer(number) => return reply.double(number as f64),
        _ => {}
    }
    if let Value::Table(set) = field("set") {
        let pairs: Vec<(Value, Value)> = set.pairs().filter_map(Result::ok).collect();
        reply.set(pairs.len());
        for (member, _) in &pairs {
            write(member, is_resp3, depth + 1, reply);
        }
        return;
    }
    if let Value::Table(map) = field("map") {
        let pairs: Vec<(Value, Value)> = map.pairs().filter_map(Result::ok).collect();
        reply.map(pairs.len());
        for (key, value) in &pairs {
            write(key, is_resp3, depth + 1, reply);
            write(value, is_resp3, depth + 1, reply);
        }
        return;
    }
    let values = (1..).map(|at: i64| table.raw_get::<Value>(at).unwrap_or_default());
    let values: Vec<Value> = values.take_while(|value| !value.is_nil()).collect();
    reply.array(values.len());
    let values = values.iter();
    values.for_each(|value| write(value, is_resp3, depth + 1, reply));
}
