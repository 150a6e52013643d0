//! Counts the malformed rows of a file and finds their lines.
//!
//! A reader that fails knows only its position in its part of the file. So the file is read again from its start, in
//! groups of rows. The rows of a group that cannot be decoded are tried one by one.

use std::io;

use datafusion::arrow::error::ArrowError;
use datafusion::common::DataFusionError;

use super::format::{self, BATCH_BYTES, Decoder, Format, Input};
use super::quotes::{Quotes, UNCLOSED};
use crate::files::{self, InputFile};

/// Rows that are decoded together.
const GROUP_ROWS: usize = 256;
/// Malformed rows after which the search ends.
const COUNTED_MAX: usize = 1000;
/// Lines that an error lists.
const LISTED_MAX: usize = 10;
/// Characters of the reason that an error repeats.
const REASON_CHARS_MAX: usize = 200;

/// The error for a file whose reader has failed with `cause`.
pub fn report(decoder: &Decoder, file: &InputFile, cause: &ArrowError) -> DataFusionError {
    let found = match find(decoder, file) {
        Ok(found) => found,
        Err(cause) => return files::error(&file.path, cause),
    };
    let lines: Vec<_> = found
        .iter()
        .take(LISTED_MAX)
        .map(|(line, _)| line.to_string())
        .collect();
    let text = match &found[..] {
        [] => reason(cause),
        [(line, reason)] => format!("1 malformed row, in line {line}: {reason}"),
        [(_, reason), ..] => format!(
            "{}{} malformed rows, in lines {}{}; the first: {reason}",
            if found.len() < COUNTED_MAX {
                ""
            } else {
                "at least "
            },
            found.len().min(COUNTED_MAX),
            lines.join(", "),
            if found.len() > LISTED_MAX {
                " and others"
            } else {
                ""
            },
        ),
    };
    files::error(&file.path, text)
}

/// The first line of each malformed row, and the reason.
fn find(decoder: &Decoder, file: &InputFile) -> io::Result<Vec<(u64, String)>> {
    let mut rows = Rows {
        input: format::open(file, 0..file.bytes)?,
        format: decoder.format,
        lines: 0,
        unclosed: None,
    };
    if let Format::Csv(_) = decoder.format {
        rows.read(&mut Vec::new())?;
    }
    let decode = |bytes: &[u8], rows| {
        decoder
            .batches(bytes, false, rows)?
            .try_for_each(|batch| batch.map(drop))
    };
    let mut found = Vec::new();
    while found.len() < COUNTED_MAX {
        let (mut bytes, mut group) = (Vec::new(), Vec::new());
        while group.len() < GROUP_ROWS && bytes.len() < BATCH_BYTES {
            let (line, start) = (rows.lines + 1, bytes.len());
            if !rows.read(&mut bytes)? {
                break;
            }
            group.push((line, start..bytes.len()));
        }
        if group.is_empty() {
            break;
        }
        if decode(&bytes, GROUP_ROWS).is_err() {
            let failures = group
                .into_iter()
                .filter_map(|(line, row)| Some((line, decode(&bytes[row], 1).err()?)));
            found.extend(failures.map(|(line, cause)| (line, reason(&cause))));
        }
    }
    found.extend(rows.unclosed.map(|line| (line, UNCLOSED.to_owned())));
    Ok(found)
}

/// Arrow's message without its line number, which is not that in the file.
fn reason(cause: &ArrowError) -> String {
    let mut text = match cause {
        ArrowError::CsvError(text) | ArrowError::JsonError(text) | ArrowError::ParseError(text) => {
            text.clone()
        }
        other => other.to_string(),
    };
    for words in [" for line ", " at line "] {
        if let Some((before, after)) = text.split_once(words) {
            text = format!(
                "{before}{}",
                after.trim_start_matches(|c: char| c.is_ascii_digit())
            );
        }
    }
    text.chars().take(REASON_CHARS_MAX).collect()
}

/// Divides a file into rows.
struct Rows {
    input: Input,
    format: Format,
    /// Lines that were read.
    lines: u64,
    /// The line of the row in whose quotes the file has ended.
    unclosed: Option<u64>,
}

impl Rows {
    /// Appends the next row to `out`. Returns false at the end of the file.
    fn read(&mut self, out: &mut Vec<u8>) -> io::Result<bool> {
        let mut quotes = match self.format {
            Format::Csv(delimiter) => Some(Quotes::new(delimiter)),
            Format::Json | Format::Lines => None,
        };
        let first = self.lines + 1;
        loop {
            let start = out.len();
            if !format::read_line(&mut self.input, out)? {
                if self.lines >= first {
                    self.unclosed = Some(first);
                }
                return Ok(false);
            }
            self.lines += 1;
            let Some(quotes) = &mut quotes else {
                return Ok(true);
            };
            quotes.feed(&out[start..]);
            if !quotes.is_open {
                return Ok(true);
            }
        }
    }
}
