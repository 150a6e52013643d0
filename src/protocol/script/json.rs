//! The library `cjson`, and its function `encode`.
//!
//! A table whose keys are positive integers is an array, every other one an object, as in lua-cjson.

use std::rc::Rc;

use mlua::{Lua, MultiValue, Table, Value};

use super::budget::{Budget, decoding};
use super::error::failed;
use super::json_decode::{ARRAY_MARK, decode};
use super::json_settings::{Setting, Settings, bad_argument};
use super::number::general;
use super::value::count_pairs;

/// Levels of objects that are read with the faster `for_each`. Each takes one of the 200 nested calls that Lua allows.
const NESTED_CALLS_MAX: usize = 16;

/// An instance of the library with the default settings.
pub(super) fn library(lua: &Lua, budget: &Rc<Budget>) -> mlua::Result<Table> {
    let library = lua.create_table()?;
    let settings = Settings::add_to(lua, &library)?;
    let shared = Rc::clone(&settings);
    let encode = move |lua: &Lua, budget: &Budget, values: MultiValue| {
        let mut encoder = Encoder {
            lua,
            budget,
            settings: &shared,
            out: Vec::with_capacity(256),
        };
        encoder.value(&only_argument(lua, "encode", values)?, 1)?;
        decoding(lua, encoder.out.len(), || lua.create_string(&encoder.out))
    };
    let decode = move |lua: &Lua, budget: &Budget, values: MultiValue| {
        let value = only_argument(lua, "decode", values)?;
        let kind = value.type_name();
        match lua.coerce_string(value)? {
            Some(text) => {
                let text = text.as_bytes();
                decoding(lua, text.len(), || decode(lua, budget, &settings, &text))
            }
            None => bad_argument(lua, "decode", 0, &format!("string expected, got {kind}")),
        }
    };
    let shared = Rc::clone(budget);
    let new = lua.create_function(move |lua, ()| self::library(lua, &shared))?;
    library.set("new", new)?;
    library.set("encode", budget.function(lua, encode)?)?;
    library.set("decode", budget.function(lua, decode)?)?;
    library.set("null", Value::NULL)?;
    library.set("_NAME", "cjson")?;
    library.set("_VERSION", "2.1.0")?;
    Ok(library)
}

fn only_argument(lua: &Lua, name: &str, mut values: MultiValue) -> mlua::Result<Value> {
    match values.pop_front() {
        Some(value) if values.is_empty() => Ok(value),
        _ => bad_argument(lua, name, 0, "expected 1 argument"),
    }
}

struct Encoder<'e> {
    lua: &'e Lua,
    budget: &'e Budget,
    settings: &'e Settings,
    out: Vec<u8>,
}

impl Encoder<'_> {
    fn reject<T>(&self, kind: &str, reason: &str) -> mlua::Result<T> {
        failed(self.lua, &format!("Cannot serialise {kind}: {reason}"))
    }

    /// Appends a value. A table has the level `depth`.
    fn value(&mut self, value: &Value, depth: usize) -> mlua::Result<()> {
        self.budget.count_text(0)?;
        match value {
            Value::Nil => self.out.extend_from_slice(b"null"),
            Value::LightUserData(it) if it.0.is_null() => self.out.extend_from_slice(b"null"),
            Value::Boolean(true) => self.out.extend_from_slice(b"true"),
            Value::Boolean(false) => self.out.extend_from_slice(b"false"),
            Value::Integer(number) => match itoa::Buffer::new().format(*number) {
                text if text.len() <= self.settings.get(Setting::Precision) => {
                    self.out.extend_from_slice(text.as_bytes());
                }
                _ => self.number(*number as f64)?,
            },
            Value::Number(number) => self.number(*number)?,
            Value::String(text) => self.text(&text.as_bytes())?,
            Value::Table(_) if depth > self.settings.depth_max(Setting::EncodeDepth) => {
                return failed(
                    self.lua,
                    &format!("Cannot serialise, excessive nesting ({depth})"),
                );
            }
            Value::Table(table) => match self.array_len(table)? {
                Some(len) => self.array(table, len, depth)?,
                None => self.object(table, depth)?,
            },
            other => return self.reject(other.type_name(), "type not supported"),
        }
        Ok(())
    }

    fn number(&mut self, number: f64) -> mlua::Result<()> {
        let text = match (
            number.is_finite(),
            self.settings.get(Setting::EncodeInvalid),
        ) {
            (true, _) | (false, 1) => &general(number, self.settings.get(Setting::Precision)),
            (false, 0) => return self.reject("number", "must not be NaN or Inf"),
            (false, _) => "null",
        };
        self.out.extend_from_slice(text.as_bytes());
        Ok(())
    }

    fn text(&mut self, text: &[u8]) -> mlua::Result<()> {
        self.budget.count(text.len())?;
        let out = &mut self.out;
        out.push(b'"');
        let mut rest = text;
        let is_escaped = |byte: &u8| matches!(byte, 0..b' ' | b'"' | b'\\' | b'/' | 127);
        while let Some(at) = rest.iter().position(is_escaped) {
            out.extend_from_slice(&rest[..at]);
            let byte = rest[at];
            rest = &rest[at + 1..];
            match byte {
                b'"' | b'\\' | b'/' => out.extend([b'\\', byte]),
                b'\x08' => out.extend_from_slice(b"\\b"),
                b'\t' => out.extend_from_slice(b"\\t"),
                b'\n' => out.extend_from_slice(b"\\n"),
                b'\x0c' => out.extend_from_slice(b"\\f"),
                b'\r' => out.extend_from_slice(b"\\r"),
                _ => {
                    self.budget.count_text(0)?;
                    out.extend_from_slice(format!("\\u{byte:04x}").as_bytes());
                }
            }
        }
        out.extend_from_slice(rest);
        out.push(b'"');
        Ok(())
    }

    /// The length of an array with this table's values; `None`: it is an object.
    fn array_len(&self, table: &Table) -> mlua::Result<Option<usize>> {
        if let Some(metatable) = table.metatable()
            && metatable.raw_get(ARRAY_MARK)?
        {
            return Ok(Some(table.raw_len()));
        }
        if table.raw_len() == 0
            && let Some(Ok((Value::String(_), _))) = table.pairs::<Value, bool>().next()
        {
            return Ok(None);
        }
        let mut len = Some(0);
        let count = count_pairs(table, self.budget, |key| match *key {
            // The length in Redis is an `int`.
            Value::Integer(at @ 1..=0x7fff_ffff) => len = len.map(|len| (at as usize).max(len)),
            _ => len = None,
        })?;
        let (len, ratio) = (len.unwrap_or(0), self.settings.get(Setting::SparseRatio));
        let is_sparse =
            ratio > 0 && len > ratio * count && len > self.settings.get(Setting::SparseSafeLen);
        match is_sparse && self.settings.get(Setting::SparseConverts) == 0 {
            true => self.reject("table", "excessively sparse array"),
            false => Ok(Some(len).filter(|&len| len > 0 && !is_sparse)),
        }
    }

    fn array(&mut self, table: &Table, len: usize, depth: usize) -> mlua::Result<()> {
        self.out.push(b'[');
        for at in 1..=len {
            self.out.extend((at > 1).then_some(b','));
            self.value(&table.raw_get(at)?, depth + 1)?;
        }
        self.out.push(b']');
        Ok(())
    }

    fn object(&mut self, table: &Table, depth: usize) -> mlua::Result<()> {
        self.out.push(b'{');
        let mut is_first = true;
        let mut field = |name: Value, value: Value| {
            self.out
                .extend((!std::mem::take(&mut is_first)).then_some(b','));
            match name {
                Value::String(name) => self.text(&name.as_bytes())?,
                Value::Integer(_) | Value::Number(_) => {
                    self.out.push(b'"');
                    self.value(&name, depth)?;
                    self.out.push(b'"');
                }
                _ => return self.reject(name.type_name(), "table key must be a number or string"),
            }
            self.out.push(b':');
            self.value(&value, depth + 1)
        };
        match depth <= NESTED_CALLS_MAX {
            true => table.for_each(field)?,
            false => (table.pairs())
                .try_for_each(|pair| pair.and_then(|(name, value)| field(name, value)))?,
        }
        self.out.push(b'}');
        Ok(())
    }
}
