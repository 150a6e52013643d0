//! Cuts a stream, such as stdin, into the blocks that become tasks.

use std::io::{self, BufRead, BufReader, Read};

use super::files::{self, BINARY_INPUT, Decoding};
use crate::text;
use crate::tools::compression;

/// Longest line of a stream.
const LINE_BYTES_MAX: usize = 64 << 20;

/// Passes blocks of at least one line or record, and about `split` bytes, to `pass` until that returns false.
///
/// # Errors
/// The source cannot be read or is binary, or a line or record is too long.
pub(super) fn cut(
    source: impl Read,
    split: u64,
    decoding: Decoding,
    mut pass: impl FnMut(Vec<u8>) -> bool,
) -> io::Result<()> {
    let mut source = BufReader::new(match decoding {
        Decoding::Raw => Box::new(source) as Box<dyn Read>,
        Decoding::Text | Decoding::WithHeader(_) => {
            Box::new(text::lines(compression::content(source)?))
        }
    });
    if decoding != Decoding::Raw && files::is_binary(source.fill_buf()?) {
        return Err(io::Error::other(BINARY_INPUT));
    }
    let Decoding::WithHeader(rows) = decoding else {
        loop {
            let block = read_lines(&mut source, split)?;
            if block.is_empty() || !pass(block) {
                return Ok(());
            }
        }
    };
    let mut records = files::open_records(source, rows)?;
    let header = records.header.clone();
    loop {
        let mut block = header.clone();
        while ((block.len() - header.len()) as u64) < split && records.read(&mut block)? > 0 {}
        if block.is_empty() || !pass(block) || records.has_ended()? {
            return Ok(());
        }
    }
}

/// Reads at least one line, and until `split` bytes; empty at the end.
fn read_lines(input: &mut impl BufRead, split: u64) -> io::Result<Vec<u8>> {
    let mut block = Vec::new();
    input.by_ref().take(split).read_to_end(&mut block)?;
    if !block.is_empty() && block.last() != Some(&b'\n') {
        input
            .by_ref()
            .take(LINE_BYTES_MAX as u64)
            .read_until(b'\n', &mut block)?;
    }
    let last =
        memchr::memrchr(b'\n', &block[..block.len().saturating_sub(1)]).map_or(0, |at| at + 1);
    match block.len() - last > LINE_BYTES_MAX {
        true => Err(io::Error::other(format!(
            "a line is longer than {} MiB",
            LINE_BYTES_MAX >> 20
        ))),
        false => Ok(block),
    }
}
