//! The names of value files: `values-<shard>-<number>-<first id>-<end of the ids>`, in hexadecimal.

use std::ops::Range;

/// The id of a value in the files of one shard on one node. It is never used for another value.
pub type ValueId = u64;

/// The beginning of each name.
pub const PREFIX: &str = "values-";

/// The parts of the name of a value file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ValueFileName {
    /// The shard.
    pub shard: u16,
    /// Counts the files of the shard. Of two files with common ids, the later one has replaced the other.
    pub number: u64,
    /// The ids that it covers. It lacks those that were dead when it was written.
    pub ids: Range<ValueId>,
}

impl ValueFileName {
    /// `None` for the name of another file.
    pub fn parse(text: &str) -> Option<ValueFileName> {
        let mut parts = text.strip_prefix(PREFIX)?.split('-');
        let mut next = || u64::from_str_radix(parts.next()?, 16).ok();
        let name = ValueFileName {
            shard: next()?.try_into().ok()?,
            number: next()?,
            ids: next()?..next()?,
        };
        (name.text() == text && !name.ids.is_empty()).then_some(name)
    }

    /// The name.
    pub fn text(&self) -> String {
        let (shard, number, Range { start, end }) = (self.shard, self.number, &self.ids);
        format!("{PREFIX}{shard:04x}-{number:016x}-{start:016x}-{end:016x}")
    }
}
