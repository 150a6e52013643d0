//! From the bytes of a file to UTF-8: compression, encoding, and files that are not text.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Seek, SeekFrom};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;

use chardetng::{EncodingDetector, Iso2022JpDetection, Utf8Detection};
use datafusion::datasource::file_format::file_compression_type::FileCompressionType;
use encoding_rs::{Encoding, UTF_8, UTF_16BE, UTF_16LE, WINDOWS_1252};
use encoding_rs_io::DecodeReaderBytesBuilder;

use super::buffer::{BUFFER_BYTES, Input};
use super::options::Format;
use crate::files::{self, InputFile};

/// The longest line, row of CSV, or value of JSON.
pub const ROW_BYTES_MAX: usize = 32 << 20;
/// Bytes that decide whether a file is text.
const HEAD_BYTES: u64 = 4096;
/// Bytes outside of ASCII from which a guessed encoding is trusted.
const EVIDENCE_BYTES_MIN: usize = 32;
/// That of UTF-8.
pub const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";
/// Extension, first bytes and codec.
const COMPRESSIONS: [(&str, &[u8], FileCompressionType); 4] = [
    ("gz", b"\x1f\x8b", FileCompressionType::GZIP),
    ("bz2", b"BZh91AY&", FileCompressionType::BZIP2),
    ("xz", b"\xfd7zXZ\0", FileCompressionType::XZ),
    ("zst", b"\x28\xb5\x2f\xfd", FileCompressionType::ZSTD),
];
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

/// The extension of a file before that of its compression, in lower case.
pub fn extension(path: &Path) -> String {
    let last = files::extension(path);
    match COMPRESSIONS.iter().any(|(name, ..)| *name == last) {
        true => files::extension(&path.with_extension("")),
        false => last,
    }
}

/// The format that the name of a file indicates.
pub fn format(path: &Path) -> Format {
    match extension(path).as_str() {
        "csv" | "tsv" => Format::Csv,
        "json" | "jsonl" | "ndjson" => Format::Json,
        _ => Format::Lines,
    }
}

fn compression(path: &Path, handle: &File) -> io::Result<FileCompressionType> {
    let (extension, mut head) = (files::extension(path), [0; 8]);
    handle.read_at(&mut head, 0)?;
    let by_content = COMPRESSIONS
        .iter()
        .find(|(_, start, _)| head.starts_with(start));
    let found = by_content.or_else(|| COMPRESSIONS.iter().find(|(name, ..)| *name == extension));
    Ok(found.map_or(FileCompressionType::UNCOMPRESSED, |(.., codec)| *codec))
}

/// Whether the name or the first bytes of a file indicate a compression.
///
/// # Errors
/// The file has changed or cannot be read.
pub fn is_compressed(file: &InputFile) -> io::Result<bool> {
    Ok(compression(&file.path, &file.open()?)?.is_compressed())
}

/// Reads the lines that begin in `range`, which is all of the file if it is compressed or in UTF-16. Also returns
/// whether the last line of the file is among them.
///
/// # Errors
/// The file has changed or cannot be read.
pub fn open(
    file: &InputFile,
    encoding: &'static Encoding,
    range: Range<u64>,
) -> io::Result<(Input, bool)> {
    let mut handle = file.open()?;
    let compression = compression(&file.path, &handle)?;
    let mut next_line = |offset: u64| -> io::Result<u64> {
        if offset == 0 || compression.is_compressed() || !encoding.is_ascii_compatible() {
            return Ok(offset);
        }
        let before = handle.seek(SeekFrom::Start(offset - 1))?;
        Ok(before + BufReader::new(&handle).skip_until(b'\n')? as u64)
    };
    let (start, end) = (next_line(range.start)?, next_line(range.end)?);
    handle.seek(SeekFrom::Start(start))?;
    let mut bytes = compression.convert_read(handle.take(end.saturating_sub(start)))?;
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
    Ok((input, end >= file.bytes))
}

/// The encoding of a file, according to its first `bytes` bytes. A file of lines is UTF-8 or UTF-16.
///
/// # Errors
/// The file is not text, or has too little text to reveal its encoding.
pub fn detect_encoding(
    file: &InputFile,
    format: Format,
    bytes: u64,
) -> io::Result<&'static Encoding> {
    let mut head = Vec::new();
    open(file, UTF_8, 0..file.bytes)?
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
        _ => guess_encoding(open(file, UTF_8, 0..file.bytes)?.0.take(bytes)),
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
