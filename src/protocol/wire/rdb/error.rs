//! The error of a dump that cannot be read.

use std::fmt;

/// Begins the reason of an error if the source of the bytes has failed.
pub const UNREADABLE: &str = "cannot be read";

/// An error in a dump.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RdbError {
    /// Offset of the next byte to read.
    pub offset: u64,
    /// Why the dump cannot be read.
    pub reason: String,
}

impl fmt::Display for RdbError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "at byte {}: {}", self.offset, self.reason)
    }
}

impl std::error::Error for RdbError {}
