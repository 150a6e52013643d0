//! The names of the files with vector graphs and with the usage of keys. They are a cache: any of them may be removed
//! at any time.

use super::{Disk, FileInfo};

/// The name of the file with the usage of keys.
pub const USAGE: &str = "usage";

/// The name of the file with the graphs of one index.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct GraphName {
    /// The shard.
    pub shard: u16,
    /// The hash of the name of the index.
    pub index: u64,
    /// The database.
    pub db: u8,
}

impl GraphName {
    /// The file name for the index with this name.
    pub fn of(shard: u16, db: u8, index: &[u8]) -> GraphName {
        let index = siphasher::sip::SipHasher13::new().hash(index);
        GraphName { shard, index, db }
    }

    /// Parses a file name; `None` for other files.
    pub fn parse(name: &str) -> Option<GraphName> {
        let mut numbers = name.strip_prefix("graph-")?.split('-');
        let parsed = GraphName {
            shard: u16::from_str_radix(numbers.next()?, 16).ok()?,
            db: u8::from_str_radix(numbers.next()?, 16).ok()?,
            index: u64::from_str_radix(numbers.next()?, 16).ok()?,
        };
        (parsed.text() == name).then_some(parsed)
    }

    /// The name in the directory.
    pub fn text(self) -> String {
        format!(
            "graph-{:04x}-{:02x}-{:016x}",
            self.shard, self.db, self.index
        )
    }
}

/// Whether a file belongs to the cache. It may be incomplete.
pub(super) fn contains(name: &str) -> bool {
    let name = name.strip_suffix(super::publish::TEMPORARY).unwrap_or(name);
    name == USAGE || GraphName::parse(name).is_some()
}

/// The bytes of the cache among these files.
pub fn bytes(files: &[FileInfo]) -> u64 {
    files
        .iter()
        .filter(|it| contains(&it.name))
        .map(|it| it.bytes)
        .sum()
}

/// Removes the largest file of the cache. Returns false if nothing was removed.
pub(super) fn shrink(disk: &dyn Disk) -> bool {
    let own = disk
        .list()
        .into_iter()
        .flatten()
        .filter(|it| contains(&it.name));
    let removed = own
        .max_by_key(|it| it.bytes)
        .filter(|it| disk.discard(&it.name).is_ok());
    if let Some(file) = &removed {
        log::warn!(
            "the disk is short of space: removed {}, which is only a cache",
            file.name
        );
    }
    removed.is_some()
}
