//! Reply parser for clients: RESP bytes -> reply values.
//!
//! The [`Decoder`] accepts input in pieces of any size and returns complete [`Value`]s. RESP2 and RESP3 need no switch:
//! the first byte of an item is its type.
//!
//! ```text
//! item      = line-type text CRLF              + - : _ # , (
//!           | text-type length CRLF text CRLF  $ ! =
//!           | list-type length CRLF item*      * ~ > % |
//! ```
//!
//! State between two calls: the unparsed input, the position up to which it contains no line end, the string being
//! received, and the open aggregates. Therefore no byte is scanned twice, and a large string is copied once.
//!
//! Memory is allocated for received bytes, never for an announced length. [`Limits`] bounds depth, lengths and counts;
//! the decoder does not recurse.
//!
//! Attributes (`|`) are parsed and ignored. Streamed types (`$?`, `*?`) are deliberately absent: no server sends them.
//! After an error the position in the stream is unknown, so every later call returns the same error.

use std::fmt;

use super::number::{parse_i64, parse_u64};

/// Maximum capacity reserved for the elements of an aggregate before they arrive.
const ELEMENTS_RESERVED_MAX: usize = 1024;
/// Maximum capacity reserved for a string before it arrives, in bytes.
const TEXT_BYTES_RESERVED_MAX: usize = 64 * 1024;

/// A reply, or an element of one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Value {
    /// A status: `+OK`.
    Simple(Vec<u8>),
    /// An error without its type byte, e.g. `ERR syntax error`. Blob errors too.
    Error(Vec<u8>),
    /// An integer.
    Int(i64),
    /// A binary-safe string.
    Bulk(Vec<u8>),
    /// No value: `_`, `$-1` or `*-1`.
    Nil,
    /// An ordered collection.
    Array(Vec<Value>),
    /// Key-value pairs in the order received.
    Map(Vec<(Value, Value)>),
    /// An unordered collection.
    Set(Vec<Value>),
    /// An out-of-band message, e.g. pub/sub.
    Push(Vec<Value>),
    /// A floating-point number, as text.
    Double(Vec<u8>),
    /// A boolean.
    Boolean(bool),
    /// A text with a format.
    Verbatim {
        /// `txt` or `mkd`.
        format: [u8; 3],
        /// The text without the format.
        text: Vec<u8>,
    },
    /// An integer beyond 64 bits, as text.
    BigNumber(Vec<u8>),
}

impl Value {
    /// The text of a status or a string; `None` for other types, and if it is not UTF-8.
    pub fn text(&self) -> Option<&str> {
        match self {
            Value::Simple(text) | Value::Bulk(text) | Value::Verbatim { text, .. } => {
                str::from_utf8(text).ok()
            }
            _ => None,
        }
    }
}

/// Replies of no more bytes are decoded however little memory the process has.
pub const SHORT_BYTES_MAX: usize = 64 << 10;

/// The most memory that replies take as [`Value`]s and in one further form, such as the tables of Lua.
pub fn decoded_bytes(replies: &[u8]) -> usize {
    const LINE_BYTES: usize = 64;
    3 * replies.len() + LINE_BYTES * memchr::memmem::find_iter(replies, b"\r\n").count()
}

/// Limits of a [`Decoder`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// Nesting depth of aggregates.
    pub depth_max: usize,
    /// Bytes of a line: status, error, number or header.
    pub line_bytes_max: usize,
    /// Bytes of a string with an announced length.
    pub text_bytes_max: usize,
    /// Elements of one aggregate; a key-value pair counts as one.
    pub elements_max: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Limits {
            depth_max: 32,
            line_bytes_max: 16 << 20,
            text_bytes_max: 512 << 20,
            elements_max: 1 << 28,
        }
    }
}

/// Why the input was rejected: it is not valid RESP, or it exceeds a limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DecodeError {
    /// The first byte of an item is not a known type.
    UnknownType(u8),
    /// A line ends in `\n` without `\r`.
    BareNewline,
    /// A string is not followed by `\r\n`.
    TextNotEnded,
    /// A length is not a canonical unsigned number (or `-1`, where nil may stand).
    BadLength,
    /// Not a 64-bit integer.
    BadInteger,
    /// Neither `t` nor `f`.
    BadBoolean,
    /// A nil with content.
    BadNil,
    /// Not a floating-point number.
    BadDouble,
    /// Not a decimal integer.
    BadBigNumber,
    /// A verbatim string without a format.
    BadVerbatim,
    /// Beyond [`Limits::line_bytes_max`].
    LineTooLong,
    /// Beyond [`Limits::text_bytes_max`].
    TextTooLong,
    /// Beyond [`Limits::elements_max`].
    TooManyElements,
    /// Beyond [`Limits::depth_max`].
    TooDeep,
}

impl fmt::Display for DecodeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            DecodeError::UnknownType(b'H') => "it looks like HTTP: use the port for commands",
            DecodeError::UnknownType(byte) => {
                return write!(
                    f,
                    "unknown reply type '{}'",
                    char::from(*byte).escape_default()
                );
            }
            DecodeError::BareNewline => "a line ends without a carriage return",
            DecodeError::TextNotEnded => "a string is longer than its announced length",
            DecodeError::BadLength => "a length is not a number",
            DecodeError::BadInteger => "an integer is not a 64-bit number",
            DecodeError::BadBoolean => "a boolean is neither t nor f",
            DecodeError::BadNil => "a nil has content",
            DecodeError::BadDouble => "a double is not a number",
            DecodeError::BadBigNumber => "a big number is not an integer",
            DecodeError::BadVerbatim => "a verbatim string has no format",
            DecodeError::LineTooLong => "a line is too long",
            DecodeError::TextTooLong => "a string is too long",
            DecodeError::TooManyElements => "an aggregate has too many elements",
            DecodeError::TooDeep => "aggregates are nested too deeply",
        })
    }
}

impl std::error::Error for DecodeError {}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum TextType {
    Bulk,
    Error,
    Verbatim,
}

/// A string of known length that is being received.
#[derive(Debug)]
struct Text {
    kind: TextType,
    missing: usize,
    bytes: Vec<u8>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ListType {
    Array,
    Set,
    Push,
    Map,
    Attribute,
}

/// An aggregate whose elements are being received.
#[derive(Debug)]
struct Open {
    kind: ListType,
    missing: usize,
    elements: Vec<Value>,
}

/// One step of decoding.
enum Step {
    /// More input is needed.
    Incomplete,
    /// A header was parsed; its content follows.
    Header,
    /// An item is complete.
    Complete(Value),
}

/// Incremental RESP parser.
#[derive(Debug, Default)]
pub struct Decoder {
    limits: Limits,
    input: Vec<u8>,
    /// `input[..at]` is parsed.
    at: usize,
    /// `input[at..searched]` contains no line end.
    searched: usize,
    text: Option<Text>,
    open: Vec<Open>,
    failed: Option<DecodeError>,
}

impl Decoder {
    /// A decoder at the beginning of a stream.
    pub fn new(limits: Limits) -> Self {
        Decoder {
            limits,
            ..Decoder::default()
        }
    }

    /// Appends received bytes.
    pub fn feed(&mut self, bytes: &[u8]) {
        self.input.drain(..self.at);
        self.searched = self.searched.saturating_sub(self.at);
        self.at = 0;
        self.input.extend_from_slice(bytes);
    }

    /// The next complete value, or `None` if more bytes are needed.
    ///
    /// # Errors
    /// The input is not valid RESP or exceeds a limit. The decoder cannot be used any more.
    pub fn next_value(&mut self) -> Result<Option<Value>, DecodeError> {
        if let Some(error) = self.failed {
            return Err(error);
        }
        let decoded = self.decode();
        self.failed = decoded.as_ref().err().copied();
        decoded
    }

    /// Returns true if all input is parsed and no value is incomplete.
    pub fn is_between_values(&self) -> bool {
        self.open.is_empty() && self.text.is_none() && self.at == self.input.len()
    }

    /// Removes and returns the input after the last value, for a connection that changes its protocol.
    pub fn take_unread(&mut self) -> Vec<u8> {
        let unread = self.input.split_off(self.at);
        self.input.clear();
        (self.at, self.searched) = (0, 0);
        unread
    }

    fn decode(&mut self) -> Result<Option<Value>, DecodeError> {
        loop {
            let step = match self.text.take() {
                Some(text) => self.continue_text(text)?,
                None => self.begin_item()?,
            };
            match step {
                Step::Incomplete => return Ok(None),
                Step::Header => {}
                Step::Complete(value) => {
                    if let Some(whole) = self.add_value(value) {
                        return Ok(Some(whole));
                    }
                }
            }
        }
    }

    /// Adds a value to the innermost open aggregate. Returns the outermost value if it is now complete.
    fn add_value(&mut self, mut value: Value) -> Option<Value> {
        while let Some(innermost) = self.open.last_mut() {
            innermost.elements.push(value);
            innermost.missing -= 1;
            if innermost.missing > 0 {
                return None;
            }
            let Open { kind, elements, .. } = self.open.pop()?;
            value = aggregate(kind, elements)?;
        }
        Some(value)
    }

    fn begin_item(&mut self) -> Result<Step, DecodeError> {
        let Some((from, to)) = self.take_line()? else {
            return Ok(Step::Incomplete);
        };
        let (mark, rest) = (self.input[from], &self.input[from + 1..to]);
        let value = match mark {
            b'+' => Value::Simple(rest.to_vec()),
            b'-' => Value::Error(rest.to_vec()),
            b':' => Value::Int(integer(rest)?),
            b'_' => match rest {
                [] => Value::Nil,
                _ => return Err(DecodeError::BadNil),
            },
            b'#' => match rest {
                b"t" => Value::Boolean(true),
                b"f" => Value::Boolean(false),
                _ => return Err(DecodeError::BadBoolean),
            },
            b',' => Value::Double(double(rest)?),
            b'(' => Value::BigNumber(big_number(rest)?),
            b'$' | b'*' if rest == b"-1" => Value::Nil,
            b'$' | b'!' | b'=' => return self.begin_text(mark, from + 1, to),
            b'*' | b'~' | b'>' | b'%' | b'|' => return self.begin_list(mark, from + 1, to),
            unknown => return Err(DecodeError::UnknownType(unknown)),
        };
        Ok(Step::Complete(value))
    }

    /// Range of the next line without its line end. Advances the position to the line after it.
    fn take_line(&mut self) -> Result<Option<(usize, usize)>, DecodeError> {
        let from = self.at;
        let searched = self.searched.max(from);
        let found = memchr::memchr(b'\n', &self.input[searched..]);
        let end = found.map_or(self.input.len(), |offset| searched + offset);
        if end - from > self.limits.line_bytes_max {
            return Err(DecodeError::LineTooLong);
        }
        self.searched = end;
        if found.is_none() {
            return Ok(None);
        }
        self.at = end + 1;
        match self.input[from..end] {
            [b'\r'] => Err(DecodeError::UnknownType(b'\r')),
            [.., b'\r'] => Ok(Some((from, end - 1))),
            _ => Err(DecodeError::BareNewline),
        }
    }

    fn begin_text(&mut self, mark: u8, from: usize, to: usize) -> Result<Step, DecodeError> {
        let missing = length(&self.input[from..to])?;
        if missing > self.limits.text_bytes_max {
            return Err(DecodeError::TextTooLong);
        }
        let kind = match mark {
            b'!' => TextType::Error,
            b'=' => TextType::Verbatim,
            _ => TextType::Bulk,
        };
        let bytes = Vec::with_capacity(missing.min(TEXT_BYTES_RESERVED_MAX));
        self.continue_text(Text {
            kind,
            missing,
            bytes,
        })
    }

    fn continue_text(&mut self, mut text: Text) -> Result<Step, DecodeError> {
        let here = text.missing.min(self.input.len() - self.at);
        if text.bytes.capacity() - text.bytes.len() < here {
            // It doubles, but not beyond the announced length.
            let further = text.missing.min(here.max(text.bytes.len()));
            text.bytes.reserve_exact(further);
        }
        text.bytes
            .extend_from_slice(&self.input[self.at..self.at + here]);
        text.missing -= here;
        self.at += here;
        match self.input.get(self.at..self.at + 2) {
            Some(b"\r\n") if text.missing == 0 => self.at += 2,
            Some(_) if text.missing == 0 => return Err(DecodeError::TextNotEnded),
            _ => {
                self.text = Some(text);
                return Ok(Step::Incomplete);
            }
        }
        Ok(Step::Complete(match text.kind {
            TextType::Bulk => Value::Bulk(text.bytes),
            TextType::Error => Value::Error(text.bytes),
            TextType::Verbatim => verbatim(&text.bytes)?,
        }))
    }

    fn begin_list(&mut self, mark: u8, from: usize, to: usize) -> Result<Step, DecodeError> {
        let count = length(&self.input[from..to])?;
        if count > self.limits.elements_max {
            return Err(DecodeError::TooManyElements);
        }
        let (kind, each) = match mark {
            b'~' => (ListType::Set, 1),
            b'>' => (ListType::Push, 1),
            b'%' => (ListType::Map, 2),
            b'|' => (ListType::Attribute, 2),
            _ => (ListType::Array, 1),
        };
        if count == 0 {
            return Ok(aggregate(kind, Vec::new()).map_or(Step::Header, Step::Complete));
        }
        if self.open.len() == self.limits.depth_max {
            return Err(DecodeError::TooDeep);
        }
        let missing = count.saturating_mul(each);
        self.open.push(Open {
            kind,
            missing,
            elements: Vec::with_capacity(missing.min(ELEMENTS_RESERVED_MAX)),
        });
        Ok(Step::Header)
    }
}

/// The value of a complete aggregate; `None` for an attribute.
fn aggregate(kind: ListType, elements: Vec<Value>) -> Option<Value> {
    match kind {
        ListType::Array => Some(Value::Array(elements)),
        ListType::Set => Some(Value::Set(elements)),
        ListType::Push => Some(Value::Push(elements)),
        ListType::Map => {
            let mut elements = elements.into_iter();
            let pairs = std::iter::from_fn(|| Some((elements.next()?, elements.next()?)));
            Some(Value::Map(pairs.collect()))
        }
        ListType::Attribute => None,
    }
}

fn length(text: &[u8]) -> Result<usize, DecodeError> {
    parse_u64(text)
        .and_then(|length| usize::try_from(length).ok())
        .ok_or(DecodeError::BadLength)
}

fn integer(text: &[u8]) -> Result<i64, DecodeError> {
    let number = match text {
        [b'+', digits @ ..] if digits.first() != Some(&b'-') => digits,
        _ => text,
    };
    parse_i64(number).ok_or(DecodeError::BadInteger)
}

fn double(text: &[u8]) -> Result<Vec<u8>, DecodeError> {
    std::str::from_utf8(text)
        .ok()
        .and_then(|text| text.parse::<f64>().ok())
        .map(|_| text.to_vec())
        .ok_or(DecodeError::BadDouble)
}

fn big_number(text: &[u8]) -> Result<Vec<u8>, DecodeError> {
    let digits = text.strip_prefix(b"-").unwrap_or(text);
    match !digits.is_empty() && digits.iter().all(u8::is_ascii_digit) {
        true => Ok(text.to_vec()),
        false => Err(DecodeError::BadBigNumber),
    }
}

fn verbatim(bytes: &[u8]) -> Result<Value, DecodeError> {
    match bytes {
        &[a, b, c, b':', ref text @ ..] => Ok(Value::Verbatim {
            format: [a, b, c],
            text: text.to_vec(),
        }),
        _ => Err(DecodeError::BadVerbatim),
    }
}

#[cfg(test)]
mod tests;
