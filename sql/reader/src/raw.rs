//! The rows of CSV as they are written, for programs that parse them themselves. Their bytes need not be UTF-8.

use std::io::{self, BufRead, Chain, Cursor, Read};

use memchr::memmem;

use crate::buffer::BUFFER_BYTES;
use crate::csv::{Dialect, Splitter};
use crate::{input, sniff};

/// Reads whole rows. Each ends with LF, except at the end of the input.
pub struct RawRows<R> {
    input: Chain<Cursor<Vec<u8>>, R>,
    dialect: Dialect,
    /// The rows of the header.
    pub header: Vec<u8>,
    /// Whether the header ends with at most one name, although rows have several values.
    pub lacks_names: bool,
}

impl<R: BufRead> RawRows<R> {
    /// Reads a header of `rows` rows, or none for 0. It continues after an empty row and Excel's line `sep=;`.
    ///
    /// # Errors
    /// As [`RawRows::read`].
    pub fn open(mut input: R, rows: u64) -> io::Result<RawRows<R>> {
        let mut head = Vec::new();
        input
            .by_ref()
            .take(BUFFER_BYTES as u64)
            .read_to_end(&mut head)?;
        let dialect = sniff::detect_dialect(&head, rows.saturating_sub(1) as usize)?;
        let mut raw = RawRows {
            input: Cursor::new(head.clone()).chain(input),
            dialect,
            header: Vec::new(),
            lacks_names: false,
        };
        let mut header = Vec::new();
        let mut left = rows;
        while left > 0 {
            let start = header.len();
            if raw.read(&mut header)? == 0 {
                break;
            }
            let row = &header[start..];
            let is_preamble = matches!(
                row.trim_ascii(),
                [] | [b's', b'e', b'p', b'='] | [b's', b'e', b'p', b'=', _]
            );
            if left > 1 || !is_preamble {
                left -= 1;
            }
            let body = head.get(header.len()..).unwrap_or_default();
            raw.lacks_names = left == 0
                && !has_several_values(row, dialect)?
                && has_several_values(body, dialect)?;
        }
        raw.header = header;
        Ok(raw)
    }

    /// Appends the next row to `out`, and returns its length; 0 at the end.
    ///
    /// # Errors
    /// The input cannot be read, or the row is too long.
    pub fn read(&mut self, out: &mut Vec<u8>) -> io::Result<usize> {
        let start = out.len();
        input::read_line(&mut self.input, out)?;
        if memchr::memchr(b'"', &out[start..]).is_none() {
            return Ok(out.len() - start);
        }
        let is_misquoted = self.complete(out, start)?;
        // The first quote with a backslash may come long after the lines that have decided the dialect.
        if is_misquoted
            && self.dialect.escape.is_none()
            && memmem::find(&out[start..], b"\\\"").is_some()
        {
            self.dialect.escape = Some(b'\\');
            self.complete(out, start)?;
        }
        Ok(out.len() - start)
    }

    /// Appends lines until no quote after `start` is open. Returns whether a cell continues after its closing quote.
    fn complete(&mut self, text: &mut Vec<u8>, start: usize) -> io::Result<bool> {
        let lines = Lines {
            input: &mut self.input,
            text,
            position: start,
        };
        let mut rows = Splitter::new(lines, self.dialect);
        let mut is_misquoted = false;
        // For the splitter, a single CR ends a row too.
        while rows.input.position < rows.input.text.len() && rows.advance()? {
            is_misquoted |= rows.is_misquoted;
        }
        Ok(is_misquoted)
    }

    /// Whether there is no further row. Waits for its first byte.
    ///
    /// # Errors
    /// The input cannot be read.
    pub fn has_ended(&mut self) -> io::Result<bool> {
        Ok(self.input.fill_buf()?.is_empty())
    }
}

/// Whether a row of a text has several cells that are not blank.
fn has_several_values(text: &[u8], dialect: Dialect) -> io::Result<bool> {
    let mut rows = Splitter::new(text, dialect);
    while rows.advance()? {
        let cells = rows
            .cells
            .iter()
            .map(|it| rows.text[it.clone()].trim_ascii());
        if cells.filter(|it| !it.is_empty()).count() > 1 {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Reads `text` from a position, and extends it by lines of `input`. The splitter changes its own copy of a row.
struct Lines<'a, R> {
    input: &'a mut R,
    text: &'a mut Vec<u8>,
    position: usize,
}

impl<R: BufRead> Read for Lines<'_, R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let len = self.fill_buf()?.read(out)?;
        self.consume(len);
        Ok(len)
    }
}

impl<R: BufRead> BufRead for Lines<'_, R> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        if self.position == self.text.len() {
            input::read_line(self.input, self.text)?;
        }
        Ok(&self.text[self.position..])
    }

    fn consume(&mut self, len: usize) {
        self.position += len;
    }
}
