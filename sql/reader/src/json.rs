//! Divides JSON into rows, and these into fields.
//!
//! Values keep their text until their column has a type. Arrow's reader would truncate 2.5 in a column of integers,
//! and cannot put an object into a column of texts.

use std::borrow::Cow;
use std::io::{self, BufRead};

use jiter::{Jiter, JiterError};

use crate::input::{self, ROW_BYTES_MAX};
use crate::options::Shape;

/// Lines that decide whether each line is a row.
const LINES_EXAMINED: usize = 200;

/// A value whose parts are not parsed yet.
pub enum Value<'a> {
    Null,
    Text(Cow<'a, str>),
    /// A number or a boolean.
    Literal,
    List,
    Object,
}

fn parser(json: &str) -> Jiter<'_> {
    Jiter::new(json.as_bytes()).with_allow_inf_nan()
}

fn reason(error: JiterError) -> String {
    format!("invalid JSON: {}", error.error_type)
}

/// Classifies a value without surrounding blanks.
///
/// # Errors
/// It is a string with an invalid escape.
pub fn value(json: &str) -> Result<Value<'_>, String> {
    Ok(match json.as_bytes() {
        b"null" => Value::Null,
        [b'{', ..] => Value::Object,
        [b'[', ..] => Value::List,
        [b'"', text @ .., b'"'] if !text.contains(&b'\\') => {
            Value::Text(json[1..json.len() - 1].into())
        }
        [b'"', ..] => Value::Text(parser(json).next_str().map_err(reason)?.to_owned().into()),
        _ => Value::Literal,
    })
}

/// Checks that a text is one value.
///
/// # Errors
/// The reason if it is not.
pub fn validate(json: &str) -> Result<(), String> {
    let mut parser = parser(json);
    parser
        .next_skip()
        .and_then(|()| parser.finish())
        .map_err(reason)
}

/// Calls `visit` with the key and the value of each field of an object.
///
/// # Errors
/// The text is not one object.
pub fn for_each_field<'a>(
    json: &'a str,
    mut visit: impl FnMut(&str, &'a str),
) -> Result<(), String> {
    let (mut parser, mut key) = (parser(json), String::new());
    let mut next = parser.next_object().map_err(reason)?;
    while let Some(text) = next {
        text.clone_into(&mut key);
        let (first, start) = (parser.peek().map_err(reason)?, parser.current_index());
        parser.known_skip(first).map_err(reason)?;
        visit(&key, &json[start..parser.current_index()]);
        next = parser.next_key().map_err(reason)?;
    }
    parser.finish().map_err(reason)
}

/// The elements of an array.
///
/// # Errors
/// The text is not an array.
pub fn elements(json: &str) -> Result<Vec<&str>, String> {
    let (mut parser, mut all) = (parser(json), Vec::new());
    let mut next = parser.next_array().map_err(reason)?;
    while let Some(first) = next {
        let start = parser.current_index();
        parser.known_skip(first).map_err(reason)?;
        all.push(&json[start..parser.current_index()]);
        next = parser.array_step().map_err(reason)?;
    }
    Ok(all)
}

/// Whether a line between rows is empty, a comment, or the fence of a code block.
fn is_ignored(line: &[u8]) -> bool {
    line.is_empty() || line.starts_with(b"//") || line.starts_with(b"```")
}

/// The shape of a file that begins with `head`.
pub fn detect_shape(head: &str) -> Shape {
    let lines = head
        .lines()
        .map(str::trim)
        .filter(|line| !is_ignored(line.as_bytes()));
    let lines: Vec<&str> = lines.take(LINES_EXAMINED).collect();
    let Some(first) = lines.first() else {
        return Shape::Lines;
    };
    // The last line of the head may be cut off.
    let continues = lines[..lines.len() - 1]
        .iter()
        .any(|line| line.ends_with(['{', '[', ',']));
    let is_per_line = !continues && validate(first).is_ok();
    match first.strip_prefix('[') {
        Some(rest) if !is_per_line || lines.len() == 1 || rest.trim_start().starts_with('{') => {
            Shape::Array
        }
        _ if is_per_line => Shape::Lines,
        _ => Shape::Values,
    }
}

/// Replaces the commas before closing brackets, which edited files have, by blanks.
fn remove_trailing_commas(text: &mut [u8]) {
    let follows_comma = |text: &[u8], at: usize| text[..at].trim_ascii_end().ends_with(b",");
    if !memchr::memchr2_iter(b'}', b']', text).any(|at| follows_comma(text, at)) {
        return;
    }
    let (mut is_in_string, mut is_escaped) = (false, false);
    for at in 0..text.len() {
        match text[at] {
            _ if is_escaped => is_escaped = false,
            b'"' => is_in_string = !is_in_string,
            b'\\' => is_escaped = true,
            b'}' | b']' if !is_in_string && follows_comma(text, at) => {
                let comma = text[..at].trim_ascii_end().len() - 1;
                text[comma] = b' ';
            }
            _ => {}
        }
    }
}

/// Reads one row after the other, without validating it.
pub struct Splitter<R> {
    input: R,
    shape: Shape,
    is_in_array: bool,
    /// The current row.
    pub text: Vec<u8>,
    /// Its first line, from 1.
    pub line: u64,
    /// Line breaks that were read.
    lines: u64,
}

impl<R: BufRead> Splitter<R> {
    /// A reader at the start of a row.
    pub fn new(input: R, shape: Shape) -> Splitter<R> {
        Splitter {
            input,
            shape,
            is_in_array: false,
            text: Vec::new(),
            line: 0,
            lines: 0,
        }
    }

    /// Reads the next row. Returns false at the end of the input.
    ///
    /// # Errors
    /// Those of the input, the row is too long, or the input ends inside the array of rows.
    pub fn advance(&mut self) -> io::Result<bool> {
        let has_row = self.read_row()?;
        remove_trailing_commas(&mut self.text);
        Ok(has_row)
    }

    fn read_row(&mut self) -> io::Result<bool> {
        loop {
            self.text.clear();
            self.line = self.lines + 1;
            let Some(&first) = self.input.fill_buf()?.first() else {
                return match self.is_in_array {
                    true => Err(io::Error::other(
                        "the file ends inside its array: it is incomplete",
                    )),
                    false => Ok(false),
                };
            };
            match first {
                _ if self.shape == Shape::Lines || first == b'/' || first == b'`' => {
                    input::read_line(&mut self.input, &mut self.text)?;
                    self.lines += 1;
                    if !is_ignored(self.text.trim_ascii()) {
                        return Ok(true);
                    }
                    continue;
                }
                b'\n' => self.lines += 1,
                b' ' | b'\t' | b'\r' | b',' => {}
                b'[' if self.shape == Shape::Array && !self.is_in_array => self.is_in_array = true,
                b']' if self.is_in_array => self.is_in_array = false,
                _ => return self.read_value().map(|()| true),
            }
            self.input.consume(1);
        }
    }

    /// Reads up to the first separator outside of brackets and strings.
    fn read_value(&mut self) -> io::Result<()> {
        let (mut depth, mut is_in_string, mut is_escaped, mut is_done) =
            (0usize, false, false, false);
        while !is_done {
            let block = self.input.fill_buf()?;
            let mut len = 0;
            is_done = block.is_empty();
            while len < block.len() && !is_done {
                match block[len] {
                    _ if is_escaped => is_escaped = false,
                    b'"' => is_in_string = !is_in_string,
                    b'\\' => is_escaped = is_in_string,
                    _ if is_in_string => {}
                    b',' | b']' | b' ' | b'\t' | b'\r' | b'\n'
                        if depth == 0 && len + self.text.len() > 0 =>
                    {
                        is_done = true;
                        break;
                    }
                    b'{' | b'[' => depth += 1,
                    b'}' | b']' => {
                        depth = depth.saturating_sub(1);
                        is_done = depth == 0;
                    }
                    _ => {}
                }
                len += 1;
            }
            self.text.extend_from_slice(&block[..len]);
            self.input.consume(len);
            if self.text.len() > ROW_BYTES_MAX {
                return Err(input::too_long(&format!("the value in line {}", self.line)));
            }
        }
        self.lines += memchr::memchr_iter(b'\n', &self.text).count() as u64;
        Ok(())
    }
}
