//! Text as editors, spreadsheets and shells save it. Every text file of a user is read through this module.
//!
//! | saved as | read as |
//! |---|---|
//! | UTF-8 with a byte order mark | UTF-8 without it |
//! | UTF-16 with a byte order mark | UTF-8; half of a character is an error in a stream, and otherwise `U+FFFD` |
//! | lines that end in CRLF, or all in CR | lines that end in LF |
//!
//! All other bytes stay as they are. Other encodings are not guessed: [`read`] rejects them.

use std::borrow::Cow;
use std::io::{self, Read};
use std::path::Path;

use zeroize::Zeroizing;

/// The byte order mark in UTF-8.
pub const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";
/// Bytes at the beginning of a text that determine its line ends.
pub const LINE_END_BYTES: usize = 64 << 10;
const READ_BYTES: usize = 64 << 10;
/// Bytes of the longest character of UTF-16.
const PAIR_BYTES: usize = 4;

/// How characters are stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Encoding {
    /// UTF-8, or any other bytes.
    Utf8,
    /// UTF-16 with the low byte first.
    Utf16Le,
    /// UTF-16 with the high byte first.
    Utf16Be,
}

impl Encoding {
    /// The encoding that the byte order mark at the start of `head` names, and the length of that mark.
    pub fn from_mark(head: &[u8]) -> (Encoding, usize) {
        match head {
            [0xef, 0xbb, 0xbf, ..] => (Encoding::Utf8, 3),
            [0xff, 0xfe, ..] => (Encoding::Utf16Le, 2),
            [0xfe, 0xff, ..] => (Encoding::Utf16Be, 2),
            _ => (Encoding::Utf8, 0),
        }
    }

    /// LF in this encoding. Its length is that of a code unit.
    pub fn newline(self) -> &'static [u8] {
        match self {
            Encoding::Utf8 => b"\n",
            Encoding::Utf16Le => b"\n\0",
            Encoding::Utf16Be => b"\0\n",
        }
    }

    /// Converts text without a byte order mark to UTF-8.
    pub fn decode(self, bytes: &[u8]) -> Cow<'_, [u8]> {
        if self == Encoding::Utf8 {
            return bytes.into();
        }
        let (units, rest) = bytes.as_chunks();
        // Large enough for every text, so that no copy of a secret is left behind.
        let mut text = String::with_capacity(3 * (units.len() + 1));
        let characters = char::decode_utf16(units.iter().map(|unit| self.unit(*unit)));
        text.extend(characters.map(|it| it.unwrap_or(char::REPLACEMENT_CHARACTER)));
        text.extend(rest.iter().map(|_| char::REPLACEMENT_CHARACTER));
        text.into_bytes().into()
    }

    fn unit(self, bytes: [u8; 2]) -> u16 {
        match self == Encoding::Utf16Be {
            true => u16::from_be_bytes(bytes),
            false => u16::from_le_bytes(bytes),
        }
    }

    /// The length of the whole characters at the beginning of UTF-16 text.
    fn valid(self, bytes: &[u8]) -> usize {
        let (units, _) = bytes.as_chunks();
        let characters = char::decode_utf16(units.iter().map(|unit| self.unit(*unit)));
        let valid = characters.map_while(Result::ok);
        valid.map(|it| 2 * it.len_utf16()).sum()
    }
}

/// What ends the lines of a text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LineEnd {
    /// LF. Every CR is data.
    Lf,
    /// CRLF or LF.
    CrLf,
    /// CR, CRLF or LF.
    Cr,
}

impl LineEnd {
    /// The end of the first line of a UTF-8 text that begins with `head`; [`LineEnd::Lf`] if that line is binary data.
    pub fn detect(head: &[u8]) -> LineEnd {
        let head = &head[..head.len().min(LINE_END_BYTES)];
        let end = memchr::memchr(b'\n', head);
        let line = &head[..end.unwrap_or(head.len().min(LINE_END_BYTES - 1))];
        let is_quoted = memchr::memchr_iter(b'"', line).count() % 2 == 1;
        match end {
            _ if line.contains(&0) => LineEnd::Lf,
            Some(_) if line.ends_with(b"\r") => LineEnd::CrLf,
            // Spreadsheets that end their rows with CR have LF within quoted cells.
            _ if line.contains(&b'\r') && (end.is_none() || is_quoted) => LineEnd::Cr,
            _ => LineEnd::Lf,
        }
    }

    /// Replaces each line end by LF.
    fn convert(self, text: &mut Vec<u8>) {
        if self == LineEnd::Lf {
            return;
        }
        let (mut from, mut length) = (0, 0);
        while let Some(count) = memchr::memchr(b'\r', &text[from..]) {
            text.copy_within(from..=from + count, length);
            (from, length) = (from + count + 1, length + count + 1);
            if text.get(from) == Some(&b'\n') {
                length -= 1;
            } else if self == LineEnd::Cr {
                text[length - 1] = b'\n';
            }
        }
        text.drain(length..from);
    }
}

/// A whole text as UTF-8 without a byte order mark.
pub fn to_utf8(bytes: &[u8]) -> Cow<'_, [u8]> {
    let (encoding, mark) = Encoding::from_mark(bytes);
    encoding.decode(&bytes[mark..])
}

/// A whole text as UTF-8 with lines that end in LF.
pub fn normalize(bytes: &[u8]) -> Vec<u8> {
    let mut text = to_utf8(bytes).into_owned();
    match LineEnd::detect(&text) {
        LineEnd::Cr => LineEnd::Cr.convert(&mut text),
        LineEnd::Lf | LineEnd::CrLf => LineEnd::CrLf.convert(&mut text),
    }
    text
}

/// Reads and [normalizes](normalize) a file. No copy of its content stays in memory.
///
/// # Errors
/// It cannot be read. The text begins with the path.
pub fn read_bytes(path: &Path) -> Result<Zeroizing<Vec<u8>>, String> {
    let bytes = std::fs::read(path).map_err(|error| format!("{}: {error}", path.display()))?;
    Ok(Zeroizing::new(normalize(&Zeroizing::new(bytes))))
}

/// As [`read_bytes`], for a file that must be Unicode.
///
/// # Errors
/// It cannot be read, or has another encoding. The text begins with the path.
pub fn read(path: &Path) -> Result<String, String> {
    let bytes = read_bytes(path)?;
    let valid = bytes.utf8_chunks().next().map_or("", |it| it.valid());
    // Latin letters in UTF-16 without a byte order mark are valid UTF-8, apart from their zero bytes.
    let text = valid.split('\0').next().unwrap_or_default();
    if text.len() == bytes.len() {
        return Ok(text.to_owned());
    }
    let line = text.matches('\n').count() + 1;
    let path = path.display();
    Err(format!(
        "{path}: line {line} is neither UTF-8 nor UTF-16 with a byte order mark; save the file as UTF-8"
    ))
}

/// A stream as UTF-8 without a byte order mark; line ends stay as they are.
pub fn utf8<R: Read>(source: R) -> Reader<R> {
    Reader::new(source, Conversion::Encoding(None))
}

/// A stream as UTF-8 with lines that end in LF, [unless its first line does](LineEnd::detect) already. A line is
/// returned as soon as its LF has arrived.
pub fn lines<R: Read>(source: R) -> Reader<Reader<R>> {
    lines_by(LineEnd::detect, source)
}

/// As [`lines`], for a format with its own rule. `detect` gets the text at least up to its first LF, or
/// [`LINE_END_BYTES`] of it.
pub fn lines_by<R: Read>(detect: fn(&[u8]) -> LineEnd, source: R) -> Reader<Reader<R>> {
    Reader::new(utf8(source), Conversion::UnknownLineEnd(detect))
}

/// A part of a UTF-8 text whose line ends are known, with lines that end in LF.
pub fn lines_ending_in<R: Read>(end: LineEnd, source: R) -> Reader<R> {
    Reader::new(source, Conversion::LineEnd(end))
}

/// What a [`Reader`] converts. Encoding and line end are unknown until the beginning of the source has arrived.
#[derive(Debug, Clone, Copy)]
enum Conversion {
    Encoding(Option<Encoding>),
    UnknownLineEnd(fn(&[u8]) -> LineEnd),
    LineEnd(LineEnd),
}

/// Converts the encoding or the line ends of a stream.
#[derive(Debug)]
pub struct Reader<R> {
    source: R,
    conversion: Conversion,
    /// Bytes whose conversion depends on those that follow.
    pending: Vec<u8>,
    converted: io::Cursor<Vec<u8>>,
    has_ended: bool,
    /// The lines of UTF-16 that are converted.
    lines: usize,
}

impl<R: Read> Reader<R> {
    fn new(source: R, conversion: Conversion) -> Reader<R> {
        Reader {
            source,
            conversion,
            pending: Vec::new(),
            converted: io::Cursor::default(),
            has_ended: false,
            lines: 0,
        }
    }

    /// Whether the pending bytes begin with half of a character of UTF-16.
    fn is_damaged(&self) -> bool {
        let is_utf16 = matches!(
            self.conversion,
            Conversion::Encoding(Some(Encoding::Utf16Le | Encoding::Utf16Be))
        );
        let may_be_completed = !self.has_ended && self.pending.len() < PAIR_BYTES;
        is_utf16 && !self.pending.is_empty() && !may_be_completed
    }

    /// Converts as many pending bytes as possible.
    fn convert(&mut self) -> Vec<u8> {
        let pending = &mut self.pending;
        let has_head = |bytes| self.has_ended || pending.len() >= bytes || pending.contains(&b'\n');
        match self.conversion {
            Conversion::Encoding(None) if has_head(BYTE_ORDER_MARK.len()) => {
                let (encoding, mark) = Encoding::from_mark(pending);
                pending.drain(..mark);
                self.conversion = Conversion::Encoding(Some(encoding));
                self.convert()
            }
            Conversion::UnknownLineEnd(detect) if has_head(LINE_END_BYTES) => {
                self.conversion = Conversion::LineEnd(detect(pending));
                self.convert()
            }
            Conversion::Encoding(None) | Conversion::UnknownLineEnd(_) => Vec::new(),
            Conversion::Encoding(Some(Encoding::Utf8)) | Conversion::LineEnd(LineEnd::Lf) => {
                std::mem::take(pending)
            }
            Conversion::Encoding(Some(encoding)) => {
                let valid = pending.drain(..encoding.valid(pending));
                let text = encoding.decode(valid.as_slice()).into_owned();
                self.lines += memchr::memchr_iter(b'\n', &text).count();
                text
            }
            Conversion::LineEnd(end) => {
                let undecided = usize::from(!self.has_ended && pending.ends_with(b"\r"));
                let rest = pending.split_off(pending.len() - undecided);
                let mut text = std::mem::replace(pending, rest);
                end.convert(&mut text);
                text
            }
        }
    }
}

impl<R: Read> Read for Reader<R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        loop {
            let count = self.converted.read(out)?;
            if count > 0 || out.is_empty() {
                return Ok(count);
            }
            if self.is_damaged() {
                let line = self.lines + 1;
                let reason = format!("line {line} is damaged UTF-16: it has half of a character");
                return Err(io::Error::new(io::ErrorKind::InvalidData, reason));
            }
            if self.has_ended {
                return Ok(0);
            }
            if let Conversion::Encoding(Some(Encoding::Utf8)) | Conversion::LineEnd(LineEnd::Lf) =
                self.conversion
            {
                return self.source.read(out);
            }
            let size = out.len().min(READ_BYTES);
            let count = self.source.read(&mut out[..size])?;
            self.pending.extend_from_slice(&out[..count]);
            self.has_ended = count == 0;
            self.converted = io::Cursor::new(self.convert());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A source that returns at most so many bytes at a time.
    struct Trickle<'a>(&'a [u8], usize);

    impl Read for Trickle<'_> {
        fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
            let size = out.len().min(self.1);
            self.0.read(&mut out[..size])
        }
    }

    fn streamed(bytes: &[u8], size: usize) -> Vec<u8> {
        let mut text = Vec::new();
        lines(Trickle(bytes, size)).read_to_end(&mut text).unwrap();
        text
    }

    #[test]
    fn every_encoding_and_line_end_gives_the_same_text() {
        let expected = "name\tcity\nZoë\t𝄞 \u{10a}\u{a0d}\n\nlast";
        for end in ["\n", "\r\n", "\r"] {
            let plain = expected.replace('\n', end);
            let text = format!("\u{feff}{plain}");
            let low: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
            let high: Vec<u8> = text.encode_utf16().flat_map(u16::to_be_bytes).collect();
            for bytes in [plain.as_bytes(), text.as_bytes(), &low, &high] {
                assert_eq!(normalize(bytes), expected.as_bytes(), "{bytes:?}");
                for size in 1..10 {
                    assert_eq!(streamed(bytes, size), expected.as_bytes(), "{bytes:?}");
                }
            }
        }
    }

    #[test]
    fn other_bytes_of_a_stream_stay_as_they_are() {
        for bytes in [
            &b""[..],
            b"\xef\xbb",
            b"a\0b\0\n\0",
            b"a\nb\r\nc\r",
            b"\0\r\n\xff\r\n",
            b"caf\xe9\n\xef\xbb\xbf",
        ] {
            for size in 1..5 {
                assert_eq!(streamed(bytes, size), bytes);
            }
        }
        assert_eq!(streamed(b"a\r\"b\nc\"\rd", 1), b"a\n\"b\nc\"\nd");
        assert_eq!(streamed(b"a\r\nb\rc\r\r\nd\n", 1), b"a\nb\rc\r\nd\n");
    }

    #[test]
    fn a_line_is_returned_without_a_further_read() {
        for line in [&b"\n"[..], b"a\r\n", b"\xef\xbb\xbf\n", b"\xff\xfea\0\n\0"] {
            let mut reader = lines(line.chain(&b"later"[..]));
            let mut out = [0; 16];
            let count = reader.read(&mut out).unwrap();
            assert_eq!(out[count - 1], b'\n', "{line:?}");
        }
    }

    #[test]
    fn damaged_utf16_is_an_error_after_the_lines_before_it() {
        for damage in [&b"\x34\xd8b\0\n\0"[..], b"\x1e\xdd\n\0", b"\x34\xd8", b"c"] {
            let bytes = [b"\xff\xfea\0\n\0", damage].concat();
            for size in 1..8 {
                let mut text = Vec::new();
                let read = lines(Trickle(&bytes, size)).read_to_end(&mut text);
                assert!(read.unwrap_err().to_string().starts_with("line 2 "));
                assert_eq!(text, b"a\n");
            }
        }
    }
}
