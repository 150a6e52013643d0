//! `cjson.decode`. As lua-cjson, it accepts any bytes in strings and the numbers of C's `strtod`, and its errors name
//! the unexpected token.

use std::borrow::Cow;

use mlua::{Lua, Value};

use super::budget::Budget;
use super::error::failed;
use super::json_settings::{Setting, Settings};
use super::number::strtod;
use super::value::text;

/// The field of a metatable that makes its table an array.
pub(super) const ARRAY_MARK: &str = "__is_cjson_array";

enum Token<'t> {
    /// One of `{}[]:,`, or 0 at the end.
    Mark(u8),
    Text(Cow<'t, [u8]>),
    Number(f64),
    Boolean(bool),
    Null,
    /// Why the input is no token.
    Invalid(&'static str),
}

impl Token<'_> {
    fn name(&self) -> &'static str {
        match self {
            Token::Mark(b'{') => "T_OBJ_BEGIN",
            Token::Mark(b'}') => "T_OBJ_END",
            Token::Mark(b'[') => "T_ARR_BEGIN",
            Token::Mark(b']') => "T_ARR_END",
            Token::Mark(b':') => "T_COLON",
            Token::Mark(b',') => "T_COMMA",
            Token::Mark(_) => "T_END",
            Token::Text(_) => "T_STRING",
            Token::Number(_) => "T_NUMBER",
            Token::Boolean(_) => "T_BOOLEAN",
            Token::Null => "T_NULL",
            Token::Invalid(reason) => reason,
        }
    }
}

struct Decoder<'t> {
    lua: &'t Lua,
    budget: &'t Budget,
    settings: &'t Settings,
    text: &'t [u8],
    /// The position of the next byte.
    at: usize,
    /// The position of the last token, or of the error in it.
    token_at: usize,
}

/// The value of a text in JSON.
pub(super) fn decode(
    lua: &Lua,
    budget: &Budget,
    settings: &Settings,
    text: &[u8],
) -> mlua::Result<Value> {
    budget.count(text.len())?;
    if matches!(text, [0, _, ..] | [_, 0, ..]) {
        return failed(lua, "JSON parser does not support UTF-16 or UTF-32");
    }
    let text = &text[..memchr::memchr(0, text).unwrap_or(text.len())];
    let mut decoder = Decoder {
        lua,
        budget,
        settings,
        text,
        at: 0,
        token_at: 0,
    };
    let first = decoder.next();
    let value = decoder.value(first, 1)?;
    match decoder.next() {
        Token::Mark(0) => Ok(value),
        other => decoder.unexpected("the end", &other),
    }
}

impl<'t> Decoder<'t> {
    fn unexpected<T>(&self, expected: &str, found: &Token<'_>) -> mlua::Result<T> {
        let (found, at) = (found.name(), self.token_at + 1);
        failed(
            self.lua,
            &format!("Expected {expected} but found {found} at character {at}"),
        )
    }

    /// The value that begins with this token. A table has the level `depth`.
    fn value(&mut self, token: Token<'t>, depth: usize) -> mlua::Result<Value> {
        match token {
            Token::Text(text) => self.lua.create_string(text).map(Value::String),
            Token::Number(number) => Ok(Value::Number(number)),
            Token::Boolean(value) => Ok(Value::Boolean(value)),
            Token::Null => Ok(Value::NULL),
            Token::Mark(b'{' | b'[') if depth > self.settings.depth_max(Setting::DecodeDepth) => {
                let at = self.at;
                let text =
                    format!("Found too many nested data structures ({depth}) at character {at}");
                failed(self.lua, &text)
            }
            Token::Mark(b'{') => self.object(depth),
            Token::Mark(b'[') => self.array(depth),
            other => self.unexpected("value", &other),
        }
    }

    /// The first token of the first element; `None` if the table ends with `end` instead.
    fn first_element(&mut self, end: u8) -> Option<Token<'t>> {
        Some(self.next()).filter(|token| !matches!(token, Token::Mark(mark) if *mark == end))
    }

    /// The same for a later element, which follows a comma.
    fn next_element(&mut self, end: u8, expected: &str) -> mlua::Result<Option<Token<'t>>> {
        self.budget.count(1)?;
        match self.next() {
            Token::Mark(b',') => Ok(Some(self.next())),
            Token::Mark(mark) if mark == end => Ok(None),
            other => self.unexpected(expected, &other),
        }
    }

    fn object(&mut self, depth: usize) -> mlua::Result<Value> {
        let (table, mut next) = (self.lua.create_table()?, self.first_element(b'}'));
        while let Some(token) = next {
            let Token::Text(name) = token else {
                return self.unexpected("object key string", &token);
            };
            let colon = self.next();
            if !matches!(colon, Token::Mark(b':')) {
                return self.unexpected("colon", &colon);
            }
            match self.next() {
                Token::Text(value) => table.raw_set(text(&name), text(&value))?,
                token => table.raw_set(text(&name), self.value(token, depth + 1)?)?,
            }
            next = self.next_element(b'}', "comma or object end")?;
        }
        Ok(Value::Table(table))
    }

    fn array(&mut self, depth: usize) -> mlua::Result<Value> {
        let (table, mut next) = (self.lua.create_table()?, self.first_element(b']'));
        if self.settings.get(Setting::MarksArrays) != 0 {
            table.set_metatable(Some(self.lua.create_table_from([(ARRAY_MARK, true)])?))?;
        }
        let mut len = 0;
        while let Some(token) = next {
            len += 1;
            match token {
                Token::Text(value) => table.raw_seti(len, text(&value))?,
                token => table.raw_seti(len, self.value(token, depth + 1)?)?,
            }
            next = self.next_element(b']', "comma or array end")?;
        }
        Ok(Value::Table(table))
    }

    fn next(&mut self) -> Token<'t> {
        let blanks = self.text[self.at..]
            .iter()
            .take_while(|byte| matches!(byte, b' ' | b'\t' | b'\r' | b'\n'));
        self.at += blanks.count();
        self.token_at = self.at;
        let rest = &self.text[self.at..];
        let is_lenient = self.settings.get(Setting::DecodeInvalid) != 0;
        let (len, token) = match *rest {
            [] => (0, Token::Mark(0)),
            [mark @ (b'{' | b'}' | b'[' | b']' | b':' | b','), ..] => (1, Token::Mark(mark)),
            [b'"', ..] => return self.string().unwrap_or_else(Token::Invalid),
            [b't', b'r', b'u', b'e', ..] => (4, Token::Boolean(true)),
            [b'f', b'a', b'l', b's', b'e', ..] => (5, Token::Boolean(false)),
            [b'n', b'u', b'l', b'l', ..] => (4, Token::Null),
            [
                first @ (b'-' | b'0'..=b'9' | b'+' | b'i' | b'I' | b'n' | b'N'),
                ..,
            ] => match strtod(rest).filter(|_| is_lenient || is_standard(rest)) {
                Some((len, number)) => (len, Token::Number(number)),
                None if matches!(first, b'-' | b'0'..=b'9') || first == b'+' && is_lenient => {
                    (0, Token::Invalid("invalid number"))
                }
                None => (0, Token::Invalid("invalid token")),
            },
            _ => (0, Token::Invalid("invalid token")),
        };
        self.at += len;
        token
    }

    /// The string whose quotation mark is the next byte.
    fn string(&mut self) -> Result<Token<'t>, &'static str> {
        let mut unescaped = Vec::new();
        self.at += 1;
        loop {
            let rest = &self.text[self.at..];
            let (plain, rest) =
                rest.split_at(memchr::memchr2(b'"', b'\\', rest).unwrap_or(rest.len()));
            self.at += plain.len();
            if rest.starts_with(b"\"") {
                self.at += 1;
                return Ok(Token::Text(match unescaped.is_empty() {
                    true => Cow::Borrowed(plain),
                    false => Cow::Owned([&unescaped, plain].concat()),
                }));
            }
            let (len, character) = escaped(rest).inspect_err(|_| self.token_at = self.at)?;
            unescaped.extend_from_slice(plain);
            unescaped.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
            self.at += len;
        }
    }
}

/// Whether a number begins as JSON demands.
fn is_standard(text: &[u8]) -> bool {
    match text.strip_prefix(b"-").unwrap_or(text) {
        [b'0', b'0'..=b'9' | b'x' | b'X', ..] => false,
        digits => matches!(digits, [b'0'..=b'9' | b'.', ..]),
    }
}

/// The length and the character of the escape sequence at the beginning of `text`.
fn escaped(text: &[u8]) -> Result<(usize, char), &'static str> {
    let character = match *text {
        [] => return Err("unexpected end of string"),
        [_, b'u', ..] => return unicode(text).ok_or("invalid unicode escape code"),
        [_, byte @ (b'"' | b'\\' | b'/'), ..] => char::from(byte),
        [_, b'b', ..] => '\x08',
        [_, b'f', ..] => '\x0c',
        [_, b'n', ..] => '\n',
        [_, b'r', ..] => '\r',
        [_, b't', ..] => '\t',
        _ => return Err("invalid escape code"),
    };
    Ok((2, character))
}

/// `\u` and four hexadecimal digits, or two of them for a surrogate pair.
fn unicode(text: &[u8]) -> Option<(usize, char)> {
    let units = text.chunks_exact(6).map_while(|sequence| {
        let mut digits = sequence.strip_prefix(b"\\u")?.iter();
        digits.try_fold(0, |unit, &digit| {
            Some(unit << 4 | char::from(digit).to_digit(16)? as u16)
        })
    });
    let character = char::decode_utf16(units).next()?.ok()?;
    Some((6 * character.len_utf16(), character))
}
