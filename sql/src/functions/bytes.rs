//! Functions of PostgreSQL's `bytea`.

use datafusion::common::{Result, ScalarValue, exec_datafusion_err, exec_err};
use marline_reader::records::excerpt;

use super::rowwise::Type::{Bytes, Integer, Text};
use super::rowwise::{Function, Row, function};

/// The letters in a line of base64, as in MIME.
const LINE_LETTERS: usize = 76;

/// The cast of a text to `bytea`.
pub const PARSE: Function = function("bytes of text", &[Text], Bytes, |it| {
    let text = it.text(0);
    let bytes = match text.strip_prefix(r"\x") {
        Some(digits) => parse_hex(digits),
        None => parse_escaped(text),
    };
    match bytes {
        Some(_) => Ok(ScalarValue::Binary(bytes)),
        None => exec_err!("{} is not valid for the type bytea", excerpt(text)),
    }
});
/// The result of PostgreSQL's `encode`, from that of DataFusion and the format.
pub const PADDED: Function = function("padded encoding", &[Text, Text], Text, pad);
/// `length` of a `bytea`.
pub const LENGTH: Function = function("number of bytes", &[Bytes], Integer, |it| {
    Ok((it.bytes(0).len() as i64).into())
});

/// All of these functions.
pub const ALL: &[Function] = &[
    PARSE,
    PADDED,
    LENGTH,
    function("convert_from", &[Bytes, Text], Text, convert_from),
];

/// Pairs of hexadecimal digits, with any blanks between the pairs.
fn parse_hex(digits: &str) -> Option<Vec<u8>> {
    let pairs = digits
        .split_ascii_whitespace()
        .flat_map(|it| it.as_bytes().chunks(2));
    pairs.map(|pair| parse_byte(pair.get(..2)?, 16)).collect()
}

/// A text in which `\\` is a backslash, and `\101` is a byte in octal.
fn parse_escaped(text: &str) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    let mut rest = text.as_bytes();
    loop {
        let (byte, length) = match rest {
            [] => return Some(bytes),
            [b'\\', b'\\', ..] => (b'\\', 2),
            [b'\\', digits @ ..] => (parse_byte(digits.get(..3)?, 8)?, 4),
            [byte, ..] => (*byte, 1),
        };
        bytes.push(byte);
        rest = &rest[length..];
    }
}

/// Unlike `from_str_radix`, accepts no sign.
fn parse_byte(digits: &[u8], radix: u32) -> Option<u8> {
    let mut value = 0;
    for digit in digits {
        value = value * radix + char::from(*digit).to_digit(radix)?;
    }
    value.try_into().ok()
}

fn pad(row: &Row) -> Result<ScalarValue> {
    let encoded = row.text(0);
    if row.text(1) != "base64" {
        return Ok(encoded.into());
    }
    let mut text = String::new();
    for (at, letter) in encoded.chars().enumerate() {
        text.push(letter);
        if (at + 1).is_multiple_of(LINE_LETTERS) {
            text.push('\n');
        }
    }
    text += &"=".repeat(encoded.len().next_multiple_of(4) - encoded.len());
    Ok(text.into())
}

fn convert_from(row: &Row) -> Result<ScalarValue> {
    if !matches!(row.text(1).to_lowercase().as_str(), "utf8" | "utf-8") {
        return exec_err!("convert_from supports only the encoding UTF8");
    }
    str::from_utf8(row.bytes(0))
        .map(ScalarValue::from)
        .map_err(|cause| exec_datafusion_err!("convert_from: {cause}"))
}
