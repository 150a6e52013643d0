//! Divides CSV into rows and cells.
//!
//! Arrow's reader and the crate `csv` take the rest of a file after an unclosed quote for one value, do not recognise
//! a quote after a blank, and do not return the line of a row.

use std::io::{self, BufRead};
use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::input::{self, ROW_BYTES_MAX};

/// The special bytes of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Dialect {
    pub delimiter: u8,
    /// `None`: quotes are ordinary characters.
    pub quote: Option<u8>,
    /// The byte before a quote inside quotes. `None`: a second quote.
    pub escape: Option<u8>,
    /// The first byte of lines that are skipped.
    pub comment: Option<u8>,
    /// Whether the blanks around cells only align them.
    pub is_padded: bool,
}

/// Reads one row after the other. A line ends with LF, CRLF or CR.
pub struct Splitter<R> {
    pub input: R,
    dialect: Dialect,
    /// The current row. The quotes of its cells are removed in place.
    pub text: Vec<u8>,
    /// The cells in `text`.
    pub cells: Vec<Range<usize>>,
    /// Cells of the current row that were in quotes.
    pub quoted: usize,
    /// Whether a cell of the current row continues after its closing quote.
    pub is_irregular: bool,
    /// Whether such a cell has several lines or a backslash before that quote. Others are kept as they are written.
    pub is_misquoted: bool,
    /// Whether the input has ended inside the quotes of the current row.
    pub is_unclosed: bool,
    /// The first line of the current row, from 1.
    pub line: u64,
    /// Lines and bytes that were read.
    pub lines: u64,
    pub bytes: u64,
}

impl<R: BufRead> Splitter<R> {
    /// A reader at the start of a row.
    pub fn new(input: R, dialect: Dialect) -> Splitter<R> {
        Splitter {
            input,
            dialect,
            text: Vec::new(),
            cells: Vec::new(),
            quoted: 0,
            is_irregular: false,
            is_misquoted: false,
            is_unclosed: false,
            line: 0,
            lines: 0,
            bytes: 0,
        }
    }

    /// Skips lines, regardless of their quotes.
    ///
    /// # Errors
    /// Those of the input.
    pub fn skip(&mut self, lines: u64) -> io::Result<()> {
        for _ in 0..lines {
            self.text.clear();
            if self.append_line()?.is_none() {
                break;
            }
        }
        Ok(())
    }

    /// Reads the next row, which may be an empty line. Returns false at the end of the input.
    ///
    /// # Errors
    /// Those of the input, or the row is too long.
    pub fn advance(&mut self) -> io::Result<bool> {
        let Dialect {
            delimiter,
            quote,
            comment,
            is_padded,
            ..
        } = self.dialect;
        self.cells.clear();
        (self.quoted, self.is_irregular, self.is_unclosed) = (0, false, false);
        self.is_misquoted = false;
        let mut end = loop {
            self.text.clear();
            self.line = self.lines + 1;
            match self.append_line()? {
                None => return Ok(false),
                Some(_) if comment == Some(self.text[0]) => {}
                Some(end) => break end,
            }
        };
        let mut at = if is_padded { 0 } else { self.split_plain(end) };
        loop {
            while is_padded && at < end && self.text[at] == b' ' {
                at += 1;
            }
            let mut cell = at..at;
            let is_quoted = at < end && Some(self.text[at]) == quote;
            if is_quoted {
                self.quoted += 1;
                (cell, at) = self.unquote(at, &mut end)?;
            }
            let rest = at;
            while at < end && self.text[at] != delimiter {
                at += 1;
            }
            let len = match is_padded || is_quoted {
                true => self.text[rest..at].trim_ascii_end().len(),
                false => at - rest,
            };
            if is_quoted && len > 0 {
                cell = self.restore_quotes(cell, rest);
            } else if is_quoted {
                // The gap must not contain a part of a character.
                self.text[cell.end..at].fill(b' ');
            }
            self.cells.push(cell.start..cell.end + len);
            if at >= end {
                return Ok(true);
            }
            at += 1;
        }
    }

    /// Adds the cells that end with a delimiter before the first quote and before `end`. Returns the next position.
    fn split_plain(&mut self, end: usize) -> usize {
        let line = &self.text[..end];
        let quote = self.dialect.quote.and_then(|it| memchr::memchr(it, line));
        let mut start = 0;
        for (number, block) in line[..quote.unwrap_or(end)].chunks(64).enumerate() {
            let mut found = positions(block, self.dialect.delimiter);
            while found != 0 {
                let at = 64 * number + found.trailing_zeros() as usize;
                self.cells.push(start..at);
                (start, found) = (at + 1, found & (found - 1));
            }
        }
        start
    }

    /// Writes a cell in quotes again, as in `"Weird Al" Yankovic`. `end`: the position after its closing quote.
    fn restore_quotes(&mut self, cell: Range<usize>, end: usize) -> Range<usize> {
        let (content, quote) = (&self.text[cell.clone()], self.text[cell.start - 1]);
        self.is_irregular = true;
        self.is_misquoted |=
            content.ends_with(b"\\") || memchr::memchr2(b'\n', b'\r', content).is_some();
        let mut written = vec![quote];
        for &byte in content {
            written.extend((byte == quote).then(|| self.dialect.escape.unwrap_or(quote)));
            written.push(byte);
        }
        written.push(quote);
        // An escaped escape has become shorter.
        let start = end - written.len();
        self.text[cell.start - 1..start].fill(b' ');
        self.text[start..end].copy_from_slice(&written);
        start..end
    }

    /// Whether the current row has nothing but blanks and delimiters. A single `""` marks a row of NULLs.
    pub fn is_empty(&self) -> bool {
        let is_blank = |cell: &Range<usize>| self.text[cell.clone()].trim_ascii().is_empty();
        self.quoted != 1 && self.cells.iter().all(is_blank)
    }

    /// Reads the cell whose quote is at `start`, and further lines if it is open at `end`, the end of the line.
    /// Returns its text and the position after its closing quote.
    fn unquote(&mut self, start: usize, end: &mut usize) -> io::Result<(Range<usize>, usize)> {
        let quote = self.text[start];
        let escape = self.dialect.escape.unwrap_or(quote);
        let (mut read, mut written) = (start + 1, start + 1);
        loop {
            let found = memchr::memchr2(quote, escape, &self.text[read..]);
            let next = found.map_or(self.text.len(), |it| read + it);
            if written < read {
                self.text.copy_within(read..next, written);
            }
            (written, read) = (written + next - read, next);
            match self.text[read..] {
                [first, second, ..] if first == escape && (second == escape || second == quote) => {
                    self.text[written] = second;
                    (written, read) = (written + 1, read + 2);
                }
                [first, ..] if first == quote => return Ok((start + 1..written, read + 1)),
                [first, ..] => {
                    self.text[written] = first;
                    (written, read) = (written + 1, read + 1);
                }
                [] => match self.append_line()? {
                    Some(next) => *end = next,
                    None => {
                        (self.is_unclosed, *end) = (true, read);
                        return Ok((start + 1..written, read));
                    }
                },
            }
        }
    }

    /// Appends a line with its line break. Returns the position of that break; `None` at the end of the input.
    fn append_line(&mut self) -> io::Result<Option<usize>> {
        let start = self.text.len();
        let end = loop {
            let block = self.input.fill_buf()?;
            let found = memchr::memchr2(b'\n', b'\r', block);
            let len = found.map_or(block.len(), |at| at + 1);
            self.text.extend_from_slice(&block[..len]);
            self.input.consume(len);
            if self.text.len() > ROW_BYTES_MAX {
                return Err(input::too_long("a quote is not closed, or a row"));
            }
            if found.is_some() || len == 0 {
                break self.text.len() - usize::from(found.is_some());
            }
        };
        if self.text.len() == start {
            return Ok(None);
        }
        if self.text.get(end) == Some(&b'\r') && self.input.fill_buf()?.starts_with(b"\n") {
            self.text.push(b'\n');
            self.input.consume(1);
        }
        self.lines += 1;
        self.bytes += (self.text.len() - start) as u64;
        Ok(Some(end))
    }
}

/// A bit for each of up to 64 bytes that equals `byte`. A branch for each byte would be mispredicted in each cell.
fn positions(block: &[u8], byte: u8) -> u64 {
    // Moves the lowest bits of eight bytes into the highest byte.
    const GATHER: u64 = 0x0102_0408_1020_4080;
    let mut flags = [0; 64];
    for (flag, it) in flags.iter_mut().zip(block) {
        *flag = u8::from(*it == byte);
    }
    let words = flags.as_chunks().0.iter().rev();
    words.fold(0, |bits, word| {
        bits << 8 | u64::from_le_bytes(*word).wrapping_mul(GATHER) >> 56
    })
}

/// Whether each line of a file with double quotes is a complete row. Faster than a [`Splitter`].
///
/// # Errors
/// Those of `input`.
pub fn are_lines_rows(mut input: impl BufRead, dialect: Dialect) -> io::Result<bool> {
    // `may_open`: a quote as the next byte would open a cell, or continue it after its closing quote.
    let (mut is_open, mut may_open) = (false, true);
    loop {
        let mut bytes = input.fill_buf()?;
        let len = bytes.len();
        if len == 0 {
            return Ok(!is_open);
        }
        loop {
            let quote = memchr::memchr(b'"', bytes);
            let before = &bytes[..quote.unwrap_or(bytes.len())];
            if is_open && memchr::memchr(b'\n', before).is_some() {
                return Ok(false);
            }
            if let Some(last) = before.iter().rfind(|it| !dialect.is_padded || **it != b' ') {
                may_open = [dialect.delimiter, b'\n', b'\r'].contains(last);
            }
            let Some(at) = quote else { break };
            (is_open, may_open) = (!is_open && may_open, is_open);
            bytes = &bytes[at + 1..];
        }
        input.consume(len);
    }
}
