//! Lines from a pipe or a connection, in blocks.

use std::io::{self, ErrorKind, Read, Write};
use std::sync::atomic::{AtomicBool, Ordering};

use crate::text;

/// Maximum length of a line, without its end.
pub(super) const LINE_BYTES_MAX: usize = 16 << 20;
/// Maximum number of lines in a batch: a node executes no other command while it appends them.
pub(super) const LINES_MAX: usize = 2000;
const READ_BYTES: usize = 64 << 10;
/// Longest write to a pipe that no write of another process interrupts, on Linux.
const ATOMIC_BYTES_MAX: usize = 4096;

/// The error for a line that is too long. `place`: where it begins.
pub(super) fn too_long(place: &str) -> io::Error {
    let text = format!(
        "{place}: the line is longer than {} MiB",
        LINE_BYTES_MAX >> 20
    );
    io::Error::new(ErrorKind::InvalidData, text)
}

/// The length of the first lines in `bytes`, as many as a batch may have.
pub(super) fn first_lines(bytes: &[u8]) -> usize {
    let end = memchr::memchr_iter(b'\n', bytes).nth(LINES_MAX - 1);
    end.map_or(bytes.len(), |at| at + 1)
}

/// Writes complete lines to stdout, each in one piece: other threads and processes may write there too.
pub(super) fn print_lines(mut lines: &[u8]) -> io::Result<()> {
    let mut stdout = io::stdout().lock();
    while !lines.is_empty() {
        let end = memchr::memrchr(b'\n', &lines[..lines.len().min(ATOMIC_BYTES_MAX)]);
        let end = end.or_else(|| memchr::memchr(b'\n', lines));
        let first;
        (first, lines) = lines.split_at(end.map_or(lines.len(), |at| at + 1));
        stdout.write_all(first)?;
    }
    stdout.flush()
}

/// Cuts bytes that arrive in pieces into blocks of complete lines.
#[derive(Debug, Default)]
pub(super) struct Splitter {
    /// The beginning of a line.
    rest: Vec<u8>,
    /// Number of lines that were returned.
    pub(super) count: u64,
    /// Whether a line may be longer than [`LINE_BYTES_MAX`].
    pub(super) is_unlimited: bool,
}

impl Splitter {
    /// Adds bytes, and returns the lines that are complete now, if any. Each ends in a newline.
    ///
    /// # Errors
    /// The first of these lines is too long. It begins after the lines that were returned.
    pub(super) fn push(&mut self, bytes: &[u8]) -> io::Result<Option<Vec<u8>>> {
        let first = memchr::memchr(b'\n', bytes).unwrap_or(bytes.len());
        if self.rest.len() + first > LINE_BYTES_MAX && !self.is_unlimited {
            return Err(too_long(&format!("line {}", self.count + 1)));
        }
        let Some(last) = memchr::memrchr(b'\n', bytes) else {
            self.rest.extend_from_slice(bytes);
            return Ok(None);
        };
        let (ended, rest) = bytes.split_at(last + 1);
        let mut lines = std::mem::replace(&mut self.rest, rest.to_vec());
        lines.extend_from_slice(ended);
        self.count += memchr::memchr_iter(b'\n', ended).count() as u64;
        Ok(Some(lines))
    }

    /// Returns the bytes after the last complete line.
    pub(super) fn take_rest(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.rest)
    }

    /// Returns the last line if it has no end, with a newline.
    pub(super) fn finish(&mut self) -> Option<Vec<u8>> {
        let mut line = self.take_rest();
        if line.is_empty() {
            return None;
        }
        line.push(b'\n');
        self.count += 1;
        Some(line)
    }
}

/// Passes blocks of complete lines to `pass` until the source ends, as UTF-8, and whether a further line has begun.
/// Each line ends in a newline, which is added to the last one if it is missing. Returns the number of lines.
///
/// # Errors
/// The source fails, a line is too long, or `stop` is set. All complete lines before that were passed.
pub(super) fn read_lines(
    source: &mut impl Read,
    stop: &AtomicBool,
    mut pass: impl FnMut(Option<Vec<u8>>, bool),
) -> io::Result<u64> {
    let mut source = text::lines(source);
    let mut splitter = Splitter::default();
    let mut buffer = vec![0; READ_BYTES];
    loop {
        let lines = match source.read(&mut buffer) {
            Ok(0) => break,
            Ok(count) => splitter.push(&buffer[..count])?,
            Err(error) if error.kind() == ErrorKind::Interrupted => None,
            Err(error) => return Err(error),
        };
        pass(lines, !splitter.rest.is_empty());
        if stop.load(Ordering::Relaxed) {
            return Err(io::Error::other("stopped"));
        }
    }
    pass(splitter.finish(), false);
    Ok(splitter.count)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Cuts the text into pieces of `size` bytes. Returns the blocks.
    fn blocks(text: &[u8], size: usize) -> (io::Result<u64>, Vec<Vec<u8>>) {
        let (mut splitter, mut blocks) = (Splitter::default(), Vec::new());
        for piece in text.chunks(size) {
            match splitter.push(piece) {
                Ok(lines) => blocks.extend(lines),
                Err(error) => return (Err(error), blocks),
            }
        }
        blocks.extend(splitter.finish());
        (Ok(splitter.count), blocks)
    }

    #[test]
    fn blocks_consist_of_complete_lines() {
        for text in ["", "\n", "a", "a\n", "a\n\nbcd\ne", "abcdefgh\ni\nj\n"] {
            for size in 1..10 {
                let (count, blocks) = blocks(text.as_bytes(), size);
                assert!(
                    blocks.iter().all(|block| block.ends_with(b"\n")),
                    "{text:?}"
                );
                let joined = String::from_utf8(blocks.concat()).expect("UTF-8");
                assert!(joined.lines().eq(text.lines()), "{text:?}");
                assert_eq!(count.expect("lines"), text.lines().count() as u64);
            }
        }
    }

    #[test]
    fn a_long_line_fails_after_the_lines_before_it() {
        let mut text = b"first\n".to_vec();
        text.resize(text.len() + LINE_BYTES_MAX, b'x');
        text.push(b'\n');
        assert_eq!(blocks(&text, 1 << 16).0.expect("two lines"), 2);
        text.insert(6, b'x');
        let (result, blocks) = blocks(&text, 1 << 16);
        let error = result.expect_err("the second line is too long").to_string();
        assert_eq!(error, "line 2: the line is longer than 16 MiB");
        assert_eq!(blocks, [b"first\n"]);
    }
}
