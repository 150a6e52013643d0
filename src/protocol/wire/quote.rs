//! Redis's quoting of inline arguments. [`split_line`] reads back what [`quoted`] writes.
//!
//! ```text
//! argument = bare | '"' { char | escape } '"' | "'" { char | "\'" } "'"
//! escape   = \n \r \t \b \a \" \\ \xHH; a backslash before any other byte stands for that byte
//! ```
//!
//! A closing quote must be followed by a blank or the end of the line. Arguments are bytes in any encoding. In output,
//! valid UTF-8 stays readable and all other bytes are written as `\xHH`.

use std::ops::Range;

/// Commands whose text is one argument, as it is: in SQL, quotes have another meaning.
const VERBATIM: [&[u8]; 2] = [b"SQL", b"TABLE"];

/// Error: a quote is not closed, or its closing quote is not followed by a blank.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Unbalanced;

/// Returns true for the bytes that separate arguments.
pub fn is_blank(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t' | b'\n' | b'\r' | 0x0b | 0x0c)
}

/// Splits a line into arguments. Argument `i` is `text[ranges[i]]`; both buffers are cleared first.
///
/// # Errors
/// A quote is not closed, or its closing quote is not followed by a blank.
pub fn split_line(
    line: &[u8],
    text: &mut Vec<u8>,
    ranges: &mut Vec<Range<usize>>,
) -> Result<(), Unbalanced> {
    split(line, &[], text, ranges)
}

/// As [`split_line`], for a command: the text after `SQL` or `TABLE` is one argument.
///
/// # Errors
/// As [`split_line`].
pub fn split_command(
    line: &[u8],
    text: &mut Vec<u8>,
    ranges: &mut Vec<Range<usize>>,
) -> Result<(), Unbalanced> {
    split(line, &VERBATIM, text, ranges)
}

fn split(
    line: &[u8],
    verbatim: &[&[u8]],
    text: &mut Vec<u8>,
    ranges: &mut Vec<Range<usize>>,
) -> Result<(), Unbalanced> {
    text.clear();
    ranges.clear();
    let mut at = 0;
    loop {
        while line.get(at).copied().is_some_and(is_blank) {
            at += 1;
        }
        if at == line.len() {
            return Ok(());
        }
        let start = text.len();
        at = take_argument(line, at, text)?;
        ranges.push(start..text.len());
        let is_first = ranges.len() == 1;
        if is_first && verbatim.iter().any(|name| text.eq_ignore_ascii_case(name)) {
            let start = text.len();
            text.extend_from_slice(line[at..].trim_ascii());
            ranges.extend((start < text.len()).then_some(start..text.len()));
            return Ok(());
        }
    }
}

/// Appends the argument that begins at `at` to `text`. Returns the offset of its end.
fn take_argument(line: &[u8], mut at: usize, text: &mut Vec<u8>) -> Result<usize, Unbalanced> {
    loop {
        match line.get(at).copied() {
            None => return Ok(at),
            Some(byte) if is_blank(byte) => return Ok(at),
            Some(quote @ (b'"' | b'\'')) => at = take_quoted(quote, line, at + 1, text)?,
            Some(byte) => {
                text.push(byte);
                at += 1;
            }
        }
    }
}

/// Appends the text up to the closing `quote` to `text`. Returns the offset after the quote.
fn take_quoted(
    quote: u8,
    line: &[u8],
    mut at: usize,
    text: &mut Vec<u8>,
) -> Result<usize, Unbalanced> {
    loop {
        let byte = line.get(at).copied().ok_or(Unbalanced)?;
        let next = line.get(at + 1).copied();
        let (value, len) = match next {
            _ if byte == quote => {
                let is_closed = next.is_none_or(is_blank);
                return is_closed.then_some(at + 1).ok_or(Unbalanced);
            }
            Some(escaped) if byte == b'\\' && quote == b'"' => unescape(escaped, line, at + 2),
            Some(b'\'') if byte == b'\\' => (b'\'', 2),
            _ => (byte, 1),
        };
        text.push(value);
        at += len;
    }
}

/// The value of a backslash and `escaped`, and the length of the escape sequence. `at` is the offset after both.
fn unescape(escaped: u8, line: &[u8], at: usize) -> (u8, usize) {
    match (escaped, hex_pair(line, at)) {
        (b'x', Some(value)) => (value, 4),
        (b'n', _) => (b'\n', 2),
        (b'r', _) => (b'\r', 2),
        (b't', _) => (b'\t', 2),
        (b'b', _) => (0x08, 2),
        (b'a', _) => (0x07, 2),
        (other, _) => (other, 2),
    }
}

fn hex_pair(line: &[u8], at: usize) -> Option<u8> {
    let digit = |byte: u8| char::from(byte).to_digit(16);
    let (high, low) = (digit(*line.get(at)?)?, digit(*line.get(at + 1)?)?);
    Some((high * 16 + low) as u8)
}

/// Returns true if `value` needs no quotes.
fn is_bare(value: &[u8]) -> bool {
    let Ok(text) = std::str::from_utf8(value) else {
        return false;
    };
    !text.is_empty()
        && !matches!(value[0], b'(' | b'-' | b'*' | b'>' | b'#')
        && !text
            .chars()
            .any(|c| c.is_whitespace() || c.is_control() || matches!(c, '"' | '\''))
}

/// Appends `value` as one argument for [`split_line`], in double quotes only if necessary.
pub fn quoted(value: &[u8], out: &mut Vec<u8>) {
    if is_bare(value) {
        out.extend_from_slice(value);
    } else {
        double_quoted(value, out);
    }
}

/// Appends `value` in double quotes.
pub fn double_quoted(value: &[u8], out: &mut Vec<u8>) {
    out.push(b'"');
    for chunk in value.utf8_chunks() {
        for c in chunk.valid().chars() {
            match c {
                '"' => out.extend_from_slice(b"\\\""),
                '\\' => out.extend_from_slice(b"\\\\"),
                '\n' => out.extend_from_slice(b"\\n"),
                '\r' => out.extend_from_slice(b"\\r"),
                '\t' => out.extend_from_slice(b"\\t"),
                c => push_char(c, out),
            }
        }
        chunk.invalid().iter().for_each(|&byte| push_hex(byte, out));
    }
    out.push(b'"');
}

/// Appends `value` in double quotes with the escapes of Redis, which leave only printable ASCII.
pub fn ascii_quoted(value: &[u8], out: &mut Vec<u8>) {
    out.push(b'"');
    for &byte in value {
        match byte {
            0x07 => out.extend_from_slice(b"\\a"),
            0x08 => out.extend_from_slice(b"\\b"),
            b'\'' => out.push(byte),
            _ => out.extend(byte.escape_ascii()),
        }
    }
    out.push(b'"');
}

/// Appends `text` as one line that a terminal displays: line breaks become blanks, other control characters and bytes
/// that are not UTF-8 become `\xHH`.
pub fn printable(text: &[u8], out: &mut Vec<u8>) {
    for chunk in text.utf8_chunks() {
        for c in chunk.valid().chars() {
            match c {
                '\r' | '\n' => out.push(b' '),
                '\t' => out.push(b'\t'),
                c => push_char(c, out),
            }
        }
        chunk.invalid().iter().for_each(|&byte| push_hex(byte, out));
    }
}

fn push_char(c: char, out: &mut Vec<u8>) {
    let mut utf8 = [0; 4];
    let bytes = c.encode_utf8(&mut utf8).as_bytes();
    match c.is_control() {
        true => bytes.iter().for_each(|&byte| push_hex(byte, out)),
        false => out.extend_from_slice(bytes),
    }
}

fn push_hex(byte: u8, out: &mut Vec<u8>) {
    const DIGITS: &[u8; 16] = b"0123456789abcdef";
    out.extend_from_slice(&[
        b'\\',
        b'x',
        DIGITS[usize::from(byte >> 4)],
        DIGITS[usize::from(byte & 15)],
    ]);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn split(line: &[u8]) -> Option<Vec<Vec<u8>>> {
        let (mut text, mut ranges) = (Vec::new(), Vec::new());
        split_line(line, &mut text, &mut ranges).ok()?;
        Some(
            ranges
                .into_iter()
                .map(|range| text[range].to_vec())
                .collect(),
        )
    }

    fn args(args: &[&str]) -> Option<Vec<Vec<u8>>> {
        Some(args.iter().map(|arg| arg.as_bytes().to_vec()).collect())
    }

    #[test]
    fn lines_split_as_redis_splits_them() {
        assert_eq!(
            split(b"set a \"hello world\""),
            args(&["set", "a", "hello world"])
        );
        assert_eq!(split(b"  a\t b  "), args(&["a", "b"]));
        assert_eq!(split(b"'it\\'s' \"\\\"\""), args(&["it's", "\""]));
        assert_eq!(
            split(b"\"\\x41\\x4\\z\""),
            args(&["Ax4z"]),
            "an incomplete hex escape is taken literally"
        );
        assert_eq!(split(b"\"\" ''"), args(&["", ""]));
        assert_eq!(
            split(b"pre\"fix\""),
            args(&["prefix"]),
            "a quote may open within an argument"
        );
        assert_eq!(
            split(b"a\\b"),
            args(&["a\\b"]),
            "a backslash outside of quotes is no escape"
        );
        assert_eq!(
            split(b"\"a\"b"),
            None,
            "a closing quote must end the argument"
        );
        assert_eq!(split(b"\"open"), None);
        assert_eq!(split(b"'open\\'"), None);
        assert_eq!(split(b"\"a\\"), None);
        assert_eq!(split(b""), args(&[]));
    }

    #[test]
    fn only_commands_keep_the_text_after_sql() {
        let line = b"sQl 'a  b' c ";
        assert_eq!(split(line), args(&["sQl", "a  b", "c"]));
        let (mut text, mut ranges) = (Vec::new(), Vec::new());
        split_command(line, &mut text, &mut ranges).unwrap();
        assert_eq!(text, b"sQl'a  b' c");
        assert_eq!(ranges, [0..3, 3..11]);
    }

    #[test]
    fn quoted_values_are_read_back_unchanged() {
        let mut samples: Vec<Vec<u8>> = (0..=255u8).map(|byte| vec![byte]).collect();
        samples.extend((0..=255u8).map(|byte| vec![b'a', byte, b'z']));
        samples.push((0..=255).collect());
        for text in [
            "",
            "plain",
            "two words",
            "-12",
            "-x",
            "(nil)",
            "*3",
            "ünïcode",
            "\u{2028}",
            "\u{85}",
            "\\",
            "\"'",
        ] {
            samples.push(text.as_bytes().to_vec());
        }
        for sample in samples {
            let mut line = Vec::new();
            quoted(&sample, &mut line);
            assert!(
                !line.iter().any(|&byte| byte == b'\n' || byte == b'\r'),
                "more than one line: {line:?}"
            );
            assert!(std::str::from_utf8(&line).is_ok(), "not UTF-8: {line:?}");
            assert_eq!(
                split(&line),
                Some(vec![sample.clone()]),
                "{sample:?} as {line:?}"
            );
        }
    }
}
