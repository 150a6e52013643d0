//! Whether a position of a CSV file is inside quotes (RFC 4180), where a line break does not end the row.

use std::io::{self, BufRead, Read};

/// The cause of an error if a file ends inside quotes.
pub const UNCLOSED: &str = "a quote is not closed";

/// The state after the bytes that were fed, beginning at the start of a row.
pub struct Quotes {
    delimiter: u8,
    /// Whether a quote as the next byte would open a value, or continue it after its closing quote.
    may_open: bool,
    /// Whether the next byte is inside quotes.
    pub is_open: bool,
}

impl Quotes {
    /// The state at the start of a row.
    pub fn new(delimiter: u8) -> Quotes {
        Quotes {
            delimiter,
            may_open: true,
            is_open: false,
        }
    }

    /// Advances over bytes. Returns whether they contain a line break inside quotes.
    pub fn feed(&mut self, mut bytes: &[u8]) -> bool {
        let mut has_break = false;
        loop {
            let quote = memchr::memchr(b'"', bytes);
            let before = &bytes[..quote.unwrap_or(bytes.len())];
            has_break |= self.is_open && memchr::memchr(b'\n', before).is_some();
            if let Some(last) = before.last() {
                self.may_open = [self.delimiter, b'\n', b'\r'].contains(last);
            }
            let Some(at) = quote else { return has_break };
            (self.is_open, self.may_open) = (!self.is_open && self.may_open, self.is_open);
            bytes = &bytes[at + 1..];
        }
    }
}

/// Whether each line is a complete row.
///
/// # Errors
/// Those of `input`.
pub fn are_lines_rows(mut input: impl BufRead, delimiter: u8) -> io::Result<bool> {
    let mut quotes = Quotes::new(delimiter);
    loop {
        let block = input.fill_buf()?;
        let len = block.len();
        if len == 0 {
            return Ok(!quotes.is_open);
        }
        if quotes.feed(block) {
            return Ok(false);
        }
        input.consume(len);
    }
}

/// A reader that fails if its input ends inside quotes. Arrow would take all rows after such a quote for one value.
pub struct Balanced<R>(pub R, pub Quotes);

impl<R: Read> Read for Balanced<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let len = self.0.read(buffer)?;
        self.1.feed(&buffer[..len]);
        match len == 0 && self.1.is_open {
            true => Err(io::Error::other(UNCLOSED)),
            false => Ok(len),
        }
    }
}
