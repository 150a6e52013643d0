//! From the bytes of a file to UTF-8, and files that are not text.
//!
//! A file is UTF-8 unless its byte order mark or an option names another encoding. An encoding is never guessed.

use std::io::{self, BufRead, BufReader, Cursor, Read};
use std::ops::Range;

use encoding_rs::{Decoder, DecoderResult, Encoding, UTF_8};

use crate::buffer::{BUFFER_BYTES, Input};
use crate::file::File;
use crate::options::Options;
use crate::records::{Problem, excerpt};

/// The longest line, row of CSV, or value of JSON.
pub const ROW_BYTES_MAX: usize = 32 << 20;
/// Bytes that decide whether a file is text.
const HEAD_BYTES: u64 = 4096;
/// A byte that is never valid in UTF-8.
const INVALID_BYTE: u8 = 0xff;
/// Characters before an invalid byte that a message shows.
const CONTEXT_CHARS: usize = 20;
/// That of UTF-8.
pub const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";
/// Offset, bytes there, and what the file is.
const BINARY_FORMATS: [(usize, &[u8], &str); 15] = [
    (
        0,
        b"PK\x03\x04",
        "a zip archive or an Excel workbook (xlsx): unpack it, or save it as CSV",
    ),
    (0, b"PK\x05\x06", "an empty zip archive"),
    (
        0,
        b"\xd0\xcf\x11\xe0",
        "an Excel workbook (xls): save it as CSV",
    ),
    (257, b"ustar", "a tar archive: unpack it"),
    (0, b"7z\xbc\xaf", "a 7z archive: unpack it"),
    (0, b"Rar!\x1a", "a rar archive: unpack it"),
    (0, b"\x04\x22\x4d\x18", "compressed with lz4: decompress it"),
    (0, b"\x1f\x8b", "compressed with gzip twice: decompress it"),
    (0, b"PAR1\x15", "Parquet: read_parquet reads it"),
    (0, b"ARROW1\0", "an Arrow file"),
    (0, b"Obj\x01", "an Avro file"),
    (0, b"SQLite format 3\0", "an SQLite database"),
    (0, b"%PDF-", "a PDF document"),
    (0, b"\x89PNG", "a PNG image"),
    (0, b"\xff\xd8\xff", "a JPEG image"),
];

/// Converts another encoding to UTF-8. Invalid bytes stay invalid, so that their row is reported with its line.
struct Decoded {
    input: Input,
    decoder: Decoder,
    text: Cursor<Vec<u8>>,
    has_ended: bool,
}

impl Read for Decoded {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        while self.text.fill_buf()?.is_empty() && !self.has_ended {
            let bytes = self.input.fill_buf()?;
            let is_last = bytes.is_empty();
            let mut text = vec![0; BUFFER_BYTES];
            let (result, read, written) =
                (self.decoder).decode_to_utf8_without_replacement(bytes, &mut text, is_last);
            text.truncate(written);
            if let DecoderResult::Malformed(..) = result {
                text.push(INVALID_BYTE);
            }
            self.input.consume(read);
            self.text = Cursor::new(text);
            self.has_ended = is_last && result == DecoderResult::InputEmpty;
        }
        self.text.read(out)
    }
}

/// Reads the lines that begin in `range`, which is all of the file if it is compressed or in UTF-16. Also returns
/// whether the last line of the file is among them.
///
/// # Errors
/// The file has changed or cannot be read.
pub fn open(
    file: &File,
    encoding: &'static Encoding,
    range: Range<u64>,
) -> io::Result<(Input, bool)> {
    let next_line = |offset: u64| -> io::Result<u64> {
        if offset == 0 || file.is_compressed() || !encoding.is_ascii_compatible() {
            return Ok(offset);
        }
        let mut rest = BufReader::new(file.read(offset - 1..u64::MAX)?);
        Ok(offset - 1 + rest.skip_until(b'\n')? as u64)
    };
    let (start, end) = (next_line(range.start)?, next_line(range.end)?);
    let mut bytes = file.read(start..end.max(start))?;
    if encoding != UTF_8 {
        bytes = Box::new(Decoded {
            input: Input::new(bytes),
            decoder: encoding.new_decoder_without_bom_handling(),
            text: Cursor::default(),
            has_ended: false,
        });
    }
    let mut input = Input::new(bytes);
    if start == 0
        && input
            .peek(BYTE_ORDER_MARK.len())?
            .starts_with(BYTE_ORDER_MARK)
    {
        input.consume(BYTE_ORDER_MARK.len());
    }
    Ok((input, end >= file.bytes()))
}

/// The encoding with a label of the Encoding Standard, or with Python's name `latin-1` or `cp932`.
pub fn encoding_for_label(label: &str) -> Option<&'static Encoding> {
    let label = label
        .to_ascii_lowercase()
        .replace("latin-", "latin")
        .replace("cp932", "shift_jis");
    Encoding::for_label_no_replacement(label.as_bytes())
}

/// The encoding of a file: that of its byte order mark, else that of the options, else UTF-8.
///
/// # Errors
/// The file is not text, or the options name an unknown encoding.
pub fn encoding(file: &File, options: &Options) -> io::Result<&'static Encoding> {
    let parse = |label: &str| {
        let reason = format!("'{label}' is not an encoding such as windows-1252");
        encoding_for_label(label).ok_or_else(|| io::Error::other(reason))
    };
    let given = options.encoding.as_deref().map(parse).transpose()?;
    let mut head = Vec::new();
    file.read(0..file.bytes())?
        .take(HEAD_BYTES)
        .read_to_end(&mut head)?;
    let has =
        |offset: usize, mark: &[u8]| head.get(offset..).is_some_and(|it| it.starts_with(mark));
    if let Some((.., what)) = BINARY_FORMATS
        .iter()
        .find(|(offset, mark, _)| has(*offset, mark))
    {
        return Err(io::Error::other(format!("this is not text, but {what}")));
    }
    if has(0, b"\xff\xfe\0\0") || has(0, b"\0\0\xfe\xff") {
        return Err(io::Error::other(
            "UTF-32 is not supported: save the file as UTF-8",
        ));
    }
    let named = Encoding::for_bom(&head).map(|it| it.0).or(given);
    if let Some(encoding) = named.filter(|it| !it.is_ascii_compatible()) {
        return Ok(encoding);
    }
    // Logs contain NUL after a crash, colours and bells; Hive separates cells by 0x01.
    let controls = head
        .iter()
        .filter(|it| matches!(it, 2..=6 | 0x0e..=0x1a | 0x1c | 0x1d))
        .count();
    if controls > 2 && controls * 50 > head.len() {
        return Err(io::Error::other("this is not text, but a binary file"));
    }
    // Latin letters in UTF-16 are valid UTF-8. A log that was truncated while it was open begins with NUL.
    let mut first_line = head
        .iter()
        .skip_while(|it| **it == 0 || it.is_ascii_whitespace())
        .take_while(|it| **it != b'\n');
    if named.is_none() && first_line.any(|it| *it == 0) {
        return Err(io::Error::other(
            "the first line has a zero byte, as UTF-16 does: use the option encoding='utf-16le', 'utf-16be' or \
             'utf-8' of read_csv, read_json or read_lines",
        ));
    }
    Ok(named.unwrap_or(UTF_8))
}

/// The problem of a row that is not valid UTF-8. Its reason shows the text around the first invalid byte.
pub fn invalid_byte(row: &[u8], options: &Options) -> Problem {
    let valid = row.utf8_chunks().next().map_or("", |it| it.valid());
    let before = valid.char_indices().rev().take(CONTEXT_CHARS);
    let first = before.take_while(|it| it.1 != '\n').last();
    let text = String::from_utf8_lossy(&row[first.map_or(valid.len(), |it| it.0)..]);
    let line = text.lines().next().unwrap_or_default();
    let reason = format!("{} has an invalid byte", excerpt(line.trim()));
    if options.confirms_utf8() {
        return Problem::Malformed(reason);
    }
    Problem::Encoding(format!(
        "{reason}: use the option encoding='windows-1252' (Western Europe, America), 'windows-1250' (Central \
         Europe), 'windows-1251' (Cyrillic), 'shift_jis', 'gbk' or 'macintosh' of read_csv, read_json or read_lines; \
         for damaged UTF-8, use encoding='utf-8'"
    ))
}

/// The error for a row that exceeds [`ROW_BYTES_MAX`]. `what`: its name in the format.
pub fn too_long(what: &str) -> io::Error {
    io::Error::other(format!("{what} is longer than {} MiB", ROW_BYTES_MAX >> 20))
}

/// Appends the next line to `out`. Returns false at the end of the input.
///
/// # Errors
/// Those of `input`, or the line is too long.
pub fn read_line(input: &mut impl BufRead, out: &mut Vec<u8>) -> io::Result<bool> {
    match input.take(ROW_BYTES_MAX as u64).read_until(b'\n', out)? {
        ROW_BYTES_MAX => Err(too_long("a line")),
        len => Ok(len > 0),
    }
}
