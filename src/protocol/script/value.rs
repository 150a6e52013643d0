//! Values of Lua and replies.
//!
//! | reply | value | reply |
//! |---|---|---|
//! | integer | number | integer, without the fraction |
//! | bulk string | string | bulk string |
//! | array | table `{1, 2}` | array, up to the first nil |
//! | status, error | `{ok = text}`, `{err = text}` | status, error |
//! | map, set, double | `{map = {a = 1}}`, `{set = {a = true}}`, `{double = 1.5}` | map, set, double |
//! | | `{big_number = digits}` | big number |
//! | verbatim string | `{verbatim_string = {format = "txt", string = text}}` | verbatim string |
//! | nil | `false`, or nil after `redis.setresp(3)` | nil |
//! | | `true` | 1, or true after `redis.setresp(3)` |

use mlua::{Either, IntoLua, Lua, Table, Value};

use crate::wire::decode::{Decoder, Limits};
use crate::wire::reply::Reply;
use crate::wire::{decode, number};

use super::budget::Budget;
use super::number::signed;

/// Depth of tables in a reply.
const DEPTH_MAX: usize = 100;
/// Longest string for which a check of its encoding is cheaper than a reference, in bytes.
const CHECKED_BYTES_MAX: usize = 256;

/// Bytes that become a string.
pub(super) struct Bytes<'t>(&'t [u8]);

impl IntoLua for Bytes<'_> {
    fn into_lua(self, lua: &Lua) -> mlua::Result<Value> {
        lua.create_string(self.0).map(Value::String)
    }
}

/// A string for Lua. mlua pushes a `str` directly, but needs a counted reference for other bytes.
pub(super) fn text(bytes: &[u8]) -> Either<&str, Bytes<'_>> {
    if bytes.len() <= CHECKED_BYTES_MAX
        && let Ok(text) = str::from_utf8(bytes)
    {
        return Either::Left(text);
    }
    Either::Right(Bytes(bytes))
}

/// Takes a bulk string off the beginning of `reply`. The inner `None` is a nil.
fn take_bulk<'r>(reply: &mut &'r [u8]) -> Option<Option<&'r [u8]>> {
    let Ok(len) = usize::try_from(take_length(reply, b'$')?) else {
        return Some(None);
    };
    let text = reply.get(..len)?;
    *reply = reply.get(len + 2..)?;
    Some(Some(text))
}

/// Takes a line with this type and a number off the beginning of `reply`.
fn take_length(reply: &mut &[u8], mark: u8) -> Option<i64> {
    let rest = reply.strip_prefix(&[mark])?;
    let end = rest.iter().position(|&byte| byte == b'\r')?;
    *reply = rest.get(end + 2..)?;
    number::parse_i64(&rest[..end])
}

/// The elements of a reply that is an array of bulk strings and nils; `None` for any other.
fn flat_array(mut reply: &[u8]) -> Option<Vec<Option<&[u8]>>> {
    let len = usize::try_from(take_length(&mut reply, b'*')?).ok()?;
    let mut elements = Vec::with_capacity(len.min(reply.len()));
    for _ in 0..len {
        elements.push(take_bulk(&mut reply)?);
    }
    Some(elements)
}

/// A table with one field.
fn with_field(lua: &Lua, name: &str, value: impl IntoLua) -> mlua::Result<Value> {
    lua.create_table_from([(name, value)]).map(Value::Table)
}

/// An array with these values.
pub(super) fn array(
    lua: &Lua,
    values: impl ExactSizeIterator<Item = mlua::Result<Value>>,
) -> mlua::Result<Value> {
    let table = lua.create_table_with_capacity(values.len(), 0)?;
    for (at, value) in values.enumerate() {
        table.raw_seti(at + 1, value?)?;
    }
    Ok(Value::Table(table))
}

/// The value of a complete reply in RESP.
pub(super) fn read(lua: &Lua, reply: &[u8], is_resp3: bool) -> mlua::Result<Value> {
    // Nearly all replies are short: they need no decoder.
    let line_end = memchr::memchr(b'\r', reply).unwrap_or(reply.len());
    let line = &reply[1.min(reply.len())..line_end];
    match (reply.first(), number::parse_i64(line)) {
        (Some(b':'), Some(number)) => return Ok(Value::Number(number as f64)),
        (Some(b'+'), _) => return with_field(lua, "ok", text(line)),
        (Some(b'$'), Some(-1)) => return Ok(Value::Boolean(false)),
        (Some(b'$'), Some(len @ 0..)) => {
            let text = reply.get(line_end + 2..line_end + 2 + len as usize);
            return Ok(Value::String(lua.create_string(text.unwrap_or_default())?));
        }
        (Some(b'*'), _) if let Some(elements) = flat_array(reply) => {
            let values = elements.into_iter().map(|element| match element {
                Some(bytes) => Either::Left(text(bytes)),
                None => Either::Right(false),
            });
            return lua.create_sequence_from(values).map(Value::Table);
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
        _ => with_field(lua, "err", "ERR malformed reply"),
    }
}

fn convert(lua: &Lua, value: &decode::Value, is_resp3: bool) -> mlua::Result<Value> {
    use decode::Value as Read;
    let string = |text: &[u8]| lua.create_string(text).map(Value::String);
    match value {
        Read::Simple(text) => with_field(lua, "ok", string(text)?),
        Read::Error(text) => with_field(lua, "err", string(text)?),
        Read::Int(number) => Ok(Value::Number(*number as f64)),
        Read::Bulk(text) => string(text),
        Read::Nil if is_resp3 => Ok(Value::Nil),
        Read::Nil => Ok(Value::Boolean(false)),
        Read::Array(values) => array(lua, values.iter().map(|it| convert(lua, it, is_resp3))),
        Read::Map(pairs) => {
            let map = lua.create_table()?;
            for (key, value) in pairs {
                map.raw_set(convert(lua, key, is_resp3)?, convert(lua, value, is_resp3)?)?;
            }
            with_field(lua, "map", Value::Table(map))
        }
        Read::Set(members) => {
            let set = lua.create_table()?;
            for member in members {
                set.raw_set(convert(lua, member, is_resp3)?, true)?;
            }
            with_field(lua, "set", Value::Table(set))
        }
        Read::Double(text) => {
            let number = String::from_utf8_lossy(text).parse().unwrap_or(f64::NAN);
            with_field(lua, "double", Value::Number(number))
        }
        Read::Verbatim { format, text } => {
            let fields = [("format", string(format)?), ("string", string(text)?)];
            with_field(lua, "verbatim_string", lua.create_table_from(fields)?)
        }
        _ => string(value.text().unwrap_or_default().as_bytes()),
    }
}

/// Replies with the result of a script. After an error, the reply is incomplete.
pub(super) fn reply(
    value: &Value,
    is_resp3: bool,
    budget: &Budget,
    reply: &mut Reply<'_>,
) -> mlua::Result<()> {
    Writer {
        is_resp3,
        budget,
        reply,
    }
    .write(value, 0)
}

struct Writer<'w, 'o> {
    is_resp3: bool,
    budget: &'w Budget,
    reply: &'w mut Reply<'o>,
}

impl Writer<'_, '_> {
    fn write(&mut self, value: &Value, depth: usize) -> mlua::Result<()> {
        if let Value::String(text) = value {
            let text = text.as_bytes();
            self.budget.count_text(text.len())?;
            self.reply.bulk(&text);
            return Ok(());
        }
        self.budget.count_value(value)?;
        match value {
            Value::Integer(number) => self.reply.int(*number),
            Value::Number(number) => self.reply.int(signed(*number)),
            Value::Boolean(value) if self.is_resp3 => self.reply.boolean(*value),
            Value::Boolean(true) => self.reply.int(1),
            Value::Table(_) if depth == DEPTH_MAX => {
                self.reply.error("ERR reached lua stack limit");
            }
            Value::Table(table) => self.write_table(table, depth + 1)?,
            _ => self.reply.nil(),
        }
        Ok(())
    }

    fn write_table(&mut self, table: &Table, depth: usize) -> mlua::Result<()> {
        let budget = self.budget;
        // Most tables are plain arrays. One pass over the keys is cheaper than looking up five names.
        let (mut is_array, mut last) = (true, 0);
        let count = count_pairs(table, budget, |key| match *key {
            Value::Integer(index @ 1..) => last = last.max(index as usize),
            _ => is_array = false,
        })?;
        if is_array && last == count {
            return self.write_array(table, count, depth);
        }
        let field = |name: &str| {
            let value = table.raw_get(name)?;
            budget.count_value(&value).map(|()| value)
        };
        let as_number = |value: Value| value.as_number().or(value.as_integer().map(|it| it as f64));
        if let Value::String(text) = field("err")? {
            self.reply.error_bytes(&text.as_bytes());
        } else if let Value::String(text) = field("ok")? {
            self.reply.simple_bytes(&text.as_bytes());
        } else if let Some(number) = as_number(field("double")?) {
            self.reply.double(number);
        } else if let Value::String(digits) = field("big_number")? {
            self.reply.big_number(&digits.as_bytes());
        } else if let Value::Table(verbatim) = field("verbatim_string")?
            && let Value::String(format) = verbatim.raw_get("format")?
            && let Value::String(text) = verbatim.raw_get("string")?
        {
            budget.count_text(text.as_bytes().len())?;
            self.reply.formatted(&format.as_bytes(), &text.as_bytes());
        } else if let Value::Table(set) = field("set")? {
            let set = stable(&set, budget)?;
            self.reply.set(count_pairs(&set, budget, |_| ())?);
            set.for_each(|member, _: Value| self.write(&member, depth))?;
        } else if let Value::Table(map) = field("map")? {
            let map = stable(&map, budget)?;
            self.reply.map(count_pairs(&map, budget, |_| ())?);
            map.for_each(|key, value| {
                self.write(&key, depth)?;
                self.write(&value, depth)
            })?;
        } else {
            let len = table.sequence_values::<bool>().count();
            self.write_array(table, len, depth)?;
        }
        Ok(())
    }

    fn write_array(&mut self, table: &Table, len: usize, depth: usize) -> mlua::Result<()> {
        self.reply.array(len);
        (1..=len).try_for_each(|at| self.write(&table.raw_get(at)?, depth))
    }
}

/// A table with the same pairs, which keeps them until it is encoded. The garbage collector may remove pairs from a
/// weak table after they were counted, so a table with a metatable is copied.
pub(super) fn stable(table: &Table, budget: &Budget) -> mlua::Result<Table> {
    if !table.has_metatable() {
        return Ok(table.clone());
    }
    let copy = table.weak_lua().upgrade().create_table()?;
    table.for_each(|key: Value, value: Value| {
        budget.count_text(0)?;
        copy.raw_set(key, value)
    })?;
    Ok(copy)
}

/// The number of keys of a table, each of which is passed to `inspect`.
pub(super) fn count_pairs(
    table: &Table,
    budget: &Budget,
    mut inspect: impl FnMut(&Value),
) -> mlua::Result<usize> {
    let mut count = 0;
    table.for_each(|key, _: bool| {
        count += 1;
        inspect(&key);
        budget.count(1)
    })?;
    Ok(count)
}
