//! The records of CSV text: lines, except that a line end in a quoted field belongs to the field.
//!
//! A quote opens a field only at its beginning, so `5" disk` is plain text. The delimiter is the most frequent of
//! `, ; TAB |` in the first line that has one. A backslash escapes a quote from the first record on in which that
//! quote cannot end its field.

use std::io::{self, BufRead, Read};

/// Longest record.
pub(super) const RECORD_BYTES_MAX: usize = 64 << 20;
/// From the least to the most likely.
const DELIMITERS: &[u8] = b"|\t;,";

/// Reads records.
#[derive(Debug)]
pub(super) struct Records<R> {
    input: R,
    delimiter: Option<u8>,
    /// Fields of the previous record.
    width: usize,
    /// Whether a backslash escapes quotes.
    has_escapes: bool,
    /// The header has at most one name, and no warning was printed yet.
    has_short_header: bool,
}

impl<R: BufRead> Records<R> {
    pub(super) fn new(input: R) -> Records<R> {
        Records {
            input,
            delimiter: None,
            width: 0,
            has_escapes: false,
            has_short_header: false,
        }
    }

    /// Appends the next record to `out`, and returns its length; 0 at the end.
    ///
    /// # Errors
    /// The input cannot be read, or the record is longer than [`RECORD_BYTES_MAX`].
    pub(super) fn read(&mut self, out: &mut Vec<u8>) -> io::Result<usize> {
        let (start, mut is_quoted, mut fields) = (out.len(), false, 1);
        loop {
            let begin = out.len();
            let limit = RECORD_BYTES_MAX + 1 - (begin - start);
            let count = self
                .input
                .by_ref()
                .take(limit as u64)
                .read_until(b'\n', out)?;
            if count == limit {
                let mib = RECORD_BYTES_MAX >> 20;
                let reason =
                    format!("a CSV record is longer than {mib} MiB: a quote may not be closed");
                return Err(io::Error::other(reason));
            }
            let line = &out[begin..];
            self.delimiter = self.delimiter.or_else(|| most_frequent_delimiter(line));
            is_quoted = self.ends_in_quotes(line, is_quoted, &mut fields);
            if count == 0 || !is_quoted {
                break;
            }
        }
        self.width = fields;
        if self.has_short_header && self.has_several_values(&out[start..]) {
            self.has_short_header = false;
            log::warn!(
                "the header has at most one name, but records have several fields; if it is a title, count all rows \
                 up to the names in --header-rows"
            );
        }
        Ok(out.len() - start)
    }

    /// Whether the end of a line is in a quoted field. `is_quoted`: whether its beginning is. Counts the `fields`.
    fn ends_in_quotes(&mut self, line: &[u8], mut is_quoted: bool, fields: &mut usize) -> bool {
        // The position after the last closing quote: another one there continues the field.
        let mut closed = None;
        for at in memchr::memchr2_iter(b'"', self.delimiter.unwrap_or(b'"'), line) {
            if line[at] != b'"' {
                *fields += usize::from(!is_quoted);
            } else if !is_quoted {
                let before = line[..at].iter().rfind(|byte| **byte != b' ').copied();
                is_quoted = closed == Some(at) || before.is_none() || before == self.delimiter;
            } else if !self.is_escaped(line, at, *fields) {
                (is_quoted, closed) = (false, Some(at + 1));
            }
        }
        is_quoted
    }

    /// Whether the quote at `at` in the quoted field with this number is escaped. In `"C:\",` it is not.
    fn is_escaped(&mut self, line: &[u8], at: usize, field: usize) -> bool {
        let backslashes = line[..at].iter().rev().take_while(|it| **it == b'\\');
        if backslashes.count() % 2 == 0 {
            return false;
        }
        self.has_escapes |= match line[at + 1..].trim_ascii_start().first() {
            None => field < self.width,
            Some(&next) => next != b'"' && Some(next) != self.delimiter,
        };
        self.has_escapes
    }

    fn has_several_values(&self, record: &[u8]) -> bool {
        let fields = record.split(|byte| Some(*byte) == self.delimiter);
        fields.filter(|it| !it.trim_ascii().is_empty()).count() > 1
    }

    /// Reads a header of `rows` records. It continues if the last one is empty, or the `sep=;` line of Excel.
    ///
    /// # Errors
    /// As [`read`](Self::read).
    pub(super) fn header(&mut self, rows: u64) -> io::Result<Vec<u8>> {
        let mut header = Vec::new();
        for row in 1.. {
            // A title may have other punctuation.
            self.delimiter = None;
            let count = self.read(&mut header)?;
            let record = header[header.len() - count..].trim_ascii();
            let is_preamble = record.is_empty() || record.len() <= 5 && record.starts_with(b"sep=");
            if count == 0 || row >= rows && !is_preamble {
                self.has_short_header = !self.has_several_values(record);
                break;
            }
        }
        Ok(header)
    }

    /// Whether there is no further record. Waits for its first byte.
    ///
    /// # Errors
    /// The input cannot be read.
    pub(super) fn has_ended(&mut self) -> io::Result<bool> {
        Ok(self.input.fill_buf()?.is_empty())
    }
}

fn most_frequent_delimiter(line: &[u8]) -> Option<u8> {
    let unquoted = || line.split(|byte| *byte == b'"').step_by(2).flatten();
    let counts = DELIMITERS
        .iter()
        .map(|it| (unquoted().filter(|byte| *byte == it).count(), *it));
    let (count, delimiter) = counts.max_by_key(|(count, _)| *count)?;
    (count > 0).then_some(delimiter)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backslash_escapes_only_a_quote_that_cannot_end_its_field() {
        for expected in [
            &["n,x\n", "\"a \\\"\nq\",1\n", "b,2\n"][..],
            &["n,x\n", "1,\"a \\\"b\\\"\nc\"\n", "2,d\n"],
            &["n,x\n", "\"C:\\\",\"D:\\\"\n", "b,2\n"],
        ] {
            let text = expected.concat();
            let mut records = Records::new(text.as_bytes());
            for record in expected {
                let mut found = Vec::new();
                records.read(&mut found).expect("a record");
                assert_eq!(String::from_utf8_lossy(&found), *record);
            }
        }
    }
}
