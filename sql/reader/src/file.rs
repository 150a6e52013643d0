//! Where the bytes of a text come from.

use std::io::{self, Cursor, Read};
use std::ops::Range;
use std::sync::Arc;

/// A text that can be read several times.
pub type File = Arc<dyn Contents>;

/// The bytes of a file.
pub trait Contents: Send + Sync {
    /// The stored length.
    fn bytes(&self) -> u64;

    /// Reads a range of the stored bytes, which may exceed their end, and decompresses them.
    ///
    /// # Errors
    /// The file has changed or cannot be read.
    fn read(&self, range: Range<u64>) -> io::Result<Box<dyn Read + Send>>;

    /// Whether the file is compressed, so that it can only be read as a whole.
    fn is_compressed(&self) -> bool {
        false
    }

    /// The delimiter that the name of the file indicates.
    fn usual_delimiter(&self) -> u8 {
        b','
    }

    /// Runs a check that reads the whole file, and so occupies its thread for a long time.
    fn run_long(&self, check: &dyn Fn() -> io::Result<bool>) -> io::Result<bool> {
        check()
    }
}

impl Contents for Vec<u8> {
    fn bytes(&self) -> u64 {
        self.len() as u64
    }

    fn read(&self, range: Range<u64>) -> io::Result<Box<dyn Read + Send>> {
        let [start, end] = [range.start, range.end].map(|it| it.min(self.bytes()) as usize);
        Ok(Box::new(Cursor::new(self[start..end].to_vec())))
    }
}
