//! Reply encoder in four formats. A connection selects its format with `HELLO`.
//!
//! | format | selected by | output |
//! |---|---|---|
//! | RESP2 | default, `HELLO 2` | the same bytes as Redis |
//! | RESP3 | `HELLO 3` | separate types for maps, sets, doubles, nulls and pushes |
//! | line | `HELLO LINE` | one line per reply; a text for people is several lines between two empty ones |
//! | JSON | `HELLO JSON` | one JSON value per line |
//!
//! [`Reply`] writes values directly: a stored string is copied once, from the table to the connection's buffer. Long
//! strings need not be copied at all: see [`Reply::sharing`].
//! Therefore aggregates announce their length first, and in the one-line formats the writer counts the elements that
//! are missing.
//!
//! In the line format, strings are quoted so that they can be pasted as input.
//!
//! Invariant: no aggregate is open between two top-level values ([`Reply::is_complete`]).

mod json;
mod json_items;
pub mod limit;
mod relay;

use json::json_string;

use super::{number, quote};
use crate::shared::{Insertion, SharedSlice};

/// The error that replaces a reply above a limit.
pub const REPLY_TOO_LONG: &str = "ERR the command was executed, but its reply is too long";
/// The error of a unit that needs more memory than the process may use.
#[doc(hidden)]
pub const NO_MEMORY_LEFT: &str =
    "OOM the node would exceed the memory of its process: nothing was changed";

/// The format of a connection's replies.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum ReplyFormat {
    /// Redis's default.
    #[default]
    Resp2,
    /// Typed replies, `HELLO 3`.
    Resp3,
    /// One plain line per reply, `HELLO LINE`.
    Line,
    /// One JSON value per line, `HELLO JSON`.
    Json,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Shape {
    List,
    Map,
    /// A map in JSON with a key that is no text: an array of pairs.
    Pairs,
}

/// What a JSON value becomes as the key of a map.
#[derive(Clone, Copy, PartialEq, Eq)]
enum AsKey {
    /// It is a string.
    Same,
    /// A string with its text: it is a number, a boolean or null.
    Quoted,
    /// The first element of a pair.
    Pair,
}

/// An aggregate with missing elements (one-line formats only).
#[derive(Debug, Clone, Copy)]
struct Open {
    shape: Shape,
    left: usize,
    first: bool,
    /// Where it begins in the buffer.
    start: usize,
}

/// Appends reply values to a buffer.
#[derive(Debug)]
pub struct Reply<'o> {
    out: &'o mut Vec<u8>,
    format: ReplyFormat,
    open: Vec<Open>,
    errors: u64,
    bytes_max: usize,
    /// What shared values may add to `bytes_max`.
    shared_extra: usize,
    is_over_limit: bool,
    /// Whether the error [`NO_MEMORY_LEFT`] was written.
    lacks_memory: bool,
    shares_values: bool,
    shared: Vec<Insertion>,
    shared_bytes: usize,
}

impl<'o> Reply<'o> {
    /// A writer that appends to `out`.
    #[inline]
    pub fn new(out: &'o mut Vec<u8>, format: ReplyFormat) -> Self {
        Reply {
            out,
            format,
            open: Vec::new(),
            errors: 0,
            bytes_max: usize::MAX,
            shared_extra: 0,
            is_over_limit: false,
            lacks_memory: false,
            shares_values: false,
            shared: Vec::new(),
            shared_bytes: 0,
        }
    }

    /// A writer for a reply that no client receives, e.g. on a follower. It omits all strings.
    pub fn discarded(out: &'o mut Vec<u8>) -> Self {
        Reply::new(out, ReplyFormat::Resp2).with_bytes_max(0)
    }

    /// Lets long values be shared instead of copied. The caller inserts [`take_shared`](Self::take_shared) into the
    /// bytes of the buffer when it sends them.
    #[inline]
    pub fn sharing(self) -> Self {
        Reply {
            shares_values: true,
            ..self
        }
    }

    /// Whether long values may be written with [`shared`](Self::shared).
    #[inline]
    pub fn shares_values(&self) -> bool {
        self.shares_values && matches!(self.format, ReplyFormat::Resp2 | ReplyFormat::Resp3)
    }

    /// Whether there are values to take.
    pub fn has_shared(&self) -> bool {
        !self.shared.is_empty()
    }

    /// The values to insert into the buffer, in order.
    pub fn take_shared(&mut self) -> Vec<Insertion> {
        self.shared_bytes = 0;
        std::mem::take(&mut self.shared)
    }

    /// Removes and returns the bytes after the first `from`, and the shared values among them.
    pub fn split_off(&mut self, from: usize) -> (Vec<u8>, Vec<Insertion>) {
        let shared = self.shared.iter().filter(|(at, _)| *at > from);
        let shared = shared.map(|(at, value)| (at - from, value.clone()));
        let rest = (self.out[from..].to_vec(), shared.collect());
        self.truncate(from);
        rest
    }

    /// Copies the shared values after the first `from` bytes into the buffer.
    pub fn copy_shared(&mut self, from: usize) {
        let first = self.shared.partition_point(|&(at, _)| at <= from);
        let Some(&(begin, _)) = self.shared.get(first) else {
            return;
        };
        let rest = self.out.split_off(begin);
        let values = self.shared.drain(first..);
        let bytes: usize = values.as_slice().iter().map(|(_, value)| value.len()).sum();
        self.shared_bytes -= bytes;
        self.out.reserve(rest.len() + bytes);
        let mut copied = 0;
        for (at, value) in values {
            self.out.extend_from_slice(&rest[copied..at - begin]);
            self.out.extend_from_slice(&value);
            copied = at - begin;
        }
        self.out.extend_from_slice(&rest[copied..]);
    }

    /// Appends a reply that `write` builds, and returns a copy of it; `None` if it exceeds both the limit of this
    /// writer and `kept_max` bytes.
    pub fn tee<R>(
        &mut self,
        format: ReplyFormat,
        kept_max: usize,
        write: impl FnOnce(&mut Reply<'_>) -> R,
    ) -> (R, Option<Vec<u8>>) {
        let mut text = Vec::new();
        let mut copy = Reply::new(&mut text, format).with_bytes_max(self.bytes_max.max(kept_max));
        let (result, is_whole) = (write(&mut copy), !copy.is_over_limit);
        self.is_over_limit |= !is_whole;
        if !self.would_exceed_limit(&text) {
            self.raw(&text);
        }
        (result, is_whole.then_some(text))
    }

    /// The current format.
    pub fn format(&self) -> ReplyFormat {
        self.format
    }

    /// Changes the format of later values. Only allowed between top-level values.
    pub fn set_format(&mut self, format: ReplyFormat) {
        debug_assert!(self.is_complete());
        self.format = format;
    }

    /// Returns true if no aggregate is open.
    pub fn is_complete(&self) -> bool {
        self.open.is_empty()
    }

    /// Number of errors written so far.
    pub fn errors(&self) -> u64 {
        self.errors
    }

    /// Length of the buffer in bytes, including earlier content.
    pub fn len(&self) -> usize {
        self.out.len()
    }

    /// As [`len`](Self::len), with the shared values.
    #[inline]
    pub fn total_len(&self) -> usize {
        self.out.len() + self.shared_bytes
    }

    /// Returns true if the buffer is empty.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.out.is_empty()
    }

    /// The content after the first `len` bytes.
    #[inline]
    pub fn written_from(&self, len: usize) -> &[u8] {
        self.out.get(len..).unwrap_or_default()
    }

    /// Passes the buffer to `send`, which leaves it empty.
    pub fn flush_with<R>(&mut self, send: impl FnOnce(&mut Vec<u8>) -> R) -> R {
        debug_assert!(self.is_complete());
        send(self.out)
    }

    /// Removes everything after the first `len` bytes, e.g. a reply suppressed by `CLIENT REPLY`.
    #[inline]
    pub fn truncate(&mut self, len: usize) {
        debug_assert!(self.is_complete());
        self.out.truncate(len);
        while let Some((_, value)) = self.shared.pop_if(|(at, _)| *at > len) {
            self.shared_bytes -= value.len();
        }
    }

    /// Removes everything after the first `len` bytes, also a reply that is incomplete.
    pub fn discard_from(&mut self, len: usize) {
        self.open.clear();
        self.is_over_limit = false;
        self.truncate(len);
    }

    /// Another writer with the same buffer, format and limit.
    pub fn reborrow(&mut self) -> Reply<'_> {
        Reply::new(self.out, self.format).with_bytes_max(self.bytes_max)
    }

    /// The buffer, for appending replies that are already encoded.
    pub fn out(&mut self) -> &mut Vec<u8> {
        debug_assert!(self.is_complete());
        self.out
    }

    /// Appends values already encoded in the current format.
    pub fn raw(&mut self, bytes: &[u8]) {
        debug_assert!(self.is_complete());
        self.out.extend_from_slice(bytes);
    }

    /// The status `OK`.
    #[inline]
    pub fn ok(&mut self) {
        match self.format {
            ReplyFormat::Resp2 | ReplyFormat::Resp3 => self.out.extend_from_slice(b"+OK\r\n"),
            _ => self.simple("OK"),
        }
    }

    /// A status: `PONG`, `QUEUED`, `string`.
    pub fn simple(&mut self, text: &str) {
        if self.overflows(text.len()) {
            return;
        }
        match self.format {
            ReplyFormat::Resp2 | ReplyFormat::Resp3 => {
                self.out.push(b'+');
                self.out.extend_from_slice(text.as_bytes());
                self.end_line();
            }
            ReplyFormat::Line if !self.open.is_empty() && text.contains(' ') => {
                self.line_item(|out| quote::double_quoted(text.as_bytes(), out));
            }
            ReplyFormat::Line => self.line_item(|out| out.extend_from_slice(text.as_bytes())),
            ReplyFormat::Json => {
                self.json_item(|out| json_string(text.as_bytes(), out), AsKey::Same);
            }
        }
    }

    /// A status of a script, which need not be UTF-8. Blanks replace line breaks.
    pub fn simple_bytes(&mut self, text: &[u8]) {
        if self.overflows(text.len()) {
            return;
        }
        let text = on_one_line(text);
        match (std::str::from_utf8(&text), self.format) {
            (Ok(text), _) => self.simple(text),
            (_, ReplyFormat::Line | ReplyFormat::Json) => self.bulk(&text),
            (_, ReplyFormat::Resp2 | ReplyFormat::Resp3) => {
                self.out.push(b'+');
                self.out.extend(text);
                self.end_line();
            }
        }
    }

    /// A binary-safe string.
    pub fn bulk(&mut self, value: &[u8]) {
        if self.would_exceed_limit(value) {
            return self.nil();
        }
        let format = self.format;
        match format {
            ReplyFormat::Resp2 | ReplyFormat::Resp3 => {
                self.out.reserve(value.len() + 16);
                self.length(b'$', value.len());
                self.out.extend_from_slice(value);
                self.end_line();
            }
            _ if self.would_exceed_escaped(value) => self.nil(),
            ReplyFormat::Line => self.line_item(|out| quote::quoted(value, out)),
            ReplyFormat::Json => {
                let as_key = str::from_utf8(value).map_or(AsKey::Pair, |_| AsKey::Same);
                self.json_item(|out| json_string(value, out), as_key);
            }
        }
    }

    /// A long string that is shared with the store. Only if [`shares_values`](Self::shares_values).
    pub fn shared(&mut self, value: SharedSlice) {
        let extra = value.len().min(self.shared_extra);
        (self.bytes_max, self.shared_extra) = (self.bytes_max + extra, self.shared_extra - extra);
        if self.would_exceed_limit(&value) {
            return self.nil();
        }
        self.shared_bytes += value.len();
        self.length(b'$', value.len());
        self.shared.push((self.out.len(), value));
        self.end_line();
    }

    /// A string, or nil for `None`.
    pub fn bulk_or_nil(&mut self, value: Option<&[u8]>) {
        match value {
            Some(value) => self.bulk(value),
            None => self.nil(),
        }
    }

    /// A text for people (INFO, reports): a separate type in RESP3, lines in the line format, otherwise a string.
    pub fn verbatim(&mut self, text: &str) {
        match self.format {
            ReplyFormat::Line if self.open.is_empty() => self.text(text.lines()),
            _ => self.formatted(b"txt", text.as_bytes()),
        }
    }

    /// A verbatim string in RESP3, whose format is cut or padded to three bytes; otherwise a string.
    pub fn formatted(&mut self, format: &[u8], text: &[u8]) {
        if self.format != ReplyFormat::Resp3 {
            return self.bulk(text);
        }
        if self.overflows(text.len()) {
            return;
        }
        self.length(b'=', text.len() + 4);
        self.out
            .extend(format.iter().chain(b"   ").take(3).chain(b":"));
        self.out.extend_from_slice(text);
        self.end_line();
    }

    /// An integer of any length in RESP3; otherwise, or if it is no integer, a string. Blanks replace line breaks.
    pub fn big_number(&mut self, digits: &[u8]) {
        if self.overflows(digits.len()) {
            return;
        }
        let digits = on_one_line(digits);
        let unsigned = digits.strip_prefix(b"-").unwrap_or(&digits);
        let is_integer = !unsigned.is_empty() && unsigned.iter().all(u8::is_ascii_digit);
        if self.format != ReplyFormat::Resp3 || !is_integer {
            return self.bulk(&digits);
        }
        self.out.push(b'(');
        self.out.extend(digits);
        self.end_line();
    }

    /// A text for people that is an array of its lines in the other formats (HELP).
    pub fn lines(&mut self, lines: &[String]) {
        if self.format == ReplyFormat::Line && self.open.is_empty() {
            return self.text(lines.iter().map(String::as_str));
        }
        self.array(lines.len());
        lines.iter().for_each(|line| self.simple(line));
    }

    /// A text in the line format. No other reply begins with an empty line.
    fn text<'t>(&mut self, lines: impl Iterator<Item = &'t str>) {
        self.out.push(b'\n');
        for line in lines.filter(|line| !line.is_empty()) {
            quote::printable(line.as_bytes(), self.out);
            self.out.push(b'\n');
        }
        self.out.push(b'\n');
    }

    /// A signed integer.
    pub fn int(&mut self, value: i64) {
        if self.overflows(0) {
            return;
        }
        let mut digits = itoa::Buffer::new();
        let digits = digits.format(value).as_bytes();
        match self.format {
            ReplyFormat::Resp2 | ReplyFormat::Resp3 => {
                self.out.push(b':');
                self.out.extend_from_slice(digits);
                self.end_line();
            }
            ReplyFormat::Line => self.line_item(|out| out.extend_from_slice(digits)),
            ReplyFormat::Json => self.json_item(|out| out.extend_from_slice(digits), AsKey::Quoted),
        }
    }

    /// An integer, from an unsigned count.
    pub fn count(&mut self, value: usize) {
        self.int(i64::try_from(value).unwrap_or(i64::MAX));
    }

    /// A floating-point number; a string in RESP2.
    pub fn double(&mut self, value: f64) {
        match number::as_integer(value) {
            Some(integer) => self.decimal(itoa::Buffer::new().format(integer)),
            None => self.decimal(&number::format_f64(value)),
        }
    }

    /// A floating-point number with these digits, or `inf`; a string in RESP2.
    pub fn decimal(&mut self, text: &str) {
        if self.overflows(0) {
            return;
        }
        match self.format {
            ReplyFormat::Resp2 => self.bulk(text.as_bytes()),
            ReplyFormat::Resp3 => {
                self.out.push(b',');
                self.out.extend_from_slice(text.as_bytes());
                self.end_line();
            }
            ReplyFormat::Line => self.line_item(|out| out.extend_from_slice(text.as_bytes())),
            ReplyFormat::Json if text.ends_with(|end: char| end.is_ascii_digit()) => {
                self.json_item(|out| out.extend_from_slice(text.as_bytes()), AsKey::Quoted);
            }
            ReplyFormat::Json => {
                self.json_item(|out| json_string(text.as_bytes(), out), AsKey::Same);
            }
        }
    }

    /// A boolean; an integer in RESP2 and in the line format.
    pub fn boolean(&mut self, value: bool) {
        if self.overflows(0) {
            return;
        }
        match self.format {
            ReplyFormat::Resp2 | ReplyFormat::Line => self.int(i64::from(value)),
            ReplyFormat::Resp3 => {
                self.out
                    .extend_from_slice(if value { b"#t\r\n" } else { b"#f\r\n" });
            }
            ReplyFormat::Json => {
                let text: &[u8] = if value { b"true" } else { b"false" };
                self.json_item(|out| out.extend_from_slice(text), AsKey::Quoted);
            }
        }
    }

    /// No value, in place of a string.
    pub fn nil(&mut self) {
        if self.overflows(0) {
            return;
        }
        match self.format {
            ReplyFormat::Resp2 => self.out.extend_from_slice(b"$-1\r\n"),
            ReplyFormat::Resp3 => self.out.extend_from_slice(b"_\r\n"),
            ReplyFormat::Line => self.line_item(|out| out.extend_from_slice(b"(nil)")),
            ReplyFormat::Json => {
                self.json_item(|out| out.extend_from_slice(b"null"), AsKey::Quoted);
            }
        }
    }

    /// No value, in place of an array.
    pub fn nil_array(&mut self) {
        if self.overflows(0) {
            return;
        }
        match self.format {
            ReplyFormat::Resp2 => self.out.extend_from_slice(b"*-1\r\n"),
            _ => self.nil(),
        }
    }

    /// An error. `text` begins with its code (`ERR`, `WRONGTYPE`). It becomes one printable line.
    pub fn error(&mut self, text: &str) {
        self.lacks_memory |= text == NO_MEMORY_LEFT;
        self.error_bytes(text.as_bytes());
    }

    /// Same as [`Reply::error`], for texts that quote a client's input.
    pub fn error_bytes(&mut self, text: &[u8]) {
        // As in Redis, line breaks at the end do not count.
        let is_break = |byte: &u8| matches!(byte, b'\r' | b'\n');
        let breaks = text.iter().rev().take_while(|byte| is_break(byte)).count();
        let text = &text[..text.len() - breaks];
        self.errors += 1;
        if self.overflows(limit::ESCAPE_BYTES_MAX * text.len()) {
            return;
        }
        let flat = |out: &mut Vec<u8>| {
            out.push(b'-');
            quote::printable(text, out);
        };
        match self.format {
            ReplyFormat::Resp2 | ReplyFormat::Resp3 => {
                flat(self.out);
                self.end_line();
            }
            ReplyFormat::Line if self.open.is_empty() => self.line_item(flat),
            ReplyFormat::Line => self.line_item(|out| {
                let mut text_with_dash = Vec::new();
                flat(&mut text_with_dash);
                quote::double_quoted(&text_with_dash, out);
            }),
            ReplyFormat::Json => self.json_item(
                |out| {
                    out.extend_from_slice(b"{\"error\":");
                    json_string(String::from_utf8_lossy(text).as_bytes(), out);
                    out.push(b'}');
                },
                AsKey::Pair,
            ),
        }
    }

    /// Appends `text` to the error that was written last. It contains nothing that JSON escapes.
    pub fn extend_error(&mut self, text: &str) {
        if self.is_over_limit {
            return;
        }
        debug_assert!(self.is_complete());
        let end: &[u8] = match self.format {
            ReplyFormat::Resp2 | ReplyFormat::Resp3 => b"\r\n",
            ReplyFormat::Line => b"\n",
            ReplyFormat::Json => b"\"}\n",
        };
        debug_assert!(self.out.ends_with(end));
        self.out.truncate(self.out.len() - end.len());
        self.out.extend_from_slice(text.as_bytes());
        self.out.extend_from_slice(end);
    }

    /// An ordered collection. The caller writes `len` values next.
    pub fn array(&mut self, len: usize) {
        self.aggregate(b'*', len, Shape::List);
    }

    /// An unordered collection. The caller writes `len` values next.
    pub fn set(&mut self, len: usize) {
        let mark = if self.format == ReplyFormat::Resp3 {
            b'~'
        } else {
            b'*'
        };
        self.aggregate(mark, len, Shape::List);
    }

    /// Key-value pairs. The caller writes `2 * pairs` values next.
    pub fn map(&mut self, pairs: usize) {
        match self.format {
            ReplyFormat::Resp3 => self.aggregate(b'%', pairs, Shape::Map),
            ReplyFormat::Resp2 | ReplyFormat::Line => {
                self.aggregate(b'*', pairs * 2, Shape::List);
            }
            ReplyFormat::Json => self.aggregate(b'{', pairs, Shape::Map),
        }
    }

    /// An out-of-band message (pub/sub). The caller writes `len` values next. RESP2 has no separate type.
    pub fn push(&mut self, len: usize) {
        let mark = if self.format == ReplyFormat::Resp2 {
            b'*'
        } else {
            b'>'
        };
        self.aggregate(mark, len, Shape::List);
    }

    fn aggregate(&mut self, mark: u8, len: usize, shape: Shape) {
        if self.overflows(0) {
            return;
        }
        match self.format {
            ReplyFormat::Resp2 | ReplyFormat::Resp3 => self.length(mark, len),
            ReplyFormat::Line => {
                self.line_separator();
                self.mark_and_number(mark, len);
                self.open.push(Open {
                    shape: Shape::List,
                    left: len,
                    first: false,
                    start: 0,
                });
                self.close_finished();
            }
            ReplyFormat::Json => {
                self.json_separator(AsKey::Pair);
                let start = self.out.len();
                self.out.push(if shape == Shape::Map { b'{' } else { b'[' });
                let left = if shape == Shape::Map { len * 2 } else { len };
                self.open.push(Open {
                    shape,
                    left,
                    first: true,
                    start,
                });
                self.close_finished();
            }
        }
    }

    #[inline(always)]
    fn length(&mut self, mark: u8, len: usize) {
        let digit = |number: usize| b'0' + number as u8;
        match len {
            0..10 => self.out.extend([mark, digit(len), b'\r', b'\n']),
            10..100 => self
                .out
                .extend([mark, digit(len / 10), digit(len % 10), b'\r', b'\n']),
            _ => {
                self.mark_and_number(mark, len);
                self.end_line();
            }
        }
    }

    fn mark_and_number(&mut self, mark: u8, number: usize) {
        self.out.push(mark);
        self.out
            .extend_from_slice(itoa::Buffer::new().format(number).as_bytes());
    }

    fn end_line(&mut self) {
        self.out.extend_from_slice(b"\r\n");
    }

    fn line_separator(&mut self) {
        if !self.open.is_empty() {
            self.out.push(b' ');
        }
    }

    fn line_item(&mut self, write: impl FnOnce(&mut Vec<u8>)) {
        self.line_separator();
        write(self.out);
        self.item_done();
    }

    fn item_done(&mut self) {
        if let Some(open) = self.open.last_mut() {
            debug_assert!(open.left > 0);
            open.left -= 1;
            self.close_finished();
        } else {
            self.out.push(b'\n');
        }
    }

    /// Closes all complete aggregates, innermost first.
    fn close_finished(&mut self) {
        while let Some(open) = self.open.last().copied().filter(|open| open.left == 0) {
            self.open.pop();
            if self.format == ReplyFormat::Json {
                self.out.extend_from_slice(match open.shape {
                    Shape::List => b"]",
                    Shape::Map => b"}",
                    Shape::Pairs => b"]]",
                });
            }
            match self.open.last_mut() {
                Some(outer) => outer.left -= 1,
                None => self.out.push(b'\n'),
            }
        }
    }
}

/// A text with blanks instead of line breaks.
fn on_one_line(text: &[u8]) -> Vec<u8> {
    let blank = |&byte: &u8| if b"\r\n".contains(&byte) { b' ' } else { byte };
    text.iter().map(blank).collect()
}

#[cfg(test)]
mod tests;

/// The reply that `write` builds.
pub fn encoded(format: ReplyFormat, write: impl FnOnce(&mut Reply<'_>)) -> Vec<u8> {
    let mut out = Vec::new();
    write(&mut Reply::new(&mut out, format));
    out
}

/// The reply of a blocking command without an element, and of a transaction whose watch is broken.
pub fn encoded_nil_array(format: ReplyFormat) -> Vec<u8> {
    let mut out = Vec::new();
    Reply::new(&mut out, format).nil_array();
    out
}

/// Whether an encoded reply is an error.
pub fn is_error(reply: &[u8]) -> bool {
    reply.starts_with(b"-") || reply.starts_with(b"{\"error\"")
}
