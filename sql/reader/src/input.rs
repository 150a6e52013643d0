//! From the bytes of a file to UTF-8: encodings, and files that are not text.

use std::io::{self, BufRead, BufReader, Read};
use std::ops::Range;

use chardetng::{EncodingDetector, Iso2022JpDetection, Utf8Detection};
use encoding_rs::{Encoding, UTF_8, UTF_16BE, UTF_16LE, WINDOWS_1252};
use encoding_rs_io::DecodeReaderBytesBuilder;

use crate::buffer::{BUFFER_BYTES, Input};
use crate::file::File;
use crate::options::Format;

/// The longest line, row of CSV, or value of JSON.
pub const ROW_BYTES_MAX: usize = 32 << 20;
/// Bytes that decide whether a file is text.
const HEAD_BYTES: u64 = 4096;
/// Bytes outside of ASCII from which a guessed encoding is trusted.
const EVIDENCE_BYTES_MIN: usize = 32;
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
        bytes = Box::new(
            DecodeReaderBytesBuilder::new()
                .encoding(Some(encoding))
                .build(bytes),
        );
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

/// The encoding of a file, according to its first `bytes` bytes. A file of lines is UTF-8 or UTF-16.
///
/// # Errors
/// The file is not text, or has too little text to reveal its encoding.
pub fn detect_encoding(file: &File, format: Format, bytes: u64) -> io::Result<&'static Encoding> {
    let mut head = Vec::new();
    open(file, UTF_8, 0..file.bytes())?
        .0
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
    if let Some(encoding) = utf_16(&head) {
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
    match format {
        Format::Lines => Ok(UTF_8),
        _ => guess_encoding(open(file, UTF_8, 0..file.bytes())?.0.take(bytes)),
    }
}

/// UTF-16 has a byte order mark, or else NUL in every second byte of digits and Latin letters.
fn utf_16(head: &[u8]) -> Option<&'static Encoding> {
    let count = |first| {
        head.iter()
            .skip(first)
            .step_by(2)
            .filter(|it| **it == 0)
            .count()
    };
    let is_mostly = |many: usize, few: usize| many * 4 > head.len() && few * 10 < many;
    match Encoding::for_bom(head) {
        Some((encoding, _)) => Some(encoding),
        None if is_mostly(count(1), count(0)) => Some(UTF_16LE),
        None if is_mostly(count(0), count(1)) => Some(UTF_16BE),
        None => None,
    }
}

fn guess_encoding(mut input: impl BufRead) -> io::Result<&'static Encoding> {
    let mut text = Vec::new();
    while text.len() < BUFFER_BYTES {
        let start = text.len();
        if input
            .by_ref()
            .take(BUFFER_BYTES as u64)
            .read_until(b'\n', &mut text)?
            == 0
        {
            break;
        }
        if text[start..].is_ascii() {
            text.truncate(start);
        }
    }
    // Other encodings rarely form a valid sequence of UTF-8. A few damaged rows are reported as such.
    let (mut valid, mut invalid) = (0, 0);
    for chunk in text.utf8_chunks() {
        valid += chunk.valid().chars().filter(|it| !it.is_ascii()).count();
        invalid += chunk.invalid().len();
    }
    let is_cut = str::from_utf8(&text)
        .is_err_and(|it| it.error_len().is_none() && text.len() >= BUFFER_BYTES);
    if valid >= invalid || is_cut {
        return Ok(UTF_8);
    }
    let mut detector = EncodingDetector::new(Iso2022JpDetection::Deny);
    detector.feed(&text, false);
    let guess = detector.guess(None, Utf8Detection::Deny);
    if guess.decode(&text).0 == WINDOWS_1252.decode(&text).0 {
        return Ok(WINDOWS_1252);
    }
    if invalid < EVIDENCE_BYTES_MIN {
        let name = guess.name();
        return Err(io::Error::other(format!(
            "the file is not UTF-8, and its encoding is uncertain: use the option encoding='{name}' or \
             encoding='windows-1252' of read_csv or read_json"
        )));
    }
    Ok(guess)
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
