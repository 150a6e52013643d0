//! Expansion: gives the stubs in a snapshot their values, for other nodes, backups, SQL and RDB files.
//!
//! ```text
//!   blocks of the store ─▶ the same without stubs                      while the store gathers its snapshot
//!                            └─ stubs, sorted by id ─▶ blocks with their values          afterwards
//!                            └─ the parts of collections with chunks ─▶ their elements, in order     last
//! ```
//!
//! So the value files are read from front to back, and the store is free for its next snapshot meanwhile. Compaction
//! waits for the end of an expansion before it trusts such a later snapshot. A snapshot may also begin while a scan
//! for SQL is running, so the expansion of a scan has to begin together with it.

mod parts;
mod sorter;
mod spool;

use std::collections::BTreeMap;
use std::io;

use super::files::Files;
use crate::disk::values::ValueReader;
use crate::disk::values::file::file_bytes_max;
use crate::store::cold::blocks::{ChunkedLength, Cold, take_cold};
use crate::store::databases::Databases;
use parts::Parts;
use sorter::Sorter;

/// Bytes of the values that one step reads, plus the rest of its last one.
const STEP_BYTES: usize = 256 << 10;

/// The expansion of one snapshot of one shard. It may move between threads.
pub struct Expansion {
    reader: ValueReader,
    stubs: Sorter,
    parts: Parts,
    /// Whether it has all blocks of the store.
    is_gathered: bool,
}

/// The next blocks of a snapshot that may still have stubs.
pub struct Slice {
    blocks: Vec<Vec<u8>>,
    /// Whether these are the last ones, so that the snapshot of the store has ended.
    pub is_last: bool,
    /// `None` if the snapshot has no stubs.
    expansion: Option<Box<Expansion>>,
}

/// The next blocks of a snapshot, with all their values.
pub struct Expanded {
    /// The blocks. Some may be empty.
    pub blocks: Vec<Vec<u8>>,
    /// Those of the collections with chunks that begin in the blocks. From the first one on, only their parts follow.
    pub lengths: Vec<ChunkedLength>,
    /// The expansion, unless it has ended.
    pub expansion: Option<Box<Expansion>>,
}

impl Slice {
    /// The next slice of an expansion. `gather` returns the next blocks of the store, and whether they are the last.
    pub fn of(
        expansion: Option<Box<Expansion>>,
        gather: impl FnOnce() -> (Vec<Vec<u8>>, bool),
    ) -> Slice {
        let (blocks, is_last) = match &expansion {
            Some(expansion) if expansion.is_gathered => (Vec::new(), false),
            _ => gather(),
        };
        Slice {
            blocks,
            is_last,
            expansion,
        }
    }

    /// Whether [`expand`](Self::expand) blocks on the disk.
    pub fn needs_disk(&self) -> bool {
        let has_entries = self.bytes() > 0 || self.is_last;
        let expansion = self.expansion.as_ref();
        expansion.is_some_and(|it| it.is_gathered || has_entries)
    }

    /// Bytes of its blocks.
    pub fn bytes(&self) -> usize {
        self.blocks.iter().map(Vec::len).sum()
    }

    /// Sets its stubs aside, or reads the next values.
    ///
    /// # Errors
    /// A value is damaged or cannot be read, or the stubs cannot be written.
    pub fn expand(self) -> io::Result<Expanded> {
        self.expand_only(&|_| true)
    }

    /// As [`expand`](Self::expand), but leaves out the cold values of unwanted keys, and never reads them.
    ///
    /// # Errors
    /// A wanted value is damaged or cannot be read, or the stubs cannot be written.
    pub fn expand_only(self, is_wanted: &dyn Fn(&[u8]) -> bool) -> io::Result<Expanded> {
        let Some(mut expansion) = self.expansion else {
            return Ok(Expanded {
                blocks: self.blocks,
                lengths: Vec::new(),
                expansion: None,
            });
        };
        let mut lengths = Vec::new();
        let blocks = match expansion.is_gathered {
            false => expansion.set_aside(self.blocks, self.is_last, is_wanted)?,
            true if expansion.stubs.is_empty() => {
                let bytes = STEP_BYTES.min(file_bytes_max());
                vec![
                    expansion
                        .parts
                        .expand(&expansion.reader.files, bytes, &mut lengths)?,
                ]
            }
            true => expansion.read_values()?,
        };
        let has_ended =
            expansion.is_gathered && expansion.stubs.is_empty() && expansion.parts.is_empty();
        let expansion = (!has_ended).then_some(expansion);
        Ok(Expanded {
            blocks,
            lengths,
            expansion,
        })
    }
}

impl Expansion {
    /// Begins the expansion of the snapshot that a store is taking; `None` if it has no stubs. Many stubs are kept in a
    /// temporary file among `files`.
    pub fn begin(store: &Databases, files: &Files) -> Option<Box<Expansion>> {
        Some(Box::new(Expansion {
            reader: store.value_files()?.begin_reader(),
            stubs: Sorter::new(files.clone()),
            parts: Parts::new(files.clone()),
            is_gathered: false,
        }))
    }

    /// The number of its shard.
    pub fn shard(&self) -> u16 {
        self.reader.files.shard()
    }

    /// Whether a full disk waits for its end. One for a client then gives up. One for a backup or a replica continues:
    /// each later attempt could be cancelled as well.
    pub fn is_cancelled(&self) -> bool {
        self.reader.is_cancelled()
    }

    fn set_aside(
        &mut self,
        mut blocks: Vec<Vec<u8>>,
        is_last: bool,
        is_wanted: &dyn Fn(&[u8]) -> bool,
    ) -> io::Result<Vec<Vec<u8>>> {
        for block in &mut blocks {
            let taken = take_cold(block, &mut |cold| match cold {
                _ if !is_wanted(cold.key()) => {}
                Cold::Entry(entry) => self.stubs.add(entry),
                Cold::Part(part) => self.parts.add(part),
            });
            taken.expect("a snapshot gathers valid blocks");
            self.stubs.save_if_full()?;
            self.parts.save_if_full()?;
        }
        if is_last {
            self.stubs.begin_merge()?;
            self.parts.end_input()?;
            self.is_gathered = true;
        }
        Ok(blocks)
    }

    /// The entries with the next values, in a block for each of their databases.
    fn read_values(&mut self) -> io::Result<Vec<Vec<u8>>> {
        let (mut stubs, mut bytes) = (Vec::new(), 0);
        while bytes < STEP_BYTES.min(file_bytes_max())
            && let Some(next) = self.stubs.pop()?
        {
            bytes += next.entry().stub.len + next.entry().bytes.len();
            stubs.push(next);
        }
        let ids: Vec<_> = stubs.iter().map(|it| it.entry().stub.id).collect();
        let mut entries = stubs.iter().map(sorter::Saved::entry);
        let (mut blocks, mut wrong) = (BTreeMap::<u8, Vec<u8>>::new(), None);
        let read = self.reader.files.read(&ids, &mut |id, value| {
            let entry = entries.next().expect("each id has one value");
            match entry.stub.matches(value) {
                true => entry.expand(value, blocks.entry(entry.db).or_default()),
                false => wrong = Some(id),
            }
        });
        read.map_err(io::Error::other)?;
        match wrong {
            None => Ok(blocks.into_values().collect()),
            Some(id) => Err(io::Error::other(self.reader.files.note_mismatch(id))),
        }
    }
}
