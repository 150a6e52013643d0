//! A buffered reader that can look ahead. That of the standard library refills its buffer only when it is empty.

use std::io::{self, BufRead, Read};

/// Bytes that are read at a time.
pub const BUFFER_BYTES: usize = 64 << 10;

/// Uncompressed bytes of a file.
pub struct Input {
    source: Box<dyn Read + Send>,
    buffer: Box<[u8]>,
    /// The part of the buffer that is not consumed.
    start: usize,
    end: usize,
}

impl Input {
    /// A reader with an empty buffer.
    pub fn new(source: Box<dyn Read + Send>) -> Input {
        Input {
            source,
            buffer: vec![0; BUFFER_BYTES].into(),
            start: 0,
            end: 0,
        }
    }

    /// The next bytes: at least `len`, which is at most [`BUFFER_BYTES`], unless the input ends before.
    ///
    /// # Errors
    /// Those of the source.
    #[inline]
    pub fn peek(&mut self, len: usize) -> io::Result<&[u8]> {
        if self.end - self.start < len {
            self.refill(len)?;
        }
        Ok(&self.buffer[self.start..self.end])
    }

    fn refill(&mut self, len: usize) -> io::Result<()> {
        self.buffer.copy_within(self.start..self.end, 0);
        (self.start, self.end) = (0, self.end - self.start);
        while self.end < len {
            match self.source.read(&mut self.buffer[self.end..])? {
                0 => break,
                read => self.end += read,
            }
        }
        Ok(())
    }
}

impl Read for Input {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let len = self.peek(1)?.read(out)?;
        self.consume(len);
        Ok(len)
    }
}

impl BufRead for Input {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        self.peek(1)
    }

    fn consume(&mut self, len: usize) {
        self.start += len;
    }
}
